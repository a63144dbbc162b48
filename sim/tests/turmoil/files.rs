//! Scenario files, as `sim run FILE` runs them.

use std::fs;
use std::rc::Rc;

use tribune_sim::scenario::{self, Kind, Report, Scenario, Timeline, WorstCase, shrink};
use tribune_sim::turmoil::tap::Tap;

use super::for_each_seed;

const SMALL: &str = r#"
datacenter "dc1" { servers = 1, agents = 2 }
service "web" { on = "dc1-a2", check_interval = "1s" }
client "app" { on = "dc1-a1", lookup = "web" }
client "writer" { on = "dc1-a1", write = "key" }
fault { crash = "dc1-n1", at = "1s", for = "100ms" }
fault { fail_check = "web", on = "dc1-a2", at = "8s", for = "2s..8s" }
duration = "20s"
expect "app" { failed_at_most = "1s" }
"#;

fn run(scenario: &Scenario, seed: u64) -> Report {
    let timeline = Timeline::draw(scenario, seed);
    let run = scenario::run(Rc::new(scenario.clone()), timeline, &Tap::default(), &mut |_| {});
    run.expect("the cluster starts").0
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn each_example_meets_its_expectations() {
    for name in [
        "zone-loss",
        "failover",
        "quorum-loss",
        "lock",
        "replicated-keys",
        "three-or-five",
        "primary-loss",
    ] {
        let text = fs::read_to_string(format!("scenarios/{name}.hcl")).unwrap();
        let scenario = Scenario::parse(&text).unwrap();
        for_each_seed(5, |seed| {
            let report = run(&scenario, seed);
            assert!(report.has_passed(&scenario), "{}", report.text(&scenario, name));
            assert!(report.rows.iter().any(|it| !it.periods.is_empty()), "{name} has no effect");
        });
    }
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn the_planted_bug_that_keeps_failed_instances_without_a_quorum_is_detected() {
    use tribune_base::bug::{Bug, with};
    let text = fs::read_to_string("scenarios/quorum-loss.hcl").unwrap();
    let scenario = Scenario::parse(&text).unwrap();
    assert!(!with(Bug::D10, || run(&scenario, 0)).has_passed(&scenario));
}

#[test]
fn an_unmet_expectation_shrinks_to_its_fault_and_repeats() {
    let scenario = Scenario::parse(SMALL).unwrap();
    let report = run(&scenario, 1);
    assert_eq!(report.json(&scenario), run(&scenario, 1).json(&scenario));
    let (needed, _) = shrink(&scenario, &report, || {}).expect("the only instance fails");
    assert_eq!(needed.fault_count(), 1);
    assert_eq!(needed.json(&scenario)[0]["Text"], "failure of web on dc1-a2");
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn the_worst_case_is_the_seed_with_the_longest_outage() {
    let scenario = Scenario::parse(SMALL).unwrap();
    let expectation = |report: &Report| report.json(&scenario)["Expectations"][0].clone();
    let all = (0..6).map(|seed| expectation(&run(&scenario, seed)));
    let longest = all.rev().max_by_key(|it| (it["Longest"].as_f64().unwrap() * 1e3) as u64);
    let found = WorstCase::search(&scenario, 0, 6, 2, || {}).unwrap();
    assert_eq!(Some(expectation(found.worst(&scenario))), longest);
    assert!(!found.has_passed(&scenario));
}

#[test]
fn a_client_has_only_the_permissions_of_its_policy() {
    let scenario = Scenario::parse(
        r#"datacenter "dc1" { servers = 1 }
           settings "all" { secure = true }
           policy "narrow" { rules = "key \"mine\" { policy = \"write\" }" }
           client "allowed" { on = "all", write = "mine", policy = "narrow" }
           client "denied" { on = "all", write = "other", policy = "narrow" }
           duration = "2s""#,
    );
    let rows = run(&scenario.unwrap(), 0).rows;
    assert_eq!(rows[0].periods, []);
    assert!(rows[1].periods[0].detail.starts_with("403 "), "{rows:?}");
}

#[test]
fn a_slow_reader_has_no_trouble_without_a_fault() {
    let scenario = Scenario::parse(
        r#"datacenter "dc1" { servers = 1 }
           policy "unused" { rules = "" }
           client "reader" { on = "all", read = "key", interval = "30s", policy = "unused" }
           client "writer" { on = "all", write = "key" }
           duration = "2s""#,
    );
    assert_eq!(run(&scenario.unwrap(), 0).rows[0].periods, []);
}

/// dc2 is cut off from its primary and then promoted, while dc1 goes on writing.
const FORCED: &str = r#"datacenter "dc1" { servers = 1 }
datacenter "dc2" { servers = 1 }
settings "all" { secure = true, primary_datacenter = "dc1" }
action { share = "config/" }
client "writer" { on = "dc1-n1", write = "config/" }
client "revoker" { on = "dc1-n1", revoke = 4, interval = "1s" }
client "monitor" { on = "dc2-n1", status = "dc2" }
fault { isolate = "dc2", at = "2s", for = "25s" }
action { promote = "dc2", force = true, at = "3s" }
duration = "60s"
expect "writer" { lost_at_most = "5s" }
expect "revoker" { lost_at_most = "5s" }
expect "monitor" { lag_at_most = "1s" }
"#;

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn a_forced_promotion_loses_the_writes_of_the_old_primary_which_lists_them() {
    let scenario = Scenario::parse(FORCED).unwrap();
    let report = run(&scenario, 1);
    let (json, text) = (report.json(&scenario), report.text(&scenario, ""));
    assert!(report.breaks_no_invariant() && text.contains("or is listed as lost"), "{text}");
    assert!(json["Actions"][0]["Error"].is_null(), "{text}");
    assert!(text.contains("dc1: 2 revocations"), "{text}");
    assert_eq!([0, 1, 2].map(|it| json["Expectations"][it]["Met"] == true), [false, true, false]);
}

#[cfg(feature = "planted-bugs")]
#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn a_planted_loss_that_no_datacenter_lists_breaks_an_invariant() {
    use tribune_base::bug::{Bug, with};

    let scenario = Scenario::parse(FORCED).unwrap();
    let text = with(Bug::F04, || run(&scenario, 1)).text(&scenario, "");
    assert!(text.contains("listed as lost (FD-3)"), "{text}");
}

#[test]
#[cfg_attr(unoptimised, ignore = "use .ci/run searches")]
fn a_planned_promotion_loses_nothing_and_a_restore_the_writes_since_its_backup() {
    let scenario = Scenario::parse(
        r#"datacenter "dc1" { servers = 1 }
           datacenter "dc2" { servers = 1 }
           client "global" { on = "dc1-n1", write = "config/" }
           client "local" { on = "dc1-n1", write = "own/" }
           action { share = "config/", at = "0s" }
           action { drain = "dc1", after = "1s" }
           action { promote = "dc2", at = "6s" }
           action { backup = "dc1", at = "8s" }
           action { restore = "dc1", at = "11s" }
           duration = "14s"
           expect "global" { lost_at_most = "0s" }
           expect "local" { lost_at_most = "0s" }"#,
    )
    .unwrap();
    let report = run(&scenario, 1);
    let (json, text) = (report.json(&scenario), report.text(&scenario, ""));
    assert!(report.breaks_no_invariant() && !text.contains("WARNING"), "{text}");
    assert_eq!(report.first_unmet(&scenario), Some(1), "{text}");
    let lost = json["Expectations"][1]["Longest"].as_f64().unwrap();
    assert!((2.5..3.5).contains(&lost), "{text}");
}

#[test]
fn a_retired_datacenter_gets_no_change_and_its_logins_go_on() {
    let scenario = Scenario::parse(
        r#"datacenter "dc1" { servers = 1 }
           datacenter "dc2" { servers = 1 }
           settings "all" { secure = true, primary_datacenter = "dc1" }
           action { share = "config/" }
           client "writer" { on = "dc1-n1", write = "config/version" }
           client "reader" { on = "dc2-n1", read = "config/version" }
           client "job" { on = "dc2-n1", login = "ci", interval = "1s" }
           client "remote-job" { on = "dc2-n1", login = "ci", interval = "1s", datacenter = "dc1" }
           action { retire = "dc2", at = "2s" }
           duration = "8s""#,
    )
    .unwrap();
    let report = run(&scenario, 1);
    let text = report.text(&scenario, "");
    assert!(report.breaks_no_invariant() && !text.contains("WARNING"), "{text}");
    let seen = report.rows.iter().map(|row| Vec::from_iter(row.periods.iter().map(|it| it.kind)));
    assert_eq!(Vec::from_iter(seen), [&[][..], &[Kind::Stale], &[], &[Kind::Failed]], "{text}");
}
