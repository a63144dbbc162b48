use tribune_base::id::NodeId;

use super::*;

fn definition(passing: u32, warning: u32, critical: u32) -> CheckDefinition {
    CheckDefinition {
        success_before_passing: passing,
        failures_before_warning: warning,
        failures_before_critical: critical,
        ..CheckDefinition::default()
    }
}

#[test]
fn thresholds_delay_changes_of_the_status() {
    // The results (`p`, `w` or `c`), and the status after each. `-` means that the old one stays.
    let cases = [
        ("without thresholds", (0, 0, 0), "pcwp", "pcwp"),
        ("thresholds of one", (1, 1, 1), "pcwp", "pcwp"),
        ("a first success", (3, 0, 3), "p", "p"),
        ("a first failure", (3, 0, 3), "c", "c"),
        ("failures in a row", (0, 0, 3), "pccpccc", "p--p--c"),
        ("a warning does not count as a failure", (0, 0, 2), "pwcwccw", "pw-w-cw"),
        ("a warning counts as a success", (2, 0, 0), "pwcwpcww", "pwc-pc-w"),
        ("successes in a row", (3, 0, 0), "cppcppp", "c--c--p"),
        ("a warning before critical", (0, 2, 4), "pccccc", "p-wwcc"),
        ("a failure does not improve the status", (5, 1, 3), "cpccc", "c-ccc"),
        ("no threshold for warnings", (0, 0, 3), "pcccc", "p--cc"),
    ];
    for (name, (passing, warning, critical), results, want) in cases {
        let mut thresholds = Thresholds::new(&definition(passing, warning, critical));
        let mut current = Status::Critical;
        let got = results.chars().map(|it| {
            let new = thresholds.count(current, status(it));
            current = new.unwrap_or(current);
            new.map_or('-', letter)
        });
        assert_eq!(got.collect::<String>(), want, "{name}: {results}");
    }
}

#[test]
fn the_status_after_a_sequence_of_results_is_that_of_the_original() {
    // The thresholds for passing and for critical, the results, and the status that the original showed
    // before the first result and after each one.
    let cases = [
        ((0, 0), "wwcwccpwwccccwccccwwpppwwwccpp", "cwwcwccpwwccccwccccwwpppwwwccpp"),
        ((0, 3), "pppcccccwwppppwwwwwwwccppppppp", "cpppppcccwwppppwwwwwwwwwppppppp"),
        ((2, 0), "wwwwpppppccpcccwwppwwwccwwpppp", "cwwwwpppppcccccccwppwwwcccwpppp"),
        ((2, 0), "pppppcccwwwwwwwwwwwpcccccppppp", "ppppppccccwwwwwwwwwwpccccccpppp"),
        ((2, 2), "cwwwccpwwwwwcpppppwwpppwppwppp", "pccwwwccwwwwwwwppppwwpppwppwppp"),
        ((2, 3), "cpppwccccppwwwwwwwwwppppcccwww", "cccppwwwcccpwwwwwwwwwppppppccww"),
        ((3, 0), "ppcccpwcccpwwwwwwwppppwwwppwww", "cppccccccccccwwwwwwppppwwwppwww"),
        ((3, 2), "ppcccccwppppwwwwwwwccppppppppp", "cpppccccccpppwwwwwwwwcccppppppp"),
        ((3, 3), "cppppwwwpccpccppppwwccwppcpwwp", "ccccppwwwppppppppppwwwwwwppppwp"),
        ((4, 0), "wwwpwwwwcwwwwpccccccwwpwccwwpp", "cwwwpwwwwccccwpcccccccccwcccccp"),
    ];
    for ((passing, critical), results, want) in cases {
        let mut thresholds = Thresholds::new(&definition(passing, 0, critical));
        let mut got = want[..1].to_owned();
        for result in results.chars() {
            let old = status(got.chars().last().unwrap());
            got.push(letter(thresholds.count(old, status(result)).unwrap_or(old)));
        }
        assert_eq!(got, want, "{passing} {critical} {results}");
    }
}

fn status(letter: char) -> Status {
    match letter {
        'p' => Status::Passing,
        'w' => Status::Warning,
        _ => Status::Critical,
    }
}

fn letter(status: Status) -> char {
    status.as_str().chars().next().unwrap()
}

#[test]
fn truncated_output_has_a_note() {
    assert_eq!(truncate("abc", 3), "abc");
    assert_eq!(truncate("abcdefghij", 4), "abcd ... (captured 4 of 10 bytes)");
    assert_eq!(truncate("aüb", 2), "a ... (captured 1 of 4 bytes)");
    assert_eq!(truncate("abc", 0), " ... (captured 0 of 3 bytes)");
}

fn at(seconds: u64) -> Instant {
    Instant::from_start(Duration::from_secs(seconds))
}

fn outcome(status: Status, output: &str) -> CheckOutcome {
    CheckOutcome { status, output: output.into() }
}

fn check() -> LocalCheck {
    LocalCheck {
        definition: CheckDefinition::default(),
        origin: Origin::Api,
        row: Check { status: Status::Passing, ..Check::default() },
        source: CheckSource::Maintenance,
        output_max: 100,
        deregister_after: Some(Duration::from_secs(60)),
        critical_since: None,
        deferred: None,
        timer: None,
    }
}

#[test]
fn a_new_output_without_a_new_status_is_deferred() {
    let config = Config::new("n1", NodeId::default(), "10.0.0.1");
    let mut rng = Rng::new(1);
    let mut check = check();
    let mut observe = |check: &mut LocalCheck, now, status, output| {
        check.observe(at(now), outcome(status, output), &config, &mut rng)
    };
    assert_eq!(observe(&mut check, 0, Status::Passing, ""), Change::Nothing);
    // The first output is sent at once.
    assert_eq!(observe(&mut check, 0, Status::Passing, "first"), Change::Now);
    assert_eq!(observe(&mut check, 1, Status::Passing, "a"), Change::Later);
    let deferred = check.deferred.unwrap();
    assert!(at(1 + 150) <= deferred && deferred < at(1 + 450), "{deferred:?}");
    assert_eq!(observe(&mut check, 2, Status::Passing, "b"), Change::Later);
    assert_eq!((check.deferred, check.row.output.as_str()), (Some(deferred), "b"));
    // A new status is sent at once, together with the output.
    assert_eq!(observe(&mut check, 3, Status::Critical, "c"), Change::Now);
    assert_eq!(check.deferred, None);
}

#[test]
fn the_time_until_deregistration_starts_when_a_check_becomes_critical() {
    let config = Config::new("n1", NodeId::default(), "10.0.0.1");
    let mut rng = Rng::new(1);
    let mut check = check();
    let steps = [
        (0, Status::Critical, false),
        (50, Status::Critical, false),
        (61, Status::Critical, true),
        (62, Status::Warning, false),
        (63, Status::Critical, false),
        (123, Status::Critical, false),
        (124, Status::Critical, true),
    ];
    for (now, status, want) in steps {
        check.observe(at(now), outcome(status, &now.to_string()), &config, &mut rng);
        assert_eq!(check.deregister_timeout_elapsed(at(now)), want, "at {now}");
    }
}

#[test]
fn first_runs_are_spread_over_the_interval() {
    let mut rng = Rng::new(7);
    let interval = Duration::from_secs(10);
    let spec = CheckSpec::Tcp { address: "a:1".into(), tls: None };
    let mut due = || {
        let probe =
            Probe::new(spec.clone(), interval, interval, &definition(0, 0, 0), at(5), &mut rng);
        probe.deadline().unwrap()
    };
    let dues: Vec<_> = (0..1000).map(|_| due()).collect();
    assert!(dues.iter().all(|it| (at(5)..at(15)).contains(it)));
    let early = dues.iter().filter(|it| **it < at(10)).count();
    assert!((400..600).contains(&early), "{early} of 1000 in the first half");
}
