//! A minimal certificate authority that issues TLS certificates for clusters without an existing PKI.

use highwater_client::random_text;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::ops::Range;
use std::time::SystemTime;

/// A certificate authority with its private key. All keys that it generates are ECDSA P-256, which every Kafka
/// client supports.
#[derive(Debug)]
pub struct CertificateAuthority(Issuer<'static, KeyPair>);

impl CertificateAuthority {
    /// Creates a self-signed certificate authority. Returns its certificate and its private key, both as PEM.
    pub fn create(validity: Range<SystemTime>) -> Result<(String, String), rcgen::Error> {
        // The random suffix distinguishes this CA from those of other clusters in error messages.
        let mut params = params(&format!("Highwater authority {}", &random_text()[..6]), &[], validity)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
    }

    /// Loads a certificate authority from its PEM certificate and PEM private key.
    pub fn open(certificate: &str, key: &str) -> Result<Self, rcgen::Error> {
        Issuer::from_ca_cert_pem(certificate, KeyPair::from_pem(key)?).map(Self)
    }

    /// Generates a key and issues a certificate for `CN=name`, and returns both as one PEM text. If `hosts` is
    /// empty, the certificate is valid only for client authentication.
    pub fn issue(
        &self,
        name: &str,
        hosts: &[String],
        validity: Range<SystemTime>,
    ) -> Result<String, rcgen::Error> {
        let mut params = params(name, hosts, validity)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.extended_key_usages.extend((!hosts.is_empty()).then_some(ExtendedKeyUsagePurpose::ServerAuth));
        let key = KeyPair::generate()?;
        Ok(key.serialize_pem() + &params.signed_by(&key, &self.0)?.pem())
    }
}

fn params(
    name: &str,
    hosts: &[String],
    validity: Range<SystemTime>,
) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (validity.start.into(), validity.end.into());
    Ok(params)
}
