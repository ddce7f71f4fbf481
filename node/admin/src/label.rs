//! Turns the names of topics and groups into label values.
//!
//! The encoder escapes only backslashes, quotes and line feeds, and does not limit a value's length.

use prometheus_client::encoding::{EncodeLabelValue, LabelValueEncoder};
use std::fmt::{self, Write};

/// Longer values are truncated: a group's name can have 32 KiB and appears in many series. Topic names always fit.
const BYTES_MAX: usize = 256;

/// A label value that is escaped and truncated when it is encoded.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LabelValue<'a>(pub(crate) &'a str);

impl EncodeLabelValue for LabelValue<'_> {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        let prefix = &self.0[..self.0.floor_char_boundary(BYTES_MAX)];
        for c in prefix.chars() {
            // Prometheus treats a zero byte as the end of the input, other parsers treat these characters as line
            // breaks, and terminals interpret them. Write the code point instead.
            let is_unprintable = c.is_control() || matches!(c, '\u{2028}' | '\u{2029}');
            if is_unprintable && c != '\n' {
                write!(encoder, "\\u{{{:x}}}", u32::from(c))?;
            } else {
                encoder.write_char(c)?;
            }
        }
        if prefix.len() < self.0.len() {
            // The checksum distinguishes names with a common prefix, because a duplicate series is an error.
            let sum = crc_fast::checksum(crc_fast::CrcAlgorithm::Crc32Iscsi, self.0.as_bytes());
            write!(encoder, "…{sum:08x}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::collector::Collector;
    use prometheus_client::encoding::DescriptorEncoder;
    use prometheus_client::encoding::text::encode;
    use prometheus_client::metrics::MetricType;
    use prometheus_client::registry::Registry;

    /// Returns the label value as it appears in a scrape.
    fn written(text: &str) -> String {
        let mut registry = Registry::default();
        registry.register_collector(Box::new(NamedGauge(text.to_owned())));
        let mut scrape = String::new();
        encode(&mut scrape, &registry).expect("writing to a string cannot fail");
        let (_, value) = scrape.split_once("name=\"").expect("the series has a label");
        value.rsplit_once("\"}").expect("the label set ends").0.to_owned()
    }

    #[derive(Debug)]
    struct NamedGauge(String);

    impl Collector for NamedGauge {
        fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
            let mut metric = encoder.encode_descriptor("series", "", None, MetricType::Gauge)?;
            metric.encode_family(&[("name", LabelValue(&self.0))])?.encode_gauge(&1_i64)
        }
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
