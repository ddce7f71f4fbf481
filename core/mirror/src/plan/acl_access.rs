//! Compares the access that the two clusters give, regardless of how their ACLs came to differ.
//!
//! An ACL that only one cluster has needs a decision if it changes what a client of a copy may do. The comparison
//! ignores the source's fences, and assumes that both clusters treat a resource without ACLs alike.

use super::acl_narrowing::controls_administration;
use super::acl_overlap::{enclosing, intersect, is_contained, split_by_operation};
use super::acl_stages::compile_exclusion;
use super::acls::{is_fence, narrow_to_topic};
use super::consumers::WILDCARD_PRINCIPAL;
use super::follow::SyncDraft;
use crate::decision::Decision;
use crate::finding::{FindingVerdict, MirrorFinding};
use crate::ownership::{TargetTopics, TopicOrigin};
use crate::selection::matches_acl;
use highwater_core::metadata::CopiedRule;
use highwater_core::pattern::Pattern;
use highwater_core::security::Permission::{Allow, Deny};
use highwater_core::security::{
    Acl, Acls, Authorizer, Operation, PatternType, Permission, Resource, ResourceType, WILDCARD,
};
use highwater_core::sorted::SortedSet;
use highwater_core::text::shell_quote;

/// The ACLs of both clusters before a batch of changes.
pub(super) struct AccessComparison<'a> {
    source: Acls,
    target: Acls,
    topics: &'a TargetTopics,
    authorizer: Option<Authorizer>,
    exclusion: Option<Pattern>,
    /// Whether an operator's changes to the target's ACLs may date from a deleted mirror or copy, or from a test of a
    /// standby. Otherwise, they are meant for this migration, and need no decision.
    pub(super) has_earlier_attempt: bool,
}

impl<'a> AccessComparison<'a> {
    pub(super) fn new(
        draft: &SyncDraft<'_>,
        source_acls: &SortedSet<Acl>,
        excluded: &SortedSet<Acl>,
        topics: &'a TargetTopics,
    ) -> Self {
        let target = Acls::clone(&draft.image().security().acls);
        let mut source = Acls::default();
        for acl in source_acls.iter().chain(excluded).filter(|acl| !is_fence(acl) || target.contains(acl)) {
            source.set(acl, true);
        }
        let authorizer = Authorizer::from_config(draft.context.static_config);
        Self {
            source,
            target,
            topics,
            authorizer,
            exclusion: compile_exclusion(&draft.options.excluded_acls),
            has_earlier_attempt: draft.image().mirrors().is_standby(draft.name)
                || draft.copied_rules.contains(&CopiedRule::RepeatedCopy)
                || draft
                    .inherited_rules
                    .iter()
                    .any(|rule| matches!(rule, CopiedRule::Acl(_) | CopiedRule::ReleasedAcl(_))),
        }
    }

    /// Returns a finding that needs a decision if access to copies differs because only one cluster has `acl`.
    /// `cause` starts the finding's first sentence.
    pub(super) fn decision(&self, acl: &Acl, cause: &str) -> Option<MirrorFinding> {
        let affected = self.affected_copies(acl);
        if affected.is_empty() {
            return None;
        }
        let remedy = if self.target.contains(acl) {
            "`highwater acl remove` ends it".to_owned()
        } else {
            format!("`highwater acl {}` restores it", acl.permission.name())
        };
        let sentence = format!("{cause}: {acl}. Access therefore differs from the source. {remedy}.");
        Some(MirrorFinding::new(FindingVerdict::Note, sentence).with_topics(affected).needing(Decision::Acls))
    }

    /// Returns a finding that needs a decision if an ACL from another source, such as that of a rehearsal, changes the
    /// access to this source's copies. If that source has no topic here, no application needs its other grants, and
    /// those on the cluster let their users grant themselves any topic.
    pub(super) fn foreign_acl_finding(&self, acl: &Acl) -> Option<MirrorFinding> {
        // A fence blocks the promotion without a decision.
        if is_fence(acl) || !self.topics.is_recorded_by_other_source(acl) {
            return None;
        }
        const CAUSE: &str = "This ACL came from another source cluster";
        let is_leftover = acl.permission == Allow
            && acl.resource_type != ResourceType::Topic
            && !self.topics.serves_other_source();
        if is_leftover && !self.is_ignored(acl) {
            let sentence =
                format!("{CAUSE}, which has no topic here: {acl}. `{}` ends it.", removal_command(acl));
            return Some(MirrorFinding::new(FindingVerdict::Note, sentence).needing(Decision::Acls));
        }
        self.decision(acl, CAUSE)
    }

    /// Whether copying `grant` would give new access to `topic`. A denial in `source_acls` arrives with the grant.
    pub(super) fn would_open(&self, grant: &Acl, topic: &str, source_acls: &SortedSet<Acl>) -> bool {
        let is_unaffected = |part: &Acl| {
            self.is_open(&self.target, part)
                || enclosing(&self.target, part).any(|it| it.includes(part))
                || enclosing(&self.source, part)
                    .any(|it| it.permission == Deny && it.includes(part) && source_acls.contains(it))
        };
        let scope = Acl { permission: Deny, ..narrow_to_topic(grant, topic) };
        self.authorizer.is_some() && !split_by_operation(&scope).iter().all(is_unaffected)
    }

    fn is_ignored(&self, acl: &Acl) -> bool {
        self.authorizer.is_none()
            || self.source.contains(acl) == self.target.contains(acl)
            || self.exclusion.as_ref().is_some_and(|pattern| matches_acl(pattern, acl))
    }

    fn affected_copies(&self, acl: &Acl) -> Vec<&'a str> {
        if self.is_ignored(acl) {
            return Vec::new();
        }
        if acl.resource_type != ResourceType::Topic {
            if !self.differs(acl) {
                return Vec::new();
            }
            // An administrator needs no grant on a topic, because it can give itself one.
            if controls_administration(acl) {
                return self.topics.names(TopicOrigin::Copied).collect();
            }
            return self.copies_of_user(&acl.principal);
        }
        let mut covered = self.topics.covered_by(acl, TopicOrigin::Copied);
        covered.retain(|topic| self.differs(&narrow_to_topic(acl, topic)));
        covered
    }

    /// Returns the copies that either cluster may let `principal` use. Only its user links an ACL on a group, a
    /// transactional id or the cluster to topics.
    fn copies_of_user(&self, principal: &str) -> Vec<&'a str> {
        let is_grant = |acl: &Acl| {
            acl.permission == Allow
                && (principal == WILDCARD_PRINCIPAL
                    || [principal, WILDCARD_PRINCIPAL].contains(&acl.principal.as_str()))
        };
        let may_use = |acls: &Acls, topic: &str| {
            let mut rules = acls.for_resource(Resource::topic(topic)).peekable();
            (self.is_open_by_default() && rules.peek().is_none()) || rules.any(is_grant)
        };
        let copies = self.topics.names(TopicOrigin::Copied);
        copies.filter(|topic| may_use(&self.source, topic) || may_use(&self.target, topic)).collect()
    }

    /// Whether only one cluster allows a request that `acl` decides.
    fn differs(&self, acl: &Acl) -> bool {
        let mut scope = Acl { permission: Deny, operation: Operation::All, ..acl.clone() };
        // The first ACL on an open resource closes it to all other users and operations.
        let closes_resource = self.is_open(&self.source, acl) != self.is_open(&self.target, acl);
        if closes_resource {
            scope = Acl { principal: WILDCARD_PRINCIPAL.to_owned(), host: WILDCARD.to_owned(), ..scope };
        }
        split_by_operation(&scope).iter().filter(|part| closes_resource || acl.includes(part)).any(|part| {
            self.allows_more(&self.source, &self.target, part)
                || self.allows_more(&self.target, &self.source, part)
        })
    }

    /// Whether `acls` allow a request of `part` that `others` do not.
    fn allows_more(&self, acls: &Acls, others: &Acls, part: &Acl) -> bool {
        let is_not_denied = |part: &Acl| !is_contained(part, acls, Deny);
        let granted = if self.is_open(acls, part) { vec![part.clone()] } else { overlaps(part, acls, Allow) };
        granted.into_iter().filter(is_not_denied).any(|allowed| {
            let is_granted = self.is_open(others, &allowed) || is_contained(&allowed, others, Allow);
            !is_granted || overlaps(&allowed, others, Deny).iter().any(is_not_denied)
        })
    }

    fn is_open(&self, acls: &Acls, part: &Acl) -> bool {
        self.is_open_by_default() && enclosing(acls, part).next().is_none()
    }

    fn is_open_by_default(&self) -> bool {
        self.authorizer.as_ref().is_some_and(Authorizer::allow_if_no_acl)
    }
}

/// Returns the command that removes `grant`.
pub(super) fn removal_command(grant: &Acl) -> String {
    let resource = match grant.resource_type {
        ResourceType::Cluster => "--cluster".to_owned(),
        ResourceType::Topic => format!("--topic {}", shell_quote(&grant.name)),
        ResourceType::Group => format!("--group {}", shell_quote(&grant.name)),
        ResourceType::TransactionalId => format!("--transactional-id {}", shell_quote(&grant.name)),
        _ => return "highwater acl remove".to_owned(),
    };
    format!(
        "highwater acl remove --permission allow --user {} --operation {} {resource}{} --host {}",
        shell_quote(grant.principal.strip_prefix("User:").unwrap_or(&grant.principal)),
        grant.operation.name(),
        if grant.pattern == PatternType::Prefixed { " --prefix" } else { "" },
        shell_quote(&grant.host)
    )
}

impl SyncDraft<'_> {
    /// Asks for a decision about a grant that only the target has, if the source may have taken over from the target
    /// and revoked it since, if the target is a standby, or if a trial may have left it. The mirror never removes such a grant, because
    /// it may be the operator's own access.
    pub(super) fn failback_finding(&self, acl: &Acl, access: &AccessComparison<'_>) -> Option<MirrorFinding> {
        let undoes_block = self.inherited_rules.contains(&CopiedRule::AppliedBlock(acl.clone()));
        let may_be_from_trial = self.copied_rules.contains(&CopiedRule::RepeatedCopy) && !undoes_block;
        let is_suspect =
            self.is_source_promoted || self.image().mirrors().is_standby(self.name) || may_be_from_trial;
        if !is_suspect || acl.permission != Allow || access.is_ignored(acl) {
            return None;
        }
        let copies = || access.topics.names(TopicOrigin::Copied);
        // A user needs no grant on a topic to use one on the cluster.
        let affects_all = acl.resource_type != ResourceType::Topic && access.differs(acl);
        let affected = if affects_all { copies().collect() } else { access.affected_copies(acl) };
        if affected.is_empty() {
            return None;
        }
        let mut sentence = format!(
            "Only this cluster has this ACL: {acl}. If the source has revoked it, or a trial has left it, run `{}` here. \
             To keep it, add it at the source, or run \
             `highwater mirror create {} --exclude-acls PATTERN`, which also removes the copied grants that match.",
            removal_command(acl),
            self.name
        );
        if acl.resource_type == ResourceType::Cluster {
            sentence += " Keep it if it is your own access to this cluster.";
        }
        Some(MirrorFinding::new(FindingVerdict::Note, sentence).with_topics(affected).needing(Decision::Acls))
    }

    /// Whether `acl`, which only the target has, may stem from the source or from an earlier attempt. In a failback, a
    /// denial may have forced the clients to leave this cluster.
    pub(super) fn may_be_leftover(&self, acl: &Acl, access: &AccessComparison<'_>) -> bool {
        self.copied_by_siblings.contains(&CopiedRule::Acl(acl.clone()))
            || self.copied_rules.contains(&CopiedRule::ReleasedAcl(acl.clone()))
            || (acl.permission == Deny && (access.has_earlier_attempt || self.is_source_promoted))
    }
}

/// Narrows `part` to each of `acls` that has this permission for some of its requests.
fn overlaps(part: &Acl, acls: &Acls, permission: Permission) -> Vec<Acl> {
    let overlap = |acl: &Acl| if acl.permission == permission { intersect(part, acl) } else { None };
    if part.pattern == PatternType::Literal && part.name != WILDCARD {
        enclosing(acls, part).filter_map(overlap).collect()
    } else {
        acls.iter().filter_map(overlap).collect()
    }
}
