//! Runs the program: starts it, tells it of changes, passes signals on, and ends with it.

use std::future::{pending, poll_fn};
use std::io;
use std::task::Poll;
use std::time::Duration;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::child::{self, Child, Command};
use crate::log::Level;
use crate::process::{INTERRUPTED, RUN_ERROR};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Program {
    pub(crate) command: Command,
    /// Without one, a change restarts the program.
    pub(crate) reload_signal: Option<Signal>,
    pub(crate) kill_signal: Signal,
    pub(crate) kill_timeout: Duration,
    /// The longest random pause before a change reaches it.
    pub(crate) splay: Duration,
}

/// The signals that are meant for this process.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OwnSignals {
    pub(crate) reload: Option<Signal>,
    pub(crate) stop: Option<Signal>,
}

#[derive(Debug)]
pub(crate) enum Order {
    /// Lets the program run, and answers when it does. `has_changes`: its files are new.
    Run { program: Box<Program>, has_changes: bool, done: oneshot::Sender<()> },
    /// Stops the program, and exits with this code.
    Exit(u8),
}

/// The signals that settings can name. All but the last three are received and passed on.
pub(crate) const SIGNALS: [(&str, Signal); 11] = [
    ("SIGHUP", Signal::HUP),
    ("SIGINT", Signal::INT),
    ("SIGQUIT", Signal::QUIT),
    ("SIGTERM", Signal::TERM),
    ("SIGUSR1", Signal::USR1),
    ("SIGUSR2", Signal::USR2),
    ("SIGWINCH", Signal::WINCH),
    ("SIGALRM", Signal::ALARM),
    ("SIGABRT", Signal::ABORT),
    ("SIGCONT", Signal::CONT),
    ("SIGKILL", Signal::KILL),
];

#[derive(Debug)]
pub(crate) struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    pub(crate) fn new() -> io::Result<Self> {
        let listen = |it: Signal| Ok((it, unix::signal(SignalKind::from_raw(it.as_raw()))?));
        let received = SIGNALS[..SIGNALS.len() - 3].iter();
        received.map(|it| listen(it.1)).collect::<io::Result<_>>().map(Self)
    }

    /// Cancel safe.
    pub(crate) async fn next(&mut self) -> Signal {
        poll_fn(|cx| {
            let found =
                self.0.iter_mut().find_map(|it| it.1.poll_recv(cx).is_ready().then_some(it.0));
            found.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

pub(crate) struct Supervisor<'a> {
    pub(crate) signals: Signals,
    pub(crate) own: OwnSignals,
    /// Gets the signal to read the settings again.
    pub(crate) reload: &'a Notify,
    /// The exit code after SIGTERM if no program runs.
    pub(crate) terminated: u8,
}

impl Supervisor<'_> {
    /// Returns the exit code.
    pub(crate) async fn run(mut self, mut orders: mpsc::Receiver<Order>) -> u8 {
        let mut running: Option<(Child, Program)> = None;
        // After SIGTERM, the program decides when to end, and no change restarts it.
        let mut is_ending = false;
        loop {
            let ended = async {
                match &mut running {
                    Some((child, _)) => child.wait().await,
                    None => pending().await,
                }
            };
            let order = tokio::select! {
                status = ended => return child::code(status),
                Some(order) = orders.recv(), if !is_ending => order,
                signal = self.signals.next() => {
                    is_ending |= signal == Signal::TERM && self.own.reload != Some(signal);
                    match self.on_signal(signal, running.as_ref().map(|it| &it.0)) {
                        Some(code) => Order::Exit(code),
                        None => continue,
                    }
                }
            };
            let (program, has_changes, done) = match order {
                Order::Run { program, has_changes, done } => (*program, has_changes, done),
                Order::Exit(code) => return self.stop(running).await.unwrap_or(code),
            };
            match (&running, program.reload_signal) {
                (Some((_, old)), _) if *old == program && !has_changes => {}
                (Some((child, old)), Some(signal)) if *old == program => child.signal(signal),
                _ => {
                    if let Some(code) = self.stop(running.take()).await {
                        return code;
                    }
                    Level::Info.log(format!("starting {}", program.command.words[0]));
                    match program.command.start() {
                        Ok(child) => running = Some((child, program)),
                        Err(error) => {
                            Level::Error.log(error);
                            return RUN_ERROR;
                        }
                    }
                }
            }
            _ = done.send(());
        }
    }

    /// Returns an exit code if the signal ends this process.
    fn on_signal(&self, signal: Signal, child: Option<&Child>) -> Option<u8> {
        match child {
            _ if Some(signal) == self.own.reload => self.reload.notify_one(),
            _ if Some(signal) == self.own.stop => return Some(INTERRUPTED),
            Some(child) => child.signal(signal),
            None if signal == Signal::TERM => return Some(self.terminated),
            None if [Signal::INT, Signal::QUIT].contains(&signal) => return Some(INTERRUPTED),
            None => {}
        }
        None
    }

    /// Stops the program. Returns an exit code if a signal has meanwhile asked this process to end.
    async fn stop(&mut self, running: Option<(Child, Program)>) -> Option<u8> {
        let (mut child, program) = running?;
        child.signal_all(program.kill_signal);
        let (deadline, mut code) = (Instant::now() + program.kill_timeout, None);
        loop {
            tokio::select! {
                () = child.wait_for_all() => return code,
                () = sleep_until(deadline) => break,
                signal = self.signals.next() => {
                    code = code.or_else(|| self.on_signal(signal, None));
                    if signal == Signal::TERM {
                        child.signal_all(signal);
                    }
                }
            }
        }
        Level::Warn
            .log(format!("{} has not stopped in time, and is killed", program.command.words[0]));
        child.signal_all(Signal::KILL);
        child.wait().await;
        code
    }
}
