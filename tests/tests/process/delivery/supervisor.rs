//! The supervisor of `template`, `env`, `lock`, `elect` and `watch`.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;
use std::thread;

use tribune_tests::agent::{Agent, binary, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::delivery::{Running, Workplace};
use tribune_tests::secure::Founder;

/// Notes each signal, drains, and leaves a worker behind. No second server can start while one of the two runs.
const SERVER: &str = r#"
import fcntl, os, signal, time
def note(text):
    with open("events", "a") as events: events.write(text + " ")
def drain(*_):
    note("stop"); time.sleep(0.1); note("drained"); os._exit(3)
port = open("port", "w")
fcntl.flock(port, fcntl.LOCK_EX | fcntl.LOCK_NB)
if os.isatty(1): assert open("/dev/tty").readline() == "typed\n"
for name in ["USR1", "USR2", "TTIN"]:
    signal.signal(signal.Signals["SIG" + name], lambda *_, name=name: note(name))
signal.signal(signal.SIGINT, signal.SIG_DFL)
if os.fork():
    signal.signal(signal.SIGINT, drain); signal.signal(signal.SIGTERM, drain); note("start")
for _ in range(9000): time.sleep(0.02)
"#;

/// Each command with the events after a change, and with its exit codes after SIGTERM and SIGINT.
const COMMANDS: [(&str, &str, [i32; 2]); 5] = [
    ("template -template=in:out -exec-reload-signal=SIGUSR2 -config=exec", "USR2 ", [3, 12]),
    ("env -prefix=KEY/ -config=exec", "stop drained start ", [3, 12]),
    ("lock -child-exit-code -pass-stdin -shell=false KEY/lock WORDS", "", [2, 2]),
    ("elect KEY WORDS", "", [0, 0]),
    ("watch -type=key -key=other -shell=false WORDS", "", [0, 0]),
];

/// Words, a line and a start script: as a setting, and as arguments.
const FORMS: [[&str; 2]; 3] = [
    [r#"["python3", "-S", "server"]"#, "python3 -S server"],
    [r#""python3 -S server""#, "sh -c 'python3 -S server'"],
    [r#"["sh", "script"]"#, "sh script"],
];

/// Starts `tribune` with the words of `line`, and writes its id to the file `id`.
fn launch(
    agent: &Agent,
    place: &Workplace,
    line: &str,
    [has_terminal, is_first]: [bool; 2],
) -> Running {
    let [outer, inner] = if is_first {
        ["unshare --pid --fork --kill-child", "unshare --mount-proc"]
    } else {
        [""; 2]
    };
    place.write(
        "launch",
        format!("read id rest < /proc/self/stat; echo $id > id; exec {inner} \"$TRIBUNE\" {line}"),
    );
    let line = format!("exec {outer} sh launch");
    let words: &[&str] = if has_terminal {
        &["script", "-qec", &line, "/dev/null"]
    } else {
        &["setsid", "sh", "-c", &line]
    };
    let mut command = clean_command(words[0]);
    command.args(&words[1..]).current_dir(&place.dir).stdin(Stdio::piped()).env("SHELL", "/bin/sh");
    place.start(command.env("TRIBUNE", binary()).env("CONSUL_HTTP_ADDR", agent.http.to_string()))
}

fn type_in(running: &Running, text: &str) {
    running.child.stdin.as_ref().unwrap().write_all(text.as_bytes()).unwrap();
}

fn check(agent: &Agent, [command, form, stop]: [usize; 3], situation: [bool; 2]) {
    let (place, key) =
        (Workplace::new(agent.http), format!("k{command}{form}{stop}{}", situation[0]));
    let ((line, after_change, codes), [setting, words]) = (COMMANDS[command], FORMS[form]);
    place.write("server", SERVER);
    place.write("script", "python3 -S server\necho next >> events\n");
    place.write("exec", format!("exec {{ command = {setting}, kill_signal = \"SIGTERM\" }}"));
    place.write("in", format!("{{{{ keyExists `{key}/a` }}}}"));
    let line = line.replace("KEY", &key).replace("WORDS", words);
    let mut running = launch(agent, &place, &line, situation);
    type_in(&running, "typed\ntyped\n");
    let mut events = String::new();
    let mut expect = |more: &str| {
        events += more;
        eventually(&format!("{line}: {events}"), || events.len() <= place.read("events").len());
    };
    let send = |name: &str| {
        assert!(
            clean_command("kill")
                .args(["-s", name, place.read("id").trim()])
                .status()
                .unwrap()
                .success()
        );
    };
    expect("start ");
    for name in ["USR1", "TTIN"] {
        send(name);
        expect(&format!("{name} "));
    }
    agent.put(&format!("/v1/kv/{key}/a"), "1");
    expect(after_change);
    send(["TERM", "INT"][stop]);
    assert_eq!(
        (running.wait(), place.read("events")),
        (Some(codes[stop]), events + "stop drained "),
        "{line}"
    );
    assert!(File::open(place.dir.join("port")).unwrap().try_lock().is_ok(), "{line}: a survivor");
}

fn check_table(is_first: bool) {
    let agent = &Agent::dev();
    eventually("the node is registered", || agent.get("/v1/catalog/nodes").text().contains("n1"));
    thread::scope(|scope| {
        for command in 0..COMMANDS.len() {
            scope.spawn(move || {
                for form in 0..FORMS.len() {
                    for (stop, has_terminal) in [(0, false), (0, true), (1, false), (1, true)] {
                        check(agent, [command, form, stop], [has_terminal, is_first]);
                    }
                }
            });
        }
    });
}

#[test]
#[ignore = "needs python3 and script: use .ci/run processes"]
fn each_form_of_a_program_gets_each_signal_once_drains_and_leaves_no_survivor() {
    check_table(false);
}

#[test]
#[ignore = "needs python3, script and namespaces: use .ci/run processes"]
fn process_1_supervises_each_form_of_a_program_in_the_same_way() {
    check_table(true);
}

#[test]
#[ignore = "needs script: use .ci/run processes"]
fn ctrl_z_without_a_shell_freezes_nothing_and_ctrl_c_ends_the_program() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let mut running = launch(&agent, &place, "env -prefix=app/ 'cat > out'", [true, false]);
    type_in(&running, "a\n");
    place.expect("out", "a\n");
    type_in(&running, "\x1ab\n");
    place.expect("out", "a\nb\n");
    type_in(&running, "\x03");
    assert_eq!(running.wait(), Some(12));
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_command_outlasts_a_stop_and_stays_owed_until_it_succeeds() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    place.write("in", "1");
    let slow = "-template=in:out:echo > begun; until test -e stopped; do sleep 0.05; done; sleep 0.2; echo > done";
    let mut running = place.spawn("template", &[slow]);
    place.expect("begun", "\n");
    running.signal("TERM");
    place.write("stopped", "");
    assert_eq!((running.wait(), &*place.read("done")), (Some(0), "\n"));

    place.write("in", "2");
    let run = || place.run("template -once", &["-template=in:out:test -e go && cat out"]);
    assert_eq!([run().0, run().0], [Some(14); 2]);
    place.write("go", "");
    assert_eq!([run(), run()], ["2", ""].map(|it| (Some(0), it.to_owned())));
    assert!(fs::read_dir(&place.dir).unwrap().all(|it| it.unwrap().path().extension().is_none()));
}

#[test]
#[ignore = "use .ci/run processes"]
fn commands_get_the_token_and_systemd_learns_when_all_files_exist() {
    let founder = Founder::start();
    let client = founder.join_client("client");
    let place = Workplace::new(client.http);
    place.write("in", "{{ key `b` }}");
    let systemd = UnixDatagram::bind(place.dir.join("notify")).unwrap();
    systemd.set_nonblocking(true).unwrap();
    let template = format!("-template=in:out:'{}' kv get b > got", binary().display());
    let mut command = place.command("template -consul-token", &[&founder.token, &template]);
    let running = place.start(command.env("NOTIFY_SOCKET", "notify"));
    let mut message = [0; 7];
    running.expect("waits for");
    assert!(systemd.recv(&mut message).is_err());
    client.put(&format!("/v1/kv/b?token={}", founder.token), "1");
    eventually("systemd is told", || systemd.recv(&mut message).is_ok());
    assert_eq!((&message, &*place.read("got")), (b"READY=1", "1\n"));
}

#[test]
#[ignore = "use .ci/run processes"]
fn without_signals_a_program_is_left_alone() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    place.write("in", "{{ keyExists `a` }}");
    let line = "template -template=in:out -exec-reload-signal=SIGNULL -exec-kill-signal= -reload-signal=SIGTSTP";
    let exec = "-exec=echo start; until test -e go; do sleep 0.05; done; sleep 0.2; echo end";
    let mut running = place.spawn(line, &[exec]);
    running.expect("start");
    agent.put("/v1/kv/a", "");
    place.expect("out", "true");
    running.signal("INT");
    place.write("go", "");
    assert_eq!((running.wait(), &*running.log()), (Some(12), "start\nend\n"));
}

#[test]
#[ignore = "needs python3: use .ci/run processes"]
fn wrappers_and_traps_neither_double_a_signal_nor_cut_a_drain_short() {
    check_scripts(&[
        ("flock lock timeout 170 APP; echo next >> events", "INT", "stop drained ", Some(12)),
        ("trap 'printf exit >> events' EXIT; APP", "TERM", "stop drained exit", Some(3)),
        ("trap 'kill $!' INT TERM; APP & wait; wait", "INT", "stop drained ", Some(12)),
        ("sleep 170 & exec APP", "INT", "stop drained ", Some(12)),
        ("timeout 170 APP; true", "KILL", "", None),
    ]);
}

#[test]
#[ignore = "needs python3 and root: use .ci/run processes"]
fn signals_go_through_su_and_runuser() {
    check_scripts(&[
        ("exec runuser -u root -- APP", "TERM", "stop drained ", Some(3)),
        ("su root -c 'APP; echo next >> events'", "INT", "stop drained ", Some(12)),
        (
            "exec su root -s /bin/bash -c 'trap \"printf exit >> events\" EXIT; APP'",
            "INT",
            "stop drained exit",
            Some(12),
        ),
        ("su root -c 'APP'", "KILL", "", None),
    ]);
}

/// Each script has the signal that ends it, the events after that, and the exit code.
fn check_scripts(cases: &[(&str, &str, &str, Option<i32>)]) {
    let agent = Agent::dev();
    for &(script, signal, events, code) in cases {
        let place = Workplace::new(agent.http);
        place.write("server", SERVER);
        place.write("script", script.replace("APP", "python3 -S server"));
        let mut running = place.spawn("env -prefix=app/ bash script", &[]);
        place.expect("events", "start ");
        running.signal("USR1");
        place.expect("events", "start USR1 ");
        running.signal(signal);
        assert_eq!(running.wait(), code, "{script}");
        eventually(script, || File::open(place.dir.join("port")).unwrap().try_lock().is_ok());
        assert_eq!(place.read("events"), format!("start USR1 {events}"), "{script}");
        assert!(!running.log().contains("is killed"), "{script}");
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn a_deleted_key_outlasts_a_reload_and_an_empty_folder_name_lists_nothing() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    agent.put("/v1/kv/shop/name", "shop/a");
    agent.put("/v1/kv/shop/a", "1");
    place.write("in", "{{ key (key `shop/name`) }}");
    let running = place.spawn("template -template=in:out", &[]);
    place.expect("out", "1");
    place.run("kv delete shop/a", &[]);
    running.expect("keeps its last value");
    place.write("in", "{{ key (key `shop/name`) }} {{ len (tree `shop//`) }}");
    running.signal("HUP");
    place.expect("out", "1 0");
}

#[test]
#[ignore = "needs python3: use .ci/run processes"]
fn a_job_whose_shell_is_killed_ends_before_its_lock_is_free() {
    let agent = Agent::dev();
    for (line, signal) in [(". ./job", "KILL"), ("sh job; exit $?", "TERM")] {
        let place = Workplace::new(agent.http);
        place.write("server", SERVER);
        place.write("job", "printf $$ > id; python3 -S server; true");
        let _first = place.spawn("lock job", &[line]);
        place.expect("events", "start ");
        assert!(
            clean_command("kill")
                .args(["-s", signal, &place.read("id")])
                .status()
                .unwrap()
                .success()
        );
        assert_eq!(place.run("lock job", &["flock -n port cat events"]).1, "start stop drained ");
    }
    let place = Workplace::new(agent.http);
    place.run("lock job", &["timeout 170 flock port sh -c \"sleep 3; kill $$; sleep 170\"; true"]);
    assert!(File::open(place.dir.join("port")).unwrap().try_lock().is_ok());
}

#[test]
#[ignore = "needs python3: use .ci/run processes"]
fn a_trap_beside_a_logger_gets_the_stop_and_a_blocked_signal_is_logged() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    place.write(
        "script",
        "trap 'printf INT > got; exit' INT; trap exit TERM; echo up; while sleep 0.1; do :; done",
    );
    place.write(
        "logger",
        "from signal import *\nsignal(SIGINT, print); pthread_sigmask(SIG_BLOCK, [SIGUSR1])\nfor it in open(0): print(it)",
    );
    let mut running = place.spawn("env -prefix=app/", &["sh script | python3 -uS logger"]);
    running.expect("up");
    running.signal("USR1");
    running.expect("SIGUSR1 has not reached the program");
    running.signal("INT");
    assert_eq!((running.wait(), &*place.read("got")), (Some(12), "INT"));
}

#[test]
fn sighup_ends_a_candidate_and_an_idle_watch() {
    let agent = Agent::dev();
    let place = Workplace::new(agent.http);
    let leader = place.spawn("elect job sh -c", &["echo leads; sleep 170"]);
    leader.expect("leads");
    let systemd = UnixDatagram::bind(place.dir.join("notify")).unwrap();
    systemd.set_nonblocking(true).unwrap();
    let mut candidate =
        place.start(place.command("elect job true", &[]).env("NOTIFY_SOCKET", "notify"));
    eventually("the candidate waits", || systemd.recv(&mut [0; 7]).is_ok());
    candidate.signal("HUP");
    // A handler that still runs gets the signal instead.
    let mut watch = place.spawn("watch -type=key -key=a", &["trap '' HUP; echo runs"]);
    watch.expect("runs");
    eventually("the watch ends", || {
        watch.signal("HUP");
        watch.has_ended()
    });
    assert_eq!([candidate.wait(), watch.wait()], [Some(0), Some(129)]);
}
