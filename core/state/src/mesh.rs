//! The central settings of a service mesh: configuration entries and intentions. Tribune stores them for its
//! clients, and runs no proxies. Names that differ in case only are equal.

mod entry;
mod intention;
mod policy;

use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_acl::{Needs, Resource};
use tribune_base::cbor;
use tribune_base::id::{Index, Uuid};
use tribune_base::tree::Tree;

pub use self::entry::{
    ConfigEntry, INGRESS_GATEWAY, PROXY_DEFAULTS, Route, SERVICE_DEFAULTS, SERVICE_INTENTIONS,
    SERVICE_RESOLVER, TERMINATING_GATEWAY,
};
pub use self::intention::{Intention, split_name};
pub use self::policy::LookupPolicy;
use crate::catalog::{Name, fold};
use crate::format::Format;
use crate::outcome::{Outcome, Refusal};
use crate::shared::Shared;
use crate::size::Rows;
use crate::table::{self, Snapshot, Tx};

/// The name that stands for all services.
pub const WILDCARD: &str = "*";

/// A change of the configuration entries or the intentions.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
#[allow(missing_docs)] // `cas` is the index of the entry's last change, or zero if it must not exist.
pub enum Command {
    /// Adds or replaces a configuration entry.
    #[n(1)]
    SetEntry {
        #[n(0)]
        entry: Box<ConfigEntry>,
        #[n(1)]
        cas: Option<Index>,
    },
    /// Removes a configuration entry, if it exists.
    #[n(2)]
    DeleteEntry {
        #[n(0)]
        kind: String,
        #[n(1)]
        name: String,
        #[n(2)]
        cas: Option<Index>,
    },
    /// Adds an intention, unless its services have one.
    #[n(3)]
    CreateIntention(#[n(0)] Box<Intention>),
    /// Replaces the intention with the same id.
    #[n(4)]
    UpdateIntention(#[n(0)] Box<Intention>),
    /// Removes the intention with this id.
    #[n(5)]
    DeleteIntention(#[n(0)] Uuid),
    /// Adds or replaces the intention between two services. Its id is ignored.
    #[n(6)]
    SetIntention(#[n(0)] Box<Intention>),
    /// Removes the intention between two services, if it exists.
    #[n(7)]
    UnsetIntention {
        #[n(0)]
        source: String,
        #[n(1)]
        destination: String,
    },
}

/// No table reacts to these rows.
#[derive(Clone, Debug)]
pub enum Change {}

/// All configuration entries and intentions.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Topic;

#[derive(Clone, Decode, Encode)]
#[cbor(flat)]
pub(crate) enum Record {
    #[n(1)]
    Entry(#[cbor(n(0), with = "cbor::shared")] Arc<ConfigEntry>),
    #[n(2)]
    Intention(#[cbor(n(0), with = "cbor::shared")] Arc<Intention>),
}

pub(crate) type Table = Shared<Contents>;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Contents {
    /// By kind and name.
    entries: Rows<Key, ConfigEntry>,
    /// By source and destination.
    intentions: Rows<Key, Intention>,
    /// Invariant: the ids of exactly those in `intentions`.
    ids: Tree<Uuid, Key>,
    /// By service. Invariant: what `entries` set, without the default.
    policies: Tree<Name, LookupPolicy>,
}

type Key = (Name, Name);

fn key(first: &str, second: &str) -> Key {
    (fold(first), fold(second))
}

impl Table {
    pub(crate) fn size(&self) -> usize {
        self.entries.size() + self.intentions.size()
    }
}

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(state: &Snapshot, command: &Command, needs: &mut Needs<'_>) {
        let (id, destination) = match command {
            Command::SetEntry { entry, .. } => {
                entry::needs(&entry.kind, &entry.name, needs);
                // Earlier releases needed no permission for a target, so an entry may keep those that it has.
                let old = state.all().config_entry(&entry.kind, &entry.name);
                let known = old.map(ConfigEntry::targets).unwrap_or_default();
                for target in entry.targets().difference(&known) {
                    needs.read(Resource::Service, target);
                }
                return;
            }
            Command::DeleteEntry { kind, name, .. } => return entry::needs(kind, name, needs),
            Command::CreateIntention(it) | Command::UpdateIntention(it) => {
                (Some(it.id), Some(&it.destination))
            }
            Command::DeleteIntention(id) => (Some(*id), None),
            Command::SetIntention(it) => (None, Some(&it.destination)),
            Command::UnsetIntention { destination, .. } => (None, Some(destination)),
        };
        let old = id.and_then(|it| state.all().intention(it)).map(|it| &it.destination);
        old.into_iter().chain(destination).for_each(|it| intention::needs(it, needs));
    }

    fn format(command: &Command) -> Format {
        if let Command::SetEntry { entry, .. } = command { entry.format() } else { Format::FIRST }
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        let table = &tx.state.mesh;
        let existing = |verb: &str, id: &Uuid| {
            let unknown = || Refusal::new(format!("Cannot {verb} non-existent intention: '{id}'"));
            table.ids.get(id).cloned().ok_or_else(unknown)
        };
        match command {
            Command::SetEntry { entry, cas } => {
                Ok(entry::replace(tx, entry.key(), Some(entry), *cas))
            }
            Command::DeleteEntry { kind, name, cas } => {
                Ok(entry::replace(tx, key(kind, name), None, *cas))
            }
            Command::CreateIntention(it) => intention::put(tx, it.id, it),
            Command::UpdateIntention(it) => {
                existing("modify", &it.id)?;
                intention::put(tx, it.id, it)
            }
            Command::DeleteIntention(id) => {
                let key = existing("delete", id)?;
                Ok(intention::remove(tx, &key))
            }
            Command::SetIntention(it) => {
                // The id is not secret. It only has to be unique.
                let new =
                    Uuid::from_entropy(u128::from(tx.stamp.0) << 80 | u128::from(tx.effects.at.0));
                let id = table.intentions.get(&it.key()).map_or(new, |it| it.id);
                intention::put(tx, id, it)
            }
            Command::UnsetIntention { source, destination } => {
                Ok(intention::remove(tx, &key(source, destination)))
            }
        }
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        self.entries.values().cloned().map(Record::Entry).for_each(&mut *out);
        self.intentions.values().cloned().map(Record::Intention).for_each(out);
    }

    fn restore(&mut self, record: Record) -> Result<(), &'static str> {
        let is_new = match record {
            Record::Entry(it) => {
                let key = it.key();
                let is_new = self.entries.insert(key.clone(), it).is_none();
                self.index_policy(&key.1);
                is_new
            }
            Record::Intention(it) => {
                self.ids.insert(it.id, it.key()).is_none()
                    && self.intentions.insert(it.key(), it).is_none()
            }
        };
        if is_new { Ok(()) } else { Err("a configuration entry or an intention occurs twice") }
    }
}

/// The commands that make the rows of `current` equal to those of a backup.
pub(crate) fn restore_commands(current: &Snapshot, backup: &Snapshot) -> Vec<crate::Command> {
    let (current, saved) = (&current.mesh, &backup.mesh);
    let entries = current.entries.values().filter(|it| !saved.entries.contains_key(&it.key()));
    let entries = entries.map(|it| Command::DeleteEntry {
        kind: it.kind.clone(),
        name: it.name.clone(),
        cas: None,
    });
    let intentions = current.ids.iter().filter(|(id, key)| saved.ids.get(id) != Some(key));
    entries
        .chain(intentions.map(|(id, _)| Command::DeleteIntention(*id)))
        .chain(
            saved
                .entries
                .values()
                .map(|it| Command::SetEntry { entry: ConfigEntry::clone(it).into(), cas: None }),
        )
        .chain(
            saved
                .intentions
                .values()
                .map(|it| Command::CreateIntention(Intention::clone(it).into())),
        )
        .map(Into::into)
        .collect()
}

#[cfg(test)]
mod tests;
