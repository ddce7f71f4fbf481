//! `ssl.principal.mapping.rules`: from the name in a certificate to a user (KIP-371).

use regex::Regex;

#[derive(Clone, Debug)]
enum Rule {
    Default,
    Replace { whole: Regex, part: Regex, replacement: String, case: fn(&str) -> String },
}

#[derive(Clone, Debug)]
pub(crate) struct MappingRules(Vec<Rule>);

impl MappingRules {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let regex = |pattern: &str| Regex::new(pattern).map_err(|error| error.to_string());
        let form = regex(r"^\s*(?:DEFAULT|RULE:((?:\\.|[^\\/])*)/((?:\\.|[^\\/])*)/([LU]?))\s*(?:,|$)")?;
        let special = regex(r"\$[0-9]|\\.")?;
        let (mut rules, mut rest) = (Vec::new(), text.trim());
        while !rest.is_empty() {
            let rule = form
                .captures(rest)
                .ok_or_else(|| format!("'{rest}' is neither DEFAULT nor RULE:PATTERN/REPLACEMENT/[LU]"))?;
            rest = &rest[rule[0].len()..];
            rules.push(match rule.get(1).map(|pattern| pattern.as_str()) {
                None => Rule::Default,
                Some(pattern) => Rule::Replace {
                    part: regex(pattern)?,
                    whole: regex(&format!("^(?:{pattern})$"))?,
                    replacement: special
                        .replace_all(&rule[2], |found: &regex::Captures<'_>| of_java(&found[0]))
                        .into_owned(),
                    case: match &rule[3] {
                        "L" => str::to_lowercase,
                        "U" => str::to_uppercase,
                        _ => str::to_owned,
                    },
                },
            });
        }
        Ok(Self(rules))
    }

    /// What the first rule that fits the whole name makes of it.
    pub(crate) fn user(&self, name: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(name.to_owned()),
            Rule::Replace { whole, part, replacement, case } => {
                whole.is_match(name).then(|| case(&part.replace_all(name, replacement)))
            }
        })
    }
}

/// In Java `$1_x` is the first group and `_x`, and a backslash takes the meaning from the next character.
fn of_java(special: &str) -> String {
    match special.split_at(1) {
        ("$", group) => format!("${{{group}}}"),
        (_, escaped) => escaped.replace('$', "$$"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// redpanda#4501
    #[test]
    fn the_first_rule_that_fits_the_whole_name_wins() {
        let rules =
            MappingRules::parse(r"RULE:CN=(\w+)/$1_alone/U, RULE:^CN=(.*?),OU=(a\/b).*$/$1@$2/L").unwrap();
        assert_eq!(rules.user("CN=Ada").as_deref(), Some("ADA_ALONE"));
        assert_eq!(rules.user("CN=Ada,OU=a/b,C=UK").as_deref(), Some("ada@a/b"));
        assert_eq!(rules.user("CN=Ada,OU=other"), None);
        assert!(MappingRules::parse("RULE:(/x/").is_err() && MappingRules::parse("DEFAULT,x").is_err());
    }
}
