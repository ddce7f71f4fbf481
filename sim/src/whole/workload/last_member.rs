//! Checks that a share group writes its dead letters and its state after its last member has left, although no
//! member fetches again (O49).
//!
//! A new member would load the group's state and complete all pending work. So this group has only one member,
//! which leaves while it has records acquired. Afterwards the check queries only the dead-letter topic and the
//! coordinator.

use super::acknowledgements::{AcquiredRecord, AcquiredRecords, LAST_EPOCH, by_partition, fetch_partitions};
use super::admin;
use super::dead_letters::DeadLetterReader;
use super::share_group::{GROUP_RESOURCE, describe_share_offsets, record_position};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use highwater_core::share::AcknowledgementKind;
use highwater_protocol::messages::{
    AcknowledgeTopic, ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchRequestFetchTopic,
    ShareFetchResponsePartitionData, ShareGroupHeartbeatRequest,
};

const GROUP: &str = "group-leavers";
const MEMBER: &str = "leaver";
const DEAD_LETTER_TOPIC: &str = "dlq.leavers";

/// The maximum number of polls, 100 ms apart, for the group's dead letters and state to be written.
const POLLS_MAX: usize = 200;

/// The only member of a share group. It acquires records from partition 0, rejects or releases them, and
/// leaves. It then checks that the broker still writes the dead letters and the group's state (O49).
#[derive(Debug)]
pub struct LeavingMember {
    client: SimClient,
    topic: TopicInfo,
    dead_letters: DeadLetterReader,
}

impl LeavingMember {
    /// Creates a member that has not joined its group yet.
    pub const fn new(client: SimClient, topic: TopicInfo) -> Self {
        Self { client, topic, dead_letters: DeadLetterReader::new(DEAD_LETTER_TOPIC) }
    }

    /// Configures the share group, then joins and leaves it up to three times, and checks after each leave that
    /// the broker writes the dead letters and the group's state (O49). The dead-letter topic does not exist at
    /// first, so the first write of a dead letter fails. Stops when a request fails or the partition's leader
    /// changes.
    pub async fn run(mut self) {
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("errors.deadletterqueue.topic.name", DEAD_LETTER_TOPIC),
            ("share.delivery.count.limit", "2"),
        ];
        if admin::configure(&mut self.client, (GROUP_RESOURCE, GROUP), &settings)
            .await
            .is_none_or(|code| code.is_error())
        {
            return;
        }
        // Brokers learn of the new settings slightly later.
        self.client.sleep_between(500, 500).await;
        for _ in 0..3 {
            if self.join_and_leave().await.is_none() {
                return;
            }
        }
    }

    async fn join_and_leave(&mut self) -> Option<()> {
        let leadership = self.client.world.history().leader_terms.get(&self.topic.key(0)).copied()?;
        self.heartbeat(0).await?;
        let mut acquired = self.acquire(0, &AcquiredRecords::new(), AcknowledgementKind::Reject).await?;
        let mut epoch = 1;
        if self.client.rng.happens(300) {
            // Release the records twice, so that the delivery count limit dead-letters them instead of a
            // rejection.
            acquired.values_mut().for_each(|acquired| acquired.kind = AcknowledgementKind::Release);
            let redelivered = self.acquire(epoch, &acquired, AcknowledgementKind::Release).await?;
            redelivered.keys().eq(acquired.keys()).then_some(())?;
            epoch += 1;
        }
        self.leave(epoch, &acquired).await?;
        self.heartbeat(LAST_EPOCH).await?;
        let mut unfinished = String::new();
        for _ in 0..POLLS_MAX {
            self.client.sleep_between(100, 100).await;
            // A new partition leader does not know the group until a member fetches, so the check ends.
            (self.client.world.history().leader_terms.get(&self.topic.key(0)) == Some(&leadership))
                .then_some(())?;
            match self.unfinished_work(&acquired).await {
                Some(description) => unfinished = description,
                None => return Some(()),
            }
        }
        self.client.world.history().report_violation(
            "O49",
            format_args!("the last member of {GROUP} gave records up and left: {unfinished}"),
        );
        None
    }

    async fn heartbeat(&mut self, member_epoch: i32) -> Option<()> {
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: MEMBER.into(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: (member_epoch == 0).then(|| vec![self.topic.name.clone()]),
        };
        let response = self.client.send(RequestTarget::Coordinator(GROUP), &request).await?;
        (!response.error_code.is_error()).then_some(())
    }

    async fn fetch(
        &mut self,
        epoch: i32,
        acknowledgements: &AcquiredRecords,
    ) -> Option<ShareFetchResponsePartitionData> {
        let topic = ShareFetchRequestFetchTopic {
            topic_id: self.topic.id,
            partitions: fetch_partitions(acknowledgements, &[0], &mut self.client.rng),
        };
        let request = ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(MEMBER.into()),
            share_session_epoch: epoch,
            max_wait_ms: 1000,
            min_bytes: 1,
            max_records: 3,
            batch_size: 1,
            topics: vec![topic],
            ..Default::default()
        };
        let mut response = self.client.send(RequestTarget::Leader(self.topic.key(0)), &request).await?;
        response.responses.pop()?.partitions.pop().filter(|data| !data.acknowledge_error_code.is_error())
    }

    /// Sends a ShareFetch with the share session epoch `epoch` that carries `acknowledgements`. Returns the
    /// newly acquired records, each to be acknowledged as `kind`. Returns `None` if the request fails or no
    /// record was acquired.
    async fn acquire(
        &mut self,
        epoch: i32,
        acknowledgements: &AcquiredRecords,
        kind: AcknowledgementKind,
    ) -> Option<AcquiredRecords> {
        let ranges = self.fetch(epoch, acknowledgements).await?.acquired_records;
        let record = AcquiredRecord { acquired_at: self.client.world.now(), kind };
        let offsets = ranges.iter().flat_map(|range| range.first_offset..=range.last_offset);
        (!ranges.is_empty()).then(|| offsets.map(|offset| ((0, offset), record)).collect())
    }

    /// Sends the member's final acknowledgements for `acquired`, either in a ShareFetch that closes the share
    /// session, or in a ShareAcknowledge followed by a disconnect. The ShareAcknowledge either closes the
    /// session too, or carries `epoch`, the session's next epoch. Returns `None` if the acknowledgements fail.
    async fn leave(&mut self, epoch: i32, acquired: &AcquiredRecords) -> Option<()> {
        if self.client.rng.happens(330) {
            return self.fetch(LAST_EPOCH, acquired).await.map(drop);
        }
        let topic = AcknowledgeTopic {
            topic_id: self.topic.id,
            partitions: by_partition(acquired, &mut self.client.rng),
        };
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(MEMBER.into()),
            share_session_epoch: *self.client.rng.pick(&[epoch, LAST_EPOCH]),
            is_renew_ack: false,
            topics: vec![topic],
        };
        let response = self.client.send(RequestTarget::Leader(self.topic.key(0)), &request).await?;
        self.client.disconnect();
        (!response.responses.first()?.partitions.first()?.error_code.is_error()).then_some(())
    }

    /// Describes a dead letter or state update that is still missing for the `acquired` records. Returns `None`
    /// if all are written.
    async fn unfinished_work(&mut self, acquired: &AcquiredRecords) -> Option<String> {
        self.dead_letters.read(&mut self.client, &self.topic).await;
        if let Some((_, offset)) = acquired.keys().find(|(_, offset)| {
            !self.dead_letters.origins.contains(&record_position(&self.topic, 0, *offset))
        }) {
            return Some(format!("the dead letter of offset {offset} is never written"));
        }
        let (_, last) = *acquired.keys().next_back()?;
        let reported =
            describe_share_offsets(&mut self.client, GROUP, &self.topic.name).await.unwrap_or_default();
        let start = reported
            .iter()
            .find(|partition| partition.partition_index == 0)
            .map(|partition| partition.start_offset);
        (start <= Some(last))
            .then(|| format!("offset {last} has its dead letter, and the stored state stays at {start:?}"))
    }
}
