//! The problems of an agent that make answers wrong although the cluster works.
//!
//! A client agent that has any sets a member tag. Servers then ask it, so that each diagnosis names them.

use std::collections::BTreeMap;
use std::fmt::Display;

use tribune_acl::{Permissions, Resource};
use tribune_api::acl::AgentToken;
use tribune_api::diagnosis::Severity::Warning;
use tribune_api::diagnosis::{self, Finding, REGISTRATION_REFUSED};
use tribune_base::bug;
use tribune_base::secret::Digest;
use tribune_local::LocalServices;
use tribune_state::acl::ANONYMOUS_SECRET;

use crate::cx::Cx;

/// The tokens with which the agent acts in its own datacenter. The substitute for a DNS token counts once DNS is used.
pub(crate) fn own_tokens(cx: &Cx) -> impl Iterator<Item = (AgentToken, Digest)> {
    use AgentToken::{Agent, ConfigFile, Container, Default, Dns};
    let acl = cx.acl();
    let digest = move |purpose| {
        if purpose == Dns && cx.is_dns_used {
            return Some(acl.dns_token().map_or_else(|| ANONYMOUS_SECRET.digest(), |it| it.digest));
        }
        acl.token(&[purpose]).map(|it| it.digest)
    };
    let purposes = acl.is_on().then_some([Default, Agent, Dns, ConfigFile, Container]);
    purposes.into_iter().flatten().filter_map(move |it| Some((it, digest(it)?)))
}

/// What an agent knows about a token.
pub(crate) enum TokenStatus {
    Unknown,
    Ended,
    Valid(Permissions),
}

/// Why a token cannot serve its purpose.
pub(crate) fn flaw(purpose: AgentToken, status: TokenStatus) -> Option<&'static str> {
    match status {
        TokenStatus::Ended => Some("expired, or does not exist"),
        TokenStatus::Valid(it) if purpose == AgentToken::Dns => {
            let is_blind = it.reads_no(Resource::Service) || it.reads_no(Resource::Node);
            is_blind.then_some("is not set, or lacks service:read or node:read")
        }
        TokenStatus::Valid(_) | TokenStatus::Unknown => None,
    }
}

/// That some of the agent's own tokens do not work.
pub(crate) fn refused_tokens(cx: &Cx, lookup: impl Fn(Digest) -> TokenStatus) -> Option<Finding> {
    let flaws = own_tokens(cx).filter_map(|(purpose, token)| {
        Some((AgentToken::ALL[purpose as usize].1[0].to_owned(), flaw(purpose, lookup(token))?))
    });
    let node = &cx.config().name;
    let problem = format!("The requests of {node} with these tokens fail: {}.", by_reason(flaws)?);
    let advice = "Correct the policy, or replace the token: in acl.tokens with `tribune reload`, or with `tribune acl set-agent-token`.";
    Some(Warning.finding(TOKEN_REFUSED, node, problem, advice))
}

/// Lists names in groups, each with its reason. `None`: there are none.
fn by_reason<R: Display + Ord>(names: impl Iterator<Item = (String, R)>) -> Option<String> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    names.for_each(|(name, reason)| groups.entry(reason).or_default().push(name));
    let groups: Vec<_> =
        groups.iter().map(|(reason, it)| format!("{} ({reason})", diagnosis::list(it))).collect();
    (!groups.is_empty()).then(|| diagnosis::list(&groups))
}

/// That the catalog lacks changes of the agent's node, services or checks.
pub(crate) fn refused_rows(local: &LocalServices) -> Option<Finding> {
    let node = &local.config().node;
    let problem = format!(
        "The catalog and DNS lack changes of {node}, because the servers refuse them: {}.",
        by_reason(local.refusals())?
    );
    let advice = "If a token has ended or lacks a permission, register again with a valid one, or correct its policy. \
                  If the quota is full, delete data or raise it.";
    (!bug!(A19)).then(|| Warning.finding(REGISTRATION_REFUSED, node, problem, advice))
}

pub(crate) const TOKEN_REFUSED: &str = "token_refused";
