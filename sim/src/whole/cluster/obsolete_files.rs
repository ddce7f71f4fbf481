//! O120: a node deletes the files that its logs no longer need. O92 covers the directories of entire logs.
//!
//! Deletions are delayed, and retention continues in an idle cluster, so a single listing proves nothing. The
//! oracle lists each log's directory periodically after the faults, and reports a file that stays obsolete for
//! too long. It only reads state, and so changes no run.

use crate::shared::disk::{DiskFaults, SimDisk};
use crate::whole::client::SimWorld;
use crate::whole::machine::SimMachine;
use highwater_broker::storage::disk::Disk;
use highwater_broker::storage::log::{LOG_EXTENSION, Log, parse_file_name, parse_swap_name};
use highwater_core::ids::Offset;
use highwater_core::sorted::SortedMap;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::Instant;

/// The minimum time between two listings. A longer gap counts as only this much, because the driver may have
/// paused a node in it.
const LISTING_INTERVAL_MS: i64 = 200;

/// How long a deletion may take beyond its configured delays.
const GRACE_MS: i64 = 1500;

/// How long compaction may take to write one cleaned segment, even in the smallest steps.
const CLEANING_MS_MAX: i64 = 10_000;

/// Identifies a log by its node's id, that node's incarnation, and its directory.
type LogKey = (i32, [u8; 8], PathBuf);

/// For each tracked file of a log, by name, the milliseconds for which it has been obsolete. A file that is in
/// use has 0.
type ObsoleteTimes = SortedMap<String, i64>;

/// A file that has outlived its deletion delay.
#[derive(Debug, thiserror::Error)]
#[error("{path} has been obsolete for {obsolete_ms} ms; the log's segments start at {segment_bases:?}")]
struct OverdueFile {
    path: PathBuf,
    obsolete_ms: i64,
    segment_bases: Vec<Offset>,
}

/// Tracks for how long the files of all logs have been obsolete.
#[derive(Debug, Default)]
pub(super) struct ObsoleteFileOracle {
    next_listing_at: Option<Instant>,
    logs: SortedMap<LogKey, ObsoleteTimes>,
}

impl ObsoleteFileOracle {
    /// Lists the logs' directories if that is due, and reports overdue deletions.
    pub(super) fn poll(&mut self, world: &SimWorld, machines: &[SimMachine]) {
        let now = Instant::now();
        if self.next_listing_at.is_some_and(|at| now < at) {
            return;
        }
        self.next_listing_at = Some(now + Duration::from_millis(LISTING_INTERVAL_MS.unsigned_abs()));
        let mut previous = std::mem::take(&mut self.logs);
        for machine in machines {
            for listing in list_logs(machine) {
                let key = (machine.id(), machine.incarnation(), listing.dir.clone());
                match listing.check(&previous.remove(&key).unwrap_or_default()) {
                    Ok(times) => {
                        self.logs.insert(key, times);
                    }
                    Err(reason) => {
                        world.history().report_violation("O120", format!("node {}: {reason}", machine.id()));
                    }
                }
            }
        }
    }
}

/// Lists the partition logs and the metadata log of a node. Returns none while a fault may delay deletions.
fn list_logs(machine: &SimMachine) -> Vec<LogListing> {
    let disk = machine.disk();
    let is_healthy = !machine.is_suspended() && disk.faults() == DiskFaults::default();
    if !is_healthy {
        return Vec::new();
    }
    let Some(node) = machine.node() else { return Vec::new() };
    let check_interval_ms = node.broker_config().log_retention_check_interval_ms;
    let mut listings = Vec::new();
    for partition in node.partition_table().all() {
        let listing = partition.inspect(|_, log| LogListing::capture(disk, log, check_interval_ms));
        // `check_node` reports a partition that has panicked.
        listings.extend(listing.ok().flatten());
    }
    let metadata = node.controller().inspect(|quorum, log| {
        let kind = LogKind::Metadata { start: quorum.log_start().end };
        LogListing::capture(disk, log, 0).map(|listing| LogListing { kind, ..listing })
    });
    listings.extend(metadata.flatten());
    listings
}

/// The files in a log's directory, and the state that determines which of them the log needs.
#[derive(Debug)]
struct LogListing {
    kind: LogKind,
    dir: PathBuf,
    file_names: Vec<String>,
    /// The base offsets of the log's segments, in ascending order.
    segment_bases: Vec<Offset>,
    /// The longest time for which the settings let the files of a removed segment remain.
    delay_ms: i64,
    has_had_disk_errors: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogKind {
    Partition,
    /// The metadata log, which needs no snapshot that ends before `start`.
    Metadata {
        start: Offset,
    },
}

#[derive(Clone, Copy, Debug)]
enum FileStatus {
    InUse,
    /// The node must delete or rename the file within `delay_ms`.
    Obsolete {
        delay_ms: i64,
    },
    /// The file is obsolete, but a crash or a disk error may have interrupted its deletion, which the node does
    /// not retry. It counts only if the oracle has seen it in use.
    PossiblyOrphaned,
    /// No rule applies, as for the two producer snapshots and the copies of truncated records.
    Ignored,
}

impl LogListing {
    /// Returns `None` if the log has failed or its directory is gone. The node looks for removed segments every
    /// `check_interval_ms`.
    fn capture(disk: &SimDisk, log: &Log, check_interval_ms: i64) -> Option<Self> {
        if log.poison_cause().is_some() {
            return None;
        }
        Some(Self {
            kind: LogKind::Partition,
            dir: log.dir().to_owned(),
            file_names: disk.list(log.dir()).ok()?.into_iter().map(|entry| entry.name).collect(),
            segment_bases: log.segments().map(|segment| segment.base).collect(),
            delay_ms: log.config().file_delete_delay_ms.saturating_add(check_interval_ms),
            has_had_disk_errors: disk.may_have_failed_logs(),
        })
    }

    /// Advances the times of the `previous` listing by one interval. Fails if a deletion is overdue.
    fn check(&self, previous: &ObsoleteTimes) -> Result<ObsoleteTimes, OverdueFile> {
        let mut times = ObsoleteTimes::new();
        for name in &self.file_names {
            let previous_ms = previous.get(name).copied();
            let delay_ms = match self.status(name) {
                FileStatus::InUse => {
                    times.insert(name.clone(), 0);
                    continue;
                }
                FileStatus::Obsolete { delay_ms } => delay_ms,
                FileStatus::PossiblyOrphaned if previous_ms.is_some() => self.delay_ms,
                FileStatus::PossiblyOrphaned | FileStatus::Ignored => continue,
            };
            let obsolete_ms = previous_ms.unwrap_or(0) + LISTING_INTERVAL_MS;
            if obsolete_ms > delay_ms.saturating_add(GRACE_MS) {
                return Err(OverdueFile {
                    path: self.dir.join(name),
                    obsolete_ms,
                    segment_bases: self.segment_bases.clone(),
                });
            }
            times.insert(name.clone(), obsolete_ms);
        }
        Ok(times)
    }

    fn status(&self, name: &str) -> FileStatus {
        let Some((stem, extension)) = name.rsplit_once('.') else { return FileStatus::Ignored };
        match (extension, self.kind) {
            (LOG_EXTENSION | "index" | "txnindex", _) => match parse_file_name(name, extension) {
                Some(base) if self.segment_bases.binary_search(&base).is_ok() => FileStatus::InUse,
                // Both recovery and each retention check resume the deletion of a partition's segments.
                Some(_) if extension == LOG_EXTENSION && self.kind == LogKind::Partition => {
                    FileStatus::Obsolete { delay_ms: self.delay_ms }
                }
                Some(_) => FileStatus::PossiblyOrphaned,
                None => FileStatus::Ignored,
            },
            ("checkpoint", LogKind::Metadata { start }) => {
                match stem.split_once('-').and_then(|(end, _)| end.parse().ok()).map(Offset) {
                    Some(end) if end < start => FileStatus::PossiblyOrphaned,
                    Some(_) => FileStatus::InUse,
                    None => FileStatus::Ignored,
                }
            }
            // The files of a failed compaction may remain until the next start.
            ("cleaned", _) if !self.has_had_disk_errors => FileStatus::Obsolete { delay_ms: CLEANING_MS_MAX },
            _ if parse_swap_name(name).is_some() => FileStatus::Obsolete { delay_ms: 0 },
            _ => FileStatus::Ignored,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELAY_MS: i64 = 800;
    const OVERDUE_MS: i64 = DELAY_MS + GRACE_MS + LISTING_INTERVAL_MS;

    /// Returns a log with one segment at `base`. Its only file is named after offset 5, and ends in `suffix`.
    fn partition_log(base: i64, suffix: &str) -> LogListing {
        LogListing {
            kind: LogKind::Partition,
            dir: PathBuf::from("orders-0"),
            file_names: vec![format!("00000000000000000005{suffix}")],
            segment_bases: vec![Offset(base)],
            delay_ms: DELAY_MS,
            has_had_disk_errors: false,
        }
    }

    fn metadata_log(start: i64, suffix: &str) -> LogListing {
        LogListing { kind: LogKind::Metadata { start: Offset(start) }, ..partition_log(start, suffix) }
    }

    /// Whether the oracle accepts a log that has each listing in turn, for the given milliseconds.
    fn is_accepted(phases: &[(LogListing, i64)]) -> bool {
        phases
            .iter()
            .flat_map(|(listing, ms)| (0..*ms / LISTING_INTERVAL_MS).map(move |_| listing))
            .try_fold(ObsoleteTimes::new(), |times, listing| listing.check(&times))
            .is_ok()
    }

    #[test]
    fn a_removed_segment_may_remain_only_for_its_delay() {
        assert!(is_accepted(&[(partition_log(9, ".log"), DELAY_MS + GRACE_MS)]));
        assert!(!is_accepted(&[(partition_log(9, ".log"), OVERDUE_MS)]));
    }

    #[test]
    fn listed_segments_and_copies_of_truncated_records_may_remain() {
        assert!(is_accepted(&[(partition_log(5, ".log"), OVERDUE_MS)]));
        assert!(is_accepted(&[(partition_log(9, ".1000.truncated"), OVERDUE_MS)]));
    }

    #[test]
    fn a_possible_orphan_counts_only_if_it_was_seen_in_use() {
        for suffix in [".log", ".index", ".txnindex", "-0000000001.checkpoint"] {
            let phase = |start| (metadata_log(start, suffix), OVERDUE_MS);
            assert!(is_accepted(&[phase(5)]), "{suffix}");
            assert!(is_accepted(&[phase(9)]), "{suffix}");
            assert!(!is_accepted(&[phase(5), phase(9)]), "{suffix}");
        }
    }

    #[test]
    fn the_files_of_compaction_are_temporary() {
        let (cleaned, overdue_ms) = (|| partition_log(5, ".cleaned"), CLEANING_MS_MAX + OVERDUE_MS);
        assert!(is_accepted(&[(cleaned(), CLEANING_MS_MAX)]));
        assert!(!is_accepted(&[(cleaned(), overdue_ms)]));
        assert!(is_accepted(&[(LogListing { has_had_disk_errors: true, ..cleaned() }, overdue_ms)]));
        assert!(!is_accepted(&[(partition_log(5, "-00000000000000000009.swap"), OVERDUE_MS)]));
    }
}
