//! What clients did and saw, as the oracles need it. The truth of a run lives here, not in the node.

use crate::shared::check::compaction::KeptRecords;
use crate::shared::check::sharing::{Ledger, Reign};
use crate::whole::client::TopicInfo;
use bytes::Bytes;
use highwater_broker::node::Node;
use highwater_core::ids::{ProducerId, Sequence};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_protocol::Uuid;
use std::fmt::Display;
use std::sync::Weak;

/// More than come between two looks.
const FRESH_ACKS_MAX: usize = 10_000;

/// What an oracle found wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Complaint {
    /// The oracle, as `oracles` number them: O1 and so on.
    pub oracle: &'static str,
    /// What it saw.
    pub what: String,
}

/// A partition, by topic id and number.
pub type PartitionKey = (Uuid, i32);

/// How often something happened in a run: a run in which nothing happened proves nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Records acknowledged.
    pub acked: u64,
    /// Records seen by readers.
    pub seen: u64,
    /// Produce requests sent again.
    pub retries: u64,
    /// Kills and power cuts.
    pub crashes: u64,
    /// Crashes that fell between two disk operations.
    pub frozen: u64,
    /// Commits acknowledged.
    pub commits: u64,
    /// Generations that group members synced.
    pub generations: u64,
    /// Administrative requests that succeeded.
    pub admin: u64,
    /// Producer sessions that ended with an error.
    pub sessions_lost: u64,
    /// Reassignments that the controller took on.
    pub moves: u64,
    /// Changes of voters that were committed.
    pub voter_changes: u64,
    /// Elections of leaders that an operator asked for, of replicas that may lack records.
    pub unclean_elections: u64,
    /// Commits of an older generation that a coordinator refused.
    pub stale_commits: u64,
    /// Records that members of a share group have finished with.
    pub shared: u64,
    /// Acknowledged records of compacted topics that are gone, as newer ones of their keys are there.
    pub compacted: u64,
    /// Disasters that a cluster has come through.
    pub disasters: u64,
    /// Registrations of schemas that were acknowledged.
    pub schemas: u64,
    /// Records that compaction has removed from the replicas of `__schemas`.
    pub schemas_compacted: u64,
    /// What happened with the object store.
    pub store: TierTotals,
    /// What happened with a mirror.
    pub mirror: MirrorTotals,
}

/// How often something happened with a mirror.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MirrorTotals {
    /// Partitions that had stopped after the faults, because the source had lost records.
    pub diverged: u64,
    /// The same, because the source had a new topic of the name.
    pub recreated: u64,
    /// The same, because tombstones may have come and gone.
    pub outdated: u64,
    /// The same, because the source had deleted the end of an open transaction.
    pub overtaken: u64,
    /// Partitions whose leader had missed records that the source deleted.
    pub missed: u64,
    /// Crashes at a step of `promote` or `failover`.
    pub crashes_at_steps: u64,
    /// Promotions that were given up, because their command was gone.
    pub lapses: u64,
    pub promotions: u64,
    pub failovers: u64,
    /// Copied transactions that a failover aborted.
    pub aborted: u64,
    /// Partitions in which a new producer had the id of a copied one.
    pub collisions: u64,
}

impl MirrorTotals {
    const fn add(&mut self, more: &Self) {
        self.diverged += more.diverged;
        self.recreated += more.recreated;
        self.outdated += more.outdated;
        self.overtaken += more.overtaken;
        self.missed += more.missed;
        self.crashes_at_steps += more.crashes_at_steps;
        self.lapses += more.lapses;
        self.promotions += more.promotions;
        self.failovers += more.failovers;
        self.aborted += more.aborted;
        self.collisions += more.collisions;
    }
}

/// How often something happened with the object store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TierTotals {
    /// New pointers.
    pub pointers: u64,
    /// Times that a replica deleted uploaded segments.
    pub deleted_locally: u64,
    /// Fetches of late readers that got records from the store.
    pub cold_reads: u64,
    /// Searches by time that found a record in the store.
    pub cold_searches: u64,
    /// Times that a replica began at the store's end.
    pub started_over: u64,
    /// Objects that the sweep deleted.
    pub swept: u64,
    /// Clusters that were restored.
    pub restored_clusters: u64,
    /// Deleted topics that were brought back.
    pub restored_topics: u64,
}

impl TierTotals {
    const fn add(&mut self, more: &Self) {
        self.pointers += more.pointers;
        self.deleted_locally += more.deleted_locally;
        self.cold_reads += more.cold_reads;
        self.cold_searches += more.cold_searches;
        self.started_over += more.started_over;
        self.swept += more.swept;
        self.restored_clusters += more.restored_clusters;
        self.restored_topics += more.restored_topics;
    }
}

impl Totals {
    /// Adds those of another run.
    pub fn add(&mut self, more: &Self) {
        let Self { acked, seen, retries, crashes, frozen, commits, generations, .. } = more;
        let Self {
            admin,
            sessions_lost,
            moves,
            voter_changes,
            unclean_elections,
            stale_commits,
            shared,
            compacted,
            ..
        } = more;
        self.acked += acked;
        self.seen += seen;
        self.retries += retries;
        self.crashes += crashes;
        self.frozen += frozen;
        self.commits += commits;
        self.generations += generations;
        self.admin += admin;
        self.sessions_lost += sessions_lost;
        self.moves += moves;
        self.voter_changes += voter_changes;
        self.unclean_elections += unclean_elections;
        self.stale_commits += stale_commits;
        self.shared += shared;
        self.compacted += compacted;
        self.disasters += more.disasters;
        self.schemas += more.schemas;
        self.schemas_compacted += more.schemas_compacted;
        self.store.add(&more.store);
        self.mirror.add(&more.mirror);
    }
}

/// What is known of one partition.
#[derive(Debug, Default)]
pub struct PartitionHistory {
    /// Its topic's name.
    pub topic: String,
    /// Every value that a producer sent, acknowledged or not.
    pub sent: SortedSet<Bytes>,
    /// Records that acks=all acknowledged, by offset.
    pub acked: SortedMap<i64, Bytes>,
    /// Records that a reader saw, by offset.
    pub seen: SortedMap<i64, Bytes>,
    /// The largest high watermark or latest offset that a client was told.
    pub latest: i64,
    /// The same, by the leader epoch in which it was told.
    pub latest_in: SortedMap<i32, i64>,
    /// The largest high watermark that a client was told in the newest leader epoch of which one was. A leader begins
    /// with one that may lag, as Kafka's does; only the latest offset waits until it is exact (KIP-207).
    pub high_watermark: (i32, i64),
    /// Records below may have been deleted by request.
    pub removable_before: i64,
    /// Records below were deleted by a request that was answered.
    pub removed_before: i64,
    /// The same, by a leader epoch in which the log was then seen to start there.
    pub removed_in: SortedMap<i32, i64>,
    /// Retention may delete records.
    pub is_retained: bool,
    /// An operator has replicas elected that may lack records: nothing in it is promised to stay.
    pub is_expendable: bool,
}

impl PartitionHistory {
    /// A deletion was acknowledged, and a leader tells in its epoch that the log starts there.
    pub fn told_removed(&mut self, leader_epoch: i32, before: i64) {
        let of_epoch = self.removed_in.entry(leader_epoch).or_default();
        *of_epoch = before.max(*of_epoch);
    }

    /// A leader told in its epoch that records up to here are committed.
    pub fn told_latest(&mut self, leader_epoch: i32, told: i64) {
        self.latest = self.latest.max(told);
        let of_epoch = self.latest_in.entry(leader_epoch).or_default();
        *of_epoch = told.max(*of_epoch);
    }
}

/// The committed offset of one group and partition, as a register.
#[derive(Debug, Default)]
pub struct Register {
    /// The last commit that was acknowledged.
    pub acked: Option<i64>,
    /// Commits without an answer: each may or may not count, now or later.
    pub unknown: SortedSet<i64>,
    /// Every commit that was ever sent.
    pub sent: SortedSet<i64>,
}

/// A setting that is changed by one operator.
#[derive(Clone, Debug, Default)]
pub struct Setting {
    /// The last value that was acknowledged.
    pub acked: Option<String>,
    /// Values that were sent without an answer: each may hold, now or later.
    pub unknown: SortedSet<String>,
}

/// How far a group's members came in one partition, and said so.
#[derive(Clone, Debug, Default)]
pub struct GroupPosition {
    /// The last commit that was acknowledged.
    pub acked: Option<i64>,
    /// The furthest that any member was delivered before it committed.
    pub delivered: i64,
}

/// A group's commit that a coordinator has just acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreshCommit {
    /// The partition of the internal topic that coordinates the group.
    pub partition: i32,
    /// Who answered.
    pub broker: i32,
    /// The newest epoch in which somebody was seen to lead that partition when the request left.
    pub epoch_then: i32,
}

/// Which wall clocks are wrong.
#[derive(Debug, Default)]
pub struct Clocks {
    wrong: SortedSet<i32>,
    changes: u64,
}

impl Clocks {
    /// A node's clock is set.
    pub fn set(&mut self, node: i32, is_wrong: bool) {
        let has_changed = if is_wrong { self.wrong.insert(node) } else { self.wrong.remove(&node) };
        self.changes += u64::from(has_changed);
    }

    /// How often a clock has gone wrong or come right, if all are right now.
    pub fn changes_if_right(&self) -> Option<u64> {
        self.wrong.is_empty().then_some(self.changes)
    }
}

/// Everything that clients did and saw.
#[derive(Debug, Default)]
pub struct History {
    /// How often a power cut took what its policy lets it take. What was known before is no promise behind it.
    pub losses: u64,
    /// What the clients of transactions did and saw.
    pub(crate) transactions: crate::shared::transactions::Ledger,
    /// What the members that change their protocol were told.
    pub(crate) migrants: crate::shared::migrants::Ledger,
    /// What the clients of the schema registry were told.
    pub(crate) schemas: crate::shared::schemas::Ledger,
    /// By topic id and number.
    pub partitions: SortedMap<PartitionKey, PartitionHistory>,
    /// The same for partitions of compacted topics.
    pub kept: SortedMap<PartitionKey, KeptRecords>,
    /// The last sequence that each producer has used in a partition of a compacted topic.
    pub(crate) sequences: SortedMap<(PartitionKey, ProducerId), Sequence>,
    /// Committed offsets, by group and partition.
    pub registers: SortedMap<(String, i32), Register>,
    /// How far groups came that read, by group and partition.
    pub positions: SortedMap<(String, i32), GroupPosition>,
    /// How many partitions the internal topic has. 0 until seen.
    pub coordinator_count: i32,
    /// By partition of the internal topic: the newest epoch in which somebody was seen to lead it. Empty until seen.
    pub coordinators: SortedMap<i32, i32>,
    /// Commits acknowledged since somebody last looked (O25).
    pub fresh_commits: Vec<FreshCommit>,
    /// Who was assigned what: by group and generation, the owner of each partition.
    pub owners: SortedMap<(String, i32), SortedMap<i32, String>>,
    /// Settings of topics that an operator has changed, by topic and name.
    pub settings: SortedMap<(Uuid, String), Setting>,
    /// Topics whose deletion was acknowledged.
    pub deleted: SortedSet<Uuid>,
    /// Partitions that are deleted, and come back under their id with what the object store has.
    pub restored: SortedSet<PartitionKey>,
    /// Partitions whose committed end the mirror's oracles judge: it can fall in a cut, and leap where a copy starts over.
    pub mirrored: SortedSet<PartitionKey>,
    /// Who leads the partitions that clients write to, as of the last look.
    pub reigns: SortedMap<PartitionKey, Reign>,
    /// The nodes that have started, by id.
    pub nodes: SortedMap<i32, Weak<Node>>,
    /// Logs of which a disk holds something else than was written, by node. What lies there is no replica's word.
    pub damaged: SortedSet<(i32, PartitionKey)>,
    /// What members of the share group had, and what became of it.
    pub shares: Ledger,
    /// The last offsets of batches that acks=all acknowledged since somebody last looked (O14).
    pub fresh_acks: Vec<(PartitionKey, i64)>,
    /// What became of the records of the topic that the features share.
    pub commons: crate::whole::workload::commons::Ledger,
    /// The steward wants this node restarted.
    pub restart_wanted: Option<i32>,
    /// Which wall clocks are wrong.
    pub clocks: Clocks,
    /// How many nodes stand still.
    pub still_nodes: usize,
    /// A disaster may have taken acknowledged records of any partition.
    pub is_over_budget: bool,
    /// Oracles are not heard, so that it can be told what they cost.
    pub is_deaf: bool,
    /// The first thing that is wrong.
    pub complaint: Option<Complaint>,
    /// Counters.
    pub totals: Totals,
}

impl History {
    /// Notes that something is wrong. The first complaint is kept.
    pub fn complain(&mut self, oracle: &'static str, what: impl Display) {
        self.complaint.get_or_insert_with(|| Complaint { oracle, what: what.to_string() });
    }

    /// Notes an oracle's verdict.
    pub fn judge(&mut self, oracle: &'static str, verdict: Result<(), String>) {
        if let Err(what) = verdict
            && !self.is_deaf
        {
            self.complain(oracle, what);
        }
    }

    /// Notes the last offset of a batch that acks=all has just acknowledged.
    pub fn acknowledged(&mut self, at: (PartitionKey, i64)) {
        if self.fresh_acks.len() < FRESH_ACKS_MAX {
            self.fresh_acks.push(at);
        }
    }

    /// The newest generation of a group that a member is known to have synced.
    pub fn newest_generation(&self, group: &str) -> Option<i32> {
        let of_group = self.owners.keys().filter(|(name, _)| name == group);
        of_group.map(|(_, generation)| *generation).max()
    }

    /// Who coordinates a group, as far as it was seen: the partition of the internal topic and its newest epoch.
    pub fn coordinator_of(&self, group: &str) -> Option<(i32, i32)> {
        // Not how many have been led: a group's partition would be taken for another while its own has no leader.
        let count = Some(self.coordinator_count).filter(|count| *count > 0)?;
        let partition = highwater_core::coordinator::partition_for(group, count).0;
        Some((partition, *self.coordinators.get(&partition)?))
    }

    /// A value is about to be sent to a topic's first partition.
    pub fn sends(&mut self, topic: &TopicInfo, value: &str) {
        let known = self.partition(topic.key(0));
        known.topic.clone_from(&topic.name);
        known.sent.insert(value.to_owned().into());
    }

    /// Whether a partition may lose records that were committed.
    pub fn may_lose_records(&self, key: PartitionKey) -> bool {
        let is_expendable = self.partitions.get(&key).is_some_and(|known| known.is_expendable);
        self.is_over_budget || is_expendable || self.restored.contains(&key) || self.mirrored.contains(&key)
    }

    /// A partition's history.
    pub fn partition(&mut self, key: PartitionKey) -> &mut PartitionHistory {
        self.partitions.entry(key).or_default()
    }

    /// A power cut took everything from `end` on, as the policy allows.
    pub fn lose_from(&mut self, key: PartitionKey, end: i64) {
        if let Some(kept) = self.kept.get_mut(&key) {
            kept.lose_from(end);
        }
        let Some(partition) = self.partitions.get_mut(&key) else { return };
        partition.acked.split_off(&end);
        partition.seen.split_off(&end);
        partition.latest = partition.latest.min(end);
        partition.latest_in.values_mut().for_each(|latest| *latest = (*latest).min(end));
        partition.removed_before = partition.removed_before.min(end);
        partition.removed_in.values_mut().for_each(|removed| *removed = (*removed).min(end));
    }

    /// A power cut took committed offsets and generations, as the policy allows.
    pub fn lose_groups(&mut self) {
        for register in self.registers.values_mut() {
            register.acked = None;
            register.unknown.clone_from(&register.sent);
        }
        self.positions.values_mut().for_each(|position| position.acked = None);
        self.owners.clear();
        self.shares.clear();
    }
}
