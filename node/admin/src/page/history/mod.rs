//! The cluster's throughput during the last hour, so that charts are complete as soon as a view opens.
//!
//! The history exists only in this node's memory. It takes 32 kB, and 2 kB more for each topic that has received
//! records within the hour. The topics' rates let a user see the sum of only those topics that the ACLs allow.

mod sampler;

pub(crate) use sampler::record_history;

use highwater_core::ids::TopicId;
use highwater_core::sorted::SortedMap;
use std::collections::VecDeque;
use std::time::Duration;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
/// One hour.
const SAMPLES_MAX: usize = 360;
/// One minute.
const RECENT_SAMPLES: usize = 6;

/// Time in milliseconds, then records, produced bytes and fetched bytes per second. A value is `null` if it is unknown,
/// or if the user may not see it.
pub(super) type ChartRow = [Option<f64>; 4];

/// The average rates during one interval, per second.
#[derive(Debug, Default, PartialEq)]
struct Rates {
    produced_bytes: f64,
    fetched_bytes: f64,
    /// Omits idle and internal topics.
    records: SortedMap<TopicId, f32>,
}

/// A ring of samples, oldest first.
#[derive(Debug, Default)]
pub(super) struct History {
    rows: VecDeque<ChartRow>,
    /// The record rates of each topic. A series starts with a positive rate, and ends with the last of `rows`.
    topics: SortedMap<TopicId, VecDeque<f32>>,
}

impl History {
    /// Appends a sample. `rates` is `None` if a broker did not respond, because a partial sum would look like a drop.
    fn push(&mut self, timestamp_ms: i64, rates: Option<&Rates>) {
        if self.rows.len() == SAMPLES_MAX {
            self.rows.pop_front();
        }
        self.rows.push_back([
            Some(timestamp_ms as f64),
            rates.map(|rates| rates.records.values().fold(0.0, |sum, rate| sum + f64::from(*rate))),
            rates.map(|rates| rates.produced_bytes),
            rates.map(|rates| rates.fetched_bytes),
        ]);
        for topic in rates.iter().flat_map(|rates| rates.records.keys()) {
            self.topics.entry(*topic).or_default();
        }
        self.topics.retain(|topic, series| {
            series.push_back(rates.and_then(|rates| rates.records.get(topic)).copied().unwrap_or(0.0));
            while series.len() > SAMPLES_MAX || series.front().is_some_and(|rate| *rate <= 0.0) {
                series.pop_front();
            }
            !series.is_empty()
        });
    }

    /// Returns the throughput of the whole cluster.
    pub(super) fn cluster_rows(&self) -> Vec<ChartRow> {
        self.rows.iter().copied().collect()
    }

    /// Returns the record rate of the topics that `is_visible` accepts. Brokers do not count bytes by topic.
    pub(super) fn topic_rows(&self, is_visible: impl Fn(TopicId) -> bool) -> Vec<ChartRow> {
        let mut rows = Vec::from_iter(
            self.rows.iter().map(|[time, records, ..]| [*time, records.and(Some(0.0)), None, None]),
        );
        for (_, series) in self.topics.iter().filter(|(topic, _)| is_visible(**topic)) {
            for ([_, sum, ..], rate) in rows.iter_mut().rev().zip(series.iter().rev()) {
                *sum = sum.map(|sum| sum + f64::from(*rate));
            }
        }
        rows
    }

    /// Whether the topic has received records within the last minute.
    pub(super) fn has_recent_records(&self, topic: TopicId) -> bool {
        self.topics
            .get(&topic)
            .is_some_and(|series| series.iter().rev().take(RECENT_SAMPLES).any(|rate| *rate > 0.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ORDERS: TopicId = TopicId([1; 16]);
    const SECRETS: TopicId = TopicId([2; 16]);

    fn rates(records: &[(TopicId, f32)]) -> Rates {
        Rates { records: records.iter().copied().collect(), ..Rates::default() }
    }

    #[test]
    fn sums_only_visible_topics_and_keeps_gaps() {
        let mut history = History::default();
        history.push(1, Some(&rates(&[(SECRETS, 100.0)])));
        history.push(2, Some(&rates(&[(ORDERS, 3.0), (SECRETS, 100.0)])));
        history.push(3, None);
        history.push(4, Some(&rates(&[(ORDERS, 5.0)])));
        let records = |rows: Vec<ChartRow>| Vec::from_iter(rows.iter().map(|row| row[1]));
        assert_eq!(records(history.cluster_rows()), [Some(100.0), Some(103.0), None, Some(5.0)]);
        assert_eq!(
            records(history.topic_rows(|topic| topic == ORDERS)),
            [Some(0.0), Some(3.0), None, Some(5.0)]
        );
    }

    #[test]
    fn forgets_samples_and_idle_topics_after_an_hour() {
        let mut history = History::default();
        history.push(0, Some(&rates(&[(SECRETS, 1.0)])));
        for time in (1..).take(SAMPLES_MAX + 1) {
            history.push(time, Some(&rates(&[(ORDERS, 1.0)])));
        }
        assert_eq!(history.rows.len(), SAMPLES_MAX);
        assert_eq!(Vec::from_iter(history.topics.values().map(VecDeque::len)), [SAMPLES_MAX]);
        assert!(history.has_recent_records(ORDERS) && !history.has_recent_records(SECRETS));
    }
}
