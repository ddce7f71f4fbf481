//! Replays the batch headers of a log, to rebuild the state that a replica derives from them.

use super::open::PartitionOpenError;
use crate::storage::log::{Log, LogError};
use highwater_core::ids::Offset;
use highwater_core::planted;
use highwater_core::replica::{LostOffsets, Producers, ReplicaRecovery};

/// Passes the batches of `log` from offset `from` on to `recovery`, and returns their total size. `lost` are the
/// offsets that are known to be damaged.
pub(super) fn replay_batches(
    recovery: &mut ReplicaRecovery,
    log: &Log,
    from: Offset,
    lost: &LostOffsets,
) -> Result<u64, PartitionOpenError> {
    if from >= log.end() {
        return Ok(0);
    }
    let mut losses = lost.ranges().iter().filter(|range| range.next > from).peekable();
    let mut replayed_bytes = 0;
    for batch in log.verified_batches_from(from) {
        let mut header = batch?.header;
        while let Some(loss) = losses.next_if(|loss| loss.first <= header.base_offset) {
            replay_loss(recovery, log, loss.first)?;
        }
        header.producer_id =
            planted!(ProducersRebuilt, highwater_core::ids::ProducerId::NONE, header.producer_id);
        if let Err(inconsistency) = recovery.observe(&header, log.content_of(&header)?) {
            // This batch or the one before it may be damaged. Reading them locates the damage, so that the last copy
            // of a log can skip it.
            log.read_batch(header.base_offset.plus(-1))?;
            log.read_batch(header.base_offset)?;
            return Err(PartitionOpenError::Corrupt(inconsistency));
        }
        replayed_bytes += header.size_bytes() as u64;
    }
    if let Some(loss) = losses.next() {
        replay_loss(recovery, log, loss.first)?;
    }
    Ok(replayed_bytes)
}

/// Informs `recovery` that the records from `first_lost` on are missing.
fn replay_loss(recovery: &mut ReplicaRecovery, log: &Log, first_lost: Offset) -> Result<(), LogError> {
    let Some(first_open) = planted!(UndecidedAtLoss, None, recovery.first_open_offset()) else {
        return Ok(());
    };
    let headers =
        log.verified_batches_from(first_open.max(log.log_start())).map(|batch| batch.map(|it| it.header));
    recovery
        .observe_loss(headers.take_while(|header| !matches!(header, Ok(it) if it.base_offset >= first_lost)))
}

/// Derives the producer state by scanning the entire log. A replica's producer state must always match such a replay
/// (O15).
pub(super) fn scan_producers(log: &Log, lost: &LostOffsets) -> Result<Producers, PartitionOpenError> {
    let mut recovery = ReplicaRecovery::from_log_start(log.log_start());
    replay_batches(&mut recovery, log, log.log_start(), lost)?;
    Ok(recovery.finish(log.flushed_through(), log.log_start()).producers)
}
