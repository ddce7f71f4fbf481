//! Parsers for flag values, shared by the command line and `highwater-test.toml`.

use highwater_input::datetime;
use highwater_operations::CliError;
use highwater_test::sweep;
use std::ops::Range;
use std::time::Duration;

/// How long a run may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Timeout {
    After(Duration),
    Unlimited,
}

impl Timeout {
    pub(super) const fn duration(self) -> Option<Duration> {
        match self {
            Self::After(time) => Some(time),
            Self::Unlimited => None,
        }
    }
}

pub(super) fn seeds(text: &str) -> Result<Range<u64>, CliError> {
    // A replay file must be able to hold a seed, and TOML's integers are signed.
    let number = |text: &str| text.trim().parse::<i64>().ok().and_then(|number| u64::try_from(number).ok());
    let range = || match (text.split_once("..="), text.split_once("..")) {
        (Some((first, last)), _) => Some(number(first)?..number(last)? + 1),
        (None, Some((first, end))) => Some(number(first)?..number(end)?),
        (None, None) => number(text).map(|seed| seed..seed + 1),
    };
    range()
        .filter(|range| !range.is_empty())
        .ok_or_else(|| CliError::usage("write 0..50 for fifty seeds, or 7 for one"))
}

pub(super) fn timeout(text: &str) -> Result<Timeout, CliError> {
    if text.eq_ignore_ascii_case("none") {
        return Ok(Timeout::Unlimited);
    }
    datetime::parse_positive_duration(text)
        .map(Timeout::After)
        .map_err(|error| CliError::invalid_input(error).with_suffix(", or none"))
}

pub(super) fn setting(text: &str) -> Result<(String, String), CliError> {
    let (name, value) = text.split_once('=').ok_or_else(|| CliError::usage("write a name, = and a value"))?;
    Ok((name.trim().to_owned(), value.to_owned()))
}

pub(super) fn topic(text: &str) -> Result<(String, i32), CliError> {
    let (name, partitions) = text.split_once(':').unwrap_or((text, "1"));
    match (name.trim(), partitions.trim().parse()) {
        (name, Ok(partitions @ 1..)) if !name.is_empty() => Ok((name.to_owned(), partitions)),
        _ => Err(CliError::usage("write a name and its number of partitions, such as orders:3")),
    }
}

pub(super) fn kind(text: &str) -> Result<String, CliError> {
    let kind = sweep::parse_kind(&text.trim().to_ascii_lowercase().replace('_', "-"));
    kind.map(str::to_owned)
        .ok_or_else(|| CliError::usage(format!("the kinds are {}", sweep::kinds().join(", "))))
}
