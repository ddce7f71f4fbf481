//! The features (KIP-584) that this release supports.
//!
//! `metadata.version` names the Kafka version whose client-visible behaviour Highwater follows. Tools print it,
//! but Highwater's clients do not depend on it. The other features are advertised only once they are
//! implemented.

pub use crate::controller::features::{GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION};

use crate::config::{HTTP_LISTENER, HttpAccess, Roles, SCHEMAS_LISTENER};
use crate::controller::features::METADATA_VERSION;
use highwater_core::config::ConfigMap;
use highwater_core::metadata::voting::OBSERVER_ONLY_FEATURE;
use highwater_core::metadata::{
    CHECKS_ACLS, DENIES_WITHOUT_ACL, Endpoint, FORMAT_FEATURE, FORMAT_NEWEST, FORMAT_REPLICA_HEALTH,
    FeatureRange, MetadataImage,
};
use highwater_core::security::anonymous::{CHECKS_ANONYMOUS, HttpApi};
use highwater_core::security::{ANONYMOUS, Authorizer};
use highwater_protocol::BrokerFeatures;
use highwater_protocol::messages::{FinalizedFeatureKey, SupportedFeatureKey};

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

/// Returns the flags with which a broker announces how it restricts anonymous clients. `endpoints` are those of its
/// client listeners.
pub(super) fn anonymous_restrictions(fixed: &ConfigMap, endpoints: &[Endpoint]) -> Vec<FeatureRange> {
    let listeners = Vec::from_iter(endpoints.iter().map(|endpoint| endpoint.listener.clone()));
    let mut flags = Vec::new();
    for (api, port) in [(HttpApi::Records, HTTP_LISTENER), (HttpApi::Schemas, SCHEMAS_LISTENER)] {
        if HttpAccess::from_config(fixed, port, listeners.clone()).requires_authentication(fixed) {
            flags.push(api.authentication_flag());
        }
    }
    if Authorizer::from_config(fixed).is_some_and(|authorizer| !authorizer.is_super_user(ANONYMOUS)) {
        flags.push(CHECKS_ANONYMOUS);
    }
    flags.into_iter().map(|name| FeatureRange { name: name.to_owned(), min: 0, max: 0 }).collect()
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
