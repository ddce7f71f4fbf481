//! Where `highwater group reset-offsets` moves a group to.

use clap::Args;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_report::client::Client;
use highwater_report::offsets::{self, Place};
use highwater_report::{CliError, datetime};
use std::path::PathBuf;

/// Flags that say where to.
#[derive(Debug, Args)]
pub(super) struct TargetArgs {
    /// Move to the first record in the log
    #[arg(long, group = "target")]
    to_earliest: bool,
    /// Move past the last record in the log
    #[arg(long, group = "target")]
    to_latest: bool,
    /// Stay at the committed offset; without one, move past the last record
    #[arg(long, group = "target")]
    to_current: bool,
    /// Move to this offset
    #[arg(long, value_name = "OFFSET", group = "target", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<i64>,
    /// Move to the first record from this time on, such as 2026-11-22T19:30:00Z, '1h ago' or @1763840000
    #[arg(long, value_name = "TIME", group = "target", allow_hyphen_values = true, value_parser = datetime::parse)]
    to_datetime: Option<Timestamp>,
    /// Move back by this time from now, such as 1h or P1DT2H
    #[arg(long, value_name = "DURATION", group = "target", value_parser = datetime::parse_ago)]
    by_duration: Option<Timestamp>,
    /// Move by N records; -N moves back
    #[arg(long, value_name = "N", group = "target", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Move to the offsets in this file, with a line TOPIC,PARTITION,OFFSET for each partition, as --export writes it
    #[arg(long, value_name = "FILE", groups = ["target", "scope"])]
    pub(super) from_file: Option<PathBuf>,
}

/// Where one partition goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Target {
    /// Within what the log has.
    pub(super) offset: i64,
    /// What was asked for, if the log does not have it.
    pub(super) outside: Option<i64>,
    /// Whether a time was asked for that no record has reached.
    is_late: bool,
}

impl TargetArgs {
    /// The time that is meant, if one is.
    fn time(&self) -> Option<Timestamp> {
        self.to_datetime.or(self.by_duration)
    }

    /// What a user did not ask for, and gets.
    pub(super) fn notes(&self, targets: &SortedMap<Place, Target>) -> Vec<String> {
        let outside =
            targets.iter().filter_map(|(place, target)| Some((place, target.outside?, target.offset)));
        let mut notes: Vec<_> = outside
            .map(|(place, wanted, nearest)| {
                format!("offset {wanted} is outside of the log of {place}; the nearest is {nearest}")
            })
            .collect();
        let time = self.time().filter(|_| targets.values().all(|target| target.is_late));
        notes.extend(time.map(|time| {
            let time = datetime::format(time);
            format!("there is no record from {time} on; the group goes to the end")
        }));
        notes
    }

    /// Where each partition goes. `listed` are the offsets of a file.
    pub(super) async fn of(
        &self,
        cluster: &Client,
        places: &[Place],
        committed: &SortedMap<Place, i64>,
        listed: &SortedMap<Place, i64>,
    ) -> Result<SortedMap<Place, Target>, CliError> {
        let starts = offsets::list(cluster, places, offsets::EARLIEST).await?;
        let ends = offsets::list(cluster, places, offsets::LATEST).await?;
        let by_time = match self.time() {
            Some(timestamp) => offsets::list(cluster, places, timestamp).await?,
            None => SortedMap::new(),
        };
        let mut targets = SortedMap::new();
        for place in places {
            let (Some(&start), Some(&end)) = (starts.get(place), ends.get(place)) else { continue };
            let wanted = if self.to_earliest {
                start
            } else if self.to_latest {
                end
            } else if self.to_current {
                committed.get(place).copied().unwrap_or(end)
            } else if let Some(offset) = self.to_offset {
                offset
            } else if let Some(n) = self.shift_by {
                let Some(at) = committed.get(place) else {
                    let why = format!("--shift-by: the group has committed nothing for {place}");
                    return Err(CliError::new(why));
                };
                at.saturating_add(n)
            } else {
                // Nothing is so young: the next record will be.
                listed.get(place).or_else(|| by_time.get(place)).copied().unwrap_or(end)
            };
            let offset = wanted.clamp(start, end);
            let outside = (offset != wanted).then_some(wanted);
            let is_late = self.time().is_some() && !by_time.contains_key(place);
            targets.insert(place.clone(), Target { offset, outside, is_late });
        }
        Ok(targets)
    }
}
