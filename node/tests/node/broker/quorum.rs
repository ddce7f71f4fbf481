//! The metadata quorum with real processes: growing from one node to three, and rejoining with an empty disk.

use super::client::Client;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::launcher::program;
use crate::retry::{Retry, ensure};
use std::path::Path;

pub(crate) fn try_run(broker: &Broker, args: &[&str]) -> Result<String, String> {
    let mut command = program();
    command.args(args).args(["--bootstrap", &broker.address().to_string()]);
    let result = command.output().expect("the command starts");
    let output = String::from_utf8_lossy(&result.stdout).into_owned();
    match result.status.success() {
        true => Ok(output),
        false => Err(format!("{args:?}: {output}{}", String::from_utf8_lossy(&result.stderr))),
    }
}

pub(crate) fn run_ok(broker: &Broker, args: &[&str]) -> String {
    try_run(broker, args).unwrap_or_else(|error| panic!("{error}\n{}", broker.log()))
}

/// Repeats a command until it succeeds and its output satisfies `is_expected`. Returns that output.
#[track_caller]
pub(crate) fn wait_for_output(broker: &Broker, args: &[&str], is_expected: impl Fn(&str) -> bool) -> String {
    Retry::within(TEST_TIMEOUT).run(|| match try_run(broker, args) {
        Ok(output) if is_expected(&output) => Ok(output),
        other => Err(format!("{other:?}\n{}", broker.log())),
    })
}

/// Configures a node that creates a single-node cluster.
fn founder(dir: &Path) -> Serve {
    Serve::at(dir).args(["--peer-listen", "127.0.0.1:0"])
}

/// Configures a node that joins the cluster of `first_node`.
fn joining(dir: &Path, id: &str, first_node: &Broker) -> Serve {
    let controllers = format!("1@{}", first_node.ready_value("peer").expect("a peer listener"));
    let args = ["--node-id", id, "--peer-listen", "127.0.0.1:0", "--initial-controllers", &controllers];
    Serve::at(dir).args(args)
}

/// Starts three voters. The first one creates the cluster.
pub(crate) fn start_three_voters(dirs: &[tempfile::TempDir; 3]) -> [Broker; 3] {
    let one = Serve::at(dirs[0].path()).start();
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let joining = |id: usize| {
        let args = ["--node-id", &id.to_string(), "--initial-controllers", &controllers];
        Serve::at(dirs[id - 1].path()).args(args).start()
    };
    let (two, three) = (joining(2), joining(3));
    run_ok(&one, &["cluster", "add-voter", "2"]);
    run_ok(&one, &["cluster", "add-voter", "3"]);
    wait_for_output(&three, &["cluster", "quorum"], |output| count_voters(output) == 3);
    [one, two, three]
}

pub(crate) fn count_voters(output: &str) -> usize {
    output.lines().filter(|line| line.contains(" voter ") || line.contains(" leader ")).count()
}

#[test]
fn a_quorum_grows_to_three_voters_and_survives_the_loss_of_the_first() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let one = founder(dirs[0].path()).start();
    run_ok(&one, &["topic", "create", "before", "--partitions", "2"]);
    let two = joining(dirs[1].path(), "2", &one).start();
    let three = joining(dirs[2].path(), "3", &one).start();
    assert_eq!(
        one.ready_value("cluster_id"),
        two.ready_value("cluster_id"),
        "the new node adopts the cluster id"
    );

    // Any node forwards the request to the controller.
    run_ok(&two, &["cluster", "add-voter", "2"]);
    run_ok(&three, &["cluster", "add-voter", "3"]);
    let output = wait_for_output(&three, &["cluster", "quorum"], |output| count_voters(output) == 3);
    assert!(output.contains("leader: node 1"), "{output}");

    one.kill();
    let output = wait_for_output(&two, &["cluster", "quorum"], |output| !output.contains("leader: node 1"));
    assert_eq!(count_voters(&output), 3, "{output}");
    let topics = run_ok(&three, &["topic", "list"]);
    assert!(topics.contains("before"), "{topics}");
    wait_for_output(&three, &["topic", "create", "after", "--replication-factor", "2"], |_| true);

    // Node 1 restarts with its original arguments, and becomes a follower.
    let one = founder(dirs[0].path()).start();
    wait_for_output(&one, &["topic", "list"], |output| output.contains("before") && output.contains("after"));
    for node in [one, two, three] {
        node.stop_cleanly();
    }
}

/// Waits until a node has written a metadata snapshot.
#[track_caller]
fn wait_for_snapshot(dir: &Path, broker: &Broker) {
    let log = dir.join("__cluster_metadata-0");
    let has_snapshot = || {
        let entries = std::fs::read_dir(&log).expect("the metadata log exists");
        entries.flatten().any(|entry| entry.file_name().to_string_lossy().ends_with(".checkpoint"))
    };
    Retry::within(TEST_TIMEOUT)
        .interval_ms(20)
        .run(|| ensure(has_snapshot(), || format!("no snapshot is taken\n{}", broker.log())));
}

#[tokio::test]
async fn metadata_snapshots_are_triggered_by_size_and_by_age() {
    for setting in
        ["metadata.log.max.record.bytes.between.snapshots=1000", "metadata.log.max.snapshot.interval.ms=1500"]
    {
        let dir = tempfile::tempdir().expect("a directory");
        let broker = Serve::at(dir.path()).set(setting).start();
        run_ok(&broker, &["topic", "create", "riders", "--partitions", "40"]);
        wait_for_snapshot(dir.path(), &broker);
        let (name, value) = setting.split_once('=').expect("a setting");
        let client = Client::connect(broker.address()).await;
        assert_eq!(client.broker_config("1", name).await.as_deref(), Some(value));
        broker.kill();
        let broker = Serve::at(dir.path()).set(setting).start();
        assert!(run_ok(&broker, &["topic", "list"]).contains("riders"));
        let log = broker.stop_cleanly();
        assert!(!log.contains("ERROR"), "{log}");
    }
}

#[test]
fn a_voter_with_an_empty_disk_votes_again_once_it_has_caught_up() {
    let dirs = [(); 4].map(|()| tempfile::tempdir().expect("a directory"));
    let one = founder(dirs[0].path()).start();
    let two = joining(dirs[1].path(), "2", &one).start();
    run_ok(&one, &["cluster", "add-voter", "2"]);
    let three = joining(dirs[2].path(), "3", &one).start();
    run_ok(&one, &["cluster", "add-voter", "3"]);
    three.kill();
    let three = joining(dirs[3].path(), "3", &one).start();
    let properties =
        std::fs::read_to_string(dirs[3].path().join("meta.properties")).expect("the directory is formatted");
    let new_disk = properties.lines().find_map(|line| line.strip_prefix("directory.id=")).expect("an id");
    let is_voter =
        |output: &str| output.lines().any(|line| line.contains(new_disk) && count_voters(line) == 1);
    assert_eq!(count_voters(&wait_for_output(&one, &["cluster", "quorum"], is_voter)), 3);
    assert_eq!(three.ready_value("cluster_id"), one.ready_value("cluster_id"));
    for node in [one, two, three] {
        node.stop_cleanly();
    }
}
