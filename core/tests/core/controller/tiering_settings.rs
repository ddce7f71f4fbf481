//! Tests that the controller rejects tiered storage settings that conflict with the cluster's state.

use super::*;
use highwater_core::ids::TopicPartition;
use highwater_core::metadata::{FORMAT_SCHEMAS, resource_type};
use highwater_core::tier::{ManifestPointer, PointerKind};

const URL: &str = "highwater.tiering.url";
const ENABLE: &str = "remote.storage.enable";

/// Alters the settings of the config resource `name` of resource type `kind`. Returns the error message, or an
/// empty string on success. A `None` value deletes the setting.
fn alter_error(
    harness: &mut ControllerHarness,
    kind: i8,
    name: &str,
    settings: &[(&str, Option<&str>)],
) -> String {
    let changes: Vec<_> =
        settings.iter().map(|(name, value)| (*name, i8::from(value.is_none()), *value)).collect();
    harness.alter(kind, name, &changes).1.unwrap_or_default()
}

fn alter_topic_error(harness: &mut ControllerHarness, settings: &[(&str, Option<&str>)]) -> String {
    alter_error(harness, resource_type::TOPIC, "orders", settings)
}

fn alter_brokers_error(harness: &mut ControllerHarness, name: &str, value: Option<&str>) -> String {
    alter_error(harness, resource_type::BROKER, "", &[(name, value)])
}

fn create_tiered(harness: &mut ControllerHarness, name: &str) -> String {
    harness.create_one(with_config(topic(name, 1, 1), ENABLE, Some("true"))).error_message.unwrap_or_default()
}

fn commit_pointer(harness: &mut ControllerHarness, version: u64, kind: PointerKind) {
    let topic_id = harness.image().topic("orders").expect("the topic was created").id;
    let partition = TopicPartition { topic_id, partition: PartitionIndex(0) };
    let pointer = ManifestPointer::empty(version, kind, Offset::ZERO);
    harness.commit(Plan { records: vec![Record::Pointer { partition, pointer }], response: () });
}

#[test]
fn a_tiered_topic_requires_a_store_and_prevents_its_removal() {
    let mut harness = ControllerHarness::new(&[]);
    assert!(create_tiered(&mut harness, "orders").contains("set highwater.tiering.url"));
    assert!(
        alter_error(&mut harness, resource_type::BROKER, "1", &[(URL, Some("file:///a"))])
            .contains("all brokers")
    );
    assert_eq!(alter_brokers_error(&mut harness, URL, Some("file:///a")), "");
    assert_eq!(create_tiered(&mut harness, "orders"), "");
    assert!(alter_brokers_error(&mut harness, URL, None).contains("orders needs the object store"));

    commit_pointer(&mut harness, 1, PointerKind::Tiered);
    let refusal = alter_topic_error(&mut harness, &[(ENABLE, None)]);
    let (safe_remedy, _) = refusal.split_once("remote.log.delete.on.disable").unwrap();
    assert!(safe_remedy.contains("leave remote.storage.enable=true"), "{refusal}");
    assert!(refusal.contains("remote.log.delete.on.disable=true"));
    assert_eq!(
        alter_topic_error(&mut harness, &[(ENABLE, None), ("remote.log.delete.on.disable", Some("true"))]),
        ""
    );
    assert!(
        alter_brokers_error(&mut harness, URL, None).contains("orders needs"),
        "the partition's pointer is still tiered"
    );
    commit_pointer(&mut harness, 2, PointerKind::Saved);
    assert_eq!(alter_brokers_error(&mut harness, URL, None), "");
}

#[test]
fn compaction_is_rejected_only_while_records_may_exist_only_in_the_store() {
    let mut harness = ControllerHarness::new(&[(URL, "file:///a")]);
    assert_eq!(create_tiered(&mut harness, "orders"), "");
    let compact = [("cleanup.policy", Some("delete,compact"))];
    commit_pointer(&mut harness, 1, PointerKind::Tiered);
    assert!(alter_topic_error(&mut harness, &compact).contains("cannot be compacted"));
    assert!(
        alter_brokers_error(&mut harness, "log.cleanup.policy", Some("compact"))
            .contains("tiered topic orders")
    );
    assert_eq!(alter_topic_error(&mut harness, &[("cleanup.policy", Some("delete"))]), "");
    assert_eq!(alter_brokers_error(&mut harness, "log.cleanup.policy", Some("compact")), "");
    assert!(alter_topic_error(&mut harness, &[("cleanup.policy", None)]).contains("cannot be compacted"));

    commit_pointer(&mut harness, 2, PointerKind::Saved);
    assert_eq!(alter_topic_error(&mut harness, &compact), "");
}

#[test]
fn internal_topics_are_not_tiered() {
    let mut harness = ControllerHarness::new(&[(URL, "file:///a")]);
    assert!(create_tiered(&mut harness, "__consumer_offsets").contains("internal topic"));
    assert_eq!(harness.create_one(topic("__consumer_offsets", 1, 1)).error_code, ErrorCode::None);
    let message =
        alter_error(&mut harness, resource_type::TOPIC, "__consumer_offsets", &[(ENABLE, Some("TRUE"))]);
    assert!(message.contains("internal topic"), "{message}");
}

#[test]
fn only_new_settings_require_the_tiering_format_level() {
    let mut harness = ControllerHarness {
        controller: Controller::default(),
        ..ControllerHarness::new(&[(URL, "file:///a")])
    };
    let cluster = harness.controller.plan_cluster("cluster", &[(FORMAT_FEATURE, FORMAT_SCHEMAS)]);
    harness.commit(cluster);
    harness.register(1, [1; 16], false);
    let command = "highwater cluster features upgrade";
    assert!(create_tiered(&mut harness, "orders").contains(command));
    assert_eq!(harness.create_one(topic("orders", 1, 1)).error_code, ErrorCode::None);
    assert!(alter_topic_error(&mut harness, &[("remote.copy.lag.ms", Some("0"))]).contains(command));
    assert!(alter_brokers_error(&mut harness, "highwater.tiering.interval.ms", Some("5")).contains(command));
    assert_eq!(
        alter_topic_error(&mut harness, &[(ENABLE, Some("false")), ("local.retention.ms", Some("-1"))]),
        ""
    );
}
