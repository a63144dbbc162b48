use std::time::Duration;

use super::{Condition, Deployment, Folder, InstanceStatus, Observation, Policy, Subject};
use crate::report::Failure;

/// A letter is an instance that is well, and a capital one that is on trial. The sign after it says something else:
/// `.` it has not begun to use the keys, `~` nor does it run, `!` it has failed, `*` a predecessor has crashed,
/// `^` it has long been so, `$` it was told to stop, `=` it reads no changed key, `+` it is newer than the keys.
/// An unhealthy one has failed before the earlier keys (`-`), or since (`#`), or is newer than they are (`%`).
fn statuses(word: &str) -> Vec<InstanceStatus> {
    let mut statuses = Vec::<InstanceStatus>::new();
    for sign in word.chars() {
        match (sign, statuses.last_mut()) {
            ('.' | '~', Some(it)) => {
                (it.condition, it.has_started) = (Condition::Unfinished, Some(false));
                it.session.take_if(|_| sign == '~');
            }
            ('!', Some(it)) => it.condition = Condition::Failed("fatal".into()),
            ('-' | '#' | '%', Some(it)) => {
                it.registered_at = if sign == '%' { RECENT } else { OLD };
                (it.condition, it.session) = (Condition::Unhealthy, None);
                it.since = if sign == '-' { OLD } else { RECENT };
            }
            ('+', Some(it)) => it.registered_at = RECENT,
            ('^', Some(it)) => it.since = OLD,
            ('$', Some(it)) => (it.condition, it.session) = (Condition::Stopped, None),
            ('=', Some(it)) => it.reads_keys = false,
            ('*', Some(it)) => it.crashes += 1,
            ('_', _) => {}
            _ => statuses.push(InstanceStatus {
                id: sign.to_lowercase().to_string(),
                session: Some(sign.to_lowercase().to_string()),
                condition: if sign.is_uppercase() {
                    Condition::Unfinished
                } else {
                    Condition::Well
                },
                since: RECENT,
                reads_keys: true,
                has_started: Some(true),
                ..InstanceStatus::default()
            }),
        }
    }
    statuses
}

/// The first word has the instances before the write, and each further one those of a second. `?` is an outage.
/// A slash separates the instances of two applications. The words after a bar are repeated, or else the last one.
fn verdict(words: &str, has_changes: bool, instances_min: Option<usize>) -> String {
    let [soak, report_expiry, grace, timeout] = [1, 1, 3, 5].map(Duration::from_secs);
    let policy = Policy {
        soak,
        grace,
        timeout,
        report_expiry,
        instances_min,
        has_changes,
        written_at: OLD + 1,
        settled_at: OLD + 1,
    };
    let (before, after) = words.split_once(' ').unwrap();
    let names = if before.contains('/') { vec!["north", "south"] } else { vec!["shop"] };
    let subjects = names.into_iter().map(|it| Subject::Application(it.into()));
    let groups = |word: &str| word.split('/').map(statuses).collect::<Vec<_>>();
    let subjects = subjects.zip(groups(before)).collect();
    let mut deployment = Deployment::new(vec![super::Site { policy, subjects }]);
    let (once, repeated) =
        after.split_once('|').unwrap_or_else(|| (after, after.rsplit(' ').next().unwrap()));
    let words = once.split_whitespace().chain(repeated.split_whitespace().cycle());
    for (word, now) in words.zip((0..100).map(Duration::from_secs)) {
        let verdict = if word == "?" {
            deployment.on_error(&Failure::Outage("outage".into()), now)
        } else {
            let (groups, folder) = (groups(word), Some(Folder::default()));
            deployment.observe(&Observation { groups, leader: String::new(), folder }, now)
        };
        if let Some(verdict) = verdict {
            return format!("{now:?} {verdict:?}");
        }
    }
    String::new()
}

const OLD: u64 = 1;
const RECENT: u64 = 9;

#[track_caller]
fn expect(has_changes: bool, instances_min: Option<usize>, cases: &[(&str, &str)]) {
    let verdicts = cases.iter().map(|it| (it, verdict(it.0, has_changes, instances_min)));
    let wrong: Vec<_> = verdicts.filter(|(case, verdict)| !verdict.contains(case.1)).collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_verdict_follows_the_instances() {
    let cases = [
        ("abc ABC aBC abC abc", "5s Passed"),
        ("abc Bc aC Ab abc", "5s Passed"),
        ("abc ABC bc cd def", "5s Passed"),
        ("abc abc abc ? abc", "5s Passed"),
        ("abc ABC bc c b bc", "4s RollBack(\"a has been missing"),
        ("abc ABC A!BC", "1s RollBack(\"a has failed: fatal"),
        ("abc aBC", "7s RollBack(\"the time is up"),
        ("abc | abc ab", "RollBack(\"the time is up"),
        ("a | a b c", "RollBack(\"the time is up: not all instances of shop last"),
        ("a A A!", "RollBack(\"a has failed: fatal"),
        ("abc ?", "6s Unverified(\"the time is up: outage"),
        ("a a ? ? ? ? ? a ? a", "Unverified(\"the time is up"),
    ];
    expect(true, None, &cases);
}

#[test]
fn the_earlier_keys_are_restored_unless_most_instances_have_failed_on_them() {
    let cases = [
        ("abc a.b.C a~b~c", "3s Passed"),
        ("_ _ _ A a", "5s Passed"),
        ("_ _", "7s Unverified(\"the time is up: shop has 0 of at least 1"),
        ("_ A!", "but no instance of shop worked on the earlier keys"),
        ("a!B A!B", "but most instances of shop have failed"),
        ("abc a~b~C C!", "but most instances of shop have failed"),
        ("abc a~BC B!C", "RollBack"),
        ("a!bc AB!C", "RollBack"),
        ("A A!", "RollBack"),
        // Crashes.
        ("a**b**C* abc ab!c", "but no instance of shop worked"),
        ("a*b*C* abc ab!c", "but most instances of shop have failed"),
        ("a*****bc A!BC", "RollBack"),
        ("a**^ A!", "RollBack"),
        ("a* A!", "RollBack"),
        // Services.
        ("ab-c- ab-c-", "2s Passed { unhealthy: 2 }"),
        ("ab-c-d- a#b-c-d-", "RollBack"),
        ("ab%c%d% a#b%c%d%", "RollBack"),
        ("abc# a#bc#", "RollBack"),
        ("ab#c# a#b#c#", "but most instances of shop have failed"),
        ("ab#c# a#b#c# a#b#c# abc", "Passed"),
        ("ab#c# abc# ab#c#", "Unverified(\"b has been missing"),
    ];
    expect(true, None, &cases);
}

#[test]
fn an_application_that_was_broken_before_does_not_decide_about_the_others() {
    let cases = [
        ("n/s! N!/s!", "RollBack(\"north: n has failed"),
        ("n/s! N/s! N/s! N!/s!", "RollBack(\"north: n has failed"),
        ("n/s! N/s! n/s!", "3s Unverified(\"south: s has failed: fatal, but no instance of south"),
        ("n/_ N!/_", "RollBack(\"north: n has failed"),
        ("n!/s! N!/s!", "; south: s has failed: fatal, but no instance of south"),
        ("n/s! N/S n/s", "Passed"),
        ("n/s N/S N/S!", "RollBack(\"south: s has failed"),
        ("_/s= _/s=", "Unverified(\"north: the time is up"),
        ("n/s= n/s= n/_", "2s Passed"),
        ("n/s= n/s= n/s!=", "2s Passed"),
        ("n/_ n/_", "2s Passed"),
    ];
    expect(true, None, &cases);
}

#[test]
fn scaling_and_replacements_fail_no_good_change() {
    let cases = [
        ("abc abc a$bc", "4s Passed"),
        ("abc a$BC a$bc", "3s Passed"),
        ("ab ab abC abcD", "2s Passed"),
        ("ab ab abc#", "2s Passed"),
        ("ab | abc abc#", "2s Passed"),
        ("ab abc bc", "Passed"),
        ("ab ab a$bC a$b$cD cd", "5s Passed"),
        ("abc abc a$bc a#bc abc", "5s Passed"),
        ("abcd- abcd- a$bcd-", "Passed"),
        // A replacement that takes longer than the timeout.
        ("ab aB a$B B BC BC BC b$C C CD CD CD cd", "Passed"),
        // Some instance is always new.
        ("abcd abcd a$bcde b$cdef c$defg d$efgh e$fghi f$ghij g$hijk", "4s Passed"),
    ];
    expect(true, None, &cases);
}

#[test]
fn a_signal_hides_no_bad_change() {
    let cases = [
        ("abc | ABC abc a$b$c$", "RollBack(\"the time is up"),
        ("abc | ABc abc abc a$b$c", "RollBack(\"the time is up: not all instances of shop last"),
        ("abc abc | a$bc a$bc Abc abc", "RollBack(\"the time is up"),
        ("a a a$", "RollBack(\"the time is up: shop has 0 of at least 1"),
        ("abc abc a$bc a#bc", "5s RollBack(\"a has been missing"),
        ("abc abc a$bc a$bcd%", "5s RollBack(\"d has been missing"),
        ("ab a$b$C a$b$C!", "RollBack"),
        ("ab a$bC bc b", "RollBack(\"c has been missing"),
        ("ab ab abC abC!", "RollBack"),
    ];
    expect(true, None, &cases);
}

#[test]
fn a_run_without_changes_is_quick_and_counts_what_has_failed_since_the_keys_were_written() {
    let cases = [
        ("a^b- a^b-", "0ns Passed { unhealthy: 1 }"),
        ("a^/_ a^/_", "0ns Passed"),
        ("a^b a^b", "2s Passed"),
        ("a^* a^*", "2s Passed"),
        ("a^b! a^b!", "Unverified"),
        ("a^b#c# a^b#c#", "3s Unverified(\"b has been missing or unhealthy"),
        ("a^b%c% a^b%c%", "3s Unverified(\"b has been missing or unhealthy"),
        ("a^b# a^b# a^b", "Passed"),
        ("ab ab a", "Unverified(\"b has been missing"),
        ("a | aB ab$", "Unverified(\"the time is up"),
    ];
    expect(false, None, &cases);
}

#[test]
fn the_number_of_instances_holds_for_each_name() {
    let with_changes = [
        ("s= s=", "Unverified(\"the time is up: shop has 1 of at least 2"),
        ("no/s= no/s=", "Unverified(\"south: the time is up: south has 1 of at least 2"),
        ("no/s=t= no/s=t= no/s=", "south has 1 of at least 2"),
        ("no/s=t= no/s=t=", "2s Passed"),
        ("a a", "Unverified(\"the time is up: shop has 1 of at least 2"),
        ("a A!", "RollBack"),
        ("a a a a aB ab", "6s Passed"),
        ("abc abc a$bc", "Passed"),
        ("abc abc bc", "RollBack"),
        ("ab ab a$b", "RollBack(\"the time is up: shop has 1 of at least 2"),
        ("ab%c% a#b%c%", "but most instances of shop have failed"),
        ("abc#d#e# a#bc#d#e#", "RollBack"),
    ];
    expect(true, Some(2), &with_changes);
    let without = [
        ("a^b^c% a^b^c%", "0ns Passed"),
        ("a^b^c# a^b^c#", "Unverified"),
        ("a^b^+c# a^b^+c#", "0ns Passed"),
        ("a^b^+c#d# a^b^+c#d#", "Unverified"),
        ("a^ a^", "has 1 of at least 2"),
    ];
    expect(false, Some(2), &without);
}
