//! The TLS settings of a listener.

use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::CertificateRevocationListDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedCipherSuite};
use tribune_base::bug;

use super::credentials::{Files, FilesError, Material};

/// The settings of TLS between agents, or of HTTPS.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Settings {
    /// The trusted authorities and the agent's certificate. The system's authorities are never trusted.
    pub files: Files,
    /// A PEM file with revocation lists.
    pub crl_file: Option<PathBuf>,
    /// Whether the other side of an incoming connection needs a certificate.
    pub verify_incoming: bool,
    /// Whether connections to other agents need TLS.
    pub verify_outgoing: bool,
    /// Whether a server needs the name `server.<datacenter>.<domain>` in its certificate.
    pub verify_server_hostname: bool,
    /// Whether TLS 1.2 is accepted besides 1.3.
    pub accepts_tls12: bool,
    /// The numbers of the accepted [cipher suites](cipher_suite) of TLS 1.2. Empty: all.
    pub cipher_suites: Vec<u16>,
}

/// Why settings cannot be used. The previous ones stay in use.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    /// A file is invalid.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// A revocation list is invalid.
    #[error("crl_file has an invalid list (only version 2 is supported): {0}")]
    Revocations(webpki::Error),
    /// Certificates cannot be verified.
    #[error("verify_incoming and verify_outgoing need an authority in ca_file or ca_path")]
    NoAuthority,
}

impl Settings {
    /// Reads the files.
    ///
    /// # Errors
    ///
    /// A file is missing or invalid.
    pub fn read(&self) -> Result<Material, FilesError> {
        let mut material = self.files.read()?;
        if let Some(path) = &self.crl_file {
            let lists =
                CertificateRevocationListDer::pem_file_iter(path).and_then(Iterator::collect);
            material.revoked = lists.map_err(|it| FilesError::new(path, it))?;
            if material.revoked.is_empty() {
                return Err(FilesError::new(path, "there is no revocation list in this file"));
            }
        }
        Ok(material)
    }

    /// The configuration for incoming connections. `None`: the agent has no certificate.
    pub(super) fn server_config(
        &self,
        material: &Material,
        clients: Arc<dyn ClientCertVerifier>,
        protocol: &[u8],
    ) -> Result<Option<Arc<ServerConfig>>, FilesError> {
        let Some((chain, key)) = &material.identity else { return Ok(None) };
        let mut provider = default_provider();
        provider.cipher_suites.retain(|it| {
            let is_listed = self.cipher_suites.contains(&it.suite().into());
            is_listed || self.cipher_suites.is_empty() || it.tls13().is_some()
        });
        let versions: &[_] = if self.accepts_tls12 { &[&TLS13, &TLS12] } else { &[&TLS13] };
        // A resumed handshake does not verify the certificate again (RFC 8446, section 2.2).
        let resumes = !clients.offer_client_auth() || bug!(A15);
        let mut config = ServerConfig::builder_with_provider(Arc::new(provider))
            .with_protocol_versions(versions)
            .expect("the suites of TLS 1.3 are always enabled")
            .with_client_cert_verifier(clients)
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(FilesError::Mismatch)?;
        config.alpn_protocols = vec![protocol.to_vec()];
        if !resumes {
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        }
        Ok(Some(Arc::new(config)))
    }
}

/// The number of the cipher suite with this standard name, if it is supported.
pub fn cipher_suite(name: &str) -> Option<u16> {
    let mut suites = PROVIDER.cipher_suites.iter().map(SupportedCipherSuite::suite);
    // The original also has the names of two suites without their hash.
    let matches = |it: &str| it == name || it.strip_suffix("_SHA256") == Some(name);
    suites.find(|it| it.as_str().is_some_and(matches)).map(u16::from)
}

/// The algorithms.
pub(super) static PROVIDER: LazyLock<Arc<CryptoProvider>> =
    LazyLock::new(|| Arc::new(default_provider()));
