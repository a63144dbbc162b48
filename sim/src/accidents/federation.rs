//! The network of the accidents as a [world](World) with three datacenters.

use std::collections::{BTreeMap, BTreeSet};

use tokio::sync::oneshot;
use tribune_api::http::{OwnedRequest, Response};
use tribune_api::plan::Context;
use tribune_base::rng::Rng;
use tribune_base::time::Duration;
use tribune_core::request;
use tribune_raft as raft;
use tribune_state::Snapshot;

use super::machine::{Machine, Requester};
use super::network::Network;
use crate::federation::{DATACENTERS, Plan, World};
use crate::time::SimTime;
use crate::turmoil::client::Answer;

/// The number of each machine is that of its server in the plan.
pub(crate) struct Datacenters {
    network: Network,
    /// The requests without an answer, each with its server.
    pending: BTreeMap<u64, (usize, oneshot::Sender<Answer>)>,
    last_request: u64,
}

impl Datacenters {
    pub(crate) fn start(plan: &Plan, keep: bool) -> Self {
        let (mut rng, mut raft) = (Rng::stream(plan.seed, "raft"), raft::Config::lan(1));
        if rng.chance(1, 2) {
            (raft.snapshot_entries_min, raft.trailing_entries_max) =
                (16 + rng.below(48), rng.below(8));
        }
        let mut network = Network::new(plan.seed, raft, keep);
        network.wan_latency = plan.latency;
        for n in plan.all_servers() {
            let datacenter = plan.datacenter_of(n);
            let context = Context::new(DATACENTERS[datacenter], "");
            network.machines.push(Machine {
                context: Context { acl: plan.access(n), ..context },
                told: Some(plan.servers_of(datacenter).collect()),
                told_wan: plan.remote_servers(n),
                ..Machine::new(plan.name(n), n as u64 + 1, Some(plan.servers as u64))
            });
        }
        for n in plan.all_servers() {
            network.start(n);
        }
        Self { network, pending: BTreeMap::new(), last_request: 0 }
    }
}

impl World for Datacenters {
    fn now(&self) -> SimTime {
        self.network.now
    }

    fn step(&mut self) {
        let closed: Vec<_> = self.pending.extract_if(.., |_, it| it.1.is_closed()).collect();
        for (number, (server, _)) in closed {
            let has_gone = |it: &Requester| matches!(it, Requester::Numbered(it) if *it == number);
            self.network.step_with(server, |shell| shell.cancel(has_gone));
        }
        self.network.run_until(self.network.now + STEP);
        for (number, response) in self.network.responses.drain(..) {
            if let Some((_, reply)) = self.pending.remove(&number) {
                _ = reply.send(answer(response));
            }
        }
    }

    fn send(&mut self, server: usize, request: OwnedRequest, reply: oneshot::Sender<Answer>) {
        // These shells do not ask other agents for their reports.
        if request.path == "/v1/operator/diagnose" {
            let findings = format!("{:?}", self.network.diagnose(server));
            _ = reply.send(answer(Response::text(200, findings)));
            return;
        }
        self.last_request += 1;
        self.pending.insert(self.last_request, (server, reply));
        let client = Requester::Numbered(self.last_request);
        self.network.step_with(server, |it| it.serve(client, request, request::Requester::Client));
    }

    fn set_faults(&mut self, stopped: &BTreeSet<usize>, cut: &BTreeSet<(usize, usize)>) {
        self.network.cut.clone_from(cut);
        self.pending.retain(|_, it| !stopped.contains(&it.0));
        for n in 0..self.network.machines.len() {
            if stopped.contains(&n) { self.network.crash(n) } else { self.network.start(n) }
        }
    }

    fn state(&self, server: usize) -> Option<Snapshot> {
        Some(self.network.machines[server].agent()?.store().view().clone())
    }

    fn note(&mut self, text: &dyn Fn() -> String) {
        if let Some(lines) = &mut self.network.lines {
            lines.push(format!("{} {}", self.network.now, text()));
        }
    }

    fn take_lines(&mut self) -> Vec<String> {
        self.network.lines.take().unwrap_or_default()
    }
}

fn answer(response: Response) -> Answer {
    assert_eq!(response.next, None, "each answer of a run has one piece");
    Answer { status: response.status, index: None, body: response.body }
}

const STEP: Duration = Duration::from_millis(10);
