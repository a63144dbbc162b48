//! Tests of the log on real files.

use tribune_wal::Tail;

use super::*;
use crate::disk::wal::INCOMPLETE;

#[test]
fn an_opened_log_returns_all_confirmed_records() {
    let dir = Dir::new("recovery");
    let mut log = dir.open().unwrap();
    assert_eq!(log.recovered, Recovered { first: Index(1), ..Recovered::default() });
    log.write(vec![Record::HardState(hard_state(3)), entry(1), entry(2)]);
    log.write(vec![entry(3)]);
    drop(log);

    let mut log = dir.open().unwrap();
    assert_eq!(log.recovered.hard_state, hard_state(3));
    assert_eq!(log.recovered.entries, plain_entries(1..=3));
    log.write(vec![Record::Truncate { from: Index(2) }, entry(2)]);
    drop(log);

    let log = dir.open().unwrap();
    assert_eq!(log.recovered.entries, plain_entries(1..=2));
    assert!(!log.recovered.torn);
}

#[test]
fn the_log_continues_in_the_next_segment_when_one_is_full() {
    let dir = Dir::new("rotation");
    for round in 0..5 {
        let mut log = dir.open().unwrap();
        assert_eq!(log.recovered.entries.len(), round * 40);
        for _ in 0..40 {
            log.write(vec![entry(log.recovered.entries.len() as u64 + log.seq + 1)]);
        }
    }
    let log = dir.open().unwrap();
    assert_eq!(log.recovered.entries, plain_entries(1..=200));
    assert!(10 < log.recovered.segments.len());
    let last = log.recovered.segments.last().unwrap().0.0;
    assert!(dir.names().len() as u64 <= last + 1, "{:?}", dir.names());
}

#[test]
fn a_queue_longer_than_many_segments_is_written_in_order() {
    let dir = Dir::new("queue");
    let mut log = dir.open().unwrap();
    for index in 1..=300 {
        log.submit(vec![entry(index)]);
    }
    log.wait(300);
    drop(log);
    assert_eq!(dir.open().unwrap().recovered.entries, plain_entries(1..=300));
}

#[test]
fn a_batch_longer_than_a_segment_gets_a_longer_one() {
    let dir = Dir::new("long");
    let mut log = dir.open().unwrap();
    log.write((1..=10).map(entry).collect());
    log.write((11..=400).map(entry).collect());
    log.write(vec![entry(401)]);
    drop(log);
    assert_eq!(dir.open().unwrap().recovered.entries, plain_entries(1..=401));
}

#[test]
fn an_entry_after_a_snapshot_replaces_the_log() {
    let dir = Dir::new("snapshot");
    let mut log = dir.open().unwrap();
    log.write((1..=3).map(entry).collect());
    log.write(vec![entry(1001), entry(1002)]);
    drop(log);
    let log = dir.open().unwrap();
    assert_eq!(log.recovered.first, Index(1001));
    assert_eq!(log.recovered.entries, plain_entries(1001..=1002));
}

/// The copy simulates the directory of a killed process, which contains at least as much.
#[test]
fn a_copy_of_a_running_log_has_all_confirmed_entries() {
    let dir = Dir::new("copied");
    let copy = Dir::new("copy");
    let mut log = dir.open().unwrap();
    let mut confirmed = 0;
    for index in 1..=600 {
        log.submit(vec![entry(index)]);
        while let Ok(Event::Persisted(seq)) = log.events.try_recv() {
            confirmed = seq;
        }
        if index % 50 == 0 {
            copy_dir(&dir.0, &copy.0);
            let copied = copy.open().unwrap();
            let count = copied.recovered.entries.len() as u64;
            assert!(confirmed <= count, "{count} of {confirmed} confirmed entries");
            assert_eq!(copied.recovered.entries, plain_entries(1..=count));
            drop(copied);
            fs::remove_dir_all(&copy.0).unwrap();
        }
    }
    log.wait(600);
}

#[test]
fn only_segments_that_a_snapshot_replaces_are_removed() {
    let dir = Dir::new("forget");
    let mut log = dir.open().unwrap();
    for index in 1..=100 {
        log.write(vec![entry(index)]);
    }
    drop(log);
    let mut log = dir.open().unwrap();
    let segments = log.recovered.segments.clone();
    let (kept, first) = segments[4];
    log.wal.forget(first.prev());
    // The allocator removes segments before it creates one. So the removal is complete when there is a new
    // segment.
    for index in 101..=150 {
        log.write(vec![entry(index)]);
    }
    drop(log);

    assert_eq!(dir.names()[0], kept.to_string());
    let log = dir.open().unwrap();
    assert_eq!(log.recovered.first, first);
    assert_eq!(log.recovered.entries, plain_entries(first.0..=150));
}

#[test]
fn a_torn_tail_is_overwritten_with_zeros() {
    let dir = Dir::new("torn");
    let mut log = dir.open().unwrap();
    log.write(vec![entry(1)]);
    let end = log.recovered.tail.position().offset;
    drop(log);
    let old_data = 700 + end as usize;
    dir.change(1, |it| it[old_data..].fill(0xaa));

    let mut log = dir.open().unwrap();
    assert!(log.recovered.torn);
    assert_eq!(log.recovered.entries, plain_entries(1..=1));
    log.write(vec![entry(2)]);
    drop(log);
    dir.change(1, |it| assert!(it[old_data..].iter().all(|byte| *byte == 0)));
    assert_eq!(dir.open().unwrap().recovered.entries, plain_entries(1..=2));
}

#[test]
fn a_log_stays_incomplete_from_the_loss_of_its_tail_until_the_mark_is_deleted() {
    let dir = Dir::new("incomplete");
    let mut log = dir.open().unwrap();
    assert!(!log.is_incomplete());
    log.write(vec![entry(1)]);
    drop(log);
    dir.change(1, |it| it[700] ^= 1);
    for is_torn in [true, false] {
        let log = dir.open().unwrap();
        assert_eq!((log.recovered.torn, log.is_incomplete()), (is_torn, true));
    }
    fs::remove_file(dir.0.join(INCOMPLETE)).unwrap();
    assert!(!dir.open().unwrap().is_incomplete());
}

#[test]
fn damage_to_the_last_vote_is_never_taken_for_a_torn_tail() {
    let dir = Dir::new("vote");
    dir.open().unwrap().write(vec![Record::HardState(hard_state(3))]);
    dir.change(1, |it| it[Tail::BEGIN_LEN + 16] ^= 1);
    assert!(matches!(dir.open(), Err(OpenError::Damaged { .. })));
}

#[test]
fn a_log_with_damaged_confirmed_data_is_not_opened() {
    let dir = Dir::new("damaged");
    let mut log = dir.open().unwrap();
    for index in 1..=100 {
        log.write(vec![entry(index)]);
    }
    drop(log);
    dir.change(3, |it| it[300] ^= 1);

    let Err(error) = dir.open() else { panic!("a damaged log was opened") };
    assert!(matches!(&error, OpenError::Damaged { damage, .. } if damage.at.segment.0 == 3));
    let text = error.to_string();
    for wanted in [&dir.0.display().to_string(), "0000000000000003.wal offset 2"] {
        assert!(text.contains(wanted), "{text}");
    }
    // The failed attempt has not changed the log.
    dir.change(3, |it| it[300] ^= 1);
    assert_eq!(dir.open().unwrap().recovered.entries, plain_entries(1..=100));
}

#[test]
pub(super) fn opening_a_log_confirms_its_last_flush() {
    let dir = Dir::new("reopened");
    dir.open().unwrap().write(vec![entry(1)]);
    drop(dir.open().unwrap());
    dir.change(1, |it| it[120] ^= 1);
    assert!(matches!(dir.open(), Err(OpenError::Damaged { .. })));
}

#[test]
fn a_log_cannot_be_opened_twice() {
    let dir = Dir::new("locked");
    let _log = dir.open().unwrap();
    let Err(error) = dir.open() else { panic!("the log was opened twice") };
    assert!(matches!(error, OpenError::Lock(_)));
    assert!(error.to_string().contains(&dir.0.display().to_string()), "{error}");
}

/// Segments of this length are created in several steps.
#[test]
fn a_paused_allocator_blocks_neither_writes_nor_removals_nor_the_stop() {
    let dir = Dir::new("paced");
    let options = Options { segment_len: 512 << 10, ..OPTIONS };
    let sized = |index, kib: usize| Entry { payload: vec![7; kib << 10].into(), ..plain(index) };
    let entries: Vec<_> =
        (1..).zip([1, 900, 200, 200, 100, 20]).map(|(index, kib)| sized(index, kib)).collect();
    let mut log = dir.open_with(options).unwrap();
    for entry in &entries {
        log.write(vec![Record::Entry(entry.clone())]);
    }
    drop(log);

    // Without its next segment and without a write, this log keeps its allocator paused.
    _ = fs::remove_file(dir.0.join("0000000000000005.wal"));
    let mut log = dir.open_with(options).unwrap();
    assert_eq!(log.recovered.entries, entries);
    let unfinished = dir.0.join("0000000000000005.tmp");
    wait_until(|| unfinished.exists());
    log.wal.forget(Index(5));
    wait_until(|| dir.names() == ["0000000000000004.wal"]);
    drop(log.wal);
    assert!(log.events.blocking_recv().is_none(), "the stop was reported as a failure");
    assert!(!unfinished.exists());
    assert_eq!(dir.open().unwrap().recovered.entries, entries[5..]);
}
