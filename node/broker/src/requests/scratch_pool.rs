//! A pool of scratch memory for validating compressed batches, reused across requests.
//!
//! A zstd decoder allocates megabytes up front. One decoder per connection would cost that much for every idle
//! producer, so the node pools them. The pool never grows beyond the number of threads that validate
//! concurrently.

use bytes::Bytes;
use highwater_core::batch::{
    BatchError, DecompressionScratch, ValidBatch, ValidationRules, validate_borrowing,
};
use parking_lot::Mutex;

/// A pool of idle scratch buffers and decoders for validating compressed batches.
#[derive(Debug, Default)]
pub(crate) struct ScratchPool(Mutex<Vec<DecompressionScratch>>);

impl ScratchPool {
    /// Validates a produced batch. The pool's lock is not held during validation, and an uncompressed batch
    /// never takes it.
    pub(crate) fn validate(&self, bytes: Bytes, rules: &ValidationRules) -> Result<ValidBatch, BatchError> {
        let mut borrowed = None;
        let checked =
            validate_borrowing(|| borrowed.insert(self.0.lock().pop().unwrap_or_default()), bytes, rules);
        if let Some(scratch) = borrowed {
            self.0.lock().push(scratch);
        }
        checked
    }
}
