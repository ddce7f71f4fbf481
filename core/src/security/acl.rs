//! Access control rules (ACLs), and the filters with which requests select them (KIP-11, KIP-290).

use super::quoted;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{AclCreation, DeleteAclsFilter, DescribeAclsRequest};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::IpAddr;

/// The wildcard that matches every resource name or every host in an ACL.
pub const WILDCARD: &str = "*";
/// The resource name of the cluster in ACLs.
pub const CLUSTER_NAME: &str = "kafka-cluster";
/// The wire code in an ACL filter that matches every value of a field.
const ANY: i8 = 1;
/// The wire code of the pattern type MATCH, with which a filter selects all ACLs that apply to a resource name.
const MATCH: i8 = 2;
const TEXT_BYTES_MAX: usize = 1000;

/// The reason why an ACL or a filter in a request is invalid. The broker sends the message to the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AclError {
    /// A field has a wire code that no ACL can have.
    #[error("A rule cannot have the {field} {code}.")]
    UnknownCode {
        /// The field's description, such as "operation".
        field: &'static str,
        /// The code in the request.
        code: i8,
    },
    /// The resource name is empty.
    #[error("A rule needs the name of a resource, or * for all.")]
    EmptyName,
    /// An ACL on the cluster has a resource name other than [`CLUSTER_NAME`].
    #[error("In a rule, the name of the cluster is always {CLUSTER_NAME}.")]
    WrongClusterName,
    /// This principal lacks a prefix such as `User:`.
    #[error("The principal {} lacks its type: write User:NAME.", quoted(.0))]
    UntypedPrincipal(String),
    /// The resource name, the principal or the host exceeds the length limit.
    #[error("Name, principal and host of a rule can have {TEXT_BYTES_MAX} bytes each.")]
    TooLong,
}

/// Declares an ACL enum with each variant's Kafka wire code and display name. The metadata log stores a variant
/// by its index, so add new variants at the end.
macro_rules! acl_enum {
    ($(#[$meta:meta])* $name:ident, $description:literal { $($variant:ident = $code:literal $text:literal,)* }) => {
        $(#[$meta])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[repr(i8)]
        pub enum $name {
            $(#[doc = $text] $variant = $code,)*
        }

        impl $name {
            /// All values of this ACL field, in declaration order.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Converts a wire code from a request. Fails with a message for the client if the code is unknown.
            pub fn from_code(code: i8) -> Result<Self, AclError> {
                let found = Self::ALL.iter().copied().find(|known| *known as i8 == code);
                found.ok_or(AclError::UnknownCode { field: $description, code })
            }

            /// Returns the name of this operation, resource type, pattern type or permission in CLI commands
            /// and messages.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }
    };
}

acl_enum! {
    /// An operation that an ACL allows or denies.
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

acl_enum! {
    /// The type of resource that an ACL protects.
    ResourceType, "resource type" {
        Topic = 2 "topic",
        Group = 3 "group",
        Cluster = 4 "cluster",
        TransactionalId = 5 "transactional-id",
        DelegationToken = 6 "delegation-token",
        User = 7 "user",
    }
}

acl_enum! {
    /// How an ACL's name matches resource names: literally or as a prefix.
    PatternType, "pattern type" {
        Literal = 3 "literal",
        Prefixed = 4 "prefixed",
    }
}

acl_enum! {
    /// The effect of an ACL: it either allows or denies its operation.
    Permission, "permission type" {
        Deny = 2 "deny",
        Allow = 3 "allow",
    }
}

impl ResourceType {
    /// Returns the error code for a client that is not authorized to access a resource of this type.
    pub const fn authorization_error(self) -> ErrorCode {
        match self {
            Self::Topic => ErrorCode::TopicAuthorizationFailed,
            Self::Group => ErrorCode::GroupAuthorizationFailed,
            Self::Cluster => ErrorCode::ClusterAuthorizationFailed,
            Self::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
            Self::DelegationToken | Self::User => ErrorCode::DelegationTokenAuthorizationFailed,
        }
    }

    /// Whether `operation` applies to this resource type, meaning that some request requires that permission.
    pub const fn supports(self, operation: Operation) -> bool {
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

/// A resource that ACLs can protect, identified by its type and name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resource<'a>(pub ResourceType, pub &'a str);

impl<'a> Resource<'a> {
    /// The cluster resource, which covers cluster-wide operations.
    pub const CLUSTER: Self = Self(ResourceType::Cluster, CLUSTER_NAME);

    /// Returns the resource for the topic `name`.
    pub const fn topic(name: &'a str) -> Self {
        Self(ResourceType::Topic, name)
    }

    /// Returns the resource for the group `id`, which may be a group of any type.
    pub const fn group(id: &'a str) -> Self {
        Self(ResourceType::Group, id)
    }
}

impl fmt::Display for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ResourceType::Cluster => f.write_str("the cluster"),
            kind => write!(f, "{} {}", kind.name(), quoted(self.1)),
        }
    }
}

/// An access control rule, which allows or denies an operation on matching resources for a principal and host.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Acl {
    /// The type of resource that the ACL protects.
    pub resource_type: ResourceType,
    /// Whether `name` is a literal resource name or a prefix.
    pub pattern: PatternType,
    /// The resource name or prefix. The literal name [`WILDCARD`] matches every resource.
    pub name: String,
    /// The principal to which the ACL applies, as `User:NAME`. `User:*` matches every user.
    pub principal: String,
    /// The client host to which the ACL applies: an IP address, a network as `ADDRESS/BITS`, or the
    /// [`WILDCARD`].
    pub host: String,
    /// The operation that the ACL allows or denies.
    pub operation: Operation,
    /// Whether the ACL allows or denies the operation.
    pub permission: Permission,
}

impl Acl {
    /// Converts an entry of a CreateAcls request into an ACL. Fails with a message for the client if the entry
    /// is invalid.
    pub fn from_creation(creation: AclCreation) -> Result<Self, AclError> {
        let acl = Self {
            resource_type: ResourceType::from_code(creation.resource_type)?,
            pattern: PatternType::from_code(creation.resource_pattern_type)?,
            name: creation.resource_name,
            principal: creation.principal,
            host: creation.host,
            operation: Operation::from_code(creation.operation)?,
            permission: Permission::from_code(creation.permission_type)?,
        };
        if acl.name.is_empty() {
            Err(AclError::EmptyName)
        } else if acl.resource_type == ResourceType::Cluster && acl.name != CLUSTER_NAME {
            Err(AclError::WrongClusterName)
        } else if !acl.principal.contains(':') {
            Err(AclError::UntypedPrincipal(acl.principal))
        } else if [&acl.name, &acl.principal, &acl.host].iter().any(|text| text.len() > TEXT_BYTES_MAX) {
            Err(AclError::TooLong)
        } else {
            Ok(acl)
        }
    }

    /// Converts the ACL into an entry of a CreateAcls request.
    pub fn to_creation(&self) -> AclCreation {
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

    /// Returns a warning if the ACL is valid but cannot have the effect that its author probably intended.
    pub fn warning(&self) -> Option<&'static str> {
        if self.name.ends_with(WILDCARD) && !self.is_for_every_name() {
            Some("* is a wildcard only as a whole literal name, and here it is an ordinary character")
        } else if !self.principal.starts_with("User:") {
            Some("the principal of every client begins with User:")
        } else if self.host != WILDCARD && parse_network(&self.host).is_none() {
            Some("a host is an IP address, a network such as 10.0.0.0/8, or *")
        } else {
            None
        }
    }

    pub(super) fn is_for_every_name(&self) -> bool {
        self.pattern == PatternType::Literal && self.name == WILDCARD
    }

    /// Whether the ACL's name and pattern type match the resource name `name`.
    pub fn covers_name(&self, name: &str) -> bool {
        self.is_for_every_name()
            || self.name == name
            || (self.pattern == PatternType::Prefixed && name.starts_with(&self.name))
    }

    pub(super) fn covers_host(&self, host: IpAddr) -> bool {
        self.host == WILDCARD
            || parse_network(&self.host)
                .is_some_and(|(address, bits)| (address ^ address_bits(host)).leading_zeros() >= bits)
    }

    /// Whether the ACL applies to `operation`, directly or by implication. Only allow rules imply other
    /// operations: a principal that is denied Read may still Describe.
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

/// Converts an IP address to its 128 bits as an IPv6 address, mapping IPv4 addresses into IPv6.
const fn address_bits(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    }
}

/// Parses an ACL's host into its [`address_bits`] and its prefix length in IPv6 terms. Returns `None` if the
/// host is neither an IP address nor a network.
fn parse_network(host: &str) -> Option<(u128, u32)> {
    let Some((address, bits)) = host.split_once('/') else {
        return Some((address_bits(host.parse().ok()?), 128));
    };
    let address: IpAddr = address.parse().ok()?;
    let bits = u32::from(bits.parse::<u8>().ok()?) + if address.is_ipv4() { 96 } else { 0 };
    (bits <= 128).then(|| (address_bits(address), bits))
}

impl Acl {
    /// Whether this rule applies to every principal, host and operation to which `other` applies. Ignores the resources.
    pub fn includes(&self, other: &Self) -> bool {
        (self.principal == other.principal || self.principal == "User:*")
            && (self.host == other.host || self.host == WILDCARD)
            && self.covers_operation(other.operation)
    }
}

impl fmt::Display for Acl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} on ", self.permission.name(), self.operation.name())?;
        match self.pattern {
            PatternType::Prefixed => {
                write!(f, "every {} that begins with {}", self.resource_type.name(), quoted(&self.name))
            }
            PatternType::Literal if self.name == WILDCARD => write!(f, "every {}", self.resource_type.name()),
            PatternType::Literal => Resource(self.resource_type, &self.name).fmt(f),
        }?;
        write!(f, " for {}", self.principal.escape_debug())?;
        if self.host == WILDCARD { Ok(()) } else { write!(f, " from {}", self.host.escape_debug()) }
    }
}

/// A validated filter that selects ACLs for a DescribeAcls or DeleteAcls request.
#[derive(Clone, Debug)]
pub struct AclFilter(DeleteAclsFilter);

impl AclFilter {
    /// Returns a DescribeAcls request that matches all ACLs.
    pub fn describe_all() -> DescribeAclsRequest {
        DescribeAclsRequest {
            resource_type_filter: ANY,
            pattern_type_filter: ANY,
            operation: ANY,
            permission_type: ANY,
            ..Default::default()
        }
    }

    /// Validates a filter of a DeleteAcls request. Fails with a message that names any unknown wire code.
    pub(crate) fn from_delete_filter(filter: DeleteAclsFilter) -> Result<Self, AclError> {
        let specific = |code| (code != ANY).then_some(code);
        specific(filter.resource_type_filter).map(ResourceType::from_code).transpose()?;
        specific(filter.pattern_type_filter)
            .filter(|code| *code != MATCH)
            .map(PatternType::from_code)
            .transpose()?;
        specific(filter.operation).map(Operation::from_code).transpose()?;
        specific(filter.permission_type).map(Permission::from_code).transpose()?;
        Ok(Self(filter))
    }

    /// Validates the filter of a DescribeAcls request. Fails with a message that names any unknown wire code.
    pub fn from_describe_request(request: DescribeAclsRequest) -> Result<Self, AclError> {
        Self::from_delete_filter(DeleteAclsFilter {
            resource_type_filter: request.resource_type_filter,
            resource_name_filter: request.resource_name_filter,
            pattern_type_filter: request.pattern_type_filter,
            principal_filter: request.principal_filter,
            host_filter: request.host_filter,
            operation: request.operation,
            permission_type: request.permission_type,
        })
    }

    /// Returns a DeleteAcls filter that matches only `acl`.
    pub fn delete_exactly(acl: &Acl) -> DeleteAclsFilter {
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

    /// Returns the resource name that every matching ACL must have, or `None` if the filter can match several
    /// names.
    pub(super) fn exact_name(&self) -> Option<&str> {
        if self.0.pattern_type_filter == MATCH { None } else { self.0.resource_name_filter.as_deref() }
    }

    pub(super) fn principal(&self) -> Option<&str> {
        self.0.principal_filter.as_deref()
    }

    /// Whether the filter selects `acl`.
    pub fn matches(&self, acl: &Acl) -> bool {
        let filter = &self.0;
        let code_matches = |expected: i8, actual: i8| expected == ANY || expected == actual;
        let text_matches = |expected: &Option<String>, actual: &str| {
            expected.as_deref().is_none_or(|expected| expected == actual)
        };
        let has_name = match filter.pattern_type_filter {
            MATCH => filter.resource_name_filter.as_deref().is_none_or(|name| acl.covers_name(name)),
            pattern => {
                code_matches(pattern, acl.pattern as i8)
                    && text_matches(&filter.resource_name_filter, &acl.name)
            }
        };
        has_name
            && code_matches(filter.resource_type_filter, acl.resource_type as i8)
            && code_matches(filter.operation, acl.operation as i8)
            && code_matches(filter.permission_type, acl.permission as i8)
            && text_matches(&filter.principal_filter, &acl.principal)
            && text_matches(&filter.host_filter, &acl.host)
    }
}
