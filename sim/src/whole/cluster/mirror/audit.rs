//! The last phase of a mirror run: all target nodes restart, and each replica must contain every acknowledged
//! record (O79, O80, O81).

use super::ledger::{Place, Side, Stage};
use super::operator::MIRROR;
use super::readers::LATE;
use super::settling::check_same_keys;
use super::{NODES, PLACES, Pair, RETAINED};
use crate::shared::check::dump::LogDump;
use crate::whole::machine::End;
use highwater_core::batch::Content;
use highwater_core::replica::{FAILOVER_COORDINATOR, is_promoted};
use highwater_core::sorted::{SortedMap, SortedSet};
use highwater_mirror::message::Command;

impl Pair {
    pub(super) async fn audit(&mut self) -> Option<()> {
        self.await_that("L13", &Self::check_clients_work).await?;
        self.enter(Stage::Over).await?;
        if self.rng.happens(500) {
            self.command(Command::Delete { name: MIRROR.to_owned(), deletes_topics: false }).await?;
        }
        self.await_that("O81", &Self::check_no_transaction_is_open).await?;
        self.ours.compare();
        (0..NODES).for_each(|at| self.ours.end_if_running(at, End::Kill));
        self.heal_ours().await?;
        self.await_that("O81", &Self::check_no_transaction_is_open).await?;
        self.ours.await_equality().await;
        self.ours.compare();
        for place in self.ours.places() {
            self.audit_partition(place);
        }
        self.check_sound()
    }

    /// Checks that each target partition has acknowledged a new record, and that the `LATE` group has committed
    /// an offset at the target.
    fn check_clients_work(&self) -> Result<(), String> {
        let ledger = self.migration.ledger();
        if let Some(place) =
            self.ours.places().into_iter().find(|it| !ledger.acked.contains_key(&(Side::Ours, *it)))
        {
            return Err(format!("{place:?} has acknowledged no record since its promotion"));
        }
        match ledger.commits.get(&(Side::Ours, LATE, 0)).and_then(|register| register.acked) {
            Some(_) => Ok(()),
            None => Err(format!("the group {LATE} has committed nothing at the target")),
        }
    }

    fn check_no_transaction_is_open(&self) -> Result<(), String> {
        for place in self.ours.places() {
            let (_, partition) =
                self.ours.leader_of(place).ok_or_else(|| format!("{place:?} has no leader"))?;
            let ends = partition.inspect(|replica, _| (replica.last_stable_offset(), replica.log_end()));
            let (stable, end) = ends.map_err(|broken| broken.to_string())?;
            if stable < end {
                return Err(format!("{place:?} is stable up to {stable}, and ends at {end}"));
            }
        }
        Ok(())
    }

    fn audit_partition(&self, place: Place) {
        let replicas = match self.ours.replicas_of(place) {
            Ok(replicas) => replicas,
            Err(why) => return self.migration.complain("O80", why),
        };
        let was_promoted = !self.migration.ledger().fails_over;
        for replica in &replicas {
            let judge = |oracle, verdict: Result<(), String>| {
                self.migration.judge(
                    oracle,
                    verdict.map_err(|why| format!("{place:?} on node {}: {why}", replica.node)),
                );
            };
            judge("O80", self.check_acked(Side::Ours, place, &replica.log));
            judge("O80", check_written_once(&replica.log));
            judge("O81", check_copied_transactions_end(&replica.log));
            if was_promoted {
                judge("O79", self.check_acked(Side::Source, place, &replica.log));
            }
            if was_promoted && place.0 == PLACES {
                judge(
                    "O79",
                    self.source.leaders_log(place).and_then(|theirs| check_same_keys(&replica.log, &theirs)),
                );
            }
        }
        self.count_traps(&replicas[0].log);
    }

    /// Checks that `log` contains every record that the cluster `side` acknowledged, except for those that
    /// retention or DeleteRecords removed.
    fn check_acked(&self, side: Side, place: Place, log: &LogDump) -> Result<(), String> {
        let deleted_there = if side == Side::Source { self.migration.watch().source_start(place) } else { 0 };
        let deleted_here = if place.0 == RETAINED { log.start } else { 0 };
        let records = SortedMap::from_iter(log.records().cloned());
        let ledger = self.migration.ledger();
        let Some(acked) = ledger.acked.get(&(side, place)) else { return Ok(()) };
        match acked
            .range(deleted_there.max(deleted_here)..)
            .find(|(at, value)| records.get(*at) != Some(*value))
        {
            Some((at, value)) => Err(format!(
                "{side:?} has acknowledged {value:?} at offset {at}, and the log has {:?}",
                records.get(at)
            )),
            None => Ok(()),
        }
    }

    /// Counts producer id collisions and the abort markers of a failover in `log`, so that a seed sweep shows
    /// whether its runs cover these cases.
    fn count_traps(&self, log: &LogDump) {
        let producers = |are_own: bool| {
            let headers =
                log.batches.iter().map(|batch| &batch.header).filter(|it| !it.attributes.is_control());
            SortedSet::from_iter(
                headers.filter(|it| is_promoted(it.leader_epoch) == are_own).map(|it| it.producer_id),
            )
        };
        let (copied, own) = (producers(false), producers(true));
        let contents = log.batches.iter().map(|batch| Content::of(&batch.header, &batch.bytes));
        let aborted =
            contents.filter(|content| matches!(content, Content::Marker(_, FAILOVER_COORDINATOR))).count();
        self.migration.count(|totals| {
            totals.collisions += u64::from(own.iter().any(|id| copied.contains(id)));
            totals.aborted += aborted as u64;
        });
    }
}

/// Checks that no record written after the promotion appears twice in the log, even if its producer retried the
/// batch.
fn check_written_once(log: &LogDump) -> Result<(), String> {
    let mut seen = SortedMap::new();
    let own = log
        .batches
        .iter()
        .filter(|it| is_promoted(it.header.leader_epoch) && !it.header.attributes.is_control());
    for (offset, value) in own.flat_map(|batch| &batch.records) {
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
        Some((producer, offset)) => {
            Err(format!("the copied transaction of producer {producer} that starts at offset {offset} has no marker"))
        }
        None => Ok(()),
    }
}
