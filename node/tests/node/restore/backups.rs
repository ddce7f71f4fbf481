//! Backups that are current when it matters, stores with two clusters or none, and restores that compare the clusters.

use super::{Site, address, numbers};
use crate::broker::harness::{Broker, PATIENCE, Serve};
use crate::retry::{Retry, ensure};
use std::path::Path;
use std::process::Command;

impl Site {
    /// A node that uploads nothing by itself while a test runs.
    fn slow_broker(&self, data: &str) -> Broker {
        self.broker(data).args(["--set", "highwater.tiering.interval.ms=3600000"]).start()
    }

    /// Makes a topic with ten records.
    fn fill(&self, at: &str, topic: &str) {
        self.done(at, &format!("topic create {topic} --partitions 1"));
        self.done(at, &format!("produce {topic} --file ten.txt"));
    }

    /// Runs a command until it prints this.
    #[track_caller]
    fn until(&self, at: &str, words: &str, wanted: &str) {
        Retry::within(PATIENCE).interval_ms(100).run(|| {
            let (_, out, errors) = self.run(at, words);
            ensure(out.contains(wanted) || errors.contains(wanted), || {
                format!("{words} does not say {wanted}\n{out}{errors}")
            })
        });
    }
}

fn copy_directory(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
}

#[test]
fn a_backup_is_current_on_request_before_a_deletion_and_after_a_clean_stop() {
    let site = Site::new();
    let old = site.slow_broker("old");
    let at = address(&old);
    for topic in ["orders", "rides"] {
        site.fill(&at, topic);
    }
    site.done(&at, "backup now");
    site.done(&at, "backup status --max-records 0 --max-age 1ms orders");
    site.done(&at, "produce orders --file ten.txt");
    site.done(&at, "produce rides --file ten.txt");
    site.refused(&at, "backup status orders --max-records 9", "a restore would lose 10 records");
    site.refused(&at, "backup status orders --max-age 1ms", "older than --max-age for orders");
    site.done(&at, "backup status orders --max-records 10 --max-age 1h");
    site.refused(&at, "backup now trips", "there is no topic trips");

    site.done(&at, "topic delete rides");
    site.done(&at, "restore URL --topic rides");
    assert_eq!(site.done(&at, "consume rides"), numbers(0..10).repeat(2));
    old.stop_cleanly();

    let new = site.slow_broker("new");
    site.done(&address(&new), "restore URL");
    assert_eq!(site.done(&address(&new), "consume orders"), numbers(0..10).repeat(2));
}

#[test]
fn a_copy_of_the_disks_gets_no_lease_and_the_owner_reclaims_its_store() {
    let site = Site::new();
    let first = site.broker("real").start();
    site.fill(&address(&first), "orders");
    site.done(&address(&first), "backup now");
    first.stop_cleanly();
    copy_directory(&site.dir.path().join("real"), &site.dir.path().join("copy"));

    let real = site.broker("real").start();
    let at = address(&real);
    site.done(&at, "backup now");
    let copy = site.broker("copy").start();
    site.until(&address(&copy), "backup reclaim", "holds the lease");
    site.refused(&address(&copy), "backup reclaim --execute", "still renews the lease");
    site.done(&address(&copy), "produce orders --file ten.txt");
    site.refused(&address(&copy), "restore URL --topic orders --as beside", "does not hold the lease");
    site.refused(&address(&copy), "backup now", "nothing is uploaded or deleted");
    copy.stop_cleanly();

    site.until(&at, "backup reclaim", "A second cluster has used the store");
    assert!(site.done(&at, "backup reclaim --execute").contains("has its store again"));
    site.done(&at, "backup now");
    assert_eq!(site.saved(&[("orders", 10)])["partitions"][0]["end_offset"], 10);
    site.refused(&at, "restore URL", "this cluster has written the backups");
}

#[test]
fn the_disks_fill_a_store_that_has_lost_their_objects() {
    let site = Site::new();
    let old = site.slow_broker("old");
    site.fill(&address(&old), "orders");
    site.done(&address(&old), "backup now");
    let is_piece = |path: &std::path::PathBuf| path.extension().is_some_and(|it| it == "piece");
    for piece in site.objects().into_iter().filter(is_piece) {
        std::fs::remove_file(piece).unwrap();
    }
    site.refused("", "restore URL --dry-run", "damaged or missing");
    site.done("", "restore URL --dry-run --skip-damaged");
    site.done(&address(&old), "backup now");
    old.kill();

    let new = site.slow_broker("new");
    site.done(&address(&new), "restore URL");
    assert_eq!(site.done(&address(&new), "consume orders"), numbers(0..10));
}

#[test]
fn a_restore_that_only_reads_leaves_the_running_owner_alone() {
    let (site, staging) = (Site::new(), Site::new());
    let owner = site.broker("owner").start();
    site.fill(&address(&owner), "orders");
    site.done(&address(&owner), "backup now");
    let rival = site.broker("rival").start();
    site.refused(&address(&rival), "backup reclaim --execute --force", "has never had it");
    site.refused(&address(&rival), "restore URL", "still writes backups");
    site.refused(&address(&rival), "restore URL --read-only", "a second store");

    let new = staging.broker("data").start();
    let at = address(&new);
    staging.until(&at, "backup reclaim", "This cluster has its store");
    assert!(site.done(&at, "restore URL --read-only").contains("is unchanged"));
    assert!(site.done(&at, "restore URL --read-only").contains("Nothing is changed"));
    site.done(&at, "restore URL --read-only --topic orders --as again");
    site.done(&address(&owner), "produce orders --file ten.txt");
    site.done(&address(&owner), "backup now");

    owner.kill();
    rival.kill();
    std::fs::remove_dir_all(site.dir.path().join("store")).unwrap();
    for topic in ["orders", "again"] {
        assert_eq!(site.done(&at, &format!("consume {topic}")), numbers(0..10));
    }
    site.done(&at, "backup now");
    staging.done("", "restore URL --dry-run");
}

#[test]
fn a_name_of_several_topics_needs_a_choice_and_a_second_run_must_ask_for_the_same() {
    let site = Site::new();
    let broker = site.broker("data").start();
    let at = address(&broker);
    site.fill(&at, "orders");
    site.done(&at, "backup now");
    site.done(&at, "restore URL --topic orders --as beside");
    assert!(site.done(&at, "restore URL --topic orders --as beside").contains("Nothing is changed"));
    site.refused(&at, "restore URL --topic orders --as beside --download", "with no --download");
    site.done(&at, "produce orders --file ten.txt");
    assert_eq!(site.done(&at, "consume beside"), numbers(0..10));

    site.done(&at, "topic delete orders");
    site.fill(&at, "orders");
    site.done(&at, "topic delete orders");
    let older = site.first_choice(&at, "restore URL --topic orders");
    site.done(&at, &format!("restore URL --topic orders {older}"));
    assert_eq!(site.done(&at, "consume orders"), numbers(0..10).repeat(2));
    site.refused(&at, "restore URL --topic orders --at now", "an earlier restore has been here");
}

#[test]
fn a_cluster_with_weaker_defaults_keeps_the_records_and_asks_before_offsets_expire() {
    let site = Site::new();
    let old = site.broker("old").args(["--set", "log.retention.ms=-1", "--schemas", "127.0.0.1:0"]).start();
    site.fill(&address(&old), "orders");
    site.done(&address(&old), "schema register orders-value order.avsc");
    site.done(&address(&old), "backup now");
    old.kill();

    let weaker = ["--set", "log.retention.ms=1", "--set", "offsets.retention.minutes=1"];
    let new = site.broker("new").args(weaker).args(["--schemas", "127.0.0.1:0"]).start();
    let at = address(&new);
    site.refused(&at, "restore URL", "--allow-weaker-settings");
    let report = site.done(&at, "restore URL --allow-weaker-settings --set max.message.bytes=77777");
    assert!(report.contains("old cluster's default retention.ms=-1"), "{report}");
    assert!(site.done(&at, "topic describe orders").contains("77777"));
    assert_eq!(site.done(&at, "consume orders"), numbers(0..10));
    site.refused(&at, "restore URL", "other values of --set");

    // The backup may lack the last schemas, so their ids are not given out again.
    let other = r#"{"type":"record","name":"Account","fields":[]}"#;
    std::fs::write(site.dir.path().join("account.avsc"), other).unwrap();
    assert!(site.done(&at, "schema register accounts-value account.avsc").contains("100000001"));
}

#[test]
fn an_unclean_election_says_what_the_store_has_and_the_empty_disk_gets_it_back() {
    let site = Site::new();
    let cluster = site.cluster();
    let at = cluster.bootstrap();
    site.done(&at, "topic create orders --partitions 1 --replication-factor 1");
    site.done(&at, "produce orders --file ten.txt");
    site.done(&at, "backup now");
    let only = cluster.leader("orders", 0);
    cluster.lose_disk(only);
    site.run(&at, &format!("cluster replace {only} --wait 1"));

    site.until(&at, "cluster elect orders --unclean", "the object store has the records before offset 10");
    site.until(&at, "cluster elect orders --unclean --execute", "LEADER");
    site.until(&at, "consume orders", &numbers(0..10));
}

#[test]
fn a_node_without_the_store_does_not_lead_with_fewer_records_than_the_backup() {
    let site = Site::new();
    let first = site.slow_broker("data");
    site.fill(&address(&first), "orders");
    site.done(&address(&first), "backup now");
    first.kill();
    let data = site.dir.path().join("data");
    std::fs::write(data.join("orders-0/00000000000000000000.log"), b"").unwrap();

    let forgetful = Serve::at(&data).start();
    forgetful.says("the partition has no leader until the object store");
    forgetful.stop_cleanly();
    let again = site.slow_broker("data");
    site.until(&address(&again), "consume orders", &numbers(0..10));
}

#[test]
fn status_and_now_fail_for_what_a_restore_would_lack() {
    let site = Site::new();
    let broker = site.slow_broker("data");
    let at = address(&broker);
    site.done(
        &at,
        "topic create rides --partitions 1 --config remote.storage.enable=true --config local.retention.ms=1",
    );
    site.done(&at, "produce rides --file ten.txt");
    site.until(&at, "topic describe rides --json", "\"local_bytes\":0");
    site.done(&at, "backup now");
    site.refused(&at, "backup now rides --anew", "keep their objects");

    let is_list = |path: &std::path::PathBuf| path.extension().is_some_and(|it| it == "list");
    for list in site.objects().into_iter().filter(is_list) {
        std::fs::remove_file(list).unwrap();
    }
    site.done(&at, "produce rides --file ten.txt");
    site.refused(&at, "backup now", "--force gives their records up");
    site.refused(&at, "backup status", "the store has lost 1 object");
    site.done(&at, "backup now --force");
    site.done(&at, "backup status --max-records 0");

    site.done(&at, "config set highwater.tiering.backup=false");
    site.fill(&at, "orders");
    for words in ["backup now", "backup status --max-records 0"] {
        site.refused(&at, words, "these topics are not uploaded: orders");
        site.done(&at, &format!("{words} rides"));
    }
}

#[test]
fn disks_that_have_gone_back_in_time_leave_the_newer_backup_alone() {
    let site = Site::new();
    let (data, snapshot) = (site.dir.path().join("data"), site.dir.path().join("snapshot"));
    let first = site.slow_broker("data");
    site.fill(&address(&first), "orders");
    site.done(&address(&first), "backup now");
    let signal = |name: &str| Command::new("kill").args([name, &first.pid().to_string()]).status().unwrap();
    assert!(signal("-STOP").success());
    copy_directory(&data, &snapshot);
    assert!(signal("-CONT").success());
    for number in 0..10 {
        site.fill(&address(&first), &format!("later-{number}"));
    }
    site.done(&address(&first), "backup now");
    first.kill();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&snapshot, &data).unwrap();

    let back = site.slow_broker("data");
    site.refused(&address(&back), "backup now", "gone back in time");
    back.stop_cleanly();
    let again = site.slow_broker("data");
    let at = address(&again);
    site.refused(&at, "backup now", "gone back in time");
    site.refused(&at, "backup reclaim --execute", "later-");
    site.saved(&[("orders", 10), ("later-9", 10)]);

    site.done(&at, "backup reclaim --execute --force");
    site.done(&at, "produce orders --file ten.txt");
    site.done(&at, "backup now");
    site.refused("", "restore URL --dry-run", "110 records in 11 topics");
    site.refused("", "restore URL --dry-run", "20 records in 1 topic");
}

#[test]
fn a_restore_to_an_earlier_time_keeps_the_raised_delete_delay() {
    let site = Site::new();
    let old = site.broker("old").start();
    let at = address(&old);
    site.done(&at, "topic create orders --partitions 1");
    site.done(&at, "produce orders --file ten.txt");
    let report = site.saved(&[("orders", 10)]);
    site.done(&at, "config set highwater.tiering.delete.delay.ms=777000000");
    site.done(&at, "produce orders --file ten.txt");
    site.saved(&[("orders", 20)]);
    old.kill();

    let new = site.broker("new").start();
    let at = address(&new);
    site.done(&at, &format!("restore URL --force --at @{}", report["backup_timestamp"]));
    assert_eq!(site.done(&at, "consume orders").lines().count(), 10);
    assert!(site.done(&at, "config get highwater.tiering.delete.delay.ms").contains("777000000"));
}
