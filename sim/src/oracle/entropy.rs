//! CH-4, anti-entropy: after all faults are healed, the catalog has the same services and checks of each
//! agent as the agent itself. An agent changes only the rows of its own node, and keeps acknowledged
//! registrations over a restart.

use std::collections::BTreeMap;

use tribune_api::http::Response;
use tribune_base::id::{NodeId, ServerId};
use tribune_core::rpc::{Call, Reply, RpcError};
use tribune_local::LocalServices;
use tribune_state::{Check, Command, Entry, Service, Snapshot, catalog};

use super::Report;
use super::kv::ClientRequest;
use crate::workload::{Action, Local};

/// The acknowledged registrations, and what client agents know about the rows with their names.
#[derive(Debug, Default)]
pub(crate) struct Entropy {
    /// Whether an agent has an instance, by the number of the agent and the id of the instance. `None` if a
    /// request that changes this has no successful response.
    registered: BTreeMap<(usize, String), Option<bool>>,
    /// The id of the node that has the agent's name in the catalog, in the last comparison of each agent.
    owners: BTreeMap<usize, Option<NodeId>>,
    /// The last incarnation of each agent whose disk is lost.
    wiped: BTreeMap<usize, u32>,
}

impl Entropy {
    /// Records a request to an agent. Its effect is unknown until the response.
    pub(crate) fn on_request(&mut self, request: &ClientRequest) {
        if let Some((instance, _)) = registration(request) {
            self.registered.insert((request.server, instance), None);
        }
    }

    /// Records an agent's response to a client.
    pub(crate) fn on_response_to_client(&mut self, request: &ClientRequest, response: &Response) {
        let Some((instance, exists)) = registration(request) else { return };
        let is_lost = self.wiped.get(&request.server).is_some_and(|it| request.incarnation <= *it);
        if response.status == 200 && !is_lost {
            self.registered.insert((request.server, instance), Some(exists));
        }
    }

    /// Forgets the registrations of an agent, up to and including this incarnation.
    pub(crate) fn on_new_disk(&mut self, host: usize, incarnation: u32) {
        self.registered.retain(|it, _| it.0 != host);
        self.wiped.insert(host, incarnation);
    }

    /// Checks that the agent with the number `host` has the instances that it acknowledged.
    pub(crate) fn on_start(&self, report: &mut Report, host: usize, local: &LocalServices) {
        let from = (host, String::new());
        let here = self.registered.range(from..).take_while(|((at, _), _)| *at == host);
        for ((_, instance), registered) in here {
            let exists = local.service(instance).is_some();
            report.require(registered.is_none_or(|it| it == exists), "CH-4", || {
                let has = if exists { "has the deregistered" } else { "lacks the registered" };
                format!("agent {host} {has} service {instance}")
            });
        }
    }

    /// Records the rows that a client agent compares with its own. It ignores others, such as those that it reads after a
    /// recovery to learn which servers have a leader.
    pub(crate) fn on_comparison(&mut self, host: usize, result: &Result<Reply, RpcError>) {
        if let Ok(Reply::Node(rows)) = result {
            self.owners.insert(host, rows.id);
        }
    }

    /// Checks that a client agent's call to a server changes only the rows of its own node.
    pub(crate) fn on_call(
        &self,
        report: &mut Report,
        host: usize,
        (name, id): (&str, NodeId),
        call: &Call,
    ) {
        let Call::Sync { command, .. } = call else { return };
        let owner = self.owners.get(&host).copied().flatten();
        let entry = Entry::decode(command).expect("an agent's command can be decoded");
        let owns_name = owner.is_none_or(|it| it == id);
        let is_own = entry.commands.iter().all(|it| is_own(it, name, id, owns_name));
        report.require(is_own, "CH-4", || {
            let agent = ServerId::from(id);
            format!("{agent} has the name {name}, which belongs to {owner:?}, and sends {entry:?}")
        });
    }
}

/// Returns the instance that a request registers or deregisters, and whether it exists afterwards.
fn registration(request: &ClientRequest) -> Option<(String, bool)> {
    let Action::Local(local) = request.action else { return None };
    let exists = match local {
        Local::Register(..) => true,
        Local::Deregister(_) => false,
        Local::Report(..)
        | Local::AddCheck(_)
        | Local::DropCheck(_)
        | Local::AddNodeCheck
        | Local::DropNodeCheck
        | Local::Maintain(..)
        | Local::MaintainNode(_)
        | Local::Health(_)
        | Local::Leave
        | Local::RegisterOutside(_)
        | Local::DeregisterOutside(_)
        | Local::DeregisterOutsideNode => return None,
    };
    Some((Local::instance(local.subject(), request.client), exists))
}

/// Whether a command changes only the rows of this agent. `owns_name` says whether the catalog has no other
/// node with the agent's name, as far as the agent knows. Deregistrations contain the name, but not the id.
fn is_own(command: &Command, name: &str, id: NodeId, owns_name: bool) -> bool {
    let Command::Catalog(command) = command else { return false };
    match command {
        catalog::Command::Register(it) => it.node == name && it.id == Some(id),
        catalog::Command::Deregister(it) => {
            let whole_node = it.service_id.is_empty() && it.check_id.is_empty();
            it.node == name && owns_name && !whole_node
        }
    }
}

/// Compares an agent's node, services and checks with the catalog. Returns a description of the first
/// difference, if there is one. The services `denied` are left out: their tokens may not write them.
pub(crate) fn problem(state: &Snapshot, local: &LocalServices, denied: &[&str]) -> Option<String> {
    let (name, config) = (local.config().node.as_str(), local.config());
    let Some(node) = state.all().node(name).1 else {
        return Some(format!("the catalog lacks the node {name}"));
    };
    if node.id != Some(config.node_id) || node.address != config.address {
        return Some(format!(
            "{name} has the address {}, but the catalog has {node:?}",
            config.address
        ));
    }
    let services = state.all().node_services(name).1.map(|it| it.services).unwrap_or_default();
    let is_compared = |it: &&Service| it.id != "consul" && !denied.contains(&&*it.id);
    let theirs = services.into_iter().filter(is_compared);
    let theirs: Vec<_> = theirs.map(service).collect();
    let ours: Vec<_> = local.services().filter(is_compared).map(service).collect();
    if theirs != ours {
        return Some(format!("{name} has {ours:?}, but the catalog has {theirs:?}"));
    }
    let checks = state.all().node_checks(name).1.into_iter();
    let theirs: Vec<_> = checks.filter(|it| it.id != "serfHealth").map(check).collect();
    let ours: Vec<_> = local.checks().map(check).collect();
    (theirs != ours).then(|| format!("{name} has {ours:?}, but the catalog has {theirs:?}"))
}

/// Returns a service without its indexes, for a comparison.
fn service(it: &Service) -> Service {
    let mut service = it.clone();
    (service.create, service.modify) = Default::default();
    // An empty map and a missing one mean the same.
    service.meta = service.meta.filter(|it| !it.is_empty());
    service.tagged_addresses = service.tagged_addresses.filter(|it| !it.is_empty());
    service
}

/// Returns a check without its indexes and output, for a comparison. An agent may delay the sync of a
/// check whose output alone has changed.
fn check(it: &Check) -> Check {
    let mut check = Check { output: String::new(), ..it.clone() };
    (check.create, check.modify) = Default::default();
    check
}

#[test]
fn an_agent_may_change_only_its_own_rows() {
    use tribune_base::id::Uuid;
    use tribune_state::{Deregistration, Registration};

    let (own, other) = (NodeId(Uuid(1)), NodeId(Uuid(2)));
    let register = |id, node: &str| {
        Command::from(Registration { id: Some(id), node: node.into(), ..Registration::default() })
    };
    let deregister = |service: &str| {
        let (node, service_id) = ("a1".to_owned(), service.to_owned());
        Command::from(Deregistration { node, service_id, ..Deregistration::default() })
    };
    let allowed = |command: &Command, owns_name| is_own(command, "a1", own, owns_name);
    assert!(allowed(&register(own, "a1"), true));
    assert!(allowed(&register(own, "a1"), false), "the servers compare the ids");
    assert!(!allowed(&register(other, "a1"), true) && !allowed(&register(own, "a2"), true));
    assert!(allowed(&deregister("web"), true));
    assert!(!allowed(&deregister("web"), false), "the service may belong to the other node");
    assert!(!allowed(&deregister(""), true), "only leaders remove whole nodes");
}

#[test]
fn the_loss_of_an_acknowledged_registration_is_detected() {
    use tribune_base::time::Instant;

    let action = Action::Local(Local::Register(0, crate::workload::ServiceChecks::None));
    let request = ClientRequest { server: 3, ..ClientRequest::of(action) };
    let config = tribune_local::Config::new("a1", NodeId::default(), "10.0.0.4");
    let empty = LocalServices::new(config, 1, Instant::START);
    let violation = |entropy: &Entropy| {
        let mut report = Report::default();
        entropy.on_start(&mut report, 3, &empty);
        report.first.map(|it| it.id)
    };
    let mut entropy = Entropy::default();
    entropy.on_request(&request);
    assert_eq!(violation(&entropy), None, "the request has no response yet");
    entropy.on_response_to_client(&request, &Response::empty(500));
    assert_eq!(violation(&entropy), None, "the request may have had no effect");
    entropy.on_response_to_client(&request, &Response::empty(200));
    assert_eq!(violation(&entropy), Some("CH-4".into()), "the request was acknowledged");
}
