//! `highwater test` extracts each test's error from what test runners write.
//!
//! The files in `runner_output` were recorded from a suite in which one test passes, a test about billing fails an
//! assertion, and a test about refunds throws an exception.

use super::testing::{test, verdict};
use serde_json::Value;
use std::fs;
use std::path::Path;

fn failures(dir: &Path, script: &str) -> Vec<Value> {
    verdict(&test(dir, "--json", &format!("{script}; false")))["failures"].as_array().unwrap().clone()
}

#[test]
fn each_recorded_format_yields_both_failed_tests_with_their_own_errors() {
    for entry in
        Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/node/input/runner_output").read_dir().unwrap()
    {
        let path = entry.unwrap().path();
        let dir = tempfile::tempdir().unwrap();
        fs::copy(&path, dir.path().join("recorded")).unwrap();
        let is_xml = path.extension().unwrap() == "xml";
        let found = failures(
            dir.path(),
            if is_xml { "mkdir out; cat recorded >out/TEST.xml" } else { "cat recorded" },
        );
        let context = format!("{}: {found:#?}", path.display());
        assert_eq!(found.len(), 2, "{context}");
        for (name, message) in [("bill", "an invoice is missing"), ("refund", "no refund arrived")] {
            let failure =
                found.iter().find(|it| it["test"].to_string().to_lowercase().contains(name)).expect(&context);
            assert!(failure["error"]["headline"].to_string().contains(message), "{context}");
        }
    }
}

#[test]
fn a_stale_report_is_ignored_and_the_end_of_the_output_is_bounded() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("old.xml"), "<testcase name='old'><failure message='stale'/></testcase>")
        .unwrap();
    let found = failures(dir.path(), "seq 5000; seq -s é 5000; echo 'KeyError: 7'; echo 'npm error code 1'");
    assert!(found[0]["test"].is_null(), "{found:?}");
    assert_eq!(found[0]["error"]["source"], "output-end");
    assert_eq!(found[0]["error"]["headline"], "KeyError: 7");
    assert!(found[0]["error"]["text"].to_string().len() < 1000);
}

#[test]
fn the_output_of_a_service_does_not_replace_the_failed_test() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("highwater-test.toml"), "service = 'echo not ok 1 - health; touch started'")
        .unwrap();
    let found = failures(
        dir.path(),
        "until [ -e started ]; do sleep 0.05; done; echo 'panic: in a child of the test'; echo not ok 1 - bills",
    );
    assert!(found.len() == 1 && found[0]["test"] == "bills", "{found:?}");
    assert!(fs::read_to_string(dir.path().join("highwater-test/timeline.log")).unwrap().contains("health"));
}

#[test]
fn go_tests_of_different_packages_keep_their_own_errors() {
    let dir = tempfile::tempdir().unwrap();
    let script = r#"for package in bank shop; do
        echo '--- FAIL: TestConsumer (0s)'; echo "    a_test.go:1: $package is wrong"
        echo '    a_test.go:2: highwater: warning: This fault never fired'; printf 'FAIL\t%s\t0s\n' $package
    done"#;
    let found = failures(dir.path(), script);
    assert_eq!(found.len(), 2, "{found:?}");
    assert_eq!(found[1]["test"], "shop.TestConsumer");
    assert_eq!(found[1]["error"]["headline"], "a_test.go:1: shop is wrong");
}

#[test]
fn a_go_panic_keeps_the_first_frame_of_the_test() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("recorded"), include_str!("runner_output/go.txt")).unwrap();
    let found = failures(dir.path(), "cat recorded");
    assert!(found[1]["error"]["text"].as_str().unwrap().ends_with("shop_test.go:5"), "{found:?}");
}

#[test]
fn an_unmarked_go_subtest_replaces_its_parent_and_has_only_the_parents_faults() {
    let dir = tempfile::tempdir().unwrap();
    let faults = "fault = [{request = 'Produce', topic = 'orders', effect = 'duplicate'}]";
    fs::write(dir.path().join("twice.toml"), faults).unwrap();
    let script = r#"
        control() { curl -sSf --noproxy '*' $HIGHWATER_TEST_URL/$1 -d "$2" >/dev/null; }
        control begin-test '{"test": "a.io/shop.TestA"}'; $0 topic create orders
        control end-test '{"test": "a.io/shop.TestA", "failed": true}'
        echo pizza | $0 produce orders --acks 1
        printf '%s\n' '--- FAIL: TestA (0s)' '    --- FAIL: TestA/case (0s)' '        a_test.go:1: wrong'"#;
    // A compiled test binary does not print its package.
    for (end, name) in [("true", "TestA/case"), (r"printf 'FAIL\ta.io/shop\t0s\n'", "a.io/shop.TestA/case")] {
        let found =
            verdict(&test(dir.path(), "--json --replay twice.toml", &format!("{script}; {end}; false")));
        let [failure] = found["failures"].as_array().unwrap().as_slice() else { panic!("{found}") };
        assert_eq!(failure["test"], name);
        assert_eq!(failure["marked_ancestor"], "a.io/shop.TestA");
        assert_eq!(failure["faults"]["fired_outside"].as_array().unwrap().len(), 1, "{failure}");
    }
}
