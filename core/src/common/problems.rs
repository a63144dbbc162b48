//! The problems of an agent that make answers wrong although the cluster works.
//!
//! A client agent that has any sets a member tag. Servers then ask it, so that each diagnosis names them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::sync::Arc;

use tribune_acl::{Permissions, Resource};
use tribune_api::acl::AgentToken;
use tribune_api::diagnosis::Severity::Warning;
use tribune_api::diagnosis::{self, Finding, PROBLEMS_TAG, REGISTRATION_REFUSED};
use tribune_base::bug;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Member, Status};
use tribune_local::LocalServices;
use tribune_state::acl::ANONYMOUS_SECRET;

use crate::common::membership::Membership;
use crate::cx::calls::{Origin, Target};
use crate::cx::{Cx, TRAVEL_MAX};
use crate::wire::rpc::{Call, Reply};

/// What a client agent has announced, or what a server knows of the client agents.
#[derive(Debug, Default)]
pub(crate) struct Problems {
    /// While the tag is set: when to show it to a server again.
    repeat_at: Option<Instant>,
    /// By client agent: when to ask it next, and its last answer.
    reported: BTreeMap<Arc<str>, (Instant, Option<Vec<Finding>>)>,
}

impl Problems {
    /// Sets or removes the tag of this client agent.
    pub(crate) fn announce(
        &mut self,
        cx: &Cx,
        membership: &mut Membership,
        local: &LocalServices,
        status: impl Fn(Digest) -> TokenStatus,
    ) {
        let has_any = local.refusals().len() != 0
            || local.engine_error().is_some()
            || own_tokens(cx).any(|it| flaw(it.0, status(it.1)).is_some());
        let members = u32::try_from(membership.lan().live_count()).unwrap_or(u32::MAX);
        let next = || cx.now() + REPEAT_MIN.max(REPEAT_PER_MEMBER * members);
        if self.repeat_at.is_some() != has_any {
            self.repeat_at = has_any.then(next);
            membership.set_state_tags(
                cx.now(),
                has_any.then(|| (PROBLEMS_TAG.to_owned(), "1".to_owned())).into_iter().collect(),
            );
        } else if self.repeat_at.is_some_and(|it| it <= cx.now()) {
            // Servers that restart together forget their members, until an exchange happens to reach one of them.
            self.repeat_at = Some(next());
            let server = cx.directory.pick(cx.now(), &BTreeSet::new());
            let address = server.and_then(|it| it.1.parse().ok());
            membership.join_members(cx.now(), address.into_iter().collect());
        }
    }

    /// Returns the problems of the client agents as this server last got them, and asks for newer ones.
    pub(crate) fn of_clients(&mut self, cx: &mut Cx, membership: &Membership) -> Vec<Finding> {
        let is_tagged =
            |it: &&Member| it.status == Status::Alive && it.tags.contains_key(PROBLEMS_TAG);
        let mut tagged: Vec<_> = membership.lan().members().filter(is_tagged).collect();
        tagged.sort_unstable_by_key(|it| &it.name);
        let (mut before, mut findings, mut others) =
            (std::mem::take(&mut self.reported), Vec::new(), Vec::new());
        for Member { name, addr, .. } in tagged.iter().take(ASKED_MAX) {
            let (mut due, answer) = before.remove(name).unwrap_or_default();
            if due <= cx.now() {
                due = cx.now() + ASK_INTERVAL;
                let (call, origin) =
                    (Call::Findings(name.to_string()), Origin::Findings(Arc::clone(name)));
                cx.call(call, Target::Address(*addr), origin, cx.now() + TRAVEL_MAX);
            }
            findings.extend(answer.iter().flatten().cloned());
            others.extend(answer.is_none().then_some(name));
            self.reported.insert(Arc::clone(name), (due, answer));
        }
        others.extend(tagged.iter().skip(ASKED_MAX).map(|it| &it.name));
        if !others.is_empty() {
            let problem =
                format!("These client agents report problems: {}.", diagnosis::list(&others));
            findings.push(Warning.finding(
                "client_problems",
                "",
                problem,
                "Run `tribune operator diagnose -node=NAME` for each.",
            ));
        }
        findings
    }

    /// A client agent has answered. It speaks only for itself, and only of these kinds.
    pub(crate) fn on_reply(&mut self, name: &str, reply: Option<Reply>) {
        let (Some(Reply::Findings(all)), Some(known)) = (reply, self.reported.get_mut(name)) else {
            return;
        };
        let short = |text: &str| text[..text.floor_char_boundary(TEXT_LEN_MAX)].to_owned();
        let findings = KINDS.iter().filter_map(|kind| all.iter().find(|it| it.kind == *kind));
        known.1 = Some(
            findings
                .map(|it| Warning.finding(&it.kind, name, short(&it.problem), &short(&it.advice)))
                .collect(),
        );
    }
}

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
fn flaw(purpose: AgentToken, status: TokenStatus) -> Option<&'static str> {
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

/// The pause between two exchanges for the tag. A whole fleet causes at most two in a second.
const REPEAT_MIN: Duration = Duration::from_secs(30);
const REPEAT_PER_MEMBER: Duration = Duration::from_millis(500);

const TOKEN_REFUSED: &str = "token_refused";
const KINDS: [&str; 3] = [REGISTRATION_REFUSED, TOKEN_REFUSED, "engine_unreachable"];

/// One cause can affect a whole fleet. Beyond this many agents, a server only lists their names.
const ASKED_MAX: usize = 8;
const ASK_INTERVAL: Duration = Duration::from_secs(3);
const TEXT_LEN_MAX: usize = 2_000;
