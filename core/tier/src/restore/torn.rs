//! Detects transactions that a restore may tear, which means restoring them in some of their partitions but not
//! in others.
//!
//! `__transaction_state` records the partitions and times of each transaction, which are compared with the
//! times at which the saved partitions end. For the time after the end of `__transaction_state` itself, the
//! manifests provide the evidence: each lists the transactions that are open at its end, and when each producer
//! last wrote to the partition. A later transaction cannot be detected in a partition to which its producer had
//! never written before.

use super::partition::PartitionRestoreJob;
use highwater_core::batch::TransactionMarker;
use highwater_core::coordinator::transaction::TransactionState;
use highwater_core::coordinator::{CoordinatorRecord, ReplayError};
use highwater_core::ids::{PartitionIndex, ProducerId, TopicId, TopicPartition};
use highwater_core::metadata::MetadataImage;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_core::tier::ManifestPointer;
use highwater_core::time::Timestamp;
use highwater_protocol::Message;
use highwater_protocol::messages::{TransactionLogKey, TransactionLogValue};

/// Describes the transactions of one producer that a restore may have recovered in only some of their
/// partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTransaction {
    /// The producer's transactional id, if the backup contains it.
    pub transactional_id: Option<String>,
    pub producer_id: ProducerId,
    /// The number of the producer's transactions that are known to be at risk of being restored in only some of
    /// their partitions. Its later transactions may be affected too.
    pub transactions: u64,
    /// The start time of the producer's first transaction that may be only partially restored, if the backup
    /// contains it.
    pub since: Option<Timestamp>,
    /// The partitions, as topic name and index, that may lack records of the producer's partially restored
    /// transactions.
    pub partitions: SortedSet<(String, PartitionIndex)>,
}

impl TornTransaction {
    fn new(producer_id: ProducerId) -> Self {
        Self {
            transactional_id: None,
            producer_id,
            transactions: 0,
            since: None,
            partitions: SortedSet::new(),
        }
    }
}

/// The state built by replaying a partition of `__transaction_state`: transactional ids, and the transactions
/// that may be torn (restored in only some of their partitions).
#[derive(Default)]
pub(super) struct TransactionLog {
    ids: SortedMap<ProducerId, String>,
    /// For each producer, its ongoing transaction, if that may be restored in only some of its partitions.
    ongoing: SortedMap<ProducerId, AtRiskTransaction>,
    torn: SortedMap<ProducerId, TornTransaction>,
}

/// A transaction that may be restored in only some of its partitions, with its start time and the partitions
/// that may lack its records.
struct AtRiskTransaction {
    started_at: Timestamp,
    may_lack_records: Vec<(String, PartitionIndex)>,
}

impl TransactionLog {
    pub(super) fn replay(
        &mut self,
        record: &CoordinatorRecord,
        image: &MetadataImage,
    ) -> Result<(), ReplayError> {
        const MALFORMED: ReplayError = ReplayError::Malformed("bytes that are no state of a transaction");
        let Some(value) = &record.value else { return Ok(()) };
        let (key, _) = TransactionLogKey::from_versioned_bytes(&record.key).map_err(|_| MALFORMED)?;
        let (state, _) = TransactionLogValue::from_versioned_bytes(value).map_err(|_| MALFORMED)?;
        let producer_id = ProducerId(state.producer_id);
        self.ids.insert(producer_id, key.transactional_id);
        self.ongoing.remove(&producer_id);
        match usize::try_from(state.transaction_status)
            .ok()
            .and_then(|number| TransactionState::ALL.get(number))
        {
            Some(TransactionState::Ongoing) => {
                if let Some(risk) = assess_risk(&state, Timestamp(i64::MAX), image) {
                    self.ongoing.insert(producer_id, risk);
                }
            }
            Some(TransactionState::Prepare(TransactionMarker::Commit)) => {
                if let Some(risk) =
                    assess_risk(&state, Timestamp(state.transaction_last_update_timestamp_ms), image)
                {
                    record_at_risk(&mut self.torn, producer_id, risk);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

/// Returns `Some` if, in the backup `image`, one partition may contain records of the transaction while another
/// may lack some. The transaction's markers were written after `decided_at`, which is the maximum timestamp for
/// an ongoing transaction.
fn assess_risk(
    state: &TransactionLogValue,
    decided_at: Timestamp,
    image: &MetadataImage,
) -> Option<AtRiskTransaction> {
    let started_at = Timestamp(state.transaction_start_timestamp_ms);
    let mut may_have_records = Vec::new();
    let mut may_lack_records = Vec::new();
    for written in state.transaction_partitions.iter().flatten() {
        let Some(topic) = image.topic_by_id(TopicId(written.topic_id.0)) else { continue };
        for index in written.partition_ids.iter().copied().map(PartitionIndex) {
            let pointer = image.pointer(TopicPartition { topic_id: topic.id, partition: index });
            if pointer.is_some_and(|pointer| pointer.uploaded_at >= started_at) {
                may_have_records.push((topic.name.to_string(), index));
            }
            // A marker carries the broker's time. If a partition contains the marker, neither its upload time
            // nor its largest timestamp is before the decision.
            if pointer.is_none_or(|pointer| pointer.uploaded_at.min(pointer.max_timestamp) < decided_at) {
                may_lack_records.push((topic.name.to_string(), index));
            }
        }
    }
    let is_torn =
        may_have_records.iter().any(|having| may_lack_records.iter().any(|lacking| lacking != having));
    is_torn.then_some(AtRiskTransaction { started_at, may_lack_records })
}

fn record_at_risk(
    torn: &mut SortedMap<ProducerId, TornTransaction>,
    producer_id: ProducerId,
    risk: AtRiskTransaction,
) {
    let producer_entry = torn.entry(producer_id).or_insert_with(|| TornTransaction::new(producer_id));
    producer_entry.transactions += 1;
    producer_entry.since.get_or_insert(risk.started_at);
    producer_entry.partitions.extend(risk.may_lack_records);
}

/// A producer's latest activity in one partition, according to the producer snapshot in the partition's
/// manifest.
pub(super) struct ProducerActivity {
    pub(super) id: ProducerId,
    /// The timestamp of the producer's last batch or marker in the partition.
    pub(super) last_write_at: Timestamp,
    /// Whether the saved partition ends in the middle of a transaction that the producer committed.
    pub(super) ends_in_committed_txn: bool,
}

/// Collects evidence from all partitions of a backup to determine which transactions may be torn: restored in
/// some of their partitions but not in others.
#[derive(Default)]
pub(super) struct TornTransactionDetector<'a> {
    log: TransactionLog,
    /// For each transactional producer, the time at which its partition of `__transaction_state` was last
    /// uploaded.
    logged_until: SortedMap<ProducerId, Timestamp>,
    writes: SortedMap<ProducerId, Vec<PartitionWrite<'a>>>,
}

/// A producer's latest activity in one partition, with the partition's identity and upload time.
struct PartitionWrite<'a> {
    topic: &'a str,
    index: PartitionIndex,
    uploaded_at: Timestamp,
    activity: ProducerActivity,
}

impl<'a> TornTransactionDetector<'a> {
    /// Adds the transaction data of one backed-up partition: its replayed `log` if it belongs to
    /// `__transaction_state`, and the latest activity of the `producers` in its manifest. Ignores a partition
    /// of which nothing was saved.
    pub(super) fn add(
        &mut self,
        job: &PartitionRestoreJob<'a>,
        log: TransactionLog,
        producers: Vec<ProducerActivity>,
    ) {
        let Some(&ManifestPointer { uploaded_at, .. }) = job.image.pointer(job.partition) else { return };
        self.logged_until.extend(log.ids.keys().map(|id| (*id, uploaded_at)));
        self.log.ids.extend(log.ids);
        self.log.ongoing.extend(log.ongoing);
        self.log.torn.extend(log.torn);
        for activity in producers {
            let (topic, index) = (&*job.topic.name, job.partition.partition);
            self.writes.entry(activity.id).or_default().push(PartitionWrite {
                topic,
                index,
                uploaded_at,
                activity,
            });
        }
    }

    /// Returns the transactional id of each producer that the transaction log knows.
    pub(super) const fn transactional_ids(&self) -> &SortedMap<ProducerId, String> {
        &self.log.ids
    }

    pub(super) fn into_torn_transactions(self) -> Vec<TornTransaction> {
        let TransactionLog { mut ids, ongoing, mut torn } = self.log;
        for (producer_id, risk) in ongoing {
            record_at_risk(&mut torn, producer_id, risk);
        }
        for (producer_id, writes) in self.writes {
            let newest =
                writes.iter().map(|write| write.activity.last_write_at).max().unwrap_or(Timestamp::NONE);
            let has_unlogged = self.logged_until.get(&producer_id).is_some_and(|until| *until < newest);
            for write in writes {
                let ends_earlier = write.activity.last_write_at < newest && write.uploaded_at < newest;
                if write.activity.ends_in_committed_txn || (has_unlogged && ends_earlier) {
                    let producer_entry =
                        torn.entry(producer_id).or_insert_with(|| TornTransaction::new(producer_id));
                    producer_entry.transactions = producer_entry.transactions.max(1);
                    producer_entry.partitions.insert((write.topic.to_owned(), write.index));
                }
            }
        }
        let with_transactional_id =
            |(producer_id, torn)| TornTransaction { transactional_id: ids.remove(&producer_id), ..torn };
        torn.into_iter().map(with_transactional_id).collect()
    }
}
