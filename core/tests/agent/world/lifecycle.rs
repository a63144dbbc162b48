//! Starting, stopping and pausing agents, and changing their disks and identities.

use tribune_base::id::Uuid;
use tribune_base::time::Duration;
use tribune_core::Input;
use tribune_core::security::Security;
use tribune_core::start::Start;
use tribune_raft as raft;
use tribune_shell::{Disk, Shell};

use super::{Host, World, plain_start};

impl World {
    /// Starts an agent from the content of its disk.
    pub fn start(&mut self, name: &str) {
        let (now, time, mut config) = (self.now, self.time(), self.config(name));
        if let Some(change) = self.changes.get(name) {
            change(std::sync::Arc::make_mut(&mut config.context));
        }
        if let Some(release) = self.releases.get(name) {
            config.version = (*release).into();
        }
        let host = self.hosts.get_mut(name).unwrap();
        host.incarnation += 1;
        let number = host.number + 1_000 * u128::from(host.datacenter - 1);
        let seed = u64::try_from(number).unwrap() << 32 | host.incarnation;
        host.stopped = false;
        let start = Start {
            entropy: self.tracks_writes.then_some(Uuid(seed.into())),
            security: self.tls.map(|tls| Security { tls, ..Security::default() }),
            ..plain_start(seed, now)
        };
        host.shell = Some(Shell::start(time, config, &mut host.disk, start));
        self.step(name, |_| {});
    }

    /// Starts a client agent called `c<number>`, which has not joined a pool.
    pub fn add_client(&mut self, number: u128) -> String {
        self.add_client_in(1, number)
    }

    pub fn add_client_in(&mut self, datacenter: u8, number: u128) -> String {
        let name = format!("c{number}");
        let mut host = Host::new(100 + number);
        (host.is_client, host.datacenter) = (true, datacenter);
        self.hosts.insert(name.clone(), host);
        self.start(&name);
        name
    }

    /// Starts a copy of a server at another address, with the same id, node name and disk.
    pub fn start_copy(&mut self, original: &str) -> String {
        let name = format!("{original}-copy");
        let it = &self.hosts[original];
        let copy = Host {
            address_changes: 9,
            alias: Some(original.to_owned()),
            disk: it.disk.clone(),
            ..Host::new(it.number)
        };
        self.hosts.insert(name.clone(), copy);
        self.start(&name);
        name
    }

    /// Crashes an agent. Its disk is kept.
    pub fn stop(&mut self, name: &str) {
        self.hosts.get_mut(name).unwrap().shell = None;
        self.break_calls(|_, it| it == name);
    }

    /// Starts a graceful shutdown.
    pub fn ask_to_stop(&mut self, name: &str) {
        self.input(name, Input::Stop);
    }

    /// Pauses an agent, like SIGSTOP. Its inputs are queued.
    pub fn pause(&mut self, name: &str) {
        self.hosts.get_mut(name).unwrap().backlog = Some(Vec::new());
    }

    /// Resumes a paused agent, which handles its timeouts before the queued inputs.
    pub fn resume(&mut self, name: &str) {
        let backlog =
            self.hosts.get_mut(name).unwrap().backlog.take().expect("the agent is paused");
        self.step(name, |_| {});
        for arrival in backlog {
            self.step(name, arrival);
        }
    }

    /// Lets a paused agent handle its timeouts, but none of the queued inputs.
    pub fn resume_briefly(&mut self, name: &str) {
        let backlog = self.hosts.get_mut(name).unwrap().backlog.take();
        self.step(name, |_| {});
        self.hosts.get_mut(name).unwrap().backlog = backlog;
    }

    /// Lets a paused agent finish the step in which it was paused: it gets an input before it reads the wall clock.
    pub fn finish_step(&mut self, name: &str) {
        let time = self.time();
        let shell = self.hosts.get_mut(name).unwrap().shell.as_mut().unwrap();
        shell.agent.handle(shell.clock(time), Input::DnsUsed);
    }

    /// Lets the wall clock of a host jump ahead, as it does in a suspend.
    pub fn advance_wall_clock(&mut self, name: &str, by: Duration) {
        self.hosts.get_mut(name).unwrap().ahead += by;
    }

    /// Makes a running server doubt the end of its log, as a late heartbeat for its predecessor does.
    pub fn repair_log(&mut self, name: &str) {
        self.step(name, |it| it.agent.begin_repair(Default::default()));
    }

    /// Erases an agent's disk.
    pub fn wipe(&mut self, name: &str) {
        self.hosts.get_mut(name).unwrap().disk = Disk::default();
    }

    /// Gives an agent a new node id at the same address.
    pub fn change_id(&mut self, name: &str) {
        self.hosts.get_mut(name).unwrap().id_changes += 1;
    }

    /// Gives an agent a new address with the same node id.
    pub fn change_address(&mut self, name: &str) {
        self.hosts.get_mut(name).unwrap().address_changes += 1;
    }

    /// Gives an agent a node name that differs from the name of its host.
    pub fn rename(&mut self, name: &str, node: &str) {
        self.hosts.get_mut(name).unwrap().alias = Some(node.to_owned());
    }

    /// Gives each of two agents the address of the other.
    pub fn exchange_addresses(&mut self, one: &str, other: &str) {
        for (name, place) in [(one, self.hosts[other].place), (other, self.hosts[one].place)] {
            self.hosts.get_mut(name).unwrap().place = place;
        }
    }

    /// Makes the leader `name` change the Raft configuration.
    pub fn change_configuration(&mut self, name: &str, change: raft::Change) {
        let now = self.now;
        self.step(name, move |it| it.agent.change_configuration(now, change).unwrap());
    }

    /// Restarts the given servers with a `peers.json` that lists only them.
    pub fn recover(&mut self, names: &[&str]) {
        let row = |it: &&str| serde_json::json!({ "id": self.id(it).to_string(), "address": self.address(it) });
        let peers = names.iter().map(row).collect::<serde_json::Value>().to_string();
        for name in names {
            self.stop(name);
            self.hosts.get_mut(*name).unwrap().disk.peers = Some(peers.clone());
            self.start(name);
        }
    }

    /// Restarts all agents with empty disks, and with `name` as the only server to join.
    pub fn reset_and_join(&mut self, name: &str) {
        self.join_target = Some(name.to_owned());
        for name in self.names() {
            self.stop(&name);
            self.wipe(&name);
            self.start(&name);
        }
    }

    /// Restarts all servers, which then take a snapshot and compact their log every `entries` entries.
    pub fn snapshots_every(&mut self, entries: u64) {
        self.snapshot_entries_min = entries;
        for name in self.names() {
            self.stop(&name);
            self.start(&name);
        }
    }
}
