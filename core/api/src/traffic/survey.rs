//! One question to the agents of a datacenter, and the sum of their answers.

use std::collections::BTreeMap;
use std::net::IpAddr;

use tribune_base::id::Uuid;
use tribune_base::secret::Digest;
use tribune_base::time::Duration;
use tribune_state::Snapshot;
use tribune_state::catalog::SERF_HEALTH;

use super::counter::Counts;
use super::report::{
    Client, ConsumerCounts, Protocol, Question, ROWS_MAX, Refusal, Report, heaviest,
};
use super::target::{Target, TargetKind};
use crate::v1::agent::{Member, MemberStatus};
use crate::v1::diagnosis::PROBLEMS_TAG;
use crate::v1::query::Resolved;
use crate::wire::error::Error;

/// The answers so far. Ask each of the [agents](Self::agents_to_ask), and pass the results to
/// [`on_reply`](Self::on_reply). The survey may end at any time, because it names the agents that it lacks. Its size
/// does not depend on their number, apart from those names.
#[derive(Debug)]
pub struct Survey {
    pub(super) question: Question,
    /// The number of agents that an answer is expected from.
    pub(super) agent_count: usize,
    /// The number of members in the pool, which the cost of a survey depends on.
    member_count: usize,
    pub(super) missing: BTreeMap<String, MissingReason>,
    /// The shortest time for which an answer is complete, and its agent.
    pub(super) shortest: Option<(Duration, String)>,
    pub(super) is_truncated: bool,
    pub(super) total: Counts,
    pub(super) callers: Vec<(Client, Counts)>,
    pub(super) targets: BTreeMap<Target<'static>, Counts>,
    pub(super) consumers: BTreeMap<GroupKey, Group>,
    pub(super) refusals: Vec<Refusal>,
}

/// Why a survey lacks the answer of an agent.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum MissingReason {
    Failed,
    Left,
    /// It is alive, and has not answered.
    Silent,
}

/// What the consumers in one row of an answer have in common.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct GroupKey {
    pub(super) token: Option<Digest>,
    /// Only for consumers without a token.
    address: Option<IpAddr>,
    pub(super) program: String,
    pub(super) protocol: Protocol,
    pub(super) is_remote: bool,
}

#[derive(Debug, Default)]
pub(super) struct Group {
    pub(super) accessor: Option<Uuid>,
    pub(super) node_count: usize,
    /// The node that was counted last.
    last_node: String,
    pub(super) nodes: SmallestValues<String>,
    pub(super) addresses: SmallestValues<IpAddr>,
    pub(super) targets: SmallestValues<Target<'static>>,
    pub(super) counts: Counts,
    pub(super) idle_time: Option<Duration>,
}

/// The least few of the values that were added, in their order.
#[derive(Debug)]
pub(super) struct SmallestValues<T>(pub(super) Vec<T>);

impl Survey {
    /// A survey of the `members` of the pool, at a server with this state.
    pub fn new(question: Question, members: &[Member], state: &Snapshot) -> Self {
        let mut missing = BTreeMap::new();
        if question == Question::Refusals {
            // A client agent announces that it has any.
            let may_have = |it: &&Member| {
                let is_server = it.tags.get("role").is_some_and(|it| it == "consul");
                it.status == MemberStatus::Alive
                    && (is_server || it.tags.contains_key(PROBLEMS_TAG))
            };
            let members = members.iter().filter(may_have);
            missing.extend(members.map(|it| (it.name.clone(), MissingReason::Silent)));
        } else {
            // After a restart, a server's pool lacks the agents that are down. The catalog still has them.
            let registered = state.all().checks_with_id(SERF_HEALTH);
            missing.extend(registered.map(|it| (it.node.clone(), MissingReason::Failed)));
            for member in members {
                let absence = match member.status {
                    MemberStatus::Alive | MemberStatus::Leaving => MissingReason::Silent,
                    MemberStatus::Left => MissingReason::Left,
                    MemberStatus::Failed => MissingReason::Failed,
                };
                missing.insert(member.name.clone(), absence);
            }
        }
        Self { member_count: members.len(), ..Self::expecting(question, missing) }
    }

    /// The load of one agent.
    pub fn of_agent(node: &str, report: Report, state: &Snapshot) -> Self {
        let mut survey =
            Self::expecting(Question::Top, [(node.into(), MissingReason::Silent)].into());
        survey.on_reply(node, Ok(report), state);
        survey
    }

    fn expecting(question: Question, missing: BTreeMap<String, MissingReason>) -> Self {
        Self {
            question,
            agent_count: missing.len(),
            member_count: 0,
            missing,
            shortest: None,
            is_truncated: false,
            total: Counts::default(),
            callers: Vec::new(),
            targets: BTreeMap::new(),
            consumers: BTreeMap::new(),
            refusals: Vec::new(),
        }
    }

    /// The names of the agents that may answer.
    pub fn agents_to_ask(&self) -> Vec<String> {
        let alive = self.missing.iter().filter(|it| *it.1 == MissingReason::Silent);
        alive.map(|it| it.0.clone()).collect()
    }

    /// For how long the result answers the same question. So one question costs at most 200 calls a second.
    pub fn lifetime(&self) -> Duration {
        Duration::from_millis(5 * self.member_count as u64)
    }

    /// The agent of `node` has answered, or the call has failed.
    pub fn on_reply(&mut self, node: &str, result: Result<Report, Error>, state: &Snapshot) {
        let Ok(report) = result else { return };
        if self.missing.remove(node).is_none() {
            return;
        }
        if self.shortest.as_ref().is_none_or(|it| report.complete_for < it.0) {
            self.shortest = Some((report.complete_for, node.to_owned()));
        }
        self.is_truncated |= report.is_truncated;
        self.total.add(report.total);
        for (client, counts) in report.callers {
            self.callers.push((client.at(node), counts));
        }
        for (target, counts) in report.targets {
            self.targets.entry(target).or_default().add(counts);
        }
        self.drop_light_rows();
        for consumption in report.consumers {
            self.add_consumer(node, consumption, state);
        }
        for refusal in report.refusals {
            if self.refusals.len() < REFUSALS_MAX {
                self.refusals.push(Refusal { node: node.to_owned(), ..refusal });
            } else {
                self.is_truncated = true;
            }
        }
    }

    fn drop_light_rows(&mut self) {
        if 8 * ROWS_MAX < self.callers.len() {
            self.callers = heaviest(std::mem::take(&mut self.callers), ROWS_MAX);
        }
        if 8 * ROWS_MAX < self.targets.len() {
            let all = std::mem::take(&mut self.targets).into_iter().collect();
            self.targets = heaviest(all, ROWS_MAX).into_iter().collect();
        }
    }

    fn add_consumer(&mut self, node: &str, consumption: ConsumerCounts, state: &Snapshot) {
        let ConsumerCounts { consumer, counts, idle_time } = consumption;
        if consumer.target.kind == TargetKind::Query && !self.selects(&consumer.target, state) {
            return;
        }
        let Client { node, is_remote, protocol, address, token, accessor, program } =
            consumer.client.at(node);
        let key = GroupKey {
            token,
            address: address.filter(|_| token.is_none()),
            program,
            protocol,
            is_remote,
        };
        if ROWS_MAX <= self.consumers.len() && !self.consumers.contains_key(&key) {
            self.is_truncated = true;
            return;
        }
        let group = self.consumers.entry(key).or_default();
        group.accessor = group.accessor.or(accessor);
        if group.last_node != node {
            group.node_count += 1;
            group.nodes.add(node.clone());
            group.last_node = node;
        }
        if let Some(address) = address {
            group.addresses.add(address);
        }
        group.targets.add(consumer.target);
        group.counts.add(counts);
        group.idle_time = Some(group.idle_time.map_or(idle_time, |it| it.min(idle_time)));
    }

    /// Whether a prepared query selects the service in question.
    fn selects(&self, query: &Target<'_>, state: &Snapshot) -> bool {
        let Question::Service(name) = &self.question else { return false };
        Resolved::find(state.all(), &query.name)
            .is_ok_and(|it| it.query().service.service.eq_ignore_ascii_case(name))
    }
}

impl Client {
    /// The same client in the report of the agent of `node`.
    fn at(mut self, node: &str) -> Self {
        if self.node.is_empty() && !self.is_remote {
            node.clone_into(&mut self.node);
        }
        self
    }
}

impl<T: Ord> SmallestValues<T> {
    fn add(&mut self, value: T) {
        if let Err(position) = self.0.binary_search(&value) {
            self.0.insert(position, value);
            self.0.truncate(EXAMPLES_MAX);
        }
    }
}

impl<T> Default for SmallestValues<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

const EXAMPLES_MAX: usize = 5;
const REFUSALS_MAX: usize = 16 * ROWS_MAX;
