//! Runs the servers of one datacenter as processes that reach each other over loopback.

use std::fs;
use std::net::SocketAddr;
use std::thread;
use std::time::Instant;

use crate::agent::{Agent, POLL_INTERVAL, Place, WAIT_MAX, eventually};

/// The servers of one datacenter, with the names `n1`, `n2` and so on.
#[derive(Debug)]
pub struct Cluster {
    /// The servers in the order of their names, running or not.
    pub servers: Vec<Agent>,
}

impl Cluster {
    /// Starts `count` servers that join the first one, and waits until they are ready.
    pub fn start(count: usize) -> Self {
        Self::start_at(&vec![Place::here(); count])
    }

    /// Like [`start`](Self::start), with one server at each of `places`.
    pub fn start_at(places: &[Place]) -> Self {
        let expect = format!("-bootstrap-expect={}", places.len());
        let mut cluster = Self { servers: Vec::new() };
        for place in places {
            cluster.prepare_at(place.clone(), &[&expect]);
        }
        for server in &mut cluster.servers {
            server.spawn();
        }
        cluster.wait_until_ready();
        cluster
    }

    /// Prepares another server that joins the first one, without starting it. Returns its position.
    pub fn prepare(&mut self, arguments: &[&str]) -> usize {
        self.prepare_at(Place::here(), arguments)
    }

    pub(crate) fn prepare_at(&mut self, place: Place, arguments: &[&str]) -> usize {
        let quick = "performance { raft_multiplier = 1 }";
        let bind = format!("-bind={}", place.ip);
        let mut all = vec!["-server", &bind, "-hcl", quick];
        all.extend(arguments);
        let name = format!("n{}", self.servers.len() + 1);
        let mut server = Agent::prepare_at(place, &name, &all);
        let first = self.servers.first().map_or(server.lan, |it| it.lan);
        server.add_argument(format!("-retry-join={first}"));
        self.servers.push(server);
        self.servers.len() - 1
    }

    /// Waits until all running servers accept writes.
    pub fn wait_until_ready(&mut self) {
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            self.servers.iter_mut().for_each(Agent::assert_runs);
            if self.servers.iter_mut().filter(|it| it.is_running()).all(Agent::is_ready) {
                return;
            }
            thread::sleep(POLL_INTERVAL);
        }
        let logs: String = self.servers.iter().map(Agent::log).collect();
        panic!("the servers are not ready:\n{logs}");
    }

    /// Returns the leader. Waits until all running servers agree on one that runs.
    pub fn leader(&self) -> usize {
        let mut leader = None;
        eventually("all servers know the same leader", || {
            let running: Vec<_> = self.servers.iter().filter(|it| it.is_running()).collect();
            let leaders: Vec<_> =
                running.iter().map(|it| it.get("/v1/status/leader").body).collect();
            let same = leaders.iter().all(|it| *it == leaders[0]);
            leader = self.servers.iter().position(|it| {
                it.is_running() && leaders[0] == format!("\"{}\"", it.server).into_bytes()
            });
            same && leader.is_some()
        });
        leader.expect("the servers agree on a leader")
    }

    /// Returns a running server that is not the leader.
    pub fn follower(&self) -> usize {
        let leader = self.leader();
        let follower = |it: &usize| *it != leader && self.servers[*it].is_running();
        (0..self.servers.len()).find(follower).expect("a cluster has followers")
    }

    /// Returns the HTTP addresses of all servers.
    pub fn http_addrs(&self) -> Vec<SocketAddr> {
        self.servers.iter().map(|it| it.http).collect()
    }

    /// Deletes the data directory of a server, which must be stopped.
    pub fn wipe(&mut self, server: usize) {
        let data = self.servers[server].data();
        fs::remove_dir_all(data).expect("the scratch directory is writable");
    }

    /// Waits until all running servers know `count` voters.
    #[track_caller]
    pub fn wait_for_voters(&self, count: usize) {
        for server in (0..self.servers.len()).filter(|it| self.servers[*it].is_running()) {
            eventually(&format!("there are {count} voters"), || self.voters(server) == count);
        }
    }

    /// Returns the number of voters that `server` knows.
    pub fn voters(&self, server: usize) -> usize {
        let peers = self.servers[server].get("/v1/status/peers");
        // The response is a list of addresses, each in two quotes.
        peers.text().matches('"').count() / 2
    }
}
