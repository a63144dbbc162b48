//! The table of endpoints, and the router that finds a request in it. No other code looks at a path, except that an
//! endpoint reads its own remainder.
//!
//! Each module of the list below has the endpoints under one URL prefix: `kv` those under `/v1/kv`.
//! Its file contains
//!
//! * `ENDPOINTS`, a table of methods, paths, [`Properties`] and functions that make a [`Plan`] of a request,
//! * `Query`, the queries to the replicated state that these plans contain, with their `Evaluate`,
//! * the JSON of its rows.

mod path;
mod properties;

use std::borrow::Cow;
use std::ops::Deref;

use percent_encoding::percent_decode_str;
use tribune_acl::Caller;

pub(crate) use self::path::{before_token, is_blocked, locate};
use self::path::{clean, decode, is_plain, is_printable};
pub use self::path::{logged_parameters, without_acl_id, without_secret};
pub use self::properties::{BodyFormat, Cost, Kind, Listing, Priority, Properties};
use crate::ask::Ask;
use crate::evaluate::Evaluate;
use crate::limits;
use crate::plan::{Context, Plan};
use crate::v1::{flags, kv, query};
use crate::wire::error::Error;
use crate::wire::http::{Method, OwnedRequest, Request, Response};

/// A row of the table. Write it as `Get.at(path, planner)`.
///
/// A path that ends in a slash includes everything below it; the planner finds the remainder in
/// [`Ask::rest`]. If several paths match, the longest one decides.
#[derive(Debug)]
pub(crate) struct Endpoint {
    method: Method,
    path: &'static str,
    planner: Planner,
    properties: PropertySource,
}

type Planner = fn(&Ask<'_>) -> Result<Plan, Error>;

/// Where an endpoint has its properties.
#[derive(Clone, Copy, Debug)]
enum PropertySource {
    InModule,
    Own(Properties),
    ByRemainder(fn(&str) -> Properties),
}

/// The endpoints under one URL prefix.
struct Module {
    name: &'static str,
    endpoints: &'static [Endpoint],
    /// For the endpoints that name none, and for unknown paths.
    properties: Properties,
}

/// What the router has found for a request. It dereferences to the [`Properties`].
#[derive(Clone, Copy, Debug)]
pub struct Route {
    properties: Properties,
    /// The endpoint with the request's path. It has another method only if none has that of the request.
    endpoint: Option<&'static Endpoint>,
    /// The position of that endpoint in [`all`].
    number: usize,
    /// Whether the path needs neither decoding nor a redirect.
    is_plain: bool,
}

impl Method {
    /// The endpoint with this method.
    pub(crate) const fn at(self, path: &'static str, planner: Planner) -> Endpoint {
        Endpoint { method: self, path, planner, properties: PropertySource::InModule }
    }
}

impl Endpoint {
    /// The same with properties of its own. They replace those of its module, so begin with the module's `DEFAULT`.
    pub(crate) const fn with(self, properties: Properties) -> Self {
        Self { properties: PropertySource::Own(properties), ..self }
    }

    /// The same with properties that depend on the remainder of the path, which is still percent-encoded.
    pub(crate) const fn with_properties_from(self, properties: fn(&str) -> Properties) -> Self {
        Self { properties: PropertySource::ByRemainder(properties), ..self }
    }
}

macro_rules! modules {
    ($($module:ident $($query:ident)? $(: $properties:ident)?,)*) => {
        /// A query to the replicated state. Equal queries have equal answers.
        #[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
        pub enum Query {
            $($(
                #[doc = concat!("`/v1/", stringify!($module), "`.")]
                $query(crate::v1::$module::Query),
            )?)*
            /// A page of a list.
            Page(crate::page::Query),
        }

        impl Query {
            pub(crate) fn module(&self) -> &dyn Evaluate {
                match self {
                    $($(Self::$query(it) => it,)?)*
                    Self::Page(it) => it,
                }
            }
        }

        $($(
            impl From<crate::v1::$module::Query> for Query {
                fn from(query: crate::v1::$module::Query) -> Self {
                    Self::$query(query)
                }
            }
        )?)*

        const MODULES: &[Module] = &[$(Module {
            name: stringify!($module),
            endpoints: crate::v1::$module::ENDPOINTS,
            properties: [$(crate::v1::$module::$properties,)? Properties::DEFAULT][0],
        },)*];
    };
}

// The URL prefix, the variant in `Query` if the module has queries, and its properties if it has its own default.
// Requests are compared with the prefixes in this order.
modules! {
    kv Kv: DEFAULT,
    health Health: DEFAULT,
    catalog Catalog: DEFAULT,
    flags Flags: DEFAULT,
    query PreparedQuery,
    session Session,
    coordinate Coordinate,
    config Config,
    dns Dns: DEFAULT,
    connect Intention,
    changes Changes,
    history History,
    operator Operator: DEFAULT,
    acl Acl: DEFAULT,
    federation Federation: DEFAULT,
    internal Internal,
    peerings Peerings,
    agent: DEFAULT,
    event,
    openapi,
    snapshot: DEFAULT,
    status: DEFAULT,
    txn Txn,
    ui Ui,
}

impl Route {
    /// The route of a request that has no path.
    pub const NONE: Self =
        Self { properties: Properties::DEFAULT, endpoint: None, number: 0, is_plain: false };

    /// Looks up a path that is still percent-encoded.
    pub fn of(method: Method, path: &str) -> Self {
        let is_plain = is_plain(path);
        let decoded: Cow<'_, [u8]> =
            if is_plain { path.as_bytes().into() } else { percent_decode_str(path).into() };
        let mut route = Self { is_plain, ..Self::NONE };
        let Some((first, module)) = module_of(&decoded) else { return route };
        let fit = |it: &Endpoint| (it.path.len(), it.method == method);
        for (n, endpoint) in module.endpoints.iter().enumerate() {
            if matches(endpoint.path, &decoded) && route.endpoint.map(fit) < Some(fit(endpoint)) {
                (route.endpoint, route.number) = (Some(endpoint), first + n);
            }
        }
        route.properties = match route.endpoint.map(|it| it.properties) {
            None => Properties { body: BodyFormat::Json, ..module.properties },
            Some(PropertySource::InModule) => module.properties,
            Some(PropertySource::Own(properties)) => properties,
            Some(PropertySource::ByRemainder(properties)) => {
                path.strip_prefix(route.prefix()).map_or(module.properties, properties)
            }
        };
        route
    }

    /// The number of the endpoint, smaller than [`count`]. `None`: the path lacks this method.
    pub fn number(&self, method: Method) -> Option<usize> {
        self.endpoint.filter(|it| it.method == method).map(|_| self.number)
    }

    /// The path of the endpoint in the table. It is empty if there is none.
    pub fn prefix(&self) -> &'static str {
        self.endpoint.map_or("", |it| it.path)
    }

    /// The name, the key or the id at the end of `path`, still percent-encoded.
    pub fn remainder<'a>(&self, path: &'a str) -> &'a str {
        path.strip_prefix(self.prefix()).unwrap_or_default()
    }

    /// The name of the prepared query that a request for `path` executes.
    pub fn executed_query<'a>(&self, path: &'a str) -> Option<&'a str> {
        let is_execution = self.cached == Some(Listing::Execution);
        is_execution.then(|| query::split_verb(self.remainder(path)))?.map(|it| it.0)
    }

    /// Whether a request with this method may change something.
    pub fn changes(&self, method: Method) -> bool {
        method.changes() && !(method == Method::Post && self.kind == Kind::Flags)
    }

    /// Whether a request is a read whose work can grow with the state. Such reads yield to all other requests.
    pub fn may_be_costly(&self, request: &Request<'_>) -> bool {
        let lists_keys = || request.query.contains("recurse") || request.query.contains("keys");
        !self.changes(request.method)
            && self.priority != Priority::Essential
            && (self.cost != Cost::Key || lists_keys())
    }

    /// Makes the plan for the request with this route. For an invalid request, that is the response with the error.
    pub fn plan(&self, request: &Request<'_>, caller: &Caller, context: &Context) -> Plan {
        self.try_plan(request, caller, context).unwrap_or_else(|error| Plan::Answer(error.into()))
    }

    fn try_plan(
        &self,
        request: &Request<'_>,
        caller: &Caller,
        context: &Context,
    ) -> Result<Plan, Error> {
        match (request.method, request.path) {
            // Load balancers use this path to check whether the agent runs.
            (Method::Get | Method::Head, "/") => {
                return Ok(Plan::Answer(Response::text(200, "Consul Agent")));
            }
            (Method::Options, "*") => return Ok(Plan::Answer(Response::empty(200))),
            _ => {}
        }
        let lacks_acl = self.needs_acl && !context.acl.is_on();
        let (endpoint, rest) = match self.check(request.method, request.path) {
            Ok(Found::Moved(path)) => return Ok(Plan::Answer(redirect(path, request.query))),
            Ok(_) if lacks_acl => return Err(Error::NoAcl),
            Ok(Found::Endpoint(endpoint, rest)) => (endpoint, rest),
            // Old clients use the removed endpoints to learn whether access control is on.
            Err(Error::UnknownPath) if lacks_acl && request.path != "/v1/acl" => {
                return Err(Error::NoAcl);
            }
            Err(error) => return Err(error),
        };
        if endpoint.method != request.method {
            return Ok(Plan::Answer(list_methods(endpoint.path, request.method)));
        }
        limits::check_request(request, self.body, &context.limits)?;
        let ask = Ask::new(request, caller, context, rest);
        ask.refuse_enterprise()?;
        (endpoint.planner)(&ask)
    }

    /// Checks that the path of this route is valid and canonical.
    fn check<'a>(&self, method: Method, path: &'a str) -> Result<Found<'a>, Error> {
        let decoded = if self.is_plain { path.as_bytes().into() } else { decode(path)? };
        // A body can give a row any name, and only a path can remove it.
        let removes = || method == Method::Delete || DEREGISTRATIONS.contains(&self.prefix());
        if !self.is_plain && !is_printable(&decoded) && !removes() {
            return Err(Error::UnprintablePath);
        }
        // This uses the encoded path, so that keys can contain two slashes in a row, written as `%2F`.
        if !self.is_plain
            && let Some(clean) = clean(path)
        {
            return Ok(Found::Moved(clean));
        }
        let Some(endpoint) = self.endpoint else {
            let folder = paths().find(|it| it.strip_suffix('/') == Some(path) && path != "/ui");
            return folder.map(|it| Found::Moved(it.to_owned())).ok_or_else(|| unsupported(path));
        };
        let rest = match decoded {
            Cow::Borrowed(decoded) => Cow::Borrowed(&decoded[endpoint.path.len()..]),
            Cow::Owned(decoded) => Cow::Owned(decoded[endpoint.path.len()..].to_vec()),
        };
        Ok(Found::Endpoint(endpoint, rest))
    }
}

impl Deref for Route {
    type Target = Properties;

    fn deref(&self) -> &Properties {
        &self.properties
    }
}

impl Request<'_> {
    /// Looks the request up. Prefer the route that its agent has found on its arrival.
    pub fn route(&self) -> Route {
        Route::of(self.method, self.path)
    }

    /// Whether the request is for the evaluation of feature flags.
    #[inline]
    pub fn is_for_flags(&self) -> bool {
        self.method == Method::Post && self.route().kind == Kind::Flags
    }

    /// Like [`Route::changes`].
    #[inline]
    pub fn changes(&self) -> bool {
        self.method.changes() && !self.is_for_flags()
    }
}

impl OwnedRequest {
    /// Like [`Request::route`].
    pub fn route(&self) -> Route {
        Route::of(self.method, &self.path)
    }

    /// Whether the request may make a change that must not be made twice.
    pub fn changes(&self) -> bool {
        self.method.changes() && {
            let route = self.route();
            route.changes(self.method)
                && route.kind != Kind::SessionRenewal
                && (self.query.is_empty() || !kv::waits_for_lock(&self.as_request()))
        }
    }
}

/// The paths of all endpoints. A path with several methods occurs several times.
pub fn paths() -> impl Iterator<Item = &'static str> {
    all().map(|(_, path)| path)
}

/// The method and the path of each endpoint.
pub fn all() -> impl Iterator<Item = (Method, &'static str)> {
    MODULES.iter().flat_map(|it| it.endpoints).map(|it| (it.method, it.path))
}

/// The number of endpoints. A path with several methods is several endpoints.
pub fn count() -> usize {
    all().count()
}

/// The number of the endpoint for a request, smaller than [`count`]. `path` is still percent-encoded.
pub fn number(method: Method, path: &str) -> Option<usize> {
    Route::of(method, path).number(method)
}

/// The result of checking a path.
enum Found<'a> {
    /// An endpoint, and the remainder of the path, decoded. It may be any bytes.
    Endpoint(&'static Endpoint, Cow<'a, [u8]>),
    /// The canonical form of the path, to which the client is redirected.
    Moved(String),
}

/// The module that the path `/v1/MODULE/…` names, or `/ui/…` or `/ofrep/…`, with the number of its first endpoint.
fn module_of(path: &[u8]) -> Option<(usize, &'static Module)> {
    let name = match path.strip_prefix(b"/v1/") {
        Some(rest) => rest.split(|it| *it == b'/').next()?,
        None if path.starts_with(b"/ui/") => b"ui",
        None if path.starts_with(flags::PROTOCOL.as_bytes()) => b"flags",
        None => return None,
    };
    let mut first = 0;
    for module in MODULES {
        if module.name.as_bytes() == name {
            return Some((first, module));
        }
        first += module.endpoints.len();
    }
    None
}

/// Whether a request for `path` is one for the endpoint at `endpoint`.
fn matches(endpoint: &str, path: &[u8]) -> bool {
    let rest = path.strip_prefix(endpoint.as_bytes());
    rest.is_some_and(|rest| rest.is_empty() || endpoint.ends_with('/'))
}

/// The response to `OPTIONS`, and to methods that the endpoints at `path` do not have.
fn list_methods(path: &str, asked: Method) -> Response {
    let response = if asked == Method::Options {
        Response::empty(200)
    } else {
        Error::MethodNotAllowed(asked.name()).into()
    };
    let methods = all().filter(|it| it.1 == path).map(|it| it.0.name());
    response.with_header("Allow", methods.fold("OPTIONS".to_owned(), |all, it| all + "," + it))
}

/// The response that sends the client to `path`.
fn redirect(path: String, query: &str) -> Response {
    let location = if query.is_empty() { path } else { format!("{path}?{query}") };
    Response::empty(301).with_header("Location", location)
}

const DEREGISTRATIONS: [&str; 2] = ["/v1/agent/service/deregister/", "/v1/agent/check/deregister/"];

/// Endpoints of the original that this release does not have, with everything below them.
const UNSUPPORTED: &[(&str, &str)] = &[
    ("/v1/connect", "the data plane of the service mesh is"),
    ("/v1/agent/connect", "the data plane of the service mesh is"),
    ("/v1/discovery-chain", "the data plane of the service mesh is"),
    ("/v1/peering", "peering is"),
    ("/v1/exported-services", "peering is"),
    ("/v1/imported-services", "peering is"),
    ("/debug/pprof", "profiles in the format of Go are"),
];

/// The error for a path without an endpoint.
fn unsupported(path: &str) -> Error {
    let is_below = |prefix: &str| {
        path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let known = UNSUPPORTED.iter().find(|(prefix, _)| is_below(prefix));
    known.map_or(Error::UnknownPath, |(_, what)| Error::Unsupported(what))
}

#[cfg(test)]
mod tests;
