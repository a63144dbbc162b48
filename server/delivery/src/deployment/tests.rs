use std::time::Duration;

use super::{
    Condition, Deployment, Exemptions, Folder, InstanceStatus, NewestKey, Observation, Policy,
    Reads, Subject, Timing,
};
use crate::report::Failure;

/// A letter is an instance that is well, and a capital one that is on trial. The sign after it says something else:
/// `.` it has not begun to use the keys, `~` nor does it run, `!` it has failed, `-` it is unhealthy,
/// `*` a predecessor has crashed, `+` it reads a key with a high index, `$` it was told to stop, `=` it reads no changed key.
fn statuses(word: &str, reads: Reads) -> Vec<InstanceStatus> {
    let mut statuses = Vec::<InstanceStatus>::new();
    for sign in word.chars() {
        match (sign, statuses.last_mut()) {
            ('.' | '~', Some(it)) => {
                (it.condition, it.has_started) = (Condition::Unfinished, Some(false));
                it.session.take_if(|_| sign == '~');
            }
            ('!', Some(it)) => it.condition = Condition::Failed("fatal".into()),
            ('-', Some(it)) => (it.condition, it.session) = (Condition::Unhealthy(9), None),
            ('$', Some(it)) => (it.condition, it.session) = (Condition::Stopped, None),
            ('=', Some(it)) => it.reads = Reads::Unchanged,
            ('*', Some(it)) => it.crashes += 1,
            ('+', Some(it)) => it.newest_key = NewestKey { key: "common/x".into(), index: 9 },
            ('_', _) => {}
            _ => statuses.push(InstanceStatus {
                id: sign.to_lowercase().to_string(),
                session: Some(sign.to_lowercase().to_string()),
                condition: if sign.is_uppercase() {
                    Condition::Unfinished
                } else {
                    Condition::Well
                },
                reads,
                has_started: Some(true),
                ..InstanceStatus::default()
            }),
        }
    }
    statuses
}

/// The first word has the instances before the write, and each further one those of a second. `?` is an outage.
/// A slash separates the instances of two applications.
fn verdict(words: &str, unchanged_since: Option<u64>) -> String {
    let [soak, report_expiry, grace, timeout] = [1, 1, 3, 5].map(Duration::from_secs);
    let timing = Timing { soak, grace, timeout };
    let policy = Policy { timing, report_expiry, instances_min: 1, unchanged_since };
    let reads = if unchanged_since.is_some() { Reads::Unchanged } else { Reads::Changes };
    let exemptions = Exemptions { allows_idle: true, has_old_keys: unchanged_since == Some(OLD) };
    let (before, after) = words.split_once(' ').unwrap();
    let names = if before.contains('/') { vec!["north", "south"] } else { vec!["shop"] };
    let subjects = names.into_iter().map(|it| Subject::Application(it.into()));
    let groups = |word: &str| word.split('/').map(|it| statuses(it, reads)).collect::<Vec<_>>();
    let mut deployment =
        Deployment::with_exemptions(policy, exemptions, subjects.zip(groups(before)).collect())
            .unwrap();
    let mut verdict = None;
    for (word, now) in after.split(' ').zip((0..).map(Duration::from_secs)) {
        assert_eq!(verdict, None, "{words}");
        verdict = if word == "?" {
            deployment.on_error(&Failure::Outage("outage".into()), now)
        } else {
            let (groups, folder) = (groups(word), Some(Folder::default()));
            deployment.observe(&Observation { groups, leader: String::new(), folder }, now)
        };
    }
    format!("{verdict:?}")
}

/// As `unchanged_since`: the keys have long been in use.
const OLD: u64 = 1;

#[test]
fn a_verdict_follows_the_instances() {
    for (words, want) in [
        ("abc ABC aBC abC abc abc abc", "Passed"),
        ("abc Bc aC Ab abc abc abc", "Passed"),
        ("abc ABC bc cd def def def", "Passed"),
        ("abc abc abc ? abc abc abc", "Passed"),
        ("abc ABC bc c b bc", "RollBack(\"a has been missing"),
        ("abc ABC A!BC", "RollBack(\"a has failed: fatal"),
        ("abc aBC aBC aBC aBC aBC aBC aBC aBC", "RollBack(\"the time is up"),
        ("abc abc ab abc ab abc ab abc ab", "RollBack(\"the time is up"),
        ("a a b c d e f g h", "RollBack(\"the time is up: instances keep ending"),
        ("a A A+!", "RollBack(\"a has failed: fatal"),
        ("a+ A+ A+!", "RollBack"),
        ("abc ? ? ? ? ? ? ?", "Unverified(\"the time is up: outage"),
    ] {
        let verdict = verdict(words, None);
        assert!(verdict.contains(want), "{words}: {verdict}");
    }
}

#[test]
fn what_the_earlier_keys_have_caused_does_not_count_against_a_correction() {
    for (words, want) in [
        ("abc a.b.C a~b~c c c", "Passed"),
        ("_ _ _ A a a a", "Passed"),
        ("ab-c- ab-c- ab-c- ab-c-", "Passed"),
        ("_ _ _ _ _ _ _ _ _", "Unverified(\"the time is up: shop has 0 of at least 1"),
        ("_ A!", "but no instance of shop worked on the earlier keys"),
        ("a!B A!B", "but no instance of shop worked"),
        ("abc a~b~C C!", "RollBack"),
        ("ab a~b~C C!", "but no instance of shop worked"),
        ("a!bc AB!C", "RollBack"),
        ("a** A!", "RollBack"),
        ("ab-c-d- A!b-c-d-", "RollBack"),
        ("a* A!", "RollBack"),
        ("A A!", "RollBack"),
        // Its last report is unknown.
        ("ab a.b b b b b", "Unverified(\"a has been missing"),
    ] {
        let verdict = verdict(words, None);
        assert!(verdict.contains(want), "{words}: {verdict}");
    }
}

#[test]
fn a_run_without_changes_counts_what_has_failed_since_the_keys_were_written() {
    let late = verdict("ab- ab- ab- ab- ab-", Some(8));
    assert!(late.contains("Unverified(\"b has been missing or unhealthy"), "{late}");
    assert_eq!(verdict("ab- ab- ab- ab-", Some(9)), "Some(Passed { unhealthy: 1 })");
    assert!(verdict("ab ab a a a a", Some(9)).contains("Unverified(\"b has been missing"));
}

#[test]
fn an_application_that_was_broken_before_does_not_decide_about_the_others() {
    for (words, want) in [
        ("n/s! N!/s!", "RollBack(\"north: n has failed"),
        ("n/s! N/s! N/s! N!/s!", "RollBack(\"north: n has failed"),
        (
            "n/s! N/s! n/s! n/s! n/s!",
            "Unverified(\"south: s has failed: fatal, but no instance of south",
        ),
        ("n/_ N!/_", "RollBack(\"north: n has failed"),
        ("n!/s! N!/s!", "; south: s has failed: fatal, but no instance of south"),
        ("n/s! N/S n/s n/s n/s", "Passed"),
        ("n/s N/S N/S!", "RollBack(\"south: s has failed"),
    ] {
        let verdict = verdict(words, None);
        assert!(verdict.contains(want), "{words}: {verdict}");
    }
}

#[test]
fn ordinary_life_fails_no_good_change_and_hides_no_bad_one() {
    for (words, want) in [
        ("abc abc a$bc a$bc", "Passed"),
        ("abc a$BC a$bc a$bc a$bc", "Passed"),
        ("ab ab abC abcD", "Passed"),
        ("ab ab a$bC a$b$cD cd cd cd", "Passed"),
        ("a a a$ a$ a$ a$ a$ a$ a$", "RollBack(\"the time is up: shop has 0 of at least 1"),
        ("abc abc a$bc a-bc a-bc a-bc a-bc", "RollBack(\"a has been missing"),
        ("abc abc a$bc a$bcd- a$bcd- a$bcd- a$bcd-", "RollBack(\"d has been missing"),
        ("abc abc a$bc a-bc abc abc abc", "Passed"),
        ("abcd- abcd- a$bcd- a$bcd-", "Passed"),
        ("ab ab abc- abc-", "Passed"),
        ("a a A+ A+!", "RollBack"),
        ("a a a+ a+!", "RollBack"),
        ("_/s= _/s= _/s= _/s= _/s= _/s= _/s= _/s= _/s=", "Unverified(\"north: the time is up"),
        ("ab a$b$C a$b$C!", "RollBack"),
        ("ab a$bC bc b b b b", "RollBack(\"c has been missing"),
        ("ab ab abC abC!", "RollBack"),
        ("n/s= n/s= n/_ n/_", "Passed"),
        ("n/s= n/s= n/s!= n/s!=", "Passed"),
        ("n/_ n/_ n/_ n/_", "Passed"),
        ("n/_ n/_ n/S!", "None"),
    ] {
        let verdict = verdict(words, None);
        assert!(verdict.contains(want), "{words}: {verdict}");
    }
}

#[test]
fn a_run_without_changes_passes_at_once_if_all_are_well_on_old_keys() {
    for (words, want) in [
        ("ab- ab-", "Passed"),
        ("a/_ a/_", "Passed"),
        ("aB aB ab ab", "None"),
        ("ab! ab!", "Unverified"),
    ] {
        let verdict = verdict(words, Some(OLD));
        assert!(verdict.contains(want), "{words}: {verdict}");
    }
}
