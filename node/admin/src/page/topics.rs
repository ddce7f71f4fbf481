//! Topics, and the partitions of one of them by node. Only the rows that a browser shows are sent.

use super::cluster::{Flow, Snapshot};
use super::groups::Groups;
use super::live::View;
use super::may::{self, May};
use super::shared::{Seen, next};
use super::starts::Starts;
use super::viewer::Viewer;
use highwater_core::ids::{BrokerId, PartitionIndex, TopicPartition};
use highwater_core::metadata::{ConfigResource, MetadataImage, PartitionState, Topic};
use highwater_core::security::{Operation, Resource};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::CliError;
use highwater_operations::groups::lag::Lag;
use highwater_operations::tiers::{StoreUse, Tiers};
use highwater_records::filter::Sought;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::sync::Arc;

/// The most rows of one answer.
const ROWS_MAX: usize = 500;

/// Which rows a browser shows.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Window {
    from: usize,
    count: Option<usize>,
    /// Text in the name.
    find: Sought,
    sort: Sort,
    /// Topics that the cluster keeps for itself, too.
    internal: bool,
    /// Of groups: only those with members, or only those without.
    pub(super) members: Option<bool>,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Sort {
    #[default]
    Name,
    Rate,
    Size,
    Lag,
    Trouble,
}

impl Window {
    /// The rows of many that are shown.
    pub(super) fn of<T>(&self, rows: Vec<T>) -> Vec<T> {
        let count = self.count.unwrap_or(100).min(ROWS_MAX);
        rows.into_iter().skip(self.from).take(count).collect()
    }

    pub(super) const fn from(&self) -> usize {
        self.from
    }

    pub(super) fn finds(&self, name: &str) -> bool {
        self.find.is_in_text(name)
    }
}

#[derive(Debug)]
pub(super) struct Topics {
    window: Window,
    cluster: Seen<Snapshot>,
    groups: Seen<Groups>,
    starts: Seen<Starts>,
    viewer: Arc<Viewer>,
}

#[derive(Serialize)]
pub(super) struct TopicsLook {
    /// For how long this node has heard from no controller.
    stale_seconds: Option<f64>,
    /// How many there are that match.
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
    /// Only those that the topic itself sets.
    settings: SortedMap<String, String>,
    groups: Vec<ReadingGroup>,
}

/// A group that has committed offsets of the topic.
#[derive(Clone, Debug, Serialize)]
struct ReadingGroup {
    group: String,
    #[serde(flatten)]
    lag: Lag,
}

impl Topics {
    pub(super) fn new(viewer: &Arc<Viewer>, window: Window) -> Self {
        Self {
            window,
            cluster: viewer.cluster.look(),
            groups: viewer.groups.look(),
            starts: viewer.starts.look(),
            viewer: viewer.clone(),
        }
    }
}

impl View for Topics {
    type Look = TopicsLook;

    async fn next(&mut self) -> Result<TopicsLook, CliError> {
        let cluster = next(&mut self.cluster).await.ok_or_else(super::node_stopping)?;
        let starts = Starts::latest(&mut self.starts).await;
        let viewer = &*self.viewer;
        let shows_sizes = viewer.shows_cluster();
        let groups = self.groups.borrow().clone();
        let groups = groups.map(|groups| groups.seen_by(viewer));
        let readers = groups.as_deref().map(readers).unwrap_or_default();
        let none = Flow::default();
        let shown = |topic: &&Arc<Topic>| {
            self.window.finds(&topic.name)
                && (self.window.internal || !topic.is_internal())
                && viewer.shows_topic(&topic.name)
        };
        let mut topics: Vec<_> = cluster.image.topics().filter(shown).collect();
        let flow = |topic: &Topic| cluster.flows.get(&topic.id).unwrap_or(&none);
        match self.window.sort {
            Sort::Name => {}
            Sort::Rate => {
                topics.sort_by(|a, b| flow(b).records_per_second.total_cmp(&flow(a).records_per_second));
            }
            Sort::Size => topics.sort_by_key(|topic| Reverse(shows_sizes.then_some(flow(topic).bytes))),
            Sort::Lag => {
                let lag = |topic: &&Arc<Topic>| {
                    let readers = readers.get(&*topic.name);
                    readers.and_then(|groups| groups.iter().filter_map(|group| group.lag.records).max())
                };
                topics.sort_by_key(|topic| Reverse(lag(topic)));
            }
            Sort::Trouble => topics.sort_by_key(|topic| Reverse(trouble(topic))),
        }
        let total = topics.len();
        let row = |topic: &Arc<Topic>| {
            let (offline, under_replicated) = trouble(topic);
            TopicRow {
                name: topic.name.to_string(),
                internal: topic.is_internal(),
                partitions: topic.partition_count(),
                replicas: topic.partitions.values().map(|state| state.replicas.len()).max().unwrap_or(0),
                records_per_second: flow(topic).records_per_second,
                records: starts.records(topic.id, flow(topic)),
                bytes: shows_sizes.then_some(flow(topic).bytes),
                under_replicated,
                offline,
                settings: settings(viewer, &cluster.image, topic),
                groups: readers.get(&*topic.name).cloned().unwrap_or_default(),
            }
        };
        let topics = self.window.of(topics).into_iter().map(row).collect();
        Ok(TopicsLook { stale_seconds: cluster.stale_seconds(), total, from: self.window.from, topics })
    }
}

/// Offline partitions, and those that lack a replica.
fn trouble(topic: &Topic) -> (usize, usize) {
    let states = topic.partitions.values();
    states.fold((0, 0), |(offline, lacking), state| {
        let lacks = state.is_under_replicated();
        (offline + usize::from(state.leader.is_none()), lacking + usize::from(lacks))
    })
}

fn settings(viewer: &Viewer, image: &MetadataImage, topic: &Topic) -> SortedMap<String, String> {
    if !viewer.allows(Operation::DescribeConfigs, Resource::topic(&topic.name)) {
        return SortedMap::new();
    }
    let set = image.config(&ConfigResource::Topic(topic.id)).iter();
    set.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Who reads each topic, the latest first.
fn readers(groups: &Groups) -> SortedMap<&str, Vec<ReadingGroup>> {
    let mut readers: SortedMap<&str, Vec<ReadingGroup>> = SortedMap::new();
    for group in &groups.groups {
        for topic in &group.topics {
            let reading = ReadingGroup { group: group.group.clone(), lag: topic.lag };
            readers.entry(&topic.topic).or_default().push(reading);
        }
    }
    readers.values_mut().for_each(|groups| groups.sort_by_key(|group| Reverse(group.lag.records)));
    readers
}

/// One topic: who leads which partition, and who is in sync.
#[derive(Debug)]
pub(super) struct Partitions {
    topic: String,
    window: Window,
    cluster: Seen<Snapshot>,
    groups: Seen<Groups>,
    starts: Seen<Starts>,
    viewer: Arc<Viewer>,
}

#[derive(Serialize)]
pub(super) struct PartitionsLook {
    stale_seconds: Option<f64>,
    topic: String,
    id: String,
    may: May,
    /// The columns of the grid.
    nodes: Vec<i32>,
    records: Option<i64>,
    records_per_second: f64,
    bytes: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    object_store: Option<Stored>,
    settings: SortedMap<String, String>,
    groups: Vec<ReadingGroup>,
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

/// What the object store has of a whole topic.
#[derive(Serialize)]
struct Stored {
    #[serde(rename = "use")]
    store_use: StoreUse,
    store_bytes: u64,
    /// `null` unless every leader has answered, like the seconds.
    upload_lag_bytes: Option<u64>,
    upload_lag_seconds: Option<f64>,
}

impl Stored {
    fn of(image: &MetadataImage, topic: &Topic, flow: &Flow) -> Option<Self> {
        let store_use = flow.tiers.values().next()?.store_use;
        let at = |index: &PartitionIndex| TopicPartition { topic_id: topic.id, partition: *index };
        let pointers = topic.partitions.iter().filter_map(|(index, _)| image.pointer(at(index)));
        let told = || topic.partitions.iter().map(|(index, _)| flow.tiers.get(&index.0));
        Some(Self {
            store_use,
            store_bytes: pointers.map(|pointer| pointer.bytes).sum(),
            upload_lag_bytes: told().map(|tiers| Some(tiers?.upload_lag_bytes)).sum(),
            upload_lag_seconds: told()
                .try_fold(0.0, |longest, tiers| Some(tiers?.upload_lag_seconds?.max(longest))),
        })
    }
}

impl Partitions {
    pub(super) fn new(viewer: &Arc<Viewer>, topic: String, window: Window) -> Self {
        Self {
            topic,
            window,
            cluster: viewer.cluster.look(),
            groups: viewer.groups.look(),
            starts: viewer.starts.look(),
            viewer: viewer.clone(),
        }
    }
}

impl View for Partitions {
    type Look = PartitionsLook;

    async fn next(&mut self) -> Result<PartitionsLook, CliError> {
        let cluster = next(&mut self.cluster).await.ok_or_else(super::node_stopping)?;
        let starts = Starts::latest(&mut self.starts).await;
        let viewer = &*self.viewer;
        let shows_sizes = viewer.shows_cluster();
        let groups = self.groups.borrow().clone();
        let groups = groups.map(|groups| groups.seen_by(viewer));
        viewer.require(Operation::Describe, Resource::topic(&self.topic))?;
        let image = &cluster.image;
        let topic = image
            .topic(&self.topic)
            .ok_or_else(|| CliError::not_found(format!("there is no topic {}", self.topic)))?;
        let none = Flow::default();
        let flow = cluster.flows.get(&topic.id).unwrap_or(&none);
        let of_topic = topic.partitions.values().flat_map(|state| &state.replicas).copied();
        let nodes: SortedSet<BrokerId> = image.brokers().map(|(id, _)| id).chain(of_topic).collect();
        let rows = topic.partitions.iter().collect();
        let readers = groups.as_deref().map(readers).unwrap_or_default();
        let row = |partition| {
            let row = partition_row(partition, flow);
            if shows_sizes { row } else { PartitionRow { bytes: None, object_store: None, ..row } }
        };
        Ok(PartitionsLook {
            stale_seconds: cluster.stale_seconds(),
            topic: self.topic.clone(),
            id: highwater_protocol::Uuid(topic.id.0).to_string(),
            nodes: nodes.into_iter().map(|id| id.0).collect(),
            records_per_second: flow.records_per_second,
            may: may::on_topic(viewer, &self.topic),
            records: starts.records(topic.id, flow),
            bytes: shows_sizes.then_some(flow.bytes),
            object_store: if shows_sizes { Stored::of(image, topic, flow) } else { None },
            settings: settings(viewer, image, topic),
            groups: readers.get(&*self.topic).cloned().unwrap_or_default(),
            total: topic.partitions.len(),
            from: self.window.from,
            partitions: self.window.of(rows).into_iter().map(row).collect(),
        })
    }
}

fn partition_row((index, state): (&PartitionIndex, &PartitionState), flow: &Flow) -> PartitionRow {
    let known = usize::try_from(index.0).ok().and_then(|at| flow.partitions.get(at));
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
        object_store: flow.tiers.get(&index.0).copied(),
    }
}
