//! Verifies that a trusted authority has signed the certificate of an agent or a client. The caller checks the
//! names in it.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::version::TLS13;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, OtherError,
    SignatureScheme,
};
use tribune_base::secret::Digest;
use tribune_base::time::Duration;
use tribune_state::trust::KeyId;
use webpki::{
    CertRevocationList, EndEntityCert, KeyUsage, OwnedCertRevocationList, RevocationOptionsBuilder,
    UnknownStatusPolicy,
};

use super::credentials::{FilesError, Material};
use super::settings::{PROVIDER, SettingsError};

/// Decides which certificates are trusted.
#[derive(Clone, Debug, Default)]
pub(super) struct Trust {
    anchors: Vec<TrustAnchor<'static>>,
    revoked: Arc<[CertRevocationList<'static>]>,
    /// The authority with this key is trusted too, if the other side presents its certificate.
    pub(super) pinned: Option<KeyId>,
    /// How long after its expiry a certificate is still accepted. Unless this is zero, one that is not valid yet is
    /// accepted too.
    pub(super) grace: Duration,
    /// Whether the other side of an incoming connection needs a certificate.
    pub(super) is_required: bool,
}

impl Trust {
    pub(super) fn new(material: &Material, is_required: bool) -> Result<Self, SettingsError> {
        let anchors =
            material.trusted.iter().filter_map(|it| webpki::anchor_from_trusted_cert(it).ok());
        let anchors: Vec<_> = anchors.map(|it| it.to_owned()).collect();
        if is_required && anchors.is_empty() {
            return Err(SettingsError::NoAuthority);
        }
        let lists =
            material.revoked.iter().map(|it| OwnedCertRevocationList::from_der(it).map(Into::into));
        let revoked = lists.collect::<Result<_, _>>().map_err(SettingsError::Revocations)?;
        Ok(Self { anchors, revoked, is_required, ..Self::default() })
    }

    /// The configuration for connections to other agents.
    pub(super) fn client_config(
        self,
        material: &Material,
        protocol: &[u8],
    ) -> Result<Arc<ClientConfig>, FilesError> {
        let builder = ClientConfig::builder_with_provider(Arc::clone(&PROVIDER))
            .with_protocol_versions(&[&TLS13])
            .expect("the library supports TLS 1.3")
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(self));
        let mut config = match &material.identity {
            Some((chain, key)) => builder
                .with_client_auth_cert(chain.clone(), key.clone_key())
                .map_err(FilesError::Mismatch)?,
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        config.alpn_protocols = vec![protocol.to_vec()];
        Ok(Arc::new(config))
    }

    /// Verifies a certificate that is meant for clients or for servers. Client agents also accept connections,
    /// for gossip, although their certificates may be only for clients.
    pub(super) fn verify(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let verify = |usage| self.verify_for(usage, leaf, chain, now);
        verify(KeyUsage::server_auth())
            .or_else(|error| verify(KeyUsage::client_auth()).or(Err(error)))
    }

    fn verify_for(
        &self,
        usage: KeyUsage,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let presented = chain.iter().filter_map(|it| webpki::anchor_from_trusted_cert(it).ok());
        let mut anchors: Vec<_> = presented.filter(|it| self.pinned == Some(key_id(it))).collect();
        anchors.extend_from_slice(&self.anchors);
        let lists: Vec<_> = self.revoked.iter().collect();
        // An authority without a list has revoked nothing.
        let revoked = RevocationOptionsBuilder::new(&lists).ok();
        let revoked = revoked.map(|it| it.with_status_policy(UnknownStatusPolicy::Allow).build());
        let leaf = EndEntityCert::try_from(leaf).map_err(convert)?;
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        let verify = |at| {
            leaf.verify_for_usage(algorithms, &anchors, chain, at, usage, revoked, None).map(drop)
        };
        match verify(now) {
            Err(webpki::Error::CertExpired { not_after, .. })
                if now.as_secs() < not_after.as_secs() + self.grace.as_secs() =>
            {
                verify(not_after)
            }
            // The clock of the authority was ahead, by any amount.
            Err(webpki::Error::CertNotValidYet { not_before, .. }) if !self.grace.is_zero() => {
                verify(not_before)
            }
            verified => verified,
        }
        .map_err(convert)
    }
}

/// The hash of an authority's public key.
pub(super) fn key_id(authority: &TrustAnchor<'_>) -> KeyId {
    Digest::of(&[&authority.subject_public_key_info])
}

/// Converts an error, so that the other side gets the alert for its cause.
#[allow(clippy::wildcard_enum_match_arm)] // The enum of the library has many variants.
fn convert(error: webpki::Error) -> Error {
    Error::InvalidCertificate(match error {
        webpki::Error::CertExpired { .. } => CertificateError::Expired,
        webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet,
        webpki::Error::CertRevoked => CertificateError::Revoked,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}

/// The methods of a verifier that check the signature of the handshake. Two traits of the library have them.
macro_rules! verify_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &PROVIDER.signature_verification_algorithms;
            verify_tls12_signature(message, certificate, signature, algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            certificate: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &PROVIDER.signature_verification_algorithms;
            verify_tls13_signature(message, certificate, signature, algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            PROVIDER.signature_verification_algorithms.supported_schemes()
        }
    };
}

pub(super) use verify_signatures;

impl ServerCertVerifier for Trust {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify(leaf, chain, now).map(|()| ServerCertVerified::assertion())
    }

    verify_signatures!();
}

impl ClientCertVerifier for Trust {
    fn offer_client_auth(&self) -> bool {
        !self.anchors.is_empty()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_for(KeyUsage::client_auth(), leaf, chain, now)
            .map(|()| ClientCertVerified::assertion())
    }

    verify_signatures!();
}
