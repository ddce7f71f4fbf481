//! Implements `ssl.principal.mapping.rules`, which maps a certificate's distinguished name to a user name
//! (KIP-371).

use crate::error::MappingRuleError;
use highwater_core::pattern::{Pattern, PatternLimits};

#[derive(Clone, Debug)]
enum MappingRule {
    Default,
    Replace { pattern: Pattern, replacement: String, case: fn(&str) -> String },
}

#[derive(Clone, Debug)]
pub(crate) struct MappingRules(Vec<MappingRule>);

impl MappingRules {
    pub(crate) fn parse(text: &str) -> Result<Self, MappingRuleError> {
        let mut rules = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let malformed = || MappingRuleError::Malformed { rest: rest.to_owned() };
            let (rule, after_rule) = match rest.strip_prefix("DEFAULT") {
                Some(after) => (MappingRule::Default, after),
                None => {
                    let fields = rest.strip_prefix("RULE:").ok_or_else(malformed)?;
                    let (pattern, after) = split_at_slash(fields).ok_or_else(malformed)?;
                    let (replacement, after) = split_at_slash(after).ok_or_else(malformed)?;
                    let (case, after) = split_case(after);
                    let pattern = Pattern::compile(pattern, PatternLimits::OPERATOR).map_err(|source| {
                        MappingRuleError::Pattern { pattern: pattern.to_owned(), source }
                    })?;
                    (MappingRule::Replace { pattern, replacement: replacement.to_owned(), case }, after)
                }
            };
            rules.push(rule);
            rest = match after_rule.trim_start() {
                "" => "",
                more => more.strip_prefix(',').ok_or_else(malformed)?.trim_start(),
            };
        }
        Ok(Self(rules))
    }

    /// Maps a distinguished name to a user name with the first rule that matches the entire name. Returns
    /// `None` if no rule matches.
    pub(crate) fn map_to_user(&self, name: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            MappingRule::Default => Some(name.to_owned()),
            MappingRule::Replace { pattern, replacement, case } => {
                pattern.matches(name).then(|| case(&pattern.replace_all(name, replacement)))
            }
        })
    }
}

/// Splits `text` at the first slash that is not escaped by a backslash.
fn split_at_slash(text: &str) -> Option<(&str, &str)> {
    let mut is_escaped = false;
    text.split_once(|character| {
        let is_separator = character == '/' && !is_escaped;
        is_escaped = character == '\\' && !is_escaped;
        is_separator
    })
}

/// Parses a rule's optional `L` or `U` suffix. Returns the case conversion that it selects, and the remaining
/// text.
fn split_case(text: &str) -> (fn(&str) -> String, &str) {
    if let Some(after) = text.strip_prefix('L') {
        (str::to_lowercase, after)
    } else if let Some(after) = text.strip_prefix('U') {
        (str::to_uppercase, after)
    } else {
        (str::to_owned, text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A rule applies only if it matches the entire distinguished name (see redpanda#4501).
    #[test]
    fn first_rule_that_matches_the_entire_name_wins() {
        let rules =
            MappingRules::parse(r"RULE:CN=(\w+)/$1_alone/U, RULE:^CN=(.*?),OU=(a\/b).*$/$1@$2/L").unwrap();
        assert_eq!(rules.map_to_user("CN=Ada").as_deref(), Some("ADA_ALONE"));
        assert_eq!(rules.map_to_user("CN=Ada,OU=a/b,C=UK").as_deref(), Some("ada@a/b"));
        assert_eq!(rules.map_to_user("CN=Ada,OU=other"), None);
        assert!(MappingRules::parse("RULE:(/x/").is_err() && MappingRules::parse("DEFAULT,x").is_err());
    }
}
