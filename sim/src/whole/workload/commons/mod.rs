//! One topic on which the features meet: transactions, plain records, a reader of committed records and a share group. The
//! [steward](super::steward) deletes records in the middle of transactions, adds partitions, moves them and restarts their leaders.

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

/// The topic, the share group and the first transactional id all have this name.
pub const COMMONS: &str = "commons";

/// What became of the records of the topic.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Whether a reader of committed records may see a value: it is in no transaction, or a commit of its transaction was sent.
    may_be_seen: SortedMap<Bytes, bool>,
    /// The records that every such reader must see, by partition and offset.
    committed: SortedMap<(i32, i64), Bytes>,
    /// By partition: the newest offset that a writer was told.
    pub(super) newest: SortedMap<i32, i64>,
    /// By partition: the steward has asked to delete the records before this offset.
    pub(super) removable_before: SortedMap<i32, i64>,
}

impl Ledger {
    /// O26: a reader of committed records gets a value.
    fn judge_seen(&self, reader: &str, (partition, offset): (i32, i64), value: &Bytes) -> Result<(), String> {
        let why = match self.may_be_seen.get(value) {
            Some(true) => return Ok(()),
            Some(false) => "nobody has committed it",
            None => "nobody has sent it",
        };
        Err(format!("{reader} gets {value:?} at offset {offset} of {COMMONS} {partition}, and {why}"))
    }
}

/// Creates the topic, and starts its clients and the steward.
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
        // Brokers hear of the group's settings a little later.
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
