//! The settling phase of a mirror run. After the faults, each partition must catch up or have stopped for a
//! valid reason (L13). The copy must then equal its source (O77).

use super::ledger::{Migration, Place, Side, Stage};
use super::source_operator::{self, MIN_ISR};
use super::writers::OWN_KEY;
use super::{LOOSE, PATIENCE, PLACES, Pair, TOPICS, operator};
use crate::shared::check::dump::{DumpedBatch, LogDump};
use bytes::Bytes;
use highwater_core::batch::{Content, Marker};
use highwater_core::ids::ProducerId;
use highwater_core::metadata::ConfigResource;
use highwater_core::sorted::SortedMap;
use highwater_mirror::message::{Answer, Command};
use highwater_mirror::status::{CopyState, MirrorStatus, PartitionReport, Stop};
use std::sync::Arc;
use tokio::time::Instant;

impl Pair {
    pub(super) async fn settle(&mut self) -> Option<()> {
        self.source.heal().await;
        self.ours.heal().await;
        self.enter(Stage::Settling).await?;
        // The copy of the `LOSSY` topic also requires only one in-sync replica. If that replica has lost its
        // disk, only an unclean election restores a leader.
        if self.ours.budget.has_lost_disk() {
            let client = self.client(Side::Ours, "elector");
            self.spawn(
                Stage::Moving,
                source_operator::elect_unclean(client, self.migration.clone(), Stage::Moving),
            );
        }
        self.source.await_health().await;
        self.heal_ours().await?;
        let tighten = source_operator::tighten(self.client(Side::Source, "operator"));
        self.finish("the change of min.insync.replicas", self.clients.spawn(tighten)).await?;
        self.await_catching_up().await?;
        self.ours.await_equality().await;
        self.ours.compare();
        for place in self.source.places() {
            self.migration.judge("O77", self.check_equal(place).map_err(|why| format!("{place:?}: {why}")));
        }
        self.check_sound()
    }

    /// Waits until the target has copied everything from the source (L13). Sends `resume --truncate` for
    /// stopped partitions once all other partitions have caught up.
    async fn await_catching_up(&mut self) -> Option<()> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let answer = self.command(Command::Status { name: None }).await?;
            let Answer::Status(statuses) = answer else { panic!("unexpected reply to `status`: {answer:?}") };
            let status = statuses.first().expect("the mirror has not been deleted");
            let why = match self.stops(status) {
                Ok(stops) if stops.is_empty() => {
                    let reports =
                        status.topics.iter().flat_map(|it| &it.partitions).flat_map(|it| &it.report);
                    let missed = reports.filter(|report| report.missed > 0).count() as u64;
                    self.migration.count(|totals| totals.missed += missed);
                    return Some(());
                }
                Ok(stops) => {
                    stops.iter().for_each(|(_, stop)| count_stop(&self.migration, stop));
                    self.command(operator::truncate()).await?;
                    format!("`resume --truncate` does not help: {stops:?}")
                }
                Err(_) if status.topics.iter().any(|topic| topic.is_paused) => {
                    self.command(operator::truncate()).await?;
                    "the mirror stays paused".to_owned()
                }
                Err(why) => why,
            };
            if Instant::now() > deadline {
                self.migration.complain("L13", format_args!("{PATIENCE:?} after the faults: {why}"));
            }
            self.pass(250).await?;
        }
    }

    /// Returns the partitions whose copying has stopped for a valid reason. Returns an error if any other
    /// partition has not caught up.
    fn stops(&self, status: &MirrorStatus) -> Result<Vec<(Place, Stop)>, String> {
        let mut stops = Vec::new();
        for place in self.source.places() {
            let topic = status.topics.iter().find(|topic| topic.name == place.0);
            let partition = topic.and_then(|topic| topic.partitions.get(place.1 as usize));
            let report = partition.and_then(|partition| partition.report.as_ref());
            let report =
                report.ok_or_else(|| format!("no broker reports on {place:?}; {:?}", status.trouble))?;
            match &report.state {
                CopyState::Stopped(stop) if self.is_true(place, report, stop)? => {
                    stops.push((place, stop.clone()));
                }
                CopyState::Copying if self.has_caught_up(place, report) => {}
                _ => {
                    let LogDump { start, end, .. } = self.source.leaders_log(place)?;
                    return Err(format!(
                        "{place:?} spans {start} to {end} at the source, and its report is {report:?}"
                    ));
                }
            }
        }
        if stops.is_empty() {
            self.check_metadata_follow()?;
        }
        Ok(stops)
    }

    fn has_caught_up(&self, place: Place, report: &PartitionReport) -> bool {
        let Some((_, partition)) = self.source.leader_of(place) else { return false };
        let has_all = partition.inspect(|source, _| {
            let is_at_rest = source.last_stable_offset() == source.log_end();
            let follows_start = self.migration.keeps_longer || report.start >= source.log_start();
            is_at_rest && follows_start && report.committed == Some(source.log_end())
        });
        has_all.unwrap_or(false)
    }

    fn check_metadata_follow(&self) -> Result<(), String> {
        if let Some(name) = TOPICS.into_iter().find(|name| self.is_of_another_topic(name)) {
            return Err(format!("{name} is not the copy of the source's current topic, and has not stopped"));
        }
        let image = self.ours.newest_image().unwrap_or_default();
        let loose = image.topic(LOOSE).map(|topic| image.config(&ConfigResource::Topic(topic.id)));
        match loose.and_then(|settings| settings.get(MIN_ISR)) {
            Some(value) if value == "2" => Ok(()),
            other => Err(format!("{MIN_ISR} of {LOOSE} is 2 at the source, and {other:?} at the target")),
        }
    }

    fn is_of_another_topic(&self, name: &str) -> bool {
        let [ours, source] = [&self.ours, &self.source].map(|it| it.newest_image().unwrap_or_default());
        let copy = ours.topic(name).and_then(|topic| ours.mirrors().topic(topic.id));
        copy.map(|copy| copy.source_id) != source.topic(name).map(|topic| topic.id)
    }

    fn is_true(&self, place: Place, report: &PartitionReport, stop: &Stop) -> Result<bool, String> {
        Ok(match stop {
            Stop::Diverged(at) => {
                let (ours, theirs) = (self.ours.leaders_log(place)?, self.source.leaders_log(place)?);
                let first = ours.batches.iter().find(|batch| batch.header.next_offset() > *at);
                place.0 == LOOSE && first.is_none_or(|batch| !has_batch(&theirs, batch))
            }
            Stop::Recreated => self.is_of_another_topic(place.0),
            Stop::Outdated(_) => {
                place.0 == PLACES && self.migration.tombstone_ms == Migration::SHORT_TOMBSTONE_MS
            }
            Stop::Overtaken(at) => {
                let was_deleted = at.0 < self.migration.watch().source_start(place);
                self.migration.keeps_longer && was_deleted && !report.open_transactions.is_empty()
            }
            // By now all source topics exist again, and the source has no corrupt batch.
            Stop::Deleted | Stop::Unreadable(..) => false,
        })
    }

    /// Checks that each target replica of a partition matches the log of the source's leader.
    fn check_equal(&self, place: Place) -> Result<(), String> {
        let theirs = self.source.leaders_log(place)?;
        for ours in self.ours.replicas_of(place)? {
            let verdict = if place.0 == PLACES {
                check_same_keys(&ours.log, &theirs)
            } else {
                check_same_batches(&ours.log, &theirs)
            };
            verdict.map_err(|why| format!("node {}: {why}", ours.node))?;
        }
        Ok(())
    }
}

fn count_stop(migration: &Migration, stop: &Stop) {
    migration.count(|totals| match stop {
        Stop::Diverged(_) => totals.diverged += 1,
        Stop::Recreated => totals.recreated += 1,
        Stop::Outdated(_) => totals.outdated += 1,
        Stop::Overtaken(_) => totals.overtaken += 1,
        Stop::Deleted | Stop::Unreadable(..) => {}
    });
}

fn has_batch(log: &LogDump, batch: &DumpedBatch) -> bool {
    let offset = batch.header.base_offset.0;
    log.batches_within(offset..offset + 1).iter().any(|other| other.header.crc == batch.header.crc)
}

/// Checks that two logs contain the same batches, starting at the larger of their start offsets.
fn check_same_batches(ours: &LogDump, theirs: &LogDump) -> Result<(), String> {
    let shared = ours.start.max(theirs.start)..i64::MAX;
    for (one, other, name) in [(ours, theirs, "the source"), (theirs, ours, "the copy")] {
        if let Some(batch) = one.batches_within(shared.clone()).iter().find(|batch| !has_batch(other, batch))
        {
            return Err(format!("{name} lacks {:?}, and the partition has not stopped", batch.header));
        }
    }
    Ok(())
}

/// Checks that each key written at the source has the same last committed record in both compacted logs. The
/// batches may differ, because each cluster compacts independently.
pub(super) fn check_same_keys(ours: &LogDump, theirs: &LogDump) -> Result<(), String> {
    let (here, there) = (live_keys(ours), live_keys(theirs));
    match here.keys().chain(there.keys()).find(|key| here.get(*key) != there.get(*key)) {
        Some(key) => {
            Err(format!("{key:?} is at {:?} at the target, and at {:?} at the source", here.get(key), there.get(key)))
        }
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
        match Content::of(&batch.header, &batch.bytes) {
            Content::Records if batch.header.attributes.is_transactional() => {
                open.entry(producer).or_default().push(batch);
            }
            Content::Records => committed.push(batch),
            Content::Marker(Marker::Commit, _) => {
                committed.extend(open.remove(&producer).unwrap_or_default());
            }
            Content::Marker(Marker::Abort, _) | Content::OtherControl => drop(open.remove(&producer)),
        }
    }
    committed.sort_by_key(|batch| batch.header.base_offset);
    let mut live = SortedMap::new();
    for (key, offset, is_tombstone) in committed.into_iter().flat_map(|batch| &batch.keys) {
        if *is_tombstone {
            live.remove(key);
        } else if !key.starts_with(OWN_KEY.as_bytes()) {
            live.insert(key.clone(), *offset);
        }
    }
    live
}
