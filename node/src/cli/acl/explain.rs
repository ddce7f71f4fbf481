//! `highwater acl explain`: runs the broker's authorizer locally, with the broker's ACLs and settings.

use super::{AclArgs, document, rules};
use highwater_command_support::Output;
use highwater_core::metadata::resource_type;
use highwater_core::security::{AclDecision, AclSubject, Acls, Authorizer, WILDCARD};
use highwater_operations::CliError;
use highwater_operations::client::Client;
use highwater_protocol::messages::{DescribeConfigsRequest, DescribeConfigsResource};
use serde_json::json;
use std::net::{IpAddr, Ipv6Addr};

async fn authorizer(cluster: &Client) -> Result<Authorizer, CliError> {
    const WHAT: &str = "super.users cannot be read";
    let broker =
        cluster.brokers().into_keys().next().ok_or_else(|| CliError::new("no broker runs").context(WHAT))?;
    let resource = DescribeConfigsResource {
        resource_type: resource_type::BROKER,
        resource_name: broker.to_string(),
        ..Default::default()
    };
    let request = DescribeConfigsRequest { resources: vec![resource], ..Default::default() };
    let result = cluster
        .send_to(broker, &request)
        .await
        .map_err(|error| CliError::call(WHAT, &error))?
        .results
        .pop()
        .unwrap_or_default();
    CliError::unless_ok(WHAT, result.error_code, result.error_message)?;
    let settings =
        result.configs.into_iter().filter_map(|setting| Some((setting.name, setting.value?))).collect();
    Authorizer::from_config(&settings).ok_or_else(|| {
        CliError::new(format!("ACLs are off on broker {broker}, so everybody may do everything there"))
    })
}

pub(super) fn run(AclArgs { selection, connect }: &AclArgs, output: Output) -> Result<(), CliError> {
    let permissions = selection.permissions()?;
    let host: Option<IpAddr> = match &selection.hosts[..] {
        _ if selection.prefix => return Err(CliError::usage("explain takes whole names, without --prefix")),
        [] => None,
        hosts => Some(
            hosts.join(",").parse().map_err(|_| CliError::usage("explain takes one IP address as --host"))?,
        ),
    };
    let (rules, authorizer) =
        connect.run(|cluster| async move { Ok((rules(&cluster).await?, authorizer(&cluster).await?)) })?;

    let mut acls = Acls::default();
    rules.iter().for_each(|acl| acls.set(acl, true));
    let (mut decisions, mut human) = (Vec::new(), String::new());
    for (principal, &(operation, resource)) in
        selection.users.iter().flat_map(|user| permissions.iter().map(move |pair| (user, pair)))
    {
        let decision = authorizer.decide(
            &acls,
            AclSubject { principal, host: host.unwrap_or(Ipv6Addr::UNSPECIFIED.into()) },
            operation,
            resource,
        );
        let verdict = if decision.is_allowed() { "has" } else { "lacks" };
        human += &format!(
            "{principal} {verdict} the {} permission on {resource}\n  {decision}\n",
            operation.name()
        );
        decisions.push(json!({
            "principal": principal,
            "operation": operation.name(),
            "resource_type": resource.0.name(),
            "name": resource.1,
            "allowed": decision.is_allowed(),
            "reason": decision.to_string(),
            "rule": if let AclDecision::Rule(acl) = decision { Some(document(acl)) } else { None },
        }));
    }
    for acl in
        rules.iter().filter(|acl| host.is_none() && acl.host != WILDCARD && selection.matches(acl, false))
    {
        human += &format!("with --host, this rule may count, too: {acl}\n");
    }
    output.print(&json!({ "decisions": decisions }), |_| human)
}
