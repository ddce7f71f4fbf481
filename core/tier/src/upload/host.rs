//! The interface between an uploader and its host: the state that the host provides, the tasks that it
//! executes, and their failures.

use super::UploaderSettings;
use crate::names::ObjectName;
use crate::sealed::FormatError;
use crate::store::{StoreError, StoreErrorKind};
use bytes::Bytes;
use highwater_core::ids::Offset;
use highwater_core::replica::{LostRange, Replica, ReplicaInput};
use highwater_core::retention::SegmentSummary;
use highwater_core::tier::{PointerProposal, ProducerSnapshot};
use highwater_core::time::{Instant, Timestamp};
use std::fmt;
use std::ops::Range;
use std::sync::Arc;

/// The uploader's read-only view of a replica's log on the local disk.
pub trait LocalLog: fmt::Debug {
    /// Returns a summary of each segment, with the active segment last.
    fn segments(&self) -> Vec<SegmentSummary>;

    /// Returns the total size of the batches from the one that contains `offset` to the end of the log.
    fn bytes_from(&self, offset: Offset) -> u64;

    /// Returns the time by which the records before offset `end` had arrived, if retention counts from that time.
    fn arrival_time(&self, _end: Offset) -> Option<Timestamp> {
        None
    }

    /// Returns whether the log cleaner has processed any record that is still in the log.
    fn was_cleaned(&self) -> bool;

    /// Returns a counter that changes whenever compaction replaces segments.
    fn compaction_count(&self) -> u64;
}

/// The replica, its log and its settings, which the caller passes to the uploader whenever it requests the next
/// task.
#[derive(Clone, Copy, Debug)]
pub struct UploaderContext<'a> {
    pub replica: &'a Replica,
    pub log: &'a dyn LocalLog,
    /// The upload settings of the replica's topic and broker.
    pub settings: &'a UploaderSettings,
    /// This cluster's generation: its sequence number among the clusters that have owned the object store. It
    /// is part of each new object's name. If `None`, the uploader writes nothing to the store.
    pub generation: Option<u32>,
    /// The offset up to which this broker has applied the metadata log. The replica's topic must exist at that
    /// offset. It is part of each new object's name, so that garbage collection can recognise objects that are
    /// newer than a metadata backup.
    pub metadata_offset: Offset,
    /// The time against which the age of records is measured ([`highwater_core::ageing`]).
    pub ageing_time: Timestamp,
    /// Whether the local disk is nearly full. The uploader then ignores `remote.copy.lag.*`, and deletes a
    /// tiered topic's closed segments as soon as they are uploaded.
    pub is_disk_nearly_full: bool,
}

/// An action that the uploader, which performs no I/O itself, requests from its caller.
#[derive(Debug)]
pub enum UploaderTask {
    /// Read an object, or a byte range of it, from the store.
    Get {
        /// The name of the object to read.
        name: ObjectName,
        /// The byte range to read; `None` for the entire object.
        range: Option<Range<u64>>,
        /// The log offsets that cannot be read if the object is missing. The caller passes them to
        /// [`UploaderError::from_get_error`] if the read fails.
        offsets: Range<Offset>,
    },
    /// Write an object to the store.
    Put {
        /// The name of the object to write.
        name: ObjectName,
        /// The object's content, as buffers to concatenate.
        parts: Vec<Bytes>,
    },
    /// Read validated batches from the local log, starting with the one that contains `from`. The first batch
    /// is complete; the last may be truncated.
    ReadLog {
        /// The first offset to read.
        from: Offset,
        /// The exclusive end offset. No batch at or after it is read.
        until: Offset,
        /// The maximum number of bytes to read. The first batch is returned even if it is larger.
        bytes_max: usize,
    },
    /// Write the producer snapshot durably next to the log. When the log is opened again, the replica must
    /// receive this snapshot directly after its manifest pointer (`ReplicaInput::Pointer`).
    PersistProducerSnapshot(Arc<ProducerSnapshot>),
    /// Send the controller a proposal to commit this new manifest pointer, the partition's tiering entry in the
    /// metadata. Delivery need not be reliable, because the uploader retries.
    Propose(PointerProposal),
    /// Pass this input to the partition's replica, and execute the resulting effects.
    Input(ReplicaInput),
    /// Report to the operator why uploads cannot continue.
    Report(UploaderError),
    /// There is no work now. Run the uploader again when a wakeup condition is met.
    Sleep(UploaderWakeup),
}

impl UploaderTask {
    /// Returns a copy of the task if it is a store request, and `None` otherwise.
    pub(super) fn clone_for_retry(&self) -> Option<Self> {
        match self {
            Self::Get { name, range, offsets } => {
                Some(Self::Get { name: *name, range: range.clone(), offsets: offsets.clone() })
            }
            Self::Put { name, parts } => Some(Self::Put { name: *name, parts: parts.clone() }),
            _ => None,
        }
    }
}

/// The conditions on which a sleeping uploader must run again.
///
/// The caller must also run it when the partition's manifest pointer, the replica's role, the log start offset,
/// the settings or the ownership of the store change, when a segment is closed, when the replica [needs data
/// from the store](Replica::required_download), and every `remote.log.manager.task.interval.ms`. An unnecessary run is
/// harmless.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UploaderWakeup {
    /// Run the uploader again at this instant, if set.
    pub until: Option<Instant>,
    /// Run the uploader again when the log has grown by this many bytes, if set.
    pub after_bytes: Option<u64>,
}

/// The reason why an uploader job failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UploaderError {
    /// The store is unavailable or rejected a request.
    Store(StoreError),
    /// The replica's local disk failed, or returned unexpected data.
    Disk(String),
    /// The partition's manifest, or an object that it references, is missing or damaged.
    Object {
        /// The name of the missing or damaged object.
        name: Box<ObjectName>,
        /// The log offsets that cannot be read without the object.
        offsets: Range<Offset>,
        /// The defect in the object's content; `None` if the object is missing.
        damage: Option<FormatError>,
    },
    /// The next records to upload are damaged on the local disk, and the upload cannot skip them yet, typically
    /// because another replica may still have an intact copy.
    Lost(LostRange),
}

impl UploaderError {
    /// Converts the store's error for an [`UploaderTask::Get`], distinguishing a missing object from other
    /// failures.
    pub fn from_get_error(error: StoreError, name: ObjectName, offsets: Range<Offset>) -> Self {
        if error.kind == StoreErrorKind::NotFound {
            Self::Object { name: Box::new(name), offsets, damage: None }
        } else {
            Self::Store(error)
        }
    }

    pub(super) fn misplaced_batch(offset: Offset) -> Self {
        Self::Disk(format!(
            "the batch at offset {offset} does not follow what was uploaded; restart the node to verify its log"
        ))
    }

    pub(super) fn damaged(name: ObjectName, offsets: Range<Offset>, damage: FormatError) -> Self {
        Self::Object { name: Box::new(name), offsets, damage: Some(damage) }
    }
}

impl fmt::Display for UploaderError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(error) => error.fmt(f),
            Self::Disk(reason) => f.write_str(reason),
            Self::Object { name, offsets, damage } => {
                write!(f, "the object {name}, for offsets {} to {}, ", offsets.start, offsets.end.plus(-1))?;
                match damage {
                    Some(damage) => write!(f, "cannot be used: {damage}"),
                    None => f.write_str("is missing"),
                }
            }
            Self::Lost(LostRange { first, next }) => write!(
                f,
                "offsets {first} to {} are damaged on this disk. Uploads wait for the other replicas, which may have them: \
                 start those, or remove them with `highwater cluster reassign`",
                next.plus(-1)
            ),
        }
    }
}

impl std::error::Error for UploaderError {}
