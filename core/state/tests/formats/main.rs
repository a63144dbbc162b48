//! The bytes of log entries, outcomes and snapshots. Later releases must read them, so existing lines of
//! `testdata/formats.txt` never change after a release. `UPDATE_GOLDEN=1` writes the file.

#![allow(clippy::unwrap_used)] // The whole file is a test.

mod federation;

use std::collections::BTreeMap;
use std::fmt::Write as _;

use tribune_acl::{Access, ClusterKey, ClusterKeys};
use tribune_base::cbor;
use tribune_base::coordinate::Coordinate;
use tribune_base::id::{Index, NodeId, SessionId, Term, Uuid};
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, LeaderTime, WallTime};
use tribune_state::entry::Envelope;
use tribune_state::kv_history::{self, Keys, Moment, Rule};
use tribune_state::prepared_query::{self, Failover, PreparedQuery, ServiceQuery, Template};
use tribune_state::receipt::{Fate, Mark};
use tribune_state::{
    Author, Autopilot, Check, Command, Definition, Deregistration, Entry, Format, Node, Outcome,
    Reason, Refusal, Registration, Reply, Service, ServiceAddress, Session, Status, Store, Weights,
    acl, autopilot, catalog, coordinate, history, kv, mesh, restore, session, txn,
};

fn map(key: &str) -> Option<BTreeMap<String, String>> {
    Some(BTreeMap::from([(key.to_owned(), "v".to_owned())]))
}

fn definition() -> Definition {
    Definition {
        interval: Duration::from_secs(30),
        timeout: Duration::from_millis(1500),
        deregister_critical_service_after: Duration::from_secs(600),
        http: "http".into(),
        tls_skip_verify: true,
        header: BTreeMap::from([("a".into(), vec!["b".into()])]),
        method: "PUT".into(),
        body: "body".into(),
        tcp: "tcp".into(),
        udp: "udp".into(),
        output_max_size: 7,
        script_args: vec!["arg".into()],
        docker_container_id: "docker".into(),
        shell: "sh".into(),
        grpc: "grpc".into(),
        grpc_use_tls: true,
        alias_node: "node".into(),
        alias_service: "service".into(),
        ttl: Duration::from_nanos(1),
        ..Definition::default()
    }
}

fn registration() -> Registration {
    let address = ServiceAddress { address: "10.0.0.2".into(), port: 81 };
    let service = Service {
        id: "web-1".into(),
        name: "web".into(),
        tags: vec!["blue".into()],
        address: "10.0.0.1".into(),
        tagged_addresses: Some(BTreeMap::from([("wan".into(), address)])),
        meta: map("m"),
        port: 80,
        weights: Weights { passing: 3, warning: -1 },
        enable_tag_override: true,
        kind: "kind".into(),
        ..Service::default()
    };
    let check = Check {
        node: "n1".into(),
        id: "up".into(),
        name: "Up".into(),
        status: Status::Warning,
        notes: "notes".into(),
        output: "output".into(),
        service_id: "web-1".into(),
        kind: "http".into(),
        definition: Some(Box::new(definition())),
        ..Check::default()
    };
    Registration {
        id: Some(NodeId(Uuid(1))),
        node: "n1".into(),
        address: "10.0.0.1".into(),
        datacenter: "dc1".into(),
        tagged_addresses: map("lan"),
        node_meta: map("n"),
        services: vec![service],
        checks: vec![check],
        skip_node_update: true,
    }
}

fn query() -> Box<PreparedQuery> {
    let list = || Some(vec!["x".to_owned()]);
    Box::new(PreparedQuery {
        id: Uuid(2),
        name: "q".into(),
        token: "token".into(),
        template: Template {
            kind: "name_prefix_match".into(),
            regexp: "^q".into(),
            remove_empty_tags: true,
        },
        service: ServiceQuery {
            service: "web".into(),
            failover: Failover { nearest_n: 3, datacenters: list() },
            only_passing: true,
            ignore_check_ids: list(),
            near: "_agent".into(),
            tags: list(),
            node_meta: map("n"),
            service_meta: map("m"),
            connect: true,
        },
        dns_ttl: "10s".into(),
        ..PreparedQuery::default()
    })
}

/// One operation of each kind, with short names.
fn operations() -> Vec<(&'static str, Command)> {
    use catalog::{Row, RowName};
    use txn::{Command, Read};
    let (key, index, id) = (|| "a".into(), Index(300), Some(NodeId(Uuid(1))));
    let read = |it| Command::Read(it);
    let put = |row| Command::Put { row, cas: Some(index) };
    let remove = |row| Command::Remove { row, cas: None };
    let (node, named) = ("n1".to_owned(), "s".to_owned());
    let service = Service { id: named.clone(), ..Service::default() }.into();
    let check = Check { node: node.clone(), id: named.clone(), ..Check::default() };
    let session = Some(SessionId(Uuid(3)));
    let operations = vec![
        ("txn get", read(Read::Get(key()))),
        ("txn get or empty", read(Read::GetOrEmpty(key()))),
        ("txn get tree", read(Read::GetTree(key()))),
        ("txn check index", read(Read::CheckIndex { key: key(), index })),
        ("txn check session", read(Read::CheckSession { key: key(), session })),
        ("txn check not exists", read(Read::CheckNotExists(key()))),
        ("txn get node", read(Read::Catalog(RowName::Node { name: node.clone(), id }))),
        ("txn delete key", Command::Kv(kv::Command::Delete { key: key() })),
        ("txn put node", put(Row::Node(Node { name: node.clone(), ..Node::default() }.into()))),
        ("txn put service", put(Row::Service { node: node.clone(), service })),
        ("txn put check", put(Row::Check(check.into()))),
        ("txn remove service", remove(RowName::Service { node: node.clone(), id: named.clone() })),
        ("txn remove check", remove(RowName::Check { node, id: named })),
        ("txn end session", Command::EndSession(SESSION)),
    ];
    operations.into_iter().map(|(name, it)| (name, it.into())).collect()
}

fn session() -> Session {
    Session {
        id: SESSION,
        name: "s".into(),
        node: "n1".into(),
        lock_delay: Duration::from_secs(15),
        delete_keys: true,
        ttl: "10s".into(),
        exact: true,
        node_checks: vec!["up".into()],
        service_checks: vec!["up".into()],
        create: Index(0),
    }
}

const SESSION: SessionId = SessionId(Uuid(3));

/// Commands about sessions and locks.
fn lock_commands() -> Vec<(&'static str, Command)> {
    let (key, value, session_id) = (|| "a/lock".into(), || "v".into(), SESSION);
    let ttl = Duration::from_secs(60);
    let ticket = kv::Ticket(5);
    let enqueue = |key: &'static str| {
        let (key, value, wait, ttl) = (key.into(), value(), ttl, Some(ttl));
        let request = kv::LockRequest { key, value, flags: 7, session: SESSION, ticket, wait, ttl };
        kv::Command::Enqueue(request.into()).into()
    };
    let late = vec![(SESSION, LeaderTime(900))];
    vec![
        ("create session", session::Command::Create(session().into()).into()),
        ("renew session", session::Command::Renew(SESSION).into()),
        ("count down", session::Command::CountDown(late).into()),
        ("expire sessions", session::Command::Expire.into()),
        (
            "acquire",
            kv::Command::Acquire { key: key(), value: value(), flags: 7, session: session_id }
                .into(),
        ),
        ("limit", kv::Command::Limit { key: key(), ttl }.into()),
        ("enqueue", enqueue("a/free")),
        ("enqueue behind a delay", enqueue("a/delayed")),
        ("withdraw", kv::Command::Withdraw { key: key(), session: SESSION, ticket }.into()),
        ("expire keys", kv::Command::Expire.into()),
        (
            "release",
            kv::Command::Release { key: key(), value: value(), flags: 7, session: session_id }
                .into(),
        ),
        ("destroy session", session::Command::Destroy(SESSION).into()),
    ]
}

/// One command of each kind.
fn commands() -> Vec<(&'static str, Command)> {
    let (key, value, index) = (|| "a/b".into(), || "v".into(), Index(300));
    let settings = Autopilot { upgrade_version_tag: "tag".into(), ..Autopilot::default() };
    let coordinate = Coordinate { height: 0.5, ..Coordinate::default() }.into();
    let bound = PreparedQuery { session: Some(SessionId(Uuid(3))), ..*query() };
    let deregistration = Deregistration {
        node: "n1".into(),
        service_id: "s".into(),
        check_id: "c".into(),
        keep_sessions: true,
    };
    let mut commands = vec![
        ("set", kv::Command::Set { key: key(), value: value(), flags: 7 }.into()),
        ("cas", kv::Command::Cas { key: key(), value: value(), flags: 7, index }.into()),
        ("delete", kv::Command::Delete { key: key() }.into()),
        ("delete cas", kv::Command::DeleteCas { key: key(), index }.into()),
        ("delete tree", kv::Command::DeleteTree { prefix: "a/".into() }.into()),
        ("reap", kv::Command::ReapTombstones { through: index }.into()),
        ("register", registration().into()),
        ("deregister", deregistration.into()),
        ("create query", prepared_query::Command::Create(query()).into()),
        ("update query", prepared_query::Command::Update(bound.into()).into()),
        ("delete query", prepared_query::Command::Delete(Uuid(2)).into()),
        ("autopilot", autopilot::Command::Set { settings, cas: Some(Index(0)) }.into()),
        ("coordinate", coordinate::Command::Set { node: "n1".into(), coordinate }.into()),
    ];
    commands.extend(lock_commands());
    let lead = history::Command::Lead { node: "n1".into(), term: Term(2), health_max: 300 };
    commands.push(("lead", lead.into()));
    commands
}

/// A snapshot with a record of each kind.
fn snapshot() -> Vec<u8> {
    let mut store = Store::default();
    let key = |key: &'static str| kv::Command::Set { key: key.into(), value: "v".into(), flags: 7 };
    let delete = kv::Command::Delete { key: "gone".into() };
    let before = [key("gone"), delete, key("a/1"), key("kept")].map(Command::Kv);
    // A session before the query that is bound to it, and one that ends with a lock.
    let ended = Session { id: SessionId(Uuid(4)), ..session() };
    let (key, value) = ("a/delayed".into(), "v".into());
    let lock = kv::Command::Acquire { key, value, flags: 7, session: ended.id };
    let (registration, end) = (registration(), session::Command::Destroy(ended.id));
    let sessions = [session(), ended].map(|it| session::Command::Create(it.into()).into());
    let sessions = [registration.into()].into_iter().chain(sessions);
    let before = before.into_iter().chain(sessions).chain([lock.into(), end.into()]);
    let commands = commands().into_iter().map(|(_, it)| it);
    let removes = |it: &Command| {
        matches!(
            it,
            Command::Catalog(catalog::Command::Deregister(_))
                | Command::Kv(kv::Command::ReapTombstones { .. } | kv::Command::Release { .. })
                | Command::Session(session::Command::Destroy(_))
        )
    };
    let commands = commands.filter(|it| !removes(it));
    for command in before.chain(commands) {
        store.apply(store.index().next(), &command.into());
    }
    store.view().to_chunks().concat()
}

/// The commands and records that need format 3.
fn third_format(line: &mut impl FnMut(&str, &[u8])) {
    use tribune_state::source::{Command as Source, Replica};
    use tribune_state::trust::{self, Holder, Join};
    let follow = |prefix| Source::Follow(Replica { datacenter: "dc1".into(), prefix }, WallTime(9));
    let holder = Holder { id: NodeId(Uuid(1)), name: "c1".into(), is_server: false, version: 1 };
    let digest = Secret("s").digest();
    let join = Join { holder, invitation: Some(digest), attempt: digest };
    let entries: [(_, Entry); _] = [
        ("rejoin", trust::Command::Rejoin(join.into()).into()),
        ("forget sources", Source::Forget.into()),
        ("follow source of tokens", follow(None).into()),
        ("follow source of keys", follow(Some("a/".into())).into()),
    ];
    let mut store = Store::default();
    for (name, entry) in entries {
        assert_eq!(Format::of_entry(&entry.encode()), Some(Format::THIRD));
        line(name, &entry.encode());
        store.apply(store.index().next(), &entry);
    }
    assert_eq!(Store::restore(store.view().to_chunks()).unwrap(), store);
    line("snapshot with sources", &store.view().to_chunks().concat());
    line("backup without sources", &store.view().to_backup().to_chunks().concat());
    single_sign_on(line);
}

/// The rows that need format 4.
fn fourth_format(line: &mut impl FnMut(&str, &[u8])) {
    let definition = Definition { session_name: Some("s".into()), ..Definition::default() };
    let (id, kind) = ("c".into(), "session".into());
    let check = Check { id, kind, definition: Some(definition.into()), ..Check::default() };
    let registration =
        Registration { node: "n1".into(), checks: vec![check], ..Default::default() };
    let (entry, mut store) = (Entry::from(Command::from(registration)), Store::default());
    line("check of a session", &entry.encode());
    store.apply(Index(1), &entry);
    let backup_format =
        |it: &Store| Store::restore(it.view().to_backup().to_chunks()).unwrap().view().format();
    assert_eq!([entry.format(), backup_format(&store)], [Format::FOURTH; 2]);
    line("snapshot with the check of a session", &store.view().to_chunks().concat());
    let removal = Deregistration { node: "n1".into(), ..Deregistration::default() };
    store.apply(Index(2), &Command::from(removal).into());
    assert_eq!(backup_format(&store), Format::FIRST);

    let (kind, name) = (mesh::SERVICE_DEFAULTS.into(), "web".into());
    let policy = Some(mesh::LookupPolicy::FAIL_OPEN);
    let entry = mesh::ConfigEntry { kind, name, policy, ..Default::default() }.into();
    let entry = Entry::from(Command::from(mesh::Command::SetEntry { entry, cas: None }));
    line("entry with a policy", &entry.encode());
    store.apply(Index(3), &entry);
    assert_eq!([entry.format(), backup_format(&store)], [Format::FOURTH; 2]);
    line("snapshot with a policy", &store.view().to_chunks().concat());
}

/// Times that fall.
fn fifth_format(line: &mut impl FnMut(&str, &[u8])) {
    let rule = Rule { prefix: "".into(), versions_max: 9, age_max: Duration::from_secs(9) };
    let set =
        |value: &'static str| kv::Command::Set { key: "a".into(), value: value.into(), flags: 0 };
    let mut store = Store::default();
    store.apply(Index(1), &kv_history::Command::Configure(vec![rule]).into());
    store.apply(Index(2), &Entry { stamp: WallTime(62_001), ..set("1").into() });
    let entry = Entry { stamp: WallTime(2_000), ..set("2").into() };
    let envelope = Envelope { format: store.view().format_for_time(entry.stamp), mark: None };
    line("entry after a clock was ahead", &envelope.encode(&entry));
    store.apply_logged(Index(3), (envelope, &entry), None);
    line("snapshot with times that fall", &store.view().to_chunks().concat());
    assert_eq!(store.view().to_backup().format(), Format::FIRST);
}

fn single_sign_on(line: &mut impl FnMut(&str, &[u8])) {
    use tribune_state::acl::{self, AuthMethod, Body, Row, Token};
    use tribune_state::kv_history::{self, Keys, Rule};
    let method = Body::AuthMethod(AuthMethod { kind: "oidc".into(), ..AuthMethod::default() });
    let token = Body::Token(Token { auth_method: "m".into(), ..Token::default() });
    let mut store = Store::default();
    for row in
        [Row { name: "m".into(), ..Row::new(Uuid(7), "", method) }, Row::new(Uuid(8), "dev", token)]
    {
        let entry = Entry::from(acl::Command::Create(row.into()));
        assert_eq!(entry.format(), Format::THIRD);
        store.apply(store.index().next(), &entry);
    }
    let rule = Rule { prefix: "".into(), versions_max: 2, age_max: Duration::from_secs(9) };
    store.apply(store.index().next(), &kv_history::Command::Configure(vec![rule]).into());
    let author = Some(Author { accessor: Some(Uuid(8)), address: None, agent: "n1".into() }.into());
    let set = kv::Command::Set { key: "a".into(), value: "b".into(), flags: 0 };
    store.apply(store.index().next(), &Entry { author, ..set.into() });
    assert_eq!(
        store.view().all().kv_versions(&Keys::under("a".into())).unwrap()[0].user(),
        Some("dev")
    );
    assert_eq!(Store::restore(store.view().to_chunks()).unwrap(), store);
    line("snapshot with a user", &store.view().to_chunks().concat());
}

/// The commands and records of the service mesh and of mass failures.
fn mesh_and_mass_failures(line: &mut impl FnMut(&str, &[u8])) {
    use tribune_state::mass_failure::{self, Settings};
    use tribune_state::mesh::{self, Command as Mesh};
    let (a, b, cas) = (|| "a".to_owned(), || "b".to_owned(), Some(Index(0)));
    let entry = mesh::ConfigEntry {
        kind: a(),
        name: b(),
        json: "{}".into(),
        services: vec![a()],
        ..Default::default()
    };
    let intention = || {
        Box::new(mesh::Intention {
            source: a(),
            destination: b(),
            allows: true,
            ..Default::default()
        })
    };
    let [window, duration] = [30, 300].map(Duration::from_secs);
    let settings = Settings { keeps: true, percent: 50, instances_min: 1, window, duration };
    let mut proxy = registration();
    proxy.services[0].mesh = Some(
        catalog::Mesh {
            destination: a(),
            native: false,
            proxy: Some("{}".into()),
            locality: Some("{}".into()),
        }
        .into(),
    );
    let definition = Definition {
        tls_server_name: Some(a()),
        tcp_use_tls: Some(true),
        h2ping: Some(b()),
        h2ping_use_tls: Some(false),
        ..Definition::default()
    };
    (proxy.checks[0].status, proxy.checks[0].definition) =
        (Status::Critical, Some(definition.into()));
    let entries: [(_, Entry); _] = [
        ("delete entry", Mesh::DeleteEntry { kind: a(), name: b(), cas }.into()),
        ("set entry", Mesh::SetEntry { entry: entry.into(), cas }.into()),
        ("create intention", Mesh::CreateIntention(intention()).into()),
        ("update intention", Mesh::UpdateIntention(intention()).into()),
        ("delete intention", Mesh::DeleteIntention(Uuid(1)).into()),
        ("unset intention", Mesh::UnsetIntention { source: a(), destination: b() }.into()),
        ("set intention", Mesh::SetIntention(intention()).into()),
        ("configure mass failures", mass_failure::Command::Configure(Some(settings)).into()),
        ("expire mass failures", mass_failure::Command::Expire.into()),
        ("register proxy", catalog::Command::Register(proxy).into()),
    ];
    let mut store = Store::default();
    store.apply(Index(1), &catalog::Command::Register(registration()).into());
    for (name, entry) in entries {
        line(name, &entry.encode());
        store.apply(store.index().next(), &entry);
    }
    line("snapshot with mesh and mass failure", &store.view().to_chunks().concat());
}

/// The commands and records of the history of keys, with an author.
fn history_of_keys(line: &mut impl FnMut(&str, &[u8])) {
    use kv_history::Command::{Configure, Expire, Rollback};
    let rule = Rule { prefix: "a".into(), versions_max: 9, age_max: Duration::from_secs(60) };
    let rollback = |to| Rollback { keys: Keys::under("a".into()), to, cas: Some(Index(9)) };
    let entries: [(_, Entry); _] = [
        ("configure history", Configure(vec![rule]).into()),
        (
            "set with author",
            kv::Command::Set { key: "a".into(), value: "v".into(), flags: 7 }.into(),
        ),
        ("roll back to index", rollback(Moment::Index(Index(1))).into()),
        ("roll back to time", rollback(Moment::Time(WallTime(5))).into()),
        ("expire versions", Expire.into()),
    ];
    let author =
        Author { accessor: Some(Uuid(5)), address: Some([10, 0, 0, 1].into()), agent: "n1".into() };
    let mut store = Store::default();
    for (name, entry) in entries {
        let entry = Entry { author: Some(author.clone().into()), ..entry };
        line(name, &entry.encode());
        store.apply(store.index().next(), &entry);
    }
    line("snapshot with versions", &store.view().to_chunks().concat());
    line("forgotten", &cbor::encode(&Reason::Forgotten));
}

/// The commands and records of the cluster's authority.
fn trust(line: &mut impl FnMut(&str, &[u8])) {
    use tribune_state::trust::{Command, Holder, Invitation, Join, Keys, Stage};
    let digest = tribune_base::secret::Digest([b'd'; 32]);
    let keys = Keys { version: 1, ids: vec![digest], stage: Stage::Stable, is_secure: true };
    let invitation =
        Invitation { digest, is_server: false, node: "*".into(), uses: Some(2), datacenter: None };
    let holder = Holder { id: NodeId(Uuid(1)), name: "c1".into(), is_server: false, version: 1 };
    let join = Join { holder: holder.clone(), invitation: Some(digest), attempt: digest };
    let commands = [
        ("set cluster keys", Command::SetKeys(keys)),
        ("rotate cluster key", Command::Rotate),
        ("revoke join token", Command::Revoke(digest)),
        ("invite", Command::Invite(invitation.into(), Duration::from_secs(60))),
        (
            "confirm cluster keys",
            Command::Confirm(Holder { id: NodeId(Uuid(2)), name: "c2".into(), ..holder }),
        ),
        ("join", Command::Join(join.into())),
        ("evict", Command::Evict("c1".into())),
    ];
    let mut store = Store::default();
    for (name, entry) in commands.map(|(name, it)| (name, Entry::from(it))) {
        line(name, &entry.encode());
        store.apply(store.index().next(), &entry);
    }
    let chunks = store.view().to_chunks();
    line("snapshot with join tokens", &chunks.concat());
    assert_eq!(Store::restore(chunks).unwrap().view(), store.view());
}

/// The commands and records of restores.
fn restores(line: &mut impl FnMut(&str, &[u8])) {
    use restore::Command::{Abort, Chunk, Commit};
    let mut store = Store::default();
    let bytes = store.view().to_chunks().remove(0);
    let commands = [
        ("upload", Chunk { id: Uuid(1), number: 0, bytes: bytes.clone() }),
        ("commit upload", Commit { id: Uuid(1), parts: restore::Part::ALL.into(), guard: None }),
        ("abort upload", Abort(Uuid(1))),
        ("second upload", Chunk { id: Uuid(2), number: 0, bytes }),
    ];
    for (name, entry) in commands.map(|(name, it)| (name, Entry::from(it))) {
        line(name, &entry.encode());
        store.apply(store.index().next(), &entry);
    }
    line("snapshot with upload", &store.view().to_chunks().concat());
}

/// Each command that can have a value which format 1 folds into another field.
fn folded_values() -> Entry {
    let service = |id: &str, locality: &str| {
        let mesh = catalog::Mesh { locality: Some(locality.into()), ..Default::default() };
        Service { id: id.into(), name: id.into(), mesh: Some(mesh.into()), ..Service::default() }
    };
    let services = vec![
        service("a", r#"{"Region":"r","Zone":"z"}"#),
        service("b", r#"{"Region":"r","Zone":"z","SocketPath":"/b","Ports":[{"Port":1}]}"#),
    ];
    let mut check =
        Check { node: "n1".into(), id: "c".into(), kind: "ttl".into(), ..Check::default() };
    check.set_status_word("unknown");
    let mut query = Box::<PreparedQuery>::default();
    query.service.failover = Failover::to_targets(vec!["dc2".into()]);
    let (node, service) = (|| "n1".to_owned(), service("d", r#"{"SocketPath":"/d"}"#).into());
    let commands: Vec<Command> = vec![
        Registration { node: node(), services, checks: vec![check.clone()], ..Default::default() }
            .into(),
        txn::Command::Put { row: catalog::Row::Service { node: node(), service }, cas: None }
            .into(),
        txn::Command::Put { row: catalog::Row::Check(check.into()), cas: None }.into(),
        prepared_query::Command::Create(query.clone()).into(),
        prepared_query::Command::Update(query).into(),
    ];
    commands.into()
}

fn has_folded_value(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    ["SocketPath", "Ports", "\0unknown", "(Targets)"].iter().any(|it| text.contains(it))
}

const SECOND: Envelope = Envelope { format: Format::SECOND, mark: None };

/// Marks, receipts, and the fields of format 2.
fn second_format(line: &mut impl FnMut(&str, &[u8])) {
    let mark =
        |lane, is_inquiry| Some(Mark { lane: Uuid(lane), number: 7, is_inquiry, arrival: None });
    let set = Entry::from(kv::Command::Set { key: "a".into(), value: "v".into(), flags: 7 });
    let entries = [
        ("format 2", None, set.clone()),
        ("mark", mark(1, false), set),
        ("inquiry", mark(2, true), Vec::new().into()),
        ("fields and mark", mark(3, false), folded_values()),
    ];
    let mut store = Store::default();
    for (name, mark, entry) in entries {
        let envelope = Envelope { mark, ..SECOND };
        line(name, &envelope.encode(&entry));
        store.apply_logged(store.index().next(), (envelope, &entry), None);
        assert_eq!(Envelope::decode(&envelope.encode(&entry)), Ok((envelope, entry)));
    }
    line("snapshot with receipts and fields", &store.to_save().to_chunks().concat());
    line("folded values", &folded_values().encode());
    line("backup with folded values", &store.to_save().to_backup().to_chunks().concat());
    assert_eq!(Store::restore(store.to_save().to_chunks()), Ok(store));
}

#[test]
fn only_format_1_stores_folded_values() {
    let mut store = Store::default();
    for entry in folded_values().commands.into_iter().map(Entry::from) {
        assert!(has_folded_value(&entry.encode()) && !has_folded_value(&SECOND.encode(&entry)));
        assert!(
            store.apply_logged(store.index().next(), (SECOND, &entry), None).1.outcomes[0].is_ok()
        );
    }
    let mut snapshot = store.to_save().to_chunks().concat();
    assert!(!has_folded_value(&snapshot));
    snapshot[1] = 1;
    let error = Store::restore([snapshot.into()]).unwrap_err().to_string();
    assert!(error.contains("fields of another format"), "{error}");
}

#[test]
fn a_backup_has_format_1_and_its_restore_keeps_the_format_and_the_receipts() {
    let marked = |is_inquiry| Envelope {
        mark: Some(Mark { lane: Uuid(1), number: 1, is_inquiry, arrival: None }),
        ..SECOND
    };
    let [mut first, mut second] = [Store::default(), Store::default()];
    first.apply(Index(1), &folded_values());
    second.apply_logged(Index(1), (marked(false), &folded_values()), None);
    let mut backup = second.to_save().to_backup().to_chunks();
    assert_eq!(backup, first.view().to_chunks());

    let upload = restore::Command::Chunk { id: Uuid(1), number: 0, bytes: backup.remove(0) };
    let commit =
        restore::Command::Commit { id: Uuid(1), parts: restore::Part::ALL.into(), guard: None };
    for command in [upload, commit] {
        assert_eq!(
            second.apply(second.index().next(), &command.into()).outcomes,
            [Ok(Reply::Done)]
        );
    }
    assert_eq!(second.view().format(), Format::SECOND);
    let (fate, _) = second.apply_logged(Index(4), (marked(true), &Vec::new().into()), None);
    assert_eq!(fate, Fate::Executed(Index(1)));
}

#[test]
fn formats_keep_their_bytes() {
    let mut text = String::new();
    let mut line = |name: &str, bytes: &[u8]| {
        writeln!(text, "{name}: {}", bytes.escape_ascii()).unwrap();
    };
    for (name, command) in commands().into_iter().chain(operations()) {
        let entry = Entry {
            stamp: WallTime(1_000),
            atomic: false,
            commands: vec![command],
            clock: LeaderTime(5_000),
            author: None,
        };
        line(name, &entry.encode());
        assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
    }
    mesh_and_mass_failures(&mut line);
    third_format(&mut line);
    fourth_format(&mut line);
    fifth_format(&mut line);
    federation::record(&mut line);
    federation::members(&mut line);
    federation::admission(&mut line);
    federation::matched_changes(&mut line);
    federation::global_auth_method(&mut line);
    history_of_keys(&mut line);
    trust(&mut line);
    restores(&mut line);
    access_control(&mut line);
    line("atomic", &Entry { atomic: true, ..Vec::new().into() }.encode());
    let refusal = |reason| Err(Refusal { reason, text: "no".into() });
    let reasons = [Reason::Conflict, Reason::Invalid, Reason::NameReserved].map(refusal);
    let mut store = Store::default();
    let set = kv::Command::Set { key: "a".into(), value: "v".into(), flags: 7 };
    store.apply(Index(3), &Command::from(set).into());
    let rows = store.view().all().read(&txn::Read::Get("a".into()));
    let outcomes = [Ok(Reply::Done), Ok(Reply::Unmet), rows].into_iter().chain(reasons);
    line("outcomes", &cbor::encode(&outcomes.collect::<Vec<Outcome>>()));
    let snapshot = snapshot();
    line("snapshot", &snapshot);
    assert_eq!(Store::restore([snapshot.into()]).unwrap().index(), Index(31));
    second_format(&mut line);

    tribune_golden::check("tests/testdata/formats.txt", &text);
}

fn access_control(line: &mut impl FnMut(&str, &[u8])) {
    use acl::Command::{
        Bootstrap, Configure, Copied, Copy, Create, Delete, Expire, Refuse, Reseal, Update,
    };
    use acl::{Body, Row};
    let sealed = ClusterKeys([ClusterKey([1; 32])].into()).seal(b"", Secret("s")).unwrap();
    let identity =
        |name: &str| acl::Identity { name: name.into(), datacenters: vec!["dc1".into()] };
    let grants = acl::Grants {
        services: vec![identity("s")],
        nodes: vec![identity("n")],
        templates: vec![("t".into(), identity("v"))],
        ..acl::Grants::management()
    };
    let secret = acl::StoredSecret { digest: Secret("s").digest(), sealed: Some(sealed.clone()) };
    let bodies = [
        Body::Role(grants),
        Body::Token(acl::Token {
            secret,
            is_local: true,
            expires: Some(WallTime(9)),
            ..Default::default()
        }),
        Body::AuthMethod(acl::AuthMethod {
            kind: "jwt".into(),
            config: "{}".into(),
            ..Default::default()
        }),
        Body::BindingRule(acl::BindingRule {
            selector: "s".into(),
            bind_name: "n".into(),
            ..Default::default()
        }),
    ];
    let row = || Box::new(Row::new(Uuid(7), "text", Body::Policy(acl::Policy::default())));
    let commands = [
        Configure(acl::Settings {
            datacenter: "dc1".into(),
            default: Access::Write,
            is_enforced: true,
            is_secondary: false,
        }),
        Bootstrap(row(), Index(0)),
        Create(row()),
        Update(row()),
        Delete(row().key()),
        Expire,
        Copy(Vec::new(), bodies.map(|it| Row::new(Uuid(7), "", it)).to_vec()),
        Copied(Ok(Index(5))),
        Reseal(vec![(acl::SealedIn::Query(Uuid(7)), sealed.clone(), sealed)]),
        Refuse("no".into()),
    ];
    let (entry, mut store) = (Entry::from(commands.map(Command::from).to_vec()), Store::default());
    line("access control", &entry.encode());
    store.apply(Index(1), &entry);
    line("snapshot with access control", &store.view().to_chunks().concat());
}
