//! Consumer group members that read their assigned partitions and commit their positions, as real consumers do.
//!
//! Each member starts at the group's last committed offset. This exposes a lost commit, or a commit accepted
//! from a member of an older generation (O20, O21, O22). Occasionally a member resends a commit of the previous
//! generation, like a thread that slept through the rebalance (OF-01).

use super::group::{self, Member};
use super::reading::{EARLIEST, list_offset, read_from};
use crate::shared::check::{coordinator, records};
use crate::whole::client::{Client, To, TopicInfo};
use crate::whole::history::FreshCommit;
use highwater_core::batch::Record;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;

/// The contents of an OffsetCommit request, retained so that the member can resend it in a later generation.
#[derive(Clone, Debug)]
struct Sent {
    generation: i32,
    member_id: String,
    offsets: Vec<(i32, i64)>,
}

/// A consumer group member that reads its assigned partitions and commits its positions.
#[derive(Debug)]
pub struct GroupReader {
    member: Member,
    positions: SortedMap<i32, i64>,
    last: Option<Sent>,
}

impl GroupReader {
    /// Creates a member that has not joined its group yet.
    pub fn new(client: Client, group: String, topic: TopicInfo) -> Self {
        Self { member: Member::new(client, group, topic), positions: SortedMap::new(), last: None }
    }

    /// Joins the group, reads and commits for a while, and rejoins, until the run stops.
    pub async fn run(mut self) {
        while !self.member.client.world.is_stopping() {
            let losses = self.member.client.world.history().losses;
            if let Some(joined) = self.member.join().await
                && let Some(assigned) = self.member.sync(&joined).await
            {
                self.member.own(losses, joined.generation_id, &assigned);
                self.commit_again(joined.generation_id).await;
                // A failure needs no handling: after a rejection or a lost response, the member rejoins.
                let _ = self.work(joined.generation_id, &assigned).await;
            }
            self.member.client.pause().await;
        }
    }

    /// Sometimes resends the last commit of an earlier generation, like a thread that missed the rebalance. The
    /// coordinator must reject it.
    async fn commit_again(&mut self, generation: i32) {
        let is_stale = |last: &Sent| last.generation < generation && last.member_id == self.member.member_id;
        let Some(last) = self.last.take().filter(is_stale) else { return };
        if self.member.client.rng.happens(400) {
            self.commit(&last).await;
        }
    }

    async fn work(&mut self, generation: i32, assigned: &[i32]) -> Option<()> {
        self.begin(assigned).await?;
        let turns = self.member.client.rng.within(3, 20);
        for _ in 0..turns {
            if self.member.client.world.is_stopping()
                || self.member.heartbeat(generation).await != Some(ErrorCode::None)
            {
                return None;
            }
            for partition in assigned {
                self.read(*partition).await?;
            }
            let offsets: Vec<_> = self.positions.iter().map(|(partition, at)| (*partition, *at)).collect();
            let sent = Sent { generation, member_id: self.member.member_id.clone(), offsets };
            self.last = Some(sent.clone());
            self.commit(&sent).await;
            self.member.client.rest(10, 150).await;
        }
        if self.member.client.rng.happens(300) {
            self.member.leave().await;
        }
        Some(())
    }

    /// Sets the positions of the `assigned` partitions to the group's committed offsets, and checks those
    /// (O21). A partition without a committed offset starts at its earliest offset.
    async fn begin(&mut self, assigned: &[i32]) -> Option<()> {
        self.positions.clear();
        let Member { client, group, topic, .. } = &mut self.member;
        let known = |client: &Client, partition: i32| {
            let mut history = client.world.history();
            history.positions.entry((group.clone(), partition)).or_default().clone()
        };
        let then: SortedMap<i32, _> = assigned.iter().map(|p| (*p, known(client, *p))).collect();
        let losses = client.world.history().losses;
        for (index, read) in group::committed(client, group, std::slice::from_ref(topic), assigned).await? {
            let now = known(client, index);
            if client.world.history().losses == losses {
                let name = format!("{group}, partition {index}");
                let verdict = coordinator::committed_was_delivered(&name, then.get(&index)?, &now, read);
                client.world.history().judge("O21", verdict);
            }
            let at = if read >= 0 { read } else { list_offset(client, topic, index, EARLIEST).await?.offset };
            self.positions.insert(index, at);
        }
        client.note(format_args!("{group} starts at {:?}", self.positions));
        Some(())
    }

    async fn read(&mut self, partition: i32) -> Option<()> {
        let Member { client, topic, .. } = &mut self.member;
        let at = *self.positions.get(&partition)?;
        let losses = client.world.history().losses;
        let Some(read) = read_from(client, topic, partition, at).await else { return Some(()) };
        if read.code == ErrorCode::OffsetOutOfRange {
            // The records at the position were deleted, so skip to the first remaining record.
            let earliest = list_offset(client, topic, partition, EARLIEST).await?;
            self.positions.insert(partition, earliest.offset.max(at));
            return Some(());
        }
        if read.code.is_error() {
            return Some(());
        }
        let mut history = client.world.history();
        if history.losses != losses {
            return None;
        }
        let offsets = read.records.iter().map(|record| record.offset.0);
        history.judge("O16", records::none_is_skipped(&topic.name, at, offsets));
        for Record { offset, value, .. } in read.records {
            let (offset, value) = (offset.0, value.unwrap_or_default());
            let known = history.partition(topic.key(partition));
            let verdict = records::readers_agree(known, offset, &value);
            known.seen.insert(offset, value);
            history.judge("O2", verdict);
            history.totals.seen += 1;
            self.positions.insert(partition, offset + 1);
        }
        Some(())
    }

    /// Sends a commit. If it is acknowledged, checks it against the newest generation and the coordinator that
    /// were known when the request was sent (O22, O25).
    async fn commit(&mut self, sent: &Sent) {
        let Member { client, group, topic, .. } = &mut self.member;
        let (losses, newest_then, coordinator_then) = {
            let mut history = client.world.history();
            for (partition, offset) in &sent.offsets {
                let position = history.positions.entry((group.clone(), *partition)).or_default();
                position.delivered = position.delivered.max(*offset);
            }
            (history.losses, history.newest_generation(group), history.coordinator_of(group))
        };
        let Some(broker) = client.coordinator(group).await else { return };
        let request = group::commit(group, topic, &sent.offsets, sent.generation, &sent.member_id);
        let Some(answer) = client.ask(To::Broker(broker), &request).await else { return };
        let Some(found) = answer.topics.first() else { return };
        let code = found.partitions.first().map(|partition| partition.error_code);
        client.note(format_args!("{group} {} commits {:?}: {code:?}", sent.generation, sent.offsets));
        client.heed(code.unwrap_or_default());
        let mut history = client.world.history();
        if newest_then.is_some_and(|newest| newest > sent.generation) && code != Some(ErrorCode::None) {
            history.totals.stale_commits += 1;
        }
        if history.losses != losses || code != Some(ErrorCode::None) {
            return;
        }
        history.totals.commits += 1;
        let verdict = coordinator::commit_is_of_newest_generation(group, sent.generation, newest_then);
        history.judge("O22", verdict);
        for (partition, offset) in &sent.offsets {
            let position = history.positions.entry((group.clone(), *partition)).or_default();
            position.acked = position.acked.max(Some(*offset));
        }
        if let Some((partition, epoch_then)) = coordinator_then {
            history.fresh_commits.push(FreshCommit { partition, broker, epoch_then });
        }
    }
}
