//! A reference model of transactions: how a partition's markers end them, and which records a `read_committed`
//! consumer receives from a fetch response.
//!
//! Both parts are written from KIP-98, and share only the batch format with the broker.
//! [`PartitionTransactions`] relies only on the markers, while the consumer model relies on the broker's list
//! of aborted transactions. The history can therefore check one against the other.

use super::{CommittedFetch, PaymentRecord};
use highwater_core::batch::{self, BatchContent, TransactionMarker, TransactionNumber};
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId};
use highwater_core::sorted::SortedMap;

type OracleFailure = (&'static str, String);

/// A parsed record batch from a fetch response.
#[derive(Debug)]
pub(super) struct FetchedBatch {
    producer: ProducerId,
    epoch: ProducerEpoch,
    base_offset: Offset,
    next_offset: Offset,
    is_control: bool,
    marker: Option<(TransactionMarker, TransactionNumber)>,
    /// The batch's records with their offsets. Empty for a marker, and after compaction has removed the
    /// records.
    records: Vec<(Offset, PaymentRecord)>,
}

pub(super) fn parse_batches(fetch: &CommittedFetch) -> Vec<FetchedBatch> {
    let parsed = batch::complete_batches(fetch.batches.clone()).map(|(header, bytes)| {
        let is_control = header.attributes.is_control();
        let marker = match BatchContent::from_batch(&header, &bytes) {
            BatchContent::Marker(marker, coordinator_epoch) => {
                Some((marker, TransactionNumber { coordinator_epoch, number: header.base_sequence }))
            }
            BatchContent::Records | BatchContent::OtherControl => None,
        };
        let mut records = Vec::new();
        if !is_control {
            for record in batch::records(&bytes).expect("brokers check what they serve") {
                let record = record.expect("brokers check what they serve");
                let entry = record
                    .value
                    .as_deref()
                    .and_then(PaymentRecord::from_bytes)
                    .expect("only these clients write here");
                records.push((record.offset, entry));
            }
        }
        let (producer, epoch) = (header.producer_id, header.producer_epoch);
        FetchedBatch {
            producer,
            epoch,
            base_offset: header.base_offset,
            next_offset: header.next_offset(),
            is_control,
            marker,
            records,
        }
    });
    parsed.collect()
}

/// Returns the records that a `read_committed` consumer at offset `from` receives, and the next offset to
/// fetch.
pub(super) fn visible_records(
    batches: &[FetchedBatch],
    fetch: &CommittedFetch,
    from: Offset,
) -> (SortedMap<Offset, PaymentRecord>, Offset) {
    // An aborted transaction lasts from its first offset until its producer's next marker.
    let is_aborted = |batch: &FetchedBatch| {
        let mut markers = batches.iter().filter(|other| other.is_control && other.producer == batch.producer);
        let last_marker =
            markers.rfind(|marker| marker.base_offset < batch.base_offset).map(|marker| marker.base_offset);
        fetch.aborted.iter().any(|&(first, producer)| {
            producer == batch.producer
                && first <= batch.base_offset
                && last_marker.is_none_or(|marker| marker < first)
        })
    };
    let records = batches.iter().filter(|batch| !is_aborted(batch)).flat_map(|batch| &batch.records);
    let next = batches.last().map_or(from, |batch| batch.next_offset.max(from));
    (records.copied().filter(|(offset, _)| *offset >= from).collect(), next)
}

#[derive(Debug, Default)]
struct LoggedProducer {
    epoch: Option<ProducerEpoch>,
    /// The number that the workload gave to the producer's open transaction, which has records in this
    /// partition but no marker yet.
    open_transaction: Option<u32>,
    last_marker: Option<TransactionNumber>,
}

/// The transaction state of one partition's producers, built from a contiguous range of its log.
#[derive(Debug, Default)]
pub(super) struct PartitionTransactions {
    pub(super) end: Offset,
    producers: SortedMap<ProducerId, LoggedProducer>,
}

impl PartitionTransactions {
    /// Applies the fetched batches that have not been applied yet, and returns the transactions that they end,
    /// each with its marker.
    ///
    /// Fails with O28 if no marker separates two transactions of a producer, or if a marker is duplicated or
    /// out of order. Fails with O29 if a producer's epoch decreases.
    pub(super) fn extend(
        &mut self,
        batches: &[FetchedBatch],
    ) -> Result<Vec<(u32, TransactionMarker)>, OracleFailure> {
        let mut ended = Vec::new();
        for batch in batches {
            if batch.next_offset <= self.end {
                continue;
            }
            self.end = batch.next_offset;
            let (producer, offset) = (self.producers.entry(batch.producer).or_default(), batch.base_offset);
            if producer.epoch.replace(batch.epoch) > Some(batch.epoch) {
                return Err(("O29", format!("the batch at {offset} has a fenced producer epoch")));
            }
            if let Some((marker, number)) = batch.marker {
                let order = |it: TransactionNumber| (it.coordinator_epoch, it.number);
                if let Some(previous) =
                    producer.last_marker.replace(number).filter(|it| order(*it) >= order(number))
                {
                    return Err((
                        "O28",
                        format!("the marker at {offset} is {number:?}, and follows {previous:?}"),
                    ));
                }
                ended.extend(producer.open_transaction.take().map(|transaction| (transaction, marker)));
            } else if let Some(&(_, PaymentRecord { transaction, .. })) = batch.records.first()
                && let Some(previous) =
                    producer.open_transaction.replace(transaction).filter(|previous| *previous != transaction)
            {
                return Err((
                    "O28",
                    format!("transaction {transaction} at {offset} follows {previous} without a marker"),
                ));
            }
        }
        Ok(ended)
    }
}
