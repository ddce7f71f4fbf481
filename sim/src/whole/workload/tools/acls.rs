//! Creates ACLs, describes them with filters, tests their effect as a user, and deletes them.
//!
//! The ACLs apply to transactional ids, for which the [`guarded`](crate::whole::workload::guarded) workload
//! creates none.

use super::users::PASSWORD;
use super::{OK, Tool, split};
use highwater_client::{Connection, Login};
use highwater_core::security::{Operation, Pattern, Permission, ResourceType};
use highwater_protocol::ErrorCode::{InvalidRequest, TransactionalIdAuthorizationFailed};
use highwater_protocol::messages as wire;

/// The value of an ACL filter field that matches anything.
pub(super) const ANY: i8 = 1;

/// The pattern type of an ACL filter that matches every pattern covering the given name.
const MATCH: i8 = 2;

const ADA: &str = "User:ada";

pub(super) fn rule(name: &str, pattern: Pattern, host: &str, permission: Permission) -> wire::AclCreation {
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

pub(super) fn filter(name: &str, pattern_type_filter: i8) -> wire::DescribeAclsRequest {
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

pub(super) fn deletion(name: &str) -> wire::DeleteAclsFilter {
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
    tool: &mut Tool,
    filter: &wire::DescribeAclsRequest,
    count: usize,
) -> Option<()> {
    let answer = tool.ask(filter).await?;
    tool.expect_codes("a description of ACLs", [answer.error_code], &[OK])?;
    tool.expect(&format!("{filter:?}"), answer.resources.iter().map(|of| of.acls.len()).sum::<usize>(), count)
}

/// Checks which of the transactional ids in `ids` the user may describe.
async fn expect_rights(tool: &Tool, user: &Connection, ids: &[String], expected: &[bool]) -> Option<()> {
    let answer =
        user.send(&wire::DescribeTransactionsRequest { transactional_ids: ids.to_vec() }).await.ok()?;
    let may_describe = |id: &String| {
        let state = answer.transaction_states.iter().find(|state| state.transactional_id == *id);
        state.is_some_and(|state| state.error_code != TransactionalIdAuthorizationFailed)
    };
    tool.expect(&format!("the permissions for {ids:?}"), ids.iter().map(may_describe).collect::<Vec<_>>(), expected)
}

/// Creates, describes, tests and deletes three ACLs. One allows a prefix for the clients' network, one denies a
/// name under that prefix for the same network, and one denies another name for a different network. Invalid
/// ACLs must be rejected.
pub(super) async fn life_of_rules(tool: &mut Tool) -> Option<()> {
    let prefix = format!("{}/", tool.name);
    let ids = ["denied", "elsewhere", "free"].map(|name| format!("{prefix}{name}"));
    let good = rule(&prefix, Pattern::Prefixed, "10.0.1.0/24", Permission::Allow);
    let (creations, expected) = split([
        (good.clone(), OK),
        (rule(&ids[0], Pattern::Literal, "10.0.0.0/16", Permission::Deny), OK),
        (rule(&ids[1], Pattern::Literal, "10.0.0.0/24", Permission::Deny), OK),
        (wire::AclCreation { resource_name: String::new(), ..good.clone() }, InvalidRequest),
        (wire::AclCreation { resource_type: ResourceType::Cluster as i8, ..good.clone() }, InvalidRequest),
        (wire::AclCreation { principal: "ada".into(), ..good.clone() }, InvalidRequest),
        (wire::AclCreation { operation: ANY, ..good }, InvalidRequest),
    ]);
    let answer = tool.ask(&wire::CreateAclsRequest { creations }).await?;
    tool.expect_codes("new ACLs", answer.results.iter().map(|of| of.error_code), &expected)?;

    expect_count(tool, &filter(&ids[0], MATCH), 2).await?;
    expect_count(tool, &filter(&ids[0], ANY), 1).await?;
    expect_count(tool, &filter(&prefix, Pattern::Literal as i8), 0).await?;
    let narrow = wire::DescribeAclsRequest {
        principal_filter: Some(ADA.into()),
        host_filter: Some("10.0.1.0/24".into()),
        permission_type: Permission::Allow as i8,
        ..filter(&ids[0], MATCH)
    };
    expect_count(tool, &narrow, 1).await?;
    let ada = tool.log_in(&Login::Plain("ada".into(), PASSWORD.into())).await?;
    expect_rights(tool, &ada, &ids, &[false, true, true]).await?;

    let unknown_operation =
        wire::DeleteAclsFilter { operation: 99, resource_name_filter: None, ..deletion("") };
    let filters = vec![deletion(&ids[0]), deletion(&ids[1]), unknown_operation];
    let answer = tool.ask(&wire::DeleteAclsRequest { filters }).await?;
    tool.expect_codes(
        "deleted ACLs",
        answer.filter_results.iter().map(|of| of.error_code),
        &[OK, OK, InvalidRequest],
    )?;
    let counts: Vec<usize> = answer.filter_results.iter().map(|of| of.matching_acls.len()).collect();
    tool.expect("the numbers of deleted ACLs", counts, [2, 2, 0])?;
    expect_count(tool, &filter(&ids[1], MATCH), 0).await?;
    expect_rights(tool, &ada, &ids, &[false; 3]).await
}

/// Creates several ACLs, sometimes more than one chunk of the metadata image holds, and deletes them all with
/// one filter. Some of the ACLs can never match.
pub(super) async fn many_rules(tool: &mut Tool) -> Option<()> {
    let principal = format!("{}:{}", tool.client.rng.pick(&["User", "Group"]), tool.name);
    let count = *tool.client.rng.pick(&[5, 5, 5, 140]);
    let hosts = ["*", "::1", "fd00::/8", "localhost"];
    let creations = (0..count).map(|number: usize| {
        let name = if number == 4 { "a*".to_owned() } else { format!("id-{number}") };
        let rule = rule(&name, Pattern::Literal, hosts[number % hosts.len()], Permission::Allow);
        wire::AclCreation { principal: principal.clone(), ..rule }
    });
    let request = wire::CreateAclsRequest { creations: creations.collect() };
    let answer = tool.ask(&request).await?;
    tool.expect_codes("many ACLs", answer.results.iter().map(|of| of.error_code), &vec![OK; count])?;
    let principal_filter = Some(principal);
    let of_principal = wire::DescribeAclsRequest {
        resource_name_filter: None,
        principal_filter: principal_filter.clone(),
        ..filter("", ANY)
    };
    expect_count(tool, &of_principal, count).await?;
    let filters =
        vec![wire::DeleteAclsFilter { resource_name_filter: None, principal_filter, ..deletion("") }];
    let answer = tool.ask(&wire::DeleteAclsRequest { filters }).await?;
    tool.expect_codes(
        "all ACLs of a principal",
        answer.filter_results.iter().map(|of| of.error_code),
        &[OK],
    )?;
    expect_count(tool, &of_principal, 0).await
}
