//! The file in which a client agent keeps its views and its last answers for DNS, so that it can restart in an outage.
//!
//! ```text
//!   start:  file ──> Agent::restore_cache ──> the last answers, for the shell
//!   later:  Agent::poll_cache_job ──> CacheJob::encode, on another thread ──> file ──> Agent::on_cache_saved
//! ```
//!
//! # What holds
//!
//! * The file has the digests of tokens, and never their secrets.
//! * What the file restores answers only while no server does, and under the rules of any outage. Its age goes on counting.
//! * After a token has lost rows, the file is replaced at once. If that fails, the shell removes it.
//! * A file that is damaged, or from another agent or cluster, is ignored with a warning.
//!
//! # The format
//!
//! The file has the struct `Contents` in CBOR, and then the CRC-32 of those bytes in big-endian order.

mod schedule;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_api::http::Response;
use tribune_base::cbor;
use tribune_base::id::{ClusterId, Index, NodeId};
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, WallTime};
use tribune_state::excerpt::{Excerpt, Subject, Update};

pub(crate) use self::schedule::Schedule;
use super::fallback::dns::AnswerKey;
use crate::cx::Cx;
use crate::subscription::Grant;

/// The path of the file in the data directory.
pub const PATH: &str = "cache/lookups";

/// What an agent saves of its cache.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum CacheScope {
    /// Nothing.
    #[default]
    Off,
    /// Services, nodes and the last answers for DNS.
    Discovery,
    /// Also keys, which may be secrets.
    All,
}

/// How the cache differs from its file. A greater change is saved sooner.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum CacheChange {
    /// A name has other rows.
    Rows,
    /// A name has come or gone.
    Names,
    /// A token may no longer get what the file has for it.
    Revocation,
}

/// The cache at one moment, which is to be saved.
#[derive(Debug)]
pub struct CacheJob {
    /// Still without rows and answers.
    pub(crate) contents: Contents,
    pub(crate) subjects: Vec<(Excerpt, Vec<SavedView>)>,
    /// Whether the old file has to be removed if it cannot be replaced.
    pub has_revocation: bool,
}

/// A last answer for DNS.
#[derive(Clone, Debug, Decode, Encode)]
pub struct SavedAnswer {
    #[n(0)]
    pub(crate) key: AnswerKey,
    #[n(1)]
    pub(crate) response: Response,
    /// When the servers were asked.
    #[n(2)]
    pub(crate) asked: WallTime,
}

/// All that the file has.
#[derive(Debug, Decode, Encode)]
#[cbor(map)]
pub(crate) struct Contents {
    /// A release ignores a file with a greater one.
    #[n(1)]
    version: u64,
    #[n(2)]
    owner: Owner,
    /// Whether access control was on.
    #[n(3)]
    has_acl: bool,
    #[n(4)]
    pub(crate) confirmation: Confirmation,
    #[n(5)]
    pub(crate) subjects: Vec<SavedSubject>,
    #[n(6)]
    pub(crate) answers: Vec<SavedAnswer>,
    /// The tokens of those answers. A view has its own [`Grant`].
    #[n(7)]
    pub(crate) tokens: Vec<SavedToken>,
}

/// The agent that has written a file.
#[derive(Debug, Decode, Encode, Eq, PartialEq)]
struct Owner {
    #[n(0)]
    node: NodeId,
    #[n(1)]
    datacenter: String,
    #[n(2)]
    origin: Option<ClusterId>,
}

/// What a server has last said about the views.
#[derive(Clone, Copy, Debug, Decode, Encode)]
pub(crate) struct Confirmation {
    #[n(0)]
    pub(crate) cluster: Option<ClusterId>,
    /// They have all changes up to this index.
    #[n(1)]
    pub(crate) through: Index,
    /// They may lack the commits after this time.
    #[n(2)]
    pub(crate) at: WallTime,
}

/// The rows of a subject, and the views that share them.
#[derive(Debug, Decode, Encode)]
pub(crate) struct SavedSubject {
    #[n(0)]
    pub(crate) subject: Subject,
    #[n(1)]
    pub(crate) rows: Update,
    #[n(2)]
    pub(crate) views: Vec<SavedView>,
}

#[derive(Clone, Copy, Debug, Decode, Encode)]
pub(crate) struct SavedView {
    /// `None`: the anonymous one.
    #[n(0)]
    pub(crate) token: Option<Digest>,
    #[n(1)]
    pub(crate) grant: Grant,
}

/// What the servers have said about a token.
#[derive(Clone, Copy, Debug, Decode, Encode)]
pub(crate) struct SavedToken {
    /// `None`: the anonymous one.
    #[n(0)]
    pub(crate) token: Option<Digest>,
    /// Changes with its permissions.
    #[n(1)]
    pub(crate) version: u64,
    #[n(2)]
    pub(crate) expires: Option<WallTime>,
}

/// Why an agent does not use a file.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum CacheFileError {
    #[error("is damaged")]
    Damaged,
    #[error("is from a later release")]
    Later,
    #[error("belongs to another agent or cluster")]
    Foreign,
    #[error("is from before access control was turned on")]
    Unguarded,
}

impl CacheScope {
    pub(crate) fn covers(self, subject: &Subject) -> bool {
        let is_discovery = matches!(subject, Subject::Service(_) | Subject::Node(_));
        self == Self::All || self == Self::Discovery && is_discovery
    }
}

impl CacheJob {
    /// Returns the content of the file. This takes about as long as to encode a snapshot of that size.
    pub fn encode(self, mut answers: Vec<SavedAnswer>) -> Bytes {
        let mut contents = self.contents;
        for (excerpt, views) in self.subjects {
            let subject = excerpt.subject().clone();
            let rows = Update::whole(excerpt.state(), &subject, usize::MAX);
            contents.subjects.extend(rows.map(|rows| SavedSubject { subject, rows, views }));
        }
        let tokens = &mut contents.tokens;
        tokens.retain(|it| answers.iter().any(|answer| answer.key.token() == it.token));
        // The agent would not learn when such a token ends.
        answers.retain(|answer| {
            !contents.has_acl || tokens.iter().any(|it| it.token == answer.key.token())
        });
        contents.answers = answers;
        let mut bytes = Vec::new();
        cbor::encode_to(&mut bytes, &contents);
        bytes.extend(crc32fast::hash(&bytes).to_be_bytes());
        bytes.into()
    }
}

impl Contents {
    /// A file of this agent without rows and answers.
    pub(crate) fn new(cx: &Cx, confirmation: Confirmation, tokens: Vec<SavedToken>) -> Self {
        Self {
            version: VERSION,
            owner: Owner::of(cx),
            has_acl: cx.acl().is_on(),
            confirmation,
            subjects: Vec::new(),
            answers: Vec::new(),
            tokens,
        }
    }

    /// Reads a file for this agent.
    pub(crate) fn decode(cx: &Cx, file: &[u8]) -> Result<Self, CacheFileError> {
        #[derive(Decode)]
        #[cbor(map)]
        struct Version(#[n(1)] u64);

        let (bytes, checksum) = file.split_last_chunk().ok_or(CacheFileError::Damaged)?;
        if crc32fast::hash(bytes) != u32::from_be_bytes(*checksum) {
            return Err(CacheFileError::Damaged);
        }
        if cbor::decode(bytes).is_ok_and(|Version(it)| VERSION < it) {
            return Err(CacheFileError::Later);
        }
        let contents: Self = cbor::decode(bytes).or(Err(CacheFileError::Damaged))?;
        if contents.owner != Owner::of(cx) {
            Err(CacheFileError::Foreign)
        } else if cx.acl().is_on() && !contents.has_acl {
            Err(CacheFileError::Unguarded)
        } else {
            Ok(contents)
        }
    }
}

impl Owner {
    fn of(cx: &Cx) -> Self {
        let config = cx.config();
        Self { node: config.id, datacenter: config.datacenter.clone(), origin: cx.origin }
    }
}

/// The time from `then` to `now`. Zero if the clock has been set back.
pub(crate) const fn age(then: WallTime, now: WallTime) -> Duration {
    Duration::from_millis(now.0.saturating_sub(then.0))
}

/// The time that is `age` before `now`.
pub(crate) fn before(now: WallTime, age: Duration) -> WallTime {
    WallTime(now.0.saturating_sub(u64::try_from(age.as_millis()).unwrap_or(u64::MAX)))
}

const VERSION: u64 = 1;
