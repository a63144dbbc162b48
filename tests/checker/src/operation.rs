//! The operations of a history. The tests that record histories include this file too.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// One request of a client, with its result.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Operation {
    /// The number of the client, which also stands for its session.
    pub(crate) client: u32,
    /// The folder of its keys. No operation uses two.
    pub(crate) folder: u64,
    /// When the client sent the request.
    pub(crate) invoked: Duration,
    /// When it got the response, or gave up.
    pub(crate) returned: Duration,
    /// What it does with each key, all at once.
    pub(crate) steps: Vec<(Key, Step)>,
    pub(crate) outcome: Outcome,
}

/// The number of a key in its folder, below [`KEYS`].
pub(crate) type Key = usize;

/// A value. No two steps write the same one, so it also stands for the key's `ModifyIndex`.
pub(crate) type Value = u32;

/// What a request does with one key.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) enum Step {
    /// The response had this row.
    Read(Option<Row>),
    Set(Value),
    /// Replaces the first value, or creates the key if that is `None`.
    Cas(Option<Value>, Value),
    Delete,
    DeleteCas(Value),
    Acquire(Value),
    Release(Value),
    /// Requires that the client holds the lock.
    CheckSession,
}

/// A key that exists.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, PartialEq, Serialize)]
pub(crate) struct Row {
    pub(crate) value: Value,
    /// The client whose session holds the lock.
    pub(crate) holder: Option<u32>,
}

/// What the client has learned.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) enum Outcome {
    /// All steps have taken effect.
    Done,
    /// None has, because the condition of one did not hold.
    Unmet,
    /// The steps may have taken effect, or may still do so.
    Unknown,
}

/// The number of keys in a folder.
pub(crate) const KEYS: usize = 3;
