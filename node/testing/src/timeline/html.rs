//! Timelines as one page. What failed and why stands in it as plain HTML; a script draws the steps from JSON.

use super::data::ClusterData;
use super::details::{TestDetails, TestOutcome};
use super::{Details, Finding, Heading, Timeline};
use base64::Engine;
use highwater_core::sorted::SortedMap;
use std::fmt::{self, Display, Formatter, Write};

/// Each module comes after those that it imports.
const MODULES: [&str; 5] = [
    include_str!("web/text.js"),
    include_str!("web/model.js"),
    include_str!("web/drawing.js"),
    include_str!("web/panel.js"),
    include_str!("web/main.js"),
];
/// More troubles and findings are folded, so that the drawing keeps its room.
const TROUBLES_SHOWN: usize = 2;
const FINDINGS_SHOWN: usize = 1;
const TOOLS: &str = "<div id=tools><span id=size></span><span class='legend write'>write</span>\
    <span class='legend read'>fetch</span><span class='legend commit'>commit</span>\
    <span class='legend injected'>fault</span><span class='legend error'>the broker's own error</span></div>";

pub(super) struct Page<'a> {
    pub(super) heading: &'a Heading,
    pub(super) clusters: &'a [(&'a Timeline, &'a Details)],
}

/// Stays text between tags.
struct Text<'a>(&'a str);

impl Display for Text<'_> {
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

impl Display for Page<'_> {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        // The modules become one, so they need no imports. A browser hashes the text with Unix line ends.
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
        writeln!(f, "<title>{}</title><style>{style}</style>", Text(&self.title()))?;
        writeln!(
            f,
            "<header><span class=brand>{} Highwater</span>",
            include_str!("web/icon.svg").trim_end()
        )?;
        writeln!(f, "<span class=view>Timeline</span><code>{}</code></header>", Text(&self.heading.command))?;
        writeln!(f, "<main><section id=summary>")?;
        self.write_title(f)?;
        writeln!(f, "<div class=cards><div class=card>")?;
        self.write_troubles(f)?;
        writeln!(f, "</div><div class=card>")?;
        self.write_findings(f)?;
        writeln!(f, "</div></div>")?;
        self.write_replay_command(f)?;
        writeln!(f, "</section>{TOOLS}<noscript>The drawing of the steps needs JavaScript.</noscript>")?;
        writeln!(
            f,
            "<div class=work><div id=tests></div><aside id=panel aria-live=polite hidden></aside></div></main>"
        )?;
        let data: Vec<_> =
            self.clusters.iter().map(|(timeline, details)| ClusterData::of(timeline, details)).collect();
        let json = serde_json::to_string(&data).expect("the data has only text and numbers");
        // Without a `<`, no text of a user can end the element.
        writeln!(f, "<script id=data type=application/json>{}</script>", json.replace('<', "\\u003c"))?;
        writeln!(f, "<script type=module>{script}</script>")
    }
}

impl Page<'_> {
    /// In the order of the drawing.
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
            [] if self.heading.end.is_some() => "The command passes".to_owned(),
            [] if self.heading.command.is_empty() => "Timeline".to_owned(),
            [] => self.heading.command.clone(),
        }
    }

    fn write_title(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let title = self.title();
        // Test runners write the file and the class before `::`.
        let (path, name) = title.split_at(title.rfind("::").map_or(0, |at| at + 2));
        write!(f, "<div class=title><h1><span class=path>{}</span><wbr>{}</h1>", Text(path), Text(name))?;
        if let Some(seed) = self.heading.seed {
            write!(f, "<span class='tag quiet'>seed {seed}</span>")?;
        }
        if let Some(end) = &self.heading.end {
            let class = if self.has_command_failed() { "bad" } else { "quiet" };
            write!(f, "<span class='tag {class}'>{}</span>", Text(end))?;
        }
        let left_out: u64 = self.clusters.iter().map(|(timeline, _)| timeline.steps_left_out).sum();
        if left_out > 0 {
            write!(f, "<span class='tag quiet'>the timeline was full: {left_out} steps are missing</span>")?;
        }
        writeln!(f, "</div>")
    }

    /// The sentence of each trouble, with the cluster and the step where it first happened. Those of failed tests come first.
    fn troubles(&self) -> Vec<(&str, Option<(usize, usize)>)> {
        let mut places = SortedMap::new();
        let mut sentences: Vec<&str> = self.heading.troubles.iter().map(String::as_str).collect();
        for (cluster, (_, details)) in self.clusters.iter().enumerate() {
            for (step, sentence) in &details.troubles {
                places.entry(sentence.as_str()).or_insert((cluster, *step));
            }
        }
        // The heading lacks the troubles that a test has set by itself.
        let mut own: Vec<_> = places.iter().filter(|(sentence, _)| !sentences.contains(sentence)).collect();
        own.sort_by_key(|(_, place)| *place);
        sentences.extend(own.into_iter().map(|(sentence, _)| *sentence));
        let mut troubles: Vec<_> = sentences.into_iter().map(|it| (it, places.get(it).copied())).collect();
        troubles.sort_by_cached_key(|(_, place)| {
            let test = place.and_then(|(cluster, step)| self.test_at(cluster, step));
            test.map_or(TestOutcome::Unfinished, |test| test.outcome)
        });
        troubles
    }

    /// Of overlapping tests, one that has failed.
    fn test_at(&self, cluster: usize, step: usize) -> Option<&TestDetails> {
        let tests = self.clusters[cluster].1.tests.iter();
        tests.filter(|test| (test.first..test.end).contains(&step)).min_by_key(|test| test.outcome)
    }

    fn write_troubles(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let troubles = self.troubles();
        writeln!(f, "<h2>Faults</h2>")?;
        if troubles.is_empty() {
            writeln!(f, "<p class=quiet>None is known to have happened.</p>")?;
        }
        write_folded(f, &troubles, TROUBLES_SHOWN, |f, troubles| {
            writeln!(f, "<ul class=troubles>")?;
            for (sentence, place) in troubles {
                let data = place.map(|(cluster, step)| format!(" data-cluster={cluster} data-step={step}"));
                writeln!(f, "<li{}>{}</li>", data.unwrap_or_default(), Text(sentence))?;
            }
            writeln!(f, "</ul>")
        })?;
        Ok(())
    }

    fn write_replay_command(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Some(command) = &self.heading.replay_command else { return Ok(()) };
        writeln!(
            f,
            "<div class=command><span class=quiet>Run it again</span><code id=replay>{}</code></div>",
            Text(command)
        )
    }

    fn write_findings(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let mut findings = Vec::new();
        for (cluster, (timeline, _)) in self.clusters.iter().enumerate() {
            for finding in &timeline.findings {
                let test = finding.steps.first().and_then(|step| self.test_at(cluster, *step));
                findings.push((cluster, finding, test));
            }
        }
        findings.sort_by_key(|(_, _, test)| test.map_or(TestOutcome::Unfinished, |test| test.outcome));
        writeln!(f, "<h2>What the brokers saw</h2>")?;
        let has_passed =
            |test: &Option<&TestDetails>| test.is_some_and(|test| test.outcome == TestOutcome::Passed);
        // A finding of a test that passes does not explain the failure of another.
        let is_relevant =
            findings.first().is_some_and(|(_, _, test)| !has_passed(test) || self.failed_tests().is_empty());
        if !is_relevant {
            writeln!(
                f,
                "<p class=quiet>No record is seen to be lost, stored twice, handled twice or out of order. The brokers cannot \
                 see work outside of Kafka.</p>"
            )?;
        }
        let names_tests = self.failed_tests().len() != 1;
        write_folded(f, &findings, if is_relevant { FINDINGS_SHOWN } else { 0 }, |f, findings| {
            findings.iter().try_for_each(|(cluster, finding, test)| {
                write_finding(
                    f,
                    *cluster,
                    finding,
                    if names_tests || has_passed(test) { *test } else { None },
                )
            })
        })
    }
}

fn write_finding(
    f: &mut Formatter<'_>,
    cluster: usize,
    finding: &Finding,
    test: Option<&TestDetails>,
) -> fmt::Result {
    write!(f, "<div class=finding>")?;
    if let Some(test) = test {
        let outcome = if test.outcome == TestOutcome::Passed { ", which passes" } else { "" };
        write!(f, "<p class=quiet>In {}{outcome}:</p>", Text(&test.name))?;
    }
    let steps = finding.steps.iter().map(usize::to_string).collect::<Vec<_>>().join(" ");
    let last = finding.steps.last().copied().unwrap_or_default();
    let data = format!("data-cluster={cluster} data-step={last} data-steps='{steps}'");
    writeln!(f, "<p {data}>{}</p><p class=hint {data}>{}</p></div>", Text(&finding.text), Text(&finding.hint))
}

/// Writes the first items, and the others behind a fold.
fn write_folded<T>(
    f: &mut Formatter<'_>,
    items: &[T],
    shown: usize,
    write: impl Fn(&mut Formatter<'_>, &[T]) -> fmt::Result,
) -> fmt::Result {
    let (first, others) = items.split_at(shown.min(items.len()));
    write(f, first)?;
    if !others.is_empty() {
        writeln!(f, "<details><summary>{} more</summary>", others.len())?;
        write(f, others)?;
        writeln!(f, "</details>")?;
    }
    Ok(())
}

/// What a Content-Security-Policy needs to allow exactly this script or style.
fn policy_hash(text: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    format!("sha256-{}", base64::engine::general_purpose::STANDARD.encode(digest))
}
