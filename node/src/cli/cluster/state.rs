//! The cluster as its brokers tell of it: brokers and partitions. What every command of this family looks at.

use highwater_client::ClientError;
use highwater_command_support::alter;
use highwater_command_support::output::{note, progress};
use highwater_command_support::waiting::{Outlook, Rarely, format_name_list, stale};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedSet;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::offsets::Place;
use highwater_protocol::messages::{
    DescribeClusterBroker, DescribeClusterRequest, DescribeConfigsRequest, DescribeConfigsResource,
    MetadataRequest, MetadataResponse,
};
use highwater_protocol::{ErrorCode, Request};
use std::future::Future;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

/// The setting of a broker that is drained: it leads only where nobody else can, and no replicas move to it.
pub(super) const DRAINED: &str = "highwater.broker.drained";

/// How long a broker may take to tell a setting.
const SETTING_MAX: Duration = Duration::from_secs(2);

/// How often something that takes long is looked at.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_millis(250);

const NO_TOPICS: &str = "the cluster does not tell its topics";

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

    pub(super) fn place(&self) -> Place {
        Place::new(&self.topic, self.index)
    }

    /// The replicas that are not in sync.
    pub(super) fn missing(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.isr.contains(id)).collect()
    }

    /// Whether everything is as it should be.
    pub(super) fn is_whole(&self) -> bool {
        self.leader.is_some() && self.missing().is_empty()
    }

    /// What is not as it should be, in a few words.
    pub(super) fn lack(&self) -> String {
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
pub(super) struct Look {
    pub(super) partitions: Vec<Partition>,
    /// For how long that broker has heard from no controller, if that is so long that they may look otherwise by now.
    pub(super) stale: Option<Duration>,
}

/// How long a broker is looked for that has heard from a controller lately: another one may be elected just now.
const FRESH_MAX: Duration = Duration::from_millis(1500);

/// All partitions as a broker sees them that hears from a controller, if there is one.
pub(super) async fn fresh_look(client: &Client) -> Result<Look, CliError> {
    let begun = Instant::now();
    loop {
        // After an answer that is old another broker is asked.
        let seen = look(client).await?;
        if seen.stale.is_none() || begun.elapsed() >= FRESH_MAX {
            return Ok(seen);
        }
        sleep(LOOK_INTERVAL).await;
    }
}

/// The same, or an error that says that nobody can tell `what`, and why.
pub(super) async fn check_fresh(client: &Client, what: &str) -> Result<Look, CliError> {
    let seen = fresh_look(client).await?;
    match seen.stale {
        None => Ok(seen),
        Some(age) => Err(unknown(client, what, &old(age)).await),
    }
}

/// Why a broker's metadata of this age proves nothing.
pub(super) fn old(age: Duration) -> String {
    format!("the last word of a controller is {} s old", age.as_secs())
}

/// Nobody can tell `what`, because of this, and because of what is wrong with the cluster.
pub(super) async fn unknown(client: &Client, what: &str, why: &str) -> CliError {
    let trouble =
        Outlook::of(client).await.trouble().map_or_else(String::new, |trouble| format!("; {trouble}"));
    CliError::new(format!("nobody can tell {what}: {why}{trouble}"))
}

/// All partitions, internal topics' too, in the order of their names.
pub(super) async fn partitions(client: &Client) -> Result<Vec<Partition>, CliError> {
    Ok(look(client).await?.partitions)
}

/// The same, with their age.
pub(super) async fn look(client: &Client) -> Result<Look, CliError> {
    let answer = client.refresh(None).await;
    Ok(look_at(answer.map_err(|error| CliError::call(NO_TOPICS, &error))?))
}

/// All partitions as the controller has them. Another broker may not have heard of the last change yet.
pub(super) async fn partitions_of_controller(client: &Client) -> Result<Vec<Partition>, CliError> {
    let request = MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    let answer = ask_controller(client, &request).await.map_err(|error| CliError::call(NO_TOPICS, &error))?;
    Ok(look_at(answer).partitions)
}

/// Sends the controller a request that changes nothing, and so can be sent again if no answer comes.
pub(super) async fn ask_controller<R: Request + Sync>(
    client: &Client,
    request: &R,
) -> Result<R::Response, ClientError> {
    client.retry(|| client.send_to_controller(request)).await
}

fn look_at(answer: MetadataResponse) -> Look {
    let stale = stale(&answer);
    let mut partitions = Vec::new();
    for topic in answer.topics {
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
    Look { partitions, stale }
}

/// Every broker that is registered, and the id of the active controller.
#[derive(Clone, Debug)]
pub(super) struct Brokers {
    pub(super) cluster_id: String,
    pub(super) controller: Option<i32>,
    pub(super) brokers: Vec<DescribeClusterBroker>,
}

/// Asks for the brokers, fenced ones included where the cluster can tell (KIP-1073).
pub(super) async fn brokers(client: &Client) -> Result<Brokers, CliError> {
    let request = DescribeClusterRequest { include_fenced_brokers: true, ..Default::default() };
    let what = "the cluster does not tell its brokers";
    let answer = client.send(&request).await.map_err(|error| CliError::call(what, &error))?;
    accept(what, answer.error_code, answer.error_message)?;
    let mut brokers = answer.brokers;
    brokers.sort_by_key(|broker| broker.broker_id);
    let controller = Some(answer.controller_id).filter(|id| *id >= 0);
    Ok(Brokers { cluster_id: answer.cluster_id, controller, brokers })
}

/// Which of these brokers are drained, as each of them says: one that is down says nothing, and a cluster that does
/// not know of draining has none.
pub(super) async fn drained(client: &Client, ids: &[i32]) -> SortedSet<i32> {
    let mut asked = JoinSet::new();
    for id in ids.iter().copied() {
        let client = client.clone();
        asked.spawn(async move {
            let told = setting_soon(&client, id, DRAINED).await;
            (told.as_deref() == Some("true")).then_some(id)
        });
    }
    asked.join_all().await.into_iter().flatten().collect()
}

/// As [`setting`], but a broker that does not answer is not waited for.
pub(super) async fn setting_soon(client: &Client, id: i32, name: &str) -> Option<String> {
    timeout(SETTING_MAX, setting(client, id, name)).await.ok().flatten()
}

/// A broker's setting, as it says itself.
pub(super) async fn setting(client: &Client, id: i32, name: &str) -> Option<String> {
    let resource = DescribeConfigsResource {
        resource_type: alter::BROKER,
        resource_name: id.to_string(),
        configuration_keys: Some(vec![name.to_owned()]),
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let answer = client.broker(BrokerId(id)).await.ok()?.send(&request).await.ok()?;
    let mut configs = answer.results.into_iter().flat_map(|result| result.configs);
    configs.find(|config| config.name == name).and_then(|config| config.value)
}

/// Sets a broker's setting to `true`, or unsets it. `what` fails if that is refused.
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

/// Nothing, or a broker's refusal in words.
pub(super) fn accept(
    what: impl std::fmt::Display,
    code: ErrorCode,
    message: Option<String>,
) -> Result<(), CliError> {
    if code == ErrorCode::None { Ok(()) } else { Err(CliError::refused(what, code, message)) }
}

/// Looks until nothing is left, with a bar of what is done, and now and then a line that names what is left and who does not
/// answer. False if the time is over before. A look that fails ends no wait: nodes may restart meanwhile.
pub(super) async fn until_none_left<F>(
    client: &Client,
    what: &str,
    at_most: Duration,
    mut left: impl FnMut() -> F,
) -> bool
where
    F: Future<Output = Result<Vec<String>, CliError>>,
{
    // A broker that is cut off would say that nothing is left, if that was so when it last heard.
    let left = async || {
        let now = left().await?;
        if !now.is_empty() {
            return Ok(now);
        }
        match look(client).await?.stale {
            Some(age) => Ok(vec![old(age)]),
            None => left().await,
        }
    };
    until_empty(what, at_most, left, async || Outlook::of(client).await.trouble()).await
}

async fn until_empty(
    what: &str,
    at_most: Duration,
    mut left: impl AsyncFnMut() -> Result<Vec<String>, CliError>,
    trouble: impl AsyncFn() -> Option<String>,
) -> bool {
    let begun_at = Instant::now();
    let deadline = begun_at.checked_add(at_most);
    let mut left = async || left().await.unwrap_or_else(|error| vec![error.to_string()]);
    let mut now = left().await;
    let begun = now.len();
    let bar = progress(Some(begun as u64), "{bar:30} {pos} of {len}  {msg}  {elapsed}");
    bar.set_message(what.to_owned());
    let mut rarely = Rarely::new();
    while !now.is_empty() {
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            bar.finish_and_clear();
            return false;
        }
        if rarely.is_due(begun_at.elapsed()) {
            let trouble = trouble().await.map_or_else(String::new, |trouble| format!("; {trouble}"));
            bar.suspend(|| note(format!("waiting: {}{trouble}", format_name_list(&now))));
        }
        sleep(LOOK_INTERVAL).await;
        now = left().await;
        bar.set_length(begun.max(now.len()) as u64);
        bar.set_position(begun.saturating_sub(now.len()) as u64);
    }
    bar.finish_and_clear();
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_a_partition_misses() {
        let partition = Partition {
            topic: "t".to_owned(),
            index: 0,
            leader: Some(1),
            replicas: vec![1, 2, 3],
            isr: vec![3, 1],
        };
        assert_eq!(partition.missing(), [2]);
        assert!(!partition.is_whole());
        assert_eq!(partition.lack(), "t-0 has no replica in sync on node 2");
        let whole = Partition { isr: vec![2, 3, 1], ..partition };
        assert!(whole.is_whole());
        let leaderless = Partition { leader: None, ..whole };
        assert!(!leaderless.is_whole());
        assert_eq!(leaderless.lack(), "t-0 has no leader");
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
    async fn a_look_that_fails_ends_no_wait() {
        let mut looks = vec![Ok(Vec::new()), Err(CliError::new("the broker restarts"))];
        assert!(
            until_empty("moving", Duration::from_secs(60), async || looks.pop().unwrap(), async || None)
                .await
        );
        assert!(looks.is_empty());
    }
}
