//! A model of the small set of Avro schemas that simulated clients register, and of their compatibility. The
//! model is independent of the broker's compatibility code.

use super::call::WorkloadSubject;
use crate::shared::rng::Rng;
use serde_json::{Value, json};

const FIELD_NAMES: [&str; 3] = ["a", "b", "c"];

/// The Avro type of a record field in a model schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ModelFieldType {
    Int,
    Long,
    String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ModelField {
    field_type: ModelFieldType,
    has_default: bool,
}

/// A model of an Avro record schema, including its references.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ModelSchema {
    /// A record with up to three fields. If `part` is set, the record also has an optional field whose type is
    /// a reference to that subject and version.
    Order { fields: [Option<ModelField>; 3], part: Option<(WorkloadSubject, i32)> },
    /// An Avro record that `Order` schemas reference. The number is the default value of its only field. `Part`
    /// schemas differ in nothing else, so all of them are mutually compatible.
    Part(u64),
}

/// A compatibility level: its name, the directions that it checks, and whether it checks all earlier versions
/// or only the latest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ModelCompatibilityLevel {
    pub(super) name: &'static str,
    is_backward: bool,
    is_forward: bool,
    pub(super) is_transitive: bool,
}

impl ModelCompatibilityLevel {
    pub(super) const DEFAULT: Self = Self::new("BACKWARD", true, false, false);
    pub(super) const ALL: [Self; 7] = [
        Self::new("NONE", false, false, false),
        Self::DEFAULT,
        Self::new("BACKWARD_TRANSITIVE", true, false, true),
        Self::new("FORWARD", false, true, false),
        Self::new("FORWARD_TRANSITIVE", false, true, true),
        Self::new("FULL", true, true, false),
        Self::new("FULL_TRANSITIVE", true, true, true),
    ];

    const fn new(name: &'static str, is_backward: bool, is_forward: bool, is_transitive: bool) -> Self {
        Self { name, is_backward, is_forward, is_transitive }
    }

    /// Whether `new` is compatible with `earlier` in the directions that this level checks. The caller decides
    /// which earlier versions to check.
    pub(super) fn allows(self, new: ModelSchema, earlier: ModelSchema) -> bool {
        (!self.is_backward || new.can_read(earlier)) && (!self.is_forward || earlier.can_read(new))
    }
}

impl ModelField {
    fn random(rng: &mut Rng) -> Option<Self> {
        let field_type = *rng.pick(&[
            ModelFieldType::Int,
            ModelFieldType::Int,
            ModelFieldType::Long,
            ModelFieldType::String,
        ]);
        let has_default = rng.happens(750);
        rng.happens(450).then_some(Self { field_type, has_default })
    }

    fn text(self, name: &str) -> String {
        let (field_type, default) = match self.field_type {
            ModelFieldType::Int => ("int", "0"),
            ModelFieldType::Long => ("long", "0"),
            ModelFieldType::String => ("string", r#""""#),
        };
        if self.has_default {
            format!(r#"{{"name":"{name}","type":"{field_type}","default":{default}}}"#)
        } else {
            format!(r#"{{"name":"{name}","type":"{field_type}"}}"#)
        }
    }
}

impl ModelSchema {
    pub(super) fn random_order(rng: &mut Rng, part: Option<(WorkloadSubject, i32)>) -> Self {
        Self::Order { fields: FIELD_NAMES.map(|_| ModelField::random(rng)), part }
    }

    /// Returns the subject and version that this schema references, if any.
    pub(super) const fn part(self) -> Option<(WorkloadSubject, i32)> {
        match self {
            Self::Order { part, .. } => part,
            Self::Part(_) => None,
        }
    }

    /// Whether this schema can read data written with `writer`. Implements the subset of Avro's schema
    /// resolution that the model needs.
    fn can_read(self, writer: Self) -> bool {
        let (Self::Order { fields: read, .. }, Self::Order { fields: written, .. }) = (self, writer) else {
            return matches!((self, writer), (Self::Part(_), Self::Part(_)));
        };
        read.into_iter().zip(written).all(|pair| match pair {
            (None, _) => true,
            (Some(read), None) => read.has_default,
            (Some(read), Some(written)) => {
                read.field_type == written.field_type
                    || (written.field_type, read.field_type) == (ModelFieldType::Int, ModelFieldType::Long)
            }
        })
    }

    /// Returns the schema's JSON text, in the form in which a registry stores it.
    fn text(self) -> String {
        let (name, fields) = match self {
            Self::Part(default) => ("Part", format!(r#"{{"name":"size","type":"int","default":{default}}}"#)),
            Self::Order { fields, part } => {
                let named = fields.into_iter().zip(FIELD_NAMES);
                let mut texts = Vec::from_iter(named.filter_map(|(field, name)| Some(field?.text(name))));
                if part.is_some() {
                    texts.push(r#"{"name":"part","type":["null","Part"],"default":null}"#.to_owned());
                }
                ("Order", texts.join(","))
            }
        };
        format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
    }

    /// Returns a JSON object with the `schema` and `references` fields of a request or response body.
    pub(super) fn to_json(self) -> Value {
        let mut body = json!({ "schema": self.text() });
        if let Some((subject, version)) = self.part() {
            body["references"] =
                json!([{ "name": "Part", "subject": subject.to_string(), "version": version }]);
        }
        body
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_level_checks_its_own_direction() {
        let order = |field| ModelSchema::Order { fields: [field, None, None], part: None };
        let required = |field_type| order(Some(ModelField { field_type, has_default: false }));
        let results =
            |new, earlier| [0, 1, 3, 5].map(|level| ModelCompatibilityLevel::ALL[level].allows(new, earlier));
        assert_eq!(
            results(required(ModelFieldType::Long), required(ModelFieldType::Int)),
            [true, true, false, false]
        );
        assert_eq!(results(required(ModelFieldType::Int), order(None)), [true, false, true, false]);
        assert_eq!(
            results(required(ModelFieldType::String), required(ModelFieldType::Int)),
            [true, false, false, false]
        );
        assert_eq!(
            results(
                order(Some(ModelField { field_type: ModelFieldType::Int, has_default: true })),
                order(None)
            ),
            [true; 4]
        );
    }
}
