//! Plans the store mark: the random number that distinguishes this cluster, in an object store, from an earlier
//! cluster with the same id.

use super::{Controller, Plan};
use crate::metadata::records::Record;

impl Controller {
    /// Plans to record `random` as the store mark, the number that distinguishes this cluster in an object
    /// store from an earlier cluster with the same id. Plans nothing if the cluster already has a mark, or if
    /// its metadata level does not support tiering.
    pub fn plan_store_mark(&self, random: u64) -> Plan<()> {
        let is_needed = self.latest.supports_pointers() && self.latest.store_mark().is_none();
        let records = if is_needed { vec![Record::StoreMark { mark: random }] } else { Vec::new() };
        Plan { records, response: () }
    }
}
