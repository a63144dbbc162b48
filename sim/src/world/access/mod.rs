//! Runs with access control. They are short and dense: clients change tokens, policies and roles while others
//! use them, an adversary makes calls, and servers fail.
//!
//! | module | content |
//! | --- | --- |
//! | `setup` | the hosts, faults, settings and first rows of a seed |
//! | `request`, `workload` | the requests of clients, and how they are drawn |
//! | `rules` | a naive model: the right response to a request in a state |
//! | `responses` | AC-1, AC-3, AC-4, AC-9, AC-10, DN-1 and VW-3 |
//! | `entries` | AC-2, AC-7, AC-8, and the expiry of tokens |
//! | `secrets` | AC-5, and local tokens in messages |
//! | `replication` | KR-1 and KR-2 |
//! | `adversary` | AC-6 |
//! | `security` | longer runs without clients, in which certificates and keys change |

mod adversary;
mod entries;
mod replication;
mod request;
mod responses;
mod rules;
mod secrets;
mod security;
mod setup;
mod workload;

use std::collections::BTreeMap;
use std::ops::Range;

use tribune_api::acl::Mode;
use tribune_api::http::Response;
use tribune_base::id::Index;
use tribune_base::time::Duration;
use tribune_core::{Call, rpc};
use tribune_state::Snapshot;

use self::entries::Log;
use self::request::{Action, Request, Token};
use self::setup::{BEGIN, END, Setup};
use super::host::Sender;
use super::{Event, Subject, World};
use crate::choice::SeededChoice;
use crate::oracle::{Report, Violation};
use crate::swarm::each_seed;
use crate::time::SimTime;
use crate::trace::{Line, Place};

/// An invariant, and one kind of case to which it applies.
pub type Check = (&'static str, &'static str);

/// The result of one or more runs.
#[derive(Debug, Default)]
pub struct Summary {
    /// The number of runs.
    pub seeds: u64,
    /// The first violation of each seed that has one.
    pub failures: BTreeMap<u64, Violation>,
    /// How often each check was made.
    pub counts: BTreeMap<Check, u64>,
    /// A hash of the traces.
    pub hash: u64,
    /// The lines of the trace, if they were kept.
    pub lines: Vec<Line>,
}

/// Runs a seed. `keep` says whether to keep the lines of the trace.
pub fn run(seed: u64, keep: bool) -> Summary {
    run_kind(seed, keep, false)
}

/// Runs a seed of a secure cluster, whose agents join with tokens, renew their certificates and rotate their keys.
pub fn run_secure(seed: u64, keep: bool) -> Summary {
    run_kind(seed, keep, true)
}

fn run_kind(seed: u64, keep: bool, is_secure: bool) -> Summary {
    let mut choice = SeededChoice::about(seed, &[Subject::Access as u64]);
    let draw = if is_secure { Setup::draw_secure } else { Setup::draw };
    let (setup, plan) = draw(seed, &mut choice);
    let mut world = World::new(&plan, keep);
    world.access = Some(Box::new(Run {
        setup,
        checks: Checks::default(),
        choice,
        logs: Default::default(),
        requests: Vec::new(),
        homes: vec![None; Token::FIRST_COUNT],
        attacks: Vec::new(),
        replicated: Index(0),
        is_copied: false,
        is_over: false,
        secure: is_secure.then(Default::default),
    }));
    world.report_panic(if is_secure { World::run_secure } else { World::run_with_access });
    let Checks { report, counts } = std::mem::take(&mut world.access().checks);
    let violation = report.first.or(world.oracle.report.first);
    let failures = violation.map(|it| (seed, it)).into_iter().collect();
    Summary {
        seeds: 1,
        failures,
        counts,
        hash: world.trace.hash(),
        lines: world.trace.lines().to_vec(),
    }
}

/// Runs many seeds, unless too many fail. Calls `progress` with the number of completed ones.
pub fn swarm(seeds: Range<u64>, threads: usize, progress: impl Fn(u64)) -> Summary {
    swarm_of(run, seeds, threads, progress)
}

/// Like [`swarm`], with [`run`] or [`run_secure`].
pub fn swarm_of(
    run: fn(u64, bool) -> Summary,
    seeds: Range<u64>,
    threads: usize,
    progress: impl Fn(u64),
) -> Summary {
    let mut all = Summary::default();
    let take = |_, one: Summary| {
        all.seeds += 1;
        all.hash ^= one.hash;
        all.failures.extend(one.failures);
        one.counts
            .into_iter()
            .for_each(|(check, count)| *all.counts.entry(check).or_default() += count);
        progress(all.seeds);
        FAILURES_MAX <= all.failures.len()
    };
    each_seed((seeds.start, seeds.end - seeds.start), threads, |it| run(it, false), take);
    all
}

/// The clients and the oracles of a run.
pub(super) struct Run {
    pub(super) setup: Setup,
    pub(super) checks: Checks,
    choice: SeededChoice,
    /// By datacenter.
    logs: [Log; 2],
    /// All requests so far, by their serial numbers.
    requests: Vec<Request>,
    /// By token: the datacenter of a local one.
    homes: Vec<Option<usize>>,
    attacks: Vec<adversary::Attack>,
    /// The oldest state of the primary datacenter that the last replicated keys may be from.
    replicated: Index,
    /// Whether the secondary datacenter has got all global rows after the last request.
    is_copied: bool,
    is_over: bool,
    secure: Option<security::Secure>,
}

/// The first violation, and the number of checks.
#[derive(Default)]
pub(super) struct Checks {
    pub(super) report: Report,
    counts: BTreeMap<Check, u64>,
}

impl Checks {
    fn require(&mut self, holds: bool, check: Check, text: impl FnOnce() -> String) {
        *self.counts.entry(check).or_default() += 1;
        self.report.require(holds, check.0, || format!("{}: {}", check.1, text()));
    }
}

/// An event of such a run.
#[derive(Clone, Copy, Debug)]
pub(super) enum AccessEvent {
    /// A client makes a request, with this token or with any.
    Request(Option<Token>),
    /// The adversary makes a call.
    Attack,
    /// A server changes between the enforcing and the permissive mode.
    SwitchMode,
    /// The leader of the primary datacenter crashes, and starts again.
    CrashLeader,
    /// The oracles check their time limits.
    Tick,
    /// The job with this number is due, in a secure cluster.
    Job(usize),
}

impl Run {
    const fn now(&self) -> SimTime {
        self.checks.report.now
    }

    /// Whether there was no fault so far.
    fn is_calm(&self) -> bool {
        self.now() < self.setup.calm_until
    }

    /// The indexes of the newest states of the datacenters.
    fn indexes(&self) -> [Index; 2] {
        [0, 1].map(|it| self.newest(it).index())
    }

    fn newest(&self, datacenter: usize) -> &Snapshot {
        &self.logs[datacenter].truth.last().state
    }
}

impl World {
    pub(super) fn access(&mut self) -> &mut Run {
        self.access.as_mut().expect("the run has access control")
    }

    fn prepare_disks(&mut self) {
        let run = self.access.as_mut().expect("the run has access control");
        for (n, disk) in run.setup.first_disks(&mut run.choice).into_iter().enumerate() {
            (self.disks[n], self.hosts[n].datacenter) = (disk, run.setup.datacenter(n));
        }
    }

    fn run_with_access(&mut self) {
        self.prepare_disks();
        let run = self.access.as_mut().expect("the run has access control");
        let switches = if run.setup.switches_modes { 8 } else { 0 };
        for (count, event) in [
            (40, AccessEvent::Request(None)),
            (8, AccessEvent::Attack),
            (switches, AccessEvent::SwitchMode),
        ] {
            for _ in 0..count {
                self.heap.push(BEGIN + run.choice.up_to(END.since(BEGIN)), Event::Access(event));
            }
        }
        self.heap.push(BEGIN, Event::Access(AccessEvent::Tick));
        self.run_until_over();
    }

    fn run_until_over(&mut self) {
        self.begin();
        while self.oracle.report.first.is_none()
            && self.access().checks.report.first.is_none()
            && !self.access().is_over
        {
            self.advance();
        }
    }

    pub(super) fn on_access_event(&mut self, event: AccessEvent) {
        match event {
            AccessEvent::Request(token) => {
                for request in self.access().draw_requests(token) {
                    self.send_access_request(request);
                }
            }
            AccessEvent::Job(serial) => self.run_job(serial),
            AccessEvent::Attack => self.attack(),
            AccessEvent::SwitchMode => self.switch_mode(),
            AccessEvent::CrashLeader => {
                let leads = |n: &usize| self.hosts[*n].agent().is_some_and(|it| it.version().leads);
                if let Some(n) = (0..setup::PRIMARY_SERVERS).find(leads) {
                    self.crash(n);
                    self.start(n);
                }
            }
            AccessEvent::Tick => {
                let run = self.access.as_mut().expect("the run has access control");
                self.hosts[..self.plan.servers]
                    .iter()
                    .enumerate()
                    .for_each(|(n, it)| run.check_parked(n, it));
                run.check_expiry();
                run.check_copy();
                run.is_over = run.is_copied && run.check_replica();
                if self.plan.heal_at <= self.now {
                    self.plan.knobs.loss = 0;
                }
                self.after(TICK, Event::Access(event));
            }
        }
    }

    fn send_access_request(&mut self, mut request: Request) {
        let (n, serial) = (request.host, self.access().requests.len());
        if !self.hosts[n].is_running() {
            return;
        }
        request.serial = serial;
        self.note(Place::Host(n), "request", serial as u64, || request.to_string());
        self.access().requests.push(request.clone());
        let sender = Sender::Access(serial);
        self.step(n, |world| {
            if let Action::Dns(service) = request.action {
                world.ask_dns(n, sender, request.question(service));
            } else {
                world.serve_with_token(n, sender, rpc::Request::Http(request.http()), None);
            }
        });
    }

    pub(super) fn on_access_response(&mut self, serial: usize, response: &Response) {
        let payload = (response.body.len() as u64) << 16 | u64::from(response.status);
        self.note(Place::World, "response", payload, || {
            format!("#{serial} {} {:?}", response.status, response.body)
        });
        self.access().on_response(serial, response);
        if response.status == 200 && self.now < END {
            for (delay, event) in self.access().draw_sequel(serial) {
                self.after(delay, Event::Access(event));
            }
        }
    }

    fn switch_mode(&mut self) {
        let servers = self.plan.servers as u64;
        let n = self.access().choice.below(servers) as usize;
        if !self.hosts[n].is_running() {
            return;
        }
        let run = self.access();
        let mode =
            if run.setup.modes[n] == Mode::Enforcing { Mode::Permissive } else { Mode::Enforcing };
        run.setup.modes[n] = mode;
        run.requests.iter_mut().for_each(|it| it.may_be_permissive = true);
        let call = Call::ReloadAcl(run.setup.settings(n).into());
        self.note(Place::Host(n), "mode", mode as u64, || format!("{mode:?}"));
        self.step(n, |world| world.hosts[n].submit(Sender::Reload, call));
    }
}

/// How often the oracles check their time limits.
const TICK: Duration = Duration::from_millis(100);

/// How long a change may take to reach client agents and the secondary datacenter, and an expiry to be committed.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// The number of failures after which no more seeds start.
const FAILURES_MAX: usize = 20;
