//! Runs a datacenter like one in production: three servers, and a client agent that uses a follower.

use std::fs;
use std::ops::{Deref, DerefMut};

use crate::agent::{Agent, Place, eventually};
use crate::cluster::Cluster;
use crate::secure::secret;

/// How a datacenter is protected.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Mode {
    /// It trusts its network.
    Open,
    /// It runs with `-secure`. Requests and commands carry the management token, and commands use HTTPS.
    Secure,
}

/// A [`Cluster`] with its client agent.
pub struct Datacenter {
    /// The servers.
    pub cluster: Cluster,
    /// The client agent `c1`. It has a token for DNS.
    pub client: Agent,
    mode: Mode,
    configure: Box<dyn Fn(&mut Agent) + Send + Sync>,
}

impl Datacenter {
    /// Starts the agents, and waits until the three servers vote and the client agent uses a follower.
    pub fn start(mode: Mode) -> Self {
        Self::start_with(mode, |_| {})
    }

    /// Like [`start`](Self::start). `configure` changes each agent before its first start, also later ones.
    pub fn start_with(mode: Mode, configure: impl Fn(&mut Agent) + Send + Sync + 'static) -> Self {
        Self::start_at(mode, &[const { Place::here() }; 4], configure)
    }

    /// Like [`start_with`](Self::start_with). The servers run at the first three `places`, and the client agent at
    /// the fourth.
    pub fn start_at(
        mode: Mode,
        places: &[Place],
        configure: impl Fn(&mut Agent) + Send + Sync + 'static,
    ) -> Self {
        let client =
            Agent::prepare_at(places[3].clone(), "c1", &[&format!("-bind={}", places[3].ip)]);
        let configure = Box::new(configure);
        let mut all = Self { cluster: Cluster { servers: Vec::new() }, client, mode, configure };
        if mode == Mode::Secure {
            let key = all.client.run(&["keygen"]);
            fs::write(all.client.dir().join("key"), key).expect("the directory is writable");
        }
        places[..3].iter().for_each(|it| _ = all.prepare_server_at(it.clone()));
        all.servers.iter_mut().for_each(Agent::spawn);
        if mode == Mode::Secure {
            let first = &all.servers[0];
            eventually("there is a token", || first.data().join("management.token").exists());
            let token = secret(first, "management.token");
            all.servers.iter_mut().for_each(|it| it.token = Some(token.clone()));
        }
        all.wait_until_ready();
        all.wait_for_voters(3);
        all.cluster.admit(&mut all.client);
        (all.configure)(&mut all.client);
        all.client.spawn();
        all.client.wait_until_ready();
        // The server of a client agent is found by its views, which the oldest release lacks.
        if all.servers[0].get("/v1/agent/metrics").text().contains("views.subscribers") {
            all.put_client_at_follower();
        }
        all
    }

    /// Prepares another server without starting it. Returns its position. All servers join each other.
    pub fn prepare_server(&mut self) -> usize {
        self.prepare_server_at(Place::here())
    }

    fn prepare_server_at(&mut self, place: Place) -> usize {
        let stable = r#"-hcl=autopilot { server_stabilization_time = "1s" }"#;
        let position = self.cluster.prepare_at(place, &["-bootstrap-expect=3", stable]);
        let token = self.servers[0].token.clone();
        let (server, others) = self.cluster.servers.split_last_mut().expect("it was just added");
        for other in others {
            other.add_argument(format!("-retry-join={}", server.lan));
            server.add_argument(format!("-retry-join={}", other.lan));
        }
        if self.mode == Mode::Secure {
            let key = self.client.dir().join("key");
            server.add_argument("-secure");
            server.add_argument(format!("-cluster-key-file={}", key.display()));
            server.use_https();
            server.token = token;
        }
        (self.configure)(server);
        position
    }

    /// Starts another client agent, and waits until it accepts writes.
    pub fn add_client(&self, name: &str) -> Agent {
        self.add_client_at(Place::here(), name)
    }

    /// The same at another place.
    pub fn add_client_at(&self, place: Place, name: &str) -> Agent {
        let mut client = self.prepare_client_at(place, name);
        client.spawn();
        client.wait_until_ready();
        client
    }

    /// Prepares another client agent without starting it.
    pub fn prepare_client_at(&self, place: Place, name: &str) -> Agent {
        let bind = format!("-bind={}", place.ip);
        let mut client = Agent::prepare_at(place, name, &[&bind]);
        self.admit(&mut client);
        (self.configure)(&mut client);
        client
    }

    /// Returns the servers, and then the client agent.
    pub fn agents(&self) -> impl Iterator<Item = &Agent> {
        self.servers.iter().chain([&self.client])
    }

    /// Returns the server at which the client agent has its views. No other agent may have views.
    pub fn server_of_client(&self) -> usize {
        let mut found = Vec::new();
        eventually("a server has the views of the client agent", || {
            self.client.get("/v1/kv/__ready?stale");
            let has_views = |it: &Agent| it.is_running() && 0.0 < it.gauge("views.subscribers");
            found = (0..self.servers.len()).filter(|it| has_views(&self.servers[*it])).collect();
            !found.is_empty()
        });
        // A server that the agent has left forgets it only after a while. In doubt, assume the leader.
        found.into_iter().min_by_key(|it| *it != self.leader()).expect("the list is not empty")
    }

    /// Transfers the leadership if the client agent uses the leader. Returns the server that it uses.
    pub fn put_client_at_follower(&self) -> usize {
        let mut server = 0;
        eventually("the client agent uses a follower", || {
            server = self.server_of_client();
            let leads = server == self.leader();
            if leads {
                self.servers[server].put("/v1/operator/raft/transfer-leader", "");
            }
            !leads
        });
        server
    }
}

impl Cluster {
    /// Gives a client agent the addresses of the servers and, in a secure cluster, its tokens.
    fn admit(&self, client: &mut Agent) {
        client.arguments.extend(self.servers.iter().map(|it| format!("-retry-join={}", it.lan)));
        let leader = &self.servers[self.leader()];
        let Some(token) = &leader.token else { return };
        let mut invitation = Vec::new();
        eventually("the cluster issues join tokens", || {
            invitation = leader.cli(&["join-token", "create"]).stdout;
            !invitation.is_empty()
        });
        client.add_argument(format!("-join-token={}", String::from_utf8_lossy(&invitation).trim()));
        client.add_argument(format!("-hcl=acl {{ tokens {{ dns = {token:?} }} }}"));
        client.use_https();
        client.token = Some(token.clone());
    }
}

impl Deref for Datacenter {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Datacenter {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

/// Makes the tests `NAME::open` and `NAME::secure` of each function `NAME` that takes a [`Mode`].
#[macro_export]
macro_rules! in_both_modes {
    ($($(#[$attribute:meta])* $name:ident),+ $(,)?) => {$(
        mod $name {
            #[test]
            $(#[$attribute])*
            fn open() {
                super::$name($crate::datacenter::Mode::Open);
            }

            #[test]
            $(#[$attribute])*
            fn secure() {
                super::$name($crate::datacenter::Mode::Secure);
            }
        }
    )+};
}
