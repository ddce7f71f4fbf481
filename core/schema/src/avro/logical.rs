//! Avro logical types, which annotate a primitive or fixed type with a meaning such as decimal, date or
//! timestamp.

use std::fmt;

use super::model::{Primitive, Shape, Type};
use crate::json::Json;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Logical {
    Decimal {
        precision: u32,
        scale: u32,
    },
    /// A decimal whose scale is stored in each value instead of in the schema.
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

impl Logical {
    /// Returns the logical type of `annotated`. Returns `None` if it is absent, unknown or invalid for the
    /// underlying type; the specification says to ignore the last two cases.
    pub(super) fn of(annotated: &Type) -> Option<Logical> {
        use Primitive::{Bytes, Int, Long, String};
        use Shape::{Fixed, Primitive as Plain};
        use TimeUnit::{Micros, Millis, Nanos};
        Some(match (annotated.attributes.get("logicalType")?.as_str()?, &annotated.shape) {
            ("decimal", Plain(Bytes) | Fixed(_)) => return Logical::decimal(annotated),
            ("big-decimal", Plain(Bytes)) => Logical::BigDecimal,
            ("uuid", Plain(String) | Fixed(16)) => Logical::Uuid,
            ("date", Plain(Int)) => Logical::Date,
            ("time-millis", Plain(Int)) => Logical::Time(Millis),
            ("time-micros", Plain(Long)) => Logical::Time(Micros),
            ("timestamp-millis", Plain(Long)) => Logical::Timestamp(Millis),
            ("timestamp-micros", Plain(Long)) => Logical::Timestamp(Micros),
            ("timestamp-nanos", Plain(Long)) => Logical::Timestamp(Nanos),
            ("local-timestamp-millis", Plain(Long)) => Logical::LocalTimestamp(Millis),
            ("local-timestamp-micros", Plain(Long)) => Logical::LocalTimestamp(Micros),
            ("local-timestamp-nanos", Plain(Long)) => Logical::LocalTimestamp(Nanos),
            ("duration", Fixed(12)) => Logical::Duration,
            _ => return None,
        })
    }

    fn decimal(annotated: &Type) -> Option<Logical> {
        let count = |json: &Json| u32::try_from(i32::try_from(json.as_number()?.as_i64()?).ok()?).ok();
        let precision = count(annotated.attributes.get("precision")?)?;
        let scale = annotated.attributes.get("scale").map_or(Some(0), count)?;
        let has_room = match annotated.shape {
            Shape::Fixed(size) => {
                f64::from(precision) <= (8.0 * size as f64 - 1.0) * std::f64::consts::LOG10_2
            }
            _ => true,
        };
        if precision > 0 && scale <= precision && has_room {
            Some(Logical::Decimal { precision, scale })
        } else {
            None
        }
    }
}

impl fmt::Display for Logical {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Logical::Decimal { precision, scale } => write!(f, "decimal({precision}, {scale})"),
            Logical::BigDecimal => f.write_str("big-decimal"),
            Logical::Uuid => f.write_str("uuid"),
            Logical::Date => f.write_str("date"),
            Logical::Time(unit) => write!(f, "time-{}", unit.suffix()),
            Logical::Timestamp(unit) => write!(f, "timestamp-{}", unit.suffix()),
            Logical::LocalTimestamp(unit) => write!(f, "local-timestamp-{}", unit.suffix()),
            Logical::Duration => f.write_str("duration"),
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
