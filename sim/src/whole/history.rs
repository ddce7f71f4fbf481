//! The history of a full-node run: what clients sent and observed, in the form that the oracles need. It is
//! recorded outside the nodes, so it survives their crashes.

use crate::shared::check::compaction::CompactionHistory;
use crate::shared::check::sharing::{LeaderTerm, ShareHistory};
use crate::whole::client::TopicInfo;
use bytes::Bytes;
use highwater_broker::node::Node;
use highwater_broker::partition::Partition;
use highwater_core::ids::{ProducerId, Sequence};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::Uuid;
use std::fmt::Display;
use std::sync::{Arc, Weak};

/// The maximum number of acknowledged batches that wait in `RunHistory::unchecked_acks` for the replication
/// check. Further ones are not checked, but fewer than this arrive between two polls of the oracles.
const UNCHECKED_ACKS_MAX: usize = 10_000;

/// A violated invariant, as reported by an oracle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OracleViolation {
    /// The code of the violated invariant, such as `O1` (see `docs/internals/codes.md`), or `panic` or `start`
    /// if the run panicked or a node failed to start.
    pub oracle: &'static str,
    /// A description of how the invariant was violated, for the failure report.
    pub description: String,
}

/// A partition's topic id and partition index.
pub type PartitionKey = (Uuid, i32);

/// Event counters of a run. Tests check them, because a run in which nothing happened proves nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunTotals {
    /// The number of records acknowledged to producers.
    pub acked: u64,
    /// The number of records that consumers read.
    pub seen: u64,
    /// The number of times that a producer had to retry one or more of its batches in flight.
    pub retries: u64,
    /// The number of times that the simulator killed a node's process or cut its power, including the kill that
    /// follows each clean shutdown.
    pub crashes: u64,
    /// The number of crashes of nodes whose disk was frozen. A frozen disk persists no further writes, which
    /// simulates a crash between two disk operations.
    pub frozen_disk_crashes: u64,
    /// The number of acknowledged offset commits.
    pub commits: u64,
    /// The number of times that a consumer group member completed SyncGroup for a generation.
    pub generations: u64,
    /// The number of successful administrative requests.
    pub admin_requests: u64,
    /// The number of times that an idempotent producer ended its session because the broker had lost its
    /// producer state.
    pub sessions_lost: u64,
    /// The number of partition reassignments that the controller accepted.
    pub reassignments: u64,
    /// The number of committed changes to the voter set.
    pub voter_changes: u64,
    /// The number of partition leaders elected by an operator's requests for unclean elections.
    pub unclean_elections: u64,
    /// The number of rejected offset commits whose generation was already outdated when the member sent them.
    pub stale_commits: u64,
    /// The number of records that share group members finished processing.
    pub share_records_finished: u64,
    /// The number of acknowledged records that compaction removed in favour of a newer record with the same
    /// key.
    pub compacted: u64,
    /// The number of runs whose ending, such as a disaster or a restore, ran to completion.
    pub endings: u64,
    /// The number of acknowledged schema registrations.
    pub schemas: u64,
    /// The number of records that compaction removed from the replicas of `__schemas`.
    pub schemas_compacted: u64,
    /// The counters of tiered storage events.
    pub store: TierTotals,
    /// The counters of mirror events.
    pub mirror: MirrorTotals,
    /// The counters of the HTTP clients.
    pub http: HttpTotals,
}

/// Counters of the HTTP clients in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HttpTotals {
    /// The number of requests that were delayed or interrupted, or whose response was delayed or lost.
    pub request_faults: u64,
    /// The number of consumer instances that clients created.
    pub instances: u64,
    /// The number of records that event streams delivered.
    pub streamed: u64,
    /// The number of streams that were opened with an event id.
    pub resumptions: u64,
    /// The number of `gap` and `reset` events.
    pub gaps: u64,
}

impl HttpTotals {
    const fn add(&mut self, other: &Self) {
        self.request_faults += other.request_faults;
        self.instances += other.instances;
        self.streamed += other.streamed;
        self.resumptions += other.resumptions;
        self.gaps += other.gaps;
    }
}

/// Counters of the mirror events in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MirrorTotals {
    /// The number of mirrored partitions that, when the faults ended, had stopped copying because the source
    /// cluster had lost records.
    pub diverged: u64,
    /// The number of mirrored partitions that had stopped copying because the source topic was recreated under
    /// the same name.
    pub recreated: u64,
    /// The number of mirrored partitions that had stopped copying because the source cluster may have removed
    /// tombstones before they were copied.
    pub outdated: u64,
    /// The number of mirrored partitions that had stopped copying because the source cluster had deleted the
    /// end of an open transaction.
    pub overtaken: u64,
    /// The number of mirrored partitions that lack records because the source cluster deleted them before they
    /// were copied.
    pub missed: u64,
    /// The number of node crashes injected at a step of a mirror's `promote` or `failover` command.
    pub crashes_at_steps: u64,
    /// The number of promotions of a mirror that were abandoned because their `promote` command was
    /// interrupted.
    pub abandoned_promotions: u64,
    pub promotions: u64,
    pub failovers: u64,
    /// The number of transactions that were open in a mirror's copy, and that its `failover` command aborted.
    pub aborted: u64,
    /// The number of mirrored partitions in which a producer of the target cluster had the same producer id as
    /// one whose batches were copied from the source cluster.
    pub collisions: u64,
    /// The number of promotions with `--fence`, during which the source's producers kept writing.
    pub fenced_promotions: u64,
    /// The number of operators' procedures (`MirrorProcedure`) that ran to completion.
    pub procedures: u64,
}

impl MirrorTotals {
    const fn add(&mut self, other: &Self) {
        self.diverged += other.diverged;
        self.recreated += other.recreated;
        self.outdated += other.outdated;
        self.overtaken += other.overtaken;
        self.missed += other.missed;
        self.crashes_at_steps += other.crashes_at_steps;
        self.abandoned_promotions += other.abandoned_promotions;
        self.promotions += other.promotions;
        self.failovers += other.failovers;
        self.aborted += other.aborted;
        self.collisions += other.collisions;
        self.fenced_promotions += other.fenced_promotions;
        self.procedures += other.procedures;
    }
}

/// Counters of the tiered storage events in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierTotals {
    /// The number of times that the metadata received a new manifest pointer, which names a partition's current
    /// list of uploaded objects.
    pub pointers: u64,
    /// The number of times that a replica deleted local segments after their upload.
    pub deleted_locally: u64,
    /// The number of fetches by lagging consumers that returned records from the object store.
    pub cold_reads: u64,
    /// The number of timestamp lookups that found a record in the object store.
    pub cold_searches: u64,
    /// The number of times that a replica restarted its local log at the end offset of the records in the
    /// object store, instead of fetching those records.
    pub restarts_at_tier_end: u64,
    /// The number of objects that garbage collection deleted.
    pub garbage_collected: u64,
    /// The number of clusters restored from a backup.
    pub restored_clusters: u64,
    /// The number of deleted topics that were restored.
    pub restored_topics: u64,
}

impl TierTotals {
    const fn add(&mut self, other: &Self) {
        self.pointers += other.pointers;
        self.deleted_locally += other.deleted_locally;
        self.cold_reads += other.cold_reads;
        self.cold_searches += other.cold_searches;
        self.restarts_at_tier_end += other.restarts_at_tier_end;
        self.garbage_collected += other.garbage_collected;
        self.restored_clusters += other.restored_clusters;
        self.restored_topics += other.restored_topics;
    }
}

impl RunTotals {
    /// Adds the counters of another run.
    pub fn add(&mut self, other: &Self) {
        let Self { acked, seen, retries, crashes, frozen_disk_crashes, commits, generations, .. } = other;
        let Self {
            admin_requests,
            sessions_lost,
            reassignments,
            voter_changes,
            unclean_elections,
            stale_commits,
            share_records_finished,
            compacted,
            ..
        } = other;
        self.acked += acked;
        self.seen += seen;
        self.retries += retries;
        self.crashes += crashes;
        self.frozen_disk_crashes += frozen_disk_crashes;
        self.commits += commits;
        self.generations += generations;
        self.admin_requests += admin_requests;
        self.sessions_lost += sessions_lost;
        self.reassignments += reassignments;
        self.voter_changes += voter_changes;
        self.unclean_elections += unclean_elections;
        self.stale_commits += stale_commits;
        self.share_records_finished += share_records_finished;
        self.compacted += compacted;
        self.endings += other.endings;
        self.schemas += other.schemas;
        self.schemas_compacted += other.schemas_compacted;
        self.store.add(&other.store);
        self.mirror.add(&other.mirror);
        self.http.add(&other.http);
    }
}

/// The records and offsets that clients have sent to and observed in one partition.
#[derive(Debug, Default)]
pub struct PartitionHistory {
    /// The name of the partition's topic.
    pub topic: String,
    /// Every value that a producer sent, acknowledged or not. The keyed records of a compacted topic are in
    /// `RunHistory::compacted` instead.
    pub sent: SortedSet<Bytes>,
    /// The values of the records acknowledged with acks=all, keyed by offset. The keyed records of a compacted
    /// topic are in `RunHistory::compacted` instead.
    pub acked: SortedMap<i64, Bytes>,
    /// The values of the records that a consumer read, keyed by offset.
    pub seen: SortedMap<i64, Bytes>,
    /// The largest high watermark or latest offset that a client received.
    pub latest_offset: i64,
    /// The largest high watermark or latest offset that a client received in each leader epoch.
    pub latest_offset_by_epoch: SortedMap<i32, i64>,
    /// The newest leader epoch in which a client received a high watermark, and the largest value received in
    /// that epoch. Values from different epochs are not compared: as in Kafka, a new leader's high watermark
    /// may lag, and only ListOffsets withholds the latest offset until it is exact (KIP-207).
    pub high_watermark: (i32, i64),
    /// The largest offset that any DeleteRecords request has named, acknowledged or not. Records below it may
    /// have been deleted.
    pub removable_before: i64,
    /// The offset below which an acknowledged DeleteRecords request deleted records.
    pub removed_before: i64,
    /// For each leader epoch, the largest offset of an acknowledged DeleteRecords request that this epoch's
    /// leader was observed to have applied.
    pub removed_before_by_epoch: SortedMap<i32, i64>,
    /// Whether retention may delete records from this partition.
    pub has_retention: bool,
    /// Whether the run deliberately risks this partition's records, through unclean elections or a disaster, so
    /// that committed records may be lost.
    pub is_expendable: bool,
}

impl PartitionHistory {
    /// Records that the leader of `leader_epoch` has applied an acknowledged DeleteRecords request for offset
    /// `before`: it reported a log start offset of at least `before`.
    pub fn record_log_start(&mut self, leader_epoch: i32, before: i64) {
        let for_epoch = self.removed_before_by_epoch.entry(leader_epoch).or_default();
        *for_epoch = before.max(*for_epoch);
    }

    /// Records that the leader of `leader_epoch` reported the records below `offset` as committed.
    pub fn record_latest_offset(&mut self, leader_epoch: i32, offset: i64) {
        self.latest_offset = self.latest_offset.max(offset);
        let for_epoch = self.latest_offset_by_epoch.entry(leader_epoch).or_default();
        *for_epoch = offset.max(*for_epoch);
    }
}

/// The committed offset of one group and partition, modelled as a register whose reads the oracles check.
#[derive(Debug, Default)]
pub struct OffsetRegister {
    /// The offset of the last acknowledged offset commit, or `None` if there is none or a power loss may have
    /// discarded it.
    pub acked: Option<i64>,
    /// The offsets of commits that may take effect at any time, or never. These commits are in flight, returned
    /// an error or received no response. After a power loss that may have discarded acknowledged commits, the
    /// set includes all offsets sent until then.
    pub unknown: SortedSet<i64>,
    /// The offsets of all commits ever sent.
    pub sent: SortedSet<i64>,
}

/// The possible values of a topic setting that a single simulated operator changes.
#[derive(Clone, Debug, Default)]
pub struct SettingRegister {
    /// The value of the topic setting after the last acknowledged change.
    pub acked: Option<String>,
    /// The values that the operator requested for the topic setting without an acknowledgement: the request is
    /// in flight, returned an error or received no response. Each may take effect at any time, or never.
    pub unknown: SortedSet<String>,
}

/// The progress of a consumer group in one partition: how far its members have read and committed.
#[derive(Clone, Debug, Default)]
pub struct GroupPosition {
    /// The highest offset among the group's acknowledged commits, or `None` if there is none or a power loss
    /// may have discarded them.
    pub acked: Option<i64>,
    /// The highest offset up to which any member of the group had consumed when it sent a commit. The committed
    /// offset must never exceed it (O21).
    pub consumed_end: i64,
}

/// An acknowledged offset commit that the oracles have not checked yet. The broker that acknowledged it must
/// have been the group's coordinator at the time (O25).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UncheckedCommit {
    /// The partition of `__consumer_offsets` that coordinates the group.
    pub partition: i32,
    /// The id of the broker that acknowledged the commit.
    pub broker: i32,
    /// The newest leader epoch observed for the coordinator's partition when the request was sent.
    pub epoch_at_send: i32,
}

/// Tracks which nodes have a skewed wall clock, and how often that set has changed.
#[derive(Debug, Default)]
pub struct ClockFaults {
    skewed: SortedSet<i32>,
    changes: u64,
}

impl ClockFaults {
    /// Records whether a node's wall clock is now skewed.
    pub fn set(&mut self, node: i32, is_skewed: bool) {
        let has_changed = if is_skewed { self.skewed.insert(node) } else { self.skewed.remove(&node) };
        self.changes += u64::from(has_changed);
    }

    /// Returns how often any node's wall clock has become skewed or been corrected, or `None` while a clock is
    /// skewed. Two equal `Some` results prove that all clocks were correct in between.
    pub fn changes_if_all_correct(&self) -> Option<u64> {
        self.skewed.is_empty().then_some(self.changes)
    }
}

/// Everything that the clients of a run sent and observed, together with the first violation and the event
/// counters.
#[derive(Debug, Default)]
pub struct RunHistory {
    /// A counter that increases whenever a power loss of a single-node cluster without durable acks may have
    /// discarded acknowledged data. Clients read it before and after a request, and skip their checks if it has
    /// changed.
    pub losses: u64,
    /// The history of the transactional clients.
    pub(crate) transactions: crate::shared::transactions::TransactionHistory,
    /// The history of the group members that switch between rebalance protocols.
    pub(crate) memberships: crate::shared::group_members::MembershipHistory,
    /// The history of the schema registry's clients.
    pub(crate) schemas: crate::shared::schemas::SchemaHistory,
    /// The history of each partition, keyed by topic id and partition index.
    pub partitions: SortedMap<PartitionKey, PartitionHistory>,
    /// The record history of each partition of a compacted topic.
    pub compacted: SortedMap<PartitionKey, CompactionHistory>,
    /// The last sequence number that each producer has used in each partition of a compacted topic.
    pub(crate) sequences: SortedMap<(PartitionKey, ProducerId), Sequence>,
    /// The values that each committed offset may currently have, keyed by group and partition index.
    pub offset_registers: SortedMap<(String, i32), OffsetRegister>,
    /// The progress of the consumer groups that read records, keyed by group name and partition index.
    pub group_positions: SortedMap<(String, i32), GroupPosition>,
    /// The number of partitions of `__consumer_offsets`, or 0 until it has been observed.
    pub coordinator_count: i32,
    /// The newest epoch in which a leader was observed, for each partition of `__consumer_offsets`. Empty until
    /// a leader has been observed.
    pub coordinator_epochs: SortedMap<i32, i32>,
    /// The offset commits of the `group_reader` workload that were acknowledged since the oracles last polled.
    /// The next poll checks that the group's coordinator acknowledged each one (O25).
    pub unchecked_commits: Vec<UncheckedCommit>,
    /// The member to which each partition index was assigned, keyed by consumer group and generation.
    pub owners: SortedMap<(String, i32), SortedMap<i32, String>>,
    /// The topic settings that an operator has changed, keyed by topic id and setting name.
    pub settings: SortedMap<(Uuid, String), SettingRegister>,
    /// The ids of the topics whose deletion was acknowledged.
    pub deleted_topics: SortedSet<Uuid>,
    /// The partitions that the run restores from the object store. They may lose committed records.
    pub restored: SortedSet<PartitionKey>,
    /// The end offset of each tiered partition of a restored topic. Its replicas must know no producer of the
    /// batches before that offset.
    pub restored_ends: SortedMap<PartitionKey, i64>,
    /// The partitions of a mirror between two clusters whose committed end offset can decrease after a
    /// truncation, or jump where copying restarts. They are the target cluster's copies, and the source
    /// partitions that the run allows to lose records. The mirror's oracles check that offset in place of the
    /// replication oracles.
    pub mirrored: SortedSet<PartitionKey>,
    /// The leader, its leader epoch and its process incarnation for each partition that clients write to, as of
    /// the oracles' last poll. Clients compare two readings to detect a leader change.
    pub leader_terms: SortedMap<PartitionKey, LeaderTerm>,
    /// The nodes that have started, keyed by node id.
    pub nodes: SortedMap<i32, Weak<Node>>,
    /// The opened replicas that [`RunHistory::instance_number`] has numbered.
    pub(crate) replica_instances: Vec<Weak<Partition>>,
    /// The logs that the simulator has corrupted on disk and that are not yet repaired, as pairs of node id and
    /// partition. The oracles do not check their contents.
    pub damaged_logs: SortedSet<(i32, PartitionKey)>,
    /// The history of the share group: which records its members acquired, and with what outcome.
    pub shares: ShareHistory,
    /// The partition and last offset of each batch acknowledged with acks=all since the oracles last polled.
    /// The next poll checks that enough replicas have the batch (O14).
    pub unchecked_acks: Vec<(PartitionKey, i64)>,
    /// The history of the one topic that the clients of several features use at once, to test how the features
    /// interact.
    pub mixed_topic: crate::whole::workload::mixed_topic::MixedTopicHistory,
    /// The id of a node whose restart a workload client has requested. The fault injector clears it when it
    /// takes the request.
    pub requested_restart: Option<i32>,
    /// The nodes whose wall clocks are skewed.
    pub clocks: ClockFaults,
    /// The number of nodes whose process is currently suspended.
    pub suspended_nodes: usize,
    /// Whether the run has cut the power of all nodes regardless of the usual limits on faults, so that any
    /// partition may have lost acknowledged records.
    pub is_over_budget: bool,
    /// Whether the oracles that inspect nodes are disabled, and `record_verdict` ignores all failures. This
    /// serves to measure the oracles' cost.
    pub are_oracles_disabled: bool,
    /// The first violation that an oracle reported.
    pub violation: Option<OracleViolation>,
    /// The run's event counters.
    pub totals: RunTotals,
}

impl RunHistory {
    /// Returns a number that distinguishes `replica` from other replicas, and from itself after it is reopened.
    pub(crate) fn instance_number(&mut self, replica: &Arc<Partition>) -> u64 {
        let replica = Arc::downgrade(replica);
        let known = self.replica_instances.iter().position(|other| other.ptr_eq(&replica));
        known.unwrap_or_else(|| {
            self.replica_instances.push(replica);
            self.replica_instances.len() - 1
        }) as u64
    }

    /// Reports a violation of `oracle`. Only the first violation of a run is retained.
    pub fn report_violation(&mut self, oracle: &'static str, description: impl Display) {
        self.violation
            .get_or_insert_with(|| OracleViolation { oracle, description: description.to_string() });
    }

    /// Reports a violation of `oracle` if `result` is an error, unless the oracles are disabled.
    pub fn record_verdict(&mut self, oracle: &'static str, result: Result<(), String>) {
        if let Err(description) = result
            && !self.are_oracles_disabled
        {
            self.report_violation(oracle, description);
        }
    }

    /// Queues a batch that was just acknowledged with acks=all, given as its partition and last offset, for the
    /// check that enough replicas have it. Drops it if `UNCHECKED_ACKS_MAX` batches are already queued.
    pub fn record_ack(&mut self, batch_end: (PartitionKey, i64)) {
        if self.unchecked_acks.len() < UNCHECKED_ACKS_MAX {
            self.unchecked_acks.push(batch_end);
        }
    }

    /// Returns the newest generation of a group that a member is known to have synced.
    pub fn newest_generation(&self, group: &str) -> Option<i32> {
        let group_keys = self.owners.keys().filter(|(name, _)| name == group);
        group_keys.map(|(_, generation)| *generation).max()
    }

    /// Returns the `__consumer_offsets` partition that coordinates a group and its newest observed leader
    /// epoch, or `None` if no leader has been observed.
    pub fn coordinator_of(&self, group: &str) -> Option<(i32, i32)> {
        // Use the partition count, not the number of partitions with an observed leader: that would map the
        // group to the wrong partition while one has no leader.
        let count = Some(self.coordinator_count).filter(|count| *count > 0)?;
        let partition = highwater_core::coordinator::partition_for(group, count).0;
        Some((partition, *self.coordinator_epochs.get(&partition)?))
    }

    /// Records a value that a producer is about to send to partition 0 of `topic`.
    pub fn record_send(&mut self, topic: &TopicInfo, value: &str) {
        let partition_history = self.partition(topic.key(0));
        partition_history.topic.clone_from(&topic.name);
        partition_history.sent.insert(value.to_owned().into());
    }

    /// Whether a partition is allowed to lose committed records, because the run subjects it to unclean
    /// elections, a disaster, a restore or mirroring.
    pub fn may_lose_records(&self, key: PartitionKey) -> bool {
        let is_expendable =
            self.partitions.get(&key).is_some_and(|partition_history| partition_history.is_expendable);
        self.is_over_budget || is_expendable || self.restored.contains(&key) || self.mirrored.contains(&key)
    }

    /// Returns a partition's history, creating it if necessary.
    pub fn partition(&mut self, key: PartitionKey) -> &mut PartitionHistory {
        self.partitions.entry(key).or_default()
    }

    /// Removes the oracles' expectations about a partition's records from offset `end` onwards, after a power
    /// loss without durable acks has legitimately discarded them.
    pub fn forget_records_from(&mut self, key: PartitionKey, end: i64) {
        if let Some(compacted) = self.compacted.get_mut(&key) {
            compacted.discard_acks_from(end);
        }
        let Some(partition) = self.partitions.get_mut(&key) else { return };
        partition.acked.split_off(&end);
        partition.seen.split_off(&end);
        partition.latest_offset = partition.latest_offset.min(end);
        partition.latest_offset_by_epoch.values_mut().for_each(|latest| *latest = (*latest).min(end));
        partition.removed_before = partition.removed_before.min(end);
        partition.removed_before_by_epoch.values_mut().for_each(|removed| *removed = (*removed).min(end));
    }

    /// Removes the oracles' expectations about acknowledged offset commits, partition assignments and share
    /// group state, after a power loss without durable acks may legitimately have discarded them.
    pub fn forget_group_state(&mut self) {
        for register in self.offset_registers.values_mut() {
            register.acked = None;
            register.unknown.clone_from(&register.sent);
        }
        self.group_positions.values_mut().for_each(|position| position.acked = None);
        self.owners.clear();
        self.shares.clear();
    }
}
