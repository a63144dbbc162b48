use std::collections::BTreeSet;

use super::report::Sample;
use super::*;
use crate::turmoil::wan::Verdicts;

/// Three lines, which each file of these tests begins with.
const HEAD: &str = r#"datacenter "dc1" { zones = ["a", "b"], servers = 3, agents = 2 }
service "web" { on = "dc1/agents" }
client "app" { on = "dc1-a1", lookup = "web" }
"#;

fn parse(rest: &str) -> Scenario {
    Scenario::parse(&format!("{HEAD}{rest}")).expect("the file is valid")
}

const fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

#[test]
fn a_mistake_has_its_line_and_cause() {
    let fault =
        |members| format!("fault {{ crash = \"dc1-n1\", at = \"1s\" }}\nfault {{\n{members}\n}}");
    let cases = [
        ("servise \"db\" {}".to_owned(), 4, "servise is not known here"),
        ("service \"web\" { on = \"all\" }".to_owned(), 4, "defined twice"),
        ("service \"db\" {\non = \"dc2\"\n}".to_owned(), 5, "\"dc2\" names no machine"),
        ("service \"DB\" { on = \"all\" }".to_owned(), 4, "1 to 40 of a-z"),
        ("client \"b\" { on = \"all\", lookup = \"db\" }".to_owned(), 4, "Known: web"),
        ("client \"b\" { on = \"all\" }".to_owned(), 4, "needs one of: lookup"),
        ("client \"b\" { on = \"all\", read = \"a?b\" }".to_owned(), 4, "must be a key"),
        ("datacenter \"dc2\" { servers = 48 }".to_owned(), 4, "at most 50 machines"),
        ("datacenter \"dc2\" { agents = 1 }".to_owned(), 4, "needs servers"),
        ("expect \"app\" { no_holder_at_most = \"1s\" }".to_owned(), 4, "Known: failed_at_most"),
        ("settings \"all\" {\nprimary_datacentre = \"dc1\"\n}".to_owned(), 5, "primary_datacentre"),
        ("settings \"all\" { performance {\nraft_multiplier = 99 } }".to_owned(), 5, "multiplier"),
        ("duration = \"1s\"\nduration = \"2s\"".to_owned(), 5, "already set in line 4"),
        ("settings \"all\" {\nprimary_datacenter = \"dc9\"\n}".to_owned(), 5, "Known: dc1"),
        ("client \"b\" { on = \"all\", read = \"a\", timeout = \"50ms\" }".to_owned(), 4, "250ms"),
        ("action { promote = \"dc2\", at = \"1s\" }".to_owned(), 4, "Known: dc1"),
        ("action { drain = \"dc1\" }".to_owned(), 4, "either at or after"),
        ("action { share = \"config\" }".to_owned(), 4, "must be a folder"),
        ("action { restore = \"dc1\", at = \"1s\" }".to_owned(), 4, "needs a backup"),
        ("client \"b\" { on = \"all\", revoke = 5 }".to_owned(), 4, "needs access control"),
        ("client \"b\" { on = \"all\", login = \"ci\" }".to_owned(), 4, "needs access control"),
        ("client \"b\" { on = \"all\", login = \"a/b\" }".to_owned(), 4, "must be a name"),
        ("action { retire = \"dc1\", at = \"1s\" }".to_owned(), 4, "needs another datacenter"),
        (fault("isolate = \"all\"\nat = \"1s\""), 5, "no effect"),
        (fault("fail_check = \"web\"\non = \"servers\"\nat = \"1s\""), 5, "no instance"),
        (fault("crash = \"all\"\nat = 5"), 7, "with its unit"),
        (fault("crash = \"all\"\nat = \"9s..5s\""), 7, "shorter duration first"),
        (fault("crash = \"all\""), 5, "either at or after"),
        (fault("crash = \"all\"\nafter = \"1s\""), 5, "an end of the fault before"),
        (fault("crash = \"app/holder\"\nat = \"1s\""), 6, "takes no lock"),
        (fault("crash = \"all\"\nat = \"9s\"") + "\nduration = \"5s\"", 5, "after the duration"),
    ];
    for (rest, line, cause) in cases {
        let mistake = Scenario::parse(&format!("{HEAD}{rest}")).expect_err(&rest);
        assert!(mistake.line == Some(line) && mistake.cause.contains(cause), "{rest}: {mistake:?}");
    }
}

#[test]
fn a_setting_takes_effect_or_is_named() {
    let scenario = parse(
        "settings \"dc1/agents\" {\ndns_config { only_passing = true\nservice_ttl { web = \"5s\" } }\n}",
    );
    let only_passing = scenario.settings.configs.iter().map(|it| it.dns.only_passing);
    assert_eq!(Vec::from_iter(only_passing), [false, false, false, true, true]);
    assert_eq!(scenario.settings.left_out, [("dns_config.service_ttl".to_owned(), 6)]);
}

#[test]
fn the_book_lists_the_modelled_settings() {
    let page = include_str!("../../../docs/scenarios.md");
    let listed = page.split("These take effect:").nth(1).and_then(|it| it.split("\n\n").next());
    let names = listed.expect("the page has the list").split('`').skip(1).step_by(2);
    assert_eq!(Vec::from_iter(names), settings::MODELLED);
}

#[test]
fn a_link_stays_cut_until_the_last_of_its_faults_ends() {
    let scenario = parse(
        r#"fault { isolate = "dc1/b", at = "1s", for = "4s" }
           fault { isolate = "dc1/leader", direction = "out", at = "3s", for = "4s" }"#,
    );
    let mut timeline = Timeline::draw(&scenario, 0);
    assert_eq!(timeline.changes(), BTreeSet::from([1, 3, 5, 7].map(seconds)));
    // The fault stays with the server that has led at its beginning.
    let mut links_of_n2 = |at, leader| {
        let conditions = timeline.advance(&scenario, seconds(at), |_| Some(leader));
        [(1, 0), (0, 1), (1, 4)].map(|(from, to)| conditions.passes(from, to))
    };
    assert_eq!(links_of_n2(1, 1), [false, false, true]);
    assert_eq!(links_of_n2(3, 1), [false, false, false]);
    assert_eq!(links_of_n2(5, 0), [false, true, false]);
    assert_eq!(links_of_n2(7, 0), [true, true, true]);
}

/// Whether "app never fails for more than 2 s" holds if it fails in these tenths of a run of ten seconds.
fn is_met(fails: impl Fn(u64) -> bool) -> bool {
    let scenario = parse("duration = \"10s\"\nexpect \"app\" { failed_at_most = \"2s\" }");
    let mut report = Report::new(&Timeline::draw(&scenario, 0), &Verdicts::default());
    let sample = |tenth| Sample {
        at: Duration::from_millis(100 * tenth),
        took: Duration::ZERO,
        seen: Vec::from_iter(fails(tenth).then(|| (Kind::Failed, String::new()))),
    };
    report.add_row(0, Some(3), (0..100).map(sample).collect(), Duration::ZERO);
    report.has_passed(&scenario)
}

#[test]
fn an_outage_is_neither_halved_by_one_answer_nor_ended_by_the_run() {
    assert!(is_met(|it| (10..30).contains(&it)));
    assert!(!is_met(|it| (10..31).contains(&it)));
    assert!(!is_met(|it| (10..40).contains(&it) && it != 25));
    assert!(is_met(|it| (10..25).contains(&it) || (35..50).contains(&it)));
    assert!(!is_met(|it| 99 <= it));
}
