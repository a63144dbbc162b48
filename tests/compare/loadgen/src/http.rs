//! A client of Consul's API. It parses little, because it shares the processors with the servers.

use std::net::Ipv4Addr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Result;
use crate::job::{Job, Workload};
use crate::measure::{Client, SETTLE, Watcher, connect};

const SERVICES: u64 = 100;

pub struct Http {
    stream: TcpStream,
    response: Vec<u8>,
    /// Where the part of its body begins that has not been taken.
    body: usize,
    is_chunked: bool,
    /// The `X-Consul-Index` of the last response, or 0.
    pub index: u64,
}

impl Client for Http {
    async fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let response = Vec::with_capacity(64 * 1024);
        Ok(Self { stream, response, body: 0, is_chunked: false, index: 0 })
    }

    async fn request(&mut self, job: &Job, number: u64) -> Result<()> {
        self.send(&request(job, number)).await?;
        self.receive(&["200"]).await?;
        if self.response.trim_ascii_end().ends_with(b"\n[]") {
            return Err("a service has no instances".into());
        }
        Ok(())
    }
}

impl Watcher for Http {
    async fn watch(&mut self) -> Result<()> {
        if self.index == 0 {
            self.send(&get("kv/watched")).await?;
            self.receive(&["200"]).await?;
        }
        self.send(&get(&format!("kv/watched?index={}&wait=60s", self.index))).await
    }

    async fn changed(&mut self) -> Result<()> {
        let before = self.index;
        self.receive(&["200"]).await?;
        if before < self.index { Ok(()) } else { Err("a watcher has missed the write".into()) }
    }
}

impl Http {
    pub async fn send(&mut self, request: &str) -> Result<()> {
        Ok(self.stream.write_all(request.as_bytes()).await?)
    }

    /// Reads a response, which must have one of the statuses.
    pub async fn receive(&mut self, statuses: &[&str]) -> Result<()> {
        let head = self.read_head().await?;
        let field = |name| head.lines().find_map(|it| it.strip_prefix(name)).map(str::trim);
        self.index = field("x-consul-index:").map_or(Ok(0), str::parse)?;
        let len = field("content-length:").map(str::parse::<usize>).transpose()?;
        (self.body, self.is_chunked) = (head.len(), len.is_none());
        let is_complete = |response: &[u8]| match len {
            Some(len) => head.len() + len <= response.len(),
            None => response.ends_with(b"\r\n0\r\n\r\n"),
        };
        while !is_complete(&self.response) {
            self.read_more().await?;
        }
        match head.split(' ').nth(1) {
            Some(status) if statuses.contains(&status) => Ok(()),
            _ => Err(String::from_utf8_lossy(&self.response).into()),
        }
    }

    /// Sends a request whose response has no end, and reads the head of that.
    pub async fn follow(&mut self, request: &str) -> Result<()> {
        self.send(request).await?;
        let head = self.read_head().await?;
        (self.body, self.is_chunked) = (head.len(), true);
        if head.starts_with("http/1.1 200") { Ok(()) } else { Err(head.into()) }
    }

    /// Appends at least one more chunk of such a response.
    pub async fn read_chunks(&mut self, body: &mut Vec<u8>) -> Result<()> {
        let before = body.len();
        self.take_body(body)?;
        while body.len() == before {
            self.response.drain(..std::mem::take(&mut self.body));
            self.read_more().await?;
            self.take_body(body)?;
        }
        Ok(())
    }

    /// Appends the body that has arrived, without the frames of its chunks.
    pub fn take_body(&mut self, body: &mut Vec<u8>) -> Result<()> {
        if !self.is_chunked {
            body.extend_from_slice(&self.response[self.body..]);
            return Ok(());
        }
        while let Some(digits) = memchr::memchr(b'\r', &self.response[self.body..]) {
            let rest = &self.response[self.body..];
            let end = digits + 2 + usize::from_str_radix(str::from_utf8(&rest[..digits])?, 16)?;
            if rest.len() < end + 2 {
                break;
            }
            body.extend_from_slice(&rest[digits + 2..end]);
            self.body += end + 2;
        }
        Ok(())
    }

    async fn read_head(&mut self) -> Result<String> {
        self.response.clear();
        loop {
            self.read_more().await?;
            if let Some(end) = self.response.windows(4).position(|it| it == b"\r\n\r\n") {
                return Ok(str::from_utf8(&self.response[..end + 4])?.to_ascii_lowercase());
            }
        }
    }

    async fn read_more(&mut self) -> Result<()> {
        match self.stream.read_buf(&mut self.response).await? {
            0 => Err("the server has closed a connection".into()),
            _ => Ok(()),
        }
    }

    /// Sends a blocking query, and waits for its answer. An unused prefix has the status 404.
    async fn block(&mut self, path: &str) -> Result<()> {
        self.send(&get(&format!("{path}index={}", self.index))).await?;
        self.receive(&["200", "404"]).await
    }
}

/// Starts the watchers that run beside the writes of a job. Their tasks end only with an error.
pub async fn start_watchers(job: &Job) -> Result<JoinSet<Result<()>>> {
    let mut tasks = JoinSet::new();
    for (number, mut watcher) in connect::<Http>(job, job.watchers).await?.into_iter().enumerate() {
        let path = match job.workload {
            Workload::Move => "catalog/services?".to_owned(),
            _ => format!("kv/config/unused-{number}/?recurse&"),
        };
        watcher.block(&path).await?;
        tasks.spawn_local(async move {
            loop {
                watcher.block(&path).await?;
            }
        });
    }
    if !tasks.is_empty() {
        sleep(SETTLE).await;
    }
    Ok(tasks)
}

fn request(job: &Job, number: u64) -> String {
    let key = job.key(number);
    let service = key % SERVICES;
    match job.workload {
        Workload::Create | Workload::Write => {
            put(&format!("kv/config/{key:08}"), &job.value(number))
        }
        Workload::Read => get(&format!("kv/config/{key:08}")),
        Workload::StaleRead => get(&format!("kv/config/{key:08}?stale")),
        Workload::Register => registration(number, 8080),
        Workload::Move => registration(key, 1 + number % 65_521),
        Workload::Health => get(&format!("health/service/svc-{service}?passing")),
        Workload::StaleHealth => get(&format!("health/service/svc-{service}?passing&stale")),
        Workload::Wake => put("kv/watched", &number.to_string()),
    }
}

fn registration(instance: u64, port: u64) -> String {
    let address = Ipv4Addr::from(0x0a00_0000 + instance as u32);
    let name = format!("svc-{}", instance % SERVICES);
    let id = format!("{name}-{instance}");
    let node = format!(r#""Node":"n{instance}","Address":"{address}""#);
    let service = format!(r#""Service":"{name}","ID":"{id}","Port":{port},"Tags":["a","b"]"#);
    let check =
        format!(r#""CheckID":"c{instance}","Name":"c","Status":"passing","ServiceID":"{id}""#);
    put("catalog/register", &format!(r#"{{{node},"Service":{{{service}}},"Check":{{{check}}}}}"#))
}

fn get(path: &str) -> String {
    format!("GET /v1/{path} HTTP/1.1\r\nHost: x\r\n\r\n")
}

fn put(path: &str, body: &str) -> String {
    format!("PUT /v1/{path} HTTP/1.1\r\nHost: x\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}
