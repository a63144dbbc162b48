//! The order of the steps that restore a backup, their repetition, and the abort after a failure.
//!
//! ```text
//!   probe ──> chunk 0 ──> chunk 1 ──> … ──> commit ──> the response
//!                └───────────┴──────────────────┴─> abort ──┘
//! ```
//!
//! If the backup has tokens that the cluster has deleted, the first commit only counts them for the response.

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tribune_base::bug;
use tribune_base::id::Uuid;
use tribune_base::time::Duration;
use tribune_state::restore::DELETED_TOKENS;

use super::{COUNT, ORIGIN, UploadStep};
use crate::wire::error::Error;
use crate::wire::http::{OwnedRequest, Response};

/// The upload of one backup, at the agent of the client.
#[derive(Debug)]
pub struct Upload {
    id: Uuid,
    /// Has the parameters and the token of the client.
    request: OwnedRequest,
    stage: Stage,
    /// The number of chunks that were read.
    chunks: u64,
    /// How often the current step was repeated.
    retries: u32,
    /// The datacenter of the backup. Empty: it is unknown.
    origin: String,
    /// How many of its tokens the cluster has deleted, once the leader has said so.
    deleted_tokens: Option<u64>,
}

#[derive(Debug)]
enum Stage {
    /// An abort, which changes nothing. It keeps a client without permission from occupying a thread and memory.
    Probe,
    Chunk(Bytes),
    /// With the response to an earlier attempt that may have taken effect.
    Commit(Option<Response>),
    /// With the response for the client.
    Abort(Response),
}

/// What the shell does next for an [`Upload`].
#[derive(Debug)]
pub enum UploadAction {
    /// Answer a request like one of a client, and call [`Upload::on_response`].
    Send {
        /// The request.
        request: OwnedRequest,
        /// How long to wait before.
        pause: Duration,
    },
    /// Read the next chunk of the archive, and call [`Upload::on_read`].
    Read,
    /// Send this response to the client.
    Done(Response),
}

impl Upload {
    /// Begins an upload with a new id, for the client's `request`.
    pub fn begin(id: Uuid, request: OwnedRequest) -> (Self, UploadAction) {
        let this = Self {
            id,
            request,
            stage: Stage::Probe,
            chunks: 0,
            retries: 0,
            origin: String::new(),
            deleted_tokens: None,
        };
        let action = this.send(Duration::ZERO);
        (this, action)
    }

    /// The archive names the datacenter that it is of.
    pub fn set_origin(&mut self, datacenter: String) {
        self.origin = datacenter;
    }

    /// The archive has another chunk, or has ended and is verified (`None`), or is damaged.
    pub fn on_read(&mut self, chunk: Result<Option<Bytes>, Error>) -> UploadAction {
        match chunk {
            Ok(Some(chunk)) => {
                self.chunks += 1;
                self.enter(Stage::Chunk(chunk))
            }
            Err(error) if !bug!(R55) => self.fail(error.into()),
            Ok(None) | Err(_) => self.enter(Stage::Commit(None)),
        }
    }

    /// A step has ended. It is repeated after failures of servers, so that a restore survives an election.
    pub fn on_response(&mut self, mut response: Response) -> UploadAction {
        let is_unknown = response.status == 500;
        if bug!(R54) && is_unknown {
            response = Response::empty(200);
        }
        match &mut self.stage {
            // If the abort has failed too, the leader discards the upload later.
            Stage::Abort(failure) => UploadAction::Done(failure.clone()),
            Stage::Commit(_) if response.status == 200 => {
                response.headers.extend(self.deleted_tokens.map(|it| (LEFT_OUT, it.to_string())));
                UploadAction::Done(response)
            }
            Stage::Commit(_)
                if self.deleted_tokens.is_none()
                    && let Some(count) = deleted_tokens(&response) =>
            {
                self.deleted_tokens = Some(count);
                self.send(Duration::ZERO)
            }
            Stage::Probe | Stage::Chunk(_) if response.status == 200 => UploadAction::Read,
            stage if matches!(response.status, 429 | 500..) && self.retries < RETRIES_MAX => {
                if let (Stage::Commit(unknown), true) = (stage, is_unknown) {
                    *unknown = Some(response);
                }
                self.retries += 1;
                self.send(RETRY_PAUSE)
            }
            // A later refusal does not show that the earlier attempt has changed nothing.
            Stage::Commit(Some(unknown)) => {
                let unknown = unknown.clone();
                self.fail(unknown)
            }
            Stage::Probe | Stage::Chunk(_) | Stage::Commit(None) => self.fail(response),
        }
    }

    fn fail(&mut self, response: Response) -> UploadAction {
        if self.chunks == 0 {
            return UploadAction::Done(response);
        }
        self.enter(Stage::Abort(response))
    }

    fn enter(&mut self, stage: Stage) -> UploadAction {
        (self.stage, self.retries) = (stage, 0);
        self.send(Duration::ZERO)
    }

    fn send(&self, pause: Duration) -> UploadAction {
        let (step, body) = match &self.stage {
            Stage::Probe | Stage::Abort(_) => (UploadStep::Abort, Bytes::new()),
            Stage::Chunk(chunk) => (UploadStep::Chunk(self.chunks - 1), chunk.clone()),
            Stage::Commit(_) => (UploadStep::Commit, Bytes::new()),
        };
        let mut request = OwnedRequest { body, ..self.request.for_next(&step.parameters(self.id)) };
        if step == UploadStep::Commit {
            let origin = utf8_percent_encode(&self.origin, NON_ALPHANUMERIC);
            request = request.for_next(&format!("{ORIGIN}={origin}"));
            if self.deleted_tokens.is_none() {
                request = request.for_next(COUNT);
            }
        }
        UploadAction::Send { request, pause }
    }
}

/// The number in the refusal of a commit that has only counted the deleted tokens.
fn deleted_tokens(response: &Response) -> Option<u64> {
    str::from_utf8(&response.body).ok()?.strip_prefix(DELETED_TOKENS)?.trim().parse().ok()
}

/// The header with the number of the backup's tokens that stay deleted.
const LEFT_OUT: &str = "X-Tokens-Left-Out";

const RETRIES_MAX: u32 = 3;

const RETRY_PAUSE: Duration = Duration::from_millis(500);

#[test]
fn steps_are_repeated_or_aborted_and_an_unknown_outcome_is_not_reported_as_a_refusal() {
    use crate::wire::http::{Method, Request};

    let play = |statuses: &[u16], is_intact: bool| {
        let request = Request::new(Method::Put, super::PATH, "", Bytes::new()).to_owned("n1");
        let (mut upload, mut action) = Upload::begin(Uuid(1), request);
        let end = if is_intact { Ok(None) } else { Err(Error::bad("damaged")) };
        let mut chunks = [Ok(Some("a".into())), Ok(Some("b".into())), end].into_iter();
        let (mut statuses, mut steps) = (statuses.iter(), String::new());
        loop {
            action = match action {
                UploadAction::Send { request, .. } => {
                    steps = steps + request.query.rsplit('=').next().unwrap() + " ";
                    upload.on_response(Response::empty(*statuses.next().unwrap_or(&200)))
                }
                UploadAction::Read => upload.on_read(chunks.next().unwrap()),
                UploadAction::Done(response) => return format!("{steps}{}", response.status),
            };
        }
    };
    assert_eq!(play(&[], true), "abort 0 1 commit 200");
    assert_eq!(play(&[], false), "abort 0 1 abort 400");
    assert_eq!(play(&[403], true), "abort 403");
    assert_eq!(play(&[200, 500, 429, 200, 503], true), "abort 0 0 0 1 1 commit 200");
    assert_eq!(play(&[200, 503, 503, 503, 503, 500], true), "abort 0 0 0 0 abort 503");
    assert_eq!(play(&[200, 200, 200, 503, 400], true), "abort 0 1 commit commit abort 400");
    assert_eq!(play(&[200, 200, 200, 500, 400], true), "abort 0 1 commit commit abort 500");
}
