//! The streams with one token and one locality, and what they share: the names that they follow, and the feeds for these names.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_api::balance::TagAndPort;
use tribune_base::bug;
use tribune_base::id::Uuid;
use tribune_base::secret::Secret;
use tribune_base::time::Instant;

use crate::balance::{self, Split, Tier};
use crate::call_policy::CallPolicy;
use crate::discovery::{Cx, Output, StreamId};
use crate::entries::ENTRY_KINDS;
use crate::feed::{Feed, Next};
use crate::instances::Instances;
use crate::name::{self, Name};
use crate::request::{place_of, shortened};
use crate::resource::{self, Kind};
use crate::route::{Policy, Route, Target};
use crate::source::{AudienceKey, Failure, Query, Reading, Rows, Selection, Source};

#[derive(Debug)]
pub(crate) struct Audience {
    key: AudienceKey,
    pub(crate) token: Option<Secret>,
    /// The public id of that token, once a server has said it.
    pub(crate) accessor: Option<Uuid>,
    /// The address of the newest stream.
    pub(crate) client: SocketAddr,
    pub(crate) stream_count: usize,
    /// When the last stream has ended.
    pub(crate) idle_since: Instant,
    names: BTreeMap<Arc<str>, Followed>,
    /// Those of the entries always run, so they also notice when the token ends or returns.
    feeds: BTreeMap<Source, Feed>,
    /// Why the token may read nothing, while that is so.
    revocation: Option<String>,
}

/// A name that streams follow.
#[derive(Debug, Default)]
pub(crate) struct Followed {
    pub(crate) streams: BTreeSet<StreamId>,
    /// The encoded endpoints. `None`: they have never been known.
    pub(crate) resource: Option<Bytes>,
    /// The encoded listener. `None`: the entries have never been known.
    pub(crate) listener: Option<Bytes>,
    /// `false`: the resource is the last one that was known.
    pub(crate) is_current: bool,
    pub(crate) endpoint_count: usize,
    /// The clusters of the splits and their weights, if the listener needs these.
    pub(crate) clusters: Vec<(String, u32)>,
    problems: BTreeSet<String>,
    /// `None` while the entries are unknown.
    route: Option<Route>,
}

impl Audience {
    pub(crate) fn new(
        cx: &mut Cx,
        key: AudienceKey,
        token: Option<Secret>,
        client: SocketAddr,
    ) -> Self {
        let mut this = Self {
            key,
            token,
            accessor: None,
            client,
            stream_count: 0,
            idle_since: Instant::START,
            names: BTreeMap::new(),
            feeds: BTreeMap::new(),
            revocation: None,
        };
        ENTRY_KINDS.into_iter().for_each(|it| this.ask(cx, Source::Entries(it), Next::default()));
        this
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Followed> {
        self.names.get(name)
    }

    /// The instances that the calls for a name can go to, as far as the entries are known.
    pub(crate) fn selections(&self, name: &str) -> impl Iterator<Item = &Selection> {
        let route = self.names.get(name).and_then(|it| it.route.as_ref());
        let splits = route.into_iter().flat_map(|it| &it.splits);
        splits.flat_map(|it| &it.1).map(|it| &it.selection)
    }

    /// Adds a stream to a name. Returns the name as all its streams share it.
    pub(crate) fn follow(&mut self, cx: &mut Cx, stream: StreamId, name: &str) -> Arc<str> {
        let shared = self.names.get_key_value(name).map(|it| Arc::clone(it.0));
        let (is_new, name) = (shared.is_none(), shared.unwrap_or_else(|| name.into()));
        self.names.entry(Arc::clone(&name)).or_default().streams.insert(stream);
        if is_new {
            self.reroute(cx, &name);
        }
        name
    }

    pub(crate) fn unfollow(&mut self, cx: &mut Cx, stream: StreamId, name: &Arc<str>) {
        let Some(followed) = self.names.get_mut(name) else { return };
        followed.streams.remove(&stream);
        if followed.streams.is_empty() {
            self.set_route(cx, name, None);
            self.names.remove(name);
        }
    }

    /// Ends all queries.
    pub(crate) fn close(self, cx: &mut Cx) {
        cx.outputs.extend(self.feeds.values().map(|it| Output::Cancel(it.query)));
    }

    pub(crate) fn on_reading(&mut self, cx: &mut Cx, reading: Reading) {
        let Reading { id, source, accessor, result, .. } = reading;
        if self.feeds.get(&source).is_none_or(|it| it.query != id) {
            return;
        }
        self.accessor = accessor.or(self.accessor);
        let is_entries = matches!(source, Source::Entries(_));
        let revocation = match &result {
            Err(Failure::Revoked(text)) if !bug!(P03) => Some(text.clone()),
            Ok(_) if is_entries => None,
            Ok(_) | Err(_) => self.revocation.clone(),
        };
        let feed = self.feeds.entry(source.clone()).or_default();
        let (next, is_changed) = feed.on_result(result);
        let names =
            if is_changed { Vec::from_iter(feed.names.iter().cloned()) } else { Vec::new() };
        self.ask(cx, source, next);
        if revocation.is_some() && self.revocation.is_none() {
            self.forget_entries(cx);
        }
        if revocation != self.revocation || is_entries && is_changed {
            self.revocation = revocation;
            Vec::from_iter(self.names.keys().cloned()).iter().for_each(|it| self.reroute(cx, it));
        } else {
            names.iter().for_each(|it| self.refresh(cx, it));
        }
    }

    /// Replaces all queries by ones that do not wait, because the token now stands for another one.
    pub(crate) fn restart(&mut self, cx: &mut Cx) {
        for source in Vec::from_iter(self.feeds.keys().cloned()) {
            let feed = self.feeds.entry(source.clone()).or_default();
            cx.outputs.push_back(Output::Cancel(feed.query));
            feed.restart();
            self.ask(cx, source, Next::default());
        }
    }

    /// Starts the feeds of the entries anew. A blocking query would not show that the token is valid again.
    fn forget_entries(&mut self, cx: &mut Cx) {
        for source in ENTRY_KINDS.map(Source::Entries) {
            let Some(feed) = self.feeds.get_mut(&source) else { continue };
            cx.outputs.push_back(Output::Cancel(feed.query));
            let (next, _) = feed.on_result(Err(Failure::Revoked("the token was refused".into())));
            self.ask(cx, source, next);
        }
    }

    fn ask(&mut self, cx: &mut Cx, source: Source, next: Next) {
        let (id, (path, parameters)) = (cx.next_query(), source.target());
        self.feeds.entry(source.clone()).or_default().query = id;
        let (client, token, pause) = (self.client, self.token.clone(), next.pause);
        let parameters = parameters + &next.parameters;
        let audience = self.key.clone();
        let query = Query { id, pause, client, token, audience, source, path, parameters };
        cx.outputs.push_back(Output::Ask(Box::new(query)));
    }

    /// `None`: some entries are unknown.
    pub(crate) fn policy(&self) -> Option<Policy<'_>> {
        let [first, second, third] =
            ENTRY_KINDS.map(|kind| match &self.feeds.get(&Source::Entries(kind))?.rows {
                Some(Rows::Entries(entries)) => Some(entries),
                Some(Rows::Instances(_) | Rows::Drained(_)) | None => None,
            });
        Some([first?, second?, third?])
    }

    fn reroute(&mut self, cx: &mut Cx, name: &Arc<str>) {
        let nowhere = |problem| Route { splits: Vec::new(), problems: [problem].into() };
        let route = match (self.revocation.clone(), name::parse(name, &cx.zone)) {
            (Some(problem), _) | (None, Err(problem)) => Some(nowhere(problem)),
            (None, Ok(Name::Exact(selection))) => Some(Route::to(selection)),
            (None, Ok(Name::Service(Selection { service, tag, .. }))) => {
                self.policy().map(|it| Route::of(&service, it, &cx.zone.datacenter).with_port(&tag))
            }
        };
        self.set_route(cx, name, route);
        self.refresh(cx, name);
        self.refresh_listener(cx, name);
    }

    /// While the entries are unknown, clients keep their timeouts and retries.
    fn refresh_listener(&mut self, cx: &mut Cx, name: &Arc<str>) {
        let Some(Followed { clusters, .. }) = self.names.get(name) else { return };
        let policies = match (
            name::parse(name, &cx.zone).ok().filter(|_| self.revocation.is_none()),
            self.policy(),
        ) {
            (Some(it), Some(policy)) => CallPolicy::of_service(it.service(), policy),
            (Some(_), None) => return,
            (None, _) => vec![CallPolicy::default()],
        };
        let listener = Some(resource::listener(name, clusters, policies));
        if let Some(followed) = self.names.get_mut(name).filter(|it| it.listener != listener) {
            followed.listener = listener;
            cx.changed.push((Kind::Listener, Arc::clone(name)));
        }
    }

    /// Starts the feeds that a route needs, and ends those that no route needs any more.
    fn set_route(&mut self, cx: &mut Cx, name: &Arc<str>, route: Option<Route>) {
        let sources = |route: &Option<Route>| -> BTreeSet<_> {
            let drained = route.iter().filter(|it| it.spans_datacenters()).map(|_| Source::Drained);
            route.iter().flat_map(Route::targets).map(source_of).chain(drained).collect()
        };
        let Some(followed) = self.names.get_mut(name) else { return };
        let (before, after) = (sources(&followed.route), sources(&route));
        followed.route = route;
        for source in after.difference(&before) {
            if !self.feeds.contains_key(source) {
                self.ask(cx, source.clone(), Next::default());
            }
            self.feeds.entry(source.clone()).or_default().names.insert(Arc::clone(name));
        }
        for source in before.difference(&after) {
            let Some(feed) = self.feeds.get_mut(source) else { continue };
            feed.names.remove(name);
            if feed.names.is_empty() {
                cx.outputs.push_back(Output::Cancel(feed.query));
                self.feeds.remove(source);
            }
        }
    }

    /// Makes the endpoints of a name anew, and reports what has changed.
    fn refresh(&mut self, cx: &mut Cx, name: &Arc<str>) {
        let Some(Followed { route, resource, .. }) = self.names.get(name) else { return };
        let splits = route.as_ref().and_then(|it| self.splits(cx, it, resource.is_none()));
        let localities = splits.as_ref().map(|it| balance::localities(it, name::split_in(name).1));
        let labels = balance::clusters(splits.as_deref().unwrap_or_default()).into_iter();
        let mut clusters: Vec<_> = labels.map(|it| (name::of_split(name, it.0), it.1)).collect();
        if clusters.iter().any(|it| name::LEN_MAX < it.0.len()) {
            clusters.clear();
        }
        let problems = self.problems(route.as_ref());
        let Some(followed) = self.names.get_mut(name) else { return };
        for problem in problems.difference(&followed.problems) {
            let subject = format!("the name {} for {}", shortened(name), place_of(self.client));
            cx.outputs.push_back(Output::Warn { subject, problem: problem.clone() });
        }
        (followed.problems, followed.is_current) = (problems, localities.is_some());
        let Some(localities) = localities else { return };
        followed.endpoint_count = localities.iter().map(|it| it.endpoints.len()).sum();
        let resource = Some(resource::endpoints(name, localities));
        if resource != followed.resource {
            followed.resource = resource;
            cx.changed.push((Kind::Endpoints, Arc::clone(name)));
        }
        if clusters != followed.clusters {
            followed.clusters = clusters;
            self.refresh_listener(cx, name);
        }
    }

    fn problems(&self, route: Option<&Route>) -> BTreeSet<String> {
        let Some(route) = route.filter(|_| self.revocation.is_some() || self.policy().is_some())
        else {
            let error = ENTRY_KINDS
                .iter()
                .find_map(|it| self.feeds.get(&Source::Entries(it))?.error.as_ref());
            return error
                .iter()
                .map(|it| format!("the configuration entries cannot be read: {it}"))
                .collect();
        };
        let mut problems = route.problems.clone();
        for target in route.targets() {
            let (label, (instances, error)) = (&target.label, self.state_of(target));
            problems.extend(error.map(|it| format!("{label} cannot be read: {it}")));
            let label =
                if route.targets().nth(1).is_some() { format!("{label}: ") } else { String::new() };
            problems.extend(
                instances.iter().flat_map(|it| &it.problems).map(|it| format!("{label}{it}")),
            );
        }
        problems
    }

    /// `None`: the endpoints are unknown, so clients keep those that they have. Before the first update of a name, they
    /// may have some of a datacenter that is down, from an earlier run of the agent.
    fn splits<'a>(&'a self, cx: &Cx, route: &'a Route, is_first: bool) -> Option<Vec<Split<'a>>> {
        let (mut splits, mut is_unknown) = (Vec::new(), false);
        for (share, targets) in &route.splits {
            let mut tiers = Vec::<((bool, bool, bool), _)>::new();
            for target in targets {
                let is_remote = !target.selection.datacenter.is_empty();
                match self.state_of(target) {
                    (Some(instances), error) => {
                        let tier = Tier::of(target, instances, self.preferred_zone(cx, target));
                        let is_silent = is_remote && error.is_some();
                        let is_drained = self.is_drained(cx, target);
                        tiers.extend(
                            tier.map(|it| ((it.has_only_kept(), is_silent, is_drained), it)),
                        );
                    }
                    // The first calls of a new program wait for a target that may have healthy instances.
                    (None, None) if is_first && tiers.iter().all(|((is_kept, ..), _)| *is_kept) => {
                        return None;
                    }
                    (None, _) if !tiers.is_empty() => {}
                    // A datacenter that is down must not hold up the others.
                    (None, Some(_)) if is_remote => is_unknown = is_first,
                    (None, _) => return None,
                }
            }
            // Envoy stays with a priority until it is empty, so a datacenter that does not answer comes after the
            // others, also after the drained ones. Instances that are known to fail come last.
            tiers.sort_by_key(|it| it.0);
            if !tiers.is_empty() {
                let tiers = tiers.into_iter().map(|it| it.1).collect();
                splits.push(Split { label: &targets[0].label, share: *share, tiers });
            }
        }
        Some(splits).filter(|it| !it.is_empty() || !is_unknown)
    }

    /// A drain only changes the order of targets, so the endpoints do not wait for this list.
    fn is_drained(&self, cx: &Cx, target: &Target) -> bool {
        let rows = self.feeds.get(&Source::Drained).and_then(|it| it.rows.as_ref());
        let Some(Rows::Drained(names)) = rows else { return false };
        let name = &target.selection.datacenter;
        names.contains(if name.is_empty() { &cx.zone.datacenter } else { name })
    }

    /// Where the clients are, if the resolver of a target says that they prefer their own zone.
    fn preferred_zone<'a>(
        &'a self,
        cx: &'a Cx,
        target: &Target,
    ) -> Option<&'a tribune_state::Locality> {
        let [resolvers, ..] = self.policy()?;
        resolvers.0.get(&target.selection.service).filter(|it| it.prefers_zone)?;
        self.key.locality.as_ref().or(cx.zone.locality.as_ref())
    }

    /// The problems of a name, and the targets that have no instance. That is too common for the log.
    pub(crate) fn explain(&self, cx: &Cx, followed: &Followed) -> Vec<String> {
        let mut lines = Vec::from_iter(followed.problems.iter().cloned());
        for target in followed.route.iter().flat_map(Route::targets) {
            if self.state_of(target).0.is_some_and(|it| Tier::of(target, it, None).is_none()) {
                let Selection { service, tag, datacenter, .. } = &target.selection;
                let subject = match TagAndPort::in_tag(tag) {
                    _ if tag.is_empty() => target.label.clone(),
                    Some(TagAndPort { tag: None, port: Some(port) }) => {
                        format!("{} with the port {port}", target.label)
                    }
                    Some(_) | None => format!("the service {service} with the tag {tag}"),
                };
                let hint = match (cx.has_acl, &self.token) {
                    (false, _) => "",
                    (true, None) => {
                        " that the agent's default token may see: the client has no token"
                    }
                    (true, Some(_)) if datacenter.is_empty() => "",
                    (true, Some(_)) => ", or the token is a local one",
                };
                lines.push(format!("{subject} has no healthy instance with a weight{hint}"));
            }
        }
        lines
    }

    /// The last instances of a target, and the error of its last query.
    fn state_of(&self, target: &Target) -> (Option<&Instances>, Option<&String>) {
        let Some(feed) = self.feeds.get(&source_of(target)) else { return (None, None) };
        let instances = if let Some(Rows::Instances(it)) = &feed.rows { Some(it) } else { None };
        (instances, feed.error.as_ref())
    }

    /// An estimate of the memory of the names and the feeds, with the tasks of their queries, in bytes.
    pub(crate) fn memory_len(&self) -> usize {
        let len = |it: &Option<Bytes>| it.as_ref().map_or(0, Bytes::len);
        let names = self.names.values().map(|it| (1 << 10) + len(&it.resource) + len(&it.listener));
        let token_len = self.token.as_ref().map_or(0, |it| it.0.len());
        names.chain(self.feeds.values().map(|it| (8 << 10) + 3 * token_len + it.rows_len)).sum()
    }
}

fn source_of(target: &Target) -> Source {
    Source::Instances(target.selection.clone())
}
