//! Validates the schema, rules and reserved field names of a prospective new version, for registrations and
//! compatibility checks. Rule sets in settings are validated too. Imports and already stored versions are never
//! subject to these checks.

use crate::candidate::CandidateSchema;
use crate::sources::{missing_reference_error, resolve_sources};
use crate::task::RequestContext;
use crate::{RegistryApiError, RegistryErrorCode, contracts};
use highwater_core::coordinator::schemas::{Subject, SubjectSettings};
use highwater_schema::Schema;
use highwater_schema::json::{Json, shortened};
use std::collections::BTreeSet;

/// The metadata property that holds a comma-separated list of reserved names, which no top-level field may use.
const RESERVED_PROPERTY: &str = "confluent:reserved";
const RULE_NAME_CHARS_MAX: usize = 256;

impl RequestContext {
    pub(crate) fn validate_candidate(
        &self,
        subject: &Subject,
        candidate: &CandidateSchema,
        settings: &SubjectSettings,
    ) -> Result<(), RegistryApiError> {
        for reference in &candidate.references {
            let target = Subject::parse_in(&subject.context, &reference.subject);
            if self.catalog.version(&target, reference.version).is_none_or(|version| version.is_deleted) {
                return Err(missing_reference_error(reference));
            }
        }
        if contracts::flag(settings, "validateNewSchemas") != Some(false) {
            candidate.parsed.validate().map_err(|invalid| {
                RegistryApiError::invalid_schema(format!(
                    "{invalid}. Correct that, or set validateNewSchemas to false with PUT /config/{subject}"
                ))
            })?;
        }
        if should_validate_fields(settings) {
            candidate.parsed.validate_fields(&resolve_sources(
                &self.catalog,
                &subject.context,
                &candidate.references,
            )?)?;
        }
        Ok(())
    }
}

pub(crate) fn should_validate_fields(settings: &SubjectSettings) -> bool {
    contracts::flag(settings, "validateFields") == Some(true)
}

/// Returns one message per violation of the rules for reserved field names: a reserved name must stay reserved,
/// and no top-level field may use one. `previous` is the metadata of the preceding version.
pub(crate) fn reserved_field_violations(
    schema: &Schema,
    metadata: Option<&Json>,
    previous: Option<&Json>,
) -> Vec<String> {
    let [reserved, previous] = [metadata, previous].map(|metadata| {
        let names = contracts::property(metadata, RESERVED_PROPERTY).unwrap_or_default().split(',');
        names.map(str::trim).filter(|name| !name.is_empty()).collect::<BTreeSet<_>>()
    });
    let unreserved = previous
        .difference(&reserved)
        .map(|name| format!("`{name}` is no longer reserved: keep it in {RESERVED_PROPERTY}"));
    let used = schema.top_level_fields().into_iter().filter(|name| reserved.contains(name.as_str()));
    unreserved
        .chain(used.map(|name| format!("the field `{name}` is in {RESERVED_PROPERTY}: rename it")))
        .collect()
}

/// Rejects a data contract's rule set if it contains a rule that no client could execute. Each rule needs:
///
/// - a valid, unique name, and a type;
/// - the mode `UPGRADE`, `DOWNGRADE` or `UPDOWN` if it is a migration rule, and otherwise `WRITE`, `READ` or
///   `WRITEREAD`;
/// - the mode `UPDOWN` or `WRITEREAD` if `onSuccess` or `onFailure` lists two actions.
pub(crate) fn validate_rules(rule_set: Option<&Json>) -> Result<(), RegistryApiError> {
    let mut names = BTreeSet::new();
    for (list, rule) in contracts::rules(rule_set) {
        let name = contracts::rule_name(rule);
        let text = |key| rule.get(key).and_then(Json::as_str).unwrap_or_default();
        let modes @ [.., bidirectional_mode] = if list == "migrationRules" {
            ["UPGRADE", "DOWNGRADE", "UPDOWN"]
        } else {
            ["WRITE", "READ", "WRITEREAD"]
        };
        let has_two_actions = text("onSuccess").contains(',') || text("onFailure").contains(',');
        let requirement = if !is_rule_name(name) {
            format!(
                "a name of up to {RULE_NAME_CHARS_MAX} letters, digits, `_` and `-` that begins with a letter or `_`"
            )
        } else if !names.insert(name) {
            "a name that no other rule has".to_owned()
        } else if text("type").is_empty() {
            "a type, such as CEL".to_owned()
        } else if !modes.contains(&text("mode")) {
            format!("one of the modes {}", modes.join(", "))
        } else if has_two_actions && text("mode") != bidirectional_mode {
            format!("the mode {bidirectional_mode} to have two actions")
        } else {
            continue;
        };
        let message =
            format!("Invalid rule set: the rule {} of {list} needs {requirement}.", shortened(name));
        return Err(RegistryApiError::new(RegistryErrorCode::InvalidRuleSet, message));
    }
    Ok(())
}

fn is_rule_name(name: &str) -> bool {
    name.starts_with(|first: char| first.is_alphabetic() || first == '_')
        && name.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '-'))
        && name.chars().count() <= RULE_NAME_CHARS_MAX
}
