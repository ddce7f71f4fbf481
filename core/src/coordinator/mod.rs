//! Coordinators: state machines that keep their state in an internal topic, as consumer groups do in
//! `__consumer_offsets`.
//!
//! ```text
//! request -> plan(volatile, durable) -> records -> append + replay -> committed -> reply
//! ```
//!
//! A [`Coordinator`] *plans*: it decides which records to write and what to answer, and returns both in a [`Plan`].
//! The records are appended and at once *replayed* into its state, so that the next plan knows of them. The answer
//! leaves when they are committed.
//!
//! It has two kinds of state:
//!
//! - *Durable* state is what the log says. Only [`Coordinator::replay`] changes it, so another broker that reads the
//!   log comes to the same state.
//! - *Volatile* state, such as members who wait for a rebalance, changes while planning. It is never written, and a
//!   new leader begins without it.
//!
//! A [`CoordinatorShard`] runs these steps for one partition of the topic, beside the partition's replica. It knows
//! nothing of groups, and a coordinator knows nothing of logs, offsets and epochs.
//!
//! The kinds are [`group`] for consumer groups, [`share_state`] for what share groups have read, [`transaction`], and [`schemas`]
//! for the schema registry. [`internal_topics`] says on which topic each of them lives.
//! [`hosted`] has them side by side on one partition, and tells how to add a kind.

pub mod group;
pub mod hosted;
pub mod internal_topics;
mod logged;
mod plan;
mod question;
pub mod schemas;
mod shard;
pub mod share_state;
mod timers;
pub mod transaction;

use std::fmt::{Debug, Display};

use bytes::Bytes;
use highwater_protocol::ErrorCode;

use crate::batch::varint;
use crate::ids::{PartitionIndex, Token};
use crate::time::Now;

pub use hosted::{Answer, Asked, Coordinators, OwnAppend, Reading};
pub use internal_topics::{CoordinatorConfig, coordinators_of};
pub use logged::{Logged, Producer};
pub use plan::Plan;
pub(crate) use plan::{ReplyWhen, TimerChange};
pub use question::Question;
pub use shard::{AppendId, CoordinatorShard, Effect, Input, LoadId, Phase, ShardConfig};

/// One record of an internal topic: what a coordinator decided.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Names what the record is about; compaction keeps the newest record of each key.
    pub key: Bytes,
    /// The new value; `None` is a tombstone.
    pub value: Option<Bytes>,
}

impl Record {
    /// The record's room in a batch whose records all have one timestamp, rounded up: its place in the batch is not
    /// known yet.
    pub fn bytes(&self) -> usize {
        /// Attributes, the distance of the timestamp and the number of headers; all are 0.
        const ZEROS: usize = 3;
        const PLACE_MAX: usize = 5;
        let field = |bytes: &Bytes| varint::size(bytes.len() as i64) + bytes.len();
        // No value is a length of -1, in one byte.
        let body = ZEROS + PLACE_MAX + field(&self.key) + self.value.as_ref().map_or(1, field);
        varint::size(body as i64) + body
    }
}

/// The size of a v2 batch's header.
const BATCH_HEADER_BYTES: usize = 61;

/// The size of a batch of these records, rounded up.
pub fn batch_bytes<'a>(records: impl IntoIterator<Item = &'a Record>) -> usize {
    BATCH_HEADER_BYTES + records.into_iter().map(Record::bytes).sum::<usize>()
}

/// Why a record of the log was not applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplayError {
    /// A type or version from a newer release, which is skipped as Kafka skips it (KIP-915).
    UnknownType(i16),
    /// Bytes that are not what their type says.
    Malformed(&'static str),
}

/// What a machine over an internal topic decides. Stateless but for its configuration: all state is handed in.
pub trait Coordinator: Debug + Send + Sized + 'static {
    /// The state that replaying the log gives. Two equal logs give equal states (O24).
    type Durable: Default + PartialEq + Debug + Send;
    /// The state that dies with the leadership.
    type Volatile: Debug + Send;
    /// What clients and the node ask.
    type Request: Debug + Send;
    /// What they are told.
    type Reply: Debug + Send;
    /// The purposes of timers.
    type Timer: Clone + Ord + Debug + Send;
    /// What an operator should read in the log; [`Infallible`](std::convert::Infallible) if there is nothing.
    type Event: Debug + Display + Send;

    /// Whether records of this type are this coordinator's. Every key begins with its type, in two bytes. Other kinds may
    /// keep their records in the same topic.
    fn is_own(record_type: i16) -> bool;

    /// Applies a record or a marker. Accepts whatever compaction can leave: values without what came before them,
    /// tombstones of things never seen.
    fn replay(durable: &mut Self::Durable, logged: Logged<&Record>) -> Result<(), ReplayError>;

    /// Begins the volatile state from a loaded log, with its deadlines.
    fn start(&self, now: Now, durable: &Self::Durable, plan: &mut Plan<Self>) -> Self::Volatile;

    /// Decides on a request. `token` may be answered in this plan or, if kept in the volatile state, in a later one.
    fn plan(
        &self,
        now: Now,
        volatile: &mut Self::Volatile,
        durable: &Self::Durable,
        token: Token,
        request: Self::Request,
        plan: &mut Plan<Self>,
    );

    /// Decides on a deadline that passed. The state may have moved on since it was armed.
    fn plan_timeout(
        &self,
        now: Now,
        volatile: &mut Self::Volatile,
        durable: &Self::Durable,
        timer: Self::Timer,
        plan: &mut Plan<Self>,
    );

    /// Takes over for how long things are kept. That follows the files of other brokers, so it changes while this one runs.
    fn follow_retention(&mut self, _config: &CoordinatorConfig) {}

    /// Whether this deadline deletes what is old. It then gets the time of [`crate::ageing`] as the wall clock.
    fn expires(_timer: &Self::Timer) -> bool {
        false
    }

    /// Answers every token that the volatile state keeps, as it is about to be dropped.
    fn abandon(volatile: Self::Volatile, error: ErrorCode) -> Vec<(Token, Self::Reply)>;

    /// The answer to a request that is not planned at all.
    fn refuse(request: Self::Request, error: ErrorCode) -> Self::Reply;

    /// Turns an answer whose records were not committed into an error.
    fn fail(reply: Self::Reply, error: ErrorCode) -> Self::Reply;

    /// Compares the volatile state with the one that a reload would begin with, and looks for missing deadlines (O24).
    /// Only the simulators ask. A coordinator without volatile state has nothing to compare.
    ///
    /// # Errors
    /// What a fail-over would change, or what would wait for ever.
    fn audit(
        _durable: &Self::Durable,
        _held: &Self::Volatile,
        _reloaded: &Self::Volatile,
        _is_armed: &dyn Fn(&Self::Timer) -> bool,
    ) -> Result<(), String> {
        Ok(())
    }

    /// Panics if the states contradict themselves or each other.
    fn assert_invariants(&self, volatile: &Self::Volatile, durable: &Self::Durable);
}

/// The partition of an internal topic that coordinates a key: Kafka's `Utils.abs(key.hashCode()) % partitions`.
///
/// # Panics
/// If the topic has no partitions.
pub fn partition_for(key: &str, partitions: i32) -> PartitionIndex {
    assert!(partitions > 0, "an internal topic has partitions");
    PartitionIndex(java_abs(java_hash(key)) % partitions)
}

/// Java's `String.hashCode`: over UTF-16 units, wrapping.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// Kafka's `Utils.abs`: `i32::MIN` has no positive counterpart and counts as zero.
const fn java_abs(n: i32) -> i32 {
    if n == i32::MIN { 0 } else { n.abs() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_hash_as_in_java() {
        // as printed by a JVM
        for (text, hash) in [
            ("", 0),
            ("a", 97),
            ("my-group", -1_906_497_762),
            ("polygenelubricants", i32::MIN),
            ("ünïcode-𝄞", 1_630_114_925),
        ] {
            assert_eq!(java_hash(text), hash, "{text:?}");
        }
    }

    #[test]
    fn a_batch_takes_no_more_room_than_was_reckoned() {
        use crate::batch::{Builder, Codec};
        use crate::time::Timestamp;
        for length in [0, 1, 62, 63, 64, 120, 121, 8_190, 8_191, 8_192, 100_000] {
            for value in [None, Some(length)] {
                let bytes = |length| Bytes::from(vec![7; length]);
                let record = Record { key: bytes(length), value: value.map(bytes) };
                let mut builder = Builder::new(Codec::None);
                for _ in 0..70 {
                    builder.push(Timestamp(5), Some(&record.key), record.value.as_deref(), &[]);
                }
                let (reckoned, real) = (batch_bytes(std::iter::repeat_n(&record, 70)), builder.size_bytes());
                assert!(
                    real <= reckoned && reckoned <= real + 70 * 5,
                    "{length} {value:?}: {real} {reckoned}"
                );
            }
        }
    }

    #[test]
    fn the_smallest_hash_goes_to_partition_zero() {
        assert_eq!(partition_for("polygenelubricants", 50), PartitionIndex(0));
        assert_eq!(partition_for("a", 50), PartitionIndex(47));
    }
}
