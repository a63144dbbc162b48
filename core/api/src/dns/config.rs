//! The settings of the zone, named as in the configuration file's `dns_config`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use minicbor::{Decode, Encode};
use tribune_base::time::Duration;
use tribune_state::Locality;

/// The DNS settings of an agent. Times are in seconds.
///
/// Forwarded DNS requests carry these settings, so that every server answers as the client's agent
/// would. The fields without a number are not forwarded: the agent that answers uses its own.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
#[cbor(map)]
pub struct Config {
    /// The datacenter of the agent, in lower case.
    #[cbor(skip)]
    pub datacenter: String,
    /// The node of the agent, from which distances are measured.
    #[cbor(skip)]
    pub node: String,
    /// The name of the zone, in lower case, without the last dot.
    #[n(1)]
    pub domain: String,
    /// A second name of the zone, in the same form.
    #[n(2)]
    pub alt_domain: Option<String>,
    /// Answer from a state that may be out of date.
    #[n(5)]
    pub allow_stale: bool,
    /// How far such an answer may be behind the leader. `None`: any time.
    #[n(15)]
    pub max_stale: Option<Duration>,
    /// The highest number of address records in an answer; zero: no limit. SRV records do not
    /// count.
    #[n(3)]
    pub a_record_limit: usize,
    /// The highest number of records in an answer over UDP to a client without EDNS.
    #[n(4)]
    pub udp_answer_limit: usize,
    /// Mark answers as truncated if records did not fit, so that clients ask again over TCP.
    #[n(6)]
    pub enable_truncate: bool,
    /// Omit instances with warnings too, not only critical ones.
    #[n(7)]
    pub only_passing: bool,
    /// Do not compress names in packets.
    #[n(8)]
    pub disable_compression: bool,
    /// Add the metadata of nodes to the additional section.
    #[n(9)]
    pub enable_additional_node_meta_txt: bool,
    /// Request the addresses tagged `wan` from other datacenters.
    #[cbor(skip)]
    pub translate_wan_addrs: bool,
    /// Answer with the addresses tagged `wan`, where nodes and services have such.
    #[cbor(skip)]
    pub wan_addresses: bool,
    /// The datacenter of the agent that has forwarded a question first, if that has said so.
    #[n(16)]
    pub client_datacenter: Option<String>,
    /// Where the agent and its clients are.
    #[n(17)]
    pub locality: Option<Locality>,
    /// How long clients may cache the records of a node.
    #[n(11)]
    pub node_ttl: u32,
    /// How long clients may cache the records of a service.
    #[n(14)]
    pub service_ttl: ServiceTtl,
    /// How long clients may cache the name of an address.
    #[n(12)]
    pub ptr_ttl: u32,
    /// The start of authority. Its `min_ttl` is how long clients may cache that a name does not
    /// exist.
    #[n(13)]
    pub soa: Soa,
    /// The recursors for other zones. Each agent has its own.
    #[cbor(skip)]
    pub recursors: Recursors,
}

/// The recursors, which resolve the names of other zones.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Recursors {
    /// Their addresses. Without any, names of other zones are refused.
    pub addrs: Vec<SocketAddr>,
    /// Ask them in random order.
    pub random: bool,
    /// How long to wait for each.
    pub timeout: Duration,
}

/// The times of the start of authority (RFC 1035, section 3.3.13), in seconds.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
pub struct Soa {
    /// How often a secondary looks for changes.
    #[n(0)]
    pub refresh: u32,
    /// How soon it retries after a failure.
    #[n(1)]
    pub retry: u32,
    /// How long it uses its copy without contact.
    #[n(2)]
    pub expire: u32,
    /// How long clients may cache that a record does not exist (RFC 2308).
    #[n(3)]
    pub min_ttl: u32,
}

/// How long clients may cache the records of a service, by its name.
#[derive(Clone, Debug, Default, Eq, Ord, PartialEq, PartialOrd, Encode, Decode)]
pub struct ServiceTtl {
    /// By the whole name, in lower case.
    #[n(0)]
    exact: BTreeMap<String, u32>,
    /// By the prefix of the name, in lower case and without the `*`, longest first.
    #[n(1)]
    prefixes: Vec<(String, u32)>,
}

impl Config {
    /// The default settings.
    pub fn new(datacenter: &str) -> Self {
        Self {
            datacenter: datacenter.to_ascii_lowercase(),
            node: String::new(),
            domain: "consul".to_owned(),
            alt_domain: None,
            allow_stale: true,
            max_stale: None,
            a_record_limit: 0,
            udp_answer_limit: 3,
            enable_truncate: true,
            only_passing: false,
            disable_compression: false,
            enable_additional_node_meta_txt: true,
            translate_wan_addrs: false,
            wan_addresses: false,
            client_datacenter: None,
            locality: None,
            node_ttl: 0,
            service_ttl: ServiceTtl::default(),
            ptr_ttl: 0,
            soa: Soa::default(),
            recursors: Recursors::default(),
        }
    }
}

impl Default for Recursors {
    fn default() -> Self {
        Self { addrs: Vec::new(), random: false, timeout: Duration::from_secs(2) }
    }
}

impl Default for Soa {
    fn default() -> Self {
        // Clients cache for a second that a name does not exist. That limits repeated questions,
        // and a new name is visible soon.
        Self { refresh: 3_600, retry: 600, expire: 86_400, min_ttl: 1 }
    }
}

impl ServiceTtl {
    /// Parses the map of the configuration. A key is a name, a prefix followed by `*`, or `*` for
    /// all other services.
    pub fn new<P: AsRef<str>>(entries: impl IntoIterator<Item = (P, u32)>) -> Self {
        let mut ttl = Self::default();
        for (pattern, seconds) in entries {
            let pattern = pattern.as_ref().to_ascii_lowercase();
            match pattern.strip_suffix('*') {
                Some(prefix) => ttl.prefixes.push((prefix.to_owned(), seconds)),
                None => _ = ttl.exact.insert(pattern, seconds),
            }
        }
        Self::sort(&mut ttl.prefixes);
        ttl
    }

    /// Sorts the longest prefix first.
    fn sort(prefixes: &mut [(String, u32)]) {
        prefixes.sort_by(|(a, _), (b, _)| b.len().cmp(&a.len()).then(a.cmp(b)));
    }

    /// The time for `service`, in lower case: that of its exact name or else of the longest prefix.
    /// The default is zero.
    pub fn of(&self, service: &str) -> u32 {
        if let Some(seconds) = self.exact.get(service) {
            return *seconds;
        }
        let prefix = self.prefixes.iter().find(|(prefix, _)| service.starts_with(prefix));
        prefix.map_or(0, |(_, seconds)| *seconds)
    }
}

#[test]
fn the_most_specific_ttl_wins() {
    let ttl = ServiceTtl::new([("*", 1), ("db*", 2), ("db-main*", 3), ("DB-main-1", 4), ("z", 5)]);
    let cases =
        [("web", 1), ("db", 2), ("db-x", 2), ("db-main", 3), ("db-main-1", 4), ("z", 5), ("zz", 1)];
    for (service, want) in cases {
        assert_eq!(ttl.of(service), want, "{service}");
    }
    assert_eq!(ServiceTtl::default().of("web"), 0);
}

#[test]
fn forwarded_settings_keep_their_values() {
    let all = Config {
        alt_domain: Some("example".to_owned()),
        allow_stale: false,
        max_stale: Some(Duration::from_secs(5)),
        a_record_limit: 7,
        udp_answer_limit: 0,
        enable_truncate: false,
        only_passing: true,
        disable_compression: true,
        enable_additional_node_meta_txt: false,
        locality: Locality::new("eu", "eu-1a"),
        node_ttl: 5,
        ptr_ttl: 6,
        service_ttl: ServiceTtl::new([("*", 1), ("db*", 2), ("db-main", 3), ("", 4)]),
        soa: Soa { refresh: 1, retry: 0, expire: 3, min_ttl: 4 },
        ..Config::new("")
    };
    for config in [Config::new(""), all] {
        let bytes = tribune_base::cbor::encode(&config);
        assert_eq!(tribune_base::cbor::decode(&bytes), Ok(config));
    }
}
