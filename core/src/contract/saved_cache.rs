//! The file in which a client agent keeps its views and its last answers for DNS, so that it can restart in an outage.
//!
//! ```text
//!   start:  file ──> Agent::start ──> the last answers, for the shell
//!   later:  Job::SaveCache ──> CacheJob::write, on another thread ──> file ──> ShellInput::CacheSaved
//! ```
//!
//! A new name is saved after a tenth of a second, and changed instances after five seconds. For a file of 4 MiB, these
//! times grow to one second and 25 seconds. The agent also saves the file when it is cut off and when it stops. If it
//! cannot write the file, the diagnosis reports `cache_unsaved`.
//!
//! # What holds
//!
//! * The file has the digests of tokens, and never their secrets.
//! * What the file restores answers only while no server does, and under the rules of any outage. Its age goes on counting,
//!   up to a limit.
//! * After a token has lost rows, the file is replaced at once. If that fails, the shell removes the file. It keeps the file
//!   after any other failed save, and the agent then watches the tokens in it.
//! * A file that is damaged, too old, or from another agent or cluster, is ignored with a warning.
//! * The clock may be wrong at a start, so the file stays as it is until a server has answered. A date in the future leaves the
//!   age unknown. It then counts from the start until the clock is set, and tokens that expire get no answers.

mod file;

use std::io;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use tribune_api::http::Response;
use tribune_base::id::{ClusterId, Index};
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, WallTime};
use tribune_state::excerpt::{Excerpt, Subject, Update};

pub use self::file::CacheFile;
pub(crate) use self::file::{CacheFileError, Head, Reader};
use crate::wire::subscription::Grant;

/// The default of the age up to which restored views answer.
pub const AGE_MAX: Duration = Duration::from_hours(72);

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
    pub(crate) head: Head,
    pub(crate) subjects: Vec<(Excerpt, Vec<SavedView>)>,
    /// The tokens of the last answers. A view has its own [`Grant`].
    pub(crate) tokens: Vec<SavedToken>,
    /// Whether a token has lost rows that the old file has.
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

impl CacheScope {
    pub(crate) fn covers(self, subject: &Subject) -> bool {
        let is_discovery = matches!(subject, Subject::Service(_) | Subject::Node(_));
        self == Self::All || self == Self::Discovery && is_discovery
    }
}

impl CacheJob {
    /// Returns the content of the file. This takes about as long as to encode a snapshot of that size.
    pub fn encode(self, answers: Vec<SavedAnswer>) -> Bytes {
        let mut bytes = Vec::new();
        self.write(answers, &mut bytes).expect("writing to memory does not fail");
        bytes.into()
    }

    /// The same without a copy in memory. Returns the length of the file.
    pub fn write(
        mut self,
        mut answers: Vec<SavedAnswer>,
        file: &mut dyn io::Write,
    ) -> io::Result<usize> {
        self.tokens.retain(|it| answers.iter().any(|answer| answer.key.token() == it.token));
        // The agent would not learn when such a token ends.
        answers.retain(|answer| {
            !self.head.has_acl || self.tokens.iter().any(|it| it.token == answer.key.token())
        });
        file::write(self, &answers, file)
    }
}

/// The age of what was saved `then`, or zero if that is in the future.
pub(crate) const fn age(then: WallTime, now: WallTime) -> Duration {
    Duration::from_millis(now.0.saturating_sub(then.0))
}

/// Questions share a response only if their keys are equal, or differ in nothing but the format.
#[derive(Clone, Debug, Decode, Default, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub struct AnswerKey {
    #[n(0)]
    pub(crate) token: Option<Digest>,
    /// What the name stands for, however it is spelled.
    #[n(1)]
    pub(crate) meaning: String,
    #[n(2)]
    pub(crate) tag: Option<String>,
    /// The subject whose view could answer the question.
    #[n(3)]
    pub(crate) subject: Option<Subject>,
    #[cbor(n(4), with = "minicbor::bytes")]
    pub(crate) form: Vec<u8>,
    #[n(5)]
    pub(crate) format: u32,
}

impl AnswerKey {
    /// The token of the question. `None`: the anonymous one.
    pub const fn token(&self) -> Option<Digest> {
        self.token
    }
}
