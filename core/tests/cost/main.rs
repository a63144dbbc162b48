//! The memory that one request takes, measured with a counting allocator.
//!
//! Each request of the permission matrix and of `requests.txt` grows in random ways, and is sent without a token
//! and with the management token. A cost that multiplies two parts of a request, or a part and the rows, exceeds
//! the bound. `SEED=7` draws other requests.

#![allow(clippy::unwrap_used, unreachable_pub)]

#[cfg(feature = "planted-bugs")]
mod growth;
mod sample;
mod server;
#[allow(dead_code, unused_imports, reason = "the tests of agents use the rest")]
#[path = "../agent/world/mod.rs"]
mod world;

use allocation_counter::measure;
use tribune_api::http::Method;
use tribune_api::plan::WriteAnswer;
use tribune_base::rng::Rng;
use tribune_core::Call;
use tribune_golden::depth;
use tribune_state::{Command, Entry, txn};

use crate::sample::Sample;
use crate::server::{ROOT, Server};
use crate::world::{World, kv_set, secs, write_call};

/// A request takes at most `REQUEST_FACTOR` times its length, plus `ROWS_FACTOR` times the length of the rows
/// that it may read, plus `FIXED`. A refused request may read no rows.
const REQUEST_FACTOR: u64 = 150;
const ROWS_FACTOR: u64 = 30;
/// This covers the limits of the test's server, and the parser of regular expressions.
const FIXED: u64 = 3 << 20;

/// The first 2 MiB of a long list are rendered at once, also with indentation.
const FIRST_PIECE: u64 = 16 << 20;

/// All allocations together may be this many times the greatest memory in use. They are a measure of time.
const TURNOVER: u64 = 10;

#[test]
fn the_memory_for_a_request_to_any_endpoint_is_proportional_to_its_length() {
    let mut trial = Trial::new("endpoints");
    let mut server = Server::with_instances(1);
    // Only the first request of a process builds the description of the API, and another test may send that one.
    let description = matrix().find(|it| it.to_string().contains("/v1/openapi")).unwrap();
    let request = server.request(&description, ROOT);
    server.answer(&request);
    for sample in matrix() {
        let changes = sample.method != Method::Get;
        trial.grow(&mut server, sample, 2);
        if changes {
            server = Server::with_instances(1);
        }
    }
    trial.finish();
}

#[test]
fn no_answer_multiplies_the_rows_of_the_catalog() {
    reads_after_writes("catalog");
}

#[test]
fn no_answer_multiplies_the_rows_of_the_other_tables() {
    reads_after_writes("other");
}

/// Stores the largest accepted form of each write in a section of `requests.txt`, and then sends all reads.
/// A shallow search draws some of the writes.
fn reads_after_writes(section: &str) {
    let mut trial = Trial::new(section);
    let mut writes = requests(section);
    let count = depth::seeds(writes.len() as u64) as usize;
    if count < writes.len() {
        trial.rng.shuffle(&mut writes);
    }
    for write in writes.into_iter().take(count) {
        let mut server = Server::with_instances(150);
        let path = write.to_string();
        assert!(trial.grow(&mut server, write, usize::MAX) < 400, "{path} is invalid");
        for read in matrix().filter(|it| it.method == Method::Get).chain(requests("reads")) {
            trial.send(&mut server, &read, ROOT);
        }
    }
    trial.finish();
}

#[test]
fn the_parameters_of_a_read_do_not_multiply_its_rows() {
    let mut trial = Trial::new("reads");
    let mut server = Server::with_instances(150);
    for read in requests("reads") {
        let path = read.to_string();
        assert!(trial.grow(&mut server, read, usize::MAX) < 400, "{path} is invalid");
    }
    trial.finish();
}

/// An earlier release has admitted the transaction.
#[test]
fn followers_and_a_replay_apply_a_transaction_without_building_its_results() {
    let mut world = World::of(3);
    world.run(secs(5));
    let (leader, follower) = (world.leader().unwrap(), world.follower());
    let write = |commands: Vec<Command>| {
        let Call::Write(mut write) = write_call(kv_set("", "")) else { unreachable!() };
        (write.entry, write.answer) = (Entry { atomic: true, ..commands.into() }, WriteAnswer::Txn);
        Call::Write(write)
    };
    let value = "v".repeat(1_000);
    world.call(&leader, write((0..2_000).map(|n| kv_set(&format!("t/{n}"), &value)).collect()));
    world.run(secs(1));

    world.pause(&follower);
    let mut commands = vec![txn::Command::Read(txn::Read::GetTree("t/".into())).into(); 127];
    commands.push(kv_set("done", ""));
    let sent = world.call(&leader, write(commands));
    world.run(secs(1) / 10);
    let response = world.reply(sent);
    let text = String::from_utf8_lossy(&response.body);
    assert_eq!(response.status, 500);
    assert!(text.contains("has taken effect") && text.contains("limits.answer_max_size"), "{text}");

    let has_key =
        |world: &World| world.agent(&follower).view().snapshot.all().kv_get(b"done").1.is_some();
    assert!(!has_key(&world));
    let catching_up = measure(|| {
        world.resume(&follower);
        world.run(secs(1) / 10);
    });
    assert!(has_key(&world));
    assert!(catching_up.bytes_max < 256 << 10, "{catching_up:?}");

    world.stop(&follower);
    let replay = measure(|| {
        world.start(&follower);
        world.run(secs(2));
    });
    assert!(has_key(&world));
    // Besides the log that the disk has read: the state, and the entry that has written it.
    let log_len = 2_000 * value.len() as u64;
    assert!(replay.bytes_max - log_len < 6 << 20, "{replay:?}");
}

#[test]
fn the_change_log_keeps_few_old_versions_of_a_large_row() {
    let mut store = tribune_state::Store::default();
    let kept = measure(|| {
        for n in 0..100 {
            let address = format!("{n}{}", "a".repeat(1 << 20));
            let node =
                tribune_state::Registration { node: "n".into(), address, ..Default::default() };
            store.apply(store.index().next(), &Command::from(node).into());
        }
    });
    assert!(kept.bytes_current < 32 << 20, "{kept:?}");
}

/// A request for each endpoint.
fn matrix() -> impl Iterator<Item = Sample> {
    let lines = include_str!("../agent/acl/matrix.txt").lines();
    lines.filter(|it| !it.is_empty() && !it.starts_with('#')).map(|line| {
        let columns: Vec<_> = line.split('|').map(str::trim).collect();
        Sample::parse(columns[0], columns.get(3).unwrap_or(&""))
    })
}

fn requests(section: &str) -> Vec<Sample> {
    let text = include_str!("requests.txt").split(&format!("\n[{section}]\n")).nth(1).unwrap();
    let text = text.split("\n[").next().unwrap().replace("\n  ", " ");
    let lines = text.lines().filter(|it| !it.is_empty());
    lines
        .map(|it| it.split_once(" | ").unwrap_or((it, "")))
        .map(|it| Sample::parse(it.0, it.1))
        .collect()
}

/// Draws requests, and collects those that exceed the bound.
struct Trial {
    rng: Rng,
    failures: Vec<String>,
}

impl Trial {
    fn new(name: &str) -> Self {
        #[allow(clippy::disallowed_methods, reason = "the seed is an input of the test")]
        let seed = std::env::var("SEED").map_or(1, |it| it.parse().unwrap());
        Self { rng: Rng::stream(seed, name), failures: Vec::new() }
    }

    /// Lets up to `count` parts of a request grow, one after the other. A part stays large if the server still
    /// accepts the request. Returns the status of the original request.
    fn grow(&mut self, server: &mut Server, mut sample: Sample, count: usize) -> u16 {
        let status = self.send(server, &sample, ROOT);
        let mut parts = sample.parts();
        self.rng.shuffle(&mut parts);
        for part in parts.iter().take(count) {
            // Names have a limit, so a short form of the part may pass where a long one does not.
            for len in [16_000, 900] {
                let grown = sample.grown(part, len, &mut self.rng);
                self.send(server, &grown, "");
                if self.send(server, &grown, ROOT) == status {
                    sample = grown;
                    break;
                }
            }
        }
        status
    }

    /// Returns the status.
    fn send(&mut self, server: &mut Server, sample: &Sample, token: &str) -> u16 {
        let (request, rows) = (server.request(sample, token), server.rows_len());
        let mut answer = (0, false);
        let used = measure(|| answer = server.answer(&request));
        let (status, has_pieces) = answer;
        let len = (request.path.len() + request.query.len() + request.body.len()) as u64;
        let rows = if token.is_empty() && 400 <= status { 0 } else { rows };
        let max = REQUEST_FACTOR * len
            + ROWS_FACTOR * rows
            + if has_pieces { FIRST_PIECE } else { FIXED };
        if max < used.bytes_max || TURNOVER * max < used.bytes_total {
            self.failures.push(format!(
                "{sample} ({len} bytes, token {token:?}, status {status}, {rows} bytes of rows) \
                 takes {} bytes, and {} in total; the bound is {max}",
                used.bytes_max, used.bytes_total
            ));
        }
        status
    }

    fn finish(self) {
        assert!(self.failures.is_empty(), "{}", self.failures.join("\n"));
    }
}
