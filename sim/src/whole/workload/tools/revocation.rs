//! O57: removes users and delegation tokens while connections use them. Such a connection must receive no
//! further response.

use super::users::{self, PASSWORD};
use super::{AdminTool, OK, tokens};
use base64::prelude::{BASE64_STANDARD, Engine};
use highwater_client::{Connection, Login};
use highwater_core::security::scram::Hash;
use highwater_protocol::ErrorCode::DelegationTokenNotFound;
use highwater_protocol::messages as wire;

pub(super) async fn is_served(connection: &Connection) -> bool {
    let request = wire::MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
    connection.send(&request).await.is_ok()
}

/// Reports a violation (O57) if `tool.broker` still serves `connection`, whose credential was removed. That
/// broker must already have acknowledged the removal.
pub(super) async fn expect_revoked(tool: &AdminTool, connection: &Connection, description: &str) {
    if is_served(connection).await {
        let message = format_args!("broker {} still serves {description} of {}", tool.broker, tool.name);
        tool.client.world.history().report_violation("O57", message);
    }
}

/// Removes the credential with which two connections authenticated, then creates a new credential under the
/// same user name. Neither connection may be served afterwards.
pub(super) async fn revoke_user(tool: &mut AdminTool) -> Option<()> {
    let name = tool.name.clone();
    users::add(tool, users::with_password(&name, Hash::Sha256)).await?;
    if tool.client.rng.happens(500) {
        // The user continues to exist with another mechanism.
        users::add(tool, users::upsertion(&name, Hash::Sha512)).await?;
    }
    let login = Login::Scram(Hash::Sha256, name.clone(), PASSWORD.into());
    let busy = tool.log_in(&login).await?;
    let idle = tool.log_in(&login).await?;
    is_served(&busy).await.then_some(())?;

    users::remove(tool, Hash::Sha256).await?;
    expect_revoked(tool, &busy, "a connection of the removed user").await;
    users::add(tool, users::upsertion(&name, Hash::Sha256)).await?;
    expect_revoked(tool, &idle, "a connection of the earlier user with the name").await;
    users::remove(tool, Hash::Sha256).await
}

/// Sends the same CreateDelegationToken request twice, which creates two tokens, and removes one of them twice
/// while a connection uses it. Checks that the connection is no longer served and that the other token remains.
pub(super) async fn revoke_token(tool: &AdminTool) -> Option<()> {
    let ada = tokens::UserSession::open(tool, &Login::Plain("ada".into(), PASSWORD.into())).await?;
    let creation = tokens::creation(None, "User");
    let removed = ada.send(tool, &creation).await?;
    let retained = ada.send(tool, &creation).await?;
    tool.expect_codes("two tokens", [removed.error_code, retained.error_code], &[OK, OK])?;
    let password = BASE64_STANDARD.encode(&removed.hmac);
    let login = Login::DelegationToken(Hash::Sha256, removed.token_id.clone(), password.as_str().into());
    let connection =
        tool.client.try_login(&crate::whole::client::node_host(tool.broker), &login).await?.ok()?;
    is_served(&connection).await.then_some(())?;

    let removal =
        wire::ExpireDelegationTokenRequest { hmac: removed.hmac.clone(), expiry_time_period_ms: -1 };
    ada.expire(tool, &removal).await?;
    let code = ada.send(tool, &removal).await?.error_code;
    tool.expect_codes("a second removal of a token", [code], &[DelegationTokenNotFound])?;
    expect_revoked(tool, &connection, "a connection of the removed token").await;
    tokens::expect_listed(tool, &ada, None, &removed.token_id, false).await?;
    tokens::expect_listed(tool, &ada, None, &retained.token_id, true).await
}
