//! Avro logical types, which annotate a primitive or fixed type with a meaning such as decimal, date or
//! timestamp.

use std::fmt;

use super::model::{AvroType, Primitive, TypeShape};
use crate::json::Json;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogicalType {
    Decimal {
        precision: u32,
        scale: u32,
    },
    /// The `big-decimal` logical type: a decimal whose scale is stored in each value instead of in the schema.
    BigDecimal,
    Uuid,
    Date,
    Time(TimeUnit),
    Timestamp(TimeUnit),
    LocalTimestamp(TimeUnit),
    /// A duration in months, days and milliseconds.
    Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimeUnit {
    Millis,
    Micros,
    Nanos,
}

impl LogicalType {
    /// Returns the logical type of `annotated`. Returns `None` if it is absent, unknown or invalid for the
    /// underlying type; the Avro specification requires readers to ignore the annotation in the last two cases.
    pub(super) fn from_type(annotated: &AvroType) -> Option<LogicalType> {
        use Primitive::{Bytes, Int, Long, String};
        use TimeUnit::{Micros, Millis, Nanos};
        use TypeShape::{Fixed, Primitive as Plain};
        Some(match (annotated.attributes.get("logicalType")?.as_str()?, &annotated.shape) {
            ("decimal", Plain(Bytes) | Fixed(_)) => return LogicalType::decimal(annotated),
            ("big-decimal", Plain(Bytes)) => LogicalType::BigDecimal,
            ("uuid", Plain(String) | Fixed(16)) => LogicalType::Uuid,
            ("date", Plain(Int)) => LogicalType::Date,
            ("time-millis", Plain(Int)) => LogicalType::Time(Millis),
            ("time-micros", Plain(Long)) => LogicalType::Time(Micros),
            ("timestamp-millis", Plain(Long)) => LogicalType::Timestamp(Millis),
            ("timestamp-micros", Plain(Long)) => LogicalType::Timestamp(Micros),
            ("timestamp-nanos", Plain(Long)) => LogicalType::Timestamp(Nanos),
            ("local-timestamp-millis", Plain(Long)) => LogicalType::LocalTimestamp(Millis),
            ("local-timestamp-micros", Plain(Long)) => LogicalType::LocalTimestamp(Micros),
            ("local-timestamp-nanos", Plain(Long)) => LogicalType::LocalTimestamp(Nanos),
            ("duration", Fixed(12)) => LogicalType::Duration,
            _ => return None,
        })
    }

    fn decimal(annotated: &AvroType) -> Option<LogicalType> {
        let parse_count = |json: &Json| u32::try_from(i32::try_from(json.as_number()?.as_i64()?).ok()?).ok();
        let precision = parse_count(annotated.attributes.get("precision")?)?;
        let scale = annotated.attributes.get("scale").map_or(Some(0), parse_count)?;
        let fits_size = match annotated.shape {
            TypeShape::Fixed(size) => {
                f64::from(precision) <= (8.0 * size as f64 - 1.0) * std::f64::consts::LOG10_2
            }
            _ => true,
        };
        if precision > 0 && scale <= precision && fits_size {
            Some(LogicalType::Decimal { precision, scale })
        } else {
            None
        }
    }
}

impl fmt::Display for LogicalType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LogicalType::Decimal { precision, scale } => write!(f, "decimal({precision}, {scale})"),
            LogicalType::BigDecimal => f.write_str("big-decimal"),
            LogicalType::Uuid => f.write_str("uuid"),
            LogicalType::Date => f.write_str("date"),
            LogicalType::Time(unit) => write!(f, "time-{}", unit.suffix()),
            LogicalType::Timestamp(unit) => write!(f, "timestamp-{}", unit.suffix()),
            LogicalType::LocalTimestamp(unit) => write!(f, "local-timestamp-{}", unit.suffix()),
            LogicalType::Duration => f.write_str("duration"),
        }
    }
}

impl TimeUnit {
    fn suffix(self) -> &'static str {
        match self {
            TimeUnit::Millis => "millis",
            TimeUnit::Micros => "micros",
            TimeUnit::Nanos => "nanos",
        }
    }
}
