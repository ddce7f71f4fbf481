//! Faults end with their test, and a replay must fire one.

use super::{start, write, writer};
use highwater_test::sweep::Report;
use highwater_test::{Cluster, Expectation, Fault, FaultEffect, Record, Request, World};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

fn duplicate_writes(kafka: &Cluster) {
    let mut fault = Fault::new(Request::Produce, FaultEffect::Duplicate);
    fault.times = 100;
    kafka.fault(fault).unwrap();
}

async fn is_write_duplicated(kafka: &Cluster) -> bool {
    let previous = kafka.send(Record::new("orders", "marker")).unwrap().offset;
    write(&writer(kafka.client("shop")).await, "orders", 0).await.0 == previous + 2
}

#[tokio::test]
async fn a_fault_ends_with_the_last_test_that_may_have_set_it() {
    for (outer, inner, outlives_inner) in [("a", "b", true), ("a", "a/subtest", false)] {
        let kafka = Cluster::start().unwrap();
        kafka.begin_test(outer);
        kafka.begin_test(inner);
        duplicate_writes(&kafka);
        assert!(is_write_duplicated(&kafka).await);
        kafka.end_test(inner, false);
        assert_eq!(is_write_duplicated(&kafka).await, outlives_inner);
        kafka.end_test(outer, false);
        assert!(!is_write_duplicated(&kafka).await);
    }
}

#[tokio::test]
async fn a_fault_that_is_set_outside_tests_stays_armed() {
    let kafka = start("");
    duplicate_writes(&kafka);
    kafka.begin_test("first");
    kafka.end_test("first", false);
    assert!(is_write_duplicated(&kafka).await);
}

#[tokio::test]
async fn hour_long_effects_end_with_their_test() {
    for effect in ["refuse", "refuse-late", "delay", "kill-node"] {
        let kafka = start(&format!(
            "fault = [{{test = 'first', request = 'Produce', effect = '{effect}', ms = 3600000}}]"
        ));
        kafka.begin_test("first");
        let shop = writer(kafka.client("shop")).await;
        let end_test = async {
            while kafka.fired_faults().is_empty() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            kafka.end_test("first", false);
        };
        tokio::join!(write(&shop, "orders", 0), end_test);
    }
}

#[tokio::test]
async fn killed_and_isolated_nodes_return_when_their_test_ends() {
    let kafka = start("nodes = 3\ntopics = {orders = 3}");
    kafka.begin_test("first");
    kafka.kill(1).unwrap();
    kafka.isolate(2).unwrap();
    kafka.end_test("first", false);
    for partition in 0..3 {
        kafka.send(Record::new("orders", "paid").partition(partition)).unwrap();
    }
    World::wait_for(&kafka, Expectation::count("orders", 3)).await.unwrap();
}

#[tokio::test]
async fn end_faults_suspends_replayed_faults_until_the_next_test() {
    let kafka = start("fault = [{request = 'Produce', effect = 'duplicate'}]");
    kafka.begin_test("first");
    duplicate_writes(&kafka);
    kafka.kill(1).unwrap();
    kafka.end_faults().unwrap();
    assert!(!is_write_duplicated(&kafka).await);
    assert_eq!(kafka.end_test("first", false).len(), 1);

    kafka.begin_test("second");
    assert!(is_write_duplicated(&kafka).await);
    kafka.record_error("second", "one order too many");
    kafka.record_error("second", "teardown failed");
    kafka.end_test("second", true);
    let report: Report = serde_json::from_str(&serde_json::to_string(&Report::of(&kafka)).unwrap()).unwrap();
    assert_eq!(report.errors["second"], "one order too many");
    assert_eq!(Vec::from_iter(report.hits.iter().map(|hit| hit.test.as_deref())), [Some("second")]);
}

#[tokio::test]
async fn a_replay_fails_unless_a_fault_fires() {
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("unfired-replay.toml");
    std::fs::write(&path, "[[fault]]\nrequest = 'Produce'\ntopic = 'orders'\neffect = 'lose-response'")
        .unwrap();
    for topic in ["orders", "purchases"] {
        let kafka = Cluster::replay(&path).unwrap();
        write(&writer(kafka.client("shop")).await, topic, 0).await;
        let panic = catch_unwind(AssertUnwindSafe(|| drop(kafka))).err();
        let message = panic.map(|panic| *panic.downcast::<String>().unwrap());
        assert_eq!(
            message.map(|text| text.contains("1st write to orders")),
            (topic != "orders").then_some(true)
        );
    }
}
