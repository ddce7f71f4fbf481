//! Keeps a source that has returned after a failover from granting access to the topics that have replaced its own.

use super::acl_access::AccessComparison;
use super::acl_narrowing::is_administrative;
use super::follow::SyncDraft;
use super::format_name_list;
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::ownership::TargetTopics;
use highwater_core::security::{Acl, ResourceType};
use highwater_core::sorted::SortedSet;

impl SyncDraft<'_> {
    /// Returns a finding if the new `grant` would open a failed-over topic that is in use, either directly or by making
    /// its user an administrator. The mirror withholds the source's revocations for such a topic, too.
    pub(super) fn failed_over_grant_finding(
        &self,
        grant: &Acl,
        source_acls: &SortedSet<Acl>,
        topics: &TargetTopics,
        access: &AccessComparison<'_>,
    ) -> Option<MirrorFinding> {
        let cluster_id = &self.mirror.cluster_id;
        let history = self.image().mirrors().history();
        let opens = |name: &str| match grant.resource_type {
            ResourceType::Topic => grant.covers_name(name) && access.would_open(grant, name, source_acls),
            _ => is_administrative(grant),
        };
        let mut opened = topics.live_topics(self.image(), cluster_id);
        opened.retain(|name| history.has_failed_over_name(cluster_id, name) && opens(name));
        (!opened.is_empty()).then(|| {
            let sentence = format!(
                "This ACL is not copied, because it would open {}, which failed over to this cluster: {grant}. \
                 `highwater acl allow` sets it here.",
                format_name_list(&opened)
            );
            MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls)
        })
    }
}
