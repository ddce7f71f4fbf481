use super::RowKind::{self, *};
use super::scenario::Producer::{Idempotent, Plain, Transactional};
use super::scenario::{DENIED, HELD, Injection, OK, REFUSED, RESPONSE_LOST, Scenario};
use crate::faults::library::Library;
use crate::timeline::{Cause, Lane, Observations, Rejoin, Stored, TestOutcome};

fn run(script: impl FnOnce(&mut Scenario)) -> Observations {
    let mut scenario = Scenario::new();
    script(&mut scenario);
    scenario.observe(Some("test"))
}

/// Runs the script with the fault, and compares the result with a run without it.
fn compare(fault: Injection, script: impl Fn(&mut Scenario, Injection)) -> Observations {
    run(|it| script(it, fault)).compared_with(&[run(|it| script(it, OK))])
}

#[track_caller]
fn check(observations: &Observations, kinds: &[RowKind], phrase: &str) {
    assert_eq!(observations.rows().map(|row| row.kind).collect::<Vec<_>>(), kinds, "{observations}");
    assert!(observations.to_string().contains(phrase), "{observations}");
    let manual = include_str!("../../../../../docs/test-results.md").to_lowercase();
    assert!(kinds.iter().all(|kind| manual.contains(&format!("### {}\n", kind.label()))));
}

#[test]
fn a_refused_record_is_reported_with_the_commit_of_its_key() {
    let observations = compare(DENIED, |it, fault| {
        it.feed(2);
        it.join_and_fetch(1, 0..=1);
        it.commit(1, 2, OK);
        it.write(Plain(5), "invoices", "order-0=due", fault);
        it.write(Plain(5), "invoices", "order-1=due", OK);
    });
    check(&observations, &[NeverStored], "commits it and the next 1 at step 5, before that write");
    assert_eq!(observations.diagnosis().cause, Cause::Lost);
}

#[test]
fn a_dead_letter_is_not_a_loss_but_a_routine_second_topic_hides_none() {
    let diverted = compare(DENIED, |it, fault| {
        it.write(Plain(5), "invoices", "a=due", fault);
        if fault.is_some() {
            it.write(Plain(5), "dead-letters", "a=error", OK);
        }
    });
    check(&diverted, &[StoredElsewhere, FewerStored, MoreStored], "then stored in dead-letters-0@0");
    let fanned_out = compare(DENIED, |it, fault| {
        it.write(Plain(5), "invoices", "a=due", fault);
        it.write(Plain(5), "audit", "a=billed", OK);
    });
    check(&fanned_out, &[NeverStored], "at least as many records there");
}

#[test]
fn a_retry_that_cannot_be_recognised_makes_the_loss_unknown() {
    let identical = compare(DENIED, |it, fault| {
        for fault in [OK, fault, OK] {
            it.write(Plain(5), "ticks", "=", fault);
        }
    });
    check(&identical, &[Unconfirmed, FewerStored], "Lost: unknown");
    let rebuilt = compare(DENIED, |it, fault| {
        it.write(Plain(5), "ticks", "=12:00", fault);
        if fault.is_some() {
            it.write(Plain(5), "ticks", "=12:01", OK);
        }
    });
    check(&rebuilt, &[FailedWrite], "Lost: unknown");
}

#[test]
fn what_passing_runs_do_too_is_omitted_despite_random_names() {
    let script = |it: &mut Scenario, topic: &str, fault: Injection| {
        it.write(Plain(5), topic, &format!("video={topic}"), DENIED);
        let record = it.write(Plain(5), topic, &format!("a={topic}"), fault);
        if fault.is_some() {
            it.send(Plain(6), topic, &record, OK);
        }
    };
    let passing = ["xkqzv", "mwpa"].map(|topic| run(|it| script(it, topic, OK)));
    let observations = run(|it| script(it, "hrtle", RESPONSE_LOST)).compared_with(&passing);
    check(&observations, &[StoredTwice], "no more than in passing runs");
    assert!(observations.has_only_duplicates());
}

#[test]
fn a_retry_is_reported_only_if_it_changes_the_log() {
    let deduplicated = run(|it| {
        let record = it.write(Idempotent(5), "orders", "a=1", RESPONSE_LOST);
        it.send_as(Idempotent(5), "orders", &record, Stored::At(0), OK);
    });
    check(&deduplicated, &[], "none seen");
    let overtaken = run(|it| {
        let record = it.write(Plain(5), "orders", "a=1", REFUSED);
        it.write(Plain(5), "orders", "a=2", OK);
        it.send(Plain(5), "orders", &record, OK);
    });
    check(&overtaken, &[StoredOutOfOrder], "orders-0@1 (“a: 1”) is first sent before");
}

#[test]
fn aborted_records_are_neither_duplicates_nor_deliveries_to_read_committed() {
    for (includes_aborted, kinds) in [(false, &[Aborted][..]), (true, &[Aborted, AbortedRead])] {
        let observations = run(|it| {
            it.includes_aborted = includes_aborted;
            it.write(Transactional(5), "orders", "a=1", OK);
            it.write(Transactional(5), "orders", "a=1", OK);
            it.abort(5);
            it.fetch(1, "orders", 0..=1, OK);
        });
        check(&observations, kinds, "aborted at step 3");
    }
}

#[test]
fn prefetched_records_after_a_restart_are_not_called_duplicates() {
    let script = |it: &mut Scenario, fault| {
        it.is_service = true;
        it.feed(2);
        it.join_and_fetch(1, 0..=1);
        it.commit(1, 1, fault);
        it.journal.service_died();
        it.join_and_fetch(3, i64::from(fault.is_none())..=1);
        it.commit(3, 2, OK);
    };
    let prefetched = run(|it| script(it, OK));
    check(&prefetched, &[Refetched], "cannot see a loss inside a service");
    assert!(!prefetched.has_only_duplicates());
    check(&run(|it| script(it, REFUSED)), &[DeliveredTwice, Refetched], "1 record of orders, group billing");
}

#[test]
fn two_groups_with_one_client_id_each_receive_a_record_once() {
    let observations = run(|it| {
        it.feed(1);
        for (group, connection) in [("billing", 1), ("audit", 3)] {
            it.group = group;
            it.sync(connection, OK);
        }
        for (group, connection) in [("billing", 1), ("audit", 3)] {
            it.group = group;
            it.fetch(connection + 1, "orders", 0..=0, OK);
            it.commit(connection, 1, OK);
        }
    });
    check(&observations, &[], "none seen");
}

#[test]
fn a_start_at_the_latest_offset_skips_only_this_tests_records() {
    let observations = run(|it| {
        it.feed(3);
        it.journal.begin_test("test");
        it.feed(1);
        it.sync(1, OK);
        it.start_at_end(2);
        it.commit(1, 4, OK);
    });
    check(&observations, &[CommittedUndelivered, Skipped], "Skipped: 1 record of orders");
}

#[test]
fn a_held_partition_is_not_reported_as_unread() {
    let mut it = Scenario::new();
    it.write(Plain(5), "orders/1", "a=1", OK);
    it.write(Plain(5), "orders", "b=1", OK);
    it.fetch(1, "orders", 0..=0, OK);
    check(&it.observe(None), &[UnreadPartition], "orders-1@0");
    it.fetch(1, "orders/1", 0..=0, HELD);
    check(&it.observe(None), &[Undelivered], "orders-1@0");
    it.fetch(1, "orders/1", 0..=0, OK);
    check(&it.observe(None), &[DeliveredOutOfOrder], "fetched after it");
}

#[test]
fn the_next_test_does_not_count_as_a_recovery() {
    let observations = run(|it| {
        it.journal.begin_test("test");
        it.feed(1);
        it.join_and_fetch(1, 0..=0);
        it.commit(1, 1, REFUSED);
        it.wait(10_000);
        it.journal.end_test("test", TestOutcome::Failed);
        it.join_and_fetch(3, 0..=0);
        it.commit(3, 1, OK);
    });
    check(&observations, &[Stopped, Uncommitted], "OffsetCommit, 10.0 s before the end");
}

#[test]
fn a_limit_is_reported_only_for_its_library() {
    for (library, kinds) in [(Library::KafkaJs, &[ClientLimit, Stopped][..]), (Library::Other, &[Stopped])] {
        let observations = run(|it| {
            it.library = library;
            it.sync(1, REFUSED);
            it.begin_join(1, Rejoin::NewMember);
        });
        check(&observations, kinds, "SyncGroup");
    }
    let observations = run(|it| {
        it.library = Library::FranzGo;
        it.write(Idempotent(5), "orders", "a=1", RESPONSE_LOST);
    });
    check(&observations, &[ClientLimit, Stopped], "AlwaysRetryEOF");
}

#[test]
fn the_report_names_what_it_cannot_know() {
    let truncated = run(|it| {
        it.write(Plain(5), "orders", "a=1", REFUSED);
        (0..20_000).for_each(|_| it.journal.note(Lane::Test, "waits"));
    });
    check(&truncated, &[], "the timeline is incomplete");
    check(&run(|it| it.feed(1)).compared_with(&[truncated]), &[], "not compared");
    let unacknowledged = run(|it| {
        it.expects_response = false;
        it.send_as(Plain(5), "orders", &it.record("a=1"), Stored::Unknown, OK);
    });
    check(&unacknowledged, &[], "acks=0");
    let concurrent = run(|it| {
        it.journal.begin_test("test");
        it.journal.begin_test("other");
        it.feed(1);
    });
    check(&concurrent, &[], "Other tests ran at the same time");
}
