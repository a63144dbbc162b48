use tribune_base::id::{Index, LogId, ServerId};
use tribune_base::time::Instant;

use super::*;
use crate::v1::agent::{
    Certificate, Counter, DiskSpace, Distribution, ProcessStats, ServerMember, ServerStats, Stats,
    Timer,
};
use crate::v1::operator::{SerfStatus, Server, ServerHealth};

/// What n1 knows about a healthy cluster of three servers, which it leads.
struct World {
    now: Instant,
    journal: Journal,
    stats: Stats,
    process: ProcessStats,
    others: Vec<Contact>,
}

const DAY: u64 = 86_400_000;
const TIME: WallTime = WallTime(1_000 * DAY);

impl World {
    fn new() -> Self {
        let members = [1, 2, 3].map(|n| ServerMember {
            name: format!("n{n}"),
            address: ([10, 0, 0, n], 8_300).into(),
            gossip: Some(([10, 0, 0, n], 8_301).into()),
            is_alive: true,
            expect: 3,
            cluster: Some(Default::default()),
        });
        let servers = members.iter().map(voter).collect();
        let server = Some(ServerStats { leads: true, servers, ..ServerStats::default() });
        let mut stats = Stats { node: "n1".into(), server, ..Stats::default() };
        stats.lan_members.servers = members.into();
        let mut process = ProcessStats { time: TIME, ..ProcessStats::default() };
        process.total.counters = vec![0; Counter::COUNT];
        process.total.timers = vec![Distribution::default(); Timer::COUNT];
        let (now, mut journal) = (Instant::START, Journal::default());
        journal.sample(now, process.total.clone());
        let contact = |server: ServerMember| {
            let report =
                Report { node: server.name.clone(), ..journal.report(now, &stats, &process) };
            Contact { server, report: Some(report), closed: None, between: (TIME, TIME) }
        };
        let others = contacts(&stats).into_iter().map(contact).collect();
        Self { now, journal, stats, process, others }
    }

    fn server(&mut self) -> &mut ServerStats {
        self.stats.server.as_mut().unwrap()
    }

    fn reports(&mut self) -> impl Iterator<Item = &mut Report> {
        self.others.iter_mut().flat_map(|it| &mut it.report)
    }

    fn flush(&mut self, millis: u64, count: u64) {
        let buckets = &mut self.process.total.timers[Timer::RaftPersist as usize].buckets;
        buckets.resize(Distribution::BUCKET_COUNT, 0);
        buckets[Distribution::bucket(Duration::from_millis(millis))] += count;
    }

    fn pass(&mut self, seconds: u64) {
        self.now = self.now + Duration::from_secs(seconds);
        self.journal.sample(self.now, self.process.total.clone());
    }

    /// Asserts the kinds and subjects of all findings, and returns their text.
    #[track_caller]
    fn finds(&mut self, want: &[&str]) -> String {
        self.journal.on_contacts("n1", &self.others);
        let own = self.journal.report(self.now, &self.stats, &self.process);
        let findings = diagnose(&self.stats, &own, &self.others).findings;
        let name = |it: &Finding| format!("{} {}", it.kind, it.subject).trim().to_owned();
        assert_eq!(findings.iter().map(name).collect::<Vec<_>>(), want);
        findings.iter().map(|it| format!("{}: {it}\n", it.severity.name())).collect()
    }
}

fn voter(member: &ServerMember) -> ServerHealth {
    let (name, address) = (Some(member.name.clone()), member.address.to_string());
    ServerHealth {
        server: Server {
            id: ServerId(0),
            name,
            address,
            leader: false,
            voter: true,
            last_index: Index(0),
        },
        status: SerfStatus::Alive,
        version: String::new(),
        last_contact: None,
        last_log: LogId::default(),
        healthy: true,
        stable_since: TIME,
        meta: BTreeMap::new(),
    }
}

#[test]
fn stopped_servers_are_named_before_and_after_the_loss_of_the_quorum() {
    let mut world = World::new();
    world.finds(&[]);
    world.others[1].report = None;
    assert!(world.finds(&["server_down n3"]).contains("One more failure stops the cluster"));
    world.server().leads = false;
    world.finds(&["no_leader n1"]);
    world.reports().for_each(|it| it.has_leader = false);
    assert!(world.finds(&["no_leader"]).contains("2 of 3 servers can be reached and elect one"));
    world.others[0].report = None;
    assert!(
        world.finds(&["no_quorum"]).contains("Missing: n2 at 10.0.0.2:8300, n3 at 10.0.0.3:8300.")
    );
}

#[test]
fn servers_without_a_log_do_not_count_for_a_quorum() {
    let mut world = World::new();
    world.server().leads = false;
    for report in world.reports() {
        report.has_leader = false;
        report.voters.clear();
    }
    let text = world.finds(&["no_quorum"]);
    assert!(text.contains("1 of 3 servers can vote"), "{text}");
    assert!(text.contains("the last copy of the data may be on n1"), "{text}");
}

#[test]
fn a_lost_server_from_before_a_recovery_is_no_second_cluster() {
    let mut world = World::new();
    world.others[1].report = None;
    world.others[1].server.cluster = Some(tribune_base::id::ClusterId(7));
    world.finds(&["server_down n3"]);
}

#[test]
fn voters_are_asked_even_if_gossip_does_not_know_them() {
    let mut world = World::new();
    world.stats.lan_members.servers.truncate(1);
    let names: Vec<_> = contacts(&world.stats).into_iter().map(|it| it.name).collect();
    assert_eq!(names, ["n2", "n3"]);
}

#[test]
fn a_cluster_stays_degraded_after_autopilot_has_removed_a_failed_server() {
    let mut world = World::new();
    world.others[1].report = None;
    world.server().servers.pop();
    world.finds(&["too_few_servers"]);
}

#[test]
fn a_client_agent_relies_on_the_reports_of_the_servers() {
    let mut world = World::new();
    world.stats = Stats { node: "c1".into(), ..Stats::default() };
    let full = Severity::Critical.finding("disk_full", "n2", String::new(), "");
    world.reports().for_each(|it| it.findings.push(full.clone()));
    world.finds(&["disk_full n2"]);
    world.others.iter_mut().for_each(|it| it.report = None);
    assert!(world.finds(&["no_servers c1"]).contains("n2 at 10.0.0.2:8300"));
}

#[test]
fn a_server_without_a_cluster_names_those_with_another_bootstrap_expect() {
    let mut world = World::new();
    *world.server() = ServerStats::default();
    assert!(world.finds(&["no_cluster n1"]).contains("until the leader admits it"));
    world.reports().for_each(|it| it.voters.clear());
    world.others[1].server.expect = 5;
    let text = world.finds(&["no_cluster n1"]);
    assert!(
        text.contains("2 can be reached: n1, n2.") && text.contains("or missing: n3."),
        "{text}"
    );
}

#[test]
fn a_closed_port_is_told_from_a_stopped_server() {
    let mut world = World::new();
    world.others[0].closed = Some(world.others[0].server.address);
    assert!(world.finds(&["port_closed n2"]).contains("Open TCP port 8300"));
}

#[test]
fn the_clock_that_differs_from_the_majority_is_blamed_unless_its_answer_was_slow() {
    let mut world = World::new();
    world.reports().take(1).for_each(|it| it.time.0 += 90_000);
    assert!(world.finds(&["clock_skew n2"]).contains("1m30s ahead of"));
    world.reports().skip(1).for_each(|it| it.time.0 += 90_000);
    assert!(world.finds(&["clock_skew n1"]).contains("1m30s behind"));
    world.others.iter_mut().for_each(|it| it.between.1.0 += 90_000);
    world.finds(&[]);
}

#[test]
fn a_disk_is_slow_while_most_recent_flushes_are_slow_or_one_does_not_end() {
    let mut world = World::new();
    world.flush(2, 1_000);
    world.pass(61);
    world.flush(300, 11);
    world.finds(&[]);
    world.flush(300, 1);
    world.finds(&["disk_slow n1"]);
    world.pass(61);
    world.finds(&[]);
    world.process.flush_wait = Duration::from_secs(9);
    world.finds(&["disk_slow n1"]);
    world.server().is_disk_full = true;
    world.finds(&["disk_full n1"]);
}

#[test]
fn free_space_is_compared_with_the_size_of_the_disk() {
    let mut world = World::new();
    for (free, total, count) in
        [(100, 500, 1), (900, 10_000, 1), (900, 5_000, 0), (5_000, 900_000, 0)]
    {
        world.process.resources.disk = Some(DiskSpace { free: free << 20, total: total << 20 });
        world.finds(&["disk_low n1"][..count]);
    }
}

#[test]
fn repeated_incidents_are_findings_for_ten_minutes() {
    let mut world = World::new();
    for _ in 0..3 {
        world.finds(&[]);
        for it in [Incident::MemberFailed("c1".into()), Incident::NewLeader, Incident::NewLeader] {
            world.journal.record(world.now, it);
        }
        world.pass(200);
    }
    world.finds(&["leader_unstable", "member_flapping c1"]);
    world.pass(1);
    world.finds(&[]);
}

#[test]
fn probes_that_succeed_only_with_a_detour_mean_that_udp_is_blocked() {
    for (indirect, failed, count) in [(19, 0, 1), (10, 0, 0), (20, 19, 0)] {
        let mut world = World::new();
        let counters = &mut world.process.total.counters;
        counters[Counter::Probes as usize] = 20;
        counters[Counter::ProbesIndirect as usize] = indirect;
        counters[Counter::ProbesFailed as usize] = failed;
        world.finds(&["udp_blocked n1"][..count]);
    }
}

#[test]
fn a_certificate_is_reported_near_the_end_of_its_life() {
    let mut world = World::new();
    let cases =
        [("a", 31, false), ("b", 29, false), ("c", 6, false), ("d", 2, true), ("e", 0, true)];
    let certificates = cases.map(|(node, days, is_renewed)| {
        let [end, authority_end] = [days, days + 20].map(|it| WallTime(TIME.0 + it * DAY));
        Certificate { node: node.into(), end, authority_end: Some(authority_end), is_renewed }
    });
    world.stats.lan_members.certificates = certificates.into();
    let want = [" c", " e", "", " b"].map(|it| format!("certificate_expiring{it}"));
    let text = world.finds(&want.each_ref().map(String::as_str));
    assert!(text.contains("critical: The TLS certificate of e has expired"), "{text}");
}

#[test]
fn independent_problems_are_all_reported_in_the_order_of_their_severity() {
    let mut world = World::new();
    world.others[0].server.cluster = Some(tribune_base::id::ClusterId(7));
    world.journal.on_backup(Some("no such directory".into()));
    world
        .journal
        .record(world.now, Incident::Refused { address: "a:1".into(), reason: "is\ntaken".into() });
    world.stats.failed_datacenters = vec!["dc2".into()];
    world.stats.lan_members.failed_clients = vec!["c".into(); 10];
    world.stats.lan_members.versions =
        ["1", "2"].map(|it| (it.to_owned(), vec!["n".into()])).into();
    world.process.total.counters[Counter::GossipUnreadable as usize] = 1;
    (world.process.resources.open_files, world.process.resources.open_files_max) =
        (500, Some(1_024));
    world.server().commit = Index(20_000);
    world.server().servers[2].last_contact = Some(Duration::ZERO);
    let text = world.finds(&[
        "split_cluster",
        "backup_failed n1",
        "datacenter_down dc2",
        "gossip_key n1",
        "member_refused a:1",
        "open_files n1",
        "server_lagging n3",
        "clients_failed",
        "mixed_versions",
    ]);
    assert!(text.contains("c, c and 2 more.") && text.contains("is taken"), "{text}");
}

#[test]
fn a_server_at_the_address_of_a_stopped_one_does_not_answer_for_it() {
    let mut world = World::new();
    world.others[1].report = world.others[0].report.clone();
    world.finds(&["server_down n3"]);
}

#[test]
fn a_server_that_was_replaced_at_its_address_is_not_missed() {
    let mut world = World::new();
    let mut old = Contact { report: None, ..world.others[0].clone() };
    (old.server.name, old.server.is_alive) = ("old".into(), false);
    world.others.insert(0, old);
    world.finds(&[]);
}

#[test]
fn a_follower_without_progress_and_an_incomplete_log_are_reported() {
    let mut world = World::new();
    world.server().commit = Index(2);
    let follower = &mut world.server().servers[2];
    (follower.last_contact, follower.healthy) = (Some(Duration::ZERO), false);
    world.finds(&[]);
    world.process.time = TIME + Duration::from_secs(3);
    world.journal.set_log_incomplete(true);
    world.finds(&["log_incomplete n1", "server_lagging n3"]);
}
