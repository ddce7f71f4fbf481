//! Unauthenticated connections must neither exhaust file descriptors nor displace legitimate clients.

use super::client::Client;
use super::harness::{Broker, Serve, TEST_TIMEOUT, http_get};
use crate::ports::stable_addresses;
use std::io::{Read, Write};
use std::net::TcpStream;

const LOW_FILE_LIMIT: [&str; 4] = ["sh", "-c", "ulimit -n 256; exec \"$@\"", "sh"];
const ACCOUNT: &str =
    "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_ada=\"secret\";";

/// Opens more connections than the node has descriptors. Every second one sends `prefix`, an incomplete message.
fn open_idle_connections(address: &str, prefix: &[u8]) -> Vec<TcpStream> {
    let connect = |number| {
        let mut stream = TcpStream::connect(address).expect("the backlog has capacity");
        if number % 2 == 0 {
            // The node may have closed the connection already.
            let _ = stream.write_all(prefix);
        }
        stream
    };
    (0..260).map(connect).collect()
}

fn assert_descriptors_not_exhausted(broker: Broker) {
    let log = broker.stop_cleanly();
    assert!(log.contains("new ones replace idle or unauthenticated ones"), "{log}");
    assert!(!log.contains("Too many open files"), "{log}");
}

#[tokio::test]
async fn probes_and_schemas_are_served_despite_idle_connections() {
    let [admin, schemas] = stable_addresses();
    let serve =
        Serve::ephemeral().args(["--admin", &admin]).set(&format!("highwater.schemas.listener={schemas}"));
    let broker = serve.wrapped_in(&LOW_FILE_LIMIT).start();
    let client = Client::connect(broker.address()).await;
    for (address, path, topic) in [(admin, "/readyz", "one"), (schemas, "/subjects", "two")] {
        let _idle = open_idle_connections(&address, b"GET / HT");
        assert_eq!(http_get(address.parse().expect("an address"), path).0, 200, "{path}");
        client.create_topic(topic, 8, &[]).await;
        assert_eq!(client.append(topic, 7, &[b"one"]).await, Ok(0));
    }
    assert_descriptors_not_exhausted(broker);
}

#[test]
fn a_node_joins_despite_idle_connections() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let [peer] = stable_addresses();
    let one = Serve::at(dirs[0].path()).args(["--peer-listen", &peer]).wrapped_in(&LOW_FILE_LIMIT).start();
    let _idle = open_idle_connections(&peer, b"H");
    let _two = Serve::at(dirs[1].path())
        .args(["--node-id", "2", "--initial-controllers", &format!("1@{peer}")])
        .start();
    assert_descriptors_not_exhausted(one);
}

#[test]
fn a_client_is_served_despite_unauthenticated_connections() {
    let [address] = stable_addresses();
    let serve = Serve::ephemeral().listen(&format!("SASL_PLAINTEXT://{address}"));
    let broker = serve.set("sasl.enabled.mechanisms=PLAIN").set(ACCOUNT).wrapped_in(&LOW_FILE_LIMIT).start();
    let _idle = open_idle_connections(&address, b"\0\0");
    let mut client = TcpStream::connect(&address).expect("the backlog has capacity");
    client.set_read_timeout(Some(TEST_TIMEOUT)).expect("a socket");
    // ApiVersions, version 0.
    client.write_all(b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff").expect("the connection is open");
    client.read_exact(&mut [0; 8]).expect("a response");
    assert!(
        !broker.log().contains("has not authenticated within"),
        "the client must not wait for the idle connections to time out"
    );
    assert_descriptors_not_exhausted(broker);
}
