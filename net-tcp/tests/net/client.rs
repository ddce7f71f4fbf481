//! Tests of the client's connections, metadata cache and request routing.

use crate::mock_broker::*;
use highwater_client::*;
use highwater_core::client::producer::NewRecord;
use highwater_core::ids::{BrokerId, LeaderEpoch, PartitionIndex};
use highwater_net_tcp::*;
use highwater_protocol::messages::*;
use highwater_protocol::*;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

async fn connect(mock: &MockCluster, options: ClientOptions) -> Result<Connection, ClientError> {
    Connection::connect(mock, "b1", 9092, options).await
}

fn heartbeat_response(ms: i32) -> Option<ResponseBody> {
    Some(HeartbeatResponse { throttle_time_ms: ms, ..Default::default() }.into())
}

#[tokio::test]
async fn pipelined_requests_receive_matching_responses() {
    let mock = MockCluster::build(1, ApiTable::served(), |_, body| match body {
        RequestBody::Heartbeat(request) => heartbeat_response(request.generation_id),
        _ => None,
    });
    let connection = connect(&mock, ClientOptions::default()).await.unwrap();
    let mut pending = Vec::new();
    for generation_id in 0..50 {
        let request = HeartbeatRequest { generation_id, ..Default::default() };
        pending.push(connection.begin(&request).await.unwrap());
    }
    for (generation, pending) in pending.into_iter().enumerate() {
        assert_eq!(pending.answer().await.unwrap().throttle_time_ms, generation as i32);
    }
}

#[tokio::test]
async fn negotiates_versions_that_both_sides_support() {
    let range = |api_key: ApiKey, version_max, flexible_min| ApiRange {
        api_key: api_key.code(),
        version_min: 0,
        version_max,
        advertised_min: 0,
        flexible_min,
    };
    // An old broker, which does not support the ApiVersions version that the client tries first.
    let table = ApiTable::new([range(ApiKey::ApiVersions, 2, 3), range(ApiKey::Heartbeat, 2, 4)]);
    let mock = MockCluster::build(1, table, |_, _| heartbeat_response(1));
    let connection = connect(&mock, ClientOptions::default()).await.unwrap();
    assert_eq!(connection.version::<HeartbeatRequest>(), Ok(2));
    assert_eq!(connection.version::<MetadataRequest>(), Err(ClientError::UnsupportedApi(ApiKey::Metadata)));
    assert_eq!(connection.send(&HeartbeatRequest::default()).await.unwrap().throttle_time_ms, 1);
}

/// Kafka before 3.9 rejects a newer ApiVersions request with a response that lists only ApiVersions itself.
#[tokio::test]
async fn retries_api_versions_when_the_error_response_lists_no_other_api() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let (client_end, mut broker_end) = tokio::io::duplex(1 << 16);
    tokio::spawn(async move {
        let api = |key: ApiKey, max_version| ApiVersion { api_key: key.code(), min_version: 0, max_version };
        while let Ok(size) = broker_end.read_u32().await {
            let mut request = vec![0; size as usize];
            broker_end.read_exact(&mut request).await.unwrap();
            let mut version = i16::from_be_bytes([request[2], request[3]]);
            let correlation_id = i32::from_be_bytes(request[4..8].try_into().unwrap());
            let mut response = ApiVersionsResponse::default();
            response.api_keys.push(api(ApiKey::ApiVersions, 3));
            if version > 3 {
                (response.error_code, version) = (ErrorCode::UnsupportedVersion, 0);
            } else {
                response.api_keys.push(api(ApiKey::Metadata, 11));
            }
            let header = ResponseHeader { key: ApiKey::ApiVersions, version, correlation_id };
            broker_end.write_all(&ResponseBody::from(response).frame(header).unwrap()).await.unwrap();
        }
    });
    let connection = Connection::open(client_end, ClientOptions::default()).await.unwrap();
    assert_eq!(connection.version::<MetadataRequest>(), Ok(11));
}

#[tokio::test]
async fn request_timeout_closes_the_connection() {
    let mock = MockCluster::build(1, ApiTable::served(), |_, _| None);
    let options = ClientOptions { request_max: Duration::from_millis(50), ..ClientOptions::default() };
    let connection = connect(&mock, options).await.unwrap();
    let other = connection.begin(&HeartbeatRequest::default()).await.unwrap();
    let timed_out = connection.send(&HeartbeatRequest::default()).await;
    assert_eq!(timed_out.unwrap_err(), ClientError::TimedOut);
    assert!(other.answer().await.unwrap_err().is_indeterminate());
    while !connection.is_closed() {
        tokio::task::yield_now().await;
    }
    assert_eq!(connection.send(&HeartbeatRequest::default()).await.unwrap_err(), ClientError::Closed);
}

#[tokio::test]
async fn authentication_failure_is_returned_to_later_callers() {
    let response = || SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState, ..Default::default() };
    let mock = MockCluster::build(1, ApiTable::served(), move |_, _| Some(response().into()));
    let connection = connect(&mock, ClientOptions::default()).await.unwrap();
    let login = Login::Plain("ada".into(), "secret".into());
    let rejection = connection.log_in(&login).await.unwrap_err();
    assert!(matches!(rejection, ClientError::Security(_)), "{rejection:?}");
    assert_eq!(connection.send(&HeartbeatRequest::default()).await.unwrap_err(), rejection);
}

#[tokio::test]
async fn in_flight_requests_are_limited() {
    let mock = MockCluster::build(1, ApiTable::served(), |_, _| None);
    let options = ClientOptions {
        requests_in_flight_max: 3,
        request_max: Duration::from_millis(100),
        ..ClientOptions::default()
    };
    let connection = connect(&mock, options).await.unwrap();
    let mut pending = Vec::new();
    for _ in 0..3 {
        pending.push(connection.begin(&HeartbeatRequest::default()).await.unwrap());
    }
    let fourth = connection.begin(&HeartbeatRequest::default()).await;
    assert_eq!(fourth.unwrap_err(), ClientError::TimedOut);
    assert_eq!(mock.request_count(1, ApiKey::Heartbeat), 3);
}

#[tokio::test]
async fn cluster_routes_to_leaders_and_discovers_leader_changes() {
    let moved = Arc::new(AtomicUsize::new(0));
    let mock = MockCluster::build(2, ApiTable::served(), {
        let moved = moved.clone();
        move |node_id, body| match body {
            RequestBody::Metadata(_) => {
                let leaders = if moved.load(Relaxed) == 0 { [1, 2] } else { [2, 1] };
                Some(metadata(2, &leaders).into())
            }
            RequestBody::Heartbeat(_) => heartbeat_response(node_id),
            _ => None,
        }
    });
    let cluster = mock.client("nowhere:1,b1:9092");
    let leader = |partition| cluster.leader("t", PartitionIndex(partition));
    assert_eq!(leader(0).await, Ok((BrokerId(1), LeaderEpoch(5))));
    let (second, _) = leader(1).await.unwrap();
    let response = cluster.send_to(second, &HeartbeatRequest::default()).await.unwrap();
    assert_eq!(response.throttle_time_ms, 2);
    moved.store(1, Relaxed);
    assert_eq!(leader(0).await.unwrap().0, BrokerId(1), "the cached leader is used until it is invalidated");
    cluster.forget("t");
    assert_eq!(leader(0).await.unwrap().0, BrokerId(2));
    assert_eq!(cluster.topic_name(Uuid([7; 16])), Some("t".into()));
    assert_eq!(cluster.cluster_id(), Some("town".into()));
    let missing = leader(2).await.unwrap_err();
    assert_eq!(missing, ClientError::kafka(ErrorCode::UnknownTopicOrPartition));
}

#[tokio::test]
async fn retriable_errors_are_retried_and_fatal_errors_returned() {
    let request_count = Arc::new(AtomicUsize::new(0));
    let mock = MockCluster::build(1, ApiTable::served(), {
        let request_count = request_count.clone();
        move |_, body| match body {
            RequestBody::Metadata(_) if request_count.fetch_add(1, Relaxed) < 3 => {
                Some(metadata(1, &[1, -1]).into())
            }
            RequestBody::Metadata(_) => Some(metadata(1, &[1, 1]).into()),
            RequestBody::FindCoordinator(request) => {
                let error_code = match request.coordinator_keys[0].as_str() {
                    "slow" if request_count.fetch_add(1, Relaxed) < 8 => ErrorCode::CoordinatorNotAvailable,
                    "bad" => ErrorCode::InvalidGroupId,
                    _ => ErrorCode::None,
                };
                let coordinator = Coordinator {
                    node_id: 1,
                    host: "b1".into(),
                    port: 9092,
                    error_code,
                    ..Default::default()
                };
                Some(FindCoordinatorResponse { coordinators: vec![coordinator], ..Default::default() }.into())
            }
            _ => None,
        }
    });
    let cluster = mock.client("b1:9092");
    assert_eq!(cluster.leader("t", PartitionIndex(0)).await.unwrap().0, BrokerId(1));
    assert_eq!(request_count.load(Relaxed), 1, "a partition is usable while another has no leader");
    assert_eq!(cluster.leader("t", PartitionIndex(1)).await.unwrap().0, BrokerId(1));
    assert_eq!(request_count.load(Relaxed), 4, "metadata is refreshed until the partition has a leader");
    assert_eq!(cluster.coordinator("slow").await, Ok(BrokerId(1)));
    let rejected = cluster.coordinator("bad").await.unwrap_err();
    assert_eq!(rejected, ClientError::kafka(ErrorCode::InvalidGroupId));
}

#[tokio::test]
async fn reconnects_after_a_connection_fails() {
    let mock = MockCluster::build(1, ApiTable::served(), |_, body| match body {
        RequestBody::Heartbeat(request) if request.group_id == "die" => panic!("injected panic"),
        RequestBody::Heartbeat(_) => heartbeat_response(1),
        _ => None,
    });
    let cluster = mock.client("b1:9092");
    cluster.send(&HeartbeatRequest::default()).await.unwrap();
    let fatal = HeartbeatRequest { group_id: "die".into(), ..Default::default() };
    assert_eq!(cluster.any().await.unwrap().send(&fatal).await.unwrap_err(), ClientError::Closed);
    assert_eq!(cluster.send(&HeartbeatRequest::default()).await.unwrap().throttle_time_ms, 1);
    assert_eq!(mock.servers[0].counters().snapshot().connections_accepted, 2);
}

#[test]
fn parses_broker_addresses() {
    let parsed = |text| BrokerAddress::parse(text).map(|address| (address.host, address.port));
    assert_eq!(parsed("localhost:9092"), Ok(("localhost".into(), 9092)));
    assert_eq!(parsed(" [::1]:1"), Ok(("::1".into(), 1)));
    for invalid in ["", "host", ":1", "host:", "host:65536", "host:x"] {
        assert_eq!(parsed(invalid), Err(ClientError::Address(invalid.into())));
    }
}

#[tokio::test]
async fn controller_request_is_retried_until_a_new_controller_is_elected() {
    let request_count = AtomicUsize::new(0);
    // Broker 3 was the controller and is down. The other brokers report it as controller until they elect
    // broker 2.
    let mock = MockCluster::build(2, ApiTable::served(), move |_, body| match body {
        RequestBody::Metadata(_) => {
            let controller_id = if request_count.fetch_add(1, Relaxed) < 3 { 3 } else { 2 };
            let broker = |n: i32| MetadataResponseBroker {
                node_id: n,
                host: format!("b{n}"),
                port: 9092,
                ..Default::default()
            };
            Some(
                MetadataResponse {
                    controller_id,
                    brokers: (1..=3).map(broker).collect(),
                    ..Default::default()
                }
                .into(),
            )
        }
        RequestBody::Heartbeat(_) => heartbeat_response(7),
        _ => None,
    });
    let response = mock.client("b1:9092").send_to_controller(&HeartbeatRequest::default()).await;
    assert_eq!(response.map(|response| response.throttle_time_ms), Ok(7));
    assert_eq!((mock.request_count(1, ApiKey::Heartbeat), mock.request_count(2, ApiKey::Heartbeat)), (0, 1));
}

/// Starts one mock broker that advertises `host` as its address.
fn cluster_advertising(host: &'static str) -> MockCluster {
    MockCluster::build(1, ApiTable::served(), move |_, body| match body {
        RequestBody::Metadata(_) => {
            let mut response = metadata(1, &[1]);
            response.brokers[0].host = host.into();
            Some(response.into())
        }
        RequestBody::InitProducerId(_) => Some(InitProducerIdResponse::default().into()),
        RequestBody::Heartbeat(_) => heartbeat_response(7),
        _ => None,
    })
}

#[tokio::test]
async fn wrong_advertised_address_is_reported_without_retries() {
    let mock = cluster_advertising("container");
    let cluster = mock.client("b1:9092");
    let address = |host: &str| BrokerAddress { host: host.into(), port: 9092 };
    let why = Box::new(ClientError::Io(std::io::ErrorKind::NotFound));
    let expected = ClientError::WrongAddress { told: address("container"), by: address("b1"), why };
    cluster.refresh(Some(&["t"])).await.expect("the bootstrap broker responds");
    let request_count = mock.request_count(1, ApiKey::Metadata);
    assert_eq!(cluster.send_to(BrokerId(1), &HeartbeatRequest::default()).await.unwrap_err(), expected);
    assert_eq!(cluster.send_to_controller(&HeartbeatRequest::default()).await.unwrap_err(), expected);
    let producer = Producer::new(cluster.clone(), ProducerOptions::default()).await.unwrap();
    let sent = producer.send("t", None, NewRecord::default()).await.unwrap_err();
    assert_eq!(sent, SendError::Client(expected.clone()));
    assert!(mock.request_count(1, ApiKey::Metadata) <= request_count + 1, "no request was retried");
    assert!(
        expected.to_string().starts_with("the broker at b1:9092 tells clients to connect to container:9092")
    );
}

#[tokio::test]
async fn no_wrong_address_error_while_another_advertised_address_works() {
    // Broker 2 is down. The client bootstraps from broker 1 under a different name than the advertised one.
    let mock = MockCluster::build(1, ApiTable::served(), |_, body| match body {
        RequestBody::Metadata(_) => Some(metadata(2, &[2]).into()),
        _ => None,
    });
    let cluster = mock.client("b01:9092");
    cluster.refresh(Some(&["t"])).await.unwrap();
    let failed = cluster.send_to(BrokerId(2), &HeartbeatRequest::default()).await.unwrap_err();
    assert_eq!(failed, ClientError::Io(std::io::ErrorKind::ConnectionRefused));
}

#[tokio::test]
async fn dead_coordinator_is_not_a_wrong_address_while_another_broker_is_reachable() {
    for (listed_host, is_wrong_address) in [("b1", false), ("b7", true)] {
        let mock = MockCluster::build(1, ApiTable::served(), move |_, body| match body {
            RequestBody::FindCoordinator(_) => {
                let mut response =
                    FindCoordinatorResponse { coordinators: vec![Default::default()], ..Default::default() };
                let dead = &mut response.coordinators[0];
                (dead.node_id, dead.host, dead.port) = (2, "b2".to_owned(), 9092);
                Some(response.into())
            }
            _ => {
                let mut response = metadata(2, &[]);
                response.brokers[0].host = listed_host.to_owned();
                Some(response.into())
            }
        });
        let cluster = mock.client("b1:9092");
        let error = cluster.broker(cluster.coordinator("g").await.unwrap()).await.unwrap_err();
        assert_eq!(matches!(error, ClientError::WrongAddress { .. }), is_wrong_address, "{error}");
    }
}
