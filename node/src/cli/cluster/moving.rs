//! Ongoing reassignments, and the placement of replicas after them.
//!
//! During a reassignment, a partition lists both its old and its new replicas. A plan based on that list would keep
//! them all, and so raise the replication factor permanently. Every plan therefore starts from a [`Placement`].

use super::partitions::ids;
use super::spread::{BrokerRacks, Move};
use super::state::{self, Partition, accept, until_none_left};
use highwater_command_support::output::note;
use highwater_command_support::waiting::format_name_list;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_operations::CliError;
use highwater_operations::change::after_applying;
use highwater_operations::client::Client;
use highwater_operations::offsets::PartitionName;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest, ReassignablePartition,
    ReassignableTopic,
};
use serde::Serialize;
use std::time::Duration;

const TIMEOUT_MS: i32 = 60_000;

/// How long a command waits for its moves.
const WAIT_MAX: Duration = Duration::from_secs(24 * 3600);

/// The ongoing reassignment of one partition.
#[derive(Clone, Debug, Serialize)]
pub(super) struct OngoingMove {
    pub(super) topic: String,
    pub(super) partition: i32,
    /// Both the old and the new replicas.
    pub(super) replicas: Vec<i32>,
    pub(super) adding: Vec<i32>,
    pub(super) removing: Vec<i32>,
}

impl OngoingMove {
    pub(super) fn name(&self) -> PartitionName {
        PartitionName::new(&self.topic, self.partition)
    }

    fn origin(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.adding.contains(id)).collect()
    }

    fn target(&self) -> Vec<i32> {
        self.replicas.iter().copied().filter(|id| !self.removing.contains(id)).collect()
    }

    fn describe_problem(&self) -> String {
        match self.adding.as_slice() {
            [] => format!("{} has not left its old replicas", self.name()),
            new => format!("{} is not yet in sync on {}", self.name(), ids(new)),
        }
    }
}

/// The current and the target replicas of all partitions.
pub(super) struct Placement {
    /// All partitions in the order of their names, each with the replicas that it has once its move is over.
    pub(super) partitions: Vec<Partition>,
    moving: SortedMap<PartitionName, OngoingMove>,
}

impl Placement {
    /// Reads the placement from the controller.
    pub(super) async fn read(client: &Client) -> Result<Self, CliError> {
        // List the reassignments twice, because one may start just before the partitions are read, or end just after.
        let mut moving = list_ongoing(client).await?;
        let partitions = state::partitions_of_controller(client).await?;
        moving.extend(list_ongoing(client).await?);
        Ok(Self::new(partitions, moving))
    }

    fn new(mut partitions: Vec<Partition>, moving: Vec<OngoingMove>) -> Self {
        let moving: SortedMap<_, _> = moving.into_iter().map(|moving| (moving.name(), moving)).collect();
        for partition in &mut partitions {
            if let Some(moving) = moving.get(&partition.name()) {
                partition.replicas = moving.target();
            }
        }
        Self { partitions, moving }
    }

    pub(super) fn is_moving(&self, partition: &PartitionName) -> bool {
        self.moving.contains_key(partition)
    }

    pub(super) fn leaderless(&self) -> SortedSet<PartitionName> {
        self.partitions.iter().filter(|partition| partition.leader.is_none()).map(Partition::name).collect()
    }

    /// Whether a broker has a replica of a partition now, even one that it is about to lose.
    pub(super) fn is_on(&self, partition: &Partition, broker: i32) -> bool {
        let leaves =
            self.moving.get(&partition.name()).is_some_and(|moving| moving.removing.contains(&broker));
        leaves || partition.replicas.contains(&broker)
    }

    /// The replicas that a partition will have; `None` if there is no such partition.
    pub(super) fn target(&self, topic: &str, index: i32) -> Option<&[i32]> {
        let found = self.partitions.binary_search_by(|p| (p.topic.as_str(), p.index).cmp(&(topic, index)));
        Some(&self.partitions[found.ok()?].replicas)
    }

    /// The replicas that a move starts from: those before the move that it continues or replaces.
    pub(super) fn origin(&self, of: &Move) -> Vec<i32> {
        match self.moving.get(&of.name()) {
            Some(moving) => moving.origin(),
            None => self.target(&of.topic, of.index).unwrap_or_default().to_vec(),
        }
    }

    /// Replaces each target of an ongoing move that is not in `broker_racks` with a replica that the move would remove,
    /// because that replica needs no copying.
    pub(super) fn keep_within(&mut self, broker_racks: &BrokerRacks, is_chosen: impl Fn(&Partition) -> bool) {
        for partition in self.partitions.iter_mut().filter(|partition| is_chosen(partition)) {
            let Some(moving) = self.moving.get(&partition.name()) else { continue };
            let staying = moving.removing.iter().filter(|id| broker_racks.contains_key(id));
            let unwanted = partition.replicas.iter_mut().filter(|id| !broker_racks.contains_key(id));
            for (replica, stays) in unwanted.zip(staying) {
                *replica = *stays;
            }
        }
    }

    /// Adds to `moves` the ongoing reassignments of `chosen` that the plan does not replace, so that a repeated command
    /// waits for them too.
    pub(super) fn with_ongoing(&self, mut moves: Vec<Move>, chosen: &[Partition]) -> Vec<Move> {
        let planned: SortedSet<PartitionName> = moves.iter().map(Move::name).collect();
        let ongoing = chosen.iter().filter(|p| self.is_moving(&p.name()) && !planned.contains(&p.name()));
        moves.extend(ongoing.map(|p| Move {
            topic: p.topic.clone(),
            index: p.index,
            replicas: p.replicas.clone(),
        }));
        moves.sort_by(|a, b| (&a.topic, a.index).cmp(&(&b.topic, b.index)));
        moves
    }
}

/// Fetches the ongoing reassignments from the controller.
pub(super) async fn list_ongoing(client: &Client) -> Result<Vec<OngoingMove>, CliError> {
    let what = "moves cannot be listed";
    let request = ListPartitionReassignmentsRequest { timeout_ms: TIMEOUT_MS, topics: None };
    let response =
        state::query_controller(client, &request).await.map_err(|error| CliError::call(what, &error))?;
    accept(what, response.error_code, response.error_message)?;
    let mut moves = Vec::new();
    for topic in response.topics {
        moves.extend(topic.partitions.into_iter().map(|partition| OngoingMove {
            topic: topic.name.clone(),
            partition: partition.partition_index,
            replicas: partition.replicas,
            adding: partition.adding_replicas,
            removing: partition.removing_replicas,
        }));
    }
    Ok(moves)
}

/// Submits the moves. The error names those that the controller refuses; the others proceed.
pub(super) async fn execute(client: &Client, moves: &[Move]) -> Result<(), CliError> {
    let targets = moves.iter().map(|a| (a.topic.as_str(), a.index, Some(a.replicas.clone())));
    alter(client, targets).await
}

/// Refuses to add a replica to a leaderless partition whose topic allows unclean elections. Kafka, and a
/// controller below metadata level 8, would elect the empty replica, and a returning node would truncate all its records.
pub(super) async fn check_no_empty_leader(
    client: &Client,
    placement: &Placement,
    moves: &[Move],
) -> Result<(), CliError> {
    const UNCLEAN_ELECTIONS: &str = "unclean.leader.election.enable";
    let leaderless = placement.leaderless();
    let is_at_risk = |planned: &&Move| {
        leaderless.contains(&planned.name())
            && planned.replicas.iter().any(|id| !placement.origin(planned).contains(id))
    };
    let topics: SortedSet<&str> =
        moves.iter().filter(is_at_risk).map(|planned| planned.topic.as_str()).collect();
    for topic in topics {
        let settings = highwater_operations::topics::settings::describe(client, topic).await?;
        let value = settings
            .into_iter()
            .find(|setting| setting.name == UNCLEAN_ELECTIONS)
            .and_then(|setting| setting.value);
        if value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
            return Err(CliError::new(format!(
                "topic {topic} has partitions without a leader and allows unclean elections, so an empty replica would \
                 take over. Start a node that has the records, or run `highwater topic alter {topic} --config \
                 {UNCLEAN_ELECTIONS}=false`. Then repeat this command"
            )));
        }
    }
    Ok(())
}

/// Cancels reassignments. One that has just completed is not reverted.
pub(super) async fn cancel(client: &Client, moves: &[OngoingMove]) -> Result<(), CliError> {
    alter(client, moves.iter().map(|moving| (moving.topic.as_str(), moving.partition, None))).await
}

async fn alter<'a>(
    client: &Client,
    targets: impl Iterator<Item = (&'a str, i32, Option<Vec<i32>>)>,
) -> Result<(), CliError> {
    let mut topics: SortedMap<&str, Vec<ReassignablePartition>> = SortedMap::new();
    for (topic, partition_index, replicas) in targets {
        topics.entry(topic).or_default().push(ReassignablePartition { partition_index, replicas });
    }
    if topics.is_empty() {
        return Ok(());
    }
    let topics = topics.into_iter();
    let request = AlterPartitionReassignmentsRequest {
        timeout_ms: TIMEOUT_MS,
        topics: topics
            .map(|(name, partitions)| ReassignableTopic { name: name.to_owned(), partitions })
            .collect(),
        ..Default::default()
    };
    let what = "nothing was reassigned";
    let failed = |error| CliError::call(what, &error);
    let response = client.send_to_controller(&request).await.map_err(failed)?;
    accept(what, response.error_code, response.error_message)?;
    let is_refusal = |code| !matches!(code, ErrorCode::None | ErrorCode::NoReassignmentInProgress);
    let total: usize = response.responses.iter().map(|topic| topic.partitions.len()).sum();
    let mut refused = Vec::new();
    for topic in response.responses {
        for partition in topic.partitions.into_iter().filter(|p| is_refusal(p.error_code)) {
            let what = format!("{}-{} stays", topic.name, partition.partition_index);
            refused.push(CliError::refused(what, partition.error_code, partition.error_message));
        }
    }
    let applied = (refused.len() < total).then_some("the changes of all other partitions");
    CliError::combine(refused).map_err(|error| after_applying(error, applied))
}

/// Waits until the moves end. After a day, prints a note and returns `false`.
pub(super) async fn wait(client: &Client, moves: &[Move]) -> bool {
    let own_partitions: SortedSet<PartitionName> = moves.iter().map(Move::name).collect();
    let left = || async {
        let ongoing = list_ongoing(client).await?;
        let brokers = state::brokers(client).await?.brokers;
        let is_down = |id: &&i32| !brokers.iter().any(|broker| broker.broker_id == **id && !broker.is_fenced);
        let describe = |moving: &OngoingMove| match moving.adding.iter().find(is_down) {
            Some(target) => format!(
                "{} moves to node {target}, which is down (start it, or repeat this command to choose another)",
                moving.name()
            ),
            None => moving.describe_problem(),
        };
        Ok(ongoing.iter().filter(|moving| own_partitions.contains(&moving.name())).map(describe).collect())
    };
    let done = until_none_left(client, "partitions moved", WAIT_MAX, left).await;
    if !done {
        note("the moves continue; `highwater cluster reassign --list` shows them");
    }
    done
}

/// Fails if a partition lacks a planned replica, which means that another command has cancelled or replaced its move.
pub(super) async fn check_arrived(client: &Client, moves: &[Move]) -> Result<(), CliError> {
    let now = Placement::new(state::partitions_of_controller(client).await?, Vec::new());
    // A topic that was deleted during the move is not an error.
    let is_diverted = |planned: &&Move| {
        let replicas = now.target(&planned.topic, planned.index);
        replicas.is_some_and(|replicas| planned.replicas.iter().any(|id| !replicas.contains(id)))
    };
    let diverted: Vec<String> = moves.iter().filter(is_diverted).map(|a| a.name().to_string()).collect();
    if diverted.is_empty() {
        return Ok(());
    }
    let diverted = format_name_list(&diverted);
    Err(CliError::new(format!(
        "another command has cancelled or replaced the move of {diverted}; repeat this command once the other has ended"
    )))
}

#[cfg(test)]
mod tests {
    use super::super::spread::spread;
    use super::*;
    use highwater_core::healing::assignment::AssignmentGoal;

    /// Returns the plan of `--to` for a partition whose only replica is moving from broker 1 to broker 2.
    fn planned(to: &[i32]) -> Vec<Vec<i32>> {
        let topic = "t".to_owned();
        let partition =
            Partition { topic: topic.clone(), index: 0, leader: Some(1), replicas: vec![2, 1], isr: vec![1] };
        let moving =
            OngoingMove { topic, partition: 0, replicas: vec![2, 1], adding: vec![2], removing: vec![1] };
        let mut placement = Placement::new(vec![partition], vec![moving]);
        let broker_racks = to.iter().map(|id| (*id, None)).collect();
        placement.keep_within(&broker_racks, |_| true);
        let all = &placement.partitions;
        let moves = placement
            .with_ongoing(spread(all, all, &broker_racks, None, AssignmentGoal::Spread).unwrap(), all);
        assert!(moves.iter().all(|planned| placement.origin(planned) == [1]));
        moves.into_iter().map(|planned| planned.replicas).collect()
    }

    #[test]
    fn a_plan_during_a_move_keeps_the_replication_factor_and_copies_as_little_as_it_can() {
        assert_eq!(planned(&[2, 3]), [[2]], "the move goes on");
        assert_eq!(planned(&[0, 1]), [[1]], "the old replica stays");
        assert_eq!(planned(&[3]), [[3]]);
    }
}
