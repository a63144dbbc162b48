//! The records of a service: addresses, or hosts with ports.

use std::collections::BTreeSet;
use std::net::IpAddr;

use tribune_base::rng::Rng;

use super::host::{self, Target};
use super::lookup::Candidate;
use super::zone::Zone;
use super::{
    Answer, Destination, Elsewhere, Owner, Question, Record, RecordData, RecordKind, alias, txt,
};

/// Adds the addresses of `candidates`, in their order.
///
/// If no instance has an IP address, one alias is added. A name has at most one canonical name (RFC
/// 1034, section 3.6.2).
pub(super) fn addresses(
    zone: &Zone<'_>,
    question: &Question<'_>,
    name: &str,
    candidates: &mut dyn Iterator<Item = Candidate<'_>>,
    ttl: u32,
    answer: &mut Answer,
) {
    let limit = match zone.config.a_record_limit {
        0 => usize::MAX,
        limit => limit,
    };
    let mut seen: BTreeSet<IpAddr> = BTreeSet::new();
    let mut elsewhere = None;
    for candidate in candidates {
        match registered(&candidate, question.kind, name, zone.config.wan_addresses) {
            (Target::Host(host), _) => elsewhere = elsewhere.or(Some(host)),
            (Target::Ip(address), _) if !host::wanted(question.kind, address) => {}
            (Target::Ip(address), _) if seen.contains(&address) => {}
            (Target::Ip(_), _) if limit <= seen.len() => break,
            (Target::Ip(_), _) if question.answers_max <= seen.len() => {
                answer.truncated = true;
                break;
            }
            (Target::Ip(address), _) => {
                seen.insert(address);
                answer.answers.push(Record::of_question(ttl, host::address(address)));
            }
        }
    }
    if let (true, Some(host)) = (answer.answers.is_empty(), elsewhere) {
        answer.elsewhere =
            alias::rows(zone, question.kind, Owner::Question, host, ttl, &mut answer.answers);
        answer.truncated |= question.answers_max < answer.answers.len();
        answer.answers.truncate(question.answers_max);
    }
}

/// Adds the hosts and ports of `candidates`, in their order, and the addresses of the hosts.
pub(super) fn hosts(
    zone: &Zone<'_>,
    question: &Question<'_>,
    name: &str,
    candidates: &mut dyn Iterator<Item = Candidate<'_>>,
    ttl: u32,
    rng: &mut Rng,
    answer: &mut Answer,
) {
    let mut described: BTreeSet<&str> = BTreeSet::new();
    let mut named: BTreeSet<String> = BTreeSet::new();
    let mut seen: BTreeSet<(&str, String, u16)> = BTreeSet::new();
    for candidate in candidates {
        let node = candidate.node;
        let (address, is_node) =
            registered(&candidate, RecordKind::Srv, name, zone.config.wan_addresses);
        let (target, port) = host_and_port(zone, &candidate, (address, is_node));
        let key = (node.name.as_str(), target.clone(), port);
        if seen.contains(&key) {
            continue;
        }
        if question.answers_max <= seen.len() {
            answer.truncated = true;
            break;
        }
        seen.insert(key);

        let rows = &mut answer.additionals;
        // Several instances can have the same host.
        if named.insert(target.clone()) {
            match address {
                Target::Ip(address) => {
                    rows.push(Record::of(&*target, ttl, host::address(address)));
                }
                Target::Host(host) => {
                    let elsewhere = alias::resolve(zone, RecordKind::Any, host, rows);
                    // A recursor also completes the response of a server.
                    if answer.elsewhere != Some(Elsewhere::Server) {
                        answer.elsewhere = elsewhere.or_else(|| answer.elsewhere.take());
                    }
                }
            }
        }
        if zone.config.enable_additional_node_meta_txt && described.insert(&node.name) {
            let owner = zone.node_name(&node.name);
            rows.extend(txt::rows(node, &Owner::Name(owner), ttl, rng));
        }
        let data = RecordData::Srv { priority: 1, weight: candidate.placement.share, port, target };
        answer.answers.push(Record::of_question(ttl, data));
    }
}

/// The host and the port in the SRV record of an instance with this [`registered`] address.
fn host_and_port(
    zone: &Zone<'_>,
    Candidate { node, service, named_port, .. }: &Candidate<'_>,
    (address, is_node): (Target<'_>, bool),
) -> (String, u16) {
    let host = match address {
        Target::Ip(_) if is_node => zone.node_name(&node.name),
        Target::Ip(address) => zone.address_name(address),
        Target::Host(host) => host.to_owned(),
    };
    // The port of the tag `wan` stands for the default one.
    let named_port = named_port.filter(|it| *it != service.port);
    let port = named_port.unwrap_or_else(|| host::port(service, zone.config.wan_addresses));
    (host, u16::try_from(port).unwrap_or(0))
}

/// Where the record of an instance leads.
pub(super) fn destination(
    zone: &Zone<'_>,
    kind: RecordKind,
    name: &str,
    candidate: &Candidate<'_>,
) -> Destination {
    match registered(candidate, kind, name, zone.config.wan_addresses) {
        address if kind == RecordKind::Srv => {
            let (host, port) = host_and_port(zone, candidate, address);
            (host.trim_end_matches('.').to_ascii_lowercase(), Some(port))
        }
        (Target::Ip(address), _) => (address.to_string(), None),
        (Target::Host(host), _) => (host.to_ascii_lowercase(), None),
    }
}

/// The registered address of an instance, and whether it is that of its node.
pub(super) fn registered<'a>(
    candidate: &Candidate<'a>,
    kind: RecordKind,
    name: &str,
    wan_addresses: bool,
) -> (Target<'a>, bool) {
    let Candidate { node, service, .. } = candidate;
    let on_node = || {
        let address = host::of_node(node, kind, wan_addresses);
        (host::target(address), address == node.address)
    };
    let Some(own) = host::of_service(service, kind, wan_addresses) else { return on_node() };
    let target = host::target(own);
    // The registered address can be the name in question, which would be an alias of itself.
    let circular = matches!(target, Target::Host(host) if host.eq_ignore_ascii_case(name));
    if circular { on_node() } else { (target, false) }
}
