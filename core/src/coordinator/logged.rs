//! What the log of an internal topic tells a coordinator: records, and the markers that end transactions.

use super::Record;
use crate::batch::Marker;
use crate::ids::{ProducerEpoch, ProducerId};

/// The producer of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct Producer {
    pub id: ProducerId,
    /// Its session.
    pub epoch: ProducerEpoch,
}

/// One entry of the log. `R` is a [`Record`], or a reference to one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logged<R = Record> {
    /// A record, with its producer if it is part of a transaction.
    Record(R, Option<Producer>),
    /// The end of this producer's transaction. Every coordinator of the partition hears of it.
    Marker(Marker, Producer),
}

impl<R> Logged<R> {
    /// A record outside of any transaction.
    pub const fn plain(record: R) -> Self {
        Self::Record(record, None)
    }

    /// The record, unless this is a marker.
    pub const fn record(&self) -> Option<&R> {
        match self {
            Self::Record(record, _) => Some(record),
            Self::Marker(..) => None,
        }
    }

    /// The same entry with its record borrowed.
    pub const fn as_ref(&self) -> Logged<&R> {
        match self {
            Self::Record(record, producer) => Logged::Record(record, *producer),
            Self::Marker(marker, producer) => Logged::Marker(*marker, *producer),
        }
    }
}
