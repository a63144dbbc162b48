//! What a server asks an agent about its traffic, and what the agent answers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use tribune_base::cbor;
use tribune_base::id::Uuid;
use tribune_base::secret::Digest;
use tribune_base::time::{Duration, Instant};
use tribune_local::LocalServices;

use super::counter::Counts;
use super::target::{Target, TargetKind};
use super::{LoadTables, Origin, RequestInfo, Traffic};
use crate::sort;
use crate::wire::http::Response;

/// What an agent is asked.
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
pub enum Question {
    /// Its heaviest callers and targets.
    #[n(1)]
    Top,
    /// The consumers of the service with this name.
    #[n(2)]
    Service(#[n(0)] String),
    /// The consumers of the keys with this prefix.
    #[n(3)]
    Keys(#[n(0)] String),
    /// Its instances whose changes the servers refuse.
    #[n(4)]
    Refusals,
}

/// The answer of one agent. Only the fields for the question are filled.
#[derive(Clone, Debug, Decode, Default, Encode)]
#[cbor(map)]
pub struct Report {
    /// No request of this past time is forgotten.
    #[n(1)]
    pub(super) complete_for: Duration,
    /// Whether it has more consumers or refusals.
    #[n(2)]
    pub(super) is_truncated: bool,
    #[n(3)]
    pub(super) total: Counts,
    #[n(4)]
    pub(super) callers: Vec<(Client, Counts)>,
    #[n(5)]
    pub(super) targets: Vec<(Target<'static>, Counts)>,
    /// In the order of their clients.
    #[n(6)]
    pub(super) consumers: Vec<ConsumerCounts>,
    #[n(7)]
    pub(super) refusals: Vec<Refusal>,
}

/// How a client reaches its agent.
#[derive(
    Clone, Copy, Debug, Eq, Hash, Ord, PartialEq, PartialOrd, Decode, Deserialize, Encode, Serialize,
)]
#[cbor(index_only)]
#[allow(missing_docs)] // The names say it.
pub enum Protocol {
    #[n(1)]
    #[serde(rename = "DNS")]
    Dns,
    #[n(2)]
    #[serde(rename = "HTTP")]
    Http,
    #[n(3)]
    #[serde(rename = "xDS")]
    Xds,
}

/// A caller. The fields are those of [`RequestInfo`].
#[derive(Clone, Debug, Decode, Encode, Eq, Ord, PartialEq, PartialOrd)]
#[cbor(map)]
pub(super) struct Client {
    /// The agent that has forwarded its requests. Empty: none.
    #[n(1)]
    pub(super) node: String,
    /// Whether that agent is in another datacenter.
    #[n(2)]
    pub(super) is_remote: bool,
    #[n(3)]
    pub(super) protocol: Protocol,
    #[n(4)]
    pub(super) address: Option<IpAddr>,
    #[n(5)]
    pub(super) token: Option<Digest>,
    #[n(6)]
    pub(super) accessor: Option<Uuid>,
    #[n(7)]
    pub(super) program: String,
}

/// A caller that reads a target.
#[derive(Clone, Debug, Decode, Encode)]
pub(super) struct Consumer {
    #[n(0)]
    pub(super) client: Client,
    #[n(1)]
    pub(super) target: Target<'static>,
}

/// A consumer with its numbers.
#[derive(Clone, Debug, Decode, Encode)]
#[cbor(map)]
pub(super) struct ConsumerCounts {
    #[n(1)]
    pub(super) consumer: Consumer,
    /// Of the last minute.
    #[n(2)]
    pub(super) counts: Counts,
    #[n(3)]
    pub(super) idle_time: Duration,
}

/// An instance whose registration, or a later change, the servers refuse.
#[derive(Clone, Debug, Decode, Deserialize, Encode, Serialize)]
#[cbor(map)]
#[serde(rename_all = "PascalCase")]
pub struct Refusal {
    /// The node of its agent.
    #[cbor(skip)]
    pub node: String,
    /// The name of its service.
    #[n(1)]
    pub service: String,
    /// Its id.
    #[n(2)]
    #[serde(rename = "ID")]
    pub id: String,
    /// What the servers have answered.
    #[n(3)]
    pub reason: String,
}

impl Client {
    pub(super) fn of(info: &RequestInfo<'_>) -> Self {
        Self {
            node: info.origin.node().unwrap_or_default().to_owned(),
            is_remote: matches!(info.origin, Origin::OtherDatacenter(_)),
            protocol: info.protocol,
            address: info.address,
            token: info.token.map(|it| it.digest()),
            accessor: info.accessor,
            program: info.short_program().to_owned(),
        }
    }
}

impl Traffic {
    /// The answer for a survey. It lacks the requests that other agents of the datacenter report.
    pub fn report(&self, now: Instant, question: &Question) -> Report {
        match question {
            Question::Top => top(now, &[&self.own]),
            Question::Service(name) => {
                let wanted = Target::service(&**name);
                // Only a server knows which service a query selects.
                let may_read = |it: &Target<'_>| {
                    let has_name = it.name.is_empty() || it.name == wanted.name;
                    it.kind == TargetKind::Query || it.kind == TargetKind::Service && has_name
                };
                self.consumers(now, self.services_since, &may_read)
            }
            Question::Keys(prefix) => {
                self.consumers(now, self.keys_since, &|it| it.overlaps_keys(prefix))
            }
            Question::Refusals => Report::default(),
        }
    }

    /// The heaviest callers and targets among all requests that this agent has had.
    pub fn load(&self, now: Instant) -> Report {
        top(now, &[&self.own, &self.forwarded])
    }

    fn consumers(
        &self,
        now: Instant,
        since: Instant,
        is_wanted: &dyn Fn(&Target<'_>) -> bool,
    ) -> Report {
        let mut found: Vec<_> =
            self.consumers.entries().filter(|it| is_wanted(&it.key.target)).collect();
        let is_truncated = ROWS_MAX < found.len();
        if is_truncated {
            sort::by_key(&mut found, |it| {
                (it.key.target.kind == TargetKind::Query, it.counter.idle_time(now))
            });
            found.truncate(ROWS_MAX);
        }
        sort::by_key(&mut found, |it| (&it.key.client, &it.key.target));
        let mut consumers = Vec::new();
        for entry in found {
            let (counts, idle_time) = (entry.counter.minute(now), entry.counter.idle_time(now));
            consumers.push(ConsumerCounts { consumer: entry.key.clone(), counts, idle_time });
        }
        let complete_for = now.max(since).since(since);
        Report { complete_for, is_truncated, consumers, ..Report::default() }
    }
}

impl Report {
    /// The response to the server that has asked.
    pub fn response(&self) -> Response {
        Response { body: cbor::encode(self), ..Response::empty(200) }
    }

    /// The answer to [`Question::Refusals`].
    pub(crate) fn of_refusals(local: &LocalServices) -> Self {
        let mut report = Self { complete_for: Duration::MAX, ..Self::default() };
        for (service, reason) in local.refused_services() {
            if report.refusals.len() == ROWS_MAX {
                report.is_truncated = true;
                break;
            }
            report.refusals.push(Refusal {
                node: String::new(),
                service: service.name.clone(),
                id: service.id.clone(),
                reason: reason.to_owned(),
            });
        }
        report
    }
}

fn top(now: Instant, tables: &[&LoadTables]) -> Report {
    let (mut total, mut callers) = (Counts::default(), Vec::new());
    let mut targets = BTreeMap::<_, Counts>::new();
    for table in tables {
        total.add(table.total.recent(now));
        callers.extend(table.callers.entries().map(|it| (&it.key, it.counter.recent(now))));
        for entry in table.targets.entries() {
            let counts = entry.counter.recent(now);
            if counts != Counts::default() {
                targets.entry(&entry.key).or_default().add(counts);
            }
        }
    }
    let callers = heaviest(callers, HEAVIEST_MAX);
    let targets = heaviest(targets.into_iter().collect(), HEAVIEST_MAX);
    // A caller that has had no answer yet may share its token with one that has.
    let clients = tables.iter().flat_map(|it| it.callers.entries()).map(|it| &it.key);
    let accessors: BTreeMap<_, _> = clients.filter_map(|it| it.token.zip(it.accessor)).collect();
    let with_accessor = |client: &Client| Client {
        accessor: client.token.and_then(|it| accessors.get(&it).copied()),
        ..client.clone()
    };
    Report {
        complete_for: now.since_start(),
        total,
        callers: callers
            .into_iter()
            .map(|(client, counts)| (with_accessor(client), counts))
            .collect(),
        targets: targets.into_iter().map(|(target, counts)| (target.clone(), counts)).collect(),
        ..Report::default()
    }
}

/// The rows that are among the first `count` by requests, by bytes or by watches, with the most requests first.
pub(super) fn heaviest<K: Ord>(mut rows: Vec<(K, Counts)>, count: usize) -> Vec<(K, Counts)> {
    rows.retain(|it| it.1 != Counts::default());
    rows.sort_unstable_by(|a, b| b.1.requests.cmp(&a.1.requests).then_with(|| a.0.cmp(&b.0)));
    let counts: Vec<_> = rows.iter().map(|it| it.1).collect();
    let kept = heaviest_positions(&counts, count);
    let rows = rows.into_iter().enumerate();
    rows.filter(|(position, _)| kept.contains(position)).map(|(_, row)| row).collect()
}

fn heaviest_positions(all: &[Counts], count: usize) -> BTreeSet<usize> {
    let measures: [fn(&Counts) -> u64; 3] = [|it| it.requests, |it| it.bytes, |it| it.watches];
    let mut kept = BTreeSet::new();
    for measure in measures {
        let mut positions: Vec<_> = (0..all.len()).filter(|it| measure(&all[*it]) != 0).collect();
        sort::by_key(&mut positions, |it| Reverse(measure(&all[*it])));
        kept.extend(positions.into_iter().take(count));
    }
    kept
}

/// How many callers and targets an answer has for each measure.
pub(super) const HEAVIEST_MAX: usize = 50;

/// How many consumers or refusals an agent reports.
pub(super) const ROWS_MAX: usize = 1_024;
