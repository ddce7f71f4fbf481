//! Delays a request that has overtaken the creation of its partitions on this broker.
//!
//! Brokers apply a topic's creation at slightly different times, so one broker can refer a client to a leader
//! that has not opened the partition yet. Producers and consumers retry the resulting error, but librdkafka
//! passes a failed ListOffsets request to the application.

use crate::api::authorization::BrokerAccess;
use crate::api::authorization::Operation::Describe;
use highwater_core::ids::PartitionIndex;
use highwater_core::metadata::MetadataImage;
use highwater_protocol::messages::ListOffsetsRequest;
use highwater_protocol::topics::TopicRef;
use std::time::Duration;

/// The longest delay. A request for a partition that does not exist always waits this long.
const CREATION_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether `request` names a partition that is missing from `image`, or that this broker is about to lead.
pub(super) fn is_awaited(broker: &BrokerAccess, image: &MetadataImage, request: &ListOffsetsRequest) -> bool {
    let is_applied = broker.metadata().is_applied(image);
    // The delay must not reveal to an unauthorized client whether a topic exists.
    let mut authorized = request.topics.iter().filter(|topic| broker.can_describe_topic(&topic.name));
    authorized.any(|requested| {
        let Some(topic) = image.topic(&requested.name) else { return true };
        requested.partitions.iter().any(|partition| {
            let index = partition.partition_index;
            topic.partitions.get(&PartitionIndex(index)).is_none_or(|state| {
                !is_applied && state.leader == Some(broker.id()) && !has_role(broker, &requested.name, index)
            })
        })
    })
}

/// Whether the local replica is open, and has become a leader or a follower.
fn has_role(broker: &BrokerAccess, topic: &str, index: i32) -> bool {
    broker.partition(Describe, TopicRef::Name(topic), index).is_ok_and(|partition| {
        partition.inspect(|replica, _| replica.leader_epoch().is_some()).unwrap_or(true)
    })
}

/// Waits until this broker has created the partitions of `request`, or for [`CREATION_TIMEOUT`].
pub(super) async fn wait(broker: &BrokerAccess, request: &ListOffsetsRequest) {
    let created = async {
        loop {
            let image = broker.metadata().image();
            broker.metadata().wait_until_applied(&image).await;
            if !is_awaited(broker, &image, request) {
                return;
            }
            broker.metadata().wait_for_change(&image).await;
        }
    };
    broker.clock().before(Some(broker.clock().mono() + CREATION_TIMEOUT), created).await;
}
