//! Scans the source files of the bug bank and the scenario files for the guards that they disable. Other test
//! binaries run those tests.

use highwater_core::guard::Guard;
use highwater_sim::shared::scenario::{Scenario, Simulator};
use std::fs;
use std::path::{Path, PathBuf};

/// Returns the guards (safety checks that can be disabled) that a `found_by` call in `tests/sim` or a scenario
/// file disables. Ignores scenarios that run only on the multi-node simulator, which keeps all guards enabled.
pub(crate) fn disabled_guards() -> Vec<Guard> {
    let sim = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut guards = Vec::new();
    for file in files(&sim.join("tests/sim"), "rs") {
        guards
            .extend(guards_in_found_by_calls(&fs::read_to_string(file).expect("a source file is readable")));
    }
    for file in files(&sim.join("../scenarios"), "toml") {
        let scenario = Scenario::read(&file).unwrap_or_else(|error| panic!("{error}"));
        // The multi-node simulator runs scenarios only with all guards enabled.
        if scenario.simulators.iter().any(|simulator| *simulator != Simulator::Cluster) {
            guards.extend(scenario.guard_to_disable().expect("it was checked when the file was read"));
        }
    }
    guards
}

/// Returns the guards that the Rust code in `source` disables: those passed as the first argument of
/// `found_by`, written as `"Name"` or `Guard::Name`. Ignores comments.
fn guards_in_found_by_calls(source: &str) -> Vec<Guard> {
    let code: String = source.lines().filter_map(|line| line.split("//").next()).collect();
    let arguments = code.split("found_by(").skip(1).filter_map(|call| call.split(',').next());
    let names = arguments.map(|argument| argument.trim().trim_matches('"').trim_start_matches("Guard::"));
    names.filter_map(|name| Guard::ALL.iter().copied().find(|guard| guard.name() == name)).collect()
}

fn files(folder: &Path, extension: &str) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(folder).expect("the folder exists") {
        let path = entry.expect("the folder is readable").path();
        if path.is_dir() {
            paths.extend(files(&path, extension));
        } else if path.extension().is_some_and(|actual| actual == extension) {
            paths.push(path);
        }
    }
    paths
}

#[test]
fn only_found_by_calls_count_and_other_mentions_do_not() {
    let source = "found_by(\n  \"AckMinIsr\",\n  &plan);\n// found_by(\"IndexSpan\", &plan);\n\
                  counts(Guard::MarkerOnce, 1); found_by(Guard::MemberEpoch, 3);";
    assert_eq!(guards_in_found_by_calls(source), [Guard::AckMinIsr, Guard::MemberEpoch]);
}
