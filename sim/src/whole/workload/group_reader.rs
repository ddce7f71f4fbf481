//! Consumer group members that read their assigned partitions and commit their positions, as real consumers do.
//!
//! Each member starts at the group's last committed offset. This exposes a lost commit, or a commit accepted
//! from a member of an older generation (O20, O21, O22). Occasionally a member resends a commit of the previous
//! generation, like a thread that slept through the rebalance (OF-01).

use super::group::{self, ClassicGroupMember};
use super::reading::{EARLIEST, list_offset, read_from};
use crate::shared::check::{coordinator, records};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::history::UncheckedCommit;
use highwater_core::batch::Record;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;

/// The contents of an OffsetCommit request, retained so that the member can resend it in a later generation.
#[derive(Clone, Debug)]
struct SentCommit {
    generation: i32,
    member_id: String,
    offsets: Vec<(i32, i64)>,
}

/// A consumer group member that reads its assigned partitions and commits its positions.
#[derive(Debug)]
pub struct GroupReader {
    member: ClassicGroupMember,
    positions: SortedMap<i32, i64>,
    last_commit: Option<SentCommit>,
}

impl GroupReader {
    /// Creates a member that has not joined its group yet.
    pub fn new(client: SimClient, group: String, topic: TopicInfo) -> Self {
        Self {
            member: ClassicGroupMember::new(client, group, topic),
            positions: SortedMap::new(),
            last_commit: None,
        }
    }

    /// Joins the group, reads and commits for a while, and rejoins, until the run stops.
    pub async fn run(mut self) {
        while !self.member.client.world.is_stopping() {
            let losses = self.member.client.world.history().losses;
            if let Some(joined) = self.member.join().await
                && let Some(assigned) = self.member.sync(&joined).await
            {
                self.member.record_assignment(losses, joined.generation_id, &assigned);
                self.resend_stale_commit(joined.generation_id).await;
                // A failure needs no handling: after a rejection or a lost response, the member rejoins.
                let _ = self.run_generation(joined.generation_id, &assigned).await;
            }
            self.member.client.back_off().await;
        }
    }

    /// Sometimes resends the last commit of an earlier generation, like a thread that missed the rebalance. The
    /// coordinator must reject it.
    async fn resend_stale_commit(&mut self, generation: i32) {
        let is_stale =
            |last: &SentCommit| last.generation < generation && last.member_id == self.member.member_id;
        let Some(last) = self.last_commit.take().filter(is_stale) else { return };
        if self.member.client.rng.happens(400) {
            self.commit(&last).await;
        }
    }

    async fn run_generation(&mut self, generation: i32, assigned: &[i32]) -> Option<()> {
        self.init_positions(assigned).await?;
        let rounds = self.member.client.rng.within(3, 20);
        for _ in 0..rounds {
            if self.member.client.world.is_stopping()
                || self.member.heartbeat(generation).await != Some(ErrorCode::None)
            {
                return None;
            }
            for partition in assigned {
                self.read(*partition).await?;
            }
            let offsets: Vec<_> = self
                .positions
                .iter()
                .map(|(partition, fetch_position)| (*partition, *fetch_position))
                .collect();
            let sent = SentCommit { generation, member_id: self.member.member_id.clone(), offsets };
            self.last_commit = Some(sent.clone());
            self.commit(&sent).await;
            self.member.client.sleep_between(10, 150).await;
        }
        if self.member.client.rng.happens(300) {
            self.member.leave().await;
        }
        Some(())
    }

    /// Sets the positions of the `assigned` partitions to the group's committed offsets, and checks that those
    /// do not exceed the records that members have received (O21). A partition without a committed offset
    /// starts at its earliest offset. Returns `None` if a request fails.
    async fn init_positions(&mut self, assigned: &[i32]) -> Option<()> {
        self.positions.clear();
        let ClassicGroupMember { client, group, topic, .. } = &mut self.member;
        let position_in_history = |client: &SimClient, partition: i32| {
            let mut history = client.world.history();
            history.group_positions.entry((group.clone(), partition)).or_default().clone()
        };
        let positions_before: SortedMap<i32, _> =
            assigned.iter().map(|p| (*p, position_in_history(client, *p))).collect();
        let losses = client.world.history().losses;
        for (index, committed_offset) in
            group::fetch_committed_offsets(client, group, std::slice::from_ref(topic), assigned).await?
        {
            let position_after = position_in_history(client, index);
            if client.world.history().losses == losses {
                let name = format!("{group}, partition {index}");
                let verdict = coordinator::check_committed_was_delivered(
                    &name,
                    positions_before.get(&index)?,
                    &position_after,
                    committed_offset,
                );
                client.world.history().record_verdict("O21", verdict);
            }
            let fetch_position = if committed_offset >= 0 {
                committed_offset
            } else {
                list_offset(client, topic, index, EARLIEST).await?.offset
            };
            self.positions.insert(index, fetch_position);
        }
        client.record(format_args!("{group} starts at {:?}", self.positions));
        Some(())
    }

    async fn read(&mut self, partition: i32) -> Option<()> {
        let ClassicGroupMember { client, topic, .. } = &mut self.member;
        let fetch_position = *self.positions.get(&partition)?;
        let losses = client.world.history().losses;
        let Some(fetched) = read_from(client, topic, partition, fetch_position).await else {
            return Some(());
        };
        if fetched.code == ErrorCode::OffsetOutOfRange {
            // The records at the position were deleted, so skip to the first remaining record.
            let earliest = list_offset(client, topic, partition, EARLIEST).await?;
            self.positions.insert(partition, earliest.offset.max(fetch_position));
            return Some(());
        }
        if fetched.code.is_error() {
            return Some(());
        }
        let mut history = client.world.history();
        if history.losses != losses {
            return None;
        }
        let offsets = fetched.records.iter().map(|record| record.offset.0);
        history.record_verdict("O16", records::check_no_offset_skipped(&topic.name, fetch_position, offsets));
        for Record { offset, value, .. } in fetched.records {
            let (offset, value) = (offset.0, value.unwrap_or_default());
            let partition_history = history.partition(topic.key(partition));
            let verdict = records::check_readers_agree(partition_history, offset, &value);
            partition_history.seen.insert(offset, value);
            history.record_verdict("O2", verdict);
            history.totals.seen += 1;
            self.positions.insert(partition, offset + 1);
        }
        Some(())
    }

    /// Sends the OffsetCommit request `sent`. If it is acknowledged, checks that no newer generation existed
    /// when it was sent (O22), and records it for the later check that only the current coordinator
    /// acknowledges commits (O25).
    async fn commit(&mut self, sent: &SentCommit) {
        let ClassicGroupMember { client, group, topic, .. } = &mut self.member;
        let (losses, newest_generation_at_send, coordinator_at_send) = {
            let mut history = client.world.history();
            for (partition, offset) in &sent.offsets {
                let position = history.group_positions.entry((group.clone(), *partition)).or_default();
                position.consumed_end = position.consumed_end.max(*offset);
            }
            (history.losses, history.newest_generation(group), history.coordinator_of(group))
        };
        let Some(broker) = client.coordinator(group).await else { return };
        let request = group::commit_request(group, topic, &sent.offsets, sent.generation, &sent.member_id);
        let Some(response) = client.send(RequestTarget::Broker(broker), &request).await else { return };
        let Some(topic_response) = response.topics.first() else { return };
        let code = topic_response.partitions.first().map(|partition| partition.error_code);
        client.record(format_args!("{group} {} commits {:?}: {code:?}", sent.generation, sent.offsets));
        client.invalidate_routes_on_error(code.unwrap_or_default());
        let mut history = client.world.history();
        if newest_generation_at_send.is_some_and(|newest| newest > sent.generation)
            && code != Some(ErrorCode::None)
        {
            history.totals.stale_commits += 1;
        }
        if history.losses != losses || code != Some(ErrorCode::None) {
            return;
        }
        history.totals.commits += 1;
        let verdict = coordinator::check_commit_generation(group, sent.generation, newest_generation_at_send);
        history.record_verdict("O22", verdict);
        for (partition, offset) in &sent.offsets {
            let position = history.group_positions.entry((group.clone(), *partition)).or_default();
            position.acked = position.acked.max(Some(*offset));
        }
        if let Some((partition, epoch_at_send)) = coordinator_at_send {
            history.unchecked_commits.push(UncheckedCommit { partition, broker, epoch_at_send });
        }
    }
}
