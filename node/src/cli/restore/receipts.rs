//! A second run says "restored before" only if the first was asked for the same.

use super::RestoreArgs;
use super::source::Source;
use highwater_report::{CliError, datetime};
use highwater_tier::backup::BackupName;
use highwater_tier::restore::RestoreReceipt;

/// What this run is asked for.
pub(super) fn asked(args: &RestoreArgs, source: &Source, backup: Option<BackupName>) -> RestoreReceipt {
    RestoreReceipt {
        backup,
        was_chosen_by_time: args.at.is_some(),
        topic: args.topic.clone(),
        copied_from: args.read_only.then(|| source.url.clone()),
        download_all: args.download,
        settings: args.settings.iter().cloned().collect(),
    }
}

/// Fails unless the earlier run has done what this one is asked for. `way_out` says how to get that.
pub(super) fn check_same(
    earlier: &RestoreReceipt,
    asked: &RestoreReceipt,
    way_out: &str,
) -> Result<(), CliError> {
    let is_other_backup =
        if asked.was_chosen_by_time { asked.backup != earlier.backup } else { earlier.was_chosen_by_time };
    let time = earlier.backup.map_or("unknown".to_owned(), |name| datetime::format(name.time));
    let differences = [
        (earlier.topic != asked.topic, format!("the topic {}", earlier.topic.as_deref().unwrap_or_default())),
        (earlier.copied_from != asked.copied_from, "another store".to_owned()),
        (is_other_backup, format!("the backup of {time}")),
        (asked.download_all && !earlier.download_all, "no --download".to_owned()),
        (earlier.settings != asked.settings, "other values of --set".to_owned()),
    ];
    match differences.into_iter().find(|(differs, _)| *differs) {
        Some((_, what)) => Err(CliError::new(format!(
            "nothing is restored, because an earlier restore has been here, with {what}\n  {way_out}"
        ))),
        None => Ok(()),
    }
}
