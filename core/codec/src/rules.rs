//! The rules of a data contract (`ruleSet`). Confluent's serializers run them, and Highwater's encoders do not.

use crate::Definition;
use highwater_schema::json::shortened;
use serde_json::Value;

/// The rules that prevent Highwater from writing with a schema, each as its name and its executor.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rules that Highwater does not run: {}", .0.join(", "))]
pub struct UnsupportedRules(Vec<String>);

impl Definition {
    /// Fails if the schema has an enabled rule that a serializer must run before it writes a record.
    pub fn check_rules(&self) -> Result<(), UnsupportedRules> {
        let Some(rule_set) = &self.rule_set else { return Ok(()) };
        let lists = ["domainRules", "encodingRules"].into_iter().filter_map(|name| rule_set[name].as_array());
        let rules = Vec::from_iter(lists.flatten().filter_map(describe_write_rule));
        if rules.is_empty() { Ok(()) } else { Err(UnsupportedRules(rules)) }
    }
}

/// Describes `rule` if it applies to writers. An encryption rule applies in any mode, because its readers
/// expect ciphertext.
fn describe_write_rule(rule: &Value) -> Option<String> {
    let text = |name: &str| rule[name].as_str().unwrap_or_default();
    let is_enabled = rule["disabled"].as_bool() != Some(true);
    let affects_writers = text("mode") != "READ" || text("type").starts_with("ENCRYPT");
    (is_enabled && affects_writers)
        .then(|| format!("{} ({})", shortened(text("name")), shortened(text("type"))))
}
