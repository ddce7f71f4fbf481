//! Compares ACLs as sets of requests. A *part* is a deny ACL for a single operation.
//!
//! Where the answer is uncertain, as for two different networks, ACLs overlap and neither contains the other.

use highwater_core::security::{
    Acl, Acls, Operation, PatternType, Permission, Resource, ResourceType, WILDCARD,
};
use std::net::IpAddr;

/// Splits a deny ACL into one part for each operation that it denies.
pub(super) fn split_by_operation(denial: &Acl) -> Vec<Acl> {
    if denial.operation != Operation::All {
        return vec![denial.clone()];
    }
    let operations =
        Operation::ALL.iter().filter(|it| **it != Operation::All && denial.resource_type.supports(**it));
    operations.map(|&operation| Acl { operation, ..denial.clone() }).collect()
}

/// Narrows `part` to the requests to which `other` applies too. Returns `None` if there are none.
pub(super) fn intersect(part: &Acl, other: &Acl) -> Option<Acl> {
    let Acl { pattern, name, .. } = narrower_by_name(part, other)?;
    let principal = if part.principal == "User:*" { &other.principal } else { &part.principal };
    let mut common = Acl {
        pattern: *pattern,
        name: name.clone(),
        principal: principal.clone(),
        host: other.host.clone(),
        ..*part
    };
    let address = |acl: &Acl| acl.host.parse().ok().map(|it: IpAddr| it.to_canonical());
    if !other.includes(&common) || address(part).zip(address(other)).is_some_and(|(a, b)| a != b) {
        return None;
    }
    if part.host != WILDCARD {
        common.host.clone_from(&part.host);
    }
    Some(common)
}

/// Whether two grants allow a common request, if their hosts overlap.
pub(super) fn may_share_requests(first: &Acl, second: &Acl) -> bool {
    let shares_operation =
        first.operation == second.operation || [first.operation, second.operation].contains(&Operation::All);
    shares_operation && shares_user(first, second) && narrower_by_name(first, second).is_some()
}

/// Whether `grant` lets a user create any topic again, after `revoked` allowed that in the other way. `Create` on the
/// cluster and `Create` on every topic are equivalent.
pub(super) fn restores_topic_creation(grant: &Acl, revoked: &Acl) -> bool {
    let covers_all_topics = |acl: &Acl| {
        acl.resource_type == ResourceType::Cluster
            || (acl.resource_type == ResourceType::Topic
                && acl.pattern == PatternType::Literal
                && acl.name == WILDCARD)
    };
    grant.resource_type != revoked.resource_type
        && [grant, revoked].into_iter().all(covers_all_topics)
        && grant.operation == Operation::Create
        && matches!(revoked.operation, Operation::Create | Operation::All)
        && shares_user(grant, revoked)
}

pub(super) fn shares_user(first: &Acl, second: &Acl) -> bool {
    first.principal == second.principal || first.principal == "User:*" || second.principal == "User:*"
}

/// Returns the ACL whose resources both ACLs cover, or `None` if they share no resource.
pub(super) fn narrower_by_name<'a>(first: &'a Acl, second: &'a Acl) -> Option<&'a Acl> {
    if contains_names(first, second) { Some(second) } else { contains_names(second, first).then_some(first) }
}

fn contains_names(outer: &Acl, inner: &Acl) -> bool {
    let is_wildcard = |acl: &Acl| acl.pattern == PatternType::Literal && acl.name == WILDCARD;
    let is_as_wide = outer.pattern == PatternType::Prefixed || inner.pattern == PatternType::Literal;
    outer.resource_type == inner.resource_type
        && (is_wildcard(outer) || (is_as_wide && !is_wildcard(inner) && outer.covers_name(&inner.name)))
}

/// Returns those of `acls` that cover all resources of `inner`.
pub(super) fn enclosing<'a>(acls: &'a Acls, inner: &'a Acl) -> impl Iterator<Item = &'a Acl> {
    acls.for_resource(Resource(inner.resource_type, &inner.name)).filter(move |it| contains_names(it, inner))
}

/// Whether one of `acls` has this permission for all requests of `part`.
pub(super) fn is_contained(part: &Acl, acls: &Acls, permission: Permission) -> bool {
    enclosing(acls, part).any(|it| it.permission == permission && it.includes(part))
}

/// Whether `denial` denies a request that `grant` allows.
pub(super) fn overrides(denial: &Acl, grant: &Acl) -> bool {
    split_by_operation(denial).iter().any(|part| intersect(part, grant).is_some())
}
