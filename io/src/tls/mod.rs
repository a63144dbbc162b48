//! TLS, and all outgoing TCP connections.
//!
//! [`Connector`] opens connections for health checks, for the HTTP handlers of watches and for the command
//! line. [`AgentTls`] secures those between agents, and [`Https`] those of clients. [`issue`] creates
//! certificates, and with [`enroll`] agents get them from the cluster's own authority.

mod agents;
pub mod certificate;
mod credentials;
mod dial;
pub mod enroll;
mod https;
pub mod issue;
mod refusal;
mod settings;
mod trust;
mod verify;

use std::sync::{Arc, LazyLock};

use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};
use tokio_util::either::Either;
use tribune_local::definition::Tls;

use crate::net::Peer;
pub(crate) use agents::Presented;
pub use agents::{AgentTls, IdentityError};
use credentials::Configs;
pub use credentials::{Files, FilesError, Material};
pub use dial::ConnectError;
pub(crate) use dial::explain_failure;
pub(crate) use dial::{connect, lookup, reason};
pub use https::{Accepting, Https, HttpsListener};
pub(crate) use refusal::{describe, is_foreign_authority};
pub use settings::{Settings, SettingsError, cipher_suite};

/// Opens connections. Trusts the certificate authorities in its [`Files`], or else those of the system.
/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Connector {
    /// `None`: the system's certificate authorities, and no certificate for the agent.
    configs: Option<Arc<Configs>>,
    pub(crate) uses_proxy: bool,
}

/// A connection: `Left` is plain, and `Right` has TLS.
pub type Stream<S = TcpStream> = Either<S, Box<TlsStream<S>>>;

impl Connector {
    /// Returns a connector with the authorities and the certificate in `files`.
    ///
    /// # Errors
    ///
    /// A file is invalid. The operator must correct it.
    pub fn new(files: &Files) -> Result<Self, FilesError> {
        let configs = (*files != Files::default()).then(|| files.load().map(Arc::new));
        Ok(Self { configs: configs.transpose()?, ..Self::default() })
    }

    /// Makes the [requests](crate::fetch::Request) with this connector obey `HTTPS_PROXY` and `NO_PROXY`.
    #[must_use]
    pub fn with_proxy(self) -> Self {
        Self { uses_proxy: true, ..self }
    }

    /// Connects to `host:port`. Tries all addresses of the host. `tls` says how to
    /// verify the server. Without it, the connection is not encrypted.
    ///
    /// # Errors
    ///
    /// No address accepts connections, or the TLS handshake failed.
    pub async fn connect(
        &self,
        address: &str,
        tls: Option<&Tls>,
    ) -> Result<(Stream, Peer), ConnectError> {
        self.connect_for(address, tls, Vec::new()).await
    }

    /// Connects like [`connect`](Self::connect), and offers these `protocols` in the TLS handshake (RFC 7301).
    pub(crate) async fn connect_for(
        &self,
        address: &str,
        tls: Option<&Tls>,
        protocols: Vec<Vec<u8>>,
    ) -> Result<(Stream, Peer), ConnectError> {
        let (stream, peer) = connect(address).await?;
        Ok((self.secure(stream, address, tls, protocols).await?, peer))
    }

    /// Makes the handshake on a stream that leads to `address`, if there is one to make.
    pub(crate) async fn secure(
        &self,
        stream: TcpStream,
        address: &str,
        tls: Option<&Tls>,
        protocols: Vec<Vec<u8>>,
    ) -> Result<Stream, ConnectError> {
        let Some(tls) = tls else { return Ok(Stream::Left(stream)) };
        let host = match tls.server_name.as_str() {
            "" => dial::host(address),
            name => name,
        };
        let name = ServerName::try_from(host.to_owned());
        let name = name.map_err(|_| ConnectError::ServerName(host.to_owned()))?;
        let configs = self.configs.as_ref().unwrap_or(&SYSTEM);
        let config = if tls.skip_verify { &configs.unverified } else { &configs.verified };
        let connector = TlsConnector::from(Arc::clone(config));
        let handshake = connector.with_alpn(protocols).connect(name, stream).await;
        let stream = handshake.map_err(|error| ConnectError::Tls(dial::explain(&error, host)))?;
        Ok(Stream::Right(Box::new(stream.into())))
    }
}

/// The configurations with the system's certificate authorities, which are read for the first TLS
/// connection.
static SYSTEM: LazyLock<Arc<Configs>> = LazyLock::new(|| Arc::new(Configs::system()));

#[cfg(test)]
pub(crate) mod handshake_tests;
#[cfg(test)]
pub(crate) mod tests;
