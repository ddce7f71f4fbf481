//! Writes keys or values in the schema that a request names.
//!
//! Each request asks the registry. An id from a cache might have been deleted, and nobody could read records that have it.

use super::Registry;
use crate::records::Gateway;
use crate::records::caller::Caller;
use bytes::Bytes;
use highwater_core::coordinator::schemas::Subject;
use highwater_rest::formats::{
    PartEncoder, PathFormatter, RecordPart, RegistryFailure, SchemaChoice, SchemaVersion, UsedSchema,
    VersionRequest,
};
use highwater_rest::{RestApiError, RestErrorCode};
use highwater_schema::Schema;
use highwater_schema::frame::{self, SchemaId};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// After this time on a worker, a request lets the others pass.
const TURN_MAX: Duration = Duration::from_millis(5);
/// The time of all turns for the keys, or the values, of one request.
const WORK_MAX: Duration = Duration::from_secs(10);

/// Keys or values that fit their schema. That is registered last, so that a refused request leaves nothing behind.
#[derive(Debug)]
pub(crate) struct Encoded {
    encoding: PartEncoder,
    part: RecordPart,
    standing: Standing,
}

#[derive(Debug)]
enum Standing {
    Registered(UsedSchema),
    /// With the call that registers it.
    New(VersionRequest),
}

/// Encodes the JSON of each record. `None` is null, and stays so.
pub(crate) async fn encode(
    gateway: &Gateway,
    caller: &Caller,
    topic: &str,
    part: RecordPart,
    choice: &SchemaChoice,
    data: Vec<Option<Bytes>>,
    place: PathFormatter,
) -> Result<Encoded, RestApiError> {
    Encoder::new(gateway, caller, topic).encode(part, choice, data, place).await
}

/// Encodes records that have arrived together, but each name their schemas. It asks the registry only when the name changes.
pub(crate) struct Encoder<'a> {
    registry: Registry<'a>,
    topic: &'a str,
    /// The last registered schema of the keys, and of the values.
    last: [Option<(SchemaChoice, Arc<Schema>, UsedSchema)>; 2],
}

impl<'a> Encoder<'a> {
    pub(crate) fn new(gateway: &'a Gateway, caller: &'a Caller, topic: &'a str) -> Self {
        Self { registry: registry(gateway, caller), topic, last: [None, None] }
    }

    /// See [`encode`].
    pub(crate) async fn encode(
        &mut self,
        part: RecordPart,
        choice: &SchemaChoice,
        data: Vec<Option<Bytes>>,
        place: PathFormatter,
    ) -> Result<Encoded, RestApiError> {
        let (schema, standing) = self.find(part, choice).await?;
        let encoding = work_through(self.registry, part, PartEncoder::new(schema, part, data, place)).await?;
        Ok(Encoded { encoding, part, standing })
    }

    async fn find(
        &mut self,
        part: RecordPart,
        choice: &SchemaChoice,
    ) -> Result<(Arc<Schema>, Standing), RestApiError> {
        let last = &mut self.last[part as usize];
        if let Some((named, schema, used)) = &*last
            && named == choice
        {
            return Ok((schema.clone(), Standing::Registered(used.clone())));
        }
        choice.check(part)?;
        let search = Search { registry: self.registry, topic: self.topic, part, choice };
        let (schema, standing) = Box::pin(search.run()).await?;
        *last = match &standing {
            Standing::Registered(used) => Some((choice.clone(), schema.clone(), used.clone())),
            // It is about to become the latest version.
            Standing::New(_) => None,
        };
        Ok((schema, standing))
    }
}

async fn work_through(
    registry: Registry<'_>,
    part: RecordPart,
    mut encoding: PartEncoder,
) -> Result<PartEncoder, RestApiError> {
    let mut spent = Duration::ZERO;
    while !encoding.is_done() {
        if spent > WORK_MAX {
            let message = format!(
                "Encoding the {}s takes more than {} s: send fewer records in a request.",
                part.name(),
                WORK_MAX.as_secs()
            );
            return Err(RestApiError::new(RestErrorCode::TooLarge, message));
        }
        let (further, turn) =
            registry.gateway.apart_for(registry.caller, move || take_turn(encoding)).await??;
        encoding = further;
        spent += turn;
    }
    Ok(encoding)
}

fn take_turn(mut encoding: PartEncoder) -> Result<(PartEncoder, Duration), RestApiError> {
    let begun = Instant::now();
    while !encoding.is_done() && begun.elapsed() < TURN_MAX {
        encoding.step()?;
    }
    Ok((encoding, begun.elapsed()))
}

fn registry<'a>(gateway: &'a Gateway, caller: &'a Caller) -> Registry<'a> {
    Registry { gateway, caller, patience: gateway.settings.request_timeout }
}

impl Encoded {
    /// A record's bytes as they will be stored, but for the schema's id.
    pub(crate) fn bytes_of(&self, index: usize) -> Option<&[u8]> {
        self.encoding.bytes_of(index)
    }

    /// Registers the schema if it is new, and returns the bytes to store.
    pub(crate) async fn register(
        self,
        gateway: &Gateway,
        caller: &Caller,
    ) -> Result<(Vec<Option<Bytes>>, UsedSchema), RestApiError> {
        let used = match self.standing {
            Standing::Registered(used) => used,
            Standing::New(registration) => {
                let answer = Box::pin(registry(gateway, caller).ask(registration)).await;
                let version = answer.map_err(|refusal| refusal.into_api_error(self.part))?;
                // A new version inherits the rules of its subject.
                SchemaChoice::default().check_version(self.part, &version)?;
                version.to_used_schema()
            }
        };
        Ok((self.encoding.finish(used.id), used))
    }
}

/// The search for the schema that a request names.
struct Search<'a> {
    registry: Registry<'a>,
    topic: &'a str,
    part: RecordPart,
    choice: &'a SchemaChoice,
}

impl Search<'_> {
    async fn run(&self) -> Result<(Arc<Schema>, Standing), RestApiError> {
        let choice = self.choice;
        let subject = self.subject().await?;
        if !frame::is_subject_of(&Subject::parse(&subject).name, self.topic, self.part == RecordPart::Key) {
            self.registry.caller.require_unbound("use a subject of another topic")?;
        }
        let found = if let Some(id) = choice.id {
            self.by_id(id, &subject).await
        } else if let Some((kind, text)) = choice.kind.zip(choice.text.as_deref()) {
            let look_up = VersionRequest::by_text(&subject, kind, text);
            let found = self.registry.ask(look_up.clone()).await;
            if let Err(RegistryFailure::NotFound(_)) = found {
                self.registry.caller.require_unbound("register a schema")?;
                return Ok((self.parse_text().await?, Standing::New(look_up.into_registration())));
            }
            found
        } else {
            self.registry.ask(VersionRequest::by_version(&subject, choice.version)).await
        };
        let version = found.map_err(|refusal| refusal.into_api_error(self.part))?;
        choice.check_version(self.part, &version)?;
        Ok((self.parse(&version).await?, Standing::Registered(version.to_used_schema())))
    }

    async fn subject(&self) -> Result<String, RestApiError> {
        if !self.choice.needs_record_name() {
            return self.choice.subject_for(self.topic, self.part, None);
        }
        let schema = match self.choice.id {
            Some(id) => {
                let found = self.registry.ask(VersionRequest::by_id(SchemaId::Id(id), "")).await;
                self.parse(&found.map_err(|refusal| refusal.into_api_error(self.part))?).await?
            }
            None => self.parse_text().await?,
        };
        let record_name =
            self.registry.gateway.apart_for(self.registry.caller, move || schema.record_name()).await?;
        self.choice.subject_for(self.topic, self.part, record_name)
    }

    /// As with Confluent, the id must be one of the subject's. Any other has not passed its check of compatibility.
    async fn by_id(&self, id: i32, subject: &str) -> Result<SchemaVersion, RegistryFailure> {
        let found = self.registry.ask(VersionRequest::by_id(SchemaId::Id(id), subject)).await?;
        if found.subject.name == Subject::parse(subject).name && !found.is_deleted {
            return Ok(found);
        }
        // The subject may be an alias, or have the schema again in a later version.
        match self.registry.ask(VersionRequest::by_example(subject, &found)).await {
            Ok(version) if version.id == id => Ok(version),
            Ok(_) | Err(RegistryFailure::NotFound(_)) => Err(RegistryFailure::NotFound(format!(
                "Subject '{subject}' has no version with schema {id}."
            ))),
            Err(refusal) => Err(refusal),
        }
    }

    async fn parse(&self, version: &SchemaVersion) -> Result<Arc<Schema>, RestApiError> {
        let parsed = self.registry.parse(version).await;
        Ok(parsed.map_err(|refusal| refusal.into_api_error(self.part))?.schema)
    }

    async fn parse_text(&self) -> Result<Arc<Schema>, RestApiError> {
        let choice = self.choice.clone();
        let part = self.part;
        self.registry
            .gateway
            .apart_for(self.registry.caller, move || choice.parse(part).map(Arc::new))
            .await?
    }
}
