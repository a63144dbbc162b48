//! The endpoints of the HTTP API.
//!
//! Each module of the list below has the endpoints under one URL prefix: `kv` those under `/v1/kv`.
//! Its file contains
//!
//! * `ENDPOINTS`, a table of methods, paths and functions that make a [`Plan`] of a request,
//! * `Query`, the queries to the replicated state that these plans contain, with their `Evaluate`,
//! * the JSON of its rows.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use tribune_acl::Caller;

use crate::ask::Ask;
use crate::evaluate::Evaluate;
use crate::limits;
use crate::plan::{Context, Plan};
use crate::v1::flags;
use crate::wire::error::Error;
use crate::wire::http::{Method, Request, Response};

/// A method, a path, and the function that plans the request.
///
/// A path that ends in a slash includes everything below it; the function finds the remainder in
/// [`Ask::rest`]. If several paths match, the longest one decides.
pub(crate) type Endpoint = (Method, &'static str, Planner);

type Planner = fn(&Ask<'_>) -> Result<Plan, Error>;

macro_rules! modules {
    ($($module:ident $($query:ident)?,)*) => {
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

        /// The name of each module with its endpoints.
        const MODULES: &[(&str, &[Endpoint])] =
            &[$((stringify!($module), crate::v1::$module::ENDPOINTS),)*];
    };
}

// The URL prefix and, if the module has queries, their variant in `Query`. Requests are compared
// with the prefixes in this order.
modules! {
    kv Kv,
    health Health,
    catalog Catalog,
    flags Flags,
    query PreparedQuery,
    session Session,
    coordinate Coordinate,
    config Config,
    connect Intention,
    changes Changes,
    history History,
    operator Operator,
    acl Acl,
    internal Internal,
    peerings Peerings,
    agent,
    event,
    openapi,
    snapshot,
    status,
    txn Txn,
    ui Ui,
}

/// The plan for `request`, or the error that answers it.
pub(crate) fn plan(
    request: &Request<'_>,
    caller: &Caller,
    context: &Context,
) -> Result<Plan, Error> {
    // Load balancers use this path to check whether the agent runs.
    if request.path == "/" && matches!(request.method, Method::Get | Method::Head) {
        return Ok(Plan::Answer(Response::text(200, "Consul Agent")));
    }
    let (route, rest) = match find(request.method, request.path) {
        Ok(Found::Route(route, rest)) => (route, rest),
        Ok(Found::Moved(path)) => return Ok(Plan::Answer(redirect(path, request.query))),
        // Old clients use the removed endpoints to learn whether access control is on.
        Err(Error::UnknownPath) if !context.acl.is_on() && request.path.starts_with("/v1/acl/") => {
            return Err(Error::NoAcl);
        }
        Err(error) => return Err(error),
    };
    if !context.acl.is_on() && needs_acl(route.path) {
        return Err(Error::NoAcl);
    }
    let Some(endpoint) = route.endpoint(request.method) else {
        return Ok(Plan::Answer(route.refuse(request.method)));
    };
    limits::check_request(request, &context.limits)?;
    if !OPAQUE_BODIES.contains(&route.path) {
        limits::check_json(&request.body, &context.limits)?;
    }
    let ask = Ask::new(request, caller, context, rest);
    ask.refuse_enterprise()?;
    endpoint(&ask)
}

/// The paths of all endpoints. A path with several methods occurs several times.
pub fn paths() -> impl Iterator<Item = &'static str> {
    all().map(|(_, path)| path)
}

/// The method and the path of each endpoint.
pub fn all() -> impl Iterator<Item = (Method, &'static str)> {
    MODULES.iter().flat_map(|(_, endpoints)| endpoints.iter()).map(|it| (it.0, it.1))
}

/// The number of endpoints. A path with several methods is several endpoints.
pub fn count() -> usize {
    MODULES.iter().map(|(_, endpoints)| endpoints.len()).sum()
}

/// The number of the endpoint for a request, smaller than [`count`]. `path` is still percent-encoded.
pub fn number(method: Method, path: &str) -> Option<usize> {
    let rest = if path.starts_with(flags::PROTOCOL) { "flags" } else { path.strip_prefix("/v1/")? };
    let mut first = 0;
    for (module, endpoints) in MODULES {
        let rest = rest.strip_prefix(module);
        if rest.is_some_and(|it| it.is_empty() || it.starts_with('/')) {
            let matching = endpoints.iter().enumerate();
            let matching =
                matching.filter(|(_, it)| it.0 == method && matches(it.1, path.as_bytes()));
            return matching.max_by_key(|(_, it)| it.1.len()).map(|(n, _)| first + n);
        }
        first += endpoints.len();
    }
    None
}

/// The method and the path of the endpoint with this number, as metrics name it: `GET` and `v1.kv._`.
pub(crate) fn name(number: usize) -> (&'static str, String) {
    let mut endpoints = MODULES.iter().flat_map(|(_, endpoints)| endpoints.iter());
    let (method, path, _) = endpoints.nth(number).expect("the number is that of an endpoint");
    let placeholder = if path.ends_with('/') { "_" } else { "" };
    (method.name(), path[1..].replace('/', ".") + placeholder)
}

/// The result of looking up a path.
enum Found<'a> {
    /// An endpoint, and the remainder of the path, decoded. It may be any bytes.
    Route(Route, Cow<'a, [u8]>),
    /// The canonical form of the path, to which the client is redirected.
    Moved(String),
}

/// A path with all its methods.
struct Route {
    path: &'static str,
    module: &'static [Endpoint],
}

/// Finds the endpoint of a path that is still percent-encoded.
fn find(method: Method, path: &str) -> Result<Found<'_>, Error> {
    let is_plain = is_plain(path);
    let decoded = if is_plain { path.as_bytes().into() } else { decode(path)? };
    // A body can give a row any name, and only a path can remove it.
    let removes =
        || method == Method::Delete || DEREGISTRATIONS.iter().any(|it| path.starts_with(it));
    if !is_plain && !is_printable(&decoded) && !removes() {
        return Err(Error::UnprintablePath);
    }
    // This uses the encoded path, so that keys can contain two slashes in a row, written as `%2F`.
    if !is_plain && let Some(clean) = clean(path) {
        return Ok(Found::Moved(clean));
    }
    let module = module_of(&decoded);
    let matching = module.iter().map(|(_, path, _)| *path).filter(|it| matches(it, &decoded));
    if let Some(path) = matching.max_by_key(|it| it.len()) {
        let rest = match decoded {
            Cow::Borrowed(decoded) => Cow::Borrowed(&decoded[path.len()..]),
            Cow::Owned(decoded) => Cow::Owned(decoded[path.len()..].to_vec()),
        };
        return Ok(Found::Route(Route { path, module }, rest));
    }
    match module.iter().find(|(_, it, _)| it.strip_suffix('/') == Some(path)) {
        Some((_, path, _)) => Ok(Found::Moved((*path).to_owned())),
        None => Err(unsupported(path)),
    }
}

/// Whether a path is printable ASCII without escapes, and no segment is empty or begins with a dot. Most paths are.
fn is_plain(path: &str) -> bool {
    // Bit 0: the byte must not follow any byte. Bit 1: it must not follow a slash. Bits 2 and 3 select these for the next.
    const CLASSES: &[u8; 256] = &{
        let (mut classes, mut byte) = ([0b0101; 256], b' ');
        while byte <= b'~' {
            classes[byte as usize] = match byte {
                b'%' => 0b0101,
                b'/' => 0b1110,
                b'.' => 0b0110,
                _ => 0b0100,
            };
            byte += 1;
        }
        classes
    };
    let classes = path.bytes().map(|it| CLASSES[usize::from(it)]);
    classes.fold((0, 0b01), |(found, forbidden), it| (found | it & forbidden, it >> 2)).0 == 0
}

/// Replaces the escapes in a path.
fn decode(path: &str) -> Result<Cow<'_, [u8]>, Error> {
    // A client with an invalid escape must get an error. Otherwise its mistake would become part of a key.
    match invalid_escape(path) {
        Some(escape) => Err(Error::bad(format!("invalid URL escape {escape:?}"))),
        None => Ok(percent_decode_str(path).into()),
    }
}

/// The endpoints of the module that the path `/v1/MODULE/…` names, or `/ui/…` or `/ofrep/…`.
fn module_of(path: &[u8]) -> &'static [Endpoint] {
    if path.starts_with(b"/ui/") {
        return crate::v1::ui::ENDPOINTS;
    }
    if path.starts_with(flags::PROTOCOL.as_bytes()) {
        return flags::ENDPOINTS;
    }
    let Some(path) = path.strip_prefix(b"/v1/") else { return &[] };
    let name = path.split(|it| *it == b'/').next().unwrap_or_default();
    let module = MODULES.iter().find(|(module, _)| module.as_bytes() == name);
    module.map_or(&[], |(_, endpoints)| endpoints)
}

/// Whether a request for `path` is one for the endpoint at `endpoint`.
fn matches(endpoint: &str, path: &[u8]) -> bool {
    let rest = path.strip_prefix(endpoint.as_bytes());
    rest.is_some_and(|rest| rest.is_empty() || endpoint.ends_with('/'))
}

impl Route {
    fn endpoint(&self, method: Method) -> Option<Planner> {
        let wanted = |it: &&Endpoint| it.0 == method && it.1 == self.path;
        self.module.iter().find(wanted).map(|(_, _, planner)| *planner)
    }

    /// The response to `OPTIONS`, and to methods that this path does not have.
    fn refuse(&self, method: Method) -> Response {
        let response = if method == Method::Options {
            Response::empty(200)
        } else {
            Error::MethodNotAllowed(method.name()).into()
        };
        response.with_header("Allow", self.allow())
    }

    /// The value of the header `Allow`.
    fn allow(&self) -> String {
        let methods = self.module.iter().filter(|it| it.1 == self.path).map(|it| it.0.name());
        methods.fold("OPTIONS".to_owned(), |list, name| list + "," + name)
    }
}

/// The response that sends the client to `path`.
fn redirect(path: String, query: &str) -> Response {
    let location = if query.is_empty() { path } else { format!("{path}?{query}") };
    Response::empty(301).with_header("Location", location)
}

const DEREGISTRATIONS: [&str; 2] = ["/v1/agent/service/deregister/", "/v1/agent/check/deregister/"];

/// The endpoints whose bodies are not JSON, or have limits of their own.
const OPAQUE_BODIES: [&str; 7] =
    ["/v1/kv/", "/v1/event/fire/", "/v1/snapshot", "/ui/", flags::ALL, flags::ONE, flags::SETS];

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

/// Whether `path` is an endpoint of access control, which refuses all requests while that is disabled.
pub(crate) fn needs_acl(path: &str) -> bool {
    ["/v1/acl", "/v1/agent/token"].iter().any(|it| path.starts_with(it))
}

/// The error for a path without an endpoint.
fn unsupported(path: &str) -> Error {
    let is_below = |prefix: &str| {
        path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let known = UNSUPPORTED.iter().find(|(prefix, _)| is_below(prefix));
    known.map_or(Error::UnknownPath, |(_, what)| Error::Unsupported(what))
}

/// The first `%` of `path` without two hexadecimal digits after it, and the next two characters.
fn invalid_escape(path: &str) -> Option<&str> {
    let digit = |it: Option<&u8>| it.is_some_and(u8::is_ascii_hexdigit);
    let bytes = path.as_bytes();
    let invalid =
        |at: &usize| bytes[*at] == b'%' && !(digit(bytes.get(at + 1)) && digit(bytes.get(at + 2)));
    let at = (0..bytes.len()).find(invalid)?;
    Some(path.get(at..at + 3).unwrap_or_else(|| &path[at..]))
}

/// The path without empty, `.` and `..` segments; `None` if it has none.
fn clean(path: &str) -> Option<String> {
    let dotted = |it: &str| it.is_empty() || it == "." || it == "..";
    let (inner, last) = path.strip_prefix('/')?.rsplit_once('/')?;
    if !inner.split('/').any(dotted) && last != "." && last != ".." {
        return None;
    }
    let mut kept: Vec<&str> = Vec::new();
    for segment in inner.split('/').chain([last]) {
        match segment {
            "" | "." => {}
            ".." => _ = kept.pop(),
            _ => kept.push(segment),
        }
    }
    let slash = if last.is_empty() && !kept.is_empty() { "/" } else { "" };
    Some(format!("/{}{slash}", kept.join("/")))
}

/// Whether `path` has no control characters, invisible characters or spaces other than `U+0020`.
/// Invalid UTF-8 counts as printable.
fn is_printable(path: &[u8]) -> bool {
    let unprintable = |it: char| match it {
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{feff}' => true,
        '\u{2060}'..='\u{206f}' | '\u{e000}'..='\u{f8ff}' => true,
        ' ' => false,
        _ => it.is_control() || it.is_whitespace(),
    };
    !String::from_utf8_lossy(path).contains(unprintable)
}

#[cfg(test)]
mod tests;
