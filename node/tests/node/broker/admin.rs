//! The admin port: metrics and health.

use super::client::Client;
use super::harness::{Broker, Serve, TEST_TIMEOUT, http_get, http_get_with_host};
use crate::launcher::program;
use crate::ports::stable_addresses;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// Returns the value of the series `metric` in a metrics response.
pub(crate) fn value(page: &str, metric: &str) -> Option<f64> {
    page.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' ')?.parse().ok())
}

#[tokio::test]
async fn metrics_reflect_requests_and_cluster_state() {
    let broker =
        Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).set("group.initial.rebalance.delay.ms=0").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 3, &[]).await;
    for _ in 0..4 {
        client.append("words", 0, &[b"one", b"two"]).await.unwrap();
    }
    client.read_all("words", 0).await;
    client.join("readers").await;

    let (status, page) = broker.admin_get("/metrics");
    assert_eq!(status, 200);
    assert_eq!(value(&page, "highwater_requests_total{api=\"Produce\"}"), Some(4.0), "{page}");
    assert_eq!(value(&page, "highwater_requests_total{api=\"CreateTopics\"}"), Some(1.0), "{page}");
    assert_eq!(value(&page, "highwater_connections_open"), Some(1.0), "{page}");
    assert_eq!(value(&page, "highwater_group_rebalances_total{group=\"readers\"}"), Some(1.0), "{page}");
    assert_eq!(value(&page, "highwater_partitions{state=\"online\"}"), Some(53.0), "{page}");
    assert_eq!(value(&page, "highwater_partitions{state=\"offline\"}"), Some(0.0), "{page}");
    assert_eq!(value(&page, "highwater_active_controller"), Some(1.0), "{page}");
    assert_eq!(value(&page, "highwater_brokers{state=\"active\"}"), Some(1.0), "{page}");
    assert_eq!(value(&page, "highwater_leaderless_partitions"), Some(0.0), "{page}");
    assert_eq!(value(&page, "highwater_preferred_leader_imbalance"), Some(0.0), "{page}");
    assert_eq!(value(&page, "highwater_unclean_elections_total"), Some(0.0), "{page}");
    let bytes = value(&page, "highwater_log_bytes{topic=\"words\"}");
    assert!(bytes.is_some_and(|bytes| bytes > 0.0), "{page}");
    for metric in [
        "highwater_produced_bytes_total",
        "highwater_fetched_bytes_total",
        "highwater_network_received_bytes_total",
        "highwater_network_sent_bytes_total",
        "highwater_disk_available_bytes",
        "process_start_time_seconds",
    ] {
        assert!(value(&page, metric).is_some_and(|value| value > 0.0), "{metric}\n{page}");
    }
    let version = format!("highwater_build_info{{version=\"{}\"}}", env!("CARGO_PKG_VERSION"));
    assert_eq!(value(&page, &version), Some(1.0), "{page}");
    assert!(page.ends_with("# EOF\n"), "{page}");
    broker.stop_cleanly();
}

#[tokio::test]
async fn a_healthy_broker_is_live_and_ready() {
    let broker = Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).start();
    assert_eq!(broker.admin_get("/livez"), (200, "ok\n".to_owned()));
    assert_eq!(broker.admin_get("/readyz"), (200, "ok\n".to_owned()));
    assert_eq!(broker.admin_get("/syncz"), (200, "ok\n".to_owned()));
    assert_eq!(broker.admin_get("/nothing").0, 404);
    broker.stop_cleanly();
}

#[test]
fn the_web_ui_listens_on_loopback_unless_disabled() {
    let broker = Serve::ephemeral().start();
    assert_eq!(broker.ready_value("admin"), None, "no admin address was configured: {}", broker.ready());
    let page = broker.ready_value("page").expect("a page").to_owned();
    let address: SocketAddr =
        page.trim_start_matches("http://").trim_end_matches('/').parse().expect("an address");
    assert!(address.ip().is_loopback());
    assert_eq!(http_get(address, "/readyz"), (200, "ok\n".to_owned()), "probes accept any Host header");
    assert_eq!(http_get(address, "/").0, 403, "the web UI rejects a foreign Host header");
    assert_eq!(http_get(address, "/api/overview").0, 403);
    let port = address.port();
    let (status, html) = http_get_with_host(address, &format!("127.0.0.1:{port}"), "/");
    assert!(status == 200 && html.contains("<title>Highwater</title>"), "{html}");
    let (status, overview) = http_get_with_host(address, &format!("localhost:{port}"), "/api/overview");
    assert!(status == 200 && overview.contains("\"state\":\"active\""), "{overview}");
    broker.stop_cleanly();

    let broker = Serve::ephemeral().args(["--admin", "none"]).start();
    assert_eq!((broker.ready_value("admin"), broker.ready_value("page")), (None, None), "{}", broker.ready());
    broker.stop_cleanly();
}

#[test]
fn a_public_admin_port_requires_a_password_for_the_web_ui_but_not_for_metrics() {
    let open = Serve::ephemeral().args(["--admin", "0.0.0.0:0"]);
    let port = |broker: &Broker| {
        let admin: SocketAddr =
            broker.ready_value("admin").expect("an admin port").parse().expect("an address");
        SocketAddr::from(([127, 0, 0, 1], admin.port()))
    };
    let broker = open.start();
    let (status, reason) = http_get_with_host(port(&broker), "127.0.0.1", "/");
    assert!(status == 403 && reason.contains("highwater.admin.password"), "{reason}");
    assert_eq!(http_get(port(&broker), "/metrics").0, 200);
    broker.stop_cleanly();

    let broker = open.set("highwater.admin.password=secret").start();
    assert_eq!(http_get_with_host(port(&broker), "node.example", "/api/about").0, 401);
    // The helper does not escape the host, so the test can append another header to it.
    let host_and_token = "node.example\r\nAuthorization: Bearer secret";
    let (status, about) = http_get_with_host(port(&broker), host_and_token, "/api/about");
    assert!(status == 200 && about.contains("\"may_write\":false"), "{about}");
    assert_eq!(http_get(port(&broker), "/readyz").0, 200);
    assert!(!broker.log().contains("secret"), "{}", broker.log());
    broker.stop_cleanly();
}

#[tokio::test]
async fn lag_is_measured_in_records_and_in_seconds() {
    let broker =
        Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).set("group.initial.rebalance.delay.ms=0").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[("message.timestamp.type", "LogAppendTime")]).await;
    client.append("words", 0, &[b"one"]).await.unwrap();
    let bootstrap = broker.address().to_string();
    let run = |args: &[&str]| {
        let output =
            program().args(args).args(["--bootstrap", &bootstrap]).output().expect("the command runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    run(&["consume", "words", "--group", "readers"]);
    let lag = |unit: &str| {
        value(&broker.admin_get("/metrics").1, &format!("highwater_group_lag_{unit}{{group=\"readers\"}}"))
    };
    assert_eq!((lag("records"), lag("seconds")), (Some(0.0), Some(0.0)));

    client.append("words", 0, &[b"two", b"three"]).await.unwrap();
    std::thread::sleep(Duration::from_millis(1100));
    assert_eq!(lag("records"), Some(2.0));
    assert!(lag("seconds").is_some_and(|seconds| (1.0..60.0).contains(&seconds)), "{:?}", lag("seconds"));
    let listed: serde_json::Value = serde_json::from_str(&run(&["group", "list", "--json"])).expect("JSON");
    assert_eq!(listed["groups"][0]["lag"], 2);
    assert!(listed["groups"][0]["lag_seconds"].as_f64() >= Some(1.0), "{listed}");
    broker.stop_cleanly();
}

/// The quorum needs both controllers. The second one starts late, and is then killed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_ready_only_while_registered_with_an_active_controller() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let peers: [String; 2] = stable_addresses();
    let [admin] = stable_addresses();
    let controllers = format!("1@{},2@{}", peers[0], peers[1]);
    let node = |n: usize| {
        let id = (n + 1).to_string();
        let args = ["--node-id", &id, "--peer-listen", &peers[n], "--initial-controllers", &controllers];
        Serve::at(dirs[n].path()).args(args)
    };
    let page = |path: &str| http_get(admin.parse().expect("an address"), path);
    let wait_for_status = |path: &str, status: u16, part: &str| {
        let deadline = Instant::now() + TEST_TIMEOUT;
        loop {
            let (code, body) = page(path);
            if code == status && body.contains(part) {
                return;
            }
            assert!(Instant::now() < deadline, "{path} is {code}: {body}");
            std::thread::sleep(Duration::from_millis(20));
        }
    };

    let mut one = node(0).args(["--admin", &admin]).spawn();
    while TcpStream::connect(&admin).is_err() {
        std::thread::sleep(Duration::from_millis(5));
    }
    wait_for_status("/readyz", 503, "has not let this node in yet");
    assert_eq!(page("/livez").0, 200);
    let two = node(1).start();
    one.wait_ready();
    assert_eq!(page("/readyz").0, 200);

    let client = Client::connect(one.address()).await;
    client.create_replicated_topic("words", 2).await;
    wait_for_status("/syncz", 200, "ok");
    two.kill();
    wait_for_status("/readyz", 503, "no active controller is known");
    assert_eq!(page("/livez").0, 200, "a restart would not help");
    let two = node(1).start();
    wait_for_status("/readyz", 200, "ok");
    wait_for_status("/syncz", 200, "ok");
    drop(two);
}

/// Whether Prometheus can parse `line`: a name, correctly escaped label values, and a number.
fn is_valid_sample(line: &str) -> bool {
    let Some((series, value)) = line.rsplit_once(' ') else { return false };
    let Some((_, labels)) = series.split_once('{') else { return value.parse::<f64>().is_ok() };
    let value_of_label =
        labels.strip_suffix("\"}").and_then(|labels| labels.split_once("=\"")).map(|(_, value)| value);
    let mut chars = value_of_label.unwrap_or("\"").chars();
    while let Some(c) = chars.next() {
        let is_escape = c == '\\' && chars.next().is_some_and(|c| matches!(c, '\\' | '"' | 'n'));
        if c.is_control() || c == '"' || (c == '\\' && !is_escape) {
            return false;
        }
    }
    value.parse::<f64>().is_ok()
}

#[tokio::test]
async fn group_names_are_escaped_in_metric_labels() {
    let broker =
        Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).set("group.initial.rebalance.delay.ms=0");
    let broker = broker.start();
    let client = Client::connect(broker.address()).await;
    let long = "long".repeat(5000);
    let names = ["plain", "\"billing\"", "a\\b", "two\nlines", "zero\0", "cr\rlf", "größe 🚲", &long];
    for name in names {
        client.join(name).await;
    }
    let (_, page) = broker.admin_get("/metrics");
    let bad: Vec<_> = page.lines().filter(|line| !line.starts_with('#') && !is_valid_sample(line)).collect();
    assert!(bad.is_empty(), "{bad:?}");
    let groups = page.lines().filter(|line| line.starts_with("highwater_group_rebalances_total{")).count();
    assert_eq!(groups, names.len(), "{page}");
    assert!(page.contains("{group=\"\\\"billing\\\"\"}") && page.len() < 100_000, "{page}");
    broker.stop_cleanly();
}

/// The advertised client addresses are unreachable from the nodes, as with ports published by a container.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_web_ui_reads_records_through_the_peer_listeners() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    // Nothing listens on these addresses.
    let advertised: [String; 2] = stable_addresses();
    let admin = ["--admin", "127.0.0.1:0"];
    let one = Serve::at(dirs[0].path()).args(["--advertise", &advertised[0]]).args(admin).start();
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let args = ["--node-id", "2", "--initial-controllers", &controllers, "--advertise", &advertised[1]];
    let two = Serve::at(dirs[1].path()).args(args).args(admin).start();
    let bound =
        |broker: &Broker| broker.ready_value("listen").expect("an address").parse().expect("an address");

    let client = Client::connect(bound(&one)).await;
    let topic = |name: &str, broker: i32| CreatableTopic {
        name: name.to_owned(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![CreatableReplicaAssignment { partition_index: 0, broker_ids: vec![broker] }],
        ..Default::default()
    };
    let request =
        CreateTopicsRequest { topics: vec![topic("first", 1), topic("second", 2)], ..Default::default() };
    let response = client.connection.send(&request).await.expect("a response");
    assert!(response.topics.iter().all(|topic| topic.error_code == ErrorCode::None), "{response:?}");
    client.append("first", 0, &[b"one"]).await.expect("the broker leads the partition");
    // The controller responds before the other broker has learned of the topic.
    two.wait_for_log("now leading 1 partition");
    Client::connect(bound(&two))
        .await
        .append("second", 0, &[b"two"])
        .await
        .expect("the broker leads the partition");

    for broker in [&one, &two] {
        for (topic, value) in [("first", "one"), ("second", "two")] {
            let port = broker.ready_value("admin").expect("an admin port");
            let (status, found) = http_get_with_host(
                port.parse().expect("an address"),
                port,
                &format!("/api/records?topic={topic}"),
            );
            assert!(status == 200 && found.contains(value), "{topic}: {status} {found}\n{}", broker.log());
        }
    }
    for node in [two, one] {
        node.stop_cleanly();
    }
}
