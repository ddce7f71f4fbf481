//! The regular expressions of `pattern` and `patternProperties`.
//!
//! Confluent reads them with Java's syntax, so [`Pattern::new`] takes that and translates it. Our engine runs in linear time
//! and therefore lacks look-around and back-references. Look-aheads right after a leading `^`, as pydantic and zod write
//! them, become expressions of their own. Other patterns of that kind are valid in a schema, but cannot be run.

use std::fmt::Write;
use std::iter::Peekable;
use std::str::Chars;
use std::sync::OnceLock;

use regex_automata::meta::Regex;

/// The most memory that one compiled expression may take.
pub(super) const COMPILED_BYTES_MAX: usize = 4 << 20;

#[derive(Debug)]
pub(super) struct Pattern {
    pub(super) written: String,
    translated: String,
    compiled: OnceLock<Option<Matcher>>,
}

/// Why Java would refuse a pattern.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Malformed(pub(super) &'static str);

impl Pattern {
    pub(super) fn new(written: &str) -> Result<Pattern, Malformed> {
        let translated = Translation { rest: written.chars().peekable(), out: String::new() }.run()?;
        Ok(Pattern { written: written.to_owned(), translated, compiled: OnceLock::new() })
    }

    /// Nothing if it is too large, or needs what the engine lacks.
    pub(super) fn compile(&self) -> Option<Matcher> {
        const LOOK_AHEADS_MAX: usize = 16;
        let mut matcher = Matcher { expressions: Vec::new() };
        let mut rest = self.translated.strip_prefix('^').unwrap_or("");
        while rest.starts_with("(?=") || rest.starts_with("(?!") {
            let end = find_outside_groups(&rest[3..], ')')? + 3;
            matcher.push(&format!("^(?:{})", &rest[3..end]), rest.starts_with("(?="))?;
            rest = &rest[end + 1..];
            // In `^(?!a)b|c` the look-ahead does not hold for `c`.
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

    /// Compiles it once and keeps it, for the many documents that are checked against one schema.
    pub(super) fn matcher(&self) -> Option<&Matcher> {
        self.compiled.get_or_init(|| self.compile()).as_ref()
    }
}

/// Looks in a translated pattern, in which the parentheses and bars of classes and literals are written in hexadecimal.
fn find_outside_groups(translated: &str, wanted: char) -> Option<usize> {
    let mut depth = 0;
    for (at, c) in translated.char_indices() {
        match c {
            _ if c == wanted && depth == 0 => return Some(at),
            '(' => depth += 1,
            ')' => depth -= 1,
            _ => {}
        }
    }
    None
}

#[derive(Debug)]
pub(super) struct Matcher {
    /// Each with whether it must match or must not.
    expressions: Vec<(Regex, bool)>,
}

impl Matcher {
    fn push(&mut self, expression: &str, must_match: bool) -> Option<()> {
        let config = Regex::config().nfa_size_limit(Some(COMPILED_BYTES_MAX.checked_sub(self.bytes())?));
        let regex = Regex::builder().configure(config).build(expression).ok()?;
        self.expressions.push((regex, must_match));
        Some(())
    }

    /// Its size, with which the work of compiling it and of matching one character grows.
    pub(super) fn bytes(&self) -> usize {
        self.expressions.iter().map(|(regex, _)| regex.memory_usage()).sum()
    }

    /// The steps that a match against this text counts for.
    pub(super) fn steps(&self, text: &str) -> usize {
        1 + text.len().saturating_mul(1 + self.bytes() / 1024) / 16
    }

    pub(super) fn is_found_in(&self, text: &str) -> bool {
        self.expressions.iter().all(|(regex, must_match)| regex.is_match(text) == *must_match)
    }
}

struct Translation<'a> {
    rest: Peekable<Chars<'a>>,
    out: String,
}

impl Translation<'_> {
    fn run(mut self) -> Result<String, Malformed> {
        let mut groups = 0_usize;
        let mut can_repeat = false;
        while let Some(c) = self.rest.next() {
            match c {
                '\\' => drop(self.escape()?),
                '[' => self.class()?,
                '(' => {
                    groups += 1;
                    self.out.push('(');
                    self.out.extend(self.rest.next_if_eq(&'?'));
                }
                ')' => {
                    groups = groups.checked_sub(1).ok_or(Malformed("a `)` closes no group"))?;
                    self.out.push(')');
                }
                '*' | '+' | '?' if !can_repeat => return Err(Malformed("a `*`, `+` or `?` repeats nothing")),
                '*' | '+' | '?' | '{' => self.repetition(c)?,
                '^' | '$' | '.' | '|' => self.out.push(c),
                ']' | '}' => self.literal(c),
                _ => self.out.push(c),
            }
            can_repeat = !matches!(c, '(' | '|' | '*' | '+' | '?' | '{');
        }
        if groups > 0 { Err(Malformed("a `(` is not closed")) } else { Ok(self.out) }
    }

    fn repetition(&mut self, first: char) -> Result<(), Malformed> {
        self.out.push(first);
        if first == '{' {
            let malformed = Malformed("a `{` starts no count such as `{2,5}`; the character itself is `\\{`");
            let counts = self.take_while(|c| c.is_ascii_digit() || c == ',');
            let (least, most) = counts.split_once(',').unwrap_or((&counts, ""));
            let Ok(least) = least.parse::<u32>() else { return Err(malformed) };
            let is_rising = most.is_empty() || most.parse::<u32>().is_ok_and(|most| most >= least);
            if !is_rising || self.rest.next() != Some('}') {
                return Err(malformed);
            }
            self.out.push_str(&counts);
            self.out.push('}');
        }
        // Whether it is lazy does not decide whether there is a match. A possessive one is taken as greedy.
        self.rest.next_if(|c| matches!(c, '?' | '+'));
        Ok(())
    }

    /// Follows a `[`. Java lets classes nest and intersect, and so does our engine.
    fn class(&mut self) -> Result<(), Malformed> {
        let mut depth = 0;
        let mut next = Some('[');
        // The character with which a range could start.
        let mut previous = None;
        loop {
            previous = match next.ok_or(Malformed("a `[` is not closed"))? {
                '[' => {
                    depth += 1;
                    self.out.push('[');
                    self.out.extend(self.rest.next_if_eq(&'^'));
                    self.rest.next_if_eq(&']').inspect(|&c| self.literal(c))
                }
                ']' => {
                    depth -= 1;
                    self.out.push(']');
                    if depth == 0 {
                        return Ok(());
                    }
                    None
                }
                '&' if self.rest.next_if_eq(&'&').is_some() => {
                    self.out.push_str("&&");
                    None
                }
                '-' if previous.is_some() && !matches!(self.rest.peek(), Some(']' | '[') | None) => {
                    self.out.push('-');
                    let first = self.rest.next().expect("it was peeked");
                    if self.member(first)? < previous {
                        return Err(Malformed("a range of characters ends before it starts"));
                    }
                    None
                }
                c => self.member(c)?,
            };
            next = self.rest.next();
        }
    }

    fn member(&mut self, first: char) -> Result<Option<char>, Malformed> {
        if first == '\\' {
            return self.escape();
        }
        self.literal(first);
        Ok(Some(first))
    }

    /// Follows a backslash. Returns the character if the escape stands for one.
    fn escape(&mut self) -> Result<Option<char>, Malformed> {
        let letter = self.rest.next().ok_or(Malformed("it ends with a backslash"))?;
        let character = match letter {
            't' => '\t',
            'n' => '\n',
            'r' => '\r',
            'f' => '\x0c',
            'a' => '\x07',
            'e' => '\x1b',
            'c' => self.rest.next().and_then(|c| char::from_u32(u32::from(c) ^ 64)).unwrap_or('\0'),
            '0' => self.code(8, 1, 3)?,
            'u' => self.code(16, 4, 4)?,
            'x' if self.rest.next_if_eq(&'{').is_some() => {
                let character = self.code(16, 1, 6)?;
                self.rest.next_if_eq(&'}').ok_or(Malformed("a `\\x{` is not closed"))?;
                character
            }
            'x' => self.code(16, 2, 2)?,
            _ if letter.is_ascii_alphanumeric() => return self.named_escape(letter).map(|()| None),
            _ => letter,
        };
        self.literal(character);
        Ok(Some(character))
    }

    /// Java's classes know only ASCII, and those of our engine all of Unicode.
    fn named_escape(&mut self, letter: char) -> Result<(), Malformed> {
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
            'p' | 'P' => return self.property(letter),
            'Q' => {
                while let Some(c) = self.rest.next() {
                    if c == '\\' && self.rest.next_if_eq(&'E').is_some() {
                        break;
                    }
                    self.literal(c);
                }
                ""
            }
            // Back-references and others that the engine lacks. It will refuse this one.
            '1'..='9' | 'k' | 'G' | 'R' | 'X' => r"\1",
            _ => return Err(Malformed("a backslash stands before a letter that has no meaning there")),
        };
        self.out.push_str(translated);
        Ok(())
    }

    fn property(&mut self, letter: char) -> Result<(), Malformed> {
        const POSIX: [&str; 13] = [
            "Alnum", "Alpha", "ASCII", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct",
            "Space", "Upper", "XDigit",
        ];
        let malformed = Malformed("a `\\p` names no class such as `\\p{L}`");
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

    /// A character by its number. Half of a surrogate pair, which no text of ours holds, becomes the nearest character.
    fn code(&mut self, radix: u32, digits_min: usize, digits_max: usize) -> Result<char, Malformed> {
        let digits: String =
            std::iter::from_fn(|| self.rest.next_if(|c| c.is_digit(radix))).take(digits_max).collect();
        match u32::from_str_radix(&digits, radix) {
            Ok(code) if digits.len() >= digits_min => Ok(char::from_u32(code).unwrap_or('\u{d7ff}')),
            _ => Err(Malformed("an escape lacks the digits of its character")),
        }
    }

    fn take_while(&mut self, is_wanted: fn(char) -> bool) -> String {
        std::iter::from_fn(|| self.rest.next_if(|&c| is_wanted(c))).collect()
    }

    fn literal(&mut self, c: char) {
        write!(self.out, "\\x{{{:x}}}", u32::from(c)).expect("a string takes any text");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_java() {
        for (pattern, found, missing) in [
            (r"^\d{2,3}$", "123", "١٢٣"),
            (r"b+?c", "abbc", "ac"),
            (r"^[\w-.]+\@\/$", "a-.@/", "a,@/"),
            (r"^[]a-c&&[^b]]+$", "]ac", "b"),
            (r"^[(|~~-]+]}$", "(|~-]}", "a]}"),
            (r"^\p{Alpha}\p{L}\u00e9\x41$", "aüéA", "üüéA"),
            (r"(?i)^\Qa.b\E$", "A.b", "axb"),
            (r"^(?!^[-+.]*$)[+-]?0*\d*\.?\d*$", "-1.5", "-."),
            (r"^(?=.*[)])(?!(x|y))(a|x).*", "a)", "x)"),
        ] {
            let matcher = Pattern::new(pattern).unwrap().compile().expect(pattern);
            assert!(matcher.is_found_in(found), "{pattern} in {found}");
            assert!(!matcher.is_found_in(missing), "{pattern} in {missing}");
        }
    }

    #[test]
    fn malformed_patterns_are_refused() {
        for pattern in
            ["*.json", "(a", "a)", "[a", "[]", "a**", "^{id}$", "a{3,2}", "[z-a]", r"\y", r"\u12", "a\\"]
        {
            assert!(Pattern::new(pattern).is_err(), "{pattern}");
        }
    }

    #[test]
    fn some_valid_patterns_cannot_be_run() {
        for pattern in [r"(a)\1", "a(?=b)", "(?<!a)b", "^(?!a)b|c", "((a{1000}){1000}){1000}"] {
            assert!(Pattern::new(pattern).unwrap().compile().is_none(), "{pattern}");
        }
    }
}
