//! Drives an [`Exchange`] at an agent that has no limit on its memory, and stores no answers.

use tribune_api::error::Error;
use tribune_base::id::Uuid;
use tribune_base::time::Instant;
use tribune_core::request::{Action, AgentSnapshot, Exchange, Task};
use tribune_core::{Answer, Uncached, View};

/// Where an exchange has stopped.
#[derive(Debug)]
pub enum Progress {
    /// It waits for the result of this task.
    Execute(Box<Task>),
    /// It goes on once the agent knows of this request, which only the permissive mode allows.
    Tolerate(String),
    /// It has ended.
    Respond(Box<Result<Answer, Error>>),
}

/// The agent as an exchange sees it.
pub const fn environment(view: &View, now: Instant) -> AgentSnapshot<'_> {
    AgentSnapshot {
        view,
        now,
        answers: &Uncached,
        budget_max: usize::MAX,
        has_stored_answers: false,
    }
}

/// Executes the actions that need nothing but the view.
pub fn advance(
    exchange: &mut Exchange<'_>,
    snapshot: &AgentSnapshot<'_>,
    new_id: &mut dyn FnMut() -> Uuid,
) -> Progress {
    loop {
        match exchange.poll() {
            Action::Evaluate { .. } => exchange.evaluate(snapshot, new_id),
            Action::Hold { answer, .. } => exchange.on_held(answer, true, snapshot),
            Action::Execute(task) => return Progress::Execute(task),
            Action::Tolerate(text) => return Progress::Tolerate(text),
            Action::Respond(result) => return Progress::Respond(result.into()),
            Action::Reserve { .. }
            | Action::ReleaseMemory
            | Action::ReleaseList(_)
            | Action::Retract(_)
            | Action::Record { .. } => {}
        }
    }
}
