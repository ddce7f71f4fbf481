//! The JSON of keys and values that name a schema, for the filter. A search keeps the schemas that it meets at hand.

use crate::filter::Filter;
use crate::record::{RecordPart, framed};
use highwater_client::ConsumedRecord;
use highwater_core::share::parse_origin;
use highwater_core::sorted::SortedMap;
use highwater_schema::Schema;
use highwater_schema::frame::SchemaId;
use std::pin::Pin;
use std::sync::Arc;

/// Binary data seem to name another schema in each record.
const SCHEMAS_MAX: usize = 64;

/// A schema, or why there is none.
type Answer = Result<Arc<Schema>, Arc<str>>;

/// A schema that is being asked for.
pub type Asking<'a> = Pin<Box<dyn Future<Output = Answer> + Send + 'a>>;

/// A registry's client. It is known only by this trait, because its crate builds on this one.
pub trait SchemaSource: Send + Sync {
    /// The schema that this part of the topic's records means by `id`.
    fn schema(&self, id: SchemaId, part: RecordPart, topic: Arc<str>) -> Asking<'_>;
}

pub(super) struct Decoding {
    source: Arc<dyn SchemaSource>,
    /// Whether values get the fields that Protobuf leaves out.
    needs_zeros: bool,
    known: SortedMap<(SchemaId, RecordPart, Arc<str>), Answer>,
    /// How many keys and values stayed bytes, and why the first did.
    undecoded: Option<(u64, Arc<str>)>,
}

pub(super) fn names_schema(record: &ConsumedRecord) -> bool {
    framed(record, RecordPart::Value).is_some() || framed(record, RecordPart::Key).is_some()
}

impl Decoding {
    pub(super) fn new(source: Arc<dyn SchemaSource>, filter: &Filter) -> Self {
        Self { source, needs_zeros: filter.reads_fields(), known: SortedMap::new(), undecoded: None }
    }

    /// The JSON of key and value. A dead-letter record has the schemas of the topic that it comes from.
    pub(super) async fn decode(&mut self, record: &ConsumedRecord) -> [Option<String>; 2] {
        let origin = parse_origin(&record.headers).map(|(from, _)| from.topic.as_str().into());
        let topic = origin.as_ref().unwrap_or(&record.lane.topic);
        [self.part(record, RecordPart::Key, topic).await, self.part(record, RecordPart::Value, topic).await]
    }

    async fn part(&mut self, record: &ConsumedRecord, part: RecordPart, topic: &Arc<str>) -> Option<String> {
        let (id, payload) = framed(record, part)?;
        let name = (id, part, topic.clone());
        if !self.known.contains_key(&name) {
            if self.known.len() == SCHEMAS_MAX {
                self.known.clear();
            }
            let answer = self.source.schema(id, part, topic.clone()).await;
            self.known.insert(name.clone(), answer);
        }
        let decode = if self.needs_zeros && part == RecordPart::Value {
            Schema::decode_with_zeros
        } else {
            Schema::decode
        };
        let why = match self.known[&name].as_ref().map(|schema| decode(schema, &payload)) {
            Ok(Ok(json)) => return Some(json),
            Ok(Err(misfit)) => format!("the bytes do not fit schema {id}: {misfit}").into(),
            Err(why) => why.clone(),
        };
        self.undecoded.get_or_insert((0, why)).0 += 1;
        None
    }

    /// What to say of those that stayed bytes.
    pub(super) fn note(&self) -> Option<String> {
        let (count, why) = self.undecoded.as_ref()?;
        Some(format!("{count} of the keys and values could be searched only as bytes: {why}."))
    }
}
