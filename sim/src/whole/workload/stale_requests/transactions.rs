//! Stale and invalid requests of transactional producers. The transactional id is `txn-` and the topic's name.

use super::auditor::{AuditResult, Auditor, OK, expect};
use super::groups::{LEAVE_EPOCH, consumer_heartbeat};
use super::partitions::{idempotent_batch, produce};
use crate::whole::client::{RequestTarget, TopicInfo};
use crate::whole::workload::reading::LATEST;
use highwater_protocol::ErrorCode::{
    GroupIdNotFound, IllegalGeneration, InvalidProducerEpoch, InvalidRegularExpression,
    InvalidTransactionTimeout, OutOfOrderSequenceNumber, ProducerFenced, StaleMemberEpoch,
};
use highwater_protocol::{ErrorCode, messages as wire};

/// One epoch of a transactional producer.
struct TransactionalProducer {
    transactional_id: String,
    id: i64,
    epoch: i16,
}

impl TransactionalProducer {
    async fn init(auditor: &mut Auditor) -> AuditResult<Self> {
        let transactional_id = format!("txn-{}", auditor.name);
        let coordinator = RequestTarget::Transaction(&transactional_id);
        let init = |transaction_timeout_ms| wire::InitProducerIdRequest {
            transactional_id: Some(transactional_id.clone()),
            transaction_timeout_ms,
            ..Default::default()
        };
        auditor
            .send("a producer without a timeout", coordinator, &init(0), InvalidTransactionTimeout)
            .await?;
        let response = auditor.send("a new producer", coordinator, &init(10_000), OK).await?;
        Ok(Self { transactional_id, id: response.producer_id, epoch: response.producer_epoch })
    }

    async fn write(
        &self,
        auditor: &mut Auditor,
        what: &str,
        topic: &TopicInfo,
        sequence: i32,
        expected: ErrorCode,
    ) -> AuditResult {
        let batch = idempotent_batch(self.id, self.epoch, sequence).transactional();
        let transactional_id = Some(self.transactional_id.clone());
        let request = wire::ProduceRequest { transactional_id, ..produce(auditor, topic, batch, what) };
        auditor.send(what, RequestTarget::Leader(topic.key(0)), &request, expected).await.map(drop)
    }

    async fn commit(&self, auditor: &mut Auditor, expected: ErrorCode) -> AuditResult {
        let request = wire::EndTxnRequest {
            transactional_id: self.transactional_id.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed: true,
        };
        let coordinator = RequestTarget::Transaction(&self.transactional_id);
        auditor.send("the commit of a transaction", coordinator, &request, expected).await.map(drop)
    }

    /// Builds a commit for the group that has the topic's name.
    fn offset_commit(&self, topic: &TopicInfo, generation_id: i32) -> wire::TxnOffsetCommitRequest {
        let partitions =
            vec![wire::TxnOffsetCommitRequestPartition { committed_offset: 9, ..Default::default() }];
        wire::TxnOffsetCommitRequest {
            transactional_id: self.transactional_id.clone(),
            group_id: topic.name.clone(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            generation_id,
            member_id: "member".into(),
            group_instance_id: None,
            topics: vec![wire::TxnOffsetCommitRequestTopic {
                name: topic.name.clone(),
                topic_id: topic.id,
                partitions,
            }],
        }
    }
}

/// A transaction's second batch overtakes its first, and a third arrives after the producer was replaced.
pub(super) async fn check_write_after_commit(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(0).await?;
    let producer = TransactionalProducer::init(auditor).await?;
    producer.write(auditor, "a batch that overtakes the first", &topic, 1, OutOfOrderSequenceNumber).await?;
    producer.write(auditor, "the first batch", &topic, 0, OK).await?;
    expect_ongoing(auditor, &producer, &[&producer.transactional_id]).await?;
    producer.commit(auditor, OK).await?;
    // This request succeeds only after the marker is written.
    TransactionalProducer::init(auditor).await?;
    producer.write(auditor, "a replaced producer's batch", &topic, 1, InvalidProducerEpoch).await?;
    producer.commit(auditor, ProducerFenced).await?;
    expect_ongoing(auditor, &producer, &[]).await?;
    auditor.expect_offset(&topic, LATEST, 2).await
}

/// Checks which ongoing transactions ListTransactions finds by a pattern that matches only the id of `producer`.
async fn expect_ongoing(
    auditor: &mut Auditor,
    producer: &TransactionalProducer,
    expected: &[&str],
) -> AuditResult {
    let coordinator = RequestTarget::Transaction(&producer.transactional_id);
    let list = |pattern: String| wire::ListTransactionsRequest {
        state_filters: vec!["Ongoing".into(), "Finished".into()],
        transactional_id_pattern: Some(pattern),
        ..Default::default()
    };
    let pattern = format!("t.n-{}", auditor.name);
    let response = auditor.send("a list of transactions", coordinator, &list(pattern), OK).await?;
    expect("the unknown states", response.unknown_state_filters, vec!["Finished".to_owned()])?;
    let listed = Vec::from_iter(response.transaction_states.iter().map(|state| &*state.transactional_id));
    expect("the ongoing transactions", &listed[..], expected)?;
    auditor
        .send("an invalid pattern", coordinator, &list("(".into()), InvalidRegularExpression)
        .await
        .map(drop)
}

/// A producer commits offsets for a consumer that has lost its membership. An operator then deletes the group
/// while the transaction is open, so its commit must not restore the group's offsets.
pub(super) async fn check_stale_offset_commits(auditor: &mut Auditor) -> AuditResult {
    let topic = auditor.topic_with_records(0).await?;
    let coordinator = RequestTarget::Coordinator(&topic.name);
    let producer = TransactionalProducer::init(auditor).await?;
    let expired = producer.offset_commit(&topic, 3);
    auditor.send_in(5, "offsets of an expired group", coordinator, &expired, IllegalGeneration).await?;
    auditor.send_in(6, "offsets of an expired group", coordinator, &expired, GroupIdNotFound).await?;

    let epoch =
        auditor.send("a join", coordinator, &consumer_heartbeat(&topic, "member", 0), OK).await?.member_epoch;
    let stale = producer.offset_commit(&topic, epoch + 1);
    auditor.send_in(5, "offsets with a wrong member epoch", coordinator, &stale, IllegalGeneration).await?;
    auditor.send_in(6, "offsets with a wrong member epoch", coordinator, &stale, StaleMemberEpoch).await?;
    auditor.send("a member's offsets", coordinator, &producer.offset_commit(&topic, epoch), OK).await?;
    auditor.send("a leave", coordinator, &consumer_heartbeat(&topic, "member", LEAVE_EPOCH), OK).await?;

    let deletion = wire::DeleteGroupsRequest { groups_names: vec![topic.name.clone()] };
    auditor.send("the group's deletion", coordinator, &deletion, OK).await?;
    producer.commit(auditor, OK).await?;
    // This request succeeds only after the marker is written.
    TransactionalProducer::init(auditor).await?;
    auditor.expect_committed(&topic, -1).await
}
