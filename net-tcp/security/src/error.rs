//! The errors of key stores, TLS settings, OAuth providers and HTTP requests. Each message includes the message
//! of its source where that helps an operator. No error holds a password or key material.

#![allow(missing_docs, reason = "each variant's message describes the variant and its fields")]

use crate::tls::MAPPING_RULES;
use highwater_core::pattern::PatternError;
use highwater_core::security::jaas::JaasError;
use std::io;
use std::time::Duration;
use x509_parser::error::X509Error;

/// The reason why a file or directory with keys, certificates or a token cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum KeyFileError {
    #[error("the file is empty")]
    Empty,
    #[error("the file has more than 4 MiB, too much for keys and certificates")]
    TooLarge,
    #[error("{0}: the account of this process must be able to enter the directory and to read the file")]
    PermissionDenied(#[source] io::Error),
    #[error(transparent)]
    Io(io::Error),
    #[error("the directory has more than 4 MiB of certificates")]
    DirectoryTooLarge,
    #[error("the directory has no PEM file with a certificate that can be read")]
    DirectoryWithoutCertificates,
}

/// The error for bytes that are not a DER-encoded X.509 certificate.
#[derive(Debug, thiserror::Error)]
#[error("a certificate is damaged")]
pub struct DamagedCertificate(#[source] pub(crate) Box<X509Error>);

/// The reason why the contents of a key store or trust store are unusable.
#[derive(Debug, thiserror::Error)]
pub enum StoreContentError {
    #[error(transparent)]
    File(#[from] KeyFileError),
    #[error("it is neither PEM, PKCS12 nor JKS")]
    UnknownFormat,
    #[error("it begins as JKS, and is cut off or damaged")]
    DamagedJks,
    #[error("it cannot be read as PKCS12: {0}")]
    DamagedPkcs12(#[source] Box<p12_keystore::error::Error>),
    #[error("a PEM block has no end; in a .properties file, each line but the last ends with \\")]
    UnclosedPem,
    /// Omits the decoder's error, which may quote a byte of a private key.
    #[error("a PEM block is damaged: it is not base64")]
    DamagedPem,
    #[error(transparent)]
    Certificate(#[from] DamagedCertificate),
    /// Holds the error of rustls, which has no type of its own.
    #[error("{0}")]
    DamagedKey(&'static str),
    #[error("the private key has OpenSSL's old encryption: convert it with `openssl pkcs8 -topk8`")]
    LegacyEncryption,
    #[error("the private key has an unknown encryption: convert it with `openssl pkcs8 -topk8`")]
    UnknownEncryption(#[source] Box<p12_keystore::error::Error>),
    #[error("{subject} has a password, and {setting} is not set")]
    MissingPassword { subject: &'static str, setting: String },
    #[error("the password in {setting} does not open {subject}")]
    WrongPassword { subject: &'static str, setting: String },
    #[error("there is no certificate in it")]
    NoCertificate,
    #[error("there is no private key in it")]
    NoKey,
    #[error("it has {0} private keys: leave only the one for this listener or client")]
    SeveralKeys(usize),
    #[error(
        "the private key is none of RSA (2048 to 4096 bits), ECDSA (P-256, P-384) and Ed25519, or no \
         certificate in the store belongs to it"
    )]
    UnsupportedKey,
    #[error("no certificate in it belongs to the private key")]
    NoCertificateForKey,
}

/// The reason why a key store or trust store cannot be loaded. Names the setting and the file at fault.
#[derive(Debug, thiserror::Error)]
pub enum CertificateStoreError {
    #[error("{setting}={format}: the formats are JKS, PKCS12 and PEM")]
    UnknownType { setting: String, format: String },
    #[error("{setting} takes the name of a file; {text_setting} takes PEM text")]
    PemAsPath { setting: String, text_setting: &'static str },
    #[error("{origin}: {source}")]
    Content { origin: String, source: StoreContentError },
}

/// The reason why `ssl.principal.mapping.rules` cannot be parsed.
#[derive(Debug, thiserror::Error)]
pub enum MappingRuleError {
    #[error("'{rest}' is neither DEFAULT nor RULE:PATTERN/REPLACEMENT/[LU]")]
    Malformed { rest: String },
    #[error("'{pattern}' is not a valid pattern: {source}")]
    Pattern { pattern: String, source: PatternError },
}

/// The reason why an endpoint's TLS configuration cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum TlsConfigError {
    #[error(transparent)]
    Store(#[from] CertificateStoreError),
    #[error(transparent)]
    Certificate(#[from] DamagedCertificate),
    #[error("TLS needs a key and a certificate in ssl.keystore.location; `highwater secure init` makes them")]
    NoKeyStore,
    #[error("set ssl.truststore.location: it says whose certificates are accepted")]
    NoTrustStore,
    #[error("{origin}: the certificate {certificate} cannot be used: {reason}")]
    OutsideValidity { origin: String, certificate: String, reason: String },
    /// A peer with the same trust store would reject this endpoint's certificate.
    #[error("{origin}: {explanation}")]
    OwnCertificateRejected { origin: String, explanation: String, source: Box<rustls::Error> },
    #[error("no key for session tickets: {0}")]
    TicketKey(#[source] rustls::Error),
    #[error("{MAPPING_RULES}: {0}")]
    MappingRules(#[from] MappingRuleError),
    #[error("ssl.enabled.protocols has neither TLSv1.2 nor TLSv1.3")]
    NoProtocolVersion,
    #[error("ssl.cipher.suites has none of {}", .supported.join(", "))]
    NoCipherSuite { supported: Vec<String> },
}

/// The reason why an OAuth provider's URL yields no key set or token.
#[derive(Debug, thiserror::Error)]
pub enum ProviderError {
    #[error(transparent)]
    File(#[from] KeyFileError),
    #[error(transparent)]
    Request(#[from] ureq::Error),
    #[error("it is not JSON: {0}")]
    NotJson(#[from] serde_json::Error),
    #[error("the answer has no access_token")]
    NoAccessToken,
    #[error("it has no public key for signatures under \"keys\"")]
    NoKeyList,
    #[error("it has no public key for signatures under \"keys\", so all tokens are refused")]
    EmptyKeySet,
}

/// The reason why the OAuth settings of a listener or client are unusable.
#[derive(Debug, thiserror::Error)]
pub enum OAuthError {
    #[error("OAUTHBEARER needs {0}")]
    MissingSetting(&'static str),
    #[error("the address {url} of the OAuth provider begins with none of https://, http:// and file:")]
    UnknownScheme { url: String },
    #[error(transparent)]
    Jaas(#[from] JaasError),
    #[error(transparent)]
    TrustStore(#[from] CertificateStoreError),
    #[error("{origin}: {source}")]
    KeySet { origin: String, source: ProviderError },
}

/// The reason why an [`HttpClient`](crate::HttpClient) cannot be created, or has received no response.
#[derive(Debug, thiserror::Error)]
pub enum HttpClientError {
    #[error("it is no address: {0}")]
    InvalidUrl(#[from] ureq::http::uri::InvalidUri),
    #[error(transparent)]
    TrustStore(#[from] CertificateStoreError),
    #[error(transparent)]
    InvalidRequest(#[from] ureq::http::Error),
    #[error("no answer within {} s", .timeout.as_secs())]
    TimedOut { timeout: Duration },
    #[error(transparent)]
    Io(io::Error),
    #[error(transparent)]
    Transport(ureq::Error),
}
