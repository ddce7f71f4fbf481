//! The features (KIP-584) that this release supports, and the levels that a new cluster finalizes.
//!
//! `metadata.version` names the Kafka version whose client-visible behaviour Highwater follows. Tools print it,
//! but Highwater's clients do not depend on it. The other features are advertised only once they are
//! implemented.

use crate::config::Roles;
use highwater_core::metadata::voting::OBSERVER_ONLY_FEATURE;
use highwater_core::metadata::{
    CHECKS_ACLS, DENIES_WITHOUT_ACL, FORMAT_FEATURE, FORMAT_NEWEST, FORMAT_REPLICA_HEALTH, FeatureRange,
    MetadataImage,
};
use highwater_core::security::Authorizer;
use highwater_protocol::BrokerFeatures;
use highwater_protocol::messages::{FinalizedFeatureKey, SupportedFeatureKey};

/// The `metadata.version` level that corresponds to Kafka's 4.3-IV0.
const METADATA_VERSION: i16 = 30;

/// The name of the feature that enables share groups (KIP-932), which need additional messages between brokers.
pub const SHARE_VERSION: &str = "share.version";

/// The name of the feature that enables transactions. Level 0 disables them, because older nodes do not write
/// transaction markers. At level 2, clients that support KIP-890 use a new producer epoch for each transaction.
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// The name of the feature that enables consumer groups (KIP-848). Older nodes skip the records of these
/// groups.
pub const GROUP_VERSION: &str = "group.version";

/// The name of the feature that enables streams groups (KIP-1071). Older nodes skip the records of these
/// groups.
pub const STREAMS_VERSION: &str = "streams.version";

/// The feature levels that a new cluster starts with. In an existing cluster, the operator raises the levels
/// once all nodes support them.
pub(crate) const FINALIZED: &[(&str, i16)] = &[
    ("metadata.version", METADATA_VERSION),
    (FORMAT_FEATURE, FORMAT_NEWEST),
    (SHARE_VERSION, 1),
    (TRANSACTION_VERSION, 2),
    (GROUP_VERSION, 1),
    (STREAMS_VERSION, 1),
];

/// The features that this release supports, as `(name, minimum level, maximum level)`.
const SUPPORTED: &[(&str, i16, i16)] = &[
    ("metadata.version", 7, METADATA_VERSION),
    (FORMAT_FEATURE, FORMAT_REPLICA_HEALTH, FORMAT_NEWEST),
    (SHARE_VERSION, 0, 1),
    (TRANSACTION_VERSION, 0, 2),
    (GROUP_VERSION, 0, 1),
    (STREAMS_VERSION, 0, 1),
];

/// Returns the feature ranges that this node announces to the controller. They include pseudo-features that
/// report whether the node is only an observer of the quorum, and how it checks ACLs.
pub fn supported(roles: Roles, authorizer: Option<&Authorizer>) -> Vec<FeatureRange> {
    let observer_feature = (!roles.controller).then_some((OBSERVER_ONLY_FEATURE, 0, 0));
    let is_closed = authorizer.is_some_and(|authorizer| !authorizer.allow_if_no_acl());
    let all = SUPPORTED
        .iter()
        .copied()
        .chain(observer_feature)
        .chain(authorizer.map(|_| (CHECKS_ACLS, 0, 0)))
        .chain(is_closed.then_some((DENIES_WITHOUT_ACL, 0, 0)));
    all.map(|(name, min, max)| FeatureRange { name: name.to_owned(), min, max }).collect()
}

/// Returns the supported and the finalized features for an ApiVersions response.
pub fn api_versions_features(image: &MetadataImage) -> BrokerFeatures {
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
    BrokerFeatures {
        supported: supported.collect(),
        finalized_epoch: image.offset().0,
        finalized: finalized.collect(),
    }
}
