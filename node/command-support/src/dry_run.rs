//! The flags `--dry-run` and `--execute`.

use crate::Output;
use clap::Args;
use highwater_operations::CliError;
use highwater_operations::change::ChangeMode;
use serde::Serialize;

/// The flag of a command that applies its changes by default.
#[derive(Clone, Copy, Debug, Args)]
pub struct DryRunArgs {
    /// Run the command's checks and show what it would do, without changing anything
    #[arg(long)]
    dry_run: bool,
}

impl DryRunArgs {
    /// Whether the user gave `--dry-run`.
    pub const fn is_set(self) -> bool {
        self.dry_run
    }

    /// The mode that the flag selects.
    pub const fn mode(self) -> ChangeMode {
        if self.dry_run { ChangeMode::DryRun } else { ChangeMode::Apply }
    }
}

/// The flags of a command that previews its changes by default.
#[derive(Clone, Copy, Debug, Args)]
pub struct ExecuteArgs {
    /// Show what the command would do, without changing anything. This is the default; use --execute to apply the
    /// changes
    #[arg(long, conflicts_with = "execute")]
    dry_run: bool,
    /// Apply the changes
    #[arg(long)]
    execute: bool,
}

impl ExecuteArgs {
    /// Whether the user gave `--execute`.
    pub const fn is_set(self) -> bool {
        self.execute
    }

    /// The mode that the flags select.
    pub const fn mode(self) -> ChangeMode {
        if self.execute { ChangeMode::Apply } else { ChangeMode::DryRun }
    }
}

#[derive(Serialize)]
struct ChangeReport<'a, T> {
    #[serde(flatten)]
    document: &'a T,
    dry_run: bool,
}

impl Output {
    /// Like [`Output::print`], and adds the field `dry_run` to `document`, which must serialize as an object.
    pub fn print_change<T: Serialize>(
        self,
        mode: ChangeMode,
        document: &T,
        human: impl FnOnce(&T) -> String,
    ) -> Result<(), CliError> {
        self.print(&ChangeReport { document, dry_run: mode.is_dry_run() }, |_| human(document))
    }
}
