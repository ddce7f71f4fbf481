//! The transactional producer: records and a group's offsets that count together, or not at all.
//!
//! It speaks the protocol of KIP-890, which Apache Kafka has since 4.0: brokers add partitions to the transaction, and each
//! transaction has its own epoch. So nothing that one transaction has sent can land in the next.

use super::membership::refused;
use super::producer::Sending;
use super::{Acks, ClientError, Cluster, Dial, InFlight, Producer, ProducerOptions, SendError};
use highwater_core::client::consumer::Position;
use highwater_core::client::producer::{Accumulator, Lane, NewRecord};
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

/// The first version of EndTxn that answers with the next epoch.
const NEXT_EPOCH_SINCE: i16 = 5;

/// Who a transactional producer is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TransactionOptions {
    /// A name that outlives restarts (`transactional.id`). The newest producer of this name fences all before it.
    pub transactional_id: String,
    /// How long a transaction may stay open before the broker aborts it (`transaction.timeout.ms`).
    pub timeout: Duration,
}

impl TransactionOptions {
    /// Kafka's defaults for an id.
    pub fn of_id(id: impl Into<String>) -> Self {
        Self { transactional_id: id.into(), timeout: Duration::from_secs(60) }
    }
}

/// How far a group has read; see [`Consumer::group_offsets`](super::Consumer::group_offsets).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupOffsets {
    pub(super) group_id: String,
    pub(super) generation: i32,
    pub(super) member_id: String,
    pub(super) instance_id: Option<String>,
    pub(super) positions: BTreeMap<Lane, Position>,
}

impl GroupOffsets {
    /// Offsets of a reader that is no member of the group. Only the transactional id fences such a reader.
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
    own: TransactionOptions,
    identity: (ProducerId, ProducerEpoch),
    /// Something was sent in this epoch, and the coordinator has not confirmed its end.
    is_epoch_used: bool,
    /// Who answered last: for the transactional id, and for each group.
    coordinators: BTreeMap<Option<String>, BrokerId>,
}

/// An open transaction. One that is dropped is aborted by the next [`TransactionalProducer::begin`], or by its time-out.
#[derive(Debug)]
pub struct Transaction<'a, D> {
    of: &'a mut TransactionalProducer<D>,
    records: Producer<D>,
    sending: Arc<Sending>,
}

impl<D: Dial> TransactionalProducer<D> {
    /// Takes the transactional id over. A transaction that an earlier producer has left open is aborted.
    pub async fn new(
        cluster: Cluster<D>,
        options: ProducerOptions,
        own: TransactionOptions,
    ) -> Result<Self, ClientError> {
        if cluster.retry(|| cluster.any()).await?.version::<EndTxnRequest>()? < NEXT_EPOCH_SINCE {
            return Err(ClientError::UnsupportedApi(ApiKey::EndTxn));
        }
        let options = ProducerOptions { idempotent: true, acks: Acks::All, ..options };
        let mut producer = Self {
            cluster,
            options,
            own,
            identity: (ProducerId::NONE, ProducerEpoch(-1)),
            is_epoch_used: false,
            coordinators: BTreeMap::new(),
        };
        producer.init().await?;
        Ok(producer)
    }

    /// Begins a transaction. `PRODUCER_FENCED` means that another producer has the id: this one is of no more use.
    pub async fn begin(&mut self) -> Result<Transaction<'_, D>, ClientError> {
        if self.is_epoch_used {
            self.init().await?;
        }
        // Records without a key would all go to one partition if each transaction drew the same.
        self.options.partitioner_seed = self.options.partitioner_seed.wrapping_add(1);
        let sending = Arc::new(Sending {
            transactional_id: self.own.transactional_id.clone(),
            failure: Default::default(),
        });
        let accumulator = Accumulator::of_transaction(self.options.settings, self.identity);
        let records =
            Producer::start(self.cluster.clone(), self.options.clone(), accumulator, Some(sending.clone()));
        Ok(Transaction { of: self, records, sending })
    }

    async fn init(&mut self) -> Result<(), ClientError> {
        let request = InitProducerIdRequest {
            transactional_id: Some(self.own.transactional_id.clone()),
            transaction_timeout_ms: millis_i32(self.own.timeout),
            producer_id: self.identity.0.0,
            producer_epoch: self.identity.1.0,
        };
        let answer = self.ask(None, &request, |answer| refused(answer.error_code)).await?;
        self.begin_epoch(answer.producer_id, answer.producer_epoch);
        Ok(())
    }

    async fn end(&mut self, committed: bool) -> Result<(), ClientError> {
        if !self.is_epoch_used {
            return Ok(());
        }
        let request = EndTxnRequest {
            transactional_id: self.own.transactional_id.clone(),
            producer_id: self.identity.0.0,
            producer_epoch: self.identity.1.0,
            committed,
        };
        let answer = self.ask(None, &request, |answer| refused(answer.error_code)).await?;
        self.begin_epoch(answer.producer_id, answer.producer_epoch);
        Ok(())
    }

    const fn begin_epoch(&mut self, id: i64, epoch: i16) {
        (self.identity, self.is_epoch_used) = ((ProducerId(id), ProducerEpoch(epoch)), false);
    }

    /// Asks the coordinator of a group, or else that of the transactional id, with retries.
    async fn ask<R: Request + Sync>(
        &mut self,
        group: Option<&str>,
        request: &R,
        check: fn(&R::Response) -> Result<(), ClientError>,
    ) -> Result<R::Response, ClientError> {
        let (cluster, id, key) = (&self.cluster, &self.own.transactional_id, group.map(str::to_owned));
        let mut last = self.coordinators.remove(&key);
        let attempt = || {
            let last = last.take();
            async move {
                let coordinator = match (last, group) {
                    (Some(last), _) => last,
                    (None, Some(group)) => cluster.coordinator(group).await?,
                    (None, None) => cluster.transaction_coordinator(id).await?,
                };
                let answer = cluster.send_to(coordinator, request).await.map_err(|error| match error {
                    // It has left the cluster since.
                    ClientError::Kafka(ErrorCode::BrokerNotAvailable, why) => {
                        ClientError::Kafka(ErrorCode::CoordinatorNotAvailable, why)
                    }
                    error => error,
                })?;
                check(&answer).map(|()| (coordinator, answer))
            }
        };
        let (coordinator, answer) = cluster.retry(attempt).await?;
        self.coordinators.insert(key, coordinator);
        Ok(answer)
    }

    async fn commit_offsets(&mut self, offsets: &GroupOffsets) -> Result<(), ClientError> {
        let mut by_topic: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (lane, position) in &offsets.positions {
            by_topic.entry(&lane.topic).or_default().push(TxnOffsetCommitRequestPartition {
                partition_index: lane.partition.0,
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
            transactional_id: self.own.transactional_id.clone(),
            group_id: offsets.group_id.clone(),
            producer_id: self.identity.0.0,
            producer_epoch: self.identity.1.0,
            generation_id: offsets.generation,
            member_id: offsets.member_id.clone(),
            group_instance_id: offsets.instance_id.clone(),
            topics,
        };
        self.is_epoch_used = true;
        let asked = self.ask(Some(&offsets.group_id), &request, |answer| {
            answer
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .try_for_each(|partition| refused(partition.error_code))
        });
        asked.await.map(drop)
    }
}

impl<D: Dial> Transaction<'_, D> {
    /// As [`Producer::send`]. There is no need to wait for the record: if it fails, so does the commit.
    pub async fn send(
        &mut self,
        topic: &str,
        partition: Option<PartitionIndex>,
        record: NewRecord,
    ) -> Result<InFlight, SendError> {
        let sent = self.records.send(topic, partition, record).await;
        self.of.is_epoch_used |= sent.is_ok();
        sent.inspect_err(|error| self.fail(error.clone()))
    }

    /// Commits a group's offsets with this transaction. The group refuses them if it has rebalanced since they were read.
    pub async fn send_offsets(&mut self, offsets: &GroupOffsets) -> Result<(), ClientError> {
        if offsets.positions.is_empty() {
            return Ok(());
        }
        let sent = self.of.commit_offsets(offsets).await;
        sent.inspect_err(|error| self.fail(error.clone().into()))
    }

    fn fail(&self, error: SendError) {
        // The first failure is the cause of the others.
        let _ = self.sending.failure.set(error);
    }

    /// Waits for all records, and commits. If anything of the transaction has failed, it aborts and returns that failure.
    ///
    /// After a [`SendError::Client`] the transaction may be committed all the same. The group's offsets tell.
    pub async fn commit(self) -> Result<(), SendError> {
        self.records.flush().await;
        let failure = self.sending.failure.get().cloned();
        let ended = self.of.end(failure.is_none()).await;
        failure.map_or(ended.map_err(SendError::Client), Err)
    }

    /// Aborts. Readers of committed records never see what it has sent.
    pub async fn abort(self) -> Result<(), ClientError> {
        self.of.end(false).await
    }
}
