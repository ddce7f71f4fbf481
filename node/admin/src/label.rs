//! Escapes the names of topics and groups for use as label values.
//!
//! The encoder writes values verbatim, so one quote in a group's name would make the whole scrape unparsable.

use prometheus_client::encoding::{EncodeLabelValue, LabelValueEncoder};
use std::fmt::{self, Write};

/// Longer values are truncated: a group's name can have 32 KiB and appears in many series. Topic names always fit.
const BYTES_MAX: usize = 256;

/// A label value that is escaped and truncated when it is encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LabelValue<'a>(pub(crate) &'a str);

impl EncodeLabelValue for LabelValue<'_> {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        self.write(encoder)
    }
}

impl LabelValue<'_> {
    fn write(self, to: &mut impl Write) -> fmt::Result {
        let prefix = &self.0[..self.0.floor_char_boundary(BYTES_MAX)];
        for c in prefix.chars() {
            match c {
                '\\' => to.write_str("\\\\")?,
                '"' => to.write_str("\\\"")?,
                '\n' => to.write_str("\\n")?,
                // Prometheus treats a zero byte as the end of the input, other parsers treat these characters as line
                // breaks, and terminals interpret them. Write the code point instead.
                c if c.is_control() || matches!(c, '\u{2028}' | '\u{2029}') => {
                    write!(to, "\\\\u{{{:x}}}", u32::from(c))?;
                }
                c => to.write_char(c)?,
            }
        }
        if prefix.len() < self.0.len() {
            // The checksum distinguishes names with a common prefix, because a duplicate series is an error.
            let sum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, self.0.as_bytes());
            write!(to, "…{sum:08x}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn written(text: &str) -> String {
        let mut written = String::new();
        LabelValue(text).write(&mut written).expect("writing to a string cannot fail");
        written
    }

    #[test]
    fn any_name_becomes_a_value() {
        for (name, value) in [
            ("orders", "orders"),
            ("", ""),
            (r#""billing""#, r#"\"billing\""#),
            (r"a\b", r"a\\b"),
            (r"a\", r"a\\"),
            ("two\nlines", r"two\nlines"),
            ("a\0b\rc\u{1b}[31m\u{85}", r"a\\u{0}b\\u{d}c\\u{1b}[31m\\u{85}"),
            ("größer 日本 🚲 {x=1}", "größer 日本 🚲 {x=1}"),
        ] {
            assert_eq!(written(name), value, "{name:?}");
        }
    }

    #[test]
    fn truncated_names_stay_distinct() {
        let name = |end: &str| "ü".repeat(200) + end;
        let (one, other) = (written(&name("1")), written(&name("2")));
        assert!(one.len() < 300 && one.starts_with(&"ü".repeat(128)), "{one}");
        assert_ne!(one, other);
        assert_eq!(written(&"t".repeat(249)), "t".repeat(249), "the longest name of a topic");
    }
}
