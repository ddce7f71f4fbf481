//! `--junit`: the report that CI servers show, with a test case for each seed.

use super::CliError;
use super::verdict::{FailedRun, Verdict};
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs};

pub(super) const CLASS_NAME: &str = "highwater";
/// How far into a file the root element of a report is expected.
const PROLOG_BYTES_MAX: u64 = 4096;

#[derive(Clone, Debug)]
pub(super) struct Case {
    name: String,
    duration: Duration,
    outcome: Outcome,
}

#[derive(Clone, Debug)]
enum Outcome {
    Passed,
    Skipped(&'static str),
    Failed { message: String, text: String },
}

impl Case {
    pub(super) fn new(name: &str, verdict: &Verdict, duration: Duration) -> Self {
        let outcome = if verdict.passed {
            Outcome::Passed
        } else {
            let error = verdict.failures.first().and_then(|failure| {
                let flaky = if failure.is_flaky() { " (flaky or broken)" } else { "" };
                Some(format!("{}{flaky}: {}", failure.name(), failure.displayed_error()?.headline))
            });
            let message = verdict.replay_error.map(str::to_owned).or(error).or(verdict.end.clone());
            Outcome::Failed { message: message.unwrap_or_default(), text: FailedRun(verdict).to_string() }
        };
        Self { name: name.to_owned(), duration, outcome }
    }

    /// Keeps the report from being green when a sweep fails although none of its seeds has failed.
    pub(super) fn failed_sweep(message: &str, text: &str) -> Self {
        let outcome = Outcome::Failed { message: message.to_owned(), text: text.to_owned() };
        Self { name: "the sweep".to_owned(), duration: Duration::ZERO, outcome }
    }

    pub(super) fn skipped(name: &str, reason: &'static str, duration: Duration) -> Self {
        Self { name: name.to_owned(), duration, outcome: Outcome::Skipped(reason) }
    }
}

/// Removes an earlier run's report, which a CI server would otherwise show if this run cannot start.
/// Refuses any other file, such as `pom.xml`.
pub(super) fn remove_previous(path: Option<&Path>) -> Result<(), CliError> {
    // A link or a device, such as /dev/stdout, must stay.
    let Some(path) = path.filter(|path| path.is_file() && !path.is_symlink()) else { return Ok(()) };
    let failed = |error: io::Error| CliError::new(format!("{} cannot be replaced: {error}", path.display()));
    let mut start = Vec::new();
    fs::File::open(path)
        .and_then(|file| file.take(PROLOG_BYTES_MAX).read_to_end(&mut start))
        .map_err(failed)?;
    if !start.trim_ascii().is_empty() && !String::from_utf8_lossy(&start).contains("<testsuite") {
        return Err(CliError::usage(format!(
            "--junit would overwrite {}, which is not a JUnit report\n  choose another file, or delete this one",
            path.display()
        )));
    }
    fs::remove_file(path).map_err(failed)
}

pub(super) fn write(path: &Path, verdict: &Verdict) -> Result<(), CliError> {
    let created = path.parent().map_or(Ok(()), fs::create_dir_all);
    created
        .and_then(|()| fs::write(path, Report(verdict).to_string()))
        .map_err(|error| CliError::new(format!("{} cannot be written: {error}", path.display())))
}

struct Report<'a>(&'a Verdict);

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cases = &self.0.cases;
        let failures = cases.iter().filter(|it| matches!(it.outcome, Outcome::Failed { .. })).count();
        let skipped = cases.iter().filter(|it| matches!(it.outcome, Outcome::Skipped(_))).count();
        let tests = cases.len();
        let seconds = cases.iter().map(|it| it.duration).sum::<Duration>().as_secs_f64();
        writeln!(f, "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>")?;
        write!(f, r#"<testsuite name="highwater test" tests="{tests}" failures="{failures}" "#)?;
        writeln!(f, r#"errors="0" skipped="{skipped}" time="{seconds:.3}">"#)?;
        for Case { name, duration, outcome } in cases {
            write!(
                f,
                r#"<testcase classname="{CLASS_NAME}" name="{}" time="{:.3}">"#,
                Xml(name),
                duration.as_secs_f64()
            )?;
            match outcome {
                Outcome::Passed => {}
                Outcome::Skipped(reason) => write!(f, r#"<skipped message="{}"/>"#, Xml(reason))?,
                Outcome::Failed { message, text } => {
                    write!(f, r#"<failure message="{}">{}</failure>"#, Xml(message), Xml(text))?;
                }
            }
            writeln!(f, "</testcase>")?;
        }
        if let Some(coverage) = &self.0.coverage {
            writeln!(f, "<system-out>{}</system-out>", Xml(&format!("{coverage}{}", self.0.summary)))?;
        }
        writeln!(f, "</testsuite>\n</testsuites>")
    }
}

/// Text for an element or an attribute.
struct Xml<'a>(&'a str);

impl fmt::Display for Xml<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|char| match char {
            '&' => f.write_str("&amp;"),
            '<' => f.write_str("&lt;"),
            '>' => f.write_str("&gt;"),
            '"' => f.write_str("&quot;"),
            '\n' | '\t' => write!(f, "{char}"),
            // XML 1.0 cannot hold these, not even as references.
            '\0'..='\x1f' | '\u{fffe}' | '\u{ffff}' => write!(f, "{}", char.escape_default()),
            other => write!(f, "{other}"),
        })
    }
}
