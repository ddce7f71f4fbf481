//! Collects the data of a consumer's fetch responses, as decoded records or as encoded batches.

use crate::ConsumedRecord;
use highwater_core::batch::BatchError;
use highwater_core::client::consumer::{self, FetchedBatch, Position};
use highwater_core::client::producer::Lane;
use highwater_core::ids::{Offset, ProducerId};
use highwater_protocol::messages::PartitionData;
use std::ops::Range;

/// The batches that one fetch has returned for a partition. This type is internal, and may change without notice.
#[doc(hidden)]
#[derive(Debug)]
#[non_exhaustive]
pub struct PartitionBatches {
    pub partition: Lane,
    /// The consumer's positions before and after the fetch. The first batch may start before this range.
    pub offsets: Range<Offset>,
    pub batches: Vec<FetchedBatch>,
    pub high_watermark: Offset,
    pub last_stable_offset: Offset,
}

/// The destination of one poll's data.
pub(crate) enum PollOutput<'a> {
    Records(&'a mut Vec<ConsumedRecord>),
    Batches(&'a mut Vec<PartitionBatches>),
}

impl PollOutput<'_> {
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Records(records) => records.is_empty(),
            Self::Batches(partitions) => partitions.iter().all(|partition| partition.batches.is_empty()),
        }
    }

    /// Adds the data that a fetch from `position` has returned, and returns the next position.
    pub(crate) fn add(
        &mut self,
        partition: &Lane,
        position: Position,
        data: PartitionData,
    ) -> Result<Position, BatchError> {
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted =
            aborted.map(|aborted| (Offset(aborted.first_offset), ProducerId(aborted.producer_id))).collect();
        let bytes = data.records.unwrap_or_default();
        match self {
            Self::Records(records) => {
                let fetched = consumer::read_committed(bytes, position, aborted)?;
                records.extend(fetched.records.into_iter().map(|record| ConsumedRecord {
                    lane: partition.clone(),
                    offset: record.offset,
                    timestamp: record.timestamp,
                    key: record.key,
                    value: record.value,
                    headers: record.headers,
                }));
                Ok(fetched.position)
            }
            Self::Batches(partitions) => {
                let batches = consumer::split_batches(bytes, position.offset, aborted)
                    .collect::<Result<Vec<_>, _>>()?;
                let next = batches.last().map_or(position, FetchedBatch::next_position);
                partitions.push(PartitionBatches {
                    partition: partition.clone(),
                    offsets: position.offset..next.offset,
                    batches,
                    high_watermark: Offset(data.high_watermark),
                    last_stable_offset: Offset(data.last_stable_offset),
                });
                Ok(next)
            }
        }
    }
}
