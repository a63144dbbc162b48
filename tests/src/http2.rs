//! A blocking client for HTTP/2 without TLS, whose connection many threads share.

use std::io::{self, Read};
use std::net::SocketAddr;
use std::sync::LazyLock;

use bytes::{Buf as _, Bytes};
use h2::RecvStream;
use h2::client::{Builder, SendRequest};
use http::{Request, Response};
use tokio::net::TcpStream;
use tokio::runtime::Runtime;
use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::agent::WAIT_MAX;

/// A client of one agent. It connects again when its connection has ended.
#[derive(Debug)]
pub struct Http2 {
    address: SocketAddr,
    sender: Mutex<Option<SendRequest<Bytes>>>,
}

/// The body of a response. The agent can send only 64 KiB more than was read. Dropping it cancels its stream.
#[derive(Debug)]
pub struct Body(RecvStream, Bytes);

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| Runtime::new().expect("threads can start"));

impl Http2 {
    /// A client that has not connected yet.
    pub fn new(address: SocketAddr) -> Self {
        Self { address, sender: Mutex::default() }
    }

    /// Sends a request, and returns after the head of its response.
    ///
    /// # Errors
    ///
    /// The connection or the stream has failed, or the response did not arrive in time.
    pub fn send(
        &self,
        method: &str,
        target: &str,
        token: &str,
        body: &[u8],
    ) -> io::Result<Response<Body>> {
        let request = Request::builder().method(method).uri(format!("http://localhost{target}"));
        let request = request.header("x-consul-token", token).header("content-length", body.len());
        in_time(async {
            let (response, mut stream) =
                self.sender().await?.send_request(request.body(())?, false)?;
            // The agent may have refused the body already.
            _ = stream.send_data(Bytes::copy_from_slice(body), true);
            Ok(response.await?.map(|it| Body(it, Bytes::new())))
        })
    }

    async fn sender(&self) -> Result<SendRequest<Bytes>, Failure> {
        let mut shared = self.sender.lock().await;
        if let Some(sender) = shared.clone()
            && let Ok(sender) = sender.ready().await
        {
            return Ok(sender);
        }
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) =
            Builder::new().initial_connection_window_size(1 << 30).handshake(stream).await?;
        tokio::spawn(connection);
        Ok(shared.insert(sender).clone())
    }
}

impl Read for Body {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if self.1.is_empty() {
            self.1 = in_time(async { Ok(self.0.data().await.transpose()?.unwrap_or_default()) })?;
            self.0.flow_control().release_capacity(self.1.len()).map_err(io::Error::other)?;
        }
        (&mut self.1).reader().read(buf)
    }
}

type Failure = Box<dyn std::error::Error + Send + Sync>;

fn in_time<T>(work: impl Future<Output = Result<T, Failure>>) -> io::Result<T> {
    RUNTIME.block_on(async { timeout(WAIT_MAX, work).await })?.map_err(io::Error::other)
}
