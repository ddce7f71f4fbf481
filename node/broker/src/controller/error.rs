//! The errors that make the metadata log unusable, and their messages for operators.

use super::QUORUM_STATE_FILE;
use crate::storage::log::{DataDirError, LogError};
use highwater_core::batch;
use highwater_core::cell::quorum::MetadataDecodeError;
use highwater_core::ids::Offset;
use highwater_core::metadata::RecordError;
use highwater_core::quorum::QuorumLogScanError;
use std::{fmt, io};

/// An error that makes the metadata log unusable. It is fatal, because the node has no other record of what it
/// hosts.
#[derive(Debug)]
pub enum MetadataError {
    /// An operation on the underlying log failed.
    Log(LogError),
    /// A batch in the metadata log cannot be parsed.
    Batch(batch::BatchError),
    /// The metadata record at this offset cannot be decoded.
    Record(Offset, RecordError),
    /// The quorum's control batch at this offset cannot be decoded.
    Control(Offset),
    /// The metadata log's leader epochs are out of order at this offset.
    Epochs(Offset),
    /// The data directory cannot be used, for example because the cluster id cannot be stored in it.
    DataDir(DataDirError),
    /// The vote file cannot be read or written.
    Vote(io::Error),
    /// A metadata snapshot cannot be read or written.
    Snapshot(io::Error),
    /// The metadata log starts at this offset, but no readable snapshot covers the records before it.
    SnapshotMissing(Offset),
}

impl fmt::Display for MetadataError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Log(error) => write!(f, "the metadata log cannot be used: {error}"),
            Self::Batch(error) => write!(f, "the metadata log cannot be read: {error}"),
            Self::Record(offset, error) => {
                write!(f, "the metadata log's record at offset {offset} cannot be read: {error}")
            }
            Self::Control(offset) => {
                write!(f, "the metadata log's control batch at offset {offset} cannot be read")
            }
            Self::Epochs(offset) => write!(f, "the metadata log's epochs go back at offset {offset}"),
            Self::DataDir(error) => error.fmt(f),
            Self::Vote(error) => write!(f, "this node's vote cannot be kept ({QUORUM_STATE_FILE}): {error}"),
            Self::Snapshot(error) => write!(f, "snapshots of the metadata cannot be used: {error}"),
            Self::SnapshotMissing(start) => write!(
                f,
                "the metadata log begins at offset {start}, but no readable snapshot reaches that far"
            ),
        }
    }
}

impl std::error::Error for MetadataError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Log(error) => Some(error),
            Self::Batch(error) => Some(error),
            Self::Record(_, error) => Some(error),
            Self::Vote(error) | Self::Snapshot(error) => Some(error),
            Self::DataDir(error) => Some(error),
            Self::Control(_) | Self::Epochs(_) | Self::SnapshotMissing(_) => None,
        }
    }
}

impl From<MetadataDecodeError> for MetadataError {
    fn from(error: MetadataDecodeError) -> Self {
        match error {
            MetadataDecodeError::Batch(error) => Self::Batch(error),
            MetadataDecodeError::Record(offset, error) => Self::Record(offset, error),
        }
    }
}

impl From<QuorumLogScanError> for MetadataError {
    fn from(error: QuorumLogScanError) -> Self {
        match error {
            QuorumLogScanError::EpochDecreased(offset) => Self::Epochs(offset),
            QuorumLogScanError::UnreadableControlBatch(offset) => Self::Control(offset),
        }
    }
}

impl From<LogError> for MetadataError {
    fn from(error: LogError) -> Self {
        Self::Log(error)
    }
}
