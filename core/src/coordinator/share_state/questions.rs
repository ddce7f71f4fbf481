//! Typed administrative requests to the share coordinator, each paired with its reply type.
//!
//! Requests and replies travel between brokers, so their enums are written by hand to keep the wire format
//! stable.

use highwater_protocol::ErrorCode;

use super::{Kept, ShareKey, ShareStateCoordinator, ShareStateReply, ShareStateRequest};
use crate::coordinator::Question;
use crate::ids::{Offset, TopicId};

/// A request to read the progress of the named share group in all its partitions.
#[derive(Debug)]
pub struct ReadGroup(pub String);

impl Question for ReadGroup {
    type Coordinator = ShareStateCoordinator;
    type Answer = Result<Vec<(ShareKey, Kept)>, ErrorCode>;

    fn into_request(self) -> ShareStateRequest {
        ShareStateRequest::ReadGroup(self.0)
    }

    fn try_answer(reply: ShareStateReply) -> Option<Self::Answer> {
        if let ShareStateReply::Read(answer) = reply { Some(answer) } else { None }
    }
}

/// A request to reset a share partition to a new start offset.
#[derive(Debug)]
pub struct Reset(pub ShareKey, pub Offset);

impl Question for Reset {
    type Coordinator = ShareStateCoordinator;
    type Answer = Result<(), ErrorCode>;

    fn into_request(self) -> ShareStateRequest {
        ShareStateRequest::Reset { key: self.0, start: self.1 }
    }

    fn try_answer(reply: ShareStateReply) -> Option<Self::Answer> {
        if let ShareStateReply::Done(answer) = reply { Some(answer) } else { None }
    }
}

/// A request to delete the named share group's state in the listed topics, or in all topics if the list is
/// `None`.
#[derive(Debug)]
pub struct Delete(pub String, pub Option<Vec<TopicId>>);

impl Question for Delete {
    type Coordinator = ShareStateCoordinator;
    type Answer = Result<(), ErrorCode>;

    fn into_request(self) -> ShareStateRequest {
        ShareStateRequest::Delete { group_id: self.0, topics: self.1 }
    }

    fn try_answer(reply: ShareStateReply) -> Option<Self::Answer> {
        if let ShareStateReply::Done(answer) = reply { Some(answer) } else { None }
    }
}
