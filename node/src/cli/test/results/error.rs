//! A test's own error, shortened to the lines that explain it.

use serde::Serialize;
use std::fmt;

pub(super) const LINES_MAX: usize = 12;
const LINE_CHARS_MAX: usize = 300;
/// Stack frames of runtimes and test frameworks, which do not locate the failure.
const FRAMEWORK_FRAMES: [&str; 12] = [
    "org.junit.",
    "org.testng.",
    "org.assertj.",
    "org.hamcrest.",
    "org.awaitility.",
    "org.opentest4j.",
    "at java.",
    "at jdk.",
    "node:",
    "node_modules",
    "(<anonymous>)",
    " more",
];
/// What build tools print after every failure.
const TRAILERS: [&str; 11] = [
    "npm ERR!",
    "npm error",
    "[INFO] ---",
    "[INFO] Total time",
    "[INFO] Finished at",
    "[ERROR] -> [Help",
    "[ERROR] [Help",
    "[ERROR] To see the full",
    "[ERROR] Re-run Maven",
    "[ERROR] For more information",
    "> Run with --",
];

#[derive(Clone, Debug, Serialize)]
pub(crate) struct TestError {
    pub(crate) text: String,
    /// The part of `text` that a one-line summary shows.
    pub(crate) headline: String,
    #[serde(flatten)]
    pub(crate) source: Source,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "source", content = "file", rename_all = "kebab-case")]
pub(crate) enum Source {
    Fixture,
    JunitXml(String),
    /// Go does not distinguish a test's errors from its log messages.
    GoTest,
    /// The test runner's report on this test.
    Output,
    /// The last lines of the whole output, which may be unrelated to this test.
    OutputEnd,
}

impl TestError {
    /// For a text that starts with its message. Returns `None` if the text is blank.
    pub(crate) fn new(text: &str, source: Source) -> Option<Self> {
        let text = super::console::strip_escapes(text);
        let mut lines = significant_lines(text.lines());
        if lines.len() > LINES_MAX {
            let omitted = lines.split_off(LINES_MAX - 1);
            lines.push("…");
            lines.extend(omitted.into_iter().rfind(|line| line.trim_start().starts_with("Caused by")));
        }
        Some(Self { headline: headline(&lines)?, text: join_unindented(&lines), source })
    }

    pub(super) fn from_output_end(output: &[&str]) -> Option<Self> {
        // A Go panic prints its message above a long list of goroutines.
        if let Some(start) = output.iter().rposition(|line| line.starts_with("panic: ")) {
            return Self::new(&output[start..].join("\n"), Source::OutputEnd);
        }
        let is_trailer = |line: &str| {
            matches!(line.trim(), "[INFO]" | "[ERROR]")
                || TRAILERS.iter().any(|prefix| line.starts_with(prefix))
        };
        let mut lines = significant_lines(output.iter().copied().filter(|line| !is_trailer(line)));
        if lines.is_empty() {
            lines = significant_lines(output.iter().copied());
        }
        let lines = &lines[lines.len().saturating_sub(LINES_MAX)..];
        let is_exception = |line: &&str| ["Error:", "Exception:"].iter().any(|word| line.contains(word));
        let start = lines.iter().rposition(is_exception).unwrap_or(lines.len().saturating_sub(1));
        Some(Self {
            headline: headline(&lines[start..])?,
            text: join_unindented(lines),
            source: Source::OutputEnd,
        })
    }

    /// The file name and line of the first stack frame, such as `shop_test.go:12`.
    pub(crate) fn location(&self) -> Option<&str> {
        if self.source == Source::OutputEnd {
            return None;
        }
        let frames = self.text.lines().filter_map(|line| line.trim_start().strip_prefix("at "));
        frames.flat_map(|frame| frame.split([' ', '/', '(', ')', ','])).find(|word| {
            word.rsplit_once(':')
                .is_some_and(|(file, line)| file.contains('.') && line.parse::<u32>().is_ok())
        })
    }

    /// The headline with the location, for the summary.
    pub(crate) fn summary(&self) -> String {
        self.location()
            .map_or_else(|| self.headline.clone(), |location| format!("{} ({location})", self.headline))
    }

    /// The location, and the headline without values, to recognise the same assertion in another run.
    pub(crate) fn pattern(&self) -> String {
        if self.source == Source::OutputEnd {
            return String::new();
        }
        let message = self.headline.rsplit(" panicked at ").next().unwrap_or_default();
        let before_values = message.split(['[', '{', '"', '\'', '<']).next().unwrap_or_default();
        before_values.split(' ').filter(|word| digit_count(word) == 0).chain(self.location()).collect()
    }

    /// The headline with its counts, but without ids, ports and timestamps.
    pub(crate) fn stable_headline(&self) -> String {
        const COUNT_DIGITS_MAX: usize = 3;
        self.headline.split(' ').filter(|word| digit_count(word) <= COUNT_DIGITS_MAX).collect()
    }
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixture => f.write_str("Error, from the fixture"),
            Self::JunitXml(path) => write!(f, "Error, from {path}"),
            Self::GoTest => f.write_str("The test's messages, from go test"),
            Self::Output => f.write_str("Error, from the output"),
            Self::OutputEnd => f.write_str("From the end of the command's output"),
        }
    }
}

/// The first line. If it ends in a colon, or only names a Jest matcher, the following lines complete it.
pub(super) fn headline(lines: &[&str]) -> Option<String> {
    const CONTINUED_LINES: usize = 7;
    let first = lines.first()?.trim_end();
    let count = if first.ends_with(':') || first.contains("(received") { CONTINUED_LINES } else { 1 };
    let message = lines.iter().take(count).take_while(|line| !is_frame(line));
    Some(truncate(&message.flat_map(|line| line.split_whitespace()).collect::<Vec<_>>().join(" ")))
}

/// Drops blank lines, source listings, and all frames of a stack trace but the first one in the user's code.
fn significant_lines<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let mut kept: Vec<&str> = Vec::new();
    for line in lines.filter(|line| !line.trim().is_empty() && !is_source_listing(line)) {
        let is_redundant = is_frame(line)
            && (kept.last().is_some_and(|last| is_frame(last))
                || FRAMEWORK_FRAMES.iter().any(|name| line.contains(name)));
        if !is_redundant {
            kept.push(line.trim_end());
        }
    }
    kept
}

fn is_frame(line: &str) -> bool {
    let text = line.trim();
    let is_call = (text.starts_with("at ") || text.starts_with("❯ ")) && text.contains(['(', ':']);
    indentation(line) > 0 && (is_call || (text.starts_with("... ") && text.ends_with(" more")))
}

/// Jest and Vitest print the source around a failure as `  12 | code`.
fn is_source_listing(line: &str) -> bool {
    let Some((margin, code)) = line.split_once('|') else { return false };
    let number = margin.trim_matches([' ', '>']);
    line.starts_with(' ') && (number.parse::<u32>().is_ok() || (number.is_empty() && code.trim() == "^"))
}

pub(super) fn indentation(line: &str) -> usize {
    line.len() - line.trim_start_matches([' ', '\t']).len()
}

fn join_unindented(lines: &[&str]) -> String {
    let common = lines.iter().filter(|line| **line != "…").map(|line| indentation(line)).min().unwrap_or(0);
    lines.iter().map(|line| truncate(&line[common.min(indentation(line))..])).collect::<Vec<_>>().join("\n")
}

/// Removes the middle of a long line, because assertions often end with the actual value.
fn truncate(line: &str) -> String {
    const TAIL_CHARS: usize = LINE_CHARS_MAX / 3;
    let length = line.chars().count();
    if length <= LINE_CHARS_MAX {
        return line.to_owned();
    }
    let head = line.chars().take(LINE_CHARS_MAX - TAIL_CHARS);
    head.chain(['…']).chain(line.chars().skip(length - TAIL_CHARS)).collect()
}

fn digit_count(word: &str) -> usize {
    word.bytes().filter(u8::is_ascii_digit).count()
}
