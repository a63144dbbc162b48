//! The local syslog daemon. It may start or restart at any time.

use std::io::{self, Write};
use std::os::unix::net::{UnixDatagram, UnixStream};
use std::path::PathBuf;
use std::process;

use rustix::io::Errno;
use tracing::Level;

/// Sends each write as one message, to a socket for datagrams or for streams.
pub(super) struct Syslog {
    path: PathBuf,
    datagrams: UnixDatagram,
    stream: Option<UnixStream>,
}

impl Syslog {
    pub(super) fn new(path: PathBuf) -> io::Result<Self> {
        Ok(Self { path, datagrams: UnixDatagram::unbound()?, stream: None })
    }
}

impl Write for Syslog {
    fn write(&mut self, message: &[u8]) -> io::Result<usize> {
        let line = || [message, b"\n"].concat();
        if self.stream.as_mut().is_some_and(|it| it.write_all(&line()).is_ok()) {
            return Ok(message.len());
        }
        self.stream = None;
        match self.datagrams.send_to(message, &self.path) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::PROTOTYPE) => {
                let stream = self.stream.insert(UnixStream::connect(&self.path)?);
                stream.write_all(&line()).map(|()| message.len())
            }
            sent => sent,
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Formats a line of the log as in RFC 3164. The daemon adds the time and the host.
pub(super) fn message(facility: u8, level: Level, line: &str) -> String {
    let severity = match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 5,
        Level::DEBUG => 6,
        Level::TRACE => 7,
    };
    // Syslog has its own fields for the time and the level.
    let text = line.split_once(']').filter(|_| !line.starts_with('{')).map_or(line, |it| it.1);
    format!("<{}>tribune[{}]: {}", facility * 8 + severity, process::id(), text.trim())
}

#[test]
fn a_daemon_gets_facility_and_severity_at_either_kind_of_socket() {
    let temporary = tempfile::tempdir().unwrap();
    let path = temporary.path().join("syslog");
    let mut syslog = Syslog::new(path.clone()).unwrap();
    let sent = message(16, Level::WARN, "2026-11-22T10:00:00.000Z [WARN]  agent: a\n");
    assert_eq!(sent, format!("<132>tribune[{}]: agent: a", process::id()));
    let mut send = || syslog.write_all(sent.as_bytes());
    send().unwrap_err();

    let daemon = std::os::unix::net::UnixListener::bind(&path).unwrap();
    (0..2).for_each(|_| send().unwrap());
    let lines = io::BufRead::lines(io::BufReader::new(daemon.accept().unwrap().0));
    assert_eq!(lines.take(2).map(Result::unwrap).collect::<Vec<_>>(), [&*sent; 2]);
    std::fs::remove_file(&path).unwrap();

    let (daemon, mut buf) = (UnixDatagram::bind(&path).unwrap(), [0; 64]);
    send().unwrap();
    let len = daemon.recv(&mut buf).unwrap();
    assert_eq!(&buf[..len], sent.as_bytes());
}
