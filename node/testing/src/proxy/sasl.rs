//! Follows a client's SASL exchange, so that the proxy can authenticate a new broker connection as the same user.
//!
//! A SCRAM exchange cannot be replayed. So the proxy uses PLAIN with the cluster's credentials, and only for a client
//! that the broker has already accepted as that user.

use super::frames::{Frames, LENGTH_BYTES};
use crate::access::Account;
use bytes::Bytes;
use highwater_core::security::scram::ClientFirstMessage;
use highwater_protocol::messages::{SaslAuthenticateRequest, SaslHandshakeRequest};
use highwater_protocol::{ApiKey, Message, Reader, Request, RequestHeader, decode_response, request_frame};
use tokio::io::DuplexStream;

const PLAIN: &str = "PLAIN";
/// The version of both SASL requests that the proxy sends.
const SASL_VERSION: i16 = 1;

pub(super) enum SaslState {
    Anonymous,
    AwaitingPlain,
    AwaitingScramFirst,
    AwaitingScramProof {
        user: String,
    },
    Authenticated {
        user: String,
    },
    /// The exchange has failed, or the proxy cannot follow it.
    Unknown,
}

impl SaslState {
    pub(super) fn observe(&mut self, header: &RequestHeader, body: &Bytes, response: &Bytes) {
        let next = match header.key {
            ApiKey::SaslHandshake => Self::after_handshake(header, body),
            ApiKey::SaslAuthenticate => self.after_authenticate(header, body, response),
            _ => return,
        };
        *self = next.unwrap_or(Self::Unknown);
    }

    fn after_handshake(header: &RequestHeader, body: &Bytes) -> Option<Self> {
        let request = SaslHandshakeRequest::decode(&mut Reader::new(body), header.version).ok()?;
        Some(if request.mechanism == PLAIN { Self::AwaitingPlain } else { Self::AwaitingScramFirst })
    }

    fn after_authenticate(&self, header: &RequestHeader, body: &Bytes, response: &Bytes) -> Option<Self> {
        let request = SaslAuthenticateRequest::decode(&mut Reader::new(body), header.version).ok()?;
        let (_, response) =
            decode_response::<SaslAuthenticateRequest>(&response.slice(LENGTH_BYTES..), header.version)
                .ok()?;
        if response.error_code.is_error() {
            return None;
        }
        let message = str::from_utf8(&request.auth_bytes).ok()?;
        match self {
            Self::AwaitingPlain => Some(Self::Authenticated { user: message.split('\0').nth(1)?.to_owned() }),
            Self::AwaitingScramFirst => {
                let first = ClientFirstMessage::parse(message).filter(|first| !first.is_token)?;
                Some(Self::AwaitingScramProof { user: first.user })
            }
            Self::AwaitingScramProof { user } => Some(Self::Authenticated { user: user.clone() }),
            _ => None,
        }
    }

    /// Brings a new broker connection into this state. Returns `None` if that is impossible.
    pub(super) async fn restore(
        &self,
        broker: &mut Frames<DuplexStream>,
        account: Option<&Account>,
    ) -> Option<()> {
        let account = match self {
            Self::Anonymous => return Some(()),
            Self::Authenticated { user } => account.filter(|account| account.user() == user)?,
            _ => return None,
        };
        call(broker, SaslHandshakeRequest { mechanism: PLAIN.to_owned() }).await?;
        let auth_bytes = format!("\0{}\0{}", account.user(), account.password()).into_bytes().into();
        let response = call(broker, SaslAuthenticateRequest { auth_bytes }).await?;
        (!response.error_code.is_error()).then_some(())
    }
}

async fn call<R: Request>(broker: &mut Frames<DuplexStream>, request: R) -> Option<R::Response> {
    let frame = request_frame(&request, SASL_VERSION, 0, None).ok()?;
    let response = broker.round_trip(&frame).await?;
    decode_response::<R>(&response.slice(LENGTH_BYTES..), SASL_VERSION).ok().map(|(_, response)| response)
}
