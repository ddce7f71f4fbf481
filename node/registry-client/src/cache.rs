//! The cache of a [`SchemaResolver`](crate::SchemaResolver): parsed schemas, failed lookups and registry outages.

use crate::RecordPart;
use highwater_codec::{GenerationalCache, UnsupportedRules};
use highwater_schema::Schema;
use highwater_schema::frame::SchemaId;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Limit on the total size of the cached schema texts, including referenced schemas.
const TEXT_BYTES_MAX: usize = 16 << 20;
/// How long a failed lookup stays cached.
const MISS_TIME: Duration = Duration::from_secs(15);
/// Limit on failed lookups per `MISS_TIME` for a topic's keys or values. Binary data can appear to carry a new id in
/// every record.
pub(crate) const MISSES_MAX: usize = 32;
/// After a registry failure, lookups back off for this multiple of the failed request's duration.
const BACKOFF_FACTOR: u32 = 10;
const BACKOFF_MIN: Duration = Duration::from_secs(2);

/// A schema id and where it occurs. One id can denote different schemas in two topics whose subjects are in different
/// contexts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) name: SchemaId,
    pub(crate) part: RecordPart,
    pub(crate) topic: Arc<str>,
}

/// The schema of a [`Key`].
#[derive(Clone, Debug)]
pub struct ResolvedSchema {
    pub schema: Arc<Schema>,
    /// The result of [`Schema::record_name`].
    pub record_name: Option<Arc<str>>,
    pub unsupported_rules: Option<Arc<UnsupportedRules>>,
    /// Whether the schema is known to belong to the topic and record part that it was resolved for.
    pub belongs: bool,
    /// The topic's subjects whose contexts give the id different meanings. `schema` is that of the first.
    pub candidates: Arc<[String]>,
}

/// A schema, or why there is none.
pub(crate) type Resolution = Result<ResolvedSchema, Arc<str>>;

#[derive(Debug)]
pub(crate) struct Cache {
    schemas: GenerationalCache<Key, ResolvedSchema>,
    misses: BTreeMap<(RecordPart, Arc<str>), Misses>,
    /// The end of the backoff after a registry failure, and the failure's reason.
    backoff: Option<(Instant, Arc<str>)>,
}

impl Default for Cache {
    fn default() -> Self {
        Self { schemas: GenerationalCache::new(TEXT_BYTES_MAX), misses: BTreeMap::new(), backoff: None }
    }
}

#[derive(Debug)]
struct Misses {
    until: Instant,
    reasons: BTreeMap<SchemaId, Arc<str>>,
}

impl Cache {
    /// Returns the cached result, or `None` if the caller must query the registry.
    pub(crate) fn find(&mut self, key: &Key, now: Instant) -> Option<Resolution> {
        if let Some(schema) = self.schemas.find(key) {
            return Some(Ok(schema.clone()));
        }
        if let Some(misses) = self.misses.get(&(key.part, key.topic.clone())).filter(|it| now < it.until) {
            if let Some(reason) = misses.reasons.get(&key.name) {
                return Some(Err(reason.clone()));
            }
            if misses.reasons.len() >= MISSES_MAX {
                return Some(Err(
                    "the registry was not asked: too many records name schemas that it lacks".into()
                ));
            }
        }
        let (_, reason) = self.backoff.as_ref().filter(|(until, _)| now < *until)?;
        Some(Err(reason.clone()))
    }

    /// Inserts a schema, evicting the least recently used entries if necessary.
    pub(crate) fn insert(&mut self, key: Key, schema: ResolvedSchema, text_bytes: usize) {
        self.schemas.insert(key, schema, text_bytes);
    }

    /// Records that an id has no usable schema.
    pub(crate) fn record_miss(&mut self, key: Key, reason: Arc<str>, now: Instant) {
        self.misses.retain(|_, misses| now < misses.until);
        let none = || Misses { until: now + MISS_TIME, reasons: BTreeMap::new() };
        self.misses.entry((key.part, key.topic)).or_insert_with(none).reasons.insert(key.name, reason);
    }

    /// Starts a backoff after a request that failed after `waited`.
    pub(crate) fn record_outage(&mut self, reason: Arc<str>, waited: Duration, now: Instant) {
        self.backoff = Some((now + (waited * BACKOFF_FACTOR).max(BACKOFF_MIN), reason));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_schema::SchemaType;

    fn key(id: usize, part: RecordPart) -> Key {
        Key { name: SchemaId::Id(id as i32), part, topic: "t".into() }
    }

    fn schema() -> ResolvedSchema {
        ResolvedSchema {
            schema: Arc::new(Schema::parse(SchemaType::Avro, "\"int\"", &[]).unwrap()),
            record_name: None,
            unsupported_rules: None,
            belongs: true,
            candidates: Arc::default(),
        }
    }

    #[test]
    fn failures_are_forgotten_and_hide_no_known_schema() {
        let (mut cache, now) = (Cache::default(), Instant::now());
        cache.insert(key(100, RecordPart::Key), schema(), 1);
        for id in 0..MISSES_MAX {
            assert!(cache.find(&key(id, RecordPart::Key), now).is_none());
            cache.record_miss(key(id, RecordPart::Key), "unknown".into(), now);
        }
        assert!(matches!(cache.find(&key(99, RecordPart::Key), now), Some(Err(_))));
        assert!(
            cache.find(&key(99, RecordPart::Value), now).is_none(),
            "binary keys do not keep values from decoding"
        );
        assert!(cache.find(&key(0, RecordPart::Key), now + MISS_TIME).is_none());

        cache.record_outage("away".into(), Duration::from_secs(5), now);
        assert!(matches!(cache.find(&key(100, RecordPart::Key), now), Some(Ok(_))));
        assert!(matches!(
            cache.find(&key(99, RecordPart::Value), now + Duration::from_secs(49)),
            Some(Err(_))
        ));
        assert!(cache.find(&key(99, RecordPart::Value), now + Duration::from_secs(50)).is_none());
    }
}
