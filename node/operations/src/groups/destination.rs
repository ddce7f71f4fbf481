//! Where a group's offsets are moved to.

use crate::CliError;
use crate::client::Client;
use crate::offsets::{self, Place};
use highwater_core::sorted::SortedMap;
use highwater_core::time::Timestamp;
use highwater_input::datetime;

/// Where to, as people say it.
#[derive(Debug)]
pub enum Destination {
    /// The first record in the log.
    Earliest,
    /// Past the last one.
    Latest,
    /// The committed offset; without one, past the last record.
    Current,
    /// This offset.
    Offset(i64),
    /// The first record from this time on.
    Time(Timestamp),
    /// The committed offset plus this number.
    Shift(i64),
    /// An offset for each partition.
    Listed(SortedMap<Place, i64>),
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

impl Destination {
    /// The time that is meant, if one is.
    fn time(&self) -> Option<Timestamp> {
        if let Self::Time(time) = self { Some(*time) } else { None }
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

    /// Where each partition goes.
    pub(super) async fn targets(
        &self,
        cluster: &Client,
        places: &[Place],
        committed: &SortedMap<Place, i64>,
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
            let wanted = match self {
                Self::Earliest => start,
                Self::Latest => end,
                Self::Current => committed.get(place).copied().unwrap_or(end),
                Self::Offset(offset) => *offset,
                // Nothing is so young: the next record will be.
                Self::Time(_) => by_time.get(place).copied().unwrap_or(end),
                Self::Shift(records) => {
                    let Some(at) = committed.get(place) else {
                        let why = format!("--shift-by: the group has committed nothing for {place}");
                        return Err(CliError::new(why));
                    };
                    at.saturating_add(*records)
                }
                Self::Listed(listed) => listed.get(place).copied().unwrap_or(end),
            };
            let offset = wanted.clamp(start, end);
            let outside = (offset != wanted).then_some(wanted);
            let is_late = self.time().is_some() && !by_time.contains_key(place);
            targets.insert(place.clone(), Target { offset, outside, is_late });
        }
        Ok(targets)
    }
}
