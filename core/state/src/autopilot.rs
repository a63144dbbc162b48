//! The settings of autopilot: one row, which clients replace as a whole.

use minicbor::{Decode, Encode};
use tribune_acl::{Needs, Resource};
use tribune_base::id::Index;
use tribune_base::time::Duration;

use crate::outcome::{Outcome, Reply};
use crate::reader::Reader;
use crate::table::{self, Snapshot, Tx};

/// How the leader manages the servers of the cluster.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[allow(missing_docs)] // The fields are those of the API, `/v1/operator/autopilot/configuration`.
pub struct Autopilot {
    /// Whether the leader removes failed servers from the Raft configuration.
    #[n(0)]
    pub cleanup_dead_servers: bool,
    /// A server without contact for longer than this is unhealthy.
    #[n(1)]
    pub last_contact_threshold: Duration,
    /// A server that lacks more log entries than this is unhealthy.
    #[n(2)]
    pub max_trailing_logs: u64,
    /// The leader removes no server if fewer voters than this would remain.
    #[n(3)]
    pub min_quorum: u64,
    /// How long a new server must be healthy before it votes.
    #[n(4)]
    pub server_stabilization_time: Duration,
    /// Stored for clients only. This release has no redundancy zones.
    #[n(5)]
    pub redundancy_zone_tag: String,
    /// Stored for clients only. This release has no upgrade migrations.
    #[n(6)]
    pub disable_upgrade_migration: bool,
    /// Stored for clients only. This release has no upgrade migrations.
    #[n(7)]
    pub upgrade_version_tag: String,
}

impl Default for Autopilot {
    /// As in the original.
    fn default() -> Self {
        Self {
            cleanup_dead_servers: true,
            last_contact_threshold: Duration::from_millis(200),
            max_trailing_logs: 250,
            min_quorum: 0,
            server_stabilization_time: Duration::from_secs(10),
            redundancy_zone_tag: String::new(),
            disable_upgrade_migration: false,
            upgrade_version_tag: String::new(),
        }
    }
}

/// A change of the settings.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// Replaces the settings.
    #[n(1)]
    Set {
        #[allow(missing_docs)]
        #[n(0)]
        settings: Autopilot,
        /// If present, the settings are replaced only if their last change was at this index. Zero: they were
        /// never set.
        #[n(1)]
        cas: Option<Index>,
    },
}

/// No table reacts to the settings.
#[derive(Clone, Debug)]
pub enum Change {}

/// The settings.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Topic;

/// The settings with their indexes.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[allow(missing_docs)]
pub struct Row {
    #[n(0)]
    pub settings: Autopilot,
    #[n(1)]
    pub create: Index,
    #[n(2)]
    pub modify: Index,
}

pub(crate) type Record = Row;

/// The settings, if a client has ever changed them.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(crate) struct Table(Option<Row>);

impl table::Table for Table {
    type Command = Command;
    type Record = Row;
    type Change = Change;
    type Topic = Topic;

    fn needs(_: &Snapshot, _: &Command, needs: &mut Needs<'_>) {
        needs.write(Resource::Operator, "");
    }

    fn apply(tx: &mut Tx<'_>, Command::Set { settings, cas }: &Command) -> Outcome {
        let Self(row) = &mut tx.state.autopilot;
        let at = tx.effects.at;
        let (create, modify) = row.as_ref().map_or((at, Index(0)), |it| (it.create, it.modify));
        if cas.is_some_and(|it| it != modify) {
            return Ok(Reply::Unmet);
        }
        if row.as_ref().is_none_or(|it| it.settings != *settings) {
            *row = Some(Row { settings: settings.clone(), create, modify: at });
            tx.effects.touch(Topic);
        }
        Ok(Reply::Done)
    }

    fn save(&self, out: &mut dyn FnMut(Row)) {
        self.0.iter().cloned().for_each(out);
    }

    fn restore(&mut self, row: Row) -> Result<(), &'static str> {
        self.0.replace(row).map_or(Ok(()), |_| Err("two rows of autopilot settings"))
    }

    fn check(state: &Snapshot) -> Result<(), &'static str> {
        let is_valid =
            |it: &Row| Index(0) < it.create && it.create <= it.modify && it.modify <= state.index;
        let Self(row) = &state.autopilot;
        if row.iter().all(is_valid) { Ok(()) } else { Err("the indexes of autopilot are wrong") }
    }
}

impl<'a> Reader<'a> {
    /// The settings of autopilot. `None`: the defaults apply. Their topic is [`Topic`].
    pub fn autopilot(self) -> (Index, Option<&'a Row>) {
        let row = self.state.autopilot.0.as_ref().filter(|_| self.sees(Resource::Operator, ""));
        (self.state.index_of(&Topic.into()), row)
    }
}

#[test]
fn a_condition_is_the_index_of_the_last_change() {
    let mut store = crate::Store::default();
    let mut set = |max_trailing_logs, cas: Option<u64>| {
        let settings = Autopilot { max_trailing_logs, ..Autopilot::default() };
        let applied = store.next(Command::Set { settings, cas: cas.map(Index) });
        (applied.outcomes == [Ok(Reply::Done)], applied.touched.len())
    };
    assert_eq!(set(1, Some(3)), (false, 0));
    assert_eq!(set(1, Some(0)), (true, 1));
    assert_eq!(set(2, Some(0)), (false, 0));
    assert_eq!(set(2, Some(2)), (true, 1));
    // Equal settings change nothing, also not the index.
    assert_eq!(set(2, None), (true, 0));
    assert_eq!(set(3, Some(4)), (true, 1));
    let row = store.view().all().autopilot().1.unwrap();
    assert_eq!((row.create, row.modify), (Index(2), Index(6)));
}
