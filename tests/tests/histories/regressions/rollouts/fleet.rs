//! The instances of an application, and the supervisor that restarts them.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{fmt, thread};

use serde_json::json;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::delivery::{Running, Workplace};

use super::{GRACE, TICK};
use crate::regressions::seconds;
use crate::regressions::trial::{insist, read};

pub(super) const SIZE: usize = 3;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Kind {
    /// Each instance is a `tribune env -report`.
    Reporting,
    /// Each instance is a service with a check.
    Checked,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Value {
    Good(usize),
    /// It harms this many instances, the first ones.
    Bad(Defect, usize),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Defect {
    /// The instance never works.
    Fail,
    /// It works for a while, and then crashes.
    Crash,
    /// It hangs, so that a liveness probe stops it after a while.
    Hang,
}

/// What happens to a fleet, regardless of its value.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Event {
    None,
    /// A further instance has died before the change.
    DeadBefore,
    /// The last instance is stopped after the change.
    ScaleIn,
    /// All instances are then replaced, one after the other.
    Replacement,
    /// The last instance then crashes once, and takes long to return.
    Crash,
}

pub(super) struct Fleet<'a> {
    binary: &'a Path,
    agent: &'a Agent,
    place: &'a Workplace,
    kind: Kind,
    name: &'a str,
    /// How long an instance with a defect runs.
    lifetime: Duration,
    value: Value,
    slots: Vec<Slot>,
    /// What the supervisor will do, when, and with which slot.
    agenda: Vec<(Instant, usize, Action)>,
}

/// The place of one instance and its successors.
#[derive(Default)]
struct Slot {
    generation: usize,
    /// Since when an instance runs with the present value.
    since: Option<Instant>,
    process: Option<Running>,
}

#[derive(Clone, Copy)]
enum Action {
    Start,
    /// The instance ends by itself, and is started again after this time.
    Crash(Duration),
    /// It gets SIGTERM, and a successor after a second.
    Restart,
    /// An operator takes it out of service, and stops it.
    Retire,
}

impl<'a> Fleet<'a> {
    pub(super) fn new(
        binary: &'a Path,
        agent: &'a Agent,
        place: &'a Workplace,
        kind: Kind,
        name: &'a str,
        lifetime: Duration,
    ) -> Self {
        let slots = (0..=SIZE).map(|_| Slot::default()).collect();
        Self {
            binary,
            agent,
            place,
            kind,
            name,
            lifetime,
            value: Value::Good(0),
            slots,
            agenda: Vec::new(),
        }
    }

    /// Starts all instances, and waits until the servers know them.
    pub(super) fn start(&mut self, event: Event) {
        let count = SIZE + usize::from(event == Event::DeadBefore);
        (0..count).for_each(|it| self.act(it, Action::Start));
        let path = match self.kind {
            Kind::Reporting => format!("/v1/kv/delivery/{}/instances/?keys", self.name),
            Kind::Checked => format!("/v1/health/service/{}?passing", self.name),
        };
        eventually("the instances run", || {
            count <= read(self.agent, &path).as_array().unwrap().len()
        });
        thread::sleep(seconds(2));
        if event == Event::DeadBefore {
            self.crash(SIZE);
        }
    }

    /// Tells the supervisor that the key has changed.
    pub(super) fn set_value(&mut self, value: Value) {
        self.value = value;
        // The instances are not equally quick.
        for (n, slot) in (0..).zip(&mut self.slots) {
            slot.since = slot.since.map(|_| Instant::now() + n * TICK * 3);
        }
    }

    pub(super) fn schedule(&mut self, event: Event) {
        match event {
            Event::None | Event::DeadBefore => {}
            Event::ScaleIn => self.plan(seconds(3), SIZE - 1, Action::Retire),
            Event::Crash => self.plan(seconds(3), SIZE - 1, Action::Crash(GRACE + seconds(3))),
            Event::Replacement => {
                for slot in 0..SIZE {
                    let time = seconds(2 + 3 * slot as u64);
                    self.plan(time, slot, Action::Retire);
                    self.plan(time + TICK, slot, Action::Start);
                }
            }
        }
    }

    /// Supervises the instances for a while.
    pub(super) fn run_for(&mut self, time: Duration) {
        let began = Instant::now();
        while began.elapsed() < time {
            let due = Vec::from_iter(self.agenda.extract_if(.., |it| it.0 <= Instant::now()));
            due.into_iter().for_each(|(_, slot, action)| self.act(slot, action));
            for slot in 0..SIZE {
                let Some(age) = self.slots[slot].since.map(|it| it.elapsed()) else { continue };
                match self.defect(slot) {
                    Some(Defect::Fail) => self.act(slot, Action::Crash(GRACE)),
                    Some(Defect::Crash) if self.lifetime <= age => {
                        self.act(slot, Action::Crash(seconds(1)));
                    }
                    Some(Defect::Hang) if self.lifetime <= age => self.act(slot, Action::Restart),
                    Some(Defect::Crash | Defect::Hang) | None => {}
                }
            }
            thread::sleep(TICK);
        }
    }

    fn defect(&self, slot: usize) -> Option<Defect> {
        match self.value {
            Value::Bad(defect, count) if slot < count => Some(defect),
            Value::Bad(..) | Value::Good(_) => None,
        }
    }

    fn plan(&mut self, delay: Duration, slot: usize, action: Action) {
        self.agenda.push((Instant::now() + delay, slot, action));
    }

    fn act(&mut self, slot: usize, action: Action) {
        match action {
            Action::Start => self.spawn(slot),
            Action::Crash(pause) => {
                self.crash(slot);
                self.agenda.retain(|it| it.1 != slot);
                self.plan(pause, slot, Action::Start);
            }
            Action::Restart => {
                self.stop(slot);
                self.plan(seconds(1), slot, Action::Start);
            }
            Action::Retire => {
                if self.kind == Kind::Checked {
                    self.tell_agent(&format!("service/maintenance/{}?enable=true", self.id(slot)));
                    thread::sleep(seconds(1));
                }
                self.stop(slot);
            }
        }
    }

    fn spawn(&mut self, slot: usize) {
        let (name, id) = (self.name, self.id(slot));
        self.slots[slot].since = Some(Instant::now());
        if self.kind == Kind::Checked {
            let status =
                if self.defect(slot) == Some(Defect::Fail) { "critical" } else { "passing" };
            let row = json!({ "Name": name, "ID": id, "Check": { "TTL": "1h", "Status": status } });
            insist(self.agent, "PUT /v1/agent/service/register", &row);
            if status == "passing" {
                self.tell_agent(&format!("check/pass/service:{id}"));
            }
            return;
        }
        // The program fails by itself, so that it is never taken for healthy.
        let mut program = String::new();
        for count in slot + 1..=SIZE {
            program += &format!("[ $value != {} ] && ", Value::Bad(Defect::Fail, count).number());
        }
        program += "exec sleep 600";
        let line = format!(
            "env -prefix={name}/app/ -report={name} -min-healthy-time=1s -exec-kill-signal=SIGTERM"
        );
        let mut command = self.agent.command_of(self.binary, &Vec::from_iter(line.split(' ')));
        command.args(["sh", "-c", &program]).current_dir(&self.place.dir);
        self.slots[slot].process = Some(self.place.start(&mut command));
    }

    fn crash(&mut self, slot: usize) {
        self.slots[slot].since = None;
        if self.kind == Kind::Checked {
            self.tell_agent(&format!("check/fail/service:{}", self.id(slot)));
        } else if self.defect(slot) != Some(Defect::Fail) {
            self.slots[slot].process.iter().for_each(Running::kill_children);
        }
    }

    fn stop(&mut self, slot: usize) {
        if self.kind == Kind::Checked {
            self.tell_agent(&format!("service/deregister/{}", self.id(slot)));
        }
        // That sends SIGTERM to the process.
        self.slots[slot] = Slot { generation: self.slots[slot].generation + 1, ..Slot::default() };
    }

    fn id(&self, slot: usize) -> String {
        format!("{}-{slot}-{}", self.name, self.slots[slot].generation)
    }

    fn tell_agent(&self, path: &str) {
        insist(self.agent, &format!("PUT /v1/agent/{path}"), &serde_json::Value::Null);
    }
}

impl Kind {
    /// The flag with which `kv apply` watches such a fleet.
    pub(super) const fn flag(self) -> &'static str {
        match self {
            Self::Reporting => "-verify",
            Self::Checked => "-service",
        }
    }
}

impl Value {
    /// The text of the key.
    pub(super) const fn number(self) -> usize {
        match self {
            Self::Good(number) => number,
            Self::Bad(defect, count) => 100 + 10 * defect as usize + count,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Good(_) => write!(f, "all work"),
            Self::Bad(Defect::Fail, count) => write!(f, "{count} never work"),
            Self::Bad(Defect::Crash, count) => write!(f, "{count} keep crashing"),
            Self::Bad(Defect::Hang, count) => write!(f, "{count} hang and get SIGTERM"),
        }
    }
}
