//! Delegation tokens: short-lived passwords that act as their owner (KIP-48, KIP-373).

use super::scram::{Credential, Hash, ITERATIONS};
use super::{ListenerSettings, Secret};
use crate::time::Timestamp;
use base64::prelude::{BASE64_STANDARD, Engine};
use serde::{Deserialize, Serialize};

/// A token. Its password is not stored: it follows from its id and `delegation.token.secret.key`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationToken {
    /// The principal as which it acts.
    pub owner: String,
    /// Who has asked for it.
    pub requester: String,
    /// Who else may renew and end it.
    pub renewers: Vec<String>,
    /// When it was made.
    pub issued: Timestamp,
    /// When it ends unless it is renewed.
    pub expires: Timestamp,
    /// When it ends in any case.
    pub expires_max: Timestamp,
}

impl DelegationToken {
    /// Whether this principal may see, renew and end it.
    pub fn belongs_to(&self, principal: &str) -> bool {
        self.principals().any(|known| known == principal)
    }

    /// Everybody whom it names.
    pub fn principals(&self) -> impl Iterator<Item = &String> {
        self.renewers.iter().chain([&self.owner, &self.requester])
    }
}

/// The settings `delegation.token.*`.
#[derive(Clone, Debug)]
pub struct TokenSettings {
    key: Secret,
    pub(crate) period_ms: i64,
    pub(crate) lifetime_ms: i64,
}

impl TokenSettings {
    /// `None` if the node has no key, and so no tokens.
    pub fn of(settings: ListenerSettings<'_>) -> Option<Self> {
        Some(Self {
            key: settings.text("delegation.token.secret.key")?.into(),
            period_ms: settings.number("delegation.token.expiry.time.ms"),
            lifetime_ms: settings.number("delegation.token.max.lifetime.ms"),
        })
    }

    /// The HMAC of a token. In base64 it is the password.
    pub fn hmac(&self, id: &str) -> Secret {
        Secret(Hash::Sha512.hmac(&self.key.0, id.as_bytes()))
    }

    /// What a SCRAM login with the token of this id is checked against.
    pub(crate) fn credential(&self, hash: Hash, id: &str) -> Credential {
        let (password, iterations) = (BASE64_STANDARD.encode(self.hmac(id).0), *ITERATIONS.start());
        let salted = hash.salted_password(password.as_bytes(), id.as_bytes(), iterations);
        Credential::new(hash, id.into(), iterations, &salted)
    }
}
