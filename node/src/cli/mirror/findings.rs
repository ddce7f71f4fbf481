//! Formats the findings of the controller's comparison.

use highwater_core::metadata::MirrorOptions;
use highwater_mirror::finding::{FindingVerdict, MirrorFinding, format_findings};
use highwater_mirror::plan::format_name_list;
use highwater_mirror::selection::{MirrorSelection, SELECT_ALL, TopicDecision};
use highwater_mirror::status::{MirrorStatus, TopicStatus};
use highwater_operations::CliError;
use serde::Serialize;

/// The maximum number of findings per section in text output. JSON output has all.
const SHOWN_MAX: usize = 20;

/// A note on differences that comparing two registries cannot detect.
pub(super) const UNLISTED_SUBJECTS: &str = "A schema registry does not list subjects without versions, such as aliases, so \
    their settings are not copied. If the source has any, set them here.";

/// Formatted findings, grouped by verdict.
#[derive(Debug, Default, Serialize)]
pub(super) struct FindingsReport {
    /// Differences between the clusters, including pending ones.
    pub(super) differences: Vec<String>,
    /// Items that could not be compared.
    pub(super) not_compared: Vec<String>,
    /// Intended or unavoidable differences.
    pub(super) notes: Vec<String>,
    /// Items that the operator has excluded.
    pub(super) excluded: Vec<String>,
}

/// Restricts the findings to `topics`. An empty list selects all topics.
pub(super) fn within(findings: &[MirrorFinding], topics: &[String]) -> Vec<MirrorFinding> {
    let is_selected = |topic: &str| topics.is_empty() || topics.iter().any(|it| it == topic);
    findings.iter().filter_map(|finding| finding.restricted_to(is_selected)).collect()
}

/// Names the selected topics that were writable before this stage. At most their copied records are compared, so those
/// of a forgotten rehearsal would otherwise pass as migrated.
pub(super) fn already_writable_notes(status: &MirrorStatus) -> Vec<MirrorFinding> {
    let moved = status.findings().into_iter().filter(MirrorFinding::is_moved_earlier);
    moved.map(|finding| moved_earlier_note(&finding)).chain(own_writable_note(status)).collect()
}

fn moved_earlier_note(finding: &MirrorFinding) -> MirrorFinding {
    let text = format!(
        "{finding} This mirror does not copy it. If that was a rehearsal, see `highwater topic delete TOPIC --dry-run` here."
    );
    MirrorFinding::new(FindingVerdict::Note, text).with_topics(&finding.topics)
}

/// Names the writable topics of a mirror that also has copies.
fn own_writable_note(status: &MirrorStatus) -> Option<MirrorFinding> {
    let writable = status.topics.iter().filter(|topic| topic.phase.is_writable());
    let names = Vec::from_iter(writable.map(|topic| &topic.name));
    (!names.is_empty() && names.len() < status.topics.len()).then(|| {
        let text = format!(
            "These topics became writable earlier, and keep the records and settings that they have got here since: {}. \
             If that was a rehearsal, see `highwater topic delete TOPIC --dry-run` here.",
            format_name_list(&names)
        );
        MirrorFinding::new(FindingVerdict::Note, text)
    })
}

/// Fails a promotion or failover of a mirror without topics, unless an earlier mirror has made selected ones writable.
pub(super) fn check_has_topics(
    mirror: &str,
    topic_count: usize,
    findings: &[MirrorFinding],
) -> Result<(), CliError> {
    if topic_count > 0 || findings.iter().any(MirrorFinding::is_moved_earlier) {
        return Ok(());
    }
    Err(CliError::new(format!(
        "no topic is writable, because the mirror has none\n  `highwater mirror create {mirror} --topics NAMES` selects others"
    )))
}

/// Fails if a mirror has no topics, or only writable ones that stem from an earlier `--topics`, as after a mistyped stage.
/// The error begins with `outcome`.
pub(super) fn check_stage_has_topics(status: &MirrorStatus, outcome: &str) -> Result<(), CliError> {
    // An excluded topic still belongs to its stage.
    let selection =
        MirrorSelection::compile(&status.mirror, &MirrorOptions::default()).map_err(CliError::new)?;
    let is_of_stage = |topic: &TopicStatus| {
        !topic.phase.is_writable() || selection.decide_topic(&topic.name, false) == TopicDecision::Copied
    };
    let has_moved_earlier = status.findings().iter().any(MirrorFinding::is_moved_earlier);
    let has_empty_source = status.topics.is_empty() && status.mirror.topics == SELECT_ALL;
    if has_empty_source || status.topics.iter().any(is_of_stage) || has_moved_earlier {
        return Ok(());
    }
    Err(CliError::new(format!(
        "{outcome}, because --topics matches none of this mirror's topics\n  `highwater mirror create {} --topics NAMES` \
         selects others",
        status.name
    )))
}

impl FindingsReport {
    pub(super) fn of(findings: &[MirrorFinding]) -> Self {
        Self {
            differences: format_findings(findings, |verdict| {
                matches!(verdict, FindingVerdict::Differs | FindingVerdict::Pending)
            }),
            not_compared: format_findings(findings, |verdict| verdict == FindingVerdict::Unknown),
            notes: format_findings(findings, |verdict| verdict == FindingVerdict::Note),
            excluded: format_findings(findings, |verdict| verdict == FindingVerdict::Excluded),
        }
    }

    /// Formats the findings with the most severe last, where they are most visible in a terminal.
    pub(super) fn human(&self) -> String {
        let parts = [
            ("left out", &self.excluded),
            ("notes", &self.notes),
            ("not compared", &self.not_compared),
            ("differences", &self.differences),
        ];
        parts.into_iter().map(|(title, sentences)| section(title, sentences)).collect()
    }
}

/// Sentences under a title; nothing if there are none.
pub(super) fn section(title: &str, sentences: &[String]) -> String {
    if sentences.is_empty() {
        return String::new();
    }
    let (shown, more) = sentences.split_at(sentences.len().min(SHOWN_MAX));
    let mut text = format!("\n{title}:\n");
    text.extend(shown.iter().map(|sentence| format!("  {sentence}\n")));
    if !more.is_empty() {
        text += &format!("  and {} more, which --json shows\n", more.len());
    }
    text
}
