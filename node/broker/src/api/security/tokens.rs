//! Handles CreateDelegationToken (38), RenewDelegationToken (39), ExpireDelegationToken (40) and
//! DescribeDelegationToken (41).

use crate::api::RequestCall;
use crate::api::authorization::Operation::{CreateTokens, Describe, DescribeTokens};
use highwater_core::metadata::{TokenContext, TokenExpiryChange};
use highwater_core::security::{ANONYMOUS, DelegationToken, Resource, ResourceType, Secret};
use highwater_core::sorted::SortedSet;
use highwater_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, DescribedDelegationToken, DescribedDelegationTokenRenewer,
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse, RenewDelegationTokenRequest,
    RenewDelegationTokenResponse,
};
use highwater_protocol::{ApiKey, ErrorCode, Message, Uuid};

/// Whether this is a delegation token request from a caller that is anonymous or authenticated with a token,
/// which is not allowed. Only the broker that holds the client's connection can determine that.
pub(in crate::api) fn is_forbidden(call: &RequestCall<'_>) -> bool {
    use ApiKey::{
        CreateDelegationToken, DescribeDelegationToken, ExpireDelegationToken, RenewDelegationToken,
    };
    let is_token = || {
        call.conn
            .state
            .session
            .as_ref()
            .and_then(|session| session.authenticated())
            .is_some_and(|identity| identity.is_token)
    };
    matches!(
        call.responder.header().key,
        CreateDelegationToken | RenewDelegationToken | ExpireDelegationToken | DescribeDelegationToken
    ) && (call.caller.principal() == ANONYMOUS || is_token())
}

fn split_principal(principal: &str) -> (String, String) {
    let (kind, name) = principal.split_once(':').unwrap_or_default();
    (kind.to_owned(), name.to_owned())
}

/// Serves CreateDelegationToken: has the controller create a token, and responds with its id and HMAC. Creating
/// a token for another owner requires the CreateTokens permission on that user.
pub(in crate::api) fn create(call: RequestCall<'_>, request: CreateDelegationTokenRequest) {
    let Some((call, metadata, settings)) = call.require_delegation_tokens() else { return };
    let requester = call.caller.principal();
    let requested_owner =
        request.owner_principal_type.zip(request.owner_principal_name).filter(|(_, name)| !name.is_empty());
    let owner = requested_owner.map_or_else(|| requester.to_owned(), |(kind, name)| format!("{kind}:{name}"));
    if owner != requester
        && let Err(code) = call.broker.check(CreateTokens, Resource(ResourceType::User, &owner))
    {
        return call.reject(code, "");
    }
    let renewers = request
        .renewers
        .iter()
        .map(|renewer| format!("{}:{}", renewer.principal_type, renewer.principal_name));
    let context = TokenContext { settings: &settings, requester, now: call.broker.clock().timestamp() };
    let id = Uuid(call.broker.uuid()).to_string();
    metadata.plan(call.responder, |controller, _| {
        controller.plan_create_token(context, &id, owner, renewers.collect(), request.max_lifetime_ms).map(
            |created| {
                let error_code = created.as_ref().err().copied().unwrap_or_default();
                let token =
                    created.map(|token| describe_token(&id, &token, settings.hmac(&id))).unwrap_or_default();
                CreateDelegationTokenResponse {
                    error_code,
                    principal_type: token.principal_type,
                    principal_name: token.principal_name,
                    token_requester_principal_type: token.token_requester_principal_type,
                    token_requester_principal_name: token.token_requester_principal_name,
                    issue_timestamp_ms: token.issue_timestamp,
                    expiry_timestamp_ms: token.expiry_timestamp,
                    max_timestamp_ms: token.max_timestamp,
                    token_id: token.token_id,
                    hmac: token.hmac,
                    throttle_time_ms: 0,
                }
            },
        )
    });
}

/// Serves RenewDelegationToken: has the controller renew the token with the given HMAC, and responds with the
/// new expiry time.
pub(in crate::api) fn renew(call: RequestCall<'_>, request: &RenewDelegationTokenRequest) {
    change_expiry(
        call,
        &request.hmac,
        TokenExpiryChange::Renew(request.renew_period_ms),
        |error_code, expiry_timestamp_ms| RenewDelegationTokenResponse {
            error_code,
            expiry_timestamp_ms,
            throttle_time_ms: 0,
        },
    );
}

/// Serves ExpireDelegationToken: has the controller expire the token with the given HMAC, at once or after the
/// requested period, and responds with the expiry time.
pub(in crate::api) fn expire(call: RequestCall<'_>, request: &ExpireDelegationTokenRequest) {
    change_expiry(
        call,
        &request.hmac,
        TokenExpiryChange::Expire(request.expiry_time_period_ms),
        |error_code, expiry_timestamp_ms| ExpireDelegationTokenResponse {
            error_code,
            expiry_timestamp_ms,
            throttle_time_ms: 0,
        },
    );
}

fn change_expiry<R: Message + Clone + Send + 'static>(
    call: RequestCall<'_>,
    hmac: &[u8],
    change: TokenExpiryChange,
    response: fn(ErrorCode, i64) -> R,
) {
    let Some((call, metadata, settings)) = call.require_delegation_tokens() else { return };
    let context = TokenContext {
        settings: &settings,
        requester: call.caller.principal(),
        now: call.broker.clock().timestamp(),
    };
    metadata.plan(call.responder, |controller, _| {
        let plan = controller.plan_change_token(context, &Secret(hmac.to_vec()), change);
        plan.map(|expires| response(expires.err().unwrap_or_default(), expires.map_or(-1, |expiry| expiry.0)))
    });
}

/// Serves DescribeDelegationToken: responds with the unexpired tokens that match the owner filter and that the
/// caller may see. The response contains the tokens' HMACs, which are their passwords.
pub(in crate::api) fn describe(call: RequestCall<'_>, request: DescribeDelegationTokenRequest) {
    let Some((call, metadata, settings)) = call.require_delegation_tokens() else { return };
    let owner_filter = request.owners.map(|owners| {
        SortedSet::from_iter(
            owners.iter().map(|owner| format!("{}:{}", owner.principal_type, owner.principal_name)),
        )
    });
    let matches_filter = |token: &DelegationToken| {
        owner_filter
            .as_ref()
            .is_none_or(|owner_filter| token.principals().any(|principal| owner_filter.contains(principal)))
    };
    let is_visible = |id: &str, token: &DelegationToken| {
        token.belongs_to(call.caller.principal())
            || call.broker.is_allowed(Describe, Resource(ResourceType::DelegationToken, id))
            || call.broker.is_allowed(DescribeTokens, Resource(ResourceType::User, &token.owner))
    };
    let (image, now) = (metadata.image(), call.broker.clock().timestamp());
    let matching = image
        .security()
        .tokens
        .iter()
        .filter(|(id, token)| now < token.expires && matches_filter(token) && is_visible(id, token));
    let tokens = matching.map(|(id, token)| describe_token(id, token, settings.hmac(id))).collect();
    call.responder.send(&DescribeDelegationTokenResponse { tokens, ..Default::default() });
}

fn describe_token(id: &str, token: &DelegationToken, hmac: Secret) -> DescribedDelegationToken {
    let (principal_type, principal_name) = split_principal(&token.owner);
    let (token_requester_principal_type, token_requester_principal_name) = split_principal(&token.requester);
    let renewers = token.renewers.iter().map(|renewer| split_principal(renewer));
    DescribedDelegationToken {
        principal_type,
        principal_name,
        token_requester_principal_type,
        token_requester_principal_name,
        issue_timestamp: token.issued.0,
        expiry_timestamp: token.expires.0,
        max_timestamp: token.expires_max.0,
        token_id: id.to_owned(),
        hmac: hmac.0.into(),
        renewers: renewers
            .map(|(principal_type, principal_name)| DescribedDelegationTokenRenewer {
                principal_type,
                principal_name,
            })
            .collect(),
    }
}
