//! `--junit`: the report that CI servers show, with a test case for each seed.

use super::CliError;
use super::verdict::{Failure, Verdict};
use std::path::Path;
use std::time::Duration;
use std::{fmt, fs};

#[derive(Clone, Debug)]
pub(super) struct Case {
    name: String,
    took: Duration,
    outcome: Outcome,
}

#[derive(Clone, Debug)]
enum Outcome {
    Passed,
    Skipped(&'static str),
    Failed { message: String, text: String },
}

impl Case {
    pub(super) fn of(name: &str, verdict: &Verdict, took: Duration) -> Self {
        let outcome = if verdict.passed {
            Outcome::Passed
        } else {
            let message = verdict.troubles.first().map(ToString::to_string).or(verdict.end.clone());
            Outcome::Failed { message: message.unwrap_or_default(), text: Failure(verdict).to_string() }
        };
        Self { name: name.to_owned(), took, outcome }
    }

    /// Without it, the report of a sweep that was cut short would be green.
    pub(super) fn interrupted() -> Self {
        let outcome = Outcome::Failed {
            message: "interrupted".to_owned(),
            text: "Only finished seeds count.".to_owned(),
        };
        Self { name: "the sweep".to_owned(), took: Duration::ZERO, outcome }
    }

    pub(super) fn skipped(name: &str, reason: &'static str, took: Duration) -> Self {
        Self { name: name.to_owned(), took, outcome: Outcome::Skipped(reason) }
    }
}

pub(super) fn write(path: &Path, verdict: &Verdict) -> Result<(), CliError> {
    let made = path.parent().map_or(Ok(()), fs::create_dir_all);
    made.and_then(|()| fs::write(path, Report(verdict).to_string()))
        .map_err(|error| CliError::new(format!("{} cannot be written: {error}", path.display())))
}

struct Report<'a>(&'a Verdict);

impl fmt::Display for Report<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cases = &self.0.cases;
        let failures = cases.iter().filter(|it| matches!(it.outcome, Outcome::Failed { .. })).count();
        let skipped = cases.iter().filter(|it| matches!(it.outcome, Outcome::Skipped(_))).count();
        let (tests, seconds) = (cases.len(), cases.iter().map(|it| it.took).sum::<Duration>().as_secs_f64());
        writeln!(f, "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>")?;
        writeln!(
            f,
            r#"<testsuite name="highwater test" tests="{tests}" failures="{failures}" errors="0" skipped="{skipped}" time="{seconds:.3}">"#
        )?;
        for Case { name, took, outcome } in cases {
            write!(
                f,
                r#"<testcase classname="highwater" name="{}" time="{:.3}">"#,
                Xml(name),
                took.as_secs_f64()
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
        if let Some(tried) = &self.0.tried {
            writeln!(f, "<system-out>{}</system-out>", Xml(&tried.to_string()))?;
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
