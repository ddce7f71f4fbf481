//! Renders timelines as one HTML page. The summary is static HTML, and a script draws the steps from JSON.

use super::details::{TestDetails, TestOutcome};
use super::page_data::ClusterData;
use super::{Details, FailureSummary, Finding, Heading, Observations, Timeline};
use base64::Engine;
use highwater_core::sorted::SortedMap;
use std::fmt::{self, Display, Formatter, Write};

/// Each module comes after those that it imports.
const MODULES: [&str; 5] = [
    include_str!("web/text.js"),
    include_str!("web/model.js"),
    include_str!("web/diagram.js"),
    include_str!("web/panel.js"),
    include_str!("web/main.js"),
];
/// Further items are collapsed, to leave space for the diagram.
const FAULTS_DISPLAYED: usize = 2;
const FAILURES_DISPLAYED: usize = 1;
const FINDINGS_DISPLAYED: usize = 3;
const TOOLS: &str = "<div id=tools><span id=size></span><span class='legend write'>write</span>\
    <span class='legend read'>fetch</span><span class='legend commit'>commit</span>\
    <span class='legend injected'>fault</span><span class='legend error'>the broker's own error</span></div>";

pub(super) struct HtmlPage<'a> {
    pub(super) heading: &'a Heading,
    pub(super) clusters: &'a [(&'a Timeline, &'a Details)],
}

/// Escapes text for use between tags. It is not safe inside attributes.
struct Escaped<'a>(&'a str);

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|char| match char {
            '<' => f.write_str("&lt;"),
            '>' => f.write_str("&gt;"),
            '&' => f.write_str("&amp;"),
            _ if char.is_control() => write!(f, "{}", char.escape_default()),
            _ => f.write_char(char),
        })
    }
}

impl Display for HtmlPage<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        // Concatenated modules need no imports. Browsers hash the text with Unix line endings.
        let lines = MODULES.iter().flat_map(|module| module.lines());
        let script = lines.filter(|line| !line.starts_with("import ")).collect::<Vec<_>>().join("\n");
        let style = include_str!("web/style.css").replace('\r', "");
        writeln!(f, "<!doctype html><html lang=en><meta charset=utf-8>")?;
        writeln!(f, "<meta name=viewport content='width=device-width, initial-scale=1'>")?;
        writeln!(
            f,
            "<meta http-equiv=Content-Security-Policy content=\"default-src 'none'; base-uri 'none'; form-action 'none'; \
             style-src '{}'; script-src '{}'\">",
            policy_hash(&style),
            policy_hash(&script)
        )?;
        writeln!(f, "<title>{}</title><style>{style}</style>", Escaped(&self.title()))?;
        writeln!(
            f,
            "<header><span class=brand>{} Highwater</span>",
            include_str!("web/icon.svg").trim_end()
        )?;
        writeln!(
            f,
            "<span class=view>Timeline</span><code>{}</code></header>",
            Escaped(&self.heading.command)
        )?;
        writeln!(f, "<main><section id=summary>")?;
        self.write_title(f)?;
        writeln!(f, "<div class=cards><div class=card>")?;
        let failures = self.failures();
        if let Some(error) = &self.heading.error {
            writeln!(f, "<h2>Error of the run</h2><p>{}</p>", Escaped(error))?;
        }
        write_errors(f, &failures)?;
        self.write_faults(f)?;
        writeln!(f, "</div><div class=card>")?;
        self.write_observations(f, &failures)?;
        writeln!(f, "</div></div>")?;
        self.write_replay_command(f)?;
        writeln!(f, "</section>{TOOLS}<noscript>The diagram of the steps needs JavaScript.</noscript>")?;
        writeln!(
            f,
            "<div class=work><div id=tests></div><aside id=panel aria-live=polite hidden></aside></div></main>"
        )?;
        let data: Vec<_> =
            self.clusters.iter().map(|(timeline, details)| ClusterData::of(timeline, details)).collect();
        let json = serde_json::to_string(&data).expect("the data has only text and numbers");
        // Escaping `<` prevents user data from closing the script element.
        writeln!(f, "<script id=data type=application/json>{}</script>", json.replace('<', "\\u003c"))?;
        writeln!(f, "<script type=module>{script}</script>")
    }
}

impl HtmlPage<'_> {
    /// In the order of the diagram.
    fn failed_tests(&self) -> Vec<&String> {
        let mut failed: Vec<_> = self.heading.failed_tests.iter().collect();
        if failed.is_empty() {
            failed.extend(self.clusters.iter().filter_map(|(timeline, _)| timeline.failed_test.as_ref()));
        }
        let tests = self.clusters.iter().flat_map(|(_, details)| &details.tests);
        let positions: SortedMap<_, _> = tests.map(|test| &test.name).zip(0..).collect();
        failed.sort_by_key(|name| positions.get(name).copied().unwrap_or(usize::MAX));
        failed
    }

    fn has_command_failed(&self) -> bool {
        self.heading.end.as_ref().is_some_and(|end| end != "exit code 0")
    }

    fn title(&self) -> String {
        match self.failed_tests()[..] {
            [one] => format!("{one} fails"),
            [first, _] => format!("{first} and 1 more test fail"),
            [first, ref others @ ..] => format!("{first} and {} more tests fail", others.len()),
            [] if self.has_command_failed() => {
                // A run that hangs or crashes ends in the middle of a test.
                let mut tests = self.clusters.iter().flat_map(|(_, details)| &details.tests);
                let unfinished = tests
                    .next_back()
                    .filter(|test| test.outcome == TestOutcome::Unfinished && self.clusters.len() == 1);
                unfinished
                    .map_or("The command fails".to_owned(), |test| format!("{} has not ended", test.name))
            }
            [] if self.heading.error.is_some() => "The run fails".to_owned(),
            [] if self.heading.end.is_some() => "The command passes".to_owned(),
            [] if self.heading.command.is_empty() => "Timeline".to_owned(),
            [] => self.heading.command.clone(),
        }
    }

    fn write_title(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let title = self.title();
        // Test runners write the file and the class before `::`.
        let (path, name) = title.split_at(title.rfind("::").map_or(0, |at| at + 2));
        write!(
            f,
            "<div class=title><h1><span class=path>{}</span><wbr>{}</h1>",
            Escaped(path),
            Escaped(name)
        )?;
        if let Some(seed) = self.heading.seed {
            write!(f, "<span class='tag quiet'>seed {seed}</span>")?;
        }
        if let Some(end) = &self.heading.end {
            let class = if self.has_command_failed() { "bad" } else { "quiet" };
            write!(f, "<span class='tag {class}'>{}</span>", Escaped(end))?;
        }
        let left_out: u64 = self.clusters.iter().map(|(timeline, _)| timeline.steps_left_out).sum();
        if left_out > 0 {
            write!(f, "<span class='tag quiet'>the timeline was full: {left_out} steps are missing</span>")?;
        }
        writeln!(f, "</div>")
    }

    /// Each fault's description, with the cluster and step where it first fired. Faults of failed tests come first.
    fn faults(&self) -> Vec<(&str, Option<(usize, usize)>)> {
        let mut positions = SortedMap::new();
        let mut sentences: Vec<&str> = self.heading.faults.iter().map(String::as_str).collect();
        for (cluster, (_, details)) in self.clusters.iter().enumerate() {
            // A renumbered fault is listed with the sentence of its step instead.
            sentences.retain(|it| {
                !details.declared_faults.contains(*it)
                    || details.faults.iter().any(|(_, sentence)| sentence == *it)
            });
            for (step, sentence) in &details.faults {
                positions.entry(sentence.as_str()).or_insert((cluster, *step));
            }
        }
        // The heading omits renumbered faults, and those that tests injected themselves.
        let mut own: Vec<_> =
            positions.iter().filter(|(sentence, _)| !sentences.contains(sentence)).collect();
        own.sort_by_key(|(_, position)| *position);
        sentences.extend(own.into_iter().map(|(sentence, _)| *sentence));
        let mut faults: Vec<_> = sentences.into_iter().map(|it| (it, positions.get(it).copied())).collect();
        faults.sort_by_cached_key(|(_, position)| {
            let test = position.and_then(|(cluster, step)| self.test_at(cluster, step));
            test.map_or(TestOutcome::Unfinished, |test| test.outcome)
        });
        faults
    }

    /// Prefers a failed test if several overlap.
    fn test_at(&self, cluster: usize, step: usize) -> Option<&TestDetails> {
        let tests = self.clusters[cluster].1.tests.iter();
        tests.filter(|test| (test.first..test.end).contains(&step)).min_by_key(|test| test.outcome)
    }

    fn write_faults(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let faults = self.faults();
        writeln!(f, "<h2>Faults</h2>")?;
        if faults.is_empty() {
            writeln!(f, "<p class=quiet>No fault was recorded.</p>")?;
        }
        write_folded(f, &faults, FAULTS_DISPLAYED, |f, faults| {
            writeln!(f, "<ul class=faults>")?;
            for (sentence, position) in faults {
                let data =
                    position.map(|(cluster, step)| format!(" data-cluster={cluster} data-step={step}"));
                writeln!(f, "<li{}>{}</li>", data.unwrap_or_default(), Escaped(sentence))?;
            }
            writeln!(f, "</ul>")
        })?;
        write_folded(f, &self.heading.unfired_faults, FAULTS_DISPLAYED, |f, faults| {
            faults
                .iter()
                .try_for_each(|it| writeln!(f, "<p class=quiet>Not seen to fire: {}</p>", Escaped(it)))
        })
    }

    fn write_replay_command(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Some(command) = &self.heading.replay_command else { return Ok(()) };
        writeln!(
            f,
            "<div class=command><span class=quiet>Run it again</span><code id=replay>{}</code></div>",
            Escaped(command)
        )
    }

    fn failures(&self) -> Vec<FailureSummary> {
        if !self.heading.failures.is_empty() {
            return self.heading.failures.clone();
        }
        let summary = |test: &String| {
            let observations =
                Observations::of(self.clusters.iter().map(|(_, details)| *details), Some(test));
            FailureSummary {
                test: Some(test.clone()),
                observations: Some(observations),
                ..Default::default()
            }
        };
        self.heading.failed_tests.iter().map(summary).collect()
    }

    fn write_observations(&self, f: &mut Formatter<'_>, failures: &[FailureSummary]) -> fmt::Result {
        if failures.is_empty() {
            return self.write_findings(f);
        }
        write_each_failure(f, failures, |f, failure| {
            let Some(observations) = &failure.observations else {
                return writeln!(f, "<p class=quiet>This failure is not attributed to a fault.</p>");
            };
            writeln!(f, "<h2>{}</h2>", Escaped(&observations.title()))?;
            if let Some(losses) = observations.loss_summary() {
                writeln!(f, "<p class=finding>{}</p>", Escaped(losses))?;
            }
            write_findings(f, &observations.findings_by_cluster())?;
            writeln!(f, "<p class=quiet>{}</p>", Escaped(&observations.notes().join(" ")))
        })
    }

    /// Without a failed test, the page lists the findings of each timeline.
    fn write_findings(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut findings = Vec::new();
        for (cluster, (timeline, _)) in self.clusters.iter().enumerate() {
            findings.extend(timeline.findings.iter().map(|finding| (cluster, finding.clone())));
        }
        writeln!(f, "<h2>What the brokers saw</h2>")?;
        if findings.is_empty() {
            writeln!(f, "<p class=quiet>No findings. The brokers cannot see work outside of Kafka.</p>")?;
        }
        write_findings(f, &findings)
    }
}

fn write_errors(f: &mut Formatter<'_>, failures: &[FailureSummary]) -> fmt::Result {
    if failures.iter().all(|failure| failure.error.is_none() && failure.experiment.is_none()) {
        return Ok(());
    }
    write_each_failure(f, failures, |f, failure| {
        if let Some(error) = &failure.error {
            write!(f, "<h2>Error</h2><pre>")?;
            error.lines().try_for_each(|line| writeln!(f, "{}", Escaped(&line.replace('\t', "  "))))?;
            writeln!(f, "</pre>")?;
        }
        failure
            .experiment
            .iter()
            .try_for_each(|text| writeln!(f, "<h2>Experiment</h2><p>{}</p>", Escaped(text)))
    })
}

/// Labels each failure with its test if there are several.
fn write_each_failure(
    f: &mut Formatter<'_>,
    failures: &[FailureSummary],
    write: impl Fn(&mut Formatter<'_>, &FailureSummary) -> fmt::Result,
) -> fmt::Result {
    write_folded(f, failures, FAILURES_DISPLAYED, |f, chunk| {
        chunk.iter().try_for_each(|failure| {
            if let Some(test) = &failure.test
                && failures.len() > 1
            {
                writeln!(f, "<p class=test-name>{}</p>", Escaped(test))?;
            }
            write(f, failure)
        })
    })
}

fn write_findings(f: &mut Formatter<'_>, findings: &[(usize, Finding)]) -> fmt::Result {
    write_folded(f, findings, FINDINGS_DISPLAYED, |f, findings| {
        findings.iter().try_for_each(|(cluster, finding)| {
            let steps = finding.steps.iter().map(usize::to_string).collect::<Vec<_>>().join(" ");
            let last = finding.steps.last().copied().unwrap_or_default();
            let (label, text) = finding.text.split_at(finding.text.find(": ").map_or(0, |at| at + 1));
            writeln!(
                f,
                "<p class=finding><b>{}</b><span data-cluster={cluster} data-step={last} data-steps='{steps}'>{}</span> \
                 <span class=quiet>{}</span></p>",
                Escaped(label),
                Escaped(text),
                Escaped(&finding.hint)
            )
        })
    })
}

/// Writes the first items, and collapses the rest.
fn write_folded<T>(
    f: &mut Formatter<'_>,
    items: &[T],
    displayed: usize,
    write: impl Fn(&mut Formatter<'_>, &[T]) -> fmt::Result,
) -> fmt::Result {
    let (first, others) = items.split_at(displayed.min(items.len()));
    write(f, first)?;
    if !others.is_empty() {
        writeln!(f, "<details><summary>{} more</summary>", others.len())?;
        write(f, others)?;
        writeln!(f, "</details>")?;
    }
    Ok(())
}

/// The Content-Security-Policy source that allows exactly this script or style.
fn policy_hash(text: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    format!("sha256-{}", base64::engine::general_purpose::STANDARD.encode(digest))
}
