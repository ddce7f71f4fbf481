//! What clients do in a run with an object store: late readers, an operator who changes how topics are tiered, and one who restores.

mod late_reader;
mod model;
mod operator;
mod restorer;

pub(crate) use late_reader::LateReader;
pub(crate) use restorer::Restorer;

use super::producer::Producer;
use super::{Workload, admin, name_topics};
use crate::shared::rng::Rng;
use crate::whole::client::{Client, World};
use madsim::runtime::NodeHandle;
use std::sync::Arc;
use std::time::Duration;

/// The topic whose old records the operator may delete in every way, and whose objects may go missing for a while.
pub(crate) const ARCHIVE: &str = "archive";

/// The topics that late readers read, as far as a run has them. None is compacted.
pub(crate) const READ_LATE: [&str; 6] = [
    ARCHIVE,
    "orders",
    "retained",
    crate::shared::transactions::PAYMENTS,
    super::commons::COMMONS,
    "dlq.sharers",
];

/// Creates the topic, and starts its producer, the readers and the operator.
pub(crate) async fn begin(world: &Arc<World>, clients: &NodeHandle, rng: &mut Rng, workload: &mut Workload) {
    let mut client = |name: &str| Client::new(world, rng.fork(), name);
    let mut setup = client("setup");
    let created = clients.spawn(async move { admin::create(&mut setup, ARCHIVE, 2, &[]).await });
    let Ok(Some(archive)) = created.await else { return };
    name_topics(world, &[(&archive, true)]);
    let producer = Producer::new(client("archivist"), archive.clone(), true).paced(Duration::from_millis(30));
    workload.tasks.push(clients.spawn(producer.run()));
    for name in ["late-1", "late-2"] {
        workload.tasks.push(clients.spawn(LateReader::new(client(name)).run()));
    }
    workload.tasks.push(clients.spawn(operator::run(client("tier-operator"), archive.clone())));
    workload.topics.push(archive);
}
