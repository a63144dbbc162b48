//! What the sync knows of Kubernetes, and which Services it has to look at again.

use std::collections::{BTreeMap, BTreeSet};

use crate::feed::{Feed, Kind, Request};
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
    services: Feed<Service>,
    slices: Feed<Slice>,
    nodes: Feed<Node>,
    /// Invariant: the names of the slices of each Service.
    slices_of: BTreeMap<Name, BTreeSet<Name>>,
    /// The Services whose rows may be outdated.
    pub(crate) changed: BTreeSet<Name>,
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
        // The version has expired, or is too new for a server whose data was restored.
        if matches!(status, 400 | 410 | 504) {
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
        let address_of = |node: &str| self.nodes.get(&(String::new(), node.to_owned()))?.address();
        Wanted::of(service, &slices, address_of, !needs_annotation)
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
