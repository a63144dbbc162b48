//! One agent's registration of containers, between a model of an engine and a real catalog.
//!
//! The engine drops and reorders events, answers late or with errors, and restarts while its containers keep
//! running. The agent crashes and loses the files that it was writing, and its servers are away at times.

mod engine;
mod oracle;

use std::collections::BTreeMap;

use bytes::Bytes;
use tribune_base::id::{Index, NodeId, Uuid};
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant};
use tribune_local::container::engine::{Report, Request};
use tribune_local::{
    CatalogRows, Config, LocalServices, Output, PersistedFile, SyncFailed, container,
};
use tribune_state::Store;

use self::engine::{Engine, Operation};
use self::oracle::Oracle;

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The id of the first invariant that was broken, and how.
    pub violation: Option<(&'static str, String)>,
    /// How often each invariant was checked for a container.
    pub checks: BTreeMap<&'static str, u64>,
}

/// Runs one seed.
pub fn run(seed: u64) -> Outcome {
    let mut world = World::new(seed);
    while world.oracle.outcome.violation.is_none() && world.now < END {
        world.step();
    }
    world.oracle.check_end(&world.engine, &rows(&world.store));
    world.oracle.outcome
}

struct World {
    now: Instant,
    rng: Rng,
    /// The percentage of events that the engine drops, and of its answers that fail.
    loss: u64,
    /// The longest delay of an event or of an answer.
    delay_max: Duration,
    queue: BTreeMap<(Instant, u64), Step>,
    sequence: u64,
    engine: Engine,
    is_engine_up: bool,
    /// The subscription that gets events.
    connection: Option<u64>,
    agent: Option<LocalServices>,
    files: BTreeMap<String, Bytes>,
    store: Store,
    has_servers: bool,
    oracle: Oracle,
}

enum Step {
    Operate(usize, Operation),
    /// A part fails or returns.
    Switch(Part, bool),
    /// An output of the agent takes effect.
    Execute(Output),
    Deliver(Report),
    Check,
}

#[derive(Clone, Copy)]
enum Part {
    Engine,
    Agent,
    Servers,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::stream(seed, "containers");
        let loss = [0, 0, 5, 50][rng.below(4) as usize];
        let mut this = Self {
            now: Instant::START,
            loss,
            delay_max: Duration::from_millis([2, 50, 500][rng.below(3) as usize]),
            rng,
            queue: BTreeMap::new(),
            sequence: 0,
            engine: Engine::default(),
            is_engine_up: true,
            connection: None,
            agent: None,
            files: BTreeMap::new(),
            store: Store::default(),
            has_servers: true,
            oracle: Oracle::new(loss == 0),
        };
        this.after(Duration::ZERO, Step::Switch(Part::Agent, true));
        this.after(Duration::ZERO, Step::Check);
        this.plan_containers();
        for part in [Part::Engine, Part::Agent, Part::Servers] {
            let mut at = this.rng.up_to(BUSY * 2);
            while at < BUSY {
                let back = at + this.rng.up_to(Duration::from_secs(5));
                this.after(at, Step::Switch(part, false));
                this.after(back, Step::Switch(part, true));
                at = back + this.rng.up_to(BUSY);
            }
        }
        this
    }

    /// Operations come in bursts, so that they overlap with the agent's requests.
    fn plan_containers(&mut self) {
        use Operation::{Exit, Health, Pause, Reload, Remove, Signal, Start};
        const BURSTS: &[&[Operation]] = &[
            &[Start],
            &[Health],
            &[Health, Health],
            &[Pause],
            &[Pause, Pause],
            &[Reload],
            &[Signal],
            &[Signal, Health],
            &[Signal, Exit(0)],
            &[Signal, Exit(0), Start, Health],
            &[Exit(1)],
            &[Exit(1), Start],
            &[Signal, Exit(143), Remove],
        ];
        for _ in 0..=self.rng.below(12) {
            let n = self.engine.create(self.rng.chance(1, 3));
            let (mut at, mut burst) = (self.rng.up_to(BUSY), &[Start, Health][..]);
            while at < BUSY {
                for operation in burst {
                    at += self.rng.up_to(self.delay_max * 2) + Duration::from_micros(1);
                    self.after(at, Step::Operate(n, *operation));
                }
                at += self.rng.up_to(BUSY / 2);
                burst = BURSTS[self.rng.below(BURSTS.len() as u64) as usize];
            }
        }
    }

    fn after(&mut self, delay: Duration, step: Step) {
        self.sequence += 1;
        self.queue.insert((self.now + delay, self.sequence), step);
    }

    fn soon(&mut self, step: Step) {
        let delay = self.rng.up_to(self.delay_max);
        self.after(delay, step);
    }

    fn step(&mut self) {
        let next = self.queue.first_key_value().expect("checks go on").0.0;
        let timeout = self.agent.as_ref().and_then(LocalServices::poll_timeout);
        if let Some((at, agent)) = timeout.filter(|it| *it <= next).zip(self.agent.as_mut()) {
            self.now = self.now.max(at);
            agent.handle_timeout(self.now);
            assert!(
                agent.poll_timeout().is_none_or(|it| self.now < it),
                "a deadline is in the past"
            );
        } else if let Some((_, step)) = self.queue.pop_first() {
            self.now = next;
            self.take(step);
        }
        while let Some(output) = self.agent.as_mut().and_then(LocalServices::poll_output) {
            self.soon(Step::Execute(output));
        }
    }

    fn take(&mut self, step: Step) {
        let now = self.now;
        match step {
            Step::Operate(n, operation) => {
                self.engine.apply(now, n, operation, &mut self.rng);
                for event in std::mem::take(&mut self.engine.events) {
                    if self.connection.is_some() && !self.rng.chance(self.loss, 100) {
                        self.soon(Step::Deliver(Report::Event(event)));
                    }
                }
            }
            Step::Switch(part, is_up) => self.switch(part, is_up),
            Step::Execute(Output::Engine(request)) => self.ask_engine(request),
            Step::Execute(output) => self.execute(output),
            Step::Deliver(report) => {
                if let Report::Event(event) = &report {
                    self.oracle.on_event(&self.engine, event);
                }
                self.agent.as_mut().expect("a crash ends its steps").on_engine(now, report);
            }
            Step::Check => {
                if !self.is_engine_up || !self.has_servers || self.agent.is_none() {
                    self.oracle.on_fault(now);
                }
                self.oracle.check_prompt(now, &self.engine, &rows(&self.store));
                self.after(Duration::from_millis(500), Step::Check);
            }
        }
    }

    fn switch(&mut self, part: Part, is_up: bool) {
        self.oracle.on_fault(self.now);
        match part {
            Part::Engine => {
                self.is_engine_up = is_up;
                if is_up {
                    for n in self.engine.restore() {
                        self.after(NEXT_PROBE, Step::Operate(n, Operation::Probe));
                    }
                }
                if let Some(connection) = self.connection.take_if(|_| !is_up) {
                    self.soon(Step::Deliver(Report::Lost { connection, reason: "restart".into() }));
                }
            }
            Part::Agent if is_up => {
                let containers =
                    container::Config { keep_failed: KEEP_FAILED, ..Default::default() };
                let config = Config {
                    containers: Some(containers),
                    sync_retry: Duration::from_secs(1),
                    ..Config::new(NODE, NodeId(Uuid(1)), "10.0.0.1")
                };
                let files = self.files.clone().into_iter();
                let files =
                    files.map(|(name, bytes)| PersistedFile { name, bytes, age: Duration::ZERO });
                let agent =
                    self.agent.insert(LocalServices::new(config, self.rng.draw(), self.now));
                agent.restore(self.now, files.collect(), Vec::new(), Vec::new());
                let saved = self.files.keys().filter(|it| it.starts_with("services/")).count();
                self.oracle.check_restart(saved, agent.services().count());
            }
            Part::Agent => {
                if self.queue.values().any(|it| matches!(it, Step::Execute(Output::Save { .. }))) {
                    self.oracle.on_lost_files();
                }
                self.oracle.on_crash();
                (self.agent, self.connection) = (None, None);
                self.queue.retain(|_, it| !matches!(it, Step::Execute(_) | Step::Deliver(_)));
            }
            Part::Servers => self.has_servers = is_up,
        }
    }

    /// The answer has the state of now, and arrives later.
    fn ask_engine(&mut self, request: Request) {
        let fails = !self.is_engine_up
            || self.now < Instant::START + BUSY && self.rng.chance(self.loss, 200);
        let answered = if fails { Err("failed".to_owned()) } else { Ok(()) };
        let report = match request {
            Request::Connect { connection } => {
                self.connection = (!fails).then_some(connection);
                answered.map_or_else(
                    |reason| Report::Lost { connection, reason },
                    |()| Report::Connected { connection, is_podman: false },
                )
            }
            Request::List => Report::Listed(answered.map(|()| self.engine.list())),
            Request::ListStopping => unreachable!("the model is one of Docker"),
            Request::Inspect { id } => {
                Report::Inspected { result: answered.map(|()| self.engine.inspect(&id)), id }
            }
        };
        // A subscription reports its start before its end.
        let delay = if matches!(report, Report::Connected { .. }) {
            Duration::ZERO
        } else {
            self.rng.up_to(self.delay_max)
        };
        self.after(delay, Step::Deliver(report));
    }

    fn execute(&mut self, output: Output) {
        let (now, agent) = (self.now, self.agent.as_mut().expect("a crash ends its steps"));
        match output {
            Output::Save { seq, writes } => {
                for (path, bytes) in writes {
                    _ = match bytes {
                        Some(bytes) => self.files.insert(path, bytes),
                        None => self.files.remove(&path),
                    };
                }
                agent.saved(now, seq);
            }
            Output::Sync { id, .. } | Output::ReadCatalog { id } if !self.has_servers => {
                agent.synced(now, id, Err(SyncFailed));
            }
            Output::Sync { id, commands } => {
                let index = Index(self.store.view().index().0 + 1);
                agent.synced(now, id, Ok(self.store.apply(index, &commands.into()).outcomes));
                self.oracle.check_change(now, &self.engine, &rows(&self.store));
            }
            Output::ReadCatalog { id } => agent.catalog_read(now, id, &rows(&self.store)),
            Output::Event(_) => {}
            Output::RunCheck { .. } | Output::StopCheck { .. } | Output::Engine(_) => {
                unreachable!("{output:?}")
            }
        }
    }
}

fn rows(store: &Store) -> CatalogRows {
    let reader = store.view().all();
    let found = reader.node_services(NODE).1;
    CatalogRows {
        node: found.as_ref().map(|it| it.node.clone()),
        services: found.into_iter().flat_map(|it| it.services).cloned().collect(),
        checks: reader.node_checks(NODE).1.into_iter().cloned().collect(),
    }
}

const NODE: &str = "n1";

/// Operations and faults begin within this time.
const BUSY: Duration = Duration::from_secs(60);

/// The time from a restart of the engine to its first probes. The oracle waits longer after each fault.
const NEXT_PROBE: Duration = Duration::from_secs(5);

const KEEP_FAILED: Duration = Duration::from_secs(5);

/// After the last fault, there is time for a list, and for the end of a crash.
const END: Instant = Instant::from_start(Duration::from_secs(125));
