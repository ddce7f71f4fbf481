//! Shows stored records to streams and consumer instances.

use super::{CACHE_BYTES_MAX, Parsed, Registry, no_answer, no_worker};
use crate::records::Gateway;
use crate::records::caller::Caller;
use highwater_core::coordinator::partition_for;
use highwater_core::coordinator::schemas::Subject;
use highwater_core::security::{Operation, Resource};
use highwater_core::sync::Mutex;
use highwater_rest::formats::{
    DecodedPart, DecodedRecord, GenerationalCache, RecordPart, RegistryFailure, RenderMode, StoredRecord,
    VersionRequest,
};
use highwater_rest::{RestApiError, RestErrorCode, key};
use highwater_schema::frame::SchemaId;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// How long a reader waits for the registry before it is told so.
const PATIENCE: Duration = Duration::from_secs(2);
/// When the registry is asked again what an id means. It may have been deleted, and imported with another schema.
const SCHEMA_AGE_MAX: Duration = Duration::from_secs(10);
/// The same if it has given no schema.
const REFUSAL_AGE_MAX: Duration = Duration::from_secs(1);
/// A worker's answer takes longer than decoding a usual record. So only larger ones go there, and those of slow schemas.
const QUICK_PAYLOAD_BYTES_MAX: usize = 8 << 10;
const QUICK_SCHEMA_BYTES_MAX: usize = 64 << 10;
const QUICK_TIME_MAX: Duration = Duration::from_millis(5);
/// Subjects share this many locks, so that one slow schema holds up the readers of few others.
const LOCKS: usize = 64;
const REFUSALS_BYTES_MAX: usize = 4 << 20;

/// What the ids in the records of each topic mean.
#[derive(Debug)]
pub(super) struct Meanings {
    answers: Mutex<GenerationalCache<Answer>>,
    /// Ids that have had no schema. Binary data can have a new one in each record, and must not displace the answers.
    refusals: Mutex<GenerationalCache<Answer>>,
    /// Held while the registry is asked for an unknown id, so that many readers of one topic cause one call.
    asking: [tokio::sync::Mutex<()>; LOCKS],
}

impl Default for Meanings {
    fn default() -> Self {
        Self {
            answers: Mutex::new(GenerationalCache::new(CACHE_BYTES_MAX)),
            refusals: Mutex::new(GenerationalCache::new(REFUSALS_BYTES_MAX)),
            asking: std::array::from_fn(|_| tokio::sync::Mutex::new(())),
        }
    }
}

impl Meanings {
    fn keep(&self, key: String, meaning: &Result<Arc<Meaning>, RegistryFailure>) {
        let bytes = meaning.as_ref().map_or(0, |meaning| meaning.parsed.text_bytes);
        let has_had_schema = meaning.is_ok() || self.answers.lock().find(&key).is_some();
        let cache = if has_had_schema { &self.answers } else { &self.refusals };
        cache.lock().insert(key, Answer { meaning: meaning.clone(), asked_at: Instant::now() }, bytes);
    }
}

#[derive(Debug)]
struct Answer {
    meaning: Result<Arc<Meaning>, RegistryFailure>,
    asked_at: Instant,
}

#[derive(Debug)]
struct Meaning {
    parsed: Parsed,
    /// Whoever may read this subject may see the schema.
    subject: Subject,
    is_slow: AtomicBool,
}

/// What the cache has for one caller.
enum Remembered {
    Fresh(Result<Arc<Meaning>, RegistryFailure>),
    /// This caller asks again, while all others go on with it.
    Old(Arc<Meaning>),
}

/// Appends a record as one line of JSON. It fails only with what may be retried, and then appends nothing.
pub(crate) async fn show(
    gateway: &Gateway,
    caller: &Caller,
    showing: RenderMode,
    record: StoredRecord<'_>,
    out: &mut Vec<u8>,
) -> Result<(), RestApiError> {
    let mut decoded = DecodedRecord::default();
    if record.needs_schemas(showing) {
        let registry = Registry { gateway, caller, patience: PATIENCE };
        // Boxed, because each idle stream has room for this future.
        decoded.key = Box::pin(decode(registry, &record, RecordPart::Key, showing)).await?;
        decoded.value = Box::pin(decode(registry, &record, RecordPart::Value, showing)).await?;
    }
    record.write(showing, &decoded, out);
    Ok(())
}

/// Whether a record whose key has the bytes of a bound token's key also has that key by its schema. A number or a record can be
/// encoded just like a string. A key that cannot be decoded is nobody's.
pub(crate) async fn may_see(
    gateway: &Gateway,
    caller: &Caller,
    record: StoredRecord<'_>,
) -> Result<bool, RestApiError> {
    let Some(own) = caller.bound_key() else { return Ok(true) };
    let registry = Registry { gateway, caller, patience: PATIENCE };
    Ok(match Box::pin(decode(registry, &record, RecordPart::Key, RenderMode::Schema)).await? {
        None => record.key.is_some_and(|stored| *key::name(stored) == *own.as_bytes()),
        Some(DecodedPart::Json(_, json)) => *key::name(&json) == *own.as_bytes(),
        Some(DecodedPart::Failed(_)) => false,
    })
}

async fn decode(
    registry: Registry<'_>,
    record: &StoredRecord<'_>,
    part: RecordPart,
    showing: RenderMode,
) -> Result<Option<DecodedPart>, RestApiError> {
    let Some((id, payload)) = record.split(part) else { return Ok(None) };
    tokio::task::coop::consume_budget().await;
    let decoded = match (Sought { registry, id, subject: part.subject(record.topic) }).meaning().await {
        Ok(meaning) if payload.len() <= QUICK_PAYLOAD_BYTES_MAX && !meaning.is_slow.load(Relaxed) => {
            let begun = Instant::now();
            let decoded = DecodedPart::new(&meaning.parsed.schema, id, &payload, showing);
            if begun.elapsed() > QUICK_TIME_MAX {
                meaning.is_slow.store(true, Relaxed);
            }
            Ok(decoded)
        }
        Ok(meaning) => {
            let payload = payload.into_owned();
            let work = move || DecodedPart::new(&meaning.parsed.schema, id, &payload, showing);
            registry.gateway.apart_for(registry.caller, work).await.map_err(no_worker)
        }
        Err(refusal) => Err(refusal),
    };
    match decoded {
        Ok(decoded) => Ok(Some(decoded)),
        Err(RegistryFailure::Unavailable(why)) => Err(RestApiError::new(RestErrorCode::Unavailable, why)),
        Err(refusal) => Ok(Some(DecodedPart::Failed(refusal.into_message()))),
    }
}

/// An id in a record, and the usual subject of its place. That decides between contexts, which each have their own ids.
struct Sought<'a> {
    registry: Registry<'a>,
    id: SchemaId,
    subject: String,
}

impl Sought<'_> {
    async fn meaning(&self) -> Result<Arc<Meaning>, RegistryFailure> {
        let mut remembered = self.remembered();
        let _asking = if remembered.is_none() {
            let asking = &self.meanings().asking[partition_for(&self.subject, LOCKS as _).0 as usize];
            let turn = timeout(PATIENCE, asking.lock()).await.map_err(|_| no_answer())?;
            remembered = self.remembered();
            Some(turn)
        } else {
            None
        };
        if let Some(Remembered::Fresh(meaning)) = remembered {
            return meaning;
        }
        let meaning = Box::pin(self.ask()).await;
        if let (
            Err(RegistryFailure::Unavailable(_) | RegistryFailure::Other(_)),
            Some(Remembered::Old(old)),
        ) = (&meaning, remembered)
        {
            return Ok(old);
        }
        self.remember(&meaning);
        meaning
    }

    async fn ask(&self) -> Result<Arc<Meaning>, RegistryFailure> {
        let version = self.registry.ask(VersionRequest::by_id(self.id, &self.subject)).await?;
        let parsed = self.registry.parse(&version).await?;
        let is_slow = AtomicBool::new(parsed.text_bytes > QUICK_SCHEMA_BYTES_MAX);
        Ok(Arc::new(Meaning { parsed, subject: version.subject, is_slow }))
    }

    fn meanings(&self) -> &Meanings {
        &self.registry.gateway.formats.meanings
    }

    /// For answers that hold for all readers of the topic.
    fn shared_key(&self) -> String {
        format!("{} {}", self.id, self.subject)
    }

    /// For answers that depend on the caller's rights.
    fn own_key(&self) -> String {
        let caller = self.registry.caller;
        format!("{} {} {}", self.shared_key(), caller.host(), caller.principal())
    }

    fn remembered(&self) -> Option<Remembered> {
        let Meanings { answers, refusals, .. } = self.meanings();
        [answers, refusals].into_iter().find_map(|cache| {
            self.remembered_in(cache, &self.shared_key())
                .or_else(|| self.remembered_in(cache, &self.own_key()))
        })
    }

    fn remembered_in(&self, cache: &Mutex<GenerationalCache<Answer>>, key: &str) -> Option<Remembered> {
        let mut answers = cache.lock();
        let answer = answers.find(key)?;
        let age = answer.asked_at.elapsed();
        match &answer.meaning {
            Ok(meaning)
                if !self
                    .registry
                    .caller
                    .allows(Operation::Describe, Resource::topic(meaning.subject.topic())) =>
            {
                None
            }
            Ok(meaning) if age > SCHEMA_AGE_MAX => {
                answer.asked_at = Instant::now();
                Some(Remembered::Old(meaning.clone()))
            }
            Err(_) if age > REFUSAL_AGE_MAX => None,
            meaning => Some(Remembered::Fresh(meaning.clone())),
        }
    }

    fn remember(&self, meaning: &Result<Arc<Meaning>, RegistryFailure>) {
        // Without an own answer, two users who see a schema through different subjects would displace each other's.
        let is_of_topic = meaning.as_ref().is_ok_and(|meaning| *meaning.subject.name == *self.subject);
        if !is_of_topic {
            self.meanings().keep(self.own_key(), meaning);
        }
        if !matches!(meaning, Err(RegistryFailure::Forbidden(_) | RegistryFailure::Unavailable(_))) {
            self.meanings().keep(self.shared_key(), meaning);
        }
    }
}
