//! Reads a tree of ZooKeeper with its client protocol. Numbers are big-endian, and frames, texts and lists begin
//! with their length.
//!
//! With a root in the connection string, as in `a:2181,b:2181/app`, only the tree below it is copied, and `/app/colour`
//! counts as `/colour`. ZooKeeper shows nodes with a TTL and containers to clients as ordinary nodes. A node that the
//! token may not read is reported as failed, and earlier copies of it and of the tree below it stay.

use std::error::Error;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tribune_base::json::base64;
use tribune_client::Endpoint;
use tribune_client::blocking::block_on;
use tribune_client::command::client::Client;

use super::source::{Entry, State};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The user may not read this node.
#[derive(Debug, thiserror::Error)]
#[error("{0}: permission denied. Give user:password as -source-token")]
struct Denied(String);

/// Splits a connection string, such as `a:2181,b/app`, into its servers and the root of all paths.
pub(super) fn parse(address: &str) -> (Vec<String>, &str) {
    let start = address.rfind("://").map_or(0, |it| it + 3);
    let (servers, root) =
        address.split_at(address[start..].find('/').map_or(address.len(), |it| start + it));
    let has_port = |it: &str| it.rsplit_once(':').is_some_and(|it| it.1.parse::<u16>().is_ok());
    let complete = |it: &str| if has_port(it) { it.to_owned() } else { format!("{it}:2181") };
    (servers.split(',').map(str::trim).map(complete).collect(), root.trim_end_matches('/'))
}

/// Reads the nodes below `root` whose paths from there begin with `prefix`. `credentials` is `user:password`.
pub(super) fn read(
    client: &Client,
    credentials: Option<&str>,
    root: &str,
    prefix: &str,
) -> Result<Vec<Entry>> {
    let api = &client.api;
    let tls = matches!(api.endpoint, Endpoint::Tls(_)).then_some(&api.tls);
    block_on(&client.runtime, async {
        let (stream, _) =
            tokio::time::timeout(TIMEOUT, api.connector.connect(api.endpoint.host(), tls))
                .await??;
        let prefix = format!("{root}/{}", prefix.trim_start_matches('/'));
        let mut entries = Session::open(stream, credentials).await?.walk(&prefix).await?;
        entries.iter_mut().for_each(|it| _ = it.key.drain(..root.len()));
        Ok(entries)
    })
}

pub(super) struct Session<S> {
    stream: BufReader<S>,
    /// Requests that are sent before the next answer is read.
    queued: Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Session<S> {
    pub(super) async fn open(stream: S, credentials: Option<&str>) -> Result<Self> {
        // The version and the last transaction, the timeout, and the id and password of no earlier session.
        let timeout = (TIMEOUT.as_millis() as u32).to_be_bytes();
        let queued = sized(&[&[0; 12][..], &timeout, &[0; 8], &sized(&[0; 16]), &[0]].concat());
        let mut session = Self { stream: BufReader::new(stream), queued };
        session.frame().await?;
        if let Some(credentials) = credentials {
            session.queue(
                AUTH,
                &[vec![0; 4], sized(b"digest"), sized(credentials.as_bytes())].concat(),
            );
            session.answer("authentication").await?;
        }
        // A follower may lack writes that the leader has acknowledged.
        session.queue(SYNC, &sized(b"/"));
        session.answer("/").await?;
        Ok(session)
    }

    pub(super) async fn walk(mut self, prefix: &str) -> Result<Vec<Entry>> {
        let root =
            prefix.rsplit_once('/').map(|it| it.0).filter(|it| !it.is_empty()).unwrap_or("/");
        let (mut pending, mut entries) = (vec![root.to_owned()], Vec::new());
        while !pending.is_empty() {
            let paths = pending.split_off(pending.len().saturating_sub(PIPELINE_LEN));
            for path in &paths {
                let without_watch = [sized(path.as_bytes()), vec![0]].concat();
                self.queue(GET_DATA, &without_watch);
                self.queue(GET_CHILDREN, &without_watch);
            }
            for path in paths {
                let data = match self.answer(&path).await {
                    Err(error) if !error.is::<Denied>() => return Err(error),
                    data => data,
                };
                let (mut data, mut children) = match (data, self.answer(&path).await) {
                    (Ok(Some(data)), Ok(Some(children))) => (data, children),
                    (Ok(_), Ok(_)) => continue,
                    (_, Err(error)) | (Err(error), _) if path == root || !error.is::<Denied>() => {
                        return Err(error);
                    }
                    _ => {
                        let key = path.into_bytes();
                        entries.push(Entry { key, value: String::new(), state: State::Unreadable });
                        continue;
                    }
                };
                for _ in 0..children.try_get_i32()? {
                    let child = format!(
                        "{}/{}",
                        path.trim_end_matches('/'),
                        str::from_utf8(&take(&mut children)?)?
                    );
                    if child.starts_with(prefix) && child != "/zookeeper" {
                        pending.push(child);
                    }
                }
                let value = base64(&take(&mut data)?);
                // The owning session follows two transaction ids, two times and three versions.
                let has_owner = data.get(44..52).ok_or(MALFORMED)? != [0; 8];
                let state = if has_owner { State::Ephemeral } else { State::Permanent };
                if path != root {
                    entries.push(Entry { key: path.into_bytes(), value, state });
                }
            }
        }
        self.queue(CLOSE, &[]);
        // If this fails, the session expires.
        _ = self.frame().await;
        Ok(entries)
    }

    /// Answers have the order of the requests, so those need no distinct ids.
    fn queue(&mut self, operation: i32, body: &[u8]) {
        self.queued.put_u32(8 + body.len() as u32);
        self.queued.put_i32(if operation == AUTH { -4 } else { 1 });
        self.queued.put_i32(operation);
        self.queued.put_slice(body);
    }

    /// The body of the next answer. `None` if the node does not exist.
    async fn answer(&mut self, subject: &str) -> Result<Option<Bytes>> {
        let mut frame = self.frame().await?;
        let (_request, _transaction) = (frame.try_get_i32()?, frame.try_get_i64()?);
        match frame.try_get_i32()? {
            0 => Ok(Some(frame)),
            -101 => Ok(None),
            -102 => Err(Denied(subject.to_owned()).into()),
            code => Err(format!("{subject}: ZooKeeper's error {code}").into()),
        }
    }

    async fn frame(&mut self) -> Result<Bytes> {
        let exchange = async {
            self.stream.write_all(&std::mem::take(&mut self.queued)).await?;
            self.stream.flush().await?;
            let len = self.stream.read_u32().await?;
            if FRAME_LEN_MAX < len {
                return Err(MALFORMED.into());
            }
            let mut frame = vec![0; len as usize];
            self.stream.read_exact(&mut frame).await?;
            Ok(frame.into())
        };
        tokio::time::timeout(TIMEOUT, exchange).await.map_err(|_| "ZooKeeper does not answer")?
    }
}

fn sized(bytes: &[u8]) -> Vec<u8> {
    [&(bytes.len() as u32).to_be_bytes(), bytes].concat()
}

/// Takes bytes with their length, which is -1 for none.
fn take(from: &mut Bytes) -> Result<Bytes> {
    let len = usize::try_from(from.try_get_i32()?).unwrap_or(0);
    if len <= from.len() { Ok(from.split_to(len)) } else { Err(MALFORMED.into()) }
}

const GET_DATA: i32 = 4;
const GET_CHILDREN: i32 = 8;
const SYNC: i32 = 9;
const AUTH: i32 = 100;
const CLOSE: i32 = -11;

/// The number of nodes that are requested at once.
const PIPELINE_LEN: usize = 128;
const FRAME_LEN_MAX: u32 = 256 << 20;
const TIMEOUT: Duration = Duration::from_secs(30);
const MALFORMED: &str = "the answer is not in ZooKeeper's protocol";
