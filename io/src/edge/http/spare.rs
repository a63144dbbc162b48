//! Keeps the spare connections free for short requests, while all others are taken.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tokio::time::{Instant, sleep};
use tribune_api::error::Error;
use tribune_api::http::Request;
use tribune_api::memory::{self, Purpose};
use tribune_base::hash::fnv1a;
use tribune_base::time::Duration;

use super::Api;
use crate::account::{Share, WAIT_MAX};
use crate::limit::{Admitted, Refusal, SPARE_MAX};

/// Waits for a connection to end, and admits this one instead. Later clients wait in the queue of the listener.
pub(super) async fn admit_later(
    api: &Api,
    from: SocketAddr,
    has_tls: bool,
) -> Result<(Admitted, Option<Share>), Refusal> {
    let (account, start) = (api.agent.protection().account(), Instant::now());
    account.on_crowded();
    let wait_max = || if account.has_lacked() { WAIT_MAX } else { SHORT_WAIT_MAX };
    loop {
        sleep(Duration::from_millis(2)).await;
        match api.admit(from, has_tls) {
            Err(Refusal::Agent) if start.elapsed() < wait_max() => {}
            result => return result,
        }
    }
}

/// The lists and transactions in progress on spare connections, by their paths. They can wait at a server for seconds.
#[derive(Debug, Default)]
pub(crate) struct SpareLists(Mutex<BTreeMap<u64, Weak<()>>>);

impl SpareLists {
    /// Admits a request on a spare connection, until the result is dropped.
    pub(super) fn admit(&self, request: &Request<'_>) -> Result<Option<Arc<()>>, Error> {
        if memory::may_wait(request.path, request.query) {
            return Err(Purpose::Connections.refusal());
        }
        if !memory::may_be_costly(request) && request.path != "/v1/txn" {
            return Ok(None);
        }
        let mut paths = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        paths.retain(|_, it| 0 < it.strong_count());
        let all: usize = paths.values().map(Weak::strong_count).sum();
        let equal = paths.entry(fnv1a(request.path.as_bytes())).or_default();
        // Each path leaves more for the others than it takes.
        if SPARE_MAX / 4 * 3 <= all + 2 * equal.strong_count() {
            return Err(Purpose::Connections.refusal());
        }
        let place = equal.upgrade().unwrap_or_default();
        *equal = Arc::downgrade(&place);
        Ok(Some(place))
    }
}

/// That is enough for stalled readers to lose their connections. Requests that lack room can take longer to end.
const SHORT_WAIT_MAX: Duration = Duration::from_millis(600);

#[test]
fn many_lists_leave_spare_connections_for_other_lists_and_for_keys() {
    let lists = SpareLists::default();
    let admit = |path: &str| {
        let request = Request::new(tribune_api::http::Method::Get, path, "", Default::default());
        (0..100).filter_map(|_| lists.admit(&request).ok()).collect::<Vec<_>>()
    };
    let admitted = ["/v1/catalog/nodes", "/v1/catalog/services", "/v1/kv/a"].map(admit);
    assert_eq!(admitted.map(|it| it.len()), [16, 11, 100]);
    assert_eq!(admit("/v1/catalog/services").len(), 16);
}
