//! The `guards` command, which checks the guard log of `cargo sim`.

use highwater_sim::shared::guard_proofs::{GuardOutcomes, OutcomeCounts};
use std::error::Error;
use std::io::Write;
use std::path::Path;

/// Prints in how many runs each guard accepted and rejected. Fails if the log and the list of unproven guards
/// disagree.
pub(super) fn check_log(path: &Path) -> Result<(), Box<dyn Error>> {
    let log = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
    let outcomes = GuardOutcomes::parse(&log).map_err(|word| {
        format!("{}: {word} is no outcome of a guard; remove the file and record it again", path.display())
    })?;
    let mut out = std::io::stdout().lock();
    writeln!(out, "guards, with the number of runs in which each accepted and rejected:")?;
    for (guard, OutcomeCounts { accepted, rejected }) in outcomes.iter() {
        writeln!(out, "  {:<32} {accepted:>8} {rejected:>8}", guard.name())?;
    }
    let errors: Vec<String> = outcomes.errors().iter().map(ToString::to_string).collect();
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n").into()) }
}
