//! Finds the copies that `allow.everyone.if.no.acl.found` opens to everybody in the target.

use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use highwater_core::metadata::{MetadataImage, PlanContext};
use highwater_core::security::{Authorizer, Resource};

/// The topics that a mirror still copies, and that the target's authorizer lets everybody use.
#[derive(Debug)]
pub struct OpenCopies(Vec<String>);

impl OpenCopies {
    /// Returns `None` if the mirror has no such topic.
    pub fn find(image: &MetadataImage, context: PlanContext<'_>, name: &str) -> Option<Self> {
        if !Authorizer::from_config(context.static_config)?.allow_if_no_acl() {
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
            super::format_name_list(&self.0)
        );
        MirrorFinding::new(FindingVerdict::Note, sentence).with_topics(&self.0)
    }
}
