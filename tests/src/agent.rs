//! Runs an agent as a process with its own data directory and ports.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::child::{clean_command, reset_process};
use crate::clock;
use crate::disk::SmallDisk;
use crate::docker::Docker;
use crate::loop_disk::LoopDisk;
use crate::network::Network;
use crate::ports::Ports;

pub use tribune_golden::root;

/// An agent process. Dropping it kills the process and deletes its directory.
#[derive(Debug)]
pub struct Agent {
    child: Option<Child>,
    /// The `strace` that delays the flushes of the process.
    tracer: Option<Child>,
    place: Place,
    dir: PathBuf,
    /// The binary for the next start.
    pub binary: PathBuf,
    /// The arguments for the next start.
    pub arguments: Vec<String>,
    /// The options of `prlimit` for the next start.
    limits: Vec<String>,
    /// How far the wall clock of the next start is ahead, in seconds.
    pub clock_offset: i64,
    /// The file system of the data directory, if it has one of its own.
    pub disk: Option<SmallDisk>,
    /// The same, if it is on a loop device.
    pub loop_disk: Option<LoopDisk>,
    /// The container in which the process runs, and its memory in bytes.
    container: Option<(Docker, u64)>,
    /// Reserves the ports until the agent has stopped.
    _ports: Ports,
    /// Reserves the port for HTTPS, which is the first one. Commands use it.
    https: Option<Ports>,
    /// The ACL token of requests and commands that name no other one.
    pub token: Option<String>,
    /// The address for HTTP.
    pub http: SocketAddr,
    /// The address for DNS.
    pub dns: SocketAddr,
    /// The address for RPC from other servers.
    pub server: SocketAddr,
    /// The address in the LAN pool.
    pub lan: SocketAddr,
    /// The address in the WAN pool, which only servers join.
    pub wan: SocketAddr,
}

/// The HTTP address of an agent, and the token for requests to it.
#[derive(Clone, Debug)]
pub struct Caller {
    /// The address for HTTP.
    pub http: SocketAddr,
    token: Option<String>,
}

/// The address and the network namespace in which an agent runs.
#[derive(Clone, Debug)]
pub struct Place {
    /// The IP address.
    pub ip: IpAddr,
    /// The network namespace with this address, if it differs from that of the test.
    pub namespace: Option<String>,
}

/// An HTTP response of an agent.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The headers, with names in lower case.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Vec<u8>,
}

impl Agent {
    /// Starts `tribune agent -dev` and waits until it is ready.
    pub fn dev() -> Self {
        Self::start(&["-dev"])
    }

    /// Starts a single server with a data directory and waits until it is ready.
    pub fn durable() -> Self {
        Self::start(&["-server", "-bootstrap-expect=1", "-bind=127.0.0.1"])
    }

    /// Starts a single server of `datacenter` with additional arguments and waits until it is ready.
    pub fn start_server(node: &str, datacenter: &str, arguments: &[&str]) -> Self {
        let datacenter = format!("-datacenter={datacenter}");
        let quick = ["-hcl", "performance { raft_multiplier = 1 }"];
        let own = ["-server", "-bootstrap-expect=1", "-bind=127.0.0.1", &datacenter];
        Self::start_as(node, &[&own[..], &quick, arguments].concat())
    }

    /// Starts an agent with these arguments, on its own ports and in its own directory, and waits until it
    /// is ready.
    pub fn start(arguments: &[&str]) -> Self {
        Self::start_as("n1", arguments)
    }

    /// Like [`start`](Self::start), with `node` as the node name.
    pub fn start_as(node: &str, arguments: &[&str]) -> Self {
        let mut agent = Self::prepare_as(node, arguments);
        agent.spawn();
        agent.wait_until_ready();
        agent
    }

    /// Prepares an agent without starting its process.
    pub fn prepare(arguments: &[&str]) -> Self {
        Self::prepare_as("n1", arguments)
    }

    /// Like [`prepare`](Self::prepare), with `node` as the node name.
    pub fn prepare_as(node: &str, arguments: &[&str]) -> Self {
        Self::prepare_at(Place::here(), node, arguments)
    }

    /// Like [`prepare_as`](Self::prepare_as), for an agent that runs at `place`.
    pub fn prepare_at(place: Place, node: &str, arguments: &[&str]) -> Self {
        let ports = Ports::reserve();
        let [http, dns, server, lan, wan] = ports.list();
        let dir = scratch();
        let mut all = vec!["agent".to_owned(), format!("-node={node}")];
        all.extend(arguments.iter().map(|it| (*it).to_owned()));
        let needs_data_dir =
            !arguments.iter().any(|it| *it == "-dev" || it.starts_with("-data-dir"));
        if needs_data_dir {
            all.push(format!("-data-dir={}", dir.join("data").display()));
        }
        all.push(format!("-http-port={http}"));
        all.push(format!("-dns-port={dns}"));
        all.push(format!("-server-port={server}"));
        all.push(format!("-serf-lan-port={lan}"));
        all.push(format!("-serf-wan-port={wan}"));
        if place.namespace.is_some() {
            all.push(format!("-client={}", place.ip));
        }
        let at = |port| SocketAddr::from((place.ip, port));
        Self {
            child: None,
            tracer: None,
            dir,
            binary: binary().to_owned(),
            arguments: all,
            limits: Vec::new(),
            clock_offset: 0,
            disk: None,
            loop_disk: None,
            container: None,
            _ports: ports,
            https: None,
            token: None,
            http: at(http),
            dns: at(dns),
            server: at(server),
            lan: at(lan),
            wan: at(wan),
            place,
        }
    }

    /// Adds an argument for the next start.
    pub fn add_argument(&mut self, argument: impl Into<String>) {
        self.arguments.push(argument.into());
    }

    /// Gives an agent of a secure cluster a port for HTTPS, through which commands then reach it. An agent in
    /// another network namespace serves HTTP at its address instead.
    pub fn use_https(&mut self) {
        if self.place.namespace.is_some() {
            self.add_argument("-https-port=-1");
            return self
                .add_argument(format!(r#"-hcl=addresses {{ http = "{}" }}"#, self.place.ip));
        }
        let ports = Ports::reserve();
        self.add_argument(format!("-https-port={}", ports.list()[0]));
        self.https = Some(ports);
    }

    /// The URL of that port.
    pub fn https_url(&self) -> Option<String> {
        Some(format!("https://127.0.0.1:{}", self.https.as_ref()?.list()[0]))
    }

    /// Sets the hard limit of open files for the next start to `max`, and the soft limit to a quarter of
    /// it.
    pub fn limit_open_files(&mut self, max: u32) {
        self.limits.push(format!("--nofile={}:{max}", max / 4));
    }

    /// Limits the heap and the stacks of the next start to `bytes`. An allocation beyond that ends the process.
    pub fn limit_memory(&mut self, bytes: u64) {
        self.limits.push(format!("--data={bytes}"));
    }

    /// Runs the next start in a container whose control group has `bytes` of memory.
    pub fn use_container(&mut self, bytes: u64) {
        self.container = Some((Docker::start(), bytes));
    }

    /// Starts the process, also after it was killed. Does not wait until it is ready.
    pub fn spawn(&mut self) {
        let log = fs::OpenOptions::new().create(true).append(true).open(self.log_path());
        let log = log.expect("the scratch directory is writable");
        let mut command = match &self.container {
            Some((engine, memory)) => engine.confine(&self.binary, *memory),
            None => self.place.command(&self.binary, &self.limits),
        };
        if self.clock_offset != 0 {
            clock::shift(&mut command, self.clock_offset);
        }
        let child = command
            .args(&self.arguments[..1])
            .args(self.has_small_segments().then_some(SMALL_SEGMENTS))
            .args(&self.arguments[1..])
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("the file handle can be cloned"))
            .stderr(log)
            .spawn()
            .expect("the binary was just built");
        self.child = Some(child);
    }

    /// Consul and earlier releases keep their defaults.
    fn has_small_segments(&self) -> bool {
        self.binary == binary() && self.arguments.iter().any(|it| it == "-server")
    }

    /// Waits until the agent accepts writes.
    pub fn wait_until_ready(&mut self) {
        let deadline = Instant::now() + WAIT_MAX;
        while Instant::now() < deadline {
            if self.is_ready() {
                return;
            }
            thread::sleep(POLL_INTERVAL);
        }
        panic!("the agent is not ready:\n{}", self.log());
    }

    /// Returns whether the agent accepts writes, which needs a leader.
    ///
    /// # Panics
    ///
    /// If the process has ended.
    pub fn is_ready(&mut self) -> bool {
        self.assert_runs();
        self.try_call("PUT", "/v1/kv/__ready", b"").is_ok_and(|it| it.status == 200)
    }

    /// Panics with the agent's log if the process was started and has ended by itself.
    pub fn assert_runs(&mut self) {
        if let Some(status) = self.ended() {
            panic!("the agent stopped with {status}:\n{}", self.log());
        }
    }

    /// Returns whether the process was started and not killed since.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// Returns the exit status of the process, if it has ended by itself.
    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child
            .as_mut()
            .and_then(|it| it.try_wait().expect("the process is a child of this one"))
    }

    /// Kills the process with SIGKILL, and removes its container.
    pub fn kill(&mut self) {
        self.container = None;
        if let Some(mut child) = self.child.take() {
            child.kill().expect("the process is a child of this one");
            child.wait().expect("the process is a child of this one");
            clock::clean_up(child.id());
        }
    }

    /// Sends a signal by its name (`TERM`, `INT`, `HUP`).
    pub fn signal(&self, name: &str) {
        signal_process(self.pid(), name);
    }

    /// Sends SIGSTOP, and waits until no thread of the process runs.
    pub fn freeze(&self) {
        self.signal("STOP");
        eventually("the process stands still", || {
            let stands = |it: String| it.contains("State:\tT") || it.contains("State:\tZ");
            self.read_of_threads("status").all(stands)
        });
    }

    /// Runs the next start under `strace` with these options, in the syntax of the shell.
    pub fn use_strace(&mut self, options: &str) {
        let strace = "strace --daemonize --seccomp-bpf -qf -o/dev/null";
        let script =
            format!("#!/bin/sh\nexec {strace} {options} '{}' \"$@\"\n", binary().display());
        self.binary = self.dir.join("tribune");
        fs::write(&self.binary, script).expect("the directory is writable");
        fs::set_permissions(&self.binary, fs::Permissions::from_mode(0o755))
            .expect("the file exists");
    }

    /// Simulates a slow disk. This needs `strace` and the privilege to trace the process.
    pub fn delay_flushes(&mut self, delay: Duration) {
        self.delay_calls("fsync,fdatasync", delay);
    }

    /// The same for the system calls that `calls` selects, in the syntax of `strace`.
    pub fn delay_calls(&mut self, calls: &str, delay: Duration) {
        let (id, trace) = (self.pid().to_string(), format!("--trace={calls}"));
        let inject = format!("--inject={calls}:delay_exit={}", delay.as_micros());
        let mut strace = clean_command("strace");
        strace.args(["-qf", "-o/dev/null", &trace, &inject, "-p", &id]);
        self.tracer = Some(strace.spawn().expect("`strace` is installed"));
    }

    /// Ends the effect of [`delay_flushes`](Self::delay_flushes).
    pub fn end_flush_delay(&mut self) {
        if let Some(mut tracer) = self.tracer.take() {
            signal(&tracer, "TERM");
            tracer.wait().expect("the process is a child of this one");
        }
    }

    /// Waits until the process ends, and returns its exit code.
    pub fn wait(&mut self) -> Option<i32> {
        let mut child = self.child.take().expect("the agent runs");
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            if let Some(status) = child.try_wait().expect("the process is a child of this one") {
                return status.code();
            }
            assert!(Instant::now() < deadline, "the agent does not stop:\n{}", self.log());
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Sends a GET request for `path`.
    pub fn get(&self, path: &str) -> Response {
        self.call("GET", path, b"")
    }

    /// Sends a PUT request with `body` to `path`.
    pub fn put(&self, path: &str, body: impl AsRef<[u8]>) -> Response {
        self.call("PUT", path, body.as_ref())
    }

    /// Sends a request on a new connection. Panics if the connection fails.
    pub fn call(&self, method: &str, path: &str, body: &[u8]) -> Response {
        match self.try_call(method, path, body) {
            Ok(response) => response,
            Err(error) => panic!("{method} {path}: {error}\n{}", self.log()),
        }
    }

    /// Sends a request on a new connection.
    ///
    /// # Errors
    ///
    /// The error of the connection.
    pub fn try_call(&self, method: &str, path: &str, body: &[u8]) -> io::Result<Response> {
        self.caller().call(method, path, body)
    }

    /// Returns what another thread needs to send requests to this agent.
    pub fn caller(&self) -> Caller {
        Caller { http: self.http, token: self.token.clone() }
    }

    /// Returns the value of the gauge whose name ends with `name`.
    pub fn gauge(&self, name: &str) -> f64 {
        let metrics = self.get("/v1/agent/metrics").json();
        let mut gauges = metrics["Gauges"].as_array().into_iter().flatten();
        let gauge = gauges.find(|it| it["Name"].as_str().is_some_and(|it| it.ends_with(name)));
        gauge.and_then(|it| it["Value"].as_f64()).expect("the agent has this gauge")
    }

    /// Sends a request on a new connection to the agent at `http`, for threads that have no [`Agent`].
    ///
    /// # Errors
    ///
    /// The error of the connection.
    pub fn call_at(
        http: SocketAddr,
        method: &str,
        path: &str,
        body: &[u8],
    ) -> io::Result<Response> {
        Caller { http, token: None }.call(method, path, body)
    }

    /// Sends a DNS packet over UDP and returns the response.
    pub fn dns(&self, packet: &[u8]) -> Vec<u8> {
        let own = self.place.namespace.as_ref().map_or(Ipv4Addr::LOCALHOST, |_| Network::BRIDGE);
        let socket = UdpSocket::bind((own, 0)).expect("the address has free ports");
        socket.set_read_timeout(Some(WAIT_MAX)).expect("the timeout is not zero");
        socket.send_to(packet, self.dns).expect("loopback accepts packets");
        let mut answer = vec![0; 65_535];
        let len = socket.recv(&mut answer).expect("the agent answers DNS");
        answer.truncate(len);
        answer
    }

    /// Sends a DNS packet over TCP and returns the response.
    pub fn dns_tcp(&self, packet: &[u8]) -> Vec<u8> {
        let mut stream = TcpStream::connect(self.dns).expect("the agent listens");
        stream.set_read_timeout(Some(WAIT_MAX)).expect("the timeout is not zero");
        let len = u16::try_from(packet.len()).expect("the query fits into a DNS message");
        let framed = [&len.to_be_bytes(), packet].concat();
        stream.write_all(&framed).expect("the agent accepts queries");
        let mut len = [0; 2];
        stream.read_exact(&mut len).expect("the agent answers DNS");
        let mut answer = vec![0; u16::from_be_bytes(len).into()];
        stream.read_exact(&mut answer).expect("the agent answers DNS");
        answer
    }

    /// Runs `tribune` with `arguments` as a client of this agent.
    pub fn cli(&self, arguments: &[&str]) -> std::process::Output {
        self.command(arguments).output().expect("the binary was just built")
    }

    /// Prepares such a command.
    pub fn command(&self, arguments: &[&str]) -> Command {
        self.command_of(binary(), arguments)
    }

    /// The same with another binary.
    pub fn command_of(&self, binary: &Path, arguments: &[&str]) -> Command {
        let address = format!("http://{}", self.http);
        let mut command = clean_command(binary);
        command.args(arguments).env("CONSUL_HTTP_ADDR", address);
        if let Some(url) = self.https_url() {
            command.env("CONSUL_HTTP_ADDR", url);
            command.env("CONSUL_CACERT", self.data().join("tls/ca.pem"));
        }
        command.envs(self.token.iter().map(|it| ("CONSUL_HTTP_TOKEN", it)));
        command
    }

    /// Like [`cli`](Self::cli), for a command that must succeed. Returns what it has printed.
    #[track_caller]
    pub fn run(&self, arguments: &[&str]) -> String {
        let output = self.cli(arguments);
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).expect("the output is UTF-8")
    }

    /// Returns the log of the agent since its first start.
    pub fn log(&self) -> String {
        fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// Waits until the log contains `text`. A thread of its own writes the log, so it can be later than a response.
    #[track_caller]
    pub fn expect_log(&self, text: &str) {
        eventually(&format!("{text:?} is in the log:\n{}", self.log()), || {
            self.log().contains(text)
        });
    }

    /// Returns the data directory.
    pub fn data(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// Returns the agent's own directory, which tests can use for other files.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The id of the process.
    pub fn pid(&self) -> u32 {
        match &self.container {
            Some((engine, _)) => engine.confined_pid(),
            None => self.child.as_ref().expect("the agent runs").id(),
        }
    }

    /// Creates a token with this description and these rules. Returns its secret.
    pub fn new_token(&self, description: &str, rules: &str) -> String {
        let policy = serde_json::json!({ "Name": description, "Rules": rules });
        assert_eq!(self.put("/v1/acl/policy", policy.to_string()).status, 200);
        let token = serde_json::json!({ "Description": description, "Policies": [{ "Name": description }] });
        let token = self.put("/v1/acl/token", token.to_string()).json();
        token["SecretID"].as_str().expect("a token has a secret").to_owned()
    }

    /// Returns the resident memory of the process in bytes, without the pages of the program's file.
    pub fn resident(&self) -> u64 {
        let id = self.pid();
        let status = fs::read_to_string(format!("/proc/{id}/status")).expect("the agent runs");
        let line = status
            .lines()
            .find(|it| it.starts_with("RssAnon:"))
            .expect("the kernel reports the resident size");
        let kib: u64 = line
            .split_whitespace()
            .nth(1)
            .and_then(|it| it.parse().ok())
            .expect("the resident size is a number");
        kib << 10
    }

    /// Returns the processor time that the threads of the process have used, without those that have ended.
    pub fn processor_time(&self) -> Duration {
        let lines = self.read_of_threads("schedstat");
        let nanos = lines.filter_map(|it| it.split(' ').next()?.parse::<u64>().ok());
        Duration::from_nanos(nanos.reduce(|sum, it| sum + it).expect("the kernel has `schedstat`"))
    }

    /// Reads this file in `/proc` for each thread of the process.
    fn read_of_threads(&self, file: &str) -> impl Iterator<Item = String> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid())).expect("the agent runs");
        threads.flatten().flat_map(move |it| fs::read_to_string(it.path().join(file)))
    }

    fn log_path(&self) -> PathBuf {
        self.dir.join("log")
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.kill();
        self.disk = None;
        self.loop_disk = None;
        // Ignore the error: another process may still write to the directory.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

impl Caller {
    /// The same agent, with another token.
    #[must_use]
    pub fn with_token(&self, token: &str) -> Self {
        Self { http: self.http, token: Some(token.to_owned()) }
    }

    /// Returns the line of a request that has the token, or nothing.
    pub(crate) fn token_header(&self) -> String {
        self.token.as_ref().map(|it| format!("X-Consul-Token: {it}\r\n")).unwrap_or_default()
    }

    /// Sends a request on a new connection.
    ///
    /// # Errors
    ///
    /// The error of the connection.
    pub fn call(&self, method: &str, path: &str, body: &[u8]) -> io::Result<Response> {
        let mut stream = TcpStream::connect(self.http)?;
        stream.set_read_timeout(Some(WAIT_MAX))?;
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{}Content-Length: {}\r\n\r\n",
            self.token_header(),
            body.len()
        );
        stream.write_all(&[head.as_bytes(), body].concat())?;
        let mut response = Vec::new();
        stream.read_to_end(&mut response)?;
        let mut response = parse(&response).ok_or(io::ErrorKind::UnexpectedEof)?;
        if method != "HEAD" && response.header("transfer-encoding") == Some("chunked") {
            response.body = join_chunks(&response.body).ok_or(io::ErrorKind::UnexpectedEof)?;
        }
        Ok(response)
    }
}

impl Place {
    /// The loopback address, in the network namespace of the test.
    pub const fn here() -> Self {
        Self { ip: IpAddr::V4(Ipv4Addr::LOCALHOST), namespace: None }
    }

    /// Returns a command that runs the binary at this place. `prlimit` and `ip` replace themselves by the
    /// binary, so that signals reach it.
    fn command(&self, binary: &Path, limits: &[String]) -> Command {
        if !limits.is_empty() {
            let mut command = clean_command("prlimit");
            command.args(limits).arg(binary);
            return command;
        }
        let Some(namespace) = &self.namespace else { return clean_command(binary) };
        let mut command = clean_command("ip");
        command.args(["netns", "exec", namespace]).arg(binary);
        command
    }
}

impl Response {
    /// Returns the value of the header `name`, which must be in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(it, _)| it == name).map(|(_, value)| value.as_str())
    }

    /// Returns the body as text.
    pub fn text(&self) -> &str {
        str::from_utf8(&self.body).expect("the body is UTF-8")
    }

    /// Returns the body as JSON.
    #[track_caller]
    pub fn json(&self) -> serde_json::Value {
        match serde_json::from_slice(&self.body) {
            Ok(value) => value,
            Err(error) => panic!("{error}: {} {}", self.status, self.text()),
        }
    }

    /// Returns the value of `X-Consul-Index`.
    pub fn index(&self) -> u64 {
        self.header("x-consul-index")
            .and_then(|it| it.parse().ok())
            .expect("the response has an index")
    }
}

/// Sends a signal to a process by its name.
pub fn signal(child: &Child, name: &str) {
    signal_process(child.id(), name);
}

fn signal_process(id: u32, name: &str) {
    let signal: Signal = format!("SIG{name}").parse().expect("the signal exists");
    kill(Pid::from_raw(id.cast_signed()), signal).expect("this test has started the process");
}

/// Waits until `condition` is true. Panics with `what` if that takes too long.
#[track_caller]
pub fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < WAIT_MAX, "still waiting: {what}");
        // A long wait checks less often, which leaves the processors to the agents.
        thread::sleep((start.elapsed() / 10).clamp(POLL_INTERVAL, 25 * POLL_INTERVAL));
    }
}

/// Returns the directory of the builds.
pub fn target() -> PathBuf {
    root().join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()))
}

/// Returns the path of the binary: `TRIBUNE_BINARY`, or one that is built at the first call.
pub fn binary() -> &'static Path {
    static BINARY: LazyLock<PathBuf> = LazyLock::new(|| program("TRIBUNE_BINARY", "tribune"));
    &BINARY
}

/// Returns the path of the simulator: `TRIBUNE_SIMULATOR`, or one that is built at the first call.
pub fn simulator() -> &'static Path {
    static BINARY: LazyLock<PathBuf> = LazyLock::new(|| program("TRIBUNE_SIMULATOR", "sim"));
    &BINARY
}

fn program(variable: &str, name: &str) -> PathBuf {
    if let Some(named) = std::env::var_os(variable) {
        return named.into();
    }
    // With the whole workspace and a test, Cargo unifies the features like in `cargo test --workspace`, and
    // compiles no package twice.
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--quiet", "--workspace", "--test", "tidy", "--bin", name]);
    build.args(cfg!(feature = "planted-bugs").then_some("--all-features"));
    let status = build.current_dir(root()).status().expect("Cargo can be started");
    assert!(status.success(), "{name} does not build");
    target().join("debug").join(name)
}

/// Creates a new temporary directory.
pub fn scratch() -> PathBuf {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    reset_process();
    let n = NEXT.fetch_add(1, Ordering::Relaxed);
    let name = format!("tribune-test-{}-{n}", std::process::id());
    let dir = std::env::temp_dir().join(name);
    match fs::create_dir(&dir) {
        Ok(()) => dir,
        // An earlier process with the same id has left it.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => scratch(),
        Err(error) => panic!("{}: {error}", dir.display()),
    }
}

/// Parses a complete HTTP response whose body is not chunked.
pub fn parse(response: &[u8]) -> Option<Response> {
    let end = response.windows(4).position(|it| it == b"\r\n\r\n")?;
    let head = str::from_utf8(&response[..end]).ok()?;
    let mut lines = head.split("\r\n");
    let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
    let headers = lines
        .filter_map(|it| it.split_once(':'))
        .map(|(name, value)| (name.to_ascii_lowercase(), value.trim().to_owned()))
        .collect();
    Some(Response { status, headers, body: response[end + 4..].to_vec() })
}

/// Decodes a body in which each chunk follows a line with its length. `None`: the last chunk is missing.
fn join_chunks(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let (line, after) = rest.split_at(rest.iter().position(|it| *it == b'\n')? + 1);
        let len = usize::from_str_radix(str::from_utf8(line).ok()?.trim_end(), 16).ok()?;
        if len == 0 {
            return Some(body);
        }
        body.extend(after.get(..len)?);
        rest = after.get(len + 2..)?;
    }
}

/// A server writes two segments at its start, and large ones would delay the flushes of all other tests.
pub const SMALL_SEGMENTS: &str = "-hcl=raft_logstore { wal { segment_size_mb = 2 } }";

/// The argument that gives a server the log segments of production.
pub const FULL_SEGMENTS: &str = "-hcl=raft_logstore { wal { segment_size_mb = 8 } }";

/// The timeout for all operations. It is long, because test machines can be slow.
pub const WAIT_MAX: Duration = Duration::from_secs(60);

/// The interval between checks of a condition.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(10);
