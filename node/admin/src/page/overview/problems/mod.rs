//! Decides what is wrong with the cluster, and in which order an operator should deal with it.
//!
//! [`find`] is a pure function of [`Observations`], which contain only what the user may see. A check that could not
//! run yields an entry too, so an empty list means that every check has passed. Where `deploy/prometheus/alerts.yml`
//! has an alert for a condition, the thresholds are the same.

mod availability;
mod lag;
mod resources;
#[cfg(test)]
mod tests;

use super::nodes::NodeRow;
use crate::page::lag_trends::LaggingGroup;
use crate::page::mirrors::MirrorHealth;
use highwater_operations::health::HealthSummary;
use serde::Serialize;

/// The maximum number of listed problems with the same kind and severity. One more entry counts the others.
const SIMILAR_PROBLEMS_MAX: usize = 5;

/// The state of the cluster, as one user may see it.
pub(super) struct Observations<'a> {
    pub(super) has_controller: bool,
    /// Set if the local metadata are outdated, and with them the partition counts.
    pub(super) stale_seconds: Option<f64>,
    pub(super) offline_partitions: usize,
    pub(super) under_replicated_partitions: usize,
    pub(super) nodes: &'a [NodeRow],
    /// Most urgent first.
    pub(super) groups: Source<&'a [LaggingGroup]>,
    pub(super) health: Source<&'a HealthSummary>,
    pub(super) mirrors: Source<&'a [MirrorHealth]>,
    pub(super) upload_lags: Vec<UploadLag<'a>>,
}

/// The result of a query.
#[derive(Clone, Copy)]
pub(super) enum Source<T> {
    Available(T),
    Pending,
    Failed,
    Forbidden,
}

/// How long a topic's oldest record has waited for its upload to the object store.
pub(super) struct UploadLag<'a> {
    pub(super) topic: &'a str,
    pub(super) seconds: f64,
}

/// Ordered worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Severity {
    /// Clients fail or records are lost, now or very soon.
    Critical,
    Warning,
    Unknown,
    /// Probably intended.
    Info,
}

/// Orders the problems of one severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum Kind {
    Controller,
    OfflinePartitions,
    WritesStopped,
    Disk,
    Node,
    Finding,
    ConsumerLag,
    UnderReplicated,
    Redundancy,
    Mirror,
    Backup,
    Certificate,
    CheckFailed,
    CheckPending,
    CheckForbidden,
}

/// The part of the web UI that shows a problem's cause.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case", tag = "view", content = "name")]
enum Link {
    Nodes,
    Node(i32),
    Topics,
    Topic(String),
    Groups,
    Group(String),
    Mirrors,
}

#[derive(Clone, Debug, Serialize)]
pub(super) struct Problem {
    severity: Severity,
    kind: Kind,
    title: String,
    /// Further facts, one sentence each.
    details: Vec<String>,
    /// Commands are in backticks.
    remedy: Option<String>,
    link: Link,
    /// The number of problems that this entry represents.
    count: usize,
}

impl Problem {
    fn new(severity: Severity, kind: Kind, link: Link, title: impl Into<String>) -> Self {
        Self { severity, kind, title: title.into(), details: Vec::new(), remedy: None, link, count: 1 }
    }

    fn with_detail(mut self, detail: impl Into<String>) -> Self {
        self.details.push(detail.into());
        self
    }

    fn with_remedy(self, remedy: impl Into<String>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }
}

/// Returns the cluster's problems, worst first.
pub(super) fn find(observed: &Observations<'_>) -> Vec<Problem> {
    let mut problems = Vec::from_iter(availability::controller(observed));
    problems.extend(availability::partitions(observed));
    for node in observed.nodes {
        problems.extend(availability::node(node));
        problems.extend(resources::disk(node));
        problems.extend(resources::object_store(node));
    }
    problems.extend(observed.upload_lags.iter().filter_map(lag::upload));
    problems.extend(
        observed
            .groups
            .check("consumer lag", Link::Groups, |groups| groups.iter().filter_map(lag::group).collect()),
    );
    problems.extend(
        observed
            .mirrors
            .check("mirrors", Link::Mirrors, |mirrors| mirrors.iter().filter_map(lag::mirror).collect()),
    );
    problems.extend(observed.health.check(
        "redundancy, disks, backups and certificates",
        Link::Nodes,
        |health| {
            let mut problems = availability::health(health, observed.nodes);
            problems
                .extend(health.gauges.iter().flat_map(|(node, gauges)| resources::gauges(node.0, *gauges)));
            problems
        },
    ));
    rank(problems)
}

impl<T> Source<T> {
    /// Applies `rule` to the data, or reports why `subject` could not be checked.
    fn check(self, subject: &str, link: Link, rule: impl FnOnce(T) -> Vec<Problem>) -> Vec<Problem> {
        let title = format!("Not checked: {subject}");
        vec![match self {
            Self::Available(data) => return rule(data),
            Self::Pending => {
                Problem::new(Severity::Unknown, Kind::CheckPending, link, format!("Checking {subject}"))
            }
            Self::Failed => Problem::new(Severity::Unknown, Kind::CheckFailed, link, title)
                .with_detail("The query has failed."),
            Self::Forbidden => Problem::new(Severity::Unknown, Kind::CheckForbidden, link, title)
                .with_detail("This needs the describe permission on the cluster."),
        }]
    }
}

/// Sorts the problems, and shortens runs of similar ones so that they cannot bury the others.
fn rank(mut problems: Vec<Problem>) -> Vec<Problem> {
    let key = |problem: &Problem| (problem.severity, problem.kind);
    problems.sort_by_key(key);
    let mut ranked = Vec::new();
    for similar in problems.chunk_by(|a, b| key(a) == key(b)) {
        if similar.len() <= SIMILAR_PROBLEMS_MAX + 1 {
            ranked.extend_from_slice(similar);
            continue;
        }
        let (listed, omitted) = similar.split_at(SIMILAR_PROBLEMS_MAX);
        ranked.extend_from_slice(listed);
        let first = &omitted[0];
        let link = match first.link {
            Link::Node(_) | Link::Nodes => Link::Nodes,
            Link::Topic(_) | Link::Topics => Link::Topics,
            Link::Group(_) | Link::Groups => Link::Groups,
            Link::Mirrors => Link::Mirrors,
        };
        let count = omitted.len();
        let title = format!("{count} more problems of this kind");
        ranked.push(Problem { count, ..Problem::new(first.severity, first.kind, link, title) });
    }
    ranked
}
