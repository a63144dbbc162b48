//! The limits on the fields of the rows that clients write.
//!
//! Names have a short limit, and all other texts of a row a long one. A row that is stored already may keep what exceeds
//! them. The leader does not apply them to the rows of agents, which admit their own registrations.

use minicbor::Encode;
use serde_json::Value;

use super::{Exceeded, Limit, Limits, visit};
use crate::catalog::{self, Check, Mesh, Node, Registration, Row, Service};
use crate::prepared_query::{self, PreparedQuery};
use crate::table::{Command, Snapshot};
use crate::{mesh, session, txn};

impl Limits {
    /// The most bytes in a text that is no name.
    pub const fn text_max(&self) -> usize {
        self.name.max.saturating_mul(NAMES_PER_TEXT)
    }

    /// Checks the length of a text that is no name.
    pub fn check_text(&self, len: usize) -> Result<(), Exceeded> {
        let limit = Limit { max: self.text_max(), ..self.name };
        limit.check("A text, which may be 256 times as long as a name", len)
    }

    /// Checks the kind, the locality, the socket and the named ports of a service.
    pub fn check_place(&self, kind: &str, mesh: Option<&Mesh>) -> Result<(), Exceeded> {
        self.check_names([kind])?;
        let Some(mesh) = mesh else { return Ok(()) };
        let place = mesh.locality.as_deref().and_then(|it| serde_json::from_str(it).ok());
        let place: Value = place.unwrap_or_default();
        let ports = place["Ports"].as_array().map_or(&[][..], Vec::as_slice);
        PORTS.check("A service", ports.len())?;
        let names = [&place["Region"], &place["Zone"], &place["SocketPath"]].into_iter();
        let names = names.chain(ports.iter().map(|it| &it["Name"])).filter_map(Value::as_str);
        self.check_names(names.chain([mesh.destination.as_str()]))
    }

    /// Checks all texts of a row. They may be as long as the longest one of the row that it replaces.
    fn check_texts<T: Encode<()>>(&self, new: &T, old: Option<&T>) -> Result<(), Exceeded> {
        let len = longest_text(new);
        let is_known = || old.is_some_and(|it| len <= longest_text(it));
        self.check_text(len).or_else(|exceeded| if is_known() { Ok(()) } else { Err(exceeded) })
    }

    /// Checks a name, unless the row has it already.
    fn check_new_name(&self, new: &String, old: Option<&String>) -> Result<(), Exceeded> {
        self.check_names(Some(new).filter(|it| Some(*it) != old))
    }
}

impl Snapshot {
    /// Checks the fields of the rows that a client's command writes.
    pub(super) fn admit_fields(&self, command: &Command, limits: &Limits) -> Result<(), Exceeded> {
        use mesh::Command::{CreateIntention, SetEntry, SetIntention, UpdateIntention};
        use prepared_query::Command::{Create, Update};
        match command {
            Command::Catalog(catalog::Command::Register(it)) => self.admit_registration(it, limits),
            Command::Txn(txn::Command::Put { row, .. }) => match row {
                Row::Node(node) => self.admit_node(node, limits),
                Row::Service { node, service } => self.admit_service(node, service, limits),
                Row::Check(check) => self.admit_check(&check.node, check, limits),
            },
            Command::Session(session::Command::Create(it)) => limits.check_texts(&**it, None),
            Command::PreparedQuery(Create(it) | Update(it)) => self.admit_query(it, limits),
            // The whole entry has the limit of a key's value.
            Command::Mesh(SetEntry { entry, .. }) => {
                let old = self.all().config_entry(&entry.kind, &entry.name);
                let is_new = |name: &&String| {
                    old.is_none_or(|it| it.name != **name && !it.services.contains(name))
                };
                limits.check_names(entry.services.iter().chain([&entry.name]).filter(is_new))
            }
            Command::Mesh(CreateIntention(it) | UpdateIntention(it) | SetIntention(it)) => {
                let is_new = self.all().intention_between(&it.source, &it.destination).is_none();
                limits.check_names([&it.source, &it.destination].into_iter().filter(|_| is_new))
            }
            // Keys and the rows of access control have limits as a whole, and the others have no texts of clients.
            Command::Acl(_)
            | Command::Autopilot(_)
            | Command::Catalog(_)
            | Command::Coordinate(_)
            | Command::Federation(_)
            | Command::History(_)
            | Command::Kv(_)
            | Command::KvHistory(_)
            | Command::MassFailure(_)
            | Command::Mesh(_)
            | Command::PreparedQuery(_)
            | Command::Restore(_)
            | Command::Session(_)
            | Command::Source(_)
            | Command::Trust(_)
            | Command::Txn(_) => Ok(()),
        }
    }

    fn admit_registration(&self, it: &Registration, limits: &Limits) -> Result<(), Exceeded> {
        let node = Node {
            name: it.node.clone(),
            datacenter: it.datacenter.clone(),
            meta: it.node_meta.clone(),
            ..Node::default()
        };
        self.admit_node(&node, limits)?;
        for service in &it.services {
            self.admit_service(&it.node, service, limits)?;
        }
        for check in &it.checks {
            self.admit_check(&it.node, check, limits)?;
        }
        Ok(())
    }

    fn admit_node(&self, node: &Node, limits: &Limits) -> Result<(), Exceeded> {
        let old = self.all().node(&node.name).1;
        limits.check_new_name(&node.datacenter, old.map(|it| &it.datacenter))?;
        limits.check_texts(node, old)
    }

    fn admit_service(&self, node: &str, new: &Service, limits: &Limits) -> Result<(), Exceeded> {
        let old = self.catalog.stored_service(node, &new.id);
        if old.is_none_or(|it| it.kind != new.kind || it.mesh != new.mesh) {
            limits.check_place(&new.kind, new.mesh.as_deref())?;
        }
        limits.check_texts(new, old)
    }

    fn admit_check(&self, node: &str, check: &Check, limits: &Limits) -> Result<(), Exceeded> {
        let old = self.catalog.stored_check(node, &check.id);
        limits.check_new_name(&check.kind, old.map(|it| &it.kind))?;
        limits.check_texts(check, old)
    }

    fn admit_query(&self, query: &PreparedQuery, limits: &Limits) -> Result<(), Exceeded> {
        let old = self.all().prepared_query(query.id).1;
        limits.check_new_name(&query.service.service, old.map(|it| &it.service.service))?;
        limits.check_new_name(&query.service.near, old.map(|it| &it.service.near))?;
        limits.check_texts(query, old)
    }
}

/// Each text of a row is one part of its encoding, so this also covers the fields that are added later.
fn longest_text(row: &impl Encode<()>) -> usize {
    let mut longest = 0;
    visit(row, |part| longest = longest.max(part.len()));
    longest
}

const NAMES_PER_TEXT: usize = 256;

const PORTS: Limit = Limit::fixed(256, "named ports");
