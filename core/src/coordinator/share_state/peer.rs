//! Inter-broker messages for share groups.
//!
//! A partition's leader sends requests to the group's share coordinator, and the broker that coordinates the
//! group sends requests to partition leaders. Messages are encoded with postcard, and errors as Kafka error
//! codes.

use highwater_protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use super::{Kept, ShareKey, ShareStateReply, ShareStateRequest};
use crate::ids::{Offset, TopicPartition};
use crate::share::{Left, Revision, Undone};

/// A share group request to another broker, together with its correlation id.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PeerRequest {
    /// The correlation id, which the reply repeats.
    pub correlation: u64,
    /// The request for the other broker to handle.
    pub question: ShareQuestion,
}

/// A request about share groups from one broker to another. Only add variants at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ShareQuestion {
    /// A request for the share coordinator of the given partition of `__share_group_state`.
    State { partition: TopicPartition, request: ShareStateRequest },
    /// Queries the high watermarks of partitions that the receiving broker leads.
    Ends(Vec<TopicPartition>),
    /// Notifies the leader that an operator has changed the offsets of these share partitions, so it must
    /// reload their persisted state.
    Moved(Vec<ShareKey>),
    /// Appends dead letters to a partition that the receiving broker leads.
    Letters {
        partition: TopicPartition,
        /// One encoded record batch of dead letters.
        batch: Vec<u8>,
    },
    /// Queries the backlog of share groups in partitions that the receiving broker leads. It is encoded as
    /// [`SharePeerRequest::HighWatermarks`] followed by extra bytes, which the first release with share groups
    /// ignores.
    #[serde(skip)]
    Left(Vec<(TopicPartition, Undone)>),
}

/// A broker's reply to a [`SharePeerRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ShareAnswer {
    /// The share coordinator's reply.
    State(ShareStateReply),
    /// The high watermark of each requested partition that the broker leads. The first release with share
    /// groups also sends this reply to a [backlog query](SharePeerRequest::Backlog).
    Ends(Vec<(TopicPartition, Offset)>),
    /// The backlog of each requested partition, in request order; `None` if the broker does not lead the
    /// partition.
    Left(Vec<Option<Left>>),
    /// Acknowledges that the leader will reload the state of the reset share partitions.
    Moved,
    /// The result of appending dead letters; `Ok` once all in-sync replicas have stored them.
    Letters(Result<(), ErrorCode>),
}

/// A reply to another broker's share group request, together with the request's correlation id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerReply {
    correlation: u64,
    answer: Answer,
}

/// The wire form of a [`SharePeerReply`], with errors as Kafka error codes. Only add variants at the end.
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
    /// Encodes the request for sending to a peer.
    pub fn encode(&self) -> Vec<u8> {
        let ShareQuestion::Left(asked) = &self.question else { return bytes(self) };
        let (partitions, undone): (Vec<_>, Vec<_>) = asked.iter().cloned().unzip();
        bytes(&(Self { correlation: self.correlation, question: ShareQuestion::Ends(partitions) }, undone))
    }

    /// Decodes a request, or returns `None` if the bytes are malformed. Ignores trailing bytes that a later
    /// release may add.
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
    postcard::to_allocvec(message).expect("peer messages always serialize")
}

impl PeerReply {
    /// Creates the reply to the request with this correlation id.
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

    /// Encodes the reply for sending to a peer.
    pub fn encode(&self) -> Vec<u8> {
        bytes(self)
    }

    /// Decodes a reply and its correlation id, or returns `None` if the bytes are malformed.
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

    /// The first release with share groups supports only high watermark queries, and must be able to decode a
    /// backlog query as such a query.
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
