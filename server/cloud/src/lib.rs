//! All that talks to Kubernetes or to a cloud.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! [`join`] finds the agents to join. [`sync`] copies the Services of Kubernetes to the catalog, and [`chart`] has the
//! steps that the Helm chart runs.

#![forbid(unsafe_code)]
#![allow(clippy::missing_errors_doc)] // Each error is a text for the operator.

mod api;
pub mod chart;
mod credential_helper;
pub mod join;
mod kubernetes;
pub mod sync;

/// The value of an environment variable, unless it is empty.
fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|it| !it.is_empty())
}

/// The text of a file, without surrounding space.
fn read(path: impl AsRef<std::path::Path>) -> Result<String, String> {
    let path = path.as_ref();
    let failed = |it| format!("{}: {}", path.display(), tribune_client::describe(&it));
    Ok(tribune_client::text::read(path).map_err(failed)?.trim().to_owned())
}

/// Replaces a leading `~`, as a shell would have.
fn expand_home(path: &str) -> std::path::PathBuf {
    let below_home = path.strip_prefix("~/").zip(std::env::home_dir());
    below_home.map_or_else(|| path.into(), |(rest, home)| home.join(rest))
}
