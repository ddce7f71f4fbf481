//! Measures how much of the Kafka protocol the simulated clients exercise. Counts request versions, fields with
//! non-trivial values, omitted optional fields, and arrays with several elements.
//!
//! The counter decodes request frames by the protocol's schemas, so a new request or field needs no change
//! here.

use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_protocol::field::Format;
use highwater_protocol::messages::{MirrorRequest, RestoreRequest, SchemaRegistryRequest};
use highwater_protocol::schema::{FieldSchema, Type};
use highwater_protocol::{API_TABLE, Api, ApiKey, DecodeError, Length, Reader, RequestHeader};

/// Counts of the request versions and field values that clients sent, by API key.
#[derive(Clone, Debug, Default)]
pub struct Census(SortedMap<i16, Sent>);

/// Counts of the request versions and field values that clients sent for one API.
#[derive(Clone, Debug, Default)]
struct Sent {
    versions: SortedMap<i16, u64>,
    body: Values,
}

/// Counts of the kinds of value that clients sent in one request field.
#[derive(Clone, Debug, Default)]
struct Values {
    /// How often the field's value was none of null, empty, 0 and -1.
    own: u64,
    /// How often the field was an array with more than one element.
    several: u64,
    /// How often the field was null, or was a tagged field that the request omitted.
    left_out: u64,
    /// The counts of the nested fields, in schema order, if this field is a struct or an array of structs.
    fields: Vec<Values>,
}

impl Census {
    /// Counts the requests in `frames`, a sequence of complete, length-prefixed request frames.
    ///
    /// # Errors
    /// Fails if `frames` does not decode as such a sequence.
    pub fn count(&mut self, frames: &Bytes) -> Result<(), DecodeError> {
        let mut frames = Reader::new(frames);
        while frames.remaining() > 0 {
            let length = frames.length(Length::Int)?.unwrap_or(0);
            let frame = frames.take_shared(length)?;
            // Skip Highwater's own requests, which are not Kafka APIs. They have one version and no optional
            // fields.
            let own_keys = [SchemaRegistryRequest::KEY, RestoreRequest::KEY, MirrorRequest::KEY];
            if own_keys.iter().any(|key| frame.starts_with(&key.to_be_bytes())) {
                continue;
            }
            let mut r = Reader::new(&frame);
            let RequestHeader { key, version, .. } =
                RequestHeader::decode(&mut r).map_err(|_| DecodeError::UnsupportedVersion)?;
            let api = Api::of(key).expect("a decoded header names a supported API");
            let sent = self.0.entry(key.code()).or_default();
            *sent.versions.entry(version).or_default() += 1;
            sent.body.read(
                &mut r,
                api.request,
                Format { version, flexible: api.flexible.contains(version) },
            )?;
        }
        Ok(())
    }

    /// Adds the counts of another run to these counts.
    pub fn add(&mut self, other: &Self) {
        for (key, more) in &other.0 {
            let sent = self.0.entry(*key).or_default();
            more.versions
                .iter()
                .for_each(|(version, count)| *sent.versions.entry(*version).or_default() += count);
            sent.body.add(&more.body);
        }
    }

    /// Lists, by API, the request variants that the broker supports but no client sent:
    ///
    /// - `all`: the API was never used.
    /// - `v3`: this version was never used.
    /// - `path`: the field never had a non-trivial value.
    /// - `path[2]`: the array never had more than one element.
    /// - `no path`: the optional field was never omitted.
    pub fn unsent(&self) -> Vec<(ApiKey, Vec<String>)> {
        let of_api = |api: &Api| {
            let Some(sent) = self.0.get(&api.key.code()) else { return (api.key, vec!["all".to_owned()]) };
            let versions = api.versions.iter().filter(|version| !sent.versions.contains_key(version));
            let mut forms = versions.map(|version| format!("v{version}")).collect();
            sent.body.unsent(api.request, "", &mut forms);
            (api.key, forms)
        };
        API_TABLE
            .iter()
            .filter(|api| api.advertised.is_some())
            .map(of_api)
            .filter(|(_, forms)| !forms.is_empty())
            .collect()
    }
}

impl Values {
    fn read(&mut self, r: &mut Reader<'_>, ty: Type, format: Format) -> Result<(), DecodeError> {
        let mut length = |r: &mut Reader<'_>, old| {
            let length = r.length(if format.flexible { Length::Compact } else { old })?;
            self.left_out += u64::from(length.is_none());
            Ok::<_, DecodeError>(length.unwrap_or_default())
        };
        let size = match ty {
            Type::Bool | Type::Int8 => 1,
            Type::Int16 | Type::Uint16 | Type::ErrorCode => 2,
            Type::Int32 | Type::Uint32 => 4,
            Type::Int64 | Type::Float64 => 8,
            Type::Uuid => 16,
            Type::String => length(r, Length::Short)?,
            Type::Bytes => length(r, Length::Int)?,
            Type::Array(element) => {
                let count = length(r, Length::Int)?;
                self.own += u64::from(count > 0);
                self.several += u64::from(count > 1);
                return (0..count).try_for_each(|_| self.read(r, *element, format));
            }
            Type::Struct(schema) => return self.read_struct(r, schema.fields, format),
        };
        let bytes = r.take(size)?;
        self.own += u64::from([0, 0xff].iter().all(|plain| bytes.iter().any(|byte| byte != plain)));
        Ok(())
    }

    fn read_struct(
        &mut self,
        r: &mut Reader<'_>,
        fields: &[FieldSchema],
        format: Format,
    ) -> Result<(), DecodeError> {
        self.own += 1;
        self.fields.resize_with(fields.len(), Self::default);
        let tag = |field: &FieldSchema| {
            field.tag.filter(|(_, tagged)| tagged.contains(format.version)).map(|(tag, _)| tag)
        };
        for (field, values) in fields.iter().zip(&mut self.fields) {
            let is_there = field.versions.contains(format.version) && tag(field).is_none();
            let has_marker = matches!(field.ty, Type::Struct(_)) && field.nullable.contains(format.version);
            if is_there && (!has_marker || r.i8()? >= 0) {
                values.read(r, field.ty, format)?;
            } else if is_there || tag(field).is_some() {
                // A tagged field counts as omitted until its tag is decoded below.
                values.left_out += 1;
            }
        }
        if !format.flexible {
            return Ok(());
        }
        r.tagged_fields(|found, r| match fields.iter().position(|field| tag(field) == Some(found)) {
            Some(at) => {
                self.fields[at].left_out -= 1;
                self.fields[at].read(r, fields[at].ty, format)
            }
            None => Ok(()),
        })
    }

    fn add(&mut self, other: &Self) {
        self.own += other.own;
        self.several += other.several;
        self.left_out += other.left_out;
        self.fields.resize_with(self.fields.len().max(other.fields.len()), Self::default);
        self.fields.iter_mut().zip(&other.fields).for_each(|(values, more)| values.add(more));
    }

    fn unsent(&self, ty: Type, path: &str, forms: &mut Vec<String>) {
        match ty {
            _ if self.own == 0 => forms.push(path.to_owned()),
            Type::Array(element) => {
                forms.extend((self.several == 0).then(|| format!("{path}[2]")));
                self.unsent(*element, path, forms);
            }
            Type::Struct(schema) => {
                for (field, values) in schema.fields.iter().zip(&self.fields) {
                    let path = format!("{path}.{}", field.name);
                    let path = path.trim_start_matches('.');
                    let is_optional = field.tag.is_some() || field.nullable.min <= field.nullable.max;
                    if is_optional && values.own > 0 && values.left_out == 0 {
                        forms.push(format!("no {path}"));
                    }
                    values.unsent(field.ty, path, forms);
                }
            }
            _ => {}
        }
    }
}
