//! Logs that have lost their ends without a trace in their segments.

use tribune_base::id::LogId;
use tribune_wal::SegmentId;

use super::*;
use crate::disk::wal::WITNESS;

const NEWEST: SegmentId = SegmentId(2);

/// Writes a log that reaches into its second segment, with a vote there. Returns an older version of that segment.
fn write_log(dir: &Dir) -> Vec<u8> {
    let mut log = dir.open().unwrap();
    log.write(vec![Record::HardState(hard_state(1))]);
    (1..=9).for_each(|it| log.write(vec![entry(it)]));
    let older = fs::read(dir.0.join(NEWEST.to_string())).unwrap();
    log.write(vec![Record::HardState(hard_state(2))]);
    (10..=11).for_each(|it| log.write(vec![entry(it)]));
    older
}

#[test]
fn each_loss_of_the_newest_segment_shows_and_forgets_no_vote() {
    for loss in
        ["missing", "missing with the spare", "empty", "cut", "zeroed", "older", "all missing"]
    {
        let dir = Dir::new("lost");
        let older = write_log(&dir);
        let newest = dir.0.join(NEWEST.to_string());
        let remove_from =
            |n| dir.names()[n..].iter().try_for_each(|it| fs::remove_file(dir.0.join(it)));
        let done = match loss {
            "missing" => fs::remove_file(&newest),
            "missing with the spare" => remove_from(1),
            "empty" => fs::write(&newest, ""),
            "cut" => fs::write(&newest, &older[..64]),
            "zeroed" => fs::write(&newest, vec![0; older.len()]),
            "older" => fs::write(&newest, &older),
            _ => remove_from(0),
        };
        done.unwrap();
        let lost = Found::read(&dir.0, OPTIONS).unwrap().lost;
        assert_eq!(lost.map(|it| it.end.segment), Some(NEWEST), "{loss}");

        // A start without a write changes nothing of that.
        drop(dir.open().unwrap());
        let mut log = dir.open().unwrap();
        assert_eq!(log.wal.state(), LogState::Incomplete(LogId::new(Term(1), Index(11))), "{loss}");
        assert_eq!(log.recovered.hard_state, hard_state(2), "{loss}");
        log.write(vec![entry(log.recovered.tail.next().0)]);
        drop(log);
        let found = Found::read(&dir.0, OPTIONS).unwrap();
        assert_eq!(
            (found.lost, found.recovered.tail.hard_state()),
            (None, hard_state(2)),
            "{loss}"
        );
    }
}

#[test]
fn a_lost_segment_can_be_put_back_after_the_log_was_read() {
    let dir = Dir::new("returned");
    write_log(&dir);
    let (newest, moved) = (dir.0.join(NEWEST.to_string()), dir.0.join("moved"));
    fs::rename(&newest, &moved).unwrap();
    assert!(Found::read(&dir.0, OPTIONS).unwrap().lost.is_some());
    fs::rename(&moved, &newest).unwrap();
    let log = dir.open().unwrap();
    assert!(!log.is_incomplete());
    assert_eq!(log.recovered.entries, plain_entries(1..=11));
}

#[test]
fn a_witness_or_a_spare_that_a_power_cut_has_lost_is_no_damage() {
    let dir = Dir::new("unflushed");
    write_log(&dir);
    let witness = dir.0.join(WITNESS);
    let older = fs::read(&witness).unwrap();
    dir.open().unwrap().write(vec![Record::HardState(hard_state(3)), entry(12)]);
    for content in [None, Some(&[][..]), Some(&[0xaa; 512]), Some(&older)] {
        _ = fs::remove_file(dir.0.join(NEWEST.next().to_string()));
        content.map_or_else(|| fs::remove_file(&witness), |it| fs::write(&witness, it)).unwrap();
        let log = dir.open().unwrap();
        assert!(!log.is_incomplete());
        assert_eq!(log.recovered.hard_state, hard_state(3));
        assert_eq!(log.recovered.entries, plain_entries(1..=12));
    }
}
