//! Parses the output of `go test`: plain, with `-v`, or with `-json`.

use super::error::{LINES_MAX, headline};
use super::{FailedTest, Source, TestError, TestResults};
use highwater_core::sorted::SortedMap;
use serde::Deserialize;

/// A line of `go test -json`. Its `output` is what `go test -v` prints.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Event {
    package: String,
    test: Option<String>,
    output: String,
}

/// Reads the output of one package, or of several in sequence.
#[derive(Default)]
struct Parser {
    /// The test to which indented lines belong.
    current: Option<String>,
    messages: SortedMap<String, Vec<String>>,
    failed: Vec<String>,
    passed: Vec<String>,
    /// A panic in a goroutine. Go does not say which test started it.
    panic: Option<TestError>,
    /// The message of `-timeout`, while the tests that were still running are being listed.
    timeout: Option<String>,
}

pub(super) fn parse(lines: &[&str]) -> TestResults {
    let mut results = TestResults::default();
    let mut plain = Parser::default();
    // With `-json`, the lines of different packages are interleaved.
    let mut packages = SortedMap::<String, Parser>::new();
    for line in lines {
        match line.starts_with('{').then(|| serde_json::from_str::<Event>(line)) {
            Some(Ok(event)) => {
                let parser = packages.entry(event.package).or_default();
                parser.current = event.test;
                parser.read(event.output.trim_end(), &mut results);
            }
            _ => plain.read(line, &mut results),
        }
    }
    for (package, parser) in packages {
        parser.finish(Some(&package), &mut results);
    }
    plain.finish(None, &mut results);
    results
}

impl Parser {
    fn read(&mut self, line: &str, results: &mut TestResults) {
        let name_after =
            |prefix| line.trim_start().strip_prefix(prefix)?.split_whitespace().next().map(str::to_owned);
        if let Some(test) = ["=== RUN", "=== CONT", "=== NAME"].into_iter().find_map(name_after) {
            self.current = Some(test);
        } else if let Some(test) = name_after("--- FAIL: ") {
            self.failed.push(test.clone());
            self.current = Some(test);
        } else if let Some(test) = name_after("--- PASS: ") {
            self.passed.push(test);
            self.current = None;
        } else if line.starts_with("FAIL\t") || line.starts_with("ok  \t") {
            // Unless it fails a package, a panic may be that of a service that the tests started.
            if line.starts_with("FAIL") && self.panic.is_some() {
                results.insert(FailedTest { name: None, error: self.panic.take() });
            }
            std::mem::take(self).finish(line.split_whitespace().nth(1), results);
        } else if line.starts_with("panic: test timed out") {
            self.timeout = Some(line.to_owned());
        } else if let Some(timeout) = &self.timeout {
            if line.is_empty() {
                self.timeout = None;
            } else if let Some((test, _)) = line.trim().split_once(" (") {
                self.failed.push(test.to_owned());
                self.messages.entry(test.to_owned()).or_default().push(timeout.clone());
            }
        } else if line.starts_with("panic: ") && !line.contains("[recovered") {
            self.panic = TestError::new(line, Source::Output);
        } else if let Some(frame) = line.strip_prefix('\t').filter(|frame| is_user_frame(frame)) {
            self.add_frame(frame.split(" +0x").next().unwrap_or(frame));
        } else if let Some(test) = &self.current
            && (line.starts_with("    ") || line.starts_with("panic: "))
            && !line.contains(": highwater: warning: ")
        {
            self.messages.entry(test.clone()).or_default().push(line.to_owned());
        }
    }

    /// Attaches a stack frame to the latest panic, unless it already has one.
    fn add_frame(&mut self, frame: &str) {
        let location = format!("    at {frame}");
        if let Some(panic) = self.panic.as_mut().filter(|panic| panic.location().is_none()) {
            panic.text = format!("{}\n{location}", panic.text);
        } else if let Some(messages) = self.current.as_ref().and_then(|test| self.messages.get_mut(test))
            && messages.last().is_some_and(|last| last.starts_with("panic: "))
        {
            messages.push(location);
        }
    }

    fn finish(self, package: Option<&str>, results: &mut TestResults) {
        let qualify =
            |test: &String| package.map_or_else(|| test.clone(), |package| format!("{package}.{test}"));
        results.passed.extend(self.passed.iter().map(qualify));
        for test in &self.failed {
            let lines: Vec<_> = self.messages.get(test).into_iter().flatten().map(String::as_str).collect();
            results.add_failure(&qualify(test), error_of(&lines));
        }
    }
}

fn is_user_frame(frame: &str) -> bool {
    frame.contains(".go:")
        && !["/src/runtime/", "/src/testing/", "/pkg/mod/"].iter().any(|it| frame.contains(it))
}

/// Prefers the first failed assertion of testify. Otherwise the last messages are the closest to the failure.
fn error_of(lines: &[&str]) -> Option<TestError> {
    if let Some(start) = lines.iter().position(|line| line.trim_start().starts_with("Error:      \t")) {
        let mut error = TestError::new(&lines[start..].join("\n"), Source::GoTest)?;
        if let Some(trace) =
            lines[..start].iter().find_map(|line| line.trim_start().strip_prefix("Error Trace:"))
        {
            error.text = format!("at {}\n{}", trace.trim(), error.text);
        }
        return Some(error);
    }
    let starts_message = |line: &&str| {
        line.split_whitespace().next().is_some_and(|word| word == "panic:" || word.contains(".go:"))
    };
    let last = lines.iter().rposition(starts_message).unwrap_or(0);
    let start = last.min(lines.len().saturating_sub(LINES_MAX));
    let error = TestError::new(&lines[start..].join("\n"), Source::GoTest)?;
    Some(TestError { headline: headline(&lines[last..])?, ..error })
}
