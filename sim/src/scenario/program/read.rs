//! Programs that look up instances or read a key, by polling or with blocking queries.

use std::cell::RefCell;
use std::rc::Rc;

use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tribune_base::json::items;
use tribune_base::time::Duration;
use tribune_io::net::{Net, Udp as _};

use super::{BLOCK_MAX, Program, RETRY_PAUSE, instance, successful, within};
use crate::scenario::report::Kind;
use crate::scenario::topology::Machines;
use crate::scenario::workload::{Action, Mode};
use crate::turmoil::dns_client;

/// The content of an answer.
#[derive(Debug)]
enum Content {
    /// By their ports.
    Instances(Vec<u16>),
    /// The key, with the number of the write that it has, if it exists.
    Value(String, Option<u64>),
}

impl<N: Net> Program<N> {
    /// Sends a request in each interval, also while earlier ones wait.
    pub(super) async fn poll(self: Rc<Self>) {
        let mut requests = JoinSet::new();
        loop {
            while let Some(ended) = requests.try_join_next() {
                ended.expect("a request does not panic");
            }
            if requests.len() < REQUESTS_MAX {
                let this = Rc::clone(&self);
                requests.spawn_local(async move {
                    let begin = this.all.now();
                    let content = this.fetch(0).await.map(|it| it.0);
                    this.record(begin, this.judge(begin, &content));
                });
            }
            sleep(self.interval()).await;
        }
    }

    /// Follows the changes, and judges in each interval what it has.
    pub(super) async fn watch(&self) {
        let last = RefCell::new(Err("no answer yet".to_owned()));
        let follow = async {
            let mut index = 0;
            loop {
                let (began, fetched) = (self.all.now(), self.fetch(index).await);
                index = fetched.as_ref().map_or(0, |it| it.1);
                last.replace(fetched.map(|it| it.0)).ok();
                let pause = if index == 0 { RETRY_PAUSE } else { WATCH_INTERVAL_MIN };
                sleep(pause.saturating_sub(self.all.now() - began)).await;
            }
        };
        let judge = async {
            loop {
                let now = self.all.now();
                let seen = self.judge(now, &last.borrow());
                self.record(now, seen);
                sleep(self.interval()).await;
            }
        };
        tokio::join!(biased; follow, judge);
    }

    /// Returns an answer with its index. Unless `index` is zero, it waits for a change.
    async fn fetch(&self, index: u64) -> Result<(Content, u64), String> {
        let workload = &self.all.scenario.workload;
        let (mut path, name) = match &self.client.action {
            Action::Lookup(service) => {
                let name = &workload.services[*service].name;
                (format!("/v1/health/service/{name}?passing"), format!("{name}.service"))
            }
            Action::Query(query) => {
                let name = &workload.queries[*query].name;
                (format!("/v1/query/{name}/execute?"), format!("{name}.query"))
            }
            Action::Read(key) => (format!("/v1/kv/{key}?raw"), String::new()),
            Action::Write(_)
            | Action::Lock { .. }
            | Action::Revoke(_)
            | Action::Login(_)
            | Action::Status(_) => {
                unreachable!("these clients read no instance and no key")
            }
        };
        if self.client.mode == Mode::Dns {
            return Ok((Content::Instances(self.resolve(name).await?), 0));
        }
        path.extend(self.client.mode.parameter().map(|it| format!("&{it}")));
        let mut wait_max = self.client.timeout;
        if index != 0 {
            path += &format!("&index={index}&wait={}s", BLOCK_MAX.as_secs());
            wait_max += BLOCK_MAX + BLOCK_MAX / 16;
        }
        let response = self.call(&path, None, wait_max).await?;
        let index = response.0.index.unwrap_or_default();
        if let Action::Read(key) = &self.client.action {
            if response.0.status == 404 {
                return Ok((Content::Value(key.clone(), None), index));
            }
            let number = serde_json::from_slice(&successful(response)?.0.body).ok();
            return Ok((Content::Value(key.clone(), number), index));
        }
        let body: Value = serde_json::from_slice(&successful(response)?.0.body).unwrap_or_default();
        let rows = items(body.get("Nodes").unwrap_or(&body)).iter();
        let ports = rows.filter_map(|it| it["Service"]["Port"].as_u64()?.try_into().ok());
        Ok((Content::Instances(ports.collect()), index))
    }

    /// Asks DNS for a name without its datacenter and domain.
    async fn resolve(&self, mut name: String) -> Result<Vec<u16>, String> {
        let datacenters = &self.all.scenario.topology.datacenters;
        name.extend(self.client.datacenter.map(|it| format!(".{}", datacenters[it])));
        name += ".consul";
        let (cluster, begin) = (&self.all.cluster, self.all.now());
        let exchange = async {
            let (question, mut answer) = (dns_client::question(&name), vec![0; 4_096]);
            let socket = cluster.net.bind(([0, 0, 0, 0], 0).into()).await?;
            socket.send(&question, cluster.endpoints[self.machine].dns).await?;
            socket.recv(&mut answer).await.map(|(len, _)| dns_client::read(&answer[..len]))
        };
        let answered = async { exchange.await.map_err(|it| it.to_string()) };
        let ports = within(self.client.timeout, answered).await;
        let ports = ports.and_then(|it| it.ok_or_else(|| "server failure".to_owned()));
        let result = ports.as_ref().map_or_else(Clone::clone, |it| format!("{it:?}"));
        self.note("dns", begin, &name, &result);
        ports
    }

    /// Returns what is wrong with the answer to a request that was sent at `begin`.
    fn judge(&self, begin: Duration, content: &Result<Content, String>) -> Vec<(Kind, String)> {
        match content {
            Err(error) => vec![(Kind::Failed, error.clone())],
            Ok(Content::Instances(ports)) => self.judge_instances(ports),
            Ok(Content::Value(key, number)) => {
                Vec::from_iter(self.judge_value(key, *number, begin))
            }
        }
    }

    fn judge_instances(&self, ports: &[u16]) -> Vec<(Kind, String)> {
        if ports.is_empty() {
            return vec![(Kind::Failed, "no instance".to_owned())];
        }
        let mut usual = self.usual.borrow_mut();
        if self.all.origin.get().is_none() {
            usual.get_or_insert_with(|| ports.to_vec()).retain(|it| ports.contains(it));
        }
        let conditions = self.all.conditions.borrow();
        let serves = |port: &u16| {
            let (service, machine) = instance(*port);
            conditions.serves(self.machine, service, machine)
        };
        let machine = |port: &u16| instance(*port).1;
        let dead: Machines = ports.iter().filter(|it| !serves(it)).map(machine).collect();
        let unlisted = usual.iter().flatten().filter(|it| !ports.contains(it));
        let missing: Machines = unlisted.filter(|it| serves(it)).map(machine).collect();
        let (topology, mut seen) = (&self.all.scenario.topology, Vec::new());
        if !dead.is_empty() {
            seen.push((Kind::Dead, format!("{} of {}", dead.len(), ports.len())));
        }
        if !missing.is_empty() {
            seen.push((Kind::Stale, format!("without {}", topology.list(&missing))));
        }
        seen
    }
}

/// How many requests of one program may wait at once.
const REQUESTS_MAX: usize = 100;

/// A watch asks at most this often.
const WATCH_INTERVAL_MIN: Duration = Duration::from_millis(50);
