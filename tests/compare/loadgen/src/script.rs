//! Repeats a sequence of steps, one at a time, and times parts of it. `wide/steps.py` writes the scripts.
//!
//! In a text, `$name$` stands for a variable. `n` is a new number in each pass. It has 16 digits, and so is also
//! valid base64. `index` is the `X-Consul-Index` of the last response. `$$` is a dollar sign.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{env, fs};

use memchr::memmem;
use serde::Deserialize;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};
use tokio::time::{sleep, timeout};

use crate::Result;
use crate::dns::{Question, Resolver};
use crate::http::Http;
use crate::measure::Client as _;
use crate::xds::Xds;

/// The time for an agent to pass a blocking query on.
const PAUSE: Duration = Duration::from_millis(5);
const PASS_MAX: Duration = Duration::from_secs(20);

#[derive(Deserialize)]
struct Script {
    host: IpAddr,
    ports: Ports,
    /// The working directory of commands.
    directory: PathBuf,
    variables: BTreeMap<String, String>,
    /// No pass begins after this time, except the first.
    seconds: f64,
    once: Vec<Step>,
    repeated: Vec<Step>,
}

#[derive(Clone, Copy, Deserialize)]
struct Ports {
    http: u16,
    dns: u16,
    xds: u16,
}

#[derive(Deserialize)]
#[serde(tag = "step", rename_all = "snake_case", deny_unknown_fields)]
enum Step {
    Start,
    /// Takes the time from the start until the last answer arrived, which was before its check.
    Stop,
    Pause,
    /// Replaces the connection that is not the watcher's.
    Reconnect,
    /// `head` lacks the length of the body.
    Send {
        watcher: bool,
        head: String,
        body: String,
    },
    /// `keep` names a field of the JSON, which becomes a variable.
    Receive {
        watcher: bool,
        status: String,
        has: Contents,
        keep: Option<String>,
    },
    Resolve {
        question: Question,
    },
    /// Runs a command to its end.
    Run {
        command: Vec<String>,
        has: Contents,
    },
    /// Starts a command, whose output becomes the stream.
    Spawn {
        command: Vec<String>,
    },
    /// Sends a request, whose endless response becomes the stream.
    Follow {
        head: String,
    },
    /// Asks for the endpoints of services over xDS, whose updates become the stream.
    Subscribe {
        services: Vec<String>,
    },
    /// Reads the stream until its new part has the contents.
    Expect {
        has: Contents,
    },
}

/// Texts, each with how often an answer must have it. `None`: at least once.
type Contents = BTreeMap<String, Option<usize>>;

enum Stream {
    Output(Child),
    Events(Http),
    Endpoints(Box<Xds>),
}

struct Runner<'a> {
    script: &'a Script,
    variables: BTreeMap<String, String>,
    /// The second one is for blocking queries.
    connections: [Http; 2],
    resolver: Resolver,
    stream: Option<Stream>,
    answer: Vec<u8>,
    started: Instant,
    arrived: Instant,
    times: Vec<Duration>,
}

/// Returns the times that a script takes. Those of the first pass count only if there is no second one.
pub async fn run(file: &Path) -> Result<Vec<Duration>> {
    let script: Script = serde_json::from_slice(&fs::read(file)?)?;
    env::set_current_dir(&script.directory)?;
    let mut runner = Runner {
        script: &script,
        variables: script.variables.clone(),
        connections: [script.connect().await?, script.connect().await?],
        resolver: Resolver::new((script.host, script.ports.dns).into()).await?,
        stream: None,
        answer: Vec::new(),
        started: Instant::now(),
        arrived: Instant::now(),
        times: Vec::new(),
    };
    runner.pass(&script.once).await?;
    let end = Instant::now() + Duration::try_from_secs_f64(script.seconds)?;
    let first = runner.pass(&script.repeated).await?;
    let mut times = Vec::new();
    while Instant::now() < end {
        times.extend(runner.pass(&script.repeated).await?);
    }
    Ok(if times.is_empty() { first } else { times })
}

impl Script {
    async fn connect(&self) -> Result<Http> {
        Http::connect(&format!("{}:{}", self.host, self.ports.http)).await
    }
}

impl Runner<'_> {
    async fn pass(&mut self, steps: &[Step]) -> Result<Vec<Duration>> {
        self.variables.insert("n".into(), UNIX_EPOCH.elapsed()?.as_micros().to_string());
        let all = async {
            for (number, step) in steps.iter().enumerate() {
                self.take(step).await.map_err(|it| format!("step {number}: {it}"))?;
            }
            Ok::<_, String>(())
        };
        let ended = timeout(PASS_MAX, all).await;
        ended.map_err(|_| format!("no answer came after {}", beginning(&self.answer)))??;
        Ok(std::mem::take(&mut self.times))
    }

    async fn take(&mut self, step: &Step) -> Result<()> {
        match step {
            Step::Start => self.started = Instant::now(),
            Step::Stop => {
                let time = self.arrived.checked_duration_since(self.started);
                self.times.push(time.ok_or("no answer came after the start")?);
            }
            Step::Pause => sleep(PAUSE).await,
            Step::Reconnect => self.connections[0] = self.script.connect().await?,
            Step::Send { watcher, head, body } => {
                let (head, body) = (self.fill(head)?, self.fill(body)?);
                let request = format!("{head}Content-Length: {}\r\n\r\n{body}", body.len());
                self.connections[usize::from(*watcher)].send(&request).await?;
            }
            Step::Receive { watcher, status, has, keep } => {
                self.receive(*watcher, status).await?;
                self.check(has)?;
                if let Some(name) = keep {
                    let json: serde_json::Value = serde_json::from_slice(&self.answer)?;
                    let value = json[name].as_str().ok_or_else(|| format!("{name} is missing"))?;
                    self.variables.insert(name.clone(), value.into());
                }
            }
            Step::Resolve { question } => {
                self.resolver.ask(&self.fill(&question.name)?, question).await?;
                self.arrived = Instant::now();
            }
            Step::Run { command, has } => {
                let output = self.spawn(command)?.wait_with_output().await?;
                (self.arrived, self.answer) = (Instant::now(), output.stdout);
                if !output.status.success() {
                    return Err(format!("{}: {}", output.status, beginning(&self.answer)).into());
                }
                self.check(has)?;
            }
            Step::Spawn { command } => self.stream = Some(Stream::Output(self.spawn(command)?)),
            Step::Follow { head } => {
                let mut connection = self.script.connect().await?;
                connection.follow(&(self.fill(head)? + "\r\n")).await?;
                self.stream = Some(Stream::Events(connection));
            }
            Step::Subscribe { services } => {
                let address = (self.script.host, self.script.ports.xds).into();
                let stream = Xds::subscribe(address, &self.fill("$token$")?, services).await?;
                self.stream = Some(Stream::Endpoints(Box::new(stream)));
            }
            Step::Expect { has } => self.expect(has).await?,
        }
        Ok(())
    }

    async fn receive(&mut self, watcher: bool, status: &str) -> Result<()> {
        let connection = &mut self.connections[usize::from(watcher)];
        connection.receive(&[status]).await?;
        self.arrived = Instant::now();
        self.answer.clear();
        self.variables.insert("index".into(), connection.index.to_string());
        connection.take_body(&mut self.answer)
    }

    async fn expect(&mut self, has: &Contents) -> Result<()> {
        self.answer.clear();
        loop {
            match self.stream.as_mut().ok_or("no stream is open")? {
                Stream::Output(child) => {
                    let output = child.stdout.as_mut().ok_or("a command has no output")?;
                    if output.read_buf(&mut self.answer).await? == 0 {
                        return Err(format!("it ended with {}", beginning(&self.answer)).into());
                    }
                }
                Stream::Events(connection) => connection.read_chunks(&mut self.answer).await?,
                Stream::Endpoints(stream) => stream.read_update(&mut self.answer).await?,
            }
            self.arrived = Instant::now();
            if self.check(has).is_ok() {
                return Ok(());
            }
        }
    }

    /// The input of the command ends with this process, so that its children can end too.
    fn spawn(&self, words: &[String]) -> Result<Child> {
        let mut command = Command::new(self.fill("$binary$")?);
        for word in words {
            command.arg(self.fill(word)?);
        }
        Ok(command.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?)
    }

    fn check(&self, contents: &Contents) -> Result<()> {
        for (text, wanted) in contents {
            let text = self.fill(text)?;
            let count = memmem::find_iter(&self.answer, &text).count();
            if wanted.map_or(count == 0, |it| it != count) {
                return Err(
                    format!("{text} is {count} times in {}", beginning(&self.answer)).into()
                );
            }
        }
        Ok(())
    }

    fn fill(&self, text: &str) -> Result<String> {
        let mut filled = String::with_capacity(text.len() + 64);
        for (number, part) in text.split('$').enumerate() {
            filled += match number % 2 {
                0 => part,
                _ if part.is_empty() => "$",
                _ => self.variables.get(part).ok_or_else(|| format!("${part}$ has no value"))?,
            };
        }
        Ok(filled)
    }
}

fn beginning(answer: &[u8]) -> String {
    String::from_utf8_lossy(&answer[..answer.len().min(400)]).into_owned()
}
