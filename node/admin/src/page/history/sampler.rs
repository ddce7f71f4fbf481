//! Fills the history, whether or not a browser is open.
//!
//! Each round reads the byte counters of every broker. It reads the partitions' high watermarks only if records may
//! have arrived, so an idle cluster costs the same with any number of topics.

use super::{Rates, SAMPLE_INTERVAL};
use crate::page::cluster::{Detail, describe_log_dirs};
use crate::page::viewer::Viewer;
use highwater_broker::runtime::clock::Clock;
use highwater_core::ids::{BrokerId, TopicId};
use highwater_core::metadata::{BrokerState, MetadataImage};
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{DescribeLogDirsPartition, DescribeLogDirsResult};
use std::sync::Weak;
use tokio::time::{Instant, MissedTickBehavior, interval};

type LogDirs = SortedMap<BrokerId, DescribeLogDirsResult>;

/// Appends a sample to the viewer's history at each interval, until the node stops.
pub(crate) async fn record_history(viewer: Weak<Viewer>) {
    let mut sampler = Sampler::default();
    let mut ticks = interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let Some(viewer) = viewer.upgrade() else { return };
        let Ok(image) = viewer.node().map(|node| node.image()) else { return };
        let has_baseline = sampler.sampled_at.is_some();
        let rates = sampler.sample(&viewer, &image).await;
        if has_baseline {
            let mut history = viewer.history.lock();
            history.push(Clock::wall().0, rates.as_ref());
            history.topics.retain(|topic, _| image.topic_by_id(*topic).is_some());
        }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct ByteCounts {
    produced: i64,
    fetched: i64,
}

/// The counters at the last round in which all active brokers responded.
#[derive(Debug, Default)]
struct Sampler {
    sampled_at: Option<Instant>,
    brokers: SortedMap<BrokerId, ByteCounts>,
    /// By partition; `None` if no leader has reported one yet.
    high_watermarks: SortedMap<TopicId, Vec<Option<i64>>>,
    /// Whether all high watermarks are known, and no records were being replicated when they were read.
    is_settled: bool,
}

impl Sampler {
    /// Returns the rates since the last complete round, or `None` if they are unknown.
    async fn sample(&mut self, viewer: &Viewer, image: &MetadataImage) -> Option<Rates> {
        let mut log_dirs = describe_log_dirs(viewer, Detail::Brokers).await;
        // Mirrors append without Produce requests.
        let is_idle =
            self.is_settled && self.new_bytes(&log_dirs).produced == 0 && image.mirrors().is_empty();
        if !is_idle {
            log_dirs = describe_log_dirs(viewer, Detail::Partitions).await;
        }
        if image
            .brokers()
            .any(|(id, broker)| broker.state == BrokerState::Active && !log_dirs.contains_key(&id))
        {
            return None;
        }
        let bytes = self.new_bytes(&log_dirs);
        self.brokers = byte_counts(&log_dirs).collect();
        let mut records = SortedMap::new();
        if !is_idle {
            records = self.count_new_records(image, &log_dirs);
            self.is_settled =
                bytes.produced == 0 && self.high_watermarks.values().flatten().all(Option::is_some);
        }
        let seconds = self.sampled_at.replace(Instant::now())?.elapsed().as_secs_f32().max(1.0);
        Some(Rates {
            produced_bytes: bytes.produced as f64 / f64::from(seconds),
            fetched_bytes: bytes.fetched as f64 / f64::from(seconds),
            records: records.into_iter().map(|(topic, count)| (topic, count as f32 / seconds)).collect(),
        })
    }

    fn new_bytes(&self, log_dirs: &LogDirs) -> ByteCounts {
        // A counter starts again at zero when its broker restarts.
        let increase = |before: i64, now: i64| if now < before { now } else { now - before };
        let mut sum = ByteCounts::default();
        for (id, now) in byte_counts(log_dirs) {
            let before = self.brokers.get(&id).unwrap_or(&now);
            sum.produced += increase(before.produced, now.produced);
            sum.fetched += increase(before.fetched, now.fetched);
        }
        sum
    }

    /// Stores the new high watermarks, and returns by how much those of each topic have advanced.
    fn count_new_records(&mut self, image: &MetadataImage, log_dirs: &LogDirs) -> SortedMap<TopicId, i64> {
        // A partition that was created after the first round started empty.
        let initial = self.sampled_at.and(Some(0));
        self.high_watermarks.retain(|topic, _| image.topic_by_id(*topic).is_some());
        for topic in image.topics().filter(|topic| !topic.is_internal()) {
            self.high_watermarks.entry(topic.id).or_default().resize(topic.partitions.len(), initial);
        }
        let mut records = SortedMap::new();
        for reported in log_dirs.values().flat_map(|log_dir| &log_dir.topics) {
            let Some(topic) = image.topic(&reported.name) else { continue };
            let Some(known) = self.high_watermarks.get_mut(&topic.id) else { continue };
            let count: i64 =
                reported.partitions.iter().filter_map(|partition| advance(known, partition)).sum();
            if count > 0 {
                *records.entry(topic.id).or_default() += count;
            }
        }
        records
    }
}

fn byte_counts(log_dirs: &LogDirs) -> impl Iterator<Item = (BrokerId, ByteCounts)> {
    log_dirs.iter().filter_map(|(id, log_dir)| {
        let activity = log_dir.activity.first()?;
        Some((*id, ByteCounts { produced: activity.produced_bytes, fetched: activity.fetched_bytes }))
    })
}

/// Stores a leader's high watermark, and returns the number of new records if it is known.
fn advance(high_watermarks: &mut [Option<i64>], reported: &DescribeLogDirsPartition) -> Option<i64> {
    if reported.high_watermark < 0 {
        return None;
    }
    let index = usize::try_from(reported.partition_index).ok()?;
    let before = high_watermarks.get_mut(index)?.replace(reported.high_watermark)?;
    // A mirrored or restored log starts at its source's offset, and then has more offsets than bytes.
    let has_jumped = before == 0 && reported.high_watermark > reported.partition_size;
    (!has_jumped).then_some((reported.high_watermark - before).max(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_appended_records_count() {
        let count = |before, high_watermark| {
            advance(
                &mut [before],
                &DescribeLogDirsPartition { high_watermark, partition_size: 1000, ..Default::default() },
            )
        };
        assert_eq!(count(Some(0), 20), Some(20));
        assert_eq!(count(Some(30), 20), Some(0), "a truncation");
        assert_eq!(count(None, 20), None, "the first report of an old partition");
        assert_eq!(count(Some(30), -1), None, "a follower");
        assert_eq!(count(Some(0), 5_000_000), None, "a new mirror");
    }
}
