//! Tests with a device that fails or waits.

use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::mpsc;

use super::device::Op;
use super::*;

#[test]
fn a_full_disk_is_reported_once_and_retried() {
    let dir = Dir::new("full");
    let full = Arc::new(AtomicBool::new(false));
    let refused = Arc::new(AtomicU32::new(0));
    let hook: Hook = {
        let (full, refused) = (Arc::clone(&full), Arc::clone(&refused));
        Arc::new(move |op| {
            if op == Op::Create && full.load(Ordering::SeqCst) {
                // Fail twice, because the log must report a full disk only once.
                full.store(refused.fetch_add(1, Ordering::SeqCst) == 0, Ordering::SeqCst);
                return Err(io::ErrorKind::StorageFull.into());
            }
            Ok(())
        })
    };
    let mut log = dir.open_hooked(hook);
    log.write(vec![entry(1)]);
    full.store(true, Ordering::SeqCst);
    for index in 2..=60 {
        log.submit(vec![entry(index)]);
    }
    let (mut full_count, mut space_count) = (0, 0);
    loop {
        match log.event() {
            Event::Persisted(60) => break,
            Event::Persisted(_) => (),
            Event::NoSpace(text) => {
                full_count += 1;
                for wanted in [".wal", "needs 1024 bytes", "free some"] {
                    assert!(text.contains(wanted), "{text}");
                }
            }
            Event::Space => space_count += 1,
            other @ (Event::Failed(_)
            | Event::Damaged(_)
            | Event::NeedsSnapshot(_)
            | Event::Scrubbed) => panic!("{other:?}"),
        }
    }
    assert_eq!((full_count, space_count), (1, 1));
    assert_eq!(refused.load(Ordering::SeqCst), 2);
    drop(log);
    assert_eq!(dir.open().unwrap().recovered.entries, plain_entries(1..=60));
}

#[test]
fn the_log_waits_while_the_process_has_too_many_files_open() {
    for failing in [Op::Create, Op::Remove] {
        let dir = Dir::new("files");
        let refusals = Arc::new(AtomicU32::new(0));
        let hook: Hook = {
            let refusals = Arc::clone(&refusals);
            Arc::new(move |op| {
                let refuse = |left: u32| left.checked_sub(1);
                let refuses = || refusals.try_update(Ordering::SeqCst, Ordering::SeqCst, refuse);
                if op == failing && refuses().is_ok() {
                    return Err(io::Error::from_raw_os_error(EMFILE));
                }
                Ok(())
            })
        };
        let mut log = dir.open_hooked(hook);
        log.write(vec![entry(1)]);
        refusals.store(1, Ordering::SeqCst);
        for index in 2..=60 {
            log.submit(vec![entry(index)]);
        }
        log.wal.forget(Index(30));
        let mut advice = None;
        loop {
            match log.event() {
                Event::Persisted(60) => break,
                Event::Persisted(_) | Event::Space => (),
                Event::NoSpace(text) => advice = Some(text),
                other @ (Event::Failed(_)
                | Event::Damaged(_)
                | Event::NeedsSnapshot(_)
                | Event::Scrubbed) => panic!("{failing:?}: {other:?}"),
            }
        }
        while 0 < refusals.load(Ordering::SeqCst) {
            std::thread::yield_now();
        }
        if failing == Op::Create {
            let advice = advice.expect("the log did not report the error");
            assert!(advice.contains("limit of open files"), "{advice}");
        }
        drop(log);
        assert_eq!(dir.open().unwrap().recovered.entries.last(), Some(&plain(60)), "{failing:?}");
    }
}

#[test]
fn the_log_reports_nothing_after_a_failed_flush_or_write() {
    for (name, failing) in [("flush", Op::Sync), ("write", Op::Write)] {
        let dir = Dir::new(name);
        let broken = Arc::new(AtomicBool::new(false));
        let attempts = Arc::new(AtomicU32::new(0));
        let hook: Hook = {
            let (broken, attempts) = (Arc::clone(&broken), Arc::clone(&attempts));
            Arc::new(move |op| {
                if op == failing && broken.load(Ordering::SeqCst) {
                    attempts.fetch_add(1, Ordering::SeqCst);
                    // Another attempt would succeed, although the data may be lost.
                    broken.store(false, Ordering::SeqCst);
                    return Err(io::Error::other("simulated disk failure"));
                }
                Ok(())
            })
        };
        let mut log = dir.open_hooked(hook);
        log.write(vec![entry(1)]);
        broken.store(true, Ordering::SeqCst);
        log.submit(vec![entry(2)]);
        assert!(matches!(log.event(), Event::Failed(_)), "{name}");
        log.submit(vec![entry(3)]);
        let Log { wal, mut events, .. } = log;
        drop(wal);
        assert!(
            events.blocking_recv().is_none(),
            "{name}: the log sent a report after the failure"
        );
        assert_eq!(attempts.load(Ordering::SeqCst), 1, "{name}");
    }
}

/// Each planted bug makes one of these tests fail.
#[cfg(feature = "planted-bugs")]
#[test]
#[allow(clippy::print_stdout, reason = "a table is made of this output")]
fn planted_bugs_are_caught() {
    use tribune_base::bug::{self, Bug};

    let cases: [(Bug, &str, fn()); 4] = [
        (
            Bug::W04,
            "nothing is reported after a failed flush",
            the_log_reports_nothing_after_a_failed_flush_or_write,
        ),
        (
            Bug::W05,
            "nothing is reported after a failed flush",
            the_log_reports_nothing_after_a_failed_flush_or_write,
        ),
        (
            Bug::D06,
            "nothing is reported after a failed flush",
            the_log_reports_nothing_after_a_failed_flush_or_write,
        ),
        (
            Bug::W16,
            "opening a log confirms its last flush",
            disk::opening_a_log_confirms_its_last_flush,
        ),
    ];
    for (bug, name, test) in cases {
        let caught = std::panic::catch_unwind(|| bug::with(bug, test)).is_err();
        assert!(caught, "no test found {}: {}", bug.id(), bug.title());
        println!("planted {} | {name}", bug.id());
    }
}

/// The error code for too many open files.
const EMFILE: i32 = 24;

/// Returns a hook that waits before each flush until the test sends a message. Also returns the receiver of
/// the writes and flushes, and the sender for those messages.
fn flush_on_request() -> (Hook, mpsc::Receiver<Op>, mpsc::Sender<()>) {
    let (reports, ops) = mpsc::channel();
    let (allow_flush, allowed) = mpsc::channel();
    let allowed = Mutex::new(allowed);
    let hook: Hook = Arc::new(move |op| {
        if matches!(op, Op::Write | Op::Sync) {
            reports.send(op).map_err(io::Error::other)?;
        }
        if op == Op::Sync {
            allowed.lock().unwrap().recv().map_err(io::Error::other)?;
        }
        Ok(())
    });
    (hook, ops, allow_flush)
}

#[test]
fn batches_that_arrive_during_a_flush_share_the_next_one() {
    let dir = Dir::new("group");
    let (hook, ops, allow_flush) = flush_on_request();
    let mut log = dir.open_hooked(hook);
    log.submit(vec![entry(1)]);
    assert_eq!([ops.recv().unwrap(), ops.recv().unwrap()], [Op::Write, Op::Sync]);
    for index in 2..=8 {
        log.submit(vec![entry(index)]);
    }
    allow_flush.send(()).unwrap();
    assert!(matches!(log.event(), Event::Persisted(1)));
    allow_flush.send(()).unwrap();
    assert!(matches!(log.event(), Event::Persisted(8)));
    assert_eq!([ops.recv().unwrap(), ops.recv().unwrap()], [Op::Write, Op::Sync]);
    assert!(ops.try_recv().is_err(), "seven batches needed more than one write");
}

#[test]
fn dropping_the_log_flushes_nothing() {
    let dir = Dir::new("drop");
    let (hook, ops, allow_flush) = flush_on_request();
    let mut log = dir.open_hooked(hook);
    log.submit(vec![entry(1)]);
    assert_eq!([ops.recv().unwrap(), ops.recv().unwrap()], [Op::Write, Op::Sync]);
    log.submit(vec![entry(2)]);
    log.wal.shared.close();
    allow_flush.send(()).unwrap();
    drop(log);
    assert!(ops.try_recv().is_err());
    assert_eq!(dir.open().unwrap().recovered.entries, plain_entries(1..=1));
}

#[test]
fn an_idle_log_confirms_its_last_flush() {
    let dir = Dir::new("idle");
    let (hook, ops, allow_flush) = flush_on_request();
    let mut log = dir.open_hooked(hook);
    allow_flush.send(()).unwrap();
    log.write(vec![entry(1)]);
    assert_eq!([ops.recv().unwrap(), ops.recv().unwrap()], [Op::Write, Op::Sync]);
    assert_eq!(ops.recv().unwrap(), Op::Write, "the writer appends an empty batch after a second");
    drop(log);
    assert!(ops.try_recv().is_err(), "the empty batch was flushed");

    // Without the empty batch, recovery would treat this as a torn tail.
    dir.change(1, |it| it[120] ^= 1);
    assert!(matches!(dir.open(), Err(OpenError::Damaged { .. })));
}
