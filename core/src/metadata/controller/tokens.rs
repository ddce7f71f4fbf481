//! Plans the creation, renewal and expiry of delegation tokens (KIP-48).

use super::{Controller, Plan};
use crate::metadata::records::Record;
use crate::security::{DelegationToken, Secret, SecurityRecord, TokenSettings};
use crate::time::Timestamp;
use highwater_protocol::ErrorCode;

/// The maximum number of unexpired delegation tokens. The limit is needed because any user may create tokens.
const TOKENS_MAX: usize = 10_000;
/// The maximum combined length of a delegation token's owner and renewer names, in bytes.
const PRINCIPALS_BYTES_MAX: usize = 4 << 10;

/// The context of a delegation token request: the token settings, the caller and the current time.
#[derive(Clone, Copy, Debug)]
pub struct TokenContext<'a> {
    /// The controller's delegation token settings.
    pub settings: &'a TokenSettings,
    /// The principal that sent the request.
    pub requester: &'a str,
    /// The current wall-clock time.
    pub now: Timestamp,
}

impl TokenContext<'_> {
    /// Returns the time `ms` milliseconds from now, but at most `ms_max` milliseconds from now. A zero or
    /// negative `ms` selects `ms_max`.
    fn expiry_after(self, ms: i64, ms_max: i64) -> Timestamp {
        Timestamp(self.now.0.saturating_add(if ms > 0 { ms.min(ms_max) } else { ms_max }))
    }
}

/// A requested change of a delegation token's expiry time. Each variant holds the request's period in
/// milliseconds.
#[derive(Clone, Copy, Debug)]
pub enum TokenExpiryChange {
    /// A RenewDelegationToken request: the token expires this many milliseconds from now, capped at the
    /// configured renewal period and at the token's maximum lifetime. A zero or negative value selects that
    /// period.
    Renew(i64),
    /// An ExpireDelegationToken request: the token expires this many milliseconds from now, capped at its
    /// maximum lifetime. A negative value removes the token immediately.
    Expire(i64),
}

fn record(id: &str, token: Option<DelegationToken>) -> Record {
    Record::Security(SecurityRecord::Token(id.to_owned(), token))
}

const fn rejected<T>(code: ErrorCode) -> Plan<Result<T, ErrorCode>> {
    Plan { records: Vec::new(), response: Err(code) }
}

impl Controller {
    /// Plans a new delegation token, and the removal of all expired tokens.
    pub fn plan_create_token(
        &self,
        context: TokenContext<'_>,
        id: &str,
        owner: String,
        renewers: Vec<String>,
        lifetime_ms: i64,
    ) -> Plan<Result<DelegationToken, ErrorCode>> {
        if let Err(rejection) = self.check_security_supported() {
            return rejected(rejection.code);
        }
        let principals = || renewers.iter().chain([&owner]);
        if !principals().all(|principal| principal.starts_with("User:")) {
            return rejected(ErrorCode::InvalidPrincipalType);
        }
        let tokens = &self.latest.security().tokens;
        let expired = tokens.iter().filter(|(_, token)| token.expires <= context.now);
        let mut records = Vec::from_iter(expired.map(|(id, _)| record(id, None)));
        if tokens.len() - records.len() >= TOKENS_MAX
            || principals().map(String::len).sum::<usize>() > PRINCIPALS_BYTES_MAX
        {
            return rejected(ErrorCode::PolicyViolation);
        }
        let expires_max = context.expiry_after(lifetime_ms, context.settings.max_lifetime_ms);
        let expires = context.expiry_after(0, context.settings.renew_period_ms).min(expires_max);
        let token = DelegationToken {
            owner,
            requester: context.requester.to_owned(),
            renewers,
            issued: context.now,
            expires,
            expires_max,
        };
        records.push(record(id, Some(token.clone())));
        Plan { records, response: Ok(token) }
    }

    /// Plans a new expiry time for the delegation token with this HMAC, and replies with that time. A negative
    /// `Expire` period removes the token instead. Fails if the token is unknown or the requester may not change
    /// it; an expired token can only be removed.
    pub fn plan_change_token(
        &self,
        context: TokenContext<'_>,
        hmac: &Secret,
        change: TokenExpiryChange,
    ) -> Plan<Result<Timestamp, ErrorCode>> {
        let Some((id, token)) =
            self.latest.security().tokens.iter().find(|(id, _)| context.settings.hmac(id) == *hmac)
        else {
            return rejected(ErrorCode::DelegationTokenNotFound);
        };
        let expires = match change {
            _ if !token.belongs_to(context.requester) => {
                return rejected(ErrorCode::DelegationTokenOwnerMismatch);
            }
            TokenExpiryChange::Expire(..0) => {
                return Plan { records: vec![record(id, None)], response: Ok(context.now) };
            }
            _ if token.expires <= context.now => return rejected(ErrorCode::DelegationTokenExpired),
            TokenExpiryChange::Expire(ms) => context.expiry_after(ms, ms),
            TokenExpiryChange::Renew(ms) => context.expiry_after(ms, context.settings.renew_period_ms),
        };
        let expires = expires.min(token.expires_max);
        Plan {
            records: vec![record(id, Some(DelegationToken { expires, ..token.clone() }))],
            response: Ok(expires),
        }
    }
}
