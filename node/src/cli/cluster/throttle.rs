//! The throttle of moves (KIP-73): rates of brokers, and the lists of topics that say which replicas they are for.

use super::spread::Move;
use super::state::{Partition, accept};
use highwater_cli_common::alter::{BROKER, TOPIC, alter, resource, set, unset};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::messages::IncrementalAlterConfigsRequestResource;
use highwater_report::CliError;
use highwater_report::client::Client;

/// The rates of a broker.
const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
/// The lists of a topic.
const LISTS: [&str; 2] = ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];

/// Whom the throttle of some moves concerns, as Kafka's own tool has it: who has a replica may give no more, who gets
/// one may take no more.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Throttled {
    brokers: SortedSet<i32>,
    /// By topic: the pairs of the leaders' list and of the followers'.
    topics: SortedMap<String, [Vec<String>; 2]>,
}

impl Throttled {
    /// Whom these moves concern, given where everything is.
    pub(super) fn of(moves: &[Move], all: &[Partition]) -> Self {
        let mut throttled = Self::default();
        for one in moves {
            let from = all.iter().find(|p| p.topic == one.topic && p.index == one.index);
            let from = from.map(|partition| &*partition.replicas).unwrap_or_default();
            let pair = |broker: &i32| format!("{}:{broker}", one.index);
            let [leaders, followers] = throttled.topics.entry(one.topic.clone()).or_default();
            leaders.extend(from.iter().map(pair));
            followers.extend(one.replicas.iter().filter(|broker| !from.contains(broker)).map(pair));
            throttled.brokers.extend(from.iter().chain(&one.replicas));
        }
        throttled
    }

    /// These brokers and topics, with no replica named.
    pub(super) fn all(
        brokers: impl IntoIterator<Item = i32>,
        topics: impl IntoIterator<Item = String>,
    ) -> Self {
        let topics = topics.into_iter().map(|topic| (topic, Default::default()));
        Self { brokers: brokers.into_iter().collect(), topics: topics.collect() }
    }

    /// Puts the throttle in force.
    pub(super) async fn limit(&self, client: &Client, bytes_per_second: u64) -> Result<(), CliError> {
        let rate = bytes_per_second.to_string();
        let rates = RATES.map(|name| set(name, rate.clone()));
        let of_brokers = self.brokers.iter().map(|id| resource(BROKER, id.to_string(), rates.to_vec()));
        let of_topics = self.topics.iter().map(|(topic, lists)| {
            let configs = LISTS.iter().zip(lists).map(|(name, pairs)| set(name, pairs.join(",")));
            resource(TOPIC, topic.clone(), configs.collect())
        });
        apply("the throttle is not in force", client, of_topics.chain(of_brokers).collect()).await
    }

    /// Lifts the throttle.
    pub(super) async fn lift(&self, client: &Client) -> Result<(), CliError> {
        let of_brokers = self
            .brokers
            .iter()
            .map(|id| resource(BROKER, id.to_string(), RATES.iter().map(|name| unset(name)).collect()));
        let of_topics = self
            .topics
            .keys()
            .map(|topic| resource(TOPIC, topic.clone(), LISTS.iter().map(|name| unset(name)).collect()));
        apply("the throttle is still in force", client, of_brokers.chain(of_topics).collect()).await
    }
}

async fn apply(
    what: &str,
    client: &Client,
    resources: Vec<IncrementalAlterConfigsRequestResource>,
) -> Result<(), CliError> {
    for response in alter(client, what, resources, false).await? {
        accept(
            format!("{what} for {}", response.resource_name),
            response.error_code,
            response.error_message,
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_has_replicas_gives_less_and_who_gets_them_takes_less() {
        let partition = |index, replicas: &[i32]| Partition {
            topic: "t".to_owned(),
            index,
            leader: Some(replicas[0]),
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
        };
        let a_move =
            |index, replicas: &[i32]| Move { topic: "t".to_owned(), index, replicas: replicas.to_vec() };
        let all = [partition(0, &[1, 2]), partition(1, &[2, 3])];
        let throttled = Throttled::of(&[a_move(0, &[2, 4]), a_move(1, &[3, 2])], &all);
        assert_eq!(throttled.brokers, SortedSet::from([1, 2, 3, 4]));
        let lists = [vec!["0:1", "0:2", "1:2", "1:3"], vec!["0:4"]];
        assert_eq!(
            throttled.topics["t"],
            lists.map(|list| list.into_iter().map(str::to_owned).collect::<Vec<_>>())
        );
    }
}
