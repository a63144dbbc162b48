//! Tests of [`LocalServices`] with a simulated disk and the real catalog.

use proptest::prelude::*;
use tribune_base::id::{Index, NodeId, Uuid};
use tribune_base::time::Duration;
use tribune_state::{Command, Deregistration, Outcome, Registration, Store};

use super::*;
use crate::config::ScriptChecks;
use crate::definition::{CheckDefinition, ServiceDefinition};
use crate::output::{CatalogRows, PersistedFile, SyncFailed, SyncId};
use crate::table::Origin;

mod containers;
mod registration;
mod reloading;
mod restart;
mod syncing;

/// An agent with its disk and its catalog, and a record of its outputs.
struct TestAgent {
    local: LocalServices,
    now: Instant,
    store: Store,
    index: u64,
    /// Whether there is a leader. Without one, all exchanges with the catalog fail.
    leader: bool,
    /// The contents of the disk, by path.
    files: BTreeMap<String, bytes::Bytes>,
    runs: Vec<(String, RunId)>,
    stopped: Vec<RunId>,
    engine: Vec<crate::container::engine::Request>,
    events: Vec<Event>,
    /// The numbers of exchanges with the catalog.
    reads: usize,
    writes: usize,
}

const OURS: NodeId = NodeId(Uuid(1));
const THEIRS: NodeId = NodeId(Uuid(2));

fn config() -> Config {
    let mut config = Config::new("n1", OURS, "10.0.0.1");
    config.script_checks = ScriptChecks { remote: false, local: true };
    config
}

impl TestAgent {
    fn new() -> Self {
        Self::with(config(), Store::default())
    }

    fn with(config: Config, store: Store) -> Self {
        let local = LocalServices::new(config, 1, Instant::START);
        let mut agent = Self {
            local,
            now: Instant::START,
            store,
            index: 1000,
            leader: true,
            files: BTreeMap::new(),
            runs: Vec::new(),
            stopped: Vec::new(),
            engine: Vec::new(),
            events: Vec::new(),
            reads: 0,
            writes: 0,
        };
        agent.drain_outputs();
        agent
    }

    /// Executes all outputs.
    fn drain_outputs(&mut self) {
        let mut rounds = 0;
        while let Some(output) = self.local.poll_output() {
            rounds += 1;
            assert!(rounds < 10_000, "the outputs do not end: {output:?}");
            match output {
                Output::RunCheck { check, run, .. } => self.runs.push((check, run)),
                Output::StopCheck { run } => self.stopped.push(run),
                Output::Engine(request) => self.engine.push(request),
                Output::Save { seq, writes } => {
                    for (path, bytes) in writes {
                        match bytes {
                            Some(bytes) => _ = self.files.insert(path, bytes),
                            None => _ = self.files.remove(&path),
                        }
                    }
                    self.local.saved(self.now, seq);
                }
                Output::Sync { id, .. } | Output::ReadCatalog { id } if !self.leader => {
                    self.local.synced(self.now, id, Err(SyncFailed));
                }
                Output::Sync { id, commands } => self.commit(id, commands),
                Output::ReadCatalog { id } => {
                    self.reads += 1;
                    let rows = self.rows("n1");
                    self.local.catalog_read(self.now, id, &rows);
                }
                Output::Event(event) => self.events.push(event),
            }
        }
    }

    fn commit(&mut self, id: SyncId, commands: Vec<Command>) {
        self.writes += 1;
        assert!(commands.len() <= self.local.config.sync_batch_max);
        let outcomes = commands.iter().map(|it| self.apply(it)).collect();
        self.local.synced(self.now, id, Ok(outcomes));
    }

    fn apply(&mut self, command: &Command) -> Outcome {
        self.index += 1;
        let mut applied = self.store.apply(Index(self.index), &command.clone().into());
        applied.outcomes.remove(0)
    }

    /// The rows of a node in the catalog.
    fn rows(&self, node: &str) -> CatalogRows {
        let reader = self.store.view().all();
        let (_, services) = reader.node_services(node);
        let (node_row, services) = match services {
            Some(it) => (Some(it.node.clone()), it.services.into_iter().cloned().collect()),
            None => (None, Vec::new()),
        };
        let checks = reader.node_checks(node).1.into_iter().cloned().collect();
        CatalogRows { node: node_row, services, checks }
    }

    /// Advances the time, and runs all timers when they are due.
    fn advance(&mut self, seconds: u64) {
        let end = self.now + Duration::from_secs(seconds);
        while let Some(due) = self.local.poll_timeout().filter(|it| *it <= end) {
            self.now = self.now.max(due);
            self.local.handle_timeout(self.now);
            self.drain_outputs();
        }
        self.now = end;
    }

    fn register_service(&mut self, body: &str) -> ChangeSeq {
        let definition = ServiceDefinition::from_json(body.as_bytes()).unwrap();
        let seq = self.local.register_service(self.now, definition, Origin::Api, false).unwrap();
        self.drain_outputs();
        seq
    }

    fn register_check(&mut self, body: &str) -> ChangeSeq {
        let definition = CheckDefinition::from_json(body.as_bytes()).unwrap();
        let seq = self.local.register_check(self.now, definition, Origin::Api).unwrap();
        self.drain_outputs();
        seq
    }

    fn update(&mut self, id: &str, status: Status, output: &str) {
        self.local.update_check(self.now, id, status, output).unwrap();
        self.drain_outputs();
    }

    fn status(&self, id: &str) -> Status {
        self.local.check(id).unwrap().status
    }

    fn output(&self, id: &str) -> &str {
        &self.local.check(id).unwrap().output
    }

    /// The row of a check in the catalog.
    fn catalog_check(&self, id: &str) -> Option<Check> {
        self.rows("n1").checks.into_iter().find(|it| it.id == id)
    }

    /// Ends the last run with this result.
    fn finish_run(&mut self, status: Status, output: &str) {
        let (_, run) = self.runs.pop().expect("no check is running");
        self.local.checked(self.now, run, CheckOutcome { status, output: output.into() });
        self.drain_outputs();
    }

    /// CH-4: the catalog has exactly the services and checks that are registered with the agent.
    fn assert_converged(&self) {
        let rows = self.rows("n1");
        assert_eq!(rows.node.and_then(|it| it.id), Some(OURS));
        let ids = |services: Vec<&Service>| {
            services.into_iter().map(|it| (it.id.clone(), it.tags.clone(), it.port)).collect()
        };
        let ours: Vec<_> = ids(self.local.services().collect());
        let theirs = rows
            .services
            .iter()
            .filter(|it| it.id != "consul" || self.local.service(&it.id).is_some());
        assert_eq!(ours, ids(theirs.collect()));
        let ids = |checks: Vec<&Check>| -> Vec<_> {
            checks.into_iter().map(|it| (it.id.clone(), it.status, it.service_id.clone())).collect()
        };
        let ours = ids(self.local.checks().collect());
        let theirs = rows.checks.iter().filter(|it| it.id != "serfHealth");
        let theirs = theirs.filter(|it| it.service_id != "consul");
        assert_eq!(ours, ids(theirs.collect()));
    }
}
