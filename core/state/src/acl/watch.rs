//! Finds the tokens whose permissions may differ between two states.

use std::sync::Arc;

use tribune_base::secret::Digest;

use super::Body;
use super::index::Rows;
use crate::table::Snapshot;

/// Follows access control from state to state.
#[derive(Debug)]
pub struct Watch(Arc<Rows>);

/// The tokens whose permissions may have changed.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Revision {
    /// The tokens that were written or deleted.
    pub tokens: Vec<Digest>,
    /// Whether any other token may be concerned too, by a policy, a role or the settings.
    pub concerns_all: bool,
}

impl Revision {
    /// Any token may have other permissions.
    pub const ALL: Self = Self { tokens: Vec::new(), concerns_all: true };
}

impl Watch {
    /// Begins at this state.
    pub fn new(state: &Snapshot) -> Self {
        Self(Arc::clone(&state.acl.0))
    }

    /// What was revised since the last call. The unchanged rows cost no time.
    pub fn revised(&mut self, state: &Snapshot) -> Option<Revision> {
        let new = &state.acl.0;
        if Arc::ptr_eq(&self.0, new) {
            return None;
        }
        let old = std::mem::replace(&mut self.0, Arc::clone(new));
        if old.status.revised == new.status.revised {
            return None;
        }
        let (mut tokens, mut concerns_all) =
            (Vec::new(), old.status.settings != new.status.settings);
        for row in old.by_key.differences(&new.by_key) {
            match &row.body {
                Body::Token(it) => tokens.push(it.secret.digest),
                Body::Policy(_) | Body::Role(_) => {
                    concerns_all |= new.dependents(row.key()).next().is_some();
                }
                Body::AuthMethod(_) | Body::BindingRule(_) => {}
            }
        }
        Some(Revision { tokens, concerns_all })
    }
}
