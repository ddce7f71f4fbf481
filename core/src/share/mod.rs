//! Share groups (KIP-932): consumers that divide the records of one partition among themselves.
//!
//! [`SharePartition`] is the delivery state of one partition for one share group. It runs on the partition's
//! leader and decides which member acquires which records, for how long, and what happens to them afterwards.
//! It does no I/O. Its shell, the broker code that drives it, reads the log and writes dead letters, and the
//! share coordinator persists the state.
//!
//! Its inputs and effects follow these sequences:
//!
//! ```text
//!   next_read ──> the shell reads the log ──> Acquire ──> Acquired
//!   Acknowledge ──> Store{revision} ··· Stored ──> Acknowledged    (only after the state is persisted)
//!                                         └──> WriteDeadLetters ··· DeadLettersWritten ──> Store
//! ```
//!
//! The dead-letter branch applies unless the group has opted out of its dead-letter topic.

mod acknowledge;
mod acquire;
mod backlog;
mod circuit_breaker;
mod dead_letter;
mod default_topic;
mod partition;
mod reason;
mod runs;
mod sessions;
mod stats;
mod stats_message;
mod store;

pub use acknowledge::{Acknowledgement, AcknowledgementError, AcknowledgementKind};
pub use acquire::{AcquireLimits, AcquiredRange};
pub use backlog::{BacklogOffsets, PartitionBacklog};
pub use dead_letter::{
    DeadLetterOrigin, FailedRecord, REDRIVES_GROUP, dead_letter_headers, parse_origin, redrive_headers,
};
pub use default_topic::{dead_letter_label, dead_letter_owner, default_dead_letter_topic};
pub(crate) use default_topic::{dead_letter_sources, lost_dead_letter_source};
pub use partition::{
    DeadLetterRequest, RetryBackoff, SharePartition, SharePartitionEffect, SharePartitionInput, ShareSettings,
};
pub use reason::{FailureReason, REASON_BYTES_MAX, ReasonStatus};
pub use runs::{DeadLetterCause, HolderId, RecordRun, RecordRuns, RecordState, StateRevision};
pub use sessions::{EndedShareSession, ShareSessionContext, ShareSessionKey, ShareSessions};
pub use stats::ShareStats;
pub use stats_message::{from_message as stats_from_message, to_message as stats_to_message};
pub use store::{ShareStateWrite, StateWindow, StoredRecordState, StoredRun, StoredSharePartition};
