//! `tribune template`, `tribune env` and `tribune delivery`.

mod access;
mod files;
mod haproxy;
mod meaning;
mod outage;
mod program;
mod proxy;
mod status;
mod supervisor;
