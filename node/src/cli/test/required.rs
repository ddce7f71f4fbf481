//! Marks the faults in a replay file that its failure may need. A replay fails if one of them has outdated names.
//!
//! The mark is a comment, because earlier releases reject a file with an unknown field.

use super::CliError;
use highwater_broker::config::text;
use highwater_test::{Fault, Setup};
use std::path::Path;

const MARK: &str = "# required";
const FILE_BYTES_MAX: usize = 1 << 20;

/// Formats a replay file. A single fault needs no mark, since every replay must fire a fault.
pub(super) fn to_toml(replay: &Setup, required: &[Fault]) -> Result<String, CliError> {
    let mut faults = replay.troubles.iter();
    let mut text = String::new();
    for line in replay.to_toml().map_err(CliError::new)?.lines() {
        text.push_str(line);
        let is_required =
            line == "[[trouble]]" && faults.next().is_some_and(|fault| required.contains(fault));
        if is_required && replay.troubles.len() > 1 {
            text.extend([" ", MARK]);
        }
        text.push('\n');
    }
    Ok(text)
}

/// Returns the faults that a valid replay file marks as required for its failure.
pub(super) fn read(path: Option<&Path>) -> Result<Vec<Fault>, CliError> {
    // A pipe cannot be read for a second time.
    let Some(path) = path.filter(|path| path.is_file()) else { return Ok(Vec::new()) };
    let invalid = |error: &dyn std::fmt::Display| CliError::usage(format!("{}: {error}", path.display()));
    let text = text::read_file(path, FILE_BYTES_MAX).map_err(|error| invalid(&error))?;
    let lines: Vec<_> = text.lines().map(str::trim).collect();
    lines
        .chunk_by(|_, next| !next.starts_with('['))
        .filter(|table| table[0].starts_with("[[") && table[0].ends_with(MARK))
        .map(|table| toml::from_str(&table[1..].join("\n")).map_err(|error| invalid(&error)))
        .collect()
}
