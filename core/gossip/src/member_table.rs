//! The members that a pool knows.
//!
//! Clones of a member table share their members, and each stores only its own changes. So ten thousand
//! simulated pools with ten thousand members need the memory of one member table and of their differences. For a
//! single pool, this costs nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use tribune_base::hash::{fnv1a, fnv1a_from};
use tribune_base::id::NodeId;
use tribune_base::time::Instant;
use tribune_base::tree::Tree;

use crate::member::{Identity, Member, Record, State};

/// The position of a member. It is reused when the member is forgotten.
pub(crate) type Slot = u32;

/// The members of a pool, by slot, by name and by id.
#[derive(Clone, Debug)]
pub struct MemberTable {
    shared: Arc<Vec<Box<Chunk>>>,
    /// Changes of this clone. They replace the records in `shared`.
    own: BTreeMap<Slot, Option<Record>>,
    /// The number of slots, free ones included. A multiple of the size of a chunk.
    slots: u32,
    free: Vec<Slot>,
    names: Tree<Arc<str>, Slot>,
    ids: Tree<NodeId, Slot>,
    /// The members with the role of a server.
    servers: Vec<Slot>,
    /// The number of members that are alive or suspect.
    live: usize,
    /// A digest of the members in each bucket of names. Two members have equal digests if they know
    /// the same about the members in the bucket.
    digests: Arc<[u64; BUCKETS]>,
}

type Chunk = [Option<Record>; CHUNK];

impl Default for MemberTable {
    fn default() -> Self {
        Self {
            shared: Arc::default(),
            own: BTreeMap::new(),
            slots: 0,
            free: Vec::new(),
            names: Tree::default(),
            ids: Tree::default(),
            servers: Vec::new(),
            live: 0,
            digests: Arc::new([0; BUCKETS]),
        }
    }
}

impl FromIterator<Identity> for MemberTable {
    /// A member table in which all of these are alive.
    fn from_iter<T: IntoIterator<Item = Identity>>(identities: T) -> Self {
        let mut members = Self::default();
        for identity in identities {
            members.insert(Record::alive(Member::new(identity, 1), Instant::START));
        }
        members
    }
}

impl MemberTable {
    /// Adds a member, whose name must be new.
    pub(crate) fn insert(&mut self, record: Record) -> Slot {
        let slot = self.free.pop().unwrap_or_else(|| {
            let first = self.slots;
            self.slots += CHUNK as u32;
            self.free.extend((first + 1..self.slots).rev());
            first
        });
        let Member { name, id, .. } = &record.member;
        let before = self.names.insert(name.clone(), slot);
        assert!(before.is_none(), "{name} is already in the table");
        self.ids.insert(*id, slot);
        self.live += usize::from(record.state.is_live());
        self.toggle(bucket(name), fingerprint(&record));
        *self.place(slot) = Some(record);
        self.update_role(slot);
        slot
    }

    /// Removes a member.
    pub(crate) fn remove(&mut self, slot: Slot) -> Member {
        let record = self.place(slot).take().expect("the slot is in use");
        self.live -= usize::from(record.state.is_live());
        self.toggle(bucket(&record.member.name), fingerprint(&record));
        let member = record.member;
        self.names.remove(&member.name);
        if self.ids.get(&member.id) == Some(&slot) {
            self.ids.remove(&member.id);
        }
        self.servers.retain(|it| *it != slot);
        self.free.push(slot);
        member
    }

    /// Changes a member, but not its name.
    pub(crate) fn edit<T>(&mut self, slot: Slot, change: impl FnOnce(&mut Record) -> T) -> T {
        let record = self.place(slot).as_mut().expect("the slot is in use");
        let (id, was_live, before) =
            (record.member.id, record.state.is_live(), fingerprint(record));
        let result = change(record);
        let (new_id, is_live, after) =
            (record.member.id, record.state.is_live(), fingerprint(record));
        let bucket = bucket(&record.member.name);
        if id != new_id {
            if self.ids.get(&id) == Some(&slot) {
                self.ids.remove(&id);
            }
            self.ids.insert(new_id, slot);
        }
        self.live = self.live + usize::from(is_live) - usize::from(was_live);
        self.toggle(bucket, before ^ after);
        result
    }

    /// Call this after a change of the tags of a member.
    pub(crate) fn update_role(&mut self, slot: Slot) {
        self.servers.retain(|it| *it != slot);
        if self.get(slot).member.tags.has_server_role() {
            self.servers.push(slot);
        }
    }

    pub(crate) fn servers(&self) -> impl Iterator<Item = Slot> {
        self.servers.iter().copied()
    }

    pub(crate) const fn has_servers(&self) -> bool {
        !self.servers.is_empty()
    }

    pub(crate) fn is_server(&self, slot: Slot) -> bool {
        self.servers.contains(&slot)
    }

    /// The member in a slot that is in use.
    pub(crate) fn get(&self, slot: Slot) -> &Record {
        self.at(slot).expect("the slot is in use")
    }

    /// The member in a slot, if there is one.
    pub(crate) fn at(&self, slot: Slot) -> Option<&Record> {
        if let Some(own) = self.own.get(&slot) {
            return own.as_ref();
        }
        self.shared.get(slot as usize / CHUNK)?[slot as usize % CHUNK].as_ref()
    }

    /// The slot of the member of this name.
    pub(crate) fn find(&self, name: &str) -> Option<Slot> {
        self.names.get(name).copied()
    }

    /// The slot of the last member that joined with this id.
    pub(crate) fn find_id(&self, id: NodeId) -> Option<Slot> {
        self.ids.get(&id).copied()
    }

    /// All members, in the order of their names.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Slot, &Record)> {
        self.names.values().map(|slot| (*slot, self.get(*slot)))
    }

    /// The number of members.
    pub fn len(&self) -> usize {
        self.names.len()
    }

    /// Whether there are no members.
    pub fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// The number of members that are alive or suspect.
    pub(crate) const fn live(&self) -> usize {
        self.live
    }

    /// The number of slots, free ones included.
    pub(crate) const fn slots(&self) -> u32 {
        self.slots
    }

    /// The digest of each bucket.
    pub(crate) fn digests(&self) -> &[u64; BUCKETS] {
        &self.digests
    }

    /// A slot for changes: in place, or a copy if other clones share the members.
    fn place(&mut self, slot: Slot) -> &mut Option<Record> {
        let (chunk, at) = (slot as usize / CHUNK, slot as usize % CHUNK);
        if !self.own.is_empty() || Arc::get_mut(&mut self.shared).is_none() {
            let shared = self.shared.get(chunk);
            return self.own.entry(slot).or_insert_with(|| shared.and_then(|it| it[at].clone()));
        }
        let chunks = Arc::make_mut(&mut self.shared);
        while chunks.len() <= chunk {
            chunks.push(Box::new([const { None }; CHUNK]));
        }
        &mut chunks[chunk][at]
    }

    /// Adds a fingerprint to a digest or removes it: exclusive or is its own inverse. Zero would copy
    /// the shared digests without a change.
    fn toggle(&mut self, bucket: usize, fingerprint: u64) {
        if fingerprint != 0 {
            Arc::make_mut(&mut self.digests)[bucket] ^= fingerprint;
        }
    }
}

/// The bucket of a name.
pub(crate) fn bucket(name: &str) -> usize {
    (fnv1a(name.as_bytes()) >> 32) as usize % BUCKETS
}

/// A hash of the name, the incarnation, the state and the intent of a member. Suspicion is left out,
/// because it ends by itself.
fn fingerprint(record: &Record) -> u64 {
    let Member { name, incarnation, status_ltime, .. } = &record.member;
    let state = match record.state {
        State::Alive | State::Suspect => 0,
        State::Dead => 1,
        State::Left => 2_u64,
    };
    let hash = fnv1a(name.as_bytes());
    let numbers = [*incarnation, status_ltime.0, state << 8 | u64::from(record.leaving)];
    numbers.iter().fold(hash, |hash, it| fnv1a_from(hash, &it.to_le_bytes()))
}

/// The number of buckets. Two members that differ in one member exchange one bucket, which is less than
/// a hundredth of all members.
pub(crate) const BUCKETS: usize = 256;
/// The number of members in a chunk.
const CHUNK: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Tags;
    use tribune_base::id::Uuid;

    fn members(names: &[&str]) -> MemberTable {
        let identity = |(n, name): (usize, &&str)| {
            let id = NodeId(Uuid(n as u128 + 1));
            Identity::new(*name, id, ([127, 0, 0, 1], 8301).into(), Tags::default())
        };
        names.iter().enumerate().map(identity).collect()
    }

    #[test]
    fn members_come_in_the_order_of_their_names() {
        let members = members(&["c", "a", "b"]);
        let names: Vec<_> = members.iter().map(|(_, it)| &*it.member.name).collect();
        assert_eq!(names, ["a", "b", "c"]);
        assert_eq!(members.live(), 3);
    }

    #[test]
    fn equal_members_have_equal_digests() {
        let (mut a, mut b) = (members(&["x", "y"]), members(&["y", "x"]));
        assert_eq!(a.digests(), b.digests(), "the order does not matter");
        let (x, y) = (a.find("x").unwrap(), b.find("x").unwrap());
        a.edit(x, |it| it.state = State::Dead);
        assert_ne!(a.digests(), b.digests());
        assert_eq!((a.live(), b.live()), (1, 2));
        b.edit(y, |it| it.state = State::Dead);
        assert_eq!(a.digests(), b.digests());
        a.remove(x);
        b.remove(y);
        assert_eq!(a.digests(), b.digests());
        assert_eq!((a.len(), a.live()), (1, 1));
    }

    #[test]
    fn the_slot_of_a_removed_member_is_reused() {
        let mut members = members(&["x", "y"]);
        let x = members.find("x").unwrap();
        let mut record = members.get(x).clone();
        members.remove(x);
        record.member.name = "z".into();
        assert_eq!(members.insert(record), x);
        assert_eq!(members.find("x"), None);
        assert_eq!(members.slots(), 16);
    }

    #[test]
    fn a_change_does_not_affect_clones() {
        let before = members(&["x"]);
        let mut after = before.clone();
        after.edit(0, |it| it.member.incarnation = 7);
        assert_eq!(before.get(0).member.incarnation, 1);
    }
}
