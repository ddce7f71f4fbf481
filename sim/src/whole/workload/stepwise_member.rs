//! A share group member that performs one request at a time on partition 0 of a topic, for checks that control
//! each step.

use super::acknowledgements::{AcquiredRecord, AcquiredRecords, LAST_EPOCH, by_partition, fetch_partitions};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use bytes::Bytes;
use highwater_core::batch;
use highwater_core::share::AcknowledgementKind;
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ApiKey, messages as wire};

/// A share group member whose caller triggers each join, fetch, acknowledgement and leave. Its member id is the
/// name of its client.
#[derive(Debug)]
pub(super) struct StepwiseShareMember {
    pub(super) client: SimClient,
    group: &'static str,
    topic: TopicInfo,
    session_epoch: i32,
}

impl StepwiseShareMember {
    pub(super) fn new(mut client: SimClient, group: &'static str, topic: TopicInfo) -> Self {
        // Lock renewals require version 2 of these APIs.
        client.set_version_range(ApiKey::ShareFetch, 2, i16::MAX);
        client.set_version_range(ApiKey::ShareAcknowledge, 2, i16::MAX);
        Self { client, group, topic, session_epoch: 0 }
    }

    /// Joins the share group. The next fetch opens a new share session.
    pub(super) async fn join(&mut self) -> Option<()> {
        self.session_epoch = 0;
        self.heartbeat(0).await
    }

    pub(super) async fn leave(&mut self) -> Option<()> {
        self.heartbeat(LAST_EPOCH).await?;
        self.client.disconnect();
        Some(())
    }

    async fn heartbeat(&mut self, member_epoch: i32) -> Option<()> {
        let request = wire::ShareGroupHeartbeatRequest {
            group_id: self.group.into(),
            member_id: self.client.name.clone(),
            member_epoch,
            rack_id: None,
            subscribed_topic_names: (member_epoch == 0).then(|| vec![self.topic.name.clone()]),
        };
        let response = self.client.send(RequestTarget::Coordinator(self.group), &request).await?;
        self.client.check_success(response.error_code)
    }

    /// Waits up to `max_wait_ms` for records, and returns the values of the acquired records by offset. Returns
    /// `None` if the ShareFetch request fails.
    pub(super) async fn fetch(&mut self, max_wait_ms: i32) -> Option<SortedMap<i64, Bytes>> {
        let partitions = fetch_partitions(&AcquiredRecords::new(), &[0], &mut self.client.rng);
        let request = wire::ShareFetchRequest {
            group_id: Some(self.group.into()),
            member_id: Some(self.client.name.clone()),
            share_session_epoch: self.session_epoch,
            max_wait_ms,
            min_bytes: 1,
            max_records: 100,
            batch_size: 100,
            topics: vec![wire::ShareFetchRequestFetchTopic { topic_id: self.topic.id, partitions }],
            ..Default::default()
        };
        let response = self.client.send(RequestTarget::Leader(self.topic.key(0)), &request).await?;
        self.client.check_success(response.error_code)?;
        self.session_epoch += 1;
        let mut acquired = SortedMap::new();
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            self.client.check_success(data.error_code)?;
            let is_acquired = |offset: i64| {
                data.acquired_records
                    .iter()
                    .any(|range| (range.first_offset..=range.last_offset).contains(&offset))
            };
            // Skip transaction markers, as Kafka's client does.
            let batches = batch::complete_batches(data.records.clone())
                .filter(|(header, _)| !header.attributes.is_control());
            let records =
                batches.flat_map(|(_, batch)| batch::records(&batch).into_iter().flatten().flatten());
            let records = records.filter(|record| is_acquired(record.offset.0));
            acquired.extend(records.map(|record| (record.offset.0, record.value.unwrap_or_default())));
        }
        Some(acquired)
    }

    /// Acknowledges all records at `offsets` with the same acknowledgement type, `kind`.
    pub(super) async fn acknowledge(&mut self, offsets: Vec<i64>, kind: AcknowledgementKind) -> Option<()> {
        let acquired = AcquiredRecord { acquired_at: self.client.world.now(), kind };
        let acquired: AcquiredRecords = offsets.into_iter().map(|offset| ((0, offset), acquired)).collect();
        let partitions = by_partition(&acquired, &mut self.client.rng);
        let request = wire::ShareAcknowledgeRequest {
            group_id: Some(self.group.into()),
            member_id: Some(self.client.name.clone()),
            share_session_epoch: self.session_epoch,
            is_renew_ack: kind == AcknowledgementKind::Renew,
            topics: vec![wire::AcknowledgeTopic { topic_id: self.topic.id, partitions }],
        };
        let response = self.client.send(RequestTarget::Leader(self.topic.key(0)), &request).await?;
        self.client.check_success(response.error_code)?;
        self.session_epoch += 1;
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        partitions.try_for_each(|data| self.client.check_success(data.error_code))
    }
}
