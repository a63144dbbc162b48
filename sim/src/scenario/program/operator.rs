//! Executes the actions of a scenario, one after the other, and watches the lag of datacenters.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use tokio::task::JoinSet;
use tokio::time::sleep;
use tribune_api::federation::{Promotion, Report, Status, Step};
use tribune_api::http::Method;
use tribune_base::id::Uuid;
use tribune_base::time::Duration;
use tribune_io::net::Net;
use tribune_state::Snapshot;

use super::{Program, Programs, successful, within};
use crate::accidents::request_to;
use crate::scenario::fault::Effect;
use crate::scenario::operation::Operation;
use crate::scenario::report::{ActionResult, Kind};
use crate::turmoil::federation::upload;
use crate::turmoil::host::AgentAccess;

/// What the operator has done so far. Times are those of the cluster's clock.
#[derive(Debug, Default)]
pub(super) struct Operator {
    pub(super) results: Vec<ActionResult>,
    /// For each restore that was sent: from its backup to its end. `Duration::MAX`: it may still take effect.
    pub(super) restores: Vec<Range<Duration>>,
    /// By datacenter, each with its time.
    backups: BTreeMap<usize, (Snapshot, Duration)>,
    /// By machine. An archive needs a thread, which no seed controls, so backups bypass HTTP.
    pub(super) agents: Vec<AgentAccess>,
}

/// For each confirmation of a datacenter's copy: from then until it was last seen to be the newest one.
pub(super) type Lags = BTreeMap<u64, Range<Duration>>;

impl<N: Net> Programs<N> {
    pub(super) async fn operate(self: Rc<Self>) {
        loop {
            let done = self.operator.borrow().results.len();
            let due = self.conditions.borrow().actions.get(done).copied();
            let Some((fault, machine)) = due else {
                sleep(POLL_INTERVAL).await;
                continue;
            };
            let fault = &self.scenario.faults[fault];
            let Effect::Action(operation) = &fault.effect else { unreachable!("it is an action") };
            let (text, begin) = (fault.subject.clone(), self.now());
            let error = Some("the run has ended".to_owned());
            let unfinished = ActionResult { text, begin, end: Duration::MAX, error };
            self.operator.borrow_mut().results.push(unfinished);
            let error = self.execute(operation, machine).await.err();
            let result = &mut self.operator.borrow_mut().results[done];
            (result.end, result.error) = (self.now(), error);
        }
    }

    async fn execute(self: &Rc<Self>, operation: &Operation, machine: usize) -> Result<(), String> {
        let names = &self.scenario.topology.datacenters;
        match operation {
            Operation::Promote { target, may_force } => {
                self.promote(machine, Promotion::new(&names[*target], *may_force)).await
            }
            Operation::Share(folder) => {
                self.put_in_primary(machine, &format!("folder/{folder}")).await
            }
            Operation::Drain(it) => {
                self.put_in_primary(machine, &format!("drain/{}", names[*it])).await
            }
            Operation::Retire(it) => {
                self.put_in_primary(machine, &format!("retire/{}", names[*it])).await
            }
            Operation::Backup(datacenter) => {
                let state = self.agent(machine)?.view().snapshot.to_backup();
                self.operator.borrow_mut().backups.insert(*datacenter, (state, self.now()));
                Ok(())
            }
            Operation::Restore(datacenter) => self.restore(machine, *datacenter).await,
        }
    }

    /// Takes the steps of `tribune datacenter promote`.
    async fn promote(
        self: &Rc<Self>,
        machine: usize,
        mut promotion: Promotion,
    ) -> Result<(), String> {
        let (deadline, mut reports) = (self.now() + PROMOTION_MAX, Vec::new());
        loop {
            reports = self.reports(machine, &reports).await;
            let step = promotion.next(&reports);
            let problem = match (step.request(), step) {
                (Some((path, query)), _) => {
                    self.put_once(machine, &format!("{path}?{query}")).await.err()
                }
                (None, Step::Done(_)) => return Ok(()),
                (None, Step::Wait(reason)) => Some(reason),
                (None, Step::NeedsForce { reason, .. } | Step::Refuse(reason)) => {
                    return Err(reason);
                }
                (None, Step::Begin(_) | Step::HandOver { .. } | Step::TakeOver { .. }) => {
                    unreachable!("these steps are requests")
                }
            };
            if let Some(problem) = problem.filter(|_| deadline <= self.now()) {
                return Err(problem);
            }
            sleep(PAUSE).await;
        }
    }

    /// Asks all datacenters at once, through the agent of a machine. One that was silent the last time gets less time.
    async fn reports(self: &Rc<Self>, machine: usize, last: &[Report]) -> Vec<Report> {
        let mut requests = JoinSet::new();
        for (number, name) in self.scenario.topology.datacenters.iter().enumerate() {
            let (this, datacenter) = (Rc::clone(self), name.clone());
            let was_silent = last.iter().any(|it| it.datacenter == *name && it.status.is_err());
            let wait_max = if was_silent { RETRY_MAX } else { ANSWER_MAX };
            requests.spawn_local(async move {
                Report { datacenter, status: this.status(machine, number, wait_max).await }
            });
        }
        let mut reports = requests.join_all().await;
        reports.sort_by(|a, b| a.datacenter.cmp(&b.datacenter));
        reports
    }

    pub(super) async fn status(
        &self,
        machine: usize,
        datacenter: usize,
        wait_max: Duration,
    ) -> Result<Status, String> {
        let name = &self.scenario.topology.datacenters[datacenter];
        let path = format!("/v1/federation/status?dc={name}");
        let response = within(wait_max, self.call(machine, &self.cluster.token, &path, None)).await;
        serde_json::from_slice(&successful(response?)?.0.body).map_err(|it| it.to_string())
    }

    async fn put_in_primary(&self, machine: usize, path: &str) -> Result<(), String> {
        let own = self.scenario.topology.machines[machine].datacenter;
        let primary = self.status(machine, own, ANSWER_MAX).await?.primary;
        self.put_once(machine, &format!("/v1/federation/{path}?dc={primary}")).await
    }

    async fn put_once(&self, machine: usize, path: &str) -> Result<(), String> {
        let request = self.call(machine, &self.cluster.token, path, Some(String::new()));
        successful(within(ANSWER_MAX, request).await?).map(drop)
    }

    async fn restore(&self, machine: usize, datacenter: usize) -> Result<(), String> {
        let saved = self.operator.borrow().backups.get(&datacenter).cloned();
        let (backup, saved_at) = saved.ok_or("there is no backup")?;
        let (agent, number) = (self.agent(machine)?, self.operator.borrow().restores.len());
        let send = async |step: &str, body| {
            let target = format!("/v1/snapshot?upload={}&step={step}", Uuid(number as u128 + 1));
            let answer = upload(&agent, &request_to(Method::Put, &target, body)).await;
            successful((answer.map_err(|it| it.to_string())?, Default::default()))
        };
        self.operator.borrow_mut().restores.push(saved_at..Duration::MAX);
        for (step, chunk) in backup.to_chunks().into_iter().enumerate() {
            send(&step.to_string(), chunk).await?;
        }
        send("commit&force", Default::default()).await?;
        self.operator.borrow_mut().restores[number].end = self.now();
        Ok(())
    }

    fn agent(&self, machine: usize) -> Result<tribune_io::handle::AgentHandle, &'static str> {
        let agents = &self.operator.borrow().agents;
        let agent = agents.get(machine).ok_or("only simulated agents take this action")?;
        agent.handle().ok_or("the agent is down")
    }
}

impl<N: Net> Program<N> {
    /// Asks for the status of a datacenter again and again.
    pub(super) async fn watch_lag(&self, datacenter: usize) {
        loop {
            let begin = self.all.now();
            let status = self.all.status(self.machine, datacenter, self.client.timeout).await;
            if let Ok(Status { confirmed: Some(confirmed), lag_millis: Some(lag), .. }) = status {
                let (now, mut lags) = (self.all.now(), self.all.lags.borrow_mut());
                let since = now.saturating_sub(Duration::from_millis(lag));
                let own = lags.entry((self.number, self.machine)).or_default();
                own.entry(confirmed).or_insert(since..now).end = now;
            }
            self.record(begin, Vec::from_iter(status.err().map(|it| (Kind::Failed, it))));
            sleep(self.interval().saturating_sub(self.all.now() - begin)).await;
        }
    }
}

/// These are the times of `tribune datacenter promote`.
const PROMOTION_MAX: Duration = Duration::from_secs(60);
const ANSWER_MAX: Duration = Duration::from_secs(12);
const RETRY_MAX: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(100);

const POLL_INTERVAL: Duration = Duration::from_millis(50);
