//! Dry runs, refusals of harmful changes, and the errors of operations that make several changes.

use crate::CliError;
use highwater_core::sorted::SortedSet;
use std::fmt::Display;

/// Whether an operation applies its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeMode {
    /// Validates the changes and applies them.
    Apply,
    /// Only validates the changes.
    DryRun,
}

impl ChangeMode {
    /// Whether the operation must change nothing.
    pub const fn is_dry_run(self) -> bool {
        matches!(self, Self::DryRun)
    }

    /// Selects the words that report a change, such as `deleted` or `would be deleted`.
    pub const fn wording<'a>(self, applied: &'a str, previewed: &'a str) -> &'a str {
        if self.is_dry_run() { previewed } else { applied }
    }
}

/// How a deletion treats a topic or group that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfMissing {
    /// Reports an error.
    Fail,
    /// Reports the name as missing, and succeeds.
    Skip,
}

/// Fails if a change has `risks` that the user has not accepted with `--force`.
pub fn require_force(force: bool, risks: &[String]) -> Result<(), CliError> {
    if force || risks.is_empty() {
        return Ok(());
    }
    Err(CliError::new(format!(
        "{}\n  nothing was changed; to continue anyway, add --force",
        risks.join("\n")
    )))
}

/// Appends an indented line to an error, and keeps the error's kind.
pub fn with_note(error: CliError, note: impl Display) -> CliError {
    error.with_suffix(format!("\n  {note}"))
}

/// Appends the changes that took effect before `error` occurred, if there are any.
pub fn after_applying(error: CliError, applied: impl IntoIterator<Item = impl Display>) -> CliError {
    applied.into_iter().fold(error, |error, change| with_note(error, format!("already applied: {change}")))
}

/// Removes repeated names, and keeps the order.
pub(crate) fn distinct(names: &[String]) -> Vec<String> {
    let mut seen = SortedSet::new();
    names.iter().filter(|name| seen.insert(name.as_str())).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_error_lists_the_applied_changes_and_keeps_its_exit_code() {
        let error = after_applying(CliError::usage("c failed"), ["a", "b"]);
        assert_eq!(error.to_string(), "c failed\n  already applied: a\n  already applied: b");
        assert_eq!(error.exit_code(), CliError::usage("").exit_code());
    }
}
