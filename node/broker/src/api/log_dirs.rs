//! Handlers for DescribeLogDirs (35), which reports partition sizes and disk usage (KIP-113, KIP-827), and
//! AlterReplicaLogDirs (34).
//!
//! A node has only one log directory, so AlterReplicaLogDirs never moves a replica. It succeeds only if it
//! names the current directory.

use super::RequestCall;
use crate::api::authorization::Operation::{Alter, Describe};
use highwater_core::ids::PartitionIndex;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterReplicaLogDir, AlterReplicaLogDirPartitionResult, AlterReplicaLogDirTopicResult,
    AlterReplicaLogDirsRequest, AlterReplicaLogDirsResponse, DescribeLogDirsRequest, DescribeLogDirsResponse,
};
use highwater_protocol::topics::TopicRef;

/// Handles DescribeLogDirs: reports the sizes of the requested partitions, or of all partitions.
pub(super) fn describe(call: RequestCall<'_>, request: DescribeLogDirsRequest) {
    let Some((call, cluster)) = call.authorize_cluster(Describe) else { return };
    let result = cluster.log_dir(request);
    call.responder.send(&DescribeLogDirsResponse { results: vec![result], ..Default::default() });
}

/// Handles AlterReplicaLogDirs without moving anything, because a node has only one log directory. A partition
/// succeeds only if the request names that directory and this node's replica is online. Requires `Alter` on the
/// cluster.
pub(super) fn alter(call: RequestCall<'_>, request: &AlterReplicaLogDirsRequest) {
    let (image, denial, broker) =
        (call.metadata().image(), call.broker.cluster(Alter).err(), call.broker.with_cluster_override(Alter));
    let exists_in_cluster = |topic: &str, index: i32| {
        image.topic(topic).is_some_and(|topic| topic.partitions.contains_key(&PartitionIndex(index)))
    };
    let error_for = |dir: &AlterReplicaLogDir, topic: &str, index: i32| {
        if let Some(code) = denial {
            return code;
        }
        if std::path::Path::new(&dir.path) != call.broker.data_dir().path() {
            return ErrorCode::LogDirNotFound;
        }
        match broker.partition(Describe, TopicRef::Name(topic), index) {
            Ok(_) => ErrorCode::None,
            // Kafka still uses the old error code for this request.
            Err(ErrorCode::UnknownTopicOrPartition) if exists_in_cluster(topic, index) => {
                ErrorCode::ReplicaNotAvailable
            }
            Err(code) => code,
        }
    };
    let mut results: SortedMap<&str, Vec<AlterReplicaLogDirPartitionResult>> = SortedMap::new();
    for dir in &request.dirs {
        for topic in &dir.topics {
            let partition_results = topic.partitions.iter().map(|index| AlterReplicaLogDirPartitionResult {
                partition_index: *index,
                error_code: error_for(dir, &topic.name, *index),
            });
            results.entry(&topic.name).or_default().extend(partition_results);
        }
    }
    let results = results
        .into_iter()
        .map(|(name, partitions)| AlterReplicaLogDirTopicResult { topic_name: name.to_owned(), partitions });
    call.responder.send(&AlterReplicaLogDirsResponse { throttle_time_ms: 0, results: results.collect() });
}
