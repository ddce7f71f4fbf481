//! SaslAuthenticate (36): carries the messages of a SASL exchange (KIP-152).

use bytes::Bytes;

use crate::{ErrorCode, Message};

/// Carries one client message of a SASL exchange.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(key = SaslAuthenticate, versions = "0-2", flexible = "2+", response = SaslAuthenticateResponse)]
pub struct SaslAuthenticateRequest {
    pub auth_bytes: Bytes,
}

/// Carries the server's next message of a SASL exchange, or the authentication error.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0-2", flexible = "2+")]
pub struct SaslAuthenticateResponse {
    pub error_code: ErrorCode,
    #[kafka(nullable = "0+")]
    pub error_message: Option<String>,
    pub auth_bytes: Bytes,
    #[kafka(versions = "1+")]
    pub session_lifetime_ms: i64,
}
