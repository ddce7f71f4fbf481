//! `--accept`: keeps `promote` from guessing whether a difference is intended.

use super::findings::section;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use highwater_core::sorted::SortedSet;
use highwater_mirror::decision::Decision;
use highwater_mirror::finding::MirrorFinding;
use highwater_mirror::status::MirrorStatus;
use highwater_operations::CliError;

const ATTACH_HINT: &str =
    "  One `mirror attach` accepts several groups. Without --topic, it covers all their copied topics.\n";

/// The differences that the operator has accepted.
#[derive(Debug, Args)]
pub(super) struct AcceptArgs {
    /// Promote despite these kinds of differences, separated by commas. Without this flag, the command lists them and
    /// refuses
    #[arg(long, value_name = "KIND", value_delimiter = ',', value_parser = decision_parser())]
    accept: Vec<Decision>,
}

fn decision_parser() -> impl TypedValueParser<Value = Decision> {
    PossibleValuesParser::new(Decision::ALL.map(Decision::name))
        .try_map(|name| Decision::ALL.into_iter().find(|it| it.name() == name).ok_or("unknown kind"))
}

impl AcceptArgs {
    /// Returns the unaccepted findings that need a decision, for the topics that are read-only in `status`.
    pub(super) fn undecided(&self, status: &MirrorStatus, findings: &[MirrorFinding]) -> Vec<MirrorFinding> {
        let copies = status.copies();
        if copies.is_empty() {
            return Vec::new();
        }
        findings
            .iter()
            .filter(|finding| finding.decision().is_some_and(|it| !self.accept.contains(&it)))
            .filter_map(|finding| finding.restricted_to(|topic| copies.contains(topic)))
            .collect()
    }

    /// Appends the open decisions to `error`, so that the operator learns of them before the next attempt.
    pub(super) fn with_open_decisions(&self, error: CliError, status: &MirrorStatus) -> CliError {
        let undecided = self.undecided(status, &status.findings());
        if undecided.is_empty() {
            error
        } else {
            error.with_suffix(format_args!("\n{}", list(&undecided).trim_end()))
        }
    }

    /// Refuses to promote the topics of `status` while a decision is open.
    pub(super) fn check(&self, status: &MirrorStatus) -> Result<(), CliError> {
        let findings = status.findings();
        let undecided = self.undecided(status, &findings);
        if undecided.is_empty() {
            return Ok(());
        }
        let kinds = undecided.iter().filter_map(MirrorFinding::decision).chain(self.accept.iter().copied());
        let kinds = Vec::from_iter(SortedSet::from_iter(kinds.map(Decision::name))).join(",");
        let blocking = findings
            .iter()
            .filter(|finding| finding.verdict.blocks_promotion() && finding.decision().is_none())
            .filter_map(|finding| {
                finding.restricted_to(|name| status.topics.iter().any(|it| it.name == name))
            });
        let blocking = Vec::from_iter(blocking.map(|it| it.to_string()));
        let advice = if blocking.is_empty() {
            "resolve each of these"
        } else {
            "the differences must be resolved first; then resolve what is left to decide"
        };
        Err(CliError::new(format!(
            "nothing is promoted\n{}{}\n{advice}, or repeat the command with --accept {kinds}",
            section("differences, which --accept does not cover", &blocking),
            list(&undecided)
        )))
    }
}

/// Lists all of `undecided`, because `--accept` applies to all.
pub(super) fn list(undecided: &[MirrorFinding]) -> String {
    let sentences = Vec::from_iter(undecided.iter().map(|it| it.clone().without_decision().to_string()));
    let attach_count = sentences.iter().filter(|it| it.contains("`highwater mirror attach ")).count();
    let hint = if attach_count > 1 { ATTACH_HINT } else { "" };
    format!("\nto decide:\n  {}\n{hint}", sentences.join("\n  "))
}
