//! The consumers of a mirror run: a `read_committed` consumer (O78), and two groups that move from the source
//! to the target (O79, O82).

use super::ledger::{Migration, Place, Side, Stage};
use super::{ORDERS, Pair, TOPICS};
use crate::whole::client::{Client, To, TopicInfo};
use crate::whole::history::Register;
use crate::whole::workload::commons::committed_records;
use crate::whole::workload::reading::{EARLIEST, list_offset};
use crate::whole::workload::{admin, group};
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, messages as wire};
use std::sync::Arc;

/// The group that moves to the target during the fault stage, long before the producers do.
const EARLY: &str = "early";
/// The group that stops at the source together with the producers, and resumes at the target after the
/// promotion.
pub(super) const LATE: &str = "late";

/// The offset that OffsetFetch returns for a partition in which the group has no committed offset.
const NO_OFFSET: i64 = -1;

/// A `read_committed` consumer of one cluster. It either reads all topics without a group, or reads and commits
/// offsets for a group.
struct Reader {
    client: Client,
    migration: Arc<Migration>,
    side: Side,
}

impl Pair {
    pub(super) fn start_readers(&mut self) {
        let mut reader =
            |side, name| Reader { client: self.client(side, name), migration: self.migration.clone(), side };
        let consumer = reader(Side::Ours, "consumer");
        let (mut early_there, early_here) = (reader(Side::Source, EARLY), reader(Side::Ours, EARLY));
        let (late_there, late_here) = (reader(Side::Source, LATE), reader(Side::Ours, LATE));
        let rounds_there = self.rng.within(3, 30);
        self.spawn(Stage::Over, consumer.consume());
        self.spawn(Stage::Closing, late_there.work(LATE, Stage::Faults, Stage::Closing));
        self.spawn(Stage::Over, late_here.work(LATE, Stage::Moved, Stage::Over));
        self.spawn(Stage::Over, async move {
            for _ in 0..rounds_there {
                early_there.take_turn(EARLY, true).await;
            }
            early_here.work(EARLY, Stage::Faults, Stage::Over).await;
        });
    }
}

impl Reader {
    /// Fetches from random partitions until the run finishes, and occasionally rereads a partition from its
    /// start.
    async fn consume(mut self) {
        let mut positions = SortedMap::new();
        while self.migration.is_before(Stage::Over) {
            self.client.rest(20, 120).await;
            let name = *self.client.rng.pick(&TOPICS);
            let Some(topic) = admin::look_up(&mut self.client, name).await else { continue };
            let place = (name, self.client.rng.below(topic.partitions as u64) as i32);
            let position = positions.remove(&place).filter(|_| self.client.rng.happens(900));
            if let Some(next) = self.read(&topic, place, position).await {
                positions.insert(place, next);
            }
        }
    }

    /// Fetches once from `position`, or from the log start if that is `None`, and checks the records if they
    /// come from the target (O78). Returns the next position.
    async fn read(&mut self, topic: &TopicInfo, place: Place, position: Option<i64>) -> Option<i64> {
        let fetch_offset = match position {
            Some(position) => position,
            None => list_offset(&mut self.client, topic, place.1, EARLIEST).await?.offset,
        };
        let partition_max_bytes = *self.client.rng.pick(&[2000, 1 << 20]);
        let partitions = vec![wire::FetchPartition {
            partition: place.1,
            fetch_offset,
            partition_max_bytes,
            ..Default::default()
        }];
        let topics = vec![wire::FetchTopic { topic: topic.name.clone(), topic_id: topic.id, partitions }];
        let request =
            wire::FetchRequest { isolation_level: 1, session_epoch: -1, topics, ..Default::default() };
        let mut answer = self.client.ask(To::Leader(topic.key(place.1)), &request).await?;
        let data = answer.responses.pop()?.partitions.pop()?;
        if data.error_code == ErrorCode::OffsetOutOfRange {
            let start = list_offset(&mut self.client, topic, place.1, EARLIEST).await?.offset;
            return Some(start);
        }
        self.client.succeeded(data.error_code)?;
        let (seen, next) = committed_records(&data, fetch_offset);
        if self.side == Side::Ours {
            self.migration.world(Side::Ours).history().totals.seen += seen.len() as u64;
            let verdict = self.check_read(place, (fetch_offset, next), &seen);
            self.migration.judge("O78", verdict.map_err(|why| format!("a reader of {place:?} {why}")));
        }
        Some(next)
    }

    fn check_read(
        &self,
        place: Place,
        (from, to): (i64, i64),
        seen: &SortedMap<i64, Bytes>,
    ) -> Result<(), String> {
        let deleted_before =
            if self.migration.keeps_longer { self.migration.watch().source_start(place) } else { 0 };
        let ledger = self.migration.ledger();
        if let Some((offset, value)) =
            seen.range(from..).find(|(_, value)| ledger.uncommitted.contains(*value))
        {
            return Err(format!("receives {value:?} at offset {offset}, which was never committed"));
        }
        for (side, from) in [(Side::Source, from.max(deleted_before).min(to)), (Side::Ours, from)] {
            // A failover aborts transactions that the source may still commit, and reuses the source's last
            // offsets for other records.
            if side == Side::Source && ledger.fails_over {
                continue;
            }
            let Some(acked) = ledger.acked.get(&(side, place)) else { continue };
            if let Some((offset, value)) =
                acked.range(from..to).find(|(at, value)| seen.get(*at) != Some(*value))
            {
                return Err(format!(
                    "misses {value:?} of {side:?} at offset {offset}, and receives {:?}",
                    seen.get(offset)
                ));
            }
        }
        Ok(())
    }

    /// Reads and commits for `group` from the stage `from` until the stage `until`. Before `from`, only fetches
    /// and checks the group's offsets.
    async fn work(mut self, group: &'static str, from: Stage, until: Stage) {
        while self.migration.is_before(until) {
            let works = !self.migration.is_before(from);
            self.take_turn(group, works).await;
        }
    }

    async fn take_turn(&mut self, group: &'static str, works: bool) {
        self.client.rest(50, 300).await;
        // After an error, the next round starts again from the group's committed offsets.
        let _ = self.read_and_commit(group, works).await;
    }

    async fn read_and_commit(&mut self, group: &'static str, works: bool) -> Option<()> {
        let topic = admin::look_up(&mut self.client, ORDERS).await?;
        let partitions = Vec::from_iter(0..topic.partitions);
        let found =
            group::committed(&mut self.client, group, std::slice::from_ref(&topic), &partitions).await?;
        for (partition, offset) in found {
            if self.side == Side::Ours {
                self.judge_offset(group, partition, offset, works);
            }
            if works {
                let next =
                    self.read(&topic, (ORDERS, partition), (offset != NO_OFFSET).then_some(offset)).await?;
                self.commit(group, &topic, partition, next).await?;
            }
        }
        Some(())
    }

    async fn commit(
        &mut self,
        group: &'static str,
        topic: &TopicInfo,
        partition: i32,
        offset: i64,
    ) -> Option<()> {
        let key = (self.side, group, partition);
        let was_unknown = !self.migration.ledger().commits.entry(key).or_default().unknown.insert(offset);
        let request = group::commit(group, topic, &[(partition, offset)], -1, "");
        let mut answer = self.client.ask(To::Coordinator(group), &request).await?;
        let code = answer.topics.pop()?.partitions.pop()?.error_code;
        self.client.note(format_args!("commits {offset} in partition {partition}: {code}"));
        self.client.succeeded(code)?;
        self.migration.world(Side::Ours).history().totals.commits += 1;
        let mut ledger = self.migration.ledger();
        let register = ledger.commits.entry(key).or_default();
        register.acked = Some(offset);
        if !was_unknown {
            register.unknown.remove(&offset);
        }
        Some(())
    }

    /// Checks a committed offset that the target's coordinator returned against the group's commits in both
    /// clusters and the end of the copy (O79, O82).
    fn judge_offset(&self, group: &'static str, partition: i32, offset: i64, works: bool) {
        let end = {
            let mut watch = self.migration.watch();
            watch.look(&self.migration);
            watch.our_end((ORDERS, partition))
        };
        let (ledger, nothing) = (self.migration.ledger(), Register::default());
        let [there, here] = [Side::Source, Side::Ours]
            .map(|side| ledger.commits.get(&(side, group, partition)).unwrap_or(&nothing));
        let allows = |it: &Register| offset == it.acked.unwrap_or(NO_OFFSET) || it.unknown.contains(&offset);
        let starts_after_promotion = group == LATE && works && !ledger.fails_over;
        let (oracle, why) = if allows(here) && offset != NO_OFFSET {
            return;
        } else if here.acked.is_some() {
            ("O82", format!("it has committed {here:?} at the target"))
        } else if offset > end {
            ("O82", format!("the copy ends at {end}"))
        } else if starts_after_promotion && !allows(there) {
            ("O79", format!("it stopped with {there:?} at the source"))
        } else {
            return;
        };
        let what = format_args!("the group {group} has offset {offset} in partition {partition}, but {why}");
        self.migration.complain(oracle, what);
    }
}
