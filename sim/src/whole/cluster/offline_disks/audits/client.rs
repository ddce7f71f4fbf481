//! The requests that the audits of disks send about their single-partition topic, in addition to those of
//! `DisasterClient`. Each retries until it succeeds, unless it says otherwise.

use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::workload::tiers::Retries;
use crate::whole::workload::{admin, reading, writing};
use highwater_core::batch::{BatchBuilder, Codec};
use highwater_core::metadata::resource_type::BROKER;
use highwater_core::time::Timestamp;
use highwater_protocol::messages as wire;
use highwater_protocol::{ApiKey, ErrorCode};

/// A client for one step of an audit.
pub(super) struct TopicClient {
    client: SimClient,
    topic: TopicInfo,
    retries: Retries,
}

impl TopicClient {
    pub(super) const fn new(client: SimClient, topic: TopicInfo) -> Self {
        Self { client, topic, retries: Retries::new("L8") }
    }

    async fn back_off(&mut self, action: &str) -> Option<()> {
        self.retries.wait(&mut self.client, &format!("the cluster does not {action}")).await
    }

    /// Returns a unique value, which the history lists as sent.
    fn new_value(&mut self) -> String {
        let value = format!("audit-{}.{}", self.client.rng.next_u64(), "x".repeat(100));
        self.client.world.history().record_send(&self.topic, &value);
        value
    }

    /// Sends one batch once. It has a record for each of `timestamps`, and then one with the current time.
    /// Returns the batch's base offset if it was acknowledged.
    pub(super) async fn try_write(mut self, timestamps: Vec<i64>) -> Option<i64> {
        let mut builder = BatchBuilder::new(Codec::None);
        for timestamp in timestamps {
            builder.push(Timestamp(timestamp), None, Some(self.new_value().as_bytes()), &[]);
        }
        let value = self.new_value();
        let request = writing::produce_request(&self.topic, 0, builder, value.as_bytes());
        writing::send(&mut self.client, self.topic.key(0), &request).await
    }

    /// Deletes the records before `offset`.
    pub(super) async fn delete_records(mut self, offset: i64) -> Option<()> {
        self.client.world.history().partition(self.topic.key(0)).removable_before = offset;
        let partitions = vec![wire::DeleteRecordsPartition { partition_index: 0, offset }];
        let topics = vec![wire::DeleteRecordsTopic { name: self.topic.name.clone(), partitions }];
        let request = wire::DeleteRecordsRequest { topics, timeout_ms: 2000 };
        loop {
            let response = self.client.send(RequestTarget::Leader(self.topic.key(0)), &request).await;
            match response.and_then(|mut response| response.topics.pop()?.partitions.pop()) {
                Some(result) if !result.error_code.is_error() => return Some(()),
                _ => self.back_off("delete records").await?,
            }
        }
    }

    /// Returns the offset that ListOffsets finds for each of `timestamps`.
    pub(super) async fn list_offsets(mut self, timestamps: Vec<i64>) -> Option<Vec<i64>> {
        // Version 7 introduced the search for the largest timestamp.
        self.client.set_version_range(ApiKey::ListOffsets, 7, i16::MAX);
        let mut offsets = Vec::new();
        while let Some(timestamp) = timestamps.get(offsets.len()) {
            match reading::list_offset(&mut self.client, &self.topic, 0, *timestamp).await {
                Some(listed) => offsets.push(listed.offset),
                None => self.back_off("list an offset").await?,
            }
        }
        Some(offsets)
    }

    pub(super) async fn delete_topic(mut self) -> Option<()> {
        let topics = vec![wire::DeleteTopicState { name: None, topic_id: self.topic.id }];
        let request = wire::DeleteTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
        // Version 6 introduced deletions by topic id.
        self.client.set_version_range(ApiKey::DeleteTopics, 6, i16::MAX);
        loop {
            let response = self.client.send(RequestTarget::Controller, &request).await;
            match response.and_then(|mut response| response.responses.pop()).map(|result| result.error_code) {
                Some(ErrorCode::None | ErrorCode::UnknownTopicId) => return Some(()),
                _ => self.back_off("delete a topic").await?,
            }
        }
    }

    /// Changes a setting of all brokers.
    pub(super) async fn configure_brokers(mut self, name: &str, value: String) -> Option<()> {
        let settings = [(name, value.as_str())];
        while admin::configure(&mut self.client, (BROKER, ""), &settings).await != Some(ErrorCode::None) {
            self.back_off("change a setting").await?;
        }
        Some(())
    }
}
