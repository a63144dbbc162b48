//! Runs a program that the operator configured, and captures the end of its output.

use std::collections::VecDeque;
use std::io::{self, PipeWriter};
use std::mem::DropGuard;
use std::os::fd::OwnedFd;
use std::process::{ExitStatus, Output, Stdio};
use std::thread;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe::Receiver;
use tokio::process::{Child, Command};
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time;
use tribune_base::time::Duration;

use crate::semaphore::KeyedSemaphore;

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

/// Runs a program, and returns its status and the end of its output. After the timeout, there is no status. Then, or if
/// the future is dropped, the program is killed with its child processes.
///
/// # Errors
///
/// The program cannot be started or awaited.
pub async fn run(
    mut command: Command,
    output_max: usize,
    timeout: Duration,
) -> io::Result<(Option<ExitStatus>, String)> {
    let (reader, writer) = pipe()?;
    command.stdin(Stdio::null()).stdout(writer.try_clone()?).stderr(writer);
    command.process_group(0);
    let began = time::Instant::now();
    let starting = spawn_with(command, |child| (DropGuard::new(child.id(), kill_group), child));
    let Ok(started) = time::timeout(timeout, starting).await else {
        return Ok((None, "the program has not started: its file system may hang".to_owned()));
    };
    let ((group, mut child), mut tail) = (started?, Tail::new(output_max));
    let left = timeout.saturating_sub(began.elapsed());
    let status = time::timeout(left, tail.follow(&mut child, reader)).await.ok().transpose()?;
    if status.is_some() {
        // Its leader has ended, so another process may soon have the same id.
        DropGuard::dismiss(group);
    } else {
        drop(group);
        // Wait for the killed program, so that it does not remain as a zombie process.
        _ = time::timeout(REAP_MAX, child.wait()).await;
    }
    Ok((status, tail.into_output()))
}

/// Runs a program without input, and returns all its output. Dropping the future kills it.
///
/// # Errors
///
/// The program cannot be started or awaited.
pub async fn output(mut command: Command) -> io::Result<Output> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    spawn(command).await?.wait_with_output().await
}

/// Starts a program, which is killed when the future or its result is dropped.
///
/// # Errors
///
/// The program cannot be started.
pub async fn spawn(command: Command) -> io::Result<Child> {
    spawn_with(command, |child| child).await
}

/// The start blocks until the kernel has read the program, which on a network file system can take for ever. So it gets a
/// thread of its own, and holds up only further starts of the same program.
async fn spawn_with<T: Send + 'static>(
    mut command: Command,
    wrap: fn(Child) -> T,
) -> io::Result<T> {
    static STARTS: KeyedSemaphore = KeyedSemaphore::new(2);
    let program = command.as_std().get_program().to_string_lossy().into_owned();
    let permit = STARTS.acquire(&program).await;
    let (runtime, (sender, started)) = (Handle::current(), oneshot::channel());
    thread::Builder::new().name("spawn".into()).stack_size(256 << 10).spawn(move || {
        let _context = runtime.enter();
        let child = command.kill_on_drop(true).spawn();
        // This closes the writers of the command's pipes. Otherwise their readers would never reach the end.
        drop((command, permit));
        _ = sender.send(child.map(wrap));
    })?;
    started.await.map_err(io::Error::other)?
}

fn kill_group(leader: Option<u32>) {
    if let Some(id) = leader.and_then(|it| Pid::from_raw(it.cast_signed())) {
        // The group may have ended already.
        _ = kill_process_group(id, Signal::KILL);
    }
}

/// The maximum time to wait for the end of a killed program.
const REAP_MAX: Duration = Duration::from_secs(1);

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
