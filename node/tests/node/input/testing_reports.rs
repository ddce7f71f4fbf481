//! The report of `highwater test` on each failed test: the experiment, shrinking and the summary.

use super::testing::{test, verdict};
use serde_json::{Value, json};
use tempfile::TempDir;

/// Restricts a sweep to faults after which a producer repeats a stored write.
const ONLY_RETRIES: &str =
    "--without delay,hold,kill-node,more-partitions,refuse,refuse-late,lose-request --spare request=Fetch";
const REPLAY: &str = "--topic orders --replay twice.toml";
/// Shell functions that imitate `go test -v`. `stored_once` fails if its topic gets a duplicate.
const SUITE: &str = r#"
    check() { name=$1; shift; if "$@"; then echo "--- PASS: $name (0s)"; else
        printf -- '--- FAIL: %s (0s)\n    shop_test.go:1: %s is wrong\n' $name $name; code=1; fi; }
    stored_once() { echo pizza | $0 produce $1 --acks 1; [ $($0 consume $1 | wc -l) = 1 ]; }
"#;

fn suite(tests: &str) -> String {
    format!("{SUITE}{tests}; exit $code")
}

fn directory_with_replay() -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let faults = "trouble = [{request = 'Produce', topic = 'orders', effect = 'duplicate'},
                             {request = 'Produce', topic = 'absent', effect = 'refuse'}]";
    std::fs::write(dir.path().join("twice.toml"), faults).unwrap();
    dir
}

fn counts(failed: u32, runs: u32) -> Value {
    json!({ "failed": failed, "runs": runs, "inconclusive": 0 })
}

#[test]
fn a_replay_reports_the_error_the_faults_the_experiment_and_the_rows_in_order() {
    let dir = directory_with_replay();
    let output = test(
        dir.path(),
        &format!("{REPLAY} --junit report.xml"),
        &suite("check TestOrders stored_once orders"),
    );
    let read = |name| std::fs::read_to_string(dir.path().join(name)).unwrap();
    let experiment = "fails 3 of 3 times with these faults, 0 of 3 without";
    for report in [output.out, read("report.xml")] {
        let mut rest = report.as_str();
        for part in
            ["Failed: TestOrders", "is wrong", "that fired", "did not fire", "absent", experiment, "twice"]
        {
            rest =
                rest.split_once(part).unwrap_or_else(|| panic!("{part} is missing or early in {report}")).1;
        }
    }
    assert!(read("highwater-test/timeline.html").contains(experiment));
}

#[test]
fn controls_are_counted_for_each_test() {
    let dir = directory_with_replay();
    let script = suite("check TestBroken false; check TestOrders stored_once orders");
    let report = verdict(&test(dir.path(), &format!("--json {REPLAY}"), &script));
    let [orders, broken] = [0, 1].map(|index| &report["failures"][index]);
    assert_eq!(orders["experiment"]["without_faults"], counts(0, 3), "{report}");
    assert_eq!(broken["experiment"]["without_faults"], counts(3, 3));
    assert!(broken["differences"].is_null());
    assert_eq!(report["verdict"]["cause"], "doubled");
}

#[test]
fn a_control_that_never_reaches_the_test_does_not_count_as_passed() {
    let dir = directory_with_replay();
    let script = suite("mkdir lock || exit 2; check TestOrders stored_once orders");
    let report = verdict(&test(dir.path(), &format!("--json {REPLAY}"), &script));
    let expected = json!({ "failed": 0, "runs": 0, "inconclusive": 3 });
    assert_eq!(report["failures"][0]["experiment"]["without_faults"], expected, "{report}");
}

#[test]
fn a_replay_fails_if_only_the_fault_free_address_is_used() {
    let dir = directory_with_replay();
    let script = "[ $OWN = $HIGHWATER_FAULT_FREE_BOOTSTRAP ] && echo pizza | $0 produce orders -b $OWN";
    let output = test(dir.path(), &format!("{REPLAY} --env OWN={{fault_free_bootstrap}}"), script);
    assert_eq!(output.code, Some(1));
    assert!(
        output.out.contains("none of its faults fired") && !output.out.contains("command fails"),
        "{}",
        output.out
    );
}

#[test]
fn no_shrink_runs_controls_and_lists_duplicates_apart() {
    let dir = tempfile::tempdir().unwrap();
    let flags = format!("--json --topic orders --seeds 0..2 --keep-going --no-shrink {ONLY_RETRIES}");
    let report = verdict(&test(dir.path(), &flags, &suite("check TestOrders stored_once orders")));
    let experiment = &report["failures"][0]["experiment"];
    assert_eq!(experiment["with_faults"], counts(1, 1), "{report}");
    assert_eq!(experiment["without_faults"], counts(0, 3));
    assert_eq!(report["summary"][0]["category"], "only-duplicates");
    assert_eq!(report["summary"][0]["seeds"], json!([0, 1]));
}

#[test]
fn shrinking_keeps_every_failed_test_and_its_error() {
    let dir = tempfile::tempdir().unwrap();
    let flags = format!("--json --topic orders --topic refunds --seeds 0 {ONLY_RETRIES}");
    let two_tests = suite("check TestOrders stored_once orders; check TestRefunds stored_once refunds");
    let report = verdict(&test(dir.path(), &flags, &two_tests));
    assert_eq!(report["failed_tests"], json!(["TestOrders", "TestRefunds"]), "{report}");

    let two_errors = suite(
        r"stored_once orders || error=orders; stored_once refunds || error=$error+refunds
          [ -z $error ] || { printf -- '--- FAIL: TestShop (0s)\n    %s\n' $error; code=1; }",
    );
    let report = verdict(&test(dir.path(), &flags, &two_errors));
    assert_eq!(report["failures"][0]["error"]["text"], "orders+refunds", "{report}");
}
