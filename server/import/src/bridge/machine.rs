//! Decides which copies each side needs, and when to write. It has no clock and no connection.

use std::borrow::Cow;
use std::collections::BTreeMap;

use tribune_base::time::{Duration, Instant};

use super::catalog::{Catalog, Node, Row, Side};
use super::shared::Shared;
use super::work::Work;

/// What a side has answered. It may be outdated, and may lack rows that the token cannot see.
#[derive(Clone, Debug)]
pub(super) enum Observation {
    All(Catalog),
    /// A node by its name in lower case, or its absence.
    Node(String, Option<Box<Node>>),
    /// The side does not answer.
    Lost,
}

/// How a transaction has ended.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Outcome {
    /// Later observations show whether it had an effect.
    Sent,
    /// The node stays, because it may have rows that the token cannot see.
    Kept,
    /// A side has asked for fewer requests.
    Limited,
    Failed(String),
}

#[derive(Default)]
pub(super) struct Bridge {
    pub(super) shared: Shared,
    /// The record as it was last read or written.
    pub(super) saved: Shared,
    writes_to_consul: bool,
    /// By side.
    views: [View; 2],
    /// The work that was left at the last poll, by the side and the name of its node.
    attempts: BTreeMap<(Side, String), Attempt>,
}

#[derive(Default)]
struct View {
    catalog: Option<Catalog>,
    /// When each name was last seen in the pool. Once a minute, Consul's leader deletes the node with the name of a
    /// member that has left, even if it is a copy. It may forget the member later than the agent that is asked.
    members: BTreeMap<String, Instant>,
    /// The end of the pause after a rate limit.
    resumes: Option<Instant>,
}

struct Attempt {
    work: Work,
    since: Instant,
    /// When its transactions have ended. `None`: they are on their way.
    ended: Option<Instant>,
    has_failed: bool,
}

impl Bridge {
    pub(super) fn new(writes_to_consul: bool, shared: Shared) -> Self {
        Self { shared, writes_to_consul, ..Self::default() }
    }

    pub(super) fn observe(&mut self, side: Side, observation: Observation) {
        match (observation, &mut self.views[side as usize].catalog) {
            (Observation::All(new), catalog) => *catalog = Some(new),
            (Observation::Lost, catalog) => *catalog = None,
            (Observation::Node(name, Some(node)), Some(it)) => _ = it.nodes.insert(name, *node),
            (Observation::Node(name, None), Some(it)) => _ = it.nodes.remove(&name),
            (Observation::Node(..), None) => {}
        }
    }

    /// Learns what imports and other bridges have recorded. Read the record between observations and their poll.
    /// `None`: the record is missing, which frees no row.
    pub(super) fn on_record(&mut self, record: Option<Shared>) {
        let Some(record) = record else { return self.saved = Shared::default() };
        if record != self.saved {
            // The writer has seen a deletion on both sides, which this bridge may have missed.
            self.shared.forget_removed(&self.saved, &record);
            self.shared.merge(record.clone());
            self.saved = record;
        }
    }

    /// Returns the transactions that are due, each with its side. Call it after observations, and once a second.
    pub(super) fn poll(&mut self, now: Instant) -> Vec<(Side, Work)> {
        let (mut before, mut due) = (std::mem::take(&mut self.attempts), Vec::new());
        self.views.iter_mut().for_each(|it| _ = it.resumes.take_if(|at| *at <= now));
        for (side, work) in self.differences(now) {
            let key = (side, work.node.to_lowercase());
            if self.views[side as usize].resumes.is_some() {
                self.attempts.extend(before.remove_entry(&key));
                continue;
            }
            let has_failed = before
                .get(&key)
                .is_some_and(|it| it.has_failed || it.work != work && work.repeats(&it.work));
            let attempt = match before.remove(&key).filter(|it| it.work == work) {
                Some(mut it) => {
                    let pause = |at: Instant| at.since(it.since).clamp(RETRY, PATIENCE);
                    if it.ended.take_if(|at| *at + pause(*at) <= now).is_some() {
                        due.extend(work.split().into_iter().map(|it| (side, it)));
                    }
                    it
                }
                // The new owner of the node gets time to replace the leftovers, so that its services have no gap.
                None if work.origin.is_empty() => {
                    Attempt { work, since: now, ended: Some(now + PATIENCE / 2), has_failed: false }
                }
                None => {
                    let parts = if has_failed { work.split() } else { vec![work.beginning()] };
                    due.extend(parts.into_iter().map(|it| (side, it)));
                    Attempt { work, since: now, ended: None, has_failed: false }
                }
            };
            self.attempts.insert(key, attempt);
        }
        // Under a rate limit, a wrong copy is more urgent than a missing one.
        due.sort_by_key(|it| it.1.creates_node());
        due
    }

    pub(super) fn on_outcome(&mut self, side: Side, node: &str, outcome: &Outcome, now: Instant) {
        let key = (side, node.to_lowercase());
        match outcome {
            Outcome::Sent | Outcome::Kept => {}
            Outcome::Limited => {
                self.attempts.remove(&key);
                self.views[side as usize].resumes = Some(now + LIMIT_PAUSE);
            }
            Outcome::Failed(_) => {
                _ = self.attempts.entry(key).and_modify(|it| it.has_failed = true);
            }
        }
    }

    /// Whether the next poll is due after [`LIMIT_PAUSE`].
    pub(super) fn is_limited(&self) -> bool {
        self.views.iter().any(|it| it.resumes.is_some())
    }

    /// Takes note that all transactions of earlier polls have succeeded, failed or timed out.
    pub(super) fn on_ended(&mut self, now: Instant) {
        self.attempts.values_mut().for_each(|it| _ = it.ended.get_or_insert(now));
    }

    /// All work that is left. There is none unless both sides answer.
    pub(super) fn differences(&mut self, now: Instant) -> Vec<(Side, Work)> {
        self.views.iter_mut().for_each(|it| it.remember(now));
        if let Some(catalogs) = catalogs(&self.views) {
            self.shared.learn(catalogs);
        }
        let work = |side| self.work(side).unwrap_or_default().into_iter().map(move |it| (side, it));
        self.targets().flat_map(work).collect()
    }

    /// Whether both sides answer, and are two clusters.
    pub(super) fn is_ready(&self) -> bool {
        catalogs(&self.views).is_some()
    }

    /// The shared rows that can be forgotten if both sides confirm their absence.
    pub(super) fn unseen(&self) -> Vec<(String, Row)> {
        catalogs(&self.views).map(|it| self.shared.unseen(it)).unwrap_or_default()
    }

    /// The differences that the bridge must not repair, in words.
    pub(super) fn conflicts(&self) -> Vec<String> {
        let Some(catalogs) = catalogs(&self.views) else {
            let is_same = self.views.iter().all(|it| it.catalog.is_some());
            return Vec::from_iter(is_same.then(|| SAME_CLUSTER.to_owned()));
        };
        let (mut all, is_target) = (Vec::new(), |side| self.targets().any(|it| it == side));
        for side in Side::BOTH {
            let [here, there] = [side, side.other()].map(|it| catalogs[it as usize]);
            for (key, node) in &here.nodes {
                let problem = if is_target(side) && node.is_foreign(&there.servers) {
                    "is a copy from another cluster"
                } else if is_target(side.other()) && node.is_copy() && !node.real_rows().is_empty()
                {
                    "is a copy with rows of its own"
                } else if node.is_external() && self.shared.differs(node, there.nodes.get(key)) {
                    "is shared and was changed or deleted on one side"
                } else {
                    continue;
                };
                all.push(format!("{} in {side} {problem}", node.head.name));
            }
        }
        all
    }

    fn targets(&self) -> impl Iterator<Item = Side> {
        Side::BOTH.into_iter().filter(|it| *it == Side::Tribune || self.writes_to_consul)
    }

    fn work(&self, side: Side) -> Option<Vec<Work>> {
        let catalogs = catalogs(&self.views)?;
        let [target, source] = [side, side.other()].map(|it| catalogs[it as usize]);
        let (here, there) = (&target.nodes, &source.nodes);
        let names = self.views[side as usize].names(source, side.other(), &self.shared);
        // The marked rows of a real node do not name their source.
        let is_only_source = target.foreign(source).next().is_none();
        let is_copy_of =
            |node: &Node, origin: &str| node.origin().is_some_and(|it| it.to_lowercase() == origin);
        let mut all = Vec::new();
        for (origin, (name, wanted)) in &names {
            let old = here.get(&name.to_lowercase());
            if old.is_none_or(|it| is_copy_of(it, origin)) {
                let name = old.map_or(name, |it| &it.head.name);
                all.extend(Work::update(
                    name,
                    &source.servers,
                    Cow::Borrowed(wanted),
                    &there[*origin],
                    old,
                ));
            }
        }
        for (key, node) in here.iter().filter(|it| !it.1.is_foreign(&source.servers)) {
            let Some(origin) = node.origin().map(str::to_lowercase) else {
                all.extend(match there.get(key).filter(|it| !it.is_copy()) {
                    _ if node.has_agent() => Work::remove_leftovers(node),
                    Some(it) if it.has_agent() => Work::remove_leftovers(node),
                    Some(it) => Work::supplement(&self.shared.wanted(it, node, side), it, node),
                    None if !is_only_source => None,
                    None if there.contains_key(key) => Work::remove_leftovers(node),
                    None => Work::remove_supplements(node),
                });
                continue;
            };
            let wanted = names.get(&*origin).map(|it| it.0.to_lowercase());
            if wanted.as_ref() != Some(key) {
                let successor = wanted.map(|it| here.get(&it).filter(|it| is_copy_of(it, &origin)));
                all.extend(Work::remove(node, there.get(&origin), successor));
            }
        }
        Some(all)
    }
}

/// The catalogs by side, if both sides answer and are two clusters.
fn catalogs([consul, tribune]: &[View; 2]) -> Option<[&Catalog; 2]> {
    let (consul, tribune) = (consul.catalog.as_ref()?, tribune.catalog.as_ref()?);
    (!consul.is_same_cluster(tribune)).then_some([consul, tribune])
}

impl View {
    fn remember(&mut self, now: Instant) {
        let Some(Catalog { pool, .. }) = &self.catalog else { return };
        self.members.extend(pool.iter().map(|it| (it.clone(), now)));
        self.members.retain(|_, at| now < *at + PATIENCE);
    }

    /// The name and the rows that the copy of each node of the `other` side needs here.
    fn names<'a>(
        &self,
        Catalog { nodes, servers, .. }: &'a Catalog,
        other: Side,
        shared: &Shared,
    ) -> BTreeMap<&'a str, (String, Cow<'a, Node>)> {
        let is_original = |it: Option<&Node>| it.is_some_and(|it| !it.is_copy());
        let here = |name: &str| self.catalog.as_ref()?.nodes.get(name);
        let is_free = |name: &str| {
            !self.members.contains_key(name)
                && here(name).is_none_or(|it| it.is_copy() && !it.is_foreign(servers))
        };
        let suffix = format!("-{other}").to_lowercase();
        let mut names = BTreeMap::new();
        for (key, node) in nodes.iter().filter(|it| !it.1.is_copy()) {
            let mut name = node.head.name.clone();
            let is_shared = node.is_external()
                && shared.has(key, &Row::Node)
                && here(key).is_none_or(Node::is_external);
            let rest = (is_shared && here(key).is_none()).then(|| shared.rest(node));
            let rest = rest.filter(|it| it.mirrored().next().is_some());
            // A failed agent whose name is taken has moved.
            if is_shared && rest.is_none() || node.has_failed() && !is_free(key) {
                continue;
            }
            // The name of a deleted node does not come back.
            let is_usable =
                |it: &str| is_free(it) && (it == key && !is_shared || !is_original(nodes.get(it)));
            while !is_usable(&name.to_lowercase()) {
                name += &suffix;
            }
            names.insert(key.as_str(), (name, rest.map_or(Cow::Borrowed(node), Cow::Owned)));
        }
        names
    }
}

/// How long a transaction has to show its effect before it is repeated.
const RETRY: Duration = Duration::from_secs(2);
/// How long a name stays taken, and the longest pause between two attempts.
const PATIENCE: Duration = Duration::from_secs(30);
/// Shorter than the second for which a rate limit saves unused requests.
pub(super) const LIMIT_PAUSE: Duration = Duration::from_millis(400);
pub(super) const SAME_CLUSTER: &str = "-consul and -http-addr are addresses of the same cluster";
