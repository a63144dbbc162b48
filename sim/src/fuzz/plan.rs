//! Reads any bytes as a plan.
//!
//! The first four bytes choose the cluster. Each further four are an event: its kind, an agent, and two bytes of details.
//! So a small change of the input is a small change of the run.

use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_state::kv_history::Rule;

use crate::plan::{
    BEGIN, Change, Direction, Errand, Fault, Item, Knobs, Mode, Plan, Setup, Target, draw_history,
    draw_raft, millis,
};
use crate::time::SimTime;
use crate::workload::{self, Op, Script, SessionOptions};
use crate::world::{LinkFault, MessageFault};

/// Returns the plan of an input, and what happens to single messages.
pub(super) fn decode(input: &[u8]) -> (Plan, Vec<LinkFault>) {
    let mut words = input.as_chunks::<4>().0.iter().copied();
    let mut decoder = Decoder::new(words.next().unwrap_or_default());
    for event in words.take(EVENTS_MAX) {
        decoder.add(event);
    }
    let Decoder { mut plan, link_faults, now, .. } = decoder;
    plan.heal_at = now + Duration::from_millis(500);
    // A server that has lost a change of the group may wait for servers that are gone.
    if plan.has(|it| matches!(it, Fault::Change { .. })) {
        plan.items.retain(|it| !matches!(it.what, Fault::Damage { .. }));
    }
    (plan, link_faults)
}

struct Decoder {
    plan: Plan,
    link_faults: Vec<LinkFault>,
    /// The time of the next event.
    now: SimTime,
    /// The time of the last request of each client.
    requested: [SimTime; CLIENTS],
}

impl Decoder {
    fn new([shape, seed @ ..]: [u8; 4]) -> Self {
        let seed = u64::from(u32::from_le_bytes([seed[0], seed[1], seed[2], 0]));
        let rng = &mut Rng::new(seed);
        let (servers, agents) =
            [(3, 0), (3, 1), (3, 2), (5, 0), (5, 1), (1, 1)][usize::from(shape % 6)];
        let mode = [Mode::Open, Mode::Open, Mode::Tokens, Mode::Secure][usize::from(shape / 6 % 4)];
        let mut knobs = Knobs {
            raft: draw_raft(rng),
            latency_max: millis(rng, &[1, 20]),
            disk_max: millis(rng, &[1, 30, 200]),
            fifo: rng.chance(1, 2),
            history: draw_history(rng),
            reconnect: Duration::from_secs(5),
            sync: (Duration::from_secs(5), Duration::from_secs(1)),
            // The oracles allow for messages that are this late.
            duplicate_delay_max: duration(u8::MAX),
            ..Knobs::calm(servers)
        };
        if rng.chance(1, 3) {
            knobs.raft = knobs.raft.with_fast_failover();
        }
        let has_users = mode != Mode::Open;
        if has_users {
            // With any history, each entry names its client, from which the oracles know its request.
            let age_max = Duration::from_secs(60);
            knobs.history.get_or_insert_with(|| Rule {
                prefix: "unused/".into(),
                versions_max: 1,
                age_max,
            });
        }
        let script =
            |_| Script { ops: Vec::new(), session: SessionOptions::draw(rng, agents != 0) };
        let plan = Plan {
            setup: Setup { mode, has_users, ..Setup::default() },
            scripts: (0..CLIENTS).map(script).collect(),
            knobs,
            ..Plan::calm_with(seed, servers, agents, Duration::ZERO)
        };
        Self { plan, link_faults: Vec::new(), now: START, requested: [SimTime(0); CLIENTS] }
    }

    fn add(&mut self, [kind, agent, first, second]: [u8; 4]) {
        self.now = self.now + Duration::from_millis(1);
        let host = usize::from(agent / 2) % self.plan.hosts();
        // Half of all events are for the leader.
        let target = if agent % 2 == 0 {
            Target::Leader(host % self.plan.servers)
        } else {
            Target::Host(host)
        };
        match kind {
            0..48 => self.now = END.min(self.now + duration(first) / 4).max(self.now),
            48..160 => {
                self.add_request(
                    kind,
                    target,
                    Rng::new(u16::from_le_bytes([first, second]).into()),
                );
            }
            160..184 => self.add_link_fault(kind, host, first, second),
            _ => {
                let fault = self.fault(kind - 184, target, duration(first), second);
                self.plan.items.extend(fault.map(|what| Item { at: self.now, what }));
            }
        }
    }

    fn add_request(&mut self, kind: u8, target: Target, mut details: Rng) {
        let (client, family) = (usize::from(kind) % CLIENTS, usize::from(kind) / CLIENTS);
        let script = &mut self.plan.scripts[client];
        let actions =
            workload::draw_any(&mut details, family, script.session, self.plan.agents != 0);
        let server = match target {
            Target::Host(host) => Some(host as u32),
            Target::Leader(_) => None,
        };
        let mut gap = self.now.since(std::mem::replace(&mut self.requested[client], self.now));
        for action in actions {
            script.ops.push(Op { serial: script.ops.len() as u32, gap, server, action });
            gap = details.up_to(Duration::from_millis(200));
        }
    }

    fn add_link_fault(&mut self, kind: u8, from: usize, receiver: u8, detail: u8) {
        let effect = match kind % 4 {
            0 => MessageFault::Lose,
            1 => MessageFault::Delay(duration(detail)),
            2 => MessageFault::Repeat(duration(detail)),
            _ => MessageFault::Damage(detail),
        };
        self.plan.knobs.duplicate |=
            u64::from(matches!(effect, MessageFault::Delay(_) | MessageFault::Repeat(_)));
        let (to, count) = (usize::from(receiver) % self.plan.hosts(), 1 + receiver / 32);
        self.link_faults.push(LinkFault { at: self.now, from, to, count, effect });
    }

    /// `None`: this cluster cannot have such a fault.
    fn fault(&self, kind: u8, target: Target, length: Duration, detail: u8) -> Option<Fault> {
        let Plan { servers, setup, .. } = self.plan;
        let (Target::Host(host) | Target::Leader(host)) = target;
        let (other, down) = (usize::from(detail) % servers, length);
        let is_server = host < servers;
        let direction = [Direction::Both, Direction::From, Direction::To][usize::from(detail % 3)];
        let change = [Change::AddVoter, Change::Promote, Change::Demote, Change::Remove]
            [usize::from(detail / 64)];
        Some(match kind / 2 {
            0..6 => Fault::Crash { target, down },
            6..10 => Fault::Isolate { target, direction, length },
            10..13 => Fault::Split { side: detail.into(), length },
            13 => Fault::Bridge { middle: other, length },
            14 | 15 if is_server && host != other => Fault::Clog { from: host, to: other, length },
            16 => Fault::Pause { target, length },
            17 => Fault::Freeze { target, length },
            18 | 19 if is_server => Fault::Stall { target, length },
            20 if is_server => Fault::Full { target, length },
            21 if is_server => Fault::Damage { target, down },
            22 if 1 < servers => Fault::Transfer { to: (detail < 128).then_some(other) },
            23 | 24 if 1 < servers => Fault::Change { change, server: other },
            25 => Fault::Stop { target, down },
            26 if is_server => Fault::Leave { target, down },
            27 if is_server && 3 <= servers => Fault::Wipe { target, keeps_id: detail < 128, down },
            28 => Fault::Restore { host, age: usize::from(detail % 16), is_damaged: 240 <= detail },
            29 if is_server && 3 <= servers => {
                Fault::Recover { survivors: [target, Target::Host(other)], down }
            }
            30 if detail < 128 => Fault::Move { down },
            30 if 1 < servers => Fault::Rotate { servers: detail.into(), down },
            31..34 if setup.has_users => Fault::Errand(Errand::Request),
            34 if setup.has_certificates() => Fault::Errand(Errand::Attack),
            35 if setup.mode == Mode::Secure && detail < 128 => {
                Fault::Errand(Errand::RotateClusterKey)
            }
            35 if setup.mode == Mode::Secure => Fault::Errand(Errand::ReplaceGossipKey),
            _ => return None,
        })
    }
}

/// From a millisecond to about eight seconds, in ever longer steps.
fn duration(byte: u8) -> Duration {
    Duration::from_millis(1 + u64::from(byte).pow(2) / 8)
}

const CLIENTS: usize = 4;

/// The time of the first event. Most clusters have a leader by then.
const START: SimTime = SimTime(2 * BEGIN.0);

/// No event waits beyond this time, so that a run stays short.
const END: SimTime = SimTime(30_000_000_000);

const EVENTS_MAX: usize = 400;
