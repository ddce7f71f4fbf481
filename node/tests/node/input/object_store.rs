//! The settings of the object store, right and wrong, at a node's start and while it runs.

use super::harness::{Broker, command, ran, run_words};
use crate::broker::harness::PATIENCE;
use crate::launcher::Server;
use crate::retry::Retry;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use tempfile::tempdir;

const URL: &str = "highwater.tiering.url";
const TIERED: &str = "topic create orders --config remote.storage.enable=true";
/// Nothing listens there.
const AWAY: [&str; 4] = [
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
fn wait_until(what: &str, is_so: impl Fn() -> bool) {
    Retry::within(Duration::from_secs(60)).interval_ms(20).until(what, is_so);
}

fn copy(from: &Path, to: &Path) {
    // It may fail on a file that the node has just moved; the caller copies again.
    Command::new("cp").arg("-R").arg(from.join(".")).arg(to).output().expect("cp runs");
}

#[test]
fn a_store_that_refuses_ends_the_start_and_one_that_is_away_does_not() {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let start =
        |setting: &str| run_words(&["serve", "--ephemeral", "--listen", "127.0.0.1:0", "--set", setting]);
    start(&url(file.path())).tells(2, &["the object store cannot be used", "Not a directory"]);
    start("highwater.tiering.url=records").tells(2, &["s3://BUCKET/PREFIX"]);
    start("remote.log.storage.system.enable=true").tells(2, &["set highwater.tiering.url"]);

    broker_with(&AWAY).run(TIERED).ok();
}

#[test]
fn a_change_is_tried_before_it_is_made() {
    let dir = tempdir().expect("a directory");
    let broker = broker_with(&[]);
    broker.run(TIERED).tells(1, &["set highwater.tiering.url"]);

    let refused = broker.run_words(&[&["config", "set", "--dry-run"], &AWAY[..]].concat(), b"");
    refused.tells(1, &["127.0.0.1:1 cannot be reached"]);
    assert!(!refused.err.contains("hunter2"), "{}", refused.err);
    let file = broker.file("file", b"");
    broker.run_words(&["config", "set", &url(Path::new(&file))], b"").tells(1, &["Not a directory"]);
    broker.run(TIERED).tells(1, &["set highwater.tiering.url"]);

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
    wait_until("the second knows it", || second.run(&format!("{TIERED} --dry-run")).code != Some(0));
    second.run(TIERED).tells(1, &["belongs to another cluster", "highwater restore"]);
    second.run("topic create plain").ok();
    second
        .run("config set remote.storage.enable=true --topic plain")
        .tells(1, &["belongs to another cluster"]);

    let third = broker_with(&[]);
    third.run_words(&["config", "set", "--dry-run", &store], b"").ok();
    third.run("topic create plain").ok();
    third.run_words(&["config", "set", &store], b"").tells(1, &["belongs to another cluster"]);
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
    change(&[]).tells(1, &["lacks objects", "claims/0000"]);

    fs::create_dir_all(&new).expect("it is ours");
    copy(&old.join("claims"), &new.join("claims"));
    change(&[]).tells(1, &["lacks objects", ".list"]);
    wait_until("the copy is taken", || {
        copy(&old, &new);
        change(&[]).code == Some(0)
    });
}

#[test]
fn a_node_with_data_ends_only_for_a_malformed_url_and_only_if_the_cluster_has_no_newer_one() {
    let dir = tempdir().expect("a directory");
    let file = tempfile::NamedTempFile::new().expect("a file");
    let serve = |store: &Path| {
        let mut serve =
            command(&["serve", "--listen", "127.0.0.1:0", "--admin", "none", "--set", &url(store)]);
        serve.arg("--data-dir").arg(dir.path().join("data"));
        serve
    };
    // Runs one command against a node, if it gets ready.
    let while_serving = |store: &Path, words: &[&str]| {
        let node = Server::start(&mut serve(store), PATIENCE);
        run_words(&[words, &["--bootstrap", &node.address().to_string()]].concat()).ok();
    };
    let store = dir.path().join("store");
    while_serving(&store, &["topic", "list"]);
    while_serving(file.path(), &["topic", "list"]);
    let malformed = Path::new("records");
    ran(serve(malformed), b"").tells(2, &["the object store cannot be used"]);

    while_serving(&store, &["config", "set", &url(&store)]);
    while_serving(malformed, &["topic", "list"]);
}
