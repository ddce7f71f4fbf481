//! Outages, and failures that the cluster would not survive. The risks come from `highwater_core::health`.

use super::Severity::{Critical, Info, Unknown, Warning};
use super::{Kind, Link, Observations, Problem, Source};
use crate::page::overview::nodes::{NodeRow, NodeState};
use highwater_core::health::{Consequence, FailureDomain, FindingKind, NodeFinding};
use highwater_core::sorted::SortedSet;
use highwater_operations::groups::lag::duration;
use highwater_operations::health::{HealthSummary, RiskSummary};
use highwater_operations::words::count;

/// The maximum number of failure domains that the entry on redundancy names and describes.
const DOMAINS_MAX: usize = 3;

pub(super) fn controller(observed: &Observations<'_>) -> Option<Problem> {
    let problem = |title: &str| Problem::new(Critical, Kind::Controller, Link::Nodes, title);
    let problem = match observed.stale_seconds {
        Some(seconds) => problem("This node has lost contact with the controller").with_detail(format!(
            "Its metadata are {} old, so the state of nodes and partitions is unknown.",
            duration(Some(seconds))
        )),
        None if !observed.has_controller => problem("No controller is active"),
        None => return None,
    };
    Some(
        problem
            .with_remedy("Check that a majority of the controllers runs, and that this node can reach them."),
    )
}

pub(super) fn partitions(observed: &Observations<'_>) -> Vec<Problem> {
    let mut problems = Vec::new();
    if observed.stale_seconds.is_some() {
        return problems;
    }
    let subject = |partitions: usize| count(partitions as u64, "partition is", "partitions are");
    // The health report describes the same outage in more detail.
    let is_reported = matches!(observed.health, Source::Available(health)
        if outages(health).any(|problem| problem.kind == Kind::OfflinePartitions));
    if observed.offline_partitions > 0 && !is_reported {
        let title = format!("{} offline", subject(observed.offline_partitions));
        let problem = Problem::new(Critical, Kind::OfflinePartitions, Link::Topics, title);
        problems
            .push(problem.with_detail("Clients can neither read nor write a partition that has no leader."));
    }
    if observed.under_replicated_partitions > 0 {
        let title = format!("{} under-replicated", subject(observed.under_replicated_partitions));
        let problem = Problem::new(Warning, Kind::UnderReplicated, Link::Topics, title);
        problems
            .push(problem.with_remedy(
                "`highwater cluster under-replicated` lists the replicas that are out of sync.",
            ));
    }
    problems
}

pub(super) fn node(node: &NodeRow) -> Option<Problem> {
    let problem = |severity, state| {
        Problem::new(severity, Kind::Node, Link::Node(node.id), format!("Node {} {state}", node.id))
    };
    match node.state {
        NodeState::Fenced if node.details.is_drained => Some(problem(Info, "is down for maintenance")),
        NodeState::Fenced if node.is_responding => Some(problem(Warning, "is fenced")),
        NodeState::Fenced => Some(problem(Warning, "is down").with_remedy(format!(
            "Start it. If it is lost, run `highwater cluster decommission {}`.",
            node.id
        ))),
        NodeState::Active if !node.is_responding => Some(
            problem(Warning, "does not respond")
                .with_detail("Its disk usage and its throughput are unknown."),
        ),
        NodeState::Active | NodeState::Stopping | NodeState::Controller | NodeState::Unknown => None,
    }
}

pub(super) fn health(health: &HealthSummary, nodes: &[NodeRow]) -> Vec<Problem> {
    let mut problems = Vec::from_iter(outages(health));
    // The node's gauges already report an expired certificate.
    let findings = health.findings.iter().filter(|it| it.kind != FindingKind::CertificateExpired.name());
    problems.extend(findings.map(finding));
    problems.extend(redundancy(health, nodes));
    if !health.unknown.is_empty() {
        let problem =
            Problem::new(Unknown, Kind::CheckFailed, Link::Nodes, "The health report is incomplete");
        problems.push(Problem { details: health.unknown.clone(), ..problem });
    }
    problems
}

fn outages(health: &HealthSummary) -> impl Iterator<Item = Problem> {
    health.risks.iter().flatten().filter(|risk| risk.failure.is_none()).map(|risk| {
        let problem = |kind, title| Problem::new(Critical, kind, risk_link(risk), title);
        let problem = match risk.consequence {
            Consequence::QuorumLost => problem(Kind::Controller, "The controllers have no majority"),
            Consequence::LastCopyLost => {
                problem(Kind::OfflinePartitions, "Partitions have no complete replica")
            }
            Consequence::Offline => problem(Kind::OfflinePartitions, "Partitions are offline"),
            Consequence::WritesStop => problem(Kind::WritesStopped, "Partitions reject writes with acks=all"),
        };
        problem.with_detail(&risk.problem).with_remedy(&risk.remedy)
    })
}

fn risk_link(risk: &RiskSummary) -> Link {
    match &risk.topics[..] {
        _ if risk.topic_count == 0 => Link::Nodes,
        [topic] => Link::Topic(topic.clone()),
        _ => Link::Topics,
    }
}

fn finding(finding: &NodeFinding) -> Problem {
    let is_data_loss = [FindingKind::LostRecords, FindingKind::HistoryRefused]
        .iter()
        .any(|kind| kind.name() == finding.kind);
    let severity = if is_data_loss { Critical } else { Warning };
    let title = format!("Node {}: {}", finding.node, finding.problem);
    Problem::new(severity, Kind::Finding, Link::Node(finding.node.0), title).with_remedy(&finding.remedy)
}

/// Merges the risks of all possible failures into one entry, because one cause usually produces a risk for each node.
fn redundancy(health: &HealthSummary, nodes: &[NodeRow]) -> Option<Problem> {
    let mut risks = Vec::from_iter(health.risks.iter().flatten().filter(|risk| risk.failure.is_some()));
    // A node that is already down has its own entry.
    for node in nodes.iter().filter(|node| matches!(node.state, NodeState::Fenced) && !node.is_responding) {
        risks.retain(|risk| !matches!(risk.failure, Some(FailureDomain::Node(id)) if id.0 == node.id));
    }
    risks.sort_by_key(|risk| std::cmp::Reverse(risk.consequence));
    let worst = *risks.first()?;
    if nodes.len() == 1 {
        let problem = Problem::new(Info, Kind::Redundancy, Link::Nodes, "A single node has no redundancy");
        return Some(problem.with_detail("A cluster needs three nodes to survive the loss of one."));
    }
    let domains = SortedSet::from_iter(risks.iter().filter_map(|risk| risk.failure.as_ref()));
    let names = match domains.len() {
        ..=DOMAINS_MAX => Vec::from_iter(domains.iter().map(ToString::to_string)).join(" or "),
        many => format!("any of {many} nodes or racks"),
    };
    let title = format!("Losing {names} would cause an outage");
    let mut problem =
        Problem::new(Warning, Kind::Redundancy, risk_link(worst), title).with_remedy(&worst.remedy);
    problem.details.extend(risks.iter().take(DOMAINS_MAX).map(|risk| risk.problem.clone()));
    if risks.len() > DOMAINS_MAX {
        problem.details.push(format!("`highwater cluster nodes` lists all {} risks.", risks.len()));
    }
    Some(problem)
}
