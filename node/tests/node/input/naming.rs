//! Misspelt topic names, and bootstrap addresses that precede the command or are omitted.

use super::harness::{Broker, command, run, run_to_exit};
use std::fs::{self, File};

#[test]
fn a_misspelt_topic_suggests_the_closest_name() {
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
        refused.assert_exit(1, &["there is no topic uesrs"]);
    }
    assert!(!broker.run("consume invoices").err.contains("did you mean"));
}

#[test]
fn the_bootstrap_flag_may_precede_the_command() {
    let broker = Broker::start();
    let address = &broker.address;
    run(&format!("-b {address} topic create list --config retention.ms=-1")).ok();
    for line in [format!("topic -b{address} list"), format!("--json --bootstrap-server={address} topic list")]
    {
        assert!(run(&line).ok().contains("list"), "{line}");
    }
    run(&format!("-b {address} consume --topic list --from-beginning")).ok();
    run(&format!("-b {address} topc list")).assert_exit(2, &["'topc'"]);
    run(&format!("-b {address} random-uuid")).assert_exit(2, &["'-b'"]);
}

/// The README test kills a real first node. This test fakes the second node of `dev` by writing its state files.
#[test]
fn a_dead_first_node_of_dev_never_leads_to_another_cluster() {
    let port = crate::ports::cluster_ports();
    let first = format!("127.0.0.1:{port}");
    let second = Broker::with(&["--listen", &format!("127.0.0.1:{}", port + 1)], &[]);
    second.run("topic create on-second").ok();
    let dir = tempfile::tempdir().unwrap();
    let node_dir = dir.path().join("highwater-dev/2");
    fs::create_dir_all(&node_dir).unwrap();
    fs::write(node_dir.join("../dev.json"), format!(r#"{{"nodes":2,"port":{port}}}"#)).unwrap();
    fs::write(node_dir.join("out"), &second.ready).unwrap();
    fs::write(node_dir.join("pid"), std::process::id().to_string()).unwrap();
    let list = || {
        let mut list = command(&["topic", "list"]);
        list.env("HIGHWATER_BOOTSTRAP", &first).current_dir(dir.path());
        run_to_exit(list, b"")
    };
    // An unlocked pid file means that node 2 is dead, and that an unrelated process has its port.
    list().assert_exit(1, &["no broker reached"]);
    let pid_file = File::open(node_dir.join("pid")).unwrap();
    pid_file.lock().unwrap();
    assert!(list().ok().contains("on-second"));
    let _on_first_port = Broker::with(&["--listen", &first], &[]);
    assert!(!list().ok().contains("on-second"));
}
