//! SaslHandshake (17): negotiates the SASL mechanism.

use crate::{ErrorCode, Message};

/// Selects the SASL mechanism with which the client will authenticate.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = SaslHandshake, versions = "0-1", response = SaslHandshakeResponse)]
pub struct SaslHandshakeRequest {
    pub mechanism: String,
}

/// Reports whether the selected SASL mechanism is accepted, and lists the enabled mechanisms.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-1")]
pub struct SaslHandshakeResponse {
    pub error_code: ErrorCode,
    pub mechanisms: Vec<String>,
}
