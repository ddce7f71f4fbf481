//! Voters and controllers whose data directories are removed or replaced with empty ones.

use super::harness::{Serve, TEST_TIMEOUT};
use super::lost_quorum::{ThreeVoters, wait_in_sync};
use super::quorum::{run_ok, wait_for_output};
use crate::ports::stable_addresses;
use crate::retry::{Retry, ensure};
use std::fs;

#[test]
fn a_node_reports_that_its_data_directory_was_removed() {
    let cluster = ThreeVoters::new();
    let [one, _two, _three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["config", "set", "highwater.healing.delay.ms=18000"]);
    fs::remove_file(cluster.dir(3).join("meta.properties")).unwrap();
    fs::rename(cluster.dir(2).join("__cluster_metadata-0"), cluster.root.path().join("removed")).unwrap();
    wait_for_output(&one, &["cluster", "nodes"], |output| {
        [2, 3].iter().all(|id| output.contains(&format!("node {id}: its data directory was removed")))
    });
}

#[test]
fn only_the_voter_without_a_data_directory_may_stop() {
    let cluster = ThreeVoters::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    wait_in_sync(&[&one, &two, &three]);
    fs::rename(cluster.dir(3), cluster.root.path().join("removed")).unwrap();
    Retry::within(TEST_TIMEOUT).run(|| {
        let probes = [&one, &two, &three].map(|node| node.admin_get("/syncz?stopping"));
        let waits = probes[..2].iter().all(|(_, reason)| reason.contains("lacks the vote of node 3"));
        ensure(waits && probes[2].0 == 200, || format!("{probes:?}"))
    });
    wait_for_output(&one, &["cluster", "nodes"], |output| {
        output.contains("without node 1, the quorum has no majority")
    });
}

#[test]
fn a_broker_warns_against_erasing_its_disk_if_the_controller_has_founded_another_cluster() {
    let root = tempfile::tempdir().unwrap();
    let [peer] = stable_addresses();
    let flags = ["--initial-controllers", &format!("1@{peer}")].map(str::to_owned);
    let controller = |dir: &str| Serve::at(&root.path().join(dir)).args(["--peer-listen", &peer]).start();
    let broker = Serve::at(&root.path().join("2"))
        .args(flags.iter().map(String::as_str))
        .args(["--node-id", "2", "--admin", "127.0.0.1:0"])
        .set("process.roles=broker");
    let first = controller("first");
    broker.start().stop_cleanly();
    first.kill();
    let _second = controller("second");
    broker.spawn().wait_for_log("do not erase it, and follow docs/lost-metadata.md");
}
