//! Excerpts: the rows of one service, node, key or prefix, which a client agent keeps.
//!
//! ```text
//!   the state of a server ──Update::whole, Update::since──> Update ──Excerpt::apply──> Excerpt
//! ```
//!
//! An excerpt is a [`Snapshot`] that lacks all other rows. A query about its subject gets the same answer and the
//! same index from it as from the whole state. An update has the current rows and not the steps to them, so it also
//! suits an excerpt that has some of its changes already.

#![allow(single_use_lifetimes, reason = "derived code has them")]

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_acl::{Access, Needs, Resource};
use tribune_base::bug;
use tribune_base::cbor::{self, Malformed};
use tribune_base::id::Index;

use crate::catalog::{self, HealthInstance, Name, Node, OwnedInstance, Position, fold};
use crate::mesh::LookupPolicy;
use crate::table::{Snapshot, Topic};
use crate::{kv, mass_failure, restore};

/// What an excerpt is about. Names are in lower case.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(flat)]
pub enum Subject {
    /// The instances of a service, their nodes, and the checks of both.
    #[n(1)]
    Service(#[cbor(n(0), with = "cbor::shared")] Name),
    /// The row of a node.
    #[n(2)]
    Node(#[cbor(n(0), with = "cbor::shared")] Name),
    /// One key.
    #[n(3)]
    Key(#[cbor(n(0), with = "cbor::bytes")] Bytes),
    /// All keys with a prefix.
    #[n(4)]
    Prefix(#[cbor(n(0), with = "cbor::bytes")] Bytes),
    /// The names of the keys with a prefix, up to the next `/`, as keys without values. Only servers that support
    /// [format 3](crate::format) know it.
    #[n(5)]
    Folder(#[cbor(n(0), with = "cbor::bytes")] Bytes),
}

/// What makes an excerpt equal to the state at an index. Clones share the rows.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(map)]
pub struct Update {
    /// The index of the state.
    #[n(1)]
    pub at: Index,
    /// Whether the update replaces all rows.
    #[n(2)]
    pub is_whole: bool,
    #[n(3)]
    restored_at: Index,
    /// The indexes of the queries for the subject: for a service those of its health, its instances and its checks.
    #[n(4)]
    indexes: [Index; 3],
    /// A sequence of [`Row`].
    #[cbor(n(5), with = "cbor::bytes")]
    rows: Bytes,
    #[n(6)]
    mass_failure: Option<mass_failure::Ongoing>,
    /// That of a service. `None`: the default.
    #[n(7)]
    policy: Option<LookupPolicy>,
}

/// A row of an update, or its absence. `I` is the type of an instance.
#[derive(Decode, Encode)]
#[cbor(flat)]
enum Row<I> {
    #[n(1)]
    Instance(#[n(0)] I),
    /// By node and id.
    #[n(2)]
    NoInstance(#[n(0)] String, #[n(1)] String),
    #[n(3)]
    Node(#[n(0)] Node),
    #[n(4)]
    Key(#[n(0)] kv::Entry),
    #[n(5)]
    NoKey(#[cbor(n(0), with = "cbor::bytes")] Bytes),
}

type Rows<'a> = Box<dyn Iterator<Item = Row<HealthInstance<'a>>> + 'a>;

/// The rows of one subject. Cloning takes constant time.
#[derive(Clone, Debug)]
pub struct Excerpt {
    subject: Subject,
    state: Snapshot,
}

impl Subject {
    /// The subject that has all rows of a topic, if there is one.
    pub fn of(topic: Topic) -> Option<Self> {
        use catalog::Topic::{Health, Service, ServiceChecks};
        if let Topic::Catalog(Health(name) | Service(name) | ServiceChecks(name)) = topic {
            Some(Self::Service(name))
        } else if let Topic::Kv(kv::Topic::Key(key)) = topic {
            Some(Self::Key(key))
        } else if let Topic::Kv(kv::Topic::Prefix(prefix)) = topic {
            Some(Self::Prefix(prefix))
        } else {
            None
        }
    }

    /// The topic that each change of the subject touches.
    pub fn topic(&self) -> Topic {
        match self {
            Self::Service(name) => catalog::Topic::health(name).into(),
            Self::Node(name) => catalog::Topic::node_services(name).into(),
            Self::Key(key) => kv::Topic::Key(key.clone()).into(),
            Self::Prefix(prefix) | Self::Folder(prefix) => kv::Topic::Prefix(prefix.clone()).into(),
        }
    }

    /// The name of the service or node, or the key or prefix.
    pub fn name(&self) -> &[u8] {
        match self {
            Self::Service(name) | Self::Node(name) => name.as_bytes(),
            Self::Key(key) | Self::Prefix(key) | Self::Folder(key) => key,
        }
    }

    /// Lists the permissions to read all rows that the subject can have.
    pub fn needs(&self, needs: &mut Needs<'_>) {
        match self {
            Self::Service(name) => {
                needs.read(Resource::Service, &**name);
                needs.all_below(Resource::Node, b"", Access::Read);
            }
            Self::Node(name) => needs.read(Resource::Node, &**name),
            Self::Key(key) => needs.read(Resource::Key, key),
            Self::Prefix(prefix) if bug!(V05) => needs.read(Resource::Key, prefix),
            Self::Prefix(prefix) | Self::Folder(prefix) => {
                needs.all_below(Resource::Key, prefix, Access::Read);
            }
        }
    }

    /// An index after which the subject has not changed in `state`.
    pub fn version(&self, state: &Snapshot) -> Index {
        state.index_of(&self.topic()).max(state.restored_at())
    }
}

impl Update {
    /// All rows of a subject. `None`: they take more than `len_max` bytes.
    pub fn whole(state: &Snapshot, subject: &Subject, len_max: usize) -> Option<Self> {
        let all = state.all();
        let rows: Rows<'_> = match subject {
            Subject::Service(name) => {
                Box::new(all.health_from(name, Position::default()).map(Row::Instance))
            }
            Subject::Node(name) => Box::new(all.node(name).1.cloned().map(Row::Node).into_iter()),
            Subject::Key(key) => Box::new(all.kv_get(key).1.cloned().map(Row::Key).into_iter()),
            Subject::Folder(prefix) => {
                Box::new(all.kv_names(prefix, b"/", b"").map(kv::Entry::absent).map(Row::Key))
            }
            Subject::Prefix(prefix) => {
                let rows = || all.kv_from(prefix, prefix).map(|it| it.1);
                // Finding that out by encoding would take three times `len_max` bytes.
                rows().try_fold(len_max, |rest, it| {
                    rest.checked_sub(it.key().len() + it.value().len())
                })?;
                Box::new(rows().cloned().map(Row::Key))
            }
        };
        Self::new(state, subject, rows, len_max)
    }

    /// The rows that have changed after an index, or all rows if the changes are too many or no longer known.
    /// `None`: they take more than `len_max` bytes.
    pub fn since(
        state: &Snapshot,
        subject: &Subject,
        after: Index,
        len_max: usize,
    ) -> Option<Self> {
        let is_recent = state.restored_at() <= after && state.index.0 <= after.0 + ENTRIES_MAX;
        let rows = match subject {
            _ if !is_recent => None,
            Subject::Service(name) => changed_instances(state, name, after),
            Subject::Prefix(prefix) => changed_rows(state, prefix, after),
            Subject::Folder(prefix) => changed_names(state, prefix, after),
            Subject::Node(_) | Subject::Key(_) => None,
        };
        let changes = rows.and_then(|it| Self::new(state, subject, it, len_max));
        let changes = changes.map(|it| Self { is_whole: false, ..it });
        changes.or_else(|| Self::whole(state, subject, len_max))
    }

    fn new(state: &Snapshot, subject: &Subject, rows: Rows<'_>, len_max: usize) -> Option<Self> {
        let mut bytes = Vec::new();
        for row in rows {
            cbor::encode_to(&mut bytes, &row);
            if len_max < bytes.len() {
                return None;
            }
        }
        let mut indexes = [state.index_of(&subject.topic()); 3];
        let (mut mass_failure, mut policy) = (None, None);
        if let Subject::Service(name) = subject {
            indexes[1] = state.index_of(&catalog::Topic::service(name).into());
            indexes[2] = state.index_of(&catalog::Topic::service_checks(name).into());
            mass_failure = state.mass_failure.ongoing(&fold(name));
            policy = state.mesh.policy(name);
        }
        let (at, restored_at) = (state.index, state.restored_at());
        Some(Self {
            at,
            is_whole: true,
            restored_at,
            indexes,
            rows: bytes.into(),
            mass_failure,
            policy,
        })
    }

    /// The index that a query for the subject has after the update.
    pub fn version(&self) -> Index {
        self.indexes[0].max(self.restored_at)
    }

    /// The length of the encoded rows, in bytes.
    pub const fn rows_len(&self) -> usize {
        self.rows.len()
    }
}

/// `None`: the log of changes does not reach back to `after`.
fn changed_instances<'a>(state: &'a Snapshot, service: &'a str, after: Index) -> Option<Rows<'a>> {
    let (log, all) = (state.catalog_changes(), state.all());
    if !log.covers(after) && !bug!(V02) {
        return None;
    }
    let changes = log.back_to(after);
    let changes = changes.flat_map(|it| it.health(all, |it| it.name.eq_ignore_ascii_case(service)));
    let positions: BTreeSet<Position> = changes
        .flat_map(|it| it.into_iter().flatten())
        .map(|it| (fold(&it.node.name), it.service.id.as_str().into()))
        .collect();
    Some(Box::new(positions.into_iter().filter_map(move |it| instance_row(state, service, &it))))
}

fn instance_row<'a>(
    state: &'a Snapshot,
    service: &str,
    at: &Position,
) -> Option<Row<HealthInstance<'a>>> {
    let absent = || (!bug!(V01)).then(|| Row::NoInstance(at.0.to_string(), at.1.to_string()));
    state.catalog.instance_of(service, at).map(Row::Instance).or_else(absent)
}

/// `None`: the log of changes does not reach back to `after`, or is too long to be read.
fn changed_keys<'a>(
    state: &'a Snapshot,
    prefix: &[u8],
    after: Index,
) -> Option<BTreeSet<&'a [u8]>> {
    let log = state.kv_changes();
    let mut changes = log.back_to(after).map(|it| it.key());
    let keys = changes.by_ref().take(CHANGES_MAX).filter(|it| it.starts_with(prefix));
    let keys: BTreeSet<_> = keys.collect();
    (changes.next().is_none() && (log.covers(after) || bug!(V02))).then_some(keys)
}

fn changed_names<'a>(state: &'a Snapshot, prefix: &'a [u8], after: Index) -> Option<Rows<'a>> {
    let keys = changed_keys(state, prefix, after)?.into_iter();
    let names: BTreeSet<_> = keys.map(|it| kv::names::cut(it, prefix.len(), b"/")).collect();
    let row = |name| match state.all().kv_names(prefix, b"/", name).next() == Some(name) {
        true => Row::Key(kv::Entry::absent(name)),
        false => Row::NoKey(Bytes::copy_from_slice(name)),
    };
    Some(Box::new(names.into_iter().map(row)))
}

fn changed_rows<'a>(state: &'a Snapshot, prefix: &[u8], after: Index) -> Option<Rows<'a>> {
    let keys = changed_keys(state, prefix, after)?;
    let row = |key| match state.all().kv_get(key).1 {
        Some(entry) => Row::Key(entry.clone()),
        None => Row::NoKey(Bytes::copy_from_slice(key)),
    };
    Some(Box::new(keys.into_iter().map(row)))
}

impl Excerpt {
    /// An excerpt before its first update.
    pub fn new(subject: Subject) -> Self {
        Self { subject, state: Snapshot::default() }
    }

    /// The same excerpt with the row of a node.
    #[must_use]
    pub fn with_node(mut self, node: Node) -> Self {
        self.state.catalog.copy_node(node);
        self
    }

    /// The rows. The index of this state is that of the last update.
    pub const fn state(&self) -> &Snapshot {
        &self.state
    }

    /// What the excerpt is about.
    pub const fn subject(&self) -> &Subject {
        &self.subject
    }

    /// Whether the subject has no rows.
    pub fn is_empty(&self) -> bool {
        self.state.node_count() + self.state.key_count() == 0
    }

    /// An update that makes another excerpt equal to this one. It is no longer than the rows are in memory.
    pub fn to_update(&self) -> Update {
        let (state, subject) = (&self.state, &self.subject);
        let Subject::Service(name) = subject else {
            return Update::whole(state, subject, usize::MAX).expect("it has no limit");
        };
        // Each instance replaces the row and the checks of its node, so only the last one of a node needs them.
        let mut instances = state.all().health_from(name, Position::default()).peekable();
        let mut rows = Vec::new();
        while let Some(instance) = instances.next() {
            let bare_node = Node { name: instance.node.name.clone(), ..Node::default() };
            let mut instance: HealthInstance<'_> = instance;
            if instances.peek().is_some_and(|it| it.node.name == bare_node.name) {
                instance.checks.retain(|it| !it.is_of_node());
                instance.node = &bare_node;
            }
            cbor::encode_to(&mut rows, &Row::Instance(instance));
        }
        let empty = Update::new(state, subject, Box::new(std::iter::empty()), 0);
        Update { rows: rows.into(), ..empty.expect("it has no rows") }
    }

    /// Applies an update. Unless it is whole, the excerpt must have all changes from before it.
    ///
    /// # Errors
    ///
    /// The update is damaged, or of a later release. Discard the excerpt.
    pub fn apply(&mut self, update: &Update) -> Result<(), Malformed> {
        if update.is_whole {
            self.state = Snapshot::default();
        }
        let (state, mut rest) = (&mut self.state, &update.rows[..]);
        while !rest.is_empty() {
            let row: Row<OwnedInstance>;
            (row, rest) = cbor::decode_first(rest)?;
            match row {
                Row::Instance(instance) => state.catalog.copy_instance(instance),
                Row::NoInstance(node, id) => state.catalog.drop_instance(&(fold(&node), id.into())),
                Row::Node(node) => state.catalog.copy_node(node),
                Row::Key(entry) => state.kv.copy(entry.key(), Some(&entry)),
                Row::NoKey(key) => state.kv.copy(&key, None),
            }
        }
        state.index = update.at;
        state.restore = restore::Table::restored_at(update.restored_at);
        state.kv.copy_index(update.indexes[0]);
        if let Subject::Service(name) = &self.subject {
            state.catalog.copy_indexes(name, update.indexes);
            state.mass_failure =
                mass_failure::Table::of(Arc::clone(name), update.mass_failure.as_ref());
            state.mesh.copy_policy(name, update.policy);
        }
        Ok(())
    }

    /// Makes the check for the agent of a node critical, as the leader does when the agent has failed. Returns
    /// whether that is a change.
    pub fn fail_agent(&mut self, node: &str, output: &str) -> bool {
        self.state.catalog.fail_agent(node, output)
    }

    /// Replaces or removes the instance with this id on a node.
    pub fn replace_instance(&mut self, node: &str, id: &str, instance: Option<OwnedInstance>) {
        match instance {
            Some(instance) => self.state.catalog.copy_instance(instance),
            None => self.state.catalog.drop_instance(&(fold(node), id.into())),
        }
    }

    /// Gives all queries about a service at least this index.
    pub fn raise_index(&mut self, index: Index) {
        self.state.restore = restore::Table::restored_at(index.max(self.state.restored_at()));
    }
}

/// After more log entries than this, reading their changes would take longer than most subjects.
const ENTRIES_MAX: u64 = 10_000;

/// The same for changes of keys, of which one entry can have any number.
const CHANGES_MAX: usize = 20_000;

#[cfg(test)]
mod tests;
