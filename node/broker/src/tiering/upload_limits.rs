//! The limits on chunk memory, concurrent requests and upload rate that a node's uploaders share.

use highwater_core::config::TieringConfig;
use highwater_core::time::Instant;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The number of semaphore permits that represent the entire upload memory or request limit. Each user acquires
/// a fraction of them, because the limits' settings can change while permits are held.
const PERMITS_TOTAL: u32 = 1 << 16;

/// The limits on memory, concurrent requests and bandwidth that all uploaders of a node share. Each limit
/// serves its waiters in FIFO order.
#[derive(Debug)]
pub(super) struct UploadLimits {
    memory: Arc<Semaphore>,
    requests: Arc<Semaphore>,
    /// The time at which the bytes reserved so far will have been sent at the configured upload rate.
    throttled_until: Mutex<Instant>,
}

impl UploadLimits {
    pub(super) fn new() -> Self {
        let new_semaphore = || Arc::new(Semaphore::new(PERMITS_TOTAL as usize));
        Self {
            memory: new_semaphore(),
            requests: new_semaphore(),
            throttled_until: Mutex::new(Instant::ZERO),
        }
    }

    /// Waits for `bytes` of upload memory for one chunk. A chunk that exceeds the limit acquires all of the
    /// memory, and so is uploaded alone.
    pub(super) async fn acquire_memory(&self, bytes: usize, config: &TieringConfig) -> OwnedSemaphorePermit {
        acquire_fraction(&self.memory, bytes, config.upload_memory_bytes).await
    }

    /// Waits for a permit to send one more concurrent request to the store.
    pub(super) async fn acquire_request(&self, config: &TieringConfig) -> OwnedSemaphorePermit {
        acquire_fraction(&self.requests, 1, config.uploads_max).await
    }

    /// Charges `bytes` to the upload rate limit (KIP-956), and returns the time at which they may be sent.
    pub(super) fn reserve_bandwidth(&self, now: Instant, bytes: usize, config: &TieringConfig) -> Instant {
        let mut throttled_until = self.throttled_until.lock();
        let Some(rate) = config.copy_bytes_per_second else {
            *throttled_until = now;
            return now;
        };
        let send_at = now.max(*throttled_until);
        *throttled_until = send_at + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
        send_at
    }
}

/// Acquires the number of permits that corresponds to the fraction `part / total`, at least one and at most
/// all.
async fn acquire_fraction(semaphore: &Arc<Semaphore>, part: usize, total: usize) -> OwnedSemaphorePermit {
    let count = (part as u64).saturating_mul(PERMITS_TOTAL.into()) / total.max(1) as u64;
    let count = u32::try_from(count).unwrap_or(PERMITS_TOTAL).clamp(1, PERMITS_TOTAL);
    semaphore.clone().acquire_many_owned(count).await.expect("the semaphore is never closed")
}
