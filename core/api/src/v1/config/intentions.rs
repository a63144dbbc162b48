//! The entries of the kind `service-intentions`: a view of the intentions with one destination.
//!
//! The intentions are the truth. A stored entry only adds its `Meta`, its indexes and the order of its sources. The
//! leader [expands](expand) each write of an entry into commands that servers of all releases know.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tribune_base::cbor;
use tribune_base::id::{Index, Uuid};
use tribune_base::secret::Digest;
use tribune_local::definition::UnknownFields;
use tribune_state::catalog::{Name, fold};
use tribune_state::mesh::{Command, ConfigEntry, Intention, SERVICE_INTENTIONS};
use tribune_state::{self as state, Entry, Reader, Snapshot};

use super::{document, kind};
use crate::sort;
use crate::v1::connect::{action, allows, invalid, validated};
use crate::wire::error::Error;

/// The entries of all destinations, by name.
pub(super) fn all(rows: Reader<'_>) -> impl Iterator<Item = ConfigEntry> {
    let mut groups = BTreeMap::<Name, Vec<_>>::new();
    for it in rows.intentions_of_visible_destinations() {
        groups.entry(fold(&it.destination)).or_default().push(it);
    }
    groups.into_values().filter_map(move |it| view(rows, it))
}

/// The entry of one destination.
pub(super) fn one(rows: Reader<'_>, name: &str) -> Option<ConfigEntry> {
    view(rows, intentions_to(rows, name).collect())
}

fn intentions_to<'a>(rows: Reader<'a>, name: &str) -> impl Iterator<Item = &'a Intention> {
    let all = rows.intentions_of_visible_destinations();
    all.filter(move |it| it.destination.eq_ignore_ascii_case(name))
}

/// The entry for these intentions of one destination. `None`: there are none.
fn view(rows: Reader<'_>, mut intentions: Vec<&Intention>) -> Option<ConfigEntry> {
    let name = intentions.first()?.destination.clone();
    let stored = rows.config_entry(SERVICE_INTENTIONS, &name);
    let written = stored.map(document).unwrap_or_default();
    let order: BTreeMap<_, _> =
        sources(&written).map(|it| fold(text(it, "Name"))).zip(0..).collect();
    sort::by_key(&mut intentions, |it| {
        (Reverse(it.precedence()), order.get(&fold(&it.source)).copied().unwrap_or(u32::MAX))
    });
    let source = |it: &&Intention| {
        json!({
            "Name": it.source, "Action": action(it), "Precedence": it.precedence(), "Type": "consul",
            "Description": it.description, "LegacyMeta": it.meta,
        })
    };
    let sources: Value = intentions.iter().map(source).collect();
    let entry = json!({ "Kind": SERVICE_INTENTIONS, "Name": name, "Sources": sources, "Meta": written["Meta"] });
    let indexes = intentions.iter().map(|it| (it.create, it.modify));
    let indexes = indexes.chain(stored.map(|it| (it.create, it.modify)));
    let (create, modify) = indexes.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))?;
    let json = kind::INTENTIONS.read(&entry, "", UnknownFields::Refused).ok()?.to_string();
    Some(ConfigEntry {
        kind: SERVICE_INTENTIONS.to_owned(),
        name,
        json,
        create,
        modify,
        ..ConfigEntry::default()
    })
}

/// The intentions that an entry describes.
pub(super) fn read(entry: &Value) -> Result<Vec<Intention>, Error> {
    if entry.get("JWT").is_some() {
        return Err(Error::Unsupported("intentions with JWT are"));
    }
    if sources(entry).next().is_none() {
        return Err(invalid("At least one source is required".to_owned()));
    }
    let mut names = BTreeSet::new();
    let intention = |it: &Value| {
        let source = text(it, "Name").to_owned();
        if it.get("Permissions").is_some() {
            return Err(Error::Unsupported("intentions with Permissions are"));
        } else if it.get("Peer").is_some() || it.get("SamenessGroup").is_some() {
            return Err(Error::Unsupported("peering is"));
        } else if !["", "consul"].contains(&text(it, "Type")) {
            return Err(invalid("Type must be set to 'consul'".to_owned()));
        } else if !names.insert(fold(&source)) {
            return Err(invalid(format!("Sources defines {source:?} more than once")));
        }
        validated(Intention {
            source,
            destination: text(entry, "Name").to_owned(),
            allows: allows(text(it, "Action"))?,
            description: text(it, "Description").to_owned(),
            meta: serde_json::from_value(it["LegacyMeta"].clone()).unwrap_or_default(),
            ..Intention::default()
        })
        .map(|it| *it)
    };
    sources(entry).map(intention).collect()
}

/// Whether `entry` writes or deletes an entry of this kind, and so is incomplete until it is [expanded](expand).
pub fn needs_expansion(entry: &Entry) -> bool {
    entry.commands.first().and_then(write_of).is_some()
}

/// The log entry that keeps intentions and their stored entry in step. `None`: `entry` does that as it is.
///
/// `state` must have the effects of all earlier commands for the mesh.
pub fn expand(state: &Snapshot, entry: &Entry) -> Option<Entry> {
    let (rows, first) = (state.all(), entry.commands.first()?);
    let commands = match write_of(first) {
        Some((name, new, cas)) => replace(rows, name, new, cas),
        None => after_removal(rows, first)?,
    };
    let commands = commands.into_iter().map(Into::into).collect();
    Some(Entry { atomic: true, commands, author: entry.author.clone(), ..*entry })
}

/// The name, the new content and the condition of a command for an entry of this kind.
fn write_of(command: &state::Command) -> Option<(&str, Option<&ConfigEntry>, Option<Index>)> {
    if let state::Command::Mesh(Command::SetEntry { entry, cas }) = command {
        (entry.kind == SERVICE_INTENTIONS).then_some((entry.name.as_str(), Some(&**entry), *cas))
    } else if let state::Command::Mesh(Command::DeleteEntry { kind, name, cas }) = command {
        (kind == SERVICE_INTENTIONS).then_some((name.as_str(), None, *cas))
    } else {
        None
    }
}

fn replace(
    rows: Reader<'_>,
    name: &str,
    new: Option<&ConfigEntry>,
    cas: Option<Index>,
) -> Vec<Command> {
    if cas.is_some_and(|it| it != one(rows, name).map_or(Index(0), |it| it.modify)) {
        // No entry has this index, so the condition does not hold.
        return vec![store(name, None, Some(Index(u64::MAX)))];
    }
    // The server that received the entry has checked it.
    let wanted = new.and_then(|it| read(&document(it)).ok()).unwrap_or_default();
    let kept: BTreeSet<_> = wanted.iter().map(|it| fold(&it.source)).collect();
    let removed = intentions_to(rows, name).filter(|it| !kept.contains(&fold(&it.source)));
    let removed = removed.map(|it| Command::DeleteIntention(it.id));
    // `SetIntention` would give all new intentions of one log entry the same id.
    let put = |it: Intention| match rows.intention_between(&it.source, name) {
        Some(_) => Command::SetIntention(it.into()),
        None => {
            let seed = cbor::encode(&(rows.snapshot().index(), name, &it.source));
            let id = Digest::of(&[&seed]).0.iter().fold(0, |id, it| id << 8 | u128::from(*it));
            Command::CreateIntention(Intention { id: Uuid::from_entropy(id), ..it }.into())
        }
    };
    removed.chain(wanted.into_iter().map(put)).chain([store(name, new.cloned(), None)]).collect()
}

/// If `command` takes an intention out of a stored entry: the command, and the update of that entry.
fn after_removal(rows: Reader<'_>, command: &state::Command) -> Option<Vec<Command>> {
    let state::Command::Mesh(command) = command else { return None };
    let removed = match command {
        Command::DeleteIntention(id) => rows.intention(*id)?,
        Command::UnsetIntention { source, destination } => {
            rows.intention_between(source, destination)?
        }
        Command::UpdateIntention(new) => rows
            .intention(new.id)
            .filter(|it| !it.destination.eq_ignore_ascii_case(&new.destination))?,
        Command::SetEntry { .. }
        | Command::DeleteEntry { .. }
        | Command::CreateIntention(_)
        | Command::SetIntention(_) => return None,
    };
    let name = &rows.config_entry(SERVICE_INTENTIONS, &removed.destination)?.name;
    let rest = intentions_to(rows, name).filter(|it| it.id != removed.id);
    Some(vec![command.clone(), store(name, view(rows, rest.collect()), None)])
}

fn store(name: &str, entry: Option<ConfigEntry>, cas: Option<Index>) -> Command {
    match entry {
        Some(entry) => Command::SetEntry { entry: entry.into(), cas },
        None => {
            Command::DeleteEntry { kind: SERVICE_INTENTIONS.to_owned(), name: name.to_owned(), cas }
        }
    }
}

fn sources(entry: &Value) -> impl Iterator<Item = &Value> {
    entry["Sources"].as_array().into_iter().flatten()
}

fn text<'a>(object: &'a Value, field: &str) -> &'a str {
    object[field].as_str().unwrap_or_default()
}
