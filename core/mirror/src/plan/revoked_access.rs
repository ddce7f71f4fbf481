//! Lists the access that the source has ended and the target still gives, for the deletion of the last mirror that
//! compares their ACLs.
//!
//! The source may have either moved a client or dismissed its user. It does not matter how the target got the grant, or
//! why the mirror has kept it, because nothing reports the difference after the deletion.

use super::acl_access::removal_command;
use super::acl_narrowing::controls_administration;
use super::acl_overlap::{enclosing, is_contained, overrides, split_by_operation};
use super::acl_stages::{compile_exclusion, is_part_of_grant};
use super::consumers::WILDCARD_PRINCIPAL;
use super::history::recorded_acls;
use crate::catalog::SourceCatalog;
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
    let is_compared = |acl: &Acl| {
        outlives_copies(acl, &topics) && !exclusions.iter().any(|pattern| matches_acl(pattern, acl))
    };

    let is_revoked = |grant: &Acl| {
        grant.permission == Permission::Allow
            && target.contains(grant)
            && !topics.is_recorded_by_other_source(grant)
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
    let revoked = recorded.iter().filter(|acl| is_revoked(acl) && is_compared(acl));
    let denied = source.iter().filter(|acl| is_missing_denial(acl) && is_compared(acl));
    revoked
        .map(|grant| format!("The source has removed {grant}. `{}` does so here.", removal_command(grant)))
        .chain(
            denied.map(|denial| format!("Only the source has {denial}. `highwater acl deny` sets it here.")),
        )
        .collect()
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
