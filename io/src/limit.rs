//! Limits on the number of open connections, from one address and in total.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tribune_base::time::Duration;
use tribune_core::admission::SPARE_MAX;

/// Counts the open connections of each address. Clones share their counts.
#[derive(Clone, Debug)]
pub struct Connections {
    per_address_max: Arc<AtomicUsize>,
    by_address: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
    /// A permit for each connection that may still be opened, from any address.
    permits: Arc<Semaphore>,
    /// The permits for short connections, which get them when the others are taken.
    spare: Arc<Semaphore>,
}

/// The permission for one connection. Dropping it makes room for another.
#[derive(Debug)]
pub(crate) struct Admitted {
    from: IpAddr,
    by_address: Arc<Mutex<BTreeMap<IpAddr, usize>>>,
    _permit: OwnedSemaphorePermit,
    /// Whether the connection must end soon, because it has one of the last permits.
    pub(crate) is_spare: bool,
}

/// Which limit a refused connection would exceed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Refusal {
    /// The limit of connections from one address.
    Address,
    /// The limit of connections to this agent.
    Agent,
}

impl Connections {
    /// Allows `per_address_max` connections from one address and `max` in total. Zero means no
    /// limit.
    pub fn new(per_address_max: usize, max: usize) -> Self {
        let max = if max == 0 { Semaphore::MAX_PERMITS } else { max.min(Semaphore::MAX_PERMITS) };
        Self {
            per_address_max: Arc::new(AtomicUsize::new(per_address_max)),
            by_address: Arc::default(),
            permits: Arc::new(Semaphore::new(max)),
            spare: Arc::new(Semaphore::new(0)),
        }
    }

    /// Keeps a few of the connections for short requests, so that idle clients cannot lock out operators.
    #[must_use]
    pub fn with_spare(self) -> Self {
        let count = (self.permits.available_permits() / 16).min(SPARE_MAX);
        self.spare.add_permits(self.permits.forget_permits(count));
        self
    }

    /// Returns limits for another protocol, with its own count and limit for each address. Both
    /// protocols share the total limit of `self`.
    #[must_use]
    pub fn share(&self, per_address_max: usize) -> Self {
        Self {
            per_address_max: Arc::new(AtomicUsize::new(per_address_max)),
            by_address: Arc::default(),
            permits: Arc::clone(&self.permits),
            spare: Arc::clone(&self.spare),
        }
    }

    /// Changes the limit for each address. Open connections remain open.
    pub fn set_per_address_max(&self, max: usize) {
        self.per_address_max.store(max, Ordering::Relaxed);
    }

    /// Admits a connection from `from`, unless it would exceed a limit.
    pub(crate) fn admit(&self, from: IpAddr) -> Result<Admitted, Refusal> {
        self.admit_with(from, true)
    }

    /// Like [`admit`](Self::admit). Without `has_room`, only a spare connection is admitted.
    pub(crate) fn admit_with(&self, from: IpAddr, has_room: bool) -> Result<Admitted, Refusal> {
        let mut by_address =
            self.by_address.lock().expect("no code panics while it holds the lock");
        let count = by_address.get(&from).copied().unwrap_or(0);
        let max = self.per_address_max.load(Ordering::Relaxed);
        if max != 0 && max <= count {
            return Err(Refusal::Address);
        }
        let take = |permits: &Arc<Semaphore>| Arc::clone(permits).try_acquire_owned().ok();
        let ordinary = has_room.then(|| take(&self.permits)).flatten();
        let is_spare = ordinary.is_none();
        let permit = ordinary.or_else(|| take(&self.spare)).ok_or(Refusal::Agent)?;
        by_address.insert(from, count + 1);
        Ok(Admitted { from, by_address: Arc::clone(&self.by_address), _permit: permit, is_spare })
    }
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut by_address =
            self.by_address.lock().expect("no code panics while it holds the lock");
        let count = by_address.get_mut(&self.from).expect("an admitted connection is counted");
        *count -= 1;
        if *count == 0 {
            by_address.remove(&self.from);
        }
    }
}

/// How long a spare connection may be silent.
pub(crate) const SPARE_IDLE_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 1));
    const THERE: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 2));

    #[test]
    fn a_closed_connection_makes_room_for_another() {
        let connections = Connections::new(1, 0);
        let first = connections.admit(HERE).unwrap();
        assert_eq!(connections.admit(HERE).unwrap_err(), Refusal::Address);
        assert!(connections.admit(THERE).is_ok());
        drop(first);
        assert!(connections.admit(HERE).is_ok());
    }

    #[test]
    fn protocols_share_the_total_limit_but_not_the_limit_per_address() {
        let http = Connections::new(1, 2);
        let dns = http.share(2);
        let (first, _second) = (http.admit(HERE).unwrap(), dns.admit(HERE).unwrap());
        assert_eq!(dns.admit(HERE).unwrap_err(), Refusal::Agent);
        assert_eq!(http.admit(THERE).unwrap_err(), Refusal::Agent);
        drop(first);
        assert!(dns.admit(HERE).is_ok());
    }
}
