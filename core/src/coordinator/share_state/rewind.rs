//! Discards the state of records that a power loss or an unclean election has removed, because new records reuse their offsets.

use super::{MIRRORED_REVISION, PersistedShareState, ShareKey, ShareStateCoordinator};
use crate::coordinator::CoordinatorPlan;
use crate::coordinator::group::ResumedLog;
use crate::guard;
use crate::sorted::SortedMap;

impl ShareStateCoordinator {
    /// Truncates each state to the end at which its log resumed. A leader claims the state only after the reply, so
    /// a repeated or late request changes nothing that this leader has written.
    pub(super) fn rewind(
        durable: &SortedMap<ShareKey, PersistedShareState>,
        logs: &[ResumedLog],
        plan: &mut CoordinatorPlan<Self>,
    ) {
        let resumptions = ResumedLog::by_partition(logs);
        // A mirror copies the lost records again, at their original offsets.
        for (key, state) in durable.iter().filter(|(_, state)| state.revision() != MIRRORED_REVISION) {
            let logs = resumptions.get(&key.partition).into_iter().flatten();
            let later = logs.filter(|log| guard!(ShareClaimNotOlder, log.leader_epoch > state.leader_epoch));
            if let Some(end) = later.map(|log| log.end).min() {
                state.truncation_records(key, end).into_iter().for_each(|record| plan.append(record));
            }
        }
    }
}
