//! Long lists, rendered piece by piece from one view.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use tribune_acl::Visibility;
use tribune_api::plan::Query;

use super::Question;
use crate::view::View;

/// The body of a long list. Clones share the pieces: the fastest client renders a piece, and the slowest one frees
/// it.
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
}

#[derive(Debug)]
struct Piece {
    /// The cursor of the last row before this piece.
    after: Bytes,
    rendered: OnceLock<Rendered>,
}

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

    /// The rest of the current piece, or else the whole next one.
    pub fn next_rendered(&mut self) -> Option<Bytes> {
        self.next_up_to(usize::MAX)
    }

    fn next_up_to(&mut self, len_max: usize) -> Option<Bytes> {
        if self.unsent.is_empty() {
            let piece = self.next.take()?;
            (self.unsent, self.next) =
                piece.rendered.get_or_init(|| self.list.render(&piece.after)).clone();
        }
        Some(self.unsent.split_to(self.unsent.len().min(len_max)))
    }
}

impl List {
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
        while let Some(mut next) = self.rendered.take().and_then(|it| Arc::into_inner(it.1?)) {
            self.rendered = std::mem::take(&mut next.rendered);
        }
    }
}

/// A longer piece is sent in several steps, between which other tasks can run.
const SEND_LEN_MAX: usize = 80 << 10;
