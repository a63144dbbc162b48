//! Runs health checks over the real network.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tracing::warn;
use tribune_io::tls::Connector;
use tribune_io::{check, driver, fetch};
use tribune_local::{CheckOutcome, CheckSpec};

/// Runs health checks. Clones share the same connector.
#[derive(Clone, Debug)]
pub(super) struct Checks {
    connector: Arc<Mutex<Connector>>,
}

impl Checks {
    pub(super) fn new(connector: Connector) -> Self {
        if let Some(name) = fetch::ignored_proxies().next() {
            warn!("{name} is ignored by checks, handlers and requests to Kubernetes");
        }
        Self { connector: Arc::new(Mutex::new(connector)) }
    }

    /// Replaces the connector for later checks.
    pub(super) fn set(&self, connector: Connector) {
        *self.connector.lock().unwrap_or_else(PoisonError::into_inner) = connector;
    }
}

impl driver::Checks for Checks {
    async fn run(&self, spec: CheckSpec, timeout: Duration) -> CheckOutcome {
        let connector = self.connector.lock().unwrap_or_else(PoisonError::into_inner).clone();
        check::run(&connector, &spec, timeout).await
    }
}
