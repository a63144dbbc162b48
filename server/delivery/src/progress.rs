//! Decides when to install an output, to run a command, to try again, and to start the program.
//!
//! ```text
//!  Missing ──► Due ──► Current ──► its command is owed ──► the program starts, or learns of the change
//!               ▲ └──► Failed
//!               └─────────┘ after a pause
//! ```

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tribune_base::backoff::Backoff;

/// A change is installed when no other has followed for `min`, and after `max` at the latest.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Wait {
    pub(crate) min: Duration,
    pub(crate) max: Duration,
}

/// How far the newest data have come.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(content = "Error", rename_all = "lowercase", tag = "State")]
pub enum State {
    /// All is delivered.
    Applied,
    /// A change waits for its time or its turn, or is not yet known to be good.
    Pending,
    /// Something does not exist, or is not yet read.
    Waiting(String),
    /// A rendering, a check, a command or the program has failed.
    Failed(String),
}

/// Outputs and commands go by their positions.
#[derive(Debug)]
pub(crate) struct Progress {
    outputs: Vec<Output>,
    /// The commands that are owed.
    commands: Vec<Option<Attempt>>,
    /// Set while the program has to learn of an installation: whether that has changed a file.
    news: Option<bool>,
}

#[derive(Debug)]
struct Output {
    wait: Wait,
    command: Option<usize>,
    phase: Phase,
    /// When the change that waits must be installed.
    latest: Option<Instant>,
    was_installed: bool,
}

#[derive(Debug)]
enum Phase {
    Missing {
        what: String,
        since: Instant,
        is_reading: bool,
        is_named: bool,
    },
    /// Only other data can help.
    Broken(String),
    Due(Attempt),
    Current,
}

#[derive(Debug)]
struct Attempt {
    at: Instant,
    failures: u32,
    error: Option<String>,
}

impl Attempt {
    const fn new(at: Instant) -> Self {
        Self { at, failures: 0, error: None }
    }

    fn fail(&mut self, error: String, now: Instant) {
        self.failures += 1;
        (self.at, self.error) = (now + RETRY.pause(self.failures), Some(error));
    }
}

const RETRY: Backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(60) };

/// How long something may be missing before the log names it.
const PATIENCE: Duration = Duration::from_secs(2);

impl Progress {
    /// Takes the wait and the command of each output.
    pub(crate) fn new(outputs: impl Iterator<Item = (Wait, Option<usize>)>) -> Self {
        let output = |(wait, command)| Output {
            wait,
            command,
            phase: Phase::Current,
            latest: None,
            was_installed: false,
        };
        let outputs: Vec<_> = outputs.map(output).collect();
        Self { commands: outputs.iter().map(|_| None).collect(), outputs, news: Some(false) }
    }

    /// An earlier delivery has left this command undone.
    pub(crate) fn owe(&mut self, command: usize, now: Instant) {
        self.commands[command] = Some(Attempt::new(now));
    }

    /// Takes over the changes of which `earlier` has not told the program.
    pub(crate) fn inherit(&mut self, earlier: &Self) {
        self.news = self.news.max(earlier.news);
    }

    /// An output has new content.
    pub(crate) fn on_content(&mut self, n: usize, now: Instant) {
        let output = &mut self.outputs[n];
        let wait = if output.was_installed { output.wait } else { Wait::default() };
        let latest = *output.latest.get_or_insert(now + wait.max);
        output.phase = Phase::Due(Attempt::new(latest.min(now + wait.min)));
    }

    /// An output lacks sources. `is_reading`: some of them are being read for the first time.
    pub(crate) fn on_missing(&mut self, n: usize, what: String, is_reading: bool, now: Instant) {
        let phase = &mut self.outputs[n].phase;
        let (since, is_named) = match phase {
            Phase::Missing { what: old, since, is_named, .. } => {
                (*since, *is_named && *old == what)
            }
            Phase::Broken(_) | Phase::Due(_) | Phase::Current => (now, false),
        };
        *phase = Phase::Missing { what, since, is_reading, is_named };
    }

    /// An output cannot be rendered. Returns whether the error is new.
    pub(crate) fn on_error(&mut self, n: usize, error: &str) -> bool {
        let old = std::mem::replace(&mut self.outputs[n].phase, Phase::Broken(error.to_owned()));
        !matches!(old, Phase::Broken(it) if it == error)
    }

    /// The result is whether the content differed from the installed one.
    pub(crate) fn on_installed(&mut self, n: usize, result: Result<bool, String>, now: Instant) {
        let output = &mut self.outputs[n];
        output.latest = None;
        match (result, &mut output.phase) {
            (Ok(has_changed), phase) => {
                (*phase, output.was_installed) = (Phase::Current, true);
                self.news = self.news.max(Some(has_changed));
                let own = output.command;
                // A command that has failed may read this file too.
                for (n, owed) in self.commands.iter_mut().enumerate() {
                    let has_failed = owed.as_ref().is_some_and(|it| it.error.is_some());
                    if has_changed && (own == Some(n) || has_failed) {
                        *owed = Some(Attempt::new(now));
                    }
                }
            }
            (Err(error), Phase::Due(attempt)) => attempt.fail(error, now),
            (Err(error), phase) => *phase = Phase::Broken(error),
        }
    }

    pub(crate) fn on_ran(&mut self, command: usize, result: Result<(), String>, now: Instant) {
        match (result, &mut self.commands[command]) {
            (Err(error), Some(attempt)) => attempt.fail(error, now),
            (_, owed) => *owed = None,
        }
    }

    /// Ends all waits, and lets the program start again.
    pub(crate) fn hurry(&mut self, now: Instant) {
        self.news = self.news.max(Some(false));
        for output in &mut self.outputs {
            if let Phase::Due(attempt) = &mut output.phase {
                attempt.at = now;
            }
        }
    }

    /// Whether each output is current, or is to be installed now.
    pub(crate) fn is_complete(&self, now: Instant) -> bool {
        let current = self.outputs.iter().filter(|it| matches!(it.phase, Phase::Current));
        current.count() + self.installs(now).len() == self.outputs.len()
    }

    /// The outputs to install now.
    pub(crate) fn installs(&self, now: Instant) -> Vec<usize> {
        self.install_times().filter(|it| it.1 <= now).map(|it| it.0).collect()
    }

    /// All outputs wait a moment for one whose new sources are being read, so that they change together.
    fn install_times(&self) -> impl Iterator<Item = (usize, Instant)> {
        let held_until = self.outputs.iter().filter_map(|it| match it.phase {
            Phase::Missing { since, is_reading, .. } => is_reading.then_some(since + PATIENCE),
            Phase::Broken(_) | Phase::Due(_) | Phase::Current => None,
        });
        let held_until = held_until.max();
        self.outputs.iter().enumerate().filter_map(move |(n, it)| {
            let Phase::Due(Attempt { at, .. }) = it.phase else { return None };
            Some((n, held_until.map_or(at, |it| it.max(at))))
        })
    }

    /// The commands to run now.
    pub(crate) fn commands(&self, now: Instant) -> Vec<usize> {
        self.command_times().filter(|it| it.1 <= now).map(|it| it.0).collect()
    }

    /// A command waits until all outputs that name it exist.
    fn command_times(&self) -> impl Iterator<Item = (usize, Instant)> {
        let is_ready = |n| self.outputs.iter().all(|it| it.command != Some(n) || it.was_installed);
        let owed = self.commands.iter().enumerate();
        owed.filter_map(move |(n, it)| Some((n, it.as_ref().filter(|_| is_ready(n))?.at)))
    }

    /// `None` until all outputs exist. Then, once after each installation, whether a file has changed.
    pub(crate) fn take_changes(&mut self) -> Option<bool> {
        self.has_all().then(|| self.news.take())?
    }

    pub(crate) fn has_all(&self) -> bool {
        self.outputs.iter().all(|it| it.was_installed)
    }

    /// Returns what has been missing for long, once.
    pub(crate) fn take_overdue(&mut self, now: Instant) -> Vec<String> {
        let overdue = self.outputs.iter_mut().filter_map(|it| {
            let Phase::Missing { what, since, is_named, .. } = &mut it.phase else { return None };
            (*since + PATIENCE <= now && !std::mem::replace(is_named, true)).then(|| what.clone())
        });
        overdue.collect()
    }

    /// When there is something to do without new data. `held_at`: the installs that were due then may not happen.
    pub(crate) fn deadline(&self, held_at: Option<Instant>) -> Option<Instant> {
        let naming = self.outputs.iter().filter_map(|it| {
            let Phase::Missing { since, is_named: false, .. } = it.phase else { return None };
            Some(since + PATIENCE)
        });
        let installs = self.install_times().filter(|it| held_at < Some(it.1));
        installs.chain(self.command_times()).map(|it| it.1).chain(naming).min()
    }

    pub(crate) fn state(&self) -> State {
        let (mut errors, mut missing, mut attempts) = (Vec::new(), Vec::new(), Vec::new());
        for output in &self.outputs {
            match &output.phase {
                Phase::Missing { is_reading: true, is_named: false, .. } => return State::Pending,
                Phase::Missing { what, .. } => missing.push(what.as_str()),
                Phase::Broken(error) => errors.push(error.as_str()),
                Phase::Due(attempt) => attempts.push(attempt),
                Phase::Current => {}
            }
        }
        // While new content waits, the error of a command is about the earlier content.
        if attempts.iter().all(|it| it.error.is_some()) {
            attempts.extend(self.commands.iter().flatten());
        }
        errors.extend(attempts.iter().filter_map(|it| it.error.as_deref()));
        if !errors.is_empty() {
            State::Failed(errors.join("; "))
        } else if !missing.is_empty() {
            State::Waiting(missing.join("; "))
        } else if !attempts.is_empty() {
            State::Pending
        } else {
            State::Applied
        }
    }

    /// What all outputs lack.
    pub(crate) fn missing(&self) -> Vec<&str> {
        let phases = self.outputs.iter().map(|it| &it.phase);
        phases
            .filter_map(
                |it| if let Phase::Missing { what, .. } = it { Some(&**what) } else { None },
            )
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Two outputs that are installed, wait for two to five seconds, and share a command.
    fn running(now: Instant) -> Progress {
        let wait = Wait { min: 2 * SECOND, max: 5 * SECOND };
        let mut progress = Progress::new([(wait, Some(0)); 2].into_iter());
        (0..2).for_each(|n| progress.on_content(n, now));
        assert_eq!(progress.installs(now), [0, 1], "the first content does not wait");
        (0..2).for_each(|n| progress.on_installed(n, Ok(false), now));
        assert_eq!((progress.state(), progress.deadline(None)), (State::Applied, None));
        progress
    }

    #[test]
    fn changes_wait_for_a_pause_but_not_beyond_the_maximum() {
        let start = Instant::now();
        let mut progress = running(start);
        for (second, due) in [(0, 2), (1, 3), (2, 4), (3, 5), (4, 5)] {
            progress.on_missing(0, "a new service".into(), true, start + second * SECOND);
            progress.on_content(0, start + second * SECOND);
            assert_eq!(progress.deadline(None), Some(start + due * SECOND));
        }
    }

    #[test]
    fn a_shared_command_and_the_program_wait_for_all_outputs() {
        let now = Instant::now();
        let mut progress = Progress::new([(Wait::default(), Some(0)); 2].into_iter());
        progress.on_content(0, now);
        progress.on_missing(1, "b".into(), true, now);
        assert_eq!(progress.installs(now), [0; 0]);
        progress.on_missing(1, "b".into(), false, now);
        assert_eq!(progress.installs(now), [0]);
        progress.on_installed(0, Ok(true), now);
        assert_eq!((progress.commands(now), progress.take_changes()), (vec![], None));
        assert_eq!(progress.take_overdue(now + SECOND), [""; 0]);
        assert_eq!(progress.take_overdue(now + 2 * SECOND), ["b"]);
        assert_eq!((progress.state(), progress.deadline(None)), (State::Waiting("b".into()), None));
        progress.on_content(1, now);
        progress.on_installed(1, Ok(true), now);
        assert_eq!((progress.commands(now), progress.take_changes()), (vec![0], Some(true)));
    }

    #[test]
    fn the_error_of_a_command_does_not_count_against_content_that_waits() {
        let now = Instant::now();
        let mut progress = running(now);
        progress.on_installed(0, Ok(true), now);
        progress.on_ran(0, Err("reload".into()), now);
        progress.on_content(1, now);
        assert_eq!(progress.state(), State::Pending);
        progress.on_ran(0, Err("reload".into()), now);
        assert_eq!(progress.state(), State::Pending);
        progress.on_installed(1, Ok(false), now);
        assert_eq!(progress.state(), State::Failed("reload".into()), "the file is the same");
    }

    #[test]
    fn a_failed_check_or_command_is_tried_again_after_growing_pauses() {
        let now = Instant::now();
        let mut progress = running(now);
        progress.on_content(0, now);
        for pause in [1, 2, 4] {
            progress.on_installed(0, Err("check".into()), now);
            assert_eq!(progress.deadline(None), Some(now + pause * SECOND));
        }
        assert_eq!(progress.state(), State::Failed("check".into()));
        progress.on_installed(0, Ok(true), now);
        progress.on_ran(0, Err("reload".into()), now);
        assert_eq!(progress.state(), State::Failed("reload".into()));
        assert_eq!(progress.commands(now + SECOND), [0]);
        progress.on_ran(0, Ok(()), now);
        assert_eq!(progress.state(), State::Applied);
    }
}
