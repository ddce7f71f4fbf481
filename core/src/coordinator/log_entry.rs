//! The entries of an internal topic's log as a coordinator replays them: records, and the markers that end
//! transactions.

use super::CoordinatorRecord;
use crate::batch::TransactionMarker;
use crate::ids::{ProducerEpoch, ProducerId};

/// The id and epoch of the producer that owns a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct ProducerIdAndEpoch {
    pub id: ProducerId,
    /// The producer epoch, which identifies the producer's session.
    pub epoch: ProducerEpoch,
}

/// A record or transaction marker in the log of an internal topic. `R` is a [`CoordinatorRecord`] or a
/// reference to one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoordinatorLogEntry<R = CoordinatorRecord> {
    /// A record, with its producer if the record is part of a transaction.
    Record(R, Option<ProducerIdAndEpoch>),
    /// The commit or abort marker that ends the given producer's transaction. Every coordinator of the
    /// partition replays it.
    Marker(TransactionMarker, ProducerIdAndEpoch),
}

impl<R> CoordinatorLogEntry<R> {
    /// Creates an entry for a record that is not part of a transaction.
    pub const fn non_transactional(record: R) -> Self {
        Self::Record(record, None)
    }

    /// Returns the record, or `None` if this entry is a marker.
    pub const fn record(&self) -> Option<&R> {
        match self {
            Self::Record(record, _) => Some(record),
            Self::Marker(..) => None,
        }
    }

    /// Returns an equivalent entry that borrows the record.
    pub const fn as_ref(&self) -> CoordinatorLogEntry<&R> {
        match self {
            Self::Record(record, producer) => CoordinatorLogEntry::Record(record, *producer),
            Self::Marker(marker, producer) => CoordinatorLogEntry::Marker(*marker, *producer),
        }
    }
}
