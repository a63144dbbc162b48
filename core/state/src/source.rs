//! The clusters from which this datacenter has copied its replicated rows. The table needs format 3.
//!
//! A cluster is known by the time at which it was [founded](Snapshot::founded). Its Raft id would not do: that follows
//! from the ids of its first servers, which a configuration may fix.

use minicbor::{Decode, Encode};
use tribune_acl::{Needs, Resource};
use tribune_base::time::WallTime;
use tribune_base::tree::Tree;

use crate::format::Format;
use crate::outcome::{Outcome, Reply};
use crate::shared::Shared;
use crate::table::{self, Snapshot, Tx};

/// A set of rows that come from another datacenter.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct Replica {
    /// That datacenter.
    #[n(0)]
    pub datacenter: String,
    /// The prefix of the keys. `None`: the global tokens and policies.
    #[n(1)]
    pub prefix: Option<String>,
}

/// Takes the place of a cluster that this datacenter no longer follows. The rows here may have changed since.
pub const FORMER: WallTime = WallTime(0);

/// A change of the sources.
#[derive(Clone, Debug, Decode, Encode, Eq, PartialEq)]
#[cbor(flat)]
pub enum Command {
    /// These rows come from the cluster that was founded then. See also [`FORMER`].
    #[n(1)]
    Follow(#[n(0)] Replica, #[n(1)] WallTime),
    /// Forgets all sources, so that the next clusters to answer take their places.
    #[n(2)]
    Forget,
}

/// No table reacts to the sources.
#[derive(Clone, Debug)]
pub enum Change {}

/// No query waits for them.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Topic {}

pub(crate) type Record = (Replica, WallTime);

pub(crate) type Table = Shared<Tree<Replica, WallTime>>;

impl table::Table for Table {
    type Command = Command;
    type Record = Record;
    type Change = Change;
    type Topic = Topic;

    /// The next source may delete any token.
    fn needs(_: &Snapshot, _: &Command, needs: &mut Needs<'_>) {
        needs.write(Resource::Acl, "");
    }

    fn format(_: &Command) -> Format {
        Format::THIRD
    }

    fn apply(tx: &mut Tx<'_>, command: &Command) -> Outcome {
        match command {
            Command::Follow(replica, founded) => {
                _ = tx.state.source.insert(replica.clone(), *founded);
            }
            Command::Forget => tx.state.source = Self::default(),
        }
        Ok(Reply::Done)
    }

    fn save(&self, out: &mut dyn FnMut(Record)) {
        self.iter().for_each(|(replica, founded)| out((replica.clone(), *founded)));
    }

    fn restore(&mut self, (replica, founded): Record) -> Result<(), &'static str> {
        self.insert(replica, founded).map_or(Ok(()), |_| Err("a replica has two sources"))
    }
}

impl Snapshot {
    /// When the cluster was founded that these rows come from, if that is known.
    pub fn source_of(&self, replica: &Replica) -> Option<WallTime> {
        self.source.get(replica).copied()
    }

    /// All present and [former](FORMER) sources.
    pub fn sources(&self) -> impl Iterator<Item = (&Replica, WallTime)> {
        self.source.iter().map(|(replica, founded)| (replica, *founded))
    }
}
