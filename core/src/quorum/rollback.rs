//! Keeps a voter whose disk was rolled back from electing a leader that lacks committed records.
//!
//! Raft assumes that a voter remembers what it has acknowledged. A rolled-back voter does not, so together with a
//! lagging voter it could elect a leader without the records that only an absent voter still has. The cell recognises
//! such a voter by the metadata ([`crate::metadata::MetadataImage::is_older_directory`]), and a
//! replica that has just started then waits for the absent voters. It campaigns only if it has a majority without
//! the rolled-back voters, or if all voters agree.
//!
//! A replica that has known a leader in this process does not wait. It was up to date until that leader failed, so
//! waiting would stop a cluster that has lost nothing.

use super::Quorum;
use super::election::ElectionState;
use super::exchange::{QuorumEffect, QuorumEvent};
use crate::guard;
use crate::ids::BrokerId;
use crate::machine::Outbox;
use std::fmt;

/// Describes why a replica does not campaign although a majority would vote for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostponedElection {
    /// A voter that grants its vote, but runs on an older copy of its data directory.
    pub rolled_back: BrokerId,
    /// The voters that have not granted their vote, and may have newer metadata.
    pub awaited: Vec<BrokerId>,
}

impl fmt::Display for PostponedElection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let awaited = Vec::from_iter(self.awaited.iter().map(|id| format!("node {id}"))).join(", ");
        write!(
            f,
            "voter {} runs on an older copy of its data directory, so the running voters may lack committed metadata, and \
             elect no controller. Start the other voters ({awaited}), or restart voter {0} on its newest directory. If \
             neither is possible, stop the voters, and run `highwater cluster recover-quorum --data-dir DIR` on this node",
            self.rolled_back
        )
    }
}

impl Quorum {
    /// Whether the next election still depends on which voters were rolled back.
    pub const fn needs_rollback_evidence(&self) -> bool {
        !self.has_known_leader
    }

    /// Records whether the current process of `voter` has started on an older copy of its data directory.
    pub fn set_rolled_back(&mut self, voter: BrokerId, is_rolled_back: bool) {
        if is_rolled_back {
            self.rolled_back_voters.insert(voter);
        } else {
            self.rolled_back_voters.remove(&voter);
        }
    }

    /// Returns the reason why the last pre-vote did not lead to an election, if that was a rolled-back voter.
    pub const fn postponed_election(&self) -> Option<&PostponedElection> {
        self.postponed_election.as_ref()
    }

    /// Ends the precautions of a new process, which has now followed a leader or has become one.
    pub(super) fn record_known_leader(&mut self) {
        self.has_known_leader = true;
        self.cautious_rounds_left = 0;
        self.rolled_back_voters.clear();
        self.postponed_election = None;
    }

    /// Whether the pre-votes, which form a majority, show that no voter has committed records that the local log lacks.
    pub(super) fn has_reliable_majority(&self, election: &ElectionState) -> bool {
        let reliable = election.granted.keys().filter(|id| !self.rolled_back_voters.contains(*id)).count();
        let has_rolled_back_voter = reliable < election.granted.len();
        let is_unanimous = election.granted.len() == self.voters().len();
        guard!(
            QuorumVotersNotRolledBack,
            !has_rolled_back_voter || is_unanimous || reliable >= self.voters().majority()
        )
    }

    /// Records the outcome of a pre-vote that has reached its deadline, and reports a new reason to wait once.
    pub(super) fn track_postponed_election(
        &mut self,
        election: &ElectionState,
        out: &mut Outbox<QuorumEffect>,
    ) {
        let postponed = self.find_reason_to_wait(election);
        if let Some(postponed) = &postponed
            && self.postponed_election.as_ref() != Some(postponed)
        {
            out.push(QuorumEffect::Log(QuorumEvent::ElectionPostponed(postponed.clone())));
        }
        self.postponed_election = postponed;
    }

    fn find_reason_to_wait(&self, election: &ElectionState) -> Option<PostponedElection> {
        let has_majority = election.granted.len() >= self.voters().majority();
        if !has_majority || self.has_reliable_majority(election) {
            return None;
        }
        let rolled_back = *election.granted.keys().find(|id| self.rolled_back_voters.contains(*id))?;
        let voters = self.voters().keys().map(|key| key.id);
        let awaited = voters.filter(|id| !election.granted.contains_key(id)).collect();
        Some(PostponedElection { rolled_back, awaited })
    }
}
