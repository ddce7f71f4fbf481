//! A workload that combines several features on one topic: transactions, non-transactional records, a
//! `read_committed` consumer and a share group. The [topic operator](super::steward) deletes records in the
//! middle of transactions, adds partitions, reassigns them and restarts their leaders.

mod reader;
mod writer;

pub(crate) use reader::committed_records;
pub use reader::read_to_the_end;

use super::sharing::GROUP_RESOURCE;
use super::{Workload, admin, steward};
use crate::shared::rng::Rng;
use crate::whole::client::{Client, World};
use bytes::Bytes;
use highwater_core::sorted::SortedMap;
use highwater_protocol::ErrorCode;
use madsim::runtime::NodeHandle;
use std::sync::Arc;

/// The name of the mixed topic. The share group and the first transactional id use the same name.
pub const COMMONS: &str = "commons";

/// The history of the records that were written to the mixed topic, against which the oracles check its
/// readers.
#[derive(Debug, Default)]
pub struct Ledger {
    /// For each value sent, whether a `read_committed` reader may see it. True if the value is
    /// non-transactional, or if a commit of its transaction was sent.
    may_be_seen: SortedMap<Bytes, bool>,
    /// The records that every `read_committed` reader must see, keyed by partition and offset.
    committed: SortedMap<(i32, i64), Bytes>,
    /// For each partition, the offset of the most recently acknowledged transactional write. The topic operator
    /// deletes records up to an offset close to it.
    pub(super) newest: SortedMap<i32, i64>,
    /// For each partition, the highest offset before which the topic operator has requested the deletion of
    /// records.
    pub(super) removable_before: SortedMap<i32, i64>,
}

impl Ledger {
    /// O26: checks that a `read_committed` reader was allowed to receive `value`. The error describes the
    /// violation.
    fn judge_seen(&self, reader: &str, (partition, offset): (i32, i64), value: &Bytes) -> Result<(), String> {
        let why = match self.may_be_seen.get(value) {
            Some(true) => return Ok(()),
            Some(false) => "its transaction was not committed",
            None => "no producer sent it",
        };
        Err(format!("{reader} received {value:?} at offset {offset} of {COMMONS} {partition}, but {why}"))
    }
}

/// Creates the mixed topic and starts its writers, its readers and the topic operator.
pub async fn begin(world: &Arc<World>, clients: &NodeHandle, rng: &mut Rng, workload: &mut Workload) {
    let mut client = |name: &str| Client::new(world, rng.fork(), name);
    let mut setup = client("setup");
    let created = clients.spawn(async move {
        let settings = [("share.isolation.level", "read_committed"), ("share.auto.offset.reset", "earliest")];
        while admin::configure(&mut setup, (GROUP_RESOURCE, COMMONS), &settings).await
            != Some(ErrorCode::None)
        {
            setup.pause().await;
            if setup.world.is_stopping() {
                return None;
            }
        }
        let topic = admin::create(&mut setup, COMMONS, 1, &[("segment.bytes", "1024")]).await;
        // Wait for the group's settings to reach all brokers.
        setup.rest(500, 500).await;
        topic
    });
    let Ok(Some(topic)) = created.await else { return };
    for name in [COMMONS, "commons-2"] {
        workload.tasks.push(clients.spawn(writer::run(client(name), topic.clone())));
    }
    workload.tasks.push(clients.spawn(reader::run(client("commons-reader"))));
    workload.tasks.push(clients.spawn(reader::share(client("commons-sharer"), topic)));
    workload.tasks.push(clients.spawn(steward::run(client("steward"))));
}
