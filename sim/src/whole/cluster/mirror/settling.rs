//! The settling phase of a mirror run. After the faults, each partition must catch up or have stopped for a
//! valid reason (L13). The copy must then equal its source (O77).

use super::features::SHORT_TOMBSTONE_RETENTION_MS;
use super::history::{ClusterSide, MigrationContext, MigrationStage, MirrorPartition};
use super::source_operator::{self, MIN_ISR};
use super::writers::TARGET_KEY_PREFIX;
use super::{COMPACTED, ClusterPair, LIVENESS_TIMEOUT, LOSSY, TOPICS, operator};
use crate::shared::check::dump::{DumpedBatch, LogDump};
use bytes::Bytes;
use highwater_core::batch::{BatchContent, TransactionMarker};
use highwater_core::ids::Offset;
use highwater_core::ids::ProducerId;
use highwater_core::metadata::ConfigResource;
use highwater_core::sorted::SortedMap;
use highwater_mirror::message::{MirrorControlReply, MirrorControlRequest};
use highwater_mirror::status::{CopyState, MirrorStatus, MirrorStop, PartitionReport};
use std::sync::Arc;
use tokio::time::Instant;

impl ClusterPair {
    pub(super) async fn settle(&mut self) -> Option<()> {
        self.source.heal().await;
        self.target.heal().await;
        self.enter_stage(MigrationStage::Settling).await?;
        // The copy of the `LOSSY` topic also requires only one in-sync replica. If that replica has lost its
        // disk, only an unclean election restores a leader.
        if self.target.budget.has_lost_disk() {
            let client = self.client(ClusterSide::Target, "elector");
            self.spawn(
                MigrationStage::PreparingCutover,
                source_operator::elect_unclean(
                    client,
                    self.migration.clone(),
                    MigrationStage::PreparingCutover,
                ),
            );
        }
        self.source.await_health().await;
        self.heal_target().await?;
        let raise_min_isr = source_operator::raise_min_isr(self.client(ClusterSide::Source, "operator"));
        self.await_task("the change of min.insync.replicas", self.clients.spawn(raise_min_isr)).await?;
        // The source may still abort an expired transaction that has no records, which appends a marker.
        loop {
            self.await_catch_up().await?;
            let copied_ends = self.source_ends();
            self.await_copied_policies().await?;
            self.target.await_convergence().await;
            if self.source_ends() == copied_ends {
                break;
            }
        }
        self.target.compare_logs();
        for topic_partition in self.source.mirror_partitions() {
            self.migration.record_verdict(
                "O77",
                self.check_equal(topic_partition).map_err(|reason| format!("{topic_partition:?}: {reason}")),
            );
        }
        self.check_no_violation()
    }

    /// Returns the end offset of each mirrored partition at the source, if it has a leader.
    fn source_ends(&self) -> Vec<Option<Offset>> {
        let end =
            |partition| self.source.leader_of(partition)?.1.inspect(|replica, _| replica.log_end()).ok();
        self.source.mirror_partitions().into_iter().map(end).collect()
    }

    /// Waits until the target has copied everything from the source, and reports a violation of L13 (a mirror
    /// catches up) after `LIVENESS_TIMEOUT`. Sends `resume --truncate` if a topic is paused, or if partitions
    /// have stopped and all others have caught up.
    async fn await_catch_up(&mut self) -> Option<()> {
        let deadline = Instant::now() + LIVENESS_TIMEOUT;
        loop {
            let reply = self.run_command(MirrorControlRequest::Status { name: None }).await?;
            let MirrorControlReply::Status(statuses) = reply else {
                panic!("unexpected reply to `status`: {reply:?}")
            };
            let status = statuses.first().expect("the mirror has not been deleted");
            let reason = match self.stopped_partitions(status) {
                Ok(stops) if stops.is_empty() => {
                    let reports =
                        status.topics.iter().flat_map(|it| &it.partitions).flat_map(|it| &it.report);
                    let missed = reports.filter(|report| report.missed > 0).count() as u64;
                    self.migration.update_totals(|totals| totals.missed += missed);
                    return Some(());
                }
                Ok(stops) => {
                    stops.iter().for_each(|(_, stop)| count_stop(&self.migration, stop));
                    self.resume_and_truncate().await?;
                    format!("`resume --truncate` does not help: {stops:?}")
                }
                Err(_) if status.topics.iter().any(|topic| topic.is_paused) => {
                    self.resume_and_truncate().await?;
                    "the mirror stays paused".to_owned()
                }
                Err(reason) => reason,
            };
            if Instant::now() > deadline {
                self.migration
                    .report_violation("L13", format_args!("{LIVENESS_TIMEOUT:?} after the faults: {reason}"));
            }
            self.advance(250).await?;
        }
    }

    async fn resume_and_truncate(&mut self) -> Option<()> {
        let reply = self.run_command(operator::truncate_command()).await?;
        operator::check_resume_reply(&self.migration, &reply);
        Some(())
    }

    /// Returns the partitions that the mirror has stopped copying for a reason that the run explains, such as a
    /// diverged log or a recreated source topic (see `is_valid_stop`). Returns an error if any other partition
    /// has not caught up. If none has stopped, also returns an error until the target's topic metadata matches
    /// the source's.
    fn stopped_partitions(
        &self,
        status: &MirrorStatus,
    ) -> Result<Vec<(MirrorPartition, MirrorStop)>, String> {
        let mut stops = Vec::new();
        let mut missing_partition = None;
        for topic_partition in self.source.mirror_partitions() {
            let topic = status.topics.iter().find(|topic| topic.name == topic_partition.0);
            let partition = topic.and_then(|topic| topic.partitions.get(topic_partition.1 as usize));
            // While a copy has diverged, the mirror may withhold new partitions until the operator truncates it.
            let Some(partition) = partition else {
                missing_partition = Some(topic_partition);
                continue;
            };
            let report = partition.report.as_ref().ok_or_else(|| {
                format!("no broker reports on {topic_partition:?}; {:?}", status.sync_failure)
            })?;
            match &report.state {
                CopyState::Stopped(stop) if self.is_valid_stop(topic_partition, report, stop)? => {
                    stops.push((topic_partition, stop.clone()));
                }
                CopyState::Copying if self.has_caught_up(topic_partition, report) => {}
                _ => {
                    let LogDump { start, end, .. } = self.source.leader_log(topic_partition)?;
                    return Err(format!(
                        "{topic_partition:?} spans {start} to {end} at the source, and its report is {report:?}"
                    ));
                }
            }
        }
        if stops.is_empty() {
            if let Some(partition) = missing_partition {
                return Err(format!("the target lacks {partition:?}; {:?}", status.sync_failure));
            }
            self.check_metadata_copied()?;
        }
        Ok(stops)
    }

    fn has_caught_up(&self, topic_partition: MirrorPartition, report: &PartitionReport) -> bool {
        let Some((_, partition)) = self.source.leader_of(topic_partition) else { return false };
        let is_caught_up = partition.inspect(|source, _| {
            let has_no_open_transaction = source.last_stable_offset() == source.log_end();
            let follows_start = self.migration.features.is_keep_longer || report.start >= source.log_start();
            has_no_open_transaction && follows_start && report.committed == Some(source.log_end())
        });
        is_caught_up.unwrap_or(false)
    }

    fn check_metadata_copied(&self) -> Result<(), String> {
        if let Some(name) = TOPICS.into_iter().find(|name| self.has_source_id_mismatch(name)) {
            return Err(format!("{name} is not the copy of the source's current topic, and has not stopped"));
        }
        let image = self.target.newest_image().unwrap_or_default();
        let lossy_config = image.topic(LOSSY).map(|topic| image.config(&ConfigResource::Topic(topic.id)));
        match lossy_config.and_then(|settings| settings.get(MIN_ISR)) {
            Some(value) if value == "2" => Ok(()),
            other => Err(format!("{MIN_ISR} of {LOSSY} is 2 at the source, and {other:?} at the target")),
        }
    }

    fn has_source_id_mismatch(&self, name: &str) -> bool {
        let [target, source] = [&self.target, &self.source].map(|it| it.newest_image().unwrap_or_default());
        let copy = target.topic(name).and_then(|topic| target.mirrors().topic(topic.id));
        copy.map(|copy| copy.source_id) != source.topic(name).map(|topic| topic.id)
    }

    fn is_valid_stop(
        &self,
        topic_partition: MirrorPartition,
        report: &PartitionReport,
        stop: &MirrorStop,
    ) -> Result<bool, String> {
        Ok(match stop {
            MirrorStop::Diverged(offset) => {
                let (target_log, source_log) =
                    (self.target.leader_log(topic_partition)?, self.source.leader_log(topic_partition)?);
                let first = target_log.batches.iter().find(|batch| batch.header.next_offset() > *offset);
                topic_partition.0 == LOSSY && first.is_none_or(|batch| !has_batch(&source_log, batch))
            }
            MirrorStop::Recreated => self.has_source_id_mismatch(topic_partition.0),
            MirrorStop::Outdated(_) => {
                topic_partition.0 == COMPACTED
                    && self.migration.features.tombstone_retention_ms == SHORT_TOMBSTONE_RETENTION_MS
            }
            MirrorStop::Overtaken(offset) => {
                let was_deleted = offset.0 < self.migration.copy_oracle().source_start(topic_partition);
                self.migration.features.is_keep_longer && was_deleted && !report.open_transactions.is_empty()
            }
            // By now all source topics exist again, and the source has no corrupt batch.
            MirrorStop::Deleted | MirrorStop::Unreadable(..) => false,
        })
    }

    /// Checks that each target replica of a partition has the same batches as the source's leader. For the
    /// compacted topic, compares only the last committed record of each key.
    fn check_equal(&self, topic_partition: MirrorPartition) -> Result<(), String> {
        let source_log = self.source.leader_log(topic_partition)?;
        // A new leader of the source may not know of a deletion that made the mirror skip records.
        let deleted_before = self.migration.copy_oracle().source_start(topic_partition);
        for replica in self.target.replicas_of(topic_partition)? {
            let verdict = if topic_partition.0 == COMPACTED {
                check_same_keys(&replica.log, &source_log)
            } else {
                check_same_batches(&replica.log, &source_log, deleted_before)
            };
            verdict.map_err(|reason| format!("node {}: {reason}", replica.node))?;
        }
        Ok(())
    }
}

fn count_stop(migration: &MigrationContext, stop: &MirrorStop) {
    migration.update_totals(|totals| match stop {
        MirrorStop::Diverged(_) => totals.diverged += 1,
        MirrorStop::Recreated => totals.recreated += 1,
        MirrorStop::Outdated(_) => totals.outdated += 1,
        MirrorStop::Overtaken(_) => totals.overtaken += 1,
        MirrorStop::Deleted | MirrorStop::Unreadable(..) => {}
    });
}

fn has_batch(log: &LogDump, batch: &DumpedBatch) -> bool {
    let offset = batch.header.base_offset.0;
    log.batches_within(offset..offset + 1).iter().any(|other| other.header.crc == batch.header.crc)
}

/// Checks that two logs contain the same batches, starting at the largest of `from` and their start offsets.
fn check_same_batches(target: &LogDump, source: &LogDump, from: i64) -> Result<(), String> {
    let common_range = target.start.max(source.start).max(from)..i64::MAX;
    for (log, other, name) in [(target, source, "the source"), (source, target, "the copy")] {
        if let Some(batch) =
            log.batches_within(common_range.clone()).iter().find(|batch| !has_batch(other, batch))
        {
            return Err(format!("{name} lacks {:?}, and the partition has not stopped", batch.header));
        }
    }
    Ok(())
}

/// Checks that each key written at the source has the same last committed record in both compacted logs. The
/// batches may differ, because each cluster compacts independently.
pub(super) fn check_same_keys(target: &LogDump, source: &LogDump) -> Result<(), String> {
    let (target_keys, source_keys) = (live_keys(target), live_keys(source));
    match target_keys
        .keys()
        .chain(source_keys.keys())
        .find(|key| target_keys.get(*key) != source_keys.get(*key))
    {
        Some(key) => Err(format!(
            "{key:?} is at {:?} at the target, and at {:?} at the source",
            target_keys.get(key),
            source_keys.get(key)
        )),
        None => Ok(()),
    }
}

/// Returns the offset of the last committed record of each key that was written at the source. Omits keys whose
/// last committed record is a tombstone.
fn live_keys(log: &LogDump) -> SortedMap<Bytes, i64> {
    let mut open: SortedMap<ProducerId, Vec<&Arc<DumpedBatch>>> = SortedMap::new();
    let mut committed = Vec::new();
    for batch in &log.batches {
        let producer = batch.header.producer_id;
        match BatchContent::from_batch(&batch.header, &batch.bytes) {
            BatchContent::Records if batch.header.attributes.is_transactional() => {
                open.entry(producer).or_default().push(batch);
            }
            BatchContent::Records => committed.push(batch),
            BatchContent::Marker(TransactionMarker::Commit, _) => {
                committed.extend(open.remove(&producer).unwrap_or_default());
            }
            BatchContent::Marker(TransactionMarker::Abort, _) | BatchContent::OtherControl => {
                drop(open.remove(&producer));
            }
        }
    }
    committed.sort_by_key(|batch| batch.header.base_offset);
    let mut live = SortedMap::new();
    for (key, offset, is_tombstone) in committed.into_iter().flat_map(|batch| &batch.keys) {
        if *is_tombstone {
            live.remove(key);
        } else if !key.starts_with(TARGET_KEY_PREFIX.as_bytes()) {
            live.insert(key.clone(), *offset);
        }
    }
    live
}
