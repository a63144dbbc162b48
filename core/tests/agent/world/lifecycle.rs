//! Starting, stopping and pausing agents, and changing their disks and identities.

use tribune_base::id::Uuid;
use tribune_core::security::Security;
use tribune_core::shell::Start;
use tribune_core::{Agent, Input, Restored};
use tribune_raft as raft;
use tribune_state::Store;

use super::{Arrival, Disk, Host, World, plain_start};

impl World {
    /// Starts an agent from the content of its disk.
    pub fn start(&mut self, name: &str) {
        let (now, config) = (self.now, self.config(name));
        let host = self.hosts.get_mut(name).unwrap();
        host.incarnation += 1;
        let store = match &host.disk.snapshot {
            Some((_, bytes)) => Store::restore([bytes.clone()]).unwrap(),
            None => Store::default(),
        };
        let mut restored = host.disk.raft.clone();
        restored.snapshot = host.disk.snapshot.as_ref().map(|(meta, _)| meta.clone());
        let (recover, files) = (host.recover.clone(), host.disk.files());
        let restored = Restored { store, raft: restored, recover, files, ..Restored::default() };
        let number = host.number + 1_000 * u128::from(host.datacenter - 1);
        let seed = u64::try_from(number).unwrap() << 32 | host.incarnation;
        host.stopped = false;
        let start = Start {
            entropy: self.tracks_writes.then_some(Uuid(seed.into())),
            security: self.tls.map(|tls| Security { tls, ..Security::default() }),
            ..plain_start(seed, now)
        };
        host.agent = Some(Agent::start(config, restored, start).agent);
        self.drain(name);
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
        self.hosts.get_mut(name).unwrap().agent = None;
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
        let now = self.now;
        self.hosts
            .get_mut(name)
            .unwrap()
            .agent
            .as_mut()
            .expect("the agent is running")
            .handle_timeout(now);
        self.drain(name);
        for arrival in backlog {
            match arrival {
                Arrival::Input(input) => self.input(name, input),
                Arrival::Forward { id, wait, forward } => {
                    self.handle_forwarded(name, id, wait, forward);
                }
            }
        }
    }

    /// Makes a running server doubt the end of its log, as a late heartbeat for its predecessor does.
    #[allow(deprecated, reason = "no input has this effect on a running server")]
    pub fn repair_log(&mut self, name: &str) {
        self.hosts.get_mut(name).unwrap().agent.as_mut().unwrap().repair_log();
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
        let agent = self.hosts.get_mut(name).unwrap().agent.as_mut().unwrap();
        agent.change_configuration(self.now, change).unwrap();
        self.drain(name);
    }

    /// Restarts the given servers with a forced Raft configuration that contains only them.
    pub fn recover(&mut self, names: &[&str]) {
        let voters = names.iter().map(|it| (self.id(it), self.address(it)));
        let survivors = raft::Configuration::of_voters(voters);
        let survivors = raft::Configuration { clusters: Vec::new(), ..survivors };
        for name in names {
            self.stop(name);
            self.hosts.get_mut(*name).unwrap().recover = Some(survivors.clone());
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
