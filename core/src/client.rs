//! The components that only a client agent has.
//!
//! `lookups` keeps the [local views](crate::wire::subscription) current, and has the lookups that wait for them. `link` sends
//! its polls, `table` stores its views, and `shared_rows` their rows. `amendment` adds what no leader has recorded.
//!
//! `shared_query` lets equal blocking queries share a call, and `tokens` knows what tokens permit. `saved_cache` lets the views and
//! the last answers outlive the process. `home` is the cluster of the agent. `leader_watch` finds the leader for a busy agent.

mod amendment;
pub(crate) mod home;
pub(crate) mod leader_watch;
mod link;
pub(crate) mod lookups;
pub(crate) mod moves;
pub(crate) mod problem_tag;
pub(crate) mod recovery_follower;
pub(crate) mod save_schedule;
mod saved_cache;
pub(crate) mod shared_query;
mod shared_rows;
mod table;
pub(crate) mod tokens;

use tribune_api::diagnosis::Finding;
use tribune_base::time::Instant;

use self::home::Home;
use self::leader_watch::LeaderWatch;
use self::lookups::Lookups;
use self::moves::ClientMoves;
use self::problem_tag::ProblemTag;
use self::saved_cache::SavedCacheState;
use self::shared_query::SharedQueries;
use self::tokens::Tokens;
use crate::common::files::Files;
use crate::common::local::LocalSync;
use crate::common::membership::Membership;
use crate::contract::input::Input;
use crate::cx::Cx;
use crate::cx::calls::{CallResult, Origin};
use crate::view::render::RequestId;
use crate::wire::rpc::Reply;

/// The components that only a client agent has.
#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) home: Home,
    pub(crate) moves: ClientMoves,
    pub(crate) tokens: Tokens,
    pub(crate) lookups: Lookups,
    pub(crate) saved_cache: SavedCacheState,
    pub(crate) shared_queries: SharedQueries,
    problem_tag: ProblemTag,
    leader_watch: LeaderWatch,
}

impl Client {
    pub(crate) fn new(cx: &mut Cx, files: &Files) -> Self {
        Self {
            home: Home::new(cx, files),
            moves: ClientMoves::new(cx, files),
            tokens: Tokens::default(),
            lookups: Lookups::default(),
            saved_cache: SavedCacheState::default(),
            shared_queries: SharedQueries::default(),
            problem_tag: ProblemTag::default(),
            leader_watch: LeaderWatch::default(),
        }
    }

    /// Processes an input that concerns only one role, and ignores those for servers.
    pub(crate) fn handle(&mut self, cx: &Cx, input: Input) {
        match input {
            Input::Handshake { address, clusters } => self.home.on_handshake(address, clusters),
            Input::Missed(services) => self.lookups.on_missed(services),
            Input::AnswersChanged(change) => self.saved_cache.on_answers_changed(change),
            Input::CacheSaved(result) => self.end_cache_save(cx, result),
            Input::Unchanged { .. }
            | Input::Rendered(_)
            | Input::Message { .. }
            | Input::CallCancelled(_)
            | Input::ConnectionClosed { .. }
            | Input::SnapshotRead { .. }
            | Input::SnapshotWritten { .. }
            | Input::SnapshotInstalled { .. }
            | Input::SnapshotDamaged { .. }
            | Input::SnapshotSaved { .. }
            | Input::Probed(..)
            | Input::Damaged(_)
            | Input::Hashed(_)
            | Input::Persisted(_)
            | Input::NoSpace(_)
            | Input::Space => {}
            Input::Request { .. }
            | Input::Cancel(_)
            | Input::Tolerated(_)
            | Input::DnsUsed
            | Input::Packet { .. }
            | Input::KeyringExecuted { .. }
            | Input::Response { .. }
            | Input::Call { .. }
            | Input::Checked { .. }
            | Input::Engine(_)
            | Input::Saved(_)
            | Input::SaveFailed(_)
            | Input::Security(_)
            | Input::WallClock(_)
            | Input::Denied { .. }
            | Input::ListLimit(_)
            | Input::Stop => unreachable!("all agents handle {input:?} in the same way"),
        }
    }

    pub(crate) fn handle_timeout(
        &mut self,
        cx: &mut Cx,
        membership: &Membership,
        local: &mut LocalSync,
    ) {
        self.moves.handle_timeout(cx, local);
        self.home.handle_timeout(cx, membership);
        self.lookups.handle_timeout(cx);
        self.shared_queries.handle_timeout(cx);
    }

    pub(crate) fn poll_timeout(&self, cx: &Cx) -> Instant {
        self.lookups
            .poll_timeout()
            .min(self.shared_queries.poll_timeout())
            .min(self.moves.poll_timeout())
            .min(self.home.poll_timeout())
            .min(self.poll_cache_timeout(cx))
            .min(self.tokens.poll_timeout(cx))
    }

    /// Sends the polls that this step has made due.
    pub(crate) fn advance(&mut self, cx: &mut Cx, membership: &Membership, local: &LocalSync) {
        self.lookups.advance(cx, (membership, local.services()));
        self.tokens.advance(cx);
        self.leader_watch.advance(cx);
        self.review_restored_tokens(cx);
    }

    /// One of the calls that only a client agent makes has ended.
    pub(crate) fn on_call_result(
        &mut self,
        cx: &mut Cx,
        membership: &Membership,
        local: &mut LocalSync,
        ended: CallResult,
    ) {
        let CallResult { origin, target, result, .. } = ended;
        match origin {
            Origin::Token(question) => {
                let response = result
                    .and_then(Reply::into_response)
                    .map_err(|it| cx.client_error(&target, it));
                self.tokens.on_response(cx, question, response);
            }
            Origin::TokenWatch(it) => self.tokens.on_watched(cx, it, result),
            Origin::LeaderWatch => self.leader_watch.on_watched(cx, &result),
            Origin::LeaderCheck(server) => self.leader_watch.on_checked(cx, server, &result),
            Origin::Sync(id) => {
                match &result {
                    Ok(Reply::Committed(all)) if let [Ok(it)] = &all[..] => {
                        self.lookups.on_write(cx.now(), it.index);
                    }
                    Ok(_) | Err(_) => self.lookups.on_answer(None),
                }
                local.on_sync_result(cx, id, result);
            }
            Origin::Poll(it) => {
                self.lookups.on_result(cx, (membership, local.services()), it, result);
            }
            Origin::ReadCatalog(id) => {
                if result.is_ok() {
                    self.moves.on_served(cx, local);
                }
                local.on_catalog_result(cx, id, result);
            }
            Origin::Client(_)
            | Origin::Failover(..)
            | Origin::Findings(_)
            | Origin::AclReplication(_)
            | Origin::Federation { .. }
            | Origin::KvReplication { .. }
            | Origin::Proposals { .. }
            | Origin::Exchange(..)
            | Origin::Keyring(..)
            | Origin::Claim(_)
            | Origin::Checkup(..)
            | Origin::Meeting(_)
            | Origin::Recovery
            | Origin::RecoveryFollower(_)
            | Origin::Namesake
            | Origin::Move(..)
            | Origin::Comparison(..)
            | Origin::Notice
            | Origin::GossipKeys(..)
            | Origin::ClusterKeys(_)
            | Origin::Removal => {
                unreachable!("the call of {origin:?} is not only a client agent's")
            }
        }
    }

    /// Announces in the member tags whether this agent has problems.
    pub(crate) fn announce(&mut self, cx: &Cx, membership: &mut Membership, local: &LocalSync) {
        self.problem_tag.announce(cx, membership, local.services(), |it| self.tokens.status(it));
    }

    pub(crate) fn on_clock_set(&mut self, cx: &Cx) {
        self.lookups.follow_clock(cx);
        self.saved_cache.on_clock_set();
    }

    /// Forgets a client that has closed its connection.
    pub(crate) fn cancel(&mut self, cx: &mut Cx, id: RequestId) {
        self.shared_queries.cancel(cx, id);
        self.lookups.cancel(id);
    }

    /// Whether no server answers, by the evidence of calls or of gossip.
    pub(crate) fn misses_servers(&self, cx: &Cx, membership: &Membership) -> bool {
        let lan = membership.lan();
        cx.directory.are_silent(|name| {
            lan.doubts(cx.now(), name)
                || lan.member(name).is_some_and(|it| self.home.strangers.is_foreign(cx, it.addr))
        })
    }

    pub(crate) fn findings(&self, cx: &Cx, membership: &Membership) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.cache_finding(cx));
        findings.extend(self.home.findings(cx, membership));
        findings.extend(self.lookups.finding(cx));
        findings
    }
}
