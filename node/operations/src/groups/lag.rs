//! How far groups are behind the ends of what they read: in records, and in seconds.

use crate::CliError;
use crate::client::Client;
use crate::offsets::{self, Place};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::messages::ListOffsetsPartitionResponse;
use serde::Serialize;
use tokio::task::JoinSet;

/// The committed offsets of one group.
pub type Committed = SortedMap<Place, i64>;

/// How far a group is behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Lag {
    /// Records that the group is not done with; `null` if that cannot be known.
    #[serde(rename = "lag")]
    pub records: Option<i64>,
    /// Age of the oldest of them; `null` if that cannot be known.
    #[serde(rename = "lag_seconds")]
    pub seconds: Option<f64>,
}

impl Lag {
    /// Nobody can be asked.
    pub const UNKNOWN: Self = Self { records: None, seconds: None };

    /// So many records, the oldest of which was written so many milliseconds ago.
    pub fn new(records: i64, age_ms: Option<i64>) -> Self {
        let seconds = match records {
            0 => Some(0.0),
            _ => age_ms.map(|ms| ms as f64 / 1000.0),
        };
        Self { records: Some(records), seconds }
    }

    /// Of two partitions together. Half of a lag would be a wrong figure.
    pub fn and(self, other: Self) -> Self {
        Self {
            records: self.records.zip(other.records).map(|(one, two)| one + two),
            seconds: self.seconds.zip(other.seconds).map(|(one, two)| one.max(two)),
        }
    }
}

/// The lag of each group by partition, without those of deleted topics. Ends are asked for once for all groups, and the rest only
/// where a group is behind.
pub async fn lags(
    cluster: &Client,
    groups: &SortedMap<String, Committed>,
) -> Result<SortedMap<String, SortedMap<Place, Lag>>, CliError> {
    let places: SortedSet<_> = groups.values().flat_map(SortedMap::keys).collect();
    let ends = offsets::ends(cluster, &places).await?;
    let mut asked = JoinSet::new();
    let mut lags = SortedMap::new();
    for (group, committed) in groups {
        let (mut known, mut late) = (SortedMap::new(), Committed::new());
        for (place, offset) in committed {
            match ends.get(place) {
                Some(Some(end)) if offset < end => drop(late.insert(place.clone(), *offset)),
                Some(Some(_)) => drop(known.insert(place.clone(), Lag::new(0, None))),
                Some(None) => drop(known.insert(place.clone(), Lag::UNKNOWN)),
                None => {}
            }
        }
        if late.is_empty() {
            lags.insert(group.clone(), known);
            continue;
        }
        let (cluster, group) = (cluster.clone(), group.clone());
        asked.spawn(async move {
            let looks = offsets::looks(&cluster, &late, offsets::NO_GROUP).await?;
            known.extend(looks.into_iter().map(|(place, look)| {
                let lag = lag_at(late[&place], &look);
                (place, lag)
            }));
            Ok::<_, CliError>((group, known))
        });
    }
    while let Some(answer) = asked.join_next().await {
        lags.extend([answer.map_err(CliError::new)??]);
    }
    Ok(lags)
}

/// What the leader tells of an offset that a group has committed. Other brokers than ours know nothing but the end.
fn lag_at(committed: i64, look: &ListOffsetsPartitionResponse) -> Lag {
    let told = |value: i64| Some(value).filter(|value| *value >= 0);
    Lag::new(told(look.left).unwrap_or((look.offset - committed).max(0)), told(look.age_ms))
}

/// Seconds as people compare them: `0 s`, `3.2 s`, `1 h 5 min`.
pub fn duration(seconds: Option<f64>) -> String {
    let Some(seconds) = seconds else { return "-".to_owned() };
    let whole = seconds as u64;
    match whole {
        0 if seconds == 0.0 => "0 s".to_owned(),
        0..60 => format!("{seconds:.1} s"),
        60..3600 => format!("{} min {} s", whole / 60, whole % 60),
        3600..86_400 => format!("{} h {} min", whole / 3600, whole / 60 % 60),
        _ => format!("{} d {} h", whole / 86_400, whole / 3600 % 24),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_as_late_as_its_latest_partition() {
        let sum = Lag::new(3, Some(1500)).and(Lag::new(2, Some(700))).and(Lag::new(0, None));
        assert_eq!(sum, Lag { records: Some(5), seconds: Some(1.5) });
        assert_eq!(sum.and(Lag::UNKNOWN), Lag::UNKNOWN, "one partition has no leader");
        assert_eq!(sum.and(Lag::new(1, None)).seconds, None, "one broker does not tell");
    }

    #[test]
    fn durations_read_well() {
        let texts = [0.0, 0.04, 3.21, 61.0, 3_900.0, 90_000.0].map(|seconds| duration(Some(seconds)));
        assert_eq!(texts, ["0 s", "0.0 s", "3.2 s", "1 min 1 s", "1 h 5 min", "1 d 1 h"]);
        assert_eq!(duration(None), "-");
    }
}
