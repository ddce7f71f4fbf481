//! Tests of `highwater cluster strays` on a cluster whose nodes have all lost their metadata.

use crate::broker::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::directories::copy_directory;
use crate::ports::cluster_ports;
use crate::retry::{Retry, ensure};

/// Returns a cluster in which node 1 is a dedicated controller, with the commands that start its nodes.
fn dedicated_cluster() -> (super::Cluster, Vec<Serve>) {
    let base = cluster_ports();
    let address = |offset| format!("127.0.0.1:{}", base + offset);
    let addresses: Vec<_> = (0..3).map(|index| (address(index), address(3 + index))).collect();
    let dir = tempfile::tempdir().unwrap();
    let controller = format!("1@{}", addresses[0].1);
    let serve = |(id, (listen, peer)): (u16, &(String, String))| {
        Serve::at(&dir.path().join(id.to_string()))
            .listen(listen)
            .args(["--node-id", &id.to_string(), "--peer-listen", peer, "--initial-controllers", &controller])
            .wrapped_in(&["env", "KAFKA_CLUSTER_ID=ZGVkaWNhdGVkLWNsdXN0ZQ", "KAFKA_MIN_INSYNC_REPLICAS=1"])
            .args(["--admin", "127.0.0.1:0"])
            .set(if id == 1 { "process.roles=controller" } else { "process.roles=broker" })
    };
    let commands = (1..).zip(&addresses).map(serve).collect();
    (super::Cluster { dir, addresses, nodes: Vec::from([const { None }; 3]), settings: &[] }, commands)
}

fn expect_reported_conflict(broker: &Broker) {
    broker.wait_for_log("lacks metadata that this node has seen committed");
    Retry::within(TEST_TIMEOUT).run(|| {
        let (status, text) = broker.admin_get("/readyz");
        ensure(status == 503 && text.contains("recover-quorum"), || text.clone())
    });
}

#[test]
fn topics_return_from_their_longest_logs_after_all_metadata_are_lost() {
    let (mut cluster, commands) = dedicated_cluster();
    let controller = commands[0].start();
    for index in [1, 2] {
        cluster.nodes[index] = Some(commands[index].start());
    }
    for topic in ["orders", "reused", "unwanted"] {
        cluster.run(&["topic", "create", topic, "--partitions", "1", "--replication-factor", "2"], "");
        cluster.produce(topic, 0..10);
    }
    cluster.nodes[1].take().unwrap().stop_cleanly();
    cluster.produce("orders", 10..20);

    controller.kill();
    std::fs::remove_dir_all(cluster.dir.path().join("1")).unwrap();
    let _controller = commands[0].start();
    expect_reported_conflict(cluster.nodes[2].as_ref().unwrap());
    cluster.kill(3);
    for node in [2, 3] {
        std::fs::remove_dir_all(cluster.topic_dir(node, "__cluster_metadata-0")).unwrap();
        cluster.nodes[node - 1] = Some(commands[node - 1].start());
    }
    let strays = |command_line: &str| {
        let args: Vec<_> = ["cluster", "strays"].into_iter().chain(command_line.split_whitespace()).collect();
        cluster.try_run(&args, "")
    };
    let count = || strays("").unwrap().matches("-stray").count();
    cluster.run(&["topic", "create", "reused", "--replication-factor", "2"], "");
    Retry::within(TEST_TIMEOUT).run(|| ensure(count() == 6, || format!("{:?}", strays(""))));

    strays("delete --all --force").unwrap();
    assert!(strays("delete reused --execute").unwrap_err().contains("has another id"));
    strays("adopt orders").unwrap();
    assert!(strays("delete --execute").unwrap_err().contains("name the topics"));
    assert!(strays("adopt reused --execute").unwrap_err().contains("--as"));
    assert!(cluster.try_run(&["cluster", "decommission", "3"], "").unwrap_err().contains("set aside"));
    assert_eq!(count(), 6, "dry runs and refusals change nothing");

    strays("delete unwanted --execute").unwrap();
    strays("adopt reused --as renamed --execute").unwrap();
    strays("adopt --all --execute").unwrap();
    assert_eq!(count(), 0);
    cluster.produce("orders", 20..30);
    assert_eq!(cluster.consume("orders"), Vec::from_iter(0..30));
    assert_eq!(cluster.consume("renamed"), Vec::from_iter(0..10));
}

#[test]
fn a_former_replica_keeps_the_last_copy_for_an_election() {
    let (cluster, _controller) = cluster_with_last_copy_set_aside(&[]);
    Retry::within(TEST_TIMEOUT).run(|| cluster.try_run(&split_args(REASSIGN), ""));
    cluster.run(&split_args(ELECT), "");
    assert_eq!(cluster.consume("orders"), Vec::from_iter(0..10));
}

#[test]
fn the_last_copy_stays_aside_once_an_empty_replica_leads() {
    let (cluster, _controller) = cluster_with_last_copy_set_aside(&[]);
    Retry::within(TEST_TIMEOUT).run(|| {
        let strays = cluster.try_run(&split_args("cluster strays"), "")?;
        ensure(strays.contains("-stray"), || strays.clone())
    });
    for (command, refusal) in
        [("cluster strays delete orders --execute", "its last copy"), (ELECT, "--ignore-strays")]
    {
        let error = cluster.try_run(&split_args(command), "").unwrap_err();
        assert!(error.contains(refusal), "{error}");
    }
    cluster.run(&split_args(&format!("{ELECT} --ignore-strays")), "");
    Retry::within(TEST_TIMEOUT).run(|| cluster.try_run(&split_args(REASSIGN), ""));
    cluster.run(&split_args("cluster under-replicated --wait 60"), "");
    assert!(cluster.run(&split_args("cluster strays"), "").contains("-stray"));
    let error = cluster.try_run(&split_args("cluster strays delete orders --execute"), "").unwrap_err();
    assert!(error.contains("(offsets 0 to 9)"), "{error}");
    cluster.run(&split_args("cluster strays delete orders --execute --force"), "");
}

#[test]
fn a_former_replica_keeps_its_log_if_it_has_missed_an_unclean_election() {
    let (cluster, _controller) = cluster_with_last_copy_set_aside(&[ELECT]);
    assert!(cluster.run(&split_args("cluster strays"), "").contains("-stray"));
}

#[test]
fn a_former_replica_keeps_its_log_if_the_listed_leader_is_dead() {
    let (mut cluster, commands, controller) = cluster_with_former_replica();
    controller.kill();
    cluster.nodes[1].take().unwrap().kill();
    let _controller = commands[0].start();
    cluster.nodes[2] = Some(commands[2].start());
    cluster.wait_logged(3, "may be the last copy");
    std::fs::remove_dir_all(cluster.dir.path().join("2")).unwrap();
    cluster.nodes[1] = Some(commands[1].start());
    Retry::within(TEST_TIMEOUT).run(|| cluster.try_run(&split_args(REASSIGN), ""));
    cluster.run(&split_args(ELECT), "");
    assert_eq!(cluster.consume("orders"), Vec::from_iter(0..10));
}

#[test]
fn a_former_replica_deletes_its_log_once_the_complete_replica_leads_again() {
    let (mut cluster, commands, _controller) = cluster_with_former_replica();
    cluster.nodes[1].take().unwrap().stop_cleanly();
    cluster.nodes[2] = Some(commands[2].start());
    cluster.wait_logged(3, "may be the last copy");
    cluster.nodes[1] = Some(commands[1].start());
    cluster.wait_for_log_removal(3);
    assert_eq!(cluster.consume("orders"), Vec::from_iter(0..10));
}

const REASSIGN: &str = "cluster reassign orders --partition 0 --to 2,3 --replication-factor 2 --no-wait";
const ELECT: &str = "cluster elect orders:0 --unclean --execute";

fn split_args(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Moves a replica off node 3 while it is down. Also returns the nodes' commands and the controller.
fn cluster_with_former_replica() -> (super::Cluster, Vec<Serve>, Broker) {
    let (mut cluster, commands) = dedicated_cluster();
    let controller = commands[0].start();
    for index in [1, 2] {
        cluster.nodes[index] = Some(commands[index].start());
    }
    cluster.run(&split_args("topic create orders --partitions 1 --replication-factor 2"), "");
    cluster.produce("orders", 0..10);
    cluster.nodes[2].take().unwrap().stop_cleanly();
    cluster.run(&split_args("cluster reassign orders --to 2 --replication-factor 1"), "");
    (cluster, commands, controller)
}

/// Moves a replica off node 3 while it is down, and then empties the disk of the remaining replica. Runs the
/// `missed_commands` before node 3 returns.
fn cluster_with_last_copy_set_aside(missed_commands: &[&str]) -> (super::Cluster, Broker) {
    let (mut cluster, commands, controller) = cluster_with_former_replica();
    cluster.nodes[1].take().unwrap().stop_cleanly();
    std::fs::remove_dir_all(cluster.dir.path().join("2")).unwrap();
    cluster.nodes[1] = Some(commands[1].start());
    for command in missed_commands {
        cluster.run(&split_args(command), "");
    }
    cluster.nodes[2] = Some(commands[2].start());
    cluster.wait_logged(3, "may be the last copy");
    (cluster, controller)
}

#[test]
fn a_broker_refuses_metadata_that_are_older_than_its_logs() {
    let (mut cluster, commands) = dedicated_cluster();
    let controller_dir = cluster.dir.path().join("1");
    let snapshot = cluster.dir.path().join("snapshot");
    let broker_metadata = cluster.topic_dir(2, "__cluster_metadata-0");
    let controller = commands[0].start();
    cluster.nodes[1] = Some(commands[1].start());
    cluster.run(&["topic", "create", "orders", "--partitions", "1", "--replication-factor", "1"], "");
    cluster.nodes[1].take().unwrap().stop_cleanly();
    controller.kill();
    copy_directory(&controller_dir, &snapshot);

    let controller = commands[0].start();
    // Each restart raises the leader epoch.
    for number in 0..4 {
        cluster.nodes[1] = Some(commands[1].start());
        cluster.produce("orders", number..number + 1);
        cluster.nodes[1].take().unwrap().stop_cleanly();
    }
    controller.kill();
    std::fs::remove_dir_all(&controller_dir).unwrap();
    std::fs::rename(&snapshot, &controller_dir).unwrap();
    std::fs::remove_dir_all(&broker_metadata).unwrap();
    let controller = commands[0].start();
    for _ in 0..2 {
        let mut broker = commands[1].spawn();
        assert!(!broker.wait_for_exit().success());
        assert!(broker.log().contains("Start with empty metadata"), "{}", broker.log());
    }

    controller.kill();
    std::fs::remove_dir_all(&controller_dir).unwrap();
    std::fs::remove_dir_all(&broker_metadata).unwrap();
    let _controller = commands[0].start();
    cluster.nodes[1] = Some(commands[1].start());
    // Empty metadata cannot tell that the cluster had only this broker.
    let adopt = ["cluster", "strays", "adopt", "orders", "--execute", "--allow-incomplete"];
    Retry::within(TEST_TIMEOUT).run(|| cluster.try_run(&adopt, ""));
    assert_eq!(cluster.consume("orders"), Vec::from_iter(0..4));
}

#[test]
fn a_rollback_of_the_last_complete_replica_counts_as_an_unclean_election() {
    let (mut cluster, commands) = dedicated_cluster();
    let broker_dir = cluster.dir.path().join("3");
    let snapshot = cluster.dir.path().join("snapshot");
    let controller = commands[0].start();
    for index in [1, 2] {
        cluster.nodes[index] = Some(commands[index].start());
    }
    cluster.run(&["topic", "create", "orders", "--partitions", "1", "--replication-factor", "2"], "");
    cluster.run(&["topic", "create", "single", "--partitions", "1", "--replication-factor", "1"], "");
    cluster.run(&["cluster", "reassign", "single", "--to", "3"], "");
    cluster.nodes[2].take().unwrap().stop_cleanly();
    copy_directory(&broker_dir, &snapshot);
    cluster.nodes[2] = Some(commands[2].start());
    cluster.run(&["cluster", "under-replicated", "--wait", "60"], "");
    cluster.nodes[1].take().unwrap().stop_cleanly();
    cluster.produce("orders", 0..10);
    cluster.nodes[2].take().unwrap().stop_cleanly();

    std::fs::remove_dir_all(&broker_dir).unwrap();
    std::fs::rename(&snapshot, &broker_dir).unwrap();
    for index in [1, 2] {
        cluster.nodes[index] = Some(commands[index].start());
    }
    let wait_for_unclean_elections = |count: u32| {
        Retry::within(TEST_TIMEOUT).run(|| {
            let (_, metrics) = controller.admin_get("/metrics");
            ensure(metrics.contains(&format!("highwater_unclean_elections_total {count}\n")), || {
                controller.log()
            })
        });
    };
    wait_for_unclean_elections(1);
    let nodes = cluster.run(&["cluster", "nodes"], "");
    assert!(nodes.contains("1 of its partitions, which have no other replica, stay without"), "{nodes}");
    cluster.run(&["cluster", "elect", "--all", "--unclean", "--execute"], "");
    wait_for_unclean_elections(2);
}
