//! What clients reach: the listeners of HTTP, DNS and xDS, and the tasks that drive their requests.
//!
//! ```text
//!   http, xds ──> client ──┬─> exchange ──> execute ──> the agent, a login, a download, …
//!   driver ──> forwarded ──┘
//! ```
//!
//! No file here imports one that imports it, also not by way of others.

mod api;
pub mod cache;
mod client;
pub mod dns;
mod download;
pub(crate) mod exchange;
mod execute;
mod fallback;
pub(crate) mod forwarded;
mod held;
pub mod http;
pub mod login;
pub mod observation;
pub mod protection;
mod shared_surveys;
pub(crate) mod state;
mod streamed;
mod survey;
mod traffic;
pub mod xds;
