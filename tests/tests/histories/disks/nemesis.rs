//! Injects faults into the disks of servers, one at a time. It panics if the cluster does not recover from one.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::thread;
use std::time::{Duration, Instant};

use tribune_base::rng::Rng;
use tribune_tests::agent::{Agent, Response, WAIT_MAX, binary};
use tribune_tests::client::Client;

use super::files::{self, Kind, LOG, SNAPSHOTS, STATUS};
use crate::nemesis::end_faults;
use crate::setup::{SERVERS, Setup, name};

/// A fault of one server, unless it says otherwise.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    /// Cuts the power.
    CutOne,
    /// Cuts the power of all servers.
    CutAll,
    /// Lets a follower fall behind, and cuts its power when it has installed the leader's snapshot.
    CutAfterSnapshot,
    /// Fails a flush of the log, restarts the server, and cuts its power after further writes.
    FailFlush,
    /// Deletes a file.
    Lose(Kind),
    /// Gives a file an earlier content. A new file gets that of the newest earlier one.
    Revert(Kind),
}

pub(super) struct Nemesis<'a> {
    /// The name of the history.
    history: &'a str,
    all: &'a mut Setup,
    rng: Rng,
    /// The servers whose files it has damaged.
    damaged: BTreeSet<usize>,
    /// The number of calls of [`wait_for_write`](Self::wait_for_write).
    writes: u64,
}

impl<'a> Nemesis<'a> {
    pub(super) fn new(history: &'a str, seed: u64, all: &'a mut Setup) -> Self {
        let rng = Rng::stream(seed, "nemesis");
        Self { history, all, rng, damaged: BTreeSet::new(), writes: 0 }
    }

    /// Injects the faults in a random order. The servers lead in turn.
    pub(super) fn run(&mut self, faults: &[Fault]) {
        let mut faults = faults.to_vec();
        self.rng.shuffle(&mut faults);
        for (leader, fault) in (0..SERVERS).cycle().zip(faults) {
            let victim = self.choose_victim(fault, leader);
            self.note(&format!("{fault:?} at {}, while {} leads", name(victim), name(leader)));
            self.elect(leader);
            self.pause(Duration::from_millis(700));
            match fault {
                Fault::CutOne => self.cut_power(&[victim]),
                Fault::CutAll => self.cut_power(&Vec::from_iter(0..SERVERS)),
                Fault::CutAfterSnapshot => self.cut_after_snapshot(victim, leader),
                Fault::FailFlush => self.fail_flush(victim),
                Fault::Lose(kind) => self.damage(victim, leader, kind, false),
                Fault::Revert(kind) => self.damage(victim, leader, kind, true),
            }
            end_faults(self.all);
            self.wait_until_repaired();
        }
    }

    fn choose_victim(&mut self, fault: Fault, leader: usize) -> usize {
        let mut places = Vec::from_iter(0..SERVERS);
        match fault {
            Fault::CutOne | Fault::CutAll => {}
            Fault::CutAfterSnapshot => places.retain(|it| *it != leader),
            // Earlier releases do not survive these.
            Fault::FailFlush | Fault::Lose(_) | Fault::Revert(_) => {
                places.retain(|it| self.all.agent(*it).binary == binary());
            }
        }
        self.choose(places)
    }

    fn cut_power(&mut self, places: &[usize]) {
        self.assert_sound();
        self.all.at(places).for_each(|it| it.signal("KILL"));
        for server in self.all.at(places) {
            server.kill();
            server.loop_disk = Some(server.loop_disk.take().unwrap().cut_power());
        }
    }

    fn cut_after_snapshot(&mut self, victim: usize, leader: usize) {
        self.server(victim).kill();
        // The first of these may have been in progress.
        for _ in 0..2 {
            self.wait_for_snapshot(leader);
        }
        self.server(victim).spawn();
        self.wait_for_write(&[victim]);
        self.cut_power(&[victim]);
    }

    fn wait_for_snapshot(&mut self, place: usize) {
        let newest = |all: &mut Setup| files::list(all.agent(place), SNAPSHOTS).pop();
        let before = newest(self.all);
        self.wait("the leader saves a snapshot", |all| before < newest(all));
    }

    fn fail_flush(&mut self, victim: usize) {
        let server = self.server(victim);
        let deadline = Instant::now() + WAIT_MAX;
        // The log can go on in a segment that does not exist yet.
        while server.ended().is_none() {
            assert!(Instant::now() < deadline, "{} ignores a failed flush", name(victim));
            server.freeze();
            server.loop_disk.as_ref().unwrap().fail_writes(&files::list(server, LOG));
            server.signal("CONT");
            let retry = Instant::now() + Duration::from_secs(5);
            while server.ended().is_none() && Instant::now() < retry {
                thread::sleep(POLL_INTERVAL);
            }
            server.loop_disk.as_ref().unwrap().accept_writes();
        }
        server.kill();
        server.spawn();
        self.wait_for_write(&[victim]);
        self.cut_power(&[victim]);
    }

    /// In half of the cases, only the victim and one other server have the last writes, and that one starts last.
    fn damage(&mut self, victim: usize, leader: usize, kind: Kind, reverts: bool) {
        let mut earlier = BTreeMap::new();
        self.wait("the file exists", |all| {
            earlier = files::read(all.agent(victim), kind);
            !earlier.is_empty()
        });
        let changed = |server: &Agent| {
            let now = files::read(server, kind).into_iter();
            Vec::from_iter(now.filter(|it| earlier.get(&it.0) != Some(&it.1)).map(|it| it.0))
        };
        // These files change only with the term.
        if kind == STATUS {
            self.elect((leader + 1) % SERVERS);
            self.elect(leader);
        }
        self.wait("a file changes", |all| !changed(all.agent(victim)).is_empty());

        self.assert_sound();
        let lagging = (0..SERVERS).find(|it| ![victim, leader].contains(it)).unwrap();
        let is_bare_majority = self.rng.chance(1, 2);
        if is_bare_majority {
            self.server(lagging).kill();
            self.wait_for_write(&[victim]);
            self.all.datacenter.servers.iter_mut().for_each(Agent::kill);
        }
        let server = self.server(victim);
        server.kill();
        let (all, changed) = (files::list(server, kind), changed(server));
        let files = if reverts || self.rng.chance(1, 2) { changed } else { all };
        let file = self.choose(files);
        self.note(&format!("damages {}, bare majority: {is_bare_majority}", file.display()));
        if reverts {
            fs::write(&file, earlier.get(&file).or_else(|| earlier.values().next_back()).unwrap())
                .unwrap();
        } else {
            fs::remove_file(&file).unwrap();
        }
        rustix::fs::syncfs(File::open(file.parent().unwrap()).unwrap()).unwrap();
        self.damaged.insert(victim);

        self.server(victim).spawn();
        if self.rng.chance(1, 3) {
            self.pause(Duration::from_millis(300));
            self.note("cuts the power during the repair");
            self.cut_power(&[victim]);
            self.server(victim).spawn();
        }
        if is_bare_majority {
            self.server(lagging).spawn();
            thread::sleep(ELECTION_MAX);
        }
    }

    fn wait_until_repaired(&mut self) {
        self.wait_for_write(&Vec::from_iter(0..SERVERS));
        for place in 0..SERVERS {
            let data = self.server(place).data();
            self.wait(&format!("{} is repaired", name(place)), |all| {
                let voters = call(all.agent(place), "GET", "/v1/status/peers");
                voters.is_some_and(|it| it.json().as_array().unwrap().len() == SERVERS)
                    && !data.join("raft/wal/incomplete").exists()
            });
        }
        self.assert_sound();
        for place in &self.damaged {
            // A server stops if this folder shows that its damage keeps coming back.
            _ = fs::remove_dir_all(self.all.agent(*place).data().join(DAMAGED));
        }
    }

    /// Writes a key, and waits until these servers have applied that.
    fn wait_for_write(&mut self, places: &[usize]) {
        self.writes += 1;
        let (agent, path) =
            (self.all.client_places().start, format!("/v1/kv/nemesis/{}", self.writes));
        self.wait("a write succeeds", |all| call(all.agent(agent), "PUT", &path).is_some());
        for place in places {
            let applied = |all: &mut Setup| {
                call(all.agent(*place), "GET", &format!("{path}?stale")).is_some()
            };
            self.wait(&format!("{} has a new write", name(*place)), applied);
        }
    }

    fn elect(&mut self, place: usize) {
        let id = fs::read_to_string(self.server(place).data().join("node-id")).unwrap();
        let transfer = format!("/v1/operator/raft/transfer-leader?id={}", id.trim());
        self.wait(&format!("{} leads", name(place)), |all| {
            let server = all.agent(place);
            let leader = call(server, "GET", "/v1/status/leader");
            let leads = leader.is_some_and(|it| it.json() == server.server.to_string());
            if !leads {
                call(server, "PUT", &transfer);
            }
            leads
        });
        self.wait_for_write(&[place]);
    }

    /// Waits for a condition, as long as the cluster is sound.
    fn wait(&mut self, what: &str, mut condition: impl FnMut(&mut Setup) -> bool) {
        let deadline = Instant::now() + WAIT_MAX;
        while !condition(self.all) {
            assert!(Instant::now() < deadline, "waiting in vain until {what}");
            self.assert_sound();
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// No agent has stopped by itself, and only damaged servers find damage.
    fn assert_sound(&mut self) {
        assert!(self.all.stopped_agents().is_empty(), "an agent has stopped");
        for place in (0..SERVERS).filter(|it| !self.damaged.contains(it)) {
            let server = self.all.agent(place);
            let finds_damage = server.data().join(DAMAGED).exists()
                || server.log().contains("the disk has lost data");
            assert!(!finds_damage, "{} finds damage that no fault has caused", name(place));
        }
    }

    fn pause(&mut self, max: Duration) {
        thread::sleep(self.rng.up_to(max));
    }

    fn choose<T>(&mut self, mut items: Vec<T>) -> T {
        items.swap_remove(self.rng.below(items.len() as u64) as usize)
    }

    fn server(&mut self, place: usize) -> &mut Agent {
        &mut self.all.datacenter.servers[place]
    }

    #[allow(clippy::print_stdout, reason = "the test prints the faults of each history")]
    fn note(&self, text: &str) {
        println!("{}: {text}", self.history);
    }
}

/// Returns the response to a request, if it succeeds soon.
fn call(agent: &Agent, method: &str, path: &str) -> Option<Response> {
    let mut client = Client::of(&agent.caller(), Duration::from_secs(3));
    client.call(method, path, b"").ok().filter(|it| it.status == 200)
}

/// The folder in which a server keeps its damaged files.
const DAMAGED: &str = "raft/damaged";

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The time in which two servers elect a leader, if they can.
const ELECTION_MAX: Duration = Duration::from_secs(3);
