//! Health checks whose results the scenario sets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tribune_base::time::Duration;
use tribune_io::driver::Checks;
use tribune_local::{CheckOutcome, CheckSpec};
use tribune_state::Status;

/// The results of all checks of an agent, passing at first. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct SimChecks {
    broken: Arc<AtomicBool>,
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
}

impl Checks for SimChecks {
    async fn run(&self, _: CheckSpec, timeout: Duration) -> CheckOutcome {
        tokio::time::sleep(timeout / 10).await;
        if self.is_broken() {
            CheckOutcome { status: Status::Critical, output: "simulated failure".into() }
        } else {
            CheckOutcome { status: Status::Passing, output: "simulated success".into() }
        }
    }
}
