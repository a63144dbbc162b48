//! A delivery as a process: its start, its reloads and its exit code.
//!
//! A reload restarts the program only if its files or settings have changed.

use std::future::pending;
use std::io;
use std::pin::pin;

use tokio::runtime::Builder;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::LocalSet;
use tribune_client::ApiClient;
use tribune_client::pid::PidFile;
use tribune_client::supervisor::init;
use tribune_client::supervisor::signals::{STOPPING, Signals};

use crate::deliver::{Delivery, Ending, Links};
use crate::log::Level;
use crate::program::{self, Order};
use crate::report::{Report, Reporter, State};
use crate::rollout::Rollout;
use crate::settings::{Mode, Settings};
use crate::supervise::Supervisor;
use crate::turns::{SharedRollout, Turns};

// The exit codes of consul-template.

pub(crate) const INTERRUPTED: u8 = 12;
pub(crate) const RUN_ERROR: u8 = 14;
/// The exit code for settings or templates that cannot be read.
pub const CONFIG_ERROR: u8 = 15;

/// Reads the settings again, and makes a client for their connection.
pub(crate) type Load<'a> = &'a mut dyn FnMut() -> Result<(Settings, ApiClient), String>;

/// Delivers until a signal, an error or the end of the program. Returns the exit code. `load` serves reloads.
pub fn run(settings: Settings, api: ApiClient, load: Load<'_>) -> u8 {
    let as_init =
        if settings.replaces_process() { None } else { init::run(settings.signals.all()) };
    let ended = as_init.unwrap_or_else(|| {
        settings.log_notes();
        if settings.mode == Mode::ParseOnly {
            return Ok(0);
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let ended = LocalSet::new().block_on(&runtime, supervised(settings, api, load));
        // The lookup of a name may still block a thread.
        runtime.shutdown_background();
        ended
    });
    ended.unwrap_or_else(|error| {
        Level::Error.log(format!("cannot start: {error}"));
        RUN_ERROR
    })
}

async fn supervised(settings: Settings, api: ApiClient, load: Load<'_>) -> io::Result<u8> {
    let reload = Notify::new();
    let terminated = if settings.mode == Mode::Once { INTERRUPTED } else { 0 };
    let mut supervisor = Supervisor::new(settings.signals, terminated);
    let mut signals = Signals::new(settings.signals.all())?;
    let pid_file = settings.pid_file.as_deref().map(PidFile::create).transpose();
    let _pid_file = pid_file.map_err(|it| io::Error::other(format!("pid_file: {it}")))?;
    let (orders, inbox) = mpsc::channel(1);
    let (outbox, reports) = watch::channel(None);
    let (on_stored, stored) = watch::channel(None);
    let mut reporter = settings.report.as_ref().map(Reporter::new);
    let (name, id) = settings.report.clone().map(|it| (it.name, it.id)).unwrap_or_default();
    let policy = settings.policy;
    let delivery = Delivery::new(settings, api);
    let rollout = SharedRollout::new(Rollout::new(name, id, policy, delivery.good_version()));
    let turns = reporter.as_ref().zip(policy.max_parallel);
    let turns =
        turns.map(|(reporter, count)| Turns::new(&rollout, outbox.subscribe(), reporter, count));
    let links = Links {
        orders: &orders,
        outbox: &outbox,
        stored: &stored,
        reload: &reload,
        rollout: &rollout,
    };
    let mut delivering = pin!(async {
        if let Some(code) = deliver(delivery, &links, load).await {
            _ = orders.send(Order::Exit(code)).await;
        }
        orders.closed().await;
    });
    let code = tokio::select! {
        biased;
        code = program::run(&mut supervisor, &mut signals, inbox, &reload, &rollout) => code,
        () = &mut delivering => unreachable!("the supervisor still takes orders"),
        never = if_any(reporter.as_mut().map(|it| it.run(reports, on_stored))) => never,
        never = if_any(turns.as_ref().map(Turns::run)) => never,
    };
    // The commands of the installed files run to their end, unless a second signal arrives.
    tokio::select! {
        () = delivering => {}
        _ = signals.next_of(&STOPPING) => {}
    }
    if let Some(turns) = turns {
        turns.leave().await;
    }
    if let Some(reporter) = reporter {
        let has_failed = matches!(rollout.machine.borrow().rejected(), Some((_, State::Failed(_))));
        let has_stopped = !has_failed && supervisor.was_told_to_stop();
        let last = outbox.borrow().clone().filter(|_| has_failed || has_stopped);
        reporter.leave(last.map(|(api, report)| (api, Report { has_stopped, ..report }))).await;
    }
    Ok(code)
}

/// Without a task, this never ends.
async fn if_any<T>(task: Option<impl Future<Output = T>>) -> T {
    match task {
        Some(task) => task.await,
        None => pending().await,
    }
}

/// Returns an exit code, or `None` if the program is left to run to its end.
async fn deliver(mut delivery: Delivery, links: &Links<'_>, load: Load<'_>) -> Option<u8> {
    loop {
        match delivery.run(links).await {
            Ending::Reload => match load() {
                Ok((settings, api)) => {
                    settings.log_notes();
                    Level::Info.log("the settings and templates are reloaded");
                    delivery = delivery.succeeded_by(settings, api);
                }
                Err(error) => Level::Error.log(format!("the old settings stay: {error}")),
            },
            Ending::Done { has_program } => return (!has_program).then_some(0),
            Ending::Stopped => return None,
            Ending::Failed(error) => {
                Level::Error.log(error);
                return Some(RUN_ERROR);
            }
        }
    }
}
