//! The metadata about quorum membership: which nodes can be voters, and which are waiting to become voters
//! again. The voter set itself is stored in the quorum's own records.

use super::image::MetadataImage;
use super::records::{BrokerRegistration, ConfigResource, Record};
use crate::ids::BrokerId;

/// The name of the broker setting that marks a former voter that should rejoin the metadata quorum, for example
/// after its lost disk was replaced. The quorum cannot list one node twice, so between removing the old voter
/// and adding the new one, only this setting records that the node was a voter.
pub const REPLACING_SETTING: &str = "highwater.broker.replacing";

/// The feature name that a broker announces if it does not have the controller role.
pub const OBSERVER_ONLY_FEATURE: &str = "highwater.observes.only";

impl BrokerRegistration {
    /// Whether the node's roles allow it to be a voter in the metadata quorum.
    pub fn can_vote(&self) -> bool {
        self.features.iter().all(|feature| feature.name != OBSERVER_ONLY_FEATURE)
    }
}

impl MetadataImage {
    /// Whether node `id` is a former voter that should rejoin the quorum once it has caught up.
    pub fn is_pending_voter(&self, id: BrokerId) -> bool {
        let value = self.config(&ConfigResource::Broker(id)).get(REPLACING_SETTING);
        value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// Returns all former voters that are waiting to be added to the quorum again. See
    /// [`MetadataImage::is_pending_voter`].
    pub fn pending_voters(&self) -> impl Iterator<Item = BrokerId> {
        // The active controller calls this several times a second, so it skips the settings of topics and groups.
        let resources = self.configs.iter_from(&ConfigResource::Broker(BrokerId(0)));
        let configured = resources.map_while(|(resource, _)| match resource {
            ConfigResource::Broker(id) => Some(*id),
            _ => None,
        });
        configured.filter(|id| self.is_pending_voter(*id))
    }
}

/// Returns the record that marks node `id` to be added to the quorum again once it has caught up.
pub(crate) fn pending_voter_record(id: BrokerId) -> Record {
    replacing_record(id, Some("true".to_owned()))
}

/// Returns the record that marks node `id` as no longer waiting to become a voter again.
pub(crate) fn clear_pending_voter_record(id: BrokerId) -> Record {
    replacing_record(id, None)
}

fn replacing_record(id: BrokerId, value: Option<String>) -> Record {
    Record::Config { resource: ConfigResource::Broker(id), name: REPLACING_SETTING.to_owned(), value }
}
