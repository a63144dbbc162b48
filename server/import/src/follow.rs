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
            let (mut changes, events) = (http::follow(api, &path, query, 0), events.clone());
            runtime.spawn(async move {
                loop {
                    let known = changes.index;
                    // The pass that follows a failure reports it.
                    if changes.next().await.is_err() || known == 0 || changes.index != known {
                        _ = events.send(Event::Changed(part));
                        tokio::time::sleep(pause).await;
                    }
                }
            });
        }
    }
    thread::spawn(move || block_on(&runtime, std::future::pending::<()>()));
    Ok(followed)
}
