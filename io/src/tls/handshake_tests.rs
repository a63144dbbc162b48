//! Which handshakes the listeners for agents and for HTTPS accept. The tests write old hellos byte by byte,
//! because the library cannot.

use std::net::SocketAddr;

use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevokedCertParams};
use rustls::client::Resumption;
use rustls::{ClientConfig, HandshakeKind};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tribune_acl::ClusterKey;
use tribune_base::id::{NodeId, ServerId, Uuid};
use tribune_base::time::{Duration, WallTime};

use super::certificate::Node;
use super::enroll::{Grant, Proof, Request, draw_secret};
use super::issue::{Authority, Key, Subject};
use super::trust::Trust;
use super::*;
use crate::clock;
use crate::net::Listener as _;
use crate::rpc::{Limits, Preamble, Rpc, Server};

pub(crate) fn authority(n: u8) -> Authority {
    Authority::derive(&ClusterKey([n; 32]))
}

/// A certificate of an authority that is valid for one day and was issued `days` ago. Trusts authority 1.
pub(crate) fn issued(by: u8, subject: &Subject, days: u64) -> Material {
    let (key, at) = (Key::generate(), WallTime(clock::wall().0 - days * 86_400_000));
    let chain = authority(by).issue(subject, &key.public, (at, Duration::from_hours(24))).unwrap();
    let chain = chain + &authority(by).certificate;
    Material::from_pem(&authority(1).certificate, Some((&chain, &key.private.0))).unwrap()
}

pub(crate) fn subject(role: &str) -> Subject {
    Subject::of_role(role, "dc1", "consul")
}

pub(crate) fn valid(role: &str) -> Material {
    issued(1, &subject(role), 0)
}

pub(crate) fn anonymous() -> Material {
    Material { identity: None, ..valid("client") }
}

pub(crate) fn node(id: u128) -> Node {
    Node { datacenter: "dc1".into(), is_server: false, name: "c1".into(), id: NodeId(Uuid(id)) }
}

/// The material of a server with a revocation list that has the certificate in `revoked`.
pub(crate) fn revoking(revoked: &Material) -> Material {
    let (_, parsed) =
        x509_parser::parse_x509_certificate(&revoked.identity.as_ref().unwrap().0[0]).unwrap();
    let (serial_number, at) =
        (parsed.raw_serial().to_vec().into(), rcgen::date_time_ymd(2020, 1, 1));
    let list = CertificateRevocationListParams {
        this_update: at,
        next_update: at + Duration::from_secs(1),
        crl_number: 1.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![RevokedCertParams {
            serial_number,
            revocation_time: at,
            reason_code: None,
            invalidity_date: None,
        }],
        key_identifier_method: KeyIdMethod::Sha256,
    };
    Material {
        revoked: vec![list.signed_by(&authority(1).issuer).unwrap().into()],
        ..valid("server")
    }
}

/// Starts the listeners for agents and for HTTPS. Both answer a preamble. The first one also grants all requests
/// for certificates, with the name in the presented one.
async fn listen(
    material: &Material,
    verify_incoming: bool,
    handshake_max: Duration,
) -> [SocketAddr; 2] {
    let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (for_agents, for_clients) = (bind().await, bind().await);
    let addrs = [&for_agents, &for_clients].map(|it| it.local_addr().unwrap());
    let settings = Settings { verify_incoming, accepts_tls12: true, ..Settings::default() };
    let rpc =
        Rpc::new(Preamble::new(ServerId(2), "dc1"), Limits { handshake_max, ..Limits::default() });
    rpc.set_tls(AgentTls::new(&settings, material, "consul").unwrap());
    let (enrollments, mut requests) = mpsc::channel(1);
    rpc.set_enrollments(enrollments);
    tokio::spawn(Server::new(rpc, mpsc::channel(1).0).listen(for_agents));
    tokio::spawn(async move {
        while let Some((enrollment, reply)) = requests.recv().await {
            let certificate = enrollment.certified.map(|it| it.name).unwrap_or_default();
            reply.send(Ok(Grant { certificate, ..Grant::default() })).unwrap();
        }
    });
    let https = watch::channel(Https::new(&settings, material).unwrap()).1;
    let listener = HttpsListener::new(for_clients, https, handshake_max);
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            _ = stream.read_u8().await;
            _ = stream.write_all(b"t").await;
        }
    });
    addrs
}

/// A hello that offers one version, one cipher suite and one method of compression.
fn hello(version: u8, suite: u16, compression: u8) -> Vec<u8> {
    let sized = |it: &[u8]| [&(it.len() as u16).to_be_bytes(), it].concat();
    // The curve P-256, uncompressed points, and ECDSA with SHA-256.
    let extensions = b"\0\x0a\0\x04\0\x02\0\x17\0\x0b\0\x02\x01\0\0\x0d\0\x04\0\x02\x04\x03";
    let body = [
        &[3, version][..],
        &[7; 32],
        &[0],
        &sized(&suite.to_be_bytes()),
        &[1, compression],
        &sized(extensions),
    ];
    [&[0x16, 3, version.min(1)][..], &sized(&[&[1, 0][..], &sized(&body.concat())].concat())]
        .concat()
}

/// The first byte of the answer to some bytes. `None`: the listener has closed the connection.
async fn answer(addr: SocketAddr, bytes: &[u8]) -> Option<u8> {
    let mut stream = TcpStream::connect(addr).await.unwrap();
    stream.write_all(bytes).await.unwrap();
    tokio::time::timeout(LONG, stream.read_u8()).await.unwrap().ok()
}

/// A client that resumes sessions and sends early data if the listener allows it.
fn client(material: &Material) -> Arc<ClientConfig> {
    let config = Trust::new(material, false).unwrap().client_config(material, b"").unwrap();
    let mut config = Arc::unwrap_or_clone(config);
    (config.alpn_protocols, config.resumption) = (Vec::new(), Resumption::default());
    config.enable_early_data = true;
    Arc::new(config)
}

/// Returns the kind of the handshake if the listener answers, and else the error.
async fn connect(addr: SocketAddr, client: &Arc<ClientConfig>) -> Result<HandshakeKind, String> {
    let exchange = async {
        let (name, connector) = (addr.ip().into(), TlsConnector::from(Arc::clone(client)));
        let mut stream = connector.connect(name, TcpStream::connect(addr).await?).await?;
        // If the listener has refused the certificate, the read returns the reason.
        _ = stream.write_all(&Preamble::new(ServerId(1), "dc1").encode()).await;
        stream.read_u8().await?;
        assert!(!stream.get_ref().1.is_early_data_accepted());
        std::io::Result::Ok(stream.get_ref().1.handshake_kind().unwrap())
    };
    exchange.await.map_err(|it| it.to_string())
}

#[tokio::test]
async fn agents_need_tls_13_and_https_also_accepts_the_modern_suites_of_tls_12() {
    let [agents, https] = listen(&valid("server"), false, LONG).await;
    let cases = [
        ("ECDHE with GCM", hello(3, 0xc02b, 0), true),
        ("ECDHE with ChaCha20", hello(3, 0xcca9, 0), true),
        ("SSL 3", hello(0, 0xc02b, 0), false),
        ("TLS 1.0", hello(1, 0xc02b, 0), false),
        ("TLS 1.1", hello(2, 0xc02b, 0), false),
        ("export", hello(3, 0x0003, 0), false),
        ("CBC", hello(3, 0xc009, 0), false),
        ("RC4", hello(3, 0xc007, 0), false),
        ("3DES", hello(3, 0xc008, 0), false),
        ("anonymous", hello(3, 0x00a6, 0), false),
        ("static RSA", hello(3, 0x009c, 0), false),
        ("compression", hello(3, 0xc02b, 1), false),
    ];
    let (alert, server_hello) = (Some(0x15), Some(0x16));
    for (name, hello, is_modern) in cases {
        assert_eq!(answer(agents, &hello).await, alert, "{name}");
        assert_eq!(
            answer(https, &hello).await,
            if is_modern { server_hello } else { alert },
            "{name}"
        );
    }
}

#[tokio::test]
async fn with_verify_incoming_each_invalid_certificate_is_refused_with_its_reason() {
    let revoked = valid("client");
    let listeners = listen(&revoking(&revoked), true, LONG).await;
    let [_, open] = listen(&valid("server"), false, LONG).await;
    let cases = [
        (valid("client"), None),
        (anonymous(), Some("CertificateRequired")),
        (issued(1, &subject("client"), 2), Some("CertificateExpired")),
        (issued(2, &subject("client"), 0), Some("UnknownCA")),
        (revoked, Some("CertificateRevoked")),
    ];
    for (material, alert) in cases {
        for addr in listeners {
            let error = connect(addr, &client(&material)).await.err();
            assert_eq!(error, alert.map(|it| format!("received fatal alert: {it}")));
        }
        assert_eq!(connect(open, &client(&material)).await, Ok(HandshakeKind::Full));
    }
}

#[tokio::test]
async fn plain_bytes_are_accepted_only_from_agents_and_without_verify_incoming() {
    let preamble = Preamble::new(ServerId(1), "dc1").encode();
    for verify_incoming in [false, true] {
        let [agents, https] = listen(&valid("server"), verify_incoming, LONG).await;
        assert_eq!(answer(agents, &preamble).await == Some(b't'), !verify_incoming);
        assert_ne!(answer(https, &preamble).await, Some(b't'));
    }
}

#[tokio::test]
async fn a_connection_with_half_a_hello_is_closed() {
    for addr in listen(&valid("server"), false, Duration::from_millis(20)).await {
        assert_eq!(answer(addr, &hello(3, 0xc02b, 0)[..30]).await, None);
    }
}

/// Whether the listeners for agents and for HTTPS resume the session of a client.
#[tokio::main(flavor = "current_thread")]
async fn resumes(verify_incoming: bool) -> Vec<bool> {
    let mut resumed = Vec::new();
    for addr in listen(&valid("server"), verify_incoming, LONG).await {
        let client = client(&valid("client"));
        connect(addr, &client).await.unwrap();
        resumed.push(connect(addr, &client).await.unwrap() == HandshakeKind::Resumed);
    }
    resumed
}

#[test]
fn only_sessions_without_a_client_certificate_are_resumed() {
    assert_eq!([resumes(true), resumes(false)], [[false, false], [false, true]]);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn the_planted_bug_that_resumes_sessions_of_agents_is_detected() {
    use tribune_base::bug::{Bug, with};
    assert_eq!(with(Bug::A15, || resumes(true)), [true, true]);
}

async fn enroll(server: &Material, own: &Material, pinned: u8) -> Result<String, String> {
    apply(server, own, pinned, Proof::JoinToken(draw_secret())).await
}

async fn apply(
    server: &Material,
    own: &Material,
    pinned: u8,
    proof: Proof,
) -> Result<String, String> {
    let [addr, _] = listen(server, true, LONG).await;
    let attempt = draw_secret();
    let request =
        Request { node: node(1), proof, public_key: vec![], version: 0, attempt, names: vec![] };
    let granted = enroll::send(&request, addr, own, Some(authority(pinned).id), "consul").await;
    granted.map(|it| it.certificate).map_err(|it| it.to_string())
}

#[tokio::test]
async fn a_join_token_is_sent_only_to_a_server_of_its_authority() {
    let none = Material::default();
    assert_eq!(enroll(&valid("server"), &none, 1).await, Ok(String::new()));
    assert!(enroll(&valid("client"), &none, 1).await.unwrap_err().contains("not a server"));
    // Any host can append the certificate of the authority to its chain.
    let mut impostor = issued(2, &subject("server"), 0);
    impostor.identity.as_mut().unwrap().0.extend(anonymous().trusted);
    assert!(enroll(&impostor, &none, 1).await.unwrap_err().contains("UnknownIssuer"));
}

#[tokio::test]
async fn an_expired_certificate_can_be_renewed_for_30_days_and_later_counts_only_with_a_join_token()
{
    let expired =
        |days: u64| issued(1, &Subject { node: Some(node(1)), ..subject("client") }, 1 + days);
    let renew = async |days| apply(&valid("server"), &expired(days), 1, Proof::Certificate).await;
    assert_eq!(renew(29).await, Ok("c1".to_owned()));
    assert!(renew(31).await.unwrap_err().contains("too long ago"));
    assert_eq!(enroll(&valid("server"), &expired(400), 1).await, Ok("c1".to_owned()));
}

/// Servers of different releases must derive the same authority from one key.
#[test]
fn the_authority_of_a_cluster_key_does_not_change() {
    assert_eq!(
        authority(1).id.to_string(),
        "32207baefae7847b1f30f7a0ddbda76fb2df6db11fc0c44c1f583c992f5ac292"
    );
}

const LONG: Duration = Duration::from_secs(30);
