//! The report of `highwater test` on each failed test: the experiment, shrinking and the summary.

use super::testing::{test, verdict};
use highwater_test::timeline::RowKind;
use serde_json::{Value, json};
use tempfile::TempDir;

/// Restricts a sweep to faults after which a producer repeats a stored write.
const ONLY_RETRIES: &str =
    "--without delay,hold,kill-node,more-partitions,refuse,refuse-late,lose-request --spare request=Fetch";
const REPLAY: &str = "--topic orders --replay twice.toml";
/// Shell functions that imitate `go test -v`. `stored_once` fails if its topic gets a duplicate.
/// `begin NAME` and `end FAILED [SKIPPED]` mark a test, as fixtures do.
const SUITE: &str = r#"
    check() { name=$1; shift; if "$@"; then echo "--- PASS: $name (0s)"; else
        printf -- '--- FAIL: %s (0s)\n    shop_test.go:1: %s is wrong\n' $name $name; code=1; fi; }
    stored_once() { echo pizza | $0 produce $1 --acks 1; [ $($0 consume $1 | wc -l) = 1 ]; }
    control() { curl -sSf --noproxy '*' $HIGHWATER_TEST_URL/$1 -d "$2" >/dev/null; }
    begin() { current=$1; control begin-test "{\"test\": \"$1\"}"; }
    end() { control end-test "{\"test\": \"$current\", \"failed\": $1, \"skipped\": ${2:-false}}"; }
    count_run() { echo >>runs; run=$(($(wc -l <runs))); }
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
fn a_replay_lists_its_unfired_faults_once() {
    let dir = directory_with_replay();
    for script in ["true", "false"] {
        let report = test(dir.path(), REPLAY, script).out;
        assert_eq!(report.matches("Faults that did not fire").count(), 1, "{report}");
    }
}

#[test]
fn no_shrink_runs_controls_and_lists_duplicates_apart() {
    let dir = tempfile::tempdir().unwrap();
    let flags = format!("--json --topic orders --seeds 0..2 --keep-going --no-shrink {ONLY_RETRIES}");
    let report = verdict(&test(dir.path(), &flags, &suite("check TestOrders stored_once orders")));
    let experiment = &report["failures"][0]["experiment"];
    assert_eq!(experiment["with_faults"], counts(1, 1), "{report}");
    assert_eq!(experiment["repeated"], false);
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
    let replay = std::fs::read_to_string(dir.path().join("highwater-test/seed-0.toml")).unwrap();
    assert_eq!(replay.matches("# required").count(), 2, "{replay}");

    let two_errors = suite(
        r"stored_once orders || error=orders; stored_once refunds || error=$error+refunds
          [ -z $error ] || { printf -- '--- FAIL: TestShop (0s)\n    %s\n' $error; code=1; }",
    );
    let report = verdict(&test(dir.path(), &flags, &two_errors));
    assert_eq!(report["failures"][0]["error"]["text"], "orders+refunds", "{report}");
}

#[test]
fn shrinking_does_not_replace_a_missing_record_with_a_duplicate() {
    let dir = tempfile::tempdir().unwrap();
    let flags = format!("--json --topic orders --topic refunds --topic mails --seeds 0 {ONLY_RETRIES}");
    let script = suite(
        "stored_once orders || code=1; stored_once refunds || code=$((code + 1))
         [ $((code)) = 2 ] || echo sent | $0 produce mails -b $HIGHWATER_FAULT_FREE_BOOTSTRAP; echo wrong",
    );
    let report = verdict(&test(dir.path(), &flags, &script));
    assert!(report["findings"].to_string().contains("Fewer records"), "{report}");
}

#[test]
fn a_failure_that_passing_runs_also_report_is_ignored() {
    let dir = directory_with_replay();
    let script =
        suite("begin passes; end false; begin should_panic; end true; check TestOrders stored_once orders");
    for flags in [REPLAY.to_owned(), format!("--topic orders --seeds 0 --no-shrink {ONLY_RETRIES}")] {
        let report = verdict(&test(dir.path(), &format!("--json {flags}"), &script));
        assert_eq!(report["failed_tests"], json!(["TestOrders"]), "{report}");
    }
}

#[test]
fn a_test_that_is_skipped_under_faults_does_not_pass() {
    let dir = directory_with_replay();
    let script = suite("begin orders; if stored_once orders; then end false; else end false true; fi");
    for flags in [REPLAY.to_owned(), format!("--topic orders --seeds 0 {ONLY_RETRIES}")] {
        let output = test(dir.path(), &flags, &script);
        assert!(output.code == Some(1) && output.out.contains("skipped"), "{}{}", output.out, output.err);
    }
}

#[test]
fn a_replay_counts_only_for_the_test_that_its_fault_hits() {
    let dir = directory_with_replay();
    let script = suite(
        "count_run; begin other; [ $run = 1 ] || stored_once orders; end false
         begin orders; if [ $run = 1 ]; then stored_once orders; end true; code=1; else end false; fi",
    );
    let report = verdict(&test(dir.path(), &format!("--json {REPLAY}"), &script));
    let experiment = &report["failures"][0]["experiment"];
    assert_eq!(experiment["with_faults"], counts(1, 1), "{report}");
    assert_eq!(experiment["runs_without_fired_fault"], 2);
}

#[test]
fn a_lost_report_prevents_claims_about_losses_and_differences() {
    let dir = tempfile::tempdir().unwrap();
    let script = suite("$0 test -- sh -c 'kill -9 $PPID'; check TestOrders stored_once orders");
    let report =
        test(dir.path(), &format!("--topic orders --seeds 0 --no-shrink {ONLY_RETRIES}"), &script).out;
    assert!(report.contains("Lost: unknown") && report.contains("could not be compared"), "{report}");
}

#[test]
fn more_partitions_does_not_keep_a_stale_replay_green() {
    let dir = tempfile::tempdir().unwrap();
    let faults = "trouble = [{request = 'Produce', effect = 'more-partitions'},
                             {request = 'Produce', topic = 'renamed', effect = 'refuse'}]";
    std::fs::write(dir.path().join("stale.toml"), faults).unwrap();
    let output =
        test(dir.path(), "--replay stale.toml", "$0 topic create orders; echo pizza | $0 produce orders");
    assert_eq!(output.code, Some(1));
    let timeline = std::fs::read_to_string(dir.path().join("highwater-test/timeline.html")).unwrap();
    for report in [output.out, timeline] {
        assert!(report.contains("the code under test") && report.contains("renamed"), "{report}");
    }
}

#[test]
fn a_sweep_is_refused_if_only_the_fault_free_address_is_used() {
    let dir = tempfile::tempdir().unwrap();
    let script = "echo pizza | $0 produce orders -b $HIGHWATER_FAULT_FREE_BOOTSTRAP";
    let error = test(dir.path(), "--topic orders --seeds 0", script).err;
    assert!(error.contains("must not use the fault-free address"), "{error}");
}

#[test]
fn a_replay_that_fails_before_its_faults_does_not_blame_the_file() {
    let report = test(directory_with_replay().path(), REPLAY, "false").out;
    assert!(report.contains("although none") && !report.contains("names in the file"), "{report}");
}

#[test]
fn an_interrupted_replay_reports_its_first_run() {
    let dir = directory_with_replay();
    let script =
        suite("count_run; [ $run = 2 ] && kill $PPID && sleep 600; check TestOrders stored_once orders");
    let output = test(dir.path(), REPLAY, &script);
    assert_eq!(output.code, Some(143));
    assert!(output.out.contains("interrupted") && output.out.contains("Stored twice"), "{}", output.out);
}

#[test]
fn the_manual_has_a_section_for_each_row() {
    let manual = include_str!("../../../../docs/test-results.md").to_lowercase();
    for kind in RowKind::ALL {
        assert!(manual.contains(&format!("### {}\n", kind.label())), "{kind:?}");
    }
}

#[test]
fn the_summary_separates_assertions_and_states_the_scope_of_its_rows() {
    let dir = tempfile::tempdir().unwrap();
    let flags = format!("--topic orders --seeds 0..2 --keep-going --no-shrink {ONLY_RETRIES}");
    let script = suite(
        r"count_run; stored_once orders && exit; echo '--- FAIL: TestShop (0s)'; code=1
          printf '    Error Trace:\t/src/shop_test.go:%s\n    Error:      \tShould be true\n' $run",
    );
    let report = test(dir.path(), &flags, &script).out;
    for part in ["in the whole run (seed 0)", "true (shop_test.go:3)", "true (shop_test.go:4)"] {
        assert!(report.contains(part), "{report}");
    }
}

#[test]
fn exit_code_0_needs_passing_tests() {
    let dir = directory_with_replay();
    for (tests, reason) in [
        ("stored_once orders; end true", "orders failed"),
        ("stored_once orders; end false true", "orders was skipped"),
        ("stored_once orders && end false", "orders never ended"),
        ("stored_once orders || bad=true; end false; begin audit; end ${bad:-false}", "audit failed"),
    ] {
        let script = suite(&format!("begin orders; {tests}; code=0"));
        for flags in [REPLAY.to_owned(), format!("--topic orders --seeds 0 {ONLY_RETRIES}")] {
            let output = test(dir.path(), &flags, &script);
            let text = output.out + &output.err;
            assert!(output.code == Some(1) && text.contains(reason) && text.contains("pipefail"), "{text}");
        }
    }
}

#[test]
fn expected_failures_retries_and_plain_runs_keep_exit_code_0() {
    let dir = directory_with_replay();
    let script = suite("begin panics; end true; begin a; stored_once orders; end true; begin a; end false");
    assert_eq!(test(dir.path(), REPLAY, &script).code, Some(0));
    assert_eq!(test(dir.path(), "--topic orders", &suite("begin a; end true")).code, Some(0));
}

#[test]
fn a_replay_counts_a_subtest_that_only_the_output_names() {
    let script = suite(
        "begin TestA; check TestA/once stored_once orders
         [ $code ] && echo '--- FAIL: TestA (0s)' && end true || end false",
    );
    let report = test(directory_with_replay().path(), REPLAY, &script).out;
    assert!(report.contains("Failed: TestA/once") && report.contains("fails 3 of 3"), "{report}");
}

#[test]
fn a_sweep_is_refused_if_its_service_never_starts() {
    let dir = tempfile::tempdir().unwrap();
    let output = test(dir.path(), "--topic orders --seeds 0 --service false", &suite("stored_once orders"));
    assert!(
        output.code == Some(1) && output.err.contains("`false` fails with exit code 1"),
        "{}",
        output.err
    );
}

#[test]
fn runs_do_not_share_a_partial_file() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(dir.path().join("highwater-test/.timeline.html.new")).unwrap();
    assert_eq!(test(dir.path(), "--topic orders --timeline", &suite("stored_once orders")).code, Some(0));
}

#[test]
fn a_replay_fails_if_only_faults_outside_its_test_fire() {
    let dir = tempfile::tempdir().unwrap();
    let faults = "fault = [{request = 'Produce', test = '(between tests)', effect = 'delay', ms = 1},
                           {request = 'Produce', test = 'orders', effect = 'delay', ms = 1}]";
    std::fs::write(dir.path().join("twice.toml"), faults).unwrap();
    for (name, code) in [("orders", 0), ("renamed", 1)] {
        let script =
            format!("echo a | $0 produce orders; begin {name}; echo b | $0 produce orders; end false");
        let output = test(dir.path(), REPLAY, &suite(&script));
        assert_eq!(output.code, Some(code), "{}", output.out);
    }
}

#[test]
fn a_run_that_cannot_start_leaves_no_earlier_junit_report() {
    let dir = tempfile::tempdir().unwrap();
    let report = dir.path().join("report.xml");
    std::fs::write(&report, "<testsuites/>").unwrap();
    assert_eq!(test(dir.path(), "--replay absent.toml --junit report.xml", "true").code, Some(2));
    assert!(!report.exists());
}

#[test]
fn junit_does_not_replace_another_kind_of_file() {
    let dir = directory_with_replay();
    let output = test(dir.path(), "--junit twice.toml", "true");
    assert!(output.code == Some(2) && output.err.contains("not a JUnit report"), "{}", output.err);
    assert!(dir.path().join("twice.toml").exists());
}

#[test]
fn a_saved_replay_fails_if_its_failed_test_or_topic_is_renamed() {
    let dir = tempfile::tempdir().unwrap();
    let topics = "--topic orders --topic mails --topic renamed";
    let script = suite(
        "begin other; stored_once mails; end false
         begin shop; if stored_once orders; then end false; else end true; code=1; fi",
    );
    let sweep = test(dir.path(), &format!("{topics} --seeds 0 --no-shrink {ONLY_RETRIES}"), &script);
    assert!(sweep.out.contains("Failed: shop"), "{}{}", sweep.out, sweep.err);
    let replay = format!("{topics} --replay highwater-test/seed-0.toml");
    for name in ["shop", "orders"] {
        let output = test(dir.path(), &replay, &script.replace(name, "renamed"));
        assert!(output.code == Some(1) && output.out.contains("A required fault"), "{}", output.out);
    }
    let fixed = test(dir.path(), &replay, &script.replace("--acks 1", "").replace("other", "renamed"));
    assert!(
        fixed.code == Some(0) && fixed.err.contains("never fired: In other"),
        "{}{}",
        fixed.out,
        fixed.err
    );
}

#[test]
fn a_required_fault_needs_its_client_but_not_its_number_of_requests() {
    let dir = tempfile::tempdir().unwrap();
    let delay = "request = 'Produce'\ntopic = 'orders'\neffect = 'delay'\nms = 1";
    for (field, code) in [("nth = 9", 0), ("client = 'renamed'", 1)] {
        let faults = format!("[[fault]] # required\n{delay}\n{field}\n[[fault]]\n{delay}");
        std::fs::write(dir.path().join("twice.toml"), faults).unwrap();
        assert_eq!(test(dir.path(), REPLAY, "echo pizza | $0 produce orders").code, Some(code), "{field}");
    }
}

#[test]
fn a_replay_that_hangs_gets_controls_until_one_hangs() {
    let dir = directory_with_replay();
    let script = suite("count_run; [ $run = 2 ] && exit; stored_once orders; sleep 600");
    let report = verdict(&test(dir.path(), &format!("--json --timeout 5s {REPLAY}"), &script));
    let experiment = &report["failures"][0]["experiment"];
    assert_eq!(experiment["with_faults"], counts(1, 1), "{report}");
    assert_eq!(experiment["without_faults"], counts(1, 2));
}

#[test]
fn a_seed_does_not_pass_if_the_command_exits_before_a_test() {
    let dir = tempfile::tempdir().unwrap();
    let script = suite("begin a; stored_once orders || quit=exit; end false; $quit; begin audit; end false");
    let output = test(dir.path(), &format!("--topic orders --seeds 0 {ONLY_RETRIES}"), &script);
    assert!(output.code == Some(1) && output.out.contains("skipped audit"), "{}", output.out);
}

#[test]
fn a_usual_skip_excuses_no_failure_and_the_seed_is_saved_next_to_the_earlier_one() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("seed-0.toml"), "earlier").unwrap();
    let script =
        suite("begin a; stored_once orders || bad=true; end false; begin audit; end ${bad:-false} true");
    for flags in [format!("--seeds 0 {ONLY_RETRIES}"), "--replay seed-0.toml".to_owned()] {
        let output = test(dir.path(), &format!("--topic orders --out . {flags}"), &script);
        assert!(
            output.code == Some(1) && output.out.contains("audit failed"),
            "{}{}",
            output.out,
            output.err
        );
    }
    assert!(dir.path().join("seed-0.log").exists());
    assert_eq!(std::fs::read_to_string(dir.path().join("seed-0.toml.1")).unwrap(), "earlier");
}

#[test]
fn more_partitions_on_test_data_does_not_make_a_seed_pass() {
    let dir = tempfile::tempdir().unwrap();
    let script = suite(
        "count_run; at=$HIGHWATER_BOOTSTRAP; [ $run -le 2 ] || at=$HIGHWATER_FAULT_FREE_BOOTSTRAP
         $0 topic create orders; echo pizza | $0 produce orders -b $at",
    );
    let report = verdict(&test(dir.path(), "--json --seeds 1", &script));
    assert_eq!(report["seeds_without_trouble"], json!([1]), "{report}");
}
