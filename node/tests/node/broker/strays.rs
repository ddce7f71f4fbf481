//! The refusals of `highwater cluster strays` and `decommission` that protect stray logs.

use super::harness::{Serve, TEST_TIMEOUT};
use super::lost_quorum::write;
use super::quorum::{run_ok, try_run, wait_for_output};
use crate::retry::Retry;
use std::path::Path;

/// Returns a node whose data directory contains one log of another cluster for each of `topics`.
fn node_with_foreign_logs(root: &Path, topics: &[&str]) -> Serve {
    let foreign_dir = root.join("foreign");
    let foreign = Serve::at(&foreign_dir).start();
    for index in 0..topics.len() {
        run_ok(&foreign, &["topic", "create", &format!("t{index}"), "--partitions", "1"]);
    }
    foreign.stop_cleanly();
    let local_dir = root.join("local");
    Serve::at(&local_dir).start().stop_cleanly();
    for (index, topic) in topics.iter().enumerate() {
        std::fs::rename(foreign_dir.join(format!("t{index}-0")), local_dir.join(format!("{topic}-0")))
            .expect("the log exists");
    }
    Serve::at(&local_dir)
}

#[test]
fn the_transaction_log_is_adopted_after_all_other_topics() {
    let root = tempfile::tempdir().expect("a directory");
    let broker = node_with_foreign_logs(root.path(), &["__transaction_state", "orders"]).start();
    let refusal =
        try_run(&broker, &["cluster", "strays", "adopt", "__transaction_state", "--execute"]).unwrap_err();
    assert!(refusal.contains("adopt or delete the other topics first"), "{refusal}");

    let report = run_ok(&broker, &["cluster", "strays", "adopt", "--all", "--execute", "--json"]);
    let report: serde_json::Value = serde_json::from_str(&report).expect("one document");
    assert_eq!([0, 1].map(|index| &report["logs"][index]["topic"]), ["orders", "__transaction_state"]);
}

#[test]
fn a_stray_log_that_the_user_may_not_describe_is_counted_but_not_named() {
    let root = tempfile::tempdir().expect("a directory");
    let broker = node_with_foreign_logs(root.path(), &["secret"])
        .set("authorizer.class.name=StandardAuthorizer")
        .set("allow.everyone.if.no.acl.found=true")
        .start();
    assert!(run_ok(&broker, &["cluster", "strays"]).contains("secret"));
    run_ok(&broker, &["acl", "allow", "-u", "owner", "-o", "all", "-t", "secret"]);
    wait_for_output(&broker, &["acl", "list"], |acls| acls.contains("secret"));

    for command in ["cluster strays", "cluster strays delete --all --execute", "cluster decommission 1"] {
        let refusal = try_run(&broker, &Vec::from_iter(command.split(' '))).unwrap_err();
        assert!(refusal.contains("set aside") && !refusal.contains("secret"), "{command}: {refusal}");
    }
}

#[test]
fn a_deleted_topic_whose_directory_is_put_back_can_be_adopted() {
    let root = tempfile::tempdir().expect("a directory");
    let [data, saved, input] = ["data", "saved", "input.txt"].map(|name| root.path().join(name));
    std::fs::write(&input, "first\n").expect("the input is written");
    let broker = Serve::at(&data).start();
    run_ok(&broker, &["topic", "create", "orders", "--partitions", "1"]);
    run_ok(&broker, &["produce", "orders", "--file", input.to_str().expect("a UTF-8 path")]);
    broker.stop_cleanly();
    crate::directories::copy_directory(&data.join("orders-0"), &saved);
    let broker = Serve::at(&data).start();
    run_ok(&broker, &["topic", "delete", "orders"]);
    broker.stop_cleanly();

    std::fs::rename(saved, data.join("orders-0")).expect("the log was removed");
    let broker = Serve::at(&data).start();
    run_ok(&broker, &["cluster", "strays", "adopt", "orders", "--execute"]);
    assert_eq!(run_ok(&broker, &["consume", "orders"]), "first\n");
}

#[test]
fn a_killed_node_deletes_a_new_topic_that_was_deleted_in_its_absence() {
    let root = tempfile::tempdir().expect("a directory");
    let one = Serve::at(&root.path().join("1")).start();
    let controllers = format!("1@{}", one.ready_value("peer").expect("a peer listener"));
    let flags = ["--node-id", "2", "--initial-controllers", &controllers];
    let serve = Serve::at(&root.path().join("2")).args(flags).set("process.roles=broker");
    let two = serve.start();
    let log = root.path().join("2/orders-0");
    run_ok(&one, &["topic", "create", "orders", "--partitions", "1", "--replication-factor", "2"]);
    Retry::within(TEST_TIMEOUT).until("node 2 has the log", || log.join("partition.metadata").exists());
    two.kill();
    run_ok(&one, &["topic", "delete", "orders"]);
    let _two = serve.start();
    Retry::within(TEST_TIMEOUT).until("the log is removed", || !log.exists());
    assert!(run_ok(&one, &["cluster", "strays"]).contains("no stray logs"));
}

#[test]
fn an_ambiguous_name_does_not_keep_other_topics_from_being_adopted() {
    let root = tempfile::tempdir().expect("a directory");
    let serve = node_with_foreign_logs(root.path(), &["gone", "other", "orders"]);
    let local = root.path().join("local");
    std::fs::rename(local.join("other-0"), root.path().join("saved")).expect("the log exists");
    serve.start().stop_cleanly();
    std::fs::rename(root.path().join("saved"), local.join("gone-0")).expect("the first log was set aside");
    let broker = serve.start();
    let error = try_run(&broker, &["cluster", "strays", "adopt", "--all", "--execute"]).unwrap_err();
    assert!(error.contains("several topics were named gone"), "{error}");
    let topics = run_ok(&broker, &["topic", "list"]);
    assert!(topics.contains("orders") && !topics.contains("gone"), "{topics}");
}

#[test]
fn an_adoption_lowers_the_offsets_beyond_a_shorter_log() {
    let root = tempfile::tempdir().expect("a directory");
    let [old, new] = ["old", "new"].map(|name| root.path().join(name));
    let serve = |dir: &Path| Serve::at(dir).set("offsets.topic.num.partitions=1");
    serve(&new).start().stop_cleanly();
    let broker = serve(&old).start();
    run_ok(&broker, &["topic", "create", "Orders", "--partitions", "1"]);
    write(&broker, "Orders", "kept");
    broker.stop_cleanly();
    crate::directories::copy_directory(&old.join("Orders-0"), &new.join("Orders-0"));
    let broker = serve(&old).start();
    write(&broker, "Orders", "lost");
    run_ok(&broker, &["group", "reset-offsets", "readers", "--topic", "Orders", "--to-latest", "--execute"]);
    broker.stop_cleanly();
    std::fs::rename(old.join("__consumer_offsets-0"), new.join("__consumer_offsets-0"))
        .expect("the log exists");

    let broker = serve(&new).start();
    run_ok(&broker, &["cluster", "strays", "adopt", "--all", "--execute"]);
    write(&broker, "Orders", "new");
    wait_for_output(&broker, &["group", "describe", "readers"], |output| output.contains("1 record behind"));
}
