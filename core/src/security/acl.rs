//! One access rule, and the filters that find rules (KIP-11, KIP-290).

use super::quoted;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{AclCreation, DeleteAclsFilter, DescribeAclsRequest};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;

/// Every name, or every host.
pub const WILDCARD: &str = "*";
/// The name of the cluster as a resource.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// The code with which a filter takes every value.
const ANY: i8 = 1;
/// The pattern type of a filter for all rules that apply to a name.
const MATCH: i8 = 2;
const TEXT_BYTES_MAX: usize = 1000;

/// Declares an enum with Kafka's codes and our words. The metadata log has the position of a variant, so new ones go last.
macro_rules! coded {
    ($(#[$meta:meta])* $name:ident, $what:literal { $($variant:ident = $code:literal $word:literal,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[repr(i8)]
        pub enum $name {
            $(#[doc = $word] $variant = $code,)*
        }

        impl $name {
            /// Every value.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The value of a code in a request.
            pub fn of_code(code: i8) -> Result<Self, String> {
                let found = Self::ALL.iter().copied().find(|known| *known as i8 == code);
                found.ok_or_else(|| format!("A rule cannot have the {} {code}.", $what))
            }

            /// The word for it in commands and messages.
            pub const fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word,)*
                }
            }
        }
    };
}

coded! {
    /// What a request does.
    Operation, "operation" {
        All = 2 "all",
        Read = 3 "read",
        Write = 4 "write",
        Create = 5 "create",
        Delete = 6 "delete",
        Alter = 7 "alter",
        Describe = 8 "describe",
        ClusterAction = 9 "cluster-action",
        DescribeConfigs = 10 "describe-configs",
        AlterConfigs = 11 "alter-configs",
        IdempotentWrite = 12 "idempotent-write",
        CreateTokens = 13 "create-tokens",
        DescribeTokens = 14 "describe-tokens",
        TwoPhaseCommit = 15 "two-phase-commit",
    }
}

coded! {
    /// What rules protect.
    ResourceType, "resource type" {
        Topic = 2 "topic",
        Group = 3 "group",
        Cluster = 4 "cluster",
        TransactionalId = 5 "transactional-id",
        DelegationToken = 6 "delegation-token",
        User = 7 "user",
    }
}

coded! {
    /// How a rule names resources.
    Pattern, "pattern type" {
        Literal = 3 "literal",
        Prefixed = 4 "prefixed",
    }
}

coded! {
    /// What a rule does.
    Permission, "permission type" {
        Deny = 2 "deny",
        Allow = 3 "allow",
    }
}

impl ResourceType {
    /// The error for a client that lacks a right.
    pub const fn refusal(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TopicAuthorizationFailed,
            Self::Group => ErrorCode::GroupAuthorizationFailed,
            Self::Cluster => ErrorCode::ClusterAuthorizationFailed,
            Self::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            Self::DelegationToken | Self::User => ErrorCode::DelegationTokenAuthorizationFailed,
        }
    }

    /// Whether any request needs this right on such a resource.
    pub const fn has(self, operation: Operation) -> bool {
        use Operation::*;
        matches!(
            (self, operation),
            (_, All)
                | (
                    Self::Topic | Self::Group | Self::Cluster,
                    Describe | Delete | DescribeConfigs | AlterConfigs
                )
                | (Self::Topic, Read | Write | Create | Alter)
                | (Self::Group, Read)
                | (Self::Cluster, Create | Alter | ClusterAction | IdempotentWrite)
                | (Self::TransactionalId, Describe | Write | TwoPhaseCommit)
                | (Self::DelegationToken, Describe)
                | (Self::User, CreateTokens | DescribeTokens)
        )
    }
}

/// One resource, by type and name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a>(pub ResourceType, pub &'a str);

impl<'a> Resource<'a> {
    /// The cluster as a whole.
    pub const CLUSTER: Self = Self(ResourceType::Cluster, CLUSTER_NAME);

    /// A topic.
    pub const fn topic(name: &'a str) -> Self {
        Self(ResourceType::Topic, name)
    }

    /// A group of any type.
    pub const fn group(id: &'a str) -> Self {
        Self(ResourceType::Group, id)
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ResourceType::Cluster => f.write_str("the cluster"),
            kind => write!(f, "{} {}", kind.word(), quoted(self.1)),
        }
    }
}

/// One rule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// What it protects.
    pub resource_type: ResourceType,
    /// Whether `name` is a whole name or its beginning.
    pub pattern: Pattern,
    /// The literal [`WILDCARD`] is every name.
    pub name: String,
    /// `User:NAME`; `User:*` is everybody.
    pub principal: String,
    /// An IP address, a network as `ADDRESS/BITS`, or the [`WILDCARD`].
    pub host: String,
    /// What is allowed or denied.
    pub operation: Operation,
    /// Which of the two.
    pub permission: Permission,
}

impl Acl {
    /// The rule that a request describes, or what is wrong with it.
    pub fn of(creation: AclCreation) -> Result<Self, String> {
        let acl = Self {
            resource_type: ResourceType::of_code(creation.resource_type)?,
            pattern: Pattern::of_code(creation.resource_pattern_type)?,
            name: creation.resource_name,
            principal: creation.principal,
            host: creation.host,
            operation: Operation::of_code(creation.operation)?,
            permission: Permission::of_code(creation.permission_type)?,
        };
        if acl.name.is_empty() {
            Err("A rule needs the name of a resource, or * for all.".to_owned())
        } else if acl.resource_type == ResourceType::Cluster && acl.name != CLUSTER_NAME {
            Err(format!("In a rule, the name of the cluster is always {CLUSTER_NAME}."))
        } else if !acl.principal.contains(':') {
            Err(format!("The principal {} lacks its type: write User:NAME.", quoted(&acl.principal)))
        } else if [&acl.name, &acl.principal, &acl.host].iter().any(|text| text.len() > TEXT_BYTES_MAX) {
            Err(format!("Name, principal and host of a rule can have {TEXT_BYTES_MAX} bytes each."))
        } else {
            Ok(acl)
        }
    }

    /// The rule as a request has it.
    pub fn creation(&self) -> AclCreation {
        AclCreation {
            resource_type: self.resource_type as i8,
            resource_name: self.name.clone(),
            resource_pattern_type: self.pattern as i8,
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: self.operation as i8,
            permission_type: self.permission as i8,
        }
    }

    /// Why the rule is legal, and cannot do what its author meant.
    pub fn doubt(&self) -> Option<&'static str> {
        if self.name.ends_with(WILDCARD) && !self.is_for_every_name() {
            Some("* is a wildcard only as a whole literal name, and here it is an ordinary character")
        } else if !self.principal.starts_with("User:") {
            Some("the principal of every client begins with User:")
        } else if self.host != WILDCARD && network(&self.host).is_none() {
            Some("a host is an IP address, a network such as 10.0.0.0/8, or *")
        } else {
            None
        }
    }

    pub(super) fn is_for_every_name(&self) -> bool {
        self.pattern == Pattern::Literal && self.name == WILDCARD
    }

    /// Whether it is about a resource of this name.
    pub fn covers_name(&self, name: &str) -> bool {
        self.is_for_every_name()
            || self.name == name
            || (self.pattern == Pattern::Prefixed && name.starts_with(&self.name))
    }

    pub(super) fn covers_host(&self, host: IpAddr) -> bool {
        self.host == WILDCARD
            || network(&self.host)
                .is_some_and(|(address, bits)| (address ^ number(host)).leading_zeros() >= bits)
    }

    /// Only a permission implies others: who is denied reading may still describe.
    pub(super) fn covers_operation(&self, operation: Operation) -> bool {
        use Operation::*;
        let is_implied = matches!(
            (self.operation, operation),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        );
        self.operation == All
            || self.operation == operation
            || (is_implied && self.permission == Permission::Allow)
    }
}

/// An address of either family as one of IPv6.
const fn number(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// The [`number`] of a rule's host, and how many of its bits count.
fn network(host: &str) -> Option<(u128, u32)> {
    let Some((address, bits)) = host.split_once('/') else { return Some((number(host.parse().ok()?), 128)) };
    let address: IpAddr = address.parse().ok()?;
    let bits = u32::from(bits.parse::<u8>().ok()?) + if address.is_ipv4() { 96 } else { 0 };
    (bits <= 128).then(|| (number(address), bits))
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} on ", self.permission.word(), self.operation.word())?;
        match self.pattern {
            Pattern::Prefixed => {
                write!(f, "every {} that begins with {}", self.resource_type.word(), quoted(&self.name))
            }
            Pattern::Literal if self.name == WILDCARD => write!(f, "every {}", self.resource_type.word()),
            Pattern::Literal => Resource(self.resource_type, &self.name).fmt(f),
        }?;
        write!(f, " for {}", self.principal.escape_debug())?;
        if self.host == WILDCARD { Ok(()) } else { write!(f, " from {}", self.host.escape_debug()) }
    }
}

/// What DescribeAcls and DeleteAcls look for.
#[derive(Clone, Debug)]
pub struct AclFilter(DeleteAclsFilter);

impl AclFilter {
    /// The request for all rules.
    pub fn everything() -> DescribeAclsRequest {
        DescribeAclsRequest {
            resource_type_filter: ANY,
            pattern_type_filter: ANY,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        }
    }

    /// The filter of a deletion, or which of its codes is unknown.
    pub(crate) fn of_deletion(filter: DeleteAclsFilter) -> Result<Self, String> {
        let given = |code| (code != ANY).then_some(code);
        given(filter.resource_type_filter).map(ResourceType::of_code).transpose()?;
        given(filter.pattern_type_filter).filter(|code| *code != MATCH).map(Pattern::of_code).transpose()?;
        given(filter.operation).map(Operation::of_code).transpose()?;
        given(filter.permission_type).map(Permission::of_code).transpose()?;
        Ok(Self(filter))
    }

    /// The same for a question.
    pub fn of_question(request: DescribeAclsRequest) -> Result<Self, String> {
        Self::of_deletion(DeleteAclsFilter {
            resource_type_filter: request.resource_type_filter,
            resource_name_filter: request.resource_name_filter,
            pattern_type_filter: request.pattern_type_filter,
            principal_filter: request.principal_filter,
            host_filter: request.host_filter,
            operation: request.operation,
            permission_type: request.permission_type,
        })
    }

    /// The deletion of exactly one rule.
    pub fn only(acl: &Acl) -> DeleteAclsFilter {
        DeleteAclsFilter {
            resource_type_filter: acl.resource_type as i8,
            resource_name_filter: Some(acl.name.clone()),
            pattern_type_filter: acl.pattern as i8,
            principal_filter: Some(acl.principal.clone()),
            host_filter: Some(acl.host.clone()),
            operation: acl.operation as i8,
            permission_type: acl.permission as i8,
        }
    }

    /// The name that every rule has which it finds, if there is one.
    pub(super) fn exact_name(&self) -> Option<&str> {
        if self.0.pattern_type_filter == MATCH { None } else { self.0.resource_name_filter.as_deref() }
    }

    pub(super) fn principal(&self) -> Option<&str> {
        self.0.principal_filter.as_deref()
    }

    /// Whether it finds this rule.
    pub fn matches(&self, acl: &Acl) -> bool {
        let filter = &self.0;
        let code = |wanted: i8, found: i8| wanted == ANY || wanted == found;
        let text =
            |wanted: &Option<String>, found: &str| wanted.as_deref().is_none_or(|wanted| wanted == found);
        let has_name = match filter.pattern_type_filter {
            MATCH => filter.resource_name_filter.as_deref().is_none_or(|name| acl.covers_name(name)),
            pattern => code(pattern, acl.pattern as i8) && text(&filter.resource_name_filter, &acl.name),
        };
        has_name
            && code(filter.resource_type_filter, acl.resource_type as i8)
            && code(filter.operation, acl.operation as i8)
            && code(filter.permission_type, acl.permission as i8)
            && text(&filter.principal_filter, &acl.principal)
            && text(&filter.host_filter, &acl.host)
    }
}
