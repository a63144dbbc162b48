//! Resolves addresses, connects to them, and describes their errors.

use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::net::{Peer, open};
use crate::resolver::resolve_host;

/// Why a connection failed, in the words of the original.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The address is not `host:port`.
    #[error("dial tcp: address {0}: missing port in address")]
    MissingPort(String),

    /// The address has another mistake.
    #[error("dial tcp: address {0}: {1}")]
    Address(String, &'static str),

    /// The name has no address, or the resolver cannot be reached.
    #[error("dial tcp: lookup {0}: no such host")]
    Lookup(String),

    /// The address refuses the connection, or cannot be reached.
    #[error("dial tcp {0}: connect: {1}")]
    Connect(SocketAddr, String),

    /// The name is not a valid name in a certificate.
    #[error("tls: {0:?} is not a valid server name")]
    ServerName(String),

    /// The handshake failed: the server does not use TLS, or its certificate was refused.
    #[error("{0}")]
    Tls(String),
}

/// Connects to `host:port`.
pub(crate) async fn connect(address: &str) -> Result<(TcpStream, Peer), ConnectError> {
    first_open(lookup(address).await?, ConnectError::Lookup(host(address).to_owned())).await
}

/// Tries `addresses` in their order. One that does not answer soon does not hold up the next (RFC 8305).
async fn first_open(
    addresses: Vec<SocketAddr>,
    mut last: ConnectError,
) -> Result<(TcpStream, Peer), ConnectError> {
    let (mut waiting, mut attempts) = (addresses.into_iter().peekable(), JoinSet::new());
    loop {
        attempts.extend(waiting.next().map(|it| async move { (it, open(it).await) }));
        let patience = if waiting.peek().is_some() { ATTEMPT_DELAY } else { Duration::MAX };
        match timeout(patience, attempts.join_next()).await {
            Ok(Some(Ok((address, Ok(stream))))) => return Ok((stream, Peer { address })),
            Ok(Some(Ok((address, Err(error))))) => {
                last = ConnectError::Connect(address, reason(&error));
            }
            Ok(None | Some(Err(_))) => return Err(last),
            Err(_) => {}
        }
    }
}

/// Resolves `host:port` to at least one address. An empty host is this machine.
pub(crate) async fn lookup(address: &str) -> Result<Vec<SocketAddr>, ConnectError> {
    let (host, port) = split(address)?;
    if host.is_empty() {
        return Ok(vec![(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()]);
    }
    let found = resolve_host(host, port).await.ok().filter(|it| !it.is_empty());
    found.ok_or_else(|| ConnectError::Lookup(host.to_owned()))
}

/// Splits `host:port`. Any host may have brackets, and an IPv6 address needs them.
fn split(address: &str) -> Result<(&str, u16), ConnectError> {
    let invalid = |reason| ConnectError::Address(address.to_owned(), reason);
    let Some((written, port)) = address.rsplit_once(':').filter(|_| !address.ends_with(']')) else {
        return Err(ConnectError::MissingPort(address.to_owned()));
    };
    if written.contains(':') && written == host(address) {
        return Err(invalid("too many colons in address. Write an IPv6 address as [::1]:80"));
    }
    Ok((host(address), port.parse().map_err(|_| invalid("invalid port"))?))
}

/// Describes an error in the words of the original, or else in those of the system.
pub(crate) fn reason(error: &io::Error) -> String {
    #[allow(clippy::wildcard_enum_match_arm)] // The enum of the standard library has many variants.
    match error.kind() {
        ErrorKind::ConnectionRefused => "connection refused".into(),
        ErrorKind::ConnectionReset => "connection reset by peer".into(),
        ErrorKind::HostUnreachable => "no route to host".into(),
        ErrorKind::NetworkUnreachable => "network is unreachable".into(),
        ErrorKind::NotFound => "no such file or directory".into(),
        ErrorKind::PermissionDenied => "permission denied".into(),
        ErrorKind::TimedOut => "connection timed out".into(),
        _ => error.to_string(),
    }
}

/// Returns the host of `host:port`, without the brackets of an IPv6 address.
pub(super) fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(host)
}

/// Describes why an open connection to `host` has failed. With TLS 1.3, a refusal of the client arrives only then.
pub(crate) fn explain_failure(error: &io::Error, host: &str) -> String {
    let is_of_tls = error.get_ref().is_some_and(|it| it.is::<rustls::Error>());
    if is_of_tls { explain(error, host) } else { reason(error) }
}

/// Describes why a handshake with `host` failed, in the words of the original.
pub(super) fn explain(error: &io::Error, host: &str) -> String {
    use rustls::AlertDescription::{HandshakeFailure, InsufficientSecurity, ProtocolVersion};
    use rustls::CertificateError as Certificate;
    let Some(error) = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) else {
        return format!("tls: {}", reason(error));
    };
    #[allow(clippy::wildcard_enum_match_arm)] // The enum of the library has many variants.
    match error {
        rustls::Error::InvalidMessage(_) => {
            "tls: first record does not look like a TLS handshake".to_owned()
        }
        rustls::Error::AlertReceived(HandshakeFailure | InsufficientSecurity | ProtocolVersion)
        | rustls::Error::PeerIncompatible(_) => format!(
            "tls: {error}. The server may want a client certificate, or offers only what Tribune lacks: TLS \
             before 1.2, CBC ciphers, RSA key exchange, or a P-521 key with TLS 1.2"
        ),
        rustls::Error::AlertReceived(rustls::AlertDescription::CertificateRequired) => {
            "remote error: tls: certificate required".to_owned()
        }
        rustls::Error::InvalidCertificate(cause) => match cause {
            Certificate::UnknownIssuer => {
                "x509: certificate signed by unknown authority".to_owned()
            }
            Certificate::Expired
            | Certificate::ExpiredContext { .. }
            | Certificate::NotValidYet
            | Certificate::NotValidYetContext { .. } => {
                format!("x509: certificate has expired or is not yet valid: {cause}")
            }
            Certificate::NotValidForName | Certificate::NotValidForNameContext { .. } => {
                format!("x509: certificate is not valid for {host}: {cause}")
            }
            Certificate::Other(_) => format!("x509: {}", super::describe(error)),
            other => format!("x509: {other}"),
        },
        other => format!("tls: {other}"),
    }
}

/// How long an attempt to connect runs alone.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

#[tokio::test]
async fn an_address_that_does_not_answer_does_not_hold_up_the_next() {
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    // After this connection, the queue of the listener is full.
    let silent = socket.listen(0).unwrap();
    let _queued = open(silent.local_addr().unwrap()).await.unwrap();
    let working = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addresses = [&silent, &working].map(|it| it.local_addr().unwrap());
    let (_, peer) =
        first_open(addresses.into(), ConnectError::Lookup(String::new())).await.unwrap();
    assert_eq!(peer.address, addresses[1]);
}

#[tokio::test]
async fn both_ends_of_a_connection_send_keepalives() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let dialed = open(listener.local_addr().unwrap()).await.unwrap();
    let (accepted, _) = crate::net::Listener::accept(&listener).await.unwrap();
    assert!([dialed, accepted].iter().all(|it| socket2::SockRef::from(it).keepalive().unwrap()));
}
#[test]
fn an_address_gives_its_host_and_port_or_its_mistake() {
    for (address, host) in [("a:1", "a"), ("[a]:1", "a"), ("[::1%lo]:1", "::1%lo"), (":1", "")] {
        assert_eq!(split(address).unwrap(), (host, 1));
    }
    let mistakes = [
        ("a", "missing port"),
        ("[::1]", "missing port"),
        ("::1:80", "colons"),
        ("a:90030", "invalid port"),
    ];
    for (address, reason) in mistakes {
        assert!(split(address).unwrap_err().to_string().contains(reason), "{address}");
    }
}
