//! Confluent's wire format, which identifies the schema of a record's key or value in a prefix or in a header.
//!
//! ```text
//! in front of the key or value   0, id (4 bytes, big-endian), payload
//! in a header                    1, GUID (16 bytes), Protobuf's message indexes
//! ```
//! Confluent's deserializers accept both forms in both positions, and so does this module.

use std::borrow::Cow;
use std::fmt;

/// The name of the record header that identifies the key's schema.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The name of the record header that identifies the value's schema.
pub const VALUE_HEADER: &str = "__value_schema_id";

const MAGIC_ID: u8 = 0;
const MAGIC_GUID: u8 = 1;

/// Selects a record's key or its value, each of which can have a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordPart {
    Key,
    Value,
}

impl RecordPart {
    /// Returns `key` or `value`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// Returns the subject that serializers use by default for this part: `<topic>-key` or `<topic>-value`.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    /// Returns the name of the record header that can identify this part's schema.
    #[inline]
    pub const fn header_name(self) -> &'static str {
        match self {
            Self::Key => KEY_HEADER,
            Self::Value => VALUE_HEADER,
        }
    }
}

/// The identifier with which a record refers to its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// The numeric id that a registry assigned to the schema. Valid only in that registry.
    Id(i32),
    /// The schema's [`guid`](crate::guid()), which is the same in every registry.
    Guid([u8; 16]),
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaId::Id(id) => write!(f, "{id}"),
            SchemaId::Guid(guid) => f.write_str(&crate::format_guid(guid)),
        }
    }
}

/// Splits a key, value or header into the schema id and the remaining bytes. Returns `None` if the bytes do not
/// start with a schema id.
pub fn split(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (&MAGIC_ID, rest) => {
            let (id, payload) = rest.split_first_chunk()?;
            let id = i32::from_be_bytes(*id);
            // Registries never assign negative ids.
            if id < 0 { None } else { Some((SchemaId::Id(id), payload)) }
        }
        (&MAGIC_GUID, rest) => {
            let (guid, payload) = rest.split_first_chunk()?;
            Some((SchemaId::Guid(*guid), payload))
        }
        _ => None,
    }
}

/// Returns the schema id of a key or value, and the payload to pass to
/// [`Schema::decode`](crate::Schema::decode), or `None` if there is no valid schema id.
///
/// `header` is the value of the record's last [`KEY_HEADER`] or [`VALUE_HEADER`]. If the header is present,
/// `bytes` has no id prefix.
pub fn split_record<'a>(header: Option<&[u8]>, bytes: &'a [u8]) -> Option<(SchemaId, Cow<'a, [u8]>)> {
    let Some(header) = header else {
        return split(bytes).map(|(id, payload)| (id, Cow::Borrowed(payload)));
    };
    let (id, message_indexes) = split(header)?;
    if message_indexes.is_empty() {
        Some((id, Cow::Borrowed(bytes)))
    } else {
        Some((id, Cow::Owned([message_indexes, bytes].concat())))
    }
}

/// Prefixes `payload` with the encoded schema id. The inverse of [`split`].
pub fn join(id: SchemaId, payload: &[u8]) -> Vec<u8> {
    match id {
        SchemaId::Id(id) => [&[MAGIC_ID][..], &id.to_be_bytes(), payload].concat(),
        SchemaId::Guid(guid) => [&[MAGIC_GUID][..], &guid, payload].concat(),
    }
}

/// Returns whether `subject` is a name under which serializers register the schemas of `topic`'s keys (if
/// `is_key`) or values. Keys use `TOPIC-key`. Values use `TOPIC-` with any other suffix that has no hyphen,
/// such as `value` or a record name. `subject` must not include a schema context prefix.
///
/// Unrelated bytes, such as an eight-byte integer, can happen to start like a schema id. If a record's id
/// belongs to none of its topic's subjects, the record may therefore have no schema at all.
pub fn is_subject_of(subject: &str, topic: &str, is_key: bool) -> bool {
    match subject.strip_prefix(topic).and_then(|rest| rest.strip_prefix('-')) {
        None => false,
        Some("key") => is_key,
        // The suffix is `value`, or a record name from `TopicRecordNameStrategy`. A suffix with a hyphen
        // indicates another topic.
        Some(rest) => !is_key && !rest.contains('-'),
    }
}
