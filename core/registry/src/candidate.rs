//! Converts a submitted schema into the form that would be stored: the parsed schema, plus its effective
//! metadata and rules.

use crate::body::Submitted;
use crate::request::Which;
use crate::task::Asked;
use crate::{Problem, contracts};
use highwater_core::coordinator::schemas::{Reference, StoredSchema, Subject};
use highwater_schema::json::Json;
use highwater_schema::{Kind, Schema, guid};

/// The names of the settings that are merged into the metadata and rules of each new version.
pub(crate) const ADDITIONS: [&str; 4] =
    ["defaultMetadata", "overrideMetadata", "defaultRuleSet", "overrideRuleSet"];

/// A submitted schema that parsed successfully, with its references resolved to version numbers.
pub(crate) struct Candidate {
    pub(crate) parsed: Schema,
    pub(crate) references: Vec<Reference>,
    /// The normalized text that earlier releases would have stored for this schema, if it may differ. Searches
    /// also match this text. See [`Schema::former_normal_text`].
    pub(crate) former_text: Option<String>,
}

/// The metadata and rule set that a subject version stores alongside its schema text.
#[derive(Clone, PartialEq)]
pub(crate) struct Contract {
    pub(crate) metadata: Option<Json>,
    pub(crate) rule_set: Option<Json>,
}

impl Candidate {
    pub(crate) fn stored(&self, contract: &Contract) -> StoredSchema {
        contract.stored(self.parsed.kind(), self.parsed.text(), &self.references)
    }
}

impl Contract {
    pub(crate) fn as_sent(submitted: &Submitted) -> Self {
        Self { metadata: submitted.metadata.clone(), rule_set: submitted.rule_set.clone() }
    }

    pub(crate) fn stored(&self, kind: Kind, text: &str, references: &[Reference]) -> StoredSchema {
        let hashed = Vec::from_iter(references.iter().map(|reference| highwater_schema::Reference {
            name: &reference.name,
            subject: &reference.subject,
            version: reference.version,
        }));
        StoredSchema {
            kind: kind.name().to_owned(),
            text: text.to_owned(),
            references: references.to_vec(),
            metadata: self.metadata.as_ref().map(Json::to_string),
            rule_set: self.rule_set.as_ref().map(Json::to_string),
            guid: guid(text, &hashed, self.metadata.as_ref(), self.rule_set.as_ref()),
        }
    }
}

impl Asked {
    /// Resolves the references of `submitted`, parses it, and normalizes it if the request or the settings
    /// enable `normalize`. Parsing is lenient, because the subject may already contain this schema from an
    /// import or an earlier release.
    pub(crate) fn candidate(&self, subject: &Subject, submitted: &Submitted) -> Result<Candidate, Problem> {
        let mut references = self.settled_references(&subject.context, &submitted.references)?;
        let sources = self.readable_sources(&subject.context, &references)?;
        let mut parsed = Schema::parse(submitted.kind, submitted.text()?, &sources)?;
        // An import must be an exact copy, so the target's `normalize` setting does not apply to it.
        let is_set = submitted.id.is_none()
            && contracts::flag(&self.catalog.settings(subject), "normalize") == Some(true);
        let mut former_text = None;
        if is_set || self.request.flag("normalize") {
            former_text = parsed.former_normal_text();
            parsed = parsed.normalized()?;
            references
                .sort_by(|a, b| (&a.subject, a.version, &a.name).cmp(&(&b.subject, b.version, &b.name)));
            references.dedup();
        }
        Ok(Candidate { parsed, references, former_text })
    }

    pub(crate) fn latest_schema(&self, subject: &Subject) -> Result<Option<&StoredSchema>, Problem> {
        let Ok((_, version)) = self.find_version(subject, Which::Latest, false) else { return Ok(None) };
        Ok(Some(self.schema_of(subject, version)?))
    }

    /// Returns the metadata and rules that `submitted` would have as a new version of `subject`. If the request
    /// omits either, the new version inherits it from the latest version, except for the version number
    /// property. The defaults and overrides from the settings are then merged in.
    pub(crate) fn completed(&self, subject: &Subject, submitted: &Submitted) -> Result<Contract, Problem> {
        let latest = self.latest_schema(subject)?;
        let inherited = || Some(contracts::without_version(&contracts::stored(latest?.metadata.as_ref())?));
        let metadata = submitted.metadata.clone().or_else(inherited);
        let rule_set = submitted.rule_set.clone().or_else(|| contracts::stored(latest?.rule_set.as_ref()));
        let settings = self.catalog.settings(subject);
        let [default_metadata, override_metadata, default_rules, override_rules] =
            ADDITIONS.map(|name| contracts::setting(&settings, name));
        Ok(Contract {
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
