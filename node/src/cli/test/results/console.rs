//! Extracts failed tests from the console output of common test runners.

use super::error::indentation;
use super::{Source, TestError, TestResults};

/// How far below its header an error is searched for.
const SECTION_LINES_MAX: usize = 2000;
/// Bounds the time that parsing takes. The saved output has any further failures.
const FAILURES_MAX: usize = 1000;

/// A test runner's report on one failed test.
struct Section {
    test: String,
    error: String,
}

/// Recognises a section by its header line and the lines below it.
type Format = fn(&str, &[&str]) -> Option<Section>;

pub(super) fn parse(lines: &[&str]) -> TestResults {
    let formats: [(Format, &[&str]); 8] = [
        (maven, lines),
        (gradle, lines),
        (jest, lines),
        (vitest, lines),
        (tap, lines),
        (cargo, lines),
        (mocha, after(lines, |line| line.trim().strip_suffix(" failing").is_some_and(is_number))),
        (node_spec, after(lines, |line| line == "✖ failing tests:")),
    ];
    let sections = formats.into_iter().flat_map(|(format, lines)| {
        lines
            .iter()
            .enumerate()
            .filter_map(move |(index, header)| format(header.trim_end(), &lines[index + 1..]))
    });
    let pytest_summary = after(lines, |line| line.contains("= short test summary info ="));
    let mut results = TestResults::default();
    for section in
        pytest_summary.iter().filter_map(|line| pytest(line, lines)).chain(sections).take(FAILURES_MAX)
    {
        results.add_failure(section.test.trim(), TestError::new(&section.error, Source::Output));
    }
    results
}

/// Removes the escape sequences for colours and cursor movements.
pub(super) fn strip_escapes(text: &str) -> String {
    let mut parts = text.split("\x1b[");
    let first = parts.next();
    let rest = parts.map(|part| {
        let command = part.trim_start_matches(|char| matches!(char, '0'..='?'));
        command.strip_prefix(|char: char| char.is_ascii_alphabetic()).unwrap_or(part)
    });
    first.into_iter().chain(rest).collect()
}

/// `FAILED test_shop.py::test_order - message`. pytest truncates that message, so the traceback is preferred.
fn pytest(summary: &str, output: &[&str]) -> Option<Section> {
    let entry = summary.strip_prefix("FAILED ").or_else(|| summary.strip_prefix("ERROR "))?;
    let is_outside_parameters = |end: &usize| !entry[..*end].contains('[') || entry[..*end].ends_with(']');
    let end =
        entry.match_indices(" - ").map(|(end, _)| end).find(is_outside_parameters).unwrap_or(entry.len());
    let test = &entry[..end];
    let title = format!(" {} _", test.split_once("::")?.1.replace("::", "."));
    let is_title = |line: &str| line.starts_with('_') && line.contains(&title);
    let is_next_title = |line: &str| line.starts_with(['_', '=', '-']) && !line.starts_with("_ _");
    let traceback = until(after(output, is_title), is_next_title);
    // Of chained exceptions, the last one failed the test.
    let exception = traceback.split(|line| !line.starts_with("E ")).rfind(|block| !block.is_empty());
    // Titles lack the file, so two tests can have the same one.
    let is_unambiguous = output.iter().filter(|line| is_title(line)).count() == 1;
    let error = match exception {
        Some(block) if is_unambiguous => block.iter().map(|line| &line[1..]).collect::<Vec<_>>().join("\n"),
        _ => entry[end..].trim_start_matches(" - ").to_owned(),
    };
    Some(Section { test: test.to_owned(), error })
}

/// `[ERROR] shop.OrderTest.bills -- Time elapsed: 0.1 s <<< FAILURE!`
fn maven(header: &str, below: &[&str]) -> Option<Section> {
    let header = header.strip_suffix("<<< FAILURE!").or_else(|| header.strip_suffix("<<< ERROR!"))?;
    let test = header.split_once("Time elapsed")?.0.trim_start_matches("[ERROR]").trim_matches([' ', '-']);
    let body = until(below, |line| {
        let is_log =
            ["[INFO]", "[ERROR]", "[WARNING]", "Results", "Running "].iter().any(|it| line.starts_with(it));
        is_log || line.contains("Time elapsed")
    });
    (!test.contains("Tests run:")).then(|| Section::new(test, body))
}

/// `OrderTest > bills() FAILED`
fn gradle(header: &str, below: &[&str]) -> Option<Section> {
    let test = header.strip_suffix(" FAILED").filter(|test| test.contains(" > "))?;
    Some(Section::new(test, indented(header, below)))
}

/// `  ● orders › are billed`
fn jest(header: &str, below: &[&str]) -> Option<Section> {
    let test = header.strip_prefix("  ● ")?;
    // Jest uses the same bullet for logs, and with two spaces for warnings and open handles.
    let is_test = test != "Console" && !test.starts_with(' ') && !test.starts_with("Cannot log after");
    is_test.then(|| Section::new(test, indented(header, below)))
}

/// ` FAIL  shop.test.js > orders > are billed`. Consecutive headers share one error.
fn vitest(header: &str, below: &[&str]) -> Option<Section> {
    const PREFIX: &str = " FAIL  ";
    let test = header.strip_prefix(PREFIX).filter(|test| test.contains(" > ") || test.ends_with(" ]"))?;
    let other_headers = until(below, |line| !line.starts_with(PREFIX)).len();
    Some(Section::new(test, until(&below[other_headers..], |line| line.starts_with('⎯'))))
}

/// `  1) orders`, followed by a line for each nested title. The last title ends in a colon.
fn mocha(header: &str, below: &[&str]) -> Option<Section> {
    let (_, suite) = header.strip_prefix("  ")?.split_once(") ").filter(|(number, _)| is_number(number))?;
    let body = until(below, |line| !line.trim().is_empty() && indentation(line) == indentation(header));
    let nested = if suite.ends_with(':') { 0 } else { body.iter().position(|line| line.ends_with(':'))? + 1 };
    let titles: Vec<_> =
        std::iter::once(suite).chain(body[..nested].iter().map(|title| title.trim())).collect();
    Some(Section::new(titles.join(" > ").trim_end_matches(':'), &body[nested..]))
}

/// `✖ are billed (1.2ms)`, from `node --test`.
fn node_spec(header: &str, below: &[&str]) -> Option<Section> {
    let title = header.strip_prefix("✖ ").filter(|title| !title.contains("ms) # "))?;
    let test =
        title.rsplit_once(" (").filter(|(_, time)| time.ends_with("ms)")).map_or(title, |(test, _)| test);
    let body = indented(header, below);
    // The error's properties follow its stack trace, and repeat the message.
    let last_frame = body.iter().rposition(|line| line.trim_start().starts_with("at "));
    Some(Section::new(test, last_frame.map_or(body, |last| &body[..=last])))
}

/// `not ok 1 - are billed`, followed by YAML. Before version 23, `node --test` writes this to a file.
fn tap(header: &str, below: &[&str]) -> Option<Section> {
    let (_, test) = header.trim_start().strip_prefix("not ok ")?.split_once(' ')?;
    let test = test.trim_start_matches("- ");
    let body = indented(header, below);
    if test.contains("# TODO") || body.iter().any(|line| line.trim() == "failureType: 'subtestsFailed'") {
        return None;
    }
    let Some(index) = body.iter().position(|line| line.trim_start().starts_with("error: ")) else {
        return Some(Section::new(test, body));
    };
    Some(match body[index].trim().trim_start_matches("error: ") {
        "|-" => Section::new(test, indented(body[index], &body[index + 1..])),
        message => Section::new(test, &[message.trim_matches('\'')]),
    })
}

/// `---- orders::are_billed stdout ----`
fn cargo(header: &str, below: &[&str]) -> Option<Section> {
    let test = header.strip_prefix("---- ")?.strip_suffix(" stdout ----")?;
    let body = until(below, |line| line.starts_with("---- ") || matches!(line, "failures:" | "successes:"));
    let start =
        body.iter().rposition(|line| line.contains(" panicked at ") || line.starts_with("Error: "))?;
    Some(Section::new(
        test,
        until(&body[start..], |line| line.starts_with("note: ") || line == "stack backtrace:"),
    ))
}

impl Section {
    fn new(test: &str, error: &[&str]) -> Self {
        Self { test: test.to_owned(), error: error.join("\n") }
    }
}

/// The lines after the first marker, or none.
fn after<'a>(lines: &'a [&'a str], is_marker: impl Fn(&str) -> bool) -> &'a [&'a str] {
    lines.iter().position(|line| is_marker(line)).map_or(&[], |index| &lines[index + 1..])
}

fn until<'a>(lines: &'a [&'a str], is_end: impl Fn(&str) -> bool) -> &'a [&'a str] {
    &lines[..lines.iter().take(SECTION_LINES_MAX).take_while(|line| !is_end(line)).count()]
}

/// The leading lines that are blank or indented more than `header`.
fn indented<'a>(header: &str, below: &'a [&'a str]) -> &'a [&'a str] {
    until(below, |line| !line.trim().is_empty() && indentation(line) <= indentation(header))
}

fn is_number(text: &str) -> bool {
    text.parse::<u32>().is_ok()
}
