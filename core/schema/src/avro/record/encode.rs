//! Encodes JSON as a binary Avro record.

use super::wire::{WireReader, write_bytes, write_count, write_long};
use super::{JsonDialect, is_raw_bytes, scalar, union};
use crate::RecordEncodeError;
use crate::avro::format_names;
use crate::avro::logical::LogicalType;
use crate::avro::model::{AvroTypes, Primitive, RecordField, RecordType, TypeId, TypeShape};
use crate::avro::path::FieldPath;
use crate::json::{self, Json, JsonObject, JsonValue, shortened};
use crate::limits::{AVRO_VALUE_DEPTH_MAX, BudgetExhausted, RECORD_BYTES_MAX, STEPS_MAX, WorkBudget};

/// The steps charged to the encoder's work budget, which bounds its running time, for each union branch that
/// fails to encode a value. Building an error costs roughly this much, and unions can produce many errors that
/// are discarded.
const STEPS_PER_FAILED_BRANCH: usize = 50;

/// Encodes the JSON `text` as a binary record of type `root`. `branch` optionally names the type to write: the
/// root type itself, or a branch if the root is a union.
pub(in crate::avro) fn encode(
    types: &AvroTypes,
    root: TypeId,
    text: &str,
    branch: Option<&str>,
    dialect: JsonDialect,
) -> Result<Vec<u8>, RecordEncodeError> {
    if text.len() > RECORD_BYTES_MAX {
        return Err(RecordEncodeError::new(format!("the value has more than {RECORD_BYTES_MAX} bytes")));
    }
    let json = json::parse(text)?;
    let budget = WorkBudget::new(STEPS_MAX + 16 * text.len() as u64).with_depth_max(AVRO_VALUE_DEPTH_MAX);
    let mut encoder =
        RecordEncoder { types, dialect, out: Vec::new(), budget, in_default: false, limit_reached: false };
    let mut selected_type = root;
    if let Some(name) = branch {
        let branches = types.branches(&root);
        let Some(index) = branches.iter().position(|&id| union::matches_tag(types, branches, id, name))
        else {
            let type_names = format_names(branches.iter().map(|&id| types[id].full_name()));
            return Err(RecordEncodeError::new(format!(
                "the schema has no type `{}` at its top, only {type_names}",
                shortened(name)
            )));
        };
        if matches!(types[root].shape, TypeShape::Union(_)) {
            write_count(&mut encoder.out, index);
        }
        selected_type = branches[index];
    }
    encoder.encode_value(selected_type, &json, &FieldPath::Root)?;
    if is_raw_bytes(&types[root])
        && let Ok(bytes) = WireReader(&encoder.out).read_bytes()
    {
        return Ok(bytes.to_vec());
    }
    Ok(encoder.out)
}

struct RecordEncoder<'a> {
    types: &'a AvroTypes,
    dialect: JsonDialect,
    out: Vec<u8>,
    budget: WorkBudget,
    /// Whether the JSON being encoded is a field default from the schema. A default specifies the underlying
    /// value, regardless of the logical type.
    in_default: bool,
    /// Whether the output exceeded `RECORD_BYTES_MAX`, or the encoding exceeded its limit on work or nesting
    /// depth. Once set, the encoder fails instead of trying further union branches.
    limit_reached: bool,
}

impl RecordEncoder<'_> {
    fn encode_value(
        &mut self,
        id: TypeId,
        json: &Json,
        path: &FieldPath<'_>,
    ) -> Result<(), RecordEncodeError> {
        match (&self.types[id].shape, &json.value) {
            (TypeShape::Union(branches), _) => self.encode_union(id, branches, json, path),
            (TypeShape::Record(_), JsonValue::Object(_))
            | (TypeShape::Map(_), JsonValue::Object(_))
            | (TypeShape::Array(_), JsonValue::Array(_)) => {
                self.budget.enter().map_err(|cause| self.abort(cause, path))?;
                let result = self.encode_container(id, json, path);
                self.budget.leave();
                result
            }
            _ => self.encode_leaf(id, json, path),
        }
    }

    fn encode_container(
        &mut self,
        id: TypeId,
        json: &Json,
        path: &FieldPath<'_>,
    ) -> Result<(), RecordEncodeError> {
        match (&self.types[id].shape, &json.value) {
            (TypeShape::Record(record), JsonValue::Object(members)) => {
                return self.encode_record(record, members, path);
            }
            (TypeShape::Array(item_type), JsonValue::Array(items)) if !items.is_empty() => {
                write_count(&mut self.out, items.len());
                for (index, item) in items.iter().enumerate() {
                    self.encode_value(*item_type, item, &FieldPath::Index(path, index))?;
                }
            }
            (TypeShape::Map(value_type), JsonValue::Object(members)) if !members.is_empty() => {
                write_count(&mut self.out, members.len());
                for (key, member) in members.iter() {
                    self.charge_for_bytes(key.len(), path)?;
                    write_bytes(&mut self.out, key.as_bytes());
                    self.encode_value(*value_type, member, &FieldPath::Key(path, key))?;
                }
            }
            _ => {}
        }
        // An empty block terminates an array or map.
        write_count(&mut self.out, 0);
        Ok(())
    }

    fn encode_leaf(
        &mut self,
        id: TypeId,
        json: &Json,
        path: &FieldPath<'_>,
    ) -> Result<(), RecordEncodeError> {
        let leaf = &self.types[id];
        if !self.in_default
            && let Some(value) = scalar::parse_quoted_long(leaf, json, self.dialect)
        {
            write_long(&mut self.out, value);
            return self.charge_for_bytes(size_of::<i64>(), path);
        }
        let logical = if self.in_default { None } else { LogicalType::from_type(leaf) };
        let start_len = self.out.len();
        let is_standard = self.dialect == JsonDialect::Standard;
        let encoded = match logical {
            Some(logical) if is_standard => scalar::encode_standard(leaf, logical, json, &mut self.out),
            _ => scalar::encode(leaf, logical, json, &mut self.out),
        };
        let input_len = json.as_str().or(json.as_number().map(|number| number.as_str())).map_or(0, str::len);
        self.charge_for_bytes(input_len.max(self.out.len() - start_len), path)?;
        encoded.ok_or_else(|| {
            let mut expected = scalar::describe_expected(leaf, logical);
            if is_standard && matches!(logical, Some(LogicalType::Decimal { .. } | LogicalType::BigDecimal)) {
                expected.push_str(", as a number without quotes (a string stands for the stored bytes)");
            }
            mismatch_error(&expected, json, path)
        })
    }

    fn encode_record(
        &mut self,
        record: &RecordType,
        members: &JsonObject,
        path: &FieldPath<'_>,
    ) -> Result<(), RecordEncodeError> {
        self.budget.spend(members.len()).map_err(|cause| self.abort(cause, path))?;
        if !self.in_default
            && let Some((unknown, _)) = members.iter().find(|(key, _)| record.field(key).is_none())
        {
            return Err(unknown_field_error(record, unknown, path));
        }
        for field in &record.fields {
            let path = FieldPath::Field(path, &field.name);
            match members.get(&field.name) {
                Some(member) => self.encode_value(field.type_id, member, &path)?,
                None => self.encode_absent_field(field, &path)?,
            }
        }
        Ok(())
    }

    /// Encodes a field that the JSON omits: as its default, or else as null if the field is nullable. Fails
    /// otherwise.
    fn encode_absent_field(
        &mut self,
        field: &RecordField,
        path: &FieldPath<'_>,
    ) -> Result<(), RecordEncodeError> {
        if let Some(default) = &field.default {
            let was_in_default = std::mem::replace(&mut self.in_default, true);
            let result = self.encode_value(field.type_id, default, path);
            self.in_default = was_in_default;
            return result.map_err(|error| {
                if self.limit_reached {
                    error
                } else {
                    missing_field_error("its default does not fit its type", path)
                }
            });
        }
        if self.types.branches(&field.type_id).iter().any(|&id| self.types[id].is(Primitive::Null)) {
            return self.encode_value(field.type_id, &JsonValue::Null.into(), path);
        }
        Err(missing_field_error("it has no default", path))
    }

    /// Encodes a union value by trying the candidate branches, best match first. If all fail, returns the error
    /// of the best match.
    fn encode_union(
        &mut self,
        id: TypeId,
        branches: &[TypeId],
        json: &Json,
        path: &FieldPath<'_>,
    ) -> Result<(), RecordEncodeError> {
        let candidates = self.candidates(branches, json).map_err(|cause| self.abort(cause, path))?;
        let start = self.out.len();
        let mut first_error = None;
        for (index, json) in candidates {
            write_count(&mut self.out, index);
            match self.encode_value(branches[index], json, path) {
                Ok(()) => return Ok(()),
                Err(error) if self.limit_reached => return Err(error),
                Err(error) => first_error = first_error.or(Some(error)),
            }
            self.out.truncate(start);
            self.budget.spend(STEPS_PER_FAILED_BRANCH).map_err(|cause| self.abort(cause, path))?;
        }
        Err(first_error
            .unwrap_or_else(|| mismatch_error(&format!("one of {}", self.types.describe(id)), json, path)))
    }

    fn candidates<'j>(
        &mut self,
        branches: &[TypeId],
        json: &'j Json,
    ) -> Result<Vec<(usize, &'j Json)>, BudgetExhausted> {
        if self.in_default {
            // A default belongs to the first branch that accepts it.
            self.budget.spend(branches.len())?;
            return Ok((0..branches.len()).map(|index| (index, json)).collect());
        }
        let mut candidates = union::candidates(self.types, branches, json, &mut self.budget)?;
        // In the standard dialect, `{"Name": value}` selects a branch, even if the union has a record with only
        // that field.
        if self.dialect == JsonDialect::Standard
            && let Some(tagged) = candidates.iter().position(|(_, inner)| !std::ptr::eq(*inner, json))
        {
            candidates[..=tagged].rotate_right(1);
        }
        Ok(candidates)
    }

    fn charge_for_bytes(&mut self, bytes: usize, path: &FieldPath<'_>) -> Result<(), RecordEncodeError> {
        if self.out.len() > RECORD_BYTES_MAX {
            self.limit_reached = true;
            return Err(RecordEncodeError::new(format!(
                "the record would have more than {RECORD_BYTES_MAX} bytes"
            )));
        }
        self.budget.spend(1 + bytes / 4).map_err(|cause| self.abort(cause, path))
    }

    fn abort(&mut self, cause: BudgetExhausted, path: &FieldPath<'_>) -> RecordEncodeError {
        self.limit_reached = true;
        RecordEncodeError::at(path.to_string(), format!("the value is too complex: {cause}"))
    }
}

fn mismatch_error(expected: &str, json: &Json, path: &FieldPath<'_>) -> RecordEncodeError {
    RecordEncodeError::at(path.to_string(), format!("expected {expected}, but found {}", json.describe()))
}

fn missing_field_error(reason: &str, path: &FieldPath<'_>) -> RecordEncodeError {
    RecordEncodeError::at(path.to_string(), format!("it is missing, and {reason}"))
}

fn unknown_field_error(record: &RecordType, key: &str, path: &FieldPath<'_>) -> RecordEncodeError {
    let field_names = format_names(record.fields.iter().map(|field| field.name.as_str()));
    let path = FieldPath::Field(path, &shortened(key)).to_string();
    RecordEncodeError::at(path, format!("the schema has no such field; it has {field_names}"))
}
