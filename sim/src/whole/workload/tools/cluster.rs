//! Describes the cluster, its quorum and its logs, and requests changes to them that must be rejected.

use super::{AdminTool, OK, UNKNOWN_BROKER, UNKNOWN_TOPIC, error_codes};
use crate::whole::client::node_host;
use crate::whole::workload::READERS;
use highwater_core::metadata::{FORMAT_FEATURE, METADATA_TOPIC};
use highwater_core::transport::PEER_LISTENER;
use highwater_protocol::ErrorCode::{
    BrokerIdNotRegistered, InconsistentClusterId, InvalidRequest, InvalidTopicException,
    InvalidUpdateVersion, MismatchedEndpointType, UnknownTopicOrPartition, UnsupportedEndpointType,
    VoterNotFound,
};
use highwater_protocol::{Uuid, messages as wire};

pub(super) const UPGRADE: i8 = 1;
pub(super) const SAFE_DOWNGRADE: i8 = 2;

/// Sends describe and list requests for brokers, topics and groups, and checks the broker list, error codes,
/// paging and filters of the responses. These checks must pass even if the broker's metadata lags.
pub(super) async fn describe(tool: &mut AdminTool) -> Option<()> {
    let mut request = wire::DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        endpoint_type: 1,
        include_fenced_brokers: true,
    };
    let mut response = tool.send_in_versions(&request, 2, i16::MAX).await?;
    if response.brokers.len() < tool.node_count() as usize {
        // A broker that is still starting serves DescribeCluster only with `include_fenced_brokers`, as an
        // operator sends it, and from metadata that may be empty. A response to an ordinary request shows that
        // the broker has finished starting.
        let client_request = wire::DescribeClusterRequest { include_fenced_brokers: false, ..request };
        tool.send_in_versions(&client_request, 2, i16::MAX).await?;
        response = tool.send_in_versions(&request, 2, i16::MAX).await?;
    }
    let racks: Vec<_> =
        response.brokers.iter().map(|broker| (broker.broker_id, broker.rack.clone())).collect();
    let expected: Vec<_> =
        (1..=tool.node_count()).map(|id| (id, Some(crate::whole::machine::rack(id)))).collect();
    tool.expect("all brokers, with their racks", racks, expected)?;
    tool.expect("a super user may do something", response.cluster_authorized_operations > 0, true)?;
    for (endpoint_type, code) in [(2, MismatchedEndpointType), (3, UnsupportedEndpointType)] {
        request.endpoint_type = endpoint_type;
        let response = tool.send_in_versions(&request, 1, i16::MAX).await?;
        tool.expect_codes("another type of endpoint", [response.error_code], &[code])?;
    }

    let existing_topic = tool.topic.name.clone();
    let names = [existing_topic.as_str(), UNKNOWN_TOPIC, "no spaces"];
    let topics =
        names.map(|name| wire::MetadataRequestTopic { name: Some(name.into()), ..Default::default() });
    let request = wire::MetadataRequest {
        topics: Some(topics.into()),
        allow_auto_topic_creation: false,
        include_cluster_authorized_operations: true,
        include_topic_authorized_operations: true,
        include_age: true,
    };
    let response = tool.send_in_versions(&request, 8, i16::MAX).await?;
    let actual = response.topics.iter().map(|topic| topic.error_code);
    tool.expect_codes("three topics", actual, &[OK, UnknownTopicOrPartition, InvalidTopicException])?;
    tool.expect("a super user may use a topic", response.topics[0].topic_authorized_operations > 0, true)?;

    let cursor = Some(wire::Cursor { topic_name: tool.topic.name.clone(), partition_index: 1 });
    let request =
        wire::DescribeTopicPartitionsRequest { topics: Vec::new(), response_partition_limit: 1, cursor };
    let page = tool.send(&request).await?;
    let actual = page
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|entry| (topic.topic_id, entry.partition_index)));
    tool.expect("the partition at the cursor", actual.collect::<Vec<_>>(), [tool.topic.key(1)])?;
    let topics =
        names.map(|name| wire::DescribeTopicPartitionsRequestTopicRequest { name: name.into() }).into();
    let cursor = Some(wire::Cursor { topic_name: "unasked".into(), partition_index: 0 });
    let page = tool
        .send(&wire::DescribeTopicPartitionsRequest { topics, response_partition_limit: 9, cursor })
        .await?;
    tool.expect_codes(
        "a cursor of another request",
        page.topics.iter().map(|entry| entry.error_code),
        &[InvalidRequest; 3],
    )?;
    describe_groups(tool).await
}

async fn describe_groups(tool: &mut AdminTool) -> Option<()> {
    let request = wire::ListGroupsRequest {
        states_filter: vec!["Stable".into(), "Empty".into()],
        types_filter: vec!["classic".into(), "share".into()],
    };
    for group in tool.send_in_versions(&request, 5, i16::MAX).await?.groups {
        let has_state = request.states_filter.contains(&group.group_state);
        let has_type = request.types_filter.contains(&group.group_type.to_lowercase());
        tool.expect(&format!("{group:?} passes the filters"), has_state && has_type, true)?;
    }
    let keys = vec![READERS.to_owned(), tool.name.clone()];
    let request = wire::FindCoordinatorRequest { coordinator_keys: keys.clone(), ..Default::default() };
    let response = tool.send_in_versions(&request, 4, i16::MAX).await?;
    tool.expect(
        "the keys of two coordinators",
        response.coordinators.into_iter().map(|entry| entry.key).collect::<Vec<_>>(),
        keys,
    )
}

pub(super) fn feature_update(name: &str, level: i16, upgrade_type: i8) -> wire::FeatureUpdateKey {
    let allow_downgrade = upgrade_type == SAFE_DOWNGRADE;
    wire::FeatureUpdateKey { feature: name.into(), max_version_level: level, allow_downgrade, upgrade_type }
}

/// Checks that the controller rejects an entire UpdateFeatures request if one update is invalid, and rejects
/// unregistering an unknown broker.
pub(super) async fn check_invalid_feature_updates(tool: &mut AdminTool) -> Option<()> {
    let valid = feature_update("group.version", 1, UPGRADE);
    for (invalid, code) in [
        (feature_update("share.version", -1, SAFE_DOWNGRADE), InvalidUpdateVersion),
        (feature_update("share.version", 2, UPGRADE), InvalidUpdateVersion),
        (feature_update("share.version", 0, UPGRADE), InvalidUpdateVersion),
        (feature_update("metadata.version", 0, SAFE_DOWNGRADE), InvalidUpdateVersion),
        (feature_update(FORMAT_FEATURE, 1, SAFE_DOWNGRADE), InvalidUpdateVersion),
        (feature_update("colour", 1, UPGRADE), InvalidUpdateVersion),
        (feature_update("colour", 0, UPGRADE), InvalidUpdateVersion),
        (valid.clone(), InvalidRequest),
    ] {
        let description = format!("{invalid:?}");
        let feature_updates = vec![valid.clone(), invalid];
        let response =
            tool.send(&wire::UpdateFeaturesRequest { feature_updates, ..Default::default() }).await?;
        tool.expect_codes(&description, [response.error_code], &[code])?;
    }
    // Version 0 has no upgrade types.
    let feature_updates = vec![feature_update("group.version", 1, 9)];
    let request = wire::UpdateFeaturesRequest { feature_updates, ..Default::default() };
    let response = tool.send_in_versions(&request, 1, i16::MAX).await?;
    tool.expect_codes("an unknown type of upgrade", [response.error_code], &[InvalidRequest])?;
    let response = tool.send(&wire::UnregisterBrokerRequest { broker_id: UNKNOWN_BROKER }).await?;
    tool.expect_codes("the removal of an unknown broker", [response.error_code], &[BrokerIdNotRegistered])
}

/// Describes the quorum, and checks that invalid requests to add or remove voters are rejected.
pub(super) async fn check_invalid_voter_changes(tool: &mut AdminTool) -> Option<()> {
    let topics = [METADATA_TOPIC, UNKNOWN_TOPIC].map(|name| wire::DescribeQuorumRequestTopicData {
        topic_name: name.into(),
        partitions: [0, 1]
            .map(|partition_index| wire::DescribeQuorumRequestPartitionData { partition_index })
            .into(),
    });
    let response = tool.send(&wire::DescribeQuorumRequest { topics: topics.into() }).await?;
    let actual = response.topics.iter().flat_map(|topic| &topic.partitions).map(|entry| entry.error_code);
    let expected = [OK, UnknownTopicOrPartition, UnknownTopicOrPartition, UnknownTopicOrPartition];
    tool.expect_codes("the quorum", error_codes(response.error_code, actual), &expected)?;

    let (other_cluster, disk) = (Some("another-cluster".to_owned()), Uuid([7; 16]));
    for (cluster_id, voter_directory_id, code) in [
        (other_cluster.clone(), disk, InconsistentClusterId),
        (None, Uuid::ZERO, InvalidRequest),
        (None, disk, VoterNotFound),
    ] {
        let response =
            tool.send(&wire::RemoveRaftVoterRequest { cluster_id, voter_id: 1, voter_directory_id }).await?;
        tool.expect_codes("the removal of an unknown voter", [response.error_code], &[code])?;
    }
    for (cluster_id, code) in [(other_cluster, InconsistentClusterId), (None, InvalidRequest)] {
        let request = wire::AddRaftVoterRequest {
            cluster_id,
            voter_id: UNKNOWN_BROKER,
            voter_directory_id: disk,
            ..Default::default()
        };
        let response = tool.send(&request).await?;
        tool.expect_codes("a voter without an address", [response.error_code], &[code])?;
    }
    add_absent_voter(tool, disk).await
}

/// Checks that adding a voter that does not exist fails. The quorum waits for a new voter to catch up, and
/// gives up if it never fetches.
async fn add_absent_voter(tool: &mut AdminTool, voter_directory_id: Uuid) -> Option<()> {
    let listeners = [PEER_LISTENER, "OTHER"].map(|name| wire::Listener {
        name: name.into(),
        host: node_host(UNKNOWN_BROKER),
        port: 9192,
    });
    let request = wire::AddRaftVoterRequest {
        voter_id: UNKNOWN_BROKER,
        voter_directory_id,
        timeout_ms: 100,
        listeners: listeners.into(),
        ..Default::default()
    };
    let response = tool.send(&request).await?;
    tool.expect("a node that does not exist becomes a voter", response.error_code == OK, false)
}

/// Checks that DescribeLogDirs lists one directory and only the requested partitions, and that
/// DescribeProducers and WriteTxnMarkers reject unknown partitions.
pub(super) async fn describe_logs(tool: &mut AdminTool) -> Option<()> {
    let names = [tool.topic.name.clone(), UNKNOWN_TOPIC.to_owned()];
    let named_topics =
        names.clone().map(|topic| wire::DescribableLogDirTopic { topic, partitions: vec![0, 99] });
    let topics = tool.client.rng.happens(700).then(|| named_topics.into());
    let is_filtered = topics.is_some();
    let include_activity = tool.client.rng.happens(500);
    let response = tool.send(&wire::DescribeLogDirsRequest { topics, include_activity }).await?;
    tool.expect("the number of log directories", response.results.len(), 1)?;
    for topic in response.results[0].topics.iter().filter(|_| is_filtered) {
        let matches_filter =
            topic.partitions.iter().all(|entry| topic.name == names[0] && entry.partition_index == 0);
        tool.expect(&format!("{topic:?} was requested"), matches_filter, true)?;
    }

    let topics = [UNKNOWN_TOPIC, "no spaces"].map(|name| wire::DescribeProducersRequestTopicRequest {
        name: name.into(),
        partition_indexes: vec![0, 1],
    });
    let response = tool.send(&wire::DescribeProducersRequest { topics: topics.into() }).await?;
    let actual = response.topics.iter().flat_map(|topic| &topic.partitions).map(|entry| entry.error_code);
    let expected =
        [UnknownTopicOrPartition, UnknownTopicOrPartition, InvalidTopicException, InvalidTopicException];
    tool.expect_codes("the producers of unknown topics", actual, &expected)?;

    let topics = names.map(|name| wire::WritableTxnMarkerTopic { name, partition_indexes: vec![98, 99] });
    let marker = wire::WritableTxnMarker {
        producer_id: 1,
        producer_epoch: 1,
        transaction_result: true,
        topics: topics.into(),
        coordinator_epoch: 1,
        transaction_version: 2,
    };
    let response = tool.send(&wire::WriteTxnMarkersRequest { markers: vec![marker.clone(), marker] }).await?;
    let actual =
        response.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions);
    tool.expect_codes(
        "markers for unknown partitions",
        actual.map(|entry| entry.error_code),
        &[UnknownTopicOrPartition; 8],
    )
}
