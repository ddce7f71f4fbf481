//! Authorizes operations against the cluster's ACLs, with the semantics of Kafka's StandardAuthorizer
//! (KIP-801). One rule is an addition: a default dead-letter topic is never more accessible than its source.

use super::{Acl, AclFilter, NODE, Operation, PatternType, Permission, Resource, ResourceType, WILDCARD};
use crate::config::{ConfigMap, parse_boolean};
use crate::metadata::CowMap;
use crate::share::dead_letter_sources;
use crate::sorted::SortedMap;
use std::fmt;
use std::net::IpAddr;

type AclsByName = CowMap<String, CowMap<Acl, ()>>;

/// All ACLs of a cluster, indexed by resource type, pattern type and resource name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls(SortedMap<(ResourceType, PatternType), AclsByName>);

impl Acls {
    /// Iterates over all ACLs in the sort order of [`Acl`].
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.0.values().flat_map(CowMap::values).flat_map(CowMap::iter).map(|(acl, ())| acl)
    }

    /// Whether the cluster has exactly this ACL.
    pub fn contains(&self, acl: &Acl) -> bool {
        self.with_name(acl.resource_type, acl.pattern, &acl.name).is_some_and(|rules| rules.contains_key(acl))
    }

    fn with_name(&self, kind: ResourceType, pattern: PatternType, name: &str) -> Option<&CowMap<Acl, ()>> {
        self.0.get(&(kind, pattern))?.get(name)
    }

    /// Returns a superset of the ACLs that `filter` matches, in the sort order of [`Acl`]. A resource name in
    /// the filter limits the scan to the ACLs with that name, and a principal narrows it further.
    pub fn candidates<'a>(&'a self, filter: &'a AclFilter) -> Box<dyn Iterator<Item = &'a Acl> + 'a> {
        let Some(name) = filter.exact_name() else { return Box::new(self.iter()) };
        let matching_name =
            self.0.iter().filter_map(move |(kind, by_name)| Some((*kind, by_name.get(name)?)));
        let Some(principal) = filter.principal() else {
            return Box::new(matching_name.flat_map(|(_, rules)| rules.iter()).map(|(acl, ())| acl));
        };
        Box::new(matching_name.flat_map(move |((resource_type, pattern), rules)| {
            // The smallest possible ACL of this principal, from which the scan starts.
            let first = Acl {
                resource_type,
                pattern,
                name: name.to_owned(),
                principal: principal.to_owned(),
                host: String::new(),
                operation: Operation::ALL[0],
                permission: Permission::ALL[0],
            };
            let from_first = rules.iter_from(&first).map(|(acl, ())| acl);
            Vec::from_iter(from_first.take_while(|acl| acl.principal == principal))
        }))
    }

    /// Adds `acl` if `is_present` is `true`, and removes it otherwise.
    pub fn set(&mut self, acl: &Acl, is_present: bool) {
        let by_name = self.0.entry((acl.resource_type, acl.pattern)).or_default();
        let mut rules = by_name.remove(&acl.name).unwrap_or_default();
        match is_present {
            true => rules.insert(acl.clone(), ()),
            false => rules.remove(acl),
        };
        if !rules.is_empty() {
            by_name.insert(acl.name.clone(), rules);
        }
        self.0.retain(|_, by_name| !by_name.is_empty());
    }

    /// Returns the literal, wildcard and prefixed ACLs that apply to a resource, for all principals.
    pub fn for_resource(&self, Resource(kind, name): Resource<'_>) -> impl Iterator<Item = &Acl> {
        let literal = [name, WILDCARD]
            .into_iter()
            .filter_map(move |name| self.with_name(kind, PatternType::Literal, name));
        // Try the prefixes of the name from the shortest on. If no rule starts with a prefix, none starts with a longer one,
        // so the search ends there.
        let prefixes = name.char_indices().map(|(at, last)| &name[..at + last.len_utf8()]);
        let prefixed = prefixes.map_while(move |prefix| {
            let (pattern, rules) = self.0.get(&(kind, PatternType::Prefixed))?.iter_from(prefix).next()?;
            pattern.starts_with(prefix).then(|| (pattern == prefix).then_some(rules))
        });
        literal.chain(prefixed.flatten()).flat_map(CowMap::iter).map(|(acl, ())| acl)
    }
}

/// The principal and host of the client whose request is being authorized.
#[derive(Clone, Copy, Debug)]
pub struct AclSubject<'a> {
    /// The client's principal, as `User:NAME`.
    pub principal: &'a str,
    /// The client's IP address.
    pub host: IpAddr,
}

impl AclSubject<'_> {
    fn matches(self, acl: &Acl, operation: Operation) -> bool {
        (acl.principal == self.principal || acl.principal == "User:*")
            && acl.covers_operation(operation)
            && acl.covers_host(self.host)
    }
}

/// The result of an authorization check, with the reason for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AclDecision<'a> {
    /// Allowed because the principal is listed in `super.users` or is the node itself.
    SuperUser,
    /// Allowed or denied by this ACL.
    Rule(&'a Acl),
    /// Allowed because the resource has no ACLs and `allow.everyone.if.no.acl.found` is set.
    Unprotected,
    /// Denied because no ACL allows the operation.
    NotAllowed,
    /// Denied because the resource is a default dead-letter topic, and the operation is not allowed on its source.
    SourceNotAllowed,
}

impl AclDecision<'_> {
    /// Whether the operation is allowed.
    pub fn is_allowed(self) -> bool {
        match self {
            Self::SuperUser | Self::Unprotected => true,
            Self::Rule(acl) => acl.permission == Permission::Allow,
            Self::NotAllowed | Self::SourceNotAllowed => false,
        }
    }
}

impl fmt::Display for AclDecision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => f.write_str("the user is in super.users"),
            Self::Rule(acl) => write!(f, "this rule decides: {acl}"),
            Self::Unprotected => {
                f.write_str("no rule names the resource, and allow.everyone.if.no.acl.found is true")
            }
            Self::NotAllowed => f.write_str("no rule allows it"),
            Self::SourceNotAllowed => {
                f.write_str("a dead-letter topic needs the same permission on its source topic")
            }
        }
    }
}

/// Authorizes operations by combining the ACLs with the settings `super.users` and
/// `allow.everyone.if.no.acl.found`.
#[derive(Clone, Debug, Default)]
pub struct Authorizer {
    super_users: Vec<String>,
    allow_if_no_acl: bool,
}

impl Authorizer {
    /// Creates the authorizer from a node's settings. Returns `None` if `authorizer.class.name` is unset or
    /// blank, which disables authorization.
    pub fn from_config(settings: &ConfigMap) -> Option<Self> {
        settings.get("authorizer.class.name").filter(|name| !name.trim().is_empty())?;
        let allow_if_no_acl =
            settings.get("allow.everyone.if.no.acl.found").and_then(|text| parse_boolean(text));
        Some(Self {
            super_users: Self::super_users(settings),
            allow_if_no_acl: allow_if_no_acl == Some(true),
        })
    }

    /// Whether a node with these settings has an authorizer that lets everybody use a resource without ACLs.
    #[doc(hidden)]
    pub fn is_open_by_default(settings: &ConfigMap) -> bool {
        Self::from_config(settings).is_some_and(|authorizer| authorizer.allow_if_no_acl)
    }

    /// Returns the principals in `super.users`. They are separated by semicolons, because distinguished names
    /// in certificates contain commas.
    pub fn super_users(settings: &ConfigMap) -> Vec<String> {
        let names = settings.get("super.users").into_iter().flat_map(|text| text.split(';'));
        names.map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
    }

    /// Whether everyone may access a resource that has no ACLs (`allow.everyone.if.no.acl.found`).
    pub const fn allow_if_no_acl(&self) -> bool {
        self.allow_if_no_acl
    }

    /// Whether the principal bypasses all ACLs, because it is a super user or the node itself.
    pub fn is_super_user(&self, principal: &str) -> bool {
        principal == NODE || self.super_users.iter().any(|user| user == principal)
    }

    /// Decides whether `subject` may perform `operation` on `resource`. Super users are always allowed. For
    /// other principals, a deny rule takes precedence over all allow rules.
    ///
    /// An operation on a default dead-letter topic must also be allowed on its source. This covers writes too,
    /// because a redrive copies the topic's records to the source.
    pub fn decide<'a>(
        &self,
        acls: &'a Acls,
        subject: AclSubject<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> AclDecision<'a> {
        if self.is_super_user(subject.principal) {
            return AclDecision::SuperUser;
        }
        let by_rules = |resource: Resource<'_>| match acls
            .for_resource(resource)
            .filter(|acl| subject.matches(acl, operation))
            .min_by_key(|acl| acl.permission)
        {
            Some(acl) => AclDecision::Rule(acl),
            None if self.allow_if_no_acl && acls.for_resource(resource).next().is_none() => {
                AclDecision::Unprotected
            }
            None => AclDecision::NotAllowed,
        };
        let is_closed = |source: &str| source.is_empty() || !by_rules(Resource::topic(source)).is_allowed();
        if resource.0 == ResourceType::Topic && dead_letter_sources(resource.1).any(is_closed) {
            return AclDecision::SourceNotAllowed;
        }
        by_rules(resource)
    }

    /// Whether `subject` may write to at least one possible topic. If so, an idempotent producer needs no
    /// further permission (KIP-679).
    pub fn can_write_any_topic(&self, acls: &Acls, subject: AclSubject<'_>) -> bool {
        // Topic names cannot contain a space, so this represents any name that no more specific ACL matches.
        const UNMATCHED_NAME: &str = " ";
        let allows =
            |name: &str| self.decide(acls, subject, Operation::Write, Resource::topic(name)).is_allowed();
        let mut write_acls = acls
            .iter()
            .filter(|acl| acl.resource_type == ResourceType::Topic && subject.matches(acl, Operation::Write));
        allows(UNMATCHED_NAME)
            || write_acls.any(|acl| allows(&acl.name) || allows(&format!("{}{UNMATCHED_NAME}", acl.name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_filter_scans_only_acls_with_its_name_and_principal() {
        let mut acls = Acls::default();
        for n in 0..1000 {
            let acl = Acl {
                resource_type: ResourceType::Topic,
                pattern: PatternType::ALL[n / 500],
                name: format!("topic-{}", n % 5),
                principal: format!("User:{}", n / 5 % 50),
                host: WILDCARD.to_owned(),
                operation: Operation::ALL[n / 250 % 2],
                permission: Permission::ALL[n % 2],
            };
            acls.set(&acl, true);
        }
        for acl in acls.iter() {
            let filter = AclFilter::from_delete_filter(AclFilter::delete_exactly(acl)).unwrap();
            let candidates = Vec::from_iter(acls.candidates(&filter));
            assert_eq!(candidates.len(), 4, "two patterns, two operations");
            assert!(candidates.contains(&acl));
        }
    }
}
