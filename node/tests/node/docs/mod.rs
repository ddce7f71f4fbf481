//! The reference pages in `docs/`, generated from what the program itself knows.
//!
//! `UPDATE_DOCS=1 cargo test -p highwater --test node docs::` writes the pages anew; without the variable the tests fail
//! where a page is not current. A generated page has no text of its own beyond its introduction: descriptions belong to
//! the settings' tables and the commands' definitions. Other pages are written by hand and have one generated part.

mod commands;
mod configuration;
mod links;
mod markdown;
#[cfg(target_os = "linux")]
mod metrics;
#[cfg(target_os = "linux")]
mod monitoring;
mod readme;
mod requests;
mod subjects;

use std::path::{Path, PathBuf};

/// What writes the pages anew.
const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p highwater --test node docs::";

#[test]
fn every_setting_is_on_the_configuration_page() {
    check("configuration.md", &configuration::page());
}

#[test]
fn every_command_is_on_the_commands_page() {
    check("commands.md", &commands::page());
}

#[test]
fn every_request_is_on_the_compatibility_page() {
    check_part("kafka-compatibility.md", &requests::part());
}

/// Other systems tell less of a process.
#[cfg(target_os = "linux")]
#[test]
fn every_metric_is_on_the_metrics_page() {
    check_part("metrics.md", &metrics::part());
}

/// Between these lines stands the generated part of a page that is otherwise written by hand.
const PART_BEGINS: &str =
    "<!-- Generated. To write it anew: UPDATE_DOCS=1 cargo test -p highwater --test node docs:: -->\n";
const PART_ENDS: &str = "\n<!-- End of the generated part. -->\n";

/// As [`check`], for the generated part of a page.
fn check_part(name: &str, part: &str) {
    let written = std::fs::read_to_string(path(name)).expect("the page is there");
    let around = written
        .split_once(PART_BEGINS)
        .and_then(|(before, rest)| Some((before, rest.split_once(PART_ENDS)?.1)));
    let Some((before, after)) = around else {
        panic!(
            "docs/{name} lacks the lines between which its generated part stands:\n{PART_BEGINS}{PART_ENDS}"
        )
    };
    check(name, &[before, PART_BEGINS, part, PART_ENDS, after].concat());
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the workspace is around the crate")
}

fn path(name: &str) -> PathBuf {
    root().join("docs").join(name)
}

/// All pages for users and for contributors.
fn manual() -> Vec<PathBuf> {
    let entries = |folder| std::fs::read_dir(root().join(folder)).expect("the folder can be listed");
    let entries = ["docs", "docs/internals"].into_iter().flat_map(entries);
    let paths = entries.map(|entry| entry.expect("the folder can be listed").path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

/// Writes a page, or fails if it differs from what would be written.
fn check(name: &str, page: &str) {
    let path = path(name);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, page).expect("docs/ can be written");
        return;
    }
    let written = std::fs::read_to_string(&path).unwrap_or_default();
    let same = written.lines().zip(page.lines()).take_while(|(written, now)| written == now).count();
    assert!(
        written == page,
        "docs/{name} is not current from line {} on; to write it anew: {UPDATE}",
        same + 1
    );
}
