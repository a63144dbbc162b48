//! The HTTP API over a store, without an agent.

use std::sync::LazyLock;

use bytes::Bytes;
use serde_json::{Value, json};
use tribune_api::http::{Content, Method, Request};
use tribune_api::plan::{self, Caller, Context, Plan};
use tribune_base::id::Uuid;
use tribune_state::{Snapshot, Store};

/// A state that answers requests.
pub struct Api {
    pub store: Store,
    pub context: Context,
}

impl Default for Api {
    fn default() -> Self {
        Self { store: Store::default(), context: Context::new("dc1", "n1") }
    }
}

impl Api {
    /// A state with the nodes `n1` and `n2`, each with the service `db` and a check.
    pub fn with_catalog() -> Self {
        static CATALOG: LazyLock<Snapshot> = LazyLock::new(|| {
            let mut api = Api::default();
            for (n, status) in [(1, "passing"), (2, "warning")] {
                let node = json!({
                    "Node": format!("n{n}"), "Address": format!("10.0.0.{n}"), "NodeMeta": { "rack": status },
                    "Service": { "Service": "db", "Tags": ["a", status], "Port": n, "Meta": { "v": "1" } },
                    "Check": { "Name": "c", "Status": status, "ServiceID": "db" },
                });
                assert_eq!(api.call(Method::Put, "/v1/catalog/register", node.to_string()).0, 200);
            }
            api.store.snapshot()
        });
        Self { store: CATALOG.clone().into(), ..Self::default() }
    }

    /// Returns the status and the body, and asserts that a read gives valid JSON. The status is 0 if the request
    /// needs an agent.
    pub fn call(&mut self, method: Method, target: &str, body: impl Into<String>) -> (u16, Bytes) {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let request = Request::new(method, path, query, body.into().into());
        let response = match plan::plan(&request, &Caller::UNRESTRICTED, &self.context) {
            Plan::Answer(response) => response,
            Plan::Read(read) => {
                let rows = self.store.view().all();
                let it = read.query.evaluate(rows, &Default::default(), &self.context, read.pretty);
                if it.content == Content::Json && it.rest.is_none() && !it.body.is_empty() {
                    let error = serde_json::from_slice::<Value>(&it.body).err();
                    let error = error.filter(|it| !it.to_string().contains("recursion limit"));
                    assert!(error.is_none(), "{target}: {error:?}");
                }
                return (it.status, it.body);
            }
            Plan::Write(mut write) => {
                let at = self.store.index().next();
                write.identify(|| Uuid(at.0.into()));
                let applied = self.store.apply(at, &write.entry);
                write.answer.response(at, applied.outcomes, false)
            }
            _ => return (0, Bytes::new()),
        };
        (response.status, response.body)
    }
}
