//! The views in the [saved cache](crate::saved_cache).
//!
//! The file has no secrets, and a server needs the secret of a view's token. The agent knows those of its own tokens, and learns
//! others from lookups. A restored view without one answers only until a server is back.

use std::collections::BTreeSet;

use tribune_api::acl::{AgentToken, Settings};
use tribune_base::secret::Secret;
use tribune_base::time::Instant;
use tribune_local::LocalServices;
use tribune_state::catalog::fold;
use tribune_state::excerpt::{Excerpt, Subject};

use super::{Class, Entry, Table};
use crate::client::amendment::Knowledge;
use crate::contract::saved_cache::{CacheChange, CacheScope, SavedSubject, SavedView};
use crate::wire::subscription::{Changed, ViewId};

impl Entry {
    pub(super) const fn lacks_secret(&self) -> bool {
        self.key.0.is_some() && self.token.is_none()
    }
}

impl Table {
    /// Adds the views of an earlier run, as far as they fit into `size_max` bytes.
    pub(in crate::client) fn restore(
        &mut self,
        now: Instant,
        subjects: &mut dyn Iterator<Item = SavedSubject>,
        size_max: usize,
        knowledge: &Knowledge<'_>,
    ) {
        for SavedSubject { subject, rows, views } in subjects {
            for SavedView { token, grant } in views {
                let key = (token, subject.clone());
                if let Some(id) = self.touch(now, (key, None), size_max, |_| false) {
                    self.update(
                        now,
                        &Changed { id, update: rows.clone(), grant },
                        size_max,
                        knowledge,
                    );
                }
            }
        }
        self.forget_history();
        self.restored = self.views.keys().copied().collect();
    }

    /// Gives the restored views of the agent's own tokens their secrets.
    pub(in crate::client) fn find_secrets(&mut self, settings: &Settings) {
        let own = [AgentToken::Dns, AgentToken::Default].map(|it| settings.token(&[it]));
        for id in self.restored.clone() {
            let digest = self.views.get(&id).and_then(|it| it.key.0);
            let token = own.into_iter().flatten().find(|it| Some(it.digest) == digest);
            self.set_secret(id, token.map(|it| it.secret.clone()));
        }
    }

    /// If a view lacks its secret, it takes this one, and the next poll lists it.
    pub(super) fn set_secret(&mut self, id: ViewId, token: Option<Secret>) {
        if token.is_some()
            && let Some(entry) = self.views.get_mut(&id).filter(|it| it.lacks_secret())
        {
            entry.token = token;
            self.unconfirmed.insert(id, false);
        }
    }

    /// Drops the restored views that no server has updated. They are too old, or a confirmation must not count for them.
    pub(in crate::client) fn drop_restored(&mut self) {
        for id in std::mem::take(&mut self.restored) {
            self.remove(id);
        }
    }

    /// The rows of the servers in this scope, each with its views. An empty view answers nothing in an outage, unless
    /// it is about this agent's node or services. The servers remove those when the agent leaves.
    pub(in crate::client) fn to_saved(
        &self,
        scope: CacheScope,
        local: &LocalServices,
    ) -> Vec<(Excerpt, Vec<SavedView>)> {
        let services: BTreeSet<_> =
            local.services().map(|it| Subject::Service(fold(&it.name))).collect();
        let node = Subject::Node(fold(&local.node().name));
        let view = |id| {
            let entry: &Entry = self.views.get(id)?;
            Some(SavedView { token: entry.key.0, grant: entry.grant? })
        };
        let mut all = Vec::new();
        for (subject, rows) in self.rows.iter().filter(|it| scope.covers(it.0)) {
            let mut saved = rows.original.clone();
            if saved.is_empty() && *subject == node {
                saved = saved.with_node(local.node().clone());
            }
            if !saved.is_empty() || services.contains(subject) {
                all.push((saved, rows.views.iter().filter_map(view).collect()));
            }
        }
        all
    }

    /// How the views in this scope have changed since the last call.
    pub(in crate::client) fn take_change(&mut self, scope: CacheScope) -> Option<CacheChange> {
        let [catalog, keys] = std::mem::take(&mut self.unsaved);
        catalog.max(keys.filter(|_| scope == CacheScope::All))
    }

    /// The agent has lost its servers, so it may soon need the newest rows and their true age.
    pub(in crate::client) fn on_cut_off(&mut self) {
        for is_of_keys in [false, true] {
            let class = Class { is_of_keys, has_rows: true };
            if !self.of_class(class).is_empty() {
                self.on_change(class, CacheChange::Names);
            }
        }
    }

    /// A server has updated a view, which may have changed its class.
    pub(super) fn on_update(&mut self, id: ViewId, before: Class, after: Class) {
        self.restored.remove(&id);
        let change = if before == after { CacheChange::Rows } else { CacheChange::Names };
        self.on_change(Class { has_rows: before.has_rows || after.has_rows, ..after }, change);
    }

    pub(super) fn on_change(&mut self, class: Class, change: CacheChange) {
        let unsaved = &mut self.unsaved[usize::from(class.is_of_keys)];
        *unsaved = (*unsaved).max(class.has_rows.then_some(change));
    }
}
