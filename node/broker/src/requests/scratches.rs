//! Memory for checking compressed batches, kept from request to request.
//!
//! A zstd decoder allocates megabytes before its first byte. One for each connection would cost that much for every idle
//! producer, so the node lends them out. It never has more than it has threads that check at the same moment.

use bytes::Bytes;
use highwater_core::batch::{BatchError, Rules, Scratch, ValidBatch, validate_borrowing};
use highwater_core::sync::Mutex;

/// Those that nobody uses now.
#[derive(Debug, Default)]
pub(crate) struct Scratches(Mutex<Vec<Scratch>>);

impl Scratches {
    /// Checks a produced batch. No lock is held meanwhile, and a plain batch takes none.
    pub(crate) fn validate(&self, bytes: Bytes, rules: &Rules) -> Result<ValidBatch, BatchError> {
        let mut lent = None;
        let checked =
            validate_borrowing(|| lent.insert(self.0.lock().pop().unwrap_or_default()), bytes, rules);
        if let Some(scratch) = lent {
            self.0.lock().push(scratch);
        }
        checked
    }
}
