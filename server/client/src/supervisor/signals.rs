//! The signals that a supervisor receives.
//!
//! While no program runs, HUP and QUIT end `lock`, `elect` and `watch`.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

use super::{proc, terminal};

/// The signals that ask a program to end.
pub const STOPPING: [Signal; 2] = [Signal::INT, Signal::TERM];

/// The signals that end a supervisor while no program runs.
pub const ENDING: [Signal; 4] = [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT];

const OTHERS: [Signal; 7] = [
    Signal::USR1,
    Signal::USR2,
    Signal::WINCH,
    Signal::ALARM,
    Signal::TTIN,
    Signal::TTOU,
    Signal::CONT,
];

/// Parses a name such as `SIGHUP`.
pub fn parse(name: &str) -> Option<Signal> {
    Signal::from_named_raw(name.to_uppercase().parse::<nix::sys::signal::Signal>().ok()? as i32)
}

#[derive(Debug)]
pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Receives the signals that are passed on, and those of `own` that can be caught.
    pub fn new(own: impl IntoIterator<Item = Signal>) -> io::Result<Self> {
        let listen = |it: Signal| Ok((it, unix::signal(SignalKind::from_raw(it.as_raw()))?));
        // `nohup` and Ctrl-Z keep their effects.
        let ending = ENDING.into_iter().filter(|it| *it != Signal::HUP || !proc::is_ignored(*it));
        let suspend = terminal::controlling().is_none().then_some(Signal::TSTP);
        let mut all =
            ending.chain(OTHERS).chain(suspend).map(listen).collect::<io::Result<Vec<_>>>()?;
        for signal in own {
            if all.iter().all(|it| it.0 != signal) {
                all.extend(listen(signal).ok());
            }
        }
        Ok(Self(all))
    }

    /// Cancel safe.
    pub async fn next(&mut self) -> Signal {
        poll_fn(|cx| {
            let found =
                self.0.iter_mut().find_map(|it| it.1.poll_recv(cx).is_ready().then_some(it.0));
            found.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }

    /// Drops all other signals. Cancel safe.
    pub async fn next_of(&mut self, wanted: &[Signal]) -> Signal {
        loop {
            let signal = self.next().await;
            if wanted.contains(&signal) {
                return signal;
            }
        }
    }
}
