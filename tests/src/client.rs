//! An HTTP client that reuses its connection and reports whether a failed request may have been received.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use crate::agent::{Caller, Response};

/// A client of one agent.
#[derive(Debug)]
pub struct Client {
    http: SocketAddr,
    token_header: String,
    timeout: Duration,
    stream: Option<BufReader<TcpStream>>,
}

/// The reason why a request has no response.
#[derive(Debug)]
pub enum Failure {
    /// The agent has not received the request.
    Unsent(io::Error),
    /// The agent may have received the request.
    Unanswered(io::Error),
}

impl Client {
    /// Creates a client with this timeout per request.
    pub const fn new(http: SocketAddr, timeout: Duration) -> Self {
        Self { http, token_header: String::new(), timeout, stream: None }
    }

    /// Like [`new`](Self::new), with the address and the token of `caller`.
    pub fn of(caller: &Caller, timeout: Duration) -> Self {
        Self { token_header: caller.token_header(), ..Self::new(caller.http, timeout) }
    }

    /// Sends a request and returns the response.
    ///
    /// # Errors
    ///
    /// The connection has failed, or the response did not arrive in time.
    pub fn call(&mut self, method: &str, path: &str, body: &[u8]) -> Result<Response, Failure> {
        self.send(method, path, body)?;
        self.receive()
    }

    /// Sends a request without waiting for its response.
    ///
    /// # Errors
    ///
    /// The connection has failed.
    pub fn send(&mut self, method: &str, path: &str, body: &[u8]) -> Result<(), Failure> {
        let mut stream = match self.stream.take() {
            Some(stream) => stream,
            None => self.connect().map_err(Failure::Unsent)?,
        };
        let (token, len) = (&self.token_header, body.len());
        let head = format!(
            "{method} {path} HTTP/1.1\r\nHost: localhost\r\n{token}Content-Length: {len}\r\n\r\n"
        );
        let sent = stream.get_mut().write_all(&[head.as_bytes(), body].concat());
        sent.map_err(Failure::Unanswered)?;
        self.stream = Some(stream);
        Ok(())
    }

    /// Returns whether the response begins or the connection ends within `wait`.
    pub fn has_response(&mut self, wait: Duration) -> bool {
        let Some(stream) = &mut self.stream else { return true };
        let read =
            set_read_deadline(stream, Instant::now() + wait).and_then(|()| stream.fill_buf());
        !read.is_err_and(|it| it.kind() == io::ErrorKind::WouldBlock)
    }

    /// Returns the response to the request that was sent.
    ///
    /// # Errors
    ///
    /// As [`call`](Self::call).
    pub fn receive(&mut self) -> Result<Response, Failure> {
        let deadline = Instant::now() + self.timeout;
        let unsent = || Failure::Unsent(io::ErrorKind::NotConnected.into());
        let mut stream = self.stream.take().ok_or_else(unsent)?;
        let response = receive(&mut stream, deadline).map_err(Failure::Unanswered)?;
        if response.header("connection") != Some("close") {
            self.stream = Some(stream);
        }
        Ok(response)
    }

    /// Closes the sending direction, as `nc -N` does, and returns all that the agent still sends in time.
    pub fn half_close(&mut self) -> Vec<u8> {
        let mut rest = Vec::new();
        if let Some(mut stream) = self.stream.take() {
            _ = stream.get_ref().shutdown(Shutdown::Write);
            _ = set_read_deadline(&stream, Instant::now() + self.timeout);
            _ = stream.read_to_end(&mut rest);
        }
        rest
    }

    fn connect(&self) -> io::Result<BufReader<TcpStream>> {
        let stream = TcpStream::connect_timeout(&self.http, self.timeout)?;
        stream.set_nodelay(true)?;
        stream.set_write_timeout(Some(self.timeout))?;
        Ok(BufReader::new(stream))
    }
}

fn receive(stream: &mut BufReader<TcpStream>, deadline: Instant) -> io::Result<Response> {
    let malformed = || io::Error::from(io::ErrorKind::InvalidData);
    let status = read_line(stream, deadline)?;
    let status = status.split(' ').nth(1).and_then(|it| it.parse().ok()).ok_or_else(malformed)?;
    let mut response = Response { status, headers: Vec::new(), body: Vec::new() };
    loop {
        let header = read_line(stream, deadline)?;
        let Some((name, value)) = header.split_once(':') else { break };
        response.headers.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    let len = response.header("content-length").and_then(|it| it.parse().ok());
    response.body = vec![0; len.ok_or_else(malformed)?];
    set_read_deadline(stream, deadline)?;
    stream.read_exact(&mut response.body)?;
    Ok(response)
}

fn read_line(stream: &mut BufReader<TcpStream>, deadline: Instant) -> io::Result<String> {
    set_read_deadline(stream, deadline)?;
    let mut line = String::new();
    if stream.read_line(&mut line)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(line.trim_end().to_owned())
}

/// Sets the read timeout so that it ends at `deadline`.
fn set_read_deadline(stream: &BufReader<TcpStream>, deadline: Instant) -> io::Result<()> {
    let left = deadline.saturating_duration_since(Instant::now());
    stream.get_ref().set_read_timeout(Some(left.max(Duration::from_millis(1))))
}
