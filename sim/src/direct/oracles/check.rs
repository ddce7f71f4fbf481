//! Oracles for a single partition replica. They check the replica's state against its log, the metadata and the
//! oracles' model of the cluster.

use super::durability;
use super::oracle_state::OracleState;
use crate::direct::env::{OracleHook, SimEnv};
use crate::direct::mirror::has_old_records;
use crate::direct::node::cell::SimPartitionCell;
use crate::shared::check::producers::{ProducerModel, is_promoted_in};
use highwater_core::coordinator::group::GroupCoordinator;
use highwater_core::ids::{BrokerId, Offset, TopicPartition};
use highwater_core::metadata::{MetadataImage, PartitionState};
use highwater_core::replica::{FetchOutcome, LeaderEpochIndex, ReplicaRole};

/// Checks a partition replica after each of its steps. Its coordinators must be consistent (O24), it may fail
/// only if its disk has failed or its log is damaged (O45), and as a follower it may report only records that
/// its disk holds (O44). Also records the progress of a leader's high watermark for the oracles.
pub(crate) fn after_step(env: &mut SimEnv, cell: &mut SimPartitionCell) {
    if !env.oracle_state.is_checking {
        return;
    }
    cell.core().assert_invariants();
    let end = cell.log().end();
    if std::mem::replace(&mut cell.audited_end, end) != end {
        env.oracle_state.check("O24", cell.core().coordinators().audit());
    }
    let is_damaged = cell.core().is_damaged() && cell.log().first_damage_from(Offset::ZERO).is_some();
    if cell.core().has_failed() && !cell.storage.has_failed() && !is_damaged {
        let name = env.oracle_state.name_of(cell.id());
        env.oracle_state
            .report_violation("O45", format_args!("the log of {name} has failed without a disk failure"));
    }
    if !env.has_died() {
        env.oracle_state.check("O44", durability::check_follower(cell.replica(), cell.log()));
    }
    let high_watermark = cell.replica().high_watermark();
    let has_moved = std::mem::replace(&mut cell.seen_high_watermark, high_watermark) != high_watermark;
    let is_own_commit = |hook: &OracleHook| matches!(hook, OracleHook::Committed { partition, .. } if *partition == cell.id());
    if has_moved && matches!(cell.replica().role(), ReplicaRole::Leader(_)) {
        env.hooks.push(OracleHook::Committed { node: env.current_node.node, partition: cell.id() });
    } else if cell.core().has_failed() && (has_moved || env.hooks.iter().any(is_own_commit)) {
        // A leader can commit and then fail in the same step: it commits together with the replica that takes
        // over, or its commit wakes a fetch that finds the damage, or the next append fails. It no longer leads
        // when the hooks are processed, so record the commit here.
        env.oracle_state.record_commit(cell.id(), env.current_node.broker(), cell.log(), high_watermark);
    }
}

/// Returns each tracked partition whose partition epoch in `image` differs from the one that the oracles have
/// recorded, or that has no recorded state, together with its state in `image`.
pub(crate) fn changed_states(
    oracle_state: &OracleState,
    image: &MetadataImage,
) -> Vec<(TopicPartition, PartitionState)> {
    let mut changed = Vec::new();
    for (id, partition_model) in &oracle_state.partitions {
        let Some(state) = image.partition(*id) else { continue };
        if partition_model.state.as_ref().is_none_or(|before| before.partition_epoch != state.partition_epoch)
        {
            changed.push((*id, state.clone()));
        }
    }
    changed
}

/// Checks O9 for every partition in `image`. Unchanged partitions count too, because the controller may have
/// deactivated a broker without removing it from their ISRs.
pub(crate) fn partition_states_are_valid(oracle_state: &mut OracleState, image: &MetadataImage) {
    for topic in image.topics() {
        for (index, state) in topic.partitions.iter() {
            let id = TopicPartition { topic_id: topic.id, partition: *index };
            oracle_state.check("O9", partition_state_is_valid(image, id, state));
        }
    }
}

/// Checks a partition's state in the metadata (O9): the ISR and the ELR are disjoint subsets of the replicas,
/// and the ISR contains the leader, only active brokers, and no replica with a failed log. It follows that a
/// fenced broker does not lead (O38).
fn partition_state_is_valid(
    image: &MetadataImage,
    id: TopicPartition,
    state: &PartitionState,
) -> Result<(), String> {
    let violation = |description: &str| Err(format!("{id:?}: {description}: {state:?}"));
    if state.isr.iter().chain(&state.elr).any(|broker| !state.replicas.contains(broker)) {
        return violation("ISR and ELR are not among the replicas");
    }
    if state.isr.iter().any(|broker| state.elr.contains(broker)) {
        return violation("ISR and ELR overlap");
    }
    let is_active = |broker| image.broker(broker).is_some_and(|registration| registration.is_active());
    if let Some(inactive) = state.isr.iter().find(|broker| !is_active(**broker)) {
        let broker_state = image.broker(*inactive).map(|registration| registration.state);
        return violation(&format!("broker {inactive} has the state {broker_state:?}, but is in the ISR"));
    }
    if let Some(failed) = state.isr.iter().find(|broker| image.is_replica_failed(id, **broker)) {
        return violation(&format!("the log of broker {failed} has failed, but the broker is in the ISR"));
    }
    if state.leader.is_some_and(|leader| !state.isr.contains(&leader)) {
        return violation("the leader is not in the ISR");
    }
    Ok(())
}

/// Checks that a leader in the current epoch counts every member of the controller's ISR as in sync (O10),
/// because the controller may elect any of them.
pub(crate) fn leader_counts_full_isr(cell: &SimPartitionCell, state: &PartitionState) -> Result<(), String> {
    let ReplicaRole::Leader(leader) = cell.replica().role() else { return Ok(()) };
    if leader.leader_epoch != state.leader_epoch {
        return Ok(());
    }
    let counted = leader.maximal_isr();
    match state.isr.iter().find(|member| !counted.contains(member)) {
        Some(member) => {
            Err(format!("{:?}: the leader counts {counted:?} and not {member}: {state:?}", cell.id()))
        }
        None => Ok(()),
    }
}

/// Checks O7: a leader does not reply `OutOfRange` to a follower whose fetch offset is in the leader's log,
/// including a pending append. A delayed copy of such a reply would truncate committed records.
pub(crate) fn truncation_is_justified(
    leader: &SimPartitionCell,
    offset: Offset,
    outcome: &FetchOutcome,
) -> Result<(), String> {
    let log_range = leader.replica().log_start()..=leader.storage.end_after_pending_append();
    if matches!(outcome, FetchOutcome::OutOfRange { .. }) && log_range.contains(&offset) {
        return Err(format!(
            "a follower at {offset} receives {outcome:?} from a leader that will hold {log_range:?}"
        ));
    }
    Ok(())
}

/// Checks that a broker that rejects a batch as out of sequence is not fenced or shutting down, because the
/// next leader may have the batches that it lacks. A wrong rejection could lead to duplicate records (O3).
pub(crate) fn may_reject_sequences(image: &MetadataImage, broker: BrokerId) -> Result<(), String> {
    match image.broker(broker).filter(|registration| !registration.is_active()) {
        Some(registration) => Err(format!(
            "broker {broker} is {:?}, but rejects a batch as out of sequence",
            registration.state
        )),
        None => Ok(()),
    }
}

/// Checks O11: the replica's leader epoch index matches a scan of its local log. The index may also end with an
/// epoch that has no records yet. O74 covers the epochs of records that are only in the object store.
pub(crate) fn epochs_match_scan(cell: &SimPartitionCell) -> Result<(), String> {
    let (start, end) = (cell.log().start().max(cell.replica().local_start()), cell.log().end());
    let on_disk = |epochs: &LeaderEpochIndex| {
        let mut epochs = epochs.clone();
        epochs.truncate_start(start);
        epochs.truncate_end(end);
        epochs
    };
    let (derived, scanned) = (cell.replica().epochs(), cell.log().scanned_epochs());
    if on_disk(derived) == on_disk(scanned) {
        return Ok(());
    }
    Err(format!("the epoch index is {derived:?}, but a scan of the log gives {scanned:?}"))
}

/// Checks O15: the replica's producer state matches a scan of its log. `image` is the newest committed
/// metadata.
///
/// Skips the check if the log no longer starts at offset 0 or an append is in flight. Compares only the
/// transactions of a mirrored topic whose producers may have expired, or that has just become writable.
pub(crate) fn producers_match_scan(cell: &SimPartitionCell, image: &MetadataImage) -> Result<(), String> {
    let is_complete = cell.log().start().0 == 0 && cell.replica().log_end() == cell.log().end();
    if !is_complete || cell.replica().producers_snapshot().is_none() {
        return Ok(()); // The state may include deleted batches, or an append is in flight.
    }
    let scanned = cell.log().scanned_producers();
    let producers = cell.replica().producers();
    let is_promoted = is_promoted_in(image, cell.id());
    if !has_old_records(cell) {
        let mut model = ProducerModel::default();
        cell.log().batches().for_each(|stored| model.observe(stored.header(), stored.batch.content));
        model.compare(producers, Offset::ZERO, is_promoted)?;
    }
    // `ProducerModel` does not cover transactions. For those, the state must at least match the state that a
    // restart would rebuild. When a mirrored topic becomes writable (promotion), its leader drops the source
    // cluster's producers before its log records the promotion.
    let is_just_promoted =
        is_promoted && producers.is_promoted() && !scanned.is_promoted() && producers.is_empty();
    let may_forget = is_just_promoted || has_old_records(cell);
    let has_same_transactions = producers.first_unstable_offset() == scanned.first_unstable_offset()
        && producers.aborted() == scanned.aborted();
    if *producers == scanned || (may_forget && has_same_transactions) {
        return Ok(());
    }
    Err(format!(
        "the producers are {:?}, but a scan of the log gives {scanned:?}",
        cell.replica().producers()
    ))
}

/// Checks O24: the state of the coordinators on this replica is consistent, and matches a replay of their log.
/// The comparison skips a coordinator that is loading, has an append in flight, or has a marker left to replay.
pub(crate) fn coordinators_match_log(cell: &SimPartitionCell) -> Result<(), String> {
    let coordinators = cell.core().coordinators();
    coordinators.audit()?;
    if coordinators.is_empty() { Ok(()) } else { coordinators.compare_with_log(&cell.log().records()) }
}

/// Checks O24 after a failover: the group coordinator's state matches a replay of all committed records.
/// Applies only if the coordinator is loaded and settled, and its log holds exactly the records that any leader
/// has committed.
pub(crate) fn coordinator_matches_committed(
    cell: &SimPartitionCell,
    oracle_state: &OracleState,
) -> Result<(), String> {
    let Some(shard) = cell.core().coordinators().get::<GroupCoordinator>() else { return Ok(()) };
    let Some(coordinator_state) = shard.durable().filter(|_| shard.is_settled()) else { return Ok(()) };
    let Some(partition_model) = oracle_state
        .partition(cell.id())
        .filter(|partition_model| partition_model.high_watermark() == cell.log().end())
    else {
        return Ok(());
    };
    // A leader that was deposed before it started to lead may have different records up to the same offset. O1
    // checks the logs of actual leaders.
    if partition_model.check_log_prefix(cell.log(), cell.log().end()).is_err() {
        return Ok(());
    }
    match partition_model.durable() {
        Some(committed) if coordinator_state != committed => Err(format!(
            "{}: the coordinator holds {coordinator_state:?}, but the committed state is {committed:?}",
            partition_model.name
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::ids::{BrokerEpoch, PartitionIndex, TopicId};
    use highwater_core::metadata::{BrokerRegistration, BrokerState, Record};

    /// Returns the oracle that reports a violation if broker 1 is active, broker 2 has `broker_state`, and a
    /// partition on both brokers has `isr` and `leader`.
    fn violated_oracle(broker_state: BrokerState, isr: &[i32], leader: Option<i32>) -> Option<&'static str> {
        let register = |id, state| Record::RegisterBroker {
            id: BrokerId(id),
            registration: BrokerRegistration {
                incarnation: [0; 16],
                epoch: BrokerEpoch(1),
                endpoints: Vec::new(),
                rack: None,
                state,
                directory_id: [0; 16],
                features: Vec::new(),
            },
        };
        let partition = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(0) };
        let isr = isr.iter().copied().map(BrokerId).collect();
        let state = PartitionState {
            leader: leader.map(BrokerId),
            ..PartitionState::new(vec![BrokerId(1), BrokerId(2)], isr)
        };
        let image = MetadataImage::default().replayed(&[
            register(1, BrokerState::Active),
            register(2, broker_state),
            Record::Topic { id: partition.topic_id, name: "orders".into() },
            Record::Partition { partition, state },
        ]);
        let mut oracle_state = OracleState::new(true);
        partition_states_are_valid(&mut oracle_state, &image);
        oracle_state.violation().map(|violation| violation.oracle)
    }

    #[test]
    fn inactive_broker_in_an_isr_is_a_violation() {
        assert_eq!(violated_oracle(BrokerState::Active, &[1, 2], Some(1)), None);
        for state in [BrokerState::Stopping, BrokerState::Fenced] {
            assert_eq!(violated_oracle(state, &[1], Some(1)), None, "{state:?} outside the ISR");
            assert_eq!(violated_oracle(state, &[1, 2], Some(1)), Some("O9"), "{state:?} follower");
            assert_eq!(violated_oracle(state, &[2], Some(2)), Some("O9"), "{state:?} leader");
            assert_eq!(violated_oracle(state, &[2], None), Some("O9"), "{state:?} last member");
        }
    }
}
