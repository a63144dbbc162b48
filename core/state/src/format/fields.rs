//! The fields that format 2 has added to rows.
//!
//! Format 1 has no place for their values, and *folds* them into other fields. Rows in memory, in outcomes and in
//! messages do the same, because agents of all releases pass those on unchanged.
//!
//! | Value | Folded into |
//! | --- | --- |
//! | `SocketPath` and `Ports` of a service | the last members of the object in [`Mesh::locality`] |
//! | an unusual status of a check | [`Check::kind`], after [`UNUSUAL_STATUS`] |
//! | `Targets` of a query | [`Failover::datacenters`], after [`TARGETS`] |
//!
//! Format 2 stores an entry or a record without these values. If it has any, a map follows it, with the [`Fields`] of
//! each such row by its position among the services, checks and queries.

use std::collections::BTreeMap;
use std::sync::Arc;

use minicbor::data::Type;
use minicbor::{Decode, Decoder, Encode};
use tribune_base::cbor::{self, Malformed};

use super::Format;
use crate::catalog::{self, Check, Mesh, Service};
use crate::entry::Entry;
use crate::prepared_query::Command::{Create, Update};
use crate::prepared_query::Failover;
use crate::table::{Command, Record};
use crate::txn::Command::Put;

/// The values of one row.
#[derive(Decode, Default, Encode, PartialEq)]
#[cbor(map)]
pub(crate) struct Fields {
    /// As JSON.
    #[n(1)]
    socket_path: Option<String>,
    /// As JSON.
    #[n(2)]
    ports: Option<String>,
    #[n(3)]
    status: Option<String>,
    #[n(4)]
    targets: Option<Vec<String>>,
}

/// Appends an entry or a record in this format. Only one with folded values is copied.
pub(crate) fn encode_to(buf: &mut Vec<u8>, value: &impl Rows, format: Format) {
    if format < Format::SECOND || !value.is_folded() {
        return cbor::encode_to(buf, value);
    }
    let mut value = value.clone();
    let all = value.rows().into_iter().map(Row::unfold).enumerate();
    let all: BTreeMap<_, _> = all.filter(|it| it.1 != Fields::default()).collect();
    cbor::encode_to(buf, &value);
    cbor::encode_to(buf, &all);
}

/// Reads the map that follows `value`, and folds its fields into the rows. Returns whether there is one.
pub(crate) fn decode_into(
    value: &mut impl Rows,
    decoder: &mut Decoder<'_>,
) -> Result<bool, Malformed> {
    if decoder.position() == decoder.input().len() || !matches!(decoder.datatype(), Ok(Type::Map)) {
        return Ok(false);
    }
    let (malformed, mut rows) = (Malformed { at: Some(decoder.position()) }, value.rows());
    for (n, mut fields) in decoder.decode::<BTreeMap<usize, Fields>>().or(Err(malformed))? {
        rows.get_mut(n).ok_or(malformed)?.fold(&mut fields);
        if fields != Fields::default() {
            return Err(malformed);
        }
    }
    Ok(true)
}

/// An entry or a record.
pub(crate) trait Rows: Clone + Encode<()> {
    /// Whether one of its rows has a folded value.
    fn is_folded(&self) -> bool;

    /// Its services, checks and queries, in the order of their encoding.
    fn rows(&mut self) -> Vec<&mut dyn Row>;
}

#[allow(clippy::wildcard_enum_match_arm)] // No later command has folded values.
impl Rows for Entry {
    fn is_folded(&self) -> bool {
        self.commands.iter().any(|command| match command {
            Command::Catalog(catalog::Command::Register(it)) => {
                it.services.iter().any(Row::is_folded) || it.checks.iter().any(Row::is_folded)
            }
            Command::Txn(Put { row: catalog::Row::Service { service, .. }, .. }) => {
                service.is_folded()
            }
            Command::Txn(Put { row: catalog::Row::Check(it), .. }) => it.is_folded(),
            Command::PreparedQuery(Create(it) | Update(it)) => it.service.failover.is_folded(),
            _ => false,
        })
    }

    fn rows(&mut self) -> Vec<&mut dyn Row> {
        let mut rows = Vec::<&mut dyn Row>::new();
        for command in &mut self.commands {
            match command {
                Command::Catalog(catalog::Command::Register(it)) => {
                    it.services.iter_mut().for_each(|it| rows.push(it));
                    it.checks.iter_mut().for_each(|it| rows.push(it));
                }
                Command::Txn(Put { row: catalog::Row::Service { service, .. }, .. }) => {
                    rows.push(Arc::<Service>::make_mut(service));
                }
                Command::Txn(Put { row: catalog::Row::Check(it), .. }) => {
                    rows.push(Arc::<Check>::make_mut(it));
                }
                Command::PreparedQuery(Create(it) | Update(it)) => {
                    rows.push(&mut it.service.failover);
                }
                _ => {}
            }
        }
        rows
    }
}

#[allow(clippy::wildcard_enum_match_arm)] // No later record has folded values.
impl Rows for Record {
    fn is_folded(&self) -> bool {
        match self {
            Self::Catalog(catalog::Record::Service(it)) => it.is_folded(),
            Self::Catalog(catalog::Record::Check(it)) => it.is_folded(),
            Self::PreparedQuery(it) => it.0.service.failover.is_folded(),
            _ => false,
        }
    }

    fn rows(&mut self) -> Vec<&mut dyn Row> {
        match self {
            Self::Catalog(catalog::Record::Service(it)) => vec![Arc::<Service>::make_mut(it)],
            Self::Catalog(catalog::Record::Check(it)) => vec![Arc::<Check>::make_mut(it)],
            Self::PreparedQuery(it) => vec![&mut Arc::make_mut(&mut it.0).service.failover],
            _ => Vec::new(),
        }
    }
}

/// A row that can have folded values. Unfolding and folding gives an equal row, for any content.
pub(crate) trait Row {
    fn is_folded(&self) -> bool;

    /// Moves the values out of the row.
    fn unfold(&mut self) -> Fields;

    /// Moves those values into the row that it can have.
    fn fold(&mut self, fields: &mut Fields);
}

impl Row for Service {
    fn is_folded(&self) -> bool {
        let json = self.mesh.as_ref().and_then(|it| it.locality.as_ref());
        json.is_some_and(|it| it.contains(SOCKET_PATH) || it.contains(PORTS))
    }

    fn unfold(&mut self) -> Fields {
        let [ports, socket_path] =
            [PORTS, SOCKET_PATH].map(|it| pop_member(self.mesh.as_mut()?, it));
        Fields { socket_path, ports, ..Fields::default() }
    }

    fn fold(&mut self, fields: &mut Fields) {
        for (name, value) in [(SOCKET_PATH, &mut fields.socket_path), (PORTS, &mut fields.ports)] {
            let Some(value) = value.take() else { continue };
            let json = &mut self.mesh.get_or_insert_default().locality;
            *json = Some(match json.as_ref().and_then(|it| it.strip_suffix('}')) {
                Some(others) => format!("{others},{name}{value}}}"),
                None => format!("{{{name}{value}}}"),
            });
        }
    }
}

/// Removes the last member from the locality, and returns its value. A parser of JSON would not keep the exact text.
fn pop_member(mesh: &mut Mesh, name: &str) -> Option<String> {
    let (head, value) = mesh.locality.as_ref()?.strip_suffix('}')?.rsplit_once(name)?;
    let value = value.to_owned();
    mesh.locality = if head == "{" { None } else { Some(format!("{}}}", head.strip_suffix(',')?)) };
    Some(value)
}

impl Row for Check {
    fn is_folded(&self) -> bool {
        self.kind.contains(UNUSUAL_STATUS)
    }

    fn unfold(&mut self) -> Fields {
        let status = self.kind.split_once(UNUSUAL_STATUS).map(|it| it.1.to_owned());
        self.kind.truncate(self.kind_word().len());
        Fields { status, ..Fields::default() }
    }

    fn fold(&mut self, fields: &mut Fields) {
        self.kind.extend(fields.status.take().map(|it| format!("{UNUSUAL_STATUS}{it}")));
    }
}

impl Row for Failover {
    fn is_folded(&self) -> bool {
        self.targets().is_some()
    }

    fn unfold(&mut self) -> Fields {
        let targets = self.targets().map(<[_]>::to_vec);
        self.datacenters.take_if(|_| targets.is_some());
        Fields { targets, ..Fields::default() }
    }

    fn fold(&mut self, fields: &mut Fields) {
        if let Some(targets) = fields.targets.take() {
            self.datacenters = Self::to_targets(targets).datacenters;
        }
    }
}

const SOCKET_PATH: &str = r#""SocketPath":"#;
const PORTS: &str = r#""Ports":"#;

/// Separates the kind of a check from the word of its status.
pub(crate) const UNUSUAL_STATUS: char = '\0';

/// Marks a list of targets. No datacenter can have this name, so servers of all releases skip it.
pub(crate) const TARGETS: &str = "(Targets)";
