//! Encodes JSON as a binary Avro record.

use super::wire::{Reader, write_bytes, write_count};
use super::{Dialect, is_bare, scalar, union};
use crate::Unencodable;
use crate::avro::listed;
use crate::avro::logical::Logical;
use crate::avro::model::{Field, Primitive, Record, Shape, TypeId, Types};
use crate::avro::path::Path;
use crate::json::{self, Json, Object, Value, shortened};
use crate::limits::{AVRO_VALUE_DEPTH_MAX, Budget, Exhausted, RECORD_BYTES_MAX, STEPS_MAX};

/// The work steps charged for each union branch that fails to encode. Building an error costs roughly this
/// much, and unions can produce many errors that are discarded.
const STEPS_PER_FAILED_BRANCH: usize = 50;

/// Encodes the JSON `text` as a binary record of type `root`. `branch` optionally names the type to write: the
/// root type itself, or a branch if the root is a union.
pub(in crate::avro) fn encode(
    types: &Types,
    root: TypeId,
    text: &str,
    branch: Option<&str>,
    dialect: Dialect,
) -> Result<Vec<u8>, Unencodable> {
    if text.len() > RECORD_BYTES_MAX {
        return Err(Unencodable::new(format!("the value has more than {RECORD_BYTES_MAX} bytes")));
    }
    let json = json::parse(text)?;
    let budget = Budget::new(STEPS_MAX + 16 * text.len() as u64).with_depth_max(AVRO_VALUE_DEPTH_MAX);
    let mut encoder = Encoder { types, dialect, out: Vec::new(), budget, in_default: false, gave_up: false };
    let mut written = root;
    if let Some(name) = branch {
        let branches = types.branches(&root);
        let Some(index) = branches.iter().position(|&id| union::is_named(types, branches, id, name)) else {
            let known = listed(branches.iter().map(|&id| types[id].full_name()));
            return Err(Unencodable::new(format!(
                "the schema has no type `{}` at its top, only {known}",
                shortened(name)
            )));
        };
        if matches!(types[root].shape, Shape::Union(_)) {
            write_count(&mut encoder.out, index);
        }
        written = branches[index];
    }
    encoder.value(written, &json, &Path::Root)?;
    if is_bare(&types[root])
        && let Ok(bytes) = Reader(&encoder.out).bytes()
    {
        return Ok(bytes.to_vec());
    }
    Ok(encoder.out)
}

struct Encoder<'a> {
    types: &'a Types,
    dialect: Dialect,
    out: Vec<u8>,
    budget: Budget,
    /// Whether the JSON being encoded is a field default from the schema. A default specifies the underlying
    /// value, regardless of the logical type.
    in_default: bool,
    /// Whether the size limit or the work budget was exceeded. Once set, the encoder tries no further union
    /// branches.
    gave_up: bool,
}

impl Encoder<'_> {
    fn value(&mut self, id: TypeId, json: &Json, path: &Path<'_>) -> Result<(), Unencodable> {
        match (&self.types[id].shape, &json.value) {
            (Shape::Union(branches), _) => self.union(id, branches, json, path),
            (Shape::Record(_), Value::Object(_))
            | (Shape::Map(_), Value::Object(_))
            | (Shape::Array(_), Value::Array(_)) => {
                self.budget.enter().map_err(|cause| self.give_up(cause, path))?;
                let result = self.container(id, json, path);
                self.budget.leave();
                result
            }
            _ => self.leaf(id, json, path),
        }
    }

    fn container(&mut self, id: TypeId, json: &Json, path: &Path<'_>) -> Result<(), Unencodable> {
        match (&self.types[id].shape, &json.value) {
            (Shape::Record(record), Value::Object(members)) => return self.record(record, members, path),
            (Shape::Array(item_type), Value::Array(items)) if !items.is_empty() => {
                write_count(&mut self.out, items.len());
                for (index, item) in items.iter().enumerate() {
                    self.value(*item_type, item, &Path::Index(path, index))?;
                }
            }
            (Shape::Map(value_type), Value::Object(members)) if !members.is_empty() => {
                write_count(&mut self.out, members.len());
                for (key, member) in members.iter() {
                    self.pay_for_bytes(key.len(), path)?;
                    write_bytes(&mut self.out, key.as_bytes());
                    self.value(*value_type, member, &Path::Key(path, key))?;
                }
            }
            _ => {}
        }
        // An empty block terminates an array or map.
        write_count(&mut self.out, 0);
        Ok(())
    }

    fn leaf(&mut self, id: TypeId, json: &Json, path: &Path<'_>) -> Result<(), Unencodable> {
        let leaf = &self.types[id];
        let logical = if self.in_default { None } else { Logical::of(leaf) };
        let before = self.out.len();
        let is_standard = self.dialect == Dialect::Standard;
        let encoded = match logical {
            Some(logical) if is_standard => scalar::encode_standard(leaf, logical, json, &mut self.out),
            _ => scalar::encode(leaf, logical, json, &mut self.out),
        };
        let read = json.as_str().or(json.as_number().map(|number| number.as_str())).map_or(0, str::len);
        self.pay_for_bytes(read.max(self.out.len() - before), path)?;
        encoded.ok_or_else(|| {
            let mut expected = scalar::expectation(leaf, logical);
            if is_standard && matches!(logical, Some(Logical::Decimal { .. } | Logical::BigDecimal)) {
                expected.push_str(", as a number without quotes (a string stands for the stored bytes)");
            }
            mismatch(&expected, json, path)
        })
    }

    fn record(&mut self, record: &Record, members: &Object, path: &Path<'_>) -> Result<(), Unencodable> {
        self.budget.spend(members.len()).map_err(|cause| self.give_up(cause, path))?;
        if !self.in_default
            && let Some((unknown, _)) = members.iter().find(|(key, _)| record.field(key).is_none())
        {
            return Err(unknown_field(record, unknown, path));
        }
        for field in &record.fields {
            let path = Path::Field(path, &field.name);
            match members.get(&field.name) {
                Some(member) => self.value(field.type_id, member, &path)?,
                None => self.absent(field, &path)?,
            }
        }
        Ok(())
    }

    /// Encodes a field that the JSON omits: as its default, or else as null if the field is nullable. Fails
    /// otherwise.
    fn absent(&mut self, field: &Field, path: &Path<'_>) -> Result<(), Unencodable> {
        if let Some(default) = &field.default {
            let was_in_default = std::mem::replace(&mut self.in_default, true);
            let result = self.value(field.type_id, default, path);
            self.in_default = was_in_default;
            return result.map_err(|error| {
                if self.gave_up { error } else { missing("its default does not fit its type", path) }
            });
        }
        if self.types.branches(&field.type_id).iter().any(|&id| self.types[id].is(Primitive::Null)) {
            return self.value(field.type_id, &Value::Null.into(), path);
        }
        Err(missing("it has no default", path))
    }

    /// Encodes a union value by trying the candidate branches, best match first. If all fail, returns the error
    /// of the best match.
    fn union(
        &mut self,
        id: TypeId,
        branches: &[TypeId],
        json: &Json,
        path: &Path<'_>,
    ) -> Result<(), Unencodable> {
        let candidates = self.candidates(branches, json).map_err(|cause| self.give_up(cause, path))?;
        let start = self.out.len();
        let mut first_error = None;
        for (index, json) in candidates {
            write_count(&mut self.out, index);
            match self.value(branches[index], json, path) {
                Ok(()) => return Ok(()),
                Err(error) if self.gave_up => return Err(error),
                Err(error) => first_error = first_error.or(Some(error)),
            }
            self.out.truncate(start);
            self.budget.spend(STEPS_PER_FAILED_BRANCH).map_err(|cause| self.give_up(cause, path))?;
        }
        Err(first_error
            .unwrap_or_else(|| mismatch(&format!("one of {}", self.types.describe(id)), json, path)))
    }

    fn candidates<'j>(
        &mut self,
        branches: &[TypeId],
        json: &'j Json,
    ) -> Result<Vec<(usize, &'j Json)>, Exhausted> {
        if self.in_default {
            // A default belongs to the first branch that accepts it.
            self.budget.spend(branches.len())?;
            return Ok((0..branches.len()).map(|index| (index, json)).collect());
        }
        let mut candidates = union::candidates(self.types, branches, json, &mut self.budget)?;
        // In the standard dialect, `{"Name": value}` selects a branch, even if the union has a record with only
        // that field.
        if self.dialect == Dialect::Standard
            && let Some(tagged) = candidates.iter().position(|(_, inner)| !std::ptr::eq(*inner, json))
        {
            candidates[..=tagged].rotate_right(1);
        }
        Ok(candidates)
    }

    fn pay_for_bytes(&mut self, bytes: usize, path: &Path<'_>) -> Result<(), Unencodable> {
        if self.out.len() > RECORD_BYTES_MAX {
            self.gave_up = true;
            return Err(Unencodable::new(format!(
                "the record would have more than {RECORD_BYTES_MAX} bytes"
            )));
        }
        self.budget.spend(1 + bytes / 4).map_err(|cause| self.give_up(cause, path))
    }

    fn give_up(&mut self, cause: Exhausted, path: &Path<'_>) -> Unencodable {
        self.gave_up = true;
        Unencodable::at(path.to_string(), format!("the value is too complex: {cause}"))
    }
}

fn mismatch(expected: &str, json: &Json, path: &Path<'_>) -> Unencodable {
    Unencodable::at(path.to_string(), format!("expected {expected}, but found {}", json.describe()))
}

fn missing(reason: &str, path: &Path<'_>) -> Unencodable {
    Unencodable::at(path.to_string(), format!("it is missing, and {reason}"))
}

fn unknown_field(record: &Record, key: &str, path: &Path<'_>) -> Unencodable {
    let known = listed(record.fields.iter().map(|field| field.name.as_str()));
    let path = Path::Field(path, &shortened(key)).to_string();
    Unencodable::at(path, format!("the schema has no such field; it has {known}"))
}
