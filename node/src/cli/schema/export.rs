//! `highwater schema export`

use super::{TargetArgs, at};
use clap::Args;
use highwater_command_support::output::{count, note, progress};
use highwater_operations::CliError;
use highwater_registry_client::import::Contents;
use highwater_registry_client::{Registry, RegistryError};
use std::io::{self, Write};

/// Flags of `highwater schema export`.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  highwater schema export > schemas.json
  highwater schema export | highwater schema import --from - --schema-registry http://other-registry:8081")]
pub(in crate::cli) struct ExportArgs {
    /// Succeed even if the export omits subjects that you may not describe
    #[arg(long)]
    allow_partial: bool,
    #[command(flatten)]
    target: TargetArgs,
}

/// Prints the registry's contents.
pub(super) fn run(args: &ExportArgs) -> Result<(), CliError> {
    args.target.run(|registry| async move {
        let failed = |error: RegistryError| error.of_command("nothing was exported");
        let contents = read(&registry, &Contents::default()).await.map_err(failed)?;
        let is_partial = contents.has_hidden_subjects();
        let mut out = io::stdout().lock();
        writeln!(out, "{}", contents.to_json())?;
        out.flush()?;
        note(format!("exported {}{}", size(&contents), at(&registry)));
        let missing = Vec::from_iter(contents.missing_subjects());
        if !missing.is_empty() {
            return Err(CliError::new(format!(
                "the export cannot be restored by itself: it references {}, which the registry does not list\n  \
                 export as a user who may describe those subjects",
                missing.join(", ")
            )));
        }
        if is_partial && !args.allow_partial {
            return Err(CliError::new(
                "the export is incomplete: the registry has subjects that you may not describe\n  \
                 export as a user who may describe all topics, or add --allow-partial",
            ));
        }
        Ok(())
    })
}

/// Reads a whole registry, with a progress bar on a terminal.
pub(super) async fn read(registry: &Registry, known: &Contents) -> Result<Contents, RegistryError> {
    let bar = progress(None, "{msg}");
    bar.set_message(format!("reading {registry}"));
    let show = |done: usize, all: usize| bar.set_message(format!("reading subject {done} of {all}"));
    let contents = Contents::read(registry, known, &show).await;
    bar.finish_and_clear();
    contents
}

/// Such as `7 versions of 3 subjects`.
pub(super) fn size(contents: &Contents) -> String {
    let versions = count(contents.version_count() as u64, "version", "versions");
    format!("{versions} of {}", count(contents.subject_count() as u64, "subject", "subjects"))
}
