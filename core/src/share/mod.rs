//! Share groups (KIP-932): consumers that divide the records of one partition among themselves.
//!
//! [`SharePartition`] is one partition as one share group sees it. It lives beside the partition's leader and decides who
//! gets which records, for how long, and what becomes of them. It does not read records, and it does not store its state:
//! the shell reads the log, and the group's state goes to the coordinator of share states.
//!
//! ```text
//!   next_read ──> the shell reads the log ──> Acquire ──> Acquired
//!   Acknowledge ──> Store{revision} ··· Stored ──> Acknowledged       (never before the state is stored)
//!                          └──> Bury ··· Buried ──> Store             (a dead letter, where the group has a topic for them)
//! ```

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
