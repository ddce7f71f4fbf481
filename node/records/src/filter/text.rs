//! Searches records for text as the web UI displays it, ignoring JSON escapes, case and Unicode composition. Time and
//! memory are linear in the record's length.

use memchr::memmem::Finder;
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use unicode_normalization::UnicodeNormalization;

/// A search text. An empty one matches everything.
#[derive(Clone, Debug, Default)]
pub struct SearchText {
    /// The text as typed, and a second form with the web UI's escapes for hidden characters, such as `\u{1b}`,
    /// resolved.
    forms: Vec<Finder<'static>>,
}

impl SearchText {
    /// Prepares the text for many searches.
    pub fn new(text: &str) -> Self {
        if text.is_empty() {
            return Self::default();
        }
        let resolved = unescape_hidden(text);
        let forms = [text].into_iter().chain(resolved.as_deref());
        Self { forms: forms.map(|form| Finder::new(&folded(form)).into_owned()).collect() }
    }

    /// Whether the search text is empty.
    pub const fn is_empty(&self) -> bool {
        self.forms.is_empty()
    }

    /// Whether the bytes of a key, value or header contain the search text.
    pub fn is_in(&self, bytes: &[u8]) -> bool {
        let Ok(text) = std::str::from_utf8(bytes) else { return self.is_in_binary(bytes) };
        self.is_in_text(text) || unescaped(text).is_some_and(|text| self.is_in_text(&text))
    }

    /// Whether plain text, such as a name, contains the search text.
    pub fn is_in_text(&self, text: &str) -> bool {
        self.is_empty() || self.is_in_folded(&folded(text))
    }

    fn is_in_binary(&self, bytes: &[u8]) -> bool {
        if self.forms.iter().all(|form| form.needle().is_ascii()) {
            self.is_empty() || self.is_in_folded(&bytes.to_ascii_lowercase())
        } else {
            self.is_in_text(&String::from_utf8_lossy(bytes))
        }
    }

    fn is_in_folded(&self, folded: &[u8]) -> bool {
        self.forms.iter().any(|form| form.find(folded).is_some())
    }
}

impl From<&str> for SearchText {
    fn from(text: &str) -> Self {
        Self::new(text)
    }
}

impl<'de> Deserialize<'de> for SearchText {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Cow::<str>::deserialize(deserializer).map(|text| Self::new(&text))
    }
}

/// Folds case and decomposes accents. Converting to upper case first gives each letter one form: the two lower-case
/// sigmas become equal, and so do `ss` and the German sharp s.
fn folded(text: &str) -> Vec<u8> {
    if text.is_ascii() {
        return text.as_bytes().to_ascii_lowercase();
    }
    // Unicode's tables are slow, so ASCII runs bypass them. Normalization moves no accent past an ASCII character.
    let mut folded = String::with_capacity(text.len());
    let mut rest = text;
    while !rest.is_empty() {
        let (ascii, after) = rest.split_at(ascii_length(rest.as_bytes()));
        let (other, after) = after.split_at(after.bytes().take_while(|byte| !byte.is_ascii()).count());
        folded.push_str(ascii);
        folded.extend(other.chars().flat_map(char::to_uppercase).flat_map(char::to_lowercase).nfd());
        rest = after;
    }
    folded.make_ascii_lowercase();
    folded.into_bytes()
}

/// Returns the length of the ASCII prefix.
fn ascii_length(bytes: &[u8]) -> usize {
    const BLOCK_BYTES: usize = 64;
    let blocks = bytes.as_chunks::<BLOCK_BYTES>().0.iter();
    let in_blocks = BLOCK_BYTES * blocks.take_while(|block| block.is_ascii()).count();
    in_blocks + bytes[in_blocks..].iter().take_while(|byte| byte.is_ascii()).count()
}

/// Resolves the escapes of a JSON document. Returns `None` if it has none, or if `text` is not JSON.
fn unescaped(text: &str) -> Option<String> {
    if !text.trim_start().starts_with(['{', '[', '"']) || memchr::memchr(b'\\', text.as_bytes()).is_none() {
        return None;
    }
    let mut plain = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        plain.push_str(&rest[..at]);
        rest = &rest[at..];
        let (units, length) = code_units(rest);
        if units.is_empty() {
            let Some(escaped) = rest[1..].chars().next() else { break };
            plain.push(match escaped {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                'b' => '\u{8}',
                'f' => '\u{c}',
                other => other,
            });
            rest = &rest[1 + escaped.len_utf8()..];
        } else {
            plain.extend(char::decode_utf16(units).map(|char| char.unwrap_or(char::REPLACEMENT_CHARACTER)));
            rest = &rest[length..];
        }
    }
    plain.push_str(rest);
    Some(plain)
}

/// Parses the consecutive `\uXXXX` escapes at the start of `text`. Returns their code units and their length in bytes.
fn code_units(text: &str) -> (Vec<u16>, usize) {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix("\\u")?;
        digits.bytes().all(|digit| digit.is_ascii_hexdigit()).then(|| u16::from_str_radix(digits, 16).ok())?
    };
    let units: Vec<u16> = (0..).step_by(6).map_while(unit).collect();
    let length = units.len() * 6;
    (units, length)
}

/// Resolves the web UI's escapes for hidden characters, such as `\u{202e}`. Returns `None` if there are none.
fn unescape_hidden(text: &str) -> Option<String> {
    let mut parts = text.split("\\u{");
    let mut resolved = parts.next()?.to_owned();
    let mut has_escape = false;
    for part in parts {
        let named = part.split_once('}').and_then(|(code, rest)| {
            Some((u32::from_str_radix(code, 16).ok().and_then(char::from_u32)?, rest))
        });
        match named {
            Some((char, rest)) => {
                resolved.push(char);
                resolved.push_str(rest);
                has_escape = true;
            }
            None => resolved.extend(["\\u{", part]),
        }
    }
    has_escape.then_some(resolved)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(pattern: &str, text: &str) -> bool {
        SearchText::new(pattern).is_in(text.as_bytes())
    }

    #[test]
    fn search_decodes_json_escapes() {
        let document = r#" {"city":"Z\u00fcrich","shop":"https:\/\/shop","say":"\"hi\"","\u5317\u4eac":"\ud83c\udf55","path":"C:\\new"}"#;
        for pattern in [
            "z\u{fc}rich",
            "Z\\u00FCrich",
            "https://shop",
            "\"hi\"",
            "\u{5317}\u{4eac}",
            "\u{1f355}",
            "C:\\new",
        ] {
            assert!(finds(pattern, document), "{pattern}");
        }
        assert!(!finds("Zurich", document) && !finds("c:\new", document));
        for broken in [r#"{"a\"#, r#"["\u12"#, r#"["\ud83c"#, r#"{\u00g0\u"#] {
            assert!(!finds("x", broken), "{broken}");
        }
        assert!(!finds("\u{fc}", r"no document: \u00fc"), "the page shows it as it is");
    }

    #[test]
    fn search_ignores_case_and_unicode_normalization() {
        let same = [
            ("\u{dc}BER", "\u{fc}ber"),
            ("stra\u{df}e", "STRASSE"),
            (
                "\u{3a3}\u{3af}\u{3c3}\u{3c5}\u{3c6}\u{3bf}\u{3c2}",
                "\u{3a3}\u{38a}\u{3a3}\u{3a5}\u{3a6}\u{39f}\u{3a3}",
            ),
            ("\u{43c}\u{43e}\u{441}\u{43a}\u{432}\u{430}", "\u{41c}\u{41e}\u{421}\u{41a}\u{412}\u{410}"),
            // Composed, and with an accent of its own as macOS writes it.
            ("caf\u{e9}", "CAFE\u{301}"),
        ];
        for (one, other) in same {
            assert!(finds(one, other) && finds(other, one), "{one} {other}");
        }
        assert!(!finds("cafe\u{301}", "cafe"));
    }

    #[test]
    fn unprintable_data_matches_its_displayed_form() {
        assert!(finds("\\u{1b}[31mred", "\u{1b}[31mRED") && finds("\\u{1b}", "a \\u{1b} in letters"));
        assert!(finds("\\u{zz}", "\\u{zz}") && !finds("\\u{1b}", "[31m"));
        assert!(!SearchText::new("AP8=").is_in(b"\0\xff"), "the Base64 of the bytes is not their text");
        assert!(SearchText::new("red").is_in(b"\xffRed"));
    }

    #[test]
    fn search_time_is_linear_in_the_record_size() {
        // A naive search, which restarts at each character, would need half a trillion steps.
        let (pattern, text) = ("a".repeat(1 << 15) + "b", "a".repeat(1 << 24));
        assert!(!finds(&pattern, &text));
        assert!(!finds("\u{e9}b", &format!("[\"{}\"]", "\\u00e9".repeat(1 << 18))));
    }
}
