//! Membership of share groups (KIP-932), whose members divide the records of partitions among themselves.
//!
//! The group coordinator only assigns partitions to members; the [partition's leader](crate::share) hands out
//! the records. A member sends periodic heartbeats (`heartbeat`) and receives its assignment in the responses.
//! Several members may read one partition, so partitions need no revocation and there is no rebalance. A change
//! of members or topics increments the group epoch, and each member receives its new assignment with its next
//! heartbeat.
//!
//! A group is `Empty` without members and `Stable` with members. The log persists the members and the group
//! epoch. A new coordinator learns each member's epoch from that member's next heartbeat.

mod assignment;
mod audit;
mod describe;
mod heartbeat;

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::messages::{ShareGroupMemberMetadataValue, ShareGroupMetadataValue};

use super::history::RebalanceHistory;
use crate::batch::crc32c;
use crate::ids::{Offset, TopicId};
use crate::metadata::MetadataImage;
use crate::sorted::{SortedMap, SortedSet};

pub(super) use describe::describe_error;
pub(super) use heartbeat::heartbeat_error;

/// The state name that clients see for a share group without members.
const EMPTY: &str = "Empty";
/// The state name that clients see for a share group with members.
const STABLE: &str = "Stable";
/// Kafka's group type and protocol type for share groups.
const SHARE: &str = "share";

/// The context of a ShareGroupHeartbeat: the client's identity, the group's settings and the current metadata.
#[derive(Clone, Debug)]
pub struct ShareContext {
    /// The client id from the request header; empty if the client sent none.
    pub client_id: String,
    /// The client's address, formatted as `/address`.
    pub client_host: String,
    /// The heartbeat interval that members must use (`share.heartbeat.interval.ms`).
    pub heartbeat_interval_ms: i32,
    /// How long a member may go without a heartbeat before it is removed (`share.session.timeout.ms`).
    pub session_timeout: Duration,
    /// The maximum number of members in the group (`group.share.max.size`).
    pub members_max: usize,
    /// The metadata image in which subscribed topics are looked up.
    pub image: Arc<MetadataImage>,
}

/// The persisted state of a share group. After compaction, member records may be replayed before the group's
/// record.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareGroupDurable {
    /// The group epoch and the hash of the subscribed topics; `None` if no group record has been replayed.
    pub metadata: Option<ShareGroupMetadataValue>,
    pub members: SortedMap<String, ShareGroupMemberMetadataValue>,
}

/// The in-memory state of a share group, including the assignments, which are not persisted.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShareGroup {
    epoch: i32,
    members: SortedMap<String, ShareMember>,
    topics: SubscribedTopics,
    pub(super) history: RebalanceHistory,
}

/// A member of a share group.
#[derive(Clone, Debug)]
struct ShareMember {
    /// The member's metadata as persisted in the log.
    persisted: ShareGroupMemberMetadataValue,
    /// The last member epoch sent to the share group member, and the epoch sent before it, which the member
    /// repeats if the last response was lost. Both are equal while this coordinator has sent only one epoch.
    /// `None` until the member's first heartbeat to this coordinator.
    sent_epochs: Option<(i32, i32)>,
    /// The partitions assigned to the member, by topic.
    assigned: SortedMap<TopicId, Vec<i32>>,
}

/// The existing topics to which a share group's members subscribe, with their partition counts.
#[derive(Clone, Debug, Default)]
struct SubscribedTopics {
    /// The id and partition count of each topic, by topic name.
    by_name: SortedMap<String, (TopicId, i32)>,
    /// The metadata log offset at which the share group's subscribed topics were last looked up. A heartbeat
    /// repeats the lookup when the metadata has another offset. `None` before the first lookup.
    metadata_offset: Option<Offset>,
    hash: i64,
}

impl ShareGroup {
    /// Rebuilds a share group from its persisted state, without assignments.
    pub(super) fn from_durable(durable: &ShareGroupDurable) -> Self {
        let metadata = durable.metadata.clone().unwrap_or_default();
        let member = |persisted: &ShareGroupMemberMetadataValue| ShareMember {
            persisted: persisted.clone(),
            sent_epochs: None,
            assigned: SortedMap::new(),
        };
        let members = durable.members.iter().map(|(id, persisted)| (id.clone(), member(persisted)));
        Self {
            epoch: metadata.epoch,
            members: members.collect(),
            topics: SubscribedTopics { hash: metadata.metadata_hash, ..SubscribedTopics::default() },
            history: RebalanceHistory::default(),
        }
    }

    fn state(&self) -> &'static str {
        if self.members.is_empty() { EMPTY } else { STABLE }
    }

    fn metadata(&self) -> ShareGroupMetadataValue {
        ShareGroupMetadataValue { epoch: self.epoch, metadata_hash: self.topics.hash }
    }

    /// Looks up the subscribed topics in `image`. Returns `true` if the topics or their partition counts have
    /// changed.
    fn refresh_topics(&mut self, image: &MetadataImage) -> bool {
        let names: SortedSet<&String> =
            self.members.values().flat_map(|member| &member.persisted.subscribed_topic_names).collect();
        let by_name: SortedMap<_, _> = names
            .into_iter()
            .filter_map(|name| {
                image.topic(name).map(|topic| (name.clone(), (topic.id, topic.partition_count())))
            })
            .collect();
        let hash = hash_topics(&by_name);
        let has_changed = hash != self.topics.hash;
        self.topics = SubscribedTopics { by_name, metadata_offset: Some(image.offset()), hash };
        has_changed
    }

    /// Panics if the share group's epoch or members differ from `logged`, the state replayed from the log, or
    /// if a member epoch exceeds the group epoch.
    pub(super) fn assert_logged(&self, logged: Option<&ShareGroupDurable>) {
        let logged = logged.expect("every share group has persisted state");
        assert_eq!(logged.metadata.as_ref().map(|metadata| metadata.epoch), Some(self.epoch));
        assert!(self.members.iter().map(|(id, member)| (id, &member.persisted)).eq(&logged.members));
        let sent_epochs = self.members.values().filter_map(|member| member.sent_epochs);
        assert!(
            sent_epochs.into_iter().all(|(epoch, _)| epoch <= self.epoch),
            "a member epoch exceeds the group epoch"
        );
    }
}

/// Hashes the topic ids and partition counts, to detect changes since the current group epoch started. Returns
/// 0 only if there are no topics.
fn hash_topics(topics: &SortedMap<String, (TopicId, i32)>) -> i64 {
    let mut bytes = Vec::new();
    for (id, partitions) in topics.values() {
        bytes.extend_from_slice(&id.0);
        bytes.extend_from_slice(&partitions.to_be_bytes());
    }
    if bytes.is_empty() { 0 } else { i64::from(crc32c(&bytes)) + 1 }
}
