//! Looks up the schemas that records name, through a cache.

use crate::cache::{Cache, Key, Resolution, ResolvedSchema};
use crate::{RecordPart, Registry, RegistryError, Unregistered};
use highwater_schema::frame::SchemaId;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Resolves schema ids with one registry. All readers with the same permissions can share one resolver.
#[derive(Debug)]
pub struct SchemaResolver {
    /// The registry, or the reason why the settings name no usable one.
    registry: Result<Registry, Arc<str>>,
    cache: Mutex<Cache>,
    /// Held during a lookup, so that many readers of one topic cause one request.
    lookup_lock: tokio::sync::Mutex<()>,
}

impl SchemaResolver {
    /// Creates a resolver that waits at most `timeout` for each response of the registry.
    pub fn new(registry: Registry, timeout: Duration) -> Self {
        Self::with(Ok(registry.with_request_timeout(timeout)))
    }

    /// Creates a resolver whose lookups all fail with `reason`.
    pub fn without_registry(reason: &str) -> Self {
        Self::with(Err(reason.into()))
    }

    fn with(registry: Result<Registry, Arc<str>>) -> Self {
        Self { registry, cache: Mutex::default(), lookup_lock: tokio::sync::Mutex::new(()) }
    }

    /// Returns the schema that `id` means in this part of the topic's records, or the reason why there is none.
    pub async fn resolve(&self, id: SchemaId, part: RecordPart, topic: Arc<str>) -> Resolution {
        let key = Key { name: id, part, topic };
        let registry = self.registry.as_ref().map_err(Arc::clone)?;
        if let Some(known) = self.cache.lock().find(&key, Instant::now()) {
            return known;
        }
        let _lookup = self.lookup_lock.lock().await;
        let started = Instant::now();
        if let Some(known) = self.cache.lock().find(&key, started) {
            return known;
        }
        let fetched = fetch(registry, &key).await;
        let mut cache = self.cache.lock();
        match fetched {
            Ok((schema, text_bytes)) => {
                cache.insert(key, schema.clone(), text_bytes);
                Ok(schema)
            }
            Err(error) if error.affects_all_requests() => {
                let reason: Arc<str> = error.to_string().into();
                cache.record_outage(reason.clone(), started.elapsed(), Instant::now());
                Err(reason)
            }
            Err(error) => {
                let reason: Arc<str> = match error {
                    error if error.is_not_found() => format!("{registry} has no schema {}", key.name).into(),
                    error => format!("schema {} cannot be used: {error}", key.name).into(),
                };
                cache.record_miss(key, reason.clone(), Instant::now());
                Err(reason)
            }
        }
    }
}

async fn fetch(registry: &Registry, key: &Key) -> Result<(ResolvedSchema, usize), RegistryError> {
    let usual_subject = key.part.subject(&key.topic);
    let mut found = registry.record_schema(key.name, &usual_subject).await?;
    // A registry without a leader serves only lookups by id, as do some proxies. In that case, use `found`.
    let candidate_schemas = registry.candidate_schemas(key, &found).await.unwrap_or_default();
    let candidates = if candidate_schemas.len() > 1 {
        candidate_schemas.iter().map(|(subject, _)| subject.clone()).collect()
    } else {
        Arc::default()
    };
    if let Some((subject, definition)) = candidate_schemas.into_iter().next() {
        found.subject = Some(subject);
        found.definition = definition;
    }
    let parent_subject = found.subject.as_ref().unwrap_or(&usual_subject);
    let (schema, text_bytes) =
        registry.parse_with_size(parent_subject, &found.definition, Unregistered::new()).await?;
    let is_own = |name: &str| key.has_subject(name);
    let belongs = match key.name {
        // No bytes begin with a registered GUID by chance.
        SchemaId::Guid(_) => true,
        SchemaId::Id(_) if found.subject.as_deref().is_some_and(is_own) => true,
        // If the registry does not report the schema's subjects, the match remains unconfirmed.
        SchemaId::Id(_) => {
            let registrations = registry.places(key.name, &usual_subject).await.unwrap_or_default();
            registrations.iter().any(|registration| is_own(&registration.subject))
        }
    };
    let record_name = schema.record_name().map(Arc::from);
    let unsupported_rules = found.definition.check_rules().err().map(Arc::new);
    Ok((ResolvedSchema { schema, record_name, unsupported_rules, belongs, candidates }, text_bytes))
}
