//! The last phase of a mirror run: all target nodes restart, and every replica is checked. Each replica must
//! contain the records that the target acknowledged (O80) and, after `promote`, those that the source
//! acknowledged (O79). No copied transaction may stay open (O81).

use super::groups::{LATE, SLOW};
use super::history::{ClusterSide, MigrationStage, MirrorPartition};
use super::operator::MIRROR;
use super::settling::check_same_keys;
use super::{COMPACTED, ClusterPair, NODES, ORDERS, RETAINED};
use crate::shared::check::dump::LogDump;
use crate::whole::machine::CrashKind;
use highwater_core::batch::BatchContent;
use highwater_core::replica::{FAILOVER_COORDINATOR, is_promoted};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::message::MirrorControlRequest;

impl ClusterPair {
    pub(super) async fn audit(&mut self) -> Option<()> {
        self.await_condition("L13", &Self::check_clients_progress).await?;
        self.enter_stage(MigrationStage::Finished).await?;
        if self.rng.happens(500) {
            self.run_command(MirrorControlRequest::Delete { name: MIRROR.to_owned(), delete_topics: false })
                .await?;
        }
        self.await_condition("O81", &Self::check_no_transaction_is_open).await?;
        self.target.compare_logs();
        self.target.await_idle().await;
        (0..NODES).for_each(|index| self.target.crash_if_running(index, CrashKind::Kill));
        self.heal_target().await?;
        self.await_condition("O81", &Self::check_no_transaction_is_open).await?;
        self.target.await_convergence().await;
        self.target.compare_logs();
        for partition in self.target.mirror_partitions() {
            self.audit_partition(partition);
        }
        self.check_no_violation()
    }

    /// Checks that each target partition has acknowledged a record that a producer wrote to it directly, and
    /// that the groups `LATE` and `SLOW` have committed at the target. `SLOW` moves only after the mirror has
    /// copied the offsets that it committed at the source after the promotion.
    fn check_clients_progress(&self) -> Result<(), String> {
        let history = self.migration.history();
        if let Some(partition) = self
            .target
            .mirror_partitions()
            .into_iter()
            .find(|it| !history.acked.contains_key(&(ClusterSide::Target, *it)))
        {
            return Err(format!("{partition:?} has acknowledged no record since its promotion"));
        }
        match [LATE, SLOW].into_iter().find(|group| !history.moved_groups.contains(&(*group, (ORDERS, 0)))) {
            Some(group) => Err(format!("the group {group} has committed nothing at the target")),
            None => Ok(()),
        }
    }

    fn check_no_transaction_is_open(&self) -> Result<(), String> {
        for topic_partition in self.target.mirror_partitions() {
            let (_, partition) = self
                .target
                .leader_of(topic_partition)
                .ok_or_else(|| format!("{topic_partition:?} has no leader"))?;
            let ends = partition.inspect(|replica, _| (replica.last_stable_offset(), replica.log_end()));
            let (stable, end) = ends.map_err(|error| error.to_string())?;
            if stable < end {
                return Err(format!("{topic_partition:?} is stable up to {stable}, and ends at {end}"));
            }
        }
        Ok(())
    }

    fn audit_partition(&self, partition: MirrorPartition) {
        let replicas = match self.target.replicas_of(partition) {
            Ok(replicas) => replicas,
            Err(reason) => return self.migration.report_violation("O80", reason),
        };
        let was_promoted = !self.migration.history().is_failover;
        for replica in &replicas {
            let check_oracle = |oracle, verdict: Result<(), String>| {
                self.migration.record_verdict(
                    oracle,
                    verdict.map_err(|reason| format!("{partition:?} on node {}: {reason}", replica.node)),
                );
            };
            check_oracle("O80", self.check_acked(ClusterSide::Target, partition, &replica.log));
            check_oracle("O80", check_written_once(&replica.log));
            check_oracle("O81", check_copied_transactions_end(&replica.log));
            if was_promoted {
                check_oracle("O79", self.check_acked(ClusterSide::Source, partition, &replica.log));
            }
            if was_promoted && partition.0 == COMPACTED {
                check_oracle(
                    "O79",
                    self.source
                        .leader_log(partition)
                        .and_then(|source_log| check_same_keys(&replica.log, &source_log)),
                );
            }
        }
        self.count_edge_cases(&replicas[0].log);
    }

    /// Checks that `log`, a target replica's log, contains the records that the cluster `side` acknowledged and
    /// that consumers must receive (`MirrorHistory::acked`). Records that retention or DeleteRecords removed
    /// may be missing.
    fn check_acked(
        &self,
        side: ClusterSide,
        partition: MirrorPartition,
        log: &LogDump,
    ) -> Result<(), String> {
        let source_start = if side == ClusterSide::Source {
            self.migration.copy_oracle().source_start(partition)
        } else {
            0
        };
        let retention_start = if partition.0 == RETAINED { log.start } else { 0 };
        let records = SortedMap::from_iter(log.records().cloned());
        let history = self.migration.history();
        let Some(acked) = history.acked.get(&(side, partition)) else { return Ok(()) };
        match acked
            .range(source_start.max(retention_start)..)
            .find(|(offset, value)| records.get(*offset) != Some(*value))
        {
            Some((offset, value)) => Err(format!(
                "{side:?} has acknowledged {value:?} at offset {offset}, and the log has {:?}",
                records.get(offset)
            )),
            None => Ok(()),
        }
    }

    /// Counts two edge cases in the target replica's `log`, so that a seed sweep shows whether its runs cover
    /// them: a producer id that appears both in copied batches and after the promotion, and the abort markers
    /// that `failover` wrote.
    fn count_edge_cases(&self, log: &LogDump) {
        let producers = |is_after_promotion: bool| {
            let headers =
                log.batches.iter().map(|batch| &batch.header).filter(|it| !it.attributes.is_control());
            SortedSet::from_iter(
                headers
                    .filter(|it| is_promoted(it.leader_epoch) == is_after_promotion)
                    .map(|it| it.producer_id),
            )
        };
        let (copied, target_producers) = (producers(false), producers(true));
        let contents = log.batches.iter().map(|batch| BatchContent::from_batch(&batch.header, &batch.bytes));
        let aborted = contents
            .filter(|content| matches!(content, BatchContent::Marker(_, FAILOVER_COORDINATOR)))
            .count();
        self.migration.update_totals(|totals| {
            totals.collisions += u64::from(target_producers.iter().any(|id| copied.contains(id)));
            totals.aborted += aborted as u64;
        });
    }
}

/// Checks that no record written after the promotion appears twice in the log, even if its producer retried the
/// batch.
fn check_written_once(log: &LogDump) -> Result<(), String> {
    let mut seen = SortedMap::new();
    let target_batches = log
        .batches
        .iter()
        .filter(|it| is_promoted(it.header.leader_epoch) && !it.header.attributes.is_control());
    for (offset, value) in target_batches.flat_map(|batch| &batch.records) {
        if let Some(first) = seen.insert(value, offset) {
            return Err(format!("{value:?} is at the offsets {first} and {offset}"));
        }
    }
    Ok(())
}

/// Checks that each copied transaction has its marker before the first record that a producer wrote directly to
/// the target.
fn check_copied_transactions_end(log: &LogDump) -> Result<(), String> {
    let mut open = SortedMap::new();
    for batch in &log.batches {
        let header = &batch.header;
        if header.attributes.is_control() {
            open.remove(&header.producer_id);
        } else if is_promoted(header.leader_epoch) {
            break;
        } else if header.attributes.is_transactional() && header.record_count > 0 {
            open.entry(header.producer_id).or_insert(header.base_offset);
        }
    }
    match open.first_key_value() {
        Some((producer, offset)) => Err(format!(
            "the copied transaction of producer {producer} that starts at offset {offset} has no marker"
        )),
        None => Ok(()),
    }
}
