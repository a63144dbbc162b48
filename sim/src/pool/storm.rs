//! Measures how the three servers of a large pool follow faults of many clients, with the default timers.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::ops::Range;

use tribune_base::time::Duration;

use super::fleet::Fleet;

/// What happens to the clients.
#[derive(Clone, Copy, Debug, Eq, PartialEq, clap::ValueEnum)]
pub enum Storm {
    /// Nothing.
    Rest,
    /// Nothing, and they reach only the servers.
    Blocked,
    /// All start together.
    Start,
    /// Three tenths die at once, and start again a millisecond apart when the servers have noticed.
    Death,
    /// Three tenths are cut off until the servers have noticed.
    Partition,
    /// A tenth restarts in a minute, each after ten seconds.
    Restarts,
}

/// What the servers have seen in a storm.
#[derive(Clone, Debug, Default)]
pub struct Measured {
    /// The time until each server had all lost clients as failed.
    pub out: Option<Duration>,
    /// The time from the last return until each server had all clients as alive.
    pub back: Option<Duration>,
    /// The clients outside the fault that a server has failed.
    pub wrongly_failed: usize,
    /// What a client and what a server have sent.
    pub traffic: [Traffic; 2],
}

/// The mean of the whole run, for each second.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// Packets.
    pub packets: f64,
    /// Bytes in packets and streams.
    pub bytes: f64,
}

impl Storm {
    /// Runs this storm in a pool of so many members, and goes on for the time `quiet`. A suspicion that the return of
    /// clients has caused may end in that time.
    /// A large pool may exhaust the memory, so `on_out` gets [`Measured::out`] as soon as that is known.
    pub fn run(
        self,
        seed: u64,
        members: usize,
        quiet: Duration,
        on_out: impl Fn(Option<Duration>),
    ) -> Measured {
        let mut fleet = Fleet::new(seed, SERVERS, members, self != Self::Start);
        fleet.network.observe_only(SERVERS);
        fleet.network.oracle.keep = true;
        let mut measured = Measured::default();
        let lost = match self {
            Self::Rest | Self::Blocked => 0..0,
            Self::Start => fleet.clients.clone(),
            Self::Death | Self::Partition => members - members * 3 / 10..members,
            Self::Restarts => members - members / 10..members,
        };
        match self {
            Self::Rest => {}
            Self::Blocked => fleet.network.separate_from(SERVERS),
            Self::Start => lost.clone().for_each(|it| fleet.join(it)),
            Self::Death => {
                lost.clone().for_each(|it| fleet.network.crash(it));
                measured.out = time_until_all(&mut fleet, &lost, true);
                on_out(measured.out);
                // The responses to all joins at once would not fit into the memory.
                for host in lost.clone() {
                    restart(&mut fleet, host);
                    fleet.network.run(Duration::from_millis(1));
                }
            }
            Self::Partition => {
                lost.clone().for_each(|it| fleet.network.hosts[it].group = 1);
                measured.out = time_until_all(&mut fleet, &lost, true);
                on_out(measured.out);
                lost.clone().for_each(|it| fleet.network.hosts[it].group = 0);
            }
            Self::Restarts => restart_in_turn(&mut fleet, &lost),
        }
        if !lost.is_empty() {
            measured.back = time_until_all(&mut fleet, &lost, false);
        }
        fleet.network.run(quiet);
        let failed = fleet.take_failures().into_iter().map(|it| it.1);
        measured.wrongly_failed =
            failed.filter(|it| !lost.contains(it)).collect::<BTreeSet<_>>().len();
        measured.traffic = [fleet.clients.clone(), 0..SERVERS].map(|it| traffic(&fleet, it));
        measured
    }
}

fn time_until_all(fleet: &mut Fleet, clients: &Range<usize>, failed: bool) -> Option<Duration> {
    fleet.time_until(WAIT_MAX, |it| {
        (0..SERVERS).all(|by| clients.clone().all(|of| it.has_failed(by, of) == failed))
    })
}

/// The member begins with the list that all members share, because a copy for each would not fit into the memory.
fn restart(fleet: &mut Fleet, host: usize) {
    fleet.network.start(host, fleet.members.clone());
    let server = fleet.network.hosts[host % SERVERS].identity.addr;
    fleet.network.with(host, |pool, now| pool.join(now, [server]));
}

fn restart_in_turn(fleet: &mut Fleet, clients: &Range<usize>) {
    let (gap, down) = (Duration::from_secs(60) / clients.len() as u32, clients.len().div_ceil(6));
    for host in clients.start..clients.end + down {
        if clients.contains(&host) {
            fleet.network.crash(host);
        }
        if clients.start + down <= host {
            restart(fleet, host - down);
        }
        fleet.network.run(gap);
    }
}

fn traffic(fleet: &Fleet, hosts: Range<usize>) -> Traffic {
    let share = 1.0 / (hosts.len() as f64 * fleet.network.now().since_start().as_secs_f64());
    let mut total = Traffic::default();
    for pool in fleet.network.hosts[hosts].iter().filter_map(|it| it.pool.as_ref()) {
        let counters = pool.counters();
        total.packets += counters.packets_sent as f64 * share;
        total.bytes += (counters.bytes_sent + counters.exchange_bytes_sent) as f64 * share;
    }
    total
}

impl fmt::Display for Traffic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.1} packets, {:.0} bytes", self.packets, self.bytes)
    }
}

/// Renders measurements as a Markdown table.
pub fn table(rows: &[(Storm, usize, Measured)]) -> String {
    let mut text =
        "| storm | members | out | back | wrongly failed | a client sends | a server sends |\n\
                    | --- | ---: | ---: | ---: | ---: | ---: | ---: |\n"
            .to_owned();
    let seconds = |time: Option<Duration>| {
        time.map(|it| format!("{:.0} s", it.as_secs_f64())).unwrap_or_default()
    };
    for (storm, members, Measured { out, back, wrongly_failed, traffic: [client, server] }) in rows
    {
        let (name, out, back) =
            (format!("{storm:?}").to_lowercase(), seconds(*out), seconds(*back));
        _ = writeln!(
            text,
            "| {name} | {members} | {out} | {back} | {wrongly_failed} | {client} | {server} |"
        );
    }
    text
}

const SERVERS: usize = 3;
const WAIT_MAX: Duration = Duration::from_secs(180);
