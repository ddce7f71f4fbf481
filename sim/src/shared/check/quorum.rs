//! Oracles that compare the replicas of the metadata log (O39). They correspond to these invariants of Kafka's
//! Raft event simulation: MonotonicEpoch, SingleLeader, MonotonicHighWatermark, MajorityReachedHighWatermark.

use highwater_broker::node::Node;
use highwater_broker::storage::log::Log;
use highwater_core::ids::{BrokerId, DirectoryId, Offset};
use highwater_core::quorum::{ControlRecord, Quorum, QuorumRole, ReplicaKey, VoterSet, control_records};
use highwater_core::sorted::SortedMap;

/// The state of one replica of the metadata log at one moment: its epoch, vote, offsets and voter sets. The
/// simulator checks Raft's invariants on these snapshots.
#[derive(Clone, Debug)]
pub struct QuorumReplicaSnapshot {
    /// The replica's node id and directory id.
    pub key: ReplicaKey,
    /// The replica's current quorum epoch.
    pub epoch: i32,
    /// The epoch persisted on the replica's disk, and the candidate that the replica voted for in that epoch,
    /// if any.
    pub vote: (i32, Option<ReplicaKey>),
    /// Whether the replica is the quorum's leader.
    pub is_leader: bool,
    /// The offset below which the replica knows the log to be committed.
    pub high_watermark: i64,
    /// The replica's log end offset.
    pub end: i64,
    /// The offset below which the log counts as durable: the flushed offset, or the log start if that is
    /// higher.
    pub durable_end: i64,
    /// The voter set in effect at the high watermark, followed by the voter set after each later change.
    pub voters: Vec<VoterSet>,
}

impl QuorumReplicaSnapshot {
    /// Captures the state of a node's replica of the metadata log. Returns `None` if a panic has left the
    /// node's quorum state unusable.
    pub fn capture(node: &Node) -> Option<Self> {
        node.controller().inspect(Self::from_quorum)
    }

    fn from_quorum(quorum: &Quorum, log: &Log) -> Self {
        let (vote, high_watermark) = (quorum.stored_vote(), quorum.high_watermark());
        let ends = high_watermark.0..=quorum.log_end().max(high_watermark).0;
        let mut voters = Vec::from_iter(ends.map(|end| quorum.voters_at(Offset(end))));
        voters.dedup();
        Self {
            key: quorum.local_key(),
            epoch: quorum.epoch().0,
            vote: (vote.epoch.0, vote.voted_for),
            is_leader: matches!(quorum.role(), QuorumRole::Leader(_)),
            high_watermark: high_watermark.0,
            end: quorum.log_end().0,
            durable_end: log.flushed_through().max(quorum.log_start().end).0,
            voters: voters.into_iter().cloned().collect(),
        }
    }
}

/// The leaders, votes, epochs and high watermarks observed in the metadata quorum so far.
#[derive(Debug, Default)]
pub struct QuorumHistory {
    leaders: SortedMap<i32, ReplicaKey>,
    /// The candidate that each replica voted for, by voting replica and epoch.
    votes: SortedMap<(ReplicaKey, i32), BrokerId>,
    /// The highest persisted epoch observed on each replica.
    epochs: SortedMap<ReplicaKey, i32>,
    /// The highest high watermark observed, by the epoch that the reporting replica was in. No record below
    /// that offset is from a later epoch.
    committed: SortedMap<i32, i64>,
}

impl QuorumHistory {
    /// Adds a replica's snapshot to the history, and checks (O39, O8) that:
    ///
    /// - each epoch has one leader, whose log contains everything committed earlier;
    /// - each replica votes for at most one candidate per epoch;
    /// - no replica's persisted epoch decreases.
    pub fn observe(&mut self, snapshot: &QuorumReplicaSnapshot) -> Result<(), String> {
        let QuorumReplicaSnapshot { key, epoch, .. } = *snapshot;
        if snapshot.is_leader {
            let leader = *self.leaders.entry(epoch).or_insert(key);
            if leader != key {
                return Err(format!("{leader} and {key} lead the quorum in epoch {epoch}"));
            }
            // A deposed leader may not know it yet and lags its successors, so ignore commits from later
            // epochs.
            let committed = self.committed_by(epoch);
            let end = snapshot.end;
            if end < committed {
                return Err(format!("{key} leads and ends at {end}, but {committed} was committed"));
            }
        }
        let committed = self.committed.entry(epoch).or_default();
        *committed = snapshot.high_watermark.max(*committed);
        if let (epoch, Some(voted)) = snapshot.vote
            && voted.id >= BrokerId(0)
        {
            let first = *self.votes.entry((key, epoch)).or_insert(voted.id);
            if first != voted.id {
                return Err(format!("{key} voted for {first} and for {} in epoch {epoch}", voted.id));
            }
        }
        let newest = self.epochs.entry(key).or_insert(snapshot.vote.0);
        if snapshot.vote.0 < *newest {
            return Err(format!("{key} was in epoch {newest} and is in epoch {}", snapshot.vote.0));
        }
        *newest = snapshot.vote.0;
        Ok(())
    }

    /// Allows the persisted epoch of `replica` to decrease once. It must still never vote twice in an epoch.
    pub fn forget_epoch(&mut self, replica: ReplicaKey) {
        self.epochs.remove(&replica);
    }

    /// Returns the highest high watermark observed in `epoch` or earlier. The leader of `epoch` must have all
    /// records below it.
    fn committed_by(&self, epoch: i32) -> i64 {
        self.committed.range(..=epoch).map(|(_, high_watermark)| *high_watermark).max().unwrap_or(0)
    }

    /// O39: checks that a leader has at most one uncommitted voter change. `changes` are the offsets of the
    /// voter changes at or after the leader's own high watermark. A restarted and newly elected leader knows no
    /// high watermark until its epoch's first record commits, so the high watermarks observed on any replica up
    /// to `epoch` count as well.
    pub fn check_single_voter_change(
        &self,
        leader: BrokerId,
        epoch: i32,
        changes: &[i64],
    ) -> Result<(), String> {
        let committed = self.committed_by(epoch);
        let uncommitted: Vec<_> = changes.iter().filter(|offset| **offset >= committed).collect();
        if uncommitted.len() <= 1 {
            return Ok(());
        }
        Err(format!(
            "node {leader} leads in epoch {epoch} with {} uncommitted voter changes, at {uncommitted:?}; everything before \
             {committed} was committed",
            uncommitted.len()
        ))
    }

    /// Returns the highest epoch in which a leader was observed, or 0 if there was none.
    pub fn newest_epoch(&self) -> i32 {
        self.leaders.last_key_value().map_or(0, |(epoch, _)| *epoch)
    }
}

/// O39: checks that a majority of the voters has durably stored the log up to the high watermark of `snapshot`.
///
/// `snapshots` covers the replicas that can be inspected. A voter without a snapshot, or whose disk has since
/// been lost, is assumed to have stored the records. Any voter set from the high watermark on may supply the
/// majority: a leader uses its newest voter set even before that set commits, and a restarted replica knows
/// only an earlier high watermark. So may the newest voter set of a longer log, because a follower can learn the
/// high watermark before it has fetched the record with the leader's voter set.
pub fn check_majority_has_committed(
    snapshot: &QuorumReplicaSnapshot,
    snapshots: &[QuorumReplicaSnapshot],
) -> Result<(), String> {
    let has_committed =
        |id: BrokerId, disk: DirectoryId| match snapshots.iter().find(|other| other.key.id == id) {
            Some(other) => {
                let is_lost = disk != other.key.directory_id && disk != DirectoryId::UNKNOWN;
                is_lost || other.end.min(other.durable_end) >= snapshot.high_watermark
            }
            None => true,
        };
    let has_majority = |voters: &VoterSet| {
        let holders = voters.iter().filter(|(id, voter)| has_committed(*id, voter.directory_id));
        holders.count() >= voters.majority()
    };
    let longer_logs = snapshots.iter().filter(|other| other.end > snapshot.end);
    let mut candidates = snapshot.voters.iter().chain(longer_logs.filter_map(|other| other.voters.last()));
    if candidates.any(|voters| voters.is_empty() || has_majority(voters)) {
        return Ok(());
    }
    let ends: Vec<_> = snapshots
        .iter()
        .map(|other| format!("{} {}, flushed {}", other.key, other.end, other.durable_end))
        .collect();
    let newest = snapshot.voters.last().into_iter().flat_map(VoterSet::iter);
    let voters: Vec<_> = newest.map(|(id, voter)| (id, voter.directory_id)).collect();
    Err(format!(
        "{} considers everything up to {} committed; logs end at {ends:?}, voters are {voters:?}",
        snapshot.key, snapshot.high_watermark
    ))
}

/// Returns the node's quorum epoch and the offsets of the voter changes at or after its high watermark. Returns
/// an inner error if the metadata log cannot be read. Returns `None` if the node is not the leader, or if a
/// panic has left its quorum state unusable.
pub fn uncommitted_voter_changes(node: &Node) -> Option<Result<(i32, Vec<i64>), String>> {
    node.controller().inspect(|quorum, log| {
        let is_leader = matches!(quorum.role(), QuorumRole::Leader(_));
        is_leader.then(|| Ok((quorum.epoch().0, voter_change_offsets(log, quorum.high_watermark())?)))
    })?
}

fn voter_change_offsets(log: &Log, from: Offset) -> Result<Vec<i64>, String> {
    let mut changes = Vec::new();
    for located in log.batches_from(from) {
        let header = located.map_err(|error| error.to_string())?.header;
        if header.base_offset < from || !header.attributes.is_control() {
            continue;
        }
        let Some(bytes) = log.read_batch(header.base_offset).map_err(|error| error.to_string())? else {
            continue;
        };
        let records = control_records(&bytes.into()).map_err(|error| error.to_string())?;
        let voter_records = records.iter().filter(|(_, record)| matches!(record, ControlRecord::Voters(_)));
        changes.extend(voter_records.map(|(offset, _)| offset.0));
    }
    Ok(changes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use highwater_core::quorum::Voter;

    fn key(id: i32) -> ReplicaKey {
        ReplicaKey { id: BrokerId(id), directory_id: DirectoryId([id as u8; 16]) }
    }

    fn snapshot(id: i32, high_watermark: i64, end: i64) -> QuorumReplicaSnapshot {
        let voter = |id| (BrokerId(id), Voter { directory_id: key(id).directory_id, endpoints: Vec::new() });
        let voters = VoterSet::new((1..=3).map(voter));
        QuorumReplicaSnapshot {
            key: key(id),
            epoch: 4,
            vote: (4, None),
            is_leader: false,
            high_watermark,
            end,
            durable_end: end,
            voters: vec![voters],
        }
    }

    #[test]
    fn commit_without_majority_is_detected() {
        let leader = snapshot(1, 10, 9);
        assert!(
            check_majority_has_committed(&leader, &[leader.clone(), snapshot(2, 0, 10), snapshot(3, 0, 10)])
                .is_ok()
        );
        assert!(
            check_majority_has_committed(&leader, &[leader.clone(), snapshot(2, 0, 10)]).is_ok(),
            "the third voter may have the records"
        );
        assert!(
            check_majority_has_committed(&leader, &[leader.clone(), snapshot(2, 0, 10), snapshot(3, 0, 9)])
                .is_err()
        );
        let other_disk =
            QuorumReplicaSnapshot { key: ReplicaKey { id: BrokerId(3), ..key(9) }, ..snapshot(3, 0, 10) };
        assert!(
            check_majority_has_committed(&leader, &[leader.clone(), snapshot(2, 0, 10), other_disk]).is_ok(),
            "the lost disk may have had the records"
        );
    }

    #[test]
    fn two_leaders_double_vote_and_epoch_regression_are_detected() {
        let leader = |id| QuorumReplicaSnapshot { is_leader: true, ..snapshot(id, 0, 0) };
        let voted =
            |id, epoch, to: i32| QuorumReplicaSnapshot { vote: (epoch, Some(key(to))), ..snapshot(id, 0, 0) };
        let mut history = QuorumHistory::default();
        assert!(history.observe(&leader(1)).is_ok());
        assert!(history.observe(&leader(2)).is_err());
        assert!(history.observe(&voted(3, 5, 1)).is_ok());
        assert!(history.observe(&voted(3, 5, 2)).is_err());
        assert!(history.observe(&voted(3, 3, 1)).is_err());
        assert_eq!(history.newest_epoch(), 4);
    }

    #[test]
    fn leader_missing_committed_records_is_detected() {
        let leader =
            |id, epoch, end| QuorumReplicaSnapshot { is_leader: true, epoch, ..snapshot(id, 0, end) };
        let mut history = QuorumHistory::default();
        assert!(history.observe(&leader(1, 4, 10)).is_ok());
        // The leader of epoch 5 was not observed.
        assert!(history.observe(&QuorumReplicaSnapshot { epoch: 5, ..snapshot(2, 12, 12) }).is_ok());
        assert!(history.observe(&leader(1, 4, 10)).is_ok(), "a deposed leader may lag");
        assert!(history.observe(&leader(3, 5, 12)).is_ok());
        assert!(history.observe(&leader(1, 4, 10)).is_ok(), "a deposed leader may lag");
        assert!(history.observe(&leader(2, 6, 11)).is_err());
    }

    #[test]
    fn only_two_uncommitted_voter_changes_are_a_violation() {
        let mut history = QuorumHistory::default();
        assert!(
            history.check_single_voter_change(BrokerId(3), 6, &[7, 9]).is_err(),
            "neither change is known to be committed"
        );
        assert!(history.observe(&QuorumReplicaSnapshot { epoch: 5, ..snapshot(1, 8, 12) }).is_ok());
        assert!(history.observe(&QuorumReplicaSnapshot { epoch: 7, ..snapshot(1, 14, 14) }).is_ok());
        // A restarted, newly elected leader reports the changes from the start of its log.
        assert!(
            history.check_single_voter_change(BrokerId(3), 6, &[2, 4, 7]).is_ok(),
            "all were committed before"
        );
        assert!(
            history.check_single_voter_change(BrokerId(3), 6, &[2, 7, 8]).is_ok(),
            "the last change may be uncommitted"
        );
        assert!(history.check_single_voter_change(BrokerId(3), 6, &[2, 8, 11]).is_err());
        assert!(
            history.check_single_voter_change(BrokerId(3), 4, &[2, 7]).is_err(),
            "deposed: later epochs committed others"
        );
    }
}
