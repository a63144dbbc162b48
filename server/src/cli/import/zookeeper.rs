//! Reads a tree of ZooKeeper with its client protocol. Numbers are big-endian, and frames, texts and lists begin
//! with their length.

use std::error::Error;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tribune_base::json::base64;

use super::source::Entry;
use crate::cli::client::Client;
use crate::client::Endpoint;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// Reads the nodes whose paths begin with `prefix`. `credentials` is `user:password`.
pub(super) fn read(client: &Client, credentials: Option<&str>, prefix: &str) -> Result<Vec<Entry>> {
    let api = &client.api;
    let tls = matches!(api.endpoint, Endpoint::Tls(_)).then_some(&api.tls);
    client.runtime.block_on(async {
        let (stream, _) =
            tokio::time::timeout(TIMEOUT, api.connector.connect(api.endpoint.host(), tls))
                .await??;
        Session::open(stream, credentials).await?.walk(prefix).await
    })
}

struct Session<S> {
    stream: BufReader<S>,
    /// Requests that are sent before the next answer is read.
    queued: Vec<u8>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Session<S> {
    async fn open(stream: S, credentials: Option<&str>) -> Result<Self> {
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

    async fn walk(mut self, prefix: &str) -> Result<Vec<Entry>> {
        let prefix = format!("/{}", prefix.trim_start_matches('/'));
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
                let answers = (self.answer(&path).await?, self.answer(&path).await?);
                let (Some(mut data), Some(mut children)) = answers else { continue };
                for _ in 0..children.try_get_i32()? {
                    let child = format!(
                        "{}/{}",
                        path.trim_end_matches('/'),
                        str::from_utf8(&take(&mut children)?)?
                    );
                    if child.starts_with(&prefix) && child != "/zookeeper" {
                        pending.push(child);
                    }
                }
                let value = base64(&take(&mut data)?);
                // The owning session follows two transaction ids, two times and three versions.
                let is_ephemeral = data.get(44..52).ok_or(MALFORMED)? != [0; 8];
                if path != root {
                    entries.push(Entry { key: path.into_bytes(), value, is_ephemeral });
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
            -102 => {
                Err(format!("{subject}: permission denied. Give user:password as -source-token")
                    .into())
            }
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
