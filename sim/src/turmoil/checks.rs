//! Health checks whose results the scenario sets.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tribune_base::time::Duration;
use tribune_io::driver::Checks;
use tribune_local::{CheckOutcome, CheckSpec};
use tribune_state::Status;

/// The results of all checks of an agent, passing at first. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct SimChecks {
    broken: Arc<AtomicBool>,
    failing_ports: Arc<Mutex<Vec<u16>>>,
}

impl SimChecks {
    /// Makes all checks fail or pass from now on.
    pub fn set_broken(&self, broken: bool) {
        self.broken.store(broken, Ordering::Relaxed);
    }

    /// Whether all checks fail.
    pub fn is_broken(&self) -> bool {
        self.broken.load(Ordering::Relaxed)
    }

    /// Makes the TCP checks of these ports fail, and no others.
    pub(crate) fn set_failing_ports(&self, ports: Vec<u16>) {
        *self.failing_ports() = ports;
    }

    fn has_failing_port(&self, check: &CheckSpec) -> bool {
        let CheckSpec::Tcp { address, .. } = check else { return false };
        self.failing_ports().iter().any(|it| address.ends_with(&format!(":{it}")))
    }

    fn failing_ports(&self) -> MutexGuard<'_, Vec<u16>> {
        self.failing_ports.lock().expect("a simulation has one thread")
    }
}

impl Checks for SimChecks {
    async fn run(&self, check: CheckSpec, timeout: Duration) -> CheckOutcome {
        tokio::time::sleep(timeout / 10).await;
        if self.is_broken() || self.has_failing_port(&check) {
            CheckOutcome { status: Status::Critical, output: "simulated failure".into() }
        } else {
            CheckOutcome { status: Status::Passing, output: "simulated success".into() }
        }
    }
}
