//! Adapts errors that the web UI shares with the commands, because a form or a request has no command-line flags.

use highwater_client::ClientError;
use highwater_operations::CliError;
use highwater_operations::error::advice;
use highwater_protocol::ErrorCode;
use highwater_records::codec::{EncodeError, EncodeHint};
use highwater_registry_client::RegistryError;
use std::error::Error;
use std::sync::Arc;

/// Returns the message of `error`, with the web UI's advice for the type of its source.
pub(super) fn for_web(error: &CliError) -> String {
    let message = error.to_string();
    let replace_advice = |command: &str, web: &str| format!("{}{web}", message.trim_end_matches(command));
    if let Some(EncodeError::Schema { hint: Some(hint), .. }) = source_as(error) {
        replace_advice(hint.command_advice(), encoding_advice(*hint))
    } else if let Some(source @ ClientError::Kafka(ErrorCode::TopicAlreadyExists, _)) = source_as(error) {
        replace_advice(advice(source), "")
    } else if source_as(error) == Some(&RegistryError::Absent) {
        let summary = message.lines().next().unwrap_or_default();
        format!("{summary}\n  the node can be configured to use an external registry")
    } else {
        message
    }
}

fn source_as<E: Error + 'static>(error: &CliError) -> Option<&E> {
    // `CliError` exposes the `Arc` around its source.
    error.source()?.downcast_ref::<Arc<dyn Error + Send + Sync>>()?.downcast_ref()
}

const fn encoding_advice(hint: EncodeHint) -> &'static str {
    match hint {
        EncodeHint::IncompleteDocument => "\n  the JSON document is incomplete",
        EncodeHint::DefaultMessage => {
            "\n  it was taken for the file's first message; name another Protobuf message (`message` or `key_message`)"
        }
        EncodeHint::StandardAvroJson => {
            "\n  if it is in Avro's own JSON encoding, as Confluent's tools print it, set Avro JSON (`avro_json`) to standard"
        }
    }
}

/// Rewords the flag in an error of an offset reset, which has no typed source.
pub(super) fn for_reset(error: CliError) -> CliError {
    let message = error.to_string().replace("name topics with --topic", "choose a topic");
    error.with_message(message)
}

/// Expands `--all` in a redrive's summary to the whole command, because the web UI has no flags.
pub(super) fn for_redrive(summary: &str) -> String {
    summary.replace(": --all sends", ": `highwater dlq redrive --all` sends")
}
