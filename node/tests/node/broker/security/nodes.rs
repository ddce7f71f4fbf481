//! How Kafka's security settings protect the peer listener and the web UI.

use super::super::harness::{Broker, Serve, TEST_TIMEOUT, http_get_with_host};
use super::assert_contains;
use crate::ports::stable_addresses;
use std::io::{Read, Write};
use std::net::TcpStream;

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../net-tcp/security/tests/files/usual");

/// Whether the peer listener serves a client that has neither a password nor a certificate.
fn accepts_unauthenticated(broker: &Broker) -> bool {
    let mut stream = TcpStream::connect(broker.ready_value("peer").unwrap()).unwrap();
    stream.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
    stream.write_all(b"KFK1").unwrap();
    stream.read_exact(&mut [0; 4]).is_ok()
}

/// Configures a node whose controller listener uses the security protocol `protocol`.
fn node(id: u8, protocol: &str, voter: &str) -> Serve {
    let own = if id == 1 { voter } else { "127.0.0.1:0" };
    Serve::ephemeral()
        .listen("")
        .set(&format!("node.id={id}"))
        .set(if id == 1 { "process.roles=broker,controller" } else { "process.roles=broker" })
        .set(&format!("listeners=PLAINTEXT://127.0.0.1:0,CONTROLLER://{own}"))
        .set(&format!("listener.security.protocol.map=PLAINTEXT:PLAINTEXT,IN:SSL,CONTROLLER:{protocol}"))
        .set(&format!("controller.quorum.voters=1@{}", voter.replace("127.0.0.1", "localhost")))
}

fn account(user: &str, password: &str) -> String {
    format!(
        "sasl.jaas.config=M required username={user} password={password} user_node=pw user_second=2 user_ada=a;"
    )
}

fn with_key(serve: Serve, name: &str) -> Serve {
    serve
        .set(&format!("ssl.keystore.location={FILES}/{name}.pem"))
        .set(&format!("ssl.truststore.location={FILES}/trust.pem"))
}

#[test]
fn nodes_log_in_with_the_same_account_or_as_super_users() {
    let [voter] = stable_addresses();
    let sasl = |id| node(id, "SASL_PLAINTEXT", &voter).set("super.users=User:node;User:second");
    let first = sasl(1).set(&account("node", "pw")).args(["--admin", "127.0.0.1:0"]).start();
    assert!(!accepts_unauthenticated(&first));
    first.wait_for_log("it does not authenticate, and highwater.peer.login is required here");
    first.wait_for_log(
        "without TLS: nodes that authenticate as node or as a super user; permissions: everything",
    );

    let wrong_password = sasl(3).set(&account("node", "guess")).spawn();
    let client = sasl(4).set(&account("ada", "a")).spawn();
    let second = sasl(2).set(&account("second", "2")).start();
    assert_contains(&second.command("topic create orders --replication-factor 2"), &["created"]);
    second.command("produce orders --file Cargo.toml");
    let admin = first.ready_value("admin").unwrap();
    let get = |path| http_get_with_host(admin.parse().unwrap(), admin, path).1;
    assert_contains(&get("/api/records?topic=orders"), &["[lints]"]);
    assert_contains(&get("/api/doors"), &["the listener for nodes", "nodes that authenticate as node"]);
    first.wait_for_log("port: the web UI at 127.0.0.1:");
    first.wait_for_log(
        "any unauthenticated client; permissions: read metrics, including topic and group names",
    );
    // The name that identifies the row in JSON is stable, unlike the log's wording.
    assert_contains(&get("/api/doors"), &[r#""port":"the page""#]);
    first.wait_for_log("authentication failed for user \"node\": the password is wrong");
    first.wait_for_log("authentication failed for user \"ada\"");
    wrong_password.wait_for_log("it refuses our authentication as \"node\"");
    assert_contains(
        &first.command("topic create wide --replication-factor 3"),
        &["INVALID_REPLICATION_FACTOR"],
    );
    drop(client);
}

#[test]
fn adjacent_stages_of_the_peer_authentication_rollout_interoperate() {
    for (older, newer) in [("none", "accepted"), ("accepted", "preferred"), ("preferred", "required")] {
        let [voter] = stable_addresses();
        let step = |id, step| {
            node(id, "SASL_PLAINTEXT", &voter)
                .set(&account("node", "pw"))
                .set(&format!("highwater.peer.login={step}"))
        };
        let first = step(1, older).start();
        let second = step(2, newer).start();
        assert_eq!(
            (accepts_unauthenticated(&first), accepts_unauthenticated(&second)),
            (true, newer != "required")
        );
        // Each node follows the other in one partition.
        first.command(
            "topic create orders --partitions 2 --replication-factor 2 --config min.insync.replicas=2",
        );
        for partition in 0..2 {
            first.command(&format!("produce orders --partition {partition} --file Cargo.toml"));
        }
        assert_eq!(first.command("consume orders").matches("[package]").count(), 2);
    }
}

#[test]
fn controller_listener_tls_also_protects_the_peer_listener_and_the_web_ui() {
    let [voter] = stable_addresses();
    let controller = with_key(node(1, "SSL", &voter), "localhost")
        .set("process.roles=controller")
        .set(&format!("highwater.peer.listener={voter}"))
        .args(["--admin", "127.0.0.1:0"])
        .start();
    assert!(!accepts_unauthenticated(&controller));
    assert_contains(&controller.admin_get("/api/records?topic=orders").1, &["This cluster is secured"]);
}

#[test]
fn with_acls_a_certificate_for_a_voters_host_does_not_identify_a_node() {
    let [voter] = stable_addresses();
    let tls =
        |id, key| with_key(node(id, "SSL", &voter), key).set("authorizer.class.name=StandardAuthorizer");
    let first = tls(1, "localhost").start();
    let _other = tls(2, "server-only").spawn();
    first.wait_for_log(
        "it is not known as a node's; if it is one, add \"User:CN=server-only\" to super.users",
    );
}

#[test]
fn brokers_with_tls_between_them_join_a_plain_controller() {
    let [voter] = stable_addresses();
    let plain = |id| node(id, "PLAINTEXT", &voter).set("inter.broker.listener.name=IN");
    let controller = plain(1).set("process.roles=controller").start();
    let brokers = [2, 3].map(|id| {
        with_key(plain(id), "localhost").set("highwater.peer.advertised.listener=localhost:0").start()
    });
    assert!(accepts_unauthenticated(&controller) && !accepts_unauthenticated(&brokers[0]));
    brokers[0].command("topic create orders --replication-factor 2 --config min.insync.replicas=2");
    brokers[0].command("produce orders --file Cargo.toml");
    assert_contains(&brokers[1].command("consume orders"), &["[package]"]);
}

#[test]
fn a_node_without_the_authorizer_of_its_cluster_warns_and_serves_no_http() {
    let [voter] = stable_addresses();
    let first =
        node(1, "PLAINTEXT", &voter).args(["--http", "127.0.0.1:0", "--admin", "127.0.0.1:0"]).start();
    let http = crate::http::client::Http::at(first.ready_value("http").unwrap());
    http.get("/topics").ok();
    let probes = || ["/readyz", "/readyz/http"].map(|path| first.admin_get(path).0);
    assert_eq!(probes(), [200, 200]);
    let _second = node(2, "PLAINTEXT", &voter).set("authorizer.class.name=StandardAuthorizer").start();
    first.wait_for_log("broker 2 checks ACLs, but this node has no authorizer");
    let deadline = std::time::Instant::now() + TEST_TIMEOUT;
    while http.get("/topics").status != 503 {
        assert!(std::time::Instant::now() < deadline, "the HTTP port bypasses the ACLs");
    }
    assert_eq!(probes(), [200, 503]);
}

#[test]
fn a_node_with_acls_serves_no_http_while_its_metadata_is_stale() {
    let [voter] = stable_addresses();
    let with_acls = |id| node(id, "PLAINTEXT", &voter).set("authorizer.class.name=StandardAuthorizer");
    let controller = with_acls(1).start();
    let broker = with_acls(2).args(["--http", "127.0.0.1:0"]).start();
    let http = crate::http::client::Http::at(broker.ready_value("http").unwrap());
    for (signal, status) in [("-STOP", 503), ("-CONT", 200)] {
        assert!(
            std::process::Command::new("kill")
                .args([signal, &controller.pid().to_string()])
                .status()
                .unwrap()
                .success()
        );
        let deadline = std::time::Instant::now() + TEST_TIMEOUT;
        while http.get("/topics").status != status {
            assert!(std::time::Instant::now() < deadline, "no {status} after {signal}");
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
    }
}

#[test]
fn a_node_closes_its_peer_port_while_it_is_alone_and_demands_a_choice_once_it_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let [peer] = stable_addresses();
    let first = || Serve::at(dir.path()).args(["--peer-listen", &peer]);
    let secured =
        || first().listen("SASL_PLAINTEXT://127.0.0.1:0").set("sasl.enabled.mechanisms=SCRAM-SHA-512");
    let alone = secured().start();
    assert!(!accepts_unauthenticated(&alone));
    alone.stop_cleanly();

    let open = first().start();
    let _second = Serve::ephemeral()
        .args(["--node-id", "2", "--initial-controllers", &format!("1@{peer}")])
        .set("process.roles=broker")
        .start();
    open.stop_cleanly();
    assert_contains(&secured().start_and_fail().1, &["anyone could join the cluster through the peer port"]);
    assert!(accepts_unauthenticated(&secured().set("highwater.peer.login=none").start()));
}
