//! Protects the permissions of consumers that have migrated to the target.
//!
//! Consumers migrate before the first promotion, while ACLs still follow the source. Operators then revoke
//! their access at the source so that they cannot return, and the mirror must not copy that change.

use super::follow::{Draft, RECORDS_MAX};
use highwater_core::coordinator::group::HeldGroup;
use highwater_core::metadata::{CopiedRule, MetadataImage, MirrorRecord, Record};
use highwater_core::security::{Acl, Operation, Permission, Resource, ResourceType};
use highwater_core::sorted::{SortedMap, SortedSet};

const EVERYBODY: &str = "User:*";

/// Plans the metadata records that persist which groups consume which of the mirror's topics in the target.
pub fn note_consumers(image: &MetadataImage, name: &str, held: &SortedMap<String, HeldGroup>) -> Vec<Record> {
    if image.mirrors().get(name).is_none() {
        return Vec::new();
    }
    let mut now = SortedSet::new();
    for group in held.values() {
        let topics = group.topics.iter().filter(|(_, topic)| topic.works_here);
        now.extend(topics.map(|(id, _)| CopiedRule::Consumer(group.id.clone(), *id)));
    }
    let noted = SortedSet::from_iter(
        image.mirrors().rules_of(name).filter(|rule| matches!(rule, CopiedRule::Consumer(..))).cloned(),
    );
    let changed = now.iter().chain(noted.iter()).filter(|rule| now.contains(*rule) != noted.contains(*rule));
    let record = |rule: &CopiedRule| {
        Record::Mirror(MirrorRecord::Rule(name.to_owned(), rule.clone(), now.contains(rule)))
    };
    changed.take(RECORDS_MAX).map(record).collect()
}

/// The (principal, resource type, resource name) triples of the groups and topics that migrated consumers may
/// need to read in the target. A principal is assumed to be a member of every group that it may read.
pub(super) struct Consumers(SortedSet<(String, ResourceType, String)>);

fn lets_read(acl: &Acl) -> bool {
    acl.permission == Permission::Allow && matches!(acl.operation, Operation::Read | Operation::All)
}

fn applies(acl: &Acl, (principal, kind, name): &(String, ResourceType, String)) -> bool {
    let is_for_principal = acl.principal == *principal || acl.principal == EVERYBODY;
    is_for_principal && acl.resource_type == *kind && acl.covers_name(name)
}

impl Consumers {
    pub(super) fn of(draft: &Draft<'_>) -> Self {
        let mut needs = SortedSet::new();
        for rule in draft.copied.iter().chain(draft.copied_by_siblings.iter()) {
            let CopiedRule::Consumer(group, id) = rule else { continue };
            let Some(topic) = draft.image().topic_by_id(*id) else { continue };
            let grants =
                draft.image().security().acls.of(Resource::group(group)).filter(|acl| lets_read(acl));
            for principal in grants.map(|acl| acl.principal.as_str()) {
                needs.insert((principal.to_owned(), ResourceType::Group, group.clone()));
                needs.insert((principal.to_owned(), ResourceType::Topic, topic.name.to_string()));
            }
        }
        Self(needs)
    }

    /// Whether a migrated consumer needs `grant` for read access that none of the `others` ACLs provides.
    pub(super) fn rely_on(&self, grant: &Acl, others: &SortedSet<Acl>) -> bool {
        let mut needs = self.0.iter().filter(|need| applies(grant, need));
        lets_read(grant)
            && needs.any(|need| !others.iter().any(|other| lets_read(other) && applies(other, need)))
    }

    /// Whether the deny ACL would block a migrated consumer.
    pub(super) fn are_hit_by(&self, denial: &Acl) -> bool {
        matches!(denial.operation, Operation::Read | Operation::Describe | Operation::All)
            && self.0.iter().any(|need| applies(denial, need))
    }
}
