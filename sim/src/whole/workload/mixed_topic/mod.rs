//! A workload that combines several features on one topic: transactions, non-transactional records, a
//! `read_committed` consumer and a share group. The [topic operator](super::topic_operator) deletes records in the
//! middle of transactions, adds partitions, reassigns them and restarts their leaders.

mod reader;
mod writer;

pub(crate) use reader::committed_records;
pub use reader::read_to_end;

use super::share_group::GROUP_RESOURCE;
use super::{RunningWorkload, admin, topic_operator};
use crate::shared::rng::Rng;
use crate::whole::client::{SimClient, SimWorld};
use crate::whole::client_host::ClientHost;
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use std::sync::Arc;

/// The name of the topic that mixes transactions, non-transactional records and a share group. The share group
/// and the first transactional id use the same name.
pub const MIXED_TOPIC: &str = "commons";

/// The history of the records that clients wrote to `MIXED_TOPIC`, in and outside transactions. The oracles
/// check the topic's `read_committed` readers against it.
#[derive(Debug, Default)]
pub struct MixedTopicHistory {
    /// For each value sent, whether a `read_committed` reader may see it. True if the value is
    /// non-transactional, or if a commit of its transaction was sent.
    may_be_visible: SortedMap<Bytes, bool>,
    /// The values that a `read_committed` consumer must see when it reads their offsets, keyed by partition and
    /// offset: acknowledged non-transactional writes, and the writes of transactions whose commit was
    /// acknowledged.
    committed: SortedMap<(i32, i64), Bytes>,
    /// For each partition, the offset of the most recently acknowledged transactional write. The
    /// `topic_operator` client deletes records up to an offset close to it, so that a deletion can split a
    /// transaction.
    pub(super) last_transactional_offsets: SortedMap<i32, i64>,
    /// For each partition, the highest offset that the `topic_operator` client has sent in a DeleteRecords
    /// request. The log start offset must not exceed it.
    pub(super) deletable_before: SortedMap<i32, i64>,
}

impl MixedTopicHistory {
    /// Checks that a `read_committed` reader was allowed to receive `value`: a producer sent it outside a
    /// transaction, or in a transaction that it tried to commit (O26). The error describes the violation.
    fn check_visible(
        &self,
        reader: &str,
        (partition, offset): (i32, i64),
        value: &Bytes,
    ) -> Result<(), String> {
        let reason = match self.may_be_visible.get(value) {
            Some(true) => return Ok(()),
            Some(false) => "its transaction was not committed",
            None => "no producer sent it",
        };
        Err(format!(
            "{reader} received {value:?} at offset {offset} of {MIXED_TOPIC} {partition}, but {reason}"
        ))
    }
}

/// Configures a `read_committed` share group, creates `MIXED_TOPIC`, and starts its clients: two writers, a
/// consumer, a share group member, and an operator that deletes records and moves partitions. Starts no client
/// if the setup does not complete.
pub async fn start(
    world: &Arc<SimWorld>,
    clients: &ClientHost,
    rng: &mut Rng,
    workload: &mut RunningWorkload,
) {
    let mut client = |name: &str| SimClient::new(world, rng.fork(), name);
    let mut setup = client("setup");
    let created = clients.spawn(async move {
        let settings = [("share.auto.offset.reset", "earliest")];
        while admin::configure(&mut setup, (GROUP_RESOURCE, MIXED_TOPIC), &settings).await
            != Some(ErrorCode::None)
        {
            setup.back_off().await;
            if setup.world.is_stopping() {
                return None;
            }
        }
        let topic = admin::create(&mut setup, MIXED_TOPIC, 1, &[("segment.bytes", "1024")]).await;
        // Wait for the group's settings to reach all brokers.
        setup.sleep_between(500, 500).await;
        topic
    });
    let Ok(Some(topic)) = created.await else { return };
    for name in [MIXED_TOPIC, "commons-2"] {
        workload.tasks.push(clients.spawn(writer::run(client(name), topic.clone())));
    }
    workload.tasks.push(clients.spawn(reader::run(client("commons-reader"))));
    workload.tasks.push(clients.spawn(reader::run_share_member(client("commons-sharer"), topic)));
    workload.tasks.push(clients.spawn(topic_operator::run(client("steward"))));
}
