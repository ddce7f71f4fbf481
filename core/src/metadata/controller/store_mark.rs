//! The random number by which an object store tells this cluster from an earlier one with the same id.

use super::{Controller, Plan};
use crate::metadata::records::Record;

impl Controller {
    /// Plans the cluster's mark, unless it has one or its level is too low.
    pub fn plan_store_mark(&self, random: u64) -> Plan<()> {
        let is_wanted = self.latest.takes_pointers() && self.latest.store_mark().is_none();
        let records = if is_wanted { vec![Record::StoreMark { mark: random }] } else { Vec::new() };
        Plan { records, response: () }
    }
}
