//! Decodes a binary Avro record into JSON in a single pass, without building a tree of values.

use super::wire::{Malformed, Reader, write_bytes};
use super::{Dialect, is_bare, scalar, union};
use crate::Undecodable;
use crate::avro::logical::Logical;
use crate::avro::model::{Primitive, Record, Shape, TypeId, Types};
use crate::avro::path::Path;
use crate::json::write_string;
use crate::limits::{AVRO_VALUE_DEPTH_MAX, Budget, Exhausted, RECORD_BYTES_MAX};

/// The base limit on a record's JSON output, to which an allowance per payload byte is added. Nulls and empty
/// records occupy no bytes, so without a limit a tiny record could expand to any amount of JSON.
const JSON_BYTES_FREE: usize = 1 << 20;
/// The JSON output allowed per payload byte. A single byte, such as a null in a union, can produce a long field
/// name.
const JSON_BYTES_PER_BYTE: usize = 256;

pub(in crate::avro) fn decode(
    types: &Types,
    root: TypeId,
    payload: &[u8],
    dialect: Dialect,
) -> Result<String, Undecodable> {
    let mut with_length = Vec::new();
    let payload = if is_bare(&types[root]) {
        write_bytes(&mut with_length, payload);
        &with_length[..]
    } else {
        payload
    };
    let bytes_max = payload
        .len()
        .saturating_mul(JSON_BYTES_PER_BYTE)
        .saturating_add(JSON_BYTES_FREE)
        .min(RECORD_BYTES_MAX);
    let budget = Budget::new(bytes_max as u64).with_depth_max(AVRO_VALUE_DEPTH_MAX);
    let mut decoder =
        Decoder { types, dialect, reader: Reader(payload), out: String::new(), bytes_max, budget };
    decoder.value(root, &Path::Root)?;
    match decoder.reader.0.len() {
        0 => Ok(decoder.out),
        left => Err(Undecodable::new(format!(
            "the value takes only {} of the {} bytes",
            payload.len() - left,
            payload.len()
        ))),
    }
}

struct Decoder<'a> {
    types: &'a Types,
    dialect: Dialect,
    reader: Reader<'a>,
    out: String,
    /// The maximum size of the JSON output. Every value produces some output, so this limit also bounds the
    /// decoding time.
    bytes_max: usize,
    /// Limits the nesting depth of the JSON and the work of deciding whether union values need a branch tag.
    budget: Budget,
}

impl Decoder<'_> {
    fn value(&mut self, id: TypeId, path: &Path<'_>) -> Result<(), Undecodable> {
        match &self.types[id].shape {
            Shape::Record(record) => self.record(record, path),
            Shape::Array(items) => self.array(*items, path),
            Shape::Map(values) => self.map(*values, path),
            Shape::Union(branches) => self.union(branches, path),
            _ => self.leaf(id, path),
        }?;
        if self.out.len() > self.bytes_max { Err(self.too_large(path)) } else { Ok(()) }
    }

    fn leaf(&mut self, id: TypeId, path: &Path<'_>) -> Result<(), Undecodable> {
        let leaf = &self.types[id];
        match &leaf.shape {
            Shape::Primitive(Primitive::Null) => self.out.push_str("null"),
            Shape::Primitive(Primitive::Boolean) => match self.reader.array().map_err(malformed(path))? {
                [0] => self.out.push_str("false"),
                [1] => self.out.push_str("true"),
                [byte] => {
                    return Err(Undecodable::at(
                        path.to_string(),
                        format!("the byte {byte} is not a boolean"),
                    ));
                }
            },
            Shape::Enum(enumeration) => {
                let index = self.index(enumeration.symbols.len(), "the enum has no symbol", path)?;
                write_string(&mut self.out, &enumeration.symbols[index]);
            }
            _ => {
                let logical = if self.dialect == Dialect::Readable { Logical::of(leaf) } else { None };
                scalar::decode(leaf, logical, &mut self.reader, &mut self.out).map_err(malformed(path))?;
            }
        }
        Ok(())
    }

    fn record(&mut self, record: &Record, path: &Path<'_>) -> Result<(), Undecodable> {
        self.open('{', path)?;
        for field in &record.fields {
            self.key(&field.name);
            self.value(field.type_id, &Path::Field(path, &field.name))?;
        }
        self.close('}');
        Ok(())
    }

    fn array(&mut self, items: TypeId, path: &Path<'_>) -> Result<(), Undecodable> {
        self.open('[', path)?;
        let mut index = 0;
        while let count @ 1.. = self.reader.block().map_err(malformed(path))? {
            for _ in 0..count {
                if index > 0 {
                    self.out.push(',');
                }
                self.value(items, &Path::Index(path, index))?;
                index += 1;
            }
        }
        self.close(']');
        Ok(())
    }

    fn map(&mut self, values: TypeId, path: &Path<'_>) -> Result<(), Undecodable> {
        self.open('{', path)?;
        while let count @ 1.. = self.reader.block().map_err(malformed(path))? {
            for _ in 0..count {
                let key = self.reader.string().map_err(malformed(path))?;
                self.key(key);
                self.value(values, &Path::Key(path, key))?;
            }
        }
        self.close('}');
        Ok(())
    }

    fn union(&mut self, branches: &[TypeId], path: &Path<'_>) -> Result<(), Undecodable> {
        let branch = branches[self.index(branches.len(), "the union has no branch", path)?];
        let types = self.types;
        let tag = match self.dialect {
            Dialect::Readable => union::needs_tag(types, branches, branch, self.reader, &mut self.budget)
                .map_err(exhausted(path))?
                .then(|| union::tag_of(types, branches, branch)),
            // Confluent prints a value according to its own type, so a top-level union has no branch tag.
            Dialect::Standard if matches!(path, Path::Root) || types[branch].is(Primitive::Null) => None,
            Dialect::Standard => Some(types[branch].full_name().into()),
        };
        let Some(tag) = tag else { return self.value(branch, path) };
        self.open('{', path)?;
        self.key(&tag);
        self.value(branch, path)?;
        self.close('}');
        Ok(())
    }

    fn index(&mut self, count: usize, complaint: &str, path: &Path<'_>) -> Result<usize, Undecodable> {
        let number = self.reader.long().map_err(malformed(path))?;
        let index = usize::try_from(number).ok().filter(|&index| index < count);
        index.ok_or_else(|| Undecodable::at(path.to_string(), format!("{complaint} number {number}")))
    }

    fn key(&mut self, key: &str) {
        if !self.out.ends_with('{') {
            self.out.push(',');
        }
        write_string(&mut self.out, key);
        self.out.push(':');
    }

    fn open(&mut self, bracket: char, path: &Path<'_>) -> Result<(), Undecodable> {
        self.out.push(bracket);
        self.budget.enter().map_err(exhausted(path))
    }

    fn close(&mut self, bracket: char) {
        self.out.push(bracket);
        self.budget.leave();
    }

    fn too_large(&self, path: &Path<'_>) -> Undecodable {
        Undecodable::at(
            path.to_string(),
            format!("the record would take more than {} bytes as JSON", self.bytes_max),
        )
    }
}

fn malformed(path: &Path<'_>) -> impl Fn(Malformed) -> Undecodable {
    move |cause| Undecodable::at(path.to_string(), cause.to_string())
}

fn exhausted(path: &Path<'_>) -> impl Fn(Exhausted) -> Undecodable {
    move |cause| Undecodable::at(path.to_string(), format!("the record is too complex: {cause}"))
}
