//! Tests that the controller rejects tiered storage settings that conflict with the cluster's state.

use super::*;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::{FORMAT_SCHEMAS, resource_type};
use highwater_core::tier::{Pointer, PointerKind};

const URL: &str = "highwater.tiering.url";
const ENABLE: &str = "remote.storage.enable";

/// Alters the settings of a resource, and returns the error message, or an empty string on success. A `None`
/// value deletes the setting.
fn refusal(solo: &mut Solo, kind: i8, name: &str, settings: &[(&str, Option<&str>)]) -> String {
    let changes: Vec<_> =
        settings.iter().map(|(name, value)| (*name, i8::from(value.is_none()), *value)).collect();
    solo.alter(kind, name, &changes).1.unwrap_or_default()
}

fn of_topic(solo: &mut Solo, settings: &[(&str, Option<&str>)]) -> String {
    refusal(solo, resource_type::TOPIC, "orders", settings)
}

fn of_brokers(solo: &mut Solo, name: &str, value: Option<&str>) -> String {
    refusal(solo, resource_type::BROKER, "", &[(name, value)])
}

fn create_tiered(solo: &mut Solo, name: &str) -> String {
    solo.create_one(with_config(topic(name, 1, 1), ENABLE, Some("true"))).error_message.unwrap_or_default()
}

fn point(solo: &mut Solo, version: u64, kind: PointerKind) {
    let topic_id = solo.image().topic("orders").expect("the topic was created").id;
    let partition = TopicPartition { topic_id, partition: PartitionIndex(0) };
    let pointer = Pointer::empty(version, kind, Offset::ZERO);
    solo.commit(Plan { records: vec![Record::Pointer { partition, pointer }], response: () });
}

#[test]
fn a_tiered_topic_needs_a_store_and_keeps_it() {
    let mut solo = Solo::new(&[]);
    assert!(create_tiered(&mut solo, "orders").contains("set highwater.tiering.url"));
    assert!(
        refusal(&mut solo, resource_type::BROKER, "1", &[(URL, Some("file:///a"))]).contains("all brokers")
    );
    assert_eq!(of_brokers(&mut solo, URL, Some("file:///a")), "");
    assert_eq!(create_tiered(&mut solo, "orders"), "");
    assert!(of_brokers(&mut solo, URL, None).contains("orders needs the object store"));

    point(&mut solo, 1, PointerKind::Tiered);
    assert!(of_topic(&mut solo, &[(ENABLE, None)]).contains("remote.log.delete.on.disable=true"));
    assert_eq!(of_topic(&mut solo, &[(ENABLE, None), ("remote.log.delete.on.disable", Some("true"))]), "");
    assert!(of_brokers(&mut solo, URL, None).contains("orders needs"), "the partition's pointer is still tiered");
    point(&mut solo, 2, PointerKind::Saved);
    assert_eq!(of_brokers(&mut solo, URL, None), "");
}

#[test]
fn compaction_is_refused_only_while_records_may_have_left_the_disk() {
    let mut solo = Solo::new(&[(URL, "file:///a")]);
    assert_eq!(create_tiered(&mut solo, "orders"), "");
    let compact = [("cleanup.policy", Some("delete,compact"))];
    point(&mut solo, 1, PointerKind::Tiered);
    assert!(of_topic(&mut solo, &compact).contains("cannot be compacted"));
    assert!(of_brokers(&mut solo, "log.cleanup.policy", Some("compact")).contains("tiered topic orders"));
    assert_eq!(of_topic(&mut solo, &[("cleanup.policy", Some("delete"))]), "");
    assert_eq!(of_brokers(&mut solo, "log.cleanup.policy", Some("compact")), "");
    assert!(of_topic(&mut solo, &[("cleanup.policy", None)]).contains("cannot be compacted"));

    point(&mut solo, 2, PointerKind::Saved);
    assert_eq!(of_topic(&mut solo, &compact), "");
}

#[test]
fn internal_topics_are_not_tiered() {
    let mut solo = Solo::new(&[(URL, "file:///a")]);
    assert!(create_tiered(&mut solo, "__consumer_offsets").contains("internal topic"));
    assert_eq!(solo.create_one(topic("__consumer_offsets", 1, 1)).error_code, ErrorCode::None);
    let why = refusal(&mut solo, resource_type::TOPIC, "__consumer_offsets", &[(ENABLE, Some("TRUE"))]);
    assert!(why.contains("internal topic"), "{why}");
}

#[test]
fn new_settings_wait_for_their_level_and_old_ones_do_not() {
    let mut solo = Solo { controller: Controller::default(), ..Solo::new(&[(URL, "file:///a")]) };
    let cluster = solo.controller.plan_cluster("cluster", &[(FORMAT_FEATURE, FORMAT_SCHEMAS)]);
    solo.commit(cluster);
    solo.register(1, [1; 16], false);
    let command = "highwater cluster features upgrade";
    assert!(create_tiered(&mut solo, "orders").contains(command));
    assert_eq!(solo.create_one(topic("orders", 1, 1)).error_code, ErrorCode::None);
    assert!(of_topic(&mut solo, &[("remote.copy.lag.ms", Some("0"))]).contains(command));
    assert!(of_brokers(&mut solo, "highwater.tiering.interval.ms", Some("5")).contains(command));
    assert_eq!(of_topic(&mut solo, &[(ENABLE, Some("false")), ("local.retention.ms", Some("-1"))]), "");
}
