//! A mirror whose topics are tiered before their promotion.

use super::harness::{Operator, TransactionEnd, eventually, numbers, start_broker, with_test_settings};
use crate::broker::harness::Serve;
use crate::cluster::harness::DevCluster;
use crate::ports::stable_address;
use std::path::Path;

/// Returns flags with which local retention deletes records as soon as they are uploaded.
fn store_settings(store: &Path) -> Vec<String> {
    let settings = [
        &format!("highwater.tiering.url=file://{}", store.display()),
        "highwater.tiering.interval.ms=50",
        "remote.log.manager.task.interval.ms=50",
        "log.local.retention.ms=1",
        "log.retention.check.interval.ms=100",
        "offsets.topic.num.partitions=1",
        "transaction.state.log.num.partitions=1",
    ];
    settings.into_iter().flat_map(|setting| ["--set".to_owned(), setting.to_owned()]).collect()
}

/// Waits until no disk below `dir` has a record of `orders`.
fn wait_for_local_deletion(dir: &Path) {
    let find = ["-path", "*/orders-0/*", "-name", "*.log", "-size", "+0"];
    eventually("[]", || {
        let found = std::process::Command::new("find").arg(dir).args(find).output().unwrap().stdout;
        format!("[{}]", String::from_utf8_lossy(&found))
    });
}

#[test]
fn three_nodes_tier_a_mirror_topic_and_accept_writes_after_promotion() {
    let (store, source) = (tempfile::tempdir().unwrap(), start_broker());
    let old = Operator::at(source.address());
    old.run_ok("topic create orders");
    old.run_ok("topic create users --config cleanup.policy=compact");
    old.produce("orders", 0..5);
    old.transact("orders", "dropped", TransactionEnd::Abort);
    let settings = store_settings(store.path());
    let cluster = DevCluster::start(&Vec::from_iter(settings.iter().map(String::as_str)));
    let new = Operator::at(cluster.bootstrap());
    new.run_ok(&format!("mirror create old --from {} --tiered --interval 100ms --wait", old.address));
    assert!(!new.run_ok("topic describe users").contains("remote.storage.enable"));
    new.run_ok("backup now orders");
    old.produce("orders", 5..10);
    new.run_ok("mirror status --wait");
    new.assert_output("mirror verify old", 0, "no difference");
    new.run_ok("mirror promote old");
    new.produce("orders", 10..12);
    assert_eq!(new.run_ok("consume orders --isolation-level read_committed"), numbers(0..12));
}

#[test]
fn a_copy_that_only_the_store_has_is_still_compared_with_its_source() {
    let dir = tempfile::tempdir().unwrap();
    let [source_dir, earlier, target_dir, store] =
        ["theirs", "earlier", "ours", "store"].map(|name| dir.path().join(name));
    std::fs::create_dir(&store).unwrap();
    let (address, settings) = (stable_address(), store_settings(&store));
    let serve_source = |data| with_test_settings(Serve::at(data)).listen(&address).start();
    let serve = Serve::at(&target_dir).listen(&stable_address()).args(settings.iter().map(String::as_str));
    let (source, target) = (serve_source(&source_dir), serve.start());
    let (old, new) = (Operator::at(&address), Operator::at(target.address()));
    old.run_ok("topic create orders");
    old.produce("orders", 0..5);
    source.stop_cleanly();
    assert!(
        std::process::Command::new("cp").arg("-R").args([&source_dir, &earlier]).status().unwrap().success()
    );
    let source = serve_source(&source_dir);
    new.mirror(&old);
    new.run_ok("topic alter orders --config remote.storage.enable=true");
    wait_for_local_deletion(&target_dir);

    target.kill();
    old.produce("orders", 5..10);
    let target = serve.start();
    new.run_ok("mirror status --wait");
    wait_for_local_deletion(&target_dir);
    assert_eq!(new.run_ok("consume orders"), numbers(0..10));

    // The source loses the last batch, and reuses its offsets for other records.
    target.kill();
    source.kill();
    let _source = serve_source(&earlier);
    old.produce("orders", 50..58);
    let _target = serve.start();
    new.until("mirror status", "the source has lost records that the copy has");
    new.assert_output("mirror resume old --truncate --execute", 1, "`highwater topic delete orders --force`");
    new.run_ok("topic delete orders --force");
    new.run_ok("mirror status --wait");
    assert_eq!(new.run_ok("consume orders"), numbers(0..5) + &numbers(50..58));
}

#[test]
fn a_topic_that_cannot_be_tiered_has_two_remedies() {
    let dir = tempfile::tempdir().unwrap();
    let store = tempfile::tempdir().unwrap();
    let settings = store_settings(store.path());
    let serve = Serve::at(dir.path()).args(settings.iter().map(String::as_str));
    let (source, target) = (start_broker(), serve.set("log.local.retention.bytes=3000").start());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders payments --config retention.bytes=2000");
    new.assert_output(
        &format!("mirror create old --from {} --tiered", old.address),
        0,
        "sets its local.retention.bytes",
    );
    new.run_ok("topic alter orders --config local.retention.bytes=1000");
    new.run_ok("topic alter payments --config remote.storage.enable=false");
    new.assert_output("mirror verify old", 0, "no difference");
}

#[test]
fn a_topic_is_mirrored_again_after_the_store_loses_its_last_batch() {
    let dir = tempfile::tempdir().unwrap();
    let store = tempfile::tempdir().unwrap();
    let settings = store_settings(store.path());
    let serve = Serve::at(dir.path()).listen(&stable_address()).args(settings.iter().map(String::as_str));
    let (source, target) = (start_broker(), serve.start());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.run_ok("topic create orders");
    assert_eq!(old.run("produce orders", "precious").code, 0);
    new.run_ok(&format!("mirror create old --from {} --tiered --interval 100ms --wait", old.address));
    wait_for_local_deletion(dir.path());
    target.kill();
    let chunks = ["-type", "f", "-exec", "grep", "-q", "precious", "{}", ";", "-delete"];
    assert!(std::process::Command::new("find").arg(store.path()).args(chunks).status().unwrap().success());
    let _target = serve.start();
    new.until("mirror status", "anew after `highwater topic delete --force`");
    new.run_ok("topic delete orders --force");
    new.run_ok("mirror status --wait");
    new.assert_output("mirror verify old", 0, "no difference");
}
