//! Each hint with its evidence, and with the harmless case that looks most like it.

use crate::FaultEffect;
use crate::timeline::story::Producer::{Idempotent, Plain, Transactional};
use crate::timeline::story::{DENIED, DROPPED, HELD, LATE, REFUSED, Story, UNANSWERED, WELL};
use crate::timeline::{Cause, Rejoin, Stored};
use crate::trouble::library::Library;
use highwater_protocol::ErrorCode;

#[test]
fn a_retry_makes_a_copy_only_if_the_first_write_was_stored() {
    for (fate, expected) in [(UNANSWERED, &["Set enable.idempotence=true"][..]), (REFUSED, &[])] {
        let mut story = Story::new();
        let record = story.write(Plain(1), "invoices", "a=due", fate);
        story.wait(100);
        story.send(Plain(2), "invoices", &record, WELL);
        story.wait(500);
        story.write(Plain(3), "invoices", "a=due", WELL);
        story.shows(expected);
    }
}

#[test]
fn deliberate_copies_are_no_finding() {
    for producer in [Plain(1), Idempotent(1)] {
        for waits_for_answer in [true, false] {
            let mut story = Story::new();
            let early = story.record("a=ping");
            story.write(producer, "pings", "a=ping", LATE);
            story.wait(3000);
            for _ in 0..2 {
                let record = if waits_for_answer { story.record("a=ping") } else { early.clone() };
                story.send(producer, "pings", &record, WELL);
            }
            story.shows(&[]);
        }
    }
    let mut story = Story::new();
    let record = story.write(Idempotent(1), "pings", "a=ping", UNANSWERED);
    story.wait(300);
    story.send_as(Idempotent(1), "pings", &record, Stored::At(0), WELL);
    story.write(Idempotent(1), "pings", "a=ping", WELL);
    story.shows(&[]);
}

#[test]
fn a_copy_that_is_made_during_the_wait_shows_impatience() {
    let mut story = Story::new();
    story.write(Idempotent(1), "shipments", "a=ship", LATE);
    story.wait(2000);
    let copy = story.record("a=ship");
    story.wait(1000);
    story.send(Idempotent(1), "shipments", &copy, WELL);
    story.shows(&["takes a time-out for a failure"]);
}

#[test]
fn a_known_bug_is_named_only_after_its_error() {
    for has_error in [true, false] {
        let mut story = Story::new();
        let record = story.write(Idempotent(1), "orders", "a=paid", UNANSWERED);
        let fate = has_error.then_some((FaultEffect::Refuse, Some(ErrorCode::OutOfOrderSequenceNumber)));
        let other = story.write(Idempotent(1), "orders/1", "b=paid", fate);
        story.producer_epoch += 1;
        story.send(Idempotent(1), "orders", &record, WELL);
        if has_error {
            story.send(Idempotent(1), "orders/1", &other, WELL);
        }
        story.shows(&[if has_error { "librdkafka/issues/4953" } else { "recognize it. Only a transaction" }]);
    }
}

#[test]
fn equal_records_of_different_tests_are_no_copies_and_the_failed_test_comes_first() {
    let mut story = Story::new();
    for (test, has_failed) in [("one", false), ("two", false), ("three", true)] {
        story.journal.begin_test(test);
        let record = story.write(Plain(1), "orders", &format!("a={has_failed}"), UNANSWERED);
        story.send(Plain(1), "orders", &record, WELL);
        story.journal.end_test(test, has_failed);
    }
    story.shows(&["twice, as orders-0@4 and", "twice, as orders-0@0 and", "twice, as orders-0@2 and"]);
    let details = story.journal.details();
    let findings = story.journal.timeline().findings;
    let explains = findings.iter().map(|it| details.explains(it, &["three".to_owned()]));
    assert_eq!(explains.collect::<Vec<_>>(), [true, false, false]);
}

#[test]
fn a_dirty_read_is_the_fault_of_the_reader() {
    for takes_aborted in [true, false] {
        let mut story = Story::new();
        story.takes_aborted = takes_aborted;
        for commits in [false, true] {
            story.write(Transactional(1), "orders", "a=paid", WELL);
            story.end_transaction(1, commits);
        }
        story.join_and_fetch(10, 0..=1);
        story.write(Idempotent(2), "invoices", "a=due", LATE);
        story.wait(1000);
        let second = story.record("a=due");
        story.wait(2000);
        if takes_aborted {
            story.send(Idempotent(2), "invoices", &second, WELL);
        }
        story.shows(if takes_aborted { &["rdkafka #2 fetches with read_uncommitted"] } else { &[] });
        assert_eq!(story.journal.timeline().records.last().unwrap().delivered.len(), 1);
    }
}

#[test]
fn only_a_record_of_the_same_producer_overtakes() {
    for (other, expected) in [(Plain(1), &["sends “a: 1” before “a: 2”"][..]), (Idempotent(7), &[])] {
        let mut story = Story::new();
        story.write(other, "balances", "a=0", WELL);
        let first = story.write(Plain(1), "balances", "a=1", REFUSED);
        story.write(other, "balances", "a=2", WELL);
        story.send(Plain(1), "balances", &first, WELL);
        story.shows(expected);
    }
}

/// A service has made the invoice of the first of four orders.
fn billing() -> Story {
    let mut story = Story::new();
    story.feed(4);
    story.is_service = true;
    story.join_and_fetch(10, 0..=3);
    story.write(Plain(1), "invoices", "order-0=due", WELL);
    story.commit(10, 1, WELL);
    story
}

#[test]
fn the_commit_of_a_lost_result_tells_the_mistake() {
    let mut story = billing();
    story.commit(10, 2, WELL);
    story.write(Plain(1), "invoices", "order-1=due", DENIED);
    story.shows(&["Commit after the write has succeeded"]);

    for (next, expected) in [(2, "flush() also returns after a failure"), (4, "as an automatic commit does")]
    {
        let mut story = billing();
        story.write(Plain(1), "invoices", "order-1=due", DENIED);
        story.commit(10, next, WELL);
        story.shows(&[expected]);
    }
}

#[test]
fn a_service_that_makes_its_result_again_has_lost_nothing() {
    let mut story = billing();
    story.write(Plain(1), "invoices", "order-1=due at 12:00:01", DENIED);
    story.shows(&["stops for good"]);
    assert_eq!(story.cause(), Cause::Stopped);
    story.join_and_fetch(20, 1..=3);
    story.write(Plain(2), "invoices", "order-1=due at 12:00:04", WELL);
    story.commit(20, 2, WELL);
    story.shows(&[]);
}

#[test]
fn a_death_after_an_early_commit_skips_inputs() {
    for (next, expected) in [
        (3, &["No result is ever written for orders-0@1 to 2", "orders-0@3 is delivered"][..]),
        (1, &["must be safe to repeat"]),
    ] {
        let mut story = billing();
        story.commit(10, next, WELL);
        story.journal.service_died();
        story.join_and_fetch(20, next..=3);
        for number in next..4 {
            story.write(Plain(2), "invoices", &format!("order-{number}=due"), WELL);
        }
        story.commit(20, 4, WELL);
        story.shows(expected);
    }
}

#[test]
fn a_death_at_a_commit_is_told_only_if_the_commit_was_stored() {
    for (is_stored, expected) in
        [(true, "If rdkafka #2 commits before its work"), (false, "must be safe to repeat")]
    {
        let mut story = Story::new();
        story.feed(1);
        story.is_service = true;
        story.join_and_fetch(10, 0..=0);
        let effect = if is_stored { FaultEffect::KillServiceAfter } else { FaultEffect::KillService };
        story.commit(10, 1, Some((effect, None)));
        story.journal.service_died();
        if !is_stored {
            story.join_and_fetch(20, 0..=0);
        }
        story.shows(&[expected]);
    }
}

#[test]
fn a_client_that_never_asks_again_is_named_after_a_while() {
    let mut story = Story::new();
    story.ask_for_id(1, Some((FaultEffect::Refuse, Some(ErrorCode::CoordinatorNotAvailable))));
    story.shows(&[]);
    story.wait(60_000);
    story.shows(&["no further step in the remaining 60 s"]);
    story.ask_for_id(1, WELL);
    story.shows(&[]);
}

#[test]
fn an_input_that_becomes_a_dead_letter_is_not_lost() {
    let mut story = billing();
    story.write(Plain(1), "invoices", "order-1=due", DENIED);
    story.write(Plain(1), "orders.dlq", "order-1=paid", WELL);
    story.commit(10, 2, WELL);
    story.shows(&[]);
}

#[test]
fn only_a_sum_that_differs_shows_lost_state() {
    for (first, second, expected) in [
        (r#"{"total":3}"#, r#"{"total":2}"#, "forgets its state"),
        ("at 12:00:01", "at 12:00:04", "must expect copies"),
        ("id 3f2b8c", "id 77aa01", "must expect copies"),
        ("due", "due", "must expect copies"),
    ] {
        let mut story = billing();
        story.write(Plain(1), "invoices", &format!("order-1={first}"), WELL);
        story.commit(10, 2, DROPPED);
        story.join_and_fetch(20, 1..=3);
        story.write(Plain(1), "invoices", &format!("order-1={second}"), WELL);
        story.shows(&[expected]);
    }
}

#[test]
fn offsets_outside_of_the_transaction_lose_or_double_results() {
    for commits in [true, false] {
        let mut story = Story::new();
        story.feed(1);
        story.join_and_fetch(10, 0..=0);
        story.write(Transactional(1), "invoices", "order-0=due", WELL);
        story.end_transaction(1, commits);
        story.commit(10, 1, if commits { DROPPED } else { WELL });
        if commits {
            story.join_and_fetch(20, 0..=0);
            story.write(Transactional(1), "invoices", "order-0=due", WELL);
            story.end_transaction(1, true);
        }
        story.shows(&["commits its offsets outside of the transaction"]);
    }
}

#[test]
fn a_producer_that_leaves_without_waiting_is_named() {
    for (fate, wait_ms, expected) in [
        (REFUSED, 10, &["leaves without waiting"][..]),
        (LATE, 10, &["leaves without waiting"]),
        (LATE, 3000, &[]),
        (DENIED, 10, &["check each delivery report"]),
    ] {
        let mut story = Story::new();
        story.write(Plain(1), "orders", "a=paid", fate);
        story.wait(wait_ms);
        story.shows(expected);
    }
}

#[test]
fn partitions_that_nobody_reads_are_named() {
    let mut story = Story::new();
    story.write(Plain(1), "orders", "a=paid", WELL);
    story.write(Plain(1), "orders/2", "b=paid", WELL);
    story.shows(&[]);
    story.fetch(2, "orders", 0..=0, WELL);
    story.shows(&["Nobody reads orders-2, with 1 record."]);
    story.fetch(2, "orders", 0..=0, LATE);
    story.shows(&["or it does not wait for slow ones"]);
    story.fetch(2, "orders/2", 0..=0, WELL);
    story.shows(&[]);
}

#[test]
fn the_order_across_topics_is_told_only_after_a_trouble() {
    for (fate, expected) in [(LATE, &["only within a partition"][..]), (WELL, &[])] {
        let mut story = Story::new();
        story.write(Plain(1), "customers", "a=new", WELL);
        story.write(Plain(1), "orders", "a=paid", WELL);
        story.fetch(2, "orders", 0..=0, fate);
        story.fetch(2, "customers", 0..=0, WELL);
        story.shows(expected);
    }
}

#[test]
fn a_group_that_stops_at_a_failed_commit_is_named() {
    for (next, expected) in [(2, &["stops for good"][..]), (4, &[])] {
        let mut story = billing();
        story.commit(10, next, DROPPED);
        story.shows(expected);
    }
}

#[test]
fn clients_with_one_id_are_told_apart_and_keep_their_number_over_connections() {
    let mut story = billing();
    story.join_and_fetch(20, 1..=3);
    let record = story.write(Plain(1), "invoices", "order-1=due", UNANSWERED);
    story.journal.connection_closed(1);
    story.send(Plain(2), "invoices", &record, WELL);
    story.journal.connection_closed(2);
    story.write(Plain(3), "invoices", "order-2=due", WELL);
    let details = story.journal.details();
    let clients: Vec<_> = details.client_of_step.iter().flatten().copied().collect();
    assert_eq!(clients, [0, 0, 0, 0, 1, 1, 2, 1, 3, 3, 2, 2, 4]);
    assert_eq!((&*details.clients[3].name, &*details.clients[3].role), ("rdkafka #4", "consumer in billing"));
}

#[test]
fn a_long_suite_keeps_its_failed_test_and_its_troubles() {
    let mut story = Story::new();
    for number in 0..300 {
        let (test, has_failed) = (format!("test_{number}"), number == 280);
        story.journal.begin_test(&test);
        story.feed(100);
        if has_failed || number == 3 {
            let record = story.write(Plain(1), &test, "a=paid", UNANSWERED);
            story.send(Plain(1), &test, &record, WELL);
        }
        story.journal.end_test(&test, has_failed);
    }
    story.shows(&["as test_280-0@0", "as test_3-0@0"]);
    let (timeline, tests) = (story.journal.timeline(), story.journal.details().tests);
    assert!((1..).zip(&timeline.steps).all(|(number, step)| step.number == number));
    assert_eq!(timeline.steps.len() as u64 + timeline.steps_left_out, 30_004);
    assert_eq!([2, 3, 280].map(|index| tests[index].steps_left_out), [100, 0, 0]);
    assert!(timeline.steps[tests[280].end - 2].text.contains("test_280-0@1"));
}

#[test]
fn a_test_that_never_ends_does_not_hide_a_later_failure() {
    let mut story = Story::new();
    story.journal.begin_test("hangs");
    for number in 0..21 {
        story.journal.begin_test(&number.to_string());
        story.feed(1000);
        story.journal.end_test(&number.to_string(), false);
    }
    story.journal.begin_test("fails");
    story.write(Plain(1), "invoices", "a=due", DENIED);
    story.journal.end_test("fails", true);
    story.shows(&["never reaches invoices"]);
}

#[test]
fn a_fetch_that_is_reported_before_its_write_or_commit_still_delivers() {
    let mut story = Story::new();
    story.join_and_fetch(10, 0..=0);
    story.write(Transactional(1), "orders", "a=paid", WELL);
    story.end_transaction(1, true);
    let timeline = story.journal.timeline();
    let way = &timeline.records[0];
    assert_eq!((way.written.step, way.delivered[0].step), (2, 3));
    assert!(timeline.steps.is_sorted_by_key(|step| (step.ms, step.number)));
}

#[test]
fn a_full_timeline_does_not_say_never() {
    let mut story = Story::new();
    let record = story.write(Plain(1), "invoices", "a=due", REFUSED);
    story.feed(20_000);
    story.send(Plain(1), "invoices", &record, WELL);
    story.shows(&[]);
}

#[test]
fn a_commit_past_a_failed_write_names_each_mistake_that_fits() {
    for (results, expected) in [
        (4..4, "Two mistakes fit"),
        (3..4, "drops the rest of a failed batch"),
        (2..4, "does not notice the failed write, or it reads on"),
    ] {
        let mut story = billing();
        story.write(Plain(1), "invoices", "order-1=due", DENIED);
        for number in results {
            story.write(Plain(1), "invoices", &format!("order-{number}=due"), WELL);
        }
        story.commit(10, 4, WELL);
        story.shows(&[expected]);
        assert!(!story.journal.timeline().findings[0].hint.contains("enable.auto.commit"));
    }
}

#[test]
fn a_start_at_the_end_skips_only_records_of_its_own_test() {
    let mut story = Story::new();
    story.feed(2);
    story.journal.begin_test("bills");
    story.sync(10, WELL);
    story.start_at_end(11);
    story.shows(&[]);
    story.feed(1);
    story.sync(20, WELL);
    story.start_at_end(21);
    story.shows(&["skips 1 record, beginning with orders-0@2"]);
    story.fetch(21, "orders", 2..=2, WELL);
    story.shows(&[]);
}

#[test]
fn a_restart_at_the_end_skips_what_was_only_fetched() {
    let mut story = billing();
    story.start_at_end(11);
    story.shows(&[]);
    story.journal.service_died();
    story.sync(20, WELL);
    story.start_at_end(21);
    story.shows(&["skips 3 records, beginning with orders-0@1"]);
}

#[test]
fn the_order_across_topics_is_told_before_the_late_record_comes() {
    for fate in [HELD, LATE] {
        let mut story = Story::new();
        story.write(Plain(1), "customers", "a=new", WELL);
        story.write(Plain(1), "orders", "a=paid", WELL);
        story.fetch(2, "customers", 0..=0, fate);
        story.shows(&[]);
        story.fetch(3, "orders", 0..=0, WELL);
        story.shows(&["of customers-0 has not come"]);
    }
}

#[test]
fn a_limit_of_a_library_is_named_unless_the_client_retries() {
    let dies = Some((FaultEffect::KillNode, None));
    for (library, fate, expected) in [
        (Library::FranzGo, UNANSWERED, "AlwaysRetryEOF"),
        (Library::Sarama, dies, "Producer.Retry.Max"),
        (Library::Other, UNANSWERED, "leaves without waiting"),
    ] {
        let mut story = Story::new();
        story.library = library;
        let record = story.write(Idempotent(1), "orders", "a=paid", fate);
        story.shows(&[expected]);
        story.send_as(Idempotent(1), "orders", &record, Stored::At(0), WELL);
        story.shows(&[]);
    }
}

#[test]
fn a_client_whose_join_waits_has_not_stopped() {
    for (rejoin, expected) in [(Rejoin::NewMember, &["sessionTimeout"][..]), (Rejoin::SameMember, &[])] {
        let mut story = Story::new();
        story.sync(10, UNANSWERED);
        story.begin_join(20, rejoin);
        story.wait(12_000);
        story.shows(expected);
    }
}

#[test]
fn a_write_that_comes_again_with_a_new_time_is_not_lost() {
    for (first, second, expected) in [
        ("7 at 1700000000.25", "7 at 1700000000.5", Cause::NoFinding),
        ("7 at 2023-11-14T22:13:20Z", "7 at 2023-11-14T22:13:21Z", Cause::NoFinding),
        ("7 at 1700000000.25", "8 at 1700000000.5", Cause::Lost),
        ("4000000001", "4000000002", Cause::Lost),
    ] {
        let mut story = Story::new();
        story.write(Plain(1), "invoices", &format!("ann={first}"), DENIED);
        story.write(Plain(1), "invoices", &format!("ann={second}"), WELL);
        assert_eq!(story.cause(), expected, "{second}");
    }
}

#[test]
fn the_hint_for_an_unnoticed_failure_fits_the_producer() {
    for (library, awaits_answers, expected) in
        [(Library::KafkaJs, true, "Await each send()"), (Library::Other, false, "Set acks=all")]
    {
        let mut story = billing();
        story.library = library;
        story.awaits_answers = awaits_answers;
        story.write(Plain(1), "invoices", "order-1=due", DENIED);
        story.commit(10, 2, WELL);
        story.shows(&[expected]);
    }
}

#[test]
fn a_service_that_seeks_back_or_crashes_has_noticed_the_failure() {
    let mut story = billing();
    story.write(Plain(1), "invoices", "order-1=due", DENIED);
    story.fetch(11, "orders", 1..=3, WELL);
    story.commit(10, 2, WELL);
    story.shows(&["mark one as seen only after"]);

    let mut story = billing();
    story.write(Plain(1), "invoices", "=due", DENIED);
    story.journal.service_crashed();
    story.shows(&["Commit or mark work as done only after"]);
}

#[test]
fn a_buffer_that_dies_is_told_from_a_filter() {
    for (results, expected) in [([2, 3, 4], Cause::Lost), ([2, 3, 5], Cause::NoFinding)] {
        let mut story = Story::new();
        story.feed(6);
        story.is_service = true;
        story.join_and_fetch(10, 0..=1);
        story.commit(10, 2, WELL);
        story.journal.service_died();
        story.join_and_fetch(20, 2..=5);
        for number in results {
            story.write(Plain(2), "invoices", &format!("order-{number}=due"), WELL);
        }
        assert_eq!(story.cause(), expected);
    }
}

#[test]
fn a_redelivery_doubles_only_what_had_a_result() {
    for (has_result, expected) in [(true, Cause::Doubled), (false, Cause::NoFinding)] {
        let mut story = billing();
        if has_result {
            story.write(Plain(1), "invoices", "order-1=due", WELL);
        }
        story.journal.service_died();
        story.join_and_fetch(20, 1..=3);
        story.write(Plain(2), "invoices", "order-1=due", WELL);
        assert_eq!(story.cause(), expected);
    }
}

#[test]
fn commits_that_do_not_outlive_a_restart_are_named() {
    for (commit, second_group, expected) in [
        (Some(0), "billing", "offset plus 1"),
        (None, "billing", "never commits orders-0"),
        (Some(1), "billing-2", "keep its group.id"),
    ] {
        let mut story = Story::new();
        story.feed(1);
        story.is_service = true;
        for life in [1, 2] {
            story.join_and_fetch(10 * life, 0..=0);
            story.write(Plain(life), "invoices", "order-0=due", WELL);
            if let Some(next) = commit {
                story.commit(10 * life, next, WELL);
            }
            story.journal.service_died();
            story.group = second_group;
        }
        story.shows(&[expected]);
    }
}

#[test]
fn kafkajs_waits_for_its_former_member_after_an_outage() {
    let mut story = billing();
    story.library = Library::KafkaJs;
    story.commit(10, 4, Some((FaultEffect::KillNode, None)));
    story.begin_join(20, Rejoin::NewMember);
    story.shows(&["sessionTimeout"]);
    story.sync(20, WELL);
    story.shows(&[]);
}

#[test]
fn a_group_that_stands_still_outranks_a_copy() {
    let mut story = billing();
    let record = story.write(Plain(1), "invoices", "order-1=due", UNANSWERED);
    story.send(Plain(2), "invoices", &record, WELL);
    story.commit(10, 2, UNANSWERED);
    story.wait(15_000);
    story.shows(&["neither fetches nor commits for 15 s", "stored twice"]);
    assert_eq!(story.cause(), Cause::Stopped);
    story.commit(10, 4, WELL);
    story.wait(15_000);
    assert_eq!(story.cause(), Cause::Doubled);
}

#[test]
fn records_of_a_failed_commit_are_not_skipped() {
    let mut story = billing();
    story.commit(10, 3, DROPPED);
    story.sync(20, WELL);
    story.start_at_end(21);
    story.shows(&["skips 1 record, beginning with orders-0@3"]);
}

#[test]
fn an_early_end_excuses_a_waiting_service_but_no_final_refusal() {
    let mut story = billing();
    story.write(Plain(1), "invoices", "order-1=due", LATE);
    story.shows(&["Let the test wait longer"]);
    assert_eq!(story.cause(), Cause::GaveUp);
    story.is_service = false;
    story.write(Idempotent(2), "receipts", "order-2=sent", DENIED);
    assert_eq!(story.cause(), Cause::Stopped);
    story.write(Idempotent(2), "audit", "a=seen", DENIED);
    assert_eq!(story.cause(), Cause::Lost);
}

#[test]
fn a_member_that_never_fetches_its_partition_has_stopped() {
    let mut story = Story::new();
    story.feed(1);
    story.sync(10, WELL);
    story.shows(&[]);
    story.wait(25_000);
    assert_eq!(story.cause(), Cause::Stopped);
}
