//! The log of this process, for clients that follow it.
//!
//! Lines are kept only while clients follow the log. Each client requests the lines after the last one
//! that it has. A client that reads too slowly misses lines, and the response says how many.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use tribune_api::agent::{LogCall, LogLevel};
use tribune_base::time::Duration;

/// The newest lines of the log. Clones share them.
#[derive(Clone)]
pub struct Monitor(Arc<Shared>);

struct Shared {
    lines: Mutex<Lines>,
    arrived: Notify,
    /// Tells the log the least important level of lines that it should deliver, or `None` for no lines.
    set_level: Box<dyn Fn(Option<LogLevel>) + Send + Sync>,
}

#[derive(Default)]
struct Lines {
    /// The newest lines.
    kept: VecDeque<Line>,
    /// The number of lines so far. It is also the number of the last line.
    count: u64,
    /// The least important level that clients request, or `None` without clients.
    level: Option<LogLevel>,
    /// The number of requests in progress.
    requests: usize,
    /// The number of requests that have ended.
    ended: u64,
}

/// A line of the log.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Line {
    /// The level of the line.
    pub level: LogLevel,
    /// The line as text.
    pub text: String,
    /// The line as JSON.
    pub json: String,
}

impl Monitor {
    /// Returns a monitor without lines. It calls `set_level` when the least important level that clients
    /// request changes.
    pub fn new(set_level: impl Fn(Option<LogLevel>) + Send + Sync + 'static) -> Self {
        let set_level = Box::new(set_level);
        Self(Arc::new(Shared { lines: Mutex::default(), arrived: Notify::new(), set_level }))
    }

    /// Adds a line, if any client follows the log.
    pub fn add(&self, line: Line) {
        let mut lines = self.0.lock();
        if lines.level.is_none() {
            return;
        }
        lines.count += 1;
        lines.kept.push_back(line);
        if LINES_MAX < lines.kept.len() {
            lines.kept.pop_front();
        }
        drop(lines);
        self.0.arrived.notify_waiters();
    }

    /// Returns the lines that `call` requests, and the number of the last one. Waits until there is a line,
    /// unless this is the first request of the client.
    pub async fn read(&self, call: &LogCall) -> (String, u64) {
        let _request = Request::begin(self, call.level);
        let Some(mut after) = call.after else { return (String::new(), self.0.lock().count) };
        loop {
            let arrived = self.0.arrived.notified();
            tokio::pin!(arrived);
            // Start to listen before reading, so that no line is missed.
            arrived.as_mut().enable();
            let (text, last) = self.0.lock().after(after, call);
            if !text.is_empty() {
                return (text, last);
            }
            after = last;
            arrived.await;
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Lines> {
        // No code that could panic runs under the lock.
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Lines {
    /// Returns the lines after number `after`, and the number of the last one.
    fn after(&self, after: u64, call: &LogCall) -> (String, u64) {
        let dropped = self.count - self.kept.len() as u64;
        let missed = dropped.saturating_sub(after);
        let known = after.saturating_sub(dropped);
        let mut text = String::new();
        if 0 < missed {
            text = match call.json {
                true => format!(
                    "{{\"@level\":\"warn\",\"@message\":\"lines missed\",\"count\":{missed}}}\n"
                ),
                false => format!(
                    "[WARN]  {missed} lines are missing here: this client reads too slowly\n"
                ),
            };
        }
        let new = self.kept.iter().skip(usize::try_from(known).unwrap_or(usize::MAX));
        for line in new.filter(|it| it.level <= call.level) {
            text += if call.json { &line.json } else { &line.text };
            text += "\n";
        }
        (text, self.count)
    }
}

impl fmt::Debug for Monitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Monitor").finish_non_exhaustive()
    }
}

/// A request in progress. Lines are kept for a while after the last request, because most clients send
/// another one.
struct Request(Monitor);

impl Request {
    fn begin(monitor: &Monitor, level: LogLevel) -> Self {
        let mut lines = monitor.0.lock();
        lines.requests += 1;
        let is_new = lines.level < Some(level);
        lines.level = lines.level.max(Some(level));
        drop(lines);
        if is_new {
            (monitor.0.set_level)(Some(level));
        }
        Self(monitor.clone())
    }
}

impl Drop for Request {
    fn drop(&mut self) {
        let mut lines = self.0.0.lock();
        lines.requests -= 1;
        lines.ended += 1;
        let (ended, monitor) = (lines.ended, self.0.clone());
        if lines.requests == 0 {
            tokio::spawn(async move {
                tokio::time::sleep(KEEP).await;
                let mut lines = monitor.0.lock();
                if lines.requests == 0 && lines.ended == ended {
                    lines.kept.clear();
                    lines.level = None;
                    drop(lines);
                    (monitor.0.set_level)(None);
                }
            });
        }
    }
}

/// The maximum number of lines that are kept for slow clients.
const LINES_MAX: usize = 512;

/// How long lines are kept without a request.
const KEEP: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::time::{sleep, timeout};

    use super::*;

    fn line(level: LogLevel, text: &str) -> Line {
        Line { level, text: text.to_owned(), json: format!("{{{text}}}") }
    }

    fn call(level: LogLevel, json: bool, after: Option<u64>) -> LogCall {
        LogCall { level, json, after }
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_gets_the_lines_of_its_level_after_the_last_one_that_it_has() {
        let monitor = Monitor::new(|_| {});
        monitor.add(line(LogLevel::Error, "before"));
        let (text, last) = monitor.read(&call(LogLevel::Info, false, None)).await;
        assert_eq!((text.as_str(), last), ("", 0));

        monitor.add(line(LogLevel::Info, "one"));
        monitor.add(line(LogLevel::Debug, "two"));
        monitor.add(line(LogLevel::Warn, "three"));
        let info = monitor.read(&call(LogLevel::Info, false, Some(0))).await;
        assert_eq!(info, ("one\nthree\n".to_owned(), 3));
        let debug = monitor.read(&call(LogLevel::Debug, true, Some(1))).await;
        assert_eq!(debug, ("{two}\n{three}\n".to_owned(), 3));

        let wanted = call(LogLevel::Info, false, Some(3));
        let waiting = monitor.read(&wanted);
        let late = async {
            sleep(Duration::from_secs(1)).await;
            monitor.add(line(LogLevel::Debug, "four"));
            sleep(Duration::from_secs(1)).await;
            monitor.add(line(LogLevel::Error, "five"));
        };
        assert_eq!(tokio::join!(waiting, late).0, ("five\n".to_owned(), 5));
    }

    #[tokio::test(start_paused = true)]
    async fn the_response_to_a_slow_client_says_how_many_lines_it_missed() {
        let monitor = Monitor::new(|_| {});
        monitor.read(&call(LogLevel::Info, false, None)).await;
        (0..LINES_MAX + 7).for_each(|n| monitor.add(line(LogLevel::Info, &n.to_string())));
        let (text, last) = monitor.read(&call(LogLevel::Info, false, Some(0))).await;
        assert!(text.starts_with("[WARN]  7 lines are missing here"), "{text}");
        assert_eq!(text.lines().count(), LINES_MAX + 1);
        assert_eq!(last, LINES_MAX as u64 + 7);
    }

    #[tokio::test(start_paused = true)]
    async fn lines_are_formatted_only_while_clients_follow_the_log() {
        let level = Arc::new(AtomicUsize::new(0));
        let set = Arc::clone(&level);
        let monitor = Monitor::new(move |it| {
            set.store(it.map_or(0, |it| it as usize + 1), Ordering::Relaxed);
        });
        monitor.read(&call(LogLevel::Info, false, None)).await;
        assert_eq!(level.load(Ordering::Relaxed), LogLevel::Info as usize + 1);
        monitor.read(&call(LogLevel::Debug, false, None)).await;
        assert_eq!(level.load(Ordering::Relaxed), LogLevel::Debug as usize + 1);
        let wanted = call(LogLevel::Info, false, Some(0));
        assert!(timeout(KEEP * 3, monitor.read(&wanted)).await.is_err());
        assert_ne!(level.load(Ordering::Relaxed), 0, "a client still waits");
        sleep(KEEP * 2).await;
        assert_eq!(level.load(Ordering::Relaxed), 0);
    }
}
