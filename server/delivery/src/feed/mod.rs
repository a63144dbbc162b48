//! Keeps the data of the wanted sources current.
//!
//! Streams of changes only tell what to read again. So there is one way in which data arrive, changes that follow
//! each other quickly cause one read, and an error of access is found by a request, where a stream would hide it.
//!
//! If the token may not read the whole folder that contains a template's keys, constant writes to them can delay the
//! file. A change of the token's permissions shows within a minute.
//!
//! Against Consul, changes take up to five seconds to arrive.

mod plan;
pub(crate) mod read;
mod rebuilt;

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep_until};
use tribune_base::backoff::Backoff;
use tribune_base::time::WallTime;
use tribune_client::ApiClient;
use tribune_client::follow::{BlockingQuery, ChangeStream};
use tribune_client::retry::Retry;

use crate::data::{Answer, Data, Outage, Part};
use crate::log::Level;
use crate::source::{Place, Source, What};
use plan::{Plan, Stream, Uses};
use read::{Failure, Reader};
use rebuilt::{Delivered, Emptied, Read};

#[derive(Clone, Debug)]
pub(crate) struct Options {
    /// Whether it follows changes, or reads each source once.
    pub(crate) follows: bool,
    pub(crate) backoff: Backoff,
    /// How old the first answers may be if there is no leader.
    pub(crate) max_stale: Option<String>,
}

pub(crate) struct Feed {
    api: ApiClient,
    options: Options,
    places: BTreeMap<Place, (Rc<Shared>, Task)>,
    pub(crate) data: watch::Receiver<Data>,
    sender: watch::Sender<Data>,
    /// What was delivered before this feed began.
    earlier: Data,
}

/// What the tasks of one place share.
#[derive(Default)]
struct Shared {
    plan: RefCell<Plan>,
    has_news: Notify,
    has_logged_fallback: Cell<bool>,
}

/// A task that ends when the value is dropped.
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Shared {
    fn change(&self, change: impl FnOnce(&mut Plan)) {
        change(&mut self.plan.borrow_mut());
        self.has_news.notify_one();
    }
}

impl Feed {
    pub(crate) fn new(api: ApiClient, options: Options, earlier: Data) -> Self {
        let (sender, data) = watch::channel(Data::default());
        Self { api, options, places: BTreeMap::new(), data, sender, earlier }
    }

    /// Takes over what the feed before a reload has delivered.
    pub(crate) fn inherit(&mut self, old: &Self) {
        self.earlier.0.extend(old.earlier.0.clone());
        let read = old.data.borrow().0.clone();
        self.earlier.0.extend(read.into_iter().filter(|it| !it.1.answers.is_empty()));
    }

    /// Replaces the wanted sources.
    pub(crate) fn want(&mut self, sources: &mut dyn Iterator<Item = &Source>) {
        let mut by_place = BTreeMap::<_, BTreeSet<_>>::new();
        for source in sources {
            by_place.entry(&source.place).or_default().insert(source.what.clone());
        }
        self.places.retain(|place, _| by_place.contains_key(place));
        self.sender.send_if_modified(|data| {
            data.0.retain(|place, _| by_place.contains_key(place));
            false
        });
        for (place, wanted) in by_place {
            if !self.places.contains_key(place) {
                self.start(place.clone());
            }
            let shared = &self.places[place].0;
            if shared.plan.borrow().wanted != wanted {
                shared.change(|it| it.want(wanted));
            }
        }
    }

    fn start(&mut self, place: Place) {
        let mut api = self.api.clone();
        if let Place::Datacenter(name) = &place {
            api.shared.extend((!name.is_empty()).then(|| ("dc", name.clone())));
        }
        let shared = Rc::new(Shared::default());
        let follower = Follower {
            place: place.clone(),
            reader: Reader::new(api),
            options: self.options.clone(),
            shared: Rc::clone(&shared),
            part: Part::default(),
            earlier: self.earlier.0.get(&place).cloned().unwrap_or_default(),
            held: BTreeSet::new(),
            streams: BTreeMap::new(),
            queries: BTreeMap::new(),
            has_met_leader: false,
            failures: 0,
            warned: BTreeSet::new(),
        };
        self.places.insert(place, (shared, Task(spawn_local(follower.run(self.sender.clone())))));
    }
}

/// Reads the sources of one place.
struct Follower {
    place: Place,
    reader: Reader,
    options: Options,
    shared: Rc<Shared>,
    part: Part,
    /// What was delivered before this task began.
    earlier: Arc<Part>,
    /// The sources that keep their answers, because a rebuilt cluster has nothing for them.
    held: BTreeSet<What>,
    streams: BTreeMap<(Stream, Uses), Task>,
    /// Blocking queries for the services whose answers [depend on keeping](Answer::depends_on_keeping).
    queries: BTreeMap<What, Task>,
    has_met_leader: bool,
    /// The rounds in a row that have left something to try again.
    failures: u32,
    /// The prefixes whose neighbours are in the log.
    warned: BTreeSet<String>,
}

impl Follower {
    async fn run(mut self, sender: watch::Sender<Data>) {
        // No stream reports changes of files, access rules, distances and datacenters.
        let interval = Duration::from_secs(if self.place == Place::Machine { 2 } else { 60 });
        let (mut review_at, mut retry_at) = (Instant::now() + interval, None);
        loop {
            let is_clean = self.round().await;
            sender.send_if_modified(|data| {
                let is_new = data.0.get(&self.place).is_none_or(|it| **it != self.part);
                is_new.then(|| data.0.insert(self.place.clone(), Arc::new(self.part.clone())));
                is_new
            });
            if is_clean {
                (self.failures, retry_at) = (0, None);
            } else if retry_at.is_none() {
                self.failures += 1;
                retry_at = Some(Instant::now() + self.options.backoff.pause(self.failures));
            }
            tokio::select! {
                () = self.shared.has_news.notified() => {}
                () = sleep_until(retry_at.unwrap_or(review_at)), if retry_at.is_some() => {
                    retry_at = None;
                    let Self { part, has_met_leader, .. } = &self;
                    let is_open = |it: &What| !has_met_leader || part.refusals.contains_key(it);
                    self.shared.plan.borrow_mut().outdate(is_open);
                }
                () = sleep_until(review_at), if self.options.follows => {
                    review_at = Instant::now() + interval;
                    self.shared.plan.borrow_mut().outdate(|_| true);
                }
            }
        }
    }

    /// Reads what is outdated. Returns whether nothing is left to try again.
    async fn round(&mut self) -> bool {
        let (keys, others) = self.shared.plan.borrow_mut().take_outdated();
        if !keys.is_empty() || !others.is_empty() {
            let may_be_stale = !self.has_met_leader && self.part.outage.is_some();
            self.reader.max_stale = self.options.max_stale.clone().filter(|_| may_be_stale);
            match self.read(&keys, &others).await {
                Ok(()) => {
                    self.part.outage = None;
                    self.has_met_leader |= self.reader.max_stale.is_none();
                }
                Err(error) => {
                    let attempts = 1 + self.part.outage.as_ref().map_or(0, |it| it.attempts);
                    self.part.outage = Some(Outage { error, attempts });
                    self.shared.plan.borrow_mut().outdate(|_| true);
                }
            }
        }
        if std::mem::take(&mut self.shared.plan.borrow_mut().is_new) {
            self.adjust_streams();
            let wanted = &self.shared.plan.borrow().wanted;
            self.part.answers.retain(|it, _| wanted.contains(it));
            self.reader.indexes.retain(|it, _| wanted.contains(it));
            self.part.refusals.retain(|it, _| wanted.contains(it));
            self.part.founded.retain(|it, _| wanted.contains(it));
            self.held.retain(|it| wanted.contains(it));
        }
        if !others.is_empty() || !self.queries.is_empty() {
            self.adjust_queries();
        }
        self.has_met_leader && self.part.outage.is_none() && self.part.refusals.is_empty()
    }

    async fn read(&mut self, keys: &[What], others: &[(What, Option<u64>)]) -> Result<(), String> {
        self.reader.hiding.clear();
        if !self.held.is_empty() {
            self.reader.forget_cluster();
        }
        if !keys.is_empty() {
            let (mut index, mut answers) = self.reader.keys(keys).await?;
            // The cache of a client agent does not say which cluster it is from.
            if !self.emptied(&answers).is_empty() && self.reader.max_stale.take().is_some() {
                (index, answers) = self.reader.keys(keys).await?;
            }
            for (prefix, folder) in &self.reader.neighbours {
                if self.warned.insert(prefix.clone()) {
                    Level::Warn.log(format!(
                        "the prefix {prefix:?} leaves out neighbouring folders such as {folder:?}"
                    ));
                }
            }
            // A key that was not read with these is from another state.
            self.part.answers.retain(|it, _| it.path().is_none() || keys.binary_search(it).is_ok());
            if self.store_all(answers) {
                self.part.index = index;
            }
        }
        for (what, changed_at) in others {
            let changed_at = changed_at.filter(|_| !self.held.contains(what));
            let mut answer = self.read_other(what, changed_at).await?;
            let may_be_cached = changed_at.is_some() || self.reader.max_stale.is_some();
            if may_be_cached && !self.emptied(&answer).is_empty() {
                self.reader.max_stale = None;
                answer = self.read_other(what, None).await?;
            }
            self.store_all(answer);
        }
        Ok(())
    }

    async fn read_other(
        &mut self,
        what: &What,
        changed_at: Option<u64>,
    ) -> Result<Vec<Read>, String> {
        let answer = match self.reader.other(what, changed_at).await {
            Err(Failure::Outage(error)) => return Err(error),
            Err(Failure::Refusal(error)) => Err(error),
            Ok(text) => Ok(text),
        };
        Ok(vec![(what.clone(), answer)])
    }

    fn emptied(&self, reads: &[Read]) -> Vec<Emptied> {
        Delivered([&self.part, &self.earlier]).emptied(reads)
    }

    /// Stores new answers. Those that a rebuilt cluster has emptied stay, until it has restored a backup or has rows there.
    /// Returns whether one is new.
    fn store_all(&mut self, reads: Vec<Read>) -> bool {
        let (cluster, mut is_new) = (self.reader.cluster, false);
        let mut staying = self.emptied(&reads);
        staying.retain(|it| it.stays(cluster));
        for (what, mut answer) in reads {
            let mut founded = cluster.founded;
            if let Some(old) = staying.iter().find(|it| it.what == what) {
                (answer, founded) = (Ok(old.answer.text.to_string()), old.founded);
                if self.held.insert(what.clone()) {
                    let source = Source { place: self.place.clone(), what: what.clone() };
                    Level::Warn.log(format!(
                        "the servers have another cluster, founded {}, without {source}. The last answer stays until they \
                         have a backup or data there. To go on without it, empty any -cache-dir and start this command again",
                        cluster.founded
                    ));
                }
            } else {
                self.held.remove(&what);
            }
            if founded != WallTime(0)
                && (what.path().is_some() || matches!(what, What::Health { .. }))
            {
                self.part.founded.insert(what.clone(), founded);
            }
            is_new |= self.store(what, answer);
        }
        is_new
    }

    /// Returns whether the answer is new.
    fn store(&mut self, what: What, answer: Result<String, String>) -> bool {
        let Part { answers, refusals, .. } = &mut self.part;
        let hides_list = self.reader.hiding.remove(&what);
        if answers
            .get(&what)
            .is_some_and(|it| it.hides_list == hides_list && answer.as_deref() == Ok(&it.text))
        {
            return false;
        }
        answers.remove(&what);
        refusals.remove(&what);
        match answer.and_then(|it| Answer::new(&what, &it)) {
            Ok(answer) => _ = answers.insert(what, Answer { hides_list, ..answer }),
            Err(error) => _ = refusals.insert(what, error),
        }
        true
    }

    fn adjust_streams(&mut self) {
        if !self.options.follows {
            return;
        }
        let plan = self.shared.plan.borrow();
        let streams: Vec<_> =
            plan.streams().into_iter().map(|it| (it.clone(), plan.uses_of(&it))).collect();
        self.streams.retain(|it, _| streams.contains(it));
        for stream in streams {
            self.streams.entry(stream).or_insert_with_key(|(stream, uses)| {
                let (api, shared) = (self.reader.api.clone(), Rc::clone(&self.shared));
                Task(spawn_local(listen(
                    api,
                    stream.clone(),
                    uses.clone(),
                    shared,
                    self.options.backoff,
                )))
            });
        }
    }

    /// A stream reports only changes of rows, so it misses that a service begins or ceases to fail open.
    fn adjust_queries(&mut self) {
        let mut before = std::mem::take(&mut self.queries);
        for (what, answer) in &self.part.answers {
            if let What::Health { service, .. } = what
                && self.options.follows
                && self.queries.len() < QUERIES_MAX
                && answer.depends_on_keeping()
            {
                let start = || {
                    let (api, shared) = (self.reader.api.clone(), Rc::clone(&self.shared));
                    Task(spawn_local(follow_index(api, service.clone(), shared)))
                };
                self.queries.insert(what.clone(), before.remove(what).unwrap_or_else(start));
            }
        }
    }
}

/// Tells the plan of each new index of a service.
async fn follow_index(api: ApiClient, service: String, shared: Rc<Shared>) {
    // An unused tag keeps the answers short.
    let path = format!("/v1/health/service/{service}");
    let mut query = BlockingQuery::new(&api, &path, &[("stale", ""), ("tag", "-")]);
    let mut last = None;
    loop {
        if let Ok(reply) = query.next().await
            && std::mem::replace(&mut last, reply.index) != reply.index
        {
            shared.change(|it| it.on_service_changed(&service, reply.index));
        }
    }
}

/// Passes the events of a stream to the plan. Connects again when the stream ends or falls silent.
async fn listen(api: ApiClient, stream: Stream, uses: Uses, shared: Rc<Shared>, backoff: Backoff) {
    let (path, mut query) = match &stream {
        Stream::Key(key) => (format!("kv/{key}"), vec![("exact", "")]),
        Stream::Prefix(prefix) => (format!("kv/{prefix}"), Vec::new()),
        Stream::Health(names) if let [name] = &names[..] => (format!("health/{name}"), Vec::new()),
        Stream::Health(names) => {
            ("health/".to_owned(), names.iter().map(|it| ("only-service", &**it)).collect())
        }
        Stream::Nodes => ("nodes/".to_owned(), Vec::new()),
    };
    query.extend(uses.iter().map(|it| (it.0, &*it.1)));
    let mut changes = ChangeStream::new(&api, &format!("/v1/changes/{path}"), &query);
    let mut is_connected = false;
    changes.retry = Retry::new(backoff);
    let mut next_check = Instant::now();
    loop {
        // Hidden changes are those of a lost permission, or of other tenants, who may write all the time.
        if next_check <= Instant::now() && changes.take_filtered() {
            next_check = Instant::now() + Duration::from_secs(20);
            shared.change(|it| it.on_gap(&stream));
        }
        let result = changes.next().await;
        if changes.take_fallback() && !shared.has_logged_fallback.replace(true) {
            Level::Warn.log(ChangeStream::FALLBACK);
        }
        // After a failure, the read finds out why, and stands in for a stream that cannot begin.
        if !std::mem::replace(&mut is_connected, result.is_ok()) || result.is_err() {
            shared.change(|it| it.on_gap(&stream));
        }
        changes.skip_missed();
        match result {
            Ok(lines) => lines
                .split_inclusive(|it| *it == b'\n')
                .for_each(|data| shared.change(|it| it.on_event(&stream, data))),
            Err(error) if error.is_forbidden() => shared.change(|it| it.on_refusal(&stream)),
            Err(_) => {}
        }
    }
}

/// Further services are read again at each review.
const QUERIES_MAX: usize = 16;
