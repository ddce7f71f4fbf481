//! The rules of a data contract (`ruleSet`). Confluent's serializers run them, and Highwater's encoders do not.

use crate::json::Json;

/// An enabled rule that a serializer must run before it writes a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteRule<'a> {
    pub name: &'a str,
    /// The rule's executor, such as `CEL` or `ENCRYPT`.
    pub executor: &'a str,
}

impl WriteRule<'_> {
    /// Whether a writer that skips this rule stores protected data in clear text.
    pub fn is_encryption(&self) -> bool {
        self.executor.starts_with("ENCRYPT")
    }
}

/// Returns the rules of `rule_set` that apply to writers. An encryption rule applies in any mode, because its
/// readers expect ciphertext.
pub fn write_rules(rule_set: &Json) -> impl Iterator<Item = WriteRule<'_>> {
    let lists =
        ["domainRules", "encodingRules"].into_iter().filter_map(|name| rule_set.get(name)?.as_array());
    lists.flatten().filter_map(|json| {
        let text = |name| json.get(name).and_then(Json::as_str).unwrap_or_default();
        let rule = WriteRule { name: text("name"), executor: text("type") };
        let is_enabled = json.get("disabled").and_then(Json::as_bool) != Some(true);
        (is_enabled && (text("mode") != "READ" || rule.is_encryption())).then_some(rule)
    })
}
