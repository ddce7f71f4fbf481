//! Where reading begins and ends.

use highwater_cluster_client::CliError;
use highwater_cluster_client::client::Client;
use highwater_cluster_client::offsets::{self, Place};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_input::datetime;
use std::str::FromStr;

/// `--from`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum From {
    /// At the log start offset.
    Earliest,
    /// At the end, so that only new records are read.
    Latest,
    /// At this offset.
    Offset(i64),
    /// So many records behind the first of each partition.
    AfterStart(i64),
    /// So many records before the end of each partition.
    BeforeEnd(i64),
    /// At the first record of this time or later.
    Time(Timestamp),
}

impl FromStr for From {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        match text {
            "earliest" | "beginning" | "start" | "oldest" => return Ok(Self::Earliest),
            "latest" | "end" | "newest" => return Ok(Self::Latest),
            "stored" => {
                return Err("committed offsets belong to a group: --group NAME reads on there".to_owned());
            }
            _ => {}
        }
        if let Ok(number) = text.parse::<i64>() {
            return Ok(match text.as_bytes()[0] {
                b'+' => Self::AfterStart(number),
                b'-' => Self::BeforeEnd(number.saturating_neg()),
                _ => Self::Offset(number),
            });
        }
        // kcat's `s@`
        let time =
            datetime::parse(text.strip_prefix('s').filter(|rest| rest.starts_with('@')).unwrap_or(text));
        time.map(Self::Time).map_err(|error| format!("{error}; or earliest, latest, an offset, or -N"))
    }
}

/// `--until`: the first record that is not read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// The one at this offset.
    Offset(i64),
    /// The first of this time or later.
    Time(Timestamp),
}

impl FromStr for Until {
    type Err = CliError;

    fn from_str(text: &str) -> Result<Self, CliError> {
        let text = text.trim();
        match text.parse::<i64>() {
            Ok(_) if text.starts_with(['+', '-']) => {
                Err(CliError::usage("the end is an offset without a sign, or a time"))
            }
            Ok(offset) => Ok(Self::Offset(offset)),
            Err(_) => {
                // kcat's `e@`
                let time = text.strip_prefix('e').filter(|rest| rest.starts_with('@')).unwrap_or(text);
                datetime::parse(time)
                    .map(Self::Time)
                    .map_err(|error| CliError::usage(format!("{error}; or an offset")))
            }
        }
    }
}

/// The first offset not to read in each partition, which is never beyond `ends`.
pub async fn ends(
    until: Until,
    places: &[Place],
    ends: &SortedMap<Place, i64>,
    cluster: &Client,
) -> Result<SortedMap<Place, i64>, CliError> {
    let limits = match until {
        Until::Offset(offset) => places.iter().map(|place| (place.clone(), offset)).collect(),
        Until::Time(timestamp) => offsets::list(cluster, places, timestamp).await?,
    };
    Ok(ends.iter().map(|(place, end)| (place.clone(), *limits.get(place).unwrap_or(end).min(end))).collect())
}

/// The first offset to read in each partition. `tell` hears if there is none such.
pub async fn begins(
    from: From,
    places: &[Place],
    ends: &SortedMap<Place, i64>,
    cluster: &Client,
    tell: &(dyn Fn(String) + Sync),
) -> Result<SortedMap<Place, i64>, CliError> {
    let starts = offsets::list(cluster, places, offsets::EARLIEST).await?;
    let end = |place: &Place| ends.get(place).copied().unwrap_or(0);
    let each = |begin: &dyn Fn(&Place, i64) -> i64| {
        starts.iter().map(|(place, start)| (place.clone(), begin(place, *start).max(*start))).collect()
    };
    Ok(match from {
        From::Earliest => starts,
        From::Latest => ends.clone(),
        From::AfterStart(n) => each(&|_, start| start.saturating_add(n)),
        From::BeforeEnd(n) => each(&|place, _| end(place).saturating_sub(n)),
        From::Offset(offset) => {
            tell_outside(offset, &starts, ends, tell);
            // What was deleted cannot be read; what is to come can, once it has come.
            each(&|_, _| offset)
        }
        From::Time(timestamp) => {
            let found = offsets::list(cluster, places, timestamp).await?;
            if found.is_empty() {
                tell(format!("there is no record from {} on", datetime::format(timestamp)));
            }
            let mut begins = ends.clone();
            begins.extend(found);
            begins
        }
    })
}

/// Tells of an offset that was deleted somewhere, or that no partition has yet.
fn tell_outside(
    offset: i64,
    starts: &SortedMap<Place, i64>,
    ends: &SortedMap<Place, i64>,
    tell: &(dyn Fn(String) + Sync),
) {
    let end = |place: &Place| ends.get(place).copied().unwrap_or(0);
    let is_ahead = starts.keys().all(|place| offset > end(place));
    let outside = starts.iter().filter(|(_, start)| is_ahead || offset < **start);
    let outside: Vec<_> =
        outside.map(|(place, start)| format!("{place} has {start} to {}", end(place))).collect();
    if !outside.is_empty() {
        // As many as seconds since 2001
        let time = if offset >= 1_000_000_000 { format!("; a time is @{offset}") } else { String::new() };
        tell(format!("offset {offset} is outside of the log: {}{time}", few(&outside)));
    }
}

/// The first of many.
pub fn few(texts: &[String]) -> String {
    const SHOWN_MAX: usize = 3;
    match texts.len().saturating_sub(SHOWN_MAX) {
        0 => texts.join(", "),
        more => format!("{}, and {more} more", texts[..SHOWN_MAX].join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_to_begin_are_read() {
        for (text, from) in [
            ("earliest", From::Earliest),
            ("start", From::Earliest),
            ("latest", From::Latest),
            ("17", From::Offset(17)),
            ("-5", From::BeforeEnd(5)),
            ("+5", From::AfterStart(5)),
            ("@17", From::Time(Timestamp(17))),
            ("s@1763840000123", From::Time(Timestamp(1_763_840_000_123))),
            ("1970-01-02", From::Time(Timestamp(86_400_000))),
        ] {
            assert_eq!(text.parse(), Ok(from), "{text}");
        }
        for text in ["first", "", "stored", "e@5"] {
            assert!(text.parse::<From>().is_err(), "{text}");
        }
    }
}
