//! Keeps the source's ACL changes from opening an *orphan*: a copy whose original the source has deleted, recreated or
//! hidden.
//!
//! ACLs name topics, so the source's later ACLs say nothing about the records of an orphan. Removing a denial together with
//! its topic, or giving the name to another team, exposes nothing at the source, and must expose nothing in the target.

use super::acls::{is_fence, narrow_to_topic};
use super::follow::SyncDraft;
use crate::catalog::SourceCatalog;
use crate::finding::{FindingVerdict, MirrorFinding};
use highwater_core::ids::TopicId;
use highwater_core::metadata::{MetadataImage, MirrorStop, Topic};
use highwater_core::security::{Acl, Permission, ResourceType};
use highwater_core::sorted::SortedSet;

/// The names of the orphans of one source.
#[derive(Debug, Default)]
pub(super) struct Orphans(SortedSet<String>);

impl Orphans {
    /// Finds the orphans of the source whose `catalog` the mirror `name` has read.
    pub(super) fn find(image: &MetadataImage, name: &str, catalog: &SourceCatalog) -> Self {
        let mirrors = image.mirrors();
        let is_orphan = |topic: &&Topic| match mirrors.topic(topic.id).filter(|it| !it.phase.is_writable()) {
            Some(copy) if copy.mirror == name => catalog
                .topic(&topic.name)
                .is_none_or(|original| original.id != copy.source_id && copy.source_id != TopicId::ZERO),
            // The catalog need not list the topics of another mirror.
            Some(copy) => {
                let has_same_source =
                    mirrors.get(&copy.mirror).is_some_and(|it| it.cluster_id == catalog.cluster_id);
                let stops = mirrors.stopped_partitions(topic.id);
                has_same_source
                    && stops
                        .iter()
                        .any(|(_, stop)| matches!(stop, MirrorStop::Deleted | MirrorStop::Recreated))
            }
            None => mirrors.history().has_retired_name(&catalog.cluster_id, &topic.name),
        };
        Self(
            image
                .topics()
                .map(|topic| &**topic)
                .filter(is_orphan)
                .map(|topic| topic.name.to_string())
                .collect(),
        )
    }

    /// Iterates over the orphans to which `acl` applies.
    pub(super) fn covered_by<'a>(&'a self, acl: &'a Acl) -> impl Iterator<Item = &'a str> {
        let is_covered = |name: &&str| acl.resource_type == ResourceType::Topic && acl.covers_name(name);
        self.0.iter().map(String::as_str).filter(is_covered)
    }
}

impl SyncDraft<'_> {
    /// Returns the denials that orphans need in place of the copied ones that are no longer `desired`. Each names one
    /// orphan, and ends once that topic is deleted or copied again.
    pub(super) fn orphan_denials(&mut self, desired: &SortedSet<Acl>) -> SortedSet<Acl> {
        let acls = &self.image().security().acls;
        let is_ending_denial = |acl: &&Acl| {
            acl.permission == Permission::Deny
                && !is_fence(acl)
                && !desired.contains(*acl)
                && acls.contains(acl)
        };
        let mut denials = SortedSet::new();
        for denial in self.copied_acls().filter(is_ending_denial) {
            denials.extend(self.orphans.covered_by(denial).map(|name| narrow_to_topic(denial, name)));
        }
        for name in SortedSet::from_iter(denials.iter().map(|denial| &denial.name)) {
            let text = "the source's ACLs no longer describe these records, so Deny ACLs here keep them closed to the \
                        users who could not use them before. `highwater acl remove` lifts a denial.";
            self.findings.push(MirrorFinding::for_topic(FindingVerdict::Note, name, text));
        }
        denials
    }
}
