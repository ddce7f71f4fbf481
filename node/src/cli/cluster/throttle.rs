//! The throttle of moves (KIP-73): rates of brokers, and the lists of topics that say which replicas they are for.
//!
//! Moves share both. So a command adds its replicas to the lists and takes only these out again, and a broker keeps its rates
//! while any throttled move needs them. The lists are the only memory: a later command lifts what an interrupted one has left.

use super::moving::{Moving, under_way};
use super::spread::Move;
use super::state::{self, accept};
use highwater_command_support::alter::{BROKER, TOPIC, alter, resource, set, unset};
use highwater_command_support::output::note;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::CliError;
use highwater_operations::change::{ChangeMode, after_applying};
use highwater_operations::client::Client;
use highwater_operations::offsets::Place;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeConfigsRequest, DescribeConfigsResource, IncrementalAlterConfigsRequestResource,
};

/// The rates of a broker.
const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// The lists of a topic.
const LISTS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
/// A list with this entry names every replica.
const EVERY: &str = "*";

const NOT_LIMITED: &str = "the throttle is not in force";
const NOT_LIFTED: &str = "the throttle is still in force";

/// The entries of a topic's lists, `PARTITION:BROKER` each: of the leaders' list, and of the followers'.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Lists([SortedSet<String>; 2]);

impl Lists {
    /// As Kafka's own tool has it: who has a replica may give no more, who gets one may take no more.
    fn add(&mut self, index: i32, from: &[i32], to: &[i32]) {
        let entry = |broker: &i32| format!("{index}:{broker}");
        let [leaders, followers] = &mut self.0;
        if !leaders.contains(EVERY) {
            leaders.extend(from.iter().map(entry));
        }
        if !followers.contains(EVERY) {
            followers.extend(to.iter().filter(|broker| !from.contains(broker)).map(entry));
        }
    }

    /// Takes the entries of some partitions out. Answers the brokers that they named.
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

    fn names(&self, index: i32) -> bool {
        let first = format!("{index}:");
        let names = |list: &SortedSet<String>| {
            list.contains(EVERY)
                || list.range(first.clone()..).next().is_some_and(|entry| entry.starts_with(&first))
        };
        self.0.iter().any(names)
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

/// What a command has done to the rates of brokers.
#[derive(Debug, Default)]
pub(super) struct Rates {
    brokers: SortedSet<i32>,
    rate: String,
    /// The rates that other throttled moves had on these brokers. They get them back.
    replaced: SortedMap<i32, [String; 2]>,
}

/// Puts a throttle in force for moves, each with the replicas that it starts from.
pub(super) async fn limit(
    client: &Client,
    moves: &[(Vec<i32>, &Move)],
    bytes_per_second: u64,
) -> Result<Rates, CliError> {
    let ours: SortedSet<Place> = moves.iter().map(|(_, planned)| planned.place()).collect();
    let mut others = under_way(client).await?;
    others.retain(|moving| !ours.contains(&moving.place()));
    let topics: SortedSet<&str> = ours.iter().map(|place| place.topic.as_str()).collect();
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

/// Lifts the throttle of those of these partitions that do not move any more. `rates` is what this command has set itself.
pub(super) async fn lift(client: &Client, partitions: &[Place], rates: &Rates) -> Result<(), CliError> {
    let moving = under_way(client).await?;
    let mut over: SortedSet<Place> = partitions.iter().cloned().collect();
    for moving in &moving {
        over.remove(&moving.place());
    }
    let topics: SortedSet<&str> = over.iter().map(|place| place.topic.as_str()).collect();
    let mut lists = read(client, NOT_LIFTED, &topics, &moving).await?;
    let (mut changes, mut brokers) = (Vec::new(), rates.brokers.clone());
    for (topic, lists) in &mut lists {
        let named = lists.remove(|index| over.contains(&Place::new(topic, index)));
        if !named.is_empty() {
            changes.push(lists.change(topic));
        }
        brokers.extend(named);
    }
    let needed = needed_by(&moving, &lists);
    changes.extend(brokers.difference(&needed).map(without_rates));
    for (id, before) in rates.replaced.iter().filter(|(id, _)| needed.contains(id)) {
        // Somebody may have chosen yet another rate meanwhile.
        if rates_of(client, *id).await.is_some_and(|now| now.iter().all(|rate| *rate == rates.rate)) {
            let both = RATES.iter().zip(before).map(|(name, rate)| set(name, rate));
            changes.push(resource(BROKER, id.to_string(), both.collect()));
        }
    }
    // This cleans up after moves, so it lifts as much as it can.
    send(NOT_LIFTED, client, changes, ChangeMode::Apply).await
}

/// Lifts the throttle of these partitions although they may move, and the rates that no other move needs. With `is_whole`,
/// their topics lose their lists altogether.
pub(super) async fn lift_now(
    client: &Client,
    partitions: &[Place],
    is_whole: bool,
    mode: ChangeMode,
) -> Result<(), CliError> {
    let moving = under_way(client).await?;
    let chosen: SortedSet<&Place> = partitions.iter().collect();
    let topics: SortedSet<&str> = partitions.iter().map(|place| place.topic.as_str()).collect();
    let mut lists = read(client, NOT_LIFTED, &topics, &moving).await?;
    let mut changes = Vec::new();
    for (topic, lists) in lists.iter_mut().filter(|(topic, _)| topics.contains(topic.as_str())) {
        if is_whole {
            *lists = Lists::default();
        } else {
            lists.remove(|index| chosen.contains(&Place::new(topic, index)));
        }
        changes.push(lists.change(topic));
    }
    let brokers: SortedSet<i32> = state::brokers(client).await?.brokers.iter().map(|b| b.broker_id).collect();
    changes.extend(brokers.difference(&needed_by(&moving, &lists)).map(without_rates));
    apply(NOT_LIFTED, client, changes, mode).await
}

/// Returns those of `partitions` that a list of throttled replicas names.
pub(super) async fn listed(client: &Client, mut partitions: Vec<Place>) -> Result<Vec<Place>, CliError> {
    let topics = partitions.iter().map(|partition| partition.topic.as_str()).collect();
    let lists = read(client, "the throttles are unknown", &topics, &[]).await?;
    partitions.retain(|id| lists.get(&id.topic).is_some_and(|lists| lists.names(id.partition.0)));
    Ok(partitions)
}

/// The brokers whose rates hold for some of these moves.
fn needed_by(moves: &[Moving], lists: &SortedMap<String, Lists>) -> SortedSet<i32> {
    let is_throttled =
        |moving: &&Moving| lists.get(&moving.topic).is_some_and(|lists| lists.names(moving.partition));
    moves.iter().filter(is_throttled).flat_map(|moving| moving.replicas.iter().copied()).collect()
}

fn without_rates(broker: &i32) -> IncrementalAlterConfigsRequestResource {
    resource(BROKER, broker.to_string(), RATES.map(unset).to_vec())
}

async fn rates_of(client: &Client, broker: i32) -> Option<[String; 2]> {
    let leader = state::setting_soon(client, broker, RATES[0]).await?;
    Some([leader, state::setting_soon(client, broker, RATES[1]).await?])
}

/// The lists of these topics, and of those with these moves. Topics that were deleted meanwhile are left out.
async fn read(
    client: &Client,
    what: &str,
    topics: &SortedSet<&str>,
    moves: &[Moving],
) -> Result<SortedMap<String, Lists>, CliError> {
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
    let answer =
        state::ask_controller(client, &request).await.map_err(|error| CliError::call(what, &error))?;
    let mut found = SortedMap::new();
    for result in answer.results.into_iter().filter(|r| r.error_code != ErrorCode::UnknownTopicOrPartition) {
        accept(format!("{what} for {}", result.resource_name), result.error_code, result.error_message)?;
        let list = |name: &str| {
            let value =
                result.configs.iter().find(|config| config.name == name).and_then(|c| c.value.as_deref());
            let entries = value.unwrap_or_default().split(',').map(str::trim);
            entries.filter(|entry| !entry.is_empty()).map(str::to_owned).collect()
        };
        found.insert(result.resource_name, Lists(LISTS.map(list)));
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

    fn lists(entries: [&[&str]; 2]) -> Lists {
        Lists(entries.map(|list| list.iter().map(|entry| (*entry).to_owned()).collect()))
    }

    #[test]
    fn who_has_replicas_gives_less_and_who_gets_them_takes_less() {
        let mut throttled = Lists::default();
        throttled.add(0, &[1, 2], &[2, 4]);
        throttled.add(1, &[2, 3], &[3, 2]);
        assert_eq!(throttled, lists([&["0:1", "0:2", "1:2", "1:3"], &["0:4"]]));
    }

    #[test]
    fn a_move_takes_only_its_own_entries_out() {
        let mut throttled = lists([&["1:1", "10:2"], &["1:3", "10:3"]]);
        assert_eq!(throttled.remove(|index| index == 1), SortedSet::from([1, 3]));
        assert_eq!([1, 10].map(|index| throttled.names(index)), [false, true]);

        let mut by_hand = lists([&[EVERY], &[]]);
        by_hand.add(0, &[1], &[2]);
        by_hand.remove(|_| true);
        assert_eq!(by_hand, lists([&[EVERY], &[]]));
        assert!(by_hand.names(7));
    }
}
