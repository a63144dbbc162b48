//! The destinations of the log. All lose lines rather than block, because the thread that sends heartbeats
//! logs too.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::thread;
use std::time::Duration;

use super::Fields;

/// A destination, with a thread that writes to it.
pub(super) struct Stream {
    queue: SyncSender<Task>,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    /// The lines that were lost since the last one in the stream.
    lost: AtomicU64,
    /// Whether a wait has timed out, and the thread has not emptied the queue since.
    is_behind: AtomicBool,
}

enum Task {
    Write(String),
    Confirm(SyncSender<()>),
}

impl Stream {
    /// `format` makes the line that warns of lost ones.
    pub(super) fn start(
        mut out: impl Write + Send + 'static,
        format: impl Fn(Fields) -> String + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, tasks) = mpsc::sync_channel(QUEUE_LEN_MAX);
        let this = Self { queue, shared: Arc::default() };
        let shared = Arc::clone(&this.shared);
        thread::Builder::new().name("log".into()).spawn(move || {
            for first in &tasks {
                for task in [first].into_iter().chain(tasks.try_iter()) {
                    match task {
                        Task::Write(line) => write(&mut out, &line, &shared.lost, &format),
                        Task::Confirm(done) => _ = done.send(()),
                    }
                }
                shared.is_behind.store(false, Ordering::Relaxed);
            }
        })?;
        Ok(this)
    }

    pub(super) fn add(&self, line: String) {
        if self.queue.try_send(Task::Write(line)).is_err() {
            self.shared.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Adds a line, and waits briefly until it is written, so that it survives a crash. Waits only once for a
    /// reader that is stuck.
    pub(super) fn add_and_wait(&self, line: String) {
        self.add(line);
        if !self.shared.is_behind.load(Ordering::Relaxed) && !self.wait(LINE_WAIT_MAX) {
            self.shared.is_behind.store(true, Ordering::Relaxed);
        }
    }

    pub(super) fn flush(&self) {
        self.wait(FLUSH_MAX);
    }

    /// Returns whether all lines were written in time.
    fn wait(&self, max: Duration) -> bool {
        let (done, confirmed) = mpsc::sync_channel(1);
        // If the queue is full, this waits for the whole time.
        let _refused = self.queue.try_send(Task::Confirm(done));
        confirmed.recv_timeout(max).is_ok()
    }
}

fn write(out: &mut impl Write, line: &str, lost: &AtomicU64, format: impl Fn(Fields) -> String) {
    let count = lost.swap(0, Ordering::Relaxed);
    let message =
        "lines are missing here, because the reader was slow, or the disk was slow or full";
    let note =
        || format(Fields { message: message.to_owned(), others: vec![("count", count.into())] });
    if 0 < count && out.write_all(note().as_bytes()).is_err() {
        lost.fetch_add(count + 1, Ordering::Relaxed);
    } else if out.write_all(line.as_bytes()).is_err() {
        lost.fetch_add(1, Ordering::Relaxed);
    }
}

const QUEUE_LEN_MAX: usize = 8_192;
const FLUSH_MAX: Duration = Duration::from_secs(2);
const LINE_WAIT_MAX: Duration = Duration::from_millis(10);

#[test]
fn the_file_says_how_many_lines_a_full_disk_has_cost() {
    let (lost, mut file) = (AtomicU64::new(0), Vec::new());
    let format = |it: Fields| it.text() + "\n";
    for _ in 0..2 {
        write(&mut &mut [0; 0][..], "a\n", &lost, format);
    }
    for line in ["b\n", "c\n"] {
        write(&mut file, line, &lost, format);
    }
    assert!(file.ends_with(b"full: count=2\nb\nc\n"));
}
