//! The destinations of the log. All lose lines rather than block, because the thread that sends heartbeats
//! logs too.

use std::io::{self, Write};
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;
use std::{process, thread};

use tracing::Level;

use super::Fields;

/// The log file or the standard output, with a thread that writes to it.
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
    pub(super) fn start(mut out: impl Write + Send + 'static, json: bool) -> io::Result<Self> {
        let (queue, tasks) = mpsc::sync_channel(QUEUE_LEN_MAX);
        let this = Self { queue, shared: Arc::default() };
        let shared = Arc::clone(&this.shared);
        thread::Builder::new().name("log".into()).spawn(move || {
            for first in &tasks {
                for task in [first].into_iter().chain(tasks.try_iter()) {
                    match task {
                        Task::Write(line) => write(&mut out, line, &shared.lost, json),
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

fn write(file: &mut impl Write, mut lines: String, lost: &AtomicU64, json: bool) {
    let count = lost.swap(0, Ordering::Relaxed);
    if 0 < count {
        let message =
            "lines are missing here, because the reader was slow, or the disk was slow or full"
                .to_owned();
        let note = Fields { message, others: vec![("count", count.into())] };
        lines = format!("{}\n{lines}", note.line("WARN", "agent", json));
    }
    if file.write_all(lines.as_bytes()).is_err() {
        lost.fetch_add(count + 1, Ordering::Relaxed);
    }
}

/// The local syslog daemon. It may start or restart at any time.
pub(super) struct Syslog {
    socket: io::Result<UnixDatagram>,
    path: PathBuf,
    facility: u8,
}

impl Syslog {
    pub(super) fn new(path: PathBuf, facility: u8) -> Self {
        let socket = UnixDatagram::unbound()
            .and_then(|it| it.set_write_timeout(Some(LINE_WAIT_MAX)).map(|()| it));
        Self { socket, path, facility }
    }

    /// Sends a message as in RFC 3164. The daemon adds the time and the host.
    pub(super) fn send(&self, level: Level, text: &str) {
        let severity = match level {
            Level::ERROR => 3,
            Level::WARN => 4,
            Level::INFO => 5,
            Level::DEBUG => 6,
            Level::TRACE => 7,
        };
        let message =
            format!("<{}>tribune[{}]: {text}", self.facility * 8 + severity, process::id());
        if let Ok(socket) = &self.socket {
            // The kernel may queue only ten messages, so wait briefly, but only once for a daemon that is stuck.
            _ = socket.set_nonblocking(socket.send_to(message.as_bytes(), &self.path).is_err());
        }
    }
}

const QUEUE_LEN_MAX: usize = 8_192;
const FLUSH_MAX: Duration = Duration::from_secs(2);
const LINE_WAIT_MAX: Duration = Duration::from_millis(10);

#[test]
fn the_file_says_how_many_lines_a_full_disk_has_cost() {
    let (lost, mut file) = (AtomicU64::new(0), Vec::new());
    for _ in 0..2 {
        write(&mut &mut [0; 0][..], "a\n".into(), &lost, false);
    }
    for line in ["b\n", "c\n"] {
        write(&mut file, line.into(), &lost, false);
    }
    assert!(file.ends_with(b"full: count=2\nb\nc\n"));
}

#[test]
fn syslog_gets_facility_and_severity_and_cannot_block_the_agent() {
    let path = std::env::temp_dir().join(format!("tribune-syslog-{}", process::id()));
    let syslog = Syslog::new(path.clone(), 16);
    syslog.send(Level::INFO, "before the daemon");
    let (daemon, mut buf) = (UnixDatagram::bind(&path).unwrap(), [0; 64]);
    (0..2_000).for_each(|_| syslog.send(Level::WARN, "a"));
    let len = daemon.recv(&mut buf).unwrap();
    assert_eq!(&buf[..len], format!("<132>tribune[{}]: a", process::id()).as_bytes());
    std::fs::remove_file(path).unwrap();
}
