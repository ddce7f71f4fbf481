//! `highwater acl`: who may do what.

mod explain;
mod selection;

use clap::{Args, Subcommand};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::output::{table, text};
use highwater_core::security::{Acl, AclFilter, Permission};
use highwater_operations::CliError;
use highwater_operations::access::{document, rules};
use highwater_protocol::messages::{CreateAclsRequest, DeleteAclsRequest};
use selection::Selection;
use serde_json::json;
use std::time::Duration;

/// How long `allow` and `deny` wait for the list of existing ACLs, which affects only their output.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(5);

/// What to do with rules.
#[derive(Debug, Subcommand)]
pub(super) enum AclCommand {
    /// Give a user a permission
    #[command(after_help = "Examples:
  highwater acl allow --user ada --operation write --topic orders
  highwater acl allow --user bob --operation read --topic orders --group billing
  highwater acl allow --user team-a --operation all --topic team-a. --group team-a. --prefix")]
    Allow(AclArgs),
    /// Forbid something, whatever other rules allow
    #[command(after_help = "Examples:\n  highwater acl deny --user '*' --operation delete --topic orders")]
    Deny(AclArgs),
    /// List all rules, or those that apply to a user or a resource
    #[command(alias = "ls", after_help = "Examples:\n  highwater acl list --topic orders")]
    List(AclArgs),
    /// Remove the rules that name a user or a resource
    #[command(aliases = ["delete", "rm"], after_help = "Examples:
  highwater acl remove --user ada
  highwater acl remove --user bob --topic orders --permission deny --dry-run")]
    Remove(RemoveArgs),
    /// Say whether a user may do something, and which rule decides
    #[command(after_help = "Examples:\n  highwater acl explain --user ada --operation read --topic orders")]
    Explain(AclArgs),
}

/// Flags of all of them.
#[derive(Debug, Args)]
pub(super) struct AclArgs {
    #[command(flatten)]
    selection: Selection,
    #[command(flatten)]
    connect: ConnectArgs,
}

/// Flags of `highwater acl remove`.
#[derive(Debug, Args)]
pub(super) struct RemoveArgs {
    /// Only rules of this kind
    #[arg(long, value_parser = ["allow", "deny"])]
    permission: Option<String>,
    /// Show the rules, and leave them
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    rules: AclArgs,
}

/// Runs one of them.
pub(super) fn run(command: &AclCommand, output: Output) -> Result<(), CliError> {
    match command {
        AclCommand::Allow(args) => add(args, Permission::Allow, output),
        AclCommand::Deny(args) => add(args, Permission::Deny, output),
        AclCommand::List(args) => list(args, output),
        AclCommand::Remove(args) => remove(args, output),
        AclCommand::Explain(args) => explain::run(args, output),
    }
}

fn print(output: Output, rules: &[Acl], human: String) -> Result<(), CliError> {
    output.print(&json!({ "rules": Vec::from_iter(rules.iter().map(document)) }), |_| human)
}

fn add(args: &AclArgs, permission: Permission, output: Output) -> Result<(), CliError> {
    const WHAT: &str = "a rule cannot be added";
    let acls = args.selection.rules(permission)?;
    if let Some((acl, doubt)) = acls.iter().find_map(|acl| Some((acl, acl.warning()?))) {
        let advice = if doubt.starts_with('*') {
            "; for beginnings of names, leave it out and use --prefix"
        } else {
            ""
        };
        return Err(CliError::usage(format!("this rule would not apply: {acl}\n  {doubt}{advice}")));
    }
    let request = CreateAclsRequest { creations: acls.iter().map(Acl::to_creation).collect() };
    let (existing, answer) = args.connect.run(|cluster| async move {
        // CreateAcls does not report whether an ACL is new, so list the ACLs first. A failure is not fatal,
        // because a user may have permission to create ACLs but not to describe them.
        let existing =
            tokio::time::timeout(DESCRIBE_TIMEOUT, rules(&cluster)).await.ok().and_then(Result::ok);
        let answer = cluster.send_to_controller(&request).await;
        Ok((existing, answer.map_err(|error| CliError::call(WHAT, &error))?))
    })?;
    answer
        .results
        .into_iter()
        .try_for_each(|result| CliError::unless_ok(WHAT, result.error_code, result.error_message))?;
    let mut documents = Vec::new();
    let mut human = String::new();
    for acl in &acls {
        let is_added = existing.as_ref().map(|existing| !existing.contains(acl));
        let outcome = match is_added {
            Some(true) => "added",
            Some(false) => "already present",
            None => "added or already present",
        };
        human += &format!("{outcome}: {acl}\n");
        let mut rule = document(acl);
        rule["added"] = json!(is_added);
        documents.push(rule);
    }
    output.print(&json!({ "rules": documents }), |_| human)
}

fn list(args: &AclArgs, output: Output) -> Result<(), CliError> {
    let mut rules = args.connect.run(|cluster| async move { rules(&cluster).await })?;
    rules.retain(|acl| args.selection.finds(acl, false));
    let mut table = table(["PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"]);
    table.add_rows(rules.iter().map(|acl| {
        [
            &acl.principal,
            acl.permission.name(),
            acl.operation.name(),
            acl.resource_type.name(),
            &acl.name,
            acl.pattern.name(),
            &acl.host,
        ]
    }));
    print(output, &rules, if rules.is_empty() { "no rules".to_owned() } else { text(&table) })
}

fn remove(
    RemoveArgs { permission, dry_run, rules: args }: &RemoveArgs,
    output: Output,
) -> Result<(), CliError> {
    const WHAT: &str = "a rule cannot be removed";
    if args.selection.is_empty() {
        return Err(CliError::usage("name a user or a resource whose rules are to go"));
    }
    let removed = args.connect.run(|cluster| async move {
        let mut found = rules(&cluster).await?;
        found.retain(|acl| {
            args.selection.finds(acl, true)
                && permission.as_ref().is_none_or(|word| word == acl.permission.name())
        });
        if !dry_run {
            let request =
                DeleteAclsRequest { filters: found.iter().map(AclFilter::delete_exactly).collect() };
            let answer =
                cluster.send_to_controller(&request).await.map_err(|error| CliError::call(WHAT, &error))?;
            answer
                .filter_results
                .into_iter()
                .try_for_each(|result| CliError::unless_ok(WHAT, result.error_code, result.error_message))?;
        }
        Ok(found)
    })?;
    if removed.is_empty() {
        return Err(CliError::new(
            "no rule names exactly that\n  `highwater acl list` shows what there is; a prefixed rule needs --prefix",
        ));
    }
    let done = if *dry_run { "would remove" } else { "removed" };
    print(output, &removed, removed.iter().map(|acl| format!("{done}: {acl}\n")).collect())
}
