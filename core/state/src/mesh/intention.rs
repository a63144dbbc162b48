//! Intentions, which allow or deny connections from one service to another.

use std::collections::BTreeMap;
use std::fmt;

use minicbor::{Decode, Encode};
use tribune_acl::{Access, Needs, Resource};
use tribune_base::id::{Index, Uuid};
use tribune_base::time::WallTime;

use super::{Key, Topic, WILDCARD, key};
use crate::outcome::{Outcome, Refusal, Reply};
use crate::reader::Reader;
use crate::table::Tx;

/// A rule for the connections between two services. Each name may be the [`WILDCARD`]. Outside the default
/// namespace, a name is `namespace/service`, `namespace/*` or `*/*`.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/connect/intentions`.
pub struct Intention {
    #[n(0)]
    pub id: Uuid,
    #[n(1)]
    pub source: String,
    #[n(2)]
    pub destination: String,
    #[n(3)]
    pub allows: bool,
    #[n(4)]
    pub description: String,
    #[n(5)]
    pub meta: BTreeMap<String, String>,
    /// Zero in a command, unless it restores a backup.
    #[n(6)]
    pub created_at: WallTime,
    /// Ignored in a command, like the following fields.
    #[n(7)]
    pub updated_at: WallTime,
    #[n(8)]
    pub create: Index,
    #[n(9)]
    pub modify: Index,
}

impl Intention {
    /// Of the intentions that match a connection, the one with the greatest precedence decides.
    pub fn precedence(&self) -> u64 {
        let wildcards = |name: &str| name.matches(WILDCARD).take(2).count() as u64;
        9 - 3 * wildcards(&self.destination) - wildcards(&self.source)
    }

    pub(crate) fn key(&self) -> Key {
        key(&self.source, &self.destination)
    }

    fn content(&self) -> impl PartialEq {
        (&self.source, &self.destination, self.allows, &self.description, &self.meta)
    }
}

impl fmt::Display for Intention {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, source, destination, .. } = self;
        let action = if self.allows { "ALLOW" } else { "DENY" };
        let [source, destination] = [source, destination].map(|it| split_name(it).join("/"));
        write!(f, "{action} {source} => {destination} ")?;
        write!(f, "(ID: {id}, Precedence: {})", self.precedence())
    }
}

/// The namespace and the service in a name.
pub fn split_name(name: &str) -> [&str; 2] {
    name.split_once('/').unwrap_or(("default", name)).into()
}

/// The names that match a service, the most exact one first.
fn patterns(name: &str) -> [String; 3] {
    let namespace = name.find('/').map_or("", |at| &name[..=at]);
    [name.to_owned(), format!("{namespace}*"), "*/*".to_owned()]
}

pub(super) fn needs(destination: &str, needs: &mut Needs<'_>) {
    if destination.contains(WILDCARD) {
        needs.all_below(Resource::Intention, b"", Access::Write);
    } else {
        needs.write(Resource::Intention, destination);
    }
}

/// Adds or replaces the intention with this id.
pub(super) fn put(tx: &mut Tx<'_>, id: Uuid, new: &Intention) -> Outcome {
    let (table, at) = (&mut tx.state.mesh, tx.effects.at);
    match table.intentions.get(&new.key()) {
        Some(other) if other.id != id => {
            return Err(Refusal::new(format!("duplicate intention found: {other}")));
        }
        Some(old) if old.content() == new.content() => return Ok(Reply::Done),
        _ => {}
    }
    let old = table.ids.insert(id, new.key()).and_then(|it| table.intentions.remove(&it));
    let created_at = if new.created_at == WallTime(0) { tx.stamp } else { new.created_at };
    let (create, created_at) = old.map_or((at, created_at), |it| (it.create, it.created_at));
    let row = Intention { id, created_at, updated_at: tx.stamp, create, modify: at, ..new.clone() };
    table.intentions.insert(row.key(), row.into());
    tx.effects.touch(Topic);
    Ok(Reply::Done)
}

pub(super) fn remove(tx: &mut Tx<'_>, key: &Key) -> Reply {
    if let Some(old) = tx.state.mesh.intentions.remove(key) {
        tx.state.mesh.ids.remove(&old.id);
        tx.effects.touch(Topic);
    }
    Reply::Done
}

/// Intentions. Their topic is [`Topic`]. An intention is visible if those of one of its services are.
impl<'a> Reader<'a> {
    /// All intentions, by source and destination.
    pub fn intentions(self) -> impl Iterator<Item = &'a Intention> {
        self.state
            .mesh
            .intentions
            .values()
            .map(|it| &**it)
            .filter(move |it| self.sees_intention(it))
    }

    /// The intentions whose destination the caller may see, by source and destination.
    pub fn intentions_of_visible_destinations(self) -> impl Iterator<Item = &'a Intention> {
        self.state
            .all()
            .intentions()
            .filter(move |it| self.sees(Resource::Intention, &it.destination))
    }

    /// The intention with this id.
    pub fn intention(self, id: Uuid) -> Option<&'a Intention> {
        let (source, destination) = self.state.mesh.ids.get(&id)?;
        self.intention_between(source, destination)
    }

    /// The intention with exactly these names.
    pub fn intention_between(self, source: &str, destination: &str) -> Option<&'a Intention> {
        let found = self.state.mesh.intentions.get(&key(source, destination))?;
        self.sees_intention(found).then_some(found)
    }

    /// All intentions that apply to a service as their source or their destination, also by a wildcard. `None`:
    /// the caller may not read those of the service.
    pub fn intentions_of(self, service: &str, is_source: bool) -> Option<Vec<&'a Intention>> {
        let patterns = patterns(service);
        let applies = |it: &&Intention| {
            let name = if is_source { &it.source } else { &it.destination };
            patterns.iter().any(|it| it.eq_ignore_ascii_case(name))
        };
        self.sees(Resource::Intention, service)
            .then(|| self.state.all().intentions().filter(applies).collect())
    }

    /// Whether the intentions allow a connection. Hidden ones count too. `None`: the caller may not see the
    /// destination.
    pub fn allows_connection(self, source: &str, destination: &str, default: bool) -> Option<bool> {
        let found = patterns(destination).iter().find_map(|to| {
            patterns(source).iter().find_map(|from| self.state.all().intention_between(from, to))
        });
        self.sees(Resource::Service, destination).then(|| found.map_or(default, |it| it.allows))
    }

    fn sees_intention(self, it: &Intention) -> bool {
        self.sees(Resource::Intention, &it.destination)
            || self.sees(Resource::Intention, &it.source)
    }
}
