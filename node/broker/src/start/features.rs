//! The features of KIP-584 that this release knows, and their finalized levels.
//!
//! `metadata.version` names the level of Kafka whose clients' behaviour we follow; tools print it, clients of ours do
//! not depend on it. The others are told once they are implemented.

use crate::config::Roles;
use highwater_core::metadata::voting::OBSERVES_ONLY;
use highwater_core::metadata::{
    CHECKS_ACLS, FORMAT_FEATURE, FORMAT_NEWEST, FORMAT_REPLICA_HEALTH, FeatureRange, MetadataImage,
};
use highwater_protocol::Features;
use highwater_protocol::messages::{FinalizedFeatureKey, SupportedFeatureKey};

/// Kafka's 4.3-IV0.
const METADATA_VERSION: i16 = 30;

/// The feature of share groups (KIP-932), which brokers speak about with each other.
pub const SHARE_VERSION: &str = "share.version";

/// The feature of transactions. At level 0 there are none, because older nodes write no markers. At level 2 clients that can
/// take a new epoch for each transaction (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// The feature of consumer groups (KIP-848), whose records older nodes pass over.
pub const GROUP_VERSION: &str = "group.version";

/// The same for streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";

/// What a new cluster begins with. One that is there is given newer levels by its operator, once all its nodes know them.
pub(crate) const FINALIZED: &[(&str, i16)] = &[
    ("metadata.version", METADATA_VERSION),
    (FORMAT_FEATURE, FORMAT_NEWEST),
    (SHARE_VERSION, 1),
    (TRANSACTION_VERSION, 2),
    (GROUP_VERSION, 1),
    (STREAMS_VERSION, 1),
];

/// The range of each feature that this release can serve.
const SUPPORTED: &[(&str, i16, i16)] = &[
    ("metadata.version", 7, METADATA_VERSION),
    (FORMAT_FEATURE, FORMAT_REPLICA_HEALTH, FORMAT_NEWEST),
    (SHARE_VERSION, 0, 1),
    (TRANSACTION_VERSION, 0, 2),
    (GROUP_VERSION, 0, 1),
    (STREAMS_VERSION, 0, 1),
];

/// What this node can serve, as it announces itself to the controller.
pub fn supported(roles: Roles, checks_acls: bool) -> Vec<FeatureRange> {
    let observes = (!roles.controller).then_some((OBSERVES_ONLY, 0, 0));
    let all = SUPPORTED.iter().copied().chain(observes).chain(checks_acls.then_some((CHECKS_ACLS, 0, 0)));
    all.map(|(name, min, max)| FeatureRange { name: name.to_owned(), min, max }).collect()
}

/// What ApiVersions tells.
pub fn of(image: &MetadataImage) -> Features {
    let supported = SUPPORTED.iter().map(|(name, min, max)| SupportedFeatureKey {
        name: (*name).to_owned(),
        min_version: *min,
        max_version: *max,
    });
    let finalized = image.features().map(|(name, level)| FinalizedFeatureKey {
        name: name.to_owned(),
        max_version_level: level,
        min_version_level: level,
    });
    Features {
        supported: supported.collect(),
        finalized_epoch: image.offset().0,
        finalized: finalized.collect(),
    }
}
