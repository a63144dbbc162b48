//! A mirror between models of the API server and of the catalog.

#![allow(clippy::unwrap_used)]

mod api;
mod catalog;
mod faults;
mod services;
