//! Protects the permissions of consumers that have migrated to the target.
//!
//! Consumers migrate before the first promotion, while ACLs still follow the source. Operators then revoke
//! their access at the source so that they cannot return, and the mirror must not copy that change.

use super::acls::narrow_to_topic;
use super::follow::{RECORDS_MAX, SyncDraft};
use highwater_core::coordinator::group::MirroredGroupStatus;
use highwater_core::metadata::{CopiedRule, MetadataImage, MirrorRecord, Record, SavedOffsetsState};
use highwater_core::security::{Acl, Operation, PatternType, Permission, Resource, ResourceType, WILDCARD};
use highwater_core::sorted::{SortedMap, SortedSet};

pub(super) const WILDCARD_PRINCIPAL: &str = "User:*";

/// Plans the metadata records that persist which groups consume which of the mirror's topics in the target, so
/// that the mirror does not copy ACL changes that would lock these consumers out, or a shorter retention. Returns at most `RECORDS_MAX`
/// records per call.
pub fn record_consumers(
    image: &MetadataImage,
    name: &str,
    target_groups: &SortedMap<String, MirroredGroupStatus>,
) -> Vec<Record> {
    if image.mirrors().get(name).is_none() {
        return Vec::new();
    }
    let mut current = SortedSet::new();
    for group in target_groups.values() {
        let topics = group.topics.iter().filter(|(_, topic)| topic.is_active_locally);
        current.extend(topics.map(|(id, _)| CopiedRule::Consumer(group.id.clone(), *id)));
    }
    let persisted = SortedSet::from_iter(
        image.mirrors().rules_of(name).filter(|rule| matches!(rule, CopiedRule::Consumer(..))).cloned(),
    );
    let changed = current
        .iter()
        .chain(persisted.iter())
        .filter(|rule| current.contains(*rule) != persisted.contains(*rule));
    let record = |rule: &CopiedRule| {
        Record::Mirror(MirrorRecord::Rule(name.to_owned(), rule.clone(), current.contains(rule)))
    };
    changed.take(RECORDS_MAX).map(record).collect()
}

/// The (principal, resource type, resource name) triples of the groups and topics that migrated consumers may
/// need to read in the target. Coordinators do not store principals, so a group is attributed to the principals
/// whose ACLs name it most specifically.
#[derive(Default)]
pub(super) struct MigratedConsumers {
    needs: SortedSet<(String, ResourceType, String)>,
    /// The part of `needs` whose principal has an ACL for the group's exact name, or is the only candidate.
    attributed: SortedSet<(String, ResourceType, String)>,
    /// The part of `needs` that does not stem from a deleted copy, whose consumers may have been a trial.
    confirmed: SortedSet<(String, ResourceType, String)>,
    /// The part of `needs` that stems from an existing topic, which a consumer may be reading now. Only these are
    /// spared by the source's blocks. No consumer runs in a deleted copy, so a new copy starts with the source's ACLs.
    current: SortedSet<(String, ResourceType, String)>,
}

/// The `specificity` of an ACL that names exactly one resource.
const EXACT_NAME: usize = usize::MAX;

/// Ranks an ACL's pattern: the wildcard, then prefixes by length, then an exact name.
fn specificity(acl: &Acl) -> usize {
    match acl.pattern {
        PatternType::Literal if acl.name == WILDCARD => 0,
        PatternType::Literal => EXACT_NAME,
        _ => acl.name.len(),
    }
}

fn is_read_grant(acl: &Acl) -> bool {
    acl.permission == Permission::Allow && matches!(acl.operation, Operation::Read | Operation::All)
}

fn applies_to(acl: &Acl, (principal, resource_type, name): &(String, ResourceType, String)) -> bool {
    let is_for_principal = acl.principal == *principal || acl.principal == WILDCARD_PRINCIPAL;
    is_for_principal && acl.resource_type == *resource_type && acl.covers_name(name)
}

/// Returns the (group, topic name) pairs of the migrated consumers, including those whose copy was deleted.
fn consumed_topics<'a>(draft: &'a SyncDraft<'_>) -> SortedSet<(&'a str, &'a str)> {
    let mut consumed = SortedSet::new();
    for rule in draft.copied_rules.iter().chain(draft.copied_by_siblings.iter()) {
        let CopiedRule::Consumer(group, id) = rule else { continue };
        consumed.extend(draft.image().topic_by_id(*id).map(|topic| (group.as_str(), &*topic.name)));
    }
    for (key, saved) in draft.image().mirrors().history().target_offsets() {
        if key.cluster_id == draft.mirror.cluster_id && saved.state != SavedOffsetsState::GroupReturned {
            consumed.insert((key.group.as_str(), saved.topic.as_str()));
        }
    }
    consumed
}

/// Returns the (group, topic name) pairs that stem from deleted copies, in topics that are not writable yet.
/// Restored offsets make a group look active in the new copy, even if it has never run there.
fn possible_trials<'a>(draft: &'a SyncDraft<'_>) -> SortedSet<(&'a str, &'a str)> {
    let image = draft.image();
    let entries = image.mirrors().history().target_offsets().filter(|(key, saved)| {
        key.cluster_id == draft.mirror.cluster_id
            && !matches!(saved.state, SavedOffsetsState::GroupReturned | SavedOffsetsState::GroupActive)
            && image.topic(&saved.topic).is_none_or(|topic| image.mirrors().role_of(topic.id).is_some())
    });
    entries.map(|(key, saved)| (key.group.as_str(), saved.topic.as_str())).collect()
}

impl MigratedConsumers {
    pub(super) fn new(draft: &SyncDraft<'_>) -> Self {
        let mut needs = SortedSet::new();
        let mut attributed = SortedSet::new();
        let mut confirmed = SortedSet::new();
        let mut current = SortedSet::new();
        let trials = possible_trials(draft);
        for (group, topic) in consumed_topics(draft) {
            let grants = draft
                .image()
                .security()
                .acls
                .for_resource(Resource::group(group))
                .filter(|acl| is_read_grant(acl));
            let grants = Vec::from_iter(grants);
            let highest = grants.iter().map(|acl| specificity(acl)).max();
            let closest = grants.iter().filter(|acl| Some(specificity(acl)) == highest);
            let principals = SortedSet::from_iter(closest.map(|acl| &acl.principal));
            for &principal in &principals {
                let resources = [
                    (principal.clone(), ResourceType::Group, group.to_owned()),
                    (principal.clone(), ResourceType::Topic, topic.to_owned()),
                ];
                if highest == Some(EXACT_NAME) || principals.len() == 1 {
                    attributed.extend(resources.clone());
                }
                if !trials.contains(&(group, topic)) {
                    confirmed.extend(resources.clone());
                }
                if draft.image().topic(topic).is_some() {
                    current.extend(resources.clone());
                }
                needs.extend(resources);
            }
        }
        Self { needs, attributed, confirmed, current }
    }

    /// Whether `acl` decides about the access of a consumer that has read an existing or a deleted copy.
    pub(super) fn is_any_affected_by(&self, acl: &Acl) -> bool {
        matches!(acl.operation, Operation::Read | Operation::All)
            && self.needs.iter().any(|need| applies_to(acl, need))
    }

    /// Whether a consumer needs `grant` for another reason than its offsets from a deleted copy.
    pub(super) fn is_grant_confirmed(&self, grant: &Acl) -> bool {
        self.confirmed.iter().any(|need| applies_to(grant, need))
    }

    /// Whether the ACLs identify the principal of `grant` as a migrated consumer, and not just as a candidate.
    pub(super) fn is_grant_attributed(&self, grant: &Acl) -> bool {
        self.attributed.iter().any(|need| applies_to(grant, need))
    }

    /// Returns the parts of `grant` that give migrated consumers read access which none of the ACLs in `others` provides.
    ///
    /// If the need is only a guess, a grant on topics shrinks to the consumed ones, so that it opens no later topic. A
    /// grant on groups keeps its pattern, because an exact name would attribute the group to its principal.
    pub(super) fn needed_parts(&self, grant: &Acl, others: &SortedSet<Acl>) -> SortedSet<Acl> {
        if !is_read_grant(grant) {
            return SortedSet::new();
        }
        let is_provided = |need| others.iter().any(|other| is_read_grant(other) && applies_to(other, need));
        let needs = self.current.iter().filter(|need| applies_to(grant, need) && !is_provided(need));
        let read = Acl { operation: Operation::Read, ..grant.clone() };
        let is_certain = self.is_grant_attributed(grant) && self.is_grant_confirmed(grant);
        let keeps_pattern = is_certain || grant.resource_type != ResourceType::Topic;
        needs
            .map(|(_, _, name)| if keeps_pattern { read.clone() } else { narrow_to_topic(&read, name) })
            .collect()
    }

    /// Whether the deny ACL would prevent a consumer that has migrated to the target from reading its group or
    /// topics.
    pub(super) fn is_any_blocked_by(&self, denial: &Acl) -> bool {
        matches!(denial.operation, Operation::Read | Operation::Describe | Operation::All)
            && self.current.iter().any(|need| applies_to(denial, need))
    }
}
