//! A health report as JSON and as text.

use super::HealthReport;
use highwater_core::health::{Consequence, FailureDomain, NodeFinding, NodeGauges, Risk};
use highwater_core::ids::BrokerId;
use highwater_core::sorted::SortedMap;
use highwater_core::text::format_name_list;
use serde::{Deserialize, Serialize};
use std::fmt;

/// The maximum number of risks, and of findings, in the text. The JSON contains all.
const PRINTED_MAX: usize = 20;

/// The JSON of a health report. Its `Display` writes one line for each problem, followed by the remedy.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HealthSummary {
    /// `None` if the risks are unknown.
    pub risks: Option<Vec<RiskSummary>>,
    pub findings: Vec<NodeFinding>,
    /// One sentence for each query that failed.
    pub unknown: Vec<String>,
    /// The nodes that the risks of racks leave out.
    pub nodes_without_rack: Vec<BrokerId>,
    /// Has an entry for each node that responded, which is `None` for an older release. Only the web UI reads it.
    #[serde(skip)]
    pub gauges: SortedMap<BrokerId, Option<NodeGauges>>,
}

/// A [`Risk`] with its texts.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RiskSummary {
    /// `None` if the consequence has already occurred.
    pub failure: Option<FailureDomain>,
    /// What stops, or is lost.
    pub consequence: Consequence,
    partition_count: usize,
    /// The number of all affected topics.
    pub topic_count: usize,
    /// The first affected topics that the reader may describe.
    pub topics: Vec<String>,
    /// The text of [`Risk::problem`].
    pub problem: String,
    /// The text of [`Risk::remedy`].
    pub remedy: String,
}

impl From<Risk> for RiskSummary {
    fn from(risk: Risk) -> Self {
        Self {
            problem: risk.problem(),
            remedy: risk.remedy(),
            failure: risk.failure,
            consequence: risk.consequence,
            partition_count: risk.partition_count,
            topic_count: risk.topic_count,
            topics: risk.topics,
        }
    }
}

impl HealthReport {
    /// Prepares the report for a reader who may know the topics that `is_visible` accepts.
    pub fn summary(self, is_visible: impl Fn(&str) -> bool) -> HealthSummary {
        let mut summary = match self.assessment {
            Ok(mut assessment) => {
                assessment.retain_topic_names(is_visible);
                HealthSummary {
                    risks: Some(assessment.risks.into_iter().map(RiskSummary::from).collect()),
                    nodes_without_rack: assessment.nodes_without_rack,
                    ..HealthSummary::default()
                }
            }
            Err(error) => HealthSummary::unavailable(error),
        };
        summary.gauges = self.nodes.gauges;
        summary.add_findings(self.nodes.findings);
        if let Some(error) = self.nodes.listing_error {
            summary.unknown.push(format!("the findings of the brokers are unknown: {error}"));
        }
        if !self.nodes.unknown_nodes.is_empty() {
            summary.unknown.push(format!(
                "the findings of {} are unknown: no response, no permission, or an older release or feature level",
                node_list(&self.nodes.unknown_nodes)
            ));
        }
        summary
    }
}

impl HealthSummary {
    /// Returns the summary of a cluster that could not be assessed.
    pub fn unavailable(reason: impl fmt::Display) -> Self {
        let unknown = vec![format!("it is unknown whether the cluster survives a failure: {reason}")];
        Self { unknown, ..Self::default() }
    }

    /// Adds findings. Several nodes may report the same one, which then appears once.
    pub fn add_findings(&mut self, findings: Vec<NodeFinding>) {
        self.findings.extend(findings);
        self.findings.sort();
        self.findings.dedup();
    }

    /// Whether all queries succeeded, and revealed neither a risk nor a finding.
    pub fn is_clear(&self) -> bool {
        self.risks.as_ref().is_some_and(Vec::is_empty) && self.findings.is_empty() && self.unknown.is_empty()
    }
}

impl fmt::Display for HealthSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let findings = self
            .findings
            .iter()
            .map(|finding| (format!("node {}: {}", finding.node, finding.problem), &*finding.remedy));
        write_problems(f, &Vec::from_iter(findings))?;
        let risks =
            self.risks.iter().flatten().map(|risk| (format!("risk: {}", risk.problem), &*risk.remedy));
        write_problems(f, &Vec::from_iter(risks))?;
        if !self.nodes_without_rack.is_empty() {
            let nodes = node_list(&self.nodes_without_rack);
            writeln!(f, "no rack is known for {nodes}, so the loss of a rack may stop more than is shown")?;
        }
        self.unknown.iter().try_for_each(|sentence| writeln!(f, "{sentence}"))
    }
}

/// Writes pairs of a problem and its remedy. Consecutive problems with the same remedy share one copy of it.
fn write_problems(f: &mut fmt::Formatter<'_>, problems: &[(String, &str)]) -> fmt::Result {
    let (printed, omitted) = problems.split_at(problems.len().min(PRINTED_MAX));
    for group in printed.chunk_by(|(_, remedy), (_, next_remedy)| remedy == next_remedy) {
        for (problem, _) in group {
            writeln!(f, "{problem}")?;
        }
        let (_, remedy) = &group[0];
        writeln!(f, "  {remedy}")?;
    }
    if !omitted.is_empty() {
        writeln!(f, "and {} more; --json lists all", omitted.len())?;
    }
    Ok(())
}

fn node_list(nodes: &[BrokerId]) -> String {
    format_name_list(&Vec::from_iter(nodes.iter().map(|id| format!("node {id}"))))
}
