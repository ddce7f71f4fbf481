//! A restore brings back, or names, what has changed shortly before or after its backup.

use super::{Site, address, numbers};
use crate::broker::harness::Broker;
use serde_json::Value;
use std::path::PathBuf;

impl Site {
    /// Starts a broker with an authorizer and a registry that backs up only on request.
    fn idle_broker(&self, data: &str) -> Broker {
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
    fn run_all(&self, bootstrap: &str, commands: &[&str]) {
        for words in commands {
            self.done(bootstrap, words);
        }
    }

    fn objects_named(&self, part: &str) -> Vec<PathBuf> {
        self.objects().into_iter().filter(|path| path.to_string_lossy().contains(part)).collect()
    }
}

const PRODUCE: &str = "produce orders --file ten.txt";
const SAVE_TEN_ORDERS: &[&str] = &["topic create orders --partitions 1", PRODUCE, "backup now"];

#[track_caller]
fn assert_line(output: &str, parts: &[&str]) {
    assert!(output.lines().any(|line| parts.iter().all(|part| line.contains(part))), "{parts:?}\n{output}");
}

#[test]
fn uploads_after_the_newest_backup_are_named_with_the_flag_that_restores_them() {
    let site = Site::new();
    let old = site.idle_broker("old");
    site.run_all(&address(&old), SAVE_TEN_ORDERS);
    assert!(!site.done("", "restore URL --dry-run").contains("omits"));
    let backups = site.objects_named("/metadata/");
    site.run_all(&address(&old), &[PRODUCE, "backup now"]);
    old.kill();
    for later in site.objects_named("/metadata/").iter().filter(|path| !backups.contains(path)) {
        std::fs::remove_file(later).unwrap();
    }

    let report: Value = serde_json::from_str(&site.done("", "restore URL --dry-run --json")).unwrap();
    let flags = report["later_uploads"]["flags"].as_str().unwrap();
    let first = site.idle_broker("first");
    let (_, result, warnings) = site.run(&address(&first), "restore URL --force");
    for output in [result, warnings] {
        assert_line(&output, &["orders-0 (offsets 10 to 19)", flags]);
    }
    site.done(&address(&first), "backup now");
    first.kill();

    let second = site.idle_broker("second");
    site.done(&address(&second), &format!("restore URL --force {flags}"));
    assert_eq!(site.done(&address(&second), "consume orders"), numbers(0..10).repeat(2));
}

#[test]
fn a_restore_to_a_time_has_the_denials_of_the_next_backup() {
    let site = Site::new();
    let old = site.idle_broker("old");
    let at = address(&old);
    site.done(&at, "acl allow -u bob -o read -t orders");
    site.run_all(&at, SAVE_TEN_ORDERS);
    site.run_all(&at, &["acl remove -t orders", "acl deny -u eve -o read -t orders", PRODUCE]);
    let moment = jiff::Timestamp::now().as_millisecond();
    site.run_all(
        &at,
        &["backup now", "schema register later order.avsc", "topic delete orders", "acl remove -t orders"],
    );
    site.done(&at, &format!("restore URL --topic orders --as copy --at @{moment}"));
    assert_line(&site.done(&at, "acl list"), &["User:eve", "copy"]);
    old.kill();

    let new = site.idle_broker("new");
    let report = site.done(&address(&new), &format!("restore URL --force --at @{moment}"));
    assert_line(&report, &["denials of the next backup", "User:eve"]);
    assert_line(&report, &["no longer has these grants", "User:bob"]);
    assert!(!report.contains("factor is lowered"), "{report}");
    assert_line(&site.done(&address(&new), "acl list"), &["User:eve", "orders"]);
}

#[test]
fn a_topic_regains_the_denials_and_names_the_subjects_that_its_teardown_removed() {
    let site = Site::new();
    let broker = site.idle_broker("data");
    let at = address(&broker);
    site.run_all(&at, &["acl deny -u eve -o read -t orders", "schema register orders-key order.avsc"]);
    site.run_all(&at, SAVE_TEN_ORDERS);
    site.run_all(
        &at,
        &[
            "schema register orders-value order.avsc",
            "restore URL --topic orders --as copy",
            "schema show copy-value",
        ],
    );
    assert_line(&site.done(&at, "restore URL --topic orders --as copy"), &["--as NEW", "only after"]);

    site.run_all(
        &at,
        &[
            "schema delete orders-key --permanent",
            "schema delete orders-value",
            "acl remove -t orders",
            "topic delete orders",
        ],
    );
    let report = site.done(&at, "restore URL --topic orders");
    assert_line(&report, &["orders-key, orders-value", "schema register"]);
    assert_line(&site.done(&at, "acl list"), &["User:eve", "orders"]);

    site.done(&at, "topic delete orders");
    let (_, _, choices) = site.run(&at, "restore URL --topic orders");
    assert_eq!(choices.matches("deleted since").count(), 2, "{choices}");
}

#[test]
fn a_repair_also_serves_earlier_times() {
    let site = Site::new();
    let broker = site.idle_broker("data");
    let at = address(&broker);
    site.run_all(&at, SAVE_TEN_ORDERS);
    let restore =
        format!("restore URL --topic orders --as copy --at @{}", jiff::Timestamp::now().as_millisecond());
    site.objects_named(".piece").iter().for_each(|chunk| std::fs::write(chunk, "damaged").unwrap());
    site.refused(&at, &restore, "--anew");
    site.run_all(&at, &["backup now orders --anew", &restore]);
    assert_eq!(site.done(&at, "consume copy"), numbers(0..10));
}

#[test]
fn the_advice_after_a_takeover_with_skipped_damage_leads_to_a_backup() {
    let site = Site::new();
    let old = site.idle_broker("old");
    site.run_all(&address(&old), SAVE_TEN_ORDERS);
    old.kill();
    site.objects_named(".piece").iter().for_each(|chunk| std::fs::remove_file(chunk).unwrap());
    let new = site.idle_broker("new");
    let at = address(&new);
    site.done(&at, "restore URL --force --skip-damaged");
    site.refused(&at, "backup now", "--as NEW --skip-damaged");
    site.refused(&at, "backup status", "how to give them up");
    site.run_all(
        &at,
        &[
            "restore URL --branch 1 --topic orders --as copy --skip-damaged",
            "topic delete orders",
            "backup now --skip-lost",
            "backup status",
        ],
    );

    let old = site.idle_broker("old");
    site.refused(&address(&old), "restore URL --topic orders --as copy", "backup reclaim");
    site.refused(&address(&old), "backup status", "shows any earlier ones");
}

#[test]
fn dry_runs_predict_refusals_and_change_nothing() {
    let site = Site::new();
    let broker = site.idle_broker("data");
    let at = address(&broker);
    site.run_all(&at, SAVE_TEN_ORDERS);
    site.refused("", "restore URL --dry-run --set nosuch=1", "nosuch");
    let expired = "restore URL --dry-run --set retention.ms=1";
    assert_line(&site.done("", expired), &["beyond their retention: orders"]);
    site.refused("", &format!("{expired} --topic orders"), "would be deleted at once");
    assert_line(
        &site.done("", &format!("{expired} --topic orders --allow-weaker-settings")),
        &["checks no cluster"],
    );

    site.done(&at, PRODUCE);
    let chunks = site.objects_named(".piece");
    assert_line(&site.done(&at, "backup now --dry-run"), &["would upload records of orders"]);
    assert_eq!(site.objects_named(".piece"), chunks);
    assert_eq!(site.done(&at, "backup reclaim --dry-run"), site.done(&at, "backup reclaim"));
    assert_eq!(site.run(&at, "backup reclaim --dry-run --execute").0, 2);
}

fn at_now() -> String {
    format!("--at @{}", jiff::Timestamp::now().as_millisecond())
}

#[test]
fn later_acls_are_named_and_protect_a_topic_from_their_branch() {
    let site = Site::new();
    let old = site.idle_broker("old");
    let at = address(&old);
    site.done(&at, "acl allow -u bob -o read -t orders");
    site.run_all(&at, SAVE_TEN_ORDERS);
    let moment = jiff::Timestamp::now().as_millisecond();
    site.run_all(&at, &[PRODUCE, "backup now", PRODUCE, "backup now"]);
    site.run_all(&at, &["acl remove -t orders", "acl deny -u eve -o read -t orders", "backup now"]);
    old.kill();

    let new = site.idle_broker("new");
    let at = address(&new);
    let report = site.done(&at, &format!("restore URL --force --at @{moment}"));
    assert_line(&report, &["lacks these denials", "User:eve"]);
    assert_line(&report, &["these grants return", "User:bob"]);
    site.done(&at, "restore URL --branch 0 --topic orders --as copy");
    let acls = site.done(&at, "acl list");
    assert_line(&acls, &["User:eve", "copy"]);
    assert_eq!(acls.matches("User:bob").count(), 1, "{acls}");
}

#[test]
fn each_attempt_under_one_name_has_a_higher_leader_epoch() {
    let site = Site::new();
    let broker = site.idle_broker("data");
    let at = address(&broker);
    site.run_all(&at, SAVE_TEN_ORDERS);
    for epoch in ["100001", "200001", "300001"] {
        site.done(&at, "restore URL --topic orders --as copy");
        assert_line(&site.done(&at, "topic describe copy"), &[epoch]);
        site.done(&at, "topic delete copy");
    }
}

#[test]
fn the_advice_fits_a_damaged_or_trimmed_original() {
    let site = Site::new();
    let broker = site.idle_broker("data");
    let at = address(&broker);
    site.run_all(&at, SAVE_TEN_ORDERS);
    for chunk in site.objects_named(".piece") {
        let mut bytes = std::fs::read(&chunk).unwrap();
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
        std::fs::write(chunk, bytes).unwrap();
    }
    let restore = "restore URL --topic orders --as copy --skip-schemas";
    let (_, _, error) = site.run(&at, restore);
    assert_line(&error, &["highwater: nothing is restored"]);
    assert_line(&error, &["orders-0, offsets 0"]);

    site.done(&at, "topic trim orders --all --execute");
    let report = site.done(&at, restore);
    assert_line(&report, &["were trimmed", "EMPTY: copy"]);
    assert!(!report.contains("highwater.tiering.backup"), "{report}");
}

#[test]
fn the_operator_decides_on_removed_denials_that_change_access() {
    let site = Site::new();
    let broker = site.idle_broker("data");
    let at = address(&broker);
    site.run_all(&at, &["acl allow -u app -o write -t orders", "acl deny -u app -o write -t orders"]);
    site.run_all(&at, SAVE_TEN_ORDERS);
    site.run_all(&at, &["acl remove -t orders --permission deny", "backup now", "topic delete orders"]);
    site.refused(&at, "restore URL --topic orders", "--skip-removed-denials");
    let has_denial = || site.done(&at, "acl list").to_lowercase().contains("deny");
    site.done(&at, "restore URL --topic orders --as open --skip-removed-denials");
    assert!(!has_denial());
    site.done(&at, "restore URL --topic orders --restore-removed-denials");
    assert!(has_denial());
}

#[test]
fn grants_count_as_the_originals_until_its_deletion() {
    let site = Site::new();
    let broker = site.idle_broker("data");
    let at = address(&broker);
    site.run_all(&at, SAVE_TEN_ORDERS);
    let restore = format!("restore URL --topic orders {}", at_now());
    site.refused(&at, &restore, "auto.create.topics.enable");
    site.run_all(&at, &["backup now", "acl allow -u bob -o read -t orders", "topic delete orders"]);
    site.run_all(&at, &["acl allow -u eve -o read -t orders", "backup now"]);
    site.refused(&at, &restore, "User:eve");
    site.done(&at, "acl remove -u eve -t orders");
    let report = site.done(&at, &restore);
    let cut = report.lines().find(|line| line.contains("end of store")).unwrap();
    assert!(!cut.contains("brokers"), "{report}");
}

#[test]
fn a_second_attempt_names_the_schema_versions_that_the_first_has_left() {
    let site = Site::new();
    let broker = site.idle_broker("data");
    let at = address(&broker);
    site.run_all(&at, SAVE_TEN_ORDERS);
    let earlier = format!("restore URL --topic orders --as copy {}", at_now());
    site.done(&at, "schema register orders-value order.avsc");
    assert!(!site.done(&at, "restore URL --topic orders --as copy").contains("newer versions"));
    site.done(&at, "topic delete copy");
    assert_line(&site.done(&at, &earlier), &["newer versions", "schema delete copy-value 1"]);
}

#[test]
fn a_restore_to_a_time_continues_after_a_damaged_upload() {
    let site = Site::new();
    let old = site.idle_broker("old");
    let at = address(&old);
    site.run_all(&at, SAVE_TEN_ORDERS);
    let backups = site.objects_named("/metadata/");
    let intact = site.objects_named(".piece");
    let before = at_now();
    site.run_all(&at, &[PRODUCE, "backup now"]);
    let damaged = site.objects_named(".piece").into_iter().find(|path| !intact.contains(path)).unwrap();
    site.run_all(&at, &[PRODUCE, "backup now"]);
    old.kill();
    std::fs::write(damaged, "damaged").unwrap();
    for later in site.objects_named("/metadata/").iter().filter(|path| !backups.contains(path)) {
        std::fs::remove_file(later).unwrap();
    }
    let report = site.done("", &format!("restore URL --dry-run --skip-damaged {before}"));
    assert_line(&report, &["orders-0", "damaged object"]);

    let new = site.idle_broker("new");
    let restore = format!("restore URL --force --download {}", at_now());
    site.refused(&address(&new), &restore, "offsets 10 to 19");
    site.done(&address(&new), &format!("{restore} --skip-damaged"));
    assert_eq!(site.done(&address(&new), "consume orders"), numbers(0..10).repeat(2));
}
