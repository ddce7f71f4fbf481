//! Contributors' tools that show what the simulators miss; `docs/internals/blind-spots.md` is their manual.
//!
//! [`coverage`] lists the code that no seed reaches, and [`mutants`] the mistakes that nothing notices.
//! Nothing of this crate is part of the product.
#![forbid(unsafe_code)]

mod cargo;
mod coverage;
mod error;
mod mutants;
mod sweep;

use clap::{Parser, Subcommand};
use std::path::Path;
use std::process::{self, ExitCode};

/// The modules of `core/src/` whose decisions the simulators are there to test.
const DECIDING_MODULES: [&str; 9] =
    ["replica", "quorum", "cell", "coordinator", "share", "security", "metadata", "registration", "tier"];

/// The sources of the crate that decides about the object store. All of it counts as deciding.
const TIER_SOURCES: &str = "core/tier/src";

/// Shows what the simulators miss.
#[derive(Debug, Parser)]
#[command(name = "cargo instruments")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// List the lines and branches of the core and the broker that no seed of a sweep takes
    Coverage(coverage::Options),
    /// Plant a random sample of small mistakes in a copy of the tree, and list those that no seed and no test notices
    Mutants(mutants::Options),
}

fn run(command: &Command) -> error::Result<()> {
    let root = cargo::output_of(process::Command::new("git").args(["rev-parse", "--show-toplevel"]))?;
    let root = Path::new(root.trim_end());
    match command {
        Command::Coverage(options) => coverage::run(root, options),
        Command::Mutants(options) => mutants::run(root, options),
    }
}

fn main() -> ExitCode {
    if coverage::wrapper::is_called_by_cargo() {
        return coverage::wrapper::run_rustc();
    }
    match run(&Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("instruments: {error}");
            ExitCode::FAILURE
        }
    }
}
