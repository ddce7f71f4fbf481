use super::RowKind::{self, *};
use super::scenario::Producer::{Idempotent, Plain, Transactional};
use super::scenario::{
    DELAYED, DENIED, HELD, Injection, OK, REFUSED, RESPONSE_LOST, Scenario, parse_partition,
};
use crate::Request;
use crate::faults::library::Library;
use crate::nodes::ClientRole;
use crate::timeline::{Cause, Fact, Heading, Lane, Observations, Rejoin, Stored, TestOutcome};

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
    check(&diverted, &[StoredElsewhere, MoreStored], "then stored in dead-letters-0@0");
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
        it.role = ClientRole::Service;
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
    check(&observations, &[], "Lost: unknown. Some fetches cannot be attributed");
}

#[test]
fn a_start_at_the_latest_offset_skips_only_this_tests_records() {
    let observations = run(|it| {
        it.journal.begin_test("earlier", None);
        it.feed(3);
        it.journal.end_test("earlier", TestOutcome::Passed);
        it.journal.begin_test("test", None);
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
    check(&it.observe(None), &[FaultActive, Undelivered], "orders-1@0");
    it.wait(10_000);
    it.fetch(1, "orders/1", 0..=0, OK);
    check(&it.observe(None), &[DeliveredOutOfOrder], "fetched after it");
}

#[test]
fn the_next_test_does_not_count_as_a_recovery() {
    let observations = run(|it| {
        it.journal.begin_test("test", None);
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
        it.send_as(Plain(5), "orders", &it.record("a=1"), Stored::Unknown, OK);
    });
    check(&unacknowledged, &[], "acks=0");
    let concurrent = run(|it| {
        it.journal.begin_test("test", None);
        it.journal.begin_test("other", None);
        it.feed(1);
    });
    check(&concurrent, &[], "Other tests ran at the same time");
}

fn write_all(it: &mut Scenario, topic: &str, keys: &str, fault: Injection) {
    for key in keys.chars() {
        it.write(Plain(5), topic, &format!("{key}=1"), fault);
    }
}

#[test]
fn a_dead_letter_does_not_hide_a_record_that_was_never_sent() {
    let observations = compare(DENIED, |it, fault| {
        write_all(it, "invoices", fault.map_or("ab", |_| "a"), fault);
        write_all(it, "dead-letters", fault.map_or("", |_| "a"), OK);
    });
    check(&observations, &[StoredElsewhere, FewerStored, MoreStored], "Lost: unknown");
}

#[test]
fn writes_without_acks_that_never_arrive_are_missing_from_the_total() {
    for arrived in 0..2 {
        let observations = compare(DENIED, |it, fault| {
            for key in 0..fault.map_or(4, |_| arrived) {
                it.send_as(Plain(5), "orders", &it.record(&format!("{key}=1")), Stored::Unknown, OK);
            }
            write_all(it, "orders", fault.map_or("", |_| "x"), fault);
        });
        for phrase in ["(passing runs: at least 4)", "as with acks=0", "no later successful write"] {
            check(&observations, &[NeverStored, Stopped, FewerStored], phrase);
        }
    }
}

#[test]
fn a_refusal_without_acks_is_not_called_retriable() {
    let observations = run(|it| {
        it.acks = 0;
        it.write(Plain(5), "orders", "a=1", REFUSED);
    });
    let text = observations.to_string();
    assert!(text.contains("“a: 1”: The producer uses acks=0"), "{text}");
    assert!(!text.contains("retriable"), "{text}");
}

#[test]
fn a_client_without_an_id_is_called_a_client_once() {
    let actor = super::row::Actor::Client(Lane::Client(String::new()).to_string());
    assert_eq!(actor.to_string(), "a client without an id");
}

#[test]
fn a_record_that_passing_runs_commit_without_delivery_is_no_difference() {
    let observations = compare(DENIED, |it, fault| {
        it.feed(2);
        it.join_and_fetch(1, 1..=1);
        if fault.is_none() {
            it.commit(1, 2, OK);
        }
    });
    check(&observations, &[], "rows may come from other tests");
}

#[test]
fn a_step_numbers_its_fault_by_the_request_that_it_hit() {
    let mut scenario = Scenario::new();
    scenario.fault_position = 2;
    scenario.write(Plain(5), "orders", "a=1", REFUSED);
    let (_, details) = scenario.journal.snapshot();
    assert!(details.faults[0].1.contains("2nd write"));
    assert!(details.declared_faults.iter().any(|it| it.contains("1st write")));
}

#[test]
fn a_duplicate_does_not_cancel_a_missing_record() {
    let script =
        |it: &mut Scenario, fault: Injection| write_all(it, "orders", fault.map_or("abc", |_| "aac"), OK);
    let observations = compare(DENIED, script);
    check(&observations, &[FewerStored, StoredTwice], "2 distinct records in total for orders");
    assert!(!observations.has_only_duplicates());
    assert_eq!(observations.possible_losses(), [FewerStored]);
}

#[test]
fn the_next_tests_equal_record_is_not_a_retry() {
    for kind in [NeverStored, StoredLate] {
        let observations = run(|it| {
            it.journal.begin_test("test", None);
            let original = it.write(Plain(5), "orders", "a=1", REFUSED);
            it.journal.end_test("test", TestOutcome::Failed);
            let record = if kind == StoredLate { original } else { it.record("a=1") };
            it.send(Plain(5), "orders", &record, OK);
        });
        check(&observations, &[kind, Stopped], "stored after this test, at step 2");
    }
}

#[test]
fn subtests_are_not_concurrent_with_their_ancestors_and_inherit_their_records() {
    let observations = run(|it| {
        it.feed(1);
        it.journal.begin_test("outer", None);
        it.journal.begin_test("inner", Some("outer"));
        it.feed(1);
        it.journal.begin_test("test", Some("inner"));
        it.sync(1, OK);
        it.start_at_end(2);
        it.commit(1, 2, OK);
    });
    check(&observations, &[CommittedUndelivered, Skipped], "never delivered: 2 records");
    assert!(!observations.observed.has_concurrent_tests);
}

#[test]
fn another_consumers_fetch_does_not_hide_a_skip() {
    for role in [ClientRole::Default, ClientRole::FaultFree] {
        let observations = run(|it| {
            it.feed(1);
            it.sync(1, OK);
            it.start_at_end(2);
            it.commit(1, 1, OK);
            it.role = role;
            if role == ClientRole::Default {
                it.group = "audit";
                it.join_and_fetch(3, 0..=0);
                it.commit(3, 1, OK);
            } else {
                it.fetch(4, "orders", 0..=0, OK);
            }
        });
        check(&observations, &[CommittedUndelivered, Skipped], "group billing");
    }
}

#[test]
fn records_behind_a_duplicate_are_reported_as_undelivered() {
    let mut observations = compare(DENIED, |it, fault| {
        write_all(it, "orders", fault.map_or("ab", |_| "aab"), OK);
        it.fetch(1, "orders", 0..=1, OK);
    });
    check(&observations, &[StoredTwice, Undelivered], "Not delivered: 1 record");
    assert!(observations.has_only_duplicates());
    observations.mark_incomplete();
    check(&observations, &[StoredTwice, Undelivered], "Lost: unknown");
    assert!(!observations.has_only_duplicates());
}

#[test]
fn a_record_whose_offset_is_reused_is_lost() {
    let mut it = Scenario::new();
    it.write(Plain(5), "orders", "a=1", OK);
    it.send_as(Plain(5), "orders", &it.record("b=1"), Stored::At(0), OK);
    it.fetch(1, "orders", 0..=0, OK);
    check(&it.observe(None), &[OffsetReused], "gets the same offset at step 2");
    assert!(it.journal.snapshot().0.records[0].delivered.is_empty());
}

#[test]
fn only_new_records_in_other_topics_count_as_diverted() {
    let observations = compare(DENIED, |it, fault| {
        write_all(it, "invoices", "abc", fault);
        write_all(it, "audit", fault.map_or("abc", |_| "abcc"), OK);
        write_all(it, "dead-letters", fault.map_or("", |_| "b"), OK);
    });
    let kinds = [NeverStored, StoredElsewhere, StoredTwice, MoreStored];
    check(&observations, &kinds, "Never stored: 2 records");
}

#[test]
fn a_concurrent_tests_records_do_not_excuse_a_loss() {
    let observations = compare(DENIED, |it, fault| {
        it.journal.begin_test("test", None);
        it.journal.begin_test("other", None);
        write_all(it, "orders", "a", fault);
        if fault.is_some() {
            it.write(Plain(6), "orders", "a=2", OK);
        }
    });
    check(&observations, &[NeverStored], "Other tests ran");
}

#[test]
fn one_stored_copy_does_not_account_for_other_equal_records() {
    let batch = run(|it| {
        it.copies = 5;
        let record = it.write(Plain(5), "ticks", "=", DENIED);
        it.copies = 1;
        it.send(Plain(5), "ticks", &record, OK);
    });
    check(&batch, &[Unconfirmed], "5 records");
    for (first, kinds) in [(OK, &[NeverStored][..]), (RESPONSE_LOST, &[])] {
        let observations = run(|it| {
            let record = it.write(Plain(5), "ticks", "=", first);
            it.send(Plain(5), "ticks", &record, DENIED);
            it.feed(1);
        });
        check(&observations, kinds, if first == OK { "An earlier write" } else { "none seen" });
    }
}

#[test]
fn an_evicted_test_still_serves_as_a_baseline() {
    let passing = run(|it| {
        it.journal.begin_test("test", None);
        it.feed(2);
        it.journal.end_test("test", TestOutcome::Passed);
        (0..20_000).for_each(|_| it.journal.note(Lane::Test, "waits"));
    });
    let failed = run(|it| {
        it.journal.begin_test("test", None);
        it.feed(1);
    });
    check(&failed.compared_with(&[passing]), &[FewerStored], "at least 2");
}

#[test]
fn the_time_since_a_fault_counts_from_its_last_effect_in_any_cluster() {
    let clusters = [500, 9000].map(|idle_ms| {
        let mut it = Scenario::new();
        let record = it.write(Plain(5), "orders", "a=1", REFUSED);
        it.wait(3000);
        it.send(Plain(5), "orders", &record, REFUSED);
        it.wait(idle_ms);
        it.journal.details()
    });
    check(&Observations::of(&clusters, None), &[NeverStored, Stopped], "a fault came 0.5 s before");
}

#[test]
fn a_recovered_or_replaced_producer_has_not_stopped() {
    let observations = run(|it| {
        it.write(Plain(5), "orders", "a=1", RESPONSE_LOST);
        it.client = "producer-2";
        it.write(Plain(6), "orders", "a=1", OK);
        for fault in [REFUSED, OK] {
            let fact = Fact::ProducerInitialized { producer_id: 7, is_stored: fault.is_none() };
            it.request(7, Request::InitProducerId, vec![fact], fault);
        }
    });
    check(&observations, &[StoredTwice], "at step 1");
}

#[test]
fn examples_do_not_cite_unrelated_clients() {
    let observations = run(|it| {
        it.feed(1);
        it.join_and_fetch(1, 0..=0);
        it.journal.service_died();
        it.fetch(2, "orders", 0..=0, OK);
        it.commit(1, 1, OK);
        write_all(it, "mails", "a", OK);
        it.role = ClientRole::Service;
        it.write(Plain(8), "invoices", "order-0=due", DENIED);
        it.role = ClientRole::Default;
        write_all(it, "mails", "a", OK);
    });
    check(&observations, &[NeverStored, Stopped, StoredTwice, DeliveredTwice], "“a: 1”. The second is");
    assert!(!observations.to_string().contains("commits it"), "{observations}");
}

#[test]
fn share_acknowledgements_settle_only_their_own_offsets() {
    let observations = run(|it| {
        it.feed(5);
        let read =
            Fact::Read { partition: parse_partition("orders"), offsets: 0..=4, includes_aborted: None };
        it.request(1, Request::ShareFetch, vec![read], OK);
        for (offset, verb, fault) in
            [(1, "releases", OK), (2, "accepts", REFUSED), (3, "rejects", OK), (4, "accepts", OK)]
        {
            let partition = parse_partition("orders");
            let fact = Fact::Acknowledged {
                partition,
                offsets: offset..=offset,
                verb,
                is_accepted: verb == "accepts",
            };
            it.request(1, Request::ShareFetch, vec![fact], fault);
        }
    });
    check(&observations, &[Uncommitted], "3 records");
}

#[test]
fn the_page_shows_the_runs_error_its_unfired_faults_and_a_late_failure() {
    let mut it = Scenario::new();
    it.journal.begin_test("test", None);
    it.journal.end_test("test", TestOutcome::Passed);
    it.journal.mark_failed("test");
    let (timeline, details) = it.journal.snapshot();
    assert_eq!(details.tests[0].outcome, TestOutcome::Failed);
    let heading = Heading {
        error: Some("<stale>".to_owned()),
        unfired_faults: vec!["<hold>".to_owned()],
        ..Heading::default()
    };
    let page = crate::timeline::page(&heading, &[(&timeline, &details)]);
    assert!(page.contains("&lt;stale&gt;") && page.contains("&lt;hold&gt;"));
}

#[test]
fn a_missing_key_is_a_loss_even_if_a_rebuilt_record_restores_the_total() {
    for (first, phrase) in [(RESPONSE_LOST, "1 record"), (REFUSED, "Of these, 1 may have been retried")] {
        let observations = compare(DENIED, |it, fault| {
            if fault.is_some() {
                it.write(Plain(5), "orders", "a=12:00", first);
            }
            it.write(Plain(5), "orders", "a=12:01", OK);
            it.write(Plain(5), "orders", "c=12:02", fault);
        });
        check(&observations, &[NeverStored, Stopped], phrase);
        assert!(observations.findings()[0].text.contains("c: 12:02"));
    }
}

#[test]
fn only_the_totals_confirm_a_retry_with_a_new_timestamp() {
    let lamp = |first: Injection, rest: &[&str]| {
        run(|it| {
            it.write(Plain(5), "state", "lamp=on", first);
            for text in rest {
                it.write(Plain(5), "state", text, OK);
            }
        })
    };
    let failed = lamp(DENIED, &["lamp=off", "lamp=on"]);
    check(&failed, &[StoredOutOfOrder, AssumedRetry], "Lost: unknown");
    check(&failed.clone().compared_with(&[lamp(OK, &["lamp=off"])]), &[StoredOutOfOrder], "none seen");
    check(
        &failed.compared_with(&[lamp(OK, &["lamp=off", "lamp=on"])]),
        &[Unconfirmed, FewerStored],
        "lamp: on",
    );
}

#[test]
fn a_response_that_is_still_delayed_is_no_delivery() {
    let mut it = Scenario::new();
    it.feed(1);
    it.sync(1, OK);
    it.fetch(2, "orders", 0..=0, DELAYED);
    check(&it.observe(None), &[FaultActive, Undelivered], "The end comes after only 1 ms");
    it.journal.faults_ended();
    // The group never commits, so the record is not "left uncommitted" either.
    check(&it.observe(None), &[], "none seen");
}

#[test]
fn a_different_partition_count_is_a_row() {
    let observations = compare(DENIED, |it, fault| {
        it.journal.record_partition_count("orders".into(), fault.map_or(1, |_| 3));
        it.feed(1);
    });
    check(&observations, &[PartitionCount], "3 partitions in orders (passing runs: 1)");
}

#[test]
fn a_stopped_client_is_reported_with_its_last_error() {
    let observations = run(|it| {
        it.commit(1, 1, RESPONSE_LOST);
        it.commit(1, 1, REFUSED);
    });
    check(&observations, &[Stopped], "at step 2 is refused");
}

#[test]
fn headers_identify_records_without_a_value_across_several_retries() {
    let observations = compare(REFUSED, |it, fault| {
        it.write(Plain(5), "events", "=#1", OK);
        let attempts = if fault.is_some() { &[fault, RESPONSE_LOST, RESPONSE_LOST, OK][..] } else { &[OK] };
        for fault in attempts {
            it.write(Plain(5), "events", "=#2", *fault);
        }
    });
    check(&observations, &[StoredTwice], "2 extra copies in events.");
}

#[test]
fn a_stored_and_rebuilt_record_does_not_make_up_for_a_lost_one() {
    let observations = compare(DENIED, |it, fault| {
        if fault.is_some() {
            it.write(Plain(5), "updates", "account=a1", RESPONSE_LOST);
        }
        it.write(Plain(5), "updates", "account=a2", OK);
        it.write(Plain(5), "updates", "account=b", fault);
        it.write(Plain(5), "updates", "account=c", OK);
    });
    check(&observations, &[NeverStored], "account");
}

#[test]
fn a_delayed_response_does_not_count_as_delivered_first() {
    let mut it = Scenario::new();
    it.write(Plain(5), "orders/1", "a=1", OK);
    it.write(Plain(5), "orders", "b=1", OK);
    it.fetch(1, "orders/1", 0..=0, HELD);
    it.fetch(1, "orders", 0..=0, DELAYED);
    it.fetch(1, "orders/1", 0..=0, OK);
    assert!(it.observe(None).rows().all(|row| row.kind != DeliveredOutOfOrder));
}
