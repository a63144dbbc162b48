//! Transcripts of small pools, in `testdata`: comments, commands, `----`, outputs.
//!
//! Packets take a millisecond and streams take four. Only packets and streams of isolated members are lost.
//! `UPDATE_GOLDEN=1` replaces the outputs; review the difference.

#![allow(clippy::unwrap_used)] // The whole file is a test.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use tribune_base::duration;
use tribune_base::id::{NodeId, Uuid};
use tribune_base::time::{Duration, Instant};
use tribune_gossip::message::Event;
use tribune_gossip::{Config, ExchangeId, Identity, MemberEvent, Output, Pool, QueryOptions, Tags};

#[test]
fn transcripts() {
    tribune_golden::check_scripts("tests/testdata", World::run);
}

#[test]
fn a_member_that_returns_from_isolation_makes_no_other_one_fail() {
    for millis in (20_000..45_000).step_by(500) {
        let mut world = World::default();
        for name in ["a", "b", "c", "d", "e"] {
            world.run(&format!("start {name}"));
        }
        for name in ["b", "c", "d", "e"] {
            world.run(&format!("join {name} a"));
        }
        for command in ["pass 3s", "isolate e", &format!("pass {millis}ms"), "heal"] {
            world.run(command);
        }
        let events = world.run("pass 10s");
        let is_wrong = |it: &str| it.contains("Failed") && !it.contains(" e");
        assert!(!events.lines().any(is_wrong), "after {millis} ms:\n{events}");
    }
}

/// The members, and the packets and streams between them.
#[derive(Default)]
struct World {
    now: Instant,
    serial: u64,
    members: BTreeMap<SocketAddr, Pool>,
    in_flight: BTreeMap<(Instant, u64), Delivery>,
    /// Members whose packets and streams are lost.
    isolated: BTreeSet<SocketAddr>,
    out: String,
}

/// A packet, or one direction of a stream.
enum Delivery {
    Packet { from: SocketAddr, to: SocketAddr, bytes: Bytes },
    Request { from: SocketAddr, to: SocketAddr, id: ExchangeId, bytes: Bytes },
    Answer { to: SocketAddr, id: ExchangeId, bytes: Option<Bytes> },
}

impl World {
    /// Runs one command:
    /// * `start NAME [addr=N] [id=N] [port=N] [dc=DC] [pool=POOL] [lazy]`: starts a member. A lazy one
    ///   probes once a minute.
    /// * `pass DURATION`: advances the time.
    /// * `join NAME OTHER`, `join-at N OTHER`, `leave NAME`, `force-leave NAME OTHER [prune]`
    /// * `tags NAME KEY=VALUE..`, `fire NAME EVENT PAYLOAD`, `query NAME QUERY`
    /// * `crash NAME`, `isolate NAME..`, `heal`
    /// * `members NAME`: lists the members that this one knows.
    fn run(&mut self, command: &str) -> String {
        let words: Vec<_> = command.split_whitespace().collect();
        let now = self.now;
        match words[0] {
            "start" => self.start(words[1], &words[2..]),
            "pass" => self.pass(duration::parse(words[1]).unwrap()),
            "join" => {
                let to = self.addr(words[2]);
                self.with(words[1], |it| it.join(now, [to]));
            }
            // For a member that shares its name with another one.
            "join-at" => {
                let (at, to) = (self.addr(&format!("@{}", words[1])), self.addr(words[2]));
                self.at(at, |it| it.join(now, [to])).unwrap();
            }
            "leave" => self.with(words[1], |it| it.leave(now)),
            "force-leave" => {
                let known = |it: &mut Pool| it.force_leave(now, words[2], words.len() == 4);
                let known = self.with(words[1], known);
                writeln!(self.out, "known: {known}").unwrap();
            }
            "tags" => {
                let tags: Tags = words[2..].iter().map(|it| pair(it)).collect();
                self.with(words[1], |it| it.set_tags(now, tags));
            }
            "fire" => {
                let payload = Bytes::copy_from_slice(words[3].as_bytes());
                let result = self.with(words[1], |it| it.fire(now, words[2], payload, false));
                writeln!(self.out, "fired: {result:?}").unwrap();
            }
            "query" => {
                let options = QueryOptions::default();
                self.with(words[1], |it| it.query(now, words[2], Bytes::new(), options)).unwrap();
            }
            "crash" => {
                self.members.remove(&self.addr(words[1]));
            }
            "isolate" => {
                let addrs: Vec<_> = words[1..].iter().map(|it| self.addr(it)).collect();
                self.isolated.extend(addrs);
            }
            "heal" => self.isolated.clear(),
            "members" => self.list(words[1]),
            other => panic!("unknown command: {other}"),
        }
        std::mem::take(&mut self.out)
    }

    fn start(&mut self, name: &str, options: &[&str]) {
        let option = |key: &str| options.iter().find_map(|it| it.strip_prefix(key));
        let number = name.bytes().next().unwrap() - b'a' + 1;
        let at = option("addr=").map_or(number, |it| it.parse::<u8>().unwrap());
        let id = option("id=").map_or_else(|| u128::from(number), |it| it.parse().unwrap());
        let dc = option("dc=").unwrap_or("dc1");
        let addr = SocketAddr::from(([10, 0, 0, at], 8301));
        let port = option("port=").map(|it| (Arc::from("port"), Arc::from(it)));
        let tags: Tags = [(Arc::from("dc"), Arc::from(dc))].into_iter().chain(port).collect();
        let me = Identity::new(name, NodeId(Uuid(id)), addr, tags);
        let mut config = Config::lan(option("pool=").unwrap_or(dc));
        if option("pool=").is_some() {
            config.datacenter = Some(dc.into());
        }
        if options.contains(&"lazy") {
            config.probe_interval = Duration::from_secs(60);
        }
        self.members.insert(addr, Pool::new(config, me, u64::from(at), self.now));
    }

    fn pass(&mut self, duration: Duration) {
        let end = self.now + duration;
        loop {
            let delivery = self.in_flight.first_key_value().map(|((at, _), _)| *at);
            let timer =
                self.members.iter().filter_map(|(addr, it)| Some((it.poll_timeout()?, *addr)));
            let timer = timer.min();
            let at = delivery.into_iter().chain(timer.map(|(at, _)| at)).min();
            let Some(at) = at.filter(|it| *it <= end) else { break };
            self.now = self.now.max(at);
            if delivery == Some(at) {
                let (_, delivery) = self.in_flight.pop_first().unwrap();
                self.deliver(delivery);
            } else if let Some((_, addr)) = timer {
                let now = self.now;
                self.at(addr, |it| it.handle_timeout(now));
            }
        }
        self.now = end;
    }

    fn deliver(&mut self, delivery: Delivery) {
        let now = self.now;
        match delivery {
            Delivery::Packet { from, to, bytes } => {
                self.at(to, |it| it.handle_packet(now, from, bytes));
            }
            Delivery::Request { from, to, id, bytes } => {
                let answer =
                    self.at(to, |it| it.handle_exchange(now, from, bytes, |_| false)).flatten();
                self.send(
                    Duration::from_millis(1),
                    Delivery::Answer { to: from, id, bytes: answer },
                );
            }
            Delivery::Answer { to, id, bytes } => {
                self.at(to, |it| it.exchanged(now, id, bytes));
            }
        }
    }

    fn send(&mut self, delay: Duration, delivery: Delivery) {
        self.serial += 1;
        self.in_flight.insert((self.now + delay, self.serial), delivery);
    }

    fn with<T>(&mut self, name: &str, act: impl FnOnce(&mut Pool) -> T) -> T {
        self.at(self.addr(name), act).unwrap()
    }

    fn at<T>(&mut self, addr: SocketAddr, act: impl FnOnce(&mut Pool) -> T) -> Option<T> {
        let result = act(self.members.get_mut(&addr)?);
        while let Some(output) = self.members.get_mut(&addr).and_then(Pool::poll_output) {
            self.perform(addr, output);
        }
        Some(result)
    }

    fn perform(&mut self, from: SocketAddr, output: Output) {
        let is_isolated = self.isolated.contains(&from);
        let now = self.now;
        let name = self.members[&from].local().name.clone();
        let at = format!("{:>9.3}s {name}:", now.since_start().as_secs_f64());
        let out = &mut self.out;
        match output {
            Output::Packet { to, bytes } => {
                if !is_isolated && !self.isolated.contains(&to) {
                    self.send(Duration::from_millis(1), Delivery::Packet { from, to, bytes });
                }
            }
            Output::Exchange { id, to, request, timeout } => {
                if is_isolated || self.isolated.contains(&to) {
                    self.send(timeout, Delivery::Answer { to: from, id, bytes: None });
                } else if self.members.contains_key(&to) {
                    let delivery = Delivery::Request { from, to, id, bytes: request };
                    self.send(Duration::from_millis(3), delivery);
                } else {
                    self.send(
                        Duration::from_millis(2),
                        Delivery::Answer { to: from, id, bytes: None },
                    );
                }
            }
            Output::Member(MemberEvent { change, member }) => writeln!(
                out,
                "{at} {change:?} {} ({}, incarnation {})",
                member.name, member.status, member.incarnation
            )
            .unwrap(),
            Output::Event(Event { ltime, name, payload, .. }) => {
                writeln!(out, "{at} event {} {payload:?} at {ltime}", &*name).unwrap();
            }
            Output::Joined { addr, result } => {
                let result = result.map_err(|it| it.to_string());
                writeln!(out, "{at} joined {addr}: {result:?}").unwrap();
            }
            Output::Left => writeln!(out, "{at} left").unwrap(),
            Output::Conflict { name, other, reason } => {
                writeln!(out, "{at} conflict with {name} at {other}: {reason}").unwrap();
            }
            Output::Query(query) => {
                let answer = Bytes::copy_from_slice(name.as_bytes());
                self.at(from, |it| it.answer(now, &query, answer)).unwrap().unwrap();
            }
            Output::Answer { from, payload, .. } => {
                writeln!(out, "{at} answer {payload:?} from {from}").unwrap();
            }
            Output::QueryEnded { .. } => writeln!(out, "{at} no more answers").unwrap(),
        }
    }

    fn list(&mut self, name: &str) {
        for it in self.members[&self.addr(name)].members() {
            let tags: Vec<_> =
                it.tags.iter().map(|(key, value)| format!("{key}={value}")).collect();
            writeln!(
                self.out,
                "{} {} {} incarnation {} at {} {}",
                it.name,
                it.addr,
                it.status,
                it.incarnation,
                it.status_ltime,
                tags.join(",")
            )
            .unwrap();
        }
    }

    /// The address of a member, or the address that it would have.
    fn addr(&self, name: &str) -> SocketAddr {
        if let Some(at) = name.strip_prefix('@') {
            return SocketAddr::from(([10, 0, 0, at.parse().unwrap()], 8301));
        }
        let named = |(_, it): &(&SocketAddr, &Pool)| &*it.local().name == name;
        let found = self.members.iter().find(named).map(|(addr, _)| *addr);
        found.unwrap_or_else(|| {
            let number = name.bytes().next().unwrap() - b'a' + 1;
            SocketAddr::from(([10, 0, 0, number], 8301))
        })
    }
}

fn pair(text: &str) -> (Arc<str>, Arc<str>) {
    let (key, value) = text.split_once('=').unwrap();
    (key.into(), value.into())
}
