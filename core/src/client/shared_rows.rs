//! The rows of one subject at a client agent. The views of all tokens share them, because each may read them all.

use std::collections::BTreeSet;
use std::sync::Arc;

use tribune_base::id::Index;
use tribune_state::excerpt::{Excerpt, Subject, Update};

use super::amendment::{Amended, Amendment, Knowledge};
use crate::view::shown::{LocalView, Rendered};
use crate::wire::subscription::ViewId;

#[derive(Debug)]
pub(super) struct SharedRows {
    /// The views that a server has granted.
    pub(super) views: BTreeSet<ViewId>,
    /// The rows as the servers have them.
    pub(super) original: Excerpt,
    /// Whether these are from the history of the current servers. Otherwise the next update must be whole.
    pub(super) has_history: bool,
    /// The rows as lookups see them. `None`: they have to be published again.
    pub(super) shown: Option<Arc<LocalView>>,
    amendment: Amendment,
    /// The least index of the shown rows. An amendment raises it, because clients ignore an answer with a known index.
    raised: Index,
}

impl SharedRows {
    pub(super) fn new(subject: Subject) -> Self {
        let (views, has_history, shown, amendment, raised) = Default::default();
        Self { views, original: Excerpt::new(subject), has_history, shown, amendment, raised }
    }

    /// Applies the update of a view, unless that of another one has brought the same rows. Returns whether the rows are
    /// intact.
    pub(super) fn update(&mut self, view: ViewId, update: &Update) -> bool {
        let is_first = self.views.insert(view);
        let is_known = update.at <= self.original.state().index()
            || is_first && update.version() == self.version();
        if self.has_history && is_known {
            return true;
        }
        if update.version() <= self.raised {
            self.raised = self.raised.next();
        }
        self.shown = None;
        self.has_history =
            (update.is_whole || self.has_history) && self.original.apply(update).is_ok();
        self.has_history
    }

    /// Applies what the agent knows besides the rows. Returns whether [`shown`](Self::shown) is new.
    pub(super) fn amend(&mut self, knowledge: &Knowledge<'_>, rendered: &Arc<Rendered>) -> bool {
        let Amended { amendment, mut rows, mut before_failures } = knowledge.apply(&self.original);
        if amendment != self.amendment {
            (self.raised, self.amendment) = (self.raised.max(self.version()).next(), amendment);
        } else if self.shown.is_some() {
            return false;
        }
        before_failures.iter_mut().chain([&mut rows]).for_each(|it| it.raise_index(self.raised));
        let rows = (rows, before_failures.map(Box::new));
        self.shown = Some(Arc::new(LocalView::new(rows, self.raised != Index(0), rendered)));
        true
    }

    /// The size of the rows, in bytes.
    pub(super) fn size(&self) -> usize {
        self.original.state().size()
    }

    fn version(&self) -> Index {
        self.original.subject().version(self.original.state())
    }
}
