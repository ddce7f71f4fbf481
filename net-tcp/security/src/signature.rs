//! Verifies signatures with the keys of certificates that webpki cannot parse, and names unsupported algorithms
//! for error messages.

use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_parser::asn1_rs::Oid;
use x509_parser::prelude::X509Certificate;
use x509_parser::public_key::PublicKey as ParsedKey;
use yasna::models::TaggedDerValue;

/// A description of the signature algorithms that ring can verify, for error messages.
pub(crate) const SUPPORTED_ALGORITHMS: &str = "RSA from 2048 bits with SHA-256, SHA-384 or SHA-512, ECDSA on P-256 or P-384 with \
                                    SHA-256 or SHA-384, and Ed25519";

/// The OID and name of each signature algorithm that occurs in practice but that ring does not support.
const UNSUPPORTED_SIGNATURES: [(&str, &str); 9] = [
    ("1.2.840.113549.1.1.4", "RSA and MD5"),
    ("1.2.840.113549.1.1.5", "RSA and SHA-1"),
    ("1.2.840.113549.1.1.14", "RSA and SHA-224"),
    ("1.2.840.10040.4.3", "DSA and SHA-1"),
    ("2.16.840.1.101.3.4.3.2", "DSA"),
    ("1.2.840.10045.4.1", "ECDSA and SHA-1"),
    ("1.2.840.10045.4.3.1", "ECDSA and SHA-224"),
    ("1.2.840.10045.4.3.4", "ECDSA and SHA-512"),
    ("1.3.101.113", "Ed448"),
];
const UNSUPPORTED_CURVES: [(&str, &str); 2] = [("1.3.132.0.35", "P-521"), ("1.3.132.0.10", "secp256k1")];
const RSA_BITS_MIN: usize = 2048;

/// A certificate's SubjectPublicKeyInfo (RFC 5280, 4.1).
pub(crate) struct PublicKey {
    pub(crate) algorithm: TaggedDerValue,
    pub(crate) bits: Vec<u8>,
}

impl PublicKey {
    pub(crate) fn from_certificate(certificate: &X509Certificate<'_>) -> Option<Self> {
        let parsed = yasna::parse_der(certificate.public_key().raw, |reader| {
            reader.read_sequence(|fields| {
                let algorithm = fields.next().read_tagged_der()?;
                let (bits, _length) = fields.next().read_bitvec_bytes()?;
                Ok(Self { algorithm, bits })
            })
        });
        parsed.ok()
    }

    /// Whether `signature` is a valid signature of `message` for this public key and `algorithm`.
    pub(crate) fn has_signed(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let is_for_this_key = algorithm.public_key_alg_id().as_ref() == self.algorithm.value();
        is_for_this_key && algorithm.verify_signature(&self.bits, message, signature).is_ok()
    }

    /// Whether the certificate `der` was signed by the private key that belongs to this public key, with one of
    /// `algorithms`.
    pub(crate) fn has_issued(&self, der: &[u8], algorithms: &[&dyn SignatureVerificationAlgorithm]) -> bool {
        let parts = yasna::parse_der(der, |reader| {
            reader.read_sequence(|fields| {
                Ok((
                    fields.next().read_der()?,
                    fields.next().read_tagged_der()?,
                    fields.next().read_bitvec_bytes()?,
                ))
            })
        });
        let Ok((content, signature_algorithm, (signature, _length))) = parts else { return false };
        algorithms.iter().any(|algorithm| {
            algorithm.signature_alg_id().as_ref() == signature_algorithm.value()
                && self.has_signed(*algorithm, &content, &signature)
        })
    }
}

/// Returns the name of the algorithm that signed a certificate, if ring is known not to support it.
pub(crate) fn unsupported_signature(certificate: &X509Certificate<'_>) -> Option<&'static str> {
    lookup_oid_name(&UNSUPPORTED_SIGNATURES, &certificate.signature_algorithm.algorithm)
}

/// Describes a certificate's key type, such as `P-521` or a short RSA key, if ring is known not to support it.
pub(crate) fn unsupported_key(certificate: &X509Certificate<'_>) -> Option<String> {
    let key = certificate.public_key();
    if let Ok(ParsedKey::RSA(rsa)) = key.parsed() {
        let bits = rsa.modulus.iter().skip_while(|byte| **byte == 0).count() * 8;
        return (bits < RSA_BITS_MIN).then(|| format!("RSA with {bits} bits"));
    }
    let curve = key.algorithm.parameters.as_ref()?.as_oid().ok()?;
    lookup_oid_name(&UNSUPPORTED_CURVES, &curve).map(str::to_owned)
}

fn lookup_oid_name(names: &[(&str, &'static str)], oid: &Oid<'_>) -> Option<&'static str> {
    /// The maximum encoded length of an OID that `lookup_oid_name` looks up; the OIDs of all algorithms and
    /// curves that it can name are shorter. An unauthenticated peer controls the length, and the cost of
    /// formatting an OID grows with it.
    const OID_BYTES_MAX: usize = 32;
    if oid.as_bytes().len() > OID_BYTES_MAX {
        return None;
    }
    let oid = oid.to_id_string();
    names.iter().find(|(known, _)| *known == oid).map(|(_, name)| *name)
}
