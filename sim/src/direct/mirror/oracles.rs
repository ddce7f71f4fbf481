//! The oracles of the mirror (O77 to O81). For the mirrored topic they replace the usual record of committed
//! batches, which does not allow for logs that are truncated on purpose.

use super::MIRRORED_TOPIC;
use super::source::{INITIAL_TOPIC_ID, SourceBatchId, SourceCluster, batch_id};
use crate::direct::env::SimEnv;
use crate::direct::node::Node;
use crate::direct::node::cell::SimPartitionCell;
use crate::direct::oracles::oracle_state::OracleFailure;
use highwater_core::batch::{BatchContent, BatchHeader, TransactionMarker};
use highwater_core::ids::{LeaderEpoch, Offset, TopicId};
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::is_promoted;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::status::{CopyState, MirrorStop, PartitionReports};

#[derive(Debug, Default)]
pub(super) struct MirrorOracles {
    /// For each replica instance, by its `instance_id`: its latest leader epoch at the last check, and the
    /// offset up to which its log has been checked.
    cursors: SortedMap<u64, (LeaderEpoch, Offset)>,
}

fn mirrored_cells<'a>(
    image: &MetadataImage,
    nodes: &'a [Node],
) -> impl Iterator<Item = (usize, &'a SimPartitionCell)> + use<'a> {
    let id = image.topic(MIRRORED_TOPIC).map_or(TopicId::ZERO, |topic| topic.id);
    let all = nodes.iter().flat_map(|node| node.cells().map(|cell| (node.index + 1, cell)));
    all.filter(move |(_, cell)| cell.id().topic_id == id)
}

fn format_violation(node: usize, cell: &SimPartitionCell, reason: &str) -> String {
    format!("{MIRRORED_TOPIC}-{} on node {node}: {reason}", cell.id().partition)
}

impl MirrorOracles {
    /// Checks that the batches that each replica of the mirrored topic has committed since the previous check
    /// match the source's (O77). On leaders, occasionally also checks that a `read_committed` consumer would
    /// see exactly the committed transactions (O78).
    pub(super) fn check_new_commits(&mut self, env: &mut SimEnv, nodes: &[Node], source: &SourceCluster) {
        for (node, cell) in mirrored_cells(&env.oracle_state.image, nodes) {
            let (epoch, end) =
                (cell.replica().epochs().latest(), cell.replica().high_watermark().min(cell.log().end()));
            let from = match self.cursors.insert(cell.instance_id, (epoch, end)) {
                Some((previous_epoch, checked)) if previous_epoch == epoch && checked == end => continue,
                Some((previous_epoch, checked)) if previous_epoch == epoch && checked < end => checked,
                _ => Offset::ZERO,
            };
            env.oracle_state.check(
                "O77",
                check_copied(cell, source, from, end).map_err(|reason| format_violation(node, cell, &reason)),
            );
            // The check of aborted transactions scans the log from its start, so run it only occasionally.
            if cell.replica().leader_epoch().is_some() && (from == Offset::ZERO || end.0 % 16 == 0) {
                env.oracle_state.check(
                    "O78",
                    check_committed_read(cell).map_err(|reason| format_violation(node, cell, &reason)),
                );
            }
        }
    }
}

/// Checks L13: each mirrored partition whose current leader reports that it has stopped copying gives a reason
/// that is actually true.
pub(super) fn check_stops(
    env: &mut SimEnv,
    nodes: &[Node],
    source: &SourceCluster,
    reports: &PartitionReports,
) {
    for (node, cell) in mirrored_cells(&env.oracle_state.image, nodes) {
        let report = reports
            .get(&cell.id())
            .filter(|candidate| cell.replica().leader_epoch() == Some(candidate.leader_epoch));
        let Some(CopyState::Stopped(stop)) = report.map(|report| &report.state) else { continue };
        let is_justified = match stop {
            MirrorStop::Diverged(offset) => {
                let first = cell.log().batches().nth(cell.log().position(*offset));
                let id = first.map(|batch| batch_id(cell.id().partition.0, batch.header()));
                id.is_none_or(|id| source.lost.contains(&id))
            }
            MirrorStop::Recreated => source.topic_id != INITIAL_TOPIC_ID,
            MirrorStop::Deleted
            | MirrorStop::Unreadable(..)
            | MirrorStop::Outdated(_)
            | MirrorStop::Overtaken(_) => false,
        };
        if !is_justified {
            env.oracle_state.report_violation(
                "L13",
                format_violation(node, cell, &format!("it has stopped, and it is not true that {stop}")),
            );
        }
    }
}

/// Checks O77 for the copied batches between `from` and `end`: each existed at the source, and has the same
/// predecessor as it had there, unless the source has deleted that predecessor.
fn check_copied(
    cell: &SimPartitionCell,
    source: &SourceCluster,
    from: Offset,
    end: Offset,
) -> Result<(), String> {
    let partition = cell.id().partition.0;
    let mut previous: Option<&BatchHeader> = None;
    let headers =
        cell.log().batches().skip(cell.log().position(from).saturating_sub(1)).map(|batch| batch.header());
    for batch in headers.take_while(|batch| batch.next_offset() <= end && !is_promoted(batch.leader_epoch)) {
        let parent = source.predecessors.get(&batch_id(partition, batch));
        let parent = parent.ok_or_else(|| format!("the source never had {batch:?}"))?;
        // The copier cannot compare batches that the source has deleted.
        let was_comparable = batch.base_offset > source.deleted_before[partition as usize];
        if was_comparable && previous.is_some_and(|previous| Some(previous.crc) != *parent) {
            return Err(format!("{batch:?} follows {previous:?}, which it never did at the source"));
        }
        previous = Some(batch);
    }
    Ok(())
}

/// Checks O78: with the last stable offset and the list of aborted transactions, a `read_committed` consumer of
/// this replica sees exactly the transactional batches that have a commit marker. Skips the check while the log
/// on disk lags behind the replica's state.
fn check_committed_read(cell: &SimPartitionCell) -> Result<(), String> {
    let (replica, log) = (cell.replica(), cell.log());
    let stable = replica.last_stable_offset();
    if replica.next_offset() != log.end() || replica.producers_snapshot().is_none() {
        return Ok(()); // The log on disk lags behind the replica's state.
    }
    let aborted = replica.producers().aborted().overlapping(replica.log_start(), stable);
    let mut next_markers = SortedMap::new();
    for stored in log.batches().rev().filter(|stored| stored.header().attributes.is_transactional()) {
        let batch = stored.header();
        if let BatchContent::Marker(marker, _) = stored.batch.content {
            next_markers.insert(batch.producer_id, marker);
        } else if batch.base_offset >= replica.log_start() && batch.next_offset() <= stable {
            let is_skipped = aborted.iter().any(|transaction| {
                transaction.producer_id == batch.producer_id
                    && (transaction.first_offset..transaction.last_offset).contains(&batch.last_offset())
            });
            let marker = next_markers.get(&batch.producer_id).copied();
            if marker != Some(if is_skipped { TransactionMarker::Abort } else { TransactionMarker::Commit }) {
                return Err(format!(
                    "{batch:?} is stable, has the marker {marker:?}, and readers skip it: {is_skipped}"
                ));
            }
        }
    }
    Ok(())
}

/// Checks the final state of every replica of the mirrored topic after the target's producers have finished:
///
/// - The log holds each batch in `acked`, and no other batch of those producers (O80).
/// - No transaction is open (O81).
/// - A `read_committed` consumer sees exactly the committed transactions (O78).
/// - Unless `is_failover`, the target has every partition and retained batch of the source (O79).
pub(super) fn audit(
    env: &SimEnv,
    nodes: &[Node],
    source: &SourceCluster,
    acked: &[SourceBatchId],
    is_failover: bool,
) -> Result<(), OracleFailure> {
    for (node, cell) in mirrored_cells(&env.oracle_state.image, nodes) {
        let (replica, partition) = (cell.replica(), cell.id().partition.0);
        let violation = |oracle, reason: String| Err((oracle, format_violation(node, cell, &reason)));
        let headers = || cell.log().batches().map(|batch| batch.header());
        let present = SortedSet::from_iter(headers().map(|batch| batch_id(partition, batch)));

        let acked = Vec::from_iter(acked.iter().filter(|id| id.0 == partition));
        if let Some(missing) = acked.iter().find(|id| !present.contains(**id)) {
            return violation("O80", format!("{missing:?} was acknowledged but is missing"));
        }
        let target_batches = headers()
            .filter(|header| is_promoted(header.leader_epoch) && !header.attributes.is_control())
            .count();
        if target_batches != acked.len() {
            return violation(
                "O80",
                format!(
                    "it has {target_batches} batches of the target's producers, which wrote {}",
                    acked.len()
                ),
            );
        }
        if replica.last_stable_offset() < replica.log_end() {
            return violation(
                "O81",
                format!("it is stable up to {} of {}", replica.last_stable_offset(), replica.log_end()),
            );
        }
        check_committed_read(cell).or_else(|reason| violation("O78", reason))?;
        if is_failover {
            continue;
        }
        let log = &source.logs[partition as usize];
        let mut retained =
            log.batches.iter().map(|batch| &batch.header).filter(|batch| batch.next_offset() > log.start);
        if let Some(missing) = retained.find(|batch| !present.contains(&batch_id(partition, batch))) {
            return violation("O79", format!("it is promoted, and lacks {missing:?}"));
        }
    }
    let partitions = env.oracle_state.image.topic(MIRRORED_TOPIC).map_or(0, |topic| topic.partitions.len());
    if !is_failover && partitions != source.logs.len() {
        return Err((
            "O79",
            format!("{MIRRORED_TOPIC} is promoted with {partitions} of {} partitions", source.logs.len()),
        ));
    }
    Ok(())
}
