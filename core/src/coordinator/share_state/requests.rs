//! Typed administrative requests to the share coordinator, each paired with its reply type.
//!
//! Requests and replies travel between brokers, so their enums are written by hand to keep the wire format
//! stable.

use highwater_protocol::ErrorCode;

use super::{PersistedShareState, ShareKey, ShareStateCoordinator, ShareStateReply, ShareStateRequest};
use crate::coordinator::CoordinatorRequest;
use crate::coordinator::group::ResumedLog;
use crate::ids::{Offset, TopicId};

/// A request to read the progress of the named share group in all its partitions.
#[derive(Debug)]
pub struct ReadGroup(pub String);

impl CoordinatorRequest for ReadGroup {
    type Coordinator = ShareStateCoordinator;
    type Reply = Result<Vec<(ShareKey, PersistedShareState)>, ErrorCode>;

    fn into_request(self) -> ShareStateRequest {
        ShareStateRequest::ReadGroup(self.0)
    }

    fn try_from_reply(reply: ShareStateReply) -> Option<Self::Reply> {
        if let ShareStateReply::Read(result) = reply { Some(result) } else { None }
    }
}

/// A request to reset a share partition to a new start offset.
#[derive(Debug)]
pub struct ResetShareState(pub ShareKey, pub Offset);

impl CoordinatorRequest for ResetShareState {
    type Coordinator = ShareStateCoordinator;
    type Reply = Result<(), ErrorCode>;

    fn into_request(self) -> ShareStateRequest {
        ShareStateRequest::Reset { key: self.0, start: self.1 }
    }

    fn try_from_reply(reply: ShareStateReply) -> Option<Self::Reply> {
        if let ShareStateReply::Done(result) = reply { Some(result) } else { None }
    }
}

/// A request to delete the named share group's state in the listed topics, or in all topics if the list is
/// `None`.
#[derive(Debug)]
pub struct DeleteShareState(pub String, pub Option<Vec<TopicId>>);

impl CoordinatorRequest for DeleteShareState {
    type Coordinator = ShareStateCoordinator;
    type Reply = Result<(), ErrorCode>;

    fn into_request(self) -> ShareStateRequest {
        ShareStateRequest::Delete { group_id: self.0, topics: self.1 }
    }

    fn try_from_reply(reply: ShareStateReply) -> Option<Self::Reply> {
        if let ShareStateReply::Done(result) = reply { Some(result) } else { None }
    }
}

/// A request to set a share partition's start offset to that in a mirror's source.
#[derive(Debug)]
pub struct FollowShareState(pub ShareKey, pub Offset);

impl CoordinatorRequest for FollowShareState {
    type Coordinator = ShareStateCoordinator;
    type Reply = Result<(), ErrorCode>;

    fn into_request(self) -> ShareStateRequest {
        ShareStateRequest::Follow { key: self.0, start: self.1 }
    }

    fn try_from_reply(reply: ShareStateReply) -> Option<Self::Reply> {
        ResetShareState::try_from_reply(reply)
    }
}

/// A request to discard the state of the records that these logs have lost in a power loss.
#[derive(Debug)]
pub struct RewindShareState(pub Vec<ResumedLog>);

impl CoordinatorRequest for RewindShareState {
    type Coordinator = ShareStateCoordinator;
    type Reply = Result<(), ErrorCode>;

    fn into_request(self) -> ShareStateRequest {
        ShareStateRequest::Rewind(self.0)
    }

    fn try_from_reply(reply: ShareStateReply) -> Option<Self::Reply> {
        if let ShareStateReply::Done(result) = reply { Some(result) } else { None }
    }
}
