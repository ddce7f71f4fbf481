//! Test clusters and `dev` open the HTTP port and publish its address.

use super::next_record;
use crate::cluster::harness::DevCluster;
use crate::http::client::{AVRO, Http, JSON};
use crate::launcher::program;
use crate::ports::cluster_ports;
use highwater_test::{Cluster, Options};

#[test]
fn a_stream_of_a_test_cluster_resumes_at_the_same_address_when_its_node_dies() {
    let cluster = Cluster::start_with(Options { nodes: 3, ..Default::default() }).unwrap();
    cluster.create_topic("t", 1).unwrap();
    let http = Http::at(cluster.rest_proxy());
    let write =
        |value: i32| http.post("/topics/t", JSON, format!(r#"{{"records":[{{"value":{value}}}]}}"#)).ok();
    write(1);
    let mut events = http.events("/topics/t/events?from=earliest");
    assert_eq!(next_record(&mut events)["value"], 1);

    cluster.kill(1).unwrap();
    write(2);
    let mut events = http.with_header("Last-Event-ID", &events.last_id.unwrap()).events("/topics/t/events");
    assert_eq!(next_record(&mut events)["value"], 2);

    cluster.restart(1).unwrap();
    write(3);
    assert_eq!(next_record(&mut events)["value"], 3);
}

#[test]
fn a_test_command_gets_the_address_in_its_environment() {
    let output = program()
        .args(["test", "--", "sh", "-c", "echo $REST_PROXY_URL $SCHEMA_REGISTRY_URL"])
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let (records, schemas) = stdout.trim().split_once(' ').expect("two addresses");
    assert!(records.starts_with("http://127.0.0.1:") && records != schemas, "{output:?}");
}

#[test]
fn a_cached_schema_id_needs_no_registry_leader() {
    let cluster = Cluster::start_with(Options { nodes: 3, ..Default::default() }).unwrap();
    cluster.create_topic("t", 1).unwrap();
    let http = Http::at(cluster.rest_proxy());
    http.post("/topics/t", AVRO, r#"{"value_schema":"\"int\"","records":[{"value":1}]}"#).ok();
    // Rejecting this value requires the schema, but not the topic's leader.
    let post_invalid =
        || http.post("/topics/t", AVRO, r#"{"value_schema_id":1,"records":[{"value":"x"}]}"#).refusal();
    assert_eq!(post_invalid(), (422, 42203));
    if cluster.leader("__schemas", 0).unwrap() == 1 {
        cluster.isolate(1).unwrap();
        assert_ne!(cluster.leader("__schemas", 0).unwrap(), 1);
        cluster.heal(1).unwrap();
    }
    cluster.kill(2).unwrap();
    cluster.kill(3).unwrap();
    assert_eq!(post_invalid(), (422, 42203));
}

#[test]
fn dev_nodes_use_consecutive_http_ports() {
    let first = cluster_ports();
    let cluster = DevCluster::start(&["--set", &format!("highwater.http.listener=127.0.0.1:{first}")]);
    assert!(cluster.ready().contains(&format!(" http=http://127.0.0.1:{first} ")), "{}", cluster.ready());
    Http::at(&format!("127.0.0.1:{}", first + 2)).get("/topics").ok();
    assert!(cluster.dev_node(&["status"]).contains(&format!("http://127.0.0.1:{}", first + 1)));
    assert!(!cluster.log().contains("is set again"), "{}", cluster.log());
}

#[test]
fn dev_rejects_an_unusable_http_port_range() {
    let clients = cluster_ports();
    for (port, reason) in [(clients + 2, "are for clients"), (65535, "the last port")] {
        let dir = tempfile::tempdir().unwrap();
        let mut dev = program();
        dev.args(format!("dev --port {clients} --set highwater.http.listener=127.0.0.1:{port}").split(' '));
        let output = dev.current_dir(&dir).output().unwrap();
        assert!(
            !output.status.success() && String::from_utf8_lossy(&output.stderr).contains(reason),
            "{output:?}"
        );
    }
}
