//! Shows keys and values as JSON if they name a schema of the cluster's registry.

use super::fact::{Excerpt, beginning};
use super::{Fact, printable};
use bytes::Bytes;
use highwater_codec::Frame;
use highwater_core::batch::Record;
use highwater_core::coordinator::schemas::{self, Catalog, StoredSchema, Subject};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_schema::frame::{self, RecordPart, SchemaId};
use highwater_schema::{ResolvedReference, Schema, SchemaType};
use std::sync::Arc;

/// A longer key or value is not decoded: its producer waits meanwhile, and the timeline shows only the beginning.
const PAYLOAD_BYTES_MAX: usize = 256 << 10;

/// A key or value that names a schema, kept until it is decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Encoded {
    is_key: bool,
    id: SchemaId,
    /// Whether the bytes may only happen to begin like an id. A header or a GUID is no accident.
    may_be_coincidence: bool,
    /// `None` if it is too long.
    payload: Option<Bytes>,
}

impl Encoded {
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

/// The registry's state as it was last seen, and the schemas that were parsed from it.
#[derive(Default)]
pub(crate) struct Schemas {
    /// `None` until the cluster has a registry. Then records that merely begin with a zero get no remark.
    catalog: Option<Catalog>,
    parsed: SortedMap<schemas::SchemaId, Result<Schema, String>>,
}

impl Schemas {
    /// Whether these facts have a record whose schema was not registered for its topic at the last look.
    pub(crate) fn lacks_any(&self, facts: &[Fact]) -> bool {
        facts.iter().any(|fact| {
            let Fact::Wrote(write) = fact else { return false };
            let mut parts = write.records.iter().flat_map(|record| &record.encoded);
            parts.any(|part| !self.belongs(&write.place.topic, part))
        })
    }

    pub(crate) fn see(&mut self, catalog: Catalog) {
        self.catalog = Some(catalog);
    }

    /// Replaces the excerpts of keys and values by those of their JSON, or adds why they stay bytes.
    pub(crate) fn decode(&mut self, facts: &mut [Fact]) {
        for fact in facts {
            if let Fact::Wrote(write) = fact {
                for record in &mut write.records {
                    self.decode_record(&write.place.topic, record);
                }
            }
        }
    }

    fn decode_record(&mut self, topic: &str, record: &mut Excerpt) {
        for part in std::mem::take(&mut record.encoded) {
            if self.catalog.is_none() {
                return;
            }
            let shown = if part.is_key { &mut record.key } else { &mut record.value };
            let bytes = shown.take().unwrap_or_default();
            *shown = Some(match self.json(topic, &part) {
                Ok(json) if part.may_be_coincidence && !self.belongs(topic, &part) => format!(
                    "{} (a guess: schema {} is not this topic's)",
                    beginning(json.as_bytes()),
                    part.id
                ),
                Ok(json) if self.is_ambiguous(topic, &part) => format!(
                    "{} (a guess: schema {} differs between contexts)",
                    beginning(json.as_bytes()),
                    part.id
                ),
                Ok(json) => beginning(json.as_bytes()),
                Err(why) => format!("{bytes} (not decoded: {})", printable(&why)),
            });
        }
    }

    fn belongs(&self, topic: &str, part: &Encoded) -> bool {
        !self.own_ids(topic, part).is_empty()
    }

    /// What the part's id or GUID stands for in each context in which a subject of the topic has it.
    fn own_ids(&self, topic: &str, part: &Encoded) -> Vec<schemas::SchemaId> {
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

    fn is_ambiguous(&self, topic: &str, part: &Encoded) -> bool {
        let Some(catalog) = &self.catalog else { return false };
        let texts = |id: &schemas::SchemaId| {
            let stored = catalog.schema(id)?;
            Some((
                &stored.text,
                Vec::from_iter(sources(catalog, &id.context, stored).iter().map(|it| it.text)),
            ))
        };
        self.own_ids(topic, part).windows(2).any(|pair| texts(&pair[0]) != texts(&pair[1]))
    }

    fn json(&mut self, topic: &str, part: &Encoded) -> Result<String, String> {
        let (Some(id), Some(catalog)) = (self.find(topic, part), &self.catalog) else {
            return Err(format!("schema {} is unknown", part.id));
        };
        let payload = part.payload.as_ref().ok_or("it is too long")?;
        let schema = self.parsed.entry(id.clone()).or_insert_with(|| parse(catalog, &id));
        schema.as_ref().map_err(String::clone)?.decode(payload).map_err(|why| why.to_string())
    }

    /// An id is that of a context in which the topic's subject has it, or else that of the default context.
    fn find(&self, topic: &str, part: &Encoded) -> Option<schemas::SchemaId> {
        let catalog = self.catalog.as_ref()?;
        let id = self.own_ids(topic, part).into_iter().next().or_else(|| match part.id {
            SchemaId::Guid(guid) => catalog.ids_of_guid(guid).next().cloned(),
            SchemaId::Id(number) => Some(Subject::parse("").id(number)),
        })?;
        catalog.schema(&id).map(|_| id)
    }
}

fn parse(catalog: &Catalog, id: &schemas::SchemaId) -> Result<Schema, String> {
    let stored = catalog.schema(id).expect("the id was found in this catalog");
    let kind = stored.kind.parse::<SchemaType>().map_err(|why| why.to_string())?;
    Schema::parse(kind, &stored.text, &sources(catalog, &id.context, stored)).map_err(|why| why.to_string())
}

/// All that a schema uses, each behind what that one uses. The parser names what is missing.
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
