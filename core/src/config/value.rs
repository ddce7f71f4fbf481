//! Parsing, validation and canonical formatting of setting values. A validation error states which values the
//! setting accepts.
//!
//! The parser accepts the same values as Kafka. Clients recognize an invalid value by the error code; the error
//! text is for humans.

use super::client_match;
use super::definition::{SettingDefinition, SettingType, SupportLevel, ValidValues};

/// The smallest segment size that any configuration can allow. It is the lower bound of
/// `highwater.segment.bytes.min`, the broker setting that defines the minimum of `segment.bytes`.
pub(super) const SEGMENT_BYTES_FLOOR: i64 = 1024;
/// The default minimum of `segment.bytes`, which equals Kafka's minimum. The broker setting
/// `highwater.segment.bytes.min` overrides it.
const SEGMENT_BYTES_MIN_DEFAULT: i64 = 1 << 20;

/// The error for an invalid setting value. It contains a message for the user who set the value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSettingValue(pub String);

/// Pairs of a setting and the Java class that Kafka uses when that setting is unset. This broker behaves like
/// these classes, so a configuration may name them explicitly.
const BUILT_IN_CLASSES: [(&str, &str); 2] = [
    (
        "principal.builder.class",
        "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
    ),
    ("ssl.engine.factory.class", "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"),
];

impl SettingDefinition {
    /// Checks that `text` has this setting's type and is among its valid values. An unsupported setting that
    /// would be unsafe to ignore accepts only its default, or the name of the Java class that Kafka uses by
    /// default. The error explains the violated constraint.
    pub fn validate(&self, text: &str) -> Result<(), InvalidSettingValue> {
        let text = text.trim();
        match self.kind {
            SettingType::Int => self.check_integer(text, i64::from(i32::MIN), i64::from(i32::MAX))?,
            SettingType::Short => self.check_integer(text, i64::from(i16::MIN), i64::from(i16::MAX))?,
            SettingType::Long => self.check_integer(text, i64::MIN, i64::MAX)?,
            SettingType::Double => self.check_double(text)?,
            SettingType::Boolean => {
                if parse_boolean(text).is_none() {
                    return Err(self.invalid(text, "it takes true or false"));
                }
            }
            SettingType::List => self.check_list(text)?,
            SettingType::String | SettingType::Class | SettingType::Password => self.check_text(text)?,
        }
        if self.class == SupportLevel::Refused && !self.is_default(text) {
            let reason = "this release does not support it, and to ignore it would be unsafe";
            return Err(self.invalid(text, &format!("{reason}. {}", self.doc)));
        }
        Ok(())
    }

    /// Returns the value as DescribeConfigs reports it: parsed, and then formatted as Java would format it.
    pub fn canonical(&self, text: &str) -> String {
        let trimmed = text.trim();
        match self.kind {
            SettingType::Boolean => trimmed.to_ascii_lowercase(),
            SettingType::Int | SettingType::Short | SettingType::Long => {
                parse_long(trimmed).map_or_else(|| trimmed.to_owned(), |number| number.to_string())
            }
            SettingType::Double => trimmed.parse().map_or_else(|_| trimmed.to_owned(), format_java_double),
            SettingType::List if self.valid == ValidValues::ThrottledReplicas => {
                split_list(text).collect::<Vec<_>>().join(",")
            }
            SettingType::List => {
                let mut items: Vec<&str> = Vec::new();
                for item in split_list(text) {
                    if !items.contains(&item) {
                        items.push(item);
                    }
                }
                items.join(",")
            }
            SettingType::Password => text.to_owned(),
            SettingType::String | SettingType::Class => trimmed.to_owned(),
        }
    }

    fn is_default(&self, text: &str) -> bool {
        let text = self.canonical(text);
        text == self.default.unwrap_or_default() || BUILT_IN_CLASSES.contains(&(self.name, text.as_str()))
    }

    /// Rejects a segment size below `bytes_min`. Always succeeds if this setting is not a segment size.
    pub(super) fn check_segment_bytes(&self, text: &str, bytes_min: i32) -> Result<(), InvalidSettingValue> {
        if self.valid != ValidValues::SegmentBytes {
            return Ok(());
        }
        Self { valid: ValidValues::AtLeast(bytes_min.into()), ..*self }.validate(text)
    }

    fn check_integer(&self, text: &str, lowest: i64, highest: i64) -> Result<(), InvalidSettingValue> {
        let (min, max) = match self.valid {
            ValidValues::AtLeast(min) => (min, highest),
            ValidValues::Between(min, max) => (min, max),
            ValidValues::SegmentBytes => (SEGMENT_BYTES_FLOOR, highest),
            _ => (lowest, highest),
        };
        // Parse as a wider type than any setting has, so that an overflowing number is reported as too large.
        let number: i128 = text.parse().map_err(|_| self.invalid(text, "it takes a whole number"))?;
        if number < i128::from(min) {
            // Report the default minimum: the floor would mislead a user who has not lowered
            // `highwater.segment.bytes.min`.
            let min = if self.valid == ValidValues::SegmentBytes { SEGMENT_BYTES_MIN_DEFAULT } else { min };
            return Err(self.invalid(text, &format!("the minimum is {min}")));
        }
        if number > i128::from(max) {
            return Err(self.invalid(text, &format!("the maximum is {max}")));
        }
        if self.valid == ValidValues::GzipLevel && number != -1 && !(1..=9).contains(&number) {
            return Err(self.invalid(text, "it takes 1 to 9, or -1 for gzip's own default"));
        }
        Ok(())
    }

    fn check_double(&self, text: &str) -> Result<(), InvalidSettingValue> {
        let number: f64 = text.parse().map_err(|_| self.invalid(text, "it takes a number"))?;
        match self.valid {
            // NaN is rejected too; Kafka accepts it and then uses it in comparisons.
            ValidValues::Fraction(_) if number.is_nan() || number < 0.0 => {
                Err(self.invalid(text, "the minimum is 0"))
            }
            ValidValues::Fraction(max) if number > max => {
                Err(self.invalid(text, &format!("the maximum is {max}")))
            }
            _ => Ok(()),
        }
    }

    fn check_list(&self, text: &str) -> Result<(), InvalidSettingValue> {
        if !text.is_empty() && text.split(',').any(|item| item.trim().is_empty()) {
            return Err(self.invalid(text, "one of its items is empty"));
        }
        match self.valid {
            ValidValues::OneOf(choices) => match split_list(text).find(|item| !choices.contains(item)) {
                Some(item) => Err(self.not_one_of(item, choices)),
                None => Ok(()),
            },
            ValidValues::ThrottledReplicas if !is_throttled_replicas(text) => Err(self
                .invalid(text, "it takes PARTITION:BROKER pairs separated by commas, or * for all replicas")),
            ValidValues::ClientMatch => client_match::validate_match(text).map_err(InvalidSettingValue),
            _ => Ok(()),
        }
    }

    fn check_text(&self, text: &str) -> Result<(), InvalidSettingValue> {
        match self.valid {
            ValidValues::OneOf(choices) if !choices.contains(&text) => Err(self.not_one_of(text, choices)),
            ValidValues::OneOfIgnoringCase(choices)
                if !choices.iter().any(|w| w.eq_ignore_ascii_case(text)) =>
            {
                Err(self.not_one_of(text, choices))
            }
            ValidValues::NonEmpty if text.is_empty() => Err(self.invalid(text, "it must not be empty")),
            ValidValues::OffsetReset if !is_offset_reset(text) => Err(self.invalid(
                text,
                "it takes earliest, latest, or by_duration: and an ISO 8601 duration such as PT1H",
            )),
            _ => Ok(()),
        }
    }

    fn not_one_of(&self, item: &str, choices: &[&str]) -> InvalidSettingValue {
        self.invalid(item, &format!("the choices are {}", choices.join(", ")))
    }

    fn invalid(&self, text: &str, reason: &str) -> InvalidSettingValue {
        let displayed = if self.is_sensitive() { "[hidden]" } else { text };
        InvalidSettingValue(format!("{}={displayed} is not valid: {reason}", self.name))
    }
}

/// Formats a number like Java's `Double.toString`: always with a decimal point, and with an exponent for large
/// or small magnitudes.
fn format_java_double(number: f64) -> String {
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    match text.split_once('E') {
        Some((digits, exponent)) if !digits.contains('.') => format!("{digits}.0E{exponent}"),
        _ => text,
    }
}

/// Parses a boolean as Kafka does: `true` or `false`, case-insensitively.
pub(crate) fn parse_boolean(text: &str) -> Option<bool> {
    let text = text.trim();
    if text.eq_ignore_ascii_case("true") {
        Some(true)
    } else if text.eq_ignore_ascii_case("false") {
        Some(false)
    } else {
        None
    }
}

/// Parses an integer as Kafka does: decimal, with an optional sign.
pub fn parse_long(text: &str) -> Option<i64> {
    text.trim().parse().ok()
}

/// Splits a comma-separated list into trimmed items, skipping empty items.
pub fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn is_throttled_replicas(text: &str) -> bool {
    let is_pair = |item: &str| {
        item.split_once(':').is_some_and(|(partition, broker)| {
            let digits = |s: &str| !s.is_empty() && s.bytes().all(|b| b.is_ascii_digit());
            digits(partition) && digits(broker)
        })
    };
    text == "*" || split_list(text).all(is_pair)
}

fn is_offset_reset(text: &str) -> bool {
    match text.strip_prefix("by_duration:") {
        None => matches!(text, "earliest" | "latest"),
        Some(duration) => {
            duration.starts_with(['P', 'p'])
                && duration.len() > 2
                && duration.ends_with(|c: char| "DHMSdhms".contains(c))
                && duration[1..].chars().all(|c| c.is_ascii_digit() || "DTHMS.dthms".contains(c))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::BUILT_IN_CLASSES;
    use crate::config::{BROKER, CLIENT_METRICS, GROUP, TOPIC};

    fn validation_error(name: &str, value: &str) -> Option<String> {
        TOPIC.definition(name).expect("a setting of the table").validate(value).err().map(|e| e.0)
    }

    #[test]
    fn invalid_values_are_rejected_with_the_violated_constraint() {
        // Kafka 4.3.1 also rejects each of these values.
        let cases = [
            ("retention.ms", "soon", "it takes a whole number"),
            ("retention.ms", "-4", "the minimum is -1"),
            ("retention.ms", "99999999999999999999", "the maximum is 9223372036854775807"),
            ("segment.bytes", "99999999999", "the maximum is 2147483647"),
            ("segment.bytes", "-4", "the minimum is 1048576"),
            ("cleanup.policy", "shred", "the choices are compact, delete"),
            ("cleanup.policy", "delete,,compact", "one of its items is empty"),
            ("compression.gzip.level", "0", "it takes 1 to 9, or -1 for gzip's own default"),
            ("compression.lz4.level", "18", "the maximum is 17"),
            ("preallocate", "yes", "it takes true or false"),
            ("min.cleanable.dirty.ratio", "x", "it takes a number"),
            ("min.cleanable.dirty.ratio", "1.5", "the maximum is 1"),
            (
                "leader.replication.throttled.replicas",
                "1:2,x",
                "it takes PARTITION:BROKER pairs separated by commas, or * for all replicas",
            ),
            ("message.timestamp.type", "foo", "the choices are CreateTime, LogAppendTime"),
        ];
        for (name, value, reason) in cases {
            assert_eq!(validation_error(name, value), Some(format!("{name}={value} is not valid: {reason}")));
        }
    }

    #[test]
    fn a_rejected_secret_is_hidden_in_the_error() {
        let key = BROKER.definition("delegation.token.secret.key").expect("a setting of the table");
        let error = key.invalid("hunter2", "it is too short").to_string();
        assert!(error.starts_with("delegation.token.secret.key=[hidden] is not valid"), "{error}");
    }

    #[test]
    fn values_that_kafka_accepts_are_accepted() {
        let cases = [
            ("retention.ms", " 5 "),
            ("retention.bytes", "-7"),
            ("cleanup.policy", ""),
            ("cleanup.policy", "delete,delete"),
            ("cleanup.policy", " delete , compact "),
            ("preallocate", "TRUE"),
            ("leader.replication.throttled.replicas", "*"),
            ("leader.replication.throttled.replicas", "0:1,0:2"),
            ("compression.gzip.level", "-1"),
            ("compression.zstd.level", "-131072"),
        ];
        for (name, value) in cases {
            assert_eq!(validation_error(name, value), None, "{name}={value}");
        }
    }

    #[test]
    fn values_are_displayed_in_canonical_form() {
        let displayed = |name: &str, value: &str| TOPIC.definition(name).expect("a setting").canonical(value);
        for (name, value, expected) in [
            ("retention.ms", " +5 ", "5"),
            ("retention.ms", "007", "7"),
            ("segment.bytes", "-0", "0"),
            ("min.cleanable.dirty.ratio", "1", "1.0"),
            ("min.cleanable.dirty.ratio", ".5", "0.5"),
            ("min.cleanable.dirty.ratio", "0", "0.0"),
            ("min.cleanable.dirty.ratio", "0.00001", "1.0E-5"),
            ("min.cleanable.dirty.ratio", "1.25e-5", "1.25E-5"),
            ("cleanup.policy", "compact, delete,compact", "compact,delete"),
            ("preallocate", "TRUE", "true"),
        ] {
            assert_eq!(displayed(name, value), expected, "{name}={value}");
        }
    }

    #[test]
    fn settings_that_are_unsafe_to_ignore_are_rejected() {
        let policy = BROKER.definition("create.topic.policy.class.name").expect("a setting of the table");
        assert!(policy.validate("com.example.OwnPolicy").is_err());
    }

    #[test]
    fn built_in_classes_are_accepted_only_for_their_own_setting() {
        for (name, class) in BUILT_IN_CLASSES {
            let definition = BROKER.definition(name).expect("a setting of the table");
            for (_, other) in BUILT_IN_CLASSES {
                assert_eq!(
                    definition.validate(&format!(" {other} ")).is_ok(),
                    other == class,
                    "{name}={other}"
                );
            }
        }
    }

    #[test]
    fn every_default_is_valid() {
        for schema in [&TOPIC, &BROKER, &GROUP, &CLIENT_METRICS] {
            for definition in schema.definitions() {
                if let Some(default) = definition.default {
                    assert_eq!(definition.validate(default), Ok(()), "{}", definition.name);
                    assert_eq!(definition.canonical(default), default, "{}", definition.name);
                }
            }
        }
    }

    #[test]
    fn offset_reset_values_are_validated() {
        let reset = GROUP.definition("share.auto.offset.reset").expect("a setting of the table");
        for good in ["earliest", "latest", "by_duration:PT1H30M", "by_duration:P1D", "by_duration:PT0.5S"] {
            assert!(reset.validate(good).is_ok(), "{good}");
        }
        for bad in ["none", "by_duration:", "by_duration:1h", "by_duration:PT", "by_duration:P1Y"] {
            assert!(reset.validate(bad).is_err(), "{bad}");
        }
    }
}
