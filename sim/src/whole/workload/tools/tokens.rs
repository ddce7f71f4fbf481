//! A user creates a delegation token, renews it, authenticates with it, and tries again after it has expired
//! (O63, O64).

use super::users::PASSWORD;
use super::{OK, REPEAT_AFTER, Tool};
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_client::{Connection, Login};
use highwater_core::security::scram::Hash;
use highwater_protocol::ErrorCode::{
    DelegationTokenAuthorizationFailed, DelegationTokenExpired, DelegationTokenNotFound,
    DelegationTokenOwnerMismatch, DelegationTokenRequestNotAllowed, InvalidPrincipalType,
};
use highwater_protocol::{Request, messages as wire};

/// The value of `delegation.token.expiry.time.ms` on the simulated nodes.
const PERIOD_MS: i64 = 60_000;

const LIFETIME_MS: i64 = 90_000;

/// An authenticated user's connection. Its responses count only as long as no node's wall clock has been
/// changed.
pub(super) struct Session {
    connection: Connection,
    clock_changes: u64,
}

impl Session {
    pub(super) async fn begin(tool: &Tool, login: &Login) -> Option<Self> {
        let clock_changes = tool.client.world.history().clocks.changes_if_right()?;
        Some(Self { connection: tool.log_in(login).await?, clock_changes })
    }

    /// Returns `None` if a wall clock is wrong or has jumped since the session was opened. Tokens expire by the
    /// wall clock, so responses cannot be checked after a jump.
    fn has_right_clocks(&self, tool: &Tool) -> Option<()> {
        (tool.client.world.history().clocks.changes_if_right()? == self.clock_changes).then_some(())
    }

    pub(super) async fn ask<R: Request<Response: Send> + Sync>(
        &self,
        tool: &Tool,
        request: &R,
    ) -> Option<R::Response> {
        let answer = self.connection.send(request).await.ok()?;
        self.has_right_clocks(tool).map(|()| answer)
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
    tool: &Tool,
    user: &Session,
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
    let answer = user.ask(tool, &request).await?;
    tool.expect_codes("the list of tokens", [answer.error_code], &[OK])?;
    tool.expect(
        &format!("{owners:?} have the token"),
        answer.tokens.iter().any(|token| token.token_id == id),
        expected,
    )
}

/// Creates, lists, renews, uses and expires a delegation token, and checks that invalid or unauthorized
/// requests are rejected.
pub(super) async fn life_of_a_token(tool: &mut Tool) -> Option<()> {
    refuses_anonymous(tool).await?;
    let ada = Session::begin(tool, &Login::Plain("ada".into(), PASSWORD.into())).await?;
    let answer = ada.ask(tool, &creation(None, "Group")).await?;
    tool.expect_codes("a renewer that is not a user", [answer.error_code], &[InvalidPrincipalType])?;
    let answer = ada.ask(tool, &creation(Some("carol"), "User")).await?;
    tool.expect_codes(
        "a token for another user",
        [answer.error_code],
        &[DelegationTokenAuthorizationFailed],
    )?;

    let token = ada.ask(tool, &creation(None, "User")).await?;
    tool.expect_codes("a new token", [token.error_code], &[OK])?;
    let ends = [token.expiry_timestamp_ms, token.max_timestamp_ms].map(|end| end - token.issue_timestamp_ms);
    tool.expect(
        "the owner and the lifetimes of a token",
        (&*token.principal_name, ends),
        ("ada", [PERIOD_MS, LIFETIME_MS]),
    )?;
    expect_listed(tool, &ada, Some(["dora", "nobody"]), &token.token_id, true).await?;
    expect_listed(tool, &ada, Some(["carol", "nobody"]), &token.token_id, false).await?;

    let renewal = wire::RenewDelegationTokenRequest { hmac: token.hmac.clone(), renew_period_ms: 70_000 };
    let renewed = ada.ask(tool, &renewal).await?;
    tool.expect_codes("a renewal", [renewed.error_code], &[OK])?;
    let is_within =
        (token.expiry_timestamp_ms..=token.max_timestamp_ms).contains(&renewed.expiry_timestamp_ms);
    tool.expect("a renewal ends later, and within the lifetime", is_within, true)?;
    if tool.client.rng.happens(300) {
        let carol =
            Session::begin(tool, &Login::Scram(Hash::Sha256, "carol".into(), PASSWORD.into())).await?;
        let answer = carol.ask(tool, &renewal).await?;
        tool.expect_codes("a stranger's renewal", [answer.error_code], &[DelegationTokenOwnerMismatch])?;
        expect_listed(tool, &carol, None, &token.token_id, false).await?;
    }
    use_and_end(tool, &ada, &token).await
}

async fn use_and_end(
    tool: &mut Tool,
    ada: &Session,
    token: &wire::CreateDelegationTokenResponse,
) -> Option<()> {
    let password = BASE64_STANDARD.encode(&token.hmac);
    let login = Login::DelegationToken(Hash::Sha256, token.token_id.clone(), password.as_str().into());
    let is_let_in = tool.is_let_in(&login).await?;
    ada.has_right_clocks(tool)?;
    tool.expect("a valid token authenticates", is_let_in, true)?;

    // A negative period removes the token immediately.
    let expiry_time_period_ms = *tool.client.rng.pick(&[-1, 100, 100]);
    let ending = wire::ExpireDelegationTokenRequest { hmac: token.hmac.clone(), expiry_time_period_ms };
    let sent = tool.client.world.now();
    let answer = ada.ask(tool, &ending).await?;
    // If the broker forwards the request twice, the second execution does not find the token.
    tool.may_be_repeated = tool.client.world.now().since(sent) >= REPEAT_AFTER;
    tool.expect_codes("the expiry of a token", [answer.error_code], &[OK])?;
    tool.client.rest(150, 150).await;
    let is_let_in = tool.is_let_in(&login).await?;
    ada.has_right_clocks(tool)?;
    if is_let_in {
        tool.client
            .world
            .history()
            .complain("O64", "a client logs in with a delegation token that has expired");
    }
    expect_listed(tool, ada, None, &token.token_id, false).await?;
    let answer = ada
        .ask(tool, &wire::RenewDelegationTokenRequest { hmac: token.hmac.clone(), renew_period_ms: -1 })
        .await?;
    // Creating any token removes the expired tokens.
    let is_gone = expiry_time_period_ms < 0 || answer.error_code == DelegationTokenNotFound;
    let expected = if is_gone { DelegationTokenNotFound } else { DelegationTokenExpired };
    tool.expect_codes("a late renewal", [answer.error_code], &[expected])
}

/// Checks that every delegation token request from an unauthenticated client is rejected.
async fn refuses_anonymous(tool: &mut Tool) -> Option<()> {
    let hmac = bytes::Bytes::from_static(b"guess");
    let owner =
        wire::DescribeDelegationTokenOwner { principal_type: "User".into(), principal_name: "ada".into() };
    let owners = tool.client.rng.happens(500).then(|| vec![owner; 2]);
    let owner = tool.client.rng.happens(500).then_some("ada");
    let found = [
        tool.ask(&creation(owner, "User")).await?.error_code,
        tool.ask(&wire::RenewDelegationTokenRequest { hmac: hmac.clone(), renew_period_ms: 1000 })
            .await?
            .error_code,
        tool.ask(&wire::ExpireDelegationTokenRequest { hmac, expiry_time_period_ms: 1000 }).await?.error_code,
        tool.ask(&wire::DescribeDelegationTokenRequest { owners }).await?.error_code,
    ];
    tool.expect_codes("token requests without authentication", found, &[DelegationTokenRequestNotAllowed; 4])
}
