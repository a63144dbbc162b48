//! Judges a history. Porcupine searches for the order of its operations, in the program `tests/checker`.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;

use tribune_tests::agent::{root, target};
use tribune_tests::child::clean_command;

use crate::clients::{History, written_value};
use crate::operation::{Operation, Outcome, Row, Step};
use crate::{setup, streams};

/// Returns all violations in a history. Its files are in `dir`.
pub(crate) fn check(history: &History, dir: &Path) -> Vec<String> {
    let mut violations = impossible_orders(&history.operations, dir);
    violations.extend(unwritten_values(history));
    violations.extend_from_slice(&history.wrong_waits);
    for (place, stream) in history.streams.iter().enumerate() {
        if let Err(violation) = streams::judge::check(stream, history) {
            violations.push(format!("the stream of {} {violation}", setup::name(place)));
        }
    }
    violations
}

/// Shows that the checks can fail with this history.
pub(crate) fn assert_rejects_falsified(history: &History, dir: &Path) {
    let falsified = falsify(history).expect("a key was written twice, and then read");
    let found = impossible_orders(&falsified, dir);
    assert!(found.concat().contains("not linearizable"), "a falsified read passes: {found:?}");
    let falsified = history.streams.iter().find_map(streams::judge::falsify);
    for stream in falsified.expect("a key was changed three times") {
        assert!(streams::judge::check(&stream, history).is_err(), "a falsified stream passes");
    }
}

/// Returns a violation for each folder whose operations have no linearizable order.
fn impossible_orders(operations: &[Operation], dir: &Path) -> Vec<String> {
    let lines: Vec<_> = operations.iter().map(|it| serde_json::to_string(it).unwrap()).collect();
    let file = dir.join("operations.jsonl");
    fs::create_dir_all(dir).unwrap();
    fs::write(&file, lines.join("\n")).unwrap();
    let output = clean_command(&*CHECKER).arg(file).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.success(), text.is_empty(), "{output:?}");
    text.lines().map(str::to_owned).collect()
}

/// The path of the checker, which is built at the first use.
static CHECKER: LazyLock<PathBuf> = LazyLock::new(|| {
    let dir = target().join("checker");
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--quiet", "--locked", "--manifest-path=tests/checker/Cargo.toml"]);
    assert!(build.arg("--target-dir").arg(&dir).current_dir(root()).status().unwrap().success());
    dir.join("debug/checker")
});

/// Returns the stale reads of values that no write had requested before.
fn unwritten_values(history: &History) -> Vec<String> {
    let mut written = BTreeMap::new();
    for operation in history.operations.iter().filter(|it| it.outcome != Outcome::Unmet) {
        for (key, step) in &operation.steps {
            written.insert((operation.folder, *key, written_value(*step)), operation.invoked);
        }
    }
    let mut violations = Vec::new();
    for read in &history.stale_reads {
        for (key, step) in &read.steps {
            if let Step::Read(Some(Row { value, .. })) = *step
                && written
                    .get(&(read.folder, *key, Some(value)))
                    .is_none_or(|it| read.returned < *it)
            {
                violations.push(format!("a value that no client had written: {read:?}"));
            }
        }
    }
    violations
}

/// The first folder in which a read can be made to return an overwritten value, with that change.
fn falsify(history: &History) -> Option<Vec<Operation>> {
    let mut operations = history.operations.clone();
    operations.sort_by_key(|it| it.invoked);
    let set = |it: &Operation| match it.steps[0] {
        (key, Step::Set(value)) if it.outcome == Outcome::Done => Some((key, value)),
        _ => None,
    };
    for first in operations.iter().filter(|it| set(it).is_some()) {
        let (key, value) = set(first)?;
        let follows = |it: &Operation, earlier: &Operation| {
            it.folder == first.folder && it.steps[0].0 == key && earlier.returned < it.invoked
        };
        let Some(second) = operations.iter().find(|it| follows(it, first) && set(it).is_some())
        else {
            continue;
        };
        let mut folder = operations.clone();
        folder.retain(|it| it.folder == first.folder);
        for read in folder.iter_mut().filter(|it| follows(it, second)) {
            if let Step::Read(Some(row)) = &mut read.steps[0].1 {
                row.value = value;
                return Some(folder);
            }
        }
    }
    None
}

/// Returns the longest time between two acknowledged writes.
pub(crate) fn longest_pause(history: &History) -> Duration {
    let wrote =
        |it: &&Operation| it.outcome == Outcome::Done && !matches!(it.steps[0].1, Step::Read(_));
    let mut ends: Vec<_> = history.operations.iter().filter(wrote).map(|it| it.returned).collect();
    ends.sort();
    ends.windows(2).map(|it| it[1] - it[0]).max().unwrap_or_default()
}

/// The numbers of operations in a history, by result.
pub(crate) fn figures(history: &History) -> String {
    let count = |outcome| history.operations.iter().filter(|it| it.outcome == outcome).count();
    let [done, unmet, unknown] = [Outcome::Done, Outcome::Unmet, Outcome::Unknown].map(count);
    let refused = history.refusals.len();
    let spans = Vec::from_iter(history.streams.iter().flat_map(|it| &it.spans));
    let events: usize = spans.iter().map(|it| it.entries.len()).sum();
    let streamed = format!("{events} events in {} spans", spans.len());
    format!("{done} done, {unmet} unmet, {unknown} unknown, {refused} refused, {streamed}")
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_checker_accepts_only_what_a_single_server_could_answer() {
    use Outcome::{Done, Unknown, Unmet};
    use Step::{Acquire, Cas, CheckSession, Delete, Read, Release, Set};

    let read = |value| Read(Some(Row { value, holder: None }));
    let one = |client, step, outcome| (client, vec![(0, step)], outcome);
    let both = |first, second, outcome| (1, vec![(0, first), (1, second)], outcome);
    let cases = [
        ("a write is seen", true, vec![one(1, Set(1), Done), one(2, read(1), Done)]),
        ("a write is lost", false, vec![one(1, Set(1), Done), one(2, Read(None), Done)]),
        (
            "an abandoned write has no effect",
            true,
            vec![one(1, Set(1), Unknown), one(2, Read(None), Done)],
        ),
        (
            "it takes effect late",
            true,
            vec![one(1, Set(1), Unknown), one(2, Set(2), Done), one(2, read(1), Done)],
        ),
        (
            "it takes effect twice",
            false,
            vec![
                one(1, Set(1), Unknown),
                one(2, read(1), Done),
                one(2, Set(2), Done),
                one(2, read(1), Done),
            ],
        ),
        (
            "two creations succeed",
            false,
            vec![one(1, Cas(None, 1), Done), one(2, Cas(None, 2), Done)],
        ),
        ("a creation fails without a cause", false, vec![one(1, Cas(None, 1), Unmet)]),
        ("a lock has two holders", false, vec![one(1, Acquire(1), Done), one(2, Acquire(2), Done)]),
        (
            "a lock is passed on",
            true,
            vec![one(1, Acquire(1), Done), one(1, Release(2), Done), one(2, Acquire(3), Done)],
        ),
        (
            "a client writes under a lock that it has lost",
            false,
            vec![one(1, Acquire(1), Done), one(2, Delete, Done), both(CheckSession, Set(2), Done)],
        ),
        (
            "half of a transaction is seen",
            false,
            vec![both(Set(1), Set(2), Unknown), both(read(1), Read(None), Done)],
        ),
    ];
    for (name, is_linearizable, requests) in cases {
        let mut operations = Vec::new();
        for (second, (client, steps, outcome)) in (0..).zip(requests) {
            let invoked = Duration::from_secs(second);
            let returned = invoked + Duration::from_millis(1);
            operations.push(Operation { client, folder: 0, invoked, returned, steps, outcome });
        }
        let violations = impossible_orders(&operations, &crate::dir_of("checker"));
        assert_eq!(violations.is_empty(), is_linearizable, "{name}: {violations:?}");
    }
}
