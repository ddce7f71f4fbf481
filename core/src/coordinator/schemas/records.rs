//! Encodes and replays the records of `__schemas`. Each key starts with a two-byte record type, as in Kafka's
//! internal topics.
//!
//! | type | key | value |
//! | --- | --- | --- |
//! | 1 | context | the next id |
//! | 2 | context, id | the schema, or only its fingerprint after permanent deletion |
//! | 3 | context, subject, version | the id, and whether the version is soft-deleted |
//! | 4 | context, subject | the highest version, if it was permanently deleted and others remain; then any purged versions whose ids stayed in use |
//! | 5 | context, subject | settings |
//! | 6 | context, subject | the mode |
//!
//! Each value is self-contained, and the state does not depend on the order of different keys, so ordinary
//! compaction retains everything that replay needs.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::catalog::{IdBinding, SchemaFingerprint};
use super::{
    Catalog, ExportedVersion, RegistryMode, SchemaId, StoredSchema, Subject, SubjectSettings, SubjectVersion,
};
use crate::coordinator::{CoordinatorRecord, ReplayError};
use crate::time::Timestamp;

const NEXT_ID: i16 = 1;
const SCHEMA: i16 = 2;
const VERSION: i16 = 3;
const REMOVALS: i16 = 4;
const SETTINGS: i16 = 5;
const MODE: i16 = 6;

/// The range of record types that the schema coordinator owns.
pub(super) const TYPES: RangeInclusive<i16> = NEXT_ID..=MODE;

/// The first byte of a record value in `__schemas` whose remaining bytes are postcard-encoded. Only the record
/// of a permanently deleted schema starts with another byte, `RETIRED`.
const PLAIN: u8 = 0;
/// The format byte that precedes the fingerprint of a permanently deleted schema.
const RETIRED: u8 = 1;

/// The encoding of [`RegistryMode::Forward`]: [`RegistryMode::Import`] followed by one extra byte. Older nodes
/// ignore that byte and use import mode, which accepts the same changes.
const FORWARD: &[u8] = &[PLAIN, RegistryMode::Import as u8, 1];

const MALFORMED: ReplayError = ReplayError::Malformed("bytes that are not what their type says");

pub(super) fn next_id(context: &str, next: i64) -> CoordinatorRecord {
    CoordinatorRecord { key: key(NEXT_ID, &context), value: Some(value(&next)) }
}

pub(super) fn schema(id: &SchemaId, schema: &StoredSchema) -> CoordinatorRecord {
    CoordinatorRecord { key: key(SCHEMA, &(&*id.context, id.number)), value: Some(value(schema)) }
}

/// Builds the record that replaces a permanently deleted schema with its fingerprint, so that no import can
/// bind the id to another schema.
pub(super) fn retired(id: &SchemaId, fingerprint: SchemaFingerprint) -> CoordinatorRecord {
    let value = [&[RETIRED], &fingerprint[..]].concat();
    CoordinatorRecord { key: key(SCHEMA, &(&*id.context, id.number)), value: Some(value.into()) }
}

pub(super) fn version(subject: &Subject, number: i32, version: Option<SubjectVersion>) -> CoordinatorRecord {
    CoordinatorRecord { key: key(VERSION, &(names(subject), number)), value: version.as_ref().map(value) }
}

/// Builds the record of a subject's permanent deletions. Older nodes ignore the trailing list, and treat a highest
/// version of 0 like none.
pub(super) fn removals(subject: &Subject, highest: Option<i32>, purged: &[(i32, i32)]) -> CoordinatorRecord {
    let value = if purged.is_empty() {
        highest.as_ref().map(value)
    } else {
        Some(value(&(highest.unwrap_or(0), purged)))
    };
    CoordinatorRecord { key: key(REMOVALS, &names(subject)), value }
}

pub(super) fn settings(scope: &Subject, settings: Option<&SubjectSettings>) -> CoordinatorRecord {
    CoordinatorRecord { key: key(SETTINGS, &names(scope)), value: settings.map(value) }
}

pub(super) fn mode(scope: &Subject, mode: Option<RegistryMode>) -> CoordinatorRecord {
    let encode =
        |mode| if mode == RegistryMode::Forward { Bytes::from_static(FORWARD) } else { value(&mode) };
    CoordinatorRecord { key: key(MODE, &names(scope)), value: mode.map(encode) }
}

/// Returns the fingerprint that identifies a schema after its permanent deletion, so that an import cannot bind
/// its id to another schema. It is the first half of a SHA-256 digest of the content. `StoredSchema::guid`
/// cannot serve this purpose, because it is an MD5 digest and omits the schema type.
///
/// `referenced` contains the ids to which the schema's references resolve. The digest includes them because a
/// permanently deleted subject can be recreated with different schemas.
pub(super) fn fingerprint(schema: &StoredSchema, referenced: &[i32]) -> SchemaFingerprint {
    let mut bytes = value(schema).to_vec();
    bytes.extend(referenced.iter().flat_map(|id| id.to_be_bytes()));
    let digest = ring::digest::digest(&ring::digest::SHA256, &bytes);
    *digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

pub(super) fn replay(catalog: &mut Catalog, record: &CoordinatorRecord) -> Result<(), ReplayError> {
    let (kind, key) = record.key.split_first_chunk().ok_or(ReplayError::Malformed("a key without a type"))?;
    let value = record.value.as_deref();
    let subject = |(context, name)| Subject::new(context, name);
    match i16::from_be_bytes(*kind) {
        NEXT_ID => catalog.set_next_id(read(key)?, read_value(value)?),
        SCHEMA => {
            let (context, number): (&str, i32) = read(key)?;
            catalog.set_binding(SchemaId { context: context.into(), number }, read_binding(value)?);
        }
        VERSION => {
            let (names, number) = read(key)?;
            catalog.set_version(subject(names), number, read_value(value)?);
        }
        REMOVALS => {
            let highest = read_value::<i32>(value)?;
            let has_list = highest.as_ref().map(self::value).as_deref() != value;
            let extended = if has_list { read_value::<(i32, Vec<(i32, i32)>)>(value)? } else { None };
            let purged = extended.map(|(_, purged)| purged).unwrap_or_default();
            catalog.set_removals(subject(read(key)?), highest.filter(|number| *number != 0), purged);
        }
        SETTINGS => catalog.set_settings(subject(read(key)?), read_value(value)?),
        MODE if value == Some(FORWARD) => catalog.set_mode(subject(read(key)?), Some(RegistryMode::Forward)),
        MODE => catalog.set_mode(subject(read(key)?), read_value(value)?),
        other => return Err(ReplayError::UnknownType(other)),
    }
    Ok(())
}

/// Whether `record` permanently deletes a version or a schema.
pub fn is_permanent_deletion(record: &CoordinatorRecord) -> bool {
    let kind = record.key.first_chunk().copied().map(i16::from_be_bytes);
    matches!((kind, record.value.as_deref()), (Some(VERSION), None) | (Some(SCHEMA), Some([RETIRED, ..])))
}

impl Catalog {
    /// Returns the records that add `versions`, whose numbers must be free, and whose ids must denote no other schemas.
    pub fn records_to_add(
        &self,
        mut versions: Vec<ExportedVersion>,
        registered_at: Timestamp,
    ) -> Vec<CoordinatorRecord> {
        versions.sort_by_key(|added| added.id);
        let mut records = Vec::new();
        for added in versions {
            let id = added.subject.id(added.id);
            if i64::from(id.number) >= self.next_id(&id.context) {
                records.push(next_id(&id.context, i64::from(id.number) + 1));
            }
            if self.schema(&id).is_none() {
                records.push(schema(&id, &added.schema));
            }
            let stored = SubjectVersion { id: added.id, is_deleted: added.is_deleted, registered_at };
            records.push(version(&added.subject, added.number, Some(stored)));
        }
        records
    }
}

fn names(subject: &Subject) -> (&str, &str) {
    (&subject.context, &subject.name)
}

fn key(kind: i16, key: &impl Serialize) -> Bytes {
    postcard::serialize_with_flavor(key, kind.to_be_bytes().to_vec()).expect("keys always serialize").into()
}

fn value(value: &impl Serialize) -> Bytes {
    postcard::serialize_with_flavor(value, vec![PLAIN]).expect("values always serialize").into()
}

fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, ReplayError> {
    postcard::from_bytes(bytes).map_err(|_| MALFORMED)
}

/// Decodes a record's value. Returns `None` for a tombstone.
fn read_value<'a, T: Deserialize<'a>>(bytes: Option<&'a [u8]>) -> Result<Option<T>, ReplayError> {
    match bytes {
        None => Ok(None),
        Some([PLAIN, value @ ..]) => read(value).map(Some),
        Some(_) => Err(ReplayError::Malformed("a value of another version")),
    }
}

fn read_binding(bytes: Option<&[u8]>) -> Result<Option<IdBinding>, ReplayError> {
    if let Some([RETIRED, fingerprint @ ..]) = bytes {
        return Ok(Some(IdBinding::Retired(fingerprint.try_into().map_err(|_| MALFORMED)?)));
    }
    Ok(read_value(bytes)?.map(|schema| IdBinding::Stored(Arc::new(schema))))
}
