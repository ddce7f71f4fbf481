//! Decides which small chunks a leader merges. A slow partition uploads a chunk in every interval, so without merging
//! the cost of a restore would grow with the partition's age instead of its size.

use super::UploaderContext;
use crate::manifest::ManifestEntry;
use highwater_core::ids::Offset;
use highwater_core::tier::ManifestPointer;

/// The number of new chunks after which a leader looks for chunks to merge.
const CHUNKS_PER_CHECK: u64 = 8;

/// The maximum size of a merged chunk. Above it, a request's transfer time outweighs its latency.
const MERGED_BYTES_MAX: u64 = 4 << 20;

/// Up to this size, writing a chunk again costs no more than the request itself.
const TINY_BYTES: u64 = 64 << 10;

/// Retention deletes entire chunks, so a merged chunk spans at most this fraction of a retention limit.
const RETENTION_DIVISOR: u32 = 8;

/// The longest time that a merged chunk spans. Consumer lag in seconds is only as precise as a chunk.
const WINDOW_MS_MAX: i64 = 24 * 3_600_000;

/// The bounds within which [`plan_merge`] selects chunks.
#[derive(Clone, Copy, Debug)]
pub(super) struct MergeLimits {
    /// The first offset from which the local log has the same batches as the store.
    pub(super) start: Offset,
    pub(super) bytes_max: u64,
    /// The length of the fixed time windows whose boundaries no merge crosses.
    pub(super) window_ms: i64,
}

impl MergeLimits {
    pub(super) fn from_context(context: &UploaderContext<'_>) -> Self {
        let UploaderContext { replica, settings, log, .. } = *context;
        let mut start = replica.local_start().max(replica.pointer().start);
        // The log cleaner never modifies the active segment.
        if log.was_cleaned()
            && let Some(active) = log.segments().last()
        {
            start = start.max(active.base_offset);
        }
        let retained_bytes = settings.retention.size_bytes_max.unwrap_or(u64::MAX);
        Self {
            start,
            bytes_max: MERGED_BYTES_MAX
                .min(settings.chunk_bytes as u64)
                .min(retained_bytes / u64::from(RETENTION_DIVISOR)),
            window_ms: (settings.retention.age_ms_max.unwrap_or(i64::MAX) / i64::from(RETENTION_DIVISOR))
                .clamp(1, WINDOW_MS_MAX),
        }
    }
}

/// Returns the longest run of at least two adjacent chunks that is worth merging.
///
/// Unless the result is tiny, it must be at least twice as large as its largest part. The number of times that a
/// record is written again is therefore logarithmic in `limits.bytes_max`.
pub(super) fn plan_merge<'a>(
    entries: &'a [ManifestEntry],
    limits: &MergeLimits,
) -> Option<&'a [ManifestEntry]> {
    let window = |entry: &ManifestEntry| entry.retention_timestamp.0.div_euclid(limits.window_ms);
    let mut best: &[ManifestEntry] = &[];
    for (first, first_entry) in entries.iter().enumerate().filter(|(_, entry)| entry.start >= limits.start) {
        let mut total = 0;
        let mut largest = 0;
        for (last, entry) in entries.iter().enumerate().skip(first) {
            total += entry.bytes;
            largest = entry.bytes.max(largest);
            let has_batches = entry.is_chunk() && entry.bytes > 0;
            if !has_batches || total > limits.bytes_max || window(entry) != window(first_entry) {
                break;
            }
            let is_worthwhile = total <= TINY_BYTES || total >= 2 * largest;
            if is_worthwhile && last - first >= best.len() {
                best = &entries[first..=last];
            }
        }
    }
    (best.len() >= 2).then_some(best)
}

/// Decides from the pointers alone when reading the manifest for a merge is worth a request.
#[derive(Debug, Default)]
pub(super) struct MergeSchedule {
    /// The totals of the last observed pointer.
    chunks: u64,
    bytes: u64,
    /// The number of small chunks that were added since a job last found nothing to merge.
    small_chunks: u64,
}

impl MergeSchedule {
    pub(super) fn observe(&mut self, pointer: &ManifestPointer, chunk_bytes: usize) {
        let added = pointer.chunks.saturating_sub(self.chunks);
        let small_bytes = MERGED_BYTES_MAX.min(chunk_bytes as u64) / 2;
        if pointer.bytes.saturating_sub(self.bytes) <= added.saturating_mul(small_bytes) {
            self.small_chunks += added;
        }
        self.chunks = pointer.chunks;
        self.bytes = pointer.bytes;
    }

    pub(super) const fn is_due(&self) -> bool {
        self.small_chunks >= CHUNKS_PER_CHECK
    }

    pub(super) const fn postpone(&mut self) {
        self.small_chunks = 0;
    }
}
