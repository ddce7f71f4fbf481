//! The client's side of a command.

use highwater_client::{ClientError, Connection};
use highwater_mirror::message::{Answer, Command, decode, encode};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::MirrorRequest;

/// Sends a command to any node of a cluster, once. After an error that is retriable, it can be sent again.
pub async fn ask(connection: &Connection, command: &Command) -> Result<Answer, ClientError> {
    let response = connection.mirror(&MirrorRequest { command: encode(command) }).await?;
    if response.error_code.is_error() {
        let message = String::from_utf8_lossy(&response.answer).into_owned();
        return Err(ClientError::Kafka(response.error_code, Some(message)));
    }
    decode(&response.answer).ok_or_else(|| {
        let why = "the answer cannot be read: run the command of the same release as the nodes";
        ClientError::Kafka(ErrorCode::UnsupportedVersion, Some(why.to_owned()))
    })
}
