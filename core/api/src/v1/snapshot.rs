//! `/v1/snapshot`: saves and restores backups.
//!
//! A backup is too long for one message between agents. The agent of the client therefore repeats the request
//! with more parameters for each piece, and these requests travel like any other:
//!
//! | method | parameters | meaning |
//! | --- | --- | --- |
//! | `GET` | none | begins a download at a server, and returns the parameters for its first piece |
//! | `GET` | `agent`, `download`, `piece` | returns a piece of the archive from that server |
//! | `PUT` | `upload`, `step` | commits an [`UploadStep`] |
//!
//! The shell writes and reads the archive, and [`Upload`] decides which step comes next.

mod upload;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tribune_base::duration;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::Duration;
use tribune_state::restore::{Command, DeletedTokens, Guard, Part};

pub use self::upload::{Upload, UploadAction};
use crate::ask::Ask;
use crate::endpoint::{BodyFormat, Endpoint, Kind, Properties};
use crate::plan::{Plan, Read, WriteAnswer};
use crate::v1::agent::at_agent;
use crate::v1::kv;
use crate::wire::error::Error;
use crate::wire::http::Method;

/// The path of both endpoints.
pub const PATH: &str = "/v1/snapshot";

pub(crate) const ENDPOINTS: &[Endpoint] =
    &[Method::Get.at(PATH, save), Method::Put.at(PATH, restore)];

/// The properties of the endpoints above.
pub(crate) const DEFAULT: Properties =
    Properties { kind: Kind::Backup, body: BodyFormat::Archive, ..Properties::DEFAULT };

/// A step of the download of a backup.
#[derive(Clone, Debug)]
pub enum Download {
    /// Execute this read, which waits until the state is fresh enough. Then begin a backup of the state.
    Begin(Box<Read>, Purpose),
    /// Return a piece of a backup that this server has begun.
    Piece(Piece),
}

/// What a download is for.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Purpose {
    /// The client keeps it, and takes the next one after this interval.
    Backup(Option<Duration>),
    /// The client only reads it, so it is no backup.
    Comparison,
}

/// A piece of a backup's archive.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Piece {
    /// The id of the download.
    pub download: Uuid,
    /// The first piece has the number zero.
    pub number: u64,
}

/// A step of the upload of a backup. See [`Command`].
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum UploadStep {
    /// The body is the chunk with this number.
    Chunk(u64),
    /// All chunks have arrived, and the checksums are right.
    Commit,
    /// The upload has failed.
    Abort,
}

impl Piece {
    /// The parameters that request the piece from the server `node`.
    pub fn parameters(self, node: &str) -> String {
        let node = utf8_percent_encode(node, NON_ALPHANUMERIC);
        format!("agent={node}&download={}&piece={}", self.download, self.number)
    }
}

impl UploadStep {
    /// The parameters that request the step.
    pub fn parameters(self, upload: Uuid) -> String {
        match self {
            Self::Chunk(number) => format!("upload={upload}&step={number}"),
            Self::Commit => format!("upload={upload}&step=commit"),
            Self::Abort => format!("upload={upload}&step=abort"),
        }
    }
}

pub(crate) fn save(ask: &Ask<'_>) -> Result<Plan, Error> {
    if let Some(number) = ask.number("piece")? {
        let piece = Piece { download: id(ask, "download")?, number };
        return Ok(at_agent(ask, Plan::Download(Download::Piece(piece))));
    }
    // Only the freshness of the read matters, so it asks for a key that cannot exist.
    let plan = ask.read(kv::Query::One { key: Default::default(), raw: true })?;
    let Plan::Read(read) = plan else { return Ok(plan) };
    let read = Box::new(Read { min_index: Index(0), ..read });
    let interval = ask.filled("interval").and_then(|it| duration::parse(it).ok());
    let purpose = if ask.has("transient") {
        Purpose::Comparison
    } else {
        Purpose::Backup(interval.filter(|it| !it.is_zero()))
    };
    Ok(Plan::Download(Download::Begin(read, purpose)))
}

fn restore(ask: &Ask<'_>) -> Result<Plan, Error> {
    // To ignore this parameter would restore a backup for a client that expects no change.
    if ask.has("dry-run") {
        return Err(Error::bad(
            "Only the command line has a dry run: tribune snapshot restore -dry-run",
        ));
    }
    let parts = Part::list(ask.param("only")).map_err(|it| Error::bad(it.to_string()))?;
    let id = id(ask, "upload")?;
    let command = match ask.param("step") {
        Some("commit") => Command::Commit { id, parts, guard: guard(ask)? },
        Some("abort") => Command::Abort(id),
        _ => {
            let number = ask.number("step")?.ok_or_else(|| Error::bad("Missing step"))?;
            Command::Chunk { id, number, bytes: ask.request.body.clone() }
        }
    };
    Ok(ask.commit_in("", command, WriteAnswer::Empty))
}

/// `None`: the client permits all that the leader would check.
fn guard(ask: &Ask<'_>) -> Result<Option<Box<Guard>>, Error> {
    let is_set = |name: &str| match ask.param(name) {
        Some("" | "true" | "1") => Ok(true),
        None | Some("false" | "0") => Ok(false),
        Some(_) => Err(Error::bad(format!("The parameter {name} must be true or false"))),
    };
    let is_forced = is_set("force")?;
    let deleted_tokens = match is_set("deleted-tokens")? {
        true if is_forced => return Ok(None),
        true => DeletedTokens::Restore,
        false if ask.has(COUNT) => DeletedTokens::Count,
        false => DeletedTokens::LeaveOut,
    };
    let origin = ask.param(ORIGIN).unwrap_or_default().to_owned();
    Ok(Some(Guard { origin, is_forced, deleted_tokens }.into()))
}

/// The parameters of a commit with the datacenter of the backup, and for [`DeletedTokens::Count`].
const ORIGIN: &str = "origin";
const COUNT: &str = "count-deleted";

fn id(ask: &Ask<'_>, name: &str) -> Result<Uuid, Error> {
    let id = ask.param(name).and_then(|it| it.parse().ok());
    id.ok_or_else(|| Error::bad(format!("Missing or invalid id of the {name}")))
}
