//! Delegation tokens: short-lived credentials with which a client authenticates as the token's owner (KIP-48,
//! KIP-373).

use super::scram::{Hash, ITERATIONS, ScramCredential};
use super::{ListenerSettings, Secret};
use crate::time::Timestamp;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};

/// A delegation token's metadata. The token's password is not stored, but derived from its id and
/// `delegation.token.secret.key`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationToken {
    /// The principal that a client assumes when it authenticates with this token.
    pub owner: String,
    /// The principal that requested the token.
    pub requester: String,
    /// The principals that may renew or expire the token, in addition to its owner and requester.
    pub renewers: Vec<String>,
    /// The time at which the token was issued.
    pub issued: Timestamp,
    /// The time at which the token expires unless it is renewed.
    pub expires: Timestamp,
    /// The end of the token's maximum lifetime, beyond which it cannot be renewed.
    pub expires_max: Timestamp,
}

impl DelegationToken {
    /// Whether `principal` may describe, renew and expire this token.
    pub fn belongs_to(&self, principal: &str) -> bool {
        self.principals().any(|known| known == principal)
    }

    /// Returns the token's renewers, owner and requester.
    pub fn principals(&self) -> impl Iterator<Item = &String> {
        self.renewers.iter().chain([&self.owner, &self.requester])
    }
}

/// A node's `delegation.token.*` settings: the secret key, the renewal period and the maximum lifetime.
#[derive(Clone, Debug)]
pub struct TokenSettings {
    key: Secret,
    pub(crate) renew_period_ms: i64,
    pub(crate) max_lifetime_ms: i64,
}

impl TokenSettings {
    /// Reads the delegation token settings. Returns `None` if the node has no secret key, which disables
    /// delegation tokens.
    pub fn from_settings(settings: ListenerSettings<'_>) -> Option<Self> {
        Some(Self {
            key: settings.text("delegation.token.secret.key")?.into(),
            renew_period_ms: settings.number("delegation.token.expiry.time.ms"),
            max_lifetime_ms: settings.number("delegation.token.max.lifetime.ms"),
        })
    }

    /// Returns the HMAC of the token with this id. Its base64 encoding is the token's password.
    pub fn hmac(&self, id: &str) -> Secret {
        Secret(Hash::Sha512.hmac(&self.key.0, id.as_bytes()))
    }

    /// Derives the SCRAM credential against which a client that authenticates with the token `id` is verified.
    pub(crate) fn credential(&self, hash: Hash, id: &str) -> ScramCredential {
        let (password, iterations) = (BASE64_STANDARD.encode(self.hmac(id).0), *ITERATIONS.start());
        let salted = hash.salted_password(password.as_bytes(), id.as_bytes(), iterations);
        ScramCredential::new(hash, id.into(), iterations, &salted)
    }
}
