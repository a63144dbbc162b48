//! Keeps the spare connections free for short requests, while all others are taken.
//!
//! When memory or open files are short, the agent still accepts up to 64 of them, so that operators can reach it. Each
//! serves one request, and refuses blocking queries and streams.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use tribune_api::endpoint::Cost;
use tribune_api::error::Error;
use tribune_api::http::Request;
use tribune_api::memory::Purpose;
use tribune_base::hash::fnv1a;

/// The lists and transactions in progress on spare connections, by their paths. They can wait at a server for seconds.
#[derive(Debug, Default)]
pub struct SpareRequests(BTreeMap<u64, Weak<()>>);

impl SpareRequests {
    /// Admits a request on a spare connection, until the result is dropped.
    ///
    /// # Errors
    ///
    /// The request would keep the connection for too long.
    pub fn admit(&mut self, request: &Request<'_>) -> Result<Option<Arc<()>>, Error> {
        let route = request.route();
        if route.may_block(request.query) {
            return Err(Purpose::Connections.refusal());
        }
        if !route.may_be_costly(request) && route.cost != Cost::Transaction {
            return Ok(None);
        }
        let paths = &mut self.0;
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

/// The maximum number of spare connections.
pub const SPARE_MAX: usize = 64;

#[test]
fn many_lists_leave_spare_connections_for_other_lists_and_for_keys() {
    let mut lists = SpareRequests::default();
    let mut admit = |path: &str| {
        let request = Request::new(tribune_api::http::Method::Get, path, "", Default::default());
        (0..100).filter_map(|_| lists.admit(&request).ok()).collect::<Vec<_>>()
    };
    let admitted = ["/v1/catalog/nodes", "/v1/catalog/services", "/v1/kv/a"].map(&mut admit);
    assert_eq!(admitted.map(|it| it.len()), [16, 11, 100]);
    assert_eq!(admit("/v1/catalog/services").len(), 16);
}
