//! Requests, responses, errors and JSON. These modules know no endpoint.

pub(crate) mod body;
pub mod error;
pub mod http;
pub(crate) mod json;
pub(crate) mod parameter;
pub(crate) mod pretty;
