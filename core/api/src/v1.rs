//! The endpoints, with one module for each URL prefix: those below `/v1`, and the web interface.

pub mod acl;
pub mod agent;
pub mod catalog;
pub mod changes;
pub mod config;
pub mod connect;
pub mod coordinate;
pub mod diagnosis;
pub mod event;
pub mod flags;
pub mod health;
pub mod history;
pub mod internal;
pub mod keyring;
pub mod kv;
pub mod login;
pub mod openapi;
pub mod operator;
pub mod peerings;
pub mod query;
pub mod replication;
pub mod session;
pub mod snapshot;
pub(crate) mod status;
pub mod txn;
pub mod ui;
