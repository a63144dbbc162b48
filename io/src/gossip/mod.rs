//! The network side of gossip: sockets for packets, and encryption.
//!
//! [`Packets`] is the socket of a pool. [`Guard`] encrypts and decrypts its packets and the
//! messages that members exchange over streams. [`Keyring`] has the keys of one pool. [`seal()`]
//! and [`open`] use them, and [`file`](mod@file) keeps them across restarts.

pub mod file;
mod guard;
mod key;
mod keyring;
mod packets;
mod seal;

pub(crate) use guard::unreadable_count;
pub use guard::{Guard, Kind, Strictness};
pub use key::{Key, KeyError};
pub use keyring::{Keyring, KeyringError};
pub use packets::{Packet, Packets};
pub use seal::{NONCE_LEN, OVERHEAD, OpenError, open, seal};
