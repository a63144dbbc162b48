//! Watches: run a handler after each change of a part of the catalog or of the key-value store.
//!
//! `tribune watch` and the agent's `watches` share this code. A [`Plan`] describes the request, and a
//! [`Watcher`] repeats it as a blocking query. `Progress` decides which responses are
//! changes, and a [`Handler`] receives them.
//!
//! ```text
//!   parameters ──> [ plan ] ──> [ run ] <── blocking queries ──> agent
//!                                 │  progress: is the response a change?
//!                                 │  form: formats the value like the original
//!                                 └──> standard output, or [ handler ]
//! ```

mod definition;
mod form;
mod handler;
mod plan;
mod progress;
mod run;

pub use definition::{Configured, DefinitionError};
pub use form::write;
pub use handler::{Handler, HandlerError, Http, run, start};
pub use plan::{Kind, Plan, PlanError};
pub use progress::Change;
pub use run::{Step, Watcher};
