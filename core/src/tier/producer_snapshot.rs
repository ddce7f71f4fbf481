//! The producer state and leader epochs that a replica would have after reading all of a partition's records in
//! the object store.

use crate::batch::{BatchContent, BatchHeader};
use crate::ids::{LeaderEpoch, Offset};
use crate::replica::{AbortedIndex, LeaderEpochIndex, Producers};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The leader epochs and producer state of a log before an offset.
///
/// Each manifest (the list of a partition's uploaded objects) has a snapshot for its end offset. A replica
/// saves a snapshot to a file before it deletes uploaded segments, because it could no longer rebuild this
/// state from its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerSnapshot {
    /// The offset after the last batch that the snapshot covers.
    pub end: Offset,
    /// The leader epochs of the offsets before `end`.
    pub epochs: LeaderEpochIndex,
    /// The producer state at `end`, including open transactions. It omits aborted transactions, which are
    /// uploaded together with the record batches instead.
    pub producers: Producers,
}

impl ProducerSnapshot {
    /// Creates the snapshot of a log that has no records before `end`.
    pub fn empty(end: Offset) -> Self {
        Self { end, ..Self::default() }
    }

    /// Returns the leader epoch of the last offset that the snapshot covers, or `LeaderEpoch::NONE` if it
    /// covers no batch.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.latest()
    }

    /// Advances the snapshot past the next batch. Returns `false` and changes nothing if the snapshot already
    /// covers the batch, or if the batch's leader epoch is out of order.
    #[must_use]
    pub fn observe(&mut self, batch: &BatchHeader, content: BatchContent) -> bool {
        // The log may start inside its first batch (KIP-107).
        let start = batch.base_offset.max(self.end);
        if batch.next_offset() <= self.end || !self.epochs.assign(batch.leader_epoch, start) {
            return false;
        }
        if self.producers.observe(batch, content).is_some() {
            *self.producers.aborted_mut() = AbortedIndex::default();
        }
        self.end = batch.next_offset();
        true
    }
}

/// The serialised form of a [`ProducerSnapshot`].
#[derive(Serialize, Deserialize)]
struct SerializedSnapshot {
    epochs: Vec<(LeaderEpoch, Offset)>,
    /// The encoded producer state, which also contains the snapshot's end offset.
    producers: Vec<u8>,
}

impl Serialize for ProducerSnapshot {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let epochs = self.epochs.entries().iter().map(|entry| (entry.epoch, entry.start)).collect();
        SerializedSnapshot { epochs, producers: self.producers.snapshot(self.end) }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ProducerSnapshot {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = SerializedSnapshot::deserialize(deserializer)?;
        let (producers, end) = Producers::from_snapshot(&stored.producers).map_err(D::Error::custom)?;
        let mut epochs = LeaderEpochIndex::new();
        for (epoch, start) in stored.epochs {
            if start >= end || !epochs.assign(epoch, start) {
                return Err(D::Error::custom("leader epochs are out of order"));
            }
        }
        Ok(Self { end, epochs, producers })
    }
}
