//! Captures the end of the output of a program that the operator configured.

use std::collections::VecDeque;
use std::io::{self, PipeWriter};
use std::os::fd::OwnedFd;
use std::process::ExitStatus;

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::process::Child;
use tokio::time;
use tribune_base::time::Duration;

/// Returns a pipe: the reader for the agent, and the writer for the program. The program uses it
/// for both stdout and stderr, so that the lines keep their order.
///
/// # Errors
///
/// No file descriptors are left.
pub fn pipe() -> io::Result<(Receiver, PipeWriter)> {
    let (reader, writer) = io::pipe()?;
    Ok((Receiver::from_owned_fd(OwnedFd::from(reader))?, writer))
}

/// The last bytes of a program's output.
#[derive(Debug)]
pub struct Tail {
    bytes: VecDeque<u8>,
    len_max: usize,
    /// The length of the whole output so far.
    total_len: usize,
}

impl Tail {
    /// Returns an empty buffer that keeps at most `len_max` bytes.
    pub fn new(len_max: usize) -> Self {
        Self { bytes: VecDeque::new(), len_max, total_len: 0 }
    }

    /// Reads the output until the program has ended and all its output is read. Returns its exit
    /// status.
    ///
    /// # Errors
    ///
    /// The operating system failed to wait for the program.
    pub async fn follow(
        &mut self,
        child: &mut Child,
        mut pipe: Receiver,
    ) -> io::Result<ExitStatus> {
        tokio::select! {
            biased;
            _ = self.read(&mut pipe) => child.wait().await,
            status = child.wait() => {
                // A daemon that the program has started may keep the pipe open.
                _ = time::timeout(DRAIN_MAX, self.read(&mut pipe)).await;
                status
            }
        }
    }

    /// Reads until all writers have closed the pipe.
    async fn read(&mut self, pipe: &mut Receiver) -> io::Result<()> {
        let mut buf = vec![0; READ_LEN];
        loop {
            let len = pipe.read(&mut buf).await?;
            if len == 0 {
                return Ok(());
            }
            self.push(&buf[..len]);
        }
    }

    /// Adds output.
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        self.total_len += bytes.len();
        self.bytes.extend(bytes);
        self.bytes.drain(..self.bytes.len().saturating_sub(self.len_max));
    }

    /// Returns the captured text. If bytes are missing, it starts with a line that says how many
    /// were captured.
    pub fn into_output(self) -> String {
        let kept = self.bytes.len();
        let text = String::from_utf8_lossy(&Vec::from(self.bytes)).into_owned();
        if kept < self.total_len {
            return format!("Captured {kept} of {} bytes\n...\n{text}", self.total_len);
        }
        text
    }
}

/// How long to read output after the program has ended, if its child processes keep the pipe open.
const DRAIN_MAX: Duration = Duration::from_millis(250);
const READ_LEN: usize = 4096;
