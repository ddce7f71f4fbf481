//! The cluster's health report, which `/riskz` and all browsers share.
//!
//! A collection connects to every broker, and `/riskz` needs no authentication. A node therefore runs only one
//! collection at a time, and gives its result to all requests that have arrived in the meantime.

use crate::{Admin, Running};
use highwater_operations::health::{HealthReport, HealthSummary};
use std::time::Duration;
use tokio::time::Instant;

/// The result of the last collection.
#[derive(Debug)]
pub(crate) struct CachedReport {
    completed_at: Instant,
    report: HealthReport,
}

impl Admin {
    /// Returns a report that was completed at most `age_max` before this call. It names only the topics that
    /// `is_visible` accepts.
    pub(crate) async fn health_summary(
        &self,
        age_max: Duration,
        is_visible: impl Fn(&str) -> bool,
    ) -> HealthSummary {
        let requested_at = Instant::now();
        let Some(Running { node, viewer, .. }) = self.stage().running().cloned() else {
            return HealthSummary::unavailable("the node is starting or stopping");
        };
        // The collection misses this node if it is a standby controller, or if the cluster has refused it.
        let local_findings = node.health_findings();
        let local_gauges = node.health_gauges();
        let local_id = node.id();
        drop(node);
        let mut cache = self.inner.health_report.lock().await;
        let report = match &*cache {
            Some(cached) if cached.completed_at + age_max >= requested_at => cached.report.clone(),
            _ => {
                // Separate connections keep a query that waits for a controller from delaying the web UI.
                let report = match viewer.new_client() {
                    Ok(client) => HealthReport::collect(&client).await,
                    Err(reason) => return HealthSummary::unavailable(reason),
                };
                *cache = Some(CachedReport { completed_at: Instant::now(), report: report.clone() });
                report
            }
        };
        let mut summary = report.summary(is_visible);
        summary.add_findings(local_findings);
        summary.gauges.insert(local_id, Some(local_gauges));
        summary
    }
}
