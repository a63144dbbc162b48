//! Compares the wanted instances with the catalog, and decides what to write and when.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use tribune_base::time::{Duration, Instant};

use crate::mapping::Mapping;
use crate::objects::Name;
use crate::queue::{Queue, Turn};
use crate::rows::{self, Change, MARK, Row};
use crate::source::{Selection, Source};
use crate::wanted::Wanted;

/// Keeps the rows of one node equal to the Services of Kubernetes, while one session holds the lock.
#[derive(Debug)]
pub struct Mirror {
    /// The shell passes the responses of Kubernetes to it, and then calls [`Self::poll`].
    pub source: Source,
    lock: Lock,
    /// The catalog as it was last read, with the later transactions.
    rows: BTreeMap<String, Row>,
    read_at: Instant,
    /// The end of the pause after a rate limit.
    resumes_at: Instant,
    /// The changes of the transaction in progress, each with its Service and the position of its last operation.
    sent: Vec<(Name, Change, usize)>,
    queue: Queue,
    /// The turns in that transaction.
    served: Vec<Turn>,
    /// The next turn of the Service that has not fit into it.
    unfinished: Option<Turn>,
    /// The Services that have each name by default.
    namesakes: BTreeMap<String, BTreeSet<Name>>,
    refusals: BTreeMap<Name, Refusal>,
    problems: BTreeMap<Name, Vec<String>>,
}

/// The right to write the rows of a node.
#[derive(Clone, Debug)]
pub struct Lock {
    /// The name of the node.
    pub node: String,
    /// The key that the session holds.
    pub key: String,
    /// The id of the session.
    pub session: String,
}

/// What the shell does next. It reports the end of a step before it polls again.
#[derive(Debug, Eq, PartialEq)]
pub enum Step {
    /// Read the services and the checks of the node, and call [`Mirror::on_rows`].
    Read,
    /// Send this transaction, and call [`Mirror::on_response`].
    Write(String),
    /// Poll again at this time, or when Kubernetes has sent more.
    Wait(Instant),
}

/// The mirror must not be used any more, for this reason. Start again with a new session.
#[derive(Debug, Eq, PartialEq)]
pub struct LockLost(pub String);

/// The servers have refused the changes of a Service. It now has transactions of its own.
#[derive(Debug, Default)]
struct Refusal {
    count: u32,
    text: String,
    /// Until then, no instance is added or replaced.
    retry_at: Option<Instant>,
    /// Whether changes of health and removals also wait for that.
    is_blocked: bool,
    /// Whether they have ever had to, so that the text does not change with each attempt.
    was_blocked: bool,
}

impl Mirror {
    /// Returns a mirror that knows neither side yet.
    pub fn new(lock: Lock, selection: Selection) -> Self {
        Self {
            source: Source::new(selection),
            lock,
            rows: BTreeMap::new(),
            read_at: Instant::START,
            resumes_at: Instant::START,
            sent: Vec::new(),
            queue: Queue::default(),
            served: Vec::new(),
            unfinished: None,
            namesakes: BTreeMap::new(),
            refusals: BTreeMap::new(),
            problems: BTreeMap::new(),
        }
    }

    /// Like [`new`](Self::new), for the cluster with this id.
    pub fn of_cluster(lock: Lock, cluster: String, selection: Selection, mapping: Mapping) -> Self {
        let mut this = Self::new(lock, selection);
        (this.source.cluster, this.source.mapping) = (cluster, mapping);
        this
    }

    /// Whether a change has waited for several seconds to be written.
    pub fn is_behind(&self, now: Instant) -> bool {
        self.queue.iter().chain(&self.served).any(|it| it.since + LAG_MAX < now)
    }

    /// Whether the catalog has outdated instances, whose changes the servers refuse.
    pub fn is_blocked(&self) -> bool {
        self.refusals.values().any(|it| it.was_blocked)
    }

    /// Returns the next step.
    pub fn poll(&mut self, now: Instant) -> Step {
        if !self.source.is_complete() {
            return Step::Wait(Instant::NEVER);
        }
        self.enqueue_changed(now);
        if now < self.resumes_at {
            return Step::Wait(self.resumes_at);
        }
        if self.read_at <= now {
            // A restore during this read needs another one.
            self.read_at = now + READ_INTERVAL;
            return Step::Read;
        }
        for (name, refusal) in &mut self.refusals {
            if refusal.retry_at.take_if(|at| *at <= now).is_some() {
                refusal.is_blocked = false;
                self.queue.add(name.clone(), now);
            }
        }
        let retries = self.refusals.values().filter_map(|it| it.retry_at);
        let wake_at = retries.fold(self.read_at, Instant::min);
        loop {
            if let Some(body) = self.next_transaction() {
                return Step::Write(body);
            }
            if self.source.changed.is_empty() {
                return Step::Wait(wake_at);
            }
            self.enqueue_changed(now);
        }
    }

    fn enqueue_changed(&mut self, now: Instant) {
        std::mem::take(&mut self.source.changed).into_iter().for_each(|it| self.queue.add(it, now));
    }

    /// Takes the answers of `/v1/catalog/node-services/NODE` and `/v1/health/node/NODE`.
    ///
    /// # Errors
    ///
    /// An answer is invalid.
    pub fn on_rows(&mut self, services: &[u8], checks: &[u8]) -> Result<(), LockLost> {
        self.rows = rows::parse(services, checks)
            .map_err(|it| LockLost(format!("the rows of the node are invalid: {it}")))?;
        let known = self.rows.keys().filter_map(|it| rows::service_of(it));
        let all: Vec<_> = known.chain(self.source.service_names().cloned()).collect();
        self.source.changed.extend(all);
        Ok(())
    }

    /// The catalog may have changed, as by a restore.
    pub const fn read_again(&mut self) {
        self.read_at = Instant::START;
    }

    /// Takes the response to a transaction.
    ///
    /// # Errors
    ///
    /// The session has lost the lock, or the outcome is unknown.
    pub fn on_response(&mut self, now: Instant, status: u16, body: &[u8]) -> Result<(), LockLost> {
        let sent = std::mem::take(&mut self.sent);
        // The Services that have changed meanwhile come before those that have just had their turn.
        let served = std::mem::take(&mut self.served);
        served.iter().for_each(|it| _ = self.source.changed.remove(&it.name));
        self.enqueue_changed(now);
        let unfinished = self.unfinished.take();
        if status == 200 {
            unfinished.into_iter().for_each(|it| self.queue.push_back(it));
            served.into_iter().for_each(|it| self.queue.add(it.name, now));
        } else {
            served.into_iter().rev().for_each(|it| self.queue.push_front(it));
        }
        let text = String::from_utf8_lossy(body);
        let mut refused = BTreeMap::new();
        let answer = serde_json::from_slice::<Value>(body).unwrap_or_default();
        match (status, answer["Errors"].as_array()) {
            (200, _) if answer.is_object() => self.apply(sent, &answer),
            (409, Some(errors)) if !errors.is_empty() => {
                for error in errors {
                    let what = error["What"].as_str().unwrap_or_default();
                    let at = error["OpIndex"].as_u64().unwrap_or_default();
                    let change = sent.iter().find(|it| at <= it.2 as u64).filter(|_| at != 0);
                    refused
                        .insert(change.ok_or_else(|| LockLost(what.to_owned()))?.0.clone(), what);
                    if !what.contains("Permission denied") {
                        self.read_at = now;
                    }
                }
                refused.into_iter().for_each(|(name, what)| self.refuse(now, name, what));
            }
            (429 | 503, _) => self.resumes_at = now + LIMIT_PAUSE,
            (400 | 403 | 413 | 507, _) => {
                let names: BTreeSet<_> = sent.into_iter().map(|it| it.0).collect();
                names.into_iter().for_each(|it| self.refuse(now, it, text.trim()));
            }
            _ => {
                return Err(LockLost(format!(
                    "a transaction has failed: {status} ({})",
                    text.trim()
                )));
            }
        }
        Ok(())
    }

    /// Each problem, with its Service as `NAMESPACE/NAME`.
    pub fn problems(&self) -> impl Iterator<Item = (String, &str)> {
        let own = self.problems.iter().flat_map(|(name, all)| all.iter().map(move |it| (name, it)));
        let refused = self.refusals.iter().filter(|it| 1 < it.1.count).map(|it| (it.0, &it.1.text));
        own.chain(refused).map(|((namespace, name), text)| (format!("{namespace}/{name}"), &**text))
    }

    /// Takes changed Services until a transaction is full.
    fn next_transaction(&mut self) -> Option<String> {
        let Lock { key, session, .. } = &self.lock;
        let fence = json!({ "KV": { "Verb": "check-session", "Key": key, "Session": session } });
        let (mut body, mut count) = (format!("[{fence}"), 1);
        while let Some(turn) = self.queue.pop() {
            let (name, count_before) = (&turn.name, count);
            let is_alone = self.refusals.contains_key(name);
            if is_alone && !self.sent.is_empty() {
                self.queue.push_front(turn);
                break;
            }
            if turn.after.is_some() {
                // The instances before that position may have changed again.
                self.source.changed.insert(name.clone());
            }
            let changes = self.changes(name).into_iter();
            for change in changes.skip_while(|it| Some(it.position()) <= turn.after) {
                for operation in change.operations(&self.lock.node, self.rows.get(change.id())) {
                    body += &format!(",{operation}");
                    count += 1;
                }
                let is_full = OPERATIONS_MAX <= count || BODY_LEN_MAX <= body.len();
                self.unfinished =
                    is_full.then(|| Turn { after: Some(change.position()), ..turn.clone() });
                self.sent.push((name.clone(), change, count - 1));
                if is_full {
                    break;
                }
            }
            if count != count_before {
                self.served.push(turn);
                if is_alone || self.unfinished.is_some() {
                    break;
                }
            }
        }
        (!self.sent.is_empty()).then(|| body + "]")
    }

    /// The changes that a Service needs, in the order of their positions.
    fn changes(&mut self, name: &Name) -> Vec<Change> {
        let Wanted { targets, mut problems, has_default_name } = self.source.wanted(name);
        problems.extend(self.claim_default_name(name, has_default_name));
        let refusal = self.refusals.get(name);
        let (may_put, is_blocked) =
            refusal.map_or((true, false), |it| (it.retry_at.is_none(), it.is_blocked));
        let prefix = rows::id_prefix(name);
        let own = self.rows.range(prefix.clone()..).take_while(|it| it.0.starts_with(&prefix));
        let ended =
            own.filter(|it| it.1.instance.meta.contains_key(MARK) && !targets.contains_key(it.0));
        let removals: Vec<_> = ended.map(|it| Change::Remove(it.0.clone())).collect();
        let mut changes = Vec::new();
        for (id, target) in targets {
            match (self.rows.get(&id), target.instance.filter(|_| may_put)) {
                (Some(row), _) if !row.instance.meta.contains_key(MARK) => {
                    problems.push(format!("the instance {id} was registered by another program"));
                }
                (row, Some(new)) if row.is_none_or(|it| it.instance != new) => {
                    changes.push(Change::Put(new, target.health));
                }
                (Some(row), _) if row.health != Some(target.health) => {
                    changes.push(Change::Health(id, target.health));
                }
                (Some(_) | None, _) => {}
            }
        }
        changes.extend(removals);
        if problems.is_empty() {
            self.problems.remove(name);
        } else {
            self.problems.insert(name.clone(), problems);
        }
        if changes.is_empty() && may_put {
            self.refusals.remove(name);
        }
        if is_blocked { Vec::new() } else { changes }
    }

    /// Records whether a Service has its default name. Returns a problem if another one has the same by chance.
    fn claim_default_name(&mut self, service: &Name, has_it: bool) -> Option<String> {
        let name = self.source.mapping.default_name(service);
        let all = self.namesakes.entry(name.clone()).or_default();
        let is_changed = if has_it { all.insert(service.clone()) } else { all.remove(service) };
        if is_changed {
            self.source.changed.extend(all.iter().filter(|it| *it != service).cloned());
        }
        if all.is_empty() {
            self.namesakes.remove(&name);
            return None;
        }
        let (namespace, other) = all.iter().find(|it| has_it && *it != service)?;
        Some(format!(
            "{namespace}/{other} has the name {name} too, so clients get the instances of both. Set service-name"
        ))
    }

    fn apply(&mut self, sent: Vec<(Name, Change, usize)>, answer: &Value) {
        let results = answer["Results"].as_array().into_iter().flatten().map(|it| &it["Service"]);
        let indexes: BTreeMap<_, _> =
            results.filter_map(|it| it["ID"].as_str().zip(it["ModifyIndex"].as_u64())).collect();
        for (_, change, _) in sent {
            match change {
                Change::Put(instance, health) => {
                    let index = indexes.get(instance.id.as_str()).copied().unwrap_or_default();
                    let row = Row { instance, index, health: Some(health) };
                    self.rows.insert(row.instance.id.clone(), row);
                }
                Change::Health(id, health) => {
                    self.rows.entry(id).and_modify(|it| it.health = Some(health));
                }
                Change::Remove(id) => _ = self.rows.remove(&id),
            }
        }
    }

    /// The first refusal may be due to outdated rows or to another Service, so the next attempt follows at once.
    fn refuse(&mut self, now: Instant, name: Name, text: &str) {
        let refusal = self.refusals.entry(name).or_default();
        refusal.count += 1;
        refusal.is_blocked = refusal.retry_at.is_some();
        refusal.was_blocked |= refusal.is_blocked;
        let effect = if refusal.was_blocked {
            ". The existing ones stay, with their last health"
        } else {
            ""
        };
        refusal.text = format!("the servers refuse its instances: {text:.300}{effect}");
        if 1 < refusal.count {
            let pause = Duration::from_secs(1 << (refusal.count - 2).min(4));
            refusal.retry_at.get_or_insert(now + pause);
        }
    }
}

/// How often the catalog is read, to undo the changes of other programs.
const READ_INTERVAL: Duration = Duration::from_mins(1);

const LAG_MAX: Duration = Duration::from_secs(5);

/// Shorter than the second for which a rate limit saves unused requests.
const LIMIT_PAUSE: Duration = Duration::from_millis(400);

/// With one more change, a transaction stays within the 128 operations and the 512 KiB that servers accept.
const OPERATIONS_MAX: usize = 126;
const BODY_LEN_MAX: usize = 256 << 10;
