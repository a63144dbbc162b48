//! The rules for registrations.

use std::sync::Arc;

use tribune_base::bug;
use tribune_base::id::NodeId;

use super::row::{Check, Name, Node, Status, fold};
use super::{Change, Deregistration, Entry, Registration, Table};
use crate::outcome::{Reason, Refusal};
use crate::table::Effects;

/// The check with the health of an agent. Only the leader writes it.
pub const SERF_HEALTH: &str = "serfHealth";

/// The id and the name of the service that the leader registers for each server.
pub const SERVERS_SERVICE: &str = "consul";

impl Table {
    /// Writes a whole registration, or refuses it.
    pub(super) fn register(
        &mut self,
        registration: &Registration,
        effects: &mut Effects,
    ) -> Result<(), Refusal> {
        let key = fold(&registration.node);
        self.refuse_checks(&key, registration)?;
        self.refuse_name(&key, registration)?;

        // An agent has changed its name. Remove the node with the old one.
        let before = registration.id.and_then(|id| self.ids.get(&id)).cloned();
        if let Some(before) = before.filter(|it| *it != key) {
            self.remove_node(&before, effects);
        }
        let owner = self.nodes.get(&key).map(|it| Arc::clone(&it.node));
        if owner.is_none() || !registration.skip_node_update {
            let id = registration.id.or_else(|| owner.and_then(|it| it.id));
            self.put_node(node(registration, id), effects);
        }
        for service in &registration.services {
            self.put_service(&key, service.clone(), &registration.checks, effects);
        }
        for check in &registration.checks {
            let check = self.complete(&key, check);
            self.put_check(&key, check, effects);
        }
        Ok(())
    }

    /// Removes a service, a check or a node, if it exists.
    pub(super) fn deregister(&mut self, deregistration: &Deregistration, effects: &mut Effects) {
        let key = fold(&deregistration.node);
        if !deregistration.service_id.is_empty() {
            self.remove_service(&key, &deregistration.service_id.as_str().into(), effects);
        } else if !deregistration.check_id.is_empty() {
            self.remove_check(&key, &deregistration.check_id.as_str().into(), effects);
        } else {
            self.remove_node(&key, effects);
            if !deregistration.keep_sessions || bug!(L05) {
                effects.change(Change::NodeDeregistered(key));
            }
        }
    }

    fn refuse_checks(&self, key: &Name, registration: &Registration) -> Result<(), Refusal> {
        let entry = self.nodes.get(key);
        for check in &registration.checks {
            if !check.node.is_empty() && fold(&check.node) != *key {
                let (of, node) = (&check.node, &registration.node);
                let text = format!("check node \"{of}\" does not match node \"{node}\"");
                return Err(Refusal { reason: Reason::Invalid, text });
            }
            let id = check.service_id.as_str();
            let known = check.is_of_node()
                || registration.services.iter().any(|it| it.id == id)
                || entry.is_some_and(|it| it.services.contains_key(id));
            if !known {
                return Err(Refusal::new(format!(
                    "failed inserting check: Missing service registration on node \"{}\"",
                    registration.node
                )));
            }
        }
        Ok(())
    }

    /// Refuses a name that belongs to another node whose agent is alive. Otherwise, two agents that have the
    /// same name by mistake would replace each other again and again.
    fn refuse_name(&self, key: &Name, registration: &Registration) -> Result<(), Refusal> {
        let Some(id) = registration.id else { return Ok(()) };
        let Some(owner) = self.nodes.get(key).filter(|it| it.node.id != Some(id)) else {
            return Ok(());
        };
        let health = owner.checks.get(SERF_HEALTH).map(|it| it.status);
        let renamed = self.ids.contains_key(&id);
        let free = match health {
            Some(status) => status == Status::Critical,
            // The owner has no agent. Only an agent that is new to the catalog may take its name.
            None => !renamed,
        };
        if free || owner.node.id.is_none() && !renamed {
            return Ok(());
        }
        let (name, owner_name) = (&registration.node, &owner.node.name);
        let owner = owner.node.id.map_or_else(String::new, |it| it.to_string());
        let text = format!(
            "failed inserting node: Error while renaming Node ID: \"{id}\": Node name {name} is \
             reserved by node {owner} with name {owner_name}"
        );
        Err(Refusal { reason: Reason::NameReserved, text })
    }

    /// The row of a check, with the fields that follow from its node and service.
    pub(super) fn complete(&self, key: &Name, check: &Check) -> Check {
        let entry: &Entry = self.nodes.get(key).expect("checks belong to existing nodes");
        let service = entry.services.get(check.service_id.as_str());
        Check {
            node: entry.node.name.clone(),
            service_name: service.map(|it| it.name.clone()).unwrap_or_default(),
            service_tags: service.map(|it| it.tags.clone()).unwrap_or_default(),
            ..check.clone()
        }
    }
}

/// The row of the node in a registration.
pub(super) fn node(registration: &Registration, id: Option<NodeId>) -> Node {
    Node {
        id,
        name: registration.node.clone(),
        address: registration.address.clone(),
        datacenter: registration.datacenter.clone(),
        tagged_addresses: registration.tagged_addresses.clone(),
        meta: registration.node_meta.clone(),
        ..Node::default()
    }
}
