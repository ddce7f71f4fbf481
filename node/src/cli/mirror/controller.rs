//! Sends commands to the active controller, through any node.

use highwater_client::ClientError;
use highwater_command_support::output::note;
use highwater_command_support::waiting::{Rarely, format_name_list};
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest, MirrorScope, STILL_READING};
use highwater_mirror::status::MirrorStatus;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::error::{advice, error_text};
use highwater_operations::random::random;
use highwater_protocol::ErrorCode;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// For how long a command is sent again. An election fits in.
const PATIENCE: Duration = Duration::from_secs(40);
const PAUSE: Duration = Duration::from_millis(100);

/// Sends a command until a controller answers it. Every command can be repeated without harm.
pub(super) async fn ask(
    client: &Client,
    command: &MirrorControlRequest,
) -> Result<MirrorControlReply, CliError> {
    let begun = Instant::now();
    let (mut heard_at, mut rarely) = (begun, Rarely::new());
    loop {
        let attempt = async { highwater_mirror_link::send_command(&client.any().await?, command).await };
        match attempt.await {
            Ok(answer) => return Ok(answer),
            // The controller is at work, and each of its requests to the source has a time limit.
            Err(ClientError::Kafka(STILL_READING, Some(why))) => {
                heard_at = Instant::now();
                if rarely.is_due(begun.elapsed()) {
                    note(format!("waiting for the controller: {why}"));
                }
                sleep(PAUSE).await;
            }
            Err(error) if error.is_retriable() && heard_at.elapsed() < PATIENCE => {
                if rarely.is_due(begun.elapsed()) {
                    note(format!("waiting for the controller: {}", error_text(&error)));
                }
                sleep(PAUSE).await;
            }
            Err(error) => return Err(failure(&error)),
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

/// As [`ask`], for the command `verb` about `scope`. If there is no such mirror, the error says what to type instead.
pub(super) async fn ask_about(
    client: &Client,
    verb: &str,
    scope: &MirrorScope,
    command: &MirrorControlRequest,
) -> Result<MirrorControlReply, CliError> {
    let error = match ask(client, command).await {
        Ok(answer) => return Ok(answer),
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
            Err(topic_for_name(&all, verb, scope).unwrap_or_else(|| no_such_mirror(&all, &scope.mirror)))
        }
        _ => Err(error),
    }
}

/// Confluent's commands take topics where ours take the mirror's name.
pub(super) fn topic_for_name(all: &[MirrorStatus], verb: &str, scope: &MirrorScope) -> Option<CliError> {
    let name = &scope.mirror;
    let first = name.split(',').next()?;
    let owner = &all.iter().find(|mirror| mirror.topics.iter().any(|topic| topic.name == first))?.name;
    let others: String = scope.topics.iter().map(|topic| format!(" {topic}")).collect();
    let right = if verb == "delete" {
        format!("`highwater mirror delete {owner}` deletes that whole mirror")
    } else {
        format!("the mirror's name comes first: highwater mirror {verb} {owner} {name}{others}")
    };
    Some(CliError::usage(format!("{first} is a topic of the mirror {owner}\n  {right}")))
}

fn no_such_mirror(all: &[MirrorStatus], name: &str) -> CliError {
    let names = Vec::from_iter(all.iter().map(|mirror| mirror.name.clone()));
    let hint = if names.is_empty() {
        "this cluster has none; -b HOST:PORT names the cluster that has the copy".to_owned()
    } else {
        format!("this cluster has {}", format_name_list(&names))
    };
    CliError::new(format!("there is no mirror named '{name}'\n  {hint}"))
}

/// The error for an answer to another command.
pub(super) fn unexpected() -> CliError {
    CliError::new("the answer does not fit the command: run the command of the same release as the nodes")
}

/// The sentences of a command that is done.
pub(super) fn notes(answer: MirrorControlReply) -> Result<Vec<String>, CliError> {
    match answer {
        MirrorControlReply::Done(notes) => Ok(notes),
        _ => Err(unexpected()),
    }
}

/// All mirrors.
pub(super) async fn all(client: &Client) -> Result<Vec<MirrorStatus>, CliError> {
    match ask(client, &MirrorControlRequest::Status { name: None }).await? {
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
    of_scope(ask_about(client, verb, scope, &command).await?, scope)
}

/// The same after the controller has compared both clusters once more.
pub(super) async fn compared(
    client: &Client,
    verb: &str,
    scope: &MirrorScope,
) -> Result<MirrorStatus, CliError> {
    let command =
        MirrorControlRequest::Compare { name: scope.mirror.clone(), nonce: u64::from_le_bytes(random()?) };
    let error = match ask(client, &command).await {
        Ok(answer) => return of_scope(answer, scope),
        Err(error) => error,
    };
    // A controller of an earlier release has no findings, and the status then says that nothing is compared.
    let status = status(client, verb, scope).await?;
    if status.details.findings.is_none() { Ok(status) } else { Err(error) }
}

fn of_scope(answer: MirrorControlReply, scope: &MirrorScope) -> Result<MirrorStatus, CliError> {
    let MirrorControlReply::Status(mut found) = answer else { return Err(unexpected()) };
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
