//! Sending one record: a new one, in its topic's schemas, or a copy of one that is there.

use super::records;
use super::viewer::Viewer;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_client::{ConsumedRecord, Producer, ProducerOptions};
use highwater_core::batch::{Codec, Header};
use highwater_core::client::producer::{NewRecord, Settings};
use highwater_core::ids::PartitionIndex;
use highwater_core::security::{Operation, Resource};
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_operations::words::abbreviated_list;
use highwater_records::codec::{CodecOptions, DataFormat, Encoder, Encoders, RecordPart};
use highwater_registry_client::{Deleted, RegistryError};
use highwater_schema::frame::is_subject_of;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Somebody waits in front of a dialog, and can press the button again.
const DELIVERY_MAX: Duration = Duration::from_secs(15);
/// A longer value is compressed, since its topic may have taken the original only so.
const UNCOMPRESSED_BYTES_MAX: usize = 512 << 10;

/// A record to send. The fields for schemas are named as the flags of `highwater produce`.
#[derive(Debug, Deserialize)]
pub(super) struct Sent {
    topic: String,
    partition: Option<i32>,
    key: Option<String>,
    value: Option<String>,
    headers: Option<Headers>,
    /// Whether a part without a chosen subject takes its topic's usual one. Otherwise it is sent as it is, with a warning.
    #[serde(default)]
    usual_schemas: bool,
    /// The value's subject; empty for none.
    schema: Option<String>,
    schema_version: Option<i32>,
    message: Option<String>,
    key_schema: Option<String>,
    key_schema_version: Option<i32>,
    key_message: Option<String>,
    #[serde(flatten)]
    codec: CodecOptions,
    #[serde(flatten)]
    unknown: serde_json::Map<String, serde_json::Value>,
}

#[derive(Debug, Deserialize)]
#[serde(untagged, expecting = "headers are an object of texts, or a list of pairs of name and value")]
enum Headers {
    /// These keep their order, and a name may stand twice.
    Pairs(Vec<(String, String)>),
    ByName(SortedMap<String, String>),
}

/// Where a record is now, and how it was written.
#[derive(Debug, Default, Serialize)]
pub(super) struct Receipt {
    partition: i32,
    offset: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_schema: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

/// Sends a new record.
pub(super) async fn send(viewer: &Viewer, sent: Sent) -> Result<Receipt, CliError> {
    viewer
        .require(Operation::Write, Resource::topic(&sent.topic))
        .inspect_err(|why| viewer.audit_denial("/api/records", why))?;
    if sent.value.is_none()
        && let Some(name) = sent.unknown.keys().next()
    {
        return Err(CliError::usage(format!(
            "the field {name} is unknown, and without \"value\" the record would be a tombstone. \
             `highwater produce --from-json` loads the lines of an export"
        )));
    }
    viewer.require_topic(Operation::Write, &sent.topic).await?;
    let mut notes: Vec<_> =
        sent.unknown.keys().map(|name| format!("The unknown field {name} was ignored.")).collect();
    let encoders = Encoders {
        key: encoder(viewer, &sent, RecordPart::Key, &mut notes).await?,
        value: encoder(viewer, &sent, RecordPart::Value, &mut notes).await?,
        options: sent.codec,
    };
    let headers = match sent.headers {
        None => Vec::new(),
        Some(Headers::Pairs(pairs)) => pairs,
        Some(Headers::ByName(values)) => values.into_iter().collect(),
    };
    let header = |(key, value): (String, String)| Header { key: key.into(), value: Some(value.into()) };
    let record = encoders
        .encode(NewRecord {
            timestamp: Clock::wall(),
            key: sent.key.map(Bytes::from),
            value: sent.value.map(Bytes::from),
            headers: headers.into_iter().map(header).collect(),
        })
        .map_err(CliError::usage)?;
    let receipt = produce(viewer, &sent.topic, sent.partition, record).await?;
    let [key_schema, schema] = [encoders.key, encoders.value].map(|encoder| Some(encoder?.name));
    Ok(Receipt { schema, key_schema, notes, ..receipt })
}

/// Appends a record to its partition once more. Its bytes never leave the cluster, and only its time is new.
pub(super) async fn again(
    viewer: &Viewer,
    topic: &str,
    partition: i32,
    offset: i64,
) -> Result<Receipt, CliError> {
    for operation in [Operation::Write, Operation::Read] {
        viewer
            .require(operation, Resource::topic(topic))
            .inspect_err(|why| viewer.audit_denial("/api/send-again", why))?;
    }
    let ConsumedRecord { key, value, headers, .. } =
        records::read_one(viewer, topic, partition, offset).await?;
    produce(viewer, topic, Some(partition), NewRecord { timestamp: Clock::wall(), key, value, headers }).await
}

/// The schema of a key or value; `None` if it is sent as it was typed.
async fn encoder(
    viewer: &Viewer,
    sent: &Sent,
    part: RecordPart,
    notes: &mut Vec<String>,
) -> Result<Option<Encoder>, CliError> {
    let (content, chosen, version, message) = match part {
        RecordPart::Key => (&sent.key, &sent.key_schema, sent.key_schema_version, &sent.key_message),
        RecordPart::Value => (&sent.value, &sent.schema, sent.schema_version, &sent.message),
    };
    if content.is_none() || chosen.as_deref() == Some("") {
        return Ok(None);
    }
    let chosen = sent.codec.subject(part, &sent.topic, chosen.as_deref())?;
    if chosen.is_none() && sent.codec.format(part) != DataFormat::Auto {
        return Ok(None);
    }
    let subject = chosen.clone().unwrap_or_else(|| part.subject(&sent.topic));
    let schemas = viewer.schemas()?;
    let latest = if viewer.shows_subject(&subject) {
        schemas.registry.version(&subject, None, Deleted::Hidden).await
    } else {
        Err(RegistryError::Refused { status: 403, code: 403, message: "you may not read it".to_owned() })
    };
    if chosen.is_none()
        && part == RecordPart::Value
        && latest.as_ref().is_err_and(RegistryError::is_not_found)
    {
        notes.extend(check_record_name_subjects(viewer, sent).await?);
    }
    let part = part.name();
    match latest {
        Ok(_) if chosen.is_none() && !sent.usual_schemas => {
            notes.push(format!(
                "The {part} was sent without a schema, so readers of subject {subject} may fail. \"usual_schemas\": true encodes it."
            ));
            Ok(None)
        }
        Ok(_) => {
            let encoder = Encoder::fetch(&schemas.registry, &subject, version, message.clone()).await?;
            encoder.check_rules()?;
            Ok(Some(encoder))
        }
        Err(error) if chosen.is_some() => Err(CliError::from(error).context(format!("subject {subject}"))),
        Err(error) if error.is_not_found() || error == RegistryError::Absent => Ok(None),
        // Whoever may write to the topic may do so with any client.
        Err(error) if !error.concerns_all_calls() || !sent.usual_schemas => {
            notes.push(format!("The {part} was sent without a schema. Subject {subject}: {error}"));
            Ok(None)
        }
        Err(error) => Err(CliError::new(format!(
            "the record was not sent, as its {part} may need a schema: {error}. Try again, or choose to send it without one"
        ))),
    }
}

/// Checks for subjects of `TopicRecordNameStrategy`, whose readers would fail on plain JSON. If the request expects
/// the topic's schema, the user must choose one of them. Otherwise returns a warning.
async fn check_record_name_subjects(viewer: &Viewer, sent: &Sent) -> Result<Option<String>, CliError> {
    let mut subjects = match viewer.schemas()?.registry.subjects(Deleted::Hidden).await {
        Ok(subjects) => subjects,
        Err(error) => {
            return Ok(Some(format!(
                "The value was sent without a schema. The subjects cannot be listed: {error}"
            )));
        }
    };
    subjects.retain(|subject| is_subject_of(subject, &sent.topic, false) && viewer.shows_subject(subject));
    let names = abbreviated_list(&subjects);
    if subjects.is_empty() {
        Ok(None)
    } else if sent.usual_schemas {
        Err(CliError::usage(format!(
            "the topic has a subject for each record type: {names}. Choose one of them, or no schema"
        )))
    } else {
        Ok(Some(format!("The value was sent without a schema, so readers of {names} may fail.")))
    }
}

async fn produce(
    viewer: &Viewer,
    topic: &str,
    partition: Option<i32>,
    record: NewRecord,
) -> Result<Receipt, CliError> {
    let is_long = record.value.as_ref().is_some_and(|value| value.len() > UNCOMPRESSED_BYTES_MAX);
    let codec = if is_long { Codec::Gzip } else { Codec::None };
    let settings = Settings { compression: codec.into(), delivery_max: DELIVERY_MAX, ..Settings::default() };
    let options = ProducerOptions { settings, ..ProducerOptions::default() };
    let producer = Producer::new(viewer.client()?, options).await;
    let producer = producer.map_err(|error| CliError::call("the record was not sent", &error))?;
    let sending =
        async { producer.send(topic, partition.map(PartitionIndex), record).await?.delivered().await };
    let at = sending.await.map_err(|error| CliError::send("sending the record has failed", &error))?;
    Ok(Receipt { partition: at.partition.0, offset: at.offset.0, ..Receipt::default() })
}
