//! Verifies the bearer tokens of HTTP requests while the OAuth provider rotates its keys.

use super::NodeSecurity;
use highwater_core::security::sasl::{BearerValidator, OAuthClaims, SigningKeyId, TokenRejection};
use std::sync::Arc;
use std::time::Duration;

/// How long a request with an unknown signing key waits for the provider's keys. It exceeds the validator's
/// minimum interval between downloads.
const KEY_RELOAD_TIMEOUT: Duration = Duration::from_secs(5);
const KEY_RELOAD_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The key that signed a client's OAuth token. The client's session ends if the provider withdraws the key.
#[derive(Clone, Debug)]
pub(super) struct SigningKey {
    pub(super) validator: Arc<dyn BearerValidator>,
    pub(super) id: SigningKeyId,
}

impl SigningKey {
    pub(super) fn is_withdrawn(&self) -> bool {
        self.validator.is_withdrawn(self.id)
    }
}

/// The result of [`NodeSecurity::verify_token`].
pub(super) enum TokenOutcome {
    Accepted(OAuthClaims, SigningKey),
    /// The token is invalid. Clients treat this as final.
    Rejected(TokenRejection),
    /// The token may belong to a key that this node cannot download at present. Clients should retry.
    KeysUnavailable,
}

impl NodeSecurity {
    /// Accepts a token if any of `validators` does. An unknown signing key causes a rejection only after a reload
    /// that started after the token arrived (OpenID Connect Core, section 10.1.1).
    pub(super) async fn verify_token(
        &self,
        validators: &[Arc<dyn BearerValidator>],
        token: &str,
    ) -> TokenOutcome {
        let verify = |validator: &Arc<dyn BearerValidator>| {
            validator.verify(token, self.view.clock().timestamp()).map(|claims| {
                let key = SigningKey { validator: validator.clone(), id: claims.signing_key };
                TokenOutcome::Accepted(claims, key)
            })
        };
        let mut rejections = Vec::new();
        let mut reloading = Vec::new();
        for validator in validators {
            match verify(validator) {
                Ok(accepted) => return accepted,
                Err(TokenRejection::UnknownKey { awaited_version, .. }) => {
                    reloading.push((validator, awaited_version));
                }
                Err(rejection) => rejections.push(rejection),
            }
        }
        let clock = self.view.clock().steady();
        let deadline = clock.mono() + KEY_RELOAD_TIMEOUT;
        while !reloading.is_empty() && clock.mono() < deadline {
            clock.sleep(KEY_RELOAD_POLL_INTERVAL).await;
            let reloaded =
                reloading.extract_if(.., |(validator, version)| validator.key_set_version() >= *version);
            for (validator, _) in reloaded {
                match verify(validator) {
                    Ok(accepted) => return accepted,
                    Err(rejection) => rejections.push(rejection),
                }
            }
        }
        match rejections.into_iter().next() {
            Some(rejection) if reloading.is_empty() => TokenOutcome::Rejected(rejection),
            _ => TokenOutcome::KeysUnavailable,
        }
    }
}
