//! Certificates of X.509 version 1. `openssl x509 -req` makes them up to OpenSSL 3.1, and so do the usual scripts for Kafka.
//!
//! webpki reads only version 3, so this module finds their path to the trust store (RFC 5280, 6.1). Such a certificate has
//! no extensions, and never counts as the issuer of another. Where an issuer has a constraint that is not checked here, the
//! certificate is refused.

use crate::certificate::{is_authority, parse, untimely};
use crate::signature::PublicKey;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm};
use rustls::{CertificateError as Fault, DigitallySignedStruct};
use x509_parser::prelude::{ParsedExtension, X509Certificate, X509Version};

/// The other side chooses its intermediate certificates, and each may cost a check of a signature at each step.
const INTERMEDIATES_MAX: usize = 6;

pub(crate) fn is_version1(der: &[u8]) -> bool {
    parse(der).is_ok_and(|parsed| parsed.version() == X509Version::V1)
}

/// Checks that one of the authorities has issued the certificate, directly or through intermediate ones.
pub(crate) fn verify(
    der: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    authorities: &[CertificateDer<'_>],
    algorithms: &[&dyn SignatureVerificationAlgorithm],
) -> Result<(), Fault> {
    let intermediates = &intermediates[..intermediates.len().min(INTERMEDIATES_MAX)];
    let mut current = der;
    for intermediates_below in 0..=intermediates.len() {
        let certificate = parse(current).map_err(|_| Fault::BadEncoding)?;
        if untimely(&certificate).is_some() {
            return Err(Fault::Expired);
        }
        let has_issued = |issuer: &X509Certificate<'_>| {
            issuer.subject().as_raw() == certificate.issuer().as_raw()
                && may_issue(issuer, intermediates_below)
                && PublicKey::of(issuer).is_some_and(|key| key.has_issued(current, algorithms))
        };
        if authorities.iter().any(|authority| parse(authority).is_ok_and(|authority| has_issued(&authority)))
        {
            return Ok(());
        }
        // Only the trust store can vouch for an authority of version 1.
        let is_next =
            |issuer: X509Certificate<'_>| issuer.version() == X509Version::V3 && has_issued(&issuer);
        let next = intermediates.iter().find(|issuer| parse(issuer).is_ok_and(is_next));
        current = next.ok_or(Fault::UnknownIssuer)?;
    }
    Err(Fault::UnknownIssuer)
}

fn may_issue(issuer: &X509Certificate<'_>, intermediates_below: usize) -> bool {
    let is_met = |extension: &x509_parser::prelude::X509Extension<'_>| match extension.parsed_extension() {
        ParsedExtension::BasicConstraints(constraints) => {
            constraints.path_len_constraint.is_none_or(|max| intermediates_below <= max as usize)
        }
        ParsedExtension::KeyUsage(_) => true,
        // A certificate without extensions serves both uses.
        ParsedExtension::ExtendedKeyUsage(usage) => usage.any || (usage.client_auth && usage.server_auth),
        ParsedExtension::NameConstraints(_) | ParsedExtension::ParseError { .. } => false,
        _ => !extension.critical,
    };
    is_authority(issuer) && issuer.extensions().iter().all(is_met)
}

/// Whether the owner of the certificate's key has signed a message of the handshake of TLS 1.2.
pub(crate) fn has_signed_tls12(
    der: &CertificateDer<'_>,
    message: &[u8],
    signed: &DigitallySignedStruct,
    supported: &WebPkiSupportedAlgorithms,
) -> bool {
    let Some(key) = parse(der).ok().and_then(|parsed| PublicKey::of(&parsed)) else { return false };
    // In TLS 1.2 a scheme leaves the curve open, so it may stand for several algorithms.
    let of_scheme = supported.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    of_scheme
        .flat_map(|(_, algorithms)| algorithms.iter())
        .any(|algorithm| key.has_signed(*algorithm, message, signed.signature()))
}
