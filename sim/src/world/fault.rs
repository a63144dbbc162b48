//! The faults of a plan.

use tribune_base::time::Duration;
use tribune_core::Input;
use tribune_raft as raft;

use super::{Event, Host, Operation, World};
use crate::plan::{Accident, Change, Direction, Errand, FOREVER, Fault, Target};
use crate::trace::Place;

/// How a fault ends, with the affected links or agent.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ending {
    /// The links work again.
    Rejoin { links: u128 },
    /// An agent that crashed in this incarnation starts.
    Start { host: usize, incarnation: u32 },
    /// An agent that was paused in this incarnation resumes.
    Resume { host: usize, incarnation: u32 },
    /// A disk has free space again.
    Space { server: usize },
    /// A server exchanges gossip again.
    Unmute,
    /// This copy must have stopped.
    Copy { copy: usize },
}

impl World {
    /// Begins a fault of the plan.
    pub(super) fn begin_fault(&mut self, item: usize) {
        if self.is_healed() {
            return;
        }
        let what = self.plan.items[item].what;
        self.note(Place::World, "fault", item as u64, || format!("#{item} {what:?}"));
        // Setting a clock is no reason to miss a time limit, unless certificates depend on it.
        let is_harmless = if let Fault::Errand(errand) = what {
            !matches!(errand, Errand::Age(_) | Errand::CutForGood)
        } else {
            matches!(what, Fault::Step { .. }) && self.secure.is_none()
                || matches!(
                    what,
                    Fault::Accident(
                        Accident::Copy { .. } | Accident::Rebuild { .. } | Accident::Lasting { .. }
                    )
                )
        };
        self.access.is_calm &= is_harmless;
        if !is_harmless {
            self.end_copy();
        }
        match what {
            Fault::Accident(accident) => self.begin_accident(item, accident),
            Fault::Errand(errand) => self.run_errand(errand),
            Fault::Split { side, length } => {
                self.cut(item, length, |from, to| side >> from & 1 != side >> to & 1);
            }
            Fault::Isolate { target, direction, length } => {
                let one = self.target_host(target);
                self.cut(item, length, |from, to| match direction {
                    Direction::Both => from == one || to == one,
                    Direction::From => from == one,
                    Direction::To => to == one,
                });
            }
            Fault::Bridge { middle, length } => {
                let (half, count) = (self.plan.servers / 2, self.plan.servers);
                let side = |it: usize| if it < count { it < half } else { it.is_multiple_of(2) };
                self.cut(item, length, |from, to| {
                    from != middle && to != middle && side(from) != side(to)
                });
            }
            Fault::Clog { from, to, length } => self.net.clog(from, to, self.now + length),
            Fault::Crash { target, down } => self.crash_target(item, target, down),
            Fault::Damage { target, down } => self.damage(item, target, down),
            Fault::Rotate { servers, down } => self.rotate(item, servers, down),
            Fault::Step { host, ahead_ms } => self.set_clock(host, ahead_ms),
            Fault::Pause { target, length } => self.pause_target(item, target, length, false),
            Fault::Freeze { target, length } => self.pause_target(item, target, length, true),
            Fault::Rate { server, rate } => self.set_rate(server, rate),
            Fault::Stall { target, length } => {
                let server = self.target_host(target);
                self.disks[server].stalled_until = self.now + length;
            }
            Fault::Full { target, length } => self.fill(item, target, length),
            Fault::Transfer { to } => self.transfer(to),
            // The others may need every voter to remove a server that has lost its disk.
            Fault::Change { .. } | Fault::Leave { .. } if self.oracles.primary.wipes.is_open() => {}
            Fault::Leave { .. } if self.disks.iter().any(|it| it.is_incomplete) => {}
            Fault::Change { change, server } => self.change(change, server),
            Fault::Stop { target, down } => self.ask_to_stop(self.target_host(target), false, down),
            Fault::Leave { target, down } => self.ask_to_stop(self.target_host(target), true, down),
            Fault::Move { down } => self.move_servers(item, down),
            Fault::Wipe { target, keeps_id, down } => {
                self.wipe(item, self.target_host(target), keeps_id, down);
            }
            Fault::Restore { host, age, is_damaged } => self.restore(item, host, age, is_damaged),
            Fault::Recover { survivors, down } => {
                self.recover(item, survivors.map(|it| self.target_host(it)).into(), down);
            }
        }
    }

    /// Ends a fault.
    pub(super) fn end_fault(&mut self, item: usize, what: Ending) {
        if self.is_healed() {
            return;
        }
        self.note(Place::World, "end", item as u64, || format!("#{item}"));
        match what {
            Ending::Rejoin { links } => self.set_links(links, false),
            Ending::Start { host, incarnation } => self.restart(host, incarnation),
            Ending::Resume { host, incarnation } if self.hosts[host].incarnation == incarnation => {
                self.resume(host);
            }
            Ending::Resume { .. } => {}
            Ending::Space { server } => self.free_space(server),
            Ending::Unmute => self.oracles.primary.detection.muted = None,
            Ending::Copy { copy } => self.check_copy_has_stopped(copy),
        }
    }

    pub(super) fn target_host(&self, target: Target) -> usize {
        match target {
            Target::Host(server) => server,
            Target::Leader(server) => self.leader().unwrap_or(server),
        }
    }

    /// Returns the leader with the newest term among the running servers.
    pub(super) fn leader(&self) -> Option<usize> {
        let leaders = self.servers().iter().enumerate().filter_map(|(n, it)| {
            // If only a quorum was healed, the other servers stay cut off.
            let reachable = self.healed.is_empty() || self.healed.contains(&n);
            let raft = it.agent().filter(|_| !it.is_paused() && reachable)?.raft();
            raft.is_leader().then(|| (raft.term(), n))
        });
        leaders.max().map(|(_, n)| n)
    }

    /// Cuts the links for which `cut` returns true, for `length`.
    fn cut(&mut self, item: usize, length: Duration, cut: impl Fn(usize, usize) -> bool) {
        let count = self.hosts.len();
        let pairs = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let pairs = pairs.filter(|(from, to)| from != to && cut(*from, *to));
        let links = pairs.fold(0, |links, (from, to)| links | 1 << (from * count + to));
        self.set_links(links, true);
        self.after(length, Event::End { item, what: Ending::Rejoin { links } });
    }

    /// Cuts or restores links. Bit `from * count + to` of `links` stands for a link between two of `count`
    /// agents.
    fn set_links(&mut self, links: u128, cut: bool) {
        let count = self.hosts.len();
        for link in (0..count * count).filter(|it| links >> it & 1 == 1) {
            self.net.cut(link / count, link % count, cut);
        }
    }

    pub(super) fn crash_target(&mut self, item: usize, target: Target, down: Duration) {
        let host = self.target_host(target);
        if self.hosts[host].agent().is_none() {
            return;
        }
        self.crash(host);
        if down != FOREVER {
            let what = Ending::Start { host, incarnation: self.hosts[host].incarnation };
            self.after(down, Event::End { item, what });
        }
    }

    fn damage(&mut self, item: usize, target: Target, down: Duration) {
        let server = self.target_host(target);
        if self.hosts[server].agent().is_none() {
            return;
        }
        let agents = self.servers().iter().filter_map(Host::agent);
        let mut groups = agents.map(|it| it.raft().configuration());
        let has_copies = groups.all(|it| 1 < it.voters.len())
            && self.disks.iter().all(|it| !it.has_lost_entries());
        self.crash_target(item, target, down);
        // A repair may need every voter that the server knows, also one that has left or has lost its disk.
        let knows_group = self
            .oracles
            .primary
            .membership
            .committed()
            .is_some_and(|it| self.disks[server].keeps(it));
        let is_replacing = self.plan.items.iter().any(|it| it.what.replaces_members());
        if !is_replacing || knows_group && !self.oracles.primary.wipes.is_open() {
            self.disks[server].damage(has_copies);
        }
    }

    fn rotate(&mut self, item: usize, servers: u64, down: Duration) {
        let moving: Vec<_> = (0..self.plan.servers).filter(|it| servers >> it & 1 == 1).collect();
        let mut places: Vec<_> = moving.iter().map(|it| self.hosts[*it].place).collect();
        places.rotate_left(1.min(moving.len()));
        for (server, place) in moving.into_iter().zip(places) {
            self.crash_among_others(item, server, down);
            self.hosts[server].place = place;
        }
    }

    fn pause_target(&mut self, item: usize, target: Target, length: Duration, freezes: bool) {
        let host = self.target_host(target);
        if self.hosts[host].is_running() {
            self.pause(host, freezes);
            let what = Ending::Resume { host, incarnation: self.hosts[host].incarnation };
            self.after(length, Event::End { item, what });
        }
    }

    /// Sets the wall clock of a host.
    pub(super) fn set_clock(&mut self, n: usize, ahead_ms: i64) {
        if self.hosts[n].ahead_ms + 60_000 < ahead_ms {
            self.hosts[n].jumped = Some(self.now);
        }
        self.hosts[n].ahead_ms = ahead_ms;
        if self.hosts[n].is_running() {
            self.step(n, |_| {});
        }
    }

    pub(super) fn set_rate(&mut self, server: usize, rate: u64) {
        self.hosts[server].clock.set_rate(self.now, rate);
        // The timer was set for the old rate, so the server may miss its next deadline.
        self.oracles.of(server).on_pause(server);
        if self.hosts[server].is_running() {
            self.reset_timer(server);
        }
    }

    fn fill(&mut self, item: usize, target: Target, length: Duration) {
        let server = self.target_host(target);
        self.disks[server].full = true;
        self.step(server, |world| {
            let (agent, now) = world.hosts[server].stepping();
            if agent.raft().transferring_to().is_none() {
                world.oracles.primary.on_transfer(server);
            }
            agent.handle(now, Input::NoSpace("the simulated disk is full".to_owned()));
        });
        self.after(length, Event::End { item, what: Ending::Space { server } });
    }

    pub(super) fn free_space(&mut self, server: usize) {
        if std::mem::take(&mut self.disks[server].full) {
            self.input(server, Input::Space);
        }
    }

    fn transfer(&mut self, to: Option<usize>) {
        let Some(leader) = self.leader() else { return };
        let to = to.map(|it| self.hosts[it].id.into());
        self.step(leader, |world| {
            let (agent, now) = world.hosts[leader].stepping();
            // A refused transfer changes nothing. One that is already in progress must still end in time.
            if agent.transfer(now, to).is_ok() {
                world.oracles.primary.on_transfer(leader);
                world.count(Operation::Transfer);
            }
        });
    }

    fn change(&mut self, change: Change, server: usize) {
        let Some(leader) = self.leader() else { return };
        let id = self.hosts[server].id.into();
        // No request gives a vote to a new server that has not caught up. If a late heartbeat for its predecessor has
        // reached it, it repairs its log until then.
        let Some(node) = self.hosts[leader].agent().map(tribune_core::Agent::raft) else { return };
        let gives_vote = matches!(change, Change::AddVoter | Change::Promote)
            && !node.configuration().is_voter(id);
        let is_behind = self.disks[server].last_id().term < node.term()
            || gives_vote && self.hosts[server].agent().is_some_and(|it| it.raft().is_repairing());
        if self.hosts[server].was_replaced && is_behind {
            return;
        }
        let address = self.hosts[server].rpc_address();
        let group = node.configuration();
        // No request names an address either: a leader takes it from the running server. A disk that has never run at
        // the address of its vote counts as outdated.
        let voting_address = match change {
            Change::AddVoter => Some(address.as_str()),
            Change::Promote => group.address(id),
            Change::Demote | Change::Remove => None,
        };
        if voting_address.is_some_and(|it| !self.disks[server].has_run_at(it)) {
            return;
        }
        let change = match change {
            // A single server keeps no receipts for its own writes. They are safe because it commits the admission of
            // another server, and so all earlier entries, before that one gets a vote.
            Change::AddVoter if group.members().count() == 1 && !group.is_member(id) => {
                raft::Change::AddNonVoter { id, address }
            }
            Change::AddVoter => raft::Change::AddVoter { id, address },
            Change::Promote => raft::Change::Promote(id),
            Change::Demote => raft::Change::Demote(id),
            Change::Remove => raft::Change::Remove(id),
        };
        // The leader may refuse the change.
        self.step(leader, |world| {
            let (agent, now) = world.hosts[leader].stepping();
            if agent.change_configuration(now, change.clone()).is_ok() {
                world.oracles.primary.addresses.on_operator(change);
                world.count(Operation::ChangeGroup);
            }
        });
    }
}
