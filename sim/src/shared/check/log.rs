//! Oracles for a partition's log: its contents after a crash, its reads, and the producer state that the
//! replica derives from it.

use super::dump::LogDump;
use super::producers::{ProducerModel, is_promoted_in};
use highwater_broker::partition::Partition;
use highwater_broker::storage::log::{Log, LogError, ReadPlan};
use highwater_core::batch::{BatchContent, BatchHeader, HEADER_BYTES};
use highwater_core::ids::{Offset, ProducerId, Sequence};
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::{ConsumerFetchParams, Isolation, Producers, Replica};
use highwater_protocol::ErrorCode;

/// The data that a log may lose in a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CrashLoss {
    /// No data may be lost: only the process died, and the page cache survived.
    Nothing,
    /// Any unflushed data may be lost, as in a power loss.
    Unflushed,
}

/// O40: checks that the log after a crash is a prefix of the log before the crash, and has lost no more than
/// `loss` allows. The log may have grown only if an append was pending or had failed at the crash. `flushed` is
/// the offset up to which the log was durable at the crash.
pub fn check_log_is_prefix(
    topic: &str,
    before: &LogDump,
    after: &LogDump,
    loss: CrashLoss,
    flushed: i64,
) -> Result<(), String> {
    let must_reach = if loss == CrashLoss::Nothing { before.end } else { flushed };
    if after.end < must_reach {
        return Err(format!(
            "{topic}: the log ended at {} with {flushed} flushed, but ends at {} after a crash that may lose {loss:?}",
            before.end, after.end
        ));
    }
    if after.end > before.end && !before.is_tail_unknown {
        return Err(format!("{topic}: the log ended at {} and now ends at {}", before.end, after.end));
    }
    let (from, to) = (before.start.max(after.start), before.end.min(after.end));
    let (old, new) = (before.batches_within(from..to), after.batches_within(from..to));
    if let Some((old, new)) = old.iter().zip(new).find(|(old, new)| old != new) {
        return Err(format!("{topic}: the crash changed {:?} to {:?}", old.header, new.header));
    }
    if old.len() != new.len() {
        return Err(format!(
            "{topic}: of {} batches only {} remain between {from} and {to}",
            old.len(),
            new.len()
        ));
    }
    Ok(())
}

/// The maximum number of offsets per log that `check_reads_match_scan` fetches as a client would.
const PROBED_OFFSETS_MAX: usize = 12;

/// O16: checks, for a sample of offsets, that a fetch returns the batch that a log scan finds at that offset,
/// regardless of the log's cached state from earlier reads. Runs on a leader that has committed all offsets
/// below `committed`. `read` returns the base offset of the first fetched batch, or `None` if the fetch is
/// rejected.
pub fn check_reads_match_scan(
    topic: &str,
    dump: &LogDump,
    committed: i64,
    read: impl Fn(Offset) -> Result<Option<Offset>, String>,
) -> Result<(), String> {
    let headers = dump.batches.iter().map(|batch| &batch.header);
    let committed_headers: Vec<&BatchHeader> =
        headers.filter(|header| header.last_offset().0 < committed).collect();
    // Probe from the end to the start, unlike any real consumer.
    for header in committed_headers.iter().rev().step_by(committed_headers.len() / PROBED_OFFSETS_MAX + 1) {
        let (first, last) = (header.base_offset, header.last_offset());
        let offset = Offset(first.0.midpoint(last.0).max(dump.start));
        match read(offset).map_err(|error| format!("{topic}: {error}"))? {
            Some(actual) if actual != first => {
                return Err(format!(
                    "{topic}: a fetch of offset {offset} returns {actual}, but the offset is in the batch at {first}"
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Fetches from `offset` as a consumer would, and returns the base offset of the first batch. Returns `None` if
/// the local log cannot serve the fetch, for example because another node leads the partition. Fails if the
/// fetch returns no batch, or wrongly reports `offset` as out of range.
pub fn read_as_client(partition: &Partition, offset: Offset) -> Result<Option<Offset>, String> {
    let from = ConsumerFetchParams {
        offset,
        current_leader_epoch: None,
        last_fetched_epoch: None,
        isolation: Isolation::ReadUncommitted,
        allow_follower: false,
    };
    match partition.fetch(from, 1, true) {
        // The offset is served from the object store, although the disk still has a segment that is being
        // deleted.
        Ok(fetched) if fetched.cold.is_some() => Ok(None),
        Ok(fetched) => {
            first_base_offset(&fetched.plan)?.map(Some).ok_or(format!("nothing is read at offset {offset}"))
        }
        // Retention may advance the log start offset before it deletes the files.
        Err(ErrorCode::OffsetOutOfRange) => match partition.watermarks() {
            Ok((_, log_start)) if log_start <= offset => Err(format!("offset {offset} is out of range")),
            _ => Ok(None),
        },
        Err(_) => Ok(None),
    }
}

fn first_base_offset(plan: &ReadPlan) -> Result<Option<Offset>, String> {
    let Some(region) = plan.regions.first() else { return Ok(None) };
    let mut bytes = [0; HEADER_BYTES];
    let header = region.slice(0, HEADER_BYTES);
    header.read_into(&mut bytes).map_err(|error| format!("cannot read a fetched batch: {error}"))?;
    BatchHeader::parse(&bytes).map(|header| Some(header.base_offset)).map_err(|error| error.to_string())
}

/// O15: checks that the replica's producer state equals the result of a full log scan. The state may
/// additionally contain batches below the log start offset, but nothing else. Passes while an append is pending
/// or after the log has failed. `image` is the node's metadata image.
pub fn check_producers_match_scan(
    topic: &str,
    replica: &Replica,
    log: &Log,
    image: &MetadataImage,
) -> Result<(), String> {
    if log.pending_append_id().is_some() {
        return Ok(()); // the replica's state already includes appends queued after the pending append
    }
    if log.poison_cause().is_some() {
        return Ok(()); // a failed log serves no requests, and lacks the replica's last append
    }
    let mut model = ProducerModel::default();
    scan(log, |header, content| model.observe(header, content))
        .map_err(|error| format!("{topic}: {error}"))?;
    let is_promoted = is_promoted_in(image, replica.partition());
    model
        .compare(replica.producers(), log.log_start(), is_promoted)
        .map_err(|reason| format!("{topic}: {reason}"))
}

/// O74: checks that a replica with tiered records has the producer state that a scan of the full log, local and
/// remote, yields. Passes while an append is pending or after the log has failed. `image` is the node's
/// metadata image. The batches before `restored_end` come from another topic, and must leave no state.
pub fn check_producers_match_full_log(
    topic: &str,
    replica: &Replica,
    full_log: &LogDump,
    restored_end: i64,
    image: &MetadataImage,
) -> Result<(), String> {
    if full_log.is_tail_unknown {
        return Ok(());
    }
    let mut model = ProducerModel::default();
    for batch in full_log.batches.iter().filter(|batch| batch.header.base_offset.0 >= restored_end) {
        model.observe(&batch.header, BatchContent::from_batch(&batch.header, &batch.bytes));
    }
    let is_promoted = is_promoted_in(image, replica.partition());
    model
        .compare(replica.producers(), Offset(full_log.start), is_promoted)
        .map_err(|reason| format!("{topic}: {reason}"))
}

/// O15 for a compacted log: checks that a full scan recovers every batch that a producer may still retry.
/// Passes while an append is pending or after the log has failed.
///
/// `last_sent` returns the last sequence number that a producer has sent. The check skips a producer whose last
/// batch the replica lacks. After a truncation, such a replica may remember older batches that compaction was
/// allowed to remove.
pub fn check_retryable_batches_in_scan(
    topic: &str,
    replica: &Replica,
    log: &Log,
    last_sent: impl Fn(ProducerId) -> Option<Sequence>,
) -> Result<(), String> {
    if log.pending_append_id().is_some() || log.poison_cause().is_some() {
        return Ok(());
    }
    // This oracle checks what a restart would recover, so it scans with the production code instead of the
    // model.
    let mut scanned = Producers::new();
    let observe = |header: &BatchHeader, content| {
        scanned.observe(header, content);
    };
    scan(log, observe).map_err(|error| format!("{topic}: {error}"))?;
    for (id, producer) in replica.producers().iter() {
        let Some(last) = last_sent(id) else { continue };
        let mut next = last.plus(1);
        for batch in producer.batches.iter().rev() {
            if batch.last_sequence.plus(1) != next || batch.last_offset < log.log_start() {
                break;
            }
            let scanned_batches = scanned.get(id).into_iter().flat_map(|it| &it.batches);
            if !scanned_batches.map(|it| it.base_offset).any(|offset| offset == batch.base_offset) {
                return Err(format!(
                    "{topic}: producer {id} may retry {batch:?}, but a scan does not recover it"
                ));
            }
            next = batch.base_sequence;
        }
    }
    Ok(())
}

fn scan(log: &Log, mut visit: impl FnMut(&BatchHeader, BatchContent)) -> Result<(), LogError> {
    for located in log.batches_from(log.log_start()) {
        let header = located?.header;
        visit(&header, log.content_of(&header)?);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shared::check::dump::DumpedBatch;
    use highwater_core::batch::{BatchBuilder, Codec};
    use highwater_core::time::Timestamp;

    #[test]
    fn read_of_wrong_batch_is_detected() {
        let batch = |base: i64| {
            let mut builder = BatchBuilder::new(Codec::None);
            (0..3).for_each(|_| builder.push(Timestamp(1), None, Some(b"v"), &[]));
            let header = BatchHeader::parse(builder.build().bytes()).expect("a batch");
            let header = BatchHeader { base_offset: Offset(base), ..header };
            std::sync::Arc::new(DumpedBatch {
                header,
                bytes: bytes::Bytes::new(),
                records: Vec::new(),
                keys: Vec::new(),
            })
        };
        let dump = LogDump { end: 9, batches: vec![batch(0), batch(3), batch(6)], ..LogDump::default() };
        let check = |read: fn(i64) -> i64| {
            check_reads_match_scan("orders", &dump, 9, |offset| Ok(Some(Offset(read(offset.0)))))
        };
        assert_eq!(check(|offset| offset / 3 * 3), Ok(()));
        assert!(check(|offset| offset.min(3) / 3 * 3).is_err(), "the last batch is not found");
        assert!(check(|_| 6).is_err(), "a fetch skips beyond the requested offset");
    }
}
