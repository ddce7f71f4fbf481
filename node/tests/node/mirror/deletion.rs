//! The checks of `mirror delete --delete-topics` and `topic delete`.

use super::harness::{
    Operator, eventually, numbers, start_broker, start_with_acls, with_pair, with_test_settings,
};
use super::waves::create_orders;
use crate::broker::harness::Serve;
use crate::ports::stable_address;
use std::process::Command;

const DELETE: &str = "mirror delete old --delete-topics --execute";

#[test]
fn only_groups_of_promoted_topics_block_the_deletion_of_copies() {
    for (promoted, code, text) in [("orders", 1, "move them first"), ("clicks", 0, "topics deleted")] {
        with_pair(start_broker, |old, new| {
            create_orders(old, 2);
            old.run_ok("topic create clicks quiet --partitions 1");
            let _member = old.spawn("consume quiet --group billing --follow");
            old.until("group describe billing", "quiet");
            new.mirror(old);
            new.run_ok(&format!("mirror promote old {promoted}"));
            new.assert_output(DELETE, code, text);
        });
    }
}

fn assert_needs_force(target: &Operator) {
    target.assert_output(DELETE, 1, "no longer has: orders.");
    assert_eq!(target.run_ok("consume orders"), numbers(0..10));
    target.assert_output(&format!("{DELETE} --force"), 0, "no longer has: orders.");
}

#[test]
fn deleting_the_only_copy_needs_force_even_if_the_mirror_has_not_noticed() {
    let losses: [fn(&Operator); 3] = [
        |old| drop(old.run_ok("topic delete orders")),
        |old| drop(old.run_ok("topic trim orders --before-offset 4 --execute")),
        |old| {
            old.run_ok("topic delete orders");
            create_orders(old, 2);
        },
    ];
    for lose_records in losses {
        with_pair(start_broker, |old, new| {
            create_orders(old, 2);
            new.mirror(old);
            new.run_ok("mirror pause old");
            assert!(!new.run_ok("mirror delete old --delete-topics").contains("no longer has"));
            lose_records(old);
            new.assert_output("topic delete orders", 1, "--force");
            assert_needs_force(new);
        });
    }
}

#[test]
fn deleting_the_copy_of_an_unreachable_source_needs_force() {
    let source = start_broker();
    let target = start_broker();
    let old = Operator::at(source.address());
    let new = Operator::at(target.address());
    create_orders(&old, 2);
    old.run_ok("topic create clicks --partitions 1");
    old.produce("clicks", 0..3);
    new.mirror(&old);
    source.kill();
    new.until("mirror status", "cannot be read since");
    new.assert_output("topic delete orders", 1, "--force");
    new.run_ok("mirror failover old clicks");
    new.assert_output("topic delete clicks", 1, "clicks partition 0: offsets 0 to 2");
    new.run_ok("topic delete clicks --force");
    assert_needs_force(&new);
}

#[test]
fn deleting_a_promoted_topic_needs_force_if_the_source_lacks_copied_records() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders --partitions 1");
        old.produce("orders", 0..10);
        new.mirror(old);
        new.run_ok("mirror promote old");
        let preview = "topic delete orders --dry-run";
        assert!(!new.assert_output(preview, 0, "would be deleted").contains("partition 0"));
        new.produce("orders", 10..13);
        old.produce("orders", 20..25);
        new.assert_output("topic delete orders", 1, "orders partition 0: offsets 10 to 12");
        old.run_ok("topic trim orders --before-offset 4 --execute");
        new.assert_output(&format!("{preview} --discard-produced"), 1, "offsets 0 to 3 and 10 to 12");
        old.run_ok("topic delete orders");
        new.assert_output("topic delete orders", 1, "offsets 0 to 9 and 10 to 12");
        create_orders(old, 2);
        new.assert_output("topic delete orders", 1, "--force");
        assert_eq!(new.run_ok("consume orders"), numbers(0..13));
        new.assert_output(&format!("{preview} --force"), 0, "no longer has: orders.");
        new.run_ok("topic trim orders --before-offset 11 --execute");
        new.assert_output("topic delete orders --discard-produced", 0, "offsets 11 to 12");
    });
}

#[test]
fn a_source_that_has_reused_offsets_confirms_no_topic_in_any_state() {
    let dir = tempfile::tempdir().unwrap();
    let [current, earlier] = ["current", "earlier"].map(|name| dir.path().join(name));
    let address = stable_address();
    let serve = |dir| with_test_settings(Serve::at(dir)).listen(&address).start();
    let (source, target) = (serve(&current), start_broker());
    let (old, new) = (Operator::at(&address), Operator::at(target.address()));
    let topics = ["staged", "promoted", "paused", "failed"];
    let fill = |from, to| {
        for topic in topics {
            old.produce(topic, from..to);
        }
    };
    old.run_ok(&format!("topic create {} --partitions 1", topics.join(" ")));
    fill(0, 5);
    source.stop_cleanly();
    assert!(Command::new("cp").arg("-R").args([&current, &earlier]).status().unwrap().success());
    let source = serve(&current);
    fill(5, 10);
    new.run_ok(&format!("mirror create first --from {address} --topics staged --wait"));
    new.run_ok("mirror promote first");
    new.run_ok("mirror delete first");
    new.mirror(&old);
    new.run_ok("mirror promote old promoted");
    new.run_ok("mirror pause old paused");
    new.run_ok("consume promoted --group billing --from earliest");
    new.run_ok(&format!("topic delete {} --dry-run", topics.join(" ")));

    source.kill();
    new.assert_output("topic delete promoted", 1, "The source cannot be read");
    let _source = serve(&earlier);
    fill(50, 55);
    new.until("mirror status", "from offset 5 on");
    let report: serde_json::Value =
        serde_json::from_str(&new.run_ok("mirror failover old failed --json")).unwrap();
    assert_eq!(report["partitions"][0]["missing_from"], 5);
    for topic in topics {
        new.assert_output(&format!("topic delete {topic}"), 1, &format!("no longer has: {topic}."));
    }
    new.run_ok("topic delete promoted --force");
    new.until("mirror status", "none were known to be valid at the source");
}

#[test]
fn deleting_a_copy_that_would_come_back_shorter_needs_force() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.run_ok(&format!("mirror create old --from {} --keep-longer --wait", old.address));
        old.run_ok("topic trim orders --before-offset 4 --execute");
        new.assert_output("topic delete orders", 1, "mirror failover old TOPIC");
        assert_eq!(new.run_ok("consume orders"), numbers(0..10));
        new.assert_output("topic delete orders --force", 0, "no longer has: orders.");
    });
}

#[test]
fn a_refusal_lists_every_reason_that_force_overrides() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        old.run_ok("topic create clicks quiet --partitions 1");
        old.produce("clicks", 0..3);
        let _member = old.spawn("consume quiet --group billing --follow");
        old.until("group describe billing", "quiet");
        new.mirror(old);
        new.run_ok("mirror promote old orders");
        old.produce("orders", 10..12);
        old.run_ok("topic delete clicks");
        let refusal = new.assert_output(DELETE, 1, "--force");
        for reason in ["move them first", "too late to be copied: orders", "no longer has: clicks"] {
            assert!(refusal.contains(reason), "{refusal}");
        }
    });
}

#[test]
fn replacing_a_former_copy_with_one_of_another_source_needs_force() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        new.run_ok("mirror promote old");
        new.run_ok("mirror delete old --force");
        let other_source = start_broker();
        let other = Operator::at(other_source.address());
        other.run_ok("topic create clicks --partitions 1");
        new.mirror(&other);
        other.run_ok("topic create orders --partitions 1");
        new.assert_output("mirror verify old", 1, "exists here already");
        let refusal = new.assert_output("topic delete orders", 1, "orders partition 0: offsets 0 to 9");
        assert!(refusal.contains("The source lacks these records or has not confirmed them"), "{refusal}");
    });
}

#[test]
fn deleting_a_mirror_includes_the_copy_that_its_comparison_creates() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        old.run_ok("topic create clicks --partitions 1");
        new.run_ok(&format!("mirror create old --from {} --wait", old.address));
        new.run_ok("mirror promote old");
        new.run_ok("topic delete orders");
        new.assert_output(DELETE, 0, "topics deleted: orders");
    });
}

#[test]
fn a_standby_loses_neither_its_retention_nor_a_topic_silently() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create orders clicks --partitions 1");
        new.run_ok(&format!("mirror create old --from {} --standby --keep-longer --wait", old.address));
        new.run_ok("topic alter orders --config retention.ms=-1");
        new.run_ok("mirror failover old");
        new.run_ok("mirror pause old");
        new.run_ok("topic delete clicks --dry-run");
        new.run_ok("topic delete orders");
        for command in ["mirror failover old --dry-run", "mirror failover old"] {
            new.assert_output(command, 0, "all their records are missing: orders.");
        }
        new.run_ok("mirror resume old");
        new.until("topic describe orders", "retention.ms");
        let configs = new.json("topic describe orders")["topics"][0]["configs"].take();
        let retention = configs.as_array().unwrap().iter().find(|it| it["name"] == "retention.ms");
        assert_eq!(retention.unwrap()["value"], "-1");
    });
}

#[test]
fn a_running_consumer_without_a_group_blocks_a_rollback() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        old.run_ok("topic create clicks quiet --partitions 1");
        new.mirror(old);
        new.run_ok("mirror promote old orders quiet");
        let consumers = ["orders", "clicks"].map(|topic| new.spawn(&format!("consume {topic} --follow")));
        for topic in ["orders", "clicks"] {
            new.until(&format!("topic delete {topic} --dry-run"), &format!("at 127.0.0.1 ({topic})"));
        }
        new.assert_output("topic delete orders", 1, "still fetch");
        new.assert_output(DELETE, 1, "still fetch");
        new.run_ok("topic delete orders --dry-run --force");
        new.run_ok("topic delete quiet --dry-run");
        drop(consumers);
        new.run_ok("topic delete orders");
    });
}

#[test]
fn a_downstream_mirror_does_not_block_a_rollback() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        let downstream = start_broker();
        Operator::at(downstream.address()).mirror(new);
        new.run_ok(DELETE);
    });
}

#[test]
fn a_user_who_cannot_see_the_mirrors_needs_force_only_for_their_topics() {
    with_pair(start_with_acls, |old, new| {
        old.run_ok("topic create copied earlier");
        let create = format!("mirror create old --from {} --wait --topics", old.address);
        new.run_ok(&format!("{create} earlier"));
        new.run_ok("mirror promote old");
        new.run_ok("mirror delete old");
        new.run_ok(&format!("{create} copied"));
        new.run_ok("topic create own");
        // The cluster's first ACL denies it to everybody else.
        new.run_ok("acl allow --user admin --operation all --cluster");

        for topic in ["copied", "copied --dry-run", "earlier", "own copied"] {
            new.assert_output(
                &format!("topic delete {topic}"),
                1,
                "needs the describe permission on the cluster",
            );
        }
        new.assert_output("topic delete own", 0, "topic own deleted");
        new.assert_output("topic delete earlier --force", 0, "topic earlier deleted");
    });
}

#[test]
fn deleting_records_that_only_the_source_has_compacted_needs_force() {
    let start = || with_test_settings(Serve::ephemeral()).set("log.cleaner.backoff.ms=100").start();
    with_pair(start, |old, new| {
        old.run_ok("topic create events intact --partitions 1");
        old.run_ok(
            "topic create states --partitions 1 -c cleanup.policy=compact -c min.compaction.lag.ms=86400000",
        );
        let produce = |topic: &str| {
            assert_eq!(old.run(&format!("produce {topic} --key-separator :"), "key:value\n").code, 0);
        };
        ["events", "events", "states", "intact", "intact"].into_iter().for_each(produce);
        new.run_ok(&format!("mirror create old --from {} --keep-longer --wait", old.address));
        new.run_ok("topic delete events states intact --dry-run");

        old.run_ok("topic alter states -c min.compaction.lag.ms=0");
        old.run_ok(
            "topic alter events -c cleanup.policy=compact -c segment.ms=100 -c min.cleanable.dirty.ratio=0",
        );
        eventually("compacted", || {
            produce("events");
            let records = old.run_ok("consume events --json");
            let first: serde_json::Value = serde_json::from_str(records.lines().next().unwrap()).unwrap();
            if first["offset"] == 0 { records } else { "compacted".to_owned() }
        });
        old.run_ok("topic alter events -c cleanup.policy=delete");
        for step in ["mirror status old", "mirror failover old"] {
            new.run_ok(step);
            new.assert_output("topic delete events states intact", 1, "no longer has: events, states.");
        }
    });
}

/// Copies ten records with `--keep-longer`, makes the topic writable with `cutover`, and deletes four at the source.
fn keep_trimmed_records(old: &Operator, new: &Operator, cutover: &str) {
    old.run_ok("topic create orders --partitions 1");
    old.produce("orders", 0..10);
    new.run_ok(&format!("mirror create old --from {} --keep-longer --wait", old.address));
    new.run_ok(&format!("mirror {cutover} old"));
    old.run_ok("topic trim orders --before-offset 4 --execute");
}

#[test]
fn deleting_a_mirror_names_the_kept_records_that_the_source_lacks() {
    with_pair(start_broker, |old, new| {
        keep_trimmed_records(old, new, "promote");
        for command in ["mirror delete old --dry-run", "mirror delete old"] {
            new.assert_output(command, 0, "orders partition 0: offsets 0 to 3.");
        }
        new.assert_output("topic delete orders", 1, "orders partition 0: offsets 0 to 9");
    });
}

#[test]
fn a_failed_over_topic_needs_force_without_its_mirror_while_it_has_copied_records() {
    with_pair(start_broker, |old, new| {
        keep_trimmed_records(old, new, "failover");
        new.produce("orders", 10..12);
        new.run_ok("mirror delete old");
        new.assert_output("topic delete orders", 1, "orders partition 0: offsets 0 to 9 and 10 to 11");
        new.run_ok(&format!("mirror create old --from {}", old.address));
        new.assert_output("topic delete orders", 1, "orders partition 0: offsets 0 to 3 and 10 to 11");
        new.run_ok("mirror delete old");
        new.run_ok("topic trim orders --before-offset 11 --execute");
        new.run_ok("topic delete orders");
    });
}

#[test]
fn a_topic_that_was_empty_at_its_promotion_is_protected_without_its_mirror() {
    with_pair(start_broker, |old, new| {
        old.run_ok("topic create failures unused --partitions 1");
        new.mirror(old);
        new.run_ok("mirror promote old");
        new.run_ok("mirror delete old");
        new.produce("failures", 0..3);
        new.assert_output("topic delete failures", 1, "failures partition 0: offsets 0 to 2");
        new.run_ok("topic delete failures --discard-produced");
        new.run_ok("topic delete unused");
    });
}

#[test]
fn records_produced_since_the_promotion_are_deleted_only_on_request() {
    with_pair(start_broker, |old, new| {
        create_orders(old, 2);
        new.mirror(old);
        new.run_ok("mirror promote old");
        new.produce("orders", 10..13);
        new.assert_output("topic delete orders", 1, "These records were produced here");
        new.run_ok("mirror create old --exclude-topics orders");
        new.assert_output("topic delete orders", 1, "--discard-produced deletes them");
        new.run_ok("topic alter orders --partitions 3");
        let output = new.assert_output("topic delete orders --discard-produced", 0, "offsets 10 to 12");
        assert!(output.contains("topic alter orders --partitions 3"), "{output}");
    });
}
