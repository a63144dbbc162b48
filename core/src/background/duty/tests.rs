//! A model of a cluster that follows the duties for a year, with the real table and without cryptography.

use tribune_base::id::{Index, Uuid};
use tribune_base::rng::Rng;
use tribune_base::secret::Digest;
use tribune_state::trust::{Command, Holder};
use tribune_state::{Entry, Store, has_failed};

use super::*;

/// An agent. The first of its keys has signed its certificate, and it trusts all of them.
#[derive(Clone, Debug, Default)]
struct Node {
    keys: Vec<KeyId>,
    version: u64,
    confirmed: u64,
    confirmed_at: Option<WallTime>,
    expires: WallTime,
    off_until: WallTime,
}

struct Cluster {
    store: Store,
    now: WallTime,
    /// The servers, and then the client agents.
    nodes: Vec<Node>,
    /// The key that has encrypted the secrets in the state.
    sealed_with: KeyId,
    rng: Rng,
}

impl Cluster {
    fn commit(&mut self, command: Command) -> bool {
        let entry = Entry { stamp: self.now, ..command.into() };
        let applied = self.store.apply(Index(self.store.index().0 + 1), &entry);
        !applied.outcomes.iter().any(has_failed)
    }

    fn confirm(&mut self, n: usize, version: u64) {
        let holder = Holder { id: id(n), name: format!("n{n}"), is_server: n < SERVERS, version };
        assert!(self.commit(Command::Confirm(holder)));
    }

    fn step_server(&mut self, n: usize, leads: bool) {
        let (stored, confirmed_at) = (&self.nodes[n].keys, self.nodes[n].confirmed_at);
        let server = ServerKeys { id: id(n), leads, is_secure: true, stored, confirmed_at };
        match server.next_step(&self.store.snapshot(), self.now) {
            Some(KeyStep::Adopt(keys)) => {
                let exists = |key| self.nodes[..SERVERS].iter().any(|it| it.keys.contains(key));
                assert!(keys.iter().all(exists), "a key is lost");
                self.nodes[n].keys = keys;
            }
            Some(KeyStep::Draw(mut keys)) => {
                keys.ids.push(Digest::of(&[&self.rng.draw().to_le_bytes()]));
                self.nodes[n].keys.clone_from(&keys.ids);
                // The leader may fail between the two.
                if self.rng.below(2) == 0 {
                    self.commit(Command::SetKeys(keys));
                }
            }
            Some(KeyStep::Reseal(keys)) => {
                self.sealed_with = self.nodes[n].keys[0];
                self.commit(Command::SetKeys(keys));
            }
            Some(KeyStep::Commit(keys)) => _ = self.commit(Command::SetKeys(keys)),
            Some(KeyStep::Confirm(version)) => {
                self.nodes[n].version = version;
                self.nodes[n].confirmed_at = Some(self.now);
                self.confirm(n, version);
            }
            None => {}
        }
        // A server signs its own certificate.
        self.nodes[n].expires = self.now + LIFETIME;
    }

    fn step_client(&mut self, n: usize) {
        let server = self.nodes[self.rng.below(SERVERS as u64) as usize].clone();
        let Node { expires, confirmed, version, .. } = self.nodes[n];
        if !is_renewal_due(expires, confirmed, server.version, self.now) || server.version < version
        {
            return;
        }
        self.confirm(n, version);
        // The response may be lost.
        if self.rng.below(4) != 0 {
            let (expires, off_until) = (self.now + LIFETIME, self.now);
            self.nodes[n] = Node { confirmed: version, expires, off_until, ..server };
        }
    }

    fn check(&self) {
        for node in &self.nodes {
            assert!(self.now < node.expires, "a certificate has expired at {}", self.now);
            let is_trusted = self.nodes.iter().all(|it| it.keys.contains(&node.keys[0]));
            assert!(is_trusted, "a certificate is refused at {}", self.now);
        }
        assert!(self.nodes[..SERVERS].iter().all(|it| it.keys.contains(&self.sealed_with)));
    }
}

fn id(n: usize) -> NodeId {
    NodeId(Uuid(n as u128 + 1))
}

#[test]
fn all_agents_accept_each_other_during_a_year_of_renewals_rotations_and_outages() {
    let (now, key) = (WallTime::default(), KeyId::default());
    let nodes = vec![Node { keys: vec![key], expires: now + LIFETIME, ..Node::default() }; 8];
    let rng = Rng::stream(1, "year");
    let mut cluster = Cluster { store: Store::default(), now, nodes, sealed_with: key, rng };
    for hour in 0..365 * 24 {
        cluster.now = cluster.now + Duration::from_hours(1);
        if hour % (30 * 24) == 10 * 24 {
            assert!(cluster.commit(Command::Rotate), "the previous rotation has not ended");
        }
        if hour % 50 == 49 {
            let n = cluster.rng.below(8) as usize;
            cluster.nodes[n].off_until = cluster.now + cluster.rng.up_to(Duration::from_hours(24));
        }
        let leader = cluster.rng.below(SERVERS as u64) as usize;
        for n in 0..cluster.nodes.len() {
            match n {
                _ if cluster.now < cluster.nodes[n].off_until => {}
                ..SERVERS => cluster.step_server(n, n == leader),
                _ => cluster.step_client(n),
            }
            cluster.check();
        }
    }
    // The first key, and twelve rotations of three stages.
    assert!(cluster.nodes.iter().all(|it| it.version == 37 && it.keys.len() == 1));
}

#[test]
fn a_server_whose_clock_is_ahead_of_the_leader_confirms_its_keys_once() {
    let (now, key) = (WallTime::default(), KeyId::default());
    let nodes = vec![Node { keys: vec![key], ..Node::default() }];
    let mut cluster =
        Cluster { store: Store::default(), now, nodes, sealed_with: key, rng: Rng::stream(1, "") };
    cluster.step_server(0, true);
    cluster.step_server(0, true);
    let later = now + LIFETIME;
    let server = ServerKeys {
        id: id(0),
        leads: false,
        is_secure: true,
        stored: &[key],
        confirmed_at: Some(later),
    };
    assert_eq!(server.next_step(cluster.store.view(), later), None);
}

const SERVERS: usize = 3;

#[test]
fn a_certificate_from_a_clock_that_was_ahead_is_renewed_before_it_is_refused() {
    let now = WallTime(1_700_000_000_000);
    let is_due = |minutes| is_renewal_due(now + Duration::from_mins(minutes) + LIFETIME, 1, 1, now);
    assert_eq!([0, 30, 59, 600].map(is_due), [false, false, true, true]);
}
