//! Computes the lag of groups, in records and in seconds.

use crate::CliError;
use crate::client::Client;
use crate::offsets::{self, PartitionName};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::messages::ListOffsetsPartitionResponse;
use serde::Serialize;
use tokio::task::JoinSet;

/// The committed offsets of one group.
pub type Committed = SortedMap<PartitionName, i64>;

/// How far a group is behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
pub struct Lag {
    /// The number of unprocessed records; `null` if unknown.
    #[serde(rename = "lag")]
    pub records: Option<i64>,
    /// The age of the oldest unprocessed record; `null` if unknown.
    #[serde(rename = "lag_seconds")]
    pub seconds: Option<f64>,
}

impl Lag {
    /// The lag of a partition that cannot be queried.
    pub const UNKNOWN: Self = Self { records: None, seconds: None };

    /// `age_ms` is the age of the oldest unprocessed record.
    pub fn new(records: i64, age_ms: Option<i64>) -> Self {
        let seconds = match records {
            0 => Some(0.0),
            _ => age_ms.map(|ms| ms as f64 / 1000.0),
        };
        Self { records: Some(records), seconds }
    }

    /// Combines the lag of two partitions. If either is unknown, so is the result, because a partial sum would mislead.
    pub fn and(self, other: Self) -> Self {
        Self {
            records: self.records.zip(other.records).map(|(one, two)| one + two),
            seconds: self.seconds.zip(other.seconds).map(|(one, two)| one.max(two)),
        }
    }
}

/// Returns the lag of each group by partition, omitting deleted topics. Queries the end offsets once for all groups,
/// and the details only where a group lags.
pub async fn lags(
    cluster: &Client,
    groups: &SortedMap<String, Committed>,
) -> Result<SortedMap<String, SortedMap<PartitionName, Lag>>, CliError> {
    let topic_partitions: SortedSet<_> = groups.values().flat_map(SortedMap::keys).collect();
    let ends = offsets::ends(cluster, &topic_partitions).await?;
    let mut requests = JoinSet::new();
    let mut lags = SortedMap::new();
    for (group, committed) in groups {
        let (mut known, mut lagging) = (SortedMap::new(), Committed::new());
        for (topic_partition, offset) in committed {
            match ends.get(topic_partition) {
                Some(Some(end)) if offset < end => drop(lagging.insert(topic_partition.clone(), *offset)),
                Some(Some(_)) => drop(known.insert(topic_partition.clone(), Lag::new(0, None))),
                Some(None) => drop(known.insert(topic_partition.clone(), Lag::UNKNOWN)),
                None => {}
            }
        }
        if lagging.is_empty() {
            lags.insert(group.clone(), known);
            continue;
        }
        let (cluster, group) = (cluster.clone(), group.clone());
        requests.spawn(async move {
            let responses = offsets::lag_details(&cluster, &lagging, offsets::NO_GROUP).await?;
            known.extend(responses.into_iter().map(|(topic_partition, response)| {
                let lag = lag_at(lagging[&topic_partition], &response);
                (topic_partition, lag)
            }));
            Ok::<_, CliError>((group, known))
        });
    }
    while let Some(response) = requests.join_next().await {
        lags.extend([response.map_err(CliError::new)??]);
    }
    Ok(lags)
}

/// Computes the lag from the leader's response. Brokers other than Highwater report only the end offset.
fn lag_at(committed: i64, response: &ListOffsetsPartitionResponse) -> Lag {
    let reported = |value: i64| Some(value).filter(|value| *value >= 0);
    Lag::new(
        reported(response.left).unwrap_or((response.offset - committed).max(0)),
        reported(response.age_ms),
    )
}

/// Formats a duration: `0 s`, `3.2 s`, `1 h 5 min`.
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
    fn combined_lag_sums_records_and_takes_the_oldest_age() {
        let sum = Lag::new(3, Some(1500)).and(Lag::new(2, Some(700))).and(Lag::new(0, None));
        assert_eq!(sum, Lag { records: Some(5), seconds: Some(1.5) });
        assert_eq!(sum.and(Lag::UNKNOWN), Lag::UNKNOWN, "one partition has no leader");
        assert_eq!(sum.and(Lag::new(1, None)).seconds, None, "one broker reports no age");
    }

    #[test]
    fn durations_are_formatted() {
        let texts = [0.0, 0.04, 3.21, 61.0, 3_900.0, 90_000.0].map(|seconds| duration(Some(seconds)));
        assert_eq!(texts, ["0 s", "0.0 s", "3.2 s", "1 min 1 s", "1 h 5 min", "1 d 1 h"]);
        assert_eq!(duration(None), "-");
    }
}
