//! Runs each command with each option in its help. The option must be refused, or change the requests, the output, the
//! exit code or the files. A proxy keeps the writes from the agent, so that all runs find the same state.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Arc, LazyLock, Mutex};
use std::thread;
use std::time::{Duration, Instant};

use regex::Regex;
use serde_json::json;
use tribune_tests::agent::{Agent, Caller, Response, WAIT_MAX, root};
use tribune_tests::child::clean_command;
use tribune_tests::delivery::Workplace;

use super::defaults::Desk;

/// The calls, the values of options, and the exceptions. The file explains its form.
static TABLE: LazyLock<String> = LazyLock::new(|| {
    fs::read_to_string(root().join("tests/tests/process/command_line/options.txt")).unwrap()
});

const RUN_MAX: Duration = Duration::from_secs(4);

/// What a run has done, in lines.
type Trace = BTreeSet<String>;

/// The rows of a section of the table.
fn section(name: &str) -> impl Iterator<Item = &'static str> {
    let rest = TABLE.split_once(&format!("\n[{name}]\n")).unwrap().1;
    rest.lines()
        .take_while(|it| !it.starts_with('['))
        .filter(|it| !it.is_empty() && !it.starts_with('#'))
}

/// The words of the rows `START: WORDS` whose start is that of `call`.
fn listed(name: &str, call: &str) -> impl Iterator<Item = &'static str> {
    let rows = section(name).map(|it| it.split_once(": ").unwrap());
    let applies =
        move |start: &str| start == "*" || format!("{call} ").starts_with(&format!("{start} "));
    rows.filter(move |it| it.0.split(", ").any(applies)).flat_map(|it| it.1.split(' '))
}

/// The help of each command below `parent`, by its name.
fn commands(agent: &Agent, parent: &[&str]) -> BTreeMap<String, String> {
    let help = agent.run(&[&["help"], parent].concat());
    if !help.lines().next().unwrap().contains("command>") {
        return [(parent.join(" "), help)].into();
    }
    let names = agent.run(&[&["completion", "-suggest", "--"], parent, &[""]].concat());
    let names = names.lines().map(|it| it.split('\t').next().unwrap());
    names.flat_map(|it| commands(agent, &[parent, &[it]].concat())).collect()
}

/// The name of each option in a help, and a word that gives it a value for `call`.
fn options(help: &str, call: &str) -> Vec<(String, String)> {
    static OPTION: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r"(?m)^ {1,8}(-[\w-]+)(?: <([^>]+)>)?").unwrap());
    let value =
        |name: &str| listed("values", call).find_map(|it| it.strip_prefix(name)?.strip_prefix('='));
    let option = |it: regex::Captures<'_>| {
        let kind = it.get(2).map(|it| value(&format!("<{}>", it.as_str())).unwrap_or("x"));
        let value = value(&it[1]).or(kind).map(|it| format!("={it}")).unwrap_or_default();
        (it[1].to_owned(), format!("{}{value}", &it[1]))
    };
    OPTION.captures_iter(help).map(option).collect()
}

/// The agent's state, and the files of each run.
struct World {
    agent: Caller,
    session: String,
    files: BTreeMap<String, Vec<u8>>,
    /// Reads are answered once, so that their answers stay the same.
    answers: Mutex<BTreeMap<String, Response>>,
}

impl World {
    fn prepare(desk: &Desk) -> Self {
        for row in section("files") {
            let (name, content) = row.split_once(": ").unwrap();
            desk.place.write(name, content.replace("\\n", "\n"));
        }
        desk.place.write("consul.snap", include_bytes!("../import/consul-1.8.7.snap"));
        let session =
            desk.agent.put("/v1/session/create", "").json()["ID"].as_str().unwrap().to_owned();
        for line in section("state") {
            desk.run(&line.replace("SESSION", &session)).ends(0, "");
        }
        let mut files = files_in(&desk.place.dir);
        files.retain(|name, _| !name.starts_with("log-"));
        Self { agent: desk.agent.caller(), session, files, answers: Mutex::default() }
    }

    /// The status and the body of the response. `None`: the request waits for a change, which never comes.
    fn answer(&self, method: &str, target: &str, body: &[u8]) -> Option<(u16, Vec<u8>)> {
        let path = target.split('?').next()?;
        let is_below = |starts: &[&str]| starts.iter().any(|it| path.starts_with(it));
        let is_read = method == "GET"
            || path.contains("/preview/")
            || target.contains("dry-run")
            || body.starts_with(br#"[{"KV":{"Verb":"get"#);
        let is_stream = is_below(&["/v1/agent/monitor", "/v1/changes/"]);
        let row = section("answers").find_map(|it| it.strip_prefix(path)?.strip_prefix(": "));
        if target.contains("dc=nowhere") && path != "/v1/agent/monitor" {
            // The agent must refuse it.
        } else if target.contains("index=") && !target.contains("index=0") {
            return None;
        } else if let Some(json) = row.filter(|_| is_read) {
            return Some((200, json.into()));
        } else if is_stream || !is_read && path == "/v1/txn" {
            return Some((400, Vec::new()));
        } else if !is_read && is_below(&["/v1/kv/", "/v1/config", "/v1/history/"]) {
            return Some((200, "true".into()));
        } else if !is_read {
            let written = json!({ "ID": self.session, "SecretID": "s", "Success": true });
            return Some((200, written.to_string().into()));
        }
        let key = format!("{method} {target} {}", String::from_utf8_lossy(body));
        let known = self.answers.lock().unwrap().get(&key).cloned();
        let response = known.unwrap_or_else(|| self.agent.call(method, target, body).unwrap());
        let response = self.answers.lock().unwrap().entry(key).or_insert(response).clone();
        Some((response.status, response.body))
    }

    /// Answers the requests of a connection, and adds them to `requests`.
    fn serve(&self, stream: &TcpStream, requests: &Mutex<Trace>) -> Option<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let lines = (&mut reader).lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|it| !it.is_empty()));
            let mut words = head.first()?.split(' ');
            let (method, target) = (words.next()?, words.next()?);
            let header = |name| head.iter().find_map(|it| it.strip_prefix(name));
            let mut body = vec![0; header("content-length: ").map_or(0, |it| it.parse().unwrap())];
            reader.read_exact(&mut body).ok()?;
            let Some((status, answer)) = self.answer(method, target, &body) else { continue };
            let credentials = ["x-consul-token: ", "authorization: "].map(header);
            let text = String::from_utf8_lossy(&body);
            requests.lock().unwrap().insert(format!("{method} {target} {credentials:?} {text}"));
            let head = format!(
                "HTTP/1.1 {status} x\r\nX-Consul-Index: 9\r\nContent-Length: {}\r\n\r\n",
                answer.len()
            );
            (&mut &*stream).write_all(&[head.as_bytes(), &answer].concat()).ok()?;
        }
    }
}

/// Runs one command at a time.
struct Proxy {
    world: Arc<World>,
    address: SocketAddr,
    requests: Arc<Mutex<Trace>>,
}

impl Proxy {
    fn start(world: &Arc<World>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, requests) = (listener.local_addr().unwrap(), Arc::<Mutex<Trace>>::default());
        let shared = (Arc::clone(world), Arc::clone(&requests));
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (world, requests) = shared.clone();
                thread::spawn(move || world.serve(&stream, &requests));
            }
        });
        Self { world: Arc::clone(world), address, requests }
    }

    /// A command that does not end by itself is stopped.
    fn run(&self, words: &[&str]) -> Trace {
        static VARYING: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(
                r"\d\d:\d\d:[\d.]+|[\da-f]{32,}|\d{10,}|pid \d+|\d+ s ago|tribune-test-[\d-]+",
            )
            .unwrap()
        });
        let place = Workplace::new(self.address);
        self.world.files.iter().for_each(|(name, content)| place.write(name, content));
        let line = words.join(" ").replace("SESSION", &self.world.session);
        let mut command = place.command(&line.replace("AGENT", &self.address.to_string()), &[]);
        // A failure prints what `env` has passed on.
        command
            .env_clear()
            .env("PATH", "/usr/bin:/bin")
            .env("CONSUL_HTTP_ADDR", self.address.to_string());
        let mut running = place.start(command.stdin(File::open(place.dir.join("word")).unwrap()));
        let start = Instant::now();
        let goes_on = || RUN_MAX < start.elapsed() && !self.requests.lock().unwrap().is_empty();
        while !running.has_ended() && !goes_on() {
            assert!(start.elapsed() < WAIT_MAX, "{line} does not end");
            thread::sleep(Duration::from_millis(5));
        }
        let mut trace = std::mem::take(&mut *self.requests.lock().unwrap());
        trace.insert(format!(
            "exit {:?}",
            running.child.try_wait().unwrap().and_then(|it| it.code())
        ));
        for (name, content) in files_in(&place.dir) {
            if self.world.files.get(&name) != Some(&content) {
                trace.insert(name.clone());
                let text = text_of(&place.dir.join(&name), &content);
                trace.extend(text.lines().map(|it| format!("{name}: {it}")));
            }
        }
        trace.iter().map(|it| VARYING.replace_all(it, "").into_owned()).collect()
    }

    /// Describes each option that has no effect on `call`.
    fn check(&self, name: &str, help: &str, call: &str) -> Vec<String> {
        let words = Vec::from_iter(call.split(' '));
        let (path, rest) = words.split_at(name.split(' ').count());
        let [first, second] = [(); 2].map(|()| self.run(&words));
        let stable = &first & &second;
        let mut wrong = Vec::new();
        if !stable.iter().any(|it| it == "exit Some(0)" || it.contains(" /v1/")) {
            wrong.push(format!("{call}: give it a row in [calls]: {stable:?}"));
        }
        let exempt = Vec::from_iter(listed("implied", call).chain(listed("shown elsewhere", call)));
        let mut changes = options(help, call);
        changes.retain(|it| !exempt.contains(&&*it.0));
        if help.lines().next().unwrap().ends_with("[options]") {
            changes.push(("an argument".to_owned(), "stray".to_owned()));
        }
        for (option, word) in changes {
            let mut others = rest.to_vec();
            others.retain(|it| it.split('=').next() != Some(&option));
            // A switch that the call has already is left out instead.
            let at = if word == "stray" { others.len() } else { 0 };
            others.splice(at..at, Some(&*word).filter(|it| !rest.contains(it)));
            let trace = self.run(&[path, &others].concat());
            let says = |text| trace.iter().any(|it| it.starts_with("log-0: ") && it.contains(text));
            if says("invalid value") {
                wrong.push(format!("{call}: give {option} a row in [values]"));
            } else if option == "-datacenter"
                && !trace.contains("exit None")
                && (trace.contains("exit Some(0)") || !says("datacenter"))
            {
                wrong.push(format!("{call}: {word} is not refused: {trace:?}"));
            } else if trace.is_superset(&stable) && trace.len() <= first.len().max(second.len()) {
                wrong.push(format!("{call}: {word} has no effect"));
            }
        }
        if !wrong.is_empty() {
            wrong.push(format!("{call}, without these options: {stable:?}"));
        }
        wrong
    }
}

/// The content of each file below `root`, by its path.
fn files_in(root: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut all = BTreeMap::new();
    for entry in fs::read_dir(root).unwrap().flatten() {
        let name = entry.file_name().into_string().unwrap();
        if entry.path().is_dir() {
            all.extend(
                files_in(&entry.path()).into_iter().map(|it| (format!("{name}/{}", it.0), it.1)),
            );
        } else {
            all.insert(name, fs::read(entry.path()).unwrap_or_default());
        }
    }
    all
}

/// What a file says, without keys and signatures.
fn text_of(path: &Path, content: &[u8]) -> String {
    if content.starts_with(b"-----BEGIN CERTIFICATE") {
        let flags = "x509 -noout -subject -enddate -ext subjectAltName,nameConstraints -in";
        let output = clean_command("openssl").args(flags.split(' ')).arg(path).output().unwrap();
        return String::from_utf8(output.stdout).unwrap();
    }
    str::from_utf8(content)
        .ok()
        .filter(|it| !it.starts_with("-----"))
        .unwrap_or_default()
        .to_owned()
}

#[test]
#[ignore = "needs openssl: use .ci/run processes"]
fn each_option_of_each_command_has_an_effect_or_is_refused() {
    let desk = Desk::start(&[]);
    let (world, mut all) = (Arc::new(World::prepare(&desk)), commands(&desk.agent, &[]));
    assert!(100 < all.len(), "{}", all.len());
    for name in section("not run") {
        all.remove(name).expect(name);
    }
    let mut work = Vec::new();
    for (name, help) in &all {
        let calls =
            Vec::from_iter(section("calls").filter(|it| it.starts_with(&format!("{name} "))));
        work.extend(calls.is_empty().then_some((name, help, name.as_str())));
        work.extend(calls.into_iter().map(|it| (name, help, it)));
    }
    let (work, wrong) = (Mutex::new(work), Mutex::new(BTreeSet::new()));
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let (proxy, next) = (Proxy::start(&world), || work.lock().unwrap().pop());
                while let Some((name, help, call)) = next() {
                    let found = proxy.check(name, help, call);
                    wrong.lock().unwrap().extend(found);
                }
            });
        }
    });
    let wrong = Vec::from_iter(wrong.into_inner().unwrap());
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
