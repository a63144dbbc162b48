//! The addresses of nodes and instances. An address can also be another name.

use std::collections::BTreeMap;
use std::net::IpAddr;

use tribune_state::{Node, Service};

use super::{RecordData, RecordKind};

/// The registered address of a node or an instance.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Target<'a> {
    /// An IP address.
    Ip(IpAddr),
    /// A name, without the last dot.
    Host(&'a str),
}

/// Parses a registered address.
pub(super) fn target(address: &str) -> Target<'_> {
    let host = || Target::Host(address.strip_suffix('.').unwrap_or(address));
    address.parse().map_or_else(|_| host(), |it: IpAddr| Target::Ip(it.to_canonical()))
}

/// The record for `address`.
pub(super) const fn address(address: IpAddr) -> RecordData {
    match address {
        IpAddr::V4(it) => RecordData::A(it),
        IpAddr::V6(it) => RecordData::Aaaa(it),
    }
}

/// Whether a question of type `kind` requests the record for `address`.
pub(super) const fn wanted(kind: RecordKind, address: IpAddr) -> bool {
    match kind {
        RecordKind::A => address.is_ipv4(),
        RecordKind::Aaaa => address.is_ipv6(),
        RecordKind::Any | RecordKind::Srv => true,
        RecordKind::Axfr
        | RecordKind::Cname
        | RecordKind::Ns
        | RecordKind::Ptr
        | RecordKind::Soa
        | RecordKind::Txt
        | RecordKind::Other => false,
    }
}

/// The address of `node` for a question of type `kind`. `wan_addresses`: the client is in another
/// datacenter, and needs the address tagged `wan`.
pub(super) fn of_node(node: &Node, kind: RecordKind, wan_addresses: bool) -> &str {
    let tagged = node.tagged_addresses.as_ref();
    tagged
        .and_then(|it| tagged_for(it, kind, wan_addresses, String::as_str))
        .unwrap_or(&node.address)
}

/// The port of `service`. `wan_addresses`: the client is in another datacenter.
pub(super) fn port(service: &Service, wan_addresses: bool) -> i64 {
    let tagged =
        service.tagged_addresses.as_ref().filter(|_| wan_addresses).and_then(|it| it.get("wan"));
    tagged.map(|it| it.port).filter(|it| *it != 0).unwrap_or(service.port)
}

/// The own address of `service`; `None` if it uses the address of its node.
pub(super) fn of_service(service: &Service, kind: RecordKind, wan_addresses: bool) -> Option<&str> {
    let tags = service.tagged_addresses.as_ref();
    let tagged = tags.and_then(|it| tagged_for(it, kind, wan_addresses, |it| it.address.as_str()));
    let address = tagged.unwrap_or(&service.address);
    // An agent copies the own address to `wan_ipv4` or `wan_ipv6`. That does not belong to the port of `wan`.
    let wan =
        tags.filter(|_| wan_addresses && address == service.address).and_then(|it| it.get("wan"));
    [wan.map_or("", |it| &it.address), address].into_iter().find(|it| !it.is_empty())
}

/// The tagged address for a question of type `kind`. Nodes with addresses of both IP versions
/// register them with tags.
fn tagged_for<T>(
    tagged: &BTreeMap<String, T>,
    kind: RecordKind,
    wan_addresses: bool,
    address: impl Fn(&T) -> &str,
) -> Option<&str> {
    let of_kind = |tag: &&str| {
        let address = address(tagged.get(*tag)?);
        address.parse().is_ok_and(|it: IpAddr| wanted(kind, it.to_canonical())).then_some(address)
    };
    let lan = || ["lan_ipv6", "lan_ipv4"].iter().find_map(of_kind);
    if !wan_addresses {
        return lan();
    }
    // The tag `wan` may contain a name.
    let any = || tagged.get("wan").map(&address).filter(|it| !it.is_empty());
    ["wan_ipv6", "wan_ipv4"].iter().find_map(of_kind).or_else(any).or_else(lan)
}

#[test]
fn the_tag_wan_of_a_service_precedes_the_copy_of_its_own_address() {
    let at = |address: &str, port| tribune_state::ServiceAddress { address: address.into(), port };
    let tags = [("wan_ipv4", at("10.9.0.2", 6379)), ("wan", at("198.51.100.9", 16379))];
    let tagged_addresses = Some(tags.map(|(tag, it)| (tag.to_owned(), it)).into());
    let it =
        Service { address: "10.9.0.2".into(), port: 6379, tagged_addresses, ..Service::default() };
    let pair = |wan| (of_service(&it, RecordKind::Srv, wan), port(&it, wan));
    assert_eq!([true, false].map(pair), [(Some("198.51.100.9"), 16379), (Some("10.9.0.2"), 6379)]);
}

#[test]
fn the_requested_ip_version_selects_the_tagged_address() {
    let entry = |tag: &str, address: &str| (tag.to_owned(), address.to_owned());
    let both = [entry("lan_ipv4", "10.7.7.7"), entry("lan_ipv6", "2001:db8::7")];
    let node = Node {
        address: "10.1.1.7".into(),
        tagged_addresses: Some(both.into_iter().collect()),
        ..Node::default()
    };
    assert_eq!(of_node(&node, RecordKind::A, false), "10.7.7.7");
    assert_eq!(of_node(&node, RecordKind::Aaaa, false), "2001:db8::7");
    assert_eq!(of_node(&node, RecordKind::Txt, false), "10.1.1.7");

    let mut public = node.clone();
    public.tagged_addresses.get_or_insert_default().insert("wan".into(), "198.51.100.7".into());
    assert_eq!(of_node(&public, RecordKind::A, true), "198.51.100.7");
    assert_eq!(of_node(&public, RecordKind::A, false), "10.7.7.7");
    assert_eq!(
        of_node(&node, RecordKind::A, true),
        "10.7.7.7",
        "it has no address for other datacenters"
    );

    let plain = Node { address: "host.example.com.".into(), ..Node::default() };
    assert_eq!(target(of_node(&plain, RecordKind::A, false)), Target::Host("host.example.com"));
}
