//! What the sync knows of Kubernetes, and which Services it has to look at again.

use std::collections::{BTreeMap, BTreeSet};

use tribune_base::backoff::Backoff;
use tribune_base::time::{Duration, Instant};

use crate::feed::{Feed, Kind, Request};
use crate::mapping::Mapping;
use crate::objects::{Name, Node, Service, Slice};
use crate::wanted::Wanted;

/// Which Services belong into the catalog.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// Only these namespaces. Empty or `*`: all except those of Kubernetes itself.
    pub allowed: Vec<String>,
    /// None of these namespaces.
    pub denied: Vec<String>,
    /// Only Services whose annotation `service-sync` is true.
    pub needs_annotation: bool,
}

/// The objects of Kubernetes. For each kind, the shell has one request in progress.
#[derive(Debug, Default)]
pub struct Source {
    selection: Selection,
    pub(crate) mapping: Mapping,
    /// The id of the cluster that owns the node.
    pub(crate) cluster: String,
    /// One for each [`Kind`].
    attempts: [Attempts; Kind::ALL.len()],
    services: Feed<Service>,
    slices: Feed<Slice>,
    nodes: Feed<Node>,
    /// Invariant: the names of the slices of each Service.
    slices_of: BTreeMap<Name, BTreeSet<Name>>,
    /// The Services whose rows may be outdated.
    pub(crate) changed: BTreeSet<Name>,
}

/// How the requests for one kind have fared.
#[derive(Debug, Default)]
struct Attempts {
    listed_at: Option<Instant>,
    /// When the request in progress has begun, if it is a watch.
    watching_since: Option<Instant>,
    /// The number of failures since the last watch that has run to its end.
    failures: u32,
    /// The last failure, until a watch is open again.
    error: Option<String>,
}

/// Evaluates an expression with the feed of a kind.
macro_rules! with_feed {
    ($source:expr, $kind:expr, |$feed:ident| $body:expr) => {
        match ($kind, &mut *$source) {
            (Kind::Services, Source { services: $feed, .. }) => $body,
            (Kind::EndpointSlices, Source { slices: $feed, .. }) => $body,
            (Kind::Nodes, Source { nodes: $feed, .. }) => $body,
        }
    };
}

impl Source {
    pub(crate) fn new(selection: Selection) -> Self {
        Self { selection, ..Self::default() }
    }

    /// Returns the next request for a kind. Bytes of the previous one must not follow.
    pub fn begin(&mut self, kind: Kind) -> Request {
        with_feed!(self, kind, |feed| feed.begin())
    }

    /// Like [`begin`](Self::begin), for the API server whose cluster has just reported this id. Even a watch needs that
    /// check, because its version may exist in another cluster too.
    ///
    /// # Errors
    ///
    /// It is another cluster. Call [`on_failure`](Self::on_failure).
    pub fn begin_at(&mut self, now: Instant, kind: Kind, cluster: &str) -> Result<Request, String> {
        if cluster != self.cluster {
            return Err(format!(
                "the API server belongs to another cluster: kube-system has the uid {cluster:.64}, not {}",
                self.cluster
            ));
        }
        if self.attempts[kind as usize].listed_at.is_some_and(|it| it + LIST_INTERVAL <= now) {
            with_feed!(self, kind, |feed| feed.list_again());
        }
        let (request, attempts) = (self.begin(kind), &mut self.attempts[kind as usize]);
        attempts.watching_since = request.is_watch.then_some(now);
        if !request.is_watch {
            attempts.listed_at = Some(now);
        }
        Ok(request)
    }

    /// The response has the status 200.
    pub fn on_open(&mut self, kind: Kind) {
        let attempts = &mut self.attempts[kind as usize];
        if attempts.watching_since.is_some() {
            attempts.error = None;
        }
    }

    /// The request has ended without an error. Returns the pause before the next one.
    pub fn on_success(&mut self, now: Instant, kind: Kind) -> Duration {
        let attempts = &mut self.attempts[kind as usize];
        match attempts.watching_since {
            // An API server ends its watches when it stops.
            Some(it) if now.since(it).as_secs() < Request::WATCH_SECONDS - 1 => {
                return self.on_failure(
                    kind,
                    None,
                    "Kubernetes: a watch has ended early".to_owned(),
                );
            }
            Some(_) => attempts.failures = 0,
            None => {}
        }
        Duration::ZERO
    }

    /// The request has failed, perhaps with a status. Returns the pause before the next one.
    pub fn on_failure(&mut self, kind: Kind, status: Option<u16>, text: String) -> Duration {
        self.on_refusal(kind, status.unwrap_or_default());
        let attempts = &mut self.attempts[kind as usize];
        (attempts.error, attempts.failures) = (Some(text), attempts.failures.saturating_add(1));
        BACKOFF.pause(attempts.failures)
    }

    /// Why changes in Kubernetes may be unknown.
    pub fn error(&self) -> Option<&str> {
        self.attempts.iter().find_map(|it| it.error.as_deref())
    }

    /// Takes a part of the body of a response with the status 200.
    ///
    /// # Errors
    ///
    /// The body is invalid, or reports an error. Begin the next request.
    pub fn on_bytes(&mut self, kind: Kind, bytes: &[u8]) -> Result<(), String> {
        let result = with_feed!(self, kind, |feed| feed.on_bytes(bytes));
        self.collect_changes();
        result
    }

    /// That body is complete.
    ///
    /// # Errors
    ///
    /// It is invalid.
    pub fn on_end(&mut self, kind: Kind) -> Result<(), String> {
        let result = with_feed!(self, kind, |feed| feed.on_end());
        self.collect_changes();
        result
    }

    /// A response has another status than 200.
    pub fn on_refusal(&mut self, kind: Kind, status: u16) {
        // After an outage, the server may have older data, and a watch from a future version is silent. A server that
        // only throttles must get no further lists.
        if status != 429 {
            with_feed!(self, kind, |feed| feed.list_again());
        }
    }

    /// Whether each kind has been listed.
    pub fn is_complete(&self) -> bool {
        self.services.objects.is_some()
            && self.slices.objects.is_some()
            && self.nodes.objects.is_some()
    }

    pub(crate) fn service_names(&self) -> impl Iterator<Item = &Name> {
        self.services.objects.iter().flat_map(BTreeMap::keys)
    }

    /// The instances that a Service needs.
    pub(crate) fn wanted(&self, name: &Name) -> Wanted {
        let Selection { allowed, denied, needs_annotation } = &self.selection;
        let has_all = |list: &[String]| list.iter().any(|it| it == "*");
        let is_system = ["kube-system", "kube-public"].contains(&name.0.as_str());
        let is_allowed =
            allowed.contains(&name.0) || !is_system && (allowed.is_empty() || has_all(allowed));
        let is_denied = denied.contains(&name.0) || has_all(denied);
        let service = self.services.get(name).filter(|_| is_allowed && !is_denied);
        let Some(service) = service else { return Wanted::default() };
        let slices = self.slices_of.get(name).into_iter().flatten();
        let slices: Vec<_> = slices.filter_map(|it| self.slices.get(it)).collect();
        let node_named = |it: &str| self.nodes.get(&(String::new(), it.to_owned()));
        Wanted::of(service, &slices, node_named, &self.mapping, !needs_annotation)
    }

    fn collect_changes(&mut self) {
        self.changed.extend(self.services.changes.drain(..).map(|it| it.0));
        for (name, previous) in std::mem::take(&mut self.slices.changes) {
            if let Some(service) = previous.and_then(|it| it.service()) {
                let others = self.slices_of.entry(service.clone()).or_default();
                others.remove(&name);
                if others.is_empty() {
                    self.slices_of.remove(&service);
                }
                self.changed.insert(service);
            }
            if let Some(service) = self.slices.get(&name).and_then(Slice::service) {
                self.slices_of.entry(service.clone()).or_default().insert(name);
                self.changed.insert(service);
            }
        }
        if !std::mem::take(&mut self.nodes.changes).is_empty() {
            let all = self.services.objects.iter().flatten();
            self.changed
                .extend(all.filter(|it| it.1.spec.kind == "NodePort").map(|it| it.0.clone()));
        }
    }
}

/// A list repairs what the watches have missed without a sign.
const LIST_INTERVAL: Duration = Duration::from_mins(5);

const BACKOFF: Backoff = Backoff { first: Duration::from_millis(500), max: Duration::from_secs(8) };
