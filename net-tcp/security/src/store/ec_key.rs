//! Loads EC private keys that omit their public key. RFC 5915 makes the public key optional and Java omits it,
//! but ring requires it.

use crate::certificate::parse;
use crate::signature::PublicKey;
use rustls::crypto::ring::sign::any_ecdsa_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::SigningKey;
use std::sync::Arc;
use yasna::{ASN1Result, BERReaderSeq, Tag, construct_der};

/// Builds a signing key by pairing an EC private key with the public key of each certificate in turn; ring
/// accepts only the matching pair. Returns `None` if no certificate matches.
pub(super) fn with_public_key(
    key: &PrivateKeyDer<'_>,
    certificates: &[CertificateDer<'_>],
) -> Option<Arc<dyn SigningKey>> {
    let secret = match key {
        PrivateKeyDer::Pkcs8(wrapped) => private_scalar(&unwrap_pkcs8(wrapped.secret_pkcs8_der()).ok()?),
        other => private_scalar(other.secret_der()),
    };
    let secret = secret.ok()?;
    certificates.iter().find_map(|certificate| {
        let public = PublicKey::from_certificate(&parse(certificate).ok()?)?;
        any_ecdsa_type(&PrivateKeyDer::Pkcs8(encode_pkcs8(&secret, &public)?.into())).ok()
    })
}

/// Extracts the ECPrivateKey structure from a PKCS #8 PrivateKeyInfo (RFC 5208).
fn unwrap_pkcs8(der: &[u8]) -> ASN1Result<Vec<u8>> {
    yasna::parse_der(der, |reader| {
        reader.read_sequence(|fields| {
            let _version = fields.next().read_u8()?;
            let _algorithm = fields.next().read_der()?;
            let key = fields.next().read_bytes()?;
            skip_rest(fields).map(|()| key)
        })
    })
}

fn private_scalar(ec_private_key: &[u8]) -> ASN1Result<Vec<u8>> {
    yasna::parse_der(ec_private_key, |reader| {
        reader.read_sequence(|fields| {
            let _version = fields.next().read_u8()?;
            let secret = fields.next().read_bytes()?;
            skip_rest(fields).map(|()| secret)
        })
    })
}

fn skip_rest(fields: &mut BERReaderSeq<'_, '_>) -> ASN1Result<()> {
    while fields.read_optional(|field| field.read_der())?.is_some() {}
    Ok(())
}

/// Encodes a PKCS #8 PrivateKeyInfo that contains both the private scalar `secret` and the public key.
fn encode_pkcs8(secret: &[u8], public: &PublicKey) -> Option<Vec<u8>> {
    // A point consists of a format byte and two coordinates. Older Java versions write the private scalar
    // without leading zeros, or with a sign byte.
    let number_bytes = public.bits.len() / 2;
    let digits = &secret[secret.iter().take_while(|byte| **byte == 0).count()..];
    let mut padded = vec![0; number_bytes.checked_sub(digits.len())?];
    padded.extend(digits);
    let ec_private_key = construct_der(|out| {
        out.write_sequence(|fields| {
            fields.next().write_u8(1);
            fields.next().write_bytes(&padded);
            fields.next().write_tagged(Tag::context(1), |out| {
                out.write_bitvec_bytes(&public.bits, public.bits.len() * 8);
            });
        });
    });
    Some(construct_der(|out| {
        out.write_sequence(|fields| {
            fields.next().write_u8(0);
            fields.next().write_tagged_der(&public.algorithm);
            fields.next().write_bytes(&ec_private_key);
        });
    }))
}
