//! A broker under load, and the topic that takes it.

use crate::interruption::Interruption;
use highwater_client::BrokerAddress;
use highwater_core::ids::PartitionIndex;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_protocol::messages::{
    CreatableTopic, CreatableTopicConfig, CreateTopicsRequest, DeleteTopicState, DeleteTopicsRequest,
    FetchRequest, ProduceRequest,
};
use highwater_protocol::{ErrorCode, Uuid};
use highwater_security::SecureDial;
use std::time::{Duration, Instant, SystemTime};

/// The retention limit and the segment size of each partition, which keep long runs from filling the disk.
pub(super) const RETENTION_BYTES: u64 = 4 << 30;
pub(super) const SEGMENT_BYTES: u64 = 256 << 20;

/// The topic's partition count and replication factor.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub(super) partitions: i32,
    pub(super) replication_factor: i16,
}

/// Everything that a row needs to know of a broker.
pub(super) struct Target {
    pub(super) cluster: Client,
    /// As it was named on the command line.
    pub(super) address: String,
    /// Its processes, if they were named.
    pub(super) pids: Vec<u32>,
    pub(super) topic: String,
    pub(super) topic_id: Uuid,
    /// The leader of each partition.
    pub(super) leaders: Vec<BrokerAddress>,
    /// The partitions that have the same leader as the first partition.
    pub(super) led: Vec<i32>,
    pub(super) dial: SecureDial,
    pub(super) produce_version: i16,
    pub(super) fetch_version: i16,
    pub(super) interruption: Interruption,
}

/// The end of a phase of a workload. An interruption ends the phase early.
#[derive(Clone, Copy)]
pub(super) struct Deadline<'a> {
    at: Instant,
    interruption: &'a Interruption,
}

impl Deadline<'_> {
    pub(super) fn has_time_left(self) -> bool {
        Instant::now() < self.at && !self.interruption.is_requested()
    }
}

impl Target {
    /// Creates the topic.
    pub(super) async fn prepare(
        dial: &SecureDial,
        (address, flag): (&str, &str),
        pids: &[u32],
        Layout { partitions, replication_factor }: Layout,
        interruption: &Interruption,
    ) -> Result<Self, CliError> {
        let cluster = tokio::select! {
            biased;
            () = interruption.wait() => return Err(super::interrupted()),
            cluster = highwater_command_support::connect::reach(dial.clone(), address, flag) => cluster?,
        };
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
            replication_factor,
            assignments: Vec::new(),
            configs: vec![config("retention.bytes", RETENTION_BYTES), config("segment.bytes", SEGMENT_BYTES)],
        };
        let request = CreateTopicsRequest { topics: vec![topic], timeout_ms: 15_000, validate_only: false };
        let response = cluster.send_to_controller(&request).await.map_err(failed)?;
        if let Some(result) = response.topics.into_iter().find(|topic| topic.error_code != ErrorCode::None) {
            let what = format!("no topic for the load on {address}");
            return Err(CliError::refused(what, result.error_code, result.error_message));
        }
        let (leader, _) = cluster.leader(&name, PartitionIndex(0)).await.map_err(failed)?;
        let connection = cluster.broker(leader).await.map_err(failed)?;
        let (mut led, mut leaders) = (Vec::new(), Vec::new());
        for index in 0..partitions {
            let (id, _) = cluster.leader(&name, PartitionIndex(index)).await.map_err(failed)?;
            let at = cluster.brokers().get(&id).cloned();
            leaders.push(at.ok_or_else(|| CliError::new(format!("{address}: broker {id} is gone")))?);
            if id == leader {
                led.push(index);
            }
        }
        Ok(Self {
            topic_id: cluster.topic(&name).await.map_err(failed)?.id,
            address: address.to_owned(),
            pids: pids.to_vec(),
            topic: name,
            leaders,
            led,
            dial: dial.clone(),
            interruption: interruption.clone(),
            produce_version: connection.version::<ProduceRequest>().map_err(failed)?,
            fetch_version: connection.version::<FetchRequest>().map_err(failed)?,
            cluster,
        })
    }

    pub(super) fn deadline(&self, duration: Duration) -> Deadline<'_> {
        Deadline { at: Instant::now() + duration, interruption: &self.interruption }
    }

    /// Removes the topic with all that was written.
    pub(super) async fn delete_topic(&self) -> Result<(), CliError> {
        let request = DeleteTopicsRequest {
            topics: vec![DeleteTopicState { name: Some(self.topic.clone()), ..Default::default() }],
            topic_names: vec![self.topic.clone()],
            timeout_ms: 15_000,
        };
        let context = format!("topic {} on {} was not deleted", self.topic, self.address);
        let response = self
            .cluster
            .send_to_controller(&request)
            .await
            .map_err(|error| CliError::call(&context, &error))?;
        for result in response.responses {
            // A retried request finds that its first attempt has deleted the topic.
            if result.error_code != ErrorCode::UnknownTopicOrPartition {
                CliError::unless_ok(&context, result.error_code, result.error_message)?;
            }
        }
        Ok(())
    }
}
