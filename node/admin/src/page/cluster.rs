//! A snapshot of the cluster: the local metadata and each broker's activity. It costs one request per broker and
//! second, regardless of the number of browsers.

use super::partition_counts::PartitionCounts;
use super::viewer::{RESPONSE_TIMEOUT, Viewer};
use highwater_broker::runtime::clock::Clock;
use highwater_core::ids::{BrokerId, TopicId};
use highwater_core::metadata::{BrokerState, MetadataImage};
use highwater_core::sorted::SortedMap;
use highwater_operations::tiers::Tiers;
use highwater_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResult};
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

/// The number of snapshots over which rates are averaged.
const RATE_WINDOW_SNAPSHOTS: usize = 5;

/// The cluster at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) image: Arc<MetadataImage>,
    /// The time since the last contact with a controller, if it is so long that `image` may be outdated.
    pub(super) stale: Option<Duration>,
    pub(super) partition_counts: Arc<PartitionCounts>,
    pub(super) controller: Option<BrokerId>,
    pub(super) voters: Vec<BrokerId>,
    /// The activity of each broker that responded.
    pub(super) brokers: SortedMap<BrokerId, BrokerActivity>,
    pub(super) topic_stats: SortedMap<TopicId, TopicStats>,
    /// `None` in the first snapshot, because a rate needs two.
    pub(super) throughput: Option<ThroughputSample>,
    totals: VecDeque<Totals>,
}

/// The statistics that a broker reports about itself.
#[derive(Clone, Debug, Default)]
pub(super) struct BrokerActivity {
    pub(super) connections: Option<i64>,
    pub(super) disk_total_bytes: Option<i64>,
    pub(super) disk_available_bytes: Option<i64>,
    pub(super) produced_bytes_per_second: f64,
    pub(super) fetched_bytes_per_second: f64,
    /// The reason why the broker cannot use the object store.
    pub(super) store_error: Option<String>,
}

/// A topic's throughput and size.
#[derive(Clone, Debug, Default)]
pub(super) struct TopicStats {
    pub(super) records_per_second: f64,
    /// The topic's size, counting one replica of each partition.
    pub(super) bytes: i64,
    /// High watermark and size, by partition.
    pub(super) partitions: Vec<(i64, i64)>,
    /// The tiering state of the partitions that use the object store and whose leaders responded for this snapshot.
    pub(super) tiers: SortedMap<i32, Tiers>,
    /// The first reported high watermark of each partition. The records below it do not count as throughput.
    baselines: Vec<Option<i64>>,
}

/// One sample for the web UI's throughput charts.
#[derive(Clone, Copy, Debug)]
pub(super) struct ThroughputSample {
    pub(super) timestamp: i64,
    pub(super) records_per_second: f64,
    pub(super) produced_bytes_per_second: f64,
    pub(super) fetched_bytes_per_second: f64,
}

/// Cumulative counters. Rates are computed from the difference between two samples.
#[derive(Clone, Debug)]
struct Totals {
    at: Instant,
    /// The sum of a topic's high watermarks, relative to their baselines.
    topics: Arc<SortedMap<TopicId, i64>>,
    /// Bytes produced and fetched.
    brokers: Arc<SortedMap<BrokerId, (i64, i64)>>,
}

/// Takes the next snapshot. Returns `None` once the node has stopped.
pub(super) async fn take_snapshot(viewer: Weak<Viewer>, last: Option<Arc<Snapshot>>) -> Option<Snapshot> {
    let viewer = viewer.upgrade()?;
    let node = viewer.node().ok()?;
    let responses = describe_log_dirs(&viewer, Detail::Partitions).await;
    let image = node.image();
    let unchanged = last.as_ref().filter(|last| Arc::ptr_eq(&last.image, &image));
    let mut snapshot = Snapshot {
        partition_counts: unchanged.map_or_else(
            || Arc::new(PartitionCounts::of(&image, |_| true)),
            |last| last.partition_counts.clone(),
        ),
        image,
        stale: node.controller().staleness(),
        controller: node.controller().active_controller(),
        voters: node.controller().voters().iter().map(|(id, _)| id).collect(),
        brokers: SortedMap::new(),
        topic_stats: SortedMap::new(),
        throughput: None,
        totals: VecDeque::new(),
    };
    snapshot.apply_responses(responses, last.as_deref());
    Some(snapshot)
}

/// How much [`describe_log_dirs`] requests.
#[derive(Clone, Copy, Debug)]
pub(super) enum Detail {
    /// Only the brokers' counters and disks, at a cost that does not depend on the number of partitions.
    Brokers,
    Partitions,
}

/// Describes each broker's log directory: the local one directly, and the others with concurrent requests.
pub(super) async fn describe_log_dirs(
    viewer: &Viewer,
    detail: Detail,
) -> SortedMap<BrokerId, DescribeLogDirsResult> {
    let mut responses = SortedMap::new();
    let Ok(node) = viewer.node() else { return responses };
    let image = node.image();
    let local_id = node.id();
    let topics = move || matches!(detail, Detail::Brokers).then(Vec::new);
    if node.roles().broker {
        responses.insert(local_id, highwater_broker::api::log_dir(&node, topics(), true));
    }
    // A slow broker must not keep a stopping node alive.
    drop(node);
    let others =
        image.brokers().filter(|(id, broker)| *id != local_id && broker.state != BrokerState::Fenced);
    let mut requests = JoinSet::new();
    for (id, _) in others {
        let Ok(client) = viewer.client() else { break };
        requests.spawn(async move {
            let request = DescribeLogDirsRequest { topics: topics(), include_activity: true };
            let response = timeout(RESPONSE_TIMEOUT, client.send_to(id, &request)).await.ok()?.ok()?;
            Some((id, response.results.into_iter().next()?))
        });
    }
    while let Some(response) = requests.join_next().await {
        responses.extend(response.ok().flatten());
    }
    responses
}

impl Snapshot {
    /// Returns the seconds since the last contact with a controller, if the metadata is stale.
    pub(super) fn stale_seconds(&self) -> Option<f64> {
        self.stale.map(|age| age.as_secs_f64())
    }

    fn apply_responses(
        &mut self,
        responses: SortedMap<BrokerId, DescribeLogDirsResult>,
        last: Option<&Self>,
    ) {
        let image = self.image.clone();
        for topic in image.topics() {
            let before = last.and_then(|last| last.topic_stats.get(&topic.id));
            let mut baselines = before.map(|stats| stats.baselines.clone()).unwrap_or_default();
            baselines.resize(topic.partitions.len(), None);
            // Start from the previous values, which remain in place if a leader does not respond.
            let known = |index: i32| before?.partitions.get(usize::try_from(index).ok()?).copied();
            let partitions = (0..topic.partition_count()).map(|index| known(index).unwrap_or_default());
            self.topic_stats.insert(
                topic.id,
                TopicStats { partitions: partitions.collect(), baselines, ..TopicStats::default() },
            );
        }
        let mut bytes = SortedMap::new();
        for (id, response) in responses {
            let activity = response.activity.first();
            bytes.insert(id, activity.map_or((0, 0), |a| (a.produced_bytes, a.fetched_bytes)));
            let known = |bytes: i64| (bytes >= 0).then_some(bytes);
            self.brokers.insert(
                id,
                BrokerActivity {
                    connections: activity.map(|activity| activity.connections),
                    disk_total_bytes: known(response.total_bytes),
                    disk_available_bytes: known(response.usable_bytes),
                    store_error: activity
                        .map(|a| a.store_trouble.clone())
                        .filter(|reason| !reason.is_empty()),
                    ..BrokerActivity::default()
                },
            );
            for topic in &response.topics {
                let Some(stats) =
                    image.topic(&topic.name).and_then(|known| self.topic_stats.get_mut(&known.id))
                else {
                    continue;
                };
                for partition in topic.partitions.iter().filter(|partition| partition.high_watermark >= 0) {
                    let index = usize::try_from(partition.partition_index).unwrap_or(usize::MAX);
                    if let Some(known) = stats.partitions.get_mut(index) {
                        *known = (partition.high_watermark, partition.partition_size);
                        stats.baselines[index].get_or_insert(partition.high_watermark);
                    }
                    if let Some(tiers) = Tiers::of(&partition.tiers) {
                        stats.tiers.insert(partition.partition_index, tiers);
                    }
                }
            }
        }
        self.update_rates(bytes, last);
    }

    /// Computes the rates relative to the oldest retained totals.
    fn update_rates(&mut self, bytes: SortedMap<BrokerId, (i64, i64)>, last: Option<&Self>) {
        let now = Instant::now();
        let sum = |stats: &TopicStats| {
            stats
                .partitions
                .iter()
                .zip(&stats.baselines)
                .map(|((end, _), baseline)| end - baseline.unwrap_or(0))
                .sum()
        };
        let topics = self.topic_stats.iter().map(|(id, stats)| (*id, sum(stats))).collect();
        let totals = Totals { at: now, topics: Arc::new(topics), brokers: Arc::new(bytes) };
        self.totals = last.map(|last| last.totals.clone()).unwrap_or_default();
        // Discard totals from before an idle period, because they would not give a current rate.
        self.totals.retain(|before| now - before.at < RESPONSE_TIMEOUT * 10);
        let mut point = ThroughputSample {
            timestamp: Clock::wall().0,
            records_per_second: 0.0,
            produced_bytes_per_second: 0.0,
            fetched_bytes_per_second: 0.0,
        };
        let before = self.totals.front().cloned();
        let has_rates = before.is_some();
        let per_second = |now: i64, before: i64, seconds: f64| (now - before).max(0) as f64 / seconds;
        if let Some(before) = before {
            let seconds = (now - before.at).as_secs_f64().max(0.001);
            for (id, stats) in &mut self.topic_stats {
                let Some(earlier) = before.topics.get(id) else { continue };
                stats.records_per_second = per_second(totals.topics[id], *earlier, seconds);
                if !self.image.topic_by_id(*id).is_some_and(|topic| topic.is_internal()) {
                    point.records_per_second += stats.records_per_second;
                }
            }
            for (id, broker) in &mut self.brokers {
                let Some(earlier) = before.brokers.get(id) else { continue };
                let (produced, fetched) = totals.brokers[id];
                broker.produced_bytes_per_second = per_second(produced, earlier.0, seconds);
                broker.fetched_bytes_per_second = per_second(fetched, earlier.1, seconds);
                point.produced_bytes_per_second += broker.produced_bytes_per_second;
                point.fetched_bytes_per_second += broker.fetched_bytes_per_second;
            }
        }
        for stats in self.topic_stats.values_mut() {
            stats.bytes = stats.partitions.iter().map(|(_, bytes)| bytes).sum();
        }
        self.totals.push_back(totals);
        if self.totals.len() > RATE_WINDOW_SNAPSHOTS {
            self.totals.pop_front();
        }
        self.throughput = has_rates.then_some(point);
    }
}
