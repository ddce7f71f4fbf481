//! The records of `__schemas`. A key begins with its type, in two bytes as in Kafka's internal topics.
//!
//! | type | key | value |
//! | --- | --- | --- |
//! | 1 | context | the next id |
//! | 2 | context, id | the schema; or only its fingerprint, once it is deleted for good |
//! | 3 | context, subject, version | the id, and whether the version is soft-deleted |
//! | 4 | context, subject | the highest version, once that is deleted for good and others remain |
//! | 5 | context, subject | settings |
//! | 6 | context, subject | the mode |
//!
//! Each value stands alone, and the state does not depend on the order of different keys. So plain compaction keeps what is needed.

use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::catalog::{Fingerprint, Meaning};
use super::{Catalog, Mode, SchemaId, Settings, StoredSchema, Subject, Version};
use crate::coordinator::{Record, ReplayError};

const NEXT_ID: i16 = 1;
const SCHEMA: i16 = 2;
const VERSION: i16 = 3;
const HIGHEST_VERSION: i16 = 4;
const SETTINGS: i16 = 5;
const MODE: i16 = 6;

/// The types of these records.
pub(super) const TYPES: RangeInclusive<i16> = NEXT_ID..=MODE;

/// The byte in front of a value says how it is written.
const PLAIN: u8 = 0;
const RETIRED: u8 = 1;

/// [`Mode::Forward`] is written as [`Mode::Import`] and one more byte. Older nodes pass over that byte, and take the same changes.
const FORWARD: &[u8] = &[PLAIN, Mode::Import as u8, 1];

const MALFORMED: ReplayError = ReplayError::Malformed("bytes that are not what their type says");

pub(super) fn next_id(context: &str, next: i64) -> Record {
    Record { key: key(NEXT_ID, &context), value: Some(value(&next)) }
}

pub(super) fn schema(id: &SchemaId, schema: &StoredSchema) -> Record {
    Record { key: key(SCHEMA, &(&*id.context, id.number)), value: Some(value(schema)) }
}

/// Takes the place of a schema that is deleted for good, so that no import gives its id another meaning.
pub(super) fn retired(id: &SchemaId, fingerprint: Fingerprint) -> Record {
    let value = [&[RETIRED], &fingerprint[..]].concat();
    Record { key: key(SCHEMA, &(&*id.context, id.number)), value: Some(value.into()) }
}

pub(super) fn version(subject: &Subject, number: i32, version: Option<Version>) -> Record {
    Record { key: key(VERSION, &(names(subject), number)), value: version.as_ref().map(value) }
}

pub(super) fn highest_version(subject: &Subject, number: Option<i32>) -> Record {
    Record { key: key(HIGHEST_VERSION, &names(subject)), value: number.as_ref().map(value) }
}

pub(super) fn settings(scope: &Subject, settings: Option<&Settings>) -> Record {
    Record { key: key(SETTINGS, &names(scope)), value: settings.map(value) }
}

pub(super) fn mode(scope: &Subject, mode: Option<Mode>) -> Record {
    let written = |mode| if mode == Mode::Forward { Bytes::from_static(FORWARD) } else { value(&mode) };
    Record { key: key(MODE, &names(scope)), value: mode.map(written) }
}

/// Half of the SHA-256 of all that makes a schema. The GUID would not do: it is an MD5, and leaves the kind out.
///
/// `referenced` are the ids that its references lead to. A subject that is deleted for good can come back with other schemas.
pub(super) fn fingerprint(schema: &StoredSchema, referenced: &[i32]) -> Fingerprint {
    let mut bytes = value(schema).to_vec();
    bytes.extend(referenced.iter().flat_map(|id| id.to_be_bytes()));
    let digest = ring::digest::digest(&ring::digest::SHA256, &bytes);
    *digest.as_ref().first_chunk().expect("SHA-256 has 32 bytes")
}

pub(super) fn replay(catalog: &mut Catalog, record: &Record) -> Result<(), ReplayError> {
    let (kind, key) = record.key.split_first_chunk().ok_or(ReplayError::Malformed("a key without a type"))?;
    let value = record.value.as_deref();
    let subject = |(context, name)| Subject::new(context, name);
    match i16::from_be_bytes(*kind) {
        NEXT_ID => catalog.set_next_id(read(key)?, read_value(value)?),
        SCHEMA => {
            let (context, number): (&str, i32) = read(key)?;
            catalog.set_meaning(SchemaId { context: context.into(), number }, read_meaning(value)?);
        }
        VERSION => {
            let (names, number) = read(key)?;
            catalog.set_version(subject(names), number, read_value(value)?);
        }
        HIGHEST_VERSION => catalog.set_highest_version(subject(read(key)?), read_value(value)?),
        SETTINGS => catalog.set_settings(subject(read(key)?), read_value(value)?),
        MODE if value == Some(FORWARD) => catalog.set_mode(subject(read(key)?), Some(Mode::Forward)),
        MODE => catalog.set_mode(subject(read(key)?), read_value(value)?),
        other => return Err(ReplayError::UnknownType(other)),
    }
    Ok(())
}

fn names(subject: &Subject) -> (&str, &str) {
    (&subject.context, &subject.name)
}

fn key(kind: i16, key: &impl Serialize) -> Bytes {
    postcard::to_extend(key, kind.to_be_bytes().to_vec()).expect("keys always serialize").into()
}

fn value(value: &impl Serialize) -> Bytes {
    postcard::to_extend(value, vec![PLAIN]).expect("values always serialize").into()
}

fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, ReplayError> {
    postcard::from_bytes(bytes).map_err(|_| MALFORMED)
}

/// `None` for a tombstone.
fn read_value<'a, T: Deserialize<'a>>(bytes: Option<&'a [u8]>) -> Result<Option<T>, ReplayError> {
    match bytes {
        None => Ok(None),
        Some([PLAIN, value @ ..]) => read(value).map(Some),
        Some(_) => Err(ReplayError::Malformed("a value of another version")),
    }
}

fn read_meaning(bytes: Option<&[u8]>) -> Result<Option<Meaning>, ReplayError> {
    if let Some([RETIRED, fingerprint @ ..]) = bytes {
        return Ok(Some(Meaning::Retired(fingerprint.try_into().map_err(|_| MALFORMED)?)));
    }
    Ok(read_value(bytes)?.map(|schema| Meaning::Stored(Arc::new(schema))))
}
