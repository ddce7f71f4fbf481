//! Voters that lose their disks or their metadata: one of three, two of three, and the only one.

use super::harness::{Broker, PATIENCE, Serve};
use super::quorum::{done, until, voters};
use crate::launcher::{self, program};
use crate::ports::lasting_addresses;
use crate::retry::{Retry, ensure};
use std::fs;
use std::path::{Path, PathBuf};
use tempfile::TempDir;

/// The directories and addresses of three voters.
struct Three {
    root: TempDir,
    peers: [String; 3],
    /// Further flags of every node.
    flags: Vec<&'static str>,
}

impl Three {
    fn new() -> Self {
        Self {
            root: tempfile::tempdir().expect("a directory"),
            peers: lasting_addresses(),
            flags: Vec::new(),
        }
    }

    fn dir(&self, id: usize) -> PathBuf {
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

    fn start<const N: usize>(&self, ids: [usize; N]) -> [Broker; N] {
        let mut nodes = ids.map(|id| self.serve(id).spawn());
        nodes.iter_mut().for_each(Broker::wait_ready);
        nodes
    }
}

pub(super) fn write(at: &Broker, topic: &str, line: &str) {
    let mut command = program();
    command.args(["produce", topic, "--bootstrap", &at.address().to_string()]);
    launcher::ran(command, format!("{line}\n").as_bytes()).ok();
}

pub(super) fn has_records(at: &Broker, topic: &str, lines: &str) {
    until(at, &["consume", topic, "--from", "earliest"], |said| said == lines);
}

/// Waits until every node says that another may be stopped.
#[track_caller]
fn in_sync(nodes: &[&Broker]) {
    Retry::within(PATIENCE).run(|| {
        nodes.iter().try_for_each(|node| {
            let (status, reason) = node.page("/syncz");
            ensure(status == 200, || reason)
        })
    });
}

/// What `cluster recover-quorum` printed, or why it refused.
fn recover(dir: &Path, flags: &[&str]) -> Result<String, String> {
    let ran = program().args(["cluster", "recover-quorum", "--data-dir"]).arg(dir).args(flags).output();
    let ran = ran.expect("the command starts");
    let text = |bytes| String::from_utf8(bytes).expect("text");
    if ran.status.success() { Ok(text(ran.stdout)) } else { Err(text(ran.stderr)) }
}

/// Dumps the copy that a replica has made of the records that its leader lacked.
fn truncated_records(log_dir: &Path) -> String {
    let mut files = fs::read_dir(log_dir).expect("a directory").flatten().map(|entry| entry.path());
    let copy =
        files.find(|file| file.extension().is_some_and(|it| it == "truncated")).expect("a copy exists");
    let dump = program().args(["log", "dump", "--records"]).arg(copy).output();
    String::from_utf8(dump.expect("the command starts").stdout).expect("text")
}

/// Flips a bit in the newest file of this kind that has content.
fn damage(dir: &Path, ending: &str, at: usize) {
    let files = fs::read_dir(dir).expect("a directory").flatten().map(|entry| entry.path());
    let has_content = |file: &PathBuf| fs::read(file).is_ok_and(|bytes| bytes.iter().any(|byte| *byte != 0));
    let files = files.filter(|file| file.to_string_lossy().ends_with(ending)).filter(has_content);
    let file = files.max().expect("there is such a file");
    let mut bytes = fs::read(&file).expect("it can be read");
    bytes[at] ^= 1;
    fs::write(file, bytes).expect("it can be written");
}

#[test]
fn a_replaced_disk_gets_its_vote_back_before_the_next_node_may_stop() {
    let cluster = Three::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    // No replica is missing in a cluster without topics, so only the vote can hold the next stop back.
    one.kill();
    fs::remove_dir_all(cluster.dir(1)).expect("it is ours");
    let [one] = cluster.start([1]);
    in_sync(&[&one, &two, &three]);
    two.kill();
    until(&three, &["cluster", "nodes"], |said| said.contains("voter 2 is silent"));
    let leader = if done(&one, &["cluster", "quorum"]).contains("leader: node 1") { &one } else { &three };
    let (status, why) = leader.page("/syncz");
    assert!(status == 503 && why.contains("remove-voter 2"), "{why}");
    until(&three, &["topic", "create", "later", "--replication-factor", "2"], |_| true);
}

#[test]
fn a_voter_fetches_damaged_metadata_again_and_keeps_its_partitions() {
    let cluster = Three::new();
    let [one, two, mut three] = cluster.start([1, 2, 3]);
    done(&one, &["topic", "create", "alone", "--partitions", "1", "--replication-factor", "1"]);
    done(&one, &["cluster", "reassign", "alone", "--to", "3"]);
    write(&one, "alone", "only here");
    let metadata = cluster.dir(3).join("__cluster_metadata-0");
    let flip_log = || damage(&metadata, ".log", 70);
    let flip_vote = || damage(&cluster.dir(3), "quorum-state", 7);
    let remove_log = || fs::remove_dir_all(&metadata).expect("it is ours");
    let damages: [&dyn Fn(); 3] = [&flip_log, &flip_vote, &remove_log];
    for damage in damages {
        three.stop_cleanly();
        damage();
        [three] = cluster.start([3]);
        three.says("no vote until");
        in_sync(&[&one, &two, &three]);
        has_records(&one, "alone", "only here\n");
    }
    one.kill();
    until(&two, &["topic", "create", "later", "--replication-factor", "2"], |_| true);
}

#[test]
fn a_lost_quorum_is_recovered_from_the_survivor() {
    let cluster = Three::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    done(&one, &["topic", "create", "orders", "--partitions", "1"]);
    write(&one, "orders", "first");
    in_sync(&[&one, &two, &three]);
    assert!(recover(&cluster.dir(1), &["--execute"]).unwrap_err().contains("stop node 1 first"));
    one.kill();
    assert!(recover(&cluster.dir(1), &["--execute"]).unwrap_err().contains("node 2 of this cluster runs"));

    // The survivor misses a topic. Then node 2 loses its disk, and node 3 is thought lost.
    until(&two, &["cluster", "nodes"], |said| said.contains("fenced"));
    until(&two, &["topic", "create", "missed", "--replication-factor", "2"], |_| true);
    write(&two, "missed", "kept");
    write(&two, "orders", "overruled");
    two.kill();
    three.kill();
    fs::remove_dir_all(cluster.dir(2)).expect("it is ours");
    let mut two = cluster.serve(2).spawn();
    let plan = recover(&cluster.dir(1), &[]).unwrap();
    assert!(plan.contains("What may be lost") && plan.contains("Nothing was changed"), "{plan}");
    assert!(recover(&cluster.dir(1), &["--execute"]).unwrap().contains("is the only voter now"));
    assert!(recover(&cluster.dir(1), &["--execute"]).unwrap().contains("nothing to recover"));

    let one = cluster.serve(1).set("highwater.election.wait.ms=0").start();
    two.wait_ready();
    has_records(&one, "orders", "first\n");
    let [three] = cluster.start([3]);
    in_sync(&[&one, &two, &three]);
    assert!(truncated_records(&cluster.dir(3).join("orders-0")).contains("overruled"));
    assert_eq!(voters(&done(&one, &["cluster", "quorum"])), 3);
    three.says("its records are kept");
    done(&one, &["cluster", "reassign", "orders", "--to", "1,2", "--replication-factor", "2"]);
    three.says("moved a copy of truncated records");
    assert!(truncated_records(&cluster.dir(3)).contains("overruled"));
    done(&one, &["cluster", "reassign", "orders", "--to", "1,2,3", "--replication-factor", "3"]);
    one.kill();
    write(&three, "orders", "second");
    has_records(&two, "orders", "first\nsecond\n");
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
    let cluster = Three { flags: flags.clone(), ..Three::new() };
    let [one, two, three] = cluster.start([1, 2, 3]);
    let controllers =
        Vec::from_iter((1..).zip(&cluster.peers).map(|(id, peer)| format!("{id}@{peer}"))).join(",");
    let four = Serve::at(&cluster.dir(4))
        .args(["--node-id", "4", "--peer-listen", "127.0.0.1:0", "--initial-controllers", &controllers])
        .set("process.roles=broker")
        .args(flags)
        .start();
    // Node 1 learns of this topic after it has learned of broker 4.
    done(&one, &["topic", "create", "known", "--partitions", "1"]);
    one.stop_cleanly();
    until(&two, &["topic", "create", "missed", "--partitions", "1", "--replication-factor", "1"], |_| true);
    done(&two, &["cluster", "reassign", "missed", "--to", "4"]);
    until(&four, &["topic", "list"], |topics| topics.contains("missed"));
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
    has_records(&one, "missed", "kept\n");
}

#[test]
fn a_voter_that_is_gone_for_good_is_not_waited_for_after_its_removal() {
    let cluster = Three::new();
    cluster.start([1, 2, 3]).into_iter().for_each(Broker::kill);
    recover(&cluster.dir(3), &["--execute"]).unwrap();
    let [three] = cluster.start([3]);
    assert!(three.page("/syncz").1.contains("remove-voter 1"));
    done(&three, &["cluster", "remove-voter", "1"]);
    done(&three, &["cluster", "remove-voter", "2"]);
    in_sync(&[&three]);
}

#[test]
fn the_only_copy_of_the_metadata_is_rebuilt_from_the_partitions() {
    for (ending, setting) in
        [(".log", "num.partitions=1"), (".checkpoint", "metadata.log.max.snapshot.interval.ms=200")]
    {
        let dir = tempfile::tempdir().expect("a directory");
        let broker = Serve::at(dir.path()).set(setting).start();
        done(&broker, &["topic", "create", "orders", "--partitions", "1"]);
        write(&broker, "orders", "first");
        if ending == ".checkpoint" {
            broker.says("a snapshot of the metadata was taken");
        }
        broker.stop_cleanly();
        damage(&dir.path().join("__cluster_metadata-0"), ending, 70);
        let (_, said) = Serve::at(dir.path()).refused();
        assert!(said.contains("`highwater cluster recover-quorum --data-dir"), "{said}");
        let told = recover(dir.path(), &["--execute"]).unwrap();
        // Behind a snapshot, the log may still be there from its beginning.
        assert!(told.contains("rebuilt from their logs: orders") || ending == ".checkpoint", "{told}");
        let broker = Serve::at(dir.path()).start();
        write(&broker, "orders", "second");
        has_records(&broker, "orders", "first\nsecond\n");
    }
}

#[test]
fn a_controller_writes_its_damaged_snapshot_anew_for_a_new_node() {
    let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let one = Serve::at(dirs[0].path()).set("metadata.log.max.snapshot.interval.ms=200").start();
    one.says("a snapshot of the metadata was taken");
    damage(&dirs[0].path().join("__cluster_metadata-0"), ".checkpoint", 70);
    let controllers = format!("1@{}", one.told("peer").expect("a peer listener"));
    let two =
        Serve::at(dirs[1].path()).args(["--node-id", "2", "--initial-controllers", &controllers]).start();
    assert_eq!(two.told("cluster_id"), one.told("cluster_id"));
}

#[test]
fn a_node_whose_recovery_was_abandoned_does_not_overthrow_the_cluster() {
    let cluster = Three::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    done(&one, &["topic", "create", "orders", "--partitions", "1"]);
    write(&one, "orders", "first");
    [one, two, three].into_iter().for_each(Broker::kill);
    for id in [2, 1] {
        recover(&cluster.dir(id), &["--execute"]).unwrap();
    }
    let [one, three] = cluster.start([1, 3]);
    until(&one, &["cluster", "quorum"], |said| voters(said) == 2);
    write(&one, "orders", "second");
    let mut two = cluster.serve(2).spawn();
    assert!(!two.wait_end().success() && two.log().contains("was recovered, too"), "{}", two.log());

    fs::remove_dir_all(cluster.dir(2).join("__cluster_metadata-0")).expect("it is ours");
    let [two] = cluster.start([2]);
    in_sync(&[&one, &two, &three]);
    has_records(&two, "orders", "first\nsecond\n");
}

#[test]
fn a_replica_that_was_moved_away_behind_the_survivors_back_does_not_lead_empty() {
    let cluster = Three::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    done(&one, &["topic", "create", "orders", "--partitions", "1", "--replication-factor", "1"]);
    done(&one, &["cluster", "reassign", "orders", "--to", "2,3", "--replication-factor", "2"]);
    write(&one, "orders", "first");
    one.stop_cleanly();
    until(&three, &["cluster", "reassign", "orders", "--to", "3", "--replication-factor", "1"], |_| true);
    two.says("their replicas were reassigned to other brokers");
    [two, three].into_iter().for_each(Broker::kill);

    recover(&cluster.dir(1), &["--execute"]).unwrap();
    let [one, two] = cluster.start([1, 2]);
    let [three] = cluster.start([3]);
    in_sync(&[&one, &two, &three]);
    has_records(&one, "orders", "first\n");
    assert!(two.page("/metrics").1.contains("highwater_log_damages_total 1"));
}

#[test]
fn a_leader_that_restarts_below_the_minimum_isr_serves_its_committed_records() {
    let cluster = Three::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    done(&one, &["topic", "create", "orders", "--partitions", "1"]);
    done(&one, &["cluster", "reassign", "orders", "--to", "2,3", "--replication-factor", "2"]);
    done(&one, &["cluster", "drain", "3"]);
    write(&one, "orders", "first");
    three.stop_cleanly();
    two.stop_cleanly();
    let [two] = cluster.start([2]);
    has_records(&two, "orders", "first\n");
}

#[test]
fn wiped_voters_report_the_broker_that_has_the_lost_metadata() {
    let cluster = Three::new();
    let voters = cluster.start([1, 2, 3]);
    let controller = format!("1@{}", cluster.peers[0]);
    let _four = Serve::at(&cluster.dir(4))
        .args(["--node-id", "4", "--peer-listen", "127.0.0.1:0", "--initial-controllers", &controller])
        .start();
    // With another cluster id, the handshake could reject node 4 before the histories are compared.
    let cluster_id = format!("KAFKA_CLUSTER_ID={}", voters[0].told("cluster_id").expect("a cluster id"));
    voters.into_iter().for_each(Broker::kill);
    (1..=3).for_each(|id| fs::remove_dir_all(cluster.dir(id)).expect("the directory exists"));
    let environment = ["env", "KAFKA_NUM_PARTITIONS=1", &cluster_id];
    let mut voters = [1, 2, 3].map(|id| cluster.serve(id).under(&environment).spawn());
    voters.iter_mut().for_each(Broker::wait_ready);
    until(&voters[0], &["cluster", "nodes", "--json"], |output| output.contains("history_refused"));
}

#[test]
fn the_wait_for_replicas_notices_a_node_that_has_just_failed() {
    let cluster = Three::new();
    let [one, two, three] = cluster.start([1, 2, 3]);
    in_sync(&[&one, &two, &three]);
    three.kill();
    // The wait is shorter than the silence after which a node counts as failed.
    let outcome = super::quorum::cli(&one, &["cluster", "under-replicated", "--wait", "0"]);
    assert!(outcome.is_err(), "{outcome:?}");
}

#[test]
fn the_only_replica_keeps_its_records_after_a_start_without_its_disk() {
    let cluster = Three::new();
    let [one, _two, three] = cluster.start([1, 2, 3]);
    for topic in ["alone", "overruled"] {
        done(&one, &["topic", "create", topic, "--partitions", "1"]);
        done(&one, &["cluster", "reassign", topic, "--to", "3", "--replication-factor", "1"]);
        write(&one, topic, "kept");
    }
    three.stop_cleanly();
    let unmounted = cluster.root.path().join("unmounted");
    fs::rename(cluster.dir(3), &unmounted).expect("the directory exists");
    let empty = cluster.serve(3).start();
    until(&empty, &["cluster", "elect", "overruled", "--unclean", "--execute"], |_| true);
    done(&one, &["cluster", "reassign", "overruled", "--to", "1"]);
    empty.stop_cleanly();
    fs::remove_dir_all(cluster.dir(3)).expect("the node has created a directory");
    fs::rename(&unmounted, cluster.dir(3)).expect("the directory exists");
    let three = cluster.serve(3).start();
    has_records(&three, "alone", "kept\n");
    until(&three, &["cluster", "strays"], |output| output.contains("overruled"));
}

#[test]
fn two_of_three_killed_nodes_elect_a_leader_with_a_minimum_isr_of_one() {
    let cluster = Three { flags: vec!["--set", "highwater.election.wait.ms=0"], ..Three::new() };
    let [one, two, three] = cluster.start([1, 2, 3]);
    done(&one, &["topic", "create", "orders", "--partitions", "1", "--config", "min.insync.replicas=1"]);
    write(&one, "orders", "first");
    in_sync(&[&one, &two, &three]);
    [three, two, one].into_iter().for_each(Broker::kill);
    let [one, _two] = cluster.start([1, 2]);
    has_records(&one, "orders", "first\n");
}

#[test]
fn a_second_cluster_that_clients_already_use_stops_when_the_first_one_calls() {
    let cluster = Three::new();
    cluster.start([1, 2, 3]).into_iter().for_each(Broker::kill);
    fs::remove_dir_all(cluster.dir(1)).expect("the directory exists");
    let mut founder = Serve::at(&cluster.dir(1)).args(["--peer-listen", &cluster.peers[0]]).start();
    done(&founder, &["topic", "create", "orders", "--partitions", "1"]);
    write(&founder, "orders", "misdirected");
    let _others = cluster.start([2, 3]);
    assert_eq!(founder.wait_end().code(), Some(1));
    assert!(cluster.dir(1).join("start-refused").exists() && cluster.dir(1).join("orders-0").exists());
}

#[test]
fn replace_waits_until_the_new_disk_has_its_replicas() {
    let cluster = Three::new();
    let [one, two, _three] = cluster.start([1, 2, 3]);
    done(&one, &["topic", "create", "orders", "--partitions", "1"]);
    write(&one, "orders", "first");
    two.kill();
    fs::remove_dir_all(cluster.dir(2)).expect("it is ours");
    // The controller counts on the old process until its session ends.
    let _two = cluster.serve(2).spawn();
    until(&one, &["cluster", "replace", "2", "--wait", "60"], |said| said.contains("votes again"));
    let segment = fs::read(cluster.dir(2).join("orders-0/00000000000000000000.log")).expect("it has the log");
    assert!(segment.windows(5).any(|bytes| bytes == b"first"));
}

#[test]
fn a_young_log_keeps_its_records_if_its_topic_id_is_missing_after_a_kill() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Serve::at(dir.path()).start();
    done(&broker, &["topic", "create", "orders", "--partitions", "1"]);
    write(&broker, "orders", "first");
    broker.kill();
    fs::remove_file(dir.path().join("orders-0/partition.metadata")).expect("the file exists");
    has_records(&Serve::at(dir.path()).start(), "orders", "first\n");
}

#[test]
fn the_only_replica_with_a_damaged_end_names_a_way_out_that_works() {
    let dir = tempfile::tempdir().expect("a directory");
    let broker = Serve::at(dir.path()).start();
    done(&broker, &["topic", "create", "orders", "--partitions", "1"]);
    write(&broker, "orders", "first");
    write(&broker, "orders", "second");
    broker.stop_cleanly();
    let log = dir.path().join("orders-0");
    let bytes = fs::metadata(log.join("00000000000000000000.log")).expect("a segment").len();
    damage(&log, ".log", bytes as usize - 2);
    let broker = Serve::at(dir.path()).start();
    broker.says("remove the file recovery-points");
    broker.stop_cleanly();
    fs::remove_file(dir.path().join("recovery-points")).expect("it is there");
    let broker = Serve::at(dir.path()).start();
    write(&broker, "orders", "third");
    has_records(&broker, "orders", "first\nthird\n");
}
