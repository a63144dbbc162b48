//! Sessions, which hold locks.
//!
//! A session ends when a client destroys it, when its TTL passes without a renewal, or when one of its
//! checks fails. Its locks end in the same log entry.
//!
//! # Countdowns
//!
//! Renewals are not log entries. Only the leader knows them. But a new leader that knew no countdown would
//! have to start all of them again, and frequent elections would keep dead sessions alive. Therefore the
//! state contains the countdowns of those sessions that may be dead:
//!
//! | event | countdown in the state |
//! | --- | --- |
//! | a client creates the session | starts |
//! | a client renews it, for the first time or late | ends: [`Command::Renew`] |
//! | a client renews it in time | none |
//! | no renewal arrives in time | starts at the last renewal: [`Command::CountDown`] |
//! | the countdown reaches zero | ends with the session: [`Command::Expire`] |

use std::sync::Arc;

use minicbor::{Decode, Encode};
use tribune_acl::{Access, Needs, Resource};
use tribune_base::bug;
use tribune_base::cbor;
use tribune_base::duration;
use tribune_base::id::{Index, SessionId, Uuid};
use tribune_base::time::{Duration, LeaderTime};
use tribune_base::tree::Tree;

use crate::catalog::{self, Name, Status, fold};
use crate::kv;
use crate::outcome::{Outcome, Refusal, Reply};
use crate::reader::Reader;
use crate::shared::Shared;
use crate::size::Rows;
use crate::table::{self, Effects, Snapshot, Tx};

/// A holder of locks.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/session`.
pub struct Session {
    #[n(0)]
    pub id: SessionId,
    #[n(1)]
    pub name: String,
    #[n(2)]
    pub node: String,
    /// How long other sessions do not get the locks of this one after it has ended. At most
    /// [`LOCK_DELAY_MAX`] applies.
    #[n(3)]
    pub lock_delay: Duration,
    /// Delete the locked keys when the session ends, instead of releasing them.
    #[n(4)]
    pub delete_keys: bool,
    /// As the client wrote it. Empty: the session needs no renewals.
    #[n(5)]
    pub ttl: String,
    /// Whether the session ends right after its TTL, and not up to one TTL later.
    #[n(6)]
    pub exact: bool,
    /// The checks of the node that the session depends on.
    #[n(7)]
    pub node_checks: Vec<String>,
    /// The checks of services that the session depends on.
    #[n(8)]
    pub service_checks: Vec<String>,
    /// Ignored in a command.
    #[n(9)]
    pub create: Index,
}

/// A change of the sessions.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// Adds a session. The server that takes the request chooses the id.
    #[n(1)]
    Create(#[n(0)] Box<Session>),
    /// Ends a session, if it exists.
    #[n(2)]
    Destroy(#[n(0)] SessionId),
    /// Ends the countdown of a session that was renewed.
    #[n(3)]
    Renew(#[n(0)] SessionId),
    /// Starts the countdowns of sessions that are late. Each comes with its last renewal.
    #[n(4)]
    CountDown(#[n(0)] Vec<(SessionId, LeaderTime)>),
    /// Ends sessions whose countdown has reached zero.
    #[n(5)]
    Expire,
}

/// A change that other tables react to.
#[derive(Clone, Debug)]
pub enum Change {
    /// A session no longer exists.
    Ended(SessionId),
}

/// The sessions that a blocking query waits for.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Topic {
    /// All sessions.
    All,
    /// The sessions of a node. [`Topic::node`] takes its name in any case.
    Node(Name),
    /// One session, whether or not it exists.
    One(SessionId),
}

/// A row.
#[derive(Clone, Decode, Encode)]
pub(crate) struct Record {
    #[cbor(n(0), with = "cbor::shared")]
    session: Arc<Session>,
    /// The end of the session's countdown, if it has one.
    #[n(1)]
    due: Option<LeaderTime>,
}

/// All sessions.
pub(crate) type Table = Shared<Contents>;

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Contents {
    rows: Rows<SessionId, Session>,
    /// The ends of the countdowns. Invariant: each belongs to a session with a TTL.
    countdowns: Tree<SessionId, LeaderTime>,

    // Indexes over the rows and the countdowns.
    by_node: Tree<(Name, SessionId), ()>,
    by_check: Tree<(CheckKey, SessionId), ()>,
    by_due: Tree<(LeaderTime, SessionId), ()>,
}

/// The name of a node in lower case, and the id of one of its checks.
type CheckKey = (Name, Name);

impl Session {
    /// How long the session exists without a renewal. `None`: it needs none.
    pub fn lifetime(&self) -> Option<Duration> {
        let ttl = self.ttl()?;
        // The clocks of clients may be slower than the leader's.
        let slack = if self.exact { (ttl / 20).min(EXACT_SLACK_MAX) } else { ttl };
        Some(ttl + slack)
    }

    /// How long after a renewal the session is late. Clients usually renew after half of the TTL.
    pub fn late_after(&self) -> Option<Duration> {
        self.ttl().map(|it| it * 5 / 8)
    }

    fn ttl(&self) -> Option<Duration> {
        duration::parse(&self.ttl).ok().filter(|it| !it.is_zero())
    }

    /// The checks whose failure ends the session.
    fn checks(&self) -> impl Iterator<Item = CheckKey> {
        let ids = self.node_checks.iter().chain(&self.service_checks);
        ids.map(|id| (fold(&self.node), id.as_str().into()))
    }
}

impl Topic {
    /// The sessions of a node.
    pub fn node(name: &str) -> Self {
        Self::Node(fold(name))
    }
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
        match command {
            Command::Create(session) => needs.write(Resource::Session, &session.node),
            Command::Destroy(id) | Command::Renew(id) => {
                if let Some(session) = state.session.rows.get(id) {
                    needs.stored(Resource::Session, &session.node, Access::Write);
                } else {
                    needs.write_any(Resource::Session);
                }
            }
            Command::CountDown(_) | Command::Expire => needs.management(),
        }
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        let clock = tx.state.clock;
        match command {
            Command::Create(session) => return create(tx, session),
            Command::Destroy(id) => end(tx, *id),
            Command::Renew(id) if tx.state.session.rows.contains_key(id) => {
                tx.state.session.end_countdown(id);
            }
            Command::Renew(_) => return Ok(Reply::Unmet),
            Command::CountDown(sessions) => {
                for (id, renewed) in sessions {
                    tx.state.session.count_down(*id, *renewed);
                }
            }
            Command::Expire => {
                let due = tx.state.session.by_due.iter().map(|(it, ())| *it);
                let due = due.take_while(|(at, _)| *at <= clock).take(EXPIRED_MAX);
                due.collect::<Vec<_>>().into_iter().for_each(|(_, id)| end(tx, id));
            }
        }
        Ok(Reply::Done)
    }

    fn follow(tx: &mut Tx<'_>, change: &table::Change) {
        let table::Change::Catalog(change) = change else { return };
        let (node, check) = match change {
            catalog::Change::CheckFailed { node, id } => (node, Some(id)),
            catalog::Change::NodeDeregistered(node) => (node, None),
            catalog::Change::NodeRemoved(_)
            | catalog::Change::InstanceRemoved { .. }
            | catalog::Change::Health { .. } => return,
        };
        // A later part of the same command may have made the check pass again.
        if check.is_some_and(|it| tx.state.catalog.is_healthy(node, it)) {
            return;
        }
        let ended: Vec<_> = match check {
            Some(check) => tx.state.session.depending_on((node.clone(), check.clone())).collect(),
            None => tx.state.session.on_node(node).map(|it| it.id).collect(),
        };
        ended.into_iter().for_each(|it| end(tx, it));
    }

    fn expiry(&self) -> Option<(LeaderTime, Command)> {
        self.by_due.first().map(|((at, _), ())| (*at, Command::Expire))
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        for session in self.rows.values() {
            let due = self.countdowns.get(&session.id).copied().filter(|_| !bug!(L07));
            out(Record { session: Arc::clone(session), due });
        }
    }

    fn restore(&mut self, Record { session, due }: Record) -> Result<(), &'static str> {
        let id = session.id;
        if !self.insert(session) {
            return Err("two sessions have the same id");
        }
        if let Some(due) = due {
            self.countdowns.insert(id, due);
            self.by_due.insert((due, id), ());
        }
        Ok(())
    }

    fn check(state: &Snapshot) -> Result<(), &'static str> {
        let table = &state.session;
        let has_ttl = |it: &SessionId| table.rows.get(it).is_some_and(|it| it.lifetime().is_some());
        let indexed = |(id, at): (&SessionId, &LeaderTime)| table.by_due.contains_key(&(*at, *id));
        let has_checks = |session: &Session| {
            session.checks().all(|it| table.by_check.contains_key(&(it, session.id)))
        };
        let broken = [
            (
                table.rows.values().any(|it| it.create == Index(0) || state.index < it.create),
                "the index of a session is wrong",
            ),
            (
                table.by_node.len() != table.rows.len()
                    || table.by_node.iter().any(|((_, id), ())| !table.rows.contains_key(id)),
                "the index of sessions by node is wrong",
            ),
            (
                !table.rows.values().all(|it| has_checks(it))
                    || table.by_check.iter().any(|((_, id), ())| !table.rows.contains_key(id)),
                "the index of sessions by check is wrong",
            ),
            (
                !table.countdowns.iter().all(|(id, _)| has_ttl(id)),
                "a countdown belongs to no session with a TTL",
            ),
            (
                table.by_due.len() != table.countdowns.len()
                    || !table.countdowns.iter().all(indexed),
                "the index of countdowns is wrong",
            ),
        ];
        broken.into_iter().find(|it| it.0).map_or(Ok(()), |it| Err(it.1))
    }
}

/// Sessions. They are visible by the name of their node, which may be in any case.
impl<'a> Reader<'a> {
    /// All sessions, by id. Their topic is [`Topic::All`].
    pub fn sessions(self) -> (Index, impl Iterator<Item = &'a Session>) {
        let rows = self.state.session.rows.values().map(|it| &**it);
        let rows = rows.filter(move |it| self.sees(Resource::Session, &it.node));
        (self.state.index_of(&Topic::All.into()), rows)
    }

    /// The sessions of a node, by id. Their topic is [`Topic::Node`].
    pub fn node_sessions(self, node: &str) -> (Index, Vec<&'a Session>) {
        let name = fold(node);
        let rows = self.state.session.on_node(&name);
        let rows = rows.filter(|it| self.sees(Resource::Session, &it.node)).collect();
        (self.state.index_of(&Topic::Node(name).into()), rows)
    }

    /// One session. Its topic is [`Topic::One`].
    pub fn session(self, id: SessionId) -> (Index, Option<&'a Session>) {
        let row = self.state.session.rows.get(&id).map(|it| &**it);
        let row = row.filter(|it| self.sees(Resource::Session, &it.node));
        (self.state.index_of(&Topic::One(id).into()), row)
    }
}

impl Snapshot {
    /// When a session ends, if its countdown is in the state. Otherwise the leader knows its last renewal.
    pub fn session_due(&self, id: SessionId) -> Option<LeaderTime> {
        self.session.countdowns.get(&id).copied()
    }

    /// The number of sessions.
    pub fn session_count(&self) -> usize {
        self.session.rows.len()
    }
}

impl Table {
    pub(crate) fn contains(&self, id: &SessionId) -> bool {
        self.rows.contains_key(id)
    }

    /// Refuses a command for a session that does not exist.
    pub(crate) fn require(&self, id: SessionId) -> Result<(), Refusal> {
        if self.contains(&id) {
            return Ok(());
        }
        Err(Refusal::new(format!("invalid session \"{id}\"")))
    }

    fn depending_on(&self, check: CheckKey) -> impl Iterator<Item = SessionId> {
        let keys = self.by_check.iter_from(&(check.clone(), SessionId(Uuid(0)))).map(|it| it.0);
        keys.take_while(move |it| it.0 == check && !bug!(L04)).map(|it| it.1)
    }

    fn on_node(&self, node: &Name) -> impl Iterator<Item = &Session> {
        let from = (Name::clone(node), SessionId(Uuid(0)));
        let ids = self.by_node.range(from..).map(|(key, ())| key);
        let ids = ids.take_while(move |(name, _)| name == node);
        ids.filter_map(|(_, id)| self.rows.get(id).map(|it| &**it))
    }

    /// Returns whether the id is new.
    fn insert(&mut self, session: Arc<Session>) -> bool {
        self.by_node.insert((fold(&session.node), session.id), ());
        session.checks().for_each(|it| _ = self.by_check.insert((it, session.id), ()));
        self.rows.insert(session.id, session).is_none()
    }

    /// Starts the countdown of a session with a TTL. The last renewal was at `renewed`.
    fn count_down(&mut self, id: SessionId, renewed: LeaderTime) {
        let Some(lifetime) = self.rows.get(&id).and_then(|it| it.lifetime()) else { return };
        self.end_countdown(&id);
        let due = renewed + lifetime;
        self.countdowns.insert(id, due);
        self.by_due.insert((due, id), ());
    }

    fn end_countdown(&mut self, id: &SessionId) {
        if let Some(due) = self.countdowns.remove(id) {
            let indexed = self.by_due.remove(&(due, *id));
            debug_assert!(indexed.is_some(), "a countdown is not in its index");
        }
    }
}

fn create(tx: &mut Tx<'_>, session: &Session) -> Outcome {
    let Some(node) = tx.state.all().node(&session.node).1 else {
        return Err(Refusal::new("Missing node registration"));
    };
    for id in session.node_checks.iter().chain(&session.service_checks) {
        let Some(check) = tx.state.catalog.stored_check(&node.name, id) else {
            return Err(Refusal::new(format!("Missing check '{id}' registration")));
        };
        if check.status == Status::Critical && check.session_name() != Some(&session.name) {
            return Err(Refusal::new(format!("Check '{id}' is in critical state")));
        }
    }
    if tx.state.session.contains(&session.id) {
        return Err(Refusal::new(format!("session \"{}\" already exists", session.id)));
    }
    let (clock, create) = (tx.state.clock, tx.effects.at);
    touch(session, &mut tx.effects);
    tx.state.session.insert(Arc::new(Session { create, ..session.clone() }));
    if !bug!(L06) {
        tx.state.session.count_down(session.id, clock);
    }
    catalog::follow_session(tx, session, true);
    Ok(Reply::Done)
}

/// Ends a session with its locks, if it exists.
fn end(tx: &mut Tx<'_>, id: SessionId) {
    let table = &mut tx.state.session;
    let Some(session) = table.rows.remove(&id) else { return };
    let indexed = table.by_node.remove(&(fold(&session.node), id));
    debug_assert!(indexed.is_some(), "a session is not in the index of its node");
    session.checks().for_each(|it| _ = table.by_check.remove(&(it, id)));
    table.end_countdown(&id);
    if !bug!(K05) {
        kv::end_locks(tx, &session);
    }
    catalog::follow_session(tx, &session, false);
    touch(&session, &mut tx.effects);
    tx.effects.change(Change::Ended(id));
}

fn touch(session: &Session, effects: &mut Effects) {
    effects.touch(Topic::All);
    effects.touch(Topic::node(&session.node));
    if !bug!(L08) {
        effects.touch(Topic::One(session.id));
    }
}

/// The maximum lock delay.
pub const LOCK_DELAY_MAX: Duration = Duration::from_secs(60);

/// How much later than its TTL an exact session ends at most.
const EXACT_SLACK_MAX: Duration = Duration::from_millis(500);

/// One log entry ends at most this many sessions, so that it takes milliseconds.
const EXPIRED_MAX: usize = 1_000;

#[cfg(test)]
pub(crate) mod tests;
