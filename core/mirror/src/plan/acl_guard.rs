//! Enforces one invariant on all ACL changes: the mirror never makes the target allow a request that the target
//! denied before and that the source denies now.
//!
//! The other modules judge each ACL alone, and withhold some changes. The remaining ones can then combine into access
//! that neither cluster gave. The invariant ignores what a fence denies to producers, and what an excluded
//! deny ACL takes from a grant that is not excluded.

use super::acl_advice::removal_advice;
use super::acl_orphans::Orphans;
use super::acl_overlap::{enclosing, intersect, is_contained, narrower_by_name, split_by_operation};
use super::acls::{acl_difference_finding, is_fence, narrow_to_topic};
use super::follow::SyncDraft;
use super::format_name_list;
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::ownership::{TargetTopics, TopicOrigin};
use highwater_core::metadata::CopiedRule;
use highwater_core::security::Permission::{Allow, Deny};
use highwater_core::security::{Acl, Acls, Authorizer, Operation, Resource};
use highwater_core::sorted::SortedSet;

/// Returns the parts of a deny ACL to which the invariant applies.
fn binding_parts(denial: &Acl) -> Vec<Acl> {
    use Operation::{Describe, IdempotentWrite, TwoPhaseCommit, Write};
    let mut parts = split_by_operation(denial);
    if is_fence(denial) {
        parts.retain(|part| !matches!(part.operation, Write | IdempotentWrite | TwoPhaseCommit | Describe));
    }
    parts
}

/// Returns each grant of `acls` that allows requests of `part`, with those requests.
fn allowed_parts<'a>(part: &'a Acl, acls: &'a Acls) -> impl Iterator<Item = (&'a Acl, Acl)> {
    acls.iter()
        .filter(|acl| acl.permission == Allow)
        .filter_map(move |grant| Some((grant, intersect(part, grant)?)))
        .filter(move |(_, common)| !is_contained(common, acls, Deny))
}

fn orphan_grant_finding(orphans: &Orphans, grant: &Acl) -> MirrorFinding {
    let sentence = format!(
        "This ACL is not copied, because it would open the records of {} that the source no longer shows: {grant}. \
         `highwater acl allow` sets it here.",
        format_name_list(&Vec::from_iter(orphans.covered_by(grant)))
    );
    MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls)
}

/// Checks one batch of ACL changes against the invariant.
pub(super) struct AclGuard<'a> {
    source_acls: &'a SortedSet<Acl>,
    excluded: &'a SortedSet<Acl>,
    topics: &'a TargetTopics,
    /// The target's ACLs before the batch.
    before: Acls,
    /// The target's ACLs with the changes admitted so far.
    after: Acls,
    /// Whether the target allows everything on a resource without ACLs.
    is_open_by_default: bool,
    /// Whether the source may deny everything on such a resource.
    may_source_be_closed: bool,
    withheld_grants: Vec<Acl>,
}

impl<'a> AclGuard<'a> {
    pub(super) fn new(
        draft: &SyncDraft<'_>,
        source_acls: &'a SortedSet<Acl>,
        excluded: &'a SortedSet<Acl>,
        topics: &'a TargetTopics,
    ) -> Self {
        let acls = &draft.image().security().acls;
        Self {
            source_acls,
            excluded,
            topics,
            before: Acls::clone(acls),
            after: Acls::clone(acls),
            is_open_by_default: Authorizer::is_open_by_default(draft.context.static_config),
            may_source_be_closed: draft.may_source_be_closed,
            withheld_grants: Vec::new(),
        }
    }

    /// Returns the copied deny ACLs that enforce a part of a source's deny ACL that is not `desired` in full.
    pub(super) fn partial_denials(&self, draft: &SyncDraft<'_>, desired: &SortedSet<Acl>) -> Vec<Acl> {
        let mut withheld = Acls::default();
        for part in self.missing_denials().filter(|it| !desired.contains(*it)).flat_map(binding_parts) {
            withheld.set(&part, true);
        }
        let copied = self.before.iter().filter(|acl| acl.permission == Deny && draft.was_copied(acl));
        copied.filter(|acl| is_contained(acl, &withheld, Deny)).cloned().collect()
    }

    /// Returns the ACLs to create (`true`) and to remove (`false`), and reports the changes that it withholds. The
    /// order keeps the invariant even if a full batch takes only the first changes.
    pub(super) fn admit(
        mut self,
        draft: &mut SyncDraft<'_>,
        new: Vec<Acl>,
        removed: Vec<Acl>,
    ) -> Vec<(Acl, bool)> {
        let created = self.admit_creations(draft, new).into_iter().map(|acl| (acl, true));
        created.chain(self.admit_removals(draft, removed).into_iter().map(|acl| (acl, false))).collect()
    }

    fn admit_creations(&mut self, draft: &mut SyncDraft<'_>, new: Vec<Acl>) -> Vec<Acl> {
        let (grants, mut created): (Vec<_>, Vec<_>) =
            new.into_iter().partition(|acl| acl.permission == Allow && !draft.was_deleted_here(acl));
        for denial in created.iter().filter(|acl| !draft.was_deleted_here(acl)) {
            self.after.set(denial, true);
        }
        let missing = Vec::from_iter(self.missing_denials().map(|it| (it.clone(), binding_parts(it))));
        for grant in grants {
            let Some(for_orphans) = self.orphan_restrictions(draft, &grant) else {
                draft.findings.push(orphan_grant_finding(&draft.orphans, &grant));
                self.withheld_grants.push(grant);
                continue;
            };
            let restrictions: Result<Vec<_>, _> = missing
                .iter()
                .map(|(denial, parts)| self.restrictions(draft, &grant, denial, parts).ok_or(denial))
                .collect();
            match restrictions {
                Ok(denials) => {
                    let denials = SortedSet::from_iter(denials.concat().into_iter().chain(for_orphans));
                    for acl in denials.into_iter().chain([grant]) {
                        self.after.set(&acl, true);
                        created.push(acl);
                    }
                }
                Err(denial) => {
                    let sentence = format!(
                        "This ACL is not copied: {grant}. The source restricts it with an ACL that this cluster lacks: \
                         {denial}. `highwater acl deny` adds the restriction, and `highwater acl allow` sets the grant \
                         without it."
                    );
                    draft.findings.push(acl_difference_finding(&grant, self.topics, sentence));
                    self.withheld_grants.push(grant);
                }
            }
        }
        created
    }

    /// Returns the deny ACLs that keep `grant` from giving new access to the `parts` of `denial`. Returns `None` if
    /// they would take away existing access, or if an operator has deleted them.
    fn restrictions(
        &self,
        draft: &SyncDraft<'_>,
        grant: &Acl,
        denial: &Acl,
        parts: &[Acl],
    ) -> Option<Vec<Acl>> {
        let mut exposed = Vec::from_iter(parts.iter().filter_map(|part| intersect(part, grant)));
        exposed.retain(|part| !is_contained(part, &self.after, Deny) && !self.was_granted(part));
        if exposed.is_empty() {
            return Some(exposed);
        }
        if exposed.iter().chain([denial]).any(|acl| draft.was_deleted_here(acl)) {
            return None;
        }
        if !is_fence(denial) && parts.iter().all(|part| self.was_denied(part)) {
            return Some(vec![denial.clone()]);
        }
        exposed.iter().all(|part| self.was_denied(part)).then_some(exposed)
    }

    /// Returns the deny ACLs that keep `grant` from giving new access to orphans. Returns `None` if they would take away
    /// existing access, as one for all users does.
    fn orphan_restrictions(&self, draft: &SyncDraft<'_>, grant: &Acl) -> Option<Vec<Acl>> {
        let scopes = draft
            .orphans
            .covered_by(grant)
            .map(|name| Acl { permission: Deny, ..narrow_to_topic(grant, name) });
        let mut restrictions = Vec::new();
        for scope in scopes {
            let parts = split_by_operation(&scope);
            let is_exposed = |part: &&Acl| !is_contained(part, &self.after, Deny) && !self.was_granted(part);
            let exposed = Vec::from_iter(parts.iter().filter(is_exposed).cloned());
            if !exposed.iter().all(|part| self.was_denied(part) && !draft.was_deleted_here(part)) {
                return None;
            }
            restrictions.extend(if exposed == parts { vec![scope] } else { exposed });
        }
        Some(restrictions)
    }

    fn admit_removals(&mut self, draft: &mut SyncDraft<'_>, mut removed: Vec<Acl>) -> Vec<Acl> {
        removed.sort_by_key(|acl| acl.permission == Deny);
        removed.retain(|acl| {
            self.after.set(acl, false);
            let Some(finding) =
                self.last_acl_finding(&draft.orphans, acl).or_else(|| self.needed_acl_finding(acl))
            else {
                return true;
            };
            self.after.set(acl, true);
            draft.findings.push(finding);
            false
        });
        removed
    }

    /// Returns a finding if the removal of `acl`, which `self.after` already lacks, would open a topic that did not come
    /// from the source, or an orphan.
    fn last_acl_finding(&self, orphans: &Orphans, acl: &Acl) -> Option<MirrorFinding> {
        if !self.is_open_by_default || !self.before.contains(acl) {
            return None;
        }
        let mut opened = self.topics.covered_by(acl, TopicOrigin::Unrelated);
        if !is_fence(acl) {
            opened.extend(orphans.covered_by(acl));
        }
        opened.retain(|name| self.after.for_resource(Resource::topic(name)).next().is_none());
        (!opened.is_empty()).then(|| {
            let sentence = format!(
                "This ACL no longer follows the source, and stays because everybody could use {} without it: {acl}. Give \
                 those topics their own ACLs with `highwater acl allow`, or open them with `highwater acl remove`.",
                format_name_list(&opened)
            );
            MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls)
        })
    }

    fn needed_acl_finding(&self, acl: &Acl) -> Option<MirrorFinding> {
        if self.would_open_resource(acl) {
            let sentence = format!(
                "This ACL no longer follows the source, and stays because a resource without ACLs is open to everybody \
                 here: {acl}. Give the resource another ACL with `highwater acl allow`, and the mirror removes this one."
            );
            return Some(acl_difference_finding(acl, self.topics, sentence));
        }
        let reason = self.reason_to_keep(acl)?;
        let sentence = format!(
            "This ACL no longer follows the source, and stays because {reason}: {acl}. {}",
            removal_advice(acl, self.topics)
        );
        Some(acl_difference_finding(acl, self.topics, sentence))
    }

    /// Whether the removal of `acl`, which `self.after` already lacks, would open a resource that the source protects.
    fn would_open_resource(&self, acl: &Acl) -> bool {
        let mut protected =
            self.source_acls.iter().chain(self.excluded).filter_map(|it| narrower_by_name(acl, it));
        self.before.contains(acl)
            && !is_fence(acl)
            && self.has_open_resource(acl, &self.after)
            && (self.may_source_be_closed || protected.any(|it| self.has_open_resource(it, &self.after)))
    }

    /// Says why the target needs `acl`, which `self.after` already lacks.
    fn reason_to_keep(&self, acl: &Acl) -> Option<&'static str> {
        if !self.before.contains(acl) {
            return None;
        }
        if acl.permission == Allow {
            let is_replaced =
                |part: &Acl| self.withheld_grants.iter().any(|it| intersect(part, it).is_some());
            let parts = split_by_operation(&Acl { permission: Deny, ..acl.clone() });
            return parts.iter().any(is_replaced).then_some("the grant that replaces it is not copied");
        }
        let is_needed = binding_parts(acl).iter().any(|part| {
            allowed_parts(part, &self.after).any(|(grant, common)| !self.is_allowed_at_source(grant, &common))
        });
        is_needed.then_some("this cluster would otherwise allow more than the source")
    }

    /// Whether the source allows the requests of `part` that `grant` allows in the target.
    fn is_allowed_at_source(&self, grant: &Acl, part: &Acl) -> bool {
        let mut grants = self.source_acls.iter().chain(self.excluded).filter(|it| it.permission == Allow);
        // An operator who excludes both a grant and its restriction does not mean to lift only the restriction.
        let excluded_denials =
            self.excluded.iter().filter(|it| it.permission == Deny && self.excluded.contains(grant));
        grants.any(|it| it == grant || (it.includes(part) && narrower_by_name(it, part) == Some(part)))
            && self
                .missing_denials()
                .chain(excluded_denials)
                .flat_map(binding_parts)
                .filter_map(|it| intersect(part, &it))
                .all(|common| is_contained(&common, &self.after, Deny))
    }

    fn missing_denials(&self) -> impl Iterator<Item = &Acl> {
        self.source_acls.iter().filter(|acl| acl.permission == Deny && !self.after.contains(acl))
    }

    /// Whether another grant for `part` would change nothing in the target.
    fn was_granted(&self, part: &Acl) -> bool {
        is_contained(part, &self.before, Allow)
            || (self.is_open_by_default && self.before.iter().all(|it| narrower_by_name(it, part).is_none()))
    }

    /// Whether the target denied all requests of `part`, so that `part` blocks no client.
    fn was_denied(&self, part: &Acl) -> bool {
        !self.has_open_resource(part, &self.before) && allowed_parts(part, &self.before).next().is_none()
    }

    fn has_open_resource(&self, acl: &Acl, acls: &Acls) -> bool {
        self.is_open_by_default && enclosing(acls, acl).next().is_none()
    }
}

impl SyncDraft<'_> {
    /// Asks for a decision about each `excluded` grant that the target still has, and that gives access to a copy only
    /// because the source's denial is excluded too.
    pub(super) fn report_unrestricted_grants(&mut self, excluded: &SortedSet<Acl>, topics: &TargetTopics) {
        if Authorizer::from_config(self.context.static_config).is_none() {
            return;
        }
        let image = self.image().clone();
        let acls = &image.security().acls;
        let grants =
            Vec::from_iter(excluded.iter().filter(|acl| acl.permission == Allow && acls.contains(acl)));
        for denial in excluded.iter().filter(|acl| acl.permission == Deny) {
            let parts = binding_parts(denial);
            for grant in &grants {
                let mut opened = SortedSet::new();
                for common in parts.iter().filter_map(|part| intersect(part, grant)) {
                    let copies = topics.covered_by(&common, TopicOrigin::Copied).into_iter();
                    opened.extend(
                        copies.filter(|name| !is_contained(&narrow_to_topic(&common, name), acls, Deny)),
                    );
                }
                if opened.is_empty() {
                    continue;
                }
                let sentence = format!(
                    "This excluded ACL still applies here: {grant}. The source restricts it with an ACL that is excluded \
                     too: {denial}. `highwater acl deny` adds the restriction, and `highwater acl remove` ends the grant."
                );
                let finding = MirrorFinding::new(FindingVerdict::Note, sentence).with_topics(opened);
                self.findings.push(finding.needing(Decision::Acls));
            }
        }
    }

    /// Whether an operator has deleted `acl`, which the target lacks, after a mirror of this source copied it.
    pub(super) fn was_deleted_here(&self, acl: &Acl) -> bool {
        self.was_copied_from_source(acl)
    }

    /// Whether this mirror, or another one of the same source, has copied `acl`.
    pub(super) fn was_copied_from_source(&self, acl: &Acl) -> bool {
        self.was_copied(acl) || self.copied_by_siblings.contains(&CopiedRule::Acl(acl.clone()))
    }
}
