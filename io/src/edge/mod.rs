//! What clients reach: the listeners of HTTP and DNS, and all that answers their requests.

pub mod cache;
pub mod dns;
pub(crate) mod forwarded;
pub mod http;
pub mod login;
pub mod protection;
pub(crate) mod workers;
