//! Subjects, their versions, and the versions that a topic's newest records use.
//!
//! Requests to the cluster's own registry use the user's identity. Requests to an external registry use the node's
//! login, so this module filters its subjects.

use super::records::{self, RecordQuery};
use super::topics::ListQuery;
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

/// The number of a topic's newest records to sample.
const SAMPLE_RECORDS: usize = 200;
/// Maximum number of schemas that a sample lists.
const LISTED_SCHEMAS_MAX: usize = 20;

#[derive(Serialize)]
pub(super) struct Subjects {
    /// The number of subjects that match the filter.
    total: usize,
    from: usize,
    subjects: Vec<Summary>,
}

/// Selects a version of a subject.
#[derive(Debug, Deserialize)]
pub(super) struct VersionQuery {
    name: String,
    version: Option<i32>,
    /// The version that it is compared with.
    earlier: Option<i32>,
}

/// The schemas of a topic's newest records.
#[derive(Default, Serialize)]
pub(super) struct SchemaSample {
    /// The number of sampled records, which is 0 if the registry is empty.
    records: usize,
    /// The most frequent first, values before keys.
    #[serde(rename = "carried")]
    usages: Vec<SchemaUsage>,
    /// The number of schemas that the sampled records use beyond those listed in `usages`.
    others: usize,
}

#[derive(Serialize)]
struct SchemaUsage {
    part: &'static str,
    /// The schema in the same form as in a record's JSON.
    schema: Value,
    records: usize,
    /// The number of records that could not be decoded.
    undecoded: usize,
    /// The error for the newest of the undecoded records.
    reason: Option<String>,
    /// Where the schema is registered: under the topic's own subject, or else under others.
    versions: Vec<SubjectVersion>,
}

pub(super) async fn subjects(viewer: &Viewer, window: &ListQuery) -> Result<Subjects, CliError> {
    let registry = viewer.schemas()?.registry.clone();
    let mut names = registry.subjects(Deleted::Hidden).await?;
    names.retain(|name| window.matches_name(name) && viewer.can_describe_subject(name));
    let total = names.len();
    let subjects = summaries(&registry, &window.select(names)).await?;
    Ok(Subjects { total, from: window.from(), subjects })
}

pub(super) async fn subject(viewer: &Viewer, query: &VersionQuery) -> Result<Detail, CliError> {
    if !viewer.can_describe_subject(&query.name) {
        return Err(CliError::denied(format!("your ACLs do not let you see subject {}", query.name)));
    }
    let selection = Wanted { version: query.version, compares: true, earlier: query.earlier };
    Ok(Detail::of(&viewer.schemas()?.registry, &query.name, selection).await?)
}

pub(super) async fn sample(viewer: &Viewer, topic: &str) -> Result<SchemaSample, CliError> {
    viewer.require_topic(Operation::Read, topic).await?;
    let schemas = viewer.schemas()?;
    match schemas.registry.has_subjects().await {
        Ok(true) => {}
        // Status 422 means that the cluster's feature level has no registry yet.
        Ok(false) | Err(RegistryError::Refused { status: 422, .. }) => return Ok(SchemaSample::default()),
        Err(error) => return Err(error.into()),
    }
    let query = RecordQuery::newest(topic, SAMPLE_RECORDS);
    let mut open = query.open(viewer, records::PAGE_OPTIONS).await?;
    let (mut page, _) = records::select_page(&query, &mut open).await?;
    let mut newest = open.reader.load(&mut page);
    let mut records = 0;
    let mut tally: SortedMap<(RecordPart, SchemaId), SchemaUsage> = SortedMap::new();
    while let Some(record) = newest.next().await? {
        records += 1;
        for (part, decoded) in open.decoder.decode(&record).await.parts() {
            let Some(schema) = &decoded.schema else { continue };
            tally
                .entry((part, schema.id))
                .or_insert_with(|| SchemaUsage::new(part, schema))
                .count(decoded, schema);
        }
    }
    let mut tally = Vec::from_iter(tally);
    tally.sort_by_key(|((part, _), usage)| (Reverse(*part), Reverse(usage.records)));
    let others = tally.len().saturating_sub(LISTED_SCHEMAS_MAX);
    let mut sample = SchemaSample { records, usages: Vec::new(), others };
    for ((part, id), mut usage) in tally.into_iter().take(LISTED_SCHEMAS_MAX) {
        let is_registered = usage.schema.get("type").is_some();
        if is_registered {
            let own_subject = part.subject(topic);
            usage.versions = match schemas.registry.places(id, &own_subject).await {
                Err(error) if error.is_not_found() => Vec::new(),
                versions => versions?,
            };
            usage.versions.retain(|it| viewer.can_describe_subject(&it.subject));
            if usage.versions.iter().any(|it| it.subject == own_subject) {
                usage.versions.retain(|it| it.subject == own_subject);
            }
            usage.versions.truncate(LISTED_SCHEMAS_MAX);
        }
        sample.usages.push(usage);
    }
    Ok(sample)
}

impl SchemaUsage {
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

/// Identifies the schema that a record references.
#[derive(Debug, Deserialize)]
pub(super) struct SchemaIdQuery {
    /// Its id or GUID.
    id: String,
    /// The subject that serializers use for that part of the topic's records.
    #[serde(rename = "usual", default)]
    default_subject: String,
}

/// Returns the subject and version of a schema, preferring the default subject. Returns `None` if no subject is
/// visible.
pub(super) async fn subject_of(viewer: &Viewer, query: &SchemaIdQuery) -> Result<Option<Value>, CliError> {
    let guid = highwater_schema::parse_guid(&query.id).map(SchemaId::Guid);
    let id = guid.or_else(|| query.id.parse().ok().map(SchemaId::Id));
    let id = id.ok_or_else(|| {
        CliError::usage(format!("'{}' is neither the id nor the GUID of a schema", query.id))
    })?;
    let versions = viewer.schemas()?.registry.places(id, &query.default_subject).await?;
    let visible = versions.into_iter().filter(|entry| viewer.can_describe_subject(&entry.subject));
    let best = visible.max_by_key(|entry| (entry.subject == query.default_subject, entry.version));
    Ok(best.map(|entry| serde_json::json!({ "subject": entry.subject, "version": entry.version })))
}
