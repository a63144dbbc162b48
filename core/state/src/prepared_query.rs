//! Prepared queries: stored queries for a service, which clients execute by name.
//!
//! A query without a template matches its own name. A query with a template matches all names that
//! start with its own name. An exact match wins, then the longest name. Names that differ in case only
//! are equal.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_acl::{Needs, Permissions, Resource, Sealed};
use tribune_base::cbor;
use tribune_base::id::{Index, SessionId, Uuid};
use tribune_base::secret::Secret;
use tribune_base::tree::Tree;

use crate::acl::StoredSecret;
use crate::catalog::{Name, fold};
use crate::format::fields::TARGETS;
use crate::outcome::{Outcome, Refusal, Reply};
use crate::reader::Reader;
use crate::session;
use crate::shared::Shared;
use crate::size::Rows;
use crate::table::{self, Effects, Snapshot, Tx};
use crate::watch::shared_len;

/// A stored query for a service.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/query`.
pub struct PreparedQuery {
    #[n(0)]
    pub id: Uuid,
    /// Empty for a query that is executed by its id only, and for the template that matches all names.
    #[n(1)]
    pub name: String,
    /// The query ends with this session.
    #[n(2)]
    pub session: Option<SessionId>,
    /// The token that the query runs with, if it was written while access control was off.
    #[n(3)]
    pub token: String,
    /// The token that the query runs with otherwise.
    #[n(9)]
    pub stored_token: Option<StoredSecret>,
    #[n(4)]
    pub template: Template,
    #[n(5)]
    pub service: ServiceQuery,
    /// As the client wrote it. Empty: that of the agent's configuration.
    #[n(6)]
    pub dns_ttl: String,
    /// Ignored in a command.
    #[n(7)]
    pub create: Index,
    /// Ignored in a command.
    #[n(8)]
    pub modify: Index,
}

/// How a query matches names that start with its own.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API.
pub struct Template {
    /// `name_prefix_match`. Empty: the query matches its own name only.
    #[n(0)]
    pub kind: String,
    #[n(1)]
    pub regexp: String,
    #[n(2)]
    pub remove_empty_tags: bool,
}

/// Selects instances of a service, in this datacenter or in others.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // The fields are those of the API.
pub struct ServiceQuery {
    #[n(0)]
    pub service: String,
    #[n(1)]
    pub failover: Failover,
    #[n(2)]
    pub only_passing: bool,
    /// `None` here and below: the client has sent no list. The API also returns none then.
    #[n(3)]
    pub ignore_check_ids: Option<Vec<String>>,
    #[n(4)]
    pub near: String,
    /// Instances must not have tags that start with `!` here.
    #[n(5)]
    pub tags: Option<Vec<String>>,
    #[n(6)]
    pub node_meta: Option<BTreeMap<String, String>>,
    #[n(7)]
    pub service_meta: Option<BTreeMap<String, String>>,
    #[n(8)]
    pub connect: bool,
}

/// The datacenters to query if this one has no matching instance.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[allow(missing_docs)] // The fields are those of the API.
pub struct Failover {
    /// The number of datacenters to query first, the nearest ones.
    #[n(0)]
    pub nearest_n: u64,
    /// The datacenters to query after those. See also [`targets`](Self::targets).
    #[n(1)]
    pub datacenters: Option<Vec<String>>,
}

impl Failover {
    /// Fails over to the datacenters in the field `Targets` of the API.
    pub fn to_targets(datacenters: Vec<String>) -> Self {
        Self { nearest_n: 0, datacenters: Some([vec![TARGETS.to_owned()], datacenters].concat()) }
    }

    /// The datacenters, if the client has listed them as `Targets`.
    pub fn targets(&self) -> Option<&[String]> {
        let (first, rest) = self.datacenters.as_ref()?.split_first()?;
        (first == TARGETS).then_some(rest)
    }
}

/// A change of the prepared queries.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// Adds a query. The server that takes the request chooses the id.
    #[n(1)]
    Create(#[n(0)] Box<PreparedQuery>),
    /// Replaces the query with the same id.
    #[n(2)]
    Update(#[n(0)] Box<PreparedQuery>),
    /// Removes a query.
    #[n(3)]
    Delete(#[n(0)] Uuid),
}

/// No table reacts to prepared queries.
#[derive(Clone, Debug)]
pub enum Change {}

/// All prepared queries.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Topic;

/// A row.
#[derive(Clone, Decode, Encode)]
#[cbor(transparent)]
pub(crate) struct Record(#[cbor(n(0), with = "cbor::shared")] pub(crate) Arc<PreparedQuery>);

impl PreparedQuery {
    /// Whether the query matches more names than its own.
    pub const fn is_template(&self) -> bool {
        !self.template.kind.is_empty()
    }

    /// Whether all fields but the indexes are equal.
    pub fn same(&self, other: &Self) -> bool {
        self.id == other.id
            && self.name == other.name
            && self.session == other.session
            && self.token == other.token
            && self.stored_token == other.stored_token
            && self.template == other.template
            && self.service == other.service
            && self.dns_ttl == other.dns_ttl
    }

    /// Whether the query can be executed by name.
    const fn is_named(&self) -> bool {
        !self.name.is_empty() || self.is_template()
    }
}

/// All prepared queries.
pub(crate) type Table = Shared<Contents>;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Contents {
    rows: Rows<Uuid, PreparedQuery>,
    /// Invariant: the names of exactly those in `rows` that have one, in lower case.
    names: Tree<Name, Uuid>,
    /// Invariant: exactly those in `rows` that end with a session.
    of_sessions: Tree<(SessionId, Uuid), ()>,
}

impl Table {
    pub(crate) fn size(&self) -> usize {
        self.rows.size()
    }
}

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    fn needs(state: &Snapshot, command: &Command, needs: &mut Needs<'_>) {
        let (id, new) = match command {
            Command::Create(query) | Command::Update(query) => (query.id, Some(&**query)),
            Command::Delete(id) => (*id, None),
        };
        let old = state.prepared_query.rows.get(&id).map(|it| &**it);
        if old.or(new).is_none() {
            needs.write_any(Resource::Query);
        }
        // Otherwise a client without any permission could fill the state.
        if let Some(query) = new.filter(|it| !it.is_named()) {
            needs.read(Resource::Service, &query.service.service);
        }
        // A query without a name is protected by its secret id.
        for query in old.into_iter().chain(new) {
            if !query.name.is_empty() || query.is_template() {
                needs.write(Resource::Query, &query.name);
            }
        }
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        let (table, effects) = (&mut tx.state.prepared_query, &mut tx.effects);
        if let Command::Create(query) | Command::Update(query) = command
            && let Some(session) = query.session
        {
            tx.state.session.require(session)?;
        }
        match command {
            Command::Create(query) => table.set(query, effects)?,
            Command::Update(query) if table.rows.contains_key(&query.id) => {
                table.set(query, effects)?;
            }
            Command::Update(query) => return Err(unknown(query.id)),
            Command::Delete(id) => {
                let query = table.rows.remove(id).ok_or_else(|| unknown(*id))?;
                table.unindex(&query);
                effects.touch(Topic);
            }
        }
        Ok(Reply::Done)
    }

    fn follow(tx: &mut Tx<'_>, change: &table::Change) {
        let table::Change::Session(session::Change::Ended(session)) = change else { return };
        let table = &mut tx.state.prepared_query;
        let bound = table.of_sessions.range((*session, Uuid(0))..).map(|(it, ())| *it);
        let bound: Vec<_> = bound.take_while(|it| it.0 == *session).collect();
        for (_, id) in bound {
            if let Some(query) = table.rows.remove(&id) {
                table.unindex(&query);
                tx.effects.touch(Topic);
            }
        }
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        self.rows.values().for_each(|it| out(Record(Arc::clone(it))));
    }

    fn restore(&mut self, Record(query): Record) -> Result<(), &'static str> {
        if self.put(query) { Ok(()) } else { Err("two prepared queries have the same id") }
    }

    fn check(state: &Snapshot) -> Result<(), &'static str> {
        let table = &state.prepared_query;
        for (id, query) in table.rows.iter() {
            if *id != query.id {
                return Err("a prepared query has another key than its id");
            }
            if query.create == Index(0) || query.modify < query.create || state.index < query.modify
            {
                return Err("the indexes of a prepared query are wrong");
            }
            if query.is_named() && table.names.get(&fold(&query.name)) != Some(id) {
                return Err("a prepared query is not in the index of names");
            }
            if query.session.is_some_and(|it| !state.session.contains(&it)) {
                return Err("a prepared query belongs to a session that does not exist");
            }
        }
        if table.names.len() != table.rows.values().filter(|it| it.is_named()).count() {
            return Err("the index of names contains an unknown prepared query");
        }
        Ok(())
    }
}

/// Prepared queries. Their topic is [`Topic`].
impl<'a> Reader<'a> {
    /// The rows that a prepared query may find: those that its token may see, if it has one.
    #[must_use]
    pub fn for_query(self, query: &PreparedQuery) -> Self {
        let plain = || (!query.token.is_empty()).then(|| Secret(&query.token).digest());
        match query.stored_token.as_ref().map(|it| it.digest).or_else(plain) {
            Some(digest) if self.state.acl_status().settings.is_enforced => {
                let found = self.state.token(&digest).map(|it| it.1);
                self.with(found.unwrap_or_else(|| Permissions::none()))
            }
            _ => self,
        }
    }

    /// All prepared queries, by id.
    pub fn prepared_queries(self) -> (Index, impl DoubleEndedIterator<Item = &'a PreparedQuery>) {
        let rows = self.state.prepared_query.rows.values().map(|it| &**it);
        let rows = rows.filter(move |it| match it.is_named() {
            true => self.sees(Resource::Query, &it.name),
            false => self.sees_secrets(),
        });
        (self.state.index_of(&Topic.into()), rows)
    }

    /// One prepared query. If it has no name, its id is sufficient to see it.
    pub fn prepared_query(self, id: Uuid) -> (Index, Option<&'a PreparedQuery>) {
        let query = self.state.prepared_query.get(id);
        let query = query.filter(|it| !it.is_named() || self.sees(Resource::Query, &it.name));
        (self.state.index_of(&Topic.into()), query)
    }

    /// The prepared query that matches `text`: by its id, or else by its name or template. Its
    /// execution needs no permission, because the instances are filtered.
    pub fn resolve_query(self, text: &str) -> Option<&'a PreparedQuery> {
        let table = &self.state.prepared_query;
        let by_id = text.parse().ok().and_then(|it| table.get(it));
        by_id.or_else(|| table.by_name(&fold(text)))
    }
}

impl Table {
    /// Replaces the sealed token of a query, unless the query has changed.
    pub(crate) fn reseal(&mut self, id: Uuid, old: &Sealed, new: &Sealed) {
        let Some(mut query) = self.rows.get(&id).cloned() else { return };
        let token = Arc::make_mut(&mut query).stored_token.as_mut();
        if let Some(token) = token.filter(|it| it.sealed.as_ref() == Some(old)) {
            token.sealed = Some(new.clone());
            self.rows.insert(id, query);
        }
    }

    fn set(&mut self, query: &PreparedQuery, effects: &mut Effects) -> Result<(), Refusal> {
        if let Some(refusal) = self.refusal(query) {
            return Err(refusal);
        }
        let before = self.rows.get(&query.id).cloned();
        if before.as_ref().is_some_and(|it| it.same(query)) {
            return Ok(());
        }
        let create = before.as_ref().map_or(effects.at, |it| it.create);
        if let Some(before) = before {
            self.unindex(&before);
        }
        self.put(Arc::new(PreparedQuery { create, modify: effects.at, ..query.clone() }));
        effects.touch(Topic);
        Ok(())
    }

    /// The refusal, if the name of `query` conflicts with another query.
    fn refusal(&self, query: &PreparedQuery) -> Option<Refusal> {
        let owner = query.is_named().then(|| self.names.get(&fold(&query.name))).flatten();
        if owner.is_some_and(|it| *it != query.id) {
            return Some(match query.name.as_str() {
                "" => Refusal::new("a query template with an empty name already exists"),
                name => Refusal::new(format!("name '{name}' aliases an existing query name")),
            });
        }
        let id = query.name.parse::<Uuid>();
        if id.is_ok_and(|it| self.rows.contains_key(&it)) {
            let name = &query.name;
            return Some(Refusal::new(format!("name '{name}' aliases an existing query ID")));
        }
        None
    }

    /// Returns whether the id is new.
    fn put(&mut self, query: Arc<PreparedQuery>) -> bool {
        if query.is_named() {
            self.names.insert(fold(&query.name), query.id);
        }
        if let Some(session) = query.session {
            self.of_sessions.insert((session, query.id), ());
        }
        self.rows.insert(query.id, query).is_none()
    }

    fn unindex(&mut self, query: &PreparedQuery) {
        if query.is_named() {
            self.names.remove(&fold(&query.name));
        }
        if let Some(session) = query.session {
            self.of_sessions.remove(&(session, query.id));
        }
    }

    fn get(&self, id: Uuid) -> Option<&PreparedQuery> {
        self.rows.get(&id).map(|it| &**it)
    }

    /// The query with this name, or else the template whose name is the longest prefix of it.
    fn by_name(&self, name: &str) -> Option<&PreparedQuery> {
        let mut len = name.len();
        loop {
            // See `shared_len`.
            let up_to = (Bound::Unbounded, Bound::Included(&name[..len]));
            let (greatest, id) = self.names.range::<_, str>(up_to).next_back()?;
            let shared = shared_len(greatest.as_bytes(), name.as_bytes());
            let found = self.get(*id).filter(|_| shared == greatest.len());
            if let Some(query) = found.filter(|it| it.is_template() || shared == name.len()) {
                return Some(query);
            }
            len = match found {
                Some(_) => shared.checked_sub(1)?,
                None => shared,
            };
            len = name.floor_char_boundary(len);
        }
    }
}

fn unknown(id: Uuid) -> Refusal {
    Refusal::new(format!("Cannot modify non-existent prepared query: '{id}'"))
}

#[cfg(test)]
mod tests;
