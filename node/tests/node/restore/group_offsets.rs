//! A restored topic's groups continue where they were.

use super::omissions::{SAVE_TEN_ORDERS, at_now};
use super::{Fixture, address};
use crate::broker::client::Client;
use highwater_protocol::messages::ConsumerGroupHeartbeatRequest;

const RESTORE: &str = "restore URL --topic orders";

/// Returns the group's offset in partition 0 of `topic`.
fn offset_of(fixture: &Fixture, bootstrap: &str, group: &str, topic: &str) -> Option<i64> {
    let preview = format!("group reset-offsets {group} --topic {topic} --to-earliest --json");
    let preview: serde_json::Value = serde_json::from_str(&fixture.run_ok(bootstrap, &preview)).unwrap();
    preview["partitions"][0]["committed_offset"].as_i64()
}

fn move_to(group: &str, offset: i64) -> String {
    format!("group reset-offsets {group} --topic orders --to-offset {offset} --execute")
}

#[test]
fn groups_of_both_kinds_get_the_offsets_that_they_had_at_the_deletion() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    let offsets =
        |topic| ["billing", "idle", "mailers"].map(|group| offset_of(&fixture, &bootstrap, group, topic));
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    // Only the deletion uploads these offsets.
    let moves = [move_to("billing", 5), move_to("idle", 0), move_to("mailers --share", 7)];
    fixture.run_all(&bootstrap, &[&moves[0], &moves[1], &moves[2], "topic delete orders"]);

    fixture.run_ok(&bootstrap, RESTORE);
    assert_eq!(offsets("orders"), [Some(5), Some(0), Some(7)]);
    assert_eq!(offset_of(&fixture, &bootstrap, "mailers --share", "orders"), Some(7));

    fixture.run_all(&bootstrap, &[&move_to("billing", 9), RESTORE]);
    assert_eq!(offsets("orders"), [Some(9), Some(0), Some(7)], "a repeated restore moves no group");
}

#[test]
fn a_copy_gets_no_offsets_and_a_shorter_log_gets_lower_ones() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_all(&bootstrap, &[&move_to("billing", 5), "backup now"]);
    let copy = format!("{RESTORE} --as copy {}", at_now());
    assert!(fixture.run_ok(&bootstrap, &copy).contains("A group without offsets in copy"));
    assert_eq!(offset_of(&fixture, &bootstrap, "billing", "copy"), None);

    let pause = "topic alter orders -c remote.log.copy.disable=true";
    let produce = "produce orders --file ten.txt";
    fixture.run_all(&bootstrap, &[pause, produce, &move_to("billing", 15), "topic delete orders --force"]);
    // The offset must not point into the records that arrive before the offsets do.
    fixture.run_all(&bootstrap, &[&format!("{RESTORE} --skip-offsets"), produce]);
    assert_eq!(offset_of(&fixture, &bootstrap, "billing", "orders"), None);
    fixture.run_ok(&bootstrap, RESTORE);
    assert_eq!(offset_of(&fixture, &bootstrap, "billing", "orders"), Some(10));
}

#[tokio::test]
async fn a_restore_fails_until_each_group_has_its_offsets() {
    let fixture = Fixture::new();
    let broker = fixture.idle_broker("data");
    let bootstrap = address(&broker);
    fixture.run_all(&bootstrap, SAVE_TEN_ORDERS);
    fixture.run_all(&bootstrap, &[&move_to("billing", 5), &move_to("idle", 3), "topic delete orders"]);
    let client = Client::connect(broker.address()).await;
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "billing".to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 45_000,
        subscribed_topic_names: Some(vec!["other".to_owned()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert!(!client.connection.send(&join).await.unwrap().error_code.is_error());

    for reason in ["stop its consumers", "--skip-offsets"] {
        fixture.assert_fails(&bootstrap, RESTORE, reason);
    }
    assert_eq!(offset_of(&fixture, &bootstrap, "idle", "orders"), Some(3));
    fixture.run_ok(&bootstrap, &format!("{RESTORE} --skip-offsets"));

    let leave = ConsumerGroupHeartbeatRequest { member_epoch: -1, ..join };
    assert!(!client.connection.send(&leave).await.unwrap().error_code.is_error());
    fixture.run_ok(&bootstrap, RESTORE);
    assert_eq!(offset_of(&fixture, &bootstrap, "billing", "orders"), Some(5));
}
