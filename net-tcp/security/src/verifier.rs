//! Verifies the peer's certificate during one TLS handshake, and records a readable reason if it rejects the
//! certificate.

use crate::certificate::{describe_certificate, distinguished_name, has_common_name, parse, validity_error};
use crate::signature::{SUPPORTED_ALGORITHMS, unsupported_key};
use crate::tls::{NodeTrustPolicy, TlsContext, TlsRole};
use crate::version1::{self, is_version1};
use highwater_core::security::{ClientAuth, quoted};
use parking_lot::Mutex;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    AlertDescription as Alert, CertificateError, DigitallySignedStruct, DistinguishedName, Error,
    HandshakeKind, ServerConnection, SignatureScheme,
};
use std::io;
use std::sync::Arc;

/// The maximum size of a client's certificate chain. Java, and therefore Kafka, rejects longer handshake
/// messages (`jdk.tls.maxHandshakeMessageSize`).
const CHAIN_BYTES_MAX: usize = 32 << 10;

/// The purpose for which a certificate is verified: to authenticate a TLS server or a TLS client.
#[derive(Clone, Copy, Debug)]
enum CertificateUsage {
    Server,
    Client,
}

/// The rustls certificate verifier for a single handshake, on either side. It records the client's user name,
/// or the reason for a rejection.
#[derive(Debug)]
pub(crate) struct HandshakeVerifier {
    tls: Arc<TlsContext>,
    should_verify_host: bool,
    /// The readable reason why the peer's certificate was rejected. It is stored separately because the
    /// verifier must return rustls's own error, which selects the alert sent to the peer.
    rejection: SetOnceText,
    /// The user name derived from the client's certificate. It may be trusted only once the handshake is
    /// complete.
    pub(crate) user: SetOnceText,
}

impl HandshakeVerifier {
    pub(crate) fn new(tls: &Arc<TlsContext>, should_verify_host: bool) -> Arc<Self> {
        Arc::new(Self {
            tls: tls.clone(),
            should_verify_host,
            rejection: SetOnceText::default(),
            user: SetOnceText::default(),
        })
    }

    fn reject(&self, der: &CertificateDer<'_>, reason: &str, error: impl Into<Error>) -> Error {
        self.rejection
            .set_if_empty(format!("the certificate {} is refused: {reason}", describe_certificate(der)));
        error.into()
    }

    fn reject_with_diagnosis(
        &self,
        der: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        error: Error,
    ) -> Error {
        self.reject(der, &self.tls.rejection_reason(der, issuers, &error), error)
    }

    /// Records that the peer failed to prove possession of its certificate's private key, and returns `error`.
    fn reject_signature(&self, der: &CertificateDer<'_>, error: Error) -> Error {
        let reason = match parse(der).ok().and_then(|parsed| unsupported_key(&parsed)) {
            Some(key) => format!("its key is {key}; Highwater checks {SUPPORTED_ALGORITHMS}"),
            None => "the handshake is not signed with its key".to_owned(),
        };
        self.reject(der, &reason, error)
    }

    /// Verifies that the certificate `der` chains to the trust store through the intermediate certificates
    /// `issuers`, and is valid for `usage`. A certificate that is itself in the trust store only has to be
    /// within its validity period.
    fn verify_chain(
        &self,
        usage: CertificateUsage,
        der: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let TlsContext { trusted, authorities, roots, provider, .. } = &*self.tls;
        let algorithms = provider.signature_verification_algorithms.all;
        // As in Java, a certificate that is itself in the trust store needs no trusted issuer.
        if trusted.contains(der) && parse(der).is_ok_and(|parsed| validity_error(&parsed).is_none()) {
            return Ok(());
        }
        if is_version1(der) {
            return Ok(version1::verify(der, issuers, authorities, algorithms)?);
        }
        match usage {
            CertificateUsage::Server => {
                let parsed = ParsedCertificate::try_from(der)?;
                verify_server_cert_signed_by_trust_anchor(&parsed, roots, issuers, now, algorithms)
            }
            CertificateUsage::Client => {
                let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
                let verifier = verifier.build().map_err(|_| CertificateError::UnknownIssuer)?;
                verifier.verify_client_cert(der, issuers, now).map(drop)
            }
        }
    }

    /// Maps a trusted certificate to a user name with `ssl.principal.mapping.rules`. For a client, fails if no
    /// rule matches. On connections between nodes, falls back to the distinguished name, and fails unless the
    /// certificate identifies a node of the cluster.
    fn authenticated_user(&self, der: &CertificateDer<'_>) -> Result<String, Error> {
        let reject =
            |reason: &str| self.reject(der, reason, CertificateError::ApplicationVerificationFailure);
        let subject =
            |der: &CertificateDer<'_>| parse(der).map(|parsed| distinguished_name(parsed.subject()));
        let name = subject(der).map_err(|error| reject(&error.to_string()))?;
        let user = self.tls.rules.map_to_user(&name);
        let TlsRole::Node(NodeTrustPolicy { principals, hosts, .. }) = &self.tls.role else {
            return user.ok_or_else(|| reject("none of ssl.principal.mapping.rules fits its name"));
        };
        let has_own_subject = !name.is_empty()
            && self.tls.own_certificate().is_some_and(|own| subject(own).is_ok_and(|own| own == name));
        let user = user.unwrap_or(name);
        if has_own_subject
            || self.tls.own_certificate() == Some(der)
            || principals.contains(&format!("User:{user}"))
            || hosts.iter().any(|host| check_host(der, host).is_ok())
        {
            return Ok(user);
        }
        Err(reject(&format!(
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
            Some([leaf, issuers @ ..]) => self.verify_client_cert(leaf, issuers, UnixTime::now()).map(drop),
            _ if self.client_auth_mandatory() => Err(Error::NoCertificatesPresented),
            _ => Ok(()),
        }
    }

    /// If `error` wraps a rustls error, returns an I/O error that wraps a readable `ClientError::Security`
    /// instead. Returns other errors unchanged.
    pub(crate) fn explain_io_error(&self, error: io::Error) -> io::Error {
        let Some(cause) = error.get_ref().and_then(|inner| inner.downcast_ref()) else { return error };
        io::Error::new(
            io::ErrorKind::InvalidData,
            highwater_client::ClientError::Security(self.describe_error(cause)),
        )
    }

    pub(crate) fn describe_error(&self, error: &Error) -> String {
        self.rejection.get().unwrap_or_else(|| match error {
            Error::AlertReceived(alert) => self.describe_alert(*alert),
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
            Error::PeerIncompatible(reason) => {
                format!("the two sides have no version of TLS or no cipher in common ({reason:?})")
            }
            other => format!("TLS has failed: {other}"),
        })
    }

    fn describe_alert(&self, alert: Alert) -> String {
        let reason = match alert {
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
        match self.tls.own_certificate() {
            Some(own) => {
                format!("the other side refuses our certificate {}: {reason}", describe_certificate(own))
            }
            None => "the broker requires a certificate of its clients: set ssl.keystore.location".to_owned(),
        }
    }
}

/// Verifies that a certificate is valid for `host`.
pub(crate) fn check_host(der: &CertificateDer<'_>, host: &str) -> Result<(), Error> {
    let name = ServerName::try_from(host).map_err(|_| CertificateError::NotValidForName)?;
    if parse(der).is_ok_and(|parsed| has_common_name(&parsed, host)) {
        return Ok(());
    }
    if is_version1(der) {
        return Err(CertificateError::NotValidForNameContext {
            expected: name.to_owned(),
            presented: Vec::new(),
        }
        .into());
    }
    verify_server_name(&ParsedCertificate::try_from(der)?, &name)
}

/// A write-once string through which the certificate verifier passes a result to the socket. It needs a mutex
/// because rustls calls verifiers through shared references.
#[derive(Debug, Default)]
pub(crate) struct SetOnceText(Mutex<Option<String>>);

impl SetOnceText {
    /// Stores `text` unless a text is already stored.
    fn set_if_empty(&self, text: String) {
        self.0.lock().get_or_insert(text);
    }

    pub(crate) fn get(&self) -> Option<String> {
        self.0.lock().clone()
    }
}

/// Generates the methods that the client and server verifiers share. They check the handshake signature, which
/// proves that the peer has the certificate's private key.
macro_rules! signature_verification_methods {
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
                Err(CertificateError::BadSignature.into())
            }
            .map_err(|error| self.reject_signature(der, error))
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
            .map_err(|error| self.reject_signature(der, error))
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.tls.provider.signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for HandshakeVerifier {
    fn verify_server_cert(
        &self,
        der: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        host: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let reject = |error| self.reject_with_diagnosis(der, issuers, error);
        self.verify_chain(CertificateUsage::Server, der, issuers, now).map_err(reject)?;
        let must_name_a_node = matches!(&self.tls.role, TlsRole::Node(nodes) if !nodes.requires_sasl);
        if self.should_verify_host {
            check_host(der, &host.to_str()).map_err(reject)?;
        } else if must_name_a_node {
            self.authenticated_user(der)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    signature_verification_methods!();
}

impl ClientCertVerifier for HandshakeVerifier {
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
            self.rejection.set_if_empty(format!(
                "the client's certificates are refused unread: they have {bytes} bytes, and the limit is {CHAIN_BYTES_MAX}"
            ));
            return Err(CertificateError::BadEncoding.into());
        }
        let mut verified = self.verify_chain(CertificateUsage::Client, der, issuers, now);
        if verified.is_err() && matches!(self.tls.role, TlsRole::Node(_)) {
            // A node uses one certificate as both client and server, and public CAs issue only server
            // certificates.
            verified = self.verify_chain(CertificateUsage::Server, der, issuers, now).or(verified);
        }
        verified.map_err(|error| self.reject_with_diagnosis(der, issuers, error))?;
        let user = self.authenticated_user(der)?;
        self.user.set_if_empty(user);
        Ok(ClientCertVerified::assertion())
    }

    signature_verification_methods!();
}
