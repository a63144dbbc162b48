//! The protocol of one stream: which resources its client wants, which it lacks, and which it has confirmed.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::traffic::Target;
use tribune_base::bug;
use tribune_base::time::{Duration, Instant};

use crate::audience::Audience;
use crate::discovery::{Cx, Output, StreamId, Subscriber};
use crate::name::{self, LEN_MAX as NAME_LEN_MAX};
use crate::request::{Request, place_of};
use crate::resource::{self, Kind};
use crate::source::AudienceKey;
use crate::status::{self, State};

#[derive(Debug)]
pub(crate) struct Session {
    stream: StreamId,
    pub(crate) audience: AudienceKey,
    address: SocketAddr,
    id: String,
    program: String,
    /// One for each [`Kind`].
    subscriptions: [Subscription; Kind::ALL.len()],
    /// The nonce of the last update.
    nonce: u64,
    rejections: u64,
    /// What the client has asked for and does not get.
    problems: BTreeSet<String>,
}

/// The resources of one kind.
#[derive(Debug, Default)]
struct Subscription {
    names: BTreeMap<Arc<str>, Progress>,
    /// The names whose newest resources the client lacks.
    due: BTreeSet<Arc<str>>,
    /// Whether the client waits for a list of all resources. It gets an empty one.
    wants_all: bool,
    /// The nonce of the last update of this kind.
    nonce: Option<u64>,
    /// Whether the client has yet to confirm or reject that update.
    is_open: bool,
    /// Whether the client has asked for resources that it has.
    wants_repeat: bool,
    /// It gets them no sooner. This slows the loop with a client that confirms each update twice.
    next_repeat: Option<Instant>,
}

#[derive(Clone, Debug)]
enum Progress {
    Waiting,
    Sent,
    Accepted,
    Rejected(Arc<str>),
}

impl Session {
    pub(crate) fn new(
        stream: StreamId,
        audience: AudienceKey,
        address: SocketAddr,
        first: &Request,
    ) -> Self {
        Self {
            stream,
            audience,
            address,
            id: first.id.clone(),
            program: first.program.clone(),
            subscriptions: Default::default(),
            nonce: 0,
            rejections: 0,
            problems: BTreeSet::new(),
        }
    }

    pub(crate) fn on_request(
        &mut self,
        cx: &mut Cx,
        audience: &mut Audience,
        now: Instant,
        mut request: Request,
    ) {
        let Some(kind) = Kind::of(&request.type_url) else {
            let problem = format!(
                "it asks for {:?}, but only listeners, clusters and endpoints are served",
                request.type_url
            );
            return self.report(cx, problem);
        };
        let is_first = self.subscriptions[kind as usize].nonce.is_none();
        if kind != Kind::Endpoints && is_first && request.names.iter().all(|it| it == "*") {
            self.subscriptions[kind as usize].wants_all = true;
            self.report(cx, ALL.to_owned());
        }
        if request.names.iter().any(|it| NAME_LEN_MAX < it.len()) {
            self.report(cx, format!("it asks for a name that is longer than {NAME_LEN_MAX} bytes"));
        }
        request.names.retain(|it| it != "*" && it.len() <= NAME_LEN_MAX);
        let is_changed = self.subscribe(cx, audience, kind, &request.names);
        let subscription = &mut self.subscriptions[kind as usize];
        if request.nonce == subscription.nonce && std::mem::take(&mut subscription.is_open) {
            subscription.settle(request.rejection.as_deref());
            if let Some(reason) = request.rejection {
                self.rejections += 1;
                self.warn(cx, format!("it has rejected an update: {reason}"));
            }
        } else if !is_changed && request.rejection.is_none() {
            subscription.wants_repeat = true;
            subscription.repeat(now);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.subscriptions.iter().filter(|it| it.wants_repeat).filter_map(|it| it.next_repeat).min()
    }

    pub(crate) fn on_timeout(&mut self, now: Instant) {
        self.subscriptions.iter_mut().for_each(|it| it.repeat(now));
    }

    /// Replaces the names of a kind. Returns whether they differ.
    fn subscribe(
        &mut self,
        cx: &mut Cx,
        audience: &mut Audience,
        kind: Kind,
        names: &[String],
    ) -> bool {
        let subscription = &mut self.subscriptions[kind as usize];
        if subscription.names.keys().map(|it| &**it).eq(names) {
            return false;
        }
        let mut before = std::mem::take(&mut subscription.names);
        for name in names {
            let (name, progress) = before.remove_entry(name.as_str()).unwrap_or_else(|| {
                let shared = audience.follow(cx, self.stream, name);
                subscription.due.insert(Arc::clone(&shared));
                (shared, Progress::Waiting)
            });
            subscription.names.insert(name, progress);
        }
        for name in before.keys() {
            self.subscriptions[kind as usize].due.remove(name);
            if !self.subscriptions.iter().any(|it| it.names.contains_key(name)) {
                audience.unfollow(cx, self.stream, name);
            }
        }
        true
    }

    pub(crate) fn close(mut self, cx: &mut Cx, audience: &mut Audience) {
        for kind in Kind::ALL {
            self.subscribe(cx, audience, kind, &[]);
        }
    }

    /// A resource of a name has changed.
    pub(crate) fn on_change(&mut self, kind: Kind, name: &Arc<str>) {
        let subscription = &mut self.subscriptions[kind as usize];
        if subscription.names.contains_key(name) && !(subscription.is_open && bug!(P01)) {
            subscription.due.insert(Arc::clone(name));
        }
    }

    pub(crate) fn poll_update(&mut self, audience: &Audience) -> Option<Bytes> {
        Kind::ALL.into_iter().find_map(|kind| {
            let subscription = &mut self.subscriptions[kind as usize];
            let resources = subscription.take_due(kind, audience)?;
            self.nonce += 1;
            (subscription.nonce, subscription.is_open) = (Some(self.nonce), true);
            Some(resource::update(kind, self.nonce, resources))
        })
    }

    fn report(&mut self, cx: &mut Cx, problem: String) {
        if self.problems.len() < PROBLEMS_MAX && self.problems.insert(problem.clone()) {
            self.warn(cx, problem);
        }
    }

    fn warn(&self, cx: &mut Cx, problem: String) {
        let subject = format!("the client {:?} at {}", self.id, place_of(self.address));
        cx.outputs.push_back(Output::Warn { subject, problem });
    }

    pub(crate) fn status(&self, cx: &Cx, audience: &Audience) -> status::Client {
        let all: BTreeSet<_> = self.subscriptions.iter().flat_map(|it| it.names.keys()).collect();
        let name = |name: &Arc<str>| {
            let progress = self.subscriptions.each_ref().map(|it| it.names.get(name));
            let followed = audience.get(name);
            let mut problems = followed.map(|it| audience.explain(cx, it)).unwrap_or_default();
            // With a cluster for each split, gRPC does not ask for the endpoints of the name itself.
            let listener = progress[Kind::Listener as usize]
                .filter(|_| followed.is_some_and(|it| !it.clusters.is_empty()));
            let mut state = match progress[Kind::Endpoints as usize].or(listener) {
                _ if followed.is_some_and(|it| !it.is_current) => State::Waiting,
                Some(Progress::Accepted) => State::Accepted,
                Some(Progress::Sent) => State::Sent,
                Some(Progress::Waiting | Progress::Rejected(_)) | None => State::Waiting,
            };
            for progress in progress {
                if let Some(Progress::Rejected(reason)) = progress {
                    problems.push(format!("the client has rejected the last update: {reason}"));
                    state = State::Rejected;
                }
            }
            let endpoints = followed.map_or(0, |it| it.endpoint_count);
            status::Name { name: name.to_string(), state, endpoints, problems }
        };
        status::Client {
            id: self.id.clone(),
            address: place_of(self.address),
            program: self.program.clone(),
            rejections: self.rejections,
            problems: self.problems.iter().cloned().collect(),
            names: all.into_iter().map(name).collect(),
        }
    }

    pub(crate) fn subscriber(&self, cx: &Cx, audience: &Audience) -> Subscriber {
        let names: BTreeSet<_> = self.subscriptions.iter().flat_map(|it| it.names.keys()).collect();
        let mut targets = BTreeSet::new();
        for name in names {
            // A service is also in use if its entries send all calls to others.
            if let Ok(name::Name::Service(it)) = name::parse(name, &cx.zone) {
                targets.insert(Target::service(it.service));
            }
            for selection in audience.selections(name) {
                targets.insert(match &*selection.datacenter {
                    "" => Target::service(selection.service.clone()),
                    datacenter => Target::datacenter(datacenter.to_owned()),
                });
            }
        }
        Subscriber {
            token: audience.token.clone().filter(|_| cx.has_acl),
            accessor: audience.accessor,
            program: self.program.clone(),
            targets: targets.into_iter().collect(),
        }
    }

    /// An estimate of the memory of the session, in bytes.
    pub(crate) fn memory_len(&self) -> usize {
        let names = self.subscriptions.iter().flat_map(|it| it.names.keys());
        (2 << 10) + names.map(|it| 128 + it.len()).sum::<usize>()
    }
}

impl Subscription {
    /// The resources of the next update, if one is due.
    fn take_due(&mut self, kind: Kind, audience: &Audience) -> Option<Vec<Bytes>> {
        if self.is_open || self.due.is_empty() && !self.wants_all {
            return None;
        }
        // A client deletes each listener and cluster that an update lacks.
        let names = self.names.keys();
        let resources = match kind {
            Kind::Listener => {
                names.map(|it| audience.get(it)?.listener.clone()).collect::<Option<_>>()?
            }
            Kind::Cluster => names.map(|it| resource::cluster(it)).collect(),
            Kind::Endpoints => return self.take_endpoints(audience),
        };
        (self.due, self.wants_all) = (BTreeSet::new(), false);
        self.names.values_mut().for_each(|it| *it = Progress::Sent);
        Some(resources)
    }

    fn take_endpoints(&mut self, audience: &Audience) -> Option<Vec<Bytes>> {
        let (mut resources, mut len) = (Vec::new(), 0);
        while len < UPDATE_LEN
            && let Some(name) = self.due.pop_first()
        {
            // Unknown endpoints become due again when they are known.
            if let Some(resource) = audience.get(&name).and_then(|it| it.resource.clone()) {
                len += resource.len();
                resources.push(resource);
                self.names.insert(name, Progress::Sent);
            }
        }
        Some(resources).filter(|it| !it.is_empty())
    }

    /// The client has accepted the last update, or has rejected it for this reason.
    fn settle(&mut self, rejection: Option<&str>) {
        let outcome = rejection.map_or(Progress::Accepted, |it| Progress::Rejected(it.into()));
        let sent = self.names.values_mut().filter(|it| matches!(it, Progress::Sent));
        sent.for_each(|it| *it = outcome.clone());
    }

    /// When Envoy replaces a cluster, it repeats its request and waits for the endpoints.
    fn repeat(&mut self, now: Instant) {
        if self.wants_repeat && self.next_repeat.is_none_or(|it| it <= now) {
            (self.wants_repeat, self.next_repeat) = (false, Some(now + REPEAT_PAUSE));
            let accepted = self.names.iter().filter(|it| matches!(it.1, Progress::Accepted));
            self.due.extend(accepted.map(|it| Arc::clone(it.0)));
        }
    }
}

const ALL: &str = "it asks for all listeners or clusters, and gets none. Define them in Envoy, and use ADS only for \
    their endpoints";

/// An update ends with the resource that brings it to this length. gRPC refuses more than 4 MiB.
const UPDATE_LEN: usize = 256 << 10;

const PROBLEMS_MAX: usize = 4;
const REPEAT_PAUSE: Duration = Duration::from_millis(500);
