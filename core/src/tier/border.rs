//! What a replica would know if it had read all records in the store.

use crate::batch::{BatchHeader, Content};
use crate::ids::{LeaderEpoch, Offset};
use crate::replica::{AbortedIndex, Epochs, Producers};
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The leader epochs and the producers of a log before an offset.
///
/// Each list has the border at its end. A replica keeps one in a file before it deletes uploaded segments, because it could not
/// rebuild it from its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Border {
    /// The offset behind the last batch that it covers.
    pub end: Offset,
    /// The epochs before `end`.
    pub epochs: Epochs,
    /// The producers as of `end`, with the transactions that are open there. It has no aborted ones: the pieces do.
    pub producers: Producers,
}

impl Border {
    /// The border of a log that has nothing before `end`.
    pub fn empty(end: Offset) -> Self {
        Self { end, ..Self::default() }
    }

    /// The epoch of the offset before the end.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.latest()
    }

    /// Moves the border behind the next batch. False, and nothing changes, if the batch cannot follow.
    #[must_use]
    pub fn observe(&mut self, batch: &BatchHeader, content: Content) -> bool {
        // The log may start inside of its first batch (KIP-107).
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

/// A border as it is written.
#[derive(Serialize, Deserialize)]
struct Stored {
    epochs: Vec<(LeaderEpoch, Offset)>,
    /// A snapshot, which has the end.
    producers: Vec<u8>,
}

impl Serialize for Border {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let epochs = self.epochs.entries().iter().map(|entry| (entry.epoch, entry.start)).collect();
        Stored { epochs, producers: self.producers.snapshot(self.end) }.serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Border {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let stored = Stored::deserialize(deserializer)?;
        let (producers, end) = Producers::from_snapshot(&stored.producers).map_err(D::Error::custom)?;
        let mut epochs = Epochs::new();
        for (epoch, start) in stored.epochs {
            if start >= end || !epochs.assign(epoch, start) {
                return Err(D::Error::custom("leader epochs are out of order"));
            }
        }
        Ok(Self { end, epochs, producers })
    }
}
