//! The history of the transactional workload, and the oracles O26 to O30 that check it.
//!
//! As in Jepsen's checker, values are unique, offsets may have gaps, and a transaction whose commit received no
//! response counts as committed once one of its records is read. No record may be read before its commit was
//! sent, so reads cannot form a cycle (G1c). The markers in the logs must be consistent with what the writers
//! and the readers observed.

use super::model::{self, Batch, Log};
use super::{Entry, NamedPartition, PAYMENTS, Read};
use highwater_core::batch::Marker;
use highwater_core::client::consumer::{Position, read_committed};
use highwater_core::coordinator::Producer;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::sorted::{SortedMap, SortedSet};

/// The evidence that clients have collected about the outcome of one transaction.
#[derive(Debug, Default)]
struct Fate {
    is_commit_sent: bool,
    /// Whether the commit was acknowledged, or a client read one of the transaction's records or commit
    /// markers.
    is_committed: bool,
    /// A partition in which an abort marker follows the transaction's records.
    aborted_in: Option<NamedPartition>,
    /// The position of an acknowledged record of this transaction that a reader passed without receiving it.
    skipped: Option<(NamedPartition, Offset)>,
}

/// The record of what the transactional clients sent and received. It checks the oracles as events are
/// recorded.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The first violation found: the oracle's code and a description.
    pub(crate) complaint: Option<(&'static str, String)>,
    /// Whether fault injection has ended, which tells the payers to finish.
    pub(crate) is_calm: bool,
    /// A description of the condition that the auditor is waiting for. Empty until fault injection has ended.
    pub(crate) awaited: String,
    /// Whether the auditor has read all records and found a receipt for every payment.
    pub(crate) is_closed: bool,
    pub(super) payers_ended: usize,
    /// The number of slow payers that run in addition to the usual two payers.
    pub(super) dawdlers: usize,
    fates: Vec<Fate>,
    payment_last: u32,
    acknowledged: SortedMap<(NamedPartition, Offset), Entry>,
    /// The partition and offset at which each payment or receipt was first read, keyed by topic and payment
    /// number.
    read: SortedMap<(&'static str, u32), (i32, Offset)>,
    /// The transaction state of each payments partition, built from the batches that readers fetched.
    logs: SortedMap<NamedPartition, Log>,
    /// Every producer id and epoch that InitProducerId has returned.
    epochs: SortedSet<Producer>,
}

impl Ledger {
    pub(super) fn complain(&mut self, oracle: &'static str, what: String) {
        self.complaint.get_or_insert((oracle, what));
    }

    /// Returns the number of transactions known to be committed.
    pub(crate) fn committed(&self) -> u64 {
        self.fates.iter().filter(|fate| fate.is_committed).count() as u64
    }

    pub(super) fn begin(&mut self) -> u32 {
        self.fates.push(Fate::default());
        self.fates.len() as u32 - 1
    }

    pub(super) const fn new_payment(&mut self) -> u32 {
        self.payment_last += 1;
        self.payment_last
    }

    /// Records an InitProducerId result. O22: no two producers may receive the same id and epoch.
    pub(super) fn initialised(&mut self, producer: Producer) {
        if !self.epochs.insert(producer) {
            self.complain("O22", format!("two producers were given {producer:?}"));
        }
    }

    pub(super) fn is_fenced(&self, producer: Producer) -> bool {
        self.epochs.range(producer..).any(|later| later.id == producer.id && later.epoch > producer.epoch)
    }

    pub(super) fn written(&mut self, lane: NamedPartition, offset: Offset, entry: Entry) {
        if let Some(other) = self.acknowledged.insert((lane, offset), entry).filter(|other| *other != entry) {
            self.complain(
                "O26",
                format!("{other:?} and {entry:?} were both acknowledged at {offset} of {lane:?}"),
            );
        }
    }

    pub(super) fn sends_commit(&mut self, transaction: u32) {
        self.fates[transaction as usize].is_commit_sent = true;
    }

    pub(super) fn commit_answered(&mut self, transaction: u32) {
        self.learn(transaction, |fate| fate.is_committed = true);
    }

    /// Applies new evidence to a transaction and checks it. O26: a transaction is atomic. O27: none of it is
    /// visible before its commit is sent.
    fn learn(&mut self, transaction: u32, learn: impl FnOnce(&mut Fate)) {
        let fate = &mut self.fates[transaction as usize];
        learn(fate);
        let (oracle, what) = match *fate {
            Fate { is_committed: true, is_commit_sent: false, .. } => {
                ("O27", "one of its records or commit markers was read, but no commit was sent".to_owned())
            }
            Fate { is_committed: true, aborted_in: Some(lane), .. } => {
                ("O26", format!("it counts as committed, but {lane:?} has its abort marker"))
            }
            Fate { is_committed: true, skipped: Some((lane, offset)), .. } => {
                ("O26", format!("it is committed, but readers do not receive its record at {offset} of {lane:?}"))
            }
            _ => return,
        };
        self.complain(oracle, format!("transaction {transaction}: {what}"));
    }

    /// Records transaction outcomes from the markers in fetched batches, independently of the broker's list of
    /// aborted transactions.
    fn read_markers(&mut self, lane: NamedPartition, from: Offset, batches: &[Batch]) {
        // Use a scratch log for receipts, which compaction changes between two fetches, and for a copier that
        // starts after the range read so far.
        let mut alone = Log::default();
        let known = self.logs.entry(lane).or_default();
        let log = if lane.0 == PAYMENTS && from <= known.end { known } else { &mut alone };
        match log.extend(batches) {
            Ok(ended) => {
                for (transaction, marker) in ended {
                    self.learn(transaction, |fate| match marker {
                        Marker::Commit => fate.is_committed = true,
                        Marker::Abort => fate.aborted_in = Some(lane),
                    });
                }
            }
            Err((oracle, what)) => self.complain(oracle, format!("{lane:?}: {what}")),
        }
    }

    /// Records and checks a fetch response. Returns the visible payment numbers with their offsets, and the
    /// next offset to fetch.
    pub(super) fn fetched(
        &mut self,
        lane: NamedPartition,
        from: Offset,
        read: &Read,
    ) -> (Vec<(u32, Offset)>, Offset) {
        let batches = model::batches_of(read);
        self.read_markers(lane, from, &batches);
        let (got, next) = model::visible(&batches, read, from);
        if let Err(what) = client_library_agrees(read, from, &got, next) {
            self.complain("O26", format!("{lane:?}: {what}"));
        }
        if next > from.max(read.last_stable_offset) {
            self.complain(
                "O27",
                format!("{lane:?} is read up to {next}, but is stable only up to {}", read.last_stable_offset),
            );
        }
        let passed = self.acknowledged.range((lane, from)..(lane, next));
        let skipped = passed
            .filter(|((_, offset), entry)| got.get(offset) != Some(entry))
            .map(|(at, entry)| (*at, *entry));
        for (at, entry) in Vec::from_iter(skipped) {
            self.learn(entry.transaction, |fate| fate.skipped = Some(at));
        }
        for (&offset, entry) in &got {
            self.learn(entry.transaction, |fate| fate.is_committed = true);
            let first = *self.read.entry((lane.0, entry.payment)).or_insert((lane.1, offset));
            if first != (lane.1, offset) {
                self.complain(
                    "O30",
                    format!(
                        "payment {} appears twice in {}: at {first:?} and {:?}",
                        entry.payment,
                        lane.0,
                        (lane.1, offset)
                    ),
                );
            }
        }
        (got.into_iter().map(|(offset, entry)| (entry.payment, offset)).collect(), next)
    }

    /// Whether a record was acknowledged at or after offset `from`.
    pub(super) fn has_more(&self, lane: NamedPartition, from: Offset) -> bool {
        self.acknowledged.range((lane, from)..(lane, Offset(i64::MAX))).next().is_some()
    }

    /// Returns the number of a payment that was read but whose receipt has not been read.
    pub(super) fn uncopied(&self) -> Option<u32> {
        let mut payments =
            self.read.keys().filter(|(topic, _)| *topic == PAYMENTS).map(|(_, payment)| *payment);
        payments.find(|payment| !self.read.contains_key(&(super::RECEIPTS, *payment)))
    }
}

/// O26: checks that Highwater's consumer library extracts the same records from a fetch response as the
/// reference model.
fn client_library_agrees(
    read: &Read,
    from: Offset,
    got: &SortedMap<Offset, Entry>,
    next: Offset,
) -> Result<(), String> {
    let position = Position { offset: from, leader_epoch: LeaderEpoch::NONE };
    let fetched = read_committed(read.batches.clone(), position, read.aborted.clone())
        .map_err(|error| error.to_string())?;
    let offsets: Vec<Offset> = fetched.records.iter().map(|record| record.offset).collect();
    if fetched.position.offset == next && got.keys().eq(&offsets) {
        return Ok(());
    }
    Err(format!(
        "our consumer reads {offsets:?} up to {}, and the model {got:?} up to {next}",
        fetched.position.offset
    ))
}
