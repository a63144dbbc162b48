//! Executes the actions of an [`Upload`]. The backup is an earlier state of the same cluster.

use std::collections::VecDeque;

use bytes::Bytes;
use tribune_api::error::Error;
use tribune_api::http::{Method, OwnedRequest, Request, Response};
use tribune_api::snapshot::{PATH, Upload, UploadAction};
use tribune_base::id::{Index, Uuid};
use tribune_state::Snapshot;
use tribune_state::snapshot::DecodedChunk;

use super::{Host, HostEvent, Sender, World};
use crate::trace::Place;
use crate::world::Operation;

/// The task of a shell that restores a backup.
#[derive(Debug)]
pub(super) struct Uploading {
    upload: Upload,
    /// The chunks that were not read yet.
    chunks: VecDeque<Bytes>,
    /// Whether the checksums after the chunks are wrong.
    is_damaged: bool,
}

impl Host {
    /// How many entries its restores may still add to the log: each has a probe, two chunks and a last step.
    pub(in crate::world) fn upload_steps(&self) -> usize {
        self.shell.uploads.len() * 4
    }

    /// The lengths of the chunks that its restores have not read yet.
    pub(in crate::world) fn unread_chunks(&self) -> impl Iterator<Item = usize> {
        self.shell.uploads.values().flat_map(|it| it.chunks.iter().map(Bytes::len))
    }
}

impl World {
    /// Begins to restore the state from before the last `age` entries, for the fault with the number `item`.
    pub(in crate::world) fn restore(
        &mut self,
        item: usize,
        n: usize,
        age: usize,
        is_damaged: bool,
    ) {
        if !self.hosts[n].is_running() {
            return;
        }
        let (truth, id) = (&self.oracles.primary.truth, Uuid::from_entropy(item as u128));
        // A backup from before the first rows would lack the management token.
        let first = if self.access.has_first_rows() { 2 } else { 0 };
        let at = truth.len().saturating_sub(age + 1).max(first);
        let Some(backup) = truth.get(Index(at as u64)).map(|it| it.state.to_backup()) else {
            return;
        };
        let request = Request::new(Method::Put, PATH, "force&deleted-tokens", Bytes::new());
        let (upload, action) = Upload::begin(id, request.to_owned(&self.hosts[n].name));
        let chunks = chunks(&backup);
        self.hosts[n].shell.uploads.insert(id, Uploading { upload, chunks, is_damaged });
        self.oracles.primary.on_upload(id, backup, is_damaged);
        self.advance_upload(n, id, action);
    }

    pub(super) fn send_upload_step(&mut self, n: usize, id: Uuid, request: OwnedRequest) {
        self.note(Place::Host(n), "upload", 0, || request.query.clone());
        self.step(n, |world| world.serve_operator(n, Sender::Upload(id), request));
    }

    pub(super) fn on_upload_response(&mut self, n: usize, id: Uuid, response: Response) {
        self.note(Place::Host(n), "upload", response.status.into(), || {
            format!("{id}: {response:?}")
        });
        let action = self.uploading(n, id).upload.on_response(response);
        self.advance_upload(n, id, action);
    }

    fn advance_upload(&mut self, n: usize, id: Uuid, action: UploadAction) {
        match action {
            UploadAction::Send { request, pause } => {
                self.schedule(n, self.now + pause, HostEvent::Upload(id, request.into()));
            }
            UploadAction::Read => {
                let it = self.uploading(n, id);
                let action = it.upload.on_read(match it.chunks.pop_front() {
                    None if it.is_damaged => Err(Error::bad("the checksums are wrong")),
                    chunk => Ok(chunk),
                });
                self.advance_upload(n, id, action);
            }
            UploadAction::Done(response) => {
                self.hosts[n].shell.uploads.remove(&id);
                let oracle = &mut self.oracles.primary;
                oracle.restores.on_response(&mut oracle.report, id, response.status);
                self.count_if(response.status == 200, Operation::Restore);
            }
        }
    }

    fn uploading(&mut self, n: usize, id: Uuid) -> &mut Uploading {
        self.hosts[n].shell.uploads.get_mut(&id).expect("an upload has one step at a time")
    }
}

/// Returns the chunks of a backup. A simulated state would fit into one, so it is cut between two records.
fn chunks(backup: &Snapshot) -> VecDeque<Bytes> {
    let mut chunks = VecDeque::from(backup.to_chunks());
    let len = chunks[0].len();
    if let Some(at) =
        (len / 4..len).find(|it| 0 < *it && DecodedChunk::new(&chunks[0][..*it], true).is_ok())
    {
        let first = chunks[0].split_to(at);
        chunks.push_front(first);
    }
    chunks
}
