//! The errors of log operations, and the messages that operators see for them.

use crate::storage::disk::is_full;
use highwater_core::ids::{LeaderEpoch, Offset};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// The reason why a log operation failed or was rejected.
#[derive(Debug)]
pub enum LogError {
    /// A disk operation failed. After a failed write or sync, the log rejects all further writes.
    Io {
        /// The operation that failed, such as "sync".
        what: &'static str,
        /// The file or directory on which the operation failed.
        path: PathBuf,
        /// The underlying I/O error.
        source: io::Error,
    },
    /// The log is out of service and rejects the operation. Usually an earlier write or sync failed, which
    /// leaves the file's content unknown (ST-01, ST-05). A deleted, damaged or replaced log also returns this
    /// error, as does closing a log while an append is pending.
    Poisoned {
        /// The reason why the log is out of service, such as the message of the earlier failure.
        cause: String,
    },
    /// A batch was rejected because its offset or leader epoch does not continue the log.
    OutOfOrder {
        /// The batch's base offset.
        base_offset: Offset,
        /// The batch's leader epoch.
        epoch: LeaderEpoch,
        /// The log end offset.
        end: Offset,
        /// The leader epoch of the log's last batch.
        epoch_last: LeaderEpoch,
    },
    /// The requested offset is outside the log.
    OutOfRange {
        /// The requested offset.
        offset: Offset,
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// Data that must exist is missing, or differs from what was written (ST-06). The log was not truncated.
    Corrupt(Corruption),
}

/// The location and cause of corruption in a log's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Corruption {
    /// The path of the corrupt or missing file, or of the log's directory if its first segment is missing.
    pub path: PathBuf,
    /// The byte position in the file at which the damaged range starts, or 0 if the entire file is affected.
    pub position: u64,
    /// The offset that was expected at `position`, or -1 if it is unknown or the file contains no batches.
    pub offset: Offset,
    /// A description of the corruption.
    pub cause: String,
}

impl LogError {
    /// Returns a function that wraps an I/O error with the failed operation and its path, for use with
    /// `map_err`.
    pub(super) fn io(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_owned();
        move |source| Self::Io { what: operation, path, source }
    }

    /// Creates the error for data at the byte `position` of the file `path` that differs from what was written.
    /// `offset` is the record offset that was expected there.
    pub(super) fn corrupt(path: &Path, position: u64, offset: Offset, cause: String) -> Self {
        Self::Corrupt(Corruption { path: path.to_owned(), position, offset, cause })
    }

    /// Classifies a failed read. If the device has lost the data, returns [`LogError::Corrupt`]. If only this
    /// process lacks a resource such as file descriptors, the log is unharmed and the result is
    /// [`LogError::Io`].
    pub(super) fn unreadable(path: &Path, position: u64, offset: Offset, error: io::Error) -> Self {
        if is_data_loss(&error) {
            return Self::corrupt(path, position, offset, format!("it cannot be read: {error}"));
        }
        Self::io("read", path)(error)
    }

    /// Returns whether the cause is a full disk or an exceeded disk quota.
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_full(source))
    }
}

/// Returns whether a read error means that the file, or part of it, is lost.
pub(super) fn is_data_loss(error: &io::Error) -> bool {
    let is_missing = matches!(
        error.kind(),
        io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof | io::ErrorKind::NotFound
    );
    // On Linux, these mean: a failed read, a lost sector, a failed protection check, and a damaged file system.
    let is_device_error =
        matches!(error.raw_os_error(), Some(libc::EIO | libc::ENODATA | libc::EILSEQ | libc::EBADMSG));
    is_missing || is_device_error || is_damaged_file_system(error)
}

#[cfg(target_os = "linux")]
fn is_damaged_file_system(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::EUCLEAN)
}

#[cfg(not(target_os = "linux"))]
const fn is_damaged_file_system(_error: &io::Error) -> bool {
    false
}

impl fmt::Display for Corruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} is corrupt at byte {} (offset {}): {}",
            self.path.display(),
            self.position,
            self.offset,
            self.cause
        )
    }
}

impl fmt::Display for LogError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { what, path, source } => write!(f, "cannot {what} {}: {source}", path.display()),
            Self::Poisoned { cause } => write!(f, "the log is offline since an earlier failure: {cause}"),
            Self::OutOfOrder { base_offset, epoch, end, epoch_last } => write!(
                f,
                "a batch at offset {base_offset} of epoch {epoch} does not continue a log that ends at {end} in \
                 epoch {epoch_last}"
            ),
            Self::OutOfRange { offset, start, end } => {
                write!(f, "offset {offset} is outside the log, which has {start} to {end}")
            }
            Self::Corrupt(corruption) => corruption.fmt(f),
        }
    }
}

impl std::error::Error for LogError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}
