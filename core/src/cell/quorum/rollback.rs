//! Reports rolled-back voters to the quorum. A vote reply carries the [`DirectoryAge`] of its sender as the
//! payload of its frame, which older releases ignore.

use super::{MetadataLog, QuorumCell};
use crate::metadata::DirectoryAge;
use crate::quorum::{QuorumInput, QuorumMessage};
use bytes::Bytes;

impl<T, V> QuorumCell<T, V> {
    /// Sets the state in which this process has found its data directory. Call it before the node contacts its peers.
    pub const fn set_directory_age(&mut self, age: DirectoryAge) {
        self.directory_age = Some(age);
    }

    /// Returns the payload that accompanies `message`.
    pub(super) fn payload_of(&self, message: &QuorumMessage) -> Vec<Bytes> {
        match (message, &self.directory_age) {
            (QuorumMessage::VoteReply(_), Some(age)) => {
                vec![postcard::to_vec(age).expect("postcard can encode every age").into()]
            }
            _ => Vec::new(),
        }
    }

    /// If `input` is a vote reply, compares the voter's directory with the committed metadata.
    pub(super) fn check_voter_directory<L: MetadataLog>(
        &mut self,
        log: &L,
        input: &QuorumInput,
    ) -> Result<(), L::Error> {
        let QuorumInput::Received { from, message: QuorumMessage::VoteReply(_), payload } = input else {
            return Ok(());
        };
        if !self.quorum.needs_rollback_evidence() {
            return Ok(());
        }
        // After a crash, the node has applied fewer records than it has seen committed.
        self.catch_up(log, self.quorum.committed_point().end)?;
        let is_rolled_back = postcard::take_from_bytes::<DirectoryAge>(payload).is_ok_and(|(age, _)| {
            self.controller.latest().is_older_directory(from.id, from.directory_id.0, age)
        });
        self.quorum.set_rolled_back(from.id, is_rolled_back);
        Ok(())
    }
}
