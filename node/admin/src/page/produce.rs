//! Produces one record: either a new one, encoded with its topic's schemas, or a copy of an existing one.

use super::RecordPosition;
use super::records::{self, PlacementCheck};
use super::viewer::Viewer;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_client::{ConsumedRecord, Producer, ProducerOptions, Topic};
use highwater_core::batch::{Codec, Header};
use highwater_core::client::producer::{NewRecord, Settings};
use highwater_core::ids::PartitionIndex;
use highwater_core::security::{Operation, Resource};
use highwater_core::sorted::SortedMap;
use highwater_core::text::format_name_list;
use highwater_operations::CliError;
use highwater_records::codec::{CodecOptions, DataFormat, EncodeError, Encoder, Encoders, RecordPart};
use highwater_records::sample::TopicSample;
use highwater_registry_client::{Deleted, RegistryError};
use highwater_schema::frame::is_subject_of;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The delivery timeout is short, because the user is waiting in a dialog and can retry.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(15);
/// A longer value is compressed, because the original may have fit the topic's size limit only with compression.
const UNCOMPRESSED_BYTES_MAX: usize = 512 << 10;

/// A record to send. The fields for schemas are named as the flags of `highwater produce`.
#[derive(Debug, Deserialize)]
pub(super) struct SendRequest {
    topic: String,
    partition: Option<i32>,
    #[serde(default)]
    placement_check: PlacementCheck,
    key: Option<String>,
    /// Required, so that a forgotten or misspelt field does not send a tombstone.
    #[serde(deserialize_with = "Option::deserialize")]
    value: Option<String>,
    headers: Option<Headers>,
    /// With `false`, a key or value without an explicit subject is sent unencoded, even if the topic has a subject.
    usual_schemas: Option<bool>,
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
    /// Preserves the order and allows duplicate names.
    Pairs(Vec<(String, String)>),
    ByName(SortedMap<String, String>),
}

/// The position of a produced record, and the schemas that encoded it.
#[derive(Debug, Default, Serialize)]
pub(super) struct Receipt {
    partition: i32,
    offset: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_schema: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) notes: Vec<String>,
}

/// Sends a new record.
pub(super) async fn send(viewer: &Viewer, request: SendRequest) -> Result<Receipt, CliError> {
    viewer
        .require(Operation::Write, Resource::topic(&request.topic))
        .inspect_err(|error| viewer.audit_denial("/api/records", error))?;
    let topic = viewer.require_topic(Operation::Write, &request.topic).await?;
    records::check_partition(&topic, request.partition)?;
    let mut notes: Vec<_> =
        request.unknown.keys().map(|name| format!("The unknown field {name} was ignored.")).collect();
    let encoders = Encoders {
        key: encoder(viewer, &request, &topic, RecordPart::Key, &mut notes).await?,
        value: encoder(viewer, &request, &topic, RecordPart::Value, &mut notes).await?,
        options: request.codec,
    };
    let headers = match request.headers {
        None => Vec::new(),
        Some(Headers::Pairs(pairs)) => pairs,
        Some(Headers::ByName(values)) => values.into_iter().collect(),
    };
    let header = |(key, value): (String, String)| Header { key: key.into(), value: Some(value.into()) };
    let record = encoders
        .encode(NewRecord {
            timestamp: Clock::wall(),
            key: request.key.map(Bytes::from),
            value: request.value.map(Bytes::from),
            headers: headers.into_iter().map(header).collect(),
        })
        .map_err(EncodeError::into_usage_error)?;
    notes.extend(request.placement_check.run(viewer, &topic, request.partition, &record).await?);
    let receipt = produce(viewer, &request.topic, request.partition, record).await?;
    let [key_schema, schema] = [encoders.key, encoders.value].map(|encoder| Some(encoder?.name));
    Ok(Receipt { schema, key_schema, notes, ..receipt })
}

/// Appends a record to its partition once more. Its bytes never leave the cluster, and only its time is new.
pub(super) async fn resend(viewer: &Viewer, position: &RecordPosition) -> Result<Receipt, CliError> {
    let topic = &position.topic;
    authorize_copy(viewer, topic, "/api/send-again")?;
    let ConsumedRecord { key, value, headers, .. } = records::read_record(viewer, position).await?;
    produce(
        viewer,
        topic,
        Some(position.partition),
        NewRecord { timestamp: Clock::wall(), key, value, headers },
    )
    .await
}

/// Checks that the user may both read and write `topic`, and audits a denial under `route`.
pub(super) fn authorize_copy(viewer: &Viewer, topic: &str, route: &str) -> Result<(), CliError> {
    for operation in [Operation::Write, Operation::Read] {
        viewer
            .require(operation, Resource::topic(topic))
            .inspect_err(|error| viewer.audit_denial(route, error))?;
    }
    Ok(())
}

/// Returns the encoder for a key or value, or `None` to send it verbatim.
async fn encoder(
    viewer: &Viewer,
    request: &SendRequest,
    topic: &Arc<Topic>,
    part: RecordPart,
    notes: &mut Vec<String>,
) -> Result<Option<Encoder>, CliError> {
    let (content, chosen, version, message) = match part {
        RecordPart::Key => {
            (&request.key, &request.key_schema, request.key_schema_version, &request.key_message)
        }
        RecordPart::Value => (&request.value, &request.schema, request.schema_version, &request.message),
    };
    if content.is_none() || chosen.as_deref() == Some("") {
        return Ok(None);
    }
    let chosen = request.codec.subject(part, &request.topic, chosen.as_deref())?;
    if chosen.is_none()
        && (request.codec.format(part) != DataFormat::Auto || request.usual_schemas == Some(false))
    {
        return Ok(None);
    }
    let subject = chosen.clone().unwrap_or_else(|| part.subject(&request.topic));
    let schemas = viewer.schemas()?;
    let latest = if viewer.can_describe_subject(&subject) {
        schemas.registry.version(&subject, None, Deleted::Hidden).await
    } else {
        Err(RegistryError::Refused { status: 403, code: 403, message: "you may not read it".to_owned() })
    };
    if chosen.is_none()
        && part == RecordPart::Value
        && latest.as_ref().is_err_and(RegistryError::is_not_found)
    {
        notes.extend(check_record_name_subjects(viewer, topic).await?);
    }
    let part = part.name();
    match latest {
        Ok(_) => {
            let encoder = Encoder::fetch(&schemas.registry, &subject, version, message.clone()).await?;
            encoder.check_rules()?;
            Ok(Some(encoder))
        }
        Err(error) if chosen.is_some() => Err(CliError::from(error).context(format!("subject {subject}"))),
        Err(error) if error.is_not_found() || error == RegistryError::Absent => Ok(None),
        // A user with write permission could send the same record with any other client.
        Err(error) if !error.affects_all_requests() => {
            notes.push(format!("The {part} was sent without a schema. Subject {subject}: {error}"));
            Ok(None)
        }
        Err(error) => Err(CliError::new(format!(
            "the record was not sent, as its {part} may need a schema: {error}. Try again, or choose to send it without one"
        ))),
    }
}

/// Fails if the topic's values use subjects that are named after record types, whose readers would fail on plain JSON.
/// Returns a note if the subjects cannot be listed.
async fn check_record_name_subjects(viewer: &Viewer, topic: &Arc<Topic>) -> Result<Option<String>, CliError> {
    let mut subjects = match viewer.schemas()?.registry.subjects(Deleted::Hidden).await {
        Ok(subjects) => subjects,
        Err(error) => {
            return Ok(Some(format!(
                "The value was sent without a schema. The subjects cannot be listed: {error}"
            )));
        }
    };
    let should_sample = !subjects.is_empty() && viewer.allows(Operation::Read, Resource::topic(&topic.name));
    subjects
        .retain(|subject| is_subject_of(subject, &topic.name, false) && viewer.can_describe_subject(subject));
    if !subjects.is_empty() {
        return Err(CliError::usage(format!(
            "the topic has a subject for each record type: {}. Choose one of them, or no schema",
            format_name_list(&subjects)
        )));
    }
    if should_sample
        && let Ok(sample) =
            TopicSample::read(viewer.client()?, topic, None, TopicSample::SHORT_TIME_LIMIT).await
        && let Some(id) = sample.value_schema()
    {
        return Err(CliError::usage(format!(
            "the topic's newest values have schema {id}. Choose its subject, or no schema"
        )));
    }
    Ok(None)
}

pub(super) async fn produce(
    viewer: &Viewer,
    topic: &str,
    partition: Option<i32>,
    record: NewRecord,
) -> Result<Receipt, CliError> {
    let is_long = record.value.as_ref().is_some_and(|value| value.len() > UNCOMPRESSED_BYTES_MAX);
    let codec = if is_long { Codec::Gzip } else { Codec::None };
    let settings =
        Settings { compression: codec.into(), delivery_max: DELIVERY_TIMEOUT, ..Settings::default() };
    let options = ProducerOptions { settings, ..ProducerOptions::default() };
    let producer = Producer::new(viewer.client()?, options).await;
    let producer = producer.map_err(|error| CliError::call("the record was not sent", &error))?;
    let sending =
        async { producer.send(topic, partition.map(PartitionIndex), record).await?.delivered().await };
    let at = sending.await.map_err(|error| CliError::send("sending the record has failed", &error))?;
    Ok(Receipt { partition: at.partition.0, offset: at.offset.0, ..Receipt::default() })
}
