//! Inter-broker messages for share groups.
//!
//! A partition's leader sends requests to the group's share coordinator, and the broker that coordinates the
//! group sends requests to partition leaders. Messages are encoded with postcard, and errors as Kafka error
//! codes.

use highwater_protocol::ErrorCode;
use serde::{Deserialize, Serialize};

use super::{PersistedShareState, ShareKey, ShareStateReply, ShareStateRequest};
use crate::ids::{Offset, TopicPartition};
use crate::share::{BacklogOffsets, PartitionBacklog, StateRevision};
use crate::sorted::{SortedMap, SortedSet};

/// The offsets that one group has not finished in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupPosition {
    pub group_id: String,
    /// Whether the group is a share group.
    pub is_share: bool,
    pub partition: TopicPartition,
    pub unfinished: BacklogOffsets,
}

/// What a broker knows about the groups that it coordinates and the logs that it leads. Retention needs the groups'
/// positions, and the expiry of offsets needs the logs' bounds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupSurvey {
    pub positions: Vec<GroupPosition>,
    /// The partitions of `__share_group_state` whose groups are all in `positions`.
    pub share_states: Vec<TopicPartition>,
    /// The start and end offsets of each log.
    pub logs: Vec<(TopicPartition, (Offset, Offset))>,
}

impl GroupSurvey {
    /// Returns the lowest offset that any share group has not finished, for each partition that has such a group.
    /// Returns `None` unless the surveys cover all `state_count` partitions of `__share_group_state`.
    pub fn share_holds(surveys: &[Self], state_count: usize) -> Option<SortedMap<TopicPartition, Offset>> {
        let mut holds = SortedMap::new();
        for position in surveys.iter().flat_map(|survey| &survey.positions).filter(|it| it.is_share) {
            let first = position.unfinished.first();
            let hold = holds.entry(position.partition).or_insert(first);
            *hold = first.min(*hold);
        }
        let covered = SortedSet::from_iter(surveys.iter().flat_map(|survey| &survey.share_states));
        (covered.len() >= state_count).then_some(holds)
    }
}

/// A share group request to another broker, together with its correlation id.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ShareRequestEnvelope {
    /// The correlation id, which the reply repeats.
    pub correlation: u64,
    /// The request for the other broker to handle.
    pub body: SharePeerRequest,
}

/// A request about share groups from one broker to another. Only add variants at the end.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum SharePeerRequest {
    /// A request for the share coordinator of the given partition of `__share_group_state`.
    State { partition: TopicPartition, request: ShareStateRequest },
    /// Queries the high watermarks of partitions that the receiving broker leads.
    HighWatermarks(Vec<TopicPartition>),
    /// Notifies the leader that an operator has changed the offsets of these share partitions, so it must
    /// reload their persisted state.
    OffsetsReset(Vec<ShareKey>),
    /// Appends records that a share group gave up on to a partition of its dead-letter topic, which the
    /// receiving broker leads.
    DeadLetters {
        partition: TopicPartition,
        /// One encoded record batch for a share group's dead-letter topic, with a record for each record that
        /// the group gave up on.
        batch: Vec<u8>,
    },
    /// Queries the number and age of a group's unfinished records in partitions that the receiving broker
    /// leads. Each entry names a partition and the offsets that the group has not finished in it.
    ///
    /// It is encoded as [`SharePeerRequest::HighWatermarks`] followed by extra bytes, which the first release
    /// with share groups ignores.
    #[serde(skip)]
    Backlog(Vec<(TopicPartition, BacklogOffsets)>),
    /// Queries the broker's [`GroupSurvey`].
    ///
    /// It is encoded as an empty [`SharePeerRequest::OffsetsReset`] followed by an extra byte, which release 0.2.0
    /// ignores.
    #[serde(skip)]
    Survey,
}

/// A broker's reply to a [`SharePeerRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SharePeerReply {
    /// The share coordinator's reply.
    State(ShareStateReply),
    /// The high watermark of each requested partition that the broker leads. The first release with share
    /// groups also sends this reply to a [backlog query](SharePeerRequest::Backlog).
    HighWatermarks(Vec<(TopicPartition, Offset)>),
    /// The number and age of a group's unfinished records in each requested partition, in request order. An
    /// entry is `None` if the broker does not lead the partition or cannot read it.
    Backlog(Vec<Option<PartitionBacklog>>),
    /// Acknowledges that the leader will reload the state of the reset share partitions.
    OffsetsReset,
    /// The result of an append to a share group's dead-letter topic; `Ok` once all in-sync replicas have stored
    /// the batch.
    DeadLetters(Result<(), ErrorCode>),
    /// The broker's groups and logs.
    Survey(GroupSurvey),
}

/// A reply to another broker's share group request, together with the request's correlation id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareReplyEnvelope {
    correlation: u64,
    body: WireShareReply,
}

/// The wire form of a [`SharePeerReply`], with errors as Kafka error codes. Only add variants at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum WireShareReply {
    Claimed(Result<PersistedShareState, i16>),
    Written(Result<StateRevision, i16>),
    Read(Result<Vec<(ShareKey, PersistedShareState)>, i16>),
    Done(Result<(), i16>),
    HighWatermarks(Vec<(TopicPartition, Offset)>),
    OffsetsReset,
    DeadLetters(Result<(), i16>),
    Backlog(Vec<Option<PartitionBacklog>>),
    Survey(GroupSurvey),
}

impl ShareRequestEnvelope {
    /// Encodes the request for sending to a peer.
    pub fn encode(&self) -> Vec<u8> {
        if self.body == SharePeerRequest::Survey {
            return encode_message(&(self.correlation, SharePeerRequest::OffsetsReset(Vec::new()), true));
        }
        let SharePeerRequest::Backlog(queries) = &self.body else { return encode_message(self) };
        let (partitions, backlog_offsets): (Vec<_>, Vec<_>) = queries.iter().cloned().unzip();
        encode_message(&(
            Self { correlation: self.correlation, body: SharePeerRequest::HighWatermarks(partitions) },
            backlog_offsets,
        ))
    }

    /// Decodes a request, or returns `None` if the bytes are malformed. Trailing bytes after a `HighWatermarks`
    /// query make it a `Backlog` query, and after an empty `OffsetsReset` a `Survey`. Other trailing bytes, which a
    /// later release may add, are ignored.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (request, trailing): (Self, _) = postcard::take_from_bytes(bytes).ok()?;
        match request.body {
            SharePeerRequest::HighWatermarks(partitions) if !trailing.is_empty() => {
                let backlog_offsets: Vec<BacklogOffsets> = postcard::from_bytes(trailing).ok()?;
                let body = SharePeerRequest::Backlog(partitions.into_iter().zip(backlog_offsets).collect());
                Some(Self { body, ..request })
            }
            SharePeerRequest::OffsetsReset(keys) if keys.is_empty() && !trailing.is_empty() => {
                Some(Self { body: SharePeerRequest::Survey, ..request })
            }
            body => Some(Self { body, ..request }),
        }
    }
}

fn encode_message(message: &impl Serialize) -> Vec<u8> {
    postcard::to_vec(message).expect("peer messages always serialize")
}

impl ShareReplyEnvelope {
    /// Creates the reply to the request with this correlation id.
    pub fn new(correlation: u64, body: SharePeerReply) -> Self {
        let body = match body {
            SharePeerReply::State(reply) => match reply {
                ShareStateReply::Claimed(result) => WireShareReply::Claimed(result.map_err(ErrorCode::code)),
                ShareStateReply::Written(result) => WireShareReply::Written(result.map_err(ErrorCode::code)),
                ShareStateReply::Read(result) => WireShareReply::Read(result.map_err(ErrorCode::code)),
                ShareStateReply::Done(result) => WireShareReply::Done(result.map_err(ErrorCode::code)),
            },
            SharePeerReply::HighWatermarks(high_watermarks) => {
                WireShareReply::HighWatermarks(high_watermarks)
            }
            SharePeerReply::Backlog(backlogs) => WireShareReply::Backlog(backlogs),
            SharePeerReply::Survey(survey) => WireShareReply::Survey(survey),
            SharePeerReply::OffsetsReset => WireShareReply::OffsetsReset,
            SharePeerReply::DeadLetters(result) => {
                WireShareReply::DeadLetters(result.map_err(ErrorCode::code))
            }
        };
        Self { correlation, body }
    }

    /// Encodes the reply for sending to a peer.
    pub fn encode(&self) -> Vec<u8> {
        encode_message(self)
    }

    /// Decodes a reply and its correlation id, or returns `None` if the bytes are malformed.
    pub fn decode(bytes: &[u8]) -> Option<(u64, SharePeerReply)> {
        let (Self { correlation, body }, _) = postcard::take_from_bytes(bytes).ok()?;
        let error = |code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError);
        let reply = match body {
            WireShareReply::Claimed(result) => ShareStateReply::Claimed(result.map_err(error)),
            WireShareReply::Written(result) => ShareStateReply::Written(result.map_err(error)),
            WireShareReply::Read(result) => ShareStateReply::Read(result.map_err(error)),
            WireShareReply::Done(result) => ShareStateReply::Done(result.map_err(error)),
            WireShareReply::HighWatermarks(high_watermarks) => {
                return Some((correlation, SharePeerReply::HighWatermarks(high_watermarks)));
            }
            WireShareReply::Backlog(backlogs) => {
                return Some((correlation, SharePeerReply::Backlog(backlogs)));
            }
            WireShareReply::Survey(survey) => return Some((correlation, SharePeerReply::Survey(survey))),
            WireShareReply::OffsetsReset => return Some((correlation, SharePeerReply::OffsetsReset)),
            WireShareReply::DeadLetters(result) => {
                return Some((correlation, SharePeerReply::DeadLetters(result.map_err(error))));
            }
        };
        Some((correlation, SharePeerReply::State(reply)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::coordinator::share_state::OwnerEpoch;
    use crate::ids::{LeaderEpoch, Offset, PartitionIndex, TopicId};
    use crate::share::{ShareStateWrite, StateWindow, StoredRecordState, StoredRun};

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    #[test]
    fn wire_format_is_stable_across_releases() {
        let partition =
            |id, index| TopicPartition { topic_id: TopicId([id; 16]), partition: PartitionIndex(index) };
        let run = StoredRun { records: 3, state: StoredRecordState::Done, deliveries: 2 };
        let window = StateWindow { index: 1, skipped: 4, runs: vec![run] };
        let update = ShareStateWrite {
            revision: StateRevision(7),
            start: Offset(260),
            windows: vec![window.clone()],
            removed: vec![0],
        };
        let key = ShareKey { group_id: "g".to_owned(), partition: partition(1, 5) };
        let request = ShareStateRequest::Write { key, owner_epoch: OwnerEpoch(9), update };
        let request = ShareRequestEnvelope {
            correlation: 300,
            body: SharePeerRequest::State { partition: partition(2, 6), request },
        };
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
        assert_eq!(ShareRequestEnvelope::decode(&bytes), Some(request));
        let state = PersistedShareState {
            owner_epoch: OwnerEpoch(9),
            leader_epoch: LeaderEpoch(3),
            revision_and_start: Some((StateRevision(7), Offset(260))),
            windows: vec![window],
            is_initial_partition: false,
        };
        for reply in [
            SharePeerReply::State(ShareStateReply::Claimed(Ok(state))),
            SharePeerReply::State(ShareStateReply::Written(Err(ErrorCode::FencedStateEpoch))),
            SharePeerReply::State(ShareStateReply::Done(Ok(()))),
            SharePeerReply::HighWatermarks(vec![(partition(1, 2), Offset(3))]),
            SharePeerReply::Backlog(vec![
                None,
                Some(PartitionBacklog { end: Offset(3), records: 1, oldest_timestamp: None }),
            ]),
            SharePeerReply::OffsetsReset,
            SharePeerReply::DeadLetters(Err(ErrorCode::NotEnoughReplicas)),
        ] {
            let bytes = ShareReplyEnvelope::new(5, reply.clone()).encode();
            assert_eq!(ShareReplyEnvelope::decode(&bytes), Some((5, reply)));
        }
    }

    #[test]
    fn survey_extends_a_request_without_effect() {
        let encode = |body| ShareRequestEnvelope { correlation: 300, body }.encode();
        let (survey, older) = (SharePeerRequest::Survey, SharePeerRequest::OffsetsReset(Vec::new()));
        assert!(encode(survey.clone()).starts_with(&encode(older.clone())));
        for body in [survey, older] {
            assert_eq!(ShareRequestEnvelope::decode(&encode(body.clone())).map(|it| it.body), Some(body));
        }
    }

    #[test]
    fn the_slowest_share_group_holds_records_once_every_coordinator_has_replied() {
        let partition =
            |index| TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(index) };
        let survey = |state, is_share, first| GroupSurvey {
            positions: vec![GroupPosition {
                group_id: format!("g{first}"),
                is_share,
                partition: partition(9),
                unfinished: BacklogOffsets::starting_at(Offset(first)),
            }],
            share_states: vec![partition(state)],
            logs: Vec::new(),
        };
        let surveys = [survey(0, true, 5), survey(1, true, 7), survey(1, false, 2)];
        assert_eq!(GroupSurvey::share_holds(&surveys, 2), Some(SortedMap::from([(partition(9), Offset(5))])));
        assert_eq!(GroupSurvey::share_holds(&surveys, 3), None, "one partition is reported twice");
        assert_eq!(GroupSurvey::share_holds(&[], 0), Some(SortedMap::new()));
    }

    /// The first release with share groups supports only high watermark queries, and must be able to decode a
    /// backlog query as such a query.
    #[test]
    fn backlog_query_extends_the_high_watermark_query() {
        let partition = TopicPartition { topic_id: TopicId([1; 16]), partition: PartitionIndex(5) };
        let body = SharePeerRequest::Backlog(vec![(partition, BacklogOffsets::starting_at(Offset(7)))]);
        let backlog_query = ShareRequestEnvelope { correlation: 3, body }.encode();
        let older =
            ShareRequestEnvelope { correlation: 3, body: SharePeerRequest::HighWatermarks(vec![partition]) }
                .encode();
        assert!(backlog_query.starts_with(&older) && backlog_query.len() > older.len());
        let backlog_query = ShareRequestEnvelope::decode(&backlog_query).map(|request| request.body);
        assert_eq!(
            backlog_query,
            Some(SharePeerRequest::Backlog(vec![(partition, BacklogOffsets::starting_at(Offset(7)))]))
        );
    }
}
