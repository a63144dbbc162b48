//! `tribune template`, `tribune env` and `tribune delivery`.

mod access;
mod files;
mod outage;
mod program;
mod proxy;
mod status;
