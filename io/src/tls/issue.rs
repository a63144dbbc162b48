//! Creates keys, certificate authorities and certificates. All new keys use the curve P-256.

use aws_lc_rs::encoding::{AsDer, Pkcs8V1Der};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair as _};
use aws_lc_rs::{agreement, hkdf};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose,
    GeneralSubtree, IsCa, Issuer, KeyPair, KeyUsagePurpose, NameConstraints, PublicKeyData as _,
    SanType, SubjectPublicKeyInfo,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use tribune_acl::{ClusterKey, ClusterKeys};
use tribune_base::id::Uuid;
use tribune_base::json;
use tribune_base::secret::{Digest, Secret};
use tribune_base::time::{Duration, WallTime};
pub use tribune_core::background::enroll::Subject;
use tribune_state::trust::KeyId;

use super::trust::key_id;
use crate::entropy;

/// A certificate authority with its private key.
#[derive(Debug)]
pub struct Authority {
    pub(super) issuer: Issuer<'static, KeyPair>,
    /// Its certificate, in PEM format.
    pub certificate: String,
    /// The hash of its public key.
    pub id: KeyId,
}

/// A new pair of keys.
#[derive(Clone, Debug)]
pub struct Key {
    /// The private key, in PEM format.
    pub private: Secret,
    /// The public key, in DER format.
    pub public: Vec<u8>,
}

/// Why a certificate cannot be created. The caller has to correct its input.
#[derive(Debug, thiserror::Error)]
pub enum IssueError {
    /// A name, a key or a certificate is invalid.
    #[error(transparent)]
    Invalid(#[from] rcgen::Error),
    /// The key is that of another authority.
    #[error("the key does not belong to the CA certificate")]
    Mismatch,
}

impl Key {
    /// Draws a key.
    pub fn generate() -> Self {
        let generate = || {
            let pair = EcdsaKeyPair::generate(&ECDSA_P256_SHA256_ASN1_SIGNING).ok()?;
            pair.private_key().as_der().ok().zip(pair.public_key().as_der().ok())
        };
        let (private, public) = generate().expect("the library supports P-256");
        // The original reads the key of an authority only in this format (RFC 5915).
        let lines: String = private.as_ref().chunks(48).map(|it| json::base64(it) + "\n").collect();
        let pem = format!("-----BEGIN EC PRIVATE KEY-----\n{lines}-----END EC PRIVATE KEY-----\n");
        Self { private: Secret(pem), public: public.as_ref().to_vec() }
    }
}

impl Authority {
    /// The authority of a cluster key. All servers with this key derive the same one.
    pub fn derive(key: &ClusterKey) -> Self {
        // One number in 2³² is too large for the curve.
        let mut numbers = (0..u8::MAX).map(|n| derive_secret(key, &format!("authority {n}")));
        let private = numbers.find_map(|it| {
            let key = agreement::PrivateKey::from_private_key(&agreement::ECDH_P256, &it).ok()?;
            KeyPair::try_from(AsDer::<Pkcs8V1Der<'_>>::as_der(&key).ok()?.as_ref()).ok()
        });
        let pair = private.expect("nearly all numbers are keys");
        let name =
            format!("Tribune Cluster CA {:.16}", Digest::of(&[pair.der_bytes()]).to_string());
        // The authority ends with its key, and not at a date.
        let params = params(&name, WallTime(0), Duration::from_hours(200 * 365 * 24));
        Self::self_signed(params, pair).expect("the parameters are constant")
    }

    /// A new authority. If `domains` is not empty, its certificates are valid only for names below them.
    ///
    /// # Errors
    ///
    /// The key or a name is invalid.
    pub fn create(
        name: &str,
        domains: Vec<String>,
        key: &Key,
        (now, lifetime): (WallTime, Duration),
    ) -> Result<Self, IssueError> {
        let mut params = params(name, now, lifetime);
        params.name_constraints = (!domains.is_empty()).then(|| NameConstraints {
            permitted_subtrees: domains.into_iter().map(GeneralSubtree::DnsName).collect(),
            excluded_subtrees: Vec::new(),
        });
        Self::self_signed(params, KeyPair::from_pem(&key.private.0)?)
    }

    /// Reads an authority from PEM texts.
    ///
    /// # Errors
    ///
    /// A text is invalid, or the two do not belong together.
    pub fn from_pem(certificate: &str, key: Secret<&str>) -> Result<Self, IssueError> {
        Self::new(certificate.to_owned(), KeyPair::from_pem(key.0)?)
    }

    /// Returns a certificate in PEM format for a public key in DER format.
    ///
    /// # Errors
    ///
    /// The key or a name is invalid.
    pub fn issue(
        &self,
        subject: &Subject,
        public_key: &[u8],
        (now, lifetime): (WallTime, Duration),
    ) -> Result<String, IssueError> {
        let mut params = params(subject.names.first().map_or("", |it| it), now, lifetime);
        let names = &mut params.subject_alt_names;
        for name in &subject.names {
            names.push(SanType::DnsName(name.as_str().try_into()?));
        }
        names.extend(subject.addresses.iter().copied().map(SanType::IpAddress));
        if let Some(node) = &subject.node {
            names.push(SanType::URI(node.to_string().try_into()?));
        }
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        Ok(params.signed_by(&SubjectPublicKeyInfo::from_der(public_key)?, &self.issuer)?.pem())
    }

    fn self_signed(mut params: CertificateParams, key: KeyPair) -> Result<Self, IssueError> {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages.extend([KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign]);
        Self::new(params.self_signed(&key)?.pem(), key)
    }

    fn new(certificate: String, key: KeyPair) -> Result<Self, IssueError> {
        let der = CertificateDer::from_pem_slice(certificate.as_bytes()).ok();
        let anchor = der.as_ref().and_then(|it| webpki::anchor_from_trusted_cert(it).ok());
        let anchor = anchor.ok_or(rcgen::Error::CouldNotParseCertificate)?;
        if !anchor.subject_public_key_info.ends_with(key.der_bytes()) {
            return Err(IssueError::Mismatch);
        }
        Ok(Self {
            issuer: Issuer::from_ca_cert_pem(&certificate, key)?,
            id: key_id(&anchor),
            certificate,
        })
    }
}

/// Derives a secret for one purpose from a cluster key (RFC 5869).
pub fn derive_secret(key: &ClusterKey, purpose: &str) -> [u8; 32] {
    let mut secret = [0; 32];
    hkdf::Salt::new(hkdf::HKDF_SHA256, b"tribune cluster key")
        .extract(&key.0)
        .expand(&[purpose.as_bytes()], hkdf::HKDF_SHA256)
        .and_then(|it| it.fill(&mut secret))
        .expect("the secret has the length of the hash");
    secret
}

/// Derives the secret of an ACL token for one purpose from a cluster key.
pub fn derive_token(key: &ClusterKey, purpose: &str) -> Uuid {
    let bits = derive_secret(key, purpose);
    Uuid::from_entropy(u128::from_be_bytes(*bits.first_chunk().expect("the secret has 32 bytes")))
}

/// The first management token of a datacenter with this cluster key.
pub fn management_token(key: &ClusterKey, datacenter: &str) -> Uuid {
    derive_token(key, &format!("management token {datacenter}"))
}

/// Parses a text that has one cluster key in base64 on each line, and at least one.
pub fn parse_keys(text: &str) -> Option<ClusterKeys> {
    let parse = |line| json::base64_decode(line).ok()?.try_into().ok().map(ClusterKey);
    let keys = text.split_whitespace().map(parse).collect::<Option<_>>().map(ClusterKeys);
    keys.filter(|it| !it.0.is_empty())
}

fn params(name: &str, now: WallTime, lifetime: Duration) -> CertificateParams {
    let (epoch, now) = (rcgen::date_time_ymd(1970, 1, 1), Duration::from_millis(now.0));
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = epoch + now.saturating_sub(BACKDATING);
    params.not_after = epoch + now + lifetime;
    params.serial_number = Some(entropy::secret::<16>().to_vec().into());
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params
}

/// A certificate is valid from this time before its creation, for machines whose clocks are behind.
const BACKDATING: Duration = Duration::from_hours(1);
