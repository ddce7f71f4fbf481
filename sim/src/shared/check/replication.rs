//! Oracles that check the replicas of one partition against each other and against the metadata.

use super::dump::{DumpedBatch, LogDump};
use crate::whole::history::PartitionKey;
use highwater_broker::partition::Partition;
use highwater_core::ids::{BrokerId, PartitionEpoch, TopicPartition};
use highwater_core::metadata::{BrokerState, MetadataImage, PartitionState};
use highwater_core::replica::{Replica, ReplicaRole};
use highwater_core::sorted::SortedMap;

/// A snapshot of a partition replica's offsets and role, without its records.
#[derive(Clone, Debug)]
pub struct ReplicaSnapshot {
    /// The id of the node that hosts the replica.
    pub node: i32,
    /// The replica's leader epoch, or `None` if the replica is not the leader.
    pub leader_epoch: Option<i32>,
    /// The offset below which the replica knows the log to be committed.
    pub high_watermark: i64,
    /// The start offset of the replica's local log.
    pub start: i64,
    /// The replica's log end offset, excluding appends that the disk has not completed yet.
    pub end: i64,
    /// The offset up to which the log would survive a power loss.
    pub flushed: i64,
    /// Whether the replica is a leader or follower, rather than offline.
    pub is_online: bool,
    /// The replicas whose log end offsets bound the leader's high watermark. Empty unless the replica is the
    /// leader.
    pub maximal_isr: Vec<BrokerId>,
    /// The partition epoch of the ISR that this replica uses as the leader, or -1 if the replica is not the
    /// leader.
    pub partition_epoch: PartitionEpoch,
    /// The offset up to which a follower reports to its leader that it has the records. `None` if the replica
    /// follows no leader.
    pub reported_end: Option<i64>,
}

impl ReplicaSnapshot {
    /// Captures the offsets and role of the replica of `partition` on `node`. Returns `None` if a panic has
    /// left the partition's state unusable.
    pub fn capture(node: i32, partition: &Partition) -> Option<Self> {
        let snapshot = partition.inspect(|replica, log| Self {
            node,
            leader_epoch: replica.leader_epoch().map(|epoch| epoch.0),
            high_watermark: replica.high_watermark().0,
            start: log.log_start().0,
            // If the log starts inside a batch whose append is still pending, the settled end is below the
            // start. Treat the log as empty.
            end: log.confirmed_end().max(replica.local_start()).0,
            flushed: log.durable_through().0,
            reported_end: replica.fetch_position().map(|(_, position)| position.safe_end.0),
            is_online: !matches!(replica.role(), ReplicaRole::Offline(_)),
            maximal_isr: match replica.role() {
                ReplicaRole::Leader(leader) => leader.maximal_isr().to_vec(),
                ReplicaRole::Follower(_) | ReplicaRole::Offline(_) => Vec::new(),
            },
            partition_epoch: match replica.role() {
                ReplicaRole::Leader(leader) => leader.partition_epoch(),
                ReplicaRole::Follower(_) | ReplicaRole::Offline(_) => PartitionEpoch(-1),
            },
        });
        snapshot.ok()
    }

    /// Builds a snapshot for a replica of the metadata log. Only the high watermark and the log's bounds are
    /// meaningful.
    pub fn from_metadata_log(node: i32, high_watermark: i64, log: &LogDump) -> Self {
        let LogDump { start, end, flushed, .. } = *log;
        Self {
            node,
            leader_epoch: None,
            high_watermark,
            start,
            end,
            flushed,
            is_online: true,
            maximal_isr: Vec::new(),
            partition_epoch: PartitionEpoch(-1),
            reported_end: None,
        }
    }
}

/// O5, O13: checks that an online replica has log start <= high watermark <= log end.
pub fn check_bounds_ordered(topic: &str, snapshot: &ReplicaSnapshot) -> Result<(), String> {
    let ReplicaSnapshot { node, start, high_watermark, end, .. } = snapshot;
    if snapshot.is_online && (start > high_watermark || high_watermark > end) {
        return Err(format!(
            "{topic}: on node {node} the log starts at {start}, is committed to {high_watermark} and ends at {end}"
        ));
    }
    Ok(())
}

/// O8: checks that no leader epoch ever has two leaders. `leaders` records the leading node by partition and
/// epoch.
pub fn check_one_leader_per_epoch(
    topic: &str,
    key: PartitionKey,
    snapshot: &ReplicaSnapshot,
    leaders: &mut SortedMap<(PartitionKey, i32), i32>,
) -> Result<(), String> {
    let Some(epoch) = snapshot.leader_epoch else { return Ok(()) };
    let leader = *leaders.entry((key, epoch)).or_insert(snapshot.node);
    if leader != snapshot.node {
        let node = snapshot.node;
        return Err(format!("{topic}: nodes {leader} and {node} lead in epoch {epoch}"));
    }
    Ok(())
}

/// O9: checks that the ISR and ELR are disjoint subsets of the replicas, that the ELR is empty if the ISR has
/// at least `min_isr` members, and that the leader is in the ISR.
pub fn check_isr_invariants(topic: &str, state: &PartitionState, min_isr: usize) -> Result<(), String> {
    let PartitionState { replicas, isr, elr, leader, .. } = state;
    let is_replica = |member| replicas.contains(member);
    let violation = |reason: &str| Err(format!("{topic}: {reason}: {state:?}"));
    if !isr.iter().all(is_replica) || !elr.iter().all(is_replica) {
        return violation("the ISR or ELR contains a non-replica");
    }
    if isr.iter().any(|member| elr.contains(member)) {
        return violation("ISR and ELR overlap");
    }
    if isr.len() >= min_isr && !elr.is_empty() {
        return violation("the ISR is large enough and the ELR is not empty");
    }
    match leader {
        Some(leader) if !isr.contains(leader) => violation("the leader is not in sync"),
        _ => Ok(()),
    }
}

/// O9: checks that no ISR member has a failed log or is fenced. The sole member of an ISR may be fenced.
pub fn check_isr_can_serve(
    topic: &str,
    image: &MetadataImage,
    id: TopicPartition,
    state: &PartitionState,
) -> Result<(), String> {
    let is_fenced = |broker: BrokerId| {
        image.broker(broker).is_none_or(|registration| registration.state == BrokerState::Fenced)
    };
    // The only node of a cluster stays in its ISRs while it re-registers.
    let is_alone = state.isr.len() == 1;
    match state
        .isr
        .iter()
        .find(|broker| image.is_replica_failed(id, **broker) || (is_fenced(**broker) && !is_alone))
    {
        Some(broker) => Err(format!("{topic}: broker {broker} is fenced or its log has failed: {state:?}")),
        None => Ok(()),
    }
}

/// O44: checks that a follower has all the records that it reports to its leader. If `is_durable`, the records
/// must also be flushed.
pub fn check_follower_has_reported_records(
    topic: &str,
    snapshot: &ReplicaSnapshot,
    is_durable: bool,
) -> Result<(), String> {
    let stored_end = if is_durable { snapshot.flushed.max(snapshot.start) } else { snapshot.end };
    match snapshot.reported_end {
        Some(reported) if reported > stored_end => Err(format!(
            "{topic}: node {} reports end offset {reported}, but has only {stored_end}",
            snapshot.node
        )),
        _ => Ok(()),
    }
}

/// O10: checks that the current leader waits for every ISR and ELR member in `state` before it commits, because
/// the controller considers those replicas complete (PR-05).
///
/// Skips a leader whose ISR is too small to commit. Also skips a leader whose partition epoch is newer than
/// `state`, which happens if a controller replied to the leader and failed before any other node applied the
/// change.
pub fn check_leader_waits_for_isr_and_elr(
    topic: &str,
    snapshot: &ReplicaSnapshot,
    state: &PartitionState,
    min_isr: usize,
) -> Result<(), String> {
    let is_leader =
        state.leader == Some(BrokerId(snapshot.node)) && snapshot.leader_epoch == Some(state.leader_epoch.0);
    if !is_leader || snapshot.partition_epoch > state.partition_epoch || state.isr.len() < min_isr {
        return Ok(());
    }
    let complete = state.isr.iter().chain(&state.elr);
    if let Some(missing) = complete.into_iter().find(|member| !snapshot.maximal_isr.contains(member)) {
        let (node, maximal_isr) = (snapshot.node, &snapshot.maximal_isr);
        return Err(format!("{topic}: {node} leads with {maximal_isr:?} and omits {missing}: {state:?}"));
    }
    Ok(())
}

/// O7: checks that a member of the ISR or ELR has all committed records.
pub fn check_member_has_committed(
    topic: &str,
    snapshot: &ReplicaSnapshot,
    committed: i64,
) -> Result<(), String> {
    if snapshot.end < committed {
        return Err(format!(
            "{topic}: node {} is in sync or eligible and ends at {}, but everything up to {committed} is committed",
            snapshot.node, snapshot.end
        ));
    }
    Ok(())
}

/// O6: checks the log matching property. If two logs contain a batch with the same offset and leader epoch,
/// they are identical up to and including that batch. They are also identical below both high watermarks.
pub fn check_logs_match(
    topic: &str,
    one: (&ReplicaSnapshot, &LogDump),
    other: (&ReplicaSnapshot, &LogDump),
) -> Result<(), String> {
    let from = one.1.start.max(other.1.start);
    let committed = one.0.high_watermark.min(other.0.high_watermark);
    let pairs = || one.1.batches_within(from..i64::MAX).iter().zip(other.1.batches_within(from..i64::MAX));
    let same_offset_and_epoch = |a: &DumpedBatch, b: &DumpedBatch| {
        a.header.base_offset == b.header.base_offset && a.header.leader_epoch == b.header.leader_epoch
    };
    let common_prefix_len =
        pairs().rposition(|(a, b)| same_offset_and_epoch(a, b)).map_or(0, |last| last + 1);
    for (index, (a, b)) in pairs().enumerate() {
        let must_match = index < common_prefix_len
            || a.header.base_offset.0 < committed
            || b.header.base_offset.0 < committed;
        if must_match && a != b {
            return Err(format!(
                "{topic}: nodes {} and {} differ: {:?} and {:?}; committed to {committed}",
                one.0.node, other.0.node, a.header, b.header
            ));
        }
    }
    Ok(())
}

/// O11: checks that the replica's leader epoch index is sorted and agrees with the epochs of the batches in
/// `dump`, a copy of its log. Skips batches before the replica's start offset, which a stalled disk may not
/// have deleted yet.
pub fn check_epochs_match_scan(
    topic: &str,
    node: i32,
    replica: &Replica,
    dump: &LogDump,
) -> Result<(), String> {
    let epochs = replica.epochs();
    let entries = epochs.entries();
    let is_ascending =
        entries.windows(2).all(|pair| pair[0].epoch < pair[1].epoch && pair[0].start <= pair[1].start);
    if !is_ascending {
        return Err(format!("{topic}: node {node}'s epoch index is out of order: {entries:?}"));
    }
    // The leader epochs of tiered records are known only from the producer snapshot.
    let known_from =
        if replica.producer_snapshot_end().is_some() { replica.log_start() } else { replica.local_start() };
    let start = known_from.max(highwater_core::ids::Offset(dump.start));
    for batch in dump.batches.iter().filter(|batch| batch.header.next_offset() > start) {
        let offset = batch.header.base_offset.max(start);
        let indexed_epoch = epochs.epoch_of(offset);
        if indexed_epoch != Some(batch.header.leader_epoch) {
            return Err(format!(
                "{topic}: node {node} indexes the batch at offset {offset} under epoch {indexed_epoch:?}, but the batch has epoch {}",
                batch.header.leader_epoch
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(node: i32, end: i64, high_watermark: i64) -> ReplicaSnapshot {
        let (leader_epoch, is_online) = (None, true);
        ReplicaSnapshot {
            node,
            leader_epoch,
            high_watermark,
            start: 0,
            end,
            flushed: 0,
            is_online,
            maximal_isr: Vec::new(),
            partition_epoch: PartitionEpoch(0),
            reported_end: None,
        }
    }

    #[test]
    fn leader_that_omits_isr_member_is_detected() {
        let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
        let state = |isr: &[i32]| PartitionState {
            replicas: ids(&[1, 2, 3]),
            isr: ids(isr),
            elr: Vec::new(),
            leader: Some(BrokerId(1)),
            leader_epoch: highwater_core::ids::LeaderEpoch(3),
            partition_epoch: highwater_core::ids::PartitionEpoch(0),
            adding: Vec::new(),
            removing: Vec::new(),
            last_leader: None,
        };
        let leader = |isr: &[i32]| ReplicaSnapshot {
            leader_epoch: Some(3),
            maximal_isr: ids(isr),
            ..snapshot(1, 0, 0)
        };
        assert!(check_leader_waits_for_isr_and_elr("t", &leader(&[1, 2, 3]), &state(&[1, 2]), 2).is_ok());
        assert!(check_leader_waits_for_isr_and_elr("t", &leader(&[1, 2]), &state(&[1, 2, 3]), 2).is_err());
        assert!(
            check_leader_waits_for_isr_and_elr("t", &leader(&[1]), &state(&[1, 2]), 3).is_ok(),
            "the leader commits nothing"
        );
        let deposed = ReplicaSnapshot { leader_epoch: Some(2), ..leader(&[1]) };
        assert!(check_leader_waits_for_isr_and_elr("t", &deposed, &state(&[1, 2]), 2).is_ok());
        let newer = ReplicaSnapshot { partition_epoch: PartitionEpoch(1), ..leader(&[1]) };
        assert!(
            check_leader_waits_for_isr_and_elr("t", &newer, &state(&[1, 2]), 2).is_ok(),
            "the leader has newer state from a reply of the controller"
        );
    }

    #[test]
    fn two_leaders_in_one_epoch_are_detected() {
        let key = (highwater_protocol::Uuid([1; 16]), 0);
        let mut leaders = SortedMap::new();
        let leader = |node| ReplicaSnapshot { leader_epoch: Some(3), ..snapshot(node, 0, 0) };
        assert!(check_one_leader_per_epoch("t", key, &leader(1), &mut leaders).is_ok());
        assert!(check_one_leader_per_epoch("t", key, &leader(1), &mut leaders).is_ok());
        assert!(check_one_leader_per_epoch("t", key, &leader(2), &mut leaders).is_err());
    }

    #[test]
    fn member_missing_committed_records_is_detected() {
        assert!(check_member_has_committed("t", &snapshot(1, 10, 0), 10).is_ok());
        assert!(check_member_has_committed("t", &snapshot(1, 9, 0), 10).is_err());
        assert!(check_bounds_ordered("t", &snapshot(1, 9, 10)).is_err());
    }
}
