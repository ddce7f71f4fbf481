//! Renders stored records for streams and consumer instances.

use super::lookup::{SchemaLookup, TopicSchema};
use super::{Registry, worker_failure};
use crate::records::Gateway;
use crate::records::caller::Caller;
use highwater_codec::Frame;
use highwater_rest::formats::{
    DecodedPart, DecodedRecord, PartFormat, RecordPart, RegistryFailure, RenderMode, StoredRecord,
};
use highwater_rest::{RestApiError, RestErrorCode, key};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;

/// How long a reader waits for the registry before it gets a retriable error.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(2);
/// A worker decodes payloads above this size. For smaller ones, the handoff would cost more than the decoding.
const INLINE_PAYLOAD_BYTES_MAX: usize = 8 << 10;
/// If decoding one payload takes longer, workers decode all further payloads of its schema.
const INLINE_TIME_MAX: Duration = Duration::from_millis(5);

/// Appends a record as one line of JSON. All errors are retriable, and leave `out` unchanged.
pub(crate) async fn render_record(
    gateway: &Gateway,
    caller: &Caller,
    render_mode: RenderMode,
    record: StoredRecord<'_>,
    out: &mut Vec<u8>,
) -> Result<(), RestApiError> {
    let mut decoded = DecodedRecord::default();
    if record.needs_schemas(render_mode) {
        let registry = Registry { gateway, caller, timeout: REGISTRY_TIMEOUT };
        // Boxed, because this future would otherwise enlarge every idle stream.
        decoded.key = Box::pin(decode(registry, &record, RecordPart::Key, render_mode)).await?;
        decoded.value = Box::pin(decode(registry, &record, RecordPart::Value, render_mode)).await?;
    }
    record.write(render_mode, &decoded, out);
    Ok(())
}

/// Whether the caller may see a record that has passed the key filter. For a bound token, the key must also match
/// after decoding, because a number or a record can have the same bytes as a string. An undecodable key matches
/// no token.
pub(crate) async fn is_visible(
    gateway: &Gateway,
    caller: &Caller,
    record: StoredRecord<'_>,
) -> Result<bool, RestApiError> {
    let Some(bound_key) = caller.bound_key() else { return Ok(true) };
    let registry = Registry { gateway, caller, timeout: REGISTRY_TIMEOUT };
    let render_mode = RenderMode::uniform(PartFormat::ConfluentSchema);
    Ok(match Box::pin(decode(registry, &record, RecordPart::Key, render_mode)).await? {
        None => record.key.is_some_and(|stored| *key::name(stored) == *bound_key.as_bytes()),
        Some(DecodedPart::Json { json, .. }) => *key::name(&json) == *bound_key.as_bytes(),
        Some(DecodedPart::Failed(_)) => false,
    })
}

async fn decode(
    registry: Registry<'_>,
    record: &StoredRecord<'_>,
    part: RecordPart,
    render_mode: RenderMode,
) -> Result<Option<DecodedPart>, RestApiError> {
    let Some(frame) = record.frame(part, render_mode) else { return Ok(None) };
    real_tokio::task::coop::consume_budget().await;
    // A dead letter's headers name its original topic, but any producer can write them. They must not choose the
    // schema by which a bound token's key is checked.
    let lookup = SchemaLookup { registry, id: frame.id, topic: record.topic, part };
    let decoded = match lookup.resolve().await {
        Ok(schema) => decode_frame(registry, schema, frame, part, render_mode).await,
        Err(failure) => Err(failure),
    };
    match decoded {
        Ok(decoded) => Ok(Some(decoded)),
        Err(RegistryFailure::Unavailable(reason)) => {
            Err(RestApiError::new(RestErrorCode::Unavailable, reason))
        }
        Err(failure) => Ok(Some(DecodedPart::Failed(failure.into_message()))),
    }
}

async fn decode_frame(
    registry: Registry<'_>,
    schema: Arc<TopicSchema>,
    Frame { id, payload, may_be_coincidence }: Frame<'_>,
    part: RecordPart,
    render_mode: RenderMode,
) -> Result<DecodedPart, RegistryFailure> {
    let decode = move |schema: &TopicSchema, payload: &[u8]| {
        let mut decoded = DecodedPart::new(&schema.parsed.schema, id, payload, part, render_mode);
        if let DecodedPart::Json { is_guess, .. } = &mut decoded {
            *is_guess = may_be_coincidence && !schema.belongs_to_topic;
        }
        decoded
    };
    if payload.len() > INLINE_PAYLOAD_BYTES_MAX || schema.is_slow.load(Relaxed) {
        let payload = payload.into_owned();
        let job = move || decode(&schema, &payload);
        return registry.gateway.offload_for(registry.caller, job).await.map_err(worker_failure);
    }
    let started = Instant::now();
    let decoded = decode(&schema, &payload);
    if started.elapsed() > INLINE_TIME_MAX {
        schema.is_slow.store(true, Relaxed);
    }
    Ok(decoded)
}
