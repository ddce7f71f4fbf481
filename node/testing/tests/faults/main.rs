//! Fault injection, the seeds that draw faults, and the helpers that faults do not affect.
#![cfg(not(madsim))]

mod fault_free;
mod lifetime;
mod marks;
mod records;

use highwater_client::{
    Acks, Cluster as Client, ClusterOptions, Consumer, ConsumerOptions, Lane, MembershipOptions, NewRecord,
    Offset, PartitionIndex, Producer, ProducerOptions, Reset, TcpDial,
};
use highwater_protocol::messages::ApiVersionsRequest;
use highwater_test::sweep::{Report, Survey, parse_kind};
use highwater_test::{Cluster, Fault, FaultEffect, Options, Record, Request, Setup};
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
async fn a_fault_finds_its_topic_by_test_and_order() {
    let kafka = start(
        "fault = [{test = 'second', topic = 't-*', which = 2, request = 'Produce', effect = 'duplicate'}]",
    );
    let shop = writer(kafka.client("shop")).await;
    let mut offsets = Vec::new();
    for (test, topics) in [("first", ["t-a", "t-b", "t-c"]), ("second", ["t-x", "other", "t-y"])] {
        kafka.begin_test(test);
        for topic in topics {
            offsets.push(write(&shop, topic, 0).await.0);
        }
        kafka.end_test(test, false);
    }
    assert_eq!(offsets, [0, 0, 0, 0, 0, 1]);
    assert_eq!(Report::of(&kafka).hits[0].describe_name().unwrap(), "In this run, topic t-* #2 was t-y.");
    assert!(
        kafka.fired_faults()[0].to_string().starts_with("In second, the 1st write to t-* #2 arrives twice")
    );
}

#[tokio::test]
async fn faults_with_the_same_nth_report_which_request_each_hit() {
    let kafka = start(
        "fault = [{request = 'Produce', effect = 'delay', ms = 1},
                  {request = 'Produce', effect = 'lose-response'},
                  {request = 'Produce', effect = 'duplicate'}]",
    );
    let shop = writer(kafka.client("shop")).await;
    write(&shop, "orders", 0).await;
    write(&shop, "orders", 0).await;
    let hits = Report::of(&kafka).hits;
    assert_eq!(Vec::from_iter(hits.iter().map(|hit| hit.position)), [1, 2, 3]);
    assert_eq!(hits[0].observed_fault(), hits[0].fault);
    assert!(hits[2].observed_fault().to_string().contains("The 3rd write arrives twice"));
}

#[tokio::test]
async fn a_test_is_warned_of_its_own_unfired_fault() {
    let kafka = start("");
    kafka.begin_test("first");
    let mut misspelt = Fault::new(Request::Produce, FaultEffect::LoseResponse);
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
        "topics = {orders = 2}\nfault = [{request = 'Fetch', effect = 'hold', partition = 0, ms = 300}]",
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
async fn more_partitions_count_only_for_topics_without_an_explicit_count() {
    let kafka = start("topics = {chosen = 1}\nfault = [{request = 'Produce', effect = 'more-partitions'}]");
    let shop = writer(kafka.client("shop")).await;
    write(&shop, "chosen", 0).await;
    assert_eq!(kafka.fired_faults(), []);
    write(&shop, "made-on-demand", 2).await;
    assert_eq!(kafka.fired_faults().len(), 1);
}

#[tokio::test]
async fn a_member_that_is_dropped_after_its_fetch_cannot_commit() {
    let kafka = start("fault = [{request = 'Fetch', effect = 'rebalance'}]");
    write(&writer(kafka.client("shop")).await, "orders", 0).await;
    let mut billing = member(kafka.client("billing"), "orders");
    next_partitions(&mut billing).await;
    assert!(billing.commit().await.is_err());
}

#[tokio::test]
async fn only_a_service_is_killed_and_its_group_does_not_wait_for_it() {
    let kafka =
        start("first-node-id = 0\nnodes = 3\nfault = [{request = 'Produce', effect = 'kill-service'}]");
    let service = kafka.service();
    // The same `client.id` as the test's: only the address distinguishes them.
    let client = || {
        let mut options = ClusterOptions { allow_auto_topic_creation: true, ..Default::default() };
        "same".clone_into(&mut options.client.client_id);
        Client::new(TcpDial::default(), service.bootstrap(), options).unwrap()
    };
    write(&writer(kafka.client("same")).await, "orders", 0).await;
    let mut billing = member(client(), "orders");
    let invoices = writer(client()).await;
    next_partitions(&mut billing).await;
    tokio::select! {
        biased;
        () = service.kill_requested() => {}
        _ = write(&invoices, "invoices", 0) => panic!("the service has written"),
    }
    // A dead process does not leave its group.
    std::mem::forget(billing);
    drop(invoices);
    service.report_exit();
    assert_eq!(kafka.fired_faults().len(), 1);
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
    service.report_exit();
    kafka.restart(1).unwrap();
    let is_dropped = || kafka.timeline().steps.iter().any(|step| step.text.contains("taken for dead"));
    // The member's own tasks share this thread, so it stays as silent as a dead one.
    let started_at = Instant::now();
    while !is_dropped() {
        assert!(started_at.elapsed() < Duration::from_secs(30), "the group keeps its member");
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
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("options-replay.toml");
    let read = |text: &str| {
        std::fs::write(&path, setup(text).to_toml().unwrap()).unwrap();
        assert_eq!(Setup::read(&path).unwrap(), setup(text));
        Options::read(&path)
    };
    assert_eq!(
        read("timeout-ms = 5\nfault = [{request = 'Fetch', effect = 'delay'}]").unwrap().troubles.len(),
        1
    );
    assert!(read("seed = 1\nspare = ['client=shop']").is_err());
    assert!(
        read("fault = [{request = 'Fetch', effect = 'hold'}]")
            .unwrap_err()
            .to_string()
            .contains("Setup::read")
    );
}

/// 30 tests, each with a random topic that a shop feeds and a service turns into invoices.
async fn suite(random: &str) -> Vec<Report> {
    let kafka = start("");
    let shop = writer(kafka.client("shop")).await;
    let billing = writer(kafka.client("billing")).await;
    for number in 0..30 {
        let test = format!("test {number}");
        let orders = format!("orders_{random}{number}");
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
async fn seeds_reach_every_test_and_aim_non_retriable_errors_only_at_output() {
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
    let non_retriable: BTreeSet<_> = all
        .iter()
        .filter(|it| it.kind() == "refuse-for-good")
        .map(|it| (it.topic.as_deref(), it.client.as_deref()))
        .collect();
    assert_eq!(non_retriable, [(Some("invoices"), Some("billing"))].into());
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
    assert!(kafka.timeline().findings[0].text.starts_with("Skipped:"));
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
            FaultEffect::LoseResponse | FaultEffect::LoseRequest => software == "kgo" && !it.established,
            FaultEffect::Refuse => software == "sarama" && it.ms > Some(100),
            effect => effect == FaultEffect::KillNode,
        };
        let exceeds = |survey: &Survey| (0..40).flat_map(|seed| survey.draw(seed, &[])).any(is_too_much);
        assert!(!exceeds(&survey), "{software}");
        let notes = survey.omissions();
        assert!(notes[0].contains(if software == "kgo" { "franz-go" } else { "Sarama" }), "{notes:?}");
        assert!(notes[1].contains("non-retriable"), "{notes:?}");
        survey.forget_client_limits();
        assert!(exceeds(&survey), "{software}");
    }
}

#[tokio::test]
async fn a_spared_request_is_not_counted_and_gets_only_faults_of_the_test() {
    let kafka = start(
        "spare = ['client=sh*,topic=orders']\nfault = [{request = 'Produce', effect = 'duplicate', nth = 2}]",
    );
    let shop = writer(kafka.client("shop")).await;
    for (topic, offset) in [("orders", 0), ("invoices", 0), ("orders", 1), ("invoices", 2)] {
        assert_eq!(write(&shop, topic, 0).await.0, offset);
    }
    kafka.fault(Fault::new(Request::Produce, FaultEffect::Duplicate)).unwrap();
    assert_eq!(write(&shop, "orders", 0).await.0, 3);
}

#[tokio::test]
async fn seeds_draw_only_what_a_broker_can_do_at_the_producers_acks() {
    for acks in [Acks::All, Acks::Leader] {
        let kafka = start("");
        let options = ProducerOptions { idempotent: false, acks, ..Default::default() };
        write(&Producer::new(kafka.client("shop"), options).await.unwrap(), "orders", 0).await;
        let survey = Survey::of(&[Report::of(&kafka)], &[]);
        let drawn: String =
            (0..40).flat_map(|seed| survey.draw(seed, &[])).map(|fault| fault.to_string()).collect();
        assert!(!drawn.contains("arrives twice"), "{drawn}");
        for error in ["NOT_ENOUGH_REPLICAS", "REQUEST_TIMED_OUT"] {
            assert_eq!(drawn.contains(error), acks == Acks::All, "{error}: {drawn}");
        }
    }
}

#[test]
fn new_names_are_aliases_and_output_keeps_the_released_ones() {
    let text = setup("fault = [{request = 'Produce', effect = 'lose-response'}]").to_toml().unwrap();
    assert!(text.contains("[[trouble]]") && text.contains("\"lose-answer\""), "{text}");
    let kinds = ["timeout", "time-out", "duplicate", "typo"].map(parse_kind);
    assert_eq!(kinds, [Some("time-out"), Some("time-out"), Some("duplicate"), None]);
}

#[tokio::test]
async fn a_killed_services_write_in_flight_reaches_the_timeline() {
    let kafka = start("nodes = 3\ntopics = {orders = 1}");
    let service = kafka.service();
    let client = || Client::new(TcpDial::default(), service.bootstrap(), ClusterOptions::default()).unwrap();
    let producers = [writer(client()).await, writer(client()).await];
    for producer in &producers {
        write(producer, "orders", 0).await;
    }
    // Without this follower, the next write waits at the leader.
    let follower = kafka.leader("orders", 0).unwrap() % 3 + 1;
    kafka.isolate(follower).unwrap();
    let trigger = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        kafka.fault(Fault::new(Request::Produce, FaultEffect::KillService)).unwrap();
        write(&producers[1], "orders", 0).await
    };
    tokio::select! {
        biased;
        () = service.kill_requested() => {}
        _ = async { tokio::join!(write(&producers[0], "orders", 0), trigger) } => panic!("the service has written"),
    }
    // The producers share this thread, which no longer yields, so they cannot retry.
    service.report_exit();
    kafka.heal(follower).unwrap();
    let stored = kafka.send(Record::new("orders", "marker")).unwrap().offset + 1;
    let writes =
        || kafka.timeline().steps.iter().filter(|step| step.request == Some(Request::Produce)).count();
    let started_at = Instant::now();
    // The write that triggered the fault is a step as well.
    while writes() <= stored as usize {
        assert!(started_at.elapsed() < Duration::from_secs(30), "a stored write has no step");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[tokio::test]
async fn a_refused_fetch_carries_the_named_error_also_in_a_session() {
    let kafka = start(
        "fault = [{request = 'Fetch', effect = 'refuse', nth = 2, error = 'TOPIC_AUTHORIZATION_FAILED'}]",
    );
    kafka.send(Record::new("orders", "first")).unwrap();
    let mut billing = member(kafka.client("billing"), "orders");
    next_partitions(&mut billing).await;
    kafka.send(Record::new("orders", "second")).unwrap();
    while let Ok(records) = billing.poll().await {
        assert!(records.is_empty(), "the consumer has seen no error");
    }
}
