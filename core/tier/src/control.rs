//! What `highwater backup` and the active controller say to each other. It travels in the request Restore.

use crate::backup::BackupName;
use crate::upload::Shortfall;
use bytes::Bytes;
use highwater_core::ids::{BrokerId, Offset};
use highwater_core::time::Timestamp;
use serde::{Deserialize, Serialize};

/// No restoration begins with this byte, so an earlier release refuses the request.
const MARK: u8 = 0xff;

/// What the command wants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// The backups, and what the newest one has.
    Status,
    /// A backup now. It goes on in the background, and the command asks again with the same number until it is done.
    BackUp(Order),
    /// The store, under the claim of the next generation.
    Reclaim {
        /// The generation of the claim that the operator has been shown; `None` if the store had none.
        after: Option<u32>,
        /// Whether to take it. Otherwise the answer only says who has it.
        executes: bool,
    },
}

/// A backup that is wanted now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    /// Random.
    pub number: u64,
    /// The names of the topics; all if there are none.
    pub topics: Vec<String>,
    /// Whether the store is searched for lost objects first.
    pub audits: bool,
    /// Whether every log that is whole on its disk is uploaded anew.
    pub is_anew: bool,
    /// Whether a tiered partition whose list is lost gives up the records that its disk lacks.
    pub gives_up_lost: bool,
}

/// What the controller answers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    /// To [`Command::Status`].
    Status(Status),
    /// The backup waits for this.
    Waiting(String),
    /// The backup is written.
    BackedUp(Gaps),
    /// To [`Command::Reclaim`].
    Owner(Ownership),
}

/// What a backup lacks of that which was ordered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps {
    /// The objects that are missing, and whose records no disk has.
    pub missing: Vec<Missing>,
    /// Partitions, as `topic-number`, whose leaders could not do everything.
    pub shortfalls: Vec<(String, Shortfall)>,
}

/// An object that the store has lost.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Missing {
    /// Its partition, as `topic-number`.
    pub partition: String,
    /// Its name.
    pub object: String,
    /// Whether it is the list, without which none of the partition's objects can be read.
    pub is_list: bool,
}

/// The backups of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// `highwater.tiering.url`
    pub url: String,
    /// The backups of this cluster in the store, the oldest first.
    pub backups: Vec<BackupName>,
    /// For how many milliseconds the metadata have had changes that no backup has.
    pub behind_ms: u64,
    /// `highwater.tiering.interval.ms`
    pub interval_ms: u64,
    /// Why the controller cannot use the store as it should.
    pub fault: Option<String>,
    /// Whether it may write there: it holds the lease, or its cluster has none.
    pub may_write: bool,
    /// What the last search for lost objects has found, and no disk has made good since.
    pub missing: Vec<Missing>,
    /// The topics that the cluster has now.
    pub topics: Vec<TopicStatus>,
}

/// A topic of a [`Status`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicStatus {
    pub name: String,
    /// Whether its new records are uploaded.
    pub is_uploaded: bool,
    /// For each partition, where the newest backup ends, and when that end was uploaded.
    pub ends: Vec<Option<(Offset, Timestamp)>>,
    /// The same for what is uploaded by now, which the next backup will have.
    pub uploads: Vec<Option<(Offset, Timestamp)>>,
}

/// Whose a store is.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    /// The generation of the newest claim, and the id of its cluster.
    pub claim: Option<(u32, String)>,
    /// Whether this cluster holds it, and nobody has contested that.
    pub is_settled: bool,
    /// Whether the store has only another cluster's backups, so that there is nothing to give back to this one.
    pub was_never_ours: bool,
    /// The topics of which the newest backup has records that this cluster has not uploaded itself.
    pub topics_ahead: Vec<String>,
    /// When that backup was written.
    pub newest_backup_at: Option<Timestamp>,
    /// The node of another cluster that still renews the lease.
    pub held_by: Option<BrokerId>,
}

impl Status {
    /// Leaves out all that it says of other topics.
    pub fn retain_topics(&mut self, is_meant: impl Fn(&str) -> bool) {
        self.topics.retain(|topic| is_meant(&topic.name));
        self.missing.retain(|it| it.partition.rsplit_once('-').is_none_or(|(topic, _)| is_meant(topic)));
    }
}

impl Command {
    /// The bytes of the request.
    pub fn encode(&self) -> Bytes {
        postcard::to_extend(self, vec![MARK]).expect("postcard can write all of it").into()
    }

    /// Reads what [`Command::encode`] has written.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes.strip_prefix(&[MARK])?).ok()
    }
}

impl Answer {
    /// The bytes of the response.
    pub fn encode(&self) -> Bytes {
        postcard::to_allocvec(self).expect("postcard can write all of it").into()
    }

    /// Reads what [`Answer::encode`] has written.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes).ok()
    }
}
