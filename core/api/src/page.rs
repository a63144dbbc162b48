//! Pages of lists: `?limit=` and `?after=`.
//!
//! Each row has a cursor, and a page begins after the cursor of the last row that the client has. So a row that
//! exists all the time is on exactly one page. A long list without these parameters is rendered page by page too,
//! from one snapshot.

use bytes::Bytes;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use tribune_acl::{Caller, Needs, Visibility};
use tribune_base::id::Index;
use tribune_state::catalog::Position;
use tribune_state::mesh::Route;
use tribune_state::{Snapshot, Topic};

use crate::ask::Ask;
use crate::endpoint;
use crate::evaluate::{Answer, Evaluate, QueryContext, Selection};
use crate::memory::FIRST_PIECE_LEN;
use crate::plan::{Context, Plan};
use crate::wire::error::Error;
use crate::wire::http::NEXT_AFTER;
use crate::wire::json::{Json, Render};

/// One page of the list that another query returns.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct Query {
    list: Box<endpoint::Query>,
    after: Bytes,
    limit: usize,
}

/// The part of a list to render.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Page<'a> {
    /// The cursor of the row before the page. Empty for the first page.
    pub(crate) after: &'a [u8],
    /// The maximum number of rows.
    limit: usize,
    /// The page ends with the row that brings it to this length, in bytes.
    pub(crate) len_max: usize,
}

impl<'a> Page<'a> {
    /// As much of a list as is rendered in one step, which takes a few milliseconds.
    pub(crate) const FIRST: Self = Self { after: b"", limit: usize::MAX, len_max: FIRST_PIECE_LEN };

    /// A later piece of a long list.
    pub(crate) const fn piece(after: &'a [u8]) -> Self {
        Self { after, limit: usize::MAX, len_max: 64 << 10 }
    }

    /// Where to start reading a list of the catalog.
    pub(crate) fn position(self) -> Position {
        let mut parts = self.after.split(|it| *it == SEPARATOR);
        let mut next = || String::from_utf8_lossy(parts.next().unwrap_or_default()).into();
        (next(), next())
    }

    /// Renders the first of `rows`, which all come after the cursor of this page.
    pub(crate) fn render<T: Render>(
        self,
        rows: impl Iterator<Item = T>,
        cursor: impl Fn(&T) -> Vec<u8>,
    ) -> Answer {
        let (mut json, mut rows, mut rest) = (Json::with_capacity(1 << 10), (1..).zip(rows), None);
        while let Some((count, row)) = rows.next() {
            let before = json.len();
            json.raw(",");
            row.render(&mut json);
            if self.limit <= count || self.len_max <= json.len() {
                rest = rows.next().map(|_| cursor(&row).into());
                break;
            }
            json.reserve_row(json.len() - before, self.len_max);
        }
        json.enclose(0, *b"[]");
        Answer::from(json).continued_after(rest)
    }
}

impl Selection {
    /// Renders a page of a list of the catalog. `rows` begin at [`Page::position`] or earlier. They are in the
    /// order of their `key`: the name of the node, and then up to two ids.
    pub(crate) fn render<T: Render>(
        &self,
        rows: impl Iterator<Item = T>,
        cx: &QueryContext<'_>,
        key: fn(&T) -> [&str; 3],
    ) -> Result<Answer, Error> {
        if !self.has_cursors() {
            let mut rows: Vec<_> = rows.collect();
            self.sort(&mut rows, cx, |it| key(it)[0]);
            rows.truncate(cx.page.limit);
            return Ok(Json::limited(&rows, cx.answer_max)?.into());
        }
        let after = cx.page.after;
        let mut rows =
            rows.skip_while(|it| !after.is_empty() && parts(&cursor(key(it))).le(parts(after)));
        let answer = cx.page.render(rows.by_ref(), |it| cursor(key(it)));
        // A later piece of a long list cannot be refused, so count the steps for all rows now.
        if self.filter.is_some() && after.is_empty() && cx.page.limit == usize::MAX {
            rows.for_each(drop);
        }
        Ok(answer)
    }

    /// Whether the rows are in the order of their keys.
    fn has_cursors(&self) -> bool {
        self.near.is_none() && self.route == Route::Direct && self.preferred_zone.is_none()
    }
}

fn cursor([node, first, second]: [&str; 3]) -> Vec<u8> {
    [&node.to_ascii_lowercase(), first, second].map(str::as_bytes).join(&SEPARATOR)
}

fn parts(cursor: &[u8]) -> impl Iterator<Item = &[u8]> {
    cursor.split(|it| *it == SEPARATOR)
}

impl Ask<'_> {
    /// Reads a list, or the page of it that the parameters select.
    pub(crate) fn list<Q: Evaluate + Into<endpoint::Query>>(&self, list: Q) -> Result<Plan, Error> {
        let (limit, after) = (self.filled("limit"), self.bytes("after"));
        if limit.is_none() && after.is_empty() {
            return self.read(list);
        }
        if !after.is_empty() && list.selection().is_some_and(|it| it.preferred_zone.is_some()) {
            return Err(Error::bad("Cannot specify ?after with ?prefer-zone"));
        }
        if !after.is_empty() && list.selection().is_some_and(|it| !it.has_cursors()) {
            return Err(Error::bad(
                "Cannot specify ?after with ?near, or for proxies and gateways",
            ));
        }
        let limit = limit.map_or(Ok(usize::MAX), str::parse).ok().filter(|it| *it != 0);
        let limit = limit.ok_or_else(|| Error::bad("Invalid limit: must be a positive number"))?;
        self.read(Query { list: Box::new(list.into()), after, limit })
    }
}

/// A page has the index of its whole list.
impl Evaluate for Query {
    fn topic(&self) -> Topic {
        self.list.topic()
    }

    fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
        let page = Page { after: &self.after, limit: self.limit, ..cx.page };
        self.list.module().evaluate(&QueryContext { page, ..*cx })
    }

    fn needs(&self, context: &Context, needs: &mut Needs<'_>) {
        self.list.module().needs(context, needs);
    }

    fn visibility(&self, caller: &Caller) -> Visibility {
        self.list.module().visibility(caller)
    }

    fn index(&self, snapshot: &Snapshot) -> Index {
        self.list.index(snapshot)
    }

    fn is_cacheable(&self) -> bool {
        false
    }

    fn may_hide_changes(&self) -> bool {
        self.list.may_hide_changes()
    }

    fn signal(&self, snapshot: &Snapshot) -> Option<Topic> {
        self.list.signal(snapshot)
    }

    fn is_discovery(&self) -> bool {
        self.list.is_discovery()
    }
}

impl endpoint::Query {
    /// Whether the client has asked for one page of a list.
    pub const fn is_page(&self) -> bool {
        matches!(self, Self::Page(_))
    }

    /// The query without `?limit=` and `?after=`.
    pub fn unpaged(&self) -> &Self {
        if let Self::Page(page) = self { &page.list } else { self }
    }
}

impl From<Query> for endpoint::Query {
    fn from(query: Query) -> Self {
        Self::Page(query)
    }
}

/// The header that tells a client where the next page begins. Its value is ready for `?after=`.
pub fn header(cursor: &[u8]) -> (&'static str, String) {
    (NEXT_AFTER, percent_encode(cursor, ESCAPED).to_string())
}

const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

/// Separates the parts of a cursor in the catalog. UTF-8 does not use this byte.
const SEPARATOR: u8 = 0xff;
