//! A restore either includes or reports the changes made shortly before or after its backup.

use super::{Fixture, Retry, TEST_TIMEOUT, address, numbers};
use crate::broker::harness::Broker;
use highwater_tier::backup::{BACKUPS_PREFIX, BackupName};
use std::path::PathBuf;

impl Fixture {
    /// Starts a broker with an authorizer and a registry that backs up only on request.
    pub(super) fn idle_broker(&self, data: &str) -> Broker {
        let settings = [
            "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users=User:ANONYMOUS",
            "highwater.tiering.interval.ms=900000",
            "highwater.tiering.metadata.interval.ms=900000",
        ];
        let flags = settings.into_iter().flat_map(|setting| ["--set", setting]);
        self.broker(data).args(flags).args(["--schemas", "127.0.0.1:0"]).start()
    }

    #[track_caller]
    pub(super) fn run_all(&self, bootstrap: &str, commands: &[&str]) {
        for args in commands {
            self.run_ok(bootstrap, args);
        }
    }

    pub(super) fn objects_named(&self, part: &str) -> Vec<PathBuf> {
        self.objects().into_iter().filter(|path| path.to_string_lossy().contains(part)).collect()
    }

    /// Runs `commands`, and returns the flag `--at` for a time after them at which no backup has their changes yet. The
    /// controller backs up some changes within a second, so this removes any backup that it has written meanwhile.
    pub(super) fn at_before_next_backup(&self, bootstrap: &str, commands: &[&str]) -> String {
        let start = jiff::Timestamp::now().as_millisecond();
        self.run_all(bootstrap, commands);
        let end = jiff::Timestamp::now().as_millisecond();
        self.run_ok(bootstrap, "backup now");
        for path in self.objects_named(BACKUPS_PREFIX) {
            let name = BackupName::parse(&format!("{BACKUPS_PREFIX}{}", path.file_name().unwrap().display()));
            if name.is_some_and(|name| start < name.time.0 && name.time.0 <= end) {
                std::fs::remove_file(path).unwrap();
            }
        }
        // This replaces the newest backup if it was removed.
        self.run_ok(bootstrap, "backup now");
        format!("--at @{end}")
    }
}

pub(super) const PRODUCE: &str = "produce orders --file ten.txt --value-format raw";
pub(super) const SAVE_TEN_ORDERS: &[&str] = &["topic create orders --partitions 1", PRODUCE, "backup now"];

#[track_caller]
pub(super) fn assert_line(output: &str, parts: &[&str]) {
    assert!(output.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{parts:?}\n{output}");
}

#[test]
fn a_restore_includes_the_uploads_after_the_newest_backup() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    assert!(!fixture.run_ok("", "restore URL --dry-run").contains("Later uploads"));
    let backups = fixture.objects_named("/metadata/");
    fixture.run_all(
        &address(&old),
        &[PRODUCE, "topic create late", "produce late --file ten.txt", "backup now"],
    );
    old.kill();
    for later in fixture.objects_named("/metadata/").iter().filter(|path| !backups.contains(path)) {
        std::fs::remove_file(later).unwrap();
    }
    let report = fixture.run_ok("", &format!("restore URL --dry-run {}", at_now()));
    assert_line(&report, &["created after the last backup", "in topics/"]);

    let new = fixture.idle_broker("new");
    let bootstrap = address(&new);
    let report = fixture.run_ok(&bootstrap, "restore URL --force");
    assert_line(&report, &["orders-0", "10", "20", "end of store"]);
    assert_line(&report, &["created after the last backup", "in topics/"]);
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders"), numbers(0..10).repeat(2));
    assert!(fixture.run_ok(&bootstrap, "restore URL --force").contains("Nothing is changed"));
}

#[test]
fn a_recreated_topic_is_backed_up_without_waiting_for_the_interval() {
    let fixture = Fixture::new();
    let broker = fixture.broker("data").set("highwater.tiering.metadata.interval.ms=900000").start();
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, &["topic create orders --partitions 1", PRODUCE, "backup now"]);
    fixture.run_all(&bootstrap, &["topic delete orders", "topic create orders --partitions 2"]);
    fixture.run_ok(&bootstrap, &format!("{PRODUCE} --partition 1"));
    fixture.run_all(&bootstrap, &["topic create late --partitions 1", "produce late --file ten.txt"]);
    // A backup may name a topic just before its first upload. A restore then finds the records among the later uploads.
    Retry::within(TEST_TIMEOUT).interval_ms(100).run(|| {
        let (_, stdout, stderr) = fixture.run("127.0.0.1:1", "restore URL --dry-run --json");
        let report: serde_json::Value = serde_json::from_str(&stdout).unwrap_or_default();
        let is_restorable = |topic: &str, partition: i32| {
            let mut rows = report["partitions"].as_array().into_iter().flatten();
            rows.any(|row| row["topic"] == topic && row["partition"] == partition && row["end_offset"] == 10)
        };
        if is_restorable("orders", 1) && is_restorable("late", 0) { Ok(()) } else { Err(stdout + &stderr) }
    });
}

#[test]
fn a_restore_includes_the_first_uploads_of_a_topic_that_was_backed_up_empty() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), &["topic create orders --partitions 1", "backup now"]);
    let backups = fixture.objects_named("/metadata/");
    fixture.run_all(&address(&old), &[PRODUCE, "backup now"]);
    old.kill();
    for later in fixture.objects_named("/metadata/").iter().filter(|path| !backups.contains(path)) {
        std::fs::remove_file(later).unwrap();
    }
    let new = fixture.idle_broker("new");
    fixture.run_ok(&address(&new), "restore URL --force");
    assert_eq!(fixture.run_ok(&address(&new), "consume orders"), numbers(0..10));
}

#[test]
fn a_restore_that_leaves_out_the_last_uploads_starts_a_branch_and_names_them() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let backups = fixture.objects_named("/metadata/");
    let too_early = at_now();
    fixture.run_all(&address(&old), &[PRODUCE, "backup now"]);
    old.kill();
    for later in fixture.objects_named("/metadata/").iter().filter(|path| !backups.contains(path)) {
        std::fs::remove_file(later).unwrap();
    }

    let new = fixture.idle_broker("new");
    let bootstrap = address(&new);
    let report = fixture.run_ok(&bootstrap, &format!("restore URL --force {too_early}"));
    assert_line(&report, &["starts branch 1"]);
    assert_line(&report, &["branch 0 has topics or records", "orders"]);
    fixture.run_ok(&bootstrap, "backup now");
    let rescue =
        report.split('`').find_map(|part| part.strip_prefix("highwater restore URL --branch")).unwrap();
    let rescue = rescue.replace("TOPIC", "orders").replace("NEW", "printed");
    fixture.run_ok(&bootstrap, &format!("restore URL --branch{rescue}"));
    fixture.run_ok(&bootstrap, "restore URL --branch 0 --topic orders --as plain");
    for topic in ["printed", "plain"] {
        assert_eq!(
            fixture.run_ok(&bootstrap, &format!("consume {topic}")),
            numbers(0..10).repeat(2),
            "{topic}"
        );
    }
}

#[test]
fn a_restore_to_a_time_refuses_if_the_next_backup_is_damaged() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let backups = fixture.objects_named("/metadata/");
    fixture.run_ok(&address(&old), "acl deny -u eve -o read -t orders");
    let restore = format!("restore URL --force {}", at_now());
    fixture.run_ok(&address(&old), "backup now");
    old.kill();
    for later in fixture.objects_named("/metadata/").iter().filter(|path| !backups.contains(path)) {
        std::fs::write(later, "cut").unwrap();
    }
    let new = fixture.idle_broker("new");
    fixture.assert_fails(&address(&new), &restore, "--skip-damaged");
    fixture.run_ok(&address(&new), &format!("{restore} --skip-damaged"));
}

#[test]
fn a_restore_warns_that_backups_were_turned_off() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    fixture.run_ok(&address(&old), "config set highwater.tiering.backup=false --force");
    // The command fails because of the unsaved topic, but it writes a backup.
    fixture.run(&address(&old), "backup now");
    assert_line(&fixture.run_ok("", "restore URL --dry-run"), &["Warning: backups were turned off"]);
}

#[test]
fn a_restore_to_a_time_has_the_denials_of_the_next_backup() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    let bootstrap = address(&old);
    fixture.run_ok(&bootstrap, "acl allow -u bob -o read -t orders");
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let changes = ["acl remove -t orders", "acl deny -u eve -o read -t orders", PRODUCE];
    let at = fixture.at_before_next_backup(&bootstrap, &changes);
    fixture.run_all(
        &bootstrap,
        &["schema register later order.avsc", "topic delete orders", "acl remove -t orders"],
    );
    fixture.run_ok(&bootstrap, &format!("restore URL --topic orders --as copy {at}"));
    assert_line(&fixture.run_ok(&bootstrap, "acl list"), &["User:eve", "copy"]);
    old.kill();

    let new = fixture.idle_broker("new");
    let report = fixture.run_ok(&address(&new), &format!("restore URL --force --allow-weaker-settings {at}"));
    assert_line(&report, &["denials of the next backup", "User:eve"]);
    assert_line(&report, &["no longer has these grants", "User:bob"]);
    assert!(!report.contains("factor is lowered"), "{report}");
    assert_line(&fixture.run_ok(&address(&new), "acl list"), &["User:eve", "orders"]);
}

#[test]
fn a_topic_regains_the_denials_and_names_the_subjects_that_its_teardown_removed() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture
        .run_all(&bootstrap, &["acl deny -u eve -o read -t orders", "schema register orders-key order.avsc"]);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_all(
        &bootstrap,
        &[
            "schema register orders-value order.avsc",
            "restore URL --topic orders --as copy",
            "schema show copy-value",
        ],
    );
    assert_line(
        &fixture.run_ok(&bootstrap, "restore URL --topic orders --as copy"),
        &["--as NEW", "only after"],
    );

    fixture.run_all(
        &bootstrap,
        &[
            "schema delete orders-key --permanent",
            "schema delete orders-value",
            "acl remove -t orders",
            "topic delete orders",
        ],
    );
    let report = fixture.run_ok(&bootstrap, "restore URL --topic orders");
    assert_line(&report, &["orders-key, orders-value", "schema register"]);
    assert_line(&fixture.run_ok(&bootstrap, "acl list"), &["User:eve", "orders"]);

    fixture.run_ok(&bootstrap, "topic delete orders");
    let (_, _, choices) = fixture.run(&bootstrap, "restore URL --topic orders");
    assert_eq!(choices.matches("deleted since").count(), 2, "{choices}");
    let (original, copy) = choices.rsplit_once("--topic-id").unwrap();
    assert!(original.contains("an original") && copy.contains("restored at"), "{choices}");
}

#[test]
fn a_repair_also_serves_earlier_times() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let restore =
        format!("restore URL --topic orders --as copy --at @{}", jiff::Timestamp::now().as_millisecond());
    fixture.objects_named(".piece").iter().for_each(super::corrupt);
    fixture.assert_fails(&bootstrap, &restore, "--anew");
    fixture.run_all(&bootstrap, &["backup now orders --anew", &restore]);
    assert_eq!(fixture.run_ok(&bootstrap, "consume copy"), numbers(0..10));
}

#[test]
fn the_advice_after_a_takeover_with_skipped_damage_leads_to_a_backup() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    old.kill();
    fixture.objects_named(".piece").iter().for_each(|chunk| std::fs::remove_file(chunk).unwrap());
    let new = fixture.idle_broker("new");
    let bootstrap = address(&new);
    fixture.run_ok(&bootstrap, "restore URL --force --skip-damaged");
    fixture.assert_fails(&bootstrap, "backup now", "--as NEW --skip-damaged");
    fixture.assert_fails(&bootstrap, "backup now", "--before-offset OFFSET --execute");
    fixture.assert_fails(&bootstrap, "backup status", "how to give them up");
    fixture.run_all(
        &bootstrap,
        &[
            "restore URL --branch 1 --topic orders --as copy --skip-damaged",
            "topic delete orders --force",
            "backup now --skip-lost",
            "backup status",
        ],
    );

    let old = fixture.idle_broker("old");
    fixture.assert_fails(&address(&old), "restore URL --topic orders --as copy", "backup reclaim");
    fixture.assert_fails(&address(&old), "backup status", "shows any earlier ones");
}

#[test]
fn dry_runs_predict_refusals_and_change_nothing() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.assert_fails("", "restore URL --dry-run --set nosuch=1", "nosuch");
    let expired = "restore URL --dry-run --set retention.ms=1";
    fixture.assert_fails("", expired, "all records of orders are older than the retention");
    assert_line(
        &fixture.run_ok("", &format!("{expired} --allow-expired-records")),
        &["beyond their retention: orders"],
    );
    fixture.assert_fails("", &format!("{expired} --topic orders"), "would be deleted at once");
    assert_line(
        &fixture.run_ok("", &format!("{expired} --topic orders --allow-expired-records")),
        &["checks no cluster"],
    );

    fixture.run_ok(&bootstrap, PRODUCE);
    let chunks = fixture.objects_named(".piece");
    assert_line(&fixture.run_ok(&bootstrap, "backup now --dry-run"), &["would upload records of orders"]);
    assert_eq!(fixture.objects_named(".piece"), chunks);
    assert_eq!(
        fixture.run_ok(&bootstrap, "backup reclaim --dry-run"),
        fixture.run_ok(&bootstrap, "backup reclaim")
    );
    assert_eq!(fixture.run(&bootstrap, "backup reclaim --dry-run --execute").0, 2);
}

pub(super) fn at_now() -> String {
    format!("--at @{}", jiff::Timestamp::now().as_millisecond())
}

#[test]
fn later_acls_are_named_and_protect_a_topic_from_their_branch() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    let bootstrap = address(&old);
    fixture.run_ok(&bootstrap, "acl allow -u bob -o read -t orders");
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let timestamp = jiff::Timestamp::now().as_millisecond();
    fixture.run_all(&bootstrap, &[PRODUCE, "backup now", PRODUCE, "backup now"]);
    fixture.run_all(&bootstrap, &["acl remove -t orders", "acl deny -u eve -o read -t orders", "backup now"]);
    old.kill();

    let new = fixture.idle_broker("new");
    let bootstrap = address(&new);
    let report =
        fixture.run_ok(&bootstrap, &format!("restore URL --force --allow-weaker-settings --at @{timestamp}"));
    assert_line(&report, &["lacks these denials", "User:eve"]);
    assert_line(&report, &["these grants return", "User:bob"]);
    fixture.run_ok(&bootstrap, "restore URL --branch 0 --topic orders --as copy");
    let acls = fixture.run_ok(&bootstrap, "acl list");
    assert_line(&acls, &["User:eve", "copy"]);
    assert_eq!(acls.matches("User:bob").count(), 1, "{acls}");
}

#[test]
fn each_attempt_under_one_name_has_a_higher_leader_epoch() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    for epoch in ["100001", "200001", "300001"] {
        fixture.run_ok(&bootstrap, "restore URL --topic orders --as copy");
        assert_line(&fixture.run_ok(&bootstrap, "topic describe copy"), &[epoch]);
        fixture.run_ok(&bootstrap, "topic delete copy");
    }
}

#[test]
fn a_copy_and_a_deletion_replace_lost_chunks() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    for command in ["restore URL --topic orders --as copy --skip-schemas", "topic delete orders"] {
        for chunk in fixture.objects_named(".piece") {
            std::fs::remove_file(chunk).unwrap();
        }
        fixture.run_ok(&bootstrap, command);
    }
    fixture.run_ok(&bootstrap, "restore URL --topic orders --skip-schemas");
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders"), numbers(0..10));
}

#[test]
fn the_advice_fits_a_damaged_or_trimmed_original() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    for chunk in fixture.objects_named(".piece") {
        let mut bytes = std::fs::read(&chunk).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(chunk, bytes).unwrap();
    }
    let restore = "restore URL --topic orders --as copy --skip-schemas";
    let (_, _, error) = fixture.run(&bootstrap, restore);
    assert_line(&error, &["highwater: nothing is restored"]);
    assert_line(&error, &["orders-0, offsets 0"]);

    fixture.run_ok(&bootstrap, "topic trim orders --all --execute");
    let report = fixture.run_ok(&bootstrap, restore);
    assert_line(&report, &["were trimmed", "EMPTY: copy"]);
    assert!(!report.contains("highwater.tiering.backup"), "{report}");
}

#[test]
fn the_operator_decides_on_removed_denials_that_change_access() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture
        .run_all(&bootstrap, &["acl allow -u app -o write -t orders", "acl deny -u app -o write -t orders"]);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_all(
        &bootstrap,
        &["acl remove -t orders --permission deny", "backup now", "topic delete orders"],
    );
    fixture.assert_fails(&bootstrap, "restore URL --topic orders", "--skip-removed-denials");
    let has_denial = || fixture.run_ok(&bootstrap, "acl list").to_lowercase().contains("deny");
    fixture.run_ok(&bootstrap, "restore URL --topic orders --as open --skip-removed-denials");
    assert!(!has_denial());
    fixture.run_ok(&bootstrap, "restore URL --topic orders --restore-removed-denials");
    assert!(has_denial());
}

#[test]
fn grants_count_as_the_originals_until_its_deletion() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let restore = format!("restore URL --topic orders {}", at_now());
    fixture.assert_fails(&bootstrap, &restore, "stop its producers");
    fixture.run_all(&bootstrap, &["backup now", "acl allow -u bob -o read -t orders", "topic delete orders"]);
    fixture.run_all(&bootstrap, &["acl allow -u eve -o read -t orders", "backup now"]);
    fixture.assert_fails(&bootstrap, &restore, "User:eve");
    fixture.run_ok(&bootstrap, "acl remove -u eve -t orders");
    let report = fixture.run_ok(&bootstrap, &restore);
    let cutoff_line = report.lines().find(|line| line.contains("end of store")).unwrap();
    assert!(!cutoff_line.contains("brokers"), "{report}");
}

#[test]
fn a_second_attempt_names_the_schema_versions_that_the_first_has_left() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let earlier = format!("restore URL --topic orders --as copy {}", at_now());
    fixture.run_ok(&bootstrap, "schema register orders-value order.avsc");
    assert!(!fixture.run_ok(&bootstrap, "restore URL --topic orders --as copy").contains("newer versions"));
    fixture.run_ok(&bootstrap, "topic delete copy");
    assert_line(&fixture.run_ok(&bootstrap, &earlier), &["newer versions", "schema delete copy-value 1"]);

    fixture.run_all(&bootstrap, &["schema delete copy-value 1", "topic delete copy"]);
    std::fs::write(fixture.dir.path().join("newer.avsc"), r#"{"type":"long"}"#).unwrap();
    fixture.run_ok(&bootstrap, "schema register copy-value newer.avsc");
    let report = fixture.run_ok(&bootstrap, "restore URL --topic orders --as copy");
    assert_line(&report, &["newer versions", "schema delete copy-value 2"]);
    assert_line(&report, &["stay deleted", "schema register copy-value --from-version 1"]);
}

#[test]
fn a_restore_to_a_time_continues_after_a_damaged_upload() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    let bootstrap = address(&old);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let backups = fixture.objects_named("/metadata/");
    let intact = fixture.objects_named(".piece");
    let before = at_now();
    fixture.run_all(&bootstrap, &[PRODUCE, "backup now"]);
    let damaged = fixture.objects_named(".piece").into_iter().find(|path| !intact.contains(path)).unwrap();
    fixture.run_all(&bootstrap, &[PRODUCE, "backup now"]);
    old.kill();
    super::corrupt(damaged);
    for later in fixture.objects_named("/metadata/").iter().filter(|path| !backups.contains(path)) {
        std::fs::remove_file(later).unwrap();
    }
    let report = fixture.run_ok("", &format!("restore URL --dry-run --skip-damaged {before}"));
    assert_line(&report, &["orders-0", "damaged object"]);

    let new = fixture.idle_broker("new");
    let restore = format!("restore URL --force --download {}", at_now());
    fixture.assert_fails(&address(&new), &restore, "offsets 10 to 19");
    fixture.run_ok(&address(&new), &format!("{restore} --skip-damaged"));
    assert_eq!(fixture.run_ok(&address(&new), "consume orders"), numbers(0..10).repeat(2));
}

#[test]
fn damaged_metadata_and_schemas_do_not_pass_unnoticed() {
    let source = Fixture::new();
    let old = source.idle_broker("old");
    let bootstrap = address(&old);
    source.run_all(&bootstrap, &["schema register orders-value order.avsc", "backup now"]);
    let schemas = source.objects_named(".piece");
    source.run_all(&bootstrap, SAVE_TEN_ORDERS);
    super::corrupt(source.objects_named("/metadata/").pop().unwrap());
    source.assert_fails(&bootstrap, "backup status", "such as metadata/");
    source.run_all(&bootstrap, &["backup now", "backup status"]);
    old.kill();
    schemas.iter().for_each(super::corrupt);

    let target = Fixture::new();
    let new = target.idle_broker("new");
    let bootstrap = address(&new);
    let restore = format!("restore {} --topic orders --read-only --skip-damaged", source.url());
    target.run_ok(&bootstrap, "backup now");
    assert_line(&target.run_ok(&bootstrap, &format!("{restore} --as copy")), &["has lost schemas"]);
    target.run_ok(&bootstrap, "schema register other order.avsc");
    target.assert_fails(&bootstrap, &restore, "the wrong schema");
    target.run_ok(&bootstrap, &format!("{restore} --skip-schemas"));
}

#[test]
fn an_older_backup_replaces_a_damaged_one_only_on_request() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let intact = fixture.objects_named("/metadata/");
    fixture.run_all(&address(&old), &["produce orders --file ten.txt", "backup now"]);
    old.kill();
    fixture.objects_named("/metadata/").iter().filter(|path| !intact.contains(path)).for_each(super::corrupt);

    let new = fixture.idle_broker("new");
    let bootstrap = address(&new);
    fixture.assert_fails(&bootstrap, "restore URL", "may have further records");
    fixture.run_ok(&bootstrap, "restore URL --skip-damaged --force");
    assert_eq!(fixture.run_ok(&bootstrap, "consume orders"), numbers(0..10).repeat(2));

    let copy = "restore URL --topic orders --as copy --branch 0";
    fixture.assert_fails(&bootstrap, copy, "may have further records");
    fixture.run_ok(&bootstrap, &format!("{copy} --skip-damaged"));
}
