//! The regular expressions of the `pattern` and `patternProperties` keywords.
//!
//! Confluent parses them with Java's syntax, so [`RegexPattern::new`] accepts that syntax and translates it for
//! `regex_automata`. That engine runs in linear time and therefore lacks look-around and back-references.
//! Look-aheads directly after a leading `^`, as pydantic and zod generate them, are compiled as separate
//! expressions. Any other pattern with these features is valid in a schema, but cannot be evaluated.

use std::fmt::Write;
use std::iter::Peekable;
use std::str::Chars;
use std::sync::OnceLock;

use regex_automata::meta::Regex;

/// The maximum memory, in bytes, that one compiled regular expression may use.
const COMPILED_BYTES_MAX: usize = 4 << 20;
/// The maximum length, in bytes, of a pattern that `RegexPattern::compile` accepts. Needed because the regex
/// engine expands every character class before it checks `COMPILED_BYTES_MAX`.
const SOURCE_BYTES_MAX: usize = 8 << 10;

#[derive(Debug)]
pub(super) struct RegexPattern {
    pub(super) source: String,
    translated: String,
    compiled: OnceLock<Option<PatternMatcher>>,
}

/// The reason why Java would reject a regular expression.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PatternSyntaxError(pub(super) &'static str);

impl RegexPattern {
    pub(super) fn new(source: &str) -> Result<RegexPattern, PatternSyntaxError> {
        let translated = PatternTranslator {
            rest: source.chars().peekable(),
            out: String::new(),
            is_case_insensitive: false,
        }
        .run()?;
        Ok(RegexPattern { source: source.to_owned(), translated, compiled: OnceLock::new() })
    }

    /// Compiles the pattern. Returns `None` if it is too large or uses a feature that the regex engine lacks.
    pub(super) fn compile(&self) -> Option<PatternMatcher> {
        const LOOK_AHEADS_MAX: usize = 16;
        if self.source.len() > SOURCE_BYTES_MAX {
            return None;
        }
        let mut matcher = PatternMatcher { expressions: Vec::new() };
        let mut rest = self.translated.strip_prefix('^').unwrap_or("");
        while rest.starts_with("(?=") || rest.starts_with("(?!") {
            let end = find_outside_groups(&rest[3..], ')')? + 3;
            matcher.push(&format!("^(?:{})", &rest[3..end]), rest.starts_with("(?="))?;
            rest = &rest[end + 1..];
            // In `^(?!a)b|c`, the look-ahead does not apply to `c`.
            if find_outside_groups(rest, '|').is_some() || matcher.expressions.len() > LOOK_AHEADS_MAX {
                return None;
            }
        }
        if matcher.expressions.is_empty() {
            matcher.push(&self.translated, true)?;
        } else {
            matcher.push(&format!("^(?:{rest})"), true)?;
        }
        Some(matcher)
    }

    /// Returns the cost of compiling this pattern, in steps of a `WorkBudget`, which bounds the time spent on
    /// untrusted input. `matcher` is the result of the compilation, or `None` if it failed.
    pub(super) fn steps_to_compile(&self, matcher: Option<&PatternMatcher>) -> usize {
        128 * self.source.len().min(SOURCE_BYTES_MAX)
            + matcher.map_or(COMPILED_BYTES_MAX, PatternMatcher::memory_usage) / 16
    }

    /// Returns the compiled pattern, which is cached because many documents are validated against one schema.
    /// Returns `None` if the pattern is too large or uses a feature that the regex engine lacks.
    pub(super) fn matcher(&self) -> Option<&PatternMatcher> {
        self.compiled.get_or_init(|| self.compile()).as_ref()
    }
}

/// Returns the byte index of the first `target` outside any group, or `None` if there is none. `translated` is
/// a regular expression from `PatternTranslator`, which hex-escapes literal parentheses and bars, so that only
/// operators are found.
fn find_outside_groups(translated: &str, target: char) -> Option<usize> {
    let mut depth = 0;
    for (index, c) in translated.char_indices() {
        match c {
            _ if c == target && depth == 0 => return Some(index),
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[derive(Debug)]
pub(super) struct PatternMatcher {
    /// The compiled expressions, each with `true` if it must match, or `false` if it must not (a negative
    /// look-ahead).
    expressions: Vec<(Regex, bool)>,
}

impl PatternMatcher {
    fn push(&mut self, expression: &str, must_match: bool) -> Option<()> {
        let config =
            Regex::config().nfa_size_limit(Some(COMPILED_BYTES_MAX.checked_sub(self.memory_usage())?));
        let regex = Regex::builder().configure(config).build(expression).ok()?;
        self.expressions.push((regex, must_match));
        Some(())
    }

    /// Returns the size of the compiled expressions in bytes. The cost of compiling, and of matching each
    /// character, grows with this size.
    fn memory_usage(&self) -> usize {
        self.expressions.iter().map(|(regex, _)| regex.memory_usage()).sum()
    }

    /// Returns the worst-case cost of matching `text`, in steps of a `WorkBudget`, which bounds the time spent
    /// on untrusted input.
    pub(super) fn steps_to_match(&self, text: &str) -> usize {
        1 + text.len().saturating_mul(1 + self.memory_usage() / 512)
    }

    pub(super) fn is_match(&self, text: &str) -> bool {
        self.expressions.iter().all(|(regex, must_match)| regex.is_match(text) == *must_match)
    }
}

/// Translates a regular expression from Java's syntax to the syntax of `regex_automata`.
struct PatternTranslator<'a> {
    rest: Peekable<Chars<'a>>,
    out: String,
    /// Whether the regular expression's `i` flag is in effect at the current position. The translator folds
    /// case itself: Java folds only ASCII letters, whereas the regex engine would slowly visit every character
    /// of every class.
    is_case_insensitive: bool,
}

impl PatternTranslator<'_> {
    fn run(mut self) -> Result<String, PatternSyntaxError> {
        // For each open group, the value of `is_case_insensitive` to restore when the group closes.
        let mut groups = Vec::new();
        let mut can_repeat = false;
        while let Some(c) = self.rest.next() {
            match c {
                '\\' => {
                    if let Some(c) = self.translate_escape()? {
                        self.write_character(c);
                    }
                }
                '[' => self.translate_class()?,
                '(' => {
                    let was_case_insensitive = self.is_case_insensitive;
                    if self.translate_group() {
                        groups.push(was_case_insensitive);
                    }
                }
                ')' => {
                    self.is_case_insensitive =
                        groups.pop().ok_or(PatternSyntaxError("a `)` closes no group"))?;
                    self.out.push(')');
                }
                '*' | '+' | '?' if !can_repeat => {
                    return Err(PatternSyntaxError("a `*`, `+` or `?` repeats nothing"));
                }
                '*' | '+' | '?' | '{' => self.translate_repetition(c)?,
                '^' | '$' | '.' | '|' => self.out.push(c),
                // Leave these characters unescaped, because they are significant under the `x` flag.
                ' ' | '\n' | '#' => self.out.push(c),
                _ => self.write_character(c),
            }
            can_repeat = !matches!(c, '(' | '|' | '*' | '+' | '?' | '{');
        }
        if groups.is_empty() { Ok(self.out) } else { Err(PatternSyntaxError("a `(` is not closed")) }
    }

    /// Translates the group prefix after a `(`, such as `?:` or `?<name>`, and applies its flags. Returns
    /// `true` if the `(` opens a group, and `false` for inline flags such as `(?i)`.
    fn translate_group(&mut self) -> bool {
        if self.rest.next_if_eq(&'?').is_none() {
            self.out.push('(');
            return true;
        }
        if self.rest.next_if_eq(&'<').is_some() {
            let name = self.take_while(|c| c.is_ascii_alphanumeric());
            let is_named = !name.is_empty() && self.rest.next_if_eq(&'>').is_some();
            self.out.push_str(if is_named { "(" } else { "(?<=" });
            return true;
        }
        let flags = self.take_while(|c| c.is_ascii_alphabetic() || c == '-');
        let (on, off) = flags.split_once('-').unwrap_or((&flags, ""));
        self.is_case_insensitive = (self.is_case_insensitive || on.contains('i')) && !off.contains('i');
        let supported_flags = flags.replace(|c| !"msx-".contains(c), "");
        let supported_flags = supported_flags.trim_end_matches('-');
        let end = self.rest.next_if(|c| matches!(c, ')' | ':' | '=' | '!' | '>'));
        if end != Some(')') || !supported_flags.is_empty() {
            self.out.push_str(&format!("(?{supported_flags}{}", end.unwrap_or('>')));
        }
        end != Some(')')
    }

    fn translate_repetition(&mut self, first: char) -> Result<(), PatternSyntaxError> {
        self.out.push(first);
        if first == '{' {
            let malformed =
                PatternSyntaxError("a `{` starts no count such as `{2,5}`; the character itself is `\\{`");
            let counts = self.take_while(|c| c.is_ascii_digit() || c == ',');
            let (min, max) = counts.split_once(',').unwrap_or((&counts, ""));
            let Ok(min) = min.parse::<u32>() else { return Err(malformed) };
            let is_ordered = max.is_empty() || max.parse::<u32>().is_ok_and(|max| max >= min);
            if !is_ordered || self.rest.next() != Some('}') {
                return Err(malformed);
            }
            self.out.push_str(&counts);
            self.out.push('}');
        }
        // Drop a lazy or possessive modifier. Laziness does not affect whether a match exists, and a possessive
        // quantifier is treated as greedy.
        self.rest.next_if(|c| matches!(c, '?' | '+'));
        Ok(())
    }

    /// Translates a character class from Java's regex syntax to that of `regex_automata`. The caller has
    /// consumed the opening `[`. Nested classes and intersections (`&&`) carry over, because both syntaxes
    /// support them.
    fn translate_class(&mut self) -> Result<(), PatternSyntaxError> {
        let mut depth = 0;
        let mut next = Some('[');
        loop {
            match next.ok_or(PatternSyntaxError("a `[` is not closed"))? {
                '[' => {
                    depth += 1;
                    self.out.push('[');
                    self.out.extend(self.rest.next_if_eq(&'^'));
                    if self.rest.next_if_eq(&']').is_some() {
                        self.translate_class_member(']')?;
                    }
                }
                ']' => {
                    depth -= 1;
                    self.out.push(']');
                    if depth == 0 {
                        return Ok(());
                    }
                }
                '&' if self.rest.next_if_eq(&'&').is_some() => self.out.push_str("&&"),
                c => self.translate_class_member(c)?,
            }
            next = self.rest.next();
        }
    }

    /// Translates one member of a regular expression's character class: a character, a range such as `a-z`, or
    /// a named class such as `\d`. `start` is the member's first character, which the caller has consumed.
    fn translate_class_member(&mut self, start: char) -> Result<(), PatternSyntaxError> {
        let Some(first) = self.parse_class_character(start)? else { return Ok(()) };
        let mut last = first;
        let mut lookahead = self.rest.clone();
        if lookahead.next() == Some('-')
            && let Some(end) = lookahead.next().filter(|end| !matches!(end, ']' | '['))
        {
            self.rest = lookahead;
            let end = self.parse_class_character(end)?.filter(|&end| end >= first);
            last = end.ok_or(PatternSyntaxError("a range of characters ends before it starts"))?;
        }
        self.write_hex_escape(first);
        self.out.push('-');
        self.write_hex_escape(last);
        if self.is_case_insensitive {
            let letters = (first..=last.min('z')).filter(char::is_ascii_alphabetic);
            self.out.extend(letters.map(other_case));
        }
        Ok(())
    }

    fn parse_class_character(&mut self, first: char) -> Result<Option<char>, PatternSyntaxError> {
        if first == '\\' { self.translate_escape() } else { Ok(Some(first)) }
    }

    /// Parses the escape after a backslash. Returns the character if the escape denotes one; otherwise writes
    /// the escape's translation and returns `None`.
    fn translate_escape(&mut self) -> Result<Option<char>, PatternSyntaxError> {
        let letter = self.rest.next().ok_or(PatternSyntaxError("it ends with a backslash"))?;
        let character = match letter {
            't' => '\t',
            'n' => '\n',
            'r' => '\r',
            'f' => '\x0c',
            'a' => '\x07',
            'e' => '\x1b',
            'c' => self.rest.next().and_then(|c| char::from_u32(u32::from(c) ^ 64)).unwrap_or('\0'),
            '0' => self.parse_code_point(8, 1, 3)?,
            'u' => self.parse_code_point(16, 4, 4)?,
            'x' if self.rest.next_if_eq(&'{').is_some() => {
                let character = self.parse_code_point(16, 1, 6)?;
                self.rest.next_if_eq(&'}').ok_or(PatternSyntaxError("a `\\x{` is not closed"))?;
                character
            }
            'x' => self.parse_code_point(16, 2, 2)?,
            _ if letter.is_ascii_alphanumeric() => return self.translate_named_escape(letter).map(|()| None),
            _ => letter,
        };
        Ok(Some(character))
    }

    /// Translates an escape such as `\d` or `\b`. Java's predefined classes cover only ASCII while the regex
    /// engine's cover all of Unicode, so they are spelled out.
    fn translate_named_escape(&mut self, letter: char) -> Result<(), PatternSyntaxError> {
        let translated = match letter {
            'd' => "[0-9]",
            'D' => "[^0-9]",
            'w' => "[0-9A-Za-z_]",
            'W' => "[^0-9A-Za-z_]",
            's' => r"[\t-\r ]",
            'S' => r"[^\t-\r ]",
            'h' => r"[\t\p{Zs}]",
            'H' => r"[^\t\p{Zs}]",
            'v' => r"[\n-\r\x85\x{2028}\x{2029}]",
            'V' => r"[^\n-\r\x85\x{2028}\x{2029}]",
            'b' => r"(?-u:\b)",
            'B' => r"(?-u:\B)",
            'A' => r"\A",
            'z' | 'Z' => r"\z",
            'p' | 'P' => return self.translate_property(letter),
            'Q' => {
                while let Some(c) = self.rest.next() {
                    if c == '\\' && self.rest.next_if_eq(&'E').is_some() {
                        break;
                    }
                    self.write_character(c);
                }
                ""
            }
            // Back-references and other unsupported escapes. Emit `\1`, which the engine rejects at
            // compilation.
            '1'..='9' | 'k' | 'G' | 'R' | 'X' => r"\1",
            _ => {
                return Err(PatternSyntaxError(
                    "a backslash stands before a letter that has no meaning there",
                ));
            }
        };
        self.out.push_str(translated);
        Ok(())
    }

    fn translate_property(&mut self, letter: char) -> Result<(), PatternSyntaxError> {
        const POSIX: [&str; 13] = [
            "Alnum", "Alpha", "ASCII", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct",
            "Space", "Upper", "XDigit",
        ];
        let malformed = PatternSyntaxError("a `\\p` names no class such as `\\p{L}`");
        let name = match self.rest.next() {
            Some('{') => {
                let name = self.take_while(|c| c.is_ascii_alphanumeric() || "_=- ".contains(c));
                self.rest.next_if_eq(&'}').ok_or(malformed)?;
                name
            }
            Some(c) if c.is_ascii_uppercase() => c.to_string(),
            _ => return Err(malformed),
        };
        let translated = if POSIX.contains(&name.as_str()) {
            format!("[[:{}{}:]]", if letter == 'P' { "^" } else { "" }, name.to_lowercase())
        } else {
            format!("\\{letter}{{{name}}}")
        };
        self.out.push_str(&translated);
        Ok(())
    }

    /// Parses `digits_min` to `digits_max` digits of a numeric escape into a character, and fails if there are
    /// fewer. A surrogate or out-of-range code point, which no Rust string can contain, becomes U+D7FF.
    fn parse_code_point(
        &mut self,
        radix: u32,
        digits_min: usize,
        digits_max: usize,
    ) -> Result<char, PatternSyntaxError> {
        let digits: String =
            std::iter::from_fn(|| self.rest.next_if(|c| c.is_digit(radix))).take(digits_max).collect();
        match u32::from_str_radix(&digits, radix) {
            Ok(code) if digits.len() >= digits_min => Ok(char::from_u32(code).unwrap_or('\u{d7ff}')),
            _ => Err(PatternSyntaxError("an escape lacks the digits of its character")),
        }
    }

    fn take_while(&mut self, predicate: fn(char) -> bool) -> String {
        std::iter::from_fn(|| self.rest.next_if(|&c| predicate(c))).collect()
    }

    fn write_character(&mut self, c: char) {
        if self.is_case_insensitive && c.is_ascii_alphabetic() {
            self.out.extend(['[', c, other_case(c), ']']);
        } else if c.is_alphanumeric() {
            self.out.push(c);
        } else {
            self.write_hex_escape(c);
        }
    }

    fn write_hex_escape(&mut self, c: char) {
        write!(self.out, "\\x{{{:x}}}", u32::from(c)).expect("writing to a String cannot fail");
    }
}

fn other_case(letter: char) -> char {
    if letter.is_ascii_lowercase() { letter.to_ascii_uppercase() } else { letter.to_ascii_lowercase() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_java() {
        for (pattern, matching, non_matching) in [
            (r"^\d{2,3}$", "123", "١٢٣"),
            (r"b+?c", "abbc", "ac"),
            (r"^[\w-.]+\@\/$", "a-.@/", "a,@/"),
            (r"^[]a-c&&[^b]]+$", "]ac", "b"),
            (r"^[(|~~-]+]}$", "(|~-]}", "a]}"),
            (r"^\p{Alpha}\p{L}\u00e9\x41$", "aüéA", "üüéA"),
            (r"(?i)^\Qa.b\E$", "A.b", "axb"),
            (r"^(?<name>(?i:[^a-c]x))ü(?i)ü$", "DXüü", "Bxüü"),
            (r"^(?i:a)b(?s).$", "Ab\n", "AB\n"),
            (r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", "-1.5", "-."),
            (r"^(?=.*[)])(?!(x|y))(a|x).*", "a)", "x)"),
        ] {
            let matcher = RegexPattern::new(pattern).unwrap().compile().expect(pattern);
            assert!(matcher.is_match(matching), "{pattern} in {matching}");
            assert!(!matcher.is_match(non_matching), "{pattern} in {non_matching}");
        }
    }

    #[test]
    fn malformed_patterns_are_rejected() {
        for pattern in
            ["*.json", "(a", "a)", "[a", "[]", "a**", "^{id}$", "a{3,2}", "[z-a]", r"\y", r"\u12", "a\\"]
        {
            assert!(RegexPattern::new(pattern).is_err(), "{pattern}");
        }
    }

    #[test]
    fn unsupported_patterns_parse_but_do_not_compile() {
        for pattern in
            [r"(a)\1", "a(?=b)", "(?<!a)b", "^(?!a)b|c", "((a{1000}){1000}){1000}", &"a".repeat(9_000)]
        {
            assert!(RegexPattern::new(pattern).unwrap().compile().is_none(), "{pattern}");
        }
    }
}
