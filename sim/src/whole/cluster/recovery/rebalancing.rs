//! The ending in which an operator rebalances a cluster, changes its replication factors, and decommissions a node
//! (O114). The moves come from the planner that the commands use.

use super::RecoveryRun;
use super::clients::Ledger;
use crate::whole::client::RequestTarget;
use crate::whole::workload::admin;
use highwater_core::healing::assignment::{Assignment, AssignmentGoal, AssignmentRequest, BrokerRacks};
use highwater_core::ids::BrokerId;
use highwater_core::metadata::{MetadataImage, Topic};
use highwater_core::sorted::SortedSet;
use highwater_core::voters::{AlterMembership, IsVoteMoving, MembershipAction};
use highwater_protocol::{ErrorCode, messages as wire};

/// The partition count of the topic that needs balancing of its own. No cluster size divides it.
const WIDE_PARTITIONS: i32 = 7;

/// The number of single-partition topics. Each is balanced on its own, so a rebalance moves it only to even out
/// the brokers' replica counts across all topics.
const NARROW_TOPICS: usize = 3;

/// Returns the replicas of all partitions, each with its partition index.
fn assignments(image: &MetadataImage) -> Vec<(i32, Assignment<'_>)> {
    let partitions =
        image.topics().flat_map(|topic| topic.partitions.iter().map(move |entry| (topic, entry)));
    partitions
        .map(|(topic, (index, state))| {
            (index.0, Assignment { topic: &topic.name, replicas: state.replicas.clone() })
        })
        .collect()
}

fn replica_lists(image: &MetadataImage) -> Vec<Vec<BrokerId>> {
    assignments(image).into_iter().map(|(_, assignment)| assignment.replicas).collect()
}

/// Describes how the replicas of `topic` could be spread better over `racks`, if they could.
fn find_imbalance(topic: &Topic, racks: &BrokerRacks) -> Option<String> {
    let replica_lists = || topic.partitions.values().map(|state| &state.replicas);
    let replica_count =
        |broker: &BrokerId| replica_lists().filter(|replicas| replicas.contains(broker)).count();
    let leader_count = |broker: &BrokerId| replica_lists().filter(|replicas| replicas[0] == *broker).count();
    let rack_count = SortedSet::from_iter(racks.values()).len();
    for replicas in replica_lists() {
        let used_racks = SortedSet::from_iter(replicas.iter().map(|broker| &racks[broker]));
        if used_racks.len() < replicas.len().min(rack_count) {
            return Some(format!("the replicas {replicas:?} share a rack needlessly"));
        }
        if replicas.iter().any(|follower| leader_count(follower) + 1 < leader_count(&replicas[0])) {
            return Some(format!("another of the replicas {replicas:?} should be the preferred leader"));
        }
    }
    let mut pairs = racks.keys().flat_map(|busy| racks.keys().map(move |idle| (busy, idle)));
    let (busy, idle) = pairs
        .find(|(busy, idle)| racks[*busy] == racks[*idle] && replica_count(idle) + 1 < replica_count(busy))?;
    Some(format!("node {busy} should give replicas to node {idle} in its rack"))
}

impl RecoveryRun<'_> {
    pub(super) async fn rebalance_and_decommission(&mut self) -> Option<()> {
        let racks = self.start_cluster_in_racks().await?;
        let mut ledgers = self.create_crowded_ledgers().await?;
        let request = |goal, replication_factor| AssignmentRequest {
            goal,
            brokers: &racks,
            frozen: &[],
            replication_factor,
        };
        self.move_replicas(request(AssignmentGoal::Rebalance, None), &mut ledgers).await?;
        self.expect_balanced(request(AssignmentGoal::Rebalance, None))?;
        for factor in [3, 2] {
            self.move_replicas(request(AssignmentGoal::Spread, Some(factor)), &mut ledgers).await?;
            let lists = replica_lists(&self.image());
            let has_factor = lists.iter().all(|replicas| replicas.len() == factor);
            self.check("O114", has_factor, format_args!("a replication factor of {factor} gives {lists:?}"))?;
        }
        self.expect_unplaceable_topic_fails_alone(request(AssignmentGoal::Spread, None))?;
        let index = self.pick_node();
        self.decommission(index, racks, &mut ledgers).await?;
        self.kill(index);
        for ledger in &mut ledgers {
            self.write(ledger).await?;
            self.expect_records(ledger).await?;
        }
        Some(())
    }

    /// Creates topics whose replicas are all on the first two nodes, as in a cluster that has grown.
    async fn create_crowded_ledgers(&mut self) -> Option<Vec<Ledger>> {
        let broker_ids = vec![self.id(0).0, self.id(1).0];
        let assignments = (0..WIDE_PARTITIONS)
            .map(|partition_index| wire::CreatableReplicaAssignment {
                partition_index,
                broker_ids: broker_ids.clone(),
            })
            .collect();
        let wide =
            wire::CreatableTopic { assignments, ..admin::single_partition_topic("wide", Vec::new(), &[]) };
        let mut ledgers = vec![self.create_ledger_from(wide).await?];
        for number in 0..NARROW_TOPICS {
            ledgers.push(self.create_ledger(&format!("narrow-{number}"), &[0, 1]).await?);
        }
        Some(ledgers)
    }

    /// Plans `request` for all partitions. Returns their new replicas in the order of `assignments`.
    fn plan_moves(
        &self,
        image: &MetadataImage,
        request: AssignmentRequest<'_>,
    ) -> Option<Vec<Vec<BrokerId>>> {
        let selected = Vec::from_iter(assignments(image).into_iter().map(|(_, assignment)| assignment));
        let planned: Result<Vec<_>, _> = request.plan(&selected, &[]).into_iter().collect();
        self.check("O114", planned.is_ok(), format_args!("{request:?} cannot be planned: {planned:?}"))?;
        planned.ok()
    }

    /// Executes the plan for `request` while the ledgers receive records.
    async fn move_replicas(&mut self, request: AssignmentRequest<'_>, ledgers: &mut [Ledger]) -> Option<()> {
        let image = self.image();
        let planned = self.plan_moves(&image, request)?;
        for ((index, current), replicas) in assignments(&image).iter().zip(&planned) {
            if *replicas != current.replicas {
                self.reassign(current.topic, *index, replicas).await?;
            }
        }
        for ledger in ledgers {
            self.write(ledger).await?;
        }
        self.await_until("L5", "the planned moves end", |cluster| {
            cluster.is_in_sync()
                && cluster.newest_image().is_some_and(|image| replica_lists(&image) == planned)
        })
        .await
    }

    fn expect_balanced(&self, request: AssignmentRequest<'_>) -> Option<()> {
        let image = self.image();
        for topic in image.topics() {
            if let Some(imbalance) = find_imbalance(topic, request.brokers) {
                return self.check(
                    "O114",
                    false,
                    format_args!("after rebalancing {}, {imbalance}", topic.name),
                );
            }
        }
        let is_final = self.plan_moves(&image, request)? == replica_lists(&image);
        self.check("O114", is_final, "a second rebalancing moves replicas")
    }

    /// Checks that a partition with more replicas than there are brokers does not fail the plan of another.
    fn expect_unplaceable_topic_fails_alone(&self, request: AssignmentRequest<'_>) -> Option<()> {
        let image = self.image();
        let mut fixed = Vec::from_iter(assignments(&image).into_iter().map(|(_, assignment)| assignment));
        let replicas = (1..).map(BrokerId).take(self.cluster.len() + 1).collect();
        let selected = [Assignment { topic: "oversized", replicas }, fixed.pop()?];
        let outcomes = request.plan(&selected, &fixed);
        let fails_alone = matches!(outcomes[..], [Err(_), Ok(_)]);
        self.check("O114", fails_alone, format_args!("the plan for {selected:?} is {outcomes:?}"))
    }

    /// Takes the steps of `highwater cluster decommission`, after an attempt that the operator cancels.
    async fn decommission(
        &mut self,
        index: usize,
        mut racks: BrokerRacks,
        ledgers: &mut [Ledger],
    ) -> Option<()> {
        let node = self.id(index);
        for (action, expected) in [
            (MembershipAction::Decommission, ErrorCode::InvalidReplicationFactor),
            (MembershipAction::CancelDecommission, ErrorCode::None),
            (MembershipAction::Decommission, ErrorCode::InvalidReplicationFactor),
        ] {
            self.send_control(RequestTarget::Controller, AlterMembership { node, action }).await?;
            let code = self.validate_topic_on_all_nodes().await?;
            self.check(
                "O114",
                code == expected,
                format_args!("after {action:?}, a topic on all nodes gives {code}"),
            )?;
        }
        racks.remove(&node);
        let before = replica_lists(&self.image());
        let goal = AssignmentGoal::Evacuate;
        self.move_replicas(
            AssignmentRequest { goal, brokers: &racks, frozen: &[], replication_factor: None },
            ledgers,
        )
        .await?;
        for (old, new) in before.iter().zip(replica_lists(&self.image())) {
            let keeps_others = old.iter().all(|broker| new.contains(broker) == (*broker != node));
            let description = format_args!("the evacuation of node {node} turns {old:?} into {new:?}");
            self.check("O114", keeps_others && new.len() == old.len(), description)?;
        }
        self.retry("finish the handover of a vote", async move |client| {
            let is_moving =
                client.connection(RequestTarget::Controller).await?.control(&IsVoteMoving { node }).await;
            matches!(is_moving, Ok(false)).then_some(())
        })
        .await
    }

    /// Returns the outcome of a dry run that creates a topic with as many replicas as the cluster has nodes.
    async fn validate_topic_on_all_nodes(&mut self) -> Option<ErrorCode> {
        let topic = wire::CreatableTopic {
            name: "everywhere".to_owned(),
            num_partitions: 1,
            replication_factor: self.cluster.len() as i16,
            ..Default::default()
        };
        let request =
            wire::CreateTopicsRequest { topics: vec![topic], timeout_ms: 2000, validate_only: true };
        self.request("validate a topic", RequestTarget::Controller, request, |mut response| {
            let code = response.topics.pop()?.error_code;
            matches!(code, ErrorCode::None | ErrorCode::InvalidReplicationFactor).then_some(code)
        })
        .await
    }
}
