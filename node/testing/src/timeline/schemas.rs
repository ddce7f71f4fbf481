//! Shows keys and values as JSON if they name a schema of the cluster's registry.

use super::fact::{Excerpt, preview};
use super::{Fact, printable};
use bytes::Bytes;
use highwater_codec::Frame;
use highwater_core::batch::Record;
use highwater_core::coordinator::schemas::{self, Catalog, StoredSchema, Subject};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_schema::frame::{self, RecordPart, SchemaId};
use highwater_schema::{ResolvedReference, Schema, SchemaType};
use std::sync::Arc;

/// Longer keys and values are not decoded: decoding delays the producer, and only a preview is displayed.
const PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// A key or value that references a schema and has not been decoded yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EncodedPart {
    is_key: bool,
    id: SchemaId,
    /// Whether the bytes may resemble a schema id by chance, which is impossible with a header or a GUID.
    may_be_coincidence: bool,
    /// `None` if it is too long.
    payload: Option<Bytes>,
}

impl EncodedPart {
    /// The parts of a record that name a schema.
    pub(super) fn of(record: &Record) -> Vec<Self> {
        let parts = [(RecordPart::Key, &record.key), (RecordPart::Value, &record.value)];
        let encoded = parts.into_iter().filter_map(|(part, bytes)| {
            let Frame { id, payload, may_be_coincidence } =
                Frame::parse(part, bytes.as_ref()?, &record.headers)?;
            let payload = (payload.len() <= PAYLOAD_BYTES_MAX).then(|| Bytes::copy_from_slice(&payload));
            Some(Self { is_key: part == RecordPart::Key, id, may_be_coincidence, payload })
        });
        encoded.collect()
    }
}

/// The latest snapshot of the schema registry, and a cache of parsed schemas.
#[derive(Default)]
pub(crate) struct Schemas {
    /// `None` until the cluster has a registry. Then records that merely begin with a zero get no remark.
    catalog: Option<Catalog>,
    parsed: SortedMap<schemas::SchemaId, Result<Schema, String>>,
}

impl Schemas {
    /// Whether any record uses a schema that the snapshot does not list for its topic.
    pub(crate) fn lacks_any(&self, facts: &[Fact]) -> bool {
        facts.iter().any(|fact| {
            let Fact::Wrote(write) = fact else { return false };
            let mut parts = write.records.iter().flat_map(|record| &record.encoded);
            parts.any(|part| !self.is_registered(&write.partition.topic, part))
        })
    }

    pub(crate) fn update(&mut self, catalog: Catalog) {
        self.catalog = Some(catalog);
    }

    /// Replaces the previews of keys and values with JSON, or appends the reason why decoding failed.
    pub(crate) fn decode(&mut self, facts: &mut [Fact]) {
        for fact in facts {
            if let Fact::Wrote(write) = fact {
                for record in &mut write.records {
                    self.decode_record(&write.partition.topic, record);
                }
            }
        }
    }

    fn decode_record(&mut self, topic: &str, record: &mut Excerpt) {
        for part in std::mem::take(&mut record.encoded) {
            if self.catalog.is_none() {
                return;
            }
            let excerpt = if part.is_key { &mut record.key } else { &mut record.value };
            let bytes = excerpt.take().unwrap_or_default();
            *excerpt = Some(match self.json(topic, &part) {
                Ok(json) if part.may_be_coincidence && !self.is_registered(topic, &part) => {
                    format!("{} (a guess: schema {} is not this topic's)", preview(json.as_bytes()), part.id)
                }
                Ok(json) if self.is_ambiguous(topic, &part) => format!(
                    "{} (a guess: schema {} differs between contexts)",
                    preview(json.as_bytes()),
                    part.id
                ),
                Ok(json) => preview(json.as_bytes()),
                Err(error) => format!("{bytes} (not decoded: {})", printable(&error)),
            });
        }
    }

    fn is_registered(&self, topic: &str, part: &EncodedPart) -> bool {
        !self.registered_ids(topic, part).is_empty()
    }

    /// Resolves the part's id or GUID in every context where a subject of the topic uses it.
    fn registered_ids(&self, topic: &str, part: &EncodedPart) -> Vec<schemas::SchemaId> {
        let Some(catalog) = &self.catalog else { return Vec::new() };
        let contexts = std::iter::successors(Some(Arc::<str>::from(Subject::DEFAULT_CONTEXT)), |last| {
            catalog.context_after(last)
        });
        let mut ids = match part.id {
            SchemaId::Guid(guid) => Vec::from_iter(catalog.ids_of_guid(guid).cloned()),
            SchemaId::Id(number) => contexts.map(|context| schemas::SchemaId { context, number }).collect(),
        };
        ids.retain(|id| {
            catalog.uses(id).any(|found| frame::is_subject_of(&found.subject.name, topic, part.is_key))
        });
        ids
    }

    fn is_ambiguous(&self, topic: &str, part: &EncodedPart) -> bool {
        let Some(catalog) = &self.catalog else { return false };
        let texts = |id: &schemas::SchemaId| {
            let stored = catalog.schema(id)?;
            Some((
                &stored.text,
                Vec::from_iter(sources(catalog, &id.context, stored).iter().map(|it| it.text)),
            ))
        };
        self.registered_ids(topic, part).windows(2).any(|pair| texts(&pair[0]) != texts(&pair[1]))
    }

    fn json(&mut self, topic: &str, part: &EncodedPart) -> Result<String, String> {
        let (Some(id), Some(catalog)) = (self.find(topic, part), &self.catalog) else {
            return Err(format!("schema {} is unknown", part.id));
        };
        let payload = part.payload.as_ref().ok_or("it is too long")?;
        let schema = self.parsed.entry(id.clone()).or_insert_with(|| parse(catalog, &id));
        schema.as_ref().map_err(String::clone)?.decode(payload).map_err(|error| error.to_string())
    }

    /// Prefers a context where the topic's subject uses the id, and falls back to the default context.
    fn find(&self, topic: &str, part: &EncodedPart) -> Option<schemas::SchemaId> {
        let catalog = self.catalog.as_ref()?;
        let id = self.registered_ids(topic, part).into_iter().next().or_else(|| match part.id {
            SchemaId::Guid(guid) => catalog.ids_of_guid(guid).next().cloned(),
            SchemaId::Id(number) => Some(Subject::parse("").id(number)),
        })?;
        catalog.schema(&id).map(|_| id)
    }
}

fn parse(catalog: &Catalog, id: &schemas::SchemaId) -> Result<Schema, String> {
    let stored = catalog.schema(id).expect("the id was found in this catalog");
    let kind = stored.kind.parse::<SchemaType>().map_err(|error| error.to_string())?;
    Schema::parse(kind, &stored.text, &sources(catalog, &id.context, stored))
        .map_err(|error| error.to_string())
}

/// The schema's transitive references, dependencies first. The parser reports missing ones.
fn sources<'a>(catalog: &'a Catalog, context: &str, stored: &'a StoredSchema) -> Vec<ResolvedReference<'a>> {
    let mut sources = Vec::new();
    let mut seen = SortedSet::new();
    let mut path = vec![(Arc::<str>::from(context), stored.references.iter(), None)];
    while let Some((context, references, _)) = path.last_mut() {
        let Some(reference) = references.next() else {
            sources.extend(path.pop().and_then(|(_, _, source)| source));
            continue;
        };
        let subject = Subject::parse_in(context, &reference.subject);
        let used =
            catalog.version(&subject, reference.version).and_then(|it| catalog.schema(&subject.id(it.id)));
        if let Some(used) = used
            && seen.insert(&reference.name)
        {
            let source = ResolvedReference { name: &reference.name, text: &used.text };
            path.push((subject.context, used.references.iter(), Some(source)));
        }
    }
    sources
}
