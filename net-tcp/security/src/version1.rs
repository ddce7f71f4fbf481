//! Verifies X.509 version 1 certificates. `openssl x509 -req` creates them up to OpenSSL 3.1, and so do the
//! usual setup scripts for Kafka.
//!
//! webpki parses only version 3, so this module validates their certification path to the trust store (RFC
//! 5280, 6.1). A version 1 certificate has no extensions, and is never accepted as an intermediate issuer. If
//! an issuer has a constraint that this module does not check, the certificate is rejected.

use crate::certificate::{is_authority, parse, validity_error};
use crate::signature::PublicKey;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use rustls::{CertificateError, DigitallySignedStruct};
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Version};

/// The maximum number of intermediate certificates to consider. The peer supplies them, and each can cost one
/// signature verification per step of the path.
const INTERMEDIATES_MAX: usize = 6;

pub(crate) fn is_version1(der: &[u8]) -> bool {
    parse(der).is_ok_and(|parsed| parsed.version() == X509Version::V1)
}

/// Verifies that one of the trusted CA certificates `authorities` issued the X.509 version 1 certificate `der`,
/// directly or through `intermediates`. Also fails if `der` or an intermediate certificate on the path is
/// outside its validity period.
pub(crate) fn verify(
    der: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'_>],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> Result<(), CertificateError> {
    let intermediates = &intermediates[..intermediates.len().min(INTERMEDIATES_MAX)];
    let mut current = der;
    for intermediates_below in 0..=intermediates.len() {
        let certificate = parse(current).map_err(|_| CertificateError::BadEncoding)?;
        if validity_error(&certificate).is_some() {
            return Err(CertificateError::Expired);
        }
        let has_issued = |issuer: &X509Certificate<'_>| {
            issuer.subject().as_raw() == certificate.issuer().as_raw()
                && can_issue(issuer, intermediates_below)
                && PublicKey::from_certificate(issuer).is_some_and(|key| key.has_issued(current, algorithms))
        };
        if authorities.iter().any(|authority| parse(authority).is_ok_and(|authority| has_issued(&authority)))
        {
            return Ok(());
        }
        // A version 1 issuer is accepted only if it is in the trust store.
        let is_next =
            |issuer: X509Certificate<'_>| issuer.version() == X509Version::V3 && has_issued(&issuer);
        let next = intermediates.iter().find(|issuer| parse(issuer).is_ok_and(is_next));
        current = next.ok_or(CertificateError::UnknownIssuer)?;
    }
    Err(CertificateError::UnknownIssuer)
}

fn can_issue(issuer: &X509Certificate<'_>, intermediates_below: usize) -> bool {
    let is_satisfied =
        |extension: &x509_parser::prelude::X509Extension<'_>| match extension.parsed_extension() {
            ParsedExtension::BasicConstraints(constraints) => {
                constraints.path_len_constraint.is_none_or(|max| intermediates_below <= max as usize)
            }
            ParsedExtension::KeyUsage(_) => true,
            // A certificate without extensions is valid for both client and server authentication, so its issuer
            // must allow both.
            ParsedExtension::ExtendedKeyUsage(usage) => usage.any || (usage.client_auth && usage.server_auth),
            ParsedExtension::NameConstraints(_) | ParsedExtension::ParseError { .. } => false,
            _ => !extension.critical,
        };
    is_authority(issuer) && issuer.extensions().iter().all(is_satisfied)
}

/// Whether `signed` is a valid signature of a TLS 1.2 handshake message for the public key in the certificate
/// `der`.
pub(crate) fn has_signed_tls12(
    der: &CertificateDer<'_>,
    message: &[u8],
    signed: &DigitallySignedStruct,
    supported: &WebPkiSupportedAlgorithms,
) -> bool {
    let Some(key) = parse(der).ok().and_then(|parsed| PublicKey::from_certificate(&parsed)) else {
        return false;
    };
    // In TLS 1.2 a signature scheme does not specify the curve, so it can map to several algorithms.
    let scheme_mappings = supported.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    scheme_mappings
        .flat_map(|(_, algorithms)| algorithms.iter())
        .any(|algorithm| key.has_signed(*algorithm, message, signed.signature()))
}
