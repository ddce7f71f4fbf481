//! Programs written against each release. Nobody edits them: a change that makes one fail breaks a promise of
//! `docs/stability.md`.
//!
//! The modules of shapes are only compiled. They take each struct apart without `..`, match each enum without `_`, and call each
//! function with the types that it had. The other programs also run. `.ci/packages` runs those in Python and Java.

/// Fails to compile unless the type has these traits.
macro_rules! has_traits {
    ($type:ty: $($bounds:tt)+) => {
        const _: fn() = || {
            fn check<T: $($bounds)+>() {}
            check::<$type>();
        };
    };
}

mod r90a062d {
    pub(super) mod group;
}

#[allow(dead_code, dropping_copy_types, dropping_references, reason = "shapes are compiled and never called")]
mod r7e67183 {
    mod client;
    pub(super) mod queue;
}

#[allow(dead_code, dropping_copy_types, dropping_references, reason = "shapes are compiled and never called")]
mod r547a25a {
    mod broker;
    mod broker_errors;
    mod client;
    mod client_additions;
    pub(super) mod embedded;
    mod testing;
    pub(super) mod transfer;
    mod values;
}

use highwater_test::{Cluster, Request};

#[tokio::test]
async fn a_group_of_90a062d_reads_what_was_sent_and_commits_it() {
    let kafka = Cluster::start().unwrap();
    kafka.create_topic("riders", 2).unwrap();
    kafka.lose_answer(Request::Produce);
    let bootstrap = kafka.bootstrap();
    assert_eq!(r90a062d::group::send_and_read(&bootstrap, &["7", "8"]).await.unwrap(), ["7", "8"]);
    assert_eq!(r90a062d::group::send_and_read(&bootstrap, &["9"]).await.unwrap(), ["9"]);
}

#[tokio::test]
async fn a_worker_of_7e67183_gets_a_released_record_again() {
    let kafka = Cluster::start().unwrap();
    kafka.create_topic("orders", 1).unwrap();
    assert_eq!(r7e67183::queue::delivery_counts(&kafka.bootstrap()).await.unwrap(), [1, 2]);
}

#[tokio::test]
async fn a_producer_of_7e67183_is_told_that_a_refused_record_is_not_stored() {
    let kafka = Cluster::start().unwrap();
    kafka.create_topic_with("orders", 1, &[("max.message.bytes", "200")]).unwrap();
    let told = r7e67183::queue::send_too_much(&kafka.bootstrap()).await.unwrap();
    assert_eq!(told, "Refused(MessageTooLarge), not stored");
}

#[tokio::test]
async fn a_transaction_of_547a25a_shows_only_what_was_committed() {
    let kafka = Cluster::start().unwrap();
    kafka.create_topic("transfers", 1).unwrap();
    assert_eq!(r547a25a::transfer::abort_one_and_commit_one(&kafka.bootstrap()).await.unwrap(), "committed");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_of_547a25a_starts_a_broker_and_stops_it() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(r547a25a::embedded::brokers_seen(dir.path()).await.unwrap(), [5]);
}
