//! Judges the other side's certificate in one handshake, and keeps the reason in words.

use crate::certificate::{distinguished, hosts, parse, title, untimely};
use crate::tls::{ClientAuth, Nodes, Role, Tls};
use highwater_core::security::quoted;
use highwater_core::sync::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    AlertDescription as Alert, CertificateError as Fault, DigitallySignedStruct, DistinguishedName, Error,
    SignatureScheme,
};
use std::io;
use std::sync::Arc;

#[derive(Debug)]
pub(crate) struct Check {
    tls: Arc<Tls>,
    checks_host: bool,
    /// The error itself must stay rustls's, because it decides which alert the other side gets.
    complaint: Finding,
    /// Whom a client's certificate names. It counts only once the handshake is complete.
    pub(crate) user: Finding,
}

impl Check {
    pub(crate) fn new(tls: &Arc<Tls>, checks_host: bool) -> Arc<Self> {
        Arc::new(Self {
            tls: tls.clone(),
            checks_host,
            complaint: Finding::default(),
            user: Finding::default(),
        })
    }

    fn refuse(&self, der: &CertificateDer<'_>, why: &str, error: impl Into<Error>) -> Error {
        self.complaint.keep(format!("the certificate {} is refused: {why}", title(der)));
        error.into()
    }

    fn noted(&self, der: &CertificateDer<'_>, error: Error) -> Error {
        self.refuse(der, &self.tls.reason(der, &error), error)
    }

    /// A certificate that is itself in the trust store needs no issuer, as in Java.
    fn is_pinned(&self, der: &CertificateDer<'_>) -> bool {
        self.tls.trusted.contains(der)
            && parse(der).is_ok_and(|parsed| untimely(&parsed).is_none())
            && ParsedCertificate::try_from(der).is_ok()
    }

    /// The user that a trusted certificate names. Between nodes it has to be a node's.
    fn user_of(&self, der: &CertificateDer<'_>) -> Result<String, Error> {
        let refuse = |why: &str| self.refuse(der, why, Fault::ApplicationVerificationFailure);
        let subject = |der: &CertificateDer<'_>| parse(der).map(|parsed| distinguished(parsed.subject()));
        let name = subject(der).map_err(|why| refuse(&why))?;
        let user = self.tls.rules.user(&name);
        let Role::Node(Nodes { principals, hosts }) = &self.tls.role else {
            return user.ok_or_else(|| refuse("none of ssl.principal.mapping.rules fits its name"));
        };
        let is_twin =
            !name.is_empty() && self.tls.own().is_some_and(|own| subject(own).as_ref() == Ok(&name));
        let user = user.unwrap_or(name);
        if is_twin
            || self.tls.own() == Some(der)
            || principals.contains(&format!("User:{user}"))
            || hosts.iter().any(|host| check_host(der, host).is_ok())
        {
            return Ok(user);
        }
        Err(refuse(&format!(
            "it is not known as a node's; if it is one, add {} to super.users",
            quoted(&format!("User:{user}"))
        )))
    }

    /// Puts an error of TLS into words. Errors of the socket stay as they are.
    pub(crate) fn explain(&self, error: io::Error) -> io::Error {
        let Some(cause) = error.get_ref().and_then(|inner| inner.downcast_ref()) else { return error };
        io::Error::new(io::ErrorKind::InvalidData, highwater_client::ClientError::Security(self.words(cause)))
    }

    pub(crate) fn words(&self, error: &Error) -> String {
        self.complaint.get().unwrap_or_else(|| match error {
            Error::AlertReceived(alert) => self.alert(*alert),
            Error::NoCertificatesPresented => {
                "the client has shown no certificate, and this listener requires one".to_owned()
            }
            Error::InvalidMessage(_) => {
                "this side speaks TLS, and the other side does not: compare their protocols".to_owned()
            }
            Error::PeerIncompatible(why) => {
                format!("the two sides have no version of TLS or no cipher in common ({why:?})")
            }
            other => format!("TLS has failed: {other}"),
        })
    }

    fn alert(&self, alert: Alert) -> String {
        let why = match alert {
            Alert::UnknownCA => "it does not trust the issuer, or an intermediate certificate is missing",
            Alert::CertificateExpired => "it has expired, or is not valid yet",
            Alert::BadCertificate | Alert::CertificateUnknown | Alert::DecryptError => {
                "it may not trust the issuer, or may expect another host name"
            }
            Alert::UnsupportedCertificate => "it is not made for this use",
            Alert::AccessDenied => "it does not accept the name",
            Alert::CertificateRequired => "it requires one of another kind",
            Alert::HandshakeFailure | Alert::ProtocolVersion => {
                return "the other side has ended the handshake of TLS: compare versions and ciphers, and see its log".to_owned();
            }
            other => return format!("the other side has ended TLS with the alert {other:?}: see its log"),
        };
        match self.tls.own() {
            Some(own) => format!("the other side refuses our certificate {}: {why}", title(own)),
            None => "the broker requires a certificate of its clients: set ssl.keystore.location".to_owned(),
        }
    }
}

pub(crate) fn check_host(der: &CertificateDer<'_>, host: &str) -> Result<(), Error> {
    verify_server_name(
        &ParsedCertificate::try_from(der)?,
        &ServerName::try_from(host).map_err(|_| Fault::NotValidForName)?,
    )
}

impl Tls {
    /// Why a certificate is refused.
    pub(crate) fn reason(&self, der: &CertificateDer<'_>, error: &Error) -> String {
        let (Error::InvalidCertificate(fault), Ok(parsed)) = (error, parse(der)) else {
            return error.to_string();
        };
        let trust = &self.trust_origin;
        untimely(&parsed).unwrap_or_else(|| match fault {
            _ if parsed.version().0 < 2 => {
                "it has version 1 of X.509: sign it again with an extension, such as subjectAltName"
                    .to_owned()
            }
            Fault::UnknownIssuer => {
                format!("its issuer is not in {trust}, or an intermediate certificate is missing")
            }
            Fault::BadSignature => {
                format!("it is signed by another authority than the one of that name in {trust}")
            }
            Fault::NotValidForNameContext { expected, .. } => match hosts(&parsed).join(", ").as_str() {
                "" => {
                    format!("it has no subjectAltName, so it is not valid for the host {}", expected.to_str())
                }
                hosts => format!("it is for {}, not for the host {}", quoted(hosts), expected.to_str()),
            },
            Fault::ExpiredContext { .. } => "an intermediate certificate has expired".to_owned(),
            Fault::NotValidYetContext { .. } => "an intermediate certificate is not valid yet".to_owned(),
            Fault::Other(_) if parsed.is_ca() => {
                format!("it is marked as an authority, and is not itself in {trust}")
            }
            other => other.to_string(),
        })
    }
}

/// A text that a verifier leaves for the socket. rustls lends verifiers by shared reference only.
#[derive(Debug, Default)]
pub(crate) struct Finding(Mutex<Option<String>>);

impl Finding {
    /// The first text stays.
    fn keep(&self, text: String) {
        self.0.lock().get_or_insert(text);
    }

    pub(crate) fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }
}

/// What both kinds of verifier leave to rustls: the proof that the other side has the certificate's key.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls12_signature(message, der, signed, &self.tls.provider.signature_verification_algorithms)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            verify_tls13_signature(message, der, signed, &self.tls.provider.signature_verification_algorithms)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.tls.provider.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Check {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let noted = |error| self.noted(der, error);
        let parsed = ParsedCertificate::try_from(der).map_err(noted)?;
        if !self.is_pinned(der) {
            let algorithms = self.tls.provider.signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, &self.tls.roots, issuers, now, algorithms)
                .map_err(noted)?;
        }
        if self.checks_host {
            verify_server_name(&parsed, host).map_err(noted)?;
        } else if let Role::Node(_) = self.tls.role {
            self.user_of(der)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signatures!();
}

impl ClientCertVerifier for Check {
    fn offer_client_auth(&self) -> bool {
        self.tls.client_auth != ClientAuth::None
    }

    fn client_auth_mandatory(&self) -> bool {
        self.tls.client_auth == ClientAuth::Required
    }

    /// None: with hints, Java keeps a foreign certificate to itself, and no log could name it.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        der: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if !self.is_pinned(der) {
            let verifier = WebPkiClientVerifier::builder_with_provider(
                self.tls.roots.clone(),
                self.tls.provider.clone(),
            )
            .build();
            verifier
                .map_err(|_| Fault::UnknownIssuer)?
                .verify_client_cert(der, issuers, now)
                .map_err(|error| self.noted(der, error))?;
        }
        let user = self.user_of(der)?;
        self.user.keep(user);
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}
