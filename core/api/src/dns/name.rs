//! The grammar of names in the zone. Parsing does not depend on the state.
//!
//! ```text
//!   [tag.]web.service[.dc1].consul      instances of a service; a tag may have dots
//!   web.service.grpc.port.consul        their port of this name; `dc1.dc` may precede or follow `grpc.port`
//!   grpc.port.web.service[.dc1].consul  the same, which is parsed like a tag
//!   _web._tag.service[.dc1].consul      the same in the form of RFC 2782; `_tcp` stands for any tag
//!   _web._tag[.dc1].consul              the same, for SRV records only
//!   web.connect[.dc1].consul            the proxies of a service; `ingress`: its gateways
//!   n1.node[.dc1].consul                a node; its name may have dots
//!   0a000001.addr[.dc1].consul          an address, in hexadecimal
//!   db.query[.dc1].consul               a prepared query; its name may have dots
//!   _db._tcp.query[.dc1].consul         the same in the form of RFC 2782, unless a query has that name
//!   1.0.0.10.in-addr.arpa               the reverse name of an address
//! ```

use tribune_state::mesh::Route;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::Config;
use super::reverse;

/// What a name stands for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Lookup<'a> {
    /// The zone itself.
    Apex,
    /// A name without records that has names below it, such as `service.consul`.
    Inner,
    /// The instances of a service.
    Service {
        /// The service.
        name: &'a str,
        /// Only instances that have this tag.
        tag: Option<&'a str>,
    },
    /// The instances of a service, for SRV records only. For other types, the name does not exist.
    Location {
        /// The service.
        name: &'a str,
        /// Only instances that have this tag.
        tag: Option<&'a str>,
    },
    /// The proxies or gateways of a service.
    Mesh(&'a str, Route),
    /// A node.
    Node(&'a str),
    /// The address that the name contains. `None`: its length is wrong.
    Address(Option<IpAddr>),
    /// A prepared query, by name or id.
    PreparedQuery(&'a str),
    /// A reverse name in the zone `arpa`. `None`: the address is invalid.
    Reverse(Option<IpAddr>),
}

/// A parsed name.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Parsed<'a> {
    /// What the name stands for.
    pub lookup: Lookup<'a>,
    /// The datacenter in the name. `None`: the name does not contain one.
    pub datacenter: Option<&'a str>,
    /// The name of the zone at the end of this name. Names in the answer end alike.
    pub domain: &'a str,
}

/// Why a name cannot exist in this zone.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum NameError<'a> {
    /// The name belongs to another zone. A recursor may know it.
    #[error("not a name of this zone")]
    OutsideDomain,
    /// The name belongs to this zone, but does not follow its grammar.
    #[error("no such name")]
    Unknown {
        /// The name of the zone at the end of this name.
        domain: &'a str,
    },
}

/// A label that determines the type of the name left of it.
#[derive(Clone, Copy)]
enum Kind {
    Service,
    Node,
    Address,
    PreparedQuery,
    Mesh(Route),
    /// The virtual addresses of a service mesh, which this release does not have.
    Virtual,
}

/// Parses `name`, which is in lower case and without the last dot.
pub fn parse<'a>(name: &'a str, config: &'a Config) -> Result<Parsed<'a>, NameError<'a>> {
    parse_with_port(name, config).0
}

/// Like [`parse`], and also returns the port that stands right of the service.
pub fn parse_with_port<'a>(
    name: &'a str,
    config: &'a Config,
) -> (Result<Parsed<'a>, NameError<'a>>, Option<&'a str>) {
    let zone = in_zone(name, config);
    // The own zone may be below `home.arpa` (RFC 8375).
    if (name == "arpa" || name.ends_with(".arpa")) && zone.is_none_or(|it| !it.1.ends_with(".arpa"))
    {
        let lookup = Lookup::Reverse(reverse::parse(name));
        return (Ok(Parsed { lookup, datacenter: None, domain: &config.domain }), None);
    }
    let Some((ours, domain)) = zone else { return (Err(NameError::OutsideDomain), None) };
    let found = |(lookup, datacenter)| Parsed { lookup, datacenter, domain };
    if let Some((meaning, port)) = below_port(ours) {
        return (Ok(found(meaning)), Some(port));
    }
    (below(ours).map(found).ok_or(NameError::Unknown { domain }), None)
}

/// What a name stands for, and its datacenter.
type Meaning<'a> = (Lookup<'a>, Option<&'a str>);

/// Parses the labels of a service that end with `NAME.port`, or with that and `NAME.dc`, and the names above these.
/// Also returns the name of the port.
fn below_port(ours: &str) -> Option<(Meaning<'_>, &str)> {
    let (rest, datacenter) = match ours.strip_suffix(".dc").and_then(|it| it.rsplit_once('.')) {
        Some((rest, datacenter)) => (rest, Some(datacenter)),
        None => (ours, None),
    };
    let rest = if rest == "port" { "" } else { rest.strip_suffix(".port")? };
    let (rest, port) = rest.rsplit_once('.').unwrap_or(("", rest));
    let (lookup, earlier) = below(rest)?;
    let lookup = match lookup {
        _ if earlier.is_some() && datacenter.is_some() => return None,
        Lookup::Service { .. } | Lookup::Location { .. } => lookup,
        Lookup::Apex | Lookup::Inner if earlier.is_none() || rest.ends_with(".dc") => Lookup::Inner,
        Lookup::Apex
        | Lookup::Inner
        | Lookup::Mesh(..)
        | Lookup::Node(_)
        | Lookup::Address(_)
        | Lookup::PreparedQuery(_)
        | Lookup::Reverse(_) => return None,
    };
    Some(((lookup, earlier.or(datacenter)), port))
}

/// Splits `name` into its own part and the name of the zone. If both names of the zone match, the
/// longer one counts.
fn in_zone<'a>(name: &'a str, config: &'a Config) -> Option<(&'a str, &'a str)> {
    let domains = [Some(&config.domain), config.alt_domain.as_ref()];
    let ours = domains.into_iter().flatten().filter_map(|domain| {
        let rest = name.strip_suffix(domain.as_str())?;
        let rest = match rest.strip_suffix('.') {
            Some(rest) => rest,
            None if rest.is_empty() || domain.is_empty() => rest,
            None => return None,
        };
        Some((rest, domain.as_str()))
    });
    ours.max_by_key(|(_, domain)| domain.len())
}

/// Parses the labels left of the zone's name. Returns what they stand for, and the datacenter.
fn below(ours: &str) -> Option<Meaning<'_>> {
    if ours.is_empty() {
        return Some((Lookup::Apex, None));
    }
    // The rightmost label of a type counts, so a service can have a name such as `node`.
    let mut rest = ours;
    loop {
        let (path, label) = rest.rsplit_once('.').unwrap_or(("", rest));
        if let Some(kind) = kind(label) {
            let datacenter = ours.get(rest.len() + 1..);
            return Some((of_kind(kind, path)?, one_label(datacenter)?));
        }
        if path.is_empty() {
            return kindless(ours);
        }
        rest = path;
    }
}

fn kind(label: &str) -> Option<Kind> {
    Some(match label {
        "service" => Kind::Service,
        "node" => Kind::Node,
        "addr" => Kind::Address,
        "query" => Kind::PreparedQuery,
        "connect" => Kind::Mesh(Route::Connect),
        "ingress" => Kind::Mesh(Route::Ingress),
        "virtual" => Kind::Virtual,
        _ => return None,
    })
}

fn of_kind(kind: Kind, path: &str) -> Option<Lookup<'_>> {
    Some(match kind {
        Kind::Virtual => return None,
        _ if path.is_empty() => Lookup::Inner,
        Kind::Mesh(route) => Lookup::Mesh(path, route),
        // Names in the form of RFC 2782 are below this one.
        Kind::Service | Kind::PreparedQuery if path == "_tcp" => Lookup::Inner,
        Kind::Service => {
            let (name, tag) = rfc_2782(path).unwrap_or_else(|| match path.rsplit_once('.') {
                Some((tag, name)) => (name, Some(tag)),
                None => (path, None),
            });
            Lookup::Service { name, tag }
        }
        Kind::Node => Lookup::Node(path),
        Kind::PreparedQuery => Lookup::PreparedQuery(path),
        Kind::Address => Lookup::Address(hexadecimal(path)?),
    })
}

/// Parses a name without a type: the short form of RFC 2782, or a datacenter.
fn kindless(ours: &str) -> Option<Meaning<'_>> {
    if ours == "_tcp" || ours == "dc" {
        return Some((Lookup::Inner, None));
    }
    if !ours.starts_with('_') {
        return Some((Lookup::Inner, one_label(Some(ours))?));
    }
    let mut dots = ours.match_indices('.').map(|(at, _)| at);
    let end = dots.nth(1).unwrap_or(ours.len());
    let (name, tag) = rfc_2782(&ours[..end])?;
    Some((Lookup::Location { name, tag }, one_label(ours.get(end + 1..))?))
}

/// The name and the tag in `_name._tag`. `_tcp` is not a tag, but the protocol that the RFC
/// requires.
fn rfc_2782(path: &str) -> Option<(&str, Option<&str>)> {
    let (name, tag) = path.split_once('.')?;
    let (name, tag) = (name.strip_prefix('_')?, tag.strip_prefix('_')?);
    let tag = Some(tag).filter(|it| *it != "tcp");
    let exact = tag.is_none_or(|it| !it.contains('.'));
    exact.then_some((name, tag))
}

/// Accepts one label or none, which `dc` may follow. Names with more do not exist.
fn one_label(labels: Option<&str>) -> Option<Option<&str>> {
    let labels = labels.map(|it| it.strip_suffix(".dc").unwrap_or(it));
    labels.is_none_or(|it| !it.contains('.')).then_some(labels)
}

/// Parses a hexadecimal address. The outer `None`: the name does not exist. The inner one: the
/// length is wrong.
fn hexadecimal(label: &str) -> Option<Option<IpAddr>> {
    if !label.bytes().all(|it| it.is_ascii_hexdigit()) {
        return None;
    }
    Some(match label.len() {
        8 => Some(Ipv4Addr::from(u32::from_str_radix(label, 16).ok()?).into()),
        32 => Some(Ipv6Addr::from(u128::from_str_radix(label, 16).ok()?).into()),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    type Case<'a> = (&'a str, Option<(Lookup<'a>, Option<&'a str>)>);

    const fn service<'a>(name: &'a str, tag: Option<&'a str>) -> Lookup<'a> {
        Lookup::Service { name, tag }
    }

    const fn location<'a>(name: &'a str, tag: Option<&'a str>) -> Lookup<'a> {
        Lookup::Location { name, tag }
    }

    #[test]
    fn a_name_follows_the_grammar_or_does_not_exist() {
        let cases: &[Case<'_>] = &[
            ("web.service.consul", Some((service("web", None), None))),
            ("web.service.dc2.consul", Some((service("web", None), Some("dc2")))),
            ("web.service.dc2.dc.consul", Some((service("web", None), Some("dc2")))),
            ("_tcp.consul", Some((Lookup::Inner, None))),
            ("blue.web.service.consul", Some((service("web", Some("blue")), None))),
            // All labels left of the service are one tag.
            ("v1.2.web.service.consul", Some((service("web", Some("v1.2")), None))),
            ("_web._blue.service.consul", Some((service("web", Some("blue")), None))),
            ("_web._tcp.service.dc2.consul", Some((service("web", None), Some("dc2")))),
            ("_web._tcp.consul", Some((location("web", None), None))),
            ("_web._blue.dc2.consul", Some((location("web", Some("blue")), Some("dc2")))),
            // These do not have the form of the RFC, so they are ordinary names and tags.
            ("_web.service.consul", Some((service("_web", None), None))),
            ("a._web._b.service.consul", Some((service("_b", Some("a._web")), None))),
            ("n1.node.consul", Some((Lookup::Node("n1"), None))),
            ("n1.rack.node.dc1.consul", Some((Lookup::Node("n1.rack"), Some("dc1")))),
            ("a.b.query.consul", Some((Lookup::PreparedQuery("a.b"), None))),
            // Nodes and services can have the name of a type; the rightmost label counts.
            ("node.node.consul", Some((Lookup::Node("node"), None))),
            ("query.service.consul", Some((service("query", None), None))),
            // These have no records, but names below them.
            ("consul", Some((Lookup::Apex, None))),
            ("service.consul", Some((Lookup::Inner, None))),
            ("node.dc1.consul", Some((Lookup::Inner, Some("dc1")))),
            ("dc1.consul", Some((Lookup::Inner, Some("dc1")))),
            ("_tcp.service.consul", Some((Lookup::Inner, None))),
            // These cannot exist.
            ("web.x.consul", None),
            ("web.service.dc1.foo.consul", None),
            ("_web._tcp.dc1.foo.consul", None),
            ("_web.consul", None),
            ("web.virtual.consul", None),
            ("a.0a000001.addr.consul", None),
            ("0a00000x.addr.consul", None),
        ];
        let config = Config::new("dc1");
        for (name, want) in cases {
            let got = parse(name, &config);
            match want {
                Some((lookup, datacenter)) => {
                    let want =
                        Parsed { lookup: *lookup, datacenter: *datacenter, domain: "consul" };
                    assert_eq!(got, Ok(want), "{name}");
                }
                None => assert_eq!(got, Err(NameError::Unknown { domain: "consul" }), "{name}"),
            }
        }
    }

    #[test]
    fn a_port_and_a_datacenter_follow_the_service_in_any_order() {
        let (web, config) = (service("web", None), Config::new("dc1"));
        let cases = [
            ("web.service.admin.port", web, None, Some("admin")),
            ("web.service.admin.port.dc2.dc", web, Some("dc2"), Some("admin")),
            ("web.service.dc2.dc.admin.port", web, Some("dc2"), Some("admin")),
            ("v2.web.service.query.port", service("web", Some("v2")), None, Some("query")),
            ("_web._tcp.admin.port", location("web", None), None, Some("admin")),
            // These have the meaning that they had before.
            ("admin.port.web.service", service("web", Some("admin.port")), None, None),
            ("web.service.port", web, Some("port"), None),
            ("x.port.service", service("port", Some("x")), None, None),
        ];
        for (name, lookup, datacenter, port) in cases {
            let name = format!("{name}.consul");
            let want = Parsed { lookup, datacenter, domain: "consul" };
            assert_eq!(parse_with_port(&name, &config), (Ok(want), port), "{name}");
        }
        for name in ["web.service.admin.port.dc1.dc.consul", "web.service.dc1.dc.admin.port.consul"]
        {
            for (at, _) in name.match_indices('.') {
                let above = parse(&name[at + 1..], &config).unwrap();
                assert!(matches!(above.lookup, Lookup::Inner | Lookup::Apex), "{above:?}");
                assert!(above.datacenter.is_none_or(|it| it == "dc1"), "{above:?}");
            }
        }
        assert!(parse("n1.node.admin.port.consul", &config).is_err());
    }

    #[test]
    fn a_name_can_contain_an_address() {
        let cases = [
            ("0a000001.addr.dc1.consul", Some("10.0.0.1".parse().unwrap())),
            ("20010db8000000000000000000000005.addr.consul", Some("2001:db8::5".parse().unwrap())),
            ("0a0001.addr.consul", None),
        ];
        let config = Config::new("dc1");
        for (name, want) in cases {
            assert_eq!(parse(name, &config).unwrap().lookup, Lookup::Address(want), "{name}");
        }
        let reverse = parse("1.0.0.10.in-addr.arpa", &config).unwrap();
        assert_eq!(reverse.lookup, Lookup::Reverse(Some("10.0.0.1".parse().unwrap())));
        assert_eq!(parse("arpa", &config).unwrap().lookup, Lookup::Reverse(None));
    }

    #[test]
    fn a_name_of_another_zone_is_outside_the_domain() {
        let config = Config::new("dc1");
        for name in ["", "com", "notconsul", "web.service.example.com", "consul.example"] {
            assert_eq!(parse(name, &config), Err(NameError::OutsideDomain), "{name}");
        }
        let root = Config { domain: String::new(), ..Config::new("dc1") };
        assert_eq!(parse("web.service", &root).unwrap().lookup, service("web", None));
    }

    #[test]
    fn the_longer_name_of_the_zone_counts() {
        let config = Config { alt_domain: Some("test.consul".to_owned()), ..Config::new("dc1") };
        let domain = |name| parse(name, &config).unwrap().domain;
        assert_eq!(domain("web.service.test.consul"), "test.consul");
        assert_eq!(domain("web.service.consul"), "consul");
        assert_eq!(domain("test.consul"), "test.consul");
    }
}
