//! `highwater schema level` and `highwater schema mode`: the two settings of a subject, or of the whole registry.

use super::{TargetArgs, at};
use clap::Args;
use highwater_command_support::Output;
use highwater_command_support::dry_run::DryRunArgs;
use highwater_operations::CliError;
use highwater_operations::change::ChangeMode;
use highwater_registry_client::level::{level_of, parse_level, set_level};
use highwater_registry_client::{Registry, RegistryError, subject};
use highwater_schema::CompatibilityLevel;
use serde_json::json;

/// Confluent's code for an operation that the mode forbids.
const NOT_PERMITTED: i32 = 42205;

/// Flags of `highwater schema level`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema level orders-value
  highwater schema level orders-value --set FULL_TRANSITIVE
  highwater schema level --set FULL
      applies to all subjects without a level of their own

Compatibility levels:
  BACKWARD  the new schema must be able to read old records
  FORWARD   the old schema must be able to read new records
  FULL      both BACKWARD and FORWARD apply
  NONE      compatibility is not checked
BACKWARD, FORWARD and FULL compare a new schema with the latest version only. To compare it with all versions, \
append _TRANSITIVE, as in FULL_TRANSITIVE.")]
pub(in crate::cli) struct LevelArgs {
    /// Name of a subject, or of a context (a namespace of subjects) such as `:.test:` [default: the whole registry]
    subject: Option<String>,
    /// Set this compatibility level
    #[arg(long, value_name = "LEVEL", value_parser = parse_level)]
    set: Option<CompatibilityLevel>,
    /// Remove the level that is set on the subject, so that the subject inherits the default level
    #[arg(long, conflicts_with = "set", requires = "subject")]
    unset: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    target: TargetArgs,
}

/// Flags of `highwater schema mode`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema mode --set READONLY --schema-registry http://old-registry:8081
  highwater schema mode --set READWRITE")]
pub(in crate::cli) struct ModeArgs {
    /// Name of a subject, or of a context (a namespace of subjects) such as `:.test:` [default: the whole registry]
    subject: Option<String>,
    /// Set this mode
    #[arg(long, value_name = "MODE", ignore_case = true, value_parser = ["READWRITE", "READONLY", "READONLY_OVERRIDE", "IMPORT"])]
    set: Option<String>,
    /// Remove the mode that is set on the subject, so that the subject inherits the default mode
    #[arg(long, conflicts_with = "set", requires = "subject")]
    unset: bool,
    #[command(flatten)]
    dry_run: DryRunArgs,
    #[command(flatten)]
    target: TargetArgs,
}

/// Shows or sets a level.
pub(super) fn run(args: &LevelArgs, output: Output) -> Result<(), CliError> {
    let scope = args.subject.as_deref().unwrap_or_default();
    if args.set.is_none() && parse_level(scope).is_ok() {
        return Err(CliError::usage(format!(
            "{scope} stands where the subject belongs; --set {scope} sets that level"
        )));
    }
    args.target.run(|registry| async move {
        let (level, is_own) =
            level(args, scope, &registry).await.map_err(|error| error.of_command("the level"))?;
        let document =
            json!({ "subject": args.subject, "level": level.to_string(), "is_inherited": !is_own });
        let change = args.dry_run.mode();
        output.print_change(change, &document, |_| {
            sentence(&registry, change, scope, &format!("level {level}"), is_own)
        })
    })
}

/// Makes the change, and returns the level with whether it is the scope's own.
async fn level(
    args: &LevelArgs,
    scope: &str,
    registry: &Registry,
) -> Result<(CompatibilityLevel, bool), RegistryError> {
    if args.set.is_some() || args.unset {
        if args.dry_run.is_set() {
            check_writable(registry, scope).await?;
            return Ok(match args.set {
                Some(level) => (level, true),
                None => (registry.level(parent(scope)).await?, false),
            });
        }
        set_level(registry, scope, args.set).await?;
    }
    match args.set {
        // A user may be allowed to set a level, and not to read it.
        Some(level) => Ok((level, true)),
        None => level_of(registry, scope).await,
    }
}

/// Shows or sets a mode.
pub(super) fn run_mode(args: &ModeArgs, output: Output) -> Result<(), CliError> {
    let scope = args.subject.as_deref().unwrap_or_default();
    args.target.run(|registry| async move {
        let (mode, is_own) =
            mode(args, scope, &registry).await.map_err(|error| error.of_command("the mode"))?;
        let document = json!({ "subject": args.subject, "mode": mode, "is_inherited": !is_own });
        let change = args.dry_run.mode();
        output.print_change(change, &document, |_| {
            sentence(&registry, change, scope, &format!("mode {mode}"), is_own)
        })
    })
}

async fn mode(args: &ModeArgs, scope: &str, registry: &Registry) -> Result<(String, bool), RegistryError> {
    if args.set.is_some() || args.unset {
        if args.dry_run.is_set() {
            return preview_mode(args, scope, registry).await;
        }
        registry.set_mode(scope, args.set.as_ref().map(|mode| mode.to_ascii_uppercase()).as_deref()).await?;
    }
    effective_mode(registry, scope).await
}

async fn preview_mode(
    args: &ModeArgs,
    scope: &str,
    registry: &Registry,
) -> Result<(String, bool), RegistryError> {
    let (inherited, _) = effective_mode(registry, parent(scope)).await?;
    Ok(match &args.set {
        Some(mode) if scope.is_empty() || inherited != "READONLY_OVERRIDE" => {
            (mode.to_ascii_uppercase(), true)
        }
        _ => (inherited, false),
    })
}

/// The scope that `scope` inherits from: a subject's context, or else the whole registry.
fn parent(scope: &str) -> &str {
    match subject::split(scope) {
        (_, "") => "",
        (context, _) => context,
    }
}

/// Fails if the mode of `scope` forbids changes of versions and settings.
pub(super) async fn check_writable(registry: &Registry, scope: &str) -> Result<(), RegistryError> {
    check_mode(registry, scope, |mode| !mode.starts_with("READONLY")).await
}

/// Fails as the registry would if the mode of `scope` is unsuitable. Passes if the registry does not reveal the mode.
pub(super) async fn check_mode(
    registry: &Registry,
    scope: &str,
    is_suitable: fn(&str) -> bool,
) -> Result<(), RegistryError> {
    match effective_mode(registry, scope).await {
        Ok((mode, _)) if !is_suitable(&mode) => {
            let message =
                format!("mode {mode} forbids this change; see `highwater schema mode --set READWRITE`");
            Err(RegistryError::Refused { status: 422, code: NOT_PERMITTED, message })
        }
        Err(error) if error.affects_all_requests() => Err(error),
        _ => Ok(()),
    }
}

/// Returns the mode that applies to `scope`, and whether it is the scope's own.
async fn effective_mode(registry: &Registry, scope: &str) -> Result<(String, bool), RegistryError> {
    let global = registry.mode("").await?.unwrap_or_else(|| "READWRITE".to_owned());
    if global != "READONLY_OVERRIDE" {
        for from in [scope, subject::split(scope).0] {
            if !from.is_empty()
                && let Some(mode) = registry.mode(from).await?
            {
                return Ok((mode, from == scope));
            }
        }
    }
    Ok((global, scope.is_empty()))
}

fn sentence(registry: &Registry, change: ChangeMode, scope: &str, setting: &str, is_own: bool) -> String {
    let has = change.wording("has", "would have");
    let inherits = change.wording("inherits", "would inherit");
    match scope {
        "" => format!("the registry{} {has} {setting}", at(registry)),
        _ if is_own => format!("{scope}{} {has} {setting}", at(registry)),
        _ => format!("{scope}{} {inherits} {setting}", at(registry)),
    }
}
