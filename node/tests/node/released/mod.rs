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

/// Fails to compile unless the message struct has its usual traits and these fields. It may have more fields.
macro_rules! has_fields {
    ($type:ident { $($field:ident: $field_type:ty),* $(,)? }) => {
        has_traits!($type: Clone + std::fmt::Debug + Default + PartialEq + Send + Sync);
        const _: fn($type) = |_message| {
            $(let _: $field_type = _message.$field;)*
        };
    };
}

/// Fails to compile unless all paths exist and name one item: two glob imports of different items are ambiguous.
macro_rules! same_item {
    ($first:path $(, $other:path)* $(,)?) => {
        #[deny(ambiguous_glob_imports)]
        #[allow(unused_imports, reason = "resolving the imports is the check")]
        const _: () = {
            use $first as _;
            $(const _: () = {
                mod check {
                    mod first {
                        pub(super) use $first as Item;
                    }
                    mod other {
                        pub(super) use $other as Item;
                    }
                    use self::Item as _;
                    use self::{first::*, other::*};
                }
            };)*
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

#[allow(dead_code, dropping_copy_types, dropping_references, reason = "shapes are compiled and never called")]
mod rd2540c6 {
    #[allow(clippy::type_complexity, reason = "the types behind the released aliases are spelled out")]
    mod broker;
    mod broker_errors;
    mod client;
    pub(super) mod faults;
    mod messages_a_to_d;
    mod messages_e_to_z;
    mod net_tcp_client;
    mod paths;
    mod protocol;
    mod protocol_codes;
    mod storage;
    mod testing;
}

#[allow(dead_code, dropping_copy_types, dropping_references, reason = "shapes are compiled and never called")]
mod r91288a4 {
    mod client;
    mod messages;
    mod paths;
    pub(super) mod pause;
    mod storage;
    mod testing;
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

#[tokio::test]
async fn a_producer_of_d2540c6_stores_a_record_once_when_a_fault_loses_the_response() {
    let (offsets, effects) = rd2540c6::faults::send_despite_lost_response().await.unwrap();
    assert_eq!(offsets, [0, 1]);
    assert_eq!(effects, ["lose-answer"]);
}

#[tokio::test]
async fn a_consumer_of_91288a4_reads_a_paused_partition_only_after_resuming() {
    let kafka = Cluster::start().unwrap();
    kafka.create_topic("riders", 2).unwrap();
    assert_eq!(r91288a4::pause::partitions_read(&kafka.bootstrap()).await.unwrap(), [[1], [0]]);
}
