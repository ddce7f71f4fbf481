//! Remembers the directory with a partition's last eligible replica, when its broker registers with another one.
//!
//! A broker that starts before its disk is mounted looks as if it had lost that disk. If the disk returns before
//! any other replica has led, it still has every committed record, and needs no unclean election.

use super::brokers::is_leader_or_eligible;
use crate::guard;
use crate::ids::{BrokerId, PartitionEpoch};
use crate::metadata::MetadataImage;
use crate::metadata::evidence::AbsentCopy;
use crate::metadata::peer::RegisterBroker;
use crate::metadata::records::Record;

/// Returns the records that follow `broker`'s registration with another data directory. `before` and `after` are
/// the metadata without and with that registration.
pub(super) fn plan_directory_change(
    before: &MetadataImage,
    after: &MetadataImage,
    broker: BrokerId,
    request: &RegisterBroker,
) -> Vec<Record> {
    let departed =
        before.broker(broker).zip(before.last_active_epoch(broker)).map(|(previous, active_epoch)| {
            AbsentCopy {
                broker,
                directory_id: previous.directory_id,
                broker_epochs: active_epoch..=previous.epoch,
            }
        });
    // An older copy of the disk has the same id, but no proof that it has all writes of the last process.
    let has_returned = |copy: &AbsentCopy| {
        let is_current =
            request.clean_shutdown_epoch.is_some_and(|epoch| copy.broker_epochs.contains(&epoch));
        copy.broker == broker
            && copy.directory_id == request.directory_id
            && guard!(ReturnedDiskCurrent, is_current)
    };
    let mut records = Vec::new();
    for (partition, state) in after.leaderless_partitions().filter(|(_, state)| state.elr.is_empty()) {
        let was_eligible =
            before.partition(partition).is_some_and(|previous| is_leader_or_eligible(previous, broker));
        let mut evidence = after.election_evidence(partition);
        if was_eligible {
            evidence.absent_copy.clone_from(&departed);
            records.push(Record::ElectionEvidence { partition, evidence });
        } else if evidence.absent_copy.as_ref().is_some_and(has_returned) {
            let mut state = state.clone();
            state.elr = vec![broker];
            state.partition_epoch = PartitionEpoch(state.partition_epoch.0 + 1);
            records.push(Record::PartitionChange { partition, state });
        }
    }
    records
}
