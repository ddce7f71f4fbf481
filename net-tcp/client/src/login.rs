//! The client side of SASL authentication.

use crate::{ClientError, Connection};
use highwater_core::security::Secret;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::scram::{ClientFirstMessage, Hash, SALT_BYTES, to_alphanumeric};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest};
use ring::rand::SystemRandom;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// Returns a random alphanumeric string with more than 128 bits of entropy, for nonces, salts and passwords.
pub fn random_text() -> String {
    let random = ring::rand::generate::<[u8; SALT_BYTES]>(&SystemRandom::new());
    to_alphanumeric(&random.expect("the operating system provides random numbers").expose())
}

/// Provides a client's tokens for SASL OAUTHBEARER.
pub trait TokenSource: std::fmt::Debug + Send + Sync {
    /// Returns a currently valid OAuth bearer token, or an error message.
    fn token(self: Arc<Self>) -> Pin<Box<dyn Future<Output = Result<String, String>> + Send>>;
}

/// The SASL mechanism and credentials with which a client authenticates.
#[derive(Clone, Debug)]
pub enum Login {
    /// SASL PLAIN, with a user name and a password.
    Plain(String, Secret),
    /// SASL SCRAM, with a user name and a password.
    Scram(Hash, String, Secret),
    /// SASL SCRAM, with the id of a delegation token and its HMAC in base64.
    DelegationToken(Hash, String, Secret),
    /// SASL OAUTHBEARER, with tokens from the given source.
    Bearer(Arc<dyn TokenSource>),
}

impl Login {
    const fn mechanism(&self) -> Mechanism {
        match self {
            Self::Plain(..) => Mechanism::Plain,
            Self::Scram(hash, ..) | Self::DelegationToken(hash, ..) => Mechanism::Scram(*hash),
            Self::Bearer(_) => Mechanism::OAuthBearer,
        }
    }

    /// Authenticates `connection`. Returns the session lifetime, or `None` if the session does not expire
    /// (KIP-368).
    pub(crate) async fn authenticate(
        &self,
        connection: &Connection,
    ) -> Result<Option<Duration>, ClientError> {
        self.handshake(connection).await?;
        let final_response = match self {
            Self::Plain(user, password) => {
                send_auth_bytes(connection, [b"\0", user.as_bytes(), b"\0", &password.0].concat()).await?
            }
            Self::Scram(hash, user, password) | Self::DelegationToken(hash, user, password) => {
                let client_first =
                    ClientFirstMessage::new(user, matches!(self, Self::DelegationToken(..)), random_text());
                scram(connection, *hash, &client_first, password).await?
            }
            Self::Bearer(source) => {
                let token = source.clone().token().await.map_err(ClientError::Security)?;
                let final_response =
                    send_auth_bytes(connection, format!("n,,\x01auth=Bearer {token}\x01\x01").into()).await?;
                if !final_response.auth_bytes.is_empty() {
                    return Err(ClientError::Security(format!(
                        "the broker refuses the token: {}",
                        String::from_utf8_lossy(&final_response.auth_bytes)
                    )));
                }
                final_response
            }
        };
        Ok((final_response.session_lifetime_ms > 0)
            .then(|| Duration::from_millis(final_response.session_lifetime_ms.unsigned_abs())))
    }

    async fn handshake(&self, connection: &Connection) -> Result<(), ClientError> {
        let mechanism = self.mechanism().name();
        let response = connection.send(&SaslHandshakeRequest { mechanism: mechanism.to_owned() }).await?;
        Err(ClientError::Security(match response.error_code {
            ErrorCode::None => return Ok(()),
            ErrorCode::UnsupportedSaslMechanism => format!(
                "sasl.mechanism is {mechanism}, and this listener has only {}",
                response.mechanisms.join(", ")
            ),
            ErrorCode::IllegalSaslState => {
                "this listener has no SASL: set security.protocol to PLAINTEXT or SSL".to_owned()
            }
            code => return Err(ClientError::kafka(code)),
        }))
    }
}

async fn send_auth_bytes(
    connection: &Connection,
    message: Vec<u8>,
) -> Result<SaslAuthenticateResponse, ClientError> {
    let response = connection.send(&SaslAuthenticateRequest { auth_bytes: message.into() }).await?;
    match response.error_code {
        ErrorCode::None => Ok(response),
        code => Err(ClientError::Security(response.error_message.unwrap_or_else(|| code.to_string()))),
    }
}

async fn scram(
    connection: &Connection,
    hash: Hash,
    client_first: &ClientFirstMessage,
    password: &Secret,
) -> Result<SaslAuthenticateResponse, ClientError> {
    let unverified_broker =
        || ClientError::Security("the broker has not proved that it knows the password".to_owned());
    let challenge = send_auth_bytes(connection, client_first.message().into()).await?.auth_bytes;
    let (proof, expected) = client_first
        .prove(hash, password, &String::from_utf8_lossy(&challenge))
        .ok_or_else(unverified_broker)?;
    let final_response = send_auth_bytes(connection, proof.into()).await?;
    if final_response.auth_bytes.starts_with(expected.as_bytes()) {
        Ok(final_response)
    } else {
        Err(unverified_broker())
    }
}
