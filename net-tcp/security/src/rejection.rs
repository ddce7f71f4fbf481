//! Diagnoses why a certificate was rejected, and produces a readable explanation.

use crate::certificate::{display_name, hosts, is_authority, parse, validity_error};
use crate::signature::{SUPPORTED_ALGORITHMS, unsupported_key, unsupported_signature};
use crate::tls::TlsContext;
use highwater_core::security::quoted;
use rustls::pki_types::CertificateDer;
use rustls::{CertificateError, Error};
use x509_parser::prelude::X509Certificate;

/// The maximum number of certificates in a chain that are examined for the cause of a rejection.
const CHAIN_MAX: usize = 8;

impl TlsContext {
    /// Explains why verification of the certificate `der`, presented with the intermediate certificates
    /// `issuers`, failed with `error`.
    pub(crate) fn rejection_reason(
        &self,
        der: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        error: &Error,
    ) -> String {
        let (Error::InvalidCertificate(fault), Ok(parsed)) = (error, parse(der)) else {
            return error.to_string();
        };
        if let Some(reason) = validity_error(&parsed) {
            return reason;
        }
        if let CertificateError::NotValidForNameContext { expected, .. } = fault {
            return wrong_host_reason(&parsed, &expected.to_str());
        }
        if let Some(reason) = self.cause_in_chain(&parsed, issuers) {
            return reason;
        }
        let trust = &self.trust_origin;
        match fault {
            CertificateError::UnknownIssuer => {
                format!("its issuer is not in {trust}, or an intermediate certificate is missing")
            }
            CertificateError::BadSignature => {
                format!("it is signed by another authority than the one of that name in {trust}")
            }
            CertificateError::UnsupportedSignatureAlgorithmContext { .. }
            | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
                format!(
                    "it or an issuer is signed with an unknown algorithm; Highwater checks {SUPPORTED_ALGORITHMS}"
                )
            }
            CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
                "an intermediate certificate is not valid at this time".to_owned()
            }
            CertificateError::NotValidYetContext { .. } => {
                "an intermediate certificate is not valid yet".to_owned()
            }
            CertificateError::Other(_) if parsed.is_ca() => {
                format!("it is marked as an authority, and is not itself in {trust}")
            }
            other => other.to_string(),
        }
    }

    /// Looks for the reason why the certificate `leaf` was rejected. Walks up its chain by issuer name, and
    /// describes the first issuer that has an unsupported key, has signed with an unsupported algorithm, or is
    /// not a CA. Returns `None` if it finds no such issuer.
    fn cause_in_chain(&self, leaf: &X509Certificate<'_>, issuers: &[CertificateDer<'_>]) -> Option<String> {
        let candidates = self.trusted.iter().chain(issuers.iter().take(CHAIN_MAX));
        let candidates = Vec::from_iter(candidates.filter_map(|der| parse(der).ok()));
        let mut current = leaf;
        for _ in 0..CHAIN_MAX {
            let index = candidates.iter().position(|other| other.subject() == current.issuer())?;
            let issuer = &candidates[index];
            let name = display_name(issuer.subject());
            if let Some(key) = unsupported_key(issuer) {
                return Some(format!(
                    "the key of the issuer {name} is {key}; Highwater checks {SUPPORTED_ALGORITHMS}"
                ));
            }
            if let Some(algorithm) = unsupported_signature(current) {
                return Some(format!(
                    "{name} has signed with {algorithm}; Highwater checks {SUPPORTED_ALGORITHMS}"
                ));
            }
            if !is_authority(issuer) && current.subject() != current.issuer() {
                return Some(format!(
                    "its issuer {name} is no authority (basicConstraints lacks CA:TRUE), so it stands for itself alone"
                ));
            }
            let is_trusted = index < self.trusted.len();
            if is_trusted {
                break;
            }
            current = issuer;
        }
        None
    }
}

fn wrong_host_reason(parsed: &X509Certificate<'_>, host: &str) -> String {
    let hosts = hosts(parsed);
    if hosts.is_empty() {
        format!("it has no subjectAltName, so it is not valid for the host {host}")
    } else {
        format!("it is for {}, not for the host {host}", quoted(&hosts.join(", ")))
    }
}
