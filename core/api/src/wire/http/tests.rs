//! Tests of the debug output and of the binary format of requests and responses.

use proptest::prelude::*;
use proptest::sample::select;
use tribune_base::cbor::{decode, encode};

use super::*;

const METHODS: [Method; 3] = [Method::Get, Method::Put, Method::Other];
const CONTENTS: [Content; 4] = [Content::None, Content::Json, Content::Text, Content::Raw];
const EFFECTIVES: [Effective; 3] = [Effective::Leader, Effective::Consistent, Effective::Stale];

#[test]
fn debug_output_of_a_request_shows_no_token() {
    let body = Bytes::from_static(b"{\"Token\":\"hunter2\"}");
    let query = "pretty&token=hunter2&stale";
    let token = Some(Secret("hunter2"));
    let request = Request { token, ..Request::new(Method::Post, "/v1/query", query, body) };
    for text in [format!("{request:?}"), format!("{:?}", request.to_owned("n1"))] {
        assert!(!text.contains("hunter2"), "{text}");
        assert!(text.contains("pretty&stale"), "{text}");
    }
}

#[test]
fn a_header_cannot_change_the_address_of_a_forwarded_request() {
    let (remote, forwarded_for) = (Some([10, 0, 0, 1].into()), Some([6, 6, 6, 6].into()));
    let request =
        Request { remote, forwarded_for, ..Request::new(Method::Put, "/", "", Bytes::new()) };
    let twice = request.to_owned("c1").as_request().to_owned("n1");
    assert_eq!((twice.as_request().remote, twice.query_source.ip), (remote, forwarded_for));
}

/// Agents of the next release must read these bytes.
#[test]
fn requests_and_responses_keep_their_bytes() {
    let query_source = QuerySource { agent: "c1".into(), ip: Some([10, 0, 0, 1].into()) };
    let request = OwnedRequest {
        method: Method::Put,
        path: "/v1/kv/a".into(),
        query: "stale".into(),
        token: Some(Secret("t".into())),
        body: Bytes::from_static(b"x"),
        query_source,
        remote: Some([10, 0, 0, 2].into()),
    };
    let effective = Some(Effective::Leader);
    let last_contact = Duration::from_millis(1);
    let meta = ReadMeta { index: Index(7), known_leader: true, last_contact, effective };
    let response = Response { meta: Some(meta), ..Response::json(200, "[]") };
    let response = response.with_header("Allow", "GET".into());
    assert_eq!(hex(&encode(&request)), REQUEST);
    assert_eq!(hex(&encode(&response)), RESPONSE);
    assert_eq!(decode(&encode(&request)), Ok(request));
    assert_eq!(decode(&encode(&response)), Ok(response));
}

const REQUEST: &str = "a7010202682f76312f6b762f6103657374616c6504617405417806a201626331028200440a000001078200440a000002";
const RESPONSE: &str =
    "a50118c8020203a4010702f50382001a000f4240040104818265416c6c6f776347455405425b5d";

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|it| format!("{it:02x}")).collect()
}

fn body() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from)
}

fn meta() -> impl Strategy<Value = ReadMeta> {
    let effective = prop::option::of(select(&EFFECTIVES[..]));
    (any::<u64>(), any::<bool>(), any::<u64>(), effective).prop_map(
        |(index, known_leader, nanos, effective)| {
            let last_contact = Duration::from_nanos(nanos);
            ReadMeta { index: Index(index), known_leader, last_contact, effective }
        },
    )
}

fn response() -> impl Strategy<Value = Response> {
    let headers = prop::collection::vec((select(HEADERS), "[a-z]{0,5}"), 0..3);
    let content = select(&CONTENTS[..]);
    let next = prop::option::of("[a-z=]{0,5}");
    (100..1_000_u16, content, prop::option::of(meta()), headers, body(), next).prop_map(
        |(status, content, meta, headers, body, next)| Response {
            status,
            content,
            meta,
            headers,
            body,
            next,
            accessor: None,
            committed: None,
        },
    )
}

fn request() -> impl Strategy<Value = OwnedRequest> {
    let texts = ("[/a-z%]{0,9}", "[a-z=&]{0,9}", prop::option::of("[a-f]{0,4}"));
    let ip = prop::option::of(any::<IpAddr>());
    let query_source = ("[a-c]{0,3}", ip).prop_map(|(agent, ip)| QuerySource { agent, ip });
    (select(&METHODS[..]), texts, body(), query_source).prop_map(
        |(method, (path, query, token), body, query_source)| {
            let token = token.map(Secret);
            OwnedRequest { method, path, query, token, body, remote: query_source.ip, query_source }
        },
    )
}

proptest! {
    #[test]
    fn a_response_keeps_its_content(response in response()) {
        prop_assert_eq!(decode(&encode(&response)), Ok(response));
    }

    #[test]
    fn a_request_keeps_its_content(request in request()) {
        prop_assert_eq!(decode(&encode(&request)), Ok(request));
    }
}

#[test]
fn a_header_of_a_later_release_is_omitted() {
    let mut bytes = encode(&Response::empty(200).with_header("Allow", "GET".into())).to_vec();
    let at = bytes.windows(5).position(|it| it == b"Allow").expect("the bytes contain the name");
    bytes[at] = b'B';
    assert_eq!(decode(&bytes), Ok(Response::empty(200)));
}

#[test]
fn an_invalid_status_is_refused() {
    for status in [0, 99, 1_000] {
        assert!(decode::<Response>(&encode(&Response::empty(status))).is_err(), "{status}");
    }
}
