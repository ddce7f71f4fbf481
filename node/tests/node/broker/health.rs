//! The commands, the probes and the metrics report what the next failure would stop.

use super::harness::{Broker, Serve, TEST_TIMEOUT, http_get_with_host};
use super::quorum::{run_ok, wait_for_output};
use crate::launcher::program;
use crate::ports::stable_addresses;
use crate::retry::{Retry, ensure};
use serde_json::{Value, json};

/// Runs `highwater health` until it exits with `code`, and prints `text`.
#[track_caller]
fn expect_health(node: &Broker, flags: &[&str], code: i32, text: &str) {
    let admin = node.ready_value("admin").expect("an admin port");
    Retry::within(TEST_TIMEOUT).run(|| {
        let output =
            program().args(["health", "--admin", admin]).args(flags).output().expect("the command starts");
        let has_text = String::from_utf8_lossy(&output.stdout).contains(text);
        ensure(output.status.code() == Some(code) && has_text, || format!("{output:?}"))
    });
}

#[test]
fn a_lasting_risk_fails_only_the_strict_check() {
    let node = Serve::ephemeral().args(["--admin", "127.0.0.1:0"]).start();
    run_ok(&node, &["topic", "create", "orders", "--partitions", "2"]);
    let problem = "without node 1, no complete copy remains of 2 partitions of orders";
    expect_health(&node, &[], 0, "ok");
    expect_health(&node, &["--sync"], 0, problem);
    expect_health(&node, &["--strict"], 1, problem);
    assert_eq!(node.admin_get("/syncz"), (200, "ok\n".to_owned()));
    assert_eq!(node.admin_get("/riskz").0, 503);
    let admin = node.ready_value("admin").expect("an admin port");
    assert!(http_get_with_host(admin.parse().unwrap(), admin, "/api/health").1.contains(problem));
    assert!(
        node.admin_get("/metrics").1.contains("highwater_critical_nodes{consequence=\"last_copy_lost\"} 1")
    );

    let report: Value = serde_json::from_str(&run_ok(&node, &["cluster", "nodes", "--json"])).unwrap();
    assert_eq!(report["risks"][0]["failure"], json!({ "node": 1 }));
    assert_eq!(report["risks"][0]["consequence"], "quorum_lost");
    assert_eq!(report["risks"][1]["topics"], json!(["orders"]));
}

#[test]
fn risks_appear_after_one_failure_and_are_unknown_after_two() {
    let root = tempfile::tempdir().unwrap();
    let peers: [String; 3] = stable_addresses();
    let controllers = format!("1@{},2@{},3@{}", peers[0], peers[1], peers[2]);
    let mut nodes = [1, 2, 3].map(|id: usize| {
        Serve::at(&root.path().join(id.to_string()))
            .args(["--node-id", &id.to_string(), "--peer-listen", &peers[id - 1]])
            .args(["--initial-controllers", &controllers, "--admin", "127.0.0.1:0"])
            .set("min.insync.replicas=2")
            .spawn()
    });
    nodes.iter_mut().for_each(Broker::wait_ready);
    let [one, two, three] = nodes;
    run_ok(&one, &["topic", "create", "orders", "--partitions", "1", "--replication-factor", "3"]);
    expect_health(&one, &["--strict"], 0, "ok");
    expect_health(&one, &["--before-stop", "30"], 0, "ok");
    let drain = |flag| {
        program().args(["cluster", "drain", "2", flag, "-b", &one.address().to_string()]).output().unwrap()
    };
    run_ok(&one, &["cluster", "drain", "1", "--strict"]);
    assert!(String::from_utf8_lossy(&drain("--strict").stderr).contains("drained nodes (1)"));
    run_ok(&one, &["cluster", "undrain", "1"]);

    three.kill();
    wait_for_output(&one, &["cluster", "nodes"], |output| {
        output.contains("without node 2, the quorum has no majority")
            && output.contains("without node 2, too few replicas are in sync")
            && !output.contains("advertised address")
    });

    expect_health(&one, &["--before-stop", "1"], 1, "");
    let refused = drain("--strict");
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && error.contains("not safe to stop"), "{refused:?}");
    assert!(!run_ok(&one, &["cluster", "nodes"]).contains("drained"));
    let report: Value = serde_json::from_slice(&drain("--json").stdout).unwrap();
    assert!(report["warnings"].to_string().contains("no majority"), "{report}");

    two.kill();
    expect_health(&one, &["--strict", "--json"], 1, "\"risks\":null");
    expect_health(&one, &["--before-stop", "30"], 0, "serves no clients");
}

#[test]
fn a_wrong_client_address_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let one = Serve::at(&root.path().join("1")).start();
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let join = |id: &str, advertised: &str| {
        let flags = ["--node-id", id, "--initial-controllers", &controllers, "--advertise", advertised];
        Serve::at(&root.path().join(id)).args(flags).start()
    };
    let [unused] = stable_addresses();
    let _two = join("2", &unused);
    let _three = join("3", &format!("localhost:{}", one.address().port()));
    let output =
        wait_for_output(&one, &["cluster", "nodes"], |output| output.contains("node 1 responds there"));
    let unreachable = format!("node 2: this machine cannot reach it at its advertised address {unused}");
    assert!(output.contains(&unreachable) && !output.contains("node 1: "), "{output}");
}

#[test]
fn a_broker_reports_that_another_one_advertises_its_address() {
    let root = tempfile::tempdir().unwrap();
    let one = Serve::at(&root.path().join("1")).args(["--admin", "127.0.0.1:0"]).start();
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let flags =
        ["--node-id", "2", "--initial-controllers", &controllers, "--advertise", &one.address().to_string()];
    let _two = Serve::at(&root.path().join("2")).args(flags).start();
    expect_health(&one, &["--strict"], 1, "as node 2 does");
}
