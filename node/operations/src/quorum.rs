//! Queries the state of the metadata quorum.

use crate::client::Client;
use highwater_client::ClientError;
use highwater_core::metadata::METADATA_TOPIC;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    DescribeQuorumRequest, DescribeQuorumRequestPartitionData, DescribeQuorumRequestTopicData,
    DescribeQuorumResponsePartitionData, Listener,
};

/// The active controller's response to DescribeQuorum.
#[derive(Debug)]
pub struct QuorumDescription {
    pub partition: DescribeQuorumResponsePartitionData,
    /// The peer addresses of each voter.
    pub addresses: Vec<(i32, Vec<Listener>)>,
}

/// Sends DescribeQuorum for the metadata log to any broker, which forwards it to the active controller.
pub async fn describe(client: &Client) -> Result<QuorumDescription, ClientError> {
    let partitions = vec![DescribeQuorumRequestPartitionData { partition_index: 0 }];
    let topics = vec![DescribeQuorumRequestTopicData { topic_name: METADATA_TOPIC.to_owned(), partitions }];
    let response = client.send(&DescribeQuorumRequest { topics }).await?;
    if response.error_code.is_error() {
        return Err(ClientError::Kafka(response.error_code, response.error_message));
    }
    let Some(partition) = response.topics.into_iter().flat_map(|topic| topic.partitions).next() else {
        return Err(ClientError::Kafka(
            ErrorCode::UnknownServerError,
            Some("the response is empty".to_owned()),
        ));
    };
    if partition.error_code.is_error() {
        return Err(ClientError::Kafka(partition.error_code, partition.error_message));
    }
    let addresses = response.nodes.into_iter().map(|node| (node.node_id, node.listeners)).collect();
    Ok(QuorumDescription { partition, addresses })
}
