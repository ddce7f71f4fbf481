//! Sends commands to the active controller, through any node.

use highwater_client::ClientError;
use highwater_command_support::output::note;
use highwater_command_support::waiting::{ReportBackoff, format_name_list};
use highwater_mirror::message::{
    DryRunRequest, MirrorControlReply, MirrorControlRequest, MirrorScope, STILL_READING,
};
use highwater_mirror::promotion_points::PromotionPoints;
use highwater_mirror::status::MirrorStatus;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::error::{advice, error_text};
use highwater_operations::random::random;
use highwater_protocol::ErrorCode;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// How long to retry a command. Long enough for a controller election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// Retries a command until a controller replies. Every command is safe to repeat.
pub(super) async fn send(
    client: &Client,
    command: &MirrorControlRequest,
) -> Result<MirrorControlReply, CliError> {
    send_with_retries(client, command).await.map_err(|error| failure(&error))
}

/// Like [`send`], for a query that a controller of an earlier release rejects as invalid. Returns `None` in that case.
pub(super) async fn send_if_supported(
    client: &Client,
    query: &MirrorControlRequest,
) -> Result<Option<MirrorControlReply>, CliError> {
    match send_with_retries(client, query).await {
        Ok(reply) => Ok(Some(reply)),
        Err(ClientError::Kafka(ErrorCode::InvalidRequest, _)) => Ok(None),
        Err(error) => Err(failure(&error)),
    }
}

/// Returns the notes of the dry run `query`. There are none if the controller does not support it.
pub(super) async fn dry_run_notes(client: &Client, query: DryRunRequest) -> Result<Vec<String>, CliError> {
    let reply = send_if_supported(client, &MirrorControlRequest::DryRun(query)).await?;
    reply.map_or(Ok(Vec::new()), notes)
}

/// Like [`send`], but returns the client's error.
pub(super) async fn send_with_retries(
    client: &Client,
    command: &MirrorControlRequest,
) -> Result<MirrorControlReply, ClientError> {
    let started = Instant::now();
    let (mut last_reply_at, mut rarely) = (started, ReportBackoff::new());
    loop {
        let attempt = async { highwater_mirror_link::send_command(&client.any().await?, command).await };
        match attempt.await {
            Ok(reply) => return Ok(reply),
            // The controller is still working, and each of its requests to the source has a timeout.
            Err(ClientError::Kafka(STILL_READING, Some(reason))) => {
                last_reply_at = Instant::now();
                if rarely.is_due(started.elapsed()) {
                    note(format!("waiting for the controller: {reason}"));
                }
                sleep(RETRY_BACKOFF).await;
            }
            Err(error) if error.is_retriable() && last_reply_at.elapsed() < RETRY_TIMEOUT => {
                if rarely.is_due(started.elapsed()) {
                    note(format!("waiting for the controller: {}", error_text(&error)));
                }
                sleep(RETRY_BACKOFF).await;
            }
            Err(error) => return Err(error),
        }
    }
}

fn failure(error: &ClientError) -> CliError {
    match error {
        ClientError::Kafka(ErrorCode::InvalidRequest | ErrorCode::UnsupportedVersion, Some(message)) => {
            CliError::new(message)
        }
        ClientError::Kafka(ErrorCode::ClusterAuthorizationFailed, _) => {
            CliError::new(format!("this cluster refuses: {}{}", error_text(error), advice(error)))
        }
        _ if error.is_retriable() => CliError::new(format!(
            "no controller has answered: {}\n  the command may have taken effect, and can be repeated",
            error_text(error)
        )),
        _ => CliError::new(format!("{}{}", error_text(error), advice(error))),
    }
}

/// Like [`send`], for the command `verb` on `scope`. If the mirror does not exist, the error suggests a correction.
pub(super) async fn send_scoped(
    client: &Client,
    verb: &str,
    scope: &MirrorScope,
    command: &MirrorControlRequest,
) -> Result<MirrorControlReply, CliError> {
    let error = match send(client, command).await {
        Ok(reply) => return Ok(reply),
        Err(error) => error,
    };
    // One attempt is enough for a hint.
    let all = async {
        highwater_mirror_link::send_command(
            &client.any().await?,
            &MirrorControlRequest::Status { name: None },
        )
        .await
    };
    match all.await {
        Ok(MirrorControlReply::Status(all)) if all.iter().all(|mirror| mirror.name != scope.mirror) => {
            Err(topic_as_mirror_error(&all, verb, scope)
                .unwrap_or_else(|| no_such_mirror(&all, &scope.mirror)))
        }
        _ => Err(error),
    }
}

/// Returns a usage error if the given mirror name is a topic. Confluent's commands take topics in that position.
pub(super) fn topic_as_mirror_error(
    all: &[MirrorStatus],
    verb: &str,
    scope: &MirrorScope,
) -> Option<CliError> {
    let name = &scope.mirror;
    let first = name.split(',').next()?;
    let owner = &all.iter().find(|mirror| mirror.topics.iter().any(|topic| topic.name == first))?.name;
    let others: String = scope.topics.iter().map(|topic| format!(" {topic}")).collect();
    let hint = if verb == "delete" {
        format!("`highwater mirror delete {owner}` deletes that whole mirror")
    } else {
        format!("the mirror's name comes first: highwater mirror {verb} {owner} {name}{others}")
    };
    Some(CliError::usage(format!("{first} is a topic of the mirror {owner}\n  {hint}")))
}

fn no_such_mirror(all: &[MirrorStatus], name: &str) -> CliError {
    let names = Vec::from_iter(all.iter().map(|mirror| mirror.name.clone()));
    let hint = if names.is_empty() {
        "this cluster has none; -b HOST:PORT names the cluster that has the copy".to_owned()
    } else {
        format!("these mirrors exist: {}", format_name_list(&names))
    };
    CliError::new(format!("there is no mirror named '{name}'\n  {hint}"))
}

/// Returns the error for a reply that does not match the request.
pub(super) fn unexpected() -> CliError {
    CliError::new("the answer does not fit the command: run the command of the same release as the nodes")
}

/// Extracts the notes from the reply to a completed command.
pub(super) fn notes(reply: MirrorControlReply) -> Result<Vec<String>, CliError> {
    match reply {
        MirrorControlReply::Done(notes) => Ok(notes),
        _ => Err(unexpected()),
    }
}

/// Returns where `topics` were promoted. Empty if the query fails, as with a controller of an earlier release.
pub(super) async fn promotion_points(client: &Client, topics: Vec<String>) -> PromotionPoints {
    match send(client, &MirrorControlRequest::PromotionPoints(topics)).await {
        Ok(MirrorControlReply::PromotionPoints(points)) => points,
        _ => PromotionPoints::default(),
    }
}

/// All mirrors.
pub(super) async fn all(client: &Client) -> Result<Vec<MirrorStatus>, CliError> {
    match send(client, &MirrorControlRequest::Status { name: None }).await? {
        MirrorControlReply::Status(all) => Ok(all),
        _ => Err(unexpected()),
    }
}

/// One mirror, with only the topics of `scope`.
pub(super) async fn status(
    client: &Client,
    verb: &str,
    scope: &MirrorScope,
) -> Result<MirrorStatus, CliError> {
    let command = MirrorControlRequest::Status { name: Some(scope.mirror.clone()) };
    of_scope(send_scoped(client, verb, scope, &command).await?, scope)
}

/// Like [`status`], but the controller first compares both clusters again.
pub(super) async fn compared(
    client: &Client,
    verb: &str,
    scope: &MirrorScope,
) -> Result<MirrorStatus, CliError> {
    let command =
        MirrorControlRequest::Compare { name: scope.mirror.clone(), nonce: u64::from_le_bytes(random()?) };
    let error = match send(client, &command).await {
        Ok(reply) => return of_scope(reply, scope),
        Err(error) => error,
    };
    // A controller of an earlier release has no findings, and the status then says that nothing is compared.
    let status = status(client, verb, scope).await?;
    if status.details.findings.is_none() { Ok(status) } else { Err(error) }
}

/// Like [`status`], but if the mirror lacks a topic of `scope`, a comparison first gets the chance to create its copy.
pub(super) async fn status_with_new_copies(
    client: &Client,
    verb: &str,
    scope: &MirrorScope,
) -> Result<MirrorStatus, CliError> {
    let command = MirrorControlRequest::Status { name: Some(scope.mirror.clone()) };
    match of_scope(send_scoped(client, verb, scope, &command).await?, scope) {
        Ok(status) => Ok(status),
        Err(_) => compared(client, verb, scope).await,
    }
}

fn of_scope(reply: MirrorControlReply, scope: &MirrorScope) -> Result<MirrorStatus, CliError> {
    let MirrorControlReply::Status(mut found) = reply else { return Err(unexpected()) };
    let deleted = || CliError::new(format!("the mirror {} was deleted a moment ago", scope.mirror));
    let mut status = found.pop().ok_or_else(deleted)?;
    let is_unknown = |name: &&String| status.topics.iter().all(|topic| topic.name != **name);
    if let Some(name) = scope.topics.iter().find(is_unknown) {
        return Err(CliError::new(format!(
            "the mirror {0} has no topic '{name}'\n  `highwater mirror status {0}` shows its topics",
            scope.mirror
        ))
        .suggesting(name, status.topics.iter().map(|topic| topic.name.as_str())));
    }
    if !scope.topics.is_empty() {
        status.topics.retain(|topic| scope.topics.contains(&topic.name));
    }
    Ok(status)
}
