//! Connections that never authenticate take neither the node's file descriptors nor the places of real callers.

use super::client::Client;
use super::harness::{Broker, PATIENCE, Serve, http_page};
use crate::ports::lasting_addresses;
use std::io::{Read, Write};
use std::net::TcpStream;

const FEW_FILES: [&str; 4] = ["sh", "-c", "ulimit -n 256; exec \"$@\"", "sh"];
const ACCOUNT: &str =
    "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required user_ada=\"secret\";";

/// More connections than the node has descriptors. Every other one begins a message and never ends it.
fn crowd(address: &str, beginning: &[u8]) -> Vec<TcpStream> {
    let connect = |number| {
        let mut stream = TcpStream::connect(address).expect("the backlog takes it");
        if number % 2 == 0 {
            // The node may have closed it already.
            let _ = stream.write_all(beginning);
        }
        stream
    };
    (0..260).map(connect).collect()
}

fn has_kept_its_files(broker: Broker) {
    let log = broker.stop_cleanly();
    assert!(log.contains("new ones replace idle or unauthenticated ones"), "{log}");
    assert!(!log.contains("Too many open files"), "{log}");
}

#[tokio::test]
async fn probes_and_schemas_are_served_beside_a_crowd() {
    let [admin, schemas] = lasting_addresses();
    let serve =
        Serve::ephemeral().args(["--admin", &admin]).set(&format!("highwater.schemas.listener={schemas}"));
    let broker = serve.under(&FEW_FILES).start();
    let client = Client::connect(broker.address()).await;
    for (address, path, topic) in [(admin, "/readyz", "one"), (schemas, "/subjects", "two")] {
        let _crowd = crowd(&address, b"GET / HT");
        assert_eq!(http_page(address.parse().expect("an address"), path).0, 200, "{path}");
        client.create_topic(topic, 8, &[]).await;
        assert_eq!(client.append(topic, 7, &[b"one"]).await, Ok(0));
    }
    has_kept_its_files(broker);
}

#[test]
fn a_node_joins_beside_a_crowd() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let [peer] = lasting_addresses();
    let one = Serve::at(dirs[0].path()).args(["--peer-listen", &peer]).under(&FEW_FILES).start();
    let _crowd = crowd(&peer, b"H");
    let _two = Serve::at(dirs[1].path())
        .args(["--node-id", "2", "--initial-controllers", &format!("1@{peer}")])
        .start();
    has_kept_its_files(one);
}

#[test]
fn a_client_is_heard_beside_a_crowd_that_does_not_authenticate() {
    let [address] = lasting_addresses();
    let serve = Serve::ephemeral().listen(&format!("SASL_PLAINTEXT://{address}"));
    let broker = serve.set("sasl.enabled.mechanisms=PLAIN").set(ACCOUNT).under(&FEW_FILES).start();
    let _crowd = crowd(&address, b"\0\0");
    let mut client = TcpStream::connect(&address).expect("the backlog takes it");
    client.set_read_timeout(Some(PATIENCE)).expect("a socket");
    // ApiVersions, version 0.
    client.write_all(b"\0\0\0\x0a\0\x12\0\0\0\0\0\x07\xff\xff").expect("it is open");
    client.read_exact(&mut [0; 8]).expect("an answer");
    assert!(
        !broker.log().contains("has not authenticated within"),
        "it did not have to wait for the crowd's time limit"
    );
    has_kept_its_files(broker);
}
