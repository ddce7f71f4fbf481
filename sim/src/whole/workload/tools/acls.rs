//! Creates ACLs, describes them with filters, tests their effect as a user, and deletes them.
//!
//! The ACLs apply to transactional ids, for which the [`acl_clients`](crate::whole::workload::acl_clients)
//! workload creates none.

use super::users::PASSWORD;
use super::{AdminTool, OK, split_cases};
use highwater_client::{Connection, Login};
use highwater_core::security::{Operation, PatternType, Permission, ResourceType};
use highwater_protocol::ErrorCode::{InvalidRequest, TransactionalIdAuthorizationFailed};
use highwater_protocol::messages as wire;

/// The value of an ACL filter field that matches anything.
pub(super) const ANY: i8 = 1;

/// The pattern type of an ACL filter that matches every pattern covering the given name.
const MATCH: i8 = 2;

const ADA: &str = "User:ada";

pub(super) fn acl_creation(
    name: &str,
    pattern: PatternType,
    host: &str,
    permission: Permission,
) -> wire::AclCreation {
    wire::AclCreation {
        resource_type: ResourceType::TransactionalId as i8,
        resource_name: name.into(),
        resource_pattern_type: pattern as i8,
        principal: ADA.into(),
        host: host.into(),
        operation: Operation::Describe as i8,
        permission_type: permission as i8,
    }
}

pub(super) fn describe_request(name: &str, pattern_type_filter: i8) -> wire::DescribeAclsRequest {
    wire::DescribeAclsRequest {
        resource_type_filter: ResourceType::TransactionalId as i8,
        resource_name_filter: Some(name.into()),
        pattern_type_filter,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }
}

pub(super) fn deletion_filter(name: &str) -> wire::DeleteAclsFilter {
    wire::DeleteAclsFilter {
        resource_type_filter: ResourceType::TransactionalId as i8,
        resource_name_filter: Some(name.into()),
        pattern_type_filter: MATCH,
        principal_filter: None,
        host_filter: None,
        operation: ANY,
        permission_type: ANY,
    }
}

pub(super) async fn expect_count(
    tool: &mut AdminTool,
    filter: &wire::DescribeAclsRequest,
    count: usize,
) -> Option<()> {
    let response = tool.send(filter).await?;
    tool.expect_codes("a description of ACLs", [response.error_code], &[OK])?;
    tool.expect(
        &format!("{filter:?}"),
        response.resources.iter().map(|entry| entry.acls.len()).sum::<usize>(),
        count,
    )
}

/// Checks that `user` may describe exactly those transactional ids in `ids` whose entry in `expected` is true.
async fn expect_describe_permissions(
    tool: &AdminTool,
    user: &Connection,
    ids: &[String],
    expected: &[bool],
) -> Option<()> {
    let response =
        user.send(&wire::DescribeTransactionsRequest { transactional_ids: ids.to_vec() }).await.ok()?;
    let may_describe = |id: &String| {
        let state = response.transaction_states.iter().find(|state| state.transactional_id == *id);
        state.is_some_and(|state| state.error_code != TransactionalIdAuthorizationFailed)
    };
    tool.expect(
        &format!("the permissions for {ids:?}"),
        ids.iter().map(may_describe).collect::<Vec<_>>(),
        expected,
    )
}

/// Creates, describes, tests and deletes three ACLs. One allows a prefix for the clients' network, one denies a
/// name under that prefix for the same network, and one denies another name for a different network. Invalid
/// ACLs must be rejected.
pub(super) async fn acl_lifecycle(tool: &mut AdminTool) -> Option<()> {
    let prefix = format!("{}/", tool.name);
    let ids = ["denied", "elsewhere", "free"].map(|name| format!("{prefix}{name}"));
    let valid = acl_creation(&prefix, PatternType::Prefixed, "10.0.1.0/24", Permission::Allow);
    let (creations, expected) = split_cases([
        (valid.clone(), OK),
        (acl_creation(&ids[0], PatternType::Literal, "10.0.0.0/16", Permission::Deny), OK),
        (acl_creation(&ids[1], PatternType::Literal, "10.0.0.0/24", Permission::Deny), OK),
        (wire::AclCreation { resource_name: String::new(), ..valid.clone() }, InvalidRequest),
        (wire::AclCreation { resource_type: ResourceType::Cluster as i8, ..valid.clone() }, InvalidRequest),
        (wire::AclCreation { principal: "ada".into(), ..valid.clone() }, InvalidRequest),
        (wire::AclCreation { host: "1".repeat(1001), ..valid.clone() }, InvalidRequest),
        (wire::AclCreation { operation: ANY, ..valid }, InvalidRequest),
    ]);
    let response = tool.send(&wire::CreateAclsRequest { creations }).await?;
    tool.expect_codes("new ACLs", response.results.iter().map(|entry| entry.error_code), &expected)?;

    expect_count(tool, &describe_request(&ids[0], MATCH), 2).await?;
    expect_count(tool, &describe_request(&ids[0], ANY), 1).await?;
    expect_count(tool, &describe_request(&prefix, PatternType::Literal as i8), 0).await?;
    let narrow_filter = wire::DescribeAclsRequest {
        principal_filter: Some(ADA.into()),
        host_filter: Some("10.0.1.0/24".into()),
        permission_type: Permission::Allow as i8,
        ..describe_request(&ids[0], MATCH)
    };
    expect_count(tool, &narrow_filter, 1).await?;
    let ada = tool.log_in(&Login::Plain("ada".into(), PASSWORD.into())).await?;
    expect_describe_permissions(tool, &ada, &ids, &[false, true, true]).await?;

    let unknown_operation =
        wire::DeleteAclsFilter { operation: 99, resource_name_filter: None, ..deletion_filter("") };
    let filters = vec![deletion_filter(&ids[0]), deletion_filter(&ids[1]), unknown_operation];
    let response = tool.send(&wire::DeleteAclsRequest { filters }).await?;
    tool.expect_codes(
        "deleted ACLs",
        response.filter_results.iter().map(|entry| entry.error_code),
        &[OK, OK, InvalidRequest],
    )?;
    let counts: Vec<usize> = response.filter_results.iter().map(|entry| entry.matching_acls.len()).collect();
    tool.expect("the numbers of deleted ACLs", counts, [2, 2, 0])?;
    expect_count(tool, &describe_request(&ids[1], MATCH), 0).await?;
    expect_describe_permissions(tool, &ada, &ids, &[tool.allows_unprotected()?; 3]).await
}

/// Creates 5 or 140 ACLs for one principal, and checks that one filter lists and deletes them all. The larger
/// number exceeds one chunk of the ACL collection in the broker's metadata. Some of the ACLs can never match a
/// request.
pub(super) async fn create_many_acls(tool: &mut AdminTool) -> Option<()> {
    let principal = format!("{}:{}", tool.client.rng.pick(&["User", "Group"]), tool.name);
    let count = *tool.client.rng.pick(&[5, 5, 5, 140]);
    let hosts = ["*", "::1", "fd00::/8", "localhost"];
    let creations = (0..count).map(|number: usize| {
        let name = if number == 4 { "a*".to_owned() } else { format!("id-{number}") };
        let acl = acl_creation(&name, PatternType::Literal, hosts[number % hosts.len()], Permission::Allow);
        wire::AclCreation { principal: principal.clone(), ..acl }
    });
    let request = wire::CreateAclsRequest { creations: creations.collect() };
    let response = tool.send(&request).await?;
    tool.expect_codes("many ACLs", response.results.iter().map(|entry| entry.error_code), &vec![OK; count])?;
    let principal_filter = Some(principal);
    let by_principal = wire::DescribeAclsRequest {
        resource_name_filter: None,
        principal_filter: principal_filter.clone(),
        ..describe_request("", ANY)
    };
    expect_count(tool, &by_principal, count).await?;
    let filters =
        vec![wire::DeleteAclsFilter { resource_name_filter: None, principal_filter, ..deletion_filter("") }];
    let response = tool.send(&wire::DeleteAclsRequest { filters }).await?;
    tool.expect_codes(
        "all ACLs of a principal",
        response.filter_results.iter().map(|entry| entry.error_code),
        &[OK],
    )?;
    expect_count(tool, &by_principal, 0).await
}
