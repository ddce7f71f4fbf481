//! What brokers say to each other about share groups: the leader of a partition asks the broker that keeps the group's
//! state, and whoever coordinates the group asks leaders. Postcard, with Kafka's numbers for errors.

use highwater_protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use super::{Kept, ShareKey, ShareStateReply, ShareStateRequest};
use crate::ids::{Offset, TopicPartition};
use crate::share::{Left, Revision, Undone};

/// A question and its number.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PeerRequest {
    /// Named by the reply.
    pub correlation: u64,
    /// What is asked.
    pub question: ShareQuestion,
}

/// What a broker may ask another one. Grows at the end only.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ShareQuestion {
    /// Something of the coordinator on this partition of `__share_group_state`.
    State { partition: TopicPartition, request: ShareStateRequest },
    /// How far the partitions that the broker leads can be read.
    Ends(Vec<TopicPartition>),
    /// An operator has moved what groups have read: whoever serves them begins anew with what is kept.
    Moved(Vec<ShareKey>),
    /// Dead letters for a partition that the broker leads.
    Letters {
        partition: TopicPartition,
        /// One batch of them.
        batch: Vec<u8>,
    },
    /// What is left to groups in partitions that the broker leads. It travels as [`ShareQuestion::Ends`] with more behind it,
    /// which the first release of share groups reads over.
    #[serde(skip)]
    Left(Vec<(TopicPartition, Undone)>),
}

/// What a question is answered with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareAnswer {
    /// By the coordinator.
    State(ShareStateReply),
    /// The high watermark of each partition that the broker leads. The first release of share groups answers so where it is
    /// asked for what is [left](ShareQuestion::Left).
    Ends(Vec<(TopicPartition, Offset)>),
    /// What is left in each partition that was asked for, in order; `None` where another broker leads.
    Left(Vec<Option<Left>>),
    /// The groups begin anew.
    Moved,
    /// Whether the letters are stored on all in-sync replicas.
    Letters(Result<(), ErrorCode>),
}

/// The answer to a question.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerReply {
    correlation: u64,
    answer: Answer,
}

/// A [`ShareAnswer`] on its way. Grows at the end only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Answer {
    Claimed(Result<Kept, i16>),
    Written(Result<Revision, i16>),
    Read(Result<Vec<(ShareKey, Kept)>, i16>),
    Done(Result<(), i16>),
    Ends(Vec<(TopicPartition, Offset)>),
    Moved,
    Letters(Result<(), i16>),
    Left(Vec<Option<Left>>),
}

impl PeerRequest {
    /// The question's bytes.
    pub fn encode(&self) -> Vec<u8> {
        let ShareQuestion::Left(asked) = &self.question else { return bytes(self) };
        let (partitions, undone): (Vec<_>, Vec<_>) = asked.iter().cloned().unzip();
        bytes(&(Self { correlation: self.correlation, question: ShareQuestion::Ends(partitions) }, undone))
    }

    /// Reads a question; `None` for anything else. Bytes of later fields are left alone.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (request, more): (Self, _) = postcard::take_from_bytes(bytes).ok()?;
        match request.question {
            ShareQuestion::Ends(partitions) if !more.is_empty() => {
                let undone: Vec<Undone> = postcard::from_bytes(more).ok()?;
                let question = ShareQuestion::Left(partitions.into_iter().zip(undone).collect());
                Some(Self { question, ..request })
            }
            question => Some(Self { question, ..request }),
        }
    }
}

fn bytes(message: &impl Serialize) -> Vec<u8> {
    postcard::to_allocvec(message).expect("it always serializes")
}

impl PeerReply {
    /// The answer to the question of this number.
    pub fn new(correlation: u64, answer: ShareAnswer) -> Self {
        let answer = match answer {
            ShareAnswer::State(reply) => match reply {
                ShareStateReply::Claimed(result) => Answer::Claimed(result.map_err(ErrorCode::code)),
                ShareStateReply::Written(result) => Answer::Written(result.map_err(ErrorCode::code)),
                ShareStateReply::Read(result) => Answer::Read(result.map_err(ErrorCode::code)),
                ShareStateReply::Done(result) => Answer::Done(result.map_err(ErrorCode::code)),
            },
            ShareAnswer::Ends(ends) => Answer::Ends(ends),
            ShareAnswer::Left(left) => Answer::Left(left),
            ShareAnswer::Moved => Answer::Moved,
            ShareAnswer::Letters(result) => Answer::Letters(result.map_err(ErrorCode::code)),
        };
        Self { correlation, answer }
    }

    /// The answer's bytes.
    pub fn encode(&self) -> Vec<u8> {
        bytes(self)
    }

    /// Reads an answer and the number of its question; `None` for anything else.
    pub fn decode(bytes: &[u8]) -> Option<(u64, ShareAnswer)> {
        let (Self { correlation, answer }, _) = postcard::take_from_bytes(bytes).ok()?;
        let error = |code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        let reply = match answer {
            Answer::Claimed(result) => ShareStateReply::Claimed(result.map_err(error)),
            Answer::Written(result) => ShareStateReply::Written(result.map_err(error)),
            Answer::Read(result) => ShareStateReply::Read(result.map_err(error)),
            Answer::Done(result) => ShareStateReply::Done(result.map_err(error)),
            Answer::Ends(ends) => return Some((correlation, ShareAnswer::Ends(ends))),
            Answer::Left(left) => return Some((correlation, ShareAnswer::Left(left))),
            Answer::Moved => return Some((correlation, ShareAnswer::Moved)),
            Answer::Letters(result) => {
                return Some((correlation, ShareAnswer::Letters(result.map_err(error))));
            }
        };
        Some((correlation, ShareAnswer::State(reply)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::share_state::Owner;
    use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
    use crate::share::{Store, StoredFate, StoredRun, Window};

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn bytes_that_other_releases_read() {
        let at = |id, index| TopicPartition { topic_id: TopicId([id; 16]), partition: PartitionIndex(index) };
        let run = StoredRun { records: 3, fate: StoredFate::Done, deliveries: 2 };
        let window = Window { index: 1, skipped: 4, runs: vec![run] };
        let store = Store {
            revision: Revision(7),
            start: Offset(260),
            windows: vec![window.clone()],
            removed: vec![0],
        };
        let key = ShareKey { group_id: "g".to_owned(), partition: at(1, 5) };
        let request = ShareStateRequest::Write { key, owner: Owner(9), store };
        let request =
            PeerRequest { correlation: 300, question: ShareQuestion::State { partition: at(2, 6), request } };
        let bytes = request.encode();
        assert_eq!(
            hex(&bytes),
            concat!(
                "ac0200",
                "020202020202020202020202020202020c",
                "010167",
                "010101010101010101010101010101010a",
                "09078804",
                "01020401030202",
                "0100"
            )
        );
        assert_eq!(PeerRequest::decode(&bytes), Some(request));
        let kept = Kept {
            owner: Owner(9),
            leader_epoch: LeaderEpoch(3),
            at: Some((Revision(7), Offset(260))),
            windows: vec![window],
            is_expected: false,
        };
        for answer in [
            ShareAnswer::State(ShareStateReply::Claimed(Ok(kept))),
            ShareAnswer::State(ShareStateReply::Written(Err(ErrorCode::FencedStateEpoch))),
            ShareAnswer::State(ShareStateReply::Done(Ok(()))),
            ShareAnswer::Ends(vec![(at(1, 2), Offset(3))]),
            ShareAnswer::Left(vec![None, Some(Left { end: Offset(3), records: 1, written: None })]),
            ShareAnswer::Moved,
            ShareAnswer::Letters(Err(ErrorCode::NotEnoughReplicas)),
        ] {
            let bytes = PeerReply::new(5, answer.clone()).encode();
            assert_eq!(PeerReply::decode(&bytes), Some((5, answer)));
        }
    }

    /// The first release of share groups tells how far partitions can be read, and no more.
    #[test]
    fn what_is_left_is_asked_for_behind_an_older_question() {
        let at = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(5) };
        let question = ShareQuestion::Left(vec![(at, Undone::from(Offset(7)))]);
        let asked = PeerRequest { correlation: 3, question }.encode();
        let older = PeerRequest { correlation: 3, question: ShareQuestion::Ends(vec![at]) }.encode();
        assert!(asked.starts_with(&older) && asked.len() > older.len());
        let asked = PeerRequest::decode(&asked).map(|request| request.question);
        assert_eq!(asked, Some(ShareQuestion::Left(vec![(at, Undone::from(Offset(7)))])));
    }
}
