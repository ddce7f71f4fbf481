//! The metrics of the cluster's risks and of this node's findings.

use super::{MetricsWriter, as_gauge};
use highwater_broker::node::Node;
use highwater_core::health::{Consequence, FailureDomain, FindingKind};
use std::fmt;

impl MetricsWriter<'_> {
    pub(super) fn findings(&mut self, node: &Node) -> fmt::Result {
        let findings = node.health_findings();
        let counts = FindingKind::ALL
            .map(|kind| (kind.name(), findings.iter().filter(|finding| finding.kind == kind.name()).count()));
        let help = "Problems that this node has detected in itself or in other nodes";
        self.gauges("highwater_node_findings", help, "kind", counts)?;
        let help = "Truncations in which this node removed possibly acknowledged records. Each counts until \
            you remove its copy from the data directory";
        self.gauge(
            "highwater_committed_truncations",
            help,
            as_gauge(node.data_dir().committed_truncations().count()),
        )
    }

    pub(super) fn risks(&mut self, node: &Node) -> fmt::Result {
        let Some(assessment) = node.assess_risks() else { return Ok(()) };
        let counts = |is_counted: fn(&FailureDomain) -> bool| {
            Consequence::ALL.map(|consequence| {
                let risks = assessment.risks.iter().filter(|risk| risk.consequence == consequence);
                (
                    consequence.name(),
                    risks.filter(|risk| risk.failure.as_ref().is_some_and(is_counted)).count(),
                )
            })
        };
        let help = "Number of nodes whose failure would have the consequence given in the label. Only the \
            active controller exports this metric";
        let nodes = counts(|domain| matches!(domain, FailureDomain::Node(_)));
        self.gauges("highwater_critical_nodes", help, "consequence", nodes)?;
        let help = "Number of racks whose failure would have the consequence given in the label. \
            Single-node racks are not counted. Only the active controller exports this metric";
        let racks = counts(|domain| matches!(domain, FailureDomain::Rack(_)));
        self.gauges("highwater_critical_racks", help, "consequence", racks)
    }
}
