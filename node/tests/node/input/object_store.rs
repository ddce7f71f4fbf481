//! Validation of object store settings, at startup and on dynamic changes.

use super::harness::{Broker, command, run_to_exit, run_words};
use crate::broker::harness::TEST_TIMEOUT;
use crate::launcher::Server;
use crate::retry::Retry;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tempfile::tempdir;

const URL: &str = "highwater.tiering.url";
const TIERED: &str = "topic create orders --config remote.storage.enable=true";
/// Settings of a store whose endpoint accepts no connections.
const UNREACHABLE_STORE: [&str; 4] = [
    "highwater.tiering.url=s3://records",
    "highwater.tiering.endpoint=http://127.0.0.1:1",
    "highwater.tiering.access.key.id=ours",
    "highwater.tiering.secret.access.key=hunter2",
];

fn url(store: &Path) -> String {
    format!("{URL}={}", store.display())
}

fn broker_with(settings: &[&str]) -> Broker {
    let mut flags = vec!["--listen", "127.0.0.1:0", "--admin", "none"];
    flags.extend(settings.iter().flat_map(|setting| ["--set", setting]));
    Broker::with(&flags, &[])
}

#[track_caller]
fn wait_until(description: &str, condition: impl Fn() -> bool) {
    Retry::within(Duration::from_secs(60)).interval_ms(20).until(description, condition);
}

fn copy(from: &Path, to: &Path) {
    // `cp` may fail on a file that the node has just renamed; the caller retries.
    Command::new("cp").arg("-R").arg(from.join(".")).arg(to).output().expect("cp runs");
}

#[test]
fn an_unusable_store_fails_startup_but_an_unreachable_one_does_not() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let start =
        |setting: &str| run_words(&["serve", "--ephemeral", "--listen", "127.0.0.1:0", "--set", setting]);
    start(&url(file.path())).assert_exit(2, &["the object store cannot be used", "Not a directory"]);
    start("highwater.tiering.url=records").assert_exit(2, &["s3://BUCKET/PREFIX"]);
    start("remote.log.storage.system.enable=true").assert_exit(2, &["set highwater.tiering.url"]);

    broker_with(&UNREACHABLE_STORE).run(TIERED).ok();
}

#[test]
fn a_store_change_is_validated_before_it_is_applied() {
    let dir = tempdir().expect("a directory");
    let broker = broker_with(&[]);
    broker.run(TIERED).assert_exit(1, &["set highwater.tiering.url"]);

    let refused = broker.run_words(&[&["config", "set", "--dry-run"], &UNREACHABLE_STORE[..]].concat(), b"");
    refused.assert_exit(1, &["127.0.0.1:1 cannot be reached"]);
    assert!(!refused.err.contains("hunter2"), "{}", refused.err);
    let file = broker.file("file", b"");
    broker.run_words(&["config", "set", &url(Path::new(&file))], b"").assert_exit(1, &["Not a directory"]);
    broker.run(TIERED).assert_exit(1, &["set highwater.tiering.url"]);

    broker.run_words(&["config", "set", &url(dir.path())], b"").ok();
    broker.run(TIERED).ok();
}

#[test]
fn a_second_cluster_gets_no_tiered_topic_from_the_same_store() {
    let dir = tempdir().expect("a directory");
    let store = url(dir.path());
    let _first = broker_with(&[&store]);
    wait_until("the store is claimed", || dir.path().join("claims/0000").exists());

    let second = broker_with(&[&store]);
    wait_until("the second cluster sees the ownership marker", || {
        second.run(&format!("{TIERED} --dry-run")).code != Some(0)
    });
    second.run(TIERED).assert_exit(1, &["belongs to another cluster", "highwater restore"]);
    second.run("topic create plain").ok();
    second
        .run("config set remote.storage.enable=true --topic plain")
        .assert_exit(1, &["belongs to another cluster"]);

    let third = broker_with(&[]);
    third.run_words(&["config", "set", "--dry-run", &store], b"").ok();
    third.run("topic create plain").ok();
    third.run_words(&["config", "set", &store], b"").assert_exit(1, &["belongs to another cluster"]);
}

#[test]
fn a_store_with_only_foreign_records_gets_no_tiered_topic() {
    let [original, partial] = [(); 2].map(|()| tempdir().expect("a directory"));
    let first = broker_with(&[&url(original.path()), "highwater.tiering.backup=true"]);
    first.run(TIERED).ok();
    first.run_with("produce orders", b"one\n").ok();
    wait_until("the record is uploaded", || first.run("backup now").code == Some(0));
    drop(first);
    let records = partial.path().join("topics");
    copy(&original.path().join("topics"), &records);

    let second = broker_with(&[&url(partial.path())]);
    wait_until("the second cluster sees the records", || {
        second.run(&format!("{TIERED} --dry-run")).code != Some(0)
    });
    second.run(TIERED).assert_exit(1, &["records of another cluster", "another prefix"]);
    fs::remove_dir_all(records).expect("the directory is writable");
    wait_until("the empty store is accepted", || second.run(TIERED).code == Some(0));
}

#[test]
fn a_cluster_moves_only_to_a_store_that_has_its_objects() {
    let dir = tempdir().expect("a directory");
    let [old, new] = ["old", "new"].map(|name| dir.path().join(name));
    let quick = ["highwater.tiering.interval.ms=1", "remote.log.manager.task.interval.ms=20"];
    let broker = broker_with(&[&url(&old), quick[0], quick[1]]);
    broker.run(TIERED).ok();
    broker.run_with("produce orders", b"one\n").ok();
    let change = |flags: &[&str]| broker.run_words(&[&["config", "set", &url(&new)], flags].concat(), b"");
    wait_until("a record is uploaded", || change(&["--dry-run"]).code != Some(0));
    change(&[]).assert_exit(1, &["lacks objects", "claims/0000"]);

    fs::create_dir_all(&new).expect("the directory is writable");
    copy(&old.join("claims"), &new.join("claims"));
    change(&[]).assert_exit(1, &["lacks objects", ".list"]);
    wait_until("the copied store is accepted", || {
        copy(&old, &new);
        change(&[]).code == Some(0)
    });
}

#[test]
fn a_node_with_data_fails_startup_only_for_a_malformed_url_without_a_dynamic_override() {
    let dir = tempdir().expect("a directory");
    let file = tempfile::NamedTempFile::new().expect("a file");
    let serve = |store: &Path| {
        let mut serve =
            command(&["serve", "--listen", "127.0.0.1:0", "--admin", "none", "--set", &url(store)]);
        serve.arg("--data-dir").arg(dir.path().join("data"));
        serve
    };
    // Starts a node, which must become ready, and runs one command against it.
    let while_serving = |store: &Path, args: &[&str]| {
        let node = Server::start(&mut serve(store), TEST_TIMEOUT);
        run_words(&[args, &["--bootstrap", &node.address().to_string()]].concat()).ok();
    };
    let store = dir.path().join("store");
    while_serving(&store, &["topic", "list"]);
    while_serving(file.path(), &["topic", "list"]);
    let malformed = Path::new("records");
    run_to_exit(serve(malformed), b"").assert_exit(2, &["the object store cannot be used"]);

    while_serving(&store, &["config", "set", &url(&store)]);
    while_serving(malformed, &["topic", "list"]);
}
