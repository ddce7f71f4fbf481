//! The view of the cluster's risks, the nodes' findings and the status of healing.

use super::healing::{HealingSnapshot, HealingSummary};
use super::live::View;
use super::shared::{Subscription, next};
use super::viewer::Viewer;
use crate::Admin;
use highwater_core::security::{Operation, Resource};
use highwater_operations::CliError;
use highwater_operations::health::HealthSummary;
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;

/// How long browsers share one health report.
pub(super) const REPORT_AGE_MAX: Duration = Duration::from_secs(2);

/// Updates with each new snapshot of healing.
#[derive(Debug)]
pub(super) struct HealthView {
    admin: Admin,
    viewer: Arc<Viewer>,
    healing: Subscription<HealingSnapshot>,
}

#[derive(Debug, Serialize)]
pub(super) struct HealthResponse {
    #[serde(flatten)]
    summary: HealthSummary,
    healing: Option<HealingSummary>,
    /// Why `healing` is `None`.
    healing_error: Option<String>,
}

impl HealthView {
    pub(super) fn new(admin: Admin, viewer: Arc<Viewer>) -> Self {
        Self { admin, healing: viewer.healing.subscribe(), viewer }
    }
}

impl View for HealthView {
    type Update = HealthResponse;

    async fn next(&mut self) -> Result<Self::Update, CliError> {
        let snapshot = next(&mut self.healing).await.ok_or_else(super::node_stopping)?;
        self.viewer.require(Operation::Describe, Resource::CLUSTER)?;
        let summary =
            self.admin.health_summary(REPORT_AGE_MAX, |topic| self.viewer.can_describe_topic(topic)).await;
        let healing = (*snapshot).as_ref();
        Ok(HealthResponse {
            summary,
            healing: healing.ok().map(|status| HealingSummary::new(status, &self.viewer)),
            healing_error: healing.err().map(ToString::to_string),
        })
    }
}
