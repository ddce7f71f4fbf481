//! Commands name the records that they leave out of the backup, and the cluster that has taken the store.

use super::omissions::at_now;
use super::{Fixture, address, numbers};
use crate::broker::client::{Client, batch_of};
use crate::broker::harness::Broker;
use highwater_client::{Cluster, ClusterOptions, ProducerOptions, TransactionOptions, TransactionalProducer};
use highwater_core::client::producer::NewRecord;
use highwater_core::metadata::resource_type;
use highwater_protocol::ErrorCode;
use highwater_protocol::messages::{
    IncrementalAlterConfigsRequest, IncrementalAlterConfigsRequestAlterableConfig,
    IncrementalAlterConfigsRequestResource,
};
use highwater_security::SecureDial;
use serde_json::{Value, json};

const PRODUCE: &str = "produce orders --file ten.txt";

/// Starts a broker that has backed up ten records of `orders`, and backs up again only on request.
fn start_with_orders(fixture: &Fixture) -> Broker {
    let serve = fixture.broker("data").set("highwater.tiering.interval.ms=900000");
    let broker = serve.set("highwater.tiering.metadata.interval.ms=900000").start();
    for args in ["topic create orders --partitions 1", PRODUCE, "backup now"] {
        fixture.run_ok(&address(&broker), args);
    }
    broker
}

/// Checks the exit code of a command and parts of its output, and returns the output.
#[track_caller]
fn assert_output(
    (code, stdout, stderr): (i32, String, String),
    expected_code: i32,
    parts: &[&str],
) -> String {
    let output = format!("{stdout}{stderr}");
    assert!(
        code == expected_code && parts.iter().all(|part| output.contains(part)),
        "{code}, {parts:?}\n{output}"
    );
    output
}

/// `topic delete` requests the last upload itself, so only another client shows that the broker does it too.
#[tokio::test]
async fn a_deletion_by_a_kafka_client_saves_the_last_records() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    fixture.run_ok(&address(&broker), PRODUCE);
    Client::connect(broker.address()).await.delete_topic("orders").await;
    fixture.run_ok(&address(&broker), "restore URL --topic orders");
    assert_eq!(fixture.run_ok(&address(&broker), "consume orders"), numbers(0..10).repeat(2));
}

/// Writes to `orders` on one node until the topic is gone, and returns the number of acknowledged records.
async fn produce_until_deleted(client: Client) -> usize {
    let mut acknowledged = 0;
    while client.topics().await.contains_key("orders") {
        let response = client.produce("orders", 0, batch_of(&[b"late"])).await.unwrap();
        acknowledged += usize::from(response.error_code == ErrorCode::None);
    }
    acknowledged
}

#[tokio::test]
async fn a_deletion_saves_all_acknowledged_records_of_a_running_producer() {
    let fixture = Fixture::new();
    let cluster = fixture.cluster();
    let bootstrap = cluster.bootstrap();
    fixture.run_all(&bootstrap, &["topic create orders --partitions 1", PRODUCE, "backup now"]);
    let nodes = Vec::from_iter(bootstrap.split(',').map(|node| node.parse().unwrap()));
    let produce = async |node: usize| produce_until_deleted(Client::connect(nodes[node]).await).await;
    let delete = async { Client::connect(nodes[0]).await.delete_topic("orders").await };
    let (first, second, third, ()) = tokio::join!(produce(0), produce(1), produce(2), delete);
    fixture.run_all(&bootstrap, &["restore URL --topic orders", PRODUCE]);
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders").lines().count(), 20 + first + second + third);
}

#[tokio::test]
async fn neither_a_rejected_deletion_nor_a_trim_nor_shorter_retention_blocks_writes() {
    let fixture = Fixture::new();
    let broker = fixture.broker("data").set("delete.topic.enable=false").start();
    fixture.run_all(&address(&broker), &["topic create orders --partitions 1", PRODUCE, "backup now"]);
    fixture.assert_fails(&address(&broker), "topic delete orders", "delete.topic.enable");
    fixture.run_all(
        &address(&broker),
        &["topic trim orders --all --execute", "topic alter orders -c retention.ms=3600000"],
    );
    let client = Client::connect(broker.address()).await;
    assert_eq!(client.produce("orders", 0, batch_of(&[b"next"])).await.unwrap().error_code, ErrorCode::None);
}

#[test]
fn a_trim_saves_the_last_records() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    let run = |args: &str| fixture.run_ok(&address(&broker), args);
    run(PRODUCE);
    let before = jiff::Timestamp::now().as_millisecond();
    run("topic trim orders --all --execute");
    // The trim causes a backup.
    fixture.until(&address(&broker), "restore URL --dry-run", "EMPTY: orders");
    run(&format!("restore URL --topic orders --as copy --at @{before}"));
    assert_eq!(run("consume copy"), numbers(0..10).repeat(2));
}

#[test]
fn only_a_change_that_reduces_retention_saves_the_last_records() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    for (change, status_code) in [
        ("config set log.retention.ms=7200000", 0),
        ("topic alter orders -c retention.ms=3600000 --dry-run", 1),
        ("topic alter orders -c retention.ms=-1", 1),
        ("config set log.retention.ms=3600000", 1),
        ("topic alter orders -c retention.ms=3600000", 0),
        ("topic alter orders -c retention.bytes=1000000", 0),
        ("topic alter orders -c cleanup.policy=compact", 0),
    ] {
        fixture.run_all(&address(&broker), &[PRODUCE, change]);
        let (code, stdout, stderr) = fixture.run(&address(&broker), "backup status orders --max-records 0");
        assert_eq!(code, status_code, "{change}\n{stdout}{stderr}");
    }
}

#[tokio::test]
async fn a_copy_and_a_deletion_name_the_records_behind_an_open_transaction() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    let run = |args| fixture.run(&address(&broker), args);
    assert_eq!(run("topic delete orders --dry-run").2, "");

    let dial = SecureDial::of_properties("security.protocol=PLAINTEXT\n").unwrap();
    let cluster = Cluster::new(dial, &address(&broker), ClusterOptions::default()).unwrap();
    let options = TransactionOptions::of_id("billing");
    let mut producer =
        TransactionalProducer::new(cluster, ProducerOptions::default(), options).await.unwrap();
    let mut transaction = producer.begin().await.unwrap();
    transaction.send("orders", None, NewRecord::default()).await.unwrap().delivered().await.unwrap();
    fixture.run_ok(&address(&broker), PRODUCE);

    assert_output(run("restore URL --topic orders --as copy"), 1, &["lacks orders-0 (offsets 10 to 20)"]);
    let recent = format!("restore URL --topic orders --as recent {}", at_now());
    assert_output(fixture.run(&address(&broker), &recent), 1, &["the copy is incomplete"]);
    let loss = "no restore will bring back orders-0 (offsets 10 to 20)";
    assert_output(run("topic delete orders --dry-run"), 1, &[loss, "backup now", "txn abort", "--force"]);
    let preview: Value =
        serde_json::from_str(&run("topic delete orders --dry-run --force --json").1).unwrap();
    let range = json!({ "topic": "orders", "partition": 0, "first_offset": 10, "last_offset": 20 });
    assert_eq!(preview["not_backed_up"], json!([range]));
    assert_output(run("topic delete orders absent --if-exists"), 1, &[loss, "nothing was changed"]);
    assert_output(run("topic delete orders absent --if-exists --force"), 0, &[loss, "orders deleted"]);
    fixture.run_ok(&address(&broker), "restore URL --topic orders");
    assert_eq!(run("consume orders").1, numbers(0..10));
}

#[test]
fn a_deletion_names_the_records_of_a_topic_that_was_never_uploaded() {
    let fixture = Fixture::new();
    let broker = fixture.broker("data").start();
    for args in ["topic create orders --partitions 1 --config remote.log.copy.disable=true", PRODUCE] {
        fixture.run_ok(&address(&broker), args);
    }
    let run = |args| fixture.run(&address(&broker), args);
    assert_output(run("backup status"), 1, &["never"]);
    assert_output(run("topic delete orders --dry-run"), 1, &["orders-0 (offsets 0 to 9)"]);
}

#[test]
fn a_cluster_without_backups_deletes_an_untiered_topic_without_force() {
    let fixture = Fixture::new();
    let broker = fixture.broker("data").set("highwater.tiering.backup=false").start();
    fixture.run_all(&address(&broker), &["topic create orders --partitions 1", PRODUCE]);
    for args in ["topic trim orders --before-offset 5 --execute", "topic delete orders"] {
        let (code, _, stderr) = fixture.run(&address(&broker), args);
        assert_eq!((code, stderr.as_str()), (0, ""), "{args}");
    }
}

#[test]
fn status_names_a_new_owner_and_reclaim_names_the_records_that_it_abandons() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    let run = |args: &str| fixture.run(&address(&broker), args);
    let rival = fixture.broker("rival").start();
    for args in ["restore URL --force", PRODUCE, "backup now"] {
        fixture.run_ok(&address(&rival), args);
    }
    let owner: Value =
        serde_json::from_str(&fixture.run_ok(&address(&rival), "backup reclaim --json")).unwrap();
    for args in ["backup status", "backup now --dry-run", "backup now"] {
        let output = assert_output(run(args), 1, &[owner["cluster_id"].as_str().unwrap(), "backup reclaim"]);
        assert!(!output.contains("backup now"), "{output}");
    }

    assert_output(run("topic delete orders --dry-run"), 1, &["offsets 0 to 9", "another cluster"]);
    assert_output(run("backup reclaim --execute"), 1, &["still renews the lease", "of orders"]);
    let result = assert_output(run("backup reclaim --execute --force"), 0, &["of orders", "old branch"]);
    let rescue = result.split('`').find_map(|part| part.strip_prefix("highwater restore ")).unwrap();
    fixture.run_ok(&address(&broker), "backup now");
    fixture.run_ok(&address(&broker), &format!("restore {}", rescue.replace("TOPIC", "orders")));
    assert_eq!(run("consume NEW").1, numbers(0..10).repeat(2));
}

#[test]
fn a_time_before_a_reclaim_restores_the_records_of_the_reclaiming_cluster() {
    let fixture = Fixture::new();
    start_with_orders(&fixture).kill();
    let rival = fixture.idle_broker("rival");
    fixture.run_all(&address(&rival), &["restore URL --force", "backup now"]);
    rival.kill();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_ok(&bootstrap, PRODUCE);
    let at = super::omissions::at_now();
    fixture.run_all(&bootstrap, &[PRODUCE, "backup reclaim --execute --force", "backup now"]);
    // The reclaim starts a branch if an upload precedes its first backup.
    let list = fixture.run_ok("", "backup list URL");
    let (branch, _) = list.lines().find_map(|line| line.split_once(" (current)")).unwrap();
    fixture.run_ok(&bootstrap, &format!("restore URL --topic orders --as copy --branch {branch} {at}"));
    assert_eq!(fixture.run(&bootstrap, "consume copy").1, numbers(0..10).repeat(2));
}

#[test]
fn a_partial_reupload_names_the_offsets_that_keep_their_objects() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    let bootstrap = address(&broker);
    for args in ["topic delete orders", "restore URL --topic orders", PRODUCE, "backup now"] {
        fixture.run_ok(&bootstrap, args);
    }
    let parts = ["has replaced", "orders-0 (offsets 0 to 9 are only in the store)"];
    assert_output(fixture.run(&bootstrap, "backup now orders --anew"), 1, &parts);
}

#[test]
fn turning_backups_off_names_the_topics_that_leave_the_backup() {
    let fixture = Fixture::new();
    let broker = fixture.broker("data").set("highwater.tiering.backup=false").start();
    let run = |args| fixture.run(&address(&broker), args);
    for args in [
        "topic create orders",
        "topic create rides --config remote.storage.enable=true",
        "config set highwater.tiering.backup=false",
        "config set highwater.tiering.backup=true",
    ] {
        assert!(!assert_output(run(args), 0, &[]).contains("drops"), "{args}");
    }
    for args in [
        "config unset highwater.tiering.backup --dry-run",
        "config set highwater.tiering.backup=false --dry-run",
        "config set highwater.tiering.backup=false",
    ] {
        assert_output(run(args), 1, &["drops all records of untiered topics: orders\n", "--force"]);
    }
    assert_output(run("config get highwater.tiering.backup"), 0, &["true"]);
    assert_output(run("config set highwater.tiering.backup=false --force"), 0, &["drops all records"]);
    assert_output(run("config get highwater.tiering.backup"), 0, &["false"]);
}

#[test]
fn unsetting_does_not_warn_if_the_node_was_started_with_backups() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    fixture.run_ok(&address(&broker), "config set highwater.tiering.backup=true");
    assert_eq!(fixture.run(&address(&broker), "config unset highwater.tiering.backup").2, "");
}

#[test]
fn copies_and_deletions_name_the_records_behind_paused_uploads() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    let run = |args| fixture.run(&address(&broker), args);
    fixture.run_all(&address(&broker), &["topic alter orders -c remote.log.copy.disable=true", PRODUCE]);
    let (copy, range) = ("restore URL --topic orders --as copy", "orders-0 (offsets 10 to 19)");
    assert_output(run(copy), 1, &[range, "incomplete"]);
    assert_output(run(copy), 1, &["lacks records"]);
    for args in ["topic delete orders --dry-run", "topic delete orders"] {
        assert_output(run(args), 1, &[range, "remote.log.copy.disable", "--force"]);
    }
    assert_output(run("topic delete orders --force"), 0, &[range]);
    assert_output(run("restore URL --topic orders"), 0, &["ends before offset 10 of orders-0"]);
}

#[test]
fn a_deletion_names_the_records_that_an_unavailable_store_lacks() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    fixture.run_ok(&address(&broker), PRODUCE);
    let store = fixture.dir.path().join("store");
    std::fs::rename(&store, store.with_extension("moved")).unwrap();
    std::fs::write(&store, "").unwrap();
    for args in ["topic delete orders --dry-run", "topic delete orders"] {
        assert_output(fixture.run(&address(&broker), args), 1, &["orders-0 (offsets 10 to 19)", "--force"]);
    }
    assert_eq!(fixture.run_ok(&address(&broker), "consume orders"), numbers(0..10).repeat(2));
}

#[test]
fn an_unavailable_store_blocks_only_the_trim_of_unsaved_records() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    let run = |args| fixture.run(&address(&broker), args);
    fixture.run_ok(&address(&broker), PRODUCE);
    let store = fixture.dir.path().join("store");
    std::fs::rename(&store, store.with_extension("moved")).unwrap();
    std::fs::write(&store, "").unwrap();
    assert_output(run("topic alter orders -c retention.ms=3600000"), 0, &[]);
    assert_eq!(run("topic trim orders --before-offset 10 --execute").2, "");
    for args in ["topic trim orders --before-offset 15", "topic trim orders --before-offset 15 --execute"] {
        assert_output(run(args), 1, &["orders-0 (offsets 10 to 14)", "--force"]);
    }
    assert_eq!(run("consume orders").1, numbers(0..10));
    assert_output(run("topic trim orders --before-offset 15 --execute --force"), 0, &["offsets 10 to 14"]);
    assert_eq!(run("consume orders").1, numbers(5..10));
}

#[test]
fn a_repeated_restore_names_trimmed_records() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    let copy = "restore URL --topic orders --as copy";
    fixture.run_all(&address(&broker), &[copy, "topic trim copy:0 --before-offset 4 --execute"]);
    assert_output(fixture.run(&address(&broker), copy), 0, &["removed copy-0 (offsets 0 to 3)"]);
}

async fn set_retention(client: &Client, ms: &str) {
    let setting = IncrementalAlterConfigsRequestAlterableConfig {
        name: "retention.ms".to_owned(),
        value: Some(ms.to_owned()),
        ..Default::default()
    };
    let resource = IncrementalAlterConfigsRequestResource {
        resource_type: resource_type::TOPIC,
        resource_name: "orders".to_owned(),
        configs: vec![setting],
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], validate_only: false };
    assert_eq!(client.connection.send(&request).await.unwrap().responses[0].error_code, ErrorCode::None);
}

#[tokio::test]
async fn a_delayed_reduction_of_retention_does_not_overwrite_its_correction() {
    let fixture = Fixture::new();
    let broker = start_with_orders(&fixture);
    fixture.run_ok(&address(&broker), PRODUCE);
    let first = Client::connect(broker.address()).await;
    let second = Client::connect(broker.address()).await;
    let chunks = fixture.objects_named(".piece").len();
    let correction = async {
        // A new chunk proves that the reduction has arrived.
        while fixture.objects_named(".piece").len() == chunks {
            tokio::task::yield_now().await;
        }
        set_retention(&second, "999999999").await;
    };
    let correction = tokio::time::timeout(std::time::Duration::from_secs(30), correction);
    tokio::join!(set_retention(&first, "3600000"), correction).1.unwrap();
    assert_output(fixture.run(&address(&broker), "topic describe orders --json"), 0, &["999999999"]);
}
