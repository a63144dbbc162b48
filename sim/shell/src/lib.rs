//! A model of the shell around one agent: its loop, its disk, and the requests that it serves.
//!
//! The simulation of accidents and the tests of agents run their agents in a [`Shell`]. Each of them adds a network, and
//! decides when the work of a disk ends. Level A shares the [`Disk`].
//!
//! ```text
//!   wake, handle, serve, submit ──> [ Shell: Agent, exchanges ] ──poll──> Effect
//!                                                 │
//!                                                Disk
//! ```
//!
//! These types may change in any release.

#![forbid(unsafe_code)]

mod disk;
pub mod exchange;
mod requests;
mod time;

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_base::rng::Rng;
use tribune_base::time::{Duration, Instant, WallTime};
use tribune_core::background::recovery;
use tribune_core::rpc::{self, CallId, IncomingId, RpcError};
use tribune_core::start::Start;
use tribune_core::{
    Agent, Config, Event, Input, Output, PoolKind, RenderJob, Rendered, Reply, RequestId,
    ServerMessage, Uncached,
};
use tribune_state::Store;

pub use self::disk::Disk;
use self::requests::Pending;
pub use self::time::SimTime;

/// A running agent. `T` names the clients of its requests. After each input, drain [`poll`](Self::poll).
#[derive(Debug)]
pub struct Shell<T> {
    /// The agent.
    pub agent: Box<Agent>,
    /// The time of the start, and what the agent's clock showed then.
    started: (SimTime, Instant),
    /// The time of the current round.
    time: SimTime,
    /// The requests that the agent has not replied to.
    requests: BTreeMap<RequestId, Pending<T>>,
    last_request: u64,
    /// For the ids of new rows.
    rng: Rng,
    effects: VecDeque<Effect<T>>,
}

/// What a shell needs of its machine and its network.
#[derive(Debug)]
#[allow(missing_docs, reason = "the variants with fields are those of `Output`")]
pub enum Effect<T> {
    Packet {
        pool: PoolKind,
        to: SocketAddr,
        bytes: Bytes,
    },
    Send {
        to: Arc<str>,
        message: ServerMessage,
    },
    Call {
        to: Arc<str>,
        id: CallId,
        wait: Duration,
        call: rpc::Call,
    },
    CancelCall {
        to: Arc<str>,
        id: CallId,
    },
    Respond {
        to: IncomingId,
        result: Result<rpc::Reply, RpcError>,
    },
    /// The request of this client has ended.
    Finished(T, Result<Reply, Error>),
    /// The log has a new batch. Flush the disk, and report [`Input::Persisted`].
    Logged,
    /// The disk has finished other work. Pass this result to [`Shell::handle`].
    Completed(Input),
    Event(Event),
    Stop,
    /// The output is for a part that this model lacks: checks, probes of names, keyring files or a container engine.
    Unmodelled(Output),
}

impl<T> Shell<T> {
    /// Starts an agent from what is durable on a disk.
    ///
    /// # Panics
    ///
    /// If the disk has an invalid `peers.json`.
    pub fn start(time: SimTime, config: Config, disk: &mut Disk, start: Start<'_>) -> Self {
        // A copy of a disk lacks what its original had not flushed.
        disk.crash(0);
        disk.open();
        let mut restored = disk.restored(time);
        restored.recover = disk.peers.as_ref().map(|it| {
            recovery::configuration(it, &restored.raft, config.id).expect("peers.json is valid")
        });
        Self {
            started: (time, start.now),
            time,
            requests: BTreeMap::new(),
            last_request: 0,
            rng: Rng::stream(start.seed, "shell"),
            effects: VecDeque::new(),
            agent: Box::new(Agent::start(config, restored, start).agent),
        }
    }

    /// What the agent's clock shows at this time.
    pub fn clock(&self, time: SimTime) -> Instant {
        self.started.1 + time.since(self.started.0)
    }

    fn now(&self) -> Instant {
        self.clock(self.time)
    }

    /// Begins a round of the loop: reports the time, and handles the timeouts that are due.
    pub fn wake(&mut self, time: SimTime, wall: WallTime) {
        self.time = time;
        let now = self.now();
        self.agent.handle(now, Input::WallClock(wall));
        if self.agent.poll_timeout() <= now {
            self.agent.handle_timeout(now);
        }
    }

    /// Passes an input to the agent. A forwarded request ends with its call or its connection.
    pub fn handle(&mut self, input: Input) {
        if let Input::ConnectionClosed { connection } = input {
            self.cancel_forwarded(|it| it.connection == connection);
        }
        if let Input::CallCancelled(call) = input
            && self.cancel_forwarded(|it| it == call)
        {
            return;
        }
        self.agent.handle(self.now(), input);
    }

    /// Executes the outputs and the jobs of the agent, until one has an effect.
    ///
    /// # Panics
    ///
    /// If the agent breaks its contract, or saves a cache.
    pub fn poll(&mut self, disk: &mut Disk) -> Option<Effect<T>> {
        while self.effects.is_empty() {
            let output = self.agent.poll_output()?;
            self.execute(output, disk);
        }
        self.effects.pop_front()
    }

    fn execute(&mut self, output: Output, disk: &mut Disk) {
        let effect = match output {
            Output::Packet { pool, to, bytes } => Effect::Packet { pool, to, bytes },
            Output::Send { to, message } => Effect::Send { to, message },
            Output::Call { to, id, wait, call } => Effect::Call { to, id, wait, call },
            Output::CancelCall { to, id, .. } => Effect::CancelCall { to, id },
            Output::Respond { to, result } => Effect::Respond { to, result },
            Output::Reply { id, result } => return self.on_reply(id, result),
            Output::Render(job) => return self.render(job),
            Output::Event(event) => {
                if event == Event::LogRepaired {
                    disk.on_repaired();
                }
                Effect::Event(event)
            }
            Output::Stop { .. } => Effect::Stop,
            Output::Hash(job) => return self.agent.handle(self.now(), Input::Hashed(job.run())),
            Output::SaveCache(_) => panic!("this model saves no cache"),
            Output::Persist(batch) => {
                disk.submit(batch);
                Effect::Logged
            }
            Output::ForgetLog { through } => {
                assert!(through < disk.covered(), "a restart needs the last entry of the snapshot");
                return disk.forget(through);
            }
            Output::Recovered => return disk.peers = None,
            Output::Save { seq, writes } => {
                disk.save_files(self.time, writes);
                Effect::Completed(Input::Saved(seq))
            }
            Output::SaveSnapshot { meta, snapshot } => {
                let bytes = Bytes::from(snapshot.to_chunks().concat());
                let len = bytes.len() as u64;
                disk.save(meta.clone(), bytes);
                Effect::Completed(Input::SnapshotSaved { meta, len })
            }
            Output::ReadSnapshot { to, last, offset, len } => {
                let piece = disk.read(last, offset, len);
                Effect::Completed(Input::SnapshotRead { to, last, offset, piece })
            }
            Output::WriteSnapshot { last, offset, data } => {
                assert!(disk.write(offset, &data), "a snapshot has a gap");
                Effect::Completed(Input::SnapshotWritten { last, end: offset + data.len() as u64 })
            }
            Output::InstallSnapshot(meta) if std::mem::take(&mut disk.damages_snapshot) => {
                Effect::Completed(Input::SnapshotDamaged { last: meta.last })
            }
            Output::InstallSnapshot(meta) => {
                let last = meta.last;
                let store = Store::restore([disk.install(meta)]).expect("the snapshot is whole");
                Effect::Completed(Input::SnapshotInstalled { last, store: Box::new(store) })
            }
            Output::Probe { .. }
            | Output::Keyring { .. }
            | Output::RunCheck { .. }
            | Output::StopCheck { .. }
            | Output::Engine(_) => Effect::Unmodelled(output),
        };
        self.effects.push_back(effect);
    }

    fn render(&mut self, job: RenderJob) {
        match job.run(&self.agent.view(), self.now(), &Uncached) {
            Rendered::Answer(answer) => {
                let response = Response::from(answer);
                self.handle(Input::Rendered(job.ids.clone()));
                for id in job.ids {
                    self.on_reply(id, Ok(response.clone().into()));
                }
            }
            Rendered::Unchanged(index) => self.handle(Input::Unchanged { ids: job.ids, index }),
        }
    }
}
