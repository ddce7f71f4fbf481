//! Test marks: subtests, concurrent tests and results.

use super::{start, write, writer};
use highwater_test::Cluster;
use highwater_test::sweep::{Report, Survey};
use serde_json::{from_value, json};

#[tokio::test]
async fn only_unrelated_tests_on_a_used_cluster_overlap() {
    for (second, is_concurrent) in [("a/b", false), ("a > b", false), ("ab", true)] {
        let kafka = Cluster::start().unwrap();
        let have_overlapped = || Survey::of(&[Report::of(&kafka)], &[]).have_tests_overlapped;
        kafka.begin_test("a");
        kafka.begin_test(second);
        assert!(!have_overlapped());
        write(&writer(kafka.client("shop")).await, "orders", 0).await;
        assert_eq!(have_overlapped(), is_concurrent, "{second}");
    }
}

#[tokio::test]
async fn the_last_attempt_decides_a_tests_result() {
    let mut kafka = start("");
    kafka.keep_quiet();
    kafka.begin_test("retried");
    kafka.record_error("retried", "too slow");
    kafka.report_failure("retried");
    kafka.end_test("retried", false);
    assert_eq!(Report::of(&kafka).failed_tests, ["retried"]);

    kafka.begin_test("retried");
    kafka.end_test("retried", false);
    kafka.begin_test("skipped");
    kafka.finish_test(from_value(json!({ "test": "skipped", "skipped": true })).unwrap()).await;
    let report = Report::of(&kafka);
    assert!(report.failed_tests.is_empty() && report.errors.is_empty());
    assert_eq!(report.skipped_tests, ["skipped"]);
}
