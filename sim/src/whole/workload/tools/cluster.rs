//! Describes the cluster, its quorum and its logs, and requests changes to them that must be rejected.

use super::{NO_BROKER, NO_TOPIC, OK, Tool, codes};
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

/// Describes brokers, topics and groups, and checks the properties that hold however far the broker's metadata
/// lags.
pub(super) async fn describe(tool: &mut Tool) -> Option<()> {
    let mut request = wire::DescribeClusterRequest {
        include_cluster_authorized_operations: true,
        endpoint_type: 1,
        include_fenced_brokers: true,
    };
    let mut answer = tool.ask_in(&request, 2, i16::MAX).await?;
    if answer.brokers.len() < tool.nodes() as usize {
        // A broker that is still starting answers only this form of the request, for its operator, from
        // metadata that may be empty.
        let of_clients = wire::DescribeClusterRequest { include_fenced_brokers: false, ..request };
        tool.ask_in(&of_clients, 2, i16::MAX).await?;
        answer = tool.ask_in(&request, 2, i16::MAX).await?;
    }
    let racks: Vec<_> = answer.brokers.iter().map(|broker| (broker.broker_id, broker.rack.clone())).collect();
    let expected: Vec<_> = (1..=tool.nodes()).map(|id| (id, Some(crate::whole::machine::rack(id)))).collect();
    tool.expect("all brokers, with their racks", racks, expected)?;
    tool.expect("a super user may do something", answer.cluster_authorized_operations > 0, true)?;
    for (endpoint_type, code) in [(2, MismatchedEndpointType), (3, UnsupportedEndpointType)] {
        request.endpoint_type = endpoint_type;
        let answer = tool.ask_in(&request, 1, i16::MAX).await?;
        tool.expect_codes("another type of endpoint", [answer.error_code], &[code])?;
    }

    let known = tool.topic.name.clone();
    let names = [known.as_str(), NO_TOPIC, "no spaces"];
    let topics =
        names.map(|name| wire::MetadataRequestTopic { name: Some(name.into()), ..Default::default() });
    let request = wire::MetadataRequest {
        topics: Some(topics.into()),
        allow_auto_topic_creation: false,
        include_cluster_authorized_operations: true,
        include_topic_authorized_operations: true,
        include_age: true,
    };
    let answer = tool.ask_in(&request, 8, i16::MAX).await?;
    let found = answer.topics.iter().map(|topic| topic.error_code);
    tool.expect_codes("three topics", found, &[OK, UnknownTopicOrPartition, InvalidTopicException])?;
    tool.expect("a super user may use a topic", answer.topics[0].topic_authorized_operations > 0, true)?;

    let cursor = Some(wire::Cursor { topic_name: tool.topic.name.clone(), partition_index: 1 });
    let request =
        wire::DescribeTopicPartitionsRequest { topics: Vec::new(), response_partition_limit: 1, cursor };
    let page = tool.ask(&request).await?;
    let found = page
        .topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|of| (topic.topic_id, of.partition_index)));
    tool.expect("the partition at the cursor", found.collect::<Vec<_>>(), [tool.topic.key(1)])?;
    let topics =
        names.map(|name| wire::DescribeTopicPartitionsRequestTopicRequest { name: name.into() }).into();
    let cursor = Some(wire::Cursor { topic_name: "unasked".into(), partition_index: 0 });
    let page = tool
        .ask(&wire::DescribeTopicPartitionsRequest { topics, response_partition_limit: 9, cursor })
        .await?;
    tool.expect_codes(
        "a cursor of another request",
        page.topics.iter().map(|of| of.error_code),
        &[InvalidRequest; 3],
    )?;
    describe_groups(tool).await
}

async fn describe_groups(tool: &mut Tool) -> Option<()> {
    let request = wire::ListGroupsRequest {
        states_filter: vec!["Stable".into(), "Empty".into()],
        types_filter: vec!["classic".into(), "share".into()],
    };
    for group in tool.ask_in(&request, 5, i16::MAX).await?.groups {
        let has_state = request.states_filter.contains(&group.group_state);
        let has_type = request.types_filter.contains(&group.group_type.to_lowercase());
        tool.expect(&format!("{group:?} passes the filters"), has_state && has_type, true)?;
    }
    let keys = vec![READERS.to_owned(), tool.name.clone()];
    let request = wire::FindCoordinatorRequest { coordinator_keys: keys.clone(), ..Default::default() };
    let answer = tool.ask_in(&request, 4, i16::MAX).await?;
    tool.expect(
        "the keys of two coordinators",
        answer.coordinators.into_iter().map(|of| of.key).collect::<Vec<_>>(),
        keys,
    )
}

pub(super) fn feature(name: &str, level: i16, upgrade_type: i8) -> wire::FeatureUpdateKey {
    let allow_downgrade = upgrade_type == SAFE_DOWNGRADE;
    wire::FeatureUpdateKey { feature: name.into(), max_version_level: level, allow_downgrade, upgrade_type }
}

/// Checks that the controller rejects an entire UpdateFeatures request if one update is invalid, and rejects
/// unregistering an unknown broker.
pub(super) async fn refused_features(tool: &mut Tool) -> Option<()> {
    let good = feature("group.version", 1, UPGRADE);
    for (bad, code) in [
        (feature("share.version", -1, SAFE_DOWNGRADE), InvalidUpdateVersion),
        (feature("share.version", 2, UPGRADE), InvalidUpdateVersion),
        (feature("share.version", 0, UPGRADE), InvalidUpdateVersion),
        (feature("metadata.version", 0, SAFE_DOWNGRADE), InvalidUpdateVersion),
        (feature(FORMAT_FEATURE, 1, SAFE_DOWNGRADE), InvalidUpdateVersion),
        (feature("colour", 1, UPGRADE), InvalidUpdateVersion),
        (feature("colour", 0, UPGRADE), InvalidUpdateVersion),
        (good.clone(), InvalidRequest),
    ] {
        let what = format!("{bad:?}");
        let feature_updates = vec![good.clone(), bad];
        let answer = tool.ask(&wire::UpdateFeaturesRequest { feature_updates, ..Default::default() }).await?;
        tool.expect_codes(&what, [answer.error_code], &[code])?;
    }
    let answer = tool.ask(&wire::UnregisterBrokerRequest { broker_id: NO_BROKER }).await?;
    tool.expect_codes("the removal of an unknown broker", [answer.error_code], &[BrokerIdNotRegistered])
}

/// Describes the quorum, and checks that invalid requests to add or remove voters are rejected.
pub(super) async fn refused_voters(tool: &mut Tool) -> Option<()> {
    let topics = [METADATA_TOPIC, NO_TOPIC].map(|name| wire::DescribeQuorumRequestTopicData {
        topic_name: name.into(),
        partitions: [0, 1]
            .map(|partition_index| wire::DescribeQuorumRequestPartitionData { partition_index })
            .into(),
    });
    let answer = tool.ask(&wire::DescribeQuorumRequest { topics: topics.into() }).await?;
    let found = answer.topics.iter().flat_map(|topic| &topic.partitions).map(|of| of.error_code);
    let expected = [OK, UnknownTopicOrPartition, UnknownTopicOrPartition, UnknownTopicOrPartition];
    tool.expect_codes("the quorum", codes(answer.error_code, found), &expected)?;

    let (other_cluster, disk) = (Some("another-cluster".to_owned()), Uuid([7; 16]));
    for (cluster_id, voter_directory_id, code) in [
        (other_cluster.clone(), disk, InconsistentClusterId),
        (None, Uuid::ZERO, InvalidRequest),
        (None, disk, VoterNotFound),
    ] {
        let answer =
            tool.ask(&wire::RemoveRaftVoterRequest { cluster_id, voter_id: 1, voter_directory_id }).await?;
        tool.expect_codes("the removal of an unknown voter", [answer.error_code], &[code])?;
    }
    for (cluster_id, code) in [(other_cluster, InconsistentClusterId), (None, InvalidRequest)] {
        let request = wire::AddRaftVoterRequest {
            cluster_id,
            voter_id: NO_BROKER,
            voter_directory_id: disk,
            ..Default::default()
        };
        let answer = tool.ask(&request).await?;
        tool.expect_codes("a voter without an address", [answer.error_code], &[code])?;
    }
    add_absent_voter(tool, disk).await
}

/// Checks that adding a voter that does not exist fails. The quorum waits for a new voter to catch up, and
/// gives up if it never fetches.
async fn add_absent_voter(tool: &mut Tool, voter_directory_id: Uuid) -> Option<()> {
    let listeners = [PEER_LISTENER, "OTHER"].map(|name| wire::Listener {
        name: name.into(),
        host: node_host(NO_BROKER),
        port: 9192,
    });
    let request = wire::AddRaftVoterRequest {
        voter_id: NO_BROKER,
        voter_directory_id,
        timeout_ms: 100,
        listeners: listeners.into(),
        ..Default::default()
    };
    let answer = tool.ask(&request).await?;
    tool.expect("a node that does not exist becomes a voter", answer.error_code == OK, false)
}

/// Describes a broker's log directories, and checks that DescribeProducers and WriteTxnMarkers reject unknown
/// partitions.
pub(super) async fn describe_logs(tool: &mut Tool) -> Option<()> {
    let names = [tool.topic.name.clone(), NO_TOPIC.to_owned()];
    let named = names.clone().map(|topic| wire::DescribableLogDirTopic { topic, partitions: vec![0, 99] });
    let topics = tool.client.rng.happens(700).then(|| named.into());
    let is_filtered = topics.is_some();
    let include_activity = tool.client.rng.happens(500);
    let answer = tool.ask(&wire::DescribeLogDirsRequest { topics, include_activity }).await?;
    tool.expect("the number of log directories", answer.results.len(), 1)?;
    for topic in answer.results[0].topics.iter().filter(|_| is_filtered) {
        let is_wanted = topic.partitions.iter().all(|of| topic.name == names[0] && of.partition_index == 0);
        tool.expect(&format!("{topic:?} was requested"), is_wanted, true)?;
    }

    let topics = [NO_TOPIC, "no spaces"].map(|name| wire::DescribeProducersRequestTopicRequest {
        name: name.into(),
        partition_indexes: vec![0, 1],
    });
    let answer = tool.ask(&wire::DescribeProducersRequest { topics: topics.into() }).await?;
    let found = answer.topics.iter().flat_map(|topic| &topic.partitions).map(|of| of.error_code);
    let expected =
        [UnknownTopicOrPartition, UnknownTopicOrPartition, InvalidTopicException, InvalidTopicException];
    tool.expect_codes("the producers of unknown topics", found, &expected)?;

    let topics = names.map(|name| wire::WritableTxnMarkerTopic { name, partition_indexes: vec![98, 99] });
    let marker = wire::WritableTxnMarker {
        producer_id: 1,
        producer_epoch: 1,
        transaction_result: true,
        topics: topics.into(),
        coordinator_epoch: 1,
        transaction_version: 2,
    };
    let answer = tool.ask(&wire::WriteTxnMarkersRequest { markers: vec![marker.clone(), marker] }).await?;
    let found = answer.markers.iter().flat_map(|marker| &marker.topics).flat_map(|topic| &topic.partitions);
    tool.expect_codes(
        "markers for unknown partitions",
        found.map(|of| of.error_code),
        &[UnknownTopicOrPartition; 8],
    )
}
