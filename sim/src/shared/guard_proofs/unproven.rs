//! The guards of which no simulator reliably reaches both outcomes. This list may only shrink: a new guard needs
//! a fault that exercises it.

use highwater_core::guard::Guard::{self, *};

/// The number of guards in the list. Lower it when a guard leaves the list, and never raise it.
const UNPROVEN_COUNT: usize = 22;

/// The unproven guards, grouped by the reason why no run reaches one of their outcomes.
pub(super) const UNPROVEN_GUARDS: &[(&str, &[Guard])] = &[
    (
        "another check of the same fact comes first; `direct/coverage.rs` names that check",
        &[
            AckMinIsr,
            AlterPartitionLeader,
            AppendLeaderEpoch,
            FollowerBrokerEpoch,
            IsrMemberHealthy,
            MendedOutsideIsr,
            QuorumSnapshotCommitted,
            QuorumSnapshotPieceNext,
            ReplicaAnswerLeader,
            ReplicaBatchEpoch,
        ],
    ),
    (
        "needs two elections within one load, one append or the transit of one reply",
        &[CoordinatorAppendCurrent, CoordinatorLoadCurrent, QuorumBatchContinues, ReplicaAnswerLastEpoch],
    ),
    ("needs a voter change before the leader's first commit", &[QuorumVoterChangeOwnEpoch]),
    ("needs a truncation between the planning of a read and the read itself", &[ReadPlanNotCut]),
    (
        "only a test outside the simulators plants the bug",
        &[
            DivergenceMinimum,
            QuorumFetchReplyOfThisLife,
            QuorumNoResume,
            QuorumVoterRollback,
            ShareLaterPartitionWhole,
            UnnamedRecordsRemoved,
        ],
    ),
];

const _: () = {
    let mut count = 0;
    let mut index = 0;
    while index < UNPROVEN_GUARDS.len() {
        count += UNPROVEN_GUARDS[index].1.len();
        index += 1;
    }
    assert!(
        count == UNPROVEN_COUNT,
        "the list of unproven guards may only shrink, and UNPROVEN_COUNT with it"
    );
};
