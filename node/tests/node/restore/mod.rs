//! `highwater restore` with real processes, and a directory as the object store.

mod backups;
mod group_offsets;
mod omissions;
mod open_cluster;
mod other_clusters;
mod reclaims;
mod second_attempts;
mod settings;
mod topics;
mod warnings;

use crate::broker::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::cluster::harness::{DevCluster, program_without_stdin};
use crate::retry::Retry;
use serde_json::Value;
use std::path::PathBuf;
use tempfile::TempDir;

/// A temporary directory that holds the object store and the input files of commands.
struct Fixture {
    dir: TempDir,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("store")).unwrap();
        std::fs::write(dir.path().join("ten.txt"), numbers(0..10)).unwrap();
        std::fs::write(dir.path().join("order.avsc"), r#"{"type":"record","name":"Order","fields":[]}"#)
            .unwrap();
        Self { dir }
    }

    /// Runs a restore that must offer two backups to choose from, and returns the flags that select the older one.
    #[track_caller]
    fn first_choice(&self, bootstrap: &str, args: &str) -> String {
        let (code, _, stderr) = self.run(bootstrap, args);
        let choices =
            Vec::from_iter(stderr.lines().filter_map(|line| line.trim().split_once("  backup of ")));
        assert!(code == 1 && choices.len() == 2, "{stderr}");
        choices[0].0.to_owned()
    }

    fn url(&self) -> String {
        format!("file://{}", self.dir.path().join("store").display())
    }

    /// Returns the flags with which nodes back up every change promptly.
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

    /// Runs a command, replacing the argument `URL` with the store's URL. Returns the exit code, stdout and stderr.
    fn run(&self, bootstrap: &str, args: &str) -> (i32, String, String) {
        let mut command = program_without_stdin();
        command.args(args.split(' ').map(|arg| if arg == "URL" { self.url() } else { arg.to_owned() }));
        let output = command.env("HIGHWATER_BOOTSTRAP", bootstrap).current_dir(&self.dir).output().unwrap();
        (
            output.status.code().unwrap(),
            String::from_utf8(output.stdout).unwrap(),
            String::from_utf8(output.stderr).unwrap(),
        )
    }

    #[track_caller]
    fn run_ok(&self, bootstrap: &str, args: &str) -> String {
        let (code, stdout, stderr) = self.run(bootstrap, args);
        assert_eq!(code, 0, "{args}\n{stdout}{stderr}");
        stdout
    }

    #[track_caller]
    fn assert_fails(&self, bootstrap: &str, args: &str, reason: &str) {
        let (code, stdout, stderr) = self.run(bootstrap, args);
        assert!(
            code == 1 && format!("{stdout}{stderr}").contains(reason),
            "{args}: {code}\n{stdout}{stderr}"
        );
    }

    /// Waits until the newest backup has, for each topic, the given sum of end offsets. Returns the dry run's report.
    #[track_caller]
    fn wait_for_backup(&self, ends: &[(&str, i64)]) -> Value {
        Retry::within(TEST_TIMEOUT).interval_ms(100).run(|| {
            let (_, stdout, stderr) = self.run("127.0.0.1:1", "restore URL --dry-run --json");
            let report: Value = serde_json::from_str(&stdout).unwrap_or_default();
            let sum = |table: &str, topic: &str, column: &str| -> i64 {
                let rows = report[table].as_array().into_iter().flatten();
                rows.filter(|row| row["topic"] == topic).filter_map(|row| row[column].as_i64()).sum()
            };
            let end_of = |topic: &str| {
                let later_uploads =
                    sum("cuts", topic, "end_offset") - sum("cuts", topic, "backup_end_offset");
                sum("partitions", topic, "end_offset") - later_uploads
            };
            if report.is_object() && ends.iter().all(|(topic, end)| end_of(topic) >= *end) {
                return Ok(report);
            }
            Err(format!("{ends:?} is not backed up\n{stdout}{stderr}"))
        })
    }

    /// Returns the sorted paths of all objects in the store.
    fn objects(&self) -> Vec<PathBuf> {
        let mut found = vec![self.dir.path().join("store")];
        while let Some(index) = found.iter().position(|path| path.is_dir()) {
            let folder = std::fs::read_dir(found.swap_remove(index)).unwrap();
            found.extend(folder.map(|entry| entry.unwrap().path()));
        }
        found.sort();
        found
    }
}

/// Overwrites an object with zeros. It keeps its size, because the cluster would repair a truncated chunk.
fn corrupt(object: impl AsRef<std::path::Path>) {
    let size = std::fs::read(&object).unwrap().len();
    std::fs::write(object, vec![0; size]).unwrap();
}

fn numbers(range: std::ops::Range<i32>) -> String {
    range.map(|number| format!("{number}\n")).collect()
}

fn address(broker: &Broker) -> String {
    broker.address().to_string()
}

#[test]
fn three_nodes_are_restored_after_losing_all_disks_twice() {
    let fixture = Fixture::new();
    let old = fixture.cluster();
    let bootstrap = old.bootstrap();
    fixture.run_ok(&bootstrap, "topic create orders --partitions 1 --config retention.ms=900000000");
    fixture.run_ok(&bootstrap, "topic create prices --partitions 2 --config cleanup.policy=compact");
    fixture.run_ok(&bootstrap, "produce orders --file ten.txt");
    fixture.run_ok(&bootstrap, "produce prices --key k --file ten.txt");
    fixture.run_ok(&bootstrap, "group reset-offsets billing --topic orders --to-offset 4 --execute");
    fixture.run_ok(&bootstrap, "schema register orders-value order.avsc");
    fixture.wait_for_backup(&[("orders", 10), ("prices", 10), ("__consumer_offsets", 1), ("__schemas", 1)]);
    fixture.assert_fails(&bootstrap, "restore URL", "this cluster has written the backups");
    drop(old);

    let new = fixture.cluster();
    let bootstrap = new.bootstrap();
    fixture.run_ok(&bootstrap, "topic create early");
    fixture.assert_fails(&bootstrap, "restore URL", "this one has early");
    fixture.run_ok(&bootstrap, "topic delete early");
    // A node that is not the active controller forwards the request.
    let [first, second, _] = Vec::from_iter(bootstrap.split(','))[..] else { panic!("three nodes") };
    assert!(fixture.run_ok(first, "restore URL").contains("come back with remote.storage.enable=true"));
    assert!(fixture.run_ok(second, "restore URL").contains("Nothing is changed"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders --group billing --count 3"), numbers(4..7));
    assert_eq!(fixture.run_ok(&bootstrap, "consume prices"), numbers(0..10));
    assert!(fixture.run_ok(&bootstrap, "schema show orders-value").contains("Order"));
    assert!(fixture.run_ok(&bootstrap, "topic describe orders").contains("900000000"));
    fixture.run_ok(&bootstrap, "produce orders --file ten.txt --value-format raw");
    fixture.wait_for_backup(&[("orders", 20)]);
    drop(new);

    let third = fixture.broker("third").start();
    let bootstrap = address(&third);
    assert!(
        fixture.run_ok(&bootstrap, "restore URL --download").contains("replication factor is lowered to 1")
    );
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders"), numbers(0..10).repeat(2));
}

#[test]
fn users_are_restored_and_only_an_administrator_may_restore() {
    let fixture = Fixture::new();
    fixture.run_ok("", "secure init .");
    let settings = fixture.dir.path().join("node-1.properties");
    let serve = |data| fixture.broker(data).args(["--config", settings.to_str().unwrap()]);
    let old = serve("old").start();
    let as_user = |user: &str, args: &str| format!("{args} --config {user}.properties");
    let bootstrap = address(&old);
    fixture.run_ok(&bootstrap, &as_user("admin", "user add ada --save ."));
    fixture.run_ok(&bootstrap, &as_user("admin", "acl allow -u ada -o read -t orders"));
    fixture.run_ok(&bootstrap, &as_user("admin", "topic create orders"));
    fixture.run_ok(&bootstrap, &as_user("admin", "produce orders --file ten.txt"));
    fixture.wait_for_backup(&[("orders", 10)]);
    old.kill();

    let new = serve("new").start();
    let bootstrap = address(&new);
    assert_eq!(
        fixture.run(&bootstrap, &as_user("ada", "consume orders")).0,
        1,
        "the new cluster does not know her yet"
    );
    fixture.run_ok(&bootstrap, &as_user("admin", "user add bob --save ."));
    let before = fixture.objects();
    fixture.assert_fails(&bootstrap, &as_user("bob", "restore URL"), "CLUSTER_AUTHORIZATION_FAILED");
    fixture.run_ok(&bootstrap, &as_user("admin", "acl allow -u bob -o alter-configs --cluster"));
    fixture.assert_fails(
        &bootstrap,
        &as_user("bob", "restore URL"),
        "lacks the alter permission on the cluster",
    );
    assert_eq!(fixture.objects(), before, "a refused restore claims nothing");

    fixture.run_ok(&bootstrap, &as_user("admin", "restore URL"));
    assert_eq!(fixture.run_ok(&bootstrap, &as_user("ada", "consume orders")), numbers(0..10));
    fixture.assert_fails(
        &bootstrap,
        &as_user("ada", "produce orders --file ten.txt"),
        "AUTHORIZATION_FAILED",
    );
}

#[test]
fn restoring_a_deleted_topic_overwrites_nothing() {
    let fixture = Fixture::new();
    let broker = fixture.broker("data").start();
    let bootstrap = address(&broker);
    for topic in ["orders", "rides"] {
        fixture.run_ok(&bootstrap, &format!("topic create {topic}"));
        fixture.run_ok(&bootstrap, &format!("produce {topic} --file ten.txt"));
    }
    fixture.wait_for_backup(&[("orders", 10), ("rides", 10)]);
    fixture.assert_fails(&bootstrap, "restore URL --topic trips", "no backup with a topic trips");
    fixture.run_ok(&bootstrap, "topic delete orders rides");

    assert!(fixture.run_ok(&bootstrap, "restore URL --topic rides").contains("Restored: 1 topic"));
    assert!(fixture.run_ok(&bootstrap, "restore URL --topic rides").contains("Nothing is changed"));
    fixture.run_ok(&bootstrap, "produce rides --file ten.txt");
    assert_eq!(fixture.run_ok(&bootstrap, "consume rides"), numbers(0..10).repeat(2));

    fixture.run_ok(&bootstrap, "topic create orders");
    fixture.assert_fails(&bootstrap, "restore URL --topic orders", "--as NEW");
    fixture.run_ok(&bootstrap, "backup now");
    let deleted = fixture.first_choice(&bootstrap, "restore URL --topic orders --as orders-old");
    fixture.run_ok(&bootstrap, &format!("restore URL --topic orders --as orders-old --download {deleted}"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders-old"), numbers(0..10));
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders"), "");
}

#[test]
fn a_missing_chunk_fails_the_dry_run_and_is_skipped_only_on_request() {
    let fixture = Fixture::new();
    fixture.assert_fails("", "restore URL --dry-run", "no cluster has ever written");
    let old = fixture.broker("old").start();
    fixture.run_ok(&address(&old), "topic create prices --config cleanup.policy=compact");
    fixture.run_ok(&address(&old), "produce prices --key k --file ten.txt");
    fixture.wait_for_backup(&[("prices", 10)]);
    let is_chunk = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "piece");
    let first_chunks = Vec::from_iter(fixture.objects().into_iter().filter(is_chunk));
    fixture.run_ok(&address(&old), "produce prices --key k --file ten.txt");
    fixture.wait_for_backup(&[("prices", 20)]);
    old.kill();
    for chunk in first_chunks {
        std::fs::remove_file(chunk).unwrap();
    }

    let before = fixture.objects();
    fixture.assert_fails("", "restore URL --dry-run", "prices-0, offsets 0 to ");
    let new = fixture.broker("new").start();
    fixture.assert_fails(&address(&new), "restore URL", "--skip-damaged");
    assert_eq!(fixture.objects(), before);
    fixture.run_ok(&address(&new), "restore URL --skip-damaged");
    assert_eq!(fixture.run_ok(&address(&new), "consume prices"), numbers(0..10));
}
