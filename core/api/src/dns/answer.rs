//! The answers of the zone.

use std::net::IpAddr;

use tribune_acl::Resource;
use tribune_base::rng::Rng;
use tribune_state::catalog::SERVERS_SERVICE;
use tribune_state::excerpt::Subject;
use tribune_state::{Node, Reader};

use super::host::{self, Target};
use super::lookup::Candidate;
use super::name::{self, Lookup, NameError, Parsed};
use super::zone::{Excerpts, Zone};
use super::{Answer, Config, Elsewhere, Owner, Question, Rcode, Record, RecordData, RecordKind};
use super::{alias, lookup, service, soa, txt};
use crate::balance::{self, TagAndPort};
use crate::plan::Consistency;
use crate::v1::coordinate::Coordinates;
use crate::v1::query::{self, Execution, Failover, QuerySource, Resolved};

/// Answers `question` from `snapshot`. `coordinates` has the coordinates of nodes. `now_unix`, in
/// seconds since 1970, is the serial number of the zone.
///
/// Clients use the first record, so a random order from `rng` balances the load. A name without
/// records of the requested type exists, which is a different answer from a name that does not
/// exist (RFC 2308, section 2). A service without a usable instance does not exist.
pub fn answer(
    question: &Question<'_>,
    snapshot: Reader<'_>,
    coordinates: &Coordinates,
    config: &Config,
    now_unix: u64,
    rng: &mut Rng,
) -> Answer {
    answer_in(question, (snapshot, coordinates), config, now_unix, rng, None)
}

/// Answers like [`answer`]. With `excerpts`, `snapshot` is only the excerpt of the question's [`source`], and `excerpts`
/// returns those that aliases lead to. Without one, the answer lacks its records.
pub fn answer_in(
    question: &Question<'_>,
    (snapshot, coordinates): (Reader<'_>, &Coordinates),
    config: &Config,
    now_unix: u64,
    rng: &mut Rng,
    excerpts: Option<Excerpts<'_>>,
) -> Answer {
    let name = question.name.strip_suffix('.').unwrap_or(question.name).to_ascii_lowercase();
    let (parsed, port) = name::parse_with_port(&name, config);
    let domain = match parsed {
        Err(NameError::OutsideDomain) => return elsewhere(Rcode::Refused),
        Err(NameError::Unknown { domain }) | Ok(Parsed { domain, .. }) => domain,
    };
    let datacenter = &config.datacenter;
    let seed = rng.draw();
    let zone = Zone { config, snapshot, coordinates, datacenter, domain, now_unix, seed, excerpts };
    let mut answer = Answer { authoritative: true, ..Answer::default() };
    let exists = match (parsed, question.kind) {
        (Ok(Parsed { lookup: Lookup::Reverse(address), .. }), _) => {
            return reverse(&zone, question.kind, address);
        }
        (_, RecordKind::Axfr) => return Answer { rcode: Rcode::NotImp, ..answer },
        // The start of authority is the same for all names of the zone.
        (_, RecordKind::Soa) => {
            answer.answers.push(soa::record(&zone));
            (answer.authority, answer.additionals) = soa::name_servers(&zone, rng);
            return answer;
        }
        (_, RecordKind::Ns) => {
            (answer.answers, answer.additionals) = soa::name_servers(&zone, rng);
            true
        }
        (Err(_), _) => false,
        (Ok(parsed), _) => below(&zone, question, &name, parsed, port, rng, &mut answer),
    };
    if !exists {
        let elsewhere = answer.elsewhere.take();
        answer = Answer { rcode: Rcode::NxDomain, authoritative: true, ..Answer::default() };
        answer.elsewhere = elsewhere;
    }
    if answer.answers.is_empty() {
        answer.authority.push(soa::record(&zone));
    }
    answer
}

/// What the answer to a question is made from.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Source {
    /// Only the name.
    Name,
    /// The rows of one subject.
    Excerpt(Subject),
    /// Any rows, or another datacenter.
    State,
}

/// Finds out what the answer to `question` is made from.
pub fn source(question: &Question<'_>, config: &Config) -> Source {
    let name = question.name.strip_suffix('.').unwrap_or(question.name).to_ascii_lowercase();
    let parsed = match name::parse(&name, config) {
        Ok(parsed) => parsed,
        Err(NameError::OutsideDomain) => return Source::Name,
        Err(NameError::Unknown { .. }) => return Source::State,
    };
    match parsed.lookup {
        Lookup::Reverse(_) | Lookup::Mesh(..) | Lookup::PreparedQuery(_) => Source::State,
        _ if matches!(question.kind, RecordKind::Soa | RecordKind::Ns) => {
            Source::Excerpt(Subject::Service(SERVERS_SERVICE.into()))
        }
        Lookup::Address(_) => Source::Name,
        _ if parsed.datacenter.is_some_and(|it| it != config.datacenter) => Source::State,
        Lookup::Apex | Lookup::Inner => Source::Name,
        Lookup::Service { name, .. } | Lookup::Location { name, .. } => {
            Source::Excerpt(Subject::Service(name.into()))
        }
        Lookup::Node(name) => Source::Excerpt(Subject::Node(name.into())),
    }
}

/// The answer if no state is available, because the cluster has no leader or the servers are
/// unreachable.
pub fn unavailable(question: &Question<'_>, config: &Config) -> Answer {
    let name = question.name.strip_suffix('.').unwrap_or(question.name).to_ascii_lowercase();
    match name::parse(&name, config) {
        Err(NameError::OutsideDomain) => elsewhere(Rcode::Refused),
        Ok(Parsed { lookup: Lookup::Reverse(_), .. }) => elsewhere(Rcode::ServFail),
        Ok(_) | Err(NameError::Unknown { .. }) => {
            Answer { rcode: Rcode::ServFail, authoritative: true, ..Answer::default() }
        }
    }
}

/// Replaces the denial of a name by a failure, if the token may read no row of the kind that the name needs. Such a
/// token cannot tell whether the name exists.
pub fn unless_forbidden(
    answer: Answer,
    question: &Question<'_>,
    config: &Config,
    reads_no: impl Fn(Resource) -> bool,
) -> Answer {
    if answer.rcode != Rcode::NxDomain || answer.elsewhere.is_some() {
        return answer;
    }
    let name = question.name.strip_suffix('.').unwrap_or(question.name).to_ascii_lowercase();
    let is_forbidden = match name::parse(&name, config).map(|it| it.lookup) {
        Ok(Lookup::Service { .. } | Lookup::Location { .. } | Lookup::Mesh(..)) => {
            reads_no(Resource::Service) || reads_no(Resource::Node)
        }
        Ok(Lookup::Node(_)) => reads_no(Resource::Node),
        // A prepared query may have a token of its own.
        Ok(
            Lookup::Apex
            | Lookup::Inner
            | Lookup::Address(_)
            | Lookup::PreparedQuery(_)
            | Lookup::Reverse(_),
        )
        | Err(_) => false,
    };
    if is_forbidden { unavailable(question, config) } else { answer }
}

/// Adds the records of a name in the zone. Returns whether the name exists.
fn below(
    zone: &Zone<'_>,
    question: &Question<'_>,
    name: &str,
    parsed: Parsed<'_>,
    port: Option<&str>,
    rng: &mut Rng,
    answer: &mut Answer,
) -> bool {
    let known = parsed.datacenter.is_none_or(|it| it == zone.config.datacenter);
    match parsed.lookup {
        // The name contains the address, so the datacenter does not matter.
        Lookup::Address(address) => {
            let wanted = address.filter(|it| host::wanted(question.kind, *it));
            let wanted = wanted.filter(|_| !matches!(question.kind, RecordKind::Srv));
            let ttl = zone.config.node_ttl;
            answer.answers.extend(wanted.map(|it| Record::of_question(ttl, host::address(it))));
            true
        }
        _ if !known => {
            answer.elsewhere = parsed.datacenter.map(|it| Elsewhere::Datacenter(it.to_owned()));
            false
        }
        Lookup::Apex | Lookup::Inner => true,
        Lookup::Location { .. } if !matches!(question.kind, RecordKind::Srv) => false,
        Lookup::Service { name: service, tag } | Lookup::Location { name: service, tag } => {
            let wanted = lookup::wanted(tag, port, question.kind);
            of_service(zone, question, name, service, wanted, rng, answer)
                || has_names_below(zone, service, tag)
        }
        Lookup::Mesh(service, route) => {
            let all = lookup::candidates(
                zone.snapshot,
                zone.config,
                service,
                route,
                TagAndPort::default(),
            );
            let all = all.into_iter().map(|it| (it, it.placement)).collect();
            let drawn = balance::shuffle(all, lookup::order_for(question.kind), rng.draw());
            let ttl = zone.config.service_ttl.of(service);
            of_candidates(
                zone,
                question,
                name,
                &mut drawn.into_iter().map(|it| it.0),
                ttl,
                rng,
                answer,
            )
        }
        Lookup::PreparedQuery(query) => of_query(zone, question, name, query, rng, answer),
        Lookup::Node(name) => {
            let (_, node) = zone.snapshot.node(name);
            if let Some(node) = node {
                of_node(zone, question.kind, node, rng, answer);
            }
            node.is_some()
        }
        Lookup::Reverse(_) => false,
    }
}

/// Whether a name without instances may have others below it, and so exists (RFC 8020). Those are `_NAME._TAG.service`
/// and `NAME.port.SERVICE.service`.
fn has_names_below(zone: &Zone<'_>, service: &str, tag: Option<&str>) -> bool {
    match tag {
        None => service.starts_with('_'),
        Some(tag) => tag == "port" && zone.snapshot.statuses(service).next().is_some(),
    }
}

/// Adds the records of the wanted instances of a service. Returns whether there is one.
fn of_service<'a>(
    zone: &Zone<'a>,
    question: &Question<'_>,
    name: &str,
    service: &str,
    wanted: TagAndPort<'a>,
    rng: &mut Rng,
    answer: &mut Answer,
) -> bool {
    let (ttl, mut exists) = (zone.config.service_ttl.of(service), false);
    lookup::select(zone, service, wanted, question.kind, rng, |candidates, rng| {
        exists = of_candidates(zone, question, name, candidates, ttl, rng, answer);
        !answer.answers.is_empty()
    });
    exists
}

/// Adds the records of these instances. Returns whether there is one.
fn of_candidates(
    zone: &Zone<'_>,
    question: &Question<'_>,
    name: &str,
    candidates: &mut dyn Iterator<Item = Candidate<'_>>,
    ttl: u32,
    rng: &mut Rng,
    answer: &mut Answer,
) -> bool {
    let candidates = &mut candidates.peekable();
    let exists = candidates.peek().is_some();
    match question.kind {
        RecordKind::A | RecordKind::Aaaa | RecordKind::Any | RecordKind::Cname => {
            service::addresses(zone, question, name, candidates, ttl, answer);
        }
        RecordKind::Srv => service::hosts(zone, question, name, candidates, ttl, rng, answer),
        RecordKind::Axfr
        | RecordKind::Ns
        | RecordKind::Ptr
        | RecordKind::Soa
        | RecordKind::Txt
        | RecordKind::Other => {}
    }
    exists
}

/// Adds the records of the instances that a prepared query selects. Returns whether there is an
/// instance.
fn of_query(
    zone: &Zone<'_>,
    question: &Question<'_>,
    name: &str,
    query: &str,
    rng: &mut Rng,
    answer: &mut Answer,
) -> bool {
    let (resolved, order) =
        (Resolved::find(zone.snapshot, query), lookup::order_for(question.kind));
    if let Some(found) = question.found {
        let rules = resolved.map(|it| it.query().service.clone()).unwrap_or_default();
        let placed = found.placed(&rules, zone.datacenter, order, rng.draw());
        let candidates = &mut placed.into_iter().map(Candidate::of);
        let client = zone.config.client_datacenter.as_ref().unwrap_or(&zone.config.datacenter);
        let wan_addresses = zone.config.translate_wan_addrs && found.datacenter != *client;
        let config = &Config { wan_addresses, ..zone.config.clone() };
        let zone = &Zone { datacenter: &found.datacenter, config, ..*zone };
        let ttl = query_ttl(zone, &found.service, &found.ttl);
        return of_candidates(zone, question, name, candidates, ttl, rng, answer);
    }
    let Ok(resolved) = resolved else { return false };
    let found = resolved.query();
    let agent =
        [&question.query_source.agent, &zone.config.node].into_iter().find(|it| !it.is_empty());
    let agent = agent.cloned().unwrap_or_default();
    let execution = Execution {
        name: query.to_owned(),
        query_source: QuerySource { agent, ip: question.query_source.ip },
        rows: true,
        consistency: Consistency::Stale,
        seed: rng.draw(),
        ..Execution::default()
    };
    if Failover::is_due(&execution, zone.snapshot, zone.coordinates) {
        answer.elsewhere = Some(Elsewhere::Query(Box::new(execution)));
        return false;
    }
    answer.depends_on_client = resolved.is_near_client();
    let candidates =
        &mut execution.draw(found, zone.snapshot, zone.coordinates, order).map(Candidate::of);
    let ttl = query_ttl(zone, &found.service.service, &found.dns_ttl);
    of_candidates(zone, question, name, candidates, ttl, rng, answer)
}

/// How long clients may cache the instances of a prepared query. If the query does not say, the
/// agent's settings decide.
pub(super) fn query_ttl(zone: &Zone<'_>, service: &str, ttl: &str) -> u32 {
    query::ttl(ttl).ok().flatten().map_or_else(
        || zone.config.service_ttl.of(&service.to_ascii_lowercase()),
        |it| u32::try_from(it.as_secs()).unwrap_or(u32::MAX),
    )
}

/// Adds the address and the metadata of a node.
fn of_node(zone: &Zone<'_>, kind: RecordKind, node: &Node, rng: &mut Rng, answer: &mut Answer) {
    let ttl = zone.config.node_ttl;
    let texts = |rng| txt::rows(node, &Owner::Question, ttl, rng);
    match kind {
        RecordKind::A | RecordKind::Aaaa | RecordKind::Any | RecordKind::Cname => {
            match host::target(host::of_node(node, kind, zone.config.wan_addresses)) {
                Target::Ip(address) if host::wanted(kind, address) => {
                    answer.answers.push(Record::of_question(ttl, host::address(address)));
                }
                Target::Ip(_) => {}
                Target::Host(host) => {
                    answer.elsewhere =
                        alias::rows(zone, kind, Owner::Question, host, ttl, &mut answer.answers);
                }
            }
            if matches!(kind, RecordKind::Any) {
                answer.answers.extend(texts(rng));
            } else if zone.config.enable_additional_node_meta_txt {
                answer.additionals.extend(texts(rng));
            }
        }
        RecordKind::Txt => answer.answers.extend(texts(rng)),
        RecordKind::Axfr
        | RecordKind::Ns
        | RecordKind::Ptr
        | RecordKind::Soa
        | RecordKind::Srv
        | RecordKind::Other => {}
    }
}

/// Answers with the name of the node that has this address, or else of a service.
fn reverse(zone: &Zone<'_>, kind: RecordKind, address: Option<IpAddr>) -> Answer {
    let Some(name) = address.and_then(|it| name_of(zone, it)) else {
        return elsewhere(Rcode::NxDomain);
    };
    let mut answer = Answer { authoritative: true, ..Answer::default() };
    if matches!(kind, RecordKind::Ptr | RecordKind::Any) {
        let ttl = zone.config.ptr_ttl;
        answer.answers.push(Record::of_question(ttl, RecordData::Ptr(name)));
    }
    answer
}

fn name_of(zone: &Zone<'_>, address: IpAddr) -> Option<String> {
    let address = address.to_string();
    if let Some(node) = zone.snapshot.node_by_address(&address).first() {
        return Some(zone.node_name(&node.name));
    }
    let instances = zone.snapshot.service_by_address(&address);
    Some(zone.service_name(&instances.first()?.service.name))
}

/// The answer for a name of another zone. `rcode` is for agents without recursors.
fn elsewhere(rcode: Rcode) -> Answer {
    Answer { rcode, elsewhere: Some(Elsewhere::Recursor), ..Answer::default() }
}
