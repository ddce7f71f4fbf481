//! Plans which of the source's ACLs the target copies.
//!
//! Operators migrate producers by denying their writes at the source. Such an ACL must not block the producers
//! in the target, but a deny ACL that was always part of the source's policy must be copied. An ACL that denies
//! writes is therefore copied only before the topics that it covers; any other is reported as a finding
//! instead. Likewise, an ACL that allows writes stays in the target when the source removes it. This is
//! harmless while only the mirror writes to those topics, and `promote` makes the operator decide about both.
//! `failover` asks for no decision, so a mirror with `--standby` makes neither exception.

use super::acl_access::AccessComparison;
use super::acl_guard::AclGuard;
use super::acl_narrowing::opens_several_stages;
use super::acl_overlap::shares_user;
use super::consumers::MigratedConsumers;
use super::follow::SyncDraft;
use super::format_name_list;
use super::history::source_record;
use crate::catalog::fence_acl;
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding, SOURCE_FENCED, WRITES_DENIED};
use crate::ownership::{AclOwner, TargetTopics, TopicOrigin};
use highwater_core::metadata::{CopiedRule, Record, SourceRecord};
use highwater_core::security::{
    Acl, Authorizer, Operation, PatternType, Permission, Resource, ResourceType, SecurityRecord, WILDCARD,
};
use highwater_core::sorted::SortedSet;

/// The operations into which `evaluate_denial` splits a source ACL that denies all operations on a topic, so
/// that producers can still write in the target.
///
/// It splits the ACL only if the ACL may be meant to force producers to migrate, or would block applications in
/// the target. In the latter case it keeps only the parts that were already copied. It copies any other such
/// ACL unchanged.
const NON_WRITE_OPERATIONS: [Operation; 6] = [
    Operation::Read,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];

pub(super) fn is_write_denial(acl: &Acl) -> bool {
    let affects_producers = match acl.resource_type {
        ResourceType::Topic | ResourceType::TransactionalId => {
            matches!(acl.operation, Operation::Write | Operation::All)
        }
        _ => acl.operation == Operation::IdempotentWrite,
    };
    acl.permission == Permission::Deny && affects_producers
}

pub(super) fn is_write_grant(acl: &Acl) -> bool {
    acl.permission == Permission::Allow && matches!(acl.operation, Operation::Write | Operation::All)
}

/// Returns those of `acls` that allow `operation` to the user of `grant`, on resources of the same type.
pub(super) fn grants_of_user<'a>(
    grant: &Acl,
    operation: Operation,
    acls: impl IntoIterator<Item = &'a Acl>,
) -> Vec<&'a Acl> {
    acls.into_iter()
        .filter(|it| it.permission == Permission::Allow && it.resource_type == grant.resource_type)
        .filter(|it| it.operation == operation || it.operation == Operation::All)
        .filter(|it| it.principal == grant.principal || is_for_all_users(it))
        .collect()
}

fn is_for_all_users(acl: &Acl) -> bool {
    acl.principal.strip_prefix("User:") == Some(WILDCARD) && acl.host == WILDCARD
}

/// Whether the ACL denies writes to all users and hosts, like the ACL that `promote --fence` creates.
pub(super) fn is_fence(acl: &Acl) -> bool {
    is_write_denial(acl) && is_for_all_users(acl)
}

/// Whether the ACL has exactly the form that `promote --fence` creates.
fn is_plain_fence(acl: &Acl) -> bool {
    acl.name != WILDCARD && *acl == fence_acl(&acl.name)
}

/// Whether the ACL counts as an attempt to stop all producers at the source, and not as the source's policy.
fn is_withheld_fence(acl: &Acl, topics: &TargetTopics) -> bool {
    if topics.is_declared_standby() { is_plain_fence(acl) } else { is_fence(acl) }
}

/// Whether a standby copies `denial` in full. It must not affect topics that only the target has.
fn is_standby_denial(denial: &Acl, topics: &TargetTopics) -> bool {
    topics.is_declared_standby()
        && !is_plain_fence(denial)
        && topics.owner(denial) == AclOwner::Source
        && local_topics(denial, topics).is_empty()
}

/// Returns the topics that `acl` covers, and that only the target has.
fn local_topics<'t>(acl: &Acl, topics: &'t TargetTopics) -> Vec<&'t str> {
    [TopicOrigin::Unrelated, TopicOrigin::Retired].map(|origin| topics.covered_by(acl, origin)).concat()
}

/// Whether a revoked grant can be limited to reading or writing copies without affecting a promoted topic.
fn can_narrow(acl: &Acl, topics: &TargetTopics) -> bool {
    match topics.owner(acl) {
        AclOwner::Source => true,
        AclOwner::Shared => opens_several_stages(acl, topics),
        AclOwner::Target => false,
    }
}

fn retained_grant_finding(acl: &Acl, topics: &TargetTopics, consumers: &MigratedConsumers) -> MirrorFinding {
    if acl.operation == Operation::Read && !consumers.is_grant_attributed(acl) {
        let sentence = format!(
            "The source has removed this ACL, and its user is one of several who may run a moved group: {acl}. \
             `highwater acl remove` revokes it, and `highwater acl allow` for that group's exact name keeps it."
        );
        return MirrorFinding::new(FindingVerdict::Differs, sentence);
    }
    if acl.operation == Operation::Read && !consumers.is_grant_confirmed(acl) {
        let sentence = format!(
            "The source has removed this ACL, and its user's group consumed a deleted copy, perhaps as a trial: {acl}. \
             `highwater acl remove` revokes it."
        );
        return acl_difference_finding(acl, topics, sentence);
    }
    let client = if acl.operation == Operation::Read { "consumer" } else { "producer" };
    let sentence = format!(
        "The source has removed this ACL, and it stays here so that the {client} can move: {acl}. `highwater acl remove` ends that."
    );
    acl_difference_finding(acl, topics, sentence)
}

/// Reports that access differs between the clusters because of `acl`. That needs a decision if it can affect copies.
pub(super) fn acl_difference_finding(acl: &Acl, topics: &TargetTopics, sentence: String) -> MirrorFinding {
    let finding = MirrorFinding::new(FindingVerdict::Note, sentence);
    let copied = topics.covered_by(acl, TopicOrigin::Copied);
    if acl.resource_type == ResourceType::Topic && copied.is_empty() {
        return finding;
    }
    finding.with_topics(copied).needing(Decision::Acls)
}

pub(super) fn narrow_to_topic(acl: &Acl, topic: &str) -> Acl {
    Acl { pattern: PatternType::Literal, name: topic.to_owned(), ..acl.clone() }
}

impl SyncDraft<'_> {
    /// Plans the creation and removal of ACLs in the target so that they match `source_acls`, and reports the
    /// differences that remain. `excluded` holds the source's ACLs that the operator has excluded.
    ///
    /// An ACL that was created in the target stays, and a copied ACL that was deleted in the target is not
    /// recreated. Changes that would block migrating applications are not copied, nor are those that belong to
    /// another stage.
    pub(super) fn follow_acls(
        &mut self,
        source_acls: &SortedSet<Acl>,
        excluded: &SortedSet<Acl>,
        topics: &TargetTopics,
    ) {
        let image = self.image().clone();
        self.forget_deleted_denials(source_acls, topics);
        self.adopt_inherited_denials(source_acls);
        let guard = AclGuard::new(self, source_acls, excluded, topics);
        let access = AccessComparison::new(self, source_acls, excluded, topics);
        let all_source_acls = source_acls;
        let source_acls = &self.withhold_grants(all_source_acls, topics, &access);
        let consumers = if topics.is_declared_standby() {
            MigratedConsumers::default()
        } else {
            MigratedConsumers::new(self)
        };
        let mut desired = self.desired_acls(source_acls, topics, &consumers);
        desired.extend(guard.partial_denials(self, &desired));
        if topics.is_declared_standby() {
            self.adopt_acls(source_acls, topics);
        } else {
            desired.extend(self.retained_grants(source_acls, excluded, topics, &consumers));
            desired.extend(self.narrowed_grants(&desired, excluded, topics));
        }
        desired.extend(self.orphan_denials(&desired));
        let exists_in_target = |acl: &Acl| image.security().acls.contains(acl);
        // Excluding a deny ACL must not silently widen any user's permissions.
        for acl in excluded.iter().filter(|acl| acl.permission == Permission::Deny && exists_in_target(acl)) {
            if self.was_copied(acl) {
                let sentence = format!(
                    "This ACL was copied before it was excluded, and stays until `highwater acl remove`: {acl}."
                );
                self.findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
                desired.insert(acl.clone());
            }
        }
        let (deleted, new): (Vec<_>, Vec<_>) = desired
            .iter()
            .filter(|acl| !exists_in_target(acl))
            .cloned()
            .partition(|acl| self.was_copied(acl));
        let removed = Vec::from_iter(self.copied_acls().filter(|acl| !desired.contains(*acl)).cloned());

        for acl in deleted {
            self.findings.push(self.deletion_finding(&acl, topics, &access));
        }
        let removed = self.withhold_removals(removed, all_source_acls, excluded, topics, &access);
        let changes = guard.admit(self, new, removed);
        self.track_blocks(&changes, source_acls, excluded, topics, &consumers);
        self.change_acls(changes, excluded);
        let withheld = Vec::from_iter(all_source_acls.iter().filter(|acl| !source_acls.contains(*acl)));
        self.track_common_acls(source_acls, &withheld, topics);
        self.report_acl_effects(&desired, topics);
        self.report_unrestricted_grants(excluded, topics);
        self.report_excluded_leftovers(source_acls, topics);
        self.report_opened_resources(all_source_acls, excluded, topics);
        self.report_untracked_acls(source_acls, excluded, topics, &access);
        self.report_target_only_acls(source_acls, topics, &access);
    }

    /// Records the ACLs that both clusters have as copied, so that a standby follows their removal even if it had them
    /// first, as after a failback. Omits grants on the cluster, which the operator and the nodes may depend on.
    /// Also takes over the ACLs that other mirrors have copied while one of those is paused and cannot remove them.
    fn adopt_acls(&mut self, source_acls: &SortedSet<Acl>, topics: &TargetTopics) {
        let mirrors = self.image().mirrors();
        let has_paused_sibling =
            mirrors.siblings(self.name).filter_map(|name| mirrors.get(name)).any(|it| it.is_paused);
        for acl in source_acls {
            if self.mirror.is_paused || self.is_full() {
                break;
            }
            let rule = CopiedRule::Acl(acl.clone());
            let is_of_sibling = self.copied_by_siblings.contains(&rule);
            let is_tracked = self.copied_rules.contains(&rule) || (is_of_sibling && !has_paused_sibling);
            if is_tracked || !self.image().security().acls.contains(acl) {
                continue;
            }
            let is_cluster_grant =
                acl.resource_type == ResourceType::Cluster && acl.permission == Permission::Allow;
            if (is_of_sibling || !is_cluster_grant)
                && !is_plain_fence(acl)
                && topics.owner(acl) == AclOwner::Source
            {
                self.records.push(self.rule_record(rule, true));
            }
        }
    }

    /// Reports a copied ACL that an operator has deleted. Deleting an applied block was itself a decision.
    fn deletion_finding(
        &self,
        acl: &Acl,
        topics: &TargetTopics,
        access: &AccessComparison<'_>,
    ) -> MirrorFinding {
        const CAUSE: &str = "This ACL was deleted here";
        let is_decided = acl.permission == Permission::Deny
            && self.inherited_rules.contains(&CopiedRule::AppliedBlock(acl.clone()));
        // Only the deletion of a grant that a promoted topic had too is known to be a deliberate revocation.
        let is_revocation = acl.permission == Permission::Allow && topics.is_used_after_migration(acl);
        let may_precede_stage = topics.has_topic_in_use() && !is_revocation;
        match access.decision(acl, CAUSE) {
            Some(finding) if (access.has_earlier_attempt || may_precede_stage) && !is_decided => finding,
            Some(finding) if topics.has_topic_in_use() && !is_decided => {
                let text = format!(
                    "{CAUSE}: {acl}. Access to {} therefore differs from the source. If that is not intended, set the \
                     ACL for those topics with `highwater acl {}`.",
                    format_name_list(&finding.topics),
                    acl.permission.name()
                );
                MirrorFinding::new(FindingVerdict::Note, text).with_topics(&finding.topics)
            }
            _ => MirrorFinding::new(FindingVerdict::Excluded, format!("{CAUSE}: {acl}.")),
        }
    }

    /// Reports to the operator each ACL that applies to copied topics, but exists only in the target and was
    /// not copied by this mirror. Such an ACL may come from another source or an earlier `promote --fence`.
    fn report_target_only_acls(
        &mut self,
        source_acls: &SortedSet<Acl>,
        topics: &TargetTopics,
        access: &AccessComparison<'_>,
    ) {
        let image = self.image().clone();
        for acl in image.security().acls.iter().filter(|acl| !source_acls.contains(*acl)) {
            let covered = topics.covered_by(acl, TopicOrigin::Copied);
            if covered.is_empty() || self.was_copied(acl) || self.is_undecided_release(acl, topics) {
                continue;
            }
            if let Some(finding) =
                self.failback_finding(acl, access).or_else(|| access.foreign_acl_finding(acl))
            {
                self.findings.push(finding);
                continue;
            }
            let (verdict, effect) =
                if is_fence(acl) && Authorizer::from_config(self.context.static_config).is_some() {
                    (FindingVerdict::Differs, "will shut all producers out here")
                } else {
                    (FindingVerdict::Note, "applies to copied topics")
                };
            let is_protective = acl.permission == Permission::Deny && verdict == FindingVerdict::Note;
            let cause = format!("This ACL {effect}, and does not follow the source");
            if is_protective
                && self.may_be_leftover(acl, access)
                && let Some(finding) = access.decision(acl, &cause)
            {
                self.findings.push(finding);
                continue;
            }
            let remedy = if is_protective { "" } else { " `highwater acl remove` ends it." };
            let sentence = format!("{cause}: {acl}.{remedy}");
            let finding = MirrorFinding::new(verdict, sentence).with_topics(covered);
            let is_revoked = self.copied_by_siblings.contains(&CopiedRule::Acl(acl.clone()))
                && self.needs_decision(acl, topics);
            self.findings.push(if is_revoked { finding.needing(Decision::Acls) } else { finding });
        }
    }

    /// Returns the allow ACLs that stay in the target although the source removed them, because a producer of a
    /// copied topic or a consumer that has migrated to the target needs them. Each ACL is narrowed to `Write`
    /// or `Read`, and reported to the operator.
    fn retained_grants(
        &mut self,
        source_acls: &SortedSet<Acl>,
        excluded: &SortedSet<Acl>,
        topics: &TargetTopics,
        consumers: &MigratedConsumers,
    ) -> Vec<Acl> {
        let mut retained = Vec::new();
        for acl in self.copied_acls() {
            let is_removed = !source_acls.contains(acl)
                && !excluded.contains(acl)
                && self.image().security().acls.contains(acl);
            if !is_removed || !can_narrow(acl, topics) || topics.unrelated_use(self.image(), acl).is_some() {
                continue;
            }
            retained.extend(consumers.needed_parts(acl, source_acls));
            if !is_write_grant(acl) {
                continue;
            }
            let grants = grants_of_user(acl, Operation::Write, source_acls);
            let is_uncovered = |name: &str| !grants.iter().any(|grant| grant.covers_name(name));
            let blocks_producer = match acl.resource_type {
                ResourceType::Topic => {
                    topics.covered_by(acl, TopicOrigin::Copied).into_iter().any(is_uncovered)
                }
                // A revocation that precedes all copies cannot be meant to move a producer.
                ResourceType::TransactionalId => {
                    topics.names(TopicOrigin::Copied).next().is_some() && is_uncovered(&acl.name)
                }
                _ => false,
            };
            if blocks_producer {
                retained.push(Acl { operation: Operation::Write, ..acl.clone() });
            }
        }
        let findings =
            Vec::from_iter(retained.iter().map(|acl| retained_grant_finding(acl, topics, consumers)));
        self.findings.extend(findings);
        retained
    }

    /// Iterates over the ACLs that this mirror has copied or inherited, even if an operator has deleted them since.
    pub(super) fn copied_acls(&self) -> impl Iterator<Item = &Acl> {
        self.copied_rules
            .iter()
            .filter_map(|rule| if let CopiedRule::Acl(acl) = rule { Some(acl) } else { None })
    }

    pub(super) fn was_copied(&self, acl: &Acl) -> bool {
        self.copied_rules.contains(&CopiedRule::Acl(acl.clone()))
    }

    /// Whether an operator has deleted `acl`, a copied grant that the mirror is about to stop following. The source
    /// may add it again, and an exclusion may end. A standby follows the source in both cases.
    fn is_revoked_grant(&self, acl: &Acl) -> bool {
        let image = self.image();
        acl.permission == Permission::Allow
            && !image.security().acls.contains(acl)
            && image.supports_redundancy()
            && !image.mirrors().is_standby(self.name)
    }

    /// Reports the `changes` that a paused mirror leaves undone, and names the removals that matter if it is deleted.
    fn report_paused_changes(&mut self, changes: &[(Acl, bool)], excluded: &SortedSet<Acl>) {
        for (acl, _) in changes.iter().filter(|(acl, is_present)| !is_present && excluded.contains(acl)) {
            let sentence = format!("The mirror removes this excluded ACL when it resumes: {acl}.");
            self.findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
        }
        self.findings
            .push(MirrorFinding::new(FindingVerdict::Differs, self.paused_text("The source has other ACLs")));
    }

    fn change_acls(&mut self, changes: Vec<(Acl, bool)>, excluded: &SortedSet<Acl>) {
        if self.mirror.is_paused && !changes.is_empty() {
            return self.report_paused_changes(&changes, excluded);
        }
        for (acl, is_present) in changes {
            if self.is_full() {
                break;
            }
            let rule = CopiedRule::Acl(acl.clone());
            // The ACL is still recorded as copied, so that it stays deleted after the other mirror is deleted.
            let was_removed_here = is_present && self.copied_by_siblings.contains(&rule);
            if !is_present && self.is_revoked_grant(&acl) {
                let revoked = CopiedRule::RevokedGrant(acl.clone());
                self.records.push(source_record(SourceRecord::Rule(
                    self.mirror.cluster_id.clone(),
                    revoked,
                    true,
                )));
            }
            if !was_removed_here {
                self.records.push(Record::Security(SecurityRecord::Acl(acl, is_present)));
            }
            self.records.push(self.rule_record(rule, is_present));
        }
    }

    /// Returns the ACLs that the target should have: the source's ACLs, without the deny ACLs (or their write
    /// operations) that would block applications in the target. Reports each omission to the operator.
    ///
    /// An ACL that the target already has, or that the mirror has copied, is kept. The exception is a copied
    /// ACL that denies writes to all users: until the first promotion, it is evaluated like a new one.
    fn desired_acls(
        &mut self,
        source_acls: &SortedSet<Acl>,
        topics: &TargetTopics,
        consumers: &MigratedConsumers,
    ) -> SortedSet<Acl> {
        let image = self.image().clone();
        let is_known = |acl: &Acl| image.security().acls.contains(acl) || self.was_copied(acl);
        // If this is the first copy of the allow ACLs, the deny ACLs are assumed to be as old as they are. A mirror that
        // has inherited all of its ACLs makes no first copy, except for the users whose grants are new.
        let is_acl = |rule: &CopiedRule| matches!(rule, CopiedRule::Acl(_));
        let has_own_copies = self.copied_rules.difference(&self.inherited_rules).any(is_acl);
        let has_inherited_copies = self.copied_rules.iter().any(is_acl);
        let new_grants = Vec::from_iter(
            source_acls.iter().filter(|acl| acl.permission == Permission::Allow && !is_known(acl)),
        );
        let is_first_copy = |denial: &Acl| {
            !has_own_copies
                && new_grants.iter().any(|grant| !has_inherited_copies || shares_user(grant, denial))
        };
        let (mut desired, mut findings) = (SortedSet::new(), Vec::new());
        let exclusions = self.exclusions_of_other_stages();
        for acl in source_acls {
            let is_established = is_known(acl)
                && !(is_withheld_fence(acl, topics) && self.was_copied(acl) && !self.is_add_only);
            if acl.permission == Permission::Allow || is_established {
                desired.insert(acl.clone());
                continue;
            }
            if self.may_block_local_client(acl, source_acls, topics) {
                findings.push(self.lockout_denial_finding(acl, topics));
                continue;
            }
            if is_standby_denial(acl, topics) {
                desired.insert(acl.clone());
                continue;
            }
            let (parts, finding) = self.evaluate_denial(acl, topics, consumers, is_first_copy(acl));
            desired.extend(parts);
            findings.extend(finding.map(|finding| {
                let is_mere_note = finding.verdict == FindingVerdict::Note && finding.decision().is_none();
                let is_undecided = is_mere_note
                    && !is_plain_fence(acl)
                    && self.is_undecided_denial(acl, topics, &exclusions);
                if is_undecided { finding.needing(Decision::Acls) } else { finding }
            }));
        }
        self.findings.extend(findings);
        desired
    }

    /// Decides how much of a source's deny ACL to copy without blocking applications in the target. Returns the
    /// ACLs to create, and a message for the operator if the ACL is not copied in full. `is_first_copy`
    /// indicates that the mirror is copying the source's ACLs for the first time.
    fn evaluate_denial(
        &self,
        acl: &Acl,
        topics: &TargetTopics,
        consumers: &MigratedConsumers,
        is_first_copy: bool,
    ) -> (Vec<Acl>, Option<MirrorFinding>) {
        let [mut copied, promoted] =
            [TopicOrigin::Copied, TopicOrigin::Promoted].map(|origin| topics.covered_by(acl, origin));
        // The operator sets the ACLs of a copy with `--no-acls`, like those of the target's own topics.
        let mut unrelated = local_topics(acl, topics);
        unrelated.extend(copied.extract_if(.., |name| self.is_copied_without_acls(name)));
        let is_topic_acl = acl.resource_type == ResourceType::Topic;
        let blocks_consumers = consumers.is_any_blocked_by(acl);
        let blocks_applications = blocks_consumers
            || if is_topic_acl {
                !promoted.is_empty() || !unrelated.is_empty()
            } else {
                topics.is_used_after_migration(acl)
            };
        let is_late =
            !is_first_copy && if is_topic_acl { !copied.is_empty() } else { !topics.has_only_planned() };
        let may_be_fence = is_fence(acl) || (is_write_denial(acl) && is_late && unrelated.is_empty());
        if !blocks_applications && !may_be_fence {
            return (vec![acl.clone()], None);
        }
        let parts = NON_WRITE_OPERATIONS.iter().filter(|_| is_topic_acl && acl.operation == Operation::All);
        let parts = parts.map(|operation| Acl { operation: *operation, ..acl.clone() });
        let mut parts = Vec::from_iter(parts.filter(|part| !blocks_applications || self.was_copied(part)));
        let narrowed = self.narrowed_denials(acl, topics, consumers);
        let is_each_copy_protected = !narrowed.is_empty()
            && copied.iter().all(|topic| narrowed.contains(&narrow_to_topic(acl, topic)));
        let remedy = self.withheld_denial_remedy();
        let finding = if is_plain_fence(acl) {
            self.fence_finding(&acl.name)
        } else if is_each_copy_protected {
            let sentence = format!(
                "This ACL is copied only for {}, so other topics here lack it: {acl}. {remedy}.",
                format_name_list(&Vec::from_iter(narrowed.iter().map(|part| &part.name)))
            );
            acl_difference_finding(acl, topics, sentence)
        } else if !parts.is_empty() {
            let sentence = format!(
                "This ACL is copied for all operations but writing, so that a producer can move: {acl}. {remedy}."
            );
            acl_difference_finding(acl, topics, sentence)
        } else if (may_be_fence && (promoted.is_empty() || is_fence(acl)))
            || blocks_consumers
            || copied.is_empty()
        {
            self.lockout_denial_finding(acl, topics)
        } else {
            let sentence = format!(
                "This ACL protects copied topics, but is not copied, because it would also apply to {}: {acl}. {remedy}.",
                format_name_list(&[promoted, unrelated].concat())
            );
            MirrorFinding::new(FindingVerdict::Differs, sentence).with_topics(copied)
        };
        parts.extend(narrowed);
        (parts, Some(finding))
    }

    /// Reports a `denial` that is withheld entirely, because it would block applications in the target.
    fn lockout_denial_finding(&self, denial: &Acl, topics: &TargetTopics) -> MirrorFinding {
        let remedy = self.withheld_denial_remedy();
        let sentence =
            format!("This ACL would shut applications out here, so it is not copied: {denial}. {remedy}.");
        acl_difference_finding(denial, topics, sentence)
    }

    fn withheld_denial_remedy(&self) -> String {
        format!(
            "`highwater acl deny` sets it here, and `highwater mirror create {} --exclude-acls PATTERN` leaves it out, \
             but also removes the copied grants that match",
            self.name
        )
    }

    /// Returns one deny ACL for each copy that a withheld `acl` protects at the source. A copy gets its ACL in the batch
    /// that creates it, or as soon as `acl` spans several stages or the target is a standby. It keeps the ACL after
    /// its promotion.
    fn narrowed_denials(
        &self,
        acl: &Acl,
        topics: &TargetTopics,
        consumers: &MigratedConsumers,
    ) -> SortedSet<Acl> {
        let mut narrowed = SortedSet::new();
        if is_withheld_fence(acl, topics) {
            return narrowed;
        }
        let protects_copies = topics.is_declared_standby() || topics.is_used_after_migration(acl);
        for origin in [TopicOrigin::Planned, TopicOrigin::Copied, TopicOrigin::Promoted] {
            let is_needed =
                origin == TopicOrigin::Planned || (origin == TopicOrigin::Copied && protects_copies);
            let parts = topics.covered_by(acl, origin).into_iter().map(|topic| narrow_to_topic(acl, topic));
            narrowed.extend(parts.filter(|part| {
                self.image().security().acls.contains(part)
                    || (is_needed
                        && !consumers.is_any_blocked_by(part)
                        && !self.is_copied_without_acls(&part.name))
            }));
        }
        narrowed
    }

    /// Reports an ACL that denies all writes to `topic`. Unless `promote --fence` has created it, it may be policy.
    fn fence_finding(&self, topic: &str) -> MirrorFinding {
        let copy = self.image().topic(topic).and_then(|it| self.image().mirrors().topic(it.id));
        if copy.is_none_or(|copy| copy.is_fenced || copy.phase.is_writable()) {
            return MirrorFinding::for_topic(FindingVerdict::Note, topic, SOURCE_FENCED);
        }
        let text = format!(
            "{SOURCE_FENCED} If an earlier `promote --fence` left it, accept it to move the producers here, or remove \
             it to restart them there: {}. Only if nobody may write in either cluster, run \
             `highwater acl deny --user '*' --operation write --topic {topic}` here.",
            super::unfence_command(self.mirror, &[topic])
        );
        MirrorFinding::for_topic(FindingVerdict::Note, topic, text).needing(Decision::Acls)
    }

    /// Reports to the operator where the copied ACLs may have an unexpected effect in the target: the target
    /// has no authorizer, an ACL denies writes to mirror topics or also covers unrelated topics, or no ACL
    /// allows writes to a mirror topic.
    fn report_acl_effects(&mut self, desired: &SortedSet<Acl>, topics: &TargetTopics) {
        let Some(authorizer) = Authorizer::from_config(self.context.static_config) else {
            let sentence = "This cluster has no authorizer, so it does not enforce the copied ACLs, and everybody can read \
                            and write the copied topics. Set authorizer.class.name on its nodes.";
            return self.findings.extend(
                (!desired.is_empty())
                    .then(|| MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls)),
            );
        };
        let image = self.image().clone();
        let acls = &image.security().acls;
        let mut copied_acls =
            Vec::from_iter(desired.iter().filter(|acl| self.was_copied(acl) && acls.contains(acl)));
        // The ACL was either policy at the source, or was copied before its topics were mirrored. Only the
        // operator knows which.
        for denial in copied_acls.iter().filter(|acl| is_write_denial(acl)) {
            let covered = [TopicOrigin::Copied, TopicOrigin::Promoted]
                .map(|origin| topics.covered_by(denial, origin))
                .concat();
            if !covered.is_empty() {
                let remedy = if denial.operation == Operation::Write && !topics.is_declared_standby() {
                    " If it was meant to move a producer, `highwater acl remove` ends it."
                } else {
                    ""
                };
                let sentence = format!("{WRITES_DENIED}{denial}.{remedy}");
                self.findings.push(MirrorFinding::new(FindingVerdict::Note, sentence).with_topics(covered));
            }
        }
        copied_acls.dedup_by_key(|acl| (acl.resource_type, acl.pattern, &acl.name));
        let unrelated_covered = SortedSet::from_iter(
            copied_acls.iter().flat_map(|acl| topics.covered_by(acl, TopicOrigin::Unrelated)),
        );
        if !unrelated_covered.is_empty() {
            let sentence = format!(
                "Copied ACLs also apply to topics that are not mirrored: {}. --exclude-acls leaves ACLs out. A grant that also \
                 covers a copy ends when the source revokes it, so give the clients of those topics their own.",
                format_name_list(&Vec::from_iter(unrelated_covered))
            );
            self.findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
        }
        for (topic, _) in super::mirrored_topics(&image, self.name) {
            let rules = || acls.for_resource(Resource::topic(&topic.name));
            let is_open = authorizer.allow_if_no_acl() && rules().next().is_none();
            if !is_open && !rules().any(is_write_grant) {
                let text = "no ACL here lets anybody write, so only super users can. `highwater acl allow` adds one.";
                self.findings.push(MirrorFinding::for_topic(FindingVerdict::Note, &topic.name, text));
            }
        }
    }
}
