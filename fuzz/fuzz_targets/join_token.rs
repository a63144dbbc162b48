//! What the two sides of a join parse: the token, the request with its key and names, the answer, and
//! certificates. A certificate names exactly the node of its request.
#![cfg_attr(fuzzing, no_main)]

use std::sync::LazyLock;

use tribune_acl::ClusterKey;
use tribune_base::cbor;
use tribune_base::time::WallTime;
use tribune_fuzz::fuzz_target;
use tribune_io::tls::Material;
use tribune_io::tls::certificate::{Certificate, Node};
use tribune_io::tls::enroll::{EnrollError, Grant, JoinToken, Request};
use tribune_io::tls::issue::{Authority, Key, Subject};
use tribune_state::trust::LIFETIME;

fuzz_target!(|bytes: &[u8]| {
    if let Some(token) = JoinToken::parse(&String::from_utf8_lossy(bytes)) {
        assert_eq!(JoinToken::parse(&token.text().0), Some(token));
    }
    _ = Certificate::parse(bytes);
    _ = cbor::decode::<Result<Grant, EnrollError>>(bytes);
    let validity = (WallTime(1 << 40), LIFETIME);
    // Any host can send a public key, also one that is nearly valid.
    _ = AUTHORITY.issue(&Subject::default(), &[&KEY.public[..], bytes].concat(), validity);
    _ = AUTHORITY.issue(&Subject::default(), bytes, validity);

    let Ok(request) = cbor::decode::<Request>(bytes) else { return };
    let node = Node { datacenter: "dc1".to_owned(), ..request.node };
    if Node::is_valid_name(&node.name) {
        let subject = Subject::of_node(&node, [10, 0, 0, 1].into(), "consul");
        let issued = AUTHORITY.issue(&subject, &KEY.public, validity).unwrap();
        let identity = Some((&*issued, &*KEY.private.0));
        let read = Material::from_pem(&issued, identity).unwrap().certificate().unwrap();
        assert_eq!(read.server_datacenters("consul").len(), usize::from(node.is_server));
        assert_eq!(read.node, Some(node));
    }
});

static AUTHORITY: LazyLock<Authority> = LazyLock::new(|| Authority::derive(&ClusterKey([1; 32])));
static KEY: LazyLock<Key> = LazyLock::new(Key::generate);
