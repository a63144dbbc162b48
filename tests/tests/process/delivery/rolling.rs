//! `-max-parallel`, `-min-healthy-time` and `-fall-back`.

use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, TryRecvError};
use std::thread;
use std::time::Duration;

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};
use tribune_tests::delivery::{Running, Workplace};
use tribune_tests::ports::Ports;

use crate::tokens::Token;

/// An instance whose program notes each start in the file `starts`, and needs a number in `shop/pool`.
pub(super) fn instance(
    place: &Workplace,
    agent: &Agent,
    id: u8,
    flags: &str,
    program: &str,
) -> Running {
    let line = format!(
        "env -prefix=shop/ -report=shop -report-id=i{id} -cache-dir=cache{id} -exec-kill-signal=SIGTERM {flags}"
    );
    place.spawn_at(
        agent,
        &line,
        &["sh", "-c", &format!(r#"echo "$pool" >> starts; [ "$pool" -ge 0 ] && exec {program}"#)],
    )
}

pub(super) fn starts(place: &Workplace, value: &str) -> usize {
    place.read("starts").lines().filter(|it| *it == value).count()
}

#[track_caller]
pub(super) fn expect_states(agent: &Agent, state: &str, count: usize) {
    eventually(&format!("{count} instances are {state}"), || {
        let text = String::from_utf8(agent.cli(&["delivery", "status", "shop"]).stdout).unwrap();
        text.lines().filter(|it| it.split_whitespace().nth(1) == Some(state)).count() == count
    });
}

fn serves(address: SocketAddr) -> bool {
    let answer = TcpStream::connect(address).and_then(|mut it| {
        it.write_all(b"HEAD /starts HTTP/1.0\r\n\r\n").and_then(|()| io::read_to_string(it))
    });
    answer.is_ok_and(|it| it.contains(" 200 OK"))
}

/// Starts `haproxy` at `address(0)`, in front of the next twenty.
fn proxy(place: &Workplace, address: impl Fn(u8) -> SocketAddr) -> Running {
    let servers: String = (1..=20).map(|n| format!("server s{n} {}\n", address(n))).collect();
    let options =
        "mode http\nbalance roundrobin\nretry-on all-retryable-errors\noption redispatch 1";
    place.write(
        "haproxy.cfg",
        format!("global\nmaxconn 100\nlisten shop\nbind {}\n{options}\n{servers}", address(0)),
    );
    place.start(clean_command("haproxy").args(["-db", "-f"]).arg(place.dir.join("haproxy.cfg")))
}

fn change_twenty_instances(kills_leader: bool) {
    let (mut all, ports) = (Datacenter::start(Mode::Secure), Ports::reserve());
    let (place, port) = (Workplace::new(all.client.http), ports.list()[0]);
    let address = |n| SocketAddr::from(([127, 0, 1, 1 + n], port));
    let rules = r#"key_prefix "shop/" { policy = "read" } key_prefix "delivery/shop/" { policy = "write" } session "c1" { policy = "write" }"#;
    let flags = format!(
        "-max-parallel=1 -fall-back -min-healthy-time=3s -consul-token={}",
        Token::new(&all.client, rules).secret
    );
    all.client.put("/v1/kv/shop/pool", "10");
    let spawn = |n| {
        instance(&place, &all.client, n, &flags, &format!("busybox httpd -f -p {}", address(n)))
    };
    let _running: Vec<_> = (1..=20).map(spawn).chain([proxy(&place, address)]).collect();
    expect_states(&all.client, "applied", 20);
    eventually("all serve", || (0..=20).all(|n| serves(address(n))));
    let disturb = |all: &mut Datacenter| {
        let leader = all.leader();
        if kills_leader {
            all.servers[leader].kill();
            all.servers[leader].spawn();
            all.wait_until_ready();
        }
    };
    thread::scope(|scope| {
        let (_changing, end) = mpsc::channel::<()>();
        scope.spawn(move || {
            while end.try_recv() == Err(TryRecvError::Empty) {
                let is_down = |n: &u8| TcpStream::connect(address(*n)).is_err();
                let down: Vec<_> = (1..=20).filter(is_down).collect();
                assert!(down.len() < 2 || !down.iter().all(is_down), "{down:?} are down together");
                assert!(serves(address(0)), "a request is lost");
                thread::sleep(Duration::from_millis(200));
            }
        });
        all.client.put("/v1/kv/shop/pool", "ten");
        disturb(&mut all);
        expect_states(&all.client, "waiting", 19);
        place
            .spawn_at(&all.client, "delivery status -wait shop", &[])
            .ends(2, "the program has ended");
        all.client.put("/v1/kv/shop/pool", "10");
        expect_states(&all.client, "applied", 20);

        (1..400).for_each(|n| place.write(&format!("c/key{n}"), "x"));
        place.write("c/pool", "2O");
        let apply = place.spawn_at(&all.client, "kv apply -prefix=shop -quiet -verify=shop c", &[]);
        apply.expect("written");
        disturb(&mut all);
        apply.ends(2, "The changes are rolled back");
        expect_states(&all.client, "applied", 20);

        place.write("c/pool", "20");
        let apply = place.spawn_at(&all.client, "kv apply -prefix=shop -quiet -verify=shop c", &[]);
        for count in [5, 10, 15] {
            eventually("the change spreads", || count <= starts(&place, "20"));
            disturb(&mut all);
        }
        apply.ends(0, "20 of 20 applied");
    });
    assert_eq!(["ten", "2O", "10", "20"].map(|it| starts(&place, it)), [1, 1, 22, 20]);
    assert!((1..=20).all(|n| serves(address(n))));
}

#[test]
#[ignore = "needs haproxy and busybox: use .ci/run processes"]
fn a_fatal_value_starts_in_one_of_twenty_instances() {
    change_twenty_instances(false);
}

#[test]
#[ignore = "needs haproxy and busybox: use .ci/run processes"]
fn a_fatal_value_starts_in_one_of_twenty_instances_while_leaders_die() {
    change_twenty_instances(true);
}

#[test]
#[ignore = "use .ci/run processes"]
fn instances_that_a_value_has_ended_stay_listed_and_keep_their_good_copies() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    agent.put("/v1/kv/shop/pool", "10");
    let all = [1, 2, 3].map(|n| instance(&place, &agent, n, "", "sleep 600"));
    expect_states(&agent, "applied", 3);
    agent.put("/v1/kv/shop/pool", "ten");
    place.spawn("delivery status -wait shop", &[]).ends(2, "has failed with the current keys");
    all.into_iter().for_each(|it| _ = it.ends(2, ""));
    expect_states(&agent, "failed", 3);
    place
        .spawn(
            "env -once -consul-addr=127.0.0.1:1 -prefix=shop/ -cache-dir=cache1 printenv pool",
            &[],
        )
        .ends(0, "\n10\n");
    agent.put("/v1/kv/shop/pool", "11");
    assert_eq!(agent.run(&["delivery", "status", "shop"]).lines().count(), 1);
    place.spawn("env -once -prefix=shpo/ true", &[]).ends(0, "there are no keys under \"shpo/\"");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_halt_outlasts_restarts_until_an_operator_resumes_and_a_killed_instance_frees_its_turn() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    agent.put("/v1/kv/shop/pool", "10");
    place.write("ready10", "");
    let spawn = |n| instance(&place, &agent, n, "-max-parallel=1", "tail -f ready$pool");
    let mut all = [0, 1, 2].map(spawn);
    expect_states(&agent, "applied", 3);
    agent.put("/v1/kv/shop/pool", "11");
    expect_states(&agent, "waiting", 2);
    eventually("one has ended", || all.iter_mut().any(Running::has_ended));
    let ended = all.iter_mut().position(Running::has_ended).unwrap();
    all[ended] = spawn(ended as u8);
    all[ended].expect("using the last good keys");
    eventually("it runs on its copy", || starts(&place, "10") == 4);
    assert_eq!(starts(&place, "11"), 1);

    place.write("ready11", "");
    agent.run(&["delivery", "resume", "shop"]);
    eventually("one tries again", || 2 <= starts(&place, "11"));
    let holder = agent.get("/v1/kv/delivery/shop/.rollout/turn-0?raw");
    all[holder.text()[1..].parse::<usize>().unwrap()].signal("KILL");
    expect_states(&agent, "applied", 2);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_file_returns_to_its_good_keys_and_still_follows_services() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    agent.put("/v1/kv/shop/pool", "10");
    place.write("in", "{{ key `shop/pool` | parseInt }} {{ len (service `web`) }}");
    let spawn = |flag: &str| {
        place.spawn(
            &format!("template -report=shop -cache-dir=cache {flag}"),
            &["-template=in:out:grep -qv ^13 out"],
        )
    };
    spawn("-max-parallel=1").ends(15, "would freeze the services");
    let running = spawn("-fall-back");
    expect_states(&agent, "applied", 1);
    agent.put("/v1/kv/shop/pool", "13");
    running.expect("using the last good keys: the command has failed");
    agent.put("/v1/agent/service/register", r#"{"Name":"web"}"#);
    place.expect("out", "10 1");
    expect_states(&agent, "failed", 1);
    agent.put("/v1/kv/shop/pool", "14");
    expect_states(&agent, "applied", 1);

    drop(running);
    agent.put("/v1/kv/shop/pool", "ten");
    place.write("out", "");
    let _running = spawn("-fall-back");
    place.expect("out", "14 1");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_failure_counts_although_a_child_lingers_or_the_instance_is_paused() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    agent.put("/v1/kv/shop/pool", "0");
    place.write("run0", "exec sleep 600");
    place.write("run1", "trap '' TERM; sleep 8 & exit 1");
    place.write("run2", "until [ -e paused ]; do sleep 0.1; done; exit 1");
    let running = instance(&place, &agent, 1, "-fall-back", "sh run$pool");
    expect_states(&agent, "applied", 1);
    agent.put("/v1/kv/shop/pool", "1");
    eventually("it falls back", || starts(&place, "0") == 2);

    agent.put("/v1/kv/shop/pool", "2");
    eventually("it tries the value", || starts(&place, "2") == 1);
    thread::sleep(Duration::from_millis(500));
    running.signal("STOP");
    place.write("paused", "");
    thread::sleep(Duration::from_secs(6));
    running.signal("CONT");
    eventually("it falls back again", || starts(&place, "0") == 3);
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_program_that_dies_of_its_reload_starts_again_with_the_good_file() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    agent.put("/v1/kv/shop/pool", "10");
    place.write("in", "{{ key `shop/pool` }}\n");
    let program =
        "-exec=cat out >> starts; trap '' TERM USR1; sleep 600 & trap 'exit 1' TERM USR1; wait";
    let line = "template -template=in:out -report=shop -fall-back -exec-reload-signal=SIGUSR1 -exec-kill-timeout=2s";
    let _running = place.spawn(line, &[program]);
    expect_states(&agent, "applied", 1);
    agent.put("/v1/kv/shop/pool", "ten");
    place.expect("starts", "10\n10\n");
}
