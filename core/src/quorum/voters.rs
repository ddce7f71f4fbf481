//! Voter identities (node id and directory id), voter sets, and the history of voter sets in the metadata log
//! (KIP-853).

use crate::guard;
use crate::ids::{BrokerId, DirectoryId, Offset};
use crate::metadata::Endpoint;
use crate::planted;
use crate::sorted::SortedMap;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Identifies a replica of the metadata log by node id and directory id. A new disk under an existing node id
/// is a different replica, so a voter that returns with an empty disk cannot vote (CQ-09).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaKey {
    /// The id of the node that hosts the replica.
    pub id: BrokerId,
    /// The id of the replica's data directory, or [`DirectoryId::UNKNOWN`] in a voter set that was configured
    /// with node ids only.
    pub directory_id: DirectoryId,
}

impl fmt::Display for ReplicaKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (directory {})", self.id, self.directory_id)
    }
}

/// The directory id and endpoints of one member of a [`VoterSet`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Voter {
    /// The id of the data directory that holds the voter's metadata log, or `DirectoryId::UNKNOWN` in a voter
    /// set that was configured with node ids only.
    pub directory_id: DirectoryId,
    /// The endpoints at which other nodes reach the voter.
    pub endpoints: Vec<Endpoint>,
}

/// The replicas whose votes and acknowledgements count towards a majority of the quorum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterSet {
    voters: SortedMap<BrokerId, Voter>,
}

impl VoterSet {
    /// Creates a set from pairs of node id and voter.
    pub fn new(voters: impl IntoIterator<Item = (BrokerId, Voter)>) -> Self {
        Self { voters: voters.into_iter().collect() }
    }

    /// Returns the number of voters.
    pub fn len(&self) -> usize {
        self.voters.len()
    }

    /// Returns whether the set is empty, as it is on a node that has not learned of any quorum yet.
    pub fn is_empty(&self) -> bool {
        self.voters.is_empty()
    }

    /// Returns the number of voters that form a majority.
    pub fn majority(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Returns whether `replica` is a voter. The directory id must match as well as the node id, unless either
    /// directory id is unknown. This keeps a voter that returns with an empty disk from counting (CQ-09).
    pub fn contains(&self, replica: ReplicaKey) -> bool {
        self.voters.get(&replica.id).is_some_and(|voter| {
            let is_same = voter.directory_id == DirectoryId::UNKNOWN
                || replica.directory_id == DirectoryId::UNKNOWN
                || voter.directory_id == replica.directory_id;
            guard!(QuorumDirectoryId, is_same)
        })
    }

    /// Returns whether `replica` is the only voter.
    pub fn is_sole(&self, replica: ReplicaKey) -> bool {
        self.voters.len() == 1 && self.contains(replica)
    }

    /// Returns whether the directory id of every voter is known.
    pub fn has_all_directory_ids(&self) -> bool {
        self.voters.values().all(|voter| voter.directory_id != DirectoryId::UNKNOWN)
    }

    /// Returns the voter with the given node id.
    pub fn get(&self, id: BrokerId) -> Option<&Voter> {
        self.voters.get(&id)
    }

    /// Iterates over the voters in order of node id.
    pub fn iter(&self) -> impl Iterator<Item = (BrokerId, &Voter)> {
        self.voters.iter().map(|(id, voter)| (*id, voter))
    }

    /// Iterates over the voters' replica keys in order of node id.
    pub fn keys(&self) -> impl Iterator<Item = ReplicaKey> + '_ {
        self.iter().map(|(id, voter)| ReplicaKey { id, directory_id: voter.directory_id })
    }

    /// Returns a copy of the set in which the voter `id` is added or replaced.
    #[must_use]
    pub fn with(&self, id: BrokerId, voter: Voter) -> Self {
        let mut set = self.clone();
        set.voters.insert(id, voter);
        set
    }

    /// Returns a copy of the set without the voter `id`.
    #[must_use]
    pub(crate) fn without(&self, id: BrokerId) -> Self {
        let mut set = self.clone();
        set.voters.remove(&id);
        set
    }
}

impl fmt::Display for VoterSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<String> = self.voters.keys().map(ToString::to_string).collect();
        write!(f, "[{}]", ids.join(", "))
    }
}

/// The sequence of voter sets in the metadata log. Each set takes effect at the offset of its record, whether
/// or not that record is committed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VoterHistory {
    /// The voter set in effect at the log start: the snapshot's set, or else the configured one.
    base: VoterSet,
    /// The voter sets recorded in the log, each with the offset of its record, in ascending order.
    changes: Vec<(Offset, VoterSet)>,
}

impl VoterHistory {
    /// Creates the history of a log that starts with the voter set `base` and contains no voters record.
    pub const fn new(base: VoterSet) -> Self {
        Self { base, changes: Vec::new() }
    }

    /// Returns the latest voter set.
    pub fn latest(&self) -> &VoterSet {
        self.changes.last().map_or(&self.base, |(_, set)| set)
    }

    /// Returns the voter set in effect just before offset `end`.
    pub fn in_effect_before(&self, end: Offset) -> &VoterSet {
        self.changes.iter().rev().find(|(offset, _)| *offset < end).map_or(&self.base, |(_, set)| set)
    }

    /// Returns the offset of the latest voters record, or `None` if the log contains none.
    pub fn last_change_offset(&self) -> Option<Offset> {
        self.changes.last().map(|(offset, _)| *offset)
    }

    /// Records that the voter set `set` was appended to the log at `offset`. Panics unless `offset` is higher
    /// than that of every recorded set.
    pub fn push(&mut self, offset: Offset, set: VoterSet) {
        assert!(
            self.last_change_offset().is_none_or(|last| last < offset),
            "voters records have increasing offsets"
        );
        self.changes.push((offset, set));
    }

    /// Discards all voter sets at or after offset `end` when the log is truncated. The remaining log determines
    /// the current set, because one truncation can undo several changes, and a wrong set could create two
    /// disjoint majorities (CQ-05).
    pub fn truncate(&mut self, end: Offset) {
        let retained = self.changes.iter().take_while(|(offset, _)| *offset < end).count();
        let retained =
            planted!(QuorumVoterRollback, retained.max(self.changes.len().saturating_sub(1)), retained);
        self.changes.truncate(retained);
    }

    /// Discards the history before `start`, the new log start offset. The last voter set recorded before that
    /// offset becomes the set in effect at the log start.
    pub fn advance_start(&mut self, start: Offset) {
        let obsolete = self.changes.iter().take_while(|(offset, _)| *offset < start).count();
        if let Some((_, set)) = self.changes.drain(..obsolete).next_back() {
            self.base = set;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(ids: &[i32]) -> VoterSet {
        VoterSet::new(ids.iter().map(|id| {
            let directory_id = DirectoryId([u8::try_from(*id).expect("a small id"); 16]);
            (BrokerId(*id), Voter { directory_id, endpoints: Vec::new() })
        }))
    }

    #[test]
    fn a_new_disk_with_an_existing_node_id_is_not_a_voter() {
        let voters = set(&[1, 2, 3]);
        assert!(voters.contains(ReplicaKey { id: BrokerId(1), directory_id: DirectoryId([1; 16]) }));
        assert!(!voters.contains(ReplicaKey { id: BrokerId(1), directory_id: DirectoryId([9; 16]) }));
    }

    #[test]
    fn truncation_restores_the_last_set_in_the_remaining_log() {
        let mut history = VoterHistory::new(set(&[1]));
        history.push(Offset(3), set(&[1, 2]));
        history.push(Offset(5), set(&[1, 2, 3]));
        history.push(Offset(7), set(&[2, 3]));
        assert_eq!(history.in_effect_before(Offset(6)), &set(&[1, 2, 3]));
        history.truncate(Offset(5));
        assert_eq!(history.latest(), &set(&[1, 2]), "one truncation removed two changes");
        history.truncate(Offset(3));
        assert_eq!(history.latest(), &set(&[1]));
    }

    #[test]
    fn advancing_the_start_preserves_the_set_in_effect_there() {
        let mut history = VoterHistory::new(set(&[1]));
        history.push(Offset(3), set(&[1, 2]));
        history.push(Offset(5), set(&[1, 2, 3]));
        history.advance_start(Offset(5));
        assert_eq!(
            (history.in_effect_before(Offset(5)), history.latest()),
            (&set(&[1, 2]), &set(&[1, 2, 3]))
        );
        assert_eq!(history.last_change_offset(), Some(Offset(5)));
    }
}
