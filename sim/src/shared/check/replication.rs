//! Oracles that check the replicas of one partition against each other and against the metadata.

use super::dump::{DumpedBatch, LogDump};
use crate::whole::history::PartitionKey;
use highwater_broker::partition::Partition;
use highwater_core::ids::{BrokerId, PartitionEpoch, TopicPartition};
use highwater_core::metadata::{BrokerState, MetadataImage, PartitionState};
use highwater_core::replica::{Replica, Role};
use highwater_core::sorted::SortedMap;

/// A snapshot of a partition replica's offsets and role, without its records.
#[derive(Clone, Debug)]
pub struct ReplicaView {
    /// The id of the node that hosts the replica.
    pub node: i32,
    /// The replica's leader epoch, or `None` if the replica is not the leader.
    pub leads_in: Option<i32>,
    /// The offset below which the replica knows the log to be committed.
    pub high_watermark: i64,
    /// The start offset of the replica's local log.
    pub start: i64,
    /// The replica's log end offset.
    pub end: i64,
    /// The offset up to which the log would survive a power loss.
    pub flushed: i64,
    /// Whether the replica is a leader or follower, rather than offline.
    pub is_online: bool,
    /// The replicas whose log end offsets bound the leader's high watermark. Empty unless the replica is the
    /// leader.
    pub maximal_isr: Vec<BrokerId>,
    /// The partition epoch on which the leader's `maximal_isr` is based, or -1 if the replica is not the
    /// leader.
    pub partition_epoch: PartitionEpoch,
    /// The offset up to which a follower reports to its leader that it has the records. `None` if the replica
    /// follows no leader.
    pub vouches_for: Option<i64>,
}

impl ReplicaView {
    /// Captures the state of a node's replica. Returns `None` if the replica's cell is broken.
    pub fn of(node: i32, partition: &Partition) -> Option<Self> {
        let view = partition.inspect(|replica, log| Self {
            node,
            leads_in: replica.leader_epoch().map(|epoch| epoch.0),
            high_watermark: replica.high_watermark().0,
            start: log.log_start().0,
            // If the log starts inside a batch whose append is still pending, the settled end is below the
            // start. Treat the log as empty.
            end: log.settled_end().max(replica.local_start()).0,
            flushed: log.flushed_through().0,
            vouches_for: replica.fetch_position().map(|(_, position)| position.safe_end.0),
            is_online: !matches!(replica.role(), Role::Offline(_)),
            maximal_isr: match replica.role() {
                Role::Leader(leader) => leader.maximal_isr().to_vec(),
                Role::Follower(_) | Role::Offline(_) => Vec::new(),
            },
            partition_epoch: match replica.role() {
                Role::Leader(leader) => leader.partition_epoch(),
                Role::Follower(_) | Role::Offline(_) => PartitionEpoch(-1),
            },
        });
        view.ok()
    }

    /// Builds a snapshot for a replica of the metadata log. Only the high watermark and the log's bounds are
    /// meaningful.
    pub fn of_log(node: i32, high_watermark: i64, log: &LogDump) -> Self {
        let LogDump { start, end, flushed, .. } = *log;
        Self {
            node,
            leads_in: None,
            high_watermark,
            start,
            end,
            flushed,
            is_online: true,
            maximal_isr: Vec::new(),
            partition_epoch: PartitionEpoch(-1),
            vouches_for: None,
        }
    }
}

/// O5, O13: checks that an online replica has log start <= high watermark <= log end.
pub fn bounds_are_in_order(topic: &str, view: &ReplicaView) -> Result<(), String> {
    let ReplicaView { node, start, high_watermark, end, .. } = view;
    if view.is_online && (start > high_watermark || high_watermark > end) {
        return Err(format!(
            "{topic}: on node {node} the log starts at {start}, is committed to {high_watermark} and ends at {end}"
        ));
    }
    Ok(())
}

/// O8: checks that no leader epoch ever has two leaders. `leaders` records the leading node by partition and
/// epoch.
pub fn one_leader_per_epoch(
    topic: &str,
    key: PartitionKey,
    view: &ReplicaView,
    known: &mut SortedMap<(PartitionKey, i32), i32>,
) -> Result<(), String> {
    let Some(epoch) = view.leads_in else { return Ok(()) };
    let leader = *known.entry((key, epoch)).or_insert(view.node);
    if leader != view.node {
        let node = view.node;
        return Err(format!("{topic}: nodes {leader} and {node} lead in epoch {epoch}"));
    }
    Ok(())
}

/// O9: checks that the ISR and ELR are disjoint subsets of the replicas, that the ELR is empty if the ISR has
/// at least `min_isr` members, and that the leader is in the ISR.
pub fn isr_is_sound(topic: &str, state: &PartitionState, min_isr: usize) -> Result<(), String> {
    let PartitionState { replicas, isr, elr, leader, .. } = state;
    let is_replica = |member| replicas.contains(member);
    let wrong = |what: &str| Err(format!("{topic}: {what}: {state:?}"));
    if !isr.iter().all(is_replica) || !elr.iter().all(is_replica) {
        return wrong("the ISR or ELR contains a non-replica");
    }
    if isr.iter().any(|member| elr.contains(member)) {
        return wrong("ISR and ELR overlap");
    }
    if isr.len() >= min_isr && !elr.is_empty() {
        return wrong("the ISR is large enough and the ELR is not empty");
    }
    match leader {
        Some(leader) if !isr.contains(leader) => wrong("the leader is not in sync"),
        _ => Ok(()),
    }
}

/// O9: checks that no ISR member has a failed log or is fenced.
pub fn isr_can_serve(
    topic: &str,
    image: &MetadataImage,
    id: TopicPartition,
    state: &PartitionState,
) -> Result<(), String> {
    let is_fenced =
        |broker: BrokerId| image.broker(broker).is_none_or(|known| known.state == BrokerState::Fenced);
    // The only node of a cluster stays in its ISRs while it re-registers.
    let is_alone = state.isr.len() == 1;
    match state.isr.iter().find(|broker| image.is_failed(id, **broker) || (is_fenced(**broker) && !is_alone))
    {
        Some(broker) => Err(format!("{topic}: broker {broker} is fenced or its log has failed: {state:?}")),
        None => Ok(()),
    }
}

/// O44: checks that a follower has all the records that it reports to its leader. If `is_durable`, the records
/// must also be flushed.
pub fn follower_holds_what_it_tells(topic: &str, view: &ReplicaView, is_durable: bool) -> Result<(), String> {
    let held = if is_durable { view.flushed.max(view.start) } else { view.end };
    match view.vouches_for {
        Some(told) if told > held => {
            Err(format!("{topic}: node {} reports end offset {told}, but has only {held}", view.node))
        }
        _ => Ok(()),
    }
}

/// O10: checks that the current leader waits for every ISR and ELR member in `state` before it commits, because
/// the controller considers those replicas complete (PR-05).
///
/// Skips a leader whose ISR is too small to commit. Also skips a leader whose partition epoch is newer than
/// `state`, which happens if a controller replied to the leader and failed before any other node applied the
/// change.
pub fn leader_waits_for_all(
    topic: &str,
    view: &ReplicaView,
    state: &PartitionState,
    min_isr: usize,
) -> Result<(), String> {
    let is_leader = state.leader == Some(BrokerId(view.node)) && view.leads_in == Some(state.leader_epoch.0);
    if !is_leader || view.partition_epoch > state.partition_epoch || state.isr.len() < min_isr {
        return Ok(());
    }
    let complete = state.isr.iter().chain(&state.elr);
    if let Some(forgotten) = complete.into_iter().find(|member| !view.maximal_isr.contains(member)) {
        let (node, known) = (view.node, &view.maximal_isr);
        return Err(format!("{topic}: {node} leads with {known:?} and omits {forgotten}: {state:?}"));
    }
    Ok(())
}

/// O7: checks that a member of the ISR or ELR has all committed records.
pub fn member_is_complete(topic: &str, view: &ReplicaView, committed: i64) -> Result<(), String> {
    if view.end < committed {
        return Err(format!(
            "{topic}: node {} is in sync or eligible and ends at {}, but everything up to {committed} is committed",
            view.node, view.end
        ));
    }
    Ok(())
}

/// O6: checks the log matching property. If two logs contain a batch with the same offset and leader epoch,
/// they are identical up to and including that batch. They are also identical below both high watermarks.
pub fn logs_match(
    topic: &str,
    one: (&ReplicaView, &LogDump),
    other: (&ReplicaView, &LogDump),
) -> Result<(), String> {
    let from = one.1.start.max(other.1.start);
    let committed = one.0.high_watermark.min(other.0.high_watermark);
    let pairs = || one.1.batches_within(from..i64::MAX).iter().zip(other.1.batches_within(from..i64::MAX));
    let same_name = |a: &DumpedBatch, b: &DumpedBatch| {
        a.header.base_offset == b.header.base_offset && a.header.leader_epoch == b.header.leader_epoch
    };
    let proven = pairs().rposition(|(a, b)| same_name(a, b)).map_or(0, |last| last + 1);
    for (at, (a, b)) in pairs().enumerate() {
        let must_match =
            at < proven || a.header.base_offset.0 < committed || b.header.base_offset.0 < committed;
        if must_match && a != b {
            return Err(format!(
                "{topic}: nodes {} and {} differ: {:?} and {:?}; committed to {committed}",
                one.0.node, other.0.node, a.header, b.header
            ));
        }
    }
    Ok(())
}

/// O11: checks that the replica's leader epoch index is sorted and agrees with the epoch of every batch in the
/// log. On a stalled disk the log may still start before the replica's start offset.
pub fn epochs_match_scan(topic: &str, node: i32, replica: &Replica, dump: &LogDump) -> Result<(), String> {
    let epochs = replica.epochs();
    let entries = epochs.entries();
    let rises =
        entries.windows(2).all(|pair| pair[0].epoch < pair[1].epoch && pair[0].start <= pair[1].start);
    if !rises {
        return Err(format!("{topic}: node {node}'s epoch index is out of order: {entries:?}"));
    }
    // The leader epochs of tiered records are known only from the producer snapshot.
    let known_from = if replica.border_end().is_some() { replica.log_start() } else { replica.local_start() };
    let start = known_from.max(highwater_core::ids::Offset(dump.start));
    for batch in dump.batches.iter().filter(|batch| batch.header.next_offset() > start) {
        let offset = batch.header.base_offset.max(start);
        let known = epochs.epoch_of(offset);
        if known != Some(batch.header.leader_epoch) {
            return Err(format!(
                "{topic}: node {node} indexes the batch at offset {offset} under epoch {known:?}, but the batch has epoch {}",
                batch.header.leader_epoch
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(node: i32, end: i64, high_watermark: i64) -> ReplicaView {
        let (leads_in, is_online) = (None, true);
        ReplicaView {
            node,
            leads_in,
            high_watermark,
            start: 0,
            end,
            flushed: 0,
            is_online,
            maximal_isr: Vec::new(),
            partition_epoch: PartitionEpoch(0),
            vouches_for: None,
        }
    }

    #[test]
    fn a_leader_that_forgets_a_member_is_noticed() {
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
        let leads = |isr: &[i32]| ReplicaView { leads_in: Some(3), maximal_isr: ids(isr), ..view(1, 0, 0) };
        assert!(leader_waits_for_all("t", &leads(&[1, 2, 3]), &state(&[1, 2]), 2).is_ok());
        assert!(leader_waits_for_all("t", &leads(&[1, 2]), &state(&[1, 2, 3]), 2).is_err());
        assert!(leader_waits_for_all("t", &leads(&[1]), &state(&[1, 2]), 3).is_ok(), "it commits nothing");
        let deposed = ReplicaView { leads_in: Some(2), ..leads(&[1]) };
        assert!(leader_waits_for_all("t", &deposed, &state(&[1, 2]), 2).is_ok());
        let newer = ReplicaView { partition_epoch: PartitionEpoch(1), ..leads(&[1]) };
        assert!(leader_waits_for_all("t", &newer, &state(&[1, 2]), 2).is_ok(), "the leader has newer state from an answer of the controller");
    }

    #[test]
    fn two_leaders_of_one_epoch_are_noticed() {
        let key = (highwater_protocol::Uuid([1; 16]), 0);
        let mut known = SortedMap::new();
        let leads = |node| ReplicaView { leads_in: Some(3), ..view(node, 0, 0) };
        assert!(one_leader_per_epoch("t", key, &leads(1), &mut known).is_ok());
        assert!(one_leader_per_epoch("t", key, &leads(1), &mut known).is_ok());
        assert!(one_leader_per_epoch("t", key, &leads(2), &mut known).is_err());
    }

    #[test]
    fn a_member_that_lacks_what_is_committed_is_noticed() {
        assert!(member_is_complete("t", &view(1, 10, 0), 10).is_ok());
        assert!(member_is_complete("t", &view(1, 9, 0), 10).is_err());
        assert!(bounds_are_in_order("t", &view(1, 9, 10)).is_err());
    }
}
