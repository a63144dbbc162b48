//! `/v1/federation/*`: the primary datacenter, the shared folders, and the changes that a forced promotion has lost.
//!
//! Each endpoint is about the datacenter that answers, and a change goes to the one that `?dc=` names. [`Promotion`]
//! decides which requests move the primary. [`tribune_state::federation`] has the rules.

mod copy;
mod folder;
mod lost;
mod promotion;
mod status;
mod write;

use tribune_acl::{Needs, Resource};
use tribune_base::cbor;
use tribune_base::id::Index;
use tribune_base::time::WallTime;
use tribune_state::federation::{self, Cluster, Command, Configured, LostId, Standing};
use tribune_state::{Entry, Reader, Topic};

pub use self::copy::{ANY_OPEN, PageAnswer, PageRequest, is_trusted, relatives};
pub use self::folder::FolderStatus;
pub use self::lost::{LostChange, LostChanges, Repetition, acl_row_request};
pub use self::promotion::{Promotion, REBUILT_REMEDY, Report, Step};
pub use self::status::{Status, rebuilt_text};
pub use self::write::{Execution, PassedWrite, PrimaryAnswer, Progress};
use crate::ask::Ask;
use crate::delivery;
use crate::endpoint::{BodyFormat, Endpoint, Priority, Properties};
use crate::evaluate::{Answer, Evaluate, QueryContext};
use crate::plan::{Context, Plan};
use crate::wire::error::Error;
use crate::wire::http::Content;
use crate::wire::http::Method::{Delete, Get, Put};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    Get.at("/v1/federation/status", |ask| ask.read(Query::Status { now: WallTime(0) })),
    Get.at("/v1/federation/sharing", |ask| {
        ask.read(Query::Sharing(ask.param("prefix").unwrap_or_default().to_owned()))
    })
    .with(Properties::DEFAULT),
    Put.at("/v1/federation/begin", |ask| ask.commit(begin(ask))),
    Put.at("/v1/federation/hand-over/", hand_over),
    Put.at("/v1/federation/take-over", |ask| {
        ask.commit(Command::TakeOver(ask.context.configured().into(), epoch(ask)?))
    }),
    Put.at("/v1/federation/folder/", |ask| change(ask, Command::Share(folder(ask)?))),
    Delete.at("/v1/federation/folder/", |ask| ask.commit(Command::Unshare(folder(ask)?))),
    Put.at("/v1/federation/drain/", |ask| {
        change(ask, Command::SetStanding(datacenter(ask)?, Standing::Draining))
    }),
    Delete.at("/v1/federation/drain/", |ask| {
        ask.commit(Command::SetStanding(datacenter(ask)?, Standing::Active))
    }),
    Put.at("/v1/federation/retire/", |ask| {
        change(ask, Command::SetStanding(datacenter(ask)?, Standing::Retired))
    }),
    Delete.at("/v1/federation/retire/", |ask| ask.commit(Command::Reinstate(datacenter(ask)?))),
    Put.at("/v1/federation/member/", lost::write_member)
        .with(Properties { body: BodyFormat::Other, ..Properties::DEFAULT }),
    Get.at("/v1/federation/drained", |ask| ask.read(Query::Drained)).with(Properties::DEFAULT),
    Get.at("/v1/federation/lost", lost::list).with(Properties::DEFAULT),
    Delete.at("/v1/federation/lost/", lost::discard).with(Properties::DEFAULT),
    Put.at("/v1/federation/acl-row", lost::write_acl_row)
        .with(Properties { body: BodyFormat::Other, ..Properties::DEFAULT }),
];

/// The properties of the endpoints above that name none.
pub(crate) const DEFAULT: Properties =
    Properties { priority: Priority::Essential, ..Properties::DEFAULT };

/// A query about the federation.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum Query {
    /// The place of this datacenter.
    Status {
        /// The time of the server that answers.
        now: WallTime,
    },
    /// The names of the drained datacenters.
    Drained,
    /// Whether keys with this prefix are shared.
    Sharing(String),
    /// The lost changes, or those after this one.
    Lost(Option<Box<LostId>>),
    /// The next changes, for the leader of another datacenter.
    Page(Box<PageRequest>),
}

impl Evaluate for Query {
    fn topic(&self) -> Topic {
        federation::Topic.into()
    }

    fn needs(&self, _: &Context, needs: &mut Needs<'_>) {
        match self {
            Self::Status { .. } => needs.read(Resource::Operator, ""),
            // Any caller may list the datacenters, and xDS asks with the token of its client.
            Self::Drained => {}
            // A deployment asks with a token for its keys, which may be only some below the prefix.
            Self::Sharing(_) => {}
            // These have keys of all folders, and the hashes of tokens.
            Self::Lost(_) | Self::Page(_) => needs.management(),
        }
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let state = cx.snapshot.snapshot();
        let status = |now| Status::of(state, cx.context, now).with_pool(cx.coordinates);
        let json = match self {
            Self::Status { now } => serde_json::to_vec(&status(*now)),
            Self::Drained => serde_json::to_vec(&status::drained(state)),
            Self::Sharing(prefix) => {
                serde_json::to_vec(&FolderStatus::of(prefix, status(WallTime(0))))
            }
            Self::Lost(after) => serde_json::to_vec(&LostChanges::of(state, after.as_deref())),
            Self::Page(request) => {
                let answer = request.answer(state, cx.context)?;
                return Ok(Answer::new(Content::None, cbor::encode(&answer)));
            }
        };
        Ok(Answer::new(Content::Json, json.expect("all names are texts").into()))
    }

    fn waits(&self, rows: Reader<'_>, known: Index) -> bool {
        match self {
            Self::Page(request) => request.waits(rows.snapshot()),
            Self::Status { .. } | Self::Drained | Self::Sharing(_) | Self::Lost(_) => {
                self.version(rows.snapshot()) <= known
            }
        }
    }

    fn is_cacheable(&self) -> bool {
        false
    }

    fn may_hide_changes(&self) -> bool {
        // Each global write changes the index.
        *self == Self::Drained
    }

    fn is_discovery(&self) -> bool {
        false
    }
}

impl Context {
    /// What the configuration says about this datacenter.
    pub fn configured(&self) -> Configured {
        Configured { datacenter: self.datacenter.clone(), primary: self.acl.primary.clone() }
    }
}

fn begin(ask: &Ask<'_>) -> Command {
    Command::Begin(ask.context.configured().into())
}

/// Commits a command in the primary. The first one creates the record.
fn change(ask: &Ask<'_>, command: Command) -> Result<Plan, Error> {
    let commands = vec![begin(ask).into(), command.into()];
    ask.commit(Entry { atomic: true, ..commands.into() })
}

fn hand_over(ask: &Ask<'_>) -> Result<Plan, Error> {
    let founded = ask.number("founded")?.ok_or_else(|| Error::bad("Missing founded"))?;
    let to = Cluster { datacenter: datacenter(ask)?, founded: WallTime(founded) };
    ask.commit(Command::HandOver(to.into(), epoch(ask)?))
}

fn epoch(ask: &Ask<'_>) -> Result<u64, Error> {
    let epoch = ask.number("epoch")?.filter(|it| (2..EPOCH_MAX).contains(it));
    epoch.ok_or_else(|| Error::bad("Invalid epoch: use the number after the highest one so far"))
}

fn datacenter(ask: &Ask<'_>) -> Result<String, Error> {
    let name = ask.name("Missing datacenter name")?;
    ask.context.limits.check_names([&name])?;
    Ok(name)
}

fn folder(ask: &Ask<'_>) -> Result<String, Error> {
    let folder = str::from_utf8(&ask.rest).ok().filter(|it| it.ends_with('/'));
    let folder = folder.ok_or_else(|| Error::bad("The name of a folder ends with a slash"))?;
    ask.context.limits.check_names([folder])?;
    if folder.starts_with(delivery::FOLDER) {
        let text = "The folder delivery/ cannot be shared, because instances report there in each datacenter";
        return Err(Error::bad(text));
    }
    Ok(folder.to_owned())
}

/// A mistyped epoch must leave room for later ones.
const EPOCH_MAX: u64 = 1 << 32;
