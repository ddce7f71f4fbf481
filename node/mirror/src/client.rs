//! The client side of the mirror commands: sends a command to a node and decodes the reply.

use highwater_client::{ClientError, Connection};
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest, decode, encode};
use highwater_mirror::status::MirrorStatus;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::MirrorRequest;

/// Sends a mirror command to any node of a cluster, without retries. The caller may send the command again
/// after a retriable error.
///
/// A reply that lists the statuses of mirrors is always returned as [`MirrorControlReply::Status`]. Each status
/// includes its `details`, unless the controller runs an earlier release that does not report them.
pub async fn send_command(
    connection: &Connection,
    command: &MirrorControlRequest,
) -> Result<MirrorControlReply, ClientError> {
    let reply = match command {
        MirrorControlRequest::Status { name } => {
            match send(connection, &MirrorControlRequest::Describe { name: name.clone() }).await {
                // A controller of an earlier release does not support `Describe`, so fall back to `Status`.
                Err(ClientError::Kafka(code, _)) if !code.is_retriable() => send(connection, command).await,
                reply => reply,
            }
        }
        _ => send(connection, command).await,
    };
    Ok(match reply? {
        MirrorControlReply::Described(statuses) => MirrorControlReply::Status(
            statuses.into_iter().map(|(status, details)| MirrorStatus { details, ..status }).collect(),
        ),
        reply => reply,
    })
}

async fn send(
    connection: &Connection,
    command: &MirrorControlRequest,
) -> Result<MirrorControlReply, ClientError> {
    let response = connection.mirror(&MirrorRequest { command: encode(command) }).await?;
    if response.error_code.is_error() {
        let message = String::from_utf8_lossy(&response.answer).into_owned();
        return Err(ClientError::Kafka(response.error_code, Some(message)));
    }
    decode(&response.answer).ok_or_else(|| {
        let reason = "the answer cannot be read: run the command of the same release as the nodes";
        ClientError::Kafka(ErrorCode::UnsupportedVersion, Some(reason.to_owned()))
    })
}
