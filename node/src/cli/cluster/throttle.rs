//! Reassignment throttles (KIP-73): each broker's rates, and each topic's lists of throttled replicas.
//!
//! Concurrent moves share both. A command therefore adds its replicas to the lists and removes only those, and a broker
//! keeps its rates while any throttled move needs them. The lists are the only persistent state: a later command uses
//! them to remove the throttle that an interrupted one has left.

use super::moving::{OngoingMove, list_ongoing};
use super::spread::Move;
use super::state::{self, accept};
use highwater_command_support::alter::{BROKER, TOPIC, alter, resource, set, unset};
use highwater_command_support::output::note;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, after_applying};
use highwater_operations::client::Client;
use highwater_operations::offsets::PartitionName;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, IncrementalAlterConfigsRequestResource,
};

/// The broker settings that hold the rates.
const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// The topic settings that list the throttled replicas.
const LISTS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// A list with this entry names every replica.
const WILDCARD: &str = "*";

const NOT_LIMITED: &str = "the throttle is not in force";
const NOT_LIFTED: &str = "the throttle is still in force";

/// A topic's throttled leader replicas and follower replicas. Each entry has the form `PARTITION:BROKER`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct ThrottledReplicas([SortedSet<String>; 2]);

impl ThrottledReplicas {
    /// Throttles the existing replicas as leaders and the new ones as followers, as Kafka's tool does.
    fn add(&mut self, index: i32, from: &[i32], to: &[i32]) {
        let entry = |broker: &i32| format!("{index}:{broker}");
        let [leaders, followers] = &mut self.0;
        if !leaders.contains(WILDCARD) {
            leaders.extend(from.iter().map(entry));
        }
        if !followers.contains(WILDCARD) {
            followers.extend(to.iter().filter(|broker| !from.contains(broker)).map(entry));
        }
    }

    /// Removes the entries of the partitions that `is_over` selects. Returns the brokers in those entries.
    fn remove(&mut self, is_over: impl Fn(i32) -> bool) -> SortedSet<i32> {
        let mut brokers = SortedSet::new();
        for list in &mut self.0 {
            list.retain(|entry| {
                let removed = parse(entry).filter(|(index, _)| is_over(*index));
                brokers.extend(removed.map(|(_, broker)| broker));
                removed.is_none()
            });
        }
        brokers
    }

    fn has_partition(&self, index: i32) -> bool {
        let first = format!("{index}:");
        let has_partition = |list: &SortedSet<String>| {
            list.contains(WILDCARD)
                || list.range(first.clone()..).next().is_some_and(|entry| entry.starts_with(&first))
        };
        self.0.iter().any(has_partition)
    }

    fn change(&self, topic: &str) -> IncrementalAlterConfigsRequestResource {
        let change = |(name, list): (&&str, &SortedSet<String>)| {
            let entries: Vec<&str> = list.iter().map(String::as_str).collect();
            if entries.is_empty() { unset(name) } else { set(name, entries.join(",")) }
        };
        resource(TOPIC, topic.to_owned(), LISTS.iter().zip(&self.0).map(change).collect())
    }
}

fn parse(entry: &str) -> Option<(i32, i32)> {
    let (index, broker) = entry.split_once(':')?;
    Some((index.parse().ok()?, broker.parse().ok()?))
}

/// The changes that a command has made to the brokers' rates.
#[derive(Debug, Default)]
pub(super) struct Rates {
    brokers: SortedSet<i32>,
    rate: String,
    /// The rates that other throttled moves had on these brokers, which [`lift`] restores.
    replaced: SortedMap<i32, [String; 2]>,
}

/// Throttles `moves`. Each move is paired with the replicas that it starts from.
pub(super) async fn limit(
    client: &Client,
    moves: &[(Vec<i32>, &Move)],
    bytes_per_second: u64,
) -> Result<Rates, CliError> {
    let own_partitions: SortedSet<PartitionName> = moves.iter().map(|(_, planned)| planned.name()).collect();
    let mut others = list_ongoing(client).await?;
    others.retain(|moving| !own_partitions.contains(&moving.name()));
    let topics: SortedSet<&str> = own_partitions.iter().map(|partition| partition.topic.as_str()).collect();
    let mut lists = read(client, NOT_LIMITED, &topics, &others).await?;
    let shared = needed_by(&others, &lists);
    let mut rates = Rates { rate: bytes_per_second.to_string(), ..Rates::default() };
    for (from, planned) in moves {
        lists.entry(planned.topic.clone()).or_default().add(planned.index, from, &planned.replicas);
        rates.brokers.extend(from.iter().chain(&planned.replicas));
    }
    for id in rates.brokers.iter().filter(|id| shared.contains(*id)) {
        let before =
            rates_of(client, *id).await.filter(|before| before.iter().any(|rate| *rate != rates.rate));
        rates.replaced.extend(before.map(|before| (*id, before)));
    }
    if !rates.replaced.is_empty() {
        let ids = super::partitions::ids(&Vec::from_iter(rates.replaced.keys().copied()));
        note(format!(
            "a broker has one rate for all moves: this one now holds for the other moves on {ids}, too"
        ));
    }
    let of_topics = topics.iter().map(|topic| lists[*topic].change(topic));
    let both = RATES.map(|name| set(name, rates.rate.clone()));
    let of_brokers = rates.brokers.iter().map(|id| resource(BROKER, id.to_string(), both.to_vec()));
    apply(NOT_LIMITED, client, of_topics.chain(of_brokers).collect(), ChangeMode::Apply).await?;
    Ok(rates)
}

/// Removes the throttle of those `partitions` that no longer move. `rates` holds this command's own changes.
pub(super) async fn lift(
    client: &Client,
    partitions: &[PartitionName],
    rates: &Rates,
) -> Result<(), CliError> {
    let moving = list_ongoing(client).await?;
    let mut over: SortedSet<PartitionName> = partitions.iter().cloned().collect();
    for moving in &moving {
        over.remove(&moving.name());
    }
    let topics: SortedSet<&str> = over.iter().map(|partition| partition.topic.as_str()).collect();
    let mut lists = read(client, NOT_LIFTED, &topics, &moving).await?;
    let (mut changes, mut brokers) = (Vec::new(), rates.brokers.clone());
    for (topic, lists) in &mut lists {
        let named = lists.remove(|index| over.contains(&PartitionName::new(topic, index)));
        if !named.is_empty() {
            changes.push(lists.change(topic));
        }
        brokers.extend(named);
    }
    let needed = needed_by(&moving, &lists);
    changes.extend(brokers.difference(&needed).map(without_rates));
    for (id, before) in rates.replaced.iter().filter(|(id, _)| needed.contains(id)) {
        // Another command may have changed the rate again.
        if rates_of(client, *id).await.is_some_and(|now| now.iter().all(|rate| *rate == rates.rate)) {
            let both = RATES.iter().zip(before).map(|(name, rate)| set(name, rate));
            changes.push(resource(BROKER, id.to_string(), both.collect()));
        }
    }
    // This cleans up after moves, so it lifts as much as it can.
    send(NOT_LIFTED, client, changes, ChangeMode::Apply).await
}

/// Removes the throttle of `partitions` even if they are moving, and the rates that no other move needs. With
/// `is_whole`, clears their topics' lists entirely.
pub(super) async fn lift_now(
    client: &Client,
    partitions: &[PartitionName],
    is_whole: bool,
    mode: ChangeMode,
) -> Result<(), CliError> {
    let moving = list_ongoing(client).await?;
    let chosen: SortedSet<&PartitionName> = partitions.iter().collect();
    let topics: SortedSet<&str> = partitions.iter().map(|partition| partition.topic.as_str()).collect();
    let mut lists = read(client, NOT_LIFTED, &topics, &moving).await?;
    let mut changes = Vec::new();
    for (topic, lists) in lists.iter_mut().filter(|(topic, _)| topics.contains(topic.as_str())) {
        if is_whole {
            *lists = ThrottledReplicas::default();
        } else {
            lists.remove(|index| chosen.contains(&PartitionName::new(topic, index)));
        }
        changes.push(lists.change(topic));
    }
    let brokers: SortedSet<i32> = state::brokers(client).await?.brokers.iter().map(|b| b.broker_id).collect();
    changes.extend(brokers.difference(&needed_by(&moving, &lists)).map(without_rates));
    apply(NOT_LIFTED, client, changes, mode).await
}

/// Returns those of `partitions` that a list of throttled replicas names.
pub(super) async fn listed(
    client: &Client,
    mut partitions: Vec<PartitionName>,
) -> Result<Vec<PartitionName>, CliError> {
    let topics = partitions.iter().map(|partition| partition.topic.as_str()).collect();
    let lists = read(client, "the throttles are unknown", &topics, &[]).await?;
    partitions.retain(|id| lists.get(&id.topic).is_some_and(|lists| lists.has_partition(id.partition.0)));
    Ok(partitions)
}

/// Returns the brokers whose rates apply to any of `moves`.
fn needed_by(moves: &[OngoingMove], lists: &SortedMap<String, ThrottledReplicas>) -> SortedSet<i32> {
    let is_throttled = |moving: &&OngoingMove| {
        lists.get(&moving.topic).is_some_and(|lists| lists.has_partition(moving.partition))
    };
    moves.iter().filter(is_throttled).flat_map(|moving| moving.replicas.iter().copied()).collect()
}

fn without_rates(broker: &i32) -> IncrementalAlterConfigsRequestResource {
    resource(BROKER, broker.to_string(), RATES.map(unset).to_vec())
}

async fn rates_of(client: &Client, broker: i32) -> Option<[String; 2]> {
    let leader = state::setting_with_timeout(client, broker, RATES[0]).await?;
    Some([leader, state::setting_with_timeout(client, broker, RATES[1]).await?])
}

/// Reads the throttled replicas of `topics` and of the topics in `moves`. Omits deleted topics.
async fn read(
    client: &Client,
    what: &str,
    topics: &SortedSet<&str>,
    moves: &[OngoingMove],
) -> Result<SortedMap<String, ThrottledReplicas>, CliError> {
    let topics: SortedSet<&str> =
        topics.iter().copied().chain(moves.iter().map(|a| a.topic.as_str())).collect();
    let resource = |topic: &str| DescribeConfigsResource {
        resource_type: TOPIC,
        resource_name: topic.to_owned(),
        configuration_keys: Some(LISTS.map(str::to_owned).to_vec()),
    };
    let request = DescribeConfigsRequest {
        resources: topics.into_iter().map(resource).collect(),
        ..Default::default()
    };
    let response =
        state::query_controller(client, &request).await.map_err(|error| CliError::call(what, &error))?;
    let mut found = SortedMap::new();
    for result in response.results.into_iter().filter(|r| r.error_code != ErrorCode::UnknownTopicOrPartition)
    {
        accept(format!("{what} for {}", result.resource_name), result.error_code, result.error_message)?;
        let list = |name: &str| {
            let value =
                result.configs.iter().find(|config| config.name == name).and_then(|c| c.value.as_deref());
            let entries = value.unwrap_or_default().split(',').map(str::trim);
            entries.filter(|entry| !entry.is_empty()).map(str::to_owned).collect()
        };
        found.insert(result.resource_name, ThrottledReplicas(LISTS.map(list)));
    }
    Ok(found)
}

/// Validates the changes of all resources before it applies any, because the controller decides on each separately.
async fn apply(
    what: &str,
    client: &Client,
    resources: Vec<IncrementalAlterConfigsRequestResource>,
    mode: ChangeMode,
) -> Result<(), CliError> {
    if mode == ChangeMode::Apply {
        send(what, client, resources.clone(), ChangeMode::DryRun).await?;
    }
    send(what, client, resources, mode).await
}

async fn send(
    what: &str,
    client: &Client,
    resources: Vec<IncrementalAlterConfigsRequestResource>,
    mode: ChangeMode,
) -> Result<(), CliError> {
    if resources.is_empty() {
        return Ok(());
    }
    let responses = alter(client, what, resources, mode.is_dry_run()).await?;
    let is_partial =
        mode == ChangeMode::Apply && responses.iter().any(|response| !response.error_code.is_error());
    let failures = responses.into_iter().filter_map(|response| {
        accept(format!("{what} for {}", response.resource_name), response.error_code, response.error_message)
            .err()
    });
    let applied = is_partial.then_some("the throttle settings of the other topics and brokers");
    CliError::combine(failures.collect()).map_err(|error| after_applying(error, applied))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lists(entries: [&[&str]; 2]) -> ThrottledReplicas {
        ThrottledReplicas(entries.map(|list| list.iter().map(|entry| (*entry).to_owned()).collect()))
    }

    #[test]
    fn sources_are_throttled_as_leaders_and_targets_as_followers() {
        let mut throttled = ThrottledReplicas::default();
        throttled.add(0, &[1, 2], &[2, 4]);
        throttled.add(1, &[2, 3], &[3, 2]);
        assert_eq!(throttled, lists([&["0:1", "0:2", "1:2", "1:3"], &["0:4"]]));
    }

    #[test]
    fn a_move_takes_only_its_own_entries_out() {
        let mut throttled = lists([&["1:1", "10:2"], &["1:3", "10:3"]]);
        assert_eq!(throttled.remove(|index| index == 1), SortedSet::from([1, 3]));
        assert_eq!([1, 10].map(|index| throttled.has_partition(index)), [false, true]);

        let mut by_hand = lists([&[WILDCARD], &[]]);
        by_hand.add(0, &[1], &[2]);
        by_hand.remove(|_| true);
        assert_eq!(by_hand, lists([&[WILDCARD], &[]]));
        assert!(by_hand.has_partition(7));
    }
}
