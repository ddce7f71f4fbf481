//! Share groups (KIP-932): members that divide the records of partitions among themselves.
//!
//! The group decides only who reads which partitions; who gets which records is the business of the
//! [partition's leader](crate::share). A member says hello again and again (`heartbeat`), and hears which partitions are
//! its own. Several members may read one partition, so nobody waits for another to let go, and there is no rebalance: a
//! change of members or topics raises the group's epoch, and each member learns its new partitions with its next
//! heartbeat.
//!
//! Logged are the members and the group's epoch. Which epoch a member was last told, a new leader hears from the member.

mod assignment;
mod audit;
mod describe;
mod heartbeat;

use std::sync::Arc;
use std::time::Duration;

use highwater_protocol::messages::{ShareGroupMemberMetadataValue, ShareGroupMetadataValue};

use super::history::History;
use crate::batch::crc32c;
use crate::ids::{Offset, TopicId};
use crate::metadata::MetadataImage;
use crate::sorted::{SortedMap, SortedSet};

pub(super) use describe::refused;
pub(super) use heartbeat::refusal;

/// The state of a group without members.
const EMPTY: &str = "Empty";
/// The state of a group with members.
const STABLE: &str = "Stable";
/// Kafka's name of this kind of group.
const SHARE: &str = "share";

/// Who sent a heartbeat, what its group may do, and which topics there are.
#[derive(Clone, Debug)]
pub struct ShareContext {
    /// From the request header; empty if the client has none.
    pub client_id: String,
    /// Where the client connected from, as `/address`.
    pub client_host: String,
    /// `share.heartbeat.interval.ms`
    pub heartbeat_interval_ms: i32,
    /// `share.session.timeout.ms`
    pub session_timeout: Duration,
    /// `group.share.max.size`
    pub members_max: usize,
    /// The topics that members can read.
    pub image: Arc<MetadataImage>,
}

/// What the log has of a share group. Compaction may leave members before their group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ShareGroupDurable {
    /// Its epoch; `None` if there is no such group.
    pub metadata: Option<ShareGroupMetadataValue>,
    pub members: SortedMap<String, ShareGroupMemberMetadataValue>,
}

/// A share group as it is now.
#[derive(Clone, Debug, Default)]
pub(crate) struct ShareGroup {
    epoch: i32,
    members: SortedMap<String, ShareMember>,
    topics: Topics,
    pub(super) history: History,
}

/// A member of a share group.
#[derive(Clone, Debug)]
struct ShareMember {
    /// As it is logged.
    logged: ShareGroupMemberMetadataValue,
    /// The epoch that it was told last, and the one before, with which it comes again if the answer was lost. A new
    /// leader does not know them.
    told: Option<(i32, i32)>,
    /// The partitions that it shall read.
    assigned: SortedMap<TopicId, Vec<i32>>,
}

/// The topics that members have subscribed to and that exist, with their numbers of partitions.
#[derive(Clone, Debug, Default)]
struct Topics {
    known: SortedMap<String, (TopicId, i32)>,
    /// The metadata from which that is known.
    of: Option<Offset>,
    hash: i64,
}

impl ShareGroup {
    /// A group from the log.
    pub(super) fn from_durable(durable: &ShareGroupDurable) -> Self {
        let metadata = durable.metadata.clone().unwrap_or_default();
        let member = |logged: &ShareGroupMemberMetadataValue| ShareMember {
            logged: logged.clone(),
            told: None,
            assigned: SortedMap::new(),
        };
        let members = durable.members.iter().map(|(id, logged)| (id.clone(), member(logged)));
        Self {
            epoch: metadata.epoch,
            members: members.collect(),
            topics: Topics { hash: metadata.metadata_hash, ..Topics::default() },
            history: History::default(),
        }
    }

    fn state(&self) -> &'static str {
        if self.members.is_empty() { EMPTY } else { STABLE }
    }

    fn metadata(&self) -> ShareGroupMetadataValue {
        ShareGroupMetadataValue { epoch: self.epoch, metadata_hash: self.topics.hash }
    }

    /// Looks up the topics that members have subscribed to. Whether they are others than before, or have more partitions.
    fn see_topics(&mut self, image: &MetadataImage) -> bool {
        let names: SortedSet<&String> =
            self.members.values().flat_map(|member| &member.logged.subscribed_topic_names).collect();
        let known: SortedMap<_, _> = names
            .into_iter()
            .filter_map(|name| {
                image.topic(name).map(|topic| (name.clone(), (topic.id, topic.partition_count())))
            })
            .collect();
        let hash = hash(&known);
        let is_other = hash != self.topics.hash;
        self.topics = Topics { known, of: Some(image.offset()), hash };
        is_other
    }

    /// Panics if the group contradicts what is logged of it.
    pub(super) fn assert_logged(&self, logged: Option<&ShareGroupDurable>) {
        let logged = logged.expect("a share group is logged");
        assert_eq!(logged.metadata.as_ref().map(|metadata| metadata.epoch), Some(self.epoch));
        assert!(self.members.iter().map(|(id, member)| (id, &member.logged)).eq(&logged.members));
        let told = self.members.values().filter_map(|member| member.told);
        assert!(told.into_iter().all(|(epoch, _)| epoch <= self.epoch), "no member is ahead of its group");
    }
}

/// Tells topics apart from those that were there when an epoch began.
fn hash(topics: &SortedMap<String, (TopicId, i32)>) -> i64 {
    let mut bytes = Vec::new();
    for (id, partitions) in topics.values() {
        bytes.extend_from_slice(&id.0);
        bytes.extend_from_slice(&partitions.to_be_bytes());
    }
    if bytes.is_empty() { 0 } else { i64::from(crc32c(&bytes)) + 1 }
}
