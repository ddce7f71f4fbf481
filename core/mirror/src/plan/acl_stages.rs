//! Keeps one stage of a migration from changing the ACLs of another, and reports each change that it withholds.

use super::acl_access::AccessComparison;
use super::acl_advice::removal_advice;
use super::acl_narrowing::is_administrative;
use super::acl_overlap::{
    enclosing, may_share_requests, narrower_by_name, restores_topic_creation, shares_user,
};
use super::acls::{is_fence, narrow_to_topic};
use super::exclusions::forget_command;
use super::follow::SyncDraft;
use super::format_name_list;
use crate::catalog::SourceCatalog;
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::ownership::{AclOwner, TargetTopics, TopicOrigin};
use crate::selection::{SELECT_ALL, matches_acl};
use highwater_core::metadata::CopiedRule;
use highwater_core::pattern::{Pattern, PatternLimits};
use highwater_core::security::{Acl, Authorizer, PatternType, Permission, ResourceType, WILDCARD};
use highwater_core::sorted::{SortedMap, SortedSet};

/// Compiles the pattern of an exclusion, which `mirror create` has validated. Returns `None` if it is empty.
pub(crate) fn compile_exclusion(text: &str) -> Option<Pattern> {
    if text.is_empty() { None } else { Pattern::compile(text, PatternLimits::FILTER).ok() }
}

/// Whether both ACLs are grants, and `grant` allows every request that `part` allows.
pub(super) fn is_part_of_grant(part: &Acl, grant: &Acl) -> bool {
    [part, grant].iter().all(|acl| acl.permission == Permission::Allow)
        && narrower_by_name(grant, part) == Some(part)
        && grant.includes(part)
}

/// Whether the `revoked` grant gave access to `topic` to a user to whom `grant` applies.
fn has_given_access(revoked: &Acl, grant: &Acl, topic: &str) -> bool {
    revoked.resource_type == ResourceType::Topic && shares_user(revoked, grant) && revoked.covers_name(topic)
}

/// Asks for a decision about the copied `grants` on missing topics, which a mirror with `--no-acls` cannot check.
fn unchecked_grants_finding(grants: &[String]) -> MirrorFinding {
    let sentence = format!(
        "These copied ACLs will open topics that are created later, and only a mirror with --acls sees whether the source \
         has removed them: {}. `highwater acl remove` ends them.",
        format_name_list(grants)
    );
    MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls)
}

/// Reports an administrator's copied `grant`, whose revocation at the source a mirror with `--no-acls` cannot see.
fn unchecked_administrator_finding(grant: &Acl) -> MirrorFinding {
    let sentence = format!(
        "This copied ACL lets its user administer this cluster, and with --no-acls it is unknown whether the source has \
         removed it: {grant}. `highwater acl remove` ends it."
    );
    MirrorFinding::new(FindingVerdict::Note, sentence)
}

/// Reports an excluded `acl` that stays for another stage, as `reason` explains. A grant that also opens a copy needs a decision, because the
/// operator has asked for the opposite.
fn retained_exclusion_finding(acl: &Acl, reason: &str, topics: &TargetTopics) -> MirrorFinding {
    let sentence = format!("This excluded ACL stays {reason}: {acl}. {}", removal_advice(acl, topics));
    let finding = MirrorFinding::new(FindingVerdict::Note, sentence);
    let can_open_copies = acl.permission == Permission::Allow
        && (acl.resource_type == ResourceType::Topic || is_administrative(acl));
    let opened = topics.affected_by(acl, TopicOrigin::Copied);
    if can_open_copies && !opened.is_empty() {
        finding.with_topics(opened).needing(Decision::Acls)
    } else {
        finding
    }
}

impl SyncDraft<'_> {
    /// Returns `source_acls` without the new grants that the target controls or that another stage excludes.
    pub(super) fn withhold_grants(
        &mut self,
        source_acls: &SortedSet<Acl>,
        topics: &TargetTopics,
        access: &AccessComparison<'_>,
    ) -> SortedSet<Acl> {
        let exclusions = self.exclusions_of_other_stages();
        let mut admitted = SortedSet::new();
        let mut excluded = Vec::new();
        let mut unneeded = Vec::new();
        for acl in source_acls {
            let is_new_grant = acl.permission == Permission::Allow
                && !self.image().security().acls.contains(acl)
                && !self.was_copied_from_source(acl);
            if is_new_grant && exclusions.iter().any(|pattern| matches_acl(pattern, acl)) {
                excluded.push(acl.to_string());
            } else if is_new_grant && topics.owner(acl) == AclOwner::Target {
                let sentence = format!(
                    "This ACL is not copied, because its topics belong to this cluster: {acl}. \
                     `highwater acl allow` sets it here."
                );
                self.findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
            } else if is_new_grant
                && let Some(finding) = self
                    .opening_grant_finding(acl, source_acls, topics, access)
                    .or_else(|| self.failed_over_grant_finding(acl, source_acls, topics, access))
                    .or_else(|| self.unprotected_copy_finding(acl, topics))
                    .or_else(|| self.regrant_finding(acl, source_acls, topics, access))
                    .or_else(|| self.broad_grant_finding(acl, source_acls, topics))
                    .or_else(|| self.lockout_finding(acl, topics))
                    .or_else(|| self.local_administrator_finding(acl, topics))
            {
                self.findings.push(finding);
            } else if is_new_grant && self.is_unneeded_grant(acl, topics) {
                unneeded.push(acl.to_string());
            } else {
                admitted.insert(acl.clone());
            }
        }
        if !unneeded.is_empty() {
            let sentence = format!(
                "These ACLs are not copied while no topic of this source is being copied: {}. `highwater acl allow` \
                 sets them here.",
                format_name_list(&unneeded)
            );
            self.findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
        }
        if !excluded.is_empty() {
            let sentence = format!(
                "These ACLs are not copied, because an earlier or another mirror of this source has excluded them: {}. \
                 `highwater acl allow` sets them here. If that mirror is deleted, {} ends the exclusion.",
                format_name_list(&excluded),
                forget_command(&self.mirror.cluster_id)
            );
            let finding = MirrorFinding::new(FindingVerdict::Note, sentence);
            // Without another stage, the exclusion may be left over from a rehearsal.
            let is_only_stage =
                !topics.has_topic_in_use() && self.image().mirrors().siblings(self.name).next().is_none();
            self.findings.push(if is_only_stage { finding.needing(Decision::Acls) } else { finding });
        }
        admitted
    }

    /// Whether a new grant must wait for a copy, because no client can be about to move. After the last promotion, the
    /// source may hand out grants for its own clean-up. A mistyped `--topics` or `--bootstrap` must not give
    /// anybody access either.
    fn is_unneeded_grant(&self, grant: &Acl, topics: &TargetTopics) -> bool {
        let has_no_topic = self.image().mirrors().topics_of(self.name).next().is_none();
        let selects_nothing = self.mirror.topics != SELECT_ALL
            && (has_no_topic || grant.resource_type == ResourceType::Cluster);
        let may_be_wrong_target = grant.resource_type != ResourceType::Topic
            && topics.names(TopicOrigin::Unrelated).next().is_some();
        let may_affect_applications = topics.has_topic_in_use()
            && (grant.resource_type != ResourceType::Topic
                || !topics.covered_by(grant, TopicOrigin::Promoted).is_empty());
        !topics.is_copying() && (may_affect_applications || selects_nothing || may_be_wrong_target)
    }

    fn has_moved_without_acls(&self, topic: &str) -> bool {
        self.inherited_rules.contains(&CopiedRule::MigratedWithoutAcls(topic.to_owned()))
    }

    /// Whether a mirror with `--no-acls` is copying `topic`.
    pub(super) fn is_copied_without_acls(&self, topic: &str) -> bool {
        let mirrors = self.image().mirrors();
        let copy = self.image().topic(topic).and_then(|it| mirrors.topic(it.id));
        copy.and_then(|copy| mirrors.get(&copy.mirror)).is_some_and(|mirror| !mirror.should_copy_rules)
    }

    /// Returns a finding if `grant` would open a topic that another mirror copies with `--no-acls`, either directly or
    /// by making its user an administrator.
    fn unprotected_copy_finding(&self, grant: &Acl, topics: &TargetTopics) -> Option<MirrorFinding> {
        let mut opened = match grant.resource_type {
            ResourceType::Topic => topics.covered_by(grant, TopicOrigin::Copied),
            _ if is_administrative(grant) => topics.names(TopicOrigin::Copied).collect(),
            _ => return None,
        };
        opened.retain(|name| self.is_copied_without_acls(name));
        if opened.is_empty() || topics.is_declared_standby() {
            return None;
        }
        let sentence = format!(
            "This ACL is not copied, because it would open {}, which another mirror copies with --no-acls: {grant}. \
             `highwater acl allow` sets it here, and --acls on that mirror lets it follow.",
            format_name_list(&opened)
        );
        let finding = MirrorFinding::new(FindingVerdict::Note, sentence);
        let mut own = self.topics_lacking(grant, topics, TopicOrigin::Copied);
        own.retain(|name| !opened.contains(name));
        Some(if own.is_empty() { finding } else { finding.with_topics(own).needing(Decision::Acls) })
    }

    /// Returns the topics of this origin that `acl` covers, and that have no equivalent ACL on their own name.
    fn topics_lacking<'t>(&self, acl: &Acl, topics: &'t TargetTopics, origin: TopicOrigin) -> Vec<&'t str> {
        let mut names = topics.covered_by(acl, origin);
        names.retain(|name| !self.image().security().acls.contains(&narrow_to_topic(acl, name)));
        names
    }

    /// Iterates over the copied grants that an operator has deleted.
    fn revoked_grants(&self) -> impl Iterator<Item = &Acl> {
        self.copied_rules
            .iter()
            .chain(self.copied_by_siblings.iter())
            .filter_map(|rule| rule.revoked_grant(self.image()))
    }

    /// Returns a finding if `grant` would give back access that an operator has revoked. Promoted topics are left to
    /// `opening_grant_finding`.
    fn regrant_finding(
        &self,
        grant: &Acl,
        source_acls: &SortedSet<Acl>,
        topics: &TargetTopics,
        access: &AccessComparison<'_>,
    ) -> Option<MirrorFinding> {
        if topics.should_follow_after_failover() && !topics.has_unattributed_promotion() {
            return None;
        }
        let reopens_topic = |revoked: &Acl| {
            let origins = [TopicOrigin::Planned, TopicOrigin::Copied, TopicOrigin::Unrelated];
            let covered = origins.into_iter().flat_map(|origin| topics.covered_by(revoked, origin));
            // The topic of a later stage is not known yet, so the ACLs' resource names serve as its name.
            let later = [&*revoked.name, &*grant.name].into_iter().filter(|name| {
                *name != WILDCARD && revoked.covers_name(name) && self.image().topic(name).is_none()
            });
            let mut names = covered.chain(later);
            names.any(|name| grant.covers_name(name) && access.would_open(grant, name, source_acls))
        };
        let revoked = self.revoked_grants().find(|revoked| {
            let reopens_resource = may_share_requests(grant, revoked)
                && (grant.resource_type != ResourceType::Topic || reopens_topic(revoked));
            reopens_resource || restores_topic_creation(grant, revoked)
        })?;
        let detail = if revoked == grant { String::new() } else { format!(" ({revoked})") };
        let sentence = format!(
            "This ACL is not copied, because it would restore access that was revoked here{detail}: {grant}. \
             `highwater acl allow` sets it here."
        );
        Some(MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls))
    }

    /// Returns a finding if `grant` must be withheld because it would open a promoted topic: one that moved with
    /// `--no-acls` or with a deleted or forgotten mirror, or in which an operator has revoked the principal's access.
    /// The same applies to every topic that did not come from the source.
    fn opening_grant_finding(
        &self,
        grant: &Acl,
        source_acls: &SortedSet<Acl>,
        topics: &TargetTopics,
        access: &AccessComparison<'_>,
    ) -> Option<MirrorFinding> {
        let mut opened = topics.covered_by(grant, TopicOrigin::Promoted);
        opened.retain(|name| {
            let is_protected = topics.is_of_earlier_stage(name)
                || self.revoked_grants().any(|it| has_given_access(it, grant, name));
            let is_migrated = is_protected && self.image().topic(name).is_some();
            self.has_moved_without_acls(name) || (is_migrated && access.would_open(grant, name, source_acls))
        });
        let forgotten = topics
            .forgotten_promotions()
            .filter(|name| grant.resource_type == ResourceType::Topic && grant.covers_name(name));
        opened.extend(forgotten.filter(|name| access.would_open(grant, name, source_acls)));
        let reason = if opened.is_empty() {
            opened = topics.covered_by(grant, TopicOrigin::Unrelated);
            opened.retain(|name| access.would_open(grant, name, source_acls));
            "did not come from this source"
        } else if opened.iter().all(|name| self.has_moved_without_acls(name)) {
            "moved with --no-acls"
        } else {
            "moved in an earlier stage"
        };
        // A standby follows the source in everything, unless it also serves a migration that it has forgotten.
        if opened.is_empty() || (topics.is_declared_standby() && !topics.has_unattributed_promotion()) {
            return None;
        }
        let mut sentence = format!(
            "This ACL is not copied, because it would also open {}, which {reason}: {grant}. \
             `highwater acl allow` sets it for the topics that you name.",
            format_name_list(&opened)
        );
        if opened.iter().all(|name| self.image().topic(name).is_none()) {
            let cluster_id = &self.mirror.cluster_id;
            sentence += &format!(
                " If you have rolled back that stage, delete the source's mirrors and run `highwater mirror forget {cluster_id}`."
            );
        }
        let finding = MirrorFinding::new(FindingVerdict::Note, sentence);
        let copies = self.topics_lacking(grant, topics, TopicOrigin::Copied);
        Some(if copies.is_empty() { finding } else { finding.with_topics(copies).needing(Decision::Acls) })
    }

    /// Returns a finding if `grant` is not on a topic, and may reach the applications of a topic that moved with
    /// `--no-acls`. That holds unless it names one group or transactional id on which the target has no ACL of its own.
    fn broad_grant_finding(
        &self,
        grant: &Acl,
        source_acls: &SortedSet<Acl>,
        topics: &TargetTopics,
    ) -> Option<MirrorFinding> {
        if grant.resource_type == ResourceType::Topic || topics.is_declared_standby() {
            return None;
        }
        let mut protected = topics.live_topics(self.image(), &self.mirror.cluster_id);
        protected.retain(|name| self.has_moved_without_acls(name));
        let names_one_resource = grant.resource_type != ResourceType::Cluster
            && grant.pattern == PatternType::Literal
            && grant.name != WILDCARD;
        if protected.is_empty() || (names_one_resource && !self.has_own_acl(grant, source_acls, topics)) {
            return None;
        }
        let sentence = format!(
            "This ACL is not copied, because it may affect the applications of {}, which moved with --no-acls: {grant}. \
             `highwater acl allow` sets it here.",
            format_name_list(&protected)
        );
        Some(MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls))
    }

    /// Whether an operator of the target has set an ACL on the name or a prefix of the resource that `scope` names.
    fn has_own_acl(&self, scope: &Acl, source_acls: &SortedSet<Acl>, topics: &TargetTopics) -> bool {
        enclosing(&self.image().security().acls, scope).any(|acl| {
            let is_from_a_source = source_acls.contains(acl)
                || self.was_copied_from_source(acl)
                || topics.is_recorded_by_other_source(acl);
            acl.name != WILDCARD && !is_from_a_source
        })
    }

    /// Whether a promoted topic lacks `denial`, although the operator has neither left it out nor deleted it. As with
    /// a revoked grant, the source may have either cleaned up or dismissed the user.
    pub(super) fn is_undecided_denial(
        &self,
        denial: &Acl,
        topics: &TargetTopics,
        exclusions: &[Pattern],
    ) -> bool {
        let mut history = self.image().mirrors().history().rules_of(&self.mirror.cluster_id);
        self.topics_lacking(denial, topics, TopicOrigin::Promoted)
            .iter()
            .any(|name| !self.has_moved_without_acls(name))
            && !self.was_deleted_here(denial)
            && !history.any(|rule| matches!(rule, CopiedRule::Acl(it) if it == denial))
            && !exclusions.iter().any(|pattern| matches_acl(pattern, denial))
    }

    /// Makes the denials that an operator deleted before a rollback, or before the stage of their topics, count as new,
    /// as they do for a later mirror.
    pub(super) fn forget_deleted_denials(&mut self, source_acls: &SortedSet<Acl>, topics: &TargetTopics) {
        for acl in source_acls.iter().filter(|acl| acl.permission == Permission::Deny) {
            if self.mirror.is_paused || self.is_full() {
                break;
            }
            let is_deleted = self.was_copied(acl) && !self.image().security().acls.contains(acl);
            let is_needed_again = || topics.affects_repeated_copy(acl) || self.awaits_first_copy(acl, topics);
            if is_deleted && is_needed_again() && !topics.is_used_after_migration(acl) {
                let rule = CopiedRule::Acl(acl.clone());
                self.copied_rules.remove(&rule);
                self.records.push(self.rule_record(rule, false));
            }
        }
    }

    /// Plans to record the inherited denials that are in effect as this mirror's own. A missing inherited denial counts
    /// as new, which would undo an operator's later deletion.
    pub(super) fn adopt_inherited_denials(&mut self, source_acls: &SortedSet<Acl>) {
        let own = SortedSet::from_iter(self.image().mirrors().rules_of(self.name).cloned());
        for acl in source_acls.iter().filter(|acl| acl.permission == Permission::Deny) {
            if self.mirror.is_paused || self.is_full() {
                break;
            }
            let rule = CopiedRule::Acl(acl.clone());
            if self.inherited_rules.contains(&rule) && !own.contains(&rule) && !is_fence(acl) {
                self.records.push(self.rule_record(rule, true));
            }
        }
    }

    /// Whether `acl` covers a topic that is about to be copied for the first time, and no existing copy. An operator
    /// who deleted the ACL while its topics were missing has not decided to open their records.
    fn awaits_first_copy(&self, acl: &Acl, topics: &TargetTopics) -> bool {
        let is_first_copy =
            |name: &&str| !self.inherited_rules.contains(&CopiedRule::DeletedCopy((*name).to_owned()));
        topics.covered_by(acl, TopicOrigin::Planned).iter().any(is_first_copy)
            && topics.covered_by(acl, TopicOrigin::Copied).is_empty()
    }

    fn exclusions_of_deleted_mirrors(&self) -> Vec<Pattern> {
        let history = self.image().mirrors().history();
        history.acl_exclusions(&self.mirror.cluster_id).filter_map(compile_exclusion).collect()
    }

    pub(super) fn exclusions_of_other_stages(&self) -> Vec<Pattern> {
        let mirrors = self.image().mirrors();
        let existing = mirrors
            .siblings(self.name)
            .filter_map(|it| compile_exclusion(&mirrors.options(it).excluded_acls));
        self.exclusions_of_deleted_mirrors().into_iter().chain(existing).collect()
    }

    /// Reports the copied grants that are still in effect although a deleted mirror has excluded them, for example while it
    /// was paused.
    pub(super) fn report_excluded_leftovers(&mut self, source_acls: &SortedSet<Acl>, topics: &TargetTopics) {
        let exclusions = self.exclusions_of_deleted_mirrors();
        for acl in source_acls.iter().filter(|acl| acl.permission == Permission::Allow) {
            let is_inherited = self.inherited_rules.contains(&CopiedRule::Acl(acl.clone()));
            if is_inherited
                && self.is_in_effect(acl)
                && exclusions.iter().any(|pattern| matches_acl(pattern, acl))
            {
                let reason = "because the mirror that excluded it was deleted before removing it";
                self.findings.push(retained_exclusion_finding(acl, reason, topics));
            }
        }
    }

    /// Returns `removed` without the ACLs on which applications in the target may depend.
    pub(super) fn withhold_removals(
        &mut self,
        mut removed: Vec<Acl>,
        source_acls: &SortedSet<Acl>,
        excluded: &SortedSet<Acl>,
        topics: &TargetTopics,
        access: &AccessComparison<'_>,
    ) -> Vec<Acl> {
        let exclusion = compile_exclusion(&self.options.excluded_acls);
        removed.retain(|acl| {
            if !self.image().security().acls.contains(acl) {
                // The entry of a grant that an operator has deleted must outlive the source's grant, which the source
                // may replace with an equal or a wider one.
                let is_replaced = source_acls
                    .iter()
                    .any(|other| other.permission == Permission::Allow && may_share_requests(other, acl));
                let keeps_access_revoked = acl.permission == Permission::Allow
                    && (topics.is_used_after_migration(acl) || is_replaced)
                    && !topics.is_declared_standby();
                return !keeps_access_revoked;
            }
            if let Some(reason) = topics.unrelated_use(self.image(), acl) {
                let sentence = format!(
                    "This ACL no longer follows the source, and stays because {reason}: {acl}. \
                     If no application here depends on it, `highwater acl remove` ends it."
                );
                self.findings
                    .push(MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls));
                return false;
            }
            let is_excluded = exclusion.as_ref().is_some_and(|pattern| matches_acl(pattern, acl));
            let should_stay = if is_excluded {
                topics.is_used_after_migration(acl) && !self.has_started_over(topics)
            } else {
                topics.owner(acl) != AclOwner::Source
            };
            if !should_stay {
                return true;
            }
            let is_revoked = acl.permission == Permission::Allow && !excluded.contains(acl);
            let is_replaceable = || {
                topics.covers_copy_without_promoted_topic(self.image(), acl)
                    || self.narrow_grant(acl, topics).is_some()
            };
            let is_unused = acl.resource_type != ResourceType::Topic && self.has_started_over(topics);
            if is_revoked && (is_unused || is_replaceable()) {
                return true;
            }
            let finding = if is_excluded && !is_revoked {
                retained_exclusion_finding(acl, "while the clients of a promoted topic may need it", topics)
            } else {
                self.withheld_removal_finding(acl, topics, access)
            };
            self.findings.push(finding);
            false
        });
        removed
    }

    /// Whether the mirror copies a topic for the second time, and no promoted topic is left whose clients could need a grant.
    fn has_started_over(&self, topics: &TargetTopics) -> bool {
        topics.has_only_deleted_promotions()
            && topics.is_copying()
            && self.copied_rules.contains(&CopiedRule::RepeatedCopy)
    }

    /// A removed ACL that still affects copied topics needs a decision before their promotion. So does a revoked grant
    /// on a promoted topic, because the source may have either cleaned up or dismissed the user.
    fn withheld_removal_finding(
        &self,
        acl: &Acl,
        topics: &TargetTopics,
        access: &AccessComparison<'_>,
    ) -> MirrorFinding {
        const CAUSE: &str = "The source has removed this ACL, and it stays for the applications here";
        if acl.permission == Permission::Deny {
            let cause = "The source has removed this ACL, and it still protects this cluster";
            let sentence = format!("{cause}: {acl}. To lift that protection, run `highwater acl remove`.");
            return access
                .decision(acl, cause)
                .unwrap_or_else(|| MirrorFinding::new(FindingVerdict::Note, sentence));
        }
        if topics.covers_only_missing_topics(self.image(), acl) {
            let sentence = format!(
                "The source has removed this ACL, and its promoted topics have been deleted here: {acl}. \
                 Unless you are recreating one of them, run `highwater acl remove`."
            );
            return MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls);
        }
        let exposed = topics.exposed_by(self.image(), acl);
        let sentence = format!("{CAUSE}: {acl}. If none of them needs it, `highwater acl remove` ends it.");
        if exposed.is_empty() {
            let finding = MirrorFinding::new(FindingVerdict::Note, sentence);
            let needs_decision =
                acl.resource_type != ResourceType::Topic || topics.is_used_after_migration(acl);
            return if needs_decision { finding.needing(Decision::Acls) } else { finding };
        }
        let sentence = format!("{sentence} It also affects topics that are still copied.");
        MirrorFinding::new(FindingVerdict::Note, sentence).with_topics(exposed).needing(Decision::Acls)
    }

    /// Plans to remember the grants that both clusters have although no mirror copied them, so that a revocation at the
    /// source needs a decision. In a failback and on a standby, `failback_finding` asks for it without an entry.
    /// An ACL that another source records always gets an entry, so that the other source's mirrors do not remove it.
    pub(super) fn track_common_acls(
        &mut self,
        source_acls: &SortedSet<Acl>,
        withheld: &[&Acl],
        topics: &TargetTopics,
    ) {
        let image = self.image().clone();
        if !image.supports_redundancy() || self.mirror.is_paused {
            return;
        }
        let needs_entries = !image.mirrors().is_standby(self.name);
        for acl in image.security().acls.iter() {
            let rule = CopiedRule::ReleasedAcl(acl.clone());
            if self.is_full() || self.inherited_rules.contains(&rule) {
                continue;
            }
            let is_recorded = self.copied_rules.contains(&rule);
            // An operator may have set a part of a `withheld` grant for the copied topics.
            let is_common = source_acls.contains(acl)
                || self.copied_by_siblings.contains(&rule)
                || (withheld.iter().any(|grant| is_part_of_grant(acl, grant))
                    && self.needs_decision(acl, topics));
            let needs_entry = (needs_entries && acl.permission == Permission::Allow)
                || topics.is_recorded_by_other_source(acl);
            let should_record =
                needs_entry && (is_recorded || is_common) && !self.was_copied_from_source(acl);
            if should_record != is_recorded {
                self.records.push(self.rule_record(rule, should_record));
            }
        }
    }

    /// Plans to treat a grant that both clusters had like a copied one once an operator has deleted it, so that no
    /// mirror copies it back.
    pub(super) fn track_deleted_common_grants(&mut self) {
        let entries = self.copied_rules.iter().chain(self.copied_by_siblings.iter());
        let deleted = SortedSet::from_iter(entries.filter_map(|rule| {
            let CopiedRule::ReleasedAcl(acl) = rule else { return None };
            let is_deleted =
                acl.permission == Permission::Allow && !self.image().security().acls.contains(acl);
            is_deleted.then(|| CopiedRule::Acl(acl.clone()))
        }));
        for rule in deleted {
            let can_record = !self.is_full() && !self.mirror.is_paused;
            if self.copied_rules.insert(rule.clone()) && can_record {
                self.records.push(self.rule_record(rule, true));
            }
        }
    }

    /// Whether `report_leftover_grants` reports `acl` if the source lacks it.
    pub(super) fn is_undecided_release(&self, acl: &Acl, topics: &TargetTopics) -> bool {
        self.copied_rules.contains(&CopiedRule::ReleasedAcl(acl.clone())) && self.needs_decision(acl, topics)
    }

    /// Whether `acl` is an effective grant that affects a copy.
    pub(super) fn needs_decision(&self, acl: &Acl, topics: &TargetTopics) -> bool {
        acl.permission == Permission::Allow && self.affects_copies(acl, topics)
    }

    fn affects_copies(&self, acl: &Acl, topics: &TargetTopics) -> bool {
        self.is_in_effect(acl) && !topics.exposed_by(self.image(), acl).is_empty()
    }

    /// Without an authorizer, an ACL has no effect and cannot be removed.
    fn is_in_effect(&self, acl: &Acl) -> bool {
        self.image().security().acls.contains(acl)
            && Authorizer::from_config(self.context.static_config).is_some()
    }

    /// Whether `acl` is an effective grant on a promoted topic.
    fn opens_promoted_topic(&self, acl: &Acl, topics: &TargetTopics) -> bool {
        let promoted = topics.live_topics(self.image(), &self.mirror.cluster_id);
        acl.permission == Permission::Allow
            && acl.resource_type == ResourceType::Topic
            && promoted.iter().any(|name| acl.covers_name(name))
            && Authorizer::from_config(self.context.static_config).is_some()
    }

    /// Reports the source's grants that do not follow it: released ones, and copied ones with `--no-acls`. That flag also
    /// leaves the denials of an earlier mirror unchecked.
    pub(super) fn report_leftover_grants(&mut self, catalog: &SourceCatalog, topics: &TargetTopics) {
        let mirrors = self.image().mirrors();
        let is_unchecked = !mirrors
            .iter()
            .any(|(_, it)| it.cluster_id == catalog.cluster_id && it.should_copy_rules && !it.is_paused);
        let of_siblings = self.copied_by_siblings.difference(&self.copied_rules);
        let of_siblings =
            of_siblings.filter(|rule| catalog.acls.is_none() && matches!(rule, CopiedRule::Acl(_)));
        let mut unchecked = Vec::new();
        for rule in self.copied_rules.iter().chain(of_siblings) {
            let (acl, reason) = match (rule, &catalog.acls) {
                (CopiedRule::ReleasedAcl(acl), _) if !self.image().security().acls.contains(acl) => {
                    if !self.is_full() && !self.mirror.is_paused {
                        self.records.push(self.rule_record(rule.clone(), false));
                    }
                    continue;
                }
                (CopiedRule::ReleasedAcl(acl), Some(acls))
                    if !acls.contains(acl)
                        && !catalog.excluded_acls.contains(acl)
                        && !acls.iter().any(|grant| is_part_of_grant(acl, grant)) =>
                {
                    (acl, "the source has removed it")
                }
                (CopiedRule::ReleasedAcl(acl) | CopiedRule::Acl(acl), None) if is_unchecked => {
                    (acl, "only a mirror with --acls sees whether the source has removed it")
                }
                _ => continue,
            };
            let is_revoked_in_earlier_stage =
                catalog.acls.is_some() && self.opens_promoted_topic(acl, topics);
            let is_unchecked_leftover = catalog.acls.is_none()
                && self.inherited_rules.contains(rule)
                && self.affects_copies(acl, topics);
            if self.needs_decision(acl, topics) || is_revoked_in_earlier_stage || is_unchecked_leftover {
                let origin = match rule {
                    CopiedRule::ReleasedAcl(_) => "Both clusters had",
                    _ if self.inherited_rules.contains(rule) => "An earlier mirror copied",
                    _ if self.copied_rules.contains(rule) => "This mirror copied",
                    _ => "Another mirror copied",
                };
                let sentence =
                    format!("{origin} this ACL, and {reason}: {acl}. {}", removal_advice(acl, topics));
                let exposed = topics.exposed_by(self.image(), acl);
                self.findings.push(
                    MirrorFinding::new(FindingVerdict::Note, sentence)
                        .with_topics(exposed)
                        .needing(Decision::Acls),
                );
            } else if catalog.acls.is_none() && self.opens_only_future_topics(acl, topics) {
                unchecked.push(acl.to_string());
            } else if catalog.acls.is_none() && is_administrative(acl) && self.is_in_effect(acl) {
                self.findings.push(unchecked_administrator_finding(acl));
            }
        }
        self.findings.extend((!unchecked.is_empty()).then(|| unchecked_grants_finding(&unchecked)));
    }

    /// Whether `acl` is an effective grant on topics that do not exist yet, and a promotion follows.
    fn opens_only_future_topics(&self, acl: &Acl, topics: &TargetTopics) -> bool {
        acl.permission == Permission::Allow
            && topics.is_copying()
            && topics.covers_only_missing_topics(self.image(), acl)
            && self.is_in_effect(acl)
    }

    /// Returns a finding if the source has revoked `acl`, and another of its mirrors has copied and still keeps it.
    fn sibling_grant_finding(&self, acl: &Acl, topics: &TargetTopics) -> Option<MirrorFinding> {
        let is_open = acl.permission == Permission::Allow
            && self.copied_by_siblings.contains(&CopiedRule::Acl(acl.clone()))
            && Authorizer::from_config(self.context.static_config).is_some();
        is_open.then(|| {
            let sentence = format!(
                "Another mirror copied this ACL, and the source has removed it: {acl}. {}",
                removal_advice(acl, topics)
            );
            let copies = Vec::from_iter(topics.names(TopicOrigin::Copied));
            MirrorFinding::new(FindingVerdict::Note, sentence).with_topics(copies).needing(Decision::Acls)
        })
    }

    /// Reports the ACLs that only the target has, and that cover no copied topic. Without a history, grants that an
    /// earlier mirror left behind look like the operator's own.
    pub(super) fn report_untracked_acls(
        &mut self,
        source_acls: &SortedSet<Acl>,
        excluded: &SortedSet<Acl>,
        topics: &TargetTopics,
        access: &AccessComparison<'_>,
    ) {
        let image = self.image().clone();
        let mut by_type: SortedMap<ResourceType, Vec<String>> = SortedMap::new();
        for acl in image.security().acls.iter() {
            let is_siblings_grant = acl.permission == Permission::Allow
                && self.copied_by_siblings.contains(&CopiedRule::Acl(acl.clone()))
                && !self.was_copied(acl);
            // `report_target_only_acls` reports such a grant on a topic.
            if is_siblings_grant && excluded.contains(acl) && acl.resource_type != ResourceType::Topic {
                self.findings.push(retained_exclusion_finding(
                    acl,
                    "because another mirror has copied it",
                    topics,
                ));
            }
            let is_tracked = source_acls.contains(acl)
                || excluded.contains(acl)
                || self.was_copied(acl)
                || self.is_undecided_release(acl, topics);
            if is_tracked {
                continue;
            }
            if acl.resource_type == ResourceType::Topic {
                // The mirror that has promoted the topics may have no further promotion that could require the decision.
                let covers = |origin| !topics.covered_by(acl, origin).is_empty();
                if covers(TopicOrigin::Promoted) && !covers(TopicOrigin::Copied) {
                    self.findings.extend(self.sibling_grant_finding(acl, topics));
                }
            } else if let Some(finding) =
                self.failback_finding(acl, access).or_else(|| access.foreign_acl_finding(acl))
            {
                self.findings.push(finding);
            } else if let Some(finding) = self.sibling_grant_finding(acl, topics) {
                self.findings.push(finding);
            } else if self.may_be_leftover(acl, access)
                && let Some(finding) = access.decision(acl, "Only this cluster has this ACL")
            {
                self.findings.push(finding);
            } else if acl.permission == Permission::Allow && !topics.is_recorded_by_other_source(acl) {
                by_type.entry(acl.resource_type).or_default().push(acl.to_string());
            }
        }
        for acls in by_type.into_values() {
            let sentence = format!(
                "Only this cluster has these ACLs: {}. If the source has revoked one, `highwater acl remove` ends it.",
                format_name_list(&acls)
            );
            self.findings.push(MirrorFinding::new(FindingVerdict::Note, sentence));
        }
    }
}
