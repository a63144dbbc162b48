//! A model of Docker: containers whose state changes, and the events that it sends about them.
//!
//! The events are those of `start.go`, `kill.go`, `monitor.go`, `pause.go`, `unpause.go`, `health.go` and `delete.go`
//! in moby's folder `daemon`.

use tribune_base::rng::Rng;
use tribune_base::time::Instant;
use tribune_local::container::engine::{
    Action, Binding, EngineTime, Event, Health, Inspection, Listed, Port, State,
};

/// All containers that have ever existed. The index is the id.
#[derive(Debug, Default)]
pub(super) struct Engine {
    pub(super) containers: Vec<Container>,
    /// The events that are not sent yet.
    pub(super) events: Vec<Event>,
    runs: u16,
}

#[derive(Debug, Default)]
pub(super) struct Container {
    pub(super) state: State,
    pub(super) is_removed: bool,
    pub(super) health: Option<Health>,
    /// Whether the engine has restarted since the last probe, and so does not know the health.
    awaits_probe: bool,
    /// The published port, which is new in each run.
    pub(super) port: u16,
    started: Instant,
    pub(super) changed: Instant,
    /// When the current run has last got its stop signal.
    pub(super) signalled: Option<Instant>,
    /// Whether nothing but the start has happened in the current run.
    pub(super) is_undisturbed: bool,
}

/// What a user or a program does to a container.
#[derive(Clone, Copy, Debug)]
pub(super) enum Operation {
    Start,
    /// The stop signal. The program may ignore it.
    Signal,
    /// A signal that makes the program read its configuration again.
    Reload,
    Exit(i64),
    Pause,
    Health,
    /// The first probe after a restart of the engine finds the same health.
    Probe,
    Remove,
}

impl Engine {
    /// Returns the index of a new container.
    pub(super) fn create(&mut self, has_healthcheck: bool) -> usize {
        let health = has_healthcheck.then_some(Health::Starting);
        self.containers.push(Container { health, ..Container::default() });
        self.containers.len() - 1
    }

    /// Restarts with live-restore, as in `daemon.go`. Returns the containers whose health is forgotten.
    pub(super) fn restore(&mut self) -> Vec<usize> {
        let mut reset = Vec::new();
        for (n, it) in self.containers.iter_mut().enumerate() {
            if it.state == State::Running && it.health.is_some() {
                it.awaits_probe = true;
                reset.push(n);
            }
        }
        reset
    }

    /// Executes an operation, if the state of the container permits it.
    pub(super) fn apply(&mut self, now: Instant, n: usize, operation: Operation, rng: &mut Rng) {
        let it = &mut self.containers[n];
        let action = match (operation, it.state) {
            _ if it.is_removed => return,
            (Operation::Start, State::Absent | State::Exited(_)) => {
                self.runs += 1;
                (it.state, it.port, it.started) = (State::Running, 30_000 + self.runs, now);
                (it.signalled, it.health) = (None, it.health.take().map(|_| Health::Starting));
                Action::Changed
            }
            (Operation::Signal, State::Running) => {
                it.signalled = Some(now);
                Action::Signalled(15)
            }
            (Operation::Reload, State::Running) => {
                return self.events.push(Event {
                    id: id(n),
                    action: Action::Signalled(1),
                    at: time(now),
                });
            }
            (Operation::Exit(code), State::Running | State::Paused) => {
                it.state = State::Exited(code);
                Action::Died
            }
            (Operation::Pause, State::Running | State::Paused) => {
                it.state = if it.state == State::Paused { State::Running } else { State::Paused };
                Action::Changed
            }
            (Operation::Health, State::Running) if it.health.is_some() => {
                it.health = Some(if rng.chance(3, 4) {
                    Health::Healthy
                } else {
                    Health::Unhealthy("no".into())
                });
                Action::Changed
            }
            (Operation::Probe, _) if it.awaits_probe => {
                it.awaits_probe = false;
                return self.events.push(Event {
                    id: id(n),
                    action: Action::Changed,
                    at: time(now),
                });
            }
            (Operation::Remove, State::Exited(_)) => {
                it.is_removed = true;
                Action::Removed
            }
            _ => return,
        };
        let stays_healthy =
            matches!(operation, Operation::Health) && it.health == Some(Health::Healthy);
        it.is_undisturbed =
            matches!(operation, Operation::Start) || it.is_undisturbed && stays_healthy;
        it.changed = now;
        self.events.push(Event { id: id(n), action, at: time(now) });
    }

    /// Returns the container of an event, if that is a stop signal for its current run.
    pub(super) fn stopped_by(&self, event: &Event) -> Option<&Container> {
        let it = self.containers.get(event.id[1..].parse::<usize>().ok()?)?;
        (event.action == Action::Signalled(15) && time(it.started) <= event.at).then_some(it)
    }

    pub(super) fn list(&self) -> Vec<Listed> {
        let up = self.containers.iter().enumerate().filter(|it| it.1.is_up());
        up.map(|(n, _)| Listed { id: id(n), networks: Default::default(), is_stopping: false })
            .collect()
    }

    pub(super) fn inspect(&self, id: &str) -> Option<Box<Inspection>> {
        let it = self.containers.get(id[1..].parse::<usize>().ok()?).filter(|it| !it.is_removed)?;
        let binding = it.is_up().then(|| Binding { ip: [0, 0, 0, 0].into(), port: it.port });
        Some(Box::new(Inspection {
            name: id.to_owned(),
            state: it.state,
            health: if it.awaits_probe { Some(Health::Starting) } else { it.health.clone() },
            started: time(it.started),
            labels: [("SERVICE_NAME", "web"), ("SERVICE_ID", id)]
                .map(|it| (it.0.into(), it.1.into()))
                .into(),
            ports: [(Port { number: 80, is_udp: false }, binding.into_iter().collect())].into(),
            ..Inspection::default()
        }))
    }
}

impl Container {
    pub(super) const fn is_up(&self) -> bool {
        matches!(self.state, State::Running | State::Paused)
    }

    /// Whether it should get requests, apart from its stop signal.
    pub(super) const fn is_healthy(&self) -> bool {
        matches!((self.state, &self.health), (State::Running, None | Some(Health::Healthy)))
    }
}

/// The id of a container, which is also that of its service.
pub(super) fn id(n: usize) -> String {
    format!("c{n}")
}

fn time(now: Instant) -> EngineTime {
    EngineTime(now.since_start().as_nanos() as i64)
}
