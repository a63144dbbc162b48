//! Says why a certificate is refused, and what its owner can do.

use std::sync::Arc;

use rustls::{CertificateError, Error, OtherError};

/// Converts an error, so that the other side gets the alert for its cause.
#[allow(clippy::wildcard_enum_match_arm)] // The enum of the library has many variants.
pub(super) fn convert(error: webpki::Error) -> Error {
    Error::InvalidCertificate(match error {
        webpki::Error::CertExpired { time, not_after } => {
            CertificateError::ExpiredContext { time, not_after }
        }
        webpki::Error::CertNotValidYet { time, not_before } => {
            CertificateError::NotValidYetContext { time, not_before }
        }
        webpki::Error::CertRevoked => CertificateError::Revoked,
        webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}

/// Describes the error of a handshake.
pub(crate) fn describe(error: &Error) -> String {
    if let Error::InvalidCertificate(CertificateError::Other(other)) = error
        && let Some(error) = other.0.downcast_ref()
    {
        return format!("the certificate {}", flaw(error));
    }
    error.to_string()
}

/// Whether no trusted authority has signed the peer's certificate. One of them may have the name of its issuer.
pub(crate) fn is_foreign_authority(error: &Error) -> bool {
    let Error::InvalidCertificate(cause) = error else { return false };
    if let CertificateError::Other(other) = cause {
        return matches!(other.0.downcast_ref(), Some(webpki::Error::InvalidSignatureForPublicKey));
    }
    matches!(cause, CertificateError::UnknownIssuer | CertificateError::BadSignature)
}

/// Continues the words "the certificate".
#[allow(clippy::wildcard_enum_match_arm)] // The enum of the library has many variants.
pub(super) fn flaw(error: &webpki::Error) -> String {
    match error {
        webpki::Error::UnsupportedCertVersion => {
            "has X.509 version 1, and Tribune needs version 3. Issue it again with an extension, such as \
             subjectAltName (openssl x509 -extfile)"
        }
        webpki::Error::UnsupportedCriticalExtension => {
            "has a critical extension that Tribune does not evaluate, such as certificatePolicies. Issue it \
             again, and do not mark that extension as critical"
        }
        webpki::Error::CaUsedAsEndEntity => {
            "is that of an authority (CA:TRUE). Issue it again with CA:FALSE, or add it to the ca_file of \
             the side that verifies it"
        }
        webpki::Error::RequiredEkuNotFoundContext(_) => {
            "has an extendedKeyUsage that excludes this use. Issue it again with serverAuth and clientAuth"
        }
        webpki::Error::UnknownIssuer => {
            "is signed by no authority in ca_file or ca_path. Add its authority there, or append the \
             intermediate certificates to it"
        }
        webpki::Error::CertExpired { .. } => "has expired. Replace it",
        webpki::Error::CertNotValidYet { .. } => "is not valid yet. Check the clock",
        webpki::Error::CertRevoked => "is revoked. Replace it",
        other => return format!("is invalid: {other}"),
    }
    .to_owned()
}
