//! The program that `tribune env` and `tribune template -exec` run.

use std::fs;

use tribune_tests::agent::{Agent, binary, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::delivery::Workplace;

/// Keeps a shell running, and lets it handle signals at once.
const IDLE: &str = "while :; do sleep 0.05; done";

#[test]
fn keys_become_variables_and_a_later_prefix_wins() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let keys =
        [("app/", ""), ("app/db/host", "a"), ("app/max-size", "1 $(x)\n2"), ("eu/db/host", "b")];
    keys.iter().for_each(|(key, value)| _ = agent.put(&format!("/v1/kv/{key}"), value));
    let cases = [
        ("-prefix=app/ -prefix=eu -upcase -sanitize", "DB_HOST=b\nMAX_SIZE=1 $(x)\n2\n"),
        ("-prefix=eu/", "db/host=b\n"),
        ("-prefix=eu -no-prefix=false -sanitize -exec-env-custom=A=1", "A=1\neu_db_host=b\n"),
    ];
    for (flags, want) in cases {
        assert_eq!(
            place.run(&format!("env -once -pristine {flags} env"), &[]),
            (Some(0), want.to_owned())
        );
    }
    let mut replaced = place.spawn("env -once -prefix=app/ -- sh -c", &["echo $$; exit 7"]);
    assert_eq!((replaced.wait(), replaced.log()), (Some(7), format!("{}\n", replaced.child.id())));
    let (code, log) = place.run("env -prefix=app/ no-such-program", &[]);
    assert!(code == Some(14) && log.contains("executable file not found"), "{log}");
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_change_restarts_the_program_unless_it_is_refused() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    agent.put("/v1/kv/app/a_b", "1");
    let script =
        format!("trap 'sleep 0.2; echo stop >> runs; exit' INT; echo $A_B >> runs; {IDLE}");
    let running = place.spawn("env -prefix=app/ -upcase -sanitize sh -c", &[&script]);
    place.expect("runs", "1\n");
    let long = "x".repeat(128 << 10);
    let refused = [
        ("a-b", "2", "both set A_B"),
        ("ld_preload", "x", "-allow"),
        ("path", "x", "would set PATH"),
        ("nul", "\0", "NUL"),
        ("long", &long, "128 KiB"),
    ];
    for (key, value, error) in refused {
        agent.put(&format!("/v1/kv/app/{key}"), value);
        running.expect(error);
        agent.call("DELETE", &format!("/v1/kv/app/{key}"), b"");
    }
    agent.put("/v1/kv/app/a_b", "3");
    place.expect("runs", "1\nstop\n3\n");
    agent.put("/v1/kv/other/LD_X", "y");
    assert_eq!(place.run("env -once -prefix=other/ -allow=LD_* printenv LD_X", &[]).1, "y\n");
}

#[test]
#[ignore = "use .ci/run processes"]
fn the_program_starts_after_its_files_and_gets_signals() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    place.write("in", "{{ key `a` }}\n");
    let traps = "trap 'cat out >> runs' USR1; trap 'echo usr2 >> runs' USR2; trap 'exit 3' TERM";
    let exec = format!("-exec={traps}; cat out >> runs; {IDLE}");
    let mut running =
        place.spawn("template -template=in:out -exec-reload-signal=SIGUSR1", &[&exec]);
    agent.put("/v1/kv/a", "1");
    place.expect("runs", "1\n");
    agent.put("/v1/kv/a", "2");
    place.expect("runs", "1\n2\n");
    running.signal("USR2");
    place.expect("runs", "1\n2\nusr2\n");
    running.signal("TERM");
    assert_eq!(running.wait(), Some(3));
    assert_eq!(
        place.run("template -once -template=in:out", &["-exec=cat out; exit 4"]),
        (Some(4), "2\n".into())
    );
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_change_and_a_stop_wait_for_the_end_of_a_long_reload() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    place.write("in", "{{ key `a` }}\n");
    // Like `haproxy`, it drops signals while it reloads.
    let functions = "handle() { trap load USR2; trap 'exit 3' TERM; }; \
                     load() { trap '' USR2 TERM; cat out >> runs; sleep 7; handle; }";
    let exec = format!("-exec={functions}; handle; cat out >> runs; {IDLE}");
    let mut running =
        place.spawn("template -template=in:out -exec-reload-signal=SIGUSR2", &[&exec]);
    for (value, runs) in [("1", "1\n"), ("2", "1\n2\n"), ("3", "1\n2\n3\n")] {
        agent.put("/v1/kv/a", value);
        place.expect("runs", runs);
    }
    running.signal("TERM");
    assert_eq!(running.wait(), Some(3));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_program_that_ignores_its_signal_is_killed_with_its_children() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let script = "trap '' INT; sleep 600 & echo $! > child; wait";
    let mut running = place.spawn("env -prefix=app/ -exec-kill-timeout=200ms sh -c", &[script]);
    eventually("the child runs", || place.read("child").ends_with('\n'));
    running.signal("INT");
    assert_eq!(running.wait(), Some(12));
    let command_line = format!("/proc/{}/cmdline", place.read("child").trim());
    eventually("the child has ended", || fs::read(&command_line).unwrap_or_default().is_empty());
}

#[test]
#[ignore = "needs the privilege to create namespaces: use .ci/run processes"]
fn as_process_1_it_collects_orphans_and_passes_signals_and_the_exit_code() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let orphan = "sh -c 'sleep 0.1 & echo $! > orphan'; while [ -e /proc/$(cat orphan) ]; do sleep 0.05; done";
    let script =
        format!("trap 'exit 5' TERM; trap 'kill -TERM 1' HUP; {orphan}; kill -HUP 1; {IDLE}");
    let mut command = clean_command("unshare");
    command
        .args(["--pid", "--fork", "--kill-child", "--mount-proc"])
        .arg(binary())
        .current_dir(&place.dir);
    command.args([
        "env",
        &format!("-consul-addr={}", agent.http),
        "-prefix=app/",
        "sh",
        "-c",
        &script,
    ]);
    assert_eq!(place.start(&mut command).wait(), Some(5));
}
