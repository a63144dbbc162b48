//! What `curl` gets over HTTPS from the client agent of a secure datacenter.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::{Command, Stdio};

use tribune_tests::agent::{Agent, eventually};
use tribune_tests::child::clean_command;
use tribune_tests::datacenter::{Datacenter, Mode};

/// Writes bodies to the standard output, and a line about each response to the standard error.
fn curl(agent: &Agent, target: &str, flags: &[&str]) -> Command {
    let mut command = clean_command("curl");
    let format = "%{stderr}%{http_version} %{http_code} %header{content-encoding}\n";
    command.args([
        "--no-progress-meter",
        "-w",
        format,
        "--oauth2-bearer",
        agent.token.as_ref().unwrap(),
    ]);
    command.arg("--cacert").arg(agent.data().join("tls/ca.pem"));
    command.args(flags).arg(agent.https_url().unwrap() + target);
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn fetch(agent: &Agent, target: &str, flags: &[&str]) -> (String, Vec<u8>) {
    let output = curl(agent, target, flags).output().unwrap();
    (String::from_utf8(output.stderr).unwrap().trim().to_owned(), output.stdout)
}

#[test]
#[ignore = "use .ci/run processes"]
fn one_client_has_more_blocking_queries_than_it_may_have_connections() {
    let all = Datacenter::start(Mode::Secure);
    all.client.put("/v1/kv/a", "old");
    let index = all.client.get("/v1/kv/a").index();
    let waiting =
        || all.servers.iter().map(|it| it.gauge("consul.rpc.queries_blocking")).sum::<f64>();
    let before = waiting();
    // Until it has the agent's settings, curl opens a connection for each request beyond the first 100.
    let watch = || {
        let watchers = [400, 500, 600].map(|last| {
            let target = format!("/v1/kv/a?raw&index={index}&wait=[{}-{last}]s", last - 79);
            curl(&all.client, &target, &["--parallel", "--parallel-max", "80"]).spawn().unwrap()
        });
        eventually("all queries wait", || before + 240.0 <= waiting());
        watchers
    };
    for mut cancelled in watch() {
        cancelled.kill().and_then(|()| cancelled.wait()).unwrap();
    }
    eventually("the queries have ended", || waiting() <= before);

    let watchers = watch();
    all.client.put("/v1/kv/a", "new");
    for output in watchers.map(|it| it.wait_with_output().unwrap()) {
        assert_eq!(String::from_utf8(output.stderr).unwrap(), "2 200 \n".repeat(80));
        assert_eq!(output.stdout, b"new".repeat(80));
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn both_protocols_take_raw_targets_and_backups_and_compress_long_answers() {
    let all = Datacenter::start(Mode::Secure);
    let (agent, backup) = (&all.client, all.client.dir().join("backup").display().to_string());
    for (n, len) in [32_767, 32_768, 500_000, 500_000, 500_000, 500_000, 500_000].iter().enumerate()
    {
        assert_eq!(agent.put(&format!("/v1/kv/t/{n}"), vec![n as u8; *len]).status, 200);
    }
    for (flag, version) in [("--http2", "2"), ("--http1.1", "1.1")] {
        let (head, nodes) = fetch(agent, r#"/v1/catalog/nodes?filter=Node=="c1""#, &[flag]);
        assert_eq!(head, format!("{version} 200"));
        assert_eq!(String::from_utf8(nodes).unwrap().matches(r#""Node":"#).count(), 1);
        for (key, coding) in
            [("0?raw", ""), ("1?raw", " gzip"), ("?recurse", " gzip"), ("?recurse&cached", " gzip")]
        {
            let target = &format!("/v1/kv/t/{key}");
            let (plain, decoded) =
                (fetch(agent, target, &[flag]), fetch(agent, target, &[flag, "--compressed"]));
            assert_eq!([plain.0, decoded.0], [head.clone(), format!("{head}{coding}")]);
            assert!(plain.1 == decoded.1, "{target}");
        }
        assert_eq!(fetch(agent, "/v1/snapshot", &[flag, "--compressed", "-o", &backup]).0, head);
        assert_eq!(fetch(agent, "/v1/snapshot", &[flag, "-T", &backup]).0, head);
        std::fs::write(&backup, vec![0; 11 << 20]).unwrap();
        for (target, status) in [("/v1/kv/a", 413), ("/v1/snapshot", 400)] {
            let (head, reason) = fetch(agent, target, &[flag, "-T", &backup]);
            assert_eq!((head, reason.is_empty()), (format!("{version} {status}"), false));
        }
    }
}

/// Like Go before 1.20, this client keeps each target in a table of 4,096 bytes, although it is told to use none.
#[test]
fn raw_targets_do_not_push_entries_out_of_the_table_of_a_client() {
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    let agent = Agent::dev();
    let mut stream = TcpStream::connect(agent.http).unwrap();
    let mut writer = stream.try_clone().unwrap();
    writer.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    let mut send = |kind: u8, flags: u8, id: u8, payload: &[u8]| {
        let header = [0, 0, payload.len() as u8, kind, flags, 0, 0, 0, id];
        writer.write_all(&[&header, payload].concat()).unwrap();
    };
    let mut receive = |kind: u8| loop {
        let mut header = [0; 9];
        stream.read_exact(&mut header).expect("the connection stays open");
        let mut payload = vec![0; usize::from(u16::from_be_bytes([header[1], header[2]]))];
        stream.read_exact(&mut payload).unwrap();
        if header[3] == kind {
            return payload;
        }
    };
    send(SETTINGS, 0, 0, &[]);
    assert_eq!(receive(SETTINGS)[..6], [0, 1, 0, 0, 0, 0], "the size of the table is zero");
    send(SETTINGS, 1, 0, &[]);

    // `GET`, `http`, and a new entry for `:path`. With its overhead, an entry takes 128 bytes, so 32 fill the table.
    for n in 0..32 {
        let target = format!("/v1/status/leader?{n:02}{}", "\"".repeat(71));
        send(HEADERS, 5, 2 * n + 1, &[&[0x82, 0x86, 0x44, 91], target.as_bytes()].concat());
        assert_eq!(receive(HEADERS)[0], 0x88, "the status is 200");
    }
    let oldest = 61 + 32;
    send(HEADERS, 5, 65, &[0x82, 0x86, 0x80 | oldest]);
    assert_eq!(receive(HEADERS)[0], 0x88, "the status is 200");
}
