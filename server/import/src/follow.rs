//! The events that a following import waits for: changes of Consul, news of the bridge, and signals.

use std::sync::mpsc::Sender;
use std::time::Duration;
use std::{io, process, thread};

use tokio::signal::unix::{SignalKind, signal};
use tribune_client::ApiClient;
use tribune_client::blocking::block_on;

use super::object::Part;
use super::{consul, http};

pub(super) enum Event {
    /// The part may have changed in the source.
    Changed(Part),
    /// A line for the operator.
    Note(String),
    Stop,
}

/// Reports the first signal to stop. The second one ends the process, also in the middle of a pass.
pub(super) fn report_stop(events: Sender<Event>) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let listen = |kind| block_on(&runtime, async { signal(kind) });
    let mut signals = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    thread::spawn(move || {
        let mut next = async || {
            tokio::select! {
                _ = signals.0.recv() => {}
                _ = signals.1.recv() => {}
            }
        };
        block_on(&runtime, next());
        _ = events.send(Event::Stop);
        block_on(&runtime, next());
        process::exit(1);
    });
    Ok(())
}

/// Follows parts of Consul by blocking queries, with `pause` after each change. Returns the parts that have some.
pub(super) fn report_changes(
    api: &ApiClient,
    parts: &[Part],
    prefix: &str,
    pause: Duration,
    events: &Sender<Event>,
) -> io::Result<Vec<Part>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut followed = Vec::new();
    for &part in parts {
        let (paths, query) = consul::indexed_lists(part, prefix);
        followed.extend((!paths.is_empty()).then_some(part));
        for path in paths {
            let (api, events, path) = (api.clone(), events.clone(), format!("/v1/{path}"));
            runtime.spawn(async move {
                let mut index = 0;
                loop {
                    let reply = http::wait(&api, &path, query, index).await;
                    let next = reply.ok().and_then(|it| it.index).unwrap_or(0);
                    if next == 0 || next != index {
                        _ = events.send(Event::Changed(part));
                        tokio::time::sleep(pause).await;
                    }
                    index = next;
                }
            });
        }
    }
    thread::spawn(move || block_on(&runtime, std::future::pending::<()>()));
    Ok(followed)
}
