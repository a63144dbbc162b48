//! Runs the program, as [`Supervisor`] decides.

use std::future::pending;
use std::os::unix::process::ExitStatusExt as _;

use tokio::sync::{Notify, mpsc, oneshot};
use tribune_client::program::{ending, exit_code};
use tribune_client::supervisor::signals::Signals;
use tribune_client::supervisor::{ProcessGroup, Signal};

use crate::log::Level;
use crate::process::{INTERRUPTED, RUN_ERROR};
use crate::supervise::{Action, Program, Reload, Supervisor};
use crate::turns::SharedRollout;

#[derive(Debug)]
pub(crate) enum Order {
    /// Lets the program run, and answers when it does. `has_changes`: its files are new.
    Run { program: Box<Program>, has_changes: bool, done: oneshot::Sender<()> },
    /// Stops the program, and exits with this code.
    Exit(u8),
}

/// Returns the exit code. `reload` gets the requests to read the settings again.
pub(crate) async fn run(
    supervisor: &mut Supervisor,
    signals: &mut Signals,
    mut orders: mpsc::Receiver<Order>,
    reload: &Notify,
    rollout: &SharedRollout,
) -> u8 {
    let (mut started, mut unanswered) = (None, None);
    loop {
        // An order for a program that has ended would be lost, so it waits until its last process is gone.
        let takes_orders =
            supervisor.is_steady() && !matches!(started, Some(Started { falls_back: Some(_), .. }));
        let action = tokio::select! {
            biased;
            signal = signals.next() => supervisor.on_signal(signal),
            end = next_end(&mut started, supervisor.is_steady(), rollout) => match end {
                End::OfLeader => None,
                End::Exit(code) => supervisor.on_end(code),
                End::FallBack => supervisor.on_fall_back(),
            },
            Some(order) = orders.recv(), if takes_orders => match order {
                Order::Run { program, has_changes, done } => {
                    unanswered = Some(done);
                    supervisor.on_run(*program, has_changes)
                }
                Order::Exit(code) => supervisor.on_exit(code),
            },
        };
        if let (Some(action), Some(Started { group, .. })) = (&action, &mut started)
            && action.signals()
        {
            group.finish_loading().await;
        }
        match (action, started.as_mut().map(|it| &mut it.group)) {
            (Some(Action::Exit(code)), _) => return code,
            (Some(Action::ReadSettings), _) => reload.notify_one(),
            (Some(Action::Start(program)), _) => {
                Level::Info.log(format!("starting {}", program.command.words[0]));
                match program.command.start(program.kill_timeout) {
                    Ok(mut group) => {
                        if matches!(program.reload, Reload::Signal(_)) {
                            group.begin_loading();
                        }
                        started = Some(Started { group, falls_back: None });
                    }
                    Err(error) => {
                        Level::Error.log(error);
                        return RUN_ERROR;
                    }
                }
            }
            (Some(Action::Pass(signal)), Some(group)) => group.pass(signal),
            (Some(Action::Reload(signal)), Some(group)) => group.reload(signal),
            (Some(Action::Stop(signal, grace)), Some(group)) => group.begin_stop(signal, grace),
            (None, _) | (_, None) => {}
        }
        if let Some(done) = unanswered.take_if(|_| supervisor.is_steady()) {
            _ = done.send(());
            // The delivery has to learn of the start before the end.
            tokio::task::yield_now().await;
        }
    }
}

/// A program that was started.
struct Started {
    group: ProcessGroup,
    /// Once it has ended by itself: whether it starts again, with the good keys.
    falls_back: Option<bool>,
}

enum End {
    /// The program has ended by itself. One of the others follows when the processes that it has left behind are gone.
    OfLeader,
    Exit(u8),
    FallBack,
}

/// Waits for the end of the program, and removes it. Cancel safe.
async fn next_end(running: &mut Option<Started>, is_unasked: bool, rollout: &SharedRollout) -> End {
    let Some(Started { group, falls_back }) = running else { return pending().await };
    // The processes that it leaves behind can outlast the trial.
    let status = group.wait_for_leader().await.expect("only the group waits for its leader");
    let is_interrupted = group.has_terminal() && status.signal() == Some(Signal::INT.as_raw());
    if is_unasked && !is_interrupted && falls_back.is_none() {
        let error = format!("the program has ended: {}", ending(status));
        let failure = (!status.success()).then_some(&*error);
        if *falls_back.insert(rollout.tell(|it| it.on_exit(failure))) || status.signal().is_some() {
            Level::Warn.log(error);
        }
        return End::OfLeader;
    }
    let status = group.wait().await.expect("only the group waits for its leader");
    if group.was_killed() {
        Level::Warn.log("the program has not stopped in time, and is killed");
    }
    let stays = is_unasked && *falls_back == Some(true);
    *running = None;
    if stays {
        End::FallBack
    } else {
        End::Exit(if is_interrupted { INTERRUPTED } else { exit_code(status) })
    }
}
