//! The values of flags, as the command line and the project's file write them.

use highwater_input::datetime;
use std::ops::Range;
use std::time::Duration;

/// How long a run may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limit {
    Of(Duration),
    Endless,
}

impl Limit {
    pub(super) const fn time(self) -> Option<Duration> {
        match self {
            Self::Of(time) => Some(time),
            Self::Endless => None,
        }
    }
}

pub(super) fn seeds(text: &str) -> Result<Range<u64>, String> {
    // A replay file must be able to hold a seed, and TOML's integers are signed.
    let number = |text: &str| text.trim().parse::<i64>().ok().and_then(|number| u64::try_from(number).ok());
    let range = || match (text.split_once("..="), text.split_once("..")) {
        (Some((first, last)), _) => Some(number(first)?..number(last)? + 1),
        (None, Some((first, end))) => Some(number(first)?..number(end)?),
        (None, None) => number(text).map(|seed| seed..seed + 1),
    };
    range()
        .filter(|range| !range.is_empty())
        .ok_or_else(|| "write 0..50 for fifty seeds, or 7 for one".to_owned())
}

pub(super) fn limit(text: &str) -> Result<Limit, String> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(Limit::Endless);
    }
    datetime::parse_positive_duration(text).map(Limit::Of).map_err(|error| format!("{error}, or none"))
}

pub(super) fn setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write a name, = and a value")?;
    Ok((name.trim().to_owned(), value.to_owned()))
}

pub(super) fn topic(text: &str) -> Result<(String, i32), String> {
    let (name, partitions) = text.split_once(':').unwrap_or((text, "1"));
    match (name.trim(), partitions.trim().parse()) {
        (name, Ok(partitions @ 1..)) if !name.is_empty() => Ok((name.to_owned(), partitions)),
        _ => Err("write a name and its number of partitions, such as orders:3".to_owned()),
    }
}

pub(super) fn kind(text: &str) -> Result<String, String> {
    let kinds = highwater_test::sweep::kinds();
    let kind = text.trim().to_ascii_lowercase().replace('_', "-");
    if kinds.contains(&kind.as_str()) { Ok(kind) } else { Err(format!("the kinds are {}", kinds.join(", "))) }
}
