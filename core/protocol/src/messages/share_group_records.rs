//! The records of `__consumer_offsets` for share groups (KIP-932).
//!
//! As for classic groups, a 16-bit version precedes each stored key and value. The key's version identifies the
//! record type: 10 is member metadata, and 11 is group metadata.

use crate::Message;

/// The key of a share group member's metadata record.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "10")]
pub struct ShareGroupMemberMetadataKey {
    pub group_id: String,
    pub member_id: String,
}

/// The value of a share group member's metadata record: the client's identity and its subscribed topics.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0", flexible = "0+")]
pub struct ShareGroupMemberMetadataValue {
    #[kafka(nullable = "0+")]
    pub rack_id: Option<String>,
    pub client_id: String,
    pub client_host: String,
    pub subscribed_topic_names: Vec<String>,
}

/// The key of a share group's metadata record.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "11")]
pub struct ShareGroupMetadataKey {
    pub group_id: String,
}

/// The value of a share group's metadata record: the group epoch, and a hash of the topic metadata on which
/// that epoch is based.
#[derive(Clone, Debug, PartialEq, Message)]
#[kafka(versions = "0", flexible = "0+")]
pub struct ShareGroupMetadataValue {
    pub epoch: i32,
    pub metadata_hash: i64,
}
