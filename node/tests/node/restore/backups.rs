//! Backup freshness, ownership of the store, and restores into a cluster with different settings.

use super::{Fixture, address, numbers};
use crate::broker::harness::{Broker, Serve, TEST_TIMEOUT};
use crate::directories::copy_directory;
use crate::launcher::signal;
use crate::retry::{Retry, ensure};
use std::process::Command;

impl Fixture {
    /// Starts a node whose periodic upload never runs during a test.
    fn slow_broker(&self, data: &str) -> Broker {
        self.broker(data).args(["--set", "highwater.tiering.interval.ms=3600000"]).start()
    }

    /// Creates a topic with ten records.
    fn fill(&self, bootstrap: &str, topic: &str) {
        self.run_ok(bootstrap, &format!("topic create {topic} --partitions 1"));
        self.run_ok(bootstrap, &format!("produce {topic} --file ten.txt"));
    }

    /// Repeats a command until its output contains `expected`.
    #[track_caller]
    pub(super) fn until(&self, bootstrap: &str, args: &str, expected: &str) {
        Retry::within(TEST_TIMEOUT).interval_ms(100).run(|| {
            let (_, stdout, stderr) = self.run(bootstrap, args);
            ensure(stdout.contains(expected) || stderr.contains(expected), || {
                format!("{args} does not print {expected}\n{stdout}{stderr}")
            })
        });
    }
}

#[test]
fn a_backup_is_current_on_request_before_a_deletion_and_after_a_clean_stop() {
    let fixture = Fixture::new();
    let old = fixture.slow_broker("old");
    let bootstrap = address(&old);
    for topic in ["orders", "rides"] {
        fixture.fill(&bootstrap, topic);
    }
    fixture.run_ok(&bootstrap, "backup now");
    fixture.run_ok(&bootstrap, "backup status --max-records 0 --max-age 1ms orders");
    fixture.run_ok(&bootstrap, "produce orders --file ten.txt");
    fixture.run_ok(&bootstrap, "produce rides --file ten.txt");
    fixture.assert_fails(
        &bootstrap,
        "backup status orders --max-records 9",
        "a restore would lose 10 records",
    );
    fixture.assert_fails(&bootstrap, "backup status orders --max-age 1ms", "older than --max-age for orders");
    fixture.run_ok(&bootstrap, "backup status orders --max-records 10 --max-age 1h");
    fixture.assert_fails(&bootstrap, "backup now trips", "there is no topic trips");

    fixture.run_ok(&bootstrap, "topic delete rides");
    fixture.run_ok(&bootstrap, "restore URL --topic rides");
    assert_eq!(fixture.run_ok(&bootstrap, "consume rides"), numbers(0..10).repeat(2));
    old.stop_cleanly();

    let new = fixture.slow_broker("new");
    fixture.run_ok(&address(&new), "restore URL");
    assert_eq!(fixture.run_ok(&address(&new), "consume orders"), numbers(0..10).repeat(2));
}

#[test]
fn a_restore_from_a_former_store_names_the_new_one() {
    let fixture = Fixture::new();
    let old = fixture.slow_broker("old");
    let bootstrap = address(&old);
    fixture.fill(&bootstrap, "orders");
    let paused = "-c remote.log.copy.disable=true";
    fixture.run_ok(&bootstrap, &format!("topic create private {paused}"));
    fixture.run_ok(&bootstrap, &format!("topic create tiered -c remote.storage.enable=true {paused}"));
    fixture.run_ok(&bootstrap, "backup now");
    let second = format!("file://{}", fixture.dir.path().join("second").display());
    std::fs::create_dir(fixture.dir.path().join("second")).unwrap();
    fixture.run_ok(&bootstrap, &format!("config set highwater.tiering.url={second}"));
    let moved = format!("moved to {second} at");
    fixture.until(&bootstrap, "backup list URL", &moved);
    fixture.run_ok(&bootstrap, "produce orders --file ten.txt");
    fixture.assert_fails(&bootstrap, "restore URL --dry-run", &moved);
    fixture.assert_fails(&bootstrap, "restore URL --dry-run --topic orders", &moved);
    for flags in ["--dry-run", "--as old-orders"] {
        let (code, _, stderr) =
            fixture.run(&bootstrap, &format!("restore URL --topic orders --read-only {flags}"));
        assert!(code == 0 && stderr.contains(&moved), "{stderr}");
    }
    old.kill();

    let new = fixture.slow_broker("new");
    let bootstrap = address(&new);
    let (code, _, stderr) = fixture.run(&bootstrap, "restore URL");
    assert!(code == 1 && stderr.contains(&moved), "{stderr}");
    let report = fixture.run_ok(&bootstrap, &format!("restore URL {}", stderr.split('`').nth(1).unwrap()));
    assert!(report.contains("now resume: tiered.") && report.contains("not backed up: private."), "{report}");
    fixture.run_ok(&bootstrap, "produce tiered --file ten.txt");
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders"), numbers(0..10));
    fixture.run_ok(&bootstrap, "backup now");
    fixture.run_ok(&bootstrap, "restore URL --dry-run");
}

#[test]
fn a_move_by_restart_repairs_a_truncated_copy_and_is_marked_on_request() {
    let (old, new) = (Fixture::new(), Fixture::new());
    let broker = old.broker("data").start();
    old.fill(&address(&broker), "orders");
    old.run_ok(&address(&broker), "backup now");
    broker.stop_cleanly();
    let stores = [&old, &new].map(|fixture| fixture.dir.path().join("store/."));
    std::fs::create_dir_all(new.dir.path().join("store")).unwrap();
    assert!(Command::new("cp").arg("-a").args(stores).status().unwrap().success());
    let chunk = new.objects().into_iter().find(|path| path.extension().is_some_and(|it| it == "piece"));
    std::fs::File::options().write(true).open(chunk.unwrap()).unwrap().set_len(9).unwrap();
    let mark = format!("backup mark-moved URL --to {}", new.url());
    old.assert_fails("", &mark, "no later backup");

    let broker = new.broker(old.dir.path().join("data").to_str().unwrap()).start();
    new.run_ok(&address(&broker), "backup now");
    new.run_ok("", "restore URL --dry-run");
    old.until("", &format!("{mark} --dry-run"), "Would record");
    old.run_ok("", "restore URL --dry-run");
    old.run_ok("", &mark);
    old.assert_fails("", "restore URL --dry-run", &format!("moved to {} at", new.url()));
}

#[test]
fn a_copy_of_the_disks_gets_no_lease_and_the_owner_reclaims_its_store() {
    let fixture = Fixture::new();
    let first = fixture.broker("real").start();
    fixture.fill(&address(&first), "orders");
    fixture.run_ok(&address(&first), "backup now");
    first.stop_cleanly();
    copy_directory(&fixture.dir.path().join("real"), &fixture.dir.path().join("copy"));

    let real = fixture.broker("real").start();
    let bootstrap = address(&real);
    fixture.run_ok(&bootstrap, "backup now");
    let copy = fixture.broker("copy").start();
    fixture.until(&address(&copy), "backup reclaim", "holds the lease");
    fixture.assert_fails(&address(&copy), "backup reclaim --execute", "still renews the lease");
    fixture.run_ok(&address(&copy), "produce orders --file ten.txt");
    fixture.assert_fails(
        &address(&copy),
        "restore URL --topic orders --as beside",
        "does not hold the lease",
    );
    fixture.assert_fails(&address(&copy), "backup now", "nothing is uploaded or deleted");
    copy.stop_cleanly();

    fixture.until(&bootstrap, "backup reclaim", "A second cluster has used the store");
    assert!(fixture.run_ok(&bootstrap, "backup reclaim --execute").contains("has its store again"));
    fixture.run_ok(&bootstrap, "backup now");
    assert_eq!(fixture.wait_for_backup(&[("orders", 10)])["partitions"][0]["end_offset"], 10);
    fixture.assert_fails(&bootstrap, "restore URL", "this cluster has written the backups");
}

#[test]
fn lost_objects_are_uploaded_again_from_the_disks() {
    let fixture = Fixture::new();
    let old = fixture.slow_broker("old");
    fixture.fill(&address(&old), "orders");
    fixture.run_ok(&address(&old), "backup now");
    let is_chunk = |path: &std::path::PathBuf| path.extension().is_some_and(|it| it == "piece");
    // The controller's periodic audit could otherwise repair the store before the dry run reads it.
    signal(old.pid(), "-STOP");
    for chunk in fixture.objects().into_iter().filter(is_chunk) {
        std::fs::remove_file(chunk).unwrap();
    }
    fixture.assert_fails("", "restore URL --dry-run", "damaged or missing");
    fixture.run_ok("", "restore URL --dry-run --skip-damaged");
    signal(old.pid(), "-CONT");
    fixture.run_ok(&address(&old), "backup now");
    old.kill();

    let new = fixture.slow_broker("new");
    fixture.run_ok(&address(&new), "restore URL");
    assert_eq!(fixture.run_ok(&address(&new), "consume orders"), numbers(0..10));
}

#[test]
fn a_read_only_restore_does_not_affect_the_running_owner() {
    let (fixture, staging) = (Fixture::new(), Fixture::new());
    let owner = fixture.broker("owner").args(["--schemas", "127.0.0.1:0"]).start();
    fixture.fill(&address(&owner), "orders");
    fixture.run_ok(&address(&owner), "schema register orders-value order.avsc");
    fixture.run_ok(&address(&owner), "backup now");
    let rival = fixture.broker("rival").start();
    fixture.assert_fails(&address(&rival), "backup reclaim --execute --force", "has never had it");
    fixture.assert_fails(&address(&rival), "restore URL", "still writes backups");
    fixture.assert_fails(&address(&rival), "restore URL --read-only", "a second store");

    let new = staging.broker("data").args(["--schemas", "127.0.0.1:0"]).start();
    let bootstrap = address(&new);
    staging.until(&bootstrap, "backup reclaim", "This cluster has its store");
    assert!(fixture.run_ok(&bootstrap, "restore URL --read-only").contains("is unchanged"));
    assert!(fixture.run_ok(&bootstrap, "restore URL --read-only").contains("Nothing is changed"));
    fixture.run_ok(&bootstrap, "restore URL --read-only --topic orders --as again");
    std::fs::write(fixture.dir.path().join("fare.avsc"), r#""long""#).unwrap();
    let registered = fixture.run_ok(&bootstrap, "schema register fares-value fare.avsc --json");
    let id = serde_json::from_str::<serde_json::Value>(&registered).unwrap()["id"].as_i64().unwrap();
    assert!((110_000_001..140_000_001).contains(&id), "{registered}");
    fixture.run_ok(&address(&owner), "produce orders --file ten.txt --value-format raw");
    fixture.run_ok(&address(&owner), "backup now");
    fixture.assert_fails(
        &bootstrap,
        "restore URL --read-only",
        "lacks records that the store has now, of orders",
    );

    owner.kill();
    rival.kill();
    std::fs::remove_dir_all(fixture.dir.path().join("store")).unwrap();
    for topic in ["orders", "again"] {
        assert_eq!(fixture.run_ok(&bootstrap, &format!("consume {topic}")), numbers(0..10));
    }
    fixture.run_ok(&bootstrap, "backup now");
    staging.run_ok("", "restore URL --dry-run");
}

#[test]
fn an_ambiguous_topic_name_needs_a_choice_and_a_repeated_restore_needs_the_same_flags() {
    let fixture = Fixture::new();
    let broker = fixture.broker("data").start();
    let bootstrap = address(&broker);
    fixture.fill(&bootstrap, "orders");
    fixture.run_ok(&bootstrap, "backup now");
    fixture.run_ok(&bootstrap, "restore URL --topic orders --as beside");
    assert!(
        fixture.run_ok(&bootstrap, "restore URL --topic orders --as beside").contains("Nothing is changed")
    );
    fixture.assert_fails(
        &bootstrap,
        "restore URL --topic orders --as beside --download",
        "with no --download",
    );
    fixture.run_ok(&bootstrap, "produce orders --file ten.txt");
    assert_eq!(fixture.run_ok(&bootstrap, "consume beside"), numbers(0..10));

    fixture.run_ok(&bootstrap, "topic delete orders");
    fixture.fill(&bootstrap, "orders");
    fixture.run_ok(&bootstrap, "topic delete orders");
    let older = fixture.first_choice(&bootstrap, "restore URL --topic orders");
    fixture.run_ok(&bootstrap, &format!("restore URL --topic orders {older}"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders"), numbers(0..10).repeat(2));
    fixture.assert_fails(
        &bootstrap,
        "restore URL --topic orders --at now",
        "a topic of this name was already restored",
    );
}

#[test]
fn weaker_defaults_keep_restored_records_and_shorter_offset_retention_needs_a_flag() {
    let fixture = Fixture::new();
    let old = fixture
        .broker("old")
        .args(["--set", "log.retention.ms=-1", "--schemas", "127.0.0.1:0"])
        .set("message.max.bytes=5000000")
        .set("log.message.timestamp.after.max.ms=7200000")
        .set("log.roll.hours=1")
        .start();
    fixture.fill(&address(&old), "orders");
    fixture.run_ok(&address(&old), "schema register orders-value order.avsc");
    fixture.run_ok(&address(&old), "backup now");
    old.kill();

    let weaker = ["--set", "log.retention.ms=1", "--set", "offsets.retention.minutes=1"];
    let new = fixture
        .broker("new")
        .args(weaker)
        .set("log.message.timestamp.type=LogAppendTime")
        .args(["--schemas", "127.0.0.1:0"])
        .start();
    let bootstrap = address(&new);
    fixture.assert_fails(&bootstrap, "restore URL", "--allow-weaker-settings");
    let report =
        fixture.run_ok(&bootstrap, "restore URL --allow-weaker-settings --set max.message.bytes=77777");
    assert!(report.contains("old cluster's default retention.ms=-1"), "{report}");
    assert!(report.contains("The old cluster had log.roll.ms=3600000"), "{report}");
    let described = fixture.run_ok(&bootstrap, "topic describe orders");
    for setting in ["max.message.bytes=77777", "timestamp.after.max.ms=7200000", "timestamp.type=CreateTime"]
    {
        assert!(described.contains(setting), "{described}");
    }
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders"), numbers(0..10));
    fixture.assert_fails(&bootstrap, "restore URL", "other values of --set");

    // The backup may lack the latest schemas, so the registry skips their ids.
    let other = r#"{"type":"record","name":"Account","fields":[]}"#;
    std::fs::write(fixture.dir.path().join("account.avsc"), other).unwrap();
    assert!(fixture.run_ok(&bootstrap, "schema register accounts-value account.avsc").contains("100000001"));
}

#[test]
fn an_unclean_election_reports_the_backed_up_records_and_recovers_them() {
    let fixture = Fixture::new();
    let cluster = fixture.cluster();
    let bootstrap = cluster.bootstrap();
    fixture.run_ok(&bootstrap, "topic create orders --partitions 1 --replication-factor 1");
    fixture.run_ok(&bootstrap, "produce orders --file ten.txt");
    fixture.run_ok(&bootstrap, "backup now");
    let only = cluster.leader("orders", 0);
    cluster.lose_disk(only);
    fixture.run(&bootstrap, &format!("cluster replace {only} --wait 1"));

    fixture.until(
        &bootstrap,
        "cluster elect orders --unclean",
        "the object store has the records before offset 10",
    );
    fixture.until(&bootstrap, "cluster elect orders --unclean --execute", "LEADER");
    fixture.until(&bootstrap, "consume orders", &numbers(0..10));
}

#[test]
fn a_node_without_the_store_does_not_lead_with_fewer_records_than_the_backup() {
    let fixture = Fixture::new();
    let first = fixture.slow_broker("data");
    fixture.fill(&address(&first), "orders");
    fixture.run_ok(&address(&first), "backup now");
    first.kill();
    let data = fixture.dir.path().join("data");
    std::fs::write(data.join("orders-0/00000000000000000000.log"), b"").unwrap();
    // The partition stays offline until the operator gives up the end of its log in this way.
    std::fs::remove_file(data.join("recovery-points")).unwrap();

    let without_store = Serve::at(&data).start();
    without_store.wait_for_log("the partition has no leader until the object store");
    without_store.stop_cleanly();
    let again = fixture.slow_broker("data");
    fixture.until(&address(&again), "consume orders", &numbers(0..10));
}

#[test]
fn backup_status_and_backup_now_fail_if_a_restore_would_be_incomplete() {
    let fixture = Fixture::new();
    let broker = fixture.slow_broker("data");
    let bootstrap = address(&broker);
    fixture.run_ok(
        &bootstrap,
        "topic create rides --partitions 1 --config remote.storage.enable=true --config local.retention.ms=1",
    );
    fixture.run_ok(&bootstrap, "produce rides --file ten.txt");
    fixture.until(&bootstrap, "topic describe rides --json", "\"local_bytes\":0");
    fixture.run_ok(&bootstrap, "backup now");
    fixture.assert_fails(&bootstrap, "backup now rides --anew", "keep their objects");

    let is_manifest = |path: &std::path::PathBuf| path.extension().is_some_and(|it| it == "list");
    for manifest in fixture.objects().into_iter().filter(is_manifest) {
        std::fs::remove_file(manifest).unwrap();
    }
    fixture.run_ok(&bootstrap, "produce rides --file ten.txt");
    fixture.assert_fails(&bootstrap, "backup now", "--force gives their records up");
    fixture.assert_fails(&bootstrap, "backup status", "the store has lost 1 object");
    let report = fixture.run_ok(&bootstrap, "backup now --force");
    assert!(report.contains("has given up") && report.contains("rides-0: offsets 0 to"), "{report}");
    fixture.run_ok(&bootstrap, "backup status --max-records 0");

    fixture.run_ok(&bootstrap, "config set highwater.tiering.backup=false --force");
    fixture.fill(&bootstrap, "orders");
    for args in ["backup now", "backup status --max-records 0"] {
        fixture.assert_fails(&bootstrap, args, "these topics are not uploaded: orders");
        fixture.run_ok(&bootstrap, &format!("{args} rides"));
    }
}

#[test]
fn backup_status_finds_lost_objects_and_backup_now_does_not_wait_for_a_foreign_store() {
    let fixture = Fixture::new();
    let remove = |part: &str| {
        let mut objects = fixture.objects();
        objects.retain(|path| path.to_string_lossy().contains(part));
        objects.iter().try_for_each(std::fs::remove_file).unwrap();
    };
    let old = fixture.idle_broker("old");
    let bootstrap = address(&old);
    fixture.fill(&bootstrap, "orders");
    fixture.run_ok(&bootstrap, "backup now");
    assert!(fixture.run_ok(&bootstrap, "backup status").contains("was checked for lost objects"));
    remove(".piece");
    fixture.assert_fails(&bootstrap, "backup status", "the store has lost");
    fixture.run_all(&bootstrap, &["backup now", "backup status"]);

    fixture.assert_fails("", "restore URL --topic young --dry-run", "highwater backup now young");
    fixture.run_all(&bootstrap, &["restore URL --topic orders --as tiered", "backup now"]);
    let download = "restore URL --topic tiered --download --dry-run";
    for (flags, has_advice) in [("", true), (" --set cleanup.policy=compact", false)] {
        assert_eq!(
            fixture.run_ok("", &format!("{download}{flags}")).contains("turns tiering off"),
            has_advice
        );
    }

    old.kill();
    remove("/claims/");
    let new = fixture.idle_broker("new");
    fixture.assert_fails(&address(&new), "backup now --timeout 30s", "nothing is backed up");
}

#[test]
fn a_forced_backup_keeps_the_records_that_an_earlier_manifest_lists() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.fill(&bootstrap, "orders");
    fixture.run_all(&bootstrap, &["backup now", "restore URL --topic orders --as copy", "backup now"]);
    let before = fixture.objects();
    fixture.run_all(&bootstrap, &["produce copy --file ten.txt", "backup now"]);
    let mut lost = fixture.objects();
    lost.retain(|path| !before.contains(path) && path.extension().is_some_and(|it| it == "list"));
    lost.iter().try_for_each(std::fs::remove_file).unwrap();

    fixture.assert_fails(&bootstrap, "backup now", "--force");
    fixture.run_all(&bootstrap, &["backup now --force", "restore URL --topic copy --as check --download"]);
    for args in ["consume copy", "consume check"] {
        assert_eq!(fixture.run_ok(&bootstrap, args), numbers(0..10).repeat(2));
    }
}

#[test]
fn backup_status_fails_before_a_topic_leaves_the_newest_backup() {
    let fixture = Fixture::new();
    let broker = fixture
        .broker("data")
        .set("highwater.tiering.interval.ms=3600000")
        .set("highwater.tiering.metadata.interval.ms=3600000")
        .start();
    let bootstrap = address(&broker);
    fixture.fill(&bootstrap, "orders");
    fixture.run_ok(&bootstrap, "backup now");
    fixture.run_ok(&bootstrap, "config set highwater.tiering.backup=false --force");
    fixture.until(&bootstrap, "backup status", "these topics are not uploaded: orders");
    let (_, report, _) = fixture.run(&bootstrap, "backup status --json");
    assert!(report.contains("\"unsaved_records\":0"), "the newest backup has changed: {report}");

    fixture.run_ok(&bootstrap, "config set highwater.tiering.metadata.interval.ms=50");
    fixture.until(&bootstrap, "restore URL --dry-run", "EMPTY: orders");
    fixture.run_ok(&bootstrap, "topic delete orders");
    let (_, _, refusal) = fixture.run(&bootstrap, "restore URL --topic orders");
    let flag = refusal.split('`').nth(1).expect("the refusal names an earlier backup");
    fixture.run_ok(&bootstrap, &format!("restore URL --topic orders {flag}"));
    assert_ne!(fixture.run_ok(&bootstrap, "consume orders"), "");
}

#[test]
fn rolled_back_disks_do_not_overwrite_a_newer_backup() {
    let fixture = Fixture::new();
    let (data, snapshot) = (fixture.dir.path().join("data"), fixture.dir.path().join("snapshot"));
    let first = fixture.slow_broker("data");
    fixture.fill(&address(&first), "orders");
    fixture.run_ok(&address(&first), "backup now");
    let signal = |name: &str| Command::new("kill").args([name, &first.pid().to_string()]).status().unwrap();
    assert!(signal("-STOP").success());
    copy_directory(&data, &snapshot);
    assert!(signal("-CONT").success());
    for number in 0..10 {
        fixture.fill(&address(&first), &format!("later-{number}"));
    }
    fixture.run_ok(&address(&first), "backup now");
    first.kill();
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&snapshot, &data).unwrap();

    let rolled_back = fixture.slow_broker("data");
    fixture.assert_fails(&address(&rolled_back), "backup now", "gone back in time");
    rolled_back.stop_cleanly();
    let again = fixture.slow_broker("data");
    let bootstrap = address(&again);
    fixture.assert_fails(&bootstrap, "backup now", "gone back in time");
    fixture.assert_fails(&bootstrap, "backup reclaim --execute", "later-");
    fixture.wait_for_backup(&[("orders", 10), ("later-9", 10)]);

    fixture.run_ok(&bootstrap, "backup reclaim --execute --force");
    fixture.run_ok(&bootstrap, "produce orders --file ten.txt");
    fixture.run_ok(&bootstrap, "backup now");
    fixture.assert_fails("", "restore URL --dry-run", "110 records in 11 topics");
    fixture.assert_fails("", "restore URL --dry-run", "20 records in 1 topic");
}

#[test]
fn a_restore_to_an_earlier_time_keeps_the_raised_delete_delay() {
    let fixture = Fixture::new();
    let old = fixture.broker("old").start();
    let bootstrap = address(&old);
    fixture.run_ok(&bootstrap, "topic create orders --partitions 1");
    fixture.run_ok(&bootstrap, "produce orders --file ten.txt");
    let report = fixture.wait_for_backup(&[("orders", 10)]);
    fixture.run_ok(&bootstrap, "config set highwater.tiering.delete.delay.ms=777000000");
    fixture.run_ok(&bootstrap, "produce orders --file ten.txt");
    fixture.wait_for_backup(&[("orders", 20)]);
    old.kill();

    let new = fixture.broker("new").start();
    let bootstrap = address(&new);
    fixture.run_ok(&bootstrap, &format!("restore URL --force --at @{}", report["backup_timestamp"]));
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders").lines().count(), 10);
    assert!(fixture.run_ok(&bootstrap, "config get highwater.tiering.delete.delay.ms").contains("777000000"));
}

#[test]
fn backup_list_marks_unreadable_backups() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    fixture.run_all(&address(&broker), super::omissions::SAVE_TEN_ORDERS);
    fixture.run_all(&address(&broker), &["topic create a", "backup now", "topic create b", "backup now"]);
    broker.kill();
    let count = |args: &str| {
        let listing: serde_json::Value = serde_json::from_str(&fixture.run_ok("", args)).unwrap();
        listing["branches"][0]["unreadable_timestamps"].as_array().unwrap().len()
    };
    assert_eq!(count("backup list URL --all --json"), 0);

    let backups = fixture.objects_named("/metadata/0000-");
    [&backups[0], &backups[backups.len() - 1]].into_iter().for_each(super::corrupt);
    assert_eq!(count("backup list URL --json"), 1);
    assert_eq!(count("backup list URL --all --json"), 2);
    assert!(fixture.run_ok("", "backup list URL").contains("Z (unreadable)"));
}
