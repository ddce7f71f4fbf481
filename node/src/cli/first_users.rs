//! The users of `highwater format --add-scram`, which wait in the data directory until the cluster is founded.

use highwater_client::random_text;
use highwater_core::config::ConfigMap;
use highwater_core::security::first_users::{FirstUser, SETTING, parse};
use highwater_operations::CliError;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

const FILE: &str = "first-users";

/// Parses the values of `--add-scram`.
pub(super) fn parse_flags(values: &[String]) -> Result<Vec<FirstUser>, CliError> {
    parse(&values.join(";"), &random_text()).map_err(|error| CliError::usage(format!("--add-scram: {error}")))
}

/// Persists the users' SCRAM credentials, but not their passwords.
pub(super) fn save(data_dir: &Path, users: &[FirstUser]) -> Result<(), CliError> {
    let text = String::from_iter(users.iter().map(|user| user.to_entry() + "\n"));
    let (path, temp_path) = (data_dir.join(FILE), data_dir.join(format!("{FILE}.new")));
    let write = || -> io::Result<()> {
        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&temp_path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&temp_path, &path)?;
        File::open(data_dir)?.sync_all()
    };
    write().map_err(|error| CliError::new(format!("{}: {error}", path.display())))
}

/// Adds the users that were saved in a data directory to those of the settings.
pub(super) fn add_saved(data_dir: &Path, fixed: &mut ConfigMap) -> Result<(), CliError> {
    let path = data_dir.join(FILE);
    // The node reports an unusable data directory when it opens it.
    if !path.is_file() {
        return Ok(());
    }
    let unreadable = |reason: String| CliError::new(format!("{}: {reason}", path.display()));
    let saved = std::fs::read_to_string(&path).map_err(|error| unreadable(error.to_string()))?;
    parse(&saved, "").map_err(|error| unreadable(error.to_string()))?;
    fixed.entry(SETTING.to_owned()).or_default().insert_str(0, &saved);
    Ok(())
}
