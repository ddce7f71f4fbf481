//! Measures how much of the Kafka protocol the simulated clients exercise. Counts request versions, fields with
//! non-trivial values, omitted optional fields, and arrays with several elements.
//!
//! The counter decodes request frames by the protocol's schemas, so a new request or field needs no change
//! here.

use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_protocol::field::Format;
use highwater_protocol::messages::EXTENSION_API_KEYS;
use highwater_protocol::schema::{FieldSchema, Type};
use highwater_protocol::{API_TABLE, Api, ApiKey, DecodeError, Length, Reader, RequestHeader};

/// Counts of the request versions and field values that clients sent, by API key.
#[derive(Clone, Debug, Default)]
pub struct RequestCoverage(SortedMap<i16, ApiCoverage>);

/// Counts of the request versions and field values that clients sent for one API.
#[derive(Clone, Debug, Default)]
struct ApiCoverage {
    versions: SortedMap<i16, u64>,
    body: FieldCoverage,
}

/// Counts of the kinds of value that clients sent in one request field.
#[derive(Clone, Debug, Default)]
struct FieldCoverage {
    /// How often the field's value was none of null, empty, 0 and -1.
    non_trivial: u64,
    /// How often the field was an array with more than one element.
    multi_element: u64,
    /// How often the field was null, or was a tagged field that the request omitted.
    omitted: u64,
    /// The value counts of each nested field, in schema order. Empty unless this field is a struct or an array
    /// of structs.
    fields: Vec<FieldCoverage>,
}

impl RequestCoverage {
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
            if EXTENSION_API_KEYS.iter().any(|key| frame.starts_with(&key.to_be_bytes())) {
                continue;
            }
            let mut r = Reader::new(&frame);
            let RequestHeader { key, version, .. } =
                RequestHeader::decode(&mut r).map_err(|_| DecodeError::UnsupportedVersion)?;
            let api = Api::for_key(key).expect("a decoded header names a supported API");
            let coverage = self.0.entry(key.code()).or_default();
            *coverage.versions.entry(version).or_default() += 1;
            coverage.body.read(
                &mut r,
                api.request,
                Format { version, flexible: api.flexible.contains(version) },
            )?;
        }
        Ok(())
    }

    /// Adds the counts of another run to these counts.
    pub fn merge(&mut self, other: &Self) {
        for (key, other_coverage) in &other.0 {
            let coverage = self.0.entry(*key).or_default();
            other_coverage
                .versions
                .iter()
                .for_each(|(version, count)| *coverage.versions.entry(*version).or_default() += count);
            coverage.body.merge(&other_coverage.body);
        }
    }

    /// Lists, by API, the request variants that the broker supports but no client sent. APIs without such gaps
    /// are left out. Each gap has one of these forms:
    ///
    /// - `all`: the API was never used.
    /// - `v3`: this version was never used.
    /// - `path`: the field never had a non-trivial value.
    /// - `path[2]`: the array never had more than one element.
    /// - `no path`: the optional field was never omitted.
    pub fn uncovered(&self) -> Vec<(ApiKey, Vec<String>)> {
        let gaps_of_api = |api: &Api| {
            let Some(coverage) = self.0.get(&api.key.code()) else {
                return (api.key, vec!["all".to_owned()]);
            };
            let versions = api.versions.iter().filter(|version| !coverage.versions.contains_key(version));
            let mut gaps = versions.map(|version| format!("v{version}")).collect();
            coverage.body.collect_uncovered(api.request, "", &mut gaps);
            (api.key, gaps)
        };
        API_TABLE
            .iter()
            .filter(|api| api.advertised.is_some())
            .map(gaps_of_api)
            .filter(|(_, gaps)| !gaps.is_empty())
            .collect()
    }
}

impl FieldCoverage {
    fn read(&mut self, r: &mut Reader<'_>, ty: Type, format: Format) -> Result<(), DecodeError> {
        let mut length = |r: &mut Reader<'_>, non_flexible| {
            let length = r.length(if format.flexible { Length::Compact } else { non_flexible })?;
            self.omitted += u64::from(length.is_none());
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
                self.non_trivial += u64::from(count > 0);
                self.multi_element += u64::from(count > 1);
                return (0..count).try_for_each(|_| self.read(r, *element, format));
            }
            Type::Struct(schema) => return self.read_struct(r, schema.fields, format),
        };
        let bytes = r.take(size)?;
        self.non_trivial +=
            u64::from([0, 0xff].iter().all(|trivial| bytes.iter().any(|byte| byte != trivial)));
        Ok(())
    }

    fn read_struct(
        &mut self,
        r: &mut Reader<'_>,
        fields: &[FieldSchema],
        format: Format,
    ) -> Result<(), DecodeError> {
        self.non_trivial += 1;
        self.fields.resize_with(fields.len(), Self::default);
        let tag = |field: &FieldSchema| {
            field.tag.filter(|(_, tagged)| tagged.contains(format.version)).map(|(tag, _)| tag)
        };
        for (field, field_coverage) in fields.iter().zip(&mut self.fields) {
            let is_inline = field.versions.contains(format.version) && tag(field).is_none();
            let has_marker = matches!(field.ty, Type::Struct(_)) && field.nullable.contains(format.version);
            if is_inline && (!has_marker || r.i8()? >= 0) {
                field_coverage.read(r, field.ty, format)?;
            } else if is_inline || tag(field).is_some() {
                // A tagged field counts as omitted until its tag is decoded below.
                field_coverage.omitted += 1;
            }
        }
        if !format.flexible {
            return Ok(());
        }
        r.tagged_fields(|found_tag, r| match fields.iter().position(|field| tag(field) == Some(found_tag)) {
            Some(index) => {
                self.fields[index].omitted -= 1;
                self.fields[index].read(r, fields[index].ty, format)
            }
            None => Ok(()),
        })
    }

    fn merge(&mut self, other: &Self) {
        self.non_trivial += other.non_trivial;
        self.multi_element += other.multi_element;
        self.omitted += other.omitted;
        self.fields.resize_with(self.fields.len().max(other.fields.len()), Self::default);
        self.fields
            .iter_mut()
            .zip(&other.fields)
            .for_each(|(field_coverage, other_coverage)| field_coverage.merge(other_coverage));
    }

    fn collect_uncovered(&self, ty: Type, path: &str, gaps: &mut Vec<String>) {
        match ty {
            _ if self.non_trivial == 0 => gaps.push(path.to_owned()),
            Type::Array(element) => {
                gaps.extend((self.multi_element == 0).then(|| format!("{path}[2]")));
                self.collect_uncovered(*element, path, gaps);
            }
            Type::Struct(schema) => {
                for (field, field_coverage) in schema.fields.iter().zip(&self.fields) {
                    let path = format!("{path}.{}", field.name);
                    let path = path.trim_start_matches('.');
                    let is_optional = field.tag.is_some() || field.nullable.min <= field.nullable.max;
                    if is_optional && field_coverage.non_trivial > 0 && field_coverage.omitted == 0 {
                        gaps.push(format!("no {path}"));
                    }
                    field_coverage.collect_uncovered(field.ty, path, gaps);
                }
            }
            _ => {}
        }
    }
}
