//! The admin port: metrics and health.

use super::client::Client;
use super::harness::{Broker, PATIENCE, Serve, http_page, http_page_at};
use crate::launcher::program;
use crate::ports::lasting_addresses;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

/// The value of a metric's line.
pub(crate) fn value(page: &str, metric: &str) -> Option<f64> {
    page.lines().find_map(|line| line.strip_prefix(metric)?.strip_prefix(' ')?.parse().ok())
}

#[tokio::test]
async fn metrics_count_what_was_done() {
    let broker =
        Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).set("group.initial.rebalance.delay.ms=0").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 3, &[]).await;
    for _ in 0..4 {
        client.append("words", 0, &[b"one", b"two"]).await.unwrap();
    }
    client.read_all("words", 0).await;
    client.join("readers").await;

    let (status, page) = broker.page("/metrics");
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
    assert_eq!(broker.page("/livez"), (200, "ok\n".to_owned()));
    assert_eq!(broker.page("/readyz"), (200, "ok\n".to_owned()));
    assert_eq!(broker.page("/syncz"), (200, "ok\n".to_owned()));
    assert_eq!(broker.page("/nothing").0, 404);
    broker.stop_cleanly();
}

#[test]
fn a_page_is_offered_on_this_machine_unless_none_is_wanted() {
    let broker = Serve::ephemeral().start();
    assert_eq!(broker.told("admin"), None, "nobody said where: {}", broker.ready());
    let page = broker.told("page").expect("a page").to_owned();
    let address: SocketAddr =
        page.trim_start_matches("http://").trim_end_matches('/').parse().expect("an address");
    assert!(address.ip().is_loopback());
    assert_eq!(http_page(address, "/readyz"), (200, "ok\n".to_owned()), "any name will do for a probe");
    assert_eq!(http_page(address, "/").0, 403, "a browser that was led here by another name sees nothing");
    assert_eq!(http_page(address, "/api/overview").0, 403);
    let port = address.port();
    let (status, shown) = http_page_at(address, &format!("127.0.0.1:{port}"), "/");
    assert!(status == 200 && shown.contains("<title>Highwater</title>"), "{shown}");
    let (status, overview) = http_page_at(address, &format!("localhost:{port}"), "/api/overview");
    assert!(status == 200 && overview.contains("\"state\":\"active\""), "{overview}");
    broker.stop_cleanly();

    let broker = Serve::ephemeral().args(["--admin", "none"]).start();
    assert_eq!((broker.told("admin"), broker.told("page")), (None, None), "{}", broker.ready());
    broker.stop_cleanly();
}

#[test]
fn beyond_this_machine_the_page_needs_a_password_and_metrics_need_none() {
    let open = Serve::ephemeral().args(["--admin", "0.0.0.0:0"]);
    let port = |broker: &Broker| {
        let admin: SocketAddr = broker.told("admin").expect("an admin port").parse().expect("an address");
        SocketAddr::from(([127, 0, 0, 1], admin.port()))
    };
    let broker = open.start();
    let (status, why) = http_page_at(port(&broker), "127.0.0.1", "/");
    assert!(status == 403 && why.contains("highwater.admin.password"), "{why}");
    assert_eq!(http_page(port(&broker), "/metrics").0, 200);
    broker.stop_cleanly();

    let broker = open.set("highwater.admin.password=secret").start();
    assert_eq!(http_page_at(port(&broker), "node.example", "/api/about").0, 401);
    // The port's test speaks plain HTTP, and a header may stand behind the host.
    let given = "node.example\r\nAuthorization: Bearer secret";
    let (status, about) = http_page_at(port(&broker), given, "/api/about");
    assert!(status == 200 && about.contains("\"may_write\":false"), "{about}");
    assert_eq!(http_page(port(&broker), "/readyz").0, 200);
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
    let run = |words: &[&str]| {
        let output =
            program().args(words).args(["--bootstrap", &bootstrap]).output().expect("the command runs");
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    run(&["consume", "words", "--group", "readers"]);
    let lag = |of: &str| {
        value(&broker.page("/metrics").1, &format!("highwater_group_lag_{of}{{group=\"readers\"}}"))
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

/// Two controllers that need each other, the second of which comes late and leaves early.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_is_ready_while_its_cluster_counts_on_it() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let peers: [String; 2] = lasting_addresses();
    let [admin] = lasting_addresses();
    let controllers = format!("1@{},2@{}", peers[0], peers[1]);
    let node = |n: usize| {
        let id = (n + 1).to_string();
        let words = ["--node-id", &id, "--peer-listen", &peers[n], "--initial-controllers", &controllers];
        Serve::at(dirs[n].path()).args(words)
    };
    let page = |path: &str| http_page(admin.parse().expect("an address"), path);
    let until = |path: &str, status: u16, part: &str| {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let (code, said) = page(path);
            if code == status && said.contains(part) {
                return;
            }
            assert!(Instant::now() < deadline, "{path} is {code}: {said}");
            std::thread::sleep(Duration::from_millis(20));
        }
    };

    let mut one = node(0).args(["--admin", &admin]).spawn();
    while TcpStream::connect(&admin).is_err() {
        std::thread::sleep(Duration::from_millis(5));
    }
    until("/readyz", 503, "has not let this node in yet");
    assert_eq!(page("/livez").0, 200);
    let two = node(1).start();
    one.wait_ready();
    assert_eq!(page("/readyz").0, 200);

    let client = Client::connect(one.address()).await;
    client.create_replicated_topic("words", 2).await;
    until("/syncz", 200, "ok");
    two.kill();
    until("/readyz", 503, "no active controller is known");
    assert_eq!(page("/livez").0, 200, "to restart it would not help");
    let two = node(1).start();
    until("/readyz", 200, "ok");
    until("/syncz", 200, "ok");
    drop(two);
}

/// Whether a line is one that Prometheus reads: a name, labels whose values end where they should, and a number.
fn is_readable(line: &str) -> bool {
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
async fn no_name_of_a_group_makes_the_metrics_unreadable() {
    let broker =
        Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).set("group.initial.rebalance.delay.ms=0");
    let broker = broker.start();
    let client = Client::connect(broker.address()).await;
    let long = "long".repeat(5000);
    let names = ["plain", "\"billing\"", "a\\b", "two\nlines", "zero\0", "cr\rlf", "größe 🚲", &long];
    for name in names {
        client.join(name).await;
    }
    let (_, page) = broker.page("/metrics");
    let bad: Vec<_> = page.lines().filter(|line| !line.starts_with('#') && !is_readable(line)).collect();
    assert!(bad.is_empty(), "{bad:?}");
    let groups = page.lines().filter(|line| line.starts_with("highwater_group_rebalances_total{")).count();
    assert_eq!(groups, names.len(), "{page}");
    assert!(page.contains("{group=\"\\\"billing\\\"\"}") && page.len() < 100_000, "{page}");
    broker.stop_cleanly();
}

/// Clients are told addresses that are good elsewhere only, as from outside of a container.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_reads_its_cluster_by_the_way_that_nodes_use() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    // Nobody listens there.
    let told: [String; 2] = lasting_addresses();
    let admin = ["--admin", "127.0.0.1:0"];
    let one = Serve::at(dirs[0].path()).args(["--advertise", &told[0]]).args(admin).start();
    let controllers = format!("1@{}", one.told("peer").expect("a peer listener"));
    let words = ["--node-id", "2", "--initial-controllers", &controllers, "--advertise", &told[1]];
    let two = Serve::at(dirs[1].path()).args(words).args(admin).start();
    let bound = |broker: &Broker| broker.told("listen").expect("an address").parse().expect("an address");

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
    let answer = client.connection.send(&request).await.expect("an answer");
    assert!(answer.topics.iter().all(|topic| topic.error_code == ErrorCode::None), "{answer:?}");
    client.append("first", 0, &[b"one"]).await.expect("it leads");
    // The controller answers before the other broker has the topic.
    two.says("now leading 1 partition");
    Client::connect(bound(&two)).await.append("second", 0, &[b"two"]).await.expect("it leads");

    for broker in [&one, &two] {
        for (topic, value) in [("first", "one"), ("second", "two")] {
            let port = broker.told("admin").expect("an admin port");
            let (status, found) =
                http_page_at(port.parse().expect("an address"), port, &format!("/api/records?topic={topic}"));
            assert!(status == 200 && found.contains(value), "{topic}: {status} {found}\n{}", broker.log());
        }
    }
    for node in [two, one] {
        node.stop_cleanly();
    }
}
