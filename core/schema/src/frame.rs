//! How a record names its schema.
//!
//! ```text
//! in front of the key or value   0, id (4 bytes, big-endian), payload
//! in a header                    1, GUID (16 bytes), Protobuf's message indexes
//! ```
//! Confluent's deserializers accept both forms in both places, and so does this module.

use std::borrow::Cow;
use std::fmt;

/// The header that names the schema of a record's key.
pub const KEY_HEADER: &str = "__key_schema_id";
/// The header that names the schema of a record's value.
pub const VALUE_HEADER: &str = "__value_schema_id";

const MAGIC_ID: u8 = 0;
const MAGIC_GUID: u8 = 1;

/// The two parts of a record that can have a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    Key,
    Value,
}

impl Part {
    /// `key` or `value`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Value => "value",
        }
    }

    /// The subject that serializers use for this part unless they are told otherwise.
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{}", self.name())
    }

    /// The header that can name this part's schema.
    #[inline]
    pub const fn header_name(self) -> &'static str {
        match self {
            Self::Key => KEY_HEADER,
            Self::Value => VALUE_HEADER,
        }
    }
}

/// What a record calls its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// The number that one registry gave it.
    Id(i32),
    /// Its [`guid`](crate::guid()), which is the same in every registry.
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

/// Splits a key, a value or a header into the id and the rest. `None` if it does not begin with an id.
pub fn split(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    match bytes.split_first()? {
        (&MAGIC_ID, rest) => {
            let (id, payload) = rest.split_first_chunk()?;
            let id = i32::from_be_bytes(*id);
            // No registry gives a negative id.
            if id < 0 { None } else { Some((SchemaId::Id(id), payload)) }
        }
        (&MAGIC_GUID, rest) => {
            let (guid, payload) = rest.split_first_chunk()?;
            Some((SchemaId::Guid(*guid), payload))
        }
        _ => None,
    }
}

/// The id of a key or value, and the payload for [`Schema::decode`](crate::Schema::decode).
///
/// `header` is the record's last [`KEY_HEADER`] or [`VALUE_HEADER`]. If there is one, `bytes` has no id in front.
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

/// The reverse of [`split`].
pub fn join(id: SchemaId, payload: &[u8]) -> Vec<u8> {
    match id {
        SchemaId::Id(id) => [&[MAGIC_ID][..], &id.to_be_bytes(), payload].concat(),
        SchemaId::Guid(guid) => [&[MAGIC_GUID][..], &guid, payload].concat(),
    }
}

/// Whether serializers register the keys, or else the values, of a topic under this subject, which is given without its context.
///
/// Other bytes can begin like an id by chance, as a number of eight bytes does. So a schema of any other subject is a guess.
pub fn is_subject_of(subject: &str, topic: &str, is_key: bool) -> bool {
    match subject.strip_prefix(topic).and_then(|rest| rest.strip_prefix('-')) {
        None => false,
        Some("key") => is_key,
        // This is `value`, or a record's name from `TopicRecordNameStrategy`. With a hyphen, it belongs to another topic.
        Some(rest) => !is_key && !rest.contains('-'),
    }
}
