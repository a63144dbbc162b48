//! The numbers of the agent, and the problems that only its components know.

use tribune_api::acl::Mode;
use tribune_api::agent::Stats;
use tribune_api::diagnosis::{self, Finding, Severity};

use super::Agent;
use super::role::Role;
use crate::agent::stats;
use crate::common::problems;
use crate::contract::reply::Reply;

impl Agent {
    /// The reply to [`Call::Stats`](crate::Call::Stats).
    pub(super) fn stats(&mut self) -> Reply {
        let mut findings = self.refusals();
        findings.extend(self.incomplete_protections());
        let Self { cx, membership, local, role, news, .. } = self;
        findings.extend(self.copies.finding(cx.now()));
        findings.extend(membership.lan().blocked_finding());
        match role {
            Role::Server(server) => {
                findings.extend(server.findings(cx, membership));
                findings.extend(server.findings_of_others(cx, membership));
            }
            Role::Client(client) => findings.extend(client.findings(cx, membership)),
        }
        let views = role.client().map(|it| it.lookups.stats(cx.now())).unwrap_or_default();
        let stats =
            stats::with_members(cx, membership, role.server(), local.services(), (news, views));
        Reply::Stats(Box::new(Stats { findings, ..stats }))
    }

    /// The problems that this agent shows to servers.
    pub(super) fn announced_findings(&self) -> Vec<Finding> {
        let engine = self
            .local()
            .engine_error()
            .map(|it| diagnosis::engine_unreachable(&self.cx.config().name, it));
        self.refusals().into_iter().chain(engine).collect()
    }

    /// The steps of a change to TLS or to access control at which no agent should stay.
    fn incomplete_protections(&self) -> impl Iterator<Item = Finding> {
        let (node, is_server) = (&self.cx.config().name, self.role.server().is_some());
        let permissive = (is_server && self.cx.acl().mode == Mode::Permissive).then(|| {
            let problem = format!("{node} and its client agents refuse no request, because acl.mode is \"permissive\".");
            let advice = "When the clients have their tokens, remove acl.mode and reload.";
            Severity::Warning.finding("acl_permissive", node, problem, advice)
        });
        permissive.into_iter().chain(self.cx.security().tls.finding(node, is_server))
    }

    fn refusals(&self) -> Vec<Finding> {
        let tokens = problems::refused_tokens(&self.cx, |token| match &self.role {
            Role::Server(server) => server.token_status(&self.cx, token),
            Role::Client(client) => client.tokens.status(token),
        });
        tokens.into_iter().chain(problems::refused_rows(self.local())).collect()
    }
}
