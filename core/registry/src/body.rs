//! Parses the JSON body of a request. Unknown fields and null fields are ignored, because newer clients send
//! both.

use crate::tags::TagEdits;
use crate::{RegistryApiError, RegistryErrorCode, contracts};
use highwater_core::coordinator::schemas::{SchemaReference, StoredSchema};
use highwater_schema::json::{self, Json};
use highwater_schema::{SchemaType, limits, parse_guid};

/// A request body that has been parsed as a JSON object.
pub(crate) struct JsonBody(Json);

impl JsonBody {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, RegistryApiError> {
        let bad_request = |reason: String| {
            RegistryApiError::new(RegistryErrorCode::BadRequest, format!("The body of the request {reason}."))
        };
        let text = str::from_utf8(bytes).map_err(|_| bad_request("is not UTF-8".to_owned()))?;
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        let json = json::parse(text).map_err(|invalid| bad_request(format!("is not JSON: {invalid}")))?;
        if json.as_object().is_none() {
            return Err(bad_request(format!("must be a JSON object, and is {}", json.describe())));
        }
        Ok(Self(json))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Json> {
        field(&self.0, name)
    }

    /// Whether the field `name` is present with an explicit null, which is how a client clears a setting.
    pub(crate) fn is_null(&self, name: &str) -> bool {
        self.0.get(name).is_some_and(Json::is_null)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.as_object().is_some_and(json::JsonObject::is_empty)
    }

    pub(crate) fn number(&self, name: &str) -> Result<Option<i32>, RegistryApiError> {
        number(&self.0, name)
    }

    pub(crate) fn text(&self, name: &str) -> Result<Option<&str>, RegistryApiError> {
        text(&self.0, name)
    }
}

/// Returns the field `name` of a JSON object, or `None` if the field is missing or null.
pub(crate) fn field<'a>(object: &'a Json, name: &str) -> Option<&'a Json> {
    object.get(name).filter(|value| !value.is_null())
}

pub(crate) fn wrong_type(name: &str, expected: &str, actual: &Json) -> RegistryApiError {
    RegistryApiError::new(
        RegistryErrorCode::BadRequest,
        format!("The field {name} must be {expected}, and is {}.", actual.describe()),
    )
}

fn text<'a>(object: &'a Json, name: &str) -> Result<Option<&'a str>, RegistryApiError> {
    field(object, name)
        .map(|value| value.as_str().ok_or_else(|| wrong_type(name, "a string", value)))
        .transpose()
}

/// Reads the optional integer field `name`. Like Jackson, also accepts a number in a string.
fn number(object: &Json, name: &str) -> Result<Option<i32>, RegistryApiError> {
    let Some(value) = field(object, name) else { return Ok(None) };
    let digits = value.as_number().map(|number| number.as_str()).or_else(|| value.as_str());
    let number = digits.and_then(|digits| digits.parse().ok());
    number.map(Some).ok_or_else(|| wrong_type(name, "a whole number of 32 bits", value))
}

/// The schema in the body of a registration, lookup or compatibility check, before its text is parsed.
pub(crate) struct SubmittedSchema {
    pub(crate) kind: SchemaType,
    /// The schema text; `None` if the field is missing or blank. A registration without text reuses the
    /// subject's latest schema with new metadata or rules.
    pub(crate) text: Option<String>,
    pub(crate) references: Vec<SchemaReference>,
    pub(crate) metadata: Option<Json>,
    pub(crate) rule_set: Option<Json>,
    pub(crate) id: Option<i32>,
    /// The GUID that the schema has in the registry from which it is imported. `None` if the client sent none.
    pub(crate) guid: Option<[u8; 16]>,
    pub(crate) tags: TagEdits,
    /// The version number that the client requests for the schema, or 0 if it sent none. -1 requests the next
    /// version, unless the latest version already has this schema.
    pub(crate) version: i32,
}

impl SubmittedSchema {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, RegistryApiError> {
        let json_body @ JsonBody(body) = &JsonBody::parse(bytes)?;
        if let Some(schema) = field(body, "schema").filter(|schema| schema.as_str().is_none()) {
            return Err(wrong_type("schema", "a string that holds the schema's text", schema));
        }
        let kind = match text(body, "schemaType")?.filter(|name| !name.is_empty()) {
            Some(name) => name.parse().map_err(RegistryApiError::invalid_schema)?,
            None => SchemaType::Avro,
        };
        let guid = |text| parse_guid(text).ok_or_else(|| wrong_type("guid", "a UUID", &Json::from(text)));
        Ok(Self {
            kind,
            text: text(body, "schema")?.filter(|text| !text.trim().is_empty()).map(str::to_owned),
            references: field(body, "references").map(parse_references).transpose()?.unwrap_or_default(),
            metadata: field(body, "metadata").map(contracts::parse_metadata).transpose()?,
            rule_set: field(body, "ruleSet").map(contracts::parse_rule_set).transpose()?,
            // Go clients send 0 to mean "no id".
            id: number(body, "id")?.filter(|id| *id > 0),
            guid: text(body, "guid")?.filter(|text| !text.is_empty()).map(guid).transpose()?,
            tags: TagEdits::parse(json_body, "schemaTagsToAdd", "schemaTagsToRemove")?,
            version: number(body, "version")?.unwrap_or(0).max(-1),
        })
    }

    pub(crate) fn text(&self) -> Result<&str, RegistryApiError> {
        self.text.as_deref().ok_or_else(|| RegistryApiError::invalid_schema("the field `schema` is empty"))
    }

    /// Replaces the schema type, text and references with those of `stored`.
    pub(crate) fn copy_schema_from(&mut self, stored: &StoredSchema) -> Result<(), RegistryApiError> {
        self.kind = stored.kind.parse().map_err(RegistryApiError::invalid_schema)?;
        self.text = Some(stored.text.clone());
        self.references.clone_from(&stored.references);
        Ok(())
    }

    /// Whether registering this schema twice has the same effect as registering it once. This holds if the
    /// request has a schema id, or if it names no version number, either in `version` or in its metadata. Any
    /// other request would be rejected when repeated, or would add another version.
    pub(crate) fn is_idempotent(&self) -> bool {
        self.id.is_some()
            || (self.version <= 0 && contracts::version_property(self.metadata.as_ref()).is_none())
    }
}

fn parse_references(json: &Json) -> Result<Vec<SchemaReference>, RegistryApiError> {
    let items = json.as_array().ok_or_else(|| wrong_type("references", "an array", json))?;
    if items.len() > limits::REFERENCES_MAX {
        return Err(RegistryApiError::invalid_schema(format!(
            "it has more than {} references",
            limits::REFERENCES_MAX
        )));
    }
    let reference =
        |item: &Json| match (text(item, "name")?, text(item, "subject")?, number(item, "version")?) {
            (Some(name), Some(subject), Some(version)) => {
                Ok(SchemaReference { name: name.to_owned(), subject: subject.to_owned(), version })
            }
            _ => {
                Err(RegistryApiError::invalid_schema("each reference needs a name, a subject and a version"))
            }
        };
    items.iter().map(reference).collect()
}
