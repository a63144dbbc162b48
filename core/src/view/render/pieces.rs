//! Long lists, rendered piece by piece from one view.

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tribune_acl::Visibility;
use tribune_api::plan::Query;

use super::Question;
use crate::view::View;

/// The body of a long list. Clones share the pieces: the fastest client renders a piece, and the slowest one frees
/// it. A client that is far ahead renders its own.
#[derive(Clone, Debug)]
pub struct Pieces {
    list: Arc<List>,
    /// The rest of the current piece.
    unsent: Bytes,
    next: Option<Arc<Piece>>,
}

#[derive(Debug)]
struct List {
    view: View,
    query: Query,
    visibility: Visibility,
    pretty: bool,
    /// The length of the pieces that slower clients have yet to take.
    kept_len: Arc<AtomicUsize>,
}

#[derive(Debug)]
struct Piece {
    /// The cursor of the last row before this piece.
    after: Bytes,
    rendered: OnceLock<(Rendered, Kept)>,
}

/// The part of [`List::kept_len`] for one piece.
#[derive(Debug)]
struct Kept(Arc<AtomicUsize>, usize);

/// The bytes of a piece, and the piece after it.
type Rendered = (Bytes, Option<Arc<Piece>>);

impl Pieces {
    /// The list whose first rows are in the JSON array `first`, and whose other rows follow the cursor `rest`.
    pub(super) fn new(
        view: &View,
        (query, visibility, pretty): Question<'_>,
        first: Bytes,
        rest: Bytes,
    ) -> Self {
        let list = List {
            view: view.clone(),
            query: query.clone(),
            visibility: visibility.clone(),
            pretty,
            kept_len: Arc::default(),
        };
        let (unsent, next) = list.link(first, Some(rest));
        Self { list: list.into(), unsent, next }
    }

    /// The pieces of the same list that follow a [`cursor`](Self::cursor). They share no bytes with these.
    #[must_use]
    pub fn after(&self, after: Bytes) -> Self {
        let next = Some(Piece { after, rendered: OnceLock::new() }.into());
        Self { list: Arc::clone(&self.list), unsent: Bytes::new(), next }
    }

    /// The cursor of the last row of the current piece, if more rows follow.
    pub fn cursor(&self) -> Option<&[u8]> {
        self.next.as_ref().map(|it| &*it.after)
    }

    /// The rest of the current piece. A caller may replace it by equal bytes.
    pub const fn current_mut(&mut self) -> &mut Bytes {
        &mut self.unsent
    }

    /// The rest of the current piece, or else the whole next one.
    pub fn next_rendered(&mut self) -> Option<Bytes> {
        self.next_up_to(usize::MAX)
    }

    fn next_up_to(&mut self, len_max: usize) -> Option<Bytes> {
        if self.unsent.is_empty() {
            let piece = self.next.take()?;
            (self.unsent, self.next) = self.list.share(&piece);
        }
        Some(self.unsent.split_to(self.unsent.len().min(len_max)))
    }
}

impl List {
    fn share(&self, piece: &Piece) -> Rendered {
        if piece.rendered.get().is_none() && KEPT_LEN_MAX < self.kept_len.load(Relaxed) {
            return self.render(&piece.after);
        }
        let keep = || {
            let rendered = self.render(&piece.after);
            let kept = Kept(Arc::clone(&self.kept_len), rendered.0.len());
            kept.0.fetch_add(kept.1, Relaxed);
            (rendered, kept)
        };
        piece.rendered.get_or_init(keep).0.clone()
    }

    fn render(&self, after: &[u8]) -> Rendered {
        let View { snapshot, coordinates, context, .. } = &self.view;
        let rows = snapshot.reader(&self.visibility);
        let (array, rest) =
            self.query.evaluate_after(after, rows, coordinates, context, self.pretty);
        let mut bytes = Vec::from(array);
        bytes[0] = b',';
        self.link(bytes.into(), rest)
    }

    /// Removes the end of the array if more rows follow.
    fn link(&self, mut bytes: Bytes, rest: Option<Bytes>) -> Rendered {
        if rest.is_some() {
            let end = if self.pretty { "\n]\n" } else { "]" };
            bytes.truncate(bytes.len() - end.len());
        }
        (bytes, rest.map(|after| Piece { after, rendered: OnceLock::new() }.into()))
    }
}

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        self.next_up_to(SEND_LEN_MAX)
    }
}

/// Frees the following pieces in a loop, because recursion could overflow the stack.
impl Drop for Piece {
    fn drop(&mut self) {
        while let Some(mut next) = self.rendered.take().and_then(|it| Arc::into_inner(it.0.1?)) {
            self.rendered = std::mem::take(&mut next.rendered);
        }
    }
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Relaxed);
    }
}

/// A stalled client keeps this many bytes of the pieces that others have rendered.
const KEPT_LEN_MAX: usize = 2 << 20;

/// A longer piece is sent in several steps, between which other tasks can run.
const SEND_LEN_MAX: usize = 80 << 10;
