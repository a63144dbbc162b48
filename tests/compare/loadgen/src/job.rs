//! What to send. Each field of a job is an argument of the form `name=value`.

use std::str::FromStr;
use std::time::Duration;
use std::{env, process};

use crate::Result;

pub struct Job {
    pub protocol: String,
    pub workload: Workload,
    addresses: String,
    pub connections: usize,
    /// The load ends after this many requests. With 0, it ends after `duration`.
    pub count: u64,
    pub duration: Duration,
    /// The number of keys, or of instances.
    keys: u64,
    /// The number of blocking queries that each write wakes.
    pub watchers: usize,
    /// The start of each value, which differs from that of other runs.
    padding: String,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Workload {
    /// Writes keys that do not exist yet.
    Create,
    Write,
    Read,
    StaleRead,
    /// Registers instances of 100 services, each with a node and a check.
    Register,
    /// Changes the ports of these instances.
    Move,
    Health,
    StaleHealth,
    /// Writes one key, which all connections watch.
    Wake,
}

impl Job {
    pub fn from_arguments() -> Result<Self> {
        Ok(Self {
            protocol: argument("protocol")?,
            workload: argument("workload")?,
            addresses: argument("addresses")?,
            connections: argument("connections")?,
            count: argument("count")?,
            duration: Duration::try_from_secs_f64(argument("seconds")?)?,
            keys: argument("keys")?,
            watchers: argument("watchers")?,
            padding: format!("{:x<246}", process::id()),
        })
    }

    /// The address for each connection.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        self.addresses.split(',').cycle()
    }

    /// The key of a request: in order if requests are counted, and otherwise scattered.
    pub fn key(&self, number: u64) -> u64 {
        let step = if self.count == 0 { 0x9E37_79B9_7F4A_7C15 } else { 1 };
        number.wrapping_mul(step) % self.keys
    }

    /// A new value of 256 bytes. A server could ignore a write that changes nothing.
    pub fn value(&self, number: u64) -> String {
        format!("{}{number:010}", self.padding)
    }
}

impl FromStr for Workload {
    type Err = ();

    fn from_str(name: &str) -> std::result::Result<Self, ()> {
        Ok(match name {
            "create" => Self::Create,
            "write" => Self::Write,
            "read" => Self::Read,
            "stale-read" => Self::StaleRead,
            "register" => Self::Register,
            "move" => Self::Move,
            "health" => Self::Health,
            "stale-health" => Self::StaleHealth,
            "wake" => Self::Wake,
            _ => return Err(()),
        })
    }
}

pub fn argument<T: FromStr>(name: &str) -> Result<T> {
    let value = env::args().find_map(|it| it.strip_prefix(name)?.strip_prefix('=')?.parse().ok());
    value.ok_or_else(|| format!("the argument {name}=... is missing or invalid").into())
}
