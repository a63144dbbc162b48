//! The problems that an agent finds without asking others.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use tribune_base::time::{Duration, Instant, WallTime};
use tribune_state::quota;

use super::Severity::{Critical, Notice, Warning};
use super::{Exclusion, Finding, Incident, Journal, NAMES_MAX, Report, bridge};
use crate::memory::Purpose;
use crate::sort;
use crate::v1::agent::{Counter, Distribution, Measures, ProcessStats, ServerStats, Stats, Timer};

impl Journal {
    /// The report of the agent with these numbers.
    pub fn report(&self, now: Instant, stats: &Stats, process: &ProcessStats) -> Report {
        let (node, server, recent) =
            (&*stats.node, stats.server.as_ref(), self.recent(&process.total));
        let flushes = recent.times(Timer::RaftPersist);
        let mut findings = self.closed_ports.clone();
        findings.extend(self.exclusion.map(|it| exclusion(node, it)));
        findings.extend_from_slice(&stats.findings);
        findings.extend(self.unsaved_certificate(node).or_else(|| disk_space(stats, process)));
        if let Some(server) = server {
            findings.extend(slow_disk(node, flushes, process).filter(|_| !server.is_disk_full));
            findings.extend(self.incomplete_log(node));
            findings.extend(self.damaged_disk(now, node, server));
            findings.extend(state_size(node, server));
            findings.extend(self.elections(now));
            findings.extend(self.flapping(now));
            if server.leads {
                findings.extend(lagging(server, process.time));
                findings.extend(self.backup(node));
                findings.extend(bridge::gone_writers(&server.state));
            }
        }
        let has_leader = server.is_some_and(|it| it.leads || !it.leader_addr.is_empty());
        let voters = server.iter().flat_map(|it| &it.servers).filter(|it| it.server.voter);
        let mut voters: Vec<_> = voters.filter_map(|it| it.server.address.parse().ok()).collect();
        match self.outdated_key(now, stats, &voters).filter(|_| !has_leader) {
            Some(finding) => {
                // The servers that refuse this one look as if they were down.
                findings.retain(|it| it.kind != "bootstrap_delayed");
                findings.push(finding);
            }
            None => findings.extend(self.refused(now, node)),
        }
        // The probes of a blocked client agent need a detour too.
        if server.is_some() || findings.iter().all(|it| it.kind != GOSSIP_BLOCKED) {
            findings.extend(self.packets(node, process));
        }
        findings.extend(gossip_key(node, &recent));
        findings.extend(certificates(stats, process));
        findings.extend(open_files(node, process));
        findings.extend(memory(node, &recent, process, self.heaviest_caller.as_deref()));
        findings.extend(stats.engine_error.as_ref().map(|it| engine_unreachable(node, it)));
        findings.extend(views(stats));
        if findings.iter().any(|it| it.is_halt() && it.subject == node) {
            voters.clear();
        }
        Report {
            node: node.to_owned(),
            time: process.time,
            has_leader,
            voters,
            flush: flushes.median().or_else(|| process.total.times(Timer::RaftPersist).median()),
            findings,
            last: server.map(|it| it.last),
            backups: Some(self.backups.clone()),
            scrub_age: self.scrubbed_at.map(|it| now.since(it)),
        }
    }

    /// That most voters have certificates of another cluster key than this server.
    fn outdated_key(&self, now: Instant, stats: &Stats, voters: &[SocketAddr]) -> Option<Finding> {
        let node = &*stats.node;
        let has_key =
            stats.lan_members.certificates.iter().any(|it| *it.node == *node && it.is_renewed);
        let is_foreign = |voter: &&SocketAddr| {
            self.foreign_authorities.get(voter).is_some_and(|at| now.since(*at) <= MEMORY / 10)
        };
        if has_key && stats.server.is_some() && voters.is_empty() && stats.known_servers == 0 {
            let other = self.foreign_authorities.keys().find(is_foreign)?;
            let problem = format!(
                "{node} cannot join, because the agent at {other} has another cluster key. That happens with a \
                 cluster_key_file from before `tribune cluster-key rotate`."
            );
            let advice = "Put the current key into that file, and start this server with an empty data directory. \
                          Its present one has no data, but a copy of the wrong key.";
            return Some(Critical.finding("cluster_key", node, problem, advice));
        }
        if !has_key || voters.iter().filter(is_foreign).count() * 2 <= voters.len() {
            return None;
        }
        let problem = format!(
            "Most servers have another cluster key than {node}, and refuse it. That happens to a disk from \
             before `tribune cluster-key rotate`."
        );
        let advice = "If the other servers have a leader, copy cluster.key from the data directory of one of them, \
                      and restart this one.";
        Some(Critical.finding("cluster_key", node, problem, advice))
    }

    fn elections(&self, now: Instant) -> Option<Finding> {
        let count = self.incidents(now, MEMORY).filter(|it| **it == Incident::NewLeader).count();
        let problem = format!(
            "The leader has changed {count} times in ten minutes. Requests wait during each election."
        );
        let advice = "Look for servers that lack CPU time or lose packets. If that cannot be changed, raise \
                      performance.raft_multiplier, or turn off performance.fast_failover.";
        (ELECTIONS_MIN <= count).then(|| Warning.finding("leader_unstable", "", problem, advice))
    }

    fn flapping(&self, now: Instant) -> Vec<Finding> {
        let mut failures = BTreeMap::<&str, usize>::new();
        for incident in self.incidents(now, MEMORY) {
            if let Incident::MemberFailed(name) = incident {
                *failures.entry(name).or_default() += 1;
            }
        }
        let finding = |(name, count)| {
            let problem = format!(
                "{name} has failed {count} times in ten minutes, and its services disappeared each time."
            );
            let advice =
                "Check whether its agent crashes, lacks CPU time or memory, or loses its network.";
            Warning.finding("member_flapping", name, problem, advice)
        };
        failures.into_iter().filter(|it| FLAPS_MIN <= it.1).take(NAMES_MAX).map(finding).collect()
    }

    fn refused(&self, now: Instant, node: &str) -> Vec<Finding> {
        let mut reasons = BTreeMap::new();
        for incident in self.incidents(now, MEMORY / 2) {
            if let Incident::Refused { address, reason } = incident {
                reasons.insert(address.as_str(), reason);
            }
        }
        let finding = |(address, reason)| {
            let problem =
                format!("{node} and the agent at {address} do not accept each other: {reason}.");
            let advice = "Correct or stop one of them. Agents need their own node_name and file node-id, \
                          the same datacenter and certificate authority, and correct clocks.";
            Warning.finding("member_refused", address, problem, advice)
        };
        reasons.into_iter().take(NAMES_MAX).map(finding).collect()
    }

    fn packets(&self, node: &str, process: &ProcessStats) -> Option<Finding> {
        let problem = format!(
            "{node} gets no answers to its gossip over UDP, although the other members are alive. It \
             learns of failures late."
        );
        let advice =
            "Open the gossip port (ports.serf_lan) for UDP in both directions in the firewall.";
        self.loses_packets(&process.total)
            .then(|| Warning.finding("udp_blocked", node, problem, advice))
    }

    fn unsaved_certificate(&self, node: &str) -> Option<Finding> {
        let problem = format!(
            "{node} uses a new certificate, but cannot save it: {}. A rotation of the cluster key waits for that.",
            self.certificate_error.as_ref()?
        );
        let advice = "Free space on the file system of data_dir, or make it writable. The agent then saves the \
                      certificate by itself.";
        Some(Warning.finding("disk_full", node, problem, advice))
    }

    fn backup(&self, node: &str) -> Option<Finding> {
        let problem =
            format!("The scheduled backup on {node} has failed: {}.", self.backup_error.as_ref()?);
        let advice = "If backup.command has failed, the log of that server has its output. Otherwise check that backup.directory is writable and has free space.";
        Some(Warning.finding("backup_failed", node, problem, advice))
    }
}

/// That these client agents reach the servers, but not most other client agents.
pub fn gossip_blocked(nodes: &[impl AsRef<str>]) -> Finding {
    let problem = format!(
        "The network blocks gossip between client agents: {} cannot reach many others. Their services and sessions \
         are safe. But they get events late, and while all servers are down, they miss the failures of other machines.",
        super::list(nodes)
    );
    let advice = "If that is not intended, open ports.serf_lan for TCP and UDP between all agents. This notice \
                  ends some minutes later.";
    Notice.finding(GOSSIP_BLOCKED, "", problem, advice)
}

const GOSSIP_BLOCKED: &str = "gossip_blocked";

/// That `node` cannot follow the engine of its containers.
pub fn engine_unreachable(node: &str, error: &str) -> Finding {
    let problem = format!(
        "{node} does not follow its containers, and their services keep their last status. {error}."
    );
    Warning.finding(
        "engine_unreachable",
        node,
        problem,
        "Start the engine, or correct containers.endpoint.",
    )
}

fn views(Stats { node, views, .. }: &Stats) -> Option<Finding> {
    let cause = if views.is_cut_off { "it reaches no server" } else { "its server has no leader" };
    let problem = format!(
        "{node} answers DNS and stale reads from {} cached lookups that are {} s old, because {cause}.",
        views.count,
        views.outage?.as_secs()
    );
    let advice =
        "Start the servers, or repair the network. Until then, other names do not resolve.";
    Some(Warning.finding("views_outdated", node, problem, advice))
}

fn exclusion(node: &str, reason: Exclusion) -> Finding {
    if reason == Exclusion::ForeignKey {
        let problem = format!(
            "The file cluster.key of {node} is damaged or belongs to another cluster: its key is not the one \
             that the log names. Other agents refuse this server."
        );
        let advice = "Copy cluster.key from the data directory of another server, and restart this one. \
                      If no copy is left, run `tribune cluster-key rotate`.";
        return Critical.finding("cluster_key", node, problem, advice);
    }
    let problem = format!("{node} was evicted, so the servers refuse it.");
    let advice = "To admit it again, start it with an empty data directory and a join token.";
    Critical.finding("evicted", node, problem, advice)
}

fn disk_space(stats: &Stats, process: &ProcessStats) -> Option<Finding> {
    let node = &stats.node;
    let advice = "Free space on the file system of data_dir, or enlarge it. Do not delete files in data_dir.";
    if stats.server.as_ref().is_some_and(|it| it.is_disk_full) {
        let problem = format!("The disk of {node} is full, so this server cannot store writes.");
        return Some(Critical.finding("disk_full", node, problem, advice));
    }
    let disk = process.resources.disk?;
    let least = if stats.server.is_some() { SERVER_FREE_MIN } else { 0 };
    let is_low = disk.free < (disk.total / 10).clamp(least, FREE_ENOUGH);
    let (free, total) = (disk.free >> 20, disk.total >> 20);
    let problem = format!("The disk of {node} has only {free} of {total} MiB left.");
    is_low.then(|| Warning.finding("disk_low", node, problem, advice))
}

fn state_size(node: &str, server: &ServerStats) -> Option<Finding> {
    let (size, max) = (server.state.size(), Some(server.state_max).filter(|it| 0 < *it)?);
    let mib = |bytes: usize| bytes as f64 / f64::from(1 << 20);
    let problem = format!(
        "The state takes {:.1} MiB, and the quota of {node} is {:.1} MiB.",
        mib(size),
        mib(max)
    );
    let advice =
        "Delete data, or give the servers more memory. If limits.state_max_size is set, raise it.";
    if quota::is_full(size, max) {
        let problem = format!("{problem} As the leader, it refuses writes that add data.");
        return Some(Critical.finding("state_full", node, problem, advice));
    }
    (quota::is_tight(size, max)).then(|| Warning.finding("state_large", node, problem, advice))
}

fn slow_disk(node: &str, flushes: &Distribution, process: &ProcessStats) -> Option<Finding> {
    let problem = if STALL_MIN <= process.flush_wait {
        format!(
            "The disk of {node} has not finished a write for {} s.",
            process.flush_wait.as_secs()
        )
    } else {
        let median =
            flushes.median().filter(|it| FLUSH_MAX < *it && FLUSHES_MIN <= flushes.count())?;
        format!(
            "The disk of {node} takes {} ms to flush a write. An SSD takes less than 10.",
            median.as_millis()
        )
    };
    let advice = "Stop other programs that use this disk, check its health and its limit of operations, or \
                  move data_dir to a faster one.";
    Some(Warning.finding("disk_slow", node, problem, advice))
}

/// The followers that answer their leader, but do not keep up with it.
fn lagging(leader: &ServerStats, now: WallTime) -> impl Iterator<Item = Finding> {
    leader.servers.iter().filter_map(move |it| {
        let name = it.server.name.as_deref()?;
        let lag = leader.commit.0.saturating_sub(it.server.last_index.0);
        let problem = format!("{name} is {lag} log entries behind the leader.");
        let advice =
            "This is normal shortly after a start. Otherwise check its disk and its network.";
        let is_stuck = 0 < lag && !it.healthy && it.stable_since + STALL_MIN <= now;
        let is_behind = (LAG_MAX < lag || is_stuck) && it.last_contact? < STALL_MIN;
        is_behind.then(|| Warning.finding("server_lagging", name, problem, advice))
    })
}

fn gossip_key(node: &str, recent: &Measures) -> Option<Finding> {
    let problem = format!(
        "{node} has received gossip that it cannot read. The sender has another gossip key, or only one of \
         the two has a key."
    );
    let advice =
        "Give all agents the same key in `encrypt`, and compare it with `tribune keyring -list`.";
    (0 < recent.count(Counter::GossipUnreadable))
        .then(|| Warning.finding("gossip_key", node, problem, advice))
}

/// A server reports the certificates of all members, and a client agent its own.
fn certificates(stats: &Stats, process: &ProcessStats) -> Vec<Finding> {
    let manual = (process.telemetry.certificate_warning, process.telemetry.certificate_critical);
    let finding = |node: &str, end: WallTime, (warning, critical), advice| {
        let left = Duration::from_millis(end.0.saturating_sub(process.time.0));
        let severity =
            if left <= critical { Critical } else { (left <= warning).then_some(Warning)? };
        let verb = if left.is_zero() { "has expired" } else { "expires" };
        let owner = if node.is_empty() { "the certificate authority" } else { node };
        let problem = format!(
            "The TLS certificate of {owner} {verb} at {end}. New connections fail from then on."
        );
        Some(severity.finding("certificate_expiring", node, problem, advice))
    };
    let all = stats.lan_members.certificates.iter();
    let mut all: Vec<_> =
        all.filter(|it| stats.server.is_some() || *it.node == stats.node).collect();
    sort::by_key(&mut all, |it| it.end);
    let of_agents = all.iter().filter_map(|it| match it.is_renewed {
        true => finding(
            &it.node,
            it.end,
            RENEWED,
            "Its automatic renewal fails. The log of that agent says why.",
        ),
        false => {
            finding(&it.node, it.end, manual, "Replace the certificate, and run `tribune reload`.")
        }
    });
    let authority = all.iter().filter_map(|it| it.authority_end).min();
    let advice = "Introduce a new CA on all agents, and replace their certificates.";
    of_agents
        .take(NAMES_MAX)
        .chain(authority.and_then(|it| finding("", it, manual, advice)))
        .collect()
}

fn memory(
    node: &str,
    recent: &Measures,
    process: &ProcessStats,
    heaviest_caller: Option<&str>,
) -> Option<Finding> {
    let count = Some(recent.count(Counter::MemoryRefused)).filter(|it| *it != 0)?;
    let account = &process.resources.account;
    let used = Purpose::ALL.into_iter().filter(|it| 1 << 20 <= account.used(*it));
    let used: Vec<_> =
        used.map(|it| format!("{} MiB for {}", account.used(it) >> 20, it.name())).collect();
    let mut problem = format!(
        "{node} has recently refused {count} requests for lack of memory. Of its budget of {} MiB, it now uses {}.{}",
        account.max() >> 20,
        if used.is_empty() { "less than 1 MiB".to_owned() } else { used.join(", ") },
        account
            .measured_free()
            .map(|it| format!(" The process has {} MiB left.", it >> 20))
            .unwrap_or_default()
    );
    problem.extend(heaviest_caller.map(|it| format!(" {it}")));
    let advice = "With `tribune top`, find the clients that ask for large answers at once or do not read them, or give \
                  the agent more memory. If limits.requests_max_size is set, raise it.";
    Some(Warning.finding("memory_full", node, problem, advice))
}

fn open_files(node: &str, process: &ProcessStats) -> Option<Finding> {
    let (count, max) = (process.resources.open_files, process.resources.open_files_max?);
    let problem = format!(
        "{node} has {count} of at most {max} files open. Clients may use only half of the maximum."
    );
    let advice = "Raise the limit (LimitNOFILE or ulimit -n), or find the client that leaves connections open.";
    (max / 20 * 9 < count).then(|| Warning.finding("open_files", node, problem, advice))
}

/// How long elections and failures of members are counted.
const MEMORY: Duration = Duration::from_secs(600);

/// A rolling restart of five servers causes fewer elections.
const ELECTIONS_MIN: usize = 6;

const FLAPS_MIN: usize = 3;

/// Room for two segments of the log, in bytes.
const SERVER_FREE_MIN: u64 = 128 << 20;

/// This many free bytes are enough on a disk of any size.
const FREE_ENOUGH: u64 = 4 << 30;

const FLUSH_MAX: Duration = Duration::from_millis(100);

/// The first few flushes of a new server compete with the allocation of its log.
const FLUSHES_MIN: u64 = 12;

const STALL_MIN: Duration = Duration::from_secs(3);

/// More log entries than are on their way to a healthy follower under full load.
const LAG_MAX: u64 = 10_000;

/// The time left at which a certificate that should have been renewed is a warning, and critical.
const RENEWED: (Duration, Duration) = (Duration::from_hours(24), Duration::from_hours(6));
