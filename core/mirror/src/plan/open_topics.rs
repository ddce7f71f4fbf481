//! Handles a target with `allow.everyone.if.no.acl.found`, which opens every resource without ACLs to everybody. There, a
//! resource's first grant locks all other users out. `AclGuard` handles the removal of its last one.

use super::acl_overlap::enclosing;
use super::acls::is_fence;
use super::follow::SyncDraft;
use super::format_name_list;
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::ownership::{TargetTopics, TopicOrigin};
use highwater_core::metadata::{MetadataImage, PlanContext};
use highwater_core::security::{Acl, Authorizer, PatternType, Resource, ResourceType, WILDCARD};
use highwater_core::sorted::SortedSet;

/// The topics that a mirror still copies, and that the target's authorizer lets everybody use.
#[derive(Debug)]
pub struct OpenCopies(Vec<String>);

impl OpenCopies {
    /// Returns `None` if the mirror has no such topic.
    pub fn find(image: &MetadataImage, context: PlanContext<'_>, name: &str) -> Option<Self> {
        if !Authorizer::is_open_by_default(context.static_config) {
            return None;
        }
        let acls = &image.security().acls;
        let mut topics = super::mirrored_topics(image, name);
        topics.retain(|(topic, copy)| {
            !copy.phase.is_writable() && acls.for_resource(Resource::topic(&topic.name)).next().is_none()
        });
        (!topics.is_empty()).then(|| Self(topics.iter().map(|(topic, _)| topic.name.to_string()).collect()))
    }

    /// Returns the finding for a source that denies access to topics without ACLs.
    pub fn closed_source_finding(&self) -> MirrorFinding {
        self.finding("The source does not allow that").needing(Decision::Acls)
    }

    /// Returns the finding for a source that does not reveal how it treats topics without ACLs.
    pub fn unknown_source_finding(&self) -> MirrorFinding {
        self.finding("The source does not reveal whether it allows that")
    }

    fn finding(&self, comparison: &str) -> MirrorFinding {
        let sentence = format!(
            "This cluster has allow.everyone.if.no.acl.found=true, so everybody can use these topics without ACLs: {}. \
             {comparison}. `highwater acl allow` restricts a topic to the users that you name.",
            format_name_list(&self.0)
        );
        MirrorFinding::new(FindingVerdict::Note, sentence).with_topics(&self.0)
    }
}

impl SyncDraft<'_> {
    /// Asks for a decision about the copies, and the cluster itself, that everybody may use because an operator has
    /// excluded or deleted all of the ACLs that protect them at the source.
    pub(super) fn report_opened_resources(
        &mut self,
        source_acls: &SortedSet<Acl>,
        excluded: &SortedSet<Acl>,
        topics: &TargetTopics,
    ) {
        if !Authorizer::is_open_by_default(self.context.static_config) || !topics.is_copying() {
            return;
        }
        let image = self.image().clone();
        let acls = &image.security().acls;
        let deleted =
            source_acls.iter().filter(|acl| !acls.contains(acl) && self.was_copied_from_source(acl));
        let missing = Vec::from_iter(excluded.iter().chain(deleted).filter(|acl| !is_fence(acl)));
        let covered =
            SortedSet::from_iter(missing.iter().flat_map(|acl| topics.covered_by(acl, TopicOrigin::Copied)));
        let open = Vec::from_iter(
            covered.into_iter().filter(|name| acls.for_resource(Resource::topic(name)).next().is_none()),
        );
        let is_cluster_open = missing
            .iter()
            .any(|acl| acl.resource_type == ResourceType::Cluster && enclosing(acls, acl).next().is_none());
        let finding = |resources: &str| {
            let sentence = format!(
                "The source's ACLs on {resources} are excluded or deleted here, and this cluster has \
                 allow.everyone.if.no.acl.found=true, so everybody has all permissions on it. Name its users with \
                 `highwater acl allow`."
            );
            MirrorFinding::new(FindingVerdict::Note, sentence)
        };
        let for_topics = open.iter().map(|name| finding(&format!("the topic {name}")).with_topics([name]));
        let findings = for_topics.chain(is_cluster_open.then(|| finding("the cluster")));
        self.findings.extend(findings.map(|it| it.needing(Decision::Acls)));
    }

    /// Returns a finding if the new `grant` may lock out the clients of a promoted topic that has no ACLs. Their groups and
    /// transactional ids are unknown, so any name, prefix or wildcard may cover them.
    pub(super) fn lockout_finding(&self, grant: &Acl, topics: &TargetTopics) -> Option<MirrorFinding> {
        if !Authorizer::is_open_by_default(self.context.static_config) {
            return None;
        }
        let acls = &self.image().security().acls;
        let mut open = topics.live_topics(self.image(), &self.mirror.cluster_id);
        open.retain(|name| acls.for_resource(Resource::topic(name)).next().is_none());
        let may_lock_out = match grant.resource_type {
            ResourceType::Topic => {
                open.retain(|name| grant.covers_name(name));
                true
            }
            ResourceType::Group | ResourceType::TransactionalId => {
                let is_on_pattern = |acl: &Acl| {
                    acl.resource_type == grant.resource_type
                        && acl.pattern == grant.pattern
                        && acl.name == grant.name
                };
                let covers_many = grant.pattern != PatternType::Literal || grant.name == WILDCARD;
                if covers_many {
                    !acls.iter().any(is_on_pattern)
                } else {
                    enclosing(acls, grant).next().is_none()
                }
            }
            _ => false,
        };
        (may_lock_out && !open.is_empty()).then(|| {
            let sentence = format!(
                "This ACL is not copied, because the clients of {} rely on allow.everyone.if.no.acl.found, and it could lock \
                 them out: {grant}. Give those clients their own ACLs with `highwater acl allow`, and then set this one.",
                format_name_list(&open)
            );
            MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls)
        })
    }
}
