//! The cluster at one moment: the node's own metadata, and what each broker says that it does. One request a broker and
//! second, however many browsers look.

use super::sums::Sums;
use super::viewer::{ANSWER_MAX, Viewer};
use highwater_broker::node::Node;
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

/// Rates are those of the last so many looks.
const RATED_LOOKS: usize = 5;

/// How many looks the charts go back.
pub(super) const HISTORY_MAX: usize = 300;

/// The cluster at one moment.
#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) image: Arc<MetadataImage>,
    /// For how long no controller was heard from, if that is so long that the image may be wrong.
    pub(super) stale: Option<Duration>,
    pub(super) sums: Arc<Sums>,
    pub(super) controller: Option<BrokerId>,
    pub(super) voters: Vec<BrokerId>,
    /// By broker; those that did not answer are not here.
    pub(super) brokers: SortedMap<BrokerId, Activity>,
    pub(super) flows: SortedMap<TopicId, Flow>,
    pub(super) history: VecDeque<Point>,
    totals: VecDeque<Totals>,
}

/// What a broker told of itself.
#[derive(Clone, Debug, Default)]
pub(super) struct Activity {
    pub(super) connections: Option<i64>,
    pub(super) disk_total_bytes: Option<i64>,
    pub(super) disk_available_bytes: Option<i64>,
    pub(super) produced_bytes_per_second: f64,
    pub(super) fetched_bytes_per_second: f64,
    /// Why it cannot use the object store.
    pub(super) store_trouble: Option<String>,
}

/// What goes through a topic.
#[derive(Clone, Debug, Default)]
pub(super) struct Flow {
    pub(super) records_per_second: f64,
    /// On one replica.
    pub(super) bytes: i64,
    /// High watermark and size, by partition.
    pub(super) partitions: Vec<(i64, i64)>,
    /// Of the partitions that use the object store, and whose leaders have just answered.
    pub(super) tiers: SortedMap<i32, Tiers>,
}

/// One point of the charts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Point {
    pub(super) timestamp: i64,
    pub(super) records_per_second: f64,
    pub(super) produced_bytes_per_second: f64,
    pub(super) fetched_bytes_per_second: f64,
}

/// Time in milliseconds, then records, produced bytes and fetched bytes per second; `null` where a person may not know.
pub(super) type Row = [Option<f64>; 4];

impl Point {
    /// As the page gets it.
    pub(super) fn row(&self) -> Row {
        let Self { timestamp, records_per_second, produced_bytes_per_second, fetched_bytes_per_second } =
            *self;
        [timestamp as f64, records_per_second, produced_bytes_per_second, fetched_bytes_per_second].map(Some)
    }
}

/// Running totals, from which rates follow.
#[derive(Clone, Debug)]
struct Totals {
    at: Instant,
    /// The sum of a topic's high watermarks.
    topics: Arc<SortedMap<TopicId, i64>>,
    /// Bytes produced and fetched.
    brokers: Arc<SortedMap<BrokerId, (i64, i64)>>,
}

/// Takes the next look, while the node runs.
pub(super) async fn look(viewer: Weak<Viewer>, last: Option<Arc<Snapshot>>) -> Option<Snapshot> {
    let viewer = viewer.upgrade()?;
    let node = viewer.node().ok()?;
    let answers = answers(&node, &viewer).await;
    let image = node.image();
    let counted = last.as_ref().filter(|last| Arc::ptr_eq(&last.image, &image));
    let mut snapshot = Snapshot {
        sums: counted.map_or_else(|| Arc::new(Sums::of(&image, |_| true)), |last| last.sums.clone()),
        image,
        stale: node.controller().staleness(),
        controller: node.controller().active_controller(),
        voters: node.controller().voters().iter().map(|(id, _)| id).collect(),
        brokers: SortedMap::new(),
        flows: SortedMap::new(),
        history: VecDeque::new(),
        totals: VecDeque::new(),
    };
    snapshot.take(answers, last.as_deref());
    Some(snapshot)
}

/// What each broker says: this one directly, the others over the network, all at once.
async fn answers(node: &Arc<Node>, viewer: &Viewer) -> SortedMap<BrokerId, DescribeLogDirsResult> {
    let image = node.image();
    let mut answers = SortedMap::new();
    if node.roles().broker {
        answers.insert(node.id(), highwater_broker::api::log_dir(node, None, true));
    }
    let others =
        image.brokers().filter(|(id, broker)| *id != node.id() && broker.state != BrokerState::Fenced);
    let mut asked = JoinSet::new();
    for (id, _) in others {
        let Ok(client) = viewer.client() else { break };
        asked.spawn(async move {
            let request = DescribeLogDirsRequest { topics: None, include_activity: true };
            let answer = timeout(ANSWER_MAX, client.send_to(id, &request)).await.ok()?.ok()?;
            Some((id, answer.results.into_iter().next()?))
        });
    }
    while let Some(answer) = asked.join_next().await {
        answers.extend(answer.ok().flatten());
    }
    answers
}

impl Snapshot {
    /// For how long the node has heard from no controller, once that is too long.
    pub(super) fn stale_seconds(&self) -> Option<f64> {
        self.stale.map(|silence| silence.as_secs_f64())
    }

    fn take(&mut self, answers: SortedMap<BrokerId, DescribeLogDirsResult>, last: Option<&Self>) {
        let image = self.image.clone();
        for topic in image.topics() {
            let before = last.and_then(|last| last.flows.get(&topic.id)).map(|flow| &flow.partitions);
            // Who does not answer has not lost anything: what was known before holds.
            let known = |index: i32| before?.get(usize::try_from(index).ok()?).copied();
            let partitions = (0..topic.partition_count()).map(|index| known(index).unwrap_or_default());
            self.flows.insert(topic.id, Flow { partitions: partitions.collect(), ..Flow::default() });
        }
        let mut bytes = SortedMap::new();
        for (id, answer) in answers {
            let activity = answer.activity.first();
            bytes.insert(id, activity.map_or((0, 0), |a| (a.produced_bytes, a.fetched_bytes)));
            let known = |bytes: i64| (bytes >= 0).then_some(bytes);
            self.brokers.insert(
                id,
                Activity {
                    connections: activity.map(|activity| activity.connections),
                    disk_total_bytes: known(answer.total_bytes),
                    disk_available_bytes: known(answer.usable_bytes),
                    store_trouble: activity.map(|a| a.store_trouble.clone()).filter(|why| !why.is_empty()),
                    ..Activity::default()
                },
            );
            for topic in &answer.topics {
                let Some(flow) = image.topic(&topic.name).and_then(|known| self.flows.get_mut(&known.id))
                else {
                    continue;
                };
                for partition in topic.partitions.iter().filter(|partition| partition.high_watermark >= 0) {
                    let index = usize::try_from(partition.partition_index).unwrap_or(usize::MAX);
                    if let Some(known) = flow.partitions.get_mut(index) {
                        *known = (partition.high_watermark, partition.partition_size);
                    }
                    if let Some(tiers) = Tiers::of(&partition.tiers) {
                        flow.tiers.insert(partition.partition_index, tiers);
                    }
                }
            }
        }
        self.rate(bytes, last);
    }

    /// Compares with some looks ago.
    fn rate(&mut self, bytes: SortedMap<BrokerId, (i64, i64)>, last: Option<&Self>) {
        let now = Instant::now();
        let sum = |flow: &Flow| flow.partitions.iter().map(|(end, _)| end).sum();
        let topics = self.flows.iter().map(|(id, flow)| (*id, sum(flow))).collect();
        let totals = Totals { at: now, topics: Arc::new(topics), brokers: Arc::new(bytes) };
        self.totals = last.map(|last| last.totals.clone()).unwrap_or_default();
        // Somebody looks again after a while: what happened meanwhile is no rate of now.
        self.totals.retain(|before| now - before.at < ANSWER_MAX * 10);
        let mut point = Point {
            timestamp: Clock::wall().0,
            records_per_second: 0.0,
            produced_bytes_per_second: 0.0,
            fetched_bytes_per_second: 0.0,
        };
        let before = self.totals.front().cloned();
        let is_rated = before.is_some();
        let per_second = |now: i64, before: i64, seconds: f64| (now - before).max(0) as f64 / seconds;
        if let Some(before) = before {
            let seconds = (now - before.at).as_secs_f64().max(0.001);
            for (id, flow) in &mut self.flows {
                let Some(earlier) = before.topics.get(id) else { continue };
                flow.records_per_second = per_second(totals.topics[id], *earlier, seconds);
                if !self.image.topic_by_id(*id).is_some_and(|topic| topic.is_internal()) {
                    point.records_per_second += flow.records_per_second;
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
        for flow in self.flows.values_mut() {
            flow.bytes = flow.partitions.iter().map(|(_, bytes)| bytes).sum();
        }
        self.totals.push_back(totals);
        if self.totals.len() > RATED_LOOKS {
            self.totals.pop_front();
        }
        self.history = last.map(|last| last.history.clone()).unwrap_or_default();
        if is_rated {
            self.history.push_back(point);
        }
        if self.history.len() > HISTORY_MAX {
            self.history.pop_front();
        }
    }
}
