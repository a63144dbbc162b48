//! Random faults of a cluster in turmoil: crashes, partitions and slow links.

use std::collections::BTreeSet;
use std::fmt;

use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use turmoil::Sim;

use super::host::Host;

/// A kind of fault. All kinds in a scenario are equally likely.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Kind {
    /// A minority of the servers or all of them lose power, and start again.
    Crash,
    /// The servers are split into two groups that cannot reach each other.
    Split,
    /// One server can receive but not send, or send but not receive.
    OneWay,
    /// Two groups cannot reach each other, but one server can reach both.
    Bridge,
    /// All messages from and to one server are slow.
    Slow,
    /// Messages between two servers are held back, and delivered all at once later.
    Hold,
}

/// A fault. Servers are numbered from zero.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Fault {
    /// These servers are down.
    Crash(BTreeSet<usize>),
    /// Messages from the first to the second server of each pair are lost.
    Cut(BTreeSet<(usize, usize)>),
    /// Messages from and to this server take up to `latency`.
    Slow {
        /// The slow server.
        server: usize,
        /// The number of servers in the cluster.
        count: usize,
        /// The maximum latency.
        latency: Duration,
    },
    /// Messages between these two servers arrive later.
    Hold(usize, usize),
}

impl Fault {
    /// Draws a fault of one of `kinds`, for a cluster of `count` servers.
    pub fn draw(rng: &mut Rng, kinds: &[Kind], count: usize) -> Self {
        let mut servers: Vec<_> = (0..count).collect();
        rng.shuffle(&mut servers);
        let (one, minority) = (servers[0], 1 + rng.below((count as u64 - 1) / 2) as usize);
        match kinds[rng.below(kinds.len() as u64) as usize] {
            // Sometimes all servers crash.
            Kind::Crash if rng.chance(1, 5) => Self::Crash(servers.into_iter().collect()),
            Kind::Crash => Self::Crash(servers.into_iter().take(minority).collect()),
            Kind::Split => {
                let (some, others) = servers.split_at(minority);
                Self::Cut(cuts(some, others))
            }
            Kind::OneWay => {
                let outgoing = rng.chance(1, 2);
                let pair = |it| if outgoing { (one, it) } else { (it, one) };
                Self::Cut(servers[1..].iter().map(|it| pair(*it)).collect())
            }
            Kind::Bridge => {
                let (some, others) = servers[1..].split_at(count / 2);
                Self::Cut(cuts(some, others))
            }
            Kind::Slow => {
                let latency = Duration::from_millis(50 + rng.below(500));
                Self::Slow { server: one, count, latency }
            }
            Kind::Hold => Self::Hold(one, servers[1]),
        }
    }

    /// Begins the fault.
    pub fn begin(&self, sim: &mut Sim<'_>, hosts: &[Host]) {
        match self {
            Self::Crash(servers) => servers.iter().for_each(|it| hosts[*it].crash(sim)),
            Self::Cut(pairs) => {
                pairs.iter().for_each(|(from, to)| sim.partition_oneway(name(*from), name(*to)));
            }
            Self::Slow { server, count, latency } => delay(sim, (*server, *count), *latency),
            Self::Hold(one, other) => sim.hold(name(*one), name(*other)),
        }
    }

    /// Ends the fault.
    pub fn heal(&self, sim: &mut Sim<'_>) {
        match self {
            Self::Crash(servers) => servers.iter().for_each(|it| sim.bounce(name(*it))),
            Self::Cut(pairs) => {
                pairs.iter().for_each(|(from, to)| sim.repair_oneway(name(*from), name(*to)));
            }
            Self::Slow { server, count, .. } => delay(sim, (*server, *count), LATENCY_MAX),
            Self::Hold(one, other) => sim.release(name(*one), name(*other)),
        }
    }
}

/// Returns all pairs between two groups, in both directions.
fn cuts(some: &[usize], others: &[usize]) -> BTreeSet<(usize, usize)> {
    let pairs = some.iter().flat_map(|one| others.iter().map(|other| (*one, *other)));
    pairs.flat_map(|(one, other)| [(one, other), (other, one)]).collect()
}

fn delay(sim: &Sim<'_>, (slow, count): (usize, usize), latency: Duration) {
    for other in (0..count).filter(|it| *it != slow) {
        sim.set_link_max_message_latency(name(slow), name(other), latency);
    }
}

/// Returns the host name of a server.
pub fn name(number: usize) -> String {
    format!("n{}", number + 1)
}

/// The maximum latency of links without a fault.
pub const LATENCY_MAX: Duration = Duration::from_millis(10);

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Crash(servers) => {
                f.write_str("crash")?;
                servers.iter().try_for_each(|it| write!(f, " {}", name(*it)))
            }
            Self::Cut(pairs) => {
                f.write_str("cut")?;
                pairs.iter().try_for_each(|(from, to)| write!(f, " {}>{}", name(*from), name(*to)))
            }
            Self::Slow { server, latency, .. } => {
                write!(f, "slow {} by {latency:?}", name(*server))
            }
            Self::Hold(one, other) => write!(f, "hold {}-{}", name(*one), name(*other)),
        }
    }
}
