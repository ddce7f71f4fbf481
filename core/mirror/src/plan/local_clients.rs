//! Protects the target's own applications from the source's ACLs on groups, transactional ids and the cluster.
//!
//! Such an ACL names no topic, so only the target's own grants show whom it would affect.

use super::acl_narrowing::is_administrative;
use super::acl_overlap::{enclosing, overrides, shares_user};
use super::follow::SyncDraft;
use super::format_name_list;
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::ownership::{AclOwner, TargetTopics, TopicOrigin};
use highwater_core::security::{Acl, Authorizer, Permission, ResourceType};
use highwater_core::sorted::SortedSet;

impl SyncDraft<'_> {
    /// Returns a finding if the new `grant` would make its user an administrator of topics that no mirror of the source
    /// has. An administrator can open any topic.
    pub(super) fn local_administrator_finding(
        &self,
        grant: &Acl,
        topics: &TargetTopics,
    ) -> Option<MirrorFinding> {
        let adds_access = is_administrative(grant)
            && Authorizer::from_config(self.context.static_config).is_some()
            && !self.is_open_to_everybody(grant);
        if !adds_access {
            return None;
        }
        let mut protected = topics.live_topics(self.image(), &self.mirror.cluster_id);
        protected.retain(|name| topics.is_of_earlier_stage(name));
        if topics.is_declared_standby() {
            protected.extend(topics.forgotten_promotions());
        } else {
            protected.extend(topics.names(TopicOrigin::Unrelated));
        }
        (!protected.is_empty()).then(|| {
            let sentence = format!(
                "This ACL is not copied, because its user could then administer {}, which this cluster controls: \
                 {grant}. `highwater acl allow` sets it here.",
                format_name_list(&protected)
            );
            MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls)
        })
    }

    /// Whether the target has no ACL on the resources of `acl`, and therefore allows everything on them.
    fn is_open_to_everybody(&self, acl: &Acl) -> bool {
        Authorizer::is_open_by_default(self.context.static_config)
            && enclosing(&self.image().security().acls, acl).next().is_none()
    }

    /// Whether the source's `denial` would take access away from a client that only the target serves.
    pub(super) fn may_block_local_client(
        &self,
        denial: &Acl,
        source_acls: &SortedSet<Acl>,
        topics: &TargetTopics,
    ) -> bool {
        if denial.resource_type == ResourceType::Topic
            || Authorizer::from_config(self.context.static_config).is_none()
        {
            return false;
        }
        self.may_block_client_of_retired_topic(denial, topics)
            || (!topics.is_declared_standby() && self.restricts_local_access(denial, source_acls, topics))
    }

    /// Whether `denial` applies to a user who has a grant for a failed-over topic that the source has deleted. The
    /// deletion may have been an accident, in which case that topic's clients now run in the target.
    fn may_block_client_of_retired_topic(&self, denial: &Acl, topics: &TargetTopics) -> bool {
        let is_grant_for_retired_topic = |acl: &Acl| {
            acl.permission == Permission::Allow
                && !topics.covered_by(acl, TopicOrigin::Retired).is_empty()
                && topics.owner(acl) == AclOwner::Target
        };
        denial.resource_type != ResourceType::Cluster
            && self
                .image()
                .security()
                .acls
                .iter()
                .any(|acl| shares_user(acl, denial) && is_grant_for_retired_topic(acl))
    }

    /// Whether `denial` overrides access that no mirror of this source has granted.
    fn restricts_local_access(
        &self,
        denial: &Acl,
        source_acls: &SortedSet<Acl>,
        topics: &TargetTopics,
    ) -> bool {
        let acls = &self.image().security().acls;
        let has_applications = topics.may_have_own_applications()
            || topics.names(TopicOrigin::Copied).any(|name| self.is_copied_without_acls(name));
        // Without applications of its own, the target has a grant of the source only for the source's clients.
        let is_local_grant = |acl: &&Acl| {
            acl.permission == Permission::Allow
                && !self.was_copied_from_source(acl)
                && (has_applications || !source_acls.contains(*acl))
        };
        (has_applications && self.is_open_to_everybody(denial))
            || acls.iter().filter(is_local_grant).any(|grant| overrides(denial, grant))
    }
}
