//! The operations in the body of a transaction.

use std::sync::Arc;

use bytes::Bytes;
use serde_json::Value;
use tribune_base::id::{Index, NodeId, SessionId, Uuid};
use tribune_state::catalog::{Row, RowName};
use tribune_state::txn::{Command, Read};
use tribune_state::{Check, Node, Service, kv};

use crate::plan::Context;
use crate::v1::catalog::registration;
use crate::wire::body::{self, Field};
use crate::wire::error::Error;

/// An operation, or the reason why it is invalid. The client gets the reason and the position of the
/// operation.
type Operation = Result<Command, String>;

/// Parses all operations. `is_bulk` allows more of them, if each sets, deletes or checks one key.
///
/// # Errors
///
/// The body is no list of operations, or a limit is exceeded.
pub(super) fn parse(
    text: &[u8],
    is_bulk: bool,
    context: &Context,
) -> Result<Vec<Operation>, Error> {
    let failed =
        |error: Error| Error::bad(format!("Failed to parse body: {}", body::reason(&error)));
    let value = body::parse(text).map_err(failed)?;
    let count = value.as_array().map_or(0, Vec::len);
    check_count(count, if is_bulk { BULK_MAX } else { OPERATIONS_MAX })?;
    let operations = operations(&value, context).map_err(failed)?;
    if !operations.iter().flatten().all(is_about_one_key) {
        check_count(count, OPERATIONS_MAX)?;
    }
    for operation in operations.iter().flatten() {
        if let Command::Kv(
            kv::Command::Set { key, value, .. }
            | kv::Command::Cas { key, value, .. }
            | kv::Command::Acquire { key, value, .. }
            | kv::Command::Release { key, value, .. },
        ) = operation
            && context.kv_value_max < value.len()
        {
            return Err(Error::TooLarge(format!(
                "Value for key {:?} is too large ({} > {} bytes)",
                String::from_utf8_lossy(key),
                value.len(),
                context.kv_value_max
            )));
        }
    }
    Ok(operations)
}

fn check_count(count: usize, max: usize) -> Result<(), Error> {
    if max < count {
        return Err(Error::TooLarge(format!(
            "Transaction contains too many operations ({count} > {max})"
        )));
    }
    Ok(())
}

const fn is_about_one_key(command: &Command) -> bool {
    use kv::Command::{Cas, Delete, DeleteCas, Set};
    matches!(command, Command::Kv(Set { .. } | Cas { .. } | Delete { .. } | DeleteCas { .. }))
        || matches!(command, Command::Read(Read::CheckIndex { .. }))
}

/// Whether a transaction tries to write, even if its operations are invalid.
pub(super) fn has_writing_verb(text: &[u8]) -> bool {
    let value = body::parse(text).unwrap_or_default();
    let operations = value.as_array().into_iter().flatten().filter_map(Value::as_object);
    let mut fields = operations.flatten().filter_map(|it| it.1.as_object()).flatten();
    let verbs = ["set", "cas", "lock", "unlock", "delete", "delete-cas", "delete-tree"];
    fields
        .any(|(name, it)| name.eq_ignore_ascii_case("verb") && verbs.iter().any(|verb| it == verb))
}

/// Parses all operations, and omits those without content. The positions in errors do not count them.
fn operations(value: &Value, context: &Context) -> Result<Vec<Operation>, Error> {
    let mut operations = Vec::new();
    for field in Field::body(value).list("api.TxnOps")? {
        let mut operation = None;
        field.each("api.TxnOp", |name, field| {
            let parse = match name {
                "kv" => keys,
                "node" => node,
                "service" => service,
                "check" => check,
                "session" => session,
                _ => return Ok(false),
            };
            // The original ignores all operations of one object but the first.
            if operation.is_none() && !field.is_null() {
                operation = Some(parse(field, context)?);
            }
            Ok(true)
        })?;
        operations.extend(operation);
    }
    Ok(operations)
}

fn keys(field: &Field<'_>, _: &Context) -> Result<Operation, Error> {
    let (mut verb, mut key, mut session) = (String::new(), String::new(), String::new());
    let (mut value, mut flags, mut index) = (Bytes::new(), 0, Index(0));
    field.each("api.KVTxnOp", |name, field| {
        match name {
            "verb" => verb = field.string()?,
            "key" => key = field.string()?,
            "value" => value = field.bytes()?.into(),
            "flags" => flags = field.uint("uint64")?,
            "index" => index = Index(field.uint("uint64")?),
            "session" => session = field.string()?,
            _ => return Ok(registration::is_ignorable(name, field)),
        }
        Ok(true)
    })?;
    let key = Bytes::from(key);
    if key.is_empty() && verb != "delete-tree" {
        return Ok(Err("Must provide key".to_owned()));
    }
    let read = |it| Ok(Command::Read(it));
    let write = |it| Ok(Command::Kv(it));
    let session = match session.parse::<Uuid>() {
        Ok(id) => Some(SessionId(id)),
        // The state refuses a lock without a session, together with the other operations that fail.
        Err(_) if session.is_empty() => None,
        Err(error) => return Ok(Err(format!("failed session lookup: index error: {error}"))),
    };
    Ok(match verb.as_str() {
        "set" => write(kv::Command::Set { key, value, flags }),
        "cas" => write(kv::Command::Cas { key, value, flags, index }),
        "delete" => write(kv::Command::Delete { key }),
        "delete-cas" => write(kv::Command::DeleteCas { key, index }),
        "delete-tree" => write(kv::Command::DeleteTree { prefix: key }),
        "get" => read(Read::Get(key)),
        "get-or-empty" => read(Read::GetOrEmpty(key)),
        "get-tree" => read(Read::GetTree(key)),
        "check-index" => read(Read::CheckIndex { key, index }),
        "check-not-exists" => read(Read::CheckNotExists(key)),
        "check-session" => read(Read::CheckSession { key, session }),
        "lock" => {
            let session = session.unwrap_or_default();
            write(kv::Command::Acquire { key, value, flags, session })
        }
        "unlock" => {
            let session = session.unwrap_or_default();
            write(kv::Command::Release { key, value, flags, session })
        }
        _ => Err(unknown("KV", &verb)),
    })
}

fn node(field: &Field<'_>, context: &Context) -> Result<Operation, Error> {
    let (mut verb, mut id) = (String::new(), String::new());
    let mut row = Node { datacenter: context.datacenter.clone(), ..Node::default() };
    field.each("api.NodeTxnOp", |name, field| {
        match name {
            "verb" => verb = field.string()?,
            "node" => field.each("api.Node", |name, field| {
                match name {
                    "id" => id = field.string()?,
                    "node" => row.name = field.string()?,
                    "address" => row.address = field.string()?,
                    "datacenter" if field.is_unset() => {}
                    "datacenter" => row.datacenter = field.string()?,
                    "taggedaddresses" => row.tagged_addresses = field.map()?,
                    "meta" => row.meta = field.map()?,
                    "createindex" | "locality" => {}
                    "modifyindex" => row.modify = Index(field.uint("uint64")?),
                    _ => return Ok(registration::is_ignorable(name, field)),
                }
                Ok(true)
            })?,
            _ => return Ok(registration::is_ignorable(name, field)),
        }
        Ok(true)
    })?;
    if !id.is_empty() {
        match id.parse::<Uuid>() {
            Ok(it) => row.id = Some(NodeId(it)),
            Err(error) => return Ok(Err(format!("Bad node ID: {error}"))),
        }
    }
    // Only a read prefers the id to the name.
    let id = row.id.filter(|_| verb == "get" || row.name.is_empty());
    let name = RowName::Node { name: row.name.clone(), id };
    if row.name.is_empty() && matches!(verb.as_str(), "set" | "cas") {
        return Ok(Err("Must provide node".to_owned()));
    }
    let modify = row.modify;
    Ok(on_catalog("Node", &verb, name, modify, || Row::Node(Arc::new(row))))
}

fn service(field: &Field<'_>, _: &Context) -> Result<Operation, Error> {
    let (mut verb, mut node, mut row) = (String::new(), String::new(), Service::default());
    field.each("api.ServiceTxnOp", |name, field| {
        match name {
            "verb" => verb = field.string()?,
            "node" => node = field.string()?,
            "service" => row = registration::service(field)?,
            _ => return Ok(registration::is_ignorable(name, field)),
        }
        Ok(true)
    })?;
    if matches!(verb.as_str(), "set" | "cas")
        && let Err(error) = registration::complete_service(&mut row)
    {
        return Ok(Err(error.to_string()));
    }
    let id = id_of(&verb, &row.id, &row.name);
    let name = RowName::Service { node: node.clone(), id };
    let modify = row.modify;
    let row = || Row::Service { node, service: Arc::new(row) };
    Ok(on_catalog("Service", &verb, name, modify, row))
}

fn check(field: &Field<'_>, context: &Context) -> Result<Operation, Error> {
    let (mut verb, mut row) = (String::new(), Check::default());
    field.each("api.CheckTxnOp", |name, field| {
        match name {
            "verb" => verb = field.string()?,
            "check" => row = registration::check(field, context)?,
            _ => return Ok(registration::is_ignorable(name, field)),
        }
        Ok(true)
    })?;
    let node = row.node.clone();
    if matches!(verb.as_str(), "set" | "cas")
        && let Err(error) = registration::complete_check(&mut row, &node)
    {
        return Ok(Err(error.to_string()));
    }
    let id = id_of(&verb, &row.id, &row.name);
    let name = RowName::Check { node, id };
    let modify = row.modify;
    Ok(on_catalog("Check", &verb, name, modify, || Row::Check(Arc::new(row))))
}

fn session(field: &Field<'_>, _: &Context) -> Result<Operation, Error> {
    let (mut verb, mut id) = (String::new(), String::new());
    field.each("api.SessionTxnOp", |name, field| {
        match name {
            "verb" => verb = field.string()?,
            // Clients may send the whole row.
            "session" => field.each("api.Session", |name, field| {
                if name == "id" {
                    id = field.string()?;
                }
                Ok(true)
            })?,
            _ => return Ok(registration::is_ignorable(name, field)),
        }
        Ok(true)
    })?;
    if verb != "delete" {
        return Ok(Err(unknown("Session", &verb)));
    }
    Ok(crate::v1::session::parse_id(&id).map(Command::EndSession).map_err(|it| it.to_string()))
}

/// In a write, the name of a service or a check stands for a missing id.
fn id_of(verb: &str, id: &str, name: &str) -> String {
    if id.is_empty() && verb != "get" { name } else { id }.to_owned()
}

/// The operation on a row of the catalog that `verb` names. `modify` is the index that the client knows.
fn on_catalog(
    kind: &str,
    verb: &str,
    name: RowName,
    modify: Index,
    row: impl FnOnce() -> Row,
) -> Operation {
    Ok(match verb {
        "get" => Command::Read(Read::Catalog(name)),
        "set" => Command::Put { row: row(), cas: None },
        "cas" => Command::Put { row: row(), cas: Some(modify) },
        "delete" => Command::Remove { row: name, cas: None },
        "delete-cas" => Command::Remove { row: name, cas: Some(modify) },
        _ => return Err(unknown(kind, verb)),
    })
}

fn unknown(kind: &str, verb: &str) -> String {
    format!("unknown {kind} verb {verb:?}")
}

/// As in newer releases of the original.
const OPERATIONS_MAX: usize = 128;

/// The same with `?bulk`.
const BULK_MAX: usize = 5_000;
