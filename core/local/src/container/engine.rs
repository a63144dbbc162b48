//! The messages between the agent and the engine, and their JSON in Docker's API, which Podman has too.
//!
//! Any field may be missing or `null`. Only fields that all versions of the API have are read.

use std::collections::BTreeMap;
use std::net::IpAddr;

use chrono::DateTime;
use serde::Deserialize;
use serde_json::Value;
use tribune_base::time::Duration;

use super::label;

/// What the shell asks the engine. A [`Report`] answers each request, also after a failure.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Request {
    /// End the last subscription to events, and start a new one.
    Connect {
        /// Identifies the subscription.
        connection: u64,
    },
    /// List the running containers.
    List,
    /// List the containers that the engine is stopping.
    ListStopping,
    /// Describe a container.
    Inspect {
        /// Its id, which has only letters and digits.
        id: String,
    },
}

/// What the engine has said. An error is a sentence for operators.
#[derive(Clone, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the request.
pub enum Report {
    /// The subscription has begun. Podman sends no event when a stop begins.
    Connected { connection: u64, is_podman: bool },
    /// The subscription has failed or ended.
    Lost { connection: u64, reason: String },
    /// Something has happened to a container.
    Event(Event),
    /// The result of [`Request::List`].
    Listed(Result<Vec<Listed>, String>),
    /// The result of [`Request::ListStopping`].
    ListedStopping(Result<Vec<Listed>, String>),
    /// The result of [`Request::Inspect`]. `None`: there is no such container.
    Inspected { id: String, result: Result<Option<Box<Inspection>>, String> },
}

/// An event of a container.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Event {
    /// The id of the container.
    pub id: String,
    /// What has happened.
    pub action: Action,
    /// When it has happened.
    pub at: EngineTime,
}

/// The kind of an [`Event`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Action {
    /// The container has got the signal with this number.
    Signalled(u8),
    /// Its process has ended.
    Died,
    /// A request to stop it is complete. This comes before or after [`Died`](Self::Died).
    Stopped,
    /// It no longer exists.
    Removed,
    /// Its state, health, name or networks may have changed.
    Changed,
}

/// Nanoseconds on the clock of the engine. They are compared only with each other.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub struct EngineTime(pub i64);

/// The addresses of a container, by the name of the network.
pub type Networks = BTreeMap<String, IpAddr>;

/// A container in the list.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Listed {
    /// Its id.
    pub id: String,
    /// Its addresses.
    pub networks: Networks,
    /// Whether Podman waits for its process to end. Since Podman 5.6, an inspection does not say that.
    pub is_stopping: bool,
}

/// The description of a container.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Inspection {
    /// Its name.
    pub name: String,
    /// The name of its image.
    pub image: String,
    /// Its state.
    pub state: State,
    /// The result of its `HEALTHCHECK`, if it has one.
    pub health: Option<Health>,
    /// Whether its last run is healthy according to the log of its `HEALTHCHECK`. `None`: the log does not say.
    pub is_healthy_in_log: Option<bool>,
    /// When its last run began.
    pub started: EngineTime,
    /// The signal that asks it to stop, if that is not SIGTERM.
    pub stop_signal: Option<u8>,
    /// How long it may take to stop, if that is not the default.
    pub stop_timeout: Option<Duration>,
    /// Its labels that begin with `SERVICE_`.
    pub labels: BTreeMap<String, String>,
    /// Its environment variables that are settings of services. No others are kept.
    pub variables: BTreeMap<String, String>,
    /// Such as `bridge`, `host` or `container:<id>`.
    pub network_mode: String,
    /// Its addresses.
    pub networks: Networks,
    /// Its exposed ports, each with the places where the host publishes it.
    pub ports: BTreeMap<Port, Vec<Binding>>,
}

/// The state of a container.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum State {
    /// It has never run, or it is being removed.
    #[default]
    Absent,
    /// Its process runs.
    Running,
    /// Its processes are frozen.
    Paused,
    /// The engine waits for its process to end.
    Stopping,
    /// Its process has ended, and the engine will start it again.
    Restarting,
    /// Its process has ended with this exit code.
    Exited(i64),
}

/// The result of a `HEALTHCHECK`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Health {
    /// It has not passed since the start of the run, or since a restart of Docker.
    Starting,
    /// It passes.
    Healthy,
    /// It fails with this output.
    Unhealthy(String),
}

/// A port inside a container.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Port {
    /// The number.
    pub number: u16,
    /// Whether the protocol is UDP instead of TCP.
    pub is_udp: bool,
}

/// A port of the host that leads to a port of a container.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Binding {
    /// The address of the host, which may be unspecified.
    pub ip: IpAddr,
    /// The port of the host.
    pub port: u16,
}

impl Event {
    /// Reads a line of `/events`. `None`: it changes no service.
    pub fn from_json(line: &[u8]) -> Option<Self> {
        let event: Value = serde_json::from_slice(line).ok()?;
        let (action, actor) = (text(&event["Action"]), &event["Actor"]);
        let (id, action) = match (text(&event["Type"]), action) {
            ("network", "connect" | "disconnect") => {
                (&actor["Attributes"]["container"], Action::Changed)
            }
            ("container", "kill") => {
                let number = signal(text(&actor["Attributes"]["signal"]));
                (&actor["ID"], number.map_or(Action::Changed, Action::Signalled))
            }
            ("container", "die" | "died") => (&actor["ID"], Action::Died),
            ("container", "destroy" | "remove") => (&actor["ID"], Action::Removed),
            ("container", "stop") => (&actor["ID"], Action::Stopped),
            ("container", "start" | "restart" | "pause" | "unpause" | "rename" | "update") => {
                (&actor["ID"], Action::Changed)
            }
            ("container", _) if action.starts_with("health_status") => {
                (&actor["ID"], Action::Changed)
            }
            _ => return None,
        };
        // An event without a time counts as the newest.
        let at = EngineTime(event["timeNano"].as_i64().unwrap_or(i64::MAX));
        is_id(text(id)).then(|| Self { id: text(id).to_owned(), action, at })
    }
}

impl Listed {
    /// Reads the answer of `/containers/json`.
    ///
    /// # Errors
    ///
    /// It is not a list of containers.
    pub fn from_json(body: &[u8]) -> Result<Vec<Self>, String> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Item {
            id: String,
            #[serde(default)]
            network_settings: Value,
            #[serde(default)]
            status: Value,
        }
        let items: Option<Vec<Item>> = serde_json::from_slice(body)
            .map_err(|it| format!("the list of containers is invalid: {it}"))?;
        let items = items.into_iter().flatten().filter(|it| is_id(&it.id));
        let listed = |it: Item| Self {
            networks: networks(&it.network_settings),
            is_stopping: it.status == "Stopping",
            id: it.id,
        };
        Ok(items.map(listed).collect())
    }
}

impl Inspection {
    /// Reads the answer of `/containers/<id>/json`.
    ///
    /// # Errors
    ///
    /// It does not describe a container. The error contains nothing of the answer.
    pub fn from_json(body: &[u8]) -> Result<Self, String> {
        let all: Value = serde_json::from_slice(body).unwrap_or_default();
        let (config, state) = (&all["Config"], &all["State"]);
        let labels = entries(&config["Labels"]).filter(|it| it.0.starts_with(label::PREFIX));
        let variables = config["Env"].as_array().into_iter().flatten();
        let variables = variables.filter_map(|it| label::variable(text(it)));
        let started = time(&state["StartedAt"]);
        let seconds = |it: i64| Duration::from_secs(u64::try_from(it).unwrap_or(u64::MAX).min(DAY));
        let mut ports = BTreeMap::new();
        for (name, places) in
            entries(&config["ExposedPorts"]).chain(entries(&all["NetworkSettings"]["Ports"]))
        {
            let bindings = places.as_array().into_iter().flatten().filter_map(binding);
            ports.extend(port(name).map(|it| (it, bindings.collect())));
        }
        Ok(Self {
            name: text(&all["Name"]).trim_start_matches('/').to_owned(),
            image: text(&config["Image"]).to_owned(),
            state: State::read(state)
                .ok_or("the description of the container has no known state")?,
            // Old versions of Podman have another name for the field.
            health: Health::read(&state["Health"]).or_else(|| Health::read(&state["Healthcheck"])),
            is_healthy_in_log: started.and_then(|it| is_healthy_in_log(&all, it)),
            started: started.unwrap_or_default(),
            stop_signal: signal(&config["StopSignal"].to_string().replace('"', "")),
            stop_timeout: config["StopTimeout"].as_i64().map(seconds),
            labels: labels.map(|(name, value)| (name.clone(), text(value).to_owned())).collect(),
            variables: variables.collect(),
            network_mode: text(&all["HostConfig"]["NetworkMode"]).to_owned(),
            networks: networks(&all["NetworkSettings"]),
            ports,
        })
    }

    /// The id of the container whose networks this one uses.
    pub(super) fn shares_network_of(&self) -> Option<&str> {
        self.network_mode.strip_prefix("container:")
    }

    pub(super) fn has_addresses_of(&self, other: &Self) -> bool {
        (&self.networks, &self.ports) == (&other.networks, &other.ports)
    }
}

impl State {
    fn read(state: &Value) -> Option<Self> {
        Some(match text(&state["Status"]) {
            "running" => Self::Running,
            "paused" => Self::Paused,
            "stopping" => Self::Stopping,
            "restarting" => Self::Restarting,
            "exited" | "stopped" | "dead" => Self::Exited(state["ExitCode"].as_i64().unwrap_or(0)),
            "created" | "configured" | "initialized" | "removing" => Self::Absent,
            _ => return None,
        })
    }
}

impl Health {
    fn read(health: &Value) -> Option<Self> {
        let last = health["Log"].as_array().and_then(|it| it.last());
        match text(&health["Status"]) {
            "" | "none" => None,
            "healthy" => Some(Self::Healthy),
            "starting" => Some(Self::Starting),
            _ => Some(Self::Unhealthy(last.map_or("", |it| text(&it["Output"])).trim().to_owned())),
        }
    }
}

/// Applies the engine's rule to the probes since `started`. The log has those of earlier runs too.
fn is_healthy_in_log(container: &Value, started: EngineTime) -> Option<bool> {
    let retries = container["Config"]["Healthcheck"]["Retries"].as_u64().filter(|it| *it != 0);
    let log = container["State"]["Health"]["Log"].as_array()?;
    for (count, probe) in (1..).zip(log.iter().rev()) {
        if time(&probe["Start"])? < started {
            break;
        }
        if probe["ExitCode"] == 0 {
            return Some(true);
        }
        if count == retries.unwrap_or(RETRIES) {
            return Some(false);
        }
    }
    None
}

/// Whether a text is safe as the id of a container or of an execution in a path.
pub fn is_id(text: &str) -> bool {
    (1..=128).contains(&text.len()) && text.bytes().all(|it| it.is_ascii_alphanumeric())
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn time(value: &Value) -> Option<EngineTime> {
    DateTime::parse_from_rfc3339(text(value)).ok()?.timestamp_nanos_opt().map(EngineTime)
}

fn entries(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flatten()
}

fn networks(settings: &Value) -> Networks {
    let address = |it: &Value| {
        ["IPAddress", "GlobalIPv6Address"].iter().find_map(|name| text(&it[name]).parse().ok())
    };
    entries(&settings["Networks"])
        .filter_map(|(name, it)| Some((name.clone(), address(it)?)))
        .collect()
}

/// Reads a port such as `80/tcp`. Other protocols than TCP and UDP have no services.
fn port(name: &str) -> Option<Port> {
    let (number, protocol) = name.split_once('/').unwrap_or((name, "tcp"));
    let port = Port { number: number.parse().ok()?, is_udp: protocol == "udp" };
    (port.is_udp || protocol == "tcp").then_some(port)
}

fn binding(value: &Value) -> Option<Binding> {
    let ip = text(&value["HostIp"]).parse().unwrap_or_else(|_| [0, 0, 0, 0].into());
    Some(Binding { ip, port: text(&value["HostPort"]).parse().ok()? })
}

/// The number of a signal on Linux, from a text such as `15`, `QUIT` or `SIGRTMIN+3`.
fn signal(text: &str) -> Option<u8> {
    let upper = text.to_ascii_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let offset = |prefix| {
        name.strip_prefix(prefix).and_then(|it: &str| {
            format!("0{}", it.trim_start_matches(['+', '-'])).parse::<u8>().ok()
        })
    };
    let named = (1..).zip(SIGNALS.split(' ')).find(|it| it.1 == name).map(|it| it.0);
    let real_time = || {
        offset("RTMIN")
            .and_then(|it| it.checked_add(34))
            .or_else(|| 64_u8.checked_sub(offset("RTMAX")?))
    };
    name.parse().ok().or(named).or_else(real_time).filter(|it| (1..=64).contains(it))
}

const SIGNALS: &str = "HUP INT QUIT ILL TRAP ABRT BUS FPE KILL USR1 SEGV USR2 PIPE ALRM TERM STKFLT CHLD CONT STOP \
                       TSTP TTIN TTOU URG XCPU XFSZ VTALRM PROF WINCH IO PWR SYS";

/// The engines' default for the number of failed probes in a row that make a container unhealthy.
const RETRIES: u64 = 3;

/// Stands for a stop timeout without an end, in seconds.
const DAY: u64 = 86_400;
