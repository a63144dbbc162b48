//! Applications that never repeat a request, and compare their answers with the stored data.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::json;
use tribune_tests::agent::{Agent, Response, WAIT_MAX, eventually};
use tribune_tests::client::Client;

/// The applications at one agent.
pub(super) struct Load {
    http: SocketAddr,
    /// The parameters of each request.
    query: String,
    applications: Vec<Application>,
    phases: Mutex<Vec<Phase>>,
    is_stopped: AtomicBool,
}

struct Application {
    job: Job,
    steps: AtomicU64,
    /// The writes that have taken effect, according to their answers.
    confirmed: AtomicU64,
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Job {
    OwnCounter(u8),
    SharedCounter,
    /// Renews its session, and checks that it still has its lock.
    Holder(u8),
    /// Acquires and releases a lock of its own.
    Locker,
    Transactions(u8),
    Sessions,
    Tokens,
    Policies,
}

#[derive(Default)]
struct Phase {
    name: String,
    requests: u64,
    slowest: Duration,
    errors: BTreeMap<String, u64>,
}

/// The connection of an application. Its methods return `None` after they have recorded an error.
struct Worker<'a> {
    load: &'a Load,
    client: Client,
    job: Job,
    key: String,
    session: String,
}

impl Load {
    /// The sessions belong to the node `c1` of `datacenter`.
    pub(super) fn new(agent: &Agent, datacenter: &str) -> Self {
        let mut jobs: Vec<_> =
            (0..12).map(Job::OwnCounter).chain([Job::SharedCounter; 4]).collect();
        jobs.extend((0..2).flat_map(|it| [Job::Holder(it), Job::Transactions(it)]));
        jobs.extend([Job::Locker, Job::Sessions]);
        let mut query = format!("dc={datacenter}");
        if let Some(token) = &agent.token {
            jobs.extend([Job::Tokens, Job::Policies]);
            query = format!("{query}&token={token}");
        }
        eventually("the node of the sessions is in the catalog", || {
            agent.get(&format!("/v1/health/node/c1?{query}")).text().contains("passing")
        });
        let application = |job| Application { job, steps: 0.into(), confirmed: 0.into() };
        let applications = jobs.into_iter().map(application).collect();
        Self {
            http: agent.http,
            query,
            applications,
            phases: Mutex::default(),
            is_stopped: false.into(),
        }
    }

    /// Runs the applications during `faults`, and then counts their rows. Panics if one has noticed anything.
    #[allow(clippy::print_stdout)] // The report.
    pub(super) fn run(self, faults: impl FnOnce(&Self)) {
        self.begin("start".to_owned());
        let ended = thread::scope(|scope| {
            for application in &self.applications {
                scope.spawn(|| self.worker(application.job).run(application));
            }
            let ended = panic::catch_unwind(AssertUnwindSafe(|| {
                self.wait_for_progress();
                faults(&self);
            }));
            self.is_stopped.store(true, Relaxed);
            ended
        });
        self.begin("final count".to_owned());
        let mut confirmed = BTreeMap::new();
        for application in &self.applications {
            *confirmed.entry(application.job).or_insert(0) += application.confirmed.load(Relaxed);
        }
        for (job, confirmed) in confirmed {
            if let Some(stored) =
                self.worker(job).stored().filter(|it| *it != confirmed || *it == 0)
            {
                self.report(format!(
                    "{job:?}: {confirmed} writes were confirmed, {stored} are stored"
                ));
            }
        }
        let phases = self.phases.into_inner().unwrap();
        for Phase { name, requests, slowest, errors } in &phases {
            println!("{name}: {requests} requests, the slowest took {slowest:.2?}");
            errors.iter().for_each(|(error, count)| println!("{count:>8} x {error}"));
        }
        ended.unwrap_or_else(|it| panic::resume_unwind(it));
        assert!(
            phases.iter().all(|it| it.errors.is_empty()),
            "the applications got the errors above"
        );
    }

    /// Lists the following errors under `name`.
    pub(super) fn begin(&self, name: String) {
        self.phases.lock().unwrap().push(Phase { name, ..Phase::default() });
    }

    /// Waits until each application has begun and ended another step.
    pub(super) fn wait_for_progress(&self) {
        let steps = || self.applications.iter().map(|it| it.steps.load(Relaxed));
        let before: Vec<_> = steps().collect();
        eventually("all applications go on", || {
            steps().zip(&before).all(|(now, then)| then + 2 <= now)
        });
    }

    fn report(&self, error: String) {
        self.record(|it| *it.errors.entry(error).or_default() += 1);
    }

    fn record(&self, change: impl FnOnce(&mut Phase)) {
        change(self.phases.lock().unwrap().last_mut().unwrap());
    }

    fn worker(&self, job: Job) -> Worker<'_> {
        let (client, key) = (Client::new(self.http, WAIT_MAX), format!("{job:?}"));
        Worker { load: self, client, job, key, session: String::new() }
    }
}

impl Worker<'_> {
    fn run(&mut self, application: &Application) {
        let pause = match self.job {
            Job::OwnCounter(_) | Job::SharedCounter | Job::Locker => Duration::from_millis(5),
            Job::Holder(_) | Job::Transactions(_) | Job::Sessions | Job::Tokens | Job::Policies => {
                Duration::from_millis(40)
            }
        };
        while !self.load.is_stopped.load(Relaxed) {
            let has_written = self.step(application.steps.load(Relaxed)) == Some(true);
            application.confirmed.fetch_add(has_written.into(), Relaxed);
            application.steps.fetch_add(1, Relaxed);
            thread::sleep(pause);
        }
    }

    /// Returns whether the step has added one to what [`stored`](Self::stored) counts.
    fn step(&mut self, number: u64) -> Option<bool> {
        let (key, name) = (self.key.clone(), format!("{ROW}{number}"));
        let (path, body) = match self.job {
            Job::OwnCounter(_) | Job::SharedCounter => return self.count_up(),
            Job::Holder(_) | Job::Locker => return self.lock(),
            // A second execution would find the key, and fail.
            Job::Transactions(_) => {
                let create = json!({ "Verb": "cas", "Key": format!("{key}/{name}"), "Index": 0 });
                ("txn", json!([{ "KV": create }, { "KV": { "Verb": "set", "Key": key } }]))
            }
            Job::Sessions => ("session/create", json!({ "Name": name, "Node": "c1" })),
            Job::Tokens => ("acl/token", json!({ "Description": name })),
            Job::Policies => ("acl/policy", json!({ "Name": name })),
        };
        self.call(path, "PUT", path, &body.to_string()).map(|_| true)
    }

    fn count_up(&mut self) -> Option<bool> {
        let row = self.read()?;
        let [count, index] = ["Flags", "ModifyIndex"].map(|it| row[it].as_u64().unwrap_or(0));
        self.write("check-and-set", &format!("cas={index}&flags={}", count + 1))
    }

    fn lock(&mut self) -> Option<bool> {
        let is_first = self.session.is_empty();
        if is_first {
            let body = r#"{"Node":"c1","TTL":"10s"}"#;
            let created = self.call("session/create", "PUT", "session/create", body)?.json();
            created["ID"].as_str().unwrap().clone_into(&mut self.session);
        }
        let (session, releases) = (self.session.clone(), self.job == Job::Locker);
        self.call("renewal", "PUT", &format!("session/renew/{session}"), "")?;
        let has_acquired =
            (is_first || releases) && self.write("acquire", &format!("acquire={session}"))?;
        if self.read().is_some_and(|it| it["Session"] != session) {
            self.load.report("a lock is lost".to_owned());
        }
        if releases {
            self.write("release", &format!("release={session}"));
        }
        Some(has_acquired)
    }

    /// The number of writes of this job that have taken effect.
    fn stored(&mut self) -> Option<u64> {
        let job = self.job;
        let mut field = |name: &str| Some(self.read()?[name].as_u64().unwrap_or(0));
        let list = match job {
            Job::OwnCounter(_) | Job::SharedCounter => return field("Flags"),
            Job::Holder(_) | Job::Locker => return field("LockIndex"),
            Job::Transactions(_) => &format!("kv/{}/?keys", self.key),
            Job::Sessions => "session/list",
            Job::Tokens => "acl/tokens",
            Job::Policies => "acl/policies",
        };
        Some(self.call("list", "GET", list, "")?.text().matches(ROW).count() as u64)
    }

    /// The row of the key, or null.
    fn read(&mut self) -> Option<serde_json::Value> {
        let response = self.call("read", "GET", &format!("kv/{}", self.key), "")?;
        Some(if response.status == 404 { json!(null) } else { response.json()[0].take() })
    }

    fn write(&mut self, what: &str, query: &str) -> Option<bool> {
        let is_done =
            self.call(what, "PUT", &format!("kv/{}?{query}", self.key), "")?.text() == "true";
        if !is_done && self.job != Job::SharedCounter {
            self.load.report(format!("{what}: false, although the key has no other writer"));
        }
        Some(is_done)
    }

    fn call(&mut self, what: &str, method: &str, path: &str, body: &str) -> Option<Response> {
        let separator = if path.contains('?') { '&' } else { '?' };
        let (path, start) = (format!("/v1/{path}{separator}{}", self.load.query), Instant::now());
        let result = self.client.call(method, &path, body.as_bytes());
        self.load.record(|it| {
            (it.requests, it.slowest) = (it.requests + 1, it.slowest.max(start.elapsed()));
        });
        self.load.report(match result {
            Ok(it) if it.status == 200 || (method, it.status) == ("GET", 404) => return Some(it),
            Ok(it) => format!("{what}: {} {}", it.status, it.text()),
            Err(failure) => format!("{what}: {failure:?}"),
        });
        None
    }
}

/// The start of the name of each row that is counted.
const ROW: &str = "counted-";
