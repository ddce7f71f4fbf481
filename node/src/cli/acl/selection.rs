//! The flags that select the principals, operations and resources of ACLs.

use clap::Args;
use highwater_core::security::{
    Acl, CLUSTER_NAME, Operation, PatternType, Permission, Resource, ResourceType, WILDCARD,
};
use highwater_core::sorted::SortedSet;
use highwater_operations::CliError;

/// Users, operations and resources. Each flag may be repeated.
#[derive(Debug, Args)]
pub(in crate::cli) struct Selection {
    /// The user's name, or '*' for all users. If the user authenticates with a certificate, give the certificate's
    /// subject, such as CN=billing
    #[arg(short, long = "user", value_name = "NAME", alias = "principal", value_parser = parse_user)]
    pub(super) users: Vec<String>,
    /// The operations, as a comma-separated list. Choose from read, write, create, delete, alter, describe,
    /// describe-configs, alter-configs and all
    #[arg(short, long = "operation", value_name = "OPERATION", value_delimiter = ',', value_parser = parse_operation)]
    operations: Vec<Operation>,
    /// The topic's name, or '*' for all topics
    #[arg(short, long = "topic", value_name = "NAME", value_delimiter = ',')]
    topics: Vec<String>,
    /// The group's name, or '*' for all groups
    #[arg(short, long = "group", value_name = "NAME")]
    groups: Vec<String>,
    /// The transactional id, or '*' for all transactional ids
    #[arg(long = "transactional-id", value_name = "ID")]
    transactional_ids: Vec<String>,
    /// Select the cluster resource, which covers operations on brokers, users and ACLs
    #[arg(long)]
    cluster: bool,
    /// Treat the values of --topic, --group and --transactional-id as name prefixes
    #[arg(long, alias = "prefixed")]
    pub(super) prefix: bool,
    /// The client's IP address, or a network such as 10.0.0.0/8 [default: any]
    #[arg(long = "host", value_name = "ADDRESS")]
    pub(super) hosts: Vec<String>,
}

fn parse_user(text: &str) -> Result<String, CliError> {
    match text.strip_prefix("User:").unwrap_or(text) {
        "" => Err(CliError::usage("the name is missing")),
        name => Ok(format!("User:{name}")),
    }
}

/// Also accepts Kafka's spelling `DescribeConfigs` and rpk's `describe_configs`.
fn parse_operation(text: &str) -> Result<Operation, CliError> {
    let normalize = |word: &str| word.trim().to_lowercase().replace(['-', '_'], "");
    let found =
        Operation::ALL.iter().copied().find(|operation| normalize(operation.name()) == normalize(text));
    found.ok_or_else(|| {
        CliError::usage(format!("the operations are {}", format_operations(Operation::ALL.iter())))
    })
}

fn format_operations<'a>(operations: impl Iterator<Item = &'a Operation>) -> String {
    Vec::from_iter(operations.map(|operation| operation.name())).join(", ")
}

impl Selection {
    fn resources(&self) -> Vec<Resource<'_>> {
        let named = [
            (ResourceType::Topic, &self.topics),
            (ResourceType::Group, &self.groups),
            (ResourceType::TransactionalId, &self.transactional_ids),
        ];
        let named =
            named.into_iter().flat_map(|(kind, names)| names.iter().map(move |name| Resource(kind, name)));
        named.chain(self.cluster.then_some(Resource(ResourceType::Cluster, CLUSTER_NAME))).collect()
    }

    fn pattern(&self, kind: ResourceType) -> PatternType {
        if self.prefix && kind != ResourceType::Cluster {
            PatternType::Prefixed
        } else {
            PatternType::Literal
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.users.is_empty() && self.resources().is_empty()
    }

    /// Pairs each operation with each resource that supports it. Fails if an operation or a resource is in no pair.
    pub(super) fn permissions(&self) -> Result<Vec<(Operation, Resource<'_>)>, CliError> {
        let resources = self.resources();
        if self.users.is_empty() || self.operations.is_empty() || resources.is_empty() {
            return Err(CliError::usage(
                "name --user, --operation, and one of --topic, --group, --transactional-id and --cluster",
            ));
        }
        let pairs = resources
            .iter()
            .flat_map(|resource| self.operations.iter().map(|operation| (*operation, *resource)));
        let (permissions, unsupported): (Vec<_>, Vec<_>) =
            pairs.partition(|(operation, resource)| resource.0.supports(*operation));
        match unsupported.iter().find(|(operation, resource)| {
            permissions.iter().all(|pair| pair.0 != *operation)
                || permissions.iter().all(|pair| pair.1 != *resource)
        }) {
            None => Ok(permissions),
            Some((operation, resource)) => {
                let known =
                    format_operations(Operation::ALL.iter().filter(|known| resource.0.supports(**known)));
                Err(CliError::usage(format!(
                    "{resource} has no operation {}; it has {known}",
                    operation.name()
                )))
            }
        }
    }

    /// The rules that the flags describe, in the order of the flags and without duplicates.
    pub(super) fn rules(&self, permission: Permission) -> Result<Vec<Acl>, CliError> {
        let hosts = if self.hosts.is_empty() { &[WILDCARD.to_owned()][..] } else { &self.hosts };
        let mut rules = Vec::new();
        for (operation, Resource(resource_type, name)) in self.permissions()? {
            for (principal, host) in
                self.users.iter().flat_map(|user| hosts.iter().map(|host| (user.clone(), host.clone())))
            {
                rules.push(Acl {
                    resource_type,
                    pattern: self.pattern(resource_type),
                    name: name.to_owned(),
                    principal,
                    host,
                    operation,
                    permission,
                });
            }
        }
        let mut seen = SortedSet::new();
        rules.retain(|acl| seen.insert(acl.clone()));
        Ok(rules)
    }

    /// Whether `acl` matches the flags. Unless `is_exact` is set, a wildcard or a prefix also matches.
    pub(super) fn matches(&self, acl: &Acl, is_exact: bool) -> bool {
        fn any<T>(filter: &[T], fits: impl Fn(&T) -> bool) -> bool {
            filter.is_empty() || filter.iter().any(fits)
        }
        let has_name = |name: &str| {
            if is_exact {
                acl.name == name && acl.pattern == self.pattern(acl.resource_type)
            } else {
                acl.covers_name(name)
            }
        };
        any(&self.resources(), |Resource(kind, name)| acl.resource_type == *kind && has_name(name))
            && (!self.prefix || acl.pattern == self.pattern(acl.resource_type))
            && any(&self.users, |user| acl.principal == *user || (!is_exact && acl.principal == "User:*"))
            && any(&self.operations, |operation| {
                acl.operation == *operation || (!is_exact && acl.operation == Operation::All)
            })
            && any(&self.hosts, |host| acl.host == *host)
    }
}
