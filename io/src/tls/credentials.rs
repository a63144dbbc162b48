//! TLS credentials from files or from the system: the trusted authorities, and the agent's own certificate.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, InconsistentKeys, RootCertStore};
use tribune_base::time::WallTime;

use super::certificate::Certificate;
use super::settings::PROVIDER;
use super::trust::Trust;
use super::verify::{AnyCertificate, TrustedCertificates};

/// The PEM files of a TLS configuration. Without `ca_file` and `ca_path`, the system's authorities are
/// trusted.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Files {
    /// Trusted certificate authorities.
    pub ca_file: Option<PathBuf>,
    /// A directory of files with trusted certificate authorities.
    pub ca_path: Option<PathBuf>,
    /// The agent's own certificate, followed by its chain of intermediate certificates.
    pub cert_file: Option<PathBuf>,
    /// The private key of that certificate.
    pub key_file: Option<PathBuf>,
}

/// Why a file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum FilesError {
    /// The file cannot be read, or it is not in PEM format.
    #[error("{}: {reason}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// A description of the error.
        reason: String,
    },
    /// There is a certificate without a key, or a key without a certificate.
    #[error("cert_file and key_file belong together, and one of them is missing")]
    Unpaired,
    /// The key does not belong to the certificate.
    #[error("cert_file and key_file do not match: {0}")]
    Mismatch(rustls::Error),
}

/// The configurations of outgoing TLS connections.
#[derive(Debug)]
pub(super) struct Configs {
    /// Accepts only servers with a trusted certificate.
    pub(super) verified: Arc<ClientConfig>,
    /// Accepts servers with any certificate.
    pub(super) unverified: Arc<ClientConfig>,
}

/// The agent's own certificate with its chain, and the private key.
type Identity = (Vec<CertificateDer<'static>>, Arc<PrivateKeyDer<'static>>);

/// Certificates, a key and revocation lists in memory.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Material {
    pub(super) trusted: Vec<CertificateDer<'static>>,
    pub(super) revoked: Vec<CertificateRevocationListDer<'static>>,
    pub(super) identity: Option<Identity>,
}

impl Material {
    /// Parses PEM texts: the trusted authorities, and the agent's chain of certificates with its key. Returns
    /// `None` if one is malformed.
    pub fn from_pem(trusted: &str, identity: Option<(&str, &str)>) -> Option<Self> {
        let parse = |text: &str| {
            let found =
                CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
            found.ok().filter(|it| !it.is_empty())
        };
        let identity = match identity {
            Some((chain, key)) => {
                Some((parse(chain)?, Arc::new(PrivateKeyDer::from_pem_slice(key.as_bytes()).ok()?)))
            }
            None => None,
        };
        Some(Self { trusted: parse(trusted)?, revoked: Vec::new(), identity })
    }

    /// Adds the authorities of `other`, and its certificate if there is none yet.
    #[must_use]
    pub fn or(&self, other: &Self) -> Self {
        Self {
            trusted: [&self.trusted[..], &other.trusted].concat(),
            revoked: [&self.revoked[..], &other.revoked].concat(),
            identity: self.identity.as_ref().or(other.identity.as_ref()).cloned(),
        }
    }

    /// Takes the authorities of `other` only if there are none yet, and likewise its certificate.
    #[must_use]
    pub fn or_missing(&self, other: &Self) -> Self {
        let trusted = if self.trusted.is_empty() { &other.trusted } else { &self.trusted };
        Self { trusted: trusted.clone(), ..self.or(other) }
    }

    /// The agent's own certificate.
    pub fn certificate(&self) -> Option<Certificate> {
        Certificate::parse(self.identity.as_ref()?.0.first()?)
    }

    /// Presents the agent's own certificate. The library would also refuse those that it cannot verify itself,
    /// although other programs accept them.
    pub(super) fn presenter(&self) -> Result<Option<Arc<SingleCertAndKey>>, FilesError> {
        let Some((chain, key)) = &self.identity else { return Ok(None) };
        let key = PROVIDER.key_provider.load_private_key(key.clone_key());
        let key = key.map_err(FilesError::Mismatch)?;
        let parsed = x509_parser::parse_x509_certificate(&chain[0]).ok();
        if parsed.as_ref().map(|it| it.1.public_key().raw) != key.public_key().as_deref() {
            return Err(FilesError::Mismatch(InconsistentKeys::KeyMismatch.into()));
        }
        Ok(Some(Arc::new(CertifiedKey::new(chain.clone(), key).into())))
    }

    /// When the last of the trusted authorities expires.
    pub fn authority_expires(&self) -> Option<WallTime> {
        self.trusted.iter().filter_map(|it| Certificate::parse(it)).map(|it| it.expires).max()
    }
}

impl Files {
    pub(super) fn load(&self) -> Result<Configs, FilesError> {
        let material = self.read()?;
        let own = material.presenter()?;
        Ok(Configs::new(if material.trusted.is_empty() { system() } else { material.trusted }, own))
    }

    pub(super) fn read(&self) -> Result<Material, FilesError> {
        let mut paths: Vec<_> = self.ca_file.iter().cloned().collect();
        if let Some(dir) = &self.ca_path {
            let unreadable = |error| FilesError::new(dir, error);
            for entry in fs::read_dir(dir).map_err(unreadable)? {
                paths.push(entry.map_err(unreadable)?.path());
            }
            paths.retain(|it| !it.is_dir());
            paths.sort();
        }
        let mut trusted = Vec::new();
        for path in &paths {
            let found = certificates(path)?;
            for it in &found {
                let added = RootCertStore::empty().add(it.clone());
                added.map_err(|error| FilesError::new(path, error))?;
            }
            trusted.extend(found);
        }
        let identity = match (&self.cert_file, &self.key_file) {
            (Some(cert), Some(key)) => {
                let read = PrivateKeyDer::from_pem_file(key).map(Arc::new);
                Some((certificates(cert)?, read.map_err(|error| FilesError::new(key, error))?))
            }
            (None, None) => None,
            (Some(_), None) | (None, Some(_)) => return Err(FilesError::Unpaired),
        };
        Ok(Material { trusted, revoked: Vec::new(), identity })
    }
}

impl FilesError {
    pub(super) fn new(path: &Path, reason: impl std::fmt::Display) -> Self {
        Self::Unreadable { path: path.to_owned(), reason: reason.to_string() }
    }
}

impl Configs {
    /// Trusts the system's authorities, and has no certificate for the agent.
    pub(super) fn system() -> Self {
        Self::new(system(), None)
    }

    fn new(trusted: Vec<CertificateDer<'static>>, own: Option<Arc<SingleCertAndKey>>) -> Self {
        let config = |verifier: Arc<dyn ServerCertVerifier>| {
            let builder = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
                .with_safe_default_protocol_versions()
                .expect("the library supports its default versions")
                .dangerous()
                .with_custom_certificate_verifier(verifier);
            let mut config = match own.clone() {
                Some(own) => builder.with_client_cert_resolver(own),
                None => builder.with_no_client_auth(),
            };
            // A resumed handshake does not verify the certificate again (RFC 8446, section 2.2).
            config.resumption = Resumption::disabled();
            Arc::new(config)
        };
        let trust = Trust::new(&Material { trusted, ..Material::default() }, false);
        let trust = trust.expect("no certificate is required, and there is no revocation list");
        Self {
            verified: config(Arc::new(TrustedCertificates(trust))),
            unverified: config(Arc::new(AnyCertificate)),
        }
    }
}

pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, FilesError> {
    let read = CertificateDer::pem_file_iter(path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let found = read.map_err(|error| FilesError::new(path, error))?;
    if found.is_empty() {
        return Err(FilesError::new(path, "there is no certificate in this file"));
    }
    Ok(found)
}

impl super::Connector {
    /// Returns a connector that trusts these authorities, or else the system's, and presents this chain with its key.
    ///
    /// # Errors
    ///
    /// A text is not in PEM format, or the key does not belong to the certificate.
    pub fn from_pem(trusted: Option<&str>, identity: Option<(&str, &str)>) -> Result<Self, String> {
        let parse = |trusted, identity| {
            Material::from_pem(trusted, identity)
                .ok_or("a certificate or a key is not in PEM format")
        };
        let own = identity.map(|it| parse(it.0, identity)).transpose()?.unwrap_or_default();
        let own =
            own.presenter().map_err(|_| "the key does not belong to the client certificate")?;
        let trusted =
            trusted.map(|it| parse(it, None)).transpose()?.map_or_else(system, |it| it.trusted);
        Ok(Self { configs: Some(Configs::new(trusted, own).into()), ..Self::default() })
    }

    /// Returns a connector that trusts these certificates in DER, or the system's if there are none.
    pub(crate) fn trusting(certificates: &[Vec<u8>]) -> Self {
        let configs = (!certificates.is_empty()).then(|| {
            let trusted = certificates.iter().map(|it| it.clone().into()).collect();
            Configs::new(trusted, None).into()
        });
        Self { configs, ..Self::default() }
    }
}

/// Returns the authorities that this machine trusts. Unreadable files are skipped, so certificates of their
/// authorities are refused as unknown.
fn system() -> Vec<CertificateDer<'static>> {
    rustls_native_certs::load_native_certs().certs
}
