//! Handles `POST /topics/T`. Validates every record before it produces the first.

use super::{PARTS, bytes_of, compute, data_of, destination, grow_reservation, reserve};
use crate::records::caller::attach_share;
use crate::records::formats::{EncodedParts, Encoder};
use crate::records::{Call, Gateway, Response};
use bytes::Bytes;
use highwater_rest::formats::{RecordPart, SchemaChoice, requested_avro_json, schema_missing};
use highwater_rest::write::v2::{self, ProduceBody, with_record_index};
use highwater_rest::write::{RecordDraft, estimate_memory_bytes};
use highwater_rest::{EmbeddedFormat, RestApiError, RestErrorCode, media};
use std::sync::Arc;

pub(crate) async fn handle(
    gateway: &Arc<Gateway>,
    mut call: Call,
    topic: String,
    partition: Option<i32>,
) -> Result<Response, RestApiError> {
    let caller = call.caller.clone();
    caller.check_write(&topic)?;
    let format = media::format_of_records(call.header("content-type"))?;
    let body = call.body.read_to_end().await?;
    let mut permit = reserve(gateway, estimate_memory_bytes(&body)).await?;
    let now = gateway.node.clock().timestamp();
    let sender = caller.clone();
    let parse = move || {
        let request = v2::parse(&body, format, partition, now)?;
        for (index, draft) in request.drafts.iter().enumerate() {
            sender.check_draft(draft).map_err(|error| with_record_index(index, error))?;
        }
        Ok(request)
    };
    let ProduceBody { mut drafts, schemas } = compute(gateway, &caller, &permit, parse).await?;

    let mut encoded = [None, None];
    if v2::schema_kind(format).is_some() {
        let encoder = Encoder::new(gateway, &caller, &topic, requested_avro_json(&call.query)?);
        encoded = Box::pin(encode(encoder, &schemas, &mut drafts)).await?;
        grow_reservation(gateway, &mut permit, bytes_of(&drafts))?;
    } else if schemas != [None, None] {
        reject_unused_schema(call.header("content-type"))?;
    }

    // The permission may have been revoked while the body was arriving.
    caller.check_write(&topic)?;
    let destination = destination(gateway, &caller, &topic).await?;
    if format == EmbeddedFormat::Json {
        for part in PARTS {
            destination.check_plain(gateway, &caller, &topic, part, &drafts).await?;
        }
    }
    let check = {
        let caller = caller.clone();
        let destination = destination.clone();
        move || {
            for (index, draft) in drafts.iter().enumerate() {
                let checked = caller.check_key(draft.record.key.as_deref());
                checked
                    .and_then(|()| destination.target.check(draft, now))
                    .map_err(|error| with_record_index(index, error))?;
            }
            Ok(drafts)
        }
    };
    let mut drafts = compute(gateway, &caller, &permit, check).await?;
    let share = gateway.writer.reserve_response(&caller, drafts.len() * v2::OFFSET_BYTES)?;
    caller.admit_write(bytes_of(&drafts)).await?;

    let mut schema_ids = [None; 2];
    // Register the value's schema first. It changes more often, and its rejection must not leave a new key schema.
    for ((part, encoded), id) in PARTS.into_iter().zip(encoded).zip(&mut schema_ids).rev() {
        let Some(encoded) = encoded else { continue };
        let (data, used) = Box::pin(encoded.register(gateway, &caller)).await?;
        drafts.iter_mut().zip(data).for_each(|(draft, data)| *data_of(draft, part) = data);
        *id = Some(used.id);
    }

    let outcomes = gateway.writer.write(&destination, drafts, &permit).await;
    let (status, text) =
        compute(gateway, &caller, &permit, move || Ok(v2::build_response(&outcomes, schema_ids))).await?;
    Ok(Response::json(media::V2, attach_share(text.into_bytes(), share)).with_status(status))
}

/// Encodes keys and values without registering their schemas. Copies the bytes into `drafts` for validation.
async fn encode(
    mut encoder: Encoder<'_>,
    schemas: &[Option<SchemaChoice>; 2],
    drafts: &mut [RecordDraft],
) -> Result<[Option<EncodedParts>; 2], RestApiError> {
    let format_path = |index, part: RecordPart| format!("records[{index}].{}", part.name());
    let mut parts = [None, None];
    for ((part, choice), slot) in PARTS.into_iter().zip(schemas).zip(&mut parts) {
        let data = Vec::from_iter(drafts.iter_mut().map(|draft| data_of(draft, part).take()));
        let Some(choice) = choice else {
            if data.iter().any(Option::is_some) {
                return Err(schema_missing(part));
            }
            continue;
        };
        let encoded = encoder.encode(part, choice, data, format_path).await?;
        for (index, draft) in drafts.iter_mut().enumerate() {
            *data_of(draft, part) = encoded.bytes_of(index).map(Bytes::copy_from_slice);
        }
        *slot = Some(encoded);
    }
    Ok(parts)
}

/// Rejects a schema in a request with a generic media type such as `application/json`. If the media type explicitly
/// selects JSON or binary records, the schema is ignored, as in Confluent's REST Proxy.
fn reject_unused_schema(content_type: Option<&str>) -> Result<(), RestApiError> {
    if content_type.is_some_and(|media| media.to_ascii_lowercase().contains("vnd.kafka.")) {
        return Ok(());
    }
    let message = "The body names a schema. Send it as application/vnd.kafka.avro.v2+json, or with protobuf or jsonschema \
                   in place of avro.";
    Err(RestApiError::new(RestErrorCode::UnsupportedMediaType, message))
}
