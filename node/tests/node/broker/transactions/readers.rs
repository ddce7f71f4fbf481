//! read_committed consumers with open transactions, after restarts, and after compaction.

use super::super::dead_letters::highwater;
use super::{
    Client, OK, Serve, TOPIC, Writer, read_committed, start, wait_until, with_small_internal_topics,
};
use crate::launcher::{command, run_to_exit};
use highwater_protocol::messages::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::Stdio;

/// nisshi#689
#[tokio::test]
async fn readers_stop_before_an_open_transaction_even_if_its_beginning_is_deleted() {
    let (broker, client) = start().await;
    let (mut slow, mut quick) = (Writer::new(&client, "slow").await, Writer::new(&client, "quick").await);
    quick.transact("before", true).await;
    assert_eq!([slow.write("open").await, slow.write("open too").await], [OK; 2]);
    quick.transact("after", true).await;
    assert!(
        read_committed(&broker)
            .starts_with("before highwater: an open transaction holds words-0 at offset 2")
    );
    let partitions = vec![DeleteRecordsPartition { partition_index: 0, offset: 3 }];
    let request = DeleteRecordsRequest {
        topics: vec![DeleteRecordsTopic { name: TOPIC.to_owned(), partitions }],
        timeout_ms: 30_000,
    };
    client.connection.send(&request).await.unwrap();
    assert_eq!(client.fetch(TOPIC, 0, 3).await.last_stable_offset, 3);
    assert_eq!(slow.end(false).await, OK);
    assert_eq!(read_committed(&broker), "after");
}

#[tokio::test]
async fn a_dump_waits_only_for_the_transactions_that_are_open_at_its_start() {
    let (broker, client) = start().await;
    let mut slow = Writer::new(&client, "slow").await;
    let mut quick = Writer::new(&client, "quick").await;
    quick.transact("before", true).await;
    assert_eq!(slow.write("aborted").await, OK);
    quick.transact("after", true).await;
    let dump = |flags: &[&str]| {
        let mut dump = command(&["consume", TOPIC, "--bootstrap", &broker.address().to_string()]);
        dump.args(flags);
        dump
    };
    let timed_out = run_to_exit(dump(&[]), b"");
    timed_out.assert_exit(1, &["holds words-0 at offset 2", "--wait-for-transactions 0"]);
    assert_eq!(timed_out.out, "");

    let mut waiting = dump(&["--wait-for-transactions", "30s"])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut notes = BufReader::new(waiting.stderr.take().unwrap()).lines();
    assert!(notes.any(|line| line.unwrap().contains("waiting: an open transaction")));
    assert_eq!(quick.write("still open").await, OK);
    assert_eq!(slow.end(false).await, OK);
    let output = waiting.wait_with_output().unwrap();
    assert!(output.status.success());
    assert_eq!(output.stdout, b"before\nafter\n");
}

#[tokio::test]
async fn the_aborted_transaction_index_is_rebuilt() {
    let root = tempfile::tempdir().unwrap();
    let serve = with_small_internal_topics(Serve::at(root.path()));
    let mut broker = serve.start();
    let client = Client::connect(broker.address()).await;
    client.create_topic(TOPIC, 1, &[]).await;
    let (mut long, mut short) = (Writer::new(&client, "long").await, Writer::new(&client, "short").await);
    assert_eq!(long.write("no").await, OK);
    // Abort more transactions than one fetch response lists.
    for n in 0..600 {
        short.transact(&n.to_string(), n % 250 == 49).await;
    }
    assert_eq!(long.end(false).await, OK);
    let index = root.path().join("words-0/00000000000000000000.txnindex");
    for damage in ["none", "removed", "changed", "cut"] {
        broker.stop_cleanly();
        let mut bytes = std::fs::read(&index).unwrap();
        assert_eq!(bytes.len(), 598 * 34);
        bytes[9] ^= 4;
        match damage {
            "removed" => std::fs::remove_file(&index).unwrap(),
            "changed" => std::fs::write(&index, bytes).unwrap(),
            "cut" => std::fs::write(&index, &bytes[..50]).unwrap(),
            _ => {}
        }
        broker = serve.start();
        assert_eq!(read_committed(&broker), "49 299 549", "{damage}");
    }
}

/// Writes an aborted and a committed transaction, stops the node, and removes the segment of the abort marker.
/// Returns the committed value, and the segment's path and contents.
async fn lose_abort_marker(serve: &Serve, root: &Path) -> (String, PathBuf, Vec<u8>) {
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    // Each batch gets a segment of its own.
    client.create_topic(TOPIC, 1, &[("segment.bytes", "1024")]).await;
    let mut writer = Writer::new(&client, "writer").await;
    let visible = "c".repeat(900);
    writer.transact(&"a".repeat(900), false).await;
    writer.transact(&visible, true).await;
    wait_until("the commit is visible", async || read_committed(&broker) == visible).await;
    broker.stop_cleanly();

    let segment = root.join("words-0/00000000000000000001.log");
    let intact = std::fs::read(&segment).unwrap();
    std::fs::remove_file(&segment).unwrap();
    (visible, segment, intact)
}

#[tokio::test]
async fn a_transaction_with_a_lost_marker_is_unreadable_until_the_segment_is_put_back() {
    let root = tempfile::tempdir().unwrap();
    let serve = with_small_internal_topics(Serve::at(root.path())).set("highwater.segment.bytes.min=1024");
    let (visible, segment, intact) = lose_abort_marker(&serve, root.path()).await;
    std::fs::remove_file(segment.with_extension("txnindex")).unwrap();

    let broker = serve.start();
    broker.wait_for_log("the outcome of transactions with records between offsets 0 and 0 is unknown");
    let consume = ["consume", TOPIC, "--from", "earliest", "--isolation-level"];
    let (code, output) = highwater(&broker, &[&consume[..], &["read_committed"]].concat());
    assert!(code == Some(1) && !output.contains("aaa"), "{code:?}: {output}");
    let (code, output) = highwater(&broker, &[&consume[..], &["read_committed", "--skip-lost"]].concat());
    assert!(code == Some(0) && output.contains(&visible) && !output.contains("aaa"), "{code:?}: {output}");
    let (_, output) = highwater(&broker, &[&consume[..], &["read_uncommitted"]].concat());
    assert!(output.contains("aaa"), "{output}");
    broker.stop_cleanly();

    std::fs::write(&segment, intact).unwrap();
    assert_eq!(read_committed(&serve.start()), visible);
}

#[tokio::test]
async fn a_restore_never_commits_a_transaction_whose_abort_marker_is_lost() {
    for is_outcome_known in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let store = tempfile::tempdir().unwrap();
        let serve =
            with_small_internal_topics(Serve::at(root.path())).set("highwater.segment.bytes.min=1024");
        let (visible, segment, _) = lose_abort_marker(&serve, root.path()).await;
        if !is_outcome_known {
            std::fs::remove_file(segment.with_extension("txnindex")).unwrap();
        }

        let url = format!("file://{}", store.path().display());
        let broker =
            serve.set(&format!("highwater.tiering.url={url}")).set("highwater.tiering.backup=true").start();
        let is_backed_up = async || highwater(&broker, &["backup", "now", "--skip-lost"]).0 == Some(0);
        wait_until("the backup is complete", is_backed_up).await;
        for (name, flags) in [("tiered", ""), ("downloaded", " --download --skip-damaged")] {
            broker.command(&format!("restore {url} --topic {TOPIC} --as {name}{flags}"));
            let consume =
                ["consume", name, "--from", "earliest", "--isolation-level", "read_committed", "--skip-lost"];
            let (code, output) = highwater(&broker, &consume);
            let is_correct = code == Some(0) && output.contains(&visible) && !output.contains("aaa");
            assert!(is_correct, "{name}, {is_outcome_known}: {code:?}: {output}");
        }
    }
}

/// redpanda#15672, redpanda#4824
#[tokio::test]
async fn compaction_drops_aborted_records_and_then_the_markers_without_records() {
    let root = tempfile::tempdir().unwrap();
    let serve = with_small_internal_topics(Serve::at(root.path()))
        .set("log.cleaner.backoff.ms=20")
        .set("log.initial.task.delay.ms=0");
    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    let eager = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "1"),
        ("min.cleanable.dirty.ratio", "0"),
        ("delete.retention.ms", "0"),
    ];
    client.create_topic(TOPIC, 1, &eager).await;
    let mut writer = Writer::new(&client, "a").await;
    for (value, committed) in [("apple", true), ("avocado", false), ("banana", true), ("berry", true)] {
        writer.transact(value, committed).await;
    }
    let offsets = async || {
        Vec::from_iter(
            client.read_all(TOPIC, 0).await.iter().map(|(offset, _)| *offset).filter(|offset| *offset < 8),
        )
    };
    wait_until("two records with their markers", async || {
        writer.transact("zero", false).await;
        offsets().await == [0, 1, 6, 7]
    })
    .await;
    assert_eq!(read_committed(&broker), "apple berry");
    broker.kill();
    assert_eq!(read_committed(&serve.start()), "apple berry");
}

#[tokio::test]
async fn a_share_group_gets_the_records_before_and_between_markers() {
    let (broker, client) = start().await;
    let mut writer = Writer::new(&client, "a").await;
    for (value, committed) in [("one;", true), ("none;", false), ("two;", true)] {
        writer.transact(value, committed).await;
    }
    broker.command("group alter hasty --config share.isolation.level=read_uncommitted");
    for (group, expected) in [("careful", "one;two;"), ("hasty", "one;none;two;")] {
        let output = broker.command(&format!("work words -g {group} --from-beginning --idle 2 -- cat"));
        assert!(output.replace('\n', "").starts_with(expected), "{output}");
    }
}
