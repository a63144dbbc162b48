//! Users with tokens, and the oracles for their requests. Users change tokens, policies and roles while others use
//! them, and an adversary makes calls. In an open cluster, the same requests have no token.
//!
//! | module | content |
//! | --- | --- |
//! | `setup` | the settings and the first rows |
//! | `request`, `workload` | the requests of users, and how they are drawn |
//! | `rules` | a naive model: the right response to a request in a state |
//! | `responses` | AC-1, AC-3, AC-4, AC-9, AC-10, DN-1 and VW-3 |
//! | `entries` | AC-2, AC-7, AC-8, KV-2, and the expiry of tokens |
//! | `secrets` | AC-5, and local tokens in messages |
//! | `replication` | KR-1 to KR-3 |
//! | `lasting` | faults that only an operator ends: DG-1, DG-2, AC-11, AC-12, CH-7 and VW-8 |
//! | `adversary` | AC-6 |
//! | `security` | the certificates and keys of a secure cluster |

mod adversary;
mod entries;
mod lasting;
mod replication;
mod request;
mod responses;
mod rules;
mod secrets;
mod security;
mod setup;
mod workload;

use std::collections::{BTreeMap, VecDeque};

use tribune_api::acl::Mode as AclMode;
use tribune_api::http::Response;
use tribune_base::id::Index;
use tribune_base::time::{Duration, WallTime};
use tribune_core::{Call, rpc};
use tribune_state::Snapshot;

use self::entries::Log;
use self::request::{Action, Request, Token};
pub(super) use self::request::{SCRIPT_ADDRESS, user_at};
pub(super) use self::security::Secure;
use super::Check;
use super::host::{Sender, config};
use super::{Event, Operation, Subject, World};
use crate::choice::SeededChoice;
use crate::oracle::Report;
use crate::plan::{BEGIN, Errand, Fault, Mode, Plan, Setup};
use crate::time::SimTime;
use crate::trace::Place;

/// The users and their oracles.
pub(super) struct Access {
    setup: Setup,
    pub(super) checks: Checks,
    /// Whether the plan is gentle, and there was no fault so far.
    pub(super) is_calm: bool,
    /// Whether new servers have replaced the primary datacenter.
    pub(super) is_rebuilt: bool,
    /// By host.
    agents: Vec<Agent>,
    switches_modes: bool,
    /// Whether all entries of clients name them.
    has_authors: bool,
    /// Whether a leader may trust its lease although another one leads.
    drift_exceeded: bool,
    /// How long the network and the faults may hold a message back.
    held_max: Duration,
    /// How much longer than by a slow clock a time may really be.
    stretch: u32,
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
    /// The token with which the secondary datacenter replicates.
    replication_token: Token,
    /// The earliest wall clock of a primary server, at each of the last ticks.
    walls: VecDeque<WallTime>,
}

/// What users know about an agent.
struct Agent {
    name: String,
    datacenter: usize,
    is_server: bool,
    /// The mode in its configuration.
    mode: AclMode,
    /// Whether the permissive mode has taken effect at this server.
    is_permissive: bool,
}

/// The first violation, and the number of checks.
#[derive(Default)]
pub(super) struct Checks {
    pub(super) report: Report,
    pub(super) counts: BTreeMap<Check, u64>,
}

impl Checks {
    pub(super) fn count(&mut self, check: Check) {
        *self.counts.entry(check).or_default() += 1;
    }

    pub(super) fn require(&mut self, holds: bool, check: Check, text: impl FnOnce() -> String) {
        self.count(check);
        self.report.require(holds, check.0, || format!("{}: {}", check.1, text()));
    }
}

/// An event that is not in the plan.
#[derive(Clone, Copy, Debug)]
pub(super) enum AccessEvent {
    /// A user makes a request, with this token or with any.
    Request(Option<Token>),
    /// The leader of the primary datacenter crashes, and starts again.
    CrashLeader,
    /// The oracles check their time limits.
    Tick,
    /// The job with this number is due, in a secure cluster.
    Job(usize),
}

impl Access {
    pub(super) fn new(plan: &Plan) -> Self {
        let (setup, knobs) = (plan.setup, &plan.knobs);
        let agent = |n: usize| Agent {
            name: config::name(n, plan),
            datacenter: usize::from(plan.servers + plan.agents <= n),
            is_server: !(plan.servers..plan.servers + plan.agents).contains(&n),
            mode: if setup.mode == Mode::Open { AclMode::Off } else { AclMode::Enforcing },
            is_permissive: false,
        };
        let held = plan.items.iter().filter_map(|it| {
            let (Fault::Clog { length, .. }
            | Fault::Pause { length, .. }
            | Fault::Freeze { length, .. }) = it.what
            else {
                return None;
            };
            Some(length)
        });
        let latency = knobs.latency_max * if knobs.tail == 0 { 1 } else { 20 } + knobs.quantum;
        let repetition = knobs.duplicate_delay_max * u32::from(knobs.duplicate != 0);
        Self {
            setup,
            checks: Checks::default(),
            is_rebuilt: false,
            is_calm: setup.is_gentle && !plan.duplicate_name,
            agents: (0..plan.hosts()).map(agent).collect(),
            switches_modes: plan.has(|it| *it == Fault::Errand(Errand::SwitchMode)),
            has_authors: knobs.history.is_some(),
            drift_exceeded: knobs.drift_exceeded,
            held_max: held.sum::<Duration>() + latency + repetition,
            stretch: knobs.stretch(),
            choice: SeededChoice::about(plan.seed, &[Subject::Access as u64]),
            logs: Default::default(),
            requests: Vec::new(),
            homes: vec![None; Token::FIRST_COUNT],
            attacks: Vec::new(),
            replicated: Index(0),
            replication_token: Token::ROOT,
            walls: VecDeque::new(),
        }
    }

    const fn now(&self) -> SimTime {
        self.checks.report.now
    }

    fn has_tokens(&self) -> bool {
        self.setup.mode != Mode::Open
    }

    /// The indexes of the newest states of the datacenters.
    fn indexes(&self) -> [Index; 2] {
        [0, 1].map(|it| self.newest(it).index())
    }

    fn newest(&self, datacenter: usize) -> &Snapshot {
        self.logs[datacenter].state(Index(u64::MAX))
    }
}

impl World {
    pub(super) fn begin_ticks(&mut self) {
        if self.plan.setup.has_users {
            self.heap.push(BEGIN, Event::Access(AccessEvent::Tick));
        }
        if self.secure.is_some() {
            self.at(BEGIN, Self::tick);
        }
    }

    pub(super) fn run_errand(&mut self, errand: Errand) {
        // Its details stay the same if other errands are left out.
        self.access.choice = self.choice(Subject::Access, 0, self.now.0);
        match errand {
            Errand::Request => self.on_access_event(AccessEvent::Request(None)),
            Errand::Attack => self.attack(),
            Errand::SwitchMode => self.switch_mode(),
            Errand::RotateClusterKey => self.rotate_cluster_key(),
            Errand::ReplaceGossipKey => self.replace_gossip_key(),
            Errand::InviteStrangers => self.invite_strangers(),
            Errand::SendStranger => self.send_stranger(),
            Errand::EvictStranger => self.evict_stranger(),
            Errand::DeleteJoinToken => self.delete_token(),
            Errand::Age(hours) => self.age(Duration::from_hours(hours)),
            Errand::CutForGood => self.cut_for_good(),
        }
    }

    pub(super) fn on_access_event(&mut self, event: AccessEvent) {
        match event {
            AccessEvent::Job(serial) => self.run_job(serial),
            _ if self.is_healed() => {}
            AccessEvent::Request(token) => {
                for request in self.access.draw_requests(token) {
                    self.send_user_request(request);
                }
            }
            AccessEvent::CrashLeader => {
                if let Some(n) = self.leader() {
                    self.crash(n);
                    self.start(n);
                }
            }
            AccessEvent::Tick => {
                for (n, host) in self.hosts.iter().enumerate().filter(|it| it.1.is_server) {
                    self.access.check_parked(n, host);
                }
                let wall = (0..self.plan.servers).map(|it| self.wall(it)).min();
                self.access.check_expiry(wall.unwrap_or_default());
                self.access.check_copy();
                self.after(TICK, Event::Access(event));
            }
        }
    }

    /// The reading of a host's wall clock.
    fn wall(&self, n: usize) -> WallTime {
        self.hosts[n].wall(self.hosts[n].clock.local(self.now))
    }

    fn any_server(&mut self) -> usize {
        let Plan { servers, agents, setup, .. } = self.plan;
        let n = self.access.choice.below((servers + setup.secondary) as u64) as usize;
        if n < servers { n } else { n + agents }
    }

    fn send_user_request(&mut self, mut request: Request) {
        let (n, serial) = (request.host, self.access.requests.len());
        if !self.hosts[n].is_running() || self.access.is_calm && !self.hosts[n].is_settled(self.now)
        {
            return;
        }
        request.serial = serial;
        self.note(Place::Host(n), "request", serial as u64, || request.to_string());
        self.access.requests.push(request.clone());
        let sender = Sender::User(serial);
        self.step(n, |world| {
            if let Action::Dns(service) = request.action {
                world.ask_dns(n, sender, request.question(service));
            } else {
                let http = request.http(world.access.has_tokens());
                world.serve(n, sender, rpc::Request::Http(http), None);
            }
        });
    }

    pub(super) fn on_user_response(&mut self, serial: usize, response: &Response) {
        let payload = (response.body.len() as u64) << 16 | u64::from(response.status);
        self.note(Place::World, "response", payload, || {
            format!("#{serial} {} {:?}", response.status, response.body)
        });
        self.access.on_response(serial, response);
        if response.status != 200 {
            return;
        }
        let Request { host, datacenter, ref action, .. } = self.access.requests[serial];
        let is_change = matches!(action, Action::Manage(_));
        self.count_if(is_change, Operation::ChangeAccess);
        self.count_if(datacenter != self.hosts[host].datacenter, Operation::AskRemote);
        for (delay, event) in self.access.draw_sequel(serial) {
            self.after(delay, Event::Access(event));
        }
    }

    /// Changes the mode of one server. The permissive one takes all servers of the datacenter, so most changes reach them.
    fn switch_mode(&mut self) {
        let first = self.any_server();
        let Agent { datacenter, mode, .. } = self.access.agents[first];
        let mode =
            if mode == AclMode::Enforcing { AclMode::Permissive } else { AclMode::Enforcing };
        let reaches_all = mode == AclMode::Permissive && self.access.choice.below(4) != 0;
        for n in 0..self.access.agents.len() {
            let access = &mut self.access;
            let is_peer = access.agents[n].is_server && access.agents[n].datacenter == datacenter;
            if !(n == first || reaches_all && is_peer) || !self.hosts[n].is_running() {
                continue;
            }
            access.agents[n].mode = mode;
            access.requests.iter_mut().for_each(|it| it.may_be_permissive = true);
            let call = Call::ReloadAcl(access.settings(n).into());
            self.note(Place::Host(n), "mode", mode as u64, || format!("{mode:?}"));
            self.step(n, |world| world.hosts[n].submit(Sender::Reload, call));
            self.count(Operation::SwitchMode);
        }
    }

    /// Tells the oracles if a server has changed its mode in this step.
    pub(super) fn follow_mode(&mut self, n: usize) {
        if !self.access.switches_modes {
            return;
        }
        let is_permissive = self.hosts[n].view().context.acl.mode == AclMode::Permissive;
        if std::mem::replace(&mut self.access.agents[n].is_permissive, is_permissive)
            != is_permissive
        {
            self.oracles.of(n).wakeup.forget(n);
            self.oracles.of(n).on_mode_switch();
        }
    }
}

/// How often the oracles check their time limits.
const TICK: Duration = Duration::from_millis(100);

/// How long a change may take to reach client agents and the secondary datacenter, and an expiry to be committed.
const DELAY_MAX: Duration = Duration::from_secs(1);
