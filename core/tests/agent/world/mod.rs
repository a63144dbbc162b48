//! A datacenter of servers in one value: what `sim` does with faults and oracles, here without.

mod call;
mod disk;
mod net;
mod queries;

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use bytes::Bytes;
use tribune_local::ServiceDefinition;

use tribune_api::agent::AgentCall;
use tribune_api::error::Error;
use tribune_api::http::{Method, OwnedRequest, Response};
use tribune_api::plan::{Caller, Context, Read, Write, WriteAnswer};
use tribune_base::id::{Index, NodeId, ServerId, Uuid};
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::config::Wan;
use tribune_core::rpc::{self, Forward, IncomingId, Recipient};
use tribune_core::{
    Agent, Answer, Call, Config, Event, Input, Output, PoolKind, Rendered, Reply, RequestId,
    Restored, Step, Uncached, request,
};
use tribune_raft as raft;
use tribune_state::{Command, Store};

use disk::Disk;
pub use net::Sent;
use net::{Losses, Net};
pub use queries::*;

/// Servers, and what is under way between them.
pub struct World {
    servers: BTreeMap<String, Server>,
    now: Instant,
    /// When, to whom (by address), from whom.
    messages: VecDeque<(Instant, String, ServerId, Sent)>,
    /// Agents that have made calls, and in which incarnation. Their position numbers the connection.
    callers: Vec<(String, u64)>,
    /// Calls without a response, and which agent has them.
    pending: BTreeMap<IncomingId, String>,
    /// When, to where, from where.
    packets: VecDeque<(Instant, SocketAddr, SocketAddr, Bytes)>,
    next_request: u64,
    snapshot_entries_min: u64,
    expect: u64,
    /// The only server of the first datacenter that others are told to join until there is a leader.
    join: String,
    pub losses: Losses,
    /// Whether packets of one pool arrive in the other one, too.
    pub misrouting: bool,
    /// What servers keep as another datacenter has it, from their next start on.
    pub replication: BTreeMap<u8, tribune_core::config::KvReplication>,
    /// How many requests were carried from one datacenter to another.
    pub forwards: usize,
    /// The last answer to [`Call::Alone`].
    alone: bool,
}

struct Server {
    number: u128,
    datacenter: u8,
    renamed: u128,
    moved: u128,
    /// The name that it says it has, if that is another one.
    alias: Option<String>,
    /// The members of the cluster from now on, by an operator's word.
    recover: Option<raft::Configuration>,
    /// `None` while it is down.
    node: Option<Agent>,
    /// Whether it is a client agent.
    client: bool,
    disk: Disk,
    incarnation: u64,
    replies: BTreeMap<RequestId, Response>,
    /// Requests that other agents have forwarded, and the calls that brought them.
    forwarded: BTreeMap<RequestId, IncomingId>,
    stopped: bool,
    conflicts: u32,
    /// What has come while it stood still; `None` while it does not.
    held: Option<Vec<Arrival>>,
}

/// What arrives at an agent.
enum Arrival {
    Input(Input),
    Forward { id: IncomingId, wait: Duration, forward: Forward },
}

impl World {
    /// `count` servers that wait for each other, and know only the first.
    pub fn of(count: u128) -> Self {
        Self::with(count, count as u64)
    }

    /// `count` servers, the first `expect` of which begin.
    pub fn with(count: u128, expect: u64) -> Self {
        let servers = (1..=count).map(|it| (format!("n{it}"), Server::down(it))).collect();
        Self::begin(servers, expect)
    }

    /// Datacenters `dc1`, `dc2`, ... of so many servers each, which know nothing of each other yet.
    /// Those of `dc2` are called `b1`, `b2`, ..., and so on.
    pub fn of_datacenters(counts: &[u128]) -> Self {
        let server = |(datacenter, number): (u8, u128)| {
            let mut server = Server::down(number);
            server.datacenter = datacenter;
            let letter = if datacenter == 1 { 'n' } else { char::from(b'a' + datacenter - 1) };
            (format!("{letter}{number}"), server)
        };
        let numbers =
            (1..).zip(counts).flat_map(|(dc, count)| (1..=*count).map(move |it| (dc, it)));
        Self::begin(numbers.map(server).collect(), 0)
    }

    fn begin(servers: BTreeMap<String, Server>, expect: u64) -> Self {
        let mut world = Self {
            servers,
            now: Instant::START,
            messages: VecDeque::new(),
            callers: Vec::new(),
            pending: BTreeMap::new(),
            packets: VecDeque::new(),
            next_request: 0,
            snapshot_entries_min: 10_000,
            expect,
            join: "n1".to_owned(),
            losses: Losses::default(),
            misrouting: false,
            forwards: 0,
            alone: false,
            replication: BTreeMap::new(),
        };
        for name in world.names() {
            world.start(&name);
        }
        world
    }

    /// Make everybody start anew, and know nobody but `name`.
    pub fn all_join(&mut self, name: &str) {
        self.join = name.to_owned();
        for name in self.names() {
            self.stop(&name);
            self.wipe(&name);
            self.start(&name);
        }
    }

    /// Make all servers forget their log after so many entries. They start anew.
    pub fn snapshots_every(&mut self, entries: u64) {
        self.snapshot_entries_min = entries;
        for name in self.names() {
            self.stop(&name);
            self.start(&name);
        }
    }

    pub fn names(&self) -> Vec<String> {
        self.servers.keys().cloned().collect()
    }

    pub fn node(&self, name: &str) -> &Agent {
        self.servers[name].node.as_ref().expect("the agent is running")
    }

    /// A client agent called `c<number>`. It knows nobody: have it join.
    pub fn add_client(&mut self, number: u128) -> String {
        let name = format!("c{number}");
        let mut server = Server::down(100 + number);
        server.client = true;
        self.servers.insert(name.clone(), server);
        self.start(&name);
        name
    }

    /// Have a server join another one where all datacenters meet.
    pub fn join_wan(&mut self, name: &str, other: &str) -> (String, RequestId) {
        let addrs = vec![SocketAddr::new(host(&self.servers[other]).parse().unwrap(), 8_302)];
        self.call(name, Call::Join { pool: PoolKind::Wan, addrs })
    }

    /// Cut a datacenter off from all others, or connect it again.
    pub fn darken(&mut self, datacenter: u8, dark: bool) {
        if dark {
            self.losses.dark.insert(datacenter);
        } else {
            self.losses.dark.remove(&datacenter);
        }
    }

    /// Who `at` believes is there, where all datacenters meet.
    pub fn members_wan(&mut self, at: &str) -> Vec<(String, u8)> {
        self.members_of(at, true)
    }

    /// Have an agent join the pool that another is in.
    pub fn join(&mut self, name: &str, other: &str) -> (String, RequestId) {
        let addrs = vec![SocketAddr::new(host(&self.servers[other]).parse().unwrap(), 8_301)];
        self.call(name, Call::Join { pool: PoolKind::Lan, addrs })
    }

    /// Whether an agent is to join again.
    pub fn is_lost(&mut self, name: &str) -> bool {
        let asked = self.call(name, Call::Alone { pool: PoolKind::Lan });
        self.reply(asked);
        self.alone
    }

    /// Who `at` believes is there, and how they are.
    pub fn members(&mut self, at: &str) -> Vec<(String, u8)> {
        self.members_of(at, false)
    }

    fn members_of(&mut self, at: &str, wan: bool) -> Vec<(String, u8)> {
        let call = AgentCall::Members { wan, filter: None, pretty: false };
        let asked = self.agent(at, call);
        let body = self.reply(asked).body;
        let rows: serde_json::Value = serde_json::from_slice(&body).unwrap();
        let row = |it: &serde_json::Value| {
            (it["Name"].as_str().unwrap().to_owned(), it["Status"].as_u64().unwrap() as u8)
        };
        rows.as_array().unwrap().iter().map(row).collect()
    }

    /// Sends an HTTP request to an agent.
    pub fn ask(
        &mut self,
        name: &str,
        method: Method,
        target: &str,
        body: &str,
    ) -> (String, RequestId) {
        let id = self.next_request();
        let request = rpc::Request::Http(http_request(method, target, body));
        self.take(name, id, request, None);
        (name.to_owned(), id)
    }

    /// Takes the first step of a request, as the edge does. `from` has the recipient of a forwarded
    /// request, and how long its sender waits.
    fn take(
        &mut self,
        name: &str,
        id: RequestId,
        request: rpc::Request,
        from: Option<(&Recipient, Duration)>,
    ) {
        let view = self.servers[name].node.as_ref().expect("it is up").view();
        let recipient = from.map(|(it, _)| it);
        let step = match request {
            rpc::Request::Http(it) => {
                let new_id = || Uuid::from_entropy(u128::from(id.0) << 96);
                request::step(&it.as_request(), recipient, &view, self.now, &Uncached, new_id)
            }
            rpc::Request::Query(query) => request::read(query.read(), &view, self.now, &Uncached),
            rpc::Request::Dns(_) => panic!("no agent here has a DNS server"),
        };
        match step {
            Step::Done(answer) => self.finish(name, id, Ok(answer.into())),
            Step::Submit(call) => {
                let wait_max = from.map(|(_, wait)| wait);
                self.input(name, Input::Request { id, call, wait_max });
            }
            Step::Join { .. } => panic!("{step:?}"),
        }
    }

    /// Sends the result of a request to its client, or to the agent that has forwarded it.
    fn finish(&mut self, name: &str, id: RequestId, result: Result<Response, Error>) {
        let server = self.servers.get_mut(name).unwrap();
        if let Some(call) = server.forwarded.remove(&id) {
            return self.respond_to(name, call, rpc::Reply::to_forward(result));
        }
        let before = server.replies.insert(id, result.unwrap_or_else(Response::from));
        assert_eq!(before, None, "{id:?} was answered twice");
    }

    pub fn id(&self, name: &str) -> ServerId {
        let server = &self.servers[name];
        ServerId::from(node_id(server))
    }

    pub fn address(&self, name: &str) -> String {
        format!("{}:8300", host(&self.servers[name]))
    }

    pub fn installed(&self, name: &str) -> u32 {
        self.servers[name].disk.installed
    }

    pub fn has_stopped(&self, name: &str) -> bool {
        self.servers[name].stopped
    }

    /// The server that leads and answers.
    pub fn leader(&self) -> Option<String> {
        let leads = |it: &Server| it.node.as_ref().is_some_and(|it| it.view().freshness.leads);
        self.servers.iter().find(|(_, it)| leads(it) && !it.stopped).map(|(name, _)| name.clone())
    }

    /// The server of a datacenter that leads and answers.
    pub fn leader_of(&self, datacenter: u8) -> Option<String> {
        let leads = |it: &Server| it.node.as_ref().is_some_and(|it| it.view().freshness.leads);
        let mut there = self.servers.iter().filter(|(_, it)| it.datacenter == datacenter);
        there.find(|(_, it)| leads(it) && !it.stopped).map(|(name, _)| name.clone())
    }

    /// A server that is up and does not lead.
    pub fn follower(&self) -> String {
        let leader = self.leader();
        let up = self.servers.iter().filter(|(_, it)| it.node.is_some() && !it.client);
        let mut followers =
            up.map(|(name, _)| name.clone()).filter(|it| Some(it) != leader.as_ref());
        followers.next().expect("there is a follower")
    }

    pub fn configuration(&self, name: &str) -> raft::Configuration {
        self.node(name).raft().configuration().clone()
    }

    /// The node's `serfHealth`, as `at` shows it.
    pub fn health(&self, at: &str, node: &str) -> Option<String> {
        let snapshot = self.node(at).view().snapshot;
        let (_, checks) = snapshot.all().node_checks(node);
        let check = checks.into_iter().find(|it| it.id == "serfHealth")?;
        Some(check.status.as_str().to_owned())
    }

    pub fn start(&mut self, name: &str) {
        let (now, config) = (self.now, self.config(name));
        let server = self.servers.get_mut(name).unwrap();
        server.incarnation += 1;
        let store = match &server.disk.snapshot {
            Some((_, bytes)) => Store::restore([bytes.clone()]).unwrap(),
            None => Store::default(),
        };
        let mut restored = server.disk.raft.clone();
        restored.snapshot = server.disk.snapshot.as_ref().map(|(meta, _)| meta.clone());
        let recover = server.recover.clone();
        let restored = Restored { store, raft: restored, recover, ..Restored::default() };
        let number = server.number + 1_000 * u128::from(server.datacenter - 1);
        let seed = u64::try_from(number).unwrap() << 32 | server.incarnation;
        server.stopped = false;
        server.node = Some(Agent::new(config, restored, seed, now));
        self.drain(name);
    }

    /// Start some servers again, and tell each that they are all that is left.
    pub fn recover(&mut self, names: &[&str]) {
        let voters = names.iter().map(|it| (self.id(it), self.address(it)));
        let left = raft::Configuration::of_voters(voters);
        let left = raft::Configuration { clusters: Vec::new(), ..left };
        for name in names {
            self.stop(name);
            self.servers.get_mut(*name).unwrap().recover = Some(left.clone());
            self.start(name);
        }
    }

    /// Pull the plug.
    pub fn stop(&mut self, name: &str) {
        self.servers.get_mut(name).unwrap().node = None;
        self.break_calls(|_, it| it == name);
    }

    /// Give it another id. Its address stays.
    pub fn rename(&mut self, name: &str) {
        self.servers.get_mut(name).unwrap().renamed += 1;
    }

    /// Give it another address. Its id stays.
    pub fn relocate(&mut self, name: &str) {
        self.servers.get_mut(name).unwrap().moved += 1;
    }

    pub fn wipe(&mut self, name: &str) {
        self.servers.get_mut(name).unwrap().disk = Disk::default();
    }

    pub fn ask_to_stop(&mut self, name: &str) {
        self.input(name, Input::Stop);
    }

    pub fn write(&mut self, name: &str, command: Command) -> (String, RequestId) {
        let entry = command.into();
        let write =
            Write { entry, caller: Caller::UNRESTRICTED, answer: WriteAnswer::Bool, pretty: false };
        self.call(name, Call::Write(write))
    }

    pub fn read(&mut self, name: &str, read: Read) -> (String, RequestId) {
        self.call(name, Call::Read { read, seen: None })
    }

    /// The index of what a server has.
    pub fn index(&self, name: &str, read: &Read) -> Index {
        self.node(name).view().snapshot.index_of(&read.query.topic())
    }

    /// Wait for something newer than `min_index`.
    pub fn watch(&mut self, name: &str, read: Read, min_index: Index) -> (String, RequestId) {
        self.read(name, Read { min_index, wait: Duration::from_secs(60), ..stale(read) })
    }

    pub fn agent(&mut self, name: &str, call: AgentCall) -> (String, RequestId) {
        self.call(name, Call::Agent(call))
    }

    /// Register a service with the agent of a server.
    pub fn register(&mut self, name: &str, service: &str) -> (String, RequestId) {
        let json = format!(r#"{{"Name":"{service}","Port":80}}"#);
        let definition = Box::new(ServiceDefinition::from_json(json.as_bytes()).unwrap());
        self.agent(name, AgentCall::RegisterService { definition, replace_checks: false })
    }

    /// Sends an HTTP request about events.
    pub fn events(&mut self, name: &str, target: &str, body: &str) -> (String, RequestId) {
        let method = if target.starts_with("fire/") { Method::Put } else { Method::Get };
        self.ask(name, method, &format!("/v1/event/{target}"), body)
    }

    /// A client has gone before it was answered.
    pub fn cancel(&mut self, (name, id): &(String, RequestId)) {
        self.input(name, Input::Cancel(*id));
    }

    /// Whether a request is answered.
    pub fn is_answered(&self, (name, id): &(String, RequestId)) -> bool {
        self.servers[name].replies.contains_key(id)
    }

    fn call(&mut self, name: &str, call: Call) -> (String, RequestId) {
        let id = self.next_request();
        self.input(name, Input::Request { id, call, wait_max: None });
        (name.to_owned(), id)
    }

    const fn next_request(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request)
    }

    /// What a request was answered with.
    pub fn reply(&mut self, (name, id): (String, RequestId)) -> Response {
        let server = self.servers.get_mut(&name).unwrap();
        server.replies.remove(&id).expect("it has been answered")
    }

    /// How often a server has complained about another that is not who it says.
    pub fn conflicts(&self, name: &str) -> u32 {
        self.servers[name].conflicts
    }

    /// Start a copy of a server at another address, with its id, its name and its disk.
    pub fn start_copy(&mut self, original: &str) -> String {
        let name = format!("{original}-copy");
        let it = &self.servers[original];
        let copy = Server {
            moved: 9,
            alias: Some(original.to_owned()),
            disk: it.disk.clone(),
            ..Server::down(it.number)
        };
        self.servers.insert(name.clone(), copy);
        self.start(&name);
        name
    }

    /// Servers join the pool as their shell has them do it: when they start, and while they miss others.
    fn join_again(&mut self) {
        for name in self.names() {
            let server = &self.servers[&name];
            let is_up = server.node.is_some() && server.held.is_none() && !server.stopped;
            if is_up && !server.client && self.is_lost(&name) {
                let addrs = self.seeds(&name);
                self.call(&name, Call::Join { pool: PoolKind::Lan, addrs });
            }
        }
    }

    /// The addresses that a server is told to join.
    fn seeds(&self, name: &str) -> Vec<SocketAddr> {
        let server = &self.servers[name];
        let only = server.datacenter == 1 && self.leader().is_none();
        let is_there = |it: &Server| it.datacenter == server.datacenter && !it.client;
        let there = self.servers.iter().filter(|(_, it)| is_there(it));
        let told = there.filter(|(it, _)| !only || **it == self.join);
        told.map(|(_, it)| SocketAddr::new(host(it).parse().unwrap(), 8_301)).collect()
    }

    /// Have an agent stand still, as a process does that is stopped: what comes meanwhile waits.
    pub fn pause(&mut self, name: &str) {
        self.servers.get_mut(name).unwrap().held = Some(Vec::new());
    }

    /// It goes on, and sees first what time it is.
    pub fn resume(&mut self, name: &str) {
        let held = self.servers.get_mut(name).unwrap().held.take().expect("it stands still");
        let now = self.now;
        self.servers.get_mut(name).unwrap().node.as_mut().expect("it is up").handle_timeout(now);
        self.drain(name);
        for arrival in held {
            match arrival {
                Arrival::Input(input) => self.input(name, input),
                Arrival::Forward { id, wait, forward } => {
                    self.take_forwarded(name, id, wait, forward);
                }
            }
        }
    }

    /// Let time pass.
    pub fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.now < end {
            if self.now.since_start().subsec_millis() == 0 {
                self.join_again();
            }
            self.now = self.now + Duration::from_millis(1);
            for name in self.names() {
                let Server { node: Some(node), held: None, .. } = &self.servers[&name] else {
                    continue;
                };
                if node.poll_timeout() <= self.now {
                    self.time_out(&name);
                }
            }
            while self.messages.front().is_some_and(|it| it.0 <= self.now) {
                let (_, to, from, message) = self.messages.pop_front().unwrap();
                self.arrive(&to, from, message);
            }
            while self.packets.front().is_some_and(|it| it.0 <= self.now) {
                let (_, to, from, packet) = self.packets.pop_front().unwrap();
                if let Some(name) = self.listener(&to.to_string()) {
                    let pool = if to.port() == 8_302 { PoolKind::Wan } else { PoolKind::Lan };
                    if self.misrouting && pool == PoolKind::Lan {
                        let packet = packet.clone();
                        self.input(&name, Input::Packet { pool: PoolKind::Wan, from, packet });
                    }
                    self.input(&name, Input::Packet { pool, from, packet });
                }
            }
        }
    }

    /// Who is up and listens there.
    fn listener(&self, address: &str) -> Option<String> {
        let (ip, _) = address.rsplit_once(':').unwrap();
        let up = self.servers.iter().filter(|(_, it)| it.node.is_some() && !it.stopped);
        let mut there = up.filter(|(_, it)| host(it) == ip).map(|(name, _)| name.clone());
        there.next()
    }

    fn input(&mut self, name: &str, input: Input) {
        let now = self.now;
        let server = self.servers.get_mut(name).unwrap();
        if let Some(held) = &mut server.held {
            return held.push(Arrival::Input(input));
        }
        server.node.as_mut().expect("it is up").handle(now, input);
        self.drain(name);
    }

    /// Have a node do what is due. Disks are quick here, and what they confirm may make something else
    /// due at once, but not again and again.
    fn time_out(&mut self, name: &str) {
        let now = self.now;
        for _ in 0..3 {
            let node = self.servers.get_mut(name).unwrap().node.as_mut().unwrap();
            node.handle_timeout(now);
            self.drain(name);
            let next = self.servers[name].node.as_ref().unwrap().poll_timeout();
            if now < next {
                return;
            }
        }
        panic!("{name} is due at {now:?} again and again");
    }

    fn drain(&mut self, name: &str) {
        let (id, connection) = (self.id(name), self.connection_of(name));
        let now = self.now;
        let addresses: Vec<_> = self.callers.iter().map(|it| self.address(&it.0)).collect();
        let server = self.servers.get_mut(name).unwrap();
        let mut net = Net {
            losses: &mut self.losses,
            datacenter: server.datacenter,
            messages: &mut self.messages,
            packets: &mut self.packets,
        };
        let from: IpAddr = host(server).parse().unwrap();
        let Some(node) = &mut server.node else { return };
        let mut finished = Vec::new();
        while let Some(output) = node.poll_output() {
            match output {
                Output::Persist(batch) => {
                    server.disk.persist(&batch);
                    node.handle(now, Input::Persisted(batch.seq));
                }
                Output::Send { to, message } => net.send(now, id, &to, Sent::Message(message)),
                Output::Call { to, id: call_id, wait, call } => {
                    let call_id = IncomingId { connection, call: call_id };
                    net.send(now, id, &to, Sent::Call { id: call_id, wait, call });
                }
                Output::CancelCall { to, id: call, .. } => {
                    net.send(now, id, &to, Sent::Cancel(IncomingId { connection, call }));
                }
                Output::Respond { to, result } => {
                    let address = &addresses[to.connection as usize];
                    net.send(now, id, address, Sent::Response { id: to, result });
                }
                Output::Packet { pool, to, bytes } => net.send_packet(now, (pool, from), to, bytes),
                // Nobody has any here.
                Output::Keys { .. } => {}
                Output::Reply { id, result } => {
                    if let Ok(Reply::Alone(alone)) = result {
                        self.alone = alone;
                    }
                    finished.push((id, result.map(|it| Answer::from(it).into())));
                }
                Output::Render(job) => match job.run(&node.view(), now, &Uncached) {
                    Rendered::Answer(answer) => {
                        let response = Response::from(answer);
                        finished.extend(job.ids.iter().map(|id| (*id, Ok(response.clone()))));
                        node.handle(now, Input::Rendered(job.ids));
                    }
                    Rendered::Unchanged(index) => {
                        node.handle(now, Input::Unchanged { ids: job.ids, index });
                    }
                },
                output @ (Output::SaveSnapshot { .. }
                | Output::ReadSnapshot { .. }
                | Output::WriteSnapshot { .. }
                | Output::InstallSnapshot(_)) => node.handle(now, server.disk.snapshot(output)),
                Output::ForgetLog { through } => {
                    server.disk.raft.entries.retain(|it| through < it.id.index);
                }
                Output::Save { seq, .. } => node.handle(now, Input::Saved(seq)),
                Output::Event(Event::Conflict { .. }) => server.conflicts += 1,
                Output::Stop => server.stopped = true,
                Output::Recovered => server.recover = None,
                Output::RunCheck { .. } | Output::StopCheck { .. } | Output::Event(_) => {}
            }
        }
        for (id, result) in finished {
            self.finish(name, id, result);
        }
        if self.servers[name].stopped {
            self.break_calls(|_, it| it == name);
        }
    }

    fn config(&self, name: &str) -> Config {
        let server = &self.servers[name];
        let name = server.alias.as_deref().unwrap_or(name);
        let (id, address) = (node_id(server), host(server));
        let datacenter = format!("dc{}", server.datacenter);
        let many = self.servers.values().any(|it| it.datacenter != 1);
        let wan = Wan {
            address: address.parse().unwrap(),
            port: 8_302,
            gossip: tribune_gossip::Config::wan(),
            encryption: tribune_core::Encryption::Off,
        };
        let here = self.servers.values().filter(|it| it.datacenter == server.datacenter);
        let expect = if many { here.filter(|it| !it.client).count() as u64 } else { self.expect };
        Config {
            id,
            server: !server.client,
            encryption: tribune_core::Encryption::Off,
            name: name.into(),
            address: address.clone(),
            server_port: 8_300,
            serf_lan_port: 8_301,
            wan: (many && !server.client).then_some(wan),
            datacenter: datacenter.clone(),
            version: "0.0.0".into(),
            revision: String::new(),
            build_date: String::new(),
            shown: BTreeMap::new(),
            context: Arc::new(Context::new(datacenter.as_str(), name)),
            bootstrap_expect: expect,
            autopilot: tribune_state::Autopilot::default(),
            gossip: tribune_gossip::Config::lan(datacenter.as_str()),
            raft: raft::Config {
                snapshot_entries_min: self.snapshot_entries_min,
                trailing_entries_max: self.snapshot_entries_min.min(10),
                ..raft::Config::lan(1)
            },
            agent: tribune_local::Config::new(name, id, &address),
            hold_max: Duration::from_secs(7),
            write_max: Duration::from_secs(30),
            requests_max: 65_536,
            settle_max: Duration::from_millis(500),
            tombstone_ttl: Duration::from_secs(900),
            kv_replication: self.replication.get(&server.datacenter).cloned(),
            started: WallTime(0),
        }
    }
}

impl Server {
    fn down(number: u128) -> Self {
        Self {
            number,
            datacenter: 1,
            renamed: 0,
            moved: 0,
            alias: None,
            recover: None,
            node: None,
            client: false,
            disk: Disk::default(),
            incarnation: 0,
            replies: BTreeMap::new(),
            forwarded: BTreeMap::new(),
            stopped: false,
            conflicts: 0,
            held: None,
        }
    }
}

pub const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

fn node_id(server: &Server) -> NodeId {
    let datacenter = u128::from(server.datacenter - 1) << 64;
    NodeId(Uuid::from_entropy(datacenter + server.number + 10_000 * server.renamed))
}

fn host(server: &Server) -> String {
    format!("10.{}.{}.{}", server.moved, server.datacenter - 1, server.number)
}

/// A request as it came over HTTP; `target` may have parameters.
fn http_request(method: Method, target: &str, body: &str) -> OwnedRequest {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    OwnedRequest {
        method,
        path: path.to_owned(),
        query: query.to_owned(),
        token: None,
        body: Bytes::copy_from_slice(body.as_bytes()),
        asker: Default::default(),
    }
}
