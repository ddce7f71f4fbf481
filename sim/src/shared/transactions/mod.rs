//! The transactional workload and its oracles, shared by both drivers. Each client returns its next action, and
//! the driver performs it.
//!
//! ```text
//!  two payers ──▶ payments ──▶ two copiers with one transactional id ──▶ receipts        an auditor reads both
//! ```

mod auditor;
mod ledger;
mod model;
mod writer;

pub(crate) use ledger::Ledger;

use crate::shared::rng::Rng;
use auditor::Auditor;
use bytes::Bytes;
use highwater_core::batch::{Marker, ValidBatch};
use highwater_core::coordinator::Producer;
use highwater_core::ids::{Offset, ProducerId};
use highwater_core::sorted::SortedSet;
use highwater_core::time::Timestamp;
use highwater_protocol::ErrorCode;
use std::fmt;
use writer::{Role, Writer};

pub(crate) const PAYMENTS: &str = "payments";
/// The topic to which the copiers write one receipt per payment. The full-node driver configures it as
/// compacted.
pub(crate) const RECEIPTS: &str = "receipts";
/// The number of partitions in each of the payments and receipts topics.
pub(crate) const PARTITIONS: i32 = 2;
/// The consumer group in which the copiers commit their offsets.
pub(crate) const COPIERS: &str = "group-copiers";
pub(crate) const TIMEOUT_MS: i32 = 2500;
/// The number of clients in the basic workload: two payers, two copiers and the auditor.
pub(crate) const ACTORS: usize = 5;

/// A topic name and a partition index.
pub(crate) type NamedPartition = (&'static str, i32);

/// A request from a client of the transactional workload, which the driver sends to the cluster.
#[derive(Clone, Debug)]
pub(crate) struct Ask {
    /// The transactional id.
    pub(crate) id: &'static str,
    /// The producer id and epoch. Both are -1 until the client's InitProducerId request succeeds.
    pub(crate) producer: Producer,
    /// Whether the client uses the transaction protocol from before KIP-890.
    pub(crate) is_old: bool,
    pub(crate) what: What,
}

/// The Kafka operation that a `TransactionRequest` performs, with its arguments.
#[derive(Clone, Debug)]
pub(crate) enum What {
    Init,
    Add(SortedSet<NamedPartition>),
    AddGroup,
    Write(NamedPartition, Entry, ValidBatch),
    /// Commits an offset of the payments topic within the transaction. With `is_unknown_member`, it uses a
    /// member id that is not in the group.
    Hold {
        partition: i32,
        offset: Offset,
        is_stranger: bool,
    },
    End(Marker),
    /// Fetches the copier group's stable committed offset for the given partition of the payments topic.
    Offset(i32),
    /// Fetches records from the given offset with `read_committed` isolation.
    Read(NamedPartition, Offset),
}

impl fmt::Display for Ask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} as {}/{}: ", self.id, self.producer.id, self.producer.epoch)?;
        match &self.what {
            What::Write(lane, entry, _) => write!(f, "Write({lane:?}, {entry:?})"),
            what => write!(f, "{what:?}"),
        }
    }
}

/// The value of a payment or receipt record. Every value in a run is unique.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    transaction: u32,
    /// The payment's number. A receipt carries the number of the payment that it copies.
    payment: u32,
}

impl Entry {
    fn bytes(self) -> [u8; 8] {
        (u64::from(self.transaction) << 32 | u64::from(self.payment)).to_be_bytes()
    }

    fn of(bytes: &[u8]) -> Option<Self> {
        let both = u64::from_be_bytes(bytes.try_into().ok()?);
        Some(Self { transaction: (both >> 32) as u32, payment: both as u32 })
    }
}

/// A successful response to a `TransactionRequest`.
#[derive(Debug)]
pub(crate) enum Told {
    Done,
    Producer(Producer),
    Offset(Offset),
    Read(Read),
}

impl Told {
    pub(crate) fn unless(self, code: ErrorCode) -> Result<Self, ErrorCode> {
        if code.is_error() { Err(code) } else { Ok(self) }
    }
}

/// The response to a `read_committed` fetch of one partition.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) batches: Bytes,
    pub(crate) aborted: SortedSet<(Offset, ProducerId)>,
    pub(crate) last_stable_offset: Offset,
    pub(crate) high_watermark: Offset,
}

/// The error code that drivers report for a request that received no response.
pub(crate) const UNANSWERED: ErrorCode = ErrorCode::RequestTimedOut;

/// The next action of a transactional workload client, which the driver performs.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Ask(Ask),
    /// Sends a request whose response the client does not need to wait for.
    Abandon(Ask),
    /// Sleeps for the given number of milliseconds.
    Rest(u64),
}

/// A client of the transactional workload: a transactional producer or the auditor.
#[derive(Debug)]
pub(crate) enum Actor {
    Writer(Box<Writer>),
    Auditor(Auditor),
}

impl Actor {
    pub(crate) fn all(rng: &mut Rng) -> [Self; ACTORS] {
        let is_old = rng.happens(500);
        let mut writer = |id, role, is_old| Self::Writer(Box::new(Writer::new(id, role, is_old, rng.fork())));
        [
            writer("payer-old", Role::Payer, true),
            writer("payer-new", Role::Payer, false),
            writer("copier", Role::Copier, is_old),
            writer("copier", Role::Rival, !is_old),
            Self::Auditor(Auditor::default()),
        ]
    }

    /// Creates three extra payers whose transactions stay open for a while and often abort. Three transactions
    /// then overlap in one partition, and the last stable offset falls inside aborted transactions.
    pub(crate) fn dawdlers(rng: &mut Rng, ledger: &mut Ledger) -> Vec<Self> {
        let ids = ["dawdler-1", "dawdler-2", "dawdler-3"];
        ledger.dawdlers = ids.len();
        let dawdler = |id| Writer::new(id, Role::Payer, rng.happens(500), rng.fork()).dawdling();
        ids.into_iter().map(dawdler).map(|writer| Self::Writer(Box::new(writer))).collect()
    }

    /// Returns the client's next action, or `None` once the client has finished. After a request, the driver
    /// must call [`TransactionActor::handle_response`] before it calls this again.
    pub(crate) fn next(&mut self, ledger: &mut Ledger, now: Timestamp) -> Option<Step> {
        match self {
            Self::Writer(writer) => writer.next(ledger, now),
            Self::Auditor(auditor) => auditor.next(ledger),
        }
    }

    pub(crate) fn told(&mut self, ledger: &mut Ledger, ask: Ask, answer: Result<Told, ErrorCode>) {
        match self {
            Self::Writer(writer) => writer.told(ledger, ask, answer),
            Self::Auditor(auditor) => auditor.told(ledger, answer),
        }
    }
}
