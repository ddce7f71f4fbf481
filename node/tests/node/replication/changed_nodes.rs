//! Nodes that restart with a different configuration, or with a stale copy of their data directory.

use super::Cluster;
use crate::broker::harness::Broker;
use crate::broker::harness::TEST_TIMEOUT;
use crate::retry::{Retry, ensure};
use std::process::Command;

impl Cluster {
    fn stop(&mut self, node: usize) {
        self.nodes[node - 1].take().expect("the node is running").stop_cleanly();
    }

    fn restart_with(&mut self, node: usize, setting: &str) {
        self.stop(node);
        self.nodes[node - 1] = Some(self.serve(node).set(setting).start());
    }

    /// Waits until a node has this `min.insync.replicas` for the topic `t`.
    #[track_caller]
    fn wait_for_min_isr(&self, node: usize, expected: &str) {
        let broker = self.nodes[node - 1].as_ref().expect("the node is running");
        Retry::within(TEST_TIMEOUT).run(|| {
            let settings = broker.command("config get --topic t --all");
            let is_expected =
                |line: &str| line.split_whitespace().take(2).eq(["min.insync.replicas", expected]);
            if settings.lines().any(is_expected) { Ok(()) } else { Err(settings) }
        });
    }

    /// Creates the topic `t` with node 1 as its leader and node 2 as its follower.
    fn create_pair(&self) {
        self.run(&["topic", "create", "t", "--replication-factor", "3"], "");
        let plan = self.dir.path().join("plan.json");
        let text = r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1,2]}]}"#;
        std::fs::write(&plan, text).expect("the directory is writable");
        self.run(&["cluster", "reassign", "--file", plan.to_str().expect("text")], "");
        self.run(&["cluster", "elect", "t"], "");
        self.wait_leader(1);
    }

    #[track_caller]
    fn wait_leader(&self, expected: usize) {
        Retry::within(TEST_TIMEOUT).run(|| {
            let leader = self.leader("t");
            ensure(leader.0 == expected, || format!("{leader:?} leads instead of {expected}"))
        });
    }
}

#[test]
fn a_lower_min_isr_applies_once_all_nodes_have_it() {
    let mut cluster = Cluster::start();
    cluster.restart_with(1, "min.insync.replicas=1");
    let warning = cluster.wait_logged(1, "min.insync.replicas=2 applies");
    assert!(warning.contains("broker 2 was started with a safer value"), "{warning}");
    cluster.create_pair();
    cluster.wait_for_min_isr(1, "2");

    cluster.restart_with(2, "min.insync.replicas=1");
    cluster.stop(2);
    cluster.wait_for_min_isr(1, "2");
    cluster.nodes[1] = Some(cluster.serve(2).set("min.insync.replicas=1").start());
    cluster.restart_with(3, "min.insync.replicas=1");
    cluster.wait_for_min_isr(1, "1");
    // Node 1 has not restarted since, and acknowledges alone now.
    cluster.stop(2);
    cluster.produce("t", 0..10);
    assert_eq!(cluster.consume("t"), Vec::from_iter(0..10));
}

#[test]
fn a_killed_node_stays_eligible_but_not_with_a_copy_of_its_directory() {
    let mut cluster = Cluster::start();
    cluster.create_pair();
    cluster.produce("t", 0..10);
    let (dir, copy) = (cluster.dir.path().join("1"), cluster.dir.path().join("copy"));
    cluster.stop(2);
    cluster.kill(1);
    cluster.restart(1);
    cluster.wait_leader(1);

    cluster.restart(2);
    cluster.run(&["cluster", "under-replicated", "--wait", "60"], "");
    // This copy has the current registration, but lacks the last records. `cp` may fail on files that the running
    // node replaces during the copy, so its status is ignored.
    Command::new("cp").arg("-a").args([&dir, &copy]).status().expect("cp starts");
    cluster.produce("t", 10..20);
    cluster.stop(2);
    cluster.kill(1);
    std::fs::remove_dir_all(&dir).expect("the path is writable");
    std::fs::rename(&copy, &dir).expect("the path is writable");
    cluster.restart(1);
    cluster.restart(2);
    cluster.run(&["cluster", "under-replicated", "--wait", "60"], "");
    assert_eq!(cluster.consume("t"), Vec::from_iter(0..20));
}

#[test]
fn a_lagging_voter_does_not_form_a_quorum_with_a_rolled_back_one() {
    let mut cluster = Cluster::start();
    let (dir, copy) = (cluster.dir.path().join("2"), cluster.dir.path().join("copy"));
    cluster.stop(2);
    assert!(Command::new("cp").arg("-a").args([&dir, &copy]).status().expect("cp starts").success());
    cluster.restart(2);
    // Node 3 has applied the new registration of node 2 by the time it stops, because it replicates this topic.
    cluster.run(&["topic", "create", "t", "--partitions", "3", "--replication-factor", "3"], "");
    cluster.produce("t", 0..10);
    cluster.run(&["cluster", "under-replicated", "--wait", "60"], "");
    cluster.stop(3);
    cluster.run(&["topic", "create", "newest", "--partitions", "1", "--replication-factor", "2"], "");
    cluster.produce("newest", 0..10);
    cluster.kill(1);
    cluster.kill(2);
    std::fs::remove_dir_all(&dir).expect("the path is writable");
    std::fs::rename(&copy, &dir).expect("the path is writable");

    for node in [2, 3] {
        cluster.nodes[node - 1] = Some(cluster.serve(node).spawn());
    }
    cluster.wait_logged(3, "voter 2 runs on an older copy of its data directory");
    cluster.restart(1);
    cluster.nodes[1..].iter_mut().flatten().for_each(Broker::wait_ready);
    cluster.run(&["cluster", "under-replicated", "--wait", "60"], "");
    assert_eq!(cluster.consume("newest"), Vec::from_iter(0..10));
}
