//! What `highwater mirror` asks the active controller, and what that asks the brokers.
//!
//! The bytes are one byte of version, and then postcard. Enums only grow at their end; anything else needs a new version.

use crate::catalog::Catalog;
use crate::finding::Finding;
use crate::status::{Details, MirrorStatus, PartitionReport};
use bytes::Bytes;
use highwater_core::config::ConfigMap;
use highwater_core::coordinator::group::HeldGroup;
use highwater_core::ids::{Offset, TopicPartition};
use highwater_core::metadata::{Mirror, MirrorOptions};
use highwater_core::security::Secret;
use highwater_protocol::ErrorCode;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;

const VERSION: u8 = 0;

/// One step of `highwater mirror`. Each can be sent again. An empty list of topics means all topics of the mirror.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates a mirror, or changes the one of this name. The controller fills in `cluster_id`. Answered by [`Answer::Done`].
    Create {
        /// The mirror's name.
        name: String,
        /// What it copies.
        mirror: Box<Mirror>,
    },
    /// Answered by [`Answer::Status`].
    Status {
        /// One mirror, or all.
        name: Option<String>,
    },
    /// Stops copying. Without topics, new topics, settings and offsets rest, too. Answered by [`Answer::Done`].
    Pause(Scope),
    /// Goes on, also where partitions have stopped. Answered by [`Answer::Done`].
    Resume {
        /// Where.
        scope: Scope,
        /// Cuts what stopped partitions have and the source has not.
        truncates: bool,
    },
    /// One attempt to promote all these topics together. Answered by [`Answer::Waiting`] or [`Answer::Promoted`]. The promotion
    /// lapses if no further attempt comes for [`crate::promotion::LAPSE`].
    Promote {
        scope: Scope,
        /// First denies writes at the source by an ACL.
        fences: bool,
    },
    /// Lets producers in now. Answered by [`Answer::FailedOver`].
    Failover(Scope),
    /// Deletes a mirror. Its promoted topics stay. Answered by [`Answer::Done`].
    Delete {
        /// The mirror's name.
        name: String,
        /// Deletes the topics that are not promoted. Without this they are a reason to refuse.
        deletes_topics: bool,
    },
    /// As `Status`, and answered by [`Answer::Described`]. Earlier releases know neither this command nor the following ones.
    Describe {
        /// One mirror, or all.
        name: Option<String>,
    },
    /// Compares both clusters now, and copies what can be copied. Answered by [`Answer::Described`].
    Compare {
        /// The mirror's name.
        name: String,
        /// Tells this command from earlier ones, whose comparisons began earlier.
        number: u64,
    },
    /// As `Create`, with other options.
    Define {
        /// The mirror's name.
        name: String,
        /// What it copies.
        mirror: Box<Mirror>,
        options: Box<MirrorOptions>,
    },
    /// What would a new mirror find, if its source had this catalog? Changes nothing. Answered by [`Answer::Found`].
    Preview {
        /// What it would copy.
        mirror: Box<Mirror>,
        options: Box<MirrorOptions>,
        /// What the command has read.
        catalog: Box<Catalog>,
    },
    /// Lets groups that have worked here follow the source again. Answered by [`Answer::Attached`].
    Attach {
        /// The mirror's name.
        mirror: String,
        groups: Vec<String>,
        /// Without this nothing changes.
        executes: bool,
    },
    /// The offsets that these topics have missed no longer count. Answered by [`Answer::Done`].
    AcceptMissed(Scope),
}

/// The code of a refusal that only says that the source is being read. The same command, sent again, waits for the same work.
pub const STILL_READING: ErrorCode = ErrorCode::CoordinatorLoadInProgress;

/// An offset that `attach` replaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachedOffset {
    /// The group's id.
    pub group: String,
    /// The topic's name.
    pub topic: String,
    pub partition: i32,
    /// What the group had here.
    pub from: Option<i64>,
    /// What it gets from the source.
    pub to: Option<i64>,
}

/// Topics of one mirror.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// The mirror's name.
    pub mirror: String,
    /// The topics; all if there are none.
    pub topics: Vec<String>,
}

/// The answer to a [`Command`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// It is done. The sentences are for the operator.
    Done(Vec<String>),
    /// The mirrors, by name.
    Status(Vec<MirrorStatus>),
    /// What a promotion waits for, in sentences.
    Waiting(Vec<String>),
    /// These topics take writes, now or since an earlier attempt.
    Promoted(Vec<String>),
    /// The topics as they were when the copy stopped, with their new phase. Those of an earlier attempt have no reports.
    FailedOver(Box<MirrorStatus>),
    /// The mirrors, by name, each with its details.
    Described(Vec<(MirrorStatus, Details)>),
    /// What a comparison has found.
    Found(Vec<Finding>),
    /// The offsets that are replaced, or would be.
    Attached(Vec<AttachedOffset>),
}

/// Why a command is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// `NOT_CONTROLLER` and `REQUEST_TIMED_OUT` say that the command can be sent again.
    pub code: ErrorCode,
    /// Sentences for the operator.
    pub message: String,
}

impl Refusal {
    /// A refusal that another attempt will not change.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self { code: ErrorCode::InvalidRequest, message: message.into() }
    }

    /// A refusal after which the command is sent again.
    pub fn for_now(message: impl Into<String>) -> Self {
        Self { code: ErrorCode::RequestTimedOut, message: message.into() }
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Refusal {}

/// A frame between the active controller and a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerMessage {
    /// The controller asks, under a number.
    Question(u64, Question),
    /// The broker answers the question of that number.
    Reply(u64, Reply),
}

/// What the active controller asks a broker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Question {
    /// How are the partitions of this mirror that it leads?
    Report(String),
    /// Its coordinators are to take these offsets.
    Offsets(Vec<GroupOffsets>),
    /// The same, also in the place of offsets that were committed here. This question and the next need level 7.
    Attach(Vec<GroupOffsets>),
    /// What do the groups of these partitions of `__consumer_offsets` have in the topics of this mirror?
    Held(String, Vec<TopicPartition>),
}

/// A broker's answer to a [`Question`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    /// The partitions that it leads.
    Report(Vec<PartitionReport>),
    /// What became of each group, in the order of the question.
    Offsets(Vec<GroupOutcome>),
    /// It takes another node for the active controller.
    NotFromController,
    /// What the groups have, or Kafka's error code.
    Held(Result<Vec<HeldGroup>, i16>),
}

/// Offsets of one group, for our own partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffsets {
    /// The group's id.
    pub group: String,
    /// Whether it is a share group. Then these are its start offsets.
    pub is_share: bool,
    /// Each offset with its metadata, in the order of the partitions. From level 7 on, −1 removes an offset.
    pub offsets: Vec<(TopicPartition, Offset, String)>,
}

/// What became of a group's offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GroupOutcome {
    /// They are committed.
    Taken,
    /// The group has worked here, and keeps its own.
    WorksHere,
    /// They are not committed, with Kafka's error code.
    Failed(i16),
}

/// The bytes of a message.
pub fn encode(message: &impl Serialize) -> Bytes {
    postcard::to_extend(message, vec![VERSION]).expect("nothing that postcard cannot write").into()
}

/// Reads a message. `None` if it is damaged, or of another version.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    let [VERSION, body @ ..] = bytes else { return None };
    match postcard::take_from_bytes(body) {
        Ok((message, [])) => Some(message),
        _ => None,
    }
}

/// A client's settings as [`Mirror::client`] keeps them.
pub fn seal_client(settings: &ConfigMap) -> Secret {
    Secret(encode(settings).into())
}

/// The settings in [`Mirror::client`].
pub fn open_client(client: &Secret) -> Option<ConfigMap> {
    decode(&client.0)
}
