//! The objects that a log entry writes. The order of two writes matters only if they have an object in common.

use std::hash::{DefaultHasher, Hash as _, Hasher as _};

use tribune_base::id::SessionId;
use tribune_state::catalog::{self, RowName};
use tribune_state::{
    Command, Entry, Registration, acl, coordinate, federation, kv, kv_history, mesh,
    prepared_query, restore, session, txn,
};

/// Which of two writes an entry is.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Role {
    Logged,
    Delayed,
}

/// One row, or all rows whose names have a prefix. The name begins with that of its table.
#[derive(Debug)]
pub(super) struct Object {
    pub(super) name: Vec<u8>,
    pub(super) is_prefix: bool,
    /// A hash of a row that the entry only repeats beside others. The order of equal ones does not matter.
    pub(super) content: Option<u64>,
}

impl Object {
    fn row(parts: &[&[u8]]) -> Self {
        Self { name: parts.join(&0), is_prefix: false, content: None }
    }

    fn prefix(parts: &[&[u8]]) -> Self {
        Self { is_prefix: true, ..Self::row(parts) }
    }

    /// A key, with the holds of all sessions on its lock.
    fn key(key: &[u8]) -> Self {
        Self::prefix(&[b"key", key, b""])
    }

    /// The hold of one session on a lock. The attempts of other sessions do not change it.
    fn hold(key: &[u8], session: SessionId) -> Self {
        Self::row(&[b"key", key, &session.0.0.to_be_bytes()])
    }

    fn session(id: SessionId) -> Self {
        Self::row(&[b"session", &id.0.0.to_be_bytes()])
    }

    fn registered_node(it: &Registration) -> Self {
        let mut hasher = DefaultHasher::new();
        (it.id, &it.address, &it.tagged_addresses, &it.node_meta).hash(&mut hasher);
        Self { content: Some(hasher.finish()), ..Self::of_node(&it.node, "", "") }
    }

    /// A row of a node. Names of nodes do not depend on their case.
    fn of_node(node: &str, table: &str, id: &str) -> Self {
        Self::row(&[b"node", node.to_lowercase().as_bytes(), table.as_bytes(), id.as_bytes()])
    }

    fn all_of_node(node: &str) -> Self {
        Self::prefix(&[b"node", node.to_lowercase().as_bytes(), b""])
    }
}

pub(super) fn of(entry: &Entry, role: Role) -> Vec<Object> {
    let mut all = Vec::new();
    for command in &entry.commands {
        match command {
            Command::Kv(it) => all.extend(of_keys(it, role)),
            Command::Catalog(it) => all.extend(of_catalog(it)),
            Command::Txn(txn::Command::Kv(it)) => all.extend(of_keys(it, role)),
            Command::Session(session::Command::Destroy(id)) => all.push(Object::session(*id)),
            Command::Txn(it) => all.extend(of_operation(it)),
            Command::Mesh(it) => all.push(of_mesh(it)),
            Command::Acl(it) => all.extend(of_acl(it)),
            Command::PreparedQuery(it) => all.push(of_query(it)),
            Command::Autopilot(_) => all.push(Object::row(&[b"autopilot"])),
            Command::Coordinate(coordinate::Command::Set { node, .. }) => {
                all.push(Object::row(&[b"coordinate", node.as_bytes()]));
            }
            Command::KvHistory(kv_history::Command::Rollback { keys, .. }) => {
                let tree = || Object::prefix(&[b"key", &keys.name]);
                all.push(if keys.is_prefix { tree() } else { Object::key(&keys.name) });
            }
            Command::Federation(
                federation::Command::Share(it) | federation::Command::Unshare(it),
            ) => {
                all.push(Object::row(&[b"folder", it.as_bytes()]));
            }
            Command::Federation(
                federation::Command::SetStanding(it, _)
                | federation::Command::Register(it, _)
                | federation::Command::Reinstate(it),
            ) => {
                all.push(Object::row(&[b"datacenter", it.as_bytes()]));
            }
            Command::Restore(restore::Command::Commit { .. }) => all.push(Object::prefix(&[])),
            // These add a new row, or are the leader's own work.
            Command::Session(_)
            | Command::Trust(_)
            | Command::KvHistory(_)
            | Command::Restore(_)
            | Command::History(_)
            | Command::MassFailure(_)
            | Command::Federation(_)
            | Command::Source(_) => {}
        }
    }
    all
}

fn of_keys(command: &kv::Command, role: Role) -> Vec<Object> {
    use kv::Command::{
        Acquire, Cas, Delete, DeleteCas, DeleteTree, Enqueue, Expire, Limit, ReapTombstones,
        Release, Set, Withdraw,
    };
    let acquisition = |key, session| match role {
        Role::Logged => vec![Object::hold(key, session), Object::session(session)],
        // It would replace the value of a later holder.
        Role::Delayed => vec![Object::key(key)],
    };
    match command {
        Set { key, .. }
        | Cas { key, .. }
        | Delete { key }
        | DeleteCas { key, .. }
        | Limit { key, .. } => vec![Object::key(key)],
        Acquire { key, session, .. } => acquisition(key, *session),
        Enqueue(request) => acquisition(&request.key, request.session),
        Release { key, session, .. } | Withdraw { key, session, .. } => {
            vec![Object::hold(key, *session)]
        }
        DeleteTree { prefix } => vec![Object::prefix(&[b"key", prefix])],
        ReapTombstones { .. } | Expire => Vec::new(),
    }
}

fn of_catalog(command: &catalog::Command) -> Vec<Object> {
    let node = command.node();
    let mut all = Vec::new();
    match command {
        catalog::Command::Register(it) => {
            if !it.skip_node_update {
                all.push(Object::registered_node(it));
            }
            all.extend(it.services.iter().map(|it| Object::of_node(node, "service", &it.id)));
            all.extend(it.checks.iter().map(|it| Object::of_node(node, "check", &it.id)));
        }
        catalog::Command::Deregister(it) => {
            for (table, id) in [("service", &it.service_id), ("check", &it.check_id)] {
                if !id.is_empty() {
                    all.push(Object::of_node(node, table, id));
                }
            }
            if all.is_empty() {
                all.push(Object::all_of_node(node));
            }
        }
    }
    all
}

fn of_operation(command: &txn::Command) -> Option<Object> {
    Some(match command {
        txn::Command::Kv(_) | txn::Command::Read(_) | txn::Command::EndSession(_) => return None,
        txn::Command::Put { row, .. } => match row {
            catalog::Row::Node(it) => Object::of_node(&it.name, "", ""),
            catalog::Row::Service { node, service } => {
                Object::of_node(node, "service", &service.id)
            }
            catalog::Row::Check(it) => Object::of_node(&it.node, "check", &it.id),
        },
        txn::Command::Remove { row, .. } => match row {
            RowName::Node { name, .. } => Object::all_of_node(name),
            RowName::Service { node, id } => Object::of_node(node, "service", id),
            RowName::Check { node, id } => Object::of_node(node, "check", id),
        },
    })
}

/// An intention is a part of the configuration entry of its destination.
fn of_mesh(command: &mesh::Command) -> Object {
    const INTENTIONS: &str = "service-intentions";
    let entry = |kind: &str, name: &str| {
        Object::prefix(&[b"config", kind.as_bytes(), name.as_bytes(), b""])
    };
    let intention = |destination: &str, source: &str| {
        Object::row(&[b"config", INTENTIONS.as_bytes(), destination.as_bytes(), source.as_bytes()])
    };
    match command {
        mesh::Command::SetEntry { entry: it, .. } => entry(&it.kind, &it.name),
        mesh::Command::DeleteEntry { kind, name, .. } => entry(kind, name),
        mesh::Command::CreateIntention(it) | mesh::Command::SetIntention(it) => {
            intention(&it.destination, &it.source)
        }
        mesh::Command::UnsetIntention { destination, source } => intention(destination, source),
        // Only the state knows the destination that an id has had.
        mesh::Command::UpdateIntention(_) | mesh::Command::DeleteIntention(_) => {
            Object::prefix(&[b"config", INTENTIONS.as_bytes(), b""])
        }
    }
}

fn of_acl(command: &acl::Command) -> Option<Object> {
    use acl::Command::{
        Bootstrap, Configure, Copied, Copy, Create, Delete, Expire, Refuse, Reseal, Update,
    };
    let id = match command {
        Bootstrap(row, _) | Create(row) | Update(row) => row.id,
        Delete((_, id)) => *id,
        Configure(_) | Expire | Copy(..) | Copied(_) | Reseal(_) | Refuse(_) => return None,
    };
    Some(Object::row(&[b"acl", &id.0.to_be_bytes()]))
}

fn of_query(command: &prepared_query::Command) -> Object {
    let id = match command {
        prepared_query::Command::Create(it) | prepared_query::Command::Update(it) => it.id,
        prepared_query::Command::Delete(id) => *id,
    };
    Object::row(&[b"query", &id.0.to_be_bytes()])
}
