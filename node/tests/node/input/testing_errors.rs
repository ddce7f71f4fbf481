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
