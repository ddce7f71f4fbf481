//! Destroys a part of a partition's only replica while its node is down, which exceeds the fault budget (O62).
//!
//! The node must count the damage. It must either serve all other records and name the lost offsets, or keep the
//! partition offline and its segments unchanged until the operator has decided.

use super::super::data_dir::{DataDirFiles, RECOVERY_POINTS_FILE, path_of};
use super::super::edit;
use super::super::files::LogFiles;
use crate::shared::tier::StoreOutage;
use crate::whole::cluster::disaster::CHECKPOINT_MS;
use crate::whole::cluster::disaster_run::DisasterRun;
use crate::whole::machine::CrashKind;
use crate::whole::workload::disaster_client::DisasterClient;
use highwater_core::sorted::SortedMap;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// A way in which the only replica is damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LastCopyDamage {
    RemoveLog,
    Shorten,
    /// Removes the last batch, which is not flushed, after a restart that has emptied `log-ends`.
    ShortenIdleLog,
    RemoveFirstSegment,
    RemoveMiddleSegment,
    EmptyMiddleSegment,
    /// Truncates a sealed segment between two batches.
    ShortenMiddleSegment,
    DamageUnindexedBatch,
    RaiseEpoch,
    MisplaceIndex,
}

impl LastCopyDamage {
    const fn affects_middle_segment(self) -> bool {
        matches!(self, Self::RemoveMiddleSegment | Self::EmptyMiddleSegment | Self::ShortenMiddleSegment)
    }
}

const ALL_DAMAGE: [LastCopyDamage; 10] = [
    LastCopyDamage::RemoveLog,
    LastCopyDamage::Shorten,
    LastCopyDamage::ShortenIdleLog,
    LastCopyDamage::RemoveFirstSegment,
    LastCopyDamage::RemoveMiddleSegment,
    LastCopyDamage::EmptyMiddleSegment,
    LastCopyDamage::ShortenMiddleSegment,
    LastCopyDamage::DamageUnindexedBatch,
    LastCopyDamage::RaiseEpoch,
    LastCopyDamage::MisplaceIndex,
];

/// The number of kinds of damage that a random audit applies, each to a new topic.
const RANDOM_ROUNDS: usize = 3;

/// The state in which a node must leave a damaged last copy.
#[derive(Clone, Debug)]
enum ExpectedOutcome {
    Online(SurvivingLog),
    /// The partition stays offline, so that no offset is reused and no gap is hidden. If only its end
    /// is missing, `remaining_end` is the offset at which the log continues once the operator accepts the loss.
    Offline {
        remaining_end: Option<i64>,
    },
}

/// The part of a damaged log that a node must serve.
#[derive(Clone, Debug)]
struct SurvivingLog {
    /// The offsets before `end` that no reader may receive.
    destroyed: Range<i64>,
    /// The offsets that the node may report as lost. They include `destroyed`.
    may_be_lost: Range<i64>,
    /// The offset that the next record gets.
    end: i64,
}

impl SurvivingLog {
    fn with_gap(gap: Range<i64>, end: i64) -> Self {
        Self { destroyed: gap.clone(), may_be_lost: gap, end }
    }

    fn ending_at(end: i64) -> Self {
        Self::with_gap(0..0, end)
    }
}

fn is_segment(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "log")
}

impl DisasterRun<'_> {
    pub(in crate::whole::cluster) async fn lose_last_copy_in_every_way(&mut self) -> Option<()> {
        for damage in ALL_DAMAGE {
            self.lose_last_copy(damage).await?;
        }
        Some(())
    }

    pub(super) async fn lose_last_copy_in_random_ways(&mut self) -> Option<()> {
        for _ in 0..RANDOM_ROUNDS {
            let damage = *self.rng.pick(&ALL_DAMAGE);
            self.lose_last_copy(damage).await?;
        }
        Some(())
    }

    async fn lose_last_copy(&mut self, damage: LastCopyDamage) -> Option<()> {
        let should_flush = damage != LastCopyDamage::ShortenIdleLog && self.rng.happens(500);
        self.set_store_outage(Some(StoreOutage::Unreachable));
        let (client, indexes) = self.create_topic(1, should_flush).await?;
        let index = indexes[0];
        let topic = client.topic.clone();
        let client = self.run_client(client.write(4)).await?;
        self.cluster.run_for(CHECKPOINT_MS).await;
        if damage == LastCopyDamage::ShortenIdleLog {
            self.restart_without_log_ends(index).await?;
            self.cluster.crash(index, CrashKind::Kill);
        } else {
            self.stop_or_kill(index).await;
        }
        let intact_files = self.log_contents(index, &client);
        let before_damage = self.cluster.machines[index].snapshot_storage();
        let outcome =
            self.damage_last_copy(index, &client, damage).expect("the log has three sealed segments");
        self.cluster
            .world
            .record_key_event(format_args!("{damage:?} of the last copy: expecting {outcome:?}"));
        self.cluster.record_damaged_last_copy(index, topic.key(0));
        let damaged_files = self.log_contents(index, &client);
        self.start_and_register(index).await?;

        let (client, log) = match outcome {
            ExpectedOutcome::Online(log) => {
                let client = self.expect_survivors(index, client, &log).await?;
                if damage.affects_middle_segment() && self.rng.happens(500) {
                    self.put_segments_back(index, &intact_files).await?;
                    (client, SurvivingLog::ending_at(log.end))
                } else {
                    (client, log)
                }
            }
            ExpectedOutcome::Offline { remaining_end } => {
                self.expect_offline(index, &client, &damaged_files).await?;
                if damage == LastCopyDamage::MisplaceIndex {
                    // This operator gives the topic up.
                    return self.delete_topic(&topic).await;
                }
                let log = self.repair_last_copy(index, &client, remaining_end, &intact_files).await?;
                (client, log)
            }
        };
        let client = self.expect_continuation(index, client, &log).await?;
        if log.may_be_lost.is_empty() {
            // After an unclean start, the node's other partitions may wait for the store.
            self.set_store_outage(None);
            // The log has grown again, so the earlier checkpoint lies within it but describes other batches.
            self.cluster.record_usable_last_copy(topic.key(0));
            self.cluster.crash(index, CrashKind::Kill);
            self.cluster.machine(index).roll_back_checkpoints(&before_damage);
            self.start_and_register(index).await?;
            self.expect_recovery(client).await?;
        }
        self.delete_topic(&topic).await
    }

    /// Restarts the node at `index` without the end offsets that it has recorded, as after a reboot that lost
    /// nothing. The node must record them again, although it appends nothing.
    async fn restart_without_log_ends(&mut self, index: usize) -> Option<()> {
        self.cluster.crash(index, CrashKind::Kill);
        DataDirFiles(self.cluster.machines[index].disk()).clear_log_ends().expect("the disk has no faults");
        self.start_and_register(index).await?;
        self.cluster.await_health().await;
        Some(())
    }

    fn log_contents(&self, index: usize, client: &DisasterClient) -> SortedMap<PathBuf, Vec<u8>> {
        let disk = self.cluster.machines[index].disk();
        edit::read_tree(disk, LogFiles::of_partition(disk, &client.topic.name, 0).dir())
    }

    /// Applies `damage` to the files of the stopped node at `index`, and returns the model's outcome.
    fn damage_last_copy(
        &mut self,
        index: usize,
        client: &DisasterClient,
        damage: LastCopyDamage,
    ) -> io::Result<ExpectedOutcome> {
        use ExpectedOutcome::{Offline, Online};
        let disk = self.cluster.machines[index].disk();
        let files = LogFiles::of_partition(disk, &client.topic.name, 0);
        let flushed = DataDirFiles(disk).recovery_point(client.topic.key(0)).flushed.0;
        let segments = files.sealed_segments()?;
        let mut batches = files.batches()?;
        let last = batches.pop().ok_or(io::ErrorKind::NotFound)?;
        let end = last.offsets.end;
        let cut_at = |cut: i64| Offline { remaining_end: Some(cut) };
        let middle = edit::pick(&mut self.rng, &segments[1..])?;
        Ok(match damage {
            LastCopyDamage::RemoveLog if flushed < end => files.remove().map(|()| cut_at(0))?,
            LastCopyDamage::RemoveLog => {
                files.remove().map(|()| Online(SurvivingLog::with_gap(0..flushed, flushed)))?
            }
            LastCopyDamage::Shorten => cut_at(files.shorten(&mut self.rng)?),
            LastCopyDamage::ShortenIdleLog => {
                files.truncate_at(&last).map(|()| cut_at(last.offsets.start))?
            }
            LastCopyDamage::RemoveFirstSegment => {
                files.remove_segment(&segments[0])?;
                Online(SurvivingLog::with_gap(segments[0].offsets.clone(), end))
            }
            LastCopyDamage::RemoveMiddleSegment => {
                files.remove_segment(middle)?;
                Online(SurvivingLog::with_gap(middle.offsets.clone(), end))
            }
            LastCopyDamage::EmptyMiddleSegment => {
                files.empty_segment(middle, &mut self.rng)?;
                Online(SurvivingLog::with_gap(middle.offsets.clone(), end))
            }
            LastCopyDamage::ShortenMiddleSegment => {
                batches.retain(|batch| middle.offsets.contains(&batch.offsets.start));
                let batch = edit::pick(&mut self.rng, &batches)?;
                files.truncate_at(batch)?;
                Online(SurvivingLog::with_gap(batch.offsets.start..middle.offsets.end, end))
            }
            LastCopyDamage::MisplaceIndex => {
                files.misplace_index(&segments[0], middle).map(|()| Offline { remaining_end: None })?
            }
            LastCopyDamage::DamageUnindexedBatch => {
                let batch = edit::pick(&mut self.rng, &batches)?;
                files.damage_unindexed(batch, &mut self.rng)?;
                if self.rng.happens(300) && DataDirFiles(disk).has_all_topic_ids() {
                    // The node must not take the damage for the result of a power loss.
                    DataDirFiles(disk).damage_recovery_points(&mut self.rng)?;
                }
                Online(SurvivingLog::with_gap(batch.offsets.clone(), end))
            }
            LastCopyDamage::RaiseEpoch => {
                batches.retain(|batch| middle.offsets.contains(&batch.offsets.start));
                let batch = edit::pick(&mut self.rng, &batches)?;
                files.raise_epoch(batch)?;
                Online(SurvivingLog {
                    destroyed: batch.offsets.clone(),
                    may_be_lost: middle.offsets.clone(),
                    end,
                })
            }
        })
    }

    /// Checks that the node at `index` serves exactly `log`, and reports the loss to readers and in its metrics.
    async fn expect_survivors(
        &mut self,
        index: usize,
        mut client: DisasterClient,
        log: &SurvivingLog,
    ) -> Option<DisasterClient> {
        client.acked.split_off(&log.end);
        let client = self.expect_loss_reported(client, &log.may_be_lost).await?;
        let (client, surviving) = self.run_client(client.read()).await?;
        let wrong = surviving.values.keys().find(|it| log.destroyed.contains(it) || **it >= log.end);
        self.check(
            wrong.is_none(),
            format_args!("offset {wrong:?} is served, although only {log:?} is left"),
        )?;
        self.check(
            self.damage_count(index) > 0,
            format_args!("only {log:?} is left, but no damage is counted"),
        )?;
        if !log.destroyed.is_empty() {
            self.expect_damage_reported(index, client.topic.key(0))?;
        }
        Some(client)
    }

    /// Checks that the node at `index` counts the damage, rejects records, and has changed no segment.
    async fn expect_offline(
        &mut self,
        index: usize,
        client: &DisasterClient,
        damaged_files: &SortedMap<PathBuf, Vec<u8>>,
    ) -> Option<()> {
        let writer = self.topic_client(&client.topic);
        let offset = self.cluster.await_task(self.clients.spawn(writer.try_write(Vec::new()))).await?;
        let is_offline = offset.is_none() && self.replica(index, client.topic.key(0)).is_none();
        self.check(is_offline, "a log that lacks flushed records is in use, and nothing marks the gap")?;
        self.check(self.damage_count(index) > 0, "a log is offline, but no damage is counted")?;
        let files = self.log_contents(index, client);
        let mut segments = damaged_files.iter().filter(|(path, _)| is_segment(path));
        let is_unchanged = segments.all(|(path, contents)| files.get(path) == Some(contents));
        self.check(is_unchanged, "a node has changed a segment of the last copy that it does not open")
    }

    /// Does what the manual advises for an offline log: puts the intact files back, or accepts the loss of the
    /// log's end by removing `recovery-points`. Returns the log that the restarted node must serve.
    async fn repair_last_copy(
        &mut self,
        index: usize,
        client: &DisasterClient,
        remaining_end: Option<i64>,
        intact_files: &SortedMap<PathBuf, Vec<u8>>,
    ) -> Option<SurvivingLog> {
        self.stop_or_kill(index).await;
        let disk = self.cluster.machines[index].disk();
        let end = match remaining_end {
            Some(end) if self.rng.happens(700) && DataDirFiles(disk).has_all_topic_ids() => {
                edit::remove(disk, &path_of(RECOVERY_POINTS_FILE)).expect("the file exists");
                end
            }
            _ => {
                let restored =
                    intact_files.iter().try_for_each(|(path, bytes)| edit::write(disk, path, bytes));
                restored.expect("the log's directory exists");
                client.acked.last_key_value()?.0 + 1
            }
        };
        self.start_and_register(index).await?;
        Some(SurvivingLog::ending_at(end))
    }

    /// Restarts the node at `index` with the intact segment files, but with the indexes that it has now.
    async fn put_segments_back(
        &mut self,
        index: usize,
        intact_files: &SortedMap<PathBuf, Vec<u8>>,
    ) -> Option<()> {
        self.cluster.stop(index).await;
        let disk = self.cluster.machines[index].disk();
        for (path, bytes) in intact_files.iter().filter(|(path, _)| is_segment(path)) {
            edit::write(disk, path, bytes).expect("the log's directory exists");
        }
        self.start_and_register(index).await
    }

    /// Checks that a further restart changes nothing about `log`, and that new records continue at its end.
    async fn expect_continuation(
        &mut self,
        index: usize,
        mut client: DisasterClient,
        log: &SurvivingLog,
    ) -> Option<DisasterClient> {
        if self.rng.happens(500) {
            self.stop_or_kill(index).await;
            self.start_and_register(index).await?;
            let is_counted_again = log.may_be_lost.is_empty() && self.damage_count(index) > 0;
            self.check(!is_counted_again, "a log without a gap still counts as damaged after a restart")?;
        }
        client.acked.split_off(&log.end);
        let client = self.run_client(client.write(20)).await?;
        let next = client.acked.range(log.end..).next().map(|(offset, _)| *offset);
        self.check(next == Some(log.end), format_args!("{log:?} continues at offset {next:?}"))?;
        self.expect_loss_reported(client, &log.may_be_lost).await
    }
}
