//! Applies the revocation of a grant that covers topics of several stages.
//!
//! The clients of the promoted topics may still need such a grant, but it must not open the topics that are being
//! copied. The mirror therefore replaces a wildcard or prefixed grant with one grant for each topic that the target
//! controls. It limits a grant on the cluster to the operations that applications use, because an administrator can
//! open any topic.

use super::acls::narrow_to_topic;
use super::follow::SyncDraft;
use crate::ownership::{AclOwner, TargetTopics, TopicOrigin};
use highwater_core::security::{Acl, Operation, Permission, ResourceType};
use highwater_core::sorted::SortedSet;

/// The operations on the cluster that give no control over other users' topics.
const APPLICATION_OPERATIONS: [Operation; 4] =
    [Operation::Create, Operation::Describe, Operation::DescribeConfigs, Operation::IdempotentWrite];

/// Whether `acl` is a grant with which its user can change the access to any topic.
pub(super) fn is_administrative(acl: &Acl) -> bool {
    acl.permission == Permission::Allow && controls_administration(acl)
}

/// Whether `acl` allows or denies an operation with which a user can change the access to any topic.
pub(super) fn controls_administration(acl: &Acl) -> bool {
    acl.resource_type == ResourceType::Cluster
        && matches!(acl.operation, Operation::Alter | Operation::AlterConfigs | Operation::All)
}

/// Whether `acl` makes its user an administrator while the target has both promoted topics and copies.
fn administers_several_stages(acl: &Acl, topics: &TargetTopics) -> bool {
    is_administrative(acl) && topics.owner(acl) == AclOwner::Shared && topics.is_copying()
}

/// Returns the parts of an administrator's `grant` that an application may need.
fn application_grants(grant: &Acl) -> Vec<Acl> {
    if grant.operation != Operation::All {
        return Vec::new();
    }
    APPLICATION_OPERATIONS.map(|operation| Acl { operation, ..grant.clone() }).into()
}

/// Whether `acl` is a grant that covers promoted topics, and lets its user see or change a copy. Nobody can write to a
/// copy or create it, so a grant for only one of these operations can wait for the decision that `promote` requires.
pub(super) fn opens_several_stages(acl: &Acl, topics: &TargetTopics) -> bool {
    acl.permission == Permission::Allow
        && acl.resource_type == ResourceType::Topic
        && !matches!(acl.operation, Operation::Write | Operation::Create)
        && topics.owner(acl) == AclOwner::Shared
}

impl SyncDraft<'_> {
    /// Returns the grants that replace the copied grants which the source no longer has, and which are not `desired`.
    pub(super) fn narrowed_grants(
        &self,
        desired: &SortedSet<Acl>,
        excluded: &SortedSet<Acl>,
        topics: &TargetTopics,
    ) -> Vec<Acl> {
        self.copied_acls()
            .filter(|acl| !desired.contains(*acl) && !excluded.contains(*acl))
            .filter_map(|acl| self.narrow_grant(acl, topics))
            .flatten()
            .collect()
    }

    /// Returns the grants that replace the revoked `grant`, or `None` if it cannot be narrowed. The mirror never
    /// recreates a grant that an operator has deleted, so `grant` must stay if its replacement would need one.
    pub(super) fn narrow_grant(&self, grant: &Acl, topics: &TargetTopics) -> Option<Vec<Acl>> {
        let image = self.image();
        let acls = &image.security().acls;
        if !acls.contains(grant) || topics.unrelated_use(image, grant).is_some() {
            return None;
        }
        let parts = if opens_several_stages(grant, topics) {
            let origins = [TopicOrigin::Promoted, TopicOrigin::Retired, TopicOrigin::Unrelated];
            let names = origins.into_iter().flat_map(|origin| topics.covered_by(grant, origin));
            names
                .filter(|name| image.topic(name).is_some())
                .map(|name| narrow_to_topic(grant, name))
                .collect()
        } else if administers_several_stages(grant, topics) {
            application_grants(grant)
        } else {
            return None;
        };
        let missing = parts.into_iter().filter(|part| !acls.contains(part));
        missing.map(|part| (!self.was_deleted_here(&part)).then_some(part)).collect()
    }
}
