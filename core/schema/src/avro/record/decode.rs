//! Decodes a binary Avro record into JSON in a single pass, without building a tree of values.

use super::wire::{WireError, WireReader, write_bytes};
use super::{JsonDialect, is_raw_bytes, scalar, union};
use crate::RecordDecodeError;
use crate::avro::logical::LogicalType;
use crate::avro::model::{AvroTypes, Primitive, RecordType, TypeId, TypeShape};
use crate::avro::path::FieldPath;
use crate::json::write_string;
use crate::limits::{AVRO_VALUE_DEPTH_MAX, BudgetExhausted, RECORD_BYTES_MAX, WorkBudget};
use crate::typed_json::BRANCH_PREFIX;

/// The bytes of JSON that any record may decode to. Each payload byte adds `JSON_BYTES_PER_BYTE` to this limit,
/// up to `RECORD_BYTES_MAX` in total. Nulls and empty records occupy no payload bytes, so without a limit a
/// tiny record could expand to any amount of JSON.
const JSON_BYTES_BASE: usize = 1 << 20;
/// The JSON output allowed per payload byte. A single byte, such as a null in a union, can produce a long field
/// name.
const JSON_BYTES_PER_BYTE: usize = 256;

pub(in crate::avro) fn decode(
    types: &AvroTypes,
    root: TypeId,
    payload: &[u8],
    dialect: JsonDialect,
) -> Result<String, RecordDecodeError> {
    let mut with_length = Vec::new();
    let payload = if is_raw_bytes(&types[root]) {
        write_bytes(&mut with_length, payload);
        &with_length[..]
    } else {
        payload
    };
    let bytes_max = payload
        .len()
        .saturating_mul(JSON_BYTES_PER_BYTE)
        .saturating_add(JSON_BYTES_BASE)
        .min(RECORD_BYTES_MAX);
    let budget = WorkBudget::new(bytes_max as u64).with_depth_max(AVRO_VALUE_DEPTH_MAX);
    let mut decoder =
        RecordDecoder { types, dialect, reader: WireReader(payload), out: String::new(), bytes_max, budget };
    decoder.decode_value(root, &FieldPath::Root)?;
    match decoder.reader.0.len() {
        0 => Ok(decoder.out),
        remaining => Err(RecordDecodeError::new(format!(
            "the value takes only {} of the {} bytes",
            payload.len() - remaining,
            payload.len()
        ))),
    }
}

struct RecordDecoder<'a> {
    types: &'a AvroTypes,
    dialect: JsonDialect,
    reader: WireReader<'a>,
    out: String,
    /// The maximum size of the JSON output. Every value produces some output, so this limit also bounds the
    /// decoding time.
    bytes_max: usize,
    /// Limits the nesting depth of the JSON and the work of deciding whether union values need a branch tag.
    budget: WorkBudget,
}

impl RecordDecoder<'_> {
    fn decode_value(&mut self, id: TypeId, path: &FieldPath<'_>) -> Result<(), RecordDecodeError> {
        match &self.types[id].shape {
            TypeShape::Record(record) => self.decode_record(record, path),
            TypeShape::Array(items) => self.decode_array(*items, path),
            TypeShape::Map(values) => self.decode_map(*values, path),
            TypeShape::Union(branches) => self.decode_union(branches, path),
            _ => self.decode_leaf(id, path),
        }?;
        if self.out.len() > self.bytes_max { Err(self.too_large_error(path)) } else { Ok(()) }
    }

    fn decode_leaf(&mut self, id: TypeId, path: &FieldPath<'_>) -> Result<(), RecordDecodeError> {
        let leaf = &self.types[id];
        match &leaf.shape {
            TypeShape::Primitive(Primitive::Null) => self.out.push_str("null"),
            TypeShape::Primitive(Primitive::Boolean) => {
                match self.reader.read_array().map_err(map_malformed(path))? {
                    [0] => self.out.push_str("false"),
                    [1] => self.out.push_str("true"),
                    [byte] => {
                        return Err(RecordDecodeError::at(
                            path.to_string(),
                            format!("the byte {byte} is not a boolean"),
                        ));
                    }
                }
            }
            TypeShape::Enum(enumeration) => {
                let index = self.read_index(enumeration.symbols.len(), "the enum has no symbol", path)?;
                write_string(&mut self.out, &enumeration.symbols[index]);
            }
            _ if self.dialect == JsonDialect::Typed => {
                scalar::decode_typed(leaf, &mut self.reader, &mut self.out).map_err(map_malformed(path))?;
            }
            _ if self.dialect == JsonDialect::Lossless && scalar::is_plain_long(leaf) => {
                let value = self.reader.read_long().map_err(map_malformed(path))?;
                write_string(&mut self.out, &value.to_string());
            }
            _ => {
                let logical =
                    if self.dialect == JsonDialect::Standard { None } else { LogicalType::from_type(leaf) };
                scalar::decode(leaf, logical, &mut self.reader, &mut self.out)
                    .map_err(map_malformed(path))?;
            }
        }
        Ok(())
    }

    fn decode_record(&mut self, record: &RecordType, path: &FieldPath<'_>) -> Result<(), RecordDecodeError> {
        self.open('{', path)?;
        for field in &record.fields {
            self.write_key(&field.name);
            self.decode_value(field.type_id, &FieldPath::Field(path, &field.name))?;
        }
        self.close('}');
        Ok(())
    }

    fn decode_array(&mut self, items: TypeId, path: &FieldPath<'_>) -> Result<(), RecordDecodeError> {
        self.open('[', path)?;
        let mut index = 0;
        while let count @ 1.. = self.reader.read_block_count().map_err(map_malformed(path))? {
            for _ in 0..count {
                if index > 0 {
                    self.out.push(',');
                }
                self.decode_value(items, &FieldPath::Index(path, index))?;
                index += 1;
            }
        }
        self.close(']');
        Ok(())
    }

    fn decode_map(&mut self, values: TypeId, path: &FieldPath<'_>) -> Result<(), RecordDecodeError> {
        self.open('{', path)?;
        while let count @ 1.. = self.reader.read_block_count().map_err(map_malformed(path))? {
            for _ in 0..count {
                let key = self.reader.read_string().map_err(map_malformed(path))?;
                self.write_key(key);
                self.decode_value(values, &FieldPath::Key(path, key))?;
            }
        }
        self.close('}');
        Ok(())
    }

    fn decode_union(&mut self, branches: &[TypeId], path: &FieldPath<'_>) -> Result<(), RecordDecodeError> {
        let branch = branches[self.read_index(branches.len(), "the union has no branch", path)?];
        let types = self.types;
        let is_value = |id: &TypeId| !types[*id].is(Primitive::Null);
        let has_alternative = || branches.iter().any(|other| *other != branch && is_value(other));
        let tag = match self.dialect {
            JsonDialect::Lossless if scalar::is_plain_long(&types[branch]) => {
                has_alternative().then(|| union::branch_tag(types, branches, branch))
            }
            JsonDialect::Readable | JsonDialect::Lossless => {
                union::needs_tag(types, branches, branch, self.reader, &mut self.budget)
                    .map_err(map_exhausted(path))?
                    .then(|| union::branch_tag(types, branches, branch))
            }
            JsonDialect::Typed => (is_value(&branch) && has_alternative())
                .then(|| format!("{BRANCH_PREFIX}{}", union::branch_tag(types, branches, branch)).into()),
            // Confluent prints a value according to its own type, so a top-level union has no branch tag.
            JsonDialect::Standard if matches!(path, FieldPath::Root) || types[branch].is(Primitive::Null) => {
                None
            }
            JsonDialect::Standard => Some(types[branch].full_name().into()),
        };
        let Some(tag) = tag else { return self.decode_value(branch, path) };
        self.open('{', path)?;
        self.write_key(&tag);
        self.decode_value(branch, path)?;
        self.close('}');
        Ok(())
    }

    fn read_index(
        &mut self,
        count: usize,
        error_prefix: &str,
        path: &FieldPath<'_>,
    ) -> Result<usize, RecordDecodeError> {
        let number = self.reader.read_long().map_err(map_malformed(path))?;
        let index = usize::try_from(number).ok().filter(|&index| index < count);
        index
            .ok_or_else(|| RecordDecodeError::at(path.to_string(), format!("{error_prefix} number {number}")))
    }

    fn write_key(&mut self, key: &str) {
        if !self.out.ends_with('{') {
            self.out.push(',');
        }
        write_string(&mut self.out, key);
        self.out.push(':');
    }

    fn open(&mut self, bracket: char, path: &FieldPath<'_>) -> Result<(), RecordDecodeError> {
        self.out.push(bracket);
        self.budget.enter().map_err(map_exhausted(path))
    }

    fn close(&mut self, bracket: char) {
        self.out.push(bracket);
        self.budget.leave();
    }

    fn too_large_error(&self, path: &FieldPath<'_>) -> RecordDecodeError {
        RecordDecodeError::at(
            path.to_string(),
            format!("the record would take more than {} bytes as JSON", self.bytes_max),
        )
    }
}

fn map_malformed(path: &FieldPath<'_>) -> impl Fn(WireError) -> RecordDecodeError {
    move |cause| RecordDecodeError::at(path.to_string(), cause.to_string())
}

fn map_exhausted(path: &FieldPath<'_>) -> impl Fn(BudgetExhausted) -> RecordDecodeError {
    move |cause| RecordDecodeError::at(path.to_string(), format!("the record is too complex: {cause}"))
}
