//! What an uploader sees of its replica, and what it asks of its host.

use super::Rules;
use crate::names::ObjectName;
use crate::sealed::FormatError;
use crate::store::{StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::ids::Offset;
use highwater_core::replica::{Input, LostRange, Replica};
use highwater_core::retention::SegmentSummary;
use highwater_core::tier::{Border, PointerProposal};
use highwater_core::time::{Instant, Timestamp};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// A replica's log on its disk.
pub trait LocalLog: fmt::Debug {
    /// All segments, the active one last.
    fn segments(&self) -> Vec<SegmentSummary>;

    /// The size of the batches from the one that holds `offset` to the log's end.
    fn bytes_from(&self, offset: Offset) -> u64;

    /// Whether compaction has ever been at a record that the log still has.
    fn was_cleaned(&self) -> bool;

    /// Changes whenever compaction replaces segments.
    fn cleanings(&self) -> u64;
}

/// A replica and what surrounds it, at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Local<'a> {
    pub replica: &'a Replica,
    pub log: &'a dyn LocalLog,
    /// The settings of its topic and its broker.
    pub rules: &'a Rules,
    /// The cluster's claim on the store. Without one nothing is written there.
    pub generation: Option<u32>,
    /// The offset of metadata that have this replica's topic.
    pub metadata_offset: Offset,
    /// The time by which records age ([`highwater_core::ageing`]).
    pub ageing_time: Timestamp,
    /// The disk is nearly full, so finished segments go as soon as they are uploaded.
    pub is_disk_short: bool,
}

/// What the host is to do.
#[derive(Debug)]
pub enum Task {
    /// Read an object, or a range of it.
    Get {
        /// The object.
        name: ObjectName,
        /// Its bytes that are wanted; all if none.
        range: Option<Range<u64>>,
        /// The offsets that depend on it, for [`Failure::of_get`].
        offsets: Range<Offset>,
    },
    /// Write an object.
    Put {
        /// The object.
        name: ObjectName,
        /// Its bytes.
        parts: Vec<Bytes>,
    },
    /// Read checked batches from the disk, from the one that holds `from` on. The first is whole, and the last may be cut off.
    ReadLog {
        /// The first offset.
        from: Offset,
        /// No batch at or behind it is read.
        until: Offset,
        /// So many bytes at most, unless the first batch has more.
        bytes_max: usize,
    },
    /// Write the border durably beside the log. When the log is opened, it goes to the replica right after the pointer.
    KeepBorder(Arc<Border>),
    /// Send this to the controller. It may get lost.
    Propose(PointerProposal),
    /// Hand this to the replica, and run the cell.
    Input(Input),
    /// Tell the operator why uploads cannot go on.
    Report(Failure),
    /// Nothing is to be done for now.
    Rest(Rest),
}

impl Task {
    /// Whether [`super::Uploader::done`] has to hear of it.
    pub const fn has_outcome(&self) -> bool {
        matches!(self, Self::Get { .. } | Self::Put { .. } | Self::ReadLog { .. } | Self::KeepBorder(_))
    }

    /// The same again, if it is a request to the store.
    pub(super) fn repeated(&self) -> Option<Self> {
        match self {
            Self::Get { name, range, offsets } => {
                Some(Self::Get { name: *name, range: range.clone(), offsets: offsets.clone() })
            }
            Self::Put { name, parts } => Some(Self::Put { name: *name, parts: parts.clone() }),
            _ => None,
        }
    }
}

/// When an uploader wants its next turn.
///
/// It also needs one when the pointer, the role, the log start, the settings or the claim change, when a segment is finished, when
/// the replica [needs something](Replica::tier_need), and every `remote.log.manager.task.interval.ms`. A needless turn does no harm.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rest {
    /// At this time.
    pub until: Option<Instant>,
    /// When the log has grown by so many bytes.
    pub after_bytes: Option<u64>,
}

/// Why a job has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The store is away, or refuses.
    Store(StoreError),
    /// The replica's own disk has failed.
    Disk(String),
    /// An object that the pointer leads to is missing or damaged.
    Object {
        /// The object.
        name: Box<ObjectName>,
        /// The offsets that depend on it.
        offsets: Range<Offset>,
        /// What is wrong with its bytes; none if it is missing.
        damage: Option<FormatError>,
    },
    /// The next records are damaged on this disk, and another replica may still bring them back.
    Lost(LostRange),
}

impl Failure {
    /// The failure of a [`Task::Get`].
    pub fn of_get(error: StoreError, name: ObjectName, offsets: Range<Offset>) -> Self {
        if error.kind == StoreErrorKind::NotFound {
            Self::Object { name: Box::new(name), offsets, damage: None }
        } else {
            Self::Store(error)
        }
    }

    pub(super) fn damaged(name: ObjectName, offsets: Range<Offset>, damage: FormatError) -> Self {
        Self::Object { name: Box::new(name), offsets, damage: Some(damage) }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(error) => error.fmt(f),
            Self::Disk(why) => f.write_str(why),
            Self::Object { name, offsets, damage } => {
                write!(f, "the object {name}, for offsets {} to {}, ", offsets.start, offsets.end.plus(-1))?;
                match damage {
                    Some(damage) => write!(f, "cannot be used: {damage}"),
                    None => f.write_str("is missing"),
                }
            }
            Self::Lost(LostRange { first, next }) => write!(
                f,
                "offsets {first} to {} are damaged on this disk. Uploads wait until another replica is in sync, or until \
                 the records before offset {next} are deleted",
                next.plus(-1)
            ),
        }
    }
}

impl std::error::Error for Failure {}
