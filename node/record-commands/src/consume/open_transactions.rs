//! Handles the offsets that open transactions hide from `--isolation-level read_committed`. They can contain
//! records that other producers have already committed.

use super::ConsumeArgs;
use highwater_command_support::output::{count, note};
use highwater_command_support::waiting::ReportBackoff;
use highwater_operations::CliError;
use highwater_operations::offsets::PartitionName;
use highwater_records::reader::{OffsetRanges, ResolvedRange, offset_count};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Warns if open transactions hide a part of `range`.
pub(super) fn warn(args: &ConsumeArgs, range: &ResolvedRange) {
    let Some(cause) = describe(range, &range.unstable) else { return };
    let hidden = offset_count(&range.unstable);
    if args.follow || hidden == 0 {
        return note(cause);
    }
    let hidden = count(hidden.unsigned_abs(), "offset", "offsets");
    note(format!(
        "{cause}\n  the output omits {hidden}, including any committed records among them; \
         add --wait-for-transactions 2m to read those too"
    ));
}

/// Repeats `resolve` until every offset that its first result hides has become readable, and returns the last result.
/// Ignores transactions that begin later, because a busy topic may always have an open one.
pub async fn wait(
    resolve: impl AsyncFn() -> Result<ResolvedRange, CliError>,
    timeout: Duration,
) -> Result<ResolvedRange, CliError> {
    let started_at = Instant::now();
    let mut backoff = ReportBackoff::new();
    let mut range = resolve().await?;
    let hidden = range.unstable.clone();
    while let Some(cause) = describe(&range, &hidden) {
        if started_at.elapsed() >= timeout {
            return Err(CliError::new(format!(
                "no records were printed: {cause}\n  end that transaction, or raise --wait-for-transactions"
            )));
        }
        if backoff.is_due(started_at.elapsed()) {
            note(format!("waiting: {cause}"));
        }
        sleep(POLL_INTERVAL).await;
        range = resolve().await?;
    }
    Ok(range)
}

/// Names the first partition in which an open transaction ends `range` before the end of the `required` offsets.
fn describe(range: &ResolvedRange, required: &OffsetRanges) -> Option<String> {
    range.unstable.keys().find_map(|partition| {
        let stable_end = range.offsets[partition].end;
        (stable_end < required.get(partition)?.end).then(|| {
            let name = PartitionName::from(partition);
            format!("an open transaction holds {name} at offset {stable_end}; `highwater txn list` shows it")
        })
    })
}
