//! The [accidents](Accident) of a plan, and the invariants ID-1 to ID-6. `oracle/detection.rs` has ID-3.
//!
//! A copy whose original does not answer cannot be told from a move. So a copy starts only while its original can
//! answer, and is switched off at the next fault.

use std::net::SocketAddr;
use std::sync::Arc;

use tribune_base::id::{Index, LogId, NodeId, Term, Uuid};
use tribune_base::time::Duration;
use tribune_core::{Agent, Config, Output, PoolKind, Restored};
use tribune_gossip::{Change, Status};
use tribune_raft::{Configuration, Entry, Payload};
use tribune_shell::Disk;

use super::fault::Ending;
use super::host::config::pool_address;
use super::{Event, Host, Operation, World};
use crate::plan::{Accident, Target};
use crate::time::SimTime;

/// The accidents in progress.
#[derive(Debug, Default)]
pub(super) struct Accidents {
    /// The outsider that is a copy.
    copy: Option<usize>,
    /// The outsiders that are servers of a second cluster.
    strangers: Vec<usize>,
    /// [`Accident::Rebuild::leaves_one`], if the plan has that accident.
    rebuild: Option<bool>,
}

impl World {
    pub(super) fn begin_accident(&mut self, item: usize, accident: Accident) {
        match accident {
            Accident::Copy { target, is_renamed, is_hidden } => {
                self.copy(item, self.target_host(target), is_renamed, is_hidden);
            }
            Accident::ReuseAddress { target, down } => {
                self.reuse_address(item, self.target_host(target), down);
            }
            Accident::Mute { target, length } => {
                let server = self.target_host(target);
                self.oracles.primary.detection.muted = Some((server, self.now));
                self.after(length, Event::End { item, what: Ending::Unmute });
                self.count(Operation::Mute);
            }
            Accident::PowerOff(days) => {
                (0..self.hosts.len())
                    .for_each(|it| self.crash_among_others(item, it, Duration::from_secs(1)));
                self.age(Duration::from_hours(24 * days));
                self.count(Operation::PowerOff);
            }
            Accident::Rebuild { leaves_one } => self.accidents.rebuild = Some(leaves_one),
            Accident::Lasting { .. } => {}
        }
    }

    /// A machine like the host `n`, at its address, with an id of its own.
    fn new_machine(&self, n: usize) -> Host {
        let mut host = Host::new(n, &self.plan);
        host.id = NodeId(Uuid((1 << 64) + self.outsiders.len() as u128));
        (host.place, host.subnet) = (self.hosts[n].place, self.hosts[n].subnet);
        host
    }

    fn server_addresses(&self, pool: PoolKind) -> (PoolKind, Vec<SocketAddr>) {
        let servers = self
            .hosts
            .iter()
            .filter(|it| it.is_server && (it.datacenter == 0) == (pool == PoolKind::Lan));
        (pool, servers.map(|it| pool_address(pool, it.place, it.subnet)).collect())
    }

    fn copy(&mut self, item: usize, n: usize, is_renamed: bool, is_hidden: bool) {
        let (original, restored) = (&self.hosts[n], self.disks[n].restored(self.now));
        let is_current =
            |it: &Configuration| it.address(original.id.into()) == Some(&original.rpc_address());
        let own = format!("{}\n", pool_address(PoolKind::Lan, original.place, original.subnet));
        let knows_address = match original.is_server {
            true => self.disks[n].configurations().map(is_current).min() == Some(true),
            false => restored.files.iter().any(|it| it.bytes == own),
        };
        let answers =
            original.is_running() && !original.is_stopping() && original.is_settled(self.now);
        let is_at_home = original.agent().is_some_and(|it| it.is_acting() && it.origin().is_some());
        let is_found = if is_hidden { self.is_known_to_all(n) } else { knows_address };
        if self.accidents.copy.is_some() || !(answers && is_at_home && is_found) {
            return;
        }
        let mut host = self.new_machine(n);
        (host.id, host.subnet) = (original.id, OUTSIDE + self.outsiders.len() as u8 % OUTSIDE);
        // A client agent does not start with the certificate of another name.
        if is_renamed && (host.is_server || !self.plan.setup.has_certificates()) {
            host.name += "-copy";
        }
        let (config, told) =
            (self.outsider_config(&mut host, n), vec![self.server_addresses(PoolKind::Lan)]);
        let copy = self.start_outsider(host, (config, restored), told, is_hidden.then_some(n));
        self.accidents.copy = Some(copy);
        self.after(COPY_MAX, Event::End { item, what: Ending::Copy { copy } });
    }

    /// Whether all agents of the primary datacenter know the host `n` and reach it, another server among them.
    fn is_known_to_all(&self, n: usize) -> bool {
        let (knobs, host) = (&self.plan.knobs, &self.hosts[n]);
        let knows = |other: usize| {
            let members = self.hosts[other].agent().into_iter().flat_map(Agent::members);
            let mut alive = members.filter(|it| it.status == Status::Alive);
            alive.any(|it| (it.id, it.addr.ip()) == (host.id, host.ip()))
                && self.hosts[other].is_running()
                && !self.hosts[other].is_stopping()
                && self.net.is_clear(self.now, n, other)
                && self.gossips(n, other)
        };
        (knobs.loss, knobs.tail, knobs.in_flight_max) == (0, 0, u32::MAX)
            && (1 < self.plan.servers || !host.is_server)
            && (0..self.plan.servers + self.plan.agents).all(knows)
    }

    /// Switches the copy off, because its original may no longer answer.
    pub(super) fn end_copy(&mut self) {
        if let Some(copy) = self.accidents.copy.take() {
            self.stop_outsider(copy);
        }
    }

    /// The time of a copy is over.
    pub(super) fn check_copy_has_stopped(&mut self, copy: usize) {
        let has_stopped = self.accidents.copy != Some(copy);
        self.access.checks.require(has_stopped, ("ID-1", "copies"), || "one still runs".to_owned());
    }

    pub(super) fn on_outsider_refused(&mut self, n: usize) {
        let is_copy = self.accidents.copy == Some(n);
        self.access
            .checks
            .require(is_copy, ("ID-1", "agents that stop"), || "one is no copy".to_owned());
        self.count(if self.machine(n).is_server {
            Operation::RefuseServer
        } else {
            Operation::RefuseClient
        });
        self.end_copy();
    }

    fn reuse_address(&mut self, item: usize, n: usize, down: Duration) {
        // Another cluster at the only address in `retry_join` is a rebuilt one.
        if self.hosts[n].agent().is_none() || self.hosts[n].is_server && self.plan.servers == 1 {
            return;
        }
        self.crash_target(item, Target::Host(n), down);
        let mut host = self.new_machine(n);
        host.is_server = true;
        // Every other one has no log yet, and waits for the rest of its cluster.
        let is_new = item.is_multiple_of(2);
        if is_new {
            host.name += "-other";
        }
        let config =
            Config { bootstrap_expect: 3, wan: None, ..self.outsider_config(&mut host, 0) };
        let voters = Configuration::of_voters([(host.id.into(), host.rpc_address())]);
        let first = Entry {
            id: LogId::new(Term(1), Index(1)),
            payload: Payload::Configuration(Box::new(voters)),
        };
        let restored =
            if is_new { Restored::default() } else { Disk::beginning(first).restored(self.now) };
        let told =
            vec![(PoolKind::Lan, vec![pool_address(PoolKind::Lan, host.place, OUTSIDE - 1)])];
        let stranger = self.start_outsider(host, (config, restored), told, None);
        self.accidents.strangers.push(stranger);
        self.count(Operation::ReuseAddress);
    }

    /// Ends the accidents together with the other faults.
    pub(super) fn heal_accidents(&mut self) {
        self.oracles.primary.detection.muted = None;
        self.end_copy();
        std::mem::take(&mut self.accidents.strangers)
            .into_iter()
            .for_each(|it| self.stop_outsider(it));
    }

    /// Checks that the host `n` does not stop for an outsider, and accepts none.
    pub(super) fn check_identity(&mut self, n: usize, output: &Output) {
        // An original that leaves gives its id up.
        let host = &self.hosts[n];
        if self.accidents.copy.is_some_and(|it| self.machine(it).id == host.id)
            && host
                .agent()
                .into_iter()
                .flat_map(Agent::members)
                .any(|it| *it.name == *host.name && it.status != Status::Alive)
        {
            self.end_copy();
        }
        let (name, agent) = (&self.hosts[n].name, self.hosts[n].agent());
        if let Output::Stop { refusal: Some(text), .. } = output {
            self.access
                .checks
                .require(false, ("ID-1", "agents that stop"), || format!("{name}: {text}"));
        }
        if let Output::Event(tribune_core::Event::Found(finding)) = output {
            let is_true = finding.kind != "server_diverged";
            self.access.checks.require(is_true, ("ID-7", "findings"), || finding.problem.clone());
        }
        let Output::Event(tribune_core::Event::Member {
            change: Change::Join | Change::Update,
            ..
        }) = output
        else {
            return;
        };
        let copies = self.accidents.copy.iter().map(|it| (*it, ("ID-1", "pools beside a copy")));
        let strangers = self
            .accidents
            .strangers
            .iter()
            .map(|it| (*it, ("ID-2", "pools beside a second cluster")));
        for (outsider, check) in copies.chain(strangers) {
            let other = &self.outsiders[outsider - self.hosts.len()].host;
            let found = agent
                .into_iter()
                .flat_map(Agent::members)
                .find(|it| (it.id, it.addr.ip()) == (other.id, other.ip()));
            self.access.checks.require(found.is_none(), check, || format!("{name} has {found:?}"));
        }
    }

    /// Runs [`Accident::Rebuild`], if the plan has it.
    pub(super) fn rebuild(&mut self) {
        let Some(leaves_one) = self.accidents.rebuild.filter(|_| !self.access.awaits_first_list())
        else {
            return;
        };
        let clients: Vec<_> = (self.plan.servers..self.plan.servers + self.plan.agents)
            .filter(|it| self.knows_servers(*it))
            .collect();
        let (copies, former) =
            (self.access.replicated_rows(), clients.first().and_then(|it| self.origin_of(*it)));
        let servers: Vec<_> = (0..self.plan.servers)
            .map(|it| self.replace_server(it, leaves_one && it == 0))
            .collect();
        self.access.is_rebuilt = true;
        self.run_until(self.now + REBUILD_MAX);
        let rebuilt = servers.iter().find_map(|it| self.origin_of(*it));
        let origins: Vec<_> = clients.iter().map(|it| self.origin_of(*it)).collect();
        let text = || {
            format!(
                "the servers have {rebuilt:?}, and the client agents of {former:?} have {origins:?}"
            )
        };
        if leaves_one && !clients.is_empty() {
            self.access.checks.require(
                rebuilt.is_none(),
                ("ID-4", "empty servers beside a stopped one"),
                text,
            );
            self.count(Operation::StartBeside);
        } else if rebuilt.is_some() {
            let has_followed = origins.iter().all(|it| *it == rebuilt);
            self.access.checks.require(has_followed, ("ID-5", "rebuilt clusters"), text);
            self.count(Operation::Rebuild);
        }
        let left = self.access.replicated_rows();
        if copies != 0 {
            let check = ("ID-6", "replicas of a rebuilt source");
            self.access
                .checks
                .require(copies <= left, check, || format!("{left} of {copies} rows are left"));
        }
    }

    fn origin_of(&self, n: usize) -> Option<tribune_base::id::ClusterId> {
        self.machine(n).agent()?.origin()
    }

    /// Whether a client agent has a name of its own, and knows each server as it is now.
    fn knows_servers(&self, n: usize) -> bool {
        let knows = |server: &Host| {
            let mut members = self.hosts[n].agent().into_iter().flat_map(Agent::members);
            members.any(|it| {
                (it.id, it.addr.ip(), it.status) == (server.id, server.ip(), Status::Alive)
                    && it.tags.origin().is_some()
            })
        };
        !self.plan.duplicate_name && self.servers().iter().all(knows)
    }

    /// Stops a server for good, and starts an empty one. Returns the number of that.
    fn replace_server(&mut self, n: usize, is_elsewhere: bool) -> usize {
        if self.hosts[n].agent().is_some() {
            self.crash(n);
        }
        let mut host = self.new_machine(n);
        if is_elsewhere {
            (host.name, host.subnet) = ("new".to_owned(), OUTSIDE);
        }
        let mut config = Config {
            bootstrap_expect: self.plan.servers as u64,
            ..self.outsider_config(&mut host, n)
        };
        config.raft = tribune_raft::Config::lan(1);
        let token = self.access.management_token().map(|it| it.0.as_str().into());
        Arc::make_mut(&mut config.context).acl.initial_management = token;
        let told = [PoolKind::Lan, PoolKind::Wan].map(|it| self.server_addresses(it));
        self.start_outsider(host, (config, Restored::default()), told.into(), None)
    }

    pub(super) fn run_until(&mut self, end: SimTime) {
        while self.violation().is_none() && self.now < end && self.advance() {}
    }
}

/// The first subnet that no host has.
const OUTSIDE: u8 = 128;

/// How long a copy may run.
const COPY_MAX: Duration = Duration::from_secs(8);

/// The time for a bootstrap, and for client agents and replicators to notice it. It is less than a bootstrap waits.
const REBUILD_MAX: Duration = Duration::from_secs(25);
