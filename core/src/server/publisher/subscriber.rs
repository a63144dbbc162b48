//! The views of one agent at its server: their tokens, and what they lack.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeBounds;

use tribune_acl::{Access, Caller, Resource};
use tribune_base::bug;
use tribune_base::id::Index;
use tribune_base::secret::{Digest, Secret};
use tribune_state::WatchId;
use tribune_state::acl::ANONYMOUS_SECRET;
use tribune_state::excerpt::Subject;

use super::feeds::{Feeds, Lack};
use crate::cx::Cx;
use crate::server::replica::Replica;
use crate::wire::subscription::{Changed, Grant, NAME_LEN_MAX, VIEWS_MAX, ViewId, Wanted};

/// The views of the agent at one connection.
#[derive(Debug)]
pub(super) struct Views {
    connection: u64,
    views: BTreeMap<ViewId, Followed>,
    /// The views that may lack a change, and those that are refused until the agent drops them. These are not in
    /// `views`.
    due: BTreeSet<ViewId>,
    /// The callers for the tokens of `views`, as they were when the views were last checked.
    callers: BTreeMap<Option<Digest>, Option<Caller>>,
    /// If the last delivery was not complete: the first view that it has left out, and its limit in bytes.
    backlog: Option<(ViewId, usize)>,
}

#[derive(Debug)]
struct Followed {
    feed: WatchId,
    token: Option<Digest>,
    /// The agent has all changes up to this index.
    known: Index,
}

/// The content of a delivery.
#[derive(Debug, Default)]
pub(super) struct News {
    pub(super) changed: Vec<Changed>,
    pub(super) refused: Vec<ViewId>,
    /// The length of all rows, in bytes.
    pub(super) len: usize,
    /// Whether more is due than fits.
    pub(super) has_more: bool,
}

impl Views {
    pub(super) const fn new(connection: u64) -> Self {
        Self {
            connection,
            views: BTreeMap::new(),
            due: BTreeSet::new(),
            callers: BTreeMap::new(),
            backlog: None,
        }
    }

    /// Adds a view, or records which changes it has.
    pub(super) fn want(&mut self, cx: &Cx, replica: &Replica, feeds: &mut Feeds, wanted: Wanted) {
        let Wanted { id, known, subject, token } = wanted;
        if let Some(view) = self.views.get_mut(&id) {
            // The agent may not have got the last update.
            view.known = known;
            self.due.insert(id);
            return;
        }
        // A refusal is final, because the agent may have missed changes since.
        if 2 * VIEWS_MAX <= self.due.len() || !self.due.insert(id) {
            return;
        }
        let token = token.as_ref().map(Secret::digest);
        let caller = replica.caller(cx, token);
        let fits = self.views.len() < VIEWS_MAX && subject.name().len() <= NAME_LEN_MAX;
        if fits
            && permits(cx, caller.as_ref(), &subject)
            && let Some(feed) = feeds.join(
                replica.view(),
                subject,
                (self.connection, id),
                cx.config().context.state_max,
            )
        {
            if self.callers.insert(token, caller).is_none() {
                feeds.rechecks.insert(digest_of(token), (self.connection, token));
            }
            self.views.insert(id, Followed { feed, token, known });
        }
    }

    /// Forgets a view that the agent has dropped.
    pub(super) fn remove(&mut self, feeds: &mut Feeds, id: ViewId) {
        self.refuse(feeds, id);
        self.due.remove(&id);
        if self.views.len() < self.callers.len() / 2 {
            let tokens: BTreeSet<_> = self.views.values().map(|it| it.token).collect();
            self.keep_callers(feeds, &tokens);
        }
    }

    fn keep_callers(&mut self, feeds: &mut Feeds, tokens: &BTreeSet<Option<Digest>>) {
        for (token, _) in self.callers.extract_if(.., |it, _| !tokens.contains(it)) {
            feeds.rechecks.remove(digest_of(token), (self.connection, token));
        }
    }

    fn refuse(&mut self, feeds: &mut Feeds, id: ViewId) {
        if let Some(view) = self.views.remove(&id) {
            feeds.leave(view.feed, (self.connection, id));
            self.due.insert(id);
        }
    }

    /// Forgets all views.
    pub(super) fn clear(&mut self, feeds: &mut Feeds) {
        self.views.iter().for_each(|(id, it)| feeds.leave(it.feed, (self.connection, *id)));
        self.keep_callers(feeds, &BTreeSet::new());
        *self = Self::new(self.connection);
    }

    /// The subject of a view has changed.
    pub(super) fn mark(&mut self, id: ViewId) {
        self.due.insert(id);
    }

    /// Refuses the views that these tokens may no longer read. Returns whether there were any.
    pub(super) fn recheck(
        &mut self,
        cx: &Cx,
        replica: &Replica,
        feeds: &mut Feeds,
        tokens: impl RangeBounds<Option<Digest>>,
    ) -> bool {
        let mut refused = Vec::new();
        for (token, known) in self.callers.range_mut(tokens).filter(|_| !bug!(V04)) {
            let caller = replica.caller(cx, *token);
            if caller == *known {
                continue;
            }
            let accessor = |it: &Option<Caller>| it.as_ref().map(|it| it.accessor);
            let is_other = accessor(&caller) != accessor(known);
            let is_lost = |it: &Followed| {
                it.token == *token
                    && (is_other || !permits(cx, caller.as_ref(), feeds.subject(it.feed)))
            };
            refused.extend(self.views.iter().filter(|it| is_lost(it.1)).map(|it| *it.0));
            *known = caller;
        }
        refused.iter().for_each(|it| self.refuse(feeds, *it));
        !refused.is_empty()
    }

    /// What the agent lacks. A view stays due until a poll has confirmed its update.
    ///
    /// After an incomplete delivery, the next one continues where it has ended, so that busy views starve no other. It
    /// is also longer, because only a complete one confirms the views.
    pub(super) fn news(&mut self, cx: &Cx, replica: &Replica, feeds: &mut Feeds) -> News {
        let (mut news, state) = (News::default(), replica.view());
        let backlog = self.backlog.take().filter(|_| !bug!(V12));
        let (first, len_max) = backlog
            .map_or((ViewId(0), DELIVERY_LEN), |(id, len)| (id, DELIVERY_LEN_MAX.min(2 * len)));
        let due: Vec<_> = self.due.range(first..).chain(self.due.range(..first)).copied().collect();
        for id in due {
            let Some(view) = self.views.get_mut(&id) else {
                news.refused.push(id);
                continue;
            };
            news.has_more = len_max <= news.len.max(feeds.work);
            if news.has_more {
                self.backlog.get_or_insert((id, len_max));
                continue;
            }
            match feeds.lack(
                (cx.now(), cx.config().context.state_max),
                state,
                view.feed,
                view.known,
            ) {
                Lack::Nothing => {
                    view.known = state.index().max(view.known);
                    self.due.remove(&id);
                }
                Lack::Update(update) => {
                    let caller = self.callers.get(&view.token).and_then(Option::as_ref);
                    let token = caller.and_then(|it| state.token(&it.token?)?.0.token());
                    let grant = Grant {
                        accessor: caller.and_then(|it| it.accessor),
                        expires: token.and_then(|it| it.expires),
                        reads_none: caller
                            .filter(|it| reads_none(it, feeds.subject(view.feed)))
                            .map(|_| true),
                    };
                    news.len += update.rows_len();
                    news.changed.push(Changed { id, update, grant });
                }
                Lack::TooMuch => {
                    self.refuse(feeds, id);
                    news.refused.push(id);
                }
            }
        }
        news
    }

    /// The number of views.
    pub(super) fn len(&self) -> usize {
        self.views.len()
    }
}

/// Whether a caller may see no row like those of a service or a node.
fn reads_none(caller: &Caller, subject: &Subject) -> bool {
    let reads_no = |it| caller.permissions.reads_no(it);
    match subject {
        Subject::Service(_) => reads_no(Resource::Service) || reads_no(Resource::Node),
        Subject::Node(_) => reads_no(Resource::Node),
        Subject::Key(_) | Subject::Prefix(_) | Subject::Folder(_) => false,
    }
}

fn digest_of(token: Option<Digest>) -> Digest {
    token.unwrap_or_else(|| ANONYMOUS_SECRET.digest())
}

/// Whether a caller may read all rows of a subject. In the permissive mode, other lookups go to the servers, which
/// report them.
fn permits(cx: &Cx, caller: Option<&Caller>, subject: &Subject) -> bool {
    let Some(caller) = caller else { return false };
    let permissions = caller.enforced.as_ref().unwrap_or(&caller.permissions);
    let checked = permissions.check(|needs| {
        subject.needs(needs);
        if matches!(subject, Subject::Prefix(_) | Subject::Folder(_)) && cx.acl().key_list_policy {
            needs.one(Resource::Key, subject.name(), Access::List);
        }
    });
    checked.is_ok()
}

/// A delivery ends with the update that brings its length or its work to this number of bytes.
const DELIVERY_LEN: usize = 1 << 20;
const DELIVERY_LEN_MAX: usize = 4 << 20;
