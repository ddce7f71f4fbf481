//! Voters that lose their disks or their metadata: one of three, two of three, and the only one.

use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::quorum::{count_voters, run_ok, try_run, wait_for_output};
use crate::directories::copy_directory;
use crate::launcher::{self, program};
use crate::ports::stable_addresses;
use crate::retry::{Retry, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The directories and addresses of three voters.
pub(super) struct ThreeVoters {
    pub(super) root: TempDir,
    peers: [String; 3],
    /// Further flags of every node.
    flags: Vec<&'static str>,
}

impl ThreeVoters {
    pub(super) fn new() -> Self {
        Self { root: tempfile::tempdir().expect("a directory"), peers: stable_addresses(), flags: Vec::new() }
    }

    pub(super) fn dir(&self, id: usize) -> PathBuf {
        self.root.path().join(id.to_string())
    }

    fn serve(&self, id: usize) -> Serve {
        let [one, two, three] = &self.peers;
        let controllers = format!("1@{one},2@{two},3@{three}");
        Serve::at(&self.dir(id))
            .args(["--node-id", &id.to_string(), "--peer-listen", &self.peers[id - 1]])
            .args(["--initial-controllers", &controllers, "--admin", "127.0.0.1:0"])
            .set("min.insync.replicas=2")
            .args(self.flags.clone())
    }

    pub(super) fn start<const N: usize>(&self, ids: [usize; N]) -> [Broker; N] {
        let mut nodes = ids.map(|id| self.serve(id).spawn());
        nodes.iter_mut().for_each(Broker::wait_ready);
        nodes
    }
}

pub(super) fn write(broker: &Broker, topic: &str, line: &str) {
    let mut command = program();
    command.args(["produce", topic, "--bootstrap", &broker.address().to_string()]);
    launcher::run_to_exit(command, format!("{line}\n").as_bytes()).ok();
}

pub(super) fn wait_for_records(broker: &Broker, topic: &str, lines: &str) {
    wait_for_output(broker, &["consume", topic, "--from", "earliest"], |output| output == lines);
}

/// Waits until `/syncz` of every node reports that it is safe to stop a node.
#[track_caller]
pub(super) fn wait_in_sync(nodes: &[&Broker]) {
    Retry::within(TEST_TIMEOUT).run(|| {
        nodes.iter().try_for_each(|node| {
            let (status, reason) = node.admin_get("/syncz");
            ensure(status == 200, || reason)
        })
    });
}

/// Runs `cluster recover-quorum`. Returns its standard output, or its standard error if it fails.
fn recover(dir: &Path, flags: &[&str]) -> Result<String, String> {
    let output = program().args(["cluster", "recover-quorum", "--data-dir"]).arg(dir).args(flags).output();
    let output = output.expect("the command starts");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

/// Dumps the copy that a replica has made of the records that its leader lacked.
fn truncated_records(log_dir: &Path) -> String {
    let mut files = fs::read_dir(log_dir).expect("a directory").flatten().map(|entry| entry.path());
    let copy =
        files.find(|file| file.extension().is_some_and(|it| it == "truncated")).expect("a copy exists");
    let dump = program().args(["log", "dump", "--records"]).arg(copy).output();
    String::from_utf8(dump.expect("the command starts").stdout).expect("text")
}

/// Flips a bit in the newest file that ends with `suffix` and is not all zeros.
fn damage(dir: &Path, suffix: &str, position: usize) {
    let files = fs::read_dir(dir).expect("a directory").flatten().map(|entry| entry.path());
    let has_content = |file: &PathBuf| fs::read(file).is_ok_and(|bytes| bytes.iter().any(|byte| *byte != 0));
    let files = files.filter(|file| file.to_string_lossy().ends_with(suffix)).filter(has_content);
    let file = files.max().expect("a matching file exists");
    let mut bytes = fs::read(&file).expect("the data is readable");
    bytes[position] ^= 1;
    fs::write(file, bytes).expect("the file is writable");
}

#[test]
fn a_replaced_disk_gets_its_vote_back_before_the_next_node_may_stop() {
    let cluster = ThreeVoters::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    // A cluster without topics lacks no replica, so only the missing vote can make `/syncz` fail.
    one.kill();
    fs::remove_dir_all(cluster.dir(1)).expect("the path is writable");
    let [one] = cluster.start([1]);
    wait_in_sync(&[&one, &two, &three]);
    two.kill();
    wait_for_output(&three, &["cluster", "nodes"], |output| output.contains("voter 2 is silent"));
    let leader = if run_ok(&one, &["cluster", "quorum"]).contains("leader: node 1") { &one } else { &three };
    let (status, reason) = leader.admin_get("/syncz");
    assert!(status == 503 && reason.contains("remove-voter 2"), "{reason}");
    wait_for_output(&three, &["topic", "create", "later", "--replication-factor", "2"], |_| true);
}

#[test]
fn a_voter_fetches_damaged_metadata_again_and_keeps_its_partitions() {
    let cluster = ThreeVoters::new();
    let [one, two, mut three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["topic", "create", "alone", "--partitions", "1", "--replication-factor", "1"]);
    run_ok(&one, &["cluster", "reassign", "alone", "--to", "3"]);
    write(&one, "alone", "only here");
    let metadata = cluster.dir(3).join("__cluster_metadata-0");
    let flip_log = || damage(&metadata, ".log", 70);
    let flip_vote = || damage(&cluster.dir(3), "quorum-state", 7);
    let remove_log = || fs::remove_dir_all(&metadata).expect("the path is writable");
    let damages: [&dyn Fn(); 3] = [&flip_log, &flip_vote, &remove_log];
    for damage in damages {
        three.stop_cleanly();
        damage();
        [three] = cluster.start([3]);
        three.wait_for_log("no vote until");
        wait_in_sync(&[&one, &two, &three]);
        wait_for_records(&one, "alone", "only here\n");
    }
    one.kill();
    wait_for_output(&two, &["topic", "create", "later", "--replication-factor", "2"], |_| true);
}

#[test]
fn a_lost_quorum_is_recovered_from_the_survivor() {
    let cluster = ThreeVoters::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["topic", "create", "orders", "--partitions", "1"]);
    write(&one, "orders", "first");
    wait_in_sync(&[&one, &two, &three]);
    assert!(recover(&cluster.dir(1), &["--execute"]).unwrap_err().contains("stop node 1 first"));
    one.kill();
    assert!(recover(&cluster.dir(1), &["--execute"]).unwrap_err().contains("node 2 of this cluster runs"));

    // The survivor misses a topic. Then node 2 loses its disk, and node 3 is thought lost.
    wait_for_output(&two, &["cluster", "nodes"], |output| output.contains("fenced"));
    wait_for_output(&two, &["topic", "create", "missed", "--replication-factor", "2"], |_| true);
    write(&two, "missed", "kept");
    write(&two, "orders", "overruled");
    two.kill();
    three.kill();
    fs::remove_dir_all(cluster.dir(2)).expect("the path is writable");
    let mut two = cluster.serve(2).spawn();
    // A node without metadata identifies itself only after it has listened for its cluster.
    two.wait_for_log("the listener for nodes");
    let plan = recover(&cluster.dir(1), &[]).unwrap();
    assert!(plan.contains("What may be lost") && plan.contains("Nothing was changed"), "{plan}");
    assert!(plan.contains("--set highwater.election.wait.ms="), "{plan}");
    assert!(recover(&cluster.dir(1), &["--execute"]).unwrap().contains("is the only voter now"));
    assert!(recover(&cluster.dir(1), &["--execute"]).unwrap().contains("nothing to recover"));

    let one = cluster.serve(1).set("highwater.election.wait.ms=0").start();
    two.wait_ready();
    wait_for_records(&one, "orders", "first\n");
    let [three] = cluster.start([3]);
    wait_in_sync(&[&one, &two, &three]);
    wait_for_output(&one, &["cluster", "nodes"], |output| output.contains(".committed.truncated"));
    assert!(three.admin_get("/metrics").1.contains("highwater_committed_truncations 1\n"));
    assert_eq!(count_voters(&run_ok(&one, &["cluster", "quorum"])), 3);
    three.wait_for_log("its records are kept");
    assert!(truncated_records(&cluster.dir(3)).contains("overruled"));
    // The copy of an ordinary truncation is inside the log's directory, and must survive a reassignment too.
    fs::write(cluster.dir(3).join("orders-0/00000000000000000001.1000.truncated"), "")
        .expect("the path is writable");
    run_ok(&one, &["cluster", "reassign", "orders", "--to", "1,2", "--replication-factor", "2"]);
    three.wait_for_log("moved a copy of truncated records");
    run_ok(&one, &["cluster", "reassign", "orders", "--to", "1,2,3", "--replication-factor", "3"]);
    one.kill();
    write(&three, "orders", "second");
    wait_for_records(&two, "orders", "first\nsecond\n");
}

#[test]
fn a_returning_node_restores_the_retention_that_the_survivor_missed() {
    let cluster = ThreeVoters::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["topic", "create", "orders", "--partitions", "1", "--config", "retention.ms=1000"]);
    one.stop_cleanly();
    wait_for_output(&two, &["topic", "alter", "orders", "--config", "retention.ms=86400001"], |_| true);
    wait_for_output(&two, &["topic", "describe", "orders"], |output| output.contains("86400001"));
    two.kill();
    three.kill();

    recover(&cluster.dir(1), &["--execute"]).unwrap();
    let [one] = cluster.start([1]);
    assert!(!run_ok(&one, &["topic", "describe", "orders"]).contains("86400001"));
    let [_two] = cluster.start([2]);
    wait_for_output(&one, &["topic", "describe", "orders"], |output| output.contains("86400001"));
}

#[test]
fn a_copy_of_a_running_node_does_not_lead_a_partition_without_another_replica() {
    let cluster = ThreeVoters::new();
    let [one, _two, three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["topic", "create", "sole", "--partitions", "1", "--replication-factor", "1"]);
    run_ok(&one, &["cluster", "reassign", "sole", "--to", "3"]);
    let copy = cluster.root.path().join("copy");
    // Files may vanish during the copy, so its exit status is irrelevant.
    std::process::Command::new("cp").arg("-a").args([cluster.dir(3), copy.clone()]).output().unwrap();
    write(&one, "sole", "only in the newer directory");
    three.stop_cleanly();

    fs::remove_dir_all(cluster.dir(3)).unwrap();
    fs::rename(copy, cluster.dir(3)).unwrap();
    let _three = cluster.serve(3).spawn();
    wait_for_output(&one, &["cluster", "nodes"], |output| {
        output.contains("older copy of its data directory")
    });
}

#[test]
fn a_recovery_starts_from_the_newer_metadata_of_a_running_broker() {
    recover_from_running_broker(&[]);
}

#[test]
fn a_recovery_reads_newer_metadata_with_the_credentials_of_its_node() {
    recover_from_running_broker(&[
        "highwater.peer.login=required",
        "sasl.jaas.config=M required username=node password=pw;",
    ]);
}

fn recover_from_running_broker(security: &[&'static str]) {
    let flags = Vec::from_iter(security.iter().flat_map(|setting| ["--set", *setting]));
    let cluster = ThreeVoters { flags: flags.clone(), ..ThreeVoters::new() };
    let [one, two, three] = cluster.start([1, 2, 3]);
    let controllers =
        Vec::from_iter((1..).zip(&cluster.peers).map(|(id, peer)| format!("{id}@{peer}"))).join(",");
    let four = Serve::at(&cluster.dir(4))
        .args(["--node-id", "4", "--peer-listen", "127.0.0.1:0", "--initial-controllers", &controllers])
        .set("process.roles=broker")
        .args(flags)
        .start();
    // Node 1 learns of this topic after it has learned of broker 4.
    run_ok(&one, &["topic", "create", "known", "--partitions", "1"]);
    one.stop_cleanly();
    wait_for_output(
        &two,
        &["topic", "create", "missed", "--partitions", "1", "--replication-factor", "1"],
        |_| true,
    );
    run_ok(&two, &["cluster", "reassign", "missed", "--to", "4"]);
    wait_for_output(&four, &["topic", "list"], |topics| topics.contains("missed"));
    write(&four, "missed", "kept");
    two.kill();
    three.kill();

    if let Some(login) = security.first() {
        let wrong_password = "sasl.jaas.config=M required username=node password=wrong;";
        for flags in [&["--execute"][..], &["--execute", "--set", login, "--set", wrong_password]] {
            assert!(recover(&cluster.dir(1), flags).unwrap_err().contains("--config FILE"));
        }
    }
    let file = cluster.root.path().join("server.properties");
    fs::write(&file, security.join("\n")).expect("the directory is writable");
    let report = recover(&cluster.dir(1), &["--config", file.to_str().unwrap(), "--execute"]).unwrap();
    assert!(report.contains("starts from the newer metadata of node 4"), "{report}");
    assert_eq!(report.matches("its metadata are unknown").count(), 2, "{report}");
    let [one] = cluster.start([1]);
    wait_for_records(&one, "missed", "kept\n");
}

#[test]
fn a_voter_that_has_just_stopped_does_not_count_towards_the_remaining_majority() {
    let cluster = ThreeVoters::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    wait_in_sync(&[&one, &two, &three]);
    two.stop_cleanly();
    let refusal = try_run(&one, &["cluster", "remove-voter", "3"]).unwrap_err();
    assert!(refusal.contains("would be no majority"), "{refusal}");
}

#[test]
fn a_removed_voter_no_longer_fails_the_sync_check() {
    let cluster = ThreeVoters::new();
    cluster.start([1, 2, 3]).into_iter().for_each(Broker::kill);
    recover(&cluster.dir(3), &["--execute"]).unwrap();
    let [three] = cluster.start([3]);
    assert!(three.admin_get("/syncz").1.contains("remove-voter 1"));
    run_ok(&three, &["cluster", "remove-voter", "1"]);
    run_ok(&three, &["cluster", "remove-voter", "2"]);
    wait_in_sync(&[&three]);
}

#[test]
fn the_only_copy_of_the_metadata_is_rebuilt_from_the_partitions() {
    for (suffix, setting) in
        [(".log", "num.partitions=1"), (".checkpoint", "metadata.log.max.snapshot.interval.ms=200")]
    {
        let dir = tempfile::tempdir().expect("a directory");
        let broker = Serve::at(dir.path()).set(setting).start();
        run_ok(&broker, &["topic", "create", "orders", "--partitions", "1"]);
        write(&broker, "orders", "first");
        if suffix == ".checkpoint" {
            broker.wait_for_log("a snapshot of the metadata was taken");
        }
        broker.stop_cleanly();
        damage(&dir.path().join("__cluster_metadata-0"), suffix, 70);
        let (_, output) = Serve::at(dir.path()).start_and_fail();
        assert!(output.contains("`highwater cluster recover-quorum --data-dir"), "{output}");
        let report = recover(dir.path(), &["--execute"]).unwrap();
        // The snapshot may not have truncated the log yet, in which case nothing needs rebuilding.
        assert!(report.contains("rebuilt from their logs: orders") || suffix == ".checkpoint", "{report}");
        let broker = Serve::at(dir.path()).start();
        write(&broker, "orders", "second");
        wait_for_records(&broker, "orders", "first\nsecond\n");
    }
}

#[test]
fn a_controller_rewrites_its_damaged_snapshot_for_a_new_node() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).set("metadata.log.max.snapshot.interval.ms=200").start();
    one.wait_for_log("a snapshot of the metadata was taken");
    damage(&dirs[0].path().join("__cluster_metadata-0"), ".checkpoint", 70);
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let two =
        Serve::at(dirs[1].path()).args(["--node-id", "2", "--initial-controllers", &controllers]).start();
    assert_eq!(two.ready_value("cluster_id"), one.ready_value("cluster_id"));
}

#[test]
fn every_node_fails_the_sync_probe_while_a_voter_is_down() {
    let cluster = ThreeVoters::new();
    // Without a partition, only the active controller could notice the missing node by itself.
    let [one, two, three] = cluster.start([1, 2, 3]);
    wait_in_sync(&[&one, &two, &three]);
    three.kill();
    Retry::within(TEST_TIMEOUT).run(|| {
        [&one, &two].iter().try_for_each(|node| {
            let (status, reason) = node.admin_get("/syncz");
            ensure(status == 503 && reason.contains("lacks the vote of node 3"), || reason)
        })
    });
}

#[test]
fn the_list_of_nodes_shows_how_stopped_nodes_affect_the_cluster() {
    let cluster = ThreeVoters::new();
    let mut nodes = [cluster.serve(1), cluster.serve(2), cluster.serve(3).set("min.insync.replicas=3")]
        .map(|it| it.spawn());
    nodes.iter_mut().for_each(Broker::wait_ready);
    let [one, _two, three] = nodes;
    run_ok(&one, &["cluster", "drain", "3"]);
    three.kill();
    wait_for_output(&one, &["cluster", "nodes"], |output| {
        output.contains("fenced")
            && output.contains("node 3 is drained")
            && output.contains("node 3: it was started with min.insync.replicas=3")
    });
}

fn quorum_epoch(node: &Broker) -> i64 {
    let quorum = wait_for_output(node, &["cluster", "quorum", "--json"], |_| true);
    serde_json::from_str::<serde_json::Value>(&quorum).unwrap()["epoch"].as_i64().expect("an epoch")
}

#[test]
fn a_node_from_a_forked_history_joins_a_recovered_quorum_only_with_an_empty_directory() {
    let cluster = ThreeVoters::new();
    let nodes = cluster.start([1, 2, 3]);
    run_ok(&nodes[0], &["topic", "create", "orders", "--partitions", "1"]);
    write(&nodes[0], "orders", "base");
    wait_in_sync(&nodes.each_ref());
    nodes.into_iter().for_each(Broker::kill);
    let snapshot = cluster.root.path().join("snapshot");
    copy_directory(&cluster.dir(2), &snapshot);
    let majority = cluster.start([2, 3]);
    let original_epoch = quorum_epoch(&majority[1]);
    majority.into_iter().for_each(Broker::kill);
    fs::remove_dir_all(cluster.dir(2)).unwrap();
    fs::rename(&snapshot, cluster.dir(2)).unwrap();
    let mut forked = cluster.start([1, 2]);
    // Node 3 ignores a leader of an older epoch, and would therefore never compare the histories.
    while quorum_epoch(&forked[0]) < original_epoch {
        forked.into_iter().for_each(Broker::kill);
        forked = cluster.start([1, 2]);
    }
    // If node 3 won an election before it refused a leader, both sides would store evidence against the other.
    let original = cluster.serve(3).set("controller.quorum.election.timeout.ms=600000").spawn();
    let has_observed_fork = |id| cluster.dir(id).join("__cluster_metadata-0/observed-fork").exists();
    Retry::within(TEST_TIMEOUT).run(|| ensure([1, 2].into_iter().all(has_observed_fork), || original.log()));
    let refused_point = cluster.dir(3).join("__cluster_metadata-0/refused-point");
    Retry::within(TEST_TIMEOUT).run(|| ensure(refused_point.exists(), || original.log()));
    Retry::within(TEST_TIMEOUT).run(|| {
        let refusal =
            try_run(&forked[0], &["cluster", "decommission", "3", "--dry-run"]).err().unwrap_or_default();
        ensure(refusal.contains("node 3 is not decommissioned"), || refusal.clone())
    });
    original.kill();
    forked.into_iter().for_each(Broker::kill);
    for id in [1, 2] {
        let refusal = recover(&cluster.dir(id), &["--execute"]).unwrap_err();
        assert!(refusal.contains("node 3 had committed metadata that this node lacks"), "{refusal}");
    }

    recover(&cluster.dir(3), &["--execute"]).unwrap();
    let _three = cluster.start([3]);
    for _ in 0..2 {
        let mut one = cluster.serve(1).spawn();
        assert!(!one.wait_for_exit().success() && one.log().contains("forked history"), "{}", one.log());
    }
    [1, 2].into_iter().for_each(|id| fs::remove_dir_all(cluster.dir(id)).unwrap());
    let [one, _two] = cluster.start([1, 2]);
    wait_for_records(&one, "orders", "base\n");
}

#[test]
fn a_node_whose_recovery_was_abandoned_cannot_take_over_the_cluster() {
    let cluster = ThreeVoters::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["topic", "create", "orders", "--partitions", "1"]);
    write(&one, "orders", "first");
    [one, two, three].into_iter().for_each(Broker::kill);
    for id in [2, 1] {
        recover(&cluster.dir(id), &["--execute"]).unwrap();
    }
    let [one, three] = cluster.start([1, 3]);
    wait_for_output(&one, &["cluster", "quorum"], |output| count_voters(output) == 2);
    write(&one, "orders", "second");
    let mut two = cluster.serve(2).spawn();
    assert!(!two.wait_for_exit().success() && two.log().contains("was recovered, too"), "{}", two.log());

    fs::remove_dir_all(cluster.dir(2).join("__cluster_metadata-0")).expect("the path is writable");
    let [two] = cluster.start([2]);
    wait_in_sync(&[&one, &two, &three]);
    wait_for_records(&two, "orders", "first\nsecond\n");
}

#[test]
fn an_abandoned_recovery_does_not_roll_back_the_quorum_that_has_returned() {
    let cluster = ThreeVoters::new();
    let nodes = cluster.start([1, 2, 3]);
    run_ok(&nodes[0], &["topic", "create", "orders", "--partitions", "1"]);
    write(&nodes[0], "orders", "first");
    nodes.into_iter().for_each(Broker::kill);
    recover(&cluster.dir(3), &["--execute"]).unwrap();
    let [one, two] = cluster.start([1, 2]);
    run_ok(&one, &["topic", "create", "later", "--partitions", "1", "--replication-factor", "2"]);
    write(&one, "later", "second");
    let mut three = cluster.serve(3).spawn();
    assert!(
        !three.wait_for_exit().success() && three.log().contains("old quorum still works"),
        "{}",
        three.log()
    );

    fs::remove_dir_all(cluster.dir(3).join("__cluster_metadata-0")).expect("the path is writable");
    fs::remove_file(cluster.dir(3).join("start-refused")).expect("the node has stored its refusal");
    let [three] = cluster.start([3]);
    wait_in_sync(&[&one, &two, &three]);
    wait_for_records(&three, "orders", "first\n");
    wait_for_records(&three, "later", "second\n");
}

#[test]
fn a_node_joins_a_recovery_at_a_new_address_only_if_its_settings_name_that_address() {
    let mut cluster = ThreeVoters::new();
    let nodes = cluster.start([1, 2, 3]);
    run_ok(&nodes[0], &["topic", "create", "orders", "--partitions", "1"]);
    write(&nodes[0], "orders", "first");
    nodes.into_iter().for_each(Broker::kill);
    recover(&cluster.dir(1), &["--execute"]).unwrap();
    let old_flags = cluster.serve(2);
    let [new_address] = stable_addresses();
    cluster.peers[0] = new_address;
    let _one = cluster.start([1]);

    let two = old_flags.spawn();
    two.wait_for_log("node 1 belongs to a recovered quorum at an unknown address");
    two.kill();
    let [two, _three] = cluster.start([2, 3]);
    wait_for_records(&two, "orders", "first\n");
}

#[test]
fn a_node_follows_no_copies_of_its_voters_and_admits_the_originals_when_they_return() {
    let production = ThreeVoters::new();
    let nodes = production.start([1, 2, 3]);
    run_ok(&nodes[0], &["topic", "create", "orders", "--partitions", "1"]);
    write(&nodes[0], "orders", "first");
    wait_in_sync(&nodes.each_ref());
    nodes.into_iter().for_each(Broker::kill);
    let staging = ThreeVoters::new();
    for id in [1, 2] {
        copy_directory(&production.dir(id), &staging.dir(id));
    }
    let copies = staging.start([1, 2]);
    run_ok(&copies[0], &["topic", "delete", "orders"]);

    let mut three = production.serve(3).spawn();
    three.wait_for_log("is ignored until a voter at a known address confirms its quorum");
    let _originals = production.start([1, 2]);
    three.wait_ready();
    wait_for_records(&three, "orders", "first\n");
}

#[test]
fn an_empty_replica_does_not_lead_if_the_survivor_missed_its_reassignment() {
    let cluster = ThreeVoters::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["topic", "create", "orders", "--partitions", "1", "--replication-factor", "1"]);
    run_ok(&one, &["cluster", "reassign", "orders", "--to", "2,3", "--replication-factor", "2"]);
    write(&one, "orders", "first");
    one.stop_cleanly();
    wait_for_output(
        &three,
        &["cluster", "reassign", "orders", "--to", "3", "--replication-factor", "1"],
        |_| true,
    );
    two.wait_for_log("their replicas were reassigned to other brokers");
    [two, three].into_iter().for_each(Broker::kill);

    recover(&cluster.dir(1), &["--execute"]).unwrap();
    let [one, two] = cluster.start([1, 2]);
    let [three] = cluster.start([3]);
    wait_in_sync(&[&one, &two, &three]);
    wait_for_records(&one, "orders", "first\n");
    assert!(two.admin_get("/metrics").1.contains("highwater_log_damages_total 1"));
}

#[test]
fn the_log_of_a_move_that_the_survivor_missed_returns_for_an_election() {
    let cluster = ThreeVoters::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["topic", "create", "orders", "--partitions", "1", "--replication-factor", "1"]);
    run_ok(&one, &["cluster", "reassign", "orders", "--to", "2"]);
    write(&one, "orders", "first");
    one.stop_cleanly();
    wait_for_output(&three, &["cluster", "reassign", "orders", "--to", "3"], |_| true);
    two.wait_for_log("their replicas were reassigned to other brokers");
    [two, three].into_iter().for_each(Broker::kill);

    recover(&cluster.dir(1), &["--execute"]).unwrap();
    let [one, _two] = cluster.start([1, 2]);
    let _three = cluster.start([3]);
    wait_for_output(&one, &["cluster", "elect", "orders", "--unclean"], |output| {
        output.contains("up to all records")
    });
    run_ok(&one, &["cluster", "reassign", "orders", "--partition", "0", "--to", "3", "--no-wait"]);
    wait_for_output(&one, &["cluster", "elect", "orders", "--unclean", "--execute"], |_| true);
    wait_for_records(&one, "orders", "first\n");
}

#[test]
fn a_killed_leader_reports_the_records_that_an_unclean_election_has_lost() {
    let cluster = ThreeVoters::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["topic", "create", "orders", "--partitions", "1", "--config", "min.insync.replicas=1"]);
    run_ok(&one, &["cluster", "reassign", "orders", "--to", "2,3", "--replication-factor", "2"]);
    write(&one, "orders", "first");
    two.stop_cleanly();
    write(&one, "orders", "overruled");
    three.kill();
    let _two = cluster.start([2]);
    wait_for_output(&one, &["cluster", "elect", "orders", "--unclean", "--execute"], |output| {
        output.contains("LEADER")
    });
    let _three = cluster.start([3]);
    wait_for_output(&one, &["cluster", "nodes"], |output| output.contains(".committed.truncated"));
    let output = run_ok(&one, &["cluster", "decommission", "3"]);
    assert!(output.contains(".committed.truncated") && !output.contains("holds nothing"), "{output}");
}

#[test]
fn a_leader_that_restarts_below_the_minimum_isr_serves_its_committed_records() {
    let cluster = ThreeVoters::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["topic", "create", "orders", "--partitions", "1"]);
    run_ok(&one, &["cluster", "reassign", "orders", "--to", "2,3", "--replication-factor", "2"]);
    run_ok(&one, &["cluster", "drain", "3"]);
    write(&one, "orders", "first");
    three.stop_cleanly();
    two.stop_cleanly();
    let [two] = cluster.start([2]);
    wait_for_records(&two, "orders", "first\n");
}

#[test]
fn wiped_voters_report_the_broker_that_has_the_lost_metadata() {
    let cluster = ThreeVoters::new();
    let voters = cluster.start([1, 2, 3]);
    let controller = format!("1@{}", cluster.peers[0]);
    let serve_four = Serve::at(&cluster.dir(4)).args([
        "--node-id",
        "4",
        "--peer-listen",
        "127.0.0.1:0",
        "--initial-controllers",
        &controller,
    ]);
    // Voters found no cluster while a member of their old one is running.
    serve_four.start().kill();
    // With another cluster id, the handshake could reject node 4 before the histories are compared.
    let cluster_id =
        format!("KAFKA_CLUSTER_ID={}", voters[0].ready_value("cluster_id").expect("a cluster id"));
    voters.into_iter().for_each(Broker::kill);
    (1..=3).for_each(|id| fs::remove_dir_all(cluster.dir(id)).expect("the directory exists"));
    let environment = ["env", "KAFKA_NUM_PARTITIONS=1", &cluster_id];
    let mut voters = [1, 2, 3].map(|id| cluster.serve(id).wrapped_in(&environment).spawn());
    voters.iter_mut().for_each(Broker::wait_ready);
    let _four = serve_four.spawn();
    wait_for_output(&voters[0], &["cluster", "nodes", "--json"], |output| output.contains("history_refused"));
}

#[test]
fn wiped_voters_found_no_cluster_beside_a_running_broker() {
    let cluster = ThreeVoters::new();
    let voters = cluster.start([1, 2, 3]);
    let controller = format!("1@{}", cluster.peers[0]);
    let four = Serve::at(&cluster.dir(4))
        .args(["--node-id", "4", "--peer-listen", "127.0.0.1:0", "--initial-controllers", &controller])
        .start();
    run_ok(&four, &["topic", "create", "orders"]);
    voters.into_iter().for_each(Broker::kill);
    let unmounted = |id| cluster.root.path().join(format!("unmounted-{id}"));
    (1..=3).for_each(|id| fs::rename(cluster.dir(id), unmounted(id)).unwrap());

    let empty = [1, 2, 3].map(|id| cluster.serve(id).spawn());
    empty.iter().for_each(|node| {
        node.wait_for_log("instead of founding one");
    });
    // This query waits for a controller for longer than an election takes.
    let outcome = super::quorum::try_run(&four, &["cluster", "quorum"]);
    assert!(outcome.is_err() && empty.iter().all(|node| !node.log().contains("elected as")), "{outcome:?}");
    empty.into_iter().for_each(Broker::kill);
    for id in 1..=3 {
        fs::remove_dir_all(cluster.dir(id)).unwrap();
        fs::rename(unmounted(id), cluster.dir(id)).unwrap();
    }
    let [one, _two, _three] = cluster.start([1, 2, 3]);
    assert!(run_ok(&one, &["topic", "list"]).contains("orders"));
}

#[test]
fn the_wait_for_replicas_notices_a_node_that_has_just_failed() {
    let cluster = ThreeVoters::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    wait_in_sync(&[&one, &two, &three]);
    three.kill();
    // The wait is shorter than the silence after which a node counts as failed.
    let outcome = super::quorum::try_run(&one, &["cluster", "under-replicated", "--wait", "0"]);
    assert!(outcome.is_err(), "{outcome:?}");
}

#[test]
fn the_only_replica_keeps_its_records_after_a_start_without_its_disk() {
    let cluster = ThreeVoters::new();
    let [one, _two, three] = cluster.start([1, 2, 3]);
    for topic in ["alone", "overruled"] {
        run_ok(&one, &["topic", "create", topic, "--partitions", "1"]);
        run_ok(&one, &["cluster", "reassign", topic, "--to", "3", "--replication-factor", "1"]);
        write(&one, topic, "kept");
    }
    three.stop_cleanly();
    let unmounted = cluster.root.path().join("unmounted");
    fs::rename(cluster.dir(3), &unmounted).expect("the directory exists");
    let empty = cluster.serve(3).start();
    wait_for_output(&empty, &["cluster", "elect", "overruled", "--unclean", "--execute"], |_| true);
    run_ok(&one, &["cluster", "reassign", "overruled", "--to", "1"]);
    empty.stop_cleanly();
    fs::remove_dir_all(cluster.dir(3)).expect("the node has created a directory");
    fs::rename(&unmounted, cluster.dir(3)).expect("the directory exists");
    let three = cluster.serve(3).start();
    wait_for_records(&three, "alone", "kept\n");
    wait_for_output(&three, &["cluster", "strays"], |output| output.contains("overruled"));
}

#[test]
fn two_of_three_killed_nodes_elect_a_leader_with_a_minimum_isr_of_one() {
    let cluster = ThreeVoters { flags: vec!["--set", "highwater.election.wait.ms=0"], ..ThreeVoters::new() };
    let [one, two, three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["topic", "create", "orders", "--partitions", "1", "--config", "min.insync.replicas=1"]);
    write(&one, "orders", "first");
    wait_in_sync(&[&one, &two, &three]);
    [three, two, one].into_iter().for_each(Broker::kill);
    let [one, _two] = cluster.start([1, 2]);
    wait_for_records(&one, "orders", "first\n");
}

#[test]
fn a_second_cluster_in_use_stops_when_the_original_cluster_connects() {
    let cluster = ThreeVoters::new();
    cluster.start([1, 2, 3]).into_iter().for_each(Broker::kill);
    fs::remove_dir_all(cluster.dir(1)).expect("the directory exists");
    let mut founder = Serve::at(&cluster.dir(1)).args(["--peer-listen", &cluster.peers[0]]).start();
    run_ok(&founder, &["topic", "create", "orders", "--partitions", "1"]);
    write(&founder, "orders", "misdirected");
    let _others = cluster.start([2, 3]);
    assert_eq!(founder.wait_for_exit().code(), Some(1));
    assert!(cluster.dir(1).join("start-refused").exists() && cluster.dir(1).join("orders-0").exists());
}

#[test]
fn replace_waits_until_the_new_disk_has_its_replicas() {
    let cluster = ThreeVoters::new();
    let [one, two, _three] = cluster.start([1, 2, 3]);
    run_ok(&one, &["topic", "create", "orders", "--partitions", "1"]);
    write(&one, "orders", "first");
    two.kill();
    fs::remove_dir_all(cluster.dir(2)).expect("the path is writable");
    // The old process stays registered until its session expires.
    let _two = cluster.serve(2).spawn();
    wait_for_output(&one, &["cluster", "replace", "2", "--wait", "60"], |output| {
        output.contains("votes again")
    });
    let segment = fs::read(cluster.dir(2).join("orders-0/00000000000000000000.log"))
        .expect("the node has replicated the log");
    assert!(segment.windows(5).any(|bytes| bytes == b"first"));
}

#[test]
fn a_new_log_keeps_its_records_if_its_topic_id_is_missing_after_a_kill() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Serve::at(dir.path()).start();
    run_ok(&broker, &["topic", "create", "orders", "--partitions", "1"]);
    write(&broker, "orders", "first");
    broker.kill();
    fs::remove_file(dir.path().join("orders-0/partition.metadata")).expect("the file exists");
    wait_for_records(&Serve::at(dir.path()).start(), "orders", "first\n");
}

#[test]
fn the_logged_remedy_recovers_a_sole_replica_with_a_damaged_tail() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Serve::at(dir.path()).start();
    run_ok(&broker, &["topic", "create", "orders", "--partitions", "1"]);
    write(&broker, "orders", "first");
    write(&broker, "orders", "second");
    broker.stop_cleanly();
    let log = dir.path().join("orders-0");
    let bytes = fs::metadata(log.join("00000000000000000000.log")).expect("a segment").len();
    damage(&log, ".log", bytes as usize - 2);
    let broker = Serve::at(dir.path()).start();
    broker.wait_for_log("remove the file recovery-points");
    broker.stop_cleanly();
    fs::remove_file(dir.path().join("recovery-points")).expect("the entry exists");
    let broker = Serve::at(dir.path()).start();
    write(&broker, "orders", "third");
    wait_for_records(&broker, "orders", "first\nthird\n");
}
