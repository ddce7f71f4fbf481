//! `highwater acl`: adds, lists, removes and explains ACLs.

mod explain;
mod selection;

use clap::{Args, Subcommand};
use highwater_command_support::Output;
use highwater_command_support::connect::ConnectArgs;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_command_support::output::{table, text};
use highwater_core::security::{Acl, AclFilter, Permission};
use highwater_operations::CliError;
use highwater_operations::access::{document, rules};
use highwater_operations::change::after_applying;
use highwater_operations::permissions;
use highwater_protocol::messages::{CreateAclsRequest, DeleteAclsRequest};
use selection::Selection;
use serde_json::{Value, json};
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
    Allow(AddArgs),
    /// Deny a user a permission. A deny rule overrides any allow rule
    #[command(after_help = "Examples:\n  highwater acl deny --user '*' --operation delete --topic orders")]
    Deny(AddArgs),
    /// List all ACL rules, or those that apply to a user or a resource
    #[command(alias = "ls", after_help = "Examples:\n  highwater acl list --topic orders")]
    List(AclArgs),
    /// Remove the ACL rules for a given user or resource
    #[command(aliases = ["delete", "rm"], after_help = "Examples:
  highwater acl remove --user ada
  highwater acl remove --user bob --topic orders --permission deny --dry-run")]
    Remove(RemoveArgs),
    /// Show whether a user may perform an operation, and which ACL rule allows or denies the operation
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

/// Flags of `highwater acl allow` and `deny`.
#[derive(Debug, Args)]
pub(super) struct AddArgs {
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    rules: AclArgs,
}

/// Flags of `highwater acl remove`.
#[derive(Debug, Args)]
pub(super) struct RemoveArgs {
    /// Remove only the rules with this permission type
    #[arg(long, value_parser = ["allow", "deny"])]
    permission: Option<String>,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    rules: AclArgs,
}

/// Runs an `acl` subcommand.
pub(super) fn run(command: &AclCommand, output: Output) -> Result<(), CliError> {
    match command {
        AclCommand::Allow(args) => add(args, Permission::Allow, output),
        AclCommand::Deny(args) => add(args, Permission::Deny, output),
        AclCommand::List(args) => list(args, output),
        AclCommand::Remove(args) => remove(args, output),
        AclCommand::Explain(args) => explain::run(args, output),
    }
}

fn listing(rules: &[Acl]) -> Value {
    json!({ "rules": Vec::from_iter(rules.iter().map(document)) })
}

/// Fails if the controller has refused any of `acls`. The error names the others, after `verb`.
fn check_results(
    verb: &str,
    acls: &[Acl],
    results: impl Iterator<Item = Result<(), CliError>>,
) -> Result<(), CliError> {
    let mut applied = Vec::new();
    let mut first_error = None;
    for (acl, result) in acls.iter().zip(results) {
        match result {
            Ok(()) => applied.push(format!("{verb} {acl}")),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    first_error.map_or(Ok(()), |error| Err(after_applying(error, applied)))
}

fn add(
    AddArgs { dry_run, rules: args }: &AddArgs,
    permission: Permission,
    output: Output,
) -> Result<(), CliError> {
    const WHAT: &str = "a rule cannot be added";
    let mode = dry_run.mode();
    let acls = &args.selection.rules(permission)?;
    if let Some((acl, warning)) = acls.iter().find_map(|acl| Some((acl, acl.warning()?))) {
        let advice = if warning.starts_with('*') {
            "; for beginnings of names, leave it out and use --prefix"
        } else {
            ""
        };
        return Err(CliError::usage(format!("this rule would not apply: {acl}\n  {warning}{advice}")));
    }
    let request = CreateAclsRequest { creations: acls.iter().map(Acl::to_creation).collect() };
    // The controller would add the valid ACLs of a request, and refuse the others.
    for creation in &request.creations {
        Acl::from_creation(creation.clone()).map_err(|reason| CliError::new(reason).context(WHAT))?;
    }
    let existing = args.connect.run(|cluster| async move {
        // CreateAcls does not report whether an ACL is new, so list the ACLs first. A failure is not fatal,
        // because a user may have permission to create ACLs but not to describe them.
        let existing =
            tokio::time::timeout(DESCRIBE_TIMEOUT, rules(&cluster)).await.ok().and_then(Result::ok);
        if mode.is_dry_run() {
            return permissions::check_alter_cluster(&cluster).await.map(|()| existing);
        }
        let response = cluster.send_to_controller(&request).await;
        let results = response.map_err(|error| CliError::call(WHAT, &error))?.results.into_iter();
        let results =
            results.map(|result| CliError::unless_ok(WHAT, result.error_code, result.error_message));
        check_results("added", acls, results).map(|()| existing)
    })?;
    let mut documents = Vec::new();
    let mut human = String::new();
    for acl in acls {
        let is_added = existing.as_ref().map(|existing| !existing.contains(acl));
        let outcome = match is_added {
            Some(true) => mode.wording("added", "would add"),
            Some(false) => "already present",
            None => mode.wording("added or already present", "would add unless present"),
        };
        human += &format!("{outcome}: {acl}\n");
        let mut rule = document(acl);
        rule["added"] = json!(is_added);
        documents.push(rule);
    }
    output.print_change(mode, &json!({ "rules": documents }), |_| human)
}

fn list(args: &AclArgs, output: Output) -> Result<(), CliError> {
    let mut rules = args.connect.run(|cluster| async move { rules(&cluster).await })?;
    rules.retain(|acl| args.selection.matches(acl, false));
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
    output.print(&listing(&rules), |_| if rules.is_empty() { "no rules".to_owned() } else { text(&table) })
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
            args.selection.matches(acl, true)
                && permission.as_ref().is_none_or(|word| word == acl.permission.name())
        });
        if dry_run.is_set() {
            permissions::check_alter_cluster(&cluster).await?;
        } else {
            let request =
                DeleteAclsRequest { filters: found.iter().map(AclFilter::delete_exactly).collect() };
            let response =
                cluster.send_to_controller(&request).await.map_err(|error| CliError::call(WHAT, &error))?;
            let results = response.filter_results.into_iter();
            let results =
                results.map(|result| CliError::unless_ok(WHAT, result.error_code, result.error_message));
            check_results("removed", &found, results)?;
        }
        Ok(found)
    })?;
    if removed.is_empty() {
        return Err(CliError::new(
            "no rule names exactly that\n  `highwater acl list` lists them; a prefixed rule needs --prefix",
        ));
    }
    let done = dry_run.mode().wording("removed", "would remove");
    output.print_change(dry_run.mode(), &listing(&removed), |_| {
        removed.iter().map(|acl| format!("{done}: {acl}\n")).collect()
    })
}
