//! Share groups (KIP-932): consumers that divide the records of one partition among themselves.
//!
//! [`SharePartition`] is the delivery state of one partition for one share group. It runs on the partition's
//! leader and decides which member acquires which records, for how long, and what happens to them afterwards.
//! It does no I/O: the shell reads the log, and the share coordinator persists the state.
//!
//! Its inputs and effects follow these sequences:
//!
//! ```text
//!   next_read ──> the shell reads the log ──> Acquire ──> Acquired
//!   Acknowledge ──> Store{revision} ··· Stored ──> Acknowledged    (only after the state is persisted)
//!                                         └──> WriteDeadLetters ··· DeadLettersWritten ──> Store
//! ```
//!
//! The dead-letter branch applies only if the group has a dead-letter topic.

mod acknowledge;
mod acquire;
mod brake;
mod figures;
mod figures_message;
mod letter;
mod partition;
mod reason;
mod runs;
mod sessions;
mod store;
mod undone;

pub use acknowledge::{Acknowledgement, AcknowledgementError, Kind};
pub use acquire::{AcquireLimits, Acquired};
pub use figures::ShareFigures;
pub use figures_message::{heard as heard_figures, told as told_figures};
pub use letter::{GivenUp, LetterFrom, REDRIVES_GROUP, letter_headers, origin_of, redriven};
pub use partition::{Bury, Effect, Input, Retries, SharePartition, ShareSettings};
pub use reason::{FailureReason, REASON_BYTES_MAX, Why};
pub use runs::{Death, Fate, Holder, Revision, Run, Runs};
pub use sessions::{EndedShareSession, ShareSessionKey, ShareSessions, ShareTurn};
pub use store::{Store, StoredFate, StoredRun, StoredState, Window};
pub use undone::{Left, Undone};
