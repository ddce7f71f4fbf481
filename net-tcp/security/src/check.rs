//! Verifies the peer's certificate during one TLS handshake, and records a readable reason if it rejects the
//! certificate.

use crate::certificate::{distinguished, has_common_name, parse, title, untimely};
use crate::signature::{SUPPORTED, unsupported_key};
use crate::tls::{Nodes, Role, Tls};
use crate::version1::{self, is_version1};
use highwater_core::security::{ClientAuth, quoted};
use highwater_core::sync::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    AlertDescription as Alert, CertificateError as Fault, DigitallySignedStruct, DistinguishedName, Error,
    HandshakeKind, ServerConnection, SignatureScheme,
};
use std::io;
use std::sync::Arc;

/// The maximum size of a client's certificate chain. Java, and therefore Kafka, rejects longer handshake
/// messages (`jdk.tls.maxHandshakeMessageSize`).
const CHAIN_BYTES_MAX: usize = 32 << 10;

/// Whether a certificate is verified as a TLS server certificate or as a TLS client certificate.
#[derive(Clone, Copy, Debug)]
enum Usage {
    Server,
    Client,
}

/// The rustls certificate verifier for a single handshake, on either side. It records the client's user name,
/// or the reason for a rejection.
#[derive(Debug)]
pub(crate) struct Check {
    tls: Arc<Tls>,
    checks_host: bool,
    /// The readable reason why the peer's certificate was rejected. It is stored separately because the
    /// verifier must return rustls's own error, which selects the alert sent to the peer.
    complaint: Finding,
    /// The user name derived from the client's certificate. It may be trusted only once the handshake is
    /// complete.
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

    fn noted(&self, der: &CertificateDer<'_>, issuers: &[CertificateDer<'_>], error: Error) -> Error {
        self.refuse(der, &self.tls.reason(der, issuers, &error), error)
    }

    /// Records that the peer failed to prove possession of its certificate's private key, and returns `error`.
    fn unproven(&self, der: &CertificateDer<'_>, error: Error) -> Error {
        let why = match parse(der).ok().and_then(|parsed| unsupported_key(&parsed)) {
            Some(key) => format!("its key is {key}; Highwater checks {SUPPORTED}"),
            None => "the handshake is not signed with its key".to_owned(),
        };
        self.refuse(der, &why, error)
    }

    /// Verifies that the certificate chains to the trust store and is valid for `usage`.
    fn verify_chain(
        &self,
        usage: Usage,
        der: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let Tls { trusted, authorities, roots, provider, .. } = &*self.tls;
        let algorithms = provider.signature_verification_algorithms.all;
        // As in Java, a certificate that is itself in the trust store needs no trusted issuer.
        if trusted.contains(der) && parse(der).is_ok_and(|parsed| untimely(&parsed).is_none()) {
            return Ok(());
        }
        if is_version1(der) {
            return Ok(version1::verify(der, issuers, authorities, algorithms)?);
        }
        match usage {
            Usage::Server => {
                let parsed = ParsedCertificate::try_from(der)?;
                verify_server_cert_signed_by_trust_anchor(&parsed, roots, issuers, now, algorithms)
            }
            Usage::Client => {
                let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
                let verifier = verifier.build().map_err(|_| Fault::UnknownIssuer)?;
                verifier.verify_client_cert(der, issuers, now).map(drop)
            }
        }
    }

    /// Maps a trusted certificate to a user name. On connections between nodes, fails unless the certificate
    /// identifies a node.
    fn user_of(&self, der: &CertificateDer<'_>) -> Result<String, Error> {
        let refuse = |why: &str| self.refuse(der, why, Fault::ApplicationVerificationFailure);
        let subject = |der: &CertificateDer<'_>| parse(der).map(|parsed| distinguished(parsed.subject()));
        let name = subject(der).map_err(|why| refuse(&why))?;
        let user = self.tls.rules.user(&name);
        let Role::Node(Nodes { principals, hosts, .. }) = &self.tls.role else {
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

    /// Verifies the client certificate of a resumed TLS session, and derives the connection's user from it.
    /// rustls calls no verifier on resumption, but the certificate of the original handshake may have expired
    /// since. Does nothing after a full handshake.
    pub(crate) fn verify_resumed(&self, connection: &ServerConnection) -> Result<(), Error> {
        let is_resumed = connection.handshake_kind() == Some(HandshakeKind::Resumed);
        match connection.peer_certificates() {
            _ if !is_resumed => Ok(()),
            Some([own, issuers @ ..]) => self.verify_client_cert(own, issuers, UnixTime::now()).map(drop),
            _ if self.client_auth_mandatory() => Err(Error::NoCertificatesPresented),
            _ => Ok(()),
        }
    }

    /// Replaces a TLS error wrapped in an I/O error with a readable `ClientError::Security`. Returns socket
    /// errors unchanged.
    pub(crate) fn explain(&self, error: io::Error) -> io::Error {
        let Some(cause) = error.get_ref().and_then(|inner| inner.downcast_ref()) else { return error };
        io::Error::new(io::ErrorKind::InvalidData, highwater_client::ClientError::Security(self.words(cause)))
    }

    pub(crate) fn words(&self, error: &Error) -> String {
        self.complaint.get().unwrap_or_else(|| match error {
            Error::AlertReceived(alert) => self.alert(*alert),
            Error::NoCertificatesPresented => format!(
                "the client has shown no certificate, and this listener requires one; Java shows none whose issuer \
                 is missing in {}",
                self.tls.trust_origin
            ),
            Error::InvalidMessage(_) => {
                "this side speaks TLS, and the other side does not: compare their protocols".to_owned()
            }
            Error::PeerIncompatible(rustls::PeerIncompatible::NoSignatureSchemesInCommon) => {
                "the two sides have no signature algorithm in common: the other side cannot check our key".to_owned()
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

/// Verifies that a certificate is valid for `host`.
pub(crate) fn check_host(der: &CertificateDer<'_>, host: &str) -> Result<(), Error> {
    let name = ServerName::try_from(host).map_err(|_| Fault::NotValidForName)?;
    if parse(der).is_ok_and(|parsed| has_common_name(&parsed, host)) {
        return Ok(());
    }
    if is_version1(der) {
        return Err(Fault::NotValidForNameContext { expected: name.to_owned(), presented: Vec::new() }.into());
    }
    verify_server_name(&ParsedCertificate::try_from(der)?, &name)
}

/// A write-once string through which the certificate verifier passes a result to the socket. It needs a mutex
/// because rustls calls verifiers through shared references.
#[derive(Debug, Default)]
pub(crate) struct Finding(Mutex<Option<String>>);

impl Finding {
    /// Stores `text` unless a text is already stored.
    fn keep(&self, text: String) {
        self.0.lock().get_or_insert(text);
    }

    pub(crate) fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }
}

/// Generates the methods that the client and server verifiers share. They check the handshake signature, which
/// proves that the peer has the certificate's private key.
macro_rules! signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let supported = &self.tls.provider.signature_verification_algorithms;
            if !is_version1(der) {
                verify_tls12_signature(message, der, signed, supported)
            } else if version1::has_signed_tls12(der, message, signed, supported) {
                Ok(HandshakeSignatureValid::assertion())
            } else {
                Err(Fault::BadSignature.into())
            }
            .map_err(|error| self.unproven(der, error))
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            der: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let supported = &self.tls.provider.signature_verification_algorithms;
            match parse(der) {
                Ok(parsed) if is_version1(der) => {
                    let key = parsed.public_key().raw.into();
                    verify_tls13_signature_with_raw_key(message, &key, signed, supported)
                }
                _ => verify_tls13_signature(message, der, signed, supported),
            }
            .map_err(|error| self.unproven(der, error))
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
        let noted = |error| self.noted(der, issuers, error);
        self.verify_chain(Usage::Server, der, issuers, now).map_err(noted)?;
        let must_name_a_node = matches!(&self.tls.role, Role::Node(nodes) if !nodes.must_log_in);
        if self.checks_host {
            check_host(der, &host.to_str()).map_err(noted)?;
        } else if must_name_a_node {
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

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.tls.issuer_names
    }

    fn verify_client_cert(
        &self,
        der: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let bytes = der.len() + issuers.iter().map(|issuer| issuer.len()).sum::<usize>();
        if bytes > CHAIN_BYTES_MAX {
            self.complaint.keep(format!(
                "the client's certificates are refused unread: they have {bytes} bytes, and the limit is {CHAIN_BYTES_MAX}"
            ));
            return Err(Fault::BadEncoding.into());
        }
        let mut verified = self.verify_chain(Usage::Client, der, issuers, now);
        if verified.is_err() && matches!(self.tls.role, Role::Node(_)) {
            // A node uses one certificate as both client and server, and public CAs issue only server
            // certificates.
            verified = self.verify_chain(Usage::Server, der, issuers, now).or(verified);
        }
        verified.map_err(|error| self.noted(der, issuers, error))?;
        let user = self.user_of(der)?;
        self.user.keep(user);
        Ok(ClientCertVerified::assertion())
    }

    signatures!();
}
