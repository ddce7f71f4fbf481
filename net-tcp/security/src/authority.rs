//! A certificate authority for a cluster that has none.

use highwater_client::random_text;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use std::ops::Range;
use std::time::SystemTime;

/// An authority with its private key. All keys are ECDSA P-256, which every client knows.
#[derive(Debug)]
pub struct Authority(Issuer<'static, KeyPair>);

impl Authority {
    /// Makes one. Returns its certificate and its key as PEM.
    pub fn create(valid: Range<SystemTime>) -> Result<(String, String), rcgen::Error> {
        // A name of its own tells it from the authorities of other clusters in messages.
        let mut params = params(&format!("Highwater authority {}", &random_text()[..6]), &[], valid)?;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key = KeyPair::generate()?;
        Ok((params.self_signed(&key)?.pem(), key.serialize_pem()))
    }

    /// The one with this certificate and key.
    pub fn open(certificate: &str, key: &str) -> Result<Self, rcgen::Error> {
        Issuer::from_ca_cert_pem(certificate, KeyPair::from_pem(key)?).map(Self)
    }

    /// A new key and its certificate for `CN=name`, as one PEM text. Without hosts it is good only for a client.
    pub fn issue(
        &self,
        name: &str,
        hosts: &[String],
        valid: Range<SystemTime>,
    ) -> Result<String, rcgen::Error> {
        let mut params = params(name, hosts, valid)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.extended_key_usages.extend((!hosts.is_empty()).then_some(ExtendedKeyUsagePurpose::ServerAuth));
        let key = KeyPair::generate()?;
        Ok(key.serialize_pem() + &params.signed_by(&key, &self.0)?.pem())
    }
}

fn params(name: &str, hosts: &[String], valid: Range<SystemTime>) -> Result<CertificateParams, rcgen::Error> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    (params.not_before, params.not_after) = (valid.start.into(), valid.end.into());
    Ok(params)
}
