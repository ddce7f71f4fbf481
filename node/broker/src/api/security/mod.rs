//! Handles requests about ACLs, users and delegation tokens.
//!
//! This file responds to SaslHandshake (17) and SaslAuthenticate (36) on a listener without SASL. If the broker
//! simply closed the connection, the client's user would suspect the network.

pub(super) mod acls;
pub(super) mod tokens;
pub(super) mod users;

use super::RequestCall;
use crate::security::UiUser;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

const NO_SASL: &str = "this listener has no SASL: connect without it (security.protocol=PLAINTEXT or SSL)";

/// Serves SaslHandshake on a listener without SASL: responds with ILLEGAL_SASL_STATE and no mechanisms.
pub(super) fn handshake(call: RequestCall<'_>, request: &SaslHandshakeRequest) {
    let (client_id, mechanism) = (call.caller.client_id_or_empty(), &request.mechanism);
    tracing::debug!(client_id, mechanism, peer = %call.conn.info.peer, "rejected a SASL handshake on a listener without SASL");
    let error_code = ErrorCode::IllegalSaslState;
    call.responder.send(&SaslHandshakeResponse { error_code, mechanisms: Vec::new() });
}

/// Serves SaslAuthenticate on a listener without SASL. The node's in-process client sends it to make its
/// connection act as a [`UiUser`], such as a user of the web UI. Any other caller receives ILLEGAL_SASL_STATE.
pub(super) fn authenticate(mut call: RequestCall<'_>, request: &SaslAuthenticateRequest) {
    if UiUser::decode(&request.auth_bytes).is_some_and(|user| call.impersonate(user)) {
        return call.responder.send(&SaslAuthenticateResponse::default());
    }
    call.responder.send(&SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState,
        error_message: Some(NO_SASL.to_owned()),
        ..Default::default()
    });
}
