//! Checks that a share group writes its dead letters and its state after its last member has left, although no
//! member fetches again (O49).
//!
//! A new member would load the group's state and complete all pending work. So this group has only one member,
//! which leaves while it has records acquired. Afterwards the check queries only the dead-letter topic and the
//! coordinator.

use super::acknowledging::{AcquiredRecords, Held, LAST_EPOCH, by_partition, in_fetch};
use super::admin;
use super::letters::Letters;
use super::sharing::{GROUP_RESOURCE, place, positions};
use crate::whole::client::{Client, To, TopicInfo};
use highwater_core::share::Kind;
use highwater_protocol::messages::{
    AcknowledgeTopic, ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchRequestFetchTopic,
    ShareFetchResponsePartitionData, ShareGroupHeartbeatRequest,
};

const GROUP: &str = "group-leavers";
const MEMBER: &str = "leaver";
const LETTERS: &str = "dlq.leavers";

/// The maximum number of polls, 100 ms apart, for the group's dead letters and state to be written.
const LOOKS_MAX: usize = 200;

/// The only member of a share group. It acquires records from partition 0, gives them up and leaves, to check
/// O49.
#[derive(Debug)]
pub struct Leaver {
    client: Client,
    topic: TopicInfo,
    letters: Letters,
}

impl Leaver {
    /// Creates a member that has not joined its group yet.
    pub const fn new(client: Client, topic: TopicInfo) -> Self {
        Self { client, topic, letters: Letters::of(LETTERS) }
    }

    /// Configures the group, then joins and leaves it three times. The dead-letter topic does not exist at
    /// first, so the first write of a dead letter fails.
    pub async fn run(mut self) {
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("errors.deadletterqueue.topic.name", LETTERS),
            ("share.delivery.count.limit", "2"),
        ];
        if admin::configure(&mut self.client, (GROUP_RESOURCE, GROUP), &settings)
            .await
            .is_none_or(|code| code.is_error())
        {
            return;
        }
        // Brokers learn of the new settings slightly later.
        self.client.rest(500, 500).await;
        for _ in 0..3 {
            if self.visit().await.is_none() {
                return;
            }
        }
    }

    async fn visit(&mut self) -> Option<()> {
        let reign = self.client.world.history().reigns.get(&self.topic.key(0)).copied()?;
        self.heartbeat(0).await?;
        let mut held = self.take(0, &AcquiredRecords::new(), Kind::Reject).await?;
        let mut epoch = 1;
        if self.client.rng.happens(300) {
            // Release the records twice, so that the delivery count limit dead-letters them instead of a
            // rejection.
            held.values_mut().for_each(|held| held.kind = Kind::Release);
            let again = self.take(epoch, &held, Kind::Release).await?;
            again.keys().eq(held.keys()).then_some(())?;
            epoch += 1;
        }
        self.leave(epoch, &held).await?;
        self.heartbeat(LAST_EPOCH).await?;
        let mut debt = String::new();
        for _ in 0..LOOKS_MAX {
            self.client.rest(100, 100).await;
            // A new partition leader does not know the group until a member fetches, so the check ends.
            (self.client.world.history().reigns.get(&self.topic.key(0)) == Some(&reign)).then_some(())?;
            match self.debt(&held).await {
                Some(owed) => debt = owed,
                None => return Some(()),
            }
        }
        self.client
            .world
            .history()
            .complain("O49", format_args!("the last member of {GROUP} gave records up and left: {debt}"));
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
        let answer = self.client.ask(To::Coordinator(GROUP), &request).await?;
        (!answer.error_code.is_error()).then_some(())
    }

    async fn fetch(&mut self, epoch: i32, said: &AcquiredRecords) -> Option<ShareFetchResponsePartitionData> {
        let topic = ShareFetchRequestFetchTopic {
            topic_id: self.topic.id,
            partitions: in_fetch(said, &[0], &mut self.client.rng),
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
        let mut answer = self.client.ask(To::Leader(self.topic.key(0)), &request).await?;
        answer.responses.pop()?.partitions.pop().filter(|data| !data.acknowledge_error_code.is_error())
    }

    /// Sends a ShareFetch that carries `acknowledgements`, and returns the newly acquired records, each to be
    /// acknowledged as `kind`. Returns `None` if none were acquired.
    async fn take(&mut self, epoch: i32, said: &AcquiredRecords, kind: Kind) -> Option<AcquiredRecords> {
        let runs = self.fetch(epoch, said).await?.acquired_records;
        let held = Held { since: self.client.world.now(), kind };
        let offsets = runs.iter().flat_map(|run| run.first_offset..=run.last_offset);
        (!runs.is_empty()).then(|| offsets.map(|offset| ((0, offset), held)).collect())
    }

    /// Sends the final acknowledgements, either in a ShareFetch that closes the session, or in a
    /// ShareAcknowledge followed by a disconnect.
    async fn leave(&mut self, epoch: i32, held: &AcquiredRecords) -> Option<()> {
        if self.client.rng.happens(330) {
            return self.fetch(LAST_EPOCH, held).await.map(drop);
        }
        let topic = AcknowledgeTopic {
            topic_id: self.topic.id,
            partitions: by_partition(held, &mut self.client.rng),
        };
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(MEMBER.into()),
            share_session_epoch: *self.client.rng.pick(&[epoch, LAST_EPOCH]),
            is_renew_ack: false,
            topics: vec![topic],
        };
        let answer = self.client.ask(To::Leader(self.topic.key(0)), &request).await?;
        self.client.disconnect();
        (!answer.responses.first()?.partitions.first()?.error_code.is_error()).then_some(())
    }

    /// Describes a dead letter or state update that is still missing for the `acquired` records. Returns `None`
    /// if all are written.
    async fn debt(&mut self, held: &AcquiredRecords) -> Option<String> {
        self.letters.read(&mut self.client, &self.topic).await;
        if let Some((_, offset)) =
            held.keys().find(|(_, offset)| !self.letters.about.contains(&place(&self.topic, 0, *offset)))
        {
            return Some(format!("the dead letter of offset {offset} is never written"));
        }
        let (_, last) = *held.keys().next_back()?;
        let told = positions(&mut self.client, GROUP, &self.topic.name).await.unwrap_or_default();
        let start = told.iter().find(|of| of.partition_index == 0).map(|of| of.start_offset);
        (start <= Some(last))
            .then(|| format!("offset {last} has its dead letter, and the stored state stays at {start:?}"))
    }
}
