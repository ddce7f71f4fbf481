//! Handles requests about ACLs, users and delegation tokens.
//!
//! This file responds to SaslHandshake (17) and SaslAuthenticate (36) on a listener without SASL. If the broker
//! simply closed the connection, the client's user would suspect the network.

pub(super) mod acls;
pub(super) mod tokens;
pub(super) mod users;

use super::Call;
use crate::security::Person;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest, SaslHandshakeResponse,
};

const NO_SASL: &str = "this listener has no SASL: connect without it (security.protocol=PLAINTEXT or SSL)";

/// Serves SaslHandshake on a listener without SASL: responds with ILLEGAL_SASL_STATE and no mechanisms.
pub(super) fn handshake(call: Call<'_>, request: &SaslHandshakeRequest) {
    let (client_id, mechanism) = (call.caller.name(), &request.mechanism);
    tracing::debug!(client_id, mechanism, peer = %call.conn.info.peer, "rejected a SASL handshake on a listener without SASL");
    let error_code = ErrorCode::IllegalSaslState;
    call.responder.send(&SaslHandshakeResponse { error_code, mechanisms: Vec::new() });
}

/// Serves SaslAuthenticate on a listener without SASL. Only the node's own client may use it, to act on behalf
/// of a [`Person`].
pub(super) fn authenticate(mut call: Call<'_>, request: &SaslAuthenticateRequest) {
    if Person::decode(&request.auth_bytes).is_some_and(|person| call.speak_for(person)) {
        return call.responder.send(&SaslAuthenticateResponse::default());
    }
    call.responder.send(&SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState,
        error_message: Some(NO_SASL.to_owned()),
        ..Default::default()
    });
}
