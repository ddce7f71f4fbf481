use super::*;
use crate::page::overview::nodes::NodeState;
use highwater_core::health::{Consequence, FailureDomain, NodeGauges, Risk};
use highwater_core::ids::BrokerId;
use highwater_operations::health::RiskSummary;
use highwater_operations::mirrors::State;

fn healthy(health: &HealthSummary) -> Observations<'_> {
    Observations {
        has_controller: true,
        stale_seconds: None,
        offline_partitions: 0,
        under_replicated_partitions: 0,
        nodes: &[],
        groups: Source::Available(&[]),
        health: Source::Available(health),
        mirrors: Source::Available(&[]),
        upload_lags: Vec::new(),
    }
}

fn risk(node: Option<i32>, consequence: Consequence) -> RiskSummary {
    let failure = node.map(|id| FailureDomain::Node(BrokerId(id)));
    let topics = vec!["orders".to_owned()];
    Risk { failure, consequence, causes: Vec::new(), partition_count: 1, topic_count: 1, topics }.into()
}

fn crashed_group() -> LaggingGroup {
    LaggingGroup {
        group: "billing".to_owned(),
        lag: Some(9),
        lag_seconds: Some(30.0),
        is_growing: true,
        ..Default::default()
    }
}

fn summarize(observed: &Observations<'_>) -> Vec<String> {
    find(observed)
        .iter()
        .map(|problem| format!("{:?} {:?} {:?}", problem.severity, problem.kind, problem.link))
        .collect()
}

#[test]
fn problems_are_ranked_worst_first_and_link_to_their_cause() {
    let mut health = HealthSummary::default();
    assert!(find(&healthy(&health)).is_empty());
    health.risks = Some(vec![
        risk(Some(1), Consequence::WritesStop),
        risk(Some(2), Consequence::WritesStop),
        risk(None, Consequence::Offline),
    ]);
    for (node, days) in [(1, 29), (2, 6), (3, 30)] {
        let gauges = NodeGauges {
            certificate_seconds_left: Some(days * 86_400),
            backup_lag_seconds: (node == 1).then_some(601),
        };
        health.gauges.insert(BrokerId(node), Some(gauges));
    }
    let mut nodes = [1, 3].map(|id| NodeRow { id, ..NodeRow::default() });
    nodes[0].details.disk_total_bytes = Some(1000);
    nodes[0].details.disk_available_bytes = Some(99);
    nodes[1].state = NodeState::Fenced;
    let groups = [crashed_group()];
    let mirrors = [MirrorHealth {
        name: "old".to_owned(),
        state: State::Stopped,
        lag_ms: None,
        is_source_failing: false,
        has_missed_records: false,
        has_differences: false,
    }];
    let observed = Observations {
        offline_partitions: 1,
        nodes: &nodes,
        groups: Source::Available(&groups),
        mirrors: Source::Available(&mirrors),
        upload_lags: vec![
            UploadLag { topic: "late", seconds: 1801.0 },
            UploadLag { topic: "current", seconds: 5.0 },
        ],
        ..healthy(&health)
    };
    let expected = [
        r#"Critical OfflinePartitions Topic("orders")"#,
        "Critical Mirror Mirrors",
        "Critical Certificate Node(2)",
        "Warning Disk Node(1)",
        "Warning Node Node(3)",
        r#"Warning ConsumerLag Group("billing")"#,
        r#"Warning Redundancy Topic("orders")"#,
        r#"Warning Backup Topic("late")"#,
        "Warning Backup Node(1)",
        "Warning Certificate Node(1)",
    ];
    assert_eq!(summarize(&observed), expected);
}

#[test]
fn missing_and_stale_data_are_reported_as_unknown() {
    let mut health = HealthSummary::unavailable("no active controller responds");
    health.gauges.insert(BrokerId(2), None);
    let observed = Observations {
        stale_seconds: Some(20.0),
        under_replicated_partitions: 4,
        groups: Source::Failed,
        mirrors: Source::Pending,
        ..healthy(&health)
    };
    let expected = [
        "Critical Controller Nodes",
        "Unknown CheckFailed Groups",
        "Unknown CheckFailed Nodes",
        "Unknown CheckFailed Node(2)",
        "Unknown CheckPending Mirrors",
    ];
    assert_eq!(summarize(&observed), expected);
}

#[test]
fn lag_between_commits_is_no_problem() {
    let severity = |group| lag::group(&group).map(|problem| problem.severity);
    let active = |seconds| LaggingGroup { has_members: true, lag_seconds: Some(seconds), ..crashed_group() };
    assert_eq!(severity(LaggingGroup { lag_seconds: Some(5.0), ..crashed_group() }), None);
    let measuring = |seconds| LaggingGroup { is_growing: false, is_measuring: true, ..active(seconds) };
    assert_eq!(severity(measuring(60.0)), None);
    assert_eq!(severity(measuring(90.0)), Some(Severity::Unknown));
    assert_eq!(severity(active(60.0)), None);
    assert_eq!(severity(active(90.0)), Some(Severity::Warning));
    assert_eq!(severity(LaggingGroup { is_growing: false, ..active(700.0) }), Some(Severity::Warning));
    assert_eq!(
        severity(LaggingGroup { is_growing: false, growth_records: Some(-1), ..active(700.0) }),
        Some(Severity::Info)
    );
}

#[test]
fn many_similar_problems_are_counted() {
    let groups = Vec::from_iter(std::iter::repeat_with(crashed_group).take(100));
    let problems =
        find(&Observations { groups: Source::Available(&groups), ..healthy(&HealthSummary::default()) });
    assert_eq!(problems.len(), SIMILAR_PROBLEMS_MAX + 1);
    assert_eq!(problems[SIMILAR_PROBLEMS_MAX].title, "95 more problems of this kind");
    assert_eq!(problems.iter().map(|problem| problem.count).sum::<usize>(), 100);
}

#[test]
fn a_node_that_is_down_is_not_a_future_risk() {
    let mut health = HealthSummary::default();
    health.risks.get_or_insert_default().extend([1, 3].map(|id| risk(Some(id), Consequence::LastCopyLost)));
    let mut nodes = [1, 3].map(|id| NodeRow { id, ..NodeRow::default() });
    nodes[1].state = NodeState::Fenced;
    assert_eq!(availability::health(&health, &nodes)[0].title, "Losing node 1 would cause an outage");
}
