//! The faults that change a node's disk while the node is down, as a scenario schedules them.
//!
//! A scenario file lists them under `[[faults]]`, among the faults that both drivers share. They are a separate
//! type because they act on files, which only a cluster of full nodes has.

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

/// The key of a scenario file's fault schedule.
const FAULTS_KEY: &str = "faults";

/// A change to a node's disk. Each kind except `SnapshotDisk` first kills the node if it is running. The run's
/// seed selects the log, the file and the position.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum OfflineDiskFaultKind {
    /// Removes the directory of a partition that has records.
    RemoveLog,
    /// Truncates a segment of a partition's log, and removes all later segments.
    ShortenLog,
    /// Detaches the disk and mounts it again. The page cache gets a new identity, and unsynced writes may be
    /// lost.
    Remount,
    /// Takes the snapshot that a later `RollBackDisk` or `RollBackFiles` restores. The node keeps running.
    SnapshotDisk,
    /// Replaces the volume with its snapshot. The snapshot may lack the writes that were unsynced when it was
    /// taken, and the page cache gets a new identity.
    RollBackDisk,
    /// Restores the snapshot's files on the mounted volume, as `rsync` or a ZFS rollback does. The page cache
    /// keeps its identity.
    RollBackFiles,
    /// Flips a bit in a batch of the metadata log that the node replays at its start.
    DamageMetadataLog,
    /// Flips a bit in the newest metadata snapshot.
    DamageMetadataSnapshot,
}

/// A scheduled change to a node's disk. It follows the scenario's other faults that have the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OfflineDiskFault {
    /// The injection time, in milliseconds since the start of fault injection.
    pub at_ms: u64,
    pub kind: OfflineDiskFaultKind,
    /// The node's id.
    pub node: usize,
}

/// Removes the offline disk faults from the fault schedule of `scenario`, and returns them.
pub(super) fn extract(scenario: &mut Table) -> Result<Vec<OfflineDiskFault>, toml::de::Error> {
    let Some(Value::Array(faults)) = scenario.get_mut(FAULTS_KEY) else { return Ok(Vec::new()) };
    let is_offline_disk_fault = |fault: &mut Value| {
        fault.get("kind").is_some_and(|kind| kind.clone().try_into::<OfflineDiskFaultKind>().is_ok())
    };
    faults.extract_if(.., is_offline_disk_fault).map(Value::try_into).collect()
}

/// Appends `faults` to the fault schedule of `scenario`. This is the inverse of `extract`.
pub(super) fn insert(scenario: &mut Table, faults: &[OfflineDiskFault]) {
    if let Value::Array(schedule) = scenario.entry(FAULTS_KEY).or_insert_with(|| Value::Array(Vec::new())) {
        schedule.extend(faults.iter().map(|fault| Value::try_from(fault).expect("a fault is a TOML table")));
    }
}
