//! Reads the commands and snapshots of format 0, which the first release stored.
//!
//! Nothing writes this format, and only the conversion of a data directory reads it. Its commands have the same
//! effects as those that they become here.

mod message;
mod rows;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};
use tribune_base::cbor;
use tribune_base::codec::{DecodeError, Field, Reader};
use tribune_base::id::Index;
use tribune_base::time::WallTime;

pub use self::message::Message;
use crate::catalog::{self, Deregistration, Service};
use crate::entry::Entry;
use crate::table::{Command, Record, Snapshot};
use crate::{autopilot, coordinate, kv, prepared_query};

/// Why bytes are not a command or a snapshot of format 0.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum Error {
    /// The bytes are damaged.
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    /// The records of a snapshot contradict each other.
    #[error("inconsistent snapshot: {0}")]
    Inconsistent(&'static str),
}

/// Converts the command in a log entry.
///
/// # Errors
///
/// The bytes are not a command.
pub fn entry(bytes: Bytes) -> Result<Entry, Error> {
    let envelope = Message::read(bytes)?;
    let outer = envelope.message(2)?;
    let is_batch = outer.number(1)? == 33;
    let all = if is_batch { outer.message(3)?.messages(1)? } else { vec![outer] };
    let commands = all.iter().map(command).collect::<Result<Vec<_>, _>>()?;
    Ok(Entry { stamp: WallTime(envelope.number(1)?), ..commands.into() })
}

fn command(outer: &Message) -> Result<Command, DecodeError> {
    let it = outer.message(3)?;
    Ok(match outer.number(1)? {
        1 => {
            kv::Command::Set { key: it.bytes(1)?, value: it.bytes(2)?, flags: it.number(3)? }.into()
        }
        2 => {
            let (key, value) = (it.bytes(1)?, it.bytes(2)?);
            kv::Command::Cas { key, value, flags: it.number(3)?, index: it.index(4)? }.into()
        }
        3 => kv::Command::Delete { key: it.bytes(1)? }.into(),
        4 => kv::Command::DeleteCas { key: it.bytes(1)?, index: it.index(4)? }.into(),
        5 => kv::Command::DeleteTree { prefix: it.bytes(1)? }.into(),
        16 => rows::registration(&it)?.into(),
        17 => {
            let (node, service_id, check_id) = (it.text(1)?, it.text(2)?, it.text(3)?);
            Deregistration { node, service_id, check_id, keep_sessions: false }.into()
        }
        24 => {
            let cas = it.flag(2)?.then_some(it.index(3)?);
            autopilot::Command::Set { settings: rows::autopilot(&it.message(1)?)?, cas }.into()
        }
        25 => {
            coordinate::Command::Set { node: it.text(1)?, coordinate: recast(rows::position(&it)?) }
                .into()
        }
        32 => kv::Command::ReapTombstones { through: it.index(1)? }.into(),
        40 => prepared_query::Command::Create(rows::query(&it)?.into()).into(),
        41 => prepared_query::Command::Update(rows::query(&it)?.into()).into(),
        42 => prepared_query::Command::Delete(it.id(1)?.unwrap_or_default()).into(),
        _ => return Err(DecodeError::Value { tag: 1 }),
    })
}

/// Builds a state from the chunks of a snapshot.
#[derive(Debug, Default)]
pub struct Loader {
    state: Snapshot,
    count: u64,
    is_complete: bool,
    /// The services of the last node by id. Its checks were stored without their names and tags.
    services: BTreeMap<String, Arc<Service>>,
}

impl Loader {
    /// Adds the next chunk.
    ///
    /// # Errors
    ///
    /// The chunk is damaged. Discard the loader.
    pub fn add(&mut self, chunk: Bytes) -> Result<(), Error> {
        let mut reader = Reader::new(chunk);
        while let Some(field) = reader.field()? {
            self.is_complete = false;
            if let Some(record) = self.record(&field)? {
                self.state.restore_record(record).map_err(Error::Inconsistent)?;
            }
            self.count += 1;
        }
        Ok(())
    }

    /// Checks and returns the state.
    ///
    /// # Errors
    ///
    /// Records are missing, or contradict each other.
    pub fn finish(self) -> Result<Snapshot, Error> {
        if !self.is_complete {
            return Err(Error::Inconsistent("records are missing"));
        }
        self.state.check_integrity().map_err(Error::Inconsistent)?;
        Ok(self.state)
    }

    /// Converts a record. `None`: it has no row.
    fn record(&mut self, field: &Field) -> Result<Option<Record>, DecodeError> {
        let it = Message::read(field.bytes()?)?;
        // The lowest bit of a tag is not part of the kind.
        let kind = field.tag >> 1;
        Ok(Some(match kind {
            1 => {
                self.state.index = it.index(2)?;
                return Ok(None);
            }
            2 => Record::Kv(kv::Record::Table { newest: it.index(1)?, reaped: it.index(2)? }),
            3 => {
                let text = |tag| it.bytes(tag).map(|it| ByteVec::from(it.to_vec()));
                let row =
                    (text(1)?, text(2)?, it.number(3)?, it.index(4)?, it.index(5)?, it.number(6)?);
                Record::Kv(kv::Record::Entry(recast(row)))
            }
            4 => Record::Kv(kv::Record::Tombstone { key: it.bytes(1)?, at: it.index(2)? }),
            5 => Record::Kv(kv::Record::PrefixTombstone { prefix: it.bytes(1)?, at: it.index(2)? }),
            6..=10 => Record::Catalog(self.catalog_record(kind, &it)?),
            11 => {
                self.is_complete = it.number(1)? == self.count;
                return Ok(None);
            }
            12 => {
                let (create, modify) = (it.index(2)?, it.index(3)?);
                self.state.last_changes[AUTOPILOT] = modify;
                Record::Autopilot(autopilot::Row {
                    settings: rows::autopilot(&it.message(1)?)?,
                    create,
                    modify,
                })
            }
            13 => {
                self.state.last_changes[PREPARED_QUERIES] = it.index(1)?;
                return Ok(None);
            }
            14 => Record::PreparedQuery(recast(rows::query(&it)?)),
            15 => Record::Coordinate(recast((it.text(1)?, rows::position(&it)?))),
            _ => return Err(field.invalid_value()),
        }))
    }

    fn catalog_record(&mut self, kind: u32, it: &Message) -> Result<catalog::Record, DecodeError> {
        Ok(match kind {
            6 => {
                let by_status = [it.index(5)?, it.index(6)?, it.index(7)?, Index(0)];
                let newest = (it.index(1)?, it.index(2)?, it.index(3)?, it.index(4)?, by_status);
                catalog::Record::Table(recast(newest))
            }
            7 => {
                self.services.clear();
                let node = rows::node(&it.message(1)?)?.into();
                catalog::Record::Node { node, newest: it.index(2)?, newest_check: it.index(3)? }
            }
            8 => {
                let service = Arc::new(rows::service(it)?);
                self.services.insert(service.id.clone(), Arc::clone(&service));
                catalog::Record::Service(service)
            }
            9 => {
                let mut check = rows::check(it)?;
                if let Some(service) = self.services.get(&check.service_id) {
                    check.service_name.clone_from(&service.name);
                    check.service_tags.clone_from(&service.tags);
                }
                catalog::Record::Check(check.into())
            }
            _ => catalog::Record::Group {
                name: it.text(1)?.into(),
                newest: it.index(2)?,
                newest_health: it.index(3)?,
                newest_check: it.index(4)?,
            },
        })
    }
}

/// Builds a value with private fields from its encoding in format 1, which never changes. So the tables need
/// no constructors for this module.
fn recast<T: for<'b> Decode<'b, ()>>(fields: impl Encode<()>) -> T {
    cbor::decode(&cbor::encode(&fields)).expect("the fields are those of the type")
}

// The numbers of two tables.
const PREPARED_QUERIES: usize = 4;
const AUTOPILOT: usize = 5;
