//! Test clusters on real threads and ports.
#![cfg(not(madsim))]

#[path = "../samples/rust/checkout.rs"]
mod checkout;

use highwater_client::{
    AcknowledgeType, Consumer, ConsumerOptions, MembershipOptions, Producer, ProducerOptions, Reset,
    ShareConsumer, ShareOptions, TcpDial, TransactionOptions, TransactionalProducer,
};
use highwater_core::client::producer::NewRecord;
use highwater_core::ids::Offset;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterConfigsRequest, AlterConfigsResource, AlterableConfig, OffsetFetchRequest, OffsetFetchRequestGroup,
};
use highwater_test::{Cluster, Effect, Options, Request, Timeline, Trouble};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3600);

fn start(nodes: i32) -> Cluster {
    let kafka = Cluster::start_with(Options { nodes, ..Options::default() }).unwrap();
    kafka.create_topic_with("orders", 1, &[("retention.ms", "-1")]).unwrap();
    kafka
}

fn record(value: &'static str) -> NewRecord {
    NewRecord { value: Some(value.into()), ..Default::default() }
}

async fn send(kafka: &Cluster, value: &'static str, idempotent: bool) -> Offset {
    let producer = Producer::new(kafka.client("shop"), ProducerOptions { idempotent, ..Default::default() })
        .await
        .unwrap();
    producer.send("orders", None, record(value)).await.unwrap().delivered().await.unwrap().offset
}

/// A member of billing, and the first offset that it has read.
async fn member(kafka: &Cluster, name: &str) -> (Consumer<TcpDial>, Offset) {
    let options = ConsumerOptions { reset: Reset::Earliest, auto_commit: None, ..Default::default() };
    let mut member = Consumer::subscribe(
        kafka.client(name),
        options,
        MembershipOptions::of_group("billing"),
        ["orders".into()],
    );
    loop {
        if let Some(first) = member.poll().await.unwrap().first() {
            return (member, first.offset);
        }
    }
}

#[tokio::test]
async fn each_effect_stores_a_write_the_expected_number_of_times() {
    use Effect::{Delay, Duplicate, KillNode, LoseAnswer, LoseRequest, Refuse, TimeOut};
    for (effect, copies) in [
        (Refuse, 1),
        (LoseRequest, 1),
        (Delay, 1),
        (LoseAnswer, 2),
        (TimeOut, 2),
        (Duplicate, 2),
        (KillNode, 2),
    ] {
        for (idempotent, copies) in [(false, copies), (true, 1)] {
            let kafka = start(1);
            kafka
                .fault(Trouble { nth: 2, ms: Some(50), ..Trouble::new(Request::Produce, effect) }.into())
                .unwrap();
            assert_eq!(send(&kafka, "first", idempotent).await, Offset(0));
            assert_eq!(send(&kafka, "second", idempotent).await, Offset(copies), "{effect:?}");
            let Timeline { steps, findings, .. } = kafka.timeline();
            assert!(
                steps.iter().any(|step| step.mishap.is_some() && step.text.contains("second")),
                "{effect:?}"
            );
            assert_eq!(findings.len() as i64, copies - 1, "{effect:?}: {findings:?}");
        }
    }
}

#[tokio::test]
async fn a_fault_hits_only_the_requests_that_it_selects() {
    let (kafka, any) = (start(1), Trouble::new(Request::Produce, Effect::Duplicate));
    kafka.fault(Trouble { client: Some("other".into()), ..any.clone() }.into()).unwrap();
    kafka.fault(Trouble { topic: Some("other".into()), ..any.clone() }.into()).unwrap();
    kafka.fault(Trouble { partition: Some(1), ..any.clone() }.into()).unwrap();
    assert_eq!(send(&kafka, "pizza", false).await, Offset(0));
    assert!(kafka.fault(Trouble { group: Some("billing".into()), ..any }.into()).is_err());
}

#[tokio::test]
async fn records_outlive_dead_and_silent_leaders() {
    let kafka = start(3);
    send(&kafka, "first", true).await;
    let first = kafka.leader("orders", 0).unwrap();
    kafka.kill(first).unwrap();
    assert_eq!(send(&kafka, "second", true).await, Offset(1));
    kafka.restart(first).unwrap();
    let second = kafka.leader("orders", 0).unwrap();
    kafka.isolate(second).unwrap();
    assert_ne!(kafka.leader("orders", 0).unwrap(), second);
    kafka.heal(second).unwrap();
    assert_eq!(send(&kafka, "third", true).await, Offset(2));
    assert!(kafka.timeline().steps.iter().filter(|step| step.text == "leads orders-0").count() >= 3);
}

#[tokio::test]
async fn offsets_expire_by_skipped_time_and_members_do_not() {
    for nodes in [1, 3] {
        let kafka = start(nodes);
        send(&kafka, "first", true).await;
        let (mut a, _) = member(&kafka, "a").await;
        kafka.advance(48 * HOUR).unwrap();
        kafka.fail_next(Request::OffsetCommit, 3);
        for _ in 0..3 {
            assert!(a.commit().await.unwrap_err().is_retriable());
        }
        a.commit().await.unwrap();
        a.close().await.unwrap();
        send(&kafka, "second", true).await;
        // The offset outlives its retention while the group has not read the second record.
        for (days, first, commits) in [(6, 1, false), (15, 1, true), (8, 0, false)] {
            kafka.advance(days * 24 * HOUR).unwrap();
            let (mut b, offset) = member(&kafka, "b").await;
            assert_eq!(offset, Offset(first), "after {days} days");
            if commits {
                b.commit().await.unwrap();
            }
            b.close().await.unwrap();
        }
    }
}

#[tokio::test]
async fn the_default_retention_spares_unfinished_jobs() {
    let kafka = Cluster::start_with(Options { nodes: 3, ..Options::default() }).unwrap();
    kafka.create_topic("orders", 1).unwrap();
    let configs =
        vec![AlterableConfig { name: "share.auto.offset.reset".into(), value: Some("earliest".into()) }];
    let resources = vec![AlterConfigsResource { resource_type: 32, resource_name: "cooks".into(), configs }];
    kafka.client("admin").send(&AlterConfigsRequest { resources, validate_only: false }).await.unwrap();
    for (offset, idle_days) in [(0, 0), (1, 8)] {
        send(&kafka, "pizza", false).await;
        kafka.advance(idle_days * 24 * HOUR).unwrap();
        let options =
            ShareOptions::of_group("cooks", ["AAAAAAAAAAAAAAAAAAAAAg", "AAAAAAAAAAAAAAAAAAAAAw"][offset]);
        let mut cook = ShareConsumer::subscribe(kafka.client("cook"), options, ["orders".into()]);
        let job = tokio::time::timeout(Duration::from_secs(50), async {
            loop {
                if let Some(record) = cook.poll().await.unwrap().pop() {
                    return record;
                }
            }
        });
        let job = job.await.expect("the job has not expired");
        cook.acknowledge(&job, AcknowledgeType::Accept);
        cook.commit().await.unwrap();
        cook.close().await.unwrap();
    }
    kafka.advance(HOUR).unwrap();
    send(&kafka, "new", false).await;
    assert_eq!(member(&kafka, "a").await.1, Offset(2), "finished jobs expire");
}

/// librdkafka would take NOT_COORDINATOR as final.
#[tokio::test]
async fn a_coordinator_that_has_just_lost_its_lease_returns_a_retriable_error() {
    let kafka = start(3);
    send(&kafka, "first", true).await;
    member(&kafka, "a").await;
    let client = kafka.client("a");
    let coordinator = client.coordinator("billing").await.unwrap();
    let connection = client.broker(coordinator).await.unwrap();
    (1..=3).filter(|node| *node != coordinator.0).for_each(|node| kafka.isolate(node).unwrap());
    let groups = vec![OffsetFetchRequestGroup { group_id: "billing".into(), ..Default::default() }];
    let (request, mut codes) = (OffsetFetchRequest { groups, ..Default::default() }, Vec::new());
    while !codes.contains(&ErrorCode::NotCoordinator) {
        codes.push(connection.send(&request).await.unwrap().groups[0].error_code);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(codes.contains(&ErrorCode::CoordinatorLoadInProgress), "{codes:?}");
}

#[tokio::test]
async fn records_expire_by_skipped_time_on_every_replica() {
    let kafka = Cluster::start_with(Options { nodes: 3, ..Options::default() }).unwrap();
    let settings = [("retention.ms", "3600000"), ("message.timestamp.type", "LogAppendTime")];
    kafka.create_topic_with("orders", 1, &settings).unwrap();
    send(&kafka, "old", true).await;
    kafka.advance(2 * HOUR).unwrap();
    // Its acknowledgement shows that the followers have fetched from the leader since the skip.
    send(&kafka, "new", true).await;
    let first = kafka.leader("orders", 0).unwrap();
    kafka.kill(first).unwrap();
    assert_ne!(kafka.leader("orders", 0).unwrap(), first);
    kafka.restart(first).unwrap();
    assert_eq!(member(&kafka, "a").await.1, Offset(1));
}

#[tokio::test]
async fn a_transaction_expires_by_skipped_time() {
    let kafka = start(1);
    let producer =
        TransactionalProducer::new(kafka.client("shop"), Default::default(), TransactionOptions::of_id("t"));
    let mut producer = producer.await.unwrap();
    for (time, commits) in [(Duration::from_secs(1), true), (HOUR, false)] {
        let mut transaction = producer.begin().await.unwrap();
        transaction.send("orders", None, record("pizza")).await.unwrap().delivered().await.unwrap();
        kafka.advance(time).unwrap();
        assert_eq!(transaction.commit().await.is_ok(), commits);
        assert_eq!(kafka.timeline().records.last().unwrap().is_uncommitted, !commits);
    }
}

#[tokio::test]
async fn locks_and_retry_pauses_expire_by_skipped_time() {
    let kafka = start(1);
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("share.record.lock.duration.ms", "60000"),
        ("highwater.retry.delay.ms", "600000"),
    ];
    let configs =
        settings.map(|(name, value)| AlterableConfig { name: name.into(), value: Some(value.into()) }).into();
    let resources = vec![AlterConfigsResource { resource_type: 32, resource_name: "cooks".into(), configs }];
    let response =
        kafka.client("admin").send(&AlterConfigsRequest { resources, validate_only: false }).await.unwrap();
    assert_eq!(response.responses[0].error_message, None);
    send(&kafka, "pizza", true).await;
    let options = ShareOptions {
        accepts_by_polling: false,
        renews_locks: false,
        ..ShareOptions::of_group("cooks", "AAAAAAAAAAAAAAAAAAAAAg")
    };
    let mut cook = ShareConsumer::subscribe(kafka.client("cook"), options, ["orders".into()]);
    for releases in [true, false, false] {
        let record = tokio::time::timeout(Duration::from_secs(50), async {
            loop {
                if let Some(record) = cook.poll().await.unwrap().pop() {
                    return record;
                }
            }
        });
        let record = record.await.expect("no real pause or lock is waited for");
        if releases {
            cook.acknowledge(&record, AcknowledgeType::Release);
            cook.commit().await.unwrap();
        } else {
            // The pause begins when the lock has ended.
            kafka.advance(HOUR).unwrap();
        }
        kafka.advance(24 * HOUR).unwrap();
    }
}

#[tokio::test]
async fn the_timeline_shows_a_redelivery_and_escapes_client_text() {
    let kafka = start(1);
    send(&kafka, "<script>\x1b[2J", true).await;
    let (mut a, _) = member(&kafka, "<a>").await;
    kafka.expire_member("billing", "<a>").unwrap();
    assert!(a.commit().await.is_err());
    drop(a);
    member(&kafka, "b").await;
    assert!(kafka.expire_member("billing", "<a>").is_err());
    let page = Timeline::html("<script>", &[kafka.timeline()]);
    assert!(
        ["Delivered twice:", "1 record of orders, group billing.", "OffsetCommit of &lt;a&gt;"]
            .iter()
            .all(|text| page.contains(text)),
        "{page}"
    );
    assert!(["<script>", "<a>", "\x1b"].iter().all(|text| !page.contains(text)), "{page}");
    // The page has two elements of its own: its data and its script.
    assert_eq!(page.matches("<script").count(), 2, "{page}");
}

#[tokio::test]
async fn the_replay_shows_the_mistake_of_the_sample() {
    for has_mistake in [true, false] {
        let kafka = Cluster::start_with(Options::read("samples/rust/mistake.toml").unwrap()).unwrap();
        assert_eq!(checkout::test(|id| kafka.client(id), has_mistake).await.is_err(), has_mistake);
        let findings = kafka.timeline().findings;
        assert_eq!(findings.iter().any(|it| it.text.starts_with("Stored twice:")), has_mistake);
    }
}

#[test]
fn thirty_clusters_run_side_by_side() {
    let clusters: Vec<_> = (0..30).map(|_| start(1)).collect();
    assert!(clusters.iter().all(|kafka| kafka.create_topic("orders", 1).is_err()));
}
