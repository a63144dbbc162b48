//! The problems that follow from the reports of all servers, and from gossip.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use tribune_base::duration;
use tribune_base::id::LogId;
use tribune_base::time::{Duration, WallTime};

use super::Severity::{Critical, Notice, Warning};
use super::{Diagnosis, Finding, Journal, Report, list};
use crate::v1::agent::{ServerMember, Stats};

/// An attempt to get the report of a server. The server answers at both of its TCP ports, so that a closed
/// port can be told from a stopped server.
#[derive(Clone, Debug, PartialEq)]
pub struct Contact {
    /// The server.
    pub server: ServerMember,
    /// Its report, from either port.
    pub report: Option<Report>,
    /// The port that has not answered, although the other one has.
    pub closed: Option<SocketAddr>,
    /// The clock of this machine before the request and after the answer.
    pub between: (WallTime, WallTime),
}

/// The other servers that an agent asks for their reports: those of its pool and of its Raft configuration.
pub fn contacts(stats: &Stats) -> Vec<ServerMember> {
    let mut servers = stats.lan_members.servers.clone();
    for peer in stats.server.iter().flat_map(|it| &it.servers).map(|it| &it.server) {
        if let Ok(address) = peer.address.parse()
            && !servers.iter().any(|it| it.address == address)
        {
            let name = peer.name.clone().unwrap_or_else(|| peer.address.clone());
            let (gossip, cluster) = (None, None);
            servers.push(ServerMember {
                name,
                address,
                gossip,
                is_alive: false,
                expect: 0,
                cluster,
            });
        }
    }
    servers.retain(|it| it.name != stats.node);
    servers
}

/// The diagnosis of the agent with this report, after it has asked all its [`contacts`].
pub fn diagnose(stats: &Stats, own: &Report, others: &[Contact]) -> Diagnosis {
    let others = &without_repeated_reports(own, others);
    let itself = stats.lan_members.servers.iter().find(|it| it.name == own.node);
    let itself = itself.map(|it| Contact {
        server: it.clone(),
        report: Some(own.clone()),
        closed: None,
        between: (own.time, own.time),
    });
    let all = Servers { stats, all: itself.iter().chain(others).collect() };
    let mut findings = own.findings.clone();
    findings.extend(others.iter().flat_map(|it| &it.report).flat_map(|it| it.findings.clone()));
    if !own.findings.iter().any(|it| it.is_exclusion() && it.subject == own.node) {
        findings.extend(all.availability());
    }
    findings.extend(all.split());
    findings.extend(clocks(&own.node, others));
    findings.extend(members(stats));
    findings
        .sort_by(|a, b| (&a.kind, &a.subject, a.severity).cmp(&(&b.kind, &b.subject, b.severity)));
    findings.dedup_by(|a, b| a.is_same(b));
    findings.sort();
    let servers = all.reports().map(|it| (it.node.clone(), it.flush)).collect();
    let scrub_ages =
        all.reports().filter_map(|it| Some((it.node.clone(), it.scrub_age?))).collect();
    Diagnosis { node: own.node.clone(), findings, servers, scrub_ages, backups: Vec::new() }
}

/// A server that has taken the address of a stopped one answers for both, and must count only once.
fn without_repeated_reports(own: &Report, contacts: &[Contact]) -> Vec<Contact> {
    let has_answered = |node: &str| {
        let mut named = contacts.iter().filter(|it| it.server.name == node);
        node == own.node || named.any(|it| it.report.as_ref().is_some_and(|it| it.node == node))
    };
    let mut contacts = contacts.to_vec();
    for Contact { server, report, .. } in &mut contacts {
        report.take_if(|it| it.node != server.name && has_answered(&it.node));
    }
    contacts
}

impl Journal {
    /// Keeps the newest backups and the closed ports for the next reports of `node`. A server cannot test its own ports.
    pub fn on_contacts(&mut self, node: &str, contacts: &[Contact]) {
        for Contact { report, between: (_, now), .. } in contacts {
            for record in report.iter().flat_map(|it| &it.backups).flatten() {
                self.on_backup_known(*now, record.clone());
            }
        }
        let finding = |it: &Contact| {
            let (name, address) = (&it.server.name, it.closed?);
            let problem = format!("{name} runs, but {node} cannot connect to it at {address}.");
            let advice = format!("Open TCP port {} in the firewall between them.", address.port());
            Some(Warning.finding("port_closed", name, problem, &advice))
        };
        self.closed_ports = contacts.iter().filter_map(finding).collect();
    }
}

/// All servers that an agent knows. A server is among them itself, as the first one.
struct Servers<'a> {
    stats: &'a Stats,
    all: Vec<&'a Contact>,
}

impl Servers<'_> {
    fn reports(&self) -> impl Iterator<Item = &Report> {
        self.all.iter().flat_map(|it| &it.report)
    }

    /// The server at an address. Gossip may still list the one that it has replaced.
    fn at(&self, address: &SocketAddr) -> Option<&Contact> {
        let there = self.all.iter().copied().filter(|it| it.server.address == *address);
        there.min_by_key(|it| (it.report.is_none(), !it.server.is_alive))
    }

    /// Whether there is a leader, and enough servers to elect the next one.
    fn availability(&self) -> Vec<Finding> {
        let best =
            |count| self.reports().take(count).max_by_key(|it| (it.has_leader, it.voters.len()));
        // A server speaks for itself. A client agent uses any server that works.
        let Some(report) = best(if self.stats.server.is_some() { 1 } else { usize::MAX }) else {
            return vec![self.no_servers()];
        };
        let voters = &report.voters;
        if voters.is_empty() {
            // A server may withhold its findings, but only a halted one has a log and no voters.
            let has_log = report.last.is_some_and(|it| it != LogId::default());
            if has_log || report.findings.iter().any(Finding::is_halt) {
                return vec![self.no_servers()];
            }
            let lost = self.no_quorum(report).filter(|_| self.reports().all(|it| !it.has_leader));
            return vec![lost.unwrap_or_else(|| self.no_cluster())];
        }
        let count = self.count(voters);
        if report.has_leader {
            return self.reserve(voters, count.left().saturating_sub(count.needed()));
        }
        if let Some(led) = self.reports().find(|it| it.has_leader) {
            return vec![self.unheard_leader(&report.node, led)];
        }
        if let Some(finding) = self.no_quorum(report) {
            return vec![finding];
        }
        let count = self.newest(report).map_or(count, |it| self.count(&it.voters));
        let problem = format!(
            "There is no leader yet: {} of {} servers can be reached and elect one.",
            count.left(),
            count.total
        );
        let mut findings = self.reports().flat_map(|it| &it.findings);
        let advice = match findings.find(|it| it.kind == "log_incomplete") {
            Some(incomplete) => &incomplete.advice,
            None => {
                "If this takes more than a few seconds, check the other findings and their logs."
            }
        };
        vec![Critical.finding("no_leader", "", problem, advice)]
    }

    /// The reports with a log that can be compared with that in `own`. A recovery has other voters.
    fn comparable(&self, own: &Report) -> impl Iterator<Item = &Report> {
        let contact =
            self.all.iter().find(|it| it.report.as_ref().is_some_and(|it| it.node == own.node));
        let cluster = contact.and_then(|it| it.server.cluster);
        let related = self
            .all
            .iter()
            .filter(move |it| cluster.zip(it.server.cluster).is_none_or(|it| it.0 == it.1));
        related.flat_map(|it| &it.report).filter(|it| !it.voters.is_empty())
    }

    /// The one of those with the newest log. Servers that were removed do not know the current voters.
    fn newest(&self, own: &Report) -> Option<&Report> {
        self.comparable(own).max_by_key(|it| (it.last, it.voters.len()))
    }

    /// That too few of the newest voters can vote.
    fn no_quorum(&self, own: &Report) -> Option<Finding> {
        let newest = self.newest(own)?;
        let mut finding = self.count(&newest.voters).no_quorum()?;
        let equal = self.comparable(own).filter(|it| it.last == newest.last);
        let names: Vec<_> = equal.map(|it| &it.node).collect();
        if newest.last.is_some() {
            let advice = format!(
                "{} Of the servers that answer, these have the newest log: {}.",
                finding.advice,
                list(&names)
            );
            finding = Critical.finding("no_quorum", "", finding.problem, &advice);
        }
        Some(finding)
    }

    /// Why the server `node` has no leader, although the one with the report `led` has.
    fn unheard_leader(&self, node: &str, led: &Report) -> Finding {
        let own = self.all.iter().find(|it| it.server.name == node).map(|it| it.server.address);
        let has_voted = |own| self.reports().any(|it| it.node == node && it.voters.contains(&own));
        if own.is_some_and(|it| has_voted(it) && !led.voters.contains(&it)) {
            let problem =
                format!("{node} has no leader, because the other servers have removed it.");
            let advice = "To keep it out, stop it. Otherwise the leader adds it again, a minute after the removal.";
            return Critical.finding("no_leader", node, problem, advice);
        }
        let problem = format!("Other servers have a leader, but {node} does not hear from it.");
        let advice = "Check that the leader can connect to its port for RPC (ports.server).";
        Critical.finding("no_leader", node, problem, advice)
    }

    /// Sorts the voters at these addresses by whether they can vote.
    fn count(&self, voters: &[SocketAddr]) -> Voters {
        let mut count = Voters { total: voters.len(), ..Voters::default() };
        for address in voters {
            let Some(contact) = self.at(address) else {
                count.missing.push(address.to_string());
                continue;
            };
            let list = match &contact.report {
                Some(_) if contact.closed == Some(*address) => &mut count.missing,
                None => &mut count.missing,
                Some(report) if report.voters.is_empty() => &mut count.unable,
                Some(_) => &mut count.able,
            };
            list.push(place(&contact.server));
        }
        count
    }

    /// The servers that a working cluster misses. `tolerance`: how many more may fail.
    fn reserve(&self, voters: &[SocketAddr], tolerance: usize) -> Vec<Finding> {
        let down = |it: &Contact| {
            let effect =
                if tolerance == 0 { "One more failure stops" } else { "Further failures can stop" };
            let problem =
                format!("The server {} does not answer. {effect} the cluster.", place(&it.server));
            let advice = if it.server.is_alive {
                "Gossip still lists it as alive. Unless it has stopped seconds ago, check that a firewall \
                 lets TCP through, and the log of this agent for refused connections."
            } else {
                "Start it, or check its machine and the network. If it is lost for good, start a new server \
                 and use `tribune force-leave`."
            };
            Warning.finding("server_down", &it.server.name, problem, advice)
        };
        let silent = voters.iter().filter_map(|it| self.at(it)).filter(|it| it.report.is_none());
        let mut findings: Vec<_> = silent.map(down).collect();
        let expected = self.all.iter().map(|it| it.server.expect).max().unwrap_or_default();
        let (count, wanted) = (voters.len(), expected.max(if voters.len() == 2 { 3 } else { 1 }));
        if count < wanted {
            let problem = format!(
                "Only {count} of {wanted} servers are voters, so the cluster survives fewer failures."
            );
            let advice =
                "Start another server with retry_join. It becomes a voter once it is stable.";
            findings.push(Warning.finding("too_few_servers", "", problem, advice));
        }
        findings
    }

    fn no_servers(&self) -> Finding {
        let node = &self.stats.node;
        let known: Vec<_> = self.all.iter().map(|it| place(&it.server)).collect();
        let problem = format!("Requests to {node} fail, because no server can be reached.");
        let advice = if known.is_empty() {
            "Start a server, or name the address of one with retry_join. Both need the same datacenter and \
             gossip key."
                .to_owned()
        } else {
            format!("Start these servers, or check the network and the firewall: {}.", list(&known))
        };
        Critical.finding("no_servers", node, problem, &advice)
    }

    /// Why a server without a log has not begun or joined a cluster.
    fn no_cluster(&self) -> Finding {
        let running = || self.all.iter().filter(|it| it.report.is_some()).map(|it| &it.server);
        let (node, expect) = running().next().map_or(("", 0), |it| (&it.name, it.expect));
        let own = |kind| {
            let mut findings = self.reports().flat_map(|it| &it.findings);
            findings.find(|it| it.kind == kind && it.subject == node)
        };
        if let Some(damage) = own("disk_damaged") {
            let problem = format!("{node} has damaged data, so it begins no cluster.");
            return Critical.finding("no_cluster", node, problem, &damage.advice);
        }
        let names = |is_equal| -> Vec<_> {
            running().filter(|it| (it.expect == expect) == is_equal).map(|it| &it.name).collect()
        };
        let (equal, others) = (names(true), names(false));
        let problem = if expect == 0 {
            format!("{node} is waiting for a cluster to join.")
        } else {
            format!(
                "{node} is waiting for {expect} servers to begin a cluster (bootstrap_expect), and {} can be \
                 reached: {}.",
                equal.len(),
                list(&equal)
            )
        };
        let different = format!(
            "These do not count, because their bootstrap_expect is different or missing: {}. Set the same \
             value on all servers, and restart them.",
            list(&others)
        );
        let advice = match expect {
            _ if let Some(refusal) = own("server_refused") => &refusal.advice,
            _ if self.reports().any(|it| !it.voters.is_empty()) => {
                "Wait until the leader admits it."
            }
            0 => {
                "Name a server of the cluster with retry_join. To begin a new cluster, set bootstrap_expect."
            }
            _ if expect <= equal.len() => "Wait a few seconds, and check the other findings.",
            _ if !others.is_empty() => &different,
            _ => {
                "Start the others with the same bootstrap_expect, and name one of their addresses with retry_join."
            }
        };
        Critical.finding("no_cluster", node, problem, advice)
    }

    fn split(&self) -> Option<Finding> {
        let mut clusters = BTreeMap::<_, Vec<_>>::new();
        // Gossip lists a lost server as alive for a while, also after a recovery has begun another cluster.
        let takes_part = |it: &Report| !it.voters.is_empty();
        let reached = self.all.iter().filter(|it| it.report.as_ref().is_some_and(takes_part));
        let reached = reached.map(|it| &it.server);
        for server in reached.filter(|it| it.is_alive && it.cluster.is_some()) {
            clusters.entry(server.cluster).or_default().push(&server.name);
        }
        let groups: Vec<_> = clusters.values().map(|it| format!("({})", list(it))).collect();
        let problem =
            format!("The servers form separate clusters with different data: {}.", list(&groups));
        (1 < groups.len()).then(|| Critical.finding("split_cluster", "", problem, SPLIT_ADVICE))
    }
}

/// The voters of a Raft configuration, each by its name and address.
#[derive(Default)]
struct Voters {
    total: usize,
    able: Vec<String>,
    /// Those that do not answer.
    missing: Vec<String>,
    /// Those that answer, but have no log or have halted.
    unable: Vec<String>,
}

impl Voters {
    const fn left(&self) -> usize {
        self.able.len()
    }

    const fn needed(&self) -> usize {
        self.total / 2 + 1
    }

    /// That too few of them can vote.
    fn no_quorum(&self) -> Option<Finding> {
        let (left, total, needed) = (self.left(), self.total, self.needed());
        if needed <= left {
            return None;
        }
        let verb = if self.unable.is_empty() { "be reached" } else { "vote" };
        let mut problem = format!(
            "There is no leader: {left} of {total} servers can {verb}, and {needed} are needed to elect one. \
             Only stale reads work."
        );
        if !self.missing.is_empty() {
            problem += &format!(" Missing: {}.", list(&self.missing));
        }
        if !self.unable.is_empty() {
            problem +=
                &format!(" These have lost their logs, or have halted: {}.", list(&self.unable));
        }
        if needed <= left + self.missing.len() {
            let advice = "Start the missing servers, or check the network. Only if they are lost for good, \
                          recover the cluster with raft/peers.json.";
            return Some(Critical.finding("no_quorum", "", problem, advice));
        }
        let advice = format!(
            "Waiting does not help. Empty no further data directory: the last copy of the data may be on {}. \
             Recover the cluster from there with raft/peers.json.",
            list(&[&self.able[..], &self.missing].concat())
        );
        Some(Critical.finding("no_quorum", "", problem, &advice))
    }
}

fn place(server: &ServerMember) -> String {
    let address = server.address.to_string();
    if server.name == address { address } else { format!("{} at {address}", server.name) }
}

/// The machines whose clock differs from the median of all clocks.
fn clocks(node: &str, others: &[Contact]) -> Vec<Finding> {
    let mut offsets = vec![(0, node)];
    for Contact { report, between: (start, end), .. } in others {
        // The server has read its clock at an unknown moment between the request and the answer.
        if let Some(report) = report.as_ref().filter(|_| start.0.abs_diff(end.0) < SKEW_MAX_MS) {
            let offset = i128::from(report.time.0) - i128::from(start.0.midpoint(end.0));
            offsets.push((offset, &report.node));
        }
    }
    offsets.sort_unstable();
    let (median, reference) = offsets[(offsets.len() - 1) / 2];
    let finding = |(offset, name): (i128, &str)| {
        let skew_ms = u64::try_from(offset.abs_diff(median)).ok().filter(|it| SKEW_MAX_MS < *it)?;
        let skew = duration::format(Duration::from_secs(skew_ms.saturating_add(500) / 1_000));
        let direction = if offset < median { "behind" } else { "ahead of" };
        let problem = format!(
            "The clock of {name} is {skew} {direction} that of {reference}. This affects timestamps, and \
             when certificates and tokens expire."
        );
        Some(Warning.finding("clock_skew", name, problem, "Synchronise the clocks with NTP."))
    };
    offsets.into_iter().filter_map(finding).collect()
}

/// The problems that the lists of members show.
fn members(stats: &Stats) -> Vec<Finding> {
    let (mut findings, members) = (Vec::new(), &stats.lan_members);
    if 1 < members.versions.len() {
        let groups =
            members.versions.iter().map(|(version, names)| format!("{version} ({})", list(names)));
        let problem =
            format!("The agents run different releases: {}.", list(&groups.collect::<Vec<_>>()));
        let advice =
            "Finish the upgrade: first the servers, one at a time, and then the client agents.";
        findings.push(Notice.finding("mixed_versions", "", problem, advice));
    }
    if !members.failed_clients.is_empty() {
        let problem =
            format!("These client agents have failed: {}.", list(&members.failed_clients));
        let advice = "Start them, or remove them with `tribune force-leave`.";
        findings.push(Notice.finding("clients_failed", "", problem, advice));
    }
    for name in &stats.failed_datacenters {
        let problem =
            format!("No server of the datacenter {name} answers, so requests for it fail.");
        let advice = "Check its servers, and that ports.serf_wan is open between the datacenters. If it no longer \
                      exists, run `tribune datacenter retire NAME`, or without a record of the federation \
                      `tribune force-leave -wan -prune NAME.DATACENTER` for each of its servers.";
        findings.push(Warning.finding("datacenter_down", name, problem, advice));
    }
    findings
}

/// What to do about two clusters in one datacenter. Either may have the last copy of the data.
pub const SPLIT_ADVICE: &str = "Delete nothing yet: either cluster may have the last copy of your data. Back up \
    both first, with `tribune snapshot save -stale` and a copy of each data directory. Then choose the one to keep, as \
    \"Two clusters\" in the manual describes.";

const SKEW_MAX_MS: u64 = 2_000;
