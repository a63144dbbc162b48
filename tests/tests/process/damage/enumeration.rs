//! Each kind of damage to each file of a server that has a write of a bare majority.
//!
//! With `TRIBUNE_ALL_DAMAGE=1`, that takes about a quarter of an hour. Otherwise each kind of file gets some kinds of damage.

use tribune_tests::agent::scratch;
use tribune_tests::child::clean_command;

use super::*;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Damage {
    Missing,
    Empty,
    Cut,
    Zeroed,
    Flipped,
    Older,
    /// It has the content of another file.
    Misdirected,
}

use Damage::{Cut, Empty, Flipped, Misdirected, Missing, Older, Zeroed};

/// Three stopped servers, and copies of their data directories.
struct Trial {
    cluster: Cluster,
    leader: usize,
    /// The only follower with the marker.
    victim: usize,
    behind: usize,
    /// Has a copy for each server, and `older` for the victim.
    copies: PathBuf,
}

impl Trial {
    fn new() -> Self {
        let mut cluster = start(3, &[]);
        fill(&cluster);
        let (leader, victim) = (cluster.leader(), cluster.follower());
        let (behind, copies) = (3 - leader - victim, scratch());
        cluster.servers[behind].kill();
        cluster.servers[victim].signal("STOP");
        copy(&cluster.servers[victim].data(), &copies.join("older"));
        cluster.servers[victim].signal("CONT");
        eventually("the marker is written", || {
            cluster.servers[leader].put("/v1/kv/m", MARKER).status == 200
        });
        cluster.servers.iter_mut().for_each(Agent::kill);
        for (n, server) in cluster.servers.iter().enumerate() {
            copy(&server.data(), &copies.join(n.to_string()));
        }
        cluster.prepare(&["-bootstrap-expect=3", SMALL]);
        Self { cluster, leader, victim, behind, copies }
    }

    /// The files of the victim, relative to its data directory.
    fn files(&self) -> Vec<PathBuf> {
        let root = self.copies.join(self.victim.to_string());
        let mut find = clean_command("find");
        let listed = find.arg(root).args(["-type", "f", "-size", "+0", "-printf", "%P\n"]).output();
        let listed = String::from_utf8(listed.unwrap().stdout).unwrap();
        let mut files = Vec::from_iter(listed.lines().map(PathBuf::from));
        files.sort();
        files
    }

    /// The segment with the marker.
    fn newest_segment(&self) -> PathBuf {
        let root = self.copies.join(self.victim.to_string());
        let has_marker = |it: &PathBuf| {
            fs::read(root.join(it)).unwrap().windows(MARKER.len()).any(|it| it == MARKER)
        };
        self.files().into_iter().find(|it| it.starts_with("raft/wal") && has_marker(it)).unwrap()
    }

    fn damage(&self, file: &Path, damage: Damage) {
        let path = self.cluster.servers[self.victim].data().join(file);
        let bytes = fs::read(&path).unwrap();
        let content = match damage {
            Missing => return fs::remove_file(&path).unwrap(),
            Flipped => return flip_bit(&path),
            Empty => Vec::new(),
            Cut => bytes[..(bytes.len() / 2).min(1_000)].to_vec(),
            Zeroed => vec![0; bytes.len()],
            Older => fs::read(self.copies.join("older").join(file)).unwrap_or_default(),
            Misdirected => {
                let all = self.files();
                let next = all.iter().cycle().skip_while(|it| *it != file).nth(1).unwrap();
                fs::read(self.copies.join(self.victim.to_string()).join(next)).unwrap()
            }
        };
        fs::write(path, content).unwrap();
    }

    #[expect(clippy::print_stderr, reason = "the output of a failed test names its case")]
    fn run(&mut self, files: &[PathBuf], damage: Damage) {
        eprintln!("{files:?}: {damage:?}");
        for (n, server) in self.cluster.servers[..3].iter().enumerate() {
            fs::remove_dir_all(server.data()).unwrap();
            copy(&self.copies.join(n.to_string()), &server.data());
        }
        _ = fs::remove_dir_all(self.cluster.servers[3].data());
        for file in files {
            self.damage(file, damage);
        }

        let Self { cluster, leader, victim, behind, .. } = self;
        for n in [*victim, *behind, 3] {
            cluster.servers[n].spawn();
        }
        let server = &cluster.servers[*behind];
        eventually("the server listens", || {
            server.try_call("GET", "/v1/status/leader", b"").is_ok()
        });
        let read = server.get("/v1/kv/m?raw");
        assert!(read.body == MARKER || read.status == 500, "{}: {}", read.status, read.text());

        cluster.servers[*leader].spawn();
        let mark = cluster.servers[*victim].data().join("raft/wal/incomplete");
        cluster.servers.iter().for_each(wait_for_marker);
        eventually("the repair ends", || !mark.exists());
        cluster.wait_for_voters(4);

        cluster.servers.iter_mut().for_each(Agent::kill);
        cluster.servers.iter_mut().for_each(Agent::spawn);
        cluster.servers.iter().for_each(wait_for_marker);
        cluster.servers.iter_mut().for_each(Agent::kill);
    }
}

fn copy(from: &Path, to: &Path) {
    assert!(clean_command("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[test]
#[ignore = "use .ci/run processes"]
fn no_damage_to_the_files_of_one_server_loses_a_write_or_needs_an_operator() {
    let mut trial = Trial::new();
    let files = trial.files();
    let below = |folder| Vec::from_iter(files.iter().filter(|it| it.starts_with(folder)).cloned());
    let (log, snapshots, newest) =
        (below("raft/wal"), below("raft/snapshots"), [trial.newest_segment()]);
    trial.run(&log[..1], Flipped);
    trial.run(&newest, Older);
    trial.run(&log, Missing);
    trial.run(&snapshots[1..], Cut);
    trial.run(&snapshots, Zeroed);
    if std::env::var_os("TRIBUNE_ALL_DAMAGE").is_some() {
        for file in files.chunks(1) {
            for damage in [Missing, Empty, Cut, Zeroed, Flipped, Older, Misdirected] {
                trial.run(file, damage);
            }
        }
    }
}
