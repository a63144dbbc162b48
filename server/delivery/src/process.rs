//! A delivery as a process: its start, its reloads and its exit code.

use std::future::pending;
use std::io;

use tokio::runtime::Builder;
use tokio::sync::{Notify, mpsc, watch};
use tokio::task::LocalSet;
use tribune_client::ApiClient;
use tribune_client::pid::PidFile;

use crate::deliver::{Delivery, Ending, Links};
use crate::log::Level;
use crate::report::Reporter;
use crate::settings::{Mode, Settings};
use crate::supervise::{Order, Signals, Supervisor};

// The exit codes of consul-template.

pub(crate) const INTERRUPTED: u8 = 12;
pub(crate) const RUN_ERROR: u8 = 14;
/// The exit code for settings or templates that cannot be read.
pub const CONFIG_ERROR: u8 = 15;

/// Reads the settings again, and makes a client for their connection.
pub(crate) type Load<'a> = &'a mut dyn FnMut() -> Result<(Settings, ApiClient), String>;

/// Delivers until a signal, an error or the end of the program. Returns the exit code. `load` serves reloads.
pub fn run(settings: Settings, api: ApiClient, load: Load<'_>) -> u8 {
    let is_init = std::process::id() == 1 && !settings.replaces_process();
    if !is_init {
        settings.log_notes();
    }
    if settings.mode == Mode::ParseOnly {
        return 0;
    }
    let ended = Builder::new_current_thread().enable_all().build().and_then(|runtime| {
        let ended = if is_init {
            runtime.block_on(crate::init::run())
        } else {
            LocalSet::new().block_on(&runtime, supervised(settings, api, load))
        };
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
    let supervisor =
        Supervisor { signals: Signals::new()?, own: settings.signals, reload: &reload, terminated };
    let pid_file = settings.pid_file.as_deref().map(PidFile::create).transpose();
    let _pid_file = pid_file.map_err(|it| io::Error::other(format!("pid_file: {it}")))?;
    let (orders, inbox) = mpsc::channel(1);
    let (outbox, reports) = watch::channel(None);
    let mut reporter = settings.report.as_ref().map(Reporter::new);
    let reporting = async {
        match &mut reporter {
            Some(reporter) => reporter.run(reports).await,
            None => pending().await,
        }
    };
    let links = Links { orders: &orders, outbox: &outbox, reload: &reload };
    let delivering = async {
        if let Some(code) = deliver(Delivery::new(settings, api), &links, load).await {
            _ = orders.send(Order::Exit(code)).await;
        }
        pending().await
    };
    let code = tokio::select! {
        code = supervisor.run(inbox) => code,
        never = delivering => never,
        never = reporting => match never {},
    };
    if let Some(reporter) = reporter {
        reporter.leave().await;
    }
    Ok(code)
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
            Ending::Failed(error) => {
                Level::Error.log(error);
                return Some(RUN_ERROR);
            }
        }
    }
}
