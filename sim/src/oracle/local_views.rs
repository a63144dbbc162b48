//! The local views of client agents. VW-1: a view answers as the committed state at its index does, and has missed
//! no change up to the index that a server has confirmed. VW-2: these indexes do not go back, except once that of the
//! state in a view from the saved cache. VW-4: without a leader, an agent keeps its views with rows, and what it adds to
//! them never takes away all usable instances of other nodes.
//! VW-5: while it reaches no server, it answers each DNS question for such a view with the usable instances of the view.

use std::collections::{BTreeMap, BTreeSet};

use tribune_api::coordinate::Coordinates;
use tribune_api::plan::{Context, Query, Selection};
use tribune_api::{catalog, health, kv};
use tribune_base::id::Index;
use tribune_base::secret::Digest;
use tribune_core::view::{LocalView, LocalViews};
use tribune_state::excerpt::Subject;
use tribune_state::{Snapshot, Status};

use super::passing;

/// What each view had at the last check.
#[derive(Debug)]
pub(crate) struct SeenViews {
    /// By host, and then by token and subject.
    seen: BTreeMap<usize, BTreeMap<(Option<Digest>, Subject), Seen>>,
    /// The greatest index that a server has confirmed to each host.
    through: BTreeMap<usize, Index>,
    /// The last such index for the views that each host has. They keep their rows when their history is lost.
    confirmed: BTreeMap<usize, Index>,
    /// The greatest index to which a failure has raised the view of a service at a host. Responses outlive a crash, so
    /// it does too.
    raised: BTreeMap<(usize, Subject), Index>,
    /// The hosts that have started with a saved cache, until their views are first checked.
    restoring: BTreeSet<usize>,
    /// Whether a server may hold a lease although another one leads, and so may declare that indexes are lost.
    drift_exceeded: bool,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct Seen {
    /// The index of the state, and that of the answers.
    at: Index,
    version: Index,
    /// The index that a server has confirmed.
    through: Index,
    /// Whether the view has rows, and its agent reaches no server.
    is_needed: bool,
    /// Whether the rows are from the saved cache. A server replaces them as it fills a new view: with an update that it
    /// may have encoded at an earlier state, if nothing has changed since.
    is_restored: bool,
}

/// The id of an invariant, and how it is violated.
pub(crate) type Broken = (&'static str, String);

impl SeenViews {
    pub(crate) const fn new(drift_exceeded: bool) -> Self {
        Self {
            seen: BTreeMap::new(),
            through: BTreeMap::new(),
            confirmed: BTreeMap::new(),
            raised: BTreeMap::new(),
            restoring: BTreeSet::new(),
            drift_exceeded,
        }
    }

    /// The greatest index that a host has shown for a service with changes that no leader has recorded. The log may
    /// end before it.
    pub(crate) fn raised(&self, host: usize, service: &str) -> Index {
        let subject = Subject::Service(service.to_ascii_lowercase().into());
        self.raised.get(&(host, subject)).copied().unwrap_or_default()
    }

    /// The index that a server has last confirmed for these views of a host. They forget it when they learn that the
    /// servers have another history, but answer with their rows until the next delivery.
    pub(crate) fn confirmed(&self, host: usize, views: &LocalViews) -> Index {
        match views.through() {
            Index(0) => self.confirmed.get(&host).copied().unwrap_or_default(),
            through => through,
        }
    }

    /// Forgets the views of an agent that has crashed. `None`: of all agents, because committed entries were lost.
    pub(crate) fn forget(&mut self, host: Option<usize>) {
        self.seen.retain(|other, _| host.is_some_and(|it| it != *other));
        self.through.retain(|other, _| host.is_some_and(|it| it != *other));
    }

    /// A client agent starts with a saved cache.
    pub(crate) fn on_restore(&mut self, host: usize) {
        self.restoring.insert(host);
    }

    /// Checks the views of a host. `state` returns the committed state with an index.
    pub(crate) fn check<'a>(
        &mut self,
        (host, node): (usize, &str),
        views: &LocalViews,
        state: impl Fn(Index) -> Option<&'a Snapshot>,
    ) -> Result<(), Broken> {
        let is_from_cache = self.restoring.remove(&host) && !views.has_leader();
        let through = views.through();
        if through != Index(0) || views.iter().next().is_none() {
            self.confirmed.insert(host, through);
        }
        if through != Index(0)
            && let Some(before) = self.through.insert(host, through)
            && through < before
            && !self.drift_exceeded
        {
            return Err(("VW-2", format!("a server confirms {through} after {before}")));
        }
        // A view that was dropped begins anew.
        let mut earlier = self.seen.remove(&host).unwrap_or_default();
        for (token, view) in views.iter() {
            let (rows, subject) = (view.rows.state(), view.rows.subject());
            let is_needed = views.is_cut_off() && !view.rows.is_empty();
            let key = (token, subject.clone());
            let before = earlier.remove(&key).unwrap_or_default();
            let (at, version) = (rows.index(), subject.version(rows));
            let is_restored = is_from_cache || before.is_restored && at == before.at;
            let now = Seen { at, version, through, is_needed, is_restored };
            self.seen.entry(host).or_default().insert(key, now);
            if view.is_amended {
                let raised = self.raised.entry((host, subject.clone())).or_default();
                *raised = now.version.max(*raised);
            }
            let Some(committed) = state(now.at) else {
                return Err((
                    "VW-1",
                    format!("{subject:?} is at {}, which is not committed", now.at),
                ));
            };
            let goes_back = version < before.version || at < before.at && !before.is_restored;
            if goes_back && !self.drift_exceeded {
                return Err(("VW-2", format!("{subject:?} goes back from {before:?} to {now:?}")));
            }
            if (now.at, now.version) != (before.at, before.version) {
                if view.is_amended {
                    compare_others(view, committed, node)
                } else {
                    compare(view, committed)
                }?;
            }
            if let Some(later) = state(through).filter(|_| now.at < through && now != before)
                && content(later, subject) != content(committed, subject)
            {
                return Err((
                    "VW-1",
                    format!("{subject:?} is at {}, but changed up to {through}", now.at),
                ));
            }
        }
        match earlier
            .iter()
            .find(|it| it.1.is_needed && it.1.through == through && views.is_cut_off())
        {
            Some(((_, subject), _)) => {
                Err(("VW-4", format!("{subject:?} is dropped while no server answers")))
            }
            None => Ok(()),
        }
    }
}

/// Checks the ports that an agent without servers has returned for a service. `None`: it has failed, or asks a server.
pub(crate) fn check_answer(
    views: &LocalViews,
    (token, service): (Option<Digest>, &str),
    ports: Option<&[u16]>,
) -> Result<(), Broken> {
    let subject = Subject::Service(service.to_ascii_lowercase().into());
    let mut known = views.iter().filter(|it| it.0 == token && !it.1.rows.is_empty());
    let Some((_, view)) = known.find(|it| *it.1.rows.subject() == subject) else { return Ok(()) };
    let want = passing::usable_ports(view.rows.state(), service);
    if ports.is_some_and(|it| want == it.iter().map(|it| i64::from(*it)).collect()) {
        Ok(())
    } else {
        Err(("VW-5", format!("{service:?} gets {ports:?}, and the agent knows {want:?}")))
    }
}

/// Compares a view to which its agent on `node` has added its own services and the failures of other nodes.
fn compare_others(view: &LocalView, committed: &Snapshot, node: &str) -> Result<(), Broken> {
    let (rows, subject) = (view.rows.state(), view.rows.subject());
    let name = String::from_utf8_lossy(subject.name());
    let others = |state: &Snapshot| -> Vec<_> {
        let all = state.all().statuses(&name).filter(|it| it.0.node.name != node);
        all.map(|(it, status)| ((it.node.clone(), it.service.clone()), status)).collect()
    };
    let (got, want) = (others(rows), others(committed));
    let is_explained = |(got, want): (&(_, Status), &(_, Status))| {
        got.0 == want.0 && [want.1, Status::Critical].contains(&got.1)
    };
    let is_usable = |it| matches!(it, Status::Passing | Status::Warning);
    let text =
        || format!("{subject:?} at {}: {got:?}, but the servers had {want:?}", committed.index());
    if got.len() != want.len()
        || !got.iter().zip(&want).all(is_explained)
        || subject.version(rows) < subject.version(committed)
    {
        return Err(("VW-1", text()));
    }
    let is_emptied = want.iter().any(|it| is_usable(it.1))
        && !rows.all().statuses(&name).any(|it| is_usable(it.1));
    if is_emptied { Err(("VW-4", text())) } else { Ok(()) }
}

/// Compares the answers of a view with those of the committed state.
fn compare(view: &LocalView, committed: &Snapshot) -> Result<(), Broken> {
    let (context, coordinates) = (Context::new("dc1", "oracle"), Coordinates::default());
    for query in queries(view.rows.subject()) {
        let [got, want] = [view.rows.state(), committed]
            .map(|it| query.evaluate(it.all(), &coordinates, &context, false));
        if (got.index, without_expiry(&got.body)) != (want.index, without_expiry(&want.body)) {
            return Err((
                "VW-1",
                format!("{query:?} at {}: {got:?}, but expected {want:?}", committed.index()),
            ));
        }
    }
    Ok(())
}

/// A new TTL alone is no change of a key, and is not sent.
fn without_expiry(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body);
    text.split(',').filter(|it| !it.starts_with("\"ExpirationTime\"")).collect()
}

fn queries(subject: &Subject) -> Vec<Query> {
    match subject {
        Subject::Service(name) => {
            let (service, selection) = (|| name.to_string(), Selection::default);
            let (tags, passing) = (Vec::new, false);
            vec![
                health::Query::Service {
                    service: service(),
                    tags: tags(),
                    passing,
                    selection: selection(),
                }
                .into(),
                health::Query::OfService { service: service(), selection: selection() }.into(),
                catalog::Query::Service {
                    service: service(),
                    tags: tags(),
                    selection: selection(),
                }
                .into(),
            ]
        }
        Subject::Node(_) => Vec::new(),
        Subject::Key(key) => vec![kv::Query::One { key: key.clone(), raw: false }.into()],
        Subject::Folder(prefix) => {
            vec![kv::Query::Names { prefix: prefix.clone(), separator: "/".into() }.into()]
        }
        Subject::Prefix(prefix) => vec![kv::Query::Prefix { prefix: prefix.clone() }.into()],
    }
}

/// The last change of each row of a subject.
fn content(state: &Snapshot, subject: &Subject) -> Vec<Index> {
    let all = state.all();
    match subject {
        Subject::Service(name) => {
            let instances = all.health_service(name).1.into_iter();
            let rows = instances.flat_map(|it| {
                it.checks.into_iter().map(|it| it.modify).chain([it.node.modify, it.service.modify])
            });
            rows.collect()
        }
        Subject::Node(name) => all.node(name).1.map(|it| it.modify).into_iter().collect(),
        Subject::Key(key) => all.kv_get(key).1.map(|it| it.modify()).into_iter().collect(),
        Subject::Prefix(prefix) | Subject::Folder(prefix) => {
            all.kv_from(prefix, prefix).map(|it| it.1.modify()).collect()
        }
    }
}
