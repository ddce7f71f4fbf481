//! A group's delivery count limit, and whether the group has a dead-letter queue.

use highwater_client::{AcknowledgeType, SharedRecord};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::dead_letters::topics::DEAD_LETTER_TOPIC_SETTING;
use highwater_operations::groups::settings::read_all as read_group_settings;

const ATTEMPTS: &str = "share.delivery.count.limit";
/// The limit for a user who may not read the group's settings. No delivery reaches it.
const UNKNOWN: u16 = u16::MAX;

/// The group settings that apply to records whose command fails.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempts {
    max: u16,
    has_dead_letter_queue: bool,
}

impl Attempts {
    /// Fetches the group's settings.
    pub(super) async fn of(cluster: &Client, group: &str) -> Result<Self, CliError> {
        let read =
            read_group_settings(cluster, [group.to_owned()], &[ATTEMPTS, DEAD_LETTER_TOPIC_SETTING]).await?;
        let settings = read.into_iter().next().and_then(|(_, settings)| settings.ok()).unwrap_or_default();
        let max = settings.get(ATTEMPTS).and_then(|max| max.parse().ok()).unwrap_or(UNKNOWN);
        Ok(Self {
            max,
            has_dead_letter_queue: settings
                .get(DEAD_LETTER_TOPIC_SETTING)
                .is_some_and(|topic| !topic.is_empty()),
        })
    }

    /// Returns a warning if the group is known to have no dead-letter queue.
    pub(super) fn warning(&self, group: &str) -> Option<String> {
        let Self { max, has_dead_letter_queue } = self;
        let warning = || {
            format!(
                "group {group} has no dead-letter queue: a record whose work fails {max} times is given up for good. To keep \
                 such records: highwater group alter {group} --config {DEAD_LETTER_TOPIC_SETTING}=dlq.{group}"
            )
        };
        (!has_dead_letter_queue && *max != UNKNOWN).then(warning)
    }

    /// Returns the effect of an acknowledgement: releasing a record after its last attempt rejects it.
    pub(super) fn outcome(&self, record: &SharedRecord, kind: AcknowledgeType) -> AcknowledgeType {
        match kind {
            AcknowledgeType::Release if record.delivery_count >= self.max => AcknowledgeType::Reject,
            kind => kind,
        }
    }
}
