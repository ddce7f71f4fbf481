//! Detects a load that would store a key's older record after its newer one.
//!
//! After a topic has gained partitions, one key can have records in several of them. A dump orders records only
//! within each partition, so a load that merges those partitions could leave a stale value last.

use highwater_command_support::output::note;
use highwater_core::time::Timestamp;
use highwater_operations::CliError;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Limits the check's memory to about 40 MB.
const KEYS_MAX: usize = 1_000_000;

/// Where and when a dumped record was written.
#[derive(Clone, Copy)]
pub(super) struct Origin {
    pub(super) partition: i32,
    pub(super) timestamp: Timestamp,
}

#[derive(Default)]
pub(super) struct KeyOrderCheck {
    /// The origin of each key's previous record, by the hash of the key.
    previous: BTreeMap<u64, Origin>,
    has_reported_limit: bool,
}

impl KeyOrderCheck {
    /// Fails if the key's previous record is newer, and comes from another partition. Within one partition, the
    /// offsets define the order, whatever the timestamps are.
    pub(super) fn observe(&mut self, key: &[u8], origin: Origin) -> Result<(), CliError> {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        if self.previous.len() == KEYS_MAX && !self.previous.contains_key(&hash) {
            if !std::mem::replace(&mut self.has_reported_limit, true) {
                note(format!("the order of records is checked only for the first {KEYS_MAX} keys"));
            }
            return Ok(());
        }
        let Some(previous) = self.previous.insert(hash, origin) else { return Ok(()) };
        if previous.partition == origin.partition || previous.timestamp <= origin.timestamp {
            return Ok(());
        }
        Err(CliError::new(format!(
            "it comes from partition {}, and would follow a newer record with the same key from partition {}\n  \
             sort the dump with `jq -sc 'sort_by(.timestamp)[]'`, and load all of it into an empty topic, without --skip\n  \
             to accept the dump's order instead, remove the partition numbers with `jq -c 'del(.partition)'`",
            origin.partition, previous.partition
        )))
    }
}
