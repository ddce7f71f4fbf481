//! Coordinators: state machines that persist their state in an internal topic, as the group coordinator does in
//! `__consumer_offsets`.
//!
//! ```text
//! request -> plan(volatile, durable) -> records -> append + replay -> committed -> reply
//! ```
//!
//! A [`Coordinator`] *plans*: it decides which records to write and which replies to send, and puts both in a
//! [`CoordinatorPlan`]. The records are appended and immediately *replayed* into its state, so that the next
//! plan sees their effect. The replies are sent once the records are committed.
//!
//! A coordinator has two kinds of state:
//!
//! - *Durable* state is the result of replaying the log. Only [`Coordinator::replay`] changes it, so another
//!   broker that reads the log reaches the same state.
//! - *Volatile* state, such as the members that wait for a rebalance, changes during planning. It is never
//!   persisted, and a new leader starts without it.
//!
//! A [`CoordinatorShard`] runs these steps for one partition of the topic, alongside the partition's replica.
//! The shard contains no group logic, and a coordinator does not deal with logs or log offsets.
//!
//! The coordinator types are [`group`] for consumer groups, [`share_state`] for the delivery state of share
//! groups, [`transaction`], and [`schemas`] for the schema registry. [`internal_topics`] maps each type to its
//! topic. [`hosted`] runs the coordinators of one partition, and explains how to add a type.

pub mod group;
pub mod hosted;
pub mod internal_topics;
mod log_entry;
pub mod lost_markers;
mod plan;
mod request;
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

pub use hosted::{CoordinatorAppend, CoordinatorEffect, Coordinators, LogLoadId, PendingReply};
pub use internal_topics::{CoordinatorConfig, create_coordinators};
pub use log_entry::{CoordinatorLogEntry, ProducerIdAndEpoch};
pub use plan::CoordinatorPlan;
pub(crate) use plan::{ReplyTiming, TimerChange};
pub use request::CoordinatorRequest;
pub use shard::{AppendId, CoordinatorShard, LoadId, ShardConfig, ShardEffect, ShardInput, ShardPhase};

/// A key-value record that a coordinator writes to its internal topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CoordinatorRecord {
    /// The key, which identifies the entity that the record describes. Compaction retains the newest record of
    /// each key.
    pub key: Bytes,
    /// The record's value in the internal topic; `None` is a tombstone, which deletes the key.
    pub value: Option<Bytes>,
}

impl CoordinatorRecord {
    /// Returns an upper bound for the record's encoded size in a batch whose records all have the same
    /// timestamp. The size is not exact because the record's offset delta is not known yet.
    pub fn encoded_size_max(&self) -> usize {
        /// The encoded size of a record's attributes, timestamp delta and header count. All three are 0, and
        /// take one byte each.
        const ZERO_FIELDS_BYTES: usize = 3;
        const OFFSET_DELTA_BYTES_MAX: usize = 5;
        let field_size = |bytes: &Bytes| varint::size(bytes.len() as i64) + bytes.len();
        // A null value is encoded as the length -1, in one byte.
        let body = ZERO_FIELDS_BYTES
            + OFFSET_DELTA_BYTES_MAX
            + field_size(&self.key)
            + self.value.as_ref().map_or(1, field_size);
        varint::size(body as i64) + body
    }
}

/// The size in bytes of the header of a v2 record batch.
const BATCH_HEADER_BYTES: usize = 61;

/// Returns an upper bound for the encoded size of a batch of the given records, including the batch header.
pub fn batch_bytes<'a>(records: impl IntoIterator<Item = &'a CoordinatorRecord>) -> usize {
    BATCH_HEADER_BYTES + records.into_iter().map(CoordinatorRecord::encoded_size_max).sum::<usize>()
}

/// The reason why a coordinator could not replay a record from its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReplayError {
    /// The record's key has the given type, which Kafka calls the key's version, and this release does not know
    /// that type. The coordinator skips the record, as in Kafka (KIP-915).
    UnknownType(i16),
    /// The record cannot be decoded: its key has no type, its value has an unknown version, or its bytes do not
    /// match its type. The string gives the reason. This error fails the coordinator's load of its log.
    Malformed(&'static str),
}

/// The decision logic of a coordinator, such as the group coordinator, that persists its state in an internal
/// topic. An implementation holds only its configuration. [`CoordinatorShard`], which runs it on one partition,
/// owns the state and passes it to each method.
pub trait Coordinator: Debug + Send + Sized + 'static {
    /// The coordinator's state that results from replaying its partition's log. Equal logs must produce equal
    /// states (simulator invariant O24).
    type Durable: Default + PartialEq + Debug + Send;
    /// The coordinator's in-memory state, such as the members that wait for a rebalance. It is never persisted,
    /// and is dropped when the broker loses the partition's leadership or reloads the log.
    type Volatile: Debug + Send;
    /// The requests that clients and the node send to this coordinator.
    type Request: Debug + Send;
    /// The replies that this coordinator returns for requests.
    type Reply: Debug + Send;
    /// The key that identifies one of the coordinator's timers, such as the session timeout of one member. Each
    /// key has at most one deadline.
    type Timer: Clone + Ord + Debug + Send;
    /// The events that this coordinator logs for operators; [`Infallible`](std::convert::Infallible) if it logs
    /// none.
    type Event: Debug + Display + Send;

    /// Returns whether records of `record_type` belong to this coordinator. Every record key starts with its
    /// type in two bytes. Other coordinator types may store their records in the same topic.
    fn owns_record_type(record_type: i16) -> bool;

    /// Applies a record or a transaction marker from the coordinator's log to `durable`, the state that the log
    /// persists. An implementation must accept any sequence that compaction can leave, including values whose
    /// predecessors were removed and tombstones for unknown keys.
    fn replay(
        durable: &mut Self::Durable,
        entry: CoordinatorLogEntry<&CoordinatorRecord>,
    ) -> Result<(), ReplayError>;

    /// Builds the coordinator's in-memory state from `durable`, the state just loaded from the log, and arms
    /// the initial timers in `plan`.
    fn start(&self, now: Now, durable: &Self::Durable, plan: &mut CoordinatorPlan<Self>) -> Self::Volatile;

    /// Decides which records to write and which replies to send for a request, and adds them to `plan`. `token`
    /// identifies the request. The coordinator replies to it in this plan, or stores it in the in-memory state
    /// `volatile` and replies in a later plan.
    fn plan(
        &self,
        now: Now,
        volatile: &mut Self::Volatile,
        durable: &Self::Durable,
        token: Token,
        request: Self::Request,
        plan: &mut CoordinatorPlan<Self>,
    );

    /// Decides which records to write and which replies to send because `timer` has expired, and adds them to
    /// `plan`. The coordinator's state may have changed since the timer was armed.
    fn plan_timeout(
        &self,
        now: Now,
        volatile: &mut Self::Volatile,
        durable: &Self::Durable,
        timer: Self::Timer,
        plan: &mut CoordinatorPlan<Self>,
    );

    /// Updates the coordinator's retention periods, such as that of committed offsets. All brokers use the
    /// longest period that any broker has configured, so a period can change at runtime when another broker
    /// registers. The default implementation does nothing.
    fn update_retention(&mut self, _config: &CoordinatorConfig) {}

    /// Returns whether the timer expires offsets, transactions or other data by age. For such a timer,
    /// `plan_timeout` receives a wall-clock time that is protected against clock jumps ([`crate::ageing`]), so that
    /// a jump deletes nothing.
    fn is_expiration_timer(_timer: &Self::Timer) -> bool {
        false
    }

    /// Consumes the coordinator's in-memory state after a loss of leadership or a failed append, and returns a
    /// reply with `error` for every request that was still waiting in that state.
    fn abandon(volatile: Self::Volatile, error: ErrorCode) -> Vec<(Token, Self::Reply)>;

    /// Builds the reply that rejects `request` with `error` before the coordinator has processed it, for
    /// example while the log is loading.
    fn reject(request: Self::Request, error: ErrorCode) -> Self::Reply;

    /// Converts a reply that was waiting for records to be committed into a reply with `error`, because the
    /// append failed, the wait timed out or the leadership was lost.
    fn fail(reply: Self::Reply, error: ErrorCode) -> Self::Reply;

    /// Checks that a failover would not change the coordinator's behaviour: the in-memory state `current` must
    /// match `reloaded`, which is rebuilt from the durable state, and all state that must time out has an armed
    /// timer (simulator invariant O24). Only the simulators call this method. The default implementation checks
    /// nothing.
    ///
    /// # Errors
    /// Describes a difference that a failover would cause, or state that would never time out.
    fn audit(
        _durable: &Self::Durable,
        _current: &Self::Volatile,
        _reloaded: &Self::Volatile,
        _is_armed: &dyn Fn(&Self::Timer) -> bool,
    ) -> Result<(), String> {
        Ok(())
    }

    /// Panics if the coordinator's in-memory state (`volatile`) or the state replayed from its log (`durable`)
    /// is inconsistent, in itself or with the other.
    fn assert_invariants(&self, volatile: &Self::Volatile, durable: &Self::Durable);
}

/// Returns the partition of an internal topic that coordinates `key`, using Kafka's formula
/// `Utils.abs(key.hashCode()) % partitions`.
///
/// # Panics
/// Panics if the topic has no partitions.
pub fn partition_for(key: &str, partitions: i32) -> PartitionIndex {
    assert!(partitions > 0, "an internal topic has partitions");
    PartitionIndex(java_abs(java_hash(key)) % partitions)
}

/// Computes Java's `String.hashCode`, over UTF-16 code units and with wrapping arithmetic.
fn java_hash(text: &str) -> i32 {
    text.encode_utf16().fold(0i32, |hash, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

/// Computes Kafka's `Utils.abs`, which maps `i32::MIN` to zero because it has no positive counterpart.
const fn java_abs(n: i32) -> i32 {
    if n == i32::MIN { 0 } else { n.abs() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strings_hash_as_in_java() {
        // The expected hashes were printed by a JVM.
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
    fn the_batch_size_estimate_is_an_upper_bound() {
        use crate::batch::{BatchBuilder, Codec};
        use crate::time::Timestamp;
        for length in [0, 1, 62, 63, 64, 120, 121, 8_190, 8_191, 8_192, 100_000] {
            for value in [None, Some(length)] {
                let bytes = |length| Bytes::from(vec![7; length]);
                let record = CoordinatorRecord { key: bytes(length), value: value.map(bytes) };
                let mut builder = BatchBuilder::new(Codec::None);
                for _ in 0..70 {
                    builder.push(Timestamp(5), Some(&record.key), record.value.as_deref(), &[]);
                }
                let (estimated, actual) =
                    (batch_bytes(std::iter::repeat_n(&record, 70)), builder.size_bytes());
                assert!(
                    actual <= estimated && estimated <= actual + 70 * 5,
                    "{length} {value:?}: {actual} {estimated}"
                );
            }
        }
    }

    #[test]
    fn the_minimum_hash_maps_to_partition_zero() {
        assert_eq!(partition_for("polygenelubricants", 50), PartitionIndex(0));
        assert_eq!(partition_for("a", 50), PartitionIndex(47));
    }
}
