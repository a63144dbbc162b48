//! Resolves addresses, opens TCP connections, and describes their errors.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use tokio::net::{TcpStream, lookup_host};

use crate::net::Peer;

/// Why a connection failed, in the words of the original.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// The address is not `host:port`.
    #[error("dial tcp: address {0}: missing port in address")]
    MissingPort(String),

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

/// Opens a TCP connection. All outgoing TCP connections of the process use this function.
pub(crate) async fn open(addr: SocketAddr) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(addr).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Connects to `host:port`. Tries the addresses of the host one after the other.
pub(super) async fn connect(address: &str) -> Result<(TcpStream, Peer), ConnectError> {
    let mut last = ConnectError::Lookup(host(address).to_owned());
    for addr in lookup(address).await? {
        match open(addr).await {
            Ok(stream) => return Ok((stream, Peer { address: addr })),
            Err(error) => last = ConnectError::Connect(addr, reason(&error)),
        }
    }
    Err(last)
}

/// Resolves `host:port`.
pub(crate) async fn lookup(address: &str) -> Result<Vec<SocketAddr>, ConnectError> {
    let port = address.rsplit_once(':').filter(|(host, _)| {
        // An IPv6 address contains colons itself, and has brackets if a port follows.
        !host.contains(':') || host.starts_with('[') && host.ends_with(']')
    });
    if port.is_none() {
        return Err(ConnectError::MissingPort(address.to_owned()));
    }
    let found = lookup_host(address).await;
    found.map(Iterator::collect).map_err(|_| ConnectError::Lookup(host(address).to_owned()))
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

/// Describes why a handshake with `host` failed, in the words of the original.
pub(super) fn explain(error: &io::Error, host: &str) -> String {
    use rustls::CertificateError as Certificate;
    let Some(error) = error.get_ref().and_then(|it| it.downcast_ref::<rustls::Error>()) else {
        return format!("tls: {}", reason(error));
    };
    #[allow(clippy::wildcard_enum_match_arm)] // The enum of the library has many variants.
    match error {
        rustls::Error::InvalidMessage(_) => {
            "tls: first record does not look like a TLS handshake".to_owned()
        }
        rustls::Error::InvalidCertificate(error) => match error {
            Certificate::UnknownIssuer => {
                "x509: certificate signed by unknown authority".to_owned()
            }
            Certificate::Expired
            | Certificate::ExpiredContext { .. }
            | Certificate::NotValidYet
            | Certificate::NotValidYetContext { .. } => {
                format!("x509: certificate has expired or is not yet valid: {error}")
            }
            Certificate::NotValidForName | Certificate::NotValidForNameContext { .. } => {
                format!("x509: certificate is not valid for {host}: {error}")
            }
            other => format!("x509: {other}"),
        },
        other => format!("tls: {other}"),
    }
}
