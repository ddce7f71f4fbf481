//! The metadata quorum over processes: one node that grows to three, and whoever comes back with an empty disk.

use super::client::Client;
use super::harness::{Broker, PATIENCE, Serve};
use crate::launcher::program;
use crate::retry::{Retry, ensure};
use std::path::Path;

pub(crate) fn cli(at: &Broker, words: &[&str]) -> Result<String, String> {
    let mut command = program();
    command.args(words).args(["--bootstrap", &at.address().to_string()]);
    let done = command.output().expect("the command starts");
    let said = String::from_utf8_lossy(&done.stdout).into_owned();
    match done.status.success() {
        true => Ok(said),
        false => Err(format!("{words:?}: {said}{}", String::from_utf8_lossy(&done.stderr))),
    }
}

pub(crate) fn done(at: &Broker, words: &[&str]) -> String {
    cli(at, words).unwrap_or_else(|error| panic!("{error}\n{}", at.log()))
}

/// Asks until the answer is as wanted.
#[track_caller]
pub(crate) fn until(at: &Broker, words: &[&str], is_wanted: impl Fn(&str) -> bool) -> String {
    Retry::within(PATIENCE).run(|| match cli(at, words) {
        Ok(output) if is_wanted(&output) => Ok(output),
        other => Err(format!("{other:?}\n{}", at.log())),
    })
}

/// A node that founds a cluster alone.
fn founder(dir: &Path) -> Serve {
    Serve::at(dir).args(["--peer-listen", "127.0.0.1:0"])
}

/// A node that joins the quorum of another.
fn joining(dir: &Path, id: &str, of: &Broker) -> Serve {
    let controllers = format!("1@{}", of.told("peer").expect("a peer listener"));
    let words = ["--node-id", id, "--peer-listen", "127.0.0.1:0", "--initial-controllers", &controllers];
    Serve::at(dir).args(words)
}

/// Three nodes that vote, the first of which has founded their cluster.
pub(crate) fn three_nodes(dirs: &[tempfile::TempDir; 3]) -> [Broker; 3] {
    let one = Serve::at(dirs[0].path()).start();
    let controllers = format!("1@{}", one.told("peer").expect("a peer listener"));
    let joining = |id: usize| {
        let words = ["--node-id", &id.to_string(), "--initial-controllers", &controllers];
        Serve::at(dirs[id - 1].path()).args(words).start()
    };
    let (two, three) = (joining(2), joining(3));
    done(&one, &["cluster", "add-voter", "2"]);
    done(&one, &["cluster", "add-voter", "3"]);
    until(&three, &["cluster", "quorum"], |said| voters(said) == 3);
    [one, two, three]
}

pub(crate) fn voters(said: &str) -> usize {
    said.lines().filter(|line| line.contains(" voter ") || line.contains(" leader ")).count()
}

#[test]
fn one_node_grows_to_three_and_outlives_the_first() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let one = founder(dirs[0].path()).start();
    done(&one, &["topic", "create", "before", "--partitions", "2"]);
    let two = joining(dirs[1].path(), "2", &one).start();
    let three = joining(dirs[2].path(), "3", &one).start();
    assert_eq!(one.told("cluster_id"), two.told("cluster_id"), "they have learned the cluster's id");

    // Any node passes the request on to the controller.
    done(&two, &["cluster", "add-voter", "2"]);
    done(&three, &["cluster", "add-voter", "3"]);
    let said = until(&three, &["cluster", "quorum"], |said| voters(said) == 3);
    assert!(said.contains("leader: node 1"), "{said}");

    one.kill();
    let said = until(&two, &["cluster", "quorum"], |said| !said.contains("leader: node 1"));
    assert_eq!(voters(&said), 3, "{said}");
    let topics = done(&three, &["topic", "list"]);
    assert!(topics.contains("before"), "{topics}");
    until(&three, &["topic", "create", "after", "--replication-factor", "2"], |_| true);

    // The first comes back with the same arguments as ever, and follows.
    let one = founder(dirs[0].path()).start();
    until(&one, &["topic", "list"], |said| said.contains("before") && said.contains("after"));
    for node in [one, two, three] {
        node.stop_cleanly();
    }
}

/// Waits until a snapshot of the metadata lies on a node's disk.
#[track_caller]
fn snapshot_of(dir: &Path, broker: &Broker) {
    let log = dir.join("__cluster_metadata-0");
    let is_there = || {
        let entries = std::fs::read_dir(&log).expect("the metadata log is there");
        entries.flatten().any(|entry| entry.file_name().to_string_lossy().ends_with(".checkpoint"))
    };
    Retry::within(PATIENCE)
        .interval_ms(20)
        .run(|| ensure(is_there(), || format!("no snapshot is taken\n{}", broker.log())));
}

#[tokio::test]
async fn snapshots_of_the_metadata_come_by_bytes_and_by_age() {
    for setting in
        ["metadata.log.max.record.bytes.between.snapshots=1000", "metadata.log.max.snapshot.interval.ms=1500"]
    {
        let dir = tempfile::tempdir().expect("a directory");
        let broker = Serve::at(dir.path()).set(setting).start();
        done(&broker, &["topic", "create", "riders", "--partitions", "40"]);
        snapshot_of(dir.path(), &broker);
        let (name, value) = setting.split_once('=').expect("a setting");
        let client = Client::connect(broker.address()).await;
        assert_eq!(client.broker_config("1", name).await.as_deref(), Some(value));
        broker.kill();
        let broker = Serve::at(dir.path()).set(setting).start();
        assert!(done(&broker, &["topic", "list"]).contains("riders"));
        let log = broker.stop_cleanly();
        assert!(!log.contains("ERROR"), "{log}");
    }
}

#[test]
fn a_voter_with_an_empty_disk_votes_again_once_it_has_caught_up() {
    let dirs = [(); 4].map(|()| tempfile::tempdir().expect("a directory"));
    let one = founder(dirs[0].path()).start();
    let two = joining(dirs[1].path(), "2", &one).start();
    done(&one, &["cluster", "add-voter", "2"]);
    let three = joining(dirs[2].path(), "3", &one).start();
    done(&one, &["cluster", "add-voter", "3"]);
    three.kill();
    let three = joining(dirs[3].path(), "3", &one).start();
    let properties =
        std::fs::read_to_string(dirs[3].path().join("meta.properties")).expect("it is formatted");
    let new_disk = properties.lines().find_map(|line| line.strip_prefix("directory.id=")).expect("an id");
    let votes = |said: &str| said.lines().any(|line| line.contains(new_disk) && voters(line) == 1);
    assert_eq!(voters(&until(&one, &["cluster", "quorum"], votes)), 3);
    assert_eq!(three.told("cluster_id"), one.told("cluster_id"));
    for node in [one, two, three] {
        node.stop_cleanly();
    }
}
