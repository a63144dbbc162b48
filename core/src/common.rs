//! The components of both roles.

pub(crate) mod copies;
pub(crate) mod files;
pub(crate) mod generation;
pub(crate) mod hearing;
pub(crate) mod local;
pub(crate) mod membership;
pub(crate) mod problems;
pub(crate) mod strangers;
