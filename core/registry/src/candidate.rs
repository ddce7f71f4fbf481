//! Converts a submitted schema into the form that would be stored: the parsed schema, plus its effective
//! metadata and rules.

use crate::body::SubmittedSchema;
use crate::request::VersionSelector;
use crate::task::RequestContext;
use crate::{RegistryApiError, contracts};
use highwater_core::coordinator::schemas::{SchemaReference, StoredSchema, Subject};
use highwater_schema::json::{self, Json};
use highwater_schema::{GuidReference, Schema, SchemaType, guid};

/// The names of the registry settings whose default and override values are merged into the metadata and rule
/// set of each new schema version.
pub(crate) const CONTRACT_SETTINGS: [&str; 4] =
    ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];

/// A submitted schema that parsed successfully, with its references resolved to version numbers.
pub(crate) struct CandidateSchema {
    pub(crate) parsed: Schema,
    pub(crate) references: Vec<SchemaReference>,
    /// The normalized text that earlier releases would have stored for this schema, so that a search also finds
    /// the versions that those releases registered. `None` if the schema was not normalized, or if that text
    /// cannot differ from the current one. See [`Schema::legacy_normalized_text`].
    pub(crate) legacy_normalized_text: Option<String>,
}

/// The metadata and rule set that a subject version stores alongside its schema text.
#[derive(Clone, PartialEq)]
pub(crate) struct DataContract {
    pub(crate) metadata: Option<Json>,
    pub(crate) rule_set: Option<Json>,
}

impl CandidateSchema {
    pub(crate) fn to_stored(&self, contract: &DataContract) -> StoredSchema {
        contract.to_stored(self.parsed.schema_type(), self.parsed.text(), &self.references)
    }
}

impl DataContract {
    pub(crate) fn from_submitted(submitted: &SubmittedSchema) -> Self {
        Self { metadata: submitted.metadata.clone(), rule_set: submitted.rule_set.clone() }
    }

    pub(crate) fn to_stored(
        &self,
        kind: SchemaType,
        text: &str,
        references: &[SchemaReference],
    ) -> StoredSchema {
        StoredSchema {
            kind: kind.name().to_owned(),
            text: text.to_owned(),
            references: references.to_vec(),
            metadata: self.metadata.as_ref().map(Json::to_string),
            rule_set: self.rule_set.as_ref().map(Json::to_string),
            guid: self.guid(text, references),
        }
    }

    fn guid(&self, text: &str, references: &[SchemaReference]) -> [u8; 16] {
        let references = Vec::from_iter(references.iter().map(|reference| GuidReference {
            name: &reference.name,
            subject: &reference.subject,
            version: reference.version,
        }));
        guid(text, &references, self.metadata.as_ref(), self.rule_set.as_ref())
    }
}

/// Computes the GUID that the registry assigns to the content of `schema`. Ignores `schema.guid`.
pub fn compute_guid(schema: &StoredSchema) -> [u8; 16] {
    let [metadata, rule_set] =
        [&schema.metadata, &schema.rule_set].map(|text| json::parse(text.as_deref()?).ok());
    DataContract { metadata, rule_set }.guid(&schema.text, &schema.references)
}

impl RequestContext {
    /// Resolves and authorizes the references of `submitted`, and parses its text. Normalizes the schema if the
    /// request has `normalize=true`, or if the subject's settings enable `normalize` and `submitted` has no
    /// schema id.
    ///
    /// Parsing is lenient, because the subject may already contain this schema from an import or an earlier
    /// release.
    pub(crate) fn parse_candidate(
        &self,
        subject: &Subject,
        submitted: &SubmittedSchema,
    ) -> Result<CandidateSchema, RegistryApiError> {
        let mut references = self.pin_references(&subject.context, &submitted.references)?;
        let sources = self.readable_sources(&subject.context, &references)?;
        let mut parsed = Schema::parse(submitted.kind, submitted.text()?, &sources)?;
        // An import must be an exact copy, so the target's `normalize` setting does not apply to it.
        let normalize_by_setting = submitted.id.is_none()
            && contracts::flag(&self.catalog.settings(subject), "normalize") == Some(true);
        let mut legacy_normalized_text = None;
        if normalize_by_setting || self.request.flag("normalize") {
            legacy_normalized_text = parsed.legacy_normalized_text();
            parsed = parsed.normalized()?;
            references
                .sort_by(|a, b| (&a.subject, a.version, &a.name).cmp(&(&b.subject, b.version, &b.name)));
            references.dedup();
        }
        Ok(CandidateSchema { parsed, references, legacy_normalized_text })
    }

    pub(crate) fn latest_schema(&self, subject: &Subject) -> Result<Option<&StoredSchema>, RegistryApiError> {
        let Ok((_, version)) = self.find_version(subject, VersionSelector::Latest, false) else {
            return Ok(None);
        };
        Ok(Some(self.schema_of(subject, version)?))
    }

    /// Returns the metadata and rule set that `submitted` would have as a new version of `subject`.
    ///
    /// If the request omits either, the new version inherits it from the latest version, except for the
    /// metadata property `confluent:version`. The result also includes the defaults and overrides that are
    /// configured for the subject, such as `defaultMetadata` and `overrideRuleSet`.
    pub(crate) fn effective_contract(
        &self,
        subject: &Subject,
        submitted: &SubmittedSchema,
    ) -> Result<DataContract, RegistryApiError> {
        let latest = self.latest_schema(subject)?;
        let inherited =
            || Some(contracts::without_version(&contracts::parse_stored_json(latest?.metadata.as_ref())?));
        let metadata = submitted.metadata.clone().or_else(inherited);
        let rule_set =
            submitted.rule_set.clone().or_else(|| contracts::parse_stored_json(latest?.rule_set.as_ref()));
        let settings = self.catalog.settings(subject);
        let [default_metadata, override_metadata, default_rules, override_rules] =
            CONTRACT_SETTINGS.map(|name| contracts::setting(&settings, name));
        Ok(DataContract {
            metadata: contracts::merge_metadata(&[
                default_metadata.as_ref(),
                metadata.as_ref(),
                override_metadata.as_ref(),
            ]),
            rule_set: contracts::merge_rule_sets(&[
                default_rules.as_ref(),
                rule_set.as_ref(),
                override_rules.as_ref(),
            ]),
        })
    }
}
