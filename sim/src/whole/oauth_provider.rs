//! A simulated OAuth provider. It replaces only the verification of signatures, which is in a crate that the
//! simulator does not include.

use highwater_core::security::sasl::{BearerValidator, OAuthClaims, SigningKeyId, TokenRejection};
use highwater_core::time::Timestamp;

/// Accepts the tokens `signed.USER`, and `signed.USER.KEY` for a token that is bound to a record key.
#[derive(Debug)]
pub(crate) struct SimProvider {
    /// The lifetime of a token from its verification on.
    pub(crate) lifetime_ms: i64,
}

impl BearerValidator for SimProvider {
    fn has_keys(&self) -> bool {
        true
    }

    fn verify(&self, token: &str, now: Timestamp) -> Result<OAuthClaims, TokenRejection> {
        let mut claims =
            token.strip_prefix("signed.").ok_or("the signature is wrong")?.split('.').map(str::to_owned);
        let user = claims.next().unwrap_or_default();
        Ok(OAuthClaims {
            user,
            expires: Timestamp(now.0 + self.lifetime_ms),
            key: claims.next(),
            signing_key: SigningKeyId(0),
        })
    }
}
