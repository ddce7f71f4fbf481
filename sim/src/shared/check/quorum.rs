//! Oracles that compare the replicas of the metadata log (O39). They correspond to these invariants of Kafka's
//! Raft event simulation: MonotonicEpoch, SingleLeader, MonotonicHighWatermark, MajorityReachedHighWatermark.

use highwater_broker::node::Node;
use highwater_broker::storage::log::Log;
use highwater_core::ids::{BrokerId, DirectoryId, Offset};
use highwater_core::quorum::{ControlRecord, Quorum, ReplicaKey, Role, VoterSet, control_records};
use highwater_core::sorted::SortedMap;

/// A snapshot of one replica of the metadata log, for the oracles.
#[derive(Clone, Debug)]
pub struct QuorumView {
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
    /// The offset up to which the log may be on the device: the flushed offset, or the log start if that is
    /// higher.
    pub durable: i64,
    /// The voter set in effect at the high watermark, followed by the voter set after each later change.
    pub voters: Vec<VoterSet>,
}

impl QuorumView {
    /// Captures the state of a node's metadata replica. Returns `None` if the replica's cell is broken.
    pub fn of(node: &Node) -> Option<Self> {
        node.controller().inspect(Self::see)
    }

    fn see(quorum: &Quorum, log: &Log) -> Self {
        let (vote, high_watermark) = (quorum.stored_vote(), quorum.high_watermark());
        let ends = high_watermark.0..=quorum.log_end().max(high_watermark).0;
        let mut voters = Vec::from_iter(ends.map(|end| quorum.voters_at(Offset(end))));
        voters.dedup();
        Self {
            key: quorum.me(),
            epoch: quorum.epoch().0,
            vote: (vote.epoch.0, vote.voted_for),
            is_leader: matches!(quorum.role(), Role::Leader(_)),
            high_watermark: high_watermark.0,
            end: quorum.log_end().0,
            durable: log.flushed_through().max(quorum.log_start().end).0,
            voters: voters.into_iter().cloned().collect(),
        }
    }
}

/// The leaders, votes, epochs and high watermarks observed in the metadata quorum so far.
#[derive(Debug, Default)]
pub struct QuorumLedger {
    leaders: SortedMap<i32, ReplicaKey>,
    /// The candidate that each replica voted for, by voting replica and epoch.
    votes: SortedMap<(ReplicaKey, i32), BrokerId>,
    /// The highest persisted epoch observed on each replica.
    epochs: SortedMap<ReplicaKey, i32>,
    /// The highest high watermark observed, by the epoch that the reporting replica was in. No record below
    /// that offset is from a later epoch.
    committed: SortedMap<i32, i64>,
}

impl QuorumLedger {
    /// Adds a replica's snapshot to the history, and checks (O39, O8) that:
    ///
    /// - each epoch has one leader, whose log contains everything committed earlier;
    /// - each replica votes for at most one candidate per epoch;
    /// - no replica's persisted epoch decreases.
    pub fn learn(&mut self, view: &QuorumView) -> Result<(), String> {
        let QuorumView { key, epoch, .. } = *view;
        if view.is_leader {
            let leader = *self.leaders.entry(epoch).or_insert(key);
            if leader != key {
                return Err(format!("{leader} and {key} lead the quorum in epoch {epoch}"));
            }
            // A deposed leader may not know it yet and lags its successors, so ignore commits from later
            // epochs.
            let committed = self.committed_by(epoch);
            let end = view.end;
            if end < committed {
                return Err(format!("{key} leads and ends at {end}, but {committed} was committed"));
            }
        }
        let committed = self.committed.entry(epoch).or_default();
        *committed = view.high_watermark.max(*committed);
        if let (epoch, Some(voted)) = view.vote
            && voted.id >= BrokerId(0)
        {
            let first = *self.votes.entry((key, epoch)).or_insert(voted.id);
            if first != voted.id {
                return Err(format!("{key} voted for {first} and for {} in epoch {epoch}", voted.id));
            }
        }
        let newest = self.epochs.entry(key).or_insert(view.vote.0);
        if view.vote.0 < *newest {
            return Err(format!("{key} was in epoch {newest} and is in epoch {}", view.vote.0));
        }
        *newest = view.vote.0;
        Ok(())
    }

    /// Returns the highest high watermark observed in `epoch` or earlier. The leader of `epoch` must have all
    /// records below it.
    fn committed_by(&self, epoch: i32) -> i64 {
        self.committed.range(..=epoch).map(|(_, known)| *known).max().unwrap_or(0)
    }

    /// O39: checks that a leader has at most one uncommitted voter change. `changes` are the offsets of the
    /// voter changes at or after the leader's own high watermark. A restarted and newly elected leader knows no
    /// high watermark until its epoch's first record commits, so the high watermarks observed on any replica up
    /// to `epoch` count as well.
    pub fn one_change_of_voters(&self, leader: BrokerId, epoch: i32, changes: &[i64]) -> Result<(), String> {
        let committed = self.committed_by(epoch);
        let open: Vec<_> = changes.iter().filter(|at| **at >= committed).collect();
        if open.len() <= 1 {
            return Ok(());
        }
        Err(format!(
            "node {leader} leads in epoch {epoch} with {} uncommitted voter changes, at {open:?}; everything before \
             {committed} was committed",
            open.len()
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
/// only an earlier high watermark.
pub fn majority_holds(view: &QuorumView, views: &[QuorumView]) -> Result<(), String> {
    let holds = |id: BrokerId, disk: DirectoryId| match views.iter().find(|other| other.key.id == id) {
        Some(other) => {
            let is_lost = disk != other.key.directory_id && disk != DirectoryId::UNKNOWN;
            is_lost || other.end.min(other.durable) >= view.high_watermark
        }
        None => true,
    };
    let is_held = |voters: &VoterSet| {
        let holders = voters.iter().filter(|(id, voter)| holds(*id, voter.directory_id));
        holders.count() >= voters.majority()
    };
    if view.voters.iter().any(|voters| voters.is_empty() || is_held(voters)) {
        return Ok(());
    }
    let ends: Vec<_> =
        views.iter().map(|other| format!("{} {}, flushed {}", other.key, other.end, other.durable)).collect();
    let newest = view.voters.last().into_iter().flat_map(VoterSet::iter);
    let voters: Vec<_> = newest.map(|(id, voter)| (id, voter.directory_id)).collect();
    Err(format!(
        "{} considers everything up to {} committed; logs end at {ends:?}, voters are {voters:?}",
        view.key, view.high_watermark
    ))
}

/// Returns the node's quorum epoch and the offsets of the voter changes at or after its high watermark. Returns
/// `None` if the node is not the leader.
pub fn open_changes(node: &Node) -> Option<Result<(i32, Vec<i64>), String>> {
    node.controller().inspect(|quorum, log| {
        let is_leader = matches!(quorum.role(), Role::Leader(_));
        is_leader.then(|| Ok((quorum.epoch().0, changes_of_voters(log, quorum.high_watermark())?)))
    })?
}

fn changes_of_voters(log: &Log, from: Offset) -> Result<Vec<i64>, String> {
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
        let of_voters = records.iter().filter(|(_, record)| matches!(record, ControlRecord::Voters(_)));
        changes.extend(of_voters.map(|(offset, _)| offset.0));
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

    fn view(id: i32, high_watermark: i64, end: i64) -> QuorumView {
        let voter = |id| (BrokerId(id), Voter { directory_id: key(id).directory_id, endpoints: Vec::new() });
        let voters = VoterSet::new((1..=3).map(voter));
        QuorumView {
            key: key(id),
            epoch: 4,
            vote: (4, None),
            is_leader: false,
            high_watermark,
            end,
            durable: end,
            voters: vec![voters],
        }
    }

    #[test]
    fn a_commit_that_no_majority_holds_is_noticed() {
        let leader = view(1, 10, 9);
        assert!(majority_holds(&leader, &[leader.clone(), view(2, 0, 10), view(3, 0, 10)]).is_ok());
        assert!(majority_holds(&leader, &[leader.clone(), view(2, 0, 10)]).is_ok(), "the third voter may have the records");
        assert!(majority_holds(&leader, &[leader.clone(), view(2, 0, 10), view(3, 0, 9)]).is_err());
        let other_disk = QuorumView { key: ReplicaKey { id: BrokerId(3), ..key(9) }, ..view(3, 0, 10) };
        assert!(
            majority_holds(&leader, &[leader.clone(), view(2, 0, 10), other_disk]).is_ok(),
            "the lost disk may have had the records"
        );
    }

    #[test]
    fn two_leaders_two_votes_and_an_older_epoch_are_noticed() {
        let leads = |id| QuorumView { is_leader: true, ..view(id, 0, 0) };
        let voted = |id, epoch, to: i32| QuorumView { vote: (epoch, Some(key(to))), ..view(id, 0, 0) };
        let mut ledger = QuorumLedger::default();
        assert!(ledger.learn(&leads(1)).is_ok());
        assert!(ledger.learn(&leads(2)).is_err());
        assert!(ledger.learn(&voted(3, 5, 1)).is_ok());
        assert!(ledger.learn(&voted(3, 5, 2)).is_err());
        assert!(ledger.learn(&voted(3, 3, 1)).is_err());
        assert_eq!(ledger.newest_epoch(), 4);
    }

    #[test]
    fn a_leader_that_lacks_what_was_committed_is_noticed() {
        let leads = |id, epoch, end| QuorumView { is_leader: true, epoch, ..view(id, 0, end) };
        let mut ledger = QuorumLedger::default();
        assert!(ledger.learn(&leads(1, 4, 10)).is_ok());
        // The leader of epoch 5 was not observed.
        assert!(ledger.learn(&QuorumView { epoch: 5, ..view(2, 12, 12) }).is_ok());
        assert!(ledger.learn(&leads(1, 4, 10)).is_ok(), "a deposed leader may lag");
        assert!(ledger.learn(&leads(3, 5, 12)).is_ok());
        assert!(ledger.learn(&leads(1, 4, 10)).is_ok(), "a deposed leader may lag");
        assert!(ledger.learn(&leads(2, 6, 11)).is_err());
    }

    #[test]
    fn two_open_changes_of_voters_are_noticed_and_old_ones_are_not() {
        let mut ledger = QuorumLedger::default();
        assert!(
            ledger.one_change_of_voters(BrokerId(3), 6, &[7, 9]).is_err(),
            "neither change is known to be committed"
        );
        assert!(ledger.learn(&QuorumView { epoch: 5, ..view(1, 8, 12) }).is_ok());
        assert!(ledger.learn(&QuorumView { epoch: 7, ..view(1, 14, 14) }).is_ok());
        // A restarted, newly elected leader reports the changes from the start of its log.
        assert!(ledger.one_change_of_voters(BrokerId(3), 6, &[2, 4, 7]).is_ok(), "all were committed before");
        assert!(ledger.one_change_of_voters(BrokerId(3), 6, &[2, 7, 8]).is_ok(), "the last change may be uncommitted");
        assert!(ledger.one_change_of_voters(BrokerId(3), 6, &[2, 8, 11]).is_err());
        assert!(
            ledger.one_change_of_voters(BrokerId(3), 4, &[2, 7]).is_err(),
            "deposed: later epochs committed others"
        );
    }
}
