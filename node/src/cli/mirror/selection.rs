//! Which topics and groups to copy: lists of names, wildcards and regular expressions all become one regular
//! expression.

use clap::Args;
use highwater_command_support::output::note;
use highwater_core::config::suggest::nearest;
use highwater_core::metadata::{Mirror, MirrorOptions};
use highwater_core::pattern::{Pattern, PatternLimits};
use highwater_core::sorted::SortedSet;
use highwater_mirror::message::LiftedRestrictions;
use highwater_mirror::plan::format_name_list;
use highwater_mirror::selection::{MirrorSelection, SELECT_ALL};
use highwater_operations::CliError;

/// The characters that make a pattern a regular expression.
const EXPRESSION_SIGNS: [char; 11] = ['\\', '(', ')', '[', ']', '{', '}', '+', '?', '^', '$'];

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
    /// Do not copy ACLs whose user or resource matches this pattern. The pattern has the same syntax as --topics. Write
    /// `\,` for a comma within a name
    #[arg(long, alias = "exclude-acl", value_name = "PATTERN")]
    exclude_acls: Vec<String>,
    /// Do not copy these topic settings, group settings or quotas. You can then give them different values on this
    /// cluster
    #[arg(long, alias = "exclude-setting", value_name = "NAME", value_delimiter = ',')]
    exclude_settings: Vec<String>,
    /// Clear all exclusions that you set on the mirror earlier with flags such as --exclude-topics. In a second attempt,
    /// also copy the topics that the first one excluded
    #[arg(long)]
    no_exclusions: bool,
    /// Enable tiered storage for the copied topics, so that old records do not have to fit on this cluster's disks.
    /// Compacted topics are not tiered
    #[arg(long)]
    tiered: bool,
    /// Do not copy ACLs and quotas
    #[arg(long)]
    no_acls: bool,
    /// Resume copying ACLs and quotas, if this mirror or an earlier attempt had --no-acls
    #[arg(long, conflicts_with = "no_acls")]
    acls: bool,
}

impl SelectionArgs {
    /// Returns the restrictions of a deleted mirror that these flags lift.
    pub(super) const fn lifted_restrictions(&self) -> LiftedRestrictions {
        LiftedRestrictions { no_acls: self.acls, excluded_topics: self.no_exclusions }
    }

    /// Returns a regular expression for the exclusions that these flags and the values of `--end-exclusion` end, if any.
    pub(super) fn ended_exclusions(&self, end_exclusion: &[String]) -> Option<String> {
        if self.no_exclusions {
            return Some(SELECT_ALL.to_owned());
        }
        let mut values = Vec::from_iter(end_exclusion.iter().flat_map(|value| exact_names(value)));
        values.extend_from_slice(end_exclusion);
        (!values.is_empty()).then(|| expression(&values.join(",")))
    }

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

    /// Fails if these flags contradict the mirror's `earlier` exclusions, or would end one of them by accident. `mirror`
    /// and `options` are the result of [`Self::apply`].
    pub(super) fn check_earlier_exclusions(
        &self,
        mirror: &Mirror,
        options: &MirrorOptions,
        earlier: &EarlierExclusions<'_>,
    ) -> Result<(), CliError> {
        let mut repeated = MirrorOptions::default();
        self.exclude(&mut repeated)?;
        let compile = |options| MirrorSelection::compile(mirror, options).map_err(CliError::usage);
        let all = compile(options)?;
        let repeated = compile(&repeated)?;
        let [topics, groups] =
            [self.topics.join(",").replace(char::is_whitespace, ","), self.groups.join(",")];
        let topics =
            whole_names(&topics).filter(|it| all.is_topic_excluded(it) && !repeated.is_topic_excluded(it));
        let groups =
            whole_names(&groups).filter(|it| !all.is_group_selected(it) && repeated.is_group_selected(it));
        let contradicted = Vec::from_iter(topics.chain(groups));
        if !contradicted.is_empty() {
            return Err(CliError::new(format!(
                "nothing is changed, because an earlier exclusion of this mirror matches {}\n  add --end-exclusion \
                 PATTERN to copy them, or leave them out of --topics and --groups\n  the mirror excludes: {}",
                format_name_list(&contradicted),
                describe_exclusions(earlier.options)
            )));
        }
        let remaining = alternatives(&options.excluded_acls);
        let mut ended = alternatives(&earlier.options.excluded_acls);
        ended.retain(|it| !it.is_empty() && !remaining.contains(it));
        if earlier.has_writable_topic && !ended.is_empty() {
            return Err(CliError::new(format!(
                "nothing is changed, because --no-exclusions would also copy the excluded ACLs of {}, which may open \
                 topics that are already writable\n  repeat them with --exclude-acls, or name each exclusion that is \
                 to end with --end-exclusion",
                format_name_list(&ended)
            )));
        }
        Ok(())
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
        for name in self.exclude_groups.iter().flat_map(|value| exact_names(value)) {
            add(&mut options.excluded_groups, &name);
        }
        for name in self.exclude_acls.iter().flat_map(|value| exact_names(value)) {
            add(&mut options.excluded_acls, &name);
        }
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

/// The exclusions of an existing mirror that the operator has not ended by name.
pub(super) struct EarlierExclusions<'a> {
    pub(super) options: &'a MirrorOptions,
    pub(super) has_writable_topic: bool,
}

/// Removes the exclusions that `typed` lists, whether of topics, groups, ACLs or settings. One that does not exist is only
/// reported, so that the command can be repeated. Fails if it overlaps or resembles an exclusion without being equal to it.
pub(super) fn end_exclusions(options: &mut MirrorOptions, typed: &str) -> Result<(), CliError> {
    for name in exact_names(typed) {
        end_exclusion(options, &name);
    }
    for part in alternatives(typed).into_iter().map(str::trim).filter(|it| !it.is_empty()) {
        if end_exclusion(options, part) {
            continue;
        }
        let problem =
            format!("this mirror has no exclusion '{part}'; it excludes: {}", describe_exclusions(options));
        let matches = |pattern: &str, name: &str| {
            Pattern::compile(pattern, PatternLimits::FILTER).is_ok_and(|it| it.matches(name))
        };
        let patterns = [&options.excluded_topics, &options.excluded_groups, &options.excluded_acls];
        if patterns.iter().any(|pattern| matches(pattern, part)) {
            return Err(CliError::new(format!(
                "{problem}\n  end the pattern that matches it, and exclude the rest again"
            )));
        }
        let mut exclusions = patterns.into_iter().flat_map(|pattern| alternatives(pattern));
        // `--exclude-acls` accepts a user with or without its type.
        let other_spelling = part.strip_prefix("User:").map_or_else(|| format!("User:{part}"), str::to_owned);
        let is_overlapping =
            |it: &str| !it.is_empty() && matches(&alternative(part), &it.replace("\\.", "."));
        if matches(&options.excluded_acls, &other_spelling) || exclusions.any(is_overlapping) {
            return Err(CliError::new(format!("{problem}\n  name each exclusion as it is listed")));
        }
        if let Some(similar) = nearest(&alternative(part), list_exclusions(options).into_iter()) {
            return Err(CliError::new(format!(
                "{problem}\n  did you mean {similar}? If the exclusion has already ended, leave it out"
            )));
        }
        note(problem);
    }
    Ok(())
}

/// Removes one exclusion, and returns whether it existed.
fn end_exclusion(options: &mut MirrorOptions, typed: &str) -> bool {
    let before = options.clone();
    let ended = alternative(typed);
    for pattern in [&mut options.excluded_topics, &mut options.excluded_groups, &mut options.excluded_acls] {
        *pattern = Vec::from_iter(alternatives(pattern).into_iter().filter(|it| *it != ended)).join("|");
    }
    options.excluded_settings.retain(|name| name != typed);
    *options != before
}

/// Returns all exclusions in a form that `--end-exclusion` accepts.
fn list_exclusions(options: &MirrorOptions) -> Vec<&str> {
    let patterns = [&options.excluded_topics, &options.excluded_groups, &options.excluded_acls];
    let patterns = patterns.into_iter().flat_map(|pattern| alternatives(pattern)).filter(|it| !it.is_empty());
    patterns.chain(options.excluded_settings.iter().map(String::as_str)).collect()
}

fn describe_exclusions(options: &MirrorOptions) -> String {
    let all = list_exclusions(options);
    if all.is_empty() { "nothing".to_owned() } else { format_name_list(&all) }
}

/// Whether `value` may be one principal such as `CN=ann,O=shop`, and not a list. Both readings are then excluded.
fn may_be_distinguished_name(value: &str) -> bool {
    let parts = alternatives(value);
    parts.len() > 1 && !value.contains(['|', '\\']) && parts.iter().all(|part| part.contains('='))
}

/// Returns a regular expression for each entry of `value` that may be a name, although it reads as a list or as a regular
/// expression, such as `auth0|5f7c`, `svc+ci`, `CORP\deploy` or `CN=ann,O=shop`. An exclusion covers both readings,
/// because a missed exclusion copies access that the operator meant to leave behind.
fn exact_names(value: &str) -> Vec<String> {
    let is_special = |sign: char| EXPRESSION_SIGNS.contains(&sign) || matches!(sign, '|' | ',');
    let may_be_name = |entry: &&str| {
        let has_escapes = entry.split('\\').skip(1).any(|rest| !rest.starts_with(char::is_alphanumeric));
        entry.contains(is_special) && !entry.contains(['*', '[', ']', '{', '}']) && !has_escapes
    };
    let escape = |name: &str| {
        let mut escaped = String::new();
        for sign in name.chars() {
            if is_special(sign) || sign == '.' {
                escaped.push('\\');
            }
            escaped.push(sign);
        }
        escaped
    };
    let entries = value.split(',').chain(may_be_distinguished_name(value).then_some(value));
    entries.map(str::trim).filter(may_be_name).map(escape).collect()
}

/// Iterates over the entries of a list that are neither wildcards nor regular expressions.
fn whole_names(list: &str) -> impl Iterator<Item = &str> {
    let entries = alternatives(list).into_iter().map(str::trim);
    entries.filter(|it| !it.is_empty() && !it.contains('*') && !it.contains(EXPRESSION_SIGNS))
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
    let has_other_signs = text.contains(EXPRESSION_SIGNS);
    let stars = text.matches('*').count();
    let is_expression = has_other_signs || (stars > 0 && stars == text.matches(".*").count());
    if is_expression { text.to_owned() } else { text.replace('.', "\\.").replace('*', ".*") }
}

#[cfg(test)]
mod tests {
    use super::{Pattern, PatternLimits, exact_names, expression};

    #[test]
    fn a_name_with_the_signs_of_an_expression_matches_itself() {
        for name in ["auth0|5f7c", "svc+ci@corp.com", r"CORP\deploy", "HOST1$", "CN=Joe (ops),O=shop"] {
            let pattern = expression(&exact_names(name).join(","));
            assert!(Pattern::compile(&pattern, PatternLimits::FILTER).unwrap().matches(name), "{pattern}");
        }
        assert_eq!(exact_names("bob,app(prod)"), [r"app\(prod\)"]);
        for plain in ["ann,bob", "app-[0-9]+", "app-.*|web", r"e\+1", r"CN=ann\,O=shop"] {
            assert!(exact_names(plain).is_empty(), "{plain}");
        }
    }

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
