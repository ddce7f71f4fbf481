//! Authenticates with the tokens of a simulated OAuth provider (O63).

use super::{AdminTool, OK, tokens};
use crate::whole::client::node_host;
use crate::whole::oauth_provider::SimProvider;
use crate::whole::workload::acl_clients::LISTENER;
use highwater_client::Connection;
use highwater_core::security::sasl::BearerValidator;
use highwater_protocol::messages as wire;
use std::sync::Arc;

/// The lifetime of a token from its verification on, which is shorter than `connections.max.reauth.ms`.
const LIFETIME_MS: i64 = 700;

/// Gives `tool.broker` the provider's keys. Then checks that only a signed, unbound token authenticates, as its own
/// user and until it expires.
pub(super) async fn check_bearer_tokens(tool: &mut AdminTool) -> Option<()> {
    let node = tool.client.world.history().nodes.get(&tool.broker)?.clone();
    let validator: Arc<dyn BearerValidator> = Arc::new(SimProvider { lifetime_ms: LIFETIME_MS });
    node.upgrade()?.security().set_bearer_validator(LISTENER.0, validator);
    let authorization_id = *tool.client.rng.pick(&["", "a=otto"]);
    let (connection, response) = authenticate(tool, authorization_id, "signed.otto").await?;
    // The broker has lost the keys if it has restarted meanwhile.
    let current = tool.client.world.history().nodes.get(&tool.broker)?.clone();
    current.ptr_eq(&node).then_some(())?;
    tool.expect_codes("a signed token", [response.error_code], &[OK])?;
    tool.expect("the lifetime of a token's session", response.session_lifetime_ms, LIFETIME_MS)?;
    let created = connection.send(&tokens::creation(None, "User")).await.ok()?;
    tool.expect_codes("a delegation token for a token's user", [created.error_code], &[OK])?;
    tool.expect("the user of a token", &*created.principal_name, "otto")?;

    for (authorization_id, token) in [("", "forged.otto"), ("", "signed.otto.key"), ("a=ada", "signed.otto")]
    {
        let (_, response) = authenticate(tool, authorization_id, token).await?;
        tool.expect(
            &format!("{token} authenticates with {authorization_id:?}"),
            response.error_code == OK,
            false,
        )?;
    }
    Some(())
}

/// Presents `token` on a new connection, and returns the broker's response.
async fn authenticate(
    tool: &AdminTool,
    authorization_id: &str,
    token: &str,
) -> Option<(Connection, wire::SaslAuthenticateResponse)> {
    let connection = tool.client.connect(&node_host(tool.broker), LISTENER.1).await.ok()?;
    let handshake =
        connection.send(&wire::SaslHandshakeRequest { mechanism: "OAUTHBEARER".into() }).await.ok()?;
    tool.expect_codes("OAUTHBEARER", [handshake.error_code], &[OK])?;
    let auth_bytes = format!("n,{authorization_id},\x01auth=Bearer {token}\x01\x01").into();
    let response = connection.send(&wire::SaslAuthenticateRequest { auth_bytes }).await.ok()?;
    Some((connection, response))
}
