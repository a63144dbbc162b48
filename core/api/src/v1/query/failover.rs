//! The search for instances in other datacenters, if a prepared query finds none in its own.
//!
//! ```text
//! begin ──> ask_next ──> answered ─┬─ instances, or no datacenter left ──> response
//!             ^                    │
//!             └────────────────────┘
//! ```
//!
//! Unknown and retired datacenters are skipped. A datacenter that does not answer counts as one without
//! instances. Headers name those and the unknown ones, because a server that has restarted does not know a datacenter that is down.
//! If none has healthy instances, the client gets the failed ones that its own datacenter keeps, or else those of the
//! first other one that keeps some. A datacenter returns these only for rules without failover, so it is asked again.
//!
//! A drain only changes the order: the active targets, then this datacenter if it is drained, then the drained targets.

use std::collections::VecDeque;
use std::sync::Arc;

use tribune_state::federation::Standing;
use tribune_state::prepared_query::{PreparedQuery, ServiceQuery};
use tribune_state::{HealthInstance, OwnedInstance, Reader, Snapshot};

use super::execute::{Executed, Execution, Resolved};
use super::rows::{RemoteQuery, Rows};
use crate::balance::Order;
use crate::limits::{Limit, Limits};
use crate::memory::Purpose;
use crate::plan::Context;
use crate::v1::coordinate::Coordinates;
use crate::wire::error::Error;
use crate::wire::http::{
    FOUND_IN, KNOWN, MASS_FAILURE, ReadMeta, Response, UNREACHABLE, keeps_failed,
};

/// The execution of a prepared query in other datacenters, one after the other.
#[derive(Clone, Debug)]
pub struct Failover {
    execution: Execution,
    query: PreparedQuery,
    pretty: bool,
    /// The datacenters that have not been asked, in their order.
    remaining: VecDeque<Arc<str>>,
    /// How many datacenters were asked.
    failovers: u64,
    /// The datacenter that was asked last.
    current: Arc<str>,
    /// The datacenter that has answered last.
    datacenter: Arc<str>,
    found: Vec<OwnedInstance>,
    /// The instances of this datacenter: the failed ones that it keeps, or the healthy ones while it is drained.
    kept: Option<Box<Kept>>,
    /// The datacenters that have said that they keep failed instances, and have not been asked for these.
    keeping: VecDeque<Arc<str>>,
    /// Whether the search has gone on to these.
    wants_kept: bool,
    /// The datacenters that have failed, or are unknown.
    unreachable: Vec<Arc<str>>,
    /// All other datacenters that are known.
    others: Vec<Arc<str>>,
    /// The retired ones. They count as known, so that no client agent repeats their instances.
    retired: Vec<Arc<str>>,
    /// The limit on the response.
    limit: Limit,
}

/// The answer if no other datacenter has instances.
#[derive(Clone, Debug)]
struct Kept {
    datacenter: Arc<str>,
    instances: Vec<OwnedInstance>,
    is_healthy: bool,
}

impl Failover {
    /// Whether a query with failover has no instances here, or prefers those of an active target to its drained ones.
    pub fn is_due(execution: &Execution, snapshot: Reader<'_>, coordinates: &Coordinates) -> bool {
        let Some(own) = coordinates.datacenters.first() else { return false };
        if !execution.has_failover(snapshot) {
            return false;
        }
        let Ok(resolved) = Resolved::of(execution, snapshot) else { return false };
        let query = resolved.query();
        is_drained(snapshot, &own.name)
            && !active_candidates(&query.service, snapshot, coordinates).is_empty()
            || !execution.selects_any(query, snapshot, coordinates)
    }

    /// Starts the search if it [is due](Self::is_due). The datacenters of `coordinates` are this one and then the others by
    /// distance.
    pub fn begin(
        execution: &Execution,
        snapshot: Reader<'_>,
        coordinates: &Coordinates,
        pretty: bool,
    ) -> Option<Self> {
        if !Self::is_due(execution, snapshot, coordinates) {
            return None;
        }
        let (own, others) = coordinates.datacenters.split_first()?;
        let resolved = Resolved::of(execution, snapshot).ok()?;
        let query = resolved.query();
        let others: Vec<_> = others.iter().map(|it| Arc::clone(&it.name)).collect();
        let is_unknown = |name: &&String| {
            // Only the name of a datacenter belongs into a header.
            (1..=64).contains(&name.len())
                && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it))
                && coordinates.datacenters.iter().all(|it| *it.name != ***name)
                && !snapshot.snapshot().is_retired(name)
        };
        let unknown = query.service.failover.datacenters.iter().flatten().filter(is_unknown);
        let is_healthy =
            is_drained(snapshot, &own.name) && execution.selects_any(query, snapshot, coordinates);
        let mut remaining = active_candidates(&query.service, snapshot, coordinates);
        let instances = if is_healthy {
            owned_instances(execution, query, snapshot, coordinates)
        } else {
            let all = candidates(&query.service, &others).into_iter();
            remaining.extend(all.filter(|it| is_drained(snapshot, it)));
            kept_instances(execution, query, snapshot, coordinates)
        };
        let kept = Kept { datacenter: Arc::clone(&own.name), instances, is_healthy };
        Some(Self {
            kept: (!kept.instances.is_empty()).then(|| kept.into()),
            execution: execution.clone(),
            query: query.clone(),
            pretty,
            remaining,
            failovers: 0,
            current: Arc::clone(&own.name),
            datacenter: Arc::clone(&own.name),
            found: Vec::new(),
            keeping: VecDeque::new(),
            wants_kept: false,
            unreachable: unknown.take(64).map(|it| it.as_str().into()).collect(),
            others,
            retired: snapshot.snapshot().retired_names().map(Arc::from).collect(),
            limit: Limits::default().answer,
        })
    }

    /// Chooses the token for other datacenters: that of the query, or else the client's, but never a local one.
    /// Takes over the limits of `context`.
    #[must_use]
    pub fn with_token(mut self, state: &Snapshot, context: &Context) -> Self {
        let token = super::token_of(&self.query, context).or(self.execution.token);
        self.execution.token = token.filter(|it| state.has_global_token(&it.digest()));
        self.limit = context.limits.answer;
        self
    }

    /// The next datacenter and the request for it; `None` if no datacenter is left.
    pub fn ask_next(&mut self) -> Option<(Arc<str>, RemoteQuery)> {
        if let Some(next) = self.remaining.pop_front() {
            (self.current, self.failovers) = (next, self.failovers + 1);
        } else {
            self.current = self.keeping.pop_front().filter(|_| self.kept.is_none())?;
            self.wants_kept = true;
        }
        // The other datacenter has neither this prepared query nor the coordinates of nodes here.
        let mut rules = ServiceQuery { near: String::new(), ..self.query.service.clone() };
        if self.wants_kept {
            rules.failover = Default::default();
        }
        let Execution { limit, connect, consistency, .. } = self.execution;
        let query = RemoteQuery {
            rules,
            limit: limit as u64,
            connect,
            consistency,
            token: self.execution.token.clone(),
        };
        Some((Arc::clone(&self.current), query))
    }

    /// Takes the response of the datacenter that was asked last; `None` if there was none. Returns
    /// whether it contains instances.
    pub fn answered(&mut self, response: Option<&Response>) -> bool {
        if response.is_none_or(|it| matches!(it.status, 429 | 500..)) {
            self.unreachable.push(Arc::clone(&self.current));
        }
        let answer = response.filter(|it| it.status == 200);
        let Some(rows) = answer.and_then(|it| Rows::decode(&it.body).ok()) else {
            return false;
        };
        self.datacenter = Arc::clone(&self.current);
        self.found = rows.instances;
        let mut headers = answer.iter().flat_map(|it| &it.headers);
        if !self.wants_kept && headers.any(|it| it.0 == MASS_FAILURE && keeps_failed(&it.1)) {
            self.keeping.push_back(Arc::clone(&self.current));
        }
        !self.found.is_empty()
    }

    /// The response to the client. `meta` describes the freshness of this server's state.
    pub fn response(&self, meta: ReadMeta) -> Response {
        let (datacenter, instances) = match &self.kept {
            Some(kept) if self.found.is_empty() => (&kept.datacenter, &kept.instances),
            Some(_) | None => (&self.datacenter, &self.found),
        };
        let instances = &Vec::from_iter(instances.iter().map(OwnedInstance::borrow));
        let executed =
            Executed { query: &self.query, instances, datacenter, failovers: self.failovers };
        let answer = executed.answer(&self.execution, self.limit);
        let (content, body) = match answer.map(|it| it.finish(self.pretty)) {
            Ok(Some(finished)) => finished,
            Ok(None) => return Purpose::Answers.refusal().into(),
            Err(exceeded) => return Error::from(exceeded).into(),
        };
        Response {
            content,
            body,
            headers: self.headers(),
            meta: Some(meta),
            ..Response::empty(200)
        }
    }

    fn headers(&self) -> Vec<(&'static str, String)> {
        if !self.found.is_empty() {
            return vec![(FOUND_IN, self.datacenter.to_string())];
        }
        let mut headers = Vec::new();
        // With these headers, a client agent would prefer its last answer to healthy instances.
        if self.kept.as_ref().is_some_and(|it| it.is_healthy) {
            return headers;
        }
        if !self.unreachable.is_empty() {
            headers.push((UNREACHABLE, self.unreachable.join(",")));
        }
        if (self.others.len() as u64) < self.query.service.failover.nearest_n {
            headers.push((KNOWN, [&self.others[..], &self.retired[..]].concat().join(",")));
        }
        headers
    }

    /// How fresh the answer must be.
    pub const fn consistency(&self) -> crate::plan::Consistency {
        self.execution.consistency
    }
}

/// The failed instances that a query would select without its failover. Gossip may be wrong, so they include those that
/// only it reports.
fn kept_instances(
    execution: &Execution,
    query: &PreparedQuery,
    snapshot: Reader<'_>,
    coordinates: &Coordinates,
) -> Vec<OwnedInstance> {
    let (rows, service) = (snapshot.for_query(query), &query.service.service);
    let keeps =
        rows.is_failing_open(service) || rows.mass_failure(service).is_some_and(|it| it.keeps);
    if !keeps && coordinates.quorum_loss.is_none() {
        return Vec::new();
    }
    let mut local = query.clone();
    local.service.failover = Default::default();
    owned_instances(execution, &local, snapshot, coordinates)
}

fn owned_instances(
    execution: &Execution,
    query: &PreparedQuery,
    snapshot: Reader<'_>,
    coordinates: &Coordinates,
) -> Vec<OwnedInstance> {
    let owned = |HealthInstance { node, service, checks }: HealthInstance<'_>| OwnedInstance {
        node: node.clone(),
        service: service.clone(),
        checks: checks.into_iter().cloned().collect(),
    };
    let instances = execution.instances(query, snapshot, coordinates, Order::ByZone);
    instances.into_iter().map(|it| owned(it.0)).collect()
}

fn is_drained(snapshot: Reader<'_>, datacenter: &str) -> bool {
    snapshot.snapshot().federation().is_some_and(|it| it.standing(datacenter) == Standing::Draining)
}

/// The [`candidates`] without the drained datacenters. These leave their place among the nearest ones to the next.
fn active_candidates(
    rules: &ServiceQuery,
    snapshot: Reader<'_>,
    coordinates: &Coordinates,
) -> VecDeque<Arc<str>> {
    let others = coordinates.datacenters.iter().skip(1).map(|it| &it.name);
    let active: Vec<_> = others.filter(|it| !is_drained(snapshot, it)).cloned().collect();
    candidates(rules, &active)
}

/// The datacenters that `rules` allow, in their order. `others` are the known ones, nearest first.
fn candidates(rules: &ServiceQuery, others: &[Arc<str>]) -> VecDeque<Arc<str>> {
    let nearest = usize::try_from(rules.failover.nearest_n).unwrap_or(usize::MAX);
    let mut order: VecDeque<Arc<str>> = others.iter().take(nearest).cloned().collect();
    for name in rules.failover.datacenters.iter().flatten() {
        let known = others.iter().find(|it| ***it == **name);
        if let Some(known) = known.filter(|it| !order.contains(it)) {
            order.push_back(Arc::clone(known));
        }
    }
    order
}

#[cfg(test)]
mod tests {
    use tribune_base::id::{Index, Uuid};
    use tribune_base::time::Duration;
    use tribune_state::prepared_query::{self, Failover as Elsewhere};
    use tribune_state::{Command, Registration, Service, Store};

    use super::super::execute::fails_over;
    use super::*;
    use crate::v1::coordinate::DatacenterCoordinates;

    fn coordinates() -> Coordinates {
        let named = |it: &str| DatacenterCoordinates {
            name: it.into(),
            ..DatacenterCoordinates::default()
        };
        Coordinates {
            datacenters: ["dc1", "near", "far", "farther"].map(named).into(),
            ..Coordinates::default()
        }
    }

    fn store(nearest_n: u64, datacenters: &[&str]) -> Store {
        let datacenters = Some(datacenters.iter().map(|it| (*it).to_owned()).collect());
        let service = ServiceQuery {
            service: "web".into(),
            failover: Elsewhere { nearest_n, datacenters },
            near: "_agent".into(),
            ..ServiceQuery::default()
        };
        let (name, id) = ("q".to_owned(), Uuid(1));
        let query = PreparedQuery { id, name, service, ..PreparedQuery::default() };
        let command = prepared_query::Command::Create(Box::new(query));
        let mut store = Store::default();
        store.apply(Index(1), &Command::PreparedQuery(command).into());
        store
    }

    fn with_web(mut store: Store) -> Store {
        let service = Service { id: "w".into(), name: "web".into(), ..Service::default() };
        let registration = Registration {
            node: "n1".into(),
            address: "10.0.0.1".into(),
            services: vec![service],
            ..Registration::default()
        };
        store.apply(Index(2), &Command::from(registration).into());
        store
    }

    fn begin(store: &Store) -> Option<Failover> {
        let execution = Execution { name: "q".into(), limit: 3, ..Execution::default() };
        Failover::begin(&execution, store.view().all(), &coordinates(), false)
    }

    /// The datacenters that are asked if none has instances.
    fn order(store: &Store) -> Vec<String> {
        let mut order = Vec::new();
        let Some(mut failover) = begin(store) else { return order };
        while let Some((datacenter, _)) = failover.ask_next() {
            assert!(!failover.answered(None));
            order.push(datacenter.to_string());
        }
        order
    }

    fn meta() -> ReadMeta {
        let (known_leader, last_contact) = (true, Duration::ZERO);
        ReadMeta { index: Index(1), known_leader, last_contact, effective: None }
    }

    fn body(failover: &Failover) -> String {
        String::from_utf8(failover.response(meta()).body.into()).unwrap()
    }

    #[test]
    fn the_nearest_datacenters_are_asked_before_the_listed_ones() {
        assert_eq!(order(&store(0, &[])), [""; 0]);
        assert_eq!(order(&store(2, &[])), ["near", "far"]);
        assert_eq!(order(&store(9, &[])), ["near", "far", "farther"]);
        assert_eq!(order(&store(0, &["far", "near"])), ["far", "near"]);
        // Datacenters that are listed twice, unknown, or this one are skipped.
        let named = &["near", "dc9", "dc1", "farther", "farther"];
        assert_eq!(order(&store(1, named)), ["near", "farther"]);
        let targets = Elsewhere::to_targets(vec!["far".into(), "near".into()]).datacenters.unwrap();
        let targets: Vec<_> = targets.iter().map(String::as_str).collect();
        assert_eq!(order(&store(0, &targets)), ["far", "near"]);
    }

    #[test]
    fn a_query_with_local_instances_does_not_fail_over() {
        assert!(begin(&with_web(store(2, &[]))).is_none());
        let execution = Execution { name: "none".into(), ..Execution::default() };
        let store = store(2, &[]);
        assert!(Failover::begin(&execution, store.view().all(), &coordinates(), false).is_none());
        let alone =
            Coordinates { datacenters: coordinates().datacenters[..1].to_vec(), ..coordinates() };
        let execution = Execution { name: "q".into(), ..Execution::default() };
        let mut search = Failover::begin(&execution, store.view().all(), &alone, false).unwrap();
        assert!(search.ask_next().is_none());
        assert!(
            Failover::begin(&execution, store.view().all(), &Coordinates::default(), false)
                .is_none()
        );
    }

    #[test]
    fn the_response_contains_the_instances_of_the_first_datacenter_that_has_some() {
        let mut failover = begin(&store(3, &[])).unwrap();
        failover.ask_next();
        assert!(!failover.answered(Some(&Error::NoClusterLeader.into())));
        let (datacenter, query) = failover.ask_next().unwrap();
        assert_eq!(&*datacenter, "far");
        assert_eq!((query.limit, query.rules.near.as_str()), (3, ""));

        // The other datacenter executes the request.
        let there = with_web(Store::default());
        let context = Context::new("far", "n9");
        let read = query.read(tribune_acl::Visibility::All);
        let rows = there.view().reader(&read.visibility);
        let evaluation = read.query.evaluate(rows, &Coordinates::default(), &context, false);
        let response = Response { body: evaluation.body, ..Response::empty(200) };
        assert!(failover.answered(Some(&response)));
        let body = body(&failover);
        assert!(body.starts_with(r#"{"Service":"web","Nodes":[{"Node":{"ID":"","Node":"n1""#));
        assert!(body.contains(r#""Datacenter":"far","Failovers":2,"Index":0"#), "{body}");
    }

    #[test]
    fn a_datacenter_that_keeps_failed_instances_is_asked_for_them_after_all_others() {
        let mut failover = begin(&store(3, &[])).unwrap();
        let none = tribune_base::cbor::encode(&("dc", "web", "", [0_u8; 0]));
        let mut asked = Vec::new();
        while let Some((datacenter, query)) = failover.ask_next() {
            let header = if &*datacenter == "far" { "fail-open" } else { "report" };
            let response = Response { body: none.clone(), ..Response::empty(200) };
            assert!(!failover.answered(Some(&response.with_header(MASS_FAILURE, header.into()))));
            asked.push(format!("{datacenter} {}", fails_over(&query.rules)));
        }
        assert_eq!(asked, ["near true", "far true", "farther true", "far false"]);
        assert!(body(&failover).contains(r#""Failovers":3"#));
    }

    #[test]
    fn an_earlier_answer_outlasts_a_search_that_does_not_know_its_datacenter() {
        let outlasts = |store, name: &str| {
            let last = Response::empty(200).with_header(FOUND_IN, name.to_owned());
            crate::repeated::outlasts(&last, &begin(&store).unwrap().response(meta()))
        };
        assert!(outlasts(store(0, &["lost"]), "lost") && outlasts(store(4, &[]), "lost"));
        assert!(!outlasts(store(3, &["other"]), "lost") && !outlasts(store(4, &[]), "far"));
    }

    #[test]
    fn the_response_without_instances_counts_the_datacenters_that_were_asked() {
        let mut failover = begin(&store(2, &[])).unwrap();
        failover.ask_next();
        assert!(!failover.answered(None));
        failover.ask_next();
        assert!(!failover.answered(Some(&Response { body: "?".into(), ..Response::empty(200) })));
        assert!(failover.ask_next().is_none());
        let body = body(&failover);
        assert!(body.contains(r#""Nodes":[],"DNS":{"TTL":""},"Datacenter":"dc1","Failovers":2"#));
    }
}
