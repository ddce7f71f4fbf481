//! The groups of all brokers, each with its lag.

use super::committed::{self, TopicNames};
use super::lag::{self, Committed, Lag};
use super::share::{self, Progress, SHARE};
use crate::CliError;
use crate::client::Client;
use crate::offsets::PartitionName;
use highwater_client::ClientError;
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::ListGroupsRequest;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};
use tokio::task::JoinSet;

/// A group as its coordinator lists it, with its lag.
#[derive(Clone, Debug, Serialize)]
pub struct ListedGroup {
    /// The group's id.
    pub group: String,
    /// Kafka's name of its state, such as `Stable`.
    pub state: String,
    /// `classic`, `consumer`, `streams` or `share`.
    #[serde(rename = "type")]
    pub group_type: String,
    /// The protocol type of its members, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// The group's coordinator.
    pub coordinator: i32,
    /// Unprocessed records in all partitions; `null` if nothing is committed, or the lag is unknown.
    pub lag: Option<i64>,
    /// The age of the oldest unprocessed record; `null` if nothing is committed, or the age is unknown.
    pub lag_seconds: Option<f64>,
    /// The lag in each topic for which the group has committed offsets.
    pub topics: Vec<TopicLag>,
}

/// A group's lag in one topic.
#[derive(Clone, Debug, Serialize)]
pub struct TopicLag {
    /// The topic's name.
    pub topic: String,
    /// How far the group is behind in this topic.
    #[serde(flatten)]
    pub lag: Lag,
}

/// Lists the groups of all brokers, sorted by name and optionally filtered by state. Calls `on_error` for offsets that
/// cannot be read.
pub async fn listing(
    cluster: &Client,
    state: Option<&str>,
    on_error: impl Fn(CliError),
) -> Result<Vec<ListedGroup>, CliError> {
    let states_filter = state.map(str::to_owned).into_iter().collect();
    let request = ListGroupsRequest { states_filter, ..Default::default() };
    if cluster.brokers().is_empty() {
        // A starting broker lists no brokers. Report the cause instead of an empty list of groups.
        cluster
            .refresh(None)
            .await
            .map_err(|error| CliError::call("the brokers cannot be listed", &error))?;
    }
    let current_broker = AtomicI32::new(NO_BROKER);
    let listed = cluster.retry(|| list(cluster, &request, &current_broker)).await;
    let mut groups = listed.map_err(|error| match current_broker.load(Relaxed) {
        NO_BROKER => CliError::call("the brokers cannot be listed", &error),
        broker => CliError::call(format!("the groups of broker {broker} cannot be listed"), &error),
    })?;
    // Brokers before version 4 do not filter.
    groups.retain(|group| state.is_none_or(|state| group.state.eq_ignore_ascii_case(state)));
    add_lag(cluster, &mut groups, on_error).await?;
    groups.sort_by(|a, b| a.group.cmp(&b.group));
    Ok(groups)
}

/// No broker has this id.
const NO_BROKER: i32 = -1;

/// Queries every broker, and stores the current one in `current_broker`. After a transient error the caller restarts
/// the whole listing: a failed broker's groups move to other coordinators, which need a moment to load them.
async fn list(
    cluster: &Client,
    request: &ListGroupsRequest,
    current_broker: &AtomicI32,
) -> Result<Vec<ListedGroup>, ClientError> {
    current_broker.store(NO_BROKER, Relaxed);
    let mut groups = Vec::new();
    for broker in cluster.refresh(Some(&[])).await?.brokers {
        let coordinator = BrokerId(broker.node_id);
        current_broker.store(coordinator.0, Relaxed);
        let response = cluster.send_to(coordinator, request).await?;
        if response.error_code.is_error() {
            return Err(ClientError::kafka(response.error_code));
        }
        groups.extend(response.groups.into_iter().map(|group| ListedGroup {
            group: group.group_id,
            state: group.group_state,
            group_type: group.group_type,
            protocol_type: group.protocol_type,
            coordinator: coordinator.0,
            lag: None,
            lag_seconds: None,
            topics: Vec::new(),
        }));
    }
    Ok(groups)
}

/// Fetches the offsets of all groups concurrently, and then the end offsets of their partitions.
async fn add_lag(
    cluster: &Client,
    groups: &mut [ListedGroup],
    on_error: impl Fn(CliError),
) -> Result<(), CliError> {
    let mut requests = JoinSet::new();
    let names = Arc::new(TopicNames::default());
    for group in groups.iter() {
        let (cluster, name) = (cluster.clone(), group.group.clone());
        let names = names.clone();
        let is_share = group.group_type.eq_ignore_ascii_case(SHARE);
        requests.spawn(async move {
            let read = match is_share {
                true => share::progress(&cluster, &name).await.map(GroupProgress::Shared),
                false => committed::offsets_with(&cluster, &name, &names).await.map(GroupProgress::Committed),
            };
            (read, name)
        });
    }
    let mut committed = SortedMap::new();
    let mut shared = SortedMap::new();
    while let Some(response) = requests.join_next().await {
        match response.map_err(CliError::new)? {
            (Ok(GroupProgress::Committed(offsets)), name) => drop(committed.insert(name, offsets)),
            (Ok(GroupProgress::Shared(of_group)), name) => drop(shared.insert(name, of_group)),
            // One failure must not hide the other groups.
            (Err(error), _) => on_error(error),
        }
    }
    let mut lags = lag::lags(cluster, &committed).await?;
    match share::lags(cluster, shared).await {
        Ok(of_shared) => lags.extend(of_shared),
        Err(error) => on_error(error),
    }
    for group in groups {
        let mut topics: SortedMap<&str, Lag> = SortedMap::new();
        for (topic_partition, lag) in lags.get(&group.group).into_iter().flatten() {
            let of_topic = topics.entry(&topic_partition.topic).or_insert(Lag::new(0, None));
            *of_topic = of_topic.and(*lag);
        }
        let all = topics.values().copied().reduce(Lag::and);
        group.lag = all.and_then(|lag| lag.records);
        group.lag_seconds = all.and_then(|lag| lag.seconds);
        let topics = topics.into_iter().map(|(topic, lag)| TopicLag { topic: topic.to_owned(), lag });
        group.topics = topics.collect();
    }
    Ok(())
}

/// The committed offsets of a consumer group, or the progress of a share group.
enum GroupProgress {
    Committed(Committed),
    Shared(SortedMap<PartitionName, Progress>),
}
