//! Nodes that come back as others than they were: with another file, or with a copy of their directory.

use super::Cluster;
use crate::broker::harness::PATIENCE;
use crate::retry::{Retry, ensure};
use std::process::Command;

impl Cluster {
    fn stop(&mut self, node: usize) {
        self.nodes[node - 1].take().expect("it is up").stop_cleanly();
    }

    fn restart_with(&mut self, node: usize, setting: &str) {
        self.stop(node);
        self.nodes[node - 1] = Some(self.serve(node).set(setting).start());
    }

    /// Waits until a node has this `min.insync.replicas` for the topic `t`.
    #[track_caller]
    fn wait_minimum(&self, node: usize, wanted: &str) {
        let broker = self.nodes[node - 1].as_ref().expect("it is up");
        Retry::within(PATIENCE).run(|| {
            let settings = broker.command("config get --topic t --all");
            let is_wanted = |line: &str| line.split_whitespace().take(2).eq(["min.insync.replicas", wanted]);
            if settings.lines().any(is_wanted) { Ok(()) } else { Err(settings) }
        });
    }

    /// A topic `t` that node 1 leads, with node 2 as its other replica.
    fn create_pair(&self) {
        self.run(&["topic", "create", "t", "--replication-factor", "3"], "");
        let plan = self.dir.path().join("plan.json");
        let text = r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[1,2]}]}"#;
        std::fs::write(&plan, text).expect("the directory is ours");
        self.run(&["cluster", "reassign", "--file", plan.to_str().expect("text")], "");
        self.run(&["cluster", "elect", "t"], "");
        self.wait_leader(1);
    }

    #[track_caller]
    fn wait_leader(&self, wanted: usize) {
        Retry::within(PATIENCE).run(|| {
            let leader = self.leader("t");
            ensure(leader.0 == wanted, || format!("{leader:?} leads instead of {wanted}"))
        });
    }
}

#[test]
fn a_lower_minimum_applies_once_the_last_node_has_it() {
    let mut cluster = Cluster::start();
    cluster.restart_with(1, "min.insync.replicas=1");
    let warning = cluster.wait_logged(1, "min.insync.replicas=2 applies");
    assert!(warning.contains("broker 2 was started with a safer value"), "{warning}");
    cluster.create_pair();
    cluster.wait_minimum(1, "2");

    cluster.restart_with(2, "min.insync.replicas=1");
    cluster.stop(2);
    cluster.wait_minimum(1, "2");
    cluster.nodes[1] = Some(cluster.serve(2).set("min.insync.replicas=1").start());
    cluster.restart_with(3, "min.insync.replicas=1");
    cluster.wait_minimum(1, "1");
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
    cluster.start_again(1);
    cluster.wait_leader(1);

    cluster.start_again(2);
    cluster.run(&["cluster", "under-replicated", "--wait", "60"], "");
    // This copy knows the present registration, and lacks the last records.
    // `cp` complains of files that the running node replaces meanwhile.
    Command::new("cp").arg("-a").args([&dir, &copy]).status().expect("cp starts");
    cluster.produce("t", 10..20);
    cluster.stop(2);
    cluster.kill(1);
    std::fs::remove_dir_all(&dir).expect("it is ours");
    std::fs::rename(&copy, &dir).expect("it is ours");
    cluster.start_again(1);
    cluster.start_again(2);
    cluster.run(&["cluster", "under-replicated", "--wait", "60"], "");
    assert_eq!(cluster.consume("t"), Vec::from_iter(0..20));
}
