//! What a rehearsal leaves in the target must not pass into the next attempt without the operator's decision.

use super::harness::{Operator, eventually, start_broker, with_pair};
use super::waves::{commit, committed, create_orders};
use highwater_client::ErrorCode;

#[test]
fn saved_offsets_that_equal_the_sources_follow_the_source() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 4);
        new.mirror(old);
        commit(new, 4);
        new.run_ok("topic delete orders");
        new.mirror(old);
        commit(old, 8);
        eventually("8", || committed(new).to_string());
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_deletion_names_the_topics_that_a_mirror_copies_again() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders prices");
        new.mirror(old);
        new.run_ok("mirror promote old");
        new.produce("orders", 0..3);
        new.produce("prices", 0..3);
        new.assert_output("mirror promote old", 0, "already promoted");
        new.assert_output(
            "topic delete orders --discard-produced --dry-run",
            0,
            "they are then read-only: orders",
        );
        new.assert_output(
            "topic delete orders --discard-produced",
            0,
            "It is unknown whether a disconnected consumer",
        );
        new.run_ok("mirror create old --exclude-topics prices --wait");
        assert!(
            !new.assert_output("topic delete prices --discard-produced", 0, "prices").contains("read-only")
        );
        new.run_ok("mirror create old --wait");
        let topics = new.run_ok("topic list");
        assert!(topics.contains("orders") && !topics.contains("prices"), "{topics}");
        new.assert_output("topic create orders", 1, "mirror create old --exclude-topics orders");
    });
}

#[test]
fn the_own_settings_of_a_deleted_copy_need_a_decision() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders");
        let create = format!("mirror create old --from {} --exclude-settings segment.ms --wait", old.address);
        let alter = "topic alter orders --config segment.ms=60000";
        new.run_ok(&create);
        new.run_ok(alter);
        for deletion in ["topic delete orders", "mirror delete old --delete-topics --execute"] {
            new.run_ok(deletion);
            new.run_ok(&create);
            let refusal = new.assert_output("mirror promote old", 1, "--accept settings");
            assert!(refusal.contains("--config segment.ms=60000"), "{refusal}");
        }
        new.run_ok(alter);
        new.run_ok("mirror promote old");
        new.run_ok("topic delete orders");
        new.run_ok(&create);
        new.run_ok("mirror promote old --accept settings");
        new.run_ok("topic delete orders");
        new.run_ok(&create);
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_saved_setting_needs_a_decision_even_if_the_next_mirror_copies_it() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders --config segment.ms=60000");
        new.mirror(old);
        new.run_ok("mirror promote old");
        new.run_ok("topic alter orders --config max.message.bytes=9000000");
        new.run_ok("topic delete orders");
        new.mirror(old);
        // The new copy has got this setting back, so it follows the source again.
        old.run_ok("topic alter orders --config segment.ms=70000");
        let refusal = new.assert_output("mirror promote old", 1, "--exclude-settings max.message.bytes (for");
        assert!(
            refusal.contains("topic alter orders --config max.message.bytes=9000000")
                && !refusal.contains("segment"),
            "{refusal}"
        );
    });
}

#[test]
fn create_reports_a_misspelt_exclusion_and_the_settings_that_ending_one_replaces() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders --config retention.ms=86400000");
        new.mirror(old);
        let exclude = "mirror create old --exclude-settings retention.ms,retention.msec,consumer_byte_rate";
        new.assert_output(exclude, 0, "does not have: retention.msec.");
        new.run_ok("topic alter orders --config retention.ms=-1");
        for command in ["mirror create old --no-exclusions --dry-run", "mirror create old --no-exclusions"] {
            new.assert_output(command, 0, "retention.ms of orders from -1 to 86400000");
        }
    });
}

#[test]
fn a_standby_that_omits_a_flag_reports_its_saved_retention_until_it_is_forgotten() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders");
        let create = format!("mirror create old --from {} --standby --wait", old.address);
        new.run_ok(&format!("{create} --keep-longer"));
        new.run_ok("topic alter orders --config retention.ms=-1");
        new.run_ok("mirror delete old --delete-topics --execute");
        new.assert_output(&create, 1, "with --keep-longer or --exclude-settings");
        let cluster_id = old.json("cluster nodes")["cluster_id"].as_str().unwrap().to_owned();
        let forget = format!("mirror forget {cluster_id} --settings orders");
        new.assert_output(&forget, 0, "retention.ms=-1");
        new.assert_output("mirror verify old", 1, "--config retention.ms=-1");
        new.run_ok(&format!("{forget} --execute"));
        new.assert_output("mirror verify old", 0, "An earlier mirror of this source had --keep-longer");
    });
}

#[test]
fn a_new_copy_gets_the_current_cleanup_policy_of_the_source() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders --config cleanup.policy=compact");
        let create = format!("mirror create old --from {} --standby --keep-longer --wait", old.address);
        new.run_ok(&create);
        new.run_ok("mirror failover old");
        old.run_ok("topic alter orders --config cleanup.policy=delete");
        new.run_ok("topic delete orders");
        new.run_ok(&create);
    });
}

#[test]
fn a_standby_shows_the_position_that_a_group_had_reached_after_a_failover() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 5);
        let create = format!("mirror create old --from {} --standby --wait", old.address);
        new.run_ok(&create);
        new.run_ok("mirror failover old");
        commit(new, 7);
        new.run_ok("topic delete orders");
        new.run_ok(&create);
        new.assert_output("mirror verify old", 0, "It had reached 7");
        commit(old, 7);
        new.run_ok(&create);
        assert!(!new.run_ok("mirror verify old").contains("It had reached"));
    });
}

/// Deletes a copy in which `billing` has read 8 records, and starts a copy that cannot reach that offset for minutes.
fn start_slow_second_copy(old: &Operator, new: &Operator) {
    old.run_ok("topic create orders --partitions 1");
    for seed in 0..8_u64 {
        let value = String::from_iter(
            (0..20_000).map(|index| format!("{:x}", (seed + index).wrapping_mul(0x9e37_79b9_7f4a_7c15))),
        );
        assert_eq!(old.run("produce orders", &value).code, 0);
    }
    commit(old, 1);
    new.mirror(old);
    commit(new, 8);
    new.run_ok("group reset-offsets only-here --topic orders --to-offset 8 --execute");
    new.run_ok("mirror delete old --delete-topics --execute");
    new.run_ok(&format!("mirror create old --from {} --interval 100ms --rate 1KiB", old.address));
}

#[test]
fn deleting_offsets_during_a_second_copy_discards_the_saved_ones() {
    with_pair(start_broker, |old, new| {
        start_slow_second_copy(old, new);
        new.until("mirror status old", "before their saved offsets are back: billing, only-here");
        eventually("[1]", || format!("[{}]", committed(new)));
        new.run_ok("group delete-offsets billing --topic orders");
        new.run_ok("mirror create old --rate 0 --wait");
        assert_eq!(committed(new), 1);
    });
}

#[test]
fn a_consumer_that_starts_in_a_new_copy_waits_for_its_saved_offsets() {
    with_pair(start_broker, |old, new| {
        start_slow_second_copy(old, new);
        // The member finds the source's offset, which must not become its own.
        eventually("[1]", || format!("[{}]", committed(new)));
        assert_eq!(new.offset_fetch_error("other", "orders"), ErrorCode::None);
        new.run_ok("mirror pause old");
        assert_eq!(new.offset_fetch_error("billing", "orders"), ErrorCode::None);
        new.run_ok("mirror resume old");
        new.subscribe("billing", &["orders"]);
        new.run("mirror promote old --dry-run", "");
        assert_eq!(new.offset_fetch_error("billing", "orders"), ErrorCode::CoordinatorLoadInProgress);
        new.run_ok("mirror create old --rate 0 --wait");
        assert_eq!(new.offset_fetch_error("billing", "orders"), ErrorCode::None);
        assert_eq!(committed(new), 8);
    });
}

#[test]
fn a_promoted_rehearsal_passes_neither_as_rolled_back_nor_as_copied_again() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        new.run_ok("mirror promote old");
        assert!(!new.run("mirror failover old", "").combined.contains("--to-earliest"));
        new.assert_output(
            "mirror delete old --delete-topics --execute",
            1,
            "these topics are writable: orders",
        );
        new.run_ok("mirror delete old");
        new.assert_output("mirror delete old --delete-topics --execute", 0, "a promoted topic stays");
        new.assert_output(
            &format!("mirror create old --from {}", old.address),
            0,
            "There is nothing to copy",
        );
        new.assert_output("mirror verify old", 0, "no records were compared");
        new.assert_output("mirror promote old", 0, "If that was a rehearsal");
    });
}

#[test]
fn forgetting_a_group_fails_while_a_copy_has_its_restored_offsets() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        old.run_ok("topic create refunds");
        old.produce("refunds", 0..10);
        new.mirror(old);
        new.run_ok("group reset-offsets billing --topic orders --topic refunds --to-latest --execute");
        new.run_ok("mirror delete old --delete-topics --execute");
        new.assert_output("group delete-offsets billing --topic orders", 1, "highwater mirror forget");
        new.run_ok(&format!("mirror create old --from {} --topics orders --wait", old.address));
        let cluster_id = old.json("cluster nodes")["cluster_id"].as_str().unwrap().to_owned();
        let output = new.assert_output(
            &format!("mirror forget {cluster_id} --group billing --execute"),
            1,
            "stay in effect in orders",
        );
        assert!(output.contains("loses its saved offsets: refunds"), "{output}");
    });
}

#[test]
fn a_group_setting_from_before_a_rollback_needs_a_decision() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        new.run_ok("group alter billing --config consumer.session.timeout.ms=50000");
        new.run_ok("mirror promote old");
        new.run_ok("topic delete orders");
        new.mirror(old);
        new.assert_output("mirror promote old", 1, "group alter billing --unset consumer.session.timeout.ms");
        new.run_ok("group alter billing --unset consumer.session.timeout.ms");
        new.run_ok("mirror promote old");
    });
}

#[test]
fn excluding_a_saved_setting_does_not_count_as_restoring_it() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders --config retention.ms=86400000 --config max.message.bytes=2000000");
        let saved = "--config max.message.bytes=5000000 --config retention.ms=864000000";
        new.mirror(old);
        new.run_ok("mirror promote old");
        new.run_ok(&format!("topic alter orders {saved}"));
        new.run_ok("topic delete orders");
        new.mirror(old);
        new.run_ok("mirror create old --exclude-settings retention.ms,max.message.bytes --wait");
        new.assert_output("mirror promote old", 1, saved);
        new.run_ok(&format!("topic alter orders {saved}"));
        new.run_ok("mirror promote old");
    });
}

#[test]
fn a_saved_retention_outlives_an_attempt_that_lacks_it() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders --config retention.ms=86400000");
        let create = format!("mirror create old --from {} --wait", old.address);
        let delete = "mirror delete old --delete-topics --execute";
        new.run_ok(&format!("{create} --keep-longer"));
        new.run_ok("topic alter orders --config retention.ms=864000000");
        new.run_ok(delete);
        new.run_ok(&create);
        new.run_ok("mirror create old --keep-longer --wait");
        new.run_ok(delete);
        new.run_ok(&format!("{create} --keep-longer"));
        new.assert_output("config get --topic orders", 0, "864000000");
    });
}

#[test]
fn waiting_for_a_paused_mirror_fails_if_a_topic_has_no_copy() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders");
        new.mirror(old);
        new.run_ok("mirror promote old");
        new.run_ok("mirror pause old");
        new.run_ok("topic delete orders");
        new.assert_output("mirror status old --wait", 1, "the copy cannot catch up: orders");
        new.run_ok("mirror resume old");
        new.run_ok("mirror status old --wait");
    });
}

#[test]
fn a_failover_from_a_reachable_source_includes_what_has_changed_since_the_last_round() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders --partitions 1");
        new.run_ok(&format!("mirror create old --from {} --interval 1h --wait", old.address));
        old.run_ok("topic create refunds --partitions 1");
        new.assert_output("mirror failover old", 0, "failed over: orders, refunds");
    });
}

#[test]
fn excluding_a_group_keeps_its_restored_offsets_on_a_standby() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        commit(new, 8);
        new.run_ok("mirror delete old --delete-topics --execute");
        let create = format!("mirror create old --from {} --standby --interval 100ms --wait", old.address);
        new.assert_output(&create, 1, "got its offsets from the deleted copy back");
        new.run_ok("mirror create old --exclude-groups billing");
        new.run_ok("mirror verify old");
        assert_eq!(committed(new), 8);
    });
}

#[test]
fn a_group_that_a_rehearsal_rewound_is_not_told_to_skip_records() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 6);
        new.mirror(old);
        new.run_ok("mirror failover old");
        commit(new, 0);
        new.run_ok("topic delete orders");
        let output = new.mirror(old);
        assert!(!output.contains("may repeat records"), "{output}");
    });
}

#[test]
fn a_partial_failover_does_not_advise_rewinding_all_topics() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 6);
        old.run_ok("topic create refunds");
        new.mirror(old);
        let output = new.assert_output("mirror failover old refunds", 0, "GROUP --topic TOPIC --to-earliest");
        assert!(!output.contains("--all-topics"), "{output}");
    });
}
