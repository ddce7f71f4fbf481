//! The groups of all brokers, each with its lag.

use super::committed::{self, TopicNames};
use super::lag::{self, Committed, Lag};
use super::share::{self, Progress, SHARE};
use crate::CliError;
use crate::client::Client;
use crate::offsets::Place;
use highwater_client::ClientError;
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::ListGroupsRequest;
use serde::Serialize;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering::Relaxed};
use tokio::task::JoinSet;

/// A group as its coordinator lists it, with what it is behind.
#[derive(Clone, Debug, Serialize)]
pub struct ListedGroup {
    /// The group's id.
    pub group: String,
    /// Kafka's name of its state, such as `Stable`.
    pub state: String,
    /// `classic`, `consumer`, `streams` or `share`.
    #[serde(rename = "type")]
    pub group_type: String,
    /// What its members speak, such as `consumer` or `connect`.
    pub protocol_type: String,
    /// The broker that coordinates it.
    pub coordinator: i32,
    /// Records that the group is not done with, over all partitions; `null` if nothing is committed, or that cannot be known.
    pub lag: Option<i64>,
    /// Age of the oldest of them; `null` likewise.
    pub lag_seconds: Option<f64>,
    /// What it has committed, by topic.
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

/// The groups of every broker by name: all, or those in one state. `tell` hears of offsets that cannot be read.
pub async fn listing(
    cluster: &Client,
    state: Option<&str>,
    tell: impl Fn(CliError),
) -> Result<Vec<ListedGroup>, CliError> {
    let states_filter = state.map(str::to_owned).into_iter().collect();
    let request = ListGroupsRequest { states_filter, ..Default::default() };
    if cluster.brokers().is_empty() {
        // A broker that is starting names none. That does not mean that there are no groups, and this call says why.
        cluster
            .refresh(None)
            .await
            .map_err(|error| CliError::call("the brokers cannot be listed", &error))?;
    }
    let asked = AtomicI32::new(NOBODY);
    let listed = cluster.retry(|| list(cluster, &request, &asked)).await;
    let mut groups = listed.map_err(|error| match asked.load(Relaxed) {
        NOBODY => CliError::call("the brokers cannot be listed", &error),
        broker => CliError::call(format!("the groups of broker {broker} cannot be listed"), &error),
    })?;
    // Brokers before version 4 do not filter.
    groups.retain(|group| state.is_none_or(|state| group.state.eq_ignore_ascii_case(state)));
    add_lag(cluster, &mut groups, tell).await?;
    groups.sort_by(|a, b| a.group.cmp(&b.group));
    Ok(groups)
}

/// No broker has this id.
const NOBODY: i32 = -1;

/// Asks every broker there is, beginning anew after an error that passes: the groups of one that dies go to others, and
/// whoever has just become a coordinator does not know them for a moment. `asked` is whom it asked last.
async fn list(
    cluster: &Client,
    request: &ListGroupsRequest,
    asked: &AtomicI32,
) -> Result<Vec<ListedGroup>, ClientError> {
    asked.store(NOBODY, Relaxed);
    let mut groups = Vec::new();
    for broker in cluster.refresh(Some(&[])).await?.brokers {
        let coordinator = BrokerId(broker.node_id);
        asked.store(coordinator.0, Relaxed);
        let answer = cluster.send_to(coordinator, request).await?;
        if answer.error_code.is_error() {
            return Err(ClientError::kafka(answer.error_code));
        }
        groups.extend(answer.groups.into_iter().map(|group| ListedGroup {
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

/// Asks for the offsets of all groups at once, and then for the ends of what they read.
async fn add_lag(
    cluster: &Client,
    groups: &mut [ListedGroup],
    tell: impl Fn(CliError),
) -> Result<(), CliError> {
    let mut asked = JoinSet::new();
    let names = Arc::new(TopicNames::default());
    for group in groups.iter() {
        let (cluster, name) = (cluster.clone(), group.group.clone());
        let names = names.clone();
        let is_share = group.group_type.eq_ignore_ascii_case(SHARE);
        asked.spawn(async move {
            let read = match is_share {
                true => share::progress(&cluster, &name).await.map(Read::Shared),
                false => committed::offsets_with(&cluster, &name, &names).await.map(Read::Committed),
            };
            (read, name)
        });
    }
    let mut committed = SortedMap::new();
    let mut shared = SortedMap::new();
    while let Some(answer) = asked.join_next().await {
        match answer.map_err(CliError::new)? {
            (Ok(Read::Committed(offsets)), name) => drop(committed.insert(name, offsets)),
            (Ok(Read::Shared(of_group)), name) => drop(shared.insert(name, of_group)),
            // The other groups are worth showing.
            (Err(error), _) => tell(error),
        }
    }
    let mut lags = lag::lags(cluster, &committed).await?;
    match share::lags(cluster, shared).await {
        Ok(of_shared) => lags.extend(of_shared),
        Err(error) => tell(error),
    }
    for group in groups {
        let mut topics: SortedMap<&str, Lag> = SortedMap::new();
        for (place, lag) in lags.get(&group.group).into_iter().flatten() {
            let of_topic = topics.entry(&place.topic).or_insert(Lag::new(0, None));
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

/// What groups have read: offsets where one member reads a partition, and what is left where many do.
enum Read {
    Committed(Committed),
    Shared(SortedMap<Place, Progress>),
}
