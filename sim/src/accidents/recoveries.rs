//! Recoveries with `peers.json`: needed ones, and the mistakes of an operator.

use tribune_api::error::Error;
use tribune_api::http::Response;
use tribune_core::{Call, PoolKind};
use tribune_state::restore::Part;

use super::machine::gossip_address;
use super::operator::{Checked, Datacenter};

impl Datacenter {
    pub(super) fn have_recovery(&mut self) -> Checked {
        match self.rng.below(12) {
            0 => self.recover_beside_leader(),
            1 | 2 => self.recover_while_cut_off(),
            3 => self.recover_from_wrong_disk(),
            4 => self.recover_twice(),
            5 => self.recover_and_abandon(),
            6..=9 => self.have_split(),
            _ => self.recover_after_loss(),
        }?;
        self.settle()?;
        self.expect_end_of("split_cluster")
    }

    /// ID-11. After one write of a client agent has reached the survivor, all its writes do.
    fn recover_after_loss(&mut self) -> Checked {
        let [survivor, lost @ ..] = self.shuffled_servers();
        self.affected.extend(lost);
        for n in lost {
            self.network.machines[n].told = Some(self.servers.clone());
            self.network.crash(n);
        }
        self.end_writes(1)?;
        self.give_up_all_but(&self.machine(survivor).stored_state());
        let loses_gossip = self.rng.chance(1, 2);
        if loses_gossip {
            for n in self.in_service() {
                self.network.lose_gossip(n, 8);
            }
        }
        self.continue_with(survivor)?;
        self.pass_up_to(2)?;
        self.writers.clone_from(&self.clients);
        let is_hidden = self.rng.chance(1, 2);
        if is_hidden {
            self.silence(survivor);
        }
        let returned = &lost[self.rng.below(2) as usize..];
        for n in returned {
            self.network.start(*n);
        }
        if !is_hidden && !loses_gossip {
            self.expect_superseded(returned)?;
        }
        self.pass_up_to(10)?;
        let client = self.pick(&self.clients.clone());
        self.network.crash(client);
        self.network.start(client);
        self.pass_up_to(15)?;
        self.network.revive(survivor);
        self.disturb(&[&self.in_service(), returned].concat())?;
        self.within(45, "ID-11", |this| {
            let is_open =
                |n: &&usize| !this.machine(**n).is_halted() && !this.contests(**n, survivor);
            let open = returned.iter().find(is_open)?;
            Some(format!("{} has not noticed the recovery", this.machine(*open).name))
        })?;
        // The lost servers have elected a leader before they met the survivor.
        if let Some(&n) = returned.iter().find(|it| self.contests(**it, survivor)) {
            self.abandon(n)?;
        }
        self.expect_superseded(returned)?;
        self.replace_all(&lost);
        Ok(())
    }

    /// ID-12. The lost servers return when the recovered cluster has three servers again, and the operator prefers them.
    fn recover_and_abandon(&mut self) -> Checked {
        let [survivor, lost @ ..] = self.shuffled_servers();
        self.network.crash(survivor);
        self.pass_up_to(5)?;
        self.end_writes(1)?;
        for n in lost {
            self.network.crash(n);
        }
        let kept = std::mem::take(&mut self.network.acknowledged);
        self.continue_with(survivor)?;
        for _ in lost {
            let new = self.new_server(None);
            self.servers.push(new);
            self.network.start(new);
            self.await_vote(new)?;
        }
        self.affected.extend([&self.servers[..], &lost].concat());
        for n in lost {
            self.network.start(n);
        }
        self.expect_superseded(&lost)?;
        self.end_writes(1)?;
        self.network.acknowledged = kept;
        let recovered = self.shuffled_servers();
        self.network.abandon(recovered[0]);
        self.expect_success(ABANDON)?;
        self.expect_superseded(&recovered)?;
        self.servers = lost.into();
        self.await_leader()?;
        for client in self.clients.clone() {
            self.expect_write_at(client, "ID-12")?;
        }
        for n in recovered {
            self.network.crash(n);
        }
        self.replace_all(&[survivor]);
        Ok(())
    }

    /// ID-14. The other servers answer, so the recovery does not begin.
    fn recover_beside_leader(&mut self) -> Checked {
        let all @ [server, others @ ..] = self.shuffled_servers();
        let mut peers = &all[..1];
        if self.rng.chance(1, 2) {
            for n in all {
                self.network.crash(n);
            }
            for n in others {
                self.network.start(n);
            }
            // Without a pause, they have no leader yet.
            let pause_max = self.pick(&[0, 5]);
            self.pass_up_to(pause_max)?;
        } else if self.rng.chance(1, 2) {
            peers = &all;
        }
        self.restart_with_peers(server, peers);
        self.pass(3)?;
        let machine = self.machine(server);
        let is_refused =
            machine.findings.contains("recovery_refused") && machine.disk.peers.is_none();
        self.require(
            "ID-14",
            (!is_refused).then(|| format!("{} has begun a recovery", machine.name)),
        )
    }

    /// ID-7 and ID-8. The other servers go on, and keep the client agents, until the operator chooses a side.
    fn recover_while_cut_off(&mut self) -> Checked {
        let [lone, majority @ ..] = self.shuffled_servers();
        self.affected.push(lone);
        self.network.set_cut_off(lone, true);
        if self.rng.chance(1, 3) {
            self.network.set_cut_off(self.clients[0], true);
        }
        self.pass_up_to(3)?;
        self.servers = majority.into();
        self.writers = self.in_service();
        self.restart_with_peers(lone, &[lone]);
        self.pass(5)?;
        self.pass_up_to(20)?;
        self.network.set_cut_off(lone, false);
        self.network.set_cut_off(self.clients[0], false);
        self.expect_split(majority[0], lone)?;
        if self.rng.chance(1, 2) {
            // Neither a restart nor an outage lets the recovery take over.
            for n in self.in_service() {
                self.network.crash(n);
            }
            for n in self.clients.clone() {
                self.network.start(n);
            }
            self.pass_up_to(10)?;
            for n in majority {
                self.network.start(n);
            }
            self.await_leader()?;
        }
        if self.rng.chance(2, 3) {
            self.abandon(lone)?;
            self.expect_superseded(&[lone])?;
            self.replace_all(&[lone]);
            return Ok(());
        }
        self.end_writes(2)?;
        self.affected.extend(majority);
        self.abandon(majority[0])?;
        self.expect_superseded(&majority)?;
        let is_kept = majority
            .iter()
            .any(|it| self.missing_keys(&self.machine(*it).stored_state()).is_empty());
        self.require("ID-10", (!is_kept).then(|| "the abandoned servers lack writes".to_owned()))?;
        self.give_up_all_but(&self.machine(lone).stored_state());
        self.servers = vec![lone];
        self.expect_write_at(lone, "ID-12")?;
        // The client agents learn it from the abandoned servers. An operator who replaces those at once has to join.
        let is_impatient = self.rng.chance(1, 2);
        for client in self.clients.clone() {
            if is_impatient {
                for n in majority {
                    self.network.crash(n);
                }
                self.join(client, lone)?;
            }
            self.expect_write_at(client, "ID-12")?;
        }
        self.replace_all(&majority);
        Ok(())
    }

    /// ID-7. The disk of a server that was replaced supersedes none, also if it meets them before their election.
    fn recover_from_wrong_disk(&mut self) -> Checked {
        let [old, ..] = self.shuffled_servers();
        self.network.crash(old);
        let new = self.new_server(None);
        self.exchange(old, new);
        self.settle()?;
        self.end_writes(1)?;
        for n in self.in_service() {
            self.network.crash(n);
        }
        self.affected.push(old);
        self.recover_from(old);
        self.pass(1)?;
        self.pass_up_to(5)?;
        for n in self.servers.clone() {
            self.network.start(n);
        }
        self.await_leader()?;
        for n in self.clients.clone() {
            self.network.start(n);
        }
        self.writers = self.in_service();
        self.expect_split(new, old)?;
        self.abandon(old)?;
        self.expect_superseded(&[old])?;
        self.expect_write_at(new, "ID-12")?;
        self.network.crash(old);
        Ok(())
    }

    /// ID-12. The operator gives up a recovery for another one, and ends that with a restore or with joins.
    fn recover_twice(&mut self) -> Checked {
        let [first, second, third] = self.shuffled_servers();
        self.end_writes(1)?;
        for n in self.servers.clone() {
            self.network.crash(n);
        }
        self.continue_with(first)?;
        self.end_writes(1)?;
        self.network.crash(first);
        self.give_up_all_but(&self.machine(second).stored_state());
        self.recover_from(second);
        self.servers = vec![second];
        self.await_leader()?;
        if self.rng.chance(1, 2) {
            let backup = self.state(second).expect("it leads").to_backup();
            self.restore_at(second, &backup, &[Part::Autopilot])?;
        } else {
            // A script joins at once, while gossip still has the tags from before the restart.
            let is_scripted = self.rng.chance(1, 2);
            for client in self.clients.clone() {
                if !is_scripted {
                    self.expect_advice(client, "split_cluster", "tribune join")?;
                }
                self.join(client, second)?;
            }
            for client in self.clients.clone() {
                self.expect_write_at(client, "ID-12")?;
            }
        }
        self.replace_all(&[first, third]);
        Ok(())
    }

    /// Recovers the cluster from one server, and waits until the client agents write there.
    fn continue_with(&mut self, survivor: usize) -> Checked {
        self.recover_from(survivor);
        self.servers = vec![survivor];
        for client in self.clients.clone() {
            self.expect_write_at(client, "ID-11")?;
        }
        Ok(())
    }

    /// Waits until a server and the client agents report a split cluster.
    fn expect_split(&mut self, server: usize, recovered: usize) -> Checked {
        self.pass(10)?;
        self.within(10, "ID-8", |this| {
            let lost = this.missing_keys(this.state(server).expect("it runs"));
            (!lost.is_empty()).then(|| format!("the former cluster lacks the keys {lost:?}"))
        })?;
        for n in [&[server], &self.clients[..]].concat() {
            self.expect_advice(n, "split_cluster", ABANDON)?;
        }
        self.within(30, "ID-12", |this| {
            let unaware = this.servers.iter().find(|it| !this.contests(**it, recovered))?;
            Some(format!("{} has not noticed the recovery", this.machine(*unaware).name))
        })
    }

    /// Whether a server has had a leader beside the recovery of another one.
    fn contests(&self, server: usize, recovered: usize) -> bool {
        let contested = self.machine(server).tag("contested");
        contested.is_some() && contested == self.machine(recovered).tag("cluster")
    }

    /// Follows the advice of `split_cluster` at a client agent whose servers are gone.
    pub(super) fn join(&mut self, client: usize, server: usize) -> Checked {
        let addrs = vec![gossip_address(server)];
        self.network.operate(client, Call::Join { pool: PoolKind::Lan, addrs });
        self.expect_success("the join")
    }

    /// Follows the advice of `split_cluster` at a server.
    pub(super) fn abandon(&mut self, server: usize) -> Checked {
        // Only a server that sees the other side alive gives this advice.
        self.expect_advice(server, "split_cluster", "Choose the one to give up")?;
        self.network.abandon(server);
        let result = self.expect_success(ABANDON);
        // An election leaves the outcome unknown, so only the operator may repeat the call.
        let unknown = Response::from(Error::LeadershipLost);
        if self.network.operator_result.as_ref().is_none_or(|it| it.body != unknown.body) {
            return result;
        }
        self.network.abandon(server);
        self.expect_success(ABANDON)
    }

    pub(super) fn expect_superseded(&mut self, servers: &[usize]) -> Checked {
        servers.iter().try_for_each(|it| self.expect_halt(*it, "server_superseded", "ID-11"))
    }

    /// Starts empty servers in place of some that are out of service.
    pub(super) fn replace_all(&mut self, servers: &[usize]) {
        for &n in servers {
            self.servers.push(n);
            self.replace(n);
        }
    }
}

pub(super) const ABANDON: &str = "tribune operator raft abandon";
