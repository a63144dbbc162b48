//! The current faults, and since when each part works or not. Clients derive from it which requests
//! must succeed or fail.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use tribune_base::time::Duration;

/// The number of a datacenter, from zero.
pub type Dc = usize;

/// The state of all datacenters and links. Clones share it. Times may be in the future, when a part
/// needs time to recover.
#[derive(Clone, Debug, Default)]
pub struct FaultForecast(Rc<RefCell<State>>);

#[derive(Debug, Default)]
struct State {
    /// Since when each datacenter works internally. Datacenters that may not work are missing.
    working: BTreeMap<Dc, Duration>,
    /// Since when the first datacenter can reach the second.
    reachable: BTreeMap<(Dc, Dc), Duration>,
    /// Since when the first datacenter gets no responses from the second.
    unreachable: BTreeMap<(Dc, Dc), Duration>,
    /// Agents to which clients do not send requests now.
    excluded: BTreeSet<String>,
    /// Datacenters in which all agents are down.
    down: BTreeSet<Dc>,
    /// Whether each service is healthy, by port, and since when clients must see that.
    services: BTreeMap<u16, (bool, Duration)>,
    /// Whether there is a fault anywhere.
    faulty: bool,
    /// When many clients send requests at once.
    burst: Option<Duration>,
    /// When the last fault ended.
    healed: Option<Duration>,
}

impl FaultForecast {
    /// Records that a datacenter works internally from `since` on.
    pub fn set_working(&self, dc: Dc, since: Duration) {
        self.0.borrow_mut().working.insert(dc, since);
    }

    /// Records that a datacenter may not work internally.
    pub fn set_impaired(&self, dc: Dc) {
        self.0.borrow_mut().working.remove(&dc);
    }

    /// Records that `from` reaches `to` from `since` on.
    pub fn set_reachable(&self, from: Dc, to: Dc, since: Duration) {
        let mut state = self.0.borrow_mut();
        state.unreachable.remove(&(from, to));
        state.reachable.insert((from, to), since);
    }

    /// Records that it is uncertain whether `from` reaches `to`.
    pub fn set_uncertain(&self, from: Dc, to: Dc) {
        let mut state = self.0.borrow_mut();
        state.unreachable.remove(&(from, to));
        state.reachable.remove(&(from, to));
    }

    /// Records that `from` gets no responses from `to` from `since` on.
    pub fn set_unreachable(&self, from: Dc, to: Dc, since: Duration) {
        let mut state = self.0.borrow_mut();
        state.reachable.remove(&(from, to));
        state.unreachable.insert((from, to), since);
    }

    /// Sets whether clients must not send requests to `host`.
    pub fn set_excluded(&self, host: &str, excluded: bool) {
        let mut state = self.0.borrow_mut();
        if excluded {
            state.excluded.insert(host.to_owned());
        } else {
            state.excluded.remove(host);
        }
    }

    /// Sets whether all agents of a datacenter are down.
    pub fn set_down(&self, dc: Dc, down: bool) {
        let mut state = self.0.borrow_mut();
        if down {
            state.down.insert(dc);
        } else {
            state.down.remove(&dc);
        }
    }

    /// Records whether the service at `port` is healthy. Clients must see it from `since` on.
    pub fn set_service(&self, port: u16, healthy: bool, since: Duration) {
        self.0.borrow_mut().services.insert(port, (healthy, since));
    }

    /// Sets whether there is a fault anywhere.
    pub fn set_faulty(&self, faulty: bool) {
        self.0.borrow_mut().faulty = faulty;
    }

    /// Sets when many clients send requests at once.
    pub fn set_burst(&self, at: Duration) {
        self.0.borrow_mut().burst = Some(at);
    }

    /// Records that the last fault has ended.
    pub fn set_healed(&self, at: Duration) {
        self.0.borrow_mut().healed = Some(at);
    }

    /// Whether a datacenter has worked internally since `begin`.
    pub fn is_working_since(&self, dc: Dc, begin: Duration) -> bool {
        self.0.borrow().working.get(&dc).is_some_and(|it| *it <= begin)
    }

    /// Whether `from` has reached `to` since `begin`, and both have worked internally.
    pub fn is_reachable_since(&self, from: Dc, to: Dc, begin: Duration) -> bool {
        let reachable = self.0.borrow().reachable.get(&(from, to)).is_some_and(|it| *it <= begin);
        (from == to || reachable)
            && self.is_working_since(from, begin)
            && self.is_working_since(to, begin)
    }

    /// Whether `from` has worked internally since `begin`, but could not get responses from `to`.
    pub fn is_unreachable_since(&self, from: Dc, to: Dc, begin: Duration) -> bool {
        let unreachable =
            self.0.borrow().unreachable.get(&(from, to)).is_some_and(|it| *it <= begin);
        unreachable && self.is_working_since(from, begin)
    }

    /// Whether there is a fault anywhere.
    pub fn is_faulty(&self) -> bool {
        self.0.borrow().faulty
    }

    /// Whether clients may send requests to `host`.
    pub fn is_available(&self, host: &str) -> bool {
        !self.0.borrow().excluded.contains(host)
    }

    /// Whether all agents of a datacenter are down.
    pub fn is_down(&self, dc: Dc) -> bool {
        self.0.borrow().down.contains(&dc)
    }

    /// Returns the services whose state clients must have seen since `begin`: by port, whether they are
    /// healthy.
    pub fn services_since(&self, begin: Duration) -> BTreeMap<u16, bool> {
        let state = self.0.borrow();
        let certain = state.services.iter().filter(|(_, (_, since))| *since <= begin);
        certain.map(|(port, (healthy, _))| (*port, *healthy)).collect()
    }

    /// Returns since when clients must see the state of the service at `port`.
    pub fn service_since(&self, port: u16) -> Duration {
        self.0.borrow().services.get(&port).map_or(Duration::ZERO, |it| it.1)
    }

    /// Returns when many clients send requests at once, if they do.
    pub fn burst(&self) -> Option<Duration> {
        self.0.borrow().burst
    }

    /// Returns when the last fault ended, if it has.
    pub fn healed(&self) -> Option<Duration> {
        self.0.borrow().healed
    }
}

#[test]
fn a_request_that_began_before_a_change_is_not_judged_by_it() {
    let (forecast, at) = (FaultForecast::default(), Duration::from_secs);
    (0..2).for_each(|dc| forecast.set_working(dc, at(1)));
    forecast.set_reachable(0, 1, at(5));
    assert!(!forecast.is_reachable_since(0, 1, at(4)));
    assert!(forecast.is_reachable_since(0, 1, at(5)));
    forecast.set_unreachable(0, 1, at(10));
    assert!(!forecast.is_reachable_since(0, 1, at(6)));
    assert!(!forecast.is_unreachable_since(0, 1, at(9)));
    assert!(forecast.is_unreachable_since(0, 1, at(10)));
    forecast.set_impaired(0);
    assert!(
        !forecast.is_unreachable_since(0, 1, at(10)),
        "requests in a datacenter with faults may fail anyway"
    );
}
