//! `tribune template`, `tribune env` and `tribune delivery`.

mod access;
mod apply;
mod checkout;
mod files;
mod haproxy;
mod instances;
mod meaning;
mod outage;
mod program;
mod proxy;
mod rolling;
mod status;
mod supervisor;
mod verdict;
mod verify;
