//! Random commands for tests. They use few names, so that many commands affect the same row.

use std::collections::BTreeMap;

use bytes::Bytes;
use proptest::prelude::*;
use tribune_base::coordinate::Coordinate;
use tribune_base::id::{Index, NodeId, SessionId, Term, Uuid};
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, LeaderTime, WallTime};

use crate::catalog::{
    Check, Definition, Deregistration, Registration, Service, ServiceAddress, Status, Weights, fold,
};
use crate::kv_history::{self, Keys, Moment, Rule};
use crate::prepared_query::{Failover, PreparedQuery, ServiceQuery, Template};
use crate::store::{Applied, Store};
use crate::{
    Autopilot, Command, Entry, Session, Snapshot, Topic, acl, autopilot, catalog, coordinate,
    history, kv, mesh, prepared_query, session, txn,
};

pub(crate) const NODES: [&str; 4] = ["n1", "n2", "N1", "n3"];
pub(crate) const SERVICES: [&str; 4] = ["web", "db", "Web", "none"];

impl Store {
    /// Applies an entry or a command at the next index.
    pub(crate) fn next(&mut self, entry: impl Into<Entry>) -> Applied {
        self.apply(self.index().next(), &entry.into())
    }
}

impl From<&Command> for Entry {
    fn from(command: &Command) -> Self {
        command.clone().into()
    }
}

impl From<&Self> for Entry {
    fn from(entry: &Self) -> Self {
        entry.clone()
    }
}

/// Short and nested keys.
pub(crate) fn key() -> impl Strategy<Value = Bytes> {
    prop_oneof![9 => "[ab](/[ab]){0,2}/?", 1 => "\\PC{0,3}"].prop_map(Bytes::from)
}

pub(crate) fn kv_command() -> impl Strategy<Value = kv::Command> {
    use kv::Command::{Cas, Delete, DeleteCas, DeleteTree, Set};
    let value = || "[xy]?".prop_map(Bytes::from);
    let index = || (0..20_u64).prop_map(Index);
    prop_oneof![
        4 => (key(), value(), 0..2_u64).prop_map(|(key, value, flags)| Set { key, value, flags }),
        2 => (key(), value(), index()).prop_map(|(key, value, index)| {
            Cas { key, value, flags: 0, index }
        }),
        2 => key().prop_map(|key| Delete { key }),
        1 => (key(), index()).prop_map(|(key, index)| DeleteCas { key, index }),
        1 => "[ab]?(/[ab])?/?".prop_map(|it| DeleteTree { prefix: it.into() }),
    ]
}

pub(crate) fn keys() -> impl Strategy<Value = Keys> {
    prop_oneof![key().prop_map(Keys::one), "([ab]/?)?".prop_map(|it| Keys::under(it.into()))]
}

pub(crate) fn history_command() -> impl Strategy<Value = kv_history::Command> {
    use kv_history::Command::{Configure, Expire, Rollback};
    let rule = ("(a/?)?", 0..5_u32, 0..9_u64).prop_map(|(prefix, versions_max, seconds)| Rule {
        prefix: prefix.into(),
        versions_max,
        age_max: Duration::from_secs(seconds),
    });
    let index = || (0..20_u64).prop_map(Index);
    prop_oneof![
        prop::collection::vec(rule, 0..4).prop_map(Configure),
        (keys(), index(), prop::option::of(index())).prop_map(|(keys, to, cas)| Rollback {
            keys,
            to: Moment::Index(to),
            cas
        }),
        Just(Expire),
    ]
}

fn name(names: &'static [&'static str]) -> impl Strategy<Value = String> {
    prop::sample::select(names).prop_map(str::to_owned)
}

fn meta() -> impl Strategy<Value = Option<BTreeMap<String, String>>> {
    prop::option::of(prop::collection::btree_map("[ab]", "[xy]?", 0..2))
}

fn service() -> impl Strategy<Value = Service> {
    let name = name(&SERVICES[..3]);
    let id = prop::sample::select(&["a", "b", "B"]);
    let tags = prop::collection::vec("[uv]?", 0..2);
    let address = prop::sample::select(&["", "10.0.0.1", "::1", "somewhere"]);
    (id, name, tags, address, -1..2_i64, meta()).prop_map(
        |(id, name, tags, address, port, meta)| {
            let named = |(name, address): (&String, &String)| {
                (name.clone(), ServiceAddress { address: address.clone(), port })
            };
            let tagged_addresses = meta.as_ref().map(|it| it.iter().map(named).collect());
            let weights = Weights { passing: port, warning: 1 };
            Service {
                id: id.into(),
                name,
                tags,
                address: address.into(),
                tagged_addresses,
                meta,
                port,
                weights,
                mesh: (port == 1)
                    .then(|| catalog::Mesh { native: true, ..Default::default() }.into()),
                ..Service::default()
            }
        },
    )
}

fn check() -> impl Strategy<Value = Check> {
    let id = name(&["c", "d", "serfHealth"]);
    let service_id = name(&["", "a", "b"]);
    let status = prop::sample::select(&[Status::Passing, Status::Warning, Status::Critical]);
    let definition = prop::option::of("[xy]?")
        .prop_map(|http| http.map(|http| Box::new(Definition { http, ..Definition::default() })));
    let parts = (id, service_id, status, "[xy]?", definition);
    parts.prop_map(|(id, service_id, status, output, definition)| Check {
        id,
        service_id,
        status,
        output,
        definition,
        ..Check::default()
    })
}

pub(crate) fn registration() -> impl Strategy<Value = Registration> {
    let id = prop::option::of((1..4_u128).prop_map(|it| NodeId(Uuid(it << 64))));
    let address = prop::sample::select(&["10.0.0.1", "10.0.0.2", "::1", "0:0::1"]);
    let services = prop::collection::vec(service(), 0..3);
    let checks = prop::collection::vec(check(), 0..3);
    let parts = (id, name(&NODES), address, meta(), services, checks, any::<bool>());
    parts.prop_map(|(id, node, address, meta, mut services, mut checks, skip)| {
        // Two different rows for one id would touch topics whose answer stays the same.
        services.sort_by(|a, b| a.id.cmp(&b.id));
        services.dedup_by(|a, b| a.id == b.id);
        checks.sort_by(|a, b| a.id.cmp(&b.id));
        checks.dedup_by(|a, b| a.id == b.id);
        Registration {
            id,
            node,
            address: address.into(),
            datacenter: "dc1".into(),
            tagged_addresses: meta.clone(),
            node_meta: meta,
            services,
            checks,
            skip_node_update: skip,
        }
    })
}

fn deregistration() -> impl Strategy<Value = Deregistration> {
    let service_id = prop_oneof![3 => Just(""), 2 => Just("a"), 1 => Just("b")];
    let check_id = prop_oneof![1 => Just(""), 1 => Just("c"), 1 => Just("d")];
    let parts = (name(&NODES), service_id, check_id);
    parts.prop_map(|(node, service_id, check_id)| Deregistration {
        node,
        service_id: service_id.into(),
        check_id: check_id.into(),
        keep_sessions: check_id == "d",
    })
}

pub(crate) fn catalog_command() -> impl Strategy<Value = catalog::Command> {
    prop_oneof![
        2 => registration().prop_map(catalog::Command::Register),
        1 => deregistration().prop_map(catalog::Command::Deregister),
    ]
}

fn set_autopilot() -> impl Strategy<Value = autopilot::Command> {
    let cas = prop::option::of((0..20_u64).prop_map(Index));
    let parts = (any::<bool>(), 0..3_u64, "[ab]?", any::<bool>(), cas);
    parts.prop_map(|(cleanup, number, tag, migration, cas)| {
        let settings = Autopilot {
            cleanup_dead_servers: cleanup,
            last_contact_threshold: Duration::from_nanos(number),
            max_trailing_logs: number,
            min_quorum: number,
            server_stabilization_time: Duration::from_secs(number),
            redundancy_zone_tag: tag.clone(),
            disable_upgrade_migration: migration,
            upgrade_version_tag: tag,
        };
        autopilot::Command::Set { settings, cas }
    })
}

fn prepared_query() -> impl Strategy<Value = PreparedQuery> {
    let strings = || prop::option::of(prop::collection::vec("[xy]?", 0..2));
    let template = prop_oneof![Just(""), Just("name_prefix_match")];
    let service = ("[xy]?", 0..3_u64, strings(), any::<bool>(), strings(), meta(), meta())
        .prop_map(|(near, nearest_n, list, flag, tags, node_meta, service_meta)| ServiceQuery {
            service: "web".into(),
            failover: Failover { nearest_n, datacenters: list.clone() },
            only_passing: flag,
            ignore_check_ids: list,
            near,
            tags,
            node_meta,
            service_meta,
            connect: flag,
        });
    (0..4_u128, "([abA](-[ab])?)?", template, "[xy]?", service).prop_map(
        |(id, name, kind, text, service)| PreparedQuery {
            id: Uuid(id << 64),
            name,
            token: text.clone(),
            template: Template {
                kind: kind.into(),
                regexp: text.clone(),
                remove_empty_tags: service.connect,
            },
            dns_ttl: text,
            service,
            ..PreparedQuery::default()
        },
    )
}

fn query_command() -> impl Strategy<Value = prepared_query::Command> {
    use prepared_query::Command::{Create, Delete, Update};
    prop_oneof![
        2 => prepared_query().prop_map(|it| Create(Box::new(it))),
        1 => prepared_query().prop_map(|it| Update(Box::new(it))),
        1 => (0..4_u128).prop_map(|it| Delete(Uuid(it << 64))),
    ]
}

fn mesh_command() -> impl Strategy<Value = mesh::Command> {
    use mesh::Command;
    let cas = prop::option::of((0..3_u64).prop_map(Index));
    (0..10_u8, 0..2_u128, "[aAb]", "[a*]", cas).prop_map(|(variant, id, name, other, cas)| {
        let (id, source, destination) = (Uuid(id), name.clone(), other.clone());
        let intention = mesh::Intention { id, source, destination, ..Default::default() }.into();
        match variant {
            0 => Command::SetEntry {
                entry: mesh::ConfigEntry { name, json: other, ..Default::default() }.into(),
                cas,
            },
            1 => Command::DeleteEntry { kind: String::new(), name, cas },
            2 => Command::CreateIntention(intention),
            3 => Command::UpdateIntention(intention),
            4 => Command::DeleteIntention(id),
            5 => Command::SetIntention(intention),
            6..9 => {
                let (kind, name) = (mesh::SERVICE_DEFAULTS.into(), SERVICES[0].into());
                let policy = (variant != 6).then_some(mesh::LookupPolicy::FAIL_OPEN);
                let entry = mesh::ConfigEntry { kind, name, policy, ..Default::default() };
                Command::SetEntry { entry: entry.into(), cas: None }
            }
            _ => Command::UnsetIntention { source: name, destination: other },
        }
    })
}

/// A node, service or check.
fn row_name() -> impl Strategy<Value = catalog::RowName> {
    use catalog::RowName::{Check, Node, Service};
    let id = prop::option::weighted(0.2, (1..4_u128).prop_map(|it| NodeId(Uuid(it << 64))));
    prop_oneof![
        (name(&NODES), id).prop_map(|(name, id)| Node { name, id }),
        (name(&NODES), name(&["a", "b", ""])).prop_map(|(node, id)| Service { node, id }),
        (name(&NODES), name(&["c", "d", ""])).prop_map(|(node, id)| Check { node, id }),
    ]
}

/// An operation that changes nothing.
pub(crate) fn read() -> impl Strategy<Value = txn::Read> {
    use txn::Read;
    let index = (0..20_u64).prop_map(Index);
    prop_oneof![
        key().prop_map(Read::Get),
        key().prop_map(Read::GetOrEmpty),
        key().prop_map(Read::GetTree),
        (key(), index).prop_map(|(key, index)| Read::CheckIndex { key, index }),
        key().prop_map(|key| Read::CheckSession { key, session: None }),
        key().prop_map(Read::CheckNotExists),
        row_name().prop_map(Read::Catalog),
    ]
}

/// An operation of a transaction.
pub(crate) fn operation() -> impl Strategy<Value = txn::Command> {
    use catalog::Row;
    let row = (registration(), check(), 0..3_u8).prop_map(|(registration, check, kind)| {
        let Registration { id, node, address, datacenter, node_meta, mut services, .. } =
            registration;
        match (kind, services.pop()) {
            (0, Some(service)) => Row::Service { node, service: service.into() },
            (1, _) => Row::Check(Check { node, ..check }.into()),
            _ => {
                let (name, meta) = (node, node_meta);
                let node =
                    catalog::Node { id, name, address, datacenter, meta, ..Default::default() };
                Row::Node(node.into())
            }
        }
    });
    let cas = || prop::option::of((0..20_u64).prop_map(Index));
    prop_oneof![
        read().prop_map(txn::Command::Read),
        kv_command().prop_map(txn::Command::Kv),
        session_id().prop_map(txn::Command::EndSession),
        (row, cas()).prop_map(|(row, cas)| txn::Command::Put { row, cas }),
        (row_name(), cas()).prop_map(|(row, cas)| txn::Command::Remove { row, cas }),
    ]
}

/// Two sessions that depend on a check, one that depends on none, and one that never exists.
pub(crate) fn session_id() -> impl Strategy<Value = SessionId> {
    (1..5_u128).prop_map(|it| SessionId(Uuid(it << 64)))
}

pub(crate) fn session_command() -> impl Strategy<Value = session::Command> {
    use session::Command::{CountDown, Create, Destroy, Expire, Renew};
    let create = (1..4_u128, name(&NODES), 0..3_u64, any::<bool>(), any::<bool>()).prop_map(
        |(id, node, seconds, delete_keys, exact)| {
            let ttl = if seconds == 0 { String::new() } else { format!("{seconds}s") };
            Create(Box::new(Session {
                id: SessionId(Uuid(id << 64)),
                node,
                lock_delay: Duration::from_secs(seconds),
                delete_keys,
                ttl,
                exact,
                node_checks: if id == 3 { Vec::new() } else { vec!["serfHealth".into()] },
                ..Session::default()
            }))
        },
    );
    prop_oneof![
        6 => create,
        1 => session_id().prop_map(Destroy),
        1 => session_id().prop_map(Renew),
        1 => (session_id(), 0..9_000_u64).prop_map(|(id, at)| CountDown(vec![(id, LeaderTime(at))])),
        1 => Just(Expire),
    ]
}

pub(crate) fn lock_command() -> impl Strategy<Value = kv::Command> {
    use kv::Command::{Acquire, Expire, Limit, Release};
    let write = || (key(), "[xy]?".prop_map(Bytes::from), 0..2_u64, session_id());
    prop_oneof![
        6 => write().prop_map(|(key, value, flags, session)| Acquire { key, value, flags, session }),
        2 => write().prop_map(|(key, value, flags, session)| Release { key, value, flags, session }),
        2 => (key(), 0..9_u64).prop_map(|(key, secs)| Limit { key, ttl: Duration::from_secs(secs) }),
        1 => Just(Expire),
    ]
}

fn queue_command() -> impl Strategy<Value = kv::Command> {
    let request = ("[ab]".prop_map(Bytes::from), session_id(), (0..2_u64).prop_map(kv::Ticket));
    (request, 0..4_u64).prop_map(|((key, session, ticket), seconds)| {
        if seconds == 0 {
            return kv::Command::Withdraw { key, session, ticket };
        }
        let wait = Duration::from_secs(seconds);
        kv::Command::Enqueue(Box::new(kv::LockRequest {
            key,
            session,
            ticket,
            wait,
            ..Default::default()
        }))
    })
}

/// Any command. The strategies are boxed, because all of them together would overflow the stack of a test.
fn acl_command() -> impl Strategy<Value = acl::Command> {
    use acl::Command::{Copy, Create, Delete, Expire, Update};
    use acl::{Body, Grants, Link, Row, StoredSecret, Token};
    let parts = (0..5_usize, 0..3, 3..6_u128, "[aAb]", prop::option::of(3..6_u128));
    parts.prop_map(|(command, kind, id, name, link)| {
        let policies =
            link.map(|it| Link { id: Uuid(it), name: String::new() }).into_iter().collect();
        let grants = Grants { policies, ..Grants::default() };
        let (secret, expires) = (
            StoredSecret { digest: Secret(&name).digest(), sealed: None },
            (id == 3).then_some(WallTime(0)),
        );
        let row = match kind {
            0 => Row { name, ..Row::new(Uuid(id), "", Body::Policy(acl::Policy::default())) },
            1 => Row { name, ..Row::new(Uuid(id), "", Body::Role(grants)) },
            _ => Row::new(
                Uuid(id),
                "",
                Body::Token(Token {
                    secret,
                    grants,
                    expires,
                    created: WallTime(1),
                    ..Token::default()
                }),
            ),
        };
        [
            Delete(row.key()),
            Create(row.clone().into()),
            Update(row.clone().into()),
            Copy(Vec::new(), vec![row]),
            Expire,
        ][command]
            .clone()
    })
}

pub(crate) fn command() -> impl Strategy<Value = Command> {
    prop_oneof![
        8 => kv_command().prop_map(Command::from).boxed(),
        6 => lock_command().prop_map(Command::from).boxed(),
        6 => queue_command().prop_map(Command::from).boxed(),
        4 => session_command().prop_map(Command::from).boxed(),
        12 => catalog_command().prop_map(Command::from).boxed(),
        4 => history_command().prop_map(Command::from).boxed(),
        1 => set_autopilot().prop_map(Command::from).boxed(),
        3 => query_command().prop_map(Command::from).boxed(),
        3 => mesh_command().prop_map(Command::from).boxed(),
        4 => acl_command().prop_map(Command::from).boxed(),
        6 => operation().prop_map(Command::from).boxed(),
        2 => (name(&NODES), -1.0..1.0).prop_map(|(node, height)| {
            let coordinate = Coordinate { height, ..Coordinate::default() }.into();
            coordinate::Command::Set { node, coordinate }.into()
        }),
        1 => (0..30_u64).prop_map(|it| kv::Command::ReapTombstones { through: Index(it) }.into()),
        1 => (0..9_u64, 0..9_u32).prop_map(|(term, health_max)| {
            history::Command::Lead { node: "n1".into(), term: Term(term), health_max }.into()
        }),
    ]
}

pub(crate) fn entry() -> impl Strategy<Value = Entry> {
    let several = (prop::collection::vec(command(), 0..4), any::<bool>());
    let clock = || (0..9_000_u64).prop_map(LeaderTime);
    prop_oneof![
        20 => (command(), clock()).prop_map(|(it, clock)| Entry { clock, ..it.into() }),
        3 => (several, clock()).prop_map(|((commands, atomic), clock)| {
            Entry { stamp: WallTime(7), atomic, clock, ..commands.into() }
        }),
    ]
}

/// The topics that the commands above can touch, and some that they cannot.
pub(crate) fn topics() -> Vec<Topic> {
    use catalog::Topic as Catalog;
    let mut topics = vec![autopilot::Topic.into(), prepared_query::Topic.into()];
    let mut catalog = vec![Catalog::All, Catalog::Nodes, Catalog::Services, Catalog::Status(None)];
    for status in [Status::Passing, Status::Warning, Status::Critical] {
        catalog.push(Catalog::Status(Some(status)));
    }
    for name in SERVICES {
        catalog.extend([
            Catalog::service(name),
            Catalog::health(name),
            Catalog::service_checks(name),
        ]);
    }
    for name in NODES {
        catalog.extend([Catalog::node_services(name), Catalog::node_checks(name)]);
    }
    topics.extend(catalog.into_iter().map(Topic::from));
    topics.push(acl::Topic.into());
    topics.push(kv_history::Topic.into());
    topics.push(mesh::Topic.into());
    topics.push(session::Topic::All.into());
    topics.extend(NODES.map(|it| session::Topic::node(it).into()));
    topics.extend((1..5).map(|it| session::Topic::One(SessionId(Uuid(it << 64))).into()));
    for key in ["", "a", "a/", "a/b", "a/b/", "a/b/a", "b", "b/a/a", "c"] {
        topics.push(kv::Topic::Key(key.into()).into());
        topics.push(kv::Topic::Prefix(key.into()).into());
    }
    topics.sort();
    topics.dedup();
    topics
}

/// The answer to the queries that wait for `topic`, as text.
pub(crate) fn answer(state: &Snapshot, topic: &Topic) -> String {
    match topic {
        Topic::Kv(kv::Topic::Key(key)) => format!("{:?}", state.all().kv_get(key).1.map(watched)),
        Topic::Kv(kv::Topic::Prefix(prefix)) => {
            format!(
                "{:?}",
                state.all().kv_list(prefix).1.map(|it| watched(it.1)).collect::<Vec<_>>()
            )
        }
        Topic::Kv(kv::Topic::Waiter(_)) => unreachable!("no query waits for {topic:?}"),
        Topic::Session(session::Topic::All) => {
            format!("{:?}", state.all().sessions().1.collect::<Vec<_>>())
        }
        Topic::Session(session::Topic::Node(node)) => {
            format!("{:?}", state.all().node_sessions(node).1)
        }
        Topic::Session(session::Topic::One(id)) => format!("{:?}", state.all().session(*id).1),
        Topic::Catalog(topic) => catalog_answer(state, topic),
        Topic::Source(it) => match *it {},
        Topic::Federation(_) => format!("{:?}", state.federation),
        Topic::Trust(_) => format!("{:?}", state.trust),
        Topic::Acl(_) => format!("{:?}", state.all().acl_rows().collect::<Vec<_>>()),
        Topic::Autopilot(autopilot::Topic) => format!("{:?}", state.all().autopilot().1),
        Topic::PreparedQuery(prepared_query::Topic) => {
            format!("{:?}", state.all().prepared_queries().1.collect::<Vec<_>>())
        }
        Topic::KvHistory(_) => format!("{:?}", state.kv_history),
        Topic::Coordinate(topic) => match *topic {},
        Topic::Restore(topic) => match *topic {},
        Topic::Mesh(_) => format!("{:?}", state.mesh),
        Topic::MassFailure(topic) => match *topic {},
        Topic::Txn(topic) => match *topic {},
        Topic::History(topic) => match *topic {},
    }
}

/// The parts of a key whose changes wake blocking queries. A new fencing token or TTL does not wake them.
fn watched(entry: &kv::Entry) -> impl std::fmt::Debug {
    let indexes = (entry.create(), entry.modify(), entry.lock_index());
    let value = (entry.value().to_vec(), entry.flags(), entry.session());
    (entry.key().to_vec(), value, indexes)
}

fn catalog_answer(state: &Snapshot, topic: &catalog::Topic) -> String {
    use catalog::Topic;
    match topic {
        Topic::Nodes => format!("{:?}", state.all().nodes().1.collect::<Vec<_>>()),
        Topic::Services => {
            let nodes =
                state.all().nodes().1.filter_map(|it| state.all().node_services(&it.name).1);
            let rows =
                nodes.flat_map(|it| it.services.into_iter().map(move |row| (&it.node.name, row)));
            // The answer does not contain the spelling of the nodes' names.
            let rows = rows.map(|(node, row)| (fold(node), row));
            format!("{:?}", rows.collect::<Vec<_>>())
        }
        Topic::Service(name) => format!("{:?}", state.all().service(name).1),
        Topic::Health(name) => {
            let instances = state.all().health_service(name).1;
            let policy = instances.first().map(|_| state.all().lookup_policy(name));
            format!("{instances:?} {policy:?}")
        }
        Topic::NodeServices(name) => format!("{:?}", state.all().node_services(name).1),
        Topic::NodeChecks(name) => format!("{:?}", state.all().node_checks(name).1),
        Topic::ServiceChecks(name) => format!("{:?}", state.all().service_checks(name).1),
        Topic::Status(status) => format!("{:?}", state.all().checks_in_state(*status).1),
        Topic::All => {
            let with_policy = Topic::health(SERVICES[0]);
            let tables = [Topic::Nodes, Topic::Services, Topic::Status(None), with_policy];
            tables.map(|it| catalog_answer(state, &it)).concat()
        }
    }
}
