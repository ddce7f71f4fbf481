//! The transactional producer, which commits records and a group's offsets atomically.
//!
//! It uses the protocol of KIP-890, which Apache Kafka supports since 4.0: brokers add partitions to the
//! transaction, and each transaction has its own producer epoch. A delayed request from one transaction
//! therefore cannot become part of the next.

use super::membership::check_error_code;
use super::producer::TransactionContext;
use super::{Acks, ClientError, Cluster, Dial, InFlight, Producer, ProducerOptions, SendError};
use highwater_core::client::consumer::Position;
use highwater_core::client::producer::{Lane, NewRecord, RecordAccumulator};
use highwater_core::ids::{BrokerId, PartitionIndex, ProducerEpoch, ProducerId};
use highwater_core::time::millis_i32;
use highwater_protocol::messages::{
    EndTxnRequest, InitProducerIdRequest, TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
};
use highwater_protocol::{ApiKey, ErrorCode, Request};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// The first EndTxn version whose response contains the next producer epoch (KIP-890).
const END_TXN_VERSION_MIN: i16 = 5;

/// The transactional id and transaction timeout of a [`TransactionalProducer`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionOptions {
    /// The producer's id that is stable across restarts (`transactional.id`). The newest producer with this id
    /// fences all earlier ones.
    pub transactional_id: String,
    /// How long a transaction may stay open before the broker aborts it (`transaction.timeout.ms`).
    pub timeout: Duration,
}

impl TransactionOptions {
    /// Creates options for the transactional id `id`, with Kafka's default timeout.
    pub fn of_id(id: impl Into<String>) -> Self {
        Self { transactional_id: id.into(), timeout: Duration::from_secs(60) }
    }
}

/// A consumer group's offsets, to be committed in a transaction. See
/// [`Consumer::group_offsets`](super::Consumer::group_offsets).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffsets {
    pub(super) group_id: String,
    pub(super) generation: i32,
    pub(super) member_id: String,
    pub(super) instance_id: Option<String>,
    pub(super) positions: BTreeMap<Lane, Position>,
}

impl GroupOffsets {
    /// Creates the offsets to commit in a transaction for a consumer that is not a member of the group
    /// `group_id`. `positions` maps each topic partition to the consumer's offset and leader epoch. The commit
    /// has no member id or generation, so only the transactional id fences such a consumer.
    pub fn without_member(group_id: impl Into<String>, positions: BTreeMap<Lane, Position>) -> Self {
        Self {
            group_id: group_id.into(),
            generation: -1,
            member_id: String::new(),
            instance_id: None,
            positions,
        }
    }
}

/// Sends records in transactions, one transaction at a time.
///
/// ```no_run
/// # use highwater_client::*;
/// # use highwater_core::client::producer::NewRecord;
/// # async fn copy(mut orders: Consumer<TcpDial>, cluster: Cluster<TcpDial>) -> Result<(), SendError> {
/// let id = TransactionOptions::of_id("billing-1");
/// let mut producer = TransactionalProducer::new(cluster, ProducerOptions::default(), id).await?;
/// loop {
///     let records = orders.poll().await?;
///     let mut transaction = producer.begin().await?;
///     for ConsumedRecord { timestamp, key, value, headers, .. } in records {
///         transaction.send("invoices", None, NewRecord { timestamp, key, value, headers }).await?;
///     }
///     if let Some(offsets) = orders.group_offsets() {
///         transaction.send_offsets(&offsets).await?;
///     }
///     transaction.commit().await?;
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct TransactionalProducer<D> {
    cluster: Cluster<D>,
    options: ProducerOptions,
    transaction_options: TransactionOptions,
    identity: (ProducerId, ProducerEpoch),
    /// Whether records or offsets were sent in the current epoch, and the coordinator has not yet confirmed the
    /// end of that transaction.
    is_epoch_used: bool,
    /// The cached coordinators: the last one that responded successfully for each group id and, under the key
    /// `None`, for the transactional id.
    coordinators: BTreeMap<Option<String>, BrokerId>,
}

/// An open transaction. If it is dropped, the next [`TransactionalProducer::begin`] or the transaction timeout
/// aborts it.
#[derive(Debug)]
pub struct Transaction<'a, D> {
    producer: &'a mut TransactionalProducer<D>,
    record_producer: Producer<D>,
    context: Arc<TransactionContext>,
}

impl<D: Dial> TransactionalProducer<D> {
    /// Creates a producer that takes over the transactional id, and aborts any transaction that an earlier
    /// producer left open.
    pub async fn new(
        cluster: Cluster<D>,
        options: ProducerOptions,
        transaction_options: TransactionOptions,
    ) -> Result<Self, ClientError> {
        if cluster.retry(|| cluster.any()).await?.version::<EndTxnRequest>()? < END_TXN_VERSION_MIN {
            return Err(ClientError::UnsupportedApi(ApiKey::EndTxn));
        }
        let options = ProducerOptions { idempotent: true, acks: Acks::All, ..options };
        let mut producer = Self {
            cluster,
            options,
            transaction_options,
            identity: (ProducerId::NONE, ProducerEpoch(-1)),
            is_epoch_used: false,
            coordinators: BTreeMap::new(),
        };
        producer.init().await?;
        Ok(producer)
    }

    /// Begins a transaction, and first aborts the previous one if it was left open. The error `PRODUCER_FENCED`
    /// means that another producer has taken over the transactional id, and this producer is unusable.
    pub async fn begin(&mut self) -> Result<Transaction<'_, D>, ClientError> {
        if self.is_epoch_used {
            self.init().await?;
        }
        // With the same seed in every transaction, all records without a key would go to one partition.
        self.options.partitioner_seed = self.options.partitioner_seed.wrapping_add(1);
        let context = Arc::new(TransactionContext {
            transactional_id: self.transaction_options.transactional_id.clone(),
            failure: Default::default(),
        });
        let accumulator = RecordAccumulator::for_transaction(self.options.settings, self.identity);
        let record_producer =
            Producer::start(self.cluster.clone(), self.options.clone(), accumulator, Some(context.clone()));
        Ok(Transaction { producer: self, record_producer, context })
    }

    async fn init(&mut self) -> Result<(), ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.transaction_options.transactional_id.clone()),
            transaction_timeout_ms: millis_i32(self.transaction_options.timeout),
            producer_id: self.identity.0.0,
            producer_epoch: self.identity.1.0,
        };
        let response = self
            .send_to_coordinator(None, &request, |response| check_error_code(response.error_code))
            .await?;
        self.start_epoch(response.producer_id, response.producer_epoch);
        Ok(())
    }

    async fn end(&mut self, committed: bool) -> Result<(), ClientError> {
        if !self.is_epoch_used {
            return Ok(());
        }
        let request = EndTxnRequest {
            transactional_id: self.transaction_options.transactional_id.clone(),
            producer_id: self.identity.0.0,
            producer_epoch: self.identity.1.0,
            committed,
        };
        let response = self
            .send_to_coordinator(None, &request, |response| check_error_code(response.error_code))
            .await?;
        self.start_epoch(response.producer_id, response.producer_epoch);
        Ok(())
    }

    const fn start_epoch(&mut self, id: i64, epoch: i16) {
        (self.identity, self.is_epoch_used) = ((ProducerId(id), ProducerEpoch(epoch)), false);
    }

    /// Sends a request to the coordinator of `group`, or to the transaction coordinator if `group` is `None`.
    /// Retries while sending or `check` fails with a retriable error.
    async fn send_to_coordinator<R: Request + Sync>(
        &mut self,
        group: Option<&str>,
        request: &R,
        check: fn(&R::Response) -> Result<(), ClientError>,
    ) -> Result<R::Response, ClientError> {
        let (cluster, id, key) =
            (&self.cluster, &self.transaction_options.transactional_id, group.map(str::to_owned));
        let mut cached = self.coordinators.remove(&key);
        let attempt = || {
            let cached = cached.take();
            async move {
                let coordinator = match (cached, group) {
                    (Some(cached), _) => cached,
                    (None, Some(group)) => cluster.coordinator(group).await?,
                    (None, None) => cluster.transaction_coordinator(id).await?,
                };
                let response = cluster.send_to(coordinator, request).await.map_err(|error| match error {
                    // The coordinator has left the cluster since it was looked up.
                    ClientError::Kafka(ErrorCode::BrokerNotAvailable, message) => {
                        ClientError::Kafka(ErrorCode::CoordinatorNotAvailable, message)
                    }
                    error => error,
                })?;
                check(&response).map(|()| (coordinator, response))
            }
        };
        let (coordinator, response) = cluster.retry(attempt).await?;
        self.coordinators.insert(key, coordinator);
        Ok(response)
    }

    async fn commit_offsets(&mut self, offsets: &GroupOffsets) -> Result<(), ClientError> {
        let mut by_topic: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (topic_partition, position) in &offsets.positions {
            by_topic.entry(&topic_partition.topic).or_default().push(TxnOffsetCommitRequestPartition {
                partition_index: topic_partition.partition.0,
                committed_offset: position.offset.0,
                committed_leader_epoch: position.leader_epoch.0,
                committed_metadata: None,
            });
        }
        let mut topics = Vec::new();
        for (name, partitions) in by_topic {
            topics.push(TxnOffsetCommitRequestTopic {
                topic_id: self.cluster.topic(name).await?.id,
                name: name.to_owned(),
                partitions,
            });
        }
        let request = TxnOffsetCommitRequest {
            transactional_id: self.transaction_options.transactional_id.clone(),
            group_id: offsets.group_id.clone(),
            producer_id: self.identity.0.0,
            producer_epoch: self.identity.1.0,
            generation_id: offsets.generation,
            member_id: offsets.member_id.clone(),
            group_instance_id: offsets.instance_id.clone(),
            topics,
        };
        self.is_epoch_used = true;
        let result = self.send_to_coordinator(Some(&offsets.group_id), &request, |response| {
            response
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .try_for_each(|partition| check_error_code(partition.error_code))
        });
        result.await.map(drop)
    }
}

impl<D: Dial> Transaction<'_, D> {
    /// Like [`Producer::send`], within this transaction. The caller need not await the record: if its delivery
    /// fails, the commit fails too.
    pub async fn send(
        &mut self,
        topic: &str,
        partition: Option<PartitionIndex>,
        record: NewRecord,
    ) -> Result<InFlight, SendError> {
        let sent = self.record_producer.send(topic, partition, record).await;
        self.producer.is_epoch_used |= sent.is_ok();
        sent.inspect_err(|error| self.record_failure(error.clone()))
    }

    /// Adds a consumer group's offsets to this transaction, so that they are committed together with its
    /// records. If the offsets come from a group member, the coordinator rejects them if the group has
    /// rebalanced since they were read.
    pub async fn send_offsets(&mut self, offsets: &GroupOffsets) -> Result<(), ClientError> {
        if offsets.positions.is_empty() {
            return Ok(());
        }
        let sent = self.producer.commit_offsets(offsets).await;
        sent.inspect_err(|error| self.record_failure(error.clone().into()))
    }

    fn record_failure(&self, error: SendError) {
        // Retain only the first failure, which causes the later ones.
        let _ = self.context.failure.set(error);
    }

    /// Waits for all records, and commits the transaction. If any record or offset commit has failed, aborts
    /// instead and returns that failure.
    ///
    /// After a [`SendError::Client`], the transaction may nevertheless be committed. The group's committed
    /// offsets show whether it was.
    pub async fn commit(self) -> Result<(), SendError> {
        self.record_producer.flush().await;
        let failure = self.context.failure.get().cloned();
        let ended = self.producer.end(failure.is_none()).await;
        failure.map_or(ended.map_err(SendError::Client), Err)
    }

    /// Aborts the transaction. Consumers with `read_committed` isolation never see its records.
    pub async fn abort(self) -> Result<(), ClientError> {
        self.producer.end(false).await
    }
}
