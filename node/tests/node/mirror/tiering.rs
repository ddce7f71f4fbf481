//! A mirror whose topics are tiered before their promotion.

use super::harness::{End, Operator, eventually, fresh, numbers, quick};
use crate::broker::harness::Serve;
use crate::cluster::harness::DevCluster;
use crate::ports::lasting_address;
use std::path::Path;

/// Records leave the disk as soon as they are uploaded.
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
fn leaves_the_disks(dir: &Path) {
    let find = ["-path", "*/orders-0/*", "-name", "*.log", "-size", "+0"];
    eventually("[]", || {
        let found = std::process::Command::new("find").arg(dir).args(find).output().unwrap().stdout;
        format!("[{}]", String::from_utf8_lossy(&found))
    });
}

#[test]
fn three_nodes_tier_a_copy_and_take_writes_behind_it() {
    let (store, source) = (tempfile::tempdir().unwrap(), fresh());
    let old = Operator::at(source.address());
    old.done("topic create orders");
    old.done("topic create users --config cleanup.policy=compact");
    old.produce("orders", 0..5);
    old.transact("orders", "dropped", End::Abort);
    let settings = store_settings(store.path());
    let cluster = DevCluster::start(&Vec::from_iter(settings.iter().map(String::as_str)));
    let new = Operator::at(cluster.bootstrap());
    new.done(&format!("mirror create old --from {} --tiered --interval 100ms --wait", old.address));
    assert!(!new.done("topic describe users").contains("remote.storage.enable"));
    new.done("backup now orders");
    old.produce("orders", 5..10);
    new.done("mirror status --wait");
    new.says("mirror verify old", 0, "no difference");
    new.done("mirror promote old");
    new.produce("orders", 10..12);
    assert_eq!(new.done("consume orders --isolation-level read_committed"), numbers(0..12));
}

#[test]
fn a_copy_that_only_the_store_has_is_still_compared_with_its_source() {
    let dir = tempfile::tempdir().unwrap();
    let [theirs, earlier, ours, store] =
        ["theirs", "earlier", "ours", "store"].map(|name| dir.path().join(name));
    std::fs::create_dir(&store).unwrap();
    let (address, settings) = (lasting_address(), store_settings(&store));
    let serve_source = |data| quick(Serve::at(data)).listen(&address).start();
    let serve = Serve::at(&ours).listen(&lasting_address()).args(settings.iter().map(String::as_str));
    let (source, target) = (serve_source(&theirs), serve.start());
    let (old, new) = (Operator::at(&address), Operator::at(target.address()));
    old.done("topic create orders");
    old.produce("orders", 0..5);
    source.stop_cleanly();
    assert!(std::process::Command::new("cp").arg("-R").args([&theirs, &earlier]).status().unwrap().success());
    let source = serve_source(&theirs);
    new.mirror(&old);
    new.done("topic alter orders --config remote.storage.enable=true");
    leaves_the_disks(&ours);

    target.kill();
    old.produce("orders", 5..10);
    let target = serve.start();
    new.done("mirror status --wait");
    leaves_the_disks(&ours);
    assert_eq!(new.done("consume orders"), numbers(0..10));

    // The source loses the last batch, and gives its offsets to other records.
    target.kill();
    source.kill();
    let _source = serve_source(&earlier);
    old.produce("orders", 50..58);
    let _target = serve.start();
    new.until("mirror status", "the source has lost records that the copy has");
    new.says("mirror resume old --truncate --execute", 1, "`highwater topic delete orders`");
    new.done("topic delete orders");
    new.done("mirror status --wait");
    assert_eq!(new.done("consume orders"), numbers(0..5) + &numbers(50..58));
}

#[test]
fn a_topic_that_cannot_be_tiered_has_two_ways_out() {
    let dir = tempfile::tempdir().unwrap();
    let store = tempfile::tempdir().unwrap();
    let settings = store_settings(store.path());
    let serve = Serve::at(dir.path()).args(settings.iter().map(String::as_str));
    let (source, target) = (fresh(), serve.set("log.local.retention.bytes=3000").start());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders payments --config retention.bytes=2000");
    new.says(
        &format!("mirror create old --from {} --tiered", old.address),
        0,
        "sets its local.retention.bytes",
    );
    new.done("topic alter orders --config local.retention.bytes=1000");
    new.done("topic alter payments --config remote.storage.enable=false");
    new.says("mirror verify old", 0, "no difference");
}

#[test]
fn a_copy_whose_last_batch_the_store_has_lost_is_copied_anew() {
    let dir = tempfile::tempdir().unwrap();
    let store = tempfile::tempdir().unwrap();
    let settings = store_settings(store.path());
    let serve = Serve::at(dir.path()).listen(&lasting_address()).args(settings.iter().map(String::as_str));
    let (source, target) = (fresh(), serve.start());
    let (old, new) = (Operator::at(source.address()), Operator::at(target.address()));
    old.done("topic create orders");
    assert_eq!(old.run("produce orders", "precious").code, 0);
    new.done(&format!("mirror create old --from {} --tiered --interval 100ms --wait", old.address));
    leaves_the_disks(dir.path());
    target.kill();
    let chunks = ["-type", "f", "-exec", "grep", "-q", "precious", "{}", ";", "-delete"];
    assert!(std::process::Command::new("find").arg(store.path()).args(chunks).status().unwrap().success());
    let _target = serve.start();
    new.until("mirror status", "anew after `highwater topic delete`");
    new.done("topic delete orders");
    new.done("mirror status --wait");
    new.says("mirror verify old", 0, "no difference");
}
