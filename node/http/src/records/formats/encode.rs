//! Encodes keys or values with the schema that a produce request selects.
//!
//! Each request queries the registry: a cached id might have been deleted, which would make its records unreadable.

use super::Registry;
use crate::records::Gateway;
use crate::records::caller::Caller;
use bytes::Bytes;
use highwater_codec::{AvroJson, subject};
use highwater_core::coordinator::schemas::Subject;
use highwater_rest::formats::{
    PartEncoder, PathFormatter, RecordPart, RegistryFailure, SchemaChoice, SchemaVersion, UsedSchema,
    VersionRequest,
};
use highwater_rest::{RestApiError, RestErrorCode};
use highwater_schema::Schema;
use highwater_schema::frame::SchemaId;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// After this time on a worker, a request yields to other requests.
const TIME_SLICE: Duration = Duration::from_millis(5);
/// Limit on the total encoding time for the keys, or the values, of one request.
const ENCODING_TIME_MAX: Duration = Duration::from_secs(10);

/// Encoded keys or values. A new schema is registered only after all checks, so a rejected request changes nothing.
#[derive(Debug)]
pub(crate) struct EncodedParts {
    encoder: PartEncoder,
    part: RecordPart,
    registration: Registration,
}

#[derive(Debug)]
enum Registration {
    Registered(UsedSchema),
    /// Holds the request that registers the schema.
    New(VersionRequest),
}

/// Encodes the records of one request. Queries the registry only when a record selects another schema than the last.
pub(crate) struct Encoder<'a> {
    registry: Registry<'a>,
    topic: &'a str,
    avro_json: Option<AvroJson>,
    /// The last registered schema of the keys, and of the values.
    last: [Option<(SchemaChoice, Arc<Schema>, UsedSchema)>; 2],
}

impl<'a> Encoder<'a> {
    pub(crate) fn new(
        gateway: &'a Gateway,
        caller: &'a Caller,
        topic: &'a str,
        avro_json: Option<AvroJson>,
    ) -> Self {
        Self { registry: registry(gateway, caller), topic, avro_json, last: [None, None] }
    }

    /// Encodes the JSON of each record's key or value. `None` represents null, and stays null.
    pub(crate) async fn encode(
        &mut self,
        part: RecordPart,
        choice: &SchemaChoice,
        data: Vec<Option<Bytes>>,
        format_path: PathFormatter,
    ) -> Result<EncodedParts, RestApiError> {
        let (schema, registration) = self.find(part, choice).await?;
        if data.iter().any(Option::is_some) {
            choice.check_message(part, &schema, self.avro_json)?;
        }
        let encoder = encode_on_worker(
            self.registry,
            part,
            PartEncoder::new(schema, self.avro_json, part, data, format_path)
                .with_message(choice.message.clone()),
        )
        .await?;
        Ok(EncodedParts { encoder, part, registration })
    }

    async fn find(
        &mut self,
        part: RecordPart,
        choice: &SchemaChoice,
    ) -> Result<(Arc<Schema>, Registration), RestApiError> {
        let last = &mut self.last[part as usize];
        if let Some((last_choice, schema, used)) = &*last
            && last_choice == choice
        {
            return Ok((schema.clone(), Registration::Registered(used.clone())));
        }
        choice.check(part)?;
        let search = SchemaSearch { registry: self.registry, topic: self.topic, part, choice };
        let (schema, registration) = Box::pin(search.run()).await?;
        *last = match &registration {
            Registration::Registered(used) => Some((choice.clone(), schema.clone(), used.clone())),
            // The registration will change the subject's latest version.
            Registration::New(_) => None,
        };
        Ok((schema, registration))
    }
}

async fn encode_on_worker(
    registry: Registry<'_>,
    part: RecordPart,
    mut encoder: PartEncoder,
) -> Result<PartEncoder, RestApiError> {
    let mut spent = Duration::ZERO;
    while !encoder.is_done() {
        if spent > ENCODING_TIME_MAX {
            let message = format!(
                "Encoding the {}s takes more than {} s: send fewer records in a request.",
                part.name(),
                ENCODING_TIME_MAX.as_secs()
            );
            return Err(RestApiError::new(RestErrorCode::TooLarge, message));
        }
        let (advanced, elapsed) =
            registry.gateway.offload_for(registry.caller, move || encode_time_slice(encoder)).await??;
        encoder = advanced;
        spent += elapsed;
    }
    Ok(encoder)
}

fn encode_time_slice(mut encoder: PartEncoder) -> Result<(PartEncoder, Duration), RestApiError> {
    let started = Instant::now();
    while !encoder.is_done() && started.elapsed() < TIME_SLICE {
        encoder.step()?;
    }
    Ok((encoder, started.elapsed()))
}

fn registry<'a>(gateway: &'a Gateway, caller: &'a Caller) -> Registry<'a> {
    Registry { gateway, caller, timeout: gateway.settings.request_timeout }
}

impl EncodedParts {
    /// Returns a record's encoded bytes, with a placeholder for the schema id.
    pub(crate) fn bytes_of(&self, index: usize) -> Option<&[u8]> {
        self.encoder.bytes_of(index)
    }

    /// Registers the schema if it is new, and returns the bytes to store.
    pub(crate) async fn register(
        self,
        gateway: &Gateway,
        caller: &Caller,
    ) -> Result<(Vec<Option<Bytes>>, UsedSchema), RestApiError> {
        let used = match self.registration {
            Registration::Registered(used) => used,
            Registration::New(registration) => {
                let response = Box::pin(registry(gateway, caller).fetch(registration)).await;
                let version = response.map_err(|failure| failure.into_api_error(self.part))?;
                // A new version inherits the rules of its subject.
                SchemaChoice::default().check_version(self.part, &version)?;
                version.to_used_schema()
            }
        };
        Ok((self.encoder.finish(used.id), used))
    }
}

/// The search for the schema that a request names.
struct SchemaSearch<'a> {
    registry: Registry<'a>,
    topic: &'a str,
    part: RecordPart,
    choice: &'a SchemaChoice,
}

impl SchemaSearch<'_> {
    async fn run(&self) -> Result<(Arc<Schema>, Registration), RestApiError> {
        let choice = self.choice;
        let subject = self.subject().await?;
        if !subject::belongs_to(&subject, self.topic, self.part) {
            self.registry.caller.require_unbound("use a subject of another topic")?;
        }
        let found = if let Some(id) = choice.id {
            self.by_id(id, &subject).await
        } else if let Some((kind, text)) = choice.kind.zip(choice.text.as_deref()) {
            let lookup = VersionRequest::by_text(&subject, kind, text);
            let found = self.registry.fetch(lookup.clone()).await;
            if let Err(RegistryFailure::NotFound(_)) = found {
                self.registry.caller.require_unbound("register a schema")?;
                return Ok((self.parse_text().await?, Registration::New(lookup.into_registration())));
            }
            found
        } else {
            self.registry.fetch(VersionRequest::by_version(&subject, choice.version)).await
        };
        let version = found.map_err(|failure| failure.into_api_error(self.part))?;
        choice.check_version(self.part, &version)?;
        Ok((self.parse(&version).await?, Registration::Registered(version.to_used_schema())))
    }

    async fn subject(&self) -> Result<String, RestApiError> {
        if !self.choice.needs_record_name() {
            return self.choice.subject_for(self.topic, self.part, None);
        }
        let schema = match self.choice.id {
            Some(id) => {
                let found = self.registry.fetch(VersionRequest::by_id(SchemaId::Id(id), "")).await;
                self.parse(&found.map_err(|failure| failure.into_api_error(self.part))?).await?
            }
            None => self.parse_text().await?,
        };
        let record_name =
            self.registry.gateway.offload_for(self.registry.caller, move || schema.record_name()).await?;
        self.choice.subject_for(self.topic, self.part, record_name)
    }

    /// As with Confluent, the id must be one of the subject's. Other schemas have not passed its compatibility check.
    async fn by_id(&self, id: i32, subject: &str) -> Result<SchemaVersion, RegistryFailure> {
        let found = self.registry.fetch(VersionRequest::by_id(SchemaId::Id(id), subject)).await?;
        if found.subject.name == Subject::parse(subject).name && !found.is_deleted {
            return Ok(found);
        }
        // The subject may be an alias, or have the schema again in a later version.
        match self.registry.fetch(VersionRequest::by_example(subject, &found)).await {
            Ok(version) if version.id == id => Ok(version),
            Ok(_) | Err(RegistryFailure::NotFound(_)) => Err(RegistryFailure::NotFound(format!(
                "Subject '{subject}' has no version with schema {id}."
            ))),
            Err(failure) => Err(failure),
        }
    }

    async fn parse(&self, version: &SchemaVersion) -> Result<Arc<Schema>, RestApiError> {
        let parsed = self.registry.parse(version).await;
        Ok(parsed.map_err(|failure| failure.into_api_error(self.part))?.schema)
    }

    async fn parse_text(&self) -> Result<Arc<Schema>, RestApiError> {
        let choice = self.choice.clone();
        let part = self.part;
        self.registry
            .gateway
            .offload_for(self.registry.caller, move || choice.parse(part).map(Arc::new))
            .await?
    }
}
