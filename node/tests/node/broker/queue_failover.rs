//! An end-to-end queue scenario with poison records, a killed worker, a killed broker, and a redrive.

use super::harness::{Broker, TEST_TIMEOUT};
use super::quorum::{run_ok, start_three_voters, wait_for_output};
use crate::launcher::{self, program};
use crate::retry::{Retry, ensure};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// Every nth order is a poison record.
const POISON_EVERY: usize = 100;

/// A worker script that appends each order to a file, and fails on poison records.
const FAILING_SCRIPT: &str =
    r#"read -r order; case "$order" in *poison*) exit 1;; esac; echo "$order" >> "$0""#;
/// The fixed worker script, which also accepts poison records.
const FIXED_SCRIPT: &str = r#"read -r order; echo "$order" >> "$0""#;

/// Generates the orders. `HIGHWATER_ORDERS` overrides their number.
fn orders() -> Vec<String> {
    let count = std::env::var("HIGHWATER_ORDERS").map_or(1000, |count| count.parse().expect("a number"));
    let name = |index: usize| if index.is_multiple_of(POISON_EVERY) { "poison" } else { "order" };
    (0..count).map(|index| format!("{}-{index}", name(index))).collect()
}

fn worker(bootstrap: &str, script: &str, ledger: &Path, flags: &[&str]) -> Child {
    let mut command = program();
    command.args(["work", "orders", "--group", "kitchen", "--bootstrap", bootstrap]);
    command.args(flags).args(["--", "sh", "-c", script]).arg(ledger);
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the command starts")
}

fn processed(ledger: &Path) -> BTreeSet<String> {
    std::fs::read_to_string(ledger).unwrap_or_default().lines().map(str::to_owned).collect()
}

#[track_caller]
fn wait_for(description: &str, broker: &Broker, mut condition: impl FnMut() -> bool) {
    Retry::within(4 * TEST_TIMEOUT)
        .interval_ms(100)
        .run(|| ensure(condition(), || format!("{description}\n{}", broker.log())));
}

pub(crate) fn produce(broker: &Broker, orders: &[String]) {
    let mut command = program();
    command.args(["produce", "orders", "--bootstrap", &broker.address().to_string()]);
    launcher::run_to_exit(command, (orders.join("\n") + "\n").as_bytes()).ok();
}

#[test]
fn every_record_is_processed_or_dead_lettered_despite_worker_and_broker_kills() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let [one, two, three] = start_three_voters(&dirs);
    run_ok(&one, &["topic", "create", "orders", "--partitions", "3", "--replication-factor", "3"]);
    let enable_dlq =
        ["group", "alter", "kitchen", "--config", "errors.deadletterqueue.topic.name=dlq.kitchen"];
    run_ok(&one, &enable_dlq);
    one.command("group alter kitchen --config highwater.retry.delay.ms=0");
    let (orders, ledger) = (orders(), dirs[0].path().join("cooked"));
    produce(&one, &orders);

    let bootstrap = [&one, &two, &three].map(|node| node.address().to_string()).join(",");
    let spawn_worker = |script, flags| worker(&bootstrap, script, &ledger, flags);
    let mut workers: Vec<Child> =
        (0..5).map(|_| spawn_worker(FAILING_SCRIPT, &["--workers", "4", "--from-beginning"])).collect();
    wait_for("the workers make no progress", &one, || processed(&ledger).len() > orders.len() / 10);
    workers[0].kill().expect("the process is running");
    workers.push(spawn_worker(FAILING_SCRIPT, &["--workers", "4"]));
    one.kill();
    let good: BTreeSet<String> = orders.iter().filter(|order| order.starts_with("order")).cloned().collect();
    wait_for("orders are missing", &two, || processed(&ledger).is_superset(&good));
    let poison: BTreeSet<&String> = orders.iter().filter(|order| order.starts_with("poison")).collect();
    wait_for_output(&two, &["dlq", "show", "dlq.kitchen", "--json"], |output| {
        poison.iter().all(|order| output.contains(&format!(r#""{order}""#)))
    });
    for mut worker in workers {
        // SIGTERM lets the workers leave the group. The killed worker has already exited.
        let _ = Command::new("kill").args(["-TERM", &worker.id().to_string()]).stderr(Stdio::null()).status();
        worker.wait().expect("the process is a child of the test");
    }

    run_ok(&two, &["dlq", "redrive", "dlq.kitchen"]);
    // A single worker fetches from several brokers, some of which have no records for it.
    let status =
        spawn_worker(FIXED_SCRIPT, &["--idle", "5"]).wait().expect("the process is a child of the test");
    assert!(status.success());
    assert_eq!(processed(&ledger), orders.into_iter().collect(), "every order is processed");
    for node in [two, three] {
        node.stop_cleanly();
    }
}

#[test]
fn a_dead_letter_topic_and_the_redrive_history_get_a_replica_on_a_stopped_broker() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let [one, _two, three] = start_three_voters(&dirs);
    one.command("topic create orders --partitions 1 --replication-factor 3");
    one.command("group alter kitchen --config errors.deadletterqueue.topic.name=dlq.kitchen");
    one.command("group alter kitchen --config share.delivery.count.limit=2");
    produce(&one, &["poison".to_owned()]);
    three.stop_cleanly();

    let ledger = dirs[0].path().join("cooked");
    let mut worker = worker(&one.address().to_string(), FAILING_SCRIPT, &ledger, &["--from-beginning"]);
    wait_for_output(&one, &["dlq", "show", "dlq.kitchen", "--json"], |output| output.contains("poison"));
    worker.kill().expect("the process is running");
    worker.wait().expect("the process is a child of the test");
    one.command("dlq redrive dlq.kitchen");
    for topic in ["dlq.kitchen", "__dlq_redrives"] {
        let described = one.command(&format!("topic describe {topic} --json"));
        let described: serde_json::Value = serde_json::from_str(&described).expect("one JSON document");
        let replicas = &described["topics"][0]["partitions"][0]["replicas"];
        assert_eq!(replicas.as_array().map(Vec::len), Some(3), "{topic}");
    }
}
