//! The cluster's users and ACLs.

use crate::CliError;
use crate::client::Client;
use highwater_core::security::sasl::Mechanism;
use highwater_core::security::scram::Hash;
use highwater_core::security::{Acl, AclFilter};
use highwater_core::sorted::SortedMap;
use highwater_protocol::messages::{AclCreation, DescribeUserScramCredentialsRequest};
use serde::Serialize;
use serde_json::{Value, json};

/// A SCRAM user and its mechanisms, for display.
#[derive(Debug, Serialize)]
pub struct User {
    pub user: String,
    pub mechanisms: Vec<&'static str>,
}

impl User {
    /// Converts an entry of [`users`].
    pub fn of((user, hashes): (String, Vec<Hash>)) -> Self {
        Self { user, mechanisms: hashes.into_iter().map(|hash| Mechanism::Scram(hash).name()).collect() }
    }
}

/// The users of SCRAM, each with the hashes that it has a password for.
pub async fn users(cluster: &Client) -> Result<SortedMap<String, Vec<Hash>>, CliError> {
    const CONTEXT: &str = "users cannot be listed";
    let response = cluster
        .send_to_controller(&DescribeUserScramCredentialsRequest { users: None })
        .await
        .map_err(|error| CliError::call(CONTEXT, &error))?;
    CliError::unless_ok(CONTEXT, response.error_code, response.error_message)?;
    Ok(response
        .results
        .into_iter()
        .map(|of| {
            (of.user, of.credential_infos.iter().filter_map(|info| Hash::of_code(info.mechanism)).collect())
        })
        .collect())
}

/// Lists all ACLs. Queries the controller, because it already has the changes of the previous command.
pub async fn rules(cluster: &Client) -> Result<Vec<Acl>, CliError> {
    const CONTEXT: &str = "rules cannot be listed";
    let response = cluster
        .send_to_controller(&AclFilter::describe_all())
        .await
        .map_err(|error| CliError::call(CONTEXT, &error))?;
    CliError::unless_ok(CONTEXT, response.error_code, response.error_message)?;
    let described = response.resources.into_iter().flat_map(|resource| {
        resource.acls.into_iter().map(move |acl| AclCreation {
            resource_type: resource.resource_type,
            resource_name: resource.resource_name.clone(),
            resource_pattern_type: resource.pattern_type,
            principal: acl.principal,
            host: acl.host,
            operation: acl.operation,
            permission_type: acl.permission_type,
        })
    });
    described
        .map(|acl| Acl::from_creation(acl).map_err(|reason| CliError::new(reason).context(CONTEXT)))
        .collect()
}

/// Converts an ACL to JSON.
pub fn document(acl: &Acl) -> Value {
    json!({
        "permission": acl.permission.name(),
        "principal": acl.principal,
        "host": acl.host,
        "operation": acl.operation.name(),
        "resource_type": acl.resource_type.name(),
        "pattern": acl.pattern.name(),
        "name": acl.name,
    })
}
