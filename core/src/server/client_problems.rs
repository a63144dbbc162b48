//! What a server knows of the [problems](crate::common::problems) of its client agents.

use std::collections::BTreeMap;
use std::sync::Arc;

use tribune_api::diagnosis::Severity::Warning;
use tribune_api::diagnosis::{self, Finding, PROBLEMS_TAG, REGISTRATION_REFUSED};
use tribune_base::time::{Duration, Instant};
use tribune_gossip::{Member, Status};

use crate::common::membership::Membership;
use crate::common::problems::TOKEN_REFUSED;
use crate::cx::calls::{Origin, Target};
use crate::cx::{Cx, TRAVEL_MAX};
use crate::wire::rpc::{Call, Reply};

#[derive(Debug, Default)]
pub(super) struct ClientProblems {
    /// By client agent: when to ask it next, and its last answer.
    reported: BTreeMap<Arc<str>, (Instant, Option<Vec<Finding>>)>,
}

impl ClientProblems {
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

/// One cause can affect a whole fleet. Beyond this many agents, a server only lists their names.
const ASKED_MAX: usize = 8;

const ASK_INTERVAL: Duration = Duration::from_secs(3);

const TEXT_LEN_MAX: usize = 2_000;

const KINDS: [&str; 3] = [REGISTRATION_REFUSED, TOKEN_REFUSED, "engine_unreachable"];
