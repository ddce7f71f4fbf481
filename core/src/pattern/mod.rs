//! Compiles the regular expressions that users supply: consumer subscriptions, transactional id filters, the
//! `match` setting of client metrics, and the rules that map certificates to users.
//!
//! Kafka interprets the first two as RE2 and the others as Java's `Pattern`. This module translates both
//! syntaxes for the `regex` crate. Look-around and back-references are rejected, because their matching time is
//! unbounded.

mod re2;

use regex::{Regex, RegexBuilder};

/// The regular expression syntax in which a pattern is written.
#[derive(Clone, Copy, Debug)]
enum PatternSyntax {
    Re2,
    Java,
}

/// The syntax in which a pattern is parsed, and the size limits for its text and its compiled automaton.
#[derive(Clone, Copy, Debug)]
pub struct PatternLimits {
    syntax: PatternSyntax,
    text_bytes_max: usize,
    automaton_bytes_max: usize,
}

impl PatternLimits {
    /// The regex syntax (RE2) and size limits for a consumer's regex subscription.
    pub(crate) const CLIENT: Self =
        Self { syntax: PatternSyntax::Re2, text_bytes_max: 32 << 10, automaton_bytes_max: 2 << 20 };
    /// The regex syntax (Java) and size limits for a filter that a client supplies: a client metrics `match`
    /// pattern, a pattern that selects what a cluster mirror copies, or a topic pattern of an HTTP consumer.
    pub const FILTER: Self =
        Self { syntax: PatternSyntax::Java, text_bytes_max: 32 << 10, automaton_bytes_max: 1 << 20 };
    /// The regex syntax (Java) and size limits for a pattern that an operator writes in a node's settings.
    pub const OPERATOR: Self =
        Self { syntax: PatternSyntax::Java, text_bytes_max: 1 << 20, automaton_bytes_max: 10 << 20 };

    /// Returns the limits for a transactional id filter, given the length of the longest id that it will be
    /// matched against.
    ///
    /// A match cannot be interrupted, and costs up to the automaton size times the id length. The automaton
    /// size limit therefore shrinks for ids longer than 1 KiB.
    pub(crate) fn for_transactional_ids(longest_bytes: usize) -> Self {
        let automaton_bytes_max = (1 << 30) / longest_bytes.max(1 << 10);
        Self { syntax: PatternSyntax::Re2, automaton_bytes_max, ..Self::FILTER }
    }
}

/// The reason why a pattern failed to compile.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The pattern text exceeds the length limit. Holds the limit in bytes.
    #[error("it is longer than {0} bytes")]
    TooLong(usize),
    /// The syntax is invalid or unsupported, or the automaton would exceed its size limit. Holds the
    /// explanation.
    #[error("{0}")]
    Invalid(String),
}

/// A compiled regular expression. Compiling and matching can be slow, so callers should not hold a lock during
/// either.
#[derive(Clone, Debug)]
pub struct Pattern {
    unanchored: Regex,
    anchored: Regex,
}

impl Pattern {
    /// Compiles `text` in the syntax that `limits` specifies, RE2 or Java. Fails if the pattern is invalid,
    /// unsupported or exceeds a size limit.
    pub fn compile(text: &str, limits: PatternLimits) -> Result<Self, PatternError> {
        if text.len() > limits.text_bytes_max {
            return Err(PatternError::TooLong(limits.text_bytes_max));
        }
        let translated = match limits.syntax {
            PatternSyntax::Re2 => re2::translate(text),
            PatternSyntax::Java => translate_java(text),
        };
        // Compile the unanchored pattern first: inside the anchoring group, an invalid pattern such as `a)(b`
        // would be accepted.
        let unanchored = build(&translated, limits)?;
        let anchored = build(&format!("^(?:{translated})$"), limits)?;
        Ok(Self { unanchored, anchored })
    }

    /// Returns whether the pattern matches the entire text, like Java's `Matcher.matches`.
    pub fn matches(&self, text: &str) -> bool {
        self.anchored.is_match(text)
    }

    /// Replaces every match in the text, as Java's `String.replaceAll` does. `$1` in the replacement is the first group.
    pub fn replace_all(&self, text: &str, replacement: &str) -> String {
        self.unanchored.replace_all(text, translate_replacement(replacement)).into_owned()
    }
}

fn build(text: &str, limits: PatternLimits) -> Result<Regex, PatternError> {
    RegexBuilder::new(text).size_limit(limits.automaton_bytes_max).build().map_err(|error| {
        // Use only the last line. The earlier lines quote the translated pattern, which the user did not write.
        let message = error.to_string();
        let reason = message.lines().last().unwrap_or_default().trim_start_matches("error: ");
        PatternError::Invalid(reason.to_owned())
    })
}

/// Translates a Java pattern for the `regex` crate. Rewrites `\Q...\E`, which Java's `Pattern.quote` produces,
/// and the word and digit classes, which are ASCII-only in Java.
fn translate_java(mut pattern: &str) -> String {
    let mut translated = String::new();
    while let Some((before, escaped)) = pattern.split_once('\\') {
        let (escaped_char, mut rest) = escaped.split_at(escaped.chars().next().map_or(0, char::len_utf8));
        translated.push_str(before);
        match escaped_char {
            "Q" => {
                let quoted;
                (quoted, rest) = rest.split_once("\\E").unwrap_or((rest, ""));
                translated.push_str(&regex::escape(quoted));
            }
            "w" => translated.push_str("[0-9A-Za-z_]"),
            "W" => translated.push_str("[^0-9A-Za-z_]"),
            "d" => translated.push_str("[0-9]"),
            "D" => translated.push_str("[^0-9]"),
            _ => translated.extend(["\\", escaped_char]),
        }
        pattern = rest;
    }
    translated + pattern
}

/// Translates a Java replacement string for the `regex` crate. In Java, `$1_x` is the first group followed by
/// `_x`, and a backslash makes the next character literal.
fn translate_replacement(replacement: &str) -> String {
    let mut translated = String::new();
    let mut characters = replacement.chars().peekable();
    while let Some(character) = characters.next() {
        match character {
            '\\' => match characters.next() {
                Some('$') => translated.push_str("$$"),
                escaped => translated.push(escaped.unwrap_or('\\')),
            },
            '$' => match characters.next_if(char::is_ascii_digit) {
                Some(group) => translated.extend(['$', '{', group, '}']),
                None => translated.push('$'),
            },
            other => translated.push(other),
        }
    }
    translated
}

#[cfg(test)]
mod tests {
    use super::*;

    fn compile(text: &str) -> Result<Pattern, PatternError> {
        Pattern::compile(text, PatternLimits::CLIENT)
    }

    #[test]
    fn patterns_match_as_in_java_and_re2() {
        for (pattern, text, matches) in [
            ("orders|bills", "orders", true),
            ("orders|bills", "orders-eu", false),
            (r"\Qa.b\E-\d", "a.b-7", true),
            (r"\Qa.b\E", "axb", false),
            (r"\Qa(b", "a(b", true),
            (r"[\w.]+", "a_1.b", true),
            (r"\w", "ü", false),
            (r"\W", "ü", true),
            (r"\d", "٣", false),
            (r"\D", "٣", true),
            (r"\\w", r"\w", true),
        ] {
            for limits in [PatternLimits::CLIENT, PatternLimits::OPERATOR] {
                let compiled = Pattern::compile(pattern, limits).expect(pattern);
                assert_eq!(compiled.matches(text), matches, "{pattern} and {text}");
            }
        }
    }

    #[test]
    fn uncommon_constructs_match_as_in_re2() {
        for (pattern, matching, non_matching) in [
            (r"a[^[]+", "a-1", "a["),
            (r"[+--1]+", "+,-1", "0"),
            (r"[a&&b]+", "a&b", "c"),
            (r"[a~~b]+", "a~b", "c"),
            (r"[]a]+", "]a", "b"),
            (r"[^]a]", "b", "]"),
            (r"[a-]+", "a-", "b"),
            (r"[\w-.]+", "a-.", "+"),
            (r"[\x41-\x{43}\t]+", "ABC\t", "D"),
            (r"[[:alpha:][:^ascii:]-]+", "aü-", "1"),
            (r"[^\D]", "1", "a"),
            (r"a{b}", "a{b}", "ab"),
            (r"a{,2}", "a{,2}", "aa"),
            (r"a{2}b{1,}c{1,2}", "aabbc", "abc"),
            (r"\101\0551", "A-1", "A"),
            (r"\<a\>\_", "<a>_", "a_"),
            (r"\p{^Greek}\pN\P{^Greek}", "a1α", "α1α"),
            (r"(?P<1st>a)(?<b>b)", "ab", "a"),
            (r"(?i)[a-c]\.", "B.", "Bx"),
            (r"\s", " ", "\u{a0}"),
        ] {
            let compiled = compile(pattern).expect(pattern);
            assert!(compiled.matches(matching) && !compiled.matches(non_matching), "{pattern}");
        }
        for invalid in
            ["[a", "[]", "[b-a]", "[a-", r"[a-\d]", r"(a)\1", "a\\", "(?<=a)b", r"\p{Nothing}", r"\x4"]
        {
            assert!(compile(invalid).is_err(), "{invalid}");
        }
        let java = Pattern::compile("[a-c&&[^b]]", PatternLimits::OPERATOR).expect("an intersection");
        assert!(java.matches("a") && !java.matches("b"));
    }

    #[test]
    fn long_ids_lower_the_size_limit_of_a_filter() {
        let compiles = |pattern, longest| {
            Pattern::compile(pattern, PatternLimits::for_transactional_ids(longest)).is_ok()
        };
        assert!(compiles("(?:[ -~]?){1000}", 1000) && compiles("sink-.*-[0-9]+", 32_000));
        assert!(!compiles("(?:[ -~]?){1000}", 32_000));
    }

    #[test]
    fn invalid_or_oversized_patterns_are_rejected() {
        assert_eq!(compile("a)(b").err(), Some(PatternError::Invalid("unopened group".to_owned())));
        assert_eq!(compile(&"a".repeat(40_000)).err(), Some(PatternError::TooLong(32 << 10)));
        let costly = compile("(a{1000}){1000}").expect_err("a million states");
        assert!(costly.to_string().contains("size limit"), "{costly}");
    }

    #[test]
    fn replacements_use_java_syntax() {
        let pattern = Pattern::compile("(?<user>a+)", PatternLimits::OPERATOR).expect("the pattern is valid");
        assert_eq!(pattern.replace_all("aa-a", r"$1_x\$\/${user}"), "aa_x$/aa-a_x$/a");
    }
}
