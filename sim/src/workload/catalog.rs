//! Requests about services: clients register them at an agent, report their status, and look them
//! up.

use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_state::Status;

use super::{Action, Script, draw_wait_time, script};
use crate::plan::{millis, pick};

/// The position of a service in [`SERVICES`], of a node in [`NODES`], or of a state in [`STATES`].
pub type Name = u8;

/// All services that clients register.
pub const SERVICES: [&str; 3] = ["web", "db", "cache"];

/// The nodes that clients look up: servers, client agents, and [`OUTSIDE`].
pub const NODES: [&str; 11] = ["n1", "n2", "n3", "n4", "n5", "a1", "a2", "a3", "a4", "a5", OUTSIDE];

/// A node without an agent.
pub const OUTSIDE: &str = "outside";

/// The states by which clients look up checks.
pub const STATES: [&str; 4] = ["any", "passing", "warning", "critical"];

/// A request about the services and checks of one agent, or about the node [`OUTSIDE`]. Each client has its
/// own instance of each service, which no other client changes.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Local {
    /// Registers the client's instance of a service.
    Register(Name, ServiceChecks),
    /// Deregisters the instance.
    Deregister(Name),
    /// Reports the status of the instance.
    Report(Name, Status),
    /// Adds another check to the instance.
    AddCheck(Name),
    /// Removes that check.
    DropCheck(Name),
    /// Adds a check of the node.
    AddNodeCheck,
    /// Removes the check of the node.
    DropNodeCheck,
    /// Switches the maintenance mode of the instance on or off.
    Maintain(Name, bool),
    /// Switches the maintenance mode of the node on or off.
    MaintainNode(bool),
    /// Reads the health of the instance.
    Health(Name),
    /// Asks the agent to leave, unless it is a server.
    Leave,
    /// Registers an instance on the node [`OUTSIDE`] in the catalog, with a check.
    RegisterOutside(Name),
    /// Removes that instance from the catalog.
    DeregisterOutside(Name),
    /// Removes the node [`OUTSIDE`] from the catalog.
    DeregisterOutsideNode,
}

/// The checks of a service.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ServiceChecks {
    /// No checks.
    None,
    /// A TTL check: the client reports the status.
    Ttl,
    /// A TCP check: the agent connects to the service.
    Probe,
    /// Both checks.
    Both,
}

/// A read of the catalog.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[allow(missing_docs)] // The variants have the names of the endpoints.
pub enum Lookup {
    Health(Name),
    Passing(Name),
    Instances(Name),
    Checks(Name),
    Node(Name),
    NodeChecks(Name),
    State(Name),
    Nodes,
    Services,
    /// The hosts and ports of a service, over DNS.
    Dns(Name),
}

impl Local {
    /// Returns the name of the request in a trace.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Register(..) => "register",
            Self::Deregister(_) => "deregister",
            Self::Report(_, Status::Passing) => "pass",
            Self::Report(_, Status::Warning) => "warn",
            Self::Report(_, Status::Critical | Status::Maintenance) => "fail",
            Self::AddCheck(_) | Self::AddNodeCheck => "add-check",
            Self::DropCheck(_) | Self::DropNodeCheck => "drop-check",
            Self::Maintain(_, true) | Self::MaintainNode(true) => "maintain",
            Self::Maintain(_, false) | Self::MaintainNode(false) => "resume",
            Self::Health(_) => "agent-health",
            Self::Leave => "leave-pool",
            Self::RegisterOutside(_) => "register-outside",
            Self::DeregisterOutside(_) | Self::DeregisterOutsideNode => "deregister-outside",
        }
    }

    /// Returns the service that the request is about, or an empty string for the node.
    pub const fn subject(self) -> &'static str {
        match self {
            Self::Register(name, _)
            | Self::Deregister(name)
            | Self::Report(name, _)
            | Self::AddCheck(name)
            | Self::DropCheck(name)
            | Self::Maintain(name, _)
            | Self::Health(name)
            | Self::RegisterOutside(name)
            | Self::DeregisterOutside(name) => SERVICES[name as usize % SERVICES.len()],
            Self::AddNodeCheck
            | Self::DropNodeCheck
            | Self::MaintainNode(_)
            | Self::Leave
            | Self::DeregisterOutsideNode => "",
        }
    }
}

impl Lookup {
    /// Returns the name of the request in a trace.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Health(_) => "health",
            Self::Passing(_) => "passing",
            Self::Instances(_) => "instances",
            Self::Checks(_) => "checks",
            Self::Node(_) => "node",
            Self::NodeChecks(_) => "node-checks",
            Self::State(_) => "state",
            Self::Nodes => "nodes",
            Self::Services => "services",
            Self::Dns(_) => "dns",
        }
    }

    /// Returns the service, the node or the state that the request is about.
    pub const fn subject(self) -> &'static str {
        match self {
            Self::Health(name)
            | Self::Passing(name)
            | Self::Instances(name)
            | Self::Checks(name)
            | Self::Dns(name) => SERVICES[name as usize % SERVICES.len()],
            Self::Node(name) | Self::NodeChecks(name) => NODES[name as usize % NODES.len()],
            Self::State(name) => STATES[name as usize % STATES.len()],
            Self::Nodes | Self::Services => "",
        }
    }

    /// Returns a number that distinguishes requests about the same subject.
    pub const fn kind(self) -> u8 {
        match self {
            Self::Health(_) => 2,
            Self::Passing(_) => 3,
            Self::Instances(_) => 4,
            Self::Checks(_) => 5,
            Self::Node(_) => 6,
            Self::NodeChecks(_) => 7,
            Self::State(_) => 8,
            Self::Nodes => 9,
            Self::Services => 10,
            Self::Dns(_) => 11,
        }
    }

    /// Returns the path of the HTTP request.
    pub fn path(self) -> String {
        let (endpoint, subject) = match self {
            Self::Health(_) | Self::Passing(_) => ("health/service/", self.subject()),
            Self::Instances(_) => ("catalog/service/", self.subject()),
            Self::Checks(_) => ("health/checks/", self.subject()),
            Self::Node(_) => ("catalog/node/", self.subject()),
            Self::NodeChecks(_) => ("health/node/", self.subject()),
            Self::State(_) => ("health/state/", self.subject()),
            Self::Nodes => ("catalog/nodes", ""),
            Self::Services => ("catalog/services", ""),
            Self::Dns(_) => ("", ""),
        };
        format!("/v1/{endpoint}{subject}")
    }
}

/// Draws the scripts of clients that register services, and of clients that look them up, for a run
/// of this length with these numbers of servers and client agents.
pub(super) fn draw(seed: u64, length: Duration, servers: usize, agents: usize) -> Vec<Script> {
    let rng = &mut Rng::stream(seed, "catalog workload");
    let count = (servers + agents) as u64;
    let gap = millis(rng, &[100, 400, 1_500]);
    let quiet = rng.chance(1, 3);
    let leaves = rng.chance(1, 4);
    let registering = 1 + rng.below(3);
    let mut scripts = Vec::new();
    for _ in 0..registering {
        // Most clients register their services at client agents, as users do.
        let agent = if rng.chance(1, 4) {
            rng.below(count)
        } else {
            servers as u64 + rng.below(agents as u64)
        };
        let mut script = script(rng, length, gap, quiet, |rng| draw_local(rng, leaves));
        for op in &mut script.ops {
            op.server = Some(if rng.chance(1, 8) { rng.below(count) } else { agent } as u32);
        }
        scripts.push(script);
    }
    for _ in 0..1 + rng.below(2) {
        scripts.push(script(rng, length, gap, false, |rng| draw_catalog_read(rng, false)));
    }
    if rng.chance(1, 2) {
        scripts.push(script(rng, length, gap / 2, false, |rng| draw_catalog_read(rng, true)));
    }
    scripts.into_iter().map(|it| to_any_agent(rng, count, it)).collect()
}

/// Sends most requests without a fixed receiver to a random agent, so that client agents receive
/// some, too.
fn to_any_agent(rng: &mut Rng, count: u64, mut script: Script) -> Script {
    for op in &mut script.ops {
        if op.server.is_none() && rng.chance(3, 4) {
            op.server = Some(rng.below(count) as u32);
        }
    }
    script
}

/// Draws a request to an agent. `leaves` says whether it may ask the agent to leave the cluster.
pub(super) fn draw_local(rng: &mut Rng, leaves: bool) -> Action {
    let name = rng.below(SERVICES.len() as u64) as Name;
    let on = rng.chance(1, 2);
    Action::Local(match rng.below(40) {
        0..10 => {
            let checks = [
                ServiceChecks::None,
                ServiceChecks::Ttl,
                ServiceChecks::Probe,
                ServiceChecks::Both,
            ];
            Local::Register(name, pick(rng, &checks))
        }
        10..14 => Local::Deregister(name),
        14..24 => {
            Local::Report(name, pick(rng, &[Status::Passing, Status::Warning, Status::Critical]))
        }
        24..27 => Local::AddCheck(name),
        27..29 => Local::DropCheck(name),
        29 => Local::AddNodeCheck,
        30 => Local::DropNodeCheck,
        31..34 => Local::Maintain(name, on),
        34..36 => Local::MaintainNode(on && rng.chance(1, 2)),
        36 if leaves => Local::Leave,
        37 => Local::RegisterOutside(name),
        38 if on => Local::DeregisterOutside(name),
        38 => Local::DeregisterOutsideNode,
        _ => Local::Health(name),
    })
}

/// Draws a read of the catalog. `blocks` says whether it is a blocking query.
pub(super) fn draw_catalog_read(rng: &mut Rng, blocks: bool) -> Action {
    let (mode, wait_time) = draw_wait_time(rng);
    let name = rng.below(SERVICES.len() as u64) as Name;
    let node = rng.below(NODES.len() as u64) as Name;
    let lookup = match rng.below(16) {
        0..3 => Lookup::Health(name),
        3..7 => Lookup::Passing(name),
        7 => Lookup::Instances(name),
        8 => Lookup::Checks(name),
        9 => Lookup::Node(node),
        10 => Lookup::NodeChecks(node),
        11 => Lookup::State(rng.below(STATES.len() as u64) as Name),
        12 => Lookup::Nodes,
        13 => Lookup::Services,
        _ if blocks => Lookup::Passing(name),
        _ => Lookup::Dns(name),
    };
    Action::Lookup(lookup, mode, blocks.then_some(wait_time))
}

/// The time after which a service without a report becomes critical.
pub const TTL: Duration = Duration::from_secs(4);

impl Local {
    /// Returns the id of a client's instance of a service.
    pub fn instance(subject: &str, client: usize) -> String {
        format!("{subject}-{client}")
    }

    /// Returns the path, the query and the body of the HTTP request with the number `serial` in the
    /// script of `client`. `agent` is the number of the agent. No two instances have the same port.
    pub fn request(self, agent: usize, client: usize, serial: u32) -> (String, String, String) {
        let id = Self::instance(self.subject(), client);
        let plain = |path: &str| (format!("/v1/agent/{path}"), String::new(), String::new());
        let enable = |path: &str, on: bool| {
            (format!("/v1/agent/{path}"), format!("enable={on}&reason=r{serial}"), String::new())
        };
        match self {
            Self::Register(name, service_checks) => {
                let port = 1_000 + agent * 100 + client * 10 + name as usize % SERVICES.len();
                let body = format!(
                    r#"{{"ID":"{id}","Name":"{}","Port":{port},"Tags":["t{}"],"Meta":{{"serial":"{serial}"}},"Checks":[{}]}}"#,
                    self.subject(),
                    serial % 3,
                    checks(&id, service_checks).join(",")
                );
                let query = if serial.is_multiple_of(2) { "replace-existing-checks" } else { "" };
                ("/v1/agent/service/register".to_owned(), query.to_owned(), body)
            }
            Self::Deregister(_) => plain(&format!("service/deregister/{id}")),
            Self::Report(_, Status::Passing) => plain(&format!("check/pass/{id}:ttl")),
            Self::Report(_, Status::Warning) => plain(&format!("check/warn/{id}:ttl")),
            Self::Report(_, Status::Critical | Status::Maintenance) => {
                plain(&format!("check/fail/{id}:ttl"))
            }
            Self::AddCheck(_) => {
                let body = format!(
                    r#"{{"ID":"{id}:more","Name":"more","ServiceID":"{id}","TTL":"60s","Status":"passing"}}"#
                );
                ("/v1/agent/check/register".to_owned(), String::new(), body)
            }
            Self::DropCheck(_) => plain(&format!("check/deregister/{id}:more")),
            Self::AddNodeCheck => {
                let status = ["passing", "warning", "critical"][serial as usize % 3];
                let body = format!(
                    r#"{{"ID":"node-{client}","Name":"node","TTL":"60s","Status":"{status}"}}"#
                );
                ("/v1/agent/check/register".to_owned(), String::new(), body)
            }
            Self::DropNodeCheck => plain(&format!("check/deregister/node-{client}")),
            Self::Maintain(_, on) => enable(&format!("service/maintenance/{id}"), on),
            Self::MaintainNode(on) => enable("maintenance", on),
            Self::Health(_) => plain(&format!("health/service/id/{id}")),
            Self::Leave => plain("leave"),
            Self::RegisterOutside(name) => {
                let port = 9_000 + client * 10 + name as usize % SERVICES.len();
                let status = ["passing", "warning", "critical"][serial as usize % 3];
                let body = format!(
                    r#"{{"Node":"{OUTSIDE}","Address":"10.9.0.1","Service":{{"ID":"{id}","Service":"{}","Port":{port}}},"Check":{{"CheckID":"{id}:up","Name":"up","Status":"{status}","ServiceID":"{id}"}}}}"#,
                    self.subject()
                );
                ("/v1/catalog/register".to_owned(), String::new(), body)
            }
            Self::DeregisterOutside(_) => {
                let body = format!(r#"{{"Node":"{OUTSIDE}","ServiceID":"{id}"}}"#);
                ("/v1/catalog/deregister".to_owned(), String::new(), body)
            }
            Self::DeregisterOutsideNode => {
                let body = format!(r#"{{"Node":"{OUTSIDE}"}}"#);
                ("/v1/catalog/deregister".to_owned(), String::new(), body)
            }
        }
    }
}

/// Returns the checks of the instance `id`, as JSON.
fn checks(id: &str, checks: ServiceChecks) -> Vec<String> {
    let ttl = format!(
        r#"{{"CheckID":"{id}:ttl","Name":"ttl","TTL":"{}s","Status":"passing"}}"#,
        TTL.as_secs()
    );
    let probe = format!(
        r#"{{"CheckID":"{id}:probe","Name":"probe","TCP":"127.0.0.1:1","Interval":"2s","Timeout":"1s"}}"#
    );
    match checks {
        ServiceChecks::None => Vec::new(),
        ServiceChecks::Ttl => vec![ttl],
        ServiceChecks::Probe => vec![probe],
        ServiceChecks::Both => vec![ttl, probe],
    }
}
