//! Decides by the rules, as Kafka's StandardAuthorizer does (KIP-801).

use super::{Acl, AclFilter, NODE, Operation, Pattern, Permission, Resource, ResourceType, WILDCARD};
use crate::config::{ConfigMap, parse_boolean};
use crate::metadata::CowMap;
use crate::sorted::SortedMap;
use std::fmt;
use std::net::IpAddr;

type ByName = CowMap<String, CowMap<Acl, ()>>;

/// All rules of a cluster.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Acls(SortedMap<(ResourceType, Pattern), ByName>);

impl Acls {
    /// Every rule, in the order of [`Acl`].
    pub fn iter(&self) -> impl Iterator<Item = &Acl> {
        self.0.values().flat_map(CowMap::values).flat_map(CowMap::iter).map(|(acl, ())| acl)
    }

    /// Whether this rule is among them.
    pub fn contains(&self, acl: &Acl) -> bool {
        self.named(acl.resource_type, acl.pattern, &acl.name).is_some_and(|rules| rules.contains_key(acl))
    }

    fn named(&self, kind: ResourceType, pattern: Pattern, name: &str) -> Option<&CowMap<Acl, ()>> {
        self.0.get(&(kind, pattern))?.get(name)
    }

    /// The rules that a filter may find, in the order of [`Acl`]. A filter with a name needs no scan of all rules, nor, if
    /// it also has a principal, of all rules of that name.
    pub fn candidates<'a>(&'a self, filter: &'a AclFilter) -> Box<dyn Iterator<Item = &'a Acl> + 'a> {
        let Some(name) = filter.exact_name() else { return Box::new(self.iter()) };
        let of_name = self.0.iter().filter_map(move |(kind, by_name)| Some((*kind, by_name.get(name)?)));
        let Some(principal) = filter.principal() else {
            return Box::new(of_name.flat_map(|(_, rules)| rules.iter()).map(|(acl, ())| acl));
        };
        Box::new(of_name.flat_map(move |((resource_type, pattern), rules)| {
            // No rule of this principal sorts before this one.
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

    /// Adds a rule, or removes it.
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

    /// The rules about a resource, whomever they name.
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

/// Who asks.
#[derive(Clone, Copy, Debug)]
pub struct Subject<'a> {
    /// `User:NAME`
    pub principal: &'a str,
    /// From where.
    pub host: IpAddr,
}

impl Subject<'_> {
    fn meets(self, acl: &Acl, operation: Operation) -> bool {
        (acl.principal == self.principal || acl.principal == "User:*")
            && acl.covers_operation(operation)
            && acl.covers_host(self.host)
    }
}

/// Whether somebody may do something, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision<'a> {
    /// Allowed by `super.users`.
    SuperUser,
    /// This rule decides.
    Rule(&'a Acl),
    /// Allowed by `allow.everyone.if.no.acl.found`.
    Unprotected,
    /// Denied for lack of a rule.
    NotAllowed,
}

impl Decision<'_> {
    /// Whether the answer is yes.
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

/// The settings that decide beside the rules.
#[derive(Clone, Debug, Default)]
pub struct Authorizer {
    super_users: Vec<String>,
    allows_unprotected: bool,
}

impl Authorizer {
    /// The authorizer of a node with these settings, if they ask for one.
    pub fn of(settings: &ConfigMap) -> Option<Self> {
        settings.get("authorizer.class.name").filter(|name| !name.trim().is_empty())?;
        let allows_unprotected =
            settings.get("allow.everyone.if.no.acl.found").and_then(|text| parse_boolean(text));
        Some(Self {
            super_users: Self::super_users(settings),
            allows_unprotected: allows_unprotected == Some(true),
        })
    }

    /// The principals in `super.users`. Semicolons separate them, because the names in certificates have commas.
    pub fn super_users(settings: &ConfigMap) -> Vec<String> {
        let names = settings.get("super.users").into_iter().flat_map(|text| text.split(';'));
        names.map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
    }

    /// `allow.everyone.if.no.acl.found`
    pub const fn allows_unprotected(&self) -> bool {
        self.allows_unprotected
    }

    /// Whether no rule applies to this principal.
    pub fn is_super_user(&self, principal: &str) -> bool {
        principal == NODE || self.super_users.iter().any(|user| user == principal)
    }

    /// Decides. A rule that denies wins over any that allows.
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

    /// Whether there can be a topic to which somebody may write. Then an idempotent producer needs no other right (KIP-679).
    pub fn allows_writing_somewhere(&self, acls: &Acls, who: Subject<'_>) -> bool {
        // No topic has a blank in its name, so this stands for the names that no other rule knows.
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
