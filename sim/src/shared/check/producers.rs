//! The oracles' own model of what a replica must remember of producers (O15, O74).
//!
//! It shares no code with `Producers::observe`, so a mistake there cannot make both sides of a comparison wrong alike.

use highwater_core::batch::{BatchHeader, Content};
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId, Sequence, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::{FAILOVER_COORDINATOR, Producer, Producers, is_promoted};
use highwater_core::sorted::SortedMap;

/// The most batches that a producer has in flight, and may send again.
const IN_FLIGHT_MAX: usize = 5;

/// What the retry of a batch is recognised by, and answered with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Written {
    sequences: [Sequence; 2],
    offsets: [Offset; 2],
    timestamp_ms: i64,
}

/// A producer's newest epoch, with all its batches of records.
#[derive(Debug)]
struct Session {
    epoch: ProducerEpoch,
    written: Vec<Written>,
}

/// The producers of the batches that it was shown.
#[derive(Debug, Default)]
pub(crate) struct ProducerModel {
    sessions: SortedMap<ProducerId, Session>,
    /// The log has gone on after a mirror's promotion.
    shows_promotion: bool,
}

/// Whether the metadata say that a partition was a mirror's copy, and is promoted.
pub(crate) fn is_promoted_in(image: &MetadataImage, partition: TopicPartition) -> bool {
    image.partition(partition).is_some_and(|state| is_promoted(state.leader_epoch))
}

impl ProducerModel {
    /// Takes the next batch of the log.
    pub(crate) fn read(&mut self, header: &BatchHeader, content: Content) {
        // The markers of a failover end the source's transactions. Compaction may have emptied one.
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

    /// Compares a replica's producers with the model. The replica may also remember batches that begin before `start`.
    ///
    /// `is_promoted` is what the metadata say: a promoted leader forgets the source's producers before its log shows why.
    pub(crate) fn compare(&self, live: &Producers, start: Offset, is_promoted: bool) -> Result<(), String> {
        if live.are_own() && !is_promoted {
            return Err(
                "the replica has forgotten the producers of a source, and nobody has promoted it".to_owned()
            );
        }
        let nobody = SortedMap::new();
        let is_just_promoted = live.are_own() && !self.shows_promotion;
        let sessions = if is_just_promoted { &nobody } else { &self.sessions };
        for (id, session) in sessions {
            let known =
                live.get(*id).ok_or_else(|| format!("producer {id} wrote to the log and is forgotten"))?;
            let newest = &session.written[session.written.len().saturating_sub(IN_FLIGHT_MAX)..];
            let wanted = Vec::from_iter(newest.iter().copied().filter(|batch| batch.offsets[0] >= start));
            if known.epoch != session.epoch || remembered(known, start) != wanted {
                let epoch = session.epoch;
                return Err(format!(
                    "producer {id} is {known:?}, and the log gives epoch {epoch} with {wanted:?}"
                ));
            }
        }
        for (id, known) in live.iter() {
            if !sessions.contains_key(&id) && !remembered(known, start).is_empty() {
                return Err(format!("producer {id} wrote nothing to the log and is {known:?}"));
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
