//! The services and checks of this agent: their persistence, and their synchronisation with the catalog.

use bytes::Bytes;
use tribune_acl::Caller;
use tribune_api::acl::{AgentToken, Mode, Settings};
use tribune_api::agent::{AgentCall, NodeFacts};
use tribune_api::http::Response;
use tribune_base::secret::Secret;
use tribune_base::time::{Duration, Instant};
use tribune_local::{
    self as local, CatalogRows, ChangeSeq, CheckDefinition, CheckOutcome, LocalServices,
    PersistedFile, Reload, RunId, ServiceDefinition, SyncFailed, SyncId,
};
use tribune_state::entry::Envelope;
use tribune_state::{Command, Entry, Node, Outcome, Registration};

use crate::contract::config::Config;
use crate::contract::event::Event;
use crate::contract::output::Output;
use crate::cx::Cx;
use crate::cx::calls::{Origin, Target};
use crate::cx::local_writes::LastWrites;
use crate::cx::pending::Pending;
use crate::view::render::RequestId;
use crate::wire::rpc::{Call, Reply, RpcError, SyncTokens};
use crate::wire::tracking::WriteOrder;

/// The services and checks that are registered with this agent.
#[derive(Debug)]
pub(crate) struct LocalSync {
    services: LocalServices,
    /// Whether the servers are in the permissive mode, in which each comparison shows them all tokens.
    is_permissive: bool,
    /// Why the last attempt to write the registrations has failed.
    pub(crate) save_error: Option<String>,
    /// See [`Agent::limit_lists`](crate::Agent::limit_lists).
    pub(crate) list_len_max: usize,
    last_writes: LastWrites,
}

/// The registrations in the data directory and in the configuration.
pub(crate) type Registered = (Vec<PersistedFile>, Vec<ServiceDefinition>, Vec<CheckDefinition>);

/// What the synchronisation with the catalog needs from the servers.
#[derive(Debug)]
pub(crate) enum SyncRequest {
    /// Commit changes of the catalog.
    Sync { id: SyncId, commands: Vec<Command> },
    /// Read the rows of this node.
    ReadCatalog { id: SyncId },
}

impl LocalSync {
    pub(crate) fn new(config: &Config, registered: Registered, seed: u64, now: Instant) -> Self {
        let (files, services, checks) = registered;
        let mut local = LocalServices::new(config.agent.clone(), seed, now);
        local.hide_aliased_output(now, config.context.acl.is_on());
        local.restore(now, files, services, checks);
        Self {
            services: local,
            is_permissive: config.context.acl.mode == Mode::Permissive,
            save_error: None,
            list_len_max: usize::MAX,
            last_writes: LastWrites::default(),
        }
    }

    /// The services and checks, for reading.
    pub(crate) const fn services(&self) -> &LocalServices {
        &self.services
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.services.handle_timeout(now);
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        self.services.poll_timeout().unwrap_or(Instant::NEVER)
    }

    /// The number of members in the pool has changed. Agents of a large pool synchronise less often.
    pub(crate) fn set_member_count(&mut self, now: Instant, count: usize) {
        self.services.set_member_count(now, count);
    }

    /// A synchronisation that failed may succeed now.
    pub(crate) fn retry_sync(&mut self, now: Instant) {
        self.services.retry_sync(now);
    }

    /// There is a new server. Its catalog may differ from that of the last one.
    pub(crate) fn compare_with_server(&mut self, now: Instant) {
        self.services.compare_with_server(now);
    }

    /// The leader may have removed this node from the catalog.
    pub(crate) fn compare_after_removal(&mut self, now: Instant) {
        self.services.compare_after_removal(now);
    }

    /// Executes a client's call about this agent.
    pub(crate) fn call(
        &mut self,
        cx: &mut Cx,
        id: RequestId,
        call: AgentCall,
        caller: &Caller,
        order: WriteOrder,
        facts: impl FnOnce(&Cx, &LocalServices) -> NodeFacts,
    ) {
        let now = cx.now();
        let services = &self.services;
        if let Err(error) =
            cx.check(caller, |it| call.needs(&services.config().node, Some(services), it))
        {
            return cx.fail(id, error);
        }
        if let Err(error) = self.last_writes.admit(now, &call, cx.stalls.timing(now, order)) {
            return cx.fail(id, error);
        }
        if let AgentCall::SetToken(purpose, token) = call {
            cx.acl_mut().set_tokens.insert(purpose, token);
            let change = self.on_tokens_changed(cx);
            return self.reply_when_settled(cx, id, change, Response::empty(200));
        }
        if cx.pending.waits_for_local_change(now, id, &call, &self.services) {
            return;
        }
        if let (Some(secret), Some(service)) =
            (&caller.secret, call.changed_service(&self.services))
        {
            self.services.lend_token(service.to_owned(), secret);
        }
        let (response, change) = tribune_api::agent::perform(
            call,
            &caller.visibility(),
            &mut self.services,
            |it| facts(cx, it),
            (now, self.list_len_max),
        );
        match change {
            None => cx.reply(id, response),
            Some(change) => self.reply_when_settled(cx, id, change, response),
        }
    }

    /// The agent has other tokens or settings. Returns the change that saves them.
    pub(crate) fn on_tokens_changed(&mut self, cx: &Cx) -> ChangeSeq {
        let settings = cx.acl();
        self.services.hide_aliased_output(cx.now(), settings.is_on());
        let mut files = vec![(Settings::CLOSED_FILE, settings.is_closed().then(Bytes::new))];
        files.extend(
            settings
                .persists_tokens
                .then(|| (Settings::TOKENS_FILE, Some(settings.tokens_file().into()))),
        );
        self.services.on_tokens_changed(cx.now(), files)
    }

    /// Writes or removes files in the data directory.
    pub(crate) fn save(&mut self, now: Instant, files: Vec<(&str, Option<Bytes>)>) {
        self.services.save_files(now, files);
    }

    /// The servers have begun or ended the permissive mode.
    pub(crate) const fn set_permissive(&mut self, is_permissive: bool) {
        self.is_permissive = is_permissive;
    }

    /// The tokens with which the agent may make these changes of the catalog.
    pub(crate) fn tokens_for(&self, cx: &Cx, commands: &[Command]) -> SyncTokens<Secret> {
        use AgentToken::{Agent, ConfigFile, Container, Default};
        let first_of =
            |purposes: &[AgentToken]| cx.acl().token(purposes).map(|it| it.secret.clone());
        let of_command = |command| match self.services.token_for(command) {
            Some((own, _)) if !own.0.is_empty() => Some(own.owned()),
            Some((_, local::Origin::Config)) => first_of(&[ConfigFile, Default]),
            Some((_, local::Origin::Container)) => first_of(&[Container, Default]),
            Some((_, local::Origin::Api)) | None => first_of(&[Default]),
        };
        SyncTokens {
            agent: first_of(&[Agent, Default]),
            commands: commands.iter().map(of_command).collect(),
        }
    }

    /// Applies the services and checks of a new configuration.
    pub(crate) fn reload(&mut self, cx: &mut Cx, id: RequestId, reload: Reload) {
        let change = self.services.reload(cx.now(), reload);
        self.reply_when_settled(cx, id, change, Response::empty(200));
    }

    /// Replies once a change is on the disk and in the catalog, so that the client finds its service in the next
    /// request and after a crash.
    fn reply_when_settled(
        &mut self,
        cx: &mut Cx,
        id: RequestId,
        change: ChangeSeq,
        response: Response,
    ) {
        let (deadline, latest) =
            (cx.now() + cx.config().settle_max, cx.now() + cx.config().hold_max);
        cx.pending.wait(id, Pending::Settling { change, response, latest }, deadline);
        self.settle(cx);
    }

    /// Replies to the clients whose change is settled.
    pub(crate) fn settle(&self, cx: &mut Cx) {
        let has_acl = cx.acl().is_on();
        for (id, reply) in cx.pending.take_settled(&self.services, has_acl) {
            cx.reply(id, reply);
        }
    }

    /// A check has run.
    pub(crate) fn checked(&mut self, now: Instant, run: RunId, outcome: CheckOutcome) {
        self.services.checked(now, run, outcome);
    }

    /// The engine of containers has answered.
    pub(crate) fn on_engine(&mut self, now: Instant, report: local::container::engine::Report) {
        self.services.on_engine(now, report);
    }

    /// All registrations up to a change are on the disk.
    pub(crate) fn saved(&mut self, cx: &mut Cx, change: ChangeSeq) {
        self.save_error = None;
        self.services.saved(cx.now(), change);
        self.settle(cx);
    }

    /// The servers have committed this agent's changes of the catalog, or the attempt has failed.
    pub(crate) fn synced(
        &mut self,
        now: Instant,
        id: SyncId,
        outcomes: Result<Vec<Outcome>, SyncFailed>,
    ) {
        self.services.synced(now, id, outcomes);
    }

    /// Compares the services and checks with the catalog's rows of this node.
    pub(crate) fn compare(&mut self, cx: &mut Cx, id: SyncId, rows: Registration) {
        self.services.catalog_read(cx.now(), id, &catalog_rows(rows));
        if self.is_permissive {
            self.services.send_all(cx.now());
        }
        self.settle(cx);
    }

    /// Whether the catalog has got all changes.
    pub(crate) fn is_synced(&self) -> bool {
        self.services.is_settled(self.services.last_change()).synced
    }

    pub(crate) fn compare_soon_if_different(&mut self, now: Instant, rows: Registration) {
        if self.services.differs_from(&catalog_rows(rows)) {
            self.services.compare_with_server(now);
        }
    }

    /// Executes the outputs of the services, up to the next request to the servers.
    pub(crate) fn poll(&mut self, cx: &mut Cx) -> Option<SyncRequest> {
        loop {
            let output = match self.services.poll_output()? {
                local::Output::RunCheck { run, spec, timeout, .. } => {
                    Output::RunCheck { run, spec, timeout }
                }
                local::Output::StopCheck { run } => Output::StopCheck { run },
                local::Output::Engine(request) => Output::Engine(request),
                local::Output::Save { seq, writes } => Output::Save { seq, writes },
                local::Output::Event(event) => Output::Event(Event::Agent(event)),
                local::Output::Sync { id, commands } => {
                    return Some(SyncRequest::Sync { id, commands });
                }
                local::Output::ReadCatalog { id } => return Some(SyncRequest::ReadCatalog { id }),
            };
            cx.push(output);
        }
    }

    /// Sends a request of a client agent to a server.
    pub(crate) fn call_server(&self, cx: &mut Cx, request: SyncRequest) {
        let node = cx.config().name.clone();
        let (call, origin) = match request {
            SyncRequest::Sync { id, commands } => {
                let tokens = self.tokens_for(cx, &commands);
                let envelope = Envelope { mark: cx.mark_sync(), ..Envelope::default() };
                (
                    Call::Sync { node, tokens, command: envelope.encode(&Entry::from(commands)) },
                    Origin::Sync(id),
                )
            }
            SyncRequest::ReadCatalog { id } => {
                (Call::ReadNode(node, self.tokens_for(cx, &[]).agent), Origin::ReadCatalog(id))
            }
        };
        cx.call(call, Target::AnyServer, origin, cx.now() + SYNC_MAX);
    }

    /// A server has committed the changes of a client agent, or the call has failed.
    pub(crate) fn on_sync_result(
        &mut self,
        cx: &mut Cx,
        id: SyncId,
        result: Result<Reply, RpcError>,
    ) {
        let result = result.and_then(|reply| match reply {
            Reply::Committed(mut results) => results.pop().unwrap_or(Err(RpcError::Unsupported)),
            Reply::Response(_)
            | Reply::Node(_)
            | Reply::Exchange { .. }
            | Reply::Identity(_)
            | Reply::Run(_)
            | Reply::Hash(_)
            | Reply::Tokens(_)
            | Reply::Leader(_)
            | Reply::Applied(_)
            | Reply::Findings(_)
            | Reply::GossipKeys(_)
            | Reply::Delivery(_)
            | Reply::ClusterKeys(_)
            | Reply::Keyring(_) => Err(RpcError::Unsupported),
        });
        let is_unknown = result.as_ref().is_err_and(|it| it.maybe_executed());
        let outcomes = result.map(|it| it.outcomes).map_err(|_| SyncFailed);
        self.synced(cx.now(), id, outcomes);
        // The outcome is unknown, so compare with the catalog at once.
        if is_unknown {
            self.services.retry_sync(cx.now());
        }
        self.settle(cx);
    }

    /// A server has returned the catalog's rows of a client agent's node, or the call has failed.
    pub(crate) fn on_catalog_result(
        &mut self,
        cx: &mut Cx,
        id: SyncId,
        result: Result<Reply, RpcError>,
    ) {
        match result {
            Ok(Reply::Node(rows)) => self.compare(cx, id, *rows),
            Ok(_) | Err(_) => {
                self.synced(cx.now(), id, Err(SyncFailed));
            }
        }
    }
}

fn catalog_rows(rows: Registration) -> CatalogRows {
    let node = (!rows.node.is_empty()).then(|| Node {
        id: rows.id,
        name: rows.node,
        address: rows.address,
        datacenter: rows.datacenter,
        tagged_addresses: rows.tagged_addresses,
        meta: rows.node_meta,
        ..Node::default()
    });
    CatalogRows { node, services: rows.services, checks: rows.checks }
}

/// How long servers may take to commit a change or to return rows. This is longer than an election.
const SYNC_MAX: Duration = Duration::from_secs(30);
