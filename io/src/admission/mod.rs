//! Runs the machines of [`tribune_core::admission`] for all tasks of an agent, and lets these wait for their decisions.

mod blocking;
mod budget;
mod costly;
mod workers;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub(crate) use self::blocking::BlockingShare;
pub(crate) use self::budget::{MemoryBudget, Reservation};
pub(crate) use self::costly::CostlyReads;
pub(crate) use self::workers::wake_idle_worker;

/// Locks a machine. A panic ends the process, so only tests can find a lock poisoned.
pub(crate) fn lock<T>(machine: &Mutex<T>) -> MutexGuard<'_, T> {
    machine.lock().unwrap_or_else(PoisonError::into_inner)
}
