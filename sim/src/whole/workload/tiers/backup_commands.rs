//! Sends the requests of `highwater backup` and `highwater restore` to the active controller.

use super::retries::Retries;
use crate::whole::client::{RequestTarget, SimClient};
use bytes::Bytes;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{RestoreRequest, RestoreResponse};
use highwater_tier::control::{BackupControlReply, BackupControlRequest};

/// An error response of the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Rejection {
    pub(crate) code: ErrorCode,
    pub(crate) message: String,
}

/// Sends `request` once to a random broker. Returns `None` if no final response arrives.
async fn send_once(
    client: &mut SimClient,
    request: &RestoreRequest,
) -> Option<Result<RestoreResponse, Rejection>> {
    let connection = client.connection(RequestTarget::Any).await?;
    let Ok(response) = connection.restore(request).await else {
        client.disconnect();
        return None;
    };
    match response.error_code {
        ErrorCode::None => Some(Ok(response)),
        code if code.is_retriable() => None,
        code => Some(Err(Rejection { code, message: response.error_message.unwrap_or_default() })),
    }
}

/// Repeats `request` until the controller responds. Returns `None` if the run stops first.
pub(crate) async fn send(
    client: &mut SimClient,
    request: &RestoreRequest,
) -> Option<Result<RestoreResponse, Rejection>> {
    let mut retries = Retries::new("O88");
    loop {
        if let Some(result) = send_once(client, request).await {
            return Some(result);
        }
        retries.wait(client, "the controller does not respond to a Restore request").await?;
    }
}

fn encode(command: &BackupControlRequest) -> RestoreRequest {
    RestoreRequest { restoration: command.encode(), validate_only: *command == BackupControlRequest::Status }
}

fn decode(reply: &Bytes) -> BackupControlReply {
    BackupControlReply::decode(reply).expect("the controller's reply to a backup command can be decoded")
}

/// Sends a command of `highwater backup` once. Returns `None` if it fails or is rejected.
pub(super) async fn try_command(
    client: &mut SimClient,
    command: &BackupControlRequest,
) -> Option<BackupControlReply> {
    Some(decode(&send_once(client, &encode(command)).await?.ok()?.survey))
}

/// Repeats a command of `highwater backup` until it has completed or is rejected. Returns `None` if the run stops
/// first.
pub(crate) async fn run_command(
    client: &mut SimClient,
    command: &BackupControlRequest,
) -> Option<Result<BackupControlReply, Rejection>> {
    let mut retries = Retries::new("O88");
    loop {
        match send(client, &encode(command)).await?.map(|response| decode(&response.survey)) {
            Ok(BackupControlReply::InProgress(reason)) => {
                retries.wait(client, &format!("the backup is incomplete: {reason}")).await?;
            }
            result => return Some(result),
        }
    }
}
