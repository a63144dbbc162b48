//! The components of both roles.

pub(crate) mod copies;
pub(crate) mod failure_reports;
pub(crate) mod files;
pub(crate) mod generation;
pub(crate) mod local;
pub(crate) mod membership;
pub(crate) mod problems;
pub(crate) mod strangers;
