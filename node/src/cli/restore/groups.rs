//! Commits the offsets that groups had in the original of a restored topic.

use super::host::TerminalHost;
use super::target::ConnectedCluster;
use highwater_command_support::output::note;
use highwater_operations::CliError;
use highwater_operations::groups::destination::Destination;
use highwater_operations::groups::reset::{GroupStatus, ResetRequest, reset};
use highwater_operations::offsets::PartitionName;
use highwater_tier::restore::command::RestoreCommand;

/// Gives each group its saved offsets in `topic`, whose partitions must have leaders. One group's failure does not stop
/// the others. A repeated command leaves the groups that have offsets in the topic unchanged.
pub(super) async fn restore_offsets(
    command: &RestoreCommand<'_, TerminalHost>,
    target: &ConnectedCluster<'_>,
    topic: &str,
    is_repeated: bool,
) -> Result<(), CliError> {
    let mut failures = Vec::new();
    for (group, saved) in command.read_saved_groups(target, topic).await.map_err(|error| error.0)? {
        if let Ok(status) = GroupStatus::of(target.client, &group).await {
            let is_done = is_repeated && status.offsets.keys().any(|partition| partition.topic == topic);
            if is_done || (status.has_members() && target.args.allow_running_consumers) {
                continue;
            }
        }
        let offsets =
            saved.offsets.iter().map(|(index, offset)| (PartitionName::new(topic, index.0), offset.0));
        let request = ResetRequest {
            group,
            topics: Some(Vec::new()),
            to: Destination::Listed(offsets.collect()),
            share: saved.is_share_group,
            execute: true,
        };
        match reset(&request, target.client).await {
            Ok(_) => note(format!("group {} continues at its offsets in the backup", request.group)),
            Err(error) => failures.push(error),
        }
    }
    CliError::combine(failures)
}
