//! Connects the simulated transactional clients to full nodes. Each request uses any API version that belongs
//! to its client's generation of the transaction protocol.

use super::{RunningWorkload, admin};
use crate::shared::rng::Rng;
use crate::shared::transactions::{
    COPIER_GROUP, CommittedFetch, NO_RESPONSE, NamedPartition, PARTITIONS, PAYMENTS, RECEIPTS, TIMEOUT_MS,
    TransactionAction, TransactionActor, TransactionOperation, TransactionRequest, TransactionResponse,
};
use crate::whole::client::{RequestTarget, SimClient, SimWorld, TopicInfo};
use crate::whole::client_host::ClientHost;
use highwater_broker::runtime::clock::Clock;
use highwater_core::batch::{TransactionMarker, ValidBatch};
use highwater_core::coordinator::ProducerIdAndEpoch;
use highwater_core::ids::{Offset, ProducerEpoch, ProducerId};
use highwater_core::sorted::SortedSet;
use highwater_protocol::{ErrorCode, Request, messages as wire};
use std::sync::Arc;
use std::time::Duration;

/// The longest that the transactional clients, including the one that audits the results, may run without
/// reading a new record after the faults have ended. Exceeding it violates O31 (no transaction stays open). Their
/// total time depends on the backlog that the faults have left.
const FINAL_AUDIT_TIMEOUT: Duration = Duration::from_secs(50);

type TransactionResult = Result<TransactionResponse, ErrorCode>;

/// Creates the topics of the transaction workload, and starts its clients.
pub async fn start(
    world: &Arc<SimWorld>,
    clients: &ClientHost,
    rng: &mut Rng,
    workload: &mut RunningWorkload,
) {
    let mut setup = SimClient::new(world, rng.fork(), "setup");
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.bytes", "1024"),
        ("min.cleanable.dirty.ratio", "0.1"),
        ("delete.retention.ms", *rng.pick(&["0", "1000", "60000"])),
    ];
    let created = clients.spawn(async move {
        while setup.connection(RequestTarget::Transaction("setup")).await.is_none()
            && !setup.world.is_stopping()
        {}
        Some([
            admin::create(&mut setup, PAYMENTS, PARTITIONS, &[]).await?,
            admin::create(&mut setup, RECEIPTS, PARTITIONS, &compacted).await?,
        ])
    });
    let Ok(Some(topics)) = created.await else { return };
    for (number, actor) in TransactionActor::all(rng).into_iter().enumerate() {
        let actor_client = TransactionActorClient {
            client: SimClient::new(world, rng.fork(), format!("t{number}")),
            topics: topics.clone(),
        };
        workload.tasks.push(clients.spawn(actor_client.run(actor)));
    }
}

/// Sends the requests of one simulated transactional client to the cluster, and passes the responses back.
struct TransactionActorClient {
    client: SimClient,
    topics: [TopicInfo; 2],
}

impl TransactionActorClient {
    async fn run(mut self, mut actor: TransactionActor) {
        let world = self.client.world.clone();
        let mut read_count = 0;
        let mut stalled_since = None;
        loop {
            let action = {
                let mut history = world.history();
                history.transactions.have_faults_ended = world.have_faults_ended();
                if history.transactions.read_count() > read_count {
                    read_count = history.transactions.read_count();
                    stalled_since = None;
                }
                if world.have_faults_ended()
                    && stalled_since.get_or_insert_with(tokio::time::Instant::now).elapsed()
                        > FINAL_AUDIT_TIMEOUT
                {
                    let awaited = history.transactions.pending_condition.clone();
                    history.report_violation("O31", awaited);
                }
                if let Some((oracle, description)) = history.transactions.violation.take() {
                    history.report_violation(oracle, description);
                }
                if history.violation.is_some() {
                    return;
                }
                actor.next_action(&mut history.transactions, Clock::wall())
            };
            match action {
                None => return Box::pin(self.check_listed_transactions()).await,
                Some(TransactionAction::Sleep(ms)) => self.client.sleep_between(ms, ms).await,
                Some(
                    TransactionAction::Send(actor_request)
                    | TransactionAction::SendWithoutWaiting(actor_request),
                ) => {
                    let response = Box::pin(self.send(&actor_request)).await;
                    self.client
                        .invalidate_routes_on_error(response.as_ref().err().copied().unwrap_or_default());
                    if !matches!(actor_request.operation, TransactionOperation::Fetch(..)) {
                        self.client.record(format_args!("{actor_request}: {response:?}"));
                    }
                    actor.handle_response(&mut world.history().transactions, actor_request, response);
                }
            }
        }
    }

    fn topic(&self, name: &str) -> TopicInfo {
        self.topics[usize::from(name == RECEIPTS)].clone()
    }

    async fn send_with_versions<R: Request<Response: Send> + Sync>(
        &mut self,
        to: RequestTarget<'_>,
        request: &R,
        (min, max): (i16, i16),
    ) -> Result<R::Response, ErrorCode> {
        self.client.set_version_range(R::KEY, min, max);
        self.client.send(to, request).await.ok_or(NO_RESPONSE)
    }

    async fn send(&mut self, actor_request: &TransactionRequest) -> TransactionResult {
        let (to, transactional_id) =
            (RequestTarget::Transaction(actor_request.id), actor_request.id.to_owned());
        let (producer_id, producer_epoch) = (actor_request.producer.id.0, actor_request.producer.epoch.0);
        let producer_response = |id, epoch| {
            if id < 0 {
                TransactionResponse::Done
            } else {
                TransactionResponse::Producer(ProducerIdAndEpoch {
                    id: ProducerId(id),
                    epoch: ProducerEpoch(epoch),
                })
            }
        };
        match &actor_request.operation {
            TransactionOperation::InitProducerId => {
                let request = wire::InitProducerIdRequest {
                    transactional_id: Some(transactional_id),
                    transaction_timeout_ms: TIMEOUT_MS,
                    producer_id,
                    producer_epoch,
                };
                let response =
                    self.send_with_versions(to, &request, (if producer_id < 0 { 0 } else { 4 }, 5)).await?;
                producer_response(response.producer_id, response.producer_epoch)
                    .unless_error(response.error_code)
            }
            TransactionOperation::AddOffsets => {
                let request = wire::AddOffsetsToTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    group_id: COPIER_GROUP.to_owned(),
                };
                TransactionResponse::Done
                    .unless_error(self.send_with_versions(to, &request, (0, 4)).await?.error_code)
            }
            TransactionOperation::EndTransaction(marker) => {
                let request = wire::EndTxnRequest {
                    transactional_id,
                    producer_id,
                    producer_epoch,
                    committed: *marker == TransactionMarker::Commit,
                };
                let response = self
                    .send_with_versions(to, &request, if actor_request.is_legacy { (0, 4) } else { (5, 5) })
                    .await?;
                producer_response(response.producer_id, response.producer_epoch)
                    .unless_error(response.error_code)
            }
            TransactionOperation::AddPartitions(partitions) => {
                self.add_partitions(actor_request, partitions).await
            }
            TransactionOperation::Produce(target_partition, _, batch) => {
                self.write(actor_request, *target_partition, batch).await
            }
            &TransactionOperation::CommitOffset { partition, offset, is_unknown_member } => {
                self.commit_offsets(actor_request, partition, offset, is_unknown_member).await
            }
            &TransactionOperation::FetchOffset(partition) => self.fetch_committed_offset(partition).await,
            &TransactionOperation::Fetch(target_partition, offset) => {
                self.read(target_partition, offset).await
            }
        }
    }

    async fn add_partitions(
        &mut self,
        actor_request: &TransactionRequest,
        partitions: &SortedSet<NamedPartition>,
    ) -> TransactionResult {
        let topic = |name: &str| wire::AddPartitionsToTxnTopic {
            name: name.to_owned(),
            partitions: partitions
                .iter()
                .filter(|partition| partition.0 == name)
                .map(|partition| partition.1)
                .collect(),
        };
        let request = wire::AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: actor_request.id.to_owned(),
            v3_and_below_producer_id: actor_request.producer.id.0,
            v3_and_below_producer_epoch: actor_request.producer.epoch.0,
            v3_and_below_topics: [PAYMENTS, RECEIPTS]
                .into_iter()
                .map(topic)
                .filter(|topic| !topic.partitions.is_empty())
                .collect(),
            ..Default::default()
        };
        let response =
            self.send_with_versions(RequestTarget::Transaction(actor_request.id), &request, (0, 3)).await?;
        TransactionResponse::Done.unless_error(
            response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code,
        )
    }

    async fn write(
        &mut self,
        actor_request: &TransactionRequest,
        (topic, index): NamedPartition,
        batch: &ValidBatch,
    ) -> TransactionResult {
        let TopicInfo { name, id, .. } = self.topic(topic);
        let partition_data = vec![wire::PartitionProduceData { index, records: Some(batch.bytes().clone()) }];
        let request = wire::ProduceRequest {
            transactional_id: Some(actor_request.id.to_owned()),
            acks: -1,
            timeout_ms: 2000,
            topic_data: vec![wire::TopicProduceData { name, topic_id: id, partition_data }],
        };
        let response = self
            .send_with_versions(
                RequestTarget::Leader((id, index)),
                &request,
                if actor_request.is_legacy { (3, 11) } else { (12, 13) },
            )
            .await?;
        let response = &response.responses[0].partition_responses[0];
        TransactionResponse::Offset(Offset(response.base_offset)).unless_error(response.error_code)
    }

    /// Sends TxnOffsetCommit for `partition` of the `PAYMENTS` topic. The request also commits offsets of the
    /// `RECEIPTS` topic, which no client fetches. With `is_unknown_member`, it names a member that is not in
    /// the group.
    async fn commit_offsets(
        &mut self,
        actor_request: &TransactionRequest,
        partition: i32,
        offset: Offset,
        is_unknown_member: bool,
    ) -> TransactionResult {
        let partition_commit = |partition_index| wire::TxnOffsetCommitRequestPartition {
            partition_index,
            committed_offset: offset.0,
            committed_leader_epoch: 1,
            committed_metadata: Some(actor_request.id.to_owned()),
        };
        let topics = self
            .topics
            .iter()
            .zip([vec![partition_commit(partition)], vec![partition_commit(0), partition_commit(1)]]);
        let topics = topics.map(|(topic, partitions)| wire::TxnOffsetCommitRequestTopic {
            name: topic.name.clone(),
            topic_id: topic.id,
            partitions,
        });
        let unknown_member_id = is_unknown_member.then(|| "stranger".to_owned());
        let request = wire::TxnOffsetCommitRequest {
            transactional_id: actor_request.id.to_owned(),
            group_id: COPIER_GROUP.to_owned(),
            producer_id: actor_request.producer.id.0,
            producer_epoch: actor_request.producer.epoch.0,
            generation_id: if is_unknown_member { 1 } else { -1 },
            member_id: unknown_member_id.clone().unwrap_or_default(),
            group_instance_id: unknown_member_id,
            topics: topics.collect(),
        };
        let versions =
            if actor_request.is_legacy { (if is_unknown_member { 3 } else { 0 }, 4) } else { (5, 6) };
        let response =
            self.send_with_versions(RequestTarget::Coordinator(COPIER_GROUP), &request, versions).await?;
        response.topics.iter().try_fold(TransactionResponse::Done, |result, topic| {
            result.unless_error(topic.partitions[0].error_code)
        })
    }

    async fn fetch_committed_offset(&mut self, partition: i32) -> TransactionResult {
        let topics = Some(vec![wire::OffsetFetchRequestTopic {
            name: PAYMENTS.to_owned(),
            partition_indexes: vec![partition],
        }]);
        let request = wire::OffsetFetchRequest {
            group_id: COPIER_GROUP.to_owned(),
            topics,
            require_stable: true,
            ..Default::default()
        };
        let response =
            self.send_with_versions(RequestTarget::Coordinator(COPIER_GROUP), &request, (7, 7)).await?;
        let partition = &response.topics.first().ok_or(response.error_code)?.partitions[0];
        TransactionResponse::Offset(Offset(partition.committed_offset))
            .unless_error(response.error_code)?
            .unless_error(partition.error_code)
    }

    /// Sends a `read_committed` fetch. During the faults, a third of these fetches go to a random broker, which
    /// may be a follower.
    async fn read(&mut self, (topic, partition): NamedPartition, offset: Offset) -> TransactionResult {
        let TopicInfo { name, id, .. } = self.topic(topic);
        let partitions = vec![wire::FetchPartition {
            partition,
            fetch_offset: offset.0,
            partition_max_bytes: *self.client.rng.pick(&[400, 1 << 20]),
            ..Default::default()
        }];
        let request = wire::FetchRequest {
            isolation_level: 1,
            max_wait_ms: 30,
            min_bytes: 1,
            topics: vec![wire::FetchTopic { topic: name, topic_id: id, partitions }],
            ..Default::default()
        };
        let to = if self.client.rng.happens(330) && !self.client.world.have_faults_ended() {
            RequestTarget::Any
        } else {
            RequestTarget::Leader((id, partition))
        };
        let response = self.send_with_versions(to, &request, (4, i16::MAX)).await?;
        let data = &response.responses.first().ok_or(response.error_code)?.partitions[0];
        let aborted = data
            .aborted_transactions
            .iter()
            .flatten()
            .map(|transaction| (Offset(transaction.first_offset), ProducerId(transaction.producer_id)));
        TransactionResponse::Fetched(CommittedFetch {
            batches: data.records.clone().unwrap_or_default(),
            aborted: aborted.collect(),
            last_stable_offset: Offset(data.last_stable_offset),
            high_watermark: Offset(data.high_watermark),
        })
        .unless_error(data.error_code)
    }

    /// Lists the transactional ids of one coordinator and describes them. Reports a violation (O24) if the
    /// coordinator then returns `TransactionalIdNotFound` for one of them.
    async fn check_listed_transactions(&mut self) {
        let to = RequestTarget::Transaction("copier");
        let Some(listed) = self.client.send(to, &wire::ListTransactionsRequest::default()).await else {
            return;
        };
        let transactional_ids =
            listed.transaction_states.into_iter().map(|listed| listed.transactional_id).collect();
        let Some(described) =
            self.client.send(to, &wire::DescribeTransactionsRequest { transactional_ids }).await
        else {
            return;
        };
        if let Some(lost) = described
            .transaction_states
            .iter()
            .find(|state| state.error_code == ErrorCode::TransactionalIdNotFound)
        {
            self.client
                .world
                .history()
                .report_violation("O24", format!("{} is listed, and then not found", lost.transactional_id));
        }
    }
}
