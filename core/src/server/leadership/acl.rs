//! The leader's duties for access control: it stores its settings, deletes expired tokens, and copies the global
//! rows of the primary datacenter.
//!
//! The copy is one blocking query after the other. A new leader compares all rows, as each leader does once an
//! hour.

use std::collections::VecDeque;

use tribune_acl::Access;
use tribune_api::acl::AgentToken;
use tribune_api::acl::internal::Changes;
use tribune_api::diagnosis::Finding;
use tribune_api::http::Response;
use tribune_base::cbor;
use tribune_base::id::{Index, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_state::acl::{Body, Command, Grants, INITIAL_MANAGEMENT, Row, Settings, Token};
use tribune_state::{Entry, Snapshot};

use super::LeaderContext;
use super::settings::Voters;
use super::source::{Effect, Source};
use crate::contract::event::Event;
use crate::cx::Cx;
use crate::cx::calls::Origin;
use crate::wire::rpc::Request;
use crate::wire::setting_tags::{CLOSED, ENFORCING, Setting};

/// The state of these duties.
#[derive(Debug, Default)]
pub(crate) struct AclDuties {
    /// The entries to propose. Each follows after the previous one was applied.
    queue: VecDeque<Entry>,
    proposed: Index,
    wake_at: Option<Instant>,
    /// The index of the primary datacenter after which the next request asks for changes.
    after: Index,
    /// When that request is sent. `NEVER`: one is in progress.
    request_at: Instant,
    /// When all rows were last requested.
    compared: Instant,
    /// `None` until the first request.
    source: Option<Source>,
}

impl AclDuties {
    /// Stores the settings of this leader, and the first management token.
    pub(crate) fn configure(&mut self, leader: &mut LeaderContext<'_>) {
        let (context, state) = (leader.cx.config().context.clone(), leader.replica.view());
        let own = &context.acl;
        let settings = settings(leader, &Voters::of(leader, Duration::ZERO));
        if !own.is_on() && !state.has_acl() && !settings.is_enforced {
            return;
        }
        let mut commands = vec![Command::Configure(settings).into()];
        if let Some(initial) = &own.initial_management
            && own.primary_in(state).is_none()
            && state.bootstrap_reset_index() == Index(0)
        {
            let secret = context.store_secret(initial.secret.borrowed());
            let token =
                Body::Token(Token { secret, grants: Grants::management(), ..Token::default() });
            let accessor = Uuid::from_entropy(
                u128::from(leader.cx.rng.draw()) << 64 | u128::from(leader.cx.rng.draw()),
            );
            commands.push(
                Command::Bootstrap(Row::new(accessor, INITIAL_MANAGEMENT, token).into(), Index(0))
                    .into(),
            );
        }
        self.queue.push_back(commands.into());
        self.advance(leader);
    }

    /// Stores what the voters have come to ask for.
    pub(super) fn review(&mut self, leader: &LeaderContext<'_>, voters: &Voters) {
        let state = leader.replica.view();
        if self.queue.is_empty() && self.proposed <= leader.replica.applied() {
            let (stored, settings) = (&state.acl_status().settings, settings(leader, voters));
            if settings.is_enforced != stored.is_enforced
                || state.has_acl() && settings.default != stored.default
            {
                self.queue.push_back(Command::Configure(settings).into());
            }
        }
    }

    pub(super) fn poll_timeout(&self) -> Instant {
        self.wake_at.unwrap_or(Instant::NEVER)
    }

    /// Takes the next step, if one is due.
    pub(crate) fn advance(&mut self, leader: &mut LeaderContext<'_>) {
        self.wake_at = None;
        if let Some(source) = &mut self.source {
            source.record(leader);
        }
        if leader.replica.applied() < self.proposed
            || self.queue.is_empty() && !leader.cx.acl().is_on()
        {
            return;
        }
        let (now, wall) = (leader.cx.now(), leader.cx.wall());
        let expiry = leader.replica.view().next_token_expiry();
        let expiry = expiry
            .map_or(Instant::NEVER, |at| now + Duration::from_millis(at.0.saturating_sub(wall.0)));
        if expiry <= now && self.queue.is_empty() {
            self.queue.push_back(Command::Expire.into());
        }
        let Some(entry) = self.queue.front().cloned() else {
            self.wake_at = Some(expiry.min(self.request(leader)));
            return;
        };
        match (!leader.consensus.is_disk_full()).then(|| leader.propose(entry)) {
            Some(Ok(index)) => {
                self.proposed = index;
                self.queue.pop_front();
            }
            Some(Err(_)) | None => self.wake_at = Some(now + RETRY),
        }
    }

    /// Asks the primary datacenter for changes, if that is due. Returns when it is due next.
    fn request(&mut self, leader: &mut LeaderContext<'_>) -> Instant {
        let cx = &mut *leader.cx;
        // With a record of the federation, another duty copies these rows.
        if leader.replica.view().federation().is_some() {
            (self.source, self.request_at) = (None, Instant::NEVER);
        }
        let Some(primary) = &cx.acl().primary else { return Instant::NEVER };
        if self.request_at <= cx.now() {
            if self.compared + COMPARE_INTERVAL <= cx.now() {
                (self.after, self.compared) = (Index(0), cx.now());
            }
            let token = cx.acl().token(&[AgentToken::Replication]).map(|it| it.secret.clone());
            let wait = (cx.acl().token_ttl / 3).clamp(RETRY, WAIT_MAX);
            let source = self.source.get_or_insert_with(|| Source::new(primary, None));
            let request = Changes::request(&cx.config().name, token, self.after, wait);
            let request = Request::Http(source.address(&request, leader.replica.view()));
            let (primary, origin) =
                (primary.clone(), Origin::AclReplication(leader.consensus.raft().term()));
            let wait = if self.after == Index(0) { cx.config().hold_max } else { wait };
            cx.call_datacenter(&primary, request, wait, origin);
            self.request_at = Instant::NEVER;
        }
        self.request_at
    }

    /// The primary datacenter has answered, or the response says why it has not.
    pub(crate) fn on_response(&mut self, leader: &mut LeaderContext<'_>, response: &Response) {
        let (now, state) = (leader.cx.now(), leader.replica.view());
        let Some(source) = &mut self.source else { return };
        if source.has_changed(response) {
            (self.after, self.request_at) = (Index(0), now);
            return self.advance(leader);
        }
        let result = match (response.status, response.meta, cbor::decode::<Changes>(&response.body))
        {
            (200, Some(meta), Ok(changes)) => {
                let effect = || Effect::of_acl(state, &changes, leader.cx.wall());
                source.admit(state, effect).map(|()| (meta.index, changes))
            }
            _ => Err(String::from_utf8_lossy(&response.body).chars().take(500).collect()),
        };
        source.failure.update(now, result.as_ref().err());
        match result {
            Ok((index, changes)) => {
                self.queue.extend(copy(changes, state).into_iter().map(Entry::from));
                self.queue.push_back(Command::Copied(Ok(index)).into());
                (self.after, self.request_at) = (index, now + PAUSE);
            }
            Err(text) => {
                let status = state.acl_status();
                if status.copy_error.0 != text || status.copy_error.1 < status.copied.1 {
                    leader.cx.event(Event::AclCopyFailed(text.clone()));
                    self.queue.push_back(Command::Copied(Err(text)).into());
                }
                // A primary of an earlier release may return as a new cluster, with other rows at the same indexes.
                (self.after, self.request_at) = (Index(0), now + RETRY);
            }
        }
        self.advance(leader);
    }

    /// That the copy is paused, or fails.
    pub(super) fn finding(&self, cx: &Cx) -> Option<Finding> {
        self.source.as_ref().filter(|_| cx.acl().is_on())?.finding(cx)
    }
}

/// The settings to store. One voter is enough to enforce the rules or to deny by default, and it takes all of them to
/// undo that.
fn settings(leader: &LeaderContext<'_>, voters: &Voters) -> Settings {
    let (own, state) = (leader.cx.acl(), leader.replica.view());
    let stored = &state.acl_status().settings;
    let default = match own.own_default() {
        _ if voters.any_has(Setting::AclDefault, CLOSED) => Access::Deny,
        Some(default) if voters.agree_on(Setting::AclDefault) => default,
        _ if state.has_acl() => stored.default,
        _ => own.default,
    };
    let stays_enforced = stored.is_enforced && !voters.agree_on(Setting::AclMode);
    Settings {
        datacenter: leader.cx.config().context.datacenter.clone(),
        default,
        is_enforced: voters.any_has(Setting::AclMode, ENFORCING) || stays_enforced,
        is_secondary: own.primary.is_some(),
    }
}

/// The commands that make the changes of the primary datacenter. Removals come first.
fn copy(Changes { written, remaining }: Changes, state: &Snapshot) -> Vec<Command> {
    let mut removed = Vec::new();
    if let Some(remaining) = remaining {
        let global = state.all().acl_rows().filter(|it| it.is_global());
        removed.extend(global.map(Row::key).filter(|it| remaining.binary_search(it).is_err()));
    }
    let mut commands: Vec<_> =
        removed.chunks(REMOVALS_MAX).map(|it| Command::Copy(it.to_vec(), Vec::new())).collect();
    let mut len = 0;
    for row in written
        .into_iter()
        .filter(|it| state.all().acl_row(it.key()).is_none_or(|own| !own.same(it)))
    {
        let row_len = cbor::encode(&row).len();
        match commands.last_mut() {
            Some(Command::Copy(_, rows)) if len + row_len <= BATCH_LEN_MAX => rows.push(row),
            _ => {
                commands.push(Command::Copy(Vec::new(), vec![row]));
                len = 0;
            }
        }
        len += row_len;
    }
    commands
}

/// The longest wait for a change. A lost connection is noticed after this time.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// The pause after a response. Changes that follow each other quickly are then copied together.
const PAUSE: Duration = Duration::from_millis(50);

const RETRY: Duration = Duration::from_secs(1);
const COMPARE_INTERVAL: Duration = Duration::from_secs(3_600);
const BATCH_LEN_MAX: usize = 256 << 10;
const REMOVALS_MAX: usize = 5_000;
