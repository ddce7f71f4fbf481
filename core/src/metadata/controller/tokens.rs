//! Creates, renews and ends delegation tokens (KIP-48).

use super::{Controller, Plan};
use crate::metadata::records::Record;
use crate::security::{DelegationToken, Secret, SecurityRecord, TokenSettings};
use crate::time::Timestamp;
use highwater_protocol::ErrorCode;

/// Any user may ask for tokens, so their number and their size have limits.
const TOKENS_MAX: usize = 10_000;
const PRINCIPALS_BYTES_MAX: usize = 4 << 10;

/// Who asks about a token, and when.
#[derive(Clone, Copy, Debug)]
pub struct TokenContext<'a> {
    /// The controller's settings.
    pub settings: &'a TokenSettings,
    /// The principal of the request.
    pub requester: &'a str,
    /// The time.
    pub now: Timestamp,
}

impl TokenContext<'_> {
    /// The end of a time that a client has asked for. One that is not positive stands for the longest.
    fn after(self, ms: i64, ms_max: i64) -> Timestamp {
        Timestamp(self.now.0.saturating_add(if ms > 0 { ms.min(ms_max) } else { ms_max }))
    }
}

/// A change of when a token expires, with the milliseconds of the request.
#[derive(Clone, Copy, Debug)]
pub enum TokenChange {
    /// RenewDelegationToken
    Renew(i64),
    /// ExpireDelegationToken; below zero the token goes at once.
    Expire(i64),
}

fn record(id: &str, token: Option<DelegationToken>) -> Record {
    Record::Security(SecurityRecord::Token(id.to_owned(), token))
}

const fn refused<T>(code: ErrorCode) -> Plan<Result<T, ErrorCode>> {
    Plan { records: Vec::new(), response: Err(code) }
}

impl Controller {
    /// Plans a new token, and the removal of those that have expired.
    pub fn plan_create_token(
        &self,
        context: TokenContext<'_>,
        id: &str,
        owner: String,
        renewers: Vec<String>,
        lifetime_ms: i64,
    ) -> Plan<Result<DelegationToken, ErrorCode>> {
        if let Err(refusal) = self.check_takes_security() {
            return refused(refusal.code);
        }
        let principals = || renewers.iter().chain([&owner]);
        if !principals().all(|principal| principal.starts_with("User:")) {
            return refused(ErrorCode::InvalidPrincipalType);
        }
        let tokens = &self.latest.security().tokens;
        let expired = tokens.iter().filter(|(_, token)| token.expires <= context.now);
        let mut records = Vec::from_iter(expired.map(|(id, _)| record(id, None)));
        if tokens.len() - records.len() >= TOKENS_MAX
            || principals().map(String::len).sum::<usize>() > PRINCIPALS_BYTES_MAX
        {
            return refused(ErrorCode::PolicyViolation);
        }
        let expires_max = context.after(lifetime_ms, context.settings.lifetime_ms);
        let expires = context.after(0, context.settings.period_ms).min(expires_max);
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

    /// Plans another end for the token with this HMAC, and answers with it.
    pub fn plan_change_token(
        &self,
        context: TokenContext<'_>,
        hmac: &Secret,
        change: TokenChange,
    ) -> Plan<Result<Timestamp, ErrorCode>> {
        let Some((id, token)) =
            self.latest.security().tokens.iter().find(|(id, _)| context.settings.hmac(id) == *hmac)
        else {
            return refused(ErrorCode::DelegationTokenNotFound);
        };
        let expires = match change {
            _ if !token.belongs_to(context.requester) => {
                return refused(ErrorCode::DelegationTokenOwnerMismatch);
            }
            TokenChange::Expire(..0) => {
                return Plan { records: vec![record(id, None)], response: Ok(context.now) };
            }
            _ if token.expires <= context.now => return refused(ErrorCode::DelegationTokenExpired),
            TokenChange::Expire(ms) => context.after(ms, ms),
            TokenChange::Renew(ms) => context.after(ms, context.settings.period_ms),
        };
        let expires = expires.min(token.expires_max);
        Plan {
            records: vec![record(id, Some(DelegationToken { expires, ..token.clone() }))],
            response: Ok(expires),
        }
    }
}
