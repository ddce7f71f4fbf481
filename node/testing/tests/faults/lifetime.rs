//! Faults end with their test, and a replay must fire one.

use super::{start, write, writer};
use highwater_test::sweep::Report;
use highwater_test::{Cluster, Expectation, Fault, FaultEffect, Record, Request, Setup, World};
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
    for (outer, inner, outlives_inner) in
        [("a", "b", true), ("a", "a/subtest", false), ("a", "a > subtest", false)]
    {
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
    let effects = ["refuse", "refuse-late", "delay", "kill-node"];
    for (effect, test) in effects.into_iter().flat_map(|effect| [(effect, "test = 'first',"), (effect, "")]) {
        let kafka =
            start(&format!("fault = [{{{test} request = 'Produce', effect = '{effect}', ms = 3600000}}]"));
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

fn read_replay(name: &str, text: &str) -> Setup {
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&path, text).unwrap();
    Setup::read(path).unwrap()
}

#[tokio::test]
async fn more_partitions_does_not_make_a_stale_replay_pass() {
    let partitions = "[[trouble]]\nrequest = 'Produce'\neffect = 'more-partitions'\n";
    for hold in ["", "[[fault]]\nrequest = 'Fetch'\neffect = 'hold'"] {
        let mut kafka =
            Cluster::start_from(read_replay("stale.toml", &format!("{partitions}{hold}"))).unwrap();
        kafka.leave_replay_check_to_fixture();
        kafka.send(Record::new("orders", "paid")).unwrap();
        assert!(kafka.replay_error().is_some());
        write(&writer(kafka.client("shop")).await, "orders", 0).await;
        assert_eq!(kafka.replay_error().is_none(), hold.is_empty());
    }
}

#[tokio::test]
async fn a_fault_outside_a_renamed_test_does_not_make_its_replay_pass() {
    let faults = "fault = [{request = 'Produce', effect = 'delay', ms = 1},
                           {request = 'Produce', test = 'orders', effect = 'delay', ms = 1}]";
    let mut kafka = Cluster::start_from(read_replay("renamed.toml", faults)).unwrap();
    kafka.leave_replay_check_to_fixture();
    for (test, unfired) in [("renamed", 1), ("orders", 0)] {
        kafka.begin_test(test);
        write(&writer(kafka.client("shop")).await, "orders", 0).await;
        kafka.end_test(test, false);
        assert_eq!(kafka.replay_error().is_some(), unfired > 0);
        assert_eq!(Report::of(&kafka).unfired.len(), unfired);
    }
}

#[test]
fn the_replay_check_shows_the_last_error_and_ignores_cleared_faults() {
    let mut setup = read_replay("cleared.toml", "fault = [{request = 'Fetch', effect = 'hold'}]");
    let kafka = Cluster::start_from(setup.clone()).unwrap();
    kafka.wait_for(Expectation::count("odrers", 0).timeout(Duration::ZERO)).unwrap_err();
    let panic = catch_unwind(AssertUnwindSafe(|| drop(kafka))).unwrap_err();
    assert!(panic.downcast::<String>().unwrap().contains("it does not exist"));
    setup.troubles.clear();
    assert_eq!(Cluster::start_from(setup).unwrap().replay_error(), None);
}

#[tokio::test]
async fn replayed_faults_reach_the_tests_after_end_faults_and_keep_their_remaining_times() {
    let setup = super::setup("fault = [{request = 'Produce', effect = 'duplicate', times = 2}]");
    let kafka = Cluster::start_from(setup).unwrap();
    kafka.end_faults().unwrap();
    for test in ["first", "second"] {
        kafka.begin_test(test);
        assert!(is_write_duplicated(&kafka).await);
        kafka.end_test(test, false);
    }
}

#[tokio::test]
async fn a_node_that_a_test_kills_during_an_outage_stays_down() {
    let kafka = start("fault = [{request = 'Produce', effect = 'kill-node', ms = 500}]");
    let shop = writer(kafka.client("shop")).await;
    let _delivery = shop.send("orders", None, Default::default()).await.unwrap();
    while kafka.timeline().steps.iter().all(|step| step.text != "dies") {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    kafka.kill(1).unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(kafka.leader("orders", 0).is_err());
}
