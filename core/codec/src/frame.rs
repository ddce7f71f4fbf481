//! Recognizes keys and values that name a schema.

use highwater_core::batch::Header;
use highwater_schema::frame::{self, RecordPart, SchemaId};
use std::borrow::Cow;

/// A key or value, split into its schema id and its payload.
#[derive(Debug)]
pub struct Frame<'a> {
    pub id: SchemaId,
    pub payload: Cow<'a, [u8]>,
    /// Whether unrelated bytes, such as a 64-bit integer, could look like this frame. Decoding it is then a
    /// guess, unless a subject of the topic has the schema. A header or a registered GUID is no coincidence.
    pub may_be_coincidence: bool,
}

impl<'a> Frame<'a> {
    /// Reads the schema id from the record's `headers`, or else from the start of `bytes`.
    #[inline]
    pub fn parse(part: RecordPart, bytes: &'a [u8], headers: &[Header]) -> Option<Self> {
        let header = Self::header(part, headers);
        let (id, payload) = frame::split_record(header, bytes)?;
        let may_be_coincidence = header.is_none() && matches!(id, SchemaId::Id(_));
        // Registries assign ids from 1, and every small 64-bit integer looks like the id 0.
        (id != SchemaId::Id(0)).then_some(Self { id, payload, may_be_coincidence })
    }

    /// Returns the value of the header that names the schema of `part`.
    #[inline]
    pub fn header(part: RecordPart, headers: &[Header]) -> Option<&[u8]> {
        headers.iter().rfind(|header| header.key == part.header_name().as_bytes())?.value.as_deref()
    }
}
