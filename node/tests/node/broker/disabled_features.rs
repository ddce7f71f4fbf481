//! Requests for disabled features. Each gets a regular error response, with a message if the response has a field
//! for one.

use super::client::Client;
use super::harness::{Broker, Serve};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::*;
use std::io::{Read, Write};
use std::net::TcpStream;

async fn start() -> (Broker, Client) {
    let broker = Serve::ephemeral().start();
    let client = Client::connect(broker.address()).await;
    (broker, client)
}

/// Such a client reconnects continuously, and must not flood the log.
#[test]
fn tls_on_a_plaintext_listener_is_logged_with_a_rate_limit() {
    let broker = Serve::ephemeral().start();
    let hello = [&[0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3][..], &[0; 64]].concat();
    for _ in 0..5 {
        let mut client =
            std::net::TcpStream::connect(broker.address()).expect("the broker accepts connections");
        client.write_all(&hello).expect("the connection is open");
        // The connection is reset if the broker leaves bytes unread.
        let _ = client.read_to_end(&mut Vec::new());
    }
    let log = broker.stop_cleanly();
    assert_eq!(log.matches("the client speaks TLS").count(), 1, "{log}");
}

/// A SASL client must get an error response. Without one, its user would suspect a firewall.
#[tokio::test]
async fn sasl_is_refused_on_a_plain_listener() {
    let (broker, client) = start().await;
    for version in [0, 1] {
        let request = SaslHandshakeRequest { mechanism: "PLAIN".to_owned() };
        let response = client.connection.begin_in(&request, version).await.unwrap().answer().await.unwrap();
        assert_eq!((response.error_code, response.mechanisms.len()), (ErrorCode::IllegalSaslState, 0));
    }
    let response = client.connection.send(&SaslAuthenticateRequest::default()).await.unwrap();
    assert_eq!(response.error_code, ErrorCode::IllegalSaslState);
    assert!(response.error_message.unwrap().contains("security.protocol=PLAINTEXT"));
    assert_eq!(client.topics().await.len(), 0, "the connection stays usable");
    broker.stop_cleanly();
}

#[tokio::test]
async fn acl_requests_return_security_disabled_without_an_authorizer() {
    let (broker, client) = start().await;
    let described = client.connection.send(&DescribeAclsRequest::default()).await.unwrap();
    assert_eq!(described.error_code, ErrorCode::SecurityDisabled);
    let creations = vec![AclCreation::default(), AclCreation::default()];
    let created = client.connection.send(&CreateAclsRequest { creations }).await.unwrap();
    let codes: Vec<_> = created.results.iter().map(|result| result.error_code).collect();
    assert_eq!(codes, [ErrorCode::SecurityDisabled; 2]);
    let filters = vec![DeleteAclsFilter::default()];
    let deleted = client.connection.send(&DeleteAclsRequest { filters }).await.unwrap();
    assert_eq!(deleted.filter_results[0].error_code, ErrorCode::SecurityDisabled);
    broker.stop_cleanly();
}

/// `kafka-configs --describe --entity-type users` requests all users, and must succeed.
#[tokio::test]
async fn no_user_has_scram_credentials() {
    let (broker, client) = start().await;
    let all = client.connection.send(&DescribeUserScramCredentialsRequest { users: None }).await.unwrap();
    assert_eq!((all.error_code, all.results.len()), (ErrorCode::None, 0));
    let users = Some(vec![UserName { name: "ann".to_owned() }]);
    let one = client.connection.send(&DescribeUserScramCredentialsRequest { users }).await.unwrap();
    assert_eq!(one.results[0].error_code, ErrorCode::ResourceNotFound);
    let upsertions = vec![ScramCredentialUpsertion { name: "ann".to_owned(), ..Default::default() }];
    let request = AlterUserScramCredentialsRequest { upsertions, ..Default::default() };
    let altered = client.connection.send(&request).await.unwrap();
    assert_eq!(altered.results[0].error_code, ErrorCode::UnsupportedSaslMechanism);
    broker.stop_cleanly();
}

/// Kafka returns the same code when the protocol is disabled. The Java client, librdkafka and franz-go recognise it.
#[tokio::test]
async fn the_disabled_consumer_protocol_refers_clients_to_the_classic_protocol() {
    let (broker, client) = start().await;
    broker.command("cluster features downgrade group.version=0");
    let request = ConsumerGroupHeartbeatRequest { group_id: "readers".to_owned(), ..Default::default() };
    let response = client.connection.send(&request).await.unwrap();
    assert_eq!(response.error_code, ErrorCode::UnsupportedVersion);
    assert!(response.error_message.unwrap().contains("group.protocol=classic"));
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_transactional_producer_is_rejected_if_transactions_are_disabled() {
    let (broker, client) = start().await;
    broker.command("cluster features downgrade transaction.version=0");
    // librdkafka uses version 2, and treats only an authorization error as fatal.
    for (software, version, code) in [
        ("librdkafka", 2, ErrorCode::ClusterAuthorizationFailed),
        ("sarama", 2, ErrorCode::UnsupportedVersion),
        ("apache-kafka-java", 6, ErrorCode::UnsupportedVersion),
    ] {
        let hello = highwater_protocol::messages::ApiVersionsRequest {
            client_software_name: software.into(),
            client_software_version: "2.8.0".into(),
        };
        client.connection.send(&hello).await.unwrap();
        let request = FindCoordinatorRequest {
            key: "payments".to_owned(),
            coordinator_keys: vec!["payments".to_owned()],
            key_type: 1,
        };
        let response = client.connection.begin_in(&request, version).await.unwrap().answer().await.unwrap();
        let (actual_code, message) = match response.coordinators.first() {
            Some(coordinator) => (coordinator.error_code, coordinator.error_message.clone()),
            None => (response.error_code, response.error_message),
        };
        assert_eq!(actual_code, code, "version {version}");
        assert!(message.unwrap().contains("no transactions"));
    }
    // A client that does not identify its software finds a coordinator, which rejects it later.
    let mut old = TcpStream::connect(broker.address()).unwrap();
    old.write_all(b"\0\0\0\x15\0\x0a\0\x02\0\0\0\x07\xff\xff\0\x08payments\x01").unwrap();
    let mut response = [0; 14];
    old.read_exact(&mut response).unwrap();
    assert_eq!(response[4..], [0, 0, 0, 7, 0, 0, 0, 0, 0, 0], "correlation id, throttle time and no error");
    let log = broker.stop_cleanly();
    assert_eq!(log.matches("a transactional producer is refused").count(), 1, "{log}");
}

#[tokio::test]
async fn a_broker_without_metadata_disconnects_instead_of_rejecting_a_feature() {
    let [clients, own, other] = crate::ports::stable_addresses();
    let controllers = format!("1@{own},2@{other}");
    let broker = Serve::ephemeral()
        .listen(&clients)
        .args(["--peer-listen", &own, "--initial-controllers", &controllers])
        .spawn();
    broker.wait_for_log("cannot be reached");
    // An error about the feature would be fatal to a client, whereas it retries after a closed connection.
    let connect = async || Client::connect(clients.parse().unwrap()).await.connection;
    let request = FindCoordinatorRequest {
        coordinator_keys: vec!["payments".to_owned()],
        key_type: 1,
        ..Default::default()
    };
    assert_eq!(connect().await.send(&request).await.unwrap_err(), highwater_client::ClientError::Closed);
    let request = ShareGroupHeartbeatRequest { group_id: "workers".to_owned(), ..Default::default() };
    assert_eq!(connect().await.send(&request).await.unwrap_err(), highwater_client::ClientError::Closed);
}
