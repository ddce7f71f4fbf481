//! Finds the batches from which a share group can acquire records, with their offsets and storage locations.

use crate::partition::{Partition, PlannedFetch};
use crate::storage::log::{BatchHeaderReader, FileRegion};
use bytes::Bytes;
use highwater_core::batch::{BatchHeader, complete_batches};
use highwater_core::ids::Offset;
use highwater_core::replica::{AbortedBatches, AbortedTxn};
use highwater_core::share::AcquiredRange;
use highwater_tier::cold::ColdBatches;
use std::io;

/// The location of one or more complete record batches.
#[derive(Clone, Debug)]
pub(crate) enum BatchLocation {
    /// The batches are in this region of a local segment file.
    File(FileRegion),
    /// The batches are these bytes of a block that was read from the object store.
    Cold(Bytes),
}

impl BatchLocation {
    pub(crate) const fn cold_mut(&mut self) -> Option<&mut Bytes> {
        match self {
            Self::File(_) => None,
            Self::Cold(bytes) => Some(bytes),
        }
    }

    pub(crate) const fn size_bytes(&self) -> usize {
        match self {
            Self::File(region) => region.len,
            Self::Cold(bytes) => bytes.len(),
        }
    }
}

/// The offset range and location of one record batch.
#[derive(Clone, Debug)]
pub(super) struct LocatedBatch {
    /// The batch's base offset.
    pub(super) first: Offset,
    pub(super) last: Offset,
    location: BatchLocation,
}

/// The result of scanning a read for a share group: the deliverable batches and the gaps between them.
#[derive(Debug, Default)]
pub(super) struct ScannedBatches {
    /// The batches that contain deliverable records.
    pub(super) batches: Vec<LocatedBatch>,
    /// The inclusive offset ranges without deliverable records: gaps in the log, control batches and aborted
    /// batches.
    pub(super) missing: Vec<(Offset, Offset)>,
}

/// Splits a planned read of the local log into deliverable batches and offset ranges without records. Starts at
/// offset `from`, and stops once the deliverable batches cover at least `offsets_max` offsets.
///
/// Verifies the batches that it has scanned. A share consumer rejects a corrupt batch instead of fetching it
/// again, so the group would skip records that another replica still has.
pub(super) fn scan_local_batches(
    partition: &Partition,
    fetched: &PlannedFetch,
    from: Offset,
    offsets_max: usize,
) -> io::Result<ScannedBatches> {
    let regions = &fetched.plan.regions;
    let mut classifier = BatchClassifier::new(from, &fetched.aborted);
    let scanned_regions = classifier.classify_regions(regions, offsets_max);
    // A damaged header ends the scan with an error, or makes the first batch look incomplete.
    let regions_to_verify =
        scanned_regions.as_ref().ok().filter(|scanned| !scanned.is_empty()).unwrap_or(regions);
    partition.read_verified(regions_to_verify)?;
    scanned_regions.map(|_| classifier.scanned)
}

/// Splits the batches that were read from the object store into deliverable batches and offset ranges without
/// records, starting at offset `from`.
pub(super) fn scan_cold_batches(batches: &ColdBatches, from: Offset) -> ScannedBatches {
    let mut classifier = BatchClassifier::new(from, &batches.aborted);
    for (header, batch) in complete_batches(batches.bytes.clone()) {
        classifier.classify(&header, BatchLocation::Cold(batch));
    }
    classifier.scanned
}

/// Separates the batches with deliverable records from the offset ranges without any.
struct BatchClassifier {
    from: Offset,
    aborted: AbortedBatches,
    /// The offset after the last batch classified so far.
    next_offset: Offset,
    /// The number of offsets that the deliverable batches cover so far. Offsets before the start offset of the
    /// scan do not count.
    offset_count: usize,
    scanned: ScannedBatches,
}

impl BatchClassifier {
    fn new(from: Offset, aborted: &[AbortedTxn]) -> Self {
        Self {
            from,
            aborted: AbortedBatches::from_transactions(aborted),
            next_offset: from,
            offset_count: 0,
            scanned: ScannedBatches::default(),
        }
    }

    /// Classifies the batches in `regions` by their headers, until the deliverable ones cover `offsets_max`
    /// offsets. Returns the regions that the classified batches occupy.
    fn classify_regions(
        &mut self,
        regions: &[FileRegion],
        offsets_max: usize,
    ) -> io::Result<Vec<FileRegion>> {
        let mut classified = Vec::new();
        for region in regions {
            let mut headers = BatchHeaderReader::new(region);
            let mut len = 0;
            while self.offset_count < offsets_max
                && let Some((header, batch)) = headers.next()?
            {
                len += batch.len;
                self.classify(&header, BatchLocation::File(batch));
            }
            if len > 0 {
                classified.push(region.slice(0, len));
            }
            // If a damaged length hid the rest of this region, the next region's batches would make the hidden
            // ones look like a gap left by compaction.
            if len < region.len {
                break;
            }
        }
        Ok(classified)
    }

    fn classify(&mut self, header: &BatchHeader, location: BatchLocation) {
        let (first, last) = (header.base_offset, header.next_offset().plus(-1));
        if self.next_offset < first {
            self.scanned.missing.push((self.next_offset, first.plus(-1)));
        }
        if header.attributes.is_control() || self.aborted.contains(header) {
            self.scanned.missing.push((first, last));
        } else if last >= self.from {
            self.offset_count += usize::try_from(last.0 - first.max(self.from).0 + 1).unwrap_or(0);
            self.scanned.batches.push(LocatedBatch { first, last, location });
        }
        self.next_offset = self.next_offset.max(last.plus(1));
    }
}

/// Returns the locations of the batches that contain the acquired records. Adjacent regions of a file are
/// merged.
pub(super) fn locations_of_acquired(
    batches: &[LocatedBatch],
    acquired: &[AcquiredRange],
) -> Vec<BatchLocation> {
    let mut locations: Vec<BatchLocation> = Vec::new();
    let mut acquired = acquired.iter().peekable();
    for batch in batches {
        while acquired.next_if(|range| range.last < batch.first).is_some() {}
        if acquired.peek().is_none_or(|range| range.first > batch.last) {
            continue;
        }
        match (locations.last_mut(), &batch.location) {
            (Some(BatchLocation::File(previous)), BatchLocation::File(region))
                if previous.is_followed_by(region) =>
            {
                previous.len += region.len;
            }
            _ => locations.push(batch.location.clone()),
        }
    }
    locations
}

impl FileRegion {
    fn is_followed_by(&self, next: &Self) -> bool {
        std::sync::Arc::ptr_eq(&self.file, &next.file) && self.from + self.len as u64 == next.from
    }
}
