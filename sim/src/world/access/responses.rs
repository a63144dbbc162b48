//! The oracles for responses. One state that was current during the request must explain both the decision and
//! the rows. Only stale reads and the endpoints of agents may use an older one, and never to call a token unknown.

use std::net::IpAddr;

use tribune_acl::Access::Write;
use tribune_api::http::{Effective, Response};
use tribune_base::id::Index;
use tribune_base::time::{Duration, Instant};
use tribune_core::View;
use tribune_core::subscription::LEASE;
use tribune_core::view::LocalViews;
use tribune_state::acl::{ANONYMOUS, ANONYMOUS_SECRET};

use super::request::{Action, Change, Request, Token, Verdict, user_at};
use super::rules::Case;
use super::secrets::has_secret;
use super::{Access, DELAY_MAX};
use crate::world::host::Host;
use crate::world::host::config::DATACENTERS;

impl Access {
    /// An agent makes an attempt with this view, or answers from it.
    pub(in crate::world) fn on_view(&mut self, client: Option<IpAddr>, view: &View, answers: bool) {
        let Some(serial) = user_at(client) else { return };
        let (request, index) = (&mut self.requests[serial], view.snapshot.index());
        if view.is_server && view.context.datacenter == DATACENTERS[request.datacenter] {
            request.oldest = request.oldest.min(index);
            request.sources.extend(answers.then_some(index));
        }
    }

    /// A server answers a DNS question from this view.
    pub(in crate::world) fn on_dns_answer(&mut self, client: IpAddr, view: &View) {
        self.on_view(Some(client), view, true);
        let Some(request) = user_at(Some(client)).map(|it| &self.requests[it]) else { return };
        let (kind, oldest) = match (request.consistency, request.max_stale) {
            ("stale", None) => return,
            _ if self.drift_exceeded => return,
            ("stale", Some(max)) => {
                // A follower takes a heartbeat for new when it arrives.
                let age = max * self.stretch + self.held_max + TRAVEL_MAX;
                (
                    "answers with `max_stale`",
                    self.logs[request.datacenter].index_before(request.sent, age),
                )
            }
            _ => ("answers without `allow_stale`", request.indexes[request.datacenter]),
        };
        let index = view.snapshot.index();
        self.checks.require(oldest <= index, ("DN-1", kind), || {
            format!("{request} is answered at {index}, before {oldest}")
        });
    }

    /// A client agent answers from its local views, when its clock shows `now`. The state that a server has `confirmed`
    /// last must explain the answer, and must be as recent as the agent says.
    pub(in crate::world) fn on_local_answer(
        &mut self,
        client: Option<IpAddr>,
        views: &LocalViews,
        confirmed: Index,
        now: Instant,
    ) {
        let Some(serial) = user_at(client) else { return };
        let (time, is_calm, age) = (self.now(), self.is_calm, views.age(now));
        let request = &mut self.requests[serial];
        (request.oldest, request.sources) = (confirmed, vec![confirmed]);
        // A follower takes a heartbeat for new when it arrives, and clocks differ in their rates.
        let most = age * self.stretch + age / 8 + (self.held_max + TRAVEL_MAX) * 2;
        let oldest = self.logs[request.datacenter].index_before(time, most);
        let holds = oldest <= confirmed || self.drift_exceeded;
        self.checks.require(holds, ("VW-3", "ages of local answers"), || {
            format!("{request} is answered at {confirmed}, before {oldest}, with the age {age:?}")
        });
        let is_dns = matches!(request.action, Action::Dns(_));
        let max = [request.max_stale.filter(|_| is_dns), is_calm.then_some(DELAY_MAX + LEASE)];
        let is_recent = max.into_iter().flatten().all(|it| age <= it);
        self.checks.require(is_recent, ("VW-3", "limits on these ages"), || {
            format!("{request} is answered from views that are {age:?} old")
        });
    }

    /// A server outside of the cluster has answered a forwarded request. Only a rebuilt primary datacenter may.
    pub(in crate::world) fn on_outsider_answer(
        &mut self,
        client: Option<IpAddr>,
        response: &Response,
    ) {
        let Some(serial) = user_at(client) else { return };
        let request = &mut self.requests[serial];
        if self.is_rebuilt && request.datacenter == 0 {
            request.verdicts_after_rebuild.extend(request.verdict(response));
        }
    }

    pub(super) fn on_response(&mut self, serial: usize, response: &Response) {
        let mut request = self.requests[serial].clone();
        let verdict = request.verdict(response);
        self.check_secrets_in(&request, response);
        if self.is_refused_as_copy(&request, response) {
            return;
        }
        assert_ne!(response.status, 400, "{request} is invalid: {response:?}");
        // The log of the former servers explains each response but those of their successors.
        if verdict.as_ref().is_some_and(|it| request.verdicts_after_rebuild.contains(it)) {
            return self.checks.count(("AC-1", "answers of a rebuilt primary"));
        }
        if self.has_withheld_changes(&request, response) {
            return self.checks.count(("AC-1", "changes from before the permissions of a token"));
        }
        // A change may conflict with another one, and DNS fails without a valid token.
        if self.is_calm && !matches!(request.action, Action::Manage(_) | Action::Dns(_)) {
            let kind = if self.switches_modes {
                "requests without faults, while modes change"
            } else {
                "requests without faults"
            };
            self.checks.require(verdict.is_some(), ("AC-9", kind), || {
                format!("{request} fails: {response:?}")
            });
        }
        let Some(mut verdict) = verdict else { return };
        // A client agent remembers the mode of a server.
        request.may_be_permissive |= self.switches_modes && self.is_at_client_agent(&request);
        self.check_accessor(&request, &verdict, response);
        // Without a quorum, a query with failover is a stale read, and its response says so.
        let is_stale = response.meta.is_some_and(|it| it.effective == Some(Effective::Stale));
        if request.action.fails_over() && request.consistency.is_empty() && is_stale {
            request.consistency = "stale";
        }
        if request.action.fails_over() && request.datacenter == 0 && response.status == 200 {
            if !String::from_utf8_lossy(&response.body).contains(DATACENTERS[1]) {
                // The secondary has not answered. Without faults, the only reason is that it lacks the token.
                if !self.is_calm || !self.logs[1].state(request.indexes[1]).has_acl() {
                    return;
                }
                verdict = Verdict::UnknownToken;
            }
            (request.datacenter, request.sources) = (1, Vec::new());
        }
        self.check_verdict(&request, &verdict);
        let is_permitted = matches!(verdict, Verdict::Permitted(_));
        if request.action.is_write() {
            let check = ("AC-2", "writes that are committed unless they are refused");
            self.checks.require(request.is_committed == is_permitted, check, || {
                format!("{request} gets {verdict:?}")
            });
        } else if is_permitted && let Action::Manage(change) = &request.action {
            self.check_change(&request, change);
        }
    }

    /// Whether the response is `compacted` for changes that are older than the permissions of its token.
    fn has_withheld_changes(&self, request: &Request, response: &Response) -> bool {
        let Action::Changes(after) = request.action else { return false };
        let log = &self.logs[request.datacenter];
        let is_newer = |case: Case| {
            let secret =
                case.token.map_or_else(|| ANONYMOUS_SECRET.digest(), |it| it.secret().digest());
            let state = log.state(case.rules_at);
            state.token(&secret).is_some() && after < state.granted_at(&secret)
        };
        response.body.starts_with(b"event: compacted")
            && log.since(after).flat_map(|it| self.cases(request, it)).any(is_newer)
    }

    fn is_at_client_agent(&self, request: &Request) -> bool {
        request.action.is_at_agent() && !self.agents[request.host].is_server
    }

    /// The indexes of the states that may explain a response.
    fn window(&self, request: &Request, verdict: &Verdict) -> Vec<Index> {
        let (log, at_start) = (&self.logs[request.datacenter], request.indexes[request.datacenter]);
        let first = match verdict {
            // A former leader may still trust its lease.
            _ if self.drift_exceeded => Index(0),
            Verdict::UnknownToken => at_start,
            // After a fault, a client agent may extend its cache or ask a server without a leader.
            _ if self.is_at_client_agent(request) && !self.is_calm => Index(0),
            _ if self.is_at_client_agent(request) => log.index_before(request.sent, DELAY_MAX),
            _ if request.action.is_at_agent() => request.oldest.min(at_start),
            Verdict::Permitted(_) if request.consistency == "stale" => request.oldest.min(at_start),
            Verdict::Permitted(_) | Verdict::Denied => at_start,
        };
        // Only the refusal of a write comes from a view. If that was lost, the write is sent again.
        let is_from_log = request.action.is_logged() && matches!(verdict, Verdict::Permitted(_));
        let is_source =
            |it: &Index| is_from_log || request.sources.is_empty() || request.sources.contains(it);
        log.since(first).filter(is_source).collect()
    }

    /// The ways in which a request may be decided in the state with this index.
    pub(super) fn cases(
        &self,
        request: &Request,
        index: Index,
    ) -> impl Iterator<Item = Case> + use<> {
        let Request { datacenter, token, may_be_permissive, .. } = *request;
        let own = self.agents[request.host].datacenter;
        // A local token stays in its datacenter, and queries and DNS questions take only a known one along.
        let is_dropped = own != datacenter
            && token.is_some_and(|it| {
                let needs_token =
                    request.action.fails_over() || matches!(request.action, Action::Dns(_));
                self.homes[it.0] == Some(own) || may_be_permissive && needs_token
            });
        [token].into_iter().chain(is_dropped.then_some(None)).flat_map(move |token| {
            let modes = [false].into_iter().chain(may_be_permissive.then_some(true));
            modes.map(move |is_permissive| Case {
                datacenter,
                token,
                is_permissive,
                rules_at: index,
                rows_at: index,
            })
        })
    }

    fn check_verdict(&mut self, request: &Request, verdict: &Verdict) {
        let (action, window) = (&request.action, self.window(request, verdict));
        let mut cases = window.iter().flat_map(|it| self.cases(request, *it));
        let found = cases.find(|it| self.expected(action, *it) == *verdict);
        let index = window.last().copied().unwrap_or(request.indexes[request.datacenter]);
        let case =
            found.or_else(|| self.cases(request, index).next()).expect("each state has a case");
        let rules_at = self.logs[case.datacenter].index_before(request.sent, DELAY_MAX);
        let (earlier, expected) = (
            self.expected(action, Case { rules_at, ..case }),
            found.is_none().then(|| self.expected(action, case)),
        );
        let expected = expected.as_ref().unwrap_or(verdict);
        let check = match (&earlier, verdict) {
            _ if request.may_be_permissive => {
                ("AC-9", "responses while servers differ in their modes")
            }
            (Verdict::UnknownToken, _) if earlier != *expected => {
                ("AC-4", "responses for a token of the last second")
            }
            _ if earlier != *expected => {
                ("AC-3", "responses that a change of the last second affects")
            }
            (_, Verdict::UnknownToken) => ("AC-4", "refusals of unknown tokens"),
            (_, Verdict::Denied) => ("AC-1", "refusals"),
            (_, Verdict::Permitted(rows)) if rows.is_empty() => ("AC-1", "answers without rows"),
            (_, Verdict::Permitted(_)) => ("AC-1", "answers with rows"),
        };
        self.checks.require(found.is_some(), check, || {
            format!("{request} gets {verdict:?}, which fits no state of {window:?}; expected {expected:?}")
        });
    }

    /// Checks that an acknowledged change is in the state, from which the model takes its rules.
    fn check_change(&mut self, request: &Request, change: &Change) {
        let datacenter = change.token.and_then(|it| self.homes[it.0]).unwrap_or(0);
        let (log, description) = (&self.logs[datacenter], request.number().to_string());
        let is_made = log.since(request.indexes[datacenter]).any(|index| {
            let mut rows = log.state(index).all().acl_rows_of(change.kind);
            match change.fields {
                Some(_) => rows.any(|it| it.description == description),
                None => rows.all(|it| Some(it.id) != change.id),
            }
        });
        self.checks.require(
            is_made,
            ("AC-3", "acknowledged changes of tokens, policies and roles"),
            || format!("{request} has no effect"),
        );
    }

    fn check_accessor(&mut self, request: &Request, verdict: &Verdict, response: &Response) {
        // The server that answers an inquiry about a write no longer knows a token that has ended since.
        // A restore may have brought it back afterwards.
        let log = &self.logs[request.datacenter];
        let may_have_ended = |it: Token| {
            let mut indexes =
                log.since(request.indexes[request.datacenter]).chain([Index(u64::MAX)]);
            indexes.any(|index| {
                let row = log.state(index).token(&it.secret().digest());
                row.and_then(|it| it.0.token()).is_none_or(|it| it.expires.is_some())
            })
        };
        let is_optional = !self.has_tokens()
            || !self.is_calm
                && response.status != 403
                && request.token.is_some_and(may_have_ended)
                && request.action.is_logged()
            || request.may_be_permissive
            || *verdict == Verdict::UnknownToken
            || matches!(request.action, Action::Dns(_));
        if response.accessor.is_some() || !is_optional {
            let mut accessors =
                self.cases(request, Index(0)).map(|it| it.token.map_or(ANONYMOUS, Token::accessor));
            self.checks.require(
                accessors.any(|it| Some(it) == response.accessor),
                ("AC-10", "accessors for the audit log"),
                || format!("{request} has {:?}", response.accessor),
            );
        }
    }

    fn check_secrets_in(&mut self, request: &Request, response: &Response) {
        let may_see = || {
            let indexes = self.logs[request.datacenter].since(request.indexes[request.datacenter]);
            let mut rules =
                indexes.flat_map(|it| self.cases(request, it)).filter_map(|it| self.rules(it));
            response.status == 200
                && matches!(request.action, Action::Tokens | Action::Manage(_))
                && rules.any(|it| it.access("acl", "") == Write)
        };
        let holds = !has_secret(&response.body) || may_see();
        self.checks.require(holds, ("AC-5", "responses"), || {
            format!("{request} gets a secret: {response:?}")
        });
    }

    /// Checks that no reader of a server waits although a change of its permissions has changed its answer.
    pub(super) fn check_parked(&mut self, n: usize, host: &Host) {
        let Some(agent) = host.agent() else { return };
        let (index, is_permissive) = (agent.store().view().index(), self.agents[n].is_permissive);
        for (client, rules_at) in host.parked().filter(|it| it.1 < index) {
            let Some(request) = user_at(Some(client)).map(|it| &self.requests[it]) else {
                continue;
            };
            let expected = |case| self.expected(&request.action, case);
            let is_unchanged = |index| {
                let mut cases = self.cases(request, index).map(|it| Case { is_permissive, ..it });
                cases.any(|it| expected(it) == expected(Case { rules_at, ..it }))
            };
            // A restore leaves the position in the log behind the index.
            let position = agent.store().index();
            let kind = if (rules_at..index).contains(&position) && !is_unchanged(position) {
                "parked readers with restored permissions"
            } else {
                "parked readers"
            };
            let holds = is_unchanged(index);
            self.checks.require(holds, ("AC-3", kind), || {
                format!("{request} still waits at {index}, with its permissions of {rules_at}")
            });
        }
    }
}

/// How long the news of a commit takes to a follower without faults.
const TRAVEL_MAX: Duration = Duration::from_millis(50);
