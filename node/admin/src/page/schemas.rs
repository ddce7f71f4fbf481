//! Subjects, their versions, and the versions that a topic's newest records carry.
//!
//! The cluster's own registry is asked as the person who looks. Another one is asked with the node's login, so its subjects are
//! filtered here.

use super::records::{self, RecordQuery};
use super::topics::Window;
use super::viewer::Viewer;
use highwater_core::security::Operation;
use highwater_core::sorted::SortedMap;
use highwater_operations::CliError;
use highwater_records::codec::{Decoded, RecordPart, RecordSchema};
use highwater_registry_client::detail::{Detail, Wanted};
use highwater_registry_client::summary::{Summary, summaries};
use highwater_registry_client::{Deleted, RegistryError, SubjectVersion};
use highwater_schema::frame::SchemaId;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::cmp::Reverse;

/// How many of a topic's newest records are looked at.
const SAMPLE_RECORDS: usize = 200;
/// How many of their schemas are named.
const CARRIED_MAX: usize = 20;

#[derive(Serialize)]
pub(super) struct Subjects {
    /// How many there are with the text in their name.
    total: usize,
    from: usize,
    subjects: Vec<Summary>,
}

/// Which version of which subject somebody looks at.
#[derive(Debug, Deserialize)]
pub(super) struct Chosen {
    name: String,
    version: Option<i32>,
    /// The version that it is compared with.
    earlier: Option<i32>,
}

/// The schemas of a topic's newest records.
#[derive(Default, Serialize)]
pub(super) struct Sample {
    /// How many records were looked at. None are if the registry is empty.
    records: usize,
    /// The most frequent first, values before keys.
    carried: Vec<Carried>,
    /// How many more schemas they name.
    others: usize,
}

#[derive(Serialize)]
struct Carried {
    part: &'static str,
    /// As a record has it.
    schema: Value,
    records: usize,
    /// How many of them stay bytes.
    undecoded: usize,
    /// Why the newest of those does.
    reason: Option<String>,
    /// Where the schema is registered: under the topic's own subject, or else under others.
    versions: Vec<SubjectVersion>,
}

pub(super) async fn subjects(viewer: &Viewer, window: &Window) -> Result<Subjects, CliError> {
    let registry = viewer.schemas()?.registry.clone();
    let mut names = registry.subjects(Deleted::Hidden).await?;
    names.retain(|name| window.finds(name) && viewer.shows_subject(name));
    let total = names.len();
    let subjects = summaries(&registry, &window.of(names)).await?;
    Ok(Subjects { total, from: window.from(), subjects })
}

pub(super) async fn subject(viewer: &Viewer, chosen: &Chosen) -> Result<Detail, CliError> {
    if !viewer.shows_subject(&chosen.name) {
        return Err(CliError::denied(format!("your ACLs do not let you see subject {}", chosen.name)));
    }
    let wanted = Wanted { version: chosen.version, compares: true, earlier: chosen.earlier };
    Ok(Detail::of(&viewer.schemas()?.registry, &chosen.name, wanted).await?)
}

pub(super) async fn sample(viewer: &Viewer, topic: &str) -> Result<Sample, CliError> {
    viewer.require_topic(Operation::Read, topic).await?;
    let schemas = viewer.schemas()?;
    match schemas.registry.has_subjects().await {
        Ok(true) => {}
        // With 422, a cluster says that its feature level has no registry yet.
        Ok(false) | Err(RegistryError::Refused { status: 422, .. }) => return Ok(Sample::default()),
        Err(error) => return Err(error.into()),
    }
    let query = RecordQuery::newest(topic, SAMPLE_RECORDS);
    let mut open = query.open(viewer, records::PAGE_OPTIONS).await?;
    let (mut page, _) = records::select_page(&query, &mut open).await?;
    let mut newest = open.reader.load(&mut page);
    let mut records = 0;
    let mut tally: SortedMap<(RecordPart, SchemaId), Carried> = SortedMap::new();
    while let Some(record) = newest.next().await? {
        records += 1;
        for (part, decoded) in open.decoder.decode(&record).await.parts() {
            let Some(schema) = &decoded.schema else { continue };
            tally
                .entry((part, schema.id))
                .or_insert_with(|| Carried::new(part, schema))
                .count(decoded, schema);
        }
    }
    let mut tally = Vec::from_iter(tally);
    tally.sort_by_key(|((part, _), carried)| (Reverse(*part), Reverse(carried.records)));
    let others = tally.len().saturating_sub(CARRIED_MAX);
    let mut sample = Sample { records, carried: Vec::new(), others };
    for ((part, id), mut carried) in tally.into_iter().take(CARRIED_MAX) {
        let is_registered = carried.schema.get("type").is_some();
        if is_registered {
            let own_subject = part.subject(topic);
            carried.versions = match schemas.registry.places(id, &own_subject).await {
                Err(error) if error.is_not_found() => Vec::new(),
                places => places?,
            };
            carried.versions.retain(|it| viewer.shows_subject(&it.subject));
            if carried.versions.iter().any(|it| it.subject == own_subject) {
                carried.versions.retain(|it| it.subject == own_subject);
            }
            carried.versions.truncate(CARRIED_MAX);
        }
        sample.carried.push(carried);
    }
    Ok(sample)
}

impl Carried {
    fn new(part: RecordPart, schema: &RecordSchema) -> Self {
        Self {
            part: part.name(),
            schema: schema.to_json(),
            records: 0,
            undecoded: 0,
            reason: None,
            versions: Vec::new(),
        }
    }

    fn count(&mut self, decoded: &Decoded, schema: &RecordSchema) {
        self.records += 1;
        if schema.is_guess {
            self.schema = schema.to_json();
        }
        if let Err(reason) = &decoded.json {
            self.undecoded += 1;
            self.reason = Some(reason.to_string());
        }
    }
}

/// A schema as a record names it.
#[derive(Debug, Deserialize)]
pub(super) struct NamedSchema {
    /// Its id or GUID.
    id: String,
    /// The subject that serializers use for that part of the topic's records.
    usual: String,
}

/// The subject and version of a schema: the usual subject's if that has it, and `null` if none can be shown.
pub(super) async fn subject_of(viewer: &Viewer, named: &NamedSchema) -> Result<Option<Value>, CliError> {
    let guid = highwater_schema::parse_guid(&named.id).map(SchemaId::Guid);
    let id = guid.or_else(|| named.id.parse().ok().map(SchemaId::Id));
    let id = id.ok_or_else(|| {
        CliError::usage(format!("'{}' is neither the id nor the GUID of a schema", named.id))
    })?;
    let places = viewer.schemas()?.registry.places(id, &named.usual).await?;
    let shown = places.into_iter().filter(|place| viewer.shows_subject(&place.subject));
    let best = shown.max_by_key(|place| (place.subject == named.usual, place.version));
    Ok(best.map(|place| serde_json::json!({ "subject": place.subject, "version": place.version })))
}
