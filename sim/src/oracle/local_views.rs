//! The local views of client agents. VW-1: a view answers as the committed state at its index does, and has missed
//! no change up to the index that a server has confirmed. VW-2: these indexes never go back.

use std::collections::BTreeMap;

use tribune_api::coordinate::Coordinates;
use tribune_api::plan::{Context, Query, Selection};
use tribune_api::{catalog, health, kv};
use tribune_base::id::Index;
use tribune_base::secret::Digest;
use tribune_core::subscription::{LocalView, LocalViews};
use tribune_state::Snapshot;
use tribune_state::excerpt::Subject;

/// What each view had at the last check.
#[derive(Debug)]
pub(crate) struct SeenViews {
    /// By host, and then by token and subject.
    seen: BTreeMap<usize, BTreeMap<(Option<Digest>, Subject), Seen>>,
    /// The greatest index that a server has confirmed to each host.
    through: BTreeMap<usize, Index>,
    /// The greatest index to which a failure has raised the view of a service at a host. Responses outlive a crash, so
    /// it does too.
    raised: BTreeMap<(usize, Subject), Index>,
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
}

/// The id of an invariant, and how it is violated.
pub(crate) type Broken = (&'static str, String);

impl SeenViews {
    pub(crate) const fn new(drift_exceeded: bool) -> Self {
        Self {
            seen: BTreeMap::new(),
            through: BTreeMap::new(),
            raised: BTreeMap::new(),
            drift_exceeded,
        }
    }

    /// The greatest index that a host has shown for a service with failures that no leader has recorded. The log may
    /// end before it.
    pub(crate) fn raised(&self, host: usize, service: &str) -> Index {
        let subject = Subject::Service(service.to_ascii_lowercase().into());
        self.raised.get(&(host, subject)).copied().unwrap_or_default()
    }

    /// Forgets the views of an agent that has crashed. `None`: of all agents, because committed entries were lost.
    pub(crate) fn forget(&mut self, host: Option<usize>) {
        self.seen.retain(|other, _| host.is_some_and(|it| it != *other));
        self.through.retain(|other, _| host.is_some_and(|it| it != *other));
    }

    /// Checks the views of a host. `state` returns the committed state with an index.
    pub(crate) fn check<'a>(
        &mut self,
        host: usize,
        views: &LocalViews,
        state: impl Fn(Index) -> Option<&'a Snapshot>,
    ) -> Result<(), Broken> {
        let through = views.through();
        if through != Index(0)
            && let Some(before) = self.through.insert(host, through)
            && through < before
            && !self.drift_exceeded
        {
            return Err(("VW-2", format!("a server confirms {through} after {before}")));
        }
        // A view that was dropped begins anew.
        let earlier = self.seen.remove(&host).unwrap_or_default();
        for (token, view) in views.iter() {
            let (rows, subject) = (view.rows.state(), view.rows.subject());
            let now = Seen { at: rows.index(), version: subject.version(rows), through };
            let key = (token, subject.clone());
            let before = earlier.get(&key).copied().unwrap_or_default();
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
            if (now.at < before.at || now.version < before.version) && !self.drift_exceeded {
                return Err(("VW-2", format!("{subject:?} goes back from {before:?} to {now:?}")));
            }
            if (now.at, now.version) != (before.at, before.version) {
                compare(view, committed)?;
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
        Ok(())
    }
}

/// Compares the answers of a view with those of the committed state. Failures that the agent has applied by itself
/// change only the answers with checks, and the indexes.
fn compare(view: &LocalView, committed: &Snapshot) -> Result<(), Broken> {
    let (context, coordinates) = (Context::new("dc1", "oracle"), Coordinates::default());
    let queries = queries(view.rows.subject()).into_iter();
    for query in queries.filter(|it| !view.is_amended || matches!(it, Query::Catalog(_))) {
        let [mut got, want] = [view.rows.state(), committed]
            .map(|it| query.evaluate(it.all(), &coordinates, &context, false));
        if view.is_amended && want.index <= got.index {
            got.index = want.index;
        }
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
        Subject::Prefix(prefix) => all.kv_from(prefix, prefix).map(|it| it.1.modify()).collect(),
    }
}
