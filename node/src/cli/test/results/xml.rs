//! Finds and parses the JUnit XML files that a run has written.

use super::{Source, TestError, TestResults};
use crate::cli::test::junit::CLASS_NAME;
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};
use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{BufRead, Read};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

const DIRECTORY_ENTRIES_MAX: usize = 50_000;
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Directories that are large, or into which a build copies XML files that are not its results.
const SKIPPED_DIRECTORIES: [&str; 9] = [
    ".git",
    "node_modules",
    "site-packages",
    "vendor",
    "deps",
    "incremental",
    "classes",
    "test-classes",
    "resources",
];

/// Reads the files that were modified since `start`, below the current directory or named in `command`.
pub(crate) fn read_since(start: SystemTime, command: &[OsString]) -> TestResults {
    let named = command.iter().filter_map(|word| word.to_str()?.rsplit('=').next()).map(PathBuf::from);
    let mut results = TestResults::default();
    for path in named.filter(|path| is_xml(path)).chain(find_xml_files()) {
        let is_new = fs::metadata(&path)
            .is_ok_and(|file| file.is_file() && file.modified().is_ok_and(|at| at >= start));
        let mut content = Vec::new();
        if is_new
            && File::open(&path).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut content)).is_ok()
        {
            let name = path.strip_prefix(".").unwrap_or(&path).to_string_lossy();
            parse(&content, &name, &mut results);
        }
    }
    results
}

/// Searches breadth first, and follows no symbolic links.
fn find_xml_files() -> Vec<PathBuf> {
    let mut files = Vec::new();
    let mut directories = VecDeque::from([PathBuf::from(".")]);
    let mut budget = DIRECTORY_ENTRIES_MAX;
    while budget > 0
        && let Some(directory) = directories.pop_front()
    {
        for entry in fs::read_dir(directory).into_iter().flatten().take(budget).flatten() {
            budget -= 1;
            let path = entry.path();
            if !entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                files.extend(is_xml(&path).then_some(path));
            } else if !SKIPPED_DIRECTORIES.iter().any(|name| path.ends_with(name)) {
                directories.push_back(path);
            }
        }
    }
    files.sort();
    files
}

fn is_xml(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "xml")
}

/// Stops at a syntax error and keeps the earlier cases, since a killed test runner leaves a truncated file.
pub(super) fn parse(content: &[u8], path: &str, results: &mut TestResults) {
    // The parser stops at invalid UTF-8, which a test's captured output may contain.
    let text = String::from_utf8_lossy(content);
    let mut reader = Reader::from_reader(text.as_bytes());
    reader.config_mut().expand_empty_elements = true;
    let mut buffer = Vec::new();
    // The open test case, until it turns out to be failed or skipped.
    let mut case = None;
    loop {
        buffer.clear();
        match reader.read_event_into(&mut buffer) {
            Ok(Event::Start(tag)) => match tag.name().as_ref() {
                "testcase" => case = case_name(&tag),
                "skipped" => case = None,
                "failure" | "error" => {
                    let error = error_of(&attribute(&tag, "message"), &read_text(&mut reader), path);
                    if let Some(name) = case.take() {
                        results.add_failure(&name, error);
                    }
                }
                _ => {}
            },
            Ok(Event::End(tag)) if tag.name().as_ref() == "testcase" => results.passed.extend(case.take()),
            Ok(Event::Eof) | Err(_) => return,
            Ok(_) => {}
        }
    }
}

/// Returns `None` for the cases of our own `--junit` report.
fn case_name(tag: &BytesStart<'_>) -> Option<String> {
    let name = attribute(tag, "name");
    match attribute(tag, "classname") {
        class if class == CLASS_NAME => None,
        class if name.starts_with(&class) => Some(name),
        class if name.is_empty() => Some(class),
        class => Some(format!("{class}.{name}")),
    }
}

fn error_of(message: &str, body: &str, path: &str) -> Option<TestError> {
    let source = Source::JunitXml(path.to_owned());
    if body.starts_with("=== RUN")
        && let Some(test) = super::go::parse(&body.lines().collect::<Vec<_>>()).failed.pop()
        && let Some(error) = test.error
    {
        return Some(TestError { source, ..error });
    }
    TestError::new(&error_text(message, body), source)
}

/// A stack trace starts with the message and adds its type and location. pytest's body starts with source code.
fn error_text(message: &str, body: &str) -> String {
    let first_word = message.split_whitespace().next().unwrap_or_default();
    if !message.is_empty() && body.lines().any(|line| line.starts_with("E   ")) {
        message.to_owned()
    } else if body.trim_start().lines().take(2).any(|line| line.contains(first_word)) {
        body.to_owned()
    } else {
        format!("{message}\n{body}")
    }
}

fn attribute(tag: &BytesStart<'_>, name: &str) -> String {
    let attribute = tag.try_get_attribute(name).ok().flatten();
    attribute
        .and_then(|it| it.normalized_value(XmlVersion::Implicit1_0).ok())
        .unwrap_or_default()
        .into_owned()
}

/// Reads character data up to the next tag.
fn read_text(reader: &mut Reader<impl BufRead>) -> String {
    let mut text = String::new();
    loop {
        match reader.read_event_into(&mut Vec::new()) {
            Ok(Event::Text(part)) => text.push_str(&part),
            Ok(Event::CData(part)) => text.push_str(&part),
            Ok(Event::GeneralRef(name)) => {
                let reference = format!("&{};", &*name);
                text.push_str(quick_xml::escape::unescape(&reference).as_deref().unwrap_or(&reference));
            }
            _ => return text,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{TestResults, parse};

    #[test]
    fn invalid_utf8_in_captured_output_does_not_hide_later_tests() {
        let content = b"<testsuite><testcase name=\"first\"><system-out>caf\xe9</system-out></testcase>\
            <testcase name=\"second\"><failure message=\"caf\xe9\"/></testcase></testsuite>";
        let mut results = TestResults::default();
        parse(content, "results.xml", &mut results);
        assert!(results.passed.contains("first"));
        assert_eq!(results.failed[0].name.as_deref(), Some("second"));
    }
}
