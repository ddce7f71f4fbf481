//! A broker under load, and the topic that takes it.

use highwater_client::BrokerAddress;
use highwater_core::ids::PartitionIndex;
use highwater_protocol::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, DeleteTopicState, DeleteTopicsRequest,
    FetchRequest, ProduceRequest,
};
use highwater_protocol::{ErrorCode, Uuid};
use highwater_report::CliError;
use highwater_report::client::Client;
use highwater_security::SecureDial;
use std::time::SystemTime;

/// Long runs must not fill the disk: a partition keeps so much, in segments of this size.
pub(super) const RETENTION_BYTES: u64 = 4 << 30;
pub(super) const SEGMENT_BYTES: u64 = 256 << 20;

/// Everything that a row needs to know of a broker.
pub(super) struct Target {
    pub(super) cluster: Client,
    /// As it was named on the command line.
    pub(super) address: String,
    pub(super) pid: Option<u32>,
    pub(super) topic: String,
    pub(super) topic_id: Uuid,
    /// The leader of the topic's first partition.
    pub(super) leader: BrokerAddress,
    /// The partitions that it leads.
    pub(super) led: Vec<i32>,
    pub(super) dial: SecureDial,
    pub(super) produce_version: i16,
    pub(super) fetch_version: i16,
}

impl Target {
    /// Creates the topic.
    pub(super) async fn prepare(
        dial: &SecureDial,
        (address, flag): (&str, &str),
        pid: Option<u32>,
        partitions: i32,
    ) -> Result<Self, CliError> {
        let cluster = highwater_cli_common::connect::reach(dial.clone(), address, flag).await?;
        let nanos = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_nanos();
        let name = format!("highwater-bench-{}-{nanos}", std::process::id());
        let failed = |error| CliError::call(format!("no topic for the load on {address}"), &error);
        let config = |name: &str, value: u64| CreatableTopicConfig {
            name: name.into(),
            value: Some(value.to_string()),
        };
        let topic = CreatableTopic {
            name: name.clone(),
            num_partitions: partitions,
            replication_factor: 1,
            assignments: Vec::new(),
            configs: vec![config("retention.bytes", RETENTION_BYTES), config("segment.bytes", SEGMENT_BYTES)],
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 15_000, validate_only: false };
        let answer = cluster.send_to_controller(&request).await.map_err(failed)?;
        if let Some(result) = answer.topics.into_iter().find(|topic| topic.error_code != ErrorCode::None) {
            let what = format!("no topic for the load on {address}");
            return Err(CliError::refused(what, result.error_code, result.error_message));
        }
        let (leader, _) = cluster.leader(&name, PartitionIndex(0)).await.map_err(failed)?;
        let connection = cluster.broker(leader).await.map_err(failed)?;
        let brokers = cluster.brokers();
        let at = brokers
            .get(&leader)
            .ok_or_else(|| CliError::new(format!("{address}: broker {leader} is gone")))?;
        let mut led = Vec::new();
        for index in 0..partitions {
            led.extend(
                (cluster.leader(&name, PartitionIndex(index)).await.map_err(failed)?.0 == leader)
                    .then_some(index),
            );
        }
        Ok(Self {
            topic_id: cluster.topic(&name).await.map_err(failed)?.id,
            address: address.to_owned(),
            pid,
            topic: name,
            leader: at.clone(),
            led,
            dial: dial.clone(),
            produce_version: connection.version::<ProduceRequest>().map_err(failed)?,
            fetch_version: connection.version::<FetchRequest>().map_err(failed)?,
            cluster,
        })
    }

    /// Removes the topic with all that was written.
    pub(super) async fn delete_topic(&self) -> Result<(), CliError> {
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState { name: Some(self.topic.clone()), ..Default::default() }],
            topic_names: vec![self.topic.clone()],
            timeout_ms: 15_000,
        };
        let failed = |error| {
            CliError::call(format!("topic {} on {} was not deleted", self.topic, self.address), &error)
        };
        self.cluster.send_to_controller(&request).await.map_err(failed)?;
        Ok(())
    }
}
