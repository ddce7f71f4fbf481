//! Fetches that wait for records, and sessions that remember what a consumer reads.
//!
//! A consumer may read thousands of partitions of which few have new records. So the broker remembers them in a
//! session (KIP-227) and puts a watch on each idle one ([`Watches`]). It reads a partition again only after its watch
//! has fired, or when the client names it. A session with 10,000 idle partitions costs nothing.
//!
//! ```text
//!  Sessions::begin --> take_dirty --> for each: Replica::fetch_bounds, read within Budget --> FetchWait::read
//!        not due yet: arm --> Input::Watch ... Effect::Wake --> wake --> take_dirty again
//!        due: answer (what the session has not told yet) --> response
//! ```
//!
//! A [`FetchSet`] holds the partitions of one fetch or of one session. [`crate::cell::FetchCell`] takes these steps.
//!
//! This module does not decide what a consumer may read ([`crate::replica::Replica::fetch_bounds`]), and it does not
//! read the log.

mod budget;
mod session;
mod set;
mod slot_watches;
mod wait;
mod watch;

pub use budget::{Budget, ReadLimit};
pub use session::{
    Begun, Released, SessionChanges, SessionId, SessionRequest, SessionSet, Sessions, SessionsLimits,
};
pub use set::{Answer, FetchPartition, FetchSet, PARTITIONS_MAX, Slot, TopicKey};
pub(crate) use slot_watches::SlotWatches;
pub use slot_watches::WatchNumber;
pub use wait::FetchWait;
pub use watch::Watches;
