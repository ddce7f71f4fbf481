//! Resolves the schema ids in a topic's records, through a cache that respects each caller's permissions.

use super::{CACHE_BYTES_MAX, ParsedSchema, Registry, registry_timeout};
use bytes::Bytes;
use highwater_codec::{GenerationalCache, subject};
use highwater_core::coordinator::partition_for;
use highwater_core::coordinator::schemas::Subject;
use highwater_core::security::{Operation, Resource};
use highwater_rest::formats::{RecordPart, RegistryFailure, SchemaVersion, VersionRequest};
use highwater_schema::frame::SchemaId;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The age at which a cached schema is refreshed. Its id may have been deleted, and imported with another schema.
const SCHEMA_AGE_MAX: Duration = Duration::from_secs(10);
/// The age at which a failed lookup is repeated.
const FAILURE_AGE_MAX: Duration = Duration::from_secs(1);
/// The timeout for listing a schema's subjects. It is short because readers can continue without the list.
const SUBJECTS_TIMEOUT: Duration = Duration::from_millis(500);
/// A schema with a larger text counts as slow from the start.
const INLINE_SCHEMA_BYTES_MAX: usize = 64 << 10;
/// Subjects share this many locks, so that one slow lookup delays the readers of few other topics.
const LOCK_COUNT: usize = 64;
const FAILURES_BYTES_MAX: usize = 4 << 20;

type LookupResult = Result<Arc<TopicSchema>, RegistryFailure>;
type Entries = Mutex<GenerationalCache<String, CacheEntry>>;

/// The schema that an id denotes in the keys or values of one topic.
#[derive(Debug)]
pub(super) struct TopicSchema {
    pub(super) parsed: ParsedSchema,
    /// Whether a subject of the topic is known to have the schema.
    pub(super) belongs_to_topic: bool,
    /// Whether a worker must decode even small records.
    pub(super) is_slow: AtomicBool,
    /// A caller who may read this subject may use the schema.
    subject: Subject,
}

/// The results of recent lookups.
#[derive(Debug)]
pub(super) struct LookupCache {
    schemas: Entries,
    /// Ids that never resolved. Binary data can have a new id in each record, and must not evict `schemas`.
    failures: Entries,
    /// A reader holds one of these while it fetches an unknown id, so that a topic's readers cause one request.
    fetch_locks: [tokio::sync::Mutex<()>; LOCK_COUNT],
}

#[derive(Debug)]
struct CacheEntry {
    result: LookupResult,
    fetched_at: Instant,
}

enum CacheHit {
    Fresh(LookupResult),
    /// This caller must refresh the entry. Other callers continue to use it.
    Stale(Arc<TopicSchema>),
}

impl Default for LookupCache {
    fn default() -> Self {
        Self {
            schemas: Mutex::new(GenerationalCache::new(CACHE_BYTES_MAX)),
            failures: Mutex::new(GenerationalCache::new(FAILURES_BYTES_MAX)),
            fetch_locks: std::array::from_fn(|_| tokio::sync::Mutex::new(())),
        }
    }
}

impl LookupCache {
    fn insert(&self, key: String, result: &LookupResult) {
        let bytes = key.len() + result.as_ref().map_or(0, |schema| schema.parsed.text_bytes);
        let has_resolved = result.is_ok() || self.schemas.lock().find(&key).is_some();
        let entries = if has_resolved { &self.schemas } else { &self.failures };
        entries.lock().insert(key, CacheEntry { result: result.clone(), fetched_at: Instant::now() }, bytes);
    }
}

/// One caller's lookup of an id. The topic and part select the schema context, since each has its own ids.
pub(super) struct SchemaLookup<'a> {
    pub(super) registry: Registry<'a>,
    pub(super) id: SchemaId,
    pub(super) topic: &'a str,
    pub(super) part: RecordPart,
}

impl SchemaLookup<'_> {
    pub(super) async fn resolve(&self) -> LookupResult {
        let mut cached = self.find_cached();
        let _fetch_guard = if cached.is_none() {
            let lock =
                &self.cache().fetch_locks[partition_for(&self.default_subject(), LOCK_COUNT as _).0 as usize];
            let guard = timeout(self.registry.timeout, lock.lock()).await.map_err(|_| registry_timeout())?;
            cached = self.find_cached();
            Some(guard)
        } else {
            None
        };
        if let Some(CacheHit::Fresh(result)) = cached {
            return result;
        }
        let result = Box::pin(self.fetch()).await;
        if let Some(CacheHit::Stale(schema)) = cached
            && matches!(result, Err(RegistryFailure::Unavailable(_) | RegistryFailure::Other(_)))
        {
            return Ok(schema);
        }
        self.store(&result);
        result
    }

    async fn fetch(&self) -> LookupResult {
        let version = self.registry.fetch(VersionRequest::by_id(self.id, &self.default_subject())).await?;
        let parsed = self.registry.parse(&version).await?;
        let is_slow = AtomicBool::new(parsed.text_bytes > INLINE_SCHEMA_BYTES_MAX);
        let belongs_to_topic = self.belongs_to_topic(&version).await;
        Ok(Arc::new(TopicSchema { parsed, belongs_to_topic, is_slow, subject: version.subject }))
    }

    /// Whether a subject of the topic has the schema. `false` if the registry does not list the subjects.
    async fn belongs_to_topic(&self, version: &SchemaVersion) -> bool {
        let belongs = |name: &str| subject::belongs_to(name, self.topic, self.part);
        if matches!(self.id, SchemaId::Guid(_)) || belongs(&version.subject.name) {
            return true;
        }
        let registry = Registry { timeout: SUBJECTS_TIMEOUT, ..self.registry };
        let Ok(response) = registry.call("GET", version.subjects_target(), Bytes::new()).await else {
            return false;
        };
        let subjects: Vec<String> = serde_json::from_slice(&response.body).unwrap_or_default();
        subjects.iter().any(|name| belongs(name))
    }

    fn default_subject(&self) -> String {
        self.part.subject(self.topic)
    }

    fn cache(&self) -> &LookupCache {
        &self.registry.gateway.formats.lookups
    }

    /// The cache key of results that are valid for all readers of the topic.
    fn shared_key(&self) -> String {
        format!("{} {} {}", self.id, self.topic, self.part.name())
    }

    /// The cache key of results that depend on the caller's permissions.
    fn caller_key(&self) -> String {
        let caller = self.registry.caller;
        format!("{} {} {}", self.shared_key(), caller.host(), caller.principal())
    }

    fn find_cached(&self) -> Option<CacheHit> {
        let LookupCache { schemas, failures, .. } = self.cache();
        [schemas, failures].into_iter().find_map(|entries| {
            self.find_in(entries, self.shared_key()).or_else(|| self.find_in(entries, self.caller_key()))
        })
    }

    fn find_in(&self, entries: &Entries, key: String) -> Option<CacheHit> {
        let can_read = |subject: &Subject| {
            self.registry.caller.is_allowed(Operation::Describe, Resource::topic(subject.topic()))
        };
        let mut entries = entries.lock();
        let entry = entries.find(&key)?;
        let age = entry.fetched_at.elapsed();
        match &entry.result {
            Ok(schema) if !can_read(&schema.subject) => None,
            Ok(schema) if age > SCHEMA_AGE_MAX => {
                entry.fetched_at = Instant::now();
                Some(CacheHit::Stale(schema.clone()))
            }
            Err(_) if age > FAILURE_AGE_MAX => None,
            result => Some(CacheHit::Fresh(result.clone())),
        }
    }

    fn store(&self, result: &LookupResult) {
        // Two users who read a schema through different subjects would keep replacing a shared entry.
        let has_default_subject =
            result.as_ref().is_ok_and(|schema| *schema.subject.name == *self.default_subject());
        if !has_default_subject {
            self.cache().insert(self.caller_key(), result);
        }
        if !matches!(result, Err(RegistryFailure::Forbidden(_) | RegistryFailure::Unavailable(_))) {
            self.cache().insert(self.shared_key(), result);
        }
    }
}
