//! Tells client agents when a token that they remember may have changed.
//!
//! A pass over all watches follows each change of access control, and also finds those whose time is over. It runs in
//! short slices, so that a large fleet delays no heartbeat.

use std::collections::BTreeMap;

use tribune_api::acl::internal::TokenRules;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_state::Snapshot;

use crate::contract::output::Output;
use crate::cx::Cx;
use crate::cx::directory::LAG_MAX;
use crate::wire::rpc::{IncomingId, KNOWN_MAX, Reply, RpcError};
use crate::wire::subscription::HOLD;

/// The calls [`WatchTokens`](crate::wire::rpc::Call::WatchTokens) that wait at this server.
#[derive(Debug, Default)]
pub(super) struct TokenWatches {
    /// By their connections.
    watches: BTreeMap<u64, Watch>,
    /// The number of changes of access control.
    changes: u64,
    /// The connection at which the current pass continues, and when.
    cursor: Option<(u64, Instant)>,
    next_pass: Instant,
}

#[derive(Debug)]
struct Watch {
    id: IncomingId,
    arrived: Instant,
    versions: Vec<(Option<Digest>, u64)>,
    /// The number of changes at the last comparison.
    compared: Option<u64>,
}

impl TokenWatches {
    /// `state` is `None` while this server may lack recent changes.
    pub(super) fn on_call(
        &mut self,
        cx: &mut Cx,
        state: Option<&Snapshot>,
        id: IncomingId,
        versions: Vec<(Option<Digest>, u64)>,
    ) {
        if KNOWN_MAX < versions.len() {
            return cx.push(Output::Respond { to: id, result: Err(RpcError::Denied) });
        }
        if let Some(earlier) = self.watches.remove(&id.connection) {
            cx.push(Output::Respond { to: earlier.id, result: Ok(Reply::Tokens(Vec::new())) });
        }
        let mut watch = Watch { id, arrived: cx.now(), versions, compared: None };
        if !watch.respond_if_due(cx, state, self.changes) {
            self.watches.insert(id.connection, watch);
        }
    }

    /// Forgets the agent at a connection.
    pub(super) fn remove(&mut self, connection: u64) {
        self.watches.remove(&connection);
    }

    /// Tokens, policies or the settings of access control have changed.
    pub(super) const fn recheck(&mut self) {
        (self.changes, self.next_pass) = (self.changes + 1, Instant::START);
    }

    /// Runs the slice that is [due](Self::poll_timeout).
    pub(super) fn run_slice(&mut self, cx: &mut Cx, state: Option<&Snapshot>) {
        if self.cursor.is_none() {
            self.next_pass = cx.now() + PASS_INTERVAL;
        }
        let (mut work, mut ended) = (0, Vec::new());
        for (connection, watch) in self.watches.range_mut(self.cursor.take().map_or(0, |it| it.0)..)
        {
            if SLICE_MAX <= work {
                self.cursor = Some((*connection, cx.now() + SLICE_PAUSE));
                break;
            }
            work += 1 + watch.versions.len();
            ended.extend(watch.respond_if_due(cx, state, self.changes).then_some(*connection));
        }
        ended.into_iter().for_each(|it| self.remove(it));
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        if self.watches.is_empty() {
            Instant::NEVER
        } else {
            self.cursor.map_or(self.next_pass, |it| it.1)
        }
    }
}

impl Watch {
    /// Returns whether the call has ended.
    fn respond_if_due(&mut self, cx: &mut Cx, state: Option<&Snapshot>, changes: u64) -> bool {
        let (age, mode) = (cx.now().since(self.arrived), cx.acl().mode);
        let mut changed = Vec::new();
        if let Some(state) = state
            && self.compared.replace(changes) != Some(changes)
        {
            let others =
                self.versions.iter().filter(|it| TokenRules::version_of(it.0, state, mode) != it.1);
            changed.extend(others.map(|it| it.0));
        }
        let result = match state {
            Some(_) if !changed.is_empty() || HOLD <= age => Ok(Reply::Tokens(changed)),
            // The other servers may have a leader.
            None if LAG_MAX <= age => Err(RpcError::NoLeader),
            Some(_) | None => return false,
        };
        cx.push(Output::Respond { to: self.id, result });
        true
    }
}

const PASS_INTERVAL: Duration = Duration::from_secs(1);

/// A slice ends after about this many watches and tokens.
const SLICE_MAX: usize = 1_024;
const SLICE_PAUSE: Duration = Duration::from_millis(4);
