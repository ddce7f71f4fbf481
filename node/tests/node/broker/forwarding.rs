//! A request that is forwarded to the active controller keeps its client's identity.

use super::harness::{Serve, TEST_TIMEOUT};
use super::quorum::run_ok;
use highwater_client::{ClientOptions, Connection, TcpDial};
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasRequestEntryData, CreatableTopic, CreateTopicsRequest,
    EntityData, OpData,
};
use std::net::SocketAddr;
use std::time::Instant;

async fn connect(address: SocketAddr, client_id: &str) -> Connection {
    let options = ClientOptions { client_id: client_id.to_owned(), ..ClientOptions::default() };
    Connection::connect(&TcpDial::default(), &address.ip().to_string(), address.port(), options)
        .await
        .expect("the broker accepts connections")
}

/// Sets a controller mutation quota for a user and client id.
async fn set_mutation_quota(connection: &Connection, user: &str, client_id: &str) {
    let entity = |entity_type: &str, name: &str| EntityData {
        entity_type: entity_type.to_owned(),
        entity_name: Some(name.to_owned()),
    };
    let op = OpData { key: "controller_mutation_rate".to_owned(), value: 0.1, remove: false };
    let entity = vec![entity("user", user), entity("client-id", client_id)];
    let entry = AlterClientQuotasRequestEntryData { entity, ops: vec![op] };
    let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
    let response = connection.send(&request).await.expect("a response");
    assert_eq!(response.entries[0].error_code, ErrorCode::None);
}

async fn create(connection: &Connection, name: String) -> ErrorCode {
    let topic =
        CreatableTopic { name, num_partitions: 5, replication_factor: 1, ..CreatableTopic::default() };
    let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
    connection.send(&request).await.expect("a response").topics[0].error_code
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_forwarded_request_counts_against_its_clients_mutation_quota() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).start();
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let args = ["--node-id", "2", "--initial-controllers", &controllers];
    let two = Serve::at(dirs[1].path()).args(args).start();
    assert!(run_ok(&two, &["cluster", "nodes"]).contains("2 "));

    let (limited, unlimited) = (connect(two.address(), "busy").await, connect(two.address(), "calm").await);
    set_mutation_quota(&limited, "ANONYMOUS", "busy").await;
    let deadline = Instant::now() + TEST_TIMEOUT;
    let mut n = 0;
    loop {
        n += 1;
        match create(&limited, format!("busy-{n}")).await {
            ErrorCode::None => assert!(Instant::now() < deadline, "the client is not throttled"),
            code => break assert_eq!(code, ErrorCode::ThrottlingQuotaExceeded),
        }
    }
    for n in 0..4 {
        assert_eq!(
            create(&unlimited, format!("calm-{n}")).await,
            ErrorCode::None,
            "this client id has no quota"
        );
    }
    for node in [two, one] {
        node.stop_cleanly();
    }
}
