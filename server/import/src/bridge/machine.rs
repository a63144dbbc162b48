//! Decides which copies each side needs, and when to write. It has no clock and no connection.

use std::collections::BTreeMap;

use tribune_base::time::{Duration, Instant};

use super::catalog::{Catalog, Node, Side};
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

#[derive(Default)]
pub(super) struct Bridge {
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
    /// When each external node was last seen. One that both sides have is an import's permanent copy, which must not
    /// come back between the deletion of the original and its own.
    externals: BTreeMap<String, Instant>,
}

struct Attempt {
    work: Work,
    since: Instant,
    /// When its transactions have ended. `None`: they are on their way.
    ended: Option<Instant>,
}

impl Bridge {
    pub(super) fn new(writes_to_consul: bool) -> Self {
        Self { writes_to_consul, ..Self::default() }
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

    /// Returns the transactions that are due, each with its side. Call it after observations, and once a second.
    /// The outcome of a transaction does not matter, because later observations show it.
    pub(super) fn poll(&mut self, now: Instant) -> Vec<(Side, Work)> {
        let (mut before, mut due) = (std::mem::take(&mut self.attempts), Vec::new());
        for (side, work) in self.differences(now) {
            let key = (side, work.node.to_lowercase());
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
                    Attempt { work, since: now, ended: Some(now + PATIENCE / 2) }
                }
                None => {
                    due.push((side, work.beginning()));
                    Attempt { work, since: now, ended: None }
                }
            };
            self.attempts.insert(key, attempt);
        }
        due
    }

    /// Takes note that all transactions of earlier polls have succeeded, failed or timed out.
    pub(super) fn on_ended(&mut self, now: Instant) {
        self.attempts.values_mut().for_each(|it| _ = it.ended.get_or_insert(now));
    }

    /// All work that is left. There is none unless both sides answer.
    pub(super) fn differences(&mut self, now: Instant) -> Vec<(Side, Work)> {
        self.views.iter_mut().for_each(|it| it.remember(now));
        let sides =
            Side::BOTH.into_iter().filter(|it| *it == Side::Tribune || self.writes_to_consul);
        let work = |side| self.work(side).unwrap_or_default().into_iter().map(move |it| (side, it));
        sides.flat_map(work).collect()
    }

    fn work(&self, side: Side) -> Option<Vec<Work>> {
        let view = &self.views[side as usize];
        let here = &view.catalog.as_ref()?.nodes;
        let there = &self.views[side.other() as usize].catalog.as_ref()?.nodes;
        let names = view.names(there, side.other());
        let is_copy_of =
            |node: &Node, origin: &str| node.origin().is_some_and(|it| it.to_lowercase() == origin);
        let mut all = Vec::new();
        for (origin, name) in &names {
            let old = here.get(&name.to_lowercase());
            if old.is_none_or(|it| is_copy_of(it, origin)) {
                let name = old.map_or(name, |it| &it.head.name);
                all.extend(Work::update(name, &there[*origin], old));
            }
        }
        for (key, node) in here {
            let Some(origin) = node.origin().map(str::to_lowercase) else {
                all.extend(Work::remove_leftovers(node));
                continue;
            };
            let wanted = names.get(&*origin).map(|it| it.to_lowercase());
            if wanted.as_ref() != Some(key) {
                let successor = wanted.map(|it| here.get(&it).filter(|it| is_copy_of(it, &origin)));
                all.extend(Work::remove(node, there.get(&origin), successor));
            }
        }
        Some(all)
    }
}

impl View {
    fn remember(&mut self, now: Instant) {
        let Some(Catalog { nodes, pool }) = &self.catalog else { return };
        self.members.extend(pool.iter().map(|it| (it.clone(), now)));
        let externals = nodes.iter().filter(|it| it.1.is_external());
        self.externals.extend(externals.map(|it| (it.0.clone(), now)));
        for names in [&mut self.members, &mut self.externals] {
            names.retain(|_, at| now < *at + PATIENCE);
        }
    }

    /// The name that the copy of each node of the `other` side needs here.
    fn names<'a>(
        &self,
        nodes: &'a BTreeMap<String, Node>,
        other: Side,
    ) -> BTreeMap<&'a str, String> {
        let is_original = |it: Option<&Node>| it.is_some_and(|it| !it.is_copy());
        let is_free = |name: &str| {
            !self.members.contains_key(name)
                && !is_original(self.catalog.as_ref().and_then(|it| it.nodes.get(name)))
        };
        let suffix = format!("-{other}").to_lowercase();
        let mut names = BTreeMap::new();
        for (key, node) in nodes.iter().filter(|it| !it.1.is_copy()) {
            let mut name = node.head.name.clone();
            let is_imported = node.is_external() && self.externals.contains_key(key);
            // A failed agent whose name is taken has moved.
            if is_imported || node.has_failed() && !is_free(key) {
                continue;
            }
            let is_usable = |it: &str| is_free(it) && (it == key || !is_original(nodes.get(it)));
            while !is_usable(&name.to_lowercase()) {
                name += &suffix;
            }
            names.insert(key.as_str(), name);
        }
        names
    }
}

/// How long a transaction has to show its effect before it is repeated.
const RETRY: Duration = Duration::from_secs(2);
/// How long a name stays taken, and the longest pause between two attempts.
const PATIENCE: Duration = Duration::from_secs(30);
