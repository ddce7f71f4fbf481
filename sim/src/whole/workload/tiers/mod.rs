//! The workload of a run with an object store: late readers, which read old records, an operator that changes
//! the tiering configs of topics, and an operator that restores from backups.

mod late_reader;
mod model;
mod operator;
mod restorer;

pub(crate) use late_reader::LateReader;
pub(crate) use restorer::RestoreOperator;

use super::producer::Producer;
use super::{Workload, admin, register_topics};
use crate::shared::rng::Rng;
use crate::whole::client::{SimClient, SimWorld};
use madsim::runtime::NodeHandle;
use std::sync::Arc;
use std::time::Duration;

/// The topic whose old records the operator may delete by any method, and whose objects may be temporarily
/// missing from the store.
pub(crate) const ARCHIVE: &str = "archive";

/// The topics that late readers read, if they exist in the run. None of them is compacted.
pub(crate) const LATE_READ_TOPICS: [&str; 6] = [
    ARCHIVE,
    "orders",
    "retained",
    crate::shared::transactions::PAYMENTS,
    super::mixed_topic::MIXED_TOPIC,
    "dlq.sharers",
];

/// Creates the `ARCHIVE` topic and starts its producer, the late readers and the tiering operator.
pub(crate) async fn start(
    world: &Arc<SimWorld>,
    clients: &NodeHandle,
    rng: &mut Rng,
    workload: &mut Workload,
) {
    let mut client = |name: &str| SimClient::new(world, rng.fork(), name);
    let mut setup = client("setup");
    let created = clients.spawn(async move { admin::create(&mut setup, ARCHIVE, 2, &[]).await });
    let Ok(Some(archive)) = created.await else { return };
    register_topics(world, &[(&archive, true)]);
    let producer = Producer::new(client("archivist"), archive.clone(), true).paced(Duration::from_millis(30));
    workload.tasks.push(clients.spawn(producer.run()));
    for name in ["late-1", "late-2"] {
        workload.tasks.push(clients.spawn(LateReader::new(client(name)).run()));
    }
    workload.tasks.push(clients.spawn(operator::run(client("tier-operator"), archive.clone())));
    workload.topics.push(archive);
}
