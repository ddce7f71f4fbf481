//! Generates the reference pages in `docs/` from the program's own definitions.
//!
//! `UPDATE_DOCS=1 cargo test -p highwater --test node docs::` regenerates the pages. Without the variable, the tests
//! fail if a page is out of date. A generated page has no text of its own except its introduction: descriptions belong
//! in the definitions of the settings and commands. Some other pages contain one generated section.

mod categories;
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
mod rust_examples;

use std::path::{Path, PathBuf};

/// The command that regenerates the pages.
const UPDATE_COMMAND: &str = "UPDATE_DOCS=1 cargo test -p highwater --test node docs::";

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
    check_section("kafka-compatibility.md", &requests::section());
}

/// Other operating systems provide fewer process metrics.
#[cfg(target_os = "linux")]
#[test]
fn every_metric_is_on_the_metrics_page() {
    check_section("metrics.md", &metrics::section());
}

/// `SECTION_START` and `SECTION_END` enclose the generated section of a page.
const SECTION_START: &str =
    "<!-- Generated. To regenerate it: UPDATE_DOCS=1 cargo test -p highwater --test node docs:: -->\n";
const SECTION_END: &str = "\n<!-- End of the generated part. -->\n";

/// Like [`check`], but only for the generated section of a page.
fn check_section(name: &str, section: &str) {
    let existing = std::fs::read_to_string(path(name)).expect("the page exists");
    let around = existing
        .split_once(SECTION_START)
        .and_then(|(before, rest)| Some((before, rest.split_once(SECTION_END)?.1)));
    let Some((before, after)) = around else {
        panic!("docs/{name} lacks the markers around its generated section:\n{SECTION_START}{SECTION_END}")
    };
    check(name, &[before, SECTION_START, section, SECTION_END, after].concat());
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("the crate is inside the workspace")
}

fn path(name: &str) -> PathBuf {
    root().join("docs").join(name)
}

/// Returns the paths of all pages for users and contributors.
fn manual() -> Vec<PathBuf> {
    let entries = |folder| std::fs::read_dir(root().join(folder)).expect("the folder can be listed");
    let entries = ["docs", "docs/internals"].into_iter().flat_map(entries);
    let paths = entries.map(|entry| entry.expect("the folder can be listed").path());
    paths.filter(|path| path.extension().is_some_and(|extension| extension == "md")).collect()
}

/// Asserts that the file `name` equals `page`. With `UPDATE_DOCS`, writes the file instead.
fn check(name: &str, page: &str) {
    let path = path(name);
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(&path, page).expect("docs/ can be written");
        return;
    }
    let existing = std::fs::read_to_string(&path).unwrap_or_default();
    let equal_lines =
        existing.lines().zip(page.lines()).take_while(|(existing, generated)| existing == generated).count();
    assert!(
        existing == page,
        "docs/{name} is out of date from line {}; to regenerate it: {UPDATE_COMMAND}",
        equal_lines + 1
    );
}
