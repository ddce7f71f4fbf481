//! Oracles that compare the records that were sent, acknowledged and consumed with the records in the log.

use super::dump::{DumpedBatch, LogDump};
use crate::whole::history::PartitionHistory;
use bytes::Bytes;
use highwater_core::ids::{ProducerEpoch, ProducerId, Sequence};
use highwater_core::sorted::{SortedMap, SortedSet};
use std::sync::Arc;

/// Returns a record value without its padding, which starts at the first dot.
fn value_label(value: &Bytes) -> String {
    String::from_utf8_lossy(value.split(|b| *b == b'.').next().unwrap_or_default()).into_owned()
}

/// O1: checks that each record acknowledged with acks=all stays at its offset with the same bytes, unless it is
/// below the log start offset. On a topic without retention, also checks that the log start offset has advanced
/// no further than clients' deletion requests allow.
pub fn check_acked_records_retained(history: &PartitionHistory, log: &LogDump) -> Result<(), String> {
    let log_start = log.start;
    if log_start > history.removable_before && !history.has_retention && log_start > 0 {
        return Err(format!(
            "{}: the log starts at {log_start}, but no client requested deletion beyond {}",
            history.topic, history.removable_before
        ));
    }
    match first_difference(&history.acked, log) {
        Some((offset, value, Some(actual))) => Err(format!(
            "{}: offset {offset} was acknowledged as {} but contains {}",
            history.topic,
            value_label(value),
            value_label(actual)
        )),
        Some((offset, value, None)) => Err(format!(
            "{}: acknowledged record {} is not at offset {offset}; the log is {} to {}",
            history.topic,
            value_label(value),
            log.start,
            log.end
        )),
        None => Ok(()),
    }
}

/// Finds the first offset at or after the log start at which the log lacks the expected value. Returns the
/// offset, the expected value, and the log's actual value, if any.
fn first_difference<'a>(
    expected: &'a SortedMap<i64, Bytes>,
    log: &'a LogDump,
) -> Option<(i64, &'a Bytes, Option<&'a Bytes>)> {
    let mut records = log.records().peekable();
    for (offset, value) in expected.range(log.start..) {
        while records.next_if(|(record_offset, _)| record_offset < offset).is_some() {}
        let actual = records.next_if(|(record_offset, _)| record_offset == offset).map(|(_, actual)| actual);
        if actual != Some(value) {
            return Some((*offset, value, actual));
        }
    }
    None
}

/// O13: checks that records stay deleted after an acknowledged DeleteRecords request: the log starts at or
/// after the requested offset, or at its end if the log is shorter.
pub fn check_deleted_records_stay_deleted(history: &PartitionHistory, log: &LogDump) -> Result<(), String> {
    let floor = history.removed_before.min(log.end);
    check_never_decreases(&history.topic, "log start", floor, log.start)
}

/// O2: checks that the `value` that a consumer read at `offset` matches all earlier reads and the acknowledged
/// record at that offset.
pub fn check_readers_agree(history: &PartitionHistory, offset: i64, value: &Bytes) -> Result<(), String> {
    for (source, expected) in [("a reader saw", &history.seen), ("a producer got an ack for", &history.acked)]
    {
        if let Some(expected) = expected.get(&offset).filter(|expected| *expected != value) {
            return Err(format!(
                "{}: at offset {offset} {source} {}, a reader now sees {}",
                history.topic,
                value_label(expected),
                value_label(value)
            ));
        }
    }
    Ok(())
}

/// O2 for a quiescent log: checks that the log contains every record that a consumer read at or after the log
/// start offset.
pub fn check_seen_records_retained(history: &PartitionHistory, log: &LogDump) -> Result<(), String> {
    let Some((offset, value, actual)) = first_difference(&history.seen, log) else { return Ok(()) };
    let actual = actual.map_or_else(|| "nothing".to_owned(), value_label);
    Err(format!(
        "{}: a reader saw {} at offset {offset}, where the log now has {actual}",
        history.topic,
        value_label(value)
    ))
}

/// The sequences and values that idempotent producers wrote to a prefix of one log, for detecting duplicates
/// and reordering.
#[derive(Debug, Default)]
pub struct ProducerOrder {
    sequences: SortedSet<(ProducerId, ProducerEpoch, i32)>,
    values: SortedSet<Bytes>,
    /// The sequential number in the value of each producer's last record, by the producer's name. Values have
    /// the form `producer-number.padding`.
    last_numbers: SortedMap<String, u64>,
}

impl ProducerOrder {
    /// O3 for the log's next batches: checks that each sequence occurs once per producer and epoch, and that
    /// each value of an idempotent producer occurs once.
    pub fn check_no_duplicates(&mut self, topic: &str, batches: &[Arc<DumpedBatch>]) -> Result<(), String> {
        for batch in batches.iter().filter(|batch| batch.header.has_producer_id()) {
            let header = &batch.header;
            for delta in 0..=header.last_offset_delta {
                let Sequence(sequence) = header.base_sequence.plus(delta);
                if !self.sequences.insert((header.producer_id, header.producer_epoch, sequence)) {
                    return Err(format!(
                        "{topic}: sequence {sequence} of producer {} occurs again at offset {}",
                        header.producer_id, header.base_offset
                    ));
                }
            }
            for (offset, value) in &batch.records {
                if !self.values.insert(value.clone()) {
                    return Err(format!("{topic}: {} occurs again at offset {offset}", value_label(value)));
                }
            }
        }
        Ok(())
    }

    /// O4 for the log's next batches: checks that an idempotent producer's records appear in the order sent.
    /// Values have the form `producer-number.padding`.
    pub fn check_send_order(&mut self, topic: &str, batches: &[Arc<DumpedBatch>]) -> Result<(), String> {
        for batch in batches.iter().filter(|batch| batch.header.has_producer_id()) {
            for (offset, value) in &batch.records {
                let name = value_label(value);
                let Some((producer, number)) = name.split_once('-') else { continue };
                let number: u64 = number.parse().map_err(|_| format!("{topic}: no client sent {name}"))?;
                let previous = self.last_numbers.insert(producer.to_owned(), number);
                if let Some(previous) = previous.filter(|previous| *previous >= number) {
                    return Err(format!("{topic}: {name} at offset {offset} follows number {previous}"));
                }
            }
        }
        Ok(())
    }
}

/// O17: checks that `batches` contain only values that a client sent.
pub fn check_only_sent_records(
    history: &PartitionHistory,
    batches: &[Arc<DumpedBatch>],
) -> Result<(), String> {
    let mut records = batches.iter().flat_map(|batch| &batch.records);
    match records.find(|(_, value)| !history.sent.contains(value)) {
        Some((offset, value)) => {
            Err(format!("{}: no client sent {} at offset {offset}", history.topic, value_label(value)))
        }
        None => Ok(()),
    }
}

/// O5, O13: checks that a log bound `reported` to a client is not below `floor`, the value reported before the
/// client sent its request.
pub fn check_never_decreases(topic: &str, bound_name: &str, floor: i64, reported: i64) -> Result<(), String> {
    if reported < floor {
        return Err(format!("{topic}: the {bound_name} is {reported} after {floor} had been reported"));
    }
    Ok(())
}

/// O16: checks that a consumer that fetches from `position` receives consecutive offsets. The topics checked
/// here are neither compacted nor transactional, so their offsets have no gaps.
pub fn check_no_offset_skipped(
    topic: &str,
    position: i64,
    offsets: impl IntoIterator<Item = i64>,
) -> Result<(), String> {
    for (next, offset) in (position..).zip(offsets) {
        if offset != next {
            return Err(format!("{topic}: read from {position} on, offset {next} was skipped to {offset}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skipped_record_is_detected() {
        assert!(check_no_offset_skipped("t", 3, [3, 4, 5]).is_ok());
        assert!(check_no_offset_skipped("t", 3, []).is_ok());
        assert!(check_no_offset_skipped("t", 3, [4, 5]).is_err());
        assert!(check_no_offset_skipped("t", 3, [3, 5]).is_err());
        assert!(check_no_offset_skipped("t", 3, [3, 3]).is_err());
    }
}
