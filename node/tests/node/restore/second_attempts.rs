//! Restores that follow earlier restores, or go back past changes of access.

use super::omissions::{PRODUCE, SAVE_TEN_ORDERS, assert_line, at_now};
use super::{Fixture, address, numbers};
use crate::broker::client::Client;
use bytes::Bytes;
use highwater_protocol::messages::{
    ConsumerGroupHeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol, SyncGroupRequest,
    SyncGroupRequestAssignment,
};
use highwater_tier::backup::BackupName;

const COPY: &str = "restore URL --topic orders --as copy";

#[test]
fn a_restored_topic_exists_from_the_time_of_its_restore() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    let bootstrap = address(&old);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_ok(&bootstrap, "topic delete orders");
    let before = at_now();
    let after =
        fixture.at_before_next_backup(&bootstrap, &[COPY, "restore URL --topic orders --download", PRODUCE]);
    fixture.run_all(&bootstrap, &[PRODUCE, "backup now"]);

    fixture.assert_fails(
        "",
        &format!("restore URL --dry-run --topic copy {before}"),
        "no backup with a topic",
    );
    fixture.first_choice(&bootstrap, &format!("restore URL --topic orders --as other {after}"));
    fixture.run_ok(&bootstrap, &format!("restore URL --topic copy --as other {after}"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume other"), numbers(0..10));
    old.kill();

    let new = fixture.idle_broker("new");
    fixture.run_ok(&address(&new), &format!("restore URL --force {after}"));
    assert_eq!(fixture.run_ok(&address(&new), "consume orders"), numbers(0..10).repeat(2));
    assert_eq!(fixture.run_ok(&address(&new), "consume copy"), numbers(0..10));
}

#[test]
fn a_repeated_restore_fails_if_the_copy_lacks_requested_records() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let dated = format!("restore URL --topic orders --as dated {}", at_now());
    fixture.run_all(&bootstrap, &[COPY, &dated, "produce copy --file ten.txt", COPY, PRODUCE]);
    fixture.assert_fails(&bootstrap, COPY, "lacks records");
    assert_line(&fixture.run_ok(&bootstrap, &dated), &["Nothing is changed"]);
}

#[test]
fn a_repeated_restore_fails_once_skipped_damage_is_repaired() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.objects_named(".piece").iter().for_each(super::corrupt);
    let restore = format!("{COPY} --skip-damaged --download");
    fixture.run_all(&bootstrap, &[&restore, &restore, "backup now orders --anew"]);
    fixture.assert_fails(&bootstrap, &restore, "lacks records");
}

#[test]
fn access_that_another_branch_revoked_is_named() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), &["user add bob", "acl allow -u bob -o read -t orders"]);
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let restore = format!("restore URL --force {}", at_now());
    fixture.run_all(
        &address(&old),
        &[PRODUCE, "user add zoe", "acl allow -u zoe -o read -t orders", "backup now"],
    );
    old.kill();

    let first = fixture.idle_broker("first");
    fixture.run_all(
        &address(&first),
        &[
            &restore,
            "user remove bob",
            "acl remove --user bob --topic orders",
            "acl deny -u eve -o read -t orders",
            "backup now",
        ],
    );
    first.kill();

    let report = fixture.run_ok("", "restore URL --branch 0 --dry-run");
    assert_line(&report, &["these users return", ": bob."]);
    assert_line(&report, &["these grants return", "User:bob"]);
    assert_line(&report, &["lacks these denials", "User:eve"]);
    assert_line(&report, &["the restore needs --allow-weaker-settings"]);
    assert!(!report.contains("User:zoe"), "{report}");
    let second = fixture.idle_broker("second");
    fixture.assert_fails(&address(&second), "restore URL --force --branch 0", "this denial is missing");
    fixture.run_ok(&address(&second), "restore URL --force --branch 0 --allow-weaker-settings");
}

#[test]
fn the_exact_time_of_a_backup_does_not_undo_revocations_without_consent() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), &["user add bob", "acl allow -u bob -o read -t orders"]);
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let at = format!("--at @{}", fixture.wait_for_backup(&[("orders", 10)])["backup_timestamp"]);
    fixture.run_all(&address(&old), &[PRODUCE, "user remove bob", "acl remove -t orders", "backup now"]);
    old.kill();

    let report = fixture.run_ok("", &format!("restore URL --dry-run {at}"));
    assert_line(&report, &["the restore needs --allow-weaker-settings"]);
    let new = fixture.idle_broker("new");
    let restore = format!("restore URL --force {at}");
    for reason in ["this grant returns", "the old password of bob works again"] {
        fixture.assert_fails(&address(&new), &restore, reason);
    }
    fixture.run_ok(&address(&new), &format!("{restore} --allow-weaker-settings"));
    assert_eq!(fixture.run_ok(&address(&new), "consume orders"), super::numbers(0..10));
    assert_line(&fixture.run_ok(&address(&new), "acl list"), &["User:bob"]);
}

#[test]
fn revoked_passwords_are_omitted_or_named() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    let bootstrap = address(&old);
    for user in ["ada", "admin", "bob", "eve", "zoe"] {
        fixture.run_ok(&bootstrap, &format!("user add {user}"));
    }
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let at =
        fixture.at_before_next_backup(&bootstrap, &["user remove ada", "user add ada", "user remove bob"]);
    fixture.run_ok(&bootstrap, "user remove eve");
    fixture.run_all(&bootstrap, &["user add admin --replace", "user add zoe --replace", "backup now"]);
    old.kill();

    let new = fixture.idle_broker("new");
    fixture.run_ok(&address(&new), "user add admin");
    let report = fixture.run_ok(&address(&new), &format!("restore URL --force --allow-weaker-settings {at}"));
    assert_line(&report, &["includes those changes", ": ada, bob."]);
    assert_line(&report, &["these users return", "user remove", ": eve."]);
    assert_line(&report, &["may differ", "--replace", ": zoe."]);
    let users = fixture.run_ok(&address(&new), "user list");
    assert!(users.contains("ada") && !users.contains("bob"), "{users}");
}

#[test]
fn the_denials_of_another_branch_do_not_count_as_removed() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    let bootstrap = address(&old);
    fixture.run_ok(&bootstrap, "acl allow -u * -o read -t *");
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let at = at_now();
    fixture.run_all(&bootstrap, &[PRODUCE, "backup now", "topic create late gone"]);
    for topic in ["late", "gone", "orders"] {
        fixture.run_ok(&bootstrap, &format!("acl deny -u eve -o read -t {topic}"));
    }
    fixture.run_all(&bootstrap, &["backup now", "topic delete gone", "backup now"]);
    old.kill();

    let new = fixture.idle_broker("new");
    let bootstrap = address(&new);
    fixture.run_ok(&bootstrap, &format!("restore URL --force --allow-weaker-settings {at}"));
    fixture.run_all(
        &bootstrap,
        &[
            "restore URL --branch 0 --topic late",
            "restore URL --branch 0 --topic gone",
            &format!("{COPY} --branch 0 {at}"),
        ],
    );
    for topic in ["late", "gone", "copy"] {
        assert_line(&fixture.run_ok(&bootstrap, "acl list"), &["User:eve", topic]);
    }
}

/// Gives the group `billing` a member that is assigned partition 0 of `copy`.
async fn assign_copy(client: &Client) {
    assign_copy_after(client, async {}).await;
}

/// Like [`assign_copy`], but keeps the group in its rebalance until `pause` completes.
async fn assign_copy_after(client: &Client, pause: impl Future<Output = ()>) {
    let member = client.join("billing").await;
    // Version 0 of the consumer protocol: one topic, and empty user data.
    let metadata = Bytes::from_static(b"\0\0\0\0\0\x01\0\x04copy\0\0\0\0");
    let join = JoinGroupRequest {
        group_id: member.group.clone(),
        member_id: member.member_id.clone(),
        session_timeout_ms: 45_000,
        rebalance_timeout_ms: 45_000,
        protocol_type: "consumer".to_owned(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".to_owned(), metadata }],
        ..JoinGroupRequest::default()
    };
    // Version 0 of the consumer protocol: one topic, one partition, and empty user data.
    let assignment = Bytes::from_static(b"\0\0\0\0\0\x01\0\x04copy\0\0\0\x01\0\0\0\0\0\0\0\0");
    let sync = SyncGroupRequest {
        group_id: member.group,
        generation_id: client.connection.send(&join).await.unwrap().generation_id,
        member_id: member.member_id.clone(),
        assignments: vec![SyncGroupRequestAssignment { member_id: member.member_id, assignment }],
        ..SyncGroupRequest::default()
    };
    pause.await;
    assert!(!client.send_in(&sync, 3).await.unwrap().error_code.is_error());
}

#[tokio::test]
async fn consumers_block_every_restore_to_a_used_name() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_ok(&bootstrap, COPY);
    let client = Client::connect(broker.address()).await;
    assign_copy(&client).await;
    fixture.run_ok(&bootstrap, "topic delete copy");
    fixture.assert_fails(&bootstrap, COPY, "could skip restored or new records: billing");
    fixture.assert_fails(&bootstrap, "restore URL --topic copy", "records: billing");
    let report = fixture.run_ok(&bootstrap, "restore URL --topic copy --allow-running-consumers");
    assert_line(&report, &["reset-offsets GROUP --topic copy"]);
}

#[test]
fn a_download_reports_the_tiering_that_an_earlier_restore_has_set() {
    const UNTIER: &str = "--set remote.storage.enable=false";
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_ok(&bootstrap, COPY);
    let download = "restore URL --topic copy --download --as";
    assert_line(&fixture.run_ok(&bootstrap, &format!("{download} second")), &["second", UNTIER]);
    assert!(!fixture.run_ok(&bootstrap, &format!("{download} third {UNTIER}")).contains(UNTIER));
}

#[test]
fn a_refusal_of_wider_grants_gives_advice_for_a_topic() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, &["acl allow -u bob -o read -t orders", "acl allow -u eve -o read -t copy"]);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.assert_fails(&bootstrap, COPY, "restore the topic with weaker protection");
}

#[tokio::test]
async fn subscribers_block_the_same_topic_of_another_branch() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let at = at_now();
    fixture.run_all(&address(&old), &[PRODUCE, "backup now"]);
    old.kill();

    let new = fixture.idle_broker("new");
    let bootstrap = address(&new);
    fixture.run_all(&bootstrap, &[&format!("restore URL --force {at}"), PRODUCE]);
    let client = Client::connect(new.address()).await;
    for (group, topic, pattern) in
        [("idle", "other", Some("ord")), ("named", "orders", None), ("pattern", "other", Some("ord.*"))]
    {
        fixture
            .run_ok(&bootstrap, &format!("group reset-offsets {group} --topic orders --to-latest --execute"));
        let join = ConsumerGroupHeartbeatRequest {
            group_id: group.to_owned(),
            member_id: "member".to_owned(),
            rebalance_timeout_ms: 45_000,
            subscribed_topic_names: Some(vec![topic.to_owned()]),
            subscribed_topic_regex: pattern.map(str::to_owned),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        assert!(!client.connection.send(&join).await.unwrap().error_code.is_error());
    }
    assert_eq!(fixture.run(&bootstrap, "topic delete orders").2, "");
    fixture.assert_fails(&bootstrap, "restore URL --topic orders --branch 0", "records: named, pattern");
    fixture.run_ok(&bootstrap, "restore URL --topic orders --branch 1 --allow-running-consumers");
    assert_line(&fixture.run_ok(&bootstrap, "group describe idle"), &["committed nothing"]);
}

#[tokio::test]
async fn consumers_block_a_shorter_log_of_their_topic() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    let produce = "produce copy --file ten.txt";
    fixture.run_all(&bootstrap, &["topic create copy --partitions 1", produce, "backup now"]);
    let report: serde_json::Value =
        serde_json::from_str(&fixture.run_ok("", "restore URL --dry-run --json")).unwrap();
    let times = [format!("--at @{}", report["backup_timestamp"]), at_now()];
    let client = Client::connect(broker.address()).await;
    assign_copy(&client).await;
    fixture.run_all(&bootstrap, &[produce, "topic delete copy"]);
    for at in times {
        fixture.assert_fails(&bootstrap, &format!("restore URL --topic copy {at}"), "records: billing");
    }
}

#[test]
fn a_copy_returns_to_its_name_with_the_acl_changes_made_there() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, &["acl allow -u bob -o write -t orders", "acl allow -u * -o read -t orders"]);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_all(&bootstrap, &[COPY, "topic delete copy", "acl remove -t copy"]);
    fixture.assert_fails(&bootstrap, COPY, "removed from copy");
    assert_line(
        &fixture.run_ok(&bootstrap, &format!("{COPY} --allow-weaker-settings")),
        &["removed from the restored name", "\"copy\" for User:bob"],
    );

    fixture.run_all(&bootstrap, &["acl remove -u bob -t orders", "acl deny -u eve -o read -t orders"]);
    fixture.run_all(&bootstrap, &["topic delete orders", "acl remove -u eve -t orders"]);
    let id = fixture.run_ok(&bootstrap, "topic describe copy --json");
    let id = &serde_json::from_str::<serde_json::Value>(&id).unwrap()["topics"][0]["id"];
    let restore = format!("restore URL --topic copy --as orders --topic-id {}", id.as_str().unwrap());
    fixture.assert_fails(&bootstrap, &format!("{restore} --restore-removed-denials"), "User:bob");
    fixture.run_ok(&bootstrap, "acl remove -u bob -t copy");
    fixture.assert_fails(&bootstrap, &restore, "User:eve");
    fixture.run_ok(&bootstrap, &format!("{restore} --restore-removed-denials"));
    let acls = fixture.run_ok(&bootstrap, "acl list");
    assert_line(&acls, &["User:eve", "orders"]);
    assert!(!acls.contains("User:bob"), "{acls}");
}

#[test]
fn a_second_attempt_accounts_for_changes_during_the_first() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(
        &bootstrap,
        &["acl allow -u * -o read -t orders", "schema register orders-value order.avsc"],
    );
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let restore = format!("restore URL --topic orders {}", at_now());
    fixture.run_all(&bootstrap, &["topic delete orders", &restore, "schema level orders-value --set NONE"]);
    fixture
        .run_all(&bootstrap, &["acl deny -u eve -o read -t orders", "acl allow -u app -o write -t orders"]);
    fixture.run_all(&bootstrap, &["topic delete orders", "acl remove -u eve -t orders"]);
    fixture.assert_fails(&bootstrap, &restore, "User:eve");
    fixture.assert_fails(&bootstrap, &format!("{restore} --as copy"), "User:eve");
    let restore = format!("{restore} --restore-removed-denials");
    fixture.assert_fails(&bootstrap, &restore, "The name orders now has grants");
    let report = fixture.run_ok(&bootstrap, &format!("{restore} --allow-weaker-settings"));
    assert_line(&report, &["orders-value stays NONE"]);
    assert_line(&fixture.run_ok(&bootstrap, "acl list"), &["User:eve", "orders"]);
}

#[test]
fn both_attempts_name_the_backup_that_has_the_expired_records() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    old.kill();

    let first = fixture.idle_broker("first");
    let report =
        fixture.run_ok(&address(&first), "restore URL --force --set retention.ms=1 --allow-expired-records");
    let flags = report.split('`').find(|part| part.starts_with("--at")).unwrap();
    fixture.run_all(&address(&first), &["topic trim orders --all --execute", "backup now"]);
    first.kill();

    assert_line(&fixture.run_ok("", "restore URL --dry-run"), &["have since expired", "orders", flags]);
    let second = fixture.idle_broker("second");
    fixture.run_ok(&address(&second), &format!("restore URL --force {flags}"));
    assert_eq!(fixture.run_ok(&address(&second), "consume orders"), numbers(0..10));
}

#[test]
fn a_second_cluster_restore_names_the_topics_of_the_first_attempt() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let at = at_now();
    drop(old);
    let first = fixture.idle_broker("first");
    fixture.run_all(&address(&first), &["restore URL --force", "topic create fresh", PRODUCE, "backup now"]);
    let report = fixture.run_ok("", &format!("restore URL --dry-run {at}"));
    assert_line(&report, &["this restore may lack", "fresh", "orders", "--as NEW", "group offsets"]);
}

#[test]
fn a_second_attempt_names_the_backup_with_the_writes_after_the_first() {
    const RESTORE: &str = "restore URL --topic orders";
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let preview: serde_json::Value =
        serde_json::from_str(&fixture.run_ok("", "restore URL --dry-run --json")).unwrap();
    fixture.run_ok(&bootstrap, "topic delete orders");
    assert!(!fixture.run_ok(&bootstrap, RESTORE).contains("last topic of this name"));
    fixture.run_all(&bootstrap, &[PRODUCE, "topic delete orders"]);

    let report = fixture.run_ok(&bootstrap, &format!("{RESTORE} --at @{}", preview["backup_timestamp"]));
    assert_line(&report, &["last topic of this name", "`--partition 0 --from 10`"]);
    assert_line(&report, &["ends before offset 10", "A later backup may have"]);
    let flags = report.split('`').find(|part| part.ends_with("--as NEW")).expect(&report);
    fixture.run_ok(&bootstrap, &format!("{RESTORE} {flags}"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume NEW --from earliest").lines().count(), 20);
}

#[test]
fn a_new_branch_without_a_readable_backup_needs_a_choice() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let early = at_now();
    fixture.run_all(&address(&old), &[PRODUCE, "backup now"]);
    old.kill();
    let new = fixture.idle_broker("new");
    fixture.run_all(&address(&new), &[&format!("restore URL --force {early}"), "backup now"]);

    let root = fixture.dir.path().join("store");
    let objects = fixture.objects();
    let backups =
        objects.iter().filter_map(|path| BackupName::parse(path.strip_prefix(&root).ok()?.to_str()?));
    let first = backups.filter(|name| name.generation == 1).min().unwrap();
    let preview = format!("restore URL --dry-run --at @{}", first.time.0 - 1);
    fixture.assert_fails("", &preview, "had no backup yet");
    fixture.run_ok("", &format!("{preview} --branch 0"));

    new.kill();
    for path in fixture.objects() {
        let backup = path.strip_prefix(&root).ok().and_then(|name| BackupName::parse(name.to_str()?));
        if backup.is_some_and(|name| name.generation == 1) {
            super::corrupt(path);
        }
    }
    fixture.assert_fails("", "restore URL --dry-run", "branch 1 may fit this request");
    fixture.assert_fails("", "restore URL --dry-run --branch 0", "may undo changes of access");
    fixture.run_ok("", "restore URL --dry-run --branch 0 --allow-weaker-settings");
}

#[test]
fn a_copy_from_before_a_cluster_restore_reports_no_failed_upload() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    old.kill();
    let outage = at_now();
    let new = fixture.idle_broker("new");
    fixture.run_all(&address(&new), &["restore URL --force", PRODUCE, "backup now"]);
    let report = fixture.run_ok(&address(&new), &format!("restore URL --topic orders --as copy {outage}"));
    assert!(!report.contains("could not be uploaded"), "{report}");
}

#[test]
fn a_gap_from_an_earlier_download_stops_consumers_only_by_choice() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let earlier = fixture.objects();
    fixture.run_all(&address(&old), &[PRODUCE, "backup now"]);
    let mut middle = fixture.objects();
    middle.retain(|path| !earlier.contains(path) && path.extension().is_some_and(|it| it == "piece"));
    fixture.run_all(&address(&old), &[PRODUCE, "backup now"]);
    old.kill();
    for chunk in middle {
        std::fs::remove_file(chunk).unwrap();
    }
    let new = fixture.idle_broker("new");
    let bootstrap = address(&new);
    fixture.run_all(&bootstrap, &["restore URL --force --download --skip-damaged", "backup now --skip-lost"]);

    let copy =
        |flags: &str| fixture.run_ok(&bootstrap, &format!("restore URL --branch 1 --topic orders {flags}"));
    for undecided in ["--dry-run", "--topic orders --as tiered"] {
        let command = format!("restore URL --branch 1 {undecided}");
        fixture.assert_fails(&bootstrap, &command, "consumers would stop at these gaps");
    }
    assert_line(&copy("--as tiered --skip-damaged"), &["stop at lost records", "--download --skip-damaged"]);
    copy("--as local --download --skip-damaged");
    assert_eq!(fixture.run_ok(&bootstrap, "consume local").lines().count(), 20);
}

#[test]
fn a_returning_copy_names_the_writes_to_the_topic_that_it_replaces() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture
        .run_all(&bootstrap, &["restore URL --topic orders --as check", "backup now", "topic delete orders"]);
    let rename = || fixture.run_ok(&bootstrap, "restore URL --topic check --as orders");
    assert!(!rename().contains("last topic of this name"));
    fixture.run_all(&bootstrap, &[PRODUCE, "topic delete orders"]);
    assert_line(&rename(), &["last topic of this name", "`--partition 0 --from 10`"]);
}

#[tokio::test]
async fn the_rebalance_of_an_unrelated_group_does_not_block_a_restore() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_ok(&bootstrap, "topic delete orders");
    let client = Client::connect(broker.address()).await;
    let mut restore = None;
    let start_restore = async {
        restore = Some(std::thread::spawn(move || {
            fixture.run_ok(&bootstrap, "restore URL --topic orders");
            fixture.run_ok(&bootstrap, "consume orders")
        }));
        tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    };
    assign_copy_after(&client, start_restore).await;
    assert_eq!(restore.unwrap().join().unwrap(), numbers(0..10));
}

#[test]
fn a_copy_of_a_copy_does_not_return_a_revoked_grant() {
    const RESTORE: &str = "restore URL --topic second --as orders";
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, &["acl allow -u bob -o write -t orders", "acl allow -u * -o read -t orders"]);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_all(&bootstrap, &[COPY, "restore URL --topic copy --as second"]);
    fixture.run_all(&bootstrap, &["acl remove -u bob -t orders", "topic delete orders"]);
    fixture.assert_fails(&bootstrap, RESTORE, "User:bob");
    fixture.run_all(&bootstrap, &["acl remove -u bob -t second", RESTORE]);
}

#[test]
fn a_copy_without_writes_keeps_its_time_and_is_replaced_without_a_warning() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let time = format!("{:.3}", jiff::Timestamp::now());
    fixture.run_all(&bootstrap, &[PRODUCE, &format!("{COPY} --at {time}"), "topic delete orders"]);
    fixture.run_all(&bootstrap, &["restore URL --topic copy --as orders", "topic delete orders"]);
    fixture.assert_fails(&bootstrap, "restore URL --topic orders", &format!("records up to {time}"));
    let report = fixture.run_ok(&bootstrap, &format!("restore URL --topic orders --at {time}"));
    assert!(!report.contains("last topic of this name"), "{report}");
}

#[test]
fn a_missing_manifest_is_not_the_end_of_the_store() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let earlier = fixture.objects();
    fixture.run_ok(&bootstrap, PRODUCE);
    let preview = format!("restore URL --topic orders --dry-run {}", at_now());
    fixture.run_ok(&bootstrap, "backup now");
    broker.kill();
    for path in fixture.objects() {
        if !earlier.contains(&path) && path.extension().is_some_and(|extension| extension == "list") {
            std::fs::remove_file(path).unwrap();
        }
    }
    fixture.assert_fails("", &preview, "offsets 10 to 19");
}

#[test]
fn the_consent_to_weaker_access_does_not_cover_expired_records() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let restore = format!("{COPY} --set retention.ms=1 --allow-weaker-settings");
    fixture.assert_fails(&bootstrap, &restore, "--allow-expired-records");
    fixture.run_ok(&bootstrap, &format!("{restore} --allow-expired-records"));
}

#[test]
fn the_denials_of_a_preview_copy_do_not_block_a_cluster_restore() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_ok(&address(&old), "acl deny -u eve -o read -t orders");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let at = at_now();
    fixture.run_all(&address(&old), &[PRODUCE, &format!("{COPY} {at}"), "backup now"]);
    old.kill();

    fixture.assert_fails("", "restore URL --dry-run --branch 7", "has no backup on branch 7");
    let new = fixture.idle_broker("new");
    let report = fixture.run_ok(&address(&new), &format!("restore URL --force {at}"));
    assert_line(&report, &["lacks these denials", "\"copy\""]);
}

#[test]
fn a_grant_that_another_branch_added_again_and_revoked_needs_an_order() {
    const GRANT: &str = "acl allow -u bob -o read -t orders";
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    let restore = format!("restore URL --force {}", at_now());
    fixture.run_all(&address(&old), &[PRODUCE, "backup now", GRANT, "backup now"]);
    old.kill();

    let first = fixture.idle_broker("first");
    let revoke = "acl remove --user bob --topic orders";
    fixture.run_all(&address(&first), &[&restore, GRANT, "backup now", revoke, "backup now"]);
    first.kill();

    let second = fixture.idle_broker("second");
    fixture.assert_fails(&address(&second), "restore URL --force --branch 0", "this grant returns");
}

#[test]
fn a_lost_object_is_reported_before_a_deletion_and_only_until_it_is_put_back() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_all(&bootstrap, &[COPY, "backup now"]);
    let chunks = fixture.objects_named(".piece");
    let contents = Vec::from_iter(chunks.iter().map(|path| std::fs::read(path).unwrap()));
    chunks.iter().for_each(|path| std::fs::remove_file(path).unwrap());
    fixture.assert_fails(&bootstrap, "backup now copy", "put them back");
    let (_, _, warning) = fixture.run(&bootstrap, "topic delete copy --dry-run");
    assert!(warning.contains("may not bring back copy-0 (offsets 0 to 9)"), "{warning}");

    chunks.iter().zip(contents).for_each(|(path, bytes)| std::fs::write(path, bytes).unwrap());
    fixture.run_ok(&bootstrap, "backup status copy");
}

#[test]
fn a_longer_delete_delay_from_the_old_settings_files_comes_back() {
    let fixture = Fixture::new();
    let old = fixture.broker("old").set("highwater.tiering.delete.delay.ms=604800000").start();
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    old.kill();
    let new = fixture.broker("new").start();
    fixture.run_ok(&address(&new), "restore URL --force");
    let summary = fixture.run_ok(&address(&new), "config get highwater.tiering.delete.delay.ms");
    assert!(summary.contains("604800000"), "{summary}");
}

#[test]
fn a_damaged_later_backup_does_not_hide_a_revocation() {
    const REFUSAL: &str = "may undo changes of access";
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    let bootstrap = address(&old);
    fixture.run_ok(&bootstrap, "acl allow -u bob -o read -t orders");
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    let at = at_now();
    fixture.run_all(&bootstrap, &[PRODUCE, "backup now"]);
    let intact = fixture.objects_named("/metadata/");
    fixture.run_all(&bootstrap, &["acl remove -t orders", "backup now"]);
    old.kill();
    fixture.objects_named("/metadata/").iter().filter(|path| !intact.contains(path)).for_each(super::corrupt);
    fixture.assert_fails("", "restore URL --dry-run", "--skip-damaged");
    fixture.assert_fails("", &format!("restore URL --dry-run {at}"), REFUSAL);

    let own_store = fixture.dir.path().join("own");
    std::fs::create_dir(&own_store).unwrap();
    let url = format!("highwater.tiering.url=file://{}", own_store.display());
    let other = fixture.broker("other").set(&url).start();
    fixture.assert_fails(&address(&other), &format!("restore URL --topic orders --read-only {at}"), REFUSAL);

    let new = fixture.idle_broker("new");
    let restore = format!("restore URL --force {at}");
    fixture.assert_fails(&address(&new), &restore, REFUSAL);
    fixture.assert_fails(&address(&new), &format!("{restore} --skip-damaged"), REFUSAL);
    let report = fixture.run_ok(&address(&new), &format!("{restore} --allow-weaker-settings"));
    assert_line(&report, &["later changes of access may be missing", "metadata/0000-"]);
}

#[test]
fn topics_that_a_restored_cluster_has_dropped_come_back_empty_only_by_choice() {
    let fixture = Fixture::new();
    let old = fixture.idle_broker("old");
    fixture.run_all(&address(&old), SAVE_TEN_ORDERS);
    old.kill();
    let first = fixture.broker("first").set("highwater.tiering.backup=false").start();
    fixture.run_ok(&address(&first), "restore URL --force --download --allow-weaker-settings");
    fixture.until(&address(&first), "restore URL --dry-run", "--allow-empty-topics");
    first.kill();

    let second = fixture.idle_broker("second");
    let bootstrap = address(&second);
    let (code, _, refusal) = fixture.run(&bootstrap, "restore URL --force");
    assert!(code == 1 && refusal.contains("has records of orders"), "{refusal}");
    let at = refusal.split('`').nth(1).expect("the refusal names an earlier backup");
    assert!(!fixture.run_ok("", &format!("restore URL --dry-run {at}")).contains("EMPTY"));
    assert_line(&fixture.run_ok(&bootstrap, "restore URL --force --allow-empty-topics"), &["EMPTY: orders"]);
    fixture.run_ok(&bootstrap, &format!("{COPY} {at} --allow-weaker-settings"));
    assert_eq!(fixture.run_ok(&bootstrap, "consume copy"), numbers(0..10));
}

#[test]
fn a_loaded_dump_expires_in_a_restore_only_by_a_retention_that_is_set() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    std::fs::write(fixture.dir.path().join("old.jsonl"), "{\"value\":\"a\",\"timestamp\":1700000000000}\n")
        .unwrap();
    let load = "produce orders --from-json --file old.jsonl";
    fixture.run_all(&bootstrap, &["topic create orders --partitions 1", load, "backup now"]);
    fixture.assert_fails(
        &bootstrap,
        &format!("{COPY} --set retention.ms=604800000"),
        "--allow-expired-records",
    );
    fixture.run_ok(&bootstrap, COPY);
}
