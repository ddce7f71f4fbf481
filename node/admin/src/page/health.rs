//! The view of the cluster's risks and of the nodes' findings, as `highwater cluster nodes` prints them.

use super::live::View;
use super::viewer::Viewer;
use crate::Admin;
use highwater_core::security::{Operation, Resource};
use highwater_report::health::HealthSummary;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

const REFRESH_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct HealthView {
    admin: Admin,
    viewer: Arc<Viewer>,
    refresh_at: Instant,
}

impl HealthView {
    pub(super) fn new(admin: Admin, viewer: Arc<Viewer>) -> Self {
        Self { admin, viewer, refresh_at: Instant::now() }
    }
}

impl View for HealthView {
    type Look = HealthSummary;

    async fn next(&mut self) -> Result<Self::Look, String> {
        sleep_until(self.refresh_at).await;
        self.viewer.require(Operation::Describe, Resource::CLUSTER)?;
        let summary =
            self.admin.health_summary(REFRESH_INTERVAL, |topic| self.viewer.shows_topic(topic)).await;
        self.refresh_at = Instant::now() + REFRESH_INTERVAL;
        Ok(summary)
    }
}
