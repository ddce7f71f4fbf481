//! The oracles of the mirror (O77 to O81). For the mirrored topic they replace the usual record of committed
//! batches, which does not allow for logs that are truncated on purpose.

use super::COPIED;
use super::source::{BatchName, FIRST_ID, Source, name_of};
use crate::direct::env::Env;
use crate::direct::node::Node;
use crate::direct::node::cell::Cell;
use crate::direct::oracles::truth::Complaint;
use highwater_core::batch::{BatchHeader, Content, Marker};
use highwater_core::ids::{LeaderEpoch, Offset, TopicId};
use highwater_core::metadata::MetadataImage;
use highwater_core::replica::is_promoted;
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::status::{CopyState, Reports, Stop};

#[derive(Debug, Default)]
pub(super) struct Oracles {
    /// For each cell number, the cell's latest leader epoch at the last check, and the offset up to which its
    /// log has been checked.
    cursors: SortedMap<u64, (LeaderEpoch, Offset)>,
}

fn cells<'a>(image: &MetadataImage, nodes: &'a [Node]) -> impl Iterator<Item = (usize, &'a Cell)> + use<'a> {
    let id = image.topic(COPIED).map_or(TopicId::ZERO, |topic| topic.id);
    let all = nodes.iter().flat_map(|node| node.cells().map(|cell| (node.index + 1, cell)));
    all.filter(move |(_, cell)| cell.id().topic_id == id)
}

fn about(node: usize, cell: &Cell, why: &str) -> String {
    format!("{COPIED}-{} on node {node}: {why}", cell.id().partition)
}

impl Oracles {
    /// Checks the batches that each replica has committed since the previous check (O77, O78).
    pub(super) fn look(&mut self, env: &mut Env, nodes: &[Node], source: &Source) {
        for (node, cell) in cells(&env.truth.image, nodes) {
            let (epoch, end) =
                (cell.replica().epochs().latest(), cell.replica().high_watermark().min(cell.log().end()));
            let from = match self.cursors.insert(cell.number, (epoch, end)) {
                Some((before, judged)) if before == epoch && judged == end => continue,
                Some((before, judged)) if before == epoch && judged < end => judged,
                _ => Offset::ZERO,
            };
            env.truth
                .judge("O77", check_copied(cell, source, from, end).map_err(|why| about(node, cell, &why)));
            // The check of aborted transactions scans the log from its start, so run it only occasionally.
            if cell.replica().leader_epoch().is_some() && (from == Offset::ZERO || end.0 % 16 == 0) {
                env.truth.judge("O78", check_committed_read(cell).map_err(|why| about(node, cell, &why)));
            }
        }
    }
}

/// Checks L13: each partition that has stopped copying reports a reason that is actually true.
pub(super) fn judge_stops(env: &mut Env, nodes: &[Node], source: &Source, reports: &Reports) {
    for (node, cell) in cells(&env.truth.image, nodes) {
        let report =
            reports.get(&cell.id()).filter(|it| cell.replica().leader_epoch() == Some(it.leader_epoch));
        let Some(CopyState::Stopped(stop)) = report.map(|report| &report.state) else { continue };
        let is_true = match stop {
            Stop::Diverged(at) => {
                let first = cell.log().batches().nth(cell.log().position(*at));
                let name = first.map(|batch| name_of(cell.id().partition.0, batch.header()));
                name.is_none_or(|name| source.lost.contains(&name))
            }
            Stop::Recreated => source.id != FIRST_ID,
            Stop::Deleted | Stop::Unreadable(..) | Stop::Outdated(_) | Stop::Overtaken(_) => false,
        };
        if !is_true {
            env.truth.complain(
                "L13",
                about(node, cell, &format!("it has stopped, and it is not true that {stop}")),
            );
        }
    }
}

/// Checks O77: each copied batch existed at the source, and has the same predecessor as it had there.
fn check_copied(cell: &Cell, source: &Source, from: Offset, end: Offset) -> Result<(), String> {
    let partition = cell.id().partition.0;
    let mut before: Option<&BatchHeader> = None;
    let headers =
        cell.log().batches().skip(cell.log().position(from).saturating_sub(1)).map(|batch| batch.header());
    for batch in headers.take_while(|batch| batch.next_offset() <= end && !is_promoted(batch.leader_epoch)) {
        let parent = source.parents.get(&name_of(partition, batch));
        let parent = parent.ok_or_else(|| format!("the source never had {batch:?}"))?;
        // The copier cannot compare batches that the source has deleted.
        let was_comparable = batch.base_offset > source.deleted_before[partition as usize];
        if was_comparable && before.is_some_and(|before| Some(before.crc) != *parent) {
            return Err(format!("{batch:?} follows {before:?}, which it never did at the source"));
        }
        before = Some(batch);
    }
    Ok(())
}

/// Checks O78: with the last stable offset and the list of aborted transactions, a read-committed consumer sees
/// exactly the transactional batches that have a commit marker.
fn check_committed_read(cell: &Cell) -> Result<(), String> {
    let (replica, log) = (cell.replica(), cell.log());
    let stable = replica.last_stable_offset();
    if replica.next_offset() != log.end() || replica.producers_snapshot().is_none() {
        return Ok(()); // The log on disk lags behind the replica's state.
    }
    let aborted = replica.producers().aborted().within(replica.log_start(), stable);
    let mut next_markers = SortedMap::new();
    for stored in log.batches().rev().filter(|stored| stored.header().attributes.is_transactional()) {
        let batch = stored.header();
        if let Content::Marker(marker, _) = stored.batch.content {
            next_markers.insert(batch.producer_id, marker);
        } else if batch.base_offset >= replica.log_start() && batch.next_offset() <= stable {
            let is_skipped = aborted.iter().any(|it| {
                it.producer_id == batch.producer_id
                    && (it.first_offset..it.last_offset).contains(&batch.last_offset())
            });
            let marker = next_markers.get(&batch.producer_id).copied();
            if marker != Some(if is_skipped { Marker::Abort } else { Marker::Commit }) {
                return Err(format!(
                    "{batch:?} is stable, has the marker {marker:?}, and readers skip it: {is_skipped}"
                ));
            }
        }
    }
    Ok(())
}

/// Checks the final state of every replica after the target's producers have finished (O78 to O81).
pub(super) fn audit(
    env: &Env,
    nodes: &[Node],
    source: &Source,
    acked: &[BatchName],
    fails_over: bool,
) -> Result<(), Complaint> {
    for (node, cell) in cells(&env.truth.image, nodes) {
        let (replica, partition) = (cell.replica(), cell.id().partition.0);
        let complaint = |oracle, why: String| Err((oracle, about(node, cell, &why)));
        let headers = || cell.log().batches().map(|batch| batch.header());
        let held = SortedSet::from_iter(headers().map(|batch| name_of(partition, batch)));

        let acked = Vec::from_iter(acked.iter().filter(|name| name.0 == partition));
        if let Some(missing) = acked.iter().find(|name| !held.contains(**name)) {
            return complaint("O80", format!("{missing:?} was acknowledged but is missing"));
        }
        let own = headers().filter(|it| is_promoted(it.leader_epoch) && !it.attributes.is_control()).count();
        if own != acked.len() {
            return complaint(
                "O80",
                format!("it has {own} batches of the target's producers, which wrote {}", acked.len()),
            );
        }
        if replica.last_stable_offset() < replica.log_end() {
            return complaint(
                "O81",
                format!("it is stable up to {} of {}", replica.last_stable_offset(), replica.log_end()),
            );
        }
        check_committed_read(cell).or_else(|why| complaint("O78", why))?;
        if fails_over {
            continue;
        }
        let log = &source.logs[partition as usize];
        let mut kept =
            log.batches.iter().map(|batch| &batch.header).filter(|batch| batch.next_offset() > log.start);
        if let Some(missing) = kept.find(|batch| !held.contains(&name_of(partition, batch))) {
            return complaint("O79", format!("it is promoted, and lacks {missing:?}"));
        }
    }
    let partitions = env.truth.image.topic(COPIED).map_or(0, |topic| topic.partitions.len());
    if !fails_over && partitions != source.logs.len() {
        return Err((
            "O79",
            format!("{COPIED} is promoted with {partitions} of {} partitions", source.logs.len()),
        ));
    }
    Ok(())
}
