//! What agents say to each other: calls, messages and member tags.

pub mod identity;
pub mod message;
pub(crate) mod pool_kind;
pub mod rpc;
pub(crate) mod server_tags;
pub(crate) mod setting_tags;
pub(crate) mod split_tags;
pub mod subscription;
pub(crate) mod tracking;
