//! The clients of transactions and their oracles, for both tiers. A client says what it asks next; its tier carries that out.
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
/// Whole nodes compact it.
pub(crate) const RECEIPTS: &str = "receipts";
/// Of each of the two topics.
pub(crate) const PARTITIONS: i32 = 2;
/// The group in which the copiers commit.
pub(crate) const COPIERS: &str = "group-copiers";
pub(crate) const TIMEOUT_MS: i32 = 2500;
/// How many clients there are.
pub(crate) const ACTORS: usize = 5;

/// A topic and a partition.
pub(crate) type NamedPartition = (&'static str, i32);

/// A request.
#[derive(Clone, Debug)]
pub(crate) struct Ask {
    /// The transactional id.
    pub(crate) id: &'static str,
    /// −1 before the first [`What::Init`].
    pub(crate) producer: Producer,
    /// Whether the client is from before KIP-890.
    pub(crate) is_old: bool,
    pub(crate) what: What,
}

#[derive(Clone, Debug)]
pub(crate) enum What {
    Init,
    Add(SortedSet<NamedPartition>),
    AddGroup,
    Write(NamedPartition, Entry, ValidBatch),
    /// Commits an offset of payments; perhaps in the name of a member that the group does not have.
    Hold {
        partition: i32,
        offset: Offset,
        is_stranger: bool,
    },
    End(Marker),
    /// The stable offset of the copiers in a partition of payments.
    Offset(i32),
    /// A fetch of committed records.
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

/// The value of a record. No two are equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    transaction: u32,
    /// The number of a payment; a receipt has that of its payment.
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

/// An answer without an error.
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

/// The answer to a fetch.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) batches: Bytes,
    pub(crate) aborted: SortedSet<(Offset, ProducerId)>,
    pub(crate) last_stable_offset: Offset,
    pub(crate) high_watermark: Offset,
}

/// A request without an answer counts as this error.
pub(crate) const UNANSWERED: ErrorCode = ErrorCode::RequestTimedOut;

/// What a client does next.
#[derive(Clone, Debug)]
pub(crate) enum Step {
    Ask(Ask),
    /// A request for whose answer the client need not wait.
    Abandon(Ask),
    /// So many milliseconds.
    Rest(u64),
}

/// One of the clients.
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

    /// More payers, whose transactions stay open for a while and are often aborted. So three overlap in one partition, and the last
    /// stable offset lies inside of aborted ones.
    pub(crate) fn dawdlers(rng: &mut Rng, ledger: &mut Ledger) -> Vec<Self> {
        let ids = ["dawdler-1", "dawdler-2", "dawdler-3"];
        ledger.dawdlers = ids.len();
        let dawdler = |id| Writer::new(id, Role::Payer, rng.happens(500), rng.fork()).dawdling();
        ids.into_iter().map(dawdler).map(|writer| Self::Writer(Box::new(writer))).collect()
    }

    /// `None` once it has ended. After a request, [`Actor::told`] comes before the next call.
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
