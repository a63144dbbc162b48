//! The bytes that travel between agents. The next release must read them.

#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use tribune_acl::ClusterKey;
use tribune_api::diagnosis::{Finding, Report, Severity};
use tribune_api::dns::{Config, ForwardedQuestion};
use tribune_api::federation::PageRequest;
use tribune_api::http::{Method, OwnedRequest, Response};
use tribune_api::keyring::KeyringOperation;
use tribune_api::query::QuerySource;
use tribune_base::cbor::{decode, encode};
use tribune_base::id::{ClusterId, Index, LogId, NodeId, ServerId, Term, Uuid};
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::message::HashReply;
use tribune_core::message::{BootstrapMessage, ServerAddress};
use tribune_core::rpc::{
    Call, CallId, Committed, Forward, Frame, Proposal, Recipient, Reply, Request, RpcError,
    ServerIdentity, SyncCaller, SyncTokens,
};
use tribune_core::subscription::{Changed, Delivery, Grant, Poll, Updates, ViewId, Wanted};
use tribune_core::{PoolKind, ServerMessage};
use tribune_raft::{Appended, Configuration, Entry, Message, Payload, Round, SnapshotMeta};
use tribune_state::excerpt::{Subject, Update};
use tribune_state::federation::{Cluster, Epoch, Member};
use tribune_state::receipt::Mark;
use tribune_state::{Command, Refusal, Registration, Service, Store, kv};

/// Add fields and variants with new numbers only. `UPDATE_GOLDEN=1` writes the file again.
#[test]
fn frames_keep_their_bytes() {
    let mut text = String::new();
    for (name, frame) in frames() {
        let bytes = encode(&frame);
        assert_eq!(decode(&bytes), Ok(frame), "{name}");
        let hex = bytes.iter().fold(String::new(), |mut hex, it| {
            write!(hex, "{it:02x}").unwrap();
            hex
        });
        writeln!(text, "{name}: {hex}").unwrap();
    }
    tribune_golden::check("tests/frames.txt", &text);
}

/// The file is `frames.txt` of release 0.4.0, with the lease that its heartbeats have. `UPDATE_GOLDEN` does not change it.
#[test]
fn frames_of_the_oldest_supported_build_are_read_and_written() {
    for line in include_str!("frames-oldest.txt").lines() {
        let (name, hex) = line.split_once(": ").unwrap();
        let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
        let bytes: Vec<_> = (0..hex.len()).step_by(2).map(byte).collect();
        assert_eq!(decode::<Frame>(&bytes).map(|it| encode(&it).to_vec()), Ok(bytes), "{name}");
    }
}

/// `UPDATE_GOLDEN=1` writes the table again.
#[test]
fn the_documentation_lists_the_senders_and_recipients_of_all_frames() {
    const HEAD: &str = "| Call or message | From | To |\n| --- | --- | --- |\n";
    let frames = frames();
    let mut names = BTreeMap::<_, BTreeSet<_>>::new();
    for route in frames.iter().filter_map(|(_, it)| it.route()) {
        let peers = format!("{} | {}", route.senders, route.recipients);
        names.entry(peers).or_default().insert(route.name);
    }
    let rows = names
        .into_iter()
        .map(|(peers, names)| format!("| {} | {peers} |\n", Vec::from_iter(names).join("; ")));
    let path = "../docs/roles.md";
    #[allow(clippy::disallowed_methods, reason = "the test compares a page of the book")]
    let page = fs::read_to_string(path).unwrap();
    let (before, rest) = page.split_once(HEAD).unwrap();
    let want = format!(
        "{before}{HEAD}{}\n{}",
        String::from_iter(rows),
        rest.split_once("\n\n").unwrap().1
    );
    tribune_golden::check(path, &want);
}

#[test]
fn a_field_of_a_later_release_is_skipped() {
    let request =
        Frame::Request { id: CallId(7), wait_ms: 500, call: Call::ReadNode("c1".into(), None) };
    let mut bytes = encode(&request).to_vec();
    // The map of fields has a fourth one, number 24.
    assert_eq!(bytes[2], 0xa3);
    bytes[2] = 0xa4;
    bytes.extend([0x18, 24, 0x61, b'a']);
    assert_eq!(decode(&bytes), Ok(request));
}

proptest! {
    #[test]
    fn damaged_bytes_are_a_frame_or_an_error(
        which: prop::sample::Index, at: prop::sample::Index, byte: u8, cut: bool,
    ) {
        let frames = frames();
        let mut bytes = encode(&which.get(&frames).1).to_vec();
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if cut {
            bytes.truncate(at);
        }
        if let Ok(frame) = decode::<Frame>(&bytes) {
            prop_assert_eq!(decode(&encode(&frame)), Ok(frame));
        }
    }
}

fn frames() -> Vec<(&'static str, Frame)> {
    let mut frames = vec![("cancel", Frame::Cancel(CallId(7))), ("keepalive", Frame::Keepalive)];
    let request = |call| Frame::Request { id: CallId(7), wait_ms: 500, call };
    frames.extend(calls().map(|(name, call)| (name, request(call))));
    let response = |result| Frame::Response { id: CallId(7), result };
    frames.extend(results().map(|(name, result)| (name, response(result))));
    frames.push(("report", response(Ok(report()))));
    frames.push(("poll", request(poll())));
    frames.extend(deliveries().map(|(name, it)| (name, response(Ok(Reply::Delivery(it.into()))))));
    frames.extend(messages().map(|(name, message)| (name, Frame::Message(message))));
    let raft = |message| Frame::Message(ServerMessage::Raft(ClusterId(8), message));
    frames.extend(consensus().map(|(name, message)| (name, raft(message))));
    frames
}

fn report() -> Reply {
    let [kind, subject, problem, advice] = ["k", "s", "p", "a"].map(str::to_owned);
    let body = encode(&Report {
        node: "n1".into(),
        time: WallTime(9),
        has_leader: true,
        voters: vec![([10, 0, 0, 9], 8_300).into()],
        flush: Some(Duration::from_millis(2)),
        findings: vec![Finding { severity: Severity::Warning, kind, subject, problem, advice }],
        last: None,
        backups: None,
        scrub_age: None,
    });
    Reply::Response(Box::new(Response { body, ..Response::empty(200) }))
}

fn subjects() -> [Subject; 4] {
    let (name, key) = (|| "web".into(), || Bytes::from_static(b"a"));
    [Subject::Service(name()), Subject::Node(name()), Subject::Key(key()), Subject::Prefix(key())]
}

fn poll() -> Call {
    let token = Some(Secret("secret".into()));
    let wanted = |subject| Wanted { id: ViewId(1), known: Index(2), subject, token: token.clone() };
    Call::Poll(Box::new(Poll {
        sequence: 3,
        is_first: true,
        hold: Duration::from_secs(20),
        cluster: Some(ClusterId(8)),
        floor: Index(4),
        missed: None,
        views: subjects().map(wanted).into(),
        dropped: vec![ViewId(5)],
    }))
}

fn deliveries() -> impl Iterator<Item = (&'static str, Delivery)> {
    let mut store = Store::default();
    let services = vec![Service { id: "web".into(), name: "web".into(), ..Default::default() }];
    let registration = Registration { node: "web".into(), services, ..Default::default() };
    let key = kv::Command::Set { key: "a".into(), value: "b".into(), flags: 0 };
    store.apply(Index(1), &vec![Command::from(registration), key.into()].into());
    let grant = Grant { accessor: Some(Uuid(6)), expires: Some(WallTime(7)), reads_none: None };
    let update = |it| Update::whole(store.view(), &it, usize::MAX).unwrap();
    let updates = Updates {
        cluster: Some(ClusterId(8)),
        index: Index(1),
        is_complete: true,
        held: Duration::from_secs(1),
        lag: Duration::from_millis(2),
        has_leader: true,
        changed: subjects().map(|it| Changed { id: ViewId(1), update: update(it), grant }).into(),
        refused: vec![ViewId(2)],
    };
    let others = [("unknown subscriber", Delivery::Unknown), ("diverged", Delivery::Diverged)];
    [("updates", Delivery::Updates(updates))].into_iter().chain(others)
}

fn request() -> OwnedRequest {
    OwnedRequest {
        method: Method::Get,
        path: "/v1/kv/a".into(),
        query: "consistent".into(),
        token: Some(Secret("secret".into())),
        body: Bytes::from_static(b"body"),
        query_source: QuerySource { agent: "c1".into(), ip: Some([10, 0, 0, 9].into()) },
        remote: None,
    }
}

fn calls() -> impl Iterator<Item = (&'static str, Call)> {
    let request = request();
    let mark = Mark { lane: Uuid(5), number: 6, is_inquiry: false, arrival: None };
    let tracking = decode(&encode(&(mark, Uuid(7)))).expect("a mark and a seed");
    let tracked = Request::Tracked(Box::new((request.clone(), tracking)));
    let tracked = Forward { request: tracked, recipient: Recipient::AnyServer };
    let request = Request::Http(request);
    let forward = |recipient| Call::Forward(Forward { request: request.clone(), recipient });
    let question = ForwardedQuestion {
        packet: Bytes::from_static(b"packet"),
        tcp: false,
        client: [10, 0, 0, 9].into(),
        node: "c1".into(),
        zone: Config::new(""),
        translate_wan_addrs: true,
        token: None,
    };
    let (request, recipient) = (Request::Dns(Box::new(question)), Recipient::AnyServer);
    let question = Call::Forward(Forward { request, recipient });
    let exchange = |pool| Call::Exchange {
        pool,
        from: ([10, 0, 0, 9], 8_301).into(),
        payload: Bytes::from_static(b"a"),
    };
    let command = Bytes::from_static(b"command");
    let ask = |request, recipient| Call::Forward(Forward { request, recipient });
    let consumers = tribune_api::traffic::Question::Service("web".into());
    [
        ("forward to any server", forward(Recipient::AnyServer)),
        ("forward to the leader", forward(Recipient::Leader)),
        ("forward to an agent", forward(Recipient::Agent("c1".to_owned()))),
        ("forward to a datacenter", forward(Recipient::Datacenter("dc2".into()))),
        ("forward a tracked write", Call::Forward(tracked)),
        ("forward a DNS question", question),
        ("ask for a report", ask(Request::Report, Recipient::AnyServer)),
        (
            "ask for a report with a token",
            ask(Request::ReportFor(Secret("t").digest()), Recipient::AnyServer),
        ),
        ("ask for global rows", ask(page_request(), Recipient::Datacenter("dc1".into()))),
        ("ask for consumers", ask(Request::Survey(consumers), Recipient::Agent("c1".into()))),
        (
            "propose",
            Call::Propose(vec![Proposal {
                entry: command.clone(),
                token: Some(Secret("t").digest()),
                sync: Some(SyncCaller::new("c1".into(), true, &tokens()).into()),
            }]),
        ),
        ("cluster key", Call::ClusterKey),
        ("leave", Call::Leave { server: ServerId(2), cluster: Some(ClusterId(8)) }),
        ("identify", Call::Identify),
        ("watch tokens", Call::WatchTokens(vec![(Some(Secret("t").digest()), 7), (None, 0)])),
        ("await applied", Call::AwaitApplied(Index(300))),
        ("watch the leader", Call::WatchLeader { known: Some(ServerId(2)), demand: 9 }),
        ("ask for findings", Call::Findings("c1".into())),
        ("meet", Call::Meet(Box::default())),
        ("hash_request", Call::Hash(Box::default())),
        ("ask for gossip keys", Call::GossipKeys(PoolKind::Lan, Some(ClusterId(8)))),
        ("keyring of the LAN pool", Call::Keyring { pool: PoolKind::Lan, query: 7 }),
        ("keyring of the WAN pool", Call::Keyring { pool: PoolKind::Wan, query: 7 }),
        ("sync", Call::Sync { node: "c1".into(), command, tokens: tokens() }),
        ("read node", Call::ReadNode("c1".into(), None)),
        ("exchange in the LAN pool", exchange(PoolKind::Lan)),
        ("exchange in the WAN pool", exchange(PoolKind::Wan)),
    ]
    .into_iter()
}

fn results() -> impl Iterator<Item = (&'static str, Result<Reply, RpcError>)> {
    let outcomes = vec![Ok(tribune_state::Reply::Done), Err(Refusal::new("no such node"))];
    let committed =
        vec![Ok(Committed { index: Index(300), outcomes }), Err(RpcError::LeadershipLost)];
    let rows = Registration { node: "c1".into(), address: "10.0.0.9".into(), ..Default::default() };
    let payload = Bytes::from_static(b"b");
    [
        ("response", Ok(Reply::Response(Box::new(Response::json(200, "[]"))))),
        ("committed", Ok(Reply::Committed(committed))),
        ("node", Ok(Reply::Node(Box::new(rows)))),
        ("identity", Ok(Reply::Identity(Box::new(identity())))),
        ("hash_reply", Ok(Reply::Hash(HashReply::default()))),
        ("cluster keys", Ok(Reply::ClusterKeys(vec![ClusterKey([7; 32])]))),
        ("applied", Ok(Reply::Applied(Index(300)))),
        ("leader", Ok(Reply::Leader(Some(ServerId(2))))),
        ("gossip keys", Ok(Reply::GossipKeys(vec![Secret("key".into())]))),
        ("keyring operation", Ok(Reply::Keyring(KeyringOperation::Use("key".into())))),
        ("exchanged", Ok(Reply::Exchange { pool: PoolKind::Lan, payload })),
        ("error", Err(RpcError::NoLeader)),
        ("not executed", Err(RpcError::NotExecuted)),
        ("superseded", Err(RpcError::Superseded)),
    ]
    .into_iter()
}

fn messages() -> impl Iterator<Item = (&'static str, ServerMessage)> {
    let server =
        |id, address: &str| ServerAddress { id: ServerId(id), address: address.to_owned() };
    let servers = vec![server(1, "10.0.0.1:8300"), server(2, "10.0.0.2:8300")];
    let messages = [
        ("propose to begin", BootstrapMessage::Propose { round: 5, servers }),
        ("agree to begin", BootstrapMessage::Agree { round: 5 }),
        ("begin", BootstrapMessage::Begin { round: 5 }),
        ("withdraw", BootstrapMessage::Withdraw { round: 5 }),
        ("admit", BootstrapMessage::Admit { clusters: vec![ClusterId(7), ClusterId(8)] }),
    ];
    messages.into_iter().map(|(name, message)| (name, ServerMessage::Bootstrap(message)))
}

fn consensus() -> impl Iterator<Item = (&'static str, Message)> {
    let (term, index) = (Term(3), Index(300));
    let last_log = LogId::new(Term(2), index);
    let round = Round { serial: 9, sent: Instant::from_start(Duration::from_nanos(1_000)) };
    let configuration = Configuration::of_voters([(ServerId(1), "n1:8300".to_owned())]);
    let entry = |at, payload| Entry { id: LogId::new(Term(3), Index(at)), payload };
    let entries = vec![
        entry(301, Payload::Empty),
        entry(302, Payload::Command(Bytes::from_static(b"x"))),
        entry(303, Payload::Configuration(Box::new(configuration.clone()))),
    ];
    let append = Message::AppendEntries { term, prev_log: last_log, entries, leader_commit: index };
    let conflict = Appended::Conflict { prev: index, hint: last_log };
    let meta = SnapshotMeta { last: last_log, configuration };
    let data = Bytes::from_static(b"piece");
    let install = Message::InstallSnapshot { term, meta, offset: 7, data, done: true };
    [
        ("pre-vote", Message::RequestPreVote { term, last_log }),
        (
            "pre-voted",
            Message::RequestPreVoteResponse { term, request_term: Term(4), granted: true },
        ),
        ("vote", Message::RequestVote { term, last_log, transfer: Some(1) }),
        ("voted", Message::RequestVoteResponse { term, granted: true }),
        ("append", append),
        ("appended", Message::AppendEntriesResponse { term, result: Appended::Matched(index) }),
        ("conflict", Message::AppendEntriesResponse { term, result: conflict }),
        (
            "heartbeat",
            Message::Heartbeat {
                term,
                round,
                commit: index,
                horizon: Index(301),
                abandoned: 1,
                lease_ms: 100,
            },
        ),
        (
            "heartbeat answered",
            Message::HeartbeatResponse { term, round, matched: index, agreed: Index(2) },
        ),
        ("timeout now", Message::TimeoutNow { term, abandoned: 1 }),
        ("read index", Message::ReadIndex { term, batch: 4, leased: false }),
        ("read index known", Message::ReadIndexResponse { term, batch: 4, index: Some(index) }),
        ("install", install),
        ("installed", Message::InstallSnapshotResponse { term, last: last_log, offset: 12 }),
    ]
    .into_iter()
}

fn tokens() -> SyncTokens<Secret> {
    SyncTokens { agent: Some(Secret("a").owned()), commands: vec![None, Some(Secret("b").owned())] }
}

fn identity() -> ServerIdentity {
    let tags = BTreeMap::<Arc<str>, Arc<str>>::from([("role".into(), "consul".into())]).into();
    ServerIdentity {
        name: "n1".into(),
        id: NodeId(Uuid(1)),
        addr: ([10, 0, 0, 1], 8_301).into(),
        tags,
        evicted: None,
    }
}

fn page_request() -> Request {
    let primary = Cluster { datacenter: "dc1".into(), founded: WallTime(3) };
    let epoch = Epoch { number: 2, primary, fork: 4, began: WallTime(5), forced_at: None };
    Request::Page(Box::new(PageRequest {
        from: "dc2".into(),
        token: Some(Secret("t").digest()),
        epoch: Some(epoch),
        after: Some(6),
        wait: Duration::from_secs(5),
        member: Some(Member { authorities: [Secret("a").digest()].into() }),
    }))
}
