//! Tests with clusters written as lines. A letter is a server, in upper case if it has a vote. `a` is the
//! leader.
//!
//! | mark | meaning |
//! | --- | --- |
//! | none | alive, has just answered, and has all entries |
//! | `!` | has left the pool |
//! | `?` | has failed, and may return |
//! | `~` | alive, but silent for a second |
//! | `-` | alive, but its log is far behind |
//! | `<` | alive, but its log ends in an older term |
//! | `r` | a healthy read replica |

use tribune_base::id::Term;

use super::*;

/// An autopilot that checks one line after the other.
struct Setup {
    autopilot: Autopilot,
    settings: Settings,
    now: Instant,
    leader: LogId,
}

impl Default for Setup {
    fn default() -> Self {
        let autopilot = Autopilot::new(Instant::START, Duration::from_millis(500));
        let leader = LogId::new(Term(3), Index(1_000));
        Self { autopilot, settings: Settings::default(), now: Instant::START, leader }
    }
}

impl Setup {
    fn with(settings: Settings) -> Self {
        Self { settings, ..Self::default() }
    }

    /// Returns the decision for a line, and moves the time to the next check.
    fn check(&mut self, line: &str) -> String {
        let servers = servers(line, self.leader);
        let decision = self.autopilot.check(self.now, &self.settings, self.leader, &servers);
        self.now = self.autopilot.poll_timeout();
        match decision {
            None => String::new(),
            Some(Decision::Promote(id)) => format!("promote {}", letter(id)),
            Some(Decision::Remove(id)) => format!("remove {}", letter(id)),
        }
    }

    /// Repeats a line until there is a decision. Returns it, and the seconds until then.
    fn wait(&mut self, line: &str) -> Option<(u64, String)> {
        let start = self.now;
        for _ in 0..400 {
            let at = self.now.since(start).as_secs();
            let decision = self.check(line);
            if !decision.is_empty() {
                return Some((at, decision));
            }
        }
        None
    }
}

fn servers(line: &str, leader: LogId) -> Vec<ServerObservation> {
    let server = |word: &str| {
        let (name, mark) = word.split_at(1);
        let older = LogId::new(Term(leader.term.0 - 1), leader.index);
        let behind = LogId::new(leader.term, Index(leader.index.0 - 251));
        let alive = !["!", "?"].contains(&mark);
        let millis = if mark == "~" { 1_000 } else { 100 };
        ServerObservation {
            id: id(name),
            voter: name.to_uppercase() == name,
            alive,
            may_return: mark != "!",
            read_replica: mark == "r",
            last_contact: alive.then(|| Duration::from_millis(millis)),
            last_log: match mark {
                "<" => older,
                "-" => behind,
                _ => leader,
            },
        }
    };
    line.split_whitespace().map(server).collect()
}

fn id(name: &str) -> ServerId {
    ServerId(u128::from(name.to_lowercase().as_bytes()[0] - b'a' + 1))
}

fn letter(id: ServerId) -> char {
    char::from(b'a' + id.0 as u8 - 1)
}

#[test]
fn the_failure_tolerance_counts_healthy_voters_beyond_a_quorum() {
    let cases = [
        ("A", true, 0),
        ("A B", true, 0),
        ("A B C", true, 1),
        ("A B C D", true, 1),
        ("A B C D E", true, 2),
        // Servers without a vote do not change the tolerance, but their health counts.
        ("A B C d e", true, 1),
        ("A B C d!", false, 1),
        ("A B C!", false, 0),
        ("A B C~", false, 0),
        ("A B C-", false, 0),
        ("A B C<", false, 0),
        ("A B C D E!", false, 1),
        // Fewer than a quorum are healthy.
        ("A B! C!", false, 0),
        ("A B! C! D! E", false, 0),
    ];
    for (line, healthy, tolerance) in cases {
        let mut setup = Setup::default();
        setup.check(line);
        let got = (setup.autopilot.is_healthy(), setup.autopilot.failure_tolerance());
        assert_eq!(got, (healthy, tolerance), "{line}");
    }
}

#[test]
fn a_dead_server_is_removed_if_enough_voters_remain() {
    let remove = |secs, name| Some((secs, format!("remove {name}")));
    let cases = [
        ("A", None),
        ("A B", None),
        ("A B C", None),
        // Only the leader would remain.
        ("A B!", None),
        ("A B C!", remove(10, 'c')),
        ("A B C D!", remove(10, 'd')),
        ("A B C! D!", None),
        ("A B C D! E!", remove(10, 'd')),
        ("A B C! D! E!", None),
        // These servers are unhealthy, but alive.
        ("A B C~", None),
        ("A B C-", None),
        ("A B C<", None),
        // Dead servers without a vote are always removed, and before dead voters.
        ("A B c!", remove(10, 'c')),
        ("A b! c! d!", remove(10, 'b')),
        ("A B! c!", remove(10, 'c')),
        ("A B C! d!", remove(10, 'd')),
    ];
    for (line, want) in cases {
        assert_eq!(Setup::default().wait(line), want, "{line}");
    }
}

#[test]
fn one_of_three_servers_has_minutes_to_return_unless_it_has_left_or_is_replaced() {
    for (line, secs) in [("A B C?", 600), ("A B C!", 10), ("A B C? d", 10), ("A B C? D", 10)] {
        assert_eq!(Setup::default().wait(line), Some((secs, "remove c".to_owned())), "{line}");
    }
}

#[test]
fn the_settings_limit_which_servers_are_removed() {
    let cases = [
        ("A B C!", true, 2, Some("remove c")),
        ("A B C!", true, 3, None),
        ("A B C D! E!", true, 3, Some("remove d")),
        ("A B C D! E!", true, 4, None),
        // The limit applies to voters only.
        ("A B c!", true, 3, Some("remove c")),
        ("A B C!", false, 0, None),
        ("A B c!", false, 0, None),
    ];
    for (line, cleanup_dead_servers, min_quorum, want) in cases {
        let settings = Settings { cleanup_dead_servers, min_quorum, ..Settings::default() };
        let decision = Setup::with(settings).wait(line).map(|it| it.1);
        assert_eq!(decision.as_deref(), want, "{line} {cleanup_dead_servers} {min_quorum}");
    }
}

#[test]
fn a_new_vote_waits_until_a_silent_voter_is_removed_or_cannot_be() {
    let cases = [
        (true, 0, "A B C? d", (10, "remove c")),
        (true, 3, "A B C? d", (10, "promote d")),
        (false, 0, "A B C? d", (10, "promote d")),
        (true, 0, "A B C~ d", (40, "promote d")),
        (true, 0, "A B C- d", (0, "promote d")),
    ];
    for (cleanup_dead_servers, min_quorum, line, (secs, want)) in cases {
        let mut settings = Settings { cleanup_dead_servers, min_quorum, ..Settings::default() };
        settings.server_stabilization_time = Duration::ZERO;
        assert_eq!(Setup::with(settings).wait(line), Some((secs, want.to_owned())), "{line}");
    }
}

#[test]
fn a_server_that_returns_without_its_log_between_two_checks_is_not_stable() {
    let mut setup = Setup::default();
    assert_eq!(setup.wait("A B C"), None);
    assert_eq!(setup.check("A B c-"), "");
    assert_eq!(setup.wait("A B c"), Some((10, "promote c".to_owned())));

    assert_eq!(setup.wait("A B C"), None);
    let (now, servers) = (setup.now - Duration::from_secs(1), servers("A B c-", setup.leader));
    assert_eq!(setup.autopilot.check(now, &setup.settings, setup.leader, &servers), None);
    assert_eq!(setup.autopilot.decide(now, &setup.settings, &servers), None);
}

#[test]
fn a_read_replica_gets_no_vote_and_replaces_no_voter() {
    assert_eq!(Setup::default().wait("A B C dr"), None);
    assert_eq!(Setup::default().wait("A B C dr e"), Some((10, "promote e".to_owned())));
    assert_eq!(Setup::default().wait("A B C? dr"), Some((600, "remove c".to_owned())));
}

#[test]
fn a_server_that_returns_is_not_dead() {
    let mut setup = Setup::default();
    for _ in 0..5 {
        assert_eq!(setup.check("A B C!"), "");
    }
    assert_eq!(setup.check("A B C"), "");
    assert_eq!(setup.wait("A B C!"), Some((10, "remove c".to_owned())));
}

#[test]
fn a_decision_is_repeated_until_it_is_carried_out() {
    let mut setup = Setup::default();
    assert_eq!(setup.wait("A B C D! E!"), Some((10, "remove d".to_owned())));
    // The leader could not remove the server yet.
    assert_eq!(setup.check("A B C D! E!"), "remove d");
    assert_eq!(setup.check("A B C E!"), "remove e");
    assert_eq!(setup.check("A B C"), "");

    let mut setup = Setup::default();
    assert_eq!(setup.wait("A B C d e"), Some((10, "promote d".to_owned())));
    assert_eq!(setup.check("A B C d e"), "promote d");
    assert_eq!(setup.check("A B C D e"), "promote e");
    assert_eq!(setup.check("A B C D E"), "");
}

#[test]
fn dead_servers_are_removed_before_new_ones_are_promoted() {
    let mut setup = Setup::default();
    assert_eq!(setup.wait("A B C! d"), Some((10, "remove c".to_owned())));
    assert_eq!(setup.check("A B d"), "promote d");
}

#[test]
fn a_server_gets_a_vote_after_it_was_healthy_without_interruption() {
    let mut setup = Setup::default();
    for mark in ["~", "-", "<"] {
        assert_eq!(setup.wait(&format!("A B C d{mark}")), None, "{mark}");
    }
    for _ in 0..5 {
        assert_eq!(setup.check("A B C d"), "");
    }
    assert_eq!(setup.check("A B C d~"), "");
    let (secs, decision) = setup.wait("A B C d").unwrap();
    assert_eq!(decision, "promote d");
    // Ten seconds of health, and up to ten more until the next search for a server to promote.
    assert!((10..=20).contains(&secs), "{secs}");
}

#[test]
fn a_server_gets_a_vote_at_once_if_the_stabilization_time_is_zero() {
    let settings = Settings { server_stabilization_time: Duration::ZERO, ..Settings::default() };
    assert_eq!(Setup::with(settings).check("A b"), "promote b");
}

#[test]
fn a_healthy_server_may_miss_entries_from_after_the_last_check() {
    let mut setup = Setup::default();
    setup.check("A B C");
    let before = setup.leader;
    setup.leader.index = Index(100_000);
    // At the last check, the servers had all entries.
    let mut seen = servers("A B C", setup.leader);
    seen[1].last_log = before;
    seen[2].last_log = LogId::new(before.term, Index(before.index.0 - 251));
    setup.autopilot.check(setup.now, &setup.settings, setup.leader, &seen);
    let healthy = |name| setup.autopilot.server(id(name)).unwrap().healthy;
    assert_eq!(["a", "b", "c"].map(healthy), [true, true, false]);
}

#[test]
fn the_health_of_a_server_has_the_time_of_its_last_change() {
    let mut setup = Setup::default();
    let mut since = |line| {
        setup.check(line);
        let health = setup.autopilot.server(id("b"))?;
        Some((health.healthy, health.since.since_start().as_secs()))
    };
    assert_eq!(since("A B"), Some((true, 0)));
    assert_eq!(since("A B"), Some((true, 0)));
    assert_eq!(since("A B~"), Some((false, 4)));
    assert_eq!(since("A B!"), Some((false, 4)));
    assert_eq!(since("A B"), Some((true, 8)));
    assert_eq!(since("A"), None);
    // The server was removed, so its health starts again.
    assert_eq!(since("A B"), Some((true, 12)));
}

#[test]
fn the_autopilot_decides_nothing_between_two_checks() {
    let mut autopilot = Autopilot::new(Instant::START, Duration::from_millis(500));
    let leader = LogId::new(Term(1), Index(500));
    let settings = Settings { server_stabilization_time: Duration::ZERO, ..Settings::default() };
    let mut check = |millis| {
        let now = Instant::from_start(Duration::from_millis(millis));
        autopilot.check(now, &settings, leader, &servers("A b", leader))
    };
    assert_eq!(check(0), Some(Decision::Promote(id("b"))));
    assert_eq!(check(1_999), None);
    assert_eq!(check(2_000), Some(Decision::Promote(id("b"))));
}

#[test]
fn a_server_that_answers_but_stores_no_more_entries_is_unhealthy() {
    let mut setup = Setup::default();
    let start = setup.leader;
    let mut check = |leader: u64, follower: u64| {
        let at = |more| LogId::new(start.term, Index(start.index.0 + more));
        let mut servers = servers("A B C", at(leader));
        servers[2].last_log = at(follower);
        setup.autopilot.check(setup.now, &setup.settings, at(leader), &servers);
        setup.now = setup.autopilot.poll_timeout();
        (setup.autopilot.is_healthy(), setup.autopilot.failure_tolerance())
    };
    assert_eq!(check(0, 0), (true, 1));
    assert_eq!(check(2, 0), (true, 1), "the entries may be on their way");
    assert_eq!(check(2, 0), (false, 0));
    assert_eq!(check(2, 1), (true, 1), "the server catches up");
    assert_eq!(check(2, 2), (true, 1));
    assert_eq!(check(2, 2), (true, 1), "there is nothing to store");
}
