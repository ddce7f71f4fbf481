//! The group settings that decide whether and when a failed record is delivered again.

use highwater_client::{AcknowledgeType, SharedRecord};
use highwater_core::share::RetryBackoff;
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::groups::settings::read_all as read_group_settings;
use std::time::Duration;

const ATTEMPTS: &str = "share.delivery.count.limit";
const DELAY: &str = "highwater.retry.delay.ms";
/// The limit for a user who may not read the group's settings. No delivery reaches it.
const UNKNOWN: u16 = u16::MAX;

/// The group settings that apply to records whose command fails.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempts {
    max: u16,
    has_own_delay: bool,
}

impl Attempts {
    /// Fetches the group's settings.
    pub(super) async fn of(cluster: &Client, group: &str) -> Result<Self, CliError> {
        let read = read_group_settings(cluster, [group.to_owned()], &[ATTEMPTS, DELAY]).await?;
        let settings = read.into_iter().next().and_then(|(_, settings)| settings.ok()).unwrap_or_default();
        let max = settings.get(ATTEMPTS).and_then(|max| max.parse().ok()).unwrap_or(UNKNOWN);
        Ok(Self { max, has_own_delay: settings.contains_key(DELAY) })
    }

    /// Returns how long the default backoff withholds a released record, which `--idle` does not count. Returns zero
    /// for a delay that the user has chosen, because that can be hours.
    pub(super) fn default_backoff(self, record: &SharedRecord) -> Duration {
        if self.has_own_delay {
            Duration::ZERO
        } else {
            RetryBackoff::AFTER_FAILURE.delay(record.delivery_count)
        }
    }

    /// Returns the effect of an acknowledgement: releasing a record after its last attempt rejects it.
    pub(super) fn outcome(&self, record: &SharedRecord, kind: AcknowledgeType) -> AcknowledgeType {
        match kind {
            AcknowledgeType::Release if record.delivery_count >= self.max => AcknowledgeType::Reject,
            kind => kind,
        }
    }
}
