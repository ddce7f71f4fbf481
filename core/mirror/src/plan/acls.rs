//! Plans which of the source's ACLs the target copies.
//!
//! Operators migrate producers by denying their writes at the source. Such an ACL must not block the producers
//! in the target, but a deny ACL that was always part of the source's policy must be copied. An ACL that denies
//! writes is therefore copied only before the topics that it covers; any other is reported as a finding
//! instead. Likewise, an ACL that allows writes stays in the target when the source removes it. This is
//! harmless while only the mirror writes to those topics.

use super::consumers::Consumers;
use super::follow::Draft;
use super::listed;
use crate::finding::{Finding, Verdict};
use highwater_core::metadata::{CopiedRule, MetadataImage, Record};
use highwater_core::security::{
    Acl, Authorizer, Operation, Pattern, Permission, Resource, ResourceType, SecurityRecord, WILDCARD,
};
use highwater_core::sorted::{SortedMap, SortedSet};

/// The operations that remain denied when an ACL that denies all operations on a topic is copied without
/// blocking producers.
const ALL_BUT_WRITING: [Operation; 6] = [
    Operation::Read,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];

/// How a topic in the target relates to the mirror's source cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Copied,
    Promoted,
    /// The topic does not belong to any mirror of this source cluster.
    Unrelated,
}

/// The origin of each non-internal topic in the target, by topic name.
struct Topics(SortedMap<String, Kind>);

impl Topics {
    fn of(image: &MetadataImage, source_id: &str) -> Self {
        let mirrors = image.mirrors();
        let kind = |id| {
            let is_of_source =
                |name: &str| mirrors.get(name).is_some_and(|mirror| mirror.cluster_id == source_id);
            match mirrors.topic(id).filter(|copy| is_of_source(&copy.mirror)) {
                Some(copy) if copy.phase.is_own() => Kind::Promoted,
                Some(_) => Kind::Copied,
                None => Kind::Unrelated,
            }
        };
        let topics = image.topics().filter(|topic| !topic.is_internal());
        Self(topics.map(|topic| (topic.name.to_string(), kind(topic.id))).collect())
    }

    /// Returns the names of the topics with the given origin that `acl` applies to.
    fn covered(&self, acl: &Acl, kind: Kind) -> Vec<&str> {
        if acl.resource_type != ResourceType::Topic {
            return Vec::new();
        }
        let first = if acl.pattern == Pattern::Literal && acl.name == WILDCARD { "" } else { &acl.name };
        let covered = self.0.range(first.to_owned()..).take_while(|(name, _)| acl.covers_name(name));
        covered.filter(|(_, its_kind)| **its_kind == kind).map(|(name, _)| name.as_str()).collect()
    }
}

fn denies_writes(acl: &Acl) -> bool {
    let is_of_writers = match acl.resource_type {
        ResourceType::Topic | ResourceType::TransactionalId => {
            matches!(acl.operation, Operation::Write | Operation::All)
        }
        _ => acl.operation == Operation::IdempotentWrite,
    };
    acl.permission == Permission::Deny && is_of_writers
}

fn lets_write(acl: &Acl) -> bool {
    acl.permission == Permission::Allow && matches!(acl.operation, Operation::Write | Operation::All)
}

fn is_for_everybody(acl: &Acl) -> bool {
    acl.principal.strip_prefix("User:") == Some(WILDCARD) && acl.host == WILDCARD
}

/// Whether the ACL denies writes to all users and hosts, like the ACL that `promote --fence` creates.
fn is_fence(acl: &Acl) -> bool {
    denies_writes(acl) && is_for_everybody(acl)
}

impl Draft<'_> {
    /// Plans the ACL changes that make the target follow the source. An ACL that was created in the target
    /// stays, and a copied ACL that was deleted in the target is not recreated.
    pub(super) fn follow_acls(&mut self, at_source: &SortedSet<Acl>, excluded: &SortedSet<Acl>) {
        let image = self.image().clone();
        let topics = Topics::of(&image, &self.mirror.cluster_id);
        let consumers = Consumers::of(self);
        let mut wanted = self.wanted_acls(at_source, &topics, &consumers);
        if !self.only_adds {
            wanted.extend(self.kept_grants(at_source, excluded, &topics, &consumers));
        }
        let is_here = |acl: &Acl| image.security().acls.contains(acl);
        // Excluding a deny ACL must not silently widen any user's permissions.
        for acl in excluded.iter().filter(|acl| acl.permission == Permission::Deny && is_here(acl)) {
            if self.has_brought(acl) {
                let sentence = format!(
                    "This ACL was copied before it was excluded, and stays until `highwater acl remove`: {acl}."
                );
                self.findings.push(Finding::new(Verdict::Note, sentence));
                wanted.insert(acl.clone());
            }
        }
        let (deleted, mut new): (Vec<_>, Vec<_>) =
            wanted.iter().filter(|acl| !is_here(acl)).partition(|acl| self.has_brought(acl));
        // Deny ACLs are created before the allow ACLs that they restrict.
        new.sort_by_key(|acl| acl.permission as i8);
        let brought = self
            .copied
            .iter()
            .filter_map(|rule| if let CopiedRule::Acl(acl) = rule { Some(acl) } else { None });
        let gone = Vec::from_iter(brought.filter(|acl| !wanted.contains(*acl)).cloned());

        for acl in deleted {
            self.findings.push(Finding::new(Verdict::Excluded, format!("This ACL was deleted here: {acl}.")));
        }
        let mut changes = Vec::from_iter(new.into_iter().map(|acl| (acl.clone(), true)));
        if self.only_adds {
            let kept = gone.iter().filter(|acl| is_here(acl));
            let sentence = |acl| {
                format!(
                    "The source has removed this ACL since the first promotion, and it stays here: {acl}."
                )
            };
            self.findings.extend(kept.map(|acl| Finding::new(Verdict::Note, sentence(acl))));
        } else {
            changes.extend(gone.into_iter().map(|acl| (acl, false)));
        }
        self.change_acls(changes);
        self.note_reach(&wanted, &topics);
        self.note_own_acls(at_source, &topics);
    }

    /// Adds a finding for each ACL that applies to copied topics but exists only in the target. Such an ACL may
    /// remain from a deleted mirror or an earlier `--fence`.
    fn note_own_acls(&mut self, at_source: &SortedSet<Acl>, topics: &Topics) {
        let image = self.image().clone();
        for acl in image.security().acls.iter().filter(|acl| !at_source.contains(*acl)) {
            let covered = topics.covered(acl, Kind::Copied);
            if covered.is_empty() || self.has_brought(acl) {
                continue;
            }
            let (verdict, effect) = if is_fence(acl) && Authorizer::of(self.context.fixed).is_some() {
                (Verdict::Differs, "will shut all producers out here")
            } else {
                (Verdict::Note, "applies to copied topics")
            };
            let sentence = format!(
                "This ACL {effect}, and does not follow the source: {acl}. `highwater acl remove` ends it."
            );
            self.findings.push(Finding::new(verdict, sentence).about(covered));
        }
    }

    /// Returns the allow ACLs that stay in the target although the source removed them, because a producer of a
    /// copied topic or a migrated consumer needs them. Adds a finding for each.
    fn kept_grants(
        &mut self,
        at_source: &SortedSet<Acl>,
        excluded: &SortedSet<Acl>,
        topics: &Topics,
        consumers: &Consumers,
    ) -> Vec<Acl> {
        let mut kept = Vec::new();
        for rule in &self.copied {
            let CopiedRule::Acl(acl) = rule else { continue };
            let is_removed = !at_source.contains(acl)
                && !excluded.contains(acl)
                && self.image().security().acls.contains(acl);
            if is_removed && consumers.rely_on(acl, at_source) {
                kept.push(Acl { operation: Operation::Read, ..acl.clone() });
            }
            if !is_removed || !lets_write(acl) {
                continue;
            }
            let is_for_writer = |other: &&Acl| other.principal == acl.principal || is_for_everybody(other);
            let grants = Vec::from_iter(
                at_source
                    .iter()
                    .filter(|it| lets_write(it) && it.resource_type == acl.resource_type)
                    .filter(is_for_writer),
            );
            let is_shut_out = |name: &str| !grants.iter().any(|grant| grant.covers_name(name));
            let shuts_out = match acl.resource_type {
                ResourceType::Topic => topics.covered(acl, Kind::Copied).into_iter().any(is_shut_out),
                ResourceType::TransactionalId => is_shut_out(&acl.name),
                _ => false,
            };
            if shuts_out {
                kept.push(Acl { operation: Operation::Write, ..acl.clone() });
            }
        }
        let sentence = |acl: &Acl| {
            let client = if acl.operation == Operation::Read { "consumer" } else { "producer" };
            format!(
                "The source has removed this ACL, and it stays here so that the {client} can move: {acl}. `highwater acl remove` ends that."
            )
        };
        self.findings.extend(kept.iter().map(|acl| Finding::new(Verdict::Note, sentence(acl))));
        kept
    }

    fn has_brought(&self, acl: &Acl) -> bool {
        self.copied.contains(&CopiedRule::Acl(acl.clone()))
    }

    fn change_acls(&mut self, changes: Vec<(Acl, bool)>) {
        if self.mirror.is_paused && !changes.is_empty() {
            return self
                .findings
                .push(Finding::new(Verdict::Differs, self.while_paused("The source has other ACLs")));
        }
        for (acl, is_there) in changes {
            if self.is_full() {
                break;
            }
            let rule = CopiedRule::Acl(acl.clone());
            // The ACL is still recorded as copied, so that it stays deleted after the other mirror is deleted.
            let was_removed_here = is_there && self.copied_by_siblings.contains(&rule);
            if !was_removed_here {
                self.records.push(Record::Security(SecurityRecord::Acl(acl, is_there)));
            }
            self.records.push(self.rule_record(rule, is_there));
        }
    }

    /// Returns the source's ACLs without the deny ACLs that would block applications in the target. Adds a
    /// finding for each omitted ACL.
    fn wanted_acls(
        &mut self,
        at_source: &SortedSet<Acl>,
        topics: &Topics,
        consumers: &Consumers,
    ) -> SortedSet<Acl> {
        let image = self.image().clone();
        let is_known = |acl: &Acl| image.security().acls.contains(acl) || self.has_brought(acl);
        // If this is the first copy of the allow ACLs, the deny ACLs are assumed to be as old as they are.
        let is_first_copy = !self.copied.iter().any(|rule| matches!(rule, CopiedRule::Acl(_)))
            && at_source.iter().any(|acl| acl.permission == Permission::Allow && !is_known(acl));
        let (mut wanted, mut findings) = (SortedSet::new(), Vec::new());
        for acl in at_source {
            let is_settled = is_known(acl) && !(is_fence(acl) && self.has_brought(acl) && !self.only_adds);
            if acl.permission == Permission::Allow || is_settled {
                wanted.insert(acl.clone());
                continue;
            }
            let (parts, finding) = self.weigh_denial(acl, topics, consumers, is_first_copy);
            wanted.extend(parts);
            findings.extend(finding);
        }
        self.findings.extend(findings);
        wanted
    }

    /// Decides how much of a deny ACL to copy to the target. Returns the ACLs to create, and a finding if the
    /// ACL is not copied in full.
    fn weigh_denial(
        &self,
        acl: &Acl,
        topics: &Topics,
        consumers: &Consumers,
        is_first_copy: bool,
    ) -> (Vec<Acl>, Option<Finding>) {
        let [copied, promoted, unrelated] =
            [Kind::Copied, Kind::Promoted, Kind::Unrelated].map(|kind| topics.covered(acl, kind));
        let is_of_topics = acl.resource_type == ResourceType::Topic;
        let hits_consumers = consumers.are_hit_by(acl);
        let hits_applications = hits_consumers
            || if is_of_topics { !promoted.is_empty() || !unrelated.is_empty() } else { self.only_adds };
        let is_late = !is_first_copy && if is_of_topics { !copied.is_empty() } else { !topics.0.is_empty() };
        let may_be_fence = is_fence(acl) || (denies_writes(acl) && is_late && unrelated.is_empty());
        if !hits_applications && !may_be_fence {
            return (vec![acl.clone()], None);
        }
        let parts = ALL_BUT_WRITING.iter().filter(|_| is_of_topics && acl.operation == Operation::All);
        let parts = parts.map(|operation| Acl { operation: *operation, ..acl.clone() });
        let parts = Vec::from_iter(parts.filter(|part| !hits_applications || self.has_brought(part)));
        let way_out = format!(
            "`highwater acl deny` sets it here, and `highwater mirror create {} --exclude-acls` leaves it out",
            self.name
        );
        let is_plain_fence =
            is_fence(acl) && acl.operation == Operation::Write && acl.pattern == Pattern::Literal;
        let finding = if is_plain_fence && is_of_topics && acl.name != WILDCARD {
            Finding::of_topic(
                Verdict::Note,
                &acl.name,
                "an ACL denies all writes at the source, and is not copied.",
            )
        } else if !parts.is_empty() {
            let sentence = format!(
                "This ACL is copied for all operations but writing, so that a producer can move: {acl}. {way_out}."
            );
            Finding::new(Verdict::Note, sentence)
        } else if may_be_fence || hits_consumers || copied.is_empty() {
            let sentence =
                format!("This ACL would shut applications out here, so it is not copied: {acl}. {way_out}.");
            Finding::new(Verdict::Note, sentence)
        } else {
            let sentence = format!(
                "This ACL protects copied topics, but is not copied, because it would also apply to {}: {acl}. {way_out}.",
                listed(&[promoted, unrelated].concat())
            );
            Finding::new(Verdict::Differs, sentence).about(copied)
        };
        (parts, Some(finding))
    }

    /// Adds findings for the cases in which the copied ACLs have a narrower or wider effect in the target than
    /// at the source.
    fn note_reach(&mut self, wanted: &SortedSet<Acl>, topics: &Topics) {
        let Some(authorizer) = Authorizer::of(self.context.fixed) else {
            let sentence = "This cluster has no authorizer, so it does not enforce the copied ACLs, and everybody can read \
                            and write the copied topics. Set authorizer.class.name on its nodes.";
            return self.findings.extend((!wanted.is_empty()).then(|| Finding::new(Verdict::Note, sentence)));
        };
        let image = self.image().clone();
        let acls = &image.security().acls;
        let mut brought =
            Vec::from_iter(wanted.iter().filter(|acl| self.has_brought(acl) && acls.contains(acl)));
        // The ACL was either policy at the source, or was copied before its topics were mirrored. Only the
        // operator knows which.
        for denial in brought.iter().filter(|acl| denies_writes(acl)) {
            let covered = [Kind::Copied, Kind::Promoted].map(|kind| topics.covered(denial, kind)).concat();
            if !covered.is_empty() {
                let sentence = format!(
                    "This copied ACL denies writes here, too: {denial}. If it was meant to move a producer, `highwater acl remove` ends it."
                );
                self.findings.push(Finding::new(Verdict::Note, sentence).about(covered));
            }
        }
        brought.dedup_by_key(|acl| (acl.resource_type, acl.pattern, &acl.name));
        let reached =
            SortedSet::from_iter(brought.iter().flat_map(|acl| topics.covered(acl, Kind::Unrelated)));
        if !reached.is_empty() {
            let sentence = format!(
                "Copied ACLs also apply to topics that are not mirrored: {}. --exclude-acls leaves ACLs out.",
                listed(&Vec::from_iter(reached))
            );
            self.findings.push(Finding::new(Verdict::Note, sentence));
        }
        for (topic, _) in super::members(&image, self.name) {
            let rules = || acls.of(Resource::topic(&topic.name));
            let is_open = authorizer.allows_unprotected() && rules().next().is_none();
            if !is_open && !rules().any(lets_write) {
                let text = "no ACL here lets anybody write, so only super users can. `highwater acl allow` adds one.";
                self.findings.push(Finding::of_topic(Verdict::Note, &topic.name, text));
            }
        }
    }
}
