//! The mode of a cluster, its second datacenter, and the errands of its users and its operator.

use std::fmt;

use tribune_base::rng::Rng;
use tribune_base::time::Duration;

use super::{Direction, Fault, Item, Plan, Target, draw_times, millis, pick};
use crate::time::SimTime;

/// How a cluster is protected. Each mode has all that the previous one has.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd, clap::ValueEnum)]
pub enum Mode {
    /// No access control.
    #[default]
    Open,
    /// Access control.
    Tokens,
    /// `-secure`: agents join with tokens, renew their certificates and rotate their keys.
    Secure,
}

/// How a cluster is set up. The default is one open datacenter.
#[derive(Clone, Copy, Debug, Default)]
pub struct Setup {
    /// The mode.
    pub mode: Mode,
    /// Whether the logs begin with rows for the requests of [users](Errand::Request).
    pub has_users: bool,
    /// The number of servers in the secondary datacenter. In the numbering of agents, they come last.
    pub secondary: usize,
    /// The keys that the secondary datacenter replicates.
    pub replicated_prefix: Option<&'static str>,
    /// Whether the default policy is `allow`.
    pub allows_by_default: bool,
    /// Whether agents have tokens in place of certificates.
    pub lacks_certificates: bool,
    /// Some of the first tokens expire within seconds after this time.
    pub expiries_from: Option<SimTime>,
    /// How far the wall clocks differ at the start.
    pub offset_max: Duration,
    /// The quota of the primary datacenter in bytes, until the operator lifts it with the other faults.
    pub quota: Option<usize>,
    /// Whether half of the stale reads at client agents have `?cached` instead of `?stale`.
    pub asks_cached: bool,
    /// Whether the network and the disks are so fast that the limits of a second hold until the first fault.
    pub is_gentle: bool,
    /// Whether the lifetime of a certificate passes after the faults.
    pub passes_days: bool,
    /// The memory budget of each agent in bytes. Further clients then exhaust it. `None`: there is no limit.
    pub budget: Option<usize>,
    /// Whether client agents save their cache, and restore it after a restart.
    pub saves_cache: bool,
}

/// An action of a user, an adversary or the operator. Its details are drawn when it is due, because they depend on
/// the rows of that time.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Errand {
    /// A user sends a request, with any token or none.
    Request,
    /// An adversary with a certificate makes a call.
    Attack,
    /// A server changes between the enforcing and the permissive mode.
    SwitchMode,
    /// The operator rotates the cluster key.
    RotateClusterKey,
    /// The operator replaces the gossip key.
    ReplaceGossipKey,
    /// The operator creates a join token for machines that never start an agent.
    InviteStrangers,
    /// Such a machine asks for a certificate.
    SendStranger,
    /// The operator evicts such a machine.
    EvictStranger,
    /// The operator deletes a join token.
    DeleteJoinToken,
    /// All wall clocks jump ahead by this number of hours.
    Age(u64),
    /// The link between the last client agent and one server is cut, and never healed.
    CutForGood,
}

impl Mode {
    /// All modes.
    pub const ALL: [Self; 3] = [Self::Open, Self::Tokens, Self::Secure];

    /// Returns the mode of a seed. Any three consecutive seeds have all modes.
    pub const fn of(seed: u64) -> Self {
        Self::ALL[(seed % 3) as usize]
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(["open", "tokens", "secure"][*self as usize])
    }
}

/// Completes the setup of a plan that has its mode, and adds the errands and the faults that depend on it.
pub(super) fn draw(plan: &mut Plan) {
    let rng = &mut Rng::stream(plan.seed, "setup");
    let Setup { mode, is_gentle, .. } = plan.setup;
    let has_users = mode != Mode::Open || is_gentle || rng.chance(1, 4);
    let secondary = pick(rng, if is_gentle { &[0, 0, 1, 1, 1, 3] } else { &[0, 0, 0, 0, 1, 3] });
    let fits = has_users && plan.servers + plan.agents + secondary <= HOSTS_MAX;
    let secondary = if fits { secondary } else { 0 };
    let prefix = pick(rng, &[None, None, None, Some(""), Some("p/"), Some("p/a/")]);
    let spare = plan.heal_at.since(BEGIN + BURST);
    let is_burst = is_gentle || rng.chance(1, 2);
    let (from, length) =
        if is_burst { (BEGIN + rng.up_to(spare), BURST) } else { (BEGIN, BURST + spare) };
    // A server refuses a token by its own clock if that is a minute after the expiry. The oracles do not expect that.
    let expires = is_burst && (is_gentle || mode == Mode::Tokens && !plan.knobs.drift_exceeded);
    plan.setup = Setup {
        has_users,
        secondary,
        replicated_prefix: prefix.filter(|_| secondary != 0),
        allows_by_default: mode == Mode::Tokens && rng.chance(1, 4),
        lacks_certificates: mode == Mode::Tokens && rng.chance(1, 5),
        expiries_from: (expires && mode != Mode::Open).then_some(from),
        offset_max: millis(rng, &[0, 2_000]),
        quota: (!is_gentle && rng.chance(1, 10)).then(|| pick(rng, &[3_000, 8_000, 16_000])),
        asks_cached: rng.chance(1, 2),
        passes_days: mode == Mode::Secure && rng.chance(1, 4),
        ..plan.setup
    };
    let switches = if mode != Mode::Open && rng.chance(1, 6) { 8 } else { 0 };
    let attacks = if plan.setup.has_certificates() { 8 } else { 0 };
    if has_users {
        let errands =
            [(40, Errand::Request), (attacks, Errand::Attack), (switches, Errand::SwitchMode)];
        add(plan, rng, (from, length), &errands);
    }
    if mode == Mode::Secure {
        draw_operator(plan, rng);
    }
    draw_steps(plan, rng);
    draw_secondary(plan, rng);
    draw_overload(plan);
    draw_saved_cache(plan);
}

/// Lets the client agents of some plans save their cache. A wall clock that is set cannot tell its age.
fn draw_saved_cache(plan: &mut Plan) {
    let sets_clocks = |it: &Fault| matches!(it, Fault::Step { .. } | Fault::Errand(Errand::Age(_)));
    plan.setup.saves_cache =
        Rng::stream(plan.seed, "saved cache").chance(1, 3) && !plan.has(sets_clocks);
}

/// Gives some plans with client agents a small memory budget, and most of these an outage of all servers.
fn draw_overload(plan: &mut Plan) {
    let rng = &mut Rng::stream(plan.seed, "overload");
    if plan.setup.is_gentle || plan.agents == 0 || !rng.chance(1, 5) {
        return;
    }
    plan.setup.budget = Some(pick(rng, &[64 << 10, 256 << 10, 1 << 20]));
    if rng.chance(2, 3) {
        let length = plan.heal_at.since(BEGIN);
        let (at, down) =
            (BEGIN + length / 3 + rng.up_to(length / 3), millis(rng, &[2_000, 10_000]));
        for server in 0..plan.servers {
            plan.items.push(Item { at, what: Fault::Crash { target: Target::Host(server), down } });
        }
    }
}

impl Setup {
    /// Whether each agent proves its name and its role to the others.
    pub fn has_certificates(&self) -> bool {
        self.mode != Mode::Open && !self.lacks_certificates
    }
}

/// Adds each errand a number of times, within a period.
fn add(
    plan: &mut Plan,
    rng: &mut Rng,
    (from, length): (SimTime, Duration),
    errands: &[(usize, Errand)],
) {
    for errand in errands.iter().flat_map(|(count, it)| std::iter::repeat_n(*it, *count)) {
        plan.items.push(Item { at: from + rng.up_to(length), what: Fault::Errand(errand) });
    }
}

fn draw_operator(plan: &mut Plan, rng: &mut Rng) {
    let rotations = pick(rng, &[0, 0, 1, 1, 3]);
    // A rotation does not wait for a node whose certificate has expired, which then needs a new token.
    let hours = if rotations == 0 { pick(rng, &[24, 40, 100]) } else { 24 };
    let ages = if plan.setup.expiries_from.is_some() { 0 } else { pick(rng, &[0, 1, 2]) };
    let cuts = usize::from(plan.agents != 0 && 1 < plan.servers && rng.chance(1, 4));
    let errands = [
        (rotations, Errand::RotateClusterKey),
        (ages, Errand::Age(hours)),
        (pick(rng, &[0, 1]), Errand::ReplaceGossipKey),
        (3, Errand::InviteStrangers),
        (1, Errand::DeleteJoinToken),
        (1, Errand::EvictStranger),
        (10, Errand::SendStranger),
        (cuts, Errand::CutForGood),
    ];
    add(plan, rng, (BEGIN, plan.heal_at.since(BEGIN)), &errands);
}

/// Draws when wall clocks are set: all at once, or one at a time.
fn draw_steps(plan: &mut Plan, rng: &mut Rng) {
    const HOUR: i64 = 3_600_000;
    if !rng.chance(1, if plan.setup.expiries_from.is_some() { 2 } else { 4 }) {
        return;
    }
    let steps: &[i64] = match plan.setup.mode {
        _ if plan.setup.expiries_from.is_some() => &[0, -1_500, 1_500, -HOUR, 30_000],
        Mode::Secure => &[0, 0, -HOUR / 3, HOUR / 3, -5 * HOUR, 5 * HOUR],
        Mode::Open | Mode::Tokens => &[0, 0, -1_000, 1_000, -24 * HOUR, 24 * HOUR],
    };
    let (gap, hosts) = (millis(rng, &[500, 1_500, 5_000]), plan.hosts());
    for at in draw_times(rng, gap, plan.heal_at) {
        let (one, ahead_ms) = (rng.below(hosts as u64) as usize, pick(rng, steps));
        let set = if rng.chance(1, 3) { 0..hosts } else { one..one + 1 };
        plan.items.extend(set.map(|host| Item { at, what: Fault::Step { host, ahead_ms } }));
    }
}

/// Draws the faults of the secondary datacenter, and of the link to it.
fn draw_secondary(plan: &mut Plan, rng: &mut Rng) {
    let (count, first) = (plan.setup.secondary, plan.servers + plan.agents);
    if count == 0 || rng.chance(1, 2) {
        return;
    }
    let gap = millis(rng, &[1_000, 5_000]);
    for at in draw_times(rng, gap, plan.heal_at) {
        let target = Target::Host(first + rng.below(count as u64) as usize);
        let length = rng.up_to(gap * 2);
        let faults = [
            Fault::Split { side: u64::MAX << first, length },
            Fault::Isolate { target, direction: Direction::Both, length },
            Fault::Crash { target, down: length },
            Fault::Stop { target, down: length },
            Fault::Pause { target, length },
            Fault::Stall { target, length },
        ];
        plan.items.push(Item { at, what: pick(rng, &faults) });
    }
}

/// The time before which there is no errand.
pub(crate) const BEGIN: SimTime = SimTime(1_000_000_000);

/// The time into which half of all plans press the requests of users, so that they meet each other.
const BURST: Duration = Duration::from_secs(2);

/// A fault has one bit for each link, of 128.
const HOSTS_MAX: usize = 11;
