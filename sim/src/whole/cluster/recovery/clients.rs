//! The requests of a recovery ending. Each is repeated until it succeeds, and a cluster that does not serve it
//! within `STEP_TIMEOUT` violates O62.

use super::{RecoveryRun, STEP_TIMEOUT};
use crate::whole::client::{RequestTarget, SimClient, TopicInfo};
use crate::whole::workload::{admin, group, reading, writing};
use bytes::Bytes;
use highwater_core::cluster_control::ControlOperation;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::strays::{ListStrays, StrayTopic};
use highwater_core::security::{Operation, PatternType, Permission, ResourceType};
use highwater_core::sorted::SortedMap;
use highwater_protocol::{ErrorCode, Request, messages as wire};
use madsim::task::{JoinHandle, spawn_local};
use std::pin::Pin;

/// Kafka's `ElectionType` code for an unclean leader election.
const UNCLEAN: i8 = 1;

/// A topic to whose first partition an ending writes, with the records that it must retain.
#[derive(Debug)]
pub(super) struct Ledger {
    pub(super) topic: TopicInfo,
    /// The values of the acknowledged records, by offset.
    pub(super) acked: SortedMap<i64, Bytes>,
}

/// Repeats `attempt` in a local task, because the future of an async closure cannot be required to be `Send`.
/// The task yields `None` after `STEP_TIMEOUT`.
fn spawn_attempts<T: 'static>(
    mut client: SimClient,
    mut attempt: impl AsyncFnMut(&mut SimClient) -> Option<T> + 'static,
) -> JoinHandle<Option<T>> {
    // Boxed for the same reason as in `ClientHost::spawn`.
    let attempts: Pin<Box<dyn Future<Output = Option<T>>>> = Box::pin(async move {
        let deadline = tokio::time::Instant::now() + STEP_TIMEOUT;
        while tokio::time::Instant::now() < deadline {
            if let Some(value) = attempt(&mut client).await {
                return Some(value);
            }
            client.invalidate_routes();
            client.back_off().await;
        }
        None
    });
    spawn_local(attempts)
}

impl RecoveryRun<'_> {
    /// Repeats `attempt` with a new client until it returns a value.
    pub(super) async fn retry<T: Send + 'static>(
        &mut self,
        action: &str,
        attempt: impl AsyncFnMut(&mut SimClient) -> Option<T> + Send + 'static,
    ) -> Option<T> {
        let client = SimClient::new(&self.cluster.world, self.rng.fork(), "recoverer");
        client.record(action);
        let task = self.clients.spawn(async move { spawn_attempts(client, attempt).await.ok()? });
        let value = self.cluster.await_task(task).await?;
        self.check("O62", value.is_some(), format_args!("the cluster does not {action}"))?;
        value
    }

    /// Repeats `request` until `accept` returns a value for its response.
    pub(super) async fn request<R: Request<Response: Send> + Send + Sync + 'static, T: Send + 'static>(
        &mut self,
        action: &str,
        target: RequestTarget<'static>,
        request: R,
        accept: fn(R::Response) -> Option<T>,
    ) -> Option<T> {
        self.retry(action, async move |client| accept(client.send(target, &request).await?)).await
    }

    /// Creates a topic with one partition on the nodes at `indexes`, and writes to it. One in-sync replica
    /// suffices for it.
    pub(super) async fn create_ledger(&mut self, name: &str, indexes: &[usize]) -> Option<Ledger> {
        let broker_ids = indexes.iter().map(|index| self.id(*index).0).collect();
        self.create_ledger_from(admin::single_partition_topic(name, broker_ids, &[])).await
    }

    /// Creates `topic`, and writes to its first partition.
    pub(super) async fn create_ledger_from(&mut self, topic: wire::CreatableTopic) -> Option<Ledger> {
        let name = topic.name.clone();
        let request =
            wire::CreateTopicsRequest { topics: vec![topic], timeout_ms: 2000, ..Default::default() };
        self.request("create a topic", RequestTarget::Controller, request, |mut response| {
            let code = response.topics.pop()?.error_code;
            matches!(code, ErrorCode::None | ErrorCode::TopicAlreadyExists).then_some(())
        })
        .await?;
        let mut ledger = Ledger { topic: self.cluster.current_topic(&name)?, acked: SortedMap::new() };
        self.write(&mut ledger).await?;
        Some(ledger)
    }

    pub(super) async fn delete_ledger(&mut self, ledger: Ledger) -> Option<()> {
        let topics = vec![wire::DeleteTopicState { name: None, topic_id: ledger.topic.id }];
        let request = wire::DeleteTopicsRequest { topics, timeout_ms: 2000, ..Default::default() };
        self.request("delete a topic", RequestTarget::Controller, request, |mut response| {
            let code = response.responses.pop()?.error_code;
            matches!(code, ErrorCode::None | ErrorCode::UnknownTopicId).then_some(())
        })
        .await
    }

    /// Writes a few records to `ledger`, each in its own batch.
    pub(super) async fn write(&mut self, ledger: &mut Ledger) -> Option<()> {
        const RECORDS: usize = 4;
        let topic = ledger.topic.clone();
        let mut acked = Vec::new();
        let written = self.retry("accept records", async move |client| {
            while acked.len() < RECORDS {
                let value = format!("ledger {} {}", client.rng.next_u64(), "x".repeat(100));
                client.world.history().record_send(&topic, &value);
                let value = Bytes::from(value);
                acked.push((writing::write(client, &topic, 0, &value).await?, value));
            }
            Some(std::mem::take(&mut acked))
        });
        for (offset, value) in written.await? {
            let is_new = ledger.acked.insert(offset, value).is_none();
            self.check("O90", is_new, format_args!("offset {offset} of {} is reused", ledger.topic.name))?;
        }
        Some(())
    }

    /// Checks that a consumer receives all acknowledged records of `ledger`.
    pub(super) async fn expect_records(&mut self, ledger: &Ledger) -> Option<()> {
        let topic = ledger.topic.clone();
        let found = self.retry("serve records", async move |client| {
            let end = reading::list_offset(client, &topic, 0, reading::LATEST).await?.offset;
            let mut values = SortedMap::new();
            while (values.len() as i64) < end {
                let records = reading::read_from(client, &topic, 0, values.len() as i64).await?.records;
                records.first()?;
                values.extend(
                    records.into_iter().map(|record| (record.offset.0, record.value.unwrap_or_default())),
                );
            }
            Some(values)
        });
        let found = found.await?;
        let lost = ledger.acked.iter().find(|(offset, value)| found.get(*offset) != Some(*value));
        self.check("O90", lost.is_none(), format_args!("{} has lost the record {lost:?}", ledger.topic.name))
    }

    pub(super) async fn commit(&mut self, group: &'static str, topic: &TopicInfo, offset: i64) -> Option<()> {
        let request = group::commit_request(group, topic, &[(0, offset)], -1, "");
        self.request("accept a commit", RequestTarget::Coordinator(group), request, |mut response| {
            (!response.topics.pop()?.partitions.pop()?.error_code.is_error()).then_some(())
        })
        .await
    }

    /// Checks the committed offset of `group` in partition 0 of `topic`. The offset -1 stands for none.
    pub(super) async fn expect_commit(
        &mut self,
        group: &'static str,
        topic: &TopicInfo,
        expected: i64,
    ) -> Option<()> {
        let topics = [topic.clone()];
        let offset = self.retry("return a committed offset", async move |client| {
            Some(group::fetch_committed_offsets(client, group, &topics, &[0]).await?.pop()?.1)
        });
        let offset = offset.await?;
        self.check(
            "O62",
            offset == expected,
            format_args!("{group} has offset {offset} instead of {expected}"),
        )
    }

    /// Starts a producer, and checks that no earlier producer of this ending had its id.
    pub(super) async fn expect_new_producer_id(
        &mut self,
        transactional_id: Option<&'static str>,
    ) -> Option<()> {
        let request = wire::InitProducerIdRequest {
            transactional_id: transactional_id.map(str::to_owned),
            transaction_timeout_ms: 60_000,
            producer_id: -1,
            producer_epoch: -1,
        };
        let target = transactional_id.map_or(RequestTarget::Any, RequestTarget::Transaction);
        let id = self.request("start a producer", target, request, |response| {
            (!response.error_code.is_error()).then_some(response.producer_id)
        });
        let id = id.await?;
        let is_new = self.producer_ids.insert(id);
        self.check("O90", is_new, format_args!("producer id {id} is reused"))
    }

    /// Changes a setting of `topic`, and allows a user to read the topic if the cluster has ACLs.
    pub(super) async fn change_settings(&mut self, topic: &TopicInfo) -> Option<()> {
        let name = topic.name.clone();
        let bytes = self.rng.within(100_000, 999_999).to_string();
        self.allow(&format!("reader-{bytes}"), Operation::Read, ResourceType::Topic, &name).await?;
        self.retry("change a setting", async move |client| {
            let code =
                admin::configure(client, (admin::TOPIC_RESOURCE, &name), &[("max.message.bytes", &bytes)])
                    .await?;
            client.check_success(code)
        })
        .await
    }

    /// Allows `user` an operation on one resource, if the cluster has ACLs.
    pub(super) async fn allow(
        &mut self,
        user: &str,
        operation: Operation,
        resource_type: ResourceType,
        name: &str,
    ) -> Option<()> {
        let creation = wire::AclCreation {
            resource_type: resource_type as i8,
            resource_name: name.to_owned(),
            resource_pattern_type: PatternType::Literal as i8,
            principal: format!("User:{user}"),
            host: "*".to_owned(),
            operation: operation as i8,
            permission_type: Permission::Allow as i8,
        };
        let request = wire::CreateAclsRequest { creations: vec![creation] };
        self.request("create an ACL", RequestTarget::Controller, request, |mut response| {
            matches!(response.results.pop()?.error_code, ErrorCode::None | ErrorCode::SecurityDisabled)
                .then_some(())
        })
        .await
    }

    /// Requests an unclean election for partition 0 of `topic`, or for all partitions without a leader.
    pub(super) async fn elect_unclean(&mut self, topic: Option<&str>) -> Option<()> {
        let partitions = |topic: &str| {
            vec![wire::ElectLeadersRequestTopicPartitions { topic: topic.to_owned(), partitions: vec![0] }]
        };
        let request = wire::ElectLeadersRequest {
            election_type: UNCLEAN,
            topic_partitions: topic.map(partitions),
            timeout_ms: 2000,
        };
        self.request("hold an unclean election", RequestTarget::Controller, request, |response| {
            let mut results =
                response.replica_election_results.iter().flat_map(|topic| &topic.partition_result);
            let is_final = |code| {
                matches!(code, ErrorCode::None | ErrorCode::ElectionNotNeeded | ErrorCode::PolicyViolation)
            };
            (!response.error_code.is_error() && results.all(|result| is_final(result.error_code)))
                .then_some(())
        })
        .await
    }

    /// Makes the running node at `index` a voter.
    pub(super) async fn add_voter(&mut self, index: usize) -> Option<()> {
        let key = self.node(index)?.controller().replica_key()?;
        let request = wire::AddRaftVoterRequest {
            voter_id: key.id.0,
            voter_directory_id: highwater_protocol::Uuid(key.directory_id.0),
            timeout_ms: 2000,
            ack_when_committed: true,
            ..Default::default()
        };
        self.request("add a voter", RequestTarget::Controller, request, |response| {
            matches!(response.error_code, ErrorCode::None | ErrorCode::DuplicateVoter).then_some(())
        })
        .await
    }

    /// Requests that a partition be moved to `replicas`, and does not wait for the move.
    pub(super) async fn reassign(
        &mut self,
        topic: &str,
        partition_index: i32,
        replicas: &[BrokerId],
    ) -> Option<()> {
        let replicas = Some(replicas.iter().map(|broker| broker.0).collect());
        let partitions = vec![wire::ReassignablePartition { partition_index, replicas }];
        let topics = vec![wire::ReassignableTopic { name: topic.to_owned(), partitions }];
        let request =
            wire::AlterPartitionReassignmentsRequest { timeout_ms: 2000, topics, ..Default::default() };
        self.request("accept a reassignment", RequestTarget::Controller, request, |mut response| {
            (!response.responses.pop()?.partitions.pop()?.error_code.is_error()).then_some(())
        })
        .await
    }

    pub(super) async fn list_strays(&mut self, brokers: &[usize]) -> Option<Vec<StrayTopic>> {
        let mut listings = Vec::new();
        for index in brokers {
            let id = self.id(*index);
            listings.push((id, self.send_control(RequestTarget::Broker(id.0), ListStrays).await?.logs));
        }
        Some(StrayTopic::group(listings))
    }

    pub(super) async fn send_control<O: ControlOperation<Output: Send> + Send + Sync + 'static>(
        &mut self,
        target: RequestTarget<'static>,
        operation: O,
    ) -> Option<O::Output> {
        self.retry(O::NAME, async move |client| {
            let response = client.connection(target).await?.control(&operation).await;
            if let Err(error) = &response {
                client.record(error);
                client.disconnect();
            }
            response.ok()
        })
        .await
    }
}
