//! The troubles that only a `Fault` can say, and the seeds that draw them.

use highwater_client::{
    Cluster as Client, ClusterOptions, Consumer, ConsumerOptions, Lane, MembershipOptions, NewRecord, Offset,
    PartitionIndex, Producer, ProducerOptions, Reset, TcpDial,
};
use highwater_protocol::messages::ApiVersionsRequest;
use highwater_test::sweep::{Report, Survey};
use highwater_test::{Cluster, Fault, FaultEffect, Options, Request, Setup};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

fn setup(text: &str) -> Setup {
    let setup: Setup = toml::from_str(text).unwrap();
    setup.check().unwrap();
    setup
}

fn start(text: &str) -> Cluster {
    let kafka = Cluster::start_from(setup(text)).unwrap();
    // The cluster has taken the name of this thread for a test.
    kafka.end_test(std::thread::current().name().unwrap(), false);
    kafka
}

async fn writer(client: Client<TcpDial>) -> Producer<TcpDial> {
    Producer::new(client, ProducerOptions { idempotent: false, ..Default::default() }).await.unwrap()
}

async fn write(producer: &Producer<TcpDial>, topic: &str, partition: i32) -> Offset {
    let record = NewRecord { value: Some("pizza".into()), ..Default::default() };
    producer
        .send(topic, Some(PartitionIndex(partition)), record)
        .await
        .unwrap()
        .delivered()
        .await
        .unwrap()
        .offset
}

fn member(client: Client<TcpDial>, topic: &str) -> Consumer<TcpDial> {
    let options = ConsumerOptions { reset: Reset::Earliest, auto_commit: None, ..Default::default() };
    Consumer::subscribe(client, options, MembershipOptions::of_group("billing"), [topic.into()])
}

async fn next_partitions(consumer: &mut Consumer<TcpDial>) -> Vec<i32> {
    loop {
        let records = consumer.poll().await.unwrap();
        if !records.is_empty() {
            return records.iter().map(|record| record.lane.partition.0).collect();
        }
    }
}

#[tokio::test]
async fn a_trouble_finds_its_topic_by_test_and_order() {
    let kafka = start(
        "trouble = [{test = 'second', topic = 't-*', which = 2, request = 'Produce', effect = 'duplicate'}]",
    );
    let (shop, mut offsets) = (writer(kafka.client("shop")).await, Vec::new());
    for (test, topics) in [("first", ["t-a", "t-b", "t-c"]), ("second", ["t-x", "other", "t-y"])] {
        kafka.begin_test(test);
        for topic in topics {
            offsets.push(write(&shop, topic, 0).await.0);
        }
        kafka.end_test(test, false);
    }
    assert_eq!(offsets, [0, 0, 0, 0, 0, 1]);
    assert!(
        kafka.faults_met()[0].to_string().starts_with("In second, the 1st write to t-* #2 arrives twice")
    );
}

#[tokio::test]
async fn a_test_is_told_of_its_own_trouble_that_never_came() {
    let kafka = start("");
    kafka.begin_test("first");
    let mut misspelt = Fault::new(Request::Produce, FaultEffect::LoseAnswer);
    misspelt.topic = Some("odrers".into());
    kafka.fault(misspelt.clone()).unwrap();
    kafka.fail_next(Request::Produce, 1);
    write(&writer(kafka.client("shop")).await, "orders", 0).await;
    assert_eq!(kafka.end_test("first", false), [misspelt]);
    kafka.begin_test("second");
    assert_eq!(kafka.end_test("second", false), []);
}

#[tokio::test]
async fn a_held_partition_comes_after_the_others() {
    let kafka = start(
        "topics = {orders = 2}\ntrouble = [{request = 'Fetch', effect = 'hold', partition = 0, ms = 300}]",
    );
    let shop = writer(kafka.client("shop")).await;
    write(&shop, "orders", 0).await;
    write(&shop, "orders", 1).await;
    let from_start =
        |index| (Lane { topic: "orders".into(), partition: PartitionIndex(index) }, Some(Offset(0)));
    let mut reader =
        Consumer::assign(kafka.client("reader"), ConsumerOptions::default(), [0, 1].map(from_start));
    assert_eq!([next_partitions(&mut reader).await, next_partitions(&mut reader).await], [[1], [0]]);
}

#[tokio::test]
async fn more_partitions_count_only_where_nobody_chose_a_number() {
    let kafka = start("topics = {chosen = 1}\ntrouble = [{request = 'Produce', effect = 'more-partitions'}]");
    let shop = writer(kafka.client("shop")).await;
    write(&shop, "chosen", 0).await;
    assert_eq!(kafka.faults_met(), []);
    write(&shop, "made-on-demand", 2).await;
    assert_eq!(kafka.faults_met().len(), 1);
}

#[tokio::test]
async fn a_member_that_is_dropped_after_its_fetch_cannot_commit() {
    let kafka = start("trouble = [{request = 'Fetch', effect = 'rebalance'}]");
    write(&writer(kafka.client("shop")).await, "orders", 0).await;
    let mut billing = member(kafka.client("billing"), "orders");
    next_partitions(&mut billing).await;
    assert!(billing.commit().await.is_err());
}

#[tokio::test]
async fn only_a_service_is_killed_and_its_group_does_not_wait_for_it() {
    let kafka =
        start("first-node-id = 0\nnodes = 3\ntrouble = [{request = 'Produce', effect = 'kill-service'}]");
    let service = kafka.service();
    // The same `client.id` as the test's: only the address tells them apart.
    let client = || {
        let mut options = ClusterOptions { allow_auto_topic_creation: true, ..Default::default() };
        "same".clone_into(&mut options.client.client_id);
        Client::new(TcpDial::default(), service.bootstrap(), options).unwrap()
    };
    write(&writer(kafka.client("same")).await, "orders", 0).await;
    let (mut billing, invoices) = (member(client(), "orders"), writer(client()).await);
    next_partitions(&mut billing).await;
    tokio::select! {
        biased;
        () = service.doomed() => {}
        _ = write(&invoices, "invoices", 0) => panic!("the service has written"),
    }
    // A dead process does not leave its group.
    std::mem::forget(billing);
    drop(invoices);
    service.died();
    assert_eq!(kafka.faults_met().len(), 1);
    assert_eq!(next_partitions(&mut member(client(), "orders")).await, [0]);
}

#[tokio::test]
async fn a_service_that_crashes_while_its_coordinator_is_down_loses_its_member() {
    let kafka = start("");
    let service = kafka.service();
    let client = || Client::new(TcpDial::default(), service.bootstrap(), ClusterOptions::default()).unwrap();
    write(&writer(kafka.client("shop")).await, "orders", 0).await;
    let mut billing = member(client(), "orders");
    next_partitions(&mut billing).await;
    kafka.kill(1).unwrap();
    service.died();
    kafka.restart(1).unwrap();
    let is_dropped = || kafka.timeline().steps.iter().any(|step| step.text.contains("taken for dead"));
    // The member's own tasks share this thread, so it stays as silent as a dead one.
    let began = Instant::now();
    while !is_dropped() {
        assert!(began.elapsed() < Duration::from_secs(30), "the group keeps its member");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[tokio::test]
async fn a_survey_notices_that_no_group_commits() {
    let kafka = start("");
    let lacks_commits = || Survey::of(&[Report::of(&kafka)], &[]).lacks_commits();
    write(&writer(kafka.client("shop")).await, "orders", 0).await;
    assert!(!lacks_commits());
    let mut billing = member(kafka.client("billing"), "orders");
    next_partitions(&mut billing).await;
    assert!(lacks_commits());
    billing.commit().await.unwrap();
    assert!(!lacks_commits());
}

#[test]
fn options_refuse_a_file_that_they_cannot_hold() {
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("troubles-replay.toml");
    let read = |text: &str| {
        std::fs::write(&path, setup(text).to_toml().unwrap()).unwrap();
        assert_eq!(Setup::read(&path).unwrap(), setup(text));
        Options::read(&path)
    };
    assert_eq!(
        read("timeout-ms = 5\ntrouble = [{request = 'Fetch', effect = 'delay'}]").unwrap().troubles.len(),
        1
    );
    assert!(read("seed = 1\nspare = ['client=shop']").is_err());
    assert!(
        read("trouble = [{request = 'Fetch', effect = 'hold'}]")
            .unwrap_err()
            .to_string()
            .contains("Setup::read")
    );
}

/// 30 tests, each with a random topic that a shop feeds and a service turns into invoices.
async fn suite(random: &str) -> Vec<Report> {
    let kafka = start("");
    let (shop, billing) = (writer(kafka.client("shop")).await, writer(kafka.client("billing")).await);
    for number in 0..30 {
        let (test, orders) = (format!("test {number}"), format!("orders_{random}{number}"));
        kafka.begin_test(&test);
        write(&shop, &orders, 0).await;
        if number == 7 {
            let mut member = member(kafka.client("billing"), &orders);
            next_partitions(&mut member).await;
            write(&billing, "invoices", 0).await;
            member.close().await.unwrap();
        }
        kafka.end_test(&test, false);
    }
    vec![Report::of(&kafka)]
}

#[tokio::test]
async fn seeds_reach_every_test_and_refuse_only_results_for_good() {
    let survey = Survey::of(&suite("xqz").await, &suite("kwv").await);
    let drawn =
        |seeds, without: &[String]| Vec::from_iter((0..seeds).flat_map(|seed| survey.draw(seed, without)));
    let tests: BTreeSet<_> = drawn(4, &[]).into_iter().filter_map(|fault| fault.test).collect();
    assert_eq!(tests.len(), 30);

    let all = drawn(100, &[]);
    assert!(
        all.iter().filter_map(|it| it.topic.as_deref()).all(|it| ["orders_*", "invoices"].contains(&it)),
        "{all:?}"
    );
    let for_good: BTreeSet<_> = all
        .iter()
        .filter(|it| it.kind() == "refuse-for-good")
        .map(|it| (it.topic.as_deref(), it.client.as_deref()))
        .collect();
    assert_eq!(for_good, [(Some("invoices"), Some("billing"))].into());
    assert!(
        all.iter().all(|it| it.kind() != "kill-service")
            && all.iter().any(|it| it.kind() == "more-partitions")
    );
    let without = ["refuse-for-good".to_owned(), "more-partitions".to_owned()];
    assert!(drawn(100, &without).iter().all(|it| !without.iter().any(|kind| kind == it.kind())));
}

#[tokio::test]
async fn a_group_that_starts_at_the_latest_offset_is_named() {
    let kafka = start("");
    write(&writer(kafka.client("shop")).await, "orders", 0).await;
    let options = ConsumerOptions { reset: Reset::Latest, auto_commit: None, ..Default::default() };
    let mut billing = Consumer::subscribe(
        kafka.client("billing"),
        options,
        MembershipOptions::of_group("billing"),
        ["orders".into()],
    );
    let fetched = async {
        while kafka.timeline().steps.iter().all(|step| step.request != Some(Request::Fetch)) {
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        biased;
        () = fetched => {}
        _ = next_partitions(&mut billing) => panic!("the group has got the record"),
    }
    assert!(kafka.timeline().findings[0].hint.contains("auto.offset.reset=earliest"));
}

#[tokio::test]
async fn seeds_stay_within_the_limits_of_a_library_that_names_itself() {
    for software in ["kgo", "sarama"] {
        let kafka = start("");
        let client = kafka.client("shop");
        let shop = writer(client.clone()).await;
        write(&shop, "orders", 0).await;
        let names_itself =
            ApiVersionsRequest { client_software_name: software.into(), client_software_version: "1".into() };
        client.send(&names_itself).await.unwrap();
        write(&shop, "orders", 0).await;
        let reports = [Report::of(&kafka)];
        let mut survey = Survey::of(&reports, &reports);
        let is_too_much = |it: Fault| match it.effect {
            FaultEffect::LoseAnswer | FaultEffect::LoseRequest => software == "kgo" && !it.established,
            FaultEffect::Refuse => software == "sarama" && it.ms > Some(100),
            effect => effect == FaultEffect::KillNode,
        };
        let exceeds = |survey: &Survey| (0..40).flat_map(|seed| survey.draw(seed, &[])).any(is_too_much);
        assert!(!exceeds(&survey), "{software}");
        survey.forget_client_limits();
        assert!(exceeds(&survey), "{software}");
    }
}

#[tokio::test]
async fn a_spared_request_is_not_counted_and_meets_only_faults_of_the_test() {
    let kafka = start(
        "spare = ['client=sh*,topic=orders']\ntrouble = [{request = 'Produce', effect = 'duplicate', nth = 2}]",
    );
    let shop = writer(kafka.client("shop")).await;
    for (topic, offset) in [("orders", 0), ("invoices", 0), ("orders", 1), ("invoices", 2)] {
        assert_eq!(write(&shop, topic, 0).await.0, offset);
    }
    kafka.fault(Fault::new(Request::Produce, FaultEffect::Duplicate)).unwrap();
    assert_eq!(write(&shop, "orders", 0).await.0, 3);
}
