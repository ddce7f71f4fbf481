//! A group's offsets in transactions.

use super::{Client, OK, Serve, TOPIC, Writer, start, wait_until, with_small_internal_topics};
use crate::broker::client::Membership;
use highwater_client::{
    Cluster, ClusterOptions, Consumer, ConsumerOptions, MembershipOptions, ProducerOptions, Reset, TcpDial,
    TransactionOptions, TransactionalProducer,
};
use highwater_core::batch::{BatchHeader, complete_batches};
use highwater_core::client::producer::NewRecord;
use highwater_protocol::ErrorCode::{self, IllegalGeneration, UnstableOffsetCommit};
use highwater_protocol::messages::{
    OffsetFetchRequest, OffsetFetchRequestTopic, TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
};

const GROUP: &str = "readers";

impl Writer {
    async fn send_offset(&self, member: &Membership, committed_offset: i64) -> ErrorCode {
        let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.to_owned(),
            group_id: GROUP.to_owned(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            generation_id: member.generation,
            member_id: member.member_id.clone(),
            group_instance_id: None,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: TOPIC.to_owned(),
                partitions,
                ..Default::default()
            }],
        };
        self.client.send_in(&request, 5).await.unwrap().topics[0].partitions[0].error_code
    }
}

async fn stable_offset(client: &Client) -> Result<i64, ErrorCode> {
    let topics = Some(vec![OffsetFetchRequestTopic { name: TOPIC.to_owned(), partition_indexes: vec![0] }]);
    let request =
        OffsetFetchRequest { group_id: GROUP.to_owned(), topics, require_stable: true, ..Default::default() };
    let response = &client.send_in(&request, 7).await.unwrap().topics[0].partitions[0];
    if response.error_code == OK { Ok(response.committed_offset) } else { Err(response.error_code) }
}

/// kafka#16072, redpanda#6423, redpanda#31483
#[tokio::test]
async fn the_commit_that_was_sent_later_wins_also_after_a_crash() {
    let root = tempfile::tempdir().unwrap();
    let serve = with_small_internal_topics(Serve::at(root.path()));
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    client.create_topic(TOPIC, 1, &[]).await;
    let member = client.join(GROUP).await;
    let (mut a, mut b) = (Writer::new(&client, "a").await, Writer::new(&client, "b").await);

    assert_eq!(a.send_offset(&Membership { generation: 99, ..member.clone() }, 1).await, IllegalGeneration);
    assert_eq!(stable_offset(&client).await, Ok(-1), "a refused offset is not pending");
    assert_eq!(
        (a.send_offset(&member, 2).await, stable_offset(&client).await),
        (OK, Err(UnstableOffsetCommit))
    );
    client.commit(&member, TOPIC, 0, 3).await.unwrap();
    assert_eq!((a.end(true).await, stable_offset(&client).await), (OK, Ok(3)));
    assert_eq!(
        [
            a.send_offset(&member, 4).await,
            b.send_offset(&member, 5).await,
            b.end(true).await,
            a.end(true).await
        ],
        [OK; 4]
    );
    assert_eq!((stable_offset(&client).await, a.send_offset(&member, 6).await), (Ok(5), OK));
    broker.kill();

    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    assert_eq!(
        (client.committed(GROUP, TOPIC, 0).await, stable_offset(&client).await),
        (5, Err(UnstableOffsetCommit))
    );
    Writer::new(&client, "a").await;
    assert_eq!(stable_offset(&client).await, Ok(5), "the offsets of a dead producer are released");
}

#[tokio::test]
async fn offsets_keep_the_outcome_of_their_transaction_if_its_marker_is_damaged() {
    for (is_committed, expected) in [(true, 50), (false, 5)] {
        let root = tempfile::tempdir().unwrap();
        let serve = with_small_internal_topics(Serve::at(root.path()));
        let broker = serve.start();
        let client = Client::connect(broker.address()).await;
        client.create_topic(TOPIC, 1, &[]).await;
        let member = client.join(GROUP).await;
        client.commit(&member, TOPIC, 0, 5).await.unwrap();
        let mut writer = Writer::new(&client, "a").await;
        assert_eq!([writer.send_offset(&member, 50).await, writer.end(is_committed).await], [OK; 2]);
        wait_until("the marker is written", async || stable_offset(&client).await == Ok(expected)).await;
        // A log whose last batch is damaged stays offline.
        client.commit(&client.join("other").await, TOPIC, 0, 1).await.unwrap();
        broker.stop_cleanly();

        let segment = root.path().join("__consumer_offsets-0/00000000000000000000.log");
        let mut bytes = std::fs::read(&segment).unwrap();
        let batches = Vec::from_iter(complete_batches(bytes.clone().into()).map(|(header, _)| header));
        let marker = batches.iter().position(|header| header.attributes.is_control()).unwrap();
        let marker_end: usize = batches[..=marker].iter().map(BatchHeader::size_bytes).sum();
        bytes[marker_end - 1] ^= 1;
        std::fs::write(&segment, bytes).unwrap();

        let broker = serve.start();
        let client = Client::connect(broker.address()).await;
        assert_eq!(client.committed(GROUP, TOPIC, 0).await, expected);
        assert_eq!(stable_offset(&client).await, Ok(expected), "no offset is pending");
    }
}

#[tokio::test]
async fn our_client_copies_each_record_once() {
    let (broker, client) = start().await;
    client.create_topic("copies", 1, &[]).await;
    let mut writer = Writer::new(&client, "a").await;
    for (word, committed) in [("one", true), ("none", false), ("two", true)] {
        writer.transact(word, committed).await;
    }
    let cluster =
        Cluster::new(TcpDial::default(), &broker.address().to_string(), ClusterOptions::default()).unwrap();
    let options = ConsumerOptions { reset: Reset::Earliest, auto_commit: None, ..Default::default() };
    let mut consumer =
        Consumer::subscribe(cluster.clone(), options, MembershipOptions::of_group(GROUP), [TOPIC.to_owned()])
            .read_committed();
    let mut producer =
        TransactionalProducer::new(cluster, ProducerOptions::default(), TransactionOptions::of_id("copier"))
            .await
            .unwrap();
    for ending in ["drop", "abort", "fail", "commit"] {
        let mut transaction = producer.begin().await.unwrap();
        let mut records = Vec::new();
        super::wait_until("records", async || {
            records = consumer.poll().await.unwrap();
            !records.is_empty()
        })
        .await;
        for record in records {
            let copy = NewRecord { timestamp: record.timestamp, value: record.value, ..Default::default() };
            transaction.send("copies", None, copy).await.unwrap().delivered().await.unwrap();
        }
        transaction.send_offsets(&consumer.group_offsets().unwrap()).await.unwrap();
        match ending {
            "drop" => drop(transaction),
            "abort" => transaction.abort().await.unwrap(),
            "fail" => {
                let too_long = NewRecord { value: Some(vec![0; 2 << 20].into()), ..Default::default() };
                transaction.send("copies", None, too_long).await.unwrap();
                transaction.commit().await.unwrap_err();
            }
            _ => transaction.commit().await.unwrap(),
        }
        consumer.rewind();
    }
    assert_eq!(broker.command("consume copies --isolation-level read_committed"), "one\ntwo\n");
    assert_eq!(stable_offset(&client).await, Ok(6));
}
