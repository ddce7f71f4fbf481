//! The history of the transactional workload, and the oracles O26 to O30 that check it.
//!
//! As in Jepsen's checker, values are unique, offsets may have gaps, and a transaction whose commit received no
//! response counts as committed once one of its records is read. No record may be read before its commit was
//! sent, so reads cannot form a cycle (G1c). The markers in the logs must be consistent with what the writers
//! and the readers observed.

use super::model::{self, FetchedBatch, PartitionTransactions};
use super::{CommittedFetch, NamedPartition, PAYMENTS, PaymentRecord};
use highwater_core::batch::TransactionMarker;
use highwater_core::client::consumer::{Position, read_committed};
use highwater_core::coordinator::ProducerIdAndEpoch;
use highwater_core::ids::{LeaderEpoch, Offset};
use highwater_core::sorted::{SortedMap, SortedSet};

/// The evidence that clients have collected about the outcome of one transaction.
#[derive(Debug, Default)]
struct ObservedTransaction {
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
pub(crate) struct TransactionHistory {
    /// The first violation found: the oracle's code and a description.
    pub(crate) violation: Option<(&'static str, String)>,
    /// Whether fault injection has ended, which tells the payers to finish.
    pub(crate) have_faults_ended: bool,
    /// A description of the condition that the auditor is waiting for. Empty until fault injection has ended.
    pub(crate) pending_condition: String,
    /// Whether the auditor has read all records and found a receipt for every payment.
    pub(crate) is_audit_complete: bool,
    pub(super) finished_payers: usize,
    /// The number of slow payers that run in addition to the usual two payers.
    pub(super) slow_payers: usize,
    transactions: Vec<ObservedTransaction>,
    last_payment: u32,
    acknowledged: SortedMap<(NamedPartition, Offset), PaymentRecord>,
    /// The partition and offset at which each payment or receipt was first read, keyed by topic and payment
    /// number.
    read_positions: SortedMap<(&'static str, u32), (i32, Offset)>,
    /// The transaction state of each payments partition, built from the batches that readers fetched.
    logs: SortedMap<NamedPartition, PartitionTransactions>,
    /// Every producer id and epoch that InitProducerId has returned.
    epochs: SortedSet<ProducerIdAndEpoch>,
}

impl TransactionHistory {
    pub(super) fn report_violation(&mut self, oracle: &'static str, description: String) {
        self.violation.get_or_insert((oracle, description));
    }

    /// Returns the number of transactions known to be committed.
    pub(crate) fn committed_count(&self) -> u64 {
        self.transactions.iter().filter(|observed| observed.is_committed).count() as u64
    }

    pub(super) fn begin_transaction(&mut self) -> u32 {
        self.transactions.push(ObservedTransaction::default());
        self.transactions.len() as u32 - 1
    }

    pub(super) const fn new_payment(&mut self) -> u32 {
        self.last_payment += 1;
        self.last_payment
    }

    /// Records an InitProducerId result. O22: no two producers may receive the same id and epoch.
    pub(super) fn record_producer_init(&mut self, producer: ProducerIdAndEpoch) {
        if !self.epochs.insert(producer) {
            self.report_violation("O22", format!("two producers were given {producer:?}"));
        }
    }

    pub(super) fn is_fenced(&self, producer: ProducerIdAndEpoch) -> bool {
        self.epochs.range(producer..).any(|later| later.id == producer.id && later.epoch > producer.epoch)
    }

    pub(super) fn record_write(&mut self, partition: NamedPartition, offset: Offset, record: PaymentRecord) {
        if let Some(other) =
            self.acknowledged.insert((partition, offset), record).filter(|other| *other != record)
        {
            self.report_violation(
                "O26",
                format!("{other:?} and {record:?} were both acknowledged at {offset} of {partition:?}"),
            );
        }
    }

    pub(super) fn record_commit_sent(&mut self, transaction: u32) {
        self.transactions[transaction as usize].is_commit_sent = true;
    }

    pub(super) fn record_commit_acknowledged(&mut self, transaction: u32) {
        self.update_transaction(transaction, |observed| observed.is_committed = true);
    }

    /// Applies new evidence to a transaction and checks it. O26: a transaction is atomic. O27: none of it is
    /// visible before its commit is sent.
    fn update_transaction(&mut self, transaction: u32, learn: impl FnOnce(&mut ObservedTransaction)) {
        let observed = &mut self.transactions[transaction as usize];
        learn(observed);
        let (oracle, description) = match *observed {
            ObservedTransaction { is_committed: true, is_commit_sent: false, .. } => {
                ("O27", "one of its records or commit markers was read, but no commit was sent".to_owned())
            }
            ObservedTransaction { is_committed: true, aborted_in: Some(partition), .. } => {
                ("O26", format!("it counts as committed, but {partition:?} has its abort marker"))
            }
            ObservedTransaction { is_committed: true, skipped: Some((partition, offset)), .. } => (
                "O26",
                format!(
                    "it is committed, but readers do not receive its record at {offset} of {partition:?}"
                ),
            ),
            _ => return,
        };
        self.report_violation(oracle, format!("transaction {transaction}: {description}"));
    }

    /// Records transaction outcomes from the markers in fetched batches, independently of the broker's list of
    /// aborted transactions.
    fn record_markers(&mut self, partition: NamedPartition, from: Offset, batches: &[FetchedBatch]) {
        // Use a scratch log for receipts, which compaction changes between two fetches, and for a copier that
        // starts after the range read so far.
        let mut scratch = PartitionTransactions::default();
        let tracked = self.logs.entry(partition).or_default();
        let log = if partition.0 == PAYMENTS && from <= tracked.end { tracked } else { &mut scratch };
        match log.extend(batches) {
            Ok(ended) => {
                for (transaction, marker) in ended {
                    self.update_transaction(transaction, |observed| match marker {
                        TransactionMarker::Commit => observed.is_committed = true,
                        TransactionMarker::Abort => observed.aborted_in = Some(partition),
                    });
                }
            }
            Err((oracle, description)) => {
                self.report_violation(oracle, format!("{partition:?}: {description}"))
            }
        }
    }

    /// Records and checks a fetch response. Returns the visible payment numbers with their offsets, and the
    /// next offset to fetch.
    pub(super) fn record_fetch(
        &mut self,
        partition: NamedPartition,
        from: Offset,
        fetch: &CommittedFetch,
    ) -> (Vec<(u32, Offset)>, Offset) {
        let batches = model::parse_batches(fetch);
        self.record_markers(partition, from, &batches);
        let (visible, next) = model::visible_records(&batches, fetch, from);
        if let Err(description) = check_client_library_agrees(fetch, from, &visible, next) {
            self.report_violation("O26", format!("{partition:?}: {description}"));
        }
        if next > from.max(fetch.last_stable_offset) {
            self.report_violation(
                "O27",
                format!(
                    "{partition:?} is read up to {next}, but is stable only up to {}",
                    fetch.last_stable_offset
                ),
            );
        }
        let in_range = self.acknowledged.range((partition, from)..(partition, next));
        let skipped = in_range
            .filter(|((_, offset), record)| visible.get(offset) != Some(record))
            .map(|(position, record)| (*position, *record));
        for (position, record) in Vec::from_iter(skipped) {
            self.update_transaction(record.transaction, |observed| observed.skipped = Some(position));
        }
        for (&offset, record) in &visible {
            self.update_transaction(record.transaction, |observed| observed.is_committed = true);
            let first =
                *self.read_positions.entry((partition.0, record.payment)).or_insert((partition.1, offset));
            if first != (partition.1, offset) {
                self.report_violation(
                    "O30",
                    format!(
                        "payment {} appears twice in {}: at {first:?} and {:?}",
                        record.payment,
                        partition.0,
                        (partition.1, offset)
                    ),
                );
            }
        }
        (visible.into_iter().map(|(offset, record)| (record.payment, offset)).collect(), next)
    }

    /// Whether a record was acknowledged at or after offset `from`.
    pub(super) fn has_acknowledged_from(&self, partition: NamedPartition, from: Offset) -> bool {
        self.acknowledged.range((partition, from)..(partition, Offset(i64::MAX))).next().is_some()
    }

    /// Returns the number of a payment that was read but whose receipt has not been read.
    pub(super) fn payment_without_receipt(&self) -> Option<u32> {
        let mut payments =
            self.read_positions.keys().filter(|(topic, _)| *topic == PAYMENTS).map(|(_, payment)| *payment);
        payments.find(|payment| !self.read_positions.contains_key(&(super::RECEIPTS, *payment)))
    }
}

/// O26: checks that Highwater's consumer library extracts the same records from a fetch response as the
/// reference model.
fn check_client_library_agrees(
    fetch: &CommittedFetch,
    from: Offset,
    visible: &SortedMap<Offset, PaymentRecord>,
    next: Offset,
) -> Result<(), String> {
    let position = Position { offset: from, leader_epoch: LeaderEpoch::NONE };
    let fetched = read_committed(fetch.batches.clone(), position, fetch.aborted.clone())
        .map_err(|error| error.to_string())?;
    let offsets: Vec<Offset> = fetched.records.iter().map(|record| record.offset).collect();
    if fetched.position.offset == next && visible.keys().eq(&offsets) {
        return Ok(());
    }
    Err(format!(
        "our consumer reads {offsets:?} up to {}, and the model {visible:?} up to {next}",
        fetched.position.offset
    ))
}
