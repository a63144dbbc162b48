//! The services, queries, policies and clients of a scenario, and what it expects of the clients.

use tribune_base::duration;
use tribune_base::time::Duration;

use super::block::{Block, Mistake, position};
use super::report::Kind;
use super::topology::{Machines, Topology};
use super::{PROGRAMS_MAX, SERVICES_MAX};

/// All that runs on the machines besides the agents.
#[derive(Clone, Debug, Default)]
pub(super) struct Workload {
    pub(super) services: Vec<Service>,
    pub(super) queries: Vec<Query>,
    pub(super) policies: Vec<Policy>,
    pub(super) clients: Vec<Client>,
    pub(super) expectations: Vec<Expectation>,
}

/// A service with one instance on each of its machines.
#[derive(Clone, Debug)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) line: usize,
    pub(super) machines: Machines,
    pub(super) check_interval: Duration,
}

/// A prepared query that each datacenter has.
#[derive(Clone, Debug)]
pub(super) struct Query {
    pub(super) name: String,
    pub(super) line: usize,
    pub(super) service: usize,
    pub(super) failover: Vec<usize>,
}

/// An ACL policy with one token.
#[derive(Clone, Debug)]
pub(super) struct Policy {
    pub(super) name: String,
    pub(super) line: usize,
    pub(super) rules: String,
}

/// A program that runs on each of its machines, and asks the agent there.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) name: String,
    pub(super) line: usize,
    pub(super) machines: Machines,
    pub(super) action: Action,
    pub(super) mode: Mode,
    pub(super) watches: bool,
    /// `None`: that of its machine.
    pub(super) datacenter: Option<usize>,
    /// `None`: it has the management token.
    pub(super) policy: Option<usize>,
    pub(super) interval: Duration,
    pub(super) timeout: Duration,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Action {
    Lookup(usize),
    Query(usize),
    Read(String),
    /// A name that ends with a slash is a folder, in which each write creates a key.
    Write(String),
    /// This number of tokens.
    Revoke(usize),
    /// With the global auth method of this name.
    Login(String),
    /// Of this datacenter.
    Status(usize),
    Lock {
        key: String,
        ttl: Duration,
        delay: Duration,
    },
}

/// How a client reads.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Mode {
    Dns,
    Http,
    Stale,
    Cached,
    Consistent,
}

/// No period of this kind is longer than `limit` for the client.
#[derive(Clone, Debug)]
pub(super) struct Expectation {
    pub(super) line: usize,
    pub(super) client: usize,
    pub(super) kind: Kind,
    pub(super) limit: Duration,
}

impl Workload {
    pub(super) fn read(file: &Block<'_>, topology: &Topology) -> Result<Self, Mistake> {
        let mut this = Self::default();
        for (name, block) in file.named("service")? {
            this.add_service(name, &block, topology)?;
        }
        for (name, block) in file.named("query")? {
            this.add_query(name, &block, topology)?;
        }
        for (name, block) in file.named("policy")? {
            block.allow(&["rules"])?;
            let rules = block.required_text("rules")?.to_owned();
            this.policies.push(Policy { name, line: block.line, rules });
        }
        for (name, block) in file.named("client")? {
            this.add_client(name, &block, topology)?;
        }
        for client in &this.clients {
            if let Action::Read(key) = &client.action
                && 1 < this.writers(key).count()
            {
                let cause = format!("{key} has several writers, so no read can be judged as stale");
                return Err(Mistake::at(client.line, cause));
            }
        }
        for (name, block) in file.labelled("expect")? {
            this.add_expectations(&name, &block)?;
        }
        Ok(this)
    }

    pub(super) fn service_names(&self) -> impl Iterator<Item = &str> {
        self.services.iter().map(|it| it.name.as_str())
    }

    /// The programs that write a key, as pairs of client and machine.
    pub(super) fn writers(&self, key: &str) -> impl Iterator<Item = (&Client, usize)> {
        let writes = move |it: &&Client| matches!(&it.action, Action::Write(own) if own == key);
        let clients = self.clients.iter().filter(writes);
        clients.flat_map(|client| client.machines.iter().map(move |it| (client, *it)))
    }

    /// Says what a client does, as the rest of a sentence that begins with its name.
    pub(super) fn describe(&self, client: &Client, topology: &Topology) -> String {
        let [look_up, read] = if client.watches { ["watches"; 2] } else { ["looks up", "reads"] };
        let mut text = match &client.action {
            Action::Lookup(service) => format!("{look_up} {}", self.services[*service].name),
            Action::Query(query) => format!("asks the query {}", self.queries[*query].name),
            Action::Read(key) => format!("{read} {key}"),
            Action::Write(key) if key.ends_with('/') => format!("creates keys in {key}"),
            Action::Write(key) => format!("writes {key}"),
            Action::Revoke(count) => format!("revokes {count} tokens"),
            Action::Login(method) => format!("logs in with {method}"),
            Action::Status(it) => format!("asks for the status of {}", topology.datacenters[*it]),
            Action::Lock { key, .. } => format!("contends for the lock {key}"),
        };
        text.extend(client.datacenter.map(|it| format!(" in {}", topology.datacenters[it])));
        match (client.mode, client.mode.parameter()) {
            (Mode::Dns, _) => text + " over DNS",
            (_, Some(parameter)) => format!("{text} with ?{parameter}"),
            (_, None) => text,
        }
    }

    fn add_service(
        &mut self,
        name: String,
        block: &Block<'_>,
        topology: &Topology,
    ) -> Result<(), Mistake> {
        block.allow(&["on", "check_interval"])?;
        if self.services.len() == SERVICES_MAX {
            let cause = format!("a scenario has at most {SERVICES_MAX} services");
            return Err(Mistake::at(block.line, cause));
        }
        let interval = block.duration("check_interval", Duration::from_secs(1))?;
        let check_interval = interval.unwrap_or(Duration::from_secs(10));
        let machines = topology.selected(block, "on")?;
        self.services.push(Service { name, line: block.line, machines, check_interval });
        Ok(())
    }

    fn add_query(
        &mut self,
        name: String,
        block: &Block<'_>,
        topology: &Topology,
    ) -> Result<(), Mistake> {
        block.allow(&["service", "failover"])?;
        let service = block.choice("service", self.service_names())?;
        let service = service.ok_or_else(|| block.missing("service"))?;
        let mut failover = Vec::new();
        for name in block.texts("failover")? {
            failover.push(position(name, topology.datacenter_names(), block.line_of("failover"))?);
        }
        self.queries.push(Query { name, line: block.line, service, failover });
        Ok(())
    }

    fn add_client(
        &mut self,
        name: String,
        block: &Block<'_>,
        topology: &Topology,
    ) -> Result<(), Mistake> {
        const COMMON: [&str; 3] = ["on", "datacenter", "policy"];
        const ACTIONS: [&str; 8] =
            ["lookup", "query", "read", "write", "lock", "revoke", "login", "status"];
        const OPTIONS: [&str; 6] = ["mode", "watch", "interval", "timeout", "ttl", "lock_delay"];
        block.allow(&[&COMMON[..], &ACTIONS, &OPTIONS].concat())?;
        let verb = block.one_of(&ACTIONS)?;
        let (action, options) = self.read_action(verb, block, topology)?;
        let common = match verb {
            "status" => &COMMON[..1],
            "login" => &COMMON[..2],
            _ => &COMMON,
        };
        block.allow(&[common, &[verb], options].concat())?;
        let watches = block.flag("watch")?;
        let has_dns = matches!(action, Action::Lookup(_) | Action::Query(_)) && !watches;
        let modes = &Mode::ALL[usize::from(!has_dns)..];
        let mode = modes[block.choice("mode", modes.iter().map(|it| it.1))?.unwrap_or(0)].0;
        let policy = block.choice("policy", self.policies.iter().map(|it| it.name.as_str()))?;
        if policy.is_some() && mode == Mode::Dns {
            return Err(block.mistake("policy", "needs another mode: DNS has the agent's token"));
        }
        let interval = block.duration("interval", Duration::from_millis(50))?;
        if interval.is_some_and(|it| INTERVAL_MAX < it) {
            return Err(block.mistake(
                "interval",
                "must be at most 30s, or the client could miss the whole run",
            ));
        }
        self.clients.push(Client {
            name,
            line: block.line,
            machines: topology.selected(block, "on")?,
            action,
            mode,
            watches,
            datacenter: block.choice("datacenter", topology.datacenter_names())?,
            policy,
            interval: interval.unwrap_or(Duration::from_millis(200)),
            timeout: block.duration("timeout", TIMEOUT_MIN)?.unwrap_or(Duration::from_secs(2)),
        });
        if PROGRAMS_MAX < self.clients.iter().map(|it| it.machines.len()).sum() {
            let cause =
                format!("the clients run at most {PROGRAMS_MAX} times, counted on each machine");
            return Err(Mistake::at(block.line, cause));
        }
        Ok(())
    }

    /// Returns the action with the options that suit it.
    fn read_action(
        &self,
        verb: &str,
        block: &Block<'_>,
        topology: &Topology,
    ) -> Result<(Action, &'static [&'static str]), Mistake> {
        if verb == "revoke" {
            let count = block.members[verb].as_u64().filter(|it| (1..=TOKENS_MAX).contains(it));
            let wrong = || block.mistake(verb, &format!("must be a number from 1 to {TOKENS_MAX}"));
            return Ok((
                Action::Revoke(count.ok_or_else(wrong)? as usize),
                &["interval", "timeout"],
            ));
        }
        let (subject, line) = (block.required_text(verb)?, block.line_of(verb));
        let key = subject.to_owned();
        Ok(match verb {
            "lookup" => {
                let service = position(subject, self.service_names(), line)?;
                (Action::Lookup(service), &["mode", "watch", "interval", "timeout"])
            }
            "query" => {
                let query =
                    position(subject, self.queries.iter().map(|it| it.name.as_str()), line)?;
                (Action::Query(query), &["mode", "interval", "timeout"])
            }
            "login" if !is_key(subject) || subject.contains(['/', '.']) => {
                return Err(block.mistake(verb, "must be a name of letters, digits, _ and -"));
            }
            "login" => (Action::Login(key), &["interval", "timeout"]),
            "status" => {
                let datacenter = position(subject, topology.datacenter_names(), line)?;
                (Action::Status(datacenter), &["interval", "timeout"])
            }
            _ if !is_key(subject) => {
                let cause = "must be a key of letters, digits and / _ - . that begins with a letter or digit";
                return Err(block.mistake(verb, cause));
            }
            "read" => (Action::Read(key), &["mode", "watch", "interval", "timeout"]),
            "write" => (Action::Write(key), &["interval", "timeout"]),
            _ => {
                let ttl = block.duration("ttl", Duration::from_secs(1))?.unwrap_or(LOCK_TIME);
                let delay = block.duration("lock_delay", Duration::ZERO)?.unwrap_or(LOCK_TIME);
                (Action::Lock { key, ttl, delay }, &["ttl", "lock_delay"])
            }
        })
    }

    fn add_expectations(&mut self, name: &str, block: &Block<'_>) -> Result<(), Mistake> {
        let client = position(name, self.clients.iter().map(|it| it.name.as_str()), block.line)?;
        let kinds: &[Kind] = match &self.clients[client].action {
            Action::Lookup(_) | Action::Query(_) => &[Kind::Failed, Kind::Dead, Kind::Stale],
            Action::Read(key) if self.writers(key).next().is_some() => &[Kind::Failed, Kind::Stale],
            Action::Read(key) if block.has("stale_at_most") => {
                return Err(
                    block.mistake("stale_at_most", &format!("needs a client that writes {key}"))
                );
            }
            Action::Write(key) if key.ends_with('/') => &[Kind::Failed, Kind::Lost],
            Action::Write(_) if block.has("lost_at_most") => {
                let cause = "needs a client that writes in a folder, such as \"config/\"";
                return Err(block.mistake("lost_at_most", cause));
            }
            Action::Read(_) | Action::Write(_) | Action::Login(_) => &[Kind::Failed],
            Action::Revoke(_) => &[Kind::Failed, Kind::Lost],
            Action::Status(_) => &[Kind::Failed, Kind::Lag],
            Action::Lock { .. } => &[Kind::NoHolder, Kind::TwoHolders],
        };
        let names: Vec<_> = kinds.iter().map(|it| format!("{}_at_most", it.name())).collect();
        block.allow(&Vec::from_iter(names.iter().map(String::as_str)))?;
        if block.members.is_empty() {
            return Err(block.missing(&names.join(" or ")));
        }
        for (&kind, name) in kinds.iter().zip(&names) {
            if let Some(limit) = block.duration(name, Duration::ZERO)? {
                self.expectations.push(Expectation {
                    line: block.line_of(name),
                    client,
                    kind,
                    limit,
                });
            }
        }
        Ok(())
    }
}

impl Mode {
    /// The first that a client can have is its default.
    const ALL: [(Self, &str); 5] = [
        (Self::Dns, "dns"),
        (Self::Http, "http"),
        (Self::Stale, "stale"),
        (Self::Cached, "cached"),
        (Self::Consistent, "consistent"),
    ];

    pub(super) const fn parameter(self) -> Option<&'static str> {
        match self {
            Self::Dns | Self::Http => None,
            Self::Stale => Some("stale"),
            Self::Cached => Some("cached"),
            Self::Consistent => Some("consistent"),
        }
    }
}

impl Expectation {
    pub(super) fn describe(&self, workload: &Workload) -> String {
        let (client, verb) = (&workload.clients[self.client].name, self.kind.verb());
        if self.limit.is_zero() {
            return format!("{client} never {verb}");
        }
        format!("{client} never {verb} for more than {}", duration::format(self.limit))
    }
}

/// Whether a name needs no escapes in a path.
pub(super) fn is_key(name: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_alphanumeric() || "/_-.".contains(it);
    name.starts_with(char::is_alphanumeric) && name.chars().all(is_plain)
}

/// Each is created before the run.
const TOKENS_MAX: u64 = 200;

const INTERVAL_MAX: Duration = Duration::from_secs(30);

/// Each message takes a step of simulated time, so a write takes up to 70 ms.
const TIMEOUT_MIN: Duration = Duration::from_millis(250);

/// The default of `tribune lock` for the TTL and for the lock delay.
const LOCK_TIME: Duration = Duration::from_secs(15);
