//! `highwater restore` with real processes and a directory for a store.

mod backups;
mod omissions;
mod topics;

use crate::broker::harness::{Broker, PATIENCE, Serve};
use crate::cluster::harness::{DevCluster, plain};
use crate::retry::Retry;
use serde_json::Value;
use std::path::PathBuf;
use tempfile::TempDir;

/// A store, and a place for the files of commands.
struct Site {
    dir: TempDir,
}

impl Site {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("store")).unwrap();
        std::fs::write(dir.path().join("ten.txt"), numbers(0..10)).unwrap();
        std::fs::write(dir.path().join("order.avsc"), r#"{"type":"record","name":"Order","fields":[]}"#)
            .unwrap();
        Self { dir }
    }

    /// Runs a restore that must ask for a choice between two, and returns the flags of the older one.
    #[track_caller]
    fn first_choice(&self, bootstrap: &str, words: &str) -> String {
        let (code, _, errors) = self.run(bootstrap, words);
        let choices =
            Vec::from_iter(errors.lines().filter_map(|line| line.trim().split_once("  backup of ")));
        assert!(code == 1 && choices.len() == 2, "{errors}");
        choices[0].0.to_owned()
    }

    fn url(&self) -> String {
        format!("file://{}", self.dir.path().join("store").display())
    }

    /// The flags of nodes that save everything at once.
    fn flags(&self) -> Vec<String> {
        let settings = [
            &format!("highwater.tiering.url={}", self.url()),
            "highwater.tiering.backup=true",
            "highwater.tiering.interval.ms=100",
            "highwater.tiering.metadata.interval.ms=100",
            "remote.log.manager.task.interval.ms=50",
            "offsets.topic.num.partitions=2",
            "group.initial.rebalance.delay.ms=0",
        ];
        settings.into_iter().flat_map(|setting| ["--set".to_owned(), setting.to_owned()]).collect()
    }

    fn cluster(&self) -> DevCluster {
        DevCluster::start(&Vec::from_iter(self.flags().iter().map(String::as_str)))
    }

    fn broker(&self, data: &str) -> Serve {
        Serve::at(&self.dir.path().join(data)).args(self.flags().iter().map(String::as_str))
    }

    /// Runs a command, in which URL stands for the store. Gives its exit code, its output and its errors.
    fn run(&self, bootstrap: &str, words: &str) -> (i32, String, String) {
        let mut command = plain();
        command.args(words.split(' ').map(|word| if word == "URL" { self.url() } else { word.to_owned() }));
        let ran = command.env("HIGHWATER_BOOTSTRAP", bootstrap).current_dir(&self.dir).output().unwrap();
        (
            ran.status.code().unwrap(),
            String::from_utf8(ran.stdout).unwrap(),
            String::from_utf8(ran.stderr).unwrap(),
        )
    }

    #[track_caller]
    fn done(&self, bootstrap: &str, words: &str) -> String {
        let (code, out, errors) = self.run(bootstrap, words);
        assert_eq!(code, 0, "{words}\n{out}{errors}");
        out
    }

    #[track_caller]
    fn refused(&self, bootstrap: &str, words: &str, why: &str) {
        let (code, out, errors) = self.run(bootstrap, words);
        assert!(code == 1 && format!("{out}{errors}").contains(why), "{words}: {code}\n{out}{errors}");
    }

    /// Waits until a rehearsal shows these sums of the partitions' ends.
    #[track_caller]
    fn saved(&self, ends: &[(&str, i64)]) -> Value {
        Retry::within(PATIENCE).interval_ms(100).run(|| {
            let (_, out, errors) = self.run("127.0.0.1:1", "restore URL --dry-run --json");
            let report: Value = serde_json::from_str(&out).unwrap_or_default();
            let end_of = |topic: &str| -> i64 {
                let partitions = report["partitions"].as_array().into_iter().flatten();
                partitions
                    .filter(|row| row["topic"] == topic)
                    .filter_map(|row| row["end_offset"].as_i64())
                    .sum()
            };
            if report.is_object() && ends.iter().all(|(topic, end)| end_of(topic) >= *end) {
                return Ok(report);
            }
            Err(format!("{ends:?} is not saved\n{out}{errors}"))
        })
    }

    /// The names of all files of the store.
    fn objects(&self) -> Vec<PathBuf> {
        let mut found = vec![self.dir.path().join("store")];
        while let Some(at) = found.iter().position(|path| path.is_dir()) {
            let folder = std::fs::read_dir(found.swap_remove(at)).unwrap();
            found.extend(folder.map(|entry| entry.unwrap().path()));
        }
        found.sort();
        found
    }
}

fn numbers(range: std::ops::Range<i32>) -> String {
    range.map(|number| format!("{number}\n")).collect()
}

fn address(broker: &Broker) -> String {
    broker.address().to_string()
}

#[test]
fn three_nodes_come_back_after_all_disks_are_lost_twice() {
    let site = Site::new();
    let old = site.cluster();
    let at = old.bootstrap();
    site.done(&at, "topic create orders --partitions 1 --config retention.ms=900000000");
    site.done(&at, "topic create prices --partitions 2 --config cleanup.policy=compact");
    site.done(&at, "produce orders --file ten.txt");
    site.done(&at, "produce prices --key k --file ten.txt");
    site.done(&at, "group reset-offsets billing --topic orders --to-offset 4 --execute");
    site.done(&at, "schema register orders-value order.avsc");
    site.saved(&[("orders", 10), ("prices", 10), ("__consumer_offsets", 1), ("__schemas", 1)]);
    site.refused(&at, "restore URL", "this cluster has written the backups");
    drop(old);

    let new = site.cluster();
    let at = new.bootstrap();
    site.done(&at, "topic create early");
    site.refused(&at, "restore URL", "this one has early");
    site.done(&at, "topic delete early");
    // A node that is not the active controller forwards the request.
    let [first, second, _] = Vec::from_iter(at.split(','))[..] else { panic!("three nodes") };
    assert!(site.done(first, "restore URL").contains("come back with remote.storage.enable=true"));
    assert!(site.done(second, "restore URL").contains("Nothing is changed"));
    assert_eq!(site.done(&at, "consume orders --group billing --count 3"), numbers(4..7));
    assert_eq!(site.done(&at, "consume prices"), numbers(0..10));
    assert!(site.done(&at, "schema show orders-value").contains("Order"));
    assert!(site.done(&at, "topic describe orders").contains("900000000"));
    site.done(&at, "produce orders --file ten.txt");
    site.saved(&[("orders", 20)]);
    drop(new);

    let third = site.broker("third").start();
    let at = address(&third);
    assert!(site.done(&at, "restore URL --download").contains("replication factor is lowered to 1"));
    assert_eq!(site.done(&at, "consume orders"), numbers(0..10).repeat(2));
}

#[test]
fn the_same_user_logs_in_and_only_an_administrator_restores() {
    let site = Site::new();
    site.done("", "secure init .");
    let settings = site.dir.path().join("node-1.properties");
    let serve = |data| site.broker(data).args(["--config", settings.to_str().unwrap()]);
    let old = serve("old").start();
    let by = |user: &str, words: &str| format!("{words} --config {user}.properties");
    let at = address(&old);
    site.done(&at, &by("admin", "user add ada --save ."));
    site.done(&at, &by("admin", "acl allow -u ada -o read -t orders"));
    site.done(&at, &by("admin", "topic create orders"));
    site.done(&at, &by("admin", "produce orders --file ten.txt"));
    site.saved(&[("orders", 10)]);
    old.kill();

    let new = serve("new").start();
    let at = address(&new);
    assert_eq!(site.run(&at, &by("ada", "consume orders")).0, 1, "the new cluster does not know her yet");
    site.done(&at, &by("admin", "user add bob --save ."));
    let before = site.objects();
    site.refused(&at, &by("bob", "restore URL"), "CLUSTER_AUTHORIZATION_FAILED");
    site.done(&at, &by("admin", "acl allow -u bob -o alter-configs --cluster"));
    site.refused(&at, &by("bob", "restore URL"), "lacks the alter permission on the cluster");
    assert_eq!(site.objects(), before, "a refused restore claims nothing");

    site.done(&at, &by("admin", "restore URL"));
    assert_eq!(site.done(&at, &by("ada", "consume orders")), numbers(0..10));
    site.refused(&at, &by("ada", "produce orders --file ten.txt"), "AUTHORIZATION_FAILED");
}

#[test]
fn a_deleted_topic_comes_back_and_overwrites_nothing() {
    let site = Site::new();
    let broker = site.broker("data").start();
    let at = address(&broker);
    for topic in ["orders", "rides"] {
        site.done(&at, &format!("topic create {topic}"));
        site.done(&at, &format!("produce {topic} --file ten.txt"));
    }
    site.saved(&[("orders", 10), ("rides", 10)]);
    site.refused(&at, "restore URL --topic trips", "no backup with a topic trips");
    site.done(&at, "topic delete orders rides");

    assert!(site.done(&at, "restore URL --topic rides").contains("offsets of groups"));
    assert!(site.done(&at, "restore URL --topic rides").contains("Nothing is changed"));
    site.done(&at, "produce rides --file ten.txt");
    assert_eq!(site.done(&at, "consume rides"), numbers(0..10).repeat(2));

    site.done(&at, "topic create orders");
    site.refused(&at, "restore URL --topic orders", "--as NEW");
    site.done(&at, "backup now");
    let deleted = site.first_choice(&at, "restore URL --topic orders --as orders-old");
    site.done(&at, &format!("restore URL --topic orders --as orders-old --download {deleted}"));
    assert_eq!(site.done(&at, "consume orders-old"), numbers(0..10));
    assert_eq!(site.done(&at, "consume orders"), "");
}

#[test]
fn a_missing_piece_fails_the_rehearsal_and_is_skipped_only_on_request() {
    let site = Site::new();
    site.refused("", "restore URL --dry-run", "no cluster has ever written");
    let old = site.broker("old").start();
    site.done(&address(&old), "topic create prices --config cleanup.policy=compact");
    site.done(&address(&old), "produce prices --key k --file ten.txt");
    site.saved(&[("prices", 10)]);
    let is_piece = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "piece");
    let first_pieces = Vec::from_iter(site.objects().into_iter().filter(is_piece));
    site.done(&address(&old), "produce prices --key k --file ten.txt");
    site.saved(&[("prices", 20)]);
    old.kill();
    for piece in first_pieces {
        std::fs::remove_file(piece).unwrap();
    }

    let before = site.objects();
    site.refused("", "restore URL --dry-run", "prices-0, offsets 0 to ");
    let new = site.broker("new").start();
    site.refused(&address(&new), "restore URL", "--skip-damaged");
    assert_eq!(site.objects(), before);
    site.done(&address(&new), "restore URL --skip-damaged");
    assert_eq!(site.done(&address(&new), "consume prices"), numbers(0..10));
}
