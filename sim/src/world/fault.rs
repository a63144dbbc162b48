//! The faults of a plan. At its end, all remaining faults are healed, and the cluster must recover in
//! time.

use tribune_base::time::Duration;
use tribune_core::Input;
use tribune_raft as raft;

use super::node::server_id;
use super::{Event, World};
use crate::oracle::{Answered, Outcome, detection, entropy};
use crate::plan::{Change, Direction, FOREVER, Fault, Target};
use crate::trace::Place;
use crate::workload::{Action, KEYS, Key, Mode, Op};

/// How a fault ends, with the affected links or agent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ending {
    /// The links work again.
    Rejoin { links: u128 },
    /// An agent that crashed in this life starts.
    Start { server: usize, life: u32 },
    /// An agent that was paused in this life resumes.
    Resume { server: usize, life: u32 },
    /// A disk has free space again.
    Space { server: usize },
}

impl World {
    /// Begins a fault of the plan.
    pub(super) fn begin_fault(&mut self, item: usize) {
        if !self.core.is_empty() {
            return;
        }
        let what = self.plan.items[item].what;
        self.note(Place::World, "fault", item as u64, || format!("#{item} {what:?}"));
        match what {
            Fault::Split { side, length } => {
                self.cut(item, length, |from, to| side >> from & 1 != side >> to & 1);
            }
            Fault::Isolate { target, direction, length } => {
                let one = self.target_place(target);
                self.cut(item, length, |from, to| match direction {
                    Direction::Both => from == one || to == one,
                    Direction::From => from == one,
                    Direction::To => to == one,
                });
            }
            Fault::Bridge { middle, length } => {
                let (half, count) = (self.servers.len() / 2, self.servers.len());
                let side = |it: usize| if it < count { it < half } else { it.is_multiple_of(2) };
                self.cut(item, length, |from, to| {
                    from != middle && to != middle && side(from) != side(to)
                });
            }
            Fault::Clog { from, to, length } => self.net.clog(from, to, self.now + length),
            Fault::Crash { target, down } => self.crash_target(item, target, down),
            Fault::Pause { target, length } => self.pause(item, target, length),
            Fault::Rate { server, rate } => self.set_rate(server, rate),
            Fault::Stall { target, length } => {
                let server = self.target_place(target);
                self.disks[server].stalled_until = self.now + length;
            }
            Fault::Full { target, length } => self.fill(item, target, length),
            Fault::Transfer { to } => self.transfer(to),
            Fault::Change { change, server } => self.change(change, server),
        }
    }

    /// Ends a fault.
    pub(super) fn end_fault(&mut self, item: usize, what: Ending) {
        if !self.core.is_empty() {
            return;
        }
        self.note(Place::World, "end", item as u64, || format!("#{item}"));
        match what {
            Ending::Rejoin { links } => self.set_links(links, false),
            Ending::Start { server, life } if self.agent_at(server).is_some() => {
                self.restart_agent(server, life);
            }
            Ending::Resume { server, life } if self.agent_at(server).is_some() => {
                if self.agent_at(server).is_some_and(|it| it.life == life) {
                    self.resume_agent(server);
                }
            }
            Ending::Start { server, life } => {
                if self.servers[server].life == life && self.servers[server].node.is_none() {
                    self.start(server);
                }
            }
            Ending::Resume { server, life } => {
                if self.servers[server].life == life {
                    self.resume(server);
                }
            }
            Ending::Space { server } => self.free_space(server),
        }
    }

    fn target_place(&self, target: Target) -> usize {
        match target {
            Target::Server(server) => server,
            Target::Leader(server) => self.leader().unwrap_or(server),
        }
    }

    /// Returns the leader with the newest term among the running servers.
    pub(super) fn leader(&self) -> Option<usize> {
        let leaders = self.servers.iter().enumerate().filter_map(|(n, it)| {
            // If only a quorum was healed, the other servers stay cut off.
            let reachable = self.core.is_empty() || self.core.contains(&n);
            let node = it.node.as_ref().filter(|_| !it.paused && reachable)?;
            node.raft().is_leader().then(|| (node.raft().term(), n))
        });
        leaders.max().map(|(_, n)| n)
    }

    /// Cuts the links for which `cut` returns true, for `length`.
    fn cut(&mut self, item: usize, length: Duration, cut: impl Fn(usize, usize) -> bool) {
        let count = self.slot_count();
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let pairs = pairs.filter(|(from, to)| from != to && cut(*from, *to));
        let links = pairs.fold(0, |links, (from, to)| links | 1 << (from * count + to));
        self.set_links(links, true);
        self.after(length, Event::End { item, what: Ending::Rejoin { links } });
    }

    /// Cuts or restores links. Bit `from * count + to` of `links` stands for a link between two of `count`
    /// agents.
    fn set_links(&mut self, links: u128, cut: bool) {
        let count = self.slot_count();
        for link in (0..count * count).filter(|it| links >> it & 1 == 1) {
            self.net.cut(link / count, link % count, cut);
        }
    }

    fn crash_target(&mut self, item: usize, target: Target, down: Duration) {
        let server = self.target_place(target);
        let (runs, life) = match self.agent_at(server) {
            Some(agent) => (agent.core.is_some(), agent.life),
            None => (self.servers[server].node.is_some(), self.servers[server].life),
        };
        if !runs {
            return;
        }
        if self.agent_at(server).is_some() {
            self.crash_agent(server);
        } else {
            self.crash(server);
        }
        if down != FOREVER {
            self.after(down, Event::End { item, what: Ending::Start { server, life } });
        }
    }

    fn pause(&mut self, item: usize, target: Target, length: Duration) {
        let server = self.target_place(target);
        let servers = self.servers.len();
        if let Some(agent) = self.agents.get_mut(server.wrapping_sub(servers)) {
            if agent.is_well() {
                agent.paused = true;
                let ending = Ending::Resume { server, life: agent.life };
                self.after(length, Event::End { item, what: ending });
            }
            return;
        }
        if !self.servers[server].is_well() {
            return;
        }
        self.servers[server].paused = true;
        self.oracle.on_pause(server);
        let life = self.servers[server].life;
        self.after(length, Event::End { item, what: Ending::Resume { server, life } });
    }

    /// Resumes a server: first its timeouts, and then the events that have arrived meanwhile.
    fn resume(&mut self, server: usize) {
        if !std::mem::take(&mut self.servers[server].paused) {
            return;
        }
        self.oracle.on_pause(server);
        self.reset_timer(server);
        for event in std::mem::take(&mut self.servers[server].held) {
            self.heap.push(self.now, event);
        }
    }

    fn set_rate(&mut self, server: usize, rate: u64) {
        let it = &mut self.servers[server];
        it.rate = rate;
        it.clock.set_rate(self.now, rate);
        // The timer was set for the old rate, so the server may miss its next deadline.
        self.oracle.on_pause(server);
        if self.servers[server].is_well() {
            self.reset_timer(server);
        }
    }

    fn fill(&mut self, item: usize, target: Target, length: Duration) {
        let server = self.target_place(target);
        self.disks[server].full = true;
        let advice = "the simulated disk is full".to_owned();
        self.step(server, |world, node, local| {
            let before = node.raft().transferring_to();
            node.handle(local, Input::NoSpace(advice));
            if before.is_none() {
                world.oracle.on_transfer(server);
            }
        });
        self.after(length, Event::End { item, what: Ending::Space { server } });
    }

    fn free_space(&mut self, server: usize) {
        if std::mem::take(&mut self.disks[server].full) {
            self.step(server, |_, node, local| node.handle(local, Input::Space));
            self.flush(server);
        }
    }

    fn transfer(&mut self, to: Option<usize>) {
        let Some(leader) = self.leader() else { return };
        let to = to.map(server_id);
        self.step(leader, |world, node, local| {
            // A refused transfer changes nothing. One that is already in progress must still end in time.
            if node.transfer(local, to).is_ok() {
                world.oracle.on_transfer(leader);
            }
        });
    }

    fn change(&mut self, change: Change, server: usize) {
        let Some(leader) = self.leader() else { return };
        let id = server_id(server);
        let address = format!("10.0.0.{}:8300", server + 1);
        let change = match change {
            Change::AddVoter => raft::Change::AddVoter { id, address },
            Change::Promote => raft::Change::Promote(id),
            Change::Demote => raft::Change::Demote(id),
            Change::Remove => raft::Change::Remove(id),
        };
        // The leader may refuse the change.
        self.step(leader, |_, node, local| _ = node.change_configuration(local, change));
    }

    /// Heals all faults of the client agents, and of all servers or a quorum of them. The other servers stay
    /// cut off.
    pub(super) fn heal(&mut self) {
        let servers = self.servers_to_heal();
        self.core = servers.iter().copied().chain(self.servers.len()..self.slot_count()).collect();
        self.note(Place::World, "heal", servers.len() as u64, || {
            format!("servers {:?}", servers.iter().map(|it| it + 1).collect::<Vec<_>>())
        });
        self.net.heal(self.now, |it| self.core.contains(&it));
        let healed = self.core.clone();
        self.break_calls_between(|from, to| healed.contains(&from) && healed.contains(&to));
        for place in self.servers.len()..self.slot_count() {
            self.resume_agent(place);
            if self.agent_at(place).is_some_and(|it| it.core.is_none()) {
                self.start_agent(place);
            }
        }
        for server in servers {
            self.disks[server].stalled_until = self.now;
            self.hurry(server);
            self.set_rate(server, 1_000);
            self.resume(server);
            if self.servers[server].node.is_none() {
                self.start(server);
            }
            self.free_space(server);
        }
        self.clients.iter_mut().for_each(crate::client::Client::stop);
        self.oracle.liveness.healed = Some(self.now);
        self.heap.push(self.now, Event::CheckRecovery);
    }

    /// Returns the servers to heal: all of them, or a random majority if the plan says so. The Raft group may
    /// be changing, and servers may know different configurations. If the majority is not a quorum in each
    /// of them, all servers are healed.
    fn servers_to_heal(&self) -> Vec<usize> {
        let all: Vec<_> = (0..self.servers.len()).collect();
        if !self.plan.core_only {
            return all;
        }
        let mut majority = all.clone();
        tribune_base::rng::Rng::stream(self.plan.seed, "core").shuffle(&mut majority);
        majority.truncate(self.servers.len() / 2 + 1);
        majority.sort_unstable();
        let is_quorum = |group: &raft::Configuration| {
            group.agreed(|id| u8::from(majority.iter().any(|it| server_id(*it) == id))) == 1
        };
        let mut nodes = self.servers.iter().filter_map(|it| it.node.as_ref());
        let suffices = self.disks.iter().all(|it| it.configurations().all(is_quorum))
            && nodes.all(|it| is_quorum(it.raft().configuration()));
        if suffices { majority } else { all }
    }

    /// Checks how far the cluster has recovered, and whether it has missed a time limit.
    pub(super) fn check_recovery(&mut self) {
        let mut liveness = self.oracle.liveness;
        let leads = self.leader().is_some_and(|it| self.core.contains(&it));
        if leads && !liveness.probed {
            liveness.probed = true;
            self.probe();
        }
        // The leader from before the heal may have lost its quorum. When it steps down, the time starts
        // again with the next leader.
        liveness.led =
            liveness.led.or(Some(self.now)).filter(|_| leads || liveness.served.is_some());
        if liveness.served.is_some() && liveness.agreed.is_none() && self.agrees() {
            liveness.agreed = Some(self.now);
        }
        if liveness.agreed.is_some() && liveness.mended.is_none() {
            match self.catalog_problem() {
                None => liveness.mended = Some(self.now),
                Some((id, text)) if liveness.is_late(self.now, self.plan.knobs.sync) => {
                    self.oracle.report.require(false, id, || text);
                }
                Some(_) => {}
            }
        }
        self.oracle.liveness = liveness;
        let leader_wait_max = self.plan.knobs.raft.election_timeout * 2;
        if let Some((id, text)) = liveness.overdue(self.now, leader_wait_max) {
            let states = self.describe_servers();
            self.oracle.report.require(false, id, || format!("{text}: {states}"));
        }
        self.after(CHECK_INTERVAL, Event::CheckRecovery);
    }

    /// Lets the last client test the recovery: it sends some writes, and then reads each key.
    fn probe(&mut self) {
        let client = self.clients.len() - 1;
        let writes = (0..).map(|n| Action::Set((n % KEYS.len()) as Key));
        let reads = (0..KEYS.len()).map(|n| Action::Get(n as Key, Mode::Consistent));
        let script = &mut self.clients[client].script.ops;
        let write_count = crate::oracle::WRITES as usize + 4;
        for (serial, action) in writes.take(write_count).chain(reads).enumerate() {
            script.push(Op { serial: serial as u32, gap: PROBE_GAP, server: None, action });
        }
        self.schedule_next(client);
    }

    /// Records the outcome of a request that tests the recovery.
    pub(super) fn probed(&mut self, answered: Answered) {
        let liveness = &mut self.oracle.liveness;
        if matches!(answered.outcome, Outcome::Done(_)) {
            liveness.acknowledged += 1;
        } else if answered.outcome != Outcome::Read {
            // The write was refused, or its outcome is unknown. Send another one.
            let client = self.clients.len() - 1;
            let script = &mut self.clients[client].script.ops;
            let serial = script.len() as u32;
            script.push(Op { serial, gap: CHECK_INTERVAL, server: None, action: Action::Set(0) });
        }
        if liveness.served.is_none() && crate::oracle::WRITES <= liveness.acknowledged {
            liveness.served = Some(self.now);
        }
    }

    /// Whether all healed servers have applied the whole log, and no client or server has a pending request.
    fn agrees(&self) -> bool {
        let last = self.oracle.truth.last();
        let node = |n: &usize| self.servers.get(*n).and_then(|it| it.node.as_ref());
        let Some(leader) = self.core.iter().filter_map(node).find(|it| it.raft().is_leader())
        else {
            return false;
        };
        let configuration = leader.raft().configuration();
        let caught_up = |n: &usize| {
            !configuration.is_member(server_id(*n))
                || node(n).is_some_and(|it| it.version().applied == last.id.index)
        };
        let count = self.servers.len();
        let idle = |n: &usize| node(n).is_some_and(|it| it.waiting() == 0);
        self.clients.iter().all(|it| it.pending.is_none() && it.next().is_none())
            && leader.raft().is_configuration_settled()
            && self.core.iter().filter(|it| **it < count).all(caught_up)
            && self.core.iter().filter(|it| **it < count).all(idle)
            && self
                .core
                .iter()
                .filter_map(node)
                .all(|it| it.version().applied != last.id.index || *it.store().view() == last.state)
    }

    /// Returns a difference between the catalog and the agents, with the violated invariant. A cluster
    /// without client agents is not checked.
    fn catalog_problem(&self) -> Option<(&'static str, String)> {
        if self.agents.is_empty() {
            return None;
        }
        let state = &self.oracle.truth.last().state;
        for (n, server) in self.servers.iter().enumerate() {
            let name = format!("n{}", n + 1);
            let healed = self.core.contains(&n);
            if let Some(problem) = detection::problem(state, &name, healed) {
                return Some(("CH-5", problem));
            }
            let local = server.node.as_ref().filter(|_| healed).map(|it| it.local());
            if let Some(problem) = local.and_then(|it| entropy::problem(state, it)) {
                return Some(("CH-4", problem));
            }
        }
        for agent in &self.agents {
            // If two agents have the same name, the catalog has only one of them.
            let namesakes = self.agents.iter().filter(|it| it.name == agent.name).count();
            let owner = state.all().node(&agent.name).1.and_then(|it| it.id);
            if 1 < namesakes && owner != Some(agent.id) {
                continue;
            }
            if let Some(problem) = detection::problem(state, &agent.name, true) {
                return Some(("CH-5", problem));
            }
            let Some(core) = &agent.core else {
                return Some(("CH-4", format!("the client agent {} is down", agent.name)));
            };
            if let Some(problem) = entropy::problem(state, core.local()) {
                return Some(("CH-4", problem));
            }
        }
        None
    }

    /// Describes the state of all servers in one line.
    fn describe_servers(&self) -> String {
        let state = |(n, it): (usize, &super::Server)| {
            let Some(node) = &it.node else { return format!("n{} is down", n + 1) };
            let (raft, waiting) = (node.raft(), node.waiting());
            let applied = node.version().applied;
            format!(
                "n{} {:?} term {} last {} commit {} applied {applied} waiting {waiting}",
                n + 1,
                raft.role(),
                raft.term(),
                raft.last(),
                raft.commit(),
            )
        };
        let states: Vec<_> = self.servers.iter().enumerate().map(state).collect();
        let waiting = self.clients.iter().filter(|it| it.pending.is_some()).count();
        let last = self.oracle.truth.last().id;
        format!("{}; {waiting} clients wait, {last} is committed", states.join("; "))
    }
}

/// The time between two checks of the recovery.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The time between two requests that test the recovery.
const PROBE_GAP: Duration = Duration::from_millis(20);
