//! Verifies that a certificate is trusted, or that a trusted authority has signed it. The caller checks the
//! names in it.

use std::borrow::Cow;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, TrustAnchor, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use tribune_base::secret::Digest;
use tribune_state::trust::KeyId;
use webpki::{
    CertRevocationList, EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter,
    KeyUsage, OwnedCertRevocationList, RequiredEkuNotFoundContext, RevocationOptionsBuilder,
    UnknownStatusPolicy,
};

use super::credentials::{FilesError, Material};
use super::refusal::convert;
use super::settings::{PROVIDER, SettingsError};

/// Decides which certificates are trusted.
#[derive(Clone, Debug, Default)]
pub(super) struct Trust {
    trusted: Vec<CertificateDer<'static>>,
    /// The names and keys of `trusted`.
    anchors: Vec<TrustAnchor<'static>>,
    /// The names by which a client chooses among its certificates.
    hints: Vec<DistinguishedName>,
    revoked: Arc<[CertRevocationList<'static>]>,
    /// The authorities with these keys are trusted too, if the other side presents their certificates.
    pub(super) pinned: Vec<KeyId>,
    /// Whether a certificate is accepted that has expired or is not valid yet. The caller then checks its dates.
    pub(super) ignores_dates: bool,
    /// Whether the other side of an incoming connection needs a certificate.
    pub(super) is_required: bool,
}

/// The side of a connection that presents a certificate.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Server,
    Client,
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
        let trusted = material.trusted.clone();
        Ok(Self { trusted, anchors, revoked, is_required, ..Self::default() })
    }

    /// Trusts only the authority with this key.
    pub(super) fn only(&self, id: KeyId) -> Self {
        Self { pinned: vec![id], revoked: Arc::clone(&self.revoked), ..Self::default() }
    }

    /// Names the authorities to clients, unless they are too many for a handshake.
    pub(super) fn with_hints(mut self) -> Self {
        let names = self.anchors.iter().map(|it| &it.subject);
        if names.clone().map(|it| it.len()).sum::<usize>() <= HINTS_LEN_MAX {
            self.hints = names.map(|it| DistinguishedName::in_sequence(it)).collect();
        }
        self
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
        let mut config = match material.presenter()? {
            Some(own) => builder.with_client_cert_resolver(own),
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
        let verify = |purpose| self.verify_for(purpose, leaf, chain, now);
        verify(Purpose::Server)
            .or_else(|error| verify(Purpose::Client).or(Err(error)))
            .map_err(convert)
    }

    pub(super) fn verify_for(
        &self,
        purpose: Purpose,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        use webpki::Error::{CaUsedAsEndEntity, UnknownIssuer};
        // The library has checked the dates before it returns one of these errors.
        let error = match self.verify_chain(purpose, leaf, chain, now) {
            Err(error @ (CaUsedAsEndEntity | UnknownIssuer)) => error,
            verified => return verified,
        };
        let Ok((_, parsed)) = x509_parser::parse_x509_certificate(leaf) else { return Err(error) };
        // `openssl req -x509` creates certificates that are also authorities, and operators trust them directly.
        if !self.trusted.iter().any(|it| it == leaf) {
            return Err(if parsed.issuer() == parsed.subject() { UnknownIssuer } else { error });
        }
        let listed = parsed.extended_key_usage().map_err(|_| webpki::Error::BadDer)?;
        let fits = listed.is_none_or(|it| match purpose {
            Purpose::Server => it.value.any || it.value.server_auth,
            Purpose::Client => it.value.any || it.value.client_auth,
        });
        if fits { Ok(()) } else { Err(purpose.missing()) }
    }

    fn verify_chain(
        &self,
        purpose: Purpose,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), webpki::Error> {
        let mut anchors = Cow::<[TrustAnchor<'_>]>::from(&self.anchors);
        if !self.pinned.is_empty() {
            let presented = chain.iter().filter_map(|it| webpki::anchor_from_trusted_cert(it).ok());
            anchors.to_mut().extend(presented.filter(|it| self.pinned.contains(&key_id(it))));
        }
        let lists: Vec<_> = self.revoked.iter().collect();
        // An authority without a list has revoked nothing.
        let revoked = RevocationOptionsBuilder::new(&lists).ok();
        let revoked = revoked.map(|it| it.with_status_policy(UnknownStatusPolicy::Allow).build());
        let leaf = EndEntityCert::try_from(leaf)?;
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        let verify = |at| {
            leaf.verify_for_usage(algorithms, &anchors, chain, at, purpose, revoked, None).map(drop)
        };
        match verify(now) {
            Err(webpki::Error::CertExpired { not_after, .. }) if self.ignores_dates => {
                verify(not_after)
            }
            // The clock of the authority was ahead, by any amount.
            Err(webpki::Error::CertNotValidYet { not_before, .. }) if self.ignores_dates => {
                verify(not_before)
            }
            verified => verified,
        }
    }
}

impl Purpose {
    /// The error for a certificate that is only for other purposes.
    fn missing(self) -> webpki::Error {
        let required = match self {
            Self::Server => KeyUsage::server_auth(),
            Self::Client => KeyUsage::client_auth(),
        };
        let context = RequiredEkuNotFoundContext { required, present: Vec::new() };
        webpki::Error::RequiredEkuNotFoundContext(context)
    }
}

/// Unlike the library's own validator, this one knows `anyExtendedKeyUsage` (RFC 5280, section 4.2.1.12).
impl ExtendedKeyUsageValidator for Purpose {
    fn validate(&self, listed: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let own = match self {
            Self::Server => KeyUsage::SERVER_AUTH_REPR,
            Self::Client => KeyUsage::CLIENT_AUTH_REPR,
        };
        let listed = listed.collect::<Result<Vec<_>, _>>()?;
        let mut ids = listed.iter().map(KeyPurposeId::to_decoded_oid);
        let fits = listed.is_empty() || ids.any(|it| it == own || it == ANY_PURPOSE);
        if fits { Ok(()) } else { Err(self.missing()) }
    }
}

/// The hash of an authority's public key.
pub(super) fn key_id(authority: &TrustAnchor<'_>) -> KeyId {
    Digest::of(&[&authority.subject_public_key_info])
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
        &self.hints
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_for(Purpose::Client, leaf, chain, now).map_err(convert)?;
        Ok(ClientCertVerified::assertion())
    }

    verify_signatures!();
}

const ANY_PURPOSE: &[usize] = &[2, 5, 29, 37, 0];

/// Clients limit the size of the message that has these names.
const HINTS_LEN_MAX: usize = 16 << 10;
