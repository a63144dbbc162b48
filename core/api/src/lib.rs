//! The HTTP API and the DNS zone as pure functions: requests and state in, responses out.
//!
//! This crate is a part of the `tribune` binary, and not meant for other programs.
//!
//! ```text
//! http::Request ────Route─────> Plan ──┬─ Answer: the response
//!                                      ├─ Read:   Query::evaluate(snapshot) ──> response
//!                                      ├─ Write:  commit the command, then WriteAnswer::response(outcome)
//!                                      ├─ Agent:  agent::perform(services and checks of this agent)
//!                                      └─ Lock, Status, Pool, Operator, Remote: the core or another agent answers
//! ```
//!
//! # Where to start reading
//!
//! [`endpoint`] has the list of modules, one for each URL prefix. `v1/health.rs` is a typical one. The
//! DNS zone is in [`dns`]. Errors get their status codes in [`error`].
//!
//! # How to add an endpoint
//!
//! 1. Add a line to `ENDPOINTS` in the module of its URL prefix: method, path, and a function that
//!    makes a plan. If it needs another body limit, priority or cost than the others there, or may be
//!    cached, add its [`Properties`](endpoint::Properties) with `.with(…)`. If it reads a service or
//!    keys, name them with `counted_for`, so that its clients are listed as [consumers](traffic).
//! 2. For a new query, add a variant to the module's `Query`, its topic and its answer. `object!`
//!    writes rows as JSON. The defaults of `Evaluate` suit lists of services: return `false` from
//!    `is_discovery` for other data, and from `is_cacheable` for single rows.
//! 3. Add requests to `tests/testdata`. `UPDATE_GOLDEN=1 cargo test -p tribune-api` writes their
//!    responses. A new file there needs a test in `tests/http/golden.rs`.
//! 4. Describe it in `v1/openapi/operations.txt`, and call it in the workspace's `tests/vectors/tribune/tour.txt`.
//!
//! Add the request to the matrix in `core/tests/agent/acl/matrix.txt`, with the permissions that it needs. Rows
//! are filtered for each caller. A query that refuses callers instead says so in `Evaluate::needs`.
//!
//! Render a list with `cx.json`, or with `Json::limited` if it can contain a row several times. `core/tests/cost` sends large requests to
//! each endpoint of the matrix, and measures their memory.
//!
//! For a write, the function returns `ask.commit(command)`. Like `ask.read`, this also handles `?dc` and
//! client agents. The body is `ask.request.body`, and `ask.rs` has the methods for parameters.
//!
//! A new URL prefix is a new file in `v1/` with two lines: one in `modules!` in `endpoint.rs`, and its `mod`
//! in `v1.rs`. If `UNSUPPORTED` in `endpoint.rs` contains the path, remove it there. This is the whole file
//! for `/v1/greeting/<node>`, except for its imports:
//!
//! ```text
//! pub(crate) const ENDPOINTS: &[Endpoint] =
//!     &[Get.at("/v1/greeting/", |ask| ask.read(Query::Node(ask.name("Missing node name")?)))];
//!
//! /// A query for greetings.
//! #[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
//! pub enum Query {
//!     /// Greets the node with this name.
//!     Node(String),
//! }
//!
//! impl Evaluate for Query {
//!     fn topic(&self) -> Topic {
//!         let Self::Node(name) = self;
//!         catalog::Topic::node_services(name).into() // A blocking query returns when this topic changes.
//!     }
//!
//!     fn evaluate(&self, cx: &QueryContext<'_>) -> Result<Answer, Error> {
//!         let Self::Node(name) = self;
//!         let node = cx.snapshot.node(name).1.ok_or_else(|| Error::not_found("unknown node"))?;
//!         Ok(Json::of(&object! { "Greeting": format!("Hello, {}", node.name) }).into())
//!     }
//! }
//! ```

#![forbid(unsafe_code)]

pub mod admission;
mod ask;
pub mod balance;
pub mod cached;
mod context;
pub mod delivery;
pub mod dns;
pub mod endpoint;
mod evaluate;
pub mod filter;
pub mod held;
pub mod limits;
pub mod memory;
pub mod page;
pub mod plan;
pub mod regexp;
pub mod repeated;
mod sort;
pub mod syntax;
pub mod traffic;
pub mod v1;
mod wan;
pub mod wire;
pub mod yaml;

pub use self::v1::{
    acl, agent, catalog, changes, config, connect, coordinate, diagnosis, event, federation, flags,
    health, history, internal, keyring, kv, login, openapi, operator, peerings, query, replication,
    session, snapshot, txn, ui,
};
pub use self::wire::parameter::pairs as query_pairs;
pub use self::wire::{error, http};
