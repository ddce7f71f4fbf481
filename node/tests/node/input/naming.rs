//! How people name topics and brokers: with typos, before the command, or not at all.

use super::harness::{Broker, command, ran, run};
use std::fs::{self, File};

#[test]
fn a_misspelt_topic_gets_the_nearest_name() {
    let broker = Broker::start();
    broker.run("topic create users").ok();
    for line in [
        "consume uesrs",
        "produce uesrs",
        "topic describe uesrs",
        "topic alter uesrs --partitions 2",
        "topic alter uesrs --config retention.ms=1",
        "topic delete uesrs",
        "topic trim uesrs --before-offset 1",
        "group reset-offsets g --topic uesrs --to-earliest",
        "config get --topic uesrs",
        "config set retention.ms=1 --topic uesrs",
        "cluster elect uesrs",
        "cluster reassign uesrs --to 1",
        "dlq show uesrs",
        "txn abort --hanging uesrs",
    ] {
        let refused = broker.run(line);
        assert!(refused.err.contains("did you mean users?"), "{line}: {}", refused.err);
        refused.tells(1, &["there is no topic uesrs"]);
    }
    assert!(!broker.run("consume invoices").err.contains("did you mean"));
}

#[test]
fn the_brokers_may_be_named_before_the_command() {
    let broker = Broker::start();
    let at = &broker.address;
    run(&format!("-b {at} topic create list --config retention.ms=-1")).ok();
    for line in [format!("topic -b{at} list"), format!("--json --bootstrap-server={at} topic list")] {
        assert!(run(&line).ok().contains("list"), "{line}");
    }
    run(&format!("-b {at} consume --topic list --from-beginning")).ok();
    run(&format!("-b {at} topc list")).tells(2, &["'topc'"]);
    run(&format!("-b {at} random-uuid")).tells(2, &["'-b'"]);
}

/// The README's test kills a real first node. Here the files of a second node stand for the process behind them.
#[test]
fn a_dead_first_node_of_dev_never_leads_to_another_cluster() {
    let port = crate::ports::cluster_ports();
    let first = format!("127.0.0.1:{port}");
    let second = Broker::with(&["--listen", &format!("127.0.0.1:{}", port + 1)], &[]);
    second.run("topic create on-second").ok();
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("highwater-dev/2");
    fs::create_dir_all(&place).unwrap();
    fs::write(place.join("../dev.json"), format!(r#"{{"nodes":2,"port":{port}}}"#)).unwrap();
    fs::write(place.join("out"), &second.ready).unwrap();
    fs::write(place.join("pid"), std::process::id().to_string()).unwrap();
    let list = || {
        let mut list = command(&["topic", "list"]);
        list.env("HIGHWATER_BOOTSTRAP", &first).current_dir(dir.path());
        ran(list, b"")
    };
    // Without the lock, node 2 is dead and a stranger has its port.
    list().tells(1, &["no broker reached"]);
    let held = File::open(place.join("pid")).unwrap();
    held.lock().unwrap();
    assert!(list().ok().contains("on-second"));
    let _on_first_port = Broker::with(&["--listen", &first], &[]);
    assert!(!list().ok().contains("on-second"));
}
