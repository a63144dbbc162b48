//! Each accident, with its invariants. It begins and ends with a datacenter that works.

use tribune_core::Agent;
use tribune_gossip::Status;
use tribune_raft::Payload;
use tribune_shell::Disk;
use tribune_state::restore::Part;

use super::Accident;
use super::machine::{ip, server_address};
use super::operator::{Checked, Datacenter};
use super::requests::value;

impl Datacenter {
    pub(super) fn have(&mut self, accident: Accident) -> Checked {
        self.disturb(&self.in_service())?;
        self.pass_up_to(3)?;
        self.settle()?;
        if let Some(lines) = &mut self.network.lines {
            lines.push(format!("{} {accident:?}", self.network.now));
        }
        self.is_settled = false;
        match accident {
            Accident::MoveServer => self.move_server(),
            Accident::MoveClient => self.move_client(),
            Accident::Replace if self.rng.chance(1, 2) => self.replace_in_turn(),
            Accident::Replace => self.replace_server(),
            Accident::Revert => self.revert_majority(),
            Accident::Empty => self.empty_majority(),
            Accident::Recover => self.have_recovery(),
            Accident::Restore => self.restore(),
            Accident::Corrupt => self.corrupt(),
        }?;
        self.is_settled = true;
        self.settle()
    }

    /// Starts the disk of a silent machine at a new address. Returns the new machine.
    fn start_successor(&mut self, old: usize) -> Checked<usize> {
        self.silence(old);
        self.pass_up_to(3)?;
        let new = self.copy(old);
        self.exchange(old, new);
        self.affected.push(old);
        self.network.start(new);
        Ok(new)
    }

    /// Waits until a machine has stopped by itself.
    fn expect_stop(&mut self, n: usize) -> Checked {
        self.within(60, "ID-9", |this| {
            let machine = this.machine(n);
            machine
                .process
                .is_some()
                .then(|| format!("the old machine of {} still runs", machine.name))
        })
    }

    /// ID-8 and ID-9. Only the successor and one other server get the newest writes.
    fn move_server(&mut self) -> Checked {
        let [old, holder, behind] = self.shuffled_servers();
        // Only the successor can then keep the old machine and that server from an election, so it has no faults.
        let misses_move = self.rng.chance(1, 3);
        if misses_move {
            self.network.crash(behind);
        }
        let new = self.start_successor(old)?;
        let informed = if misses_move { vec![holder] } else { vec![holder, behind] };
        let (id, address) = (self.machine(new).id.into(), server_address(new));
        self.within(60, "ID-12", |this| {
            let is_known = informed.iter().all(|n| {
                let mut stored = this.machine(*n).disk.configurations();
                stored.any(|it| it.address(id) == Some(&address))
            });
            (!is_known).then(|| "the successor has no vote".to_owned())
        })?;
        if !misses_move {
            self.disturb(&[holder, behind, new])?;
            self.silence(behind);
        }
        self.pass_up_to(8)?;
        self.silence(holder);
        if !misses_move && self.rng.chance(1, 2) {
            self.silence(new);
        }
        self.pass_up_to(3)?;
        let has_move =
            self.machine(new).disk.configurations().any(|it| it.address(id) == Some(&address));
        if !has_move {
            self.affected.push(new);
        }
        // The pool then gives the id back to the old machine, while the successor answers the leader.
        if has_move && !misses_move && self.rng.chance(1, 3) {
            self.network.lose_gossip(new, 120);
        }
        // A machine that boots may get another address.
        let returns = if !misses_move && self.rng.chance(1, 4) { self.copy(old) } else { old };
        if returns != old {
            self.network.crash(old);
            self.affected.push(returns);
        }
        self.network.revive(returns);
        self.network.revive(behind);
        self.writers.push(returns);
        self.pass_up_to(12)?;
        for n in self.servers.clone() {
            self.network.revive(n);
        }
        if has_move {
            return self.expect_stop(returns);
        }
        // The successor has acknowledged nothing yet, and the old log may be longer. One of the two has to stay.
        self.within(60, "ID-9", |this| {
            let running = [new, returns].map(|it| this.machine(it).process.is_some());
            (running[0] == running[1]).then(|| format!("of two copies, these run: {running:?}"))
        })?;
        if self.machine(returns).process.is_some() {
            self.exchange(new, returns);
        }
        Ok(())
    }

    /// ID-9 for a client agent.
    fn move_client(&mut self) -> Checked {
        let old = self.pick(&self.clients.clone());
        let new = self.start_successor(old)?;
        self.expect_catalog_address(new)?;
        self.pass(3)?;
        self.disturb(&self.in_service())?;
        self.network.revive(old);
        self.expect_stop(old)?;
        self.expect_catalog_address(new)
    }

    fn expect_catalog_address(&mut self, n: usize) -> Checked {
        self.within(90, "ID-9", |this| {
            let (machine, state) = (this.machine(n), this.leader().and_then(|it| this.state(it)));
            let node = state.and_then(|it| it.all().node(&machine.name).1);
            let is_right = node
                .is_some_and(|it| (it.id, &it.address) == (Some(machine.id), &ip(n).to_string()));
            (!is_right).then(|| format!("the catalog has {node:?}"))
        })
    }

    /// ID-9 for a name. The old machine returns, and the successor restarts.
    fn replace_server(&mut self) -> Checked {
        let [old, ..] = self.shuffled_servers();
        self.silence(old);
        self.affected.push(old);
        let new = self.new_server(Some(old));
        self.exchange(old, new);
        self.settle()?;
        self.network.revive(old);
        self.pass_up_to(8)?;
        self.network.crash(new);
        self.pass_up_to(25)?;
        self.settle()?;
        self.within(60, "ID-9", |this| {
            let successor = this.machine(new);
            let knows = |n: &usize| {
                let mut members = this.machine(*n).agent().into_iter().flat_map(Agent::members);
                members.any(|it| (it.id, it.status) == (successor.id, Status::Alive))
            };
            let other = this.in_service().into_iter().find(|it| !knows(it))?;
            Some(format!("the pool of {} lacks the successor", this.machine(other).name))
        })?;
        self.network.crash(old);
        Ok(())
    }

    /// ID-13. Each server is lost as soon as the successor of the previous one is ready.
    fn replace_in_turn(&mut self) -> Checked {
        for old in self.shuffled_servers() {
            self.network.crash(old);
            self.pass_up_to(10)?;
            let name_of = self.rng.chance(1, 2).then_some(old);
            let new = self.new_server(name_of);
            self.exchange(old, new);
            self.network.start(new);
            self.await_vote(new)?;
        }
        Ok(())
    }

    /// ID-10. Either the third server leads and no write is lost, or it halts and keeps them.
    fn revert_majority(&mut self) -> Checked {
        let [third, reverted @ ..] = self.shuffled_servers();
        let disks = reverted.map(|it| self.machine(it).disk.clone());
        // The lost history then has terms that these disks have not reached.
        for _ in 0..self.rng.below(3) {
            for n in self.servers.clone() {
                self.network.crash(n);
            }
            self.settle()?;
        }
        self.pass(2)?;
        self.pass_up_to(10)?;
        self.end_writes(2)?;
        let kept = self.machine(third).stored_state();
        let holds_all = self.missing_keys(&kept).is_empty();
        self.require("ID-12", (!holds_all).then(|| "a follower lacks writes".to_owned()))?;
        let before = std::mem::take(&mut self.network.acknowledged);
        self.affected.push(third);
        if self.rng.chance(3, 4) {
            self.silence(third);
        }
        for (n, disk) in reverted.into_iter().zip(disks) {
            self.network.crash(n);
            self.network.machines[n].disk = disk;
        }
        for n in reverted {
            self.network.start(n);
        }
        self.writers = self.in_service();
        self.pass_up_to(20)?;
        if self.rng.chance(1, 3) {
            self.end_writes(2)?;
            for n in reverted {
                self.network.crash(n);
                self.network.start(n);
            }
            self.writers = self.in_service();
            self.pass_up_to(5)?;
        }
        self.network.revive(third);
        self.pass(5)?;
        self.disturb(&[third])?;
        self.end_writes(1)?;
        self.await_leader()?;
        let after = std::mem::replace(&mut self.network.acknowledged, before);
        let leader =
            self.leader().and_then(|it| self.state(it)).expect("there is a leader").clone();
        if self.missing_keys(&leader).is_empty() {
            self.network.acknowledged.extend(after);
            return Ok(());
        }
        self.expect_halt(third, "server_diverged", "ID-10")?;
        let lost = self.missing_keys(&self.machine(third).stored_state());
        self.require(
            "ID-10",
            (!lost.is_empty()).then(|| format!("the last copy of {lost:?} is lost")),
        )?;
        if self.rng.chance(1, 2) {
            self.give_up_all_but(&leader);
            self.network.acknowledged.extend(after);
            self.replace(third);
        } else {
            self.affected.extend(reverted);
            self.continue_from(third, reverted)?;
        }
        Ok(())
    }

    /// Waits until a server has halted with a finding of this kind, and answers no stale read.
    pub(super) fn expect_halt(&mut self, n: usize, kind: &str, id: &str) -> Checked {
        self.within(45, id, |this| {
            let machine = this.machine(n);
            let is_silent =
                machine.agent().is_some_and(|it| it.view().freshness == Default::default());
            let has_halted = machine.is_halted() && is_silent && machine.findings.contains(kind);
            (!has_halted).then(|| format!("{} has not halted with {kind}", machine.name))
        })
    }

    /// The manual's recovery from one server: the lost ones stop, and empty ones take their places.
    fn continue_from(&mut self, survivor: usize, lost: [usize; 2]) -> Checked {
        for n in lost {
            self.network.crash(n);
        }
        self.pass_up_to(3)?;
        self.recover_from(survivor);
        self.pass_up_to(3)?;
        for n in lost {
            self.replace(n);
        }
        Ok(())
    }

    /// ID-10. No leader is elected until the recovery, which loses nothing that the third server has.
    fn empty_majority(&mut self) -> Checked {
        let [survivor, emptied @ ..] = self.shuffled_servers();
        self.end_writes(1)?;
        for n in emptied {
            self.network.crash(n);
            self.network.machines[n].disk = Disk::default();
        }
        for n in emptied {
            self.network.start(n);
        }
        self.pass(3)?;
        self.writers = self.in_service();
        self.disturb(&self.in_service())?;
        self.pass_up_to(20)?;
        self.require("ID-10", self.leader().map(|it| format!("{} leads", self.machine(it).name)))?;
        self.recover_from(survivor);
        Ok(())
    }

    /// ID-11. Client agents follow the restored cluster, and stay with it.
    fn restore(&mut self) -> Checked {
        self.end_writes(1)?;
        let old = self.shuffled_servers();
        let backup = self.state(old[0]).expect("the servers run").to_backup();
        let keeps_names = self.rng.chance(1, 2);
        let new = old.map(|it| self.new_server(keeps_names.then_some(it)));
        for n in new {
            self.network.machines[n].told = Some(new.into());
            self.network.start(n);
        }
        self.servers = new.into();
        self.await_leader()?;
        self.restore_at(new[0], &backup, &Part::ALL)?;
        self.network.lookup = new.into();
        for n in old {
            self.pass_up_to(20)?;
            self.network.crash(n);
        }
        for client in self.clients.clone() {
            self.expect_write_at(client, "ID-11")?;
        }
        self.pass(2)?;
        for n in new {
            self.network.machines[n].told = None;
        }
        if self.rng.chance(1, 2) {
            self.return_beside(old, new)?;
        }
        Ok(())
    }

    /// The old servers return at the addresses to join, while the new ones are silent.
    fn return_beside(&mut self, old: [usize; 3], new: [usize; 3]) -> Checked {
        for n in new {
            self.silence(n);
        }
        self.network.lookup = old.into();
        for n in old {
            self.network.start(n);
        }
        self.writers.clone_from(&self.clients);
        self.disturb(&self.clients.clone())?;
        self.pass(30)?;
        let origin = |this: &Self, n| this.machine(n).agent().and_then(Agent::origin);
        let returned = self.clients.iter().find(|it| origin(self, **it) == origin(self, old[0]));
        self.require(
            "ID-11",
            returned.map(|it| format!("{} has returned", self.machine(*it).name)),
        )?;
        for n in old {
            self.network.crash(n);
        }
        Ok(())
    }

    /// ID-10. The server with the wrong value halts, also if it leads.
    fn corrupt(&mut self) -> Checked {
        self.within(45, "ID-12", |this| {
            let copy =
                this.servers.iter().find(|it| this.machine(**it).disk.has_file(COPIED_STATE))?;
            Some(format!("the state of {} stays a copy", this.machine(*copy).name))
        })?;
        let [server, ..] = self.shuffled_servers();
        if let Some(key) = self.compacted_key(server).filter(|_| self.rng.chance(1, 2)) {
            return self.copy_wrong_state(server, key);
        }
        let key = *self.network.acknowledged.keys().next_back().expect("a write was acknowledged");
        self.affected.push(server);
        self.end_writes(0)?;
        self.change_value(server, key);
        self.pass(1)?;
        if let Some(leader) = self.leader().filter(|_| self.rng.chance(1, 2)) {
            self.network.transfer(leader, server);
        }
        self.writers = self.in_service();
        // A server that lags gets a snapshot. That heals the wrong one, or copies its state.
        let has_copy = |this: &Self, n: usize| this.machine(n).disk.has_file(COPIED_STATE);
        self.within(45, "ID-10", |this| {
            let is_noticed = this.machine(server).is_halted()
                || this.servers.iter().any(|it| has_copy(this, *it));
            (!is_noticed).then(|| format!("{} has not halted", this.machine(server).name))
        })?;
        if !self.machine(server).is_halted() {
            let right =
                self.servers.iter().copied().find(|it| *it != server && !has_copy(self, *it));
            return self.repair_states(server, right.expect("only one server lags"));
        }
        self.expect_halt(server, "server_diverged", "ID-10")?;
        self.disturb(&[server])?;
        self.expect_halt(server, "server_diverged", "ID-10")?;
        self.replace(server);
        Ok(())
    }

    /// Restarts a server with another value for a key.
    fn change_value(&mut self, server: usize, key: u64) {
        self.network.crash(server);
        let (old, new) = (value(key), value(key).replace('v', "w"));
        self.network.machines[server].disk.overwrite(old.as_bytes(), new.as_bytes());
        self.network.start(server);
    }

    /// A key that a server has only in its snapshot.
    fn compacted_key(&self, server: usize) -> Option<u64> {
        let key = *self.network.acknowledged.keys().next()?;
        let (value, entries) = (value(key), self.machine(server).disk.entries());
        let is_logged = entries.iter().any(|entry| {
            matches!(&entry.payload, Payload::Command(it) if it.windows(value.len()).any(|it| it == value.as_bytes()))
        });
        (!is_logged).then_some(key)
    }

    /// ID-7. An empty server copies the wrong state of the leader, and the two do not halt the right one.
    fn copy_wrong_state(&mut self, wrong: usize, key: u64) -> Checked {
        let others: Vec<_> = self.servers.iter().copied().filter(|it| *it != wrong).collect();
        let (right, lost) = (others[0], others[1]);
        self.end_writes(1)?;
        self.network.crash(lost);
        self.change_value(wrong, key);
        self.lead_with(wrong)?;
        self.expect_advice(wrong, "states_differ", "may only copy the leader")?;
        let copy = self.replace(lost);
        self.affected.extend([wrong, copy]);
        self.writers = self.in_service();
        self.await_vote(copy)?;
        self.pass(25)?;
        self.repair_states(wrong, right)
    }

    /// Follows the advice of `states_differ`.
    fn repair_states(&mut self, wrong: usize, right: usize) -> Checked {
        let third = self.servers.iter().copied().find(|it| ![wrong, right].contains(it));
        let others = [wrong, third.expect("there are three servers")];
        self.affected.extend(others);
        for old in others {
            self.lead_with(right)?;
            let new = self.replace(old);
            self.await_vote(new)?;
        }
        self.expect_end_of("states_differ")
    }

    /// Transfers the leadership until this server has it.
    fn lead_with(&mut self, server: usize) -> Checked {
        for _ in 0..10 {
            let leader = self.await_leader()?;
            if leader == server {
                return Ok(());
            }
            self.network.transfer(leader, server);
            self.pass(1)?;
        }
        Err(self.violation("ID-12", format!("{} cannot lead", self.machine(server).name)))
    }
}

/// The file of a server whose state no comparison has confirmed since it came from a snapshot.
const COPIED_STATE: &str = "raft/status/copied-state";
