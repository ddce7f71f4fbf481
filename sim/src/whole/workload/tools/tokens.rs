//! A user creates a delegation token, renews it, authenticates with it, and tries again after it has expired
//! (O63, O64).

use super::users::PASSWORD;
use super::{APPLY_TIME_MAX, AdminTool, FORWARD_RETRY_DELAY, OK};
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_client::{Connection, Login};
use highwater_core::security::scram::Hash;
use highwater_protocol::ErrorCode::{
    DelegationTokenAuthorizationFailed, DelegationTokenExpired, DelegationTokenNotFound,
    DelegationTokenOwnerMismatch, DelegationTokenRequestNotAllowed, InvalidPrincipalType,
};
use highwater_protocol::{Request, messages as wire};

/// The value of `delegation.token.expiry.time.ms` on the simulated nodes.
const EXPIRY_PERIOD_MS: i64 = 60_000;

const LIFETIME_MS: i64 = 90_000;

/// An authenticated user's connection for delegation token requests. Tokens expire by the wall clock, so the
/// session discards responses once any node's wall clock has been changed.
pub(super) struct UserSession {
    connection: Connection,
    clock_changes: u64,
}

impl UserSession {
    pub(super) async fn open(tool: &AdminTool, login: &Login) -> Option<Self> {
        let clock_changes = tool.client.world.history().clocks.changes_if_all_correct()?;
        Some(Self { connection: tool.log_in(login).await?, clock_changes })
    }

    /// Returns `None` if a wall clock is wrong or has jumped since the session was opened. Tokens expire by the
    /// wall clock, so responses cannot be checked after a jump.
    fn require_unchanged_clocks(&self, tool: &AdminTool) -> Option<()> {
        (tool.client.world.history().clocks.changes_if_all_correct()? == self.clock_changes).then_some(())
    }

    /// Sends a request. Returns `None` if no response arrives, if a wall clock has jumped, or if the response
    /// arrives after `APPLY_TIME_MAX`, because the broker's metadata may then not reflect the request yet.
    pub(super) async fn send<R: Request<Response: Send> + Sync>(
        &self,
        tool: &AdminTool,
        request: &R,
    ) -> Option<R::Response> {
        let sent_at = tool.client.world.now();
        let response = self.connection.send(request).await.ok()?;
        self.require_unchanged_clocks(tool)?;
        (tool.client.world.now().since(sent_at) < APPLY_TIME_MAX).then_some(response)
    }

    /// Expires a valid token, and checks that the request succeeds. If the broker had time to forward the
    /// request twice, also accepts the errors of a second execution, which finds the token expired or removed.
    pub(super) async fn expire(
        &self,
        tool: &AdminTool,
        request: &wire::ExpireDelegationTokenRequest,
    ) -> Option<()> {
        let sent_at = tool.client.world.now();
        let code = self.send(tool, request).await?.error_code;
        let is_second_execution = tool.client.world.now().since(sent_at) >= FORWARD_RETRY_DELAY
            && matches!(code, DelegationTokenNotFound | DelegationTokenExpired);
        tool.expect_codes("the expiry of a token", [code], &[if is_second_execution { code } else { OK }])
    }
}

pub(super) fn creation(owner: Option<&str>, renewer_type: &str) -> wire::CreateDelegationTokenRequest {
    let renewers = ["dora", "emil"].map(|name| wire::CreatableRenewers {
        principal_type: renewer_type.into(),
        principal_name: name.into(),
    });
    wire::CreateDelegationTokenRequest {
        owner_principal_type: owner.map(|_| "User".into()),
        owner_principal_name: owner.map(str::to_owned),
        renewers: renewers.into(),
        max_lifetime_ms: LIFETIME_MS,
    }
}

/// Checks that DescribeDelegationToken, sent by `user` with the filter `owners`, lists the token `id` if and
/// only if `expected` is true.
pub(super) async fn expect_listed(
    tool: &AdminTool,
    user: &UserSession,
    owners: Option<[&str; 2]>,
    id: &str,
    expected: bool,
) -> Option<()> {
    let owner = |name: &str| wire::DescribeDelegationTokenOwner {
        principal_type: "User".into(),
        principal_name: name.into(),
    };
    let request =
        wire::DescribeDelegationTokenRequest { owners: owners.map(|names| names.map(owner).into()) };
    let response = user.send(tool, &request).await?;
    tool.expect_codes("the list of tokens", [response.error_code], &[OK])?;
    tool.expect(
        &format!("{owners:?} have the token"),
        response.tokens.iter().any(|token| token.token_id == id),
        expected,
    )
}

/// Creates, lists, renews, uses and expires a delegation token, and checks that invalid or unauthorized
/// requests are rejected.
pub(super) async fn token_lifecycle(tool: &mut AdminTool) -> Option<()> {
    check_anonymous_is_rejected(tool).await?;
    let ada = UserSession::open(tool, &Login::Plain("ada".into(), PASSWORD.into())).await?;
    let response = ada.send(tool, &creation(None, "Group")).await?;
    tool.expect_codes("a renewer that is not a user", [response.error_code], &[InvalidPrincipalType])?;
    let response = ada.send(tool, &creation(Some("carol"), "User")).await?;
    // No ACL names a user or a token.
    let is_unprotected = tool.allows_unprotected()?;
    let expected = if is_unprotected { OK } else { DelegationTokenAuthorizationFailed };
    tool.expect_codes("a token for another user", [response.error_code], &[expected])?;

    let token = ada.send(tool, &creation(None, "User")).await?;
    tool.expect_codes("a new token", [token.error_code], &[OK])?;
    let lifetimes =
        [token.expiry_timestamp_ms, token.max_timestamp_ms].map(|end| end - token.issue_timestamp_ms);
    tool.expect(
        "the owner and the lifetimes of a token",
        (&*token.principal_name, lifetimes),
        ("ada", [EXPIRY_PERIOD_MS, LIFETIME_MS]),
    )?;
    expect_listed(tool, &ada, Some(["dora", "nobody"]), &token.token_id, true).await?;
    expect_listed(tool, &ada, Some(["carol", "nobody"]), &token.token_id, false).await?;

    let renewal = wire::RenewDelegationTokenRequest { hmac: token.hmac.clone(), renew_period_ms: 70_000 };
    let renewed = ada.send(tool, &renewal).await?;
    tool.expect_codes("a renewal", [renewed.error_code], &[OK])?;
    let is_within =
        (token.expiry_timestamp_ms..=token.max_timestamp_ms).contains(&renewed.expiry_timestamp_ms);
    tool.expect("a renewal ends later, and within the lifetime", is_within, true)?;
    if tool.client.rng.happens(300) {
        let carol =
            UserSession::open(tool, &Login::Scram(Hash::Sha256, "carol".into(), PASSWORD.into())).await?;
        let response = carol.send(tool, &renewal).await?;
        tool.expect_codes(
            "a renewal by an unrelated user",
            [response.error_code],
            &[DelegationTokenOwnerMismatch],
        )?;
        expect_listed(tool, &carol, None, &token.token_id, is_unprotected).await?;
    }
    use_and_expire(tool, &ada, &token).await
}

async fn use_and_expire(
    tool: &mut AdminTool,
    ada: &UserSession,
    token: &wire::CreateDelegationTokenResponse,
) -> Option<()> {
    let password = BASE64_STANDARD.encode(&token.hmac);
    let login = Login::DelegationToken(Hash::Sha256, token.token_id.clone(), password.as_str().into());
    let is_authenticated = tool.can_authenticate(&login).await?;
    ada.require_unchanged_clocks(tool)?;
    tool.expect("a valid token authenticates", is_authenticated, true)?;

    // A negative period removes the token immediately.
    let expiry_time_period_ms = *tool.client.rng.pick(&[-1, 100, 100]);
    let expire_request =
        wire::ExpireDelegationTokenRequest { hmac: token.hmac.clone(), expiry_time_period_ms };
    ada.expire(tool, &expire_request).await?;
    tool.client.sleep_between(150, 150).await;
    let is_authenticated = tool.can_authenticate(&login).await?;
    ada.require_unchanged_clocks(tool)?;
    if is_authenticated {
        tool.client
            .world
            .history()
            .report_violation("O64", "a client logs in with a delegation token that has expired");
    }
    expect_listed(tool, ada, None, &token.token_id, false).await?;
    let response = ada
        .send(tool, &wire::RenewDelegationTokenRequest { hmac: token.hmac.clone(), renew_period_ms: -1 })
        .await?;
    // Creating any token removes the expired tokens.
    let is_removed = expiry_time_period_ms < 0 || response.error_code == DelegationTokenNotFound;
    let expected = if is_removed { DelegationTokenNotFound } else { DelegationTokenExpired };
    tool.expect_codes("a late renewal", [response.error_code], &[expected])
}

/// Checks that every delegation token request from an unauthenticated client is rejected.
async fn check_anonymous_is_rejected(tool: &mut AdminTool) -> Option<()> {
    let hmac = bytes::Bytes::from_static(b"guess");
    let owner =
        wire::DescribeDelegationTokenOwner { principal_type: "User".into(), principal_name: "ada".into() };
    let owners = tool.client.rng.happens(500).then(|| vec![owner; 2]);
    let owner = tool.client.rng.happens(500).then_some("ada");
    let actual = [
        tool.send(&creation(owner, "User")).await?.error_code,
        tool.send(&wire::RenewDelegationTokenRequest { hmac: hmac.clone(), renew_period_ms: 1000 })
            .await?
            .error_code,
        tool.send(&wire::ExpireDelegationTokenRequest { hmac, expiry_time_period_ms: 1000 })
            .await?
            .error_code,
        tool.send(&wire::DescribeDelegationTokenRequest { owners }).await?.error_code,
    ];
    tool.expect_codes("token requests without authentication", actual, &[DelegationTokenRequestNotAllowed; 4])
}
