//! Authorizes operations against the cluster's ACLs, with the semantics of Kafka's StandardAuthorizer
//! (KIP-801).

use super::{Acl, AclFilter, NODE, Operation, Pattern, Permission, Resource, ResourceType, WILDCARD};
use crate::config::{ConfigMap, parse_boolean};
use crate::metadata::CowMap;
use crate::sorted::SortedMap;
use std::fmt;
use std::net::IpAddr;

type ByName = CowMap<String, CowMap<Acl, ()>>;

/// All ACLs of a cluster, indexed by resource type, pattern type and resource name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls(SortedMap<(ResourceType, Pattern), ByName>);

impl Acls {
    /// Iterates over all ACLs in the sort order of [`Acl`].
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.0.values().flat_map(CowMap::values).flat_map(CowMap::iter).map(|(acl, ())| acl)
    }

    /// Whether the cluster has exactly this ACL.
    pub fn contains(&self, acl: &Acl) -> bool {
        self.named(acl.resource_type, acl.pattern, &acl.name).is_some_and(|rules| rules.contains_key(acl))
    }

    fn named(&self, kind: ResourceType, pattern: Pattern, name: &str) -> Option<&CowMap<Acl, ()>> {
        self.0.get(&(kind, pattern))?.get(name)
    }

    /// Returns a superset of the ACLs that `filter` matches, in the sort order of [`Acl`]. A resource name in
    /// the filter limits the scan to the ACLs with that name, and a principal narrows it further.
    pub fn candidates<'a>(&'a self, filter: &'a AclFilter) -> Box<dyn Iterator<Item = &'a Acl> + 'a> {
        let Some(name) = filter.exact_name() else { return Box::new(self.iter()) };
        let of_name = self.0.iter().filter_map(move |(kind, by_name)| Some((*kind, by_name.get(name)?)));
        let Some(principal) = filter.principal() else {
            return Box::new(of_name.flat_map(|(_, rules)| rules.iter()).map(|(acl, ())| acl));
        };
        Box::new(of_name.flat_map(move |((resource_type, pattern), rules)| {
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
    pub fn of(&self, Resource(kind, name): Resource<'_>) -> impl Iterator<Item = &Acl> {
        let literal =
            [name, WILDCARD].into_iter().filter_map(move |name| self.named(kind, Pattern::Literal, name));
        // Try the prefixes of the name from the shortest on. If no rule starts with a prefix, none starts with a longer one,
        // so the search ends there.
        let prefixes = name.char_indices().map(|(at, last)| &name[..at + last.len_utf8()]);
        let prefixed = prefixes.map_while(move |prefix| {
            let (pattern, rules) = self.0.get(&(kind, Pattern::Prefixed))?.iter_from(prefix).next()?;
            pattern.starts_with(prefix).then(|| (pattern == prefix).then_some(rules))
        });
        literal.chain(prefixed.flatten()).flat_map(CowMap::iter).map(|(acl, ())| acl)
    }
}

/// The principal and host of the client whose request is being authorized.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// The client's principal, as `User:NAME`.
    pub principal: &'a str,
    /// The client's IP address.
    pub host: IpAddr,
}

impl Subject<'_> {
    fn meets(self, acl: &Acl, operation: Operation) -> bool {
        (acl.principal == self.principal || acl.principal == "User:*")
            && acl.covers_operation(operation)
            && acl.covers_host(self.host)
    }
}

/// The result of an authorization check, with the reason for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// Allowed because the principal is listed in `super.users` or is the node itself.
    SuperUser,
    /// Allowed or denied by this ACL.
    Rule(&'a Acl),
    /// Allowed because the resource has no ACLs and `allow.everyone.if.no.acl.found` is set.
    Unprotected,
    /// Denied because no ACL allows the operation.
    NotAllowed,
}

impl Decision<'_> {
    /// Whether the operation is allowed.
    pub fn allows(self) -> bool {
        match self {
            Self::SuperUser | Self::Unprotected => true,
            Self::Rule(acl) => acl.permission == Permission::Allow,
            Self::NotAllowed => false,
        }
    }
}

impl fmt::Display for Decision<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SuperUser => f.write_str("the user is in super.users"),
            Self::Rule(acl) => write!(f, "this rule decides: {acl}"),
            Self::Unprotected => {
                f.write_str("no rule names the resource, and allow.everyone.if.no.acl.found is true")
            }
            Self::NotAllowed => f.write_str("no rule allows it"),
        }
    }
}

/// Authorizes operations by combining the ACLs with the settings `super.users` and
/// `allow.everyone.if.no.acl.found`.
#[derive(Clone, Debug, Default)]
pub struct Authorizer {
    super_users: Vec<String>,
    allows_unprotected: bool,
}

impl Authorizer {
    /// Creates the authorizer from a node's settings. Returns `None` if `authorizer.class.name` is unset or
    /// blank, which disables authorization.
    pub fn of(settings: &ConfigMap) -> Option<Self> {
        settings.get("authorizer.class.name").filter(|name| !name.trim().is_empty())?;
        let allows_unprotected =
            settings.get("allow.everyone.if.no.acl.found").and_then(|text| parse_boolean(text));
        Some(Self {
            super_users: Self::super_users(settings),
            allows_unprotected: allows_unprotected == Some(true),
        })
    }

    /// Returns the principals in `super.users`. They are separated by semicolons, because distinguished names
    /// in certificates contain commas.
    pub fn super_users(settings: &ConfigMap) -> Vec<String> {
        let names = settings.get("super.users").into_iter().flat_map(|text| text.split(';'));
        names.map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
    }

    /// Whether everyone may access a resource that has no ACLs (`allow.everyone.if.no.acl.found`).
    pub const fn allows_unprotected(&self) -> bool {
        self.allows_unprotected
    }

    /// Whether the principal bypasses all ACLs, because it is a super user or the node itself.
    pub fn is_super_user(&self, principal: &str) -> bool {
        principal == NODE || self.super_users.iter().any(|user| user == principal)
    }

    /// Decides whether `subject` may perform `operation` on `resource`. A deny rule takes precedence over all
    /// allow rules.
    pub fn decide<'a>(
        &self,
        acls: &'a Acls,
        who: Subject<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Decision<'a> {
        if self.is_super_user(who.principal) {
            return Decision::SuperUser;
        }
        match acls.of(resource).filter(|acl| who.meets(acl, operation)).min_by_key(|acl| acl.permission) {
            Some(acl) => Decision::Rule(acl),
            None if self.allows_unprotected && acls.of(resource).next().is_none() => Decision::Unprotected,
            None => Decision::NotAllowed,
        }
    }

    /// Whether `subject` may write to at least one possible topic. If so, an idempotent producer needs no
    /// further permission (KIP-679).
    pub fn allows_writing_somewhere(&self, acls: &Acls, who: Subject<'_>) -> bool {
        // Topic names cannot contain a space, so this represents any name that no more specific ACL matches.
        const FRESH: &str = " ";
        let allows = |name: &str| self.decide(acls, who, Operation::Write, Resource::topic(name)).allows();
        let mut own = acls
            .iter()
            .filter(|acl| acl.resource_type == ResourceType::Topic && who.meets(acl, Operation::Write));
        allows(FRESH) || own.any(|acl| allows(&acl.name) || allows(&format!("{}{FRESH}", acl.name)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exact_filter_meets_only_the_rules_of_its_name_and_principal() {
        let mut acls = Acls::default();
        for n in 0..1000 {
            let acl = Acl {
                resource_type: ResourceType::Topic,
                pattern: Pattern::ALL[n / 500],
                name: format!("topic-{}", n % 5),
                principal: format!("User:{}", n / 5 % 50),
                host: WILDCARD.to_owned(),
                operation: Operation::ALL[n / 250 % 2],
                permission: Permission::ALL[n % 2],
            };
            acls.set(&acl, true);
        }
        for acl in acls.iter() {
            let filter = AclFilter::of_deletion(AclFilter::only(acl)).unwrap();
            let candidates = Vec::from_iter(acls.candidates(&filter));
            assert_eq!(candidates.len(), 4, "two patterns, two operations");
            assert!(candidates.contains(&acl));
        }
    }
}
