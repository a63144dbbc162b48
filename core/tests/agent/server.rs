//! A single server whose disk writes and render jobs complete only when the test says so.
//!
//! A `World` completes both at once, so it cannot show the states in between.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use tribune_acl::{Access, Permissions, Resource, Rules, Scope, Visibility};
use tribune_api::agent::{AgentCall, ServiceRead};
use tribune_api::changes::{self, Followed, Form};
use tribune_api::http::Response;
use tribune_api::plan::Read;
use tribune_base::id::{Index, NodeId, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_core::{
    Agent, Answer, Call, Config, Input, Output, RenderJob, Rendered, RequestId, Restored, Uncached,
    WriteOrder,
};
use tribune_raft::PersistSeq;
use tribune_state::restore::{self, Part};

use crate::world::{kv_get, kv_set, register_call, server_config, write_call};

/// A server, and its outputs that the test has not completed yet.
struct Server {
    agent: Agent,
    now: Instant,
    writes: VecDeque<PersistSeq>,
    replies: BTreeMap<RequestId, Response>,
    jobs: Vec<RenderJob>,
    /// The last entry of each snapshot that the server has asked for.
    snapshots: Vec<Index>,
    next_id: u64,
    /// Registrations do not become durable.
    slow_files: bool,
}

impl Server {
    /// Starts a server. It is not the leader until its first log writes are flushed.
    fn start() -> Self {
        Self::start_with(|_| {})
    }

    fn start_with(configure: fn(&mut Config)) -> Self {
        let mut config = server_config("n1", NodeId(Uuid(1)), "127.0.0.1", "dc1");
        configure(&mut config);
        let agent =
            Agent::start(config, Restored::default(), crate::world::plain_start(1, Instant::START))
                .agent;
        let mut server = Self {
            agent,
            now: Instant::START,
            writes: VecDeque::new(),
            replies: BTreeMap::new(),
            jobs: Vec::new(),
            snapshots: Vec::new(),
            next_id: 0,
            slow_files: false,
        };
        server.drain();
        server
    }

    /// A server that leads, with everything durable.
    fn leader() -> Self {
        let mut server = Self::start();
        server.flush();
        assert!(server.agent.view().freshness.leads);
        server
    }

    /// A leader with the key `a`, and the index from which clients wait for its next change.
    fn with_key() -> (Self, Index) {
        let mut server = Self::leader();
        server.put("a", "1");
        server.flush();
        let index = server.index_of(b"a");
        (server, index)
    }

    /// A leader that renders the new value of `a` for a client. Returns its request and the index in it.
    fn rendering() -> (Self, RequestId, Index) {
        let (mut server, index) = Self::with_key();
        let id = server.watch("a", index);
        server.put("a", "2");
        server.flush();
        assert_eq!(server.served(), [vec![id]]);
        (server, id, index)
    }

    fn ask(&mut self, call: Call) -> RequestId {
        let id = RequestId(self.next_id);
        self.next_id += 1;
        self.input(Input::Request { id, call, wait_max: None, order: WriteOrder::New(None) });
        id
    }

    fn input(&mut self, input: Input) {
        self.agent.handle(self.now, input);
        self.drain();
    }

    fn drain(&mut self) {
        while let Some(output) = self.agent.poll_output() {
            match output {
                Output::Persist(batch) => self.writes.push_back(batch.seq),
                Output::Reply { id, result } => {
                    let response = result.map_or_else(Response::from, |it| Answer::from(it).into());
                    let before = self.replies.insert(id, response);
                    assert_eq!(before, None, "{id:?} was answered twice");
                }
                Output::Render(job) => self.jobs.push(job),
                Output::SaveSnapshot { meta, .. } => self.snapshots.push(meta.last.index),
                Output::Save { seq, .. } if !self.slow_files => {
                    self.agent.handle(self.now, Input::Saved(seq));
                }
                Output::Save { .. }
                | Output::Packet { .. }
                | Output::Keyring { .. }
                | Output::Send { .. }
                | Output::Call { .. }
                | Output::CancelCall { .. }
                | Output::Respond { .. }
                | Output::Probe { .. }
                | Output::ForgetLog { .. }
                | Output::RunCheck { .. }
                | Output::StopCheck { .. }
                | Output::Engine(_)
                | Output::Event(_)
                | Output::ReadSnapshot { .. }
                | Output::WriteSnapshot { .. }
                | Output::InstallSnapshot(_)
                | Output::Recovered
                | Output::Hash(_)
                | Output::SaveCache(_)
                | Output::Stop { .. } => {}
            }
        }
    }

    /// Completes all pending log writes.
    fn flush(&mut self) {
        while let Some(seq) = self.writes.pop_front() {
            self.input(Input::Persisted(seq));
        }
    }

    fn wait(&mut self, duration: Duration) {
        self.now = self.now + duration;
        self.agent.handle_timeout(self.now);
        self.drain();
    }

    fn put(&mut self, key: &'static str, value: &'static str) -> RequestId {
        self.ask(write_call(kv_set(key, value)))
    }

    fn watch(&mut self, key: &'static str, min_index: Index) -> RequestId {
        self.watch_as(Visibility::All, key, min_index)
    }

    fn watch_as(
        &mut self,
        visibility: Visibility,
        key: &'static str,
        min_index: Index,
    ) -> RequestId {
        let query = tribune_api::kv::Query::One { key: key.into(), raw: false }.into();
        let wait = Duration::from_secs(60);
        let read = Read { query, visibility, min_index, wait, ..kv_get(key) };
        self.ask(Call::Read { read, seen: None })
    }

    /// Waits for the next changes under a prefix.
    fn follow(&mut self, prefix: &'static str) -> RequestId {
        let min_index = self.agent.view().snapshot.index();
        let rows = Followed::Keys { prefix: prefix.into(), exact: false };
        let query = changes::Query {
            rows,
            after: Some(min_index),
            form: Form::List,
            may_lag: false,
            withheld: Index(0),
        };
        let read = Read { min_index, wait: Duration::from_secs(60), ..Read::new(query) };
        self.ask(Call::Read { read, seen: None })
    }

    /// Runs the only pending render job. Returns its request ids and its response.
    fn render(&mut self) -> (Vec<RequestId>, Response) {
        let [job] = std::mem::take(&mut self.jobs).try_into().expect("there is one job");
        match job.run(&self.agent.view(), self.now, &Uncached) {
            Rendered::Answer(answer) => (job.ids, answer.into()),
            Rendered::Unchanged(_) => panic!("the answer has not changed"),
        }
    }

    fn register(&mut self, json: &str) -> RequestId {
        self.ask(register_call(json))
    }

    /// Takes the pending render jobs, and returns the request ids of each.
    fn served(&mut self) -> Vec<Vec<RequestId>> {
        std::mem::take(&mut self.jobs).into_iter().map(|it| it.ids).collect()
    }

    fn index_of(&self, key: &[u8]) -> Index {
        self.agent.view().snapshot.all().kv_get(key).0
    }
}

#[test]
fn a_write_is_not_acknowledged_before_it_is_durable() {
    let mut server = Server::leader();
    let id = server.put("a", "1");
    assert_eq!(server.replies.get(&id), None);
    assert_eq!(
        server.agent.view().snapshot.all().kv_get(b"a").1.map(|it| it.value().to_vec()),
        None
    );
    server.flush();
    assert_eq!(server.replies[&id].body, Bytes::from("true"));
    assert_eq!(server.agent.view().snapshot.all().kv_get(b"a").1.unwrap().value(), b"1");
}

#[test]
fn writes_that_arrive_together_share_a_batch() {
    let mut server = Server::leader();
    for n in 0..64 {
        let (id, call) = (RequestId(n), write_call(kv_set(&n.to_string(), "1")));
        server.agent.handle(
            server.now,
            Input::Request { id, call, wait_max: None, order: WriteOrder::New(None) },
        );
    }
    server.drain();
    assert_eq!(server.writes.len(), 1);
    server.flush();
    assert_eq!(server.replies.len(), 64);
}

#[test]
fn clients_that_follow_changes_from_different_indexes_share_an_answer() {
    let mut server = Server::leader();
    let [first, second] = ["1", "2"].map(|value| {
        server.put("other", value);
        server.flush();
        (server.follow("busy/"), server.follow("quiet/"))
    });
    server.put("busy/a", "1");
    server.flush();
    let (ids, response) = server.render();
    assert_eq!(ids, [first.0, second.0]);
    assert!(String::from_utf8_lossy(&response.body).contains("busy/a"));

    server.wait(Duration::from_secs(70));
    let (ids, response) = server.render();
    assert_eq!((ids.len(), &response.body[..]), (2, &b"[]"[..]));
}

#[test]
fn watchers_of_an_unused_prefix_return_in_rounds_but_get_its_first_key_at_once() {
    let mut server = Server::leader();
    let watch = |server: &mut Server, min_index| {
        let query = tribune_api::kv::Query::Prefix { prefix: "config/unused/".into() };
        let read = Read { min_index, wait: Duration::from_secs(60), ..Read::new(query) };
        let ask = |_| server.ask(Call::Read { read: read.clone(), seen: None });
        (0..1_000).map(ask).collect::<Vec<_>>()
    };
    let write = |server: &mut Server, key, value| {
        server.put(key, value);
        server.flush();
        server.index_of(key.as_bytes())
    };
    let known = write(&mut server, "config/a", "1");
    let first = watch(&mut server, known);
    write(&mut server, "elsewhere", "1");
    assert!(server.served().is_empty());
    write(&mut server, "config/a", "2");
    assert_eq!(server.served(), [first]);

    server.wait(Duration::from_millis(1));
    let second = watch(&mut server, known);
    write(&mut server, "config/a", "3");
    server.wait(Duration::from_millis(198));
    assert!(server.served().is_empty());
    server.wait(Duration::from_millis(1));
    assert_eq!(server.served(), [second]);

    server.wait(Duration::from_millis(1));
    let third = watch(&mut server, known);
    write(&mut server, "config/unused/a", "1");
    assert_eq!(server.served(), [third]);
}

#[test]
fn a_client_that_follows_changes_learns_of_a_restore_right_before_a_change() {
    let (mut server, _) = Server::with_key();
    server.follow("b");
    let (id, bytes) = (Uuid(7), server.agent.view().snapshot.to_chunks().remove(0));
    server.ask(write_call(restore::Command::Chunk { id, number: 0, bytes }.into()));
    server.ask(write_call(
        restore::Command::Commit { id, parts: vec![Part::Kv], guard: None }.into(),
    ));
    server.put("b", "1");
    let last = server.writes.pop_back().unwrap();
    server.input(Input::Persisted(last));
    assert_eq!(server.render().1.status, 410);
}

#[test]
fn only_the_end_of_a_large_upload_restarts_a_snapshot_in_progress() {
    let mut server = Server::start_with(|it| it.raft.snapshot_bytes_max = 5_000);
    server.flush();
    let chunk = |server: &Server| server.agent.view().snapshot.to_backup().to_chunks().remove(0);
    server.put("a", "1");
    server.flush();
    let small = chunk(&server);
    server.ask(write_call(kv_set("b", &"x".repeat(40_000))));
    server.flush();
    let large = chunk(&server);
    assert_eq!(server.snapshots.len(), 1);

    let id = Uuid(7);
    let upload =
        |id, bytes: &Bytes| restore::Command::Chunk { id, number: 0, bytes: bytes.clone() };
    let steps = [
        (upload(Uuid(1), &small), false),
        (restore::Command::Commit { id: Uuid(1), parts: vec![Part::Query], guard: None }, false),
        (upload(id, &large), false),
        (restore::Command::Abort(id), true),
        (upload(id, &large), false),
        (upload(Uuid(2), &small), true),
        (upload(id, &large), false),
        (restore::Command::Commit { id, parts: vec![Part::Kv], guard: None }, true),
    ];
    for (n, (command, restarts)) in steps.into_iter().enumerate() {
        server.snapshots.clear();
        let request = server.ask(write_call(command.into()));
        server.flush();
        assert_eq!(server.replies[&request].status, 200, "step {n}");
        let last = server.agent.view().snapshot.log_index();
        assert_eq!(server.snapshots, Vec::from_iter(restarts.then_some(last)), "step {n}");
    }
}

#[test]
fn a_write_before_the_first_election_waits_for_the_leader() {
    let mut server = Server::start();
    let id = server.put("a", "1");
    server.flush();
    assert_eq!(server.replies[&id].status, 200);
}

#[test]
fn requests_that_wait_for_a_leader_time_out() {
    let mut server = Server::start();
    let (write, read) = (server.put("a", "1"), server.watch("a", Index(0)));
    server.wait(Duration::from_secs(6));
    assert!(server.replies.is_empty());
    server.wait(Duration::from_secs(2));
    for id in [write, read] {
        assert_eq!(server.replies[&id].status, 500);
        assert_eq!(server.replies[&id].body, Bytes::from("No cluster leader"));
    }
}

#[test]
fn equal_blocking_queries_share_one_evaluation() {
    let (mut server, index) = Server::with_key();
    let waiting: Vec<_> = (0..3).map(|_| server.watch("a", index)).collect();
    let other = server.watch("b", server.index_of(b"b"));
    assert_eq!(server.served(), Vec::<Vec<_>>::new());

    server.put("a", "2");
    server.flush();
    assert_eq!(server.served(), [waiting]);

    // Writing the same value again wakes no query.
    let again = server.watch("a", server.index_of(b"a"));
    server.put("a", "2");
    server.flush();
    assert_eq!(server.served(), Vec::<Vec<_>>::new());

    // At their deadline, queries get the current answer.
    server.wait(Duration::from_secs(64));
    assert_eq!(server.served(), [vec![again], vec![other]]);
}

#[test]
fn clients_that_may_see_different_rows_are_served_by_different_evaluations() {
    let (mut server, index) = Server::with_key();
    let only = |key: &str| {
        let mut rules = Rules::default();
        rules.add(Resource::Key, key.as_bytes(), Scope::Exact, Access::Read);
        Visibility::Filtered(Permissions::new(&rules, Access::Deny))
    };
    let callers = [Visibility::All, only("a"), only("b"), only("a")];
    let [all, a, b, again] = callers.map(|it| server.watch_as(it, "a", index));
    server.put("a", "2");
    server.flush();
    let mut served = server.served();
    served.sort();
    assert_eq!(served, [vec![all], vec![a, again], vec![b]]);
}

#[test]
fn a_blocking_query_with_an_unchanged_answer_is_parked_again() {
    let (mut server, id, _) = Server::rendering();

    // The shell reports an unchanged answer, so the query waits for the next change.
    let index = server.index_of(b"a");
    server.input(Input::Unchanged { ids: vec![id], index });
    assert_eq!(server.served(), Vec::<Vec<_>>::new());
    server.put("a", "3");
    server.flush();
    assert_eq!(server.served(), [vec![id]]);

    // A change during the rendering is not missed.
    server.put("a", "4");
    server.flush();
    server.input(Input::Unchanged { ids: vec![id], index });
    assert_eq!(server.served(), [vec![id]]);
}

#[test]
fn a_cancelled_blocking_query_is_not_answered() {
    let (mut server, index) = Server::with_key();
    let id = server.watch("a", index);
    server.input(Input::Cancel(id));
    server.put("a", "2");
    server.flush();
    assert_eq!(server.served(), Vec::<Vec<_>>::new());
}

#[test]
fn a_server_with_a_full_disk_refuses_writes_and_serves_reads() {
    let mut server = Server::leader();
    server.put("a", "1");
    server.flush();
    server.input(Input::NoSpace("free some".into()));
    let refused = server.put("a", "2");
    assert_eq!(server.replies[&refused].status, 503);
    let read = server.watch("a", Index(0));
    assert_eq!(server.served(), [vec![read]]);
    server.input(Input::Space);
    let accepted = server.put("a", "3");
    server.flush();
    assert_eq!(server.replies[&accepted].status, 200);
}

#[test]
fn a_change_without_a_request_publishes_a_new_view() {
    let mut server = Server::leader();
    let registered =
        server.register(r#"{"Name": "web", "Check": {"TTL": "10s", "Status": "passing"}}"#);
    server.flush();
    assert_eq!(server.replies[&registered].status, 200);
    let before = server.agent.version();
    server.wait(Duration::from_secs(11));
    server.flush();
    assert_ne!(server.agent.version(), before, "the check has become critical");
}

#[test]
fn a_registration_is_acknowledged_when_it_is_durable_and_in_the_catalog() {
    let mut server = Server::leader();
    let id = server.register(r#"{"Name": "web"}"#);
    assert_eq!(server.replies.get(&id), None, "the service is not in the catalog yet");
    server.flush();
    assert_eq!(server.replies[&id].status, 200);

    // The registration succeeds if only the catalog is slow.
    let id = server.register(r#"{"Name": "db"}"#);
    server.wait(Duration::from_secs(1));
    assert_eq!(server.replies[&id].status, 200);
    server.flush();

    // It waits for a busy disk. Then it fails, because a restart would lose it.
    server.slow_files = true;
    let id = server.register(r#"{"Name": "cache"}"#);
    server.flush();
    for _ in 0..7 {
        assert_eq!(server.replies.get(&id), None);
        server.wait(Duration::from_secs(1));
    }
    assert_eq!(server.replies[&id].status, 500);
}

/// `?hash=` lets a client watch a local service without polling.
#[test]
fn a_query_with_a_content_hash_blocks_until_the_service_changes() {
    let mut server = Server::leader();
    server.register(r#"{"Name": "web", "Port": 80}"#);
    server.flush();
    let query = |seen: Option<&str>| {
        let (id, seen) = ("web".to_owned(), seen.map(ToOwned::to_owned));
        let query = ServiceRead { id, pretty: false, seen, wait: Duration::from_secs(2) };
        Call::from(AgentCall::Service(query))
    };
    let id = server.ask(query(None));
    let headers = &server.replies[&id].headers;
    let hash = headers.iter().find(|it| it.0 == "X-Consul-ContentHash").unwrap().1.clone();

    let blocked = server.ask(query(Some(&hash)));
    assert_eq!(server.replies.get(&blocked), None, "the hash is current");
    server.register(r#"{"Name": "web", "Port": 81}"#);
    assert!(String::from_utf8_lossy(&server.replies[&blocked].body).contains(r#""Port":81"#));

    let id = server.ask(query(Some(&hash)));
    assert_eq!(server.replies[&id].status, 200, "the hash is outdated");

    let now = server.replies[&id].headers.iter().find(|it| it.0 == "X-Consul-ContentHash");
    let now = now.unwrap().1.clone();
    let blocked = server.ask(query(Some(&now)));
    server.wait(Duration::from_secs(1));
    assert_eq!(server.replies.get(&blocked), None);
    server.wait(Duration::from_secs(1));
    assert_eq!(server.replies[&blocked].status, 200, "the query has timed out");
}

#[test]
fn a_write_that_does_not_commit_times_out() {
    let mut server = Server::leader();
    let id = server.put("a", "1");
    server.wait(Duration::from_secs(31));
    assert_eq!(server.replies[&id].status, 500);
    // The write may still commit, without a second response.
    server.flush();
    assert_eq!(server.agent.view().snapshot.all().kv_get(b"a").1.unwrap().value(), b"1");
}

#[test]
fn a_query_that_is_cancelled_during_rendering_is_not_parked_again() {
    let (mut server, id, index) = Server::rendering();
    server.input(Input::Cancel(id));
    server.input(Input::Unchanged { ids: vec![id], index });
    server.put("a", "3");
    server.flush();
    assert_eq!(server.served(), Vec::<Vec<_>>::new());
}
