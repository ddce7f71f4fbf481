//! Object store ownership, metadata backups and garbage collection, and how a node reports them.

use super::client::Client;
use super::harness::{Broker, Serve, TEST_TIMEOUT};
use super::quorum::{run_ok, try_run, wait_for_output};
use crate::launcher::program;
use crate::retry::Retry;
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// A node with the store `root/store`, and its data in `root/{data}`.
fn serve(root: &Path, data: &str) -> Serve {
    Serve::at(&root.join(data))
        .args(["--admin", "127.0.0.1:0"])
        .set(&format!("highwater.tiering.url=file://{}", root.join("store").display()))
        .set("highwater.tiering.interval.ms=50")
        .set("highwater.tiering.metadata.interval.ms=50")
        .set("highwater.tiering.delete.delay.ms=0")
        .set("remote.log.manager.task.retry.backoff.max.ms=500")
}

#[track_caller]
fn wait_until(description: &str, condition: impl Fn() -> bool) {
    Retry::within(TEST_TIMEOUT).until(description, condition);
}

fn metric(broker: &Broker, series: &str) -> Option<f64> {
    let (_, page) = broker.admin_get("/metrics");
    page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

/// Returns the `object_store` field of partition 0 from `topic describe --json`.
fn store_status(broker: &Broker, topic: &str) -> Value {
    let output = wait_for_output(broker, &["topic", "describe", topic, "--json"], |_| true);
    let all: Value = serde_json::from_str(&output).unwrap();
    all["topics"][0]["partitions"][0]["object_store"].clone()
}

fn files_below(dir: &Path) -> usize {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| if entry.path().is_dir() { files_below(&entry.path()) } else { 1 }).sum()
}

async fn with_one_upload(broker: &Broker) -> Client {
    let client = Client::connect(broker.address()).await;
    // The client's records are years old.
    client.create_topic("words", 1, &[("remote.storage.enable", "true"), ("retention.ms", "-1")]).await;
    client.append("words", 0, &[b"one", b"two"]).await.unwrap();
    wait_until("the records are uploaded", || store_status(broker, "words")["store_end_offset"] == 2);
    client
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_store_outage_and_its_recovery_are_reported() {
    let root = tempfile::tempdir().unwrap();
    let broker = serve(root.path(), "data").start();
    let client = with_one_upload(&broker).await;
    client.create_topic("plain", 1, &[]).await;
    assert_eq!(store_status(&broker, "plain"), Value::Null);
    let text = broker.command("topic describe words");
    assert!(text.contains("IN THE STORE") && text.matches("0-1").count() >= 2, "{text}");
    wait_until("the stored bytes are counted", || {
        metric(&broker, "highwater_store_bytes{topic=\"words\"}") > Some(0.0)
    });

    fs::rename(root.path().join("store"), root.path().join("away")).unwrap();
    client.append("words", 0, &[b"three"]).await.unwrap();
    wait_until("the lag grows", || {
        metric(&broker, "highwater_store_upload_lag_seconds{topic=\"words\"}") > Some(1.0)
    });
    wait_until("the failure gauge is set", || metric(&broker, "highwater_store_failing") == Some(1.0));
    assert!(store_status(&broker, "words")["upload_lag_bytes"].as_u64() > Some(0));
    wait_for_output(&broker, &["cluster", "nodes"], |text| {
        text.contains("node 1: the object store has failed")
    });
    assert_eq!(broker.admin_get("/readyz").0, 200);

    fs::rename(root.path().join("away"), root.path().join("store")).unwrap();
    broker.wait_for_log("the object store works again");
    wait_until("all records are uploaded", || store_status(&broker, "words")["store_end_offset"] == 3);
    wait_until("the backup is current", || {
        metric(&broker, "highwater_store_backup_lag_seconds") == Some(0.0)
    });

    broker.command("topic delete words");
    wait_until("the topic's objects are gone", || files_below(&root.path().join("store/topics")) == 0);
    wait_until("one backup is left", || files_below(&root.path().join("store/metadata")) == 1);
    let log = broker.stop_cleanly();
    assert_eq!(log.matches("the object store fails").count(), 1, "{log}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_new_cluster_with_the_old_id_does_not_modify_the_store() {
    const ID: &str = "MkU3OEVBNTcwNTJENDM2Qg";
    let root = tempfile::tempdir().unwrap();
    let start = |data: &str| {
        let mut format = program();
        format.args(["format", "--standalone", "--node-id", "1", "--cluster-id", ID, "--data-dir"]);
        let formatted = format.arg(root.path().join(data)).output().unwrap();
        assert!(formatted.status.success(), "{formatted:?}");
        serve(root.path(), data).set("highwater.tiering.backup=true").start()
    };
    let lost = start("lost");
    with_one_upload(&lost).await;
    lost.stop_cleanly();

    let new = start("new");
    new.wait_for_log(&format!("the object store belongs to another cluster with the id {ID}"));
    let client = Client::connect(new.address()).await;
    client.create_topic("later", 1, &[]).await;
    client.append("later", 0, &[b"one"]).await.unwrap();
    // After this delay, the node would have uploaded objects and collected garbage.
    wait_until("the backup lag grows", || metric(&new, "highwater_store_backup_lag_seconds") > Some(1.5));
    assert_eq!(metric(&new, "highwater_store_owned"), Some(0.0));
    assert_eq!(metric(&new, &format!("highwater_store_generation{{cluster=\"{ID}\"}}")), Some(0.0));
    for operation in ["put", "delete"] {
        let series = format!("highwater_store_requests_total{{operation=\"{operation}\"}}");
        assert_eq!(metric(&new, &series), Some(0.0));
    }
    assert!(new.command("cluster nodes").contains("`highwater restore` takes it over"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_copied_data_directory_deletes_nothing_until_the_operator_confirms_it() {
    const WITHHELD: &str = "highwater_store_deletions_withheld";
    let root = tempfile::tempdir().unwrap();
    let original = serve(root.path(), "original").start();
    with_one_upload(&original).await;
    original.stop_cleanly();
    let restarted = serve(root.path(), "original").start();
    run_ok(&restarted, &["backup", "now"]);
    assert_eq!(metric(&restarted, WITHHELD), Some(0.0));
    restarted.stop_cleanly();
    let mut copying = Command::new("cp");
    assert!(copying.args(["-a", "original", "copy"]).current_dir(&root).status().unwrap().success());

    let topics = root.path().join("store/topics");
    let objects = files_below(&topics);
    let copy = serve(root.path(), "copy").start();
    run_ok(&copy, &["topic", "delete", "words"]);
    run_ok(&copy, &["backup", "now"]);
    // Without a delete delay, garbage collection runs every second.
    tokio::time::sleep(Duration::from_secs(4)).await;
    assert!(objects > 0 && files_below(&topics) >= objects);
    copy.wait_for_log("nothing is deleted from the object store");
    assert_eq!(metric(&copy, WITHHELD), Some(1.0));
    for command in ["backup status --json", "backup reclaim --json"] {
        let output = copy.command(command);
        let report: Value = serde_json::from_str(output.lines().next().unwrap()).unwrap();
        assert_eq!(report["deletions_withheld"], true, "{output}");
    }

    run_ok(&copy, &["backup", "reclaim", "--execute"]);
    run_ok(&copy, &["backup", "now"]);
    wait_until("the topic's objects are gone", || files_below(&topics) == 0);
    assert_eq!(metric(&copy, WITHHELD), Some(0.0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn records_behind_paused_uploads_are_reported() {
    let root = tempfile::tempdir().unwrap();
    let broker = serve(root.path(), "data").start();
    let client = with_one_upload(&broker).await;
    let paused_bytes = || metric(&broker, "highwater_store_upload_paused_bytes{topic=\"words\"}");
    broker.command("topic alter words -c remote.log.copy.disable=true");
    assert_eq!(paused_bytes(), Some(0.0));
    client.append("words", 0, &[b"three"]).await.unwrap();
    wait_until("the paused bytes are counted", || paused_bytes() > Some(0.0));
    run_ok(&broker, &["topic", "create", "other"]);
    assert_eq!(metric(&broker, "highwater_store_upload_paused_bytes{topic=\"other\"}"), None);
    wait_until("the status names the topic", || {
        try_run(&broker, &["backup", "status"]).is_err_and(|error| error.contains("not uploaded: words"))
    });
    broker.command("topic alter words -c remote.log.copy.disable=false");
    wait_until("the uploads resume", || paused_bytes() == Some(0.0));
}

#[test]
fn backup_commands_report_a_broker_that_cannot_upload() {
    let root = tempfile::tempdir().unwrap();
    let controller = serve(root.path(), "one").set("highwater.tiering.backup=true").start();
    wait_for_output(&controller, &["backup", "status"], |_| true);

    let controllers = format!("1@{}", controller.ready_value("peer").unwrap());
    let elsewhere = tempfile::tempdir().unwrap();
    let _misconfigured = serve(elsewhere.path(), "two")
        .args(["--node-id", "2", "--initial-controllers", &controllers])
        .set("highwater.tiering.backup=true")
        .start();
    let assert_reports_fault = |command: &[&str]| {
        Retry::within(TEST_TIMEOUT).run(|| match try_run(&controller, command) {
            Err(error) if error.contains("broker 2 reports: ") => Ok(()),
            other => Err(format!("{other:?}")),
        });
    };
    // The broker leads no partition yet, so the backup itself is complete.
    assert_reports_fault(&["backup", "status"]);

    run_ok(&controller, &["topic", "create", "words", "--partitions", "2", "--replication-factor", "1"]);
    let input = root.path().join("words.txt");
    fs::write(&input, "word\n").unwrap();
    for partition in ["0", "1"] {
        run_ok(
            &controller,
            &["produce", "words", "--partition", partition, "--file", input.to_str().unwrap()],
        );
    }
    assert_reports_fault(&["backup", "now", "--timeout", "3s"]);
}

#[test]
fn a_partition_without_a_leader_does_not_count_as_backed_up() {
    let root = tempfile::tempdir().unwrap();
    let one = serve(root.path(), "one")
        .set("highwater.tiering.backup=true")
        .set("highwater.tiering.delete.delay.ms=86400000")
        .start();
    let controllers = format!("1@{}", one.ready_value("peer").unwrap());
    let two =
        serve(root.path(), "two").args(["--node-id", "2", "--initial-controllers", &controllers]).start();
    run_ok(&one, &["topic", "create", "words", "--partitions", "2", "--replication-factor", "1"]);
    run_ok(&one, &["backup", "now"]);
    two.stop_cleanly();

    let status = try_run(&one, &["backup", "status"]).unwrap_err();
    assert!(status.contains("no leader that responds: words"), "{status}");
    let url = format!("file://{}", root.path().join("store").display());
    let copy = try_run(&one, &["restore", &url, "--topic", "words", "--as", "copy"]).unwrap_err();
    assert!(copy.contains("the copy may be incomplete"), "{copy}");
    let mut delete = program();
    delete.args(["topic", "delete", "words", "--dry-run", "--bootstrap", &one.address().to_string()]);
    let warning = String::from_utf8(delete.output().unwrap().stderr).unwrap();
    assert!(warning.contains("the backup of words was not checked"), "{warning}");
}
