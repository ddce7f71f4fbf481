//! Queries for a cluster's brokers, partitions and settings, which the `cluster` commands share.

use highwater_client::ClientError;
use highwater_command_support::alter;
use highwater_command_support::output::{note, progress};
use highwater_command_support::waiting::{ClusterProbe, ReportBackoff, format_name_list, stale};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedSet;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::offsets::PartitionName;
use highwater_protocol::messages::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeConfigsRequest, DescribeConfigsResource,
    MetadataRequest, MetadataResponse,
};
use highwater_protocol::{ErrorCode, Request};
use std::future::Future;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// The setting that marks a broker as drained: it leads only where no other replica can, and receives no replicas.
pub(super) const DRAINED: &str = "highwater.broker.drained";

/// How long a broker may take to report a setting.
const SETTING_TIMEOUT: Duration = Duration::from_secs(2);

/// The interval between polls of a long operation.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

const NO_TOPICS: &str = "the cluster does not report its topics";

/// One partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Partition {
    pub(super) topic: String,
    pub(super) index: i32,
    pub(super) leader: Option<i32>,
    pub(super) replicas: Vec<i32>,
    pub(super) isr: Vec<i32>,
}

impl Partition {
    /// The first replica if it is in sync, and otherwise the current leader.
    pub(super) fn leader_after_preferred_election(&self) -> Option<i32> {
        self.replicas
            .first()
            .copied()
            .filter(|first| self.leader.is_some() && self.isr.contains(first))
            .or(self.leader)
    }

    pub(super) fn name(&self) -> PartitionName {
        PartitionName::new(&self.topic, self.index)
    }

    /// The replicas that are not in sync.
    pub(super) fn missing(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.isr.contains(id)).collect()
    }

    /// Whether the partition has a leader, and all replicas are in sync.
    pub(super) fn is_fully_replicated(&self) -> bool {
        self.leader.is_some() && self.missing().is_empty()
    }

    /// Describes the missing leader or the out-of-sync replicas in one clause.
    pub(super) fn describe_problem(&self) -> String {
        let (name, missing) = (format!("{}-{}", self.topic, self.index), self.missing());
        match (self.leader, missing.as_slice()) {
            (None, _) => format!("{name} has no leader"),
            (_, [one]) => format!("{name} has no replica in sync on node {one}"),
            (_, many) => format!("{name} has no replicas in sync on nodes {}", super::partitions::ids(many)),
        }
    }
}

/// Partitions, as a broker sees them.
#[derive(Clone, Debug)]
pub(super) struct MetadataSnapshot {
    pub(super) partitions: Vec<Partition>,
    /// The time since the broker's last contact with a controller, if it is so long that `partitions` may be outdated.
    pub(super) stale: Option<Duration>,
}

/// How long to search for a broker with current metadata. A controller election may be in progress.
const FRESH_METADATA_TIMEOUT: Duration = Duration::from_millis(1500);

/// Returns a snapshot from a broker that is in contact with a controller, or a stale one if none is found.
pub(super) async fn fresh_snapshot(client: &Client) -> Result<MetadataSnapshot, CliError> {
    let started_at = Instant::now();
    loop {
        // After a stale response, the client queries another broker.
        let seen = snapshot(client).await?;
        if seen.stale.is_none() || started_at.elapsed() >= FRESH_METADATA_TIMEOUT {
            return Ok(seen);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Like [`fresh_snapshot`], but fails if the snapshot is stale. The error states that `what` is unknown, and why.
pub(super) async fn check_fresh(client: &Client, what: &str) -> Result<MetadataSnapshot, CliError> {
    let seen = fresh_snapshot(client).await?;
    match seen.stale {
        None => Ok(seen),
        Some(age) => Err(unknown(client, what, &describe_staleness(age)).await),
    }
}

/// Explains why metadata of this age are unreliable.
pub(super) fn describe_staleness(age: Duration) -> String {
    format!("no controller has responded for {} s", age.as_secs())
}

/// Returns the error that `what` is unknown, with `reason` and any fault of the cluster.
pub(super) async fn unknown(client: &Client, what: &str, reason: &str) -> CliError {
    let fault =
        ClusterProbe::of(client).await.problem().map_or_else(String::new, |fault| format!("; {fault}"));
    CliError::new(format!("nobody can tell {what}: {reason}{fault}"))
}

/// Returns all partitions, including those of internal topics, sorted by topic and index.
pub(super) async fn partitions(client: &Client) -> Result<Vec<Partition>, CliError> {
    Ok(snapshot(client).await?.partitions)
}

/// Like [`partitions`], but also reports whether the metadata are stale.
pub(super) async fn snapshot(client: &Client) -> Result<MetadataSnapshot, CliError> {
    let response = client.refresh(None).await;
    Ok(to_snapshot(response.map_err(|error| CliError::call(NO_TOPICS, &error))?))
}

/// Fetches all partitions from the controller, because another broker may not have the latest change yet.
pub(super) async fn partitions_of_controller(client: &Client) -> Result<Vec<Partition>, CliError> {
    let request = MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    let response =
        query_controller(client, &request).await.map_err(|error| CliError::call(NO_TOPICS, &error))?;
    Ok(to_snapshot(response).partitions)
}

/// Sends a read-only request to the controller, and retries it if no response arrives.
pub(super) async fn query_controller<R: Request + Sync>(
    client: &Client,
    request: &R,
) -> Result<R::Response, ClientError> {
    client.retry(|| client.send_to_controller(request)).await
}

fn to_snapshot(response: MetadataResponse) -> MetadataSnapshot {
    let stale = stale(&response);
    let mut partitions = Vec::new();
    for topic in response.topics {
        let name = topic.name.unwrap_or_default();
        partitions.extend(topic.partitions.into_iter().map(|partition| Partition {
            topic: name.clone(),
            index: partition.partition_index,
            leader: Some(partition.leader_id).filter(|id| *id >= 0),
            replicas: partition.replica_nodes,
            isr: partition.isr_nodes,
        }));
    }
    partitions.sort_by(|a, b| (&a.topic, a.index).cmp(&(&b.topic, b.index)));
    MetadataSnapshot { partitions, stale }
}

/// Every broker that is registered, and the id of the active controller.
#[derive(Clone, Debug)]
pub(super) struct Brokers {
    pub(super) cluster_id: String,
    pub(super) controller: Option<i32>,
    pub(super) brokers: Vec<DescribeClusterBroker>,
}

/// Fetches the brokers, including fenced ones if the cluster supports that (KIP-1073).
pub(super) async fn brokers(client: &Client) -> Result<Brokers, CliError> {
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let what = "the cluster does not report its brokers";
    let response = client.send(&request).await.map_err(|error| CliError::call(what, &error))?;
    accept(what, response.error_code, response.error_message)?;
    let mut brokers = response.brokers;
    brokers.sort_by_key(|broker| broker.broker_id);
    let controller = Some(response.controller_id).filter(|id| *id >= 0);
    Ok(Brokers { cluster_id: response.cluster_id, controller, brokers })
}

/// Returns the brokers among `ids` that report themselves as drained. That excludes brokers that are down, and all
/// brokers of a cluster that does not support draining.
pub(super) async fn drained(client: &Client, ids: &[i32]) -> SortedSet<i32> {
    let mut queries = JoinSet::new();
    for id in ids.iter().copied() {
        let client = client.clone();
        queries.spawn(async move {
            let value = setting_with_timeout(&client, id, DRAINED).await;
            (value.as_deref() == Some("true")).then_some(id)
        });
    }
    queries.join_all().await.into_iter().flatten().collect()
}

/// Like [`setting`], but returns `None` after a short timeout.
pub(super) async fn setting_with_timeout(client: &Client, id: i32, name: &str) -> Option<String> {
    timeout(SETTING_TIMEOUT, setting(client, id, name)).await.ok().flatten()
}

/// Reads a setting from the broker itself.
pub(super) async fn setting(client: &Client, id: i32, name: &str) -> Option<String> {
    let resource = DescribeConfigsResource {
        resource_type: alter::BROKER,
        resource_name: id.to_string(),
        configuration_keys: Some(vec![name.to_owned()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let response = client.broker(BrokerId(id)).await.ok()?.send(&request).await.ok()?;
    let mut configs = response.results.into_iter().flat_map(|result| result.configs);
    configs.find(|config| config.name == name).and_then(|config| config.value)
}

/// Sets a broker's setting to `true`, or unsets it. `what` is the context of any error.
pub(super) async fn set_flag(
    client: &Client,
    what: &str,
    id: i32,
    name: &str,
    is_set: bool,
) -> Result<(), CliError> {
    let change = if is_set { alter::set(name, "true") } else { alter::unset(name) };
    let resource = alter::resource(alter::BROKER, id.to_string(), vec![change]);
    for response in alter::alter(client, what, vec![resource], false).await? {
        accept(what, response.error_code, response.error_message)?;
    }
    Ok(())
}

/// Converts a response's error code and message to a result.
pub(super) fn accept(
    what: impl std::fmt::Display,
    code: ErrorCode,
    message: Option<String>,
) -> Result<(), CliError> {
    if code == ErrorCode::None { Ok(()) } else { Err(CliError::refused(what, code, message)) }
}

/// Polls `left` until it returns no items, and returns `false` on timeout. Shows a progress bar, and occasionally lists
/// the pending items and the unresponsive nodes. A failed poll does not end the wait, because nodes may restart.
pub(super) async fn until_none_left<F>(
    client: &Client,
    what: &str,
    time_limit: Duration,
    mut left: impl FnMut() -> F,
) -> bool
where
    F: Future<Output = Result<Vec<String>, CliError>>,
{
    // An isolated broker may report from stale metadata that nothing is pending.
    let left = async || {
        let now = left().await?;
        if !now.is_empty() {
            return Ok(now);
        }
        match snapshot(client).await?.stale {
            Some(age) => Ok(vec![describe_staleness(age)]),
            None => left().await,
        }
    };
    until_empty(what, time_limit, left, async || ClusterProbe::of(client).await.problem()).await
}

async fn until_empty(
    what: &str,
    time_limit: Duration,
    mut left: impl AsyncFnMut() -> Result<Vec<String>, CliError>,
    fault: impl AsyncFn() -> Option<String>,
) -> bool {
    let started_at = Instant::now();
    let deadline = started_at.checked_add(time_limit);
    let mut left = async || left().await.unwrap_or_else(|error| vec![error.to_string()]);
    let mut now = left().await;
    let initial_count = now.len();
    let bar = progress(Some(initial_count as u64), "{bar:30} {pos} of {len}  {msg}  {elapsed}");
    bar.set_message(what.to_owned());
    let mut rarely = ReportBackoff::new();
    while !now.is_empty() {
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            bar.finish_and_clear();
            return false;
        }
        if rarely.is_due(started_at.elapsed()) {
            let fault = fault().await.map_or_else(String::new, |fault| format!("; {fault}"));
            bar.suspend(|| note(format!("waiting: {}{fault}", format_name_list(&now))));
        }
        sleep(POLL_INTERVAL).await;
        now = left().await;
        bar.set_length(initial_count.max(now.len()) as u64);
        bar.set_position(initial_count.saturating_sub(now.len()) as u64);
    }
    bar.finish_and_clear();
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partition_reports_missing_replicas_and_leader() {
        let partition = Partition {
            topic: "t".to_owned(),
            index: 0,
            leader: Some(1),
            replicas: vec![1, 2, 3],
            isr: vec![3, 1],
        };
        assert_eq!(partition.missing(), [2]);
        assert!(!partition.is_fully_replicated());
        assert_eq!(partition.describe_problem(), "t-0 has no replica in sync on node 2");
        let whole = Partition { isr: vec![2, 3, 1], ..partition };
        assert!(whole.is_fully_replicated());
        let leaderless = Partition { leader: None, ..whole };
        assert!(!leaderless.is_fully_replicated());
        assert_eq!(leaderless.describe_problem(), "t-0 has no leader");
    }

    #[tokio::test]
    async fn waiting_ends_when_nothing_is_left_or_with_the_time() {
        let names = |count| Ok(vec!["t-0 moves".to_owned(); count]);
        let mut lefts = vec![0, 1, 2];
        let left = async || names(lefts.pop().unwrap());
        assert!(until_empty("moving", Duration::from_secs(60), left, async || None).await);
        let stuck = until_empty("moving", Duration::ZERO, async || names(3), async || None);
        assert!(!stuck.await);
    }

    #[tokio::test]
    async fn a_failed_poll_does_not_end_the_wait() {
        let mut polls = vec![Ok(Vec::new()), Err(CliError::new("the broker restarts"))];
        assert!(
            until_empty("moving", Duration::from_secs(60), async || polls.pop().unwrap(), async || None)
                .await
        );
        assert!(polls.is_empty());
    }
}
