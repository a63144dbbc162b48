//! What an agent tells about itself: its log, its metrics and its diagnoses.

pub mod log;
pub mod meter;
pub mod monitor;
pub mod observer;
