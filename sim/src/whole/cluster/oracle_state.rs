//! The oracles' model of a cluster, built by observing the nodes from outside: what was committed, and which
//! node led in each epoch. The cluster-wide oracles check the nodes against it. `OracleState::poll` updates the
//! model and runs the cheap checks; `OracleState::compare_logs` reads and compares the records.

use crate::shared::check::dump::LogDump;
use crate::shared::check::log;
use crate::shared::check::metadata::KnownTopics;
use crate::shared::check::quorum::{self, QuorumHistory, QuorumReplicaSnapshot};
use crate::shared::check::replication::{self, ReplicaSnapshot};
use crate::shared::check::sharing::LeaderTerm;
use crate::shared::check::{coordinator, lease, metadata, records};
use crate::whole::client::SimWorld;
use crate::whole::history::PartitionKey;
use crate::whole::machine::{self, SimMachine};
use highwater_broker::node::Node;
use highwater_broker::partition::Partition;
use highwater_core::coordinator::internal_topics::SHARE_STATE_TOPIC;
use highwater_core::coordinator::share_state::{ShareKey, ShareStateCoordinator};
use highwater_core::ids::{BrokerId, LeaderEpoch, Offset, PartitionIndex, TopicId, TopicPartition};
use highwater_core::metadata::{
    BrokerState, ConfigResource, METADATA_TOPIC, MetadataImage, PartitionState, is_internal,
};
use highwater_core::quorum::ReplicaKey;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::PointerKind;
use highwater_protocol::Uuid;
use std::sync::Arc;

/// The group coordinators' topic. It is compacted, so one replica may lack batches that another still has.
const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// A placeholder node id for an epoch in which no node may lead.
const NO_LEADER: i32 = -1;

/// The number of metadata records between two checks that the metadata image survives a round trip through a
/// snapshot.
const RECORDS_BETWEEN_SNAPSHOTS: i64 = 25;

/// The oracles' model of a cluster: its committed offsets, leaders and metadata, as the simulator has observed
/// them. The oracles check the nodes against it.
#[derive(Debug, Default)]
pub(crate) struct OracleState {
    /// For each partition, the largest high watermark observed on any leader. Omits `__consumer_offsets` and
    /// the partitions that are allowed to lose records.
    committed: SortedMap<PartitionKey, i64>,
    /// The node that led each partition in each leader epoch.
    leaders: SortedMap<(PartitionKey, i32), i32>,
    /// For each broker, the metadata offset at which its newest broker epoch was observed, and that epoch.
    broker_epochs: SortedMap<BrokerId, (Offset, i64)>,
    /// Each node's metadata image at the previous poll. An image is immutable, so it is checked only once.
    checked_images: SortedMap<i32, Arc<MetadataImage>>,
    topics: KnownTopics,
    quorum: QuorumHistory,
    /// The newest leader epoch persisted for each share partition, keyed by the share partition and its
    /// coordinator's epoch.
    share_leader_epochs: SortedMap<(ShareKey, Option<LeaderEpoch>), LeaderEpoch>,
    /// The end offset of a node's metadata log when each of its processes was first polled, keyed by
    /// incarnation id. The quorum check counts that much as durable, because a new process does not know how
    /// much of the log is flushed.
    metadata_end_at_start: SortedMap<[u8; 8], i64>,
    /// The end offset of each coordinator's log when the coordinator's state was last audited, keyed by
    /// partition and leader epoch. The audit is repeated only after that offset has changed.
    audited_log_ends: SortedMap<(PartitionKey, i32), i64>,
    /// The newest metadata image that any node has applied so far. The nodes that applied it may be down, and
    /// the running nodes may lag.
    newest_image: Option<Arc<MetadataImage>>,
    /// The metadata image that was last checked to survive a round trip through a snapshot (O37). The next
    /// check also verifies that this image plus the changes since then equals the newest image.
    last_snapshot_checked_image: Arc<MetadataImage>,
    /// The incarnation id of each node at the previous poll.
    incarnations: SortedMap<i32, [u8; 8]>,
    /// The replicas, as node id and partition, whose log was corrupted at the previous poll, or that have not
    /// rejoined the ISR since a corruption. They may have lost records through no fault of the broker, so
    /// `check_acks` counts them as having every acknowledged batch.
    damaged: SortedSet<(i32, PartitionKey)>,
}

/// One poll's observation of a partition: its topic name, and snapshots of its replicas on the running nodes
/// whose disk still persists writes.
struct ObservedPartition {
    topic: Arc<str>,
    snapshots: Vec<ReplicaSnapshot>,
    /// Whether the partition is allowed to lose committed records, for example through an unclean election.
    is_expendable: bool,
}

fn partition_key(partition: &Partition) -> PartitionKey {
    (Uuid(partition.id().topic_id.0), partition.id().partition.0)
}

/// Returns the simulated hosts whose node is running, each with its node. Omits those with a frozen disk (one
/// that persists no further writes), because they count as already crashed.
fn live_nodes(machines: &[SimMachine]) -> impl Iterator<Item = (&SimMachine, &Arc<Node>)> {
    let running = machines.iter().filter(|machine| !machine.disk().is_frozen());
    running.filter_map(|machine| Some((machine, machine.node()?)))
}

/// Returns the newest metadata image among the running nodes whose disk still persists writes, or `None` if
/// there is no such node.
pub(crate) fn newest_image(machines: &[SimMachine]) -> Option<Arc<MetadataImage>> {
    live_nodes(machines).map(|(_, node)| node.image()).max_by_key(|image| image.offset())
}

/// Whether the host's node is running, and `image` has this very process registered as an active broker, so
/// that it may lead. A crashed broker stays active in the metadata until its session expires, but does not
/// count as active here.
pub(crate) fn is_active(machine: &SimMachine, image: &MetadataImage) -> bool {
    machine.node().is_some()
        && image.broker(BrokerId(machine.id())).is_some_and(|registration| {
            registration.incarnation.ends_with(&machine.incarnation())
                && registration.state == BrokerState::Active
        })
}

/// Whether every partition with `node` in its ISR or ELR has another in-sync replica whose current incarnation
/// is active.
pub(crate) fn has_other_in_sync_replicas(machines: &[SimMachine], image: &MetadataImage, node: i32) -> bool {
    let is_running = |broker: &BrokerId| machines.iter().any(|m| m.id() == broker.0 && is_active(m, image));
    let is_other = |broker: &BrokerId| broker.0 != node && is_running(broker);
    let states = image.topics().flat_map(|topic| topic.partitions.iter().map(|(_, state)| state));
    let includes_node = |members: &[BrokerId]| members.contains(&BrokerId(node));
    states
        .filter(|state| includes_node(&state.isr) || includes_node(&state.elr))
        .all(|state| state.isr.iter().any(is_other))
}

impl OracleState {
    /// Updates the model from the running nodes, and checks the invariants of replication, metadata, the
    /// quorum, coordinators and leases (O5, O7 to O10, O12 to O14, O24, O25, O37 to O39, O44, O48). Does not
    /// read the partitions' records, and so is cheap enough to run every few simulated milliseconds.
    pub(crate) fn poll(&mut self, world: &SimWorld, machines: &[SimMachine], min_isr: usize) {
        let observed = observe_partitions(world, machines);
        // Forget the committed offsets of partitions that are allowed to lose records.
        self.committed.retain(|key, _| observed.get(key).is_none_or(|observed| !observed.is_expendable));
        for (key, ObservedPartition { topic, snapshots, is_expendable }) in &observed {
            let mut history = world.history();
            for snapshot in snapshots {
                history.record_verdict("O13", replication::check_bounds_ordered(topic, snapshot));
                history.record_verdict(
                    "O8",
                    replication::check_one_leader_per_epoch(topic, *key, snapshot, &mut self.leaders),
                );
                history.record_verdict(
                    "O44",
                    replication::check_follower_has_reported_records(topic, snapshot, world.is_durable),
                );
                if snapshot.leader_epoch.is_some() && !is_expendable {
                    let committed = self.committed.entry(*key).or_default();
                    *committed = (*committed).max(snapshot.high_watermark);
                }
            }
        }
        self.check_metadata(world, machines, min_isr);
        self.check_quorum(world, machines);
        self.newest_image = newest_image(machines)
            .into_iter()
            .chain(self.newest_image.take())
            .max_by_key(|image| image.offset());
        self.check_group_coordinators(world, machines);
        self.check_share_leader_epochs(world, machines);
        self.audit_other_coordinators(world, machines, &observed);
        if let Some(image) = self.newest_image.clone() {
            world.history().coordinator_count =
                image.topic(OFFSETS_TOPIC).map_or(0, |topic| topic.partition_count());
            self.check_isr_members(world, machines, &image, &observed, min_isr);
            record_leaders(world, machines, &image);
            if image.offset() >= self.last_snapshot_checked_image.offset().plus(RECORDS_BETWEEN_SNAPSHOTS) {
                let before = std::mem::replace(&mut self.last_snapshot_checked_image, image.clone());
                world.history().record_verdict("O37", metadata::check_snapshot_and_delta(&before, &image));
            }
            check_leases(world, machines, &image);
        }
        let incarnations = machines.iter().map(|machine| (machine.id(), machine.incarnation())).collect();
        let before = std::mem::replace(&mut self.incarnations, incarnations);
        let has_rejoined_isr = |(node, key): &(i32, PartitionKey)| {
            let state = self.newest_image.as_ref().and_then(|image| partition_state(image, *key));
            state.is_none_or(|state| state.isr.contains(&BrokerId(*node)))
        };
        let damaged = std::mem::replace(&mut self.damaged, world.history().damaged_logs.clone());
        self.damaged.extend(damaged.iter().filter(|log| !has_rejoined_isr(log)));
        check_acks(world, machines, &observed, &before, &damaged, min_isr);
    }

    /// Returns the newest metadata image that any node has applied so far.
    pub(crate) fn newest_image(&self) -> Option<&MetadataImage> {
        self.newest_image.as_deref()
    }

    /// Notifies the oracles that the disk of `replica`, which has lost its vote, returns to an earlier state.
    pub(crate) fn expect_rollback(&mut self, replica: ReplicaKey) {
        self.quorum.forget_epoch(replica);
    }

    fn check_metadata(&mut self, world: &SimWorld, machines: &[SimMachine], min_isr: usize) {
        let images: Vec<_> =
            live_nodes(machines).map(|(machine, node)| (machine.id(), node.image())).collect();
        let newest_checked =
            self.checked_images.values().map(|image| image.offset()).max().unwrap_or_default();
        for (node, image) in &images {
            let before = self.checked_images.insert(*node, image.clone());
            if before.as_ref().is_some_and(|before| Arc::ptr_eq(before, image)) {
                continue;
            }
            // A lagging node replays elections whose logs have changed since.
            if let Some(before) = before
                && image.offset() > newest_checked
            {
                super::elections::check_winners(world, machines, &before, image);
            }
            let mut history = world.history();
            history.record_verdict("O38", metadata::check_brokers(*node, image, &mut self.broker_epochs));
            history.record_verdict("O12", metadata::check_topic_ids_not_reused(image, &mut self.topics));
            for topic in image.topics() {
                let min_isr = min_isr_of(image, topic.id, min_isr);
                for (index, state) in topic.partitions.iter() {
                    let id = TopicPartition { topic_id: topic.id, partition: *index };
                    history.record_verdict(
                        "O9",
                        replication::check_isr_can_serve(&topic.name, image, id, state),
                    );
                    let min_isr = min_isr.min(state.original_replicas().len());
                    history
                        .record_verdict("O9", replication::check_isr_invariants(&topic.name, state, min_isr));
                }
            }
            for (other, other_image) in images.iter().filter(|(other, _)| other != node) {
                history.record_verdict(
                    "O37",
                    metadata::check_images_equal((*node, image), (*other, other_image)),
                );
            }
        }
    }

    /// Checks that the metadata quorum satisfies Raft's safety properties (O39), including that a majority has
    /// every committed offset. Does not read the contents of the logs.
    fn check_quorum(&mut self, world: &SimWorld, machines: &[SimMachine]) {
        let snapshot = |(machine, node): (&SimMachine, &Arc<Node>)| {
            let snapshot = QuorumReplicaSnapshot::capture(node)?;
            let metadata_end_at_start =
                *self.metadata_end_at_start.entry(machine.incarnation()).or_insert(snapshot.end);
            Some(QuorumReplicaSnapshot {
                durable_end: snapshot.durable_end.max(metadata_end_at_start),
                ..snapshot
            })
        };
        let snapshots: Vec<_> = live_nodes(machines).filter_map(snapshot).collect();
        let mut history = world.history();
        for snapshot in &snapshots {
            history.record_verdict("O39", self.quorum.observe(snapshot));
            history.record_verdict("O39", quorum::check_majority_has_committed(snapshot, &snapshots));
        }
    }

    /// Returns the newest quorum epoch in which any node has led or voted. An epoch with split votes has no
    /// leader but still counts.
    pub(crate) fn quorum_epoch(&self, machines: &[SimMachine]) -> i32 {
        let current_epochs = live_nodes(machines).filter_map(|(_, node)| node.controller().epoch());
        current_epochs.map(|epoch| epoch.0).fold(self.quorum.newest_epoch(), i32::max)
    }

    /// Checks that each partition of `__consumer_offsets` has one leader per epoch (O8), that its coordinator's
    /// state is consistent (O24), and that each newly acknowledged offset commit came from the current
    /// coordinator (O25).
    fn check_group_coordinators(&mut self, world: &SimWorld, machines: &[SimMachine]) {
        let mut history = world.history();
        let mut keys = SortedMap::new();
        for (machine, node) in live_nodes(machines) {
            for partition in node.partition_table().all().iter().filter(|p| &**p.topic() == OFFSETS_TOPIC) {
                keys.insert(partition.id().partition.0, partition_key(partition));
                let Some(snapshot) = ReplicaSnapshot::capture(machine.id(), partition) else { continue };
                let verdict = replication::check_one_leader_per_epoch(
                    OFFSETS_TOPIC,
                    partition_key(partition),
                    &snapshot,
                    &mut self.leaders,
                );
                history.record_verdict("O8", verdict);
                if let Some(epoch) = snapshot.leader_epoch {
                    let newest =
                        history.coordinator_epochs.entry(partition.id().partition.0).or_insert(epoch);
                    *newest = epoch.max(*newest);
                    if self.audited_log_ends.insert((partition_key(partition), epoch), snapshot.end)
                        != Some(snapshot.end)
                    {
                        let verdict = partition.inspect_coordinators(|coordinators, _| coordinators.audit());
                        history.record_verdict("O24", verdict.unwrap_or(Ok(())));
                    }
                }
            }
        }
        for commit in std::mem::take(&mut history.unchecked_commits) {
            let Some(key) = keys.get(&commit.partition) else { continue };
            let partition_leaders = self.leaders.range((*key, 0)..=(*key, i32::MAX));
            let mut leaders: SortedMap<i32, i32> =
                partition_leaders.map(|((_, epoch), leader)| (*epoch, *leader)).collect();
            // A leader that was elected and replaced between two polls is known only from the metadata.
            if let Some(state) = self.newest_image.as_deref().and_then(|image| partition_state(image, *key)) {
                let elected = state.leader.map_or(NO_LEADER, |leader| leader.0);
                leaders.entry(state.leader_epoch.0).or_insert(elected);
            }
            history.record_verdict("O25", coordinator::check_commit_coordinator(commit, &leaders));
        }
    }

    /// Runs the consistency audit (O24) of each coordinator on an internal topic other than
    /// `__consumer_offsets`, such as the transaction and share coordinators, if its log has changed since its
    /// last audit.
    fn audit_other_coordinators(
        &mut self,
        world: &SimWorld,
        machines: &[SimMachine],
        observed: &SortedMap<PartitionKey, ObservedPartition>,
    ) {
        for (key, ObservedPartition { snapshots, .. }) in
            observed.iter().filter(|(_, observed)| is_internal(&observed.topic))
        {
            for snapshot in snapshots {
                let Some(epoch) = snapshot.leader_epoch else { continue };
                if self.audited_log_ends.insert((*key, epoch), snapshot.end) == Some(snapshot.end) {
                    continue;
                }
                let node =
                    machines.iter().find(|machine| machine.id() == snapshot.node).and_then(SimMachine::node);
                let Some(partition) =
                    node.and_then(|node| node.partition_table().get(topic_partition_of(*key)))
                else {
                    continue;
                };
                let verdict = partition.inspect_coordinators(|coordinators, _| coordinators.audit());
                world.history().record_verdict("O24", verdict.unwrap_or(Ok(())));
            }
        }
    }

    /// O8: checks that the persisted leader epoch of a share partition never decreases (SH-03).
    fn check_share_leader_epochs(&mut self, world: &SimWorld, machines: &[SimMachine]) {
        let Some(topic) = self.newest_image.as_ref().and_then(|image| image.topic(SHARE_STATE_TOPIC)) else {
            return;
        };
        let ids = || {
            topic.partitions.iter().map(|(index, _)| TopicPartition { topic_id: topic.id, partition: *index })
        };
        for partition in
            live_nodes(machines).flat_map(|(_, node)| ids().filter_map(|id| node.partition_table().get(id)))
        {
            // Ignore the error of a partition that has panicked, because `check_node` reports it.
            let _ = partition.inspect_coordinators(|coordinators, _| {
                let Some(shard) =
                    coordinators.get::<ShareStateCoordinator>().filter(|shard| shard.is_settled())
                else {
                    return;
                };
                for (key, persisted) in shard.durable().into_iter().flatten() {
                    let epoch = persisted.leader_epoch;
                    if let Some(before) = self
                        .share_leader_epochs
                        .insert((key.clone(), shard.leader_epoch()), epoch)
                        .filter(|before| *before > epoch)
                    {
                        world.history().report_violation(
                            "O8",
                            format_args!("{key:?} is claimed in leader epoch {epoch} after {before}"),
                        );
                    }
                }
            });
        }
    }

    fn check_isr_members(
        &self,
        world: &SimWorld,
        machines: &[SimMachine],
        image: &MetadataImage,
        observed: &SortedMap<PartitionKey, ObservedPartition>,
        min_isr: usize,
    ) {
        let active: Vec<i32> = machines.iter().filter(|m| is_active(m, image)).map(SimMachine::id).collect();
        let mut history = world.history();
        for (key, ObservedPartition { topic, snapshots, .. }) in observed {
            let Some(state) = partition_state(image, *key) else { continue };
            let min_isr = min_isr_of(image, TopicId(key.0.0), min_isr);
            for snapshot in snapshots.iter().filter(|snapshot| snapshot.is_online) {
                let verdict =
                    replication::check_leader_waits_for_isr_and_elr(topic, snapshot, state, min_isr);
                history.record_verdict("O10", verdict);
            }
            let Some(committed) = self.committed.get(key) else { continue };
            // A restored partition starts with empty in-sync replicas. The replica that becomes leader first
            // downloads these records from the store.
            let pointer =
                image.pointer(topic_partition_of(*key)).filter(|pointer| pointer.kind != PointerKind::Saved);
            if image.restored_generation() > 0 && pointer.is_some_and(|pointer| *committed <= pointer.end.0) {
                continue;
            }
            for snapshot in snapshots {
                let member = BrokerId(snapshot.node);
                let is_member = state.isr.contains(&member) || state.elr.contains(&member);
                // Only the comparison that precedes its election can reveal that such a replica lacks records.
                let awaits_comparison = image.is_unverified(topic_partition_of(*key), member)
                    && machines.iter().any(|machine| machine.id() == member.0 && machine.has_hidden_rollback);
                if is_member && !awaits_comparison && active.contains(&snapshot.node) && snapshot.is_online {
                    history.record_verdict(
                        "O7",
                        replication::check_member_has_committed(topic, snapshot, *committed),
                    );
                }
            }
        }
    }

    /// Reads the logs of all running nodes. Checks that replicas match each other and their own indexes, and
    /// that the leaders' logs match the responses that clients received (O1, O2, O3, O4, O6, O11, O13, O15,
    /// O16, O17, O24, O39, O41, O45, O46, O74).
    pub(crate) fn compare_logs(&self, world: &SimWorld, machines: &[SimMachine]) {
        let mut dumps: SortedMap<PartitionKey, Vec<(ReplicaSnapshot, LogDump)>> = SortedMap::new();
        let mut metadata_logs: Vec<(ReplicaSnapshot, LogDump)> = Vec::new();
        for (machine, node) in live_nodes(machines) {
            let logs = machine::check_node(world, node, machine.logs());
            if machine.has_failed_log() && !machine.disk().may_have_failed_logs() {
                let description =
                    format_args!("a log of node {} has failed, although its disk has not", machine.id());
                world.history().report_violation("O45", description);
            }
            self.check_voter_changes(world, node);
            match node
                .controller()
                .inspect(|quorum, log| (quorum.high_watermark(), machine.logs().dump_metadata(log)))
            {
                Some((committed, Ok(dump))) => {
                    metadata_logs
                        .push((ReplicaSnapshot::from_metadata_log(machine.id(), committed.0, &dump), dump));
                }
                Some((_, Err(description))) => world.history().report_violation("O41", description),
                None => {}
            }
            for (partition, dump) in logs {
                let snapshot = ReplicaSnapshot::capture(machine.id(), &partition);
                let Some(snapshot) = snapshot.filter(|snapshot| snapshot.is_online) else { continue };
                match dump {
                    Ok(dump) => {
                        let verdict = partition.inspect(|replica, _| {
                            replication::check_epochs_match_scan(
                                partition.topic(),
                                machine.id(),
                                replica,
                                &dump,
                            )
                        });
                        world.history().record_verdict("O11", verdict.unwrap_or(Ok(())));
                        if snapshot.leader_epoch.is_some() {
                            let verdict = log::check_reads_match_scan(
                                partition.topic(),
                                &dump,
                                snapshot.high_watermark,
                                |offset| log::read_as_client(&partition, offset),
                            );
                            world.history().record_verdict("O16", verdict);
                        }
                        let full_log = with_cold_records(world, node, &partition, dump);
                        dumps.entry(partition_key(&partition)).or_default().push((snapshot, full_log));
                    }
                    Err(description) => world.history().report_violation("O41", description),
                }
            }
        }
        for (key, replicas) in &dumps {
            self.compare_replicas(world, *key, replicas);
        }
        for (index, (snapshot, dump)) in metadata_logs.iter().enumerate() {
            for (other, other_dump) in &metadata_logs[..index] {
                let verdict =
                    replication::check_logs_match(METADATA_TOPIC, (snapshot, dump), (other, other_dump));
                world.history().record_verdict("O39", verdict);
            }
        }
    }

    fn check_voter_changes(&self, world: &SimWorld, node: &Node) {
        let Some(open_changes) = quorum::uncommitted_voter_changes(node) else { return };
        let verdict = open_changes
            .and_then(|(epoch, changes)| self.quorum.check_single_voter_change(node.id(), epoch, &changes));
        world.history().record_verdict("O39", verdict);
    }

    fn compare_replicas(&self, world: &SimWorld, key: PartitionKey, replicas: &[(ReplicaSnapshot, LogDump)]) {
        let mut history = world.history();
        let Some(partition_history) = history.partitions.remove(&key) else { return };
        let is_over_budget = history.is_over_budget;
        for (index, (snapshot, dump)) in replicas.iter().enumerate() {
            for (other, other_dump) in &replicas[..index] {
                // After an unclean election, committed records may be lost. Batches with the same offset and
                // epoch must still be equal.
                let comparable =
                    |snapshot: &ReplicaSnapshot| match is_over_budget || partition_history.is_expendable {
                        true => ReplicaSnapshot { high_watermark: 0, ..snapshot.clone() },
                        false => snapshot.clone(),
                    };
                let (first, other) = ((&comparable(snapshot), dump), (&comparable(other), other_dump));
                history.record_verdict(
                    "O6",
                    replication::check_logs_match(&partition_history.topic, first, other),
                );
            }
        }
        // A deposed leader that does not know it yet may have records that no other replica has. Only the log
        // of the newest epoch's leader counts, so check nothing until that leader has taken over.
        let epoch =
            self.newest_image.as_ref().and_then(|image| Some(partition_state(image, key)?.leader_epoch.0));
        let leader = replicas.iter().find(|(snapshot, _)| snapshot.leader_epoch == epoch && epoch.is_some());
        if let Some((_, dump)) = leader
            && !is_over_budget
        {
            history.record_verdict("O1", records::check_acked_records_retained(&partition_history, dump));
            history.record_verdict("O2", records::check_seen_records_retained(&partition_history, dump));
            history
                .record_verdict("O13", records::check_deleted_records_stay_deleted(&partition_history, dump));
        }
        history.partitions.insert(key, partition_history);
    }
}

/// Returns a replica's complete log: `local`, preceded by the records that are only in the object store. If the
/// replica has such records and has loaded their producer snapshot, also checks that its leader epochs and
/// producer state match the complete log (O74).
fn with_cold_records(world: &SimWorld, node: &Node, partition: &Partition, local: LogDump) -> LogDump {
    let Some(store) = world.store() else { return local };
    let image = node.image();
    let node = node.id().0;
    let (full_log, topic) = (store.complete_log(world, partition, &local), partition.topic());
    let restored_end = world.history().restored_ends.get(&partition_key(partition)).copied().unwrap_or(0);
    let verdict = partition.inspect(|replica, _| {
        if full_log.start == local.start
            || replica.producer_snapshot_end().is_none()
            || local.start != replica.local_start().0
        {
            return Ok(());
        }
        replication::check_epochs_match_scan(topic, node, replica, &full_log)?;
        log::check_producers_match_full_log(topic, replica, &full_log, restored_end, &image)
            .map_err(|error| format!("node {node}: {error}"))
    });
    world.history().record_verdict("O74", verdict.unwrap_or(Ok(())));
    full_log
}

fn observe_partitions(
    world: &SimWorld,
    machines: &[SimMachine],
) -> SortedMap<PartitionKey, ObservedPartition> {
    let history = world.history();
    let mut observed: SortedMap<PartitionKey, ObservedPartition> = SortedMap::new();
    for (machine, node) in live_nodes(machines) {
        for partition in
            node.partition_table().all().iter().filter(|partition| &**partition.topic() != OFFSETS_TOPIC)
        {
            let Some(snapshot) = ReplicaSnapshot::capture(machine.id(), partition) else { continue };
            let topic = || ObservedPartition {
                topic: partition.topic().clone(),
                snapshots: Vec::new(),
                is_expendable: history.may_lose_records(partition_key(partition)),
            };
            observed.entry(partition_key(partition)).or_insert_with(topic).snapshots.push(snapshot);
        }
    }
    observed
}

/// O48: checks that no fenced broker holds a lease, the controller's time-limited confirmation that its
/// leaderships are current. Reports a violation only if all nodes are running and none has metadata beyond
/// `image`, because the controller may have granted the lease based on newer records.
fn check_leases(world: &SimWorld, machines: &[SimMachine], image: &MetadataImage) {
    let has_no_newer_metadata =
        |node: &Arc<Node>| node.controller().inspect(|quorum, _| quorum.log_end()) <= Some(image.offset());
    for (_, node) in live_nodes(machines).filter(|(_, node)| node.membership().has_lease()) {
        let verdict = lease::check_holder_not_fenced(image, node.id(), node.view().broker_epoch());
        if verdict.is_err()
            && machines.iter().all(|machine| machine.node().is_some_and(has_no_newer_metadata))
        {
            world.history().record_verdict("O48", verdict);
        }
    }
}

/// Stores in the shared `RunHistory` the current leader, leader epoch and leader incarnation of each partition
/// that clients write to. Clients compare these values over time to detect a leader change.
fn record_leaders(world: &SimWorld, machines: &[SimMachine], image: &MetadataImage) {
    let mut history = world.history();
    let leader_term = |key: &PartitionKey| {
        let state = partition_state(image, *key)?;
        let machine = machines.iter().find(|machine| Some(BrokerId(machine.id())) == state.leader)?;
        let (leader, epoch) = (machine.id(), state.leader_epoch.0);
        Some((*key, LeaderTerm { leader, epoch, incarnation: machine.incarnation() }))
    };
    history.leader_terms = history.partitions.keys().filter_map(leader_term).collect();
}

/// Returns a topic's `min.insync.replicas`, or the broker default `default` if the topic does not set it.
fn min_isr_of(image: &MetadataImage, topic: TopicId, default: usize) -> usize {
    let configured = image.config(&ConfigResource::Topic(topic)).get("min.insync.replicas");
    configured.map_or(default, |text| text.parse().expect("the controller has validated the value"))
}

/// Returns a partition's state in the metadata, as the controller decided it.
pub(crate) fn partition_state(image: &MetadataImage, key: PartitionKey) -> Option<&PartitionState> {
    image.partition(topic_partition_of(key))
}

pub(crate) const fn topic_partition_of(key: PartitionKey) -> TopicPartition {
    TopicPartition { topic_id: TopicId(key.0.0), partition: PartitionIndex(key.1) }
}

/// Checks that at least `min_isr` replicas have each batch acknowledged since the last poll, and have flushed
/// it if acks are durable (O14).
///
/// The simulator cannot verify a replica in the following cases, and so counts it as having the batch:
/// - Its node is down, has not opened the partition yet, or has a disk that persists no further writes.
/// - Its current incarnation is not active in the metadata. The leader still counts what the previous
///   incarnation had, although a power loss may have discarded it.
/// - Its node has restarted since the last poll, whose incarnation ids are in `previous_incarnations`. The new
///   process has yet to sync again what the old one synced and acknowledged.
/// - Its log is in `damaged`, the set of corrupted logs. The node may have set the log aside with the batch,
///   while a paused leader still counts it.
fn check_acks(
    world: &SimWorld,
    machines: &[SimMachine],
    observed: &SortedMap<PartitionKey, ObservedPartition>,
    previous_incarnations: &SortedMap<i32, [u8; 8]>,
    damaged: &SortedSet<(i32, PartitionKey)>,
    min_isr: usize,
) {
    let acks = std::mem::take(&mut world.history().unchecked_acks);
    let running = live_nodes(machines).count();
    let image = newest_image(machines);
    for (key, offset) in acks {
        let Some(ObservedPartition { topic, snapshots, .. }) = observed.get(&key) else { continue };
        let is_known = |node: i32| {
            machines.iter().filter(|machine| machine.id() == node).all(|machine| {
                previous_incarnations.get(&node) == Some(&machine.incarnation())
                    && image.as_ref().is_none_or(|image| is_active(machine, image))
            })
        };
        let may_have_record = |snapshot: &&ReplicaSnapshot| {
            let end = if world.is_durable { snapshot.flushed } else { snapshot.end };
            end > offset || !is_known(snapshot.node) || damaged.contains(&(snapshot.node, key))
        };
        // A node that has just started has not opened its partitions yet.
        let is_unseen = |id: &&BrokerId| snapshots.iter().all(|snapshot| snapshot.node != id.0);
        let state = image.as_ref().and_then(|image| partition_state(image, key));
        let unseen = state.map_or(0, |state| state.replicas.iter().filter(is_unseen).count());
        let holders = snapshots.iter().filter(may_have_record).count() + unseen.max(machines.len() - running);
        if holders < min_isr.min(machines.len()) {
            world.history().report_violation(
                "O14",
                format_args!(
                    "{topic} {}: offset {offset} was acknowledged, but only {holders} replicas have it: {snapshots:?}",
                    key.1
                ),
            );
        }
    }
}

/// Whether a node's current process is an active broker, and is in the ISR of every partition of which it holds
/// a replica.
pub(crate) fn is_in_sync_everywhere(machine: &SimMachine, image: &MetadataImage) -> bool {
    let id = BrokerId(machine.id());
    let mut states = image.topics().flat_map(|topic| topic.partitions.iter().map(|(_, state)| state));
    is_active(machine, image) && states.all(|state| !state.replicas.contains(&id) || state.isr.contains(&id))
}
