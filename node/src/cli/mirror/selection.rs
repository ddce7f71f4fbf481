//! Which topics and groups to copy: lists of names, wildcards and regular expressions all become one regular
//! expression.

use clap::Args;
use highwater_core::metadata::{Mirror, MirrorOptions};
use highwater_core::sorted::SortedSet;
use highwater_mirror::selection::MirrorSelection;
use highwater_operations::CliError;

/// Flags of `check` and `create`.
#[derive(Debug, Args)]
pub(super) struct SelectionArgs {
    /// Copy only these topics. Give comma-separated names, a wildcard such as 'orders*', or a regular expression
    /// [default: all]
    #[arg(long, alias = "topic", value_name = "PATTERN")]
    topics: Vec<String>,
    /// Copy the offsets of these groups only. The pattern has the same syntax as --topics [default: all]
    #[arg(long, alias = "group", value_name = "PATTERN")]
    groups: Vec<String>,
    /// Do not copy these topics. The pattern has the same syntax as --topics. Topics that you excluded earlier stay
    /// excluded
    #[arg(long, alias = "exclude-topic", value_name = "PATTERN")]
    exclude_topics: Vec<String>,
    /// Exclude these groups from the mirror. The pattern has the same syntax as --topics
    #[arg(long, alias = "exclude-group", value_name = "PATTERN")]
    exclude_groups: Vec<String>,
    /// Do not copy ACLs whose user or resource matches this pattern. The pattern has the same syntax as --topics
    #[arg(long, alias = "exclude-acl", value_name = "PATTERN")]
    exclude_acls: Vec<String>,
    /// Do not copy these topic settings, group settings or quotas. You can then give them different values on this
    /// cluster
    #[arg(long, alias = "exclude-setting", value_name = "NAME", value_delimiter = ',')]
    exclude_settings: Vec<String>,
    /// Clear all exclusions that you set on the mirror earlier with flags such as --exclude-topics
    #[arg(long)]
    no_exclusions: bool,
    /// Enable tiered storage for the copied topics, so that old records do not have to fit on this cluster's disks.
    /// Compacted topics are not tiered
    #[arg(long)]
    tiered: bool,
    /// Do not copy ACLs and quotas
    #[arg(long)]
    no_acls: bool,
    /// Resume copying ACLs and quotas, if you stopped copying them with --no-acls
    #[arg(long, conflicts_with = "no_acls")]
    acls: bool,
}

impl SelectionArgs {
    /// Applies the given flags to `mirror` and `options`, and compiles the resulting patterns.
    pub(super) fn apply(
        &self,
        mirror: &mut Mirror,
        options: &mut MirrorOptions,
    ) -> Result<MirrorSelection, CliError> {
        if !self.topics.is_empty() {
            // Topic names cannot contain whitespace, but group ids can.
            let listed = self.topics.join(",").replace(char::is_whitespace, ",");
            mirror.topics = expression(&listed);
            if mirror.topics.is_empty() {
                return Err(CliError::usage("--topics names no topic; leave it out to copy all"));
            }
        }
        if !self.groups.is_empty() {
            mirror.groups = expression(&self.groups.join(","));
        }
        if self.no_acls || self.acls {
            mirror.should_copy_rules = self.acls;
        }
        self.exclude(options)?;
        options.is_tiered |= self.tiered;
        MirrorSelection::compile(mirror, options).map_err(CliError::usage)
    }

    fn exclude(&self, options: &mut MirrorOptions) -> Result<(), CliError> {
        if self.no_exclusions {
            *options = MirrorOptions { is_tiered: options.is_tiered, ..MirrorOptions::default() };
        }
        let add = |pattern: &mut String, typed: &str| {
            let known = Vec::from_iter(alternatives(pattern).into_iter().map(str::to_owned));
            let new = alternatives(typed).into_iter().map(|it| alternative(it.trim()));
            let all = SortedSet::from_iter(known.into_iter().chain(new).filter(|it| !it.is_empty()));
            *pattern = Vec::from_iter(all).join("|");
        };
        add(&mut options.excluded_topics, &self.exclude_topics.join(",").replace(char::is_whitespace, ","));
        add(&mut options.excluded_groups, &self.exclude_groups.join(","));
        add(&mut options.excluded_acls, &self.exclude_acls.join(","));
        for name in self.exclude_settings.iter().map(|name| name.trim()) {
            if name.is_empty()
                || !name.chars().all(|sign| sign.is_ascii_alphanumeric() || matches!(sign, '.' | '_'))
            {
                return Err(CliError::usage(format!(
                    "--exclude-settings takes whole names, such as retention.ms, and not '{name}'"
                )));
            }
            options.excluded_settings.push(name.to_owned());
        }
        options.excluded_settings.sort();
        options.excluded_settings.dedup();
        Ok(())
    }
}

fn expression(text: &str) -> String {
    let alternatives = alternatives(text).into_iter().map(str::trim).filter(|it| !it.is_empty());
    Vec::from_iter(alternatives.map(alternative)).join("|")
}

/// Splits at commas and bars, except where they belong to a regular expression, as in `a{1,2}` and `(a|b)`.
fn alternatives(text: &str) -> Vec<&str> {
    let mut found = Vec::new();
    let mut from = 0;
    let mut depth = 0_usize;
    let mut is_escaped = false;
    for (at, sign) in text.char_indices() {
        match sign {
            _ if is_escaped => {}
            '(' | '[' | '{' => depth += 1,
            ')' | ']' | '}' => depth = depth.saturating_sub(1),
            ',' | '|' if depth == 0 => {
                found.push(&text[from..at]);
                from = at + 1;
            }
            _ => {}
        }
        is_escaped = sign == '\\' && !is_escaped;
    }
    found.push(&text[from..]);
    found
}

/// Converts one pattern to a regular expression. Treats `orders*` as a wildcard, and `orders.*` as a regular
/// expression.
fn alternative(text: &str) -> String {
    let has_other_signs = text.contains(['\\', '(', ')', '[', ']', '{', '}', '+', '?', '^', '$']);
    let stars = text.matches('*').count();
    let is_expression = has_other_signs || (stars > 0 && stars == text.matches(".*").count());
    if is_expression { text.to_owned() } else { text.replace('.', "\\.").replace('*', ".*") }
}

#[cfg(test)]
mod tests {
    use super::expression;

    #[test]
    fn names_wildcards_and_expressions_mean_what_people_expect() {
        for (typed, meant) in [
            ("orders", "orders"),
            ("a, b.c,", r"a|b\.c"),
            ("orders*", "orders.*"),
            ("*", ".*"),
            ("*.eu.*", r".*\.eu\..*"),
            ("orders.*", "orders.*"),
            ("a*|b", "a.*|b"),
            ("t[0-9]{1,2},(a|b)-x", "t[0-9]{1,2}|(a|b)-x"),
            (r"a\,b,c", r"a\,b|c"),
        ] {
            assert_eq!(expression(typed), meant, "{typed}");
        }
    }
}
