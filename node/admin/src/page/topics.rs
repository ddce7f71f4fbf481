//! The topic list and the partition grid of one topic. Responses contain only the requested rows.

use super::cluster::{Snapshot, TopicStats};
use super::groups::Groups;
use super::live::View;
use super::log_start_offsets::LogStartOffsets;
use super::permissions::{self, AllowedActions};
use super::shared::{Subscription, next};
use super::viewer::Viewer;
use highwater_core::ids::{BrokerId, PartitionIndex, TopicPartition};
use highwater_core::metadata::{ConfigResource, MetadataImage, PartitionState, Topic};
use highwater_core::security::{Operation, Resource};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::CliError;
use highwater_operations::groups::lag::Lag;
use highwater_operations::tiers::{StoreUse, Tiers};
use highwater_records::filter::SearchText;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::sync::Arc;

/// Maximum number of rows in a response.
const ROWS_MAX: usize = 500;

/// The filter, sort order and row range of a list.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct ListQuery {
    from: usize,
    count: Option<usize>,
    /// A substring that the name must contain.
    find: SearchText,
    pub(super) sort: Option<Sort>,
    /// By default, text ascends and numbers descend.
    order: Option<Order>,
    /// Whether to include internal topics.
    internal: bool,
    /// For the group list: selects only groups with members, or only those without.
    pub(super) members: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Sort {
    #[default]
    Name,
    Rate,
    Size,
    Lag,
    #[serde(rename = "trouble")]
    Faults,
    Partitions,
    Records,
    State,
    LagSeconds,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Order {
    Asc,
    Desc,
}

impl ListQuery {
    /// Returns the rows within this window. The caller has sorted `rows` in the default order of the sort key.
    pub(super) fn select<T>(&self, mut rows: Vec<T>) -> Vec<T> {
        let default_order = match self.sort.unwrap_or_default() {
            Sort::Name | Sort::State => Order::Asc,
            _ => Order::Desc,
        };
        if self.order.is_some_and(|order| order != default_order) {
            rows.reverse();
        }
        let count = self.count.unwrap_or(100).min(ROWS_MAX);
        rows.into_iter().skip(self.from).take(count).collect()
    }

    pub(super) const fn from(&self) -> usize {
        self.from
    }

    pub(super) fn matches_name(&self, name: &str) -> bool {
        self.find.is_in_text(name)
    }
}

#[derive(Debug)]
pub(super) struct Topics {
    window: ListQuery,
    cluster: Subscription<Snapshot>,
    groups: Subscription<Groups>,
    start_offsets: Subscription<LogStartOffsets>,
    viewer: Arc<Viewer>,
}

#[derive(Serialize)]
pub(super) struct TopicsResponse {
    /// The time since the last contact with a controller, if the metadata is stale.
    stale_seconds: Option<f64>,
    /// The number of matching topics.
    total: usize,
    from: usize,
    topics: Vec<TopicRow>,
}

#[derive(Serialize)]
struct TopicRow {
    name: String,
    internal: bool,
    partitions: i32,
    replicas: usize,
    records: Option<i64>,
    records_per_second: f64,
    bytes: Option<i64>,
    under_replicated: usize,
    offline: usize,
    /// Only the topic's own overrides.
    settings: SortedMap<String, String>,
    groups: Vec<ConsumingGroup>,
}

/// A group that has committed offsets of the topic.
#[derive(Clone, Debug, Serialize)]
struct ConsumingGroup {
    group: String,
    #[serde(flatten)]
    lag: Lag,
}

impl Topics {
    pub(super) fn new(viewer: &Arc<Viewer>, window: ListQuery) -> Self {
        Self {
            window,
            cluster: viewer.cluster.subscribe(),
            groups: viewer.groups.subscribe(),
            start_offsets: viewer.start_offsets.subscribe(),
            viewer: viewer.clone(),
        }
    }
}

impl View for Topics {
    type Update = TopicsResponse;

    async fn next(&mut self) -> Result<TopicsResponse, CliError> {
        let cluster = next(&mut self.cluster).await.ok_or_else(super::node_stopping)?;
        let start_offsets = LogStartOffsets::latest(&mut self.start_offsets).await;
        let viewer = &*self.viewer;
        let can_see_sizes = viewer.can_describe_cluster();
        let groups = self.groups.borrow().clone();
        let groups = groups.map(|groups| groups.filtered_for(viewer));
        let readers = groups.as_deref().map(readers).unwrap_or_default();
        let empty_stats = TopicStats::default();
        let is_selected = |topic: &&Arc<Topic>| {
            self.window.matches_name(&topic.name)
                && (self.window.internal || !topic.is_internal())
                && viewer.can_describe_topic(&topic.name)
        };
        let mut topics: Vec<_> = cluster.image.topics().filter(is_selected).collect();
        let stats = |topic: &Topic| cluster.topic_stats.get(&topic.id).unwrap_or(&empty_stats);
        match self.window.sort.unwrap_or_default() {
            Sort::Name | Sort::State | Sort::LagSeconds => {}
            Sort::Partitions => topics.sort_by_key(|topic| Reverse(topic.partition_count())),
            Sort::Records => {
                topics.sort_by_cached_key(|topic| Reverse(start_offsets.records(topic.id, stats(topic))));
            }
            Sort::Rate => {
                topics.sort_by(|a, b| stats(b).records_per_second.total_cmp(&stats(a).records_per_second));
            }
            Sort::Size => topics.sort_by_key(|topic| Reverse(can_see_sizes.then_some(stats(topic).bytes))),
            Sort::Lag => {
                let lag = |topic: &&Arc<Topic>| {
                    let readers = readers.get(&*topic.name);
                    readers.and_then(|groups| groups.iter().filter_map(|group| group.lag.records).max())
                };
                topics.sort_by_key(|topic| Reverse(lag(topic)));
            }
            Sort::Faults => topics.sort_by_key(|topic| Reverse(fault_counts(topic))),
        }
        let total = topics.len();
        let row = |topic: &Arc<Topic>| {
            let (offline, under_replicated) = fault_counts(topic);
            TopicRow {
                name: topic.name.to_string(),
                internal: topic.is_internal(),
                partitions: topic.partition_count(),
                replicas: topic.partitions.values().map(|state| state.replicas.len()).max().unwrap_or(0),
                records_per_second: stats(topic).records_per_second,
                records: start_offsets.records(topic.id, stats(topic)),
                bytes: can_see_sizes.then_some(stats(topic).bytes),
                under_replicated,
                offline,
                settings: settings(viewer, &cluster.image, topic),
                groups: readers.get(&*topic.name).cloned().unwrap_or_default(),
            }
        };
        let topics = self.window.select(topics).into_iter().map(row).collect();
        Ok(TopicsResponse { stale_seconds: cluster.stale_seconds(), total, from: self.window.from, topics })
    }
}

/// Returns the numbers of offline and of under-replicated partitions.
fn fault_counts(topic: &Topic) -> (usize, usize) {
    let states = topic.partitions.values();
    states.fold((0, 0), |(offline, under_replicated), state| {
        let is_under_replicated = state.is_under_replicated();
        (offline + usize::from(state.leader.is_none()), under_replicated + usize::from(is_under_replicated))
    })
}

fn settings(viewer: &Viewer, image: &MetadataImage, topic: &Topic) -> SortedMap<String, String> {
    if !viewer.allows(Operation::DescribeConfigs, Resource::topic(&topic.name)) {
        return SortedMap::new();
    }
    let set = image.config(&ConfigResource::Topic(topic.id)).iter();
    set.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Returns the groups that consume each topic, by descending lag.
fn readers(groups: &Groups) -> SortedMap<&str, Vec<ConsumingGroup>> {
    let mut readers: SortedMap<&str, Vec<ConsumingGroup>> = SortedMap::new();
    for group in &groups.groups {
        for topic in &group.topics {
            let reading = ConsumingGroup { group: group.group.clone(), lag: topic.lag };
            readers.entry(&topic.topic).or_default().push(reading);
        }
    }
    readers.values_mut().for_each(|groups| groups.sort_by_key(|group| Reverse(group.lag.records)));
    readers
}

/// The view of one topic, with each partition's leader and in-sync replicas.
#[derive(Debug)]
pub(super) struct Partitions {
    topic: String,
    window: ListQuery,
    cluster: Subscription<Snapshot>,
    groups: Subscription<Groups>,
    start_offsets: Subscription<LogStartOffsets>,
    viewer: Arc<Viewer>,
}

#[derive(Serialize)]
pub(super) struct PartitionsResponse {
    stale_seconds: Option<f64>,
    topic: String,
    id: String,
    #[serde(rename = "may")]
    allowed_actions: AllowedActions,
    /// The columns of the grid.
    nodes: Vec<i32>,
    records: Option<i64>,
    records_per_second: f64,
    bytes: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_store: Option<ObjectStoreTotals>,
    settings: SortedMap<String, String>,
    groups: Vec<ConsumingGroup>,
    total: usize,
    from: usize,
    partitions: Vec<PartitionRow>,
}

#[derive(Serialize)]
struct PartitionRow {
    partition: i32,
    leader: Option<i32>,
    leader_epoch: i32,
    replicas: Vec<i32>,
    isr: Vec<i32>,
    high_watermark: i64,
    bytes: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_store: Option<Tiers>,
}

/// A topic's totals in the object store.
#[derive(Serialize)]
struct ObjectStoreTotals {
    #[serde(rename = "use")]
    store_use: StoreUse,
    store_bytes: u64,
    /// This field and `upload_lag_seconds` are `null` unless every leader has responded.
    upload_lag_bytes: Option<u64>,
    upload_lag_seconds: Option<f64>,
}

impl ObjectStoreTotals {
    fn of(image: &MetadataImage, topic: &Topic, stats: &TopicStats) -> Option<Self> {
        let store_use = stats.tiers.values().next()?.store_use;
        let at = |index: &PartitionIndex| TopicPartition { topic_id: topic.id, partition: *index };
        let pointers = topic.partitions.iter().filter_map(|(index, _)| image.pointer(at(index)));
        let reported = || topic.partitions.iter().map(|(index, _)| stats.tiers.get(&index.0));
        Some(Self {
            store_use,
            store_bytes: pointers.map(|pointer| pointer.bytes).sum(),
            upload_lag_bytes: reported().map(|tiers| Some(tiers?.upload_lag_bytes)).sum(),
            upload_lag_seconds: reported()
                .try_fold(0.0, |longest, tiers| Some(tiers?.upload_lag_seconds?.max(longest))),
        })
    }
}

impl Partitions {
    pub(super) fn new(viewer: &Arc<Viewer>, topic: String, window: ListQuery) -> Self {
        Self {
            topic,
            window,
            cluster: viewer.cluster.subscribe(),
            groups: viewer.groups.subscribe(),
            start_offsets: viewer.start_offsets.subscribe(),
            viewer: viewer.clone(),
        }
    }
}

impl View for Partitions {
    type Update = PartitionsResponse;

    async fn next(&mut self) -> Result<PartitionsResponse, CliError> {
        let cluster = next(&mut self.cluster).await.ok_or_else(super::node_stopping)?;
        let start_offsets = LogStartOffsets::latest(&mut self.start_offsets).await;
        let viewer = &*self.viewer;
        let can_see_sizes = viewer.can_describe_cluster();
        let groups = self.groups.borrow().clone();
        let groups = groups.map(|groups| groups.filtered_for(viewer));
        viewer.require(Operation::Describe, Resource::topic(&self.topic))?;
        let image = &cluster.image;
        let topic = image
            .topic(&self.topic)
            .ok_or_else(|| CliError::not_found(format!("there is no topic {}", self.topic)))?;
        let empty_stats = TopicStats::default();
        let stats = cluster.topic_stats.get(&topic.id).unwrap_or(&empty_stats);
        let of_topic = topic.partitions.values().flat_map(|state| &state.replicas).copied();
        let nodes: SortedSet<BrokerId> = image.brokers().map(|(id, _)| id).chain(of_topic).collect();
        let rows = topic.partitions.iter().collect();
        let readers = groups.as_deref().map(readers).unwrap_or_default();
        let row = |partition| {
            let row = partition_row(partition, stats);
            if can_see_sizes { row } else { PartitionRow { bytes: None, object_store: None, ..row } }
        };
        Ok(PartitionsResponse {
            stale_seconds: cluster.stale_seconds(),
            topic: self.topic.clone(),
            id: highwater_protocol::Uuid(topic.id.0).to_string(),
            nodes: nodes.into_iter().map(|id| id.0).collect(),
            records_per_second: stats.records_per_second,
            allowed_actions: permissions::on_topic(viewer, &self.topic),
            records: start_offsets.records(topic.id, stats),
            bytes: can_see_sizes.then_some(stats.bytes),
            object_store: if can_see_sizes { ObjectStoreTotals::of(image, topic, stats) } else { None },
            settings: settings(viewer, image, topic),
            groups: readers.get(&*self.topic).cloned().unwrap_or_default(),
            total: topic.partitions.len(),
            from: self.window.from,
            partitions: self.window.select(rows).into_iter().map(row).collect(),
        })
    }
}

fn partition_row((index, state): (&PartitionIndex, &PartitionState), stats: &TopicStats) -> PartitionRow {
    let known = usize::try_from(index.0).ok().and_then(|at| stats.partitions.get(at));
    let (high_watermark, bytes) = known.copied().unwrap_or_default();
    let ids = |ids: &[BrokerId]| ids.iter().map(|id| id.0).collect();
    PartitionRow {
        partition: index.0,
        leader: state.leader.map(|id| id.0),
        leader_epoch: state.leader_epoch.0,
        replicas: ids(&state.replicas),
        isr: ids(&state.isr),
        high_watermark,
        bytes: Some(bytes),
        object_store: stats.tiers.get(&index.0).copied(),
    }
}
