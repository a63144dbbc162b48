//! Reads a stream of server-sent events.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use crate::agent::Caller;

/// The connection of one stream.
#[derive(Debug)]
pub struct Events {
    stream: BufReader<TcpStream>,
    /// The beginning of the next event.
    text: Vec<u8>,
}

/// A server-sent event. A field that it lacks is empty.
#[derive(Debug)]
pub struct Event {
    /// The field `event`.
    pub kind: String,
    /// The field `id`.
    pub id: String,
    /// The field `data`.
    pub data: String,
}

impl Events {
    /// Sends the request. [`receive`](Self::receive) waits for at most `wait`.
    ///
    /// # Errors
    ///
    /// The error of the connection.
    pub fn request(agent: &Caller, path: &str, wait: Duration) -> io::Result<Self> {
        let mut stream = TcpStream::connect(agent.http)?;
        stream.set_read_timeout(Some(wait))?;
        // With HTTP/1.0, the body has no chunks.
        let token = agent.token_header();
        stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: x\r\n{token}\r\n").as_bytes())?;
        Ok(Self { stream: BufReader::new(stream), text: Vec::new() })
    }

    /// Returns the next event, or `None` if it is not complete in time.
    ///
    /// # Errors
    ///
    /// The stream has ended, or the agent has refused it.
    pub fn receive(&mut self) -> io::Result<Option<Event>> {
        while !self.text.ends_with(b"\n\n") {
            match self.stream.read_until(b'\n', &mut self.text) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(_) => {}
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        // The head of the response precedes the first event, and has none of these fields.
        let text = String::from_utf8_lossy_owned(std::mem::take(&mut self.text));
        let field = |name| text.lines().find_map(|it| it.strip_prefix(name)).unwrap_or_default();
        let [kind, id, data] = ["event: ", "id: ", "data: "].map(|it| field(it).to_owned());
        Ok(Some(Event { kind, id, data }))
    }
}
