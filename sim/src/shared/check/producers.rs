//! An independent model of the producer state that a replica must track (O15, O74).
//!
//! The model shares no code with `Producers::observe`, so a bug there cannot affect both sides of a comparison
//! in the same way.

use highwater_core::batch::{BatchHeader, Content};
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::{FAILOVER_COORDINATOR, Producer, Producers, is_promoted};
use highwater_core::sorted::SortedMap;

/// The maximum number of batches that a producer has in flight and may therefore retry.
const IN_FLIGHT_MAX: usize = 5;

/// The metadata of a written batch: the first and last sequence, which identify a retry, and the offsets and
/// timestamp for the retry's response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Written {
    sequences: [Sequence; 2],
    offsets: [Offset; 2],
    timestamp_ms: i64,
}

/// A producer's newest epoch, and all data batches that the producer wrote in that epoch.
#[derive(Debug)]
struct Session {
    epoch: ProducerEpoch,
    written: Vec<Written>,
}

/// The expected producer state of a partition, built from the batches passed to `observe`.
#[derive(Debug, Default)]
pub(crate) struct ProducerModel {
    sessions: SortedMap<ProducerId, Session>,
    /// Whether the model has observed a batch written after a mirror's promotion, other than a failover marker.
    shows_promotion: bool,
}

/// Whether `image` shows that the partition was a mirror's target and has been promoted.
pub(crate) fn is_promoted_in(image: &MetadataImage, partition: TopicPartition) -> bool {
    image.partition(partition).is_some_and(|state| is_promoted(state.leader_epoch))
}

impl ProducerModel {
    /// Applies the log's next batch to the model.
    pub(crate) fn read(&mut self, header: &BatchHeader, content: Content) {
        // Failover markers end the source cluster's transactions. Compaction may have emptied such a marker.
        let is_of_failover =
            matches!(content, Content::Marker(_, FAILOVER_COORDINATOR) | Content::OtherControl);
        if is_promoted(header.leader_epoch) && !self.shows_promotion && !is_of_failover {
            self.shows_promotion = true;
            self.sessions.clear();
        }
        if !header.has_producer_id() {
            return;
        }
        let begun = || Session { epoch: header.producer_epoch, written: Vec::new() };
        let session = self.sessions.entry(header.producer_id).or_insert_with(begun);
        if session.epoch != header.producer_epoch {
            *session = begun();
        }
        if content == Content::Records {
            session.written.push(Written {
                sequences: [header.base_sequence, header.last_sequence()],
                offsets: [header.base_offset, header.last_offset()],
                timestamp_ms: header.max_timestamp.0,
            });
        }
    }

    /// Compares a replica's producer state, `live`, with the model. The replica may also track batches with a
    /// base offset below `start`.
    ///
    /// `is_promoted` comes from the metadata: a promoted leader discards the source's producers before its log
    /// shows the promotion.
    pub(crate) fn compare(&self, live: &Producers, start: Offset, is_promoted: bool) -> Result<(), String> {
        if live.are_own() && !is_promoted {
            return Err(
                "the replica discarded the mirror source's producers without a promotion".to_owned()
            );
        }
        let nobody = SortedMap::new();
        let is_just_promoted = live.are_own() && !self.shows_promotion;
        let sessions = if is_just_promoted { &nobody } else { &self.sessions };
        for (id, session) in sessions {
            let known =
                live.get(*id).ok_or_else(|| format!("producer {id} wrote to the log but the replica does not track it"))?;
            let newest = &session.written[session.written.len().saturating_sub(IN_FLIGHT_MAX)..];
            let wanted = Vec::from_iter(newest.iter().copied().filter(|batch| batch.offsets[0] >= start));
            if known.epoch != session.epoch || remembered(known, start) != wanted {
                let epoch = session.epoch;
                return Err(format!(
                    "producer {id} is {known:?}, but the log yields epoch {epoch} with {wanted:?}"
                ));
            }
        }
        for (id, known) in live.iter() {
            if !sessions.contains_key(&id) && !remembered(known, start).is_empty() {
                return Err(format!("producer {id} wrote nothing to the log but is tracked as {known:?}"));
            }
        }
        Ok(())
    }
}

fn remembered(producer: &Producer, start: Offset) -> Vec<Written> {
    let kept = producer.batches.iter().filter(|batch| batch.base_offset >= start);
    let written = kept.map(|batch| Written {
        sequences: [batch.base_sequence, batch.last_sequence],
        offsets: [batch.base_offset, batch.last_offset],
        timestamp_ms: batch.timestamp.0,
    });
    written.collect()
}
