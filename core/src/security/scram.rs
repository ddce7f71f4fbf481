//! The client and server sides of SCRAM (RFC 5802, KIP-84). As in Kafka, passwords are used as UTF-8 bytes
//! without SASLprep, and channel binding is not supported.

use super::Secret;
use base64::prelude::{BASE64_STANDARD as BASE64, Engine};
use ring::{digest, hmac, pbkdf2};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

/// The permitted range of PBKDF2 iteration counts for a SCRAM credential.
pub const ITERATIONS: RangeInclusive<u32> = 4096..=16384;
/// The length in bytes of the salts that Kafka's tools generate.
pub const SALT_BYTES: usize = 25;
/// The SCRAM extension that marks the user name as the id of a delegation token.
const TOKEN_EXTENSION: &str = "tokenauth=true";

/// The hash function of a SCRAM mechanism. The discriminant is the mechanism's code in Kafka requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[repr(i8)]
pub enum Hash {
    /// SHA-256, for the mechanism SCRAM-SHA-256.
    Sha256 = 1,
    /// SHA-512, for the mechanism SCRAM-SHA-512.
    Sha512 = 2,
}

impl Hash {
    /// All supported SCRAM hash functions.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Returns the hash function for a mechanism code in a Kafka request, or `None` if the code is unknown.
    pub fn of_code(code: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|hash| *hash as i8 == code)
    }

    fn algorithms(self) -> (hmac::Algorithm, pbkdf2::Algorithm) {
        match self {
            Self::Sha256 => (hmac::HMAC_SHA256, pbkdf2::PBKDF2_HMAC_SHA256),
            Self::Sha512 => (hmac::HMAC_SHA512, pbkdf2::PBKDF2_HMAC_SHA512),
        }
    }

    /// Returns the length of the hash function's output in bytes.
    pub fn bytes(self) -> usize {
        self.algorithms().0.digest_algorithm().output_len()
    }

    pub(super) fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        hmac::sign(&hmac::Key::new(self.algorithms().0, key), data).as_ref().to_vec()
    }

    pub(super) fn digest(self, data: &[u8]) -> Secret {
        Secret(digest::digest(self.algorithms().0.digest_algorithm(), data).as_ref().to_vec())
    }

    /// Derives SCRAM's salted password with PBKDF2. A client sends this value to set a user's password.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let mut salted = vec![0; self.bytes()];
        pbkdf2::derive(
            self.algorithms().1,
            NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN),
            salt,
            password,
            &mut salted,
        );
        salted
    }
}

/// The SCRAM credential that a broker stores instead of a password: salt, iteration count, stored key and
/// server key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScramCredential {
    salt: Vec<u8>,
    /// The number of PBKDF2 iterations with which the password was hashed.
    pub iterations: u32,
    stored_key: Secret,
    server_key: Secret,
}

impl ScramCredential {
    /// Derives a credential from a [salted password](Hash::salted_password).
    pub fn new(hash: Hash, salt: Vec<u8>, iterations: u32, salted: &[u8]) -> Self {
        Self {
            salt,
            iterations,
            stored_key: hash.digest(&hash.hmac(salted, b"Client Key")),
            server_key: Secret(hash.hmac(salted, b"Server Key")),
        }
    }

    /// Derives a credential from a password, using the minimum permitted number of iterations.
    pub fn from_password(hash: Hash, password: &Secret, salt: &[u8]) -> Self {
        let iterations = *ITERATIONS.start();
        Self::new(hash, salt.to_vec(), iterations, &hash.salted_password(&password.0, salt, iterations))
    }

    /// Whether this credential was derived from `password`.
    pub(super) fn matches_password(&self, hash: Hash, password: &[u8]) -> bool {
        let salted = hash.salted_password(password, &self.salt, self.iterations);
        Self::new(hash, self.salt.clone(), self.iterations, &salted).stored_key == self.stored_key
    }

    /// Creates a fake credential for an unknown user, which no password matches. The salt derives from `user`
    /// and the secret `key`, so it is the same on every attempt. The salt format and iteration count imitate
    /// `template`, a real user's credential if there is one. The challenge therefore does not reveal whether
    /// the user exists.
    pub(super) fn decoy(hash: Hash, user: &str, key: &[u8], template: Option<&Self>) -> Self {
        let mut salt = Hash::Sha512.hmac(key, &hash.digest(user.as_bytes()).0);
        salt.truncate(template.map_or(SALT_BYTES, |template| template.salt.len()));
        if template.is_none_or(|template| template.salt.is_ascii()) {
            salt = to_alphanumeric(&salt).into_bytes();
        }
        let (iterations, zeroes) = (
            template.map_or(*ITERATIONS.start(), |template| template.iterations),
            Secret(vec![0; hash.bytes()]),
        );
        Self { salt, iterations, stored_key: zeroes.clone(), server_key: zeroes }
    }

    /// XORs `key` with SCRAM's client signature of `transcript`, the exchange's messages (`AuthMessage` in RFC
    /// 5802). This turns a client key into a client proof, and a proof back into the key.
    fn xor_client_signature(&self, hash: Hash, transcript: &str, key: &[u8]) -> Vec<u8> {
        hash.hmac(&self.stored_key.0, transcript.as_bytes()).iter().zip(key).map(|(a, b)| a ^ b).collect()
    }

    fn server_final(&self, hash: Hash, transcript: &str) -> String {
        format!("v={}", BASE64.encode(hash.hmac(&self.server_key.0, transcript.as_bytes())))
    }
}

const USER_NAME_BYTES_MAX: usize = 255;

/// The reason why a SCRAM user cannot have a name. The broker sends the message to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UserNameError {
    #[error("The name of a user has 1 to {USER_NAME_BYTES_MAX} characters.")]
    Length,
    #[error(
        "The name of a SCRAM user can have only printable ASCII characters: clients do not agree on how to \
         send others."
    )]
    NotPrintableAscii,
    #[error("{0} has a meaning in ACLs, so no user can have this name.")]
    Reserved(String),
}

/// Checks that `user` is a valid name for a SCRAM user.
pub(crate) fn check_user_name(user: &str) -> Result<(), UserNameError> {
    if !(1..=USER_NAME_BYTES_MAX).contains(&user.len()) {
        Err(UserNameError::Length)
    } else if !user.chars().all(|c| c.is_ascii_graphic() || c == ' ') {
        Err(UserNameError::NotPrintableAscii)
    } else if matches!(user, "*" | "ANONYMOUS") {
        Err(UserNameError::Reserved(user.to_owned()))
    } else {
        Ok(())
    }
}

/// Maps each random byte to one of the characters `0-9` and `a-z`.
pub fn to_alphanumeric(random: &[u8]) -> String {
    random.iter().filter_map(|byte| char::from_digit(u32::from(byte % 36), 36)).collect()
}

/// Splits off the GS2 header with which SCRAM and OAUTHBEARER messages start (RFC 5801). Returns the
/// authorization id, if any, and the rest of the message, or `None` if the header is malformed.
pub(super) fn split_header(message: &str) -> Option<(Option<String>, &str)> {
    let (authorization_id, rest) = message.strip_prefix(['n', 'y'])?.strip_prefix(',')?.split_once(',')?;
    let authorization_id =
        if authorization_id.is_empty() { "" } else { authorization_id.strip_prefix("a=")? };
    Some((Some(unescape_name(authorization_id)?).filter(|name| !name.is_empty()), rest))
}

fn unescape_name(name: &str) -> Option<String> {
    let is_valid = name.split('=').skip(1).all(|rest| rest.starts_with("2C") || rest.starts_with("3D"));
    is_valid.then(|| name.replace("=2C", ",").replace("=3D", "="))
}

/// The SCRAM client-first message, from which both client and broker compute the rest of the exchange.
#[derive(Clone, Debug)]
pub struct ClientFirstMessage {
    /// The user name, or the id of a delegation token.
    pub user: String,
    /// Whether `user` is the id of a delegation token rather than a user name.
    pub is_token: bool,
    header: String,
    bare: String,
    nonce: String,
}

impl ClientFirstMessage {
    /// Creates the message with which a client starts a SCRAM exchange. If `is_token` is set, `user` is the id
    /// of a delegation token rather than a user name.
    pub fn new(user: &str, is_token: bool, nonce: String) -> Self {
        let extension = if is_token { format!(",{TOKEN_EXTENSION}") } else { String::new() };
        let bare = format!("n={},r={nonce}{extension}", user.replace('=', "=3D").replace(',', "=2C"));
        Self { user: user.to_owned(), is_token, header: "n,,".to_owned(), bare, nonce }
    }

    /// Returns the client-first message in its wire format.
    pub fn message(&self) -> String {
        format!("{}{}", self.header, self.bare)
    }

    /// Parses a client-first message, ignoring unknown extensions. Returns `None` if the message is invalid.
    pub fn parse(message: &str) -> Option<Self> {
        let (authorization_id, bare) = split_header(message)?;
        let mut fields = bare.split(',');
        let user = unescape_name(fields.next()?.strip_prefix("n=")?)?;
        let nonce = fields.next()?.strip_prefix("r=")?.to_owned();
        let is_token = fields.any(|field| field.eq_ignore_ascii_case(TOKEN_EXTENSION));
        let header = message[..message.len() - bare.len()].to_owned();
        let is_valid =
            !user.is_empty() && !nonce.is_empty() && authorization_id.is_none_or(|other| other == user);
        is_valid.then(|| Self { user, is_token, header, bare: bare.to_owned(), nonce })
    }

    /// Returns the broker's challenge (the server-first message), with the combined nonce, the salt and the
    /// iteration count.
    pub(crate) fn challenge(&self, credential: &ScramCredential, server_nonce: &str) -> String {
        format!(
            "r={}{server_nonce},s={},i={}",
            self.nonce,
            BASE64.encode(&credential.salt),
            credential.iterations
        )
    }

    /// Computes the client's response to `challenge`. Returns the client-final message and the server-final
    /// message that the broker must send to prove its identity, or `None` if the challenge is invalid.
    pub fn prove(&self, hash: Hash, password: &Secret, challenge: &str) -> Option<(String, String)> {
        // Bound the iteration count, so that a broker can neither obtain a weak hash of the password nor
        // exhaust the client's CPU.
        const ACCEPTED_ITERATIONS: RangeInclusive<u32> = *ITERATIONS.start()..=1 << 20;
        let mut fields = challenge.split(',');
        let nonce = fields.next()?.strip_prefix("r=").filter(|nonce| nonce.starts_with(&self.nonce))?;
        let salt = BASE64.decode(fields.next()?.strip_prefix("s=")?).ok()?;
        let iterations =
            fields.next()?.strip_prefix("i=")?.parse().ok().filter(|n| ACCEPTED_ITERATIONS.contains(n))?;
        let salted = hash.salted_password(&password.0, &salt, iterations);
        let credential = ScramCredential::new(hash, salt, iterations, &salted);
        let without_proof = format!("c={},r={nonce}", BASE64.encode(&self.header));
        let transcript = format!("{},{challenge},{without_proof}", self.bare);
        let proof = credential.xor_client_signature(hash, &transcript, &hash.hmac(&salted, b"Client Key"));
        Some((
            format!("{without_proof},p={}", BASE64.encode(proof)),
            credential.server_final(hash, &transcript),
        ))
    }

    /// Verifies the proof in the client-final message. Returns the server-final message, or `None` if the
    /// message is malformed or the proof is wrong.
    pub(crate) fn verify(
        &self,
        hash: Hash,
        credential: &ScramCredential,
        challenge: &str,
        client_final: &str,
    ) -> Option<String> {
        let (without_proof, proof) = client_final.rsplit_once(",p=")?;
        let proof = BASE64.decode(proof).ok().filter(|proof| proof.len() == hash.bytes())?;
        let nonce = challenge.split(',').next()?.strip_prefix("r=")?;
        // librdkafka before 2.6.1 prepends its own nonce a second time.
        without_proof.strip_prefix("c=")?.split(',').nth(1)?.strip_prefix("r=")?.strip_suffix(nonce)?;
        let transcript = format!("{},{challenge},{without_proof}", self.bare);
        let key = credential.xor_client_signature(hash, &transcript, &proof);
        (hash.digest(&key) == credential.stored_key).then(|| credential.server_final(hash, &transcript))
    }
}
