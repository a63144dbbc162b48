//! Golden HTML of each page, and properties of all pages. `UPDATE_GOLDEN=1` writes the files.

#![allow(clippy::unwrap_used)]

use std::borrow::Cow;
use std::collections::BTreeSet;

use proptest::prelude::*;
use tribune_acl::{Access, Permissions, Rules};
use tribune_base::id::{Index, Term};
use tribune_base::time::{Duration, WallTime};
use tribune_ui::page::{
    self, Absent, AccessTest, AclEditor, AclKind, AclList, AclObject, AclOff, AclRow, Agent,
    Agents, CheckRow, Cluster, Comparison, Consumer, ConsumerList, Consumers, Datacenters, Editor,
    Fact, Failure, Field, Finding, FlagDetails, FlagKind, FlagRow, Flags, Folder, Found, Hit,
    Instance, InstanceDetails, Keys, Leader, Lock, Locks, Node, NodeRow, NodeService, Nodes, Pane,
    Question, RaftLog, Replication, Restore, Role, Search, Server, Service, ServiceRow, Services,
    Session, Size, TreeRow, Tried, Value, Verdict, Version, Versions,
};
use tribune_ui::user::{self, User};
use tribune_ui::{
    Action, Counts, Datacenter, Done, Event, Frame, HaltedRollout, Health, Links, List, Order,
    Period, Problem, Section, Syntax, WanServer, render, render_with_rollouts,
};

/// The pages with `text` in each field that can contain any text.
fn pages(text: &str) -> Vec<(&'static str, String)> {
    let (list, all) = (List { filter: text.to_owned(), ..List::default() }, List::default());
    let frame = || frame(text, Section::Services);
    let (title, similar) = (text.to_owned(), vec![(text, "a".to_owned())]);
    let hit = Hit { section: Section::Nodes, name: text.to_owned(), link: "a".to_owned() };
    let leaderless = Frame { is_unconfirmed: true, ..frame() };
    let fields = vec![("value", text), (text, text)];
    let mut pages = vec![
        ("status", render(&status(text))),
        ("services", render(&services(text, &list))),
        ("service", render(&service(text, &list))),
        ("instance", render(&instance(text, &list))),
        ("consumers", render(&consumers(text))),
        (
            "nodes",
            render_with_rollouts(&nodes(text, &list), &[halted(text), halted(text), halted(text)]),
        ),
        ("node", render(&node(text))),
        ("locks", render(&locks(text, &list))),
        ("flags", render(&flags(text, &all))),
        ("cluster", render(&cluster(text))),
        ("leaderless", render(&Cluster { frame: leaderless, ..cluster(text) })),
        ("datacenters", render(&Datacenters { frame: frame(), unreachable: Some("dc2") })),
        ("question", render(&question(text))),
        ("search", render(&Search { frame: frame(), text, hits: vec![hit] })),
        ("absent", render(&Absent { frame: frame(), title, similar, history: vec![event(text)] })),
        ("failure", render(&Failure { frame: frame(), status: 500, text, fields, sign_in: None })),
    ];
    pages.extend(panes(text).map(|(name, pane)| (name, render(&keys(text, &list, pane)))));
    pages.extend(access_control(text, &list));
    pages
}

fn access_control(text: &str, list: &List) -> [(&'static str, String); 8] {
    let (frame, own, kind) = (|| frame(text, Section::Access), || text.to_owned(), AclKind::Token);
    let facts = vec![
        ("Policies", Fact::Tags(vec![(own(), Some(own())), (own(), None)])),
        ("Accessor", Fact::Id(own())),
        ("Scope", Fact::Text(own())),
        ("Created", Fact::Time(AT.unwrap())),
    ];
    let row = AclRow { id: own(), name: own(), is_built_in: false, facts };
    let tokens = render(&AclList { frame: frame(), kind, list, total: 1, rows: vec![row.clone()] });
    let (links, user) = (frame().links, User { name: text, accessor: text });
    let test = AccessTest::parse("key:write", text).unwrap();
    let test = Some((&test, Verdict { is_allowed: false, source: own(), rule: own() }));
    let (code, rules) = (Some(("Rules", own())), Some((Rules::of_node(text), Access::Deny)));
    let fields = vec![
        Field::Code { name: "value", label: "Rules", example: "", value: own() },
        Field::Checkboxes { name: "policy", label: "Policies", options: vec![(own(), true)] },
    ];
    let editor =
        AclEditor { frame: frame(), kind, title: own(), fields, error: Some(text), back: own() };
    let denied =
        Failure { frame: frame(), status: 403, text, fields: Vec::new(), sign_in: Some(own()) };
    let mut hidden = Services { has_services: false, ..services(text, list) };
    hidden.frame.permissions = Permissions::none();
    [
        ("tokens", user::personalise(&tokens, &links, text, Some(user)).unwrap()),
        (
            "policy",
            render(&AclObject { frame: frame(), kind: AclKind::Policy, row, code, rules, test }),
        ),
        ("acl-editor", render(&editor)),
        ("acl-off", render(&AclOff { frame: frame() })),
        ("denied", render(&denied)),
        ("anonymous", user::personalise(&render(&hidden), &links, text, None).unwrap()),
        (
            "sign-in",
            user::offer(
                &user::sign_in(text, text, Some(text)),
                text,
                Ok(&[user::Provider { method: text, label: text }]),
            ),
        ),
        ("secret", user::secret(&links, Some(text), text)),
    ]
}

fn panes(text: &str) -> [(&'static str, Pane<'_>); 6] {
    let editor = Editor {
        text,
        stored: Some("stored"),
        index: Index(7),
        stored_index: Index(9),
        changed: AT,
        author: Some(text.to_owned()),
        flags: 1,
        syntax: Syntax::Json,
        invalid: Some(text.to_owned()),
    };
    let value = |value| Value {
        value,
        index: Index(7),
        changed: AT,
        flags: 1,
        session: Some(text.to_owned()),
    };
    let folder =
        Folder { list: List::default(), total: 1, rows: vec![(row(text), AT)], has_history: true };
    let found = Found { text, in_values: true, rows: vec![row(text)], is_incomplete: true };
    let restore = Restore::Value { value: text.as_bytes(), flags: 1, cas: Index(9) };
    let comparison = Comparison { version: version(text), current: Some(b"new"), restore };
    [
        ("folder", Pane::Folder(folder)),
        ("found", Pane::Found(found)),
        ("value", Pane::Value(value(text.as_bytes()))),
        ("binary", Pane::Value(value(b"\0\xff"))),
        ("editor", Pane::Editor(editor)),
        ("comparison", Pane::Comparison(comparison)),
    ]
}

fn version(text: &str) -> Version<'_> {
    Version {
        key: text.as_bytes(),
        index: Index(7),
        at: AT,
        author: Some(text.to_owned()),
        value: Some(text.as_bytes()),
        previous: Some((Index(5), b"old")),
        is_creation: false,
        is_current: false,
    }
}

fn question(text: &str) -> Question<'_> {
    let options = vec![(text.to_owned(), text.to_owned())];
    let fields = vec![
        Field::hidden("object", text),
        Field::text("reason", "Reason", text),
        Field::Select { name: "server", label: "Server", options },
    ];
    Question {
        frame: frame(text, Section::Services),
        action: Action::Deregister,
        objects: vec![text.to_owned()],
        fields,
    }
}

fn agent(version: &str) -> Agent<'_> {
    Agent {
        role: Role::Client,
        has_failed: false,
        version,
        distance: Some(Duration::from_micros(1_100)),
    }
}

const AT: Option<WallTime> = Some(WallTime(1_767_323_045_678));

fn frame(text: &str, section: Section) -> Frame<'_> {
    let servers =
        |failed| vec![WanServer { name: text, address: ([10, 0, 0, 1], 8302).into(), failed }];
    Frame {
        links: Links::new(1, text),
        section,
        datacenter: text,
        datacenters: vec![
            Datacenter { name: text, distance: None, servers: servers(None) },
            Datacenter {
                name: "dc2",
                distance: Some(Duration::from_millis(9)),
                servers: servers(AT),
            },
        ],
        server: text,
        critical_services: 1,
        critical_nodes: 0,
        mass_failures: Vec::new(),
        failing_open: Vec::new(),
        is_unconfirmed: false,
        last_change: AT,
        failed_servers: vec![text],
        done: Some(Done::Saved),
        permissions: &Permissions::ALL,
        has_acl: true,
    }
}

fn problem(text: &str) -> Problem<'_> {
    Problem { places: vec![text], health: Health::Critical, output: text }
}

fn period() -> Period {
    Period { start: WallTime(60_000_000), end: AT, health: Health::Warning }
}

fn event(text: &str) -> Event<'_> {
    Event { at: AT.unwrap(), health: None, place: text, check: text, output: text }
}

fn check_row(text: &str) -> CheckRow<'_> {
    CheckRow { name: text, kind: text, health: Health::Critical, output: text, changed: AT }
}

fn services<'a>(text: &'a str, list: &'a List) -> Services<'a> {
    let row = |name, health| ServiceRow {
        name,
        tags: vec![text, "v2"],
        instances: counts(&[(health, 1), (Health::Passing, 5)]),
        problems: if health == Health::Passing { Vec::new() } else { vec![problem(text)] },
        day: vec![period()],
        changed: AT,
    };
    Services {
        frame: frame(text, Section::Services),
        list,
        invalid_filter: Some(text.to_owned()),
        has_services: true,
        counts: counts(&[(Health::Critical, 1), (Health::Passing, 60)]),
        rows: vec![row(text, Health::Critical), row("another", Health::Passing)],
    }
}

fn service<'a>(text: &'a str, list: &'a List) -> Service<'a> {
    let instance = Instance {
        id: text,
        object: text.to_owned(),
        node: text,
        address: text.to_owned(),
        health: Health::Critical,
        checks: 2,
        failing: vec![check_row(text)],
        version: Some(text),
        day: vec![period()],
        changed: AT,
    };
    Service {
        frame: frame(text, Section::Services),
        // With a space, the name would be missing from DNS.
        name: text.rsplit(' ').next().unwrap_or(text),
        tags: vec![text],
        counts: counts(&[(Health::Critical, 1)]),
        matching: counts(&[(Health::Critical, 1)]),
        invalid_filter: None,
        versions: vec![("1.0", 2, 0), (text, 1, 1)],
        list,
        instances: vec![instance],
        placements: vec![page::Placement::default()],
        history: vec![event(text)],
        meta: vec![(text, text)],
        queries: vec![text],
        config: Some(text.to_owned()),
        domain: text,
        dashboard: Some(text.to_owned()),
        ports: vec![80],
        weights: Some((1, 1)),
    }
}

fn instance<'a>(text: &'a str, list: &'a List) -> InstanceDetails<'a> {
    InstanceDetails {
        frame: frame(text, Section::Services),
        service: text,
        instance: service(text, list).instances.remove(0),
        tags: vec![text],
        meta: vec![(text, text)],
        other_addresses: vec![(text, text.to_owned())],
        passing_weight: 10,
        warning_weight: 1,
        region: text.to_owned(),
        zone: text.to_owned(),
        checks: vec![(check_row(text), text.to_owned())],
        history: vec![event(text)],
    }
}

fn consumers(text: &str) -> Consumers<'_> {
    let [caller, program, by, nodes, reads, rate, last, summary] = [text; 8].map(str::to_owned);
    let rows = vec![Consumer { caller, program, by, nodes, reads, rate, last }];
    let list = Some(ConsumerList { rows, summary, is_incomplete: true });
    Consumers { frame: frame(text, Section::Keys), name: text, list }
}

fn nodes<'a>(text: &'a str, list: &'a List) -> Nodes<'a> {
    let row = NodeRow {
        name: text,
        address: text,
        agent: agent(text),
        health: Health::Critical,
        checks: counts(&[(Health::Critical, 1)]),
        problems: vec![problem(text)],
        changed: AT,
    };
    Nodes {
        frame: frame(text, Section::Nodes),
        list,
        invalid_filter: None,
        counts: counts(&[(Health::Critical, 1)]),
        rows: vec![row],
    }
}

fn halted(text: &str) -> HaltedRollout {
    let [application, instance, reason, folder, key] = [text; 5].map(str::to_owned);
    HaltedRollout {
        application,
        instance,
        reason,
        is_running: true,
        folder,
        records: vec![(key, Index(7))],
    }
}

fn node(text: &str) -> Node<'_> {
    Node {
        frame: frame(text, Section::Nodes),
        name: text,
        id: Some("1fe69e6f-feb1-479b-bd82-90b71597419d".to_owned()),
        address: text,
        agent: agent(text),
        locks: vec![(text.to_owned(), text.as_bytes())],
        health: Health::Critical,
        services: vec![NodeService {
            name: text,
            id: "web",
            port: 80,
            checks: vec![check_row(text)],
        }],
        checks: vec![check_row(text)],
        history: vec![event(text)],
        meta: vec![(text, text)],
    }
}

fn locks<'a>(text: &'a str, list: &'a List) -> Locks<'a> {
    let (key, holder) = (text.as_bytes(), text.to_owned());
    let left = Duration::from_secs(11);
    let session = Session {
        id: "1fe69e6f-feb1-479b-bd82-90b71597419d".to_owned(),
        name: text,
        node: text,
        deletes_keys: false,
        ttl: text,
        checks: vec![text],
        lock_count: 1,
    };
    Locks {
        frame: frame(text, Section::Locks),
        locks: vec![Lock {
            key,
            holder,
            node: text,
            since: AT,
            token: 14,
            lifetime: Some((left, left * 2)),
            waiting: 2,
        }],
        lock_count: 60,
        delayed: vec![(key, Some(left))],
        list,
        session_count: 1,
        sessions: vec![session],
    }
}

fn flags<'a>(text: &'a str, list: &'a List) -> Flags<'a> {
    let own = || text.to_owned();
    let row = |key, kind: FlagKind, tried| FlagRow {
        key,
        name: own(),
        stored: kind.is_on().map(|_| (own(), 1, Index(7))),
        percentage: Some((own(), 12.5)),
        kind,
        tried,
    };
    let variants = FlagKind::Variants { is_enabled: true, default: Some(own()), has_rule: true };
    let tried = |value| Some(Ok(Tried { value, reason: "STATIC" }));
    Flags {
        frame: frame(text, Section::Flags),
        set: text.as_bytes(),
        list,
        context: text,
        invalid: None,
        is_incomplete: true,
        sets: vec![text.as_bytes()],
        rows: vec![
            (
                row(b"flags/<a>", variants, Some(Err(own()))),
                FlagDetails { switch: None, description: own() },
            ),
            (row(b"flags/b", FlagKind::Boolean(false), tried(None)), FlagDetails::default()),
            (
                row(b"flags/c", FlagKind::Constant(own()), tried(Some(own()))),
                FlagDetails::default(),
            ),
            (row(b"flags/d", FlagKind::Broken(own()), None), FlagDetails::default()),
        ],
    }
}

fn status(text: &str) -> page::Status<'_> {
    let line = || page::StatusLine {
        health: Health::Critical,
        title: text.to_owned(),
        text: text.to_owned(),
        link: text.to_owned(),
    };
    let mut frame = frame(text, Section::Status);
    frame.datacenters.push(Datacenter { name: "dc3", distance: None, servers: Vec::new() });
    page::Status {
        frame,
        all_is_well: Some(text),
        problems: vec![line()],
        omitted: 1,
        facts: vec![line()],
        absent: Vec::new(),
        own: page::DatacenterStatus {
            health: Health::Warning,
            role: Some(text.to_owned()),
            epoch: Some(2),
            leader: Some(text.to_owned()),
            lag: None,
            headline: text.to_owned(),
        },
        keys: vec![page::ChangedKey {
            key: text.as_bytes(),
            index: Index(7),
            at: AT,
            is_deleted: true,
        }],
    }
}

fn cluster(text: &str) -> Cluster<'_> {
    let server = |role, contact| Server {
        name: text,
        role,
        is_healthy: true,
        index: Index(48_211),
        lag: 2,
        contact,
        flush: Some(Duration::from_micros(1_400)),
        version: text,
        stable_since: AT.unwrap(),
    };
    Cluster {
        frame: frame(text, Section::Cluster),
        is_healthy: true,
        voters: 3,
        tolerance: 1,
        servers: vec![server("leader", None), server("voter", Some(Duration::from_millis(12)))],
        problems: vec![Finding { is_critical: false, text, advice: text }],
        log: RaftLog {
            term: Term(14),
            first: Index(30_000),
            commit: Index(48_211),
            snapshot: Index(40_960),
        },
        agents: Agents { alive: 3, failed: 1, left: 1, is_encrypted: true },
        leaders: vec![Leader {
            at: AT.unwrap(),
            name: text,
            term: Term(14),
            cause: Some(event(text)),
        }],
        members: vec![event(text)],
        replication: vec![Replication {
            source: text,
            prefix: text,
            keys: 2,
            lag: Duration::ZERO,
            last_error: text,
        }],
    }
}

fn row(text: &str) -> TreeRow {
    TreeRow { key: text.as_bytes().to_vec(), depth: 1, size: Size::Bytes(1_100) }
}

fn keys<'a>(text: &'a str, list: &'a List, pane: Pane<'a>) -> Keys<'a> {
    let (key, name) = (text.as_bytes(), Cow::Borrowed(text));
    let limits = (100, Duration::from_secs(30 * 86_400));
    let versions = Some(Versions { limits, list, total: 1, rows: vec![version(text)] });
    Keys {
        frame: frame(text, Section::Keys),
        key,
        name,
        count: Some(3),
        tree: vec![row(text)],
        undo: Some(Restore::Absence { cas: Index(7) }),
        versions,
        pane,
    }
}

fn counts(counts: &[(Health, usize)]) -> Counts {
    let mut all = Counts::default();
    counts.iter().for_each(|(health, count)| all.add(*health, *count));
    all
}

#[test]
fn pages_have_the_expected_html() {
    for (name, html) in pages("a text") {
        let path = format!("tests/testdata/{name}.html");
        // The frame depends only on the user.
        let has_frame = ["services", "tokens", "anonymous"].contains(&name);
        let html = &html[if has_frame { 0 } else { html.find("<main").unwrap() }..];
        // One element for each line, and no hashes of assets.
        let lines = html.replace("><", ">\n<");
        let hash =
            |it: &str| it.split_once("/assets/").map(|(start, _)| format!("{start}/assets/…"));
        let lines: String =
            lines.lines().map(|it| hash(it).unwrap_or_else(|| it.to_owned()) + "\n").collect();
        tribune_golden::check(path, &lines);
    }
}

#[test]
fn a_list_keeps_its_filter_when_its_order_changes() {
    let list = List { filter: "a&b".into(), order: Order::Name, ..List::default() };
    let html = render(&services("web", &list));
    assert!(html.contains(r#"href="?filter=a%26b&amp;sort=size""#), "{html}");
    assert!(html.contains(r#"<input type="hidden" name="sort" value="name">"#), "{html}");
}

#[test]
fn the_page_of_a_key_in_many_folders_stays_small() {
    let html = render(&keys(&"a/".repeat(1_000), &List::default(), Pane::Absent));
    assert!(html.len() < 500_000, "{} bytes", html.len());
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn pages_are_well_formed_with_any_text(text in "([<>\"'&/ a\\-=]|script|\\PC){0,12}") {
        for (name, html) in pages(&text) {
            check(name, &html);
        }
    }
}

/// Checks that each element is closed, that ids are unique, and that texts have not become elements.
fn check(name: &str, html: &str) {
    let (mut open, mut ids) = (Vec::new(), BTreeSet::new());
    let mut scripts = 0;
    let mut rest = html.strip_prefix("<!DOCTYPE html>").unwrap();
    while let Some((_, tag)) = rest.split_once('<') {
        let (tag, after) = tag.split_once('>').unwrap();
        rest = after;
        if let Some(closed) = tag.strip_prefix('/') {
            assert_eq!(open.pop(), Some(closed), "{name}: {html}");
            continue;
        }
        let element = tag.split(' ').next().unwrap();
        scripts += usize::from(element == "script");
        if !["meta", "link", "input"].contains(&element) {
            open.push(element);
        }
        if let Some((_, id)) = tag.split_once(" id=\"") {
            let id = id.split('"').next().unwrap();
            assert!(ids.insert(id), "{name}: two elements have the id {id:?}: {html}");
        }
    }
    assert_eq!((open.len(), scripts), (0, 2 + usize::from(name == "editor")), "{name}: {html}");
}
