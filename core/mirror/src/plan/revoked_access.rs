//! Lists the access that the source has ended and the target still gives, for the deletion of the last mirror that
//! compares their ACLs. Administrators are also reported as differences.
//!
//! The source may have either moved a client or dismissed its user. It does not matter how the target got the grant, or
//! why the mirror has kept it, because nothing reports the difference after the deletion.

use super::acl_access::removal_command;
use super::acl_narrowing::controls_administration;
use super::acl_overlap::{enclosing, is_contained, overrides, split_by_operation};
use super::acl_stages::{compile_exclusion, is_part_of_grant};
use super::consumers::WILDCARD_PRINCIPAL;
use super::follow::SyncDraft;
use super::history::recorded_acls;
use crate::catalog::SourceCatalog;
use crate::finding::{DENIED_ADMINISTRATOR, FindingVerdict, MirrorFinding, REVOKED_ADMINISTRATOR};
use crate::ownership::{TargetTopics, TopicOrigin};
use crate::selection::matches_acl;
use highwater_core::metadata::{MetadataImage, PlanContext};
use highwater_core::security::{Acl, Acls, Authorizer, Permission, ResourceType};

/// Describes each grant that only the source has revoked, and each user that only the source denies, with the command
/// that ends the access.
pub fn revoked_access(
    image: &MetadataImage,
    context: PlanContext<'_>,
    name: &str,
    catalog: &SourceCatalog,
) -> Vec<String> {
    let topics = TargetTopics::new(image, &catalog.cluster_id);
    let describe = |acl: &Acl| match acl.permission {
        Permission::Allow => {
            format!("The source has removed {acl}. `{}` does so here.", removal_command(acl))
        }
        _ => format!("Only the source has {acl}. `highwater acl deny` sets it here."),
    };
    let is_relevant = |acl: &Acl| outlives_copies(acl, &topics);
    ended_access(image, context, name, catalog, &topics, is_relevant).into_iter().map(describe).collect()
}

impl SyncDraft<'_> {
    /// Reports the administrators whom only the source has revoked or denied, while the mirror is paused after a migration,
    /// or copies no topic. Such a user may be dismissed, or may be the target's only administrator. No `promote` may follow
    /// that asks for a decision, so `verify` must fail.
    pub(super) fn report_revoked_administrators(&mut self, catalog: &SourceCatalog, topics: &TargetTopics) {
        let image = self.image();
        let is_paused_after_migration =
            self.mirror.is_paused && image.mirrors().has_migrated_from(&self.mirror.cluster_id);
        if topics.is_copying() && !is_paused_after_migration {
            return;
        }
        let ended = ended_access(image, self.context, self.name, catalog, topics, controls_administration);
        let findings = Vec::from_iter(ended.into_iter().map(|acl| self.revoked_administrator_finding(acl)));
        self.findings.extend(findings);
    }

    fn revoked_administrator_finding(&self, acl: &Acl) -> MirrorFinding {
        let is_last_acl = enclosing(&self.image().security().acls, acl).all(|other| other == acl);
        let prerequisite = if is_last_acl && Authorizer::is_open_by_default(self.context.static_config) {
            "First name another administrator with `highwater acl allow`, because a cluster without ACLs is open to \
             everybody here. "
        } else {
            ""
        };
        let (cause, remedy) = match acl.permission {
            Permission::Allow => (REVOKED_ADMINISTRATOR, format!("`{}` ends it", removal_command(acl))),
            _ => (DENIED_ADMINISTRATOR, "`highwater acl deny` sets it".to_owned()),
        };
        let sentence = format!(
            "{cause}: {acl}. {prerequisite}{remedy} here. To keep the access, run `highwater mirror create {} \
             --exclude-acls USER`.",
            self.name
        );
        MirrorFinding::new(FindingVerdict::Differs, sentence)
    }
}

/// Returns the relevant grants that only the source has revoked, and the relevant denials that only the source has.
fn ended_access<'a>(
    image: &'a MetadataImage,
    context: PlanContext<'_>,
    name: &'a str,
    catalog: &'a SourceCatalog,
    topics: &TargetTopics,
    is_relevant: impl Fn(&Acl) -> bool,
) -> Vec<&'a Acl> {
    let Some((source, authorizer)) =
        catalog.acls.as_ref().zip(Authorizer::from_config(context.static_config))
    else {
        return Vec::new();
    };
    let target = &image.security().acls;
    let recorded = recorded_acls(image, name, &catalog.cluster_id);
    let mirrors = image.mirrors();
    let options = mirrors.options(name);
    let patterns =
        mirrors.history().acl_exclusions(&catalog.cluster_id).chain([options.excluded_acls.as_str()]);
    let exclusions = Vec::from_iter(patterns.filter_map(compile_exclusion));
    // An exclusion declares that the target controls the ACL.
    let is_compared =
        |acl: &Acl| is_relevant(acl) && !exclusions.iter().any(|pattern| matches_acl(pattern, acl));

    // Another source that has no topic here, such as that of a rehearsal, needs none of its grants.
    let has_unrelated_topic = topics.names(TopicOrigin::Unrelated).next().is_some();
    let is_revoked = |grant: &Acl| {
        grant.permission == Permission::Allow
            && target.contains(grant)
            && !(has_unrelated_topic && topics.is_recorded_by_other_source(grant))
            && !source.iter().any(|other| other == grant || is_part_of_grant(grant, other))
    };
    // A denial for all users is part of a cutover, and a recorded one is missing because an operator has deleted it.
    let is_missing_denial = |denial: &Acl| {
        denial.permission == Permission::Deny
            && denial.principal != WILDCARD_PRINCIPAL
            && !recorded.contains(&denial)
            && (denial.resource_type != ResourceType::Topic
                || !topics.covered_by(denial, TopicOrigin::Promoted).is_empty())
            && allows_part_of(target, &authorizer, denial)
    };
    let revoked = recorded.iter().copied().filter(|acl| is_compared(acl) && is_revoked(acl));
    revoked.chain(source.iter().filter(|acl| is_compared(acl) && is_missing_denial(acl))).collect()
}

/// Whether `acl` still decides about access to records once the copies are deleted. The next mirror of the source updates
/// any other ACL before it copies a topic.
fn outlives_copies(acl: &Acl, topics: &TargetTopics) -> bool {
    topics.has_topic_in_use()
        || controls_administration(acl)
        || !topics.covered_by(acl, TopicOrigin::Unrelated).is_empty()
}

/// Whether `acls` allow any request that `denial` denies.
fn allows_part_of(acls: &Acls, authorizer: &Authorizer, denial: &Acl) -> bool {
    let is_open = authorizer.allow_if_no_acl() && enclosing(acls, denial).next().is_none();
    split_by_operation(denial).iter().filter(|part| !is_contained(part, acls, Permission::Deny)).any(|part| {
        is_open || acls.iter().any(|acl| acl.permission == Permission::Allow && overrides(part, acl))
    })
}
