//! How often a group gets a record before it is given up, and whether it can be found then.

use highwater_client::{AcknowledgeType, SharedRecord};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_operations::dead_letters::topics::LETTERS_TOPIC;
use highwater_operations::groups::settings::read_all as read_group_settings;

const ATTEMPTS: &str = "share.delivery.count.limit";
/// The limit for a user who may not read the group's settings. No delivery reaches it.
const UNKNOWN: u16 = u16::MAX;

/// What a group's settings say of records whose work fails.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempts {
    max: u16,
    has_letters: bool,
}

impl Attempts {
    /// Asks for the group's settings.
    pub(super) async fn of(cluster: &Client, group: &str) -> Result<Self, CliError> {
        let read = read_group_settings(cluster, [group.to_owned()], &[ATTEMPTS, LETTERS_TOPIC]).await?;
        let settings = read.into_iter().next().and_then(|(_, settings)| settings.ok()).unwrap_or_default();
        let max = settings.get(ATTEMPTS).and_then(|max| max.parse().ok()).unwrap_or(UNKNOWN);
        Ok(Self { max, has_letters: settings.get(LETTERS_TOPIC).is_some_and(|topic| !topic.is_empty()) })
    }

    /// What to know before the first record is given up.
    pub(super) fn warning(&self, group: &str) -> Option<String> {
        let Self { max, has_letters } = self;
        let warning = || {
            format!(
                "group {group} has no dead-letter queue: a record whose work fails {max} times is given up for good. To keep \
                 such records: highwater group alter {group} --config {LETTERS_TOPIC}=dlq.{group}"
            )
        };
        (!has_letters && *max != UNKNOWN).then(warning)
    }

    /// What becomes of a record: one that is released after its last attempt does not come again.
    pub(super) fn outcome(&self, record: &SharedRecord, kind: AcknowledgeType) -> AcknowledgeType {
        match kind {
            AcknowledgeType::Release if record.delivery_count >= self.max => AcknowledgeType::Reject,
            kind => kind,
        }
    }
}
