//! A reference model of transactions: how a partition's markers end them, and which records a `read_committed`
//! consumer receives from a fetch response.
//!
//! Both parts are written from KIP-98, and share only the batch format with the broker.
//! [`PartitionTransactions`] relies only on the markers, while the consumer model relies on the broker's list
//! of aborted transactions. The history can therefore check one against the other.

use super::{Entry, Read};
use highwater_core::batch::{self, Content, Marker, TransactionNumber};
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId};
use highwater_core::sorted::SortedMap;

type Complaint = (&'static str, String);

/// A parsed record batch from a fetch response.
#[derive(Debug)]
pub(super) struct Batch {
    producer: ProducerId,
    epoch: ProducerEpoch,
    first: Offset,
    next: Offset,
    is_control: bool,
    marker: Option<(Marker, TransactionNumber)>,
    /// The batch's records with their offsets. Empty for a marker, and after compaction has removed the
    /// records.
    records: Vec<(Offset, Entry)>,
}

pub(super) fn batches_of(read: &Read) -> Vec<Batch> {
    let each = batch::whole_batches(read.batches.clone()).map(|(header, bytes)| {
        let is_control = header.attributes.is_control();
        let marker = match Content::of(&header, &bytes) {
            Content::Marker(marker, coordinator_epoch) => {
                Some((marker, TransactionNumber { coordinator_epoch, number: header.base_sequence }))
            }
            Content::Records | Content::OtherControl => None,
        };
        let mut records = Vec::new();
        if !is_control {
            for record in batch::records(&bytes).expect("brokers check what they serve") {
                let record = record.expect("brokers check what they serve");
                let entry =
                    record.value.as_deref().and_then(Entry::of).expect("only these clients write here");
                records.push((record.offset, entry));
            }
        }
        let (producer, epoch) = (header.producer_id, header.producer_epoch);
        Batch {
            producer,
            epoch,
            first: header.base_offset,
            next: header.next_offset(),
            is_control,
            marker,
            records,
        }
    });
    each.collect()
}

/// Returns the records that a `read_committed` consumer at offset `from` receives, and the next offset to
/// fetch.
pub(super) fn visible(batches: &[Batch], read: &Read, from: Offset) -> (SortedMap<Offset, Entry>, Offset) {
    // An aborted transaction lasts from its first offset until its producer's next marker.
    let is_aborted = |batch: &Batch| {
        let mut markers = batches.iter().filter(|other| other.is_control && other.producer == batch.producer);
        let last_marker = markers.rfind(|marker| marker.first < batch.first).map(|marker| marker.first);
        read.aborted.iter().any(|&(first, producer)| {
            producer == batch.producer
                && first <= batch.first
                && last_marker.is_none_or(|marker| marker < first)
        })
    };
    let records = batches.iter().filter(|batch| !is_aborted(batch)).flat_map(|batch| &batch.records);
    let next = batches.last().map_or(from, |batch| batch.next.max(from));
    (records.copied().filter(|(offset, _)| *offset >= from).collect(), next)
}

#[derive(Debug, Default)]
struct Producer {
    epoch: Option<ProducerEpoch>,
    /// The producer's transaction that has records in this partition but no marker yet.
    open: Option<u32>,
    last_marker: Option<TransactionNumber>,
}

/// The transaction state of one partition's producers, built from a contiguous range of its log.
#[derive(Debug, Default)]
pub(super) struct Log {
    pub(super) end: Offset,
    producers: SortedMap<ProducerId, Producer>,
}

impl Log {
    /// Applies the batches after the current end offset, and returns the transactions that they end, with their
    /// markers.
    ///
    /// O28: a marker separates any two transactions of a producer, and no marker is duplicated. O29: a
    /// producer's epoch never decreases.
    pub(super) fn extend(&mut self, batches: &[Batch]) -> Result<Vec<(u32, Marker)>, Complaint> {
        let mut ended = Vec::new();
        for batch in batches {
            if batch.next <= self.end {
                continue;
            }
            self.end = batch.next;
            let (producer, at) = (self.producers.entry(batch.producer).or_default(), batch.first);
            if producer.epoch.replace(batch.epoch) > Some(batch.epoch) {
                return Err(("O29", format!("the batch at {at} has a fenced producer epoch")));
            }
            if let Some((marker, number)) = batch.marker {
                let order = |it: TransactionNumber| (it.coordinator_epoch, it.number);
                if let Some(before) =
                    producer.last_marker.replace(number).filter(|it| order(*it) >= order(number))
                {
                    return Err(("O28", format!("the marker at {at} is {number:?}, and follows {before:?}")));
                }
                ended.extend(producer.open.take().map(|transaction| (transaction, marker)));
            } else if let Some(&(_, Entry { transaction, .. })) = batch.records.first()
                && let Some(before) =
                    producer.open.replace(transaction).filter(|before| *before != transaction)
            {
                return Err((
                    "O28",
                    format!("transaction {transaction} at {at} follows {before} without a marker"),
                ));
            }
        }
        Ok(ended)
    }
}
