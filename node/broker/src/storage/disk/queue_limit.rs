//! Decides how many bytes of writeback a device may have in flight.
//!
//! Every sync waits behind those bytes. So does every commit of the file system's journal, and an append to any
//! log waits for the commit of its inode. Too few bytes leave the device idle. Like TCP's BBR, the limit is
//! therefore a small multiple of the measured throughput times the lowest measured latency.

use super::device::WriteCounters;

const QUEUE_BYTES_MIN: u64 = 512 << 10;
/// The highest limit, which also applies to a device without statistics.
pub(super) const QUEUE_BYTES_MAX: u64 = 16 << 20;

/// The bounds on the time that the device needs for a full queue. The lower one bridges the interval between
/// two polls.
const QUEUE_MS_MIN: u64 = 4;
const QUEUE_MS_MAX: u64 = 64;

/// The busy time over which the throughput is averaged. Cloud volumes allow short bursts above their rate.
const THROUGHPUT_SAMPLE_MS: u64 = 250;

/// The average size from which requests count for the latency. A small write is faster than writeback can be.
const LARGE_REQUEST_BYTES_MIN: u64 = 64 << 10;

/// See the [module](self).
#[derive(Debug, Default)]
pub(super) struct QueueLimit {
    previous: Option<WriteCounters>,
    sample_start: Option<WriteCounters>,
    bytes_per_ms: u64,
    latency_ms_min: Option<u64>,
}

impl QueueLimit {
    /// Updates the measurements with the device's current `counters`, and returns the limit in bytes.
    pub(super) fn update(&mut self, counters: WriteCounters) -> u64 {
        let recent = counters.since(self.previous.replace(counters).unwrap_or(counters));
        if let Some(latency_ms) = recent.latency_ms.checked_div(recent.requests)
            && recent.bytes / recent.requests >= LARGE_REQUEST_BYTES_MIN
        {
            self.latency_ms_min = Some(self.latency_ms_min.unwrap_or(latency_ms).min(latency_ms));
        }
        let sample = counters.since(*self.sample_start.get_or_insert(counters));
        if sample.busy_ms >= THROUGHPUT_SAMPLE_MS {
            self.bytes_per_ms = sample.bytes / sample.busy_ms;
            self.sample_start = Some(counters);
        }
        // While only the limit restricts the throughput, this factor doubles it with each sample.
        let queue_ms = self.latency_ms_min.unwrap_or(0).saturating_mul(2).clamp(QUEUE_MS_MIN, QUEUE_MS_MAX);
        self.bytes_per_ms.saturating_mul(queue_ms).clamp(QUEUE_BYTES_MIN, QUEUE_BYTES_MAX)
    }
}

impl WriteCounters {
    /// The kernel's times wrap at 32 bits. A difference across a wrap is huge, which lowers the limit for one sample.
    const fn since(self, earlier: Self) -> Self {
        Self {
            requests: self.requests.wrapping_sub(earlier.requests),
            bytes: self.bytes.wrapping_sub(earlier.bytes),
            latency_ms: self.latency_ms.wrapping_sub(earlier.latency_ms),
            busy_ms: self.busy_ms.wrapping_sub(earlier.busy_ms),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Keeps the queue of a model device full for ten seconds, and returns the last limit.
    fn settled_limit(latency_ms: u64, bytes_per_ms: u64) -> u64 {
        let mut limit = QueueLimit::default();
        // The busy time wraps during the run.
        let mut counters = WriteCounters { busy_ms: u64::from(u32::MAX) - 100, ..WriteCounters::default() };
        limit.update(counters);
        // One small write completes instantly.
        counters.requests += 1;
        counters.bytes += 4096;
        while counters.latency_ms < 10_000 {
            let bytes = limit.update(counters);
            let elapsed_ms = latency_ms.max(bytes.div_ceil(bytes_per_ms));
            counters.requests += 1;
            counters.bytes += bytes;
            counters.latency_ms += elapsed_ms;
            counters.busy_ms = (counters.busy_ms + elapsed_ms) % (1 << 32);
        }
        limit.update(counters)
    }

    #[test]
    fn limit_saturates_a_device_without_a_long_queue() {
        for (device, latency_ms, bytes_per_ms) in
            [("cloud volume", 1, 125_000), ("NVMe", 1, 3_000_000), ("network storage", 15, 400_000)]
        {
            let queue_ms = settled_limit(latency_ms, bytes_per_ms) / bytes_per_ms;
            assert!((latency_ms..=(2 * latency_ms).max(10)).contains(&queue_ms), "{device}: {queue_ms} ms");
        }
    }
}
