//! One run of a workload with one binary.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::ops::{Deref, DerefMut};
use std::panic::{self, AssertUnwindSafe};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;

use serde_json::Value;
use tribune_base::rng::Rng;
use tribune_tests::agent::{Agent, SMALL_SEGMENTS, eventually};
use tribune_tests::datacenter::Mode;

use super::outcome::{Outcomes, Samples, Scale};
use crate::setup::Setup;

/// What a workload gets: agents of one binary, random numbers that are the same for both, and a record of outcomes.
pub(super) struct Trial {
    /// The binary for agents and commands.
    pub(super) binary: PathBuf,
    side: &'static str,
    seed: u64,
    dir: PathBuf,
    /// The outcomes that this run shall confirm, unless it is the first one.
    suspects: Option<BTreeSet<String>>,
    outcomes: Mutex<Outcomes>,
    setup_count: AtomicU32,
    other_side: Mutex<(Sender<()>, Receiver<()>)>,
}

/// A [`Setup`] that saves its logs at its end. No agent may have stopped by itself until then.
pub(super) struct Production {
    setup: Setup,
    dir: PathBuf,
}

impl Trial {
    /// The trials of the old and the new binary.
    pub(super) fn pair(
        [old, new]: &[PathBuf; 2],
        seed: u64,
        dir: &Path,
        suspects: Option<&BTreeSet<String>>,
    ) -> [Self; 2] {
        let ((to_new, from_old), (to_old, from_new)) = (mpsc::channel(), mpsc::channel());
        let sides = [("old", old, (to_new, from_new)), ("new", new, (to_old, from_old))];
        sides.map(|(side, binary, other_side)| Self {
            binary: binary.clone(),
            side,
            seed,
            dir: dir.join(side),
            suspects: suspects.cloned(),
            outcomes: Mutex::default(),
            setup_count: AtomicU32::new(0),
            other_side: Mutex::new(other_side),
        })
    }

    /// Returns the outcomes of a workload, or why it has not finished.
    pub(super) fn run(self, workload: impl Fn(&Self)) -> Result<Outcomes, String> {
        fs::create_dir_all(&self.dir).unwrap();
        if let Err(panic) = panic::catch_unwind(AssertUnwindSafe(|| workload(&self))) {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or_default();
            self.log(text);
            return Err(format!("the {} side: {}", self.side, text.lines().next().unwrap_or("")));
        }
        Ok(self.outcomes.into_inner().unwrap())
    }

    /// Starts three secure servers, and this many client agents.
    pub(super) fn start(&self, clients: usize) -> Production {
        self.start_with(clients, |_| {})
    }

    /// The same, with a change of each agent.
    pub(super) fn start_with(&self, clients: usize, configure: fn(&mut Agent)) -> Production {
        let binary = self.binary.clone();
        let setup = Setup::start_with(Mode::Secure, clients, move |agent| {
            agent.binary.clone_from(&binary);
            agent.add_argument(SMALL_SEGMENTS);
            configure(agent);
        });
        self.wait_for_other_side();
        let number = self.setup_count.fetch_add(1, Ordering::Relaxed) + 1;
        Production { setup, dir: self.dir.join(format!("agents-{number}")) }
    }

    /// Waits until the other trial has come as far, or has ended. Both then meet the same load of the machine.
    pub(super) fn wait_for_other_side(&self) {
        let (sender, receiver) = &*self.other_side.lock().unwrap();
        _ = sender.send(());
        _ = receiver.recv();
    }

    pub(super) fn rng(&self, concern: &str) -> Rng {
        Rng::stream(self.seed, concern)
    }

    /// Whether this run shall confirm an outcome whose name begins with `case`. `None` in the first run.
    pub(super) fn confirms(&self, case: &str) -> Option<bool> {
        Some(self.suspects.as_ref()?.iter().any(|it| it.starts_with(case)))
    }

    /// Records a sample of something that should not happen.
    pub(super) fn count(&self, outcome: &str, has_happened: bool) {
        self.measure(outcome, Scale::Share, if has_happened { 100.0 } else { 0.0 });
    }

    /// Records a sample of something that should be small.
    pub(super) fn measure(&self, outcome: &str, scale: Scale, value: f64) {
        let mut all = self.outcomes.lock().unwrap();
        let samples =
            all.entry(outcome.to_owned()).or_insert(Samples { scale, values: Vec::new() });
        samples.values.push(value);
    }

    /// Adds a text to the log that stays if the workload fails.
    pub(super) fn log(&self, text: &str) {
        let file = OpenOptions::new().create(true).append(true).open(self.dir.join("log"));
        file.unwrap().write_all(format!("{text}\n").as_bytes()).unwrap();
    }
}

impl Drop for Production {
    fn drop(&mut self) {
        self.setup.save_logs(&self.dir);
        let stopped = self.setup.stopped_agents();
        assert!(stopped.is_empty() || thread::panicking(), "{stopped:?}");
    }
}

impl Deref for Production {
    type Target = Setup;

    fn deref(&self) -> &Setup {
        &self.setup
    }
}

impl DerefMut for Production {
    fn deref_mut(&mut self) -> &mut Setup {
        &mut self.setup
    }
}

/// Repeats a request that prepares or inspects a workload until it succeeds. Returns its JSON, if it has any.
#[track_caller]
pub(super) fn insist(agent: &Agent, request: &str, body: &Value) -> Value {
    let (method, path) = request.split_once(' ').unwrap();
    let body = if body.is_null() { String::new() } else { body.to_string() };
    let mut answer = Value::Null;
    eventually(request, || match agent.try_call(method, path, body.as_bytes()) {
        Ok(response) if response.status == 200 => {
            answer = serde_json::from_slice(&response.body).unwrap_or_default();
            true
        }
        Ok(_) | Err(_) => false,
    });
    answer
}

/// The same for a `GET`.
#[track_caller]
pub(super) fn read(agent: &Agent, path: &str) -> Value {
    insist(agent, &format!("GET {path}"), &Value::Null)
}

/// Creates a row, and returns one of its fields.
#[track_caller]
pub(super) fn create(agent: &Agent, path: &str, row: &Value, field: &str) -> String {
    insist(agent, &format!("PUT {path}"), row)[field].as_str().unwrap().to_owned()
}
