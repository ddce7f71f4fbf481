//! Builds the acknowledgements of share group members, in every form that the protocol allows.

use crate::shared::check::sharing::AcknowledgementOutcome;
use crate::shared::rng::Rng;
use highwater_core::share::AcknowledgementKind;
use highwater_core::sorted::SortedMap;
use highwater_core::time::Instant;
use highwater_protocol::messages::{
    AcknowledgePartition, AcknowledgementBatch, AcknowledgementReason, ShareFetchRequestFetchPartition,
};

/// The epoch with which a request closes a share session or leaves a share group.
pub(super) const LAST_EPOCH: i32 = -1;

/// The records that a share group member has acquired, by partition and offset.
pub(super) type AcquiredRecords = SortedMap<(i32, i64), AcquiredRecord>;

/// A record that a share group member has acquired: when it was acquired, and how the member will acknowledge
/// it.
#[derive(Clone, Copy, Debug)]
pub(super) struct AcquiredRecord {
    pub(super) acquired_at: Instant,
    pub(super) kind: AcknowledgementKind,
}

impl AcquiredRecord {
    pub(super) const fn verdict(self) -> Option<AcknowledgementOutcome> {
        match self.kind {
            AcknowledgementKind::Accept => Some(AcknowledgementOutcome::Accepted),
            AcknowledgementKind::Reject => Some(AcknowledgementOutcome::Rejected),
            _ => None,
        }
    }

    fn batch(self, offset: i64) -> AcknowledgementBatch {
        let type_code = match self.kind {
            AcknowledgementKind::Gap => 0,
            AcknowledgementKind::Accept => 1,
            AcknowledgementKind::Release | AcknowledgementKind::Return => 2,
            AcknowledgementKind::Reject => 3,
            AcknowledgementKind::Renew => 4,
        };
        let reason = (self.kind == AcknowledgementKind::Reject)
            .then(|| AcknowledgementReason { exit_code: 3, text: "failed".into() });
        AcknowledgementBatch {
            first_offset: offset,
            last_offset: offset,
            acknowledge_types: vec![type_code],
            reason: reason.unwrap_or_default(),
            is_untried: self.kind == AcknowledgementKind::Return,
        }
    }
}

pub(super) fn has_renewal(acquired: &AcquiredRecords) -> bool {
    acquired.values().any(|acquired| acquired.kind == AcknowledgementKind::Renew)
}

/// Builds the acknowledgement batches of each partition. Adjacent offsets are merged into ranges at random; a
/// range has either one type for all offsets or one type per offset.
pub(super) fn by_partition(acquired: &AcquiredRecords, rng: &mut Rng) -> Vec<AcknowledgePartition> {
    let merge_permille = *rng.pick(&[0, 700, 1000]);
    let mut partitions: SortedMap<i32, Vec<AcknowledgementBatch>> = SortedMap::new();
    for ((partition, offset), acquired) in acquired {
        let (batches, batch) = (partitions.entry(*partition).or_default(), acquired.batch(*offset));
        match batches.last_mut() {
            Some(last)
                if last.last_offset + 1 == *offset
                    && last.is_untried == batch.is_untried
                    && rng.happens(merge_permille) =>
            {
                last.last_offset = *offset;
                last.acknowledge_types.extend(batch.acknowledge_types);
            }
            _ => batches.push(batch),
        }
    }
    for kinds in partitions.values_mut().flatten().map(|batch| &mut batch.acknowledge_types) {
        if kinds.iter().all(|kind| *kind == kinds[0]) {
            kinds.truncate(1);
        }
    }
    partitions
        .into_iter()
        .map(|(partition_index, acknowledgement_batches)| AcknowledgePartition {
            partition_index,
            acknowledgement_batches,
        })
        .collect()
}

/// Builds the partitions of a ShareFetch request: the acknowledgements for `acquired`, plus the `added`
/// partitions.
pub(super) fn fetch_partitions(
    acquired: &AcquiredRecords,
    added: &[i32],
    rng: &mut Rng,
) -> Vec<ShareFetchRequestFetchPartition> {
    let mut partitions: SortedMap<_, _> = added.iter().map(|partition| (*partition, Vec::new())).collect();
    partitions.extend(
        by_partition(acquired, rng)
            .into_iter()
            .map(|partition_acks| (partition_acks.partition_index, partition_acks.acknowledgement_batches)),
    );
    partitions
        .into_iter()
        .map(|(partition_index, acknowledgement_batches)| ShareFetchRequestFetchPartition {
            partition_index,
            acknowledgement_batches,
        })
        .collect()
}
