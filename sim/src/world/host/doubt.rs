//! KV-4: a write ends as unknown only in the cases that the book lists.

use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_base::time::{Duration, Instant};
use tribune_core::Agent;
use tribune_core::rpc::Request;
use tribune_gossip::{Member, Status};
use tribune_state::Format;

use super::World;
use crate::oracle::leaves_doubt;
use crate::time::SimTime;

/// When a write has arrived, by the clock of its agent and by that of the world.
#[derive(Clone, Copy, Debug)]
pub(super) struct Start {
    began: Instant,
    since: SimTime,
}

impl World {
    /// Whether an agent asks for receipts. In some plans, every other one acts like those of earlier releases.
    pub(super) const fn tracks_writes(&self, n: usize) -> bool {
        self.plan.seed % 8 != 7 || n.is_multiple_of(2)
    }

    /// `None`: the request gets no receipt.
    pub(super) fn start_of_write(&self, n: usize, request: &Request) -> Option<Start> {
        let is_logged = matches!(request, Request::Http(it) if it.changes()
            && !["/v1/agent/", "/v1/operator/raft/"].iter().any(|path| it.path.starts_with(path)));
        let datacenters = [&self.oracles.primary, &self.oracles.secondary];
        let have_receipts = datacenters[..=usize::from(self.plan.setup.secondary != 0)]
            .iter()
            .all(|it| Format::SECOND <= it.truth.last().state.format());
        // A leader that was replaced in format 1 still proposes in that format.
        let mut servers = self.hosts.iter().filter(|it| it.is_server).filter_map(|it| it.agent());
        let have_receipts = have_receipts
            && servers
                .all(|it| !it.raft().is_leader() || Format::SECOND <= it.store().view().format());
        let start = Start { began: self.hosts[n].shell.now, since: self.now };
        (is_logged && have_receipts && self.tracks_writes(n)).then_some(start)
    }

    pub(super) fn check_doubt(
        &mut self,
        n: usize,
        Start { began, since }: Start,
        request: &impl std::fmt::Debug,
        result: &Result<Response, Error>,
    ) {
        if !leaves_doubt(&result.clone().unwrap_or_else(Response::from)) {
            return;
        }
        let now = self.hosts[n].shell.now;
        let has_jumped = Some(since) <= self.hosts[n].jumped;
        let has_had_quorum = self.healed.contains(&n)
            && self.servers().iter().any(|it| it.agent().is_some())
            && !self.has_lost_name(n)
            && self.oracles.primary.liveness.served.is_some_and(|it| it + REACH_MAX < self.now);
        let holds = began + WRITE_MAX <= now && !has_had_quorum || has_jumped;
        self.oracles.of(n).report.require(holds, "KV-4", || {
            format!(
                "host {}: {request:?} ended after {:?} with {result:?}",
                n + 1,
                now.since(began)
            )
        });
    }

    /// Whether all healed servers know a live namesake of this client agent, and therefore refuse its joins.
    fn has_lost_name(&self, n: usize) -> bool {
        let host = &self.hosts[n];
        let servers = self.healed.iter().filter_map(|it| self.servers().get(*it)?.agent());
        let is_namesake =
            |it: &Member| *it.name == *host.name && it.id != host.id && it.status == Status::Alive;
        self.plan.duplicate_name
            && !host.is_server
            && servers.map(Agent::members).all(|mut it| it.any(is_namesake))
    }

    pub(super) fn count_inquiry(&mut self, result: &Result<Response, Error>) {
        match result {
            Ok(_) => self.access.checks.count(("KV-4", "inquiries that find their write")),
            Err(Error::NotExecuted) => {
                self.access.checks.count(("KV-4", "inquiries that come first"));
            }
            Err(_) => {}
        }
    }
}

/// How long a write waits for a quorum.
const WRITE_MAX: Duration = Duration::from_secs(30);

/// How long an agent may take to find a server that has a quorum.
const REACH_MAX: Duration = Duration::from_secs(15);
