//! Long lists of keys, rendered piece by piece.

use bytes::Bytes;
use tribune_acl::Visibility;
use tribune_state::Snapshot;

use super::{Query, Row};
use crate::json::{Json, Render as _, Text};
use crate::pretty;

/// The body of a long list of keys with their values. It holds a snapshot, and renders one piece at a
/// time.
#[derive(Clone, Debug)]
pub struct Pieces {
    snapshot: Snapshot,
    visibility: Visibility,
    prefix: Bytes,
    /// The key that the next piece begins with; `None` after the last piece.
    next: Option<Bytes>,
    begun: bool,
    /// Whether the JSON is indented.
    pretty: bool,
}

impl Query {
    /// The body of the answer in pieces, if it is too long to be rendered at once. The status is then
    /// 200, and the content JSON.
    pub fn pieces(
        &self,
        snapshot: &Snapshot,
        visibility: &Visibility,
        pretty: bool,
    ) -> Option<Pieces> {
        let Self::Prefix { prefix } = self else { return None };
        let (mut len, mut entries) = (0, snapshot.reader(visibility).kv_from(prefix, prefix));
        let is_long = entries.any(|(key, entry)| {
            len += ENTRY_LEN + key.len() + entry.value().len().div_ceil(3) * 4;
            LONG_LEN < len
        });
        drop(entries);
        is_long.then(|| Pieces {
            snapshot: snapshot.clone(),
            visibility: visibility.clone(),
            prefix: prefix.clone(),
            next: Some(prefix.clone()),
            begun: false,
            pretty,
        })
    }
}

impl Iterator for Pieces {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let from = self.next.take()?;
        let mut json = Json::with_capacity(PIECE_LEN + PIECE_LEN / 4);
        let depth = usize::from(self.begun);
        for (key, entry) in self.snapshot.reader(&self.visibility).kv_from(&self.prefix, &from) {
            if PIECE_LEN <= json.len() {
                self.next = Some(Bytes::copy_from_slice(key));
                break;
            }
            json.raw(if self.begun { "," } else { "[" });
            self.begun = true;
            Row { key: Text(key), entry }.render(&mut json);
        }
        let is_last = self.next.is_none();
        if is_last {
            json.raw("]");
        }
        let compact = json.into_bytes();
        if !self.pretty {
            return Some(compact.into());
        }
        let mut indented = pretty::indent_part(&compact, depth);
        if is_last {
            indented.push(b'\n');
        }
        Some(indented.into())
    }
}

/// The longest list that is rendered at once, in bytes. This blocks the thread for one or two
/// milliseconds.
const LONG_LEN: usize = 1 << 20;

/// The length of an entry in JSON without its key and value, roughly, in bytes.
const ENTRY_LEN: usize = 100;

/// How long a piece is, in bytes, unless its last value makes it longer.
const PIECE_LEN: usize = 128 << 10;

#[cfg(test)]
mod tests {
    use tribune_base::id::Index;
    use tribune_state::{Command, Store, kv};

    use super::*;
    use crate::coordinate::Coordinates;
    use crate::plan::{self, Context};

    fn store(count: u32) -> Store {
        let mut store = Store::default();
        for n in 0..count {
            let (key, value) = (format!("a/{n:05}").into(), "\"x\"".repeat(100).into());
            let command = Command::Kv(kv::Command::Set { key, value, flags: n.into() });
            store.apply(Index(u64::from(n) + 1), &command.into());
        }
        store
    }

    #[test]
    fn the_pieces_of_a_long_list_form_the_whole_answer() {
        let store = store(3_000);
        for prefix in ["", "a/", "a/0"] {
            let prefix = Bytes::from_static(prefix.as_bytes());
            let query = Query::Prefix { prefix };
            let (coordinates, context) = (Coordinates::default(), Context::new("dc1", "n1"));
            let whole = plan::Query::from(query.clone());
            let whole = whole.evaluate(store.view().all(), &coordinates, &context, false).body;
            for (pretty, want) in [(false, whole.to_vec()), (true, pretty::indent(&whole))] {
                let pieces = query.pieces(store.view(), &Visibility::All, pretty).unwrap();
                let pieces: Vec<_> = pieces.collect();
                assert!(8 < pieces.len(), "{} pieces", pieces.len());
                assert!(pieces.iter().all(|it| it.len() < 2 * PIECE_LEN), "a piece is too long");
                assert!(pieces.concat() == want, "{query:?}, pretty: {pretty}");
            }
        }
    }

    #[test]
    fn a_short_list_has_no_pieces() {
        let store = store(1_000);
        for prefix in ["", "a/", "b/"] {
            let query = Query::Prefix { prefix: prefix.into() };
            assert!(query.pieces(store.view(), &Visibility::All, false).is_none(), "{prefix:?}");
        }
    }
}
