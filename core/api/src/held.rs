//! Long answers that a server holds for another agent, which fetches them piece by piece.
//!
//! The agent of the client [offers](offer_for) to fetch pieces. The response to a long list then has only its first
//! piece, and [`next`](crate::http::Response::next) has the parameters of the second one.
//!
//! The request for a piece has the form of that for a piece of a [backup](crate::snapshot), because servers of all
//! releases pass those on to the server that they name. The unpredictable id of the list is the only permission that
//! it needs, and no client learns it.

use bytes::Bytes;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, percent_encode, utf8_percent_encode};
use tribune_base::id::Uuid;

use crate::endpoint::{Cost, Kind, Route};
use crate::plan::Context;
use crate::v1::snapshot;
use crate::wire::http::{Method, OwnedRequest, Request};
use crate::wire::parameter::pairs;

/// A request about a list that a server holds.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Fetch {
    /// The id of the list.
    pub list: Uuid,
    /// The cursor of the last row that the agent has. `None`: it needs the list no longer.
    pub after: Option<Bytes>,
}

impl Fetch {
    /// The meaning of a forwarded request. `None`: it is about something else.
    pub fn of(request: &Request<'_>) -> Option<Self> {
        let param = |name| pairs(request.query).find(|it| it.0 == name).map(|it| it.1);
        let after = Bytes::from_iter(percent_decode_str(param(AFTER)?));
        if request.route().kind != Kind::Backup {
            return None;
        }
        let after = param(RELEASE).is_none().then_some(after);
        Some(Self { list: param("download")?.parse().ok()?, after })
    }
}

/// The parameters for the piece after a cursor, of a list at the server with this context.
pub fn parameters(list: Uuid, after: &[u8], context: &Context) -> String {
    let dc = utf8_percent_encode(&context.datacenter, NON_ALPHANUMERIC);
    let piece = snapshot::Piece { download: list, number: 0 }.parameters(&context.node);
    format!("{AFTER}={}&dc={dc}&{piece}", percent_encode(after, NON_ALPHANUMERIC))
}

/// Whether the parameters for the next piece of a body are those of a held list.
pub fn continues(next: &str) -> bool {
    next.starts_with(AFTER)
}

/// The request for a piece of the answer to `list`.
pub fn request(list: &OwnedRequest, next: &str) -> OwnedRequest {
    let (method, path, body) = (Method::Get, snapshot::PATH.to_owned(), Bytes::new());
    OwnedRequest { method, path, query: next.to_owned(), body, ..list.clone() }
}

/// The request that releases the answer to `list`. `next` has the parameters of any of its pieces.
pub fn release(list: &OwnedRequest, next: &str) -> OwnedRequest {
    request(list, next).for_next(RELEASE)
}

/// Tells the server that this agent can fetch the answer in pieces.
pub fn offer_for(route: &Route, request: &mut OwnedRequest) {
    if request.method == Method::Get || route.cost == Cost::Transaction {
        request.query.extend(["&", OFFER]);
    }
}

/// Whether the agent of the client can fetch the answer in pieces.
pub fn is_offered(request: &Request<'_>) -> bool {
    pairs(request.query).any(|it| it.0 == OFFER)
}

/// The endpoint in the audit log of a server that passes a [`Fetch`] on.
pub const AUDITED_PATH: &str = "/v1/internal/list-piece";

const OFFER: &str = "in-pieces";
const AFTER: &str = "list-after";
const RELEASE: &str = "list-release";

#[test]
fn a_request_for_a_piece_leads_to_the_server_of_the_list_and_keeps_any_cursor() {
    use tribune_acl::Caller;

    use crate::plan::{Plan, plan};

    let list = Request::new(Method::Get, "/v1/kv/", "recurse", Bytes::new()).to_owned("c1");
    let (id, after) = (Uuid(7), Bytes::from_static(b"a+b&c;\xff%20"));
    let next = parameters(id, &after, &Context::new("dc1", "n1"));
    assert!(continues(&next));
    for (sent, after) in [(request(&list, &next), Some(after)), (release(&list, &next), None)] {
        assert_eq!(Fetch::of(&sent.as_request()), Some(Fetch { list: id, after }));
        let plan_at = |dc| plan(&sent.as_request(), &Caller::UNRESTRICTED, &Context::new(dc, "n2"));
        assert!(matches!(plan_at("dc1"), Plan::OtherAgent(name) if name == "n1"));
        assert!(matches!(plan_at("dc2"), Plan::Remote(it) if it.datacenter == "dc1"));
    }
    let backup = snapshot::Piece { download: id, number: 0 }.parameters("n1");
    assert_eq!(Fetch::of(&request(&list, &backup).as_request()), None);
}
