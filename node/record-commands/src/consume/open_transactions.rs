//! Handles the offsets that open transactions hide from `--isolation-level read_committed`. They can contain
//! records that other producers have already committed.

use highwater_command_support::output::note;
use highwater_command_support::waiting::ReportBackoff;
use highwater_operations::CliError;
use highwater_operations::offsets::PartitionName;
use highwater_records::reader::{OffsetRanges, ResolvedRange};
use std::time::Duration;
use tokio::time::{Instant, sleep};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Names the open transaction that hides a part of `range`, for a read that follows the log or must not wait.
pub(super) fn report(range: &ResolvedRange) {
    describe(range, &range.unstable).into_iter().for_each(note);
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
                "no records were printed: {cause}\n  end that transaction, or raise --wait-for-transactions; \
                 --wait-for-transactions 0 prints only the records before it"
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
