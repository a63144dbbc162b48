//! The long-lived tasks of an agent.

use std::pin::Pin;

/// Hides the type of a task, because tokio's scheduling is compiled again for each type.
pub(super) fn boxed(
    task: impl Future<Output = ()> + Send + 'static,
) -> Pin<Box<dyn Future<Output = ()> + Send>> {
    Box::pin(task)
}
