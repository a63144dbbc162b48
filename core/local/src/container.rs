//! Follows the containers of an engine such as Docker, so that the agent can register their services.
//!
//! ```text
//!   Report::Event, Listed ──> marks a container ──> Request::Inspect
//!   Report::Inspected ──────> its state, and by `label` its services ──> LocalServices
//! ```
//!
//! Engines lose events and answer late. So an event or a list only causes an inspection, and only an inspection or
//! the removal of a container takes services away. There is one exception, because an engine delays inspections
//! while a container stops: the event of a stop signal makes the container critical at once. Podman has no such
//! event, so its list of stopping containers has that effect.
//!
//! [`engine`] has the messages, and `state` decides what one container's services should be.

mod address;
pub mod engine;
mod label;
mod state;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;

use tribune_base::bug;
use tribune_base::time::{Duration, Instant};

use self::address::Host;
use self::engine::{Action, Event, Inspection, Listed, Networks, Report, Request};
pub(crate) use self::state::{Container, Verdict};

/// The settings for the registration of containers.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Config {
    /// Whether containers without `SERVICE_*` settings are registered too.
    pub registers_all: bool,
    /// The address at which clients reach a container.
    pub address: AddressKind,
    /// The network of internal addresses. Empty: the only one that is possible.
    pub network: String,
    /// Replaces the address of each published port.
    pub host_address: Option<IpAddr>,
    /// Tags for all services.
    pub tags: Vec<String>,
    /// How long the services of a crashed container stay, as critical ones.
    pub keep_failed: Duration,
    /// The addresses of the agent's interfaces. A container with one of them is the agent's own.
    pub own_addresses: BTreeSet<IpAddr>,
    /// Changes with each start of the kernel, which no container survives.
    pub boot_id: String,
}

/// The address at which clients reach a container.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum AddressKind {
    /// Internal if the node's address is that of a container, and otherwise published.
    #[default]
    Auto,
    /// The address and the port on the host.
    Published,
    /// The address and the port in the container's network.
    Internal,
}

/// What the agent has made of a container.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Summary<'a> {
    /// The id in the engine.
    pub id: &'a str,
    /// Its name. Empty until the container is inspected.
    pub name: &'a str,
    /// The name of its image.
    pub image: &'a str,
    /// A word for its state, such as `running`, `unhealthy` or `crashed`.
    pub state: &'static str,
    /// The ids of its registered services.
    pub services: Vec<&'a str>,
    /// Why a service is missing or a setting has no effect.
    pub problems: Vec<&'a str>,
}

/// An event for the operator.
#[derive(Clone, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // The names of the fields explain them.
pub enum Notice {
    /// The engine is unreachable for this reason.
    Unreachable(String),
    /// The engine answers again.
    Reachable,
    /// A service of a container was registered or has changed.
    Registered { container: String, service: String },
    /// A service of a container is missing, or one of its settings has no effect.
    Problem { container: String, problem: String },
}

/// The containers of the engine, as far as the agent knows them.
#[derive(Debug)]
pub(crate) struct Containers {
    host: Host,
    link: Link,
    /// The number of the last [`Request::Connect`].
    connection: u64,
    /// The pause after the next failure.
    pause: Duration,
    /// Why the engine is unreachable.
    error: Option<String>,
    list_due: Instant,
    is_listing: bool,
    /// When to ask for the stopping containers. Only Podman is asked.
    stops_due: Instant,
    /// When the agent has asked for them, if it waits for the answer.
    stops_asked: Option<Instant>,
    /// Addresses depend on whether the agent runs in a container, so inspections wait for the first list.
    has_list: bool,
    all: BTreeMap<String, Container>,
    /// The containers that wait for an inspection because of an event, and those that wait because of a list.
    urgent: BTreeSet<String>,
    routine: BTreeSet<String>,
    inspections: BTreeMap<String, Running>,
    /// When to inspect containers again.
    timers: BTreeSet<(Instant, String)>,
    /// The containers whose services or status may have changed.
    changed: BTreeSet<String>,
    requests: VecDeque<Request>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Link {
    Down { retry_at: Instant },
    Connecting,
    Up,
}

/// An inspection in progress.
#[derive(Clone, Copy, Debug)]
struct Running {
    since: Instant,
    /// Whether the container was removed meanwhile.
    is_void: bool,
}

impl Containers {
    pub(crate) fn new(config: Config, node: &str, address: &str, now: Instant) -> Self {
        Self {
            host: Host::new(config, node, address),
            link: Link::Down { retry_at: now },
            connection: 0,
            pause: PAUSE_MIN,
            error: None,
            list_due: now,
            is_listing: false,
            stops_due: Instant::NEVER,
            stops_asked: None,
            has_list: false,
            all: BTreeMap::new(),
            urgent: BTreeSet::new(),
            routine: BTreeSet::new(),
            inspections: BTreeMap::new(),
            timers: BTreeSet::new(),
            changed: BTreeSet::new(),
            requests: VecDeque::new(),
        }
    }

    pub(crate) const fn config(&self) -> &Config {
        &self.host.config
    }

    /// Adds a container that had services before the agent started.
    pub(crate) fn remember(&mut self, id: &str, verdict: Option<Verdict>) {
        self.all.entry(id.to_owned()).or_insert_with(|| Container::remembered(verdict));
    }

    pub(crate) fn handle(&mut self, now: Instant, report: Report) {
        match report {
            Report::Connected { connection, is_podman } if connection == self.connection => {
                (self.link, self.list_due) = (Link::Up, now);
                self.stops_due = if is_podman { now } else { Instant::NEVER };
            }
            Report::Lost { connection, reason } if connection == self.connection => {
                self.fail(now, reason);
            }
            Report::Connected { .. } | Report::Lost { .. } => {}
            Report::Event(event) => self.on_event(now, event),
            Report::Listed(result) => {
                self.is_listing = false;
                match result {
                    Ok(listed) => self.on_list(listed),
                    Err(reason) => self.fail(now, reason),
                }
            }
            Report::ListedStopping(result) => self.on_stopping(now, result),
            Report::Inspected { id, result } => self.on_inspection(now, id, result),
        }
        self.handle_timeout(now);
    }

    /// Makes the requests that are due.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        while self.timers.first().is_some_and(|it| it.0 <= now) {
            let due = self.timers.pop_first().map(|it| it.1);
            self.urgent.extend(due.filter(|it| self.all.contains_key(it)));
        }
        match self.link {
            Link::Down { retry_at } if retry_at <= now => {
                (self.link, self.connection) = (Link::Connecting, self.connection + 1);
                self.requests.push_back(Request::Connect { connection: self.connection });
            }
            Link::Down { .. } | Link::Connecting => {}
            Link::Up => {
                if !self.is_listing && self.list_due <= now {
                    self.is_listing = true;
                    self.list_due = if bug!(E04) { Instant::NEVER } else { now + LIST_INTERVAL };
                    self.requests.push_back(Request::List);
                }
                self.ask_for_stops(now);
                while let Some(id) = self.next_inspection() {
                    self.inspections.insert(id.clone(), Running { since: now, is_void: false });
                    self.requests.push_back(Request::Inspect { id });
                }
            }
        }
    }

    pub(crate) fn poll_timeout(&self) -> Instant {
        let link = match self.link {
            Link::Down { retry_at } => retry_at,
            Link::Up if self.is_listing => self.stops_due,
            Link::Up => self.list_due.min(self.stops_due),
            Link::Connecting => Instant::NEVER,
        };
        self.timers.first().map_or(link, |it| it.0.min(link))
    }

    pub(crate) fn poll_request(&mut self) -> Option<Request> {
        self.requests.pop_front()
    }

    /// The ids of the containers that may have changed since the last call. Removed ones are among them.
    pub(crate) fn take_changed(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.changed)
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Container> {
        self.all.get(id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Container)> {
        self.all.iter()
    }

    pub(crate) fn error(&self) -> Option<&str> {
        self.error.as_deref()
    }

    /// Whether each container of the engine has been inspected.
    pub(crate) fn is_complete(&self) -> bool {
        self.has_list && self.all.values().all(|it| it.inspection().is_some())
    }

    fn fail(&mut self, now: Instant, reason: String) {
        if bug!(E02) {
            self.changed.extend(std::mem::take(&mut self.all).into_keys());
        }
        self.error = Some(reason);
        if !matches!(self.link, Link::Down { .. }) {
            self.link = Link::Down { retry_at: now + self.pause };
            self.pause = (self.pause * 2).min(PAUSE_MAX);
        }
    }

    fn on_event(&mut self, now: Instant, Event { id, action, at }: Event) {
        let signal = match action {
            Action::Removed => return self.remove(id),
            Action::Changed => None,
            Action::Signalled(signal) => Some(signal),
            Action::Died => Some(state::DIED),
            Action::Stopped => Some(state::STOPPED),
        };
        let container = self.all.entry(id.clone()).or_default();
        if let Some(signal) = signal {
            container.mark(now, signal, at);
            self.changed.insert(id.clone());
        }
        if !(bug!(E03) && self.inspections.contains_key(&id)) {
            self.urgent.insert(id);
        }
    }

    fn ask_for_stops(&mut self, now: Instant) {
        if now < self.stops_due {
            return;
        }
        self.stops_due = now + STOPS_INTERVAL;
        let mut offers = self.all.values().filter_map(Container::offer);
        if self.stops_asked.is_none() && offers.any(|it| !it.services.is_empty()) {
            self.stops_asked = Some(now);
            self.requests.push_back(Request::ListStopping);
        }
    }

    /// A failure changes nothing. The subscription and the usual list show whether the engine is reachable.
    fn on_stopping(&mut self, now: Instant, result: Result<Vec<Listed>, String>) {
        let (Some(asked), Ok(listed)) = (self.stops_asked.take(), result) else { return };
        for Listed { id, .. } in listed.into_iter().filter(|it| it.is_stopping) {
            if let Some(at) = self.all.get(&id).and_then(|it| it.run_known_at(asked)) {
                self.on_event(now, Event { id, action: Action::Signalled(state::KILL), at });
            }
        }
    }

    fn on_list(&mut self, listed: Vec<Listed>) {
        if self.link == Link::Up {
            (self.error, self.pause) = (None, PAUSE_MIN);
        }
        self.has_list = true;
        if bug!(E01) {
            let absent = self.all.keys().filter(|id| listed.iter().all(|it| it.id != **id));
            absent.cloned().collect::<Vec<_>>().into_iter().for_each(|it| self.remove(it));
        }
        for Listed { id, networks, .. } in listed {
            if self.host.own_networks.is_none() {
                self.follow_own(&id, &networks);
            }
            self.all.entry(id).or_default();
        }
        self.routine.extend(self.all.keys().cloned());
    }

    fn on_inspection(
        &mut self,
        now: Instant,
        id: String,
        result: Result<Option<Box<Inspection>>, String>,
    ) {
        let Some(Running { since, is_void: false }) = self.inspections.remove(&id) else { return };
        let inspection = match result {
            Ok(Some(inspection)) => *inspection,
            Ok(None) => return self.remove(id),
            Err(_) => return self.timers.extend([(now + PAUSE_MAX, id)]),
        };
        self.follow_own(&id, &inspection.networks);
        let mut container = self.all.remove(&id).unwrap_or_default();
        let has_moved = container.inspection().is_none_or(|it| !it.has_addresses_of(&inspection));
        let owner = inspection.shares_network_of().map(|it| self.all.get(it));
        container.update(since, inspection, owner, &self.host);
        if let Some(at) = container.next_change(self.host.config.keep_failed) {
            self.timers.insert((at, id.clone()));
        }
        if has_moved {
            let shares = |it: &Container| {
                it.inspection().and_then(Inspection::shares_network_of) == Some(&id)
            };
            self.urgent.extend(self.all.iter().filter(|it| shares(it.1)).map(|it| it.0.clone()));
        }
        // An event that has arrived meanwhile may belong to a new run.
        if !container.has_ended(self.host.config.keep_failed) || self.urgent.contains(&id) {
            self.all.insert(id.clone(), container);
        }
        self.changed.insert(id);
    }

    /// If these are the networks of the agent's own container, the addresses of all others depend on them.
    fn follow_own(&mut self, id: &str, networks: &Networks) {
        if self.host.adopt_if_own(id, networks) {
            self.routine.extend(self.all.keys().cloned());
        }
    }

    fn remove(&mut self, id: String) {
        if let Some(running) = self.inspections.get_mut(&id) {
            running.is_void = true;
        }
        self.all.remove(&id);
        self.urgent.remove(&id);
        self.routine.remove(&id);
        self.changed.insert(id);
    }

    /// Each container has one inspection at a time, so that results arrive in their order.
    fn next_inspection(&mut self) -> Option<String> {
        let first = |ids: &BTreeSet<String>, max| {
            let has_room = self.has_list && self.inspections.len() < max;
            ids.iter()
                .take_while(|_| has_room)
                .find(|it| !self.inspections.contains_key(*it))
                .cloned()
        };
        let id = first(&self.urgent, URGENT_MAX).or_else(|| first(&self.routine, ROUTINE_MAX))?;
        self.urgent.remove(&id);
        self.routine.remove(&id);
        Some(id)
    }
}

/// The time between two lists, which make up for lost events.
pub const LIST_INTERVAL: Duration = Duration::from_secs(30);

/// The time between two of Podman's lists of stopping containers.
const STOPS_INTERVAL: Duration = Duration::from_secs(1);

/// The pause before the engine is asked again. It doubles with each failure.
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// The numbers of inspections in progress up to which an event and a list start another one.
const URGENT_MAX: usize = 64;
const ROUTINE_MAX: usize = 4;
