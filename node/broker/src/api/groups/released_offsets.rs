//! Tells the mirrors that a client has deleted a group's offsets in promoted topics, or in copies whose saved offsets
//! are not restored yet.
//!
//! Such a group follows the source again. A group whose offsets have expired must not, and only this notice tells the
//! two cases apart.

use crate::api::Responder;
use crate::api::authorization::BrokerAccess;
use highwater_core::ids::TopicId;
use highwater_core::metadata::MetadataImage;
use highwater_mirror::saved_offsets;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{OffsetDeleteRequest, OffsetDeleteResponse};

/// The topics in which a mirror would withhold the source's offsets from `group` after an OffsetDelete request.
pub(super) struct ReleasedOffsets {
    group: String,
    topics: Vec<TopicId>,
}

impl ReleasedOffsets {
    /// Returns `None` if `request` concerns no such topic.
    pub(super) fn of(image: &MetadataImage, request: &OffsetDeleteRequest) -> Option<Self> {
        let mut topics =
            Vec::from_iter(request.topics.iter().filter_map(|it| Some(image.topic(&it.name)?.id)));
        topics.retain(|id| !saved_offsets::release_offsets(image, &request.group_id, *id).is_empty());
        (!topics.is_empty()).then(|| Self { group: request.group_id.clone(), topics })
    }

    /// Notifies the active controller, and then sends the coordinator's `response`. The group counts as existing even if
    /// the coordinator has dropped it, so that a client can retry after a failure.
    pub(super) async fn notify_and_respond(
        self,
        broker: BrokerAccess,
        mut response: OffsetDeleteResponse,
        responder: Responder,
    ) {
        let mut partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        let is_deleted = matches!(response.error_code, ErrorCode::None | ErrorCode::GroupIdNotFound)
            && partitions.all(|partition| partition.error_code != ErrorCode::GroupSubscribedToTopic);
        if is_deleted && !broker.release_mirrored_offsets(self.group, self.topics).await {
            response.error_code = ErrorCode::CoordinatorNotAvailable;
        }
        responder.send(&response);
    }
}
