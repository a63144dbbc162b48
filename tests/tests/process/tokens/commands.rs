//! The commands that keep running, and what can happen to their agent and their credentials meanwhile.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use tribune_base::json::base64;
use tribune_tests::agent::{Agent, eventually};
use tribune_tests::delivery::{Running, Workplace};

use super::Token;
use crate::accidents::keys::rotate_cluster_key;
use crate::accidents::start;

/// The commands, with `LOCK` for a name of their own. Their token is in the file `token`.
const LINES: [&str; 8] = [
    "watch -stream -type=keyprefix -prefix=app/",
    "watch -type=key -key=app/v cat",
    "env -prefix=app/ sh program",
    "template -template=in:out",
    "snapshot agent -interval=1s -retain=2 -max-failures=0",
    "import -source-token-file=token -only=kv -follow",
    "lock -ttl=90s -monitor-retry=90 LOCK sleep 1000",
    "elect -ttl=90s LOCK sleep 1000",
];

const RULES: &str =
    r#"acl = "write" key_prefix "" { policy = "write" } session_prefix "" { policy = "write" }"#;

/// All [`LINES`], which follow the key `app/v` or hold a lock.
pub(super) struct Commands {
    running: [Running; LINES.len()],
    place: Workplace,
    /// The target of the import.
    target: Agent,
    token: Token,
}

impl Commands {
    /// `address` says where each command reaches the agent, if not at its port for HTTPS.
    pub(super) fn start(agent: &Agent, mut address: impl FnMut() -> Option<SocketAddr>) -> Self {
        let (place, target, token) =
            (Workplace::new(agent.http), Agent::dev(), Token::new(agent, RULES));
        place.write("token", &token.secret);
        place.write("in", "{{ key `app/v` }}");
        place.write("program", "echo \"[$v]\"; exec sleep 1000");
        let running = LINES.map(|line| {
            let line = line.replace("LOCK", &format!("job{}", target.http.port()));
            let mut command = agent.command(&Vec::from_iter(line.split(' ')));
            command.envs(address().map(|it| ("CONSUL_HTTP_ADDR", format!("http://{it}"))));
            command.env_remove("CONSUL_HTTP_TOKEN").env("CONSUL_HTTP_TOKEN_FILE", "token");
            if line.starts_with("import") {
                import_into(&mut command, &target);
            }
            place.start(command.current_dir(&place.dir))
        });
        let mut values = 0..;
        eventually("the stream has begun", || {
            agent.put("/v1/kv/app/v", values.next().unwrap().to_string());
            running[0].log().contains("app/v")
        });
        let this = Self { running, place, target, token };
        eventually("the locks are held", || this.hold_locks(agent));
        this
    }

    fn lock_paths(&self) -> [String; 2] {
        let name = format!("job{}", self.target.http.port());
        [format!("/v1/kv/{name}/.lock"), format!("/v1/kv/service/{name}/leader")]
    }

    fn hold_locks(&self, agent: &Agent) -> bool {
        self.lock_paths().iter().all(|it| agent.get(it).text().contains("Session"))
    }

    /// Checks that all commands get this value of the key, and that no lock was lost.
    #[track_caller]
    pub(super) fn expect(&mut self, agent: &Agent, value: &str) {
        let [stream, watch, env, _, backups, _, lock, elect] = &self.running;
        let saved = || backups.log().matches("Saved").count();
        let (before, encoded) = (saved(), base64(value.as_bytes()));
        stream.expect(&encoded);
        watch.expect(&encoded);
        env.expect(&format!("[{value}]"));
        self.place.expect("out", value);
        eventually("the import has the value", || {
            self.target.get("/v1/kv/app/v?raw").text() == value
        });
        eventually("there is another backup", || before < saved());
        assert!(self.hold_locks(agent) && !(lock.log() + &elect.log()).contains("lost"), "{value}");
        assert!(!self.running.iter_mut().any(Running::has_ended), "{value}");
    }

    pub(super) fn replace_token(&mut self, agent: &Agent) {
        let old = std::mem::replace(&mut self.token, Token::new(agent, RULES));
        self.place.write("token", &self.token.secret);
        old.delete(agent);
    }

    /// Checks that the holders of the locks still watch them.
    pub(super) fn finish(self, agent: &Agent) {
        for (path, holder) in self.lock_paths().iter().zip(&self.running[6..]) {
            agent.call("DELETE", path, b"");
            holder.expect("no longer holds the key");
        }
    }
}

/// Makes the agent of a command its source.
fn import_into(command: &mut Command, target: &Agent) {
    let [address, ca] = ["CONSUL_HTTP_ADDR", "CONSUL_CACERT"].map(|name| {
        command.get_envs().find(|it| it.0 == name).unwrap().1.unwrap().display().to_string()
    });
    command.args(["-consul", &address]);
    if !address.starts_with("http://") {
        command.args(["-source-ca-file", &ca]);
    }
    command.env("CONSUL_HTTP_ADDR", target.http.to_string());
}

/// Passes connections on to an agent, or refuses their requests.
struct Proxy(SocketAddr, Arc<Mutex<ProxyState>>);

#[derive(Default)]
struct ProxyState {
    status: Option<u16>,
    open: Vec<TcpStream>,
    /// The first lines of the refused requests.
    refused: Vec<(String, Instant)>,
}

impl Proxy {
    fn start(agent: SocketAddr) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let this = Self(listener.local_addr().unwrap(), Arc::default());
        let state = Arc::clone(&this.1);
        thread::spawn(move || {
            listener.incoming().flatten().for_each(|it| _ = state.lock().unwrap().serve(it, agent));
        });
        this
    }

    fn refuse(&self, status: Option<u16>) {
        let before = std::mem::replace(
            &mut *self.1.lock().unwrap(),
            ProxyState { status, ..ProxyState::default() },
        );
        before.open.iter().for_each(|it| _ = it.shutdown(Shutdown::Both));
    }

    /// The shortest time after which a refused request was repeated.
    fn shortest_pause(&self) -> Option<Duration> {
        let mut refused = self.1.lock().unwrap().refused.clone();
        refused.sort();
        refused.windows(2).filter(|it| it[0].0 == it[1].0).map(|it| it[1].1 - it[0].1).min()
    }
}

impl ProxyState {
    fn serve(&mut self, mut client: TcpStream, agent: SocketAddr) -> io::Result<()> {
        if let Some(status) = self.status {
            let head: Vec<_> = BufReader::new(&client)
                .lines()
                .map_while(Result::ok)
                .take_while(|it| !it.is_empty())
                .collect();
            self.refused.extend(head.first().map(|it| (it.clone(), Instant::now())));
            return write!(
                client,
                "HTTP/1.1 {status} x\r\nRetry-After: 2\r\nConnection: close\r\nContent-Length: 0\r\n\r\n"
            );
        }
        let server = TcpStream::connect(agent)?;
        self.open.push(client.try_clone()?);
        for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)] {
            thread::spawn(move || {
                _ = io::copy(&mut from, &mut to);
                _ = to.shutdown(Shutdown::Both);
            });
        }
        Ok(())
    }
}

#[test]
#[ignore = "use .ci/run processes"]
fn each_command_goes_on_after_a_restart_refusals_a_restore_a_new_token_and_a_new_ca() {
    let mut all = start();
    let proxies = LINES.map(|_| Proxy::start(all.client.http));
    let mut addresses = proxies.iter().map(|it| it.0);
    let mut groups =
        [Commands::start(&all.client, || None), Commands::start(&all.client, || addresses.next())];
    let backup = all.client.dir().join("backup.snap").display().to_string();
    for event in ["start", "restart", "429", "503", "restore", "new token", "new CA"] {
        match event {
            "start" => _ = all.client.run(&["snapshot", "save", &backup]),
            "restore" => _ = all.client.run(&["snapshot", "restore", &backup]),
            "new token" => groups.iter_mut().for_each(|it| it.replace_token(&all.client)),
            "429" | "503" => {
                proxies.iter().for_each(|it| it.refuse(event.parse().ok()));
                for (proxy, line) in proxies.iter().zip(LINES) {
                    eventually(line, || proxy.shortest_pause().is_some());
                    assert!(
                        Some(Duration::from_secs(2)) <= proxy.shortest_pause(),
                        "{event}: {line}"
                    );
                }
            }
            _ => {
                if event == "new CA" {
                    rotate_cluster_key(&all);
                }
                all.client.signal("TERM");
                all.client.wait();
                all.client.spawn();
                all.client.wait_until_ready();
            }
        }
        if event == "restore" {
            groups.iter().for_each(|it| it.running[0].expect("list the rows again"));
        }
        assert_eq!(all.client.put("/v1/kv/app/v", event).status, 200);
        if event.parse::<u16>().is_ok() {
            proxies.iter().for_each(|it| it.refuse(None));
        }
        groups.iter_mut().for_each(|it| it.expect(&all.client, event));
    }
    groups.into_iter().for_each(|it| it.finish(&all.client));
}
