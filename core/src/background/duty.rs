//! Decides when an agent changes its cluster keys or renews its certificate. The shell has the random numbers,
//! the signatures and the files for that. [`trust`](tribune_state::trust) describes the protocol.

use tribune_base::backoff::Backoff;
use tribune_base::id::NodeId;
use tribune_base::time::{Duration, WallTime};
use tribune_state::Snapshot;
use tribune_state::trust::{KeyId, Keys, LIFETIME, Stage};

/// What a server knows for its next step.
#[derive(Clone, Copy, Debug)]
pub struct ServerKeys<'a> {
    /// The id of the server.
    pub id: NodeId,
    /// Whether the server leads.
    pub leads: bool,
    /// Whether all certificates of the cluster come from its own authority.
    pub is_secure: bool,
    /// The keys on its disk, in their order.
    pub stored: &'a [KeyId],
    /// When the server has last confirmed its keys, if it has since its start. The time in the state is that of
    /// the leader's clock, which may differ.
    pub confirmed_at: Option<WallTime>,
}

/// The next step of a server.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum KeyStep {
    /// Store exactly these keys. Get the missing ones from other servers.
    Adopt(Vec<KeyId>),
    /// Draw a key, and store it after the first one. Then commit these keys with the new one appended.
    Draw(Keys),
    /// Commit these keys.
    Commit(Keys),
    /// Encrypt all secrets with the first key, and then commit these keys.
    Reseal(Keys),
    /// Commit that this server has the keys of this version.
    Confirm(u64),
}

impl ServerKeys<'_> {
    /// The next step, if there is one. `state` must have been current since the server's start, because an
    /// older one may name keys that no longer exist.
    pub fn next_step(&self, state: &Snapshot, now: WallTime) -> Option<KeyStep> {
        let keys = state.all().cluster_keys()?;
        let next = |stage, ids: &[KeyId]| Keys {
            version: keys.version + 1,
            ids: ids.to_vec(),
            stage,
            is_secure: self.is_secure,
        };
        let first = &self.stored[..self.stored.len().min(1)];
        if keys.ids.is_empty() {
            let founds = self.leads && !first.is_empty();
            return founds.then(|| KeyStep::Commit(next(Stage::Stable, first)));
        }
        // The leader continues with its own key, so a rotation also replaces a key that is lost.
        if keys.stage == Stage::Requested && self.leads {
            return Some(KeyStep::Draw(next(Stage::Distributing, first)));
        }
        if keys.stage == Stage::Requested {
            // This server may have drawn the next key, and lost its leadership before the commit.
            return None;
        }
        if self.stored != keys.ids {
            return Some(KeyStep::Adopt(keys.ids.clone()));
        }
        let confirmed =
            state.all().holder(self.id).map(|it| it.holder.version).zip(self.confirmed_at);
        if confirmed
            .is_none_or(|(version, at)| is_renewal_due(at + LIFETIME, version, keys.version, now))
        {
            return Some(KeyStep::Confirm(keys.version));
        }
        let is_ready = || state.all().lagging_holders(now).next().is_none();
        match keys.stage {
            _ if !self.leads => None,
            Stage::Distributing if is_ready() => {
                let ids: Vec<_> = keys.ids.iter().rev().copied().collect();
                Some(KeyStep::Commit(next(Stage::Switching, &ids)))
            }
            Stage::Switching if is_ready() => Some(KeyStep::Reseal(next(Stage::Stable, first))),
            Stage::Stable if keys.is_secure != self.is_secure => {
                Some(KeyStep::Commit(next(Stage::Stable, first)))
            }
            Stage::Stable | Stage::Requested | Stage::Distributing | Stage::Switching => None,
        }
    }
}

/// Whether an agent renews a certificate that `expires` then: half of its lifetime has passed, it is from a
/// clock that was ahead and is not valid yet, or the servers have a newer version of the keys than the one that the
/// agent has `confirmed`.
pub fn is_renewal_due(expires: WallTime, confirmed: u64, newest: u64, now: WallTime) -> bool {
    expires <= now + LIFETIME / 2 || is_ahead(expires, now) || confirmed < newest
}

/// Whether a certificate that `expires` then is not valid yet, for this agent or for one whose clock is a few
/// minutes behind. Certificates are valid from an hour before their creation.
pub fn is_ahead(expires: WallTime, now: WallTime) -> bool {
    now + LIFETIME + Duration::from_mins(55) < expires
}

/// The pause after this number of consecutive attempts.
pub fn retry_pause(attempts: u32) -> Duration {
    Backoff { first: Duration::from_millis(100), max: Duration::from_secs(30) }
        .pause(attempts.saturating_add(1))
}

#[cfg(test)]
mod tests;
