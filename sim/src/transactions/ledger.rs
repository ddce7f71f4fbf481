//! What the clients of transactions did and saw, and the oracles O26 to O30 over it.
//!
//! As in Jepsen's checker: values are unique, offsets have gaps, and a transaction without an answer counts as committed once one
//! of its records is read. No record may be read before its commit was sent, so reads cannot form a cycle (G1c).

use super::{Entry, NamedPartition, PAYMENTS, Read};
use highwater_core::batch::{self, Content, TransactionNumber};
use highwater_core::client::consumer::{Position, read_committed};
use highwater_core::coordinator::Producer;
use highwater_core::ids::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use highwater_core::sorted::{SortedMap, SortedSet};

/// What is known of one transaction.
#[derive(Debug, Default)]
struct Fate {
    is_commit_sent: bool,
    /// Its commit was acknowledged, or one of its records was read.
    is_committed: bool,
    /// An acknowledged record that a reader has passed without getting it.
    skipped: Option<(NamedPartition, Offset)>,
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// The first oracle that complained.
    pub(crate) complaint: Option<(&'static str, String)>,
    /// The faults are over: payers end.
    pub(crate) is_calm: bool,
    /// What the auditor waits for; empty before it begins.
    pub(crate) awaited: String,
    /// The auditor has read everything.
    pub(crate) is_closed: bool,
    pub(super) payers_ended: usize,
    fates: Vec<Fate>,
    payment_last: u32,
    acknowledged: SortedMap<(NamedPartition, Offset), Entry>,
    /// Where each payment was read, and where its receipt.
    read: SortedMap<(&'static str, u32), (i32, Offset)>,
    /// Every epoch that InitProducerId gave.
    epochs: SortedSet<Producer>,
}

impl Ledger {
    pub(super) fn complain(&mut self, oracle: &'static str, what: String) {
        self.complaint.get_or_insert((oracle, what));
    }

    /// How many transactions were committed.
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

    /// O22: an epoch has one owner.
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

    /// O26: all of a transaction or nothing. O27: nothing before its commit.
    fn learn(&mut self, transaction: u32, learn: impl FnOnce(&mut Fate)) {
        let fate = &mut self.fates[transaction as usize];
        learn(fate);
        match *fate {
Fate { is_committed: true, is_commit_sent: false, .. } => self.complain("O27", format!("a record of transaction {transaction} is read, and nobody has committed it")),
Fate { is_committed: true, skipped: Some((lane, offset)), .. } => self.complain("O26", format!("transaction {transaction} is committed, and readers do not get its record at {offset} of {lane:?}")),
_ => {} }
    }

    /// Takes the answer to a fetch. Returns the payments in it with their offsets, and where to read on.
    pub(super) fn fetched(
        &mut self,
        lane: NamedPartition,
        from: Offset,
        read: &Read,
    ) -> (Vec<(u32, Offset)>, Offset) {
        if let Err((oracle, what)) = markers_divide_transactions(read) {
            self.complain(oracle, format!("{lane:?}: {what}"));
        }
        let position = Position { offset: from, leader_epoch: LeaderEpoch::NONE };
        let fetched = read_committed(read.batches.clone(), position, read.aborted.clone())
            .expect("brokers check what they serve");
        let next = fetched.position.offset;
        if next > from.max(read.last_stable_offset) {
            self.complain(
                "O27",
                format!("{lane:?} is read up to {next}, and stable up to {}", read.last_stable_offset),
            );
        }
        let got: SortedMap<_, _> =
            fetched.records.iter().map(|record| (record.offset, entry_of(record))).collect();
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
                        "payment {} is twice in {}: at {first:?} and {:?}",
                        entry.payment,
                        lane.0,
                        (lane.1, offset)
                    ),
                );
            }
        }
        (got.into_iter().map(|(offset, entry)| (entry.payment, offset)).collect(), next)
    }

    /// Whether a record was acknowledged at this offset or behind it.
    pub(super) fn has_more(&self, lane: NamedPartition, from: Offset) -> bool {
        self.acknowledged.range((lane, from)..(lane, Offset(i64::MAX))).next().is_some()
    }

    /// A payment that was read, and whose receipt was not.
    pub(super) fn uncopied(&self) -> Option<u32> {
        let mut payments =
            self.read.keys().filter(|(topic, _)| *topic == PAYMENTS).map(|(_, payment)| *payment);
        payments.find(|payment| !self.read.contains_key(&(super::RECEIPTS, *payment)))
    }
}

fn entry_of(record: &batch::Record) -> Entry {
    record.value.as_deref().and_then(Entry::of).expect("only these clients write here")
}

/// O28: a marker lies between two transactions of a producer, and none comes twice. O29: its epoch never falls.
fn markers_divide_transactions(read: &Read) -> Result<(), (&'static str, String)> {
    let mut producers: SortedMap<ProducerId, (ProducerEpoch, Option<u32>, Option<TransactionNumber>)> =
        SortedMap::new();
    for (header, bytes) in batch::whole_batches(read.batches.clone()) {
        let (epoch, open, marker) = producers.entry(header.producer_id).or_default();
        let at = header.base_offset;
        if std::mem::replace(epoch, header.producer_epoch) > header.producer_epoch {
            return Err(("O29", format!("the batch at {at} is of an epoch that had ended")));
        }
        if let Content::Marker(_, coordinator_epoch) = Content::of(&header, &bytes) {
            let transaction_number = TransactionNumber { coordinator_epoch, number: header.base_sequence };
            if let Some(before) = marker.replace(transaction_number).filter(|before| {
                (before.coordinator_epoch, before.number) >= (coordinator_epoch, transaction_number.number)
            }) {
                return Err((
                    "O28",
                    format!("the marker at {at} is {transaction_number:?}, and follows {before:?}"),
                ));
            }
            *open = None;
        } else if let Some(record) = batch::records(&bytes).ok().and_then(|mut records| records.next()?.ok())
        {
            let transaction = entry_of(&record).transaction;
            if let Some(before) = open.replace(transaction).filter(|before| *before != transaction) {
                return Err((
                    "O28",
                    format!("transaction {transaction} at {at} follows {before} without a marker"),
                ));
            }
        }
    }
    Ok(())
}
