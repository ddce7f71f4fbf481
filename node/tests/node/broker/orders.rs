//! A story about a queue: orders, some of them poison, workers and brokers that die, and the way back from the dead letters.

use super::harness::{Broker, PATIENCE};
use super::quorum::{done, three_nodes, until};
use crate::launcher::{self, program};
use crate::retry::{Retry, ensure};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// One order in so many cannot be read.
const POISON_EVERY: usize = 100;

/// Writes an order down, unless it is poison.
const WORK: &str = r#"read -r order; case "$order" in *poison*) exit 1;; esac; echo "$order" >> "$0""#;
/// The same after somebody has mended it.
const MENDED: &str = r#"read -r order; echo "$order" >> "$0""#;

/// `HIGHWATER_ORDERS` says how many there are.
fn orders() -> Vec<String> {
    let count = std::env::var("HIGHWATER_ORDERS").map_or(1000, |count| count.parse().expect("a number"));
    let name = |at: usize| if at.is_multiple_of(POISON_EVERY) { "poison" } else { "order" };
    (0..count).map(|at| format!("{}-{at}", name(at))).collect()
}

fn worker(bootstrap: &str, script: &str, ledger: &Path, more: &[&str]) -> Child {
    let mut command = program();
    command.args(["work", "orders", "--group", "kitchen", "--bootstrap", bootstrap]);
    command.args(more).args(["--", "sh", "-c", script]).arg(ledger);
    command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("the command starts")
}

fn worked(ledger: &Path) -> BTreeSet<String> {
    std::fs::read_to_string(ledger).unwrap_or_default().lines().map(str::to_owned).collect()
}

#[track_caller]
fn wait_for(what: &str, at: &Broker, mut is_there: impl FnMut() -> bool) {
    Retry::within(4 * PATIENCE)
        .interval_ms(100)
        .run(|| ensure(is_there(), || format!("{what}\n{}", at.log())));
}

pub(crate) fn produce(at: &Broker, orders: &[String]) {
    let mut command = program();
    command.args(["produce", "orders", "--bootstrap", &at.address().to_string()]);
    launcher::ran(command, (orders.join("\n") + "\n").as_bytes()).ok();
}

#[test]
fn every_order_is_cooked_or_among_the_dead_letters_whoever_dies() {
    let dirs = [(); 3].map(|()| tempfile::tempdir().expect("a directory"));
    let [one, two, three] = three_nodes(&dirs);
    done(&one, &["topic", "create", "orders", "--partitions", "3", "--replication-factor", "3"]);
    let letters = ["group", "alter", "kitchen", "--config", "errors.deadletterqueue.topic.name=dlq.kitchen"];
    done(&one, &letters);
    let (orders, ledger) = (orders(), dirs[0].path().join("cooked"));
    produce(&one, &orders);

    let bootstrap = [&one, &two, &three].map(|node| node.address().to_string()).join(",");
    let begin = |script, more| worker(&bootstrap, script, &ledger, more);
    let mut workers: Vec<Child> =
        (0..5).map(|_| begin(WORK, &["--workers", "4", "--from-beginning"])).collect();
    wait_for("nobody works", &one, || worked(&ledger).len() > orders.len() / 10);
    workers[0].kill().expect("it was running");
    workers.push(begin(WORK, &["--workers", "4"]));
    one.kill();
    let good: BTreeSet<String> = orders.iter().filter(|order| order.starts_with("order")).cloned().collect();
    wait_for("orders are missing", &two, || worked(&ledger).is_superset(&good));
    let poison: BTreeSet<&String> = orders.iter().filter(|order| order.starts_with("poison")).collect();
    until(&two, &["dlq", "show", "dlq.kitchen", "--json"], |said| {
        poison.iter().all(|order| said.contains(&format!(r#""{order}""#)))
    });
    for mut worker in workers {
        // In order, so that they leave the group. The killed one is not there any more.
        let _ = Command::new("kill").args(["-TERM", &worker.id().to_string()]).stderr(Stdio::null()).status();
        worker.wait().expect("it is our child");
    }

    done(&two, &["dlq", "redrive", "dlq.kitchen"]);
    // One worker for several brokers, of which some have nothing to do.
    let mended = begin(MENDED, &["--idle", "5"]).wait().expect("it is our child");
    assert!(mended.success());
    assert_eq!(worked(&ledger), orders.into_iter().collect(), "everything is cooked in the end");
    for node in [two, three] {
        node.stop_cleanly();
    }
}
