//! An independent model of the producer state that a replica must track (O15, O74).
//!
//! The model shares no code with `Producers::observe`, so a bug there cannot affect both sides of a comparison
//! in the same way.

use highwater_core::batch::{BatchContent, BatchHeader};
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::{FAILOVER_COORDINATOR, ProducerStateEntry, Producers, is_promoted};
use highwater_core::sorted::SortedMap;

/// The maximum number of batches that a producer has in flight and may therefore retry.
const IN_FLIGHT_MAX: usize = 5;

/// The metadata of a written batch: the first and last sequence, which identify a retry, and the offsets and
/// timestamp for the retry's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct BatchMetadata {
    sequences: [Sequence; 2],
    offsets: [Offset; 2],
    timestamp_ms: i64,
}

/// A producer's newest epoch, and all data batches that the producer wrote in that epoch.
#[derive(Debug)]
struct ProducerEpochState {
    epoch: ProducerEpoch,
    batches: Vec<BatchMetadata>,
}

/// The expected producer state of a partition, built from the batches passed to `observe`.
#[derive(Debug, Default)]
pub(crate) struct ProducerModel {
    producers: SortedMap<ProducerId, ProducerEpochState>,
    /// Whether the log so far contains a batch that was written after the partition, a copy of another
    /// cluster's partition, was promoted to be writable. Markers that only end the source cluster's
    /// transactions do not count.
    has_seen_promotion: bool,
}

/// Whether `image` shows that the partition was a mirror (a copy of another cluster's partition) and has been
/// promoted to be writable.
pub(crate) fn is_promoted_in(image: &MetadataImage, partition: TopicPartition) -> bool {
    image.partition(partition).is_some_and(|state| is_promoted(state.leader_epoch))
}

impl ProducerModel {
    /// Updates the expected producer state with the log's next batch. The first batch written after a mirrored
    /// partition became writable discards the source cluster's producers.
    pub(crate) fn observe(&mut self, header: &BatchHeader, content: BatchContent) {
        // Failover markers end the source cluster's transactions. Compaction may have emptied such a marker.
        let is_failover_marker =
            matches!(content, BatchContent::Marker(_, FAILOVER_COORDINATOR) | BatchContent::OtherControl);
        if is_promoted(header.leader_epoch) && !self.has_seen_promotion && !is_failover_marker {
            self.has_seen_promotion = true;
            self.producers.clear();
        }
        if !header.has_producer_id() {
            return;
        }
        let new_state = || ProducerEpochState { epoch: header.producer_epoch, batches: Vec::new() };
        let producer = self.producers.entry(header.producer_id).or_insert_with(new_state);
        if producer.epoch != header.producer_epoch {
            *producer = new_state();
        }
        if content == BatchContent::Records {
            producer.batches.push(BatchMetadata {
                sequences: [header.base_sequence, header.last_sequence()],
                offsets: [header.base_offset, header.last_offset()],
                timestamp_ms: header.max_timestamp.0,
            });
        }
    }

    /// Checks that a replica's producer state, `live`, has the expected epoch and most recent batches of each
    /// producer. Batches with a base offset below `start` are ignored.
    ///
    /// `is_promoted` is whether the metadata show that the partition was a copy of another cluster's partition
    /// and has become writable. Its leader then discards the source cluster's producers before its log shows
    /// the promotion.
    pub(crate) fn compare(&self, live: &Producers, start: Offset, is_promoted: bool) -> Result<(), String> {
        if live.is_promoted() && !is_promoted {
            return Err("the replica discarded the mirror source's producers without a promotion".to_owned());
        }
        let empty = SortedMap::new();
        let is_just_promoted = live.is_promoted() && !self.has_seen_promotion;
        let producers = if is_just_promoted { &empty } else { &self.producers };
        for (id, producer) in producers {
            let actual = live
                .get(*id)
                .ok_or_else(|| format!("producer {id} wrote to the log but the replica does not track it"))?;
            let newest = &producer.batches[producer.batches.len().saturating_sub(IN_FLIGHT_MAX)..];
            let expected = Vec::from_iter(newest.iter().copied().filter(|batch| batch.offsets[0] >= start));
            if actual.epoch != producer.epoch || tracked_batches(actual, start) != expected {
                let epoch = producer.epoch;
                return Err(format!(
                    "producer {id} is {actual:?}, but the log yields epoch {epoch} with {expected:?}"
                ));
            }
        }
        for (id, actual) in live.iter() {
            if !producers.contains_key(&id) && !tracked_batches(actual, start).is_empty() {
                return Err(format!("producer {id} wrote nothing to the log but is tracked as {actual:?}"));
            }
        }
        Ok(())
    }
}

fn tracked_batches(producer: &ProducerStateEntry, start: Offset) -> Vec<BatchMetadata> {
    let retained = producer.batches.iter().filter(|batch| batch.base_offset >= start);
    let batches = retained.map(|batch| BatchMetadata {
        sequences: [batch.base_sequence, batch.last_sequence],
        offsets: [batch.base_offset, batch.last_offset],
        timestamp_ms: batch.timestamp.0,
    });
    batches.collect()
}
