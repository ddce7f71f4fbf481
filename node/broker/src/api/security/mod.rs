//! Requests about ACLs, users and delegation tokens. This file answers SASL (17, 36) on a listener that has none: after a closed
//! connection, a client would look for the cause in the network.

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

/// Serves SaslHandshake: there is no mechanism to choose.
pub(super) fn handshake(call: Call<'_>, request: &SaslHandshakeRequest) {
    let (client_id, mechanism) = (call.caller.name(), &request.mechanism);
    tracing::debug!(client_id, mechanism, peer = %call.conn.info.peer, "a client that asks for SASL is refused");
    let error_code = ErrorCode::IllegalSaslState;
    call.responder.send(&SaslHandshakeResponse { error_code, mechanisms: Vec::new() });
}

/// Serves SaslAuthenticate, with which only a node's own client can name a [`Person`].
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
