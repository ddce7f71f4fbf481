//! Verifies the signature of a JSON Web Token (RFC 7515) with an identity provider's public keys (RFC 7517, RFC
//! 7518).

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use highwater_core::security::quoted;
use highwater_core::security::sasl::SigningKeyId;
use p521::ecdsa::signature::Verifier;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;
use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

const TOKEN_BYTES_MAX: usize = 64 << 10;
/// The maximum number of keys to try for one token. A token without a `kid` header can match many keys.
const KEYS_TRIED_MAX: usize = 8;

/// The reason why a JSON Web Token is rejected before its claims are read.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum TokenError {
    Malformed,
    /// The JSON Web Token's header has a `crit` field, which lists extensions that a verifier must understand.
    /// No extension is supported.
    Critical,
    /// The identity provider has no key that matches the JSON Web Token's key id and algorithm.
    NoKey {
        id: Option<String>,
        algorithm: String,
    },
    WrongSignature,
}

impl TokenError {
    /// Whether a key that the provider has published since the last download could verify the token. If the
    /// provider omits or reuses key ids, a wrong signature is the only sign of a new key.
    pub(crate) fn may_need_new_key(&self) -> bool {
        match self {
            Self::Malformed | Self::Critical => false,
            Self::NoKey { algorithm, .. } => {
                ["RS", "PS", "ES", "EdDSA"].iter().any(|family| algorithm.starts_with(family))
            }
            Self::WrongSignature => true,
        }
    }
}

impl fmt::Display for TokenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Malformed => f.write_str("the token is not a signed JWT of at most 64 KiB"),
            Self::Critical => f.write_str("the token's header demands an unknown extension in crit"),
            Self::NoKey { id, algorithm } => {
                write!(f, "the token is signed with {}", quoted(algorithm))?;
                match id {
                    Some(id) => write!(f, " by the unknown key {}", quoted(id)),
                    None => f.write_str(", and the provider has no such key"),
                }
            }
            Self::WrongSignature => f.write_str("the token's signature is wrong"),
        }
    }
}

enum KeyMaterial {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// A point on P-256, P-384 or Ed25519. The curve determines the algorithm.
    Curve(UnparsedPublicKey<Vec<u8>>),
    P521(p521::ecdsa::VerifyingKey),
}

/// An identity provider's public key for verifying token signatures.
pub(crate) struct JsonWebKey {
    id: Option<String>,
    /// The `alg` header values that are allowed with this key. The restriction prevents a token from having the
    /// key's bytes interpreted under another algorithm.
    algorithms: &'static [&'static str],
    material: KeyMaterial,
    pub(crate) fingerprint: SigningKeyId,
}

impl fmt::Debug for JsonWebKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JsonWebKey").field("id", &self.id).finish_non_exhaustive()
    }
}

impl JsonWebKey {
    /// Parses one entry of a JSON Web Key Set. Returns `None` for malformed or unsupported keys, for encryption
    /// keys, and for symmetric keys, with which any reader of the set could sign tokens.
    pub(crate) fn from_json(jwk: &Value) -> Option<Self> {
        if jwk["use"] == "enc" {
            return None;
        }
        let number = |name: &str| decode_number(jwk[name].as_str()?);
        let point = |bytes| {
            Some([&[4][..], &left_pad(&number("x")?, bytes)?, &left_pad(&number("y")?, bytes)?].concat())
        };
        let curve = |algorithm, key| KeyMaterial::Curve(UnparsedPublicKey::new(algorithm, key));
        let (algorithms, material): (&'static [&str], _) = match (jwk["kty"].as_str()?, jwk["crv"].as_str()) {
            ("RSA", _) => (
                &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"],
                KeyMaterial::Rsa(RsaPublicKeyComponents { n: number("n")?, e: number("e")? }),
            ),
            ("EC", Some("P-256")) => (&["ES256"], curve(&signature::ECDSA_P256_SHA256_FIXED, point(32)?)),
            ("EC", Some("P-384")) => (&["ES384"], curve(&signature::ECDSA_P384_SHA384_FIXED, point(48)?)),
            ("EC", Some("P-521")) => {
                (&["ES512"], KeyMaterial::P521(p521::ecdsa::VerifyingKey::from_sec1_bytes(&point(66)?).ok()?))
            }
            ("OKP", Some("Ed25519")) => {
                (&["EdDSA"], curve(&signature::ED25519, left_pad(&number("x")?, 32)?))
            }
            _ => return None,
        };
        let fingerprint = SigningKeyId(
            BuildHasherDefault::<DefaultHasher>::new().hash_one(["n", "e", "x", "y"].map(number)),
        );
        Some(Self { id: jwk["kid"].as_str().map(str::to_owned), algorithms, material, fingerprint })
    }

    fn has_signed(&self, algorithm: &str, message: &str, signature: &str) -> bool {
        let message = message.as_bytes();
        let canonical = BASE64_URL_SAFE_NO_PAD.decode(signature).ok();
        match &self.material {
            KeyMaterial::Rsa(key) => canonical
                .zip(rsa_parameters(algorithm))
                .is_some_and(|(signature, parameters)| key.verify(parameters, message, &signature).is_ok()),
            KeyMaterial::Curve(key) => {
                canonical.is_some_and(|signature| key.verify(message, &signature).is_ok())
            }
            KeyMaterial::P521(key) => decode(signature)
                .and_then(|bytes| p521::ecdsa::Signature::from_slice(&bytes).ok())
                .is_some_and(|signature| key.verify(message, &signature).is_ok()),
        }
    }
}

/// Returns the padding and digest of an RSA `alg` header value (RFC 7518, 3.3 and 3.5).
fn rsa_parameters(algorithm: &str) -> Option<&'static RsaParameters> {
    match algorithm {
        "RS256" => Some(&signature::RSA_PKCS1_2048_8192_SHA256),
        "RS384" => Some(&signature::RSA_PKCS1_2048_8192_SHA384),
        "RS512" => Some(&signature::RSA_PKCS1_2048_8192_SHA512),
        "PS256" => Some(&signature::RSA_PSS_2048_8192_SHA256),
        "PS384" => Some(&signature::RSA_PSS_2048_8192_SHA384),
        "PS512" => Some(&signature::RSA_PSS_2048_8192_SHA512),
        _ => None,
    }
}

/// A token whose signature is correct.
pub(crate) struct SignedToken {
    pub(crate) claims: Value,
    pub(crate) signing_key: SigningKeyId,
}

/// Verifies that one of `keys` signed the token, and returns the token's claims without validating them.
pub(crate) fn verify_signature(token: &str, keys: &[JsonWebKey]) -> Result<SignedToken, TokenError> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(TokenError::Malformed);
    }
    let (message, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
    let (header, claims) = message.split_once('.').ok_or(TokenError::Malformed)?;
    let header = decode_object(header)?;
    if header.get("crit").is_some() {
        return Err(TokenError::Critical);
    }
    let algorithm = header["alg"].as_str().ok_or(TokenError::Malformed)?;
    let id = header["kid"].as_str();
    let is_match =
        |key: &&JsonWebKey| key.algorithms.contains(&algorithm) && (id.is_none() || key.id.as_deref() == id);
    let candidates = Vec::from_iter(keys.iter().filter(is_match).take(KEYS_TRIED_MAX));
    if candidates.is_empty() {
        return Err(TokenError::NoKey { id: id.map(str::to_owned), algorithm: algorithm.to_owned() });
    }
    let key = candidates.iter().find(|key| key.has_signed(algorithm, message, signature));
    let signing_key = key.ok_or(TokenError::WrongSignature)?.fingerprint;
    Ok(SignedToken { claims: decode_object(claims)?, signing_key })
}

fn decode_object(part: &str) -> Result<Value, TokenError> {
    let value = decode(part).and_then(|bytes| serde_json::from_slice::<Value>(&bytes).ok());
    value.filter(Value::is_object).ok_or(TokenError::Malformed)
}

/// Decodes base64url. Also accepts padding and the standard base64 alphabet, which some providers use.
fn decode(text: &str) -> Option<Vec<u8>> {
    BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=').replace('+', "-").replace('/', "_")).ok()
}

/// Decodes a base64url big-endian integer and strips its leading zeros. Providers written in Java prepend a
/// sign byte (RFC 7518, 6.3.1.1).
fn decode_number(text: &str) -> Option<Vec<u8>> {
    Some(decode(text)?.into_iter().skip_while(|byte| *byte == 0).collect())
}

fn left_pad(number: &[u8], bytes: usize) -> Option<Vec<u8>> {
    Some([&vec![0; bytes.checked_sub(number.len())?], number].concat())
}
